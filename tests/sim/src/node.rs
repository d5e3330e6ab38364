//! Simulated nodes. This module creates the production state machines, opens the broker stores, and passes requests,
//! timeouts and I/O results to them as a real server does.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use skylark_bridge::Bridge;
use skylark_broker::Broker;
use skylark_client_core::{Client, ClientConfig, ConsumerId};
use skylark_core::config::{self, BrokerConfig, FlushMode, RaftConfig};
use skylark_core::ids::{Call, ConnAddrs, ConnId, LinkId, LogPos, RequestId};
use skylark_core::machine::{Admission, Machine as _};
use skylark_core::output::Resync;
use skylark_core::record::{self, ScanResult};
use skylark_core::retention::RetentionPolicy;
use skylark_core::time::{Instant, Now, Unix};
use skylark_core::topic_attributes::{Retention, TopicPolicy};
use skylark_core::wire::body::tables::GroupOffsets;
use skylark_core::wire::body::{OffsetTable, RaftMeta, TopicConfigTable};
use skylark_core::wire::ha::ReplicationFrame;
use skylark_core::wire::request::Request;
use skylark_core::wire::response::Response;
use skylark_core::wire::types::TopicConfig;
use skylark_file_store::{self as store, FileStore, LogReader, OpenedStore, Options, fs};
use skylark_namesrv::NameServer;
use skylark_store::{SavedTables, StoreCompletion, Table};

use crate::disk::SimFs;
use crate::edge::EdgeNode;
use crate::light::{self, LightClient};
use crate::plan::{ClusterConfig, Plan};
use crate::pop_consumer::PopConsumer;
use crate::random::Random;
use crate::workload::{group_name, topic_name};

/// Path of the store directory on a broker's disk.
pub const STORE: &str = "store";
/// The port of every server, for clients and for replication.
const PORT: u16 = 10911;
/// Wall-clock time at the start of a simulation, in ms since the Unix epoch.
pub const EPOCH: i64 = 1_700_000_000_000;

/// The state machine that runs on a node.
pub enum Machine {
    NameServer(Box<NameServer>),
    Broker(Box<Broker<LogReader<SimFs>>>, FileStore<SimFs>),
    Client(Box<Client>),
    PopConsumer(Box<PopConsumer>),
    LightClient(Box<LightClient>),
    Bridge(Box<Bridge>),
}

/// The role of a node in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A NameServer, or a broker that starts as a master or as the first member of its Raft group.
    Server,
    Producer,
    Consumer {
        group: usize,
    },
    /// A pop consumer.
    PopConsumer {
        group: usize,
    },
    /// A slave that replicates from the master at node `of`.
    Slave {
        of: usize,
    },
    /// Member `id` of the Raft group whose first member is node `of`.
    Member {
        of: usize,
        id: u64,
    },
    /// One of the nodes of the edge with index `edge`.
    Edge {
        edge: usize,
        part: EdgeNode,
    },
    /// Sends to light queues and reads them.
    LightClient,
    /// Reads every topic at the end of the run, for the oracle's final check.
    Auditor,
}

