// The limits on the sockets of `skylark-mq/server` and `skylark-mq/cloudflare`, without a broker behind them.

import assert from "node:assert/strict";
import { test } from "node:test";
import { folder } from "./package.mjs";

const { Sockets } = await import(new URL("server/socket.js", folder));

const LIMITS = { sockets: 3, unauthenticated: 2, inputBytes: 0, outputBytes: 4 << 20 };

/** Returns a function that opens a socket, which buffers everything that it is sent. */
function setUp(t) {
  t.mock.timers.enable({ apis: ["setTimeout", "Date"] });
  const sockets = new Sockets(2, LIMITS);
  return async (token) => {
    const socket = { bufferedAmount: 0, sent: [], received: 0, reason: undefined };
    socket.send = (bytes) => {
      socket.sent.push(bytes);
      socket.bufferedAmount += bytes.length;
    };
    socket.close = (_, reason) => {
      socket.reason = reason;
    };
    socket.handler = sockets.accept(socket, "/?gateway", (_, port) => {
      socket.port = port;
      port.onmessage = ({ data }) => {
        socket.received += data.byteLength ?? 0;
      };
    });
    socket.verdict = token && (await socket.port.admit(token, Date.now() + 3_600_000));
    return socket;
  };
}

test("a socket without a token is limited in time, data, attempts and number", async (t) => {
  const open = setUp(t);
  const large = await open();
  for (let count = 0; count < 40; count++) large.handler.message(new Uint8Array(1024));
  assert.deepEqual([large.received, large.reason], [32 << 10, "too much data arrived before a valid token"]);

  const guessing = await open();
  for (let count = 0; count < 9; count++) guessing.port.countAttempt();
  assert.match((await guessing.port.admit("alice", 1)).refusal, /closed/);
  assert.equal(guessing.reason, "too many refused tokens");

  const [valid, oldest, second, third] = [await open("alice"), await open(), await open(), await open()];
  assert.deepEqual([oldest.reason, second.reason], ["too many sockets are waiting to present a token", undefined]);
  t.mock.timers.tick(10_000);
  assert.deepEqual([third.reason, valid.reason], ["no valid token arrived in time", undefined]);
  t.mock.timers.tick(290_000);
  assert.equal(valid.reason, "no traffic for 300 s");
});

test("sockets are limited per subject and in total, and a closed one frees its share", async (t) => {
  const open = setUp(t);
  const [first, second] = [await open("alice"), await open("alice")];
  assert.match((await open("alice")).verdict.refusal, /raise tokens.maxConnections/);
  assert.equal((await open("bob")).verdict.refusal, undefined);
  assert.match((await open("carol")).verdict.refusal, /limit of 3 connections/);
  first.handler.close();
  assert.equal((await open("alice")).verdict.refusal, undefined);
  t.mock.timers.tick(15_000);
  assert.equal((await open("alice")).verdict.refusal, undefined, "dead sockets do not lock their subject out");
  assert.match(second.reason, /needs its place/);
});

test("a slow socket gets its output in order, and the slowest is closed at the limit", async (t) => {
  const open = setUp(t);
  const [slow, stuck] = [await open("alice"), await open("bob")];
  const output = Uint8Array.from({ length: 2 << 20 }, (_, index) => index % 251);
  stuck.port.postMessage(new ArrayBuffer(3 << 20));
  slow.port.postMessage(output.buffer);
  assert.deepEqual([stuck.reason, slow.reason], ["the client reads its responses too slowly", undefined]);
  for (let round = 0; round < 8; round++) {
    assert.equal(slow.bufferedAmount, 256 << 10);
    slow.bufferedAmount = 0;
    t.mock.timers.tick(250);
  }
  assert.ok(Buffer.concat(slow.sent).equals(output));
});

test("no message passes after the token has expired, even if the timer is late", async (t) => {
  const open = setUp(t);
  const [reader, writer] = [await open("alice"), await open("bob")];
  t.mock.method(Date, "now", () => 3_600_000);
  reader.port.postMessage(new ArrayBuffer(1));
  writer.handler.message(new Uint8Array(1));
  assert.deepEqual([reader.sent, writer.received], [[], 0]);
  assert.match(reader.reason, /the token has expired/);
});
