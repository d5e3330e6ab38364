//! TLS for servers and clients, configured by [`TlsServer`] and [`TlsClient`].
//!
//! A server reloads its certificate files when they change. Existing connections are unaffected. If the new files are
//! invalid, the server logs the error and keeps the previous certificate.
//!
//! Invariant (SEC-7): a server reads at most `MAX_HANDSHAKE_INPUT` bytes during a handshake, and the handshake has the
//! same timeout as a new connection's first request.

#[cfg(test)]
mod tests;

use std::fmt;
use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::path::Path;
use std::pin::Pin;
use std::sync::{Arc, LazyLock, PoisonError, RwLock, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{
    ClientConfig, ConfigBuilder, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme, WantsVerifier,
};
use skylark_core::ids::ConnAddrs;
use skylark_core::settings::{ClientAuth, TlsClient, TlsMode, TlsServer};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, Join, ReadBuf, Take, join};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use tracing::{info, warn};

use crate::server::budget::frame_timeout;
use crate::text_encoding;

/// Maximum number of bytes that a client may send before its TLS handshake completes.
///
/// The limit allows a 16 KiB certificate chain plus one maximum-size TLS record. A client may send that record of
/// application data right after the handshake. If the limit cut the record short, the server would mistake that for the
/// end of the stream.
const MAX_HANDSHAKE_INPUT: u64 = (16 << 10) + 18_437;
/// Maximum memory that one TLS handshake uses, in bytes.
pub(crate) const HANDSHAKE_BYTES: usize = 36 << 10;
/// Approximate memory that a TLS session uses for its keys and one buffered TLS record, in bytes.
const SESSION_BYTES: usize = 16 << 10;
/// Maximum number of encrypted bytes buffered for the peer.
const MAX_UNSENT_BYTES: usize = 16 << 10;
/// Interval between checks for changed certificate files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// An invalid TLS configuration, such as an unreadable certificate, key or CA file. The message suggests a remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsError(String);

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for TlsError {}

type TcpIo = Join<Take<OwnedReadHalf>, OwnedWriteHalf>;

/// A plaintext or TLS stream.
#[derive(Debug)]
pub(crate) enum Socket {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpIo>>),
}

impl Socket {
    /// Returns the approximate heap usage of the TLS session in bytes, or 0 for a plaintext stream.
    pub(crate) fn heap_size(&self) -> usize {
        if let Self::Tls(_) = self { SESSION_BYTES } else { 0 }
    }

    /// Returns a value that only the two ends of this TLS session know (RFC 9266), or zeros for a plaintext stream.
    pub(crate) fn channel_binding(&self) -> io::Result<[u8; 32]> {
        const LABEL: &[u8] = b"EXPORTER-Channel-Binding";
        let Self::Tls(stream) = self else { return Ok([0; 32]) };
        match &**stream {
            TlsStream::Client(stream) => stream.get_ref().1.export_keying_material([0; 32], LABEL, Some(&[])),
            TlsStream::Server(stream) => stream.get_ref().1.export_keying_material([0; 32], LABEL, Some(&[])),
        }
        .map_err(io::Error::other)
    }
}

macro_rules! delegate {
    ($socket:expr, $method:ident($($argument:expr),*)) => {
        match $socket.get_mut() {
            Socket::Plain(stream) => Pin::new(stream).$method($($argument),*),
            Socket::Tls(stream) => Pin::new(stream).$method($($argument),*),
        }
    };
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        delegate!(self, poll_read(cx, buf))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        delegate!(self, poll_write(cx, buf))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        delegate!(self, poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self, poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self, poll_shutdown(cx))
    }
}

/// The server side of TLS.
#[derive(Debug)]
pub struct Acceptor {
    settings: TlsServer,
    config: RwLock<Arc<ServerConfig>>,
}

#[expect(deprecated, reason = "post-quantum key exchange would double the size of the TLS code in the binary")]
fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| Arc::new(ring::default_provider()));
    Arc::clone(&PROVIDER)
}

fn to_tls_error(error: rustls::Error) -> TlsError {
    TlsError(error.to_string())
}

/// The contents of the certificate, key and CA files.
type PemFiles = Result<[Vec<u8>; 3], TlsError>;

