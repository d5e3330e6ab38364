//! Lets a worker use one broker for a topic that is on several.
//!
//! A receive asks the brokers in turn, without waiting. If none has a message, it waits on all of them with `max=0`, which
//! takes no message and is therefore safe to cancel. An outcome goes to the broker that its receipt names. Each request to
//! another broker has the client's own credentials, and the parameter `broker`, which prevents a second hop.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::select_all;
use hyper::{HeaderMap, Request, StatusCode};
use serde_json::json;
use skylark_http::params::Target;
use skylark_http::placement::read_brokers;
use skylark_http::work::{self, Action, MESSAGE_COUNT, Receive, WorkParams};
use skylark_http::{ApiError, Host as _};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::forward::{client_of, encode, exchange, upstream_headers};
use super::host::Host;
use super::spawn_body;
use super::upstream::read_error;
use crate::server::forward::directory::FRESH_ROUTE_TTL;
use crate::server::http::response::{Body, Response};

/// Maximum time between two passes over the brokers, each of which uses the current route.
const MAX_PAUSE: Duration = Duration::from_secs(3);
/// Minimum time between the starts of two passes. Another worker may take the message that ended a wait.
const MIN_PAUSE: Duration = Duration::from_millis(20);
/// Maximum time until another broker responds, in addition to the time that it may wait for a message.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Receives skip a broker for a while if a request to it has taken this long to fail.
const SLOW_FAILURE: Duration = Duration::from_secs(1);

/// The state that the receives of one broker share.
#[derive(Default)]
pub(super) struct Rotation {
    turn: AtomicUsize,
    /// The brokers that have not responded in time, each with the time of the next attempt.
    silent: Mutex<HashMap<String, Instant>>,
}

impl Rotation {
    /// Returns the first of `count` brokers to ask. A plain counter would let workers in lockstep starve a broker.
    fn first(&self, count: usize) -> usize {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed) as u64;
        (((turn.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32) * count as u64) >> 32) as usize
    }

    fn silent(&self) -> MutexGuard<'_, HashMap<String, Instant>> {
        let mut silent = self.silent.lock().unwrap_or_else(PoisonError::into_inner);
        silent.retain(|_, until| *until > Instant::now());
        silent
    }
}

/// One request of a worker.
pub(super) struct Work<'a> {
    pub(super) host: &'a Host,
    pub(super) headers: &'a HeaderMap,
    pub(super) target: &'a Target,
    pub(super) params: &'a WorkParams,
}

