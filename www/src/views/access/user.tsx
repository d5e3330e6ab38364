// One user's view, with the dialogs that enable, disable and delete the user.

import KeyRound from "lucide-solid/icons/key-round";
import Trash from "lucide-solid/icons/trash";
import { createEffect, createMemo, createSignal, Index, type JSX, Show } from "solid-js";
import { Dynamic } from "solid-js/web";
import { useCluster } from "../../data/context.ts";
import { navigate, route } from "../../data/route.ts";
import { ActionButton } from "../../ui/action.tsx";
import { command } from "../../ui/cli-words.ts";
import { CliEquivalent } from "../../ui/copy.tsx";
import { FormDialog } from "../../ui/dialog.tsx";
import { EmptyState, escapeControls, Loading, Notice, UserText } from "../../ui/display.tsx";
import { Diff } from "../../ui/form.tsx";
import { Card, Page } from "../../ui/page.tsx";
import { requireComplete } from "../../ui/partial.tsx";
import { toast } from "../../ui/toast.tsx";
import { type Account, StatusBadge, TypeBadge } from "./account.tsx";
import type { AccessProps } from "./list.tsx";
import { Matrix } from "./matrix.tsx";
import { ChangePassword } from "./password.tsx";
import { describeEntry } from "./steps.ts";
import { s } from "./strings.ts";

export interface UserDialogProps {
  readonly account: Account;
  readonly onChange: () => void;
  readonly onClose: () => void;
}

const DIALOGS = { password: ChangePassword, status: ChangeStatus, delete: DeleteUser };

export function UserDetail(props: AccessProps & { readonly name: string }): JSX.Element {
  const account = createMemo(() => props.accounts?.find(({ user }) => user === props.name));
  const [dialog, setDialog] = createSignal<keyof typeof DIALOGS>();
  createEffect(() => account() === undefined && setDialog());
  const actions = (
    <Show when={account()}>
      <ActionButton needs="super" data-testid="change-password" onClick={() => setDialog("password")}>
        <KeyRound size={15} />
        {s().changePassword}
      </ActionButton>
      <ActionButton needs="super" data-testid="change-status" onClick={() => setDialog("status")}>
        {account()?.enabled ? s().disable : s().enable}
      </ActionButton>
      <ActionButton needs="super" class="danger" data-testid="delete" onClick={() => setDialog("delete")}>
        <Trash size={15} /> {s().delete}
      </ActionButton>
    </Show>
  );
  const badges = (
    <Show when={account()}>
      {(account) => (
        <>
          <TypeBadge account={account()} />
          <StatusBadge account={account()} />
        </>
      )}
    </Show>
  );
  const missing = (
    <Show when={props.accounts} fallback={!props.failed && <Loading />}>
      <Card>
        <EmptyState icon={<KeyRound />} title={s().notFound(escapeControls(props.name))} />
      </Card>
    </Show>
  );
  return (
    <Page
      title={escapeControls(props.name)}
      parent={{ label: s().title, to: { place: "access" } }}
      badges={badges}
      actions={actions}
    >
      {props.notices}
      <Show when={account()} fallback={missing}>
        {(account) => (
          <>
            <Differences account={account()} />
            <Show when={account().type === "super"}>
              <Notice tone="info">{s().superText}</Notice>
            </Show>
            <Show when={account().type !== "super" || account().permissions.length > 0}>
              <Matrix account={account()} onChange={props.onChange} />
            </Show>
            <CliEquivalent commands={[command("user describe", props.name)]} />
            <Show when={dialog()} keyed>
              {(open) => (
                <Dynamic
                  component={DIALOGS[open]}
                  account={account()}
                  onChange={props.onChange}
                  onClose={() => setDialog()}
                />
              )}
            </Show>
          </>
        )}
      </Show>
    </Page>
  );
}

function Differences(props: { readonly account: Account }): JSX.Element {
  const variants = (): readonly string[] =>
    props.account.variants.map(({ brokers, type, enabled, permissions }) => {
      const entries = permissions.map((entry) => `${entry.resource} ${describeEntry(entry)}`);
      return `${brokers.join(", ")}: ${[s().types[type], enabled ? s().enabled : s().disabled, ...entries].join("; ")}`;
    });
  return (
    <>
      <Show when={props.account.variants.length > 1}>
        <Notice tone="warn" title={s().differsTitle} testid="variants">
          {s().differsText(props.account.brokers.join(", "))}
          <Index each={variants()}>
            {(text) => (
              <p class="mono">
                <UserText text={text()} />
              </p>
            )}
          </Index>
        </Notice>
      </Show>
      <Show when={props.account.missingOn.length > 0}>
        <Notice tone="warn" testid="missing">
          {s().missingOn(props.account.missingOn.join(", "))}
        </Notice>
      </Show>
    </>
  );
}

function SelfNotice(props: { readonly user: string }): JSX.Element {
  const { session } = useCluster();
  return (
    <Show when={session.user() === props.user}>
      <Notice tone="warn">{s().selfLockout}</Notice>
    </Show>
  );
}

function ChangeStatus(props: UserDialogProps): JSX.Element {
  const { session } = useCluster();
  const { user, enabled: wasEnabled } = props.account;
  const change = async (): Promise<void> => {
    const { operator } = await session.commands();
    requireComplete(await operator.updateUser(user, { enabled: !wasEnabled }).finally(props.onChange));
    toast(wasEnabled ? s().disabledDone(user) : s().enabledDone(user));
  };
  const label = (isEnabled: boolean): string => (isEnabled ? s().enabled : s().disabled);
  return (
    <FormDialog
      title={wasEnabled ? s().disableTitle(user) : s().enableTitle(user)}
      submitLabel={wasEnabled ? s().disable : s().enable}
      danger={wasEnabled}
      cli={[command("user update", user, "--status", wasEnabled ? "disable" : "enable")]}
      onSubmit={change}
      onClose={props.onClose}
    >
      <p>{wasEnabled ? s().disableText : s().enableUserText}</p>
      <Diff changes={[{ label: s().status, before: label(wasEnabled), after: label(!wasEnabled) }]} />
      <SelfNotice user={user} />
    </FormDialog>
  );
}

function DeleteUser(props: UserDialogProps): JSX.Element {
  const { session } = useCluster();
  const { user } = props.account;
  const remove = async (): Promise<void> => {
    const { operator } = await session.commands();
    requireComplete(await operator.deleteUser(user).finally(props.onChange));
    toast(s().deleted(user));
    if (route().place === "access" && route().item === user) navigate({ place: "access" });
  };
  const brokers = (): number => props.account.variants.flatMap(({ brokers }) => brokers).length;
  return (
    <FormDialog
      title={s().deleteTitle(user)}
      submitLabel={s().delete}
      danger
      confirmName={user}
      cli={[command("user delete", user)]}
      onSubmit={remove}
      onClose={props.onClose}
    >
      <p data-testid="consequence">{s().deleteText(props.account.permissions.length, brokers())}</p>
      <SelfNotice user={user} />
    </FormDialog>
  );
}
