//! Tracks which half messages are open, meaning neither committed nor rolled back. The request handlers are in
//! `requests`.
//!
//! The broker keeps in memory only the offset of the first open message, and the ranges of later offsets that are
//! already resolved.
//!
//! Apache RocketMQ appends a new copy of an open message at each transaction check. Skylark leaves the message in
//! place, so a late or repeated commit still refers to the same offset and the broker can recognize it.
//!
//! The broker sends transaction checks in rounds. Each round visits all open messages. The broker does not store how
//! often it has checked a message. Instead, it counts the rounds since the message's first check was due. A restart
//! resets the count. So does a round in which no producer of the message's group can be asked, so a transaction stays
//! open for as long as its producers are away.

use alloc::collections::VecDeque;
use core::net::IpAddr;
use core::ops::Range;

use skylark_core::auth::Principal;
use skylark_core::ids::{Call, LogPos, QueueOffset};
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now, Unix};
use skylark_core::wire::body::OffsetTable;
use skylark_store::consume_queue::{ConsumeQueues, TopicKey};

/// The topic that holds half messages, in queue 0.
pub const HALF_TOPIC: &str = "RMQ_SYS_TRANS_HALF_TOPIC";
/// The topic of op records. Each lists the queue offsets of resolved half messages, such as `17,18,`.
pub const OP_TOPIC: &str = "RMQ_SYS_TRANS_OP_HALF_TOPIC";
/// The internal consumer group under which the broker stores its progress in the half and op topics.
pub const GROUP: &str = "CID_RMQ_SYS_TRANS";

/// Limits the memory for transactions that finish out of order. The broker tracks the finished transactions after the
/// oldest open one as offset ranges. At this many ranges, it refuses new half messages.
const MAX_GAPS: usize = if cfg!(test) { 100 } else { 1 << 20 };
/// Maximum number of transaction checks that are sent before the broker pauses for `PAUSE_MS`.
const CHECK_BATCH: usize = 64;
/// A transaction check counts as one extra check toward `CHECK_BATCH` for each multiple of this many bytes in its
/// message. Size matters because a check carries the whole message.
const BYTES_PER_CHECK: usize = 16 << 10;
/// The pause after each batch of checks in milliseconds, so that producers are not overloaded.
const PAUSE_MS: u64 = 50;
/// Maximum number of commit and rollback requests to queue at startup, while the broker reads its log of resolved
/// transactions. The broker refuses further requests, and resolves their transactions later through transaction checks.
const MAX_QUEUED_ENDS: usize = 10_000;

/// A producer's request to commit or roll back a transaction.
#[derive(Clone, Debug)]
pub struct PendingEnd {
    pub call: Call,
    /// The producer's principal and IP address, captured because the connection may close before the request is
    /// processed.
    pub sender: (Principal, IpAddr),
    /// The producer group.
    pub group: String,
    /// The half message's queue offset.
    pub offset: i64,
    /// The half message's physical offset.
    pub at: i64,
    /// `true` to commit, `false` to roll back.
    pub commit: bool,
    /// The message's `UNIQ_KEY`, if the producer sent it.
    pub transaction: Option<String>,
    /// Whether this request has already waited once for the half message to be loaded from storage. If the message is
    /// still not in memory, the request fails.
    pub loaded: bool,
}

/// Tracks the offset in the op topic from which a restart must replay.
///
/// Each record in the op topic marks half messages as committed or rolled back. A restart needs that record until the
/// oldest unresolved half message (`Transactions::next`) is past all of those messages.
#[derive(Debug)]
struct OpBounds {
    /// The op topic offset that is safe to commit. A restart does not need the op records before it, because they refer
    /// only to messages before the oldest unresolved half message (`Transactions::next`).
    safe: QueueOffset,
    /// The op topic offset that will replace `safe` once all half messages before `half_end` are resolved
    /// (`Transactions::next` reaches `half_end`). The commit and rollback records before this offset refer only to
    /// those half messages.
    candidate: QueueOffset,
    half_end: QueueOffset,
}

/// The broker's read offsets in the half message topic and in the op topic, which records commits and rollbacks. The
/// broker may save these offsets once the log is flushed up to `log_end`.
#[derive(Debug)]
struct OffsetSnapshot {
    log_end: LogPos,
    half: QueueOffset,
    op: QueueOffset,
}

