// The table of users.

import KeyRound from "lucide-solid/icons/key-round";
import Plus from "lucide-solid/icons/plus";
import { Index, type JSX, Show } from "solid-js";
import { href, route, updateRoute } from "../../data/route.ts";
import { ActionButton } from "../../ui/action.tsx";
import { CliEquivalent } from "../../ui/copy.tsx";
import { Badge, EmptyState, Loading, UserText } from "../../ui/display.tsx";
import { FilterInput } from "../../ui/form.tsx";
import { Card, Page } from "../../ui/page.tsx";
import { type Column, DataTable } from "../../ui/table.tsx";
import { type Account, StatusBadge, TypeBadge, userRoute } from "./account.tsx";
import { AddUser } from "./add-user.tsx";
import { describeActions } from "./steps.ts";
import { s } from "./strings.ts";

const PERMISSIONS_SHOWN = 3;

export interface AccessProps {
  /** Null until the users have been read. */
  readonly accounts: readonly Account[] | null;
  readonly failed: boolean;
  readonly notices: JSX.Element;
  readonly onChange: () => void;
}

const COLUMNS: readonly Column<Account>[] = [
  {
    id: "name",
    header: () => s().user,
    class: "name",
    sort: ({ user }) => user,
    cell: (row) => (
      <a href={href(userRoute(row().user))}>
        <UserText text={row().user} />
      </a>
    ),
  },
  { id: "type", header: () => s().type, sort: ({ type }) => type, cell: (row) => <TypeBadge account={row()} /> },
  {
    id: "status",
    header: () => s().status,
    sort: ({ enabled }) => Number(enabled),
    cell: (row) => <StatusBadge account={row()} />,
  },
  { id: "permissions", header: () => s().permissions, optional: true, cell: (row) => <Summary account={row()} /> },
];

export function UserList(props: AccessProps): JSX.Element {
  const matches = ({ user, permissions }: Account): boolean =>
    [user, ...permissions.map(({ resource }) => resource)].some((text) =>
      text.toLowerCase().includes(route().q?.trim().toLowerCase() ?? ""),
    );
  const add = (
    <ActionButton
      needs="super"
      class="primary"
      disabled={props.failed && props.accounts === null}
      data-testid="create"
      onClick={() => updateRoute({ action: "create" })}
    >
      <Plus size={16} />
      {s().addUser}
    </ActionButton>
  );
  const empty = (
    <EmptyState icon={<KeyRound />} title={s().noUsers}>
      {s().noUsersText}
    </EmptyState>
  );
  return (
    <Page title={s().title} description={s().description} actions={add}>
      {props.notices}
      <Show when={props.accounts} fallback={!props.failed && <Loading />}>
        {(accounts) => (
          <Card flush testid="users">
            <Show when={accounts().length > 0} fallback={empty}>
              <div class="toolbar">
                <FilterInput label={s().filter} value={route().q ?? ""} onInput={(q) => updateRoute({ q })} />
              </div>
              <DataTable
                label={s().users}
                columns={COLUMNS}
                rows={accounts().filter(matches)}
                id={({ user }) => user}
                sort={{ id: "name", desc: false }}
                to={({ user }) => userRoute(user)}
              />
            </Show>
          </Card>
        )}
      </Show>
      <CliEquivalent commands={[["user", "list"]]} />
      <Show when={route().action === "create"}>
        <AddUser onChange={props.onChange} onClose={() => updateRoute({ action: undefined })} />
      </Show>
    </Page>
  );
}

function Summary(props: { readonly account: Account }): JSX.Element {
  const hidden = (): number => props.account.permissions.length - PERMISSIONS_SHOWN;
  return (
    <Show when={props.account.type !== "super"} fallback={<span class="muted">{s().allPermissions}</span>}>
      <div class="access-summary">
        <Index
          each={props.account.permissions.slice(0, PERMISSIONS_SHOWN)}
          fallback={<span class="muted">{s().none}</span>}
        >
          {(entry) => (
            <span class="access-chip" classList={{ "is-denied": !entry().allow }}>
              <UserText text={entry().resource} />{" "}
              <b>
                {entry().allow ? "" : `${s().deny} `}
                {describeActions(entry())}
              </b>
            </span>
          )}
        </Index>
        <Show when={hidden() > 0}>
          <Badge>+{hidden()}</Badge>
        </Show>
      </div>
    </Show>
  );
}
