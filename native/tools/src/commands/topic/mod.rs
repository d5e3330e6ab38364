//! `skylark topic`: lists, creates, inspects, updates, extends and deletes topics.

mod change;
mod extend;
mod keep_order;
mod lite;
mod show;
mod storage;

use clap::{Args, Subcommand};

use crate::terminal::CommandError;

/// Options for `skylark topic`.
#[derive(Debug, Args)]
#[command(
    arg_required_else_help = true,
    after_help = "Examples:\n  skylark topic list\n  skylark topic create orders --queues 8\n  skylark topic describe orders"
)]
pub struct Topic {
    #[command(subcommand)]
    command: TopicCommand,
}

#[derive(Debug, Subcommand)]
enum TopicCommand {
    /// List all topics. On a terminal, system topics come last and are marked.
    #[command(after_help = "Example:\n  skylark topic list --namesrv 127.0.0.1:9876")]
    List(show::ListTopics),
    /// Create a topic, by default with 8 queues on each broker. If it exists, change only the given settings.
    #[command(
        after_help = "Examples:\n  skylark topic create orders --queues 8\n  skylark topic create inbox --type LITE --lite-expiration 30d\n  skylark topic create audit --retention forever --retention-size 10G\n  skylark topic create %DLQ%billing --retention 30d"
    )]
    Create(change::Change),
    /// Show a topic's settings, size and retention on each broker, its queues, and the lag of its consumer groups.
    #[command(after_help = "Example:\n  skylark topic describe orders")]
    Describe(show::Show),
    /// Show the minimum offset, maximum offset and message count of each queue.
    #[command(after_help = "Example:\n  skylark topic stats orders")]
    Stats(show::Show),
    /// List a topic's lite topics, or describe one of them.
    #[command(after_help = "Examples:\n  skylark topic lite inbox --prefix al\n  skylark topic lite inbox alice")]
    Lite(lite::Lite),
    /// Change the given settings of a topic and keep the others. Asks before it makes messages unreadable.
    #[command(
        after_help = "Examples:\n  skylark topic update orders --queues 16\n  skylark topic update orders --perm r --broker broker-a"
    )]
    Update(change::Change),
    /// Add topics to a broker, with the settings that they have on the others. Lite topics stay where they are.
    #[command(after_help = "Example:\n  skylark topic extend --all --broker broker-b --keep-order")]
    Extend(extend::Extend),
    /// Delete a topic with its messages and consumer offsets. Asks for confirmation.
    #[command(after_help = "Example:\n  skylark topic delete orders --dry-run")]
    Delete(change::DeleteTopic),
}

impl Topic {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        match self.command {
            TopicCommand::List(list) => list.run().await,
            TopicCommand::Create(change) => change.create().await,
            TopicCommand::Describe(show) => show.describe().await,
            TopicCommand::Stats(show) => show.stats().await,
            TopicCommand::Lite(lite) => lite.run().await,
            TopicCommand::Update(change) => change.update().await,
            TopicCommand::Extend(extend) => extend.run().await,
            TopicCommand::Delete(delete) => delete.run().await,
        }
    }
}
