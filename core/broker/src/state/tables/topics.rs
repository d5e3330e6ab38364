//! The topic table, with the rules for topic names, configuration and automatic creation.
//!
//! Each change increments the table's version. The broker acknowledges a change after it has saved that version to disk
//! and registered it with the NameServers.

use core::ops::Bound;

use super::change_set::ChangeSet;
use skylark_core::config::{BrokerConfig, limit_reached};
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::time::Unix;
use skylark_core::topic_attributes::{TopicPolicy, apply_changes};
use skylark_core::wire::body::TopicConfigTable;
use skylark_core::wire::codes::Code;
use skylark_core::wire::light;
use skylark_core::wire::names::DRAIN_TOPIC;
use skylark_core::wire::names::{BROKER_ONLY, has_only_name_chars};
use skylark_core::wire::reply::Refusal;
pub use skylark_core::wire::types::plain_config;
use skylark_core::wire::types::{DataVersion, TopicConfig};
use skylark_store::consume_queue::TopicKey;

/// The topic whose configuration is the template for topics that are created automatically by their first send.
pub const AUTO_CREATE: &str = "TBW102";
/// A topic that every Java broker has. Clients cannot send to it.
pub const SELF_TEST: &str = "SELF_TEST_TOPIC";
/// Prefix of the broker's internal topics.
const SYSTEM_PREFIX: &str = "rmq_sys_";
/// Suffix that follows the cluster name in the name of the reply topic.
pub const REPLY_TOPIC: &str = "_REPLY_TOPIC";
pub use skylark_core::wire::names::RETRY_PREFIX as RETRY;
/// Prefix of a consumer group's dead-letter topic.
pub const DLQ: &str = "%DLQ%";

pub use skylark_core::wire::body::placement::{READ, WRITE};
/// Bit of `perm`: the topic can be a template for automatic topic creation.
pub const INHERIT: i32 = 1;

/// Maximum number of queues in a topic (SEC-8).
pub const MAX_QUEUES: i32 = 65_536;
/// Maximum length of a topic name in bytes. Retry and dead-letter topics use [`MAX_GROUP_TOPIC`] instead.
const MAX_TOPIC: usize = 127;
pub const MAX_GROUP_TOPIC: usize = 255;

/// A topic on this broker.
#[derive(Clone, Debug)]
pub struct Topic {
    pub config: TopicConfig,
    /// The topic's interned id, which identifies its ConsumeQueues.
    pub key: TopicKey,
    pub policy: TopicPolicy,
    changed_version: i64,
}

impl Topic {
    pub fn is_unchanged_since_start(&self) -> bool {
        self.changed_version < 0
    }
}

fn count_retention(policy: &TopicPolicy) -> usize {
    usize::from(policy.has_retention() || policy.recovery.is_some())
}

/// The part of a topic's configuration that a send is checked against.
#[derive(Clone, Copy, Debug)]
pub struct SendRules {
    /// Bits [`READ`], [`WRITE`] and [`INHERIT`].
    pub perm: i32,
    /// Whether the topic is for ordered messages.
    pub order: bool,
    /// Whether every message must name a lite topic.
    pub is_lite: bool,
    /// Whether a message's priority selects its queue.
    pub is_priority: bool,
    /// Whether every send with a message ID is idempotent.
    pub dedup: bool,
    /// See [`TopicPolicy::keys_moving_until`].
    pub keys_moving_until: i64,
    /// The exclusive upper bound for the queue id in a send request.
    pub queues: i32,
    /// The number of queues from which the broker chooses when a send request names no queue.
    pub write_queues: u32,
}

impl SendRules {
    /// Extracts the send rules from a topic's configuration.
    pub fn of(config: &TopicConfig) -> Self {
        let TopicConfig { perm, order, read_queues, write_queues, .. } = *config;
        let policy = TopicPolicy::of(&config.attributes);
        Self {
            perm,
            order,
            is_lite: policy.is_lite(),
            is_priority: policy.is_priority(),
            dedup: policy.dedup,
            keys_moving_until: policy.keys_moving_until,
            queues: write_queues.max(read_queues),
            write_queues: write_queues.max(1) as u32,
        }
    }
}

