//! The transports for admin requests: [`Tcp`] opens a connection for each request, and [`KeepAlive`] reuses them.

use std::cell::RefCell;
use std::io;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use futures::future::LocalBoxFuture;
use skylark_admin::{Exchange, MIN_WINDOW, Transport};
use skylark_client::Connector;
use skylark_client::internal::socket;
use skylark_client::internal::socket::Socket;
use skylark_core::wire::codes::Code;
use skylark_core::wire::frame::MAX_FRAME;
use skylark_core::wire::front_door::{TUNNELED, tunnel_request};
use skylark_core::wire::reason::Reason;
use skylark_core::wire::response::Response;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf};

use crate::net::exchange::Parsed;

/// The time for which a request may make no progress. It exceeds the 10 s for which a broker waits when it forwards a
/// request to a consumer, so that the broker's response arrives first.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);

/// The maximum idle time of a connection that is reused. A server may have closed a connection that was idle for longer,
/// for example during a confirmation prompt.
const MAX_IDLE: Duration = Duration::from_secs(1);

/// A broker handles pipelined requests without serving other clients in between. Their number therefore grows only while
/// a round takes less than this.
const ROUND_TIME: Duration = Duration::from_millis(250);

/// The path to the cluster that the connection options name.
static DEFAULT_PATH: NetworkPath = NetworkPath { tls: OnceLock::new(), front_doors: Mutex::new(Vec::new()) };

/// The means to reach the servers of one cluster.
struct NetworkPath {
    /// Unset means plaintext.
    tls: OnceLock<Connector>,
    /// The NameServer addresses that have turned out to be front doors, the latest one last.
    front_doors: Mutex<Vec<String>>,
}

/// Connects to a server, through the front door if the cluster is behind one.
async fn dial(path: &NetworkPath, address: &str) -> io::Result<Socket> {
    let doors = path.front_doors.lock().unwrap_or_else(PoisonError::into_inner).clone();
    if let Some(door) = doors.last().filter(|_| doors.iter().all(|door| door != address)) {
        let (mut socket, _) = socket::dial(door, path.tls.get()).await?;
        let response = crate::net::exchange::exchange(&mut socket, &tunnel_request(address)).await?;
        match Code(response.frame().code()) {
            Code::SUCCESS => return Ok(socket),
            // The address may be that of another front door.
            _ if Response::from_frame(response.frame()).reason() == Some(Reason::NotRegistered) => {}
            _ => return Err(io::Error::other(response.frame().remark())),
        }
    }
    Ok(socket::dial(address, path.tls.get()).await?.0)
}

/// Enables TLS for all later requests if `tls` is `Some`.
pub fn set_tls(tls: Option<Connector>) {
    if let Some(tls) = tls {
        let _ = DEFAULT_PATH.tls.set(tls);
    }
}

/// Sends admin requests over TCP.
pub struct Tcp;

impl Transport for Tcp {
    fn exchange<'a>(&'a self, address: &'a str, frame: Vec<u8>) -> Exchange<'a> {
        Box::pin(async { KeepAlive::default().send(address, frame).await })
    }

    fn sleep(&self, duration: Duration) -> LocalBoxFuture<'_, ()> {
        Box::pin(tokio::time::sleep(duration))
    }
}

/// Sends admin requests over TCP, for commands that send many requests with the same credentials.
#[derive(Default)]
pub struct KeepAlive {
    /// Each idle connection, with its address and the time of its last response.
    idle: RefCell<Vec<(String, Instant, Socket)>>,
    /// Replaces [`DEFAULT_PATH`].
    path: Option<NetworkPath>,
}

impl KeepAlive {
    /// Returns a transport with its own TLS settings and front doors, for a command that uses several clusters.
    pub fn with_tls(tls: Option<Connector>) -> Self {
        let path = NetworkPath { tls: tls.map_or_default(OnceLock::from), front_doors: Mutex::default() };
        Self { path: Some(path), ..Self::default() }
    }

    /// Returns the most recently used connection, so that consecutive requests share one, as the writer of a lane must.
    fn take_idle(&self, address: &str) -> Option<Socket> {
        let mut idle = self.idle.borrow_mut();
        idle.retain(|(_, since, _)| since.elapsed() < MAX_IDLE);
        let index = idle.iter().rposition(|(known, ..)| known == address)?;
        Some(idle.remove(index).2)
    }

