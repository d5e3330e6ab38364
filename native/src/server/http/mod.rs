//! The HTTP endpoints of a port: the embedded playground, `/livez`, `/readyz`, `/metrics`, the WebSocket upgrade at `/ws`,
//! `maintenance` and `topics`. This module decides which requests are served; `connection` handles the socket.
//!
//! A request with an `Origin` or `Sec-Fetch-*` header comes from a browser. Such a request is served only if its Origin
//! and Host are allowed, and it needs the operator token or a user's credentials to reach any message (SEC-11). Other
//! clients send neither header and get the same access as a plain TCP connection to this port.
//!
//! Browsers also omit both headers on same-origin GET requests over plain HTTP. To prevent DNS rebinding, the Host
//! header must therefore be an IP address, `localhost` or a configured name.

pub mod assets;
pub(crate) mod backup;
pub(crate) mod connection;
pub(crate) mod maintenance;
pub(super) mod mime;
mod pacer;
mod peer;
mod request;
mod response;
pub(crate) mod site;
pub(crate) mod topics;

use std::borrow::Cow;
use std::fmt::Write as _;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};

use hyper::body::Bytes;
use hyper::{Method, StatusCode, header};
use skylark_core::auth::Cidr;
use skylark_tools::net::ws;
use subtle::ConstantTimeEq;

use self::assets::{Asset, Assets};
use self::request::RequestHead;
use self::response::{Body, Response, ResponseExt as _, empty, text};
use crate::server::acl::{ConnAcl, SharedAcl};

/// Returns whether a connection's first bytes are the container image's health check, which a port that enforces TLS
/// answers in plaintext because the image has no TLS client. HTTP/1.0 allows no further request on the connection.
pub(crate) fn is_local_health_check(peer: SocketAddr, bytes: &[u8]) -> bool {
    peer.ip().to_canonical().is_loopback() && bytes.starts_with(b"GET /readyz HTTP/1.0\r\n")
}

/// The router's decision about a request.
enum Route {
    Response(Response),
    /// A file that was read into memory for this response, and its size in bytes.
    File(Response, usize),
    Readiness,
    Metrics,
    Maintenance,
}

/// Routes the HTTP requests of one listener and decides which origins may use it.
#[derive(Debug)]
pub struct HttpRouter {
    /// Whether this listener serves the playground. A NameServer's or gateway's listener does; a broker's does not.
    serves_playground: bool,
    is_gateway: bool,
    assets: Assets,
    token: String,
    /// The addresses from which this server's playground is served: the NameServer's listeners.
    playground_addrs: Vec<SocketAddr>,
    /// Additional allowed origins, in lowercase: `http://host:port`.
    origins: Vec<String>,
    /// The origins of the front door's address, which can change at runtime.
    front_door_origins: Mutex<Vec<String>>,
    /// The `host:port` of each NameServer whose console may open a WebSocket if authentication is enabled.
    consoles: Vec<String>,
    /// Allowed host names, in addition to those in `origins`.
    host_names: Vec<String>,
    /// Brokers (`host:port`) that the playground may connect to, in addition to any port on its own host.
    brokers: Mutex<Vec<String>>,
    /// The networks in `--allow`.
    relayed_networks: Vec<Cidr>,
    acl: Arc<SharedAcl>,
}

impl HttpRouter {
    /// Creates a router. `playground_addrs` are the addresses that serve this server's playground. `origins` lists
    /// additional allowed origins, which the caller has validated.
    pub fn new(serves_playground: bool, token: String, playground_addrs: Vec<SocketAddr>, origins: &[String]) -> Self {
        let origins = origins.iter().map(|o| o.trim_end_matches('/').to_ascii_lowercase()).collect();
        let assets = Assets::default();
        let host_names = Vec::new();
        Self {
            serves_playground,
            is_gateway: false,
            assets,
            token,
            playground_addrs,
            origins,
            host_names,
            front_door_origins: Mutex::default(),
            consoles: Vec::new(),
            brokers: Mutex::default(),
            relayed_networks: Vec::new(),
            acl: Arc::default(),
        }
    }

    /// Allows the host of the advertised address (`HOST` or `HOST:PORT`) in the Host header.
    #[must_use]
    pub fn with_advertised(mut self, advertised: Option<&str>) -> Self {
        self.host_names.extend(advertised.map(|name| host_name(name).to_ascii_lowercase()));
        self
    }

    /// Admits the consoles of a broker's NameServers, which connect directly for a user without the token (SEC-12).
    #[must_use]
    pub fn with_consoles(mut self, namesrvs: &[String]) -> Self {
        for namesrv in namesrvs {
            self.consoles.push(namesrv.to_ascii_lowercase());
            self.consoles.extend(namesrv.parse().into_iter().flat_map(origin_forms));
        }
        self
    }

