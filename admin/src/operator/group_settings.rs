//! Creates consumer groups and changes their settings. A request replaces all of a group's settings on one broker, so
//! a change starts from that broker's current settings.

use skylark_core::wire::body::GroupConfig;
use skylark_core::wire::body::catalog::{Kind, Text};
use skylark_core::wire::body::retry_policy::RetryPolicy;
use skylark_core::wire::request::{Body, Group, Request};

use super::catalog::CATALOG;
use super::{Broker, Cluster, Result, changed_attributes, merge_attributes};

/// The settings to change. `None` keeps a setting, or gives a new group the default.
#[derive(Clone, Debug, Default)]
pub struct GroupChange {
    pub consume_enable: Option<bool>,
    pub broadcast_enable: Option<bool>,
    pub orderly: Option<bool>,
    pub retry_max: Option<i32>,
    pub retry_policy: Option<RetryPolicy>,
    pub retry_queues: Option<i32>,
    pub consume_timeout_minute: Option<i32>,
    /// The attributes to set. An empty value removes an attribute.
    pub attributes: Vec<(String, String)>,
}

impl GroupChange {
    /// Returns `config` with the change applied.
    pub fn apply(&self, config: &GroupConfig) -> GroupConfig {
        // Keep the stored JSON if it describes the same policy, so that the group counts as unchanged.
        let policy =
            self.retry_policy.as_ref().filter(|new| RetryPolicy::parse(&config.retry_policy).as_ref() != Ok(new));
        GroupConfig {
            consume_enable: self.consume_enable.unwrap_or(config.consume_enable),
            broadcast_enable: self.broadcast_enable.unwrap_or(config.broadcast_enable),
            orderly: self.orderly.unwrap_or(config.orderly),
            retry_max: self.retry_max.unwrap_or(config.retry_max),
            retry_policy: policy.map_or_else(|| config.retry_policy.clone(), RetryPolicy::encode),
            retry_queues: self.retry_queues.unwrap_or(config.retry_queues),
            consume_timeout_minute: self.consume_timeout_minute.unwrap_or(config.consume_timeout_minute),
            attributes: merge_attributes(&config.attributes, &self.attributes),
            ..config.clone()
        }
    }

    /// Returns the updates that apply the change to each broker's settings of `group`.
    pub(super) fn plan(
        &self,
        group: &str,
        configs: Vec<(&Broker, Option<GroupConfig>)>,
        create: bool,
    ) -> Vec<GroupUpdate> {
        let template = configs.iter().find_map(|(_, config)| config.clone()).unwrap_or_else(|| GroupConfig::new(group));
        let updates = configs.into_iter().filter(|(_, before)| create || before.is_some()).map(|(broker, before)| {
            let after = self.apply(before.as_ref().unwrap_or(&template));
            GroupUpdate { broker: broker.clone(), before, after }
        });
        updates.collect()
    }
}

/// The planned change of a consumer group on one broker.
#[derive(Clone, Debug)]
pub struct GroupUpdate {
    pub broker: Broker,
    /// `None` if the broker does not have the group yet.
    pub before: Option<GroupConfig>,
    pub after: GroupConfig,
}

/// Converts attribute changes to the form of a consumer group request: `+name` sets one, and `-name` removes it.
fn signed_attributes(mut attributes: Vec<(String, String)>) -> Vec<(String, String)> {
    for (name, value) in &mut attributes {
        name.insert(0, if value.is_empty() { '-' } else { '+' });
    }
    attributes
}

/// Encodes a group's settings for a request, which carries only the attributes that change.
pub(super) fn encode_update(before: Option<&GroupConfig>, after: &GroupConfig) -> Vec<u8> {
    let changed = changed_attributes(before.map_or(&[], |old| &old.attributes), &after.attributes);
    GroupConfig { attributes: signed_attributes(changed), ..after.clone() }.encode()
}

impl Cluster {
    /// Computes the effect of `change` on each broker. A broker without the group is left out unless `create` is set,
    /// in which case it starts from the group's settings on another broker, or else from the defaults.
    pub async fn plan_group_change(&self, group: &str, change: &GroupChange, create: bool) -> Vec<GroupUpdate> {
        let find = async |broker: &Broker| {
            Ok(self.cmd.group_configs(&broker.address).await?.into_iter().find(|at| at.name == group))
        };
        let mut absent = Vec::new();
        if let Some(view) = self.shared_catalog().await {
            let hosts = self.absent_hosts(&view, Kind::Group, group).await;
            // As for a topic, only a change of a stopped broker's copy needs the owner.
            if !hosts.is_empty() {
                self.record(CATALOG, view.owner_address());
            }
            for name in view.absent() {
                if view.owner_address().is_err() {
                    self.cmd.note(format!(
                        "warning: skipped {name}, which is down; repeat the command when {} is back",
                        view.owner()
                    ));
                    continue;
                }
                let value = hosts.iter().find(|(host, _)| host.name == name).map(|(_, value)| value.0.as_bytes());
                absent.push((
                    Broker { name: name.into(), address: String::new() },
                    value.and_then(|value| GroupConfig::decode(value).ok()),
                ));
            }
        }
        let mut configs = self.on_each(find).await;
        configs.extend(absent.iter().map(|(broker, config)| (broker, config.clone())));
        change.plan(group, configs, create)
    }

    /// Applies planned updates, and returns those that succeeded.
    pub async fn update_group(&self, mut updates: Vec<GroupUpdate>) -> Vec<GroupUpdate> {
        let apply = async |broker: &Broker| match updates.iter().find(|update| update.broker == *broker) {
            Some(update) => self.put_group(broker, update.before.as_ref(), &update.after).await,
            None => Ok(()),
        };
        self.on_each(apply).await;
        updates.retain(|update| !self.has_failed(&update.broker));
        let has_absent = updates.iter().any(|update| update.broker.address.is_empty());
        if let Some(first) = updates.first().filter(|_| self.failures.borrow().is_empty())
            && (has_absent || self.shared_catalog().await.is_some_and(|view| view.owner_address().is_ok()))
        {
            let values = updates.iter().map(|update| (&update.broker, Text::from_bytes(&update.after.encode())));
            if self.define(Kind::Group, &first.after.name, values.collect()).await {
                return updates;
            }
        }
        updates.retain(|update| !update.broker.address.is_empty());
        updates
    }

    /// Replaces a group's settings on all brokers. The attributes in `config` are changes, and the others are kept.
    pub(crate) async fn replace_group(&self, config: &GroupConfig) {
        if self.shared_catalog().await.is_none() {
            self.on_each(async |broker| self.put_group(broker, None, config).await).await;
            return;
        }
        // The catalog records all attributes, so they must be read first.
        let change = GroupChange { attributes: config.attributes.clone(), ..GroupChange::default() };
        let mut plan = self.plan_group_change(&config.name, &change, true).await;
        for GroupUpdate { after, .. } in &mut plan {
            *after = GroupConfig { attributes: std::mem::take(&mut after.attributes), ..config.clone() };
        }
        self.update_group(plan).await;
    }

    /// Creates or replaces a group on one broker.
    pub async fn put_group(&self, broker: &Broker, before: Option<&GroupConfig>, after: &GroupConfig) -> Result<()> {
        let config = encode_update(before, after);
        self.change(broker, &Request::Group(Group::Update { config: Body(&config) })).await
    }
}
