// The live map: the cluster's servers, clients and edges, and the traffic between them.

import FlaskConical from "lucide-solid/icons/flask-conical";
import { createEffect, createMemo, createSignal, For, type JSX, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import type { NodeState } from "../../data/demo-nodes.ts";
import { MAX_ASKED } from "../../data/queue-owners.ts";
import { href, navigate, route, topicRoute } from "../../data/route.ts";
import { describe } from "../../data/session.ts";
import { sentences } from "../../i18n/strings.ts";
import { formatTopology } from "../../lab/from-map.ts";
import { pulse } from "../../ui/diagram/dots.ts";
import { Diagram } from "../../ui/diagram/index.tsx";
import { Legend } from "../../ui/diagram/legend.tsx";
import type { DiagramNode } from "../../ui/diagram/model.ts";
import { ErrorNotice } from "../../ui/display.tsx";
import { Checkbox } from "../../ui/form.tsx";
import { Card, Page } from "../../ui/page.tsx";
import { PartialNotice } from "../../ui/partial.tsx";
import { common } from "../../ui/strings.ts";
import { toast } from "../../ui/toast.tsx";
import { s as groupText } from "../groups/strings.ts";
import { TopicInput } from "../messages/topic-input.tsx";
import { Attention } from "../overview/attention.tsx";
import { s as overviewText } from "../overview/strings.ts";
import { demoNodeAt } from "./demo-sets.ts";
import { describeCluster } from "./describe.ts";
import { brokerId } from "./links.ts";
import { buildModel, labTopology, type Model } from "./model.ts";
import { createSnapshot, type LiveSnapshot } from "./snapshot.ts";
import { s } from "./strings.ts";
import "./map.css";

/** With more topics than this, a text field with suggestions replaces the menu. */
const MAX_TOPIC_OPTIONS = 200;

const [isAnimated, setAnimated] = createSignal(true);

export default function LiveMap(): JSX.Element {
  const { session, monitor, demo } = useCluster();
  const live = createSnapshot();
  const actions = (
    <>
      <Show when={monitor.topics().every(({ isSystem }) => isSystem) && !demo.isRunning()}>
        <button type="button" class="primary" onClick={demo.start}>
          {overviewText().loadSample}
        </button>
      </Show>
      <Show when={!session.host()?.isDev}>
        <a
          class="button"
          href={href({ place: "lab", topology: formatTopology(labTopology(live.snapshot())) })}
          data-testid="open-lab"
        >
          <FlaskConical size={15} /> {s().openLab}
        </a>
      </Show>
    </>
  );
  return (
    <Page title={s().title} actions={actions}>
      <MapPanel live={live} />
    </Page>
  );
}

export function MapPanel(props: { readonly live: LiveSnapshot }): JSX.Element {
  const { monitor } = useCluster();
  const { snapshot, readers, unanswered, error } = props.live;
  const model = createMemo<Model>((previous) => buildModel(snapshot(), previous));
  const topics = createMemo(() => monitor.topics().flatMap(({ name, isSystem }) => (isSystem ? [] : name)));
  return (
    <>
      <Card flush>
        <div class="toolbar map-toolbar">
          <TopicPicker topics={topics()} />
          <Show when={readers().length > 0}>
            <label class="map-picker">
              {common().group}
              <select
                data-testid="map-group"
                onChange={(event) => navigate({ ...route(), group: event.currentTarget.value })}
              >
                <For each={readers().map(({ group }) => group)}>
                  {(name) => (
                    <option value={name} selected={name === model().topic?.group?.group}>
                      {name}
                    </option>
                  )}
                </For>
              </select>
            </label>
          </Show>
          <Show when={route().topic} fallback={<span class="muted">{s().topicHint}</span>}>
            {(topic) => <a href={href(topicRoute(topic()))}>{s().openTopic}</a>}
          </Show>
          <Checkbox label={s().animate} checked={isAnimated()} onChange={setAnimated} />
        </div>
        <ClusterDiagram model={model()} />
        <Legend keys={["copy", "closed"]} />
      </Card>
      {/* Notes and errors follow the map, so that they do not move it. */}
      <Show when={model().topic}>
        {(topic) => (
          <p class="muted">
            {sentences(
              s().numbering,
              unanswered() > 0 && groupText().ownersMissing(unanswered()),
              (topic().group?.members.length ?? 0) > MAX_ASKED && groupText().ownersLimited(MAX_ASKED),
            )}
          </p>
        )}
      </Show>
      <PartialNotice result={monitor.partial()} />
      {/* A broker that is down makes several requests fail with the same message. */}
      <ErrorNotice error={error() === monitor.groupsError() ? "" : error()} />
      <Attention />
    </>
  );
}

function ClusterDiagram(props: { readonly model: Model }): JSX.Element {
  const { session, monitor } = useCluster();
  const demo = (): readonly NodeState[] => (session.choice() === "tab" ? session.tab.nodes() : []);
  const noGroups = (): string => (monitor.groups() ? s().none : monitor.groupsError() ? "–" : common().loading);
  const diagram = createMemo(() => describeCluster(props.model, demo(), noGroups()));
  const power = async ({ id, power = "kill" }: DiagramNode): Promise<void> => {
    const broker = props.model.sets.flatMap(({ nodes }) => nodes).find((node) => brokerId(node) === id);
    const node = demoNodeAt(demo(), broker?.address ?? id.replace("namesrv:", ""));
    await session.tab.act(node?.address ?? "", power).catch((error) => toast(describe(error), "warn"));
    if (session.status().kind === "waiting") session.retryNow();
    else monitor.refresh();
  };
  return (
    <Diagram
      model={diagram()}
      label={s().diagram}
      testid="map"
      fills={route().place === "editor"}
      onPower={power}
      traffic={(launch) => pulse(() => (isAnimated() && session.client() ? diagram().links : []), launch)}
    />
  );
}

function TopicPicker(props: { readonly topics: readonly string[] }): JSX.Element {
  const [text, setText] = createSignal("");
  createEffect(() => setText(route().topic ?? ""));
  const choose = (topic: string): void => {
    setText(topic);
    if (topic === "" || props.topics.includes(topic)) navigate({ ...route(), topic, group: undefined });
  };
  return (
    <label class="map-picker" for="map-topic">
      {common().topic}
      <Show
        when={props.topics.length <= MAX_TOPIC_OPTIONS}
        fallback={
          <TopicInput id="map-topic" type="search" placeholder={s().allTopics} value={text()} onText={choose} />
        }
      >
        <select id="map-topic" data-testid="map-topic" onChange={(event) => choose(event.currentTarget.value)}>
          <For each={[...new Set(["", ...props.topics, text()])]}>
            {(name) => (
              <option value={name} selected={name === text()}>
                {name || s().allTopics}
              </option>
            )}
          </For>
        </select>
      </Show>
    </label>
  );
}
