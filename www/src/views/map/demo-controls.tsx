// The controls of the demo cluster: its deployment mode, Reset, and each node's Kill or Start button.

import RotateCcw from "lucide-solid/icons/rotate-ccw";
import { createEffect, createSignal, For, type JSX, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { MODES, type Mode, type NodeState } from "../../data/demo-nodes.ts";
import { updateRoute } from "../../data/route.ts";
import { describe } from "../../data/session.ts";
import type { Area } from "../../ui/diagram/geometry.ts";
import { FormDialog } from "../../ui/dialog.tsx";
import { toast } from "../../ui/toast.tsx";
import { demoNodeAt } from "./demo-sets.ts";
import { s } from "./strings.ts";

/** The topic that shows how six queues spread over three masters. */
const SPREAD_TOPIC = "orders";

/** Returns the route parameters that select a mode. */
export const modeRoute = (mode: Mode): Record<string, string | undefined> => ({
  mode,
  topic: mode === "masters" ? SPREAD_TOPIC : undefined,
  group: undefined,
});

export function DemoControls(): JSX.Element {
  const { session, monitor, demo } = useCluster();
  const { tab } = session;
  const [isResetting, setResetting] = createSignal(false);
  const reset = async (): Promise<void> => {
    demo.stop();
    const cluster = await tab.cluster();
    if ("running" in cluster && !cluster.running) await cluster.start();
    await cluster.erase();
    tab.dismiss();
    updateRoute(modeRoute(tab.mode()));
    session.retryNow();
  };
  createEffect(() => {
    const admin = session.client()?.admin;
    if (tab.mode() !== "masters" || !admin) return;
    const create = async (): Promise<void> => {
      if ((await admin.topics()).includes(SPREAD_TOPIC)) return;
      await admin.createTopic(SPREAD_TOPIC, { readQueues: 2, writeQueues: 2 });
      monitor.refresh();
    };
    // While a node is down, the next connection tries again.
    create().catch(() => undefined);
  });
  return (
    <>
      <label class="map-picker map-mode">
        {s().mode}
        <select data-testid="mode" onChange={(event) => updateRoute(modeRoute(event.currentTarget.value as Mode))}>
          <For each={MODES}>
            {(mode) => (
              <option value={mode} selected={mode === tab.mode()}>
                {s().modes[mode]}
              </option>
            )}
          </For>
        </select>
      </label>
      <button type="button" data-testid="reset" onClick={() => setResetting(true)}>
        <RotateCcw size={15} /> {s().reset}
      </button>
      <Show when={isResetting()}>
        <FormDialog
          danger
          title={s().resetTitle}
          submitLabel={s().reset}
          onSubmit={reset}
          onClose={() => setResetting(false)}
        >
          <p>{s().resetText}</p>
        </FormDialog>
      </Show>
    </>
  );
}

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
