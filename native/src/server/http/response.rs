//! HTTP responses and their bodies.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use hyper::StatusCode;
use hyper::body::{Bytes, Frame, Incoming, SizeHint};
pub(super) use skylark_http::response::ResponseExt;
use skylark_http::response::{guarded, uncached};
use tokio::sync::mpsc;

pub(super) type Response = hyper::Response<Body>;

/// The body of a response.
#[derive(Debug)]
pub(super) enum Body {
    /// The bytes that are still to be sent.
    Full(Bytes),
    /// The chunks that another task produces. The body ends when that task drops its sender.
    Stream(mpsc::Receiver<Bytes>),
    /// A broker's response. If its connection breaks, the body ends early.
    Forwarded(Incoming),
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let chunk = match self.get_mut() {
            Self::Full(bytes) => Poll::Ready(Some(std::mem::take(bytes)).filter(|bytes| !bytes.is_empty())),
            Self::Stream(chunks) => chunks.poll_recv(cx),
            Self::Forwarded(body) => Pin::new(body).poll_frame(cx).map(|frame| frame?.ok()?.into_data().ok()),
        };
        chunk.map(|chunk| chunk.map(|bytes| Ok(Frame::data(bytes))))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Full(bytes) if bytes.is_empty())
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Full(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Self::Stream(_) => SizeHint::default(),
            Self::Forwarded(body) => body.size_hint(),
        }
    }
}

/// Returns a response without headers or a body.
pub(super) fn empty(status: StatusCode) -> Response {
    skylark_http::response::empty(status).map(Body::Full)
}

pub(super) fn plain(status: StatusCode, bytes: Bytes) -> Response {
    uncached(status, "text/plain; charset=utf-8", Body::Full(bytes))
}

/// Returns a response with one line of text.
pub(super) fn text(status: StatusCode, line: &str) -> Response {
    plain(status, format!("{line}\n").into())
}

/// Builder methods for the parts of a [`Response`] that concern its connection.
pub(super) trait ConnectionExt: ResponseExt {
    /// Keeps `guard` alive until a complete body has been written to the socket.
    fn holding(self, guard: impl Send + 'static) -> Self;
    /// Closes the connection after this response.
    fn closing(self) -> Self {
        self.with(hyper::header::CONNECTION, "close")
    }
}

impl ConnectionExt for Response {
    fn holding(self, guard: impl Send + 'static) -> Self {
        self.map(|body| match body {
            Body::Full(bytes) => Body::Full(guarded(bytes, guard)),
            stream => stream,
        })
    }
}
