//! Sends and reads messages over HTTP: `POST /topics/TOPIC[/LITE]` and `GET /topics/TOPIC[/LITE]`.
//!
//! Each HTTP request becomes the typed requests that a remoting client would make. They pass the same permission check
//! and the same engine, so this module has no rules of its own for rights, quotas or durability.
//!
//! Invariants:
//! - No request reaches the state machine without `AccessControl::permit` (SEC-4).
//! - A request is served only by the broker that clients would choose for it. Other servers forward, redirect or refuse it.

mod auth;
mod combined;
mod error;
mod event;
mod forward;
mod merge;
mod params;
mod placement;
mod position;
mod remote;
mod route_watch;
mod send;
mod session;
mod stream;

use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::{Method, Request, StatusCode, header};
use skylark_core::broker::{Broker, Role};
use skylark_core::namesrv::NameServer;
use skylark_core::output::ServerEvent;
use skylark_core::wire::body::TopicRoute;
use skylark_core::wire::body::drain::DrainState;
use skylark_core::wire::body::placement::{decode_remark, decode_route, master_of, queue_index};
use skylark_core::wire::reply::Reply;
use tokio::sync::watch;

use self::auth::Caller;
use self::error::ApiError;
pub(super) use self::forward::Upstream;
use self::params::{Member, Operation, Target};
use self::placement::{Access, Choice};
use self::session::Session;
use super::HttpRouter;
use super::peer::Peer;
use super::request::RequestHead;
use super::response::{Response, ResponseExt as _, empty};
use crate::server::conn::CLOSE_TIMEOUT;
use crate::server::engine::Engine;
use crate::server::forward::Forwarder;
use crate::server::forward::directory::{DEFAULT_TOPIC, Directory, FRESH_ROUTE_TTL, ROUTE_TTL, route_request};
use crate::store::{LogReader, OsFileSystem};

type FileBroker = Broker<LogReader<OsFileSystem>>;
pub(super) type BrokerSession = Session<FileBroker>;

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
            return ApiError::forbidden(message).into_response().closing();
        }
        let mut response = if head.method == Method::OPTIONS {
            let requested =
                request.headers().get(header::ACCESS_CONTROL_REQUEST_HEADERS).and_then(|it| it.to_str().ok());
            let allowed = ["Authorization, Cache-Control, Content-Type, Idempotency-Key, Last-Event-ID"]
                .into_iter()
                .chain(requested);
            empty(StatusCode::NO_CONTENT)
                .with(header::ACCESS_CONTROL_ALLOW_METHODS, "GET, POST")
                .with(header::ACCESS_CONTROL_ALLOW_HEADERS, &allowed.collect::<Vec<_>>().join(", "))
                .with(header::ACCESS_CONTROL_MAX_AGE, "600")
        } else {
            self.serve(router, peer, head, request).await.unwrap_or_else(ApiError::into_response)
        };
        // A browser would ask for a password, and then attach it to later requests.
        let may_use_basic = router.acl.is_enabled() && !head.is_from_browser() && peer.is_private();
        if response.status() == StatusCode::UNAUTHORIZED && may_use_basic {
            response
                .headers_mut()
                .append(header::WWW_AUTHENTICATE, header::HeaderValue::from_static("Basic realm=\"Skylark\""));
        }
        let Some(origin) = &head.origin else { return response };
        response
            .with(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin)
            .with(header::ACCESS_CONTROL_EXPOSE_HEADERS, "Retry-After")
            .with(header::VARY, "Origin")
    }

    async fn serve(
        &self,
        router: &HttpRouter,
        peer: &Arc<Peer>,
        head: &RequestHead,
        request: Request<Incoming>,
    ) -> Result<Response, ApiError> {
        let (parts, body) = request.into_parts();
        let members = params::parse_members(&parts)?;
        if !members.is_empty() {
            return Box::pin(self.serve_combined(router, peer, head, &parts, members)).await;
        }
        let (target, operation) = params::parse(&parts)?;
        match self {
            Self::None => Err(ApiError::not_found(GATEWAY_REFUSAL)),
            Self::Namesrv(engine) => {
                let mut session = Session::open(engine, peer.addrs(), route_caller(router, peer, head, &parts).await?);
                let (route, broker) = locate(&mut session, peer, &target, &operation).await?;
                Err(placement::redirect(&route, &broker, peer, &target))
            }
            Self::FrontDoor(door) => {
                let caller = Caller::authenticate(router, peer, head, &parts.headers).await?;
                Box::pin(forward::forward(door, peer, caller, (target, operation), Request::from_parts(parts, body)))
                    .await
            }
            Self::Broker(broker) => {
                let caller = Caller::authenticate(router, peer, head, &parts.headers).await?;
                let shutdown = broker.changes.subscribe();
                let response = match operation {
                    Operation::Send(params) => send::send(broker, peer, caller, &target, &params, body).await,
                    Operation::Stream(params) => stream::start(broker, peer, caller, target, params).await,
                };
                Ok(response.unwrap_or_else(ApiError::into_response).holding(shutdown))
            }
        }
    }

    async fn serve_combined(
        &self,
        router: &HttpRouter,
        peer: &Arc<Peer>,
        head: &RequestHead,
        parts: &Parts,
        members: Vec<Member>,
    ) -> Result<Response, ApiError> {
        let caller = Caller::authenticate(router, peer, head, &parts.headers);
        match self {
            Self::None => Err(ApiError::not_found(GATEWAY_REFUSAL)),
            Self::Namesrv(engine) => {
                let mut session = Session::open(engine, peer.addrs(), route_caller(router, peer, head, parts).await?);
                for (mut target, params) in members.into_iter().filter_map(|member| member.request.ok()) {
                    if let Ok((route, broker)) = locate(&mut session, peer, &target, &Operation::Stream(params)).await {
                        target.uri = parts.uri.path_and_query().map(ToString::to_string).unwrap_or_default();
                        return Err(placement::redirect(&route, &broker, peer, &target));
                    }
                }
                Err(ApiError::not_found("no broker serves any of these topics; request one alone to get the cause"))
            }
            Self::FrontDoor(door) => merge::start(door, peer, &caller.await?, &parts.headers, members),
            Self::Broker(broker) => combined::start(broker, peer, caller.await?, members),
        }
    }
}

