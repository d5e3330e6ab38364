//! The results of the operations on messages.

use crate::json::json_types;
use crate::operator::{DeferredMessage, Outcome};

json_types! {
    /// A message that a broker has accepted, but has not delivered to its topic.
    Interface("DeferredMessage") for DeferredMessage as it => {
        /// The ID that the producer gave it.
        messageId: &it.copy.id,
        /// The topic that it is for.
        topic: it.copy.destination(),
        /// The time at which the broker accepted it.
        storedAt as "Date": it.copy.stored_at,
        /// The broker's name.
        broker: &it.copy.broker,
        /// `discarded` means that its transaction stayed open through all of the broker's checks.
        state as r#""scheduled" | "uncommitted" | "recalled" | "rolledBack" | "discarded" | "unknown""#: it.state,
        /// The delivery time, or null if it has none or it is unknown.
        dueAt: it.due_at,
    }

    // The npm package adds `state`.
    Handwritten("MessageOutcome") for Outcome as it => {
        group: &it.group,
        status: it.inspection.state.name(),
        ahead: it.inspection.ahead,
        nextAttemptAt: it.inspection.due_at,
        error: &it.inspection.error,
        retries: &it.retries,
        deadLetteredAt: it.dead_lettered_at,
    }
}
