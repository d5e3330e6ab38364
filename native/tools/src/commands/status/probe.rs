//! The I/O of `skylark status`.

use std::time::Duration;

use futures::future::LocalBoxFuture;
use skylark_admin::{Exchange, Transport};
use skylark_client::Connector;
use skylark_client::internal::socket;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::commands::admin::transport::{Tcp, is_tunneled};

/// The admin transport with a shorter timeout.
pub(super) struct TimedTransport {
    pub tls: Option<Connector>,
    pub timeout: Duration,
}

impl Transport for TimedTransport {
    fn exchange<'a>(&'a self, address: &'a str, frame: Vec<u8>) -> Exchange<'a> {
        let response = tokio::time::timeout(self.timeout, Tcp.exchange(address, frame));
        Box::pin(async { response.await.unwrap_or_else(|_| Err(format!("no response within {:?}", self.timeout))) })
    }

    fn sleep(&self, duration: Duration) -> LocalBoxFuture<'_, ()> {
        Box::pin(tokio::time::sleep(duration))
    }

    fn unready_reason<'a>(&'a self, address: &'a str) -> LocalBoxFuture<'a, Option<String>> {
        Box::pin(self.get_readiness(address))
    }
}

impl TimedTransport {
    async fn get_readiness(&self, address: &str) -> Option<String> {
        // A tunnel carries no HTTP.
        if is_tunneled() {
            return None;
        }
        let get = async {
            let (mut stream, _) = socket::dial(address, self.tls.as_ref()).await?;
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
