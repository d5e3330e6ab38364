//! Counts a connection's requests that have no response yet, to bound the memory of their parked responses.

use std::collections::VecDeque;

use skylark_core::ids::Call;
use skylark_core::wire::codes::request::SEND_COMBINED;
use skylark_core::wire::combined;
use skylark_core::wire::request::{ProducerRequest, Request};

/// Reading pauses while the requests in flight have at least this weight.
const MAX_WEIGHT: usize = 16_384;
/// With less in flight, a client's requests arrive together, and a flush on another thread only adds two wakeups.
const DEEP_WEIGHT: usize = 512;

#[derive(Debug, Default)]
pub(super) struct InFlight {
    weight: usize,
    /// The ID and the weight of each combined request, oldest first.
    combined: VecDeque<(i32, usize)>,
}

impl InFlight {
    /// Returns 1, or the number of sends in a combined request.
    pub(super) fn weight(request: &Request<'_>) -> usize {
        if let Request::Producer(ProducerRequest::Combined { sends }) = request {
            combined::count(sends.0).max(1)
        } else {
            1
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.weight >= MAX_WEIGHT
    }

    /// Returns whether the client probably sends more while the log is flushed.
    pub(super) fn is_deep(&self) -> bool {
        self.weight >= DEEP_WEIGHT
    }

    pub(super) fn on_request(&mut self, call: &Call, weight: usize) {
        if !call.oneway {
            self.weight += weight;
            self.combined.extend((call.code == SEND_COMBINED).then_some((call.opaque, weight)));
        }
    }

    pub(super) fn on_response(&mut self, call: &Call) {
        let at = (call.code == SEND_COMBINED).then(|| self.combined.iter().position(|(id, _)| *id == call.opaque));
        let weight = at.flatten().and_then(|at| self.combined.remove(at)).map_or(1, |(_, weight)| weight);
        self.weight = self.weight.saturating_sub(weight);
    }
}

#[cfg(test)]
mod tests {
    use skylark_core::ids::ConnId;

    use super::*;

    #[test]
    fn each_send_of_a_combined_request_counts() {
        let call = |id| Call { code: SEND_COMBINED, ..Call::new(ConnId(1), id) };
        let mut in_flight = InFlight::default();
        assert!(!in_flight.is_deep());
        (0..16).for_each(|id| in_flight.on_request(&call(id), 1024));
        assert!(in_flight.is_deep() && in_flight.is_full());
        in_flight.on_response(&call(7));
        assert_eq!((in_flight.is_full(), in_flight.weight), (false, 15 * 1024));
    }
}
