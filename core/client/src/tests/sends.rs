//! Sends: queue selection, retries, timeouts and limits.

use super::*;

fn send(world: &mut World, topic: &str, body: &str) -> SendId {
    let now = world.time();
    let id = world.client.send(now, "p", OutgoingMessage::new(topic, body), &SendOptions::default()).unwrap();
    world.run();
    id
}

#[test]
fn first_send_requests_route_then_heartbeats() {
    let mut world = World::new(&["a"]).topic("T", 1);
    let id = send(&mut world, "T", "hello");
    let result = world.sent(id).unwrap();
    assert_eq!(result[0].status, SendStatus::SendOk);
    assert_eq!(result[0].queue.to_string(), "T/a/0");
    assert_eq!(result[0].offset, Some(0));
    assert_eq!((result[0].message_id.len(), result[0].offset_message_id.len()), (32, 32));
    let trace: Vec<&str> = world.cluster.log.iter().map(|entry| entry.summary.as_str()).collect();
    assert_eq!(trace, ["route T", "beat", "send T/0"]);
    let id = send(&mut world, "T", "again");
    world.sent(id).unwrap();
    let after: Vec<&str> = world.cluster.log[3..].iter().map(|entry| entry.summary.as_str()).collect();
    assert_eq!(after, ["send T/0"], "the route is cached");
}

#[test]
fn queue_change_is_reported_for_sends_by_key() {
    let mut world = World::new(&["a"]).topic("T", 4);
    let send = |world: &mut World| {
        let now = world.time();
        let message = OutgoingMessage::new("T", "x").by("customer-7");
        let id = world.client.send(now, "p", message, &SendOptions::default()).unwrap();
        world.run();
        world.sent(id).unwrap()[0].queue.id
    };
    let reported_queue_counts = |world: &mut World| {
        let events = core::mem::take(&mut world.events).into_iter();
        let counts = events.filter_map(|event| match event {
            Event::Assigned { consumer: ConsumerId::KEYS, queues } => Some(queues.len()),
            _ => None,
        });
        counts.collect::<Vec<_>>()
    };
    // Java's `String.hashCode` of the key is -1581185528, which selects queue 0 of 4 and queue 6 of 7.
    assert_eq!([send(&mut world), send(&mut world)], [0, 0]);
    assert!(reported_queue_counts(&mut world).is_empty());
    world.cluster.topics.insert("T".to_owned(), 7);
    world.advance(31_000);
    assert_eq!([send(&mut world), send(&mut world)], [6, 6]);
    assert_eq!(reported_queue_counts(&mut world), [7], "reported once");
}

#[test]
fn broker_that_the_namesrv_omits_keeps_its_keys_for_a_while() {
    let mut world = World::new(&["a", "b"]).topic("T", 1);
    let send = |world: &mut World, key: &str| {
        let now = world.time();
        let message = OutgoingMessage::new("T", "x").by(key);
        let id = world.client.send(now, "p", message, &SendOptions::default()).unwrap();
        world.advance(4_000);
        world.sent(id).map_or("-".into(), |sent| sent[0].queue.broker.clone())
    };
    let brokers = |world: &mut World| ["0", "1"].map(|key| send(world, key)).concat();
    assert_eq!(brokers(&mut world), "ab");
    world.cluster.brokers.pop();
    world.advance(31_000);
    assert_eq!(brokers(&mut world), "a-");
    world.advance(120_000);
    assert_eq!(brokers(&mut world), "aa");
}

#[test]
fn sends_are_round_robin_across_brokers() {
    let mut world = World::new(&["a", "b"]).topic("T", 2);
    for _ in 0..8 {
        let id = send(&mut world, "T", "x");
        world.sent(id).unwrap();
    }
    for broker in ["a", "b"] {
        let address = world.address(broker);
        let mut sends = world.requests_to(&address);
        sends.sort_unstable();
        assert_eq!(sends, ["send T/0", "send T/0", "send T/1", "send T/1"], "each queue got two of eight");
    }
}

#[test]
fn first_queue_is_random() {
    let mut counts = [0; 4];
    for seed in 0..64 {
        let mut world = World::seeded(&["a"], seed).topic("T", 4);
        let id = send(&mut world, "T", "x");
        counts[world.sent(id).unwrap()[0].queue.id as usize] += 1;
    }
    assert!(counts.iter().all(|&count| count > 4), "{counts:?}");
}

