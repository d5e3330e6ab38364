//! The table of broker settings. [`BrokerConfig`] documents the fields, and [`mod@crate::settings`] defines the row format.
//!
//! Invariant (SEC-2): paths, identities, roles, durability settings and the addresses that a server listens on or dials
//! are `fixed`, so they cannot change at runtime. A setting is `live` (changeable at runtime) only if the broker reads
//! its field on every use.

use core::net::IpAddr;

use crate::auth::{
    codes, credentials, format_codes, format_credentials, networks, required_claims, subject_claims, token_secret,
    token_text,
};
use crate::config::raft::{format_members, member_name, parse_group_name, parse_member, parse_members};
use crate::config::{BrokerConfig, FlushMode, HostPattern, MAX_IN_FLIGHT_PER_QUEUE, Role, WhenLogFull};
use crate::prelude::*;
use crate::record::{DelayLevels, MAX_BODY};
use crate::retention::{self, LIMITS};
use crate::settings::{
    boolean, bytes, client_auth, explicit_boolean, file, ip, is_address, is_host, name, number, tls_mode,
};
use crate::wire::body::MAX_ENTRIES;

const SECONDS: i64 = 1000;
const HOURS: i64 = 3600 * SECONDS;

crate::settings_with_tls! {
    /// All broker settings, in display order: identity, replication, network, storage, retention, limits and security.
    SETTINGS: BrokerConfig;
    "brokerClusterName" "cluster" fixed cluster = name(), "Name of the broker's cluster.";
    "brokerName" "name" fixed name = name(), "Broker name, shared by a master and its slaves.";
    "brokerId" "" fixed id = number(0..=1 << 30), "Broker ID: 0 for a master, or a unique positive number for a slave.";
    "brokerRole" "" fixed role = role() as format_role, "Replication role: SEMI_SYNC_MASTER (waits for a slave while one is in sync), SYNC_MASTER (always waits for slaves), ASYNC_MASTER (never waits), or SLAVE (replicates the master with the same brokerName).";
    "promoteAt" "" fixed promote_at = log_position() as format_optional, "Confirms that a slave of a SEMI_SYNC_MASTER becomes the master although it may lack acknowledged messages. The value is the end of the slave's log (commitLogMaxOffset), so it confirms only one promotion.";
    "haSlaves" "" fixed slaves = hosts() as format_hosts, "IP addresses, networks (such as 10.0.1.0/24) or host names of the slaves that may replicate the log, separated by `;`. In a Raft group, additional hosts that nodes may connect from, for example through NAT. Without authentication, these hosts can read all messages.";
    "haAllowUnauthenticated" "" fixed admits_unauthenticated_replicas = boolean(), "Admit replicas without credentials although authentication is enabled, such as Apache's slaves. Their hosts can then read all messages, and in a Raft group modify the log.";
    "haListenPort" "" fixed ha_port = number(0..=65_535), "Replication port; 0 means listenPort + 1.";
    "inSyncReplicas" "" fixed in_sync_replicas = number(1..=9), "Number of replicas, including the master, that must have a message before a SYNC_MASTER acknowledges it.";
    "slaveTimeout" "" live slave_timeout = number(100..=HOURS), "Time that a send waits for replication before it returns FLUSH_SLAVE_TIMEOUT, in ms. A SEMI_SYNC_MASTER continues alone after half this time.";
    "haMaxGapNotInSync" "" live max_gap = bytes(1 << 10..=1 << 40), "Replication lag, in bytes, at which a slave counts as out of sync. If too few slaves are in sync, a send to a SYNC_MASTER returns SLAVE_NOT_AVAILABLE.";
    "createCatalog" "" fixed creates_catalog = boolean(), "Make this broker name the owner if the cluster adopts its catalog now. Otherwise a Raft group is preferred, and then the first broker.";
    "takeOver" "" fixed takes_over = boolean(), "Confirms that an imported backup replaces the store that the cluster knows under this broker's name. Pass it only to the first start after the import.";
    "slaveReadEnable" "" live slave_read = boolean(), "Allow consumers to read from slaves, and redirect lagging consumers to a slave.";
    "enableDLegerCommitLog" "" fixed raft.enabled = boolean(), "Enable Raft replication with automatic master election.";
    "dLegerGroup" "" fixed raft.group = parse_group_name(), "Name of the Raft group.";
    "dLegerPeers" "" fixed raft.members = parse_members() as format_members, "All members of the Raft group as ID-HOST:PORT, separated by `;`.";
    "dLegerSelfId" "" fixed raft.id = parse_member() as member_name, "This broker's ID in dLegerPeers, such as n0.";
    "raftElectionTimeoutMs" "" fixed raft.election_timeout_ms = number(500..=60 * SECONDS), "Time without contact with the Raft leader after which a follower may start an election, in ms. Each node waits a random time between this value and twice this value.";
    "peers" "peers" fixed peers = peer_list(), "All hosts of a cluster of `skylark up` processes, separated by `,`.";
    "join" "join" fixed join = peer_list(), "All NameServers of the cluster to which `peers` adds a group.";
    "namesrvAddr" "namesrv" fixed namesrvs = addresses() as format_addresses, "NameServer addresses to register with, separated by `;`. The NAMESRV_ADDR environment variable changes the default.";
    "bindAddress" "-" fixed listen_ip = ip(), "IP address to listen on.";
    "listenPort" "-" fixed listen_port = number(0..=65_535), "Port to listen on; 0 picks a free port.";
    "maxConnections" "" fixed max_connections = number(64..=1_000_000), "Maximum number of connections to this server. Each also needs a file descriptor.";
    "enableVipPort" "" fixed vip_port = boolean(), "Also listen on listenPort - 2, for clients that use the VIP channel, and fail to start if that port is in use. Otherwise, the broker tries that port only if listenPort is 10911 or haSlaves is set.";
    "brokerIP1" "advertise" fixed advertise = advertised() as format_optional, "Address advertised to clients, as HOST or HOST:PORT, if it differs from the listen address.";
    "frontDoor" "front-door" live front_door = front_door() as format_optional, "HOST:PORT through which outside clients use the whole cluster.";
    "frontDoorListen" "" fixed front_door_listen = listen_address() as format_optional, "IP:PORT at which this broker accepts the front door's clients. If unset, the broker's IP address with the port of frontDoor.";
    "brokerPermission" "" live permission = number(0..=6), "Broker permission bits: 4 is read-only, 2 is write-only, and 6 is read-write. Without write permission, producers stop routing messages to this broker, but the broker still accepts direct sends, except to ordered topics.";
    "readRetiredStore" "" fixed read_retired = boolean(), "Register and serve reads although `skylark drain` or `skylark retire` has retired the store. Use a NameServer outside the store's former cluster.";
    "traceOn" "" live trace_on = boolean(), "Whether clients that have tracing enabled record traces of this broker's new messages.";

    "storePathRootDir" "dir" fixed store_dir = path(), "Store directory; created if it does not exist.";
    "mappedFileSizeCommitLog" "segment-size" fixed segment_size = segment() as format_optional, "Log segment size, fixed when the store is created: a multiple of 64K up to 2G. A new store uses 1G by default, or about an eighth of maxLogBytes if that is less.";
    "messageStorePlugIn" "" fixed store_plugin = class_names(), "Store plug-in of the Apache RocketMQ broker that wrote the store, such as tiered storage. Skylark loads no plug-in, and warns while this is set.";
    "flushDiskType" "flush" live flush = flush() as format_flush, "Flush mode: SYNC_FLUSH acknowledges a send after the flush, so that it survives a power failure; ASYNC_FLUSH acknowledges it after the write. One value per cluster.";
    "flushIntervalCommitLog" "" live flush_interval = number(10..=60 * SECONDS), "Interval between flushes with ASYNC_FLUSH, in ms.";
    "syncFlushTimeout" "" live sync_flush_timeout = number(100..=HOURS), "Time that a send waits for its flush before it returns FLUSH_DISK_TIMEOUT, in ms.";
    "flushConsumerOffsetInterval" "" live offset_interval = number(100..=HOURS), "Interval between saves of consumer offsets, in ms.";

    "fileReservedTime" "" live retention.reserved_hours = reserved_hours() as format_or_default, "Hours after its last write at which a log segment expires. With `default`, that is 72 hours, and owed messages never expire. With a number, they expire too. One value per cluster.";
    "deleteWhen" "" live retention.delete_when = hours() as format_hours, "Hours of the day, in local time, at which expired segments are deleted, separated by `;`.";
    "diskMaxUsedSpaceRatio" "" live retention.max_used = number(percent_range(0)), "Disk usage in percent above which expired segments are deleted without waiting for the hour in deleteWhen.";
    "diskSpaceCleanForciblyRatio" "" live retention.forced = number(percent_range(1)), "Disk usage in percent above which the oldest segments are deleted before they expire.";
    "diskSpaceWarningLevelRatio" "" live retention.warning = number(percent_range(2)), "Disk usage in percent above which sends are refused.";
    "cleanFileForciblyEnable" "" live retention.clean_forcibly = clean_forcibly() as format_or_default, "What a nearly full disk may delete before it expires: the messages that are not owed (`default`), nothing (false), or also owed messages (true, which applies at maxLogBytes too).";
    "deleteFileBatchMax" "" live retention.batch = number(1..=1000), "Maximum number of segments deleted in one retention run.";
    "cleanResourceInterval" "" live retention.interval = number(100..=HOURS), "Interval between retention runs, in ms.";
    "maxLogBytes" "" fixed max_log_bytes = bytes(0..=1 << 50), "Maximum size of the commit log, such as 200M; 0 means unlimited. At the limit, the broker deletes the oldest messages that are not owed, and those of topics without a group. Must be at least two segments.";
    "whenLogFull" "" live when_log_full = when_log_full() as format_when_log_full, "Behavior when owed messages or history fill the log or the disk: refuse (refuse new messages) or dropOldest (delete the oldest messages and report them).";

    "autoCreateTopicEnable" "" live auto_create_topic = boolean(), "Create a topic automatically on the first send to it. One value per cluster.";
    "defaultTopicQueueNums" "" live default_topic_queues = number(1..=1024), "Maximum number of queues in an automatically created topic.";
    "maxTopics" "" live max_topics = number(1..=MAX_ENTRIES as i64), "Maximum number of topics.";
    "maxLightQueues" "" live max_light_queues = number(0..=100_000_000), "Maximum number of light queues, including lite topics. At the limit, a send that would create one is refused.";
    "enableLmq" "" live lmq = boolean(), "Let producers name %LMQ% light queues in the property INNER_MULTI_DISPATCH. Requires enableMultiDispatch. Lite topics need neither setting.";
    "enableMultiDispatch" "" live multi_dispatch = boolean(), "Enter a message in the light queues that its property INNER_MULTI_DISPATCH names. Requires enableLmq.";
    "enableLmqQuota" "" live lmq_quota = boolean(), "Enforce maxLmqConsumeQueueNum in addition to maxLightQueues.";
    "maxLmqConsumeQueueNum" "" live max_lmq = number(0..=i32::MAX as i64), "Maximum number of light queues, including lite topics. Requires enableLmqQuota.";
    "maxDurableLanes" "" live max_durable_lanes = number(0..=10_000_000), "Maximum number of durable lanes, in which bridges record what they have copied. A bridge needs one for each source queue.";
    "maxTransientLanes" "" live max_transient_lanes = number(0..=10_000_000), "Maximum number of transient lanes, in which outboxes record what they have sent.";
    "maxUserLanes" "" live max_user_lanes = number(0..=10_000_000), "Maximum number of lanes of one ACL user, applied separately to durable and transient lanes.";
    "maxSubjectLanes" "" live max_subject_lanes = number(0..=10_000_000), "Maximum number of lanes of one token subject, applied separately to durable and transient lanes.";
    "laneExpirationDays" "" live lane_expiration_days = number(1..=36_500), "Days without a write after which the broker stops keeping a durable lane past retention. A bridge that returns later may repeat messages.";
    "maxEdges" "" live max_edges = number(0..=10_000), "Maximum number of edges that the broker lists. One user or token role can have half of them. Further edges still copy messages.";
    "maxSubjectEdges" "" live max_subject_edges = number(0..=10_000), "Maximum number of listed edges of one token subject. Set 0 if no bridge uses a token.";
    "edgeBehindMs" "" live edge_behind_ms = number(5_000..=2_000_000_000), "Age of its oldest unsent message from which an edge counts as behind.";
    "dedupWindowMs" "" live dedup_window_ms = number(0..=86_400_000), "Time for which a repeated idempotent send returns the first result and stores nothing. 0 turns deduplication off.";
    "autoCreateSubscriptionGroup" "" live auto_create_group = boolean(), "Create a consumer group automatically on first use.";
    "enablePropertyFilter" "" live property_filter = boolean(), "Allow consumers to filter messages with SQL92 expressions on their properties.";
    "litePullMessageEnable" "" live lite_pull = boolean(), "Allow lite pull consumers.";
    "maxGroups" "" live max_groups = number(1..=MAX_ENTRIES as i64), "Maximum number of consumer groups.";
    "maxOffsets" "" live max_offsets = number(1..=100_000_000), "Maximum number of stored consumer offsets, one per consumer group and queue.";
    "maxLiteOffsets" "" live max_lite_offsets = number(1..=5_000_000), "Maximum number of stored consumer offsets in lite topics and other light queues, one per consumer group and queue.";
    "maxLiteSubscriptionCount" "" live max_lite_subscriptions = number(0..=10_000_000), "Maximum number of subscriptions to lite topics and, separately, of clients in lite groups.";
    "maxLocks" "" live max_locks = number(1..=10_000_000), "Maximum number of queue locks held by orderly consumers.";
    "enablePopMessageThreshold" "" live limit_in_flight = boolean(), "Enforce popInflightMessageThreshold.";
    "popInflightMessageThreshold" "" live max_in_flight_per_queue = number(1..=MAX_IN_FLIGHT_PER_QUEUE), "Maximum number of popped but unacknowledged messages per consumer group and queue. Requires enablePopMessageThreshold.";
    "maxInFlight" "" live max_in_flight = number(1..=100_000_000), "Maximum number of popped but unacknowledged messages across all consumer groups and queues.";
    "priorityOrderAsc" "" live priority_ascending = boolean(), "In a topic of type PRIORITY, deliver greater priorities first. If false, priority 0 is the most urgent.";
    "popFromRetryProbabilityForPriority" "" live priority_retry_percent = number(0..=100), "Percentage of pops from a topic of type PRIORITY that take retries before new messages. At 0, retries wait until no new message is left.";
    "useSeparateRetryQueue" "" live separate_retry_queues = boolean(), "Give a pop retry topic one queue for each queue of its topic, so that retries keep their priority.";
    "maxClientBytes" "" live max_client_bytes = bytes(1 << 20..=1 << 40), "Maximum memory, in bytes, for the groups and subscriptions that clients register. One connection may use up to 1/16 of this limit, and one user up to 1/4.";
    "topicMessagesPerSecond" "" live topic_quota.messages = number(0..=1_000_000), "Maximum messages per second sent to one topic; 0 means unlimited.";
    "topicBytesPerSecond" "" live topic_quota.bytes = bytes(0..=1 << 40), "Maximum bytes per second sent to one topic; 0 means unlimited.";
    "topicStoredBytes" "" live max_topic_bytes = bytes(0..=1 << 50), "Maximum bytes stored for one topic; 0 means unlimited. At the limit, sends are refused until retention deletes messages.";
    "clientMessagesPerSecond" "" live client_quota.messages = number(0..=1_000_000), "Maximum messages per second for one connection, applied separately to sends and pulls; 0 means unlimited.";
    "clientBytesPerSecond" "" live client_quota.bytes = bytes(0..=1 << 40), "Maximum bytes per second for one connection, applied separately to sends and pulls; 0 means unlimited.";
    "subjectMessagesPerSecond" "" live subject_quota.messages = number(0..=1_000_000), "Maximum messages per second that one token subject may send; 0 means unlimited. It may read eight times as much.";
    "subjectBytesPerSecond" "" live subject_quota.bytes = bytes(0..=1 << 40), "Maximum bytes per second that one token subject may send; 0 means unlimited. It may read eight times as much.";
    "subjectLiteTopicPercent" "" live subject_lite_percent = number(0..=100), "Percentage of the limits on lite topics, topics and groups that one token subject may create in a day; 0 means unlimited.";
    "subjectMaxMessageSize" "" live subject_max_size = bytes(0..=1 << 30), "Maximum body size of a token holder's send, after decompression; 0 means `maxMessageSize`.";
    "maxMessageSize" "" live max_message_size = bytes(1..=MAX_BODY as i64), "Maximum message body size in bytes.";
    "messageDelayLevel" "" fixed delay_levels = levels(), "Delay for each message delay level, starting at level 1, as a space-separated list such as `1s 5m 2h 1d`.";
    "timerMaxDelaySec" "" live timer_max_delay = number(1..=366 * 86_400), "Maximum delay of a timer message, in seconds.";
    "transactionTimeOut" "" live transaction_timeout = number(0..=24 * HOURS), "Time that the broker waits before it first asks the producer about an uncommitted transactional message, in ms.";
    "transactionCheckMax" "" live transaction_check_max = number(0..=1000), "Maximum number of transaction checks before a half message is moved to TRANS_CHECK_MAX_TIME_TOPIC.";
    "transactionCheckInterval" "" live transaction_check_interval = number(100..=24 * HOURS), "Interval between rounds of transaction checks, in ms.";
    "rejectTransactionMessage" "" live reject_transactions = boolean(), "Reject transactional messages.";
    "recallMessageEnable" "" live recall = boolean(), "Allow producers to recall timer messages before they are delivered.";
    "maxTransferBytesOnMessageInMemory" "" live max_transfer_bytes = bytes(1024..=15 << 20), "Maximum message bytes in one pull response.";
    "maxTransferCountOnMessageInMemory" "" live max_transfer_count = number(1..=4096), "Maximum number of messages in one pull response.";
    "useServerSideResetOffset" "" live server_side_reset = boolean(), "Apply consumer offset resets on the broker instead of forwarding them to the consumers.";
    "fanOutResponsesPerSecond" "" live fan_out_rate = number(0..=10_000_000), "Approximate limit on the responses per second to 128 or more waiting readers of one queue. Above it, a response waits and carries several messages; 0 means unlimited.";
    "maxHeldPulls" "" live max_held_pulls = number(0..=10_000_000), "Maximum number of suspended (long-polling) requests; pulls and pops are counted separately. Requests over the limit return immediately.";

    "tls.enable" "" fixed tls_client.enable = boolean() => tls_client.is_enabled, "Use TLS for connections to NameServers and between replicas. tls.client.trustCertPath and tls.client.certPath imply it.";
    "tls.client.authServer" "" fixed tls_client.verify = boolean(), "Verify other servers against the system's CAs if tls.client.trustCertPath is unset. With that path, verification is always on.";
    "tls.client.trustCertPath" "" fixed tls_client.trust = file(), "PEM file with the CA certificates that verify NameServers.";
    "tls.client.certPath" "" fixed tls_client.cert = file(), "PEM file with the client certificate chain presented to NameServers.";
    "tls.client.keyPath" "" fixed tls_client.key = file(), "PEM file with the private key for tls.client.certPath.";

    "authenticationEnabled" "" fixed auth.authentication = boolean(), "Require requests to be signed by a known user.";
    "authorizationEnabled" "" fixed auth.authorization = explicit_boolean() => auth.is_authorization_enabled, "Allow users to do only what their ACL policies permit. Defaults to the value of authenticationEnabled.";
    "initAuthenticationUser" "-" secret auth.initial_user = credentials() as format_credentials, "Super user to create if it does not exist, as JSON with username and password.";
    "innerClientAuthenticationCredentials" "-" secret auth.inner = credentials() as format_credentials, "Credentials that this broker uses with other servers in the cluster, as JSON with accessKey and secretKey.";
    "authenticationWhitelist" "" fixed auth.authn_exempt = codes() as format_codes, "Comma-separated request codes that are exempt from authentication, and also from authorization unless authorizationEnabled is set.";
    "authorizationWhitelist" "" fixed auth.authz_exempt = codes() as format_codes, "Comma-separated request codes that are exempt from authorization.";
}

