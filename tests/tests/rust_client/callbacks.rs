//! Transaction checks and replies, which a broker sends back to a producer.

use super::{Fixture, TIMEOUT, run_until, timed, until};
use skylark::client::{Code, ErrorKind, OutgoingMessage, StartFrom};
use tokio::sync::mpsc;

const FREQUENT_CHECKS: &str = "transactionTimeOut=100\ntransactionCheckInterval=100\n";

#[tokio::test]
async fn check_does_not_roll_back_a_transaction_that_is_still_running() {
    let fixture = Fixture::with_settings(1, &format!("{FREQUENT_CHECKS}transactionCheckMax=1000\n")).await;
    let producer = fixture.client.producer("p").expect("a producer");
    let (checked, mut checks) = mpsc::unbounded_channel();
    producer.on_check(move |message| {
        let _ = checked.send(message.text().map(str::to_owned));
        Some(false)
    });
    let running = producer.begin(OutgoingMessage::new("results", "1")).await.expect("begin");
    // The broker checks transactions oldest first, so it has checked the running one before the dropped one.
    drop(producer.begin(OutgoingMessage::new("results", "2")).await.expect("begin"));
    assert_eq!(timed(checks.recv()).await.flatten().as_deref(), Some("2"));
    running.commit().await.expect("commit");
    assert_eq!(fixture.results().await, [1]);
}

#[tokio::test]
async fn commit_fails_after_the_broker_has_abandoned_the_transaction() {
    let fixture = Fixture::with_settings(1, &format!("{FREQUENT_CHECKS}transactionCheckMax=1\n")).await;
    let producer = fixture.client.producer("p").expect("a producer");
    let transaction = producer.begin(OutgoingMessage::new("results", "1")).await.expect("begin");
    let admin = fixture.client.admin();
    until(async || admin.topic_stats("TRANS_CHECK_MAX_TIME_TOPIC").await.is_ok_and(|queues| queues[0].max > 0)).await;
    let error = transaction.commit().await.expect_err("the message is not delivered");
    assert!(error.kind == ErrorKind::Refused(Code::SYSTEM_ERROR) && error.message.contains("ended already"), "{error}");
    assert_eq!(fixture.stored("results").await, 0);
}

#[tokio::test]
async fn reply_to_a_departed_requester_succeeds() {
    let fixture = Fixture::start(1).await;
    let mut consumer = fixture.client.consumer("g", "jobs").from(StartFrom::First).start().expect("a consumer");
    let requester = fixture.connect(|_| ()).await;
    let producer = requester.producer("p").expect("a producer");
    let request = run_until(producer.request(OutgoingMessage::new("jobs", "?"), TIMEOUT), consumer.next()).await;
    timed(requester.close()).await;
    request.expect("a request").reply("!").await.expect("an error would make a handler run again");
}
