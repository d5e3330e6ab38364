//! Checks that a Raft group never undoes an acknowledged admin change (DEL-6).
//!
//! A read may return the value of any change, unless a change that was sent after its acknowledgment was itself
//! acknowledged before the read began. A change without an acknowledgment may take effect at any time, or never.

use std::collections::BTreeMap;

use super::{CheckResult, Oracle};

/// A value that admin requests change. Every setting is 0 until its first change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Setting {
    /// The retry limit of a consumer group.
    GroupRetries,
    RequestMode,
    /// A broker setting that can change at runtime.
    Runtime,
    /// 1 while the user with this number exists.
    User(u64),
}

#[derive(Debug, Default)]
pub(super) struct Settings {
    /// The changes by Raft group and setting, oldest first.
    history: BTreeMap<(usize, Setting), Vec<SettingChange>>,
    /// The Raft groups whose settings must still be read back, with the earliest valid start time of that read.
    unverified: BTreeMap<usize, u64>,
}

#[derive(Clone, Copy, Debug)]
struct SettingChange {
    value: u64,
    sent_at: u64,
    acked_at: Option<u64>,
}

impl Oracle {
    /// Records an admin request. Returns its index for [`Oracle::on_change_acked`].
    pub fn on_change_sent(&mut self, time: u64, broker: usize, setting: Setting, value: u64) -> usize {
        let initial = SettingChange { value: 0, sent_at: 0, acked_at: Some(0) };
        let changes = self.settings.history.entry((broker, setting)).or_insert_with(|| vec![initial]);
        changes.push(SettingChange { value, sent_at: time, acked_at: None });
        changes.len() - 1
    }

    pub fn on_change_acked(&mut self, time: u64, broker: usize, setting: Setting, index: usize) {
        self.settings.history.entry((broker, setting)).and_modify(|changes| changes[index].acked_at = Some(time));
    }

    /// Checks the `value` that a leader returned for a read that began at `since`.
    pub fn check_setting(&mut self, broker: usize, setting: Setting, value: u64, since: u64) -> CheckResult {
        let Some(changes) = self.settings.history.get(&(broker, setting)) else { return Ok(()) };
        let is_acked_before = |change: &SettingChange, time: u64| change.acked_at.is_some_and(|at| at < time);
        let Some(latest) = changes[1..].iter().rfind(|change| is_acked_before(change, since)) else { return Ok(()) };
        self.coverage.hit(if latest.value == 0 { "deleted user verified" } else { "admin change verified" });
        if changes.iter().any(|change| change.value == value && !is_acked_before(change, latest.sent_at)) {
            return Ok(());
        }
        let expected = latest.value;
        let sent_ms = latest.sent_at / 1000;
        let change = format!("the change to {expected} at {sent_ms} ms was acknowledged");
        Err(("DEL-6", format!("{setting:?} of Raft group {broker} is {value}, although {change}")))
    }

    /// Requires one more read of each Raft group that received an admin change. The read must begin at `time` or later.
    pub fn require_settings_check(&mut self, time: u64) {
        self.settings.unverified = self.settings.history.keys().map(|(broker, _)| (*broker, time)).collect();
    }

    /// Records that all settings of a Raft group were checked by a read that began at `since`.
    pub fn on_settings_read(&mut self, broker: usize, since: u64) {
        self.settings.unverified.retain(|other, required| *other != broker || since < *required);
    }

    pub fn has_unverified_settings(&self) -> bool {
        !self.settings.unverified.is_empty()
    }
}
