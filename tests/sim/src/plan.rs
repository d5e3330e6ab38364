//! Simulation plans: a cluster configuration and a list of steps, both generated from one seed (SIM-2).
//!
//! A plan is plain data. It can be shrunk while it still fails (SIM-3), and saved to a file that replays even after the
//! generator changes. Fine-grained choices, such as frame latency and which sectors survive a power failure, are not
//! part of the plan: they are drawn at run time from separate random streams of the seed. [`Plan::new`] is the entry
//! point.

mod catalog;
mod deployment;
mod edge;
mod light;
mod operator;
mod storms;
#[cfg(test)]
mod tests;

use std::fmt::{self, Write};

use crate::random::Random;
use crate::workload::DEFAULT_GROUP;

macro_rules! shape {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// The cluster topology, its settings and its fault rates. All values are numbers, and 0 disables a feature.
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct ClusterConfig { $($(#[$doc])* pub $name: u64,)* }

        impl ClusterConfig {
            /// Returns the name and value of every setting.
            pub fn settings(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($name), self.$name),)*]
            }

            /// Returns the setting called `name`.
            pub fn setting(&mut self, name: &str) -> Option<&mut u64> {
                match name {
                    $(stringify!($name) => Some(&mut self.$name),)*
                    _ => None,
                }
            }
        }
    };
}

shape! {
    /// Simulated seconds after which all faults are healed.
    seconds,
    /// Number of NameServers.
    namesrvs,
    /// Number of brokers, not counting slaves. A Raft group counts as one broker.
    brokers,
    /// Number of producers.
    producers,
    /// Number of pull consumers. Consumer `n` is in group `n % groups`.
    consumers,
    /// Number of consumer groups. Even groups subscribe to all messages, and odd groups to tags `a` and `b`.
    groups,
    /// Number of pop consumers. They form one additional consumer group.
    poppers,
    /// If not 0, the pop consumers are workers with this concurrency.
    workers,
    /// If not 0, some of the workers are pull consumers, and each restart changes which. With 2, their filters differ too.
    mixed,
    /// If not 0, one job in this many kills its consumer in its first deliveries.
    crashes,
    /// If 1, each broker has a slave.
    slaves,
    /// Number of nodes in each broker's Raft group. 0 disables Raft.
    members,
    /// The role of a master with a slave: 0 for `ASYNC_MASTER`, 1 for the default role, and 2 for `SYNC_MASTER`.
    in_sync,
    /// Number of topics.
    topics,
    /// Number of queues per topic on each broker.
    queues,
    /// If 1, brokers flush before they ack.
    sync,
    /// Minimum age at which a master closes a segment, in seconds, or 0 for a day.
    min_open,
    /// Size of a log segment, in KiB.
    segment,
    /// Flush interval in async mode, in ms.
    flush,
    /// If 1, consumers process each queue in order, and most messages are routed to queues by key.
    ordered,
    /// Maximum body size, in bytes.
    body,
    /// Number of retries per send.
    retries,
    /// If 1, a producer combines the sends of one step into one write for each connection, as the drivers do.
    combined,
    /// Maximum network latency, in microseconds.
    latency,
    /// Maximum latency of a disk read or write, in microseconds. Other operations take up to ten times as long.
    disk,
    /// Maximum time that a consumer takes to process a message, in ms.
    work,
    /// Maximum number of messages that a consumer buffers per queue.
    prefetch,
    /// One in `nack` messages is nacked on its first delivery.
    nack,
    /// One in `poison` messages cannot be consumed. Every group nacks it until it is dead-lettered.
    poison,
    /// The simulated network delivers one of every `split` frames in two parts.
    split,
    /// On average, one of every `reset` frames causes a connection reset.
    reset,
    /// The network delays one frame in every `clog`, on average, by 1 to 10 seconds.
    clog,
    /// Bandwidth of each direction of a connection, in KiB/s. The limit stays in effect after the faults are healed.
    bandwidth,
    /// If 1, Raft peers and NameServers are configured by host name instead of by IP address.
    hostnames,
    /// If 1, brokers bind to the wildcard address `0.0.0.0` and advertise no address.
    wildcard,
    /// If 1, the wall clocks start within 100 ms of each other. Otherwise they differ by up to 20 s.
    ntp,
    /// If 1, Raft nodes use the default fragment size. Otherwise they use 4 KiB, so that small messages exercise
    /// fragmentation and flow control.
    large_fragments,
    /// If 1, the brokers follow a catalog, which the first one of each site creates.
    catalog,
    /// Number of edges, each with a NameServer, a broker and a bridge. All later settings apply only with edges.
    edges,
    /// The remote site of each bridge: 0 the center, 1 the next edge in a ring, 2 the previous site in a chain.
    topology,
    /// Bitmask of the topics that the bridges copy (see `edge::STREAMS`).
    streams,
    /// If 1, each bridge sets its hold as a group attribute. Otherwise the hold is in its broker's configuration.
    standalone,
    /// If 1, all bridges have the same name.
    clones,
    /// Number of queues per topic at an edge, if it differs from `queues`.
    edge_queues,
    /// If 1, the edge brokers flush before they ack.
    edge_sync,
    /// `maxLogBytes` at an edge, in segments.
    cap,
    /// If 1, an edge drops its oldest messages at the cap. Otherwise it refuses sends.
    drop_oldest,
    /// `maxLogBytes` at the center, in segments.
    center_cap,
    /// Retention time in hours. Expired segments are then deleted at any hour.
    retention,
    /// Bandwidth of each direction of a connection between sites, in KiB/s.
    uplink,
    /// One-way latency between sites, in ms.
    uplink_latency,
    /// The bytes that a bridge may have in flight, in KiB.
    window,
    /// Maximum number of messages in a pull response.
    pull_count,
    /// `maxMessageSize` at the center, in KiB.
    max_message,
    /// If 1, the center does not support lanes, like Apache RocketMQ. Bridges then resume by key.
    no_lanes,
    /// Number of distinct values of `UNIQ_KEY` that all messages share.
    keys,
    /// If not 0, a second cluster is ready to replace the center. With 2, its broker has the first old broker's name.
    successor,
}

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident $name:literal,)*) => {
        /// An action that the simulator schedules, such as a send or a fault. Each variant documents how it uses the
        /// arguments `a`, `b` and `c` of its `Step`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum StepKind { $($(#[$doc])* $kind,)* }

        impl StepKind {
            pub const ALL: &'static [Self] = &[$(Self::$kind,)*];

            /// Returns the name used in trace files.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$kind => $name,)* }
            }
        }
    };
}

