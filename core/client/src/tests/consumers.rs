//! Push consumers: assignment, start offsets, delivery, acks, commits and errors.

use skylark_core::record::{batch, sys_flag};

use super::*;

pub(super) fn subscribe(world: &mut World, options: SubscribeOptions) -> ConsumerId {
    let now = world.time();
    let consumer = world.client.subscribe(now, "g", "T", options).unwrap();
    world.run();
    consumer
}

pub(super) fn from_first() -> SubscribeOptions {
    SubscribeOptions { from: StartFrom::First, ..SubscribeOptions::default() }
}

pub(super) fn assigned(world: &World, consumer: ConsumerId) -> Vec<String> {
    world.client.assigned(consumer).map(ToString::to_string).collect()
}

#[test]
fn single_consumer_is_assigned_all_queues() {
    let mut world = World::new(&["a", "b"]).topic("T", 2);
    let consumer = subscribe(&mut world, SubscribeOptions::default());
    assert_eq!(assigned(&world, consumer), ["T/a/0", "T/a/1", "T/b/0", "T/b/1"]);
    world.put("b", "T", 1, "TAGS\u{1}x\u{2}KEYS\u{1}k1 k2\u{2}UNIQ_KEY\u{1}U\u{2}", "hello");
    let messages = world.delivered();
    assert_eq!(bodies(&messages), ["hello"]);
    let message = &messages[0];
    assert_eq!((message.tag(), message.message_id.as_str()), (Some("x"), "U"));
    assert_eq!(message.keys().collect::<Vec<_>>(), ["k1", "k2"]);
    assert_eq!((message.queue.to_string().as_str(), message.offset), ("T/b/1", 0));
}

#[test]
fn from_last_skips_old_messages_and_from_first_reads_all() {
    for (from, expected) in [(StartFrom::Last, &["new"][..]), (StartFrom::First, &["old", "new"][..])] {
        let mut world = World::new(&["a"]).topic("T", 1);
        world.put("a", "T", 0, "", "old");
        subscribe(&mut world, SubscribeOptions { from, ..SubscribeOptions::default() });
        world.put("a", "T", 0, "", "new");
        assert_eq!(bodies(&world.delivered()), expected);
    }
}

#[test]
fn reset_to_the_current_offset_is_an_error_only_if_repeated() {
    for (resets, is_error, remaining) in [(1, false, 0), (100, true, 98)] {
        let mut world = World::new(&["a"]).topic("T", 1);
        world.put("a", "T", 0, "", "one");
        world.cluster.resets_in_place = resets;
        subscribe(&mut world, from_first());
        assert_eq!(world.events.iter().any(|event| matches!(event, Event::ConsumerError { .. })), is_error);
        assert_eq!(world.cluster.resets_in_place, remaining, "the client must back off after a repeat");
        if !is_error {
            assert_eq!(bodies(&world.delivered()), ["one"]);
        }
    }
}

#[test]
fn from_last_reads_new_queue_from_its_start() {
    let mut world = World::new(&["a"]);
    subscribe(&mut world, SubscribeOptions::default());
    assert!(matches!(&world.events[0], Event::ConsumerError { error, .. } if error.kind == ErrorKind::NoRoute));
    // A producer creates the topic by sending to it, before the consumer has its route.
    world.cluster.topics.insert("T".to_owned(), 1);
    world.put("a", "T", 0, "", "first of all");
    world.advance(4_000);
    assert_eq!(bodies(&world.delivered()), ["first of all"]);
}

#[test]
fn refused_heartbeat_is_reported_and_consumer_recovers() {
    let mut world = World::new(&["a"]).topic("T", 1);
    world.cluster.refuses_heartbeats = true;
    world.put("a", "T", 0, "", "x");
    subscribe(&mut world, from_first());
    world.advance(10_000);
    let [Event::ConsumerError { error, .. }] = world.events.make_contiguous() else { panic!("{:?}", world.events) };
    assert!(error.kind == ErrorKind::Refused(Code::NO_PERMISSION) && error.to_string().contains("denied"), "{error}");
    world.cluster.refuses_heartbeats = false;
    world.advance(60_000);
    assert_eq!(bodies(&world.delivered()), ["x"]);
}

