//! Adds the light queue workload to a plan. It has its own random stream, so the plan's other steps stay the same.

use super::{Plan, Step, StepKind};
use crate::light::TARGETS;
use crate::node;
use crate::random::Random;

impl Plan {
    /// Adds sends to light queues and deletions of a parent topic. A plan with faults may also get full disks, which
    /// make retention delete messages.
    #[must_use]
    pub fn with_light_queues(mut self) -> Self {
        let r = &mut Random::salted(self.seed, "light", 0);
        let end = self.cluster.seconds * 1000;
        let brokers = self.cluster.brokers;
        // The first send to each topic makes the client create it.
        for (broker, target) in (0..brokers).flat_map(|broker| (0..TARGETS.len() as u64).map(move |n| (broker, n))) {
            self.push(8_000 + 100 * target, StepKind::SendLight, broker, 1, target * 16);
        }
        let mut times = self.times_around_restarts(r);
        // Add sends that a power failure can lose before they are flushed.
        let power_failures = self.steps.iter().filter(|step| step.kind == StepKind::Power);
        times.extend(power_failures.flat_map(|step| [0; 3].map(|_| step.at.saturating_sub(r.between(20, 300)))));
        times.extend((0..brokers * end / r.between(2_000, 6_000)).map(|_| r.between(10_000, end)));
        for at in times {
            // Plain, batched, delayed or transactional.
            let flags = [0, 0, 0, 0b10, 0b1000, 0b1100][r.below(6) as usize];
            let count = if r.once_in(20) { r.between(5, 12) } else { r.between(1, 3) };
            self.push(at, StepKind::SendLight, r.below(brokers), count, random_target(r) * 16 + flags);
        }
        let restarts = self.times_around_restarts(r);
        for _ in 0..r.below(2 + 2 * brokers) {
            if let Some(at) = restarts.get(r.below(restarts.len() as u64) as usize) {
                self.push(*at, StepKind::DeleteParent, r.below(brokers), 0, 0);
            }
        }
        if !self.is_fault_free() && r.once_in(2) {
            self.add_full_disks(r);
        }
        self.steps.sort_by_key(|step| step.at);
        self
    }

    /// Returns whether the plan has light queue steps.
    pub fn has_light_queues(&self) -> bool {
        crate::light::IS_AVAILABLE && self.steps.iter().any(|Step { kind, .. }| kind.is_light())
    }

    /// Fills the disks of each broker once, for long enough that retention runs.
    fn add_full_disks(&mut self, r: &mut Random) {
        let cluster = self.cluster.clone();
        for broker in cluster.namesrvs..cluster.namesrvs + cluster.brokers {
            let at = r.between(cluster.seconds * 300, cluster.seconds * 900);
            for id in 0..cluster.members.max(1) {
                self.push(at, StepKind::Full, node::member(&cluster, broker as usize, id) as u64, 12_000, 0);
            }
        }
    }
}

/// Draws an index into [`TARGETS`], weighted by the targets' shares.
fn random_target(r: &mut Random) -> u64 {
    let drawn = r.below(100);
    let mut total = 0;
    let is_drawn = |share| {
        total += share;
        drawn < total
    };
    TARGETS.iter().map(|target| target.share).position(is_drawn).unwrap_or(0) as u64
}