#[test]
fn retryable_refusal_is_retried_on_another_broker() {
    for code in [1, 2, 14, 16, 17, 204, 205, 1500] {
        let mut world = World::new(&["a", "b"]).topic("T", 4);
        let a = world.address("a");
        let b = world.address("b");
        world.cluster.refusals.insert(a.clone(), [Code(code); 9].into());
        for _ in 0..8 {
            let id = send(&mut world, "T", "x");
            assert_eq!(&*world.sent(id).unwrap()[0].queue.broker, "b", "code {code}");
        }
        assert_eq!(world.requests_to(&b).len(), 8);
        assert!(!world.requests_to(&a).is_empty());
    }
}

#[test]
fn retry_waits_for_the_broker_that_may_have_the_message() {
    // This test covers guarantee DEL-18.
    for (key, down_ms, expected) in [(None, 1000, Some(true)), (None, 2500, Some(false)), (Some("k"), 3000, None)] {
        let mut world = World::new(&["a", "b"]).topic("T", 2);
        world.cluster.silent = [world.address("a"), world.address("b")].into();
        let message = key.into_iter().fold(OutgoingMessage::new("T", "x"), OutgoingMessage::dedup_key);
        let id = world.client.send(world.time(), "p", message, &SendOptions::default()).unwrap();
        world.run();
        let first = world.cluster.log.iter().find(|entry| entry.summary.starts_with("send")).unwrap().address.clone();
        world.cluster.silent = [].into();
        world.cluster.dead = [first.clone()].into();
        world.disconnect(&first);
        world.advance(down_ms);
        world.cluster.dead.clear();
        world.advance(3000);
        let is_same_broker = world.sent(id).ok().map(|sent| world.address(&sent[0].queue.broker) == first);
        assert_eq!(is_same_broker, expected, "{key:?}, down for {down_ms} ms");
    }
}

#[test]
fn dedup_key_selects_the_same_broker_in_every_client() {
    let brokers = |seed, names: &[&str]| {
        let mut world = World::seeded(names, seed).topic("T", 2);
        let broker = |key: u32| {
            let message = OutgoingMessage::new("T", "x").dedup_key(key.to_string());
            let id = world.client.send(world.time(), "p", message, &SendOptions::default()).unwrap();
            world.run();
            world.sent(id).unwrap()[0].queue.broker.to_string()
        };
        (0..90).map(broker).collect::<String>()
    };
    let two = brokers(1, &["a", "b"]);
    let three = brokers(2, &["c", "b", "a"]);
    assert!(two.chars().zip(three.chars()).all(|(before, after)| before == after || after == 'c'));
    assert!(["a", "b", "c"].iter().all(|name| three.matches(name).count() > 15), "{three}");
}

#[test]
fn send_that_is_not_flushed_or_replicated_fails_without_a_retry() {
    // This test covers guarantee DUR-3.
    for code in [Code::FLUSH_DISK_TIMEOUT, Code::FLUSH_SLAVE_TIMEOUT, Code::SLAVE_NOT_AVAILABLE] {
        let mut world = World::new(&["a"]).topic("T", 1);
        world.cluster.refusals.insert(world.address("a"), [code].into());
        let id = send(&mut world, "T", "x");
        let error = world.sent(id).unwrap_err();
        assert_eq!((error.kind, error.retryable()), (ErrorKind::Refused(code), true));
        // The npm package's outbox depends on this text.
        assert!(error.message.starts_with("broker 'a' stored a message for topic 'T', but can still lose it"));
        assert_eq!(world.count("send T/0"), 1);
    }
}

#[test]
fn non_retryable_refusal_fails_immediately() {
    let mut world = World::new(&["a", "b"]).topic("T", 1);
    for broker in ["a", "b"] {
        let address = world.address(broker);
        world.cluster.refusals.insert(address, [Code::MESSAGE_ILLEGAL].into());
    }
    let id = send(&mut world, "T", "x");
    let error = world.sent(id).unwrap_err();
    assert_eq!(error.kind, ErrorKind::Refused(Code::MESSAGE_ILLEGAL));
    assert_eq!((error.code(), error.name(), error.retryable()), (13, "MESSAGE_ILLEGAL", false));
    assert!(error.to_string().contains("injected"), "{error}");
    assert_eq!(world.count("send T/0"), 1);
}

