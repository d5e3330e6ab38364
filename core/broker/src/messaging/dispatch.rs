//! Wakes suspended consumer requests and acknowledges sends when more of the log has been written, flushed, replicated
//! or committed.

use crate::Broker;
use crate::state::log::{AckOutcome, Dispatched, Watermark};
use crate::state::source::Source;
use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::codes::Code;
use skylark_core::wire::codes::request::OPEN_LANE;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_store::Store;

impl<S: Store> Broker<S> {
    /// Wakes the pulls and pops that wait for messages that have just become readable. Then responds to each send that
    /// has reached the required durability or has timed out.
    pub(crate) fn dispatch_and_ack(&mut self, now: Now) {
        self.drive_semi_sync(now.mono);
        let mut pulls = Vec::new();
        let mut pops = Vec::new();
        while let Some(Dispatched { topic, queue_id, tags, at, stored, light }) = self.log.next_dispatched() {
            let is_replicated = self.is_slave() || at < self.history.own_from;
            self.history.record_message(topic, now.wall, is_replicated.then_some(stored));
            self.deferred.on_message(topic);
            self.parked.pulls.on_message(
                now.mono,
                &Source::Queue(topic, queue_id),
                tags,
                self.config.fan_out_rate,
                &mut pulls,
            );
            self.expiry.log_time = stored;
            for key in light.into_iter().flatten() {
                let source = Source::Light(self.log.light_name(key).into());
                self.parked.pulls.on_message(now.mono, &source, tags, self.config.fan_out_rate, &mut pulls);
                self.on_light_message(key);
            }
            if self.parked.pops.len() > 0 {
                pops.append(&mut self.parked.pops.take_matching((topic, queue_id), None, Some(tags)));
            }
        }
        self.record_deliveries();
        self.wake_pulls(now, pulls);
        self.wake_pops(now, pops);
        self.serve_lite_pops(now);
        while let Some((mut ack, outcome)) = self.log.next_ack(now.mono) {
            let (code, sends) = ack.reply.send_status().map_or((None, 0), |(code, sends)| (Some(code), sends));
            if sends > 0 && outcome != AckOutcome::Unknown {
                self.statistics.send_latency.add(now.mono.0.saturating_sub(ack.started_at.0), sends as u32);
            }
            self.statistics.failed += if outcome == AckOutcome::Reached { 0 } else { sends as u64 };
            match (outcome, code) {
                (AckOutcome::Reached, _) => {}
                // The message is stored, so the send result is still returned. Its code tells the producer whether the
                // flush or the replication timed out (DUR-3).
                (AckOutcome::TimedOut(Watermark::Flushed), Some(code)) => *code = Code::FLUSH_DISK_TIMEOUT,
                (AckOutcome::TimedOut(_), Some(code)) => *code = Code::FLUSH_SLAVE_TIMEOUT,
                (AckOutcome::TimedOut(Watermark::Flushed), _) => {
                    let reason =
                        "the message is stored but was not flushed within syncFlushTimeout; check the broker's disk";
                    ack.reply = Reply::Refused(Refusal::new(Code::FLUSH_DISK_TIMEOUT, reason));
                }
                // Do not return a timeout code: clients take such a code to mean that the message is stored, but a new
                // leader may still truncate the write.
                (AckOutcome::TimedOut(Watermark::Committed), _) => {
                    let reason = "the write is not yet committed by the Raft group and may be lost; retry the request";
                    ack.reply = Reply::Refused(Refusal::new(Code::SYSTEM_ERROR, reason));
                }
                (AckOutcome::TimedOut(_), _) => {
                    let reason = "the message is stored but was not replicated within slaveTimeout; check the slaves";
                    ack.reply = Reply::Refused(Refusal::new(Code::FLUSH_SLAVE_TIMEOUT, reason));
                }
                (AckOutcome::Unknown, _) => {
                    // Do not return `SERVICE_NOT_AVAILABLE`: clients take that code to mean that nothing was stored.
                    let reason = if cfg!(feature = "raft") && !self.log.has_failed() {
                        "the Raft leader changed before the write was committed, so it may be lost; retry the request"
                    } else {
                        "the store failed before this message was durable, so it may be lost; send it to another broker"
                    };
                    ack.reply = Reply::Refused(Refusal::new(Code::SYSTEM_ERROR, reason));
                }
            }
            if ack.call.code == OPEN_LANE {
                self.finish_open(ack.call, &ack.reply);
                continue;
            }
            self.queue_reply(ack.call, ack.reply);
            if cfg!(feature = "raft") && sends == 0 {
                // A user may have disabled or deleted their own account.
                self.close_if_revoked(ack.call.conn);
            }
        }
    }
}
