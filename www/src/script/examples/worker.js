import { connect } from "skylark-mq";

const client = await connect("ws://127.0.0.1:9876/ws");
const topic = "emails";
await client.admin.createTopic(topic);

const producer = client.producer({ group: "signup" });
const names = ["ann", "bo", "cy", "di", "ed", "flo", "gus"];
const addresses = names.map((name) => `${name}@example.com`);
for (const body of [...addresses, "no address"]) {
  await producer.send({ topic, body });
}

function sendEmail(job) {
  const to = job.text();
  // An invalid job becomes a dead letter at once.
  // "Needs attention" reports it until you dismiss it.
  // zh: 无效的任务会立即成为死信。
  // zh: 在你忽略它之前，它会一直显示在“待处理”中。
  if (!to.includes("@")) {
    console.log(`${to}: moved to the dead-letter queue`);
    return job.nack({ invalid: true, error: "invalid address" });
  }
  if (to.startsWith("ann") && job.reconsumeTimes === 0) {
    throw new Error("mail server busy");
  }
  console.log(`${to}: sent in attempt ${job.reconsumeTimes + 1}`);
}

// A job that throws is retried twice, and then it
// becomes a dead letter too.
// zh: 抛出异常的任务会重试两次，仍然失败则同样成为死信。
client.worker(topic, sendEmail, {
  group: "mailer",
  retries: 2,
  backoff: (attempt) => attempt * 500,
  failed: (error, job) => console.log(`${job.text()}: ${error}`),
});
