//! Tests of HTTP routing and the origin checks.

use super::*;

const UPGRADE_HEADERS: &str = "Upgrade: websocket\r\nConnection: keep-alive, Upgrade\r\nSec-WebSocket-Version: 13\r\n\
                       Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
const LOCAL: ([u8; 4], u16) = ([127, 0, 0, 1], 10911);

fn test_router() -> HttpRouter {
    HttpRouter::new(true, "s3cret".into(), vec![([127, 0, 0, 1], 9876).into()], &["https://ops.example".into()])
        .with_advertised(Some("MQ.example:10911"))
}

fn head(method: &str, target: &str, headers: &str) -> Result<RequestHead, &'static str> {
    let request = hyper::Request::builder().method(method).uri(target);
    let headers = headers.lines().filter_map(|line| line.split_once(": "));
    let request = headers.fold(request, |request, (name, value)| request.header(name, value));
    RequestHead::new(&request.body(()).expect("a valid request"))
}

fn respond(method: &str, target: &str, headers: &str) -> Response {
    match test_router().route(&head(method, target, headers).expect("a valid head"), LOCAL.into()) {
        Route::Response(response) | Route::File(response, _) => response,
        Route::Readiness | Route::Metrics | Route::Maintenance => empty(StatusCode::OK),
    }
}

fn get(target: &str, headers: &str) -> Response {
    respond("GET", target, headers)
}

#[test]
fn browser_needs_allowed_origin_host_and_token_sec_11() {
    let good = "Host: 127.0.0.1:10911\r\nOrigin: http://127.0.0.1:9876\r\n";
    for (target, headers, status) in [
        ("/ws?token=s3cret", good, 101),
        ("/ws?token=s3cret", "Host: localhost:10911\r\nOrigin: http://localhost:9876\r\n", 101),
        ("/ws?token=s3cret", "Host: ops.example\r\nOrigin: https://ops.example\r\n", 101),
        ("/ws?token=wrong!", good, 403),
        ("/ws", good, 403),
        ("/ws?token=s3cret", "Host: evil.example\r\nOrigin: http://127.0.0.1:9876\r\n", 403),
        ("/ws?token=s3cret", "Host: 127.0.0.1:10911\r\nOrigin: http://evil.example\r\n", 403),
        ("/ws?token=s3cret", "Host: localhost:7877\r\nOrigin: http://localhost:7877\r\n", 101),
        ("/ws", "Host: localhost:7877\r\nOrigin: http://localhost:7877\r\n", 403),
        ("/ws?token=s3cret", "Host: ops.example\r\nOrigin: http://ops.example\r\n", 403),
        ("/ws?token=s3cret", "Host: 127.0.0.1:10911\r\nOrigin: null\r\n", 403),
        ("/ws?token=s3cret", "Host: 127.0.0.1:10911\r\nOrigin: http://127.0.0.1:8080\r\n", 403),
        ("/ws?token=s3cret", "Host: 127.0.0.1:10911\r\nSec-Fetch-Site: same-origin\r\n", 403),
        ("/ws", "Host: 127.0.0.1:10911\r\nSec-Fetch-Mode: websocket\r\n", 101),
        ("/livez", "Host: evil.example\r\nSec-Fetch-Site: none\r\n", 403),
        ("/livez", "Host: 127.0.0.1:10911\r\nSec-Fetch-Site: none\r\n", 200),
    ] {
        assert_eq!(get(target, &format!("{headers}{UPGRADE_HEADERS}")).status(), status, "{target} {headers}");
    }
}

