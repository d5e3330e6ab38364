//! Decides the settings of the consumer groups at the destination, and applies them.
//!
//! A group's settings are the JSON of its configuration, with two more members: the topics that it is forbidden to read,
//! and its consume mode in each topic.

use serde_json::{Value, json};
use skylark_admin::operator::Cluster;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::wire::body::GroupConfig;
use skylark_core::wire::body::pop::{ConsumeMode, RequestMode};
use skylark_core::wire::request::{Body, Group, Pop, Request};

use super::follow::{baseline, merge};
use super::inventory::Master;
use super::plan::Plan;
use super::report::Report;
use super::{Migration, Result};

const FORBIDDEN: &str = "forbidden";
const MODES: &str = "modes";
/// The settings for which a difference between the clusters causes a warning.
const COMPARED: [&str; 5] =
    ["consumeEnable", "consumeBroadcastEnable", "consumeMessageOrderly", "retryMaxTimes", "attributes"];

/// One group on one destination broker.
pub(super) struct GroupPlan {
    pub name: String,
    pub broker: String,
    pub is_new: bool,
    pub source: Value,
    current: Value,
    planned: Value,
}

/// The members [`FORBIDDEN`] and [`MODES`] of each group that has any.
struct TopicRules<'a>(OrdMap<&'a str, Value>);

pub(super) fn plan(Migration { source, destination, saved, .. }: &Migration, plan: &Plan) -> Vec<GroupPlan> {
    let source_rules = TopicRules::new(source.masters.values(), |topic| plan.has_topic(topic));
    let mut groups = Vec::new();
    for (broker, master) in &destination.masters {
        let rules = TopicRules::new([master].into_iter(), |_| true);
        for (name, config) in &plan.groups {
            // The source broker with the same name takes precedence.
            let config = source.masters.get(broker).and_then(|master| master.groups.get(name)).unwrap_or(config);
            let mut wanted = source_rules.settings(config);
            let existing = master.groups.get(name);
            let current = rules.settings(existing.unwrap_or(config));
            let mut planned = current.clone();
            match baseline(&saved.followed.groups, name, broker) {
                _ if existing.is_none() => merge(&TopicRules(OrdMap::new()).settings(config), &wanted, &mut planned),
                Some(before) => {
                    // This run does not see changes in the topics that it leaves out.
                    for key in [FORBIDDEN, MODES] {
                        for (topic, rule) in members(&before[key]).filter(|(topic, _)| !plan.has_topic(topic)) {
                            wanted[key][topic] = rule.clone();
                        }
                    }
                    merge(before, &wanted, &mut planned);
                }
                None => {
                    for (topic, mode) in members(&wanted[MODES]).filter(|(topic, _)| current[MODES][topic].is_null()) {
                        planned[MODES][topic] = mode.clone();
                    }
                }
            }
            let name = name.clone();
            let broker = broker.clone();
            groups.push(GroupPlan { name, broker, is_new: existing.is_none(), source: wanted, current, planned });
        }
    }
    groups
}

/// Warns of the settings that will differ from the source's.
pub(super) fn check(groups: &[GroupPlan], report: &mut Report<'_>) {
    let mut differences = OrdMap::<_, OrdSet<_>>::new();
    for GroupPlan { name, source, planned, .. } in groups {
        for key in COMPARED.into_iter().filter(|key| planned[key] != source[key]) {
            let difference = format!("{key}={} instead of {}", planned[key], source[key]);
            differences.entry(name).or_default().insert(difference);
        }
    }
    for (name, differences) in differences {
        report.warn(format!(
            "group {name} keeps other settings at the destination ({}); change them with `skylark group update {name}`",
            Vec::from_iter(differences).join(", ")
        ));
    }
}

impl GroupPlan {
    pub(super) async fn apply(&self, cluster: &Cluster, Master { broker, groups, .. }: &Master) -> Result<()> {
        let Self { name: group, current, planned, .. } = self;
        if !self.is_new && current == planned {
            return Ok(());
        }
        let config = GroupConfig::decode(planned.to_string().as_bytes())?;
        cluster.put_group(broker, groups.get(group), &config).await?;
        for (topic, _) in members(&current[FORBIDDEN]).chain(members(&planned[FORBIDDEN])) {
            let readable = planned[FORBIDDEN][topic].is_null();
            if readable != current[FORBIDDEN][topic].is_null() {
                let request = Request::Group(Group::Forbidden { group, topic, readable: Some(readable) });
                cluster.request(broker, &request).await?;
            }
        }
        for (topic, mode) in members(&planned[MODES]).filter(|(topic, mode)| current[MODES][topic] != **mode) {
            let mode = ConsumeMode { pop: mode[0] == true, share: mode[1].as_i64().unwrap_or(0) as i32 };
            let mode = RequestMode { topic: topic.clone(), group: group.clone(), mode }.encode();
            cluster.request(broker, &Request::Pop(Pop::SetMode { mode: Body(&mode) })).await?;
        }
        Ok(())
    }
}

impl<'a> TopicRules<'a> {
    fn new(masters: impl Iterator<Item = &'a Master>, is_selected: impl Fn(&str) -> bool) -> Self {
        let mut groups = OrdMap::<_, Value>::new();
        for master in masters {
            for (group, topic) in master.forbidden.iter().filter(|(_, topic)| is_selected(topic)) {
                groups.entry(&**group).or_default()[FORBIDDEN][topic] = true.into();
            }
            for ((topic, group), mode) in master.modes.modes.iter().filter(|((topic, _), _)| is_selected(topic)) {
                groups.entry(&**group).or_default()[MODES][topic] = json!([mode.pop, mode.share]);
            }
        }
        Self(groups)
    }

    fn settings(&self, config: &GroupConfig) -> Value {
        let mut settings: Value = serde_json::from_slice(&config.encode()).unwrap_or_default();
        for key in [FORBIDDEN, MODES] {
            settings[key] = self.0.get(&*config.name).and_then(|rules| rules.get(key)).cloned().unwrap_or(json!({}));
        }
        settings
    }
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}
