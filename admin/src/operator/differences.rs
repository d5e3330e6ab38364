//! Compares the users, topics and consumer groups of one cluster's servers.
//!
//! Passwords and token revocations are not compared, because no server reveals them.
//!
//! Invariant: a server that cannot be read is listed in [`Comparison::unknown`], and never counts as lacking anything.

use std::fmt;

use serde_json::Value;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::wire::body::GroupConfig;
use skylark_core::wire::body::drain::LITE_MOVED;
use skylark_core::wire::body::placement::WRITE;
use skylark_core::wire::body::transfer::history_queues;
use skylark_core::wire::names::{BRIDGE_GROUP_PREFIX, HOLD_ATTRIBUTE, held_topics, is_system_group};
use skylark_core::wire::types::TopicConfig;

use super::topic::{is_lite, lite_since, settings_of};
use super::{Failure, GroupState, Result, Server, ServerRole, User, has_paused_keys, is_system_topic, join_all};
use crate::Invocation;

/// The property that says whether a server has a user.
const EXISTS: &str = "exists";
/// The value of an attribute or a permission that a server does not have.
const UNSET: &str = "unset";

/// The values of one user, topic or group on one server, by property.
type Properties = OrdMap<String, String>;
type MasterTopics<'a> = (&'a Server, Result<OrdMap<String, TopicConfig>>);

#[derive(Clone, Debug, Default)]
pub struct Comparison {
    pub differences: Vec<Difference>,
    /// The servers that were left out of the comparison of one kind of object.
    pub unknown: Vec<(ObjectKind, Failure)>,
    /// The topics whose keyed sends a broker has paused.
    pub paused_topics: OrdSet<String>,
}

skylark_core::named_enum! {
    pub enum ObjectKind {
        User = "user",
        Topic = "topic",
        Group = "group",
    }
}

/// A property of a user, topic or group on which servers disagree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    pub kind: ObjectKind,
    pub name: String,
    pub property: String,
    /// The names of the servers that have each value.
    pub values: OrdMap<String, Vec<String>>,
    /// Whether access or a delivery guarantee depends on the server. Other differences can be deliberate.
    pub is_fault: bool,
}

impl Difference {
    /// Returns the servers that lack the user, if that is the difference.
    pub fn missing_on(&self) -> Option<&[String]> {
        self.values.get("false").filter(|_| self.property == EXISTS).map(Vec::as_slice)
    }

    /// Returns the type or the deduplication that a topic has on only some brokers.
    pub fn partial_guarantee(&self) -> Option<&str> {
        let is_guarantee =
            self.kind == ObjectKind::Topic && ["message.type", "message.dedup"].contains(&&*self.property);
        let is_neutral = |value| [UNSET, "UNSPECIFIED", "NORMAL", "MIXED", "false"].contains(&value);
        self.values.keys().map(String::as_str).find(|value| is_guarantee && !is_neutral(*value))
    }

    pub fn to_json(&self) -> Value {
        let Self { kind, name, property, values, .. } = self;
        let values: Value = values.iter().map(|(value, servers)| (value.clone(), servers.clone())).collect();
        serde_json::json!({ "kind": kind.name(), "name": name, "property": property, "values": values })
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = self.kind.name();
        let name = &self.name;
        if let Some(servers) = self.missing_on() {
            return write!(f, "{noun} {name} is missing on {}", servers.join(", "));
        }
        let values: Vec<_> = self.values.iter().map(|(value, on)| format!("{value} on {}", on.join(", "))).collect();
        write!(f, "{noun} {name}: {} is {}", self.property, values.join(", but "))
    }
}

