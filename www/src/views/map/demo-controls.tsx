// The Kill and Start button of a node in the demo cluster.

import { type JSX, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import type { NodeState } from "../../data/demo-nodes.ts";
import { describe } from "../../data/session.ts";
import type { Area } from "../../ui/diagram/geometry.ts";
import { toast } from "../../ui/toast.tsx";
import { demoNodeAt } from "./demo-sets.ts";
import { s } from "./strings.ts";

/** Sits on the top right corner of a node. Shows nothing for a server's node. */
export function PowerButton(props: {
  readonly address: string;
  readonly name: string;
  readonly area: Area | undefined;
}): JSX.Element {
  const { session, monitor } = useCluster();
  const node = (): NodeState | undefined =>
    session.choice() === "tab" ? demoNodeAt(session.tab.nodes(), props.address) : undefined;
  const action = (): "kill" | "start" => (node()?.running ? "kill" : "start");
  const click = async (): Promise<void> => {
    await session.tab.act(node()?.address ?? "", action()).catch((error) => toast(describe(error), "warn"));
    if (session.status().kind === "waiting") session.retryNow();
    else monitor.refresh();
  };
  return (
    <Show when={node() && props.area}>
      {(area) => (
        <button
          type="button"
          class="map-power"
          style={{ left: `${Math.round(area().x + area().width)}px`, top: `${Math.round(area().y)}px` }}
          aria-label={`${s()[action()]} ${props.name} ${props.address}`}
          data-action={action()}
          onClick={click}
        >
          {s()[action()]}
        </button>
      )}
    </Show>
  );
}
