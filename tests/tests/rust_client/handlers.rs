//! `Consumer::run`, the consumer as a stream, and the producer and admin calls that workers use with them.

use super::{Fixture, number, run_until, timed, until};
use futures::StreamExt;
use skylark::client::{CancelReason, ErrorKind, HandlerFailure, OutgoingMessage, RunOptions, SendOptions, StartFrom};
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{Barrier, Semaphore, mpsc};

#[tokio::test]
async fn run_uses_exactly_the_given_concurrency() {
    let fixture = Fixture::start(2).await;
    fixture.send_jobs(12).await;
    let consumer = fixture.client.consumer("g", "jobs").from(StartFrom::First).start().expect("a consumer");
    let invalid = consumer.run_with(RunOptions::default().concurrency(0), |_, _| async { Ok(()) }).await;
    assert_eq!(invalid.expect_err("no handler could run").kind, ErrorKind::Usage);

    let (finished, mut counts) = mpsc::unbounded_channel();
    let running = Arc::new(AtomicUsize::new(0));
    let barrier = Arc::new(Barrier::new(4));
    let run = consumer.run_with(RunOptions::default().concurrency(4), move |_, _| {
        let running = running.clone();
        let barrier = barrier.clone();
        let finished = finished.clone();
        async move {
            let count = running.fetch_add(1, Ordering::SeqCst) + 1;
            barrier.wait().await;
            running.fetch_sub(1, Ordering::SeqCst);
            Ok(finished.send(count)?)
        }
    });
    run_until(run, async {
        for _ in 0..12 {
            assert!(counts.recv().await.expect("a count") <= 4);
        }
    })
    .await;
    timed(consumer.close()).await;
    assert_eq!(fixture.committed("g").await, 12);
}

#[tokio::test]
async fn error_panic_and_time_limit_each_fail_one_attempt_and_keep_the_order() {
    let fixture = Fixture::start(1).await;
    fixture.send_jobs(2).await;
    let consumer = fixture.client.consumer("g", "jobs").from(StartFrom::First).ordered().start().expect("a consumer");
    let (log, mut lines) = mpsc::unbounded_channel();
    let failures = log.clone();
    let options = RunOptions::default().concurrency(4).time_limit(Duration::from_millis(100));
    let options = options.retry_delay(Duration::from_millis(10)).on_failure(move |job, failure| {
        failures.send(format!("{} failed: {failure}", number(job))).expect("the test is running");
    });
    let run = consumer.run_with(options, move |job, cancellation| {
        let log = log.clone();
        async move {
            match (number(&job), job.reconsume_times) {
                (0, 0) => Err("the database is down".into()),
                (0, 1) => panic!("a bug"),
                // The `Ok` of a canceled handler must not ack its message.
                (0, 2) => Ok(log.send(format!("saw {:?}", cancellation.canceled().await))?),
                (0, 3) => pending().await,
                (job, attempts) => Ok(log.send(format!("{job} done after {attempts} failures"))?),
            }
        }
    });
    run_until(run, async {
        for expected in [
            "0 failed: the database is down",
            "0 failed: the handler panicked: a bug",
            "saw TimeLimit",
            "0 failed: the handler exceeded its time limit",
            "0 failed: the handler exceeded its time limit",
            "0 done after 4 failures",
            "1 done after 0 failures",
        ] {
            assert_eq!(lines.recv().await.as_deref(), Some(expected));
        }
    })
    .await;
}

