//! Serves a remoting connection at a front door. The client either asks for a tunnel to one broker, or its requests are
//! spread over connections of its own to the NameServers and masters.
//!
//! Invariants:
//! - Requests are forwarded unchanged, so their signatures stay valid.
//! - A request is never sent twice to a broker. If its connection is lost, the client gets an error.
//! - Until the client has authenticated to this node, it can only open a tunnel (SEC-7).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use skylark_core::auth::Principal;
use skylark_core::ids::ConnId;
use skylark_core::wire::codes::{Code, request as rc};
use skylark_core::wire::frame::Frame;
use skylark_core::wire::front_door;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_tools::net::exchange::{Parsed, frame_len};
use tokio::time::{Instant, Sleep, sleep, timeout_at};

use super::exchange::{Exchange, refuse};
use super::handshake::{encode_reply, text};
use super::old_clients::{VipWatch, describe_ambiguous};
use super::pipe::{MAX_UNSENT_BYTES, Pipe, tunnel};
use super::routing::{Server, route, unavailable};
use super::{Client, Forwarder};
use crate::server::accept::Accepted;
use crate::server::acl::SharedAcl;
use crate::server::budget::{AUTH_TIMEOUT, Reservation, frame_timeout};
use crate::server::old_passwords;
use crate::server::sign_ins::{Protocol, SignIn};
use crate::tls::Socket;

/// Reading pauses while a server has this many of the client's requests.
pub(super) const MAX_IN_FLIGHT: usize = 16_384;
/// Number of a broker's requests to the client whose responses are still expected.
const MAX_BROKER_REQUESTS: usize = 1024;
/// Time after which a silent NameServer no longer delays the others' responses. Clients wait for 3 s.
const NAMESRV_TIMEOUT: Duration = Duration::from_millis(2500);

pub(crate) async fn serve(door: Arc<Forwarder>, acl: Arc<SharedAcl>, accepted: Accepted) {
    if accepted.to.as_ref().is_some_and(|to| !door.directory.namesrvs.contains(to)) {
        return door.relay(accepted).await;
    }
    let Accepted { socket, source, reservation, bytes, websocket, to: namesrv, .. } = accepted;
    let mut pipe = Pipe::new(socket, websocket, bytes);
    pipe.confirm();
    let (upstreams, exchanges, heartbeat, token) = Default::default();
    let client = source.client();
    let mut session = ForwardedSession {
        door,
        acl,
        client,
        namesrv,
        pipe,
        reservation,
        upstreams,
        exchanges,
        partial_bytes: 0,
        vip: VipWatch::default(),
        heartbeat,
        token,
    };
    match session.run().await {
        Ok(server) => tunnel(session.pipe, server, session.reservation, None).await,
        Err(error) => {
            tracing::debug!(peer = %client.address, %error, "front door connection closed");
            tokio::join!(
                session.pipe.close(None),
                futures::future::join_all(session.upstreams.into_iter().map(Upstream::finish))
            );
        }
    }
}

struct ForwardedSession {
    door: Arc<Forwarder>,
    acl: Arc<SharedAcl>,
    client: Client,
    /// The one NameServer that the client has asked for. A tunnel to it would let the client register a broker.
    namesrv: Option<String>,
    pipe: Pipe,
    reservation: Reservation,
    upstreams: Vec<Upstream>,
    /// The requests in flight by id, and the total size of their incomplete responses.
    exchanges: BTreeMap<i32, Exchange>,
    partial_bytes: usize,
    /// The client's latest heartbeat and token frames. They start each new connection to a broker or a NameServer.
    heartbeat: Vec<u8>,
    token: Vec<u8>,
    vip: VipWatch,
}