impl Invocation {
    /// Compares `servers`, which must belong to one cluster.
    pub async fn compare(&self, servers: &[Server]) -> Comparison {
        let mut comparison = Comparison::default();
        let found = servers.iter().zip(join_all(servers.iter().map(|server| server.users(self))).await);
        let users = found.filter_map(|(server, found)| {
            found.map(|found| (server, found.users.map(|users| (users, found.has_authorization))))
        });
        let users: Vec<_> = users.collect();

        // Replicas copy the topics and groups of their master.
        let masters: Vec<_> = servers.iter().filter(|server| server.role == ServerRole::Master).collect();
        let topics = join_all(masters.iter().map(async |server| (*server, self.read_topics(server).await))).await;
        let configs = topics.iter().flat_map(|(_, topics)| topics).flat_map(OrdMap::values);
        comparison.paused_topics.extend(configs.filter(|it| has_paused_keys(it)).map(|it| it.name.clone()));
        if users.len() > 1 {
            let users = comparison.keep_known(ObjectKind::User, users);
            comparison.compare_users(&users, &topics);
        }
        if masters.len() > 1 {
            let groups = join_all(masters.iter().map(async |server| (*server, self.read_groups(server).await))).await;
            let topics = comparison.keep_known(ObjectKind::Topic, topics);
            let groups = comparison.keep_known(ObjectKind::Group, groups);
            comparison.compare_topics(&topics);
            comparison.compare_groups(&groups, &topics);
        }
        comparison
    }

    async fn read_topics(&self, server: &Server) -> Result<OrdMap<String, TopicConfig>> {
        let all = self.topic_configs(&server.address).await?;
        // After an undone drain, the former home keeps a read-only parent for the groups that have yet to read it.
        let is_former_home = |topic: &TopicConfig| {
            is_lite(topic)
                && topic.perm & WRITE == 0
                && lite_since(topic) == Some(LITE_MOVED)
                && !has_paused_keys(topic)
        };
        let topics = all.into_iter().filter(|topic| !is_system_topic(&topic.name, &[]) && !is_former_home(topic));
        let settings = |mut topic: TopicConfig| {
            // The queues with a drained broker's history are not a difference in the settings.
            if topic.read_queues <= history_queues(&topic.attributes) {
                topic.read_queues = topic.read_queues.min(topic.write_queues);
            }
            (topic.name.clone(), settings_of(topic))
        };
        Ok(topics.map(settings).collect())
    }

    async fn read_groups(&self, server: &Server) -> Result<OrdMap<String, GroupConfig>> {
        let all = self.group_configs(&server.address).await?;
        // A bridge configures its group for each broker.
        let groups =
            all.into_iter().filter(|it| !is_system_group(&it.name) && !it.name.starts_with(BRIDGE_GROUP_PREFIX));
        Ok(groups.map(|group| (group.name.clone(), group)).collect())
    }
}

impl GroupState {
    /// Returns the settings on which `brokers` disagree.
    pub fn differences(&self, brokers: &[&str]) -> Vec<Difference> {
        group_differences(&self.name, brokers.iter().map(|broker| (*broker, self.configs.get(*broker))))
    }
}

