//! Tests of delivery to gRPC consumers. This file has the shared helpers. All tests use group `G` and topic `T`.

mod acl;
mod lite;
mod ordered;
mod renewal;
mod retry_topics;
mod unordered;

use super::*;
use skylark_core::record::Record;
use skylark_core::record::properties::{LITE_TOPIC, SHARDING_KEY};
use skylark_core::wire::body::GroupConfig;
use skylark_core::wire::body::lite::{SubscriptionAction, SubscriptionChange, SubscriptionChanges};
use skylark_core::wire::reply::{Delivered, DeliveredMessage};
use skylark_core::wire::request::{Body, Delivery, Group, Lite};

const INVISIBLE_MS: u64 = 60_000;
/// The time within which the broker redelivers an expired message.
const REVIVE_MS: u64 = 200;

/// A simple consumer that does not wait for messages.
const SIMPLE: Consumer = Consumer {
    conn: ConnId(11),
    client: "simple",
    topic: "T",
    renew: false,
    is_worker: false,
    poll_ms: 0,
    filter: ("TAG", "*"),
    attempt: None,
};
/// A push consumer that does not wait for messages.
const PUSH: Consumer = Consumer { conn: ConnId(12), client: "push", renew: true, ..SIMPLE };

#[derive(Clone, Copy)]
struct Consumer {
    conn: ConnId,
    client: &'static str,
    topic: &'static str,
    renew: bool,
    is_worker: bool,
    poll_ms: i64,
    filter: (&'static str, &'static str),
    attempt: Option<&'static str>,
}

impl Consumer {
    fn waiting(self) -> Self {
        Self { poll_ms: 20_000, ..self }
    }

    fn request(self) -> Request<'static> {
        Request::Delivery(Delivery::Receive {
            is_worker: self.is_worker,
            group: "G",
            topic: self.topic,
            client: self.client,
            max: 32,
            invisible_ms: INVISIBLE_MS as i64,
            renew: self.renew,
            poll_ms: self.poll_ms,
            expression_type: Some(self.filter.0),
            expression: Some(self.filter.1),
            attempt: self.attempt,
        })
    }
}

/// A received message.
#[derive(Debug)]
struct Message {
    popped_at: Unix,
    position: DeliveredMessage,
    body: String,
}

/// Builds a request about a received message.
macro_rules! request_about {
    ($message:expr, $variant:ident $(, $field:ident)*) => {
        Request::Delivery(Delivery::$variant {
            group: "G",
            queue: QueueRef { topic: "T", queue_id: $message.position.queue_id },
            is_retry_topic: $message.position.is_retry_topic,
            offset: $message.position.offset,
            popped_at: $message.popped_at,
            lite: $message.position.lite.as_deref(),
            $($field),*
        })
    };
}

impl Message {
    fn ack(&self) -> Request<'_> {
        request_about!(self, Ack)
    }

    fn change(&self, invisible_ms: i64, suspend: bool) -> Request<'_> {
        let failure = None;
        request_about!(self, ChangeInvisible, invisible_ms, suspend, failure)
    }

    fn dead_letter(&self) -> Request<'_> {
        let failure = None;
        request_about!(self, DeadLetter, failure)
    }
}

fn messages(reply: Option<Reply<ChunkSlice>>) -> Vec<Message> {
    let Some(Reply::Delivered(Delivered { popped_at, slices, messages })) = reply else {
        panic!("expected a delivery, got {reply:?}")
    };
    assert_eq!(slices.len(), messages.len());
    let message = |(slice, position): (&ChunkSlice, _)| {
        let (record, _) = Record::parse(slice.as_ref()).expect("a record");
        Message { popped_at, position, body: String::from_utf8_lossy(record.body).into() }
    };
    slices.iter().zip(messages).map(message).collect()
}

/// Lists messages as `body#attempt`.
fn text(messages: &[Message]) -> String {
    messages
        .iter()
        .map(|message| format!("{}#{}", message.body, message.position.attempt))
        .collect::<Vec<_>>()
        .join(" ")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Unordered,
    Ordered,
    Lite,
}

impl Mode {
    const ALL: [Self; 3] = [Self::Unordered, Self::Ordered, Self::Lite];

    /// Returns the encoded settings of a group with two retries.
    fn group(self) -> Vec<u8> {
        let attributes = Vec::from_iter((self == Self::Lite).then(|| ("+lite.bind.topic".into(), "T".into())));
        GroupConfig { attributes, orderly: self == Self::Ordered, retry_max: 2, ..GroupConfig::new("G") }.encode()
    }
}

