//! A raw, blocking gRPC client for `apache.rocketmq.v2.MessagingService`. It shares no encoding code with the server.

mod proto;
pub mod requests;
mod tls;

use std::fmt::Write as _;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::{HeaderMap, HeaderName};
use ring::hmac;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

pub use proto::Proto;
pub use tls::negotiate;

/// Maximum time for which any step waits for the server.
const TIMEOUT: Duration = Duration::from_secs(45);
const DATE_TIME: &str = "20260101T000000Z";

/// Drives all connections, so that they answer pings while a test does something else.
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime")
});

fn block_on<T>(future: impl Future<Output = T>) -> T {
    RUNTIME.block_on(async { tokio::time::timeout(TIMEOUT, future).await }).expect("timed out waiting for the server")
}

async fn dial(address: &str) -> TcpStream {
    let stream =
        TcpStream::connect(address).await.unwrap_or_else(|error| panic!("cannot connect to {address}: {error}"));
    stream.set_nodelay(true).expect("set TCP_NODELAY");
    stream
}

/// The task that owns a socket. Dropping it closes the socket without a GOAWAY frame.
#[derive(Debug)]
struct Driver(JoinHandle<()>);

impl Drop for Driver {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A client with its own id. Clones share the connection, which closes when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Client {
    sender: SendRequest<Bytes>,
    driver: Arc<Driver>,
    address: String,
    headers: HeaderMap,
}

impl Client {
    pub fn connect(address: &str) -> Self {
        Self::connect_with_window(address, 1 << 20)
    }

    /// Connects with a flow control window of `window` bytes for each response.
    pub fn connect_with_window(address: &str, window: u32) -> Self {
        Self::start(block_on(dial(address)), address, window)
    }

    /// Connects with TLS and accepts any certificate.
    pub fn connect_tls(address: &str) -> Self {
        let stream = block_on(tls::connect(address, &["h2"]));
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]), "the server must select h2");
        Self::start(stream, address, 1 << 20)
    }

    fn start(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static, address: &str, window: u32) -> Self {
        static CLIENTS: AtomicU32 = AtomicU32::new(0);
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(window).initial_connection_window_size(16 << 20).initial_max_send_streams(1);
        let (sender, connection) = block_on(builder.handshake(stream)).expect("an HTTP/2 handshake");
        let driver = Arc::new(Driver(RUNTIME.spawn(async { drop(connection.await) })));
        Self { sender, driver, address: address.into(), headers: HeaderMap::new() }
            .with_id(&format!("raw@{}", CLIENTS.fetch_add(1, Ordering::Relaxed)))
            .with_header("content-type", "application/grpc")
            .with_header("te", "trailers")
            .with_header("grpc-timeout", "40S")
            .with_header("x-mq-language", "RUST")
            .with_header("x-mq-date-time", DATE_TIME)
    }

    /// Sets a header for all later calls.
    #[must_use]
    pub fn with_header(mut self, name: &'static str, value: &str) -> Self {
        self.headers.insert(HeaderName::from_static(name), value.parse().expect("a header value"));
        self
    }

    #[must_use]
    pub fn with_id(self, client_id: &str) -> Self {
        self.with_header("x-mq-client-id", client_id)
    }

    /// Signs all later calls.
    #[must_use]
    pub fn with_user(self, access_key: &str, secret: &str) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
        let mut value = format!("MQv2-HMAC-SHA1 Credential={access_key}, SignedHeaders=x-mq-date-time, Signature=");
        for byte in hmac::sign(&key, DATE_TIME.as_bytes()).as_ref() {
            write!(value, "{byte:02X}").expect("write to a string");
        }
        self.with_header("authorization", &value)
    }

    pub fn is_closed(&self) -> bool {
        self.driver.0.is_finished()
    }

    /// Makes a call with one request, and waits for the whole response.
    pub fn call(&self, method: &str, request: &Proto) -> Response {
        self.begin(method, request).finish()
    }

    /// Makes a call with one request, and does not wait for the response.
    pub fn begin(&self, method: &str, request: &Proto) -> Call {
        let mut call = self.open(method);
        call.send_bytes(request.framed(), true);
        call
    }

    /// Sends the headers of a call.
    pub fn open(&self, method: &str) -> Call {
        self.try_open(method).expect("open a stream")
    }

    /// Sends the headers of a call, or fails if the server has closed the connection.
    pub fn try_open(&self, method: &str) -> Result<Call, h2::Error> {
        let uri = format!("http://{}/apache.rocketmq.v2.MessagingService/{method}", self.address);
        let mut request = http::Request::post(uri).body(()).expect("a request");
        request.headers_mut().clone_from(&self.headers);
        let (response, sender) = block_on(self.sender.clone().ready())?.send_request(request, false)?;
        Ok(Call { sender, response: Some(response), body: None, buffer: Vec::new(), outcome: Response::default() })
    }
}

