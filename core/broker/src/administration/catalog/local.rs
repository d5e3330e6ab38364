//! Describes a broker's own tables in the terms of the catalog.

use skylark_core::config::BrokerConfig;
use skylark_core::prelude::*;
use skylark_core::wire::body::catalog::{Kind, RETIRED, RetentionRole, STORES, StoreMark, Text};
use skylark_core::wire::body::placement::LITE_SINCE;
use skylark_core::wire::names::{BRIDGE_GROUP_PREFIX, is_system_group};
use skylark_store::Store;

use crate::state::catalog::{CatalogState, SyncLink};
use crate::state::log::Log;
use crate::state::parked::PendingAck;
use crate::state::replication::Replication;
use crate::state::saved_settings::RuntimeSettings;
use crate::state::tables::Tables;
use crate::state::tables::topics::{DLQ, RETRY, is_system_on};

/// Borrows the state from which a broker's own values derive.
pub(super) struct LocalView<'a, S: Store> {
    pub catalog: &'a CatalogState,
    pub tables: &'a Tables,
    pub config: &'a BrokerConfig,
    pub settings: &'a RuntimeSettings,
    pub log: &'a Log<S, PendingAck<S::LogSlice>>,
    pub replication: &'a Replication,
    pub is_slave: bool,
}

impl<'a, S: Store> LocalView<'a, S> {
    pub fn is_catalog_committed(&self) -> bool {
        let committed = self.replication.committed_tables();
        committed.is_none_or(|tables| tables.catalog.stamp(true) == self.tables.catalog.stamp(true))
    }

    /// Returns whether this broker has a change of an item that the owner has not adopted.
    pub fn needs_report(&self, kind: Kind, name: &str) -> bool {
        let adopted = self.tables.catalog.get(kind, name).and_then(|row| row.value(&self.config.name));
        self.is_cataloged(kind, name)
            && (kind == Kind::Broker || self.broker_state() != RETIRED)
            && (self.locked_out_at(kind, name).is_some()
                || self.value(kind, name).as_ref() != adopted
                || kind == Kind::Topic && self.has_own_retention(name))
    }

    /// Returns whether the copy has a retention for this broker that differs from the topic's definition.
    fn has_own_retention(&self, name: &str) -> bool {
        let Some(row) = self.tables.catalog.get(Kind::Topic, name) else { return false };
        let own = row.entry(&self.config.name).and_then(|entry| entry.value.as_ref());
        own.is_some_and(|own| own.retention() != row.definition.as_ref().and_then(Text::retention))
    }

    /// Returns the effect that this broker's report of a topic has on the topic's retention.
    pub fn retention_role(&self, name: &str) -> RetentionRole {
        let Some(topic) = self.tables.topics.get(name) else { return RetentionRole::Follows };
        let own = topic.policy.retention();
        let row = self.tables.catalog.get(Kind::Topic, name);
        match row.and_then(|row| row.value(&self.config.name)).and_then(Text::retention) {
            Some(known) if known != own => RetentionRole::Changes,
            Some(_) if self.has_own_retention(name) => RetentionRole::Offers,
            None if own.is_set() || topic.is_unchanged_since_start() => RetentionRole::Offers,
            _ => RetentionRole::Follows,
        }
    }

    /// Returns whether the catalog covers an item. Each broker creates its system, retry and dead-letter topics itself,
    /// and a bridge configures its group for each broker.
    pub fn is_cataloged(&self, kind: Kind, name: &str) -> bool {
        match kind {
            Kind::Broker => name == self.config.name,
            Kind::User => self.config.shares_users(),
            Kind::Setting => true,
            Kind::Group => !is_system_group(name) && !name.starts_with(BRIDGE_GROUP_PREFIX),
            Kind::Home if name == STORES => true,
            Kind::Topic | Kind::Home => {
                !name.starts_with(RETRY) && !name.starts_with(DLQ) && !is_system_on(self.config, name)
            }
        }
    }

    /// Returns the names of the items that this broker has.
    pub fn names(&self, kind: Kind) -> Vec<String> {
        let groups = &self.tables.groups;
        let names: Vec<&str> = match kind {
            Kind::Broker => [&*self.config.name].into(),
            Kind::User => self.tables.access.users().names().collect(),
            Kind::Setting => self.settings.values().map(|(key, _)| key).collect(),
            Kind::Group => core::iter::successors(groups.after(None), |name| groups.after(Some(name))).collect(),
            Kind::Topic | Kind::Home => self.tables.topics.iter().map(|topic| &*topic.name).collect(),
        };
        names.into_iter().filter(|name| self.is_cataloged(kind, name)).map(String::from).collect()
    }

    /// Returns this broker's own value of an item.
    pub fn value(&self, kind: Kind, name: &str) -> Option<Text> {
        match kind {
            Kind::Broker => Some(self.broker_state().into()),
            Kind::User => self.tables.access.users().value(name),
            Kind::Setting => self.settings.values().find(|(key, _)| *key == name).map(|(_, value)| value.into()),
            Kind::Group => self.tables.groups.get(name).map(|group| Text::from_bytes(&group.encode())),
            Kind::Topic => self.tables.topics.get(name).map(|topic| Text::from_topic(&topic.config)),
            Kind::Home if name == STORES => self.catalog.store.recorded.as_ref().or(self.adopted_mark()).cloned(),
            Kind::Home => {
                let since = self.tables.topics.get(name)?.config.attributes.iter().find(|(key, _)| key == LITE_SINCE);
                let unrecorded = || (self.log.light_count(Some(name)) > 0).then_some("0");
                since.map(|(_, since)| &**since).or_else(unrecorded).map(Text::from)
            }
        }
    }

    /// Returns whether the broker has no topics, and no user but the initial one.
    pub fn is_unused(&self) -> bool {
        self.tables.access.users().len() <= 1 && self.names(Kind::Topic).is_empty()
    }

    pub fn broker_state(&self) -> &'static str {
        self.tables.topics.drain_state().name()
    }

    pub fn locked_out_at(&self, kind: Kind, name: &str) -> Option<i64> {
        self.tables.holder.lockouts.iter().find(|(user, _)| kind == Kind::User && user == name).map(|(_, at)| *at)
    }

    /// Returns this broker's value in the row [`STORES`].
    pub fn adopted_mark(&self) -> Option<&'a Text> {
        self.tables.catalog.get(Kind::Home, STORES)?.value(&self.config.name)
    }

    pub fn recorded_mark(&self) -> Option<StoreMark> {
        StoreMark::decode(self.adopted_mark()?.0.as_bytes()).ok()
    }

    /// Returns whether this broker may write the catalog. It must have compared its copy with that of a NameServer, which
    /// would have told it of a later owner.
    pub fn is_catalog_owner(&self) -> bool {
        self.tables.catalog.head().owner == self.config.name && self.is_current_master()
    }

    /// Returns whether this broker is the registered master of its name, and has a NameServer's rows.
    pub fn is_current_master(&self) -> bool {
        let is_current = |link: &SyncLink| link.is_registered && link.is_settled && link.remote.is_some();
        !self.is_slave && self.catalog.links.iter().any(is_current)
    }
}
