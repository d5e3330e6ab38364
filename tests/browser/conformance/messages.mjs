// The conformance cases for sends and streams.

import assert from "node:assert/strict";
import { follow } from "../http-support.mjs";
import { assertFields } from "./api.mjs";
import { SETTINGS } from "./hosts.mjs";

/** @param {number[]} sizes */
const chunked = (...sizes) => ({
  body: ReadableStream.from(sizes.map((size) => Buffer.alloc(size, "x"))),
  duplex: "half",
});

/** @type {import("./api.mjs").Case[]} */
export const MESSAGE_CASES = [
  {
    name: "a send creates its topic, keeps its fields, and is stored once per key",
    async run(api) {
      const topic = `${api.topic}-new`;
      await api.refuses("404 not_found", topic, { method: "GET" });
      const path = `${topic}?tag=a%2Bb&key=k1&key=k2&orderKey=o&property.shop=%C3%BC+1`;
      const init = { body: "订单\n1", headers: { "content-type": "text/csv", "idempotency-key": "one" } };
      const { messageId, queue, offset } = await api.post(path, init);
      assertFields(await api.post(path, init), { messageId, duplicate: true });
      await api.client().send(topic, Uint8Array.of(255), { orderKey: "o", dedupKey: "订单" });
      const next = await api.stream(`${topic}?from=first`);
      const { data } = await next();
      assertFields(data, { messageId, topic, queue, offset, body: init.body, contentType: "text/csv" });
      assertFields(data, { tag: "a+b", keys: ["k1", "k2"], orderKey: "o", properties: { shop: "ü 1" } });
      assertFields((await next()).data, { bodyBase64: "/w==", dedupKey: "订单" });
    },
  },
  {
    name: "a stream starts at the end, filters by tag, resumes, and gets delayed messages",
    async run(api) {
      await api.send("old", "tag=a");
      const next = await api.stream(`${api.topic}?tag=a`);
      await next("start");
      for (const tag of ["b", "a"]) await api.send(tag, `orderKey=o&tag=${tag}`);
      const { id, data } = await next();
      assert.equal(data.body, "a");
      await api.send("later", "tag=a&delayMs=1");
      const resumed = await api.stream(`${api.topic}?tag=a&from=first`, { headers: { "last-event-id": id } });
      await api.server.advance?.(2000);
      assert.equal((await resumed()).data.body, "later");
    },
  },
  {
    name: "the client pages through a room, and follows several topics on one stream",
    async run(api) {
      const [client, room] = [api.client(), `rooms/${api.topic}`];
      for (const body of "123") await client.send(room, body);
      const newer = await client.history(room, { limit: 2 });
      const older = await client.history(room, { before: newer.messages[0].offset });
      const summary = ({ messages, more }) => `${messages.map(({ body }) => body)} ${more}`;
      assert.deepEqual([older, newer].map(summary), ["1 false", "2,3 true"]);
      const [chat, news] = [follow(client, room, { from: { last: 1 } }), follow(client, api.topic)];
      assert.equal(await follow(client, api.topic, { after: "invalid" }).ended(), "bad_request");
      await Promise.all([chat.started(), news.started()]);
      await Promise.all([client.send(room, "4"), api.send("news")]);
      assert.deepEqual([await chat.received(2), await news.received(1), client.errors], [["3", "4"], ["news"], []]);
    },
  },
  {
    name: "a client that is still uploading receives the refusal",
    async run(api) {
      const body = "x".repeat(2 * SETTINGS.maxMessageSize);
      for (let count = 0; count < 50; count++) await api.refuses("413 too_large", api.topic, { body });
    },
  },
  {
    name: "a body may have exactly the maximum size, with or without a length",
    async run(api) {
      const body = "x".repeat(SETTINGS.maxMessageSize);
      await api.refuses("413 too_large", api.topic, { body: `${body}x` });
      await api.refuses("413 too_large", api.topic, chunked(body.length, 1));
      await api.send(body);
      await api.post(api.topic, chunked(body.length - 1, 1));
      const next = await api.stream(`${api.topic}?from=first`);
      assert.ok((await next()).data.body === body && (await next()).data.body === body);
      assert.equal((await api.receive("max=32")).length, 1, "a batch is bounded by bytes");
    },
  },
  {
    name: "malformed sends and streams are refused, and an interrupted upload stores nothing",
    async run(api) {
      const { topic } = api;
      for (const end of "?x=1 ?tag= ?tag=a&tag=b ?tag=%FF ?delayMs=-1 ?property.__SUBJECT=a .x /a/b %00".split(" ")) {
        await api.refuses("400 bad_request", topic + end, { body: "x" });
      }
      for (const end of "?from=soon ?last=1 /a?last=1001 /a?before=1 ?lastEventId=x".split(" ")) {
        await api.refuses("400 bad_request", topic + end, { method: "GET" });
      }
      const members = Array.from({ length: 65 }, (_, label) => `follow.${label}=${topic}`);
      await api.refuses("400 bad_request", `?${members.join("&")}`, { method: "GET" });
      await api.refuses("400 bad_request", topic);
      await api.refuses("415 bad_request", topic, { body: "x", headers: { "content-encoding": "compress" } });
      assert.match((await api.refuses("405 bad_request", topic, { method: "DELETE" })).get("allow"), /GET, POST/);

      const { readable, writable } = new TransformStream();
      const upload = api.request(topic, { body: readable, duplex: "half" }).catch(() => Response.error());
      const writer = writable.getWriter();
      await writer.write(Buffer.from("half"));
      await api.assertEmpty();
      await writer.abort(new Error("the test interrupts this upload"));
      assert.equal((await upload).ok, false);
      await api.assertEmpty();
    },
  },
];
