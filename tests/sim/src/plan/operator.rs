//! Adds an operator to a plan. It has its own random stream, so the plan's other steps stay the same.

use super::{Plan, StepKind};
use crate::node;
use crate::random::Random;

const READ_ONLY: u64 = 4;
const READ_WRITE: u64 = 6;

impl Plan {
    /// Returns a plan that moves keys and then drains a broker, during faults that lose no acknowledged message.
    pub fn commands(seed: u64, seconds: u64) -> Self {
        let r = &mut Random::salted(seed, "commands", 0);
        let mut plan = Self { steps: Vec::new(), ..Self::new(seed, 0) };
        plan.cluster.apply_settings(
            "brokers 2 slaves 0 in_sync 0 queues 3 sync 1 work 100 segment 256 bandwidth 0 ntp 1 catalog 1",
        );
        plan.cluster.members = 3 * r.below(2);
        plan.cluster.ordered = r.below(2);
        plan.cluster.seconds = seconds;
        plan.add_sends(r);
        let cluster = plan.cluster.clone();
        let mut at = 45_000;
        for kind in [StepKind::MoveKeys, StepKind::MoveKeys, StepKind::Drain] {
            at += r.between(5_000, 5_000 + seconds * 100);
            plan.add_pending_messages(r, at, 0);
            plan.push(at, kind, cluster.namesrvs + r.below(2), r.between(100, 20_000), r.between(1, 3));
            for _ in 0..r.below(4) {
                let broker = (cluster.namesrvs + r.below(2)) as usize;
                let node = node::member(&cluster, broker, r.below(cluster.extra_replicas() + 1)) as u64;
                let faults = [
                    (StepKind::Kill, node),
                    (StepKind::Stop, node),
                    (StepKind::Pause, node),
                    (StepKind::Power, 1 << node),
                ];
                let (fault, target) = faults[r.below(4) as usize];
                plan.push(at + r.below(20_000), fault, target, r.between(100, 5_000), 0);
            }
        }
        plan.steps.sort_by_key(|step| step.at);
        plan
    }

    /// Adds operations on brokers, each at a time when every kind of message is pending.
    #[must_use]
    pub fn with_operator(mut self) -> Self {
        let r = &mut Random::salted(self.seed, "operator", 0);
        self.cluster.nack = 20;
        self.cluster.body = self.cluster.body.max(1000);
        let cluster = self.cluster.clone();
        for _ in 0..r.between(2, 6) {
            let at = self.random_time(r);
            let broker = cluster.namesrvs + r.below(cluster.brokers);
            let later = at + r.between(100, 25_000);
            let topic = r.below(cluster.topics);
            self.add_pending_messages(r, at, topic);
            let set_topics = |plan: &mut Self, at, permission| {
                (0..cluster.topics).for_each(|topic| plan.push(at, StepKind::SetTopic, broker, topic, permission));
            };
            match r.below(8) {
                0 => {
                    self.push(at, StepKind::DeleteTopic, broker, topic, 0);
                    self.push(later, StepKind::SetTopic, broker, topic, READ_WRITE);
                }
                1 => self.push(at, StepKind::DeleteGroup, broker, r.below(cluster.groups + 1), 0),
                2 | 3 if cluster.extra_replicas() == 0 => {
                    self.push(at, StepKind::Backup, broker, 0, 0);
                    self.add_pending_messages(r, later, topic);
                    self.push(later, StepKind::Restore, broker, r.between(1, 3_000), 0);
                    self.add_pending_messages(r, later + 8_000, topic);
                }
                4 if broker > cluster.namesrvs && r.once_in(2) => {
                    self.push(0, StepKind::Retire, broker, 0, 0);
                    self.push(at, StepKind::Add, broker, 0, 0);
                    set_topics(&mut self, later, READ_WRITE);
                }
                4 if broker > cluster.namesrvs => {
                    set_topics(&mut self, at, READ_ONLY);
                    self.push(later, StepKind::Retire, broker, 0, 0);
                }
                // With 1,500 KiB free, a disk is between the thresholds for forced cleanup and for refusing sends.
                2 | 5 => {
                    let node = node::member(&cluster, broker as usize, r.below(cluster.extra_replicas() + 1));
                    self.push(at, StepKind::Full, node as u64, later - at, r.below(2) * 1_500);
                }
                _ => {
                    self.expire_segments(at, broker);
                    self.end_expiry(later, broker);
                }
            }
        }
        self.steps.sort_by_key(|step| step.at);
        self
    }

