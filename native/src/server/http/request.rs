//! The parts of an HTTP request that decide whether it is served, and by which endpoint.

use hyper::header::{
    CONNECTION, HOST, HeaderName, IF_NONE_MATCH, ORIGIN, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use hyper::{Method, Request};
use percent_encoding::percent_decode_str;

use crate::server::traits::Registration;

/// The headers with which a reverse proxy reports its client.
const PROXY_HEADERS: [&str; 5] = ["forwarded", "via", "x-forwarded-for", "x-forwarded-host", "x-real-ip"];

/// The parts of an HTTP request that the router uses.
#[derive(Default)]
pub(crate) struct RequestHead {
    pub(super) method: Method,
    pub(super) path: String,
    /// The `token` query parameter.
    pub(super) token: Option<String>,
    /// The `to` query parameter: the server that a browser client wants to reach through a relay.
    pub(super) to: Option<String>,
    /// The `registered` query parameter of `/readyz`.
    pub(super) registration: Registration,
    pub(super) host: Option<String>,
    pub(super) origin: Option<String>,
    /// Whether the request has a `Sec-Fetch-*` header, which shows that it comes from a browser.
    pub(super) has_fetch_metadata: bool,
    /// Whether the `Sec-Fetch-*` headers show a request from another site that is not a top-level navigation.
    pub(super) is_cross_site: bool,
    pub(super) has_proxy_header: bool,
    /// The `Sec-WebSocket-Key`, if the request is a valid WebSocket upgrade.
    pub(super) upgrade_key: Option<Vec<u8>>,
    pub(super) etag: Option<String>,
}

impl RequestHead {
    /// Extracts the head of `request`. The error explains why the request is invalid.
    pub(super) fn new<B>(request: &Request<B>) -> Result<Self, &'static str> {
        let headers = request.headers();
        // A proxy in front of this server might use the other value.
        if [HOST, ORIGIN].iter().any(|name| headers.get_all(name).iter().count() > 1) {
            return Err("The request has two Host or Origin headers.");
        }
        let text = |name: &str| headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()));
        let is = |name: &str, expected: &str| text(name).is_some_and(|value| value == expected);
        let lists = |name: HeaderName, word: &str| {
            let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
            values.flat_map(|value| value.split(',')).any(|item| item.trim().eq_ignore_ascii_case(word))
        };
        let query = request.uri().query().unwrap_or_default();
        let parameter = |prefix: &str| query.split('&').find_map(|pair| pair.strip_prefix(prefix));
        let is_upgrade = request.method() == Method::GET
            && lists(UPGRADE, "websocket")
            && lists(CONNECTION, "upgrade")
            && lists(SEC_WEBSOCKET_VERSION, "13");
        let is_navigation = is("sec-fetch-mode", "navigate") && is("sec-fetch-dest", "document");
        Ok(Self {
            method: request.method().clone(),
            path: request.uri().path().into(),
            token: parameter("token=").map(Into::into),
            to: parameter("to=").map(|to| percent_decode_str(to).decode_utf8_lossy().into_owned()),
            registration: if parameter("registered=") == Some("once") {
                Registration::Once
            } else {
                Registration::Current
            },
            host: text(HOST.as_str()).map(|host| host.to_ascii_lowercase()),
            origin: text(ORIGIN.as_str()).map(|origin| origin.to_ascii_lowercase()),
            has_fetch_metadata: skylark_http::cors::has_fetch_metadata(headers),
            is_cross_site: (is("sec-fetch-site", "cross-site") || is("sec-fetch-site", "same-site")) && !is_navigation,
            has_proxy_header: PROXY_HEADERS.iter().any(|name| headers.contains_key(*name)),
            upgrade_key: headers
                .get(SEC_WEBSOCKET_KEY)
                .filter(|key| is_upgrade && key.len() == 24)
                .map(|key| key.as_bytes().to_vec()),
            etag: text(IF_NONE_MATCH.as_str()).map(Into::into),
        })
    }

    /// Returns whether a browser sent the request. Scripts cannot remove the Origin or `Sec-Fetch-*` headers.
    pub(super) fn is_from_browser(&self) -> bool {
        self.origin.is_some() || self.has_fetch_metadata
    }

    /// Returns whether this is a WebSocket upgrade from a non-browser client. Browsers always send Origin on an
    /// upgrade.
    pub(super) fn is_non_browser_upgrade(&self) -> bool {
        self.path == "/ws" && self.upgrade_key.is_some() && !self.is_from_browser()
    }
}
