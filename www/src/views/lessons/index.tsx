// One lesson, or one question.

import { type JSX, lazy, Match, Switch } from "solid-js";
import { route } from "../../data/route.ts";
import { CARD_NAMES } from "../../learn/cards.ts";
import { LESSON_NAMES } from "../../learn/lessons.ts";
import { Notice } from "../../ui/display.tsx";
import { createTitle } from "../../ui/page.tsx";
import Catalog from "./catalog.tsx";
import { Question } from "./question.tsx";
import { s } from "./strings.ts";
import "./lessons.css";

// Only a lesson needs the Lab's stage.
const Lesson = lazy(() => import("./lesson.tsx"));

const StorageLesson = lazy(() => import("./storage.tsx"));

export default function LessonsView(): JSX.Element {
  const parameter = (name: string): string | undefined => route()[name];
  return (
    <Switch fallback={<NotFound />}>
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

function NotFound(): JSX.Element {
  createTitle(() => [s().title]);
  return (
    <>
      <h1 class="sr-only">{s().title}</h1>
      <Notice tone="warn">{s().index.notFound}</Notice>
      <Catalog />
    </>
  );
}
