//! Floor 1, state: what does this broker hold?

pub mod catalog; // the exchanges of the catalog with the NameServers
pub mod clients; // connections, their identities and quotas, and the members of groups
pub mod deferred; // the progress of delay-level, timer and transactional messages
pub mod failure; // the cause of a failed delivery
pub mod history; // an hour of samples, and recent events
pub mod log; // the CommitLog, ConsumeQueues, watermarks, flushes and disk usage
pub mod namesrv_links; // the connections to the NameServers
pub mod observations; // what the reports on groups remember
pub mod parked; // requests that wait for a message or for a read from storage
pub mod put; // the destination, result and errors of an append
#[cfg(feature = "raft")]
pub mod raft_frame; // the messages between Raft nodes
pub mod recording; // counts failures and notes changes, for the reports of floor 6
pub mod refusals; // common refusals
pub mod replication; // slaves, the link to the master, and the Raft node
pub mod role; // master, slave, leader or follower
pub mod saved_settings; // the settings that were changed at runtime
pub mod source; // a queue or a light queue
pub mod sql; // SQL92 filters
pub mod statistics; // counters and latency histograms
pub mod tables; // topics, groups, consumer offsets, users and the catalog's copy
#[cfg(feature = "grpc")]
pub mod view; // read-only settings for the gRPC and HTTP handlers
