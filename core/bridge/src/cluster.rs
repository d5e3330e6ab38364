//! The bridge's connections to one cluster, on top of a core [`Client`].
//!
//! The address `HOST:PORT#N` stands for a further connection to `HOST:PORT`.
//!
//! Invariants:
//! - Every request ends with one response or one [`Notice::Failed`].
//! - Every connection that ends yields a [`Notice::Disconnected`], after the failures of its requests.
//! - All requests to one address share one reconnect backoff. A request during the backoff fails without a dial.

use alloc::collections::VecDeque;
use alloc::sync::Arc;

use skylark_client_core::raw::RawBody;
use skylark_client_core::vec_map::VecMap;
use skylark_client_core::{Client, ClientConfig, ClientError, ErrorKind, Event};
use skylark_core::ids::{ConnAddrs, ConnId, LinkId, RequestId};
use skylark_core::machine::{Machine, NoSlice};
use skylark_core::output::Output;
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::body::bridge::BridgeState;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::request::{Request, pull_flag};
use skylark_core::wire::response::Response;

use crate::backoff::Backoff;
use crate::config::{CONNECT_TIMEOUT_MS, ConfigError, Endpoint, Side};
use crate::position::mix;
use crate::routes::{ALL_BROKERS, Routes};

/// The silence after which a request fails and its connection is closed, in ms. Large uploads get more time.
const REQUEST_TIMEOUT_MS: u64 = 30_000;
/// Maximum delay before a server that refused the token is dialed again, in ms. Each attempt costs a handshake.
const MAX_TOKEN_RETRY_MS: u64 = 300_000;
/// Maximum delay after a refusal for a quota, in ms. The quota may be raised in the meantime.
const MAX_QUOTA_DELAY_MS: u64 = 300_000;
/// Maximum length of a server's remark in an error message, in bytes.
const MAX_REMARK: usize = 280;

/// Identifies a request, over both clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

/// The receiver of a request's result.
#[derive(Clone, Debug)]
pub enum Owner {
    /// The lane with this index.
    Lane(usize),
    /// The topic with this index, which checks for new and absent queues.
    Topic(usize),
    /// The load of the messages that the topic with this index has received.
    Received(usize),
    Reports,
    CenterReports,
    Saved,
    /// The lookup of this topic's route, and the number of NameServers that have failed it.
    Route(Arc<str>, usize),
    /// The result is ignored.
    Ignored,
}

/// The reason why the bridge cannot continue, for the status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    pub state: BridgeState,
    pub message: Arc<str>,
    /// Whether the server is only overloaded, which usually passes.
    pub is_busy: bool,
}

/// Something that the bridge must react to.
#[derive(Debug)]
pub enum Notice {
    /// A request got no response. Its server will not be dialed before `retry_at`.
    Failed {
        ticket: Ticket,
        owner: Owner,
        fault: Fault,
        retry_at: Instant,
    },
    Disconnected {
        address: Arc<str>,
        fault: Fault,
        retry_at: Instant,
    },
    TokenNeeded,
}

#[derive(Debug)]
pub struct Cluster {
    side: Side,
    pub client: Client,
    pub routes: Routes,
    /// The index of the NameServer in use.
    namesrv: usize,
    servers: VecMap<Arc<str>, Server>,
    dials: VecMap<LinkId, Arc<str>>,
    pending: VecMap<Ticket, (Owner, Arc<str>)>,
    last_ticket: u64,
    keepalive_ms: u64,
    seed: u64,
    pub notices: VecDeque<Notice>,
    pub outputs: VecDeque<Output<NoSlice>>,
}

#[derive(Debug)]
struct Server {
    conn: Option<ConnId>,
    keepalive_at: Instant,
    backoff: Backoff,
    /// The cause of the current backoff.
    fault: Option<Fault>,
}

impl Side {
    /// Returns the maximum delay between two attempts, in ms.
    pub(crate) const fn max_retry_ms(self) -> u64 {
        match self {
            Self::Local => 2_000,
            Self::Remote => 50_000,
        }
    }
}

impl Fault {
    pub fn new(state: BridgeState, message: String) -> Self {
        Self { state, message: message.into(), is_busy: false }
    }

