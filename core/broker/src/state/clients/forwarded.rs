//! Requests that the broker has forwarded to clients or NameServers on a caller's behalf.

use skylark_core::ids::{Call, ConnId, RequestId};
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::body::pop::AssignmentQuery;
use skylark_core::wire::reply::SendResponse;

/// Maximum number of forwarded requests in flight.
pub const MAX_FORWARDED: usize = 1000;

/// An outstanding response to a forwarded request.
#[derive(Debug)]
pub struct PendingResponse {
    pub request_id: RequestId,
    pub conn: ConnId,
    /// The client that the request was forwarded to. Empty if it was forwarded to a NameServer.
    pub client_id: String,
}

/// A forwarded request that is waiting for one or more responses.
#[derive(Debug)]
pub struct ForwardedRequest {
    /// The request that caused the forwarding, to which the broker responds.
    pub call: Call,
    pub deadline: Instant,
    pub pending: Vec<PendingResponse>,
    /// The responses collected so far, by client id. `None` if the request has a single recipient, whose response is
    /// passed directly to the caller.
    pub responses: Option<Vec<(String, String)>>,
    /// Used only in request-reply messaging, when the broker forwards a consumer's reply to the requesting client.
    /// After that client accepts the reply, the broker sends this result to the consumer.
    pub send_result: Option<SendResponse>,
    /// A consumer's queue assignment query, which the broker can answer only when it has the topic's route. Set only if
    /// this request fetches that route from a NameServer.
    pub assignment: Option<AssignmentQuery>,
}
