//! Sends responses and requests on connections.

use skylark_core::ids::{Call, ConnId, RequestId};
use skylark_core::machine::LinkState;
use skylark_core::output::Output;
use skylark_core::wire::codes::request::{SEND_COMBINED, SEND_MESSAGE_V2};
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::Request;
use skylark_core::wire::sign;
use skylark_store::Store;

use crate::Broker;
use crate::HandlerResult;

impl<S: Store> Broker<S> {
    pub(crate) fn send_request(&mut self, conn: ConnId, request: &Request<'_>) -> RequestId {
        self.send_request_frame(conn, request, false)
    }

    /// Sends a one-way request.
    pub(crate) fn send_oneway(&mut self, conn: ConnId, request: &Request<'_>) {
        self.send_request_frame(conn, request, true);
    }

    pub(crate) fn send_request_frame(&mut self, conn: ConnId, request: &Request<'_>, oneway: bool) -> RequestId {
        let request_id = self.links.next_request_id();
        // Sign only requests to NameServers and the master. A client that received a signed request could replay it to
        // impersonate this broker.
        let to_namesrv = matches!(
            request,
            Request::RegisterBroker(_) | Request::UnregisterBroker { .. } | Request::Route { .. } | Request::Catalog(_)
        );
        let is_internal =
            to_namesrv || self.replication.master.as_ref().is_some_and(|master| master.state == LinkState::Up(conn));
        let frame = sign::request(request, request_id, oneway, self.config.auth.inner.as_ref().filter(|_| is_internal));
        self.out.push_back(Output::SendFrame { conn, frame });
        request_id
    }

    /// Sends the reply or refusal that a handler returned. Does nothing if the request is parked.
    pub(crate) fn finish(&mut self, call: Call, result: HandlerResult<S::LogSlice>) {
        let reply = match result {
            Ok(Some(reply)) => reply,
            Ok(None) => return,
            Err(refusal) => Reply::Refused(refusal),
        };
        self.queue_reply(call, reply);
    }

    #[inline]
    pub(crate) fn queue_reply(&mut self, call: Call, mut reply: Reply<S::LogSlice>) {
        if self.config.auth.tokens.is_enabled() {
            self.charge_subject_read(call.conn, &mut reply);
        }
        #[cfg(feature = "grpc")]
        self.on_response(call, &reply);
        if let Reply::Combined(combined) = &reply {
            // Alerts and dashboards watch the outcomes of sends, whether or not a client combines them.
            let send = Call { code: SEND_MESSAGE_V2, ..call };
            let code = |result: &Result<_, Refusal>| result.as_ref().map_or_else(|it| it.code, |_| combined.code);
            for results in combined.results.chunk_by(|a, b| code(a) == code(b)) {
                self.statistics.record_response(self.now.mono, send, code(&results[0]), results.len() as u64);
            }
        } else {
            let code = if call.code == SEND_COMBINED { SEND_MESSAGE_V2 } else { call.code };
            self.statistics.record_response(self.now.mono, Call { code, ..call }, reply.code(), 1);
        }
        self.out.push_back(Output::Reply { call, reply });
    }
}
