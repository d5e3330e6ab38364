//! `skylark query`: finds messages by key or message ID.

use clap::Args;
use skylark_client::StartFrom;
use skylark_core::time::Unix;

use super::consume;
use super::scope::Scope;
use crate::args::cluster::ClusterArgs;
use crate::args::name::TopicName;
use crate::args::time;
use crate::terminal::CommandError;

/// Options for `skylark query`.
#[derive(Debug, Args)]
#[command(
    arg_required_else_help = true,
    after_help = "Examples:\n  skylark query orders --key o-1001\n  skylark query orders --key 7F00000100002A9F000000000000001C --unique-key --json\n\n\
    Queries every broker that hosts the topic and prints the most recent matches, oldest first.\n\
    Exits with code 1 if there are no matches."
)]
pub struct Query {
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(flatten)]
    topic: TopicName,
    /// Message key to search for, or a message ID with --unique-key.
    #[arg(long)]
    key: String,
    /// Treat --key as the message ID that the producer assigned.
    #[arg(long)]
    unique_key: bool,
    /// Earliest store time to match: `earliest`, `latest`, a duration ago (`15m`) or a timestamp
    /// (`2030-01-31T08:00:00Z` or Unix milliseconds).
    #[arg(long, value_name = "TIME", default_value = "earliest", value_parser = parse_bound)]
    from: Unix,
    /// Latest store time to match, in the same formats as --from.
    #[arg(long, value_name = "TIME", default_value = "latest", value_parser = parse_bound)]
    to: Unix,
    /// Maximum number of messages to print (1 to 64).
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..=64))]
    max: u32,
    /// Print each message as one line of JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn parse_bound(text: &str) -> Result<Unix, String> {
    Ok(match time::parse_position(text)? {
        StartFrom::First => Unix(0),
        StartFrom::Last => Unix(i64::MAX),
        StartFrom::Time(at) => at,
    })
}

impl Query {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        let from = self.from;
        let to = self.to;
        if from > to {
            return Err(CommandError::Usage("--from must not be later than --to".to_owned()));
        }
        let client = self.cluster.connect().await?;
        let max = self.max as usize;
        let messages =
            client.admin().query_messages(self.topic.get(), &self.key, self.unique_key, from..=to, max).await;
        client.close().await;
        let messages = messages?;
        Scope { cluster: None, json: false, connection: self.cluster }.warn_absent(Some(self.topic.get())).await;
        for message in &messages {
            let line = if self.json { consume::format_json(message) } else { consume::format_text(message) };
            if !crate::terminal::print_line(&line) {
                break;
            }
        }
        if messages.is_empty() {
            let key = &self.key;
            let topic = self.topic.get();
            let reason = format!(
                "no message with key '{key}' found in topic '{topic}'; keys must match exactly and are case-sensitive, and only `skylark where` finds scheduled and uncommitted messages"
            );
            return Err(CommandError::Failed(reason));
        }
        Ok(())
    }
}