/// A simulated host: a state machine, a disk and a clock.
pub struct Node {
    pub machine: Option<Machine>,
    pub role: Role,
    pub disk: SimFs,
    /// The third byte of the host's IP address. It changes each time the host moves.
    pub subnet: u8,
    /// Incremented each time the process ends. Events for an earlier incarnation are dropped.
    pub incarnation: u64,
    /// Start time of the process, in microseconds.
    pub started_at: u64,
    /// Wall-clock skew, in ms.
    pub skew: i64,
    /// Total amount by which the wall clock was set back, in ms.
    pub set_back_ms: i64,
    /// The process is paused until this time, in microseconds.
    pub paused_until: u64,
    /// Whether the node is down because of a power failure.
    pub powered_off: bool,
    /// Whether the power has failed since the node last opened its store.
    pub has_lost_power: bool,
    /// The incarnation of a master with the default role that has reported a slave in sync.
    pub in_sync_incarnation: Option<u64>,
    /// Whether the simulator has ever destroyed the end of this Raft node's log.
    pub has_lost_log: bool,
    /// Selects the kind of crash that `SimFs::crash_at` has scheduled: `true` for a power failure, and `false` for a
    /// process kill.
    pub crash_cuts_power: bool,
    /// Multiplier for the disk latency.
    pub disk_slowdown: u64,
    /// Time of the scheduled timer event, in microseconds, or `u64::MAX` if there is none.
    pub timer_at: u64,
    /// Set during a graceful shutdown: the time at which the node restarts, in microseconds.
    pub stopping: Option<u64>,
    /// The log truncation or reset to apply at the next start.
    pub resync: Option<Resync>,
    /// Every log write ends with a trailer that records how far the log was flushed at that time. This holds the values
    /// from two trailers: that of the latest write, and that of the latest write that has been flushed.
    pub trailer_offsets: (u64, u64),
    /// Whether a request to remove this node from its Raft group is pending.
    pub removing: bool,
    /// Whether the operator has retired this broker or not added it yet. Without edges, it runs again for the final
    /// check.
    pub is_retired: bool,
    pub backup: Option<SimFs>,
    /// The offsets that were on disk when each topic or group was last deleted.
    pub offsets_at_deletion: BTreeMap<String, OffsetTable>,
    /// Highest commit log offset that any earlier incarnation of this node flushed.
    pub flushed: u64,
    /// Whether a byte of the log was corrupted. The corruption may still be undetected.
    pub corrupted: bool,
    /// Number of messages delivered to this consumer, or acked to this producer.
    pub messages: u64,
    /// A client's consumers and their topics.
    pub consumers: Vec<(ConsumerId, u64)>,
    pub random: Random,
    /// The broker's state at the end of its previous incarnation. Recorded only in the Lab.
    pub final_status: Option<BrokerStatus>,
}

/// A broker's role and log positions.
pub struct BrokerStatus {
    pub log: skylark_broker::Status,
    pub raft: Option<skylark_broker::RaftStatus>,
}

impl Node {
    /// Creates a node that has not been started.
    pub fn new(plan: &Plan, id: usize, role: Role) -> Self {
        let mut random = Random::salted(plan.seed, "node", id as u64);
        let max_skew = if plan.cluster.ntp == 1 { 50 } else { 10_000 };
        Self {
            machine: None,
            role,
            disk: SimFs::new(plan.seed ^ (id as u64) << 32),
            subnet: 0,
            incarnation: 0,
            started_at: 0,
            skew: random.below(2 * max_skew) as i64 - max_skew as i64,
            set_back_ms: 0,
            paused_until: 0,
            powered_off: false,
            has_lost_power: false,
            in_sync_incarnation: None,
            has_lost_log: false,
            crash_cuts_power: false,
            disk_slowdown: 1,
            timer_at: u64::MAX,
            stopping: None,
            resync: None,
            trailer_offsets: (0, 0),
            removing: false,
            is_retired: false,
            backup: None,
            offsets_at_deletion: BTreeMap::new(),
            flushed: 0,
            corrupted: false,
            messages: 0,
            consumers: Vec::new(),
            random,
            final_status: None,
        }
    }

    /// Returns the state of the broker that runs on this node, if one does.
    pub fn broker_status(&self) -> Option<BrokerStatus> {
        let Some(Machine::Broker(broker, _)) = &self.machine else { return None };
        Some(BrokerStatus { log: broker.status(), raft: broker.raft_status() })
    }

    /// Returns the node's monotonic and wall clocks at `time`, which is the simulation time in microseconds.
    pub fn now(&self, time: u64) -> Now {
        Now { mono: Instant(time - self.started_at), wall: self.wall(time) }
    }

    /// Returns the node's wall clock at `time`, which is the simulation time in microseconds.
    pub fn wall(&self, time: u64) -> Unix {
        Unix(EPOCH + (time / 1000) as i64 + self.skew)
    }
}

/// Returns the address of `node` while it is in `subnet`.
pub fn address(node: usize, subnet: u8) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::new(10, 0, subnet, node as u8 + 1), PORT))
}

/// Returns the `host:port` of `node` with a host name, which always resolves to the node's current address.
pub fn named_address(node: usize) -> String {
    format!("node-{node}:{PORT}")
}