#[test]
fn send_fails_after_three_attempts() {
    let mut world = World::new(&["a", "b"]).topic("T", 1);
    for broker in ["a", "b"] {
        let address = world.address(broker);
        world.cluster.refusals.insert(address, [Code::SYSTEM_BUSY; 9].into());
    }
    let id = send(&mut world, "T", "x");
    let error = world.sent(id).unwrap_err();
    assert_eq!(error.kind, ErrorKind::Refused(Code::SYSTEM_BUSY));
    assert!(error.to_string().contains("after 3 attempts"), "{error}");
    assert_eq!(world.count("send T/0"), 3);
    let order: Vec<&str> = world
        .cluster
        .log
        .iter()
        .filter(|entry| entry.summary.starts_with("send"))
        .map(|entry| entry.address.as_str())
        .collect();
    assert_ne!(order[0], order[1], "the second attempt avoids the first one's broker");
    assert_ne!(order[1], order[2], "the third attempt avoids the second one's broker");
}

#[test]
fn third_attempt_reaches_third_broker() {
    let mut attempts = Vec::new();
    for seed in 0..16 {
        let mut world = World::seeded(&["a", "b", "c"], seed).topic("T", 1);
        for broker in ["a", "b"] {
            let address = world.address(broker);
            world.cluster.refusals.insert(address, [Code::SYSTEM_BUSY; 9].into());
        }
        let id = send(&mut world, "T", "x");
        assert_eq!(&*world.sent(id).unwrap()[0].queue.broker, "c");
        attempts.push(world.count("send T/0"));
    }
    attempts.sort_unstable();
    // Only broker "c" accepts the send. The first queue is chosen at random, so a send takes one to three attempts.
    assert_eq!((attempts.first(), attempts.last()), (Some(&1), Some(&3)));
}

/// Returns the number of attempts that the error of a failed send reports.
fn attempts(code_name: &str, options: &SendOptions, message: OutgoingMessage, as_batch: bool) -> u32 {
    let mut world = World::new(&["a", "b"]);
    if code_name != "NOT_FOUND_TOPIC" {
        world = world.topic("T", 1);
    }
    for address in ["a", "b"].map(|broker| world.address(broker)) {
        match code_name {
            "CONNECT_BROKER" => drop(world.cluster.dead.insert(address)),
            "ACCESS_BROKER_TIMEOUT" => drop(world.cluster.silent.insert(address)),
            "NOT_FOUND_TOPIC" => {}
            _ => {
                let code = (1..3_000).map(Code).find(|code| code.name() == code_name).expect(code_name);
                world.cluster.refusals.insert(address, [code; 99].into());
            }
        }
    }
    let now = world.time();
    let id = if as_batch {
        world.client.send_batch(now, "p", &[message], options).unwrap()
    } else {
        world.client.send(now, "p", message, options).unwrap()
    };
    world.advance(4_000);
    let error = world.sent(id).unwrap_err();
    assert_eq!(error.name(), code_name, "{error}");
    if code_name == "NOT_FOUND_TOPIC" {
        return u32::try_from(world.count("send T/0")).unwrap();
    }
    let count = error.message.strip_prefix("after ").and_then(|rest| rest.split(' ').next());
    count.map_or(1, |count| count.parse().unwrap())
}