    /// Marks the listener as a gateway's instead of a NameServer's.
    #[must_use]
    pub fn for_gateway(self) -> Self {
        Self { is_gateway: true, ..self }
    }

    /// Sets the networks that the operator opened to the relay, which limit the playground's direct connections too.
    #[must_use]
    pub fn with_relayed_networks(self, relayed_networks: Vec<Cidr>) -> Self {
        Self { relayed_networks, ..self }
    }

    /// Sets the ACL for this listener's connections.
    #[must_use]
    pub fn with_acl(self, acl: &Arc<SharedAcl>) -> Self {
        Self { acl: Arc::clone(acl), ..self }
    }

    /// Sets the source of the playground's files.
    #[must_use]
    pub fn with_assets(self, assets: Assets) -> Self {
        Self { assets, ..self }
    }

    /// Returns the ACL for this listener's connections.
    pub fn acl(&self) -> &Arc<SharedAcl> {
        &self.acl
    }

    pub(crate) fn conn_acl(&self, peer: IpAddr, operator: bool) -> ConnAcl {
        ConnAcl::new(Arc::clone(&self.acl), peer, operator)
    }

    /// Allows the origins of a front door's `address` (`HOST:PORT`), in place of those of its previous address.
    pub fn set_front_door(&self, address: &str) {
        let address = address.to_ascii_lowercase();
        let origin = |(scheme, port)| format!("{scheme}://{}", address.strip_suffix(port).unwrap_or(&address));
        *self.front_door_origins.lock().unwrap_or_else(PoisonError::into_inner) =
            [("http", ":80"), ("https", ":443")].map(origin).into();
    }

    /// Adds a registered broker to the playground's Content Security Policy.
    pub fn add_broker(&self, address: &str) {
        let is_valid = address.bytes().all(|b| b.is_ascii_alphanumeric() || b".:-[]".contains(&b));
        let mut brokers = self.brokers.lock().unwrap_or_else(PoisonError::into_inner);
        if is_valid && brokers.len() < 256 && !brokers.iter().any(|b| b == address) {
            brokers.push(address.into());
        }
    }

    /// Removes a broker from the playground's Content Security Policy.
    pub fn remove_broker(&self, address: &str) {
        self.brokers.lock().unwrap_or_else(PoisonError::into_inner).retain(|b| b != address);
    }

    /// Routes a request that was received on `local`, and that is not for [`topics`].
    fn route(&self, request: &RequestHead, local: SocketAddr) -> Route {
        if let Err(message) = self.check_origin(request, local) {
            return Route::Response(text(StatusCode::FORBIDDEN, &message));
        }
        Route::Response(match request.path.as_str() {
            path if maintenance::is_request(&request.method, path) => return Route::Maintenance,
            _ if !matches!(request.method, Method::GET | Method::HEAD) => {
                let message = "This path supports only GET and HEAD. To send a message, use POST /topics/TOPIC.";
                text(StatusCode::METHOD_NOT_ALLOWED, message).with(header::ALLOW, "GET, HEAD")
            }
            "/ws" => self.upgrade(request),
            "/livez" => text(StatusCode::OK, "ok"),
            "/readyz" => return Route::Readiness,
            "/metrics" => return Route::Metrics,
            _ if !self.serves_playground => text(
                StatusCode::NOT_FOUND,
                "Not found. This is a broker; the playground is served on the NameServer's port.",
            ),
            "/" | "/index.html" => match self.assets.find("/index.html") {
                Some(file) => return self.asset(file, request),
                None => text(StatusCode::OK, assets::NO_PLAYGROUND),
            },
            path => match self.assets.find(path) {
                Some(file) => return self.asset(file, request),
                None => text(StatusCode::NOT_FOUND, "Not found."),
            },
        })
    }

