// Tokens, options and consumers for the tests of `skylark-mq/server` and `skylark-mq/cloudflare`.

import { createHmac, generateKeyPairSync, sign } from "node:crypto";

export const SECRET = "0123456789abcdef0123456789abcdef";
const ISSUER = "https://id.example";

/** Options that let token holders do anything with topics, at any rate. */
export const OPEN_ACCESS = {
  tokens: {
    secret: SECRET,
    policies: [
      { resource: "Topic:*", actions: ["All"] },
      { resource: "Group:*", actions: ["All"] },
      { resource: "Cluster:*", actions: ["All"] },
    ],
  },
  settings: { subjectBytesPerSecond: 0, subjectMessagesPerSecond: 0 },
};

/**
 * Returns an HS256 token.
 *
 * @param {string} sub
 * @param {number} [seconds] The token's lifetime.
 * @param {object} [claims]
 */
export function tokenFor(sub, seconds = 600, claims = {}) {
  const signed = encode({ alg: "HS256" }, { iss: ISSUER, sub, exp: Date.now() / 1000 + seconds, ...claims });
  return `${signed}.${createHmac("sha256", SECRET).update(signed).digest("base64url")}`;
}

/** Returns a key set, and a token for each of its keys whose subject is the name of the key's algorithm. */
export function publicKeyTokens() {
  const pairs = Object.entries({
    RS256: generateKeyPairSync("rsa", { modulusLength: 2048 }),
    ES256: generateKeyPairSync("ec", { namedCurve: "P-256" }),
    EdDSA: generateKeyPairSync("ed25519"),
  });
  const tokens = pairs.map(([alg, { privateKey: key }]) => {
    const signed = encode({ alg }, { iss: ISSUER, sub: alg, exp: Date.now() / 1000 + 600 });
    const signature = sign(alg === "EdDSA" ? null : "sha256", Buffer.from(signed), { key, dsaEncoding: "ieee-p1363" });
    return `${signed}.${signature.toString("base64url")}`;
  });
  return {
    issuer: ISSUER,
    jwks: { keys: pairs.map(([, { publicKey }]) => publicKey.export({ format: "jwk" })) },
    tokens,
  };
}

/** @type {(...parts: object[]) => string} */
function encode(...parts) {
  return parts.map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
}

/**
 * Reads `count` messages of a topic from its start, or all that it has, and returns the results of `map`.
 *
 * @template T
 * @param {import("skylark-mq").Client} client
 * @param {string} topic
 * @param {(message: import("skylark-mq").Message) => T} map
 * @param {number} [count]
 * @returns {Promise<T[]>}
 */
export async function read(client, topic, map, count) {
  const queues = count === undefined ? await client.admin.topicStats(topic) : [];
  const total = count ?? queues.reduce((sum, queue) => sum + Number(queue.max - queue.min), 0);
  const results = [];
  for await (const message of client.consumer(topic, { group: `g${crypto.randomUUID()}`, from: "first" })) {
    if (results.push(map(message)) === total) break;
  }
  return results;
}
