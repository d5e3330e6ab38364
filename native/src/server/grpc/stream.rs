//! One HTTP/2 stream as a gRPC call: its validated headers, a message reader and a response writer.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http::header::{CONTENT_TYPE, ORIGIN};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use skylark_grpc::frame::Decoder;
use skylark_grpc::{Code, GrpcCode, GrpcError, Metadata, Method, Status};

use super::limits::{CALL_BYTES, ENTRY_BYTES, SENDER_TIMEOUT};
use super::peer::{Account, GrpcCharge, GrpcPeer};

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
const GRPC_CONTENT_TYPE: &str = "application/grpc";
/// The ASCII characters that `grpc-message` escapes.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
/// Maximum length of a `grpc-message` before escaping. Clients fail on trailers of more than 8 KiB.
const MAX_ERROR_BYTES: usize = 2 << 10;

/// A call whose method is known.
pub(super) struct Stream {
    pub(super) method: Method,
    pub(super) headers: HeaderMap,
    pub(super) metadata: Metadata,
    pub(super) reader: Reader,
    pub(super) writer: Writer,
}

impl Stream {
    /// Reads the only request message, or returns `None` for Telemetry. After an error, the call has been refused.
    pub(super) async fn read_request(&mut self, max_len: usize) -> Result<Option<Bytes>, Reset> {
        if self.method == Method::Telemetry {
            return Ok(None);
        }
        self.reader.only(max_len).await.map(Some).map_err(|error| {
            self.writer.refuse(self.method, error);
            Reset
        })
    }

    /// Checks the headers of a request. Answers the request and returns `None` if it is not a valid call.
    pub(super) fn accept(peer: &Arc<GrpcPeer>, request: Request<RecvStream>, mut writer: Writer) -> Option<Self> {
        let (head, body) = request.into_parts();
        let headers = head.headers;
        // Browsers cannot connect with HTTP/2 directly, but a reverse proxy could pass their requests on.
        if headers.contains_key(ORIGIN) || headers.contains_key("sec-fetch-mode") {
            writer.reject(StatusCode::FORBIDDEN);
            return None;
        }
        let subtype = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()?.strip_prefix(GRPC_CONTENT_TYPE));
        if head.method != http::Method::POST || !matches!(subtype, Some("" | "+proto")) {
            writer.reject(StatusCode::UNSUPPORTED_MEDIA_TYPE);
            return None;
        }
        let Some(method) = Method::from_path(head.uri.path()) else {
            let message = format!("the method {} is not implemented", head.uri.path());
            writer.finish(Err(GrpcError::new(GrpcCode::Unimplemented, message)));
            return None;
        };
        let pairs = || headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
        let base_bytes =
            CALL_BYTES + pairs().map(|(name, value)| name.len() + value.len() + ENTRY_BYTES).sum::<usize>();
        let Some(charge) = peer.charge(Account::Requests, base_bytes) else {
            writer.refuse(method, ReadError::OverBudget);
            return None;
        };
        match Metadata::from_headers(pairs()) {
            Ok(metadata) => {
                let reader = Reader { body, decoder: None, charge, base_bytes, returned_bytes: 0 };
                Some(Self { method, headers, metadata, reader, writer })
            }
            Err(error) => {
                writer.finish(Err(error));
                None
            }
        }
    }
}

/// The reason that a request message could not be read.
#[derive(Debug)]
pub(super) enum ReadError {
    /// The client reset the stream, or the connection closed.
    Reset,
    /// Buffering the message would exceed a memory limit.
    OverBudget,
    /// The message is malformed, too large or overdue.
    Invalid(GrpcError),
}

impl From<GrpcError> for ReadError {
    fn from(error: GrpcError) -> Self {
        Self::Invalid(error)
    }
}

/// Reads the messages of a request. It holds the call's memory charge, so it must live as long as the handler.
pub(super) struct Reader {
    body: RecvStream,
    decoder: Option<Decoder>,
    charge: GrpcCharge,
    base_bytes: usize,
    /// The size of the latest message, which stays charged while the handler uses it.
    returned_bytes: usize,
}

impl Reader {
    /// Returns the next message without its prefix, or `None` at the end of the request. Cancel safe.
    pub(super) async fn next(&mut self, max_len: usize) -> Result<Option<Bytes>, ReadError> {
        self.read(max_len, true).await
    }