/// A broker with a topic of one queue and a consumer group.
struct Fixture {
    world: World,
    mode: Mode,
}

impl Fixture {
    /// Creates a broker. In a lite group, both consumers subscribe to the lite topics `a` and `b`.
    fn new(mode: Mode) -> Self {
        let mut fixture = Self::with_config(mode, BrokerConfig::default());
        if mode == Mode::Lite {
            fixture.subscribe(SIMPLE, "a b");
            fixture.subscribe(PUSH, "a b");
        }
        fixture
    }

    fn with_config(mode: Mode, config: BrokerConfig) -> Self {
        let mut fixture = Self { world: World::with_topic(config, &[]), mode };
        fixture.set_mode(mode);
        fixture
    }

    fn set_mode(&mut self, mode: Mode) {
        self.mode = mode;
        self.ok(Request::Group(Group::Update { config: Body(&mode.group()) }));
    }

    fn subscribe(&mut self, consumer: Consumer, names: &str) {
        let change = SubscriptionChange {
            action: SubscriptionAction::Replace,
            client: consumer.client.into(),
            group: "G".into(),
            lite_topics: names.split(' ').map(String::from).collect(),
            start: None,
            topic: "T".into(),
            wildcard: None,
        };
        let body = SubscriptionChanges { changes: vec![change] }.encode();
        assert_eq!(
            self.request(consumer.conn, Request::Lite(Lite::Subscribe { changes: Body(&body) })),
            Some(Reply::Done)
        );
    }

    /// Sends each message to the message group or lite topic that its first letter names.
    fn send(&mut self, bodies: &str) {
        let property = if self.mode == Mode::Lite { LITE_TOPIC } else { SHARDING_KEY };
        for body in bodies.split(' ') {
            self.world.send_with("T", body, &[(property, &body[..1])]);
        }
    }

    /// Advances time by `ms`, stopping at each of the broker's deadlines.
    fn run(&mut self, ms: u64) {
        let world = &mut self.world;
        let end = world.now.mono.plus_ms(ms);
        world.drain();
        while let Some(next) = world.broker.poll_timeout().filter(|next| *next <= end) {
            world.advance(next.0.saturating_sub(world.now.mono.0).div_ceil(1000));
        }
        world.advance(end.ms_since(world.now.mono));
    }

    fn start(&mut self, conn: ConnId, request: Request<'_>) -> Call {
        let call = self.world.submit(conn, request);
        self.run(0);
        call
    }

    fn request(&mut self, conn: ConnId, request: Request<'_>) -> Option<Reply<ChunkSlice>> {
        let call = self.start(conn, request);
        self.world.take_reply(call)
    }

    /// Sends a request on a connection that belongs to no consumer, and returns the response code.
    fn code(&mut self, request: Request<'_>) -> Code {
        self.request(ConnId(1), request).expect("a response").code()
    }

    #[track_caller]
    fn ok(&mut self, request: Request<'_>) {
        assert_eq!(self.request(ConnId(1), request), Some(Reply::Done));
    }

    fn receive(&mut self, consumer: Consumer) -> Vec<Message> {
        messages(self.request(consumer.conn, consumer.request()))
    }

    /// Receives and acknowledges messages, and returns them as text.
    fn consume(&mut self, consumer: Consumer) -> String {
        let received = self.receive(consumer);
        for message in &received {
            self.ok(message.ack());
        }
        text(&received)
    }

    /// Starts a receive and asserts that it is suspended.
    fn poll(&mut self, consumer: Consumer) -> Call {
        let call = self.start(consumer.conn, consumer.waiting().request());
        assert_eq!(self.world.take_reply(call), None);
        call
    }

    fn polled(&mut self, call: Call) -> String {
        text(&messages(self.world.take_reply(call)))
    }

    fn close(&mut self, consumer: Consumer) {
        self.world.broker.handle_closed(self.world.now, consumer.conn);
        self.run(0);
    }

    fn leave(&mut self, consumer: Consumer) {
        let request =
            Request::UnregisterClient { client_id: consumer.client, producer_group: None, consumer_group: Some("G") };
        assert_eq!(self.request(consumer.conn, request), Some(Reply::Done));
    }

