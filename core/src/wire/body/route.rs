//! Topic routes and cluster info: a NameServer's responses to request codes 105 and 106.
//!
//! Invariants: the JSON is compact, its keys are sorted, and `brokerAddrs` is always present (the Go client panics
//! without it).

use super::object::{Value, encode_object, members};
use super::try_push;
use crate::prelude::*;
use crate::sorted;
use crate::wire::WireError;
use crate::wire::json::{self, Object, Reader};

/// The master and slaves that share one broker name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BrokerData {
    /// The name of the cluster that the brokers belong to.
    pub cluster: String,
    /// The broker name.
    pub name: String,
    /// The id and `host:port` of each broker, sorted by id. The master has id 0.
    pub addresses: Vec<(i64, String)>,
    /// Whether a slave may act as the master while the master is down.
    pub acting_master: bool,
}

impl BrokerData {
    fn write(&self, o: &mut Object<'_>, standard: bool) {
        self.write_addresses(o, standard);
        o.str("brokerName", &self.name);
        o.str("cluster", &self.cluster);
        o.bool("enableActingMaster", self.acting_master);
    }

    fn write_addresses(&self, o: &mut Object<'_>, standard: bool) {
        o.object("brokerAddrs", |o| {
            for (id, address) in &self.addresses {
                o.raw_key(
                    |out| {
                        out.extend_from_slice(if standard { b"\"" } else { b"" });
                        json::int(out, *id);
                        out.extend_from_slice(if standard { b"\"" } else { b"" });
                    },
                    |out| json::string(out, address),
                );
            }
        });
    }

    /// Encodes the response to `GET_BROKER_MEMBER_GROUP`. The response does not include the `acting_master` field.
    pub fn encode_members(&self) -> Vec<u8> {
        encode_object(|o| {
            o.object("brokerMemberGroup", |o| {
                self.write_addresses(o, true);
                o.str("brokerName", &self.name);
                o.str("cluster", &self.cluster);
            });
        })
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let mut data = Self::default();
        r.object(|r, key| {
            match &*key {
                "brokerAddrs" => r.object(|r, id| {
                    let id = id.parse().map_err(|_| WireError::Malformed { item: "broker id", at: 0 })?;
                    let address = r.string()?;
                    try_push(&mut data.addresses, (id, address))
                })?,
                "brokerName" => data.name = r.string()?,
                "cluster" => data.cluster = r.string()?,
                "enableActingMaster" => data.acting_master = r.bool()?,
                _ => r.skip()?,
            }
            Ok(())
        })?;
        sorted::sort(&mut data.addresses);
        Ok(data)
    }

    /// Returns the master's address, or `None` if no master is registered.
    pub fn master(&self) -> Option<&str> {
        self.addresses.iter().find(|(id, _)| *id == 0).map(|(_, address)| &**address)
    }

    /// Returns the address of the master, or of a slave if there is no master.
    pub fn master_or_slave(&self) -> Option<&str> {
        self.master().or_else(|| self.addresses.first().map(|(_, address)| address.as_str()))
    }
}

/// A topic's queues under one broker name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueData {
    /// The broker name.
    pub broker: String,
    /// The number of queues that consumers read from.
    pub read_queues: i32,
    /// The number of queues that producers write to.
    pub write_queues: i32,
    /// Permission bits: 4 for read, 2 for write, and 1 if the topic may serve as the template for auto-created topics.
    pub perm: i32,
    /// RocketMQ's `topicSysFlag` bits, used in multi-unit deployments: 1 marks a unit topic, and 2 a topic with unit
    /// subscriptions.
    pub sys_flag: i32,
}

members!(QueueData, Self::default(), {
    broker = "brokerName",
    perm = "perm",
    read_queues = "readQueueNums",
    sys_flag = "topicSysFlag" | "topicSynFlag",
    write_queues = "writeQueueNums",
});

/// The brokers and queues of a topic, as reported by a NameServer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicRoute {
    /// The addresses of the brokers that `queues` refers to.
    pub brokers: Vec<BrokerData>,
    /// The topic's queues under each broker name.
    pub queues: Vec<QueueData>,
    /// The ordered-topic configuration, such as `broker-a:4;broker-b:4`. If present, producers use it instead of
    /// `queues`.
    pub order_conf: Option<String>,
}

impl TopicRoute {
    /// Returns whether any broker name in the route currently has no master.
    pub fn is_headless(&self) -> bool {
        self.brokers.iter().any(|broker| broker.addresses.iter().all(|(id, _)| *id != 0))
    }

    /// Encodes the route as JSON. With `standard`, broker ids are quoted. Otherwise they are unquoted, as older peers
    /// expect.
    pub fn encode(&self, standard: bool) -> Vec<u8> {
        self.encode_with_placement(standard, &[], None, None, "")
    }

    pub fn encode_with_placement(
        &self,
        standard: bool,
        absent: &[&str],
        key_queues: Option<&str>,
        home: Option<&str>,
        replaced: &str,
    ) -> Vec<u8> {
        encode_object(|o| {
            if !absent.is_empty() {
                o.strings(super::placement::ABSENT_KEY, absent);
            }
            o.list("brokerDatas", &self.brokers, |out, b| json::object(out, |o| b.write(o, standard)));
            o.object("filterServerTable", |_| {});
            if let Some(queues) = key_queues {
                o.str(super::placement::KEY_QUEUES_KEY, queues);
            }
            if let Some(home) = home {
                o.str(super::placement::HOME_KEY, home);
            }
            o.put("orderTopicConf", &self.order_conf);
            o.put("queueDatas", &self.queues);
            if !replaced.is_empty() {
                o.str(super::placement::REPLACED_KEY, replaced);
            }
        })
    }

    /// Decodes a route from JSON, with quoted or unquoted broker ids.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut route = Self::default();
        Reader::new(bytes).object(|r, key| match &*key {
            "brokerDatas" => r.list(|r| try_push(&mut route.brokers, BrokerData::read(r)?)),
            "queueDatas" => Vec::read(r).map(|queues| route.queues = queues),
            "orderTopicConf" => {
                route.order_conf = Some(r.string()?).filter(|conf| !conf.is_empty());
                Ok(())
            }
            _ => r.skip(),
        })?;
        Ok(route)
    }
}

/// All clusters and brokers that are registered with a NameServer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterInfo {
    /// One entry per broker name.
    pub brokers: Vec<BrokerData>,
    /// Each cluster name with the names of its brokers.
    pub clusters: Vec<(String, Vec<String>)>,
}

impl ClusterInfo {
    /// Encodes the cluster info as JSON.
    pub fn encode(&self) -> Vec<u8> {
        encode_object(|o| {
            o.object("brokerAddrTable", |o| {
                for broker in &self.brokers {
                    o.object(&broker.name, |o| broker.write(o, true));
                }
            });
            o.put("clusterAddrTable", &self.clusters);
        })
    }

    /// Decodes cluster info from JSON.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut info = Self::default();
        Reader::new(bytes).object(|r, key| match &*key {
            "brokerAddrTable" => r.object(|r, name| {
                let mut data = BrokerData::read(r)?;
                data.name = name.into_owned();
                try_push(&mut info.brokers, data)
            }),
            "clusterAddrTable" => Vec::read(r).map(|clusters| info.clusters = clusters),
            _ => r.skip(),
        })?;
        Ok(info)
    }
}
