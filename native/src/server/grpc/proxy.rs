//! Passes whole calls to a broker, for the servers that cannot serve them: a NameServer without a broker in its process,
//! a slave, a Raft follower, and a broker other than the one that the call names.
//!
//! Invariant: the destination is a master that a NameServer lists.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use h2::{RecvStream, SendStream};
use http::{HeaderMap, Response};
use skylark_broker::view::BrokerView as _;
use skylark_core::record::MAX_BODY;
use skylark_core::wire::body::BrokerData;
use skylark_grpc::{Code, GrpcCode, GrpcError, Method, Status, named_broker};

use super::GrpcBroker;
use super::forward::{lookup_failed, send_and_wait, send_message, unreachable};
use super::peer::{GrpcPeer, lock};
use super::stream::{ReadError, Reader, Stream, Writer};
use crate::server::acl::SharedAcl;
use crate::server::forward::Forwarder;
use crate::server::forward::directory::FRESH_ROUTE_TTL;

/// The state that the gRPC connections of a standalone NameServer share.
pub(crate) struct GrpcNamesrv {
    pub(crate) forwarder: Arc<Forwarder>,
    pub(crate) acl: Arc<SharedAcl>,
    /// The name of the broker to which the NameServer passes messages.
    pub(crate) message_broker: Mutex<Option<String>>,
}

impl GrpcNamesrv {
    /// Returns the addresses of the brokers that can serve a call, in the order in which to try them.
    async fn destinations(
        &self,
        peer: &GrpcPeer,
        stream: &Stream,
        request: Option<&Bytes>,
    ) -> Result<Vec<String>, Status> {
        use Method::{
            AckMessage, ChangeInvisibleDuration, ForwardMessageToDeadLetterQueue, ReceiveMessage, SendMessage,
        };
        let method = stream.method;
        self.forwarder.check_tls().map_err(|reason| Status::new(Code::IllegalAccessPoint, reason))?;
        let brokers = self.forwarder.brokers(FRESH_ROUTE_TTL).await.map_err(lookup_failed)?;
        if let SendMessage | ReceiveMessage | AckMessage | ChangeInvisibleDuration | ForwardMessageToDeadLetterQueue =
            method
        {
            let name = request.and_then(|request| named_broker(method, request.clone()));
            let named = masters(&brokers, |other| name.as_deref() == Some(other));
            return if named.is_empty() { self.message_destination(&brokers) } else { Ok(named) };
        }
        let mut addresses = masters(&brokers, |_| true);
        // A client stays with the broker that has its session, and does not wait again for one that has stalled.
        addresses.sort_by_cached_key(|address| !peer.upstreams.is_connected(address, &stream.headers));
        Ok(addresses)
    }

    /// Returns the master for a call that sends or receives messages. Some clients are routed to their configured endpoint
    /// while the cluster has one broker name. That broker remains the destination when the cluster grows, because those
    /// clients still have their routes.
    fn message_destination(&self, brokers: &[BrokerData]) -> Result<Vec<String>, Status> {
        let mut name = lock(&self.message_broker);
        if let [only] = brokers {
            *name = Some(only.name.clone());
        } else if name.is_none() && !brokers.is_empty() {
            let message = "a NameServer does not store messages; make this call to a broker from the topic's route";
            return Err(Status::new(Code::IllegalAccessPoint, message));
        }
        Ok(masters(brokers, |other| name.as_deref() == Some(other)))
    }

    pub(super) async fn pass(&self, peer: &GrpcPeer, stream: &mut Stream) {
        // The broker enforces its own limit, which the NameServer does not know.
        let has_destination =
            stream.method != Method::SendMessage || self.destinations(peer, stream, None).await.is_ok();
        let max_len = stream.method.max_request_bytes(if has_destination { MAX_BODY } else { 0 });
        let Ok(request) = stream.read_request(max_len).await else { return };
        let destinations = self.destinations(peer, stream, request.as_ref()).await;
        pass(peer, stream, destinations, request, max_len).await;
    }
}

/// Returns the servers to which a broker must pass a call, or `None` if it serves the call itself. A slave or a follower
/// passes every call on, so that clients with an old route keep working.
pub(super) async fn broker_destinations(
    broker: &GrpcBroker,
    method: Method,
    request: Option<&Bytes>,
) -> Option<Result<Vec<String>, Status>> {
    let named = request.and_then(|request| named_broker(method, request.clone()));
    let (is_master, is_named) =
        broker.engine.read(|broker| (broker.is_master(), named.as_deref().is_none_or(|name| name == broker.name())));
    if is_master && is_named {
        return None;
    }
    let name = broker.engine.read(|broker| broker.name().to_owned());
    let is_query = matches!(method, Method::QueryRoute | Method::QueryAssignment);
    let addresses =
        Box::pin(broker.forwarder.directory.cluster(FRESH_ROUTE_TTL)).await.map_err(lookup_failed).map(|cluster| {
            let mut addresses = masters(&cluster.brokers, |other| named.as_deref() == Some(other));
            if addresses.is_empty() && !is_master {
                addresses = masters(&cluster.brokers, |other| other == name);
                addresses.extend(masters(&cluster.brokers, |other| is_query && other != name));
            }
            addresses
        });
    (!is_master || addresses.as_ref().is_ok_and(|addresses| !addresses.is_empty())).then_some(addresses)
}

