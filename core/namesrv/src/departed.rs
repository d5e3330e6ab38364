//! The brokers that were registered recently and are not now, so that an admin tool can show which broker is missing.
//!
//! An entry lasts until its address or a replacement registers, or for 24 hours. A Raft node registers with ID 0 only
//! while it is the leader, so its replacement is recognized by the ID that it has as a follower.

use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now, Unix};
use skylark_core::wire::json;
use skylark_core::wire::types::RegisterBroker;

/// Maximum number of entries (SEC-10). The oldest is evicted first.
pub(super) const MAX_DEPARTED: usize = 256;
/// Maximum total length of an entry's cluster, name and address, in bytes. A longer entry is not recorded.
const MAX_NAME_BYTES: usize = 1024;
/// Time for which an entry is retained, in ms.
pub(super) const RETENTION_MS: u64 = 24 * 3_600_000;

/// Why a broker is no longer registered.
#[derive(Clone, Copy, Debug)]
pub(super) enum Reason {
    /// The broker shut down gracefully.
    Unregistered,
    /// The broker's connection closed.
    Disconnected,
    /// The broker's heartbeat timed out, or its Raft group elected another leader while the broker was silent.
    Expired,
}

/// The identity under which a broker is registered.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    pub cluster: String,
    pub name: String,
    pub id: i64,
    /// The ID with which a replacement of this broker registers. `None` for a Raft leader that this NameServer has never
    /// seen as a follower.
    stable_id: Option<i64>,
}

impl Identity {
    /// Returns the identity in a registration. `previous` is the identity that the same address had before.
    pub fn new(broker: &RegisterBroker, previous: Option<&Self>) -> Self {
        // The state version is the Raft term, or 0 without Raft.
        let is_leader = broker.id == 0 && broker.version.state_version > 0;
        let stable_id = if is_leader { previous.and_then(|previous| previous.stable_id) } else { Some(broker.id) };
        Self { cluster: broker.cluster.clone(), name: broker.name.clone(), id: broker.id, stable_id }
    }
}

#[derive(Debug)]
struct Entry {
    identity: Identity,
    address: String,
    at: Unix,
    expires_at: Instant,
    reason: Reason,
}

/// The departed brokers, oldest first.
#[derive(Debug, Default)]
pub(super) struct Departed(Vec<Entry>);

impl Departed {
    pub fn add(&mut self, now: Now, address: &str, identity: &Identity, reason: Reason) {
        if identity.cluster.len() + identity.name.len() + address.len() > MAX_NAME_BYTES {
            return;
        }
        self.take(address);
        if self.0.len() == MAX_DEPARTED {
            self.0.remove(0);
        }
        let identity = identity.clone();
        let expires_at = now.mono.plus_ms(RETENTION_MS);
        self.0.push(Entry { identity, address: address.into(), at: now.wall, expires_at, reason });
    }

    /// Returns the broker names of a cluster's entries.
    pub fn names<'a>(&'a self, cluster: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |entry| entry.identity.cluster == cluster).map(|entry| &*entry.identity.name)
    }

    /// Corrects the reason of a Raft leader that lost its registration to a successor, and has since left.
    pub fn set_reason(&mut self, address: &str, reason: Reason) {
        let is_displaced = |entry: &&mut Entry| entry.address == address && matches!(entry.reason, Reason::Expired);
        if let Some(entry) = self.0.iter_mut().find(is_displaced) {
            entry.reason = reason;
        }
    }

    /// Removes the entry of a broker that has returned, and returns its former identity.
    pub fn take(&mut self, address: &str) -> Option<Identity> {
        let at = self.0.iter().position(|entry| entry.address == address)?;
        Some(self.0.remove(at).identity)
    }

    /// Removes the entry of the broker that `new` replaces. `is_newcomer` means that the address of `new` was unknown.
    pub fn remove_replaced(&mut self, new: &Identity, is_newcomer: bool) {
        let find =
            |id| self.0.iter().position(|entry| entry.identity.name == new.name && entry.identity.stable_id == id);
        let same_id = new.stable_id.and_then(|id| find(Some(id)));
        if let Some(at) = same_id.or_else(|| find(None).filter(|_| is_newcomer)) {
            self.0.remove(at);
        }
    }

    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn has_name(&self, name: &str) -> bool {
        self.0.iter().any(|entry| entry.identity.name == name)
    }

    pub fn remove_name(&mut self, name: &str) {
        self.0.retain(|entry| entry.identity.name != name);
    }

    pub fn expire(&mut self, now: Instant) {
        self.0.retain(|entry| now < entry.expires_at);
    }

    /// Encodes the response to `GET_DEPARTED_BROKERS`. `localize` rewrites the address of a broker with the given name.
    pub fn encode(&self, localize: impl Fn(&str, &mut String)) -> Vec<u8> {
        let mut out = Vec::new();
        json::list(&mut out, &self.0, |out, entry| {
            let mut address = entry.address.clone();
            localize(&entry.identity.name, &mut address);
            json::object(out, |o| {
                o.str("cluster", &entry.identity.cluster);
                o.str("name", &entry.identity.name);
                o.int("id", entry.identity.id);
                o.str("address", &address);
                o.int("at", entry.at.0);
                let reason = match entry.reason {
                    Reason::Unregistered => "unregistered",
                    Reason::Disconnected => "disconnected",
                    Reason::Expired => "expired",
                };
                o.str("reason", reason);
            });
        });
        out
    }
}
