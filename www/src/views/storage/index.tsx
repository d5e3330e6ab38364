// The storage of the cluster in the browser: persistence, export, import and erasure.

import type { TabCluster } from "skylark-mq/tab";
import { createSignal, type JSX, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { describe } from "../../data/session.ts";
import { CAN_PERSIST } from "../../data/tab.ts";
import { f } from "../../i18n/index.ts";
import { FormDialog } from "../../ui/dialog.tsx";
import { ErrorNotice, escapeControls, Fact, Notice } from "../../ui/display.tsx";
import { download } from "../../ui/download.ts";
import { Segmented } from "../../ui/form.tsx";
import { Card, Page } from "../../ui/page.tsx";
import { toast } from "../../ui/toast.tsx";
import { s } from "./strings.ts";
import "./storage.css";

/** An action that destroys data, and so waits for the user's confirmation. */
interface Confirmation {
  readonly title: string;
  readonly consequence: (contents: string) => string;
  readonly submitLabel: string;
  readonly run: () => Promise<void>;
}

export default function StorageView(): JSX.Element {
  return (
    <Page title={s().title} description={s().description}>
      <DemoStorage />
    </Page>
  );
}

function DemoStorage(): JSX.Element {
  const { session, monitor, demo } = useCluster();
  const { tab } = session;
  const [confirmation, setConfirmation] = createSignal<Confirmation | null>(null);
  const [isExporting, setExporting] = createSignal(false);
  const [error, setError] = createSignal("");
  let picker: HTMLInputElement | undefined;
  const isPersistent = (): boolean => tab.wanted() !== false;
  const topics = (): number => monitor.topics().filter(({ isSystem }) => !isSystem).length;
  const messages = (): number =>
    monitor.topics().reduce((sum, topic) => sum + (topic.isSystem ? 0 : (topic.messages ?? 0)), 0);

  const single = (): Promise<TabCluster> => tab.cluster() as Promise<TabCluster>;

  const setPersistent = (wanted: boolean): void => {
    const run = async (): Promise<void> => session.keep(wanted ? "strict" : false);
    if (!wanted || topics() === 0) return void run();
    const { leaveMemoryTitle, leaveMemoryConsequence, leaveMemorySubmit } = s();
    setConfirmation({
      title: leaveMemoryTitle,
      consequence: leaveMemoryConsequence,
      submitLabel: leaveMemorySubmit,
      run,
    });
  };

  const save = async (): Promise<void> => {
    if (isExporting()) return;
    setExporting(true);
    setError("");
    try {
      const archive = await (await single()).export();
      download(archive, `skylark-${new Date().toISOString().slice(0, 10)}.store`);
      toast(s().exported(f().bytes(archive.size)));
    } catch (failure) {
      setError(describe(failure));
    }
    setExporting(false);
  };

  /** Replaces the data with an archive, or with nothing. */
  const replace = async (file: File | null): Promise<void> => {
    // The sample traffic would refill the store immediately.
    demo.stop();
    await (file ? (await single()).import(file) : (await tab.cluster()).erase());
    tab.dismiss();
    toast(file ? s().imported(file.name) : s().erased);
  };
  const confirmImport = (file: File): unknown =>
    setConfirmation({
      title: s().importTitle,
      consequence: (contents) => s().importConsequence(escapeControls(file.name), contents),
      submitLabel: s().importSubmit,
      run: () => replace(file),
    });
  const confirmErase = (): unknown =>
    setConfirmation({
      title: s().eraseTitle,
      consequence: s().eraseConsequence,
      submitLabel: s().eraseSubmit,
      run: () => replace(null),
    });

  return (
    <div class="storage">
      <Card title={s().persistence}>
        <Show when={CAN_PERSIST} fallback={<Notice tone="info">{s().insecure}</Notice>}>
          <Segmented
            label={s().persistence}
            value={isPersistent() || confirmation()?.title === s().leaveMemoryTitle}
            onChange={setPersistent}
            options={[
              { value: true, label: s().browser, testid: "persist-browser" },
              { value: false, label: s().memory, testid: "persist-memory" },
            ]}
          />
        </Show>
        <p class="muted">{isPersistent() ? s().browserText : s().memoryText}</p>
        <dl class="facts" data-testid="storage-facts">
          <Fact label={s().topics}>{f().count(topics())}</Fact>
          <Fact label={s().messages}>{f().count(messages())}</Fact>
          <Show when={isPersistent() && tab.used()}>{(used) => <Fact label={s().used}>{f().bytes(used())}</Fact>}</Show>
          <Show when={tab.state()}>
            {(state) => <Fact label={s().runsIn}>{state().owner ? s().thisTab : s().otherTab}</Fact>}
          </Show>
        </dl>
      </Card>
      <Show when={isPersistent()}>
        <Card title={s().data}>
          <Show when={tab.mode() === "single"} fallback={<p class="muted">{s().singleOnly}</p>}>
            <div class="storage-action">
              <p>{s().exportText}</p>
              <button type="button" aria-disabled={isExporting()} data-testid="export" onClick={save}>
                <Show when={isExporting()}>
                  <span class="spinner" />
                </Show>
                {s().export}
              </button>
            </div>
            <ErrorNotice error={error()} />
            <div class="storage-action">
              <p>{s().importText}</p>
              <button type="button" onClick={() => picker?.click()}>
                {s().import}
              </button>
              <input
                ref={picker}
                type="file"
                hidden
                data-testid="import-file"
                onChange={(event) => {
                  const file = event.currentTarget.files?.[0];
                  event.currentTarget.value = "";
                  if (file) confirmImport(file);
                }}
              />
            </div>
          </Show>
          <div class="storage-action">
            <p>{s().eraseText}</p>
            <button type="button" class="danger" data-testid="erase" onClick={confirmErase}>
              {s().erase}
            </button>
          </div>
        </Card>
      </Show>
      <Show when={confirmation()} keyed>
        {({ title, consequence, submitLabel, run }) => (
          <FormDialog
            danger
            title={title}
            submitLabel={submitLabel}
            onSubmit={run}
            onClose={() => setConfirmation(null)}
          >
            <p>{consequence(s().contents(messages(), topics()))}</p>
          </FormDialog>
        )}
      </Show>
    </div>
  );
}
