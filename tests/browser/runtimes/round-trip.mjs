// The scenario that runs in every runtime.

/**
 * Sends a message to `topic`, consumes it and returns its body.
 *
 * @param {import("skylark-mq").Client} client
 * @param {string} topic
 * @returns {Promise<string | undefined>}
 */
export async function roundTrip(client, topic) {
  await client.producer().send({ topic, body: `hello from ${topic} ✓` });
  const consumer = client.consumer(topic, { group: topic, from: "first" });
  const { value: message } = await consumer.next();
  message?.ack();
  await consumer.close();
  return message?.text();
}
