//! Processes jobs from a topic one at a time. A failed job is redelivered later.
//!
//! Start a server with `skylark up`, then run `cargo run --example workers`.

use std::time::Duration;

use skylark_client::{Client, ClientError, OutgoingMessage, StartFrom};

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    let client = Client::connect("127.0.0.1:9876").await?;
    let producer = client.producer("jobs-in")?;
    let jobs: Vec<_> = (0..5).map(|n| OutgoingMessage::new("jobs", format!("job {n}"))).collect();
    producer.send_batch(&jobs).await?;

    let mut consumer = client.consumer("workers", "jobs").from(StartFrom::First).start()?;
    let mut remaining = jobs.len();
    while remaining > 0 {
        let Some(job) = consumer.next().await else { break };
        if job.text() == Some("job 3") && job.reconsume_times == 0 {
            println!("{} failed and will be retried", job.text().unwrap_or_default());
            job.nack_after(Duration::from_secs(1));
        } else {
            println!("{} is done", job.text().unwrap_or_default());
            job.ack();
            remaining -= 1;
        }
    }
    client.close().await;
    Ok(())
}
