//! The timer wheel, which delivers each timer message at its due millisecond.
//!
//! The wheel has one slot per second. Each message in [`TIMER_TOPIC`] gets an entry in the timer log. The entries of
//! one slot form a linked list (see `store::timer` for the formats). The broker reads that list into memory shortly
//! before the slot's second starts.
//!
//! One entry can delay a message by at most `ROLL_WINDOW_MS` (two days). A message with a longer delay is *rolled*: its
//! entry fires early, and the broker then appends the message to the timer topic again.
//!
//! Invariants:
//! - An entry depends only on its message's record, so the timer log can be rebuilt from the timer topic's queue.
//! - The checkpoint (`timercheck`) covers only deliveries and entries that are flushed.
//! - After a crash, the broker resumes at the checkpoint's slot, and skips the messages that `deferred::progress` knows
//!   to be delivered (DEL-2).
//!
//! Recovery uses the wheel file if its digest matches the one in the checkpoint. Otherwise it rebuilds the wheel from
//! the timer log. If an entry is corrupt or missing, it also rebuilds the timer log from the timer topic's queue. A
//! Java broker writes no digest, so recovery trusts its timer log up to the first invalid entry.

mod count;
mod flush;
mod recall;
mod recovery;
#[cfg(feature = "raft")]
mod standby;

use alloc::borrow::Cow;

pub use count::PendingCount;
use recall::{Lookahead, Recall};
use recovery::JavaProgress;

use super::DeliveryPlan;
use super::progress::{DeliveryProgress, TimerMark};
use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;
use skylark_core::record::delay::{PRECISION_MS, TimerDeadline, recall_target, slot_of};
use skylark_core::record::{Record, TIMER_TOPIC, java_hash, properties};
use skylark_core::time::{Instant, Now};
use skylark_store::consume_queue::{ConsumeQueues, OffsetRange, TopicKey};
use skylark_store::timer::{
    CANCEL, DEFAULT, ROLL, ROLL_WINDOW_MS, Slot, TimerCheckpoint, TimerLoad, TimerLogUnit, UNIT, next_position,
};
use skylark_store::{CacheMiss, StoreError, timer};

/// The broker reads the entries of a timer wheel slot into memory this many milliseconds before the slot's start time.
const READ_AHEAD_MS: i64 = 2000;
/// Delay in milliseconds before changes are flushed. Java: `timerFlushIntervalMs`.
const FLUSH_MS: u64 = 1000;
/// Maximum number of timer log entries in memory. At the limit, the broker stops loading timer wheel slots. This bounds
/// memory use after a long downtime, when many entries are due at once.
const MAX_NEAR: usize = if cfg!(test) { 500 } else { 1 << 17 };
/// Number of timer log bytes to read at a time when following the linked list of entries in one timer wheel slot.
const CHAIN_BYTES: u64 = 32 << 10;
/// Number of timer log bytes read at a time in a sequential scan. A multiple of the entry size.
const SCAN_BYTES: u64 = UNIT as u64 * 20_000;
/// Number of timer wheel slots that recovery reads at a time.
const SLOTS_READ: u32 = 32 << 10;

#[derive(Debug)]
enum TimerState {
    /// Waiting for the store to report where the timer log files start and end.
    Starting,
    /// Reading the timer wheel file. Holds the index of the next slot to read and a running checksum of the slots read
    /// so far.
    Wheel(u32, u64),
    /// Recovery is scanning the timer log. Holds the position of the next read and the position at which the scan ends.
    Log(u64, u64),
    Running,
    /// The timer log is corrupt. The broker rebuilds it from the messages in the timer topic, after any flush in
    /// progress has finished. The value is a Unix time in milliseconds: messages in timer wheel slots before that time
    /// were already delivered.
    Corrupt(i64),
    /// The state in memory may include deliveries that Raft never committed. The broker loads the state from the files
    /// again, after any write in progress has finished.
    #[cfg(feature = "raft")]
    Stale,
}

