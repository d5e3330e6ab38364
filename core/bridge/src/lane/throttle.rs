//! Keeps a lane at the rate of a broker's quota.
//!
//! A refused pull or search request is repeated after the delay that the broker names, and the lane keeps everything
//! else. A refused send restarts the lane, so a [`Pacer`] makes such refusals rare.

use skylark_core::time::Instant;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::response::Response;

use super::{Lane, Phase};
use crate::cluster::server_of;
use crate::context::Context;
use crate::pacer::{Load, Pacer};

/// Lanes that share a quota add a random delay of up to this many ms, so that none is always first.
const SPREAD_MS: u64 = 20;

impl Lane {
    /// Records a refusal for a quota, and returns the time of the next attempt.
    pub(super) fn throttle(&mut self, now: Instant, delay_ms: u64) -> Instant {
        self.is_throttled = true;
        self.fault = None;
        now.plus_ms(delay_ms + self.backoff.jitter(2 * SPREAD_MS) - SPREAD_MS)
    }

    /// Sends the request that the phase waits for again.
    pub(super) fn repeat_request(&mut self, cx: &mut Context) {
        self.awaited = None;
        match core::mem::replace(&mut self.phase, Phase::Copying) {
            Phase::Placing(step) => self.take_step(cx, step),
            Phase::Searching(search) => self.repeat_search_request(cx, search),
            Phase::SearchingByKey(search) => self.repeat_key_search_request(cx, search),
            Phase::Watching => {
                self.awaited = self.long_poll(cx, self.progress.end, (1, 1));
                self.phase = Phase::Watching;
            }
            Phase::Copying => self.repeat_dead_letter(cx),
            Phase::Flooring(step) => self.take_floor_step(cx, step),
            Phase::Relocating(search) => self.probe(cx, search),
            Phase::Opening | Phase::Loading(_) | Phase::Waiting(_) | Phase::Retired => self.restart(Instant(0)),
        }
    }

    pub(super) fn is_paced_by(&self, pacer: &Pacer) -> bool {
        let side = self.queue.side.other();
        let topic = &self.names.mapping.destination.topic;
        self.destination.as_ref().is_some_and(|address| pacer.applies_to((side, server_of(address)), topic))
    }

    pub(super) fn pacers<'a>(&'a self, cx: &'a Context) -> impl Iterator<Item = &'a Pacer> {
        cx.pacers.iter().filter(|pacer| self.is_paced_by(pacer))
    }

    /// Starts over after the destination has refused a send for its quota. `load` includes the later sends in flight.
    pub(super) fn on_send_throttled(&mut self, cx: &mut Context, response: &Response<'_>, delay_ms: u64, load: Load) {
        let is_for_topic = response.reason() == Some(Reason::TopicQuota);
        let is_match = |pacer: &Pacer| self.is_paced_by(pacer) && pacer.is_for_topic() == is_for_topic;
        if let Some(address) = self.destination.clone().filter(|_| !cx.pacers.iter().any(is_match)) {
            let topic = is_for_topic.then(|| self.names.mapping.destination.topic.clone());
            cx.pacers.push(Pacer::new((self.queue.side.other(), server_of(&address).into()), topic, delay_ms));
        }
        if let Some(pacer) = cx.pacers.iter_mut().find(|pacer| is_match(pacer)) {
            pacer.on_refused(cx.now.mono, delay_ms, load);
        }
        cx.windows[self.queue.side as usize].shrink(load.bytes as usize);
        let retry_at = self.throttle(cx.now.mono, delay_ms);
        self.restart(retry_at);
    }
}
