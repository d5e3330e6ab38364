//! The broker: takes messages, keeps them, hands them out.
//!
//! [`machine`] has its parts, and what it does when something happens. What each part knows is in a folder:
//!
//! | part | knows |
//! |---|---|
//! | [`log`] | messages, their queues, how far they are safe, what leaves them |
//! | [`tables`] | topics, groups and their progress, users: what is saved beside the messages |
//! | [`waiting`] | messages that wait until their delivery time, or until their transaction ends |
//! | [`clients`] | who is connected, in which groups, with which locks |
//! | [`readers`] | requests that wait for a message or a load |
//! | [`copies`] | slaves that copy the log, the master whose log is copied, the members of a Raft group |
//! | [`links`] | NameServers |
//!
//! Parts know no broker. The files beside them are what it does for a request, each `impl Broker`: a send is in [`send`], a pull in
//! [`pull`], messages that are taken for a while in [`pop`], and so on. Arrows between all these never make a circle
//! (`cargo xtask tidy`). Deliberately elsewhere: bytes and frames (`wire`, `session`), files (drivers).

mod admin;
mod adopt;
#[cfg(not(feature = "raft"))]
mod alone;
mod assign;
#[cfg(feature = "raft")]
mod changes;
mod clients;
mod compare;
pub mod config;
mod copies;
mod delay;
mod deletion;
mod delivery;
mod durations;
mod facts;
mod feed;
mod follow;
mod groups;
mod heartbeat;
#[cfg(feature = "raft")]
mod join;
#[cfg(feature = "raft")]
mod lead;
mod links;
mod locks;
pub mod log;
mod machine;
mod members;
pub mod metrics;
mod place;
mod pop;
mod progress;
mod pull;
mod query;
mod quotas;
#[cfg(feature = "raft")]
mod raft_members;
#[cfg(feature = "raft")]
mod raft_settings;
mod readers;
mod recall;
mod register;
#[cfg(feature = "copies")]
mod repair;
#[cfg(feature = "raft")]
mod replicate;
mod reply;
mod reset;
mod retry;
mod revive;
mod save;
mod send;
pub mod settings;
pub mod sql;
mod statistics;
mod status;
mod tables;
#[cfg(test)]
mod tests;
mod timer;
mod tools;
mod transaction;
mod users;
mod waiting;

pub use config::{BrokerConfig, FlushMode, RaftConfig, Role};
pub use machine::Broker;
use machine::{Answered, bad_body, not_supported};
pub use status::Status;
pub use tables::SavedTables;
