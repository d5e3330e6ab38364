//! HTTP proxies: which one applies to a server, and the CONNECT request that opens a tunnel to it.
//!
//! Invariant: neither an error nor the `Display` and `Debug` output contains the proxy's credentials.

use std::fmt;

use http::{Request, Uri, header};
use hyper_util::client::proxy::matcher::Matcher;
use tokio::net::TcpStream;

use super::address::{split_credentials, with_port};
use crate::net::http::send;

#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    /// `HOST:PORT` of the proxy.
    pub(super) address: String,
    /// The `Proxy-Authorization` header.
    authorization: Option<String>,
    /// The servers to reach directly, in the syntax of `NO_PROXY`. If this is set, loopback addresses are direct too.
    exceptions: Option<String>,
}

impl Proxy {
    /// Parses a proxy's URL, whose scheme is optional. The error describes the valid values.
    pub fn parse(text: &str) -> Result<Self, String> {
        const EXPECTED: &str = "an HTTP proxy, as http://HOST:PORT or http://USER:PASSWORD@HOST:PORT";
        let (scheme, authority) = text.trim().split_once("://").unwrap_or(("http", text.trim()));
        let (authorization, host) = split_credentials(authority.trim_end_matches('/'));
        let address = with_port(host, 80).filter(|_| scheme.eq_ignore_ascii_case("http")).ok_or(EXPECTED)?;
        Ok(Self { address, authorization, exceptions: None })
    }

    /// Returns the proxy in `HTTPS_PROXY` for TLS, or in `HTTP_PROXY` for plaintext. As in curl, a lowercase variable
    /// takes precedence, and an unusable proxy is no error if it applies to none of `servers`.
    pub fn from_env(
        is_tls: bool,
        servers: &[String],
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, String> {
        let find = |name: &str| {
            [name.to_ascii_lowercase(), name.to_owned()]
                .into_iter()
                .find_map(|name| variable(&name).filter(|value| !value.trim().is_empty()).map(|value| (name, value)))
        };
        let Some((name, value)) = find(if is_tls { "HTTPS_PROXY" } else { "HTTP_PROXY" }) else { return Ok(None) };
        let exceptions = find("NO_PROXY").unwrap_or_default().1.to_ascii_lowercase();
        match Self::parse(&value) {
            Ok(proxy) => Ok(Some(Self { exceptions: Some(exceptions), ..proxy })),
            Err(_) if servers.iter().all(|server| Self::is_exempt(&exceptions, server)) => Ok(None),
            Err(expected) => Err(format!(
                "the bridge cannot use the proxy in {name}; set it to {expected}, or set bridge.proxy=none"
            )),
        }
    }

    /// Returns whether connections to `server` (`HOST:PORT`) go through this proxy.
    pub(super) fn applies_to(&self, server: &str) -> bool {
        self.exceptions.as_ref().is_none_or(|exceptions| !Self::is_exempt(exceptions, server))
    }

    fn is_exempt(exceptions: &str, server: &str) -> bool {
        let Ok(uri) = format!("http://{}", server.to_ascii_lowercase()).parse::<Uri>() else { return false };
        // The matcher needs a proxy to return, and its `*` covers no IP address.
        let matcher =
            Matcher::builder().all("proxy").no(format!("{exceptions},localhost,127.0.0.0/8,::1")).build_lossy();
        exceptions.trim() == "*" || matcher.intercept(&uri).is_none()
    }

    /// Asks the proxy at the other end of `stream` for a tunnel to `server`.
    pub(super) async fn open_tunnel(&self, stream: &mut TcpStream, server: &str) -> Result<(), String> {
        let mut request = Request::connect(server).header(header::HOST, server);
        if let Some(authorization) = &self.authorization {
            request = request.header(header::PROXY_AUTHORIZATION, authorization);
        }
        let (response, _) =
            send(stream, request, 0).await.map_err(|error| format!("the proxy {self} failed: {error}"))?;
        match response.status().as_u16() {
            200..300 => Ok(()),
            407 => {
                Err(format!("the proxy {self} requires valid credentials (status 407); put them in the proxy's URL"))
            }
            403 => {
                Err(format!("the proxy {self} refused the tunnel (status 403); allow CONNECT to this host and port"))
            }
            status => Err(format!("the proxy {self} could not open a tunnel (status {status})")),
        }
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "http://{}", self.address)
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from_env(is_tls: bool, variables: &[(&str, &str)]) -> Result<Option<Proxy>, String> {
        Proxy::from_env(is_tls, &["mq:1".into()], |name| {
            variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).into())
        })
    }

    #[test]
    fn variable_depends_on_the_transport() {
        let variables = [("HTTPS_PROXY", "a:1"), ("https_proxy", "http://u:secret@b:2/"), ("HTTP_PROXY", "c")];
        let shown = |is_tls| format!("{:?}", from_env(is_tls, &variables));
        assert_eq!([shown(true), shown(false)], ["Ok(Some(http://b:2))", "Ok(Some(http://c:80))"]);
        assert_eq!(from_env(true, &[("HTTP_PROXY", "c"), ("HTTPS_PROXY", "")]), Ok(None));
        assert_eq!(from_env(true, &[("HTTPS_PROXY", "socks5://a:1"), ("NO_PROXY", "mq")]), Ok(None));
        let error = from_env(true, &[("HTTPS_PROXY", "socks5://u:secret@a:1")]).expect_err("not an HTTP proxy");
        assert!(error.contains("HTTPS_PROXY") && !error.contains("secret"), "{error}");
    }

    #[test]
    fn no_proxy_matches_domains_and_networks() {
        let exceptions = "Example.org, .internal,lan,mq,10.0.0.0/8,fd00::1";
        let proxy = from_env(true, &[("HTTPS_PROXY", "p:1"), ("NO_PROXY", exceptions)]).expect("valid").expect("set");
        for server in
            ["example.org:1", "A.example.org:1", "a.internal:1", "a.lan:1", "mq:9876", "10.1.2.3:1", "[fd00::1]:9"]
        {
            assert!(!proxy.applies_to(server), "{server}");
        }
        for server in ["badexample.org:1", "11.0.0.1:1", "[fd00::2]:1"] {
            assert!(proxy.applies_to(server), "{server}");
        }
        assert!(!proxy.applies_to("localhost:1") && !proxy.applies_to("127.0.0.2:1"));
        assert!(Proxy::parse("p:1").expect("valid").applies_to("127.0.0.1:1"), "a configured proxy has no exceptions");
        let none = from_env(true, &[("HTTPS_PROXY", "p:1"), ("no_proxy", "*")]).expect("valid").expect("set");
        assert!(!none.applies_to("a:1"));
    }
}
