// A cluster that accepts tokens, and clients of `skylark-mq/http` that record what they receive.

import { execFile } from "node:child_process";
import { createHmac } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { createClient } from "../../target/npm/skylark-mq/http/index.js";
import { binary, folder, reserveAddress, serve, startServerIn, waitFor } from "./support.mjs";

export const SECRET = "0123456789abcdef".repeat(2);
export const CONFIG = `authenticationEnabled=true
authorizationEnabled=true
initAuthenticationUser={"username":"admin","password":"admin-secret"}
innerClientAuthenticationCredentials={"accessKey":"inner","secretKey":"inner-secret"}
tokenSecret=${SECRET}
tokenRole=web
`;

/**
 * @param {string} sub
 * @param {object} [claims]
 */
export function tokenOf(sub, claims) {
  const iat = Math.floor(Date.now() / 1000);
  const parts = [{ alg: "HS256" }, { sub, iat, exp: iat + 600, ...claims }];
  const signed = parts.map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  return `${signed}.${createHmac("sha256", SECRET).update(signed).digest("base64url")}`;
}

/**
 * Starts broker-a, which has a front door, and broker-b. Tokens may use all topics whose names start with `open`.
 *
 * @param {string[]} flags Flags for broker-a.
 */
export async function startBrokers(...flags) {
  const homes = [folder(), folder()];
  const config = join(homes[0].path, "skylark.conf");
  writeFileSync(config, CONFIG);
  const [namesrv, a, b, door] = await Promise.all([0, 1, 2, 3].map(reserveAddress));
  const doorFlags = ["--front-door", door, "--front-door-listen", door];
  const second = `broker --name broker-b --namesrv ${namesrv} --listen ${b} --config`.split(" ");
  const starts = [
    () => startServerIn(homes[0], namesrv, a, "--config", config, ...doorFlags, ...flags),
    () => serve(homes[1], [...second, config, "--dir", join(homes[1].path, "store")]),
  ];
  const servers = [await starts[0](), await starts[1]()];
  /** @param {string} command */
  const cli = (command) =>
    promisify(execFile)(binary(), `${command} -n ${namesrv} --access-key admin --secret-key admin-secret`.split(" "));
  await waitFor("broker-b", () => cli("topic create open-b --type LITE -b broker-b").catch(() => false));
  await cli("topic create open --type LITE -b broker-a");
  await cli("user create web --password unused-secret");
  await cli("user grant web --topic open* --actions pub,sub");
  return {
    url: `http://${namesrv}`,
    door: `http://${door}`,
    cli,
    /** @param {number} index */
    kill: (index) => servers[index].kill(),
    /** @param {number} index */
    async start(index) {
      servers[index] = await starts[index]();
    },
    stop: () => servers[1].stop().finally(servers[0].stop),
  };
}

/**
 * Returns a client that closes with the test. `errors` has what its `onError` received.
 *
 * @param {import("node:test").TestContext} t
 * @param {string} url
 * @param {import("skylark-mq/http").HttpClientOptions} [options]
 */
export function open(t, url, options) {
  const errors = [];
  const client = createClient(url, { token: () => tokenOf("alice"), onError: (it) => errors.push(it), ...options });
  t.after(client.close);
  return { ...client, errors };
}

/**
 * Subscribes, and records the events.
 *
 * @param {import("skylark-mq/http").HttpClient} client
 * @param {string} topic
 * @param {import("skylark-mq/http").SubscribeOptions} [options]
 */
export function follow(client, topic, options) {
  const [bodies, starts, ends] = [[], [], []];
  const handlers = { onStart: () => starts.push(true), onEnd: (error) => ends.push(error.code) };
  return {
    subscription: client.subscribe(topic, ({ body }) => bodies.push(body), { ...handlers, ...options }),
    started: (count = 1) => waitFor(`start ${count} of ${topic}`, () => starts.length >= count),
    received: (count) => waitFor(`${count} messages of ${topic}`, () => bodies.length >= count && bodies),
    ended: () => waitFor(`the end of ${topic}`, () => ends[0]),
  };
}
