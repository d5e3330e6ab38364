//! The light queue workload: sends to lite topics and other light queues, deletes a parent topic, reads by offset
//! from every replica, and consumes through lite groups.
//!
//! One extra node, the [`LightClient`], makes all these requests. It exists only in plans that have light queue steps
//! (see `Plan::with_light_queues`), so other plans run as if this module did not exist. The oracle sees each request
//! when a broker receives it, and each response when the broker sends it.

mod client;

use std::ops::Range;

use skylark_core::config::BrokerConfig;
use skylark_core::ids::Call;
use skylark_core::record::{Record, properties};
use skylark_core::time::Now;
use skylark_core::wire::codes::Code;
use skylark_core::wire::encode;
use skylark_core::wire::light::LiteTopic;
use skylark_core::wire::reply::{Positions, PullResponse, Reply};
use skylark_core::wire::request::Request;

use crate::node::{Machine, Role, member};
use crate::oracle::{CheckResult, LightPull, LightRecord, Replica};
use crate::plan::SendFlags;
use crate::random::Random;
use crate::workload::tag;
use crate::world::World;
pub use client::LightClient;

/// Whether this build has the workload. The Lab cannot run it, and this constant lets the compiler drop it from the
/// Lab's wasm module.
pub const IS_AVAILABLE: bool = cfg!(not(target_arch = "wasm32"));

/// The request ids of the [`LightClient`]. No other simulated client uses them.
const REQUEST_IDS: Range<i32> = 1 << 28..1 << 29;

/// A topic of type LITE whose lite topics never expire.
const INBOX: &str = "inbox";
/// A topic of type LITE whose lite topics expire after [`EXPIRATION_MINUTES`].
pub const EXPIRING: &str = "sessions";
pub const EXPIRATION_MINUTES: u64 = 1;
/// A topic of type LITE that plans delete and create again.
pub const DELETED: &str = "scratch";
/// An ordinary topic whose messages name their light queues themselves.
const EVENTS: &str = "events";
/// The topics of type LITE. Each has a lite consumer group.
pub const CONSUMED: [&str; 3] = [INBOX, EXPIRING, DELETED];

/// The light queues of each broker. Some names share a prefix or differ only in their parent.
pub const QUEUES: [&str; 11] = [
    "%LMQ%$inbox$a",
    "%LMQ%$inbox$b",
    "%LMQ%$inbox$ab",
    "%LMQ%$sessions$a",
    "%LMQ%$sessions$b",
    "%LMQ%$sessions$c",
    "%LMQ%$scratch$a",
    "%LMQ%$scratch$b",
    "%LMQ%$events$a",
    "%LMQ%x",
    "%LMQ%y",
];

/// The destination of a message.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    topic: &'static str,
    /// The property `__LITE_TOPIC`, or an empty string.
    lite: &'static str,
    /// The property `INNER_MULTI_DISPATCH`, or an empty string.
    dispatch: &'static str,
    /// The percentage of sends that go to this target. Rarely used queues expire, or lose all messages to retention.
    pub share: u64,
}

pub const TARGETS: [Target; 11] = [
    Target { topic: INBOX, lite: "a", dispatch: "", share: 30 },
    Target { topic: INBOX, lite: "b", dispatch: "", share: 10 },
    Target { topic: INBOX, lite: "ab", dispatch: "", share: 2 },
    Target { topic: EXPIRING, lite: "a", dispatch: "", share: 14 },
    Target { topic: EXPIRING, lite: "b", dispatch: "", share: 5 },
    Target { topic: EXPIRING, lite: "c", dispatch: "", share: 2 },
    Target { topic: DELETED, lite: "a", dispatch: "", share: 13 },
    Target { topic: DELETED, lite: "b", dispatch: "", share: 4 },
    Target { topic: EVENTS, lite: "", dispatch: "%LMQ%x,%LMQ%y", share: 10 },
    Target { topic: EVENTS, lite: "", dispatch: "%LMQ%y", share: 5 },
    Target { topic: EVENTS, lite: "a", dispatch: "%LMQ%x", share: 5 },
];

/// Lets producers name light queues themselves.
pub fn configure(config: &mut BrokerConfig) {
    config.lmq = true;
    config.multi_dispatch = true;
}

/// Returns the index in [`QUEUES`] of the queue called `name`.
pub fn queue_index(name: &str) -> Option<usize> {
    QUEUES.iter().position(|queue| *queue == name)
}

/// Returns the parent topic of the queue with this index, if the queue is a lite topic.
pub fn parent_of(queue: usize) -> Option<&'static str> {
    LiteTopic::from_queue(QUEUES[queue]).map(|lite| lite.parent)
}