fn format_optional(value: Option<impl ToString>) -> String {
    value.map_or_else(String::new, |value| value.to_string())
}

fn percent_range(index: usize) -> core::ops::RangeInclusive<i64> {
    let (low, high) = LIMITS[index];
    low.into()..=high.into()
}

const ROLES: [(&str, Role); 4] = [
    ("SEMI_SYNC_MASTER", Role::SemiSyncMaster),
    ("ASYNC_MASTER", Role::AsyncMaster),
    ("SYNC_MASTER", Role::SyncMaster),
    ("SLAVE", Role::Slave),
];

fn role(text: &str) -> Result<Role, String> {
    let found = ROLES.iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
    found.map(|(_, role)| *role).ok_or_else(|| "SEMI_SYNC_MASTER, ASYNC_MASTER, SYNC_MASTER or SLAVE".into())
}

fn format_role(value: Role) -> String {
    ROLES.iter().find(|(_, role)| *role == value).map_or("", |(name, _)| name).into()
}

fn log_position(text: &str) -> Result<Option<u64>, String> {
    (!text.is_empty()).then(|| text.parse()).transpose().map_err(|_| "a physical offset".into())
}

fn hosts(text: &str) -> Result<Vec<HostPattern>, String> {
    let items = text.split([';', ',']).map(str::trim).filter(|item| !item.is_empty());
    let hosts: Option<_> = items.map(HostPattern::parse).collect();
    hosts.ok_or_else(|| "IP addresses, networks or host names, such as 10.0.0.4;10.0.1.0/24;slave.example".into())
}

