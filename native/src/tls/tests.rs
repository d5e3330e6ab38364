//! Tests TLS over loopback, using the state machine and helpers from [`crate::tests`].

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, StreamOwned};
use skylark_core::settings::TlsClient;
use skylark_core::wire::request::Request;
use skylark_file_store::faulty::TempDir;
use tungstenite::Message;

use super::*;
use crate::tests::{Server, connect, contains, encode_requests, queue, read_frame, serve_with_tls};

/// A test CA and the certificates that it has signed, in a temporary directory.
struct TestCa {
    dir: TempDir,
    issuer: Issuer<'static, KeyPair>,
}

impl TestCa {
    fn new() -> Self {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::new(vec![]).expect("parameters");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let dir = TempDir::new();
        std::fs::write(dir.0.join("ca"), params.self_signed(&key).expect("a CA certificate").pem()).expect("writes");
        Self { dir, issuer: Issuer::new(params, key) }
    }

    fn path(&self, name: &str) -> String {
        self.dir.0.join(name).to_str().expect("text").into()
    }

    /// Issues a certificate, writes it and its key to files, and returns the certificate.
    fn sign(&self, name: &str) -> CertificateDer<'static> {
        let key = KeyPair::generate().expect("a key");
        let params = CertificateParams::new(vec!["127.0.0.1".into()]).expect("parameters");
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        std::fs::write(self.path(&format!("{name}.key")), key.serialize_pem()).expect("writes");
        std::fs::write(self.path(name), certificate.pem()).expect("writes");
        certificate.der().clone()
    }

    fn server(&self, mode: TlsMode) -> TlsServer {
        TlsServer { mode, cert: self.path("server"), key: self.path("server.key"), ..TlsServer::default() }
    }

    fn client(&self) -> TlsClient {
        TlsClient { enable: true, trust: self.path("ca"), ..TlsClient::default() }
    }
}

type Stream = StreamOwned<ClientConnection, TcpStream>;

fn connect_tls(server: &Server, settings: &TlsClient) -> Stream {
    let connector = Connector::new(settings).expect("valid TLS files").expect("TLS is enabled");
    let name = ServerName::try_from("127.0.0.1").expect("a name");
    let session = ClientConnection::new(connector.rustls_config(), name).expect("a session");
    StreamOwned::new(session, connect(server))
}

fn responds(stream: &mut (impl Read + Write)) -> bool {
    stream.write_all(&encode_requests(&[Request::MaxOffset(queue(7))])).is_ok()
        && contains(&read_frame(stream), "\"offset\":\"7\"")
}

#[test]
fn remoting_http_and_websocket_work_over_tls() {
    let ca = TestCa::new();
    ca.sign("server");
    let server = serve_with_tls(&ca.server(TlsMode::Permissive));
    assert!(responds(&mut connect(&server)), "plaintext");
    let mut stream = connect_tls(&server, &ca.client());
    let requests: Vec<_> = (0..1000).map(|n| Request::MaxOffset(queue(n))).chain([Request::TopicList]).collect();
    stream.write_all(&encode_requests(&requests)).expect("writes");
    for n in 0..1000 {
        assert!(contains(&read_frame(&mut stream), &format!("\"offset\":\"{n}\"")), "response {n}");
    }
    assert!(read_frame(&mut stream).len() > 1 << 20);
    let mut http = connect_tls(&server, &ca.client());
    write!(http, "GET /livez HTTP/1.1\r\nConnection: close\r\n\r\n").expect("writes");
    let mut response = String::new();
    http.read_to_string(&mut response).expect("a response followed by close_notify");
    assert!(response.starts_with("HTTP/1.1 200 ") && response.ends_with("ok\n"), "{response}");
    let url = format!("wss://{}/ws", server.address);
    let (mut socket, _) = tungstenite::client(url, connect_tls(&server, &ca.client())).expect("an upgrade");
    socket.send(Message::Binary(encode_requests(&[Request::MaxOffset(queue(5))]).into())).expect("sends");
    assert!(matches!(socket.read(), Ok(Message::Binary(bytes)) if contains(&bytes, "\"offset\":\"5\"")));
}