/// Returns the `host:port` by which the configuration of other nodes refers to `node`.
fn configured_address(cluster: &ClusterConfig, node: usize) -> String {
    if cluster.hostnames == 1 { named_address(node) } else { address(node, 0).to_string() }
}

/// Returns the node that has or had the IP address in `address`.
pub fn from_address(address: &str) -> Option<usize> {
    let SocketAddr::V4(address) = address.parse().ok()? else { return None };
    usize::from(address.ip().octets()[3]).checked_sub(1)
}

/// Returns the node id of a broker's replica (a slave or a Raft node). `of` is the node id of the broker, and `id` is
/// the replica number. Replica 0 is the broker itself.
pub fn member(cluster: &ClusterConfig, of: usize, id: u64) -> usize {
    let first = cluster.namesrvs + cluster.brokers + cluster.producers + cluster.consumers + cluster.poppers;
    let broker = of as u64 - cluster.namesrvs;
    if id == 0 { of } else { (first + broker * cluster.extra_replicas() + id - 1) as usize }
}

pub fn broker_name(node: usize) -> String {
    format!("broker-{node}")
}

/// Parses the node id from a broker name, such as 3 from `broker-3`. Returns `usize::MAX` for any other name.
pub fn broker_of(name: &str) -> usize {
    name.strip_prefix("broker-").and_then(|n| n.parse().ok()).unwrap_or(usize::MAX)
}

/// Returns the addresses of the NameServers, excluding those of edges.
pub fn namesrvs(cluster: &ClusterConfig) -> Vec<String> {
    (0..cluster.namesrvs as usize).map(|node| configured_address(cluster, node)).collect()
}

/// Opens a broker's store with the native store code, and loads its tables.
pub fn open(cluster: &ClusterConfig, role: Role, disk: &SimFs) -> Result<(OpenedStore<SimFs>, SavedTables), String> {
    let is_edge = matches!(role, Role::Edge { .. });
    let options = Options {
        segment_size: Some(cluster.segment << 10),
        index: Some(skylark_store::index::IndexLayout { slots: 997, entries: 5000 }),
        zero_fill: if is_edge { cluster.edge_sync == 1 } else { cluster.sync == 1 },
        raft: Some(cluster.members > 0 && !is_edge),
        delay_levels: skylark_core::record::DelayLevels::default(),
    };
    let opened_store = store::open(disk.clone(), Path::new(STORE), options, |_| ()).map_err(|e| e.to_string())?;
    let mut tables = SavedTables::default();
    for table in Table::BROKER_TABLES.iter().copied() {
        let mut parsed = false;
        let parse = |bytes: &[u8]| {
            parsed = tables.read(table, bytes).is_ok();
            parsed
        };
        let problem = opened_store.backend.table(table, parse).map_err(|e| e.to_string())?;
        if let Some(problem) = problem.filter(|_| !parsed) {
            return Err(problem);
        }
    }
    Ok((opened_store, tables))
}

/// Returns the valid records of each non-empty commit log segment, by file name.
pub fn log_segments(disk: &SimFs) -> BTreeMap<String, Vec<u8>> {
    let log = Path::new(STORE).join("commitlog");
    let mut segments = BTreeMap::new();
    for entry in fs::list(disk, &log).unwrap_or_default() {
        let mut bytes = fs::read(disk, &log.join(&entry.name)).unwrap_or_default();
        let mut at = 0;
        let segment_start = entry.name.parse::<u64>().unwrap_or_default();
        while let ScanResult::Record(record) = record::scan(&bytes[at..], LogPos(segment_start + at as u64)) {
            at += record.size();
        }
        bytes.truncate(at);
        if at > 0 {
            segments.insert(entry.name, bytes);
        }
    }
    segments
}

/// Returns whether the Raft node that owns `disk` knows its group's members and has synchronized its topics and
/// consumer offsets. Reads both facts from `config/replica.json`.
pub fn has_tables(disk: &SimFs) -> bool {
    raft_meta(disk).is_some_and(|table| !table.lacks_tables && !table.members.is_empty())
}

/// Reads `config/replica.json` from the disk of a Raft node.
pub fn raft_meta(disk: &SimFs) -> Option<RaftMeta> {
    RaftMeta::decode(&fs::read(disk, &Path::new(STORE).join(Table::Replica.name())).ok()?).ok()
}

