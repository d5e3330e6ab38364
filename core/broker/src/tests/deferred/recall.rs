//! Tests that a confirmed recall of a timer message holds across restarts (DEL-5).

use super::*;

/// Recalls the timer message that is due at `T0 + at`.
fn recall(node: &mut RestartableBroker, at: i64) {
    let time = (T0 + at).to_string();
    let target = format!("T+{at}");
    let reply = node.send("recall", &[("TIMER_DELIVER_MS", &time), ("TIMER_DEL_UNIQKEY", &target)]);
    assert!(matches!(reply, Reply::Sent(_)), "{reply:?}");
}

#[test]
fn recall_holds_if_the_broker_is_killed_and_restarts_after_the_due_time() {
    // With a pause before the recalls, the timer files already contain the messages. Without one, they contain nothing.
    for pause_ms in [0, 2_000] {
        let mut node = RestartableBroker::new();
        let due = || (0..1_500).map(|n| 10_001 + 2 * n);
        due().for_each(|at| node.send_at(at));
        node.run(pause_ms);
        due().step_by(2).for_each(|at| recall(&mut node, at));
        node.now.wall = node.now.wall + 60_000;
        node.restart(Shutdown::Kill);
        node.run(5_000);
        assert!(node.delivered().into_keys().eq(due().skip(1).step_by(2)), "pause of {pause_ms} ms");
        assert!(node.broker.deferred.timer.is_empty());
    }
}

#[test]
fn recall_holds_if_the_broker_stops_within_the_second_of_the_due_time() {
    let mut node = RestartableBroker::new();
    node.send_at(5_800);
    node.send_at(5_900);
    recall(&mut node, 5_800);
    node.run(5_400);
    node.restart(Shutdown::Clean);
    node.run(5_000);
    assert_eq!(node.delivered().into_keys().collect::<Vec<_>>(), [5_900]);
    assert!(node.broker.deferred.timer.is_empty());
}

#[test]
fn recall_of_a_rolled_message_holds_after_days_of_downtime() {
    const DAY: i64 = 86_400_000;
    // After the longer pause, the message needs a roll, but its recall request does not.
    for pause_ms in [1_000, DAY * 3 / 4] {
        let mut node = RestartableBroker::new();
        let due = || (0..300).map(|n| DAY * 5 / 2 + 1 + 10 * n);
        due().for_each(|at| node.send_at(at));
        node.now.wall = node.now.wall + pause_ms;
        due().step_by(2).for_each(|at| recall(&mut node, at));
        node.run(2_000);
        node.now.wall = node.now.wall + 4 * DAY;
        node.restart(Shutdown::Kill);
        node.run(5_000);
        assert!(node.delivered().into_keys().eq(due().skip(1).step_by(2)), "pause of {pause_ms} ms");
        assert!(node.broker.deferred.timer.is_empty());
    }
}

#[test]
fn recall_holds_if_its_flush_completes_after_the_due_time() {
    let mut node = RestartableBroker::new();
    node.config.flush = FlushMode::Sync;
    node.restart(Shutdown::Clean);
    node.send_at(5_800);
    node.send_at(5_900);
    node.run(5_700);
    node.hold = |request| matches!(request, StoreRequest::Flush);
    let time = (T0 + 5_800).to_string();
    let text =
        properties::encode([("UNIQ_KEY", "recall"), ("TIMER_DELIVER_MS", &time), ("TIMER_DEL_UNIQKEY", "T+5800")]);
    assert!(node.request(Request::Send(message("T", &text, b"recall"))).is_none(), "the ack waits for the flush");
    node.run(300);
    node.hold = |_| false;
    for flush in core::mem::take(&mut node.held) {
        node.execute(flush);
    }
    node.run(5_000);
    assert_eq!(node.pop_reply().map(|reply| reply.code()), Some(Code::SUCCESS));
    assert_eq!(node.delivered().into_keys().collect::<Vec<_>>(), [5_900]);
    assert!(node.broker.deferred.timer.is_empty());
}
