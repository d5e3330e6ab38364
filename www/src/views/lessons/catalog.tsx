// The list of the lessons and the questions, on the first page.

import ArrowRight from "lucide-solid/icons/arrow-right";
import ChevronRight from "lucide-solid/icons/chevron-right";
import { createEffect, For, type JSX, Show } from "solid-js";
import { href, route } from "../../data/route.ts";
import { CARD_NAMES, type CardName } from "../../learn/cards.ts";
import { ALL_LESSON_NAMES } from "../../learn/lessons.ts";
import { Card } from "../../ui/page.tsx";
import { isCompleted } from "./completion.ts";
import { INDEX, lessonHref, questionHref } from "./routes.ts";
import { questionTexts, s } from "./strings.ts";
import { LessonTile } from "./tile.tsx";
import "./lessons.css";

const FIRST_ABOUT_SENDING = CARD_NAMES.indexOf("q13");

export default function Catalog(): JSX.Element {
  let element!: HTMLDivElement;
  // The frame scrolls to the top of each new view first.
  createEffect(() => route().section === INDEX.section && queueMicrotask(() => element.scrollIntoView()));
  return (
    <div class="view lesson-index" ref={element}>
      <Hero />
      <ol class="lesson-tiles" data-testid="lessons">
        <For each={ALL_LESSON_NAMES}>
          {(name) => (
            <li>
              <LessonTile name={name} />
            </li>
          )}
        </For>
      </ol>
      <div class="columns" data-testid="cards">
        <Questions title={s().index.architecture} names={CARD_NAMES.slice(0, FIRST_ABOUT_SENDING)} />
        <Questions title={s().index.sending} names={CARD_NAMES.slice(FIRST_ABOUT_SENDING)} />
      </div>
    </div>
  );
}

function Hero(): JSX.Element {
  const completed = (): number => ALL_LESSON_NAMES.filter(isCompleted).length;
  return (
    <div class="lesson-hero">
      <div>
        <h2>{s().index.headline}</h2>
        <p class="muted">{s().index.intro}</p>
      </div>
      <p class="lesson-total" data-testid="lessons-completed">
        <span aria-hidden="true">
          <For each={ALL_LESSON_NAMES}>{(name) => <i data-completed={isCompleted(name) ? "" : undefined} />}</For>
        </span>
        <small>{s().index.progress(completed(), ALL_LESSON_NAMES.length)}</small>
      </p>
      <div class="row">
        <Show when={ALL_LESSON_NAMES.find((name) => !isCompleted(name))}>
          {(next) => (
            <a class="button primary" href={lessonHref(next())} data-testid="lesson-continue">
              {completed() === 0 ? s().index.start : s().index.resume(ALL_LESSON_NAMES.indexOf(next()) + 1)}
              <ArrowRight size={15} />
            </a>
          )}
        </Show>
        <a class="button" href={href({ place: "lab" })}>
          {s().index.openLab}
        </a>
      </div>
    </div>
  );
}

function Questions(props: { readonly title: string; readonly names: readonly CardName[] }): JSX.Element {
  return (
    <Card title={props.title} flush>
      <ol class="question-list">
        <For each={props.names}>
          {(name) => (
            <li>
              <a href={questionHref(name)} data-testid={`card-${name}`}>
                <small>{CARD_NAMES.indexOf(name) + 1}</small>
                <span>{questionTexts().cards[name].question}</span>
                <ChevronRight size={16} />
              </a>
            </li>
          )}
        </For>
      </ol>
    </Card>
  );
}