fn format_hosts(hosts: Vec<HostPattern>) -> String {
    hosts.iter().map(ToString::to_string).collect::<Vec<_>>().join(";")
}

fn class_names(text: &str) -> Result<String, String> {
    (!text.contains(char::is_control)).then(|| text.into()).ok_or_else(|| "Java class names, separated by `,`".into())
}

/// Keeps the list as written. The native host parses its entries, because only that host knows the default ports.
fn peer_list(text: &str) -> Result<String, String> {
    let is_valid = text.chars().all(|character| character.is_whitespace() || !character.is_control());
    is_valid.then(|| text.into()).ok_or_else(|| "a list of hosts, such as 10.0.0.1,10.0.0.2,10.0.0.3".into())
}

fn addresses(text: &str) -> Result<Vec<String>, String> {
    let mut items = text.split([';', ',']).map(str::trim).filter(|item| !item.is_empty());
    items
        .try_fold(Vec::new(), |mut addresses, item| {
            addresses.push(item.to_owned());
            is_address(item).then_some(addresses)
        })
        .ok_or_else(|| "a list of HOST:PORT, such as 10.0.0.1:9876;10.0.0.2:9876".into())
}

fn format_addresses(addresses: Vec<String>) -> String {
    addresses.join(";")
}

fn advertised(text: &str) -> Result<Option<String>, String> {
    let is_valid = text.is_empty() || is_address(text) || is_host(text) || text.parse::<IpAddr>().is_ok();
    is_valid
        .then(|| Some(text.to_owned()).filter(|text| !text.is_empty()))
        .ok_or_else(|| "HOST or HOST:PORT, such as 10.0.0.3:10911".into())
}

