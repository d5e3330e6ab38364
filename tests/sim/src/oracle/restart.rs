//! Checks that a broker's data survives restarts (DUR-1, DUR-2, STO-3). Tracks the broker's flushes to determine which
//! data a crash may lose and which data recovery must restore.

use skylark_core::wire::body::OffsetTable;
use skylark_store::recovery::RecoveredStore;
use skylark_store::{StoreCompletion, StoreRequest, StoreRequestKind, Table};

use super::{BrokerModel, CheckResult, MAX_RECORD_BYTES, Offsets, Oracle, QueuePosition};
use crate::light;
use crate::pop_consumer::retry_topic;
use crate::workload::{RETRY, topic_name};

impl Oracle {
    /// Records the start of a disk operation.
    pub fn on_disk_request(&mut self, time: u64, node: usize, request: &StoreRequest) {
        let broker = self.broker(node);
        match request {
            StoreRequest::Flush => broker.flushing = Some(time),
            StoreRequest::WriteTable { table: Table::ConsumerOffsets, bytes } => {
                broker.saving = Some(Self::saved_offsets(broker, bytes));
            }
            StoreRequest::DeleteSegments { new_start, .. } => broker.pending_log_start = new_start.0,
            _ => {}
        }
    }

    /// Decodes a saved consumer offset table (`bytes`) into the offsets that the oracle expects after a restart. The
    /// result also depends on the offsets that the broker restored at its previous start. The oracle may have several
    /// candidates for those, so this returns one result per candidate.
    ///
    /// Recent commits may be missing, because the broker waits for a log flush between encoding the table and writing
    /// it. Commits that the broker ignored are also missing.
    fn saved_offsets(broker: &BrokerModel, bytes: &[u8]) -> Vec<Offsets> {
        let content = OffsetTable::decode(bytes).unwrap_or_default();
        let saved = |(group, queue): &(String, QueuePosition)| {
            let topic = topic_name(queue.topic);
            let entry =
                content.entries.iter().find(|candidate| candidate.group == *group && candidate.topic == topic)?;
            entry.queues.iter().find(|(id, _)| *id == queue.queue).map(|(_, offset)| *offset)
        };
        let mut tables = broker.restored.clone();
        if tables.is_empty() {
            tables.push(Offsets::new());
        }
        for table in &mut tables {
            for (key, newest) in &broker.offsets {
                let saved = saved(key);
                let restored = table.remove(key);
                let mut replaced =
                    [&broker.overwritten, &broker.maybe_overwritten].into_iter().filter_map(|of| of.get(key)).flatten();
                let is_older = replaced.any(|before| before.or(restored) == saved);
                if let Some(offset) = if is_older { saved } else { Some(*newest) } {
                    table.insert(key.clone(), offset);
                }
            }
        }
        tables
    }

