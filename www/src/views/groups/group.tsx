// One consumer group's view, with its tabs and actions.

import Pencil from "lucide-solid/icons/pencil";
import RotateCcw from "lucide-solid/icons/rotate-ccw";
import Trash from "lucide-solid/icons/trash";
import Users from "lucide-solid/icons/users";
import { createEffect, createMemo, createSignal, type JSX, Show } from "solid-js";
import { Dynamic } from "solid-js/web";
import { NEEDS } from "../../data/acl.ts";
import { useCluster } from "../../data/context.ts";
import type { GroupSummary } from "../../data/monitor/index.ts";
import { poll } from "../../data/poll.ts";
import { groupRoute, route } from "../../data/route.ts";
import { f } from "../../i18n/index.ts";
import { ActionButton } from "../../ui/action.tsx";
import { EmptyState, ErrorNotice, escapeControls, Loading } from "../../ui/display.tsx";
import { Card, Page, Tabs } from "../../ui/page.tsx";
import { Consumers } from "./consumers.tsx";
import { DeadLetters } from "./dead-letters.tsx";
import { Lag } from "./lag.tsx";
import { DeleteGroup } from "./lifecycle.tsx";
import { ResetOffsets } from "./reset.tsx";
import { EditGroup, Settings } from "./settings.tsx";
import { StatusBadge } from "./status.tsx";
import { s } from "./strings.ts";

const TABS = { lag: Lag, consumers: Consumers, dlq: DeadLetters, settings: Settings };
const TAB_IDS = Object.keys(TABS) as (keyof typeof TABS)[];
const DIALOGS = { reset: ResetOffsets, edit: EditGroup, delete: DeleteGroup };

export function GroupDetail(props: { readonly name: string }): JSX.Element {
  const { session, monitor } = useCluster();
  const listed = createMemo(() => monitor.groups()?.find(({ group }) => group === props.name));
  // The monitor lacks system groups, a group that was just created, and all groups if the user may not list them.
  const unlisted = poll(
    session,
    () => (listed() === undefined && (monitor.groups() !== null || monitor.groupsError() !== "") ? props.name : null),
    ({ operator }, name, signal) => operator.diagnoseGroups({ group: name, signal }),
  );
  const error = (): string => unlisted.error() || (unlisted.value()?.groups[0] ? "" : monitor.groupsError());
  // The last state stays while the group is unavailable, so that an outage does not close a dialog.
  const group = createMemo((last: GroupSummary | undefined): GroupSummary | undefined => {
    const described = unlisted.value();
    if (listed() !== undefined || described === null) return listed() ?? last;
    if (!described.groups[0]) return described.failures.length > 0 ? last : undefined;
    return { ...described.groups[0], rate: null, deadLetters: null, waitingSince: null };
  });
  const [dialog, setDialog] = createSignal<keyof typeof DIALOGS>();
  createEffect(() => group() === undefined && setDialog());
  const tab = createMemo(() => TAB_IDS.find((id) => id === route().tab) ?? "lag");
  const count = (id: string): string | undefined => {
    const value = { consumers: group()?.members.length, dlq: group()?.deadLetters }[id];
    return value ? f().count(value) : undefined;
  };
  const actions = (
    <Show when={group()}>
      <ActionButton needs={NEEDS.moveOffsets(props.name)} data-testid="reset" onClick={() => setDialog("reset")}>
        <RotateCcw size={15} />
        {s().reset}
      </ActionButton>
      <ActionButton needs={NEEDS.saveGroup(props.name)} data-testid="edit" onClick={() => setDialog("edit")}>
        <Pencil size={15} />
        {s().edit}
      </ActionButton>
      <ActionButton
        needs={NEEDS.deleteGroup(props.name)}
        class="danger"
        data-testid="delete"
        onClick={() => setDialog("delete")}
      >
        <Trash size={15} /> {s().delete}
      </ActionButton>
    </Show>
  );
  const missing = (
    <Show when={unlisted.value()} fallback={error() === "" && <Loading />}>
      <Card>
        <EmptyState icon={<Users />} title={s().notFound(escapeControls(props.name))} />
      </Card>
    </Show>
  );
  return (
    <Page
      title={escapeControls(props.name)}
      parent={{ label: s().title, to: { place: "groups" } }}
      badges={<Show when={group()}>{(group) => <StatusBadge group={group()} />}</Show>}
      actions={actions}
    >
      <ErrorNotice error={error()} />
      <Show when={group()} fallback={missing}>
        {(group) => (
          <>
            <Tabs
              base={groupRoute(props.name)}
              tabs={TAB_IDS.map((id) => ({ id, label: s().tabs[id], count: count(id) }))}
              current={tab()}
            />
            <Dynamic component={TABS[tab()]} group={group()} />
            <Show when={dialog()} keyed>
              {(open) => <Dynamic component={DIALOGS[open]} group={group()} onClose={() => setDialog()} />}
            </Show>
          </>
        )}
      </Show>
    </Page>
  );
}
