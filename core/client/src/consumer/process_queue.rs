//! The state of one assigned queue: its unacknowledged messages, its lock and its retry policy.

use alloc::collections::VecDeque;
use alloc::sync::Arc;

use skylark_core::ids::RequestId;
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::request::LastRead;

use super::ack_window::AckWindow;
use super::lite_group::LiteSync;
use super::received::Received;
use crate::GroupId;
use crate::config::StartFrom;
use crate::cursor::Cursor;
use crate::message::MessageQueue;

/// Time after its last renewal for which a lock is considered valid, in ms. Java:
/// `rocketmq.client.rebalance.lockMaxLiveTime`.
const LOCK_VALID_MS: u64 = 30_000;
/// Delay before requesting a lock again, if another member holds it or the broker may have lost it, in ms.
pub(crate) const LOCK_RETRY_MS: u64 = 1_000;
/// Default delay before a nacked message is redelivered, in ms.
const RETRY_DELAY_MS: u64 = 1_000;
/// Initial time for which a popped message is hidden from other consumers, in ms. Java: `popInvisibleTime`.
const INVISIBLE_MS: u64 = 60_000;
/// Age at which the invisible time is renewed, in ms. The remaining time covers a broker restart or an election.
pub(super) const RENEW_MS: u64 = 15_000;
/// Age at which a lease is renewed, in ms. A busy worker learns of a new leader only through its renewals.
const RENEW_LEASE_MS: u64 = 2_000;
/// The queue ID that tells a broker to pop from any of the topic's queues.
pub(crate) const ANY_QUEUE: i32 = -1;
/// Default number of redeliveries before the broker moves a message to the dead-letter queue.
pub(super) const MAX_RECONSUME: i32 = 16;
/// The broker's default delay levels in seconds, starting at level 1.
const LEVELS_S: [u64; 18] = [1, 5, 10, 30, 60, 120, 180, 240, 300, 360, 420, 480, 540, 600, 1_200, 1_800, 3_600, 7_200];
/// The delay level of the first retry if the consumer specified no delay. Each further retry uses the next level.
const FIRST_LEVEL: i32 = 3;

