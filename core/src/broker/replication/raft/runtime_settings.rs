//! Replicates the settings that an admin request changes at runtime.
//!
//! Each node saves such a change in `replica.json`, so that it outlasts a rolling restart. The change overrides the
//! node's startup configuration until an operator edits that setting there.

use alloc::string::String;

use super::change::Change;
use super::node::RaftNode;
use super::pending::Row;
use super::storage::RaftStorage;
use crate::broker::settings::SETTINGS;
use crate::broker::{Broker, BrokerConfig};
use crate::output::{Output, ServerEvent};
use crate::settings::{self, Setting};
use crate::store::{Store, Table};
use crate::wire::body::SettingOverride;
use crate::wire::reply::Refusal;

impl<S: Store> Broker<S> {
    /// Validates the properties text of an admin request, and queues its settings for the next entry. They take effect
    /// when that entry is committed.
    pub(super) fn propose_settings(&mut self, text: &[u8]) -> Result<(), Refusal> {
        let mut config = self.config.clone();
        settings::update(SETTINGS, &mut config, text)?;
        let version = self.replication.raft.as_ref().and_then(RaftNode::entries).map_or(0, RaftStorage::last);
        let Some(leader) = self.leader_state() else { return Ok(()) };
        for property in settings::properties(&String::from_utf8_lossy(text)) {
            let Some(setting) = settings::find(SETTINGS, &property.key) else { continue };
            let (key, value) = (property.key, (setting.get)(&config));
            leader.put(Row::Setting(key.clone()), Change::Setting { key, value, version });
        }
        Ok(())
    }

    /// Applies a committed change of a setting, unless this node has already applied it or a later one.
    pub(super) fn apply_setting(&mut self, key: String, value: String, version: u64) {
        let (Some(node), Some(setting)) = (&mut self.replication.raft, live_setting(&key)) else { return };
        let is_current =
            |known: &SettingOverride| known.version > version || (known.version, &known.value) == (version, &value);
        if node.meta.settings.iter().any(|known| known.key == key && is_current(known)) {
            return;
        }
        let configured = (setting.get)(&node.startup_config);
        node.meta.settings.retain(|known| known.key != key);
        node.meta.settings.push(SettingOverride { key, value: value.clone(), version, configured });
        self.writer.mark_changed(Table::Replica);
        self.override_setting(setting, &value);
    }

    /// Applies the saved changes at startup, except where the startup configuration has changed since.
    pub(super) fn restore_settings(&mut self) {
        let saved = self.replication.raft.as_ref().map(|node| node.meta.settings.clone());
        for SettingOverride { key, value, configured, .. } in saved.unwrap_or_default() {
            if let Some(setting) = live_setting(&key).filter(|setting| (setting.get)(&self.config) == configured) {
                self.override_setting(setting, &value);
            }
        }
    }

    fn override_setting(&mut self, setting: &Setting<BrokerConfig>, value: &str) {
        if (setting.get)(&self.config) != value && (setting.set)(&mut self.config, value).is_ok() {
            self.statistics.config_changes += 1;
            self.out.push_back(Output::Event(ServerEvent::SettingsChanged { keys: [setting.key].into() }));
        }
    }
}

fn live_setting(key: &str) -> Option<&'static Setting<BrokerConfig>> {
    settings::find(SETTINGS, key).filter(|setting| setting.live)
}
