// The URLs of the index, the lessons and the questions.

import { href } from "../../data/route.ts";
import type { CardName } from "../../learn/cards.ts";
import type { AnyLessonName } from "../../learn/lessons.ts";

export const INDEX = { place: "learn" } as const;

export const lessonHref = (lesson: AnyLessonName): string => href({ ...INDEX, lesson });
export const questionHref = (item: CardName): string => href({ ...INDEX, item });
