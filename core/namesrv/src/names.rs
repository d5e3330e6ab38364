//! Decides which of two brokers gets a broker name and ID that both claim.
//!
//! A broker whose host vanished leaves its connection open, and may return at a new address. To distinguish that case
//! from a second broker with the same name, the NameServer sends the current holder a request. A holder that does not
//! respond in time loses the name.

use skylark_core::catalog::HAS_CATALOG;
use skylark_core::ids::{ConnId, RequestId};
use skylark_core::output::Output;
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::codes::Code;
use skylark_core::wire::encode;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::request::Request;
use skylark_core::wire::types::RegisterBroker;

use super::{EXPIRY_MS, LiveBroker, MAX_BROKERS, NameServer};

/// Time after a broker's last heartbeat, in ms, after which another broker can take its name and ID without a probe.
/// Brokers register every 30 s.
pub(super) const NAME_HOLD_MS: u64 = 40_000;
/// Time within which the holder of a contested name must respond to a probe, in ms.
pub(super) const PROBE_TIMEOUT_MS: u64 = 5000;

/// A registration that was rejected because another broker had the same name and ID.
///
/// The rejected broker keeps retrying. If it is a duplicate, this record blocks it for a while, so that it cannot claim
/// the name while the other broker is restarting.
#[derive(Debug)]
pub(super) struct NameConflict {
    name: String,
    id: i64,
    state_version: i64,
    /// The connection of the broker that held the name.
    holder: ConnId,
    /// Whether the holder has responded since the conflict began, which proves that the two are different brokers.
    is_duplicate: bool,
    /// Until this time, the NameServer keeps refusing to register a duplicate under `name`.
    pub expires_at: Instant,
}

impl NameServer {
    /// Rejects a registration if another broker already uses the same broker name and id.
    ///
    /// The NameServer keeps rejecting a duplicate for [`EXPIRY_MS`] after the last conflict, because the original
    /// broker may only be restarting.
    pub(super) fn check_name(&mut self, now: Instant, new: &RegisterBroker) -> Result<(), Refusal> {
        let is_alive = |address: &str| {
            self.live.get(address).is_some_and(|live| {
                let is_silent = self.pending_probe(live).is_some_and(|at| now.ms_since(at) >= PROBE_TIMEOUT_MS);
                now.ms_since(live.last_seen_at) <= NAME_HOLD_MS && !is_silent
            })
        };
        // A restored group has later terms than the original, and would depose its leader.
        let original = self.routes.other_generation(new).find(|address| is_alive(address));
        if let Some((address, live)) = original.and_then(|address| self.live.get_key_value(address)) {
            let reason = format!(
                "another Raft group named {} is running at {}, and one of the two is a restored copy; stop the group that \
                 must not serve, or give it its own NameServer",
                new.name.escape_debug(),
                address.escape_debug()
            );
            let mut refusal = Refusal::new(Code::SYSTEM_ERROR, reason);
            if HAS_CATALOG && self.routes.is_later(address, new) {
                refusal = refusal.with_reason(Reason::Superseded);
            }
            if self.pending_probe(live).is_none() {
                self.probe(now, live.conn);
            }
            return Err(refusal);
        }
        let id = new.id;
        let state_version = new.version.state_version;
        let is_same = |old: &&NameConflict| old.name == new.name && (old.id, old.state_version) == (id, state_version);
        let previous = self.conflicts.get(&new.address).filter(is_same);
        let is_duplicate = previous.is_some_and(|old| old.is_duplicate && now < old.expires_at);
        if let Err(reason) = self.routes.check_holder(new, is_alive) {
            if let Some(holder) = self.probe_holder(now, new)
                && (self.conflicts.len() < MAX_BROKERS || self.conflicts.contains_key(&new.address))
            {
                let name = new.name.clone();
                let expires_at = now.plus_ms(EXPIRY_MS);
                let conflict = NameConflict { name, id, state_version, holder, is_duplicate, expires_at };
                self.conflicts.insert(new.address.clone(), conflict);
            }
            return Err(reason);
        }
        if is_duplicate {
            let reason = format!(
                "broker name {} is reserved for two minutes, because another broker used it recently and may be restarting; \
                 choose a different name with --name or brokerName, or wait for the reservation to expire",
                new.name.escape_debug()
            );
            return Err(Refusal::new(Code::SYSTEM_ERROR, reason));
        }
        self.conflicts.remove(&new.address);
        Ok(())
    }

    /// Returns the time at which `broker` was probed, if it has been silent since then.
    pub(super) fn pending_probe(&self, broker: &LiveBroker) -> Option<Instant> {
        self.probes.get(&broker.conn).copied().filter(|at| *at >= broker.last_seen_at)
    }

    /// Probes the broker that holds the name and ID of `new`, unless a probe is pending. Returns the holder's connection.
    fn probe_holder(&mut self, now: Instant, new: &RegisterBroker) -> Option<ConnId> {
        let holder = self.live.get(self.routes.holder(&new.name, new.id)?)?;
        let conn = holder.conn;
        if self.pending_probe(holder).is_none() {
            self.probe(now, conn);
        }
        Some(conn)
    }

    pub(super) fn probe(&mut self, now: Instant, conn: ConnId) {
        self.probes.insert(conn, now);
        self.last_request_id += 1;
        // Skylark's and Apache's brokers both respond that they do not support this request. Any response will do.
        let mut frame = Vec::new();
        encode::request(&Request::ClusterInfo, RequestId(self.last_request_id as i32), false, &mut frame);
        self.out.push_back(Output::SendFrame { conn, frame });
    }

    /// Handles a response on `conn`. If it responds to a probe, the brokers that contest the name are duplicates.
    pub(super) fn on_probe_response(&mut self, conn: ConnId) {
        if self.probes.remove(&conn).is_some() {
            let contenders = self.conflicts.values_mut().filter(|conflict| conflict.holder == conn);
            contenders.for_each(|conflict| conflict.is_duplicate = true);
        }
    }
}