#[test]
fn start_offset_is_committed_immediately() {
    let mut world = World::new(&["a"]).topic("T", 1);
    world.put("a", "T", 0, "", "old");
    subscribe(&mut world, SubscribeOptions::default());
    assert_eq!(world.offset("g", "T", "a", 0), Some(1), "DEL-1");
}

#[test]
fn messages_sent_after_assignment_event_are_delivered() {
    let mut world = World::new(&["a"]).topic("T", 2);
    let now = world.time();
    world.client.subscribe(now, "g", "T", SubscribeOptions::default()).unwrap();
    let address = world.address("a");
    // Run the client only until it emits `Event::Assigned`, so that the messages are stored right after that event.
    loop {
        while let Some(event) = world.client.poll_event() {
            world.events.push_back(event);
        }
        if world.events.iter().any(|event| matches!(event, Event::Assigned { queues, .. } if queues.len() == 2)) {
            break;
        }
        world.step();
    }
    for queue in [0, 1] {
        world.cluster.store(&(address.clone(), "T".to_owned(), queue), "", b"new", 0);
    }
    world.run();
    assert_eq!(bodies(&world.delivered()), ["new", "new"]);
}

#[test]
fn consumer_resumes_from_committed_offset() {
    let mut world = World::new(&["a"]).topic("T", 1);
    for body in ["0", "1", "2"] {
        world.put("a", "T", 0, "", body);
    }
    let address = world.address("a");
    world.cluster.offsets.insert(("g".to_owned(), "T".to_owned(), address, 0), 2);
    subscribe(&mut world, from_first());
    assert_eq!(bodies(&world.delivered()), ["2"]);
}

#[test]
fn a_new_master_verifies_the_position_that_another_node_has_just_served() {
    let mut world = World::new(&["a"]).topic("T", 1);
    subscribe(&mut world, from_first());
    world.cluster.brokers[0].1 = "10.0.0.9:10911".into();
    world.advance(60_000);
    assert!(world.cluster.verifiers.contains("10.0.0.9:10911"));
}

#[test]
fn commit_stops_at_oldest_unacked_message() {
    let mut world = World::new(&["a"]).topic("T", 1);
    for body in ["0", "1", "2"] {
        world.put("a", "T", 0, "", body);
    }
    let consumer = subscribe(&mut world, from_first());
    let messages = world.delivered();
    world.ack(consumer, &messages[1]);
    world.ack(consumer, &messages[2]);
    world.advance(6_000);
    assert_eq!(world.offset("g", "T", "a", 0), Some(0), "DEL-4: message 0 is not acked");
    world.ack(consumer, &messages[0]);
    world.advance(5_000);
    assert_eq!(world.offset("g", "T", "a", 0), Some(3));
    let commits = world.count("commit T/0=3");
    world.advance(12_000);
    assert_eq!(world.count("commit T/0=3"), commits, "an unchanged offset is not committed again");
}

#[test]
fn duplicate_and_unknown_acks_are_ignored() {
    let mut world = World::new(&["a"]).topic("T", 1);
    world.put("a", "T", 0, "", "0");
    world.put("a", "T", 0, "", "1");
    let consumer = subscribe(&mut world, from_first());
    let messages = world.delivered();
    world.ack(consumer, &messages[0]);
    world.ack(consumer, &messages[0]);
    let now = world.time();
    let other = MessageQueue { id: 7, ..messages[1].queue.clone() };
    world.client.ack(now, consumer, &other, 1);
    world.client.ack(now, ConsumerId(99), &messages[1].queue, 1);
    world.client.ack(now, consumer, &messages[1].queue, 55);
    world.advance(6_000);
    assert_eq!(world.offset("g", "T", "a", 0), Some(1));
}

