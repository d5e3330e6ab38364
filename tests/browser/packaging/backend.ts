// Uses every server-side entry point. The tests compile this file with esbuild, ts-jest and Next.js.

import { strict as assert } from "node:assert";
import { connect, SkylarkError } from "skylark-mq";
import { openCommands } from "skylark-mq/admin";
import { history } from "skylark-mq/history";
import { createClient, HttpError } from "skylark-mq/http";
import { connect as connectInline } from "skylark-mq/inline";
import { openBroker } from "skylark-mq/server";
import { startTestBroker } from "skylark-mq/testing";
import { defineTopic } from "skylark-mq/typed";

/** The contents of the `BACKEND` environment variable. `user` is also the name of this run's topics and files. */
interface Settings {
  url: string;
  admin: { accessKey: string; secretKey: string };
  user: string;
  token: string;
}

export async function checkEntryPoints(): Promise<string> {
  const settings: Settings = JSON.parse(process.env.BACKEND ?? "");
  await sendAndRevoke(settings);
  await runBridge(settings);
  await runTestBroker();
  return "passed";
}

async function sendAndRevoke({ url, admin, user, token }: Settings): Promise<void> {
  const http = createClient(new URL(url.replace("ws", "http")).origin, { token: () => token });
  await http.send(`inbox/${user}`, '"first"');
  const client = await connect(url, admin);
  const inbox = defineTopic("inbox", { "~standard": { version: 1, validate: (value: unknown) => ({ value }) } });
  await inbox.send(client, "second", { lite: user });
  const { messages } = await history(client, "inbox", { lite: user });
  assert.equal(messages.map((message) => message.json()).join(), "first,second");
  await client.close();

  const { operator } = await openCommands(url, admin);
  await operator.disconnectSubject("web-user", user);
  await assert.rejects(connect(url, { token }), (error) => error instanceof SkylarkError && error.codeName === "TOKEN");
  http.close();
  await assert.rejects(http.send(`inbox/${user}`, "late"), HttpError);
}

async function runBridge({ url, admin, user }: Settings): Promise<void> {
  const remote = await connectInline(url, admin);
  await remote.admin.createTopic(user);
  const broker = await openBroker({ storage: `${user}.db`, bridge: { name: user, to: url, out: [user], ...admin } });
  await (await broker.connect()).producer().send({ topic: user, body: "bridged" });
  const { value } = await remote.consumer(user, { group: user, from: "first" }).next();
  assert.equal(value?.text(), "bridged");
  await (await broker.operator()).listUsers();
  await Promise.all([broker.close(), remote.close()]);
}

export async function runTestBroker(): Promise<void> {
  const broker = await startTestBroker();
  const client = await broker.connect();
  await client.producer().send({ topic: "jobs", body: "job", delay: 60_000 });
  client.worker("jobs", () => Promise.reject(new Error("expected")), {
    group: "workers",
    retries: 0,
    failed: () => undefined,
  });
  await broker.advance("2m");
  assert.equal((await broker.deadLetters("workers")).length, 1);
  await broker.close();
}
