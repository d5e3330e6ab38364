// The panel beside the stage. It shows one page of a lesson at a time: the introduction, a step, or the key points.

import ArrowRight from "lucide-solid/icons/arrow-right";
import BookOpen from "lucide-solid/icons/book-open";
import Check from "lucide-solid/icons/check";
import CircleCheck from "lucide-solid/icons/circle-check";
import Crosshair from "lucide-solid/icons/crosshair";
import Flag from "lucide-solid/icons/flag";
import RotateCcw from "lucide-solid/icons/rotate-ccw";
import { createEffect, createSignal, For, type JSX, Match, on, Show, Switch } from "solid-js";
import { href } from "../../data/route.ts";
import { CODE, type Code } from "../../learn/code.ts";
import { ALL_LESSON_NAMES, type LessonName, replicationOf } from "../../learn/lessons.ts";
import { CodeBlock } from "../../ui/copy.tsx";
import { Dialog } from "../../ui/dialog.tsx";
import { Segmented } from "../../ui/form.tsx";
import { FlowDiagram } from "./flow.tsx";
import type { Guide, LessonPage } from "./guide.ts";
import { RichText } from "./rich-text.tsx";
import { INDEX, lessonHref } from "./routes.ts";
import { lessonTexts, s } from "./strings.ts";

interface Props {
  readonly guide: Guide;
}

export function Panel({ guide }: Props): JSX.Element {
  let heading!: HTMLHeadingElement;
  const total = guide.lesson.steps.length;
  const title = (page: LessonPage): string => {
    if (page === "introduction") return s().lesson.introduction;
    return page === "summary" ? s().lesson.keyPoints : s().lesson.step(page + 1, total);
  };
  // The button that turned the page is gone, so the focus moves to the new page.
  createEffect(on(guide.page, () => heading.focus(), { defer: true }));
  return (
    <div class="lesson-panel" data-testid="lesson" data-page={typeof guide.page() === "number" ? "step" : guide.page()}>
      <div class="lesson-panel-head">
        <h2 ref={heading} tabindex="-1">
          {title(guide.page())}
        </h2>
        <Stepper guide={guide} title={title} />
      </div>
      <Switch fallback={<Step guide={guide} index={Number(guide.page())} />}>
        <Match when={guide.page() === "introduction"}>
          <Introduction guide={guide} />
        </Match>
        <Match when={guide.page() === "summary"}>
          <Summary guide={guide} />
        </Match>
      </Switch>
    </div>
  );
}

/** Shows the progress, and opens any page except a step that the user has not reached. */
function Stepper({ guide, title }: Props & { readonly title: (page: LessonPage) => string }): JSX.Element {
  const pages: readonly LessonPage[] = ["introduction", ...guide.lesson.steps.keys(), "summary"];
  const isDone = (page: LessonPage): boolean => typeof page === "number" && page < guide.completed();
  const label = (page: LessonPage): JSX.Element => {
    if (page === "introduction") return <BookOpen size={13} />;
    if (page === "summary") return <Flag size={13} />;
    return isDone(page) ? <Check size={14} /> : page + 1;
  };
  return (
    <ol class="lesson-stepper" aria-label={s().lesson.progress} data-testid="steps">
      <For each={pages}>
        {(page) => (
          <li>
            <button
              type="button"
              title={title(page)}
              aria-label={isDone(page) ? `${title(page)}: ${s().index.completed}` : title(page)}
              aria-current={guide.page() === page ? "step" : undefined}
              disabled={typeof page === "number" && page > guide.completed()}
              data-done={isDone(page) ? "" : undefined}
              onClick={() => guide.open(page)}
            >
              {label(page)}
            </button>
          </li>
        )}
      </For>
    </ol>
  );
}

function Introduction({ guide }: Props): JSX.Element {
  return (
    <>
      <Body>
        <Show when={guide.name === "roles"}>
          <FlowDiagram />
        </Show>
        <For each={lessonTexts()[guide.name].introduction}>{(text) => <p>{text}</p>}</For>
      </Body>
      <div class="lesson-actions">
        <button type="button" class="primary" data-testid="lesson-begin" onClick={() => guide.open(0)}>
          {s().lesson.begin}
          <ArrowRight size={15} />
        </button>
      </div>
    </>
  );
}

