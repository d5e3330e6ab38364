//! The Rust client's handlers, shutdown, health and packaging. `native/tests/client.rs` tests its basic operations.

mod callbacks;
mod connections;
mod handlers;
mod lite;
mod outside;
mod priority;
mod shutdown;

use skylark::client::{Client, ClientConfig, Message, OutgoingMessage, StartFrom, config};
use skylark_tests::{Options, Server, TempDir};
use std::time::Duration;

/// A generous timeout that only a hang should reach.
const TIMEOUT: Duration = Duration::from_mins(1);

/// A server with the topics `jobs` and `results`, and a client of it.
struct Fixture {
    client: Client,
    server: Server,
    _dir: TempDir,
}

impl Fixture {
    async fn start(job_queues: u32) -> Self {
        Self::with_settings(job_queues, "").await
    }

    async fn with_settings(job_queues: u32, settings: &str) -> Self {
        let dir = TempDir::new();
        let file = dir.join("broker.conf");
        std::fs::write(&file, settings).expect("write the settings");
        let options = Options::default().with(&["--segment-size", "16M", "-c", &file.to_string_lossy()]);
        let server = Server::start(&dir, &options);
        server.create_topic("jobs", job_queues);
        server.create_topic("results", 1);
        let client = Client::connect_with(patient_config(&server.namesrv)).await.expect("connect");
        Self { client, server, _dir: dir }
    }

    async fn connect(&self, configure: impl FnOnce(&mut ClientConfig)) -> Client {
        let mut settings = patient_config(&self.server.namesrv);
        configure(&mut settings);
        Client::connect_with(settings).await.expect("connect")
    }

    /// Sends the jobs `0..count`, whose bodies are their numbers.
    async fn send_jobs(&self, count: usize) {
        let producer = self.client.producer("p").expect("a producer");
        for job in 0..count {
            producer.send(OutgoingMessage::new("jobs", job.to_string())).await.expect("send a job");
        }
    }

    async fn stored(&self, topic: &str) -> u64 {
        self.client.admin().topic_stats(topic).await.expect("topic stats").iter().map(|queue| queue.max).sum()
    }

    /// Returns the sum of the group's committed offsets in `jobs`.
    async fn committed(&self, group: &str) -> u64 {
        let progress = self.client.admin().consume_stats(group, Some("jobs")).await.expect("consume stats");
        progress.iter().map(|queue| queue.consumer).sum()
    }

    /// Returns the numbers in all messages of `results`, sorted.
    async fn results(&self) -> Vec<usize> {
        let mut reader =
            self.client.consumer("reader", "results").broadcast().from(StartFrom::First).start().expect("a consumer");
        let mut results = Vec::new();
        for _ in 0..self.stored("results").await {
            results.push(number(&timed(reader.next()).await.expect("a result")));
        }
        results.sort_unstable();
        results
    }
}

/// Returns a configuration whose timeouts a busy host does not reach.
fn patient_config(namesrv: &str) -> ClientConfig {
    ClientConfig { send_timeout: 30_000, request_timeout: 30_000, ..config(namesrv) }
}

fn number(message: &Message) -> usize {
    message.text().and_then(|text| text.parse().ok()).expect("the body is a number")
}

async fn timed<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, future).await.expect("timed out")
}

/// Polls `condition` every 10 ms until it holds.
async fn until(mut condition: impl AsyncFnMut() -> bool) {
    let mut interval = tokio::time::interval(Duration::from_millis(10));
    timed(async {
        while !condition().await {
            interval.tick().await;
        }
    })
    .await;
}

/// Drives `run` until `done` completes, and then drops it.
async fn run_until<T>(run: impl Future<Output: std::fmt::Debug>, done: impl Future<Output = T>) -> T {
    tokio::select! {
        result = run => panic!("run ended early: {result:?}"),
        output = timed(done) => output,
    }
}
