//! `skylark where`: shows the state of a message, and what each consumer group has done with it.

use std::cell::Cell as Counter;

use clap::Args;
use serde_json::{Value, json};
use skylark_admin::json::Json as _;
use skylark_admin::operator::{DeferredMessage, MessageCopy, Outcome};
use skylark_core::wire::body::activity::MessageState;

use super::scope::{Scope, print_notes, print_sentence, with_progress};
use crate::args::time::{format_timestamp, now_ms};
use crate::terminal::table::{Cell, Table, Tone};
use crate::terminal::{CommandError, escape, pluralize, print_line};

/// The number of stored messages that the command follows.
const MAX_MESSAGES: usize = 20;

/// Options for `skylark where`.
#[derive(Debug, Args)]
#[command(
    arg_required_else_help = true,
    after_help = "Examples:\n  skylark where order-4711\n  skylark where order-4711 --topic orders --json\n\n\
    Shows the newest 20 stored matches. Exits with code 1 if nothing matches or the search is incomplete."
)]
pub struct Where {
    /// A message's key or ID.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    key: String,
    /// Search only this topic instead of all topics.
    #[arg(long, short)]
    topic: Option<String>,
    #[command(flatten)]
    scope: Scope,
}

impl Where {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        let topic = self.topic.as_deref();
        let searched = Counter::new(0_u64);
        let cluster = self.scope.discover_all(&[], topic).await?;
        let by_id = cluster.find_by_offset_id(&self.key).await;
        let key = by_id.as_ref().map_or(&self.key, |copy| &copy.id);
        // In this order, a message that is delivered meanwhile is not missed.
        let deferred = with_progress(cluster.find_deferred(key, topic), || "searching delayed messages".into()).await;
        let count = || searched.set(searched.get() + 1);
        let mut stored = with_progress(cluster.find_stored(key, topic, &count), || {
            format!("searched {}", pluralize(searched.get(), "topic"))
        })
        .await?;
        stored.extend(by_id.filter(|copy| copy.id.eq_ignore_ascii_case(&self.key) && !stored.contains(copy)));
        let omitted = stored.len().saturating_sub(MAX_MESSAGES);
        let mut messages = Vec::new();
        for copy in &stored[omitted..] {
            let groups =
                with_progress(cluster.outcomes(copy), || format!("following message {}", messages.len() + 1)).await;
            messages.push((copy, groups));
        }
        let all: Value = messages
            .iter()
            .map(|(copy, groups)| stored_json(copy, groups))
            .chain(deferred.iter().map(DeferredMessage::to_json))
            .collect();
        self.scope.report(&cluster, json!({ "messages": all, "omitted": omitted }), || {
            for (copy, groups) in &messages {
                print_stored(copy, groups);
            }
            deferred.iter().for_each(print_deferred);
            if omitted > 0 {
                print_notes(vec![format!(
                    "omitted {}; search by message ID to see one",
                    pluralize(omitted, "older message")
                )]);
            }
        })?;
        if messages.is_empty() && deferred.is_empty() {
            if let Some(topic) = topic
                && !cluster.has_route(topic).await
            {
                return Err(cluster.not_found("topic", topic).into());
            }
            let key = &self.key;
            let place = topic.map_or_else(|| pluralize(searched.get(), "topic"), String::from);
            let reason = format!(
                "no message in {place} has the key or ID '{key}'; keys must match exactly, and retention deletes old messages"
            );
            return Err(CommandError::Failed(escape::line(&reason)));
        }
        Ok(())
    }
}

fn stored_json(copy: &MessageCopy, groups: &[Outcome]) -> Value {
    json!({
        "messageId": copy.id,
        "topic": copy.topic,
        "broker": copy.broker,
        "queue": copy.queue,
        "offset": copy.offset,
        "storedAt": copy.stored_at,
        "state": "stored",
        "groups": groups.iter().map(Outcome::to_json).collect::<Value>(),
    })
}

fn print_deferred(DeferredMessage { copy, state, due_at }: &DeferredMessage) {
    let state = match (*state, due_at) {
        ("scheduled", Some(at)) => &format!("is scheduled for {}", format_timestamp(*at)),
        ("scheduled", None) => "is scheduled",
        ("uncommitted", _) => "is uncommitted: its transaction is still open",
        ("recalled", _) => "was recalled",
        ("rolledBack", _) => "was rolled back",
        ("discarded", _) => "was discarded, because its producer never ended the transaction",
        _ => "was accepted, but is not in its topic, and its state is unknown",
    };
    print_sentence(&format!("Message {} for {} on {} {state}.", copy.id, copy.destination(), copy.broker));
}

fn print_stored(MessageCopy { id, topic, broker, queue, offset, stored_at, .. }: &MessageCopy, groups: &[Outcome]) {
    print_sentence(&format!(
        "Message {id} was stored at {} as {topic}/{broker}/{queue}@{offset}.",
        format_timestamp(*stored_at)
    ));
    let mut table = Table::new(&["GROUP", "STATE", "DETAIL"]);
    for Outcome { group, inspection, retries, dead_lettered_at, .. } in groups {
        let (state, tone) = match inspection.state {
            MessageState::Waiting => ("waiting", Tone::Plain),
            MessageState::InFlight => ("in flight", Tone::Plain),
            MessageState::Failed => ("failed", Tone::Warning),
            MessageState::DeadLettered => ("dead-lettered", Tone::Bad),
            MessageState::Filtered => ("filtered out", Tone::Muted),
            MessageState::BeforeStart => ("before the group's start", Tone::Muted),
            MessageState::Passed => ("offset passed", Tone::Plain),
            MessageState::Unknown => ("unknown", Tone::Warning),
        };
        let next =
            |at| format!("next attempt {} {}", if at > now_ms() { "at" } else { "due since" }, format_timestamp(at));
        let details = [
            (inspection.ahead > 0).then(|| format!("{} ahead", inspection.ahead)),
            (!retries.is_empty()).then(|| format!("retried {}", pluralize(retries.len(), "time"))),
            dead_lettered_at.map(|at| format!("dead letter of {}", format_timestamp(at))),
            inspection.due_at.map(next),
            inspection.error.clone(),
        ];
        table.row([
            group.into(),
            Cell::from(state).tone(tone),
            details.into_iter().flatten().collect::<Vec<_>>().join("; ").into(),
        ]);
    }
    if groups.is_empty() {
        print_line("No consumer group reads this topic.");
    } else {
        table.print();
    }
    print_line("");
}
