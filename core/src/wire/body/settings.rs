//! The settings that were changed at runtime: the format of `settings.json`. Apache RocketMQ has no such file.

use super::object::objects;
use crate::prelude::*;

objects! {
    SettingTable {
        grace: Option<SavedGrace> = "retentionGrace",
        settings: Vec<SettingOverride> = "settings",
    }

    /// The retention from before `fileReservedTime` was shortened; see [`Grace`](crate::retention::Grace).
    SavedGrace {
        hours: u64 = "hours",
        keeps_owed: bool = "keepsOwed",
        /// The end of the grace, in Unix ms.
        until: i64 = "until",
    }

    /// A setting that an admin request has changed.
    SettingOverride {
        key: String = "key",
        value: String = "value",
        /// Orders the changes of one setting. It is at least the index of the last Raft entry at the time of the change.
        version: u64 = "version",
        /// The value in this broker's startup configuration at the time of the change. Empty once the broker has started
        /// with another value, which ends the override.
        configured: String = "configured",
    }
}

impl SettingTable {
    pub fn get(&self, key: &str) -> Option<&SettingOverride> {
        self.settings.iter().find(|known| known.key == key)
    }

    /// Stores `change`, unless the table already has it or a later change of that setting. Returns whether it did.
    pub fn insert(&mut self, change: SettingOverride) -> bool {
        match self.settings.iter_mut().find(|known| known.key == change.key) {
            Some(known) if known.version > change.version => return false,
            Some(known) if known.version == change.version && known.value == change.value => return false,
            Some(known) => *known = change,
            None => self.settings.push(change),
        }
        true
    }

    /// Inserts the changes from `replica.json`, where earlier releases kept them. Returns whether any was new.
    pub fn merge(&mut self, changes: &[SettingOverride]) -> bool {
        changes.iter().fold(false, |is_changed, change| self.insert(change.clone()) | is_changed)
    }
}

impl SettingOverride {
    /// Returns whether the value takes precedence over the startup configuration.
    pub fn is_in_force(&self) -> bool {
        !self.configured.is_empty()
    }
}
