// The form that runs one admin command. It starts from the command's defaults, not from an object's current settings.

import type { Command } from "skylark-mq/admin";
import { createEffect, createSignal, For, type JSX, Show, untrack } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { href } from "../../data/route.ts";
import { describe } from "../../data/session.ts";
import type { Word } from "../../data/shell.ts";
import { CliEquivalent } from "../../ui/copy.tsx";
import { FormDialog } from "../../ui/dialog.tsx";
import { Badge, ErrorNotice, escapeControls, Notice } from "../../ui/display.tsx";
import { Card } from "../../ui/page.tsx";
import { describeCommand, destructiveFlag, type Flag, REPLACEMENTS, type Replacement, type Values } from "./catalog.ts";
import { FlagField } from "./field.tsx";
import { type Outcome, Result } from "./result.tsx";
import { s } from "./strings.ts";

/** The flags that choose where a command runs, or that change settings individually. */
const NOT_REPLACED = /^(brokerAddr|clusterName|attributes)$/;

export function CommandForm(props: { readonly command: Command; readonly given: Values }): JSX.Element {
  const { session, monitor } = useCluster();
  const { command } = props;
  const [replacement, destroys] = [REPLACEMENTS[command.name], destructiveFlag(command)];
  const [values, setValues] = createSignal(props.given);
  const [isBusy, setBusy] = createSignal(false);
  const [isConfirming, setConfirming] = createSignal(false);
  const [error, setError] = createSignal("");
  const [outcome, setOutcome] = createSignal<Outcome | null>(null);
  let results: HTMLDivElement | undefined;
  const value = (flag: string): string => values()[flag] ?? "";
  const set = (flag: string, text: string): unknown => setValues((before) => ({ ...before, [flag]: text }));
  const entered = (): readonly Flag[] => command.flags.filter(({ name }) => value(name) !== "");
  const target = (): string => value(replacement?.flag ?? destroys ?? "");

  // With only one cluster, there is nothing to choose.
  const clusterFlag = command.flags.find(({ name }) => /^cluster(Name)?$/.test(name))?.name;
  createEffect(() => {
    const [only, ...others] = new Set(monitor.replicaSets().map(({ cluster }) => cluster));
    if (clusterFlag === undefined || only === undefined || others.length > 0) return;
    untrack(() => clusterFlag in values() || value("brokerAddr") || set(clusterFlag, only));
  });

  const words = (): readonly Word[] => [
    "admin",
    command.name,
    entered().map(({ name, value: kind }): Word => {
      const text = kind === "SECRET" ? "SECRET" : value(name);
      if (kind === "") return `--${name}`;
      return text.startsWith("-") ? `--${name}=${text}` : [`--${name}`, text];
    }),
  ];

  const execute = async (dryRun: boolean): Promise<void> => {
    const notes: string[] = [];
    const flags = Object.fromEntries(entered().map(({ name }) => [name, value(name)]));
    const commands = await session.commands();
    const result = await commands.run(command.name, flags, { dryRun, note: (note) => notes.push(note) });
    setOutcome({ value: result, notes, dryRun });
    results?.scrollIntoView({ block: "nearest" });
    monitor.refresh();
  };

  const needsConfirmation = async (): Promise<boolean> => {
    if (replacement === undefined) return destroys !== null;
    return replacement.mayExist(await session.commands(), target()).catch(() => true);
  };

  const run = async (dryRun: boolean): Promise<void> => {
    if (isBusy()) return;
    setOutcome(null);
    const missing = command.flags.find(({ name, required }) => required && value(name) === "");
    setError(missing ? s().missing(missing.name) : "");
    if (missing) return;
    setBusy(true);
    try {
      const checked = values();
      if (!dryRun && ((await needsConfirmation()) || values() !== checked)) setConfirming(true);
      else await execute(dryRun);
    } catch (failure) {
      setError(describe(failure));
    }
    setBusy(false);
  };

  const reverted = (): readonly string[] =>
    command.flags.map(({ name }) => name).filter((name) => value(name) === "" && !NOT_REPLACED.test(name));
  return (
    <div class="command">
      <Card
        title={command.name}
        badges={destroys !== null && <Badge tone="bad">{s().destructive}</Badge>}
        testid="command"
      >
        <p class="muted">{describeCommand(command)}</p>
        <Show when={replacement}>
          {(replaced) => (
            <Notice tone="warn" title={s().replacesTitle} testid="replaces">
              {s().replacesText} <EditLink replacement={replaced()} name={target()} />
            </Notice>
          )}
        </Show>
        <form
          class="command-form"
          aria-busy={isBusy()}
          onSubmit={(event) => {
            event.preventDefault();
            void run(false);
          }}
        >
          <div class="command-flags">
            <For each={command.flags}>
              {(flag) => <FlagField flag={flag} value={value(flag.name)} onChange={(text) => set(flag.name, text)} />}
            </For>
          </div>
          <CliEquivalent commands={[words()]} />
          <ErrorNotice error={error()} />
          <div class="row">
            <button
              type="submit"
              class={destroys === null ? "primary" : "danger"}
              aria-disabled={isBusy()}
              data-testid="run"
            >
              <Show when={isBusy()}>
                <span class="spinner" />
              </Show>
              {s().run}
            </button>
            <button type="button" aria-disabled={isBusy()} data-testid="dry-run" onClick={() => run(true)}>
              {s().dryRun}
            </button>
          </div>
        </form>
      </Card>
      <div ref={results} class="command-result" role="status">
        <Show when={outcome()} keyed>
          {(shown) => <Result outcome={shown} />}
        </Show>
      </div>
      <Show when={isConfirming()}>
        <FormDialog
          danger
          title={replacement ? s().replaceTitle(escapeControls(target())) : s().confirmTitle(command.name)}
          submitLabel={s().run}
          confirmName={(destroys && target().trim()) || undefined}
          cli={[words()]}
          onSubmit={() => execute(false)}
          onClose={() => setConfirming(false)}
        >
          <Show when={replacement} fallback={<p>{describeCommand(command)}</p>}>
            {(replaced) => <ReplacementEffects replacement={replaced()} name={target()} reverted={reverted()} />}
          </Show>
          <Notice tone="warn">{s().confirmText}</Notice>
        </FormDialog>
      </Show>
    </div>
  );
}

function ReplacementEffects(props: {
  readonly replacement: Replacement;
  readonly name: string;
  readonly reverted: readonly string[];
}): JSX.Element {
  return (
    <>
      <Show when={props.reverted.length > 0} fallback={<p>{s().replaceAllGiven(escapeControls(props.name))}</p>}>
        <p>{s().replaceText(escapeControls(props.name))}</p>
        <p class="mono">{props.reverted.join(", ")}</p>
      </Show>
      <p>
        <EditLink replacement={props.replacement} name={props.name} />
      </p>
    </>
  );
}

/** Links to the page that changes single settings of the object, or to the list if no such object is known. */
function EditLink(props: { readonly replacement: Replacement; readonly name: string }): JSX.Element {
  const { monitor } = useCluster();
  const known = (): string => {
    const names = monitor.groups()?.map(({ group }) => group);
    return names?.includes(props.name) ? props.name : "";
  };
  return <a href={href(props.replacement.route(known()))}>{known() ? s().editNamed(known()) : s().edit}</a>;
}
