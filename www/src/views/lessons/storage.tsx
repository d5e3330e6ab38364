// The storage lesson, which guides the user through the storage view of a message on the demo cluster.

import type { MessagePosition } from "skylark-mq/admin";
import { createEffect, createSignal, Index, type JSX, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { messageRoute, parsePosition, positionId } from "../../data/message-route.ts";
import { poll } from "../../data/poll.ts";
import { route, updateRoute } from "../../data/route.ts";
import { describe } from "../../data/session.ts";
import { ALL_LESSON_NAMES } from "../../learn/lessons.ts";
import { ErrorNotice, Notice } from "../../ui/display.tsx";
import { Card, Page } from "../../ui/page.tsx";
import { ConnectionGate } from "../connection/gate.tsx";
import RecordView from "../record/index.tsx";
import { markCompleted } from "./completion.ts";
import type { LessonText } from "./content.ts";
import { LogPicture } from "./log-picture.tsx";
import { RichText } from "./rich-text.tsx";
import { INDEX } from "./routes.ts";
import { lessonTexts, s } from "./strings.ts";
import "./panel.css";

const TOPICS = ["lesson-orders", "lesson-payments"] as const;
const BODIES = ["order 1", "order 2", "order 3"];
/** The entries never change, so they are read again soon only if some are missing. */
const POLL_MS = { incomplete: 1_000, complete: 60_000 };
/** The event that completes each step: the sends, the selection of a field, or the opening of a topic's record. */
const GOALS = ["sent", "commitLogOffset", "body", TOPICS[1]];

export default function StorageLesson(): JSX.Element {
  const { session } = useCluster();
  const text = (): LessonText => lessonTexts().storage;
  const [step, setStep] = createSignal(0);
  const [error, setError] = createSignal("");
  const [sent, setSent] = createSignal<readonly MessagePosition[] | null>(null);
  const entries = poll(
    session,
    sent,
    async ({ operator }, positions, signal) => {
      const stored = await Promise.all(positions.map((position) => operator.getMessageStorage(position, { signal })));
      return stored.flatMap((storage) => storage?.entry ?? []);
    },
    () => (isComplete() ? POLL_MS.complete : POLL_MS.incomplete),
  );
  const isComplete = (): boolean => entries.value()?.length === sent()?.length;
  const selected = (): string => {
    const position = parsePosition(route());
    return position ? positionId(position) : "";
  };
  const reach = (event: string | undefined): void => {
    if (event && event === GOALS[step()] && setStep(step() + 1) === GOALS.length) markCompleted("storage");
  };
  createEffect(() => reach(route().topic));
  const send = async (): Promise<void> => {
    const client = session.client();
    if (client === null) return;
    setError("");
    for (const topic of TOPICS) await client.admin.createTopic(topic, { readQueues: 1, writeQueues: 1 });
    const producer = client.producer({ group: "lesson" });
    const results = [];
    for (const body of BODIES) {
      for (const topic of TOPICS)
        results.push(await producer.send({ topic, tag: "new", body }, { queue: (all) => all[0] }));
    }
    if (results[2] && route().lesson === "storage") updateRoute({ ...messageRoute(results[2]), place: "learn" });
    setSent(results);
    reach("sent");
  };
  const summary = (): JSX.Element => (
    <>
      <b data-testid="lesson-done">{s().lesson.complete}</b>
      <ul class="lesson-points">
        <Index each={text().keyPoints}>
          {(point) => (
            <li>
              <RichText text={point()} />
            </li>
          )}
        </Index>
      </ul>
    </>
  );
  return (
    <Page
      title={`${ALL_LESSON_NAMES.indexOf("storage") + 1}. ${text().title}`}
      parent={{ label: s().title, to: INDEX }}
      description={text().introduction[0]}
    >
      <ConnectionGate>
        <Card>
          <Show when={text().steps[step() - 1]}>{(done) => <Notice tone="good">{done().result}</Notice>}</Show>
          <Show when={text().steps[step()]} fallback={summary()}>
            {(current) => (
              <p role="status" data-testid="storage-step">
                <b>{s().lesson.step(step() + 1, GOALS.length)}</b> · <RichText text={current().instruction} />
              </p>
            )}
          </Show>
          <Show when={step() === 0}>
            <p>
              <button
                type="button"
                class="primary"
                data-testid="send-samples"
                disabled={session.client() === null}
                onClick={() => send().catch((cause) => setError(describe(cause)))}
              >
                {s().sendSamples}
              </button>
            </p>
          </Show>
          <ErrorNotice error={error() || entries.error()} />
        </Card>
        <Card>
          <LogPicture
            topics={TOPICS}
            count={TOPICS.length * BODIES.length}
            entries={(isComplete() && entries.value()) || []}
            selected={selected()}
          />
        </Card>
        <Show when={step() > 0 && parsePosition(route())}>
          {(position) => <RecordView position={position()} onField={reach} />}
        </Show>
      </ConnectionGate>
    </Page>
  );
}