/// The open half messages, and the progress of transaction checks.
#[derive(Debug)]
pub struct Transactions {
    half: Option<TopicKey>,
    op: Option<TopicKey>,
    /// The offset of the oldest unresolved half message, or the end of the half topic if all are resolved.
    next: QueueOffset,
    /// Ranges of half messages after `next` that are already committed or rolled back. Maps each start offset to its
    /// exclusive end. Adjacent ranges are merged.
    gaps: OrdMap<QueueOffset, QueueOffset>,
    /// Queue offsets of the op records (stored commits and rollbacks) that the broker has yet to replay at startup.
    unread: Range<QueueOffset>,
    /// Commit and rollback requests that arrived during startup. They wait until the broker has read the op topic,
    /// which records the transactions that are already resolved.
    queued_ends: Vec<PendingEnd>,
    op_bounds: OpBounds,
    snapshot: Option<OffsetSnapshot>,
    /// The broker's own offset in the half message topic, as last saved in the consumer offset table. All earlier half
    /// messages are resolved.
    saved: QueueOffset,
    /// The start times of recent rounds of transaction checks, newest first.
    rounds: VecDeque<Unix>,
    /// By producer group, the start of the latest of `rounds` in which no producer could be asked.
    unasked: OrdMap<String, Unix>,
    /// The half topic offsets that remain in the current round of transaction checks.
    round: Range<QueueOffset>,
    round_started_at: Option<Instant>,
    /// Number of transaction checks sent in the current batch. Checks pause when it reaches `CHECK_BATCH`.
    checks_sent: usize,
    paused_until: Instant,
}

impl Transactions {
    /// Restores the transaction state. The broker saves its positions in the half topic and the op topic as consumer
    /// offsets, which are read from `offsets`.
    pub fn new(queues: &ConsumeQueues, offsets: &OffsetTable) -> Self {
        let half = queues.topic_key(HALF_TOPIC);
        let op = queues.topic_key(OP_TOPIC);
        let open = |name: &str, key: Option<TopicKey>| {
            let saved = offsets.entries.iter().find(|entry| entry.group == GROUP && entry.topic == name);
            let saved = saved.and_then(|entry| entry.queues.iter().find(|(id, _)| *id == 0));
            let range = key.map_or(0..0, |key| queues.range(key, 0));
            saved.map_or(range.start, |(_, at)| (*at).max(0) as u64).clamp(range.start, range.end)..range.end
        };
        let unread = open(OP_TOPIC, op);
        let open = open(HALF_TOPIC, half);
        Self {
            half,
            op,
            next: open.start,
            gaps: OrdMap::new(),
            op_bounds: OpBounds { safe: unread.start, candidate: unread.end, half_end: open.end },
            unread,
            queued_ends: Vec::new(),
            snapshot: None,
            saved: open.start,
            rounds: VecDeque::new(),
            unasked: OrdMap::new(),
            round: 0..0,
            round_started_at: None,
            checks_sent: 0,
            paused_until: Instant(0),
        }
    }

    /// Caches the ids of the two internal transaction topics, if they exist by now. One topic holds half messages, and
    /// the other (the op topic) records commits and rollbacks.
    pub fn resolve_topics(&mut self, queues: &ConsumeQueues) {
        self.half = self.half.or_else(|| queues.topic_key(HALF_TOPIC));
        self.op = self.op.or_else(|| queues.topic_key(OP_TOPIC));
    }

    pub fn is_half_topic(&self, topic: TopicKey) -> bool {
        self.half == Some(topic)
    }

    /// Returns whether the consumer offset table holds the broker's current read offset in the half message topic, with
    /// no update pending.
    pub fn is_saved(&self) -> bool {
        self.snapshot.is_none() && self.saved == self.next
    }

    /// Returns the offset of the first unresolved half message at or after `from`. Offsets that have no message yet
    /// count as unresolved.
    pub fn first_open_from(&self, from: QueueOffset) -> QueueOffset {
        let from = from.max(self.next);
        self.gaps.range(..=from).next_back().map_or(from, |(_, end)| from.max(*end))
    }

