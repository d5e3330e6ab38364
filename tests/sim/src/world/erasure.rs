//! Lets days pass, and checks that messages which are no longer owed leave the disks (DUR-14).

use std::path::Path;

use skylark_core::record::Record;
use skylark_core::wire::request::Request;
use skylark_file_store::fs;
use skylark_store::kept::{Header, queue_name};

use super::World;
use crate::node::{self, STORE};
use crate::plan::StepKind;
use crate::workload::topic_name;

/// The number of times that the check lets segments expire, and the seconds that retention gets each time.
const ROUNDS: usize = 8;
const ROUND_SECONDS: u64 = 15;

impl World {
    /// Advances every wall clock.
    pub(super) fn pass_days(&mut self, days: u64) {
        self.oracle.on_days_passed(self.time);
        self.nodes.iter_mut().for_each(|node| node.skew += days as i64 * 24 * 3_600_000);
    }

    /// Stands in for a `deleteWhen` hour on each node of a broker.
    pub(super) fn delete_expired(&mut self, broker: usize) {
        for node in self.nodes_of(broker) {
            if self.nodes[node].broker_status().is_some() && self.nodes[node].paused_until <= self.time {
                self.operate(node, 0, Request::DeleteExpired);
            }
        }
    }

    fn nodes_of(&self, broker: usize) -> Vec<usize> {
        (0..=self.plan.cluster.extra_replicas()).map(|id| node::member(&self.plan.cluster, broker, id)).collect()
    }

    /// Runs after every group has finished its messages.
    pub(super) fn verify_erasure(&mut self) {
        if self.violation.is_some() || self.plan.steps.iter().all(|step| step.kind != StepKind::Days) {
            return;
        }
        for _ in 0..ROUNDS {
            if self.unerased().is_none() {
                return self.cover("finished messages erased");
            }
            self.pass_days(4);
            self.brokers().for_each(|broker| self.delete_expired(broker));
            self.run_until(self.time + ROUND_SECONDS * 1_000_000);
        }
        if let Some(description) = self.unerased().filter(|_| self.violation.is_none()) {
            self.record_violation("DUR-14", description);
        }
    }

    /// Describes a file that has a message of a topic without a retention, all of whose groups have consumed it.
    fn unerased(&self) -> Option<String> {
        let nodes = self.brokers().flat_map(|broker| self.nodes_of(broker));
        nodes.filter(|node| self.nodes[*node].broker_status().is_some()).find_map(|node| {
            let disk = &self.nodes[node].disk;
            let retentions = node::retentions(disk);
            let subscriptions = self.saved_subscriptions(node);
            let topics = (0..self.plan.cluster.topics).map(topic_name).filter(|topic| {
                retentions
                    .get(topic)
                    .is_none_or(|it| !it.is_set() && subscriptions.iter().any(|(_, read)| read == topic))
            });
            let files = ["commitlog", "kept"].into_iter().flat_map(|dir| {
                let files = fs::list(disk, &Path::new(STORE).join(dir)).unwrap_or_default();
                files.into_iter().map(move |file| format!("{dir}/{}", file.name))
            });
            let stored: Vec<_> = files
                .flat_map(|file| {
                    let bytes = disk.content(&format!("{STORE}/{file}")).unwrap_or_default();
                    stored_runs(&bytes).into_iter().map(move |run| (file.clone(), run))
                })
                .collect();
            let groups = node::offset_table(disk).entries;
            // A group without a running consumer may have stopped before the end of a queue.
            let is_consumed = |run: &StoredRun| {
                groups.iter().filter(|group| group.topic == run.topic).all(|group| {
                    let mut offsets = group.queues.iter();
                    offsets.any(|(id, offset)| queue_name(&run.topic, *id as u32) == run.queue && *offset >= run.end)
                })
            };
            topics.into_iter().find_map(|topic| {
                let mut runs = stored.iter().filter(|(_, run)| run.topic == topic);
                let (file, _) = runs.clone().next().filter(|_| runs.all(|(_, run)| is_consumed(run)))?;
                Some(format!("a month after {topic} was consumed, node {node} has it in {file}"))
            })
        })
    }
}

/// Consecutive messages of one queue in a file.
struct StoredRun {
    topic: String,
    queue: String,
    /// The queue offset after the last message.
    end: i64,
}

/// Returns the messages in a part or a segment.
fn stored_runs(mut bytes: &[u8]) -> Vec<StoredRun> {
    let Header { topic, runs, .. } = Header::decode(bytes).unwrap_or_default();
    let runs =
        runs.into_iter().map(|run| StoredRun { topic: topic.clone(), queue: run.queue, end: run.offsets.end as i64 });
    let mut runs: Vec<_> = runs.collect();
    while let Ok((record, rest)) = Record::parse(bytes) {
        let queue = queue_name(record.topic, record.queue_id as u32);
        runs.push(StoredRun { topic: record.topic.into(), queue, end: record.queue_offset + 1 });
        bytes = rest;
    }
    runs
}
