//! The transport for admin requests.

use std::cell::RefCell;
use std::io;
use std::time::{Duration, Instant};

use futures::future::LocalBoxFuture;
use skylark_admin::{Exchange, Invocation, MIN_WINDOW, Transport};
use skylark_client::Connector;
use skylark_client::internal::socket;
use skylark_client::internal::socket::Socket;
use skylark_core::wire::codes::Code;
use skylark_core::wire::frame::MAX_FRAME;
use skylark_core::wire::front_door::{TUNNELED, tunnel_request};
use skylark_core::wire::reason::Reason;
use skylark_core::wire::response::Response;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf};

use crate::args::cluster::ClusterArgs;
use crate::net::exchange::Parsed;
use crate::terminal::CommandError;

/// The time for which a request may make no progress. It exceeds the 10 s for which a broker waits when it forwards a
/// request to a consumer, so that the broker's response arrives first.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);

/// The maximum idle time of a connection that is reused. A server may have closed a connection that was idle for longer,
/// for example during a confirmation prompt.
const MAX_IDLE: Duration = Duration::from_secs(1);

/// A broker handles pipelined requests without serving other clients in between. Their number therefore grows only while
/// a round takes less than this.
const ROUND_TIME: Duration = Duration::from_millis(250);

impl ClusterArgs {
    /// Returns the context for admin requests. With a `time_limit`, each response must be complete within that time.
    pub fn invocation(&self, time_limit: Option<Duration>) -> Result<Invocation, CommandError> {
        let transport = Tcp { time_limit, ..Tcp::new(self.tls.connector()?) };
        Ok(Invocation::new(transport, self.namesrv.split(';').map(Into::into).collect(), self.auth.credentials()?))
    }
}

/// Sends admin requests to one cluster, and reuses its connections.
#[derive(Default)]
pub struct Tcp {
    tls: Option<Connector>,
    time_limit: Option<Duration>,
    /// The NameServer addresses that have turned out to be front doors, the latest one last.
    front_doors: RefCell<Vec<String>>,
    /// Each idle connection, with its address and the time of its last response.
    idle: RefCell<Vec<(String, Instant, Socket)>>,
}

impl Tcp {
    pub fn new(tls: Option<Connector>) -> Self {
        Self { tls, ..Self::default() }
    }

    /// Like [`Self::new`], but each response must be complete within `limit`.
    pub fn with_limit(tls: Option<Connector>, limit: Duration) -> Self {
        Self { time_limit: Some(limit), ..Self::new(tls) }
    }

    /// Connects to a server, through the front door if the cluster is behind one.
    async fn dial(&self, address: &str) -> io::Result<Socket> {
        let doors = self.front_doors.borrow().clone();
        if let Some(door) = doors.last().filter(|_| doors.iter().all(|door| door != address)) {
            let (mut socket, _) = socket::dial(door, self.tls.as_ref()).await?;
            let response = crate::net::exchange::exchange(&mut socket, &tunnel_request(address)).await?;
            match Code(response.frame().code()) {
                Code::SUCCESS => return Ok(socket),
                // The address may be that of another front door.
                _ if Response::from_frame(response.frame()).reason() == Some(Reason::NotRegistered) => {}
                _ => return Err(io::Error::other(response.frame().remark())),
            }
        }
        Ok(socket::dial(address, self.tls.as_ref()).await?.0)
    }

    /// Returns the most recently used connection, so that consecutive requests share one, as the writer of a lane must.
    fn take_idle(&self, address: &str) -> Option<Socket> {
        let mut idle = self.idle.borrow_mut();
        idle.retain(|(_, since, _)| since.elapsed() < MAX_IDLE);
        let index = idle.iter().rposition(|(known, ..)| known == address)?;
        Some(idle.remove(index).2)
    }

    async fn send(&self, address: &str, frame: Vec<u8>) -> Result<Vec<u8>, String> {
        let limit = self.time_limit.unwrap_or(Duration::MAX);
        let responses = tokio::time::timeout(limit, self.send_all(address, &[frame])).await;
        Ok(responses.map_err(|_| format!("no response within {limit:?}"))??.remove(0))
    }

    /// Pipelines `frames` on one connection, and returns their responses in the order of the request IDs.
    async fn send_all(&self, address: &str, frames: &[Vec<u8>]) -> Result<Vec<Vec<u8>>, String> {
        let idle = self.take_idle(address);
        let hint = if idle.is_none() {
            " (if it requires TLS, pass --tls; otherwise it may be at maxConnections)"
        } else {
            ""
        };
        let describe = |error: io::Error| match error.kind() {
            io::ErrorKind::UnexpectedEof => format!("the server closed the connection{hint}"),
            _ => error.to_string(),
        };
        let mut socket = match idle {
            Some(socket) => socket,
            None => timed(Box::pin(self.dial(address))).await.map_err(describe)?,
        };
        let mut responses = exchange(&mut socket, frames).await.map_err(describe)?;
        responses.sort_by_cached_key(|response| Parsed::new(response).map_or(0, |parsed| parsed.frame().opaque()));
        let last = Parsed::new(&responses[responses.len() - 1]).map_err(describe)?;
        if last.frame().field(TUNNELED).is_some() {
            self.front_doors.borrow_mut().retain(|door| door != address);
            self.front_doors.borrow_mut().push(address.into());
        }
        // A server may close the connection of a client that it refuses.
        if Code(last.frame().code()) != Code::NO_PERMISSION {
            self.idle.borrow_mut().push((address.into(), Instant::now(), socket));
        }
        Ok(responses)
    }
}

impl Transport for Tcp {
    fn exchange<'a>(&'a self, address: &'a str, frame: Vec<u8>) -> Exchange<'a> {
        Box::pin(self.send(address, frame))
    }

    fn exchange_isolated<'a>(&'a self, address: &'a str, frame: Vec<u8>) -> Exchange<'a> {
        let isolated = Self { front_doors: self.front_doors.clone(), ..Self::new(self.tls.clone()) };
        Box::pin(async move { isolated.send(address, frame).await })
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
