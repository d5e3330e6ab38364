//! The settings that were changed at runtime, and their precedence over the startup configuration.
//!
//! A runtime value is in force until the broker starts with a configuration in which that setting has been edited. A shared
//! setting keeps the cluster's value even then, unless the cluster has no other node.

use skylark_core::catalog::{HAS_CATALOG, is_retirement};
use skylark_core::config::shared::{FLUSH_MODE, RETENTION, SHARED_SETTINGS, is_shared};
use skylark_core::config::{BrokerConfig, Role, SETTINGS};
use skylark_core::prelude::*;
use skylark_core::retention::{Grace, RetentionPolicy};
use skylark_core::settings::{self, Setting};
use skylark_core::time::Unix;
use skylark_core::wire::body::catalog::Kind;
use skylark_core::wire::body::settings::{SavedGrace, SettingOverride, SettingTable};
use skylark_core::wire::body::storage::RECOVERY_MS;
use skylark_store::SavedTables;

#[derive(Debug)]
pub struct RuntimeSettings {
    /// On a Raft node, the table has only committed changes.
    pub table: SettingTable,
    /// The configuration before any change at runtime.
    pub startup: Box<BrokerConfig>,
}

impl RuntimeSettings {
    /// Returns the stored values by key, including those that an edited configuration overrides.
    pub fn values(&self) -> impl Iterator<Item = (&str, &str)> {
        self.table.settings.iter().map(|change| (&*change.key, &*change.value))
    }

    /// Applies the saved values to the startup configuration. Also returns whether the table must be saved again.
    pub fn restore(saved: &mut SavedTables, config: &mut BrokerConfig, now: Unix) -> (Self, bool) {
        let mut table = core::mem::take(&mut saved.settings);
        let startup = Box::new(config.clone());
        let mut is_changed = false;
        #[cfg(feature = "raft")]
        if let Some(meta) = &mut saved.replica {
            is_changed = table.merge(&meta.settings);
            // The copy must stay until a start finds its values in the saved table.
            if !is_changed {
                meta.settings.clear();
            }
        }
        let has_catalog = HAS_CATALOG && config.follows_catalog && !saved.catalog.head.id.is_empty();
        let mut edited_retention = None;
        config.retention.grace =
            table.grace.as_ref().map(|it| Grace { hours: it.hours as u32, keeps_owed: it.keeps_owed });
        // Skylark 0.2 cannot give the flush mode a value, so a later release has run this cluster.
        let has_shared_values =
            has_catalog && saved.catalog.rows.iter().any(|row| row.kind == Kind::Setting && row.name == FLUSH_MODE);
        for change in &mut table.settings {
            let Some(setting) = live_setting(&change.key) else { continue };
            if !change.is_in_force() {
                if !has_shared_values || !is_shared(setting.key) || is_sole_node(saved, &startup) {
                    continue;
                }
                // Skylark 0.2 has set the cluster's value aside during a rollback.
                edited_retention =
                    edited_retention.or_else(|| (setting.key == RETENTION).then(|| config.retention.clone()));
                change.configured = (setting.get)(&startup);
                is_changed = true;
            }
            let is_valid = (setting.set)(config, &change.value).is_ok();
            let configured = (setting.get)(&startup);
            // The text of an unset retention has two forms. A value that equals it came from the configuration.
            let is_edited = configured != change.configured
                && (change.value == change.configured || configured_text(setting, &startup) != change.configured);
            let is_pinned = has_catalog && is_shared(setting.key);
            if is_valid && (!is_edited || is_pinned && !is_sole_node(saved, &startup)) {
                continue;
            }
            edited_retention =
                edited_retention.or_else(|| (setting.key == RETENTION).then(|| config.retention.clone()));
            _ = (setting.set)(config, &configured);
            is_changed = true;
            if is_pinned {
                change.value.clone_from(&configured);
                change.configured = configured;
            } else {
                change.configured.clear();
            }
        }
        let mut settings = Self { table, startup };
        edited_retention.inspect(|before| settings.start_grace(config, before, now));
        (settings, is_changed)
    }

    /// Returns the text that records the configuration beside a new `value`. Skylark 0.2 keeps the value in force after a
    /// rollback only if it finds its own form of that text.
    pub fn configured(&self, setting: &Setting<BrokerConfig>, value: &str) -> String {
        let current = (setting.get)(&self.startup);
        let former = configured_text(setting, &self.startup);
        if value == current || value == former { current } else { former }
    }

    /// Gives the retention `before` a day of grace if `config` has a shorter one. Otherwise ends the grace.
    pub fn start_grace(&mut self, config: &mut BrokerConfig, before: &RetentionPolicy, now: Unix) {
        // Only the servers that can have a catalog delete by age.
        let grace = config.retention.grace_after(before).filter(|_| HAS_CATALOG && config.follows_catalog);
        let until = now.0.saturating_add(RECOVERY_MS);
        config.retention.grace = grace;
        self.table.grace = grace.map(|it| SavedGrace { hours: it.hours.into(), keeps_owed: it.keeps_owed, until });
    }

