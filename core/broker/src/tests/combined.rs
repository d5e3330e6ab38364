//! Tests of combined requests.

use super::*;
use skylark_core::wire::combined::{self, MAX_SENDS};
use skylark_core::wire::reply::Dedup;
use skylark_core::wire::request::{Attempt, Body, ProducerRequest};

pub(super) fn body_of(sends: &[SendMessage<'_>]) -> Vec<u8> {
    let mut body = Vec::new();
    let mut topic = "";
    for send in sends {
        combined::write_send(send, core::mem::replace(&mut topic, send.topic) != send.topic, &mut body);
    }
    body
}

pub(super) fn request(body: &[u8]) -> Request<'_> {
    Request::Producer(ProducerRequest::Combined { sends: Body(body) })
}

/// Returns the queue offset or the code of each result.
pub(super) fn offsets<L: core::fmt::Debug>(reply: Option<Reply<L>>) -> Vec<Result<u64, Code>> {
    let Some(Reply::Combined(response)) = reply else { panic!("not a combined response: {reply:?}") };
    response.results.into_iter().map(|result| result.map(|sent| sent.queue_offset).map_err(|it| it.code)).collect()
}

#[test]
fn each_send_has_the_result_of_a_request_of_its_own() {
    let first = |properties, body| SendMessage { attempt: Some(Attempt::First), ..message("T", properties, body) };
    let repeated = |properties, body| SendMessage { attempt: Some(Attempt::Repeated), ..first(properties, body) };
    let sends = [
        SendMessage { born_at: Unix(7), flag: 3, ..first("UNIQ_KEY\u{1}A", b"1") },
        first("UNIQ_KEY\u{1}B", b""),
        SendMessage { after: Some("B"), ..first("UNIQ_KEY\u{1}C", b"3") },
        SendMessage { after: Some("A"), ..first("UNIQ_KEY\u{1}D", b"4") },
        first("UNIQ_KEY\u{1}E\u{2}TIMER_DELAY_SEC\u{1}9", b"5"),
        SendMessage { topic: "U", queue_id: 1, ..first("UNIQ_KEY\u{1}F\u{2}__LITE_TOPIC\u{1}a", b"6") },
        SendMessage { queue_id: 99, ..first("UNIQ_KEY\u{1}G", b"7") },
        repeated("UNIQ_KEY\u{1}A", b"1"),
        repeated("UNIQ_KEY\u{1}H\u{2}__DEDUP_KEY\u{1}k", b"8"),
        repeated("UNIQ_KEY\u{1}I\u{2}__DEDUP_KEY\u{1}k", b"9"),
    ];
    let mut alone = World::plain();
    let expected: Vec<_> = sends.iter().map(|send| alone.request(Request::Send(*send)).expect("a response")).collect();
    assert_eq!(expected.iter().filter(|reply| matches!(reply, Reply::Refused(_))).count(), 3);
    assert!(matches!(&expected[9], Reply::Sent(sent) if sent.dedup == Some(Dedup::ContentDiffers)));

    let mut world = World::plain();
    let body = body_of(&sends);
    let call = Call::new(ConnId(1), 1);
    let mut blocks = 0;
    // A repeat waits until its first attempt is written.
    while world.broker.handle_request(world.now, call, request(&body)) == Admission::WouldBlock {
        blocks += 1;
        world.drain();
    }
    world.drain();
    let Some(Reply::Combined(response)) = world.take_reply(call) else { panic!("no response") };
    assert_eq!((response.replies().collect::<Vec<_>>(), blocks), (expected, 2));
    assert_eq!(world.broker.log.end(), alone.broker.log.end());
}

#[test]
fn malformed_or_oversized_request_ends_with_a_refusal() {
    let mut world = World::plain();
    assert_eq!(offsets(world.request(request(&[]))), []);
    let body = body_of(&[message("T", "", b"1"); 2]);
    assert_eq!(offsets(world.request(request(&body[..body.len() - 1]))), [Ok(0), Err(Code::MESSAGE_ILLEGAL)]);
    let results = offsets(world.request(request(&body_of(&vec![message("T", "", b"1"); MAX_SENDS + 5]))));
    assert_eq!(results[MAX_SENDS - 1..], [Ok(MAX_SENDS as u64), Err(Code::MESSAGE_ILLEGAL)]);
}

#[test]
fn quota_applies_to_each_send() {
    let mut config = BrokerConfig::default();
    config.client_quota.messages = 2;
    let results = offsets(World::new(config).request(request(&body_of(&[message("T", "", b"1"); 6]))));
    assert_eq!((results[0], results[5]), (Ok(0), Err(Code::SYSTEM_BUSY)));
}

#[test]
fn metrics_count_the_outcome_of_each_send() {
    let mut world = World::plain();
    let valid = message("T", "UNIQ_KEY\u{1}A", b"1");
    world.request(request(&body_of(&[valid, valid, SendMessage { body: b"", ..valid }, valid])));
    let text = metrics::scrape(&mut world.broker, world.now);
    for (code, count) in [("success", " 3"), ("message_illegal", " 1")] {
        let labels = format!("request_code=\"send_message_v2\",response_code=\"{code}\"");
        let line = text.lines().find(|line| line.contains("milliseconds_count") && line.contains(&labels));
        assert!(line.is_some_and(|line| line.ends_with(count)), "{code}: {line:?}");
    }
}