fn front_door(text: &str) -> Result<Option<String>, String> {
    let address = (!text.is_empty()).then(|| text.to_owned());
    let is_wildcard = text.parse::<core::net::SocketAddr>().is_ok_and(|address| address.ip().is_unspecified());
    let expected =
        "the HOST:PORT that clients use, such as mq.example.org:8443; frontDoorListen sets the listen address";
    if text.is_empty() || is_address(text) && !is_wildcard { Ok(address) } else { Err(expected.into()) }
}

fn listen_address(text: &str) -> Result<Option<core::net::SocketAddr>, String> {
    (!text.is_empty()).then(|| text.parse()).transpose().map_err(|_| "IP:PORT, such as 0.0.0.0:8443".into())
}

fn path(text: &str) -> Result<String, String> {
    (!text.is_empty()).then(|| text.into()).ok_or_else(|| "a directory, such as ./data".into())
}

fn segment(text: &str) -> Result<Option<u64>, String> {
    if text.is_empty() {
        return Ok(None);
    }
    let size = bytes::<u64>(text, 64 << 10..=2 << 30).ok().filter(|size| size.is_multiple_of(64 << 10));
    size.map(Some).ok_or_else(|| "a multiple of 64K up to 2G".into())
}

fn flush(text: &str) -> Result<FlushMode, String> {
    match text.to_ascii_lowercase().trim_end_matches("_flush") {
        "async" => Ok(FlushMode::Async),
        "sync" => Ok(FlushMode::Sync),
        _ => Err("ASYNC_FLUSH or SYNC_FLUSH, or async or sync for short".into()),
    }
}