    /// Checks that the Origin and Host headers are allowed (SEC-11).
    fn check_origin(&self, request: &RequestHead, local: SocketAddr) -> Result<(), String> {
        if !self.is_allowed_host(request.host.as_deref()) && !request.is_non_browser_upgrade() {
            let port = local.port();
            return Err(format!(
                "The server does not accept the host name in this request's Host header. Use the server's IP address, or start the server with \
                 --origin http://NAME:{port}"
            ));
        }
        let Some(origin) = request.origin.as_deref() else {
            let message = "Cross-site requests are not allowed.";
            return if request.is_cross_site { Err(message.into()) } else { Ok(()) };
        };
        let name = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
        // Through a forwarded port, the page's origin has another port or address than the listener. The browser sets
        // both headers, so they are equal only for a page from this server. Any other name could be rebound.
        let is_forwarded = self.serves_playground
            && request.host.as_deref().is_some_and(|host| name == Some(host) && self.is_own_host(host_name(host)));
        let is_own_origin = || {
            is_forwarded
                || self.playground_addrs.iter().any(|address| {
                    let ip = if address.ip().is_unspecified() { local.ip() } else { address.ip() };
                    origin_forms(SocketAddr::new(ip, address.port())).any(|form| name == Some(&form))
                })
        };
        let is_console =
            request.path == "/ws" && self.acl.is_enabled() && self.consoles.iter().any(|it| name == Some(it));
        if is_console || origin != "null" && (self.has_origin(|allowed| allowed == origin) || is_own_origin()) {
            return Ok(());
        }
        Err("This origin is not allowed. To allow it, start the server with --origin and the origin of the web app."
            .into())
    }

    /// Returns whether `host` is an IP address, `localhost` or a configured name. A missing Host header is allowed:
    /// browsers always send one, so such a request cannot be a DNS rebinding attack.
    fn is_allowed_host(&self, host: Option<&str>) -> bool {
        let Some(name) = host.map(host_name) else { return true };
        self.is_own_host(name) || self.is_origin_host(name)
    }

    /// Returns whether `name` is an IP address, `localhost` or the advertised name.
    fn is_own_host(&self, name: &str) -> bool {
        is_address(name) || self.host_names.iter().any(|allowed| allowed == name)
    }

    /// Returns whether `name` is the host of an allowed origin.
    fn is_origin_host(&self, name: &str) -> bool {
        self.has_origin(|origin| origin.split_once("://").is_some_and(|(_, allowed)| host_name(allowed) == name))
    }

    /// Returns whether an origin in `--origin` or of the front door matches.
    fn has_origin(&self, matches: impl Fn(&str) -> bool) -> bool {
        let front_door = self.front_door_origins.lock().unwrap_or_else(PoisonError::into_inner);
        self.origins.iter().chain(&*front_door).any(|origin| matches(origin))
    }

    /// Returns whether a request that was received on `local` appears to have passed a reverse proxy. If so, its sender
    /// may be unable to open a TCP connection to this port, and must not get the access of one.
    fn is_proxied(&self, request: &RequestHead, local: SocketAddr) -> bool {
        let is_loopback = |ip: IpAddr| ip.to_canonical().is_loopback();
        let is_remote = |name: &&str| *name != "localhost" && !name.parse().is_ok_and(is_loopback);
        let remote_host = request.host.as_deref().map(host_name).filter(is_remote);
        request.has_proxy_header || remote_host.is_some_and(|name| is_loopback(local.ip()) || self.is_origin_host(name))
    }

    fn is_operator_token(&self, token: &str) -> bool {
        token.as_bytes().ct_eq(self.token.as_bytes()).into()
    }

    fn upgrade(&self, request: &RequestHead) -> Response {
        let Some(key) = &request.upgrade_key else {
            return text(StatusCode::UPGRADE_REQUIRED, "This endpoint requires a WebSocket upgrade (version 13).")
                .with(header::UPGRADE, "websocket")
                .with(header::SEC_WEBSOCKET_VERSION, "13");
        };
        if request.has_fetch_metadata && request.origin.is_none() {
            return text(StatusCode::FORBIDDEN, "A WebSocket request from a browser must have an Origin header.");
        }
        let (allowed, message) = match &request.token {
            Some(token) => (
                self.is_operator_token(token),
                "Invalid token. Use the one in skylark/token of the server's data directory.",
            ),
            // A broker trusts its peer's address, and the relay replaces that address with this host's (SEC-12). The
            // holder of a JWT is admitted for the broker in this process, and the relay refuses any other.
            None if request.to.is_some() && self.serves_playground && !self.is_gateway => (
                self.acl.accepts_tokens(),
                "The relay to brokers needs the token. Use the one in skylark/token of the NameServer's data directory.",
            ),
            // With authentication enabled, a browser client may sign its requests instead of presenting the token.
            None => (
                request.origin.is_none() || self.acl.is_enabled(),
                "A browser client needs a token. Use the one in the URL that `skylark up` printed.",
            ),
        };
        if !allowed {
            return text(StatusCode::FORBIDDEN, message);
        }
        empty(StatusCode::SWITCHING_PROTOCOLS)
            .with(header::UPGRADE, "websocket")
            .with(header::CONNECTION, "Upgrade")
            .with(header::SEC_WEBSOCKET_ACCEPT, &ws::accept_key(key))
    }