    async fn send(&self, address: &str, frame: Vec<u8>) -> Result<Vec<u8>, String> {
        Ok(self.send_all(address, &[frame]).await?.remove(0))
    }

    /// Pipelines `frames` on one connection, and returns their responses in the order of the request IDs.
    async fn send_all(&self, address: &str, frames: &[Vec<u8>]) -> Result<Vec<Vec<u8>>, String> {
        let path = self.path.as_ref().unwrap_or(&DEFAULT_PATH);
        let idle = self.take_idle(address);
        let hint = if idle.is_none() { " (if it requires TLS, pass --tls)" } else { "" };
        let describe = |error: io::Error| match error.kind() {
            io::ErrorKind::UnexpectedEof => format!("the server closed the connection{hint}"),
            _ => error.to_string(),
        };
        let mut socket = match idle {
            Some(socket) => socket,
            None => timed(Box::pin(dial(path, address))).await.map_err(describe)?,
        };
        let mut responses = exchange(&mut socket, frames).await.map_err(describe)?;
        responses.sort_by_cached_key(|response| Parsed::new(response).map_or(0, |parsed| parsed.frame().opaque()));
        if responses.iter().any(|it| Parsed::new(it).is_ok_and(|parsed| parsed.frame().field(TUNNELED).is_some())) {
            let mut doors = path.front_doors.lock().unwrap_or_else(PoisonError::into_inner);
            doors.retain(|door| door != address);
            doors.push(address.into());
        }
        self.idle.borrow_mut().push((address.into(), Instant::now(), socket));
        Ok(responses)
    }
}

impl Transport for KeepAlive {
    fn exchange<'a>(&'a self, address: &'a str, frame: Vec<u8>) -> Exchange<'a> {
        Box::pin(self.send(address, frame))
    }

    fn exchange_all<'a>(&'a self, address: &'a str, frames: Vec<Vec<u8>>) -> Exchange<'a, Vec<Vec<u8>>> {
        Box::pin(async move {
            let mut responses = Vec::new();
            let mut window = MIN_WINDOW;
            while responses.len() < frames.len() {
                let started = Instant::now();
                let rest = &frames[responses.len()..];
                responses.extend(self.send_all(address, &rest[..window.min(rest.len())]).await?);
                window = if started.elapsed() < ROUND_TIME {
                    (2 * window).min(frames.len())
                } else {
                    (window / 2).max(MIN_WINDOW)
                };
            }
            Ok(responses)
        })
    }

    fn sleep(&self, duration: Duration) -> LocalBoxFuture<'_, ()> {
        Box::pin(tokio::time::sleep(duration))
    }
}

async fn exchange(socket: &mut Socket, frames: &[Vec<u8>]) -> io::Result<Vec<Vec<u8>>> {
    // A server stops reading while its responses are unread.
    let (mut reader, mut writer) = tokio::io::split(socket);
    let write = async {
        timed(writer.write_all(&frames.concat())).await?;
        timed(writer.flush()).await
    };
    let read = async {
        let mut responses = Vec::new();
        while responses.len() < frames.len() {
            responses.push(read_frame(&mut reader).await?);
        }
        Ok(responses)
    };
    Ok(futures::future::try_join(write, read).await?.1)
}

async fn read_frame(socket: &mut ReadHalf<&mut Socket>) -> io::Result<Vec<u8>> {
    let mut response = vec![0; 4];
    timed(socket.read_exact(&mut response)).await?;
    let len = u32::from_be_bytes([response[0], response[1], response[2], response[3]]) as usize;
    if len > MAX_FRAME {
        return Err(io::Error::other("the server does not speak the RocketMQ protocol"));
    }
    response.resize(4 + len, 0);
    // The timeout applies to each part, so that a large response can arrive over a slow link.
    for part in response[4..].chunks_mut(16 << 10) {
        timed(socket.read_exact(part)).await?;
    }
    Ok(response)
}

async fn timed<T>(step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let timed_out = |_| io::Error::other(format!("no response within {} s", REQUEST_TIMEOUT.as_secs()));
    tokio::time::timeout(REQUEST_TIMEOUT, step).await.map_err(timed_out)?
}