#[test]
fn attempt_counts_match_javascript_reference() {
    let page = include_str!("../../../../docs/reference/javascript.md").lines();
    let rows = page.skip_while(|line| !line.starts_with("| `codeName` | Attempts")).skip(2);
    let rows: Vec<Vec<&str>> =
        rows.take_while(|line| line.starts_with('|')).map(|row| row.split('|').map(str::trim).collect()).collect();
    assert_eq!(rows.len(), 7, "{rows:?}");
    for row in rows {
        let name = row[1].split('`').nth(1).expect("a code");
        let default_attempts = row[2];
        let fixed_queue_attempts = row[3];
        let matches_doc =
            |count: u32, documented: &str| documented.parse().map_or(count > 3, |documented: u32| count == documented);
        let message = || OutgoingMessage::new("T", "x");
        let default_options = SendOptions::default();
        for as_batch in [false, true] {
            let count = attempts(name, &default_options, message(), as_batch);
            assert!(matches_doc(count, default_attempts), "{name}: {count} times");
        }
        let queue = MessageQueue { topic: "T".into(), broker: "a".into(), id: 0 };
        let fixed = SendOptions { queue: Some(queue), ..SendOptions::default() };
        let count = attempts(name, &fixed, message(), false);
        assert!(matches_doc(count, fixed_queue_attempts), "{name} with a chosen queue: {count} times");
        let count = attempts(name, &default_options, message().by("key"), false);
        assert!(matches_doc(count, default_attempts), "{name} with a key: {count} times");
    }
}

#[test]
fn service_not_available_does_not_count_as_retry() {
    let mut world = World::new(&["a"]).topic("T", 1);
    let address = world.address("a");
    world.cluster.refusals.insert(address, [Code::SERVICE_NOT_AVAILABLE; 6].into());
    let id = send(&mut world, "T", "while another becomes the master");
    world.advance(2_000);
    world.sent(id).unwrap();
    assert_eq!(world.count("send T/0"), 7);
}

#[test]
fn send_timeout_covers_all_attempts() {
    let mut world = World::new(&["a", "b"]).topic("T", 1);
    for broker in ["a", "b"] {
        let address = world.address(broker);
        world.cluster.silent.insert(address);
    }
    let id = send(&mut world, "T", "x");
    world.advance(2_999);
    assert!(!world.is_sent(id));
    world.advance(1);
    let error = world.sent(id).unwrap_err();
    assert_eq!((error.kind, error.code()), (ErrorKind::Timeout, 10_002));
    assert!(error.retryable());
    assert_eq!(world.count("send T/0"), 1, "the first attempt used the whole timeout");
}

#[test]
fn send_fails_over_from_dead_broker() {
    let mut world = World::new(&["a", "b"]).topic("T", 1);
    let dead = world.address("a");
    world.cluster.dead.insert(dead);
    for _ in 0..6 {
        let id = send(&mut world, "T", "x");
        assert_eq!(&*world.sent(id).unwrap()[0].queue.broker, "b");
    }
}

#[test]
fn sends_survive_server_restart() {
    let mut world = World::new(&["a"]).topic("T", 1).topic("New", 1);
    let id = send(&mut world, "T", "x");
    world.sent(id).unwrap();
    let servers = [world.address("a"), NAMESRV.to_owned()];
    world.cluster.silent.extend(servers.clone());
    let interrupted = send(&mut world, "T", "in flight during the restart");
    world.cluster.silent.clear();
    world.cluster.dead.extend(servers.clone());
    for server in &servers {
        world.disconnect(server);
    }
    let queue = MessageQueue { topic: "T".into(), broker: "a".into(), id: 0 };
    let mut ids = Vec::from([interrupted, send(&mut world, "T", "known topic"), send(&mut world, "New", "new topic")]);
    for options in [
        SendOptions { retries: Some(0), ..SendOptions::default() },
        SendOptions { oneway: true, ..SendOptions::default() },
    ] {
        let now = world.time();
        ids.push(world.client.send(now, "p", OutgoingMessage::new("T", "x"), &options).unwrap());
    }
    // A send to a specific queue is not retried, because later sends could overtake it during the backoff (ORD-2).
    let now = world.time();
    let options = SendOptions { queue: Some(queue), ..SendOptions::default() };
    let in_order = world.client.send(now, "p", OutgoingMessage::new("T", "x"), &options).unwrap();
    world.advance(2_000);
    assert!(!ids.iter().any(|id| world.is_sent(*id)));
    assert_eq!(world.sent(in_order).unwrap_err().kind, ErrorKind::Connect);
    world.cluster.dead.clear();
    world.advance(300);
    for id in ids {
        world.sent(id).unwrap();
    }
    assert_eq!((world.count("send T/0"), world.count("send New/0")), (1 + 2 + 3, 1), "only one message was sent twice");
}

