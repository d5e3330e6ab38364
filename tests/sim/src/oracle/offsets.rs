//! Checks consumer offsets (DEL-4): commits, query responses, and the offsets that a restart may restore.

use skylark_core::ids::Call;
use skylark_core::wire::request::{PullMessage, Request, pull_flag};

use super::{CheckResult, OffsetRequest, Oracle, QueuePosition};
use crate::workload::{DEFAULT_GROUP, group_name, topic_name};

/// Maximum time between retention's choice of the affected groups and the deletion, in microseconds.
const RETENTION_RUN_US: u64 = 15_000_000;

impl Oracle {
    /// Returns each group and topic for which a master has held an offset since before its current retention run, even if
    /// a full disk has kept it from saving the offset.
    pub fn committing_groups(&self, time: u64, node: usize) -> Vec<(String, String)> {
        let Some(broker) = self.brokers.get(&node).filter(|_| !self.uses_raft) else { return Vec::new() };
        let commits = broker.first_commits.iter().filter(|(key, at)| {
            let may_be_ignored = broker.maybe_overwritten.get(key).is_some_and(|before| before.contains(&None));
            **at + RETENTION_RUN_US < time && broker.offsets.contains_key(key) && !may_be_ignored
        });
        let names = commits.map(|((group, queue), _)| (group.clone(), topic_name(queue.topic)));
        names.filter(|(group, topic)| !self.was_deleted(node, group) && !self.was_deleted(node, topic)).collect()
    }

    /// Returns the data that the oracle needs to check an offset query, an offset commit or a pull. Returns `None` for
    /// other requests.
    pub fn classify_request(&self, request: &Request<'_>) -> Option<OffsetRequest> {
        let queue_pos = |topic: &str, queue: i32| {
            let topic = (0..self.topics).find(|n| topic_name(*n) == topic)?;
            Some(QueuePosition { broker: 0, topic, queue, offset: 0 })
        };
        match request {
            // Pops move the offsets of a mixed group too, so its commits do not determine them.
            Request::QueryOffset { group, .. }
            | Request::ClaimQueue { group, .. }
            | Request::UpdateOffset { group, .. }
            | Request::Pull(PullMessage { group, .. })
                if self.is_mixed && *group == group_name(DEFAULT_GROUP) =>
            {
                None
            }
            Request::QueryOffset { group, queue, .. } | Request::ClaimQueue { group, queue, .. } => {
                Some(OffsetRequest::Query((*group).into(), queue_pos(queue.topic, queue.queue_id)?, 0, None))
            }
            Request::UpdateOffset { group, queue, offset, .. } => {
                Some(OffsetRequest::Commit((*group).into(), queue_pos(queue.topic, queue.queue_id)?, *offset))
            }
            Request::Pull(pull) if pull.sys_flag & pull_flag::COMMIT != 0 => Some(OffsetRequest::Commit(
                pull.group.into(),
                queue_pos(pull.topic, pull.queue_id)?,
                pull.commit_offset,
            )),
            Request::Pull(pull) => Some(OffsetRequest::Pull(queue_pos(pull.topic, pull.queue_id)?)),
            _ => None,
        }
    }

    /// Records a request that a broker accepted. If the request commits an offset, checks that the commit skips no
    /// unacknowledged message.
    pub fn on_request(&mut self, time: u64, node: usize, call: &Call, mut request: OffsetRequest) -> CheckResult {
        if let OffsetRequest::Query(name, queue, commits, at_arrival) = &mut request {
            let key = (name.clone(), QueuePosition { broker: node, ..*queue });
            *commits = self.broker(node).overwritten.get(&key).map_or(0, Vec::len);
            *at_arrival = self.broker(node).offsets.get(&key).copied();
        }
        if let OffsetRequest::Commit(name, queue, offset) = &request {
            let queue = QueuePosition { broker: node, ..*queue };
            // DEL-4: no delivered but unacknowledged message may be below the committed offset.
            let group = (0..self.groups.len()).find(|n| group_name(*n) == *name);
            let may_be_lost = |at: &QueuePosition| {
                let position = self.seen.get(at).map_or(0, |seen| seen.position);
                self.in_loss_window(*at) || self.is_deleted_or_corrupt(*at, position)
            };
            let mut unacked =
                group.into_iter().flat_map(|n| self.groups[n].unacked.range(queue..queue.at(*offset as u64)));
            if let Some(unacked) = unacked.find(|at| !may_be_lost(at)) {
                return Err((
                    "DEL-4",
                    format!(
                        "{name} commits offset {offset} in {queue:?}, but offset {} is not acknowledged",
                        unacked.offset
                    ),
                ));
            }
            // After a restart, a commit waits until the broker has read the message that validates it.
            let started_at = self.broker(node).started_at;
            let may_be_ignored = group.is_some_and(|group| group < self.orderly_groups)
                || started_at > 1_000_000 && time < started_at + 60_000_000
                || self.loss_windows.iter().any(|(lossy, ..)| *lossy == queue);
            let broker = self.broker(node);
            let key = (name.clone(), queue);
            let before = broker.offsets.insert(key.clone(), *offset);
            if before.is_none() {
                broker.first_commits.insert(key.clone(), time);
            }
            if may_be_ignored {
                broker.maybe_overwritten.entry(key.clone()).or_default().push(before);
            }
            broker.overwritten.entry(key).or_default().push(before);
        }
        if !call.oneway {
            self.requests.insert((call.conn.0, call.opaque), request);
        }
        Ok(())
    }