#[test]
fn revoked_queue_is_committed_and_later_acks_are_ignored() {
    let mut world = World::new(&["a"]).topic("T", 2);
    for body in ["0", "1"] {
        world.put("a", "T", 0, "", body);
    }
    let consumer = subscribe(&mut world, from_first());
    let messages = world.delivered();
    world.ack(consumer, &messages[0]);
    world.put("a", "T", 0, "", "never taken by the user");
    world.cluster.members.entry("g".to_owned()).or_default().insert("he".to_owned());
    // Another member joined, so the next periodic rebalance (after 20 s) revokes queue 0. Its handover times out.
    world.advance(55_000);
    assert_eq!(assigned(&world, consumer), ["T/a/1"]);
    assert_eq!(world.offset("g", "T", "a", 0), Some(1), "committed when the queue was released");
    world.ack(consumer, &messages[1]);
    world.advance(6_000);
    assert_eq!(world.offset("g", "T", "a", 0), Some(1), "the new owner's offset is not overwritten");
}

#[test]
fn client_filters_by_exact_tag() {
    let mut world = World::new(&["a"]).topic("T", 1);
    let consumer = subscribe(&mut world, SubscribeOptions { tags: "A || B".to_owned(), ..from_first() });
    // A real broker filters by tag hash, which can collide ("Aa" and "BB"). The fake broker does not filter at all.
    for (tag, body) in [("A", "1"), ("C", "2"), ("B", "3"), ("Aa", "4")] {
        world.put("a", "T", 0, &format!("TAGS\u{1}{tag}\u{2}"), body);
    }
    world.put("a", "T", 0, "", "no tag");
    let messages = world.delivered();
    assert_eq!(bodies(&messages), ["1", "3"]);
    for message in &messages {
        world.ack(consumer, message);
    }
    world.advance(6_000);
    assert_eq!(world.offset("g", "T", "a", 0), Some(5), "the offset advances past filtered messages");
}

#[test]
fn pulling_stops_at_prefetch_limit_and_resumes_on_ack() {
    let mut world = World::new(&["a"]).topic("T", 1);
    for i in 0..10 {
        world.put("a", "T", 0, "", &i.to_string());
    }
    let consumer = subscribe(&mut world, SubscribeOptions { prefetch: 3, ..from_first() });
    let messages = world.delivered();
    assert_eq!(bodies(&messages), ["0", "1", "2"]);
    world.advance(60_000);
    assert!(world.delivered().is_empty(), "SEC-10: the prefetch limit is respected");
    world.ack(consumer, &messages[0]);
    world.ack(consumer, &messages[1]);
    assert_eq!(bodies(&world.delivered()), ["3", "4"]);
}

#[test]
fn pulling_stops_at_max_span() {
    let mut world = World::new(&["a"]).topic("T", 1);
    for i in 0..3_000 {
        world.put("a", "T", 0, "", &i.to_string());
    }
    let consumer = subscribe(&mut world, SubscribeOptions { prefetch: 10_000, ..from_first() });
    let mut messages = world.delivered();
    let stuck = messages.remove(0);
    let mut highest = 0;
    while !messages.is_empty() {
        for message in messages {
            highest = message.offset;
            world.ack(consumer, &message);
        }
        messages = world.delivered();
    }
    assert!((2_000..=2_064).contains(&highest), "{highest}");
    world.ack(consumer, &stuck);
    assert!(!world.delivered().is_empty());
}

#[test]
fn pause_and_resume() {
    let mut world = World::new(&["a"]).topic("T", 1);
    let consumer = subscribe(&mut world, from_first());
    world.client.pause(world.time(), consumer);
    world.put("a", "T", 0, "", "in flight");
    let messages = world.delivered();
    assert_eq!(bodies(&messages), ["in flight"], "a pull that was already suspended still delivers");
    world.ack(consumer, &messages[0]);
    world.put("a", "T", 0, "", "later");
    world.advance(30_000);
    assert!(world.delivered().is_empty());
    let now = world.time();
    world.client.resume(now, consumer);
    world.run();
    assert_eq!(bodies(&world.delivered()), ["later"]);
}

#[test]
fn out_of_range_offset_is_corrected() {
    let mut world = World::new(&["a"]).topic("T", 1);
    for body in ["0", "1", "2", "3"] {
        world.put("a", "T", 0, "", body);
    }
    let address = world.address("a");
    world.cluster.min.insert((address.clone(), "T".to_owned(), 0), 2);
    subscribe(&mut world, from_first());
    assert_eq!(bodies(&world.delivered()), ["2", "3"]);
    // The committed offset is past the end of the queue, because the broker lost the tail of its log. The consumer must
    // still receive the next message.
    let mut world = World::new(&["a"]).topic("T", 1);
    world.put("a", "T", 0, "", "0");
    world.cluster.offsets.insert(("g".to_owned(), "T".to_owned(), address, 0), 50);
    subscribe(&mut world, from_first());
    world.put("a", "T", 0, "", "1");
    assert_eq!(bodies(&world.delivered()), ["1"]);
    assert_eq!(world.offset("g", "T", "a", 0), Some(1), "the corrected offset is committed immediately");
}