/// The consumption state of a queue that is assigned to this client.
#[derive(Debug)]
pub(crate) struct ProcessQueue {
    pub(crate) group: GroupId,
    pub(crate) queue: MessageQueue,
    /// Whether the queue existed when the consumer started, or the application has chosen a position in it since.
    pub(super) existed: bool,
    /// Whether the client neither fetches nor commits this queue's consumer offset, as in broadcast and pop mode.
    pub(crate) skips_commits: bool,
    /// The state of the queue's lock, if its messages are consumed in order.
    pub(crate) lock: Option<Lock>,
    /// The time at which a rebalance gave the queue to another member. Set only while the release is deferred until the
    /// delivered messages have been processed.
    pub(crate) revoked_at: Option<Instant>,
    /// The unacked messages. `None` until the start offset is known.
    pub(crate) window: Option<AckWindow<Unacked>>,
    /// The offset that was last committed to the broker.
    pub(crate) committed: Option<u64>,
    /// The broker ID that the last pull response suggested reading from.
    pub(super) suggested: i64,
    pub(crate) in_flight: Option<RequestId>,
    pub(super) pulled_at: Instant,
    /// The time at which a broker last served a pull, or at which the position was set.
    pub(super) served_at: Instant,
    /// The time at which the last served pull was sent, or at which the position was set. A paused client can read a
    /// response long after the broker sent it, so `served_at` would understate the age of the position.
    pub(super) requested_at: Instant,
    /// The address of the last pull.
    pub(super) source: alloc::string::String,
    /// Whether that broker has served a pull since the position was set or a connection was lost.
    pub(super) is_served: bool,
    /// Whether the last pull went to a slave, which can have messages that its master has lost.
    pub(super) is_on_slave: bool,
    /// The position at which a reader resumes, until it has started.
    pub(super) resume_at: Option<Cursor>,
    /// The position requested by `Client::seek`, until it has been resolved to an offset.
    pub(super) seek_to: Option<QueuePosition>,
    /// Whether the last pull failed because the broker did not know the consumer group's current subscription yet.
    pub(super) unregistered: bool,
    /// Whether the last pull response moved the offset to the position that the client already had.
    pub(super) moved_in_place: bool,
    /// Whether the position is 0 only because the consumer starts at the oldest message, so that a jump is no gap.
    pub(super) seeks_first: bool,
    /// The records of the last pull response that exceeded the prefetch limit, and the offset that follows them.
    pub(super) undecoded: Option<(Vec<u8>, u64)>,
    /// Whether the start position depends on the group's progress in the topic, which is not known yet.
    pub(super) needs_progress: bool,
    /// The highest offset that was acked.
    pub(super) highest_acked: u64,
    /// The time since which another member has held the queue's claim or lock.
    pub(super) waiting_since: Option<Instant>,
    /// The time of the first refusal for a quota since the consumer last caught up.
    pub(super) throttled_since: Option<Instant>,
    /// The address of the broker to which the claim, or a lite group's subscription, was sent. Both end with their
    /// connection, which clears this field.
    pub(super) claimed_on: Option<String>,
    /// The offset that blocks the queue, and the time since which it has done so.
    pub(super) blocked: Option<(u64, Instant)>,
    /// Whether an error was reported for this queue, and no read has succeeded since.
    pub(super) is_failing: bool,
    /// Whether the last lock request failed or is overdue.
    pub(super) is_lock_failing: bool,
    /// Popped messages whose outcome the broker has not confirmed yet.
    pub(crate) popped: Vec<Popped>,
    /// Popped messages that wait briefly for a free slot, and so need no renewal.
    pub(super) waiting: VecDeque<Popped>,
    /// The messages of each batch ack in flight.
    pub(super) acking: Vec<Vec<Popped>>,
    /// The lease that a worker has requested, in ms.
    pub(super) lease: Option<u64>,
    /// Whether the broker supports leases, isolation and large pops.
    pub(super) has_leases: bool,
    /// Whether the broker counts a crash against a suspect that has started beside other jobs.
    pub(super) counts_starts: bool,
    /// Whether a worker expects the next pop to return jobs at once.
    pub(super) has_backlog: bool,
    /// The number of messages that the last pop asked for, and its place among all pops.
    pub(super) requested: usize,
    pub(super) last_pop: u64,
    /// The invisible time that pops and renewals request, in ms.
    pub(super) invisible_ms: u64,
    /// The size of the largest message in the last pop response that had messages, in bytes.
    pub(super) largest_popped: usize,
    pub(super) lite: LiteSync,
}

/// A pause between pulls after which the broker must verify the position, because it may have restarted, in ms.
const VERIFY_AFTER_MS: u64 = 100;

impl ProcessQueue {
    /// Returns what the broker needs to verify the position, unless it has just served it.
    pub(super) fn last_read(&self, now: Now) -> Option<LastRead> {
        let age_ms = now.mono.ms_since(self.requested_at);
        let message = self.window.as_ref()?.last_read;
        let has_paused = now.mono.ms_since(self.served_at) >= VERIFY_AFTER_MS;
        (!self.is_served || self.is_on_slave || has_paused).then_some(LastRead { age_ms, message })
    }

    /// Returns whether the next pull must return at once, to report the store time of the message before the position.
    pub(super) fn needs_previous(&self) -> bool {
        !self.is_served
            && self.window.as_ref().is_some_and(|window| window.position() > 0 && window.last_read.is_none())
    }

    pub(crate) fn new(group: GroupId, queue: MessageQueue, existed: bool, skips_commits: bool, ordered: bool) -> Self {
        Self {
            group,
            queue,
            existed,
            skips_commits,
            lock: ordered.then_some(Lock::Wanted),
            revoked_at: None,
            window: None,
            committed: None,
            suggested: 0,
            in_flight: None,
            pulled_at: Instant(0),
            served_at: Instant(0),
            requested_at: Instant(0),
            source: alloc::string::String::new(),
            is_served: false,
            is_on_slave: false,
            resume_at: None,
            seek_to: None,
            unregistered: false,
            moved_in_place: false,
            seeks_first: false,
            undecoded: None,
            needs_progress: false,
            highest_acked: 0,
            waiting_since: None,
            throttled_since: None,
            claimed_on: None,
            blocked: None,
            is_failing: false,
            is_lock_failing: false,
            popped: Vec::new(),
            waiting: VecDeque::new(),
            acking: Vec::new(),
            lease: None,
            has_leases: false,
            counts_starts: false,
            has_backlog: false,
            requested: 0,
            last_pop: 0,
            invisible_ms: INVISIBLE_MS,
            largest_popped: 1,
            lite: LiteSync::default(),
        }
    }

