// The conformance cases that stop their host, and therefore run alone.

import assert from "node:assert/strict";
import { waitFor } from "../support.mjs";
import { memberToken } from "./access.mjs";
import { assertFields } from "./api.mjs";

/** @type {import("./api.mjs").Case[]} */
export const RESTART_CASES = [
  {
    name: "a revocation, a stream's position (WEB-1) and an unfinished job outlast a restart",
    needs: ["users", "storage"],
    async run(api) {
      const room = `rooms/${api.topic}`;
      const [ann, bob] = ["ann", "bob"].map((subject) => ({ token: memberToken(subject, room) }));
      const [nextOfAnn, nextOfBob] = [await api.stream(room, ann), await api.stream(room, bob)];
      await Promise.all([nextOfAnn("start"), nextOfBob("start")]);
      await api.server.operator.disconnectSubject("web", "bob");
      assert.equal((await nextOfBob("end")).data.error, "revoked");
      await api.refuses("401 unauthorized", room, { ...bob, body: "x" });
      for (const body of "12") await api.post(room, { body });
      const { id } = await nextOfAnn();
      const { messageId } = await api.send("unfinished");
      await api.receive("leaseMs=1000");

      await api.server.stop();
      await api.server.start();
      await api.refuses("401 unauthorized", room, { ...bob, method: "GET" });
      const resumed = await api.stream(room, { ...ann, headers: { "last-event-id": id } });
      assert.equal((await resumed()).data.body, "2");
      assertFields(await api.redelivery(), { messageId });
      await waitFor(
        "a new token",
        async () => (await api.request(room, { token: memberToken("bob", room), body: "x" })).ok,
      );
    },
  },
  {
    name: "a shutdown keeps acknowledgments, leases, and the sends that it confirmed",
    needs: ["storage", "shutdown"],
    async run(api) {
      for (const body of ["done", "running"]) await api.send(body, "orderKey=o");
      await api.settle("ack", (await api.receive())[0]);
      const [[running], room] = [await api.receive(), `rooms/${api.topic}`];
      const sends = Array.from({ length: 40 }, () => api.post(room, { body: "x" }).catch(() => []));
      await Promise.race(sends);
      await api.server.stop();
      const confirmed = (await Promise.all(sends)).flat();
      await api.server.start();
      await api.assertEmpty();
      await api.settle("ack", running);
      const stored = (await api.client().history(room)).messages.map(({ messageId }) => messageId);
      assert.ok(confirmed.length > 0 && confirmed.every(({ messageId }) => stored.includes(messageId)));
    },
  },
  {
    name: "a shutdown ends streams and long polls with a complete response",
    needs: ["shutdown"],
    async run(api) {
      const polling = api.request(`${api.group}/receive?waitMs=60000`);
      const next = await api.stream(api.topic);
      await api.assertEmpty();
      const [response] = await Promise.all([polling, api.server.stop()]);
      assertFields(await response.json(), response.ok ? { messages: [] } : { error: "shutting_down" });
      assert.equal((await next("end")).data.error, "shutting_down");
    },
  },
];
