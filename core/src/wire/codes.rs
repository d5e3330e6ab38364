//! Protocol constants: request codes, response codes, languages and versions.
//!
//! Request codes are plain `i32` constants in [`request`]. They are generated from one table, which also records
//! whether Skylark supports each request. Response codes are [`Code`] values.

pub use super::reply::Code;

/// The `version` that Skylark sends: the `MQVersion` ordinal of V5_3_3. The value affects peers: Java clients refuse
/// SQL92 filters for brokers below 232, and a NameServer parses registrations from versions below 37 in a legacy
/// format.
pub const VERSION: i32 = 479;
/// The first version that expects quoted numeric keys in routes (V4_9_4).
pub const VERSION_STANDARD_JSON: i32 = 401;
/// The first client version whose `maxReconsumeTimes` header field overrides the consumer group's retry limit (V3_4_9).
pub const VERSION_MAX_RECONSUME: i32 = 121;
/// The first version in which a compressed registration ends with static topic mappings (V5_0_0).
pub const VERSION_MAPPINGS: i32 = 413;

/// Whether Skylark supports a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Support {
    /// Supported as the official clients and tools expect.
    Supported,
    /// Not supported, for the given reason. The request is refused with response code 3.
    Unsupported(&'static str),
}

/// A protocol request, as listed in `docs/reference/compatibility.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestCode {
    /// The code on the wire.
    pub code: i32,
    /// The name in Apache RocketMQ.
    pub name: &'static str,
    /// The components that send the request.
    pub sent_by: &'static str,
    /// The first Apache version with the request. `4.0` stands for any 4.x version. Empty for Skylark's own requests.
    pub since: &'static str,
    pub support: Support,
    /// A short description. Empty for unsupported requests.
    pub description: &'static str,
}