kinds! {
    /// Producer `a` sends `b` messages to topic `c / 16`. The low four bits of `c` are [`SendFlags`].
    Send "send",
    /// Kills the process of node `a` and restarts it after `b` ms.
    Kill "kill",
    /// Crashes broker `a` during its `b`-th disk operation from now, and restarts it a second later. An odd `b` causes
    /// a power failure, and an even `b` kills only the process. `c` is ignored.
    Midway "midway",
    /// Cuts the power of all brokers in the bitmask `a` and restarts them after `b` ms.
    Power "power",
    /// Shuts node `a` down gracefully and restarts it after `b` ms.
    Stop "stop",
    /// Pauses node `a` for `b` ms.
    Pause "pause",
    /// Blocks traffic from one set of nodes to another for `b` ms. `a` is the bitmask of the senders. `c / 2` is the
    /// bitmask of the receivers, or 0 for all other nodes. If `c` is odd, both directions are blocked.
    Cut "cut",
    /// Resets all connections of node `a`.
    Reset "reset",
    /// Shifts the wall clock of node `a` by `b - 100000` ms.
    Clock "clock",
    /// Multiplies the disk latency of broker `a` by `c` for `b` ms.
    Slow "slow",
    /// Limits the free disk space of broker `a` to `c` KiB for `b` ms.
    Full "full",
    /// Fails one in `c` flushes of broker `a` for `b` ms.
    BadFlush "bad-flush",
    /// For `b` ms, one in every `c` disk writes on broker `a` fails.
    BadWrite "bad-write",
    /// For `b` ms, one in `c` disk reads on broker `a` returns fewer bytes than requested.
    Short "short",
    /// Kills broker `a`, deletes its ConsumeQueue files, and restarts it after `b` ms. The broker must rebuild the
    /// files from its commit log.
    LoseQueues "lose-queues",
    /// Erases the disk of node `a` and restarts the node after `b` ms. A Raft node is wiped only if another node
    /// currently has all of its data. If the node is a master with a slave, it restarts with the slave's data, which
    /// simulates promoting the slave.
    Wipe "wipe",
    /// Removes node `a` from its Raft group. The node then rejoins with an empty disk.
    Remove "remove",
    /// Kills broker `a`, corrupts one flushed byte of its log, and restarts it after `b` ms.
    Rot "rot",
    /// Producer `a` sends `b` messages of `c / 16` bytes each to topic 0. The low four bits of `c` are [`SendFlags`].
    SendLarge "send-large",
    /// Producer `a` sends `b` timer messages with a delay of `c` ms to topic 0, and later recalls half of them.
    SendTimer "send-timer",
    /// Makes `b` admin changes on each Raft group through the connections of producer `a`, and reads the current
    /// values back. The changes affect users, a consumer group, a request mode and a runtime setting.
    Admin "admin",
    /// Silently drops all further traffic on the open connections of node `a`. New connections work. If `c` is 1, only
    /// replication connections are affected.
    HalfOpen "half-open",
    /// The host of server `a` disappears without closing its connections, and returns after `b` ms with the same host
    /// name and disk but a new IP address. NameServers and Raft nodes move only if `hostnames` is set.
    Move "move",
    /// Kills Raft node `a`, zeroes the last `c` bytes of its log, and restarts it after `b` ms. If `c` is 0, deletes
    /// the whole log, and if `c % 4` is 1, the last segment. Waits up to 10 s until a peer has the data.
    LoseTail "lose-tail",
    /// Sends `b` messages to light queues of the broker with index `a`. `c / 16` selects the topic and the queues, and
    /// the low four bits of `c` are [`SendFlags`].
    SendLight "send-light",
    /// Deletes a topic that has lite topics on the broker with index `a`.
    DeleteParent "delete-parent",
    /// Takes a snapshot of the disk of broker `a`, unless it has replicas. If `c` is 1, it omits the catalog's users.
    Backup "backup",
    /// Kills broker `a`, replaces its disk with its last snapshot, and restarts it after `b` ms.
    Restore "restore",
    /// Sets `fileReservedTime` of broker `a` to `b` hours, and requests the deletion of expired segments.
    Retention "retention",
    /// Advances every wall clock by `b` days, and requests the deletion of expired segments on broker `a`.
    Days "days",
    /// Gives each topic of broker `a` one of several retentions, rotated by `b`.
    SetRetentions "set-retentions",
    /// Creates or updates topic `b` on broker `a`, with the permission bits `c`. Adding 16 sets `message.dedup`.
    SetTopic "set-topic",
    /// Deletes topic `b` on broker `a`.
    DeleteTopic "delete-topic",
    /// Deletes consumer group `b` and its offsets on broker `a`. Its consumers create it again.
    DeleteGroup "delete-group",
    /// Shuts down all nodes of broker `a` until it is added again.
    Retire "retire",
    /// Starts all nodes of the retired broker `a`.
    Add "add",
    /// Runs `skylark drain` for broker `a`. The command is killed after `b` ms, and repeated until it succeeds.
    Drain "drain",
    /// Gives topic 0 `c` write queues with `--keep-order`, and is killed and repeated like a drain.
    MoveKeys "move-keys",
    /// Gives the cluster a catalog, which broker `a` creates. Must be at time 0.
    CreateCatalog "create-catalog",
    /// Applies action `c` to item `b` through broker `a` (see `catalog::Action` and `catalog::ITEMS`).
    Change "change",
    /// Makes broker `a` the owner of the catalog.
    MoveCatalog "move-catalog",
    /// Publishes `b` messages on broker `a`. `c` is the body size times 100, plus the style (see `edge::Style`) times 10,
    /// plus the stream.
    Publish "publish",
    /// Advances all wall clocks by `b` hours.
    Age "age",
    /// Kills all replicas of the center's broker `a`, and restarts them under a new name after `b` ms.
    Rename "rename",
    /// Makes the topics of the center's broker `a` read-only, and retires the broker `b` ms later.
    Shrink "shrink",
    /// Moves the center to its successor. If `c` is 1, the successor takes over the address that the edges use.
    MoveCenter "move-center",
    /// Partitions the bridge of edge `a` from its remote site for `b` ms.
    Offline "offline",
    /// Fails a connection of the uplink of edge `a` after `b` more bytes from the bridge, or toward it if `c` is odd.
    /// `c / 2` is 0 for a reset and 1 for silence. Otherwise the rest arrives `c / 2` ms after the sender disconnects.
    Sever "sever",
    /// Kills all nodes of edge `a`, with a power failure if `c` is 1, and restarts them after `b` ms.
    Outage "outage",
    /// Sets the clocks of edge `a` forward by `b` hours, or back if `c` is 1.
    WrongClock "wrong-clock",
    /// Removes the bridge of edge `a` permanently.
    RemoveBridge "remove-bridge",
}

