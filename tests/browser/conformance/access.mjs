// The conformance cases for credentials, permissions and a subject's limits.

import assert from "node:assert/strict";
import { tokenOf } from "../http-support.mjs";
import { waitFor } from "../support.mjs";
import { assertFields, KEYS } from "./api.mjs";
import { MAX_CONNECTIONS, ORIGIN, SETTINGS } from "./hosts.mjs";

/**
 * @param {string} subject
 * @param {string} room
 */
export const memberToken = (subject, room) => tokenOf(subject, { skylark: { read: [room], write: [room] } });

/** @type {import("./api.mjs").Case[]} */
export const ACCESS_CASES = [
  {
    name: "a request needs valid credentials, and a worker needs its topic and its group",
    needs: ["users"],
    async run(api) {
      for (const token of [null, "x", `${tokenOf("ann")}x`, tokenOf("ann", { exp: 1 })]) {
        await api.refuses("401 unauthorized", api.topic, { token, body: "x" });
        await api.refuses("401 unauthorized", api.topic, { token, method: "GET" });
        await api.refuses("401 unauthorized", `${api.group}/receive`, { token });
      }
      await assert.rejects(api.client({ ...KEYS, secretKey: "wrong" }).send(api.topic, "x"), { code: "unauthorized" });
      await api.refuses("403 forbidden", "private", { body: "x" });
      await api.refuses("403 forbidden", `private/groups/${api.topic}/receive`);
      await api.refuses("403 forbidden", `${api.topic}/groups/private/receive`);
      await api.send("job");
      const [[{ receipt }], token] = [await api.receive(), tokenOf("ann")];
      for (const action of ["ack", "fail", "extend"]) {
        await api.refuses("403 forbidden", `${api.group}/${action}?receipt=${receipt}`, { token });
      }
    },
  },
  {
    name: "a token holder can work in an existing group, until a disconnect ends its long poll",
    needs: ["users"],
    async run(api) {
      const [{ operator }, token] = [api.server, tokenOf("worker")];
      await operator.grant("web", [`Topic:${api.topic}`, `Group:${api.topic}`], ["Sub"]);
      await api.refuses("404 not_found", `${api.group}/receive`, { token });
      await api.setGroup({});
      await api.send("job");
      for (const action of ["fail?delayMs=0&", "ack?"]) {
        const { messages } = await api.post(`${api.group}/receive`, { token });
        await api.post(`${api.group}/${action}receipt=${messages[0].receipt}`, { token });
      }
      const polling = api.request(`${api.group}/receive`, { token });
      await api.assertEmpty();
      await operator.disconnectSubject("web", "worker");
      await api.send("secret");
      assert.match((await (await polling).json()).error, /^(revoked|unauthorized)$/);
    },
  },
  {
    name: "a token reaches only its rooms, and only until it expires",
    needs: ["users"],
    async run(api) {
      const room = `rooms/${api.topic}`;
      const claims = { skylark: { read: [room] } };
      const token = tokenOf("reader", claims);
      await api.refuses("403 forbidden", room, { token, body: "x" });
      for (const path of ["rooms", "rooms/other"]) await api.refuses("403 forbidden", path, { token, method: "GET" });
      await api.post(room, { token: memberToken("writer", room), body: "hello" });
      const exp = Math.ceil(Date.now() / 1000) + 3;
      const next = await api.stream(`${room}?last=1`, { token: tokenOf("reader", { ...claims, exp }) });
      assertFields((await next()).data, { body: "hello", subject: "writer", lite: api.topic });
      assert.equal((await next("end")).data.error, "token_expired");
    },
  },
  {
    name: "a page of another origin passes the preflight, and can read an error",
    needs: ["users"],
    async run(api) {
      const headers = {
        origin: ORIGIN,
        "access-control-request-method": "POST",
        "access-control-request-headers": "authorization,idempotency-key",
      };
      const preflight = await api.request(`${api.group}/receive`, { method: "OPTIONS", token: null, headers });
      assert.ok(preflight.ok);
      for (const name of [/authorization/i, /idempotency-key/i])
        assert.match(preflight.headers.get("access-control-allow-headers"), name);
      const refusal = await api.refuses("401 unauthorized", api.topic, { token: null, headers: { origin: ORIGIN } });
      for (const it of [preflight.headers, refusal])
        assert.ok([ORIGIN, "*"].includes(it.get("access-control-allow-origin")));
      assert.match(refusal.get("access-control-expose-headers"), /retry-after/i);
    },
  },
  {
    name: "a subject's size limit and quota span its requests",
    needs: ["users"],
    async run(api) {
      const room = `rooms/${api.topic}`;
      const [token, body] = [memberToken("sender", room), "x".repeat(SETTINGS.subjectMaxMessageSize)];
      await api.refuses("413 too_large", room, { token, body: `${body}x` });
      await api.post(room, { token, body });
      assert.ok((await api.refuses("429 quota_exceeded", room, { token, body: "x" })).get("retry-after") >= 1);
      await api.post(room, { token: memberToken("other", room), body: "x" });
    },
  },
  {
    name: "a subject's streams are limited, and a closed one no longer counts",
    needs: ["users"],
    async run(api) {
      const [room, controller] = [`rooms/${api.topic}`, new AbortController()];
      const init = { method: "GET", token: memberToken("tabs", room) };
      for (let count = 0; count < MAX_CONNECTIONS; count++)
        await api.stream(room, { ...init, signal: controller.signal });
      await api.refuses("429 quota_exceeded", room, init);
      controller.abort();
      await waitFor("a new stream", async () => (await api.request(room, init)).ok);
    },
  },
];
