// The URLs of the index, the lessons and the questions.

import { href } from "../../data/route.ts";
import type { CardName } from "../../learn/cards.ts";
import type { AnyLessonName } from "../../learn/lessons.ts";

export const INDEX = { place: "learn", section: "lessons" } as const;

export const lessonHref = (lesson: AnyLessonName): string => href({ place: "learn", lesson });
export const questionHref = (item: CardName): string => href({ place: "learn", item });
