//! A property test: after any deletions, expiries and new creations of a topic, no request returns an old message
//! (SEC-4). HTTP and gRPC read through the same requests.

use proptest::prelude::*;
use skylark_core::ordered::OrdSet;
use skylark_core::record::Record;
use skylark_core::record::properties::LITE_TOPIC;
use skylark_core::wire::names::BROKER_ONLY;
use skylark_core::wire::request::{Admin, Pop, QueryMessage};

use super::deferred::{RestartableBroker, Shutdown};
use super::light::{ANN, MINUTE, queue, read, set_topic};
use super::reserve_time::pop;
use super::*;

#[derive(Clone, Copy, Debug)]
enum Step {
    Send,
    /// Sends a message of which the broker stores a copy when it is due.
    Defer(&'static str),
    /// Returns the latest message for a retry.
    SendBack,
    /// Receives messages, which return to a retry topic after a second.
    Pop,
    Wait,
    Expire,
    Delete,
    Create,
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    use Step::{Create, Defer, Delete, Expire, Pop, Restart, Send, SendBack, Wait};
    let steps =
        [Send, Send, Defer("DELAY"), Defer("TIMER_DELAY_SEC"), SendBack, Pop, Wait, Expire, Delete, Create, Restart];
    prop::sample::select(steps.to_vec())
}

/// A broker with the topic `T`, and the bodies that it may still return. Each body is a unique number.
struct Model {
    node: RestartableBroker,
    has_topic: bool,
    sent: Vec<(String, i64)>,
    /// Messages that are in the topic itself, where they expire.
    current: OrdSet<String>,
    /// Messages that may have a copy in another topic, which has its own retention.
    copied: OrdSet<String>,
}

impl Model {
    fn send(&mut self, properties: &[(&str, &str)]) -> String {
        let body = self.sent.len().to_string();
        let position = self.node.broker.log.end().0 as i64;
        let reply = self.node.send(&body, &[properties, &[("KEYS", "k")]].concat());
        assert!(matches!(reply, Reply::Sent(_)), "{reply:?}");
        self.sent.push((body.clone(), position));
        body
    }

    fn apply(&mut self, step: Step) {
        match step {
            Step::Send if self.has_topic => {
                let body = self.send(&[(LITE_TOPIC, "ann")]);
                self.current.insert(body);
            }
            Step::Defer(property) if self.has_topic => {
                let body = self.send(&[(property, "1")]);
                self.copied.insert(body);
            }
            Step::Send | Step::Defer(_) => {}
            Step::SendBack => {
                let Some((body, position)) = self.sent.last().cloned() else { return };
                let request = Request::SendBack {
                    position,
                    group: "push",
                    delay_level: 1,
                    origin_id: "",
                    origin_topic: "T",
                    max_reconsume_times: None,
                    failure: None,
                };
                self.node.request(request);
                self.copied.extend(Some(body).filter(|body| self.current.contains(body)));
            }
            Step::Pop => {
                let received = self.checked(pop(false, 1000));
                self.copied.extend(received);
            }
            Step::Wait => self.node.run(15_000),
            Step::Expire => {
                self.node.skip_wall(61 * MINUTE);
                self.current.clear();
            }
            Step::Delete => {
                assert_eq!(self.node.request(Request::Admin(Admin::DeleteTopic { topic: "T" })), Some(Reply::Done));
                self.has_topic = false;
                self.current.clear();
                self.copied.clear();
            }
            Step::Create => {
                assert_eq!(self.node.request(set_topic("T", &[("reserve.time", "1")])), Some(Reply::Done));
                self.has_topic = true;
            }
            Step::Restart => self.node.restart(Shutdown::Clean),
        }
    }

    /// Returns the bodies in the response to a request. Panics if one is old.
    fn checked(&mut self, request: Request<'_>) -> OrdSet<String> {
        let name = format!("{request:?}");
        let slices = match self.node.request(request) {
            Some(Reply::Pulled(pulled)) => pulled.slices,
            Some(Reply::Generic(response)) => response.slices,
            Some(Reply::Queried { slices, .. } | Reply::Messages(slices)) => slices,
            _ => Vec::new(),
        };
        let body = |slice: &ChunkSlice| String::from_utf8_lossy(Record::parse(slice).expect("a record").0.body).into();
        let bodies: OrdSet<String> = slices.iter().map(body).collect();
        for body in bodies.iter().filter(|body| body.parse::<usize>().is_ok()) {
            assert!(self.current.contains(body) || self.copied.contains(body), "{name} returned message {body}");
        }
        bodies
    }

    fn check_reads(&mut self) {
        let query = |topic, key, unique| {
            let start = Unix(0);
            let end = Unix(i64::MAX);
            Request::QueryMessage(QueryMessage { topic, key, max: 64, start, end, unique, by_tag: false })
        };
        let sent = self.sent.clone();
        for topic in ["T", ANN, "%RETRY%push", "%RETRY%G_T"].iter().chain(BROKER_ONLY.iter()) {
            for offset in 0..=sent.len() as i64 {
                self.checked(Request::Pull(read(topic, offset)));
                self.checked(Request::Pull(pull(topic, offset)));
            }
            self.checked(query(topic, "k", false));
        }
        for group in ["G", "new"] {
            self.checked(Request::Pop(Pop::Peek { group, queue: queue("T"), max: 32 }));
        }
        let mut position = 0;
        while let Ok(Some(record)) = self.node.broker.log.record_at(skylark_core::ids::LogPos(position)) {
            self.checked(Request::ViewMessage { position: position as i64 });
            position += record.as_ref().len() as u64;
        }
        for (body, _) in &sent {
            let found = self.checked(Request::QueryMessage(QueryMessage {
                topic: "T",
                key: body,
                max: 64,
                start: Unix(0),
                end: Unix(i64::MAX),
                unique: true,
                by_tag: false,
            }));
            assert!(found.contains(body) || !self.current.contains(body), "message {body} is missing");
        }
    }
}

proptest! {
    #[test]
    fn no_request_returns_a_deleted_or_expired_message(steps in prop::collection::vec(step(), 1..24)) {
        let node = RestartableBroker::new();
        let mut model = Model { node, has_topic: false, sent: Vec::new(), current: OrdSet::new(), copied: OrdSet::new() };
        for step in [Step::Create].into_iter().chain(steps).chain([Step::Create, Step::Wait, Step::Pop]) {
            model.apply(step);
            model.check_reads();
        }
    }
}
