//! Reports configuration files that disagree with the cluster or with each other.

use skylark_core::config::WhenLogFull;
use skylark_core::ordered::OrdMap;

use super::survey::{ReplicaSet, Survey};
use super::{Problem, abbreviate};

/// The settings that stay in each node's file, and that a failover must not change.
const REPLICA_SETTINGS: [&str; 6] = [
    "maxLogBytes",
    "whenLogFull",
    "cleanFileForciblyEnable",
    "diskMaxUsedSpaceRatio",
    "diskSpaceCleanForciblyRatio",
    "diskSpaceWarningLevelRatio",
];
/// The settings that stay in each node's file, and that protect a cluster only if all of its brokers have them.
const CLUSTER_SETTINGS: [&str; 4] =
    ["authenticationEnabled", "authorizationEnabled", "tls.server.mode", "tls.server.need.client.auth"];

pub(super) fn check(survey: &Survey, problems: &mut Vec<Problem>) {
    let mut clusters: OrdMap<&str, Vec<&ReplicaSet>> = OrdMap::new();
    for set in &survey.sets {
        clusters.entry(&set.cluster).or_default().push(set);
        problems.extend(overruled(set));
        problems.extend(REPLICA_SETTINGS.into_iter().filter_map(|key| difference(&set.name, &[set], key)));
    }
    for (cluster, sets) in clusters {
        problems.extend(CLUSTER_SETTINGS.into_iter().filter_map(|key| difference(cluster, &sets, key)));
    }
}

/// Returns a warning for each value in a node's configuration that the cluster's value overrules.
fn overruled(set: &ReplicaSet) -> Vec<Problem> {
    let mut warnings = Vec::new();
    for (broker, details) in set.responding() {
        for setting in details.runtime.keys().filter_map(|key| key.strip_prefix("overruledSetting, ")) {
            let key = setting.split('=').next().unwrap_or_default();
            let value: String = details.setting(key).unwrap_or_default();
            let address = &broker.address;
            let message = format!(
                "broker {} at {address} is configured with {setting}, but uses the cluster's {value}",
                set.name
            );
            // The file's value may be the shorter retention, so the remedy does not offer to adopt it.
            let remedy = "remove it from that configuration";
            warnings.push(Problem::degraded("setting-overruled", address, message, remedy).into_warning());
        }
    }
    warnings
}

/// Returns a warning if the responding brokers of `sets` have different values of a setting.
fn difference(subject: &str, sets: &[&ReplicaSet], key: &str) -> Option<Problem> {
    let mut addresses: OrdMap<&str, Vec<String>> = OrdMap::new();
    for (broker, details) in sets.iter().flat_map(|set| set.responding()) {
        // Skylark 0.2 and Apache's brokers show the value in effect for an unset setting.
        let is_comparable = key != "cleanFileForciblyEnable" || details.settings.contains_key("takeOver");
        if let Some(value) = details.settings.get(key).filter(|_| is_comparable) {
            addresses.entry(canonical(key, value)).or_default().push(broker.address.clone());
        }
    }
    let values: Vec<_> = addresses.iter().map(|(value, at)| format!("{value} on {}", abbreviate(at))).collect();
    let message = format!("the brokers of {subject} differ in {key}: {}", values.join("; "));
    let remedy = "unless this is deliberate, give their configuration files the same value, and restart the brokers that changed";
    (values.len() > 1).then(|| Problem::degraded("settings-differ", subject, message, remedy).into_warning())
}

/// Returns one name for the values of a setting that mean the same. A broker may report any of them.
fn canonical<'a>(key: &str, value: &'a str) -> &'a str {
    match WhenLogFull::parse(value) {
        Ok(behavior) if key == "whenLogFull" => behavior.name(),
        _ => value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_names_of_one_value_do_not_differ() {
        assert_eq!(canonical("whenLogFull", "keepHistory"), "refuse");
        assert_eq!(canonical("whenLogFull", "dropOldest"), "dropOldest");
        assert_eq!(canonical("maxLogBytes", "0"), "0");
    }
}
