//! Tests of the ways in which a message enters a light queue, and of those in which it must not.

use super::*;
use crate::tests::deferred::{RestartableBroker, Shutdown};
use skylark_core::record::batch::{self, BatchEntry};
use skylark_core::record::properties::{LITE_FIRST, MULTI_QUEUE_OFFSET};
use skylark_core::record::sys_flag::{TRANSACTION_COMMIT, TRANSACTION_ROLLBACK};
use skylark_core::wire::request::ProducerRequest;

impl World {
    /// Sends a batch whose messages have the given bodies and properties.
    fn send_batch(&mut self, header: &str, messages: &[(&str, &[(&str, &str)])]) -> Option<Reply<ChunkSlice>> {
        let mut body = Vec::new();
        for (text, pairs) in messages {
            let encoded = properties::encode(pairs.iter().copied());
            let properties = encoded.trim_end_matches(properties::SEPARATOR);
            batch::write(&BatchEntry { flag: 0, body: text.as_bytes(), properties }, &mut body);
        }
        self.request(Request::Send(SendMessage { batch: true, ..message("T", header, &body) }))
    }

    fn stored_properties(&mut self, topic: &str) -> Vec<String> {
        let pulled = self.expect_pull(Request::Pull(read(topic, 0)));
        pulled.slices.iter().map(|slice| Record::parse(slice.as_ref()).expect("a record").0.properties.into()).collect()
    }
}

#[test]
fn a_message_enters_its_lite_topic_and_its_parent() {
    let mut world = World::plain();
    for (name, body) in [("ann", "a"), ("bob", "b"), ("ann", "c")] {
        world.send_lite(name, body);
    }
    world.send_with("T", "d", &[]);
    assert_eq!(world.read(ANN, 0), "0:a 1:c");
    assert_eq!(world.read(BOB, 0), "0:b");
    assert_eq!(world.read("T", 0), "0:a 1:b 2:c 3:d");
    let text = &world.stored_properties(ANN)[1];
    assert!(text.contains("INNER_MULTI_DISPATCH\u{1}%LMQ%$T$ann\u{2}INNER_MULTI_QUEUE_OFFSET\u{1}1\u{2}"), "{text}");
}

#[test]
fn a_batch_numbers_the_messages_of_each_light_queue_in_order() {
    let mut world = World::with_topic(with_dispatch(), &[]);
    world.send_lite("ann", "a");
    let ann = [(LITE_TOPIC, "ann")];
    let bob = [(LITE_TOPIC, "bob"), (MULTI_DISPATCH, "%LMQ%all")];
    let reply = world.send_batch("", &[("b", &bob), ("c", &ann), ("d", &[]), ("e", &bob), ("f", &ann)]);
    assert!(matches!(reply, Some(Reply::Sent(_))), "{reply:?}");
    assert_eq!(world.read(ANN, 0), "0:a 1:c 2:f");
    assert_eq!(world.read(BOB, 0), "0:b 1:e");
    assert_eq!(world.read("%LMQ%all", 0), "0:b 1:e");

    let header = properties::encode(ann);
    let invalid = [(LITE_TOPIC, "a b")];
    for (header, second) in [(&*header, &bob[..]), (&*header, &[]), ("", &invalid)] {
        let reply = world.send_batch(header, &[("g", &ann), ("h", second)]);
        assert!(matches!(&reply, Some(Reply::Refused(refusal)) if refusal.code == Code::MESSAGE_ILLEGAL), "{reply:?}");
    }
    assert_eq!(world.read(ANN, 3), "end 3");
}

