//! `skylark consume`: consumes messages from a topic and prints them.

use std::fmt::Write as _;
use std::io::IsTerminal;
use std::time::Duration;

use clap::Args;
use skylark_admin::operator::ONE_OFF_GROUP_PREFIX;
use skylark_client::{Client, ConsumerBuilder, ConsumerEvent, ErrorKind, Message, StartFrom};
use skylark_core::wire::codes::Code;

use crate::args::cluster::ClusterArgs;
use crate::args::name::TopicName;
use crate::args::time;
use crate::terminal::{CommandError, escape, hints};

/// Options for `skylark consume`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  skylark consume orders --from earliest --count 10\n  skylark consume orders --group billing --tags 'fruit || bread'\n  skylark consume inbox --lite alice --from earliest\n\n\
    Prints one line per message: topic/broker/queue@offset, the [tag], each #key and the body.\n\n\
    On a terminal, control characters are escaped. In a pipe or a file, text is written unchanged, so a\n\
    message can span lines; use --json for exactly one line per message.\n\n\
    Without --group, all queues are read and no offsets are committed. Press Ctrl-C to stop."
)]
pub struct Consume {
    #[command(flatten)]
    topic: TopicName,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Consumer group to join. Its consumers share the queues and resume from the committed offsets.
    #[arg(long, short)]
    group: Option<String>,
    /// Read only this lite topic of the topic. With --group, it can be repeated, `*` selects all lite topics of a
    /// wildcard group, and the group starts at the oldest message.
    #[arg(long, value_name = "NAME")]
    lite: Vec<String>,
    /// Start at this offset in the lite topic.
    #[arg(long, value_name = "N", requires = "lite", conflicts_with_all = ["from", "group"])]
    offset: Option<u64>,
    /// Receive only messages with one of these tags, such as `A || B`; `*` matches all messages.
    #[arg(long, default_value = "*")]
    tags: String,
    /// Start position if there is no committed offset: `latest` or `last` (new messages only), `earliest` or `first`, a
    /// duration ago (`15m`), or a timestamp (`2030-01-31T08:00:00Z` or Unix milliseconds). The default is `earliest`
    /// with --group, and `latest` without it.
    #[arg(long, value_name = "POSITION", value_parser = time::parse_position)]
    from: Option<StartFrom>,
    /// Exit after N messages.
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    /// Exit if no message arrives for this long, such as 500ms or 2m. A plain number means seconds.
    #[arg(long, value_name = "DURATION", value_parser = time::parse_duration_or::<1000>)]
    idle: Option<u64>,
    /// Print each message as one line of JSON.
    #[arg(long)]
    json: bool,
}

impl Consume {
    fn consumer(&self, client: &Client) -> ConsumerBuilder {
        let topic = self.topic.get();
        let builder = match (&self.group, &self.lite[..]) {
            (Some(group), []) => client.consumer(group, topic),
            (Some(group), [all]) if all == "*" => client.consumer(group, topic).all_lite_topics(),
            (Some(group), names) => client.consumer(group, topic).lite_topics(names),
            (None, [name, ..]) => client.reader(topic).lite(name),
            (None, []) if client.subject().is_some() => client.reader(topic),
            // Broadcast mode reads every queue and commits no offsets. Unlike a reader, it also works
            // on brokers that authorize every consumer group.
            (None, []) => {
                let group = format!("{ONE_OFF_GROUP_PREFIX}{:x}", skylark_client::internal::seed());
                client.consumer(&group, topic).broadcast()
            }
        };
        let builder = builder
            .tags(&self.tags)
            .prefetch(256)
            .on_gap(|gap| eprint_line!("warning: {}", escape::line(&gap.to_string())))
            .on_lite_unsubscribed(|name| eprint_line!("warning: another consumer took over lite topic '{name}'"));
        match (self.offset, self.from) {
            (Some(offset), _) => builder.from_offset(offset),
            (None, Some(from)) => builder.from(from),
            (None, None) => builder,
        }
    }

    /// Describes what the consumer reads, given the number of its queues.
    fn describe(&self, queues: usize) -> String {
        let source = match &self.lite[..] {
            [] => crate::terminal::pluralize(queues, "queue"),
            [name] if name != "*" => format!("lite topic '{name}'"),
            _ => "lite topics".to_owned(),
        };
        let source = format!("{source} of topic '{}'", self.topic.get());
        match (&self.group, self.from, self.offset) {
            (Some(group), ..) => format!("consuming from {source} in consumer group '{group}'"),
            (None, None | Some(StartFrom::Last), None) => {
                format!("waiting for new messages on {source}; use --from earliest to include existing messages")
            }
            (None, ..) => format!("consuming from {source}"),
        }
    }

