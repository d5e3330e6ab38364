//! A driver for one broker, which takes typed requests and collects the outputs for a test to inspect.
//!
//! It is a module of the broker, so that unit tests can use it and still reach the broker's private fields.
#![allow(clippy::missing_panics_doc, reason = "the kit fails a test by panicking")]

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::Broker;
use skylark_core::config::BrokerConfig;
use skylark_core::ids::{Call, ConnId};
use skylark_core::machine::{Admission, Machine};
use skylark_core::output::{Output, ServerEvent};
use skylark_core::testing::START;
use skylark_core::time::Now;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::Request;
use skylark_store::SavedTables;
use skylark_store::StoreRequest;
use skylark_store::memory::{ChunkSlice, MemoryStore};
use skylark_store::recovery::RecoveredStore;

/// A broker on an in-memory store, its clock, and its collected outputs.
pub struct TestBroker {
    pub broker: Broker<MemoryStore>,
    pub now: Now,
    /// The opaque of the latest call.
    pub opaque: i32,
    pub replies: VecDeque<(Call, Reply<ChunkSlice>)>,
    /// The request frames that the broker has sent.
    pub frames: Vec<(ConnId, Vec<u8>)>,
    /// The connections that the broker has closed.
    pub closed: Vec<ConnId>,
    pub events: Vec<ServerEvent>,
    /// Selects the store requests that wait in `held` until [`Self::release`].
    pub hold: fn(&StoreRequest) -> bool,
    pub held: Vec<StoreRequest>,
}

impl TestBroker {
    pub fn new(config: BrokerConfig) -> Self {
        Self::with_recovered(config, MemoryStore::new(1 << 30), RecoveredStore::empty(1 << 20, false))
    }

    pub fn with_recovered(config: BrokerConfig, store: MemoryStore, recovered: RecoveredStore) -> Self {
        let mut this = Self::undrained(Broker::new(config, store, recovered, SavedTables::default(), 7, START));
        this.drain();
        this
    }

    /// Wraps a broker that was created at [`START`], and leaves its first outputs to the caller.
    pub fn undrained(broker: Broker<MemoryStore>) -> Self {
        let (replies, frames, closed, events, held) = Default::default();
        Self { broker, now: START, opaque: 0, replies, frames, closed, events, hold: |_| false, held }
    }

    /// Sends a request on connection 1. Returns the response if it is available without advancing time.
    pub fn request(&mut self, request: Request<'_>) -> Option<Reply<ChunkSlice>> {
        self.request_on(ConnId(1), request)
    }

    pub fn request_on(&mut self, conn: ConnId, request: Request<'_>) -> Option<Reply<ChunkSlice>> {
        let call = self.start(conn, request);
        self.take_reply(call)
    }

    /// Sends a request and handles the outputs. The response stays in `replies`.
    pub fn start(&mut self, conn: ConnId, request: Request<'_>) -> Call {
        let call = self.submit(conn, request);
        self.drain();
        self.assert_not_spinning();
        call
    }

    /// Passes a request to the broker without handling the outputs.
    pub fn submit(&mut self, conn: ConnId, request: Request<'_>) -> Call {
        let call = Call { conn, code: request.code(), ..self.call() };
        assert_eq!(self.broker.handle_request(self.now, call, request), Admission::Accepted);
        call
    }

    /// Returns a new call on connection 1.
    pub fn call(&mut self) -> Call {
        self.opaque += 1;
        Call::new(ConnId(1), self.opaque)
    }

    pub fn take_reply(&mut self, call: Call) -> Option<Reply<ChunkSlice>> {
        let at = self.replies.iter().position(|(other, _)| (other.conn, other.opaque) == (call.conn, call.opaque))?;
        self.replies.remove(at).map(|(_, reply)| reply)
    }

    /// Advances the clock by `ms` in one jump, and handles the outputs.
    pub fn advance(&mut self, ms: u64) {
        self.tick(ms);
        self.drain();
        self.assert_not_spinning();
    }

    /// Advances the clock by `ms` in one jump, without handling the outputs.
    pub fn tick(&mut self, ms: u64) {
        self.now = Now { mono: self.now.mono.plus_ms(ms), wall: self.now.wall + ms as i64 };
        self.broker.handle_timeout(self.now);
    }

    /// Executes the held store requests.
    pub fn release(&mut self) {
        for request in core::mem::take(&mut self.held) {
            self.execute(request);
        }
        self.drain();
    }

    /// Collects the outputs and executes the store requests until the broker is idle.
    pub fn drain(&mut self) {
        while let Some(request) = self.poll_store_request() {
            self.execute(request);
        }
    }

    /// Collects the outputs up to the next store request that is not held, and returns that request.
    pub fn poll_store_request(&mut self) -> Option<StoreRequest> {
        loop {
            match self.broker.poll_output()? {
                Output::Store(request) if (self.hold)(&request) => self.held.push(request),
                Output::Store(request) => return Some(request),
                Output::Reply { call, reply } => self.replies.push_back((call, reply)),
                Output::SendFrame { conn, frame } => self.frames.push((conn, frame)),
                Output::Close { conn } => self.closed.push(conn),
                Output::Event(event) => self.events.push(event),
                Output::Dial { .. } | Output::DialReplication { .. } | Output::Reopen(_) => {}
            }
        }
    }

    pub fn execute(&mut self, request: StoreRequest) {
        let completion = self.broker.store_mut().execute(request);
        self.broker.handle_store_completion(self.now, completion);
    }

    /// Asserts that the broker's next timeout is in the future. Otherwise a driver would busy-loop.
    pub fn assert_not_spinning(&self) {
        let next = self.broker.poll_timeout().expect("the periodic scan is always scheduled");
        assert!(next > self.now.mono, "due at {next:?}, now {:?}", self.now.mono);
    }
}
