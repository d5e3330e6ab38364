//! Simulator scenarios that repeatedly apply worst-case fault sequences to one broker or Raft group. The random
//! scenarios from [`Plan::new`] rarely contain such sequences.

use super::{Plan, Step, StepKind};
use crate::node;
use crate::random::Random;

impl Plan {
    /// Generates a simulation scenario in which one Raft group goes through repeated elections, each with worst-case
    /// faults. It targets nodes that vote incorrectly after a restart or a disk loss. The scenarios from [`Plan::new`]
    /// need more seeds to find such bugs.
    pub fn storm(seed: u64, seconds: u64) -> Self {
        let mut random = Random::salted(seed, "storm", 0);
        let r = &mut random;
        let mut plan = Self::bench(0);
        plan.seed = seed;
        plan.cluster
            .apply_settings("brokers 1 members 3 consumers 1 topics 2 queues 1 segment 64 body 4000 disk 20000");
        plan.cluster.seconds = seconds;
        plan.cluster.latency = [200, 2_000, 20_000][r.below(3) as usize];
        let mut steps = Vec::new();
        let mut step = |at, kind, a, b, c| steps.push(Step { at, kind, a, b, c });
        let mut at = 5_000;
        while at < seconds * 1000 {
            let topic = u64::from(r.once_in(40));
            let delayed = u64::from(r.once_in(4));
            step(at, StepKind::Send, 0, r.between(1, 4), topic * 16 + delayed * 0b1000);
            at += r.between(100, 600);
        }
        let mut at = 40_000;
        while at < seconds * 1000 {
            let mut members: Vec<u64> = plan.members();
            let first = members.remove(r.below(3) as usize);
            let second = members.remove(r.below(2) as usize);
            let last = members[0];
            // With probability 1/3, also fill the disk of a random node.
            if r.once_in(3) {
                step(
                    at,
                    StepKind::Full,
                    [first, second, last][r.below(3) as usize],
                    r.between(2_000, 15_000),
                    r.between(0, 60),
                );
            }
            match r.below(3) {
                // Partition `first` from `second` and restart both, so that they compete for the vote of `last`.
                // Meanwhile, `last` repeatedly loses power.
                0 => {
                    step(at, StepKind::Cut, 1 << first, 9_000, 2 << second | 1);
                    step(at + 1, StepKind::Kill, first, r.between(50, 1_500), 0);
                    step(at + 2, StepKind::Kill, second, r.between(50, 1_500), 0);
                    for _ in 0..3 {
                        step(at + r.between(100, 6_000), StepKind::Power, 1 << last, r.between(1, 30), 0);
                    }
                }
                // Partition one node, possibly the leader, and restart it. Then kill the other two, so that the first
                // node may win the next election.
                1 => {
                    step(at, StepKind::Cut, 1 << first, 5_000, 1);
                    step(at + r.between(500, 4_000), StepKind::Kill, first, 50, 0);
                    step(at + r.between(5_000, 7_000), StepKind::Kill, second, 4_000, 0);
                    step(at + r.between(5_000, 7_000), StepKind::Kill, last, r.between(500, 3_000), 0);
                }
                // One node lacks the latest messages, one loses its disk, and the only node with all data is down.
                _ => {
                    step(at, StepKind::Cut, 1 << first, 4_000, 1);
                    let lost = at + r.between(1_000, 3_000);
                    step(lost, StepKind::Wipe, second, r.between(50, 2_000), 0);
                    step(lost + r.between(1, 1_000), StepKind::Kill, last, r.between(3_000, 12_000), 0);
                }
            }
            at += r.between(8_000, 20_000);
        }
        plan.steps = steps;
        plan.steps.sort_by_key(|step| step.at);
        plan
    }

    /// Generates a simulation scenario that repeats one rare combination of faults. The seed selects the combination.
    pub fn drill(seed: u64, seconds: u64) -> Self {
        let mut random = Random::salted(seed, "drill", 0);
        let r = &mut random;
        let mut plan = Self::bench(0);
        plan.seed = seed;
        plan.cluster.apply_settings("brokers 1 consumers 1 topics 1 queues 1");
        plan.cluster.seconds = seconds;
        plan.cluster.disk = [100, 1_000, 20_000][r.below(3) as usize];
        plan.steps = match seed % 5 {
            0 => plan.lose_log_tails(r),
            1 => plan.depose_leaders(r),
            2 => plan.empty_queues(r),
            3 => plan.lose_committed_entries(r),
            _ => plan.fail_over_with_pending_work(r),
        };
        plan.steps.sort_by_key(|step| step.at);
        plan
    }