impl StepKind {
    /// Returns whether the step is an action of an application or an operator, as opposed to a fault.
    pub const fn is_workload(self) -> bool {
        matches!(self, Self::Send | Self::SendLarge | Self::SendTimer | Self::Admin | Self::Publish) || self.is_light()
    }

    /// Returns whether the step belongs to the light queue workload.
    pub const fn is_light(self) -> bool {
        matches!(self, Self::SendLight | Self::DeleteParent)
    }

    /// Returns whether the step is an operator's change to a broker.
    pub fn is_operation(self) -> bool {
        (Self::Backup..=Self::MoveCatalog).contains(&self)
    }

    /// Returns whether the step applies only to a plan with edges.
    pub fn is_edge(self) -> bool {
        self >= Self::Publish
    }

    /// Returns whether the argument `a` is the index of an edge.
    pub fn targets_edge(self) -> bool {
        self >= Self::Offline
    }
}

/// Bit flags that select how a simulated producer sends messages: ordered, batched, one-way, delayed or transactional.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SendFlags(pub u64);

impl SendFlags {
    /// Returns whether the messages go to one queue, in order and without retries.
    pub const fn is_ordered(self) -> bool {
        self.0 & 0b1 != 0
    }
    pub const fn is_batch(self) -> bool {
        self.0 & 0b10 != 0
    }
    pub const fn is_oneway(self) -> bool {
        self.0 & 0b1110 == 0b100
    }
    pub const fn is_delayed(self) -> bool {
        self.0 & 0b1110 == 0b1000
    }
    pub const fn is_transactional(self) -> bool {
        self.0 & 0b1110 == 0b1100
    }
}

