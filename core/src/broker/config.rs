//! What an operator may set, with Apache's names and defaults where Apache has the setting. By name: [`super::settings`].

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::{IpAddr, Ipv4Addr, SocketAddr};

use crate::auth::AuthConfig;
use crate::record::Levels;
use crate::settings::{TlsClient, TlsServer};
use crate::store::retention::Policy;
use crate::wire::codes::Code;
use crate::wire::reply::Refusal;

/// When a send is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FlushMode {
    /// When the medium has taken it: survives the process, not the machine's power (DUR-1).
    #[default]
    Async,
    /// When it is flushed: survives a loss of power.
    Sync,
}

/// What a broker is to others that have its name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// A master, which waits for no slave.
    #[default]
    AsyncMaster,
    /// A master that acknowledges a message when others have it too.
    SyncMaster,
    /// It copies its master's log and serves readers.
    Slave,
}

/// The Raft group that a broker belongs to: one whose members elect their master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftConfig {
    /// Whether it belongs to one. Java: `enableDLegerCommitLog`.
    pub on: bool,
    /// The name that all members share. Java: `dLegerGroup`.
    pub group: String,
    /// Which member it is; 0 for none. Java: `dLegerSelfId`, whose number is one less.
    pub id: u64,
    /// The number of each member and where the others reach it. Java: `dLegerPeers`.
    pub members: Vec<(u64, String)>,
    /// A member that lacks more entries than this gets the log as bytes.
    pub kept: usize,
}

impl Default for RaftConfig {
    fn default() -> Self {
        Self { on: false, group: String::new(), id: 0, members: Vec::new(), kept: 1 << 14 }
    }
}

/// Most messages and bytes a second; 0 is as many as one likes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    /// Messages a second.
    pub messages: u64,
    /// Bytes a second.
    pub bytes: u64,
}

impl Quota {
    /// As many as one likes.
    pub fn is_none(self) -> bool {
        self.messages == 0 && self.bytes == 0
    }
}

