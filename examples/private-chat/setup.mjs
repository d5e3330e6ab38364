// Prepares Skylark for the example. In production an operator does this once, and the backend has no admin password.

import { randomBytes } from "node:crypto";
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { ConnectionError, connect } from "skylark-mq";
import { openCommands } from "skylark-mq/admin";
import { AUDIENCE, ISSUER } from "./tokens.mjs";

export const ROLE = "web-user";
const RETRY_MS = 250;

/**
 * Returns the secrets in Skylark's configuration file. The first call creates the file, with random secrets.
 *
 * @param {string} path
 */
export function loadSecrets(path) {
  if (!existsSync(path)) {
    const settings = [
      "authenticationEnabled=true",
      "authorizationEnabled=true",
      `initAuthenticationUser=${JSON.stringify({ username: "admin", password: randomSecret() })}`,
      `tokenSecret=${randomSecret()}`,
      `tokenIssuer=${ISSUER}`,
      `tokenAudience=${AUDIENCE}`,
      `tokenRole=${ROLE}`,
    ];
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, `${settings.join("\n")}\n`, { mode: 0o600 });
  }
  const text = readFileSync(path, "utf8");
  const [tokenSecret, adminPassword] = [/^tokenSecret=(\w+)/m, /"password":"(\w+)"/].map((key) => key.exec(text)?.[1]);
  if (!tokenSecret || !adminPassword) throw new Error(`${path} lacks its secrets; delete its directory and restart`);
  return { tokenSecret, adminPassword };
}

/**
 * Waits until Skylark runs, then creates the topics and the role unless they exist.
 *
 * @param {string} url
 * @param {string} adminPassword
 * @param {() => void} [onWait] Called if Skylark is not running yet.
 */
export async function provision(url, adminPassword, onWait = () => undefined) {
  const admin = { accessKey: "admin", secretKey: adminPassword };
  await waitForBroker(url, admin, onWait);
  const { operator } = await openCommands(url, admin);
  const { users } = await operator.listUsers();
  // The role is an ordinary user whose permissions apply to every token. Its password is never used.
  if (!users.some(({ user }) => user === ROLE)) await operator.createUser(ROLE, { password: randomSecret() });
  // biome-ignore lint/suspicious/noTemplateCurlyInString: Skylark replaces the placeholder with the token's user.
  await operator.grant(ROLE, ["Topic:inbox/${sub}"], ["Sub"]);
  await operator.grant(ROLE, ["Topic:inbox/*"], ["Pub"]);
  // biome-ignore lint/suspicious/noTemplateCurlyInString: The placeholder matches the rooms that the token names.
  await operator.grant(ROLE, ["Topic:rooms/${grant}"], ["Pub", "Sub"]);
  const attributes = { "message.type": "LITE", "reserve.time": "24" };
  for (const topic of ["inbox", "rooms"]) {
    await operator.applyTopic(await operator.planTopic(topic, { attributes }, { create: true }));
  }
}

/**
 * @param {string} url
 * @param {import("skylark-mq").ConnectOptions} admin
 * @param {() => void} onWait
 */
async function waitForBroker(url, admin, onWait) {
  for (let attempt = 0; ; attempt++) {
    try {
      const client = await connect(url, admin);
      const { brokers } = await client.admin.clusters().finally(() => client.close());
      if (brokers.length > 0) return;
    } catch (error) {
      if (!(error instanceof ConnectionError && error.retryable)) throw error;
      if (attempt === 0) onWait();
    }
    await delay(RETRY_MS);
  }
}

function randomSecret() {
  return randomBytes(32).toString("hex");
}
