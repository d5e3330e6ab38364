// The signed-in user, as the brokers have it.

import type { User } from "skylark-mq/admin";
import type { Accessor } from "solid-js";
import type { Monitor } from "./monitor/index.ts";
import { poll } from "./poll.ts";
import type { Session } from "./session.ts";

const POLL_MS = 15_000;

/** Returns the variants of the user that brokers have. It is empty unless they are known to enforce its permissions. */
export function createOwnUser(session: Session, monitor: Monitor): Accessor<readonly User[]> {
  const master = (): string | undefined => monitor.replicaSets().find((set) => set.master?.info)?.master?.address;
  const variants = poll(
    session,
    () => (monitor.ready() ? session.user() : null),
    async (commands, name, signal) => {
      const address = master();
      if (address === undefined) throw new Error("no master is available");
      if ((await commands.operator.getBrokerSettings(address, { signal })).authorizationEnabled !== "true") return [];
      return (await commands.operator.listUsers({ signal })).users.filter(({ user }) => user === name);
    },
    POLL_MS,
  );
  return () => variants.value() ?? [];
}
