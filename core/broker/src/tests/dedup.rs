//! Tests of idempotent sends (DEL-18).

use super::deferred::{RestartableBroker, Shutdown};
use super::*;
use skylark_core::record::batch::{self, BatchEntry};
use skylark_core::wire::request::{Admin, Attempt, ProducerRequest};
use skylark_core::wire::types::TopicConfig;

const ID: &str = "UNIQ_KEY\u{1}A\u{2}";

fn repeated<'a>(properties: &'a str, body: &'a [u8]) -> SendMessage<'a> {
    SendMessage { attempt: Some(Attempt::Repeated), ..message("T", properties, body) }
}

/// Sends a message on `conn`, and returns whether the log has grown.
fn stores(world: &mut World, conn: u64, send: SendMessage<'_>) -> bool {
    let end = world.broker.log.end();
    assert!(matches!(world.request_on(ConnId(conn), Request::Send(send)), Some(Reply::Sent(_))));
    world.broker.log.end() > end
}

fn batch_of(ids: &[&str]) -> Vec<u8> {
    let mut body = Vec::new();
    for id in ids {
        batch::write(&BatchEntry { flag: 0, body: b"x", properties: &format!("UNIQ_KEY\u{1}{id}") }, &mut body);
    }
    body
}

#[test]
fn every_kind_of_send_gets_its_first_response_after_a_crash() {
    let body = batch_of(&["A", "B", "C"]);
    for kind in ["", "DELAY\u{1}9", "TIMER_DELAY_SEC\u{1}900", "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}P", "batch"] {
        let mut node = RestartableBroker::new();
        let text = format!("{ID}{kind}");
        let send = SendMessage { batch: kind == "batch", ..repeated(&text, &body) };
        let first = node.request(Request::Send(SendMessage { attempt: Some(Attempt::First), queue_id: 2, ..send }));
        assert!(matches!(first, Some(Reply::Sent(_))), "{first:?}");
        assert_eq!(node.request(Request::Send(send)), first, "{kind}");
        node.restart(Shutdown::Kill);
        assert_eq!(node.request(Request::Send(send)), first, "{kind}");
    }
}

#[test]
fn key_belongs_to_one_sender_topic_and_window() {
    let mut world = World::plain();
    let text = "__DEDUP_KEY\u{1}order-7\u{2}";
    let retry = format!("{ID}__DEDUP_KEY\u{1}order-7");
    let send = repeated(text, b"x");
    for (conn, user) in [(1, "alice"), (2, "alice"), (3, "bob")] {
        world.broker.clients.principals.insert(ConnId(conn), Principal::User(user.into()));
    }
    assert!(stores(&mut world, 1, send));
    let stored = world.broker.log.record_at(skylark_core::ids::LogPos(0)).expect("in memory").expect("a record");
    assert_eq!(
        stored[76..84],
        0x8648_C629_4245_936C_u64.to_be_bytes(),
        "records hold the fingerprint, so it must not change"
    );
    assert!(!stores(&mut world, 2, repeated(&retry, b"another body")));
    assert!(!stores(&mut world, 1, SendMessage { attempt: Some(Attempt::First), ..send }), "an overtaken attempt");
    assert!(stores(&mut world, 3, send));
    assert!(stores(&mut world, 1, SendMessage { topic: "U", ..send }));
    assert!(stores(&mut world, 1, repeated(&format!("{text}__LITE_TOPIC\u{1}a"), b"x")));
    assert!(stores(&mut world, 1, SendMessage { attempt: None, ..send }), "a forwarded property has no effect");
    world.advance(120_000);
    assert!(!stores(&mut world, 1, send));
    world.advance(1);
    assert!(stores(&mut world, 1, send));
    world.request_on(ConnId(9), Request::Admin(Admin::DeleteTopic { topic: "T" }));
    assert!(stores(&mut world, 1, send));
}

#[test]
fn topic_attribute_covers_a_message_id_with_the_same_content() {
    let mut world = World::plain();
    let attributes = vec![("message.dedup".into(), "true".into())];
    world.request(Request::UpdateTopic { config: TopicConfig { attributes, ..testing::topic_config("T", 4) } });
    for (topic, text, body, is_new) in [
        ("T", "UNIQ_KEY=A;a=1;b=2", "x", true),
        ("T", "b=2;traceparent=9;a=1;UNIQ_KEY=A", "x", false),
        ("T", "UNIQ_KEY=A;a=1;b=2", "y", true),
        ("T", "UNIQ_KEY=A;a=2;b=1", "x", true),
        ("T", "UNIQ_KEY=B;a=1;b=2", "x", true),
        ("T", "UNIQ_KEY=A;a=2;b=1", "x", false),
        ("T", "UNIQ_KEY=A;a=1;b=2", "x", true),
        ("T", "UNIQ_KEY=A;a=1;b=2", "x", false),
        ("T", "UNIQ_KEY=C;__DEDUP_KEY=forwarded", "x", true),
        ("T", "UNIQ_KEY=D;__DEDUP_KEY=forwarded", "x", true),
        ("T", "", "no ID", true),
        ("T", "", "no ID", true),
        ("U", "UNIQ_KEY=A", "x", true),
        ("U", "UNIQ_KEY=A", "x", true),
    ] {
        let encoded = text.replace('=', "\u{1}").replace(';', "\u{2}");
        assert_eq!(stores(&mut world, 1, message(topic, &encoded, body.as_bytes())), is_new, "{topic} {text} {body}");
    }
}

