//! Connects the handlers of `skylark-grpc` to the engine, the ACL and the cluster.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use http::HeaderMap;
use skylark_broker::view::BrokerView;
use skylark_core::ids::Call;
use skylark_core::session::{Incoming, Session as FrameDecoder};
use skylark_core::time::Now;
use skylark_core::wire::body::{ClusterInfo, TopicRoute};
use skylark_core::wire::codes::Code as Remoting;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::{Delivery, Request};
use skylark_grpc::{ClientState, Host, Metadata, Method, Status};

use super::forward::{lookup_failed, unreachable};
use super::peer::{GrpcPeer, lock};
use super::session::GrpcSession;
use super::{FileBroker, LogSlice};
use crate::server::forward::directory::FRESH_ROUTE_TTL;
use crate::server::session::NotAccepted;
use crate::server::traits::{Admission, Machine as _};

/// The host of one call.
pub(super) struct CallHost<'a> {
    /// The call's connection, or `None` while the session answers a request of the broker.
    peer: Option<&'a GrpcPeer>,
    session: &'a GrpcSession,
    headers: &'a HeaderMap,
    metadata: &'a Metadata,
    receive: Mutex<Receive>,
}

/// The state of the call's long poll.
#[derive(Clone, Copy)]
enum Receive {
    NotSubmitted,
    Submitted(Call),
    Canceled,
}

impl<'a> CallHost<'a> {
    pub(super) fn new(
        peer: Option<&'a GrpcPeer>,
        session: &'a GrpcSession,
        headers: &'a HeaderMap,
        metadata: &'a Metadata,
    ) -> Self {
        Self { peer, session, headers, metadata, receive: Mutex::new(Receive::NotSubmitted) }
    }

    /// Makes the broker answer the call's long poll at once, even if the handler submits it later.
    pub(super) fn cancel_receive(&self) {
        let previous = std::mem::replace(&mut *lock(&self.receive), Receive::Canceled);
        if let Receive::Submitted(call) = previous {
            self.input(|broker, _| {
                broker.cancel_receive(call);
                Admission::Accepted
            });
        }
    }

    fn input(&self, input: impl FnOnce(&mut FileBroker, Now) -> Admission) {
        // A closed session needs no cleanup, and only appends meet backpressure.
        _ = self.session.link.input(input);
        self.drain();
    }

    /// Makes the connection drain the engine after its other calls have run, so that they share a log write.
    fn drain(&self) {
        match self.peer {
            Some(peer) => peer.needs_drain.store(true, Ordering::Relaxed),
            None => self.session.link.engine.with_machine(|_, _| ()),
        }
    }

    fn on_receive_submitted(&self, call: Call) {
        let previous = std::mem::replace(&mut *lock(&self.receive), Receive::Submitted(call));
        if let Receive::Canceled = previous {
            self.cancel_receive();
        }
    }
}

impl Host for CallHost<'_> {
    type Slice = LogSlice;

    fn now(&self) -> Now {
        self.session.broker.engine.clock().now()
    }

    fn metadata(&self) -> &Metadata {
        self.metadata
    }

    fn permit(&self, request: &Request<'_>) -> Result<(), Refusal> {
        let acl = &self.session.broker.acl;
        let Some(access) = acl.is_enabled().then(|| acl.access()).flatten() else { return Ok(()) };
        // The forwarded addresses are not authenticated, so the policies must allow the peer's own address too.
        let mut addresses = std::iter::once(self.session.key.1).chain(self.metadata.forwarded_for.iter().copied());
        addresses.try_for_each(|address| access.permit(&self.session.principal, address.to_canonical(), request))
    }

    async fn call(&self, request: Request<'_>) -> Reply<LogSlice> {
        if let Err(refusal) = self.permit(&request) {
            return Reply::Refused(refusal);
        }
        let response = self.session.link.submit(&request, || async { self.drain() }).await;
        if let (Ok((call, _)), Request::Delivery(Delivery::Receive { .. })) = (&response, &request) {
            self.on_receive_submitted(*call);
        }
        let response = match response {
            Ok((_, response)) => response.await.map_err(|_| NotAccepted::Closed),
            Err(error) => Err(error),
        };
        let (code, remark) = match response {
            Ok(reply) => return reply,
            Err(NotAccepted::Busy) => {
                (Remoting::SYSTEM_BUSY, "the broker cannot accept the request at the moment; retry later")
            }
            Err(_) => (
                Remoting::SERVICE_NOT_AVAILABLE,
                "the broker has closed the client's session, usually because it is shutting down; retry the call",
            ),
        };
        Reply::Refused(Refusal::new(code, remark))
    }

    fn notify(&self, request: Request<'_>) {
        let call = Call { oneway: true, ..self.session.link.new_call(&request) };
        self.input(|broker, now| broker.handle_request(now, call, request));
    }

    fn respond(&self, mut frame: Vec<u8>) {
        let conn = self.session.link.conn;
        let mut decoder = FrameDecoder::new(conn);
        if decoder.split(&mut frame).is_ok()
            && let Some(Incoming::Response(id, response)) = decoder.get(0, &frame)
        {
            self.input(|broker, now| {
                broker.handle_response(now, conn, id, &response);
                Admission::Accepted
            });
        }
    }

    fn view<R>(&self, read: impl FnOnce(&dyn BrokerView) -> R) -> R {
        self.session.broker.engine.read(|broker| read(broker))
    }

    fn client<R>(&self, update: impl FnOnce(&mut ClientState) -> R) -> R {
        update(&mut lock(&self.session.client))
    }

    async fn route(&self, topic: &str) -> Result<Option<Arc<TopicRoute>>, Status> {
        Box::pin(self.session.broker.forwarder.directory.route(topic)).await.map_err(lookup_failed)
    }

    async fn cluster(&self) -> Result<Arc<ClusterInfo>, Status> {
        Box::pin(self.session.broker.forwarder.directory.cluster(FRESH_ROUTE_TTL)).await.map_err(lookup_failed)
    }

    async fn absent_brokers(&self) -> Vec<String> {
        Box::pin(self.session.broker.forwarder.directory.absent_brokers()).await
    }

    fn is_raft_node(&self) -> bool {
        self.session.broker.engine.read(|broker| broker.config().raft.enabled)
    }

    fn create_topic(&self, name: &str) -> Result<(), Refusal> {
        self.session.broker.engine.with_machine(|broker, now| broker.auto_create_topic(now, name))
    }

    async fn forward(&self, address: &str, method: Method, message: Bytes) -> Result<Bytes, Status> {
        let peer = self.peer.ok_or_else(|| unreachable(address, "the client has no connection"))?;
        Box::pin(peer.upstreams.unary(address, method, self.headers, message)).await
    }
}
