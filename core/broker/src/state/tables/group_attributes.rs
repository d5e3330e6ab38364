//! The attributes of a consumer group, which configure it as a lite group, give it a hold, or relax priorities.

use super::topics::check_name;
use skylark_core::config::Hold;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::wire::body::GroupConfig;
use skylark_core::wire::codes::Code;
use skylark_core::wire::light::{self, is_valid_lite_name};
use skylark_core::wire::names::{BROKER_ONLY, HOLD_ATTRIBUTE, held_topics};
use skylark_core::wire::reply::Refusal;

pub const BIND_TOPIC: &str = "lite.bind.topic";
const MODEL: &str = "lite.sub.model";
const RESET_ON_TAKEOVER: &str = "lite.sub.reset.offset.exclusive";
const RESET_ON_UNSUBSCRIBE: &str = "lite.sub.reset.offset.unsubscribe";
pub const CLIENT_QUOTA: &str = "lite.sub.client.quota";
/// Accepted without effect, because Skylark does not limit the ready lite topics of a client.
const MAX_EVENTS: &str = "lite.sub.client.max.event.cnt";
pub const WILDCARD: &str = "lite.sub.wildcard";
const PRIORITY_FACTOR: &str = "priority.factor";
const FILTER_TAGS: &str = "filter.tags";
const ALL: [&str; 10] = [
    BIND_TOPIC,
    MODEL,
    RESET_ON_TAKEOVER,
    RESET_ON_UNSUBSCRIBE,
    CLIENT_QUOTA,
    MAX_EVENTS,
    WILDCARD,
    PRIORITY_FACTOR,
    FILTER_TAGS,
    HOLD_ATTRIBUTE,
];

const DEFAULT_CLIENT_QUOTA: i64 = 2000;
/// Maximum length in bytes of a value other than a topic name.
const MAX_VALUE: usize = 32;
/// Maximum length in bytes of a declared filter.
const MAX_FILTER: usize = 1024;
/// Maximum number of topics in a hold.
const MAX_HELD_TOPICS: usize = 1024;

/// The subscription model of a lite group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Model {
    /// Any number of clients can subscribe to a lite topic.
    Shared,
    /// A lite topic has one subscriber, the most recent one.
    Exclusive,
    /// Every client receives messages from all lite topics.
    Wildcard,
}

/// The settings of a lite group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LiteSettings {
    /// The topic that the group is bound to.
    pub parent: String,
    /// The subscription model.
    pub model: Model,
    /// Whether a lite topic restarts at its first message when another client takes it over.
    pub reset_on_takeover: bool,
    /// Whether a lite topic restarts at its first message when a client unsubscribes from it.
    pub reset_on_unsubscribe: bool,
    /// Maximum number of lite topics that one client subscribes to.
    pub client_quota: usize,
}

impl LiteSettings {
    /// Returns the settings of a group, or `None` if it is not a lite group.
    pub fn of(group: &GroupConfig) -> Option<Self> {
        let get = |name| attribute(group, name);
        let is_true = |name| get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let quota = get(CLIENT_QUOTA).and_then(|value| value.parse().ok()).unwrap_or(DEFAULT_CLIENT_QUOTA);
        Some(Self {
            parent: bound_topic(group)?.into(),
            // Any value selects the wildcard model, even `false`, as in Apache's SubscriptionGroupConfig.java (5.5.0).
            model: match (get(WILDCARD), get(MODEL)) {
                (Some(_), _) => Model::Wildcard,
                (None, Some("Exclusive")) => Model::Exclusive,
                _ => Model::Shared,
            },
            reset_on_takeover: is_true(RESET_ON_TAKEOVER),
            reset_on_unsubscribe: is_true(RESET_ON_UNSUBSCRIBE),
            client_quota: usize::try_from(quota).unwrap_or(usize::MAX),
        })
    }
}

/// Returns the parent topic of a lite group, or `None` for any other group.
pub fn bound_topic(group: &GroupConfig) -> Option<&str> {
    attribute(group, BIND_TOPIC).filter(|topic| !topic.is_empty())
}

/// Returns the hold that a group's attributes define, if any.
pub fn hold_of(group: &GroupConfig) -> Option<Hold> {
    let topics = held_topics(attribute(group, HOLD_ATTRIBUTE)?).map(String::from).collect();
    Some(Hold { group: group.name.clone(), topics })
}

/// Returns the percentage of a group's pops that read a priority topic in the order of its levels.
pub fn priority_factor(group: Option<&GroupConfig>) -> u32 {
    group.and_then(|group| attribute(group, PRIORITY_FACTOR)?.parse().ok()).unwrap_or(100)
}

/// Returns the tag expression that a group has declared as its filter.
pub fn declared_tags(group: Option<&GroupConfig>) -> Option<&str> {
    attribute(group?, FILTER_TAGS)
}

fn attribute<'a>(group: &'a GroupConfig, name: &str) -> Option<&'a str> {
    group.attributes.iter().find(|(key, _)| key == name).map(|(_, value)| &**value)
}

