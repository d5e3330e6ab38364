//! Broker configuration. Settings that Apache RocketMQ also has use its names and, unless noted, its defaults.
//! [`SETTINGS`] maps setting keys to these fields.

mod host_pattern;
pub mod raft;
mod settings;
pub mod shared;

use core::net::{IpAddr, Ipv4Addr, SocketAddr};

pub use self::host_pattern::HostPattern;
pub use self::settings::SETTINGS;
use crate::auth::AuthConfig;
use crate::prelude::*;
use crate::record::DelayLevels;
use crate::retention::RetentionPolicy;
use crate::settings::{TlsClient, TlsServer};
use crate::wire::codes::Code;
use crate::wire::reply::Refusal;

/// A segment's size is a multiple of this many bytes. It also exceeds the size of a record without its body.
const SEGMENT_UNIT: u64 = 64 << 10;

/// Upper limit for the `popInflightMessageThreshold` setting. It ensures that a queue's unacknowledged messages fit in
/// the consumer offsets file, even though one pop can exceed the threshold by a batch.
pub const MAX_IN_FLIGHT_PER_QUEUE: i64 = 100_000;

/// The durability that a message must reach before its send is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FlushMode {
    /// Acknowledge after the write. The message survives a process crash but not a power failure (DUR-1).
    Async,
    /// Acknowledge after the flush. The message survives a power failure.
    #[default]
    Sync,
}

/// A broker's role among the brokers that share its name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// A master that waits for a slave while one is in sync, and otherwise acknowledges sends alone.
    #[default]
    SemiSyncMaster,
    /// A master that acknowledges sends without waiting for slaves.
    AsyncMaster,
    /// A master that acknowledges a send once enough slaves have the message.
    SyncMaster,
    /// A read-only replica of the master's log.
    Slave,
}

/// Configuration of the Raft group in which brokers elect their master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftConfig {
    /// Whether Raft is enabled. Apache RocketMQ setting: `enableDLegerCommitLog`.
    pub enabled: bool,
    /// Name of the Raft group. Apache RocketMQ setting: `dLegerGroup`.
    pub group: String,
    /// This node's id, or 0 if unset. Apache RocketMQ setting: `dLegerSelfId`, where `n0` is id 1.
    pub id: u64,
    /// Id and Raft address of every node. Apache RocketMQ setting: `dLegerPeers`.
    pub members: Vec<(u64, String)>,
    /// Whether the store has a standalone broker's tables. The node then founds the group even if its log is empty,
    /// because another leader would replace those tables. Only the driver sets this.
    pub has_standalone_tables: bool,
    /// The ID of the group that a restore has taken this node out of, or 0. Only the driver sets this.
    pub former_group_id: u64,
    /// Number of committed Raft entries retained in memory. A node that needs older entries catches up by copying the
    /// leader's CommitLog bytes.
    pub retained_entries: usize,
    /// Minimum time without contact with the leader before a follower starts an election, in ms.
    pub election_timeout_ms: i64,
    /// Maximum size of one data frame to a peer, in bytes. Larger messages are sent as several fragments.
    pub fragment_bytes: usize,
    /// Secret random bytes from the driver. The node derives a key from them if the group has none yet.
    pub key_material: crate::wire::body::LogKey,
}

impl Default for RaftConfig {
    fn default() -> Self {
        Self {
            enabled: false,
            group: String::new(),
            id: 0,
            members: Vec::new(),
            has_standalone_tables: false,
            former_group_id: 0,
            retained_entries: 1 << 14,
            election_timeout_ms: 1000,
            fragment_bytes: 128 << 10,
            key_material: crate::wire::body::LogKey::default(),
        }
    }
}

/// A rate limit. A value of 0 means unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    /// Messages per second.
    pub messages: u64,
    /// Bytes per second.
    pub bytes: u64,
}

impl Quota {
    pub fn is_unlimited(self) -> bool {
        self.messages == 0 && self.bytes == 0
    }
}

/// Makes some topics owed to a consumer group before its first commit, and despite any retention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hold {
    pub group: String,
    /// Topic names; `parent/name` stands for one lite topic.
    pub topics: Vec<String>,
}

