// One question: its answer, the evidence and examples for it, and a quiz.

import ArrowLeft from "lucide-solid/icons/arrow-left";
import ArrowRight from "lucide-solid/icons/arrow-right";
import { createSignal, For, type JSX, Show } from "solid-js";
import { CARD_NAMES, CARDS, type CardName, type Card as Definition } from "../../learn/cards.ts";
import { Card, Page } from "../../ui/page.tsx";
import { ComparisonTable, Statements } from "./evidence.tsx";
import { ExampleLink, ShardingCalculator } from "./examples.tsx";
import { RichText } from "./rich-text.tsx";
import { INDEX, questionHref } from "./routes.ts";
import { SendTrace } from "./send-trace.tsx";
import { questionTexts, s } from "./strings.ts";
import { LessonTile } from "./tile.tsx";
import "./question.css";

export function Question(props: { readonly name: CardName }): JSX.Element {
  const card: Definition = CARDS[props.name];
  const index = CARD_NAMES.indexOf(props.name);
  const text = () => questionTexts().cards[props.name];
  return (
    <Page
      title={text().question}
      parent={{ label: s().title, to: INDEX }}
      description={s().question.position(index + 1, CARD_NAMES.length)}
    >
      <div class="question">
        <div class="stack">
          <Card title={s().question.answer}>
            <p class="question-answer">
              <RichText text={text().answer} />
            </p>
            <Show when={text().table}>{(rows) => <ComparisonTable card={props.name} rows={rows()} />}</Show>
          </Card>
          <Show when={props.name === "q12"}>
            <SendTrace />
          </Show>
          <Show when={props.name === "q19"}>
            <ShardingCalculator />
          </Show>
          <Statements card={props.name} />
          <Show when={card.example}>{(name) => <ExampleLink name={name()} />}</Show>
        </div>
        <div class="stack">
          <Quiz name={props.name} />
          <h2>{s().question.related}</h2>
          <LessonTile name={card.lesson} />
          <nav class="question-pager" aria-label={s().question.others}>
            <Show when={CARD_NAMES[index - 1]}>
              {(name) => (
                <a class="button" href={questionHref(name())} rel="prev">
                  <ArrowLeft size={15} />
                  {s().question.previous}
                </a>
              )}
            </Show>
            <Show when={CARD_NAMES[index + 1]}>
              {(name) => (
                <a class="button" href={questionHref(name())} rel="next">
                  {s().question.next}
                  <ArrowRight size={15} />
                </a>
              )}
            </Show>
          </nav>
        </div>
      </div>
    </Page>
  );
}

function Quiz(props: { readonly name: CardName }): JSX.Element {
  const text = () => questionTexts().cards[props.name];
  const [choice, setChoice] = createSignal<number | null>(null);
  const isCorrect = (): boolean => choice() === CARDS[props.name].right;
  return (
    <Card title={s().question.quiz}>
      <fieldset class="question-quiz" data-correct={isCorrect()}>
        <legend>{text().quiz}</legend>
        <For each={text().options}>
          {(option, index) => (
            <label>
              <input type="radio" name="quiz" checked={choice() === index()} onChange={() => setChoice(index())} />
              {option}
            </label>
          )}
        </For>
        <p role="status" data-testid="verdict">
          <Show when={choice() !== null}>
            <b>{isCorrect() ? s().question.correct : s().question.incorrect}</b> {isCorrect() && text().explanation}
          </Show>
        </p>
      </fieldset>
    </Card>
  );
}