/// A timer wheel slot whose linked list of timer log entries is being read into memory.
#[derive(Debug)]
struct SlotScan {
    time: i64,
    next: Option<u64>,
    /// The part of the timer log that is loaded: its start position and its bytes.
    window: (u64, Vec<u8>),
}

/// A flush of the timer files that is in progress. It writes the timer log entries and timer wheel slots first, then
/// the timer checkpoint.
#[derive(Debug)]
struct TimerFlush {
    checkpoint: TimerCheckpoint,
    /// The commit log must be flushed up to this position before the checkpoint is written.
    required_flush_pos: LogPos,
    writing_files: bool,
    writing_checkpoint: bool,
    /// The number of timer log bytes being written.
    log_len: usize,
    /// The times of the timer wheel slots that this flush writes. If the write fails, the next flush takes over these
    /// slots and the `truncate` and `clear` flags.
    slots: OrdSet<i64>,
    truncate: bool,
    clear: bool,
    /// Whether the flush began while the timer log was being rebuilt. Such a flush writes no checkpoint, because the
    /// timer log is incomplete.
    during_rebuild: bool,
}

/// Identifies an entry in memory by its due time and timer log position.
pub type TimerKey = (i64, u64);

/// The error for a record that is not a valid timer message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotTimerMessage;

/// The state of all pending timer messages.
#[derive(Debug)]
pub struct TimerWheel {
    pub topic: Option<TopicKey>,
    state: TimerState,
    checkpoint: Option<TimerCheckpoint>,
    version: i64,
    segment: u64,
    first: u64,
    /// The timer log position at which `tail`, the unwritten entries, starts.
    tail_at: u64,
    tail: Vec<u8>,
    wheel: OrdMap<i64, Slot>,
    digest: u64,
    /// The times of the timer wheel slots that have changed since they were last written to the wheel file.
    changed: OrdSet<i64>,
    /// Whether the next write must truncate the timer log first.
    truncate: bool,
    /// Whether the next write must clear the wheel file first.
    clear: bool,
    /// The offset in the timer topic of the next message to add to the wheel.
    queue: QueueOffset,
    /// The commit log position and size of the last message added to the timer wheel, or `None` if not yet known. That
    /// message is at offset `self.queue - 1` of the timer topic.
    newest: Option<(LogPos, u32)>,
    /// The commit log position that is stored in the newest timer log entry.
    last: Option<LogPos>,
    /// Whether the wheel has processed any message from the timer topic since startup.
    enqueued: bool,
    java: JavaProgress,
    /// Set while the timer log is being rebuilt from the timer topic, as (end offset, Unix time in ms). The rebuild
    /// rereads the topic up to the end offset. It skips messages in wheel slots before that time, because they were
    /// already delivered.
    rebuild: Option<(QueueOffset, i64)>,
    /// The entries of all wheel slots up to this time, in Unix ms, have been read into memory (`near`).
    loaded: i64,
    scan: Option<SlotScan>,
    /// The timer log entries that are due soon, keyed by due time and timer log position.
    near: OrdMap<(i64, u64), TimerLogUnit>,
    /// The recall request for each recalled message whose slot has started, keyed by `topic+key`.
    recalled: OrdMap<String, Recall>,
    lookahead: Lookahead,
    /// The offset in the timer topic after the latest copy of a rolled message.
    pub rolled_end: QueueOffset,
    /// The offset in the timer topic after the latest message that was carried forward, even if its copy is not visible.
    pub carried_end: QueueOffset,
    /// Whether [`Self::mark`] may have changed since a Raft entry last carried it.
    has_new_mark: bool,
    dirty: Option<Instant>,
    /// The earliest time to retry after a failed flush.
    retry_at: Instant,
    flush: Option<TimerFlush>,
}

