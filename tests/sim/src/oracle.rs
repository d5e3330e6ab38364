//! The oracle checks Skylark's guarantees during a simulation (SIM-4). It uses only network traffic and what
//! applications observe, never the internal state of a server or client.
//!
//! A send has one of three outcomes: acked, refused or unknown. It counts as acked as soon as the broker sends the ack,
//! even if the producer never receives it.
//!
//! With async flush, a power failure may lose acked messages, but only those acked after the start of the last
//! successful flush. This period is the *loss window*. Recovery reuses the queue offsets of the lost messages, so only
//! offsets from the loss window may refer to two different messages.

mod deferred;
mod final_check;
pub mod history;
mod leaders;
mod ledger;
mod light;
mod locks;
mod offsets;
mod ordering;
mod pops;
mod requests;
mod restart;
mod settings;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};

use skylark_client_core::SendId;

use crate::coverage::Coverage;
use crate::plan::Plan;
use crate::workload::{DISCARDED, RETRY, subscribes_to};
use leaders::Leaders;
pub use leaders::MAX_STALENESS_US;
pub use light::{LightPull, LightRecord, Replica};
use ordering::{DeliveryOrder, QueueOwners};
pub use pops::PopAttempt;
pub use requests::ObservedRequest;
pub use settings::Setting;
use transactions::TransactionState;

/// Upper bound on the size of a record in a log that the simulator corrupts, in bytes.
const MAX_RECORD_BYTES: u64 = 8_192;

/// The result of a check. An error holds the id of the violated guarantee and a description.
pub type CheckResult<T = ()> = Result<T, (&'static str, String)>;

/// An offset in a specific queue. A value with offset 0 is also used as the map key for the whole queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueuePosition {
    pub broker: usize,
    pub topic: u64,
    pub queue: i32,
    pub offset: u64,
}

impl QueuePosition {
    /// Returns the position of `offset` in the same queue.
    fn at(self, offset: u64) -> Self {
        Self { offset, ..self }
    }
}

/// The position of a message, as reported to a producer or consumer.
#[derive(Clone, Debug)]
pub struct ReportedPosition {
    pub queue_pos: QueuePosition,
    /// Physical offset in the commit log.
    pub position: u64,
    /// The `UNIQ_KEY`.
    pub key: String,
}

/// Identifies a send: the client's node, its incarnation (which changes on each restart), and the client's send id.
pub type SendKey = (usize, u64, SendId);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SendState {
    Pending,
    Acked,
    Unknown,
    Refused,
}

#[derive(Clone, Debug)]
struct SendRecord {
    topic: u64,
    producer: (usize, u64),
    sent_at: u64,
    state: SendState,
    ordered: Option<QueuePosition>,
    /// The sharding key that selected the queue.
    key: Option<u64>,
    /// Set for a delayed message, as (wall-clock time of each broker at the time of the send, requested delay). All
    /// values are in ms.
    delayed: Option<(Vec<i64>, i64)>,
    /// Set for a transactional message.
    half: Option<TransactionState>,
}

/// A message that a client observed at a queue position.
#[derive(Clone, Debug)]
struct SeenMessage {
    number: u64,
    position: u64,
    first_seen_at: u64,
    acked: bool,
}

/// An ack that a broker sent.
#[derive(Clone, Debug)]
struct AckRecord {
    time: u64,
    key: String,
    /// Whether the slave also has the message and has not lost power since.
    replicated: bool,
    /// Whether the producer received the ack, and so will not resend the message.
    received: bool,
}

/// An offset query, offset commit or pull whose response is pending.
#[derive(Clone, Debug)]
pub enum OffsetRequest {
    /// Includes the number of commits to the queue that arrived before the query, and the offset that they left.
    Query(String, QueuePosition, usize, Option<i64>),
    Commit(String, QueuePosition, i64),
    Pull(QueuePosition),
}

type Offsets = BTreeMap<(String, QueuePosition), i64>;

