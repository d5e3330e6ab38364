//! The client side of TLS, configured by [`TlsClient`], and the loading of PEM files, which the server uses too.

use std::fmt;
use std::io;
use std::path::Path;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use skylark_core::settings::TlsClient;
use skylark_core::text_encoding;
use tokio::io::{AsyncReadExt, join};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tracing::warn;

use crate::socket::Socket;

/// An invalid TLS configuration, such as an unreadable certificate, key or CA file. The message suggests a remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsError(String);

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for TlsError {}

/// The client side of TLS. Each new connection uses the current contents of the certificate, key and CA files.
#[derive(Clone)]
pub struct Connector {
    source: Arc<Source>,
}

struct Source {
    settings: TlsClient,
    /// The files as they were last read, and the last valid configuration.
    loaded: Mutex<(Result<Files, TlsError>, Arc<ClientConfig>)>,
}

#[derive(PartialEq)]
struct Files {
    /// The certificate, the key and the CAs.
    pem: [Vec<u8>; 3],
    /// The system's CAs, if they verify the servers.
    system_roots: Option<Vec<CertificateDer<'static>>>,
}

impl Files {
    fn read(settings: &TlsClient) -> Result<Self, TlsError> {
        let key = if settings.cert.is_empty() { "" } else { &settings.key };
        let pem = read_all([&settings.cert, key, &settings.trust])?;
        let uses_system_roots = settings.verify && settings.trust.is_empty();
        Ok(Self { pem, system_roots: uses_system_roots.then(system_roots).transpose()? })
    }

    fn config(&self, settings: &TlsClient) -> Result<Arc<ClientConfig>, TlsError> {
        let [cert, key, trust] = &self.pem;
        let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let builder = builder.map_err(to_tls_error)?;
        let builder = if !settings.trust.is_empty() {
            builder.with_root_certificates(parse_roots(&settings.trust, trust)?)
        } else if let Some(certificates) = &self.system_roots {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(certificates.iter().cloned());
            builder.with_root_certificates(roots)
        } else {
            builder.dangerous().with_custom_certificate_verifier(NoCertVerifier::new())
        };
        if settings.cert.is_empty() {
            return Ok(Arc::new(builder.with_no_client_auth()));
        }
        let config =
            builder.with_client_auth_cert(parse_chain(&settings.cert, cert)?, parse_private_key(&settings.key, key)?);
        config.map(Arc::new).map_err(|error| key_mismatch(&settings.cert, &settings.key, &error))
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connector")
    }
}

impl Connector {
    /// Loads the files that `settings` specifies. Returns `None` if TLS is not enabled.
    ///
    /// Without a CA file, the system's CAs verify the servers, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR`.
    pub fn new(settings: &TlsClient) -> Result<Option<Self>, TlsError> {
        if !settings.is_enabled() {
            return Ok(None);
        }
        if settings.trust.is_empty() && !settings.verify {
            warn!(
                "server certificates are not verified, so connections are open to man-in-the-middle attacks; specify a CA \
                 with tls.client.trustCertPath or --tls-ca"
            );
        }
        connector(settings).map(Some)
    }

    /// Returns a connector that skips verification, for a server in the same process or one that is authenticated by
    /// other means.
    #[doc(hidden)]
    pub fn unverified() -> Result<Self, TlsError> {
        connector(&TlsClient { verify: false, ..TlsClient::default() })
    }

    /// Returns the rustls configuration for the current files. If they are invalid, the previous one stays in use.
    #[doc(hidden)]
    pub fn rustls_config(&self) -> Arc<ClientConfig> {
        let Source { settings, loaded } = &*self.source;
        let files = Files::read(settings);
        let (previous, config) = &mut *loaded.lock().unwrap_or_else(PoisonError::into_inner);
        if files != *previous {
            match files.as_ref().map_err(Clone::clone).and_then(|files| files.config(settings)) {
                Ok(reloaded) => *config = reloaded,
                Err(error) => {
                    warn!("TLS reload failed, so the previous client certificate and CAs stay in use: {error}");
                }
            }
            *previous = files;
        }
        Arc::clone(config)
    }

    /// Performs the client side of a TLS handshake. The server's certificate must be valid for the host in `address`.
    #[doc(hidden)]
    pub async fn connect(&self, address: &str, stream: TcpStream) -> io::Result<Socket> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let (read, write) = stream.into_split();
        let connector = TlsConnector::from(self.rustls_config());
        let stream = connector.connect(name, join(read.take(u64::MAX), write)).await.map_err(explain_error)?;
        Ok(Socket::Tls(Box::new(stream.into())))
    }
}

/// Loads the files in `settings`, whether or not they enable TLS.
pub fn connector(settings: &TlsClient) -> Result<Connector, TlsError> {
    let files = Files::read(settings)?;
    let config = files.config(settings)?;
    let loaded = Mutex::new((Ok(files), config));
    Ok(Connector { source: Arc::new(Source { settings: settings.clone(), loaded }) })
}