/// A scheduled send or fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The simulated time at which this send or fault happens, in ms.
    pub at: u64,
    pub kind: StepKind,
    /// The first argument of the send or fault, such as a node id. Its meaning depends on the [`StepKind`].
    pub a: u64,
    /// The second argument. Its meaning depends on the [`StepKind`].
    pub b: u64,
    /// The third argument. Its meaning depends on the [`StepKind`].
    pub c: u64,
}

/// A simulator scenario: the seed, the cluster configuration, and the schedule of sends and faults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The source of all randomness in the run.
    pub seed: u64,
    pub cluster: ClusterConfig,
    /// The actions of the scenario, such as sends and faults, sorted by time.
    pub steps: Vec<Step>,
}

impl ClusterConfig {
    /// Makes the last group a default group whose members disagree.
    fn mix_workers(&mut self, r: &mut Random, has_faults: bool) {
        self.groups = DEFAULT_GROUP as u64;
        self.consumers = DEFAULT_GROUP as u64;
        self.poppers = r.between(2, 4);
        self.workers = [2, 16][r.below(2) as usize];
        self.mixed = r.between(1, 2);
        self.crashes = if has_faults && r.once_in(2) { 89 } else { 0 };
    }
}

impl Plan {
    /// Generates a random simulation scenario from `seed`: a cluster configuration, and a schedule of sends and faults
    /// that lasts `seconds`. A scenario with large messages lasts at most two minutes.
    pub fn new(seed: u64, seconds: u64) -> Self {
        let has_large_messages = Random::salted(seed, "large", 0).once_in(16);
        let seconds = if has_large_messages { seconds.min(120) } else { seconds };
        let mut random = Random::salted(seed, "plan", 0);
        let r = &mut random;
        let groups = r.between(1, 3);
        let severity = r.below(4); // Severity 0 means no faults.
        let fault_rate = |r: &mut Random, n: u64| if severity > 0 && r.once_in(2) { r.between(n / 4, n) } else { 0 };
        // One scenario in three uses slaves, and one in four uses Raft. A separate random generator makes this choice,
        // so that it does not affect the other choices.
        let mut replica_random = Random::salted(seed, "slaves", 0);
        let replication = if replica_random.once_in(3) { 1 } else { 2 * u64::from(replica_random.below(8) < 3) };
        let mut cluster = ClusterConfig {
            seconds,
            namesrvs: r.between(1, 3),
            brokers: r.between(1, 3),
            producers: r.between(1, 2),
            consumers: groups + r.below(3),
            groups,
            // The number of pop consumers comes from a separate random generator, so that it does not change the other
            // values generated from this seed.
            poppers: [0, 0, 1, 2][Random::salted(seed, "pop", 0).below(4) as usize],
            workers: [0, 0, 2, 16][Random::salted(seed, "workers", 0).below(4) as usize],
            slaves: u64::from(replication == 1),
            members: if replication == 2 { 3 } else { 0 },
            in_sync: if replication == 1 { [1, 1, 1, 2, 0][replica_random.below(5) as usize] } else { 0 },
            topics: r.between(1, 3),
            queues: r.between(1, 4),
            sync: r.below(4).min(1),
            segment: 64 << r.below(3),
            flush: [50, 500, 2000][r.below(3) as usize],
            ordered: u64::from(Random::salted(seed, "ordered", 0).once_in(4)),
            body: [8, 40, 400, 4000][r.below(4) as usize],
            retries: r.below(3),
            combined: u64::from(!has_large_messages && Random::salted(seed, "combined", 0).once_in(4)),
            latency: [200, 2_000, 50_000][r.below(3) as usize],
            disk: [100, 1_000, 20_000][r.below(3) as usize],
            work: [1, 100, 3_000][r.below(3) as usize],
            prefetch: [1, 16, 1_000][r.below(3) as usize],
            nack: fault_rate(r, 200),
            poison: if severity > 0 && Random::salted(seed, "poison", 0).once_in(6) { 97 } else { 0 },
            split: fault_rate(r, 40),
            reset: fault_rate(r, 4_000),
            clog: fault_rate(r, 2_000),
            ..ClusterConfig::default()
        };
        if cluster.members > 0 && cluster.brokers == 1 && Random::salted(seed, "five", 0).once_in(2) {
            cluster.members = 5;
        }
        if !has_large_messages && Random::salted(seed, "mixed", 0).once_in(8) {
            cluster.mix_workers(&mut Random::salted(seed, "mixed", 1), severity > 0);
        }
        if has_large_messages {
            cluster.configure_for_large_messages(seed);
        }
        let mut plan = Self { seed, cluster, steps: Vec::new() };
        plan.add_sends(r);
        if severity > 0 {
            plan.add_faults(r, severity);
            plan.add_replica_faults(severity);
            plan.add_master_losses();
        }
        if has_large_messages {
            plan.add_large_sends();
        }
        plan.add_deployment(severity);
        plan.steps.sort_by_key(|step| step.at);
        plan
    }

