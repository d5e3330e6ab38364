// The list of issues. Each entry links to the view in which the issue can be resolved.

import ChevronRight from "lucide-solid/icons/chevron-right";
import { createSignal, Index, type JSX, Show } from "solid-js";
import { isAuthenticationError } from "../../data/connection/server.ts";
import { useCluster } from "../../data/context.ts";
import { localTopic } from "../../data/monitor/bridges.ts";
import type { BrokerNode } from "../../data/monitor/brokers.ts";
import type { Issue } from "../../data/monitor/issues.ts";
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
const EDGES_NAMED = 10;

interface Entry {
  readonly title: string;
  readonly text: readonly (string | false | null)[];
  readonly to: Route;
}

const nodeName = ({ name, nodeId, address }: BrokerNode): string => `${name} ${nodeId ? `${nodeId} ` : ""}(${address})`;

function describeIssue(issue: Issue, now: number, session: Session): Entry {
  const words = s().issues;
  const brokers: Route = { place: "cluster" };
  switch (issue.kind) {
    case "noBrokers":
      return { title: words.noBrokers, text: [words.noBrokersText], to: brokers };
    case "groupsUnknown":
      return { title: s().groupsFailed, text: [issue.error], to: { place: "groups" } };
    case "noMaster": {
      const { mode, name } = issue.set;
      const title = mode === "raft" ? words.noLeader(name) : words.noMaster(name);
      return { title, text: [words.noMasterText, describeAvailability(issue.set)], to: brokers };
    }
    case "down": {
      const { node, set } = issue;
      const since = node.downSince !== null && words.since(f().moment(node.downSince, now));
      const leader = set.master?.nodeId
        ? words.leads(`${set.master.nodeId} (${set.master.address})`, set.term ?? 0)
        : null;
      return { title: words.down(nodeName(node)), text: [since, leader, describeAvailability(set)], to: brokers };
    }
    case "unreachable": {
      const { address, error } = issue.node;
      // The relay's own reason is more precise than the client's advice around it.
      const text = isAuthenticationError(error) ? words.signIn : session.closeReason(address) || error;
      return { title: words.unreachable(nodeName(issue.node)), text: [text], to: brokers };
    }
    case "disk": {
      const title = words.disk(nodeName(issue.node), f().percent(issue.node.diskUsed));
      return { title, text: [words.diskText], to: brokerRoute(issue.node.address) };
    }
    case "logFull": {
      const title = words.logFull(nodeName(issue.node));
      return { title, text: [words.logFullText], to: brokerRoute(issue.node.address) };
    }
    case "loss": {
      const { broker, loss } = issue;
      return {
        title: words.loss(loss.group || broker.name, loss.messages, loss.topic),
        text: [words.lossCauses[loss.cause]?.(broker.name) ?? null, words.lossText],
        to: loss.group ? groupRoute(loss.group) : brokerRoute(broker.address),
      };
    }
    case "bridge": {
      const { bridge, topic } = issue;
      const title = words.bridge(bridge.name, s().bridge.states[topic.state]);
      const text = topic.state === "stopped" ? words.bridgeStoppedText : (topic.error ?? null);
      return { title, text: [text], to: topicRoute(localTopic(topic)) };
    }
    case "edges": {
      const { health, edges } = issue;
      const names = edges.slice(0, EDGES_NAMED).map(({ name }) => name);
      const text = [names.join(", "), edges.length > EDGES_NAMED && "…"];
      return { title: words.edges[health](edges.length), text, to: { place: "edges", health } };
    }
    case "lag": {
      const { group, lag, diagnosis } = issue.group;
      const text = [describeCause(diagnosis.cause), describeTrend(diagnosis, now)];
      return { title: words.lag(group, lag ?? 0), text, to: groupRoute(group) };
    }
    case "deadLetters": {
      const { group, deadLetters } = issue.group;
      return {
        title: words.deadLetters(group, deadLetters),
        text: [words.deadLettersText],
        to: groupRoute(group, "dlq"),
      };
    }
    case "conflict": {
      const { group, conflict } = issue.group;
      return { title: words.conflict(group), text: [conflict], to: groupRoute(group, "consumers") };
    }
  }
}

export function Attention(): JSX.Element {
  const { session, monitor } = useCluster();
  const [isExpanded, setExpanded] = createSignal(false);
  const allWell = (
    <Show when={monitor.groups()} fallback={monitor.groupsError() === "" && <Loading />}>
      <p class="issue">
        <ToneIcon tone="good" />
        {s().allWell}
      </p>
    </Show>
  );
  const expand = (
    <Show when={!isExpanded() && monitor.issues().length > COLLAPSED}>
      <button type="button" class="link" onClick={() => setExpanded(true)}>
        {s().showAll(monitor.issues().length)}
      </button>
    </Show>
  );
  return (
    <Card title={s().attention} actions={expand} flush testid="attention">
      <Show when={monitor.issues().length > 0} fallback={allWell}>
        <ul>
          <Index each={monitor.issues().slice(0, isExpanded() ? undefined : COLLAPSED)}>
            {(issue) => {
              const entry = (): Entry => describeIssue(issue(), monitor.now(), session);
              return (
                <li>
                  <a class="issue" href={href(entry().to)} data-kind={issue().kind}>
                    <ToneIcon tone={issue().severity} />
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