    fn asset(&self, file: Cow<'static, Asset>, request: &RequestHead) -> Route {
        let cache = if file.hashed { "public, max-age=31536000, immutable" } else { "no-cache" };
        // `Skylark-Server` tells the playground that its host is not a static site, and whether it accepts signed
        // requests in place of the token.
        let role = if self.is_gateway { "gateway" } else { "namesrv" };
        let users = if self.acl.is_enabled() { "; users" } else { "" };
        let is_cached = request.etag.as_deref().is_some_and(|tags| tags.split(',').any(|tag| tag.trim() == file.etag));
        let response = empty(if is_cached { StatusCode::NOT_MODIFIED } else { StatusCode::OK })
            .with(header::ETAG, &file.etag)
            .with(header::CACHE_CONTROL, cache)
            .with("skylark-server", &format!("{role}{users}"));
        if is_cached {
            return Route::Response(response);
        }
        let response = response
            .with(header::CONTENT_TYPE, file.content_type)
            .with(header::CONTENT_SECURITY_POLICY, &self.content_security_policy(request))
            .with("cross-origin-opener-policy", "same-origin")
            .with("cross-origin-resource-policy", "same-origin");
        match file {
            Cow::Borrowed(file) => Route::Response(response.map(|_| Body::Full(Bytes::from_static(&file.bytes)))),
            Cow::Owned(file) => {
                let len = file.bytes.len();
                Route::File(response.map(|_| Body::Full(Bytes::from_owner(file.bytes))), len)
            }
        }
    }

    /// Returns the Content Security Policy (SEC-15). It allows connections only to this host, on any port, and to
    /// registered brokers.
    fn content_security_policy(&self, request: &RequestHead) -> String {
        if request.path.starts_with("/assets/sandbox-frame-") {
            // The frame for the editor's scripts declares its own policy, which it also needs on a static host.
            return "connect-src 'none'; frame-ancestors 'self'".into();
        }
        // Use the Host header only if it is allowed, because a non-browser client can send any value.
        let host = request.host.as_deref().filter(|host| self.is_allowed_host(Some(host))).map(host_name);
        let mut connect = String::from("'self'");
        match host {
            Some(address) if address.contains(':') => {
                let _ = write!(connect, " ws://[{address}]:*");
            }
            Some(name) if name == "localhost" || name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()) => {
                connect.push_str(" ws://127.0.0.1:* ws://localhost:*");
            }
            Some(name) => {
                let _ = write!(connect, " ws://{name}:*");
            }
            None => {}
        }
        for broker in
            self.brokers.lock().unwrap_or_else(PoisonError::into_inner).iter().filter(|b| self.may_see_token(b))
        {
            let _ = write!(connect, " ws://{broker}");
        }
        format!(
            "default-src 'none'; script-src 'self' 'wasm-unsafe-eval'; connect-src {connect}; style-src 'self'; \
             img-src 'self' data:; font-src 'self'; worker-src 'self'; frame-src 'self'; \
             require-trusted-types-for 'script'; \
             base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
        )
    }

    /// Returns whether the playground may connect directly to a registered broker, which reveals the token to it. Without
    /// authentication anyone can register an address, and must not gain the use of the relay that way (SEC-12).
    fn may_see_token(&self, broker: &str) -> bool {
        let ip = broker.parse::<SocketAddr>().map(|address| address.ip().to_canonical());
        self.acl.is_enabled()
            || self.relayed_networks.is_empty()
            || ip.is_ok_and(|ip| self.relayed_networks.iter().any(|network| network.contains(ip)))
    }
}

/// Returns whether `host` is an IP address or `localhost`, which DNS cannot point elsewhere.
fn is_address(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok()
}

/// Returns the host part of `HOST:PORT` or `HOST`, without the brackets of an IPv6 address.
pub(crate) fn host_name(text: &str) -> &str {
    if let Some(rest) = text.strip_prefix('[') {
        return rest.split_once(']').map_or(rest, |(address, _)| address);
    }
    // More than one colon means an IPv6 address without brackets.
    text.split_once(':').filter(|(_, port)| !port.contains(':')).map_or(text, |(name, _)| name)
}

/// Returns the spellings of `address` that a browser may use in an Origin header.
fn origin_forms(address: SocketAddr) -> impl Iterator<Item = String> {
    let port = address.port();
    let mut names = vec![SocketAddr::new(address.ip().to_canonical(), port).to_string()];
    if address.ip().to_canonical().is_loopback() {
        names.extend(["localhost", "127.0.0.1", "[::1]"].map(|name| format!("{name}:{port}")));
    }
    let short = (port == 80).then(|| names.iter().map(|n| n.trim_end_matches(":80").into()).collect::<Vec<String>>());
    names.into_iter().chain(short.into_iter().flatten())
}

#[cfg(test)]
mod tests;
