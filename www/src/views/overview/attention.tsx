// The list of issues. Each entry links to the view in which the issue can be resolved.

import ChevronRight from "lucide-solid/icons/chevron-right";
import type { Problem } from "skylark-mq/admin";
import { createSignal, Index, type JSX, Show } from "solid-js";
import { isAuthenticationError } from "../../data/connection/server.ts";
import { useCluster } from "../../data/context.ts";
import { localTopic, worstTopic } from "../../data/monitor/bridges.ts";
import { type BrokerNode, unresponsiveSince } from "../../data/monitor/brokers.ts";
import type { Monitor } from "../../data/monitor/index.ts";
import { brokerRoute, groupRoute, href, type Route, topicRoute } from "../../data/route.ts";
import type { Session } from "../../data/session.ts";
import { f } from "../../i18n/index.ts";
import { sentences } from "../../i18n/strings.ts";
import { describeCause, describeTrend } from "../../ui/diagnosis.ts";
import { Loading, ToneIcon, UserText } from "../../ui/display.tsx";
import { Card } from "../../ui/page.tsx";
import { describeAvailability } from "../brokers/strings.ts";
import { s } from "./strings.ts";
import "./overview.css";

const COLLAPSED = 4;

interface Entry {
  readonly title: string;
  readonly text: readonly (string | false | null)[];
  readonly to: Route;
}

const nodeName = ({ name, nodeId, address }: BrokerNode): string => `${name} ${nodeId ? `${nodeId} ` : ""}(${address})`;

/** Translates a finding, and adds what the page knows about its subject. A rare kind keeps its English explanation. */
function describeIssue(issue: Problem, monitor: Monitor, session: Session): Entry {
  const { kind, subject, message, remedy } = issue;
  const plain: Entry = {
    title: s().issues.titles[kind]?.(subject) ?? s().issues.other(subject),
    text: [`${message}.`, remedy && s().issues.remedy(remedy)],
    to: { place: kind.startsWith("users") ? "access" : kind.startsWith("groups") ? "groups" : "cluster" },
  };
  return { ...plain, ...(describeGroupIssue(issue, monitor) ?? describeServerIssue(issue, monitor, session)) };
}

function describeGroupIssue(
  { kind, group: name, diagnosis, count = 0 }: Problem,
  monitor: Monitor,
): Partial<Entry> | null {
  if (!name) return null;
  const [words, to] = [s().issues, groupRoute(name)];
  // The group's latest figures agree with the rest of the page.
  const group = monitor.groups()?.find((one) => one.group === name);
  const partial = group?.diagnosis.isPartial ? words.partial : null;
  const cause = diagnosis ? describeCause(diagnosis) : null;
  switch (kind) {
    case "group-failing":
    case "group-blocked":
      return { text: [cause, diagnosis?.errors[0]?.text ?? null], to };
    case "group-lagging": {
      const trend = diagnosis ? describeTrend(diagnosis, group?.waitingSince ?? null, monitor.now()) : null;
      return { title: words.lag(name, group?.lag || count), text: [partial, cause, trend], to };
    }
    case "group-conflict":
      return { text: [group?.conflict ?? null], to: groupRoute(name, "consumers") };
    case "group-topic-missing":
    case "group-unmatched":
    case "group-retrying":
      return { to };
    case "dead-letters":
      return {
        title: words.deadLetters(name, group?.deadLetters || count),
        text: [partial, words.deadLettersText],
        to: groupRoute(name, "dlq"),
      };
    default:
      return null;
  }
}