    /// Marks a half message as resolved.
    pub fn resolve(&mut self, offset: QueueOffset) {
        if self.first_open_from(offset) != offset {
            return;
        }
        let end = self.gaps.remove(&(offset + 1)).unwrap_or(offset + 1);
        if offset == self.next {
            self.next = end;
        } else if let Some((_, before)) = self.gaps.range_mut(..offset).next_back().filter(|(_, end)| **end == offset) {
            *before = end;
        } else {
            self.gaps.insert(offset, end);
        }
    }

    /// Skips the half messages before `min`, which retention has deleted.
    fn trim(&mut self, min: QueueOffset) {
        if self.next < min {
            self.next = self.first_open_from(min);
            drop(self.gaps.take_below(&self.next));
        }
    }

    /// Returns the number of open transactions.
    pub fn len(&self, queues: &ConsumeQueues) -> u64 {
        self.half.map_or(0, |half| self.open_and_gaps(queues.bounds(half, 0).max).0)
    }

    /// Returns the number of open transactions and the number of gaps. A gap is a range of resolved half messages after
    /// the first open one. `end` is the end offset of the half message queue.
    pub fn open_and_gaps(&self, end: QueueOffset) -> (u64, usize) {
        (end - self.next - self.gaps.iter().map(|(from, to)| to - from).sum::<u64>(), self.gaps.len())
    }

    /// Returns whether the broker must refuse new half messages to limit its memory use. It tracks each range of
    /// resolved half messages that follows an unresolved one, and allows at most `MAX_GAPS` such ranges.
    pub fn is_full(&self) -> bool {
        self.gaps.len() >= MAX_GAPS
    }

    /// Returns the interned id of [`HALF_TOPIC`], if the topic exists.
    pub fn half_topic(&self) -> Option<TopicKey> {
        self.half
    }

    /// Returns the op topic's id and the offset of its next record to replay at startup. An op record marks half
    /// messages as committed or rolled back.
    pub fn next_op_to_replay(&self) -> Option<(TopicKey, QueueOffset)> {
        self.op.filter(|_| self.half.is_some()).zip(self.unread.clone().next())
    }

    /// Advances to the next record of the op topic, which the broker reads at startup to find the resolved
    /// transactions.
    pub fn advance_replay(&mut self) {
        self.unread.start += 1;
    }

    /// Queues a commit or rollback that arrives during startup, while the broker is still reading the op topic (the
    /// record of resolved transactions). Returns `false`, without queuing it, if the request is not one-way or the
    /// queue is full.
    pub fn queue_until_replayed(&mut self, end: PendingEnd) -> bool {
        // Queue only one-way requests, which are what the official clients send. A producer cannot see that a one-way
        // request was refused, so its transaction would stay open until the next transaction check. A producer that
        // waits for a response sees the refusal and retries.
        let can_queue = end.call.oneway && self.queued_ends.len() < MAX_QUEUED_ENDS;
        self.queued_ends.extend(can_queue.then_some(end));
        can_queue
    }

    /// Removes and returns the queued commits and rollbacks.
    pub fn take_queued_ends(&mut self) -> Vec<PendingEnd> {
        core::mem::take(&mut self.queued_ends)
    }

    /// Returns the offset of the next half message that needs a transaction check. If no check is due now, returns
    /// `Err` with the time at which to call again, if any.
    ///
    /// Checks run in rounds. A round starts every `interval` milliseconds and visits all unresolved half messages. This
    /// method keeps the start times of the previous `max_checks` rounds. `queue` is the offset range of the half
    /// message topic's queue.
    pub fn next_to_check(
        &mut self,
        now: Now,
        queue: Range<QueueOffset>,
        (interval, max_checks): (u64, usize),
    ) -> Result<QueueOffset, Option<Instant>> {
        self.trim(queue.start);
        if self.paused_until > now.mono {
            return Err(Some(self.paused_until));
        }
        self.round.start = self.first_open_from(self.round.start);
        if self.round.is_empty() {
            if self.next >= queue.end {
                return Err(None);
            }
            let due = self.round_started_at.get_or_insert(now.mono).plus_ms(interval);
            if due > now.mono {
                return Err(Some(due));
            }
            self.round_started_at = Some(now.mono);
            self.rounds.push_front(now.wall);
            self.rounds.truncate(max_checks + 1);
            self.unasked.retain(|_, round| self.rounds.contains(round));
            self.round = self.next..queue.end;
        }
        if self.checks_sent >= CHECK_BATCH {
            let pause = PAUSE_MS * core::mem::take(&mut self.checks_sent) as u64 / CHECK_BATCH as u64;
            self.paused_until = now.mono.plus_ms(pause);
            return Err(Some(self.paused_until));
        }
        Ok(self.round.start)
    }