    pub(crate) async fn run(self) -> Result<(), CommandError> {
        if self.group.is_none() && self.lite.len() > 1 {
            return Err(CommandError::Usage("--lite can be repeated only with --group".into()));
        }
        let client = self.cluster.connect().await?;
        let mut consumer = self.consumer(&client).start()?;
        let show_state = std::io::stderr().is_terminal();
        let mut count = 0;
        let mut result = Ok(());
        // Create the signal future once, outside the loop, so that a signal between two iterations is not lost.
        let mut stop = std::pin::pin!(crate::shutdown::wait_for_stop());
        while self.count.is_none_or(|max| count < max) {
            let idle = async {
                match self.idle {
                    Some(ms) => tokio::time::sleep(Duration::from_millis(ms)).await,
                    None => std::future::pending().await,
                }
            };
            let event = tokio::select! {
                event = consumer.next_event() => event,
                () = idle => break,
                stopped = &mut stop => {
                    result = stopped;
                    break;
                }
            };
            match event {
                Some(ConsumerEvent::Message(message)) => {
                    count += 1;
                    let line = if self.json { format_json(&message) } else { format_text(&message) };
                    if !crate::terminal::print_line(&line) {
                        break;
                    }
                    message.ack();
                }
                Some(ConsumerEvent::Assigned(queues)) if show_state => eprint_line!("{}", self.describe(queues.len())),
                Some(ConsumerEvent::Assigned(_)) => {}
                // Retrying cannot fix a permission error, so exit.
                Some(ConsumerEvent::Trouble(error)) if error.kind == ErrorKind::Refused(Code::NO_PERMISSION) => {
                    result = Err(error.into());
                    break;
                }
                Some(ConsumerEvent::Trouble(error))
                    if error.kind == ErrorKind::Token && self.cluster.auth.is_token_fixed() =>
                {
                    result = Err(error.into());
                    break;
                }
                Some(ConsumerEvent::Trouble(error))
                    if self.group.is_none() && error.kind == ErrorKind::Refused(Code::SUBSCRIPTION_GROUP_NOT_EXIST) =>
                {
                    let message = "cannot consume without a group, because the broker has autoCreateSubscriptionGroup=false; \
                        pass --group with an existing consumer group";
                    result = Err(CommandError::Failed(message.into()));
                    break;
                }
                Some(ConsumerEvent::Trouble(error)) => {
                    eprint_line!("retrying: {}", hints::for_cli(&escape::line(&error.to_string())));
                }
                None => break,
            }
        }
        consumer.close().await;
        client.close().await;
        result
    }
}

/// Formats a message for standard output. Only a terminal gets escaped text.
pub(crate) fn format_text(message: &Message) -> String {
    let mut line = format!("{}@{}", message.queue, message.offset);
    if let Some(tag) = message.tag() {
        let _ = write!(line, " [{tag}]");
    }
    for key in message.keys() {
        let _ = write!(line, " #{key}");
    }
    match (&message.body, message.text()) {
        (_, Some(text)) => {
            let _ = write!(line, " {text}");
        }
        (Ok(body), None) => {
            let _ = write!(line, " ({} bytes) {}", body.len(), hex_preview(body));
        }
        (Err(error), None) => {
            let _ = write!(line, " ({error})");
        }
    }
    if std::io::stdout().is_terminal() { escape::line(&line) } else { line }
}

fn hex_preview(bytes: &[u8]) -> String {
    let prefix = &bytes[..bytes.len().min(64)];
    let mut out = prefix.iter().fold(String::new(), |mut out, byte| {
        let _ = write!(out, "{byte:02x}");
        out
    });
    if prefix.len() < bytes.len() {
        out.push('…');
    }
    out
}

pub(crate) fn format_json(message: &Message) -> String {
    let body = match (&message.body, message.text()) {
        (_, Some(text)) => serde_json::json!(text),
        (Ok(body), None) => serde_json::json!({ "hex": body.iter().fold(String::new(), |mut out, byte| {
            let _ = write!(out, "{byte:02x}");
            out
        }) }),
        (Err(error), None) => serde_json::json!({ "error": error.to_string() }),
    };
    escape::json(&serde_json::json!({
        "topic": &*message.topic,
        "broker": &*message.queue.broker,
        "queue": message.queue.id,
        "offset": message.offset,
        "messageId": message.message_id,
        "offsetMessageId": message.offset_message_id,
        "tag": message.tag(),
        "keys": message.keys().collect::<Vec<_>>(),
        "body": body,
        "properties": message.properties.iter().collect::<serde_json::Value>(),
        "bornAt": message.born.0,
        "storedAt": message.stored.0,
        "bornHost": message.born_host.to_string(),
        "storeHost": message.store_host.to_string(),
        "reconsumeTimes": message.reconsume_times,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hex_preview_is_truncated_after_64_bytes() {
        assert_eq!(hex_preview(&[0, 255]), "00ff");
        assert_eq!(hex_preview(&[1; 65]).chars().count(), 129);
    }
}