    /// Returns the simulation scenario for benchmarks: three brokers, three clients, 10 messages per second and no
    /// faults.
    pub fn bench(seconds: u64) -> Self {
        let mut plan = Self::new(1, 0);
        let text = "brokers 3 slaves 0 members 0 in_sync 0 namesrvs 1 producers 1 consumers 2 groups 1 poppers 0 topics 1 queues 4 sync 0 segment 256 flush 500 ordered 0 body 400 retries 2 combined 0 latency 2000 disk 1000 work 1 prefetch 1000 nack 0 split 0 reset 0 clog 0 bandwidth 0 hostnames 0 wildcard 0 ntp 0 large_fragments 0";
        plan.cluster.apply_settings(text);
        plan.cluster.seconds = seconds;
        let send = |i| Step { at: 40_000 + i * 100, kind: StepKind::Send, a: 0, b: 1, c: 0 };
        plan.steps = (0..(seconds * 10).saturating_sub(400)).map(send).collect();
        plan
    }

    fn add_sends(&mut self, r: &mut Random) {
        let cluster = &self.cluster;
        for topic in 0..cluster.topics {
            self.steps.push(Step {
                at: 5_000 + topic * 500,
                kind: StepKind::Send,
                a: 0,
                b: 2 * cluster.brokers,
                c: topic * 16,
            });
        }
        let mut at = 45_000;
        let mean_interval = [600, 2_000, 8_000][r.below(3) as usize];
        let allowed_flags = r.below(16);
        while at < cluster.seconds * 1000 {
            let flags = r.below(16) & allowed_flags;
            let burst = r.once_in(40);
            let count = if burst { r.between(30, 120) } else { r.between(1, 5) };
            let step = (r.below(cluster.producers), count, r.below(cluster.topics) * 16 + flags);
            self.steps.push(Step { at, kind: StepKind::Send, a: step.0, b: step.1, c: step.2 });
            at += r.between(1, 2 * mean_interval);
        }
    }