impl ForwardedSession {
    /// Forwards requests until the connection fails, or until it becomes a tunnel to the returned server.
    async fn run(&mut self) -> io::Result<Socket> {
        let started_at = Instant::now();
        loop {
            let input = std::mem::take(&mut self.pipe.input);
            let mut at = 0;
            let mut parsed = Parsed::default();
            while let Some(len) = frame_len(&input[at..])? {
                let bytes = &input[at..at + len];
                at += len;
                if let Some(server) = self.on_client_frame(bytes, parsed.parse(bytes)?).await? {
                    self.pipe.input = input[at..].into();
                    return Ok(server);
                }
            }
            // An idle connection keeps no buffer.
            drop(parsed);
            self.pipe.input = if at == 0 { input } else { { input }.split_off(at) };
            if self.reservation.is_unverified() && self.acl.is_enabled() && !self.client.is_operator {
                let deadline = started_at + frame_timeout(self.pipe.input.len()).max(AUTH_TIMEOUT);
                timeout_at(deadline, poll_fn(|cx| self.poll_input(cx))).await??;
            } else {
                poll_fn(|cx| self.poll_input(cx)).await?;
            }
        }
    }

    /// Moves the servers' traffic until the client sends more.
    fn poll_input(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            self.pipe.write(cx)?;
            let has_space = self.pipe.unsent() < MAX_UNSENT_BYTES;
            let mut has_progress = false;
            for index in (0..self.upstreams.len()).rev() {
                let Poll::Ready(result) = self.upstreams[index].poll(cx, has_space) else { continue };
                has_progress = true;
                if let Err(error) = result.and_then(|()| self.on_server_input(index)) {
                    let Upstream { server: Server::Broker(name) | Server::Namesrv(name), pending, .. } =
                        self.upstreams.swap_remove(index);
                    let reason = format!("the front door got no response from {name}: {error}");
                    for id in pending {
                        self.update(id, |exchange, _| exchange.on_lost(&reason));
                    }
                }
            }
            let upstream_bytes: usize = self.upstreams.iter().map(Upstream::heap_size).sum();
            let state_bytes = self.heartbeat.len() + self.token.len() + self.exchanges.len() * size_of::<Exchange>();
            if !self.reservation.resize(self.pipe.heap_size() + upstream_bytes + state_bytes + self.partial_bytes) {
                return Poll::Ready(Err(io::ErrorKind::OutOfMemory.into()));
            }
            if !has_progress {
                let can_read = has_space && self.upstreams.iter().all(Upstream::has_space);
                return if can_read { self.pipe.poll_read(cx) } else { Poll::Pending };
            }
        }
    }

    /// Updates a request, and responds to it if that completes it.
    fn update(&mut self, id: i32, step: impl FnOnce(&mut Exchange, Option<&Forwarder>) -> Option<Vec<u8>>) {
        let Some(mut exchange) = self.exchanges.remove(&id) else { return };
        self.partial_bytes -= exchange.heap_size();
        if let Some(response) = step(&mut exchange, self.namesrv.is_none().then_some(&self.door)) {
            self.pipe.send(&response);
            // The client may use the id again before the slower servers respond.
            for upstream in &mut self.upstreams {
                upstream.superseded.extend(upstream.pending.take(&id));
            }
        } else {
            self.partial_bytes += exchange.heap_size();
            self.exchanges.insert(id, exchange);
        }
    }

    fn on_server_input(&mut self, index: usize) -> io::Result<()> {
        let input = self.upstreams[index].take_frames()?;
        let mut rest = &input[..];
        let mut parsed = Parsed::default();
        while let Some(bytes) = frame_len(rest)?.and_then(|len| rest.split_off(..len)) {
            let frame = parsed.parse(bytes)?;
            let upstream = &mut self.upstreams[index];
            let id = frame.opaque();
            if !frame.is_response() {
                upstream.requests.extend((!frame.is_oneway()).then_some(id));
                upstream.requests.drain(..upstream.requests.len().saturating_sub(MAX_BROKER_REQUESTS));
                self.pipe.send(bytes);
            } else if !take(&mut upstream.superseded, id) && upstream.pending.remove(&id) {
                self.update(id, |exchange, door| exchange.on_response(bytes, &frame, door));
            }
        }
        Ok(())
    }

    async fn on_client_frame(&mut self, bytes: &[u8], frame: Frame<'_>) -> io::Result<Option<Socket>> {
        let call = frame.call(ConnId(0));
        if frame.is_response() {
            if let Some(upstream) =
                self.upstreams.iter_mut().find_map(|it| take(&mut it.requests, call.opaque).then_some(it))
            {
                upstream.send(bytes);
            }
        } else if call.code == front_door::TUNNEL && self.upstreams.is_empty() {
            let to = text(&frame, "to").unwrap_or_default();
            self.namesrv = self.door.directory.namesrvs.iter().find(|namesrv| *namesrv == to).cloned();
            let server = match self.namesrv {
                Some(_) => self.door.connect(to, self.client).await.map(|_| None).map_err(Into::into),
                None => Box::pin(self.door.connect_registered(to, self.client)).await.map(Some),
            };
            let reply = server.as_ref().map_or_else(|error| Reply::Refused(error.into()), |_| Reply::Done);
            self.pipe.send(&encode_reply(&call, &reply));
            return server.map_err(|error| io::Error::other(error.message));
        } else if let Err(refusal) = self.forward(bytes, &frame).await {
            self.pipe.send(&refuse(&call, refusal));
        }
        Ok(None)
    }

    async fn forward(&mut self, bytes: &[u8], frame: &Frame<'_>) -> Result<(), Refusal> {
        if self.reservation.is_unverified() {
            let locate = |it: Refusal| {
                Refusal::new(it.code, format!("{} (refused by the broker that runs this front door)", it.remark))
            };
            Box::pin(self.authenticate(frame)).await.map_err(locate)?;
        }
        let door = &self.door;
        let ip = self.client.address.ip();
        door.report_unserved(self.vip.on_request(frame, ip));
        let (servers, quorum) = route(door, frame, &self.heartbeat).await.inspect_err(|refusal| {
            door.report_unserved(describe_ambiguous(frame, ip).filter(|_| refusal.code == Code::NO_PERMISSION));
        })?;
        let servers = self.namesrv.clone().map_or(servers, |address| vec![Server::Namesrv(address)]);
        if servers.is_empty() {
            return Err(unavailable("no broker of the front door's cluster is registered; retry later"));
        }
        let id = (!frame.is_oneway()).then(|| frame.opaque());
        if let Some(id) = id {
            self.update(id, |_, _| Some(Vec::new()));
            self.exchanges.insert(id, Exchange::new(frame, servers.len(), quorum));
        }
        for server in servers {
            let index = self.upstreams.iter().position(|upstream| upstream.server == server).unwrap_or_else(|| {
                let first = if matches!(server, Server::Broker(_)) { &self.heartbeat } else { &self.token };
                self.upstreams.push(Upstream::open(&self.door, server, self.client, first.clone()));
                self.upstreams.len() - 1
            });
            self.upstreams[index].pending.extend(id);
            self.upstreams[index].send(bytes);
        }
        match frame.code() {
            rc::HEART_BEAT => self.heartbeat = bytes.into(),
            // The heartbeat would register the group again.
            rc::UNREGISTER_CLIENT if text(frame, "consumerGroup").is_some() => self.heartbeat.clear(),
            rc::AUTHENTICATE => self.token = bytes.into(),
            _ => {}
        }
        Ok(())
    }

    async fn authenticate(&mut self, frame: &Frame<'_>) -> Result<(), Refusal> {
        let sign_in = SignIn(Protocol::Remoting, self.client.address.ip());
        if frame.code() == rc::AUTHENTICATE {
            return self.acl.admit_subject(&self.acl.verify_token(frame.body(), sign_in).await?, &mut self.reservation);
        }
        let principal = self.acl.access().map(|access| {
            let principal = access.identify(frame, self.client.is_operator);
            principal.or_else(|refusal| old_passwords::identify(&access, frame, sign_in.1).ok_or(refusal))
        });
        let principal = principal.transpose();
        if principal.inspect_err(|refusal| sign_in.refuse_frame(frame, refusal))? != Some(Principal::Anonymous) {
            self.reservation.mark_established();
        }
        Ok(())
    }
}