#[test]
fn lost_connection_is_reported_once_and_recovers() {
    let mut world = World::new(&["a"]).topic("T", 1);
    let consumer = subscribe(&mut world, from_first());
    let address = world.address("a");
    world.cluster.dead.insert(address.clone());
    world.disconnect(&address);
    world.advance(5_000);
    let errors = world.events.iter().filter(|event| matches!(event, Event::ConsumerError { .. })).count();
    assert_eq!(errors, 1, "reported once");
    world.cluster.dead.clear();
    world.put("a", "T", 0, "", "after");
    world.advance(20_000);
    assert_eq!(bodies(&world.delivered()), ["after"]);
    assert_eq!(assigned(&world, consumer), ["T/a/0"]);
    let last_heartbeat = world.cluster.log.iter().rposition(|entry| entry.summary == "beat").unwrap();
    assert!(
        world.cluster.log[last_heartbeat..].iter().any(|entry| entry.summary.starts_with("pull")),
        "pulling resumes after the heartbeat"
    );
}

#[test]
fn heartbeat_is_resent_if_broker_lost_subscription() {
    let mut world = World::new(&["a"]).topic("T", 1);
    world.put("a", "T", 0, "", "0");
    world.cluster.pull_refusals.push_back(Code::SUBSCRIPTION_NOT_EXIST);
    subscribe(&mut world, from_first());
    world.advance(1_000);
    assert_eq!(bodies(&world.delivered()), ["0"]);
    assert_eq!(world.count("beat"), 2);
    assert!(
        !world.events.iter().any(|e| matches!(e, Event::ConsumerError { .. })),
        "the first refusal is not reported"
    );
    world.cluster.pull_refusals.extend([Code::SUBSCRIPTION_NOT_LATEST; 2]);
    world.put("a", "T", 0, "", "1");
    world.advance(3_000);
    assert!(world.events.iter().any(|e| matches!(e, Event::ConsumerError { .. })), "a repeated refusal is reported");
}

#[test]
fn refused_pull_backs_off_and_refreshes_route() {
    let mut world = World::new(&["a"]).topic("T", 1);
    world.put("a", "T", 0, "", "0");
    world.cluster.pull_refusals.extend([Code::FLOW_CONTROL, Code::NO_PERMISSION]);
    subscribe(&mut world, from_first());
    let routes = world.count("route T");
    world.advance(19);
    assert_eq!(world.cluster.pull_refusals.len(), 1);
    world.advance(1_500);
    assert_eq!(bodies(&world.delivered()), ["0"]);
    let reported = world.events.iter().find_map(|event| match event {
        Event::ConsumerError { error, .. } => Some(error.kind),
        _ => None,
    });
    assert_eq!(reported, Some(ErrorKind::Refused(Code::NO_PERMISSION)));
    assert_eq!(world.count("route T"), routes, "route refreshes are limited to one per second");
    world.cluster.pull_refusals.push_back(Code::SYSTEM_BUSY);
    world.put("a", "T", 0, "", "1");
    world.advance(1_500);
    assert_eq!(world.count("route T"), routes + 1, "a failed pull refreshes the route");
}

#[test]
fn nacked_message_is_sent_back_to_broker() {
    let mut world = World::new(&["a"]).topic("T", 1);
    world.cluster.send_back_code = Some(Code::SUCCESS);
    world.put("a", "T", 0, "", "0");
    let consumer = subscribe(&mut world, from_first());
    world.advance(5_000);
    world.cluster.topics.insert("%RETRY%g".to_owned(), 1);
    let messages = world.delivered();
    let now = world.time();
    world.client.nack(now, consumer, &messages[0].queue, 0);
    world.put("a", "%RETRY%g", 0, "RETRY_TOPIC\u{1}T\u{2}", "again");
    world.advance(6_000);
    assert_eq!(world.offset("g", "T", "a", 0), Some(1));
    assert_eq!(bodies(&world.delivered()), ["again"], "the retry topic's route is requested immediately");
}

