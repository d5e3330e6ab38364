//! `skylark group skip` and `skylark group unsubscribe`.

use clap::Args;
use serde_json::json;
use skylark_admin::operator::{MessageCopy, QueueLag, decoded_body, parse_records};
use skylark_core::record::properties::KEYS;
use skylark_core::wire::names::retried_topic;
use skylark_core::wire::request::QueueRef;

use super::GroupName;
use crate::commands::scope::{Scope, print_sentence};
use crate::terminal::confirm::Confirmation;
use crate::terminal::table::Table;
use crate::terminal::{CommandError, escape, pluralize};

/// The number of characters of a body that `skip` shows.
const BODY_CHARS: usize = 1000;

#[derive(Debug, Args)]
pub(super) struct Skip {
    #[command(flatten)]
    group: GroupName,
    /// Topic of the blocked queue.
    #[arg(long, short)]
    topic: String,
    /// Broker of the blocked queue.
    #[arg(long, short)]
    broker: String,
    /// ID of the blocked queue.
    #[arg(long, value_name = "ID")]
    queue: i32,
    /// Skip only if the group's next message has this offset, which makes the command safe to repeat.
    #[arg(long)]
    offset: Option<i64>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    scope: Scope,
}

#[derive(Debug, Args)]
pub(super) struct Unsubscribe {
    #[command(flatten)]
    group: GroupName,
    /// Topic that the group no longer reads.
    #[arg(long, short)]
    topic: String,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    scope: Scope,
}

impl Skip {
    pub(super) async fn run(self) -> Result<(), CommandError> {
        let name = self.group.get();
        let topic = &*self.topic;
        let id = self.queue;
        let cluster = self.scope.discover(std::slice::from_ref(&self.broker), None).await?;
        let group = cluster.existing_group(name).await?;
        self.scope.check_plan(&cluster, false)?;
        let missing = || {
            let what = self
                .offset
                .map_or_else(|| "has no waiting message".into(), |offset| format!("is not at offset {offset}"));
            CommandError::Failed(escape::line(&format!(
                "group {name} {what} in queue {id} of {topic} on {}; see `skylark group describe {name}`",
                self.broker
            )))
        };
        let has_lag = group.queues.iter().any(|it| it.topic == topic && it.queue == id && it.lag() > 0);
        let broker = cluster.brokers().pop().filter(|_| has_lag).ok_or_else(missing)?;
        let queue = QueueRef { topic, queue_id: id };
        let offset = cluster.next_offset(broker, name, queue).await?;
        let (bytes, _) = cluster.pull(broker, queue, offset..offset + 1).await?;
        let record = parse_records(&bytes)?
            .pop()
            .filter(|it| it.queue_offset == self.offset.unwrap_or(offset))
            .ok_or_else(missing)?;
        let copy = MessageCopy::new(broker, &record);
        let body = decoded_body(&record).and_then(|body| String::from_utf8(body).ok());
        let body: Option<String> = body.map(|text| text.chars().take(BODY_CHARS).collect());
        if !self.scope.json {
            let mut table = Table::default();
            table.field("Message", &copy.id);
            table.field("Offset", offset.to_string());
            table.field("Keys", copy.property(KEYS));
            table.field("Body", body.as_deref().unwrap_or("(binary)"));
            table.print();
        }
        let effect = format!("1 message to the dead letters of group {name}");
        let dry_run = self.confirmation.dry_run;
        let repeats = cluster.skip_repeats(broker, name, queue, offset).await?;
        let cost = match repeats {
            0 => String::new(),
            _ => format!(
                " The consumer cannot drop a single message, so it receives up to {} again.",
                pluralize(repeats, "later message")
            ),
        };
        self.confirmation.ask(&format!("This moves {effect}, so later messages overtake it.{cost}"), name)?;
        if !dry_run {
            cluster.skip_message(broker, name, queue, offset).await?;
        }
        let message = json!({ "id": copy.id, "offset": offset, "keys": copy.property(KEYS), "body": body });
        self.scope.report(
            &cluster,
            json!({ "group": name, "dryRun": dry_run, "message": message, "repeats": repeats }),
            || {
                print_sentence(&format!("{} {effect}.{cost}", if dry_run { "Would move" } else { "Moved" }));
            },
        )
    }
}

impl Unsubscribe {
    pub(super) async fn run(self) -> Result<(), CommandError> {
        let name = self.group.get();
        let topic = &*self.topic;
        let cluster = self.scope.discover_all(&[], Some(topic)).await?;
        let group = cluster.existing_group(name).await?;
        self.scope.check_plan(&cluster, false)?;
        let refuse = |reason| Err(CommandError::Failed(escape::line(&format!("group {name} {reason}"))));
        if group.subscriptions.contains_key(topic) {
            return refuse(format!("has a consumer that subscribes to {topic}; stop it first"));
        } else if !group.topics().contains(topic) {
            return refuse(format!("has no offsets in {topic}; see `skylark group describe {name}`"));
        }
        let queues = || group.queues.iter().filter(|it| retried_topic(&it.topic, name).unwrap_or(&it.topic) == topic);
        let count = queues().count();
        let lag = queues().map(QueueLag::lag).sum::<u64>();
        let dry_run = self.confirmation.dry_run;
        let effect = format!(
            "the offsets of group {name} in {} of {topic}, with {}",
            pluralize(count, "queue"),
            pluralize(lag, "unconsumed message")
        );
        self.confirmation.ask(&format!("This removes {effect}."), name)?;
        if !dry_run {
            cluster.unsubscribe(name, topic).await;
        }
        let json = json!({ "group": name, "topic": topic, "dryRun": dry_run, "queues": count, "lag": lag });
        self.scope.report(&cluster, json, || {
            if cluster.failures().is_empty() {
                print_sentence(&format!("{} {effect}.", if dry_run { "Would remove" } else { "Removed" }));
            }
        })
    }
}
