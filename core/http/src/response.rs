//! Builds responses.

use bytes::Bytes;
pub use http::Response;
use http::StatusCode;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, IntoHeaderName};

/// Returns a response without headers or a body.
pub fn empty(status: StatusCode) -> Response<Bytes> {
    let mut response = Response::default();
    *response.status_mut() = status;
    response
}

/// Returns a response that must not be cached.
pub fn uncached<B>(status: StatusCode, content_type: &str, body: B) -> Response<B> {
    empty(status).map(|_| body).with(CONTENT_TYPE, content_type).with(CACHE_CONTROL, "no-store")
}

pub fn json(status: StatusCode, value: &serde_json::Value) -> Response<Bytes> {
    uncached(status, "application/json", format!("{value}\n").into())
}

/// Builder methods for a [`Response`].
pub trait ResponseExt: Sized {
    /// Sets a header, unless `value` has characters that a header cannot contain.
    #[must_use]
    fn with(self, name: impl IntoHeaderName, value: &str) -> Self;
}

impl<B> ResponseExt for Response<B> {
    fn with(mut self, name: impl IntoHeaderName, value: &str) -> Self {
        if let Ok(value) = HeaderValue::from_str(value) {
            self.headers_mut().insert(name, value);
        }
        self
    }
}

/// Wraps `bytes` so that `guard` is dropped together with them.
pub fn guarded(bytes: impl AsRef<[u8]> + Send + 'static, guard: impl Send + 'static) -> Bytes {
    struct Guarded<B, G> {
        bytes: B,
        _guard: G,
    }
    impl<B: AsRef<[u8]>, G> AsRef<[u8]> for Guarded<B, G> {
        fn as_ref(&self) -> &[u8] {
            self.bytes.as_ref()
        }
    }
    Bytes::from_owner(Guarded { bytes, _guard: guard })
}
