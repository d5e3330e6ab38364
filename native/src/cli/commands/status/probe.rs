//! Sends single requests with a timeout, and distinguishes a server that is down from one that refuses the user.

use std::cell::Cell;
use std::time::Duration;

use skylark_admin::{AdminResponse, Invocation, Transport};
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::Request;
use skylark_core::wire::sign::Credentials;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::cli::commands::admin::transport::{Tcp, is_tunneled, set_tls};
use crate::tls::{self, Connector};

/// The reason that a request has no usable response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The connection failed, or the server did not respond in time.
    Unreachable(String),
    /// The server is running, but it rejects the user, or one side rejects the other's certificate.
    Denied(String),
    /// The server responded with another error, or with a malformed body.
    Invalid(String),
}

impl Failure {
    pub(super) fn reason(&self) -> &str {
        let (Self::Unreachable(reason) | Self::Denied(reason) | Self::Invalid(reason)) = self;
        reason
    }

    pub(super) fn state(&self) -> &'static str {
        match self {
            Self::Unreachable(_) => "unreachable",
            Self::Denied(_) => "denied",
            Self::Invalid(_) => "error",
        }
    }

    pub(super) fn malformed(error: impl std::fmt::Display) -> Self {
        Self::Invalid(format!("cannot parse the response: {error}"))
    }
}

/// The connection settings for all requests of one run.
pub(super) struct Prober {
    tls: Option<Connector>,
    credentials: Option<Credentials>,
    timeout: Duration,
}

impl Prober {
    pub(super) fn new(tls: Option<Connector>, credentials: Option<Credentials>, timeout: Duration) -> Self {
        set_tls(tls.clone());
        Self { tls, credentials, timeout }
    }

    /// Returns an invocation for the operations of the admin library that take addresses.
    pub(super) fn invocation(&self) -> Invocation<impl Transport> {
        let transport = TimedTransport { timeout: self.timeout, error: Cell::default() };
        Invocation::new(transport, Vec::new(), self.credentials.clone())
    }

    /// Sends a request and returns its successful response.
    pub(super) async fn request(&self, address: &str, request: Request<'_>) -> Result<AdminResponse, Failure> {
        let transport = TimedTransport { timeout: self.timeout, error: Cell::default() };
        let response = skylark_admin::send_request(&transport, address, &request, self.credentials.as_ref()).await;
        let response = response.map_err(|error| match transport.error.take() {
            Some(reason) if reason.to_lowercase().contains("certificate") => Failure::Denied(reason),
            reason => Failure::Unreachable(reason.unwrap_or_else(|| error.to_string())),
        })?;
        let failure = if response.code == Code::NO_PERMISSION { Failure::Denied } else { Failure::Invalid };
        response.into_result().map_err(|error| failure(error.to_string()))
    }

    /// Returns the reason that a Skylark broker gives for failing `/readyz`. Returns `None` if the broker is ready or
    /// the request fails.
    pub(super) async fn unready_reason(&self, address: &str) -> Option<String> {
        // A tunnel carries no HTTP.
        if is_tunneled() {
            return None;
        }
        let get = async {
            let (mut stream, _) = tls::dial(address, self.tls.as_ref()).await?;
            stream.write_all(b"GET /readyz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").await?;
            stream.flush().await?;
            let mut response = Vec::new();
            // The bytes are usable even if the server closes a TLS connection without `close_notify`.
            let _ = stream.take(64 << 10).read_to_end(&mut response).await;
            std::io::Result::Ok(response)
        };
        let response = tokio::time::timeout(self.timeout, get).await.ok()?.ok()?;
        let response = String::from_utf8_lossy(&response);
        let (_, body) = response.strip_prefix("HTTP/1.1 503")?.split_once("\r\n\r\n")?;
        body.lines().next().map(ToOwned::to_owned)
    }
}

/// The admin transport with a shorter timeout.
struct TimedTransport {
    timeout: Duration,
    /// The cause of a failed exchange, without the advice that the admin library appends.
    error: Cell<Option<String>>,
}

impl Transport for TimedTransport {
    async fn exchange(&self, address: &str, frame: Vec<u8>) -> Result<Vec<u8>, String> {
        let response = tokio::time::timeout(self.timeout, Tcp.exchange(address, frame)).await;
        let response = response.unwrap_or_else(|_| Err(format!("no response within {:?}", self.timeout)));
        response.inspect_err(|reason| self.error.set(Some(reason.clone())))
    }
}
