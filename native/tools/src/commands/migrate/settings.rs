//! Compares the settings of the source's brokers with the destination's, and the plan with the destination's limits.

use skylark_core::ordered::OrdSet;
use skylark_core::record::{DelayLevels, SCHEDULE_TOPIC};

use super::Migration;
use super::inventory::{Inventory, Master};
use super::plan::Plan;
use super::report::{Report, Risk};

/// The settings for which a lower value changes what applications see.
const MINIMUMS: [&str; 5] =
    ["fileReservedTime", "timerMaxDelaySec", "transactionTimeOut", "transactionCheckMax", "transactionCheckInterval"];
/// The values that applications or operators can rely on.
const VALUES: [(&str, &str); 12] = [
    ("flushDiskType", "SYNC_FLUSH"),
    ("brokerRole", "SYNC_MASTER"),
    ("cleanFileForciblyEnable", "false"),
    ("autoCreateTopicEnable", "true"),
    ("autoCreateTopicEnable", "false"),
    ("autoCreateSubscriptionGroup", "true"),
    ("autoCreateSubscriptionGroup", "false"),
    ("enablePropertyFilter", "true"),
    ("recallMessageEnable", "true"),
    ("rejectTransactionMessage", "false"),
    ("authenticationEnabled", "true"),
    ("authorizationEnabled", "true"),
];
/// The settings that a Raft group makes unnecessary.
const REPLACED_BY_RAFT: [&str; 2] = ["flushDiskType", "brokerRole"];

pub(super) async fn check(Migration { source, destination, .. }: &Migration, plan: &Plan, report: &mut Report<'_>) {
    if source.masters.values().any(|master| master.property("enablePopBufferMerge") == "true") {
        report.warn("the source buffers pops and acks in memory (enablePopBufferMerge); stop the pop consumers a minute before the cutover, or their last messages are repeated".into());
    }
    let used_levels = used_levels(source).await;
    for (name, master) in &destination.masters {
        // A broker with a source broker's name takes only that broker's place.
        let sources = source.masters.iter().filter(|(old, _)| *old == name || !destination.masters.contains_key(*old));
        let tier_hours = sources.clone().filter_map(|(_, old)| tier_retention(|key| old.property(key))).max();
        if let Some((old, new)) = tier_hours.zip(master.number("fileReservedTime")).filter(|(old, new)| new < old) {
            let old = if old == u64::MAX { "forever".into() } else { format!("for {old} hours") };
            report.warn(format!(
                "destination broker {name} has fileReservedTime={new}, but the source's tiered storage keeps messages {old}; give the topics a retention of their own"
            ));
        }
        for (key, value, risk) in
            sources.flat_map(|(_, old)| differences(old, master, &used_levels)).collect::<OrdSet<_>>()
        {
            // An explicit `fileReservedTime` would also delete unread messages.
            let remedy =
                if key == "fileReservedTime" { "give the topics that need it a retention" } else { "set that value" };
            let problem = format!(
                "destination broker {name} has {key}={}, but the source has {value}; {remedy}",
                master.property(key)
            );
            match risk {
                Some(risk) => report.risk(risk, problem),
                None => report.warn(problem),
            }
        }
        for (key, needed) in needs(master, plan, destination.connection.endpoint.credentials.is_some()) {
            if let Some(limit) = master.number(key).filter(|limit| *limit < needed as u64) {
                report.error(format!("destination broker {name} has {key}={limit}; raise it to at least {needed}"));
            }
        }
    }
}

/// Returns the hours for which the tiered storage of Apache's broker keeps messages, if the broker uses it.
fn tier_retention<'a>(setting: impl Fn(&str) -> &'a str) -> Option<u64> {
    if !setting("messageStorePlugIn").contains("TieredMessageStore") || setting("tieredStorageLevel") == "DISABLE" {
        return None;
    }
    let is_unlimited = setting("tieredStoreDeleteFileEnable") == "false";
    if is_unlimited { Some(u64::MAX) } else { setting("tieredStoreFileReservedTime").parse().ok() }
}