impl Comparison {
    fn keep_known<'a, T>(&mut self, kind: ObjectKind, results: Vec<(&'a Server, Result<T>)>) -> Vec<(&'a Server, T)> {
        let mut known = Vec::new();
        for (server, result) in results {
            match result {
                Ok(value) => known.push((server, value)),
                Err(error) => self.unknown.push((kind, Failure { server: server.name.clone(), error })),
            }
        }
        known
    }

    /// Each server comes with its users, and with whether it enforces their permissions.
    fn compare_users(&mut self, servers: &[(&Server, (Vec<User>, bool))], topics: &[MasterTopics<'_>]) {
        let mut by_name: OrdMap<&str, Vec<_>> = OrdMap::new();
        for (server, (users, has_authorization)) in servers {
            for user in users {
                by_name.entry(&user.name).or_default().push((*server, user, *has_authorization));
            }
        }
        for (name, copies) in by_name {
            let own = || copies.iter().filter(|(server, ..)| server.role != ServerRole::SharedNamesrv);
            if own().next().is_none() {
                continue;
            }
            let presence = servers.iter().map(|(server, _)| {
                let exists = copies.iter().any(|(holder, ..)| holder.name == server.name);
                (&*server.name, properties([(EXISTS, &exists)], &[]))
            });
            let accounts = own().map(|(server, user, _)| {
                let kind = if user.is_super { "super" } else { "normal" };
                let status = if user.is_enabled { "enabled" } else { "disabled" };
                (&*server.name, properties([("type", &kind), ("status", &status)], &[]))
            });
            let acls = own().filter(|(.., enforces)| *enforces).map(|(server, user, _)| (&*server.name, acl(user)));
            let unused = unused_brokers(&copies, topics);
            let is_used = |server: &String| server.split(' ').next().is_none_or(|broker| !unused.contains(&broker));
            for copies in [presence.collect::<Vec<_>>(), accounts.collect(), acls.collect()] {
                for found in differences(ObjectKind::User, name, &copies) {
                    let is_fault = found.values.values().filter(|servers| servers.iter().any(is_used)).count() > 1;
                    self.differences.push(Difference { is_fault, ..found });
                }
            }
        }
    }

    /// A topic need not be on every broker, so only its existing copies are compared.
    fn compare_topics(&mut self, masters: &[(&Server, OrdMap<String, TopicConfig>)]) {
        for name in masters.iter().flat_map(|(_, topics)| topics.keys()).collect::<OrdSet<_>>() {
            let copies =
                masters.iter().filter_map(|(server, all)| Some((&*server.name, topic_properties(all.get(name)?))));
            for found in differences(ObjectKind::Topic, name, &copies.collect::<Vec<_>>()) {
                let is_fault = found.partial_guarantee().is_some();
                self.differences.push(Difference { is_fault, ..found });
            }
        }
    }

    fn compare_groups(
        &mut self,
        masters: &[(&Server, OrdMap<String, GroupConfig>)],
        topics: &[(&Server, OrdMap<String, TopicConfig>)],
    ) {
        for name in masters.iter().flat_map(|(_, groups)| groups.keys()).collect::<OrdSet<_>>() {
            // A lite group is bound only on the brokers that have its topic.
            let bound = masters.iter().find_map(|(_, all)| super::lite::bound_topic(all.get(name)?));
            let lacks_topic = |server: &Server| {
                topics
                    .iter()
                    .any(|(it, all)| it.name == server.name && bound.is_some_and(|topic| !all.contains_key(topic)))
            };
            let hosts = masters.iter().filter(|(server, _)| !lacks_topic(server));
            for found in group_differences(name, hosts.map(|(server, all)| (&*server.name, all.get(name)))) {
                let is_fault = found.property == HOLD_ATTRIBUTE && lacks_hold(&found, topics);
                self.differences.push(Difference { is_fault, ..found });
            }
        }
    }
}

/// Returns the brokers that a user does not need, because its permissions cover only the topics of other brokers. Each of
/// `copies` says whether its server enforces the permissions.
fn unused_brokers<'a>(copies: &[(&Server, &User, bool)], topics: &[MasterTopics<'a>]) -> Vec<&'a str> {
    let grants = || copies.iter().flat_map(|(_, user, _)| &user.permissions).filter(|entry| entry.is_allowed);
    let may_use = |topic: &String| {
        grants().any(|entry| match entry.resource.split_once(':') {
            Some(("Group", _)) => false,
            Some(("Topic", pattern)) => match pattern.find(['*', '$']) {
                Some(at) => topic.starts_with(pattern[..at].split('/').next().unwrap_or_default()),
                None => pattern.split('/').next() == Some(topic),
            },
            _ => true,
        })
    };
    let unused = topics
        .iter()
        .filter(|(_, topics)| topics.as_ref().is_ok_and(|all| !all.is_empty() && !all.keys().any(may_use)));
    let unused: Vec<_> = unused.map(|(server, _)| &*server.name).collect();
    let is_unrestricted =
        copies.iter().any(|(server, user, enforces)| user.is_super || !enforces && server.role == ServerRole::Master);
    if is_unrestricted || unused.len() == topics.len() { Vec::new() } else { unused }
}