/// The broker's behavior when the log or the disk is full of owed messages or history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WhenLogFull {
    /// Refuse new messages.
    #[default]
    Refuse,
    /// Delete the oldest messages, and report them as lost.
    DropOldest,
}

impl WhenLogFull {
    /// Parses `refuse` or `dropOldest`. `keepHistory` is another name of `refuse`. The error lists the valid values.
    pub fn parse(text: &str) -> Result<Self, String> {
        match &*text.to_ascii_lowercase() {
            "refuse" | "keephistory" => Ok(Self::Refuse),
            "dropoldest" => Ok(Self::DropOldest),
            _ => Err("refuse or dropOldest".into()),
        }
    }

    /// Returns the value as it is written in settings.
    pub fn name(self) -> &'static str {
        match self {
            Self::Refuse => "refuse",
            Self::DropOldest => "dropOldest",
        }
    }
}

/// Settings of one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerConfig {
    /// Name shared by a master and its slaves. Apache RocketMQ setting: `brokerName`. Default: `broker-a`.
    pub name: String,
    /// Cluster name. Apache RocketMQ setting: `brokerClusterName`. Default: `DefaultCluster`.
    pub cluster: String,
    /// Broker id; 0 for the master. Apache RocketMQ setting: `brokerId`.
    pub id: i64,
    /// Apache RocketMQ setting: `brokerRole`. Default: [`Role::SemiSyncMaster`].
    pub role: Role,
    /// The end of a slave's log at which the operator has confirmed its promotion. Default: none.
    pub promote_at: Option<u64>,
    /// Hosts that may replicate the log, in addition to the Raft peers. The replication port is closed if there
    /// are neither.
    pub slaves: Vec<HostPattern>,
    /// Whether the replication port admits peers without credentials although authentication is enabled.
    pub admits_unauthenticated_replicas: bool,
    /// Replication port. In the settings, 0 means `listen_port + 1`; on a running broker, 0 means that the port is
    /// closed. Apache RocketMQ setting: `haListenPort`.
    pub ha_port: u16,
    /// Number of replicas, including the master, that must have a message before a [`Role::SyncMaster`] acknowledges
    /// it. Apache RocketMQ setting: `inSyncReplicas` (default 1, which waits for no slave). Default: 2.
    pub in_sync_replicas: usize,
    /// Time that a send waits for replication before it returns `FLUSH_SLAVE_TIMEOUT`, in ms. Apache RocketMQ setting: `slaveTimeout`.
    /// Default: 3000.
    pub slave_timeout: u64,
    /// Replication lag, in bytes, at which a slave no longer counts as in sync. Apache RocketMQ setting: `haMaxGapNotInSync`. Default:
    /// 256 MiB.
    pub max_gap: u64,
    /// Whether slaves serve reads and the master redirects lagging consumers to them. Apache RocketMQ setting: `slaveReadEnable`
    /// (default false). Default: true.
    pub slave_read: bool,
    /// Whether the broker exchanges the catalog with its NameServers. The native driver sets this.
    pub follows_catalog: bool,
    /// Whether the driver runs the broker's fence checks. The native driver sets this if it can reach the other brokers.
    pub checks_fences: bool,
    /// Whether the broker is the preferred owner of a new catalog.
    pub creates_catalog: bool,
    /// Whether an imported store may replace the one that the cluster knows under this broker's name.
    pub takes_over: bool,
    /// The broker address that is written into records and message ids: the advertised address if it is an IP address,
    /// otherwise the first bound address.
    pub host: SocketAddr,
    /// IP address that the driver listens on. Apache RocketMQ setting: `bindAddress`. Default: `127.0.0.1`.
    pub listen_ip: IpAddr,
    /// Port that the broker listens on. Apache RocketMQ setting: `listenPort`. Default: 10911.
    pub listen_port: u16,
    /// Whether the broker must also listen on `listen_port - 2`. Setting: `enableVipPort`. Default: `false`.
    pub vip_port: bool,
    /// The `host:port` registered with NameServers. If `None`, the broker registers the bound address or, for a
    /// wildcard address, the local address of each NameServer connection. Apache RocketMQ setting: `brokerIP1`.
    pub advertise: Option<String>,
    /// NameServer addresses as `host:port`. May be empty. Apache RocketMQ setting: `namesrvAddr`.
    pub namesrvs: Vec<String>,
    pub raft: RaftConfig,
    /// The hosts of `skylark up --peers`, from which the driver derives other settings. Setting: `peers`.
    pub peers: String,
    /// The NameServers of the cluster to which `peers` adds a group. Setting: `join`.
    pub join: String,
    /// The keys of the settings that the user has set at startup, even to their defaults.
    pub explicit_keys: Vec<&'static str>,
    /// Store directory, used by the driver. Apache RocketMQ setting: `storePathRootDir`. Default: `./data`.
    pub store_dir: String,
    /// The plug-in with which Apache's broker ran the store. It only causes warnings. Apache RocketMQ setting:
    /// `messageStorePlugIn`. Default: empty.
    pub store_plugin: String,
    /// Log segment size in bytes. If `None`, the existing store's size or the driver's default applies. Apache:
    /// `mappedFileSizeCommitLog`.
    pub segment_size: Option<u64>,
    /// Apache RocketMQ setting: `flushDiskType`. Default: [`FlushMode::Sync`].
    pub flush: FlushMode,
    /// Whether the first send to an unknown topic creates it. Apache RocketMQ setting: `autoCreateTopicEnable`. Default: true.
    pub auto_create_topic: bool,
    /// Maximum number of queues of an automatically created topic. Apache RocketMQ setting: `defaultTopicQueueNums`. Default: 8.
    pub default_topic_queues: i32,
    /// Permission bits of the broker: 4 allows reads, and 2 allows writes. As in Apache RocketMQ, the broker itself
    /// enforces the write bit only for ordered topics. Apache RocketMQ setting: `brokerPermission`. Default: 6.
    pub permission: i32,
    /// Whether a retired broker registers and serves reads. Default: false.
    pub read_retired: bool,
    /// Whether clients may trace new messages. Apache RocketMQ setting: `traceOn`. Default: `true`.
    pub trace_on: bool,
    /// Maximum number of topics. Default: 50,000, so that a NameServer registration fits in one frame.
    pub max_topics: usize,
    /// Maximum number of light queues, including lite topics. Default: 2,000,000.
    pub max_light_queues: usize,
    /// Maximum number of durable lanes, which bridges use. Default: 100,000.
    pub max_durable_lanes: usize,
    /// Maximum number of transient lanes, which outboxes use. Default: 500,000.
    pub max_transient_lanes: usize,
    /// Maximum number of lanes of each kind that one ACL user owns. Default: 25,000.
    pub max_user_lanes: usize,
    /// Maximum number of lanes of each kind that one token subject owns. Default: 1,024.
    pub max_subject_lanes: usize,
    /// Days without a client's write after which a durable lane is no longer kept past retention. Default: 400.
    pub lane_expiration_days: u32,
    /// Maximum number of edges that the broker lists. Default: 10,000.
    pub max_edges: usize,
    /// Maximum number of edges of one token subject. Default: 16.
    pub max_subject_edges: usize,
    /// Age of its oldest unsent message from which an edge is behind, in ms. Default: 60,000.
    pub edge_behind_ms: u64,
    /// Time for which the broker recognizes a repeated idempotent send, in ms. Default: 120,000.
    pub dedup_window_ms: u64,
    /// Apache RocketMQ setting: `enableLmq`. Together with `multi_dispatch`, lets producers name light queues in the
    /// property `INNER_MULTI_DISPATCH`. Default: false.
    pub lmq: bool,
    /// Apache RocketMQ setting: `enableMultiDispatch`. See `lmq`. Default: false.
    pub multi_dispatch: bool,
    /// Whether `max_lmq` is enforced. Apache RocketMQ setting: `enableLmqQuota`. Default: false.
    pub lmq_quota: bool,
    /// A second limit on the number of light queues. Apache RocketMQ setting: `maxLmqConsumeQueueNum`. Default: 20,000.
    pub max_lmq: usize,
    /// Whether a consumer group is created on first use. Apache RocketMQ setting: `autoCreateSubscriptionGroup`. Default: true.
    pub auto_create_group: bool,
    /// Whether consumers may use SQL92 filters. Apache RocketMQ setting: `enablePropertyFilter` (default false). Default: true.
    pub property_filter: bool,
    /// Whether lite pull consumers are served. Apache RocketMQ setting: `litePullMessageEnable`. Default: true.
    pub lite_pull: bool,
    /// Maximum number of consumer groups. Default: 20,000.
    pub max_groups: usize,
    /// Maximum number of stored consumer offsets, one per consumer group and queue. Default: 1,000,000.
    pub max_offsets: usize,
    /// Maximum number of consumer offsets in light queues, one per consumer group and queue. Default: 200,000.
    pub max_lite_offsets: usize,
    /// Maximum number of subscriptions to lite topics and, separately, of clients in lite groups. Apache RocketMQ
    /// setting: `maxLiteSubscriptionCount`. Default: 100,000.
    pub max_lite_subscriptions: usize,
    /// Maximum number of queue locks across all consumer groups. Default: 100,000.
    pub max_locks: usize,
    /// Whether `max_in_flight_per_queue` is enforced. Apache RocketMQ setting: `enablePopMessageThreshold`. Default: false.
    pub limit_in_flight: bool,
    /// Maximum number of popped but unacknowledged messages per consumer group and queue. At the limit, the group
    /// receives no more messages from that queue. If `limit_in_flight` is false, a fixed limit of 100,000 applies
    /// instead. Apache RocketMQ setting: `popInflightMessageThreshold`. Default: 10,000.
    pub max_in_flight_per_queue: usize,
    /// Maximum number of popped but unacknowledged messages across all consumer groups and queues. Default: 1,000,000.
    pub max_in_flight: usize,
    /// Whether a greater priority is more urgent. Apache RocketMQ setting: `priorityOrderAsc`. Default: true.
    pub priority_ascending: bool,
    /// Percentage of pops from a priority topic that read retries first. Apache RocketMQ setting:
    /// `popFromRetryProbabilityForPriority`. Default: 0.
    pub priority_retry_percent: u32,
    /// Whether a pop retry keeps its queue id, and so its priority. Apache RocketMQ setting: `useSeparateRetryQueue`.
    /// Default: false.
    pub separate_retry_queues: bool,
    /// Memory limit in bytes for the client state that heartbeats register. Default: 64 MiB.
    pub max_client_bytes: usize,
    /// Send rate limit per topic. Excess sends are refused with a retry delay. Default: unlimited.
    pub topic_quota: Quota,
    /// Maximum bytes of the log that one topic may occupy; 0 means unlimited. At the limit, sends are refused until
    /// retention deletes messages.
    pub max_topic_bytes: u64,
    /// Rate limit per connection, applied separately to sends and pulls. Default: unlimited.
    pub client_quota: Quota,
    /// The rate limit for one token subject, applied separately to its sends and its reads.
    pub subject_quota: Quota,
    /// Percentage of the limits on light queues, topics and groups that a token subject may create in a day; 0 for all.
    pub subject_lite_percent: usize,
    /// Maximum body size of a token holder's send, or 0 for `max_message_size`.
    pub subject_max_size: usize,
    /// Maximum message body size in bytes. Apache RocketMQ setting: `maxMessageSize`. Default: 4 MiB.
    pub max_message_size: usize,
    /// Time that a send waits for its flush before it returns `FLUSH_DISK_TIMEOUT`, in ms. Apache RocketMQ setting: `syncFlushTimeout`.
    /// Default: 5000.
    pub sync_flush_timeout: u64,
    /// Interval between flushes in async mode, in ms. Apache RocketMQ setting: `flushIntervalCommitLog`. Default: 500.
    pub flush_interval: u64,
    /// Interval between saves of consumer offsets, in ms. Apache RocketMQ setting: `flushConsumerOffsetInterval`. Default: 5000.
    pub offset_interval: u64,
    /// Whether the store is a browser's. Such a broker often ends without warning, has no other copy of its messages,
    /// and can find out whether a client's page is still loaded. Only the driver sets this.
    pub in_browser: bool,
    /// Whether the broker runs in its application's process, so that a job can crash it.
    pub is_embedded: bool,
    /// Maximum message bytes in one pull response. Apache RocketMQ setting: `maxTransferBytesOnMessageInMemory`. Default: 256 KiB.
    pub max_transfer_bytes: usize,
    /// Maximum number of messages in one pull response. Apache RocketMQ setting: `maxTransferCountOnMessageInMemory` (default 32).
    /// Default: 256, because consumers read small messages faster in larger responses.
    pub max_transfer_count: usize,
    /// Distance from the end of the log, in bytes, within which a message counts as recent. Default: 4 GiB.
    ///
    /// A new consumer group starts at a queue's first message if that message is recent. Apache's broker instead checks
    /// whether the message is in memory. A consumer that pulls older messages may be redirected to a slave.
    pub hot_bytes: u64,
    /// The delay of each delay level. Must match the levels that the store was opened with. Apache:
    /// `messageDelayLevel`.
    pub delay_levels: DelayLevels,
    /// Maximum delay of a timer message, in seconds. Apache RocketMQ setting: `timerMaxDelaySec`. Default: 3 days.
    pub timer_max_delay: i64,
    /// Minimum age of a half message before its first transaction check, in ms. Apache RocketMQ setting: `transactionTimeOut`. Default:
    /// 6 s.
    pub transaction_timeout: u64,
    /// Maximum number of transaction checks before a half message is discarded. Apache RocketMQ setting: `transactionCheckMax`. Default:
    /// 15.
    pub transaction_check_max: usize,
    /// Interval between rounds of transaction checks, in ms. Apache RocketMQ setting: `transactionCheckInterval`. Default: 30 s.
    pub transaction_check_interval: u64,
    /// Whether transactional messages are rejected. Apache RocketMQ setting: `rejectTransactionMessage`. Default: false.
    pub reject_transactions: bool,
    /// Whether producers may recall timer messages. Apache RocketMQ setting: `recallMessageEnable` (default false). Default: true.
    pub recall: bool,
    /// Maximum number of suspended pulls and, separately, of suspended pops. Further requests return immediately.
    /// Default: 100,000.
    pub max_held_pulls: usize,
    /// The responses per second to the readers of one queue above which messages are coalesced, or 0 for no limit.
    pub fan_out_rate: u64,
    /// Whether the broker applies offset resets itself, so that consumers learn the new offset from their next pull.
    /// Apache RocketMQ setting: `useServerSideResetOffset`. Default: true.
    pub server_side_reset: bool,
    /// Authentication and authorization. Default: both disabled.
    pub auth: AuthConfig,
    /// Rules for deleting stored messages.
    pub retention: RetentionPolicy,
    /// Maximum size of the log in bytes; 0 means unlimited. The driver must call [`Self::check_log_cap`]. Setting:
    /// `maxLogBytes`.
    pub max_log_bytes: u64,
    /// Whether that limit is a host's default, which evicts no owed message. No setting changes this.
    pub is_log_limit_implied: bool,
    /// Setting: `whenLogFull`. Default: [`WhenLogFull::Refuse`].
    pub when_log_full: WhenLogFull,
    /// The hold of a bridge that runs in the same process. It is not a setting, and it is not stored.
    pub hold: Option<Hold>,
    /// TLS for incoming connections, used by the driver.
    pub tls: TlsServer,
    /// Maximum number of connections, which the driver enforces.
    pub max_connections: usize,
    /// The proxies that may name their clients, used by the driver.
    pub trusted_proxies: crate::auth::TrustedProxies,
    /// The address through which outside clients use the cluster, used by the driver.
    pub front_door: Option<String>,
    /// The address at which the driver accepts those clients.
    pub front_door_listen: Option<SocketAddr>,
    /// TLS for connections to NameServers, used by the driver.
    pub tls_client: TlsClient,
}