/// Defines the request codes. Each row has a name, code, senders, first version, support status and description.
macro_rules! requests {
    ($($name:ident = $code:literal, $sent_by:literal, $since:literal, $support:expr, $description:literal;)*) => {
        /// Request codes.
        pub mod request {
            $(#[doc = concat!(stringify!($code), ": ", $description)] pub const $name: i32 = $code;)*
        }

        /// All requests that peers up to version 5.5.0 send and the ones that Skylark's console adds, sorted by code.
        pub static REQUESTS: &[RequestCode] = {
            use Support::Supported;
            const ROCKSDB: Support = Support::Unsupported("Skylark has no RocksDB store");
            const STATIC: Support = Support::Unsupported("Skylark has no static topics; each queue belongs to one broker");
            const CONTROLLER: Support = Support::Unsupported("Skylark does not implement Apache RocketMQ's controller mode; use a Raft group for automatic failover");
            const CONTAINER: Support = Support::Unsupported("Skylark does not implement Apache RocketMQ's BrokerContainer (several brokers in one process)");
            const COLD_DATA: Support = Support::Unsupported("Skylark has no separate flow control for cold data");
            const RESERVED: Support = Support::Unsupported("Apache RocketMQ reserves this code and has no handler for it; use ACK_MESSAGE with `liteTopic`");
            &[$(RequestCode {
                code: $code, name: stringify!($name), sent_by: $sent_by, since: $since, support: $support, description: $description,
            },)*]
        };
    };
}

#[rustfmt::skip]
requests! {
    SEND_MESSAGE = 10, "client", "4.0", Supported, "send a message";
    PULL_MESSAGE = 11, "client", "4.0", Supported, "pull messages from a queue, with long polling";
    QUERY_MESSAGE = 12, "client, mqadmin", "4.0", Supported, "query messages by key or by tag";
    QUERY_CONSUMER_OFFSET = 14, "client, mqadmin", "4.0", Supported, "get a group's consumer offset for a queue";
    UPDATE_CONSUMER_OFFSET = 15, "client, mqadmin", "4.0", Supported, "commit a consumer offset";
    UPDATE_AND_CREATE_TOPIC = 17, "mqadmin", "4.0", Supported, "create or update a topic";
    UPDATE_AND_CREATE_TOPIC_LIST = 18, "mqadmin", "5.3", Supported, "create or update several topics";
    GET_ALL_TOPIC_CONFIG = 21, "mqadmin, broker", "4.0", Supported, "list a broker's topic configurations";
    UPDATE_BROKER_CONFIG = 25, "mqadmin", "4.0", Supported, "update broker settings";
    GET_BROKER_CONFIG = 26, "mqadmin", "4.0", Supported, "get broker settings";
    GET_BROKER_RUNTIME_INFO = 28, "mqadmin", "4.0", Supported, "get a broker's runtime info";
    SEARCH_OFFSET_BY_TIMESTAMP = 29, "client, mqadmin", "4.0", Supported, "find a queue offset by timestamp";
    GET_MAX_OFFSET = 30, "client, mqadmin", "4.0", Supported, "get a queue's next write offset";
    GET_MIN_OFFSET = 31, "client, mqadmin", "4.0", Supported, "get a queue's oldest retained offset";
    GET_EARLIEST_MSG_STORETIME = 32, "client, mqadmin", "4.0", Supported, "get the oldest message's store time";
    VIEW_MESSAGE_BY_ID = 33, "client, mqadmin", "4.0", Supported, "get a message by physical offset";
    HEART_BEAT = 34, "client", "4.0", Supported, "send a heartbeat that registers a client's producer and consumer groups";
    UNREGISTER_CLIENT = 35, "client", "4.0", Supported, "remove a client from a group";
    CONSUMER_SEND_MSG_BACK = 36, "client", "4.0", Supported, "send a failed message back for redelivery";
    END_TRANSACTION = 37, "client", "4.0", Supported, "commit or roll back a transaction";
    GET_CONSUMER_LIST_BY_GROUP = 38, "client, mqadmin", "4.0", Supported, "list a consumer group's client ids";
    CHECK_TRANSACTION_STATE = 39, "broker", "4.0", Supported, "check a transaction's state with a producer";
    NOTIFY_CONSUMER_IDS_CHANGED = 40, "broker", "4.0", Supported, "notify consumers of a membership change";
    LOCK_BATCH_MQ = 41, "client", "4.0", Supported, "lock queues for a consumer";
    UNLOCK_BATCH_MQ = 42, "client", "4.0", Supported, "unlock queues";
    GET_ALL_CONSUMER_OFFSET = 43, "mqadmin, broker", "4.0", Supported, "get all consumer offsets";
    GET_ALL_DELAY_OFFSET = 45, "broker", "4.0", Supported, "get the offset of the next delayed message to deliver at each delay level";
    CHECK_CLIENT_CONFIG = 46, "client", "4.0", Supported, "validate a subscription";
    GET_TIMER_CHECK_POINT = 60, "broker", "5.0", Supported, "get the timer wheel checkpoint";
    GET_TIMER_METRICS = 61, "broker", "5.0", Supported, "count pending timer messages by topic";
    PUT_KV_CONFIG = 100, "mqadmin", "4.0", Supported, "set a key in a namespace";
    GET_KV_CONFIG = 101, "client, mqadmin", "4.0", Supported, "get a key from a namespace";
    DELETE_KV_CONFIG = 102, "mqadmin", "4.0", Supported, "delete a key from a namespace";
    REGISTER_BROKER = 103, "broker", "4.0", Supported, "register a broker and its topics";
    UNREGISTER_BROKER = 104, "broker", "4.0", Supported, "unregister a broker";
    GET_ROUTEINFO_BY_TOPIC = 105, "client, mqadmin, broker", "4.0", Supported, "get a topic's route";
    GET_BROKER_CLUSTER_INFO = 106, "mqadmin, broker", "4.0", Supported, "list clusters and brokers";
    UPDATE_AND_CREATE_SUBSCRIPTIONGROUP = 200, "mqadmin", "4.0", Supported, "create or update a consumer group";
    GET_ALL_SUBSCRIPTIONGROUP_CONFIG = 201, "mqadmin, broker", "4.0", Supported, "list a broker's consumer groups";
    GET_TOPIC_STATS_INFO = 202, "mqadmin", "4.0", Supported, "get the offset range of each queue of a topic";
    GET_CONSUMER_CONNECTION_LIST = 203, "mqadmin", "4.0", Supported, "list a consumer group's connections";
    GET_PRODUCER_CONNECTION_LIST = 204, "mqadmin", "4.0", Supported, "list a producer group's connections";
    WIPE_WRITE_PERM_OF_BROKER = 205, "mqadmin", "4.0", Supported, "revoke a broker's write permission in all routes";
    GET_ALL_TOPIC_LIST_FROM_NAMESERVER = 206, "client, mqadmin", "4.0", Supported, "list a NameServer's topics";
    DELETE_SUBSCRIPTIONGROUP = 207, "mqadmin", "4.0", Supported, "delete a consumer group";
    GET_CONSUME_STATS = 208, "mqadmin", "4.0", Supported, "get a consumer group's offsets and lag";
    DELETE_TOPIC_IN_BROKER = 215, "mqadmin", "4.0", Supported, "delete a topic and its queues";
    DELETE_TOPIC_IN_NAMESRV = 216, "mqadmin", "4.0", Supported, "delete a topic's route from a NameServer";
    REGISTER_TOPIC_IN_NAMESRV = 217, "broker", "5.0", Supported, "register one topic";
    GET_KVLIST_BY_NAMESPACE = 219, "client, mqadmin", "4.0", Supported, "list the entries in a NameServer key-value namespace";
    RESET_CONSUMER_CLIENT_OFFSET = 220, "broker", "4.0", Supported, "notify consumers of an offset reset";
    GET_CONSUMER_STATUS_FROM_CLIENT = 221, "broker", "4.0", Supported, "get a consumer's current offsets";
    INVOKE_BROKER_TO_RESET_OFFSET = 222, "mqadmin", "4.0", Supported, "reset a group's consumer offsets";
    INVOKE_BROKER_TO_GET_CONSUMER_STATUS = 223, "mqadmin", "4.0", Supported, "get each group member's offsets";
    GET_TOPICS_BY_CLUSTER = 224, "mqadmin", "4.0", Supported, "list a cluster's topics";
    UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST = 225, "mqadmin", "5.3", Supported, "create or update consumer groups";
    QUERY_TOPIC_CONSUME_BY_WHO = 300, "mqadmin", "4.0", Supported, "list the groups that consume a topic";
    QUERY_CONSUME_TIME_SPAN = 303, "mqadmin", "4.0", Supported, "get each queue's oldest and newest message times and a group's lag";
    GET_SYSTEM_TOPIC_LIST_FROM_NS = 304, "mqadmin", "4.0", Supported, "list a NameServer's system topics";
    GET_SYSTEM_TOPIC_LIST_FROM_BROKER = 305, "mqadmin", "4.0", Supported, "list a broker's system topics";
    CLEAN_EXPIRED_CONSUMEQUEUE = 306, "mqadmin", "4.0", Supported, "delete expired ConsumeQueue files (no effect in Skylark)";
    GET_CONSUMER_RUNNING_INFO = 307, "mqadmin, broker", "4.0", Supported, "get a consumer's runtime state, through the broker";
    QUERY_CORRECTION_OFFSET = 308, "mqadmin", "4.0", Supported, "compare a group's offsets with those of other groups";
    CONSUME_MESSAGE_DIRECTLY = 309, "mqadmin, broker", "4.0", Supported, "make a specific consumer process a given message, through the broker";
    SEND_MESSAGE_V2 = 310, "client", "4.0", Supported, "send a message; this version of the request has shorter header field names";
    GET_UNIT_TOPIC_LIST = 311, "mqadmin", "4.0", Supported, "list topics configured with `updateTopic --unit true`";
    GET_HAS_UNIT_SUB_TOPIC_LIST = 312, "mqadmin", "4.0", Supported, "list topics configured with `updateTopic --hasUnitSub true`";
    GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST = 313, "mqadmin", "4.0", Supported, "list topics configured with `--hasUnitSub true` but not `--unit true`";
    CLONE_GROUP_OFFSET = 314, "mqadmin", "4.0", Supported, "copy one group's consumer offsets to another";
    VIEW_BROKER_STATS_DATA = 315, "mqadmin", "4.0", Supported, "get the total and the rate of a broker counter, such as messages stored, for the last minute, hour and day";
    CLEAN_UNUSED_TOPIC = 316, "mqadmin", "4.0", Supported, "clean up queues left by deleted topics (no effect in Skylark)";
    GET_BROKER_CONSUME_STATS = 317, "mqadmin", "4.0", Supported, "get the offsets and lag of all consumer groups";
    UPDATE_NAMESRV_CONFIG = 318, "mqadmin", "4.0", Supported, "update NameServer settings";
    GET_NAMESRV_CONFIG = 319, "mqadmin", "4.0", Supported, "get NameServer settings";
    SEND_BATCH_MESSAGE = 320, "client", "4.0", Supported, "send a batch of messages";
    QUERY_CONSUME_QUEUE = 321, "mqadmin", "4.0", Supported, "list ConsumeQueue entries";
    QUERY_DATA_VERSION = 322, "broker", "4.0", Supported, "check a NameServer's topic table version";
    RESUME_CHECK_HALF_MESSAGE = 323, "mqadmin", "4.0", Supported, "resume status checks for an uncommitted transactional (half) message";
    SEND_REPLY_MESSAGE = 324, "client", "4.6", Supported, "send a reply message";
    SEND_REPLY_MESSAGE_V2 = 325, "client", "4.6", Supported, "send a reply message; this version of the request has shorter header field names";
    PUSH_REPLY_MESSAGE_TO_CLIENT = 326, "broker", "4.6", Supported, "deliver a reply message to the requester";
    ADD_WRITE_PERM_OF_BROKER = 327, "mqadmin", "4.0", Supported, "restore a broker's write permission in all routes";
    GET_ALL_PRODUCER_INFO = 328, "mqadmin", "4.9", Supported, "list a broker's producers";
    DELETE_EXPIRED_COMMITLOG = 329, "mqadmin", "4.9", Supported, "delete expired log segments";
    QUERY_TOPICS_BY_CONSUMER = 343, "mqadmin", "5.0", Supported, "list the topics that a group consumes";
    QUERY_SUBSCRIPTION_BY_CONSUMER = 345, "mqadmin", "5.0", Supported, "get a group's subscription to a topic";
    GET_TOPIC_CONFIG = 351, "mqadmin", "5.0", Supported, "get a topic's configuration";
    GET_SUBSCRIPTIONGROUP_CONFIG = 352, "mqadmin", "5.0", Supported, "get a consumer group's configuration";
    UPDATE_AND_GET_GROUP_FORBIDDEN = 353, "mqadmin", "5.0", Supported, "get or set whether a group may read a topic";
    CHECK_ROCKSDB_CQ_WRITE_PROGRESS = 354, "mqadmin", "5.3", ROCKSDB, "";
    EXPORT_ROCKSDB_CONFIG_TO_JSON = 355, "mqadmin", "5.3", ROCKSDB, "";
    LITE_PULL_MESSAGE = 361, "client", "5.0", Supported, "pull messages for a lite pull consumer";
    RECALL_MESSAGE = 370, "client", "5.3", Supported, "recall a pending timer message";
    QUERY_ASSIGNMENT = 400, "client", "5.0", Supported, "get a consumer's queue assignment";
    SET_MESSAGE_REQUEST_MODE = 401, "mqadmin", "5.0", Supported, "set a group's consume mode (pull or pop)";
    GET_ALL_MESSAGE_REQUEST_MODE = 402, "broker", "5.0", Supported, "get the consume mode (pull or pop) of every group";
    UPDATE_AND_CREATE_STATIC_TOPIC = 513, "mqadmin", "5.0", STATIC, "";
    GET_BROKER_MEMBER_GROUP = 901, "broker, mqadmin", "5.0", Supported, "list the master and slaves that share a broker name";
    ADD_BROKER = 902, "mqadmin", "5.0", CONTAINER, "";
    REMOVE_BROKER = 903, "mqadmin", "5.0", CONTAINER, "";
    BROKER_HEARTBEAT = 904, "broker", "5.0", Supported, "send a broker heartbeat";
    NOTIFY_MIN_BROKER_ID_CHANGE = 905, "NameServer", "5.0", Supported, "notify a master and its slaves that their lowest registered broker ID changed";
    EXCHANGE_BROKER_HA_INFO = 906, "broker", "5.0", Supported, "exchange a master's replication address";
    GET_BROKER_HA_STATUS = 907, "mqadmin", "5.0", Supported, "get a broker's replication status";
    RESET_MASTER_FLUSH_OFFSET = 908, "mqadmin", "5.0", Supported, "reset the master flush offset stored on a slave (no effect in Skylark)";
    CONTROLLER_ALTER_SYNC_STATE_SET = 1001, "mqadmin, broker", "5.0", CONTROLLER, "";
    CONTROLLER_ELECT_MASTER = 1002, "mqadmin, broker", "5.0", CONTROLLER, "";
    CONTROLLER_REGISTER_BROKER = 1003, "mqadmin, broker", "5.0", CONTROLLER, "";
    CONTROLLER_GET_REPLICA_INFO = 1004, "mqadmin, broker", "5.0", CONTROLLER, "";
    CONTROLLER_GET_METADATA_INFO = 1005, "mqadmin, broker", "5.0", CONTROLLER, "";
    CONTROLLER_GET_SYNC_STATE_DATA = 1006, "mqadmin, broker", "5.0", CONTROLLER, "";
    GET_BROKER_EPOCH_CACHE = 1007, "mqadmin, broker", "5.0", CONTROLLER, "";
    NOTIFY_BROKER_ROLE_CHANGED = 1008, "controller", "5.0", CONTROLLER, "";
    UPDATE_CONTROLLER_CONFIG = 1009, "mqadmin, broker", "5.0", CONTROLLER, "";
    GET_CONTROLLER_CONFIG = 1010, "mqadmin, broker", "5.0", CONTROLLER, "";
    CLEAN_BROKER_DATA = 1011, "mqadmin, broker", "5.0", CONTROLLER, "";
    CONTROLLER_GET_NEXT_BROKER_ID = 1012, "mqadmin, broker", "5.0", CONTROLLER, "";
    CONTROLLER_APPLY_BROKER_ID = 1013, "mqadmin, broker", "5.0", CONTROLLER, "";
    UPDATE_COLD_DATA_FLOW_CTR_CONFIG = 2001, "mqadmin", "5.1", COLD_DATA, "";
    REMOVE_COLD_DATA_FLOW_CTR_CONFIG = 2002, "mqadmin", "5.1", COLD_DATA, "";
    GET_COLD_DATA_FLOW_CTR_INFO = 2003, "mqadmin", "5.1", COLD_DATA, "";
    SET_COMMITLOG_READ_MODE = 2004, "mqadmin", "5.1", COLD_DATA, "";
    AUTH_CREATE_USER = 3001, "mqadmin", "5.3", Supported, "create a user";
    AUTH_UPDATE_USER = 3002, "mqadmin", "5.3", Supported, "update a user";
    AUTH_DELETE_USER = 3003, "mqadmin", "5.3", Supported, "delete a user";
    AUTH_GET_USER = 3004, "mqadmin", "5.3", Supported, "get a user";
    AUTH_LIST_USER = 3005, "mqadmin", "5.3", Supported, "list users";
    AUTH_CREATE_ACL = 3006, "mqadmin", "5.3", Supported, "create a policy";
    AUTH_UPDATE_ACL = 3007, "mqadmin", "5.3", Supported, "update a policy";
    AUTH_DELETE_ACL = 3008, "mqadmin", "5.3", Supported, "delete a policy";
    AUTH_GET_ACL = 3009, "mqadmin", "5.3", Supported, "get a user's policies";
    AUTH_LIST_ACL = 3010, "mqadmin", "5.3", Supported, "list policies";
    SWITCH_TIMER_ENGINE = 5001, "mqadmin", "5.4", ROCKSDB, "";
    GET_BROKER_HISTORY = 190_003, "Skylark", "", Supported, "get a broker's traffic, lag and events of the last hour, and the state of its replicas";
    GET_DEPARTED_BROKERS = 190_004, "Skylark", "", Supported, "list the brokers that left a NameServer in the last 24 hours";
    AUTHENTICATE = 190_005, "Skylark", "", Supported, "present or refresh the token (JWT) of a connection";
    LIST_LITE_TOPICS = 190_006, "Skylark", "", Supported, "list a parent topic's lite topics, in pages";
    OPEN_LANE = 190_007, "Skylark", "", Supported, "open a lane for conditional sends, and get its end and last entry";
    READ_LANE = 190_008, "Skylark", "", Supported, "get the positions and keys of a lane's entries";
    MARK_LANE = 190_009, "Skylark", "", Supported, "append a marker to a lane";
    REPORT_BRIDGE = 190_010, "Skylark", "", Supported, "report the state of a bridge to a broker of its local cluster";
    RECEIVE_DELIVERY = 190_011, "Skylark", "", Supported, "receive messages for a gRPC consumer";
    ACK_DELIVERY = 190_012, "Skylark", "", Supported, "acknowledge a gRPC consumer's message";
    CHANGE_DELIVERY = 190_013, "Skylark", "", Supported, "change the invisible time of a gRPC consumer's message";
    DEAD_LETTER_DELIVERY = 190_014, "Skylark", "", Supported, "move a gRPC consumer's message to the dead-letter topic";
    ACKNOWLEDGE_LOSSES = 190_015, "Skylark", "", Supported, "remove entries from a broker's list of lost messages";
    FORGET_BROKER = 190_016, "Skylark", "", Supported, "remove a retired broker from a NameServer's absent brokers";
    DISCONNECT_SUBJECT = 190_017, "Skylark", "", Supported, "close the connections of a token subject, and refuse its earlier tokens";
    REPORT_EDGE = 190_018, "Skylark", "", Supported, "report the state of a bridge to a broker of its center";
    UNREGISTER_EDGE = 190_019, "Skylark", "", Supported, "remove the sender's edge from a broker that it no longer uses";
    LIST_EDGES = 190_020, "Skylark", "", Supported, "get the health and the last report of each edge";
    FORGET_EDGE = 190_021, "Skylark", "", Supported, "remove a retired edge from a broker's list";
    FIND_COPY = 190_022, "Skylark", "", Supported, "ask whether a topic has a bridge's copy of a message";
    SYNC_CATALOG = 190_023, "Skylark", "", Supported, "exchange the catalog between a broker and a NameServer";
    GET_CATALOG_STATUS = 190_024, "Skylark", "", Supported, "get the owner and the version of a server's catalog";
    GET_CATALOG_ROWS = 190_025, "Skylark", "", Supported, "get one item of the catalog, or the items with overrides";
    CHANGE_CATALOG = 190_026, "Skylark", "", Supported, "change a user or a setting, or delete a topic or group, in the whole cluster";
    DEFINE_IN_CATALOG = 190_027, "Skylark", "", Supported, "set the definition of a topic or group";
    UNIFY_IN_CATALOG = 190_028, "Skylark", "", Supported, "give all brokers one broker's user, group or setting";
    ASSIGN_CATALOG = 190_029, "Skylark", "", Supported, "make a broker the owner or a follower of a catalog";
    GET_DRAIN_STATUS = 190_035, "Skylark", "", Supported, "get the state of a drain, and what a broker still has to deliver";
    RUN_DRAIN_STEP = 190_036, "Skylark", "", Supported, "change the state of a drain";
    READ_RECORDS = 190_037, "Skylark", "", Supported, "read a topic's records from all its queues in log order";
    IMPORT_RECORDS = 190_038, "Skylark", "", Supported, "store records of a draining or migrated broker";
    REPORT_LOSSES = 190_039, "Skylark", "", Supported, "list the abandoned messages of a retired broker as lost";
    GET_KEPT_PARTS = 190_040, "Skylark", "", Supported, "copy the records that a master keeps beyond its log";
    GET_TOPIC_STORAGE = 190_041, "Skylark", "", Supported, "get a topic's size, oldest message and effective retention";
    START_QUEUE = 190_042, "Skylark", "", Supported, "set the first offset of a queue that has never had a message";
    GET_GROUP_ACTIVITY = 190_050, "Skylark", "", Supported, "get the lag, failures and waiting retries of consumer groups";
    INSPECT_MESSAGE = 190_051, "Skylark", "", Supported, "get the state of a message in a consumer group, or of a deferred message";
    SKIP_MESSAGE = 190_052, "Skylark", "", Supported, "move a group's next message in a queue to its dead-letter topic";
    REMOVE_SUBSCRIPTION = 190_053, "Skylark", "", Supported, "remove a group's offsets in one topic";
    SEND_COMBINED = 190_054, "Skylark", "", Supported, "send independent messages in one request, and get a result for each";
    POP_MESSAGE = 200_050, "client", "5.0", Supported, "receive (pop) messages and hide them from other consumers until a timeout";
    ACK_MESSAGE = 200_051, "client", "5.0", Supported, "acknowledge a popped message";
    PEEK_MESSAGE = 200_052, "mqadmin, proxy", "5.0", Supported, "read messages without consuming them";
    CHANGE_MESSAGE_INVISIBLETIME = 200_053, "client", "5.0", Supported, "change a popped message's invisible time";
    NOTIFICATION = 200_054, "proxy", "5.0", Supported, "wait until a message is available to pop";
    POLLING_INFO = 200_055, "proxy", "5.0", Supported, "count suspended pop requests";
    POP_ROLLBACK = 200_056, "mqadmin", "5.3", Supported, "move pop consumer state out of RocksDB (no effect in Skylark, which does not use RocksDB)";
    POP_LITE_MESSAGE = 200_070, "proxy", "5.5", Supported, "receive (pop) messages from a client's lite topics, in order per lite topic";
    LITE_SUBSCRIPTION_CTL = 200_071, "proxy", "5.5", Supported, "change the lite topics that a client subscribes to";
    ACK_LITE_MESSAGE = 200_072, "none", "5.5", RESERVED, "";
    NOTIFY_UNSUBSCRIBE_LITE = 200_073, "broker", "5.5", Supported, "notify a client that another client took over a lite topic";
    GET_BROKER_LITE_INFO = 200_074, "mqadmin", "5.5", Supported, "get a broker's lite topic counters, parent topics and lite groups";
    GET_PARENT_TOPIC_INFO = 200_075, "mqadmin", "5.5", Supported, "get a parent topic's expiration, groups and number of lite topics";
    GET_LITE_TOPIC_INFO = 200_076, "mqadmin", "5.5", Supported, "get a lite topic's offsets and subscribers";
    GET_LITE_CLIENT_INFO = 200_077, "mqadmin", "5.5", Supported, "get the lite topics that a client subscribes to";
    GET_LITE_GROUP_INFO = 200_078, "mqadmin", "5.5", Supported, "get a lite group's lag";
    TRIGGER_LITE_DISPATCH = 200_079, "mqadmin", "5.5", Supported, "check a lite group's lite topics for undelivered messages";
    BATCH_ACK_MESSAGE = 200_151, "client", "5.0", Supported, "acknowledge several popped messages";
}

impl Code {
    /// The request succeeded.
    pub const SUCCESS: Self = Self(0);
    /// An error that has no more specific code.
    pub const SYSTEM_ERROR: Self = Self(1);
    /// The server is overloaded. Retry later or on another broker.
    pub const SYSTEM_BUSY: Self = Self(2);
    /// The request code is not supported.
    pub const REQUEST_CODE_NOT_SUPPORTED: Self = Self(3);
    /// The message was stored, but the flush timed out.
    pub const FLUSH_DISK_TIMEOUT: Self = Self(10);
    /// The message was stored, but no slave was available.
    pub const SLAVE_NOT_AVAILABLE: Self = Self(11);
    /// The message was stored, but replication timed out.
    pub const FLUSH_SLAVE_TIMEOUT: Self = Self(12);
    /// The message is invalid or exceeds a limit.
    pub const MESSAGE_ILLEGAL: Self = Self(13);
    /// The broker does not currently accept messages.
    pub const SERVICE_NOT_AVAILABLE: Self = Self(14);
    /// The peer's version is not supported.
    pub const VERSION_NOT_SUPPORTED: Self = Self(15);
    /// Permission was denied.
    pub const NO_PERMISSION: Self = Self(16);
    /// The topic does not exist.
    pub const TOPIC_NOT_EXIST: Self = Self(17);
    /// The topic already exists.
    pub const TOPIC_EXIST_ALREADY: Self = Self(18);
    /// The queue has no new messages.
    pub const PULL_NOT_FOUND: Self = Self(19);
    /// No message matched the filter. Pull again immediately.
    pub const PULL_RETRY_IMMEDIATELY: Self = Self(20);
    /// The requested offset is outside the queue's range.
    pub const PULL_OFFSET_MOVED: Self = Self(21);
    /// The query found no result.
    pub const QUERY_NOT_FOUND: Self = Self(22);
    /// The filter expression is invalid.
    pub const SUBSCRIPTION_PARSE_FAILED: Self = Self(23);
    /// The consumer group does not subscribe to the topic.
    pub const SUBSCRIPTION_NOT_EXIST: Self = Self(24);
    /// The broker's version of the subscription is older than the one in the request.
    pub const SUBSCRIPTION_NOT_LATEST: Self = Self(25);
    /// The consumer group does not exist.
    pub const SUBSCRIPTION_GROUP_NOT_EXIST: Self = Self(26);
    /// A request field has an invalid value.
    pub const INVALID_PARAMETER: Self = Self(29);
    /// The message does not exist or is not in flight.
    pub const NO_MESSAGE: Self = Self(208);
    /// Too many requests are already suspended.
    pub const POLLING_FULL: Self = Self(209);
    /// No message arrived before the long poll timed out.
    pub const POLLING_TIMEOUT: Self = Self(210);
    /// No consumer of the group is connected.
    pub const CONSUMER_NOT_ONLINE: Self = Self(206);
    /// A request that was forwarded to a consumer timed out.
    pub const CONSUME_MSG_TIMEOUT: Self = Self(207);
    /// The request was throttled.
    pub const FLOW_CONTROL: Self = Self(215);
    /// The operation is not allowed in the current state.
    pub const ILLEGAL_OPERATION: Self = Self(604);
    /// The server is shutting down.
    pub const GO_AWAY: Self = Self(1500);
    /// The broker or the client has reached its limit on subscriptions to lite topics.
    pub const LITE_SUBSCRIPTION_QUOTA_EXCEEDED: Self = Self(2018);
    /// The broker has reached its limit of light queues.
    pub const LMQ_QUOTA_EXCEEDED: Self = Self(2017);
    /// A conditional send or a marker was not stored, and its lane must be opened again. Apache has no such code.
    pub const LANE_CONFLICT: Self = Self(19_000);

    /// Returns the protocol's name for the code, or `UNKNOWN`.
    pub const fn name(self) -> &'static str {
        match self.0 {
            0 => "SUCCESS",
            1 => "SYSTEM_ERROR",
            2 => "SYSTEM_BUSY",
            3 => "REQUEST_CODE_NOT_SUPPORTED",
            4 => "TRANSACTION_FAILED",
            10 => "FLUSH_DISK_TIMEOUT",
            11 => "SLAVE_NOT_AVAILABLE",
            12 => "FLUSH_SLAVE_TIMEOUT",
            13 => "MESSAGE_ILLEGAL",
            14 => "SERVICE_NOT_AVAILABLE",
            15 => "VERSION_NOT_SUPPORTED",
            16 => "NO_PERMISSION",
            17 => "TOPIC_NOT_EXIST",
            18 => "TOPIC_EXIST_ALREADY",
            19 => "PULL_NOT_FOUND",
            20 => "PULL_RETRY_IMMEDIATELY",
            21 => "PULL_OFFSET_MOVED",
            22 => "QUERY_NOT_FOUND",
            23 => "SUBSCRIPTION_PARSE_FAILED",
            24 => "SUBSCRIPTION_NOT_EXIST",
            25 => "SUBSCRIPTION_NOT_LATEST",
            26 => "SUBSCRIPTION_GROUP_NOT_EXIST",
            27 => "FILTER_DATA_NOT_EXIST",
            28 => "FILTER_DATA_NOT_LATEST",
            29 => "INVALID_PARAMETER",
            200 => "TRANSACTION_SHOULD_COMMIT",
            201 => "TRANSACTION_SHOULD_ROLLBACK",
            202 => "TRANSACTION_STATE_UNKNOW",
            203 => "TRANSACTION_STATE_GROUP_WRONG",
            204 => "NO_BUYER_ID",
            205 => "NOT_IN_CURRENT_UNIT",
            206 => "CONSUMER_NOT_ONLINE",
            207 => "CONSUME_MSG_TIMEOUT",
            208 => "NO_MESSAGE",
            209 => "POLLING_FULL",
            210 => "POLLING_TIMEOUT",
            211 => "BROKER_NOT_EXIST",
            212 => "BROKER_DISPATCH_NOT_COMPLETE",
            213 => "BROADCAST_CONSUMPTION",
            215 => "FLOW_CONTROL",
            501 => "NOT_LEADER_FOR_QUEUE",
            604 => "ILLEGAL_OPERATION",
            1500 => "GO_AWAY",
            2018 => "LITE_SUBSCRIPTION_QUOTA_EXCEEDED",
            2017 => "LMQ_QUOTA_EXCEEDED",
            3001 => "USER_NOT_EXIST",
            3002 => "POLICY_NOT_EXIST",
            19_000 => "LANE_CONFLICT",
            _ => "UNKNOWN",
        }
    }
}

/// The peer's programming language. The value is the language byte of a binary header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Language(pub u8);

const LANGUAGES: [&str; 14] = [
    "JAVA", "CPP", "DOTNET", "PYTHON", "DELPHI", "ERLANG", "RUBY", "OTHER", "HTTP", "GO", "PHP", "OMS", "RUST",
    "NODE_JS",
];

impl Language {
    /// The default for a header without a language.
    pub const JAVA: Self = Self(0);
    /// Any unrecognized language.
    pub const OTHER: Self = Self(7);
    /// The value that Skylark sends in the header's `language` field.
    pub const RUST: Self = Self(12);

    /// Returns the language's name, or `OTHER` for an unrecognized value.
    pub fn name(self) -> &'static str {
        LANGUAGES.get(usize::from(self.0)).copied().unwrap_or("OTHER")
    }

    /// Returns the language with this name, or `OTHER` for an unrecognized name.
    pub fn from_name(name: &[u8]) -> Self {
        LANGUAGES.iter().position(|n| n.as_bytes() == name).map_or(Self::OTHER, |n| Self(n as u8))
    }
}
