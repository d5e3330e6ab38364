//! Tests the port that serves remoting, HTTP and WebSocket, and its access rules (SEC-6, SEC-11). A non-browser client
//! on loopback has the operator's permissions, a browser needs the server's own origin and the token, and any other
//! origin is rejected.

use skylark_tests::{Connection, Options, Server, TempDir, skip};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

fn connect(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).expect("connect to the server");
    stream.set_read_timeout(Some(Duration::from_secs(20))).expect("set the read timeout");
    stream
}

/// Reads an HTTP response head, up to and including the empty line.
fn read_head(stream: &mut TcpStream) -> String {
    let mut bytes = Vec::new();
    while !bytes.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).unwrap_or_else(|error| panic!("{error} after {}", bytes.escape_ascii()));
        bytes.push(byte[0]);
    }
    String::from_utf8(bytes).expect("response head is UTF-8")
}

/// Sends a GET request with `headers`, and returns the connection, the status code and the response head.
pub(crate) fn request(address: &str, path: &str, headers: &[&str]) -> (TcpStream, u16, String) {
    let mut stream = connect(address);
    let mut text = format!("GET {path} HTTP/1.1\r\n");
    for header in headers {
        text.push_str(header);
        text.push_str("\r\n");
    }
    stream.write_all(format!("{text}\r\n").as_bytes()).expect("write to the server");
    let head = read_head(&mut stream);
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
    (stream, status, head)
}

const UPGRADE: [&str; 4] = [
    "Connection: Upgrade",
    "Upgrade: websocket",
    "Sec-WebSocket-Version: 13",
    "Sec-WebSocket-Key: AAECAwQFBgcICQoLDA0ODw==",
];

pub(crate) fn upgrade(address: &str, path: &str, extra: &[&str]) -> (TcpStream, u16) {
    let host = format!("Host: {address}");
    let (stream, status, _) = request(address, path, &[&[host.as_str()], &UPGRADE[..], extra].concat());
    (stream, status)
}

/// Encodes a masked WebSocket frame.
pub(crate) fn frame(opcode: u8, is_final: bool, payload: &[u8]) -> Vec<u8> {
    let mask = [0x12, 0x34, 0x56, 0x78];
    let mut bytes = vec![opcode | if is_final { 0x80 } else { 0 }];
    match payload.len() {
        small @ 0..126 => bytes.push(0x80 | small as u8),
        large => {
            bytes.push(0xfe);
            bytes.extend((large as u16).to_be_bytes());
        }
    }
    bytes.extend(mask);
    bytes.extend(payload.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask));
    bytes
}

/// Reads the server's next WebSocket frame, and returns its opcode and payload.
pub(crate) fn read_frame(stream: &mut TcpStream) -> (u8, Vec<u8>) {
    let mut head = [0; 2];
    stream.read_exact(&mut head).expect("a frame");
    assert_eq!(head[1] & 0x80, 0, "server frames must not be masked");
    let length = match head[1] {
        126 => {
            let mut length = [0; 2];
            stream.read_exact(&mut length).expect("a length");
            u16::from_be_bytes(length) as usize
        }
        127 => {
            let mut length = [0; 8];
            stream.read_exact(&mut length).expect("a length");
            u64::from_be_bytes(length) as usize
        }
        small => small as usize,
    };
    let mut payload = vec![0; length];
    stream.read_exact(&mut payload).expect("the payload");
    (head[0] & 0xf, payload)
}

/// Reads WebSocket messages until they contain `count` remoting frames, and returns the request ids (`opaque`) of those
/// frames.
fn read_opaques(stream: &mut TcpStream, count: usize) -> Vec<i64> {
    let mut bytes = Vec::new();
    let mut opaques = Vec::new();
    while opaques.len() < count {
        let (opcode, payload) = read_frame(stream);
        assert!(matches!(opcode, 0 | 2), "expected a binary message, got opcode {opcode}");
        bytes.extend(payload);
        while let Some(length) = bytes.first_chunk().map(|length| 4 + u32::from_be_bytes(*length) as usize)
            && bytes.len() >= length
        {
            let header = u32::from_be_bytes([0, bytes[5], bytes[6], bytes[7]]) as usize;
            let header: serde_json::Value = serde_json::from_slice(&bytes[8..8 + header]).expect("a JSON header");
            opaques.push(header["opaque"].as_i64().expect("an opaque"));
            bytes.drain(..length);
        }
    }
    opaques
}

#[test]
fn websocket_accepts_any_fragmentation() {
    let tmp = TempDir::new();
    let server = Server::start(&tmp, &Options::default());
    server.create_topic("pieces", 1);
    let (mut stream, status) = upgrade(&server.broker, "/ws", &[]);
    assert_eq!(status, 101, "a non-browser client on loopback needs no token");
    let send = |opaque| Connection::frame(310, opaque, &Connection::send_fields("pieces", "0", ""), b"in pieces");

    // Send three remoting frames in one message, then one frame split over three messages, then one frame in a
    // fragmented message with a ping between the fragments.
    let three = [send(1), send(2), send(3)].concat();
    stream.write_all(&frame(2, true, &three)).expect("write to the server");
    assert_eq!(read_opaques(&mut stream, 3), [1, 2, 3]);
    let fourth = send(4);
    for chunk in fourth.chunks(fourth.len() / 3 + 1) {
        stream.write_all(&frame(2, true, chunk)).expect("write to the server");
    }
    assert_eq!(read_opaques(&mut stream, 1), [4]);
    let fifth = send(5);
    let (first_fragment, last_fragment) = fifth.split_at(3);
    stream.write_all(&frame(2, false, first_fragment)).expect("write to the server");
    stream.write_all(&frame(9, true, b"are you there")).expect("write to the server");
    assert_eq!(read_frame(&mut stream), (10, b"are you there".to_vec()), "a pong with the ping's bytes");
    stream.write_all(&frame(0, true, last_fragment)).expect("write to the server");
    assert_eq!(read_opaques(&mut stream, 1), [5]);

    // The server responds to a close frame with a close frame.
    stream.write_all(&frame(8, true, &1000_u16.to_be_bytes())).expect("write to the server");
    assert_eq!(read_frame(&mut stream).0, 8);
    assert_eq!(server.connect().pull_all("pieces", 0, 0).len(), 5);
}

