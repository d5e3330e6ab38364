//! A [`Host`] for unit tests: sessions on a [`TestBroker`].
#![allow(dead_code, reason = "each test module uses a part of the harness")]

use alloc::collections::BTreeMap;
use alloc::rc::Rc;
use alloc::sync::Arc;
use core::cell::RefCell;
use core::future::poll_fn;
use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use core::pin::{Pin, pin};
use core::task::{Context, Poll, Waker};

use bytes::Bytes;
use skylark_broker::testing::TestBroker;
use skylark_broker::view::BrokerView;
use skylark_core::auth::{AccessControl, AuthConfig, Principal, Users};
use skylark_core::config::BrokerConfig;
use skylark_core::ids::{Call, ConnAddrs, ConnId};
use skylark_core::machine::Machine;
use skylark_core::output::ServerEvent;
use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::testing;
use skylark_core::time::{Now, Unix};
use skylark_core::wire::body::{BrokerData, ClusterInfo, QueueData, TopicRoute};
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::{PullMessage, Request};
use skylark_core::wire::response::Response;
use skylark_core::wire::types::TopicConfig;
use skylark_store::memory::{ChunkSlice, MemoryStore};
use skylark_store::recovery::RecoveredStore;

use crate::proto::{Message, Resource, SendMessageRequest, SendMessageResponse, SystemProperties};
use crate::{ClientState, Code, Host, Metadata, Method, Status, frame};

pub(crate) const START: Unix = testing::START.wall;
const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// The broker and everything that its sessions share.
pub(crate) struct World {
    pub node: TestBroker,
    pub access: Arc<AccessControl>,
    /// Whether the host tells the service that it is a Raft node. The broker itself is never replicated.
    pub is_raft_node: bool,
    /// Routes that replace the default, which names only this broker.
    pub routes: BTreeMap<String, Arc<TopicRoute>>,
    pub cluster: Arc<ClusterInfo>,
    /// The other brokers that calls can be forwarded to, by address.
    pub peers: BTreeMap<String, Rc<TestHost>>,
}

impl World {
    /// Passes an input to the broker and handles the outputs.
    fn drive<R>(&mut self, input: impl FnOnce(&mut TestBroker) -> R) -> R {
        let result = input(&mut self.node);
        self.node.drain();
        for event in self.node.events.drain(..) {
            if let ServerEvent::AccessChanged(access) = event {
                self.access = access;
            }
        }
        result
    }

    /// Advances the clock to the broker's next timeout, but by at least 1 and at most `max_ms`. Returns the step.
    fn step(&mut self, max_ms: u64) -> u64 {
        let ms = self.node.broker.poll_timeout().map_or(max_ms, |at| at.ms_since(self.node.now.mono)).clamp(1, max_ms);
        self.drive(|node| node.tick(ms));
        ms
    }
}

/// One client's session.
pub(crate) struct TestHost {
    pub world: Rc<RefCell<World>>,
    pub conn: ConnId,
    pub metadata: Metadata,
    pub principal: Principal,
    client: RefCell<ClientState>,
}

impl TestHost {
    /// Starts a broker with the default settings, and connects to it.
    pub fn new() -> Self {
        Self::with_config(BrokerConfig::default())
    }

    pub fn with_config(config: BrokerConfig) -> Self {
        let store = MemoryStore::new(1 << 30);
        let recovered = RecoveredStore::empty(16 << 20, false);
        let world = World {
            node: TestBroker::with_recovered(config, store, recovered),
            access: Arc::new(AccessControl::new(AuthConfig::default(), "", Users::default())),
            is_raft_node: false,
            routes: BTreeMap::new(),
            cluster: Arc::default(),
            peers: BTreeMap::new(),
        };
        Self::open(Rc::new(RefCell::new(world)))
    }

    /// Opens another session on the same broker, with its own client id.
    pub fn connect(&self) -> Self {
        Self::open(Rc::clone(&self.world))
    }