impl Acceptor {
    /// Loads the configured files and starts watching them for changes. Returns `None` if TLS is disabled. Must be
    /// called inside a tokio runtime.
    pub fn start(settings: &TlsServer) -> Result<Option<Arc<Self>>, TlsError> {
        if settings.mode == TlsMode::Disabled {
            return Ok(None);
        }
        let files = read_pem_files(settings);
        let config = RwLock::new(Arc::new(server_config(settings, &files)?));
        let acceptor = Arc::new(Self { settings: settings.clone(), config });
        if !settings.cert.is_empty() {
            tokio::spawn(watch(Arc::downgrade(&acceptor), files));
        }
        Ok(Some(acceptor))
    }

    /// Creates an acceptor with a generated certificate that does not ask clients for theirs.
    pub(crate) fn self_signed() -> Result<Self, TlsError> {
        let settings = TlsServer { client_auth: ClientAuth::None, ..TlsServer::default() };
        let config = RwLock::new(Arc::new(server_config(&settings, &read_pem_files(&settings))?));
        Ok(Self { settings, config })
    }

    /// Returns whether plaintext connections are rejected.
    pub(crate) fn is_enforcing(&self) -> bool {
        self.settings.mode == TlsMode::Enforcing
    }

    /// Performs the server side of a TLS handshake.
    pub(crate) async fn accept(&self, stream: TcpStream) -> io::Result<Socket> {
        let config = Arc::clone(&self.config.read().unwrap_or_else(PoisonError::into_inner));
        let (read, write) = stream.into_split();
        let limit = |session: &mut rustls::ServerConnection| session.set_buffer_limit(Some(MAX_UNSENT_BYTES));
        let accept = TlsAcceptor::from(config).accept_with(join(read.take(MAX_HANDSHAKE_INPUT), write), limit);
        let mut stream = tokio::time::timeout(frame_timeout(0), accept).await??;
        stream.get_mut().0.reader_mut().set_limit(u64::MAX);
        Ok(Socket::Tls(Box::new(stream.into())))
    }
}

async fn watch(acceptor: Weak<Acceptor>, mut previous: PemFiles) {
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let Some(acceptor) = acceptor.upgrade() else { return };
        let settings = acceptor.settings.clone();
        let Ok(current) = tokio::task::spawn_blocking(move || read_pem_files(&settings)).await else { return };
        if current == previous {
            continue;
        }
        match server_config(&acceptor.settings, &current) {
            Ok(config) => {
                *acceptor.config.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(config);
                info!(
                    certificate = acceptor.settings.cert,
                    "reloaded the TLS certificate; it applies to new connections"
                );
            }
            Err(error) => warn!("TLS reload failed, so the previous certificate stays in use: {error}"),
        }
        previous = current;
    }
}

fn read_pem_files(settings: &TlsServer) -> PemFiles {
    let read_if_set = |path: &str| if path.is_empty() { Ok(Vec::new()) } else { read(path) };
    Ok([read_if_set(&settings.cert)?, read_if_set(&settings.key)?, read_if_set(&settings.trust)?])
}

fn read(path: &str) -> Result<Vec<u8>, TlsError> {
    let bytes = std::fs::read(Path::new(path)).map_err(|error| {
        TlsError(format!("cannot read {path}: {error}; specify a PEM file that this user can read"))
    })?;
    // A DER file, the other common certificate format, starts with these two bytes.
    if bytes.starts_with(&[0x30, 0x82]) {
        return Err(TlsError(format!(
            "{path} is not a PEM file; convert it with openssl x509 -inform der (certificate), openssl pkey -inform der \
             (key) or openssl pkcs12 (.pfx or .p12)"
        )));
    }
    Ok(text_encoding::decode_text(&bytes).into_bytes())
}