impl TimerWheel {
    /// Creates a wheel that has yet to load its files. `topic` is the interned id of the timer topic, if it exists.
    pub fn new(topic: Option<TopicKey>, checkpoint: Option<TimerCheckpoint>) -> Self {
        Self {
            topic,
            state: TimerState::Starting,
            checkpoint,
            version: checkpoint.map_or(0, |checkpoint| checkpoint.version.counter),
            segment: timer::SEGMENT,
            first: 0,
            tail_at: 0,
            tail: Vec::new(),
            wheel: OrdMap::new(),
            digest: 0,
            changed: OrdSet::new(),
            truncate: true,
            clear: false,
            queue: checkpoint.map_or(0, |checkpoint| checkpoint.queue_offset),
            newest: None,
            last: None,
            enqueued: false,
            java: JavaProgress::default(),
            rebuild: None,
            loaded: i64::MIN,
            scan: None,
            near: OrdMap::new(),
            recalled: OrdMap::new(),
            lookahead: Lookahead::default(),
            rolled_end: 0,
            carried_end: 0,
            has_new_mark: false,
            dirty: None,
            retry_at: Instant(0),
            flush: None,
        }
    }

    fn end(&self) -> u64 {
        self.tail_at + self.tail.len() as u64
    }

    fn read_time(&self) -> i64 {
        self.checkpoint.map_or(0, |checkpoint| checkpoint.read_time_ms)
    }

    /// Returns the mark for the timer messages that the wheel has finished. No slot from `limit` on is included.
    fn mark(&self, limit: i64) -> TimerMark {
        TimerMark { slot: self.wheel.keys().next().map_or(limit, |time| limit.min(*time)), offset: self.queue }
    }

    /// Returns the mark that the last saved checkpoint states.
    pub fn saved_mark(&self) -> TimerMark {
        TimerMark { slot: self.read_time(), offset: self.saved_checkpoint().queue_offset }
    }

    fn set_slot(&mut self, time: i64, slot: Option<Slot>) {
        let old = match slot {
            Some(slot) => {
                self.digest = self.digest.wrapping_add(slot.digest(time));
                self.wheel.insert(time, slot)
            }
            None => self.wheel.remove(&time),
        };
        if let Some(old) = old {
            self.digest = self.digest.wrapping_sub(old.digest(time));
        }
        self.changed.insert(time);
    }

    /// Adds the entry at timer log position `at` to the linked list of its wheel slot. If the entry has no `prev`, it
    /// starts a new list.
    fn link(&mut self, at: u64, unit: &TimerLogUnit) {
        let time = timer::slot_for(unit);
        let delta = if unit.magic & CANCEL == 0 { 1 } else { -1 };
        let old = self.wheel.get(&time).filter(|_| unit.prev.is_some());
        let slot = old.map_or(Slot { first: at, last: at, count: delta }, |slot| Slot {
            last: at,
            count: slot.count + delta,
            ..*slot
        });
        self.set_slot(time, Some(slot));
    }

    /// Appends an entry to the timer log and returns its position.
    fn append(&mut self, unit: &TimerLogUnit) -> u64 {
        let at = next_position(self.end(), self.segment, &mut self.tail);
        let unit = TimerLogUnit { prev: self.wheel.get(&timer::slot_for(unit)).map(|slot| slot.last), ..*unit };
        self.tail.extend_from_slice(&unit.encode());
        self.last = Some(unit.at);
        self.link(at, &unit);
        at
    }

    /// Returns what the timer wheel holds in memory: the number of slots, of entries that are due soon, and of buffered
    /// timer log bytes.
    #[cfg(test)]
    pub fn memory_use(&self) -> (usize, usize, usize) {
        (self.wheel.len(), self.near.len(), self.tail.len())
    }

    #[cfg(test)]
    pub fn is_empty(&self) -> bool {
        self.memory_use() == (0, 0, 0) && self.scan.is_none() && self.recalled.is_empty() && self.digest == 0
    }