    /// Generates a fault schedule in which a broker loses the tail of its log or fails a flush, and loses power shortly
    /// after.
    ///
    /// All messages have the same size. A leftover record from before the crash therefore starts exactly where a new
    /// record ends, and recovery could mistake it for the next record.
    fn lose_log_tails(&mut self, r: &mut Random) -> Vec<Step> {
        self.cluster.apply_settings("members 0 segment 64 body 8");
        self.cluster.sync = r.below(2);
        self.cluster.flush = [50, 500, 2000][r.below(3) as usize];
        let broker = self.cluster.namesrvs;
        let mut steps = Vec::new();
        let mut step = |at, kind, a, b, c| steps.push(Step { at, kind, a, b, c });
        let mut at = 40_000;
        while at < self.cluster.seconds * 1000 {
            step(at - r.between(1, 60), StepKind::Send, 0, r.between(10, 60), 0);
            let down = r.between(1, 500);
            let up = r.between(500, 3_000);
            if r.once_in(2) {
                step(at, StepKind::Power, 1 << broker, down, 0);
            } else {
                step(at - r.between(1, 100), StepKind::BadFlush, broker, r.between(50, 1_000), 1);
                step(at + r.between(1, 600), StepKind::Kill, broker, down, 0);
            }
            // A restarted consumer queries the broker for its group's offsets.
            if r.once_in(3) {
                step(at, StepKind::Kill, broker + 2, r.between(500, 5_000), 0);
            }
            step(at + down + up, StepKind::Send, 0, r.between(1, 4), 0);
            step(at + down + up + r.between(1, 2_000), StepKind::Power, 1 << broker, r.between(1, 200), 0);
            at += r.between(8_000, 15_000);
        }
        steps
    }

    /// Generates steps in which a Raft node is partitioned from its peers but not from its clients, and may become the
    /// leader again shortly after.
    fn depose_leaders(&mut self, r: &mut Random) -> Vec<Step> {
        self.cluster.apply_settings("members 3 segment 256 body 40");
        let members = self.members();
        let consumer = self.cluster.namesrvs + self.cluster.brokers + self.cluster.producers;
        let mut steps = Vec::new();
        let mut step = |at, kind, a, b, c| steps.push(Step { at, kind, a, b, c });
        let mut at = 5_000;
        while at < self.cluster.seconds * 1000 {
            step(at, StepKind::Send, 0, r.between(1, 4), u64::from(r.once_in(3)) * 0b1000);
            at += r.between(50, 400);
        }
        let mut at = 40_000;
        while at < self.cluster.seconds * 1000 {
            let isolated = members[r.below(3) as usize];
            let others: Vec<u64> = members.iter().copied().filter(|member| *member != isolated).collect();
            let bits = others.iter().fold(0, |bits, member| bits | 1 << member);
            // With probability 1/4, put the consumer on the same side of the network partition as the isolated node. In
            // that case, make the partition last longer than a pull's long-polling timeout.
            let (side, duration) = if r.once_in(4) { (1 << consumer, 25_000) } else { (0, r.between(1_000, 5_000)) };
            let rest = if side > 0 { bits | 1 } else { bits };
            step(at, StepKind::Cut, 1 << isolated | side, duration, rest * 2 + 1);
            let killed = if r.once_in(2) { r.between(200, 1_500) } else { duration + r.between(500, 2_000) };
            step(at + killed, StepKind::Kill, isolated, r.between(50, 500), 0);
            step(
                at + duration + r.between(300, 5_000),
                StepKind::Kill,
                others[r.below(2) as usize],
                r.between(1_000, 4_000),
                0,
            );
            at += duration + r.between(9_000, 17_000);
        }
        steps
    }

