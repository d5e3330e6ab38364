// A user's permissions as a matrix of resources and actions. Edits are a draft until the user confirms their diff.

import Plus from "lucide-solid/icons/plus";
import X from "lucide-solid/icons/x";
import type { Action, Permission } from "skylark-mq/admin";
import { createEffect, createMemo, createSignal, For, Index, type JSX, on, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { describe } from "../../data/session.ts";
import { ActionButton } from "../../ui/action.tsx";
import { FormDialog } from "../../ui/dialog.tsx";
import { Badge, escapeControls, Notice, UserText } from "../../ui/display.tsx";
import { Diff, Field } from "../../ui/form.tsx";
import { Card } from "../../ui/page.tsx";
import { common } from "../../ui/strings.ts";
import { toast } from "../../ui/toast.tsx";
import type { Account } from "./account.tsx";
import { PatternInput } from "./pattern-input.tsx";
import {
  ACTIONS,
  entryFor,
  expand,
  isPattern,
  isSameEntry,
  lacksGroup,
  parseAddresses,
  planSteps,
} from "./permissions.ts";
import { describeEntry, runStep, stepCommand } from "./steps.ts";
import { s } from "./strings.ts";

const INITIAL_ACTIONS = { Topic: ["Pub", "Sub"], Group: ["Sub"], Cluster: ["Get"], "*": ["Get"] } as const;
type Kind = keyof typeof INITIAL_ACTIONS;

/** An edited entry. `addresses` is the text of its Source IPs field, which can be invalid. */
interface Draft extends Permission {
  readonly addresses: string;
}

const toDraft = (entry: Permission): Draft => ({ ...entry, addresses: entry.sourceIps.join(", ") });

export function Matrix(props: { readonly account: Account; readonly onChange: () => void }): JSX.Element {
  const [drafts, setDrafts] = createSignal<ReadonlyMap<string, Draft>>(new Map());
  const [isReviewing, setReviewing] = createSignal(false);
  const reported = createMemo(() => props.account.permissions);
  const stored = createMemo(() => {
    const editable = reported().filter(({ fallback }) => !fallback);
    return new Map(editable.map((entry) => [entry.resource, toDraft(entry)]));
  });
  const entries = createMemo(() => new Map([...stored(), ...drafts()]));
  const fallbacks = (): readonly Permission[] => props.account.permissions.filter(({ fallback }) => fallback);
  const isChanged = (draft: Permission): boolean =>
    props.account.variants.some(({ permissions }) => !isSameEntry(entryFor(permissions, draft.resource), draft));
  const changed = createMemo(() => [...drafts().values()].filter(isChanged));
  const isInvalid = (): boolean => [...drafts().values()].some(({ addresses }) => parseAddresses(addresses) === null);
  const edit = (draft: Draft): void => void setDrafts(new Map(drafts()).set(draft.resource, draft));
  const discard = (): void => void setDrafts(new Map());
  const add = (resource: string, actions: readonly Action[]): string => {
    if (entries().get(resource)?.actions.length) return s().listed(resource);
    edit(toDraft({ resource, actions, allow: true, sourceIps: [], fallback: false }));
    return "";
  };
  // Saved drafts stay until the brokers report them, so that the matrix does not show the old state in between.
  const [saved, setSaved] = createSignal<ReadonlyMap<string, Draft>>();
  createEffect(on(stored, () => saved() === drafts() && discard()));
  const hasEdits = (): boolean => saved() !== drafts() && (changed().length > 0 || isInvalid());
  return (
    <Card title={s().permissions} flush testid="matrix">
      <Show when={entries().size + fallbacks().length > 0} fallback={<p class="loading">{s().noPermissions}</p>}>
        {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll a wide table. */}
        <section class="table-scroll" tabindex="0" aria-label={s().matrix}>
          <table class="data access-matrix">
            <thead>
              <tr>
                <th scope="col">{s().resource}</th>
                <th scope="col">{s().effect}</th>
                <For each={ACTIONS}>
                  {(action) => (
                    <th scope="col" class="access-action" title={s().actions[action]}>
                      {action}
                    </th>
                  )}
                </For>
                <th scope="col">{s().sourceIps}</th>
                <th scope="col">
                  <span class="sr-only">{s().remove}</span>
                </th>
              </tr>
            </thead>
            <tbody>
              <For each={[...entries().keys()]}>
                {(resource) => (
                  <Show when={entries().get(resource)}>
                    {(entry) => (
                      <Row
                        entry={entry()}
                        isChanged={hasEdits() && drafts().has(resource) && isChanged(entry())}
                        onEdit={edit}
                      />
                    )}
                  </Show>
                )}
              </For>
              <Index each={fallbacks()}>{(entry) => <Row entry={toDraft(entry())} />}</Index>
            </tbody>
          </table>
        </section>
      </Show>
      <AddResource onAdd={add} />
      <Show when={lacksGroup([...entries().values(), ...fallbacks()])}>
        <div class="access-note">
          <Notice tone="warn" testid="lacks-group">
            {s().lacksGroup}
          </Notice>
        </div>
      </Show>
      <div class="table-foot access-foot">
        <span classList={{ "text-bad": isInvalid() }}>{isInvalid() ? s().addressRule : s().precedence}</span>
        <div class="row">
          <button type="button" disabled={!hasEdits()} data-testid="discard" onClick={discard}>
            {s().discard}
          </button>
          <ActionButton
            needs="super"
            class="primary"
            disabled={!hasEdits() || isInvalid()}
            data-testid="review"
            onClick={() => setReviewing(true)}
          >
            {s().review(hasEdits() ? changed().length : 0)}
          </ActionButton>
        </div>
      </div>
      <Show when={isReviewing()}>
        <Review
          account={props.account}
          wanted={changed()}
          onSaved={() => setSaved(drafts())}
          onChange={props.onChange}
          onClose={() => setReviewing(false)}
        />
      </Show>
    </Card>
  );
}

/** A row without `onEdit` is read-only. */
function Row(props: {
  readonly entry: Draft;
  readonly isChanged?: boolean;
  readonly onEdit?: (draft: Draft) => void;
}): JSX.Element {
  const edit = (change: Partial<Draft>): void => props.onEdit?.({ ...props.entry, ...change });
  const actions = (): readonly Action[] => expand(props.entry.actions);
  const label = (part: string): string => `${escapeControls(props.entry.resource)} ${part}`;
  const toggle = (action: Action, isOn: boolean): void =>
    edit({ actions: expand(isOn ? [...actions(), action] : actions().filter((other) => other !== action)) });
  return (
    <tr
      data-id={props.entry.fallback ? undefined : props.entry.resource}
      classList={{ "is-changed": props.isChanged, "is-denied": !props.entry.allow, "is-removed": !actions().length }}
    >
      <td class="name mono">
        <UserText text={props.entry.resource} />{" "}
        <Show when={props.entry.fallback}>
          <Badge>{s().fallback}</Badge>
        </Show>
      </td>
      <td>
        <select
          aria-label={label(s().effect)}
          disabled={!props.onEdit}
          onChange={(event) => edit({ allow: event.currentTarget.value === "allow" })}
        >
          <option value="allow" selected={props.entry.allow}>
            {s().allow}
          </option>
          <option value="deny" selected={!props.entry.allow}>
            {s().deny}
          </option>
        </select>
      </td>
      <For each={ACTIONS}>
        {(action) => (
          <td class="access-action">
            <label data-action={action}>
              <input
                type="checkbox"
                aria-label={label(action)}
                checked={actions().includes(action)}
                disabled={!props.onEdit}
                onChange={(event) => toggle(action, event.currentTarget.checked)}
              />
            </label>
          </td>
        )}
      </For>
      <td class="access-addresses">
        <input
          aria-label={label(s().sourceIps)}
          aria-invalid={parseAddresses(props.entry.addresses) === null}
          placeholder={s().anyAddress}
          spellcheck={false}
          value={props.entry.addresses}
          disabled={!props.onEdit}
          onInput={({ currentTarget: { value } }) =>
            edit({ addresses: value, sourceIps: parseAddresses(value) ?? props.entry.sourceIps })
          }
        />
      </td>
      <td class="access-remove">
        <Show when={props.onEdit}>
          <button
            type="button"
            class="quiet icon"
            aria-label={label(s().remove)}
            title={s().remove}
            onClick={() => edit({ actions: [] })}
          >
            <X size={16} />
          </button>
        </Show>
      </td>
    </tr>
  );
}

/** `onAdd` returns an error message, or "" if it added the resource. */
function AddResource(props: { readonly onAdd: (resource: string, actions: readonly Action[]) => string }): JSX.Element {
  const [kind, setKind] = createSignal<Kind>("Topic");
  const [name, setName] = createSignal("");
  const [error, setError] = createSignal("");
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const resource = kind() === "*" ? "*" : `${kind()}:${name()}`;
    setError(kind() === "*" || isPattern(name()) ? props.onAdd(resource, INITIAL_ACTIONS[kind()]) : s().patternRule);
    if (error() === "") setName("");
  };
  return (
    <form class="access-add" onSubmit={submit}>
      <Field label={s().resourceType}>
        {(control) => (
          <select {...control} data-testid="kind" onChange={(event) => setKind(event.currentTarget.value as Kind)}>
            <For each={Object.keys(INITIAL_ACTIONS) as Kind[]}>
              {(value) => <option value={value}>{s().kinds[value]}</option>}
            </For>
          </select>
        )}
      </Field>
      <Show when={kind() !== "*"}>
        <Field label={s().pattern}>
          {(control) => (
            <PatternInput control={control} kind={kind()} value={name()} onInput={setName} testid="pattern" />
          )}
        </Field>
      </Show>
      <button type="submit" data-testid="add-resource">
        <Plus size={15} />
        {s().addResource}
      </button>
      <Show when={error()}>
        <small class="text-bad" role="alert">
          {error()}
        </small>
      </Show>
    </form>
  );
}