    /// Picks a random subset of the fault kinds, and schedules faults of each kind at a random rate.
    fn add_faults(&mut self, r: &mut Random, severity: u64) {
        let cluster = self.cluster.clone();
        let first_broker = cluster.namesrvs;
        let nodes = cluster.namesrvs + cluster.brokers + cluster.producers + cluster.consumers + cluster.poppers;
        // The other kinds have their own generators, with separate random streams.
        let is_generated_here =
            |kind: &StepKind| (StepKind::Kill..=StepKind::LoseQueues).contains(kind) || *kind == StepKind::Rot;
        for kind in StepKind::ALL.iter().copied().filter(is_generated_here) {
            if r.below(4) >= severity.min(2) {
                continue;
            }
            let interval = cluster.seconds * 1000 / r.between(1, 3 * severity);
            let mut at = 10_000 + r.below(2 * interval);
            while at < cluster.seconds * 1000 {
                let broker = first_broker + r.below(cluster.brokers);
                let down = [50, 2_000, 30_000][r.below(3) as usize];
                let down = r.between(1, down);
                let (a, b, c) = match kind {
                    StepKind::Kill | StepKind::Stop | StepKind::Pause => (r.below(nodes), down, 0),
                    StepKind::Midway => (broker, r.between(1, 40), down),
                    StepKind::Power if r.once_in(2) => (u64::MAX >> 16, down, 0),
                    StepKind::Power => (1 << broker, down, 0),
                    StepKind::Cut => (r.between(1, (1 << nodes) - 2), down, r.below(2)),
                    StepKind::Reset => (r.below(nodes), 0, 0),
                    StepKind::Clock => (r.below(nodes), r.below(200_000), 0),
                    StepKind::Slow => (broker, down, r.between(2, 200)),
                    StepKind::Full => (broker, down, r.below(64)),
                    StepKind::BadFlush | StepKind::BadWrite => (broker, down, r.between(1, 20)),
                    StepKind::Short => (broker, down, r.between(1, 4)),
                    StepKind::LoseQueues | StepKind::Rot => (broker, down, 0),
                    _ => unreachable!("{kind:?} has its own generator"),
                };
                self.steps.push(Step { at, kind, a, b, c });
                if kind == StepKind::Power && r.once_in(2) {
                    // Check that records lost in a power failure never reappear. Send a burst just before the failure,
                    // send a few messages after the restart, and then cut the power again.
                    let mut send = |at, count| {
                        self.steps.push(Step { at, kind: StepKind::Send, a: 0, b: count, c: 0 });
                    };
                    send(at - r.between(1, 60), 60);
                    let up = at + down + r.between(2_000, 6_000);
                    send(up, r.between(1, 4));
                    self.steps.push(Step { at: up + r.between(20, 3_000), kind, a, b: r.between(1, 200), c });
                }
                at += 1 + r.below(2 * interval);
            }
        }
    }