#[test]
fn a_topic_of_type_lite_requires_a_valid_lite_name() {
    let mut world = World::with_topic(BrokerConfig::default(), &[("message.type", "LITE")]);
    assert!(world.refuse_send(&[]).remark.contains("set the property __LITE_TOPIC"));
    let reply = world.send_batch("", &[("a", &[(LITE_TOPIC, "ann")]), ("b", &[])]);
    assert!(matches!(reply, Some(Reply::Refused(_))), "{reply:?}");
    for name in ["a$b", "a,%LMQ%b", "ü", &"a".repeat(65)] {
        for delay in ["0", "1"] {
            let refusal = world.refuse_send(&[(LITE_TOPIC, name), ("DELAY", delay)]);
            assert!(refusal.code == Code::MESSAGE_ILLEGAL && refusal.remark.contains("1 to 64"), "{refusal:?}");
        }
    }
    world.send_lite(&"a".repeat(64), "x");
    assert_eq!(world.broker.log.light_count(None), 1);
}

#[test]
fn dispatch_names_need_both_settings_and_are_validated() {
    for (lmq, multi_dispatch) in [(false, false), (true, false), (false, true)] {
        let mut world = World::new(BrokerConfig { lmq, multi_dispatch, ..BrokerConfig::default() });
        world.send_dispatched("T", "%LMQ%a,%LMQ%$T$ann", "x");
        assert_eq!((world.read("T", 0), world.broker.log.light_count(None)), ("0:x".into(), 0));
    }
    let mut world = World::with_topic(with_dispatch(), &[]);
    world.send_dispatched("T", "%LMQ%a,%LMQ%home%+%", "x");
    world.send_dispatched("U", "%LMQ%a", "y");
    assert_eq!((world.read("%LMQ%a", 0), world.read("%LMQ%home%+%", 0)), ("0:x 1:y".into(), "0:x".into()));
    for (lite, names, hint) in [
        ("", ANN, "set __LITE_TOPIC"),
        ("", "a", "a name is %LMQ%"),
        ("", "%LMQ%a,,%LMQ%b", "a name is %LMQ%"),
        ("", &format!("%LMQ%{}", "a".repeat(251)), "at most 255 bytes"),
        ("", "%LMQ%a,%LMQ%a", "listed twice"),
        ("", "%LMQ%a,%LMQ%b,%LMQ%c", "at most 2 light queues"),
        ("ann", "%LMQ%a,%LMQ%b", "at most 2 light queues"),
    ] {
        let refusal = world.refuse_send(&[(LITE_TOPIC, lite), (MULTI_DISPATCH, names)]);
        assert!(refusal.remark.contains(hint), "{}", refusal.remark);
    }
}

#[test]
fn an_ordinary_topic_with_the_prefix_keeps_working() {
    let mut world = World::plain();
    world.send_with("%LMQ%old", "x", &[]);
    world.broker.config.lmq = true;
    world.broker.config.multi_dispatch = true;
    world.send_with("%LMQ%old", "y", &[]);
    assert_eq!(world.read("%LMQ%old", 0), "0:x 1:y");
    assert!(world.refuse_send(&[(MULTI_DISPATCH, "%LMQ%old")]).remark.contains("a topic has that name"));
    for request in [set_topic("%LMQ%new", &[]), Request::Send(message("%LMQ%new", "", b"x"))] {
        assert!(world.expect_refusal(request).remark.contains("name of a light queue"));
    }
}

#[test]
fn a_producer_cannot_forge_offsets_or_restart_a_lite_topic() {
    let mut world = World::with_topic(with_dispatch(), &[]);
    world.send_lite("ann", "a");
    let forged = [(MULTI_DISPATCH, ANN), (MULTI_QUEUE_OFFSET, "1"), (LITE_FIRST, "true")];
    world.send_with("T", "b", &forged);
    world.send_with("T", "c", &[forged[0], forged[1], ("DELAY", "1")]);
    world.send_batch("", &[("d", &forged)]);
    world.send_with("T", "e", &[(LITE_TOPIC, "ann"), (MULTI_QUEUE_OFFSET, "7")]);
    world.send_with("T", "f", &[(LITE_TOPIC, "ann"), forged[2]]);
    world.advance(1000);
    assert_eq!(world.read(ANN, 0), "0:a 1:e 2:f");
    let stored = world.stored_properties("T");
    let count = |name| stored.iter().filter(|text| properties::get(text, name).is_some()).count();
    assert_eq!((stored.len(), count(MULTI_QUEUE_OFFSET), count(LITE_FIRST)), (6, 3, 1));
}