    /// Returns `true` if the group is certain to receive the messages that are sent to this queue from now on. That is
    /// the case once the start offset is known, and while the previous owner hands the queue over.
    pub(crate) fn has_started(&self) -> bool {
        self.window.is_some() || self.uses_claim() && self.waiting_since.is_some()
    }

    /// Returns whether the broker may have leased jobs to this client.
    pub(super) fn may_hold_leases(&self) -> bool {
        self.lease.is_some() && (self.has_leases || !self.has_started())
    }

    /// Returns the age at which a popped message is renewed, in ms.
    pub(super) fn renew_ms(&self) -> u64 {
        self.lease.filter(|_| self.has_leases).map_or(RENEW_MS, |lease| RENEW_LEASE_MS.min(lease / 4))
    }

    /// Returns `true` if members hand this queue over with a claim. An ordered queue uses its lock instead.
    pub(super) const fn uses_claim(&self) -> bool {
        !self.skips_commits && self.lock.is_none()
    }

    /// Returns `true` if the application has a message of this queue that it has neither acked nor nacked.
    pub(super) fn has_delivered(&self) -> bool {
        self.unacked().any(|unacked| matches!(unacked.state, DeliveryState::Delivered))
    }

    /// Returns `true` if the outcome of an acked or nacked message has not reached the broker yet.
    pub(super) fn is_settling(&self) -> bool {
        self.unacked().any(|unacked| matches!(unacked.state, DeliveryState::SendingBack(_)))
            || !self.acking.is_empty()
            || self.popped.iter().any(|popped| popped.is_busy || popped.outcome.is_some())
    }

    pub(super) fn unacked(&self) -> impl Iterator<Item = &Unacked> {
        self.window.iter().flat_map(AckWindow::iter)
    }

    pub(crate) fn unacked_mut(&mut self, offset: u64) -> Option<&mut Unacked> {
        self.window.as_mut()?.get_mut(offset)
    }
}

/// A position in a queue to seek to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueuePosition {
    /// The given queue offset.
    Offset(u64),
    /// The end of the queue, its start, or a point in time.
    At(StartFrom),
}

#[derive(Debug)]
pub(crate) struct Unacked {
    pub(crate) message: Received,
    pub(crate) state: DeliveryState,
    /// When the message arrived at this client.
    pub(crate) received_at: Instant,
    /// The report of the latest nack, which a dead letter records.
    pub(crate) failure: String,
}

/// The state of a pulled message that has not been acked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeliveryState {
    /// The message waits for an earlier message of an ordered queue or for a consumer of its topic, or the application
    /// released it.
    Queued,
    /// The application has the message.
    Delivered,
    /// The message was nacked, and a request that passes it to the broker is in flight.
    SendingBack(RetryPolicy),
    /// The message was nacked, and its broker is unreachable. The client repeats the request until the local redelivery.
    Unsent(RetryPolicy),
    /// The message was nacked and waits for its local redelivery.
    Backoff,
}

/// Whether this client holds the lock of an ordered queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lock {
    /// This client does not hold the lock. Another member may hold it.
    Wanted,
    /// This client holds the lock, which the broker last granted or renewed at this time.
    Held(Instant),
}

impl Lock {
    /// Returns `true` if the lock was renewed recently enough that no other member can have acquired it.
    pub(crate) fn is_valid(self, now: Now) -> bool {
        matches!(self, Self::Held(at) if now.mono.ms_since(at) < LOCK_VALID_MS)
    }
}