fn take(ids: &mut VecDeque<i32>, id: i32) -> bool {
    ids.iter().position(|other| *other == id).and_then(|at| ids.remove(at)).is_some()
}

/// Resolves to a new connection, and to a future that ends when the server has lost its role.
pub(super) type Connecting = BoxFuture<'static, Result<(Socket, BoxFuture<'static, ()>), String>>;

/// The client's connection to one server.
pub(super) struct Upstream {
    server: Server,
    /// Opens the connection, and afterward fails when it must close.
    task: Connecting,
    /// The output that waits for the connection.
    queued: Vec<u8>,
    pipe: Option<Pipe>,
    /// The ids of the client's requests that wait for this server, and of those that no longer need its response.
    pending: BTreeSet<i32>,
    superseded: VecDeque<i32>,
    /// The ids of the server's requests to the client.
    requests: VecDeque<i32>,
    silence: Option<Pin<Box<Sleep>>>,
}

impl Upstream {
    pub(super) fn open(door: &Arc<Forwarder>, server: Server, client: Client, queued: Vec<u8>) -> Self {
        let door = Arc::clone(door);
        let target = server.clone();
        let task = Box::pin(async move {
            match target {
                Server::Namesrv(address) => Ok((door.connect(&address, client).await?, std::future::pending().boxed())),
                Server::Broker(name) => {
                    let address = door.address_of(&name).await?;
                    Ok((door.connect(&address, client).await?, door.replaced(address).boxed()))
                }
            }
        });
        Self::new(server, task, queued)
    }

