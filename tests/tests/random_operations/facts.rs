//! Models what the commands have set, and compares it with what each server does (rule 2).

use std::collections::{BTreeMap, BTreeSet};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;

use super::Trial;
use super::servers::Role;
use crate::http_topics::client::{get, post};

pub const TOPICS: [&str; 4] = ["shop-events", "shop-orders", "shop-inbox", "shop-jobs"];
pub const PASSWORDS: [&str; 3] = ["first", "second", "third"];
/// The value of a fact about something that does not exist.
pub const ABSENT: &str = "absent";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fact {
    /// The password with which a user signs in.
    Password(&'static str),
    /// Whether a user may use a topic for an action, which is `Pub` or `Sub`.
    Permission(&'static str, &'static str, &'static str),
    /// A topic's setting, as a JSON pointer into `topic describe`.
    Topic(&'static str, &'static str),
    /// A group's `retryMaxTimes`.
    Retries(&'static str),
    /// A count from `group describe`.
    Group(&'static str, &'static str),
    Setting(&'static str),
    /// Whether a new producer uses a broker.
    Writable(String),
}

#[derive(Default)]
pub struct Model {
    /// The possible values of each fact. A failed command adds one, because it may have reached some servers.
    pub facts: BTreeMap<Fact, BTreeSet<String>>,
    /// The brokers that may report a loss, and whether the report is still due.
    pub losses: BTreeMap<String, bool>,
    /// The broker that a drain may have retired.
    pub leaving: Option<String>,
}

impl Model {
    pub fn record(&mut self, effects: &[(Fact, &str)], is_certain: bool) {
        for (fact, value) in effects {
            let values = self.facts.entry(fact.clone()).or_insert_with(|| [ABSENT.into()].into());
            values.retain(|_| !is_certain);
            values.insert((*value).into());
        }
    }

    /// Returns the value of a fact, unless it is uncertain or [`ABSENT`].
    pub fn value(&self, fact: &Fact) -> Option<&str> {
        self.facts
            .get(fact)
            .filter(|values| values.len() == 1)?
            .first()
            .map(String::as_str)
            .filter(|value| *value != ABSENT)
    }
}

pub fn entries(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub fn text(value: &Value) -> String {
    match value {
        Value::Null => ABSENT.into(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

impl Trial {
    /// Checks all facts. Brokers may disagree after a failed command if `status` says so, except on a password.
    pub(super) fn check_facts(&mut self, status: &Value) -> Result<(), String> {
        let mut settled = Vec::new();
        for (fact, allowed) in self.model.facts.clone() {
            let observed = self.observe(&fact)?;
            let values: BTreeSet<_> = observed.values().cloned().collect();
            let is_noted = match fact {
                Fact::Permission(name, ..) | Fact::Topic(name, _) | Fact::Retries(name) | Fact::Setting(name) => {
                    format!("{}{}", status["notes"], status["differences"]).contains(name)
                }
                Fact::Password(name) => {
                    values.len() == 2 && values.contains(ABSENT) && status["notes"].to_string().contains(name)
                }
                Fact::Group(..) | Fact::Writable(_) => false,
            };
            if !values.is_subset(&allowed) || values.len() > 1 && !is_noted {
                return Err(format!(
                    "rule 2: {fact:?} should be one of {allowed:?}, but is {observed:?}; notes: {}",
                    status["notes"]
                ));
            }
            settled.extend((values.len() == 1).then_some((fact, values)));
        }
        self.model.facts.extend(settled);
        Ok(())
    }

    /// Returns the value of a fact on each server.
    pub(super) fn observe(&self, fact: &Fact) -> Result<BTreeMap<String, String>, String> {
        let on_each_node = |value: &dyn Fn(&str) -> String| {
            self.servers
                .running()
                .into_iter()
                .map(|id| (format!("n{id}"), value(&self.servers.nodes[id].address)))
                .collect()
        };
        let describe = |line: String| match self.query(&format!("{line} --json")) {
            outcome if outcome.code == 0 => Ok(outcome.json()),
            outcome if outcome.stderr.contains("not found") => Ok(Value::Null),
            outcome => Err(format!("rule 2: `{line}` failed: {outcome:?}")),
        };
        let by_broker = |list: &Value, pointer: &str| {
            let values = entries(list).map(|it| (text(&it["broker"]), text(it.pointer(pointer).unwrap_or_default())));
            values.chain(list.is_null().then(|| ("all".into(), ABSENT.into()))).collect()
        };
        Ok(match fact {
            Fact::Password(user) => on_each_node(&|address| password(address, user).unwrap_or(ABSENT).into()),
            Fact::Permission(user, topic, action) => {
                let mut values: BTreeMap<_, _> = on_each_node(&|address| permission(address, user, topic, action));
                values.retain(|_, value| !value.is_empty());
                values
            }
            Fact::Topic(topic, pointer) => by_broker(&describe(format!("topic describe {topic}"))?["brokers"], pointer),
            Fact::Retries(group) => {
                let mut values: BTreeMap<_, _> =
                    self.servers.brokers().into_iter().map(|name| (name, ABSENT.into())).collect();
                values.extend(by_broker(&describe(format!("group describe {group}"))?["settings"], "/retryMaxTimes"));
                values
            }
            Fact::Group(group, field) => {
                [("all".into(), text(&describe(format!("group describe {group}"))?[field]))].into()
            }
            Fact::Setting(key) => {
                let mut values: BTreeMap<_, _> =
                    by_broker(&describe(format!("config describe {key}"))?["settings"], "/value");
                // A follower's value takes effect after an election.
                let has_value = !values.values().any(|value| value == "default");
                for id in self.servers.select(|node| node.role == Role::Raft && has_value) {
                    let settings = self.query(&format!("admin getBrokerConfig -b {}", self.servers.nodes[id].address));
                    let value = settings.stdout.lines().find_map(|line| line.strip_prefix(key)?.split(' ').next_back());
                    values.insert(format!("n{id}"), value.unwrap_or(ABSENT).into());
                }
                values
            }
            Fact::Writable(broker) => {
                let sent = self.query(&format!("produce shop-events{}", " probe".repeat(16))).stdout;
                [(broker.clone(), sent.contains(&format!("/{broker}/")).to_string())].into()
            }
        })
    }
}

fn credentials(user: &str, password: &str) -> String {
    format!("Authorization: Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
}

fn password(address: &str, user: &str) -> Option<&'static str> {
    PASSWORDS
        .into_iter()
        .find(|password| get(address, "/topics/shop-events", &[&credentials(user, password)]).status != 401)
}

/// Tries an action. Returns an empty text if the user cannot sign in, or if the server does not serve the topic.
fn permission(address: &str, user: &str, topic: &str, action: &str) -> String {
    let Some(password) = password(address, user) else { return String::new() };
    let path = format!("/topics/{topic}{}", if topic == "shop-inbox" { "/probe" } else { "" });
    let headers = [&*credentials(user, password)];
    let response = if action == "Pub" {
        post(address, &format!("{path}?orderKey=probe"), &headers, b"probe")
    } else {
        get(address, &path, &headers)
    };
    match response.status {
        200 => "allowed".into(),
        403 => ABSENT.into(),
        307 => String::new(),
        _ => response.json.to_string(),
    }
}