impl Default for BrokerConfig {
    fn default() -> Self {
        Self {
            name: "broker-a".into(),
            cluster: "DefaultCluster".into(),
            id: 0,
            role: Role::SemiSyncMaster,
            promote_at: None,
            slaves: Vec::new(),
            admits_unauthenticated_replicas: false,
            ha_port: 0,
            in_sync_replicas: 2,
            slave_timeout: 3000,
            max_gap: 256 << 20,
            slave_read: true,
            follows_catalog: false,
            checks_fences: false,
            creates_catalog: false,
            takes_over: false,
            host: SocketAddr::from((Ipv4Addr::LOCALHOST, 10911)),
            listen_ip: Ipv4Addr::LOCALHOST.into(),
            listen_port: 10911,
            vip_port: false,
            advertise: None,
            namesrvs: Vec::new(),
            raft: RaftConfig::default(),
            peers: String::new(),
            join: String::new(),
            store_dir: "./data".into(),
            store_plugin: String::new(),
            segment_size: None,
            explicit_keys: Vec::new(),
            flush: FlushMode::Sync,
            auto_create_topic: true,
            default_topic_queues: 8,
            permission: 6,
            read_retired: false,
            trace_on: true,
            max_topics: 50_000,
            max_light_queues: 2_000_000,
            max_durable_lanes: 100_000,
            max_transient_lanes: 500_000,
            max_user_lanes: 25_000,
            max_subject_lanes: 1024,
            lane_expiration_days: 400,
            max_edges: 10_000,
            max_subject_edges: 16,
            edge_behind_ms: 60_000,
            dedup_window_ms: 120_000,
            lmq: false,
            multi_dispatch: false,
            lmq_quota: false,
            max_lmq: 20_000,
            auto_create_group: true,
            property_filter: true,
            lite_pull: true,
            max_groups: 20_000,
            max_offsets: 1_000_000,
            max_lite_offsets: 200_000,
            max_lite_subscriptions: 100_000,
            max_locks: 100_000,
            limit_in_flight: false,
            max_in_flight_per_queue: 10_000,
            max_in_flight: 1_000_000,
            priority_ascending: true,
            priority_retry_percent: 0,
            separate_retry_queues: false,
            max_client_bytes: 64 << 20,
            topic_quota: Quota::default(),
            max_topic_bytes: 0,
            client_quota: Quota::default(),
            subject_quota: Quota { messages: 1000, bytes: 1 << 20 },
            subject_lite_percent: 1,
            subject_max_size: 0,
            max_message_size: 4 << 20,
            sync_flush_timeout: 5000,
            flush_interval: 500,
            offset_interval: 5000,
            in_browser: false,
            is_embedded: false,
            max_transfer_bytes: 256 << 10,
            max_transfer_count: 256,
            hot_bytes: 4 << 30,
            delay_levels: DelayLevels::default(),
            timer_max_delay: 259_200,
            transaction_timeout: 6000,
            transaction_check_max: 15,
            transaction_check_interval: 30_000,
            reject_transactions: false,
            recall: true,
            max_held_pulls: 100_000,
            fan_out_rate: 25_000,
            server_side_reset: true,
            auth: AuthConfig::default(),
            retention: RetentionPolicy::default(),
            max_log_bytes: 0,
            is_log_limit_implied: false,
            when_log_full: WhenLogFull::Refuse,
            hold: None,
            tls: TlsServer::default(),
            max_connections: crate::settings::DEFAULT_MAX_CONNECTIONS,
            trusted_proxies: crate::auth::TrustedProxies::default(),
            front_door: None,
            front_door_listen: None,
            tls_client: TlsClient::default(),
        }
    }
}

