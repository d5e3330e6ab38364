//! The HTTP/2 connections on which a server forwards one client connection's calls to brokers.
//!
//! A forwarded call carries the client's own headers, so the destination authenticates and authorizes the client.

use std::collections::HashMap;
use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::{Ping, PingPong, SendStream};
use http::{HeaderMap, Request, header};
use skylark_grpc::metadata::{FORWARDED_FOR, FRONT_DOOR, MAX_HOPS, parse_timeout};
use skylark_grpc::{Code, Method, Status, frame};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::server::accept::Source;
use crate::server::forward::{Client, Forwarder};

const GRPC_TIMEOUT: &str = "grpc-timeout";
/// Timeout for a broker to accept a connection and answer a ping. It leaves time to try another broker within the 3 s
/// that clients wait by default.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
/// Interval between pings, and the timeout for each.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// Timeout for a unary call that has no earlier deadline.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Flow control windows, which bound the memory for responses that the client has not read yet.
const STREAM_WINDOW_BYTES: u32 = 64 << 10;
const CONNECTION_WINDOW_BYTES: u32 = 8 * STREAM_WINDOW_BYTES;
/// Number of entries at which the closed connections are forgotten.
const MAX_IDLE_SLOTS: usize = 64;
const MAX_HEADER_BYTES: u32 = 16 << 10;
/// Maximum size of the response to a unary call that a handler forwards.
const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// The connections to brokers of one client connection. They close when this value is dropped, which ends the client's
/// sessions on those brokers.
pub(super) struct Upstreams {
    source: Source,
    forwarder: Option<Arc<Forwarder>>,
    /// The connections by the addresses of the broker and the client. A proxy's connection has many clients.
    by_address: Mutex<HashMap<(String, IpAddr), Slot>>,
}

/// The connection to one broker. Its lock is held while connecting, so that concurrent calls share a connection.
type Slot = Arc<tokio::sync::Mutex<Option<GrpcUpstream>>>;

fn is_open(slot: &Slot) -> bool {
    slot.try_lock().is_ok_and(|slot| slot.as_ref().is_some_and(|upstream| !upstream.driver.is_finished()))
}

struct GrpcUpstream {
    sender: SendRequest<Bytes>,
    driver: JoinHandle<()>,
}

impl Drop for GrpcUpstream {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Upstreams {
    pub(super) fn new(source: Source, forwarder: Option<Arc<Forwarder>>) -> Self {
        Self { source, forwarder, by_address: Mutex::default() }
    }

    /// Returns whether a connection to `address` is open.
    pub(super) fn is_connected(&self, address: &str, headers: &HeaderMap) -> bool {
        let slots = self.by_address.lock().unwrap_or_else(PoisonError::into_inner);
        slots.get(&(address.into(), self.source.of_request(headers).addrs.peer.ip())).is_some_and(is_open)
    }

    /// Starts a call to the broker at `address`, which must come from a NameServer.
    pub(super) async fn open(
        &self,
        address: &str,
        method: Method,
        headers: &HeaderMap,
    ) -> Result<(ResponseFuture, SendStream<Bytes>), Status> {
        let forwarder = self.forwarder.as_ref().ok_or_else(|| unreachable(address, "this port forwards nothing"))?;
        let client = self.source.of_request(headers).client();
        let request = Self::request(forwarder, client, address, method, headers)?;
        let slot = {
            let mut slots = self.by_address.lock().unwrap_or_else(PoisonError::into_inner);
            if slots.len() >= MAX_IDLE_SLOTS {
                slots.retain(|_, slot| Arc::strong_count(slot) > 1 || is_open(slot));
            }
            Arc::clone(slots.entry((address.into(), client.address.ip())).or_default())
        };
        let sender = {
            let mut slot = slot.lock().await;
            match &*slot {
                Some(upstream) if !upstream.driver.is_finished() => upstream.sender.clone(),
                _ => {
                    let connected = timeout(CONNECT_TIMEOUT, Box::pin(connect(forwarder, address, client))).await;
                    let upstream = connected.map_err(|_| unreachable(address, "timed out"))?;
                    slot.insert(upstream.map_err(|error| unreachable(address, error))?).sender.clone()
                }
            }
        };
        let mut sender = sender.ready().await.map_err(|error| unreachable(address, error))?;
        sender.send_request(request, false).map_err(|error| unreachable(address, error))
    }

