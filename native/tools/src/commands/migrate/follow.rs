//! Makes the topics and groups that a migration has created follow the source until the cutover.
//!
//! Each run saves the source's settings as JSON. The next run applies the settings that have changed at the source since
//! then, so a setting that an operator has changed only at the destination stays.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use skylark_core::wire::body::placement::is_state_attribute;
use skylark_core::wire::types::TopicConfig;

/// The source's settings at the last run, by name and then by destination broker.
pub(super) type Baselines = BTreeMap<String, BTreeMap<String, Value>>;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Followed {
    pub topics: Baselines,
    pub groups: Baselines,
}

pub(super) fn baseline<'a>(baselines: &'a Baselines, name: &str, broker: &str) -> Option<&'a Value> {
    baselines.get(name)?.get(broker)
}

pub(super) fn set_baseline(baselines: &mut Baselines, name: &str, broker: &str, settings: Value) {
    baselines.entry(name.into()).or_default().insert(broker.into(), settings);
}

pub(super) fn topic_settings(config: &TopicConfig) -> Value {
    let attributes = config.attributes.iter().filter(|(key, value)| !is_state_attribute(key, value));
    json!({ "readQueueNums": config.read_queues, "order": config.order, "attributes": attributes.cloned().collect::<Value>() })
}

/// Applies the changes from `before` to `source` to a destination topic.
pub(super) fn follow_topic(before: &Value, source: &TopicConfig, config: &mut TopicConfig) {
    let mut settings = topic_settings(config);
    merge(before, &topic_settings(source), &mut settings);
    if settings["readQueueNums"] != config.read_queues {
        config.read_queues = source.read_queues;
        config.write_queues = source.write_queues;
    }
    config.order = settings["order"] == true;
    config.attributes.retain(|(key, value)| is_state_attribute(key, value));
    let attributes = settings["attributes"].as_object().into_iter().flatten();
    config.attributes.extend(attributes.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.into()))));
    config.attributes.sort();
}

/// Applies the changes from `before` to `after` to `target`, member by member.
pub(super) fn merge(before: &Value, after: &Value, target: &mut Value) {
    if before == after {
        return;
    }
    let (Some(old), Some(new), Some(members)) = (before.as_object(), after.as_object(), target.as_object_mut()) else {
        *target = after.clone();
        return;
    };
    members.retain(|key, _| new.contains_key(key) || !old.contains_key(key));
    for (key, value) in new.iter().filter(|(key, value)| old.get(*key) != Some(value)) {
        merge(&before[key], value, members.entry(key).or_insert(Value::Null));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_changes_of_the_source_reach_the_destination() {
        let before = json!({ "both": 1, "own": 1, "attributes": { "removed": 1, "removed here": 1 } });
        let after = json!({ "both": 2, "own": 1, "attributes": { "added": 1, "removed here": 1 } });
        let mut target = json!({ "both": 3, "own": 3, "attributes": { "removed": 1, "added here": 1 } });
        merge(&before, &after, &mut target);
        assert_eq!(target, json!({ "both": 2, "own": 3, "attributes": { "added": 1, "added here": 1 } }));
    }
}