fn server_config(settings: &TlsServer, files: &PemFiles) -> Result<ServerConfig, TlsError> {
    let [cert, key, trust] = files.as_ref().map_err(Clone::clone)?;
    let builder =
        ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().map_err(to_tls_error)?;
    let builder = match (settings.client_auth, trust.is_empty()) {
        (ClientAuth::None, _) => builder.with_no_client_auth(),
        (_, true) => {
            let client_auth = settings.client_auth;
            return Err(TlsError(format!(
                "tls.server.need.client.auth is {client_auth}, but no CA is configured to verify client certificates; set \
                 tls.server.trustCertPath to the CA's PEM file"
            )));
        }
        (client_auth, false) => {
            let roots = Arc::new(parse_roots(&settings.trust, trust)?);
            let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider());
            let optional = client_auth == ClientAuth::Optional;
            let verifier = if optional { verifier.allow_unauthenticated() } else { verifier }.build();
            let verifier = verifier.map_err(|error| TlsError(format!("{}: {error}", settings.trust)))?;
            builder.with_client_cert_verifier(verifier)
        }
    };
    let (chain, key) = match (settings.cert.is_empty(), settings.key.is_empty()) {
        (true, true) => self_signed_identity()?,
        (false, false) => (parse_chain(&settings.cert, cert)?, parse_private_key(&settings.key, key)?),
        _ => {
            return Err(TlsError("tls.server.certPath and tls.server.keyPath must be set together".into()));
        }
    };
    builder.with_single_cert(chain, key).map_err(|error| key_mismatch(&settings.cert, &settings.key, &error))
}

fn key_mismatch(cert: &str, key: &str, error: &rustls::Error) -> TlsError {
    TlsError(format!(
        "cannot use certificate {cert} with key {key}: {error}; specify a certificate and its matching private key"
    ))
}

type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// Generates a self-signed certificate for a server that has none configured. It provides encryption but does not
/// authenticate the server.
fn self_signed_identity() -> Result<Identity, TlsError> {
    let generated = rcgen::generate_simple_self_signed(vec!["localhost".into()]);
    let generated =
        generated.map_err(|error| TlsError(format!("cannot generate a self-signed certificate: {error}")))?;
    let key = PrivatePkcs8KeyDer::from(generated.signing_key.serialize_der());
    Ok((vec![generated.cert.der().clone()], key.into()))
}

fn parse_chain(path: &str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let chain = chain.map_err(|error| TlsError(format!("{path} is not a valid PEM file: {error:?}")))?;
    if chain.is_empty() {
        return Err(TlsError(format!("{path} contains no certificate; specify a PEM file with a certificate")));
    }
    Ok(chain)
}

fn parse_private_key(path: &str, pem: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
    let encrypted = String::from_utf8_lossy(pem).contains("ENCRYPTED");
    PrivateKeyDer::from_pem_slice(pem).map_err(|_| {
        TlsError(if encrypted {
            format!("the private key in {path} is encrypted, which is not supported; decrypt it with openssl pkey -in {path} and make the result readable only by this user")
        } else {
            format!("{path} contains no private key; specify a PEM file with a private key")
        })
    })
}

fn parse_roots(path: &str, pem: &[u8]) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in parse_chain(path, pem)? {
        roots
            .add(certificate)
            .map_err(|error| TlsError(format!("{path} contains an invalid CA certificate: {error}")))?;
    }
    Ok(roots)
}

fn client_builder() -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, TlsError> {
    ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().map_err(to_tls_error)
}

/// Connects to `address` (`HOST:PORT`), using TLS if a connector is given.
pub(crate) async fn dial(address: &str, tls: Option<&Connector>) -> io::Result<(Socket, ConnAddrs)> {
    dial_from(None, address, tls).await
}

/// Like [`dial`], but connects from the local address `source` if that address [can reach](can_reach) the target.
pub(crate) async fn dial_from(
    source: Option<IpAddr>,
    address: &str,
    tls: Option<&Connector>,
) -> io::Result<(Socket, ConnAddrs)> {
    let stream = match source {
        Some(source) => connect_from(source.to_canonical(), address).await?,
        None => TcpStream::connect(address).await?,
    };
    let addrs = ConnAddrs::new(stream.peer_addr()?, stream.local_addr()?);
    stream.set_nodelay(true)?;
    let stream = match tls {
        Some(tls) => tls.connect(address, stream).await?,
        None => Socket::Plain(stream),
    };
    Ok((stream, addrs))
}