    /// Generates a fault scenario in which retention deletes all messages of a rarely used queue. A Raft node then
    /// restarts with an empty disk and may become the leader.
    fn empty_queues(&mut self, r: &mut Random) -> Vec<Step> {
        self.cluster.apply_settings("members 3 topics 2 segment 64 body 4000");
        let members: Vec<u64> = self.members();
        let mut steps = Vec::new();
        let mut step = |at, kind, a, b, c| steps.push(Step { at, kind, a, b, c });
        let mut at = 5_000;
        while at < self.cluster.seconds * 1000 {
            step(at, StepKind::Send, 0, r.between(1, 6), 0);
            at += r.between(100, 500);
        }
        let mut at = 40_000;
        while at < self.cluster.seconds * 1000 {
            step(at, StepKind::Send, 0, 2, 16);
            // Each time the disk fills up, retention deletes the oldest part of the log.
            for full in (3_000..43_000).step_by(2_500) {
                for member in &members {
                    step(at + full, StepKind::Full, *member, 1_500, 0);
                }
            }
            let wiped = members[r.below(3) as usize];
            step(at + 45_000, StepKind::Wipe, wiped, r.between(50, 1_000), 0);
            for member in members.iter().filter(|member| **member != wiped) {
                step(at + r.between(52_000, 54_000), StepKind::Kill, *member, r.between(1_000, 3_000), 0);
            }
            step(at + r.between(57_000, 60_000), StepKind::Send, 0, 1, 16);
            at += 62_000;
        }
        steps
    }

    /// Generates steps in which one Raft node misses some messages, a second node loses them from its log, and the
    /// third node is down. The first two nodes must not elect a leader.
    fn lose_committed_entries(&mut self, r: &mut Random) -> Vec<Step> {
        self.cluster.apply_settings("members 3 segment 256 body 40");
        let mut steps = Vec::new();
        let mut step = |at, kind, a, b, c| steps.push(Step { at, kind, a, b, c });
        step(5_000, StepKind::Send, 0, 2, 0);
        let mut at = 40_000;
        while at < self.cluster.seconds * 1000 {
            let mut members = self.members();
            let lagging = members.remove(r.below(3) as usize);
            let damaged = members.remove(r.below(2) as usize);
            step(at, StepKind::Kill, lagging, 17_000, 0);
            step(at + 5_000, StepKind::Send, 0, r.between(5, 30), 0);
            step(at + 14_000, StepKind::Kill, members[0], r.between(8_000, 15_000), 0);
            step(at + 14_001, StepKind::LoseTail, damaged, r.between(50, 3_000), r.below(3) * r.between(2_000, 8_000));
            at += r.between(35_000, 45_000);
        }
        steps
    }

    /// Generates steps in which the nodes of a Raft group restart one after another, while the group has pending timers,
    /// recalls, delayed messages, pops, queue locks and admin changes.
    fn fail_over_with_pending_work(&mut self, r: &mut Random) -> Vec<Step> {
        self.cluster.apply_settings("members 3 segment 256 body 40 consumers 2 poppers 1 ntp 1 nack 10 work 100");
        self.cluster.ordered = r.below(2);
        let members = self.members();
        let mut steps = Vec::new();
        let mut step = |at, kind, a, b, c| steps.push(Step { at, kind, a, b, c });
        let mut at = 5_000;
        while at < self.cluster.seconds * 1000 {
            step(at, StepKind::Send, 0, r.between(1, 2), r.below(2) * 0b1000);
            step(at + 50, StepKind::SendTimer, 0, 1, r.between(500, 6_000));
            if r.once_in(3) {
                step(at + 100, StepKind::Admin, 0, 1, 0);
            }
            at += r.between(200, 1_500);
        }
        let mut at = 30_000;
        while at < self.cluster.seconds * 1000 {
            let member = members[r.below(3) as usize];
            let down = r.between(50, 5_000);
            match r.below(5) {
                0 => step(at, StepKind::Power, members.iter().fold(0, |bits, member| bits | 1 << member), down, 0),
                1 | 2 => step(at, StepKind::Stop, member, down, 0),
                _ => step(at, StepKind::Kill, member, down, 0),
            }
            // A restarted consumer competes for the queue locks under a new client id.
            if r.once_in(8) {
                step(at + r.below(3_000), StepKind::Kill, 3 + r.below(2), 100, 0);
            }
            at += r.between(6_000, 20_000);
        }
        steps
    }

    /// Returns the three nodes of the only Raft group.
    fn members(&self) -> Vec<u64> {
        (0..3).map(|id| node::member(&self.cluster, 1, id) as u64).collect()
    }
}