#[test]
fn enforcing_mode_rejects_plaintext_and_explains_over_http() {
    let server = serve_with_tls(&TlsServer { mode: TlsMode::Enforcing, ..TlsServer::default() });
    let mut plain = connect(&server);
    plain.write_all(&encode_requests(&[Request::MaxOffset(queue(1))])).expect("writes");
    // Either a reset or a clean close is acceptable.
    assert!(matches!(plain.read(&mut [0]), Ok(0) | Err(_)));
    let mut http = connect(&server);
    let mut response = String::new();
    write!(http, "GET /livez HTTP/1.1\r\n\r\n").expect("writes");
    let _ = http.read_to_string(&mut response);
    assert!(response.starts_with("HTTP/1.1 400 ") && response.contains("https://"), "{response}");
    // Only the container health check gets a response, and it cannot be followed by another request.
    let mut http = connect(&server);
    let mut response = String::new();
    let requests = "GET /readyz HTTP/1.0\r\nConnection: keep-alive\r\n\r\nGET /metrics HTTP/1.1\r\n\r\n";
    http.write_all(requests.as_bytes()).expect("writes");
    let _ = http.read_to_string(&mut response);
    assert!(response.starts_with("HTTP/1.1 200 ") && response.ends_with("\r\n\r\nok\n"), "{response}");
    assert!(responds(&mut connect_tls(&server, &TlsClient { enable: true, verify: false, ..TlsClient::default() })));
}

#[test]
fn server_certificate_from_another_ca_is_rejected() {
    let ca = TestCa::new();
    let other = TestCa::new();
    ca.sign("server");
    let server = serve_with_tls(&ca.server(TlsMode::Permissive));
    assert!(responds(&mut connect_tls(&server, &ca.client())));
    assert!(connect_tls(&server, &other.client()).write_all(&[0]).is_err());
}

#[test]
fn ca_certificate_used_by_server_gives_actionable_error() {
    let ca = TestCa::new();
    let key = KeyPair::generate().expect("a key");
    let mut params = CertificateParams::new(vec!["127.0.0.1".into()]).expect("parameters");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let certificate = params.self_signed(&key).expect("a certificate").pem();
    for (name, text) in [("server", &certificate), ("ca", &certificate), ("server.key", &key.serialize_pem())] {
        std::fs::write(ca.path(name), text).expect("writes");
    }
    let server = serve_with_tls(&ca.server(TlsMode::Enforcing));
    let connector = Connector::new(&ca.client()).expect("valid TLS files");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let result = runtime.block_on(dial(&server.address.to_string(), connector.as_ref()));
    let message = result.expect_err("the handshake fails").to_string();
    assert!(message.contains("CA:FALSE"), "{message}");
}

#[test]
fn required_client_certificate_is_enforced() {
    let ca = TestCa::new();
    ca.sign("server");
    ca.sign("client");
    let client_auth = ClientAuth::Require;
    let trust = ca.path("ca");
    let server = serve_with_tls(&TlsServer { client_auth, trust, ..ca.server(TlsMode::Enforcing) });
    let with_certificate = TlsClient { cert: ca.path("client"), key: ca.path("client.key"), ..ca.client() };
    assert!(responds(&mut connect_tls(&server, &with_certificate)));
    let mut anonymous = connect_tls(&server, &ca.client());
    let _ = anonymous.write_all(&encode_requests(&[Request::MaxOffset(queue(1))]));
    assert!(anonymous.read_exact(&mut [0]).is_err());
}