/// Settings of one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerConfig {
    /// The name that master and slaves share. Java: `brokerName`. Default: `broker-a`.
    pub name: String,
    /// The cluster. Java: `brokerClusterName`. Default: `DefaultCluster`.
    pub cluster: String,
    /// 0 is the master. Java: `brokerId`.
    pub id: i64,
    /// Java: `brokerRole`. Default: [`Role::AsyncMaster`].
    pub role: Role,
    /// Who may copy the log; the port for slaves is closed while this is empty.
    pub slaves: Vec<IpAddr>,
    /// The port for slaves; 0 is the one behind the broker's own, and, once it runs, none. Java: `haListenPort`.
    pub ha_port: u16,
    /// Of a [`Role::SyncMaster`]: how many brokers have a message when it is acknowledged, this one included. Java:
    /// `inSyncReplicas`, there 1, which waits for nobody. Default: 2.
    pub in_sync_replicas: usize,
    /// How long a send waits for copies before it is answered `FLUSH_SLAVE_TIMEOUT`, ms. Java: `slaveTimeout`. Default: 3000.
    pub slave_timeout: u64,
    /// A slave that is so far behind counts for none, bytes. Java: `haMaxGapNotInSync`. Default: 256 MiB.
    pub max_gap: u64,
    /// Readers that are far behind are sent to a slave, and slaves serve readers. Java: `slaveReadEnable`, there false.
    /// Default: true.
    pub slave_read: bool,
    /// The address that records and message ids carry: the advertised one when it is an address, else the first bound.
    pub host: SocketAddr,
    /// Where the driver listens. Java: `bindAddress`, `listenPort`. Default: `127.0.0.1:10911`.
    pub listen_ip: IpAddr,
    /// Its port.
    pub listen_port: u16,
    /// `host:port` that is registered. `None`: the bound address, or on a wildcard address the local address of
    /// the connection to each NameServer. Java: `brokerIP1`.
    pub advertise: Option<String>,
    /// NameServers, `host:port` each. Java: `namesrvAddr`. May be empty.
    pub namesrvs: Vec<String>,
    /// The Raft group that it belongs to, if it does.
    pub raft: RaftConfig,
    /// The driver's folder. Java: `storePathRootDir`. Default: `./data`.
    pub store_dir: String,
    /// Bytes of a segment of the driver's log; `None`: what the store has, or the driver's choice. Java:
    /// `mappedFileSizeCommitLog`.
    pub segment_size: Option<u64>,
    /// Java: `flushDiskType`. Default: [`FlushMode::Async`].
    pub flush: FlushMode,
    /// Create a topic at its first send. Java: `autoCreateTopicEnable`. Default: true.
    pub auto_create_topic: bool,
    /// Most queues of a topic created so. Java: `defaultTopicQueueNums`. Default: 8.
    pub default_topic_queues: i32,
    /// Bits: 4 consumers may read here, 2 ordered topics may be written here. Java: `brokerPermission`. Default: 6.
    pub permission: i32,
    /// Most topics; what would make another is refused. Default: 50,000, so that a registration fits into a frame.
    pub max_topics: usize,
    /// Create a consumer group at its first use. Java: `autoCreateSubscriptionGroup`. Default: true.
    pub auto_create_group: bool,
    /// Let consumers filter by SQL92. Java: `enablePropertyFilter`, there false. Default: true.
    pub property_filter: bool,
    /// Serve lite pull consumers. Java: `litePullMessageEnable`. Default: true.
    pub lite_pull: bool,
    /// Most consumer groups; what would make another is refused. Default: 20,000.
    pub max_groups: usize,
    /// Most queues in which groups have progress; a commit that would make another is refused. Default: 1,000,000.
    pub max_offsets: usize,
    /// Most queues that are locked for one consumer, in all groups. Default: 100,000.
    pub max_locks: usize,
    /// Whether `max_in_flight_of_queue` holds. Java: `enablePopMessageThreshold`. Default: false.
    pub limit_in_flight: bool,
    /// Most messages of a queue that a group may have in flight: taken (pop) and not acknowledged. Then the queue gives the
    /// group nothing more. Java: `popInflightMessageThreshold`. Default: 10,000. Without a limit it is what can be saved.
    pub max_in_flight_of_queue: usize,
    /// The same for all groups and queues. Default: 1,000,000.
    pub max_in_flight: usize,
    /// Most bytes that connected clients take with what they say in heartbeats. Default: 64 MiB.
    pub max_client_bytes: usize,
    /// Most messages and bytes a second that a topic takes; more are refused, with a time to come again. Default: none.
    pub topic_quota: Quota,
    /// Most bytes of the log that a topic's messages may take; more are refused until retention has removed some. 0: as many as come.
    pub topic_stored: u64,
    /// The same as `topic_quota` for what one connection sends, and for what it pulls. Default: none.
    pub client_quota: Quota,
    /// Largest body, bytes. Java: `maxMessageSize`. Default: 4 MiB.
    pub max_message_size: usize,
    /// How long a send waits for its flush before it is answered `FLUSH_DISK_TIMEOUT`, ms. Java:
    /// `syncFlushTimeout`. Default: 5000.
    pub sync_flush_timeout: u64,
    /// Time between flushes in async mode, ms. Java: `flushIntervalCommitLog`. Default: 500.
    pub flush_interval: u64,
    /// Time between saves of consumer offsets, ms. Java: `flushConsumerOffsetInterval`. Default: 5000.
    pub offset_interval: u64,
    /// Most bytes of messages in one pull's answer. Java: `maxTransferBytesOnMessageInMemory`. Default: 256 KiB.
    pub max_transfer_bytes: usize,
    /// The maximum number of messages in the response to a pull request. Apache's broker calls this setting
    /// `maxTransferCountOnMessageInMemory` and has a default of 32. The default here is 256, because consumers read small messages faster in
    /// larger responses. `max_transfer_bytes` limits the size of a response in bytes.
    pub max_transfer_count: usize,
    /// A new group that asked for no place begins at a queue's first message when that is no further from the log's end than
    /// this, bytes. Java: while the message is in the machine's memory. Default: 4 GiB.
    pub hot_bytes: u64,
    /// How long delay levels wait. Java: `messageDelayLevel`. The store must have been opened with the same.
    pub delay_levels: Levels,
    /// Longest wait that a timer message may ask for, s. Java: `timerMaxDelaySec`. Default: 3 days.
    pub timer_max_delay: i64,
    /// A half message that is younger than this is not asked for, ms. Java: `transactionTimeOut`. Default: 6 s.
    pub transaction_timeout: u64,
    /// How often it is asked for before it is put aside. Java: `transactionCheckMax`. Default: 15.
    pub transaction_check_max: usize,
    /// Time between rounds of asking, ms. Java: `transactionCheckInterval`. Default: 30 s.
    pub transaction_check_interval: u64,
    /// Take no transactional messages. Java: `rejectTransactionMessage`. Default: false.
    pub reject_transactions: bool,
    /// Let producers take back messages that wait for their time. Java: `recallMessageEnable`, there false. Default: true.
    pub recall: bool,
    /// Most pulls held at once, and most pops; more are answered at once. Default: 100,000.
    pub max_held_pulls: usize,
    /// A group that an operator sets elsewhere is set by the broker itself, and its members learn it from their next pull.
    /// Java: `useServerSideResetOffset`. Default: true.
    pub server_side_reset: bool,
    /// Its users. Default: none, and everybody may do everything.
    pub auth: AuthConfig,
    /// When stored messages go.
    pub retention: Policy,
    /// TLS on its port, for the driver.
    pub tls: TlsServer,
    /// TLS towards NameServers, for the driver.
    pub tls_client: TlsClient,
}