#[test]
fn token_survives_restart_until_regenerated() {
    // This test covers guarantee SEC-13.
    let tmp = TempDir::new();
    let token = |extra: &[&str]| {
        let server = Server::start(&tmp, &Options::default().with(extra));
        let token = server.playground.split_once("#token=").expect("playground URL has a token").1.to_owned();
        assert!(server.stop().success());
        token
    };
    let first = token(&[]);
    let token_file = tmp.join("store/skylark/token");
    assert_eq!(std::fs::metadata(&token_file).expect("token file exists").permissions().mode() & 0o777, 0o600);
    assert_eq!(token(&[]), first);
    let second = token(&["--new-token"]);
    assert_ne!(second, first);
    assert_eq!(token(&[]), second);
    std::fs::write(&token_file, "short").expect("write the token file");
    assert!(![first, second].contains(&token(&[])), "an invalid token file is replaced");
}

#[test]
fn browser_needs_own_origin_and_token() {
    let tmp = TempDir::new();
    let server = Server::start(&tmp, &Options::default());
    let namesrv = &server.namesrv;
    let broker = &server.broker;
    let token = server.playground.split_once("#token=").expect("playground URL has a token").1;
    let own_origin = format!("Origin: http://{namesrv}");
    let with_token = format!("/ws?token={token}");
    for address in [namesrv, broker] {
        // The playground page comes from the NameServer but connects to both servers, so both must accept the
        // NameServer's origin.
        assert_eq!(upgrade(address, &with_token, &[&own_origin]).1, 101);
        let mut wrong = token.to_owned();
        wrong.replace_range(..1, if token.starts_with('0') { "1" } else { "0" });
        for path in ["/ws", "/ws?token=", &format!("/ws?token={wrong}"), &format!("/ws?token={token}0")] {
            let status = upgrade(address, path, &[&own_origin]).1;
            assert!(matches!(status, 401 | 403), "status {status} for a browser request to {path}");
        }
        for foreign in ["http://evil.example", "null", "http://127.0.0.1:1", &format!("ftp://{namesrv}")] {
            let status = upgrade(address, &with_token, &[&format!("Origin: {foreign}")]).1;
            assert_eq!(status, 403, "origin {foreign}");
        }
        // Reject a request that uses another host name for this address (DNS rebinding), and a cross-site browser
        // request without an Origin header.
        let (_, status, _) =
            request(address, &with_token, &[&["Host: evil.example", own_origin.as_str()], &UPGRADE[..]].concat());
        assert_eq!(status, 403, "request with another Host");
        let status = upgrade(address, "/ws", &["Sec-Fetch-Site: cross-site"]).1;
        assert!(matches!(status, 401 | 403), "status {status} for a cross-site request without an Origin");
        // Browsers send neither Origin nor Sec-Fetch-Site in a plain HTTP GET to a host name, so the server can check
        // only the Host header.
        for (host, expected) in [("evil.example", 403), (address, 200)] {
            assert_eq!(request(address, "/metrics", &[&format!("Host: {host}")]).1, expected, "Host {host}");
        }
    }
}

#[test]
fn playground_has_strict_content_security_policy() {
    let www = TempDir::new();
    std::fs::write(www.join("index.html"), "<!doctype html>").expect("write the page");
    check_content_security_policy(&Options::default().with(&["--www", &www.path().display().to_string()]));
}

#[test]
fn release_tier_embedded_playground_has_strict_content_security_policy() {
    check_content_security_policy(&Options::default());
}

fn check_content_security_policy(options: &Options) {
    let tmp = TempDir::new();
    let server = Server::start(&tmp, options);
    let host = format!("Host: {}", server.namesrv);
    let (mut stream, status, head) = request(&server.namesrv, "/", &[&host, "Connection: close"]);
    let head = head.to_ascii_lowercase();
    assert_eq!(status, 200, "{head}");
    if head.contains("content-type: text/plain") {
        // The binary was built without Node.js, so the server returns only instructions for building the playground.
        let mut body = String::new();
        stream.read_to_string(&mut body).expect("read the response body");
        assert!(body.contains("cargo xtask"), "{body}");
        return skip("the binary was built without the playground; run `cargo xtask build-page` first");
    }
    let policy = head.lines().find_map(|line| line.strip_prefix("content-security-policy:")).expect("a policy");
    // SEC-15: no inline scripts, no eval except wasm, no other origins, and Trusted Types are required.
    for part in ["default-src 'none'", "script-src 'self' 'wasm-unsafe-eval'", "require-trusted-types-for 'script'"] {
        assert!(policy.contains(part), "{part} is missing in {policy}");
    }
    assert!(!policy.contains("'unsafe-inline'") && !policy.contains("'unsafe-eval'"), "{policy}");
    assert!(head.contains("x-content-type-options: nosniff"), "{head}");
    assert!(!head.contains("access-control-allow-origin"), "{head}");
    let (_, status, _) = request(&server.namesrv, "/no-such-file", &[&host]);
    assert_eq!(status, 404);
}
