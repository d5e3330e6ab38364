//! Generates plans for a cluster with a catalog: rounds of admin changes, each around a few overlapping faults.

use super::{Plan, StepKind};
use crate::catalog::{Action, ITEMS, SHARED_ITEMS};
use crate::node;
use crate::random::Random;

/// The start of the first round, in ms. The cluster has its catalog and its topic by then.
const FIRST_ROUND_MS: u64 = 20_000;
/// The time from the start of one round to the next, in ms. The copies usually converge in between.
const ROUND_MS: u64 = 32_000;
const MAX_ROUNDS: u64 = 4;

impl Plan {
    /// Generates a plan with several broker names, a catalog and keyed messages. It lasts at most 148 seconds.
    pub fn catalog(seed: u64, seconds: u64) -> Self {
        let r = &mut Random::salted(seed, "catalog", 0);
        let mut plan = Self { seed, ..Self::bench(0) };
        let cluster = &mut plan.cluster;
        cluster.apply_settings("consumers 1 queues 2 ordered 1 body 8 segment 64");
        cluster.seconds = seconds.min(FIRST_ROUND_MS / 1000 + MAX_ROUNDS * ROUND_MS / 1000);
        cluster.namesrvs = r.between(1, 2);
        cluster.brokers = r.between(2, 3);
        cluster.ntp = r.below(2);
        cluster.apply_settings(["", "", "slaves 1", "members 3 brokers 2"][r.below(4) as usize]);
        cluster.latency = [200, 2_000, 50_000][r.below(3) as usize];
        cluster.disk = [100, 1_000, 10_000][r.below(3) as usize];
        let end = cluster.seconds * 1000;
        let mut owner = plan.random_broker(r);
        plan.push(0, StepKind::CreateCatalog, owner, 0, 0);
        for at in (FIRST_ROUND_MS..end).step_by(2_000) {
            plan.push(at + r.below(2_000), StepKind::Send, 0, 2, 0);
        }
        for round in 0..MAX_ROUNDS {
            let at = FIRST_ROUND_MS + round * ROUND_MS;
            plan.add_catalog_changes(r, at, SHARED_ITEMS as u64 + round);
            for _ in 0..r.between(1, 3) {
                let at = at + r.below(6_000);
                plan.add_catalog_fault(r, at, &mut owner);
            }
        }
        plan.add_adoption_faults(&mut Random::salted(seed, "adoption", 0));
        plan.steps.retain(|step| step.at < end);
        plan.steps.sort_by_key(|step| step.at);
        plan
    }

    /// Returns the broker that creates the catalog, if the plan has one.
    pub fn first_catalog_owner(&self) -> Option<usize> {
        self.steps.iter().find(|step| step.kind == StepKind::CreateCatalog).map(|step| step.a as usize)
    }

    fn random_broker(&self, r: &mut Random) -> u64 {
        self.cluster.namesrvs + r.below(self.cluster.brokers)
    }

    /// Returns the bitmask of all nodes of a broker name.
    fn replica_mask(&self, broker: u64) -> u64 {
        (0..=self.cluster.extra_replicas()).map(|id| 1 << node::member(&self.cluster, broker as usize, id)).sum()
    }

    /// Changes a few items repeatedly, and creates and then locks out the user with the index `leaver`.
    fn add_catalog_changes(&mut self, r: &mut Random, at: u64, leaver: u64) {
        self.push(at - 2_000, StepKind::Change, self.random_broker(r), leaver, Action::Set as u64);
        for broker in self.cluster.namesrvs..self.cluster.namesrvs + self.cluster.brokers {
            if at == FIRST_ROUND_MS || r.once_in(3) {
                self.push(at - 1_000 + r.below(4_000), StepKind::Backup, broker, 0, r.below(2));
            }
        }
        let mut changes = vec![(leaver, Action::LockOut as u64), (leaver, Action::Set as u64)];
        changes.extend([0; 3].map(|_| (r.below(ITEMS.len() as u64).min(leaver), Action::Set as u64)));
        for _ in 0..4 {
            let item = r.below(SHARED_ITEMS as u64);
            changes.extend((0..r.between(1, 4)).map(|_| (item, r.below(Action::ALL.len() as u64))));
        }
        for (item, action) in changes {
            let at = at + r.below(16_000);
            let broker = self.random_broker(r);
            self.push(at, StepKind::Change, broker, item, action);
            if r.once_in(20) {
                self.push(at + r.below(200), StepKind::Power, self.replica_mask(broker), r.between(1, 2_000), 0);
            }
        }
    }