/// Returns whether a broker has a topic that only other brokers hold for the group.
fn lacks_hold(holds: &Difference, topics: &[(&Server, OrdMap<String, TopicConfig>)]) -> bool {
    let mut held = holds.values.keys().filter(|list| *list != UNSET).flat_map(|list| held_topics(list));
    held.any(|topic| {
        let lacking = holds.values.iter().filter(|(list, _)| held_topics(list).all(|own| own != topic));
        let parent = topic.split_once('/').map_or(topic, |(parent, _)| parent);
        let has_topic =
            |name: &String| topics.iter().any(|(server, all)| server.name == *name && all.contains_key(parent));
        lacking.flat_map(|(_, servers)| servers).any(has_topic)
    })
}

/// A broker without the group counts as having the defaults, with which it creates the group on first use.
fn group_differences<'a>(
    name: &str,
    copies: impl Iterator<Item = (&'a str, Option<&'a GroupConfig>)>,
) -> Vec<Difference> {
    let defaults = GroupConfig::new(name);
    let copies: Vec<_> = copies.map(|(server, group)| (server, group_properties(group.unwrap_or(&defaults)))).collect();
    differences(ObjectKind::Group, name, &copies)
}

/// Compares the copies of one object, each of which comes with the name of its server.
fn differences(kind: ObjectKind, name: &str, copies: &[(&str, Properties)]) -> Vec<Difference> {
    let all: OrdSet<_> = copies.iter().flat_map(|(_, properties)| properties.keys()).collect();
    let compare = |property: &String| {
        let mut values: OrdMap<String, Vec<String>> = OrdMap::new();
        for (server, own) in copies {
            values.entry(own.get(property).map_or(UNSET, String::as_str).into()).or_default().push((*server).into());
        }
        (values.len() > 1).then(|| Difference {
            kind,
            name: name.into(),
            property: property.clone(),
            values,
            is_fault: false,
        })
    };
    all.into_iter().filter_map(compare).collect()
}

fn acl(user: &User) -> Properties {
    let sorted = |list: &[String]| Vec::from_iter(list.iter().cloned().collect::<OrdSet<_>>()).join(",");
    let entries = user.permissions.iter().map(|entry| {
        let kind = if entry.is_fallback { "fallback permission" } else { "permission" };
        let decision = if entry.is_allowed { "allow" } else { "deny" };
        let from = if entry.source_ips.is_empty() { "" } else { " from " };
        let value = format!("{decision} {}{from}{}", sorted(&entry.actions), sorted(&entry.source_ips));
        (format!("{kind} for {}", entry.resource), value)
    });
    entries.collect()
}

fn topic_properties(topic: &TopicConfig) -> Properties {
    let TopicConfig { read_queues, write_queues, perm, order, attributes, .. } = topic;
    properties(
        [("readQueueNums", read_queues), ("writeQueueNums", write_queues), ("perm", perm), ("order", order)],
        attributes,
    )
}

fn group_properties(group: &GroupConfig) -> Properties {
    properties(
        [
            ("consumeEnable", &group.consume_enable),
            ("consumeBroadcastEnable", &group.broadcast_enable),
            ("consumeMessageOrderly", &group.orderly),
            ("retryMaxTimes", &group.retry_max),
            ("retryPolicy", &serde_json::from_str::<Value>(&group.retry_policy).unwrap_or_default()),
            ("retryQueueNums", &group.retry_queues),
            ("consumeTimeoutMinute", &group.consume_timeout_minute),
        ],
        &group.attributes,
    )
}

fn properties<const N: usize>(fields: [(&str, &dyn fmt::Display); N], attributes: &[(String, String)]) -> Properties {
    fields.into_iter().map(|(name, value)| (name.into(), value.to_string())).chain(attributes.iter().cloned()).collect()
}
