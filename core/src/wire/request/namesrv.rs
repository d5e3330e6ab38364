//! Requests from admin tools and brokers to a NameServer, other than routes and registrations.

use super::macros::{Body, family};

family! {
    /// A request to a NameServer.
    Namesrv<'a> {
        /// Sets a key in a namespace (code 100).
        PutKv = PUT_KV_CONFIG {
            namespace: &'a str = "namespace",
            key: &'a str = "key",
            value: &'a str = "value",
        },
        /// Gets the value of a key (code 101).
        GetKv = GET_KV_CONFIG {
            namespace: &'a str = "namespace",
            key: &'a str = "key",
        },
        /// Deletes a key (code 102).
        DeleteKv = DELETE_KV_CONFIG {
            namespace: &'a str = "namespace",
            key: &'a str = "key",
        },
        /// Lists the keys and values in a namespace (code 219).
        ListKv = GET_KVLIST_BY_NAMESPACE {
            namespace: &'a str = "namespace",
        },
        /// Updates NameServer settings (code 318).
        UpdateConfig = UPDATE_NAMESRV_CONFIG {
            /// Properties text with one `key=value` per line.
            properties: Body<'a> = "",
        },
        /// Gets all NameServer settings as properties text (code 319).
        Config = GET_NAMESRV_CONFIG,
        /// Revokes a broker's write permission in all routes, until the broker registers a change (code 205).
        WipeWrite = WIPE_WRITE_PERM_OF_BROKER {
            /// The broker name.
            broker: &'a str = "brokerName",
        },
        /// Restores a broker's read and write permission in all routes (code 327).
        AddWrite = ADD_WRITE_PERM_OF_BROKER {
            /// The broker name.
            broker: &'a str = "brokerName",
        },
        /// Deletes a topic from the routes, until a broker registers it again (code 216).
        DeleteTopic = DELETE_TOPIC_IN_NAMESRV {
            topic: &'a str = "topic",
            /// Limits the deletion to the brokers of this cluster.
            cluster: Option<&'a str> = "clusterName",
        },
        /// Registers the queues of one topic (code 217).
        RegisterTopic = REGISTER_TOPIC_IN_NAMESRV {
            topic: &'a str = "topic",
            /// A JSON route that contains only the queue data.
            route: Body<'a> = "",
        },
        /// Lists a cluster's topics (code 224).
        ClusterTopics = GET_TOPICS_BY_CLUSTER {
            cluster: &'a str = "cluster",
        },
        /// Lists the cluster and broker names, which RocketMQ treats as system topics (code 304).
        SystemTopics = GET_SYSTEM_TOPIC_LIST_FROM_NS,
        /// Lists the topics whose `topicSysFlag` has `FLAG_UNIT`, a flag for RocketMQ's multi-unit deployments (code
        /// 311).
        UnitTopics = GET_UNIT_TOPIC_LIST,
        /// Lists the topics whose `topicSysFlag` has `FLAG_UNIT_SUB` (code 312).
        UnitSubTopics = GET_HAS_UNIT_SUB_TOPIC_LIST,
        /// Lists the topics whose `topicSysFlag` has `FLAG_UNIT_SUB` but not `FLAG_UNIT` (code 313).
        UnitSubOnlyTopics = GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST,
        /// Checks whether the NameServer has this version of the broker's topic table (code 322). Also counts as a
        /// heartbeat.
        QueryVersion = QUERY_DATA_VERSION {
            /// The broker name.
            name: &'a str = "brokerName",
            address: &'a str = "brokerAddr",
            cluster: &'a str = "clusterName",
            id: i64 = "brokerId",
            /// The topic table version as JSON.
            version: Body<'a> = "",
        },
        /// Reports that a broker is alive (code 904).
        Heartbeat = BROKER_HEARTBEAT {
            cluster: &'a str = "clusterName",
            address: &'a str = "brokerAddr",
            /// The broker name.
            name: &'a str = "brokerName",
        },
        /// Lists the master and slaves of a broker name (code 901).
        Members = GET_BROKER_MEMBER_GROUP {
            cluster: &'a str = "clusterName",
            /// The broker name.
            name: &'a str = "brokerName",
        },
        /// Lists the brokers that were registered recently and are not now (Skylark's own code 190004).
        Departed = GET_DEPARTED_BROKERS,
        /// Removes what the NameServer remembers of a retired broker (Skylark's own code 190016).
        ForgetBroker = FORGET_BROKER {
            broker: &'a str = "brokerName",
        },
        /// Notifies the master and slaves of a broker name that the lowest broker id among them changed (code 905).
        MinIdChanged = NOTIFY_MIN_BROKER_ID_CHANGE {
            /// The new lowest broker id.
            id: Option<i64> = "minBrokerId",
            /// The broker name.
            name: Option<&'a str> = "brokerName",
            /// The address of the broker with the lowest id.
            address: Option<&'a str> = "minBrokerAddr",
            /// The address of the broker that went offline, if any.
            offline: Option<&'a str> = "offlineBrokerAddr",
            /// The replication address of the broker with the lowest id.
            ha: Option<&'a str> = "haBrokerAddr",
        },
    }
}