/// The oracle's model of one broker.
#[derive(Clone, Debug, Default)]
struct BrokerModel {
    /// The sends that the broker has acknowledged, keyed by the message's physical offset in the log.
    acks: BTreeMap<u64, AckRecord>,
    /// Physical offset and key of each acked message that was lost.
    lost: Vec<(u64, String)>,
    /// The messages in `lost` for which the producer received the ack. The producer does not resend these messages, so
    /// they must never reappear.
    lost_permanently: BTreeSet<(u64, String)>,
    /// The times at which the slave last joined, and last served messages without having joined since the master's start.
    slave_joined_at: u64,
    slave_served_at: u64,
    /// Time at which the broker last started.
    started_at: u64,
    /// Start time of the last successful flush.
    flushed_at: u64,
    /// The value of `flushed_at` at each of the broker's last three send acks, oldest first.
    ///
    /// The simulator corrupts only messages that were acked before the oldest of these times. Later writes have
    /// recorded in the log that those messages were flushed. Recovery therefore cannot mistake the corruption for a
    /// torn write.
    flushed_at_acks: (u64, u64, u64),
    /// Start time of the flush in progress.
    flushing: Option<u64>,
    /// Whether unflushed data may have been lost since the broker last started, for example through a power failure or
    /// a failed flush.
    lossy: bool,
    /// Whether the simulator has replaced the broker's disk since the broker last started. The replacement is either
    /// its slave's disk or an empty one.
    replaced_disk: bool,
    /// Periods in which data may have been lost: from the last successful flush before a crash until the restart.
    loss_periods: Vec<(u64, u64)>,
    /// Physical offsets of the bytes that the simulator corrupted.
    corrupted: Vec<u64>,
    /// The ranges that recovery reported as corrupt.
    corrupt_ranges: Vec<std::ops::Range<u64>>,
    /// Time at which the wall clock was last set back.
    clock_set_back_at: Option<u64>,
    log_start: u64,
    /// The position at which the log will start once the segment deletion in progress has finished.
    pending_log_start: u64,
    history: history::History,
    /// The topics and groups that the operator has deleted, each with the end of the log at that time.
    deletions: BTreeMap<String, u64>,
    /// The latest known consumer offsets since the broker last started. Each comes from a consumer's commit or from the
    /// broker's response to an offset query.
    offsets: Offsets,
    /// The time of the commit that added each key of `offsets`.
    first_commits: BTreeMap<(String, QueuePosition), u64>,
    /// The history of each consumer offset, by consumer group and queue, oldest value first. Each commit appends the
    /// offset that it replaces. The oracle clears the history when the broker finishes saving its offset table.
    overwritten: BTreeMap<(String, QueuePosition), Vec<Option<i64>>>,
    /// Older consumer offsets that the broker may still hold, by consumer group and queue.
    ///
    /// The broker ignores a commit from an orderly consumer that has lost its queue lock, and the oracle cannot tell
    /// when that happens. So each commit by an orderly consumer saves the previous offset here, until the broker next
    /// reports that offset.
    maybe_overwritten: BTreeMap<(String, QueuePosition), Vec<Option<i64>>>,
    /// The start offsets that a drain has sent to the broker. Each applies only if its group has no offset in that queue.
    drain_starts: Offsets,
    /// The versions of the consumer offset table that may be on disk. There can be several, because a crash during a
    /// write leaves either the old or the new version.
    saved: Vec<Offsets>,
    /// The possible contents of the consumer offset table that the broker is currently writing. The oracle cannot tell
    /// which version of the table the broker loaded after a crash, so this has one element for each version in
    /// `restored`.
    saving: Option<Vec<Offsets>>,
    /// The offset tables that the broker may have loaded when it last started. There can be several, because a crash
    /// during a write leaves either the old or the new table on disk.
    restored: Vec<Offsets>,
    /// The last reported minimum and maximum offset of each queue.
    bounds: BTreeMap<QueuePosition, (i64, i64)>,
    recovered_ends: BTreeMap<QueuePosition, u64>,
}

#[derive(Clone, Debug, Default)]
struct GroupModel {
    rebalanced_at: u64,
    /// Delivery count per message.
    delivered: BTreeMap<u64, u64>,
    consumed: BTreeSet<u64>,
    nacked: BTreeSet<u64>,
    /// Messages that were delivered but not yet acknowledged.
    unacked: BTreeSet<QueuePosition>,
    delivery_order: DeliveryOrder,
    owners: QueueOwners,
}

