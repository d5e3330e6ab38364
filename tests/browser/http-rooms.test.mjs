// The isolation of rooms on every HTTP path, at a broker and at a front door.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { follow, open, startBrokers, tokenOf } from "./http-support.mjs";
import { waitFor } from "./support.mjs";

const cluster = await startBrokers();
after(cluster.stop);
await cluster.cli("topic create rooms --type LITE -b broker-b");
await cluster.cli("topic create halls --type LITE -b broker-a");
await cluster.cli(`user grant web --topic rooms/\${grant} --topic halls/\${grant} --actions pub,sub`);
const FIRST = { from: "first" };

/**
 * @param {string} user
 * @param {string[]} read
 * @param {string[]} [write]
 */
const memberToken = (user, read, write = read) => tokenOf(user, { skylark: { read, write } });

for (const [name, url, parent] of [
  ["broker", cluster.url, "halls"],
  ["door", cluster.door, "rooms"],
]) {
  test(`${name}: no request reaches a room without its grant`, async (t) => {
    const [own, secret, dropbox] = ["own", "secret", "dropbox"].map((room) => `${parent}/${room}`);
    const owner = open(t, url, { token: memberToken("owner", [own, secret]) });
    for (const room of [secret, own]) await owner.send(room, room);
    const [ownId, secretId] = await Promise.all(
      [own, secret].map(async (room) => (await owner.history(room)).messages[0].cursor.replace(/-.*/, "-0")),
    );
    const token = memberToken("guest", [own], [dropbox]);
    const request = (path, init) =>
      fetch(`${url}/topics/${path}`, { ...init, headers: { authorization: `Bearer ${token}` } });
    for (const [path, error] of [
      [`${secret}?from=first`, "forbidden"],
      [`${secret}?last=9`, "forbidden"],
      [`${secret}?last=9&before=end`, "forbidden"],
      [`${secret}?last=0&before=0`, "forbidden"],
      [`${secret}?lastEventId=${ownId}`, "forbidden"],
      [`${secret}?lastEventId=${secretId}`, "forbidden"],
      [`${parent}?sub=secret`, "forbidden"],
      [`${parent}?from=first`, "forbidden"],
      [`${own}2`, "forbidden"],
      [dropbox, "forbidden"],
      [`${own}?lastEventId=${secretId}`, "bad_request"],
      [`${own}?sub=secret`, "bad_request"],
      [`${own}%2F..%2Fsecret`, "bad_request"],
      [`%25LMQ%25$${parent}$secret`, "bad_request"],
    ]) {
      assert.equal((await (await request(path)).json()).error, error, path);
      // The forged ID of the permitted member names queues that the room does not have.
      const query = new URLSearchParams({
        "follow.a": `${own}?last=9&before=end&lastEventId=${ownId}.0.0`,
        "follow.b": path,
      });
      const events = await (await request(`?${query}`)).text();
      assert.deepEqual(events.match(/"body":"[^"]*"/g), [`"body":"${own}"`], path);
      assert.deepEqual(events.match(/^id: b:.*\n[^,]*/gm), [`id: b:\ndata: {"error":"${error}"`], path);
    }
    for (const [path, status] of [
      [dropbox, 200],
      [own, 403],
      [secret, 403],
      [parent, 403],
      [`${parent}?sub=secret`, 403],
      [`${secret}?delayMs=1`, 403],
      [`${dropbox}?property.__LITE_TOPIC=secret`, 400],
      [`${dropbox}?property.INNER_MULTI_DISPATCH=%25LMQ%25$${parent}$secret`, 400],
    ]) {
      assert.equal((await request(path, { method: "POST", body: "x" })).status, status, path);
    }
    assert.equal((await owner.history(secret)).messages.length, 1);
  });

  test(`${name}: a user joins rooms, and loses them by a refresh and by a disconnect`, async (t) => {
    const rooms = ["a", "b", "c"].map((room) => `${parent}/${room}`);
    const owner = open(t, url, { token: memberToken("owner", rooms) });
    const oldToken = memberToken(name, rooms);
    let count = 0;
    const client = open(t, url, { token: () => memberToken(name, rooms.slice(0, count)) });
    await client.refreshToken();
    count = 3;
    const [a, b, c] = rooms.map((room) => follow(client, room, FIRST));
    await c.started();

    count = 2;
    await client.refreshToken();
    for (const room of rooms) await owner.send(room, "1");
    assert.equal(await c.ended(), "forbidden");
    await b.received(1);

    const stale = open(t, url, { token: oldToken });
    const staleReader = follow(stale, rooms[1]);
    await staleReader.started();
    count = 1;
    await cluster.cli(`user disconnect web ${name}`);
    for (const room of rooms) await owner.send(room, "2");
    await client.send(rooms[0], "3");
    assert.equal(await b.ended(), "forbidden");
    await waitFor("the refusal", () => stale.errors.some(({ code }) => code === "unauthorized"));
    await assert.rejects(stale.send(rooms[1], "x"), { code: "unauthorized" });
    await assert.rejects(stale.history(rooms[1]), { code: "unauthorized" });
    const received = await Promise.all([a.received(3), b.received(0), c.received(0), staleReader.received(0)]);
    assert.deepEqual(received, [["1", "2", "3"], ["1"], [], []]);
  });

  test(`${name}: a token of 16 KiB follows 64 rooms with the longest names`, async (t) => {
    const rooms = Array.from({ length: 64 }, (_, n) => `${parent}/${String(n).padStart(64, "r")}`);
    const token = tokenOf("large", { skylark: { read: rooms, write: rooms }, padding: "x".repeat(2750) });
    assert.ok(token.length > 16_200, `${token.length}`);
    const client = open(t, url, { token });
    const readers = rooms.map((room) => follow(client, room));
    assert.throws(() => follow(client, "open/extra"), /64 subscriptions/);
    await Promise.all(readers.map((reader) => reader.started()));
    await client.refreshToken();
    for (const room of rooms) await client.send(room, room);
    assert.deepEqual((await Promise.all(readers.map((reader) => reader.received(1)))).flat(), rooms);
  });
}