/// All topics on this broker.
#[derive(Clone, Debug, Default)]
pub struct Topics {
    /// The topics that were created or updated.
    pub changes: ChangeSet<String>,
    table: OrdMap<String, Topic>,
    version: DataVersion,
    by_change: OrdMap<i64, String>,
    /// The `reserve.time` of each topic that has one, in ms.
    reserve_times: OrdMap<TopicKey, i64>,
    /// The [`TopicPolicy::arrived_at`] of each topic that has one.
    arrivals: OrdMap<TopicKey, i64>,
    /// The number of topics that have a retention or are in a recovery period.
    retentions: usize,
    /// The number of times that an existing topic's retention has changed.
    pub retention_changes: u64,
    /// The key of a one-entry cache for [`Topics::for_send`]: the topic name that was last found. `cached` holds the
    /// result until the topic table changes.
    cached_name: String,
    cached: Option<(TopicKey, SendRules)>,
    has_drain_topic: bool,
}

impl Topics {
    pub fn get(&self, name: &str) -> Option<&Topic> {
        self.table.get(name)
    }

    /// Looks up the topic of a send. The result is cached, since most sends go to the same topic as the one before.
    #[inline]
    pub fn for_send(&mut self, name: &str) -> Option<(TopicKey, SendRules)> {
        if self.cached.is_none() || self.cached_name != name {
            let topic = self.table.get(name)?;
            self.cached = Some((topic.key, SendRules::of(&topic.config)));
            name.clone_into(&mut self.cached_name);
        }
        self.cached
    }