impl BrokerConfig {
    /// Returns whether the catalog carries users, which needs the inner credentials to seal them.
    pub const fn shares_users(&self) -> bool {
        self.auth.inner.is_some()
    }

    /// Returns the maximum body size of a send, and the name of its setting.
    pub fn size_limit(&self, has_token: bool) -> (usize, &'static str) {
        if has_token && (1..self.max_message_size).contains(&self.subject_max_size) {
            (self.subject_max_size, "subjectMaxMessageSize")
        } else {
            (self.max_message_size, "maxMessageSize")
        }
    }

    /// Returns whether sends are acknowledged only after a flush, which is the case with sync flush and with Raft.
    pub fn acks_after_flush(&self) -> bool {
        self.flush == FlushMode::Sync || self.raft.enabled
    }

    /// Returns the maximum number of light queues.
    pub fn light_queue_limit(&self) -> usize {
        if self.lmq_quota { self.max_lmq.min(self.max_light_queues) } else { self.max_light_queues }
    }

    /// Returns the segment size for a new store, given the driver's `default`.
    ///
    /// Retention deletes whole segments, so a capped log gets segments of at most an eighth of the cap, unless the
    /// largest message needs more.
    pub fn new_segment_size(&self, default: u64) -> u64 {
        let for_message = (self.max_message_size as u64 + SEGMENT_UNIT).next_multiple_of(SEGMENT_UNIT);
        let for_cap = |cap: u64| (1 << (cap / 8).max(1).ilog2()).max(for_message).min(default);
        self.segment_size.unwrap_or(if self.max_log_bytes == 0 { default } else { for_cap(self.max_log_bytes) })
    }

