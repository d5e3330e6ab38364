//! Generates plans with edges. They are a family of their own, so they do not affect the plans of other seeds.

use super::{ClusterConfig, Plan, StepKind};
use crate::edge::{EdgeNode, Publication, STREAMS, Style, edge_node};
use crate::node;
use crate::random::Random;
use crate::workload::MAX_BODY;

/// The longest time for which a plan publishes and injects faults, in seconds.
const MAX_SECONDS: u64 = 100;
/// Time at which the brokers have started and each Raft group has a leader, in ms.
const READY_MS: u64 = 4_000;
/// The number of kinds of incident that [`Generator::add_incident`] has.
const INCIDENTS: u64 = 16;

fn pick<T: Copy>(r: &mut Random, values: &[T]) -> T {
    values[r.below(values.len() as u64) as usize]
}

impl Plan {
    /// Generates a center, one to three edges with their bridges, and a schedule of sends and faults. The schedule lasts
    /// `seconds`, but at most 100 s.
    pub fn edge(seed: u64, seconds: u64) -> Self {
        let mut r = Random::salted(seed, "edge", 0);
        let cluster = ClusterConfig::with_edges(&mut r, seconds.clamp(20, MAX_SECONDS));
        let max_size =
            pick(&mut r, &[100, 1_000, 6_000, 20_000]).max(if cluster.deletes_segments() { 6_000 } else { 0 });
        let mut generator = Generator { plan: Self { seed, cluster, steps: Vec::new() }, r, max_size };
        generator.add_workload();
        generator.add_incidents();
        generator.add_changes();
        generator.plan.steps.sort_by_key(|step| step.at);
        generator.plan
    }
}

impl ClusterConfig {
    fn with_edges(r: &mut Random, seconds: u64) -> Self {
        let mut cluster = Self {
            seconds,
            namesrvs: pick(r, &[1, 1, 2]),
            brokers: 1,
            groups: 1,
            queues: r.between(1, 4),
            sync: r.below(4).min(1),
            segment: 64,
            flush: pick(r, &[50, 500, 2000]),
            body: 400,
            retries: r.below(3),
            latency: pick(r, &[200, 2_000]),
            disk: pick(r, &[100, 1_000, 20_000]),
            work: 1,
            ntp: 1,
            large_fragments: r.below(2),
            edges: pick(r, &[1, 1, 1, 2, 2, 3]),
            streams: r.below(1 << STREAMS.len()) & (r.below(1 << STREAMS.len()) | 0b100),
            standalone: r.below(2),
            edge_queues: r.between(1, 3),
            edge_sync: u64::from(!r.once_in(4)),
            retention: pick(r, &[0, 1, 72]),
            uplink: pick(r, &[0, 0, 6, 64, 1024]),
            uplink_latency: pick(r, &[0, 20, 50, 400]),
            window: pick(r, &[0, 0, 64, 256]),
            pull_count: pick(r, &[0, 0, 1, 32]),
            max_message: pick(r, &[0, 0, 0, 4]),
            keys: pick(r, &[0, 0, 1, 3]),
            ..Self::default()
        };
        if cluster.edges > 1 {
            cluster.topology = pick(r, &[0, 0, 0, 1, 2]);
        }
        if cluster.topology != 1 {
            let centers = [
                "",
                "",
                "slaves 1",
                "brokers 2",
                "brokers 2",
                "slaves 1 in_sync 1",
                "slaves 1 in_sync 2",
                "members 3",
                "members 3",
            ];
            cluster.apply_settings(pick(r, &centers));
            cluster.no_lanes = u64::from(r.once_in(8));
            cluster.center_cap = pick(r, &[0, 0, 0, 4, 8]);
        }
        if r.once_in(3) {
            cluster.cap = r.between(4, 8);
            // Edges that send to each other and refuse at the cap can wait for each other forever.
            cluster.drop_oldest = u64::from(cluster.topology > 0 || r.once_in(2));
        }
        if r.once_in(8) {
            cluster.apply_settings("producers 1 consumers 1");
        }
        if r.once_in(40) {
            cluster
                .apply_settings("segment 8192 large_fragments 1 edges 1 topology 0 cap 0 center_cap 0 max_message 0");
        }
        cluster
    }

