//! Extends the invisible time of the messages that a push consumer holds, and returns them as soon as the broker knows
//! that the consumer no longer holds them.
//!
//! A returned message counts as a failed attempt only if the session ended without notice, because the message itself may
//! have crashed the consumer.

use crate::Broker;
use crate::messaging::consume::receipt::{Receipt, VisibilityChange};
use crate::state::parked::pops::ReceiveOptions;
use skylark_core::ids::{Call, ConnId};
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;
use skylark_core::record::failure::Cause;
use skylark_core::time::{Instant, Now, Unix};
use skylark_core::wire::codes::request::RECEIVE_DELIVERY;
use skylark_core::wire::reply::{Delivered, DeliveredMessage, Reply};
use skylark_core::wire::request::QueueRef;
use skylark_store::Store;

/// Maximum time for which the broker renews a delivery, in milliseconds.
const MAX_RENEWAL_MS: u64 = 3 * 3_600_000;
/// Minimum invisible time of a renewed message, in milliseconds. It limits the rate of renewals.
const MIN_INVISIBLE_MS: u64 = 1000;
/// Maximum interval between renewals, in milliseconds. A renewal also drops the messages that are no longer in flight.
const MAX_INTERVAL_MS: u64 = 30_000;

/// The pop time of a response, which finds the renewal of a receipt, and a serial number.
type RenewalId = (Unix, u64);
const FIRST_ID: RenewalId = (Unix(i64::MIN), 0);
const LAST_ID: RenewalId = (Unix(i64::MAX), u64::MAX);

/// Returns the invisible time to use for a receive that requests `ms`.
pub(super) fn invisible_time(ms: u64, renew: bool) -> u64 {
    if renew { ms.max(MIN_INVISIBLE_MS) } else { ms }
}

/// The messages of one response that the consumer still holds.
#[derive(Debug)]
struct Renewal {
    call: Call,
    receiver: ReceiveOptions,
    /// Each with the number of its attempt.
    receipts: Vec<(Receipt, i32)>,
    due: Instant,
    ends_at: Instant,
    /// Whether the consumer has settled a message of the response, which shows that the response arrived.
    has_arrived: bool,
    /// Whether the link broke around the time of the response.
    is_suspect: bool,
}

/// All renewals. Each has at least one message.
#[derive(Debug, Default)]
pub(super) struct Renewals {
    table: OrdMap<RenewalId, Renewal>,
    deadlines: OrdSet<(Instant, RenewalId)>,
    by_conn: OrdSet<(ConnId, RenewalId)>,
    by_attempt: OrdSet<(String, RenewalId)>,
    last_serial: u64,
}

impl Renewals {
    pub fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Stops renewing one message.
    pub fn remove_message(&mut self, receipt: &Receipt) {
        let mut candidates = self.table.range_mut((receipt.popped_at, 0)..=(receipt.popped_at, u64::MAX));
        let found = candidates.find_map(|(id, renewal)| {
            let index = renewal.receipts.iter().position(|(held, _)| held == receipt)?;
            renewal.receipts.remove(index);
            renewal.has_arrived = true;
            Some((*id, renewal.receipts.is_empty()))
        });
        if let Some((id, true)) = found {
            self.take(id);
        }
    }

    /// Schedules the next renewal of some messages for when half of their invisible time has passed.
    fn schedule(&mut self, now: Instant, mut renewal: Renewal) {
        let Some((first, _)) = renewal.receipts.first() else { return };
        self.last_serial += 1;
        let id = (first.popped_at, self.last_serial);
        renewal.due = now.plus_ms((renewal.receiver.invisible_ms / 2).min(MAX_INTERVAL_MS));
        self.deadlines.insert((renewal.due, id));
        self.by_conn.insert((renewal.call.conn, id));
        self.by_attempt.extend(renewal.receiver.attempt.clone().map(|attempt| (attempt, id)));
        self.table.insert(id, renewal);
    }

    fn take(&mut self, id: RenewalId) -> Option<Renewal> {
        let renewal = self.table.remove(&id)?;
        self.deadlines.remove(&(renewal.due, id));
        self.by_conn.remove(&(renewal.call.conn, id));
        if let Some(attempt) = renewal.receiver.attempt.clone() {
            self.by_attempt.remove(&(attempt, id));
        }
        Some(renewal)
    }

    fn take_due(&mut self, now: Instant) -> Option<Renewal> {
        let (_, id) = self.deadlines.first().filter(|(at, _)| *at <= now)?;
        self.take(*id)
    }

    fn of_conn(&self, conn: ConnId) -> Vec<RenewalId> {
        self.by_conn.range((conn, FIRST_ID)..=(conn, LAST_ID)).map(|(_, id)| *id).collect()
    }

    fn of_attempt(&self, attempt: &str) -> Vec<RenewalId> {
        self.by_attempt.range((attempt.into(), FIRST_ID)..=(attempt.into(), LAST_ID)).map(|(_, id)| *id).collect()
    }
}

