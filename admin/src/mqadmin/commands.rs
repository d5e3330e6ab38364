//! The table of admin commands, and the help text of their flags.

/// The definition of an admin command.
#[derive(Clone, Copy, Debug)]
pub struct CommandSpec {
    pub name: &'static str,
    /// The flags, each as `short long`. The suffix `!` marks a required flag, and `?` a switch without a value.
    flags: &'static str,
    /// The one-line help text.
    pub about: &'static str,
    /// Example arguments.
    pub example: &'static str,
    /// For a destructive command, the flag that names what it destroys, such as `topic`. `None` for other commands.
    pub destroys: Option<&'static str>,
}

/// A flag of an admin command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flag {
    /// The single-character option, such as `t` for `-t`.
    pub short: Option<char>,
    /// The long option, such as `topic` for `--topic`.
    pub name: &'static str,
    pub required: bool,
    /// Whether the flag takes no value.
    pub switch: bool,
}

impl CommandSpec {
    /// Returns the flags that the command accepts.
    pub fn flags(&self) -> impl Iterator<Item = Flag> + use<> {
        self.flags.split(", ").filter(|flag| !flag.is_empty()).map(|flag| {
            let (short, long) = flag.split_once(' ').unwrap_or(("", flag));
            let name = long.trim_end_matches(['!', '?']);
            Flag { short: short.chars().next(), name, required: long.ends_with('!'), switch: long.ends_with('?') }
        })
    }
}

/// Builds a row of [`COMMANDS`].
const fn command(
    name: &'static str,
    flags: &'static str,
    about: &'static str,
    example: &'static str,
    destroys: Option<&'static str>,
) -> CommandSpec {
    CommandSpec { name, flags, about, example, destroys }
}