    /// Checks that `maxLogBytes` allows two segments of `segment` bytes: the newest segment, which retention never
    /// deletes, and the next one. `is_new` is whether the store has yet to be created.
    pub fn check_log_cap(&self, segment: u64, is_new: bool) -> Result<(), String> {
        let cap = self.max_log_bytes;
        let min_mib = (2 * segment).div_ceil(1 << 20);
        if cap == 0 || cap >= 2 * segment {
            return Ok(());
        }
        let (segments, alternative) = match self.segment_size {
            _ if !is_new => ("of the existing store", "start with an empty store, which gets smaller segments"),
            Some(_) => ("of the configured size", "lower mappedFileSizeCommitLog"),
            None => ("that fit the largest message", "lower maxMessageSize"),
        };
        Err(format!(
            "maxLogBytes is {cap}, but the log needs space for two segments {segments} ({segment} bytes each); raise maxLogBytes to at least {min_mib} MiB, or {alternative}"
        ))
    }

    /// Returns the client address that this Raft node gives its peers. If the broker listens on all interfaces and
    /// advertises no address, the host is taken from its own entry in `dLegerPeers`.
    pub fn address_for_peers(&self) -> String {
        let own_entry = self.raft.members.iter().find(|(id, _)| *id == self.raft.id);
        match (&self.advertise, own_entry.and_then(|(_, address)| address.rsplit_once(':'))) {
            (Some(address), _) => address.clone(),
            (None, Some((host, _))) if self.host.ip().is_unspecified() => format!("{host}:{}", self.host.port()),
            (None, _) => format!("{}", self.host),
        }
    }