#[test]
fn topic_attribute_covers_a_retry_that_spans_an_upgrade() {
    let mut world = World::plain();
    let send = |body| SendMessage { flag: 0, ..message("T", ID, body) };
    assert!(stores(&mut world, 1, send(b"x")));
    // Release a8bb29c stores this fingerprint for the send, and recovery adds it to the window.
    world.broker.log.dedup.add(0xEAE1_883E_887D_BF52_u64 as i64, skylark_core::ids::LogPos(0), world.broker.now.wall);
    let attributes = vec![("message.dedup".into(), "true".into())];
    world.request(Request::UpdateTopic { config: TopicConfig { attributes, ..testing::topic_config("T", 4) } });
    for (body, is_new) in [(b"x", false), (b"y", true), (b"x", true), (b"x", false)] {
        assert_eq!(stores(&mut world, 1, send(body)), is_new);
    }
}

#[test]
fn duplicate_is_acknowledged_only_when_the_first_send_is_durable() {
    let mut world = World::sync_flush();
    let calls = [1, 2].map(|conn| world.start(ConnId(conn), Request::Send(repeated(ID, b"x"))));
    assert!(world.replies.is_empty());
    world.release();
    assert_eq!(calls.map(|call| world.take_reply(call).and_then(sent_offset)), [Some(0); 2]);
}

#[test]
fn torn_batch_and_rolled_back_message_are_stored_again() {
    let mut world = World::plain();
    for ids in [&["A"][..], &["A", "B"]] {
        assert!(stores(&mut world, 1, SendMessage { batch: true, ..repeated("", &batch_of(ids)) }));
    }
    let position = world.broker.log.end().0 as i64;
    let half = repeated("UNIQ_KEY\u{1}H\u{2}TRAN_MSG\u{1}true\u{2}PGROUP\u{1}P", b"x");
    assert!(stores(&mut world, 1, half));
    let outcome = skylark_core::record::sys_flag::TRANSACTION_ROLLBACK;
    let from_check = false;
    let transaction = None;
    let end = ProducerRequest::EndTransaction { group: "P", offset: 0, position, outcome, from_check, transaction };
    world.request(Request::Producer(end));
    assert!(stores(&mut world, 1, half));
}

#[test]
fn recalled_message_is_stored_again() {
    let mut world = World::plain();
    let send = repeated("__DEDUP_KEY\u{1}k\u{2}TIMER_DELAY_SEC\u{1}900", b"x");
    let Some(Reply::Sent(sent)) = world.request(Request::Send(send)) else { panic!("expected a send response") };
    world.request(Request::Producer(ProducerRequest::Recall { group: None, topic: "T", handle: &sent.recall_handle }));
    assert_eq!([stores(&mut world, 1, send), stores(&mut world, 1, send)], [true, false]);
}

#[test]
fn pipelined_send_is_stored_only_after_its_predecessor() {
    let mut world = World::plain();
    let second = SendMessage { after: Some("A"), ..repeated("UNIQ_KEY\u{1}B", b"2") };
    assert_eq!(world.request(Request::Send(second)).map(|reply| reply.code()), Some(Code::QUERY_NOT_FOUND));
    assert!(stores(&mut world, 1, SendMessage { attempt: Some(Attempt::First), ..repeated(ID, b"1") }));
    assert!(stores(&mut world, 2, second) && !stores(&mut world, 2, second));
    // A duplicate of an older message proves nothing about the sends before it.
    for (id, is_new) in [("C", true), ("D", false)] {
        let keyed = format!("UNIQ_KEY\u{1}{id}\u{2}__DEDUP_KEY\u{1}k");
        let next = format!("UNIQ_KEY\u{1}after-{id}");
        assert_eq!(stores(&mut world, 1, SendMessage { after: Some(""), ..repeated(&keyed, b"3") }), is_new);
        let reply = world.request(Request::Send(SendMessage { after: Some(id), ..repeated(&next, b"4") }));
        assert_eq!(matches!(reply, Some(Reply::Sent(_))), is_new);
    }
}
