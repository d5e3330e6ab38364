//! Spaces out sends to a broker that has refused one for its quota.
//!
//! A broker refuses a send only after the upload, and the lane must then read and upload those records again. Each
//! refusal names the time at which the quota allows the next send, so two refusals give the quota's rate. The pacer
//! starts slightly below that rate and speeds up until the next refusal, in case the quota has been raised.

use alloc::sync::Arc;

use skylark_core::prelude::*;
use skylark_core::time::Instant;

use crate::config::Side;

/// The minimum interval between two increases of the rate, in ms. The nth increase is about n percent.
const STEP_MS: u64 = 1_000;
/// A pacer ends after this many increases without a refusal, or when it has been unused for this long, in ms.
const MAX_STEPS: u64 = 50;
const IDLE_MS: u64 = 10_000;
/// Until the rate is known, the pacer assumes that a send of this size has caused the first refusal.
const ASSUMED_BYTES: u64 = 4 << 20;
const MIN_READ_AHEAD_BYTES: usize = 64 << 10;

/// The size of one or more sends.
#[derive(Clone, Copy, Debug, Default)]
pub struct Load {
    pub count: u64,
    pub bytes: u64,
}

/// Paces the sends that share one quota.
#[derive(Debug)]
pub struct Pacer {
    side: Side,
    address: Arc<str>,
    /// The topic, if the quota applies to only one.
    topic: Option<String>,
    /// The earliest time for the next send.
    pub next_at: Instant,
    /// The rate, as a load and the time in microseconds that it takes.
    rate: (Load, u64),
    /// The start of the current measurement, and the load that the broker has accepted since then.
    measured_from: Option<Instant>,
    accepted: Load,
    is_refused: bool,
    /// The longest delay that the broker has asked for, in ms.
    max_delay_ms: u64,
    steps: u64,
    step_at: Instant,
}

impl Pacer {
    pub fn new((side, address): (Side, Arc<str>), topic: Option<String>, delay_ms: u64) -> Self {
        Self {
            side,
            address,
            topic,
            next_at: Instant(0),
            rate: (Load { count: 1, bytes: ASSUMED_BYTES }, delay_ms * 1_000),
            measured_from: None,
            accepted: Load::default(),
            is_refused: false,
            max_delay_ms: 0,
            steps: 0,
            step_at: Instant(0),
        }
    }

    pub fn applies_to(&self, (side, address): (Side, &str), topic: &str) -> bool {
        self.side == side && *self.address == *address && self.topic.as_ref().is_none_or(|own| own == topic)
    }

    pub const fn is_for_topic(&self) -> bool {
        self.topic.is_some()
    }

    pub fn has_ended(&self, now: Instant) -> bool {
        self.steps >= MAX_STEPS || now.ms_since(self.next_at) > IDLE_MS
    }

    /// Returns the bytes that the rate allows in a second. A refusal discards what a lane has read ahead.
    pub fn read_ahead_bytes(&self) -> usize {
        let bytes = self.rate.0.bytes.saturating_mul(1_000_000) / self.rate.1.max(1);
        usize::try_from(bytes).unwrap_or(usize::MAX).max(MIN_READ_AHEAD_BYTES)
    }

    /// Records that the broker has not stored `load`, and accepts sends again after `delay_ms`.
    pub fn on_refused(&mut self, now: Instant, delay_ms: u64, load: Load) {
        self.accepted.count = self.accepted.count.saturating_sub(load.count);
        self.accepted.bytes = self.accepted.bytes.saturating_sub(load.bytes);
        self.next_at = now.plus_ms(delay_ms);
        self.is_refused = true;
        self.steps = 0;
        self.max_delay_ms = self.max_delay_ms.max(delay_ms);
    }

    pub fn on_send(&mut self, now: Instant, load: Load) {
        if core::mem::take(&mut self.is_refused) {
            let from = self.measured_from.replace(self.next_at);
            let accepted = core::mem::take(&mut self.accepted);
            if let Some(from) = from.filter(|_| accepted.count > 0) {
                let span_us = self.next_at.0.saturating_sub(from.0);
                self.rate = (accepted, span_us + span_us / 8);
            }
            self.step_at = now.plus_ms(STEP_MS);
        } else if self.step_at <= now {
            self.steps += 1;
            self.step_at = now.plus_ms(STEP_MS);
            self.rate.1 -= self.rate.1 / 100 * self.steps.min(MAX_STEPS);
        }
        self.accepted = Load { count: self.accepted.count + load.count, bytes: self.accepted.bytes + load.bytes };
        // The quota limits either messages or bytes. The lower estimate at worst causes another refusal.
        let (unit, span_us) = self.rate;
        let by_count = span_us.saturating_mul(load.count) / unit.count.max(1);
        let by_bytes = span_us.saturating_mul(load.bytes) / unit.bytes.max(1);
        // A measurement that included idle time is too slow, so the broker's own delays limit the result.
        let max_us = span_us.min((4 * self.max_delay_ms + 5_000) * 1_000);
        self.next_at = Instant(now.0.saturating_add(by_count.min(by_bytes).min(max_us)));
    }
}