    /// Describes a refusal. `permission` is the remedy if the server denied access.
    pub fn refused(request: &str, response: &Response<'_>, permission: &str) -> Self {
        let remedy = match response.code {
            Code::NO_PERMISSION if response.reason().is_some_and(Reason::is_authentication_failure) => {
                "check the bridge's access key and secret key"
            }
            Code::NO_PERMISSION if response.reason() == Some(Reason::ReaderNotPermitted) => {
                "the bridge needs Sub on the group SKYLARK_READER and on the topic"
            }
            Code::NO_PERMISSION => permission,
            Code::REQUEST_CODE_NOT_SUPPORTED if request.contains("NameServer") => {
                "check that the address is that of a NameServer or a gateway, not of a broker"
            }
            Code::SUBSCRIPTION_GROUP_NOT_EXIST => "create the consumer group there",
            Code::MESSAGE_ILLEGAL => "check the bridge's mapping, which names a lite topic as PARENT/NAME",
            Code::TOPIC_NOT_EXIST => "the bridge continues once the topic exists",
            _ => "the bridge keeps retrying",
        };
        let message = format!("{request}: {}; {remedy}", describe(response));
        Self { is_busy: is_busy(response), ..Self::new(BridgeState::Paused, message) }
    }
}

/// Returns an address without the number of its connection.
pub fn server_of(address: &str) -> &str {
    address.rsplit_once('#').map_or(address, |(server, _)| server)
}

/// Returns whether a server has refused a request because of its load or a quota.
pub fn is_busy(response: &Response<'_>) -> bool {
    matches!(response.code, Code::SYSTEM_BUSY | Code::FLOW_CONTROL)
}

/// Returns the delay in ms that a server has asked for, if it has refused a request for a rate quota.
pub fn quota_delay_ms(response: &Response<'_>) -> Option<u64> {
    response.quota_delay_ms().map(|ms| ms.clamp(1, MAX_QUOTA_DELAY_MS))
}

/// Returns a response's code and the start of its remark.
pub fn describe(response: &Response<'_>) -> String {
    let remark = &response.remark[..response.remark.floor_char_boundary(MAX_REMARK)];
    let remark = remark.trim().replace(char::is_control, " ");
    let separator = if remark.is_empty() { "" } else { ": " };
    format!("{} ({}){separator}{remark}", response.code.name(), response.code.0)
}

impl Cluster {
    pub fn new(
        side: Side,
        endpoint: &Endpoint,
        name: &str,
        keepalive_ms: u64,
        seed: u64,
        now: Now,
    ) -> Result<Self, ConfigError> {
        /// An interval in ms that keeps the client's periodic work from ever running.
        const NEVER_MS: u64 = 1 << 42;
        let config = ClientConfig {
            credentials: endpoint.credentials.clone(),
            connect_timeout: CONNECT_TIMEOUT_MS,
            request_timeout: REQUEST_TIMEOUT_MS,
            route_interval: NEVER_MS,
            heartbeat_interval: NEVER_MS,
            commit_interval: NEVER_MS,
            ..ClientConfig::new(endpoint.namesrvs.clone(), name)
        };
        let mut client = Client::new(config, seed, now).map_err(|error| ConfigError(error.message))?;
        if endpoint.uses_token {
            client.use_tokens();
        }
        Ok(Self {
            side,
            client,
            routes: Routes::new(side, seed, now.mono),
            namesrv: (seed % endpoint.namesrvs.len() as u64) as usize,
            servers: VecMap::new(),
            dials: VecMap::new(),
            pending: VecMap::new(),
            last_ticket: side as u64,
            keepalive_ms,
            seed,
            notices: VecDeque::new(),
            outputs: VecDeque::new(),
        })
    }

    pub fn send(&mut self, now: Now, address: &Arc<str>, request: &Request<'_>, owner: Owner) -> Ticket {
        self.send_with_body(now, address, request, (0, &mut |_| {}), owner)
    }

    /// Sends a request whose body a function writes directly into the frame.
    pub fn send_with_body(
        &mut self,
        now: Now,
        address: &Arc<str>,
        request: &Request<'_>,
        body: RawBody<'_>,
        owner: Owner,
    ) -> Ticket {
        self.last_ticket += 2;
        let ticket = Ticket(self.last_ticket);
        self.pending.insert(ticket, (owner, address.clone()));
        let keepalive_at = now.mono.plus_ms(self.keepalive_ms);
        let server = self.server(address);
        if let Some(fault) =
            server.fault.clone().filter(|_| server.conn.is_none() && now.mono < server.backoff.retry_at)
        {
            let retry_at = server.backoff.retry_at;
            self.fail(now, ticket, fault, retry_at);
            return ticket;
        }
        let mut timeout_ms = REQUEST_TIMEOUT_MS + if server.conn.is_none() { CONNECT_TIMEOUT_MS } else { 0 };
        match request {
            // A long poll proves nothing about the link, so it does not replace a keepalive.
            Request::Pull(pull) if pull.sys_flag & pull_flag::SUSPEND != 0 => timeout_ms += pull.suspend_ms as u64,
            _ => server.keepalive_at = keepalive_at,
        }
        self.client.send_raw(now, address, request, body, timeout_ms, ticket.0);
        ticket
    }

