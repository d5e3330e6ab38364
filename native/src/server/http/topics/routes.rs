//! A broker's cache of topic routes and of the list of brokers, which it fetches from its NameServers as a client would.
//!
//! While no NameServer responds, the cached routes remain in use.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use skylark_core::ids::RequestId;
use skylark_core::wire::WireError;
use skylark_core::wire::body::{ClusterInfo, TopicRoute, placement};
use skylark_core::wire::codes::Code;
use skylark_core::wire::frame::{Frames, MAX_FRAME};
use skylark_core::wire::request::{Namesrv, Request};
use skylark_core::wire::response::Response;
use skylark_core::wire::sign::{self, Credentials};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use crate::tls::{self, Connector};

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of lookups in flight. gRPC clients that start together each need a lookup within their 3 s deadline.
const MAX_LOOKUPS: usize = 32;
/// Maximum number of cached routes. A full cache evicts an arbitrary route.
const MAX_ROUTES: usize = 4096;

/// A topic's route with its absent brokers, or `None` if the NameServers do not know the topic.
type Route = Option<Arc<TopicRoute>>;
/// Decodes a NameServer's response. `None` means that the NameServer lacks the value.
type Decode<T> = fn(&[u8]) -> Result<Option<T>, WireError>;

pub(crate) struct RouteCache {
    namesrvs: Vec<String>,
    credentials: Option<Credentials>,
    tls: Option<Connector>,
    /// Each route, and the time at which its last lookup started.
    routes: Mutex<HashMap<String, (Instant, Route)>>,
    /// The list of brokers, and the time at which its last lookup started.
    cluster: Mutex<Option<(Instant, Arc<ClusterInfo>)>>,
    lookups: Semaphore,
}

pub(super) fn route_request(topic: &str) -> Request<'_> {
    Request::Route { topic, standard_json: true, zone: None }
}

impl RouteCache {
    pub(crate) fn new(namesrvs: Vec<String>, credentials: Option<Credentials>, tls: Option<Connector>) -> Self {
        Self {
            namesrvs,
            credentials,
            tls,
            routes: Mutex::default(),
            cluster: Mutex::default(),
            lookups: Semaphore::new(MAX_LOOKUPS),
        }
    }

    /// Returns a topic's route, and looks it up first if the cached one is older than `max_age`.
    pub(crate) async fn get(&self, topic: &str, max_age: Duration) -> Result<Route, String> {
        if self.namesrvs.is_empty() {
            return Ok(None);
        }
        let now = Instant::now();
        let stale = match self.routes().get_mut(topic) {
            Some((at, route)) if now < *at + max_age => return Ok(route.clone()),
            Some((at, route)) => {
                // Other requests use the old route during the lookup.
                *at = now;
                Some(route.clone())
            }
            None => None,
        };
        let deadline = now + LOOKUP_TIMEOUT;
        let permit = timeout_at(deadline, self.lookups.acquire()).await;
        if let Some((_, route)) = self.routes().get(topic).filter(|_| stale.is_none()) {
            return Ok(route.clone());
        }
        let decode = |body: &[u8]| placement::decode_route(body).map(Some);
        let request = route_request(topic);
        let result = if permit.is_ok() {
            self.lookup(&request, decode, placement::decode_remark, deadline).await
        } else {
            Err("timed out".into())
        };
        match result {
            Ok(route) => {
                self.insert(topic, (now, route.clone()));
                Ok(route)
            }
            Err(reason) => stale.ok_or_else(|| {
                format!("the broker cannot get the route of topic [{topic}] from a NameServer: {reason}; retry later")
            }),
        }
    }

    /// Returns the registered brokers, and looks them up first if the cached list is older than `max_age`.
    pub(crate) async fn cluster(&self, max_age: Duration) -> Result<Arc<ClusterInfo>, String> {
        if self.namesrvs.is_empty() {
            return Ok(Arc::default());
        }
        let cached = || self.cluster.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        let stale = match &mut *cached() {
            Some((at, cluster)) if now < *at + max_age => return Ok(Arc::clone(cluster)),
            Some((at, cluster)) => {
                *at = now;
                Some(Arc::clone(cluster))
            }
            None => None,
        };
        let deadline = now + LOOKUP_TIMEOUT;
        let permit = timeout_at(deadline, self.lookups.acquire()).await;
        if let Some((_, cluster)) = cached().as_ref().filter(|_| stale.is_none()) {
            return Ok(Arc::clone(cluster));
        }
        // A NameServer that has just restarted lists no brokers.
        let decode = |body: &[u8]| ClusterInfo::decode(body).map(|info| Some(info).filter(|it| !it.brokers.is_empty()));
        let request = Request::ClusterInfo;
        let result = if permit.is_ok() {
            self.lookup(&request, decode, |_| None, deadline).await
        } else {
            Err("timed out".into())
        };
        match result {
            Ok(Some(cluster)) => Ok(Arc::clone(&cached().insert((now, cluster)).1)),
            Ok(None) => Ok(stale.unwrap_or_default()),
            Err(reason) => stale.ok_or_else(|| {
                format!("the broker cannot get the list of brokers from a NameServer: {reason}; retry later")
            }),
        }
    }

    /// Returns the names of the brokers that have recently left a NameServer. The list is empty if no NameServer reports
    /// any; Apache's NameServer does not support the request.
    pub(crate) async fn departed_brokers(&self) -> Vec<String> {
        let decode = |body: &[u8]| {
            let entries: Vec<serde_json::Value> = serde_json::from_slice(body).unwrap_or_default();
            let names: Vec<String> =
                entries.iter().filter_map(|entry| entry["name"].as_str().map(Into::into)).collect();
            Ok(Some(names).filter(|names| !names.is_empty()))
        };
        let deadline = Instant::now() + LOOKUP_TIMEOUT;
        let Ok(_permit) = timeout_at(deadline, self.lookups.acquire()).await else { return Vec::new() };
        let names = self.lookup(&Request::Namesrv(Namesrv::Departed), decode, |_| None, deadline).await;
        names.ok().flatten().map(Arc::unwrap_or_clone).unwrap_or_default()
    }

    fn routes(&self) -> MutexGuard<'_, HashMap<String, (Instant, Route)>> {
        self.routes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn insert(&self, topic: &str, entry: (Instant, Route)) {
        let mut routes = self.routes();
        if routes.len() >= MAX_ROUTES
            && let Some(evicted) = routes.keys().next().cloned()
        {
            routes.remove(&evicted);
        }
        routes.insert(topic.into(), entry);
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
        socket.write_all(&sign::request(request, RequestId(1), false, self.credentials.as_ref())).await?;
        socket.flush().await?;
        let (mut frames, mut bytes) = (Frames::new(), Vec::new());
        let malformed = |error: WireError| io::Error::other(error.to_string());
        while frames.split(&mut bytes, MAX_FRAME).map_err(malformed)? == 0 {
            if socket.read_buf(&mut bytes).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let response = Response::from_frame(frames.get(0, &bytes).ok_or(io::ErrorKind::InvalidData)?);
        match response.code {
            Code::SUCCESS => Ok((decode(response.body).map_err(malformed)?, String::new())),
            Code::TOPIC_NOT_EXIST => Ok((None, response.remark.into())),
            _ => Err(io::Error::other(response.remark)),
        }
    }
}
