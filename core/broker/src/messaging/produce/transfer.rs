//! The rules for *transferred* messages, which keep their born and store times. A drain imports them (`drain::transfer`),
//! and a migration sends them with the property [`TIMES`].
//!
//! Invariants:
//! - Both require the permission for `IMPORT_RECORDS`.
//! - A transfer never makes retention delete a message.
//! - Store times do not decrease within a queue, because searches by time rely on that.

use skylark_core::ids::ConnId;
use skylark_core::prelude::*;
use skylark_core::record::properties::{self, TIMES};
use skylark_core::time::Unix;
use skylark_core::topic_attributes::set_attribute;
use skylark_core::wire::body::transfer::ARRIVED_AT;
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::DRAIN_TOPIC;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::request::{Admin, Body, Request, SendMessage};
use skylark_store::Store;

use crate::Broker;
use crate::limits::admission::RECORD_OVERHEAD;
use crate::state::put::{Destination, TargetTopic};
use crate::state::refusals::{illegal, unavailable};
use crate::state::tables::topics::{READ, plain_config};

/// The time by which [`ARRIVED_AT`] is set ahead, in ms, so that a transfer rarely changes the topic table.
const ARRIVAL_STEP_MS: i64 = 60_000;

/// The born time and the store time of a message.
pub(super) type Times = (Unix, Unix);

fn paused(cause: &str) -> Refusal {
    unavailable(&format!("the transfer is paused: {cause}")).with_reason(Reason::TransferPaused)
}

impl<S: Store> Broker<S> {
    /// Refuses `len` bytes of transferred messages unless they fit without a deletion.
    pub(crate) fn check_transfer_space(&mut self, len: usize) -> Result<(), Refusal> {
        let (cause, remedy) = match self.log.room_for_transfer(len) {
            (true, true) => return Ok(()),
            (false, true) if self.can_free_without_loss(len) => {
                if self.log.fits_cap(len) {
                    return Ok(());
                }
                self.log.request_space(self.now.mono, len);
                let name = &self.config.name;
                return Err(paused(&format!("broker {name} is freeing the space of deleted topics")));
            }
            (false, _) => ("is close to maxLogBytes", "raise maxLogBytes and restart it, or delete unused topics"),
            (_, false) => ("has a nearly full disk", "free disk space there"),
        };
        // The run measures the disk again.
        self.log.rerun_retention();
        let name = &self.config.name;
        Err(paused(&format!("broker {name} {cause}, and would have to delete messages; {remedy}")))
    }

    /// Returns whether retention can free `len` bytes at `maxLogBytes` by dropping only the records of deleted topics.
    fn can_free_without_loss(&mut self, len: usize) -> bool {
        if self.log.is_counting_sizes() {
            return false;
        }
        let log = &self.log;
        let topics = &self.tables.topics;
        let own = || topics.after(None).filter(|topic| !self.is_system_topic(&topic.config.name));
        let live_bytes = |end| -> u64 { own().map(|topic| log.topic_bytes_in(topic.key, log.start()..end)).sum() };
        let due_end = log.start_for_append(len).max(log.start().plus(log.segment_size()));
        // Retention copies history as long as that leaves a segment for sends.
        let moves_only_history = || {
            let mut others = own().filter(|topic| !self.is_history(self.retentions_of(&topic.config.name).current));
            self.replicas_can_keep()
                && live_bytes(log.end()) + log.kept().disk_bytes() + 2 * log.segment_size() <= self.config.max_log_bytes
                && others.all(|topic| {
                    log.topic_bytes_in(topic.key, log.start()..due_end) == 0
                        && log.kept().parts_of(&topic.config.name).next().is_none()
                })
        };
        // A broker that keeps records copies those of every topic if that frees a large part of the log.
        let is_mostly_dead = || live_bytes(log.end()) + 2 * log.segment_size() <= log.size() / 2;
        live_bytes(due_end) == 0
            || topics.has_retentions() && (moves_only_history() || !log.kept().is_empty() && is_mostly_dead())
    }