/// Returns the names of the topics in `0..topics` that exist in a broker's store.
pub fn topics(disk: &SimFs, topics: u64) -> Vec<String> {
    let table = fs::read(disk, &Path::new(STORE).join(Table::Topics.name())).unwrap_or_default();
    let text = String::from_utf8_lossy(&table);
    (0..topics).map(topic_name).filter(|topic| text.contains(&format!("\"{topic}\""))).collect()
}

/// Returns the consumer offset table in a broker's store.
pub fn offset_table(disk: &SimFs) -> OffsetTable {
    let table = fs::read(disk, &Path::new(STORE).join(Table::ConsumerOffsets.name())).unwrap_or_default();
    OffsetTable::decode(&table).unwrap_or_default()
}

/// The `reserve.time` of a topic that keeps its messages forever.
pub const FOREVER: &str = "2147483647";

/// Returns the saved retention of each topic.
pub fn retentions(disk: &SimFs) -> BTreeMap<String, Retention> {
    // A kill between the two renames of a save leaves only the previous version, which the broker then reads.
    let read = |suffix| disk.content(&format!("{STORE}/{}{suffix}", Table::Topics.name()));
    let table = read("").or_else(|| read(".bak")).unwrap_or_default();
    let topics = TopicConfigTable::decode(&table).unwrap_or_default().topics.into_iter();
    topics.map(|topic| (topic.name, TopicPolicy::of(&topic.attributes).retention())).collect()
}

/// Returns the stored offsets of the consumer groups in `0..groups`, by group, topic and queue.
pub fn group_offsets(disk: &SimFs, groups: u64) -> BTreeMap<(String, String, i32), i64> {
    let groups: Vec<String> = (0..groups as usize).map(group_name).collect();
    let entries = offset_table(disk).entries.into_iter().filter(|entry| groups.contains(&entry.group));
    let queues = entries.flat_map(|GroupOffsets { topic, group, queues }| {
        queues.into_iter().map(move |(queue, offset)| ((group.clone(), topic.clone(), queue), offset))
    });
    queues.collect()
}

/// Returns the configuration of the broker on `node`, whose host has `address`.
pub fn broker_config(cluster: &ClusterConfig, node: usize, role: Role, address: SocketAddr) -> BrokerConfig {
    let (of, role, id) = match role {
        Role::Slave { of } => (of, config::Role::Slave, 1),
        Role::Member { of, id } => (of, config::Role::AsyncMaster, id),
        _ if cluster.in_sync > 1 => (node, config::Role::SyncMaster, 0),
        _ if cluster.in_sync == 0 && cluster.slaves > 0 => (node, config::Role::AsyncMaster, 0),
        _ => (node, config::Role::default(), 0),
    };
    let raft = RaftConfig {
        enabled: cluster.members > 0,
        group: broker_name(of),
        id: id + 1,
        members: (0..cluster.members)
            .map(|id| (id + 1, configured_address(cluster, member(cluster, of, id))))
            .collect(),
        // Retain few Raft entries, so that lagging nodes often have to catch up by fetching commit log data instead.
        retained_entries: 20,
        fragment_bytes: if cluster.large_fragments == 1 { RaftConfig::default().fragment_bytes } else { 4 << 10 },
        ..RaftConfig::default()
    };
    // The default differs in wasm, but the Lab simulates native servers (SIM-1).
    let mut retention = RetentionPolicy { expires: true, ..RetentionPolicy::default() };
    if cluster.min_open > 0 {
        retention.min_open_ms = cluster.min_open as i64 * 1000;
    }
    BrokerConfig {
        name: broker_name(of),
        retention,
        role,
        id: id as i64,
        raft,
        slaves: config::HostPattern::parse("0.0.0.0/0").filter(|_| cluster.slaves > 0).into_iter().collect(),
        host: if cluster.wildcard == 1 { (Ipv4Addr::UNSPECIFIED, PORT).into() } else { address },
        namesrvs: namesrvs(cluster),
        flush: if cluster.sync == 1 { FlushMode::Sync } else { FlushMode::Async },
        flush_interval: cluster.flush,
        // With Raft, a send must stay pending on the old leader long enough for the group to elect a new one.
        sync_flush_timeout: if cluster.members > 0 { 5000 } else { 1000 },
        // In a Raft group, save consumer offsets often. This helps the simulation catch a leader that saves an offset
        // before Raft has committed the messages below it.
        offset_interval: if cluster.members > 0 { 500 } else { 5000 },
        in_sync_replicas: cluster.in_sync.max(1) as usize,
        default_topic_queues: cluster.queues as i32,
        transaction_timeout: 1000,
        transaction_check_interval: 3000,
        transaction_check_max: 5,
        ..BrokerConfig::default()
    }
}