impl Work<'_> {
    pub(super) async fn serve(&self) -> Result<Response, ApiError> {
        let Self { host, target, params, .. } = *self;
        match &params.action {
            Action::Receive(options) if params.broker.is_none() => {
                host.peer.while_connected(self.receive(options)).await
            }
            Action::Settle(receipt, _) if params.broker.is_none() && receipt.broker != host.shared().name => {
                work::permit(host, &target.topic, &params.group)?;
                let response = timeout(TIMEOUT, self.post(&receipt.broker, &target.uri)).await;
                response.map_err(|_| silent(&receipt.broker))?
            }
            Action::Receive(_) => {
                Ok(spawn_body(host, host.peer.while_connected(work::serve(host, target, params)).await?))
            }
            Action::Settle(..) => Ok(spawn_body(host, work::serve(host, target, params).await?)),
        }
    }

    async fn receive(&self, options: &Receive) -> Result<Response, ApiError> {
        let host = self.host;
        let own = &self.host.shared().name;
        let wait_ms = host.caller.remaining_ms(host.now().wall).min(options.wait_ms as u64);
        let deadline = Instant::now() + Duration::from_millis(wait_ms);
        let pause_ms =
            || deadline.saturating_duration_since(Instant::now()).min(MAX_PAUSE).as_micros().div_ceil(1000) as i64;
        loop {
            let started_at = Instant::now();
            work::admit(host, self.target, self.params).await?;
            let route = host.route(&self.target.topic, FRESH_ROUTE_TTL).await.map_err(ApiError::unavailable)?;
            let mut names = route
                .map(|route| read_brokers(&route))
                .filter(|it| !it.is_empty())
                .unwrap_or_else(|| vec![own.clone()]);
            let first = host.broker.rotation.first(names.len());
            let is_alone = names == [own.as_str()];
            names.rotate_left(first);
            let mut warnings = Vec::new();
            let mut idle = Vec::new();
            let take = Receive { wait_ms: if is_alone { pause_ms() } else { 0 }, ..options.clone() };
            for name in &names {
                match self.receive_from(name, &take).await {
                    Ok(Some(response)) => return Ok(response),
                    Ok(None) => idle.push(name),
                    Err(error) if name == own => return Err(error),
                    Err(error) => {
                        warnings.push(json!({ "error": "unavailable", "message": error.message, "broker": name }));
                    }
                }
            }
            let wait = Receive { max: 0, wait_ms: pause_ms(), ..take };
            if !is_alone && wait.wait_ms > 0 && !idle.is_empty() {
                let (result, ..) =
                    select_all(idle.into_iter().map(|name| Box::pin(self.receive_from(name, &wait)))).await;
                // The next pass reports any other error.
                if let Err(error @ ApiError { name: "revoked", .. }) = result {
                    return Err(error);
                }
            }
            if options.max == 0 || Instant::now() >= deadline {
                return Ok(work::no_messages(warnings).map(Body::Full));
            }
            sleep_until(started_at + MIN_PAUSE).await;
        }
    }

    /// Returns the response of the broker `name` if it has messages.
    async fn receive_from(&self, name: &str, options: &Receive) -> Result<Option<Response>, ApiError> {
        let Self { host, target, params, .. } = *self;
        let response = if name == host.shared().name {
            spawn_body(host, work::receive(host, &target.topic, params, options).await?)
        } else if host.broker.rotation.silent().contains_key(name) {
            return Err(silent(name));
        } else {
            let Receive { max, wait_ms, tags } = options;
            let path = target.uri.split('?').next().unwrap_or_default();
            let mut uri = format!("{path}?max={max}&waitMs={wait_ms}");
            uri.extend(params.lease_ms.map(|ms| format!("&leaseMs={ms}")));
            uri.extend(tags.iter().map(|tag| format!("&tag={}", encode(tag))));
            let due = Instant::now() + Duration::from_millis(*wait_ms as u64);
            let response = timeout_at(due + TIMEOUT, self.post(name, &uri)).await.unwrap_or_else(|_| Err(silent(name)));
            if response.is_err() && due.elapsed() >= SLOW_FAILURE {
                host.broker.rotation.silent().insert(name.into(), Instant::now() + 3 * TIMEOUT);
            }
            response?
        };
        if response.headers().get(MESSAGE_COUNT).is_some_and(|count| count != "0") {
            return Ok(Some(response));
        }
        // Reading the body lets the connection serve the next request.
        let status = response.status();
        let body = timeout(TIMEOUT, read_error(response.into_body())).await.ok().flatten().unwrap_or_default();
        if status == StatusCode::OK {
            return Ok(None);
        }
        let cause = body["message"].as_str().unwrap_or(status.as_str());
        Err(ApiError::unavailable(format!("broker [{name}] refused the request: {cause}")))
    }

    /// Makes a request to the broker `name`. `uri` has a query.
    async fn post(&self, name: &str, uri: &str) -> Result<Response, ApiError> {
        let Host { broker, peer, caller, .. } = self.host;
        let address = broker.forwarder.address_of(name).await.map_err(ApiError::unavailable)?;
        let request = Request::post(format!("{uri}&broker={}", encode(name))).body(None);
        let mut request = request.map_err(|_| ApiError::unexpected_reply())?;
        *request.headers_mut() = upstream_headers(self.headers, caller);
        exchange(&broker.forwarder, peer, (address, client_of(peer, caller)), request).await
    }
}

fn silent(broker: &str) -> ApiError {
    ApiError::unavailable(format!("broker [{broker}] does not respond; retry later"))
}
