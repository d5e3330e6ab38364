// The controls of the demo cluster: its deployment, and Reset.

import RotateCcw from "lucide-solid/icons/rotate-ccw";
import { createEffect, createSignal, For, type JSX, Show } from "solid-js";
import { useCluster } from "../data/context.ts";
import { MODES, type Mode, modeRoute, SPREAD_TOPIC } from "../data/demo-nodes.ts";
import { navigate, type Route, route } from "../data/route.ts";
import { defineStrings } from "../i18n/strings.ts";
import { FormDialog } from "../ui/dialog.tsx";

const s = defineStrings({
  en: {
    mode: "Deployment",
    modes: {
      single: "Single master",
      masters: "Three masters",
      async: "Masters and slaves, async",
      sync: "Masters and slaves, sync",
      raft: "Raft group (DLedger)",
    },
    reset: "Reset",
    resetTitle: "Reset the demo cluster?",
    resetText:
      "This deletes all messages, topics and offsets of this deployment mode, and cannot be undone. Your script is kept.",
  },
  zh: {
    mode: "部署模式",
    modes: {
      single: "单 Master",
      masters: "多 Master",
      async: "多 Master 多 Slave（异步）",
      sync: "多 Master 多 Slave（同步）",
      raft: "DLedger（Raft）",
    },
    reset: "重置",
    resetTitle: "重置演示集群？",
    resetText: "将删除当前部署模式下的全部消息、Topic 和消费位点，且无法撤销。你的脚本会保留。",
  },
});

/** Returns the current view in a deployment, without the topic, group or message that the deployment may lack. */
function viewIn(mode: Mode): Route {
  const { place, lesson } = route();
  return place === "editor" || place === "map" ? { ...route(), ...modeRoute(mode) } : { place, lesson, mode };
}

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
    navigate(viewIn(tab.mode()));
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
      <select
        aria-label={s().mode}
        data-testid="mode"
        onChange={(event) => navigate(viewIn(event.currentTarget.value as Mode))}
      >
        <For each={MODES}>
          {(mode) => (
            <option value={mode} selected={mode === tab.mode()}>
              {s().modes[mode]}
            </option>
          )}
        </For>
      </select>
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