    /// Returns the message of a request that must have exactly one.
    pub(super) async fn only(&mut self, max_len: usize) -> Result<Bytes, ReadError> {
        match self.read(max_len, false).await? {
            Some(message) if self.read(max_len, false).await?.is_none() => Ok(message),
            _ => Err(GrpcError::new(GrpcCode::Internal, "this method takes exactly one request message").into()),
        }
    }

    /// `may_pause` allows the client to wait indefinitely between messages.
    async fn read(&mut self, max_len: usize, may_pause: bool) -> Result<Option<Bytes>, ReadError> {
        let decoder = self.decoder.get_or_insert_with(|| Decoder::new(max_len));
        loop {
            if let Some(message) = decoder.next_message()? {
                self.returned_bytes = message.len();
                return Ok(Some(message));
            }
            let data = if self.body.is_end_stream() {
                None
            } else if may_pause && decoder.buffered() == 0 {
                self.body.data().await
            } else {
                tokio::time::timeout(SENDER_TIMEOUT, self.body.data()).await.map_err(|_| {
                    let message = format!("the request made no progress for {} s", SENDER_TIMEOUT.as_secs());
                    GrpcError::new(GrpcCode::DeadlineExceeded, message)
                })?
            };
            let Some(data) = data else { return Ok(decoder.finish().map(|()| None)?) };
            let data = data.map_err(|_| ReadError::Reset)?;
            // Flow control cannot bound the requests: clients interleave them, so none would complete.
            let _ = self.body.flow_control().release_capacity(data.len());
            if !self.charge.resize(self.base_bytes + self.returned_bytes + decoder.buffered() + data.len()) {
                return Err(ReadError::OverBudget);
            }
            decoder.push(data);
        }
    }
}

/// Response bytes that stay charged until h2 has written or discarded them.
pub(super) struct Outgoing {
    bytes: Bytes,
    peer: Arc<GrpcPeer>,
    _charge: GrpcCharge,
}

impl Outgoing {
    /// Returns `None` if the connection has too many unsent bytes.
    pub(super) fn new(peer: &Arc<GrpcPeer>, bytes: Bytes) -> Option<Self> {
        let charge = peer.charge(Account::Responses, bytes.len() + ENTRY_BYTES)?;
        Some(Self { bytes, peer: Arc::clone(peer), _charge: charge })
    }
}

impl Buf for Outgoing {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.peer.traffic.response_advanced.store(true, Relaxed);
        self.bytes.advance(count);
    }
}

/// The stream was reset, so the rest of the response cannot be written.
#[derive(Debug)]
pub(super) struct Reset;

/// Writes a response. Dropping it before the response is complete resets the stream.
pub(super) struct Writer {
    peer: Arc<GrpcPeer>,
    head: SendResponse<Outgoing>,
    /// Present once the response headers are queued.
    body: Option<SendStream<Outgoing>>,
    is_complete: bool,
}

impl Writer {
    pub(super) fn new(peer: &Arc<GrpcPeer>, head: SendResponse<Outgoing>) -> Self {
        Self { peer: Arc::clone(peer), head, body: None, is_complete: false }
    }

    /// Queues the response headers, unless that has been done.
    pub(super) fn start(&mut self) {
        if self.body.is_none() {
            self.body = self.head.send_response(response(HeaderMap::with_capacity(1)), false).ok();
        }
    }

    /// Queues bytes of the response body. Resets the stream if the connection has too many unsent bytes.
    pub(super) fn send(&mut self, bytes: Bytes) -> Result<(), Reset> {
        self.send_charged(Outgoing::new(&self.peer, bytes))
    }

    /// Like [`Self::send`], for the result of [`Outgoing::new`].
    pub(super) fn send_charged(&mut self, data: Option<Outgoing>) -> Result<(), Reset> {
        let Some(data) = data else {
            // Clients report this reason as RESOURCE_EXHAUSTED.
            self.head.send_reset(Reason::ENHANCE_YOUR_CALM);
            return Err(Reset);
        };
        self.start();
        self.body.as_mut().ok_or(Reset)?.send_data(data, false).map_err(|_| Reset)
    }

