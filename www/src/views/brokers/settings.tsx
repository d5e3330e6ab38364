// A broker's settings and runtime statistics, as tables of names and values.

import { createSignal, type JSX, Show } from "solid-js";
import { NEEDS } from "../../data/acl.ts";
import { useCluster } from "../../data/context.ts";
import { type BrokerNode, infoNumber, type ReplicaSet } from "../../data/monitor/brokers.ts";
import { poll } from "../../data/poll.ts";
import { route, updateRoute } from "../../data/route.ts";
import { f } from "../../i18n/index.ts";
import { sentences } from "../../i18n/strings.ts";
import { ActionButton } from "../../ui/action.tsx";
import { CliEquivalent } from "../../ui/copy.tsx";
import { FormDialog } from "../../ui/dialog.tsx";
import { ErrorNotice, Loading, Notice, UserText } from "../../ui/display.tsx";
import { Diff, Field, FilterInput } from "../../ui/form.tsx";
import { Card } from "../../ui/page.tsx";
import { common } from "../../ui/strings.ts";
import { type Column, DataTable } from "../../ui/table.tsx";
import { toast } from "../../ui/toast.tsx";
import { s } from "./strings.ts";

type Entry = readonly [name: string, value: string];

/** Lowering one of these settings, or setting it for the first time, deletes messages. */
const RETENTION_SETTINGS = ["fileReservedTime", "diskMaxUsedSpaceRatio", "diskSpaceCleanForciblyRatio"];

export function Settings(props: { readonly set: ReplicaSet; readonly node: BrokerNode }): JSX.Element {
  const { session } = useCluster();
  const [editing, setEditing] = createSignal<Entry | null>(null);
  const settings = poll(
    session,
    () => props.node.address,
    ({ operator }, address, signal) => operator.getBrokerSettings(address, { signal }),
    10_000,
  );
  return (
    <>
      <ErrorNotice error={settings.error()} />
      <Show when={settings.value()} fallback={settings.error() === "" && <Loading />}>
        {(values) => <Entries label={s().tabs.settings} values={values()} onEdit={setEditing} />}
      </Show>
      <CliEquivalent commands={[["admin", "getBrokerConfig", "-b", props.node.address]]} />
      <Show when={editing()} keyed>
        {(entry) => (
          <EditSetting
            entry={entry}
            address={(props.set.mode === "raft" ? (props.set.master ?? props.node) : props.node).address}
            isRaft={props.set.mode === "raft"}
            oldestAt={infoNumber(props.node.info, "earliestMessageTimeStamp")}
            onSaved={settings.refresh}
            onClose={() => setEditing(null)}
          />
        )}
      </Show>
    </>
  );
}

export function Statistics(props: { readonly node: BrokerNode }): JSX.Element {
  return (
    <>
      <ErrorNotice error={props.node.error} />
      <Show when={props.node.info}>{(info) => <Entries label={s().tabs.stats} values={info()} />}</Show>
      <CliEquivalent commands={[["admin", "brokerStatus", "-b", props.node.address]]} />
    </>
  );
}

function Entries(props: {
  readonly label: string;
  readonly values: Readonly<Record<string, unknown>>;
  readonly onEdit?: (entry: Entry) => void;
}): JSX.Element {
  const rows = (): readonly Entry[] =>
    Object.entries(props.values)
      .filter(([name]) => name.toLowerCase().includes(route().q?.toLowerCase() ?? ""))
      .map(([name, value]) => [name, String(value)]);
  const columns: Column<Entry>[] = [
    { id: "name", header: () => s().name, class: "name mono", sort: ([name]) => name, cell: (row) => row()[0] },
    { id: "value", header: () => s().value, class: "name mono", cell: (row) => <UserText text={row()[1]} /> },
  ];
  if (props.onEdit) {
    columns.push({
      id: "edit",
      header: () => s().edit,
      numeric: true,
      cell: (row) => (
        <ActionButton
          needs={NEEDS.updateCluster}
          class="link"
          aria-label={s().editSetting(row()[0])}
          onClick={() => props.onEdit?.(row())}
        >
          {s().edit}
        </ActionButton>
      ),
    });
  }
  return (
    <Card flush testid="entries">
      <div class="toolbar">
        <FilterInput label={s().filter} value={route().q ?? ""} onInput={(q) => updateRoute({ q })} />
      </div>
      <DataTable
        label={props.label}
        columns={columns}
        rows={rows()}
        id={([name]) => name}
        sort={{ id: "name", desc: false }}
        pageSize={15}
      />
    </Card>
  );
}

function EditSetting(props: {
  readonly entry: Entry;
  readonly address: string;
  readonly isRaft: boolean;
  /** The store time of the broker's oldest message. Apache's broker reports -1 if it has none. */
  readonly oldestAt: number | null;
  readonly onSaved: () => void;
  readonly onClose: () => void;
}): JSX.Element {
  const { session, monitor } = useCluster();
  const oldest = (): string | false =>
    props.oldestAt !== null && props.oldestAt > 0 && s().oldest(f().span(Math.max(0, monitor.now() - props.oldestAt)));
  const [key, before] = props.entry;
  const [value, setValue] = createSignal(before);
  const deletesMessages = (): boolean =>
    (RETENTION_SETTINGS.includes(key) && (before === "default" || Number(value()) < Number(before))) ||
    (key === "cleanFileForciblyEnable" && value() === "true");
  const save = async (): Promise<void> => {
    await (await session.commands()).operator.updateBrokerSettings(props.address, { [key]: value() });
    toast(s().saved(key));
    props.onSaved();
  };
  return (
    <FormDialog
      title={s().editSetting(key)}
      submitLabel={common().save}
      disabled={value() === before}
      danger={deletesMessages()}
      confirmName={deletesMessages() ? key : undefined}
      cli={[["admin", "updateBrokerConfig", "-b", props.address, "-k", key, "-v", value()]]}
      onSubmit={save}
      onClose={props.onClose}
    >
      <Field label={s().value} hint={props.isRaft ? s().replicated : s().local}>
        {(control) => <input {...control} value={value()} onInput={(event) => setValue(event.currentTarget.value)} />}
      </Field>
      <Diff changes={[{ label: key, before, after: value() }]} />
      <Show when={deletesMessages()}>
        <Notice tone="warn">{sentences(s().retention, oldest())}</Notice>
      </Show>
    </FormDialog>
  );
}