/// Returns the lite topic that a stored record was sent to.
fn lite_topic_of<'a>(record: &Record<'a>) -> Option<LiteTopic<'a>> {
    Some(LiteTopic { parent: record.topic, name: properties::get(record.properties, properties::LITE_TOPIC)? })
}

/// Returns the offset of a stored record in the light queue called `queue`.
fn offset_in(record: &Record<'_>, queue: &str) -> Option<u64> {
    let list = |name| Some(properties::get(record.properties, name)?.split(','));
    let mut pairs = list(properties::MULTI_DISPATCH)?.zip(list(properties::MULTI_QUEUE_OFFSET)?);
    pairs.find(|(name, _)| *name == queue)?.1.parse().ok()
}

/// A message for [`LightClient::send`].
struct Message {
    number: u64,
    target: Target,
    body: Vec<u8>,
}

impl World {
    pub fn start_light_client(&mut self, node: usize, now: Now) {
        let cluster = &self.plan.cluster;
        let replicas = |broker| (0..=cluster.extra_replicas()).map(|id| member(cluster, broker, id)).collect();
        let random = Random::salted(self.plan.seed, "light client", 0);
        let client = LightClient::new(self.brokers().map(replicas), random, now);
        self.nodes[node].machine = Some(Machine::LightClient(Box::new(client)));
    }

    /// Handles one output of the light client. Returns `false` if there is none.
    pub fn poll_light_client(&mut self, node: usize) -> bool {
        let Some(Machine::LightClient(client)) = &mut self.nodes[node].machine else { return false };
        if let Some(number) = client.take_commit() {
            self.oracle.on_commit(number);
        } else if let Some(output) = skylark_core::machine::Machine::poll_output(&mut **client) {
            self.handle_output(node, output);
        } else {
            return false;
        }
        true
    }

    /// Sends `count` messages to the broker with index `broker`. `target_and_flags` is an index into [`TARGETS`] times
    /// 16, plus the `SendFlags` bits.
    pub fn send_light(&mut self, broker: u64, count: u64, target_and_flags: u64) {
        let (Some(node), Some(master)) = (self.light_node(), self.master_of(broker)) else { return };
        let first = (target_and_flags / 16) as usize % TARGETS.len();
        let flags = SendFlags(target_and_flags % 16);
        // A batch alternates between the target and the first target of the same topic.
        let sibling = TARGETS.iter().position(|target| target.topic == TARGETS[first].topic).unwrap_or(first);
        let mut messages = Vec::new();
        for index in 0..count {
            let number = self.next_message;
            self.next_message += 1;
            let target = TARGETS[if flags.is_batch() && index % 2 == 1 { sibling } else { first }];
            messages.push(Message { number, target, body: self.body(number) });
            if flags.is_transactional() {
                self.oracle.on_send_half(self.time, (node, 0), number, u64::MAX);
            }
        }
        self.stats.sent += count;
        // A fault-free run must resolve every transaction, even if no other producer is connected to the broker.
        let awaits_checks = !self.oracle.is_fault_free();
        self.with_light_client(|client, now| client.send(now, master, &messages, flags, awaits_checks));
    }

    /// Deletes the topic [`DELETED`] on the broker with index `broker`. A later send creates the topic again.
    pub fn delete_parent(&mut self, broker: u64) {
        if let Some(master) = self.master_of(broker) {
            self.with_light_client(|client, now| client.delete_topic(now, master, DELETED));
        }
    }

    /// Runs the light queue part of the final check. `second` is the time since the faults were healed. The client
    /// first reads every queue on every replica, and then adds a message to each queue to reveal its next offset.
    ///
    /// Returns `false` if the check must wait for a slave. The caller then repeats the call with the same `second`.
    pub fn audit_light_queues(&mut self, second: u64) -> bool {
        if second == 6 && self.light_node().is_some() {
            if !self.oracle.can_start_light_audit() {
                return false;
            }
            self.oracle.start_light_audit();
            self.with_light_client(LightClient::start_audit);
        } else if second == 8 {
            for broker in 0..self.plan.cluster.brokers {
                (0..TARGETS.len() as u64).for_each(|target| self.send_light(broker, 1, target * 16));
            }
        }
        true
    }

    fn light_node(&self) -> Option<usize> {
        self.nodes.iter().rposition(|node| node.role == Role::LightClient)
    }

    fn with_light_client(&mut self, f: impl FnOnce(&mut LightClient, Now)) {
        let Some(node) = self.light_node() else { return };
        self.with(node, |machine, now| {
            if let Machine::LightClient(client) = machine {
                f(client, now);
            }
        });
    }

