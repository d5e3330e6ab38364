import { connect } from "skylark-mq";

const client = await connect("ws://127.0.0.1:9876/ws");
const topic = "emails";
await client.admin.createTopic(topic);

const producer = client.producer({ group: "signup" });
for (const body of ["ann@example.com", "no address"]) {
  await producer.send({ topic, body });
}

// After two retries, a job becomes a dead letter.
// Select the group on the map to see it.
client.worker(
  topic,
  (job) => {
    const attempt = job.reconsumeTimes + 1;
    console.log(`${job.text()}: attempt ${attempt}`);
    if (!job.text().includes("@")) throw new Error("invalid");
    if (attempt === 1) throw new Error("mail server busy");
    console.log(`${job.text()}: sent`);
  },
  {
    group: "mailer",
    retries: 2,
    backoff: (attempt) => attempt * 500,
    failed: (error) => console.warn(error),
  },
);