#[test]
fn failing_sends_share_one_backoff() {
    let mut world = World::new(&["a"]).topic("T", 1);
    let id = send(&mut world, "T", "x");
    world.sent(id).unwrap();
    let address = world.address("a");
    world.cluster.dead.insert(address.clone());
    world.disconnect(&address);
    let ids: Vec<SendId> = (0..100).map(|_| send(&mut world, "T", "x")).collect();
    let dials = world.dials;
    world.advance(3_000);
    assert!((10..=30).contains(&(world.dials - dials)), "{} dials", world.dials - dials);
    for id in ids {
        let error = world.sent(id).unwrap_err();
        assert_eq!(error.kind, ErrorKind::Connect);
        assert!(error.to_string().starts_with("after "), "{error}");
    }
}

#[test]
fn failed_sends_refresh_route_at_most_once_per_second() {
    let mut world = World::new(&["a"]).topic("T", 1);
    let id = send(&mut world, "T", "x");
    world.sent(id).unwrap();
    let address = world.address("a");
    world.cluster.refusals.insert(address, [Code::SYSTEM_BUSY; 100].into());
    let before = world.count("route T");
    world.advance(2_000);
    for _ in 0..5 {
        send(&mut world, "T", "x");
        world.advance(100);
    }
    assert_eq!(world.count("route T"), before + 1);
    world.advance(600);
    send(&mut world, "T", "x");
    assert_eq!(world.count("route T"), before + 2);
}

#[test]
fn routes_in_use_are_refreshed_every_thirty_seconds() {
    let mut world = World::new(&["a"]).topic("T", 1);
    let id = send(&mut world, "T", "x");
    world.sent(id).unwrap();
    assert_eq!(world.count("route T"), 1);
    world.advance(90_000);
    assert_eq!(world.count("route T"), 4);
    assert_eq!(world.count("beat"), 1 + 3, "one heartbeat on connect, then one every 30 s");
}

#[test]
fn unknown_topic_uses_default_topic_route() {
    let mut world = World::new(&["a"]).topic("TBW102", 8);
    for _ in 0..8 {
        let id = send(&mut world, "New", "x");
        assert!(world.sent(id).unwrap()[0].queue.id < 4, "at most four queues");
    }
    let trace: Vec<&str> = world.cluster.log.iter().take(3).map(|entry| entry.summary.as_str()).collect();
    assert_eq!(trace, ["route New", "route TBW102", "route New"]);
    assert_eq!(world.count("route New"), 2, "later sends use the cached route");
}

#[test]
fn unknown_topic_without_auto_create_fails_with_no_route() {
    let mut world = World::new(&["a"]);
    let id = send(&mut world, "New", "x");
    let error = world.sent(id).unwrap_err();
    assert_eq!((error.kind, error.code()), (ErrorKind::NoRoute, 10_005));
    assert!(error.to_string().contains("'New'") && error.to_string().contains("create the topic"), "{error}");
    // Once the topic exists, the next send succeeds.
    world.cluster.topics.insert("New".to_owned(), 1);
    let id = send(&mut world, "New", "x");
    world.sent(id).unwrap();
}

#[test]
fn client_fails_over_to_next_nameserver() {
    let names = ["10.0.1.1:9876", "10.0.1.2:9876", "10.0.1.3:9876"];
    let config = ClientConfig::new(names.map(ToOwned::to_owned).into(), "me");
    let mut world = World::with(&["a"], config).topic("T", 1);
    let id = send(&mut world, "T", "x");
    world.sent(id).unwrap();
    let used = world.cluster.log[0].address.clone();
    // The client keeps using the same NameServer as long as that server responds.
    world.advance(31_000);
    let queried: BTreeSet<String> =
        world.cluster.log.iter().filter(|h| h.summary == "route T").map(|h| h.address.clone()).collect();
    assert_eq!(queried, [used.clone()].into());
    world.cluster.dead.insert(used.clone());
    world.disconnect(&used);
    let id = send(&mut world, "TBW102", "x");
    assert_eq!(world.sent(id).unwrap_err().kind, ErrorKind::NoRoute, "another NameServer responded");
    // If no NameServer is reachable, the error reports that.
    world.cluster.dead.extend(names.map(ToOwned::to_owned));
    for name in names {
        world.disconnect(name);
    }
    let id = send(&mut world, "Other", "x");
    world.advance(3_000);
    let error = world.sent(id).unwrap_err();
    assert_eq!((error.kind, error.code()), (ErrorKind::NoNameServer, 10_004));
    assert!(error.to_string().contains("connection refused"), "{error}");
}

