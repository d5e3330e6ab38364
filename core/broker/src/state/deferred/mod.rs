//! Deferred messages: delay-level messages, timer messages and half messages.
//!
//! A deferred message waits in a *holding topic*, a system topic that consumers cannot read, until it is due or
//! committed. This module defines the state of deferred messages and schedules the delivery loop in `deliver`.

pub mod delay_levels;
pub mod progress;
pub mod timer;
pub mod transaction;

use crate::state::put::PutError;

use alloc::borrow::Cow;
use core::ops::Range;

use delay_levels::DelayProgress;
use progress::DeliveryProgress;
use timer::TimerWheel;
use transaction::Transactions;

use skylark_core::ids::LogPos;
use skylark_core::prelude::*;
use skylark_core::record::{SCHEDULE_TOPIC, TIMER_TOPIC};
use skylark_core::time::{Instant, Now};
use skylark_store::consume_queue::{ConsumeQueues, TopicKey};

pub const HOLDING_TOPICS: [&str; 3] = [SCHEDULE_TOPIC, TIMER_TOPIC, transaction::HALF_TOPIC];
/// Backoff in milliseconds before failed work is retried.
pub const RETRY_MS: u64 = 1000;

/// The changes to apply to a deferred message when it becomes due and is appended to its destination topic.
#[derive(Debug, Default)]
pub struct DeliveryPlan {
    /// If set, the record goes to this topic instead of its original destination.
    pub topic: Option<Cow<'static, str>>,
    /// The queue of `topic`.
    pub queue_id: u32,
    /// The amount to add to the record's retry count.
    pub added_retries: i32,
    /// Properties to add or replace.
    pub added: Vec<(&'static str, Cow<'static, str>)>,
    /// Whether the message is not due, and retention only moves it to the end of the log.
    pub is_carried: bool,
}

/// Number of consecutive iterations that may spend their whole budget before the delivery loop pauses.
const MAX_FULL_ITERATIONS: u8 = 8;

/// Keeps a backlog of due messages from outrunning replication and the disk, and from starving other input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pace {
    /// The loop runs. This many consecutive iterations have spent their budget.
    Running(u8),
    /// The loop waits until its deliveries, which end at this position, are visible.
    AwaitsLog(LogPos),
    /// The loop waits for the next timeout, so that the driver serves connections first.
    AwaitsTimeout,
}

/// The state of all messages that the broker delivers later (delay-level, timer and transactional), and the time of the
/// next scan for due messages.
#[derive(Debug)]
pub struct Deferred {
    /// Whether the broker must scan for due messages immediately instead of waiting until `due`.
    needs_rescan: bool,
    due: Option<Instant>,
    /// Whether the last iteration stopped at a message that waits for storage, and so has no deadline.
    pub awaits_storage: bool,
    /// The index of the source (a delay level, the timer wheel, transaction checks or expired pops) that runs first in
    /// the next iteration. Rotating it keeps one source's backlog from starving the others.
    first_source: usize,
    pace: Pace,
    pub progress: DeliveryProgress,
    pub levels: DelayProgress,
    pub timer: TimerWheel,
    pub transactions: Transactions,
}

impl Deferred {
    /// Creates the state of all deferred messages. Requests an immediate delivery scan, because some messages may
    /// already be due.
    pub fn new(progress: DeliveryProgress, timer: TimerWheel, transactions: Transactions) -> Self {
        let levels = DelayProgress::default();
        Self {
            needs_rescan: true,
            due: None,
            awaits_storage: false,
            first_source: 0,
            pace: Pace::Running(0),
            progress,
            levels,
            timer,
            transactions,
        }
    }

    /// Looks up and caches the `TopicKey` of each internal topic that stores delayed or half messages. Call this after
    /// an append, which may have created one of these topics.
    pub fn resolve_topics(&mut self, queues: &ConsumeQueues) {
        self.levels.resolve_topic(queues);
        self.timer.topic = self.timer.topic.or_else(|| queues.topic_key(TIMER_TOPIC));
        self.transactions.resolve_topics(queues);
    }

