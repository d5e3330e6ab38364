//! Encodes and tracks the requests of the client's `raw` module.

use skylark_core::ids::{LinkId, RequestId};
use skylark_core::time::Instant;
use skylark_core::wire::request::Request;
use skylark_core::wire::sign;

use super::{Connections, Urgency};
use crate::Purpose;
use crate::raw::RawBody;
use crate::timers::Timers;

impl Connections {
    /// Like [`Self::send_request`]. The caller has its own backoff, so the request ignores the client's.
    #[expect(clippy::too_many_arguments, reason = "the arguments mirror those of `send_request`")]
    pub(crate) fn send_raw(
        &mut self,
        now: Instant,
        timers: &mut Timers,
        address: &str,
        request: &Request<'_>,
        (body_len, write_body): RawBody<'_>,
        timeout_ms: u64,
        tag: u64,
    ) {
        self.is_raw = true;
        self.next_request = self.next_request % i32::MAX + 1;
        let id = RequestId(self.next_request);
        match self.dial(now, timers, address, Urgency::Now) {
            Ok(address) => {
                let frame = sign::request_with_body(request, id, self.credentials.as_ref(), body_len, write_body);
                self.enqueue(now, timers, address, (id, frame), false, timeout_ms, Purpose::Raw(tag));
            }
            Err(error) => self.raw_failures.push_back((tag, error)),
        }
    }

    pub(crate) fn dial_target(&self, dial: LinkId) -> Option<&str> {
        self.dials.get(&dial).map(|address| &**address)
    }

    pub(crate) fn is_raw_request(&self, id: RequestId) -> bool {
        self.requests.get(&id).is_some_and(|pending| matches!(pending.purpose, Purpose::Raw(_)))
    }
}
