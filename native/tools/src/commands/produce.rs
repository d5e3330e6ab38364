//! `skylark produce`: sends the messages given as arguments, or one message per line of standard input.

use std::time::{Duration, Instant};

use clap::Args;
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use skylark_client::{ClientError, OutgoingMessage, Producer, SendOptions, SendResult};
use skylark_core::time::Unix;
use tokio::io::BufReader;

use crate::args::cluster::ClusterArgs;
use crate::args::time;
use crate::terminal::lines::Lines;
use crate::terminal::{CommandError, escape, pluralize};

/// Maximum number of messages from standard input that are in flight at once. Messages are stored in input order unless
/// a send is retried.
const MAX_IN_FLIGHT: usize = 64;

/// Number of delay levels in the default broker configuration.
const DEFAULT_DELAY_LEVELS: u8 = 18;

/// Options for `skylark produce`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  skylark produce orders 'one apple' --tag fruit --key o-1001\n  seq 1000 | skylark produce orders\n  skylark produce orders 'payment reminder' --delay 10s\n  skylark produce inbox 'hello' --lite alice\n\n\
    Prints one line per message: the status, the message ID and topic/broker/queue@offset. For a delayed\n\
    message, the delivery time replaces the offset.\n\n\
    The broker's maxMessageSize limits the body size. It defaults to 4 MiB and can be raised to 15 MiB."
)]
pub struct Produce {
    /// Topic to send to. Omit it if you pass --topic.
    #[arg(value_name = "TOPIC", required_unless_present = "topic_flag")]
    topic: Option<String>,
    /// Message bodies, sent in order. If omitted, each non-empty line of standard input is sent as a message.
    message: Vec<String>,
    /// Topic name, as an alternative to the argument. All arguments are then message bodies.
    #[arg(long = "topic", short = 't', value_name = "TOPIC")]
    topic_flag: Option<String>,
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
    /// Send to this lite topic of the topic. The printed offsets are those in the parent topic.
    #[arg(long, value_name = "NAME")]
    lite: Option<String>,
    /// Message tag, which consumers can filter on.
    #[arg(long)]
    tag: Option<String>,
    /// Message key, for lookup with `skylark query`; can be repeated.
    #[arg(long)]
    key: Vec<String>,
    /// User property; can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_property)]
    property: Vec<(String, String)>,
    /// Delay delivery by this duration, such as 10s, 1500ms or 2h (maximum 3 days by default).
    #[arg(long, value_name = "DURATION", value_parser = time::parse_duration, conflicts_with_all = ["deliver_at", "level"])]
    delay: Option<i64>,
    /// Deliver at this time, given as 2030-01-31T08:00:00Z or Unix milliseconds. A time in the past delivers
    /// immediately.
    #[arg(long, value_name = "TIME", value_parser = time::parse_timestamp, conflicts_with = "level")]
    deliver_at: Option<i64>,
    /// Delay delivery by a broker delay level. By default, levels 1 to 18 are 1s 5s 10s 30s 1m 2m ... 10m 20m 30m 1h
    /// 2h. A higher level is treated as the broker's highest.
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..))]
    level: Option<u8>,
    /// Producer group name.
    #[arg(long, default_value = "skylark-produce")]
    group: String,
    /// Send timeout per message, including retries. A plain number means milliseconds. A retry on another broker
    /// starts only after a broker has been silent for 3 s.
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = time::parse_duration_or::<1>)]
    timeout: u64,
    /// Print only the summary.
    #[arg(long, short)]
    quiet: bool,
    /// Print each result as one line of JSON.
    #[arg(long, conflicts_with = "quiet")]
    json: bool,
}

fn parse_property(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err(format!("invalid property {text:?}; expected NAME=VALUE")),
    }
}

impl Produce {
    fn build_message(&self, body: impl Into<Vec<u8>>) -> OutgoingMessage {
        let mut message = OutgoingMessage::new(self.topic.as_deref().unwrap_or_default(), body);
        message.tag.clone_from(&self.tag);
        message.keys.clone_from(&self.key);
        message.properties = self.property.iter().cloned().collect();
        if let Some(name) = &self.lite {
            message = message.lite(name);
        }
        match (self.delay, self.deliver_at, self.level) {
            (Some(ms), ..) => message.delay(Duration::from_millis(ms as u64)),
            (_, Some(at), _) => message.deliver_at(Unix(at)),
            (.., Some(level)) => message.delay_level(level),
            _ => message,
        }
    }

    fn print_result(&self, result: &SendResult) {
        if self.json {
            crate::terminal::print_line(&escape::json(&serde_json::json!({
                "status": result.status.name(),
                "messageId": result.message_id,
                "topic": &*result.queue.topic,
                "broker": &*result.queue.broker,
                "queue": result.queue.id,
                "offset": result.offset.filter(|_| self.delivery_time().is_none()),
            })));
        } else if !self.quiet {
            // A delayed message's offset refers to the broker's internal delay queue, so print the delivery time
            // instead.
            let suffix = self
                .delivery_time()
                .unwrap_or_else(|| result.offset.map_or("@?".to_owned(), |offset| format!("@{offset}")));
            let queue = escape::line(&result.queue.to_string());
            crate::terminal::print_line(&format!("{} {} {queue}{suffix}", result.status.name(), result.message_id));
        }
    }