    pub(super) fn new(server: Server, task: Connecting, queued: Vec<u8>) -> Self {
        let superseded = Parsed::new(&queued).iter().map(|first| first.frame().opaque()).collect();
        Self {
            server,
            task,
            queued,
            pipe: None,
            pending: BTreeSet::new(),
            superseded,
            requests: VecDeque::new(),
            silence: None,
        }
    }

    /// Removes the complete frames from the server's input, and returns them.
    pub(super) fn take_frames(&mut self) -> io::Result<Vec<u8>> {
        let Some(pipe) = &mut self.pipe else { return Ok(Vec::new()) };
        let mut len = 0;
        while let Some(next) = frame_len(&pipe.input[len..])? {
            len += next;
        }
        if len == 0 {
            return Ok(Vec::new());
        }
        let rest = pipe.input.split_off(len);
        Ok(std::mem::replace(&mut pipe.input, rest))
    }

    pub(super) fn send(&mut self, bytes: &[u8]) {
        match &mut self.pipe {
            Some(pipe) => pipe.send(bytes),
            None => self.queued.extend_from_slice(bytes),
        }
    }

    fn in_flight(&self) -> usize {
        self.pending.len() + self.superseded.len()
    }

    pub(super) fn has_space(&self) -> bool {
        self.pipe.as_ref().map_or(self.queued.len(), Pipe::unsent) < MAX_UNSENT_BYTES
            && self.in_flight() < MAX_IN_FLIGHT
    }

    pub(super) fn heap_size(&self) -> usize {
        size_of::<Self>() + self.pipe.as_ref().map_or(self.queued.len(), Pipe::heap_size)
    }

    /// Connects and writes. Is ready after a read.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, can_read: bool) -> Poll<io::Result<()>> {
        while let Poll::Ready((socket, replaced)) = self.task.poll_unpin(cx).map_err(io::Error::other)? {
            self.pipe.insert(Pipe::new(socket, None, Vec::new())).send(&std::mem::take(&mut self.queued));
            self.task = replaced.map(|()| Err("another node has become the master; retry".into())).boxed();
        }
        let Some(pipe) = &mut self.pipe else { return Poll::Pending };
        pipe.write(cx)?;
        let read = if can_read { pipe.poll_read(cx) } else { Poll::Pending };
        if read.is_ready() || !can_read || self.in_flight() == 0 || matches!(self.server, Server::Broker(_)) {
            self.silence = None;
            return read;
        }
        let silence = self.silence.get_or_insert_with(|| Box::pin(sleep(NAMESRV_TIMEOUT)));
        silence.poll_unpin(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Delivers the last requests of a client that has left, such as one-way sends and offset commits.
    pub(super) async fn finish(mut self) {
        if self.pipe.is_none()
            && let Ok((socket, _)) = self.task.await
        {
            self.pipe.insert(Pipe::new(socket, None, Vec::new())).send(&self.queued);
        }
        if let Some(pipe) = self.pipe {
            pipe.finish().await;
        }
    }
}
