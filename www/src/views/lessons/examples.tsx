// The interactive examples of the questions: a link to the editor, and a calculator for sharding keys.

import Play from "lucide-solid/icons/play";
import { createSignal, type JSX } from "solid-js";
import { href } from "../../data/route.ts";
import { f } from "../../i18n/index.ts";
import { queueOf } from "../../learn/hash.ts";
import { type ExampleName, exampleTitles } from "../../script/examples.ts";
import { Field } from "../../ui/form.tsx";
import { Card } from "../../ui/page.tsx";
import { s } from "./strings.ts";

const MAX_QUEUES = 65_535;

export function ExampleLink(props: { readonly name: ExampleName }): JSX.Element {
  return (
    <a class="button" href={href({ place: "editor", example: props.name })} data-testid="open-example">
      <Play size={14} /> {s().example(exampleTitles()[props.name])}
    </a>
  );
}

export function ShardingCalculator(): JSX.Element {
  const [key, setKey] = createSignal("order-17");
  const [queues, setQueues] = createSignal(4);
  const isValid = (): boolean => Number.isInteger(queues()) && queues() >= 1 && queues() <= MAX_QUEUES;
  return (
    <Card title={s().sharding.title} testid="sharding">
      <div class="fields">
        <Field label={s().sharding.key}>
          {(control) => <input {...control} value={key()} onInput={(event) => setKey(event.currentTarget.value)} />}
        </Field>
        <Field label={s().sharding.queues} error={isValid() ? undefined : s().sharding.invalid(f().count(MAX_QUEUES))}>
          {(control) => (
            <input
              {...control}
              type="number"
              min="1"
              max={MAX_QUEUES}
              value="4"
              onInput={(event) => setQueues(event.currentTarget.valueAsNumber)}
            />
          )}
        </Field>
      </div>
      <output class="question-result">{isValid() ? s().sharding.result(queueOf(key(), queues())) : ""}</output>
    </Card>
  );
}
