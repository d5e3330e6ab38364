//! Many WebSocket subscribers, served by one thread.

use std::io::ErrorKind;
use std::net::TcpStream;
use std::time::Duration;

use tungstenite::protocol::WebSocketConfig;
use tungstenite::{Error, Message, WebSocket};

use crate::load;
use crate::poller::Poller;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_TIMEOUT_MS: u16 = 100;

/// The requests and responses of a subscriber. Users are numbered from 0.
pub(crate) trait Protocol {
    /// The path of the WebSocket URL.
    const PATH: &str;

    /// Returns the bytes that a user sends to sign in and subscribe.
    fn greeting(&mut self, user: usize) -> Vec<u8>;
    /// Returns the length of the first frame in `bytes`, or `None` if the frame is incomplete.
    fn frame_len(bytes: &[u8]) -> Option<usize>;
    /// Returns whether `frame` confirms the greeting. Panics on an error response.
    fn is_ready(frame: &[u8]) -> bool;
    /// Passes the body of each message in `frame` to `on_body`, and returns the bytes that the user sends next.
    fn on_frame(&mut self, user: usize, frame: &mut [u8], on_body: impl FnMut(&[u8])) -> Option<Vec<u8>>;
}

struct Subscriber {
    socket: WebSocket<TcpStream>,
    unread: Vec<u8>,
}

impl Subscriber {
    fn send(&mut self, bytes: Vec<u8>) {
        // A subscriber has at most one small request in flight, so the socket's buffer is never full.
        self.socket.send(Message::binary(bytes)).expect("send on a WebSocket");
    }

    /// Returns the next frame of the protocol, or `None` if reading would block.
    fn next_frame<P: Protocol>(&mut self) -> Option<Vec<u8>> {
        loop {
            if let Some(len) = P::frame_len(&self.unread) {
                return Some(self.unread.drain(..len).collect());
            }
            match self.socket.read() {
                Ok(Message::Binary(bytes)) => self.unread.extend_from_slice(&bytes),
                Ok(Message::Ping(_) | Message::Pong(_)) => {}
                Err(Error::Io(error)) if error.kind() == ErrorKind::WouldBlock => return None,
                other => panic!("a subscriber's WebSocket failed: {other:?}"),
            }
        }
    }
}

/// One WebSocket connection per user.
pub(crate) struct Subscribers<P> {
    protocol: P,
    poller: Poller,
    all: Vec<Subscriber>,
}

impl<P: Protocol> Subscribers<P> {
    pub(crate) fn new(protocol: P) -> Self {
        Self { protocol, poller: Poller::new(64), all: Vec::new() }
    }

    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    /// Connects the next user and waits until the server has confirmed its greeting.
    pub(crate) fn add(&mut self, address: &str) {
        let user = self.all.len();
        let stream = load::connect(address);
        stream.set_nodelay(true).expect("set TCP_NODELAY");
        stream.set_read_timeout(Some(CONNECT_TIMEOUT)).expect("set the read timeout");
        let url = format!("ws://{address}{}", P::PATH);
        let config = WebSocketConfig::default().read_buffer_size(4096);
        let (socket, _) = tungstenite::client::client_with_config(url, stream, Some(config)).expect("open a WebSocket");
        let mut subscriber = Subscriber { socket, unread: Vec::new() };
        subscriber.send(self.protocol.greeting(user));
        while !P::is_ready(&subscriber.next_frame::<P>().expect("a response to the greeting")) {}
        let stream = subscriber.socket.get_ref();
        stream.set_nonblocking(true).expect("set nonblocking");
        self.poller.add(stream, user as u64);
        self.all.push(subscriber);
        // Epoll does not report frames that were read together with the confirmation.
        self.read(user, &mut |_, _| panic!("a subscriber received a message before any was sent"));
    }

    /// Handles the frames that have arrived. If `may_wait` is set, first waits briefly for one. Calls `on_body` with the
    /// user and the body of each message.
    pub(crate) fn poll(&mut self, may_wait: bool, mut on_body: impl FnMut(usize, &[u8])) {
        let count = self.poller.wait(if may_wait { POLL_TIMEOUT_MS } else { 0 }).unwrap_or(0);
        for index in 0..count {
            self.read(self.poller.token(index) as usize, &mut on_body);
        }
    }

    fn read(&mut self, user: usize, on_body: &mut impl FnMut(usize, &[u8])) {
        let subscriber = &mut self.all[user];
        while let Some(mut frame) = subscriber.next_frame::<P>() {
            if let Some(request) = self.protocol.on_frame(user, &mut frame, |body| on_body(user, body)) {
                subscriber.send(request);
            }
        }
    }
}