/// All admin commands.
#[rustfmt::skip]
pub const COMMANDS: &[CommandSpec] = &[
    command("clusterList", "m moreStats?, c clusterName", "List brokers with their version, throughput and disk usage", "", None),
    command("brokerStatus", "b brokerAddr, c clusterName", "Show a broker's runtime statistics", "-b 127.0.0.1:10911", None),
    command("getBrokerConfig", "b brokerAddr, c clusterName", "Show a broker's configuration", "-b 127.0.0.1:10911", None),
    command("updateBrokerConfig", "b brokerAddr, c clusterName, k key!, v value!", "Change a setting of a running broker. The change survives restarts", "-b 127.0.0.1:10911 -k maxMessageSize -v 8M", None),
    command("haStatus", "b brokerAddr, c clusterName", "Show a master's replication status and replica lag", "-b 127.0.0.1:10911", None),
    command("brokerHistory", "b brokerAddr!, s timestamp", "Show a broker's traffic and consumer lag in the last hour, its recent events and its replicas; with -s, only after a given time. Skylark only", "-b 127.0.0.1:10911 -s 15m", None),
    command("departedBrokers", "", "List the brokers that left the cluster in the last 24 hours and have not returned. Skylark only", "", None),
    command("addMember", "b brokerAddr!, m member!", "Add a node to a Raft group; run this against the leader before starting the node", "-b 127.0.0.1:10911 -m n3-10.0.0.6:40911", None),
    command("removeMember", "b brokerAddr!, m member!", "Remove a permanently failed node from a Raft group; run this against the leader", "-b 127.0.0.1:10911 -m n2", None),
    command("wipeWritePerm", "b brokerName!", "Revoke a broker's write permission in all routes, so that producers send to other brokers", "-b broker-a", None),
    command("addWritePerm", "b brokerName!", "Restore a broker's write permission in all topic routes, so that producers send to it again", "-b broker-a", None),
    command("cleanExpiredCQ", "b brokerAddr, c cluster", "Accepted for compatibility with Apache RocketMQ; has no effect, because Skylark deletes expired ConsumeQueue files automatically", "-b 127.0.0.1:10911", None),
    command("cleanUnusedTopic", "b brokerAddr, c cluster", "Accepted for compatibility with Apache RocketMQ; has no effect, because Skylark removes a deleted topic's queues automatically", "-b 127.0.0.1:10911", None),
    command("deleteExpiredCommitLog", "b brokerAddr, c cluster", "Delete commit log segments that are past their retention time, without waiting for the scheduled hour", "-b 127.0.0.1:10911", None),
    command("getNamesrvConfig", "", "Show the configuration of the NameServers", "", None),
    command("updateNamesrvConfig", "k key!, v value!", "Change a setting of the running NameServers", "-k orderMessageEnable -v true", None),
    command("updateKvConfig", "s namespace!, k key!, v value!", "Set a key-value entry on the NameServers", "-s ORDER_TOPIC_CONFIG -k orders -v broker-a:8", None),
    command("deleteKvConfig", "s namespace!, k key!", "Delete a key-value entry from the NameServers", "-s ORDER_TOPIC_CONFIG -k orders", Some("key")),
    command("topicList", "c clusterModel?", "List all topics; with -c, also their clusters and consumer groups", "", None),
    command("topicRoute", "t topic!", "Show a topic's route: its brokers, queue counts and permissions", "-t orders", None),
    command("topicClusterList", "t topic!", "List the clusters that host a topic", "-t orders", None),
    command("topicStatus", "t topic!, s timestamp", "Show the minimum and maximum offset of each queue; with -s, also the offset at a given time", "-t orders", None),
    command("updateTopic", "b brokerAddr, c clusterName, t topic!, r readQueueNums, w writeQueueNums, p perm, o order, u unit, s hasUnitSub, a attributes", "Create or change a topic; omitted flags keep an existing topic's values. Requires -b or -c", "-c DefaultCluster -t orders -r 8 -w 8", None),
    command("updateTopicPerm", "b brokerAddr, c clusterName, t topic!, p perm!", "Set a topic's permission: 2 write-only, 4 read-only, 6 read-write", "-b 127.0.0.1:10911 -t orders -p 4", None),
    command("deleteTopic", "c clusterName!, t topic!", "Delete a topic and all its messages", "-c DefaultCluster -t orders", Some("topic")),
    command("statsAll", "a activeTopic?, t topic", "Show throughput, 24-hour message counts and consumer lag by topic and consumer group", "", None),
    command("queryCq", "b broker, t topic!, q queue!, i index!, c count", "List a queue's index (ConsumeQueue) entries, which locate its messages in the commit log", "-b 127.0.0.1:10911 -t orders -q 0 -i 0", None),
    command("updateSubGroup", "b brokerAddr, c clusterName, g groupName!, s consumeEnable, m consumeFromMinEnable, d consumeBroadcastEnable, o consumeMessageOrderly, q retryQueueNums, r retryMaxTimes, i brokerId, w whichBrokerWhenConsumeSlowly, a notifyConsumerIdsChanged, attributes", "Create a consumer group or replace its configuration; omitted flags revert to their defaults. Requires -b or -c", "-c DefaultCluster -g billing -r 5", None),
    command("deleteSubGroup", "b brokerAddr, c clusterName, g groupName!, r removeOffset", "Delete a consumer group. Requires -b or -c", "-c DefaultCluster -g billing -r true", Some("groupName")),
    command("getConsumerConfig", "g groupName!", "Show a consumer group's configuration", "-g billing", None),
    command("consumerProgress", "g groupName, t topicName", "Show consumer lag (the 'behind' column) for all groups; with -g, one group's offsets and lag per queue", "-g billing", None),
    command("brokerConsumeStats", "b brokerAddr!", "Show the offsets and lag of every consumer group on a broker", "-b 127.0.0.1:10911", None),
    command("consumerConnection", "g consumerGroup!, b brokerAddr", "Show a consumer group's connected clients and subscriptions", "-g billing", None),
    command("producerConnection", "g producerGroup!, t topic!", "List a producer group's connected clients", "-g shop -t orders", None),
    command("producer", "b broker!", "List all producers connected to a broker", "-b 127.0.0.1:10911", None),
    command("consumerStatus", "g consumerGroup!, i clientId, s jstack?", "List a consumer group's clients; with -i, show the runtime state of one client", "-g billing", None),
    command("cloneGroupOffset", "s srcGroup!, d destGroup!, t topic!, o offline", "Copy a topic's consumer offsets from one group to another", "-s billing -d billing-2 -t orders", None),
    command("setConsumeMode", "b brokerAddr, c clusterName, t topicName!, g groupName!, m mode!, q popShareQueueNum", "Set a consumer group's mode (PULL or POP) for a topic; applies to clients that use server-side assignment. Requires -b or -c", "-c DefaultCluster -t orders -g billing -m POP", None),
    command("resetOffsetByTime", "g group!, t topic!, s timestamp, f force, b broker, q queue, o offset", "Rewind or advance a consumer group: reset its offsets to a point in time (-s), or reset one queue to an offset (-q and -o)", "-g billing -t orders -s now", Some("group")),
    command("skipAccumulatedMessage", "g group!, t topic!, f force", "Skip a consumer group's backlog: reset offsets to the end of a topic", "-g billing -t orders", Some("group")),
    command("queryMsgById", "t topic!, i msgId!", "Find a message by its broker-assigned ID (offsetMsgId) or its producer-assigned ID", "-t orders -i 7F0000010000B18F0000000000001585", None),
    command("queryMsgByUniqueKey", "t topic!, i msgId!", "Find a message by its producer-assigned ID (UNIQ_KEY)", "-t orders -i FD0000000000000000000000000000025", None),
    command("queryMsgByKey", "t topic!, k msgKey!, b beginTimestamp, e endTimestamp, m maxNum", "Find messages by key", "-t orders -k o-1001", None),
    command("queryMsgByOffset", "t topic!, b brokerName!, i queueId!, o offset!", "Find a message by its queue offset", "-t orders -b broker-a -i 0 -o 42", None),
    command("getBrokerLiteInfo", "b brokerAddr, c cluster, d showDetail?", "Show a broker's numbers of lite topics and lite subscriptions; with -d, also its parent topics and lite groups", "-c DefaultCluster -d", None),
    command("getParentTopicInfo", "p parentTopic!", "Show a topic's number of lite topics, their expiration in minutes (ttl), and its lite groups", "-p inbox", None),
    command("getLiteTopicInfo", "p parentTopic!, l liteTopic!, s showClientId?", "Show a lite topic's offsets; with -s, also its subscribers", "-p inbox -l alice", None),
    command("getLiteClientInfo", "p parentTopic!, g group!, c clientId!, s showDetail?", "Show the activity of a lite group's client; with -s, also the lite topics that it subscribes to", "-p sessions -g workers -c worker-1", None),
    command("getLiteGroupInfo", "p parentTopic!, g group!, l liteTopic, k topK", "Show a lite group's lag and its most lagging lite topics; with -l, its offsets in one lite topic", "-p sessions -g workers", None),
    command("triggerLiteDispatch", "p parentTopic!, g group!, c clientId, b brokerName", "Make brokers check a lite group's subscriptions for undelivered messages", "-p sessions -g workers", None),
    command("createUser", "b brokerAddr, c clusterName, u username!, p password!, t userType", "Create a user", "-c DefaultCluster -u alice -p SECRET", None),
    command("updateUser", "b brokerAddr, c clusterName, u username!, p password, t userType, s userStatus", "Change a user's password, type or status", "-c DefaultCluster -u alice -s disable", None),
    command("deleteUser", "b brokerAddr, c clusterName, u username!", "Delete a user and the user's ACL policies", "-c DefaultCluster -u alice", Some("username")),
    command("getUser", "b brokerAddr, c clusterName, u username!", "Show a user's type and status", "-c DefaultCluster -u alice", None),
    command("listUser", "b brokerAddr, c clusterName, f filter", "List users", "-c DefaultCluster", None),
    command("createAcl", "b brokerAddr, c clusterName, s subject!, r resources!, a actions!, i sourceIp, d decision", "Create an ACL that allows or denies a user's actions on resources", "-c DefaultCluster -s User:alice -r 'Topic:orders,Group:b*' -a Pub,Sub", None),
    command("updateAcl", "b brokerAddr, c clusterName, s subject!, r resources!, a actions!, i sourceIp, d decision", "Update a user's ACL entries for the given resources", "-c DefaultCluster -s User:alice -r Topic:orders -a Sub", None),
    command("deleteAcl", "b brokerAddr, c clusterName, s subject!, r resources", "Delete a user's ACL entries for the given resources, or all of them", "-c DefaultCluster -s User:alice -r Topic:orders", Some("subject")),
    command("getAcl", "b brokerAddr, c clusterName, s subject!", "Show a user's ACL", "-c DefaultCluster -s User:alice", None),
    command("listAcl", "b brokerAddr, c clusterName, s subject, r resource", "List the ACLs of all users", "-c DefaultCluster", None),
];