/// Applies the attributes of an update request to a group's current attributes. The key `+name` or `name` sets an
/// attribute, and `-name` removes it.
pub fn merge(current: &[(String, String)], changes: &[(String, String)]) -> Result<Vec<(String, String)>, Refusal> {
    let mut merged: OrdMap<String, String> = current.iter().cloned().collect();
    for (key, value) in changes {
        if let Some(name) = key.strip_prefix('-') {
            if merged.remove(name).is_none() && !ALL.contains(&name) {
                return Err(unknown(name));
            }
            continue;
        }
        let name = key.strip_prefix('+').unwrap_or(key);
        // A tool that reads a group and writes it back repeats the attributes that Apache's broker stored.
        if merged.get(name) != Some(value) {
            check(name, value)?;
            merged.insert(name.into(), value.clone());
        }
    }
    Ok(merged.into_iter().collect())
}

fn check(name: &str, value: &str) -> Result<(), Refusal> {
    let is_at_least = |min: i64| value.parse().is_ok_and(|number: i64| number >= min);
    let is_boolean = value.eq_ignore_ascii_case("true") || value.eq_ignore_ascii_case("false");
    let (is_valid, expected) = match name {
        BIND_TOPIC => return check_name("topic in lite.bind.topic", value),
        HOLD_ATTRIBUTE => return check_hold(value),
        MODEL => (matches!(value, "Shared" | "Exclusive"), "Shared or Exclusive"),
        RESET_ON_TAKEOVER | RESET_ON_UNSUBSCRIBE => (is_boolean, "true or false"),
        CLIENT_QUOTA => (is_at_least(-1), "a number of lite topics, or -1 for no limit"),
        MAX_EVENTS => (is_at_least(10), "a number of at least 10"),
        PRIORITY_FACTOR => (value.parse().is_ok_and(|percent: u32| percent <= 100), "a percentage from 0 to 100"),
        FILTER_TAGS => (!value.trim().is_empty(), "tags joined by ||, with at most 1024 bytes"),
        WILDCARD => (!value.is_empty(), "true; to turn the wildcard off, remove the attribute"),
        _ => return Err(unknown(name)),
    };
    if is_valid && value.len() <= if name == FILTER_TAGS { MAX_FILTER } else { MAX_VALUE } {
        return Ok(());
    }
    Err(Refusal::new(
        Code::INVALID_PARAMETER,
        format!("invalid value of group attribute [{name}]: expected {expected}"),
    ))
}

fn check_hold(value: &str) -> Result<(), Refusal> {
    for (index, held) in held_topics(value).enumerate() {
        let (topic, lite) = held.split_once('/').map_or((held, None), |(parent, name)| (parent, Some(name)));
        check_name("topic in retention.hold", topic)?;
        let is_internal = BROKER_ONLY.contains(&topic) || light::is_light(topic);
        if index == MAX_HELD_TOPICS || is_internal || lite.is_some_and(|name| !is_valid_lite_name(name)) {
            let remark = format!(
                "invalid value of group attribute [{HOLD_ATTRIBUTE}] at [{}]: expected at most {MAX_HELD_TOPICS} topics or lite topics, such as orders;commands/shop-17",
                held.escape_debug()
            );
            return Err(Refusal::new(Code::INVALID_PARAMETER, remark));
        }
    }
    Ok(())
}

fn unknown(name: &str) -> Refusal {
    let remark = format!("unknown group attribute [{}]: use one of {}", name.escape_debug(), ALL.join(", "));
    Refusal::new(Code::INVALID_PARAMETER, remark)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect()
    }

    #[test]
    fn an_update_changes_only_the_attributes_that_it_names() {
        let current = pairs(&[(BIND_TOPIC, "T"), (WILDCARD, "false")]);
        let settings = |attributes| LiteSettings::of(&GroupConfig { attributes, ..GroupConfig::new("G") });
        assert_eq!(settings(merge(&current, &[]).expect("valid")).map(|lite| lite.model), Some(Model::Wildcard));
        let changes = pairs(&[("-lite.sub.wildcard", ""), ("+lite.sub.model", "Exclusive"), (CLIENT_QUOTA, "-1")]);
        let lite = settings(merge(&current, &changes).expect("valid")).expect("a lite group");
        assert_eq!((&*lite.parent, lite.model, lite.client_quota), ("T", Model::Exclusive, usize::MAX));
        assert_eq!(settings(merge(&current, &pairs(&[("-lite.bind.topic", "")])).expect("valid")), None);
    }

    #[test]
    fn invalid_attributes_are_refused_by_name() {
        for (key, value) in [
            ("+lite.bind.topic", "a b"),
            ("+lite.sub.model", "shared"),
            ("+lite.sub.reset.offset.exclusive", "yes"),
            ("+lite.sub.client.quota", "-2"),
            ("+lite.sub.client.max.event.cnt", "9"),
            ("+lite.sub.wildcard", ""),
            ("+retention.hold", ""),
            ("+retention.hold", "orders,,prices"),
            ("+retention.hold", "commands/a/b"),
            ("+retention.hold", "SCHEDULE_TOPIC_XXXX"),
            ("+retention.hold", &("t,".repeat(MAX_HELD_TOPICS) + "t")),
            ("+color", "red"),
            ("-color", ""),
        ] {
            let refusal = merge(&[], &pairs(&[(key, value)])).expect_err(key);
            assert!(refusal.remark.contains(&key[1..]), "{}", refusal.remark);
        }
    }
}
