//! The HTTP requests of `skylark backup` to one broker.

use std::io;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::header::{AUTHORIZATION, HOST};
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Collected, Empty, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use skylark_client::Connector;
use skylark_client::internal::socket;
use skylark_core::wire::sign::Credentials;

use super::{HEAD_LEN, Kind};

/// The time for which a broker may send nothing. It first reads the part of its log that follows its checkpoint.
const STALL_TIMEOUT: Duration = Duration::from_mins(2);
const MAX_ERROR_BYTES: usize = 4 << 10;

pub(super) struct Client {
    pub(super) tls: Option<Connector>,
    pub(super) credentials: Option<Credentials>,
}

impl Client {
    pub(super) async fn download(&self, address: &str) -> io::Result<Download> {
        Ok(Download { body: timed(self.request(Method::GET, address)).await?, unread: Bytes::new() })
    }

    /// Tells a broker that its latest export is part of a complete backup.
    pub(super) async fn confirm(&self, address: &str) -> io::Result<()> {
        timed(self.request(Method::POST, address)).await.map(drop)
    }

    async fn request(&self, method: Method, address: &str) -> io::Result<Incoming> {
        let mut request = Request::builder().method(method).uri("/backup").header(HOST, address);
        let (socket, addrs) = socket::dial(address, self.tls.as_ref()).await?;
        if let Some(Credentials { access_key, secret }) = &self.credentials {
            if self.tls.is_none() && !addrs.peer.ip().is_loopback() {
                return Err(io::Error::other(
                    "a backup sends the password, so it needs TLS or a loopback address; pass --tls",
                ));
            }
            let encoded = BASE64_STANDARD.encode(format!("{access_key}:{}", secret.reveal()));
            request = request.header(AUTHORIZATION, format!("Basic {encoded}"));
        }
        let request = request.body(Empty::<Bytes>::new()).map_err(io::Error::other)?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(socket)).await.map_err(io::Error::other)?;
        // The response or its body reports any error of the connection.
        tokio::spawn(connection);
        let (head, body) = sender.send_request(request).await.map_err(io::Error::other)?.into_parts();
        match head.status {
            status if status.is_success() => Ok(body),
            StatusCode::NOT_FOUND => {
                Err(io::Error::other("its release has no backups; upgrade it, or use `skylark store export`"))
            }
            status => {
                let body = Limited::new(body, MAX_ERROR_BYTES).collect().await.map_or_default(Collected::to_bytes);
                let error: Value = serde_json::from_slice(&body).unwrap_or_default();
                Err(io::Error::other(error["message"].as_str().map_or_else(|| status.to_string(), Into::into)))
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