    /// Returns all topic configurations, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = &TopicConfig> {
        self.table.values().map(|topic| &topic.config)
    }

    /// Returns the topics whose names sort after `name`, or all topics if `name` is `None`.
    pub fn after(&self, name: Option<&str>) -> impl Iterator<Item = &Topic> {
        let from = name.map_or(Bound::Unbounded, Bound::Excluded);
        self.table.range::<str, _>((from, Bound::Unbounded)).map(|(_, topic)| topic)
    }

    /// Returns the store time before which a topic's messages are not served, or `None` if the topic has no
    /// `reserve.time`.
    pub fn cutoff(&self, topic: TopicKey, now: Unix) -> Option<Unix> {
        let cutoff = self.reserve_times.get(&topic).map(|ms| Unix(now.0.saturating_sub(*ms).max(0)));
        cutoff.map(|cutoff| if self.arrivals.get(&topic).is_some_and(|at| *at >= cutoff.0) { Unix(0) } else { cutoff })
    }

    /// Returns whether the broker has taken part in a drain or a migration. It is constant in wasm, which removes their code.
    #[inline]
    pub fn has_drain_topic(&self) -> bool {
        cfg!(not(target_family = "wasm")) && self.has_drain_topic
    }

    /// Returns whether any topic has a retention of its own, or is in the recovery period of one.
    pub fn has_retentions(&self) -> bool {
        self.retentions > 0
    }

    pub fn has_reserve_times(&self) -> bool {
        !self.reserve_times.is_empty()
    }

    /// Returns the topics that have a `reserve.time`, in the order of their ids, starting at `from`.
    pub fn with_reserve_time(&self, from: TopicKey) -> impl Iterator<Item = TopicKey> {
        self.reserve_times.range(from..).map(|(key, _)| *key)
    }

    /// Returns the table in its wire and file format.
    pub fn table(&self) -> TopicConfigTable {
        TopicConfigTable { version: self.version, topics: self.iter().cloned().collect() }
    }

    pub fn len(&self) -> usize {
        self.table.len()
    }

    pub fn version(&self) -> DataVersion {
        self.version
    }

    /// Restores the table. `key` maps a topic name to the interned id that identifies the topic's ConsumeQueues.
    pub fn restore(table: TopicConfigTable, mut key: impl FnMut(&str) -> TopicKey) -> Self {
        let mut topics = Self { version: table.version, ..Self::default() };
        // `changed_version` is not persisted. Give restored topics negative versions, so that they sort before all
        // future changes.
        for (changed_version, config) in (-(table.topics.len() as i64)..).zip(table.topics) {
            let key = key(&config.name);
            topics.insert(config, key, changed_version);
        }
        topics
    }

    /// Checks that `new` more topics stay within `maxTopics` (SEC-8).
    pub fn check_capacity(&self, config: &BrokerConfig, new: usize) -> Result<(), Refusal> {
        if new == 0 || self.table.len() + new <= config.max_topics {
            return Ok(());
        }
        Err(limit_reached("topics", config.max_topics, "maxTopics", "delete unused topics"))
    }

    /// Validates a requested topic configuration, and returns it with its attribute changes applied to the current
    /// attributes.
    pub fn validate_update(&self, limits: &BrokerConfig, config: TopicConfig) -> Result<TopicConfig, Refusal> {
        check_config(&config)?;
        let existing = self.get(&config.name);
        if existing.is_none() {
            check_not_light(limits, &config.name)?;
            self.check_capacity(limits, 1)?;
        }
        let attributes = apply_changes(existing.map_or(&[], |topic| &topic.config.attributes), &config.attributes)?;
        Ok(TopicConfig { attributes, ..config })
    }

    /// Creates or updates a topic. `key` is the topic's interned id. Returns whether anything changed.
    pub fn set(&mut self, wall: Unix, config: TopicConfig, key: TopicKey) -> bool {
        self.changes.mark(|| config.name.clone());
        if self.table.get(&config.name).is_some_and(|old| old.config == config) {
            return false;
        }
        self.cached = None;
        self.version.counter += 1;
        self.version.timestamp = wall.0;
        self.insert(config, key, self.version.counter);
        true
    }

    fn insert(&mut self, config: TopicConfig, key: TopicKey, changed_version: i64) {
        let policy = TopicPolicy::of(&config.attributes);
        match policy.reserve_ms {
            Some(ms) => self.reserve_times.insert(key, ms),
            None => self.reserve_times.remove(&key),
        };
        self.retentions += count_retention(&policy);
        match policy.arrived_at {
            0 => self.arrivals.remove(&key),
            at => self.arrivals.insert(key, at),
        };
        self.has_drain_topic |= config.name == DRAIN_TOPIC;
        self.by_change.insert(changed_version, config.name.clone());
        if let Some(old) = self.table.insert(config.name.clone(), Topic { config, key, policy, changed_version }) {
            self.by_change.remove(&old.changed_version);
            self.retentions -= count_retention(&old.policy);
            self.retention_changes += u64::from(old.policy.retention() != policy.retention());
        }
    }

    /// Removes a topic and returns its interned id, which identifies its ConsumeQueues.
    pub fn remove(&mut self, wall: Unix, name: &str) -> Option<TopicKey> {
        let topic = self.table.remove(name)?;
        self.cached = None;
        self.by_change.remove(&topic.changed_version);
        self.reserve_times.remove(&topic.key);
        self.retentions -= count_retention(&topic.policy);
        self.version.counter += 1;
        self.version.timestamp = wall.0;
        Some(topic.key)
    }

    /// Raises the table's version above `version`, so that NameServers see this table as a change of an earlier one.
    #[cfg(feature = "raft")]
    pub fn supersede(&mut self, wall: Unix, version: DataVersion) {
        self.version.counter = self.version.counter.max(version.counter) + 1;
        self.version.timestamp = wall.0;
    }

    /// Returns the topics that changed after table version `version`, oldest change first.
    pub fn changed_since(&self, version: i64) -> impl Iterator<Item = &TopicConfig> {
        let names = self.by_change.range(version.saturating_add(1)..).map(|(_, name)| name);
        names.filter_map(|name| self.table.get(name)).map(|topic| &topic.config)
    }

    /// Returns the configuration for a topic that a send creates automatically, or `None` if that is not allowed.
    ///
    /// The new topic gets at most as many queues as the `template` topic has write queues. If the template is `TBW102`,
    /// `defaultTopicQueueNums` also limits the count.
    pub fn auto_create_config(
        &self,
        config: &BrokerConfig,
        name: &str,
        template: &str,
        requested: i32,
    ) -> Option<TopicConfig> {
        let template = self.get(template).filter(|t| config.auto_create_topic && t.config.perm & INHERIT != 0)?;
        let max = if template.config.name == AUTO_CREATE { config.default_topic_queues } else { i32::MAX };
        let count = requested.clamp(1, template.config.write_queues.min(max).max(1));
        Some(plain_config(name, count, template.config.perm & !INHERIT))
    }
}

/// Validates a name from a client (SEC-3). Only names that pass this check may become directory names and table keys.
pub fn check_name(kind: &str, name: &str) -> Result<(), Refusal> {
    let group_topic = name.starts_with(RETRY) || name.starts_with(DLQ);
    let max = if group_topic { MAX_GROUP_TOPIC } else { MAX_TOPIC };
    if name.len() > max {
        let remark = format!("the {kind} name is longer than {max} bytes");
        return Err(Refusal::new(Code::INVALID_PARAMETER, remark));
    }
    check_characters(kind, name)
}

/// Checks that a name is not empty and has only allowed characters. The caller must check the length.
pub fn check_characters(kind: &str, name: &str) -> Result<(), Refusal> {
    let error = if name.is_empty() {
        format!("the {kind} name is empty")
    } else if !has_only_name_chars(name) {
        format!("invalid {kind} name [{}]: only A-Z, a-z, 0-9, %, -, _ and | are allowed", name.escape_debug())
    } else {
        return Ok(());
    };
    Err(Refusal::new(Code::INVALID_PARAMETER, error))
}

