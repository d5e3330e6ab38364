// One worker of a pool. It copies each job to a result topic, and shuts down gracefully on SIGTERM.
// Usage: node worker.mjs PACKAGE_URL SERVER_URL TOPIC MODE

const [packageUrl, url, topic, mode] = process.argv.slice(2);
const { connect } = await import(packageUrl);

const client = await connect(url, { timeout: 20_000 });
const producer = client.producer();
const options = { group: topic, from: "first", retries: 0, ordered: mode === "ordered" };
const consumer = client.consumer(topic, mode === "pop" ? { ...options, allocate: "pop", prefetch: 8 } : options);
process.once("SIGTERM", () => void client.close());

await consumer.run(
  async (message) => {
    console.log("started");
    // Stands for the job's work. Different durations make the handlers finish out of order.
    await new Promise((resolve) => setTimeout(resolve, 10 + (Number(message.text()) % 7) * 15));
    await producer.send({ topic: `${topic}-done`, body: message.body });
  },
  { concurrency: 4 },
);
await client.closed;
