//! Graceful shutdown of consumers and clients.

use super::{Fixture, TIMEOUT, number, run_until, timed, until};
use futures::FutureExt;
use futures::future::join_all;
use skylark::client::{Allocation, CancelReason, Client, Consumer, ErrorKind, OutgoingMessage, RunOptions, StartFrom};
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};

/// Starts four handlers and drops the future of `run`. Each handler publishes its job to `results` once the returned
/// gate has a permit.
async fn start_four_handlers(client: &Client, consumer: &Consumer) -> Arc<Semaphore> {
    let gate = Arc::new(Semaphore::new(0));
    let producer = client.producer("out").expect("a producer");
    let (started, mut starts) = mpsc::unbounded_channel();
    let handlers_gate = gate.clone();
    let run = consumer.run_with(RunOptions::default().concurrency(4), move |job, _| {
        let gate = handlers_gate.clone();
        let producer = producer.clone();
        started.send(()).expect("only four handlers start");
        async move {
            drop(gate.acquire().await?);
            producer.send(OutgoingMessage::new("results", number(&job).to_string())).await?;
            Ok(())
        }
    });
    run_until(run, async {
        for _ in 0..4 {
            starts.recv().await;
        }
    })
    .await;
    gate
}

#[tokio::test]
async fn every_way_to_close_lets_running_handlers_send_and_commits_them() {
    for way in ["client", "consumer", "drop"] {
        let fixture = Fixture::start(1).await;
        fixture.send_jobs(10).await;
        let client = fixture.connect(|_| ()).await;
        let consumer = client.consumer("g", "jobs").from(StartFrom::First).retries(0).start().expect("a consumer");
        let gate = start_four_handlers(&client, &consumer).await;
        let mut close = pin!(async {
            match way {
                "client" => client.close().await,
                "consumer" => consumer.close().await,
                _ => {
                    drop((consumer, client));
                    until(async || fixture.committed("g").await > 0).await;
                }
            }
        });
        assert!(close.as_mut().now_or_never().is_none());
        let members = fixture.client.admin().group_members("g").await.expect("members");
        assert_eq!(members.clients.len(), 1, "{way}: the consumer stays in its group while handlers run");
        gate.add_permits(1);
        timed(close).await;
        assert_eq!(fixture.results().await, [0, 1, 2, 3], "{way}");
        assert_eq!(fixture.committed("g").await, 4, "{way}");
    }
}

#[tokio::test]
async fn handler_that_outlasts_the_timeout_is_canceled_without_using_up_a_retry() {
    for allocation in [Allocation::Average, Allocation::Pop] {
        let fixture = Fixture::start(1).await;
        fixture.send_jobs(3).await;
        let join = |client: &Client| {
            let builder = client.consumer("g", "jobs").from(StartFrom::First).allocation(allocation);
            builder.retries(0).start().expect("a consumer")
        };
        let client = fixture.connect(|_| ()).await;
        let consumer = join(&client);
        let (started, mut cancellations) = mpsc::unbounded_channel();
        let run = consumer.run(move |_, cancellation| {
            started.send(cancellation).expect("the test is running");
            pending()
        });
        let close = async {
            let cancellation = cancellations.recv().await.expect("a handler");
            // The second call shortens the first, as a second Ctrl-C would.
            tokio::join!(client.close_within(Duration::MAX), client.close_within(Duration::ZERO));
            assert_eq!(cancellation.reason(), Some(CancelReason::Shutdown));
        };
        timed(async { tokio::join!(run, close) }).await.0.expect("run ends when the client is closed");

        let mut successor = join(&fixture.client);
        let mut jobs = Vec::new();
        while jobs.len() < 3 {
            // Half of the invisible time, after which a popped message would return even without a release.
            let job = tokio::time::timeout(TIMEOUT / 2, successor.next()).await.expect("released").expect("a job");
            jobs.push(number(&job));
        }
        jobs.sort_unstable();
        assert_eq!(jobs, [0, 1, 2], "{allocation:?}");
    }
}

#[tokio::test]
async fn close_completes_sends_that_wait_for_capacity_and_refuses_later_ones() {
    let fixture = Fixture::start(1).await;
    let client = fixture
        .connect(|config| {
            config.max_sends = 1;
            config.max_message_size = 2048;
        })
        .await;
    let producer = client.producer("p").expect("a producer");
    let split_batch = vec![OutgoingMessage::new("jobs", vec![b'x'; 600]); 12];
    let sends = join_all((0..20).map(|_| producer.send(OutgoingMessage::new("jobs", "x"))));
    let (sent, batch, ()) =
        timed(async { tokio::join!(biased; sends, producer.send_batch(&split_batch), client.close()) }).await;
    assert!(sent.iter().all(Result::is_ok) && batch.is_ok(), "{sent:?} {batch:?}");
    assert_eq!(fixture.stored("jobs").await, 32);
    assert_eq!(producer.send(OutgoingMessage::new("jobs", "x")).await.expect_err("closed").kind, ErrorKind::Closed);
    assert_eq!(client.consumer("g", "jobs").start().expect_err("closed").kind, ErrorKind::Closed);
}

#[tokio::test]
async fn close_fails_a_request_that_waits_for_its_reply() {
    let fixture = Fixture::start(1).await;
    let client = fixture.connect(|_| ()).await;
    let producer = client.producer("p").expect("a producer");
    let request = producer.request(OutgoingMessage::new("jobs", "x"), 10 * TIMEOUT);
    let (reply, ()) = timed(async { tokio::join!(biased; request, client.close()) }).await;
    assert_eq!(reply.expect_err("no consumer replies").kind, ErrorKind::Closed);
}
