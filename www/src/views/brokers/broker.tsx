// One broker's view.

import Server from "lucide-solid/icons/server";
import { createMemo, type JSX, Match, Show, Switch } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { type BrokerNode, infoNumber, type ReplicaSet, unresponsiveSince } from "../../data/monitor/brokers.ts";
import { brokerRoute, navigate, route } from "../../data/route.ts";
import { f } from "../../i18n/index.ts";
import { Chart } from "../../ui/chart.tsx";
import { CliEquivalent } from "../../ui/copy.tsx";
import { EmptyState, Fact, Notice } from "../../ui/display.tsx";
import { markers } from "../../ui/events.ts";
import { Card, Page, Tabs } from "../../ui/page.tsx";
import { chartRange, RangePicker } from "../../ui/range.tsx";
import { common } from "../../ui/strings.ts";
import { DiskUsage, describeLag, describeVersion, RoleBadge, StateBadge } from "./node.tsx";
import { Settings, Statistics } from "./settings.tsx";
import { s } from "./strings.ts";

const TABS = ["overview", "settings", "stats"] as const;

interface Broker {
  readonly set: ReplicaSet;
  readonly node: BrokerNode;
}

export function BrokerDetail(props: { readonly address: string }): JSX.Element {
  const { monitor } = useCluster();
  const broker = createMemo((): Broker | undefined =>
    monitor
      .replicaSets()
      .flatMap((set) => set.nodes.map((node) => ({ set, node })))
      .find(({ node }) => node.address === props.address),
  );
  const tab = (): string => TABS.find((id) => id === route().tab) ?? "overview";
  const title = (): string => [broker()?.node.name, broker()?.node.nodeId].filter(Boolean).join(" ") || props.address;
  const badges = (
    <Show when={broker()?.node}>
      {(node) => (
        <>
          <RoleBadge node={node()} />
          <StateBadge node={node()} />
        </>
      )}
    </Show>
  );
  return (
    <Page title={title()} parent={{ label: s().title, to: { place: "cluster" } }} badges={badges}>
      <Show when={broker()} fallback={<EmptyState icon={<Server />} title={s().notFound(props.address)} />}>
        {(broker) => (
          <>
            <Show
              when={
                broker().node.state === "down" && (broker().node.nodeId !== null || !unresponsiveSince(broker().node))
              }
            >
              <DownNotice {...broker()} />
            </Show>
            <Tabs
              base={brokerRoute(props.address)}
              tabs={TABS.map((id) => ({ id, label: s().tabs[id] }))}
              current={tab()}
            />
            <Switch fallback={<Summary {...broker()} />}>
              <Match when={tab() === "settings"}>
                <Settings {...broker()} />
              </Match>
              <Match when={tab() === "stats"}>
                <Statistics node={broker().node} />
              </Match>
            </Switch>
          </>
        )}
      </Show>
    </Page>
  );
}

function DownNotice(props: Broker): JSX.Element {
  const { monitor } = useCluster();
  const dismiss = (): void => {
    const { node } = props;
    navigate({ place: "cluster" });
    monitor.dismiss(node);
  };
  const button = (
    <Show when={props.node.nodeId === null}>
      <button type="button" onClick={dismiss}>
        {s().forget}
      </button>
    </Show>
  );
  return (
    <Notice tone="bad" title={s().isDown} actions={button}>
      {props.node.nodeId === null ? s().forgetHint : s().raftHint}
      <Show when={props.node.nodeId !== null && props.set.master}>
        {(leader) => (
          <CliEquivalent commands={[["admin", "removeMember", "-b", leader().address, "-m", props.node.nodeId]]} />
        )}
      </Show>
    </Notice>
  );
}

function Summary(props: Broker): JSX.Element {
  const { monitor } = useCluster();
  const times = createMemo(() => monitor.history().times(chartRange()));
  const number = (key: string): number | null => infoNumber(props.node.info, key);
  const logBytes = (startKey: string): string | false => {
    const [start, end] = [number(startKey), number("commitLogMaxOffset")];
    return start !== null && end !== null && f().bytes(Math.max(0, end - Math.max(0, start)));
  };
  return (
    <>
      <Card title={s().details} testid="broker-facts">
        <dl class="facts">
          <Fact label={s().address}>
            <span class="mono">{props.node.address}</span>
          </Fact>
          <Fact label={s().cluster}>{props.set.cluster}</Fact>
          <Fact label={s().brokerId}>{props.node.id ?? "–"}</Fact>
          <Fact label={s().replication}>{s().modes[props.set.mode]}</Fact>
          <Show when={props.set.term}>{(term) => <Fact label={s().term}>{term()}</Fact>}</Show>
          <Show when={props.node.lagBytes !== null}>
            <Fact label={s().replicaLag}>{describeLag(props.node)}</Fact>
          </Show>
          <Show when={props.node.info}>
            <Fact label={s().version}>{describeVersion(props.node)}</Fact>
            <Show when={number("bootTimestamp")}>
              {(at) => <Fact label={s().uptime}>{f().span(Math.max(0, monitor.now() - at()))}</Fact>}
            </Show>
            <Fact label={s().disk}>
              <DiskUsage used={props.node.diskUsed} />
            </Fact>
            <Show when={logBytes("commitLogMinOffset")}>{(size) => <Fact label={s().logSize}>{size()}</Fact>}</Show>
            <Show when={logBytes("commitLogFlushedOffset")}>
              {(size) => <Fact label={s().unflushed}>{size()}</Fact>}
            </Show>
          </Show>
        </dl>
      </Card>
      <Card title={`${s().throughput}: ${props.set.name}`} actions={<RangePicker />}>
        <Chart
          times={times()}
          series={(["in", "out"] as const).map((key) => ({
            label: s()[key],
            color: key,
            values: monitor.history().values(key, times(), props.set.name),
          }))}
          format={(value) => `${f().rate(value)} ${common().perSecond}`}
          markers={markers(monitor.events().filter(({ broker }) => broker === props.set.name))}
        />
      </Card>
    </>
  );
}
