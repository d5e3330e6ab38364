//! The end of a run: heals all faults, waits for the cluster to recover, and builds the outcome.

use super::{Event, Outcome, Stats, World};
use crate::light;

/// Time within which the cluster must recover after the last fault, in seconds (SIM-5). The limit doubles with orderly
/// consumers, because a broker keeps a killed consumer's queue locks for a minute. See also `World::stale_until`.
const RECOVERY_SECONDS: u64 = 60;

impl World {
    /// Returns the outcome of the run.
    pub fn finish(self) -> Outcome {
        let mut world = self;
        world.stats.max_queued = world.stats.max_queued.max(world.events.len() as u64);
        let lost = world.oracle.losses;
        world.coverage.add("messages lost within the loss window", lost);
        world.coverage.merge(&world.oracle.coverage);
        for node in &world.nodes {
            for (fault, count) in node.disk.injected_faults() {
                world.coverage.add(fault, count);
            }
        }
        Outcome {
            hash: world.hash.0,
            seconds: world.time / 1_000_000,
            violation: world.violation,
            coverage: world.coverage,
            stats: world.stats,
        }
    }

    /// Heals all faults, starts all nodes, and checks that the cluster recovers in time (SIM-5).
    pub fn heal_and_verify(&mut self, end: u64) {
        self.partitions.clear();
        self.resend_stalled();
        for node in 0..self.nodes.len() {
            self.heal_disk(node);
            if self.nodes[node].paused_until > self.time {
                self.resume(node);
            }
            // Undo backward clock jumps, which would otherwise delay deferred messages.
            self.nodes[node].skew += std::mem::take(&mut self.nodes[node].set_back_ms);
            self.nodes[node].disk.crash_at(None);
            self.start(node);
        }
        self.events.retain(|_, event| !matches!(event, Event::HealPartition(_) | Event::Step(_)));
        if self.has_edges() {
            self.verify_edges();
        } else {
            #[cfg(not(target_arch = "wasm32"))]
            self.finish_commands();
            self.verify_cluster(end.max(self.time));
        }
        self.check_resource_use();
    }

    fn verify_cluster(&mut self, end: u64) {
        self.oracle.require_settings_check(self.time);
        let mut elapsed = 0;
        let mut audit_delay = 0;
        // The bandwidth limit outlasts the faults, and each retry of a large message is another record to replicate.
        let large_bytes = 4 * self.large_bodies.values().sum::<u64>();
        let transfer_seconds = large_bytes.checked_div(self.plan.cluster.bandwidth << 10).unwrap_or(0);
        for second in 1.. {
            let stale_seconds = self.stale_until.saturating_sub(end).div_ceil(1_000_000);
            if second > stale_seconds + transfer_seconds + RECOVERY_SECONDS * (1 + self.plan.cluster.ordered) {
                break;
            }
            self.run_until(end + second * 1_000_000);
            if self.violation.is_some() {
                return;
            }
            if second % 5 == 1 {
                self.probe();
            }
            if light::IS_AVAILABLE && !self.audit_light_queues(second - audit_delay) {
                audit_delay += 1;
            }
            elapsed = second;
            let recovered = second > 8 + audit_delay
                && self.oracle.has_recovered(self.brokers())
                && self.catalog_difference().is_none()
                && self.missing_light_message().is_none();
            if recovered && self.diverged_log().is_none() && self.diverged_tables().is_none() {
                break;
            }
        }
        if let Some(difference) = self.catalog_difference() {
            self.record_violation("CAT-1", format!("a minute after the last fault, {difference}"));
        }
        if let Some((replica, reason)) = self.diverged_tables() {
            self.record_violation("DEL-9", format!("a minute after the last fault, replica {replica} {reason}"));
        }
        if let Some((replica, reason)) = self.diverged_log() {
            self.record_violation(
                "ORD-3",
                format!("a minute after the last fault, the log of replica {replica} differs: {reason}"),
            );
        }
        self.coverage.add("seconds to recover", elapsed);
        let result = self.oracle.final_check(self.brokers());
        self.record_check(result);
        if let Some(description) = self.missing_light_message() {
            self.record_violation("DEL-1", description);
        }
        self.verify_erasure();
    }

    fn check_resource_use(&mut self) {
        let Stats { max_queued, max_buffered, events, bytes, sent, .. } = self.stats;
        // The simulated network has no receive window, so a whole burst of large messages can wait in one buffer.
        let buffer_limit = (32 << 20) + self.large_bodies.values().sum::<u64>();
        if max_queued > 100_000 || max_buffered > buffer_limit {
            self.record_violation(
                "SEC-10",
                format!("{max_queued} events were queued and one connection buffered {max_buffered} bytes"),
            );
        }
        // Detect busy loops: report a violation if the simulator processed far more events than the number of messages
        // and the simulated time can explain. A node that copies a log adds three events for each fragment of 4 KiB.
        // Only written bytes count, so that a loop of resends cannot excuse itself.
        if events > 200 * sent + bytes / 1024 + 1_000 * (self.time / 1_000_000) {
            self.record_violation(
                "SIM-9",
                format!("{events} events for {sent} messages: an expired deadline is probably never cleared"),
            );
        }
    }

    fn missing_light_message(&self) -> Option<String> {
        if light::IS_AVAILABLE { self.oracle.missing_light_message(self.time) } else { None }
    }
}
