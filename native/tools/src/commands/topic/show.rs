//! `skylark topic list`, `describe` and `stats`.

use std::io::IsTerminal as _;

use clap::Args;
use serde_json::{Value, json};
use skylark_admin::json::Json as _;
use skylark_admin::operator::{TopicDescription, TopicState};
use skylark_core::wire::body::QueueStats;
use skylark_core::wire::body::storage::FOREVER_HOURS;
use skylark_core::wire::body::storage::TopicStorage;
use skylark_core::wire::types::TopicConfig;

use super::storage;
use crate::args::name::TopicName;
use crate::commands::scope::{BrokerScope, Scope, check_complete};
use crate::terminal::table::{Cell, Table, Tone};
use crate::terminal::{CommandError, escape, print_line};

#[derive(Debug, Args)]
pub(super) struct ListTopics {
    #[command(flatten)]
    scope: Scope,
}

#[derive(Debug, Args)]
pub(super) struct Show {
    #[command(flatten)]
    topic: TopicName,
    #[command(flatten)]
    scope: BrokerScope,
}

impl ListTopics {
    pub(super) async fn run(self) -> Result<(), CommandError> {
        let client = self.scope.connection.connect().await?;
        let topics = match &self.scope.cluster {
            // A NameServer returns an empty list for an unknown cluster, but the discovery fails.
            Some(name) => {
                self.scope.discover(&[], None).await?.cmd.topic_names(Some(name)).await.map_err(CommandError::from)
            }
            None => client.admin().topics().await.map_err(Into::into),
        };
        let is_for_human = !self.scope.json && std::io::stdout().is_terminal();
        let clusters = if is_for_human { client.admin().clusters().await.ok() } else { None };
        client.close().await;
        let topics = topics?;
        self.scope.warn_absent(None).await;
        if self.scope.json {
            print_line(&escape::json(&json!(topics)));
            return Ok(());
        }
        let is_system = |topic: &&String| {
            clusters.as_ref().is_some_and(|info| skylark_admin::operator::is_system_topic(topic, &info.brokers))
        };
        let (system, own): (Vec<_>, Vec<_>) = topics.iter().partition(is_system);
        let mut table = Table::default();
        for topic in own {
            table.row([topic.into()]);
        }
        for topic in system {
            table.row([topic.as_str(), "(system)"].map(|text| Cell::from(text).tone(Tone::Muted)));
        }
        table.print();
        Ok(())
    }
}

impl Show {
    pub(super) async fn describe(self) -> Result<(), CommandError> {
        let topic = self.topic.get();
        let cluster = self.scope.discover_all(&self.scope.brokers, Some(topic)).await?;
        let TopicDescription { states, storage, groups } = cluster.describe_topic(topic, true).await;
        if states.is_empty() {
            return Err(cluster.not_found("topic", topic).into());
        }
        let stored = storage::await_sizes(&cluster, &states, storage).await;
        let broker = |(state, storage): (&TopicState, &Option<TopicStorage>)| {
            let mut broker = config_json(&state.config);
            broker["broker"] = json!(state.broker.name);
            broker["address"] = json!(state.broker.address);
            broker["storage"] = storage.to_json();
            broker
        };
        let json = json!({
            "topic": topic,
            "messages": total_messages(&states),
            "brokers": states.iter().zip(&stored).map(broker).collect::<Value>(),
            "queues": queues_json(&states),
            "groups": Vec::from_iter(&groups).to_json(),
        });
        self.scope.report(&cluster, json, || {
            let mut summary = Table::default();
            summary.field("Topic", topic);
            summary.field("Messages", total_messages(&states).to_string());
            if let moved @ 1.. = stored.iter().flatten().filter_map(|storage| storage.moved_messages).sum::<u64>() {
                summary.field("Moved lite messages", format!("{moved}; see `skylark topic lite {topic}`"));
            }
            summary.print();
            let mut brokers =
                Table::new(&["BROKER", "ADDRESS", "READ-QUEUES", "WRITE-QUEUES", "PERM", "ORDER", "ATTRIBUTES"]);
            let mut queues = Table::new(&["BROKER", "QUEUE", "MIN-OFFSET", "MAX-OFFSET", "MESSAGES", "LAST-MESSAGE"]);
            for state in &states {
                let name = &state.broker.name;
                let config = &state.config;
                brokers.row([
                    name.into(),
                    (&state.broker.address).into(),
                    config.read_queues.into(),
                    config.write_queues.into(),
                    format_perm(config.perm).into(),
                    config.order.to_string().into(),
                    format_attributes(config).into(),
                ]);
                for (id, at) in &state.queues {
                    let age = Cell::age(at.last_update);
                    queues.row([name.into(), (*id).into(), at.min.into(), at.max.into(), messages(at).into(), age]);
                }
            }
            let mut lags = Table::new(&["GROUP", "LAG"]);
            for (group, lag) in &groups {
                lags.row([group.into(), Cell::backlog(*lag)]);
            }
            for table in [brokers, storage::table(&states, &stored), queues, lags] {
                table.print_section();
            }
        })
    }

