// The Lessons view: the index, one lesson, or one question.

import { type JSX, lazy, Match, Switch } from "solid-js";
import { route } from "../../data/route.ts";
import { CARD_NAMES } from "../../learn/cards.ts";
import { LESSON_NAMES } from "../../learn/lessons.ts";
import { Catalog } from "./catalog.tsx";
import { Question } from "./question.tsx";
import "./lessons.css";

// Only a lesson needs the Lab's stage.
const Lesson = lazy(() => import("./lesson.tsx"));

const StorageLesson = lazy(() => import("./storage.tsx"));

export default function LessonsView(): JSX.Element {
  const parameter = (name: string): string | undefined => route()[name];
  return (
    <Switch fallback={<Catalog isLinkInvalid={(parameter("lesson") ?? route().item) !== undefined} />}>
      <Match when={LESSON_NAMES.find((name) => name === parameter("lesson"))} keyed>
        {(name) => <Lesson name={name} />}
      </Match>
      <Match when={parameter("lesson") === "storage"}>
        <StorageLesson />
      </Match>
      <Match when={CARD_NAMES.find((name) => name === route().item)} keyed>
        {(name) => <Question name={name} />}
      </Match>
    </Switch>
  );
}