    /// Describes when a message sent now will be delivered. Returns `None` for immediate delivery.
    fn delivery_time(&self) -> Option<String> {
        let now = time::now_ms();
        let at = self.delay.map(|ms| now.saturating_add(ms)).or(self.deliver_at);
        let level = self.level.map(|level| {
            // A broker may have more delay levels than the default. If the level exceeds the broker's highest, the
            // broker uses its highest.
            let clamp_note =
                if level > DEFAULT_DELAY_LEVELS { " (or the broker's highest level, if lower)" } else { "" };
            format!(", to be delivered after delay level {level}{clamp_note}")
        });
        at.filter(|at| *at > now).map(|at| format!(", to be delivered at {}", time::format_timestamp(at))).or(level)
    }

    pub(crate) async fn run(mut self) -> Result<(), CommandError> {
        if let Some(topic) = self.topic_flag.take() {
            self.message.splice(..0, self.topic.replace(topic));
        }
        let client = self.cluster.connect().await?;
        let producer = client.producer(&self.group)?;
        let options = SendOptions { timeout: Some(self.timeout), ..SendOptions::default() };
        let started = Instant::now();
        let (sent, result) = if self.message.is_empty() {
            self.send_stdin_lines(&producer, &options).await
        } else {
            self.send_arguments(&producer, &options).await
        };
        client.close().await;
        let seconds = started.elapsed().as_secs_f64();
        // The "N messages sent" summary adds nothing if only one message was sent, or if the first send failed.
        let redundant = sent == 1 || (sent == 0 && result.is_err());
        if self.quiet || !redundant {
            eprint_line!("{} sent in {seconds:.2} s", pluralize(sent, "message"));
        }
        result
    }

    async fn send_arguments(&self, producer: &Producer, options: &SendOptions) -> (u64, Result<(), CommandError>) {
        let mut sent = 0;
        for body in &self.message {
            match producer.send_with(self.build_message(body.as_str()), options).await {
                Ok(result) => self.print_result(&result),
                Err(error) => return (sent, Err(error.into())),
            }
            sent += 1;
        }
        (sent, Ok(()))
    }

    async fn send_stdin_lines(&self, producer: &Producer, options: &SendOptions) -> (u64, Result<(), CommandError>) {
        let mut lines = Lines::new(BufReader::new(tokio::io::stdin()));
        // The futures are first polled in push order, so messages are sent and printed in input order.
        let mut sending = FuturesOrdered::new();
        let mut sent = 0;
        let mut line_number = 0_u64;
        let mut failures = Vec::new();
        let mut reading = true;
        while reading || !sending.is_empty() {
            tokio::select! {
                biased;
                Some((number, outcome)) = sending.next() => match outcome {
                    Ok(outcome) => {
                        sent += 1;
                        self.print_result(&outcome);
                    }
                    Err(error) => {
                        reading = false;
                        failures.push((number, ClientError::to_string(&error)));
                    }
                },
                line = lines.next(), if reading && sending.len() < MAX_IN_FLIGHT => match line {
                    Ok(Some(body)) => {
                        line_number += 1;
                        if !body.is_empty() {
                            let send = producer.send_with(self.build_message(body), options);
                            sending.push_back(async move { (line_number, send.await) });
                        }
                    }
                    Ok(None) => reading = false,
                    Err(error) => {
                        reading = false;
                        line_number += 1;
                        failures.push((line_number, format!("cannot read standard input: {error}")));
                    }
                },
            }
        }
        (sent, check_lines(failures, line_number))
    }
}

/// Returns an error that tells which lines remain to be sent. `failures` has line numbers up to `last`, with their errors.
fn check_lines(mut failures: Vec<(u64, String)>, last: u64) -> Result<(), CommandError> {
    failures.sort();
    let Some((first, error)) = failures.first() else { return Ok(()) };
    let numbers: Vec<_> = failures.iter().map(|(number, _)| number.to_string()).collect();
    let remaining = match numbers.len() {
        _ if last == 1 => String::new(),
        count if count as u64 == last - first + 1 => format!(". To continue, send the input from line {first}"),
        1 => format!(". To continue, send line {first}, and the input after line {last}"),
        _ => format!(". To continue, send the lines {}, and the input after line {last}", numbers.join(", ")),
    };
    Err(CommandError::Failed(escape::line(&format!("line {first}: {error}{remaining}"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_names_the_lines_that_remain() {
        let message = |failed: &[u64], last| {
            check_lines(failed.iter().map(|number| (*number, "refused".into())).collect(), last)
                .map_err(|it| it.to_string())
        };
        assert_eq!(message(&[], 9), Ok(()));
        assert_eq!(message(&[1], 1), Err("line 1: refused".into()));
        assert_eq!(message(&[9, 8], 9), Err("line 8: refused. To continue, send the input from line 8".into()));
        assert_eq!(
            message(&[5], 9),
            Err("line 5: refused. To continue, send line 5, and the input after line 9".into())
        );
        let expected = "line 2: refused. To continue, send the lines 2, 5, and the input after line 9";
        assert_eq!(message(&[2, 5], 9), Err(expected.into()));
    }
}