/// Returns whether `name` is a system topic on every broker.
pub fn is_system(name: &str) -> bool {
    BROKER_ONLY.contains(&name) || name == AUTO_CREATE || name.starts_with(SYSTEM_PREFIX)
}

/// Checks that `name` is a valid topic name that clients may send to.
pub fn check_sendable(name: &str) -> Result<(), Refusal> {
    check_name("topic", name)?;
    check_not_broker_only(name)
}

/// Refuses a system topic that only the broker may write to. Does not validate the name's syntax.
pub fn check_not_broker_only(name: &str) -> Result<(), Refusal> {
    if BROKER_ONLY.contains(&name) {
        let remark = format!("topic [{name}] is a system topic and does not accept messages from clients");
        return Err(Refusal::new(Code::NO_PERMISSION, remark));
    }
    Ok(())
}

/// Refuses to create a topic that would hide a light queue of the same name.
pub fn check_not_light(config: &BrokerConfig, name: &str) -> Result<(), Refusal> {
    if config.lmq && light::is_light(name) {
        let remark = format!(
            "[{name}] is the name of a light queue; to add a message to it, send to a topic and set INNER_MULTI_DISPATCH={name}"
        );
        return Err(Refusal::new(Code::INVALID_PARAMETER, remark));
    }
    Ok(())
}

/// Validates a topic configuration from a request.
fn check_config(config: &TopicConfig) -> Result<(), Refusal> {
    check_sendable(&config.name)?;
    let error = if config.name == AUTO_CREATE || config.name.starts_with(SYSTEM_PREFIX) {
        format!("[{}] is reserved for a system topic; choose another name", config.name)
    } else if !(1..=MAX_QUEUES).contains(&config.read_queues) || !(1..=MAX_QUEUES).contains(&config.write_queues) {
        format!(
            "queue counts must be between 1 and {MAX_QUEUES}: got {} read queues and {} write queues",
            config.read_queues, config.write_queues
        )
    } else if !(0..=7).contains(&config.perm) {
        format!("invalid perm {}: must be a combination of 4 (read), 2 (write) and 1 (inherit)", config.perm)
    } else {
        return Ok(());
    };
    Err(Refusal::new(Code::INVALID_PARAMETER, error))
}

/// Returns whether `name` is a system topic, including the topics named after a broker and its cluster.
pub fn is_system_on(config: &BrokerConfig, name: &str) -> bool {
    let cluster = name.strip_suffix(REPLY_TOPIC).unwrap_or(name);
    is_system(name) || *name == config.name || *cluster == config.cluster
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_safe_topic_names_are_accepted() {
        // This test covers guarantee SEC-3.
        for valid in ["T", "%RETRY%G", "a-b_c|d"] {
            assert!(check_name("topic", valid).is_ok(), "{valid}");
        }
        for invalid in ["", "..", "a/b", "a b", "a\0", "ü", &"x".repeat(128)] {
            assert!(check_name("topic", invalid).is_err(), "{invalid}");
        }
        assert!(check_name("topic", &format!("%RETRY%{}", "g".repeat(200))).is_ok());
        assert!(check_sendable("SCHEDULE_TOPIC_XXXX").is_err());
        for (name, valid) in [("T", true), (AUTO_CREATE, false), ("rmq_sys_x", false), ("SELF_TEST_TOPIC", false)] {
            assert_eq!(check_config(&plain_config(name, 4, READ | WRITE)).is_ok(), valid, "{name}");
        }
    }

    #[test]
    fn auto_creation_requires_inheritable_template() {
        let mut topics = Topics::default();
        let config = BrokerConfig::default();
        topics.set(Unix(1), plain_config(AUTO_CREATE, 8, READ | WRITE | INHERIT), TopicKey(0));
        topics.set(Unix(1), plain_config("Plain", 8, READ | WRITE), TopicKey(1));
        let created = topics.auto_create_config(&config, "New", AUTO_CREATE, 4).expect("allowed");
        assert_eq!((created.write_queues, created.perm), (4, READ | WRITE));
        assert_eq!(topics.auto_create_config(&config, "New", AUTO_CREATE, 99).map(|t| t.read_queues), Some(8));
        assert!(topics.auto_create_config(&config, "New", "Plain", 4).is_none());
        let off = BrokerConfig { auto_create_topic: false, ..config };
        assert!(topics.auto_create_config(&off, "New", AUTO_CREATE, 4).is_none());
    }
}
