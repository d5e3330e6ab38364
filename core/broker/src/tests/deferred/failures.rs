//! Tests for invalid deferred messages, and for deferred delivery during storage failures and backlogs.

use super::*;

#[test]
fn invalid_timer_message_is_refused_with_reason() {
    let mut node = RestartableBroker::new();
    let cases: [&[(&str, &str)]; 4] = [
        &[("TIMER_DELAY_SEC", "soon")],
        &[("TIMER_DELAY_SEC", "9223372036854775807")],
        &[("TIMER_DELAY_SEC", "259201")],
        &[("TIMER_DELIVER_MS", "1.5")],
    ];
    for properties in cases {
        let Reply::Refused(refusal) = node.send("x", properties) else { panic!("not refused: {properties:?}") };
        assert_eq!(refusal.code, Code::MESSAGE_ILLEGAL);
        assert!(refusal.remark.contains(": "), "{}", refusal.remark);
    }
    assert_eq!(node.broker.log.queues().topic_key(TIMER_TOPIC), None);
    for topic in [TIMER_TOPIC, SCHEDULE_TOPIC] {
        let call = Call::new(ConnId(1), 0);
        let _ = node.world.broker.handle_request(node.world.now, call, Request::Send(message(topic, "", b"x")));
        node.drain();
        assert!(matches!(node.pop_reply(), Some(Reply::Refused(_))), "{topic}");
    }
}

#[test]
fn failed_timer_file_writes_do_not_delay_delivery() {
    let mut node = RestartableBroker::new();
    node.fail_timer_writes = true;
    for n in 1..100 {
        node.send_at(n * 70);
    }
    node.run(5_000);
    node.fail_timer_writes = false;
    node.run(5_000);
    node.restart(Shutdown::Kill);
    node.run(5_000);
    let delivered = node.delivered();
    assert!(delivered.len() == 99 && delivered.values().all(|count| *count == 1), "{delivered:?}");
}

#[test]
fn broker_with_failed_store_does_not_busy_loop() {
    let mut node = RestartableBroker::new();
    node.send("1000", &[("DELAY", "1")]);
    node.send_at(1_500);
    node.run(1_600);
    node.world.broker.handle_store_completion(
        node.world.now,
        StoreCompletion::Stored { kind: StoreRequestKind::Flush, result: Err(StoreError::Full) },
    );
    node.run(20_000);
}

#[test]
fn delivery_pauses_while_disk_is_full() {
    // STO-1: a full disk refuses deferred deliveries as well as sends.
    let mut node = RestartableBroker::new();
    node.send("1000", &[("DELAY", "1")]);
    node.send_at(1_500);
    node.broker.log.set_full(true);
    node.run(5_000);
    assert_eq!(node.records("T"), []);
    node.broker.log.set_full(false);
    node.run(1_000);
    assert_eq!(node.delivered().into_iter().collect::<Vec<_>>(), [(1_000, 1), (1_500, 1)]);
}

#[test]
fn one_levels_backlog_does_not_starve_others() {
    let mut node = RestartableBroker::new();
    for _ in 0..2_000 {
        node.send("1000", &[("DELAY", "1")]);
    }
    node.send("5000", &[("DELAY", "2")]);
    node.send_at(1_500);
    node.advance_to(node.now.mono.plus_ms(5_000));
    node.run(0);
    let bodies: Vec<String> = node.records("T").into_iter().map(|(body, ..)| body).collect();
    assert_eq!(bodies.len(), 2_002);
    for late in ["5000", "1500"] {
        assert!(bodies.iter().position(|body| body == late).is_some_and(|index| index < 200), "{late}");
    }
}

#[test]
fn entry_pointing_to_wrong_record_is_skipped() {
    // DEL-2, DEL-3: the delivered copy of a delayed message keeps its `REAL_TOPIC` property, so it looks like a pending
    // one. Add a corrupt ConsumeQueue entry to the schedule topic that points to this copy. The broker must not deliver
    // the message again.
    let mut node = RestartableBroker::new();
    node.send("1000", &[("DELAY", "1")]);
    node.run(2_000);
    let (schedule, real) =
        [SCHEDULE_TOPIC, "T"].map(|name| node.broker.log.queues().topic_key(name).expect("topic exists")).into();
    let mut units = Vec::new();
    node.broker.log.queues().read(real, 0, 0, 1, &mut units).expect("cached");
    assert!(node.broker.log.queues_mut().push(schedule, 0, 1, units[0]));
    node.run(20_000);
    assert_eq!(node.records("T").len(), 1);
}