fn format_flush(mode: FlushMode) -> String {
    if mode == FlushMode::Sync { "SYNC_FLUSH".into() } else { "ASYNC_FLUSH".into() }
}

fn reserved_hours(text: &str) -> Result<Option<u32>, String> {
    optional(text, number(text, 0..=876_000))
}

fn clean_forcibly(text: &str) -> Result<Option<bool>, String> {
    optional(text, boolean(text))
}

/// Accepts `default` for a setting that means more when it is set than when it is unset.
fn optional<T>(text: &str, parsed: Result<T, String>) -> Result<Option<T>, String> {
    if text == "default" { Ok(None) } else { parsed.map(Some).map_err(|expected| expected + ", or default") }
}

fn format_or_default(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "default".into(), |value| value.to_string())
}

fn when_log_full(text: &str) -> Result<WhenLogFull, String> {
    WhenLogFull::parse(text)
}

fn format_when_log_full(value: WhenLogFull) -> String {
    value.name().into()
}

fn hours(text: &str) -> Result<u32, String> {
    retention::parse_hours(text).map_err(|_| "one or more hours from 00 to 23, such as 04 or 04;16".into())
}

fn format_hours(bits: u32) -> String {
    let hours = (0..24).filter(|hour| bits >> hour & 1 == 1).map(|hour| format!("{hour:02}"));
    hours.collect::<Vec<_>>().join(";")
}

