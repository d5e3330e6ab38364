//! Tests of lite consumer groups. This file has the shared helpers. All tests use group `G` and parent topic `T`.

mod acl;
mod admin;
mod delivery;
mod subscriptions;

use super::light::{ANN, MINUTE};
use super::*;
use skylark_core::record::Record;
use skylark_core::record::properties::LITE_TOPIC;
use skylark_core::wire::body::GroupConfig;
use skylark_core::wire::body::lite::SubscriptionAction::{Add, Clear, Remove, Replace};
use skylark_core::wire::body::lite::{StartOffset, SubscriptionAction, SubscriptionChange, SubscriptionChanges};
use skylark_core::wire::light::LiteTopic;
use skylark_core::wire::request::{Body, Group, Lite, Pop};

const INVISIBLE_MS: u64 = 5000;
const BIND: (&str, &str) = ("+lite.bind.topic", "T");
const WILDCARD: (&str, &str) = ("+lite.sub.wildcard", "true");
const EXCLUSIVE: (&str, &str) = ("+lite.sub.model", "Exclusive");
const PARENT: QueueRef<'_> = QueueRef { topic: "T", queue_id: 0 };

/// A client: its connection and its client id.
type Client = (ConnId, &'static str);
const ONE: Client = (ConnId(11), "one");
const TWO: Client = (ConnId(12), "two");

/// A popped message.
#[derive(Debug)]
struct Popped {
    lite: String,
    offset: i64,
    position: i64,
    receipt: String,
    /// The body, followed by `+` and the retry count unless that is 0.
    text: String,
}

/// A broker with a lite group.
struct LiteWorld {
    world: World,
}

impl LiteWorld {
    fn new(attributes: &[(&str, &str)]) -> Self {
        Self::with_config(BrokerConfig::default(), attributes)
    }

    fn with_config(config: BrokerConfig, attributes: &[(&str, &str)]) -> Self {
        let world = World::with_topic(config, &[("lite.topic.expiration", "10")]);
        let mut lite = Self { world };
        lite.set_group(&[&[BIND], attributes].concat());
        lite
    }

    /// Creates or updates the group, with two retries.
    fn set_group(&mut self, attributes: &[(&str, &str)]) {
        let attributes = attributes.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
        let config = GroupConfig { attributes, retry_max: 2, ..GroupConfig::new("G") }.encode();
        assert_eq!(self.world.request(Request::Group(Group::Update { config: Body(&config) })), Some(Reply::Done));
    }

    /// Sends each message to the lite topic that its first letter names.
    fn send(&mut self, bodies: &str) {
        for body in bodies.split(' ') {
            self.world.send_lite(&body[..1], body);
        }
    }

    /// Returns the `client:lite` of each unsubscribe notification.
    fn notices(&self) -> Vec<String> {
        let notices = self.world.frames.iter().filter_map(|(_, frame)| {
            with_frame(frame, |frame| match Request::decode_for_client(&frame) {
                Ok(Request::Lite(Lite::Unsubscribed { client, lite, .. })) => Some(format!("{client}:{lite}")),
                _ => None,
            })
        });
        notices.collect()
    }

    fn request(&mut self, conn: ConnId, request: Request<'_>) -> Reply<ChunkSlice> {
        self.world.request_on(conn, request).expect("a response")
    }

    fn change(&mut self, client: Client, action: SubscriptionAction, names: &str, start: Option<StartOffset>) -> Code {
        let lite_topics = names.split_whitespace().map(String::from).collect();
        let group = "G".into();
        let topic = "T".into();
        let change =
            SubscriptionChange { action, client: client.1.into(), group, lite_topics, start, topic, wildcard: None };
        let body = SubscriptionChanges { changes: vec![change] }.encode();
        self.request(client.0, Request::Lite(Lite::Subscribe { changes: Body(&body) })).code()
    }

    fn subscribe(&mut self, client: Client, action: SubscriptionAction, names: &str) {
        assert_eq!(self.change(client, action, names, None), Code::SUCCESS);
    }

    fn start_pop(&mut self, (conn, client): Client, poll_ms: i64, attempt: Option<&str>) -> Call {
        let invisible_ms = INVISIBLE_MS as i64;
        let born_at = None;
        let pop = Lite::Receive { client, group: "G", topic: "T", max: 32, invisible_ms, poll_ms, born_at, attempt };
        self.world.start(conn, Request::Lite(pop))
    }

    /// Returns the response to a pop that does not wait.
    fn try_pop(&mut self, client: Client) -> Reply<ChunkSlice> {
        let call = self.start_pop(client, 0, None);
        self.world.take_reply(call).expect("a response")
    }

    fn pop(&mut self, client: Client) -> Vec<Popped> {
        messages(self.try_pop(client))
    }

    /// Returns the messages of a pop, or `None` if it is still suspended.
    fn polled(&mut self, call: Call) -> Option<Vec<Popped>> {
        self.world.take_reply(call).map(messages)
    }

    fn ack(&mut self, messages: &[Popped]) {
        for Popped { lite, offset, receipt, .. } in messages {
            let ack = Pop::Ack { group: "G", queue: PARENT, receipt, offset: *offset, lite: Some(lite) };
            assert_eq!(self.request(ConnId(1), Request::Pop(ack)), Reply::Done);
        }
    }

    /// Pops and acknowledges messages, and returns them as text.
    fn consume(&mut self, client: Client) -> String {
        let popped = self.pop(client);
        self.ack(&popped);
        text(&popped)
    }

    fn change_invisible(&mut self, message: &Popped, invisible_ms: i64, suspend: bool) -> Code {
        let receipt = &*message.receipt;
        let offset = message.offset;
        let lite = Some(&*message.lite);
        let suspend = Some(suspend);
        let change = Pop::ChangeInvisible {
            group: "G",
            queue: PARENT,
            receipt,
            offset,
            invisible_ms,
            suspend,
            lite,
            failure: None,
            lease_ms: None,
            alone: None,
            max_retries: None,
        };
        self.request(ConnId(1), Request::Pop(change)).code()
    }

    fn close(&mut self, client: Client) {
        self.world.broker.handle_closed(self.world.now, client.0);
        self.world.drain();
    }

    fn dead_letters(&mut self) -> Vec<Vec<u8>> {
        bodies(&self.world.expect_pull(Request::Pull(PullMessage { group: "H", ..pull("%DLQ%G", 0) })))
    }
}

fn messages(reply: Reply<ChunkSlice>) -> Vec<Popped> {
    let Reply::Generic(response) = reply else { panic!("expected a pop response, got {reply:?}") };
    assert_eq!(response.code, if response.slices.is_empty() { Code::POLLING_TIMEOUT } else { Code::SUCCESS });
    let field = |name| response.fields.iter().find(|(key, _)| *key == name).map_or("", |(_, value)| value);
    let message = |(slice, retries): (&ChunkSlice, &str)| {
        let (record, _) = Record::parse(slice.as_ref()).expect("a record");
        let name = properties::get(record.properties, LITE_TOPIC).expect("a lite topic");
        let offset = properties::light_offset(record.properties, &LiteTopic { parent: "T", name }.queue());
        let body = String::from_utf8_lossy(record.body);
        Popped {
            lite: name.into(),
            offset: offset.expect("an offset") as i64,
            position: record.position.0 as i64,
            receipt: format!("0 {} {INVISIBLE_MS} 999", field("popTime")),
            text: if retries == "0" { body.into() } else { format!("{body}+{retries}") },
        }
    };
    response.slices.iter().zip(field("orderCountInfo").split(';')).map(message).collect()
}

fn text(messages: &[Popped]) -> String {
    messages.iter().map(|message| &*message.text).collect::<Vec<_>>().join(" ")
}