function Step(props: Props & { readonly index: number }): JSX.Element {
  const { guide } = props;
  const { player } = guide;
  const text = () => lessonTexts()[guide.name].steps[props.index];
  const isDone = (): boolean => props.index < guide.completed();
  const isLast = (): boolean => props.index === guide.lesson.steps.length - 1;
  const isPaused = (): boolean => !player.playing() && player.replay() === null && player.fault() === null;
  const needs = (kind: "counter" | "replication"): boolean => kind in (guide.target() ?? {});
  const needsAction = (): boolean => guide.target() !== null && !needs("counter");
  return (
    <>
      <p class="lesson-instruction" data-testid="lesson-step" data-done={isDone()}>
        <RichText text={text()?.instruction ?? ""} />
      </p>
      <Show when={guide.lesson.syncSettings !== undefined && !isDone()}>
        <div class="lesson-switch" data-highlight={needs("replication") ? "" : undefined}>
          <Segmented
            label={s().lesson.replication}
            value={replicationOf(player.run())}
            onChange={guide.setReplication}
            options={(["async", "sync"] as const).map((value) => ({
              value,
              label: s().lesson[value],
              testid: `lesson-${value}`,
            }))}
          />
        </div>
      </Show>
      <div class="lesson-status" role="status" data-testid="lesson-status">
        <Switch>
          <Match when={isDone()}>
            <p class="lesson-result">
              <CircleCheck size={16} />
              <span>
                <RichText text={text()?.result ?? ""} />
              </span>
            </p>
          </Match>
          <Match when={isPaused()}>
            <p class="text-warn">
              <RichText text={s().lesson.paused} />
            </p>
          </Match>
        </Switch>
      </div>
      <div class="lesson-actions">
        <Switch>
          <Match when={isDone()}>
            <button
              type="button"
              class="primary"
              data-testid="lesson-forward"
              onClick={() => guide.open(isLast() ? "summary" : props.index + 1)}
            >
              {isLast() ? s().lesson.finish : s().lesson.nextStep}
              <ArrowRight size={15} />
            </button>
          </Match>
          <Match when={needsAction()}>
            <button type="button" data-testid="lesson-locate" onClick={revealHighlight}>
              <Crosshair size={15} />
              {s().lesson.locate}
            </button>
          </Match>
          <Match when={player.playing()}>
            <span class="row muted">
              <span class="spinner" /> {s().lesson.observing}
            </span>
          </Match>
        </Switch>
        <RestartButton guide={guide} />
      </div>
    </>
  );
}

/** Scrolls to the highlighted control and focuses it. If it is a node, also opens its popover. */
function revealHighlight(): void {
  const control = document.querySelector<HTMLElement>(".lab-stage [data-highlight]");
  if (control === null) return;
  control.scrollIntoView({ block: "nearest" });
  (control.querySelector<HTMLElement>("input:checked") ?? control).focus();
  if (control.matches('[data-node][aria-expanded="false"]')) control.click();
}

function Summary({ guide }: Props): JSX.Element {
  const text = () => lessonTexts()[guide.name];
  const next = ALL_LESSON_NAMES[ALL_LESSON_NAMES.indexOf(guide.name) + 1];
  const [showsCode, setShowsCode] = createSignal(false);
  return (
    <>
      <Body>
        <Show when={guide.completed() === guide.lesson.steps.length}>
          <p class="lesson-result" data-testid="lesson-done">
            <CircleCheck size={16} />
            <b>{s().lesson.complete}</b>
          </p>
        </Show>
        <ul class="lesson-points">
          <For each={text().keyPoints}>
            {(point) => (
              <li>
                <RichText text={point} />
              </li>
            )}
          </For>
        </ul>
        <Show when={text().note}>
          {(note) => (
            <div class="lesson-note">
              <h3>{s().lesson.note}</h3>
              <RichText text={note()} />
            </div>
          )}
        </Show>
      </Body>
      <div class="lesson-actions">
        <a class="button primary lesson-next" href={next ? lessonHref(next) : href(INDEX)} data-testid="lesson-next">
          {next ? s().lesson.next(lessonTexts()[next].title) : s().lesson.allLessons}
          <ArrowRight size={15} />
        </a>
        <button type="button" data-testid="lesson-code" onClick={() => setShowsCode(true)}>
          {s().lesson.code}
        </button>
        <RestartButton guide={guide} />
      </div>
      <Show when={showsCode()}>
        <CodeDialog name={guide.name} onClose={() => setShowsCode(false)} />
      </Show>
    </>
  );
}

/** The text of a long page. On a short screen it scrolls, so that the buttons below it stay visible. */
function Body(props: { readonly children: JSX.Element }): JSX.Element {
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: Keyboard users must be able to scroll the text.
    <div class="lesson-body" tabindex="0">
      {props.children}
    </div>
  );
}

function RestartButton({ guide }: Props): JSX.Element {
  return (
    <button
      type="button"
      class="quiet icon lesson-restart"
      title={s().lesson.restart}
      aria-label={s().lesson.restart}
      data-testid="lesson-restart"
      onClick={guide.restart}
    >
      <RotateCcw size={15} />
    </button>
  );
}

const LANGUAGES = [
  { value: "shell", label: "Shell" },
  { value: "javascript", label: "JavaScript" },
  { value: "java", label: "Java" },
] as const;

function CodeDialog(props: { readonly name: LessonName; readonly onClose: () => void }): JSX.Element {
  const [language, setLanguage] = createSignal<keyof Code>("shell");
  return (
    <Dialog title={s().lesson.code} class="wide" onClose={props.onClose}>
      <div class="dialog-body">
        <Segmented label={s().lesson.codeLanguage} options={LANGUAGES} value={language()} onChange={setLanguage} />
        <CodeBlock text={CODE[props.name][language()]} testid="code" />
      </div>
    </Dialog>
  );
}