#[test]
fn send_to_fixed_queue_is_not_retried() {
    let mut world = World::new(&["a", "b"]).topic("T", 2);
    let address = world.address("b");
    world.cluster.refusals.insert(address.clone(), [Code::SYSTEM_BUSY].into());
    let queue = MessageQueue { topic: "T".into(), broker: "b".into(), id: 1 };
    let options = SendOptions { queue: Some(queue.clone()), ..SendOptions::default() };
    let now = world.time();
    let id = world.client.send(now, "p", OutgoingMessage::new("T", "x"), &options).unwrap();
    world.run();
    assert_eq!(world.sent(id).unwrap_err().kind, ErrorKind::Refused(Code::SYSTEM_BUSY));
    let now = world.time();
    let id = world.client.send(now, "p", OutgoingMessage::new("T", "x"), &options).unwrap();
    world.run();
    assert_eq!(world.sent(id).unwrap()[0].queue, queue);
    assert_eq!(world.requests_to(&address), ["send T/1", "send T/1"]);
    let missing = MessageQueue { broker: "z".into(), ..queue };
    let options = SendOptions { queue: Some(missing), ..SendOptions::default() };
    let now = world.time();
    let id = world.client.send(now, "p", OutgoingMessage::new("T", "x"), &options).unwrap();
    world.run();
    assert_eq!(world.sent(id).unwrap_err().kind, ErrorKind::NoBroker);
    let now = world.time();
    let error = world.client.send(now, "p", OutgoingMessage::new("U", "x"), &options).unwrap_err();
    assert_eq!(error.kind, ErrorKind::Usage);
}

#[test]
fn oneway_send_completes_without_response() {
    let mut world = World::new(&["a"]).topic("T", 1);
    let options = SendOptions { oneway: true, ..SendOptions::default() };
    let now = world.time();
    let id = world.client.send(now, "p", OutgoingMessage::new("T", "x"), &options).unwrap();
    world.run();
    let result = world.sent(id).unwrap();
    assert_eq!((result[0].offset, result[0].offset_message_id.as_str()), (None, ""));
    assert_eq!(world.count("send T/0"), 1);
}

#[test]
fn batch_is_one_request_with_result_per_message() {
    let mut world = World::new(&["a"]).topic("T", 1);
    let messages: Vec<_> = (0..3).map(|i| OutgoingMessage::new("T", format!("m{i}")).tag("t").key("k")).collect();
    let now = world.time();
    let id = world.client.send_batch(now, "p", &messages, &SendOptions::default()).unwrap();
    world.run();
    let results = world.sent(id).unwrap();
    assert_eq!(results.iter().map(|result| result.offset).collect::<Vec<_>>(), [Some(0), Some(1), Some(2)]);
    let ids: BTreeSet<&str> = results.iter().flat_map(|r| [&*r.message_id, &*r.offset_message_id]).collect();
    assert_eq!(ids.len(), 6, "every message has distinct IDs");
    assert_eq!(world.count("send T/0"), 1);
}

#[test]
fn apache_gets_no_batch_with_a_lite_topic_or_a_priority() {
    let mut world = World::new(&["a"]).topic("T", 1);
    let plain = || OutgoingMessage::new("T", "x");
    for message in [plain().lite("ann"), plain().priority(3)] {
        let now = world.time();
        let id = world.client.send_batch(now, "p", &[message], &SendOptions::default()).unwrap();
        world.run();
        assert!(world.sent(id).unwrap_err().message.ends_with("send the messages separately"));
    }
    assert_eq!(world.count("send T/0"), 0);
}