    /// Validates settings that depend on each other and, without Raft, sets a master's broker id to 0. The error names
    /// the setting to change.
    pub fn validate(&mut self) -> Result<(), &'static str> {
        if self.raft.enabled {
            if !self.raft.members.iter().any(|(id, _)| *id == self.raft.id) {
                return Err("Raft requires dLegerPeers to list all nodes, such as \
                            n0-10.0.0.1:40911;n1-10.0.0.2:40911;n2-10.0.0.3:40911, and dLegerSelfId to name one of them, such as n0");
            }
            if self.authenticates_replicas() && self.auth.inner.is_none() && self.raft.members.len() > 1 {
                return Err(
                    "authentication is enabled, but the Raft nodes cannot authenticate each other; set the same \
                            innerClientAuthenticationCredentials on all nodes, or set haAllowUnauthenticated=true",
                );
            }
            return Ok(());
        }
        match self.role {
            // As in Apache RocketMQ, a master has id 0 regardless of `brokerId`.
            Role::SemiSyncMaster | Role::AsyncMaster | Role::SyncMaster => self.id = 0,
            Role::Slave if self.id == 0 => {
                return Err("brokerRole=SLAVE requires a brokerId greater than 0, such as 1");
            }
            Role::Slave if self.namesrvs.is_empty() => {
                return Err(
                    "brokerRole=SLAVE requires namesrvAddr, because a slave finds its master through a NameServer",
                );
            }
            Role::Slave => {}
        }
        Ok(())
    }

    /// Returns whether the replication port refuses peers without credentials (SEC-5).
    pub fn authenticates_replicas(&self) -> bool {
        self.auth.authentication && !self.admits_unauthenticated_replicas
    }
}

/// Returns the refusal for a request that would exceed the configurable limit `setting` (SEC-8, SEC-10).
pub fn limit_reached(resource: &str, max: usize, setting: &str, remedy: &str) -> Refusal {
    let remark = format!("the broker has reached its limit of {max} {resource}; {remedy}, or raise {setting}");
    Refusal::new(Code::SYSTEM_BUSY, remark)
}
