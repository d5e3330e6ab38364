//! The server side of TLS, configured by [`TlsServer`]. The client side, [`Connector`], is in `skylark-client`.
//!
//! A server reloads its certificate files when they change. Existing connections are unaffected. If the new files are
//! invalid, or would lock out clients that the previous certificate serves, the server logs the error and keeps that one.
//!
//! Invariant (SEC-7): a server reads at most `MAX_HANDSHAKE_INPUT` bytes during a handshake, and the handshake has the
//! same timeout as a new connection's first request.

pub(crate) mod certificate;
pub(crate) mod expiry;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::{Arc, PoisonError, RwLock, Weak};
use std::time::Duration;

use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::server::{ClientHello, WebPkiClientVerifier};
pub(crate) use skylark_client::internal::socket::{Socket, dial, dial_from};
use skylark_client::internal::tls::{
    explain_error, key_mismatch, parse_chain, parse_private_key, parse_roots, provider, read_all, tls_error,
    to_tls_error,
};
pub use skylark_client::{Connector, TlsError};
use skylark_core::settings::{ClientAuth, TlsClient, TlsMode, TlsServer};
use tokio::io::{AsyncReadExt, join};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::LazyConfigAcceptor;
use tracing::{info, warn};

use self::expiry::Expiry;
use crate::server::budget::frame_timeout;

/// Maximum number of bytes that a client may send before its TLS handshake completes.
///
/// The limit allows a 16 KiB certificate chain plus one maximum-size TLS record. A client may send that record of
/// application data right after the handshake. If the limit cut the record short, the server would mistake that for the
/// end of the stream.
const MAX_HANDSHAKE_INPUT: u64 = (16 << 10) + 18_437;
/// Maximum memory that one TLS handshake uses, in bytes.
pub(crate) const HANDSHAKE_BYTES: usize = 36 << 10;
/// Maximum number of encrypted bytes buffered for the peer.
const MAX_UNSENT_BYTES: usize = 16 << 10;
/// Interval between checks for changed certificate files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The server side of TLS.
#[derive(Debug)]
pub struct Acceptor {
    settings: TlsServer,
    config: RwLock<Arc<ServerConfig>>,
    expiries: watch::Sender<Vec<Expiry>>,
}

/// The identity under which the other servers and the clients know a server.
#[derive(Debug, Default)]
pub(crate) struct OwnAddress {
    /// The host names and IP addresses at which they reach it.
    pub(crate) hosts: Vec<String>,
    /// The server's own settings as a client, which the other servers presumably share.
    pub(crate) client: TlsClient,
}

/// The contents of the certificate, key and CA files.
type PemFiles = Result<[Vec<u8>; 3], TlsError>;

impl Acceptor {
    /// Loads the configured files and starts watching them for changes. Returns `None` if TLS is disabled. Must be
    /// called inside a tokio runtime.
    pub fn start(settings: &TlsServer) -> Result<Option<Arc<Self>>, TlsError> {
        Self::start_at(settings, OwnAddress::default())
    }

    /// Like [`Self::start`], but refuses a later certificate that does not cover `own`.
    pub(crate) fn start_at(settings: &TlsServer, own: OwnAddress) -> Result<Option<Arc<Self>>, TlsError> {
        if settings.mode == TlsMode::Disabled {
            return Ok(None);
        }
        let files = read_pem_files(settings);
        let config = RwLock::new(Arc::new(server_config(settings, &files)?));
        let in_use = files?;
        certificate::warn_if_uncovered(&settings.cert, &in_use[0], &own);
        let expiries = watch::Sender::new(expiry::list(settings, &in_use, &own.client));
        let acceptor = Arc::new(Self { settings: settings.clone(), config, expiries });
        expiry::log(&acceptor.expiries.borrow());
        if !acceptor.expiries.borrow().is_empty() {
            tokio::spawn(watch_files(Arc::downgrade(&acceptor), Reloader { own, in_use, refusal: None }));
        }
        Ok(Some(acceptor))
    }

    /// Returns the expiries of the certificates in use. The value changes with a certificate, and once a day.
    pub(crate) fn expiries(&self) -> watch::Receiver<Vec<Expiry>> {
        self.expiries.subscribe()
    }

    /// Creates an acceptor with a generated certificate that does not ask clients for theirs.
    pub(crate) fn self_signed() -> Result<Self, TlsError> {
        let settings = TlsServer { client_auth: ClientAuth::None, ..TlsServer::default() };
        let config = RwLock::new(Arc::new(server_config(&settings, &read_pem_files(&settings))?));
        Ok(Self { settings, config, expiries: watch::Sender::default() })
    }

    /// Returns whether plaintext connections are rejected.
    pub(crate) fn is_enforcing(&self) -> bool {
        self.settings.mode == TlsMode::Enforcing
    }