    /// Makes a unary call. Neither `message` nor the response has a prefix.
    pub(super) async fn unary(
        &self,
        address: &str,
        method: Method,
        headers: &HeaderMap,
        message: Bytes,
    ) -> Result<Bytes, Status> {
        let call = async {
            let failed = |error: h2::Error| unreachable(address, error);
            let (response, mut request) = self.open(address, method, headers).await?;
            send_message(&mut request, message, true).map_err(failed)?;
            let mut body = response.await.map_err(failed)?.into_body();
            let mut bytes = Vec::new();
            while let Some(data) = body.data().await.transpose().map_err(failed)? {
                if bytes.len() + data.len() > MAX_RESPONSE_BYTES {
                    return Err(unreachable(address, "the response is too large"));
                }
                bytes.extend_from_slice(&data);
                body.flow_control().release_capacity(data.len()).map_err(failed)?;
            }
            match bytes.split_first_chunk() {
                Some((prefix, message)) if *prefix == frame::prefix(message.len()) => {
                    Ok(Bytes::from(bytes).slice(frame::PREFIX_BYTES..))
                }
                _ => Err(unreachable(address, "the call ended without a response")),
            }
        };
        let timeout_ms = headers.get(GRPC_TIMEOUT).and_then(|value| parse_timeout(value.to_str().ok()?));
        let limit = timeout_ms.map_or(CALL_TIMEOUT, Duration::from_millis).min(CALL_TIMEOUT);
        timeout(limit, call).await.map_err(|_| unreachable(address, "timed out"))?
    }

    fn request(
        forwarder: &Forwarder,
        client: Client,
        address: &str,
        method: Method,
        headers: &HeaderMap,
    ) -> Result<Request<()>, Status> {
        let earlier = headers.get_all(FORWARDED_FOR).iter().map(|list| String::from_utf8_lossy(list.as_bytes()));
        let hops = earlier.chain([client.address.ip().to_string().into()]).collect::<Vec<_>>().join(",");
        if hops.split(',').count() > MAX_HOPS {
            let message = format!(
                "the call was forwarded {MAX_HOPS} times without reaching its broker, usually because the leader is changing; retry later"
            );
            return Err(Status::new(Code::HaNotAvailable, message));
        }
        let scheme = if forwarder.tls().is_some() { "https" } else { "http" };
        let mut request = Request::post(format!("{scheme}://{address}{}", method.path()))
            .header(header::CONTENT_TYPE, "application/grpc")
            .header(header::TE, "trailers")
            .header(FORWARDED_FOR, hops);
        if forwarder.front_door.is_some() || headers.contains_key(FRONT_DOOR) {
            request = request.header(FRONT_DOOR, "true");
        }
        for (name, value) in headers {
            if name.as_str().starts_with("x-mq-") || name == header::AUTHORIZATION || name == GRPC_TIMEOUT {
                request = request.header(name, value);
            }
        }
        request.body(()).map_err(|error| unreachable(address, error))
    }
}

/// Queues a message with its prefix.
pub(super) fn send_message(stream: &mut SendStream<Bytes>, message: Bytes, is_last: bool) -> Result<(), h2::Error> {
    stream.send_data(Bytes::copy_from_slice(&frame::prefix(message.len())), false)?;
    stream.send_data(message, is_last)
}

/// Queues a message of a streamed request, and waits until the broker accepts more.
pub(super) async fn send_and_wait(stream: &mut SendStream<Bytes>, message: Bytes) -> Result<(), h2::Error> {
    send_message(stream, message, false)?;
    stream.reserve_capacity(1);
    poll_fn(|cx| {
        while stream.capacity() == 0 && matches!(ready!(stream.poll_capacity(cx)), Some(Ok(_))) {}
        Poll::Ready(Ok(()))
    })
    .await
}

pub(super) fn lookup_failed(reason: String) -> Status {
    Status::new(Code::InternalServerError, reason)
}

pub(super) fn unreachable(address: &str, cause: impl std::fmt::Display) -> Status {
    let message = format!(
        "cannot forward the call to the broker at {address}: {cause}; retry, or check that the broker is running and \
         that the servers agree on TLS"
    );
    Status::new(Code::HaNotAvailable, message)
}

async fn connect(
    forwarder: &Arc<Forwarder>,
    address: &str,
    client: Client,
) -> Result<GrpcUpstream, Box<dyn std::error::Error + Send + Sync>> {
    let socket = forwarder.connect(address, client).await?;
    let replaced = Arc::clone(forwarder).replaced(address.into());
    let mut builder = h2::client::Builder::new();
    builder.initial_window_size(STREAM_WINDOW_BYTES).initial_connection_window_size(CONNECTION_WINDOW_BYTES);
    let (sender, mut connection) =
        builder.max_header_list_size(MAX_HEADER_BYTES).enable_push(false).handshake(socket).await?;
    let mut pings = connection.ping_pong().ok_or("cannot send pings")?;
    // The kernel accepts connections for a stalled process, and the handshake does not wait for the server.
    tokio::select! {
        result = &mut connection => return Err(result.map_or_else(Into::into, |()| "the connection closed".into())),
        pong = pings.ping(Ping::opaque()) => {
            pong?;
        }
    }
    let driver = tokio::spawn(async move {
        tokio::select! {
            _ = connection => {}
            () = keep_alive(pings) => {}
            () = replaced => {}
        }
    });
    Ok(GrpcUpstream { sender, driver })
}

/// Returns when the broker stops answering pings.
async fn keep_alive(mut pings: PingPong) {
    loop {
        sleep(PING_INTERVAL).await;
        if !matches!(timeout(PING_INTERVAL, pings.ping(Ping::opaque())).await, Ok(Ok(_))) {
            return;
        }
    }
}