#[test]
fn decompression_is_size_limited() {
    let mut config = ClientConfig::new([NAMESRV.to_owned()].into(), "me");
    config.max_decompressed = 1_000;
    let mut world = World::with(&["a"], config).topic("T", 1);
    let zip = |len: usize| miniz_oxide::deflate::compress_to_vec_zlib(&alloc::vec![b'x'; len], 6);
    for (flags, body) in [
        (0x1, zip(1_000)),
        (0x301, zip(10)),
        (0x1, zip(1_001)),
        (0x1, b"not zlib".to_vec()),
        (0x101, b"\x04\x22\x4d\x18\x60\x40\x82\x03\0\0\x80lz4\0\0\0\0".to_vec()),
        (0x201, b"\x28\xb5\x2f\xfd\x20\x04\x21\0\0zstd".to_vec()),
        (0x201, b"zstd".to_vec()),
    ] {
        world.put_flagged("a", "T", 0, "", &body, flags);
    }
    subscribe(&mut world, from_first());
    let messages = world.delivered();
    let results: Vec<_> = messages.iter().map(|m| m.body.as_ref().map(Vec::len).map_err(|error| error.why)).collect();
    assert_eq!(
        results,
        [
            Ok(1_000),
            Ok(10),
            Err(BodyErrorKind::TooLarge { max: 1_000 }),
            Err(BodyErrorKind::Corrupt),
            Ok(3),
            Ok(4),
            Err(BodyErrorKind::Corrupt)
        ],
        "SEC-9; no message is silently dropped"
    );
    assert_eq!(messages[6].body.as_ref().unwrap_err().raw, b"zstd");
}

#[test]
fn corrupt_message_is_reported_and_never_skipped() {
    let mut world = World::new(&["a"]).topic("T", 1);
    world.put("a", "T", 0, "", "0");
    world.put("a", "T", 0, "", "1");
    let key = (world.address("a"), "T".to_owned(), 0);
    let corrupted = &mut world.cluster.messages.get_mut(&key).unwrap()[1].1;
    let index = corrupted.len() / 2;
    corrupted[index] ^= 1;
    let consumer = subscribe(&mut world, from_first());
    let messages = world.delivered();
    assert_eq!(bodies(&messages), ["0"]);
    assert!(
        world
            .events
            .iter()
            .any(|e| matches!(e, Event::ConsumerError { error, .. } if error.kind == ErrorKind::Malformed))
    );
    world.ack(consumer, &messages[0]);
    world.advance(6_000);
    assert_eq!(world.offset("g", "T", "a", 0), Some(1));
    world.cluster.messages.get_mut(&key).unwrap()[1].1[index] ^= 1;
    world.advance(2_000);
    assert_eq!(bodies(&world.delivered()), ["1"], "DEL-1: the repaired message is delivered");
}

#[test]
fn inner_batch_is_delivered_atomically() {
    let mut packed = Vec::new();
    for (flag, body, properties) in [(1, "one", "TAGS\u{1}å\u{2}"), (2, "two", "UNIQ_KEY\u{1}K\u{2}")] {
        batch::write(&batch::BatchEntry { flag, body: body.as_bytes(), properties }, &mut packed);
    }
    let receive = |packed: &[u8]| {
        let mut world = World::new(&["a"]).topic("T", 1);
        world.put("a", "T", 0, "", "before");
        world.put_flagged("a", "T", 0, "", packed, sys_flag::NEED_UNWRAP | sys_flag::INNER_BATCH);
        // The batch holds two messages and so needs two offsets, but the fake broker assigns one offset per record.
        // This placeholder takes up the second offset.
        world.put("a", "T", 0, "", "placeholder");
        subscribe(&mut world, from_first());
        world.delivered()
    };
    let messages = receive(&packed);
    assert_eq!(bodies(&messages), ["before", "one", "two"]);
    let fields =
        messages[1..3].iter().map(|message| (message.offset, message.flag, message.tag(), &*message.message_id));
    assert!(fields.eq([(1, 1, Some("å"), &*messages[1].offset_message_id), (2, 2, None, "K")]));
    assert_eq!(bodies(&receive(&packed[..packed.len() - 1])), ["before"]);
}

