//! Sends to lite topics, consumers without a group, and gaps.

use skylark_core::wire::names::READER_GROUP;

use super::*;

const INBOX: &str = "%LMQ%$T$alice";

fn send(world: &mut World, body: &str) -> SendId {
    let message = OutgoingMessage::new("T", body).lite("alice");
    world.client.send(world.time(), "P", message, &SendOptions::default()).unwrap()
}

/// Returns the bodies in topic `T` on a broker.
fn stored(world: &World, broker: &str) -> Vec<String> {
    let queues = world.cluster.messages.iter().filter(|(key, _)| key.0 == world.address(broker));
    let records =
        queues.flat_map(|(_, records)| records).map(|(_, bytes)| skylark_core::record::Record::parse(bytes).unwrap().0);
    records.map(|record| String::from_utf8(record.body.to_vec()).unwrap()).collect()
}

fn broadcast(from: StartFrom) -> SubscribeOptions {
    SubscribeOptions { broadcast: true, from, ..SubscribeOptions::default() }
}

fn read_inbox(world: &mut World) {
    let source = Source::Lite { name: "alice".into(), offset: None };
    world.client.subscribe_to(world.time(), "", "T", broadcast(StartFrom::First), source).unwrap();
    world.run();
}

/// Returns the bodies of the delivered messages and the gaps, in order.
fn history(world: &mut World) -> Vec<String> {
    let entries = world.events.drain(..).flat_map(|event| match event {
        Event::Messages { batch, .. } => {
            batch.iter().map(|message| message.to_message().text().unwrap().into()).collect()
        }
        Event::Gap { gap, .. } => Vec::from([format!("{}->{}", gap.from, gap.to)]),
        _ => Vec::new(),
    });
    entries.collect()
}

#[test]
fn lite_sends_keep_their_order_and_their_broker_through_an_outage() {
    let mut world = World::new(&["a", "b"]).topic("T", 4);
    let mut ids = Vec::from([send(&mut world, "0")]);
    world.advance(10);
    let address = world.address("a");
    let brokers = world.cluster.brokers.clone();
    world.cluster.dead.insert(address.clone());
    world.disconnect(&address);
    world.cluster.brokers.remove(0);
    for n in 1..20 {
        ids.push(send(&mut world, &n.to_string()));
        world.advance(70);
    }
    world.cluster.brokers = brokers;
    world.cluster.dead = BTreeSet::new();
    world.advance(1_500);
    assert!(ids.into_iter().all(|id| world.sent(id).is_ok()));
    assert_eq!(stored(&world, "a"), (0..20).map(|n| n.to_string()).collect::<Vec<_>>());

    world.cluster.brokers.remove(0);
    world.advance(31_000);
    let id = send(&mut world, "late");
    world.advance(3_000);
    assert!(world.sent(id).unwrap_err().message.contains("broker 'a', which holds the lite topics of 'T'"));
    assert!(stored(&world, "b").is_empty());
}

#[test]
fn refused_lite_send_is_retried_only_if_no_later_one_was_stored() {
    for (refusals, expected) in [(3, &["0", "1", "2", "3"][..]), (1, &["0", "2", "3"])] {
        let mut world = World::new(&["a"]).topic("T", 1);
        send(&mut world, "0");
        world.advance(10);
        world.cluster.refusals.insert(world.address("a"), alloc::vec![Code::SERVICE_NOT_AVAILABLE; refusals].into());
        let ids = ["1", "2", "3"].map(|body| send(&mut world, body));
        world.advance(1_000);
        assert_eq!(stored(&world, "a"), expected);
        assert_eq!(ids.map(|id| world.sent(id).is_ok()), [refusals == 3, true, true]);
    }
}

#[test]
fn invalid_lite_sends_and_subscriptions_are_refused() {
    let mut world = World::new(&["a"]);
    let now = world.time();
    let client = &mut world.client;
    let options = SendOptions::default();
    let message = |name: &str| OutgoingMessage::new("T", "x").lite(name);
    let fixed =
        SendOptions { queue: Some(MessageQueue { topic: "T".into(), broker: "a".into(), id: 0 }), ..options.clone() };
    for (result, part) in [
        (client.send(now, "P", message(""), &options), "invalid lite topic"),
        (client.send(now, "P", message("a@b"), &options), "invalid lite topic"),
        (client.send(now, "P", message("a"), &fixed), "chosen queue"),
        (client.send(now, "P", message("a").property("__SUBJECT", "bob"), &options), "reserved"),
        (client.send_batch(now, "P", &[message("a"), message("b")], &options), "same sharding key and lite topic"),
    ] {
        assert!(result.unwrap_err().message.contains(part), "{part}");
    }
    let lite = |name: &str, offset: Option<u64>| Source::Lite { name: name.into(), offset: offset.map(Into::into) };
    for (options, source, part) in [
        (SubscribeOptions::default(), lite("a", None), "must use `broadcast`"),
        (broadcast(StartFrom::Last), lite("a$b", None), "invalid lite topic"),
        (broadcast(StartFrom::Last), lite("a", Some(u64::MAX)), "too large"),
        (broadcast(StartFrom::Last), Source::LiteWildcard, "does not support"),
        (SubscribeOptions::default(), Source::LiteGroup((0..7_001).map(|n| n.to_string()).collect()), "at most 7,000"),
    ] {
        assert!(client.subscribe_to(now, "G", "T", options, source).unwrap_err().message.contains(part), "{part}");
    }
}

