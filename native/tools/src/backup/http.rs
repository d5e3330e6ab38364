//! The HTTP requests with which commands back up or replace the store of one broker.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::header::{AUTHORIZATION, HOST};
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Collected, Empty, Limited, StreamBody};
use hyper::body::{Body, Bytes, Frame, Incoming};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serde_json::Value;
use skylark_client::Connector;
use skylark_client::internal::socket;
use skylark_core::wire::sign::Credentials;
use tokio::sync::mpsc;

use super::{HEAD_LEN, Kind};
use crate::args::cluster::ClusterArgs;
use crate::terminal::CommandError;

/// The time for which a broker may send nothing. It first reads the part of its log that follows its checkpoint.
const STALL_TIMEOUT: Duration = Duration::from_mins(2);
const MAX_ERROR_BYTES: usize = 4 << 10;

pub struct Client {
    tls: Option<Connector>,
    credentials: Option<Credentials>,
}

/// The store on which a broker restarts.
#[derive(Clone, Copy)]
pub enum Restart {
    /// The one that `Client::upload` has staged.
    Switch,
    /// An empty one, with which a Raft node leaves its group.
    Reset,
    /// Its own, as the only member of a new Raft group.
    Lead,
}

/// The content of a store that a broker has staged.
#[derive(Deserialize)]
pub(super) struct Staged {
    pub(super) messages: u64,
    pub(super) warnings: Vec<String>,
}

impl Client {
    pub fn new(cluster: &ClusterArgs) -> Result<Self, CommandError> {
        Ok(Self { tls: cluster.tls.connector()?, credentials: cluster.auth.credentials()? })
    }

    pub(super) async fn download(&self, address: &str) -> io::Result<Download> {
        let body = timed(self.request(Method::GET, address, "/backup", Empty::new())).await?;
        Ok(Download { body, unread: Bytes::new() })
    }

    /// Tells a broker that its latest export is part of a complete backup.
    pub(super) async fn confirm(&self, address: &str) -> io::Result<()> {
        timed(self.request(Method::POST, address, "/backup", Empty::new())).await.map(drop)
    }

    /// Lets a broker stage the store in `chunks`. There is no time limit, because the broker first checks the whole log.
    pub(super) async fn upload(&self, address: &str, mut chunks: mpsc::Receiver<Bytes>) -> io::Result<Staged> {
        let frames = futures::stream::poll_fn(move |cx| chunks.poll_recv(cx).map(|it| it.map(Frame::data).map(Ok)));
        let body = self.request(Method::PUT, address, "/store", StreamBody::new(frames)).await?;
        Ok(serde_json::from_slice(&body.collect().await.map_err(io::Error::other)?.to_bytes())?)
    }

    /// Returns once the broker has begun to restart. An error of the kind `ResourceBusy` may pass by itself.
    pub async fn restart(&self, address: &str, restart: Restart) -> io::Result<()> {
        let path = match restart {
            Restart::Switch => "/store/switch",
            Restart::Reset => "/store/reset",
            Restart::Lead => "/store/lead",
        };
        timed(self.request(Method::POST, address, path, Empty::new())).await.map(drop)
    }

    async fn request(
        &self,
        method: Method,
        address: &str,
        path: &str,
        body: impl Body<Data = Bytes, Error = Infallible> + Send + 'static,
    ) -> io::Result<Incoming> {
        let mut request = Request::builder().method(method).uri(path).header(HOST, address);
        let (socket, addrs) = socket::dial(address, self.tls.as_ref()).await?;
        if let Some(Credentials { access_key, secret }) = &self.credentials {
            if self.tls.is_none() && !addrs.peer.ip().is_loopback() {
                return Err(io::Error::other(
                    "this command sends the password, so it needs TLS or a loopback address; pass --tls",
                ));
            }
            let encoded = BASE64_STANDARD.encode(format!("{access_key}:{}", secret.reveal()));
            request = request.header(AUTHORIZATION, format!("Basic {encoded}"));
        }
        let request = request.body(body).map_err(io::Error::other)?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(socket)).await.map_err(io::Error::other)?;
        // The response or its body reports any error of the connection.
        tokio::spawn(connection);
        let (head, body) = sender.send_request(request).await.map_err(io::Error::other)?.into_parts();
        match head.status {
            status if status.is_success() => Ok(body),
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => {
                Err(io::Error::other("its release lacks this command; upgrade it, or use `skylark store export`"))
            }
            status => {
                let body = Limited::new(body, MAX_ERROR_BYTES).collect().await.map_or_default(Collected::to_bytes);
                let error: Value = serde_json::from_slice(&body).unwrap_or_default();
                let is_busy = status == StatusCode::SERVICE_UNAVAILABLE;
                let kind = if is_busy { io::ErrorKind::ResourceBusy } else { io::ErrorKind::Other };
                Err(io::Error::new(kind, error["message"].as_str().map_or_else(|| status.to_string(), Into::into)))
            }
        }
    }
}

/// The entries that a broker sends.
pub(super) struct Download {
    body: Incoming,
    unread: Bytes,
}

impl Download {
    /// Returns the next entry, or the reason that the broker's export has failed.
    pub(super) async fn next_entry(&mut self) -> io::Result<(Kind, Vec<u8>)> {
        let mut head = [0; HEAD_LEN];
        self.read_exact(&mut head).await?;
        let (kind, len) = Kind::parse_head(head)?;
        let mut payload = vec![0; len];
        self.read_exact(&mut payload).await?;
        if kind == Kind::Failure {
            return Err(io::Error::other(String::from_utf8_lossy(&payload)));
        }
        Ok((kind, payload))
    }

    async fn read_exact(&mut self, mut buffer: &mut [u8]) -> io::Result<()> {
        while !buffer.is_empty() {
            if self.unread.is_empty() {
                let closed = || io::Error::other("it closed the connection; read its log, and repeat the command");
                let frame = timed(async { self.body.frame().await.and_then(Result::ok).ok_or_else(closed) }).await?;
                self.unread = frame.into_data().unwrap_or_default();
            }
            let (filled, rest) = buffer.split_at_mut(self.unread.len().min(buffer.len()));
            filled.copy_from_slice(&self.unread.split_to(filled.len()));
            buffer = rest;
        }
        Ok(())
    }
}

async fn timed<T>(step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let stalled = |_| io::Error::other(format!("no response within {} s", STALL_TIMEOUT.as_secs()));
    tokio::time::timeout(STALL_TIMEOUT, step).await.map_err(stalled)?
}
