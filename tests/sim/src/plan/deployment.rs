//! Adds the conditions of a real deployment to a generated plan: large messages, slow links, host names, wildcard binds,
//! half-open connections, address changes, lost log tails, timer messages and admin changes.
//!
//! Each generator has its own random stream, so it does not change the rest of the plan.

use super::{ClusterConfig, Plan, Step, StepKind};
use crate::node;
use crate::random::Random;
use crate::workload::MAX_BODY;

/// Total size of the large messages after which a plan gets no more of them, in bytes. It limits the cost of a run.
const LARGE_BYTES_PER_PLAN: u64 = 24 << 20;

impl ClusterConfig {
    /// Reduces the cluster to one broker, usually a Raft group, with segments that can hold the largest message.
    pub(super) fn configure_for_large_messages(&mut self, seed: u64) {
        self.apply_settings("brokers 1 groups 1 consumers 1 segment 8192 large_fragments 1");
        if !Random::salted(seed, "large", 1).once_in(3) {
            self.apply_settings("members 3 slaves 0 in_sync 0");
        }
    }
}

impl Plan {
    /// Schedules single large messages and bursts of them, with sizes from 32 KiB up to the limit.
    pub(super) fn add_large_sends(&mut self) {
        let r = &mut Random::salted(self.seed, "large", 2);
        let mut total = 0;
        while total < LARGE_BYTES_PER_PLAN {
            let max = MAX_BODY >> r.below(7);
            let size = if r.once_in(3) { MAX_BODY } else { r.between(max / 2, max) };
            let count = if r.once_in(2) { r.between(5, 8) } else { 1 };
            // Plain, ordered, delayed or transactional.
            let flags = [0, 0, 0, 0b1, 0b1000, 0b1100][r.below(6) as usize];
            let at = self.random_time(r);
            let producer = r.below(self.cluster.producers);
            self.push(at, StepKind::SendLarge, producer, count, size * 16 + flags);
            total += count * size;
        }
    }

    /// Chooses how the nodes are addressed and connected, and adds the related workload and faults. With a `severity` of
    /// 0, adds no fault.
    pub(super) fn add_deployment(&mut self, severity: u64) {
        let r = &mut Random::salted(self.seed, "deployment", 0);
        let cluster = &mut self.cluster;
        cluster.hostnames = r.below(2);
        cluster.wildcard = u64::from(r.once_in(4));
        cluster.ntp = u64::from(cluster.members > 0 && r.once_in(2));
        if severity > 0 && r.once_in(4) {
            // The final check must be able to read the whole log within its deadline.
            let min = if cluster.large_fragments == 1 { 2048 } else { (cluster.body / 2).max(256) };
            cluster.bandwidth = min << r.below(4);
        }
        if r.once_in(3) {
            self.add_timers();
        }
        if self.cluster.members > 0 {
            self.add_admin_changes();
        }
        if severity > 0 {
            self.add_host_faults(severity);
        }
    }

    /// Schedules timer messages at random times, and shortly before servers go down.
    fn add_timers(&mut self) {
        let r = &mut Random::salted(self.seed, "timers", 0);
        for at in self.times_around_restarts(r) {
            let producer = r.below(self.cluster.producers);
            let delay = r.between(500, 15_000);
            self.push(at, StepKind::SendTimer, producer, r.between(1, 4), delay);
        }
    }

    fn add_admin_changes(&mut self) {
        let r = &mut Random::salted(self.seed, "admin", 0);
        for at in self.times_around_restarts(r) {
            self.push(at, StepKind::Admin, r.below(self.cluster.producers), r.between(1, 3), 0);
        }
    }

    /// Returns one random time per 30 s of the run, and a time shortly before each kill, shutdown and power failure.
    pub(super) fn times_around_restarts(&self, r: &mut Random) -> Vec<u64> {
        let mut times: Vec<u64> = (0..self.cluster.seconds / 30).map(|_| self.random_time(r)).collect();
        let restarts =
            self.steps.iter().filter(|step| matches!(step.kind, StepKind::Kill | StepKind::Stop | StepKind::Power));
        times.extend(restarts.map(|step| step.at.saturating_sub(r.below(5_000))));
        times
    }

    /// Schedules half-open connections, address changes and lost log tails.
    fn add_host_faults(&mut self, severity: u64) {
        let r = &mut Random::salted(self.seed, "hosts", 0);
        let cluster = self.cluster.clone();
        let clients = cluster.producers + cluster.consumers + cluster.poppers;
        for kind in [StepKind::HalfOpen, StepKind::Move, StepKind::LoseTail] {
            let is_drawn = if cluster.members > 0 { r.once_in(2) } else { kind != StepKind::LoseTail && r.once_in(5) };
            for _ in 0..if is_drawn { r.between(1, 2 * severity) } else { 0 } {
                let of = (cluster.namesrvs + r.below(cluster.brokers)) as usize;
                let broker = node::member(&cluster, of, r.below(cluster.extra_replicas() + 1)) as u64;
                let down = r.between(1, 20_000);
                let (a, b, c) = match kind {
                    StepKind::HalfOpen if r.once_in(3) => (r.below(cluster.namesrvs + cluster.brokers + clients), 0, 0),
                    StepKind::HalfOpen => (broker, 0, u64::from(cluster.extra_replicas() > 0 && r.once_in(2))),
                    StepKind::Move if r.once_in(5) => (r.below(cluster.namesrvs), down, 0),
                    StepKind::Move => (broker, down, 0),
                    _ => (broker, down, r.below(3) * r.between(1, 10_000)),
                };
                self.push(self.random_time(r), kind, a, b, c);
            }
        }
    }

    /// Returns a time between the creation of the topics and the end of the run, in ms.
    pub(super) fn random_time(&self, r: &mut Random) -> u64 {
        r.between(20_000, self.cluster.seconds * 1000)
    }

    pub(super) fn push(&mut self, at: u64, kind: StepKind, a: u64, b: u64, c: u64) {
        self.steps.push(Step { at, kind, a, b, c });
    }
}