    /// Interrupts the claims, which start when the NameServers have warmed up.
    fn add_adoption_faults(&mut self, r: &mut Random) {
        for _ in 0..r.below(3) {
            let at = 3_000 + r.below(500 + self.cluster.latency / 100);
            let broker = self.random_broker(r);
            let replicas = self.replica_mask(broker);
            let namesrv = r.below(self.cluster.namesrvs);
            let down = r.between(1, 15_000);
            match r.below(4) {
                0 => self.push(at, StepKind::Power, replicas, down, 0),
                1 => self.push(at, StepKind::Pause, broker, down, 0),
                2 => self.push(at, StepKind::Cut, 1 << namesrv | replicas, down, 1),
                // A claim lasts only as long as one NameServer does.
                _ if namesrv > 0 => self.push(at, StepKind::Kill, namesrv, down / 4, 0),
                _ => self.push(at, StepKind::Cut, replicas, down, 1),
            }
        }
    }

    fn add_catalog_fault(&mut self, r: &mut Random, at: u64, owner: &mut u64) {
        let namesrvs = self.cluster.namesrvs;
        let down = r.between(1, 12_000);
        let broker = if r.once_in(2) { *owner } else { self.random_broker(r) };
        let node = node::member(&self.cluster, broker as usize, r.below(self.cluster.extra_replicas() + 1)) as u64;
        let replicas = self.replica_mask(broker);
        let producer = namesrvs + self.cluster.brokers;
        match r.below(12) {
            0 => self.push(at, [StepKind::Kill, StepKind::Stop, StepKind::Pause][r.below(3) as usize], node, down, 0),
            1 => self.push(at, StepKind::Power, if r.once_in(3) { u64::MAX >> 16 } else { replicas }, down, 0),
            2 => self.push(at, StepKind::Midway, node, r.between(1, 60), 0),
            3 => self.push(at, StepKind::Cut, r.below(1 << 12), down, r.below(2)),
            // The nodes of a Raft group lose each other, but still reach the NameServers.
            4 if self.cluster.members > 0 => self.push(at, StepKind::Cut, replicas, 5 * down, 2 * replicas),
            4 | 5 => self.push(at, StepKind::Kill, r.below(namesrvs), down / 4, 0),
            6..9 => {
                if !r.once_in(3) {
                    // With two NameServers, the former owner keeps one of them.
                    self.push(at, StepKind::Cut, self.replica_mask(*owner) | (namesrvs - 1), 4_000 + down, 1);
                }
                *owner = self.random_broker(r);
                self.push(at + r.below(2_000), StepKind::MoveCatalog, *owner, 0, 0);
            }
            _ => {
                let can_restore = self.cluster.extra_replicas() == 0 && !r.once_in(3);
                let target = if self.cluster.slaves > 0 { broker } else { node };
                self.push(at, if can_restore { StepKind::Restore } else { StepKind::Wipe }, target, down / 4, 0);
                if r.once_in(2) {
                    // The outdated broker is the only one that an empty NameServer hears from.
                    self.push(at, StepKind::Kill, 0, down / 8, 0);
                    self.push(at, StepKind::Cut, replicas | 1, down, 1);
                }
            }
        }
        if r.once_in(3) {
            // A new producer knows only the routes that it gets during the fault.
            self.push(at + r.below(down), StepKind::Kill, producer, 1, 0);
        }
    }
}