#[test]
fn invalid_messages_are_rejected_before_sending() {
    let mut world = World::new(&["a"]).topic("T", 1);
    let now = world.time();
    let big = "x".repeat((4 << 20) + 1);
    let ok = || OutgoingMessage::new("T", "x");
    let cases = [
        (OutgoingMessage::new("", "x"), ErrorKind::Usage, "topic is empty"),
        (OutgoingMessage::new("a b", "x"), ErrorKind::Usage, "' '"),
        (OutgoingMessage::new("t".repeat(128), "x"), ErrorKind::Usage, "127"),
        (OutgoingMessage::new("SCHEDULE_TOPIC_XXXX", "x"), ErrorKind::Usage, "internal to the broker"),
        (OutgoingMessage::new("T", ""), ErrorKind::Usage, "empty"),
        (OutgoingMessage::new("T", big), ErrorKind::TooLarge, "maxMessageSize"),
        (ok().property("UNIQ_KEY", "x"), ErrorKind::Usage, "reserved"),
        (ok().property("n", "a\u{1}b"), ErrorKind::Usage, "U+0001"),
        (ok().key("a b"), ErrorKind::Usage, "whitespace"),
        (ok().tag("a || b"), ErrorKind::Usage, "one tag"),
        (ok().property("n", "v".repeat(33_000)), ErrorKind::TooLarge, "32767"),
    ];
    for (message, kind, part) in cases {
        let error = world.client.send(now, "p", message, &SendOptions::default()).unwrap_err();
        assert_eq!(error.kind, kind, "{error}");
        assert!(error.to_string().contains(part), "{error}");
    }
    let error = world.client.send(now, "DEFAULT_PRODUCER", ok(), &SendOptions::default()).unwrap_err();
    assert!(error.to_string().contains("reserved"), "{error}");
    let mixed = [ok(), OutgoingMessage::new("U", "x")];
    let half = "x".repeat(2 << 20);
    let batches: [(&[_], _, _); 8] = [
        (&[], ErrorKind::Usage, "empty"),
        (&mixed, ErrorKind::Usage, "same topic"),
        (&[ok(), ok().property("WAIT", "false")], ErrorKind::Usage, "same WAIT"),
        (&[ok().by("ann"), ok().by("bob")], ErrorKind::Usage, "same sharding key"),
        (&[ok().property("DELAY", "3")], ErrorKind::Usage, "delayed"),
        (&[OutgoingMessage::new("%RETRY%g", "x")], ErrorKind::Usage, "retry topic"),
        (&[OutgoingMessage::new("T", "long ".repeat(99)).compressed()], ErrorKind::Usage, "compressed"),
        (
            &[OutgoingMessage::new("T", &*half), OutgoingMessage::new("T", &*half)],
            ErrorKind::BatchTooLarge,
            "fewer messages",
        ),
    ];
    for (batch, kind, part) in batches {
        let error = world.client.send_batch(now, "p", batch, &SendOptions::default()).unwrap_err();
        assert_eq!(error.kind, kind, "{error}");
        assert!(error.to_string().contains(part), "{error}");
    }
    world.run();
    assert!(world.cluster.log.is_empty());
}

#[test]
fn send_is_rejected_at_in_flight_limit() {
    let mut config = ClientConfig::new([NAMESRV.to_owned()].into(), "me");
    config.max_sends = 2;
    config.max_send_bytes = 100;
    let mut world = World::with(&["a"], config).topic("T", 1);
    let address = world.address("a");
    world.cluster.silent.insert(address);
    let first = send(&mut world, "T", &"x".repeat(60));
    let now = world.time();
    let message = OutgoingMessage::new("T", "x".repeat(60));
    let error = world.client.send(now, "p", message, &SendOptions::default()).unwrap_err();
    assert_eq!((error.kind, error.retryable()), (ErrorKind::Overloaded, true));
    send(&mut world, "T", "x");
    let now = world.time();
    let error = world.client.send(now, "p", OutgoingMessage::new("T", "x"), &SendOptions::default()).unwrap_err();
    assert_eq!(error.kind, ErrorKind::Overloaded);
    // A canceled send frees its capacity and emits no event.
    let now = world.time();
    world.client.cancel(now, first);
    send(&mut world, "T", "x");
    world.advance(3_000);
    assert!(!world.is_sent(first));
}

