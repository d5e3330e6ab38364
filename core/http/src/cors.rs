//! The response headers that concern browsers. The driver decides which origins are allowed.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode, header};

use crate::response::{Response, ResponseExt as _, empty};

/// Returns the response to an `OPTIONS` request.
pub fn preflight(headers: &HeaderMap) -> Response<Bytes> {
    let requested = headers.get(header::ACCESS_CONTROL_REQUEST_HEADERS).and_then(|it| it.to_str().ok());
    let allowed =
        ["Authorization, Cache-Control, Content-Type, Idempotency-Key, Last-Event-ID"].into_iter().chain(requested);
    empty(StatusCode::NO_CONTENT)
        .with(header::ACCESS_CONTROL_ALLOW_METHODS, "GET, POST")
        .with(header::ACCESS_CONTROL_ALLOW_HEADERS, &allowed.collect::<Vec<_>>().join(", "))
        .with(header::ACCESS_CONTROL_MAX_AGE, "600")
}

/// Returns whether a request has a `Sec-Fetch-*` header, which shows that it comes from a browser. `Sec-Fetch-Mode` does
/// not count, because Node's built-in `fetch` and WebSocket send it too.
pub fn has_fetch_metadata(headers: &HeaderMap) -> bool {
    headers.keys().any(|name| name.as_str().starts_with("sec-fetch-") && name != "sec-fetch-mode")
}

/// Lets a page from `origin` read `response`. `offers_basic` must be false for a browser, which would ask for a password
/// and then attach it to later requests.
pub fn finish<B>(mut response: Response<B>, origin: Option<&str>, offers_basic: bool) -> Response<B> {
    if response.status() == StatusCode::UNAUTHORIZED && offers_basic {
        response.headers_mut().append(header::WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"Skylark\""));
    }
    let Some(origin) = origin else { return response };
    response
        .with(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin)
        .with(header::ACCESS_CONTROL_EXPOSE_HEADERS, "Retry-After")
        .with(header::VARY, "Origin")
}
