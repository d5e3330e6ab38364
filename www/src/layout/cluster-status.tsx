// The health of the cluster on screen, and the button that stops its sample traffic.

import CircleStop from "lucide-solid/icons/circle-stop";
import { type JSX, Show } from "solid-js";
import { useCluster } from "../data/context.ts";
import { href } from "../data/route.ts";
import { Badge, type Tone } from "../ui/display.tsx";
import { s } from "./strings.ts";

export function ClusterStatus(): JSX.Element {
  const { demo } = useCluster();
  return (
    <>
      <Health />
      <Show when={demo.isRunning()}>
        <button
          type="button"
          class="quiet sample"
          aria-label={s().stopSample}
          title={s().stopSample}
          onClick={demo.stop}
        >
          <CircleStop size={16} />
          <span>{s().stopSample}</span>
        </button>
      </Show>
    </>
  );
}

function Health(): JSX.Element {
  const { session, monitor } = useCluster();
  const state = (): string =>
    session.status().kind === "live" && !monitor.ready() ? "connecting" : session.status().kind;
  const health = (): readonly [Tone, string] => {
    const issues = monitor.issues();
    if (session.status().kind === "live" && monitor.refusal()) return ["bad", s().status.refused];
    if (state() === "connecting") return ["neutral", s().status.connecting];
    if (state() === "waiting") return ["bad", s().status.waiting];
    if (state() !== "live") return ["neutral", s().status.token];
    if (issues === null) return ["neutral", s().checking];
    return issues[0]
      ? [issues[0].severity === "error" ? "bad" : "warn", s().issues(issues.length)]
      : ["good", s().healthy];
  };
  return (
    <a class="health" href={href({ place: "overview" })} data-testid="status" data-state={state()}>
      <span role="status" data-tone={health()[0]}>
        <Badge tone={health()[0]} dot>
          {health()[1]}
        </Badge>
      </span>
    </a>
  );
}