    fn open(world: Rc<RefCell<World>>) -> Self {
        let id = world.borrow_mut().node.call().opaque;
        let conn = ConnId(id as u64);
        let addrs = ConnAddrs::new(SocketAddr::new(LOOPBACK, id as u16), SocketAddr::new(LOOPBACK, 10911));
        world.borrow_mut().drive(|node| node.broker.handle_connected(node.now, conn, addrs));
        let metadata = Metadata { client_id: format!("client-{id}"), timeout_ms: Some(30_000), ..Metadata::default() };
        Self { world, conn, metadata, principal: Principal::Anonymous, client: RefCell::default() }
    }

    /// Closes this session's broker connection.
    pub fn close(&self) {
        self.world.borrow_mut().drive(|node| node.broker.handle_closed(node.now, self.conn));
    }

    pub fn advance(&self, mut ms: u64) {
        while ms > 0 {
            ms -= self.world.borrow_mut().step(ms);
        }
    }

    /// Runs `future` to completion, and advances the clock while it waits.
    pub fn run<F: Future>(&self, future: F) -> F::Output {
        let mut future = pin!(future);
        let started = self.now().mono;
        loop {
            if let Poll::Ready(output) = poll_once(future.as_mut()) {
                return output;
            }
            assert!(self.now().mono.ms_since(started) < 600_000, "the call did not finish");
            self.world.borrow_mut().step(1000);
        }
    }

    /// Makes a unary call that must have the gRPC status OK.
    pub fn unary<R: prost::Message + Default>(&self, method: Method, request: &impl prost::Message) -> R {
        unframe(&self.run(crate::unary(self, method, request.encode_to_vec().into())).unwrap())
    }

    pub fn send(&self, messages: impl IntoIterator<Item = Message>) -> SendMessageResponse {
        self.unary(Method::SendMessage, &SendMessageRequest { messages: messages.into_iter().collect() })
    }

    /// Makes a remoting request that must succeed.
    pub fn request(&self, request: Request<'_>) -> Reply<ChunkSlice> {
        match self.run(self.call(request)) {
            Reply::Refused(refusal) => panic!("refused: {refusal:?}"),
            reply => reply,
        }
    }

    /// Creates a topic. An empty `message_type` leaves the attribute unset.
    pub fn add_topic(&self, name: &str, queues: i32, message_type: &str) {
        let attribute = (!message_type.is_empty()).then(|| ("message.type".into(), message_type.into()));
        let config = TopicConfig { attributes: attribute.into_iter().collect(), ..testing::topic_config(name, queues) };
        self.request(Request::UpdateTopic { config });
    }

    /// Returns the first messages that a remoting consumer finds in a queue.
    pub fn stored(&self, topic: &str, queue_id: i32) -> Vec<Message> {
        let pull = PullMessage { group: "inspector", queue_id, ..testing::pull(topic, 0) };
        let Reply::Pulled(pulled) = self.request(Request::Pull(pull)) else { panic!("expected a pull response") };
        let convert = |slice: &ChunkSlice| crate::message::from_record(&Record::parse(slice.as_ref()).unwrap().0);
        pulled.slices.iter().map(convert).collect()
    }

    /// Removes and returns the request frames that the broker has sent to this session.
    pub fn take_frames(&self) -> Vec<Vec<u8>> {
        let frames = &mut self.world.borrow_mut().node.frames;
        frames.extract_if(.., |(conn, _)| *conn == self.conn).map(|(_, frame)| frame).collect()
    }

    fn submit(&self, request: Request<'_>) -> Call {
        self.world.borrow_mut().drive(|node| node.submit(self.conn, request))
    }
}

impl Host for TestHost {
    type Slice = ChunkSlice;

    fn now(&self) -> Now {
        self.world.borrow().node.now
    }

    fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    fn permit(&self, request: &Request<'_>) -> Result<(), Refusal> {
        let access = &self.world.borrow().access;
        if access.is_authentication_enabled() { access.permit(&self.principal, LOOPBACK, request) } else { Ok(()) }
    }

    async fn call(&self, request: Request<'_>) -> Reply<ChunkSlice> {
        if let Err(refusal) = self.permit(&request) {
            return Reply::Refused(refusal);
        }
        let call = self.submit(request);
        poll_fn(|_| self.world.borrow_mut().node.take_reply(call).map_or(Poll::Pending, Poll::Ready)).await
    }

    fn notify(&self, request: Request<'_>) {
        self.submit(request);
    }

    fn respond(&self, frame: Vec<u8>) {
        testing::with_frame(&frame, |frame| {
            assert!(frame.is_response());
            let id = frame.request_id();
            let response = Response::from_frame(frame);
            self.world.borrow_mut().drive(|node| node.broker.handle_response(node.now, self.conn, id, &response));
        });
    }

    fn view<R>(&self, read: impl FnOnce(&dyn BrokerView) -> R) -> R {
        read(&self.world.borrow().node.broker)
    }

    fn client<R>(&self, update: impl FnOnce(&mut ClientState) -> R) -> R {
        update(&mut self.client.borrow_mut())
    }

    async fn route(&self, topic: &str) -> Result<Option<Arc<TopicRoute>>, Status> {
        let world = self.world.borrow();
        let config = world.node.broker.config();
        let local = BrokerView::topic(&world.node.broker, topic).map(|topic| {
            let name = config.name.clone();
            let addresses = vec![(0, format!("{}", config.host))];
            let read_queues = topic.read_queues as i32;
            let write_queues = topic.write_queues as i32;
            let queues = QueueData { broker: name.clone(), read_queues, write_queues, perm: topic.perm, sys_flag: 0 };
            let brokers = vec![BrokerData { name, addresses, ..BrokerData::default() }];
            Arc::new(TopicRoute { brokers, queues: vec![queues], order_conf: None })
        });
        Ok(world.routes.get(topic).cloned().or(local))
    }

    async fn cluster(&self) -> Result<Arc<ClusterInfo>, Status> {
        Ok(Arc::clone(&self.world.borrow().cluster))
    }

    async fn absent_brokers(&self) -> Vec<String> {
        Vec::new()
    }

    fn is_raft_node(&self) -> bool {
        self.world.borrow().is_raft_node
    }

    fn create_topic(&self, name: &str) -> Result<(), Refusal> {
        self.world.borrow_mut().drive(|node| node.broker.auto_create_topic(node.now, name))
    }

    async fn forward(&self, address: &str, method: Method, message: Bytes) -> Result<Bytes, Status> {
        let peer = self.world.borrow().peers.get(address).cloned();
        let peer = peer.ok_or_else(|| Status::new(Code::InternalServerError, format!("cannot reach {address}")))?;
        Ok(peer.run(crate::unary(&*peer, method, message)).unwrap().slice(frame::PREFIX_BYTES..))
    }
}

/// Polls a future without advancing the clock, for example to start a long poll.
pub(crate) fn poll_once<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

/// Decodes one framed message.
pub(crate) fn unframe<M: prost::Message + Default>(framed: &[u8]) -> M {
    let (prefix, message) = framed.split_at(frame::PREFIX_BYTES);
    assert_eq!(prefix, frame::prefix(message.len()));
    M::decode(message).unwrap()
}

/// Returns a message whose id and body are `id`, after `edit` has changed its system properties.
pub(crate) fn message(topic: &str, id: &str, edit: impl FnOnce(&mut SystemProperties)) -> Message {
    let mut system = SystemProperties { message_id: id.into(), ..SystemProperties::default() };
    edit(&mut system);
    Message {
        topic: Some(Resource::named(topic)),
        user_properties: BTreeMap::new(),
        system_properties: Some(system),
        body: Bytes::copy_from_slice(id.as_bytes()),
    }
}
