// The npm package fails over between several NameServer addresses.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, connect as dial } from "node:net";
import { after, test } from "node:test";
import { openCommands } from "../../target/npm/skylark-mq/commands.js";
import { connect } from "../../target/npm/skylark-mq/index.js";
import { startGateway, startServer, waitFor } from "./support.mjs";

const server = await startServer();
after(() => server.stop());

/**
 * Gives the server's NameServer another address, which the test can take down.
 *
 * @param {import("node:test").TestContext} t
 * @returns {Promise<{ address: string, sockets: import("node:net").Socket[], stop: () => void }>}
 */
async function startRelay(t) {
  const sockets = [];
  const [host, port] = server.namesrv.split(":");
  const relay = createServer((socket) => {
    const upstream = dial(Number(port), host);
    for (const end of [socket, upstream]) sockets.push(end.on("error", () => undefined));
    socket.pipe(upstream).pipe(socket);
  });
  await once(relay.listen(0, "127.0.0.1"), "listening");
  const stop = () => {
    relay.close();
    for (const socket of sockets) socket.destroy();
  };
  t.after(stop);
  return { address: `127.0.0.1:${relay.address().port}`, sockets, stop };
}

const FORMS = {
  array: (a, b) => [`ws://${a}/ws`, `ws://${b}/ws`],
  semicolon: (a, b) => `ws://${a}/ws?x=1;2;ws://${b}/ws?x=1;2`,
  comma: (a, b) => `tcp://${a}, tcp://${b}`,
  rocketmq: (a, b) => `tcp://${a};${b};`,
};

for (const [form, addresses] of Object.entries(FORMS)) {
  test(`a client keeps working when its NameServer stops (${form})`, async (t) => {
    const relays = [await startRelay(t), await startRelay(t)];
    const list = addresses(relays[0].address, relays[1].address);
    const client = await connect(list, { timeout: 20_000 });
    t.after(() => client.close());
    relays.find(({ sockets }) => sockets.length > 0).stop();
    assert.equal((await client.producer().send({ topic: form, body: "x" })).status, "SEND_OK");
    await (await connect(list, { timeout: 20_000 })).close();

    for (const { stop } of relays) stop();
    const message = new RegExp(`cannot connect to .*${relays[0].address}.* or ${relays[1].address}`);
    await assert.rejects(connect(list), { name: "ConnectionError", message });
  });
}

test("connections to brokers move to the gateway that is still running", async (t) => {
  const gateways = await Promise.all([1, 2].map(() => startGateway(server, "--allow", "127.0.0.1")));
  const connected = [];
  const on = (event) => event.kind === "connected" && connected.push(event.address);
  const client = await connect(
    gateways.map(({ address, token }) => `ws://${address}/ws?gateway&token=${token}`),
    { timeout: 20_000, on },
  );
  t.after(() => client.close());
  const producer = client.producer();
  await producer.send({ topic: "gateways", body: "before" });
  const [first] = await waitFor("the connected event", () => connected.length > 0 && connected);
  const used = gateways.find(({ address }) => address === first);
  t.after(() => gateways.find((gateway) => gateway !== used).stop());
  await used.stop();
  assert.equal((await producer.send({ topic: "gateways", body: "after" })).status, "SEND_OK");
});

test("admin commands fail over, and change every NameServer", async (t) => {
  const other = await startServer();
  t.after(() => other.stop());
  const relay = await startRelay(t);
  const commands = await openCommands([`ws://${relay.address}/ws`, `ws://${other.namesrv}/ws`]);
  const planned = await commands.run("updateKvConfig", { namespace: "n", key: "k", value: "v" }, { dryRun: true });
  assert.deepEqual(
    planned.map((line) => line.split(" ").at(-1)),
    [relay.address, other.namesrv],
  );
  relay.stop();
  assert.match(JSON.stringify(await commands.run("topicList")), /TBW102/);
});

test("an admin command throws a server's refusal as a RefusedError", async () => {
  const commands = await openCommands(`ws://${server.namesrv}/ws`);
  const expected = { name: "RefusedError", code: 17, codeName: "TOPIC_NOT_EXIST" };
  await assert.rejects(commands.run("topicRoute", { topic: "missing" }), expected);
});

test("an invalid address list is a usage error", async () => {
  const cases = [
    [[], /one or more URLs/],
    [["ws://127.0.0.1:1/ws", 5], /one or more URLs/],
    ["ws://127.0.0.1:1/ws;tcp://127.0.0.1:2", /mix protocols/],
    [["wss://127.0.0.1:1/ws", "ws://127.0.0.1:2/ws"], /mix protocols/],
    [["ws://127.0.0.1:1/a", "ws://127.0.0.1:1/b"], /its own host or port/],
    ["tcp://127.0.0.1:1;127.0.0.1", /no host or port/],
  ];
  for (const [list, message] of cases) await assert.rejects(connect(list), { name: "UsageError", message });
});