    /// Admits a send whose `messages`, given by their properties, have [`TIMES`]. Returns the times to store.
    #[cold]
    pub(super) fn admit_transferred_send<'a>(
        &mut self,
        conn: ConnId,
        send: &SendMessage<'_>,
        destination: &Destination,
        messages: impl Iterator<Item = &'a str>,
    ) -> Result<Vec<Times>, Refusal> {
        let (principal, ip) = self.conn_identity(conn);
        let import = Request::Admin(Admin::ImportRecords { source: "", drain: None, records: Body(&[]) });
        self.tables.access.permit(&principal, ip, &import).map_err(|_| {
            let remark = format!("permission denied: the property {TIMES} requires Update on the cluster; remove it");
            Refusal::new(Code::NO_PERMISSION, remark)
        })?;
        let mut last = self.last_store_time(destination)?.max(Unix(1));
        let mut times = Vec::new();
        for text in messages {
            let (born, stored) = parse_times(text).ok_or_else(|| {
                illegal(&format!("invalid property {TIMES}: set it on every message, as BORN,STORED in Unix ms"))
            })?;
            last = stored.max(last).min(self.now.wall);
            times.push((born, last));
        }
        self.check_transfer_space(send.body.len() + send.properties.len() + times.len() * RECORD_OVERHEAD)?;
        if self.tables.topics.get(send.topic).is_some_and(|topic| topic.policy.arrived_at < self.now.wall.0) {
            self.record_arrival(send.topic, self.now.wall.0 + ARRIVAL_STEP_MS);
        }
        // The topic tells retention that this log is not ordered by time.
        if !self.tables.topics.has_drain_topic() {
            self.set_attributes(DRAIN_TOPIC, &[]);
        }
        Ok(times)
    }

    fn last_store_time(&mut self, Destination { topic, queue_id }: &Destination) -> Result<Unix, Refusal> {
        let TargetTopic::Existing(key) = *topic else { return Ok(Unix(0)) };
        let Some(last) = self.log.queues().next_offset(key, *queue_id).checked_sub(1) else { return Ok(Unix(0)) };
        let time = match self.log.undispatched_stored_at(key, *queue_id, last) {
            None if self.log.queues().range(key, *queue_id).contains(&last) => {
                self.log.stored_at(key, *queue_id, last).map_err(|missing| {
                    self.load_ahead(missing);
                    Refusal::new(Code::SYSTEM_BUSY, "the broker is loading the queue's last message; retry the send")
                })?
            }
            time => time,
        };
        Ok(time.unwrap_or(Unix(0)))
    }

    /// Makes the age of a topic's messages count from `at` at the earliest, if they expire by their store times.
    pub(crate) fn record_arrival(&mut self, topic: &str, at: i64) {
        let Some(policy) = self.tables.topics.get(topic).map(|topic| topic.policy) else { return };
        if policy.arrived_at < at && policy.reserve_ms.or(policy.lite_expiration_ms).is_some() {
            self.set_attributes(topic, &[(ARRIVED_AT, &at.to_string())]);
        }
    }

    /// Sets attributes that clients cannot change. An empty value removes an attribute.
    pub(crate) fn set_attributes(&mut self, topic: &str, values: &[(&str, &str)]) {
        let mut config = self.topic_config(topic).cloned().unwrap_or_else(|| plain_config(topic, 1, READ));
        for (name, value) in values {
            set_attribute(&mut config.attributes, name, value);
        }
        let key = self.log.topic(topic);
        self.tables.topics.set(self.now.wall, config, key);
    }
}

fn parse_times(text: &str) -> Option<Times> {
    let (born, stored) = properties::get(text, TIMES)?.split_once(',')?;
    Some((Unix(born.parse().ok()?), Unix(stored.parse().ok()?)))
}