    fn deletes_segments(&self) -> bool {
        self.cap + self.center_cap + self.retention > 0
    }
}

struct Generator {
    plan: Plan,
    r: Random,
    /// The largest body of an ordinary message, in bytes.
    max_size: u64,
}

impl Generator {
    fn add_workload(&mut self) {
        let cluster = self.plan.cluster.clone();
        for _ in 0..self.r.between(10, 50) {
            let at = self.time();
            let (broker, stream) = self.source();
            let style =
                pick(&mut self.r, &[Style::Plain, Style::Plain, Style::Batch, Style::Delayed, Style::Compressed]);
            let (style, count, size) = match self.r.below(40) {
                0 => (Style::FullProperties, self.r.between(1, 2), 50),
                1 => (Style::Plain, self.r.between(50, 300), 20),
                _ => (style, self.r.between(1, 5), self.r.between(1, self.max_size)),
            };
            // A batch must fit in one segment.
            let size = if style == Style::Batch { size / count } else { size };
            self.plan.push(at, StepKind::Publish, broker, count, Publication { stream, style, size }.encode());
            if cluster.producers > 0 {
                self.plan.push(at, StepKind::Send, 0, self.r.between(1, 3), 0);
            }
        }
        for _ in 0..if cluster.segment > 4096 { 2 } else { 0 } {
            let at = self.time();
            let (broker, stream) = self.source();
            let size = if self.r.once_in(2) { MAX_BODY } else { self.r.between(1 << 20, MAX_BODY) };
            self.plan.push(
                at,
                StepKind::Publish,
                broker,
                1,
                Publication { stream, style: Style::Plain, size }.encode(),
            );
        }
    }

    /// Picks a few kinds of incident and repeats them. One plan in ten has none.
    fn add_incidents(&mut self) {
        let kinds: Vec<u64> = (0..self.r.between(1, 5)).map(|_| self.r.below(INCIDENTS)).collect();
        for _ in 0..if self.r.once_in(10) { 0 } else { self.r.between(2, 10) } {
            let kind = pick(&mut self.r, &kinds);
            self.add_incident(kind);
        }
    }

