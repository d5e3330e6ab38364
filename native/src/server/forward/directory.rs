//! A server's cache of topic routes and of the list of brokers, which it fetches from the NameServers as a client would.
//!
//! While no NameServer responds, the cached routes remain in use.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use skylark_admin::Invocation;
use skylark_client::TokenProvider;
use skylark_client::internal::token::fetch_token;
use skylark_core::auth::Principal;
use skylark_core::config::BrokerConfig;
use skylark_core::ids::{ConnAddrs, RequestId};
use skylark_core::wire::WireError;
use skylark_core::wire::body::{ClusterInfo, TopicRoute, placement};
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{Namesrv, Request};
use skylark_core::wire::response::Response;
use skylark_core::wire::sign::{self, Credentials};
pub(crate) use skylark_http::placement::{DEFAULT_TOPIC, FRESH_ROUTE_TTL, ROUTE_TTL};
use skylark_namesrv::NameServer;
use skylark_tools::commands::admin::transport::Tcp;
use skylark_tools::commands::status::probe::DEFAULT_TIMEOUT;
use skylark_tools::net::exchange::exchange;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use crate::server::engine::Engine;
use crate::server::session::Session;
use crate::tls::{self, Connector};

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of lookups in flight. gRPC clients that start together each need a lookup within their 3 s deadline.
const MAX_LOOKUPS: usize = 32;
/// Maximum number of cached routes. A full cache evicts an arbitrary route.
pub(super) const MAX_ROUTES: usize = 4096;
pub(super) const MAX_TOPIC_BYTES: usize = 255;

/// A topic's route with its absent brokers, or `None` if the NameServers do not know the topic.
type KnownRoute = Option<Arc<TopicRoute>>;
/// Decodes a NameServer's response. `None` means that the NameServer lacks the value.
type Decode<T> = fn(&[u8]) -> Result<Option<T>, WireError>;

/// Values by key, each with the time at which its last lookup started.
type Cache<T> = Mutex<HashMap<String, (Instant, Option<Arc<T>>)>>;

pub(crate) struct Directory {
    pub(super) namesrvs: Vec<String>,
    pub(super) tls: Option<Connector>,
    credentials: Mutex<Option<Credentials>>,
    tokens: Option<TokenProvider>,
    /// The NameServer whose own list of brokers this is.
    local: Option<Arc<Engine<NameServer>>>,
    routes: Cache<TopicRoute>,
    cluster: Cache<ClusterInfo>,
    lookups: Semaphore,
}

pub(crate) fn route_request(topic: &str) -> Request<'_> {
    Request::Route { topic, standard_json: true, zone: None }
}

impl Directory {
    pub(crate) fn new(
        namesrvs: Vec<String>,
        credentials: Option<Credentials>,
        tokens: Option<TokenProvider>,
        tls: Option<Connector>,
    ) -> Self {
        let (local, routes, cluster) = Default::default();
        let credentials = Mutex::new(credentials);
        Self { namesrvs, tls, credentials, tokens, local, routes, cluster, lookups: Semaphore::new(MAX_LOOKUPS) }
    }

    pub(crate) fn of_broker(config: &BrokerConfig, tls: Option<Connector>) -> Arc<Self> {
        Arc::new(Self::new(config.namesrvs.clone(), config.auth.inner.clone(), None, tls))
    }

