//! Serves the `/topics` paths. The handlers are in the `skylark-http` crate, and this module adds the connection and the
//! rest of the cluster: redirects, front doors, and requests to other brokers.

mod forward;
pub(super) mod gate;
mod host;
mod merge;
mod remote;
mod route_watch;
mod upstream;
mod workers;

use std::sync::Arc;

use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::{Method, Request};
use skylark_core::auth::Principal;
use skylark_core::wire::body::TopicRoute;
use skylark_core::wire::body::placement::{decode_remark, decode_route};
use skylark_core::wire::reply::Reply;
pub(crate) use skylark_http::Changes;
use skylark_http::params::{self, ApiRequest, Operation, Target};
use skylark_http::placement::{self, Access};
use skylark_http::{ApiError, Caller, Shared, cors, upload};
use skylark_namesrv::NameServer;
use skylark_tools::net::CLOSE_TIMEOUT;

pub(super) use self::forward::IdleUpstream;
use self::gate::Gate;
use self::host::{Host, Upload};
use super::HttpRouter;
use super::peer::Peer;
use super::request::RequestHead;
use super::response::{Body, ConnectionExt as _, Response};
use crate::server::FileBroker;
use crate::server::engine::Engine;
use crate::server::forward::Forwarder;
use crate::server::forward::directory::{DEFAULT_TOPIC, Directory, route_request};
use crate::server::session::Session;

pub(super) type BrokerSession = skylark_http::Session<Host>;

const GATEWAY_REFUSAL: &str =
    "a gateway does not send or stream messages over HTTP; use the port of a Skylark broker or NameServer";

pub(super) fn is_topics_path(path: &str) -> bool {
    path.starts_with("/topics/")
}

/// The server behind a listener's `/topics` paths.
#[derive(Clone, Default)]
pub(crate) enum Topics {
    /// A port that has no access to messages, such as a gateway's.
    #[default]
    None,
    /// A NameServer, which redirects each request to a broker.
    Namesrv(Arc<Engine<NameServer>>),
    Broker(Arc<BrokerTopics>),
    FrontDoor(Arc<Forwarder>),
}

impl Topics {
    pub(super) async fn respond(
        &self,
        router: &HttpRouter,
        peer: &Arc<Peer>,
        head: &RequestHead,
        request: Request<Incoming>,
    ) -> Response {
        if let Err(message) = router.check_origin(head, peer.addrs().local) {
            return error_response(ApiError::forbidden(message)).closing();
        }
        let response = if head.method == Method::OPTIONS {
            cors::preflight(request.headers()).map(Body::Full)
        } else {
            self.serve(&Gate { router, peer, head }, request).await.unwrap_or_else(error_response)
        };
        let offers_basic = router.acl.is_enabled() && !head.is_from_browser() && peer.is_private();
        cors::finish(response, head.origin.as_deref(), offers_basic)
    }

    async fn serve(&self, gate: &Gate<'_>, request: Request<Incoming>) -> Result<Response, ApiError> {
        let (parts, body) = request.into_parts();
        let peer = gate.peer;
        let request = params::parse(&parts, peer.state().has_upload)?;
        match self {
            Self::None => Err(ApiError::not_found(GATEWAY_REFUSAL)),
            Self::Namesrv(engine) => Box::pin(redirect(engine, gate, &parts, request)).await.map(error_response),
            Self::FrontDoor(door) => {
                let caller = gate.authenticate(&parts.headers).await?;
                match request {
                    ApiRequest::Combined(members) => merge::start(door, peer, &caller, &parts.headers, members),
                    ApiRequest::Single(target, operation) => {
                        Box::pin(forward::forward(door, peer, caller, (target, operation), parts, body)).await
                    }
                }
            }
            Self::Broker(broker) => {
                let caller = gate.authenticate(&parts.headers).await?;
                let acl = Arc::clone(&gate.router.acl);
                let host = &Host { broker: Arc::clone(broker), peer: Arc::clone(peer), acl, caller };
                let shutdown = broker.shared.changes.subscribe();
                let body = Upload(Arc::clone(peer), body);
                let response = if let ApiRequest::Single(target, Operation::Work(params)) = &request {
                    upload::expect_empty(body).await?;
                    Box::pin(workers::Work { host, headers: &parts.headers, target, params }.serve()).await
                } else {
                    skylark_http::serve(host, request, body).await.map(|response| spawn_body(host, response))
                };
                Ok(response.unwrap_or_else(error_response).holding(shutdown))
            }
        }
    }
}

pub(super) fn error_response(error: ApiError) -> Response {
    error.into_response().map(Body::Full)
}