#[tokio::test]
async fn handler_is_canceled_when_its_queue_is_lost() {
    let fixture = Fixture::start(2).await;
    let producer = fixture.client.producer("p").expect("a producer");
    producer.send_choosing(OutgoingMessage::new("jobs", "0"), |queues| &queues[1]).await.expect("send");
    let client = fixture.connect(|config| config.route_interval = 100).await;
    let consumer = client.consumer("g", "jobs").broadcast().from(StartFrom::First).start().expect("a consumer");
    let (started, mut cancellations) = mpsc::unbounded_channel();
    let (failed, mut failures) = mpsc::unbounded_channel();
    let options = RunOptions::default().on_failure(move |_, failure| {
        let _ = failed.send(matches!(failure, HandlerFailure::Canceled(CancelReason::QueueLost)));
    });
    let run = consumer.run_with(options, move |_, cancellation| {
        started.send(cancellation.clone()).expect("the test is running");
        async move { Err(cancellation.canceled().await.into()) }
    });
    run_until(run, async {
        let cancellation = cancellations.recv().await.expect("a handler");
        assert_eq!(cancellation.reason(), None);
        // The broker removes a queue only after it is consumed.
        fixture.server.connect().commit("other", "jobs", 1, 1);
        fixture.server.create_topic("jobs", 1);
        assert_eq!(cancellation.canceled().await, CancelReason::QueueLost);
        assert_eq!(failures.recv().await, Some(true));
    })
    .await;
}

#[tokio::test]
async fn joining_member_takes_over_buffered_messages_without_duplicates() {
    let fixture = Fixture::start(2).await;
    fixture.send_jobs(20).await;
    let (handled, mut jobs) = mpsc::unbounded_channel();
    let gate = Arc::new(Semaphore::new(0));
    let handler = |member: char| {
        let handled = handled.clone();
        let gate = gate.clone();
        move |job: skylark::client::Delivery, _| {
            handled.send((number(&job), member)).expect("the test is running");
            let gate = gate.clone();
            async move { Ok(gate.acquire().await.map(drop)?) }
        }
    };
    let first = fixture.connect(|config| config.client_id = "m".into()).await;
    let first = first.consumer("g", "jobs").from(StartFrom::First).start().expect("a consumer");
    let mut seen = Vec::new();
    run_until(first.run(handler('a')), async {
        seen.push(jobs.recv().await.expect("a job"));
        let mut probe = fixture.client.consumer("probe", "jobs").from(StartFrom::First).start().expect("a consumer");
        let busy_queue = loop {
            let job = probe.next().await.expect("a job");
            if number(&job) == seen[0].0 {
                break job.queue.id;
            }
        };
        // Queues are allocated in the order of client IDs. Give the second member the queue that has no running handler.
        let second = fixture.connect(|config| config.client_id = if busy_queue == 0 { "z" } else { "a" }.into()).await;
        let second = second.consumer("g", "jobs").from(StartFrom::First).start().expect("a consumer");
        run_until(second.run(handler('b')), async {
            seen.push(jobs.recv().await.expect("a job"));
            gate.add_permits(2);
            while seen.len() < 20 {
                seen.push(jobs.recv().await.expect("a job"));
            }
        })
        .await;
    })
    .await;
    assert_eq!(seen.iter().filter(|(_, member)| *member == 'b').count(), 10, "{seen:?}");
    seen.sort_unstable();
    assert!(seen.iter().map(|(job, _)| *job).eq(0..20), "{seen:?}");
}

#[tokio::test]
async fn stream_does_not_ack_messages_that_it_reads_ahead() {
    let fixture = Fixture::start(1).await;
    let mut consumer = fixture.client.consumer("g", "jobs").from(StartFrom::Last).start().expect("a consumer");
    // The consumer starts at the end of the queue, so only `ready` guarantees that it receives these jobs.
    timed(consumer.ready()).await.expect("joined");
    fixture.send_jobs(3).await;
    let mut jobs: Vec<_> = timed(consumer.by_ref().take(3).collect()).await;
    assert!(jobs.iter().map(|job| number(job)).eq(0..3));
    jobs.remove(0).ack();
    timed(consumer.close()).await;
    assert_eq!(fixture.committed("g").await, 1);
}

