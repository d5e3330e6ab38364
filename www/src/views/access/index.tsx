// The Access view: the users, or the user that the URL names.

import { createMemo, type JSX, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { poll } from "../../data/poll.ts";
import { route } from "../../data/route.ts";
import { PartialNotice } from "../../ui/partial.tsx";
import { toAccounts } from "./account.tsx";
import { Enforcement, UsersError } from "./enforcement.tsx";
import { UserList } from "./list.tsx";
import { UserDetail } from "./user.tsx";
import "./access.css";

const POLL_MS = 5_000;

export default function Access(): JSX.Element {
  const { session, monitor } = useCluster();
  const users = poll(
    session,
    () => true,
    ({ operator }, _key, signal) => operator.listUsers({ signal }),
    POLL_MS,
  );
  const accounts = createMemo(() => {
    const list = users.value();
    if (list === null) return null;
    const responded = monitor
      .replicaSets()
      .filter(({ name, master }) => master?.state === "up" && list.failures.every(({ server }) => server !== name));
    const brokers = responded.map(({ name }) => name);
    return toAccounts(list.users, brokers);
  });
  // The list and the user's view share these elements, so that moving between them does not repeat the requests.
  const notices = (
    <>
      <UsersError error={users.failure()} />
      <PartialNotice result={users.value()} />
      <Show when={users.value() !== null}>
        <Enforcement />
      </Show>
    </>
  );
  return (
    <Show
      when={route().item}
      fallback={
        <UserList accounts={accounts()} failed={users.error() !== ""} notices={notices} onChange={users.refresh} />
      }
      keyed
    >
      {(name) => (
        <UserDetail
          name={name}
          accounts={accounts()}
          failed={users.error() !== ""}
          notices={notices}
          onChange={users.refresh}
        />
      )}
    </Show>
  );
}