    /// Returns a node that claims to be the master of the broker with index `broker`.
    fn master_of(&self, broker: u64) -> Option<usize> {
        let of = self.brokers().start + (broker % self.plan.cluster.brokers) as usize;
        if self.plan.cluster.members == 0 {
            return Some(of);
        }
        self.members(of).into_iter().find(|member| self.oracle.is_leader(*member))
    }

    fn replica(&self, node: usize) -> Replica {
        match self.nodes[node].role {
            Role::Slave { of } | Role::Member { of, .. } => Replica { broker: of, node },
            _ => Replica { broker: node, node },
        }
    }

    /// Passes a request to the oracle if the light client sent it.
    pub fn observe_light_request(&mut self, node: usize, call: &Call, request: &Request<'_>) {
        if REQUEST_IDS.contains(&call.opaque) {
            self.oracle.on_light_request(self.time, self.replica(node).broker, call.opaque, request);
        }
    }

    /// Passes a response to the oracle if it is for the light client.
    pub fn check_light_reply<L: AsRef<[u8]>>(&mut self, node: usize, call: &Call, reply: &Reply<L>) {
        if !REQUEST_IDS.contains(&call.opaque) {
            return;
        }
        let time = self.time;
        let replica = self.replica(node);
        let id = call.opaque;
        let result = match reply {
            Reply::Sent(sent) if sent.code == Code::SUCCESS => match &sent.positions {
                Positions::One(at) => self.oracle.on_light_ack(time, replica.broker, id, &[*at]),
                Positions::Many(many) => self.oracle.on_light_ack(time, replica.broker, id, many),
            },
            Reply::Pulled(pulled) => self.check_light_pull(replica, id, pulled),
            // Only the response to a pop has messages.
            Reply::Generic(_) => self
                .light_records(encode::slices(reply), |record| queue_index(&lite_topic_of(record)?.queue()))
                .and_then(|records| {
                    self.log(|| format!("node {node} responds to light request {id} with {records:?}"));
                    self.oracle.check_light_pop(time, replica, &records)
                }),
            Reply::Done => {
                self.oracle.on_light_request_done(replica.broker, id);
                Ok(())
            }
            Reply::Refused(refusal) => {
                self.log(|| format!("node {node} refuses light request {id}: {}", refusal.remark));
                Ok(())
            }
            _ => Ok(()),
        };
        self.record_check(result);
    }

    fn check_light_pull<L: AsRef<[u8]>>(&mut self, replica: Replica, id: i32, pulled: &PullResponse<L>) -> CheckResult {
        let Some((queue, from)) = self.oracle.take_light_pull(id) else { return Ok(()) };
        let records = self.light_records(&pulled.slices, |_| Some(queue))?;
        let next = pulled.next as u64;
        let end = pulled.max as u64;
        let pull = LightPull { queue, from, is_gap: pulled.code == Code::PULL_OFFSET_MOVED, next, end, records };
        self.log(|| format!("node {} serves {}: {} {pull:?}", replica.node, QUEUES[queue], pulled.remark));
        self.oracle.check_light_pull(self.time, replica, &pull)
    }

    /// Decodes the records of a response and checks that they are intact. `queue_of` returns the index of the queue
    /// that a record was read from.
    fn light_records<L: AsRef<[u8]>>(
        &self,
        slices: &[L],
        queue_of: impl Fn(&Record<'_>) -> Option<usize>,
    ) -> CheckResult<Vec<LightRecord>> {
        let mut records = Vec::new();
        for mut rest in slices.iter().map(AsRef::as_ref) {
            while !rest.is_empty() {
                let (record, remaining) =
                    Record::parse(rest).map_err(|error| ("DEL-3", format!("a light queue returned {error:?}")))?;
                rest = remaining;
                let is_intact = |number: &u64| {
                    record.body == self.body(*number)
                        && properties::get(record.properties, properties::TAGS) == Some(tag(*number))
                };
                let number = record.body.first_chunk().map(|prefix| u64::from_be_bytes(*prefix)).filter(is_intact);
                let place = queue_of(&record).and_then(|queue| Some((queue, offset_in(&record, QUEUES[queue])?)));
                let position = record.position.0;
                let text = record.properties;
                let Some((number, (queue, offset))) = number.zip(place) else {
                    return Err((
                        "DEL-3",
                        format!("the record at {position} is changed or in a wrong queue: {text:?}"),
                    ));
                };
                records.push(LightRecord { queue, offset, number, position });
            }
        }
        Ok(records)
    }
}