    pub(super) async fn stats(self) -> Result<(), CommandError> {
        let topic = self.topic.get();
        let cluster = self.scope.discover_all(&self.scope.brokers, Some(topic)).await?;
        // Scripts rely on this command to succeed while a master is down.
        cluster.skip_brokers_without_master();
        let states = cluster.topic(topic).await;
        if states.is_empty() {
            return Err(cluster.not_found("topic", topic).into());
        }
        if self.scope.json {
            print_line(&escape::json(&queues_json(&states)));
            return check_complete(&cluster);
        }
        let mut table = Table::new(&["broker", "queue", "min", "max", "messages"]);
        for state in &states {
            for (id, at) in &state.queues {
                table.row([
                    (&state.broker.name).into(),
                    (*id).into(),
                    at.min.into(),
                    at.max.into(),
                    messages(at).into(),
                ]);
            }
        }
        let queues: usize = states.iter().map(|state| state.queues.len()).sum();
        table.row(["all".into(), queues.into(), "".into(), "".into(), total_messages(&states).into()]);
        table.print();
        check_complete(&cluster)
    }
}

fn messages(queue: &QueueStats) -> u64 {
    (queue.max - queue.min).max(0) as u64
}

pub(super) fn total_messages(states: &[TopicState]) -> u64 {
    states.iter().flat_map(|state| &state.queues).map(|(_, queue)| messages(queue)).sum()
}

fn queues_json(states: &[TopicState]) -> Value {
    let queues = states.iter().flat_map(|state| state.queues.iter().map(|queue| (&state.broker.name, queue)));
    let row = |(broker, (id, at)): (_, &(i32, QueueStats))| {
        let last_update = Some(at.last_update).filter(|at| *at > 0);
        json!({ "broker": broker, "queue": id, "min": at.min, "max": at.max, "lastUpdate": last_update })
    };
    queues.map(row).collect()
}

pub(super) fn config_json(config: &TopicConfig) -> Value {
    let mut json = config.to_json();
    json["perm"] = format_perm(config.perm).into();
    json
}

pub(super) fn format_perm(perm: i32) -> &'static str {
    ["none", "w", "r", "rw"][(perm >> 1 & 3) as usize]
}

pub(super) fn format_attributes(config: &TopicConfig) -> String {
    let is_forever = |key: &str, value: &str| key == "reserve.time" && value.parse() == Ok(FOREVER_HOURS);
    let format =
        |(key, value): &(String, String)| format!("{key}={}", if is_forever(key, value) { "forever" } else { value });
    let attributes: Vec<_> = config.attributes.iter().map(format).collect();
    if attributes.is_empty() { "-".into() } else { attributes.join(",") }
}