/// Tracks what clients and brokers report during a run, and checks it against the guarantees.
pub struct Oracle {
    fault_free: bool,
    /// Whether the last group has members that pull and members that pop.
    is_mixed: bool,
    sync: bool,
    /// Consumer groups with an index below this value consume in order.
    orderly_groups: usize,
    /// The queue of each topic and sharding key. `None` if automatic creation can add brokers to a topic, which moves keys.
    queue_by_key: Option<BTreeMap<(u64, u64), (QueuePosition, u64)>>,
    /// Whether a command may have moved keys to other queues.
    pub may_move_keys: bool,
    /// The broker of a drain, which is retired by the end of the run.
    pub draining: Option<usize>,
    /// The producers, by node and incarnation, that got their first route from servers that had all lost their state.
    pub misled_producers: BTreeSet<(usize, u64)>,
    /// Whether each logical broker is a Raft group. If so, each node of the group has its own clock and store.
    uses_raft: bool,
    has_slaves: bool,
    topics: u64,
    first_broker: usize,
    sent: BTreeMap<u64, SendRecord>,
    sends: BTreeMap<SendKey, Vec<u64>>,
    seen: BTreeMap<QueuePosition, SeenMessage>,
    /// Per queue: the time of each ack, and the highest offset acked up to that time.
    ack_history: BTreeMap<QueuePosition, Vec<(u64, u64)>>,
    /// The acked ordered messages. The outer key is (queue, (producer node, incarnation)), where the incarnation
    /// changes on each restart. The inner map goes from message number to queue offset.
    ordered_sends: BTreeMap<(QueuePosition, (usize, u64)), BTreeMap<u64, u64>>,
    /// Queue offsets whose messages a crash may have lost, as (queue, start, end). The broker may assign these offsets
    /// again.
    loss_windows: Vec<(QueuePosition, u64, u64)>,
    brokers: BTreeMap<usize, BrokerModel>,
    groups: Vec<GroupModel>,
    requests: BTreeMap<(u64, i32), OffsetRequest>,
    leaders: Leaders,
    /// Time at which each node's store failed.
    failed: BTreeMap<usize, u64>,
    audit: BTreeMap<QueuePosition, u64>,
    ledger: ledger::Ledger,
    probes: BTreeMap<u64, usize>,
    probed: BTreeSet<usize>,
    /// The highest wall-clock time observed on each broker.
    max_clocks: Vec<i64>,
    /// The current wall-clock time of each broker.
    current_clocks: Vec<i64>,
    deliveries: deferred::Deliveries,
    light: light::Light,
    locks: locks::Locks,
    pops: pops::Pops,
    settings: settings::Settings,
    /// Counts the cases to which a check really applied.
    pub coverage: Coverage,
    pub losses: u64,
}

impl Oracle {
    pub fn new(plan: &Plan) -> Self {
        Self {
            fault_free: plan.is_fault_free(),
            is_mixed: plan.cluster.mixed > 0,
            sync: plan.cluster.sync == 1,
            orderly_groups: (plan.cluster.ordered * plan.cluster.groups) as usize,
            queue_by_key: (plan.cluster.brokers == 1
                || plan.first_catalog_owner().is_some()
                || plan.steps.iter().any(|step| step.kind == crate::plan::StepKind::MoveKeys))
            .then(BTreeMap::new),
            may_move_keys: false,
            draining: None,
            misled_producers: BTreeSet::new(),
            uses_raft: plan.cluster.members > 0,
            has_slaves: plan.cluster.slaves > 0,
            topics: plan.cluster.topics,
            first_broker: plan.cluster.namesrvs as usize,
            sent: BTreeMap::new(),
            sends: BTreeMap::new(),
            seen: BTreeMap::new(),
            ack_history: BTreeMap::new(),
            ordered_sends: BTreeMap::new(),
            loss_windows: Vec::new(),
            brokers: BTreeMap::new(),
            groups: vec![GroupModel::default(); (plan.cluster.groups + plan.cluster.poppers.min(1)) as usize],
            requests: BTreeMap::new(),
            leaders: Leaders::default(),
            failed: BTreeMap::new(),
            audit: BTreeMap::new(),
            ledger: ledger::Ledger::default(),
            probes: BTreeMap::new(),
            probed: BTreeSet::new(),
            max_clocks: vec![i64::MIN; plan.cluster.brokers as usize],
            current_clocks: vec![i64::MIN; plan.cluster.brokers as usize],
            deliveries: deferred::Deliveries::default(),
            light: light::Light::new(plan),
            locks: locks::Locks::default(),
            pops: pops::Pops::default(),
            settings: settings::Settings::default(),
            coverage: Coverage::default(),
            losses: 0,
        }
    }

    /// Disables the checks that apply only to fault-free runs. Called when a user injects a fault in the Lab, the
    /// interactive simulator.
    pub fn expect_faults(&mut self) {
        self.fault_free = false;
    }

