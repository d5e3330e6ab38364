//! The members of consumer groups: their heartbeats and their queue locks. `clients` holds the state.

mod heartbeat;
mod locks;
mod ownership;
mod persist_locks;
mod readers;
