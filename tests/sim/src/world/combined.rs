//! Checks each send of a combined request, and each of its results, as if it were a request of its own.

use skylark_core::ids::Call;
use skylark_core::wire::combined::{self, CombinedResponse};
use skylark_core::wire::request::{Attempt, Request};

use super::World;
use crate::oracle::ObservedRequest;

impl World {
    /// Records the attempts of a request when it first arrives, because a broker can store some of them and then block.
    pub(super) fn observe_combined_request(&mut self, node: usize, call: &Call, body: &[u8]) {
        if self.combined_requests.insert(call.conn, call.opaque) == Some(call.opaque) {
            return self.cover("combined request blocked");
        }
        let Some(broker) = self.logical_broker(node).filter(|_| !self.has_edges()) else { return };
        for send in combined::sends(body).flatten() {
            let is_raft_retry = send.attempt == Some(Attempt::Repeated) && self.plan.cluster.members > 0;
            self.coverage.hit_if(is_raft_retry, "combined retry to a Raft group");
            if let Some(observed) = ObservedRequest::of(&Request::Send(send)) {
                self.oracle.on_observed_request(self.time, broker, call, observed);
            }
        }
    }

    pub(super) fn check_combined_reply<L>(&mut self, node: usize, call: &Call, response: &CombinedResponse) {
        let stored = response.results.iter().flatten().count();
        self.coverage.hit_if((1..response.results.len()).contains(&stored), "combined request partly refused");
        for reply in response.replies::<L>() {
            self.observe_reply(node, call, &reply);
            self.check_replicated(node, &reply);
        }
    }
}