    /// Schedules a fault, together with the traffic that it should hit.
    fn add_incident(&mut self, kind: u64) {
        let cluster = self.plan.cluster.clone();
        let at = self.time();
        let edge = self.r.below(cluster.edges);
        let source = self.source();
        let longest = pick(&mut self.r, &[50, 2_000, 20_000]);
        let down = self.r.between(1, longest);
        let bridge = edge_node(&cluster, edge as usize, EdgeNode::Bridge) as u64;
        let broker = if self.r.once_in(2) { source.0 } else { self.any_broker() };
        let replica = self.replica_of(broker);
        let lead = self.r.between(1, 100 + 3 * cluster.uplink_latency);
        self.add_burst(at - lead, source);
        let r = &mut self.r;
        match kind {
            0 | 1 => {
                let effect = pick(r, &[0, 0, 1, 100, 3_000, 20_000]);
                let bytes = pick(r, &[300, 3_000, 10_000]);
                self.plan.push(at - lead - 1, StepKind::Sever, edge, r.below(bytes), 2 * effect + r.below(2));
            }
            2 => self.plan.push(at, StepKind::Offline, edge, down, 0),
            3 => self.plan.push(at, pick(r, &[StepKind::Kill, StepKind::Stop, StepKind::Pause]), bridge, down, 0),
            4 => self.plan.push(at, pick(r, &[StepKind::HalfOpen, StepKind::Reset]), pick(r, &[bridge, replica]), 0, 0),
            5 => self.plan.push(at, StepKind::Outage, edge, down, r.below(2)),
            6 => {
                let node = if r.once_in(4) { pick(r, &[0, bridge - 2]) } else { replica };
                self.plan.push(at, pick(r, &[StepKind::Kill, StepKind::Stop, StepKind::Pause]), node, down, 0);
            }
            7 => self.plan.push(at, StepKind::Power, if r.once_in(4) { u64::MAX >> 16 } else { 1 << replica }, down, 0),
            8 => self.plan.push(at - lead, StepKind::Midway, replica, r.between(1, 20), 0),
            9 => {
                // Without a link, the source reuses its offsets before the bridge sees that it has lost them.
                let offline = r.below(2) * (down + 5_000);
                self.plan.push(at, StepKind::Offline, edge, offline, 0);
                self.plan.push(at, StepKind::Wipe, broker, down, 0);
            }
            10 => {
                self.plan.push(r.between(READY_MS, at), StepKind::Backup, broker, 0, 0);
                self.plan.push(at + r.below(2_000), StepKind::Restore, broker, down, 0);
            }
            11 | 12 => self.add_long_outage(at, edge, source),
            13 => self.plan.push(at - lead - 1, StepKind::Full, replica, down + 5_000, r.below(64)),
            14 if r.once_in(2) => self.plan.push(at, StepKind::WrongClock, edge, r.between(1, 24 * 30), r.below(2)),
            14 => self.plan.push(at, StepKind::Clock, pick(r, &[bridge, broker]), r.below(200_000), 0),
            _ if r.once_in(2) => {
                // The bridge reconnects while its last batch is not yet durable.
                self.plan.push(at - lead - 1, StepKind::Slow, replica, down, r.between(20, 200));
                self.plan.push(at + 2 * cluster.uplink_latency, StepKind::Reset, bridge, 0, 0);
            }
            _ => self.plan.push(at, StepKind::Cut, 1 << replica, down, r.below(2)),
        }
        let resumed = at + down + self.r.between(100, 4_000);
        self.add_burst(resumed, source);
    }

    /// Renames a broker, retires one, or moves the center. Half of the centers with one broker stay unchanged.
    fn add_changes(&mut self) {
        if self.plan.cluster.topology == 1 || self.r.once_in(2) && self.plan.cluster.brokers == 1 {
            return;
        }
        let broker = self.broker_at(0);
        let kind = self.r.below(4);
        if (kind == 0 || self.r.once_in(4)) && self.plan.cluster.no_lanes == 0 {
            let at = self.time();
            let down = self.r.between(1, 5_000);
            self.add_bursts_around(at);
            if self.r.once_in(2) {
                self.plan.push(self.r.between(READY_MS, at), StepKind::Backup, broker, 0, 0);
                self.plan.push(at, StepKind::Restore, broker, down, 0);
            }
            self.plan.push(at, StepKind::Rename, broker, down, 0);
        }
        let at = self.r.between(READY_MS, self.plan.cluster.seconds * 600);
        self.add_bursts_around(at);
        if kind > 1 && self.plan.cluster.brokers > 1 && self.plan.cluster.no_lanes == 0 {
            self.plan.push(at, StepKind::Shrink, broker, pick(&mut self.r, &[0, 3_000, 20_000]), 0);
        } else if kind > 0 {
            self.plan.cluster.successor = self.r.between(1, 2);
            self.plan.push(at, StepKind::MoveCenter, 0, 0, self.r.below(2));
            for _ in 0..self.r.below(3) {
                let cluster = &self.plan.cluster;
                let part = pick(&mut self.r, &EdgeNode::ALL);
                let node = edge_node(cluster, cluster.edges as usize, part) as u64;
                self.plan.push(at + self.r.below(25_000), StepKind::Kill, node, self.r.between(1, 3_000), 0);
            }
        }
    }