    /// Handles a message that has just become readable in `topic`. If the topic holds delayed, timer or half messages,
    /// requests a scan for messages that are due.
    pub fn on_message(&mut self, topic: TopicKey) {
        let is_holding = self.levels.topic() == Some(topic) || self.timer.topic == Some(topic);
        self.needs_rescan |= is_holding || self.transactions.is_half_topic(topic);
    }

    /// Requests an immediate scan for deferred messages that are due. Called, for example, after the clock changes or
    /// after a storage read or log preallocation completes.
    pub fn request_rescan(&mut self) {
        self.needs_rescan = true;
    }

    /// Schedules the next scan for due messages within [`RETRY_MS`]. Called after a read from storage fails.
    pub fn retry_later(&mut self, now: Now) {
        self.wake_at(now.mono.plus_ms(RETRY_MS));
    }

    /// Schedules the next scan for due deferred messages no later than `at`.
    pub fn wake_at(&mut self, at: Instant) {
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }

    /// Starts a scan for deferred messages that are ready for delivery, or returns `None` if no scan is due. The scan
    /// visits several sources, such as each delay level and the timer wheel. Returns the index of the source to visit
    /// first.
    pub fn start_iteration(&mut self, now: Instant, invisible: Range<LogPos>) -> Option<usize> {
        // A Raft node may have truncated the deliveries.
        if matches!(self.pace, Pace::AwaitsLog(end) if end.min(invisible.end) <= invisible.start) {
            self.pace = Pace::AwaitsTimeout;
        }
        let Pace::Running(_) = self.pace else { return None };
        let due = self.due.is_some_and(|due| due <= now);
        (core::mem::take(&mut self.needs_rescan) || due).then_some(self.first_source)
    }

    /// Ends an iteration of the loop that delivers deferred messages, and schedules the next iteration for `next`.
    ///
    /// The loop visits several message sources in turn, such as the delay levels and the timer wheel. The next
    /// iteration starts with the source at index `first`.
    pub fn finish_iteration(&mut self, next: Option<Instant>, first: usize) {
        self.due = next;
        self.first_source = first;
    }

    /// Records whether an iteration spent its budget. Its deliveries are in the `invisible` part of the log.
    pub fn pace(&mut self, is_spent: bool, invisible: Range<LogPos>) {
        self.pace = match self.pace {
            _ if !is_spent => Pace::Running(0),
            Pace::Running(count) if count + 1 < MAX_FULL_ITERATIONS => Pace::Running(count + 1),
            _ if invisible.is_empty() => Pace::AwaitsTimeout,
            _ => Pace::AwaitsLog(invisible.end),
        };
    }

    pub fn on_timeout(&mut self) {
        if self.pace == Pace::AwaitsTimeout {
            self.pace = Pace::Running(0);
        }
    }

    /// Returns when the broker must next look for deferred messages that are due.
    pub fn deadline(&self) -> Option<Instant> {
        match self.pace {
            Pace::AwaitsLog(_) => None,
            Pace::Running(_) if !self.needs_rescan => self.due,
            _ => Some(Instant(0)),
        }
    }
}

/// The reason that a due message cannot be delivered now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blocked {
    /// The broker is waiting for the store to read data or to preallocate log space. Delivery resumes when that
    /// completes.
    Completion,
    /// The store refused the append. Delivery is retried after a backoff.
    Retry,
    /// The broker has reached the limit on the messages or bytes that it processes in one run of the delivery loop for
    /// deferred messages.
    BudgetSpent,
}

impl Blocked {
    /// Returns when to try again, or `None` if a storage completion resumes the work.
    pub fn resume_at(self, now: Now) -> Option<Instant> {
        match self {
            Self::Completion => None,
            Self::Retry => Some(now.mono.plus_ms(RETRY_MS)),
            Self::BudgetSpent => Some(now.mono),
        }
    }
}

impl From<PutError> for Blocked {
    fn from(error: PutError) -> Self {
        if let PutError::WouldBlock = error { Self::Completion } else { Self::Retry }
    }
}