#[test]
fn idle_lite_reader_sends_only_long_polls_on_one_connection() {
    let mut world = World::new(&["a", "b"]).topic("T", 4);
    read_inbox(&mut world);
    world.advance(600_000);
    assert_eq!((world.count("route T"), world.count(&format!("pull {INBOX}/0@0"))), (1, 11));
    assert_eq!(world.cluster.log.len(), 12);
    assert_eq!(world.conns.values().collect::<Vec<_>>(), [&world.address("a")]);
}

#[test]
fn lite_reader_replaces_a_silent_connection() {
    for (is_woken, limit) in [(false, 72_000), (true, 5_000)] {
        let mut world = World::new(&["a"]).topic("T", 1);
        read_inbox(&mut world);
        world.cluster.silent.insert(world.address("a"));
        world.cluster.parked.clear();
        if is_woken {
            world.client.wake(world.time());
        }
        world.advance(limit);
        assert!(world.conns.keys().all(|conn| *conn != ConnId(2)) && world.dials > 2, "woken: {is_woken}");
    }
}

#[test]
fn reader_leaves_a_silent_leader_only_when_it_has_a_successor() {
    let mut world = World::new(&["a"]).topic("T", 1);
    world.cluster.has_replicas = true;
    read_inbox(&mut world);
    world.cluster.silent.insert(world.address("a"));
    world.cluster.parked.clear();
    world.advance(20_000);
    assert!(world.conns.contains_key(&ConnId(2)), "a slow download is silent too");
    world.cluster.brokers[0].1 = "successor:1".into();
    world.advance(9_000);
    assert!(!world.conns.contains_key(&ConnId(2)) && world.conns.values().any(|address| address == "successor:1"));
}

#[test]
fn gaps_are_reported_in_order_with_the_messages() {
    for (group, options) in [
        (READER_GROUP, broadcast(StartFrom::First)),
        ("G", SubscribeOptions { broadcast: false, ..broadcast(StartFrom::First) }),
    ] {
        let mut world = World::new(&["a"]).topic("T", 1);
        let key = (world.address("a"), "T".to_owned(), 0);
        let store = |world: &mut World, bodies: [&str; 2], min| {
            for body in bodies {
                world.cluster.store(&key, "", body.as_bytes(), 0);
            }
            world.cluster.min.insert(key.clone(), min);
            world.disconnect(&key.0);
            world.advance(2_000);
        };
        store(&mut world, ["expired", "a"], 1);
        world.client.subscribe(world.time(), group, "T", options).unwrap();
        world.advance(100);
        store(&mut world, ["missed", "b"], 3);
        assert_eq!(history(&mut world), ["a", "2->3", "b"], "starting at the first message is no gap");
        (world.cluster.messages, world.cluster.next, world.cluster.min) = Default::default();
        world.disconnect(&key.0);
        world.advance(2_000);
        store(&mut world, ["c", "d"], 0);
        assert_eq!(history(&mut world), ["4->0", "c", "d"]);
    }
}

#[test]
fn first_pull_waits_until_the_start_offset_is_committed() {
    let mut world = World::new(&["a"]).topic("T", 1);
    world.put("a", "T", 0, "", "x");
    let options = SubscribeOptions { from: StartFrom::First, ..SubscribeOptions::default() };
    world.client.subscribe(world.time(), "G", "T", options).unwrap();
    while world.count("progress T/0") == 0 {
        assert!(world.step());
    }
    world.cluster.silent.insert(world.address("a"));
    world.run();
    assert_eq!((world.count("commit T/0=0"), world.count("pull T/0@0")), (1, 0));
    world.cluster.silent.clear();
    world.advance(5_000);
    assert_eq!(bodies(&world.delivered()), ["x"]);
}

#[test]
fn retry_copy_omits_the_properties_that_the_broker_owns() {
    let mut world = World::new(&["a"]).topic("T", 1).topic("%RETRY%G", 1);
    world.cluster.send_back_code = Some(Code::SYSTEM_ERROR);
    let consumer = world.client.subscribe(world.time(), "G", "T", SubscribeOptions::default()).unwrap();
    world.advance(100);
    let owned = [
        ("__LITE_TOPIC", "alice"),
        ("__SUBJECT", "bob"),
        ("INNER_MULTI_DISPATCH", INBOX),
        ("INNER_MULTI_QUEUE_OFFSET", "7"),
    ];
    world.put("a", "T", 0, &skylark_core::record::properties::encode(owned.into_iter().chain([("color", "red")])), "x");
    let message = world.delivered().remove(0);
    assert_eq!((message.lite(), message.subject(), message.lite_offset()), (Some("alice"), Some("bob"), Some(7)));
    world.client.nack(world.time(), consumer, &message.queue, message.offset);
    world.advance(16_000);
    let copy = world.delivered().remove(0);
    assert_eq!((&*copy.queue.topic, copy.properties.get("color")), ("%RETRY%G", Some("red")));
    assert!(owned.iter().all(|(name, _)| copy.properties.get(name).is_none()));
}
