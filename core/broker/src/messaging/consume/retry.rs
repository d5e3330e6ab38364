//! Decides between a retry and a dead letter, and builds either copy, for every kind of consumer.
//!
//! | Consumer | A failed attempt | The retry |
//! |---|---|---|
//! | Pull | A send-back, or a copy that the client sends (`send_back`) | A delayed copy in the group's retry topic |
//! | Unordered pop or gRPC | The end of the invisible time (`revive`) | A copy in a pop retry topic |
//! | Ordered pop or gRPC, lite group | The end of the invisible time | The same record again |

use alloc::borrow::Cow;

use crate::Broker;
use crate::state::deferred::DeliveryPlan;
use crate::state::failure::Failure;
use crate::state::put::PutError;
use crate::state::tables::offsets::in_flight::InFlightMessage;
use crate::state::tables::topics::{DLQ, RETRY};
use skylark_core::ids::ConnId;
use skylark_core::prelude::*;
use skylark_core::record::failure::{
    Cause, DLQ_CAUSE, DLQ_CONSUMER, DLQ_ERROR, DLQ_TIME, INTERRUPTIONS, ISOLATE_AFTER, MAX_TEXT, interruptions,
};
use skylark_core::record::properties::{self, ORIGIN_GROUP, ORIGIN_MESSAGE_ID, RETRY_TOPIC};
use skylark_core::record::{Record, offset_id};
use skylark_core::time::{Now, Unix};
use skylark_core::wire::body::retry_policy::RetryPolicy;
use skylark_core::wire::codes::Code;
use skylark_store::Store;

/// A dead letter omits its reason if its other properties are longer than this, because it might not fit in a record.
const MAX_PROPERTIES_WITH_REASON: usize = i16::MAX as usize - 4 * MAX_TEXT;

/// The properties that a copy gains or replaces. An empty value removes the property.
pub(crate) type Added = Vec<(&'static str, Cow<'static, str>)>;

/// A message whose delivery has failed.
pub(crate) struct Original<'a> {
    /// The topic that the producer sent the message to.
    pub topic: &'a str,
    /// The offset message id of the first record.
    pub id: String,
    pub properties: &'a str,
}

impl<'a> Original<'a> {
    /// Describes a record. Only a copy is trusted to name its original, because a producer can set any property.
    pub fn of(record: &Record<'a>, is_copy: bool) -> Self {
        let inherited = |name| properties::get(record.properties, name).filter(|_| is_copy);
        let id =
            inherited(ORIGIN_MESSAGE_ID).map_or_else(|| offset_id(&record.store_host, record.position), String::from);
        Self { topic: inherited(RETRY_TOPIC).unwrap_or(record.topic), id, properties: record.properties }
    }

    /// Returns the properties of a retry. A resent dead letter loses its reason.
    pub fn retry(&self) -> Added {
        self.copy([""; 3])
    }

    /// Returns the properties of a dead letter of `group`.
    pub fn dead_letter(&self, group: &str, failure: Option<&Failure>) -> Added {
        let failure = failure.filter(|_| self.properties.len() <= MAX_PROPERTIES_WITH_REASON);
        let mut added = self.copy(failure.map_or([""; 3], |it| [it.cause.name(), &it.consumer, &it.error]));
        added.extend([(ORIGIN_GROUP, group.to_string().into()), (INTERRUPTIONS, "".into()), (DLQ_TIME, "".into())]);
        added
    }

    fn copy(&self, [cause, consumer, error]: [&str; 3]) -> Added {
        let origin = [(RETRY_TOPIC, self.topic), (ORIGIN_MESSAGE_ID, &self.id)];
        let all = origin.into_iter().chain([(DLQ_CAUSE, cause), (DLQ_CONSUMER, consumer), (DLQ_ERROR, error)]);
        all.map(|(name, value)| (name, value.to_string().into())).collect()
    }
}

/// The consequence of an unordered pop whose invisible time has ended.
pub(super) struct Verdict {
    pub is_dead_letter: bool,
    /// Whether the retry count rises.
    pub is_attempt: bool,
    /// The retry's [`INTERRUPTIONS`].
    pub interruptions: Option<i32>,
}