    /// Loads the timer log entries that are due soon into memory. Returns the Unix time at which to load more. On
    /// `Err`, the caller must load the missing data from storage and call again.
    pub fn read_chains(&mut self, wall: i64) -> Result<Option<i64>, CacheMiss> {
        loop {
            let Some(scan) = &mut self.scan else {
                let later = self.wheel.range(self.loaded.saturating_add(1)..).next();
                let Some((time, slot)) = later.map(|(time, slot)| (*time, *slot)) else { return Ok(None) };
                if self.near.len() >= MAX_NEAR {
                    return Ok(None);
                }
                if time - READ_AHEAD_MS > wall {
                    return Ok(Some(time - READ_AHEAD_MS));
                }
                self.loaded = time;
                self.scan = Some(SlotScan { time, next: Some(slot.last), window: (0, Vec::new()) });
                continue;
            };
            while let Some(at) = scan.next {
                let (from, bytes) =
                    if at >= self.tail_at { (self.tail_at, &self.tail) } else { (scan.window.0, &scan.window.1) };
                let offset = at.checked_sub(from).map(|offset| offset as usize);
                let unit = offset.and_then(|offset| bytes.get(offset..offset + UNIT));
                let Some(unit) = unit else {
                    if at >= self.tail_at {
                        self.mark_corrupt();
                        return Ok(Some(wall));
                    }
                    let end = at + UNIT as u64;
                    let from = end.saturating_sub(CHAIN_BYTES).max(at - at % self.segment).max(self.first);
                    return Err(CacheMiss::Timer(TimerLoad::Log { at: from, len: (end - from) as usize }));
                };
                match TimerLogUnit::decode(unit) {
                    Some(unit) if timer::slot_for(&unit) == scan.time && unit.prev.is_none_or(|prev| prev < at) => {
                        let on_second = unit.due_ms() % PRECISION_MS == 0;
                        let due = if unit.magic & (ROLL | CANCEL) != 0 { scan.time } else { unit.due_ms() + 1 };
                        // A timer log entry may hold a due time that was rounded down to a whole second. Only the
                        // message's record has the exact time. When such an entry fires, `reschedule` corrects its due
                        // time.
                        self.near.insert((due, at), unit);
                        debug_assert!(on_second || due > scan.time || unit.magic != DEFAULT);
                        // Stop at the start of the timer log: retention deleted the earlier entries together with their
                        // messages.
                        scan.next = unit.prev.filter(|prev| *prev >= self.first);
                    }
                    _ => {
                        self.mark_corrupt();
                        return Ok(Some(wall));
                    }
                }
            }
            self.scan = None;
        }
    }

    /// Returns the earliest entry that is due at `wall`. Returns `None` while the entries of its wheel slot are still
    /// being read from the timer log.
    pub fn first_due(&self, wall: i64) -> Option<((i64, u64), TimerLogUnit)> {
        let (key, unit) = self.near.first_key_value().map(|(key, unit)| (*key, *unit))?;
        (key.0 <= wall && self.scan.as_ref().is_none_or(|scan| scan.time > timer::slot_for(&unit)))
            .then_some((key, unit))
    }

    /// Removes the finished slots from the timer wheel. A slot covers one second, and is finished when that second has
    /// passed and all its messages are delivered.
    ///
    /// Returns the time at which the next slot ends, in Unix ms. Returns `None` if no slot remains, or if the next slot
    /// still has messages to load or deliver.
    fn expire_slots(&mut self, now: Now) -> Option<i64> {
        loop {
            let time = *self.wheel.first_key_value()?.0;
            let scanned = time <= self.loaded && self.scan.as_ref().is_none_or(|scan| scan.time > time);
            if !scanned {
                return None;
            }
            if time + PRECISION_MS > now.wall.0 {
                return Some(time + PRECISION_MS);
            }
            if self.near.first_key_value().is_some_and(|((due, _), _)| *due <= time + PRECISION_MS) {
                return None;
            }
            self.set_slot(time, None);
            self.recalled.retain(|_, recall| recall.slot > time);
            self.mark_dirty(now);
        }
    }