#[test]
fn copies_of_a_message_enter_no_light_queue() {
    let mut world = World::with_topic(with_dispatch(), &[]);
    let position = world.send_with("T", "a", &[(LITE_TOPIC, "ann"), (MULTI_DISPATCH, "%LMQ%all")]);
    let received = world.stored_properties(ANN).remove(0);
    for delay_level in [1, -1] {
        let group = "G";
        let origin_id = "";
        let origin_topic = "T";
        let max_reconsume_times = None;
        let back = Request::SendBack {
            position,
            group,
            delay_level,
            origin_id,
            origin_topic,
            max_reconsume_times,
            failure: None,
        };
        assert_eq!(world.request(back), Some(Reply::Done));
    }
    for topic in ["%RETRY%G", "%DLQ%G"] {
        world.request(Request::Send(message(topic, &received, b"resent")));
        world.send_with(topic, "new", &[(LITE_TOPIC, "ann"), (MULTI_DISPATCH, "%LMQ%all")]);
    }
    let forwarded = properties::without(&received, &[LITE_TOPIC]);
    world.request(Request::Send(message("U", &forwarded, b"forwarded")));
    assert_eq!(world.pop_bodies("P", "T"), ["a"]);
    world.advance(11_000);
    for (topic, count) in [("%RETRY%G", 3), ("%DLQ%G", 3), ("%RETRY%P_T", 1), ("U", 1)] {
        let stored = world.stored_properties(topic);
        assert_eq!(stored.len(), count, "{topic}");
        assert!(stored.iter().all(|text| !text.contains(MULTI_QUEUE_OFFSET)), "{stored:?}");
    }
    assert_eq!((world.read(ANN, 0), world.read("%LMQ%all", 0)), ("0:a".into(), "0:a".into()));
    assert_eq!(world.broker.log.light_count(None), 2);
}

#[test]
fn a_reply_enters_no_light_queue() {
    let mut world = World::with_topic(with_dispatch(), &[]);
    let heartbeat = Heartbeat { client_id: "c".into(), producers: vec!["P".into()], ..Heartbeat::default() };
    world.request(Request::Heartbeat(heartbeat));
    for delay in ["0", "1"] {
        let pairs = [("REPLY_TO_CLIENT", "c"), (LITE_TOPIC, "ann"), (MULTI_DISPATCH, "%LMQ%a"), ("DELAY", delay)];
        assert_eq!(world.request(Request::SendReply(message("T", &properties::encode(pairs), b"r"))), None);
    }
    world.advance(1000);
    assert_eq!((world.read("T", 0), world.broker.log.light_count(None)), ("0:r 1:r".into(), 0));
}

#[test]
fn deferred_messages_enter_their_light_queues_on_delivery() {
    let mut node = RestartableBroker::new();
    node.config.lmq = true;
    node.config.multi_dispatch = true;
    node.restart(Shutdown::Clean);
    let send = |node: &mut RestartableBroker, body, more: &[(&str, &str)]| match node
        .send(body, &[&[(LITE_TOPIC, "ann"), (MULTI_DISPATCH, "%LMQ%all")], more].concat())
    {
        Reply::Sent(SendResponse { positions: Positions::One(at), queue_offset, .. }) => (at, queue_offset),
        other => panic!("{other:?}"),
    };
    send(&mut node, "timer", &[("TIMER_DELAY_SEC", "3")]);
    send(&mut node, "level", &[("DELAY", "1")]);
    let halves = [("committed", TRANSACTION_COMMIT), ("aborted", TRANSACTION_ROLLBACK)]
        .map(|(body, outcome)| (send(&mut node, body, &[("TRAN_MSG", "true"), ("PGROUP", "P")]), outcome));
    assert_eq!(node.broker.log.light_count(None), 0);
    send(&mut node, "now", &[]);
    node.restart(Shutdown::Clean);
    node.run(5000);
    for ((at, offset), outcome) in halves {
        let offset = offset as i64;
        let position = at.0 as i64;
        let from_check = false;
        let transaction = None;
        let end = ProducerRequest::EndTransaction { group: "P", offset, position, outcome, from_check, transaction };
        assert_eq!(node.request(Request::Producer(end)), Some(Reply::Done));
    }
    for queue in [ANN, "%LMQ%all"] {
        assert_eq!(describe(queue, node.request(Request::Pull(read(queue, 0)))), "0:now 1:level 2:timer 3:committed");
    }
}

