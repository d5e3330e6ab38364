//! Selects the NameServer for a request, and fails over to the next one.
//!
//! Invariant: a request tries every NameServer once before it fails, even if other requests fail at the same time.

use skylark_core::time::Now;
use skylark_core::wire::request::Request;

use super::connections::Urgency;
use super::tokens::PROVIDER_TIMEOUT_MS;
use super::{Client, Purpose};

/// One attempt to send a request to a NameServer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    /// Index in `config.namesrvs` of the NameServer.
    index: usize,
    /// Number of NameServers that have already failed this request.
    failures: usize,
}

impl Client {
    /// Returns an attempt on the NameServer in use.
    pub(super) fn first_attempt(&self) -> Attempt {
        Attempt { index: self.namesrv, failures: 0 }
    }

    /// Fails over to the next NameServer. Returns `None` once the request has tried all NameServers.
    pub(super) fn next_attempt(&mut self, failed: Attempt) -> Option<Attempt> {
        let count = self.config.namesrvs.len();
        let next = Attempt { index: (failed.index + 1) % count, failures: failed.failures + 1 };
        if self.namesrv == failed.index {
            self.namesrv = next.index;
        }
        (next.failures < count).then_some(next)
    }

    /// Completes `purpose` like a one-way request once the connection to the NameServer is ready.
    pub(super) fn connect_namesrv(&mut self, now: Now, attempt: Attempt, purpose: Purpose) {
        // Each step has its own timeout, which names the cause.
        let timeout = self.config.connect_timeout + PROVIDER_TIMEOUT_MS + self.config.request_timeout;
        let address = &self.config.namesrvs[attempt.index];
        self.connections.submit(now.mono, &mut self.timers, address, None, true, timeout, Urgency::Now, purpose);
    }

    pub(super) fn request_namesrv(&mut self, now: Now, attempt: Attempt, request: &Request<'_>, purpose: Purpose) {
        let address = self.config.namesrvs[attempt.index].clone();
        // The first attempt gets half the time, so that a send can fail over from a silent NameServer before it times out.
        let has_fallback = attempt.failures == 0 && self.config.namesrvs.len() > 1;
        let timeout = self.config.request_timeout.div_ceil(if has_fallback { 2 } else { 1 });
        self.send_request(now, &address, request, timeout, Urgency::Now, purpose);
    }
}