    /// Sends the route lookups that are due.
    pub fn look_up_routes(&mut self, now: Now) {
        while let Some(topic) = self.routes.take_due(now.mono) {
            self.look_up(now, topic, 0);
        }
    }

    fn look_up(&mut self, now: Now, topic: Arc<str>, failures: usize) {
        let request = match &*topic {
            ALL_BROKERS => Request::ClusterInfo,
            topic => Request::Route { topic, standard_json: true, zone: None },
        };
        let address = self.client.config().namesrvs[self.namesrv].as_str().into();
        self.send(now, &address, &request, Owner::Route(topic.clone(), failures));
    }

    /// Returns a connected address that needs a keepalive, or that can be closed if the bridge no longer uses it.
    pub fn idle_address(&self, now: Instant) -> Option<Arc<str>> {
        let mut servers = self.servers.iter();
        servers
            .find(|(_, server)| server.conn.is_some() && server.keepalive_at <= now)
            .map(|(address, _)| address.clone())
    }

    pub fn needs_keepalive(&self, now: Instant, address: &str) -> bool {
        self.servers.get(address).is_some_and(|server| server.conn.is_some() && server.keepalive_at <= now)
    }

    /// Sends the smallest request that any server answers without a permission.
    pub fn send_keepalive(&mut self, now: Now, address: &Arc<str>, owner: Owner) -> Ticket {
        let request = Request::UnregisterClient { client_id: "k", producer_group: None, consumer_group: None };
        self.send(now, address, &request, owner)
    }

    /// Returns whether a request whose result matters is in flight to this address.
    pub fn is_awaited(&self, address: &str) -> bool {
        self.pending.values().any(|(owner, to)| **to == *address && !matches!(owner, Owner::Ignored))
    }

    /// Closes a connection that has no requests in flight.
    pub fn close_unused(&mut self, now: Now, address: &Arc<str>) {
        self.server(address).conn = None;
        self.pending.retain(|_, (_, to)| to != address);
        self.client.disconnect(now, address);
    }

    /// Records that a server has moved messages, so that its next failure starts a new backoff.
    pub fn record_progress(&mut self, address: &str) {
        if let Some(server) = self.servers.get_mut(address) {
            server.backoff.reset();
        }
    }

    /// Ends all backoffs, and checks the open connections.
    pub fn wake(&mut self, now: Now) {
        for server in self.servers.values_mut() {
            server.backoff.reset();
            server.keepalive_at = now.mono;
        }
        self.routes.wake();
        self.client.wake(now);
    }

    pub fn has_conn(&self, conn: ConnId) -> bool {
        self.servers.values().any(|server| server.conn == Some(conn))
    }

    pub fn on_linked(&mut self, now: Now, link: LinkId, conn: ConnId, addrs: ConnAddrs) {
        let address = self.dials.remove(&link);
        let link = LinkId(link.0 / 2);
        self.client.handle_linked(now, link, conn, addrs);
        // If the dial has timed out, the client closes the connection at once.
        if let Some(address) = address {
            self.server(&address).conn = Some(conn);
        }
    }

    pub fn on_link_failed(&mut self, now: Now, link: LinkId, reason: &str) {
        self.dials.remove(&link);
        self.client.handle_link_failed(now, LinkId(link.0 / 2), reason);
    }

    pub fn on_closed(&mut self, now: Now, conn: ConnId) {
        self.client.handle_closed(now, conn);
        self.process(now, Vec::from([conn]));
    }

    /// Returns the request that a response belongs to, unless the cluster has handled the response itself.
    pub fn on_response(
        &mut self,
        now: Now,
        conn: ConnId,
        id: RequestId,
        response: &Response<'_>,
    ) -> Option<(Ticket, Owner)> {
        let ticket = Ticket(self.client.handle_raw_response(now, conn, id, response)?);
        match self.pending.remove(&ticket)?.0 {
            Owner::Route(topic, _) => {
                self.routes.on_response(now.mono, &topic, response);
                None
            }
            owner => Some((ticket, owner)),
        }
    }

