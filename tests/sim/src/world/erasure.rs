//! Lets days pass, and checks that messages which are no longer owed leave the disks (DUR-14).

use std::path::Path;

use skylark_core::record::Record;
use skylark_core::wire::request::Request;
use skylark_file_store::fs;
use skylark_store::kept::Header;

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

    /// Describes a file that has a message of a topic with a group and without a retention.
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
            let topics: Vec<_> = topics.collect();
            ["commitlog", "kept"].into_iter().find_map(|dir| {
                let files = fs::list(disk, &Path::new(STORE).join(dir)).unwrap_or_default();
                files.into_iter().find_map(|file| {
                    let bytes = disk.content(&format!("{STORE}/{dir}/{}", file.name))?;
                    let topic = stored_topics(&bytes).into_iter().find(|topic| topics.contains(topic))?;
                    Some(format!("a month after {topic} was consumed, node {node} has it in {dir}/{}", file.name))
                })
            })
        })
    }
}

/// Returns the topic of a part, or those of the records in a segment.
fn stored_topics(mut bytes: &[u8]) -> Vec<String> {
    let mut topics = Vec::from_iter(Header::decode(bytes).map(|header| header.topic));
    while let Ok((record, rest)) = Record::parse(bytes) {
        topics.push(record.topic.into());
        bytes = rest;
    }
    topics
}
