//! `skylark topic lite`: lists a topic's lite topics, or describes one.

use clap::Args;
use serde_json::{Value, json};
use skylark_core::wire::body::lite::{ListedLiteTopic, LiteOffsets};

use crate::commands::scope::{Cluster, Scope, print_notes};
use crate::terminal::table::{Cell, Table};
use crate::terminal::{CommandError, pluralize};

/// The largest page that a broker returns.
const PAGE_SIZE: u32 = 1_000;

#[derive(Debug, Args)]
pub(super) struct Lite {
    /// Name of the parent topic.
    topic: String,
    /// Describe only this lite topic, with the consumers that subscribe to it.
    #[arg(conflicts_with_all = ["prefix", "limit"])]
    name: Option<String>,
    /// List only the lite topics whose name starts with this text.
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// Maximum number of lite topics to list.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    #[command(flatten)]
    scope: Scope,
}

impl Lite {
    pub(super) async fn run(self) -> Result<(), CommandError> {
        let cluster = self.scope.discover(&[], Some(&self.topic)).await?;
        match &self.name {
            Some(name) => self.describe(&cluster, name).await,
            None => self.list(&cluster).await,
        }
    }

    async fn list(&self, cluster: &Cluster) -> Result<(), CommandError> {
        let prefix = self.prefix.as_deref().unwrap_or_default();
        let mut rows = Vec::new();
        let mut cursor = None;
        let total = loop {
            let limit = (self.limit - rows.len() as u32).min(PAGE_SIZE);
            let page = cluster.lite_topics(&self.topic, prefix, cursor, limit as i32).await?;
            rows.extend(page.lite_topics);
            cursor = page.cursor;
            if cursor.is_none() || rows.len() >= self.limit as usize {
                break page.total;
            }
        };
        rows.sort_by(|a, b| a.name.cmp(&b.name));
        let is_truncated = cursor.is_some() && (rows.len() as i64) < total;
        let json = json!({
            "topic": self.topic,
            "broker": cluster.lite_broker()?.name,
            "total": total,
            "truncated": is_truncated,
            "liteTopics": rows.iter().map(row_json).collect::<Value>(),
        });
        self.scope.report(cluster, json, || {
            table(&rows).print();
            if is_truncated {
                let shown = rows.len();
                let total = pluralize(total, "lite topic");
                print_notes(vec![format!("listed {shown} of {total}; see the others with --prefix or --limit")]);
            }
        })
    }

    async fn describe(&self, cluster: &Cluster, name: &str) -> Result<(), CommandError> {
        let info = cluster.lite_topic(&self.topic, name).await?;
        let LiteOffsets { last_stored, min, max } = info.offsets;
        if max == 0 && info.subscribers.is_empty() {
            return Err(CommandError::Failed(format!(
                "topic {0} has no lite topic {name}: it never had a message, or it has expired; see `skylark topic lite {0}`",
                self.topic
            )));
        }
        let row = ListedLiteTopic { name: name.into(), last_stored, min, max };
        let mut json = row_json(&row);
        json["topic"] = json!(self.topic);
        json["broker"] = json!(cluster.lite_broker()?.name);
        json["subscribers"] =
            info.subscribers.iter().map(|at| json!({ "group": at.group, "clientId": at.client })).collect();
        self.scope.report(cluster, json, || {
            table(&[row]).print();
            let mut subscribers = Table::new(&["GROUP", "CLIENT"]);
            for subscriber in &info.subscribers {
                subscribers.row([&subscriber.group, &subscriber.client].map(Cell::from));
            }
            subscribers.print_section();
        })
    }
}

fn row_json(row: &ListedLiteTopic) -> Value {
    json!({ "name": row.name, "min": row.min, "max": row.max, "lastUpdate": Some(row.last_stored).filter(|at| *at > 0) })
}

fn table(rows: &[ListedLiteTopic]) -> Table {
    let mut table = Table::new(&["LITE-TOPIC", "MIN-OFFSET", "MAX-OFFSET", "MESSAGES", "LAST-MESSAGE"]);
    for ListedLiteTopic { name, last_stored, min, max } in rows {
        table.row([name.into(), (*min).into(), (*max).into(), (max - min).into(), Cell::age(*last_stored)]);
    }
    table
}