impl Default for BrokerConfig {
    fn default() -> Self {
        Self {
            name: "broker-a".into(),
            cluster: "DefaultCluster".into(),
            id: 0,
            role: Role::AsyncMaster,
            slaves: Vec::new(),
            ha_port: 0,
            in_sync_replicas: 2,
            slave_timeout: 3000,
            max_gap: 256 << 20,
            slave_read: true,
            host: SocketAddr::from((Ipv4Addr::LOCALHOST, 10911)),
            listen_ip: Ipv4Addr::LOCALHOST.into(),
            listen_port: 10911,
            advertise: None,
            namesrvs: Vec::new(),
            raft: RaftConfig::default(),
            store_dir: "./data".into(),
            segment_size: None,
            flush: FlushMode::Async,
            auto_create_topic: true,
            default_topic_queues: 8,
            permission: 6,
            max_topics: 50_000,
            auto_create_group: true,
            property_filter: true,
            lite_pull: true,
            max_groups: 20_000,
            max_offsets: 1_000_000,
            max_locks: 100_000,
            limit_in_flight: false,
            max_in_flight_of_queue: 10_000,
            max_in_flight: 1_000_000,
            max_client_bytes: 64 << 20,
            topic_quota: Quota::default(),
            topic_stored: 0,
            client_quota: Quota::default(),
            max_message_size: 4 << 20,
            sync_flush_timeout: 5000,
            flush_interval: 500,
            offset_interval: 5000,
            max_transfer_bytes: 256 << 10,
            max_transfer_count: 256,
            hot_bytes: 4 << 30,
            delay_levels: Levels::default(),
            timer_max_delay: 259_200,
            transaction_timeout: 6000,
            transaction_check_max: 15,
            transaction_check_interval: 30_000,
            reject_transactions: false,
            recall: true,
            max_held_pulls: 100_000,
            server_side_reset: true,
            auth: AuthConfig::default(),
            retention: Policy::default(),
            tls: TlsServer::default(),
            tls_client: TlsClient::default(),
        }
    }
}

impl BrokerConfig {
    /// Whether a send is acknowledged only after a flush: with sync flush, and in a Raft group.
    pub fn acks_after_flush(&self) -> bool {
        self.flush == FlushMode::Sync || self.raft.on
    }

    /// Settings that only make sense together: who must change what, if they do not.
    pub fn check(&mut self) -> Result<(), &'static str> {
        #[cfg(feature = "raft")]
        if self.raft.on {
            if !self.raft.members.iter().any(|(id, _)| *id == self.raft.id) {
                return Err("a member of a Raft group needs dLegerPeers with all members, such as \
                            n0-10.0.0.1:40911;n1-10.0.0.2:40911;n2-10.0.0.3:40911, and a dLegerSelfId that is one of them, such as n0");
            }
            return Ok(());
        }
        match self.role {
            // As Apache has it, whatever the id says.
            Role::AsyncMaster | Role::SyncMaster => self.id = 0,
            Role::Slave if self.id == 0 => return Err("brokerRole=SLAVE needs a brokerId above 0, such as 1"),
            Role::Slave if self.namesrvs.is_empty() => {
                return Err("a slave learns from a NameServer where its master is");
            }
            Role::Slave => {}
        }
        Ok(())
    }
}

/// A refusal of what would grow past a bound that an operator may raise (SEC-8, SEC-10).
pub fn full(what: &str, max: usize, setting: &str, remedy: &str) -> Refusal {
    let remark = format!("this broker holds {max} {what}, the most it may ({setting}): {remedy}, or raise it");
    Refusal::new(Code::SYSTEM_BUSY, remark)
}