    /// Gives the topics different retentions, and makes their segments due, often just before a power failure.
    #[must_use]
    pub fn with_retentions(mut self) -> Self {
        self.cluster.min_open = Random::salted(self.seed, "closing", 0).below(4).saturating_sub(1) * 5;
        let r = &mut Random::salted(self.seed, "retentions", 0);
        self.cluster.body = self.cluster.body.max(1000);
        let cluster = self.cluster.clone();
        for broker in cluster.namesrvs..cluster.namesrvs + cluster.brokers {
            let rotation = r.below(2) * r.below(4);
            self.push(r.between(2_000, 10_000), StepKind::SetRetentions, broker, rotation, 0);
            for _ in 0..r.between(2, 6) {
                let at = self.random_time(r);
                self.push(at - 3_000, StepKind::SetRetentions, broker, rotation, 0);
                self.push(at - r.below(3_000), StepKind::Send, 0, r.between(50, 200), r.below(cluster.topics) * 16);
                self.expire_segments(at, broker);
                let node = node::member(&cluster, broker as usize, r.below(cluster.extra_replicas() + 1)) as u64;
                match r.below(8) {
                    0..3 => self.push(
                        at + r.below(cluster.disk / 20 + 2),
                        StepKind::Power,
                        1 << node,
                        r.between(1, 5_000),
                        0,
                    ),
                    3 => {
                        self.push(
                            at - r.below(1_000),
                            StepKind::Full,
                            node,
                            r.between(100, 25_000),
                            r.below(2) * 1_500,
                        );
                    }
                    _ => {}
                }
                if r.once_in(2) {
                    self.end_expiry(at + r.between(100, 25_000), broker);
                }
            }
        }
        self.steps.sort_by_key(|step| step.at);
        self
    }

    /// Makes a broker's segments expire: in most plans as days pass, and in the others by an explicit `fileReservedTime`.
    fn expire_segments(&mut self, at: u64, broker: u64) {
        if self.sets_reserved_time() {
            self.push(at, StepKind::Retention, broker, 0, 0);
        } else {
            self.push(at, StepKind::Days, broker, 4, 0);
        }
    }

    fn end_expiry(&mut self, at: u64, broker: u64) {
        if self.sets_reserved_time() {
            self.push(at, StepKind::Retention, broker, 72, 0);
        }
    }

    fn sets_reserved_time(&self) -> bool {
        Random::salted(self.seed, "reserved time", 0).once_in(4)
    }

    /// Sends timer, delayed, transactional and plain messages shortly before `at`, while a consumer is down or paused.
    fn add_pending_messages(&mut self, r: &mut Random, at: u64, topic: u64) {
        let cluster = &self.cluster;
        let consumer =
            cluster.namesrvs + cluster.brokers + cluster.producers + r.below(cluster.consumers + cluster.poppers);
        let fault = if r.once_in(2) { StepKind::Kill } else { StepKind::Pause };
        self.push(at - r.below(4_000), fault, consumer, r.between(1, 15_000), 0);
        self.push(at - 3_000, StepKind::SendTimer, 0, 4, r.between(1_000, 15_000));
        for (flags, count) in [(0b1000, 8), (0b1100, 7), (0, r.between(10, 150))] {
            self.push(at - r.below(3_000), StepKind::Send, 0, count, topic * 16 + flags);
        }
    }
}