    /// Returns the shared settings that the configuration sets to another value than the cluster's, as `key=value`.
    pub fn overruled(&self, config: &BrokerConfig) -> Vec<String> {
        let overruled = |setting: &Setting<BrokerConfig>| {
            let value = (setting.get)(&self.startup);
            let is_explicit = self.startup.explicit_keys.contains(&setting.key);
            (is_explicit && value != (setting.get)(config)).then(|| format!("{}={value}", setting.key))
        };
        SHARED_SETTINGS.into_iter().filter_map(live_setting).filter_map(overruled).collect()
    }

    /// Returns the keys of the settings whose runtime value is in force.
    pub fn keys_in_force(&self) -> Vec<&'static str> {
        SETTINGS.iter().map(|setting| setting.key).filter(|key| self.is_in_force(key)).collect()
    }

    /// Returns properties text with the source, `runtime` or `configuration`, of each value that is not a default.
    pub fn sources(&self) -> String {
        let defaults = BrokerConfig::default();
        SETTINGS.iter().fold(String::new(), |text, setting| {
            if self.is_in_force(setting.key) {
                text + setting.key + "=runtime\n"
            } else if (setting.get)(&self.startup) == (setting.get)(&defaults) {
                text
            } else {
                text + setting.key + "=configuration\n"
            }
        })
    }

    fn is_in_force(&self, key: &str) -> bool {
        let is_configured = |change: &SettingOverride| {
            is_shared(key) && live_setting(key).is_some_and(|setting| (setting.get)(&self.startup) == change.value)
        };
        self.table.get(key).is_some_and(|change| change.is_in_force() && !is_configured(change))
    }
}

/// Returns whether this broker is its cluster's only node, so that its configuration speaks for the cluster. The
/// configuration beside an imported backup may be a new one.
fn is_sole_node(saved: &SavedTables, config: &BrokerConfig) -> bool {
    let members = saved.catalog.rows.iter().filter(|row| row.kind == Kind::Broker && !is_retirement(row));
    let has_replicas = config.raft.enabled || config.role == Role::Slave || config.ha_port != 0;
    members.count() <= 1 && !has_replicas && saved.losses.is_unaccepted.is_none()
}

/// Returns a setting's text in the tables of Skylark 0.2, where an unset retention setting has the text of its value in effect.
fn configured_text(setting: &Setting<BrokerConfig>, startup: &BrokerConfig) -> String {
    let mut config = startup.clone();
    config.retention.reserved_hours = Some(startup.retention.hours());
    config.retention.clean_forcibly = Some(startup.retention.can_force());
    (setting.get)(&config)
}

/// Returns the setting with this key if it can change at runtime.
pub fn live_setting(key: &str) -> Option<&'static Setting<BrokerConfig>> {
    settings::find(SETTINGS, key).filter(|setting| setting.live)
}

#[cfg(all(test, feature = "raft"))]
mod tests {
    use skylark_core::wire::body::RaftMeta;
    use skylark_core::wire::body::catalog::Row;

    use super::*;

    #[test]
    fn value_of_the_cluster_returns_after_a_rollback() {
        for (row, expected) in [(FLUSH_MODE, Some(720)), (RETENTION, None)] {
            let mut saved = SavedTables::default();
            saved.catalog.head.id = "1".into();
            let rows = [(Kind::Broker, "a"), (Kind::Broker, "b"), (Kind::Setting, row)];
            saved.catalog.rows = rows.map(|(kind, name)| Row::new(kind, name).into()).into();
            let set_aside =
                SettingOverride { key: RETENTION.into(), value: "720".into(), ..SettingOverride::default() };
            saved.settings.settings.push(set_aside);
            let mut config = BrokerConfig { follows_catalog: true, ..BrokerConfig::default() };
            let (settings, _) = RuntimeSettings::restore(&mut saved, &mut config, Unix(0));
            assert_eq!(config.retention.reserved_hours, expected, "{row}");
            let retention = live_setting(RETENTION).unwrap();
            assert_eq!(["720", "72"].map(|value| settings.configured(retention, value)), ["72", "default"]);
        }
    }

    #[test]
    fn settings_in_the_raft_state_are_imported_and_then_cleared() {
        let configured = configured_text(live_setting("maxGroups").unwrap(), &BrokerConfig::default());
        let change = SettingOverride { key: "maxGroups".into(), value: "70".into(), version: 1, configured };
        let replica = Some(RaftMeta { settings: [change].into(), ..RaftMeta::default() });
        let mut saved = SavedTables { replica, ..SavedTables::default() };
        for is_first in [true, false] {
            let mut config = BrokerConfig::default();
            let (settings, must_save) = RuntimeSettings::restore(&mut saved, &mut config, Unix(0));
            assert_eq!(config.max_groups, 70);
            assert_eq!(must_save, is_first);
            assert_eq!(saved.replica.as_ref().unwrap().settings.len(), usize::from(is_first));
            saved.settings = settings.table;
        }
    }
}
