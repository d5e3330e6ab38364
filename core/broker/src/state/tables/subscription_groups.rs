//! Consumer group configuration, such as read permissions and retry limits.
//!
//! A group is created on first use, unless `autoCreateSubscriptionGroup` is off. Each change increments the table
//! version. `broker::clients` tracks the connected members.

use core::ops::Bound;

use super::change_set::ChangeSet;
use super::group_attributes::{self, bound_topic, hold_of};
use super::holds::Holds;
use super::topics::{MAX_GROUP_TOPIC, RETRY, check_characters};
use skylark_core::config::{BrokerConfig, Role, limit_reached};
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::time::Unix;
use skylark_core::wire::body::{GroupConfig, GroupTable, MAX_ENTRIES};
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::{READER_GROUP, TOOLS_GROUP};
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::types::DataVersion;
use skylark_store::consume_queue::MAX_QUEUES;

/// Consumer groups that exist on every Apache RocketMQ broker.
const SYSTEM_GROUPS: [&str; 8] = [
    TOOLS_GROUP,
    "FILTERSRV_CONSUMER",
    "SELF_TEST_C_GROUP",
    "CID_ONS-HTTP-PROXY",
    "CID_ONSAPI_PULL",
    "CID_ONSAPI_PERMISSION",
    "CID_ONSAPI_OWNER",
    "CID_RMQ_SYS_TRANS",
];
/// Maximum length of a group name in bytes, chosen so that the name of its retry topic is valid.
const MAX_NAME: usize = MAX_GROUP_TOPIC - RETRY.len();
/// Maximum length of `groupRetryPolicy` in bytes.
const MAX_POLICY: usize = 4096;
/// Maximum length in bytes of the `subscriptionDataSet` field in a consumer group's configuration.
const MAX_SUBSCRIPTIONS: usize = 16 << 10;
/// The bit in a `forbidden` mask that denies the group read access to the topic.
const NO_READ: i32 = 1 << 2;

/// The configuration of all consumer groups on this broker.
#[derive(Clone, Debug)]
pub struct SubscriptionGroups {
    /// The groups that were created, updated or removed.
    pub changes: ChangeSet<String>,
    /// The (group, topic) pairs whose read restriction was set or removed.
    pub forbidden_changes: ChangeSet<(String, String)>,
    table: OrdMap<String, GroupConfig>,
    /// The holds that the groups' attributes define.
    pub holds: Holds,
    /// Bit masks of the operations that a consumer group may not perform on a topic, keyed by (group, topic).
    forbidden: OrdMap<(String, String), i32>,
    /// The settings of a missing group that this broker must not create.
    assumed: GroupConfig,
    version: DataVersion,
}

impl SubscriptionGroups {
    /// Restores the table and adds any missing system groups.
    pub fn restore(saved: GroupTable) -> Self {
        let mut table: OrdMap<String, GroupConfig> =
            SYSTEM_GROUPS.iter().map(|name| ((*name).to_owned(), GroupConfig::new(name))).collect();
        table.extend(saved.groups.into_iter().map(|group| (group.name.clone(), group)));
        let forbidden = saved.forbidden.into_iter().map(|(group, topic, mask)| ((group, topic), mask)).collect();
        let changes = ChangeSet::default();
        let forbidden_changes = ChangeSet::default();
        let mut holds = Holds::default();
        table.values().for_each(|group| holds.set(&group.name, hold_of(group)));
        Self {
            changes,
            forbidden_changes,
            table,
            holds,
            forbidden,
            assumed: GroupConfig::new(""),
            version: saved.version,
        }
    }

    /// Returns the table in its wire and file format.
    pub fn table(&self) -> GroupTable {
        let forbidden = self.forbidden.iter().map(|((group, topic), mask)| (group.clone(), topic.clone(), *mask));
        GroupTable {
            version: self.version,
            groups: self.table.values().cloned().collect(),
            forbidden: forbidden.collect(),
        }
    }