/// Authenticates a request to a NameServer.
async fn route_caller(router: &HttpRouter, peer: &Peer, head: &RequestHead, parts: &Parts) -> Result<Caller, ApiError> {
    // Without authentication, routes are public, and any credentials are meant for the broker.
    if router.acl.is_enabled() {
        Caller::authenticate(router, peer, head, &parts.headers).await
    } else {
        Ok(Caller::anonymous(router, peer))
    }
}

/// Returns the route for a request, and the name of the broker that serves it.
async fn locate(
    session: &mut Session<NameServer>,
    peer: &Peer,
    target: &Target,
    operation: &Operation,
) -> Result<(TopicRoute, String), ApiError> {
    let access = Access::of(target, operation);
    let mut route = lookup(session, &target.topic).await.or_else(|error| decode_remark(&error.message).ok_or(error));
    if matches!(operation, Operation::Send(_)) && route.as_ref().is_err_and(ApiError::is_not_found) {
        route = lookup(session, DEFAULT_TOPIC).await.or(route);
    }
    let route = route?;
    let choice = placement::choose(&route, &target.topic, access, peer.addrs().peer.port().into())?;
    Ok((route, choice.broker))
}

/// Gets a topic's route from the NameServer in this process.
async fn lookup(session: &mut Session<NameServer>, topic: &str) -> Result<TopicRoute, ApiError> {
    match session.call(route_request(topic)).await? {
        Reply::Body(body) => decode_route(&body).map_err(|_| ApiError::unexpected_reply()),
        _ => Err(ApiError::unexpected_reply()),
    }
}

/// Tells event streams when to check whether they may continue. The value is whether the broker is shutting down.
#[derive(Clone, Default)]
pub(crate) struct Changes(watch::Sender<bool>);

impl Changes {
    pub(crate) fn on_event(&self, event: &ServerEvent) {
        if matches!(event, ServerEvent::AccessChanged(_) | ServerEvent::BecameFollower { .. }) {
            self.0.send_modify(|_| ());
        }
    }

    fn subscribe(&self) -> watch::Receiver<bool> {
        self.0.subscribe()
    }
}

/// A broker's side of the `/topics` paths.
pub(crate) struct BrokerTopics {
    engine: Arc<Engine<FileBroker>>,
    name: String,
    routes: Arc<Directory>,
    forwarder: Arc<Forwarder>,
    watches: route_watch::RouteWatches,
    events: event::EventCache,
    changes: Changes,
}

/// A snapshot of this broker's role, and of one topic on it.
#[derive(Clone, Copy)]
struct LocalState {
    /// Whether the broker is neither draining nor retired.
    is_active: bool,
    is_master: bool,
    /// The numbers of read queues and write queues, if the topic exists on this broker.
    queues: Option<(i32, i32)>,
    is_moving_keys: bool,
}