/// The long name, value placeholder and help text of each flag.
#[rustfmt::skip]
pub const FLAGS: &[(&str, &str, &str)] = &[
    ("actions", "LIST", "Comma-separated actions: Pub, Sub, Create, Update, Delete, Get, List, All"),
    ("activeTopic", "", "Show only topics that received messages in the last 24 hours"),
    ("attributes", "LIST", "Attributes to set (+) or remove (-), such as +message.type=FIFO,-other"),
    ("beginTimestamp", "TIME", "Earliest store time, inclusive: 2030-01-31T08:00:00Z, Unix milliseconds, or a relative time (15m means 15 minutes ago)"),
    ("brokerAddr", "HOST:PORT", "Address of the broker"),
    ("broker", "HOST:PORT", "Address of the broker"),
    ("brokerId", "ID", "ID of the broker to consume from; 0 is the master [default: 0]"),
    ("brokerName", "NAME", "Name of the broker"),
    ("clientId", "ID", "ID of the client"),
    ("clusterModel", "", "Also show each topic's clusters and consumer groups"),
    ("clusterName", "NAME", "Apply to the brokers of this cluster"),
    ("cluster", "NAME", "Apply to the brokers of this cluster"),
    ("consumeBroadcastEnable", "BOOL", "Allow broadcast consumption, in which each consumer receives every message [default: true]"),
    ("consumeEnable", "BOOL", "Allow the group to consume [default: true]"),
    ("consumeFromMinEnable", "BOOL", "Stored for compatibility with Apache RocketMQ; has no effect in Skylark [default: true]"),
    ("consumeMessageOrderly", "BOOL", "Consume messages in order [default: false]"),
    ("consumerGroup", "NAME", "Name of the consumer group"),
    ("count", "N", "Number of entries to list [default: 10]"),
    ("decision", "WORD", "Effect of the entry: Allow or Deny [default: Allow]"),
    ("destGroup", "NAME", "Consumer group to copy the offsets to"),
    ("endTimestamp", "TIME", "Latest store time, inclusive, in the same formats as --beginTimestamp"),
    ("filter", "PART", "List only users whose name contains this text"),
    ("force", "BOOL", "Allow offsets to move forward, skipping unconsumed messages [default: true]"),
    ("group", "NAME", "Name of the consumer group"),
    ("groupName", "NAME", "Name of the consumer group"),
    ("hasUnitSub", "BOOL", "Set the topic's hasUnitSub flag, for compatibility with Apache RocketMQ; does not affect message delivery in Skylark [default: false]"),
    ("index", "N", "Queue offset of the first entry to list"),
    ("jstack", "", "Include the client's thread stack traces"),
    ("key", "NAME", "Name of the setting or key"),
    ("liteTopic", "NAME", "Name of the lite topic"),
    ("maxNum", "N", "Maximum number of messages [default: 64]"),
    ("member", "NAME", "Raft node to add (as ID-HOST:PORT, such as n3-10.0.0.6:40911) or to remove (as its ID, such as n3)"),
    ("mode", "MODE", "PULL (each queue is assigned to one consumer) or POP (consumers share queues)"),
    ("moreStats", "", "Show message counts for yesterday and today"),
    ("msgId", "ID", "Message ID"),
    ("msgKey", "KEY", "Message key to search for"),
    ("namespace", "NAME", "Namespace of the key"),
    ("notifyConsumerIdsChanged", "BOOL", "Notify consumers when a member joins or leaves the group [default: true]"),
    ("offline", "BOOL", "Copy offsets even if the source group's connected consumers do not subscribe to the topic [default: false]"),
    ("offset", "N", "Queue offset"),
    ("order", "BOOL", "Mark the topic as ordered [default: false]"),
    ("parentTopic", "NAME", "Name of the topic that holds the lite topics"),
    ("password", "SECRET", "The user's password (secret key)"),
    ("perm", "N", "Topic permission: 2 write-only, 4 read-only, 6 read-write [default: 6]"),
    ("popShareQueueNum", "N", "In POP mode, number of other consumers whose queues each consumer also reads; 0 means that every consumer reads all queues [default: 0]"),
    ("producerGroup", "NAME", "Name of the producer group"),
    ("queue", "N", "Queue ID"),
    ("queueId", "N", "Queue ID"),
    ("readQueueNums", "N", "Number of read queues on each broker [default: 8]"),
    ("removeOffset", "BOOL", "Also delete the group's consumer offsets [default: false]"),
    ("resource", "PART", "List only resources whose name contains this text"),
    ("resources", "LIST", "Comma-separated resources, such as Topic:orders, Topic:orders-*, Group:*, Cluster:NAME or *"),
    ("retryMaxTimes", "N", "Maximum number of retries before a message moves to the dead-letter queue [default: 16]"),
    ("retryQueueNums", "N", "Number of queues in the group's retry topic [default: 1]"),
    ("showClientId", "", "List the subscribed clients"),
    ("showDetail", "", "List the details"),
    ("sourceIp", "LIST", "Apply only to clients from these IP addresses or CIDR ranges [default: any address]"),
    ("srcGroup", "NAME", "Consumer group to copy the offsets from"),
    ("subject", "User:NAME", "User that the ACL applies to"),
    ("timestamp", "TIME", "Point in time: 2030-01-31T08:00:00Z, Unix milliseconds, a relative time (15m means 15 minutes ago), now, 0 for the start, or -1 for the end"),
    ("topic", "NAME", "Name of the topic"),
    ("topicName", "NAME", "Name of the topic"),
    ("topK", "N", "Number of most lagging lite topics to list [default: 20]"),
    ("unit", "BOOL", "Set the topic's unit flag, for compatibility with Apache RocketMQ; does not affect message delivery in Skylark [default: false]"),
    ("userStatus", "WORD", "Status of the user: enable or disable"),
    ("userType", "WORD", "Type of the user: Super (all permissions) or Normal"),
    ("username", "NAME", "Name of the user"),
    ("value", "TEXT", "New value"),
    ("whichBrokerWhenConsumeSlowly", "ID", "ID of the broker to consume from when the group is lagging [default: 1]"),
    ("writeQueueNums", "N", "Number of write queues on each broker [default: 8]"),
];
