//! Parses the address of a remote cluster. The WebSocket forms are those of the npm client.
//!
//! Invariant: neither an error nor the `Display` and `Debug` output contains a password or a token.

use std::fmt;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::Uri;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use skylark_core::settings::is_address;

const EXPECTED: &str =
    "tcp://HOST:PORT, tls://HOST:PORT, ws://HOST:PORT/ws or wss://HOST/ws, or several of one kind separated by `;`";
const DEFAULT_NAMESRV_PORT: u16 = 9876;

/// The NameServers or gateways of a cluster, and the transport that reaches them.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterAddress {
    pub is_tls: bool,
    /// `HOST:PORT` of each NameServer or gateway.
    pub namesrvs: Vec<String>,
    /// One entry for each of `namesrvs`, or nothing if the transport is not WebSocket.
    pub(super) urls: Vec<WebSocketUrl>,
}

/// The parts of a WebSocket URL other than its scheme, host and port.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct WebSocketUrl {
    path: String,
    /// The query without `?`. It may contain the playground token.
    query: String,
    /// The `Authorization` header for a reverse proxy, from the URL's user name and password.
    pub(super) authorization: Option<String>,
    /// Whether connections to brokers go through this URL too.
    pub(super) is_gateway: bool,
}

impl ClusterAddress {
    /// Parses a list of URLs. The error describes the valid values.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut kind = None;
        let mut namesrvs = Vec::new();
        let mut urls = Vec::new();
        for item in split_list(text) {
            let (scheme, rest) = item.split_once("://").unwrap_or(("", item));
            let (is_websocket, is_tls) = match (scheme.to_ascii_lowercase().as_str(), kind) {
                ("tcp", _) => (false, false),
                ("tls", _) => (false, true),
                ("ws" | "http", _) => (true, false),
                ("wss" | "https", _) => (true, true),
                // RocketMQ's usual form has no scheme after the first address.
                ("", Some((false, is_tls))) => (false, is_tls),
                _ => return Err(EXPECTED.into()),
            };
            if *kind.get_or_insert((is_websocket, is_tls)) != (is_websocket, is_tls) {
                return Err("addresses that all have the same scheme".into());
            }
            let namesrv = if is_websocket {
                let is_page = scheme.to_ascii_lowercase().starts_with("http");
                let (namesrv, url) = WebSocketUrl::parse(rest, is_tls, is_page).ok_or(EXPECTED)?;
                urls.push(url);
                namesrv
            } else {
                with_port(rest.trim_end_matches('/'), DEFAULT_NAMESRV_PORT).ok_or(EXPECTED)?
            };
            if namesrvs.contains(&namesrv) {
                return Err("addresses that each have their own host or port".into());
            }
            namesrvs.push(namesrv);
        }
        Ok(Self { is_tls: kind.ok_or(EXPECTED)?.1, namesrvs, urls })
    }
}

/// Splits at `;` and `,`. A path or a password may contain both, so a WebSocket URL ends only before another scheme.
fn split_list(text: &str) -> Vec<&str> {
    let has_scheme = |text: &str, schemes: &[&str]| {
        text.trim_start().split_once("://").is_some_and(|(scheme, _)| schemes.contains(&&*scheme.to_ascii_lowercase()))
    };
    let mut items = Vec::new();
    let mut start = 0;
    for (at, _) in text.match_indices([';', ',']) {
        let rest = &text[at + 1..];
        let is_last = rest.trim().is_empty();
        if is_last
            || has_scheme(text, &["tcp", "tls"])
            || has_scheme(rest, &["tcp", "tls", "ws", "wss", "http", "https"])
        {
            items.push(&text[start..at]);
            start = at + 1;
        }
    }
    items.push(&text[start..]);
    items.into_iter().map(str::trim).filter(|item| !item.is_empty()).collect()
}

/// Returns `HOST:PORT` for `HOST` or `HOST:PORT`, or `None` if `authority` is neither.
pub(super) fn with_port(authority: &str, default_port: u16) -> Option<String> {
    let has_port = authority.contains(':') && !authority.ends_with(']');
    let address =
        if has_port { authority.to_ascii_lowercase() } else { format!("{authority}:{default_port}").to_lowercase() };
    is_address(&address).then_some(address)
}

/// Splits `[USER:PASSWORD@]HOST[:PORT]` into the value of a basic authorization header, and the rest.
pub(super) fn split_credentials(authority: &str) -> (Option<String>, &str) {
    let Some((credentials, host)) = authority.rsplit_once('@') else { return (None, authority) };
    let mut bytes: Vec<u8> = percent_decode_str(credentials).collect();
    bytes.extend((!credentials.contains(':')).then_some(b':'));
    (Some(format!("Basic {}", BASE64_STANDARD.encode(bytes))), host)
}