    /// Adds faults for slaves and Raft nodes to this scenario. They use their own random number generator, so adding
    /// them does not change the rest of the scenario.
    fn add_replica_faults(&mut self, severity: u64) {
        let mut random = Random::salted(self.seed, "slaves", 1);
        let r = &mut random;
        let cluster = &self.cluster;
        let first = cluster.namesrvs + cluster.brokers + cluster.producers + cluster.consumers + cluster.poppers;
        for slave in first..first + cluster.extra_replicas() * cluster.brokers {
            for _ in 0..r.below(3 * severity) {
                let at = r.between(10_000, cluster.seconds * 1000);
                let down = r.between(1, 20_000);
                let (kind, b, c) = match r.below(5 + 2 * cluster.members) {
                    0 => (StepKind::Kill, down, 0),
                    1 => (StepKind::Stop, down, 0),
                    2 => (StepKind::Pause, down, 0),
                    3 => (StepKind::Power, down, 0),
                    4 => (StepKind::Midway, r.between(1, 40), down),
                    5..8 => (StepKind::Cut, down, r.below(2)),
                    8 => (StepKind::Remove, 0, 0),
                    _ => (StepKind::Wipe, down, 0),
                };
                let a = if let StepKind::Power | StepKind::Cut = kind { 1 << slave } else { slave };
                self.steps.push(Step { at, kind, a, b, c });
            }
        }
    }

    /// Schedules faults in which a master loses its disk and its slave replaces it. Uses a separate random number
    /// generator, so that the seed's other choices stay the same.
    fn add_master_losses(&mut self) {
        let mut random = Random::salted(self.seed, "slaves", 2);
        let r = &mut random;
        for master in self.cluster.namesrvs..self.cluster.namesrvs + self.cluster.brokers * self.cluster.slaves {
            if r.once_in(2) && self.cluster.seconds > 60 {
                let at = r.between(60_000, self.cluster.seconds * 1000);
                let down = r.between(1, 20_000);
                self.steps.push(Step { at, kind: StepKind::Wipe, a: master, b: down, c: 0 });
            }
        }
    }

    /// Returns whether this simulation scenario injects no faults. In such a run, no send may fail and no message may
    /// be delivered twice.
    pub fn is_fault_free(&self) -> bool {
        let s = &self.cluster;
        s.nack + s.poison + s.reset + s.clog + s.bandwidth == 0 && self.steps.iter().all(|step| step.kind.is_workload())
    }

    /// Parses the `Display` format of [`Plan`]. An error includes the line number.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut plan = Self { seed: 0, cluster: ClusterConfig::default(), steps: Vec::new() };
        for (number, line) in text.lines().enumerate() {
            let invalid_line = || format!("line {}: invalid trace line '{line}'", number + 1);
            let (word, rest) = line.trim().split_once(' ').unwrap_or((line.trim(), ""));
            match word {
                "" | "#" => {}
                "seed" => plan.seed = rest.trim().parse().map_err(|_| invalid_line())?,
                "shape" => plan.cluster.apply_settings(rest).then_some(()).ok_or_else(invalid_line)?,
                at => {
                    let mut words = rest.split_whitespace();
                    let name = words.next().ok_or_else(invalid_line)?;
                    let kind =
                        StepKind::ALL.iter().copied().find(|kind| kind.name() == name).ok_or_else(invalid_line)?;
                    let mut number = || words.next().and_then(|word| word.parse().ok()).ok_or_else(invalid_line);
                    let a = number()?;
                    let b = number()?;
                    let c = number()?;
                    plan.steps.push(Step { at: at.parse().map_err(|_| invalid_line())?, kind, a, b, c });
                }
            }
        }
        plan.steps.sort_by_key(|step| step.at);
        Ok(plan)
    }
}

impl ClusterConfig {
    /// Returns the number of additional nodes per broker: its slave, or the other nodes of its Raft group.
    pub fn extra_replicas(&self) -> u64 {
        self.slaves.max(self.members.saturating_sub(1))
    }

    /// Applies settings given as `name number` pairs. Returns `false` if a name or number is invalid.
    pub fn apply_settings(&mut self, text: &str) -> bool {
        let words: Vec<&str> = text.split_whitespace().collect();
        let (pairs, remainder) = words.as_chunks();
        let all_valid = pairs.iter().all(|[name, value]| match (self.setting(name), value.parse()) {
            (Some(setting), Ok(value)) => {
                *setting = value;
                true
            }
            _ => false,
        });
        all_valid && remainder.is_empty()
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed {}", self.seed)?;
        let mut line = String::from("shape");
        for (name, value) in self.cluster.settings() {
            write!(line, " {name} {value}")?;
        }
        writeln!(f, "{line}")?;
        for Step { at, kind, a, b, c } in &self.steps {
            writeln!(f, "{at} {} {a} {b} {c}", kind.name())?;
        }
        Ok(())
    }
}
