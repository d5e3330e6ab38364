// The types of the lessons' and the questions' text. In this text, `**Kill**` names a control and backticks mark code.

import type { CardName } from "../../learn/cards.ts";
import type { SayingWords } from "../../learn/checks.ts";
import type { LESSONS, LessonName } from "../../learn/lessons.ts";

export interface StepText {
  readonly instruction: string;
  /** Explains what happened. It is shown once the step is complete. */
  readonly result: string;
}

export interface LessonText<Steps = readonly StepText[]> {
  readonly title: string;
  /** One sentence for the index. */
  readonly summary: string;
  readonly introduction: readonly string[];
  readonly steps: Steps;
  readonly keyPoints: readonly string[];
  /** The differences between common descriptions of RocketMQ, Apache's implementation and Skylark. */
  readonly note?: string;
}

type TextOfEach<Steps> = { readonly [Index in keyof Steps]: StepText };

/** The compiler checks that each lesson has a text for each of its steps. */
export type LessonTexts = { readonly [Name in LessonName]: LessonText<TextOfEach<(typeof LESSONS)[Name]["steps"]>> } & {
  readonly storage: LessonText;
};

export interface QuestionText {
  readonly question: string;
  readonly answer: string;
  /** The first row is the header, and the first column names the rows. */
  readonly table?: readonly (readonly string[])[];
  readonly quiz: string;
  readonly options: readonly [string, string, string];
  readonly explanation: string;
}

export interface QuestionTexts {
  readonly cards: Readonly<Record<CardName, QuestionText>>;
  readonly statements: SayingWords;
}