fn levels(text: &str) -> Result<DelayLevels, String> {
    DelayLevels::parse(text)
        .map_err(|_| "1 to 64 delays, each a number with the unit s, m, h or d, such as 1s 5s 1m 2h".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{Setting, find};

    #[test]
    fn settings_round_trip_and_have_unique_keys() {
        let config = BrokerConfig::default();
        let mut keys: Vec<&str> = SETTINGS.iter().map(|setting| setting.key).collect();
        keys.sort_unstable();
        keys.dedup();
        assert_eq!(keys.len(), SETTINGS.len());
        for Setting { key, help, get, set, .. } in SETTINGS {
            let mut copy = config.clone();
            assert_eq!(set(&mut copy, &get(&config)), Ok(()), "{key}");
            // An unset `authorizationEnabled` shows its effective value.
            copy.auth.authorization.take_if(|is_enabled| *is_enabled == config.auth.authentication);
            assert_eq!(copy, config, "{key}");
            assert!(help.ends_with('.'), "{key}: {help}");
            if *key != "storePathRootDir" {
                let error = set(&mut copy, "\0").expect_err(key);
                assert!(!error.is_empty() && copy == config, "{key}");
            }
        }
    }

    #[test]
    fn apache_config_values_are_parsed() {
        let mut config = BrokerConfig::default();
        for (key, value) in [
            ("deleteWhen", "03;15"),
            ("fileReservedTime", "48"),
            ("flushDiskType", "ASYNC_FLUSH"),
            ("brokerRole", "ASYNC_MASTER"),
            ("brokerIP1", "192.168.0.7"),
            ("namesrvAddr", "a:1; b:2"),
            ("mappedFileSizeCommitLog", "1073741824"),
            ("messageDelayLevel", "1s 90s"),
            ("enableDLegerCommitLog", "true"),
            ("dLegerGroup", "RaftNode00"),
            ("dLegerPeers", "n0-127.0.0.1:40911;n1-127.0.0.1:40912;n2-127.0.0.1:40913"),
            ("dLegerSelfId", "n2"),
        ] {
            let setting = find(SETTINGS, key).expect(key);
            assert_eq!((setting.set)(&mut config, value), Ok(()), "{key}");
        }
        assert_eq!((config.retention.delete_when, config.retention.reserved_hours), (1 << 3 | 1 << 15, Some(48)));
        assert_eq!((config.flush, config.segment_size), (FlushMode::Async, Some(1 << 30)));
        assert_eq!(config.namesrvs, ["a:1", "b:2"]);
        assert_eq!((config.raft.id, &config.raft.members[0]), (3, &(1, "127.0.0.1:40911".into())));
        assert_eq!(config.validate(), Ok(()));
        assert_eq!(config.advertise.as_deref(), Some("192.168.0.7"));
        assert_eq!(config.delay_levels.to_string(), "1s 90s");
    }

    #[test]
    fn identity_and_durability_settings_are_not_live_sec_2() {
        for key in ["brokerName", "brokerRole", "bindAddress", "storePathRootDir", "namesrvAddr", "tls.server.mode"] {
            assert!(!find(SETTINGS, key).expect(key).live, "{key}");
        }
    }

    #[test]
    fn invalid_value_error_describes_valid_values() {
        for (key, bad, hint) in [
            ("brokerRole", "MASTER", "SEMI_SYNC_MASTER, ASYNC_MASTER, SYNC_MASTER or SLAVE"),
            ("brokerId", "-1", "0 to"),
            ("haSlaves", "10.0.0.4:10912", "IP addresses"),
            ("deleteWhen", "24", "00 to 23"),
            ("diskSpaceWarningLevelRatio", "95", "35 to 90"),
            ("mappedFileSizeCommitLog", "65K", "a multiple of 64K"),
            ("mappedFileSizeCommitLog", "3G", "up to 2G"),
            ("namesrvAddr", "localhost", "HOST:PORT"),
            ("brokerName", "a/b", "a-z, A-Z, 0-9"),
            ("dLegerSelfId", "0", "such as n0"),
            ("dLegerPeers", "n0:127.0.0.1:40911", "ID-HOST:PORT"),
            ("bindAddress", "eth0", "IP address"),
        ] {
            let error = (find(SETTINGS, key).expect(key).set)(&mut BrokerConfig::default(), bad).expect_err(key);
            assert!(error.contains(hint), "{key}: {error}");
        }
    }
}