    /// Returns `count` groups, starting at index `from`. The first page also has all read restrictions.
    #[cfg(not(target_family = "wasm"))]
    pub fn page(&self, from: usize, count: usize) -> GroupTable {
        let forbidden = self.forbidden.iter().take_while(|_| from == 0);
        GroupTable {
            version: self.version,
            groups: self.table.values().skip(from).take(count).cloned().collect(),
            forbidden: forbidden.map(|((group, topic), mask)| (group.clone(), topic.clone(), *mask)).collect(),
        }
    }

    pub fn len(&self) -> usize {
        self.table.len()
    }

    /// Returns the next group name after `name`, or the first name if `name` is `None`.
    pub fn after(&self, name: Option<&str>) -> Option<&str> {
        let from = name.map_or(Bound::Unbounded, Bound::Excluded);
        self.table.range::<str, _>((from, Bound::Unbounded)).next().map(|(name, _)| name.as_str())
    }

    pub fn version(&self) -> DataVersion {
        self.version
    }

    pub fn get(&self, name: &str) -> Option<&GroupConfig> {
        self.table.get(name)
    }

    /// Returns the name and the parent topic of each lite group.
    pub fn lite_groups(&self) -> impl Iterator<Item = (&str, &str)> {
        self.table.values().filter_map(|group| Some((&*group.name, bound_topic(group)?)))
    }

    /// Returns a group's configuration. Creates the group if it does not exist and automatic creation is enabled.
    pub fn get_or_create(&mut self, config: &BrokerConfig, wall: Unix, name: &str) -> Result<&GroupConfig, Refusal> {
        if !self.table.contains_key(name) {
            check_group_name(name)?;
            if !config.auto_create_group {
                let remark = format!(
                    "subscription group [{name}] does not exist and autoCreateSubscriptionGroup is false; create it with `skylark group create`"
                );
                return Err(Refusal::new(Code::SUBSCRIPTION_GROUP_NOT_EXIST, remark));
            }
            // The tables of a Raft follower change only through the log, and an admin tool's read changes nothing.
            if config.raft.enabled && config.role == Role::Slave || name == TOOLS_GROUP {
                self.assumed = GroupConfig::new(name);
                return Ok(&self.assumed);
            }
            self.set(config, wall, GroupConfig::new(name))?;
        }
        self.table.get(name).ok_or_else(|| Refusal::new(Code::SUBSCRIPTION_GROUP_NOT_EXIST, name))
    }

    /// Creates or updates a group. The caller must have validated the configuration.
    pub fn set(&mut self, config: &BrokerConfig, wall: Unix, group: GroupConfig) -> Result<(), Refusal> {
        if !self.table.contains_key(&group.name) && self.table.len() >= config.max_groups {
            return Err(limit_reached("consumer groups", config.max_groups, "maxGroups", "delete unused groups"));
        }
        self.put(wall, group);
        Ok(())
    }

    /// Creates or updates a group without validation and without checking the limit.
    pub fn put(&mut self, wall: Unix, group: GroupConfig) {
        self.changes.mark(|| group.name.clone());
        if self.table.get(&group.name) != Some(&group) {
            self.holds.set(&group.name, hold_of(&group));
            self.table.insert(group.name.clone(), group);
            self.bump_version(wall);
        }
    }

    /// Validates and then creates or updates several groups, either all or none. Their attributes are changes to the
    /// current ones.
    pub fn set_all(&mut self, config: &BrokerConfig, wall: Unix, mut groups: Vec<GroupConfig>) -> Result<(), Refusal> {
        for group in &mut groups {
            check_config(group)?;
            let attributes = self.get(&group.name).map_or(&[][..], |current| &current.attributes);
            group.attributes = group_attributes::merge(attributes, &group.attributes)?;
        }
        let new = groups.iter().filter(|group| self.get(&group.name).is_none()).count();
        if self.table.len() + new > config.max_groups {
            return Err(limit_reached("consumer groups", config.max_groups, "maxGroups", "delete unused groups"));
        }
        groups.into_iter().try_for_each(|group| self.set(config, wall, group))
    }