    /// Records the completion of a disk operation.
    pub fn on_disk_completion(&mut self, _: u64, node: usize, completion: &StoreCompletion) -> CheckResult {
        let broker = self.broker(node);
        match completion {
            StoreCompletion::Stored { kind: StoreRequestKind::Flush, result } => {
                broker.flushed_at = broker.flushing.take().filter(|_| result.is_ok()).unwrap_or(broker.flushed_at);
            }
            StoreCompletion::Stored { kind: StoreRequestKind::WriteTable(Table::ConsumerOffsets), result } => {
                broker.overwritten.clear();
                if let Some(table) = broker.saving.take().filter(|_| result.is_ok()) {
                    broker.saved = table;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Records that a broker reported a store failure. The broker must not ack any more messages.
    pub fn on_store_failed(&mut self, time: u64, node: usize) {
        self.failed.entry(node).or_insert(time);
        // In a Raft group, the other nodes still have the acked messages.
        if !self.uses_raft {
            self.broker(node).lossy = true;
        }
    }

    /// Records a failed flush. Unflushed data may now be lost even without a power failure.
    pub fn on_flush_failed(&mut self, node: usize) {
        self.broker(node).lossy = true;
    }

    /// Returns whether retention has deleted part of the log. If so, the queue offsets cannot be rebuilt from the log
    /// alone.
    pub fn has_trimmed(&self, node: usize) -> bool {
        self.brokers.get(&node).is_some_and(|broker| broker.log_start > 0)
    }

    /// Picks a log position at which the simulator can corrupt a byte.
    ///
    /// A flush trailer (a marker at the end of the log) must show that the position was flushed. Otherwise recovery
    /// would mistake corruption after the checkpoint for a torn write.
    ///
    /// Returns `None` if there is no such position, or if a failed write may have destroyed the trailer.
    pub fn pick_corruption_offset(&self, node: usize, random: u64) -> Option<u64> {
        let BrokerModel { acks, log_start, flushed_at_acks, .. } =
            self.brokers.get(&node).filter(|broker| !broker.lossy)?;
        let (at, _) = acks.iter().rev().find(|(_, acks)| acks.time < flushed_at_acks.0)?;
        (at > log_start).then(|| log_start + random % (at - log_start))
    }

    /// Records that the log byte at `at` was corrupted.
    pub fn on_corrupted(&mut self, node: usize, at: u64) {
        self.broker(node).corrupted.push(at);
    }

    /// Returns whether the log of this broker was ever corrupted.
    pub fn was_corrupted(&self, node: usize) -> bool {
        self.brokers.get(&node).is_some_and(|broker| !broker.corrupted.is_empty())
    }

    /// Returns whether this broker may ever have lost the tail of its log.
    pub fn may_have_lost_tail(&self, node: usize) -> bool {
        self.brokers.get(&node).is_some_and(|broker| !broker.loss_periods.is_empty())
    }

    /// Records that the slave confirmed the message at `at` to its master.
    pub fn on_replicated(&mut self, node: usize, at: u64) {
        if let Some(ack) = self.broker(node).acks.get_mut(&at) {
            ack.replicated = true;
        }
    }

    /// Records that a slave of `master` lost power. With async flush, the master's acked messages then no longer count
    /// as replicated.
    pub fn on_slave_power_loss(&mut self, master: usize) {
        if !self.sync {
            self.broker(master).acks.values_mut().for_each(|ack| ack.replicated = false);
        }
    }

    /// Records that a master's disk was replaced. `table` holds the consumer offsets on the new disk.
    pub fn on_disk_replaced(&mut self, node: usize, table: &OffsetTable) {
        let mut offsets = Offsets::new();
        for entry in &table.entries {
            let Some(topic) = (0..self.topics).find(|topic| topic_name(*topic) == entry.topic) else { continue };
            for (queue, offset) in &entry.queues {
                let queue_pos = QueuePosition { broker: node, topic, queue: *queue, offset: 0 };
                offsets.insert((entry.group.clone(), queue_pos), *offset);
            }
        }
        let broker = self.broker(node);
        broker.replaced_disk = true;
        broker.saving = None;
        broker.saved = vec![offsets];
        // The replacement disk comes from the slave, which may still have messages that the old master lost.
        broker.lost_permanently.clear();
    }

    /// Records that a node's wall clock was set back.
    pub fn on_clock_set_back(&mut self, time: u64, node: usize) {
        self.broker(node).clock_set_back_at = Some(time);
    }

    /// Records a rebalance of a consumer group.
    pub fn on_rebalance(&mut self, time: u64, group: usize) {
        self.groups[group].rebalanced_at = time;
    }

    /// Records that retention deleted the log below `log_start` (DUR-8).
    pub fn on_trimmed(&mut self, node: usize, log_start: u64) {
        let broker = self.broker(node);
        broker.log_start = broker.log_start.max(log_start);
    }

    /// Returns whether the operator has ever deleted the topic or group `name`.
    pub fn was_deleted(&self, broker: usize, name: &str) -> bool {
        self.brokers.get(&broker).is_some_and(|broker| broker.deletions.contains_key(name))
    }

    /// Returns whether the message at `position` was deleted by retention or with its topic, or may be corrupt.
    pub(super) fn is_deleted_or_corrupt(&self, queue_pos: QueuePosition, position: u64) -> bool {
        let is_trimmed = self.brokers.get(&queue_pos.broker).is_some_and(|broker| position < broker.log_start);
        is_trimmed && !self.must_keep(queue_pos.broker, &topic_name(queue_pos.topic), position)
            || self.is_destroyed(queue_pos, position)
    }

    /// Returns whether the message at `position` was deleted with its topic, or may be corrupt.
    pub(super) fn is_destroyed(&self, queue_pos: QueuePosition, position: u64) -> bool {
        self.brokers.get(&queue_pos.broker).is_some_and(|broker| {
            broker.deletions.iter().any(|(name, end)| position < *end && *name == topic_name(queue_pos.topic))
                || broker.corrupt_ranges.iter().any(|range| range.contains(&position))
                || broker.corrupted.iter().any(|at| position <= *at && at - position < MAX_RECORD_BYTES)
        })
    }

    /// Records that a node went down.
    pub fn on_node_down(&mut self, node: usize, power: bool) {
        self.leaders.remove(node);
        self.failed.remove(&node);
        if let Some(broker) = self.brokers.get_mut(&node) {
            broker.lossy |= power;
            // A promoted slave's log stays unflushed until the broker has opened it.
            if power && broker.replaced_disk {
                self.on_slave_power_loss(node);
            }
        }
    }

    /// Checks that a recovered store has every acked message, except for unflushed messages that the crash was allowed
    /// to lose. Records the queue offsets that may have been lost, because the broker may assign them again.
    pub fn check_recovery(&mut self, time: u64, node: usize, recovered: &RecoveredStore) -> CheckResult {
        let sync = self.sync;
        let log_end = recovered.end.0;
        self.ledger.on_recovered(node, log_end);
        let topics = self.topics;
        let groups = self.groups.len() as u64;
        let broker = self.broker(node);
        broker.started_at = time;
        // The broker may have deleted old segments and crashed before reporting it, so accept a later log start.
        broker.log_start = broker.log_start.max(recovered.first.0.min(broker.pending_log_start));
        for corruption in &recovered.report.corrupt {
            let range = corruption.at.0..corruption.at.0 + corruption.len;
            if !broker.corrupted.iter().any(|at| range.contains(at)) {
                return Err((
                    "STO-3",
                    format!("broker {node} reports corruption at {range:?}, but none was injected there"),
                ));
            }
            broker.corrupt_ranges.push(range);
        }
        // Recovery may mistake corruption after the checkpoint for an incomplete last write, and truncate the log
        // there. This happens if a power failure also destroyed the flush trailer, the marker that records how far the
        // log was flushed.
        let corrupted =
            broker.lossy && broker.corrupted.iter().any(|at| (log_end..log_end + MAX_RECORD_BYTES).contains(at));
        let lost = broker.acks.split_off(&log_end);
        let before = lost.first_key_value().map(|(at, ack)| (*at, ack.clone()));
        let earliest_ack = lost.values().map(|ack| ack.time).min();
        let was_replaced = std::mem::take(&mut broker.replaced_disk);
        if let Some((at, _)) = lost.iter().find(|(_, ack)| was_replaced && ack.replicated) {
            return Err((
                "DUR-3",
                format!("the slave of {node} confirmed the message at {at}, but lacks it after promotion"),
            ));
        }
        if let (Some((at, ack)), Some(oldest)) = (before, earliest_ack.filter(|_| !was_replaced)) {
            let description = format!(
                "broker {node} recovered its log up to {log_end} and lost {} acked messages, the first at {at}, acked {} ms ago",
                lost.len(),
                (time - ack.time) / 1000
            );
            if !broker.lossy {
                return Err(("DUR-1", format!("{description}, although only its process was killed")));
            }
            if sync && !corrupted {
                return Err(("DUR-1", format!("{description}, although flushing is synchronous")));
            }
            if oldest <= broker.flushed_at && !corrupted {
                return Err(("DUR-2", format!("{description}, although a flush started after the ack")));
            }
        }
        self.losses += lost.len() as u64;
        let broker = self.broker(node);
        let not_resent = lost.iter().filter(|(_, ack)| ack.received);
        broker.lost_permanently.extend(not_resent.map(|(at, ack)| (*at, ack.key.clone())));
        broker.lost.extend(lost.into_iter().map(|(at, ack)| (at, ack.key)));
        let may_lose = broker.lossy && !sync || corrupted || was_replaced;
        // After corruption or a disk replacement, data of any age may be lost, not only data written since the last
        // flush.
        let flushed = if corrupted || was_replaced { 0 } else { broker.flushed_at };
        broker.loss_periods.extend(may_lose.then_some((flushed, time)));
        let saving = broker.saving.take().unwrap_or_default();
        broker.saved.extend(saving);
        broker.restored = broker.saved.clone();
        broker.offsets.clear();
        broker.overwritten.clear();
        broker.maybe_overwritten.clear();
        broker.bounds.clear();
        broker.lossy = false;
        broker.flushed_at = time;
        broker.flushing = None;
        broker.flushed_at_acks = (0, 0, 0);
        broker.recovered_ends.clear();
        let retries = (0..groups).flat_map(|group| (0..topics).map(move |topic| retry_topic(group, topic)));
        let consumed_topics = (0..topics).chain(RETRY..RETRY + groups).map(|topic| (topic, topic_name(topic)));
        for (topic, name) in consumed_topics.chain(retries) {
            for queue in 0..64 {
                let topic_key = recovered.queues.topic_key(&name);
                let max = topic_key.map_or(0, |key| recovered.queues.bounds(key, queue).max);
                broker
                    .recovered_ends
                    .insert(QueuePosition { broker: node, topic, queue: queue as i32, offset: 0 }, max);
            }
        }
        let maxes = broker.recovered_ends.clone();
        for table in &mut broker.restored {
            for ((_, queue), offset) in table.iter_mut() {
                *offset = (*offset).min(maxes.get(queue).map_or(i64::MAX, |max| *max as i64));
            }
        }
        if light::IS_AVAILABLE {
            self.on_light_recovery(node, log_end, was_replaced);
        }
        // For each queue, find the offsets that clients saw before the crash but that recovery did not restore. The
        // broker may reuse these offsets for new messages, so record them as the queue's loss window.
        let displaced: Vec<_> = self.ledger.displaced.extract_if(.., |at| at.broker == node).collect();
        for (queue, max) in maxes {
            // A backup can have a log tail that a power failure has since removed, and whose offsets were reused.
            let max = displaced.iter().find(|at| at.at(0) == queue).map_or(max, |at| at.offset.min(max));
            let mut end = max;
            let mut any_unrecoverable = false;
            let missing: Vec<QueuePosition> =
                self.seen.range(queue.at(max)..=queue.at(u64::MAX)).map(|(at, _)| *at).collect();
            for queue_pos in missing {
                end = end.max(queue_pos.offset + 1);
                let position = self.seen.get(&queue_pos).map_or(0, |seen| seen.position);
                // If the last message of a queue is corrupt, recovery cannot know that it existed.
                let unrecoverable = self.is_deleted_or_corrupt(queue_pos, position);
                // This crash may not be the cause. An earlier crash may have lost the message while a response that
                // contained it was still in flight to a consumer.
                let stale = self.in_loss_window(queue_pos) && self.seen.get(&queue_pos).is_some_and(|seen| !seen.acked);
                any_unrecoverable |= unrecoverable;
                if let Some(seen) = self.seen.remove(&queue_pos)
                    && (!may_lose || seen.first_seen_at <= flushed)
                    && !unrecoverable
                    && !stale
                {
                    return Err((
                        "DUR-2",
                        format!(
                            "message {} at {queue_pos:?} is missing after broker {node} restarted: the queue ends at {max}",
                            seen.number
                        ),
                    ));
                }
            }
            let order = self.ack_history.entry(queue).or_default();
            end = order.last().map_or(end, |(_, highest)| end.max(highest + 1));
            if may_lose || any_unrecoverable {
                // Record the range of queue offsets that may have been lost. Extend it well past the last observed
                // offset, because responses still in flight to consumers may contain more lost messages.
                self.loss_windows.push((queue, max, end.max(max + 10_000)));
                order.retain(|(_, highest)| *highest < max);
                for group in &mut self.groups {
                    group.unacked.retain(|at| at.at(0) != queue || at.offset < max);
                    group.delivery_order.retain(|at, _| at.at(0) != queue || at.offset < max);
                }
            }
        }
        Ok(())
    }
}
