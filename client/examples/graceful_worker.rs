//! A worker that processes up to eight jobs at a time and publishes their results. On SIGTERM or Ctrl-C, it finishes
//! the running jobs and leaves the others to the rest of its group.
//!
//! Start a server with `skylark up`, run `cargo run --example graceful_worker`, and send jobs with
//! `skylark produce jobs hello`. Set `NAMESRV_ADDR` to use another server.

use std::error::Error;
use std::time::Duration;

use skylark_client::{Client, OutgoingMessage, RunOptions, StartFrom};
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let namesrv = std::env::var("NAMESRV_ADDR").unwrap_or_else(|_| "127.0.0.1:9876".to_owned());
    let client = Client::connect(&namesrv).await?;
    let producer = client.producer("workers-out")?;
    let consumer = client.consumer("workers", "jobs").from(StartFrom::First).start()?;

    let options = RunOptions::default()
        .concurrency(8)
        .time_limit(Duration::from_mins(1))
        .on_failure(|job, failure| eprintln!("job {} failed: {failure}", job.message_id));
    let work = consumer.run_with(options, move |job, _cancellation| {
        let producer = producer.clone();
        async move {
            let input = job.text().ok_or("the job is not text")?;
            println!("started {input}");
            // This delay stands in for real work.
            tokio::time::sleep(Duration::from_millis(100)).await;
            let result = OutgoingMessage::new("results", input.to_uppercase());
            producer.send(result.idempotency_key(job.idempotency_key())).await?;
            Ok(())
        }
    });
    tokio::select! {
        result = work => result?,
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    client.close_within(Duration::from_secs(20)).await;
    Ok(())
}