#[test]
fn certificate_reload_ignores_invalid_files_and_keeps_connections() {
    let ca = TestCa::new();
    let first = ca.sign("server");
    let server = serve_with_tls(&ca.server(TlsMode::Permissive));
    let served_certificate = || {
        let mut stream = connect_tls(&server, &ca.client());
        assert!(responds(&mut stream));
        stream.conn.peer_certificates().expect("a certificate")[0].clone().into_owned()
    };
    let wait_for = |expected: &CertificateDer<'_>| {
        let end = Instant::now() + Duration::from_secs(30);
        while served_certificate() != *expected {
            assert!(Instant::now() < end, "the new certificate was not loaded");
            std::thread::sleep(Duration::from_millis(20));
        }
    };
    let mut old = connect_tls(&server, &ca.client());
    assert!(responds(&mut old));
    assert_eq!(served_certificate(), first);
    wait_for(&ca.sign("server"));
    std::fs::write(ca.path("server"), "no certificate").expect("writes");
    let result = server_config(&ca.server(TlsMode::Permissive), &read_pem_files(&ca.server(TlsMode::Permissive)));
    assert!(result.expect_err("invalid certificate").to_string().contains("specify a PEM file"));
    let second = served_certificate();
    assert_ne!(second, first, "the last valid certificate stays in use");
    wait_for(&ca.sign("server"));
    assert!(responds(&mut old), "existing connections stay open");
}

#[test]
fn invalid_tls_files_give_actionable_errors() {
    let ca = TestCa::new();
    ca.sign("server");
    ca.sign("other");
    std::fs::write(ca.path("locked"), "-----BEGIN ENCRYPTED PRIVATE KEY-----\n").expect("writes");
    let good = ca.server(TlsMode::Permissive);
    let error_for = |change: fn(&mut TlsServer, String), name: &str| {
        let mut settings = good.clone();
        change(&mut settings, if name.is_empty() { String::new() } else { ca.path(name) });
        server_config(&settings, &read_pem_files(&settings)).expect_err("invalid settings").to_string()
    };
    for (message, expected) in [
        (error_for(|settings, path| settings.cert = path, "missing"), "cannot read"),
        (error_for(|settings, path| settings.cert = path, "server.key"), "contains no certificate"),
        (error_for(|settings, path| settings.key = path, "server"), "contains no private key"),
        (error_for(|settings, path| settings.key = path, "other.key"), "matching private key"),
        (error_for(|settings, path| settings.key = path, "locked"), "openssl pkey"),
        (error_for(|settings, path| settings.key = path, ""), "must be set together"),
        (error_for(|settings, _| settings.client_auth = ClientAuth::Require, ""), "tls.server.trustCertPath"),
    ] {
        assert!(message.contains(expected), "{message}");
    }
    // UTF-16 PEM, as a Windows editor saves it, and DER, as Windows exports it.
    let pem = std::fs::read_to_string(&good.cert).expect("text");
    let utf16: Vec<u8> = format!("\u{feff}{pem}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(ca.path("wide"), utf16).expect("writes");
    let settings = TlsServer { cert: ca.path("wide"), ..good.clone() };
    assert!(server_config(&settings, &read_pem_files(&settings)).is_ok());
    std::fs::write(ca.path("der"), [0x30, 0x82, 1, 2]).expect("writes");
    assert!(error_for(|settings, path| settings.cert = path, "der").contains("openssl x509 -inform der"));
}

#[test]
fn oversized_client_hello_closes_the_connection_sec_7() {
    let server = serve_with_tls(&TlsServer::default());
    let mut stream = connect(&server);
    // Send a 60,000-byte ClientHello, split into TLS records of 1,000 bytes.
    let mut hello = vec![1, 0, 0xEA, 0x60];
    hello.resize(60_000, 0);
    for chunk in hello.chunks(1000) {
        let record = [&[0x16, 3, 1, (chunk.len() >> 8) as u8, chunk.len() as u8], chunk].concat();
        if stream.write_all(&record).is_err() {
            break;
        }
    }
    let mut rest = Vec::new();
    let _ = stream.read_to_end(&mut rest);
    assert!(rest.len() < 100, "at most a TLS alert");
    assert!(responds(&mut connect(&server)));
}
