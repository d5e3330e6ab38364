//! The settings that were changed at runtime, and their precedence over the startup configuration.
//!
//! A runtime value is in force until the broker starts with a configuration in which that setting has been edited.

use skylark_core::config::BrokerConfig;
use skylark_core::config::SETTINGS;
use skylark_core::prelude::*;
use skylark_core::settings::{self, Setting};
use skylark_core::wire::body::settings::{SettingOverride, SettingTable};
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
    pub fn restore(saved: &mut SavedTables, config: &mut BrokerConfig) -> (Self, bool) {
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
        for change in table.settings.iter_mut().filter(|change| change.is_in_force()) {
            let Some(setting) = live_setting(&change.key) else { continue };
            if configured_text(setting, &startup) != change.configured || (setting.set)(config, &change.value).is_err()
            {
                change.configured.clear();
                is_changed = true;
            }
        }
        (Self { table, startup }, is_changed)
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
        self.table.get(key).is_some_and(SettingOverride::is_in_force)
    }
}

/// Returns the text by which a later start notices an edit of a setting. An unset retention setting has the text of its
/// value in effect, as in the tables that are already stored.
pub fn configured_text(setting: &Setting<BrokerConfig>, startup: &BrokerConfig) -> String {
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

    use super::*;

    #[test]
    fn settings_in_the_raft_state_are_imported_and_then_cleared() {
        let configured = configured_text(live_setting("maxGroups").unwrap(), &BrokerConfig::default());
        let change = SettingOverride { key: "maxGroups".into(), value: "70".into(), version: 1, configured };
        let replica = Some(RaftMeta { settings: [change].into(), ..RaftMeta::default() });
        let mut saved = SavedTables { replica, ..SavedTables::default() };
        for is_first in [true, false] {
            let mut config = BrokerConfig::default();
            let (settings, must_save) = RuntimeSettings::restore(&mut saved, &mut config);
            assert_eq!(config.max_groups, 70);
            assert_eq!(must_save, is_first);
            assert_eq!(saved.replica.as_ref().unwrap().settings.len(), usize::from(is_first));
            saved.settings = settings.table;
        }
    }
}