    /// Returns the credentials with which this process signs its own requests.
    pub(crate) fn credentials(&self) -> Option<Credentials> {
        self.credentials.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set_credentials(&self, credentials: &Credentials) {
        *self.credentials.lock().unwrap_or_else(PoisonError::into_inner) = Some(credentials.clone());
    }

    /// Returns the context for this process's own admin requests.
    pub(crate) fn invocation(&self) -> Invocation {
        Invocation::new(Tcp::with_limit(self.tls.clone(), DEFAULT_TIMEOUT), self.namesrvs.clone(), self.credentials())
    }

    pub(crate) fn of_namesrv(engine: &Arc<Engine<NameServer>>) -> Self {
        Self { local: Some(Arc::clone(engine)), ..Self::new(Vec::new(), None, None, None) }
    }

    /// Returns a topic's route, and looks it up first if the cached one is older than `max_age`.
    pub(crate) async fn get(&self, topic: &str, max_age: Duration) -> Result<KnownRoute, String> {
        let lookup = |deadline, _| async move {
            let decode = |body: &[u8]| placement::decode_route(body).map(Some);
            self.lookup(&route_request(topic), decode, placement::decode_remark, deadline).await
        };
        self.cached(&self.routes, topic, max_age, lookup).await.map_err(|reason| {
            format!("the broker cannot get the route of topic [{topic}] from a NameServer: {reason}; retry later")
        })
    }

    /// Returns a topic's current route. The cache is not trusted for a missing topic, which may just have been created.
    pub(crate) async fn route(&self, topic: &str) -> Result<KnownRoute, String> {
        match self.get(topic, FRESH_ROUTE_TTL).await? {
            Some(route) if !route.brokers.is_empty() => Ok(Some(route)),
            _ => self.get(topic, Duration::ZERO).await,
        }
    }

    /// Returns the registered brokers, and looks them up first if the cached list is older than `max_age`.
    pub(crate) async fn cluster(&self, max_age: Duration) -> Result<Arc<ClusterInfo>, String> {
        if let Some(engine) = &self.local {
            return Ok(Arc::new(Box::pin(local_cluster(engine)).await.unwrap_or_default()));
        }
        let lookup = |deadline, stale| async move {
            // A NameServer that has just restarted lists no brokers.
            let decode =
                |body: &[u8]| ClusterInfo::decode(body).map(|info| Some(info).filter(|it| !it.brokers.is_empty()));
            Ok(self.lookup(&Request::ClusterInfo, decode, |_| None, deadline).await?.or(stale))
        };
        let cluster = self.cached(&self.cluster, "", max_age, lookup).await.map(Option::unwrap_or_default);
        cluster.map_err(|reason| format!("cannot get the list of brokers from a NameServer: {reason}; retry later"))
    }

    /// Returns the names of the brokers that have recently left a NameServer and have no master now. Apache's NameServer
    /// reports none.
    pub(crate) async fn absent_brokers(&self) -> Vec<String> {
        let decode = |body: &[u8]| {
            let entries: Vec<serde_json::Value> = serde_json::from_slice(body).unwrap_or_default();
            let names: Vec<String> =
                entries.iter().filter_map(|entry| entry["name"].as_str().map(Into::into)).collect();
            Ok(Some(names).filter(|names| !names.is_empty()))
        };
        let lookup = |deadline, _| self.lookup(&Request::Namesrv(Namesrv::Departed), decode, |_| None, deadline);
        let Ok(Some(names)) = self.cached(&Cache::default(), "", Duration::ZERO, lookup).await else {
            return Vec::new();
        };
        let cluster = self.cluster(Duration::ZERO).await.unwrap_or_default();
        let has_master =
            |name: &str| cluster.brokers.iter().any(|broker| broker.name == name && broker.master().is_some());
        names.iter().filter(|name| !has_master(name)).cloned().collect()
    }

    /// Returns a cached value, or calls `lookup` with a deadline and the outdated value.
    async fn cached<T, F: Future<Output = Result<Option<Arc<T>>, String>>>(
        &self,
        cache: &Cache<T>,
        key: &str,
        max_age: Duration,
        lookup: impl FnOnce(Instant, Option<Arc<T>>) -> F,
    ) -> Result<Option<Arc<T>>, String> {
        if self.namesrvs.is_empty() || key.len() > MAX_TOPIC_BYTES {
            return Ok(None);
        }
        let now = Instant::now();
        let entries = || cache.lock().unwrap_or_else(PoisonError::into_inner);
        let stale = match entries().get_mut(key) {
            Some((at, value)) if now < *at + max_age => return Ok(value.clone()),
            Some((at, value)) => {
                // Other requests use the old value during the lookup.
                *at = now;
                Some(value.clone())
            }
            None => None,
        };
        let deadline = now + LOOKUP_TIMEOUT;
        let Ok(_permit) = timeout_at(deadline, self.lookups.acquire()).await else {
            return stale.ok_or("timed out".into());
        };
        if let Some((_, value)) = entries().get(key).filter(|_| stale.is_none()) {
            return Ok(value.clone());
        }
        let value = match Box::pin(lookup(deadline, stale.clone().flatten())).await {
            Ok(value) => value,
            Err(reason) => return stale.ok_or(reason),
        };
        let mut entries = entries();
        if entries.len() >= MAX_ROUTES
            && let Some(evicted) = entries.keys().next().cloned()
        {
            entries.remove(&evicted);
        }
        entries.insert(key.into(), (now, value.clone()));
        Ok(value)
    }

    /// Queries all NameServers at once, and returns the first value that one of them has. If none has it,
    /// `fallback` may derive one from the remark of a response.
    async fn lookup<T>(
        &self,
        request: &Request<'_>,
        decode: Decode<T>,
        fallback: fn(&str) -> Option<T>,
        deadline: Instant,
    ) -> Result<Option<Arc<T>>, String> {
        let mut responses = FuturesUnordered::new();
        for address in &self.namesrvs {
            responses.push(Box::pin(self.query(address, request, decode)));
        }
        let mut result: Result<_, String> = Err("timed out".into());
        while let Ok(Some(response)) = timeout_at(deadline, responses.next()).await {
            match response {
                Ok((Some(value), _)) => return Ok(Some(Arc::new(value))),
                Ok((None, remark)) => result = Ok(fallback(&remark).map(Arc::new).or(result.ok().flatten())),
                Err(error) => result = result.map_err(|_| error.to_string()),
            }
        }
        result
    }

    /// Returns the value and the remark of one NameServer's response.
    async fn query<T>(
        &self,
        address: &str,
        request: &Request<'_>,
        decode: Decode<T>,
    ) -> io::Result<(Option<T>, String)> {
        let (mut socket, _) = tls::dial(address, self.tls.as_ref()).await?;
        let encode = |request: &Request<'_>| sign::request(request, RequestId(1), false, self.credentials().as_ref());
        if let Some(tokens) = &self.tokens {
            let token = fetch_token(tokens).await.ok_or(io::ErrorKind::TimedOut)?.map_err(io::Error::other)?;
            exchange(&mut socket, &encode(&Request::Authenticate { token: &token })).await?;
        }
        let response = exchange(&mut socket, &encode(request)).await?;
        let response = Response::from_frame(response.frame());
        let malformed = |error: WireError| io::Error::other(error.to_string());
        match response.code {
            Code::SUCCESS => Ok((decode(response.body).map_err(malformed)?, String::new())),
            Code::TOPIC_NOT_EXIST => Ok((None, response.remark.into())),
            _ => Err(io::Error::other(response.remark)),
        }
    }
}

async fn local_cluster(namesrv: &Arc<Engine<NameServer>>) -> Option<ClusterInfo> {
    let loopback = ([127, 0, 0, 1], 0).into();
    let session = Session::open(namesrv, ConnAddrs::new(loopback, loopback), &Principal::Anonymous, None);
    let (_, response) =
        session.submit(&Request::ClusterInfo, || async { namesrv.with_machine(|_, _| ()) }).await.ok()?;
    let Reply::Body(body) = response.await.ok()? else { return None };
    ClusterInfo::decode(&body).ok()
}