    /// Removes a group and its per-topic read restrictions.
    pub fn remove(&mut self, wall: Unix, name: &str) {
        self.changes.mark(|| name.into());
        self.holds.set(name, None);
        let count = self.forbidden.len();
        self.forbidden.retain(|key, _| {
            if key.0 == name {
                self.forbidden_changes.mark(|| key.clone());
            }
            key.0 != name
        });
        if self.table.remove(name).is_some() || self.forbidden.len() < count {
            self.bump_version(wall);
        }
    }

    /// Returns whether the group is forbidden to read the topic.
    pub fn is_forbidden(&self, group: &str, topic: &str) -> bool {
        // The map is almost always empty, so avoid allocating the key.
        !self.forbidden.is_empty()
            && self.forbidden.get(&(group.to_owned(), topic.to_owned())).is_some_and(|mask| mask & NO_READ != 0)
    }

    /// Sets whether a group is forbidden to read a topic.
    pub fn set_forbidden(&mut self, wall: Unix, group: &str, topic: &str, forbidden: bool) -> Result<(), Refusal> {
        let key = (group.to_owned(), topic.to_owned());
        let old = self.forbidden_mask(&key);
        if forbidden && old == 0 && self.forbidden.len() >= MAX_ENTRIES {
            let remark = format!(
                "cannot block the group from reading the topic: the broker has reached its limit of {MAX_ENTRIES} read restrictions; remove one first"
            );
            return Err(Refusal::new(Code::SYSTEM_BUSY, remark));
        }
        self.put_forbidden(wall, key, if forbidden { old | NO_READ } else { old & !NO_READ });
        Ok(())
    }

    /// Returns the bit mask of the operations that are forbidden for a (group, topic) pair.
    pub fn forbidden_mask(&self, key: &(String, String)) -> i32 {
        self.forbidden.get(key).copied().unwrap_or(0)
    }

    /// Sets the bit mask for a (group, topic) pair without checking the limit.
    pub fn put_forbidden(&mut self, wall: Unix, key: (String, String), mask: i32) {
        self.forbidden_changes.mark(|| key.clone());
        let old = if mask == 0 { self.forbidden.remove(&key) } else { self.forbidden.insert(key, mask) };
        if old.unwrap_or(0) != mask {
            self.bump_version(wall);
        }
    }

    fn bump_version(&mut self, wall: Unix) {
        self.version.counter += 1;
        self.version.timestamp = wall.0;
    }
}

/// Validates a consumer group name.
pub fn check_group_name(name: &str) -> Result<(), Refusal> {
    if name.len() > MAX_NAME {
        let remark = format!("the consumer group name is longer than {MAX_NAME} bytes");
        return Err(Refusal::new(Code::INVALID_PARAMETER, remark));
    }
    if name == READER_GROUP {
        let remark =
            format!("[{READER_GROUP}] can only pull and has no members or offsets; use another consumer group");
        return Err(Refusal::new(Code::INVALID_PARAMETER, remark));
    }
    if skylark_core::wire::names::parse_unique_retry(name).is_some() {
        let remark = "a name of the form %LENGTH%GROUP_TOPIC is reserved for retry topics; use another consumer group";
        return Err(Refusal::new(Code::INVALID_PARAMETER, remark));
    }
    check_characters("consumer group", name)
}

pub fn check_config(group: &GroupConfig) -> Result<(), Refusal> {
    check_group_name(&group.name)?;
    let remark = if !(0..=MAX_QUEUES as i32).contains(&group.retry_queues) {
        format!("invalid retryQueueNums {}: must be between 0 and {MAX_QUEUES}", group.retry_queues)
    } else if group.retry_policy.len() > MAX_POLICY {
        format!("groupRetryPolicy is longer than {MAX_POLICY} bytes")
    } else if group.subscriptions.len() > MAX_SUBSCRIPTIONS {
        format!("subscriptionDataSet is longer than {MAX_SUBSCRIPTIONS} bytes; shorten or omit it")
    } else {
        return Ok(());
    };
    Err(Refusal::new(Code::INVALID_PARAMETER, remark))
}
