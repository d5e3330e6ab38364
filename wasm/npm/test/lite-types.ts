// The types of tokens and lite topics accept the valid combinations of options, and reject the others.

import { type Client, type ConnectOptions, type Consumer, type ConsumerOptions, connect, liteName } from "skylark-mq";
import type { TabCluster } from "skylark-mq/tab";

const url = "ws://127.0.0.1:9876/ws";

export async function valid(token: string | undefined): Promise<void> {
  const client = await connect(url, { token: () => fetch("/token").then((response) => response.text()) });
  await connect(url, token === undefined ? { accessKey: "a", secretKey: "s" } : { token });
  await connect(url, { token });
  await client.producer().send({ topic: "inbox", lite: await liteName("ann"), body: "x" });
  client.consumer("inbox", { lite: client.subject, broadcast: true, from: 5n, gap: ({ from, to }) => to - from });
  client.consumer("inbox", { lite: client.subject, broadcast: true, from: String(5n) });
  client.consumer("news", { broadcast: true });
  const member = client.consumer("sessions", { group: "g", lite: ["a"], revoked: (name) => name.length });
  member.setLiteTopics([...member.liteTopics, "b"]);
  await member.run((message) => message.suspend(message.lite.length));
  for await (const message of client.consumer("sessions", { group: "g", lite: "*" })) message.suspend(1);
}

interface ExtendedOptions extends ConsumerOptions, Pick<ConnectOptions, "timeout"> {
  label: string;
}

/** Code that was written before tokens and lite topics existed. */
export function earlier(client: Client, options: ExtendedOptions, last: Parameters<Client["consumer"]>[1]): Consumer[] {
  const groups: string[] = [options.group, last.group];
  return [client.consumer("t", options), ...groups.map((group) => client.consumer("t", { ...last, group }))];
}

export async function invalid(client: Client, cluster: TabCluster): Promise<void> {
  // @ts-expect-error: a client has one identity
  await connect(url, { token: "t", accessKey: "a", secretKey: "s" });
  // @ts-expect-error: the function must return the text
  await connect(url, { token: () => fetch("/token") });
  // @ts-expect-error: a tab cluster does not verify tokens
  await cluster.connect({ token: "t" });
  // @ts-expect-error: this client may have no subject
  client.consumer("t", { lite: client.subject, broadcast: true, from: 0n });
  // @ts-expect-error: a reader needs broadcast
  client.consumer("t", { lite: "a" });
  // @ts-expect-error: a lite group needs an array
  client.consumer("t", { group: "g", lite: "a" });
  // @ts-expect-error: several lite topics need a group
  client.consumer("t", { lite: ["a"], broadcast: true });
  // @ts-expect-error: a lite group has no filter
  client.consumer("t", { group: "g", lite: ["a"], tags: "A" });
  // @ts-expect-error: an offset needs a lite topic
  client.consumer("t", { broadcast: true, from: 5n });
  // @ts-expect-error: liteName is asynchronous
  await client.producer().send({ topic: "t", lite: liteName("ann"), body: "x" });
  // @ts-expect-error: only a lite group can suspend
  for await (const message of client.consumer("t", { lite: "a", broadcast: true })) message.suspend(1);
}