#[test]
fn unsubscribe_commits_and_leaves_group() {
    let mut world = World::new(&["a"]).topic("T", 1);
    world.put("a", "T", 0, "", "0");
    world.put("a", "T", 0, "", "1");
    let consumer = subscribe(&mut world, from_first());
    let messages = world.delivered();
    world.ack(consumer, &messages[0]);
    let now = world.time();
    world.client.unsubscribe(now, consumer);
    assert!(!world.events.contains(&Event::Unsubscribed { consumer }), "not reported before the broker confirms");
    world.run();
    assert!(world.events.contains(&Event::Unsubscribed { consumer }));
    assert_eq!(world.offset("g", "T", "a", 0), Some(1));
    let address = world.address("a");
    assert_eq!(world.requests_to(&address).last(), Some(&"leave consumer g"));
    let log_len = world.cluster.log.len();
    world.put("a", "T", 0, "", "2");
    world.advance(25_000);
    assert!(world.delivered().is_empty());
    assert!(!world.cluster.log[log_len..].iter().any(|entry| entry.summary.starts_with("pull")));
}

#[test]
fn close_commits_offsets_and_disconnects() {
    let mut world = World::new(&["a", "b"]).topic("T", 2);
    let consumer = subscribe(&mut world, from_first());
    world.put("b", "T", 1, "", "0");
    let messages = world.delivered();
    world.ack(consumer, &messages[0]);
    let now = world.time();
    world.client.close(now);
    world.run();
    assert!(world.client.is_closed());
    assert_eq!(world.offset("g", "T", "b", 1), Some(1));
    assert_eq!(world.count("leave consumer g"), 2, "both brokers are notified");
    assert!(world.conns.is_empty());
}

#[test]
fn close_completes_when_broker_is_unresponsive() {
    let mut world = World::new(&["a"]).topic("T", 1);
    subscribe(&mut world, from_first());
    let address = world.address("a");
    world.cluster.silent.insert(address);
    let now = world.time();
    world.client.close(now);
    world.advance(5_000);
    assert!(world.client.is_closed());
    assert_eq!(world.events.back(), Some(&Event::Closed));
}

#[test]
fn consumers_of_one_group_share_membership() {
    let mut world = World::new(&["a"]).topic("T", 1).topic("U", 1);
    let t = subscribe(&mut world, from_first());
    let now = world.time();
    let u = world.client.subscribe(now, "g", "U", from_first()).unwrap();
    world.run();
    world.advance(2_000);
    world.put("a", "T", 0, "", "t");
    world.put("a", "U", 0, "", "u");
    let mut received = Vec::new();
    for event in &world.events {
        if let Event::Messages { consumer, batch, .. } = event {
            received.push((*consumer, batch[0].to_message().text().unwrap().to_owned()));
        }
    }
    assert_eq!(received, [(t, "t".to_owned()), (u, "u".to_owned())]);
    let now = world.time();
    let error = world.client.subscribe(now, "g", "U", from_first()).unwrap_err();
    assert!(error.to_string().contains("already"), "{error}");
    world.client.unsubscribe(now, u);
    world.run();
    assert_eq!(world.count("leave consumer g"), 0, "the group still has a consumer");
    world.delivered();
    world.put("a", "T", 0, "", "more");
    assert_eq!(bodies(&world.delivered()), ["more"]);
}

#[test]
fn invalid_subscriptions_are_rejected() {
    let mut world = World::new(&["a"]);
    let now = world.time();
    for (group, topic, options) in [
        ("", "T", from_first()),
        ("g", "a b", from_first()),
        ("DEFAULT_CONSUMER", "T", from_first()),
        ("g", "T", SubscribeOptions { prefetch: 0, ..from_first() }),
        ("g", "T", SubscribeOptions { batch: 2_000, ..from_first() }),
    ] {
        let error = world.client.subscribe(now, group, topic, options).unwrap_err();
        assert_eq!(error.kind, ErrorKind::Usage, "{error}");
    }
}