/// A popped message whose outcome the broker has not confirmed yet.
#[derive(Clone, Debug)]
pub(crate) struct Popped {
    /// Identifies this delivery within the client.
    pub(super) serial: u64,
    pub(super) message: Received,
    /// The receipt handle (`POP_CK`) that identifies this delivery to the broker. A renewal can replace it. If it ends
    /// with a space, the message's offset follows.
    pub(super) receipt: Arc<str>,
    /// When the message arrived at this client or, from then on, when it was delivered.
    pub(super) received_at: Instant,
    /// The report of a nack, which a dead letter records.
    pub(super) failure: String,
    /// When the current invisible time started.
    pub(super) renewed_at: Instant,
    /// When the current invisible time ends.
    pub(super) expires_at: Instant,
    /// Whether the application has received the message. In a lite group, it waits for the earlier ones of its lite topic.
    pub(super) is_delivered: bool,
    /// Whether a renewal or the outcome is in flight.
    pub(super) is_busy: bool,
    /// The application's decision. It waits here while a renewal is in flight, because it needs the new receipt handle.
    pub(super) outcome: Option<PopOutcome>,
    /// Whether the broker must learn of a new connection or of an isolation.
    pub(super) must_renew: bool,
    pub(super) isolation: Isolation,
}

/// The way in which a message runs if a crash may count against it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Isolation {
    None,
    /// The message waits for its turn.
    Wanted,
    /// Renewals tell the broker that the message runs beside others.
    Shared,
    /// The message has run alone. The others wait until the broker has learned that they join it.
    Yielding,
    /// Renewals tell the broker that the message runs alone.
    Claimed,
}

impl Popped {
    pub(super) const fn is_running(&self) -> bool {
        self.is_delivered && self.outcome.is_none()
    }

    /// Returns whether the outcome must wait for a renewal, because a late ack would not reveal a lost lease.
    pub(super) const fn is_in_doubt(&self) -> bool {
        self.must_renew && self.is_delivered
    }

    /// Returns whether the message is isolated because it may have crashed a consumer.
    pub(super) fn is_suspect(&self) -> bool {
        self.isolation != Isolation::None && self.message.interruptions() > 0
    }

    pub(super) fn receipt(&self) -> String {
        if self.receipt.ends_with(' ') {
            alloc::format!("{}{}", self.receipt, self.message.offset)
        } else {
            (*self.receipt).into()
        }
    }

    /// Returns `true` if the message counts toward the prefetch limits. One whose outcome is in flight does not, so that
    /// the next pop need not wait for the response.
    pub(super) const fn is_prefetched(&self) -> bool {
        !(self.is_busy && self.outcome.is_some())
    }
}

/// The action that the client requests for a popped message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PopOutcome {
    Ack,
    /// Redeliver the message after this many ms.
    Retry(u64),
    /// Redeliver the message after this many ms, without counting a retry.
    Release(u64),
    DeadLetter,
}

/// The delay and retry limit for redelivering a nacked message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetryPolicy {
    /// The delay in ms, rounded up to one of the broker's delay levels. By default, the delay grows with each retry.
    pub delay: Option<u64>,
    /// The number of retries before the broker moves the message to the dead-letter queue, or before a broadcast
    /// consumer skips it. Defaults to 16, and to no limit in an ordered queue.
    pub retries: Option<u32>,
}

impl RetryPolicy {
    /// Returns the delay level for the requested delay, or 0 if none was requested.
    pub(super) fn level(self) -> i32 {
        self.delay
            .map_or(0, |ms| LEVELS_S.partition_point(|level| level * 1_000 < ms).min(LEVELS_S.len() - 1) as i32 + 1)
    }

    /// Returns the delay level for retry number `attempt`. The first retry is number 1.
    pub(super) fn level_of(self, attempt: i32) -> i32 {
        if self.delay.is_some() { self.level() } else { attempt.saturating_add(FIRST_LEVEL - 1) }
    }

    /// Returns the delay before the given retry, in ms. Retries are counted from 1.
    pub(crate) fn delay_ms(self, attempt: i32) -> u64 {
        LEVELS_S[self.level_of(attempt).clamp(1, LEVELS_S.len() as i32) as usize - 1] * 1_000
    }

    /// Returns the delay before a message of an ordered queue is redelivered, in ms, or `None` if its retries are
    /// exhausted.
    pub(super) fn ordered_delay_ms(self, reconsume_times: i32) -> Option<u64> {
        (self.retries.is_none() || reconsume_times < self.retries()).then(|| self.delay.unwrap_or(RETRY_DELAY_MS))
    }

    pub(crate) fn retries(self) -> i32 {
        self.retries.map_or(MAX_RECONSUME, |retries| i32::try_from(retries).unwrap_or(i32::MAX))
    }
}
