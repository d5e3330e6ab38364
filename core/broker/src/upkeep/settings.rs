//! Changes settings at runtime. `saved_settings` stores the changes and restores them at startup.

use skylark_core::catalog::HAS_CATALOG;
use skylark_core::config::shared::{FLUSH_MODE, RETENTION, TOPIC_CREATION};
use skylark_core::config::{BrokerConfig, SETTINGS};
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::record::properties;
use skylark_core::record::raft_marker::RAFT_TOPIC;
use skylark_core::settings;
use skylark_core::settings::Property;
use skylark_core::wire::body::settings::SettingOverride;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Refusal;
use skylark_store::{Store, Table};

use crate::Broker;
use crate::state::saved_settings::live_setting;

impl<S: Store> Broker<S> {
    /// Returns the stored runtime values by key, including those that an edited configuration overrides.
    pub fn runtime_settings(&self) -> impl Iterator<Item = (&str, &str)> {
        self.settings.values()
    }

    /// Applies and stores all settings in the properties text, or none. A Raft leader queues them for its next entry
    /// instead, and they take effect when that entry is committed. A follower refuses them.
    pub(crate) fn change_settings(&mut self, properties: &[u8]) -> Result<(), Refusal> {
        let config = self.updated_config(properties)?;
        // A standalone broker's log can have Raft entries too, which a later conversion to Raft applies again.
        let queues = self.log.queues();
        let last_entry = queues.topic_key(RAFT_TOPIC).map_or(0, |topic| queues.next_offset(topic, 0));
        let mut changed = Vec::new();
        for Property { key, .. } in settings::properties(&String::from_utf8_lossy(properties)) {
            let Some(setting) = live_setting(&key) else { continue };
            let value = (setting.get)(&config);
            let version = self.settings.table.get(&key).map_or(0, |known| known.version + 1).max(last_entry);
            #[cfg(feature = "raft")]
            if self.is_raft_node() {
                let leader = self.replication.leader_state().ok_or_else(crate::state::refusals::not_master)?;
                leader.put_setting(key, value, version);
                continue;
            }
            changed.extend(self.apply_setting(key, &value, version));
        }
        self.announce_settings(changed);
        Ok(())
    }

    /// Returns the configuration that would result from the properties text.
    pub(crate) fn updated_config(&self, properties: &[u8]) -> Result<BrokerConfig, Refusal> {
        let mut config = self.config.clone();
        settings::update(SETTINGS, &mut config, properties)?;
        if config.front_door.is_some() != self.config.front_door.is_some() {
            let reason =
                "a front door cannot be opened or closed at runtime; restart the broker with or without frontDoor";
            return Err(Refusal::new(Code::INVALID_PARAMETER, reason));
        }
        Ok(config)
    }

    /// Applies and stores a change, unless the broker already has it or a later one. Returns the key if the value changed.
    pub(crate) fn apply_setting(&mut self, key: String, value: &str, version: u64) -> Option<&'static str> {
        let setting = live_setting(&key)?;
        let configured = self.settings.configured(setting, value);
        if !self.settings.table.insert(SettingOverride { key, value: value.into(), version, configured }) {
            return None;
        }
        self.writer.mark_changed(Table::Settings);
        let before = self.config.retention.clone();
        if (setting.get)(&self.config) == value || (setting.set)(&mut self.config, value).is_err() {
            return None;
        }
        // A new broker has no messages to protect from the cluster's retention.
        if setting.key == RETENTION && self.log.end() > self.log.start() {
            self.settings.start_grace(&mut self.config, &before, self.now.wall);
        }
        Some(setting.key)
    }

    /// Ends the grace of a shortened `fileReservedTime` once its day has passed.
    pub(crate) fn expire_retention_grace(&mut self) {
        if self.settings.table.grace.as_ref().is_some_and(|grace| grace.until <= self.now.wall.0) {
            self.end_retention_grace();
        }
    }

    pub(crate) fn end_retention_grace(&mut self) {
        self.config.retention.grace = None;
        if self.settings.table.grace.take().is_some() {
            self.writer.mark_changed(Table::Settings);
        }
    }

    /// Tells the driver which settings differ from the configuration at startup.
    pub(crate) fn announce_restored_settings(&mut self) {
        self.publish_settings(self.settings.keys_in_force());
    }

    /// Makes changed settings take effect.
    pub(crate) fn announce_settings(&mut self, keys: Vec<&'static str>) {
        if keys.contains(&FLUSH_MODE) && !self.is_raft_node() {
            self.log.set_flush_mode(self.config.flush);
        }
        if keys.contains(&TOPIC_CREATION) && HAS_CATALOG && !self.is_slave() {
            self.create_system_topics(self.now);
        }
        self.publish_settings(keys);
    }

    /// Tells the driver and the NameServers that these settings have changed.
    fn publish_settings(&mut self, keys: Vec<&'static str>) {
        self.statistics.config_changes += keys.len() as i64;
        if keys.contains(&"traceOn") {
            self.defaults.default_properties = default_properties(&self.config);
        }
        if keys.contains(&"brokerPermission") {
            self.links.request_full_registration(self.now.mono);
        }
        if !keys.is_empty() {
            self.out.push_back(Output::Event(ServerEvent::SettingsChanged { keys }));
        }
    }
}

/// Returns the encoded properties that the broker adds to every message.
pub(crate) fn default_properties(config: &BrokerConfig) -> String {
    properties::encode([
        (properties::MSG_REGION, "DefaultRegion"),
        (properties::TRACE_ON, if config.trace_on { "true" } else { "false" }),
        (properties::CLUSTER, &*config.cluster),
    ])
}