function Review(props: {
  readonly account: Account;
  readonly wanted: readonly Permission[];
  readonly onSaved: () => void;
  readonly onChange: () => void;
  readonly onClose: () => void;
}): JSX.Element {
  const { session } = useCluster();
  // The dialog applies what it showed when it opened, although polls report the completed steps meanwhile.
  const { account, wanted, onSaved, onChange } = props;
  const variants = account.variants.map(({ permissions }) => permissions);
  const steps = planSteps(variants, wanted);
  const [done, setDone] = createSignal(0);
  const apply = async (signal: AbortSignal): Promise<void> => {
    try {
      const { operator } = await session.commands();
      for (const step of steps.slice(done())) {
        if (signal.aborted) return toast(s().stepsApplied(done(), steps.length), "warn");
        await runStep(operator, account.user, step);
        setDone(done() + 1);
      }
      onSaved();
      toast(s().permissionsSaved(account.user));
    } catch (error) {
      throw new Error(`${s().stepsApplied(done(), steps.length)} ${s().resume} ${describe(error)}`);
    } finally {
      onChange();
    }
  };
  const before = (resource: string): string =>
    [...new Set(variants.map((permissions) => describeEntry(entryFor(permissions, resource)) || "–"))].join(" / ");
  return (
    <FormDialog
      title={s().reviewTitle(account.user)}
      submitLabel={common().save}
      class="wide"
      cli={steps.slice(done()).map((step) => stepCommand(account.user, step))}
      onSubmit={apply}
      onClose={props.onClose}
    >
      <Diff
        changes={wanted.map((entry) => ({
          label: escapeControls(entry.resource),
          before: before(entry.resource),
          after: describeEntry(entry),
        }))}
      />
      <p class="muted">{s().reviewText}</p>
    </FormDialog>
  );
}
