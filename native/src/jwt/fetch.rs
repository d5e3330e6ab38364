//! Downloads a key set from the configured URL. The download is limited in size and time, and follows no redirect.

use std::error::Error;
use std::net::IpAddr;
use std::time::Duration;

use hyper::header::{ACCEPT, ACCEPT_ENCODING, HOST};
use hyper::{Request, StatusCode, Uri};
use skylark_core::settings::TlsClient;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use super::keys::MAX_BYTES;

const TIMEOUT: Duration = Duration::from_secs(5);

type FetchFailure = Box<dyn Error + Send + Sync>;

#[derive(Debug)]
pub(super) struct KeyEndpoint {
    uri: Uri,
    /// The host without the brackets of an IPv6 address.
    host: String,
    is_tls: bool,
}

impl KeyEndpoint {
    pub(super) fn parse(url: &str) -> Result<Self, String> {
        let uri: Uri = url.parse().map_err(|error| format!("{error}; expected https://HOST/PATH"))?;
        if uri.authority().is_some_and(|authority| authority.as_str().contains('@')) {
            return Err("it contains credentials; a key set is public, so remove them".into());
        }
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let is_loopback = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        match uri.scheme_str() {
            Some("https") => Ok(Self { uri, host, is_tls: true }),
            Some("http") if is_loopback => Ok(Self { uri, host, is_tls: false }),
            _ => Err("use https; http is allowed only for localhost and loopback addresses".into()),
        }
    }

    pub(super) async fn get(&self) -> Result<Vec<u8>, String> {
        match tokio::time::timeout(TIMEOUT, self.download()).await {
            Ok(result) => result.map_err(|error| format!("request to {} failed: {error}", self.host)),
            Err(_) => Err(format!("{} did not respond within {} s", self.host, TIMEOUT.as_secs())),
        }
    }

    async fn download(&self) -> Result<Vec<u8>, FetchFailure> {
        let port = self.uri.port_u16().unwrap_or(if self.is_tls { 443 } else { 80 });
        let stream = TcpStream::connect((self.host.as_str(), port)).await?;
        if !self.is_tls {
            return self.exchange(stream).await;
        }
        let connector =
            tokio::task::spawn_blocking(|| skylark_client::internal::tls::connector(&TlsClient::default())).await??;
        self.exchange(connector.connect(&format!("{}:{port}", self.host), stream).await?).await
    }

    async fn exchange(&self, stream: impl AsyncRead + AsyncWrite + Unpin) -> Result<Vec<u8>, FetchFailure> {
        let request = Request::get(self.uri.path_and_query().map_or("/", |path| path.as_str()))
            .header(HOST, self.uri.authority().map_or("", |authority| authority.as_str()))
            .header(ACCEPT, "application/json")
            .header(ACCEPT_ENCODING, "identity");
        let (response, _) = skylark_tools::net::http::send(stream, request, MAX_BYTES).await?;
        match response.status() {
            StatusCode::OK => {
                let limit = |error| format!("{error}; a key set may have {MAX_BYTES} bytes");
                Ok(response.into_body().map_err(limit)?.into())
            }
            status if status.is_redirection() => {
                Err(format!("status {status}; redirects are not followed, so set tokenJwks to the final URL").into())
            }
            status => Err(format!("status {status}").into()),
        }
    }
}