/// Tries each IP address that `address` resolves to, and returns the first connection or the last error.
async fn connect_from(source: IpAddr, address: &str) -> io::Result<TcpStream> {
    let mut last_error = io::Error::new(io::ErrorKind::NotFound, "the host name has no IP address");
    for target in tokio::net::lookup_host(address).await? {
        let connect = async {
            let socket = if target.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            if can_reach(source, target.ip()) {
                socket.bind((source, 0).into())?;
            }
            socket.connect(target).await
        };
        match connect.await {
            Ok(stream) => return Ok(stream),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Returns whether `source` is a suitable source address for a connection to `target`. In particular, a loopback
/// address, which is the default `bindAddress`, cannot reach another host.
fn can_reach(source: IpAddr, target: IpAddr) -> bool {
    !source.is_unspecified() && source.is_ipv4() == target.is_ipv4() && source.is_loopback() == target.is_loopback()
}

/// The client side of TLS. Clones share one configuration.
#[derive(Clone)]
pub struct Connector(TlsConnector);

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connector")
    }
}

impl Connector {
    /// Loads the files that `settings` specifies. Returns `None` if TLS is not enabled.
    ///
    /// If no CA is configured and verification is not required, server certificates are not verified, as in Apache's
    /// clients, and a warning is logged.
    pub fn new(settings: &TlsClient) -> Result<Option<Self>, TlsError> {
        if !settings.enable {
            return Ok(None);
        }
        let builder = client_builder()?;
        let builder = match (settings.trust.is_empty(), settings.verify) {
            (false, _) => builder.with_root_certificates(parse_roots(&settings.trust, &read(&settings.trust)?)?),
            (true, true) => {
                return Err(TlsError(
                    "server verification is enabled, but no CA is configured; set tls.client.trustCertPath to the CA's \
                     PEM file"
                        .into(),
                ));
            }
            (true, false) => {
                warn!(
                    "server certificates are not verified, so connections are open to man-in-the-middle attacks; specify a CA \
                     with tls.client.trustCertPath or --tls-ca"
                );
                builder.dangerous().with_custom_certificate_verifier(NoCertVerifier::new())
            }
        };
        if settings.cert.is_empty() {
            return Ok(Some(Self::from_config(builder.with_no_client_auth())));
        }
        let (cert, key) = (read(&settings.cert)?, read(&settings.key)?);
        let config =
            builder.with_client_auth_cert(parse_chain(&settings.cert, &cert)?, parse_private_key(&settings.key, &key)?);
        Ok(Some(Self::from_config(config.map_err(|error| key_mismatch(&settings.cert, &settings.key, &error))?)))
    }

    /// Returns a connector that skips verification, for a server in the same process or one that is authenticated by
    /// other means.
    pub(crate) fn unverified() -> Result<Self, TlsError> {
        let builder = client_builder()?.dangerous().with_custom_certificate_verifier(NoCertVerifier::new());
        Ok(Self::from_config(builder.with_no_client_auth()))
    }

    fn from_config(config: ClientConfig) -> Self {
        Self(TlsConnector::from(Arc::new(config)))
    }

    /// Performs the client side of a TLS handshake. The server's certificate must be valid for the host in `address`.
    pub(crate) async fn connect(&self, address: &str, stream: TcpStream) -> io::Result<Socket> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let (read, write) = stream.into_split();
        let stream = self.0.connect(name, join(read.take(u64::MAX), write)).await.map_err(explain_error)?;
        Ok(Socket::Tls(Box::new(stream.into())))
    }
}

/// Replaces rustls's `CaUsedAsEndEntity` error with an actionable message. The error is common because
/// `openssl req -x509` creates a CA certificate by default. rustls does not expose the error's type, so this function
/// matches on its text.
fn explain_error(error: io::Error) -> io::Error {
    if !error.to_string().contains("CaUsedAsEndEntity") {
        return error;
    }
    io::Error::new(
        error.kind(),
        "the server uses a CA certificate as its own certificate; give the server a leaf certificate (basicConstraints CA:FALSE)",
    )
}

/// Accepts any server certificate, but still verifies the handshake signatures.
#[derive(Debug)]
struct NoCertVerifier(WebPkiSupportedAlgorithms);

impl NoCertVerifier {
    fn new() -> Arc<Self> {
        Arc::new(Self(provider().signature_verification_algorithms))
    }
}

impl ServerCertVerifier for NoCertVerifier {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, cert, signed, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, signed, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
