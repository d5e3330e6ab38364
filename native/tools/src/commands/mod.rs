//! The commands, one module each.

pub mod admin;
mod apply;
mod bench;
mod catalog;
mod consume;
mod disk_watch;
mod dlq;
mod drain;
mod edge;
pub mod group;
mod locate;
mod migrate;
mod produce;
mod query;
mod retire;
pub mod scope;
pub mod status;
pub(crate) mod store;
mod topic;
mod user;

use clap::Subcommand;
use futures::future::LocalBoxFuture;

use crate::terminal::CommandError;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Move topics, consumer groups and offsets from an Apache RocketMQ or Skylark cluster.
    Migrate(migrate::Migrate),
    /// Show the health of a whole cluster.
    Status(status::Status),
    /// Show or manage the catalog, which gives all servers the same topics, groups, users and settings.
    Catalog(catalog::Catalog),
    /// Empty a running broker without losing messages, and retire it.
    Drain(drain::Drain),
    /// Declare that a broker will not return, and abandon its messages.
    Retire(retire::Retire),
    /// Send messages to a topic.
    Produce(produce::Produce),
    /// Consume messages from a topic and print them.
    Consume(consume::Consume),
    /// Find messages by key or message ID.
    Query(query::Query),
    /// Show the state of a message, and what each consumer group has done with it.
    Where(locate::Where),
    /// List, create, describe, update and delete topics.
    Topic(topic::Topic),
    /// Show consumer lag, reset offsets, and delete consumer groups.
    Group(group::Group),
    /// List and resend dead letters.
    Dlq(dlq::Dlq),
    /// Show the edges whose bridges connect to this cluster.
    Edge(edge::Edge),
    /// Manage users and their permissions.
    User(user::User),
    /// Create or update the topics, consumer groups and users that a file defines.
    Apply(apply::Apply),
    /// Run mqadmin commands: show consumer lag, reset offsets, and manage brokers, topics, groups and users.
    #[command(
        subcommand,
        after_help = "Examples:\n  skylark admin clusterList\n  skylark admin consumerProgress -g billing -o json\n  skylark admin deleteTopic -c DefaultCluster -t orders --dry-run\n\n\
        In commands that accept -b and -c, -b selects one broker and -c selects the masters of a cluster.\n\
        With neither flag, the command applies to all masters, unless its help says that -b or -c is required."
    )]
    Admin(admin::Admin),
    /// Write the messages, settings and users of a running cluster to one file.
    Backup(crate::backup::create::Backup),
    /// Export, import or verify a broker's store.
    Store(store::StoreCommand),
    /// Measure the throughput and latency of a Skylark or Apache RocketMQ cluster.
    Bench(bench::Bench),
}

impl Command {
    /// Runs the command. The future is boxed, because the crate that polls an `async fn` generates its code.
    pub fn run(self) -> LocalBoxFuture<'static, Result<(), CommandError>> {
        match self {
            Self::Migrate(command) => Box::pin(command.run()),
            Self::Status(command) => Box::pin(command.run()),
            Self::Catalog(command) => Box::pin(command.run()),
            Self::Drain(command) => Box::pin(command.run()),
            Self::Retire(command) => Box::pin(command.run()),
            Self::Produce(command) => Box::pin(command.run()),
            Self::Consume(command) => Box::pin(command.run()),
            Self::Query(command) => Box::pin(command.run()),
            Self::Where(command) => Box::pin(command.run()),
            Self::Topic(command) => Box::pin(command.run()),
            Self::Group(command) => Box::pin(command.run()),
            Self::Dlq(command) => Box::pin(command.run()),
            Self::Edge(command) => Box::pin(command.run()),
            Self::User(command) => Box::pin(command.run()),
            Self::Apply(command) => Box::pin(command.run()),
            Self::Admin(command) => Box::pin(command.run()),
            Self::Backup(command) => Box::pin(command.run()),
            Self::Store(command) => Box::pin(command.run()),
            Self::Bench(command) => Box::pin(command.run()),
        }
    }
}