    /// Moves on to the half message after `offset` in the current scan for transactions to check.
    pub fn advance_round(&mut self, offset: QueueOffset) {
        self.round.start = offset + 1;
    }

    /// Returns whether the current round of transaction checks has yet to reach the half message at `offset`.
    pub fn is_pending_in_round(&self, offset: QueueOffset) -> bool {
        self.round.contains(&offset)
    }

    /// Counts a transaction check toward the rate limit: the broker pauses after `CHECK_BATCH` checks.
    ///
    /// `candidates` is the number of producers that the broker examined to find a recipient. `check_bytes` is the size
    /// of the check request, or `None` if the broker sent none.
    pub fn record_check(&mut self, candidates: usize, check_bytes: Option<usize>) {
        // Searching for an authorized producer also takes time, so count every `CHECK_BATCH` candidates as one check.
        // The broker then still pauses regularly if the group has many unauthorized producers.
        self.checks_sent += candidates / CHECK_BATCH + check_bytes.map_or(0, |bytes| 1 + bytes / BYTES_PER_CHECK);
    }

    /// Returns the time at which the latest round of transaction checks started.
    pub fn newest_round(&self) -> Option<Unix> {
        self.rounds.front().copied()
    }

    /// Records that the current round found no producer of `group` to ask.
    pub fn mark_unasked(&mut self, group: &str) {
        self.unasked.extend(self.newest_round().map(|round| (group.into(), round)));
    }

    /// Returns the start of the latest recent round that found no producer of `group` to ask.
    pub fn last_unasked_round(&self, group: &str) -> Option<Unix> {
        self.unasked.get(group).copied()
    }

    /// Returns a producer group that had no producer to ask in the current or the previous round.
    pub fn absent_group(&self) -> Option<&str> {
        let is_recent = |round: &Unix| self.rounds.iter().take(2).any(|recent| recent == round);
        self.unasked.iter().find(|(_, round)| is_recent(round)).map(|(group, _)| &**group)
    }

    /// Returns how many rounds of transaction checks started at or after the Unix time `due`. A round is one scan over
    /// all unresolved half messages. `skip_latest` excludes the latest round.
    pub fn rounds_since(&self, due: i64, skip_latest: bool) -> usize {
        self.rounds.iter().skip(usize::from(skip_latest)).filter(|round| round.0 >= due).count()
    }

    /// Returns the offsets up to which the broker has processed the half message topic and the op topic (commits and
    /// rollbacks). The caller saves them in the consumer offset table.
    ///
    /// Returns `None` until the commit and rollback records for those half messages are flushed. `end` is the end of
    /// the log.
    pub fn offsets_to_commit(
        &mut self,
        queues: &ConsumeQueues,
        (flushed, end): (LogPos, LogPos),
    ) -> Option<(QueueOffset, QueueOffset)> {
        let half = self.half.filter(|_| self.snapshot.is_some() || self.next > self.saved)?;
        if self.snapshot.is_none() {
            if self.next >= self.op_bounds.half_end {
                let ops = self.op.map_or(0, |op| queues.next_offset(op, 0));
                self.op_bounds =
                    OpBounds { safe: self.op_bounds.candidate, candidate: ops, half_end: queues.next_offset(half, 0) };
            }
            self.snapshot = Some(OffsetSnapshot { log_end: end, half: self.next, op: self.op_bounds.safe });
        }
        let OffsetSnapshot { half, op, .. } = self.snapshot.take_if(|snapshot| snapshot.log_end <= flushed)?;
        self.saved = half;
        Some((half, op))
    }
}