    pub fn is_fault_free(&self) -> bool {
        self.fault_free
    }

    fn broker(&mut self, node: usize) -> &mut BrokerModel {
        self.brokers.entry(node).or_default()
    }

    fn in_loss_window(&self, queue_pos: QueuePosition) -> bool {
        self.loss_windows
            .iter()
            .any(|(queue, from, to)| *queue == queue_pos.at(0) && (*from..*to).contains(&queue_pos.offset))
    }

    // The following methods track messages that producers send.

    /// Records that the application passed messages to its client.
    pub fn on_send(
        &mut self,
        time: u64,
        key: SendKey,
        numbers: Vec<u64>,
        topic: u64,
        (ordered, sharding_key): (Option<QueuePosition>, Option<u64>),
        level: Option<u64>,
    ) {
        let delayed =
            level.map(|level| (self.current_clocks.clone(), [1_000, 5_000, 10_000, 30_000][level as usize - 1]));
        for number in &numbers {
            let sent = SendRecord {
                topic,
                producer: (key.0, key.1),
                sent_at: time,
                state: SendState::Pending,
                ordered,
                key: sharding_key,
                delayed: delayed.clone(),
                half: None,
            };
            self.sent.insert(*number, sent);
        }
        self.sends.insert(key, numbers);
    }

    /// Removes a completed send and returns its message numbers.
    pub fn take_send(&mut self, key: &SendKey) -> Option<Vec<u64>> {
        self.sends.remove(key)
    }

    fn set_state(&mut self, number: u64, state: SendState) {
        if let Some(sent) = self.sent.get_mut(&number) {
            sent.state = state;
        }
    }

    /// Records that the outcome of a send is unknown.
    pub fn on_send_unknown(&mut self, number: u64) {
        self.set_state(number, SendState::Unknown);
    }

    /// Records that a message was refused, so it must never be delivered.
    pub fn on_send_refused(&mut self, number: u64) {
        self.set_state(number, SendState::Refused);
    }

    /// Records that message `number` is a probe: a message sent after all faults have ended, to check that `broker`
    /// accepts sends again.
    pub fn on_probe(&mut self, number: u64, broker: usize) {
        self.probes.insert(number, broker);
    }

    /// Checks a send acknowledgment that the simulated node `from` sent. `node` identifies the broker: it is the first
    /// node of `from`'s Raft group, or `from` itself without Raft.
    pub fn on_ack_sent(&mut self, time: u64, (node, from): (usize, usize), at: &[u64], key: &str) -> CheckResult {
        if let Some(failed) = self.failed.get(&from).filter(|failed| time > **failed + 1_000_000) {
            return Err(("DUR-5", format!("node {from} acked {} ms after its store failed", (time - failed) / 1000)));
        }
        let uses_raft = self.uses_raft;
        let broker = self.broker(node);
        // A retry gets the ack of its first attempt again, which must not weaken what that ack promised.
        if at.iter().all(|at| broker.acks.get(at).is_some_and(|ack| ack.key == key)) {
            return Ok(());
        }
        broker.flushed_at_acks = (broker.flushed_at_acks.1, broker.flushed_at_acks.2, broker.flushed_at);
        if let Some(before) = at.iter().find_map(|at| broker.acks.get(at).filter(|entry| uses_raft && entry.key != key))
        {
            let before = (time - before.time) / 1000;
            return Err((
                "DEL-6",
                format!("two leaders of Raft group {node} acked different messages at {at:?}, {before} ms apart"),
            ));
        }
        for at in at {
            broker.acks.insert(*at, AckRecord { time, key: key.into(), replicated: false, received: false });
        }
        Ok(())
    }