/// Returns the system's CA certificates.
pub fn system_roots() -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let message = "this host has no root certificates; specify a CA file, install them, or set SSL_CERT_FILE";
    let roots = rustls_native_certs::load_native_certs().certs;
    if roots.is_empty() { Err(TlsError(message.into())) } else { Ok(roots) }
}

/// Returns the cryptography provider that all TLS sessions of this process share.
#[expect(deprecated, reason = "post-quantum key exchange would double the size of the TLS code in the binary")]
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| Arc::new(ring::default_provider()));
    Arc::clone(&PROVIDER)
}

/// Converts an error of rustls.
pub fn to_tls_error(error: rustls::Error) -> TlsError {
    TlsError(error.to_string())
}

/// Creates an error whose `message` names the cause and a remedy.
pub fn tls_error(message: String) -> TlsError {
    TlsError(message)
}

/// Reads a certificate, a key and a CA file. An empty path yields no bytes.
pub fn read_all(paths: [&str; 3]) -> Result<[Vec<u8>; 3], TlsError> {
    let [cert, key, trust] = paths.map(|path| if path.is_empty() { Ok(Vec::new()) } else { read(path) });
    Ok([cert?, key?, trust?])
}

/// Reads a PEM file and converts it to UTF-8.
pub fn read(path: &str) -> Result<Vec<u8>, TlsError> {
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
    let text = text_encoding::decode_text(&bytes);
    if text.contains("-\0-\0-\0") {
        return Err(TlsError(format!("cannot read {path}: {}", text_encoding::HAS_ZERO_BYTES)));
    }
    Ok(text.into_bytes())
}

/// Returns the error for a certificate file and a key file that rustls rejects as a pair.
pub fn key_mismatch(cert: &str, key: &str, error: &rustls::Error) -> TlsError {
    TlsError(format!(
        "cannot use certificate {cert} with key {key}: {error}; specify a certificate and its matching private key"
    ))
}

/// Parses at least one certificate. `path` names the file in errors.
pub fn parse_chain(path: &str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let chain = chain.map_err(|error| TlsError(format!("{path} is not a valid PEM file: {error:?}")))?;
    if chain.is_empty() {
        return Err(TlsError(format!("{path} contains no certificate; specify a PEM file with a certificate")));
    }
    Ok(chain)
}

/// Parses an unencrypted private key. `path` names the file in errors.
pub fn parse_private_key(path: &str, pem: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
    let encrypted = String::from_utf8_lossy(pem).contains("ENCRYPTED");
    PrivateKeyDer::from_pem_slice(pem).map_err(|_| {
        TlsError(if encrypted {
            format!("the private key in {path} is encrypted, which is not supported; decrypt it with openssl pkey -in {path} and make the result readable only by this user")
        } else {
            format!("{path} contains no private key; specify a PEM file with a private key")
        })
    })
}

/// Parses at least one CA certificate. `path` names the file in errors.
pub fn parse_roots(path: &str, pem: &[u8]) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in parse_chain(path, pem)? {
        roots
            .add(certificate)
            .map_err(|error| TlsError(format!("{path} contains an invalid CA certificate: {error}")))?;
    }
    Ok(roots)
}

/// Adds the likely cause and the remedy to the error of a handshake, on either side.
pub fn explain_error(error: io::Error) -> io::Error {
    use AlertDescription as Alert;
    use rustls::Error::{AlertReceived, InvalidCertificate, InvalidMessage, NoCertificatesPresented};
    let remedy = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        // `openssl req -x509` creates a CA certificate by default. rustls does not expose this error's type.
        Some(_) if error.to_string().contains("CaUsedAsEndEntity") => {
            "the peer uses a CA certificate as its own; give it a leaf certificate (basicConstraints CA:FALSE)"
        }
        Some(InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)) => {
            "no trusted CA signed the peer's certificate; add its CA to this side's CA file (--tls-ca or tls.client.trustCertPath)"
        }
        Some(AlertReceived(Alert::UnknownCA | Alert::DecryptError)) => {
            "the peer does not trust this side's certificate; add its CA to the peer's CA file"
        }
        Some(AlertReceived(Alert::BadCertificate | Alert::CertificateUnknown | Alert::CertificateExpired)) => {
            "the peer rejected this side's certificate; check its names, its expiry and its CA"
        }
        Some(AlertReceived(Alert::CertificateRequired) | NoCertificatesPresented) => {
            "the server requires a client certificate; give the client one"
        }
        Some(InvalidMessage(_)) => "the peer does not speak TLS; check the port",
        None if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => {
            "the peer closed the connection during the TLS handshake; check that it has TLS enabled"
        }
        _ => return error,
    };
    io::Error::new(error.kind(), format!("{error}: {remedy}"))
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