pub(super) fn no_master() -> Status {
    Status::new(Code::HaNotAvailable, "no master or Raft leader is registered for this call; retry later")
}

pub(super) fn masters(brokers: &[BrokerData], is_wanted: impl Fn(&str) -> bool) -> Vec<String> {
    brokers.iter().filter(|broker| is_wanted(&broker.name)).filter_map(BrokerData::master).map(String::from).collect()
}

/// The reason that a call could not be passed on completely.
enum ProxyFailure {
    Request(ReadError),
    /// No broker has responded. Holds the request, if it has been read.
    NoResponse(Status, Bytes),
    Interrupted(String),
}

/// Passes a call to the first of `addresses` that responds. Dropping the upstream call resets it, so the broker sees
/// a cancellation as it would from the client.
pub(super) async fn pass(
    peer: &GrpcPeer,
    stream: &mut Stream,
    addresses: Result<Vec<String>, Status>,
    message: Option<Bytes>,
    max_len: usize,
) {
    let Stream { method, headers, reader, writer, .. } = stream;
    let method = *method;
    let call = async {
        let start = start(peer, addresses, method, headers, message.as_ref());
        let (response, request) = tokio::select! {
            started = start => started.map_err(|status| ProxyFailure::NoResponse(status, message.clone().unwrap_or_default()))?,
            () = writer.reset() => return Err(ProxyFailure::Request(ReadError::Reset)),
        };
        tokio::select! {
            result = copy_response(response, writer) => result,
            Err(error) = copy_requests(reader, request, max_len), if message.is_none() => Err(ProxyFailure::Request(error)),
        }
    };
    let result = tokio::select! {
        result = call => result,
        () = peer.closing() => Err(ProxyFailure::Interrupted("the server is shutting down".into())),
    };
    let unavailable = |message| Err(GrpcError::new(GrpcCode::Unavailable, message));
    match result {
        Ok(()) => {}
        Err(ProxyFailure::Request(error)) => writer.refuse(method, error),
        Err(ProxyFailure::NoResponse(status, _)) if method == Method::Telemetry => {
            writer.finish(unavailable(status.message));
        }
        Err(ProxyFailure::NoResponse(status, request)) => writer.respond(Ok(method.failure_for(request, status))),
        Err(ProxyFailure::Interrupted(cause)) => {
            writer.finish(unavailable(format!("the forwarded call was interrupted: {cause}; retry")));
        }
    }
}

/// Starts the call at each address in turn, until a broker sends response headers.
async fn start(
    peer: &GrpcPeer,
    addresses: Result<Vec<String>, Status>,
    method: Method,
    headers: &HeaderMap,
    message: Option<&Bytes>,
) -> Result<(Response<RecvStream>, SendStream<Bytes>), Status> {
    let mut error = no_master();
    for address in addresses? {
        let attempt = async {
            let (response, mut request) = peer.upstreams.open(&address, method, headers).await?;
            if let Some(message) = message {
                // If the broker has already refused the call, its response has the reason.
                let _ = send_message(&mut request, message.clone(), true);
            }
            Ok((response.await.map_err(|error| unreachable(&address, error))?, request))
        };
        match attempt.await {
            Ok(started) => return Ok(started),
            Err(status) => error = status,
        }
    }
    Err(error)
}

/// Copies the messages of a Telemetry request, no faster than the broker reads them.
async fn copy_requests(reader: &mut Reader, mut request: SendStream<Bytes>, max_len: usize) -> Result<(), ReadError> {
    while let Some(message) = reader.next(max_len).await? {
        if send_and_wait(&mut request, message).await.is_err() {
            return Ok(());
        }
    }
    let _ = request.send_data(Bytes::new(), true);
    Ok(())
}

/// Copies a response, no faster than the client reads it.
async fn copy_response(response: Response<RecvStream>, writer: &mut Writer) -> Result<(), ProxyFailure> {
    let (head, mut body) = response.into_parts();
    let interrupted = |error: h2::Error| ProxyFailure::Interrupted(error.to_string());
    let reset = ProxyFailure::Request(ReadError::Reset);
    let mut trailers = head.headers;
    if !trailers.contains_key("grpc-status") {
        writer.start();
        loop {
            let data = tokio::select! {
                data = body.data() => data.transpose().map_err(interrupted)?,
                () = writer.reset() => return Err(reset),
            };
            let Some(data) = data else { break };
            let len = data.len();
            if writer.send(data).is_err() || writer.flushed().await.is_err() {
                return Err(reset);
            }
            body.flow_control().release_capacity(len).map_err(interrupted)?;
        }
        let received = body.trailers().await.map_err(interrupted)?;
        trailers = received.ok_or_else(|| ProxyFailure::Interrupted("the broker sent no gRPC status".into()))?;
    }
    writer.finish_with(trailers);
    Ok(())
}