/// Starts the task that produces the body of `response`, if it has one.
fn spawn_body(host: &Host, response: hyper::Response<skylark_http::Body<Host>>) -> Response {
    let (head, chunks, task) = match response.into_parts() {
        (head, skylark_http::Body::Full(bytes)) => return Response::from_parts(head, Body::Full(bytes)),
        (head, skylark_http::Body::Stream(chunks, task)) => (head, chunks, task),
    };
    let mut response = Response::from_parts(head, Body::Stream(chunks));
    let shutdown = host.broker.shared.changes.subscribe();
    if task.is_event_stream() {
        host.peer.state().stream = Some(shutdown.clone());
        response = response.closing();
    }
    tokio::spawn(async move {
        task.run().await;
        drop(shutdown);
    });
    response
}

/// Returns a NameServer's redirect to the broker that serves a request.
async fn redirect(
    engine: &Arc<Engine<NameServer>>,
    gate: &Gate<'_>,
    parts: &Parts,
    request: ApiRequest,
) -> Result<ApiError, ApiError> {
    let addrs = gate.peer.addrs();
    // Without authentication, routes are public, and any credentials are meant for the broker.
    let caller = if gate.router.acl.is_enabled() {
        gate.authenticate(&parts.headers).await?
    } else {
        Caller::new(Principal::Anonymous, addrs.peer.ip())
    };
    let locator = Locator { session: Session::open(engine, addrs, &caller.principal, None), caller, gate };
    let members = match request {
        ApiRequest::Single(target, operation) => return locator.redirect(&target, &operation).await,
        ApiRequest::Combined(members) => members,
    };
    for (mut target, params) in members.into_iter().filter_map(|member| member.request.ok()) {
        target.uri = parts.uri.path_and_query().map_or_default(ToString::to_string);
        if let Ok(redirect) = locator.redirect(&target, &Operation::Stream(params)).await {
            return Ok(redirect);
        }
    }
    Err(ApiError::not_found("no broker serves any of these topics; request one alone to get the cause"))
}

/// Finds brokers with the NameServer in this process.
struct Locator<'a> {
    session: Session<NameServer>,
    caller: Caller,
    gate: &'a Gate<'a>,
}

impl Locator<'_> {
    async fn redirect(&self, target: &Target, operation: &Operation) -> Result<ApiError, ApiError> {
        let mut route = self.route(&target.topic).await.or_else(|error| decode_remark(&error.message).ok_or(error));
        if matches!(operation, Operation::Send(_)) && route.as_ref().is_err_and(ApiError::is_not_found) {
            route = self.route(DEFAULT_TOPIC).await.or(route);
        }
        let route = route?;
        let source = self.gate.peer.source();
        let choice =
            placement::choose(&route, &target.topic, Access::of(target, operation), source.addrs.peer.port().into())?;
        Ok(placement::redirect(&route, &choice.broker, source.is_tls, target))
    }

    async fn route(&self, topic: &str) -> Result<TopicRoute, ApiError> {
        let request = route_request(topic);
        let engine = &self.session.engine;
        self.caller.permit(self.gate.router.acl.access().as_deref(), || engine.clock().now().wall, &request)?;
        let (_, reply) = self.session.submit(&request, || async { engine.with_machine(|_, _| ()) }).await?;
        match reply.await.map_err(|_| ApiError::revoked())? {
            Reply::Body(body) => decode_route(&body).map_err(|_| ApiError::unexpected_reply()),
            Reply::Refused(refusal) => Err(refusal.into()),
            _ => Err(ApiError::unexpected_reply()),
        }
    }
}

/// A broker's side of the `/topics` paths.
pub(crate) struct BrokerTopics {
    engine: Arc<Engine<FileBroker>>,
    shared: Shared,
    routes: Arc<Directory>,
    forwarder: Arc<Forwarder>,
    watches: route_watch::RouteWatches,
    rotation: workers::Rotation,
}

impl BrokerTopics {
    /// The engine's events must be passed to `changes`.
    pub(crate) fn new(engine: &Arc<Engine<FileBroker>>, forwarder: Arc<Forwarder>, changes: Changes) -> Arc<Self> {
        let name = engine.read(|broker| broker.config().name.clone());
        let routes = Arc::clone(&forwarder.directory);
        let (watches, rotation) = Default::default();
        Arc::new(Self {
            engine: Arc::clone(engine),
            shared: Shared::new(name, changes),
            routes,
            forwarder,
            watches,
            rotation,
        })
    }

    /// Ends all event streams, because the broker is shutting down.
    pub(crate) fn end_streams(&self) {
        self.shared.changes.shut_down();
    }

    /// Waits briefly until the pending responses and the last events of all streams are written.
    pub(crate) async fn drain(&self) {
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, self.shared.changes.drained()).await;
    }
}
