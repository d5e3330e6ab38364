//! Passes a request on to a client or a NameServer. `admin::connections` handles the response.

use skylark_core::ids::{Call, ConnId};
use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::body::pop::AssignmentQuery;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::{Refusal, SendResponse};
use skylark_core::wire::request::Request;
use skylark_store::Store;

use super::forwarded::{ForwardedRequest, MAX_FORWARDED, PendingResponse};
use crate::state::namesrv_links::NamesrvLink;
use crate::{Broker, HandlerResult};

/// Timeout for a request that is forwarded to a single client.
pub(crate) const FORWARD_TIMEOUT_MS: u64 = 10_000;
/// Timeout for a consumer offset query to clients, or a route query to a NameServer.
pub(crate) const QUERY_TIMEOUT_MS: u64 = 5_000;

impl<S: Store> Broker<S> {
    /// Requests a topic's route from a NameServer in order to compute a queue assignment.
    pub(crate) fn request_assignment_route(
        &mut self,
        now: Now,
        call: Call,
        query: AssignmentQuery,
    ) -> HandlerResult<S::LogSlice> {
        self.check_forward_limit()?;
        let Some(conn) = self.linked_namesrv() else {
            return Err(Refusal::new(Code::SYSTEM_BUSY, "the broker is not connected to a NameServer; retry later"));
        };
        let request = Request::Route { topic: &query.topic, standard_json: true, zone: None };
        let request_id = self.send_request(conn, &request);
        let pending = alloc::vec![PendingResponse { request_id, conn, client_id: String::new() }];
        let deadline = now.mono.plus_ms(QUERY_TIMEOUT_MS);
        self.clients.forwarded.push(ForwardedRequest {
            call,
            deadline,
            pending,
            responses: None,
            send_result: None,
            assignment: Some(query),
        });
        Ok(None)
    }

    /// Forwards a request to a client and relays the client's response to the original requester.
    ///
    /// `send_result` is set only when forwarding the reply of a request-reply exchange. If the client accepts that
    /// reply, the requester receives `send_result` instead of the client's response.
    pub(crate) fn forward_to_client(
        &mut self,
        now: Now,
        call: Call,
        (conn, client): (ConnId, &str),
        request: &Request<'_>,
        send_result: Option<SendResponse>,
    ) {
        let request_id = self.send_request(conn, request);
        let pending = alloc::vec![PendingResponse { request_id, conn, client_id: client.to_owned() }];
        self.clients.forwarded.push(ForwardedRequest {
            call,
            deadline: now.mono.plus_ms(FORWARD_TIMEOUT_MS),
            pending,
            responses: None,
            send_result,
            assignment: None,
        });
    }

    pub(crate) fn check_forward_limit(&self) -> Result<(), Refusal> {
        if self.clients.forwarded.len() < MAX_FORWARDED {
            return Ok(());
        }
        let reason = format!(
            "cannot forward the request to the client: too many earlier requests are still waiting for a response (limit {MAX_FORWARDED}); retry later"
        );
        Err(Refusal::new(Code::SYSTEM_BUSY, reason))
    }

    /// Returns the connection to the first connected NameServer.
    pub(crate) fn linked_namesrv(&self) -> Option<ConnId> {
        self.links.namesrvs.iter().find_map(NamesrvLink::conn)
    }
}