#[test]
fn dns_rebinding_and_cross_site_requests_are_rejected_sec_11() {
    for (headers, status) in [
        ("", 200),
        ("Host: 127.0.0.1:10911\r\n", 200),
        ("Host: 10.0.0.3\r\n", 200),
        ("Host: [fe80::1]:10911\r\n", 200),
        ("Host: LocalHost:1\r\n", 200),
        ("Host: mq.example:10911\r\n", 200),
        ("Host: ops.example:10911\r\n", 200),
        ("Host: evil.example:10911\r\n", 403),
        ("Host: 127.0.0.1.evil.example\r\n", 403),
        ("Host: localhost.evil.example\r\n", 403),
        ("Host: \r\n", 403),
        ("Host: 127.0.0.1:10911\r\nSec-Fetch-Site: cross-site\r\nSec-Fetch-Mode: no-cors\r\n", 403),
        ("Host: 127.0.0.1:10911\r\nSec-Fetch-Site: same-site\r\nSec-Fetch-Dest: script\r\n", 403),
        ("Sec-Fetch-Site: cross-site\r\nSec-Fetch-Mode: navigate\r\nSec-Fetch-Dest: iframe\r\n", 403),
        ("Sec-Fetch-Site: cross-site\r\nSec-Fetch-Mode: navigate\r\nSec-Fetch-Dest: document\r\n", 200),
    ] {
        for path in ["/metrics", "/livez", "/"] {
            assert_eq!(get(path, headers).status(), status, "{path} {headers}");
        }
    }
    // An upgrade without Origin comes from a non-browser client, which may use any host name.
    assert_eq!(get("/ws", &format!("Host: broker\r\n{UPGRADE_HEADERS}")).status(), 101);
}

#[test]
fn non_browser_client_needs_no_token_but_wrong_token_is_rejected() {
    assert_eq!(get("/ws", UPGRADE_HEADERS).status(), 101);
    assert_eq!(get("/ws?token=wrong", UPGRADE_HEADERS).status(), 403);
    assert_eq!(get("/ws", "").status(), 426);
}

#[test]
fn upgrade_returns_rfc_6455_accept_key() {
    assert_eq!(get("/ws", UPGRADE_HEADERS).headers()["Sec-WebSocket-Accept"], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
}

#[test]
fn unsupported_and_ambiguous_requests_are_rejected() {
    assert_eq!(respond("POST", "/", "").status(), 405);
    assert_eq!(respond("HEAD", "/ws", UPGRADE_HEADERS).status(), 426);
    assert!(head("GET", "/", "Host: a\r\nHost: b\r\n").is_err());
    assert!(head("GET", "/", "Origin: a\r\nOrigin: b\r\n").is_err());
    // Upgrade headers do not exempt another path from the Host check.
    assert_eq!(get("/metrics", &format!("Host: evil.example\r\n{UPGRADE_HEADERS}")).status(), 403);
}

#[test]
fn requests_through_a_reverse_proxy_are_recognized() {
    for (headers, local, expected) in [
        ("Host: 127.0.0.1:10911", "127.0.0.1:10911", false),
        ("Host: localhost:7000", "127.0.0.1:10911", false),
        ("Host: mq.example:10911", "10.0.0.3:10911", false),
        ("Host: mq.example", "127.0.0.1:10911", true),
        ("Host: 203.0.113.7", "127.0.0.1:10911", true),
        ("Host: ops.example", "10.0.0.3:10911", true),
        ("Host: 127.0.0.1:10911\r\nX-Forwarded-For: 203.0.113.7", "127.0.0.1:10911", true),
    ] {
        let request = head("POST", "/topics/t", headers).expect("a valid head");
        assert_eq!(test_router().is_proxied(&request, local.parse().expect(local)), expected, "{headers}");
    }
}

#[test]
fn csp_lists_only_allowed_hosts_and_registered_brokers_sec_15() {
    let router = test_router();
    router.add_broker("10.0.0.7:10911");
    router.add_broker("evil; script-src *");
    let policy = |host: &str| {
        let request = RequestHead { host: Some(host.into()), ..RequestHead::default() };
        router.content_security_policy(&request)
    };
    let good = policy("127.0.0.1:9876");
    assert!(good.contains("connect-src 'self' ws://127.0.0.1:* ws://localhost:* ws://10.0.0.7:10911;"), "{good}");
    assert!(!good.contains("evil"));
    assert!(!policy("evil:9876").contains("evil") && !policy("[::1]; script-src *:1").contains("*:1"));
    assert!(policy("[fe80::1]:9876").contains("connect-src 'self' ws://[fe80::1]:* ws://10.0.0.7:10911;"));
}

#[test]
fn plaintext_health_check_must_come_from_loopback() {
    let is_allowed = |peer: &str| is_local_health_check(peer.parse().expect(peer), b"GET /readyz HTTP/1.0\r\n\r\n");
    assert!(is_allowed("127.0.0.1:1") && is_allowed("[::ffff:127.0.0.1]:1") && !is_allowed("10.0.0.1:1"));
}