    /// Records the start offsets that a drain's request gives to groups.
    #[cfg(not(target_arch = "wasm32"))]
    pub fn on_command_request(&mut self, broker: usize, request: &Request<'_>) {
        use skylark_core::wire::body::drain::{DrainStep, GroupPosition};
        use skylark_core::wire::request::Admin;

        let Request::Admin(Admin::DrainStep { step }) = request else { return };
        let step = DrainStep::decode(step.0).expect("a valid step");
        for GroupPosition { group, topic, queue_id, offset } in step.offsets {
            let Some(topic) = (0..self.topics).find(|n| topic_name(*n) == topic) else { continue };
            let queue = QueuePosition { broker, topic, queue: queue_id as i32, offset: 0 };
            self.broker(broker).drain_starts.insert((group, queue), offset as i64);
        }
    }

    /// Handles a request that the broker refused. If the request carried an offset commit, as a pull can, the oracle
    /// restores the previous offset in its model.
    pub fn on_request_refused(&mut self, node: usize, call: &Call) {
        let Some(OffsetRequest::Commit(name, queue, _)) = self.requests.remove(&(call.conn.0, call.opaque)) else {
            return;
        };
        let broker = self.broker(node);
        let key = (name, QueuePosition { broker: node, ..queue });
        match broker.overwritten.get_mut(&key).and_then(Vec::pop).flatten() {
            Some(before) => broker.offsets.insert(key, before),
            None => broker.offsets.remove(&key),
        };
    }

    /// Checks a consumer offset that a broker reported.
    pub fn check_offset(&mut self, node: usize, call: &Call, reported: Option<i64>) -> CheckResult {
        let Some(OffsetRequest::Query(name, queue, commits, at_arrival)) =
            self.requests.remove(&(call.conn.0, call.opaque))
        else {
            return Ok(());
        };
        let queue = QueuePosition { broker: node, ..queue };
        // A deletion removes offsets, and a crash can bring them back.
        if self.was_deleted(node, &name) || self.was_deleted(node, &topic_name(queue.topic)) {
            return Ok(());
        }
        let broker = self.broker(node);
        let key = (name, queue);
        let current = broker.offsets.get(&key).copied();
        // A response that has waited for a save has the offset from the time when the query arrived.
        if at_arrival.is_some() && reported == at_arrival && current != at_arrival {
            return Ok(());
        }
        // After a restart, the broker may have loaded either the last saved offset table or the one that it was
        // writing. Accept the offset from any of these candidates.
        let restored = broker.restored.iter().map(|table| table.get(&key).copied());
        let maybe_overwritten = broker.maybe_overwritten.get(&key).map_or(&[][..], |before| before);
        let mut allowed: Vec<Option<i64>> =
            current.into_iter().map(Some).chain(maybe_overwritten.iter().copied().flatten().map(Some)).collect();
        if current.is_none() || maybe_overwritten.contains(&None) {
            allowed.extend(restored.chain(broker.restored.is_empty().then_some(None)));
        }
        if allowed.contains(&None) {
            allowed.extend(broker.drain_starts.get(&key).copied().map(Some));
        }
        // If a power failure truncated the queue, the broker clamps a committed offset to the new end of the queue, so
        // it may report a lower offset than the consumer committed.
        let mut ends = allowed.iter().flatten().filter(|offset| reported < Some(**offset));
        let clamped = ends.any(|end| self.in_loss_window(queue.at(end.saturating_sub(1) as u64)));
        let broker = self.broker(node);
        if !allowed.contains(&reported) && !clamped {
            return Err((
                "DEL-4",
                format!("broker {node} reports offset {reported:?} for {key:?}, expected one of {allowed:?}"),
            ));
        }
        // A query that has waited for a read does not show whether the broker ignores the commits that arrived after it.
        if broker.overwritten.get(&key).is_some_and(|all| all.len() > commits) {
            return Ok(());
        }
        broker.maybe_overwritten.remove(&key);
        if let Some(offset) = reported {
            broker.offsets.insert(key, offset);
        }
        Ok(())
    }

    /// Checks that a queue's minimum and maximum offsets, as reported in pull responses, never decrease unless the
    /// broker restarts.
    pub fn check_queue_bounds(&mut self, node: usize, call: &Call, min: i64, max: i64) -> CheckResult {
        let Some(OffsetRequest::Pull(queue) | OffsetRequest::Commit(_, queue, _)) =
            self.requests.remove(&(call.conn.0, call.opaque))
        else {
            return Ok(());
        };
        let queue = QueuePosition { broker: node, ..queue };
        let last = self.broker(node).bounds.insert(queue, (min, max)).unwrap_or((min, max));
        if min < last.0 || max < last.1 {
            return Err(("ORD-1", format!("bounds of {queue:?} decreased from {last:?} to {min}, {max}")));
        }
        Ok(())
    }
}