impl<S: Store> Broker<S> {
    pub(super) fn start_renewal(&mut self, call: Call, receiver: ReceiveOptions, delivered: &Delivered<S::LogSlice>) {
        let receipt = |message: &DeliveredMessage| {
            let queue = QueueRef { topic: &receiver.topic, queue_id: message.queue_id };
            let source = self.delivery_source(&receiver.group, queue, message.is_retry_topic, message.lite.as_deref());
            (Receipt { offset: message.offset, popped_at: delivered.popped_at, source }, message.attempt)
        };
        let now = self.now.mono;
        let receipts = delivered.messages.iter().map(receipt).collect();
        let receiver = ReceiveOptions { tags: None, ..receiver };
        self.deliveries.renewals.schedule(
            now,
            Renewal {
                call,
                receiver,
                receipts,
                due: now,
                ends_at: now.plus_ms(MAX_RENEWAL_MS),
                has_arrived: false,
                is_suspect: false,
            },
        );
    }

    /// Runs the renewals that are due.
    pub(crate) fn renew_deliveries(&mut self, now: Now) {
        while let Some(mut renewal) = self.deliveries.renewals.take_due(now.mono) {
            let is_held = renewal.has_arrived || !renewal.is_suspect;
            if is_held && now.mono < renewal.ends_at && !self.is_slave() && !self.stopping {
                let invisible_ms = renewal.receiver.invisible_ms;
                let failure = (Cause::Expired, "");
                let change = VisibilityChange { invisible_ms, suspend: false, failure, replaces_receipt: false };
                renewal.receipts.retain(|(receipt, _)| self.change_delivery(now, receipt, change).is_some());
                self.deliveries.renewals.schedule(now.mono, renewal);
            }
        }
    }

    /// Stops renewing the responses of the last `max_age_ms` that may have been lost, because the client's link broke.
    pub fn distrust_deliveries(&mut self, now: Now, conn: ConnId, max_age_ms: u64) {
        for id in self.deliveries.renewals.of_conn(conn) {
            let is_recent = now.wall - id.0 <= max_age_ms as i64;
            if let Some(renewal) = self.deliveries.renewals.table.get_mut(&id).filter(|_| is_recent) {
                renewal.is_suspect = true;
            }
        }
    }

    /// Returns the messages of an earlier response to the same attempt, which the client never got. The client may have
    /// reconnected since, but must still be the same principal.
    pub(super) fn return_lost_response(&mut self, now: Now, conn: ConnId, receiver: &ReceiveOptions) {
        let Some(attempt) = &receiver.attempt else { return };
        for id in self.deliveries.renewals.of_attempt(attempt) {
            let is_repeated =
                self.deliveries.renewals.table.get(&id).is_some_and(|Renewal { call, receiver: first, .. }| {
                    (&first.group, &first.topic, &first.client) == (&receiver.group, &receiver.topic, &receiver.client)
                        && self.conn_identity(call.conn).0 == self.conn_identity(conn).0
                });
            if is_repeated {
                self.return_messages(now, id, true);
            }
        }
        self.serve_lite_pops(now);
    }

    /// Returns the messages of a receive whose response was replaced by an error, for example because the Raft group
    /// did not commit the delivery in time.
    #[inline]
    pub(crate) fn on_response(&mut self, call: Call, reply: &Reply<S::LogSlice>) {
        if call.code == RECEIVE_DELIVERY && matches!(reply, Reply::Refused(_)) {
            let is_same = |first: Call| (first.opaque, first.received_at) == (call.opaque, call.received_at);
            self.return_messages_of(call.conn, true, |renewal| is_same(renewal.call));
        }
    }

    /// Ends the receives and returns the renewed messages of a connection that has left `group`, or that has closed if
    /// `group` is `None`.
    pub(crate) fn end_deliveries(&mut self, conn: ConnId, group: Option<&str>) {
        let has_left = |name: &str| group.is_none_or(|group| group == name);
        self.cancel_receives(conn, |_, name| has_left(name));
        self.return_messages_of(conn, group.is_some(), |renewal| has_left(&renewal.receiver.group));
    }

    fn return_messages_of(&mut self, conn: ConnId, suspend: bool, is_selected: impl Fn(&Renewal) -> bool) {
        for id in self.deliveries.renewals.of_conn(conn) {
            if self.deliveries.renewals.table.get(&id).is_some_and(&is_selected) {
                self.return_messages(self.now, id, suspend);
            }
        }
    }

    /// Ends a renewal and makes its messages visible. A broker that is shutting down leaves them in flight, because
    /// their consumer can still acknowledge them after the restart or on the new leader.
    fn return_messages(&mut self, now: Now, id: RenewalId, suspend: bool) {
        let Some(renewal) = self.deliveries.renewals.take(id) else { return };
        if self.is_slave() || self.stopping || self.is_transferring_leadership() {
            return;
        }
        for (receipt, attempt) in &renewal.receipts {
            let invisible_ms = if suspend {
                0
            } else {
                self.disconnect_delay_ms(&renewal.receiver.group, *attempt, receipt.popped_at)
            };
            let failure = (Cause::Disconnected, "");
            self.change_delivery(
                now,
                receipt,
                VisibilityChange { invisible_ms, suspend, failure, replaces_receipt: false },
            );
        }
    }
}