/// A call in progress. Dropping it resets the stream.
#[derive(Debug)]
pub struct Call {
    sender: SendStream<Bytes>,
    response: Option<ResponseFuture>,
    body: Option<RecvStream>,
    buffer: Vec<u8>,
    outcome: Response,
}

impl Call {
    pub fn send(&mut self, message: &Proto) {
        self.send_bytes(message.framed(), false);
    }

    /// Queues bytes of the request body. If the stream is closed, the response reports it.
    pub fn send_bytes(&mut self, bytes: impl Into<Bytes>, is_last: bool) {
        drop(self.sender.send_data(bytes.into(), is_last));
    }

    /// Waits for the response headers, without reading the body.
    pub fn wait_for_headers(&mut self) {
        let Some(response) = self.response.take() else { return };
        match block_on(response) {
            Ok(response) => {
                self.outcome.http_status = response.status().as_u16();
                self.outcome.read_status(response.headers());
                self.body = Some(response.into_body());
            }
            Err(error) => self.outcome.error = Some(error.to_string()),
        }
    }

    /// Ends the request, and waits for the rest of the response.
    pub fn finish(mut self) -> Response {
        self.send_bytes(Bytes::new(), true);
        self.outcome.messages = self.by_ref().collect();
        self.outcome
    }
}

impl Iterator for Call {
    type Item = Proto;

    /// Waits for the next message of the response.
    fn next(&mut self) -> Option<Proto> {
        self.wait_for_headers();
        loop {
            if let Some([_, len @ ..]) = self.buffer.first_chunk::<5>()
                && let end = 5 + u32::from_be_bytes(*len) as usize
                && end <= self.buffer.len()
            {
                let rest = self.buffer.split_off(end);
                return Some(Proto(std::mem::replace(&mut self.buffer, rest).split_off(5)));
            }
            let mut body = self.body.take()?;
            match block_on(body.data()) {
                Some(Ok(data)) => {
                    drop(body.flow_control().release_capacity(data.len()));
                    self.buffer.extend_from_slice(&data);
                    self.body = Some(body);
                }
                Some(Err(error)) => self.outcome.error = Some(error.to_string()),
                None => self.outcome.read_status(&block_on(body.trailers()).ok().flatten().unwrap_or_default()),
            }
        }
    }
}

/// The outcome of a call.
#[derive(Clone, Debug, Default)]
pub struct Response {
    pub http_status: u16,
    pub grpc_status: Option<u32>,
    pub grpc_message: String,
    pub accept_encoding: Option<String>,
    /// The HTTP/2 error that ended the stream or the connection.
    pub error: Option<String>,
    pub messages: Vec<Proto>,
}

impl Response {
    /// Returns the first message. Panics unless the gRPC status is OK.
    pub fn message(&self) -> &Proto {
        assert_eq!(self.grpc_status, Some(0), "{:?} {:?}", self.grpc_message, self.error);
        self.messages.first().expect("a response message")
    }

    /// Returns the RocketMQ status code in the first message.
    pub fn code(&self) -> i64 {
        self.message().get(1).number(1)
    }

    /// Returns the text of the RocketMQ status in the first message.
    pub fn remark(&self) -> String {
        self.message().get(1).text(2)
    }

    /// Returns the `Message`s of a ReceiveMessage response.
    pub fn received(&self) -> Vec<Proto> {
        self.messages.iter().flat_map(|response| response.all(2)).collect()
    }

    fn read_status(&mut self, headers: &HeaderMap) {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        if let Some(status) = text("grpc-status") {
            self.accept_encoding = text("grpc-accept-encoding").map(Into::into);
            self.grpc_status = status.parse().ok();
            self.grpc_message = text("grpc-message").unwrap_or_default().into();
        }
    }
}