#[test]
fn a_deferred_message_must_leave_space_for_its_light_queue() {
    let mut world = World::plain();
    let refusal = world.refuse_send(&[(LITE_TOPIC, "ann"), ("DELAY", "1"), ("x", &"x".repeat(31_000))]);
    assert!(refusal.remark.contains("limit 30719"), "{}", refusal.remark);
    world.send_with("T", "a", &[(LITE_TOPIC, "ann"), ("DELAY", "1"), ("x", &"x".repeat(30_680))]);
    world.advance(1000);
    assert_eq!(world.read(ANN, 0), "0:a");
}

#[test]
fn the_number_of_light_queues_is_limited() {
    // This test covers guarantee SEC-10.
    let apache = BrokerConfig { lmq_quota: true, max_lmq: 2, ..BrokerConfig::default() };
    let own = BrokerConfig { max_light_queues: 2, max_lmq: 1, ..BrokerConfig::default() };
    for (config, setting) in [(apache, "maxLmqConsumeQueueNum"), (own, "maxLightQueues")] {
        let mut world = World::new(config);
        world.send_lite("ann", "a");
        let bob = [(LITE_TOPIC, "bob")];
        let cat = [(LITE_TOPIC, "cat")];
        assert!(matches!(world.send_batch("", &[("b", &bob), ("c", &cat)]), Some(Reply::Refused(_))));
        assert!(matches!(world.send_batch("", &[("b", &bob), ("c", &bob)]), Some(Reply::Sent(_))));
        for delay in ["0", "1"] {
            let refusal = world.refuse_send(&[cat[0], ("DELAY", delay)]);
            assert!(refusal.code == Code(2017) && refusal.remark.ends_with(setting), "{refusal:?}");
        }
        world.send_lite("ann", "d");
        assert_eq!(world.read(ANN, 0), "0:a 1:d");
    }
}

#[test]
fn queues_whose_first_message_awaits_its_flush_count_toward_the_limit() {
    let mut world = World::sync_flush();
    world.broker.config.max_light_queues = 1;
    for _ in 0..2 {
        assert_eq!(world.request(Request::Send(message("T", "__LITE_TOPIC\u{1}ann", b"x"))), None);
    }
    assert_eq!(world.refuse_send(&[(LITE_TOPIC, "bob")]).code, Code::LMQ_QUOTA_EXCEEDED);
}

#[test]
fn deferred_messages_exceed_the_limit_by_at_most_an_eighth() {
    let mut world = World::new(BrokerConfig { max_light_queues: 8, ..BrokerConfig::default() });
    for n in 0..10 {
        world.send_with("T", "x", &[(LITE_TOPIC, &n.to_string()), ("DELAY", "1")]);
    }
    world.advance(1000);
    assert_eq!((world.min_max("T"), world.broker.log.light_count(None)), ((0, 10), 9));
    assert_eq!(world.events.iter().filter(|event| matches!(event, ServerEvent::LightQueueSkipped { .. })).count(), 1);
}

#[test]
fn a_lite_message_that_creates_its_parent_records_the_home() {
    for delay in ["0", "1"] {
        let mut world = World::plain();
        world.send_with("new", "a", &[(properties::LITE_TOPIC, "ann"), ("DELAY", delay)]);
        let attributes = &world.broker.topic_config("new").expect("created").attributes;
        assert_eq!(attributes, &[("lite.since".into(), world.now.wall.0.to_string())], "{delay}");
    }
}