    /// Returns `Ok` once the timer wheel has finished recovery. `Err(Some(part))` means that the caller must first read
    /// `part` of the timer files from storage. `Err(None)` means that a flush of those files must finish first.
    pub fn poll_ready(&mut self) -> Result<(), Option<TimerLoad>> {
        #[cfg(feature = "raft")]
        if self.is_stale() && !self.reload() {
            return Err(None);
        }
        if let TimerState::Corrupt(read) = self.state {
            if self.flush.is_some() {
                return Err(None);
            }
            self.start_rebuild(read);
        }
        self.next_load().map_or(Ok(()), |part| Err(Some(part)))
    }

    /// Handles a completed load. Returns `false` if the load failed and must be retried later.
    pub fn handle_loaded(&mut self, part: TimerLoad, result: Result<Vec<u8>, StoreError>) -> bool {
        match (result, &self.state) {
            #[cfg(feature = "raft")]
            (_, TimerState::Stale) => {}
            (Ok(bytes), _) => self.on_part_loaded(part, bytes),
            (Err(_), TimerState::Starting) => return false,
            // If the wheel file is unreadable, rebuild the wheel from the timer log. Passing an inverted digest
            // triggers that rebuild, because it cannot match the checkpoint. The next arm handles an unreadable timer
            // log, which is rebuilt from the timer topic's queue.
            (Err(_), TimerState::Wheel(..)) => {
                self.finish_wheel_load(!self.checkpoint.and_then(|checkpoint| checkpoint.digest).unwrap_or_default());
            }
            (Err(_), _) => self.mark_corrupt(),
        }
        true
    }

    /// Returns the offset of the next message to read from the timer topic, and whether to add that message to the
    /// wheel.
    ///
    /// `false` means that the message was added earlier, but its commit log position and size are unknown, as after a
    /// restart. The caller must read the message and pass those values to [`Self::set_newest`].
    pub fn next_message(&mut self, OffsetRange { min, max }: OffsetRange) -> Option<(QueueOffset, bool)> {
        self.queue = self.queue.max(min);
        if self.rebuild.is_some_and(|(end_offset, _)| self.queue >= end_offset) {
            self.rebuild = None;
        }
        if self.newest.is_none() && self.queue > min {
            return Some((self.queue - 1, false));
        }
        (self.queue < max).then_some((self.queue, true))
    }

    /// Records the commit log position and size of the last message that was added to the timer wheel.
    pub fn set_newest(&mut self, at: LogPos, size: u32) {
        self.newest = Some((at, size));
    }

    /// Returns whether the message at `at` still has to be added to the timer wheel. Returns `false` if a Java broker
    /// that used this store earlier has already handled the message.
    pub fn is_new(&self, at: LogPos) -> bool {
        !self.java.covers(at)
    }

    /// Advances the read offset in the timer topic past the message that was just added to the timer wheel. `at` and
    /// `size` locate that message in the commit log.
    pub fn advance(&mut self, now: Now, at: LogPos, size: u32) {
        self.queue += 1;
        self.newest = Some((at, size));
        self.enqueued = true;
        self.mark_dirty(now);
    }

