// The Overview: the cluster's key figures, its issues, charts, and recent events.

import { createMemo, Index, type JSX, lazy, Show, Suspense } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { isEdgeEvent } from "../../data/monitor/events.ts";
import { groupRoute, href, type Route, topicRoute } from "../../data/route.ts";
import { f } from "../../i18n/index.ts";
import { formatTotal } from "../../ui/diagnosis.ts";
import { Stat } from "../../ui/display.tsx";
import { Card, Page } from "../../ui/page.tsx";
import { RangePicker } from "../../ui/range.tsx";
import { type SeriesColor, Sparkline } from "../../ui/sparkline.tsx";
import { common } from "../../ui/strings.ts";
import { MapLink } from "../map/link.tsx";
import { Attention } from "./attention.tsx";
import { Events } from "./events.tsx";
import { s } from "./strings.ts";
import "./overview.css";

const Charts = lazy(() => import("./charts.tsx"));
const GettingStarted = lazy(() => import("./getting-started.tsx"));
const Bridges = lazy(() => import("./bridges.tsx"));

const TOP = 5;
const MAX_EVENTS = 30;

export default function Overview(): JSX.Element {
  const { monitor, demo } = useCluster();
  const topics = createMemo(() => monitor.topics().filter(({ isSystem }) => !isSystem));
  const isEmpty = (): boolean =>
    topics().length === 0 && !demo.isRunning() && monitor.nodes().some(({ state }) => state === "up");
  const topTopics = (): readonly Ranked[] =>
    topics()
      .toSorted((a, b) => (b.rate ?? 0) - (a.rate ?? 0) || (b.messages ?? 0) - (a.messages ?? 0))
      .slice(0, TOP)
      .map(({ name, rate }) => ({
        name,
        to: topicRoute(name),
        values: monitor.recent(`in:${name}`),
        value: `${f().rate(rate)}/s`,
      }));
  const topGroups = (): readonly Ranked[] =>
    (monitor.groups() ?? [])
      .map((group) => ({ ...group, weight: group.diagnosis.cause === "keepingUp" ? 0.5 : (group.lag ?? 0) }))
      .sort((a, b) => b.weight - a.weight)
      .slice(0, TOP)
      .map(({ group, lag, diagnosis }) => ({
        name: group,
        to: groupRoute(group),
        values: monitor.recent(`lag:${group}`),
        value: formatTotal(lag, diagnosis.isPartial),
      }));
  const viewAll = (to: Route): JSX.Element => <a href={href(to)}>{s().viewAll}</a>;
  return (
    <Page
      title={s().title}
      actions={
        <>
          <MapLink primary />
          <RangePicker />
        </>
      }
    >
      <Show when={isEmpty()}>
        <Suspense>
          <GettingStarted />
        </Suspense>
      </Show>
      <Figures />
      <Attention />
      <Show when={monitor.bridges().length > 0}>
        <Suspense>
          <Bridges />
        </Suspense>
      </Show>
      <Suspense fallback={<div class="charts-placeholder" />}>
        <Charts />
      </Suspense>
      <div class="columns rankings">
        <Card title={s().topics} actions={viewAll({ place: "topics" })} flush testid="top-topics">
          <Ranking entries={topTopics()} color="in" empty={s().noTopics} />
        </Card>
        <Card title={s().groups} actions={viewAll({ place: "groups" })} flush testid="top-groups">
          <Ranking entries={topGroups()} color="lag" empty={monitor.groups() ? s().noGroups : "–"} />
        </Card>
        <Card title={s().events} flush testid="events">
          <Events
            events={monitor
              .events()
              .filter((event) => !isEdgeEvent(event))
              .slice(0, MAX_EVENTS)}
          />
        </Card>
      </div>
    </Page>
  );
}

function Figures(): JSX.Element {
  const { monitor } = useCluster();
  const count = (state: string): number => monitor.nodes().filter((node) => node.state === state).length;
  const brokerNote = (): string => {
    if (count("down") > 0) return s().down(count("down"));
    if (count("unreachable") > 0) return s().unreachable(count("unreachable"));
    return count("up") > 0 ? s().allUp : "";
  };
  const total = (key: "lag" | "deadLetters"): string => {
    const groups = monitor.groups();
    const sum = groups?.reduce((all, group) => all + (group[key] ?? 0), 0) ?? null;
    return formatTotal(
      sum,
      key === "lag"
        ? (groups ?? []).some(({ diagnosis }) => diagnosis.isPartial) || Boolean(monitor.partial()?.failures.length)
        : monitor.groupsError() !== "",
    );
  };
  const failing = createMemo(() => monitor.groups()?.filter(({ deadLetters }) => deadLetters) ?? []);
  const deadLetterRoute = (): Route => {
    const [only, other] = failing();
    return only && !other ? groupRoute(only.group, "dlq") : { place: "groups" };
  };
  return (
    <div class="stats">
      <Stat
        label={s().brokers}
        value={f().count(monitor.nodes().length - count("down"))}
        unit={s().of(f().count(monitor.nodes().length))}
        tone={count("down") > 0 ? "bad" : "neutral"}
        to={{ place: "cluster" }}
        testid="stat-brokers"
      >
        {brokerNote()}
      </Stat>
      <Index each={["in", "out"] as const}>
        {(key) => (
          <Stat
            label={s()[key()]}
            value={f().rate(monitor.rate(key()))}
            unit={common().perSecond}
            to={{ place: key() === "in" ? "topics" : "groups" }}
            testid={`stat-${key()}`}
          >
            <Sparkline color={key()} values={monitor.recent(key())} />
          </Stat>
        )}
      </Index>
      <Stat
        label={s().totalLag}
        value={total("lag")}
        tone={monitor.issues()?.some(({ diagnosis }) => diagnosis?.isLagging) ? "warn" : "neutral"}
        to={{ place: "groups" }}
        testid="stat-lag"
      >
        <Sparkline color="lag" values={monitor.recent("lag")} />
      </Stat>
      <Stat
        label={common().deadLetters}
        value={total("deadLetters")}
        tone={failing().length > 0 ? "warn" : "neutral"}
        to={deadLetterRoute()}
        testid="stat-dead-letters"
      >
        {monitor.groupsError() ? s().incomplete : monitor.groups() && s().inGroups(failing().length)}
      </Stat>
    </div>
  );
}

interface Ranked {
  readonly name: string;
  readonly to: Route;
  readonly values: readonly (number | null)[];
  readonly value: string;
}

function Ranking(props: {
  readonly entries: readonly Ranked[];
  readonly color: SeriesColor;
  readonly empty: string;
}): JSX.Element {
  return (
    <Show when={props.entries.length > 0} fallback={<p class="loading">{props.empty}</p>}>
      <ul class="ranking">
        <Index each={props.entries}>
          {(entry) => (
            <li>
              <a href={href(entry().to)}>
                <span>{entry().name}</span>
                <Sparkline color={props.color} values={entry().values} />
                <b>{entry().value}</b>
              </a>
            </li>
          )}
        </Index>
      </ul>
    </Show>
  );
}