fn levels(master: &Master) -> DelayLevels {
    DelayLevels::parse(master.property("messageDelayLevel")).unwrap_or_default()
}

/// Returns the delay levels for which the source has stored a message, or cannot tell.
async fn used_levels(source: &Inventory) -> Vec<usize> {
    let mut used = Vec::new();
    for (name, master) in &source.masters {
        for level in 1..=levels(master).len() {
            let stored = source.bounds(SCHEDULE_TOPIC, &(name.clone(), level as i32 - 1)).await;
            used.extend((!stored.is_ok_and(|stored| stored.end == 0)).then_some(level));
        }
    }
    used
}

/// Returns each setting that `new` should take from `old`, with its value and the check that it fails.
fn differences<'a>(old: &'a Master, new: &Master, used_levels: &[usize]) -> Vec<(&'static str, &'a str, Option<Risk>)> {
    let is_lower = |key| old.number(key).zip(new.number(key)).is_some_and(|(old, new)| new < old);
    let old_levels = levels(old);
    let new_levels = levels(new);
    let differs = |level| old_levels.delay(level) != new_levels.delay(level);
    let level_risk = used_levels.iter().copied().any(differs).then_some(Risk::DelayLevels);
    let checks = [
        ("maxMessageSize", is_lower("maxMessageSize"), Some(Risk::Size)),
        ("messageDelayLevel", (1..=old_levels.len()).any(differs), level_risk),
    ];
    let checks =
        checks.into_iter().chain(MINIMUMS.map(|key| (key, is_lower(key), None))).filter(|(_, differs, _)| *differs);
    let values = VALUES.into_iter().filter(|(key, value)| {
        let is_set = old.property(key) == *value || key.starts_with("auth") && old.property("aclEnable") == "true";
        let is_replaced = REPLACED_BY_RAFT.contains(key) && new.property("enableDLegerCommitLog") == "true";
        is_set && new.property(key) != *value && !is_replaced
    });
    checks
        .map(|(key, _, risk)| (key, old.property(key), risk))
        .chain(values.map(|(key, value)| (key, value, None)))
        .collect()
}

/// Returns the lowest value of each limit with which a broker can take its part of the plan.
fn needs(master: &Master, plan: &Plan, has_user: bool) -> [(&'static str, usize); 4] {
    let own = || plan.topics.iter().filter(|topic| topic.destination.contains_key(&master.broker.name));
    // Every master stores each queue's placement and each topic's brokers, besides the lanes of its own copies.
    let placements: usize = plan.topics.iter().map(|topic| 1 + topic.queues.len()).sum();
    // The bridge's store ID and the saved state take one lane each.
    let lanes = 2 + placements + own().map(|topic| topic.queues.len().div_ceil(topic.destination.len())).sum::<usize>();
    let total = |existing: usize, new: usize| if new == 0 { 0 } else { existing + new };
    [
        ("maxDurableLanes", lanes),
        ("maxUserLanes", if has_user { lanes } else { 0 }),
        (
            "maxTopics",
            total(master.topics.len(), own().filter(|topic| !master.topics.contains_key(&topic.name)).count()),
        ),
        // The copy has a group of its own.
        (
            "maxGroups",
            total(
                master.groups.len() + 1,
                plan.groups.keys().filter(|name| !master.groups.contains_key(*name)).count(),
            ),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_retention_of_tiered_storage_counts_only_if_it_is_used() {
        let hours = |text: &'static str| {
            let settings = || text.split(' ').chain(["tieredStoreFileReservedTime=720"]);
            tier_retention(|key| settings().find_map(|it| it.strip_prefix(key)?.strip_prefix('=')).unwrap_or_default())
        };
        assert_eq!(hours("messageStorePlugIn=org.apache.rocketmq.tieredstore.TieredMessageStore"), Some(720));
        assert_eq!(hours("messageStorePlugIn=TieredMessageStore tieredStoreDeleteFileEnable=false"), Some(u64::MAX));
        assert_eq!(hours("messageStorePlugIn=TieredMessageStore tieredStorageLevel=DISABLE"), None);
        assert_eq!(hours("messageStorePlugIn="), None);
    }
}