    /// Returns the timer log entry for a message, and the time at which to handle it. Returns `None` if the message is
    /// already finished.
    fn entry_for(
        &self,
        record: &Record<'_>,
        progress: &DeliveryProgress,
    ) -> Result<Option<(TimerLogUnit, i64)>, NotTimerMessage> {
        let due = TimerDeadline::from_properties(record.properties).ok_or(NotTimerMessage)?;
        let get = |name| properties::get(record.properties, name);
        let base_time_ms = slot_of(record.stored_at.0);
        let mut magic = DEFAULT;
        let mut out = due.out_ms;
        let mut at = due.at;
        let wait = out.saturating_sub(base_time_ms);
        if wait >= ROLL_WINDOW_MS {
            magic |= ROLL;
            // One entry can wait at most `ROLL_WINDOW_MS`. For a longer delay, the entry fires early and the message is
            // enqueued again. The entry normally waits that maximum. It waits only half as long if the remaining delay
            // would otherwise be under a third of the maximum.
            out = base_time_ms
                + if wait - ROLL_WINDOW_MS < ROLL_WINDOW_MS / 3 { ROLL_WINDOW_MS / 2 } else { ROLL_WINDOW_MS };
            at = out;
        }
        if get(properties::TIMER_DEL_UNIQKEY).is_some() {
            magic |= CANCEL;
            at = slot_of(out);
        }
        let time = slot_of(out);
        if self.rebuild.is_some_and(|(_, read)| time < read)
            || progress.is_timer_finished(record.queue_offset as QueueOffset, time)
        {
            return Ok(None);
        }
        let delay = i32::try_from(out.saturating_sub(base_time_ms)).unwrap_or(0);
        let topic_hash = get(properties::REAL_TOPIC).map_or(0, java_hash);
        let unit = TimerLogUnit {
            prev: None,
            magic,
            base_time_ms,
            delay,
            at: record.position,
            size: record.size() as u32,
            topic_hash,
        };
        Ok(Some((unit, at)))
    }

    /// Returns whether the wheel is complete and has processed the message at `offset` in the timer topic.
    pub fn has_enqueued(&self, offset: QueueOffset) -> bool {
        matches!(self.state, TimerState::Running) && self.rebuild.is_none() && offset < self.queue
    }

    /// Returns an offset in the timer topic below which no message is pending.
    pub fn finished_end(&self) -> QueueOffset {
        if self.wheel.is_empty() && self.has_enqueued(0) { self.queue } else { self.carried_end }
    }

    /// Returns the time at which a record of the timer topic is delivered, rolled or recalled, unless that has happened.
    pub fn pending_until(&self, wall: i64, record: &Record<'_>, progress: &DeliveryProgress) -> Option<i64> {
        let (unit, at) = self.entry_for(record, progress).ok()??;
        let has_left = at <= wall
            && self.has_enqueued(record.queue_offset as QueueOffset)
            && !self.wheel.contains_key(&timer::slot_for(&unit));
        (!has_left).then_some(at)
    }

    /// Adds a timer message to the timer log and returns `None`. If the message is already due, does not add it and
    /// returns a `DeliveryPlan`, so that the caller can deliver it now.
    pub fn enqueue(
        &mut self,
        now: Now,
        record: &Record<'_>,
        progress: &DeliveryProgress,
    ) -> Result<Option<DeliveryPlan>, NotTimerMessage> {
        let Some((unit, at)) = self.entry_for(record, progress)? else { return Ok(None) };
        let time = timer::slot_for(&unit);
        // An overdue recall request still gets an entry if its slot has undelivered messages. The recall then survives
        // another restart before that slot is finished. An overdue rolled message gets one if its recall request may still
        // be in the wheel.
        let must_wait = if unit.magic & CANCEL != 0 {
            self.wheel.contains_key(&time)
        } else {
            let is_rolled = || properties::get(record.properties, properties::TIMER_ROLL_TIMES).is_some();
            self.wheel.keys().next().is_some_and(|first| *first <= time) && is_rolled()
        };
        if at <= now.wall.0 && !must_wait {
            return self.plan_delivery(now, &unit, record, i64::MAX);
        }
        let position = self.append(&unit);
        if time <= self.loaded {
            self.near.insert((at, position), unit);
        }
        Ok(None)
    }