    /// Converts the client's outputs, events and failures. `closed` lists the connections that the driver has lost.
    pub fn process(&mut self, now: Now, mut closed: Vec<ConnId>) {
        let mut failures = Vec::new();
        while let Some((tag, error)) = self.client.poll_raw_failure() {
            let Some(address) = self.pending.get(&Ticket(tag)).map(|(_, address)| address.clone()) else { continue };
            // The outcome of the request is unknown, and only a new connection fences it.
            if error.kind == ErrorKind::Timeout {
                self.client.disconnect(now, &address);
            }
            let (fault, retry_at) = self.back_off(now.mono, &address, &error);
            failures.push((Ticket(tag), fault, retry_at));
        }
        closed.extend(self.take_outputs());
        let mut lost = Vec::new();
        for (address, server) in self.servers.iter_mut() {
            if server.conn.take_if(|conn| closed.contains(conn)).is_some() {
                lost.push(address.clone());
            }
        }
        let has_failures = !failures.is_empty();
        for (ticket, fault, retry_at) in failures {
            self.fail(now, ticket, fault, retry_at);
        }
        for address in lost {
            let error = ClientError::new(ErrorKind::Connect, format!("the connection to {address} closed"));
            let (fault, retry_at) = self.back_off(now.mono, &address, &error);
            self.notices.push_back(Notice::Disconnected { address, fault, retry_at });
        }
        while let Some(event) = self.client.poll_event() {
            self.notices.extend((event == Event::TokenNeeded).then_some(Notice::TokenNeeded));
        }
        // A failed lookup has moved on to the next NameServer.
        if has_failures {
            self.process(now, Vec::new());
        }
    }

    /// Moves the client's outputs to `outputs`. Returns the connections that the client has closed.
    fn take_outputs(&mut self) -> Vec<ConnId> {
        let mut closed = Vec::new();
        while let Some(mut output) = self.client.poll_output() {
            match &mut output {
                Output::Dial { link, address } => {
                    let target: Arc<str> = self.client.dial_target(*link).unwrap_or(address).into();
                    // The two clients number their links independently.
                    *link = LinkId(link.0.wrapping_mul(2) | self.side as u32);
                    self.dials.retain(|_, earlier| *earlier != target);
                    self.dials.insert(*link, target);
                    *address = format!("{}/{}", self.side, server_of(address));
                }
                Output::Close { conn } => closed.push(*conn),
                _ => {}
            }
            self.outputs.push_back(output);
        }
        closed
    }

    /// Starts the backoff of an address, unless it is running. Returns its cause and its end.
    fn back_off(&mut self, now: Instant, address: &Arc<str>, error: &ClientError) -> (Fault, Instant) {
        let side = self.side;
        let server = self.server(address);
        if let Some(fault) = server.fault.clone().filter(|_| now < server.backoff.retry_at) {
            return (fault, server.backoff.retry_at);
        }
        let (state, max_ms) = match error.kind {
            // In a page, a token provider usually calls a backend, so it fails whenever the network is down.
            ErrorKind::Token if cfg!(target_family = "wasm") && error.reason == Some(Reason::TokenProviderFailed) => {
                (BridgeState::Offline, MAX_TOKEN_RETRY_MS)
            }
            ErrorKind::Token => (BridgeState::Paused, MAX_TOKEN_RETRY_MS),
            _ => (BridgeState::Offline, side.max_retry_ms()),
        };
        let mut message = format!("{side} cluster: {error}").replace(&**address, server_of(address));
        if side == Side::Remote && error.reason == Some(Reason::UntrustedCertificate) {
            message += "; if a private CA signed its certificate, set bridge.tlsCa";
        }
        let fault = Fault::new(state, message);
        server.fault = Some(fault.clone());
        (fault, server.backoff.fail(now, max_ms))
    }

    fn fail(&mut self, now: Now, ticket: Ticket, fault: Fault, retry_at: Instant) {
        let Some((owner, address)) = self.pending.remove(&ticket) else { return };
        let Owner::Route(topic, failures) = owner else {
            return self.notices.push_back(Notice::Failed { ticket, owner, fault, retry_at });
        };
        let namesrvs = &self.client.config().namesrvs;
        if *namesrvs[self.namesrv] == *address {
            self.namesrv = (self.namesrv + 1) % namesrvs.len();
        }
        if failures + 1 < namesrvs.len() {
            self.look_up(now, topic, failures + 1);
        } else {
            self.routes.on_failure(now.mono, &topic, fault, retry_at);
        }
    }

    fn server(&mut self, address: &Arc<str>) -> &mut Server {
        let seed = mix(self.seed, self.last_ticket);
        let new = || Server { conn: None, keepalive_at: Instant(0), backoff: Backoff::new(seed), fault: None };
        self.servers.get_or_insert_entry(&**address, || (address.clone(), new())).1
    }

    pub fn deadline(&self) -> Option<Instant> {
        let keepalives = self.servers.values().filter(|server| server.conn.is_some()).map(|server| server.keepalive_at);
        keepalives.chain([self.routes.deadline()]).chain(self.client.poll_timeout()).min()
    }
}
