//! Leases: keeps a worker's popped messages invisible while its connection is open, and returns them soon after it closes.
//!
//! A leased message has a short invisible time, which the broker extends each time that it ends. The worker need not run
//! for that, so a blocked event loop keeps its jobs until the lease ends. See docs/internals/workers.md.

use alloc::sync::Arc;

use crate::Broker;
use crate::state::failure::{Failure, Lease, Terms};
use crate::state::tables::offsets::in_flight::GroupQueue;
use skylark_core::ids::ConnId;
use skylark_core::prelude::*;
use skylark_core::record::failure::Cause;
use skylark_core::time::Now;
use skylark_core::wire::request::Request;
use skylark_store::Store;

/// The invisible time of a leased message, and the time in which its worker can reconnect, in ms.
const STEP_MS: u64 = 3_000;
/// The time in which a worker can find a restarted broker or a new leader, in ms. It covers the client's dial backoff.
const TAKEOVER_MS: u64 = 10_000;
/// The interval at which the broker writes to a silent worker, so that no idle timeout closes the connection, in ms.
const PROBE_MS: u64 = 25_000;
const MAX_LEASE_MS: u64 = 86_400_000;

/// Returns the terms of a pop or a renewal with the field `lease`, and the invisible time that replaces `invisible_ms`.
pub(super) fn grant(now: Now, conn: ConnId, lease_ms: Option<i64>, invisible_ms: u64) -> (Terms, u64) {
    let duration_ms = lease_ms.filter(|ms| *ms > 0).map(|ms| MAX_LEASE_MS.min(ms as u64));
    let lease =
        duration_ms.map(|ms| Lease { conn, ends_at: now.mono.plus_ms(ms), probe_at: now.mono.plus_ms(PROBE_MS) });
    (
        Terms { lease, is_shared: lease_ms.is_some(), ..Terms::default() },
        duration_ms.map_or(invisible_ms, |ms| ms.min(STEP_MS)),
    )
}

impl<S: Store> Broker<S> {
    /// Extends the expired invisible time of a message if its worker may still hold it, and returns whether it did.
    pub(super) fn extend_lease(&mut self, now: Now, queue: &GroupQueue, offset: i64) -> bool {
        let Some(message) = self.tables.offsets.in_flight_message_mut(queue, offset) else { return false };
        let popped_at = message.popped_at;
        let mut probed = None;
        let until = match &mut message.failure {
            None => {
                let Some(terms) = Terms::from_mark(message.redeliveries) else { return false };
                let mut failure = Failure::expired("").with((Cause::Disconnected, ""));
                // Only an embedded broker ends together with its worker. Otherwise the job has not caused the restart.
                failure.terms = Terms { is_shared: terms.is_shared || !self.config.is_embedded, ..terms };
                message.failure = Some(failure.into());
                now.mono.plus_ms(TAKEOVER_MS)
            }
            Some(failure) => {
                let Some(lease) = failure.terms.lease.filter(|lease| now.mono < lease.ends_at) else { return false };
                if !self.clients.addrs.contains_key(&lease.conn) {
                    let failure = Arc::make_mut(failure);
                    failure.cause = Cause::Disconnected;
                    failure.terms.lease = None;
                } else if lease.probe_at <= now.mono {
                    Arc::make_mut(failure).terms.lease = Some(Lease { probe_at: now.mono.plus_ms(PROBE_MS), ..lease });
                    probed = Some(lease.conn);
                }
                lease.ends_at.min(now.mono.plus_ms(STEP_MS))
            }
        };
        if let Some(conn) = probed {
            self.send_oneway(conn, &Request::NotifyConsumerIds { group: "", topic: None });
        }
        self.tables.offsets.change_invisible_time(queue, offset, popped_at, (popped_at, until), false).is_some()
    }

    /// Ends the pops and leases of a worker that has left or has missed a response. The messages that it does not renew
    /// return at no cost.
    pub(super) fn release_leases(&mut self, now: Now, conn: ConnId, group: &str, topic: &str) {
        let key = self.log.queues().topic_key(topic);
        self.parked.pops.take_selected(Some(conn), &|pop| pop.group == group && Some(pop.topic) == key);
        for topic in [String::from(topic), self.pop_retry_topic(group, topic)] {
            for message in self.tables.offsets.in_flight_of_topic(group, &topic) {
                let is_own = |failure: &&mut Arc<Failure>| failure.terms.lease.is_some_and(|lease| lease.conn == conn);
                if let Some(failure) = message.failure.as_mut().filter(is_own) {
                    Arc::make_mut(failure).terms.lease = None;
                    message.is_suspended = true;
                    message.expires_at = now.mono.plus_ms(STEP_MS);
                }
            }
        }
    }
}