    /// Checks an ack that a producer receives.
    pub fn on_ack_received(&mut self, time: u64, node: usize, number: u64, reported: ReportedPosition) -> CheckResult {
        self.set_state(number, SendState::Acked);
        self.probed.extend(self.probes.get(&number));
        let Some(sent) = self.sent.get(&number).cloned() else { return Ok(()) };
        let queue_pos = reported.queue_pos;
        let queue = reported.queue_pos.at(0);
        let broker = self.broker(queue_pos.broker);
        let same = |ack: &AckRecord| ack.key.is_empty() || ack.key == reported.key;
        if let Some(ack) = broker.acks.get_mut(&reported.position).filter(|ack| same(ack)) {
            ack.received = true;
        } else {
            let lost = broker
                .lost
                .iter()
                .any(|(at, key)| *at == reported.position && (key.is_empty() || *key == reported.key));
            if lost {
                // The broker crashed while the ack was in flight to the producer, and lost the unflushed message.
                // Async flush allows this.
                self.set_state(number, SendState::Unknown);
                return Ok(());
            }
            return Err(("DUR-3", format!("message {number} was acked at {reported:?}, but no broker sent that ack")));
        }
        self.ledger.acked.extend((sent.topic < self.topics).then(|| (number, reported.clone())));
        if sent.delayed.is_some() || sent.half.is_some() {
            // The broker stores a delayed or half message in an internal topic first, so the message has no position in
            // its target topic yet.
            return Ok(());
        }
        self.check_key_queue(number, queue)?;
        self.observe(time, number, &reported, true)?;
        // ORD-2: a message must come after all messages that were acked before it was sent.
        let order = self.ack_history.entry(queue).or_default();
        let before = order.partition_point(|(acked, _)| *acked < sent.sent_at);
        if let Some((_, highest)) = before.checked_sub(1).map(|at| order[at])
            && highest >= queue_pos.offset
            && !self.in_loss_window(queue_pos)
        {
            return Err((
                "ORD-2",
                format!(
                    "message {number} got offset {} in {queue:?}, but offset {highest} was acked before it was sent",
                    queue_pos.offset
                ),
            ));
        }
        let order = self.ack_history.entry(queue).or_default();
        let highest = order.last().map_or(queue_pos.offset, |(_, highest)| queue_pos.offset.max(*highest));
        order.push((time, highest));
        if sent.ordered.is_some() {
            let offsets = self.ordered_sends.entry((queue, sent.producer)).or_default();
            let earlier = offsets.range(..number).next_back().is_some_and(|(_, offset)| *offset >= queue_pos.offset);
            let later = offsets.range(number + 1..).next().is_some_and(|(_, offset)| *offset <= queue_pos.offset);
            offsets.insert(number, queue_pos.offset);
            if (earlier || later) && !self.in_loss_window(queue_pos) {
                return Err(("ORD-2", format!("message {number} from node {node} is out of order in {queue:?}")));
            }
        }
        Ok(())
    }

    /// Records a message observed at a queue position. Checks that the position holds only that message (ORD-1) and
    /// that queue order matches log order (ORD-2).
    fn observe(&mut self, time: u64, number: u64, reported: &ReportedPosition, acked: bool) -> CheckResult {
        let queue_pos = reported.queue_pos;
        if let Some(seen) = self.seen.get_mut(&queue_pos) {
            if seen.number == number && seen.position == reported.position {
                seen.acked |= acked;
                return Ok(());
            }
            let seen = seen.clone();
            if !self.in_loss_window(queue_pos) {
                return Err((
                    "ORD-1",
                    format!(
                        "{queue_pos:?} held message {}, but now holds {number} at {}: {seen:?}",
                        seen.number, reported.position
                    ),
                ));
            }
        }
        let same = |at: &QueuePosition| at.at(0) == queue_pos.at(0);
        let before = self.seen.range(..queue_pos).next_back().filter(|(at, _)| same(at));
        let after = self.seen.range(queue_pos.at(queue_pos.offset + 1)..).next().filter(|(at, _)| same(at));
        let ordered = before.is_none_or(|(_, entry)| entry.position < reported.position)
            && after.is_none_or(|(_, entry)| entry.position > reported.position);
        if !ordered && !self.in_loss_window(queue_pos) {
            return Err((
                "ORD-2",
                format!(
                    "{queue_pos:?} at physical offset {} is out of order with {before:?} and {after:?}",
                    reported.position
                ),
            ));
        }
        self.seen.insert(queue_pos, SeenMessage { number, position: reported.position, first_seen_at: time, acked });
        Ok(())
    }

    // Checks for consumers.

    /// Records the current wall clocks of the brokers.
    pub fn set_clocks(&mut self, walls: impl Iterator<Item = i64>) {
        for ((highest, current), wall) in self.max_clocks.iter_mut().zip(&mut self.current_clocks).zip(walls) {
            *highest = (*highest).max(wall);
            *current = wall;
        }
    }

