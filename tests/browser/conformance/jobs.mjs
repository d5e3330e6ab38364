// The conformance cases for workers.

import assert from "node:assert/strict";
import { receive } from "../../../target/npm/skylark-mq/http/index.js";
import { waitFor } from "../support.mjs";
import { assertFields } from "./api.mjs";

/** @type {import("./api.mjs").Case[]} */
export const JOB_CASES = [
  {
    name: "a new group gets each stored job with its tags once, in bounded batches",
    async run(api) {
      const bodies = [..."abcdefg"];
      for (const [index, body] of bodies.entries()) await api.send(body, `tag=t${index % 2}`);
      await api.send("skipped", "tag=other");
      const jobs = await api.receive("tag=t0&tag=t1");
      assert.equal(jobs.length, 1);
      while (jobs.length < bodies.length) {
        const batch = await api.receive("max=3&tag=t0&tag=t1");
        assert.ok(batch.length >= 1 && batch.length <= 3, `${batch.length} jobs`);
        jobs.push(...batch);
      }
      assert.deepEqual(jobs.map(({ body }) => body).sort(), bodies);
      for (const job of [...jobs, ...jobs]) assert.deepEqual(await api.settle("ack", job), {});
      assert.deepEqual(await api.receive("waitMs=0&tag=t0&tag=t1"), []);
    },
  },
  {
    name: "a send wakes a long poll, and the job has the fields of a stream's message",
    async run(api) {
      const polling = api.receive();
      await api.waitForFirstPoll();
      const { broker } = await api.send("job", "tag=t&key=k&property.p=1");
      const [{ receipt, ...job }] = await polling;
      const { data } = await (await api.stream(`${api.topic}?from=first`))();
      assert.deepEqual(job, { ...data, broker, attempt: 1 });
      assert.equal(encodeURIComponent(receipt), receipt);
    },
  },
  {
    name: "a client that leaves during a long poll takes no job, and neither does max=0",
    async run(api) {
      const controller = new AbortController();
      const polling = receive(api.client(), api.topic, { group: api.topic, signal: controller.signal });
      await api.waitForFirstPoll();
      controller.abort();
      await assert.rejects(polling, { name: "AbortError" });
      await api.assertEmpty();
      await api.send("job");
      assert.deepEqual(await api.receive("max=0"), []);
      assertFields((await api.receive())[0], { body: "job", attempt: 1 });
    },
  },
  {
    name: "a job returns when its lease ends, unless it was acknowledged or extended",
    async run(api) {
      const jobs = [];
      for (const body of ["acknowledged", "extended", "expired"]) {
        await api.send(body);
        const [job] = await api.receive("leaseMs=3000");
        if (body === "acknowledged") await api.settle("ack", job);
        if (body === "extended") assert.ok((await api.settle("extend", job)).receipt);
        jobs.push(job);
      }
      const [, extended, expired] = jobs;
      assertFields(await api.redelivery(), {
        messageId: expired.messageId,
        topic: api.topic,
        attempt: 2,
        properties: {},
      });
      for (const action of ["ack", "fail", "extend"]) {
        await api.refuses("409 lease_lost", `${api.group}/${action}?receipt=${expired.receipt}`);
      }
      await api.assertEmpty();
      await api.settle("ack", extended);
    },
  },
  {
    name: "a failed job is retried, becomes a dead letter with its error, and can be resent",
    async run(api) {
      await api.setGroup({ retryMaxTimes: 1 });
      const [client, group] = [api.client(), api.topic];
      const { messageId } = await api.send("job", "property.p=1");
      const [first] = await receive(client, api.topic, { group });
      await first.extend();
      await first.fail({ delayMs: 0.5, error: "" });
      const second = await api.redelivery();
      assertFields(second, { messageId, topic: api.topic, attempt: 2, properties: { p: "1" } });
      await assert.rejects(first.extend(), { code: "lease_lost" });
      await api.settle("fail", second, "delayMs=0&error=d%C3%A9j%C3%A0+vu");
      assertFields(await deadLetter(api), { DLQ_CAUSE: "handler", DLQ_ERROR: "déjà vu" });
      await api.assertEmpty();
      await api.server.operator.resendDeadLetters(group, "pending");
      assertFields(await api.redelivery(), { body: "job", topic: api.topic, messageId });
    },
  },
  {
    name: "an invalid job becomes a dead letter at once, and another failure waits for the retry policy",
    async run(api) {
      await api.send("invalid");
      const [job] = await receive(api.client(), api.topic, { group: api.topic });
      await job.fail({ invalid: true, error: new Error(`\u0001${"x".repeat(50_000)}`) });
      assertFields(await deadLetter(api), { DLQ_CAUSE: "invalid", DLQ_ERROR: "Error:  ".padEnd(512, "x") });
      await job.fail({ invalid: true });
      await api.send("failed");
      const [failed] = await receive(api.client(), api.topic, { group: api.topic });
      await failed.fail();
      await assert.rejects(failed.extend(), { code: "lease_lost" });
      await api.assertEmpty();
    },
  },
  {
    name: "an expired lease uses up an attempt",
    async run(api) {
      await api.setGroup({ retryMaxTimes: 0 });
      await api.send("job");
      await api.settle("extend", (await api.receive())[0], "leaseMs=1000");
      assertFields(await deadLetter(api), { DLQ_CAUSE: "expired" });
    },
  },
  {
    name: "an ordered group holds a job back until the previous one is acknowledged",
    async run(api) {
      await api.setGroup({ consumeMessageOrderly: true });
      for (const body of "12") await api.send(body, "orderKey=o");
      const [first] = await api.receive();
      await api.assertEmpty();
      await api.settle("fail", first, "delayMs=0");
      const again = await api.redelivery();
      assertFields(again, { body: "1", attempt: 2 });
      await api.settle("extend", again);
      await api.settle("ack", again);
      assertFields((await api.receive())[0], { body: "2", attempt: 1 });
    },
  },
  {
    name: "malformed worker requests are refused, and leave the lease intact",
    async run(api) {
      const { topic, group } = api;
      await api.send("job");
      const [{ receipt }] = await api.receive();
      const queries = "max=33 max=-1 max=1.5 max=1&max=2 waitMs=60001 leaseMs=999 leaseMs=99999999999 tag= x=1";
      const paths = [
        ...queries.split(" ").map((query) => `${group}/receive?${query}`),
        ...["", "nack", "ack", "ack?receipt=x", "ack?receipt=%FF", "receive/x"].map((end) => `${group}/${end}`),
        ...["fail?delayMs=-1", "fail?invalid=1", "extend?leaseMs=0", "ack?max=1"].map(
          (it) => `${group}/${it}&receipt=${receipt}`,
        ),
        `${topic}/groups/case-other/ack?receipt=${receipt}`,
        `case-0/groups/${topic}/ack?receipt=${receipt}`,
        `${topic}/groups/a.b/receive`,
      ];
      for (const path of paths) await api.refuses("400 bad_request", path);
      await api.refuses("400 bad_request", `${group}/receive`, { body: '{"max":2}' });
      assert.doesNotMatch(
        (await api.refuses("405 bad_request", `${group}/receive`, { method: "GET" })).get("allow"),
        /GET/,
      );
      await api.refuses("404 not_found", `case-missing/groups/${topic}/receive`);
      await api.settle("extend", { receipt });
    },
  },
  {
    name: "a lite group is refused",
    async run(api) {
      await api.setGroup({ attributes: { "lite.bind.topic": "rooms" } });
      await api.refuses("409 conflict", `rooms/groups/${api.topic}/receive`);
    },
  },
];

/**
 * Waits for the group's dead letter, and returns its properties.
 *
 * @param {import("./api.mjs").Api} api
 */
async function deadLetter({ server, topic }) {
  await server.advance?.(10_000);
  const find = async () => (await server.operator.listDeadLetters(topic)).messages[0];
  return { ...(await waitFor("a dead letter", find)).properties };
}
