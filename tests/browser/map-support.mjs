// Helpers for tests of the live map, and the check that must pass on both Skylark and Apache RocketMQ.

import assert from "node:assert/strict";
import { expectText } from "./groups-support.mjs";
import { createTopic } from "./operator-support.mjs";
import { requestRaw, waitFor } from "./support.mjs";

const REPORT_EDGE = 190_018;

/** Reports as an edge with one outbound topic, and returns the connection. */
export function reportEdge(broker, name, fields = {}) {
  const status = { state: "synced", lag: 0, ...fields };
  const topics = [{ direction: "out", source: "sales", destination: "sales", ...status }];
  const report = { name, version: "0.1.0", topicCount: 1, topics, ...status };
  return requestRaw(broker, REPORT_EDGE, {}, Buffer.from(JSON.stringify(report)));
}

/** Opens the map from the Overview, and checks a topic that has two queues on each broker and one consumer. */
export async function exploreTopic(page, { operator, client }) {
  await createTopic({ operator, client }, "mapped", 2);
  const consumer = client.consumer("mapped", { group: "mappers", from: "first" });
  try {
    await client.producer().send({ topic: "mapped", body: "x" });
    (await consumer.next()).value.ack();
    await waitFor("the retry topic", async () => (await client.admin.topics()).includes("%RETRY%mappers"));
    const inventory = async () => [
      (await client.admin.topics()).toSorted(),
      (await operator.listGroups()).groups.map(({ group }) => group),
    ];
    const before = await inventory();
    const { queues } = await operator.describeTopic("mapped");

    await page.getByTestId("open-map").click();
    await expectText(page.locator('[data-kind="namesrv"]'), /NameServer-1\s+\S+:\d+/);
    await page.locator('[data-role="master"]').first().waitFor();
    await page.getByTestId("map-topic").selectOption("mapped");
    const owned = queues.map((_, number) => `Queue-${number}\\s+Consumer-1`).join("\\s+");
    await expectText(page.locator('[data-kind="queue"]'), new RegExp(`^${owned}$`));
    await expectText(page.locator('[data-node^="consumer:"]'), /^Consumer-1\s+Q0, Q1/);
    const link = await page.locator('[data-kind="queue"]').last().getAttribute("href");
    assert.equal(link, `#place=topics&topic=mapped&broker=${queues.at(-1).queue.broker}&queue=1`);
    assert.deepEqual(await page.getByTestId("error").allInnerTexts(), []);
    assert.deepEqual(await inventory(), before);
  } finally {
    await consumer.close();
  }
}