    /// Checks a delivery to a consumer. Returns whether this is the first delivery of the message to the group.
    pub fn on_delivery(
        &mut self,
        time: u64,
        group: usize,
        number: u64,
        reported: &ReportedPosition,
    ) -> CheckResult<bool> {
        let Some(sent) = self.sent.get(&number).cloned() else {
            return Err(("DEL-3", format!("message {number} was never sent")));
        };
        if sent.state == SendState::Refused {
            return Err(("DEL-3", format!("message {number} was refused but delivered")));
        }
        if !subscribes_to(group, number) || reported.queue_pos.topic < RETRY && reported.queue_pos.topic != sent.topic {
            return Err((
                "DEL-3",
                format!(
                    "message {number} of topic {} at {reported:?} does not match the subscription of group {group}",
                    sent.topic
                ),
            ));
        }
        if let Some((walls, wait)) = &sent.delayed {
            let broker = reported.queue_pos.broker - self.first_broker;
            // A drain moves the delivery time as it is, and the target then uses its own clock.
            let source = self.draining.map_or(broker, |source| source - self.first_broker);
            let early = walls[broker].min(walls[source]) + wait - self.max_clocks[broker].max(self.max_clocks[source]);
            let set_back_at = self.brokers.get(&reported.queue_pos.broker).and_then(|broker| broker.clock_set_back_at);
            if early > 0 && set_back_at.is_none_or(|at| at < sent.sent_at) && !self.uses_raft {
                return Err(("DEL-5", format!("message {number} was delivered {early} ms too early")));
            }
        }
        self.check_committed(number)?;
        self.check_not_recalled(number)?;
        self.observe(time, number, reported, false)?;
        self.check_delivery_order(group, number, reported.queue_pos)?;
        let group_id = group;
        let group = &mut self.groups[group];
        if !group.consumed.contains(&number) && !group.nacked.contains(&number) {
            group.unacked.insert(reported.queue_pos);
        }
        let count = group.delivered.entry(number).or_default();
        *count += 1;
        if *count > 1 && self.fault_free && group.rebalanced_at < sent.sent_at {
            return Err(("DEL-2", format!("group {group_id} received message {number} twice in a fault-free run")));
        }
        Ok(*count == 1)
    }

    /// Returns how often a group has received a message.
    pub fn deliveries(&self, group: usize, number: u64) -> u64 {
        self.groups[group].delivered.get(&number).copied().unwrap_or(0)
    }

    /// Records that a consumer acked or nacked a message.
    pub fn on_consumed(&mut self, group: usize, number: u64, queue_pos: QueuePosition, nacked: bool) {
        let group = &mut self.groups[group];
        group.unacked.remove(&queue_pos);
        if nacked {
            group.nacked.insert(number);
        } else {
            group.consumed.insert(number);
        }
    }

    /// Returns the number of messages that each consumer group has consumed.
    pub fn consumed_counts(&self) -> impl Iterator<Item = usize> {
        self.groups.iter().map(|group| group.consumed.len())
    }

    /// Records that the slave of `master` has compared its log with the master's.
    pub fn on_slave_joined(&mut self, time: u64, master: usize) {
        self.broker(master).slave_joined_at = time;
    }

    /// Records that the slave of `master` has responded to a pull with messages.
    pub fn on_slave_served(&mut self, time: u64, master: usize) {
        let broker = self.broker(master);
        if broker.slave_joined_at < broker.started_at {
            broker.slave_served_at = time;
        }
    }

    /// Checks a message that was read by the auditor, the consumer that reads every topic at the end of the run.
    pub fn on_audit_read(&mut self, time: u64, number: u64, reported: ReportedPosition) -> CheckResult {
        if reported.queue_pos.topic == DISCARDED {
            self.on_discarded(number)?;
        } else {
            self.check_committed(number)?;
            self.check_not_recalled(number)?;
            self.check_delivered_once(number, reported.queue_pos)?;
        }
        let has_slaves = self.has_slaves;
        let broker = self.broker(reported.queue_pos.broker);
        // A slave serves the tail that its master has lost until the two have compared their logs.
        let may_be_from_slave = has_slaves && time < broker.started_at.max(broker.slave_served_at) + 1_000_000;
        if !may_be_from_slave && broker.lost_permanently.contains(&(reported.position, reported.key.clone())) {
            let description = format!("message {number} at {reported:?} was truncated from the log but reappeared");
            return Err(("STO-5", description));
        }
        self.observe(time, number, &reported, false)?;
        self.audit.insert(reported.queue_pos, number);
        Ok(())
    }
}