    /// Sends messages shortly before and after a change of the center, which one edge may miss because it is offline.
    fn add_bursts_around(&mut self, at: u64) {
        for _ in 0..3 {
            let source = self.source();
            let lead = self.r.between(1, 300);
            let delay = self.r.below(30_000);
            self.add_burst(at - lead, source);
            self.add_burst(at + delay, source);
        }
        if self.r.once_in(2) {
            let edge = self.r.below(self.plan.cluster.edges);
            let duration = self.r.between(1_000, 50_000);
            self.plan.push(at - self.r.below(300), StepKind::Offline, edge, duration, 0);
        }
    }

    /// Takes an edge offline for a month of wall-clock time, while both sides fill several segments.
    fn add_long_outage(&mut self, at: u64, edge: u64, source: (u64, usize)) {
        let r = &mut self.r;
        let cluster = self.plan.cluster.clone();
        let duration = r.between(15_000, 40_000);
        self.plan.push(at, StepKind::Offline, edge, duration, 0);
        let local = edge_node(&cluster, edge as usize, EdgeNode::Broker) as u64;
        for (broker, stream) in [source, (local, 0), (cluster.namesrvs, r.below(STREAMS.len() as u64) as usize)] {
            for _ in 0..r.below(4) {
                let publication = Publication { stream, style: Style::Plain, size: 4_000 };
                self.plan.push(at + r.below(duration), StepKind::Publish, broker, 20, publication.encode());
            }
        }
        self.plan.push(at + duration / 2, StepKind::Age, 0, 24 * 30, 0);
        if r.once_in(2) {
            self.plan.push(at + duration - 1_000, StepKind::Kill, local + 1, 500, 0);
        }
    }

    fn add_burst(&mut self, at: u64, (broker, stream): (u64, usize)) {
        for step in 0..self.r.between(1, 3) {
            let publication = Publication { stream, style: Style::Plain, size: self.r.between(1, 300) };
            self.plan.push(at + 10 * step, StepKind::Publish, broker, self.r.between(1, 6), publication.encode());
        }
    }

    /// Returns a random stream that the bridges copy, and a broker at which it starts.
    fn source(&mut self) -> (u64, usize) {
        let cluster = self.plan.cluster.clone();
        let streams: Vec<usize> =
            (0..STREAMS.len()).filter(|stream| (cluster.streams | 1) >> stream & 1 == 1).collect();
        let stream = pick(&mut self.r, &streams);
        let edge = self.r.below(cluster.edges) as usize;
        let is_local = !STREAMS[stream].is_inbound || STREAMS[stream].is_outbound && self.r.once_in(2);
        (self.broker_at(if is_local { edge + 1 } else { crate::edge::remote_site(&cluster, edge) }), stream)
    }

    fn any_broker(&mut self) -> u64 {
        let site = if self.r.once_in(2) { 0 } else { self.r.between(1, self.plan.cluster.edges) };
        self.broker_at(site as usize)
    }

    fn broker_at(&mut self, site: usize) -> u64 {
        let cluster = &self.plan.cluster;
        match site.checked_sub(1) {
            Some(edge) => edge_node(cluster, edge, EdgeNode::Broker) as u64,
            None => cluster.namesrvs + self.r.below(cluster.brokers),
        }
    }

    /// Returns `broker` or one of its replicas. The first replica, which is usually the master, is the most likely.
    fn replica_of(&mut self, broker: u64) -> u64 {
        let cluster = &self.plan.cluster;
        if broker >= cluster.namesrvs + cluster.brokers || self.r.once_in(2) {
            return broker;
        }
        node::member(cluster, broker as usize, self.r.below(cluster.extra_replicas() + 1)) as u64
    }

    fn time(&mut self) -> u64 {
        self.r.between(READY_MS, self.plan.cluster.seconds * 1000)
    }
}