    /// Lists the group's dead letters as `body@original topic`.
    fn dead_letters(&mut self) -> String {
        let pulled = self.world.expect_pull(Request::Pull(PullMessage { group: "H", ..pull("%DLQ%G", 0) }));
        let describe = |slice: &ChunkSlice| {
            let (record, _) = Record::parse(slice.as_ref()).expect("a record");
            let topic = properties::get(record.properties, properties::RETRY_TOPIC).expect("the original topic");
            format!("{}@{topic}", String::from_utf8_lossy(record.body))
        };
        pulled.slices.iter().map(describe).collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn a_message_is_acknowledged_once() {
    for mode in Mode::ALL {
        let mut fixture = Fixture::new(mode);
        fixture.send("a0");
        let received = fixture.receive(SIMPLE);
        assert_eq!((&*text(&received), &*fixture.consume(PUSH)), ("a0#1", ""), "{mode:?}");
        fixture.ok(received[0].ack());
        for request in [received[0].ack(), received[0].change(1, false), received[0].dead_letter()] {
            assert_eq!(fixture.code(request), Code::NO_MESSAGE, "{mode:?}");
        }
        fixture.run(INVISIBLE_MS + REVIVE_MS);
        assert_eq!(fixture.consume(SIMPLE), "", "{mode:?}");
    }
}

#[test]
fn a_receipt_stays_valid_after_its_invisible_time_changes() {
    for mode in Mode::ALL {
        let mut fixture = Fixture::new(mode);
        fixture.send("a0");
        let received = fixture.receive(SIMPLE);
        for _ in 0..2 {
            fixture.run(50_000);
            fixture.ok(received[0].change(55_000, false));
            assert_eq!(fixture.consume(PUSH), "", "{mode:?}");
        }
        fixture.ok(received[0].ack());
    }
}

#[test]
fn a_message_is_dead_lettered_after_its_last_attempt() {
    for mode in Mode::ALL {
        let mut fixture = Fixture::new(mode);
        fixture.send("a0");
        let mut previous: Option<Message> = None;
        for attempt in 1..=3 {
            let mut received = fixture.receive(SIMPLE);
            assert_eq!(text(&received), format!("a0#{attempt}"), "{mode:?}");
            if let Some(stale) = previous.replace(received.remove(0)) {
                assert_eq!(fixture.code(stale.ack()), Code::NO_MESSAGE, "{mode:?}");
            }
            fixture.run(INVISIBLE_MS + REVIVE_MS);
        }
        assert_eq!((&*fixture.consume(SIMPLE), &*fixture.dead_letters()), ("", "a0@T"), "{mode:?}");
        fixture.send("a1");
        assert_eq!(fixture.consume(SIMPLE), "a1#1", "{mode:?}");
    }
}

#[test]
fn a_suspended_delivery_does_not_count_as_an_attempt() {
    for mode in Mode::ALL {
        let mut fixture = Fixture::new(mode);
        fixture.send("a0");
        for (suspend, expected) in [(true, "a0#1"), (false, "a0#1"), (true, "a0#2"), (true, "a0#2"), (true, "a0#2")] {
            let received = fixture.receive(PUSH);
            assert_eq!(text(&received), expected, "{mode:?}");
            fixture.ok(received[0].change(0, suspend));
            fixture.run(REVIVE_MS);
        }
    }
}

#[test]
fn a_consumer_dead_letters_a_message_once() {
    for mode in Mode::ALL {
        let mut fixture = Fixture::new(mode);
        fixture.send("a0");
        // In an unordered group, the second attempt comes from the retry topic.
        let first = fixture.receive(PUSH);
        fixture.ok(first[0].change(0, false));
        fixture.run(REVIVE_MS);
        let second = fixture.receive(PUSH);
        assert_eq!(fixture.code(first[0].dead_letter()), Code::NO_MESSAGE, "{mode:?}");
        fixture.ok(second[0].dead_letter());
        assert_eq!(fixture.code(second[0].dead_letter()), Code::NO_MESSAGE, "{mode:?}");
        fixture.send("a1");
        assert_eq!((&*fixture.consume(PUSH), &*fixture.dead_letters()), ("a1#1", "a0@T"), "{mode:?}");
    }
}

#[test]
fn a_suspended_receive_ends_with_a_message_or_at_its_deadline() {
    for mode in Mode::ALL {
        let mut fixture = Fixture::new(mode);
        let call = fixture.poll(PUSH);
        fixture.run(20_000);
        assert_eq!(fixture.polled(call), "", "{mode:?}");
        let call = fixture.poll(PUSH);
        fixture.send("a0");
        assert_eq!(fixture.polled(call), "a0#1", "{mode:?}");
    }
}

#[test]
fn an_offset_reset_wakes_a_suspended_receive() {
    for mode in [Mode::Unordered, Mode::Ordered] {
        let mut fixture = Fixture::new(mode);
        fixture.send("a0");
        assert_eq!(fixture.consume(PUSH), "a0#1");
        let waiting = fixture.poll(PUSH);
        let reset = skylark_core::wire::request::Admin::ResetOffset {
            group: "G",
            topic: "T",
            queue_id: Some(0),
            offset: Some(0),
            timestamp: 0,
            force: true,
        };
        assert_eq!(fixture.code(Request::Admin(reset)), Code::SUCCESS);
        assert_eq!(fixture.polled(waiting), "a0#1", "{mode:?}");
    }
}

#[test]
fn a_canceled_receive_responds_at_once_and_takes_no_message() {
    for mode in Mode::ALL {
        let mut fixture = Fixture::new(mode);
        let canceled = fixture.poll(PUSH);
        let other = fixture.poll(PUSH);
        for _ in 0..2 {
            fixture.world.broker.cancel_receive(canceled);
        }
        fixture.send("a0");
        assert_eq!((&*fixture.polled(canceled), &*fixture.polled(other)), ("", "a0#1"), "{mode:?}");
        assert!(fixture.world.replies.is_empty(), "{mode:?}");
    }
}

#[test]
fn receives_over_the_limit_are_refused() {
    for mode in Mode::ALL {
        let mut fixture = Fixture::with_config(mode, BrokerConfig { max_held_pulls: 1, ..BrokerConfig::default() });
        fixture.poll(PUSH);
        assert_eq!(fixture.code(SIMPLE.waiting().request()), Code::POLLING_FULL, "{mode:?}");
    }
}

#[test]
fn a_dead_letter_records_its_reason() {
    let long = format!("handler:bad\n{}", "é".repeat(300));
    let bounded = format!("bad {}", "é".repeat(254));
    for mode in Mode::ALL {
        for (report, cause, error) in [(None, "expired", None), (Some(&*long), "handler", Some(&*bounded))] {
            let mut fixture = Fixture::new(mode);
            fixture.send("a0");
            for _ in 0..3 {
                let message = &fixture.receive(SIMPLE)[0];
                if let failure @ Some(_) = report {
                    let invisible_ms = 0;
                    let suspend = false;
                    fixture.ok(request_about!(message, ChangeInvisible, invisible_ms, suspend, failure));
                }
                fixture.run(INVISIBLE_MS + REVIVE_MS);
            }
            assert_eq!(fixture.consume(SIMPLE), "", "{mode:?}");
            let pulled = fixture.world.expect_pull(Request::Pull(PullMessage { group: "H", ..pull("%DLQ%G", 0) }));
            let (record, _) = Record::parse(pulled.slices[0].as_ref()).expect("a record");
            let reason = ["ORIGIN_GROUP", "DLQ_CAUSE", "DLQ_CONSUMER", "DLQ_ERROR"]
                .map(|name| properties::get(record.properties, name));
            assert_eq!(
                (reason, record.reconsume_times),
                ([Some("G"), Some(cause), Some("simple"), error], 3),
                "{mode:?}"
            );
        }
    }
}

#[test]
fn a_filtered_poll_searches_until_its_time_ends() {
    let mut fixture = Fixture::new(Mode::Unordered);
    fixture.consume(SIMPLE);
    for _ in 0..20_000 {
        fixture.world.send_ok("T", "other", b"x");
    }
    fixture.world.send_ok("T", "rare", b"found");
    let call = fixture.poll(Consumer { filter: ("TAG", "rare"), ..SIMPLE });
    fixture.run(REVIVE_MS);
    assert_eq!(fixture.polled(call), "found#1");
}

#[test]
fn an_ordered_push_response_has_one_queue() {
    let mut fixture = Fixture::new(Mode::Ordered);
    let config = crate::state::tables::topics::plain_config("T", 2, 6);
    fixture.ok(Request::UpdateTopic { config });
    fixture.consume(PUSH);
    for queue_id in 0..2 {
        fixture.start(ConnId(1), Request::Send(SendMessage { queue_id, ..message("T", "", b"m") }));
    }
    assert_eq!([text(&fixture.receive(PUSH)), text(&fixture.receive(PUSH))], ["m#1", "m#1"]);
}
