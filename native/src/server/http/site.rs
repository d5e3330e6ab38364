//! Produces the response to each HTTP request of a listener.

use std::sync::Arc;

use futures::future::BoxFuture;
use hyper::body::{Body as _, Bytes, Incoming};
use hyper::{Request, StatusCode, Version, header};
use skylark_http::ApiError;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::connection::UpgradeTarget;
use super::maintenance::Maintenance;
use super::peer::Peer;
use super::request::RequestHead;
use super::response::{ConnectionExt as _, Response, ResponseExt as _, plain, text};
use super::topics::gate::Gate;
use super::topics::{self, Topics};
use super::{HttpRouter, Route};
use crate::server::budget::{Budgets, frame_timeout};
use crate::server::engine::Engine;
use crate::server::sign_ins::{self, Failure, Protocol, SignIn};
use crate::server::traits::{Registration, ServerMachine};

/// A connection must hold this permit to send a `/metrics` response that exceeds its memory budget, which happens with
/// thousands of consumer groups. Only one such response is in flight at a time.
static LARGE_RESPONSE_PERMIT: Semaphore = Semaphore::const_new(1);

/// The source of a server's `/readyz` and `/metrics` responses.
pub(crate) trait Monitored: Send + Sync {
    /// Returns the body of the `/readyz` response, and whether the server is ready.
    fn readiness(&self, registration: Registration) -> (String, bool);
    /// Returns the metrics in Prometheus text format.
    fn metrics(&self) -> BoxFuture<'_, Arc<str>>;
}

impl<M: ServerMachine> Monitored for Arc<Engine<M>> {
    fn readiness(&self, registration: Registration) -> (String, bool) {
        Engine::readiness(self, registration)
    }

    fn metrics(&self) -> BoxFuture<'_, Arc<str>> {
        Box::pin(Engine::metrics(self))
    }
}

/// A gateway's only state is its connections.
impl Monitored for Arc<Budgets> {
    fn readiness(&self, _: Registration) -> (String, bool) {
        ("ok\n".into(), true)
    }

    fn metrics(&self) -> BoxFuture<'_, Arc<str>> {
        Box::pin(std::future::ready(
            format!("skylark_connections {}\n{}", self.connections(), sign_ins::metrics()).into(),
        ))
    }
}

/// Everything that one listener serves over HTTP.
pub(crate) struct Site {
    pub(crate) router: Arc<HttpRouter>,
    pub(crate) server: Box<dyn Monitored>,
    pub(crate) topics: Topics,
    /// `None` unless the listener is a broker's.
    pub(crate) maintenance: Option<Arc<Maintenance>>,
}

impl Site {
    pub(super) async fn respond(
        self: Arc<Self>,
        peer: Arc<Peer>,
        request: Request<Incoming>,
        lacks_tls: bool,
    ) -> Response {
        peer.begin_request(request.headers());
        let is_http_10 = request.version() == Version::HTTP_10;
        {
            let mut state = peer.state();
            state.is_http_10 = is_http_10;
            state.has_upload = !request.body().is_end_stream();
        }
        let response = match RequestHead::new(&request) {
            _ if lacks_tls => {
                text(StatusCode::BAD_REQUEST, "This port requires TLS. Use https:// or wss://.").closing()
            }
            Err(message) => text(StatusCode::BAD_REQUEST, message).closing(),
            Ok(head) if topics::is_topics_path(&head.path) => {
                Box::pin(self.topics.respond(&self.router, &peer, &head, request)).await
            }
            Ok(head) => self.serve_route(&peer, head, request).await,
        };
        // After an unread body, the start of the next request is unknown.
        let is_last = (is_http_10 || peer.state().has_upload) && response.status() != StatusCode::SWITCHING_PROTOCOLS;
        let response = if is_last { response.closing() } else { response };
        response.with(header::X_CONTENT_TYPE_OPTIONS, "nosniff").with(header::REFERRER_POLICY, "no-referrer")
    }

    async fn serve_route(&self, peer: &Arc<Peer>, head: RequestHead, request: Request<Incoming>) -> Response {
        if head.upgrade_key.is_some() && head.token.as_ref().is_some_and(|token| !self.router.is_operator_token(token))
        {
            let cause = "the access token is wrong; use the one in skylark/token of the data directory";
            SignIn(Protocol::Http, peer.addrs().peer.ip()).refuse(Failure::Token, cause);
        }
        let response = match self.router.route(&head, peer.addrs().local) {
            Route::Response(response) => response,
            Route::File(response, len) => peer.charge(len).map_or_else(
                || {
                    let message = "Too many responses to your IP address are still pending. Retry later.";
                    text(StatusCode::SERVICE_UNAVAILABLE, message)
                },
                |charge| response.holding(charge),
            ),
            Route::Readiness if self.router.acl.lacks_keys() => {
                text(StatusCode::SERVICE_UNAVAILABLE, "the key set (tokenJwks) is not loaded; see the server's log")
            }
            Route::Readiness => {
                let (body, is_ready) = self.server.readiness(head.registration);
                plain(if is_ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, body.into())
            }
            Route::Metrics => {
                match Box::pin(Gate { router: &self.router, peer, head: &head }.permit_metrics(request.headers())).await
                {
                    Ok(()) => self.metrics(peer).await,
                    Err(error) => topics::error_response(error),
                }
            }
            Route::Maintenance => {
                Box::pin(self.maintain(peer, &head, request)).await.unwrap_or_else(topics::error_response)
            }
        };
        match response.status() {
            StatusCode::SWITCHING_PROTOCOLS => {
                // The router has rejected any upgrade with a wrong token.
                peer.state().upgrade = Some(UpgradeTarget { to: head.to, is_operator: head.token.is_some() });
                response
            }
            StatusCode::OK | StatusCode::NOT_MODIFIED | StatusCode::NOT_FOUND => response,
            _ => response.closing(),
        }
    }

    async fn maintain(
        &self,
        peer: &Arc<Peer>,
        head: &RequestHead,
        request: Request<Incoming>,
    ) -> Result<Response, ApiError> {
        let (parts, body) = request.into_parts();
        Gate { router: &self.router, peer, head }.permit_maintenance(&parts.headers).await?;
        let maintenance = self.maintenance.clone();
        let maintenance = maintenance.ok_or_else(|| ApiError::not_found("only a broker's port serves this path"))?;
        peer.mark_established();
        maintenance.serve(&head.method, &head.path, body).await
    }

    async fn render_metrics(&self) -> Arc<str> {
        let metrics = self.server.metrics().await;
        let backup = self.maintenance.as_ref().and_then(|it| it.backups.metric());
        backup.map_or_else(|| Arc::clone(&metrics), |backup| [&*metrics, &backup].concat().into())
    }

    async fn metrics(&self, peer: &Arc<Peer>) -> Response {
        let response = |metrics: Arc<str>| plain(StatusCode::OK, Bytes::from_owner(Arc::<[u8]>::from(metrics)));
        let metrics = self.render_metrics().await;
        let len = metrics.len();
        if let Some(charge) = peer.charge(len) {
            return response(metrics).holding(charge);
        }
        drop(metrics);
        let permit = LARGE_RESPONSE_PERMIT.acquire().await;
        let metrics = self.render_metrics().await;
        peer.state().deadline = Some(Instant::now() + frame_timeout(len));
        response(metrics).holding(permit).closing()
    }
}
