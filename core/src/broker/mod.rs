//! The broker: accepts messages, stores them, and delivers them to consumers.
//!
//! `machine` defines [`Broker`] and passes each input to its handler. The other modules each cover one feature:
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`log`] | CommitLog, ConsumeQueues, watermarks, flushing, disk usage |
//! | `tables` | topics, subscription groups, consumer offsets, users |
//! | `produce` | send, request-reply, recall |
//! | `consume` | pull, pop, send-back, queue assignment |
//! | `lite` | lite consumer groups: subscriptions, ordered pops, lag |
//! | `lanes` | conditional sends: opening, reading and renewing lanes |
//! | `bridge_status`, `edges` | the reports of local bridges, and of the edges of a center |
//! | `deferred` | delay-level, timer and transactional messages |
//! | `expiry` | retention per topic, and the removal of expired light queues |
//! | `retention` | decides where the log may start, and refuses sends when it cannot shrink |
//! | `losses` | reports the messages that consumers can no longer get |
//! | `drain` | empties a broker, and receives the messages of another one |
//! | `parked` | requests that wait for a message or for a read from storage |
//! | `clients` | connected clients, their groups, queue locks, quotas |
//! | `replication` | master-slave replication and Raft |
//! | `registration` | NameServer connections |
//! | `catalog` | this broker's part in the cluster's catalog |
//! | `activity` | the lag, failures and waiting retries of consumer groups |
//! | `admin` | requests from admin tools |
//! | [`metrics`] | counters and Prometheus metrics |
//! | `history` | an hour of traffic and lag samples, and recent events |
//!
//! A file either defines state and never names `Broker`, or contains `impl Broker` handlers. Framing is in the `wire`
//! and `session` modules, and file I/O is in the drivers.

mod activity;
mod admin;
mod bridge_status;
mod catalog;
mod clients;
pub mod config;
mod consume;
mod deferred;
mod dispatch;
mod drain;
mod edges;
mod expiry;
mod history;
pub mod host_pattern;
mod lanes;
mod lite;
pub mod log;
mod losses;
mod machine;
pub mod metrics;
mod parked;
mod produce;
mod registration;
mod replication;
mod retention;
mod saved_settings;
pub mod settings;
pub mod sql;
mod tables;
#[cfg(test)]
mod tests;
#[cfg(feature = "grpc")]
pub mod view;

pub use config::{BrokerConfig, FlushMode, Hold, RaftConfig, Role, WhenLogFull};
pub use machine::{Broker, Status};
use machine::{HandlerResult, bad_body, not_supported};
#[cfg(feature = "raft")]
pub use replication::raft::change::count_table_changes;
#[cfg(feature = "raft")]
pub use replication::raft::settings::member_name;
#[cfg(feature = "raft")]
pub use replication::raft::status::RaftStatus;
pub use retention::{HoldCounts, TopicCounts};
pub use tables::SavedTables;
pub use tables::topic_attributes::TopicPolicy;