/// Returns the settings of a topic without attributes.
pub fn topic_config(name: String, queues: i32, perm: i32) -> TopicConfig {
    let attributes = Vec::new();
    let filter_type = "SINGLE_TAG".into();
    TopicConfig {
        name,
        read_queues: queues,
        write_queues: queues,
        perm,
        attributes,
        sys_flag: 0,
        order: false,
        filter_type,
    }
}

/// Creates a client whose id is unique to this node and incarnation.
pub fn client(
    cluster: &ClusterConfig,
    namesrvs: Vec<String>,
    node: usize,
    incarnation: u64,
    seed: u64,
    now: Now,
) -> Client {
    let mut config = ClientConfig::new(namesrvs, format!("client-{node}-{incarnation}"));
    config.send_retries = cluster.retries as u32;
    config.pid = node as u16 + 1;
    Client::new(config, seed, now).expect("the client configuration is valid")
}

/// Evaluates an expression for whichever state machine a node runs.
macro_rules! any {
    ($machine:expr, $it:ident => $do:expr) => {
        match $machine {
            Machine::NameServer($it) => $do,
            Machine::Broker($it, _) => $do,
            Machine::Client($it) => $do,
            Machine::PopConsumer($it) => $do,
            Machine::Bridge($it) => $do,
            Machine::LightClient($it) if light::IS_AVAILABLE => $do,
            Machine::LightClient(_) => unreachable!("this build has no light client"),
        }
    };
}

impl Machine {
    pub fn connected(&mut self, now: Now, conn: ConnId, addrs: ConnAddrs) {
        any!(self, it => it.handle_connected(now, conn, addrs));
    }

    pub fn linked(&mut self, now: Now, link: LinkId, conn: ConnId, addrs: ConnAddrs) {
        any!(self, it => it.handle_linked(now, link, conn, addrs));
    }

    pub fn link_failed(&mut self, now: Now, link: LinkId, reason: &str) {
        any!(self, it => it.handle_link_failed(now, link, reason));
    }

    pub fn transfer(&mut self, now: Now, conn: ConnId) {
        any!(self, it => it.handle_transfer(now, conn));
    }

    pub fn closed(&mut self, now: Now, conn: ConnId) {
        any!(self, it => it.handle_closed(now, conn));
    }

    /// Passes a request to the state machine. Returns `false` if the state machine applies backpressure.
    pub fn request(&mut self, now: Now, call: Call, request: Request<'_>) -> bool {
        any!(self, it => it.handle_request(now, call, request) == Admission::Accepted)
    }

    pub fn response(&mut self, now: Now, conn: ConnId, id: RequestId, response: &Response<'_>) {
        any!(self, it => it.handle_response(now, conn, id, response));
    }

    /// Passes a replication frame to the state machine. Returns `false` if the state machine applies backpressure.
    pub fn replication(&mut self, now: Now, conn: ConnId, frame: ReplicationFrame<'_>) -> bool {
        any!(self, it => it.handle_replication(now, conn, frame) == Admission::Accepted)
    }

    pub fn store_completion(&mut self, now: Now, completion: StoreCompletion) {
        any!(self, it => it.handle_store_completion(now, completion));
    }

    pub fn timeout(&mut self, now: Now) {
        any!(self, it => it.handle_timeout(now));
    }

    pub fn stop(&mut self, now: Now) {
        any!(self, it => it.handle_stop(now));
    }

    pub fn is_stopped(&self) -> bool {
        any!(self, it => it.is_stopped())
    }

    pub fn deadline(&self) -> Option<Instant> {
        any!(self, it => it.poll_timeout())
    }
}
