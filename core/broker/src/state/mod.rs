//! Floor 1, state: what does this broker hold?

pub mod clients; // connections, their identities and quotas, and the members of groups
pub mod log; // the CommitLog, ConsumeQueues, watermarks, flushes and disk usage
pub mod parked; // requests that wait for a message or for a read from storage
#[cfg(feature = "raft")]
pub mod raft_frame; // the messages between Raft nodes
pub mod recording; // counts failures and notes changes, for the reports of floor 6
pub mod role; // master, slave, leader or follower
pub mod saved_settings; // the settings that were changed at runtime
pub mod sql; // SQL92 filters
pub mod tables; // topics, groups, consumer offsets, users and the catalog's copy
#[cfg(feature = "grpc")]
pub mod view; // read-only settings for the gRPC and HTTP handlers