impl BrokerTopics {
    /// The engine's events must be passed to `changes`.
    pub(crate) fn new(engine: &Arc<Engine<FileBroker>>, forwarder: Arc<Forwarder>, changes: Changes) -> Arc<Self> {
        let name = engine.read(|broker| broker.config().name.clone());
        let (routes, (watches, events)) = (Arc::clone(&forwarder.directory), Default::default());
        Arc::new(Self { engine: Arc::clone(engine), name, routes, forwarder, watches, events, changes })
    }

    /// Ends all event streams, because the broker is shutting down.
    pub(crate) fn end_streams(&self) {
        self.changes.0.send_replace(true);
    }

    /// Waits briefly until the pending responses and the last events of all streams are written.
    pub(crate) async fn drain(&self) {
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, self.changes.0.closed()).await;
    }

    fn local_state(&self, topic: &str) -> LocalState {
        self.engine.with_machine(|broker, now| LocalState {
            is_master: broker.config().role != Role::Slave,
            queues: broker.topic_config(topic).map(|config| (config.read_queues, config.write_queues)),
            is_moving_keys: broker.is_moving_keys(now.wall, topic),
            is_active: broker.drain_state() == DrainState::Active,
        })
    }

    /// Checks that this broker is the one to serve a request, using a route that is at most `max_age` old. Returns the
    /// queue that a send must use, or -1 for any queue.
    async fn place(
        &self,
        peer: &Peer,
        target: &Target,
        access: Access<'_>,
        local: LocalState,
        mut max_age: Duration,
    ) -> Result<i32, ApiError> {
        if local.is_moving_keys && matches!(access, Access::Keyed(_)) || !local.is_active || local.queues.is_none() {
            max_age = FRESH_ROUTE_TTL;
        } else if local.is_master && matches!(access, Access::AnyQueue) {
            return Ok(-1);
        }
        loop {
            let mut route = self.routes.get(&target.topic, max_age).await.map_err(ApiError::unavailable)?;
            // Two attempts must not create the topic on two brokers.
            if route.is_none() && local.queues.is_none() && matches!(access, Access::Idempotent(_)) {
                route = self.routes.get(DEFAULT_TOPIC, max_age).await.map_err(ApiError::unavailable)?;
            }
            let result = self.place_by(route.as_deref(), peer, target, access, local);
            if result.is_ok() || max_age <= FRESH_ROUTE_TTL {
                return result;
            }
            max_age = FRESH_ROUTE_TTL;
        }
    }

    fn place_by(
        &self,
        route: Option<&TopicRoute>,
        peer: &Peer,
        target: &Target,
        access: Access<'_>,
        local: LocalState,
    ) -> Result<i32, ApiError> {
        let applies = |route: &&TopicRoute| match access {
            _ if !route.brokers.is_empty() => true,
            Access::Lite | Access::Idempotent(_) => true,
            _ => route.queues.iter().any(|queues| queues.broker != self.name),
        };
        let Some(route) = route.filter(applies) else {
            // No NameServer lists the topic, so it is on this broker or nowhere.
            return match access {
                _ if !local.is_master => Err(ApiError::not_master()),
                Access::Read(Some(name)) if name != self.name => Err(placement::not_on_broker(&target.topic, name)),
                Access::Keyed(hash) => {
                    Ok(queue_index(hash, local.queues.map_or(send::DEFAULT_QUEUES, |(_, write)| write)))
                }
                _ => Ok(-1),
            };
        };
        // Each of a topic's masters can stream the whole topic.
        if matches!(access, Access::Read(None))
            && local.is_master
            && local.queues.is_some()
            && placement::read_brokers(route).contains(&self.name)
        {
            return Ok(-1);
        }
        let Choice { broker, queue } =
            placement::choose(route, &target.topic, access, peer.addrs().peer.port().into())?;
        if broker != self.name {
            return Err(placement::redirect(route, &broker, peer, target));
        }
        if local.is_master {
            return Ok(queue);
        }
        // Until the NameServers learn of a new leader, the route may still name this node.
        let own_address = self.engine.with_machine(|broker, _| broker.config().advertise.clone());
        let own_address = own_address.unwrap_or_else(|| peer.addrs().local.to_string());
        if master_of(route, &broker) == Some(&own_address) {
            return Err(ApiError::not_master());
        }
        Err(placement::redirect(route, &broker, peer, target))
    }
}