#[test]
fn unresponsive_connection_is_closed_and_redialed() {
    let mut world = World::new(&["a"]).topic("T", 1);
    let id = send(&mut world, "T", "x");
    world.sent(id).unwrap();
    let address = world.address("a");
    world.cluster.silent.insert(address.clone());
    let id = send(&mut world, "T", "x");
    world.advance(3_000);
    assert_eq!(world.sent(id).unwrap_err().kind, ErrorKind::Timeout);
    assert!(!world.conns.values().any(|at| *at == address), "the connection was closed");
    world.cluster.silent.clear();
    let id = send(&mut world, "T", "x");
    world.sent(id).unwrap();
}

#[test]
fn close_finishes_sends_and_unregisters_producer() {
    let mut world = World::new(&["a"]).topic("T", 1);
    let id = send(&mut world, "T", "x");
    world.sent(id).unwrap();
    let now = world.time();
    let id = world.client.send(now, "p", OutgoingMessage::new("T", "x"), &SendOptions::default()).unwrap();
    world.client.close(now);
    let error = world.client.send(now, "p", OutgoingMessage::new("T", "x"), &SendOptions::default()).unwrap_err();
    assert_eq!(error.kind, ErrorKind::Closed);
    world.run();
    world.sent(id).unwrap();
    assert!(world.client.is_closed());
    assert_eq!(world.events.back(), Some(&Event::Closed));
    let address = world.address("a");
    assert_eq!(world.requests_to(&address), ["send T/0", "send T/0", "leave producer p"]);
    assert!(world.conns.is_empty());
    assert_eq!(world.client.poll_timeout(), None);
}

#[test]
fn first_send_fails_over_from_a_silent_namesrv() {
    for silent in [NAMESRV, "10.0.0.9:9876"] {
        let config = ClientConfig::new([NAMESRV.to_owned(), "10.0.0.9:9876".to_owned()].into(), "me");
        let mut world = World::with(&["a"], config).topic("T", 1);
        world.cluster.silent.insert(silent.to_owned());
        let now = world.time();
        let id = world.client.send(now, "P", OutgoingMessage::new("T", "x"), &SendOptions::default()).unwrap();
        world.advance(3_000);
        assert_eq!(world.sent(id).map(|results| results.len()), Ok(1));
    }
}

#[test]
fn keyed_send_that_may_be_stored_is_not_repeated_without_deduplication() {
    let mut world = World::new(&["a"]).topic("T", 1);
    let now = world.time();
    let address = world.address("a");
    world.cluster.refusals.insert(address, [Code::SYSTEM_ERROR].into());
    let id = world.client.send(now, "p", OutgoingMessage::new("T", "x").by("k"), &SendOptions::default()).unwrap();
    world.advance(4_000);
    assert!(world.sent(id).is_err() && world.count("send T/0") == 1);
}

#[test]
fn keyed_send_in_doubt_follows_its_key_once_the_former_broker_lacks_it() {
    let mut world = World::new(&["a", "b"]).topic("T", 1);
    world.cluster.dedups = true;
    let send = |world: &mut World| {
        let now = world.time();
        let message = OutgoingMessage::new("T", "x").by("1");
        let id = world.client.send(now, "p", message, &SendOptions::default()).unwrap();
        world.advance(4_000);
        world.sent(id).unwrap()[0].queue.broker.clone()
    };
    assert_eq!(&*send(&mut world), "b");
    world.cluster.topics.insert("T".to_owned(), 2);
    let refusals = [Code::SYSTEM_ERROR, Code::SERVICE_NOT_AVAILABLE, Code::SERVICE_NOT_AVAILABLE];
    world.cluster.refusals.insert(world.address("b"), refusals.into());
    assert_eq!(&*send(&mut world), "a");
}

#[test]
fn first_send_after_a_freeze_uses_new_connections() {
    let mut world = World::new(&["a"]).topic("T", 1);
    send(&mut world, "T", "before");
    let dials = world.dials;
    world.now = world.now.plus_ms(150_000);
    let now = world.time();
    let message = OutgoingMessage::new("T", "x").by("k");
    let id = world.client.send(now, "p", message, &SendOptions::default()).unwrap();
    world.run();
    assert!(world.sent(id).is_ok() && world.dials == dials + 2);
}