impl WebSocketUrl {
    /// Parses what follows `://`, and also returns `HOST:PORT`. `is_page` means that the scheme is that of a web page.
    fn parse(text: &str, is_tls: bool, is_page: bool) -> Option<(String, Self)> {
        let (text, fragment) = text.split_once('#').unwrap_or((text, ""));
        let (text, query) = text.split_once('?').unwrap_or((text, ""));
        let (authority, path) = text.split_at(text.find('/').unwrap_or(text.len()));
        // Such an `@` shows a password with an unescaped delimiter, and a part of it would be displayed as the host.
        if [path, query, fragment].iter().any(|part| part.contains('@')) {
            return None;
        }
        let (authorization, host) = split_credentials(authority);
        // The playground's WebSocket is in its directory, which a reverse proxy may have put under a prefix.
        let directory = if is_page { path.strip_suffix("index.html").unwrap_or(path) } else { path };
        let path = match directory {
            "" | "/" => "/ws".into(),
            _ if is_page && directory.ends_with('/') => format!("{directory}ws"),
            _ => path.into(),
        };
        let is_gateway = query.split('&').any(|pair| pair.split('=').next() == Some("gateway"));
        let query = fragment.split('&').find(|pair| pair.starts_with("token=")).unwrap_or(query).into();
        let url = Self { path, query, authorization, is_gateway };
        url.target(None).parse::<Uri>().ok()?;
        Some((with_port(host, if is_tls { 443 } else { 80 })?, url))
    }

    /// Returns the path and query of the upgrade request. `to` is the broker that a gateway must connect to.
    pub(super) fn target(&self, to: Option<&str>) -> String {
        let to = to.map(|to| format!("to={}", utf8_percent_encode(to, NON_ALPHANUMERIC)));
        let query: Vec<&str> =
            [&*self.query].into_iter().chain(to.as_deref()).filter(|part| !part.is_empty()).collect();
        if query.is_empty() { self.path.clone() } else { format!("{}?{}", self.path, query.join("&")) }
    }
}

impl fmt::Display for ClusterAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, namesrv) in self.namesrvs.iter().enumerate() {
            f.write_str(if index > 0 { ";" } else { "" })?;
            match self.urls.get(index) {
                Some(WebSocketUrl { path, is_gateway, .. }) => {
                    let query = if *is_gateway { "?gateway" } else { "" };
                    write!(f, "{}://{namesrv}{path}{query}", if self.is_tls { "wss" } else { "ws" })?;
                }
                None => write!(f, "{}://{namesrv}", if self.is_tls { "tls" } else { "tcp" })?,
            }
        }
        Ok(())
    }
}

impl fmt::Debug for ClusterAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_normalized_and_shown_without_secrets() {
        for (text, shown) in [
            ("tcp://a:1; b ,tcp://[::1];", "tcp://a:1;tcp://b:9876;tcp://[::1]:9876"),
            ("TLS://MQ.example.org/;b:2", "tls://mq.example.org:9876;tls://b:2"),
            ("ws://a:1", "ws://a:1/ws"),
            ("wss://mq.example.org/ws?gateway", "wss://mq.example.org:443/ws?gateway"),
            ("wss://user:se;cret@a/mq/ws?token=secret, wss://b", "wss://a:443/mq/ws;wss://b:443/ws"),
            ("http://127.0.0.1:8080/?gateway#token=secret", "ws://127.0.0.1:8080/ws?gateway"),
            ("https://a/mq/index.html", "wss://a:443/mq/ws"),
        ] {
            let address = ClusterAddress::parse(text).expect(text);
            assert_eq!((address.to_string(), format!("{address:?}")), (shown.into(), shown.into()));
        }
    }

    #[test]
    fn upgrade_request_has_the_token_the_broker_and_the_credentials() {
        let address = ClusterAddress::parse("http://al%40dd:p%2Fw@a/?gateway#token=abc").expect("valid");
        let url = &address.urls[0];
        assert_eq!(url.target(None), "/ws?token=abc");
        assert_eq!(url.target(Some("b:1")), "/ws?token=abc&to=b%3A1");
        assert_eq!(url.authorization.as_deref(), Some("Basic YWxAZGQ6cC93"));
        assert_eq!(ClusterAddress::parse("ws://a").expect("valid").urls[0].target(Some("b:1")), "/ws?to=b%3A1");
    }

    #[test]
    fn invalid_addresses_are_rejected_without_repeating_them() {
        for (text, part) in [
            ("", "tcp://HOST:PORT"),
            ("secret:9876", "tcp://HOST:PORT"),
            ("mqtt://secret", "tcp://HOST:PORT"),
            ("tcp://user:secret@a:1", "tcp://HOST:PORT"),
            ("tcp://a:99999", "tcp://HOST:PORT"),
            ("ws://user:1/secret@a", "tcp://HOST:PORT"),
            ("ws://a/x\r\nsecret: y", "tcp://HOST:PORT"),
            ("ws:///ws", "tcp://HOST:PORT"),
            ("ws://a;wss://b", "same scheme"),
            ("ws://a/x;ws://a/y", "own host or port"),
        ] {
            let error = ClusterAddress::parse(text).expect_err(text);
            assert!(error.contains(part) && !error.contains("secret"), "{text}: {error}");
        }
    }
}