impl<S: Store> Broker<S> {
    pub(super) fn judge_expiry(&self, group: &str, record: &Record<'_>, message: &InFlightMessage) -> Verdict {
        let before = interruptions(record.topic, record.properties);
        let attempts = record.reconsume_times.saturating_add(1);
        let count = before.unwrap_or(0);
        let retry = Verdict { is_dead_letter: false, is_attempt: true, interruptions: before };
        match message.failure.as_deref() {
            _ if message.is_suspended => Verdict { is_attempt: false, ..retry },
            // The client would have reported the start of such a message.
            Some(failure) if failure.terms.is_shared && !failure.terms.is_started && count >= ISOLATE_AFTER => {
                Verdict { is_attempt: false, ..retry }
            }
            Some(failure) if failure.terms.is_shared => Verdict { interruptions: Some(count + 1), ..retry },
            Some(Failure { cause, terms, .. }) => {
                // A message that ends without an outcome while it runs alone has caused its interruptions too.
                let own = if *cause == Cause::Handler && terms.limit.is_some() {
                    attempts.saturating_sub(count)
                } else {
                    attempts
                };
                let interruptions = before.or(terms.limit.map(|_| 0));
                Verdict { is_dead_letter: self.is_exhausted(group, own, terms.limit), interruptions, ..retry }
            }
            // A restart has erased the client's limit, which the client applies at the next failure.
            None => Verdict { is_dead_letter: before.is_none() && self.is_exhausted(group, attempts, None), ..retry },
        }
    }

    /// Returns whether a message is a dead letter after `attempts` failed ones. A client's `limit` overrides the group's.
    pub(crate) fn is_exhausted(&self, group: &str, attempts: i32, limit: Option<i32>) -> bool {
        limit.or_else(|| Some(self.tables.groups.get(group)?.retry_max)).is_some_and(|max| attempts > max.max(0))
    }

    /// Returns the time until a message is delivered again after its consumer has disconnected, in ms. The first attempt
    /// is repeated at once. Later ones follow the group's retry policy, so that disconnects cannot use them up sooner.
    pub(crate) fn disconnect_delay_ms(&self, group: &str, attempt: i32, popped_at: Unix) -> u64 {
        let Some(group) = self.tables.groups.get(group).filter(|_| attempt > 1) else { return 0 };
        let delay_ms = RetryPolicy::parse(&group.retry_policy).unwrap_or_default().delay_ms(attempt as u32);
        let max_ms = self.config.timer_max_delay.saturating_mul(1000) as u64;
        delay_ms.min(max_ms).saturating_sub((self.now.wall - popped_at).max(0) as u64)
    }

    /// Returns the failure of a delivery to a remoting consumer that never acknowledges it.
    pub(crate) fn expiry_on(&self, conn: ConnId, group: &str) -> Failure {
        match self.clients.groups.consumers(group).and_then(|group| group.client_of(conn)) {
            Some(client) => Failure::expired(client),
            None => Failure::expired(&self.peer_seen_by(conn, conn).to_string()),
        }
    }

    /// Appends a message to its group's dead-letter topic. `attempts` counts the failed attempts that the record does not.
    /// Returns `false` if the log cannot take it now.
    pub(crate) fn append_dead_letter(
        &mut self,
        now: Now,
        group: &str,
        record: &Record<'_>,
        attempts: i32,
        failure: Option<&Failure>,
    ) -> bool {
        if self.check_writable().is_err() || self.is_entry_full() {
            return false;
        }
        match self.forward_record(now, record, &dead_letter_plan(group, record, attempts, failure)) {
            // The offset that passes the message must not be saved before the copy is (DEL-1).
            Ok(_) => self.tables.offsets.required_flush_pos = self.log.end(),
            Err(PutError::Refused(refusal)) if refusal.code == Code::MESSAGE_ILLEGAL => {
                self.skip_undeliverable(record.position);
            }
            Err(_) => return false,
        }
        true
    }
}

/// Returns the changes that make a popped record a dead letter.
pub(super) fn dead_letter_plan(
    group: &str,
    record: &Record<'_>,
    attempts: i32,
    failure: Option<&Failure>,
) -> DeliveryPlan {
    let added = Original::of(record, record.topic.starts_with(RETRY)).dead_letter(group, failure);
    DeliveryPlan {
        topic: Some(format!("{DLQ}{group}").into()),
        added_retries: attempts,
        added,
        ..DeliveryPlan::default()
    }
}