    /// Waits until the client's flow control window covers the queued bytes, and few of them remain unwritten.
    pub(super) async fn flushed(&mut self) -> Result<(), Reset> {
        let Some(body) = &mut self.body else { return Ok(()) };
        body.reserve_capacity(1);
        poll_fn(|cx| {
            while body.poll_reset(cx).is_pending() {
                if body.capacity() > 0 {
                    return Poll::Ready(Ok(()));
                }
                if !matches!(ready!(body.poll_capacity(cx)), Some(Ok(_))) {
                    break;
                }
            }
            Poll::Ready(Err(Reset))
        })
        .await
    }

    /// Waits until the client resets the stream or the connection closes.
    pub(super) async fn reset(&mut self) {
        poll_fn(|cx| self.poll_reset(cx)).await;
    }

    fn poll_reset(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        match &mut self.body {
            Some(body) => body.poll_reset(cx).map(drop),
            None => self.head.poll_reset(cx).map(drop),
        }
    }

    /// Ends the response with a gRPC status.
    pub(super) fn finish(&mut self, result: Result<(), GrpcError>) {
        let mut trailers = HeaderMap::with_capacity(2);
        if let Err(GrpcError { code, message }) = result {
            trailers.insert(GRPC_STATUS, (code as u16).into());
            if code == GrpcCode::Unimplemented {
                trailers.insert("grpc-accept-encoding", HeaderValue::from_static("identity"));
            }
            let end = (0..=MAX_ERROR_BYTES.min(message.len())).rfind(|end| message.is_char_boundary(*end));
            let escaped = utf8_percent_encode(&message[..end.unwrap_or(0)], ESCAPED).to_string();
            trailers.extend(HeaderValue::try_from(escaped).map(|value| (GRPC_MESSAGE, value)));
        } else {
            trailers.insert(GRPC_STATUS, HeaderValue::from_static("0"));
        }
        self.finish_with(trailers);
    }

    /// Ends the response with `trailers`, which must contain the gRPC status.
    pub(super) fn finish_with(&mut self, trailers: HeaderMap) {
        self.is_complete |= match &mut self.body {
            Some(body) => body.send_trailers(trailers).is_ok(),
            None => self.head.send_response(response(trailers), true).is_ok(),
        };
    }

    /// Writes the whole response of a unary call.
    pub(super) fn respond(&mut self, result: Result<Bytes, GrpcError>) {
        match result.map(|framed| self.send(framed)) {
            Ok(Err(Reset)) => {}
            result => self.finish(result.map(drop)),
        }
    }

    /// Ends the response with a message that has only a RocketMQ status.
    pub(super) fn fail(&mut self, method: Method, status: Status) {
        self.respond(Ok(method.failure(status)));
    }

    /// Answers a call whose request could not be read.
    pub(super) fn refuse(&mut self, method: Method, error: ReadError) {
        match error {
            ReadError::Reset => {}
            ReadError::OverBudget => {
                let message =
                    "the server has reached its memory limit for buffered requests; retry with fewer calls at once";
                if method == Method::ChangeInvisibleDuration {
                    // Clients would replace their receipt handle with the empty one in a response.
                    self.finish(Err(GrpcError::new(GrpcCode::ResourceExhausted, message)));
                } else {
                    self.fail(method, Status::new(Code::TooManyRequests, message));
                }
            }
            ReadError::Invalid(error) if method == Method::SendMessage && error.code == GrpcCode::ResourceExhausted => {
                let message = format!("{}, or raise the broker's maxMessageSize", error.message);
                self.fail(method, Status::new(Code::MessageBodyTooLarge, message));
            }
            ReadError::Invalid(error) => self.finish(Err(error)),
        }
    }

    /// Answers a request that is not a gRPC call.
    fn reject(&mut self, status: StatusCode) {
        let mut response = Response::new(());
        *response.status_mut() = status;
        self.is_complete = self.head.send_response(response, true).is_ok();
    }

    /// Tells the client that the call was not processed, so that it can safely retry.
    pub(super) fn refuse_stream(&mut self) {
        self.head.send_reset(Reason::REFUSED_STREAM);
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if !self.is_complete {
            self.peer.resets.fetch_add(1, Relaxed);
        }
    }
}

fn response(mut headers: HeaderMap) -> Response<()> {
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(GRPC_CONTENT_TYPE));
    let mut response = Response::new(());
    *response.headers_mut() = headers;
    response
}