    /// Performs the server side of a TLS handshake.
    pub(crate) async fn accept(&self, stream: TcpStream) -> io::Result<Socket> {
        let mut config = Arc::clone(&self.config.read().unwrap_or_else(PoisonError::into_inner));
        let (read, write) = stream.into_split();
        let limit = |session: &mut rustls::ServerConnection| session.set_buffer_limit(Some(MAX_UNSENT_BYTES));
        let accept = async {
            let stream = join(read.take(MAX_HANDSHAKE_INPUT), write);
            let start = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
            if requires_http2(&start.client_hello()) {
                Arc::make_mut(&mut config).alpn_protocols = vec![b"h2".to_vec()];
            }
            start.into_stream_with(config, limit).await
        };
        let mut stream = tokio::time::timeout(frame_timeout(0), accept).await?.map_err(explain_error)?;
        stream.get_mut().0.reader_mut().set_limit(u64::MAX);
        Ok(Socket::Tls(Box::new(stream.into())))
    }
}

/// Returns whether a client offers HTTP/2 but not HTTP/1.1, as gRPC libraries do. For all other clients the server selects
/// no protocol, so browsers and curl use HTTP/1.1.
fn requires_http2(hello: &ClientHello<'_>) -> bool {
    let offers = |protocol: &[u8]| hello.alpn().is_some_and(|mut offered| offered.any(|name| name == protocol));
    offers(b"h2") && !offers(b"http/1.1")
}

/// The state of the task that reloads a server's files.
struct Reloader {
    own: OwnAddress,
    in_use: [Vec<u8>; 3],
    /// Why the current files are not in use.
    refusal: Option<TlsError>,
}

impl Reloader {
    /// Reads the files, and applies any change. May block.
    fn run(&mut self, acceptor: &Acceptor) {
        let refusal = self.reload(acceptor).err();
        if let Some(error) = refusal.as_ref().filter(|_| refusal != self.refusal) {
            warn!("TLS reload failed, so the previous certificate stays in use: {error}");
        }
        self.refusal = refusal;
        let current = expiry::list(&acceptor.settings, &self.in_use, &self.own.client);
        if *acceptor.expiries.borrow() != current {
            expiry::log(&current);
            acceptor.expiries.send_replace(current);
        }
    }

    fn reload(&mut self, acceptor: &Acceptor) -> Result<(), TlsError> {
        let settings = &acceptor.settings;
        let files = read_pem_files(settings);
        if files.as_ref() == Ok(&self.in_use) {
            return Ok(());
        }
        let config = server_config(settings, &files)?;
        let files = files?;
        if files[0] != self.in_use[0] {
            certificate::check_replacement(&settings.cert, &self.in_use[0], &files[0], &self.own)?;
        }
        *acceptor.config.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(config);
        self.in_use = files;
        info!(certificate = settings.cert, "reloaded the TLS certificate; it applies to new connections");
        Ok(())
    }
}

async fn watch_files(acceptor: Weak<Acceptor>, mut reloader: Reloader) {
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let Some(acceptor) = acceptor.upgrade() else { return };
        let run = move || {
            reloader.run(&acceptor);
            reloader
        };
        let Ok(returned) = tokio::task::spawn_blocking(run).await else { return };
        reloader = returned;
    }
}

fn read_pem_files(settings: &TlsServer) -> PemFiles {
    read_all([&settings.cert, &settings.key, &settings.trust])
}

fn server_config(settings: &TlsServer, files: &PemFiles) -> Result<ServerConfig, TlsError> {
    let [cert, key, trust] = files.as_ref().map_err(Clone::clone)?;
    let builder =
        ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().map_err(to_tls_error)?;
    let builder = match (settings.client_auth, trust.is_empty()) {
        (ClientAuth::None, _) => builder.with_no_client_auth(),
        (_, true) => {
            let client_auth = settings.client_auth;
            return Err(tls_error(format!(
                "tls.server.need.client.auth is {client_auth}, but no CA is configured to verify client certificates; set \
                 tls.server.trustCertPath to the CA's PEM file"
            )));
        }
        (client_auth, false) => {
            let roots = Arc::new(parse_roots(&settings.trust, trust)?);
            let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider());
            let optional = client_auth == ClientAuth::Optional;
            let verifier = if optional { verifier.allow_unauthenticated() } else { verifier }.build();
            let verifier = verifier.map_err(|error| tls_error(format!("{}: {error}", settings.trust)))?;
            builder.with_client_cert_verifier(verifier)
        }
    };
    let (chain, key) = match (settings.cert.is_empty(), settings.key.is_empty()) {
        (true, true) => self_signed_identity()?,
        (false, false) => (parse_chain(&settings.cert, cert)?, parse_private_key(&settings.key, key)?),
        _ => {
            return Err(tls_error("tls.server.certPath and tls.server.keyPath must be set together".into()));
        }
    };
    builder.with_single_cert(chain, key).map_err(|error| key_mismatch(&settings.cert, &settings.key, &error))
}

type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// Generates a self-signed certificate for a server that has none configured. It provides encryption but does not
/// authenticate the server.
fn self_signed_identity() -> Result<Identity, TlsError> {
    let generated = rcgen::generate_simple_self_signed(vec!["localhost".into()]);
    let generated =
        generated.map_err(|error| tls_error(format!("cannot generate a self-signed certificate: {error}")))?;
    let key = PrivatePkcs8KeyDer::from(generated.signing_key.serialize_der());
    Ok((vec![generated.cert.der().clone()], key.into()))
}
