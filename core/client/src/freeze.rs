//! Notices that the process was frozen, as a serverless function is between calls.
//!
//! A server or a NAT may have dropped the idle connections without notice, and a send would spend its whole timeout on one.

use skylark_core::time::{Instant, Now};

use super::Client;

/// The shortest pause that counts as a freeze, in ms. A hidden browser tab runs its timers once a minute.
const FREEZE_MS: u64 = 90_000;

#[derive(Debug)]
pub(super) struct Activity {
    pub(super) last: Now,
    /// The end of a freeze, until the next send.
    thawed_at: Option<Instant>,
}

impl Activity {
    pub(super) const fn new(now: Now) -> Self {
        Self { last: now, thawed_at: None }
    }

    /// Records that the process runs. The monotonic clock of a suspended machine may stand still.
    pub(super) fn record(&mut self, now: Now) {
        let last = core::mem::replace(&mut self.last, now);
        if now.mono.ms_since(last.mono) >= FREEZE_MS || now.wall - last.wall >= FREEZE_MS as i64 {
            self.thawed_at = Some(now.mono);
        }
    }
}

impl Client {
    /// Closes the connections that have been silent since a freeze. A consumer keeps them, because they hold its leases.
    pub(super) fn reconnect_after_freeze(&mut self, now: Now) {
        self.activity.record(now);
        let Some(thawed_at) = self.activity.thawed_at.take() else { return };
        if self.consumers.is_empty() && self.producers.is_idle() {
            while let Some(address) = self.connections.disconnect_silent(thawed_at) {
                self.on_connection_lost(now, &address);
            }
            self.process_pending(now);
        }
    }
}
