// Runs the same cases against the HTTP API of every host. The release tier adds the manual's other mounts.

import { test } from "node:test";
import { ACCESS_CASES } from "./conformance/access.mjs";
import { Api, KEYS } from "./conformance/api.mjs";
import { createHome, HOSTS } from "./conformance/hosts.mjs";
import { JOB_CASES } from "./conformance/jobs.mjs";
import { MESSAGE_CASES } from "./conformance/messages.mjs";
import { RESTART_CASES } from "./conformance/restarts.mjs";

const CASES = [...MESSAGE_CASES, ...JOB_CASES, ...ACCESS_CASES, ...RESTART_CASES];

for (const [hostName, { start, lacks = [] }] of Object.entries(HOSTS)) {
  test(hostName, { concurrency: true }, async (t) => {
    const [home, hasUsers] = [createHome(), !lacks.includes("users")];
    const server = { start: async () => Object.assign(server, await start(t, home)) };
    await server.start();
    await provision(server.operator, hasUsers);
    const running = [];
    for (const [index, testCase] of CASES.entries()) {
      const { name, needs = [], run } = testCase;
      if (needs.some((feature) => lacks.includes(feature))) continue;
      // Concurrent cases would move each other's virtual clock.
      if (server.advance || RESTART_CASES.includes(testCase)) await Promise.all(running);
      const runCase = (t) => run(new Api(t, server, `case-${index}`, hasUsers));
      running.push(t.test(`${hostName}: ${name}`, { timeout: 45_000 }, runCase));
    }
    await Promise.all(running);
  });
}

/**
 * @param {import("skylark-mq/admin").Operator} operator
 * @param {boolean} hasUsers
 */
async function provision(operator, hasUsers) {
  const create = async (topic, change) =>
    operator.applyTopic(await operator.planTopic(topic, change, { create: true }));
  await create("rooms", { attributes: { "message.type": "LITE" } });
  await Promise.all(["private", ...CASES.map((_, index) => `case-${index}`)].map((topic) => create(topic, {})));
  if (!hasUsers) return;
  await operator.createUser(KEYS.accessKey, { password: KEYS.secretKey });
  await operator.grant(KEYS.accessKey, ["Topic:case-*", "Topic:rooms"], ["Pub", "Sub", "Create"]);
  await operator.grant(KEYS.accessKey, ["Group:case-*"], ["Sub"]);
  await operator.createUser("web", { password: "unused-secret" });
  // biome-ignore lint/suspicious/noTemplateCurlyInString: The placeholder matches the rooms that the token names.
  await operator.grant("web", ["Topic:rooms/${grant}"], ["Pub", "Sub"]);
}