function describeServerIssue(issue: Problem, monitor: Monitor, session: Session): Partial<Entry> | undefined {
  const { kind, subject, broker = "", member, group, topic = "", cause = "", count = 0 } = issue;
  const words = s().issues;
  const set = monitor.replicaSets().find(({ name }) => name === broker);
  const node = set?.nodes.find(({ address, nodeId, state }) =>
    kind === "slave-missing" ? state === "down" : address === subject || nodeId === member,
  );
  const [name, availability] = [
    node ? nodeName(node) : `${subject} ${member ?? ""}`,
    set ? describeAvailability(set) : null,
  ];
  switch (kind) {
    case "no-brokers":
      return { title: words.noBrokers, text: [words.noBrokersText] };
    case "no-writable-broker":
      return { text: [] };
    case "no-leader":
    case "no-quorum":
      return { title: words.noLeader(subject), text: [words.noMasterText, availability] };
    case "no-master":
    case "broker-missing":
      return { title: words.noMaster(subject), text: [words.noMasterText, availability] };
    case "member-down":
    case "slave-down":
    case "slave-missing": {
      // The diagnosis can be newer than the list of brokers, in which the node would still be up, or even the leader.
      if (node && node.state !== "down") return { title: words.down(name), text: [] };
      const since = node?.downSince ? words.since(f().moment(node.downSince, monitor.now())) : null;
      const leader = set?.master?.nodeId
        ? words.leads(`${set.master.nodeId} (${set.master.address})`, set.term ?? 0)
        : null;
      return node && { title: words.down(name), text: [since, leader, availability] };
    }
    case "broker-unreachable": {
      const since = node && unresponsiveSince(node);
      if (since) return { title: words.stopped(name, f().moment(since, monitor.now())), text: [availability] };
      // The relay's own reason is more precise than the client's advice around it.
      return { title: words.unreachable(name), text: [session.closeReason(subject) || issue.message] };
    }
    case "unchecked":
      return isAuthenticationError(issue) ? { text: [words.signIn] } : undefined;
    case "disk-full":
    case "disk-nearly-full":
      return { title: words.disk(name, f().percent(node?.diskUsed ?? null)), to: brokerRoute(subject) };
    case "log-full":
      return { title: words.logFull(name), to: brokerRoute(subject) };
    case "messages-lost":
      return {
        title: words.loss(group || broker, count, topic),
        text: [words.lossCauses[cause as "age"]?.(broker) ?? null, words.lossText],
        to: group ? groupRoute(group) : brokerRoute(subject),
      };
    case "edges-unhealthy":
      return { title: words.edges[cause as "offline"](count), text: [subject], to: { place: "edges", health: cause } };
    default: {
      const bridge = monitor.bridges().find((one) => kind.startsWith("bridge-") && one.name === subject);
      const worst = bridge && worstTopic(bridge);
      if (!worst) return node && { to: brokerRoute(node.address) };
      return {
        title: words.bridge(subject, s().bridge.states[worst.state]),
        text: [worst.state === "stopped" ? words.bridgeStoppedText : (worst.error ?? null)],
        to: topicRoute(localTopic(worst)),
      };
    }
  }
}

export function Attention(): JSX.Element {
  const { session, monitor } = useCluster();
  const [isExpanded, setExpanded] = createSignal(false);
  const issues = (): readonly Problem[] => monitor.issues() ?? [];
  const allWell = (
    <Show when={monitor.issues()} fallback={<Loading />}>
      <p class="issue">
        <ToneIcon tone="good" />
        {s().allWell}
      </p>
    </Show>
  );
  const expand = (
    <Show when={!isExpanded() && issues().length > COLLAPSED}>
      <button type="button" class="link" onClick={() => setExpanded(true)}>
        {s().showAll(issues().length)}
      </button>
    </Show>
  );
  return (
    <Card title={s().attention} actions={expand} flush testid="attention">
      <Show when={issues().length > 0} fallback={allWell}>
        <ul>
          <Index each={issues().slice(0, isExpanded() ? undefined : COLLAPSED)}>
            {(issue) => {
              const entry = (): Entry => describeIssue(issue(), monitor, session);
              return (
                <li>
                  <a class="issue" href={href(entry().to)} data-kind={issue().kind}>
                    <ToneIcon tone={issue().severity === "error" ? "bad" : "warn"} />
                    <span>
                      <strong>{entry().title}</strong>{" "}
                      <span class="muted">
                        <UserText text={sentences(...entry().text)} />
                      </span>
                    </span>
                    <ChevronRight size={16} />
                  </a>
                </li>
              );
            }}
          </Index>
        </ul>
      </Show>
    </Card>
  );
}