#[tokio::test]
async fn prefetch_bytes_limits_the_unacked_messages() {
    let fixture = Fixture::start(1).await;
    let consumer = || fixture.client.consumer("g", "jobs").from(StartFrom::First);
    assert_eq!(consumer().prefetch_bytes(0).start().expect_err("no message fits").kind, ErrorKind::Usage);
    let producer = fixture.client.producer("p").expect("a producer");
    for _ in 0..8 {
        producer.send(OutgoingMessage::new("jobs", vec![b'x'; 1 << 20]).compressed()).await.expect("send");
    }
    let mut consumer = consumer().prefetch_bytes(1).start().expect("a consumer");
    for offset in 0..8 {
        let job = timed(consumer.next()).await.expect("a job").hold();
        assert_eq!(job.offset, offset);
        assert!(futures::FutureExt::now_or_never(consumer.next()).is_none(), "the limit admits one message");
        job.ack();
    }
}

#[tokio::test]
async fn split_batch_stays_in_one_queue_and_honors_its_options() {
    let fixture = Fixture::start(4).await;
    let client = fixture.connect(|config| config.max_message_size = 2048).await;
    let producer = client.producer("p").expect("a producer");
    let batch = vec![OutgoingMessage::new("jobs", vec![b'x'; 600]); 12];
    let sent = producer.send_batch(&batch).await.expect("send");
    assert!(sent.iter().all(|result| result.queue == sent[0].queue), "{sent:?}");
    assert!(sent.iter().filter_map(|result| result.offset).eq(0..12));
    for queue in producer.queues("jobs").await.expect("queues") {
        let options = SendOptions { queue: Some(queue.clone()), ..SendOptions::default() };
        let sent = producer.send_batch_with(&batch, &options).await.expect("send");
        assert!(sent.len() == 12 && sent.iter().all(|result| result.queue == queue), "{sent:?}");
    }
}

#[tokio::test]
async fn idempotency_key_defaults_to_the_message_id() {
    let fixture = Fixture::start(1).await;
    let producer = fixture.client.producer("p").expect("a producer");
    producer.send(OutgoingMessage::new("jobs", "0").idempotency_key("order-7")).await.expect("send");
    let plain = producer.send(OutgoingMessage::new("jobs", "1")).await.expect("send");
    let mut consumer = fixture.client.consumer("g", "jobs").from(StartFrom::First).start().expect("a consumer");
    for key in ["order-7", &plain.message_id] {
        assert_eq!(timed(consumer.next()).await.expect("a job").idempotency_key(), key);
    }
}

#[tokio::test]
async fn admin_lists_the_groups_of_a_topic_and_their_members() {
    let fixture = Fixture::start(1).await;
    let client = fixture.connect(|config| config.client_id = "worker-1".into()).await;
    let consumer = client.consumer("g", "jobs").start().expect("a consumer");
    timed(consumer.ready()).await.expect("joined");
    let admin = fixture.client.admin();
    assert_eq!(admin.topic_groups("jobs").await.expect("groups"), ["g"]);
    assert_eq!(admin.group_members("g").await.expect("members").clients, ["worker-1"]);
    timed(client.close()).await;
    assert_eq!(consumer.ready().await.expect_err("the client is closed").kind, ErrorKind::Closed);
    until(async || admin.group_members("g").await.expect("members").clients.is_empty()).await;
}

#[tokio::test]
async fn worker_runs_earlier_jobs_and_retries_with_its_backoff() {
    let fixture = Fixture::start(2).await;
    fixture.send_jobs(3).await;
    let (log, mut attempts) = mpsc::unbounded_channel();
    let builder = fixture.client.worker("g", "jobs").concurrency(2).retries(1).backoff(|_, _| Duration::ZERO);
    let worker = builder.start(move |job, _| {
        log.send((number(&job), job.reconsume_times)).expect("the test is running");
        async move {
            match number(&job) {
                0 => return Err("declined".into()),
                1 => job.nack_invalid("no such user"),
                _ => {}
            }
            Ok(())
        }
    });
    let mut seen = Vec::new();
    while seen.len() < 4 {
        seen.extend(timed(attempts.recv()).await);
    }
    timed(worker.expect("a worker").close()).await;
    seen.sort_unstable();
    assert_eq!(seen, [(0, 0), (0, 1), (1, 0), (2, 0)]);
    assert_eq!(fixture.committed("g").await, 3);
}
