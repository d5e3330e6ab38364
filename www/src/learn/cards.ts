// The fourteen questions, each with the lesson that shows its answer at work, and the editor's example that does.

import type { LessonName } from "./lessons.ts";

export interface Card {
  readonly lesson: LessonName;
  readonly example?: "modes" | "order";
  /** Which of the three answers of the self-test is right. */
  readonly right: 0 | 1 | 2;
}

/** By the numbers that the questions have in the text that they come from. */
export const CARDS = {
  q6: { lesson: "roles", right: 1 },
  q7: { lesson: "namesrvs", right: 2 },
  q8: { lesson: "slaves", right: 0 },
  q9: { lesson: "shares", right: 1 },
  q10: { lesson: "shares", right: 2 },
  q11: { lesson: "routes", right: 0 },
  q12: { lesson: "choice", right: 1 },
  q13: { lesson: "roles", example: "modes", right: 2 },
  q14: { lesson: "roles", example: "modes", right: 0 },
  q15: { lesson: "copies", right: 1 },
  q16: { lesson: "choice", right: 2 },
  q17: { lesson: "choice", right: 0 },
  q18: { lesson: "roles", example: "modes", right: 1 },
  q19: { lesson: "keys", example: "order", right: 2 },
} as const satisfies Readonly<Record<string, Card>>;

export type CardName = keyof typeof CARDS;
export const CARD_NAMES = Object.keys(CARDS) as readonly CardName[];
