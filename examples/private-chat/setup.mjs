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
 * Waits until Skylark runs, then applies skylark.json as `skylark apply` does.
 *
 * @param {string} url
 * @param {string} adminPassword
 * @param {() => void} [onWait] Called if Skylark is not running yet.
 */
export async function provision(url, adminPassword, onWait = () => undefined) {
  const admin = { accessKey: "admin", secretKey: adminPassword };
  await waitForBroker(url, admin, onWait);
  const { operator } = await openCommands(url, admin);
  await operator.apply(readFileSync(new URL("skylark.json", import.meta.url)));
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