    /// Postpones a timer log entry that came due before its message's exact delivery time. The entry moves to that
    /// time, but only if it stays in the same timer wheel slot. Returns whether the entry was postponed.
    pub fn reschedule(&mut self, now: Now, key: TimerKey, unit: &TimerLogUnit, record: &Record<'_>) -> bool {
        let due = TimerDeadline::from_properties(record.properties)
            .filter(|due| unit.magic & (ROLL | CANCEL) == 0 && due.at > now.wall.0);
        let Some(due) = due.filter(|due| slot_of(due.out_ms) == timer::slot_for(unit)) else { return false };
        self.near.remove(&key);
        self.near.insert((due.at, key.1), *unit);
        true
    }

    /// Returns where and how to deliver a due timer message. Returns `None` if the message was recalled, or if it is
    /// itself a request to recall another message.
    pub fn plan_delivery(
        &mut self,
        now: Now,
        unit: &TimerLogUnit,
        record: &Record<'_>,
        from: i64,
    ) -> Result<Option<DeliveryPlan>, NotTimerMessage> {
        let get = |name| properties::get(record.properties, name);
        if record.topic != TIMER_TOPIC {
            return Err(NotTimerMessage);
        }
        if unit.magic & ROLL != 0 {
            let times = get(properties::TIMER_ROLL_TIMES).and_then(|n| n.parse::<u32>().ok()).unwrap_or(0);
            let times = Cow::Owned(times.saturating_add(1).to_string());
            let added = [(properties::TIMER_ROLL_TIMES, times)].into();
            return Ok(Some(DeliveryPlan { topic: Some(TIMER_TOPIC.into()), added, ..DeliveryPlan::default() }));
        }
        if let Some(target) = recall_target(record.properties) {
            self.recalled.insert(target, Recall { slot: timer::slot_for(unit), unit: Some(*unit) });
            return Ok(None);
        }
        if self.is_recalled(record, timer::slot_for(unit)) {
            return Ok(None);
        }
        let times = [("TIMER_ENQUEUE_MS", from), ("TIMER_DEQUEUE_MS", now.wall.0)];
        let added = times.map(|(name, ms)| (name, Cow::Owned(ms.to_string()))).into();
        Ok(Some(DeliveryPlan { added, ..DeliveryPlan::default() }))
    }

    /// Removes a timer entry from memory after the broker has handled it.
    pub fn complete(&mut self, now: Now, key: TimerKey) {
        self.near.remove(&key);
        self.mark_dirty(now);
    }

    /// Returns the Unix time at which the timer next has work to do. That is when the first in-memory timer log entry
    /// is due or when the next timer wheel slot expires, whichever is earlier.
    pub fn next_due(&mut self, now: Now) -> Option<i64> {
        let slot_end = self.expire_slots(now);
        let scanned = self.scan.as_ref().map_or(i64::MAX, |scan| scan.time);
        let near = self.near.first_key_value().map(|((due, _), _)| *due).filter(|due| *due < scanned);
        near.into_iter().chain(slot_end).min()
    }

    /// Returns the delivery lag in milliseconds, the number of timer messages not yet added to the wheel, and the
    /// number of messages in the wheel.
    pub fn stats(&self, now: Now, queues: &ConsumeQueues) -> [u64; 3] {
        // A timer wheel slot covers one second, so delivery counts as late only from the end of that second.
        let late = self.wheel.keys().next().map_or(0, |first| (now.wall.0 - first - PRECISION_MS).max(0));
        let backlog = self.topic.map_or(0, |topic| queues.bounds(topic, 0).max.saturating_sub(self.queue));
        let pending: i64 = self.wheel.values().map(|slot| i64::from(slot.count)).sum();
        [late as u64, backlog, pending.max(0) as u64]
    }

    /// Returns [`Self::stats`] as runtime info entries for admin tools.
    pub fn runtime_info(&self, now: Now, queues: &ConsumeQueues) -> [(&'static str, String); 3] {
        let [late, backlog, pending] = self.stats(now, queues);
        [
            ("timerReadBehind", (late / 1000).to_string()),
            ("timerOffsetBehind", backlog.to_string()),
            ("timerCongestNum", pending.to_string()),
        ]
    }
}
