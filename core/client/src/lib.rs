//! The sans-I/O client: producers, push consumers and admin calls over a few persistent connections.
//!
//! A [`Client`] is a [`Machine`] that also accepts commands. It selects queues, retries sends, rebalances queues across
//! a consumer group, tracks delivered messages until they are acked, and commits offsets. No method blocks, and every
//! operation completes with exactly one [`Event`]. The native and wasm drivers provide sockets and futures.
//!
//! Invariants:
//! - The same seed and inputs produce the same outputs.
//! - A committed offset never passes a message that was delivered but not acked (DEL-4).
//! - Every pending operation has a deadline.
//! - Memory use is bounded by the configuration and by the operations that callers have in flight (SEC-10).
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod admin;
mod admin_types;
mod close;
mod config;
mod connections;
mod consumer;
mod cursor;
mod error;
mod freeze;
mod heartbeat;
mod idempotency;
mod message;
mod namesrv;
mod producer;
#[cfg(feature = "raw-requests")]
pub mod raw;
mod request_reply;
mod route_refresh;
mod route_table;
mod timers;
mod tokens;
mod trace;
mod transfer;
pub mod vec_map;

#[cfg(test)]
mod tests;

use alloc::collections::VecDeque;
use alloc::sync::Arc;

use skylark_core::ids::{Call, ConnAddrs, ConnId, LinkId, RequestId};
use skylark_core::machine::{Admission, Machine, NoSlice};
use skylark_core::output::Output;
use skylark_core::prelude::*;
use skylark_core::session::{Incoming, Session};
use skylark_core::time::{Instant, Now};
pub use skylark_core::wire::body::GroupMembers;
use skylark_core::wire::codes::Code;
pub use skylark_core::wire::reply::Dedup;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::{Admin, Lite, ProducerRequest, Request};
use skylark_core::wire::response::Response;

pub use admin_types::{AdminRequest, AdminResponse, QueueProgress, QueueRange};
pub use config::{Allocation, ClientConfig, Handling, SendOptions, Source, StartFrom, SubscribeOptions};
use connections::{Connections, FailedRequest, SpareBuffers, Urgency};
pub use consumer::process_queue::{QueuePosition, RetryPolicy};
pub use consumer::received::{Envelope, Received};
pub use cursor::Cursor;
pub use error::{ClientError, ErrorKind};
pub use message::{
    BodyError, BodyErrorKind, Gap, Message, MessageQueue, OutgoingMessage, Properties, SendResult, SendStatus,
};
pub use producer::lane::LaneStep;
pub use producer::receipts::Receipts;
use route_table::Routes;
use timers::{Timer, Timers};

/// Whether this build only sends raw requests, as the bridge's wasm module does.
const IS_RAW_ONLY: bool = !cfg!(feature = "handlers");

/// Identifies a send from [`Client::send`] until its [`Event::Sent`] or [`Event::Stored`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SendId(pub u64);

/// Identifies a consumer group's subscription to one topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConsumerId(pub u32);

impl ConsumerId {
    /// A reserved ID for notifications to producers; no consumer has it. An [`Event::Assigned`] with this ID reports
    /// that a topic's writable queues changed, so a sharding key may now map to a different queue.
    pub const KEYS: Self = Self(u32::MAX - 3);
}

/// Identifies an admin call from [`Client::admin`] until its [`Event::Admin`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AdminId(pub u64);

/// Identifies a consumer group within this client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupId(u32);

/// Identifies one assignment of a queue to this client. A queue that is revoked and assigned again gets a new ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AssignId(u64);

/// A notification from the client to the application.
///
/// Events are queued until they are polled. Queued messages are bounded by [`SubscribeOptions::prefetch`], and other
/// events by the number of operations that the application started.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// A send completed.
    Sent {
        id: SendId,
        /// One result per message, in order, or the error.
        result: Result<Vec<SendResult>, ClientError>,
        /// The handle for [`AdminRequest::Recall`] if the message is a timer message, and otherwise empty.
        recall_handle: String,
        /// Set if the message has a deduplication key and its broker supports one.
        dedup: Option<Dedup>,
    },
    /// Several sends succeeded together. They have no [`Event::Sent`].
    Stored(Receipts),
    /// A [`LaneStep`] opened or read a lane. `body` is the broker's response, in JSON.
    Lane { id: SendId, body: Vec<u8> },
    /// Messages from one queue, in order. The application must ack or nack each one.
    Messages {
        consumer: ConsumerId,
        /// The queue that the messages were read from. Pass it to [`Client::ack`].
        queue: MessageQueue,
        /// The messages. They arrived in one response, so their bodies are stored in one shared buffer
        /// ([`Received::bodies`]).
        batch: Vec<Received>,
    },
    /// A pull consumer's position in a queue no longer exists, so reading continues elsewhere. The event follows the
    /// messages before the gap, and precedes those after it.
    Gap { consumer: ConsumerId, gap: Gap },
    /// Another member of an exclusive lite group took over a lite topic, which has left this consumer's set.
    LiteUnsubscribed { consumer: ConsumerId, name: String },
    /// The client needs a token. The application must call [`Client::provide_token`].
    TokenNeeded,
    /// An attempt to get a usable token failed. The client tries again after a backoff.
    TokenError { error: ClientError },
    /// Every connected server has accepted the token of [`Client::refresh_token`], or one has refused it.
    TokenRefreshed { result: Result<(), ClientError> },
    /// A consumer's assignment changed. `queues` is the complete new assignment, sorted. Every message sent to these
    /// queues from now on is delivered.
    ///
    /// If `consumer` is [`ConsumerId::KEYS`], the event concerns the producer instead: the set of queues for messages
    /// with a sharding key ([`OutgoingMessage::by`]) changed. A key may now map to a different queue, so consumers may
    /// receive its new messages before its older ones.
    Assigned { consumer: ConsumerId, queues: Vec<MessageQueue> },
    /// A rebalance gave a queue to another member, which starts once this client has finished the delivered messages.
    /// The application must pass the messages that it has not started to [`Client::release_messages`].
    Revoking { consumer: ConsumerId, queue: MessageQueue },
    /// This client no longer holds the queue's delivered messages, and another member may receive them. The application
    /// must drop those that it has not started, and should cancel the others.
    QueueLost { consumer: ConsumerId, queue: MessageQueue },
    /// A worker no longer holds a job, which the group will receive again. The application should cancel its handler.
    /// With `is_skipped`, an operator has made a consumer's message a dead letter instead.
    LeaseLost { consumer: ConsumerId, queue: MessageQueue, offset: u64, is_skipped: bool },
    /// A setting takes effect other than as written. The text names the remedy.
    Warning { consumer: ConsumerId, text: String },
    /// A rebalance needs the application's custom allocation ([`Allocation::Own`]). The application must call
    /// [`Client::assign_queues`] with this client's queues.
    Allocate {
        consumer: ConsumerId,
        /// All queues of the topic, sorted.
        queues: Vec<MessageQueue>,
        /// The client IDs of all members of the consumer group, sorted.
        members: Vec<String>,
    },
    /// A broker requests the state of a transaction that was not resolved in time. Respond with
    /// [`AdminRequest::EndTransaction`]. The message's `PGROUP` property holds the producer group.
    TransactionCheck {
        /// The half message.
        message: Received,
    },
    /// The reply to a request message arrived. Its `CORRELATION_ID` property identifies the request.
    Replied { message: Received },
    /// A consumer cannot fetch messages and keeps retrying. The error is reported once. It is reported again only if
    /// its kind changes or if a fetch has succeeded in between.
    ConsumerError { consumer: ConsumerId, error: ClientError },
    /// The cause of the last [`Event::ConsumerError`] is gone.
    ConsumerRecovered { consumer: ConsumerId },
    /// A consumer left its group. Its offsets are committed, unless the commit failed or timed out.
    Unsubscribed { consumer: ConsumerId },
    /// An admin call completed.
    Admin { id: AdminId, result: Result<AdminResponse, ClientError> },
    /// The client is closed. This is the last event.
    Closed,
}

/// The operation that an in-flight request belongs to, which determines how its response is handled.
#[derive(Clone, Debug)]
enum Purpose {
    /// Presents this version of the token on a connection.
    Authenticate(ConnId, u32),
    Route {
        topic: Arc<str>,
        default: bool,
        attempt: namesrv::Attempt,
    },
    Send(SendId),
    /// The combined request with this number.
    Combined(u64),
    /// An empty combined request, which shows whether the broker takes them.
    ProbeCombining,
    /// Identifies this broker for a send.
    IdentifyBroker(SendId, Arc<str>),
    Heartbeat {
        address: String,
        version: u64,
    },
    /// A heartbeat for at most one consumer group, given with its `min_version`.
    GroupHeartbeat {
        address: String,
        group: Option<(GroupId, u64)>,
    },
    Members {
        group: GroupId,
        topic: Arc<str>,
    },
    QueryOffset(AssignId),
    StartOffset(AssignId),
    Pull(AssignId),
    SendBack(AssignId, u64),
    Commit(AssignId),
    /// Commits a new position, before the next pull.
    CommitStart(AssignId),
    /// Sends a lite group's set of lite topics to a broker.
    SyncLite(AssignId),
    /// Pops messages from any queue of a broker.
    Pop(AssignId),
    /// Extends the invisible time of the popped message with this serial number.
    Renew(AssignId, u64),
    /// Acks, returns or dead-letters the popped message with this serial number.
    PopOutcome(AssignId, u64),
    /// Acks several popped messages, of which the first has this serial number.
    PopAcks(AssignId, u64),
    /// Asks whether a consumer group has an offset on the queue's broker. `version` identifies the subscription.
    Progress {
        group: GroupId,
        queue: Box<MessageQueue>,
        version: i64,
    },
    /// Asks the queue's broker to record the start of a new consumer group.
    StartGroup {
        group: GroupId,
        queue: Box<MessageQueue>,
        version: i64,
    },
    /// A request whose response the client ignores.
    Notify,
    /// The periodic check of a broker from which this topic is read.
    Probe(Arc<str>),
    Lock(AssignId),
    #[cfg(feature = "raw-requests")]
    Raw(u64),
    Unlock,
    Leave(Option<ConsumerId>),
    Admin {
        id: AdminId,
        step: admin::AdminStep,
        attempt: namesrv::Attempt,
    },
}

/// The client state machine. See the module documentation for an overview.
#[derive(Debug)]
pub struct Client {
    config: ClientConfig,
    random: Random,
    connections: Connections,
    /// `None` unless the client authenticates with tokens.
    tokens: Option<tokens::Tokens>,
    timers: Timers,
    routes: Routes,
    /// Index in `config.namesrvs` of the NameServer in use.
    namesrv: usize,
    producers: producer::Producers,
    consumers: consumer::Consumers,
    heartbeats: heartbeat::HeartbeatState,
    admins: admin::AdminCalls,
    traces: trace::Traces,
    events: VecDeque<Event>,
    closing: Option<close::CloseState>,
    /// See [`Client::set_local`].
    is_local: bool,
    activity: freeze::Activity,
}

impl Client {
    /// Creates an idle client. The seed determines which NameServer and which queues are used first.
    ///
    /// # Errors
    /// [`ErrorKind::Usage`] if the NameServer list is empty, an address is not `host:port`, or the client ID is empty.
    pub fn new(config: ClientConfig, seed: u64, now: Now) -> Result<Self, ClientError> {
        if config.namesrvs.is_empty() {
            return Err(ClientError::usage("no NameServer address; specify at least one as host:port"));
        }
        for address in &config.namesrvs {
            let port =
                address.rsplit_once(':').filter(|(host, _)| !host.is_empty()).map(|(_, port)| port.parse::<u16>());
            if !matches!(port, Some(Ok(1..))) {
                return Err(ClientError::usage(format!(
                    "invalid NameServer address '{address}'; use host:port, such as 127.0.0.1:9876"
                )));
            }
        }
        if config.client_id.is_empty() {
            return Err(ClientError::usage("the client ID is empty; use one that is unique among running clients"));
        }
        let mut random = Random(seed);
        let mut timers = Timers::default();
        timers.set(now.mono.plus_ms(config.route_interval), Timer::Routes);
        timers.set(now.mono.plus_ms(config.heartbeat_interval), Timer::Heartbeat);
        timers.set(now.mono.plus_ms(config.commit_interval), Timer::Commit);
        timers.set(now.mono.plus_ms(timers::PROBE_INTERVAL_MS), Timer::Probe);
        let namesrv = random.below(config.namesrvs.len());
        Ok(Self {
            connections: Connections::new(&config),
            producers: producer::Producers::new(&config, &mut random),
            config,
            random,
            tokens: None,
            timers,
            routes: Routes::default(),
            namesrv,
            consumers: consumer::Consumers::default(),
            heartbeats: heartbeat::HeartbeatState::default(),
            admins: admin::AdminCalls::default(),
            traces: trace::Traces::default(),
            events: VecDeque::new(),
            closing: None,
            is_local: false,
            activity: freeze::Activity::new(now),
        })
    }

    pub const fn config(&self) -> &ClientConfig {
        &self.config
    }

    /// Returns `true` if a connection to at least one server is open.
    pub fn is_connected(&self) -> bool {
        self.connections.connected().next().is_some()
    }

    /// Handles all queued request failures and one-way completions, until both queues are empty. Also continues the
    /// shutdown and the authentication, which can fail further requests.
    fn process_pending(&mut self, now: Now) {
        loop {
            if let Some(FailedRequest { purpose, error, was_sent }) = self.connections.failures.pop_front() {
                self.on_request_failed(now, purpose, error, was_sent);
            } else if let Some(purpose) = self.connections.oneway_sent.pop_front() {
                match purpose {
                    Purpose::Send(id) => self.on_oneway_sent(now, id),
                    Purpose::Admin { id, .. } => self.finish_admin(id, Ok(AdminResponse::Done)),
                    _ => {}
                }
            } else {
                self.advance_leaves(now);
                self.advance_close(now);
                self.advance_tokens(now);
                if self.connections.failures.is_empty() {
                    break;
                }
            }
        }
    }

    fn on_request_failed(&mut self, now: Now, purpose: Purpose, error: ClientError, was_sent: bool) {
        match purpose {
            Purpose::Authenticate(conn, _) => self.connections.on_authentication_failed(now.mono, conn, &error),
            Purpose::CommitStart(assign) => self.on_start_committed(now, assign, false),
            Purpose::SyncLite(assign) => self.on_lite_synced(now, assign, Err(error)),
            Purpose::Route { topic, default, attempt } => self.on_route_failed(now, topic, default, attempt, &error),
            Purpose::Send(id) => self.on_send_failed(now, id, error, was_sent),
            Purpose::Combined(_) if IS_RAW_ONLY => {}
            Purpose::Combined(number) => self.on_combined_failed(now, number, &error, was_sent),
            Purpose::IdentifyBroker(id, _) => self.on_identify_failed(now, id, error),
            Purpose::Heartbeat { address, version } => self.heartbeats.on_failed(&address, version),
            Purpose::Members { group, topic } => self.on_members_failed(now, group, &topic, &error),
            Purpose::QueryOffset(assign) | Purpose::StartOffset(assign) | Purpose::Pull(assign) => {
                self.on_read_failed(now, assign, &error);
            }
            Purpose::Pop(assign) => self.on_pop_failed(now, assign, &error),
            // A slow broker would store each repeat.
            Purpose::SendBack(assign, offset) if was_sent && error.kind == ErrorKind::Timeout => {
                self.schedule_redelivery(now, assign, offset);
            }
            Purpose::SendBack(assign, offset) => self.on_send_back_failed(now, assign, offset),
            Purpose::Commit(assign) => self.on_commit_failed(assign),
            Purpose::Renew(assign, serial) => self.on_renewed(now, assign, serial, None),
            Purpose::PopOutcome(assign, serial) => self.on_pop_outcome(now, assign, serial, None),
            Purpose::PopAcks(assign, serial) => self.on_pop_acks(now, assign, serial, false),
            Purpose::Progress { group, queue, version } => self.on_progress(now, group, &queue, version, Err(error)),
            Purpose::StartGroup { group, queue, version } => {
                self.on_group_started(now, group, &queue.topic, version);
            }
            Purpose::Probe(topic) => self.refresh_route_throttled(now, &topic),
            Purpose::Notify | Purpose::ProbeCombining | Purpose::GroupHeartbeat { .. } | Purpose::Unlock => {}
            #[cfg(feature = "raw-requests")]
            Purpose::Raw(tag) => self.connections.raw_failures.push_back((tag, error)),
            Purpose::Lock(assign) => self.on_lock_failed(now, assign, &error),
            Purpose::Leave(consumer) => self.on_leave_completed(consumer),
            Purpose::Admin { id, step, attempt } => self.on_admin_failed(now, id, step, attempt, error),
        }
    }

    fn on_dialed(&mut self, now: Now, link: LinkId, conn: ConnId) {
        if let Some(address) = self.connections.on_connected(now.mono, &mut self.timers, link, conn)
            && self.tokens.is_none()
        {
            self.on_connection_ready(now, &address, conn);
        }
        self.process_pending(now);
    }

    /// Starts using a connection that has opened and, if the client uses tokens, has authenticated.
    fn on_connection_ready(&mut self, now: Now, address: &str, conn: ConnId) {
        self.connections.set_up(address, conn);
        // The heartbeat must reach a broker before any other request, so that the broker knows this client.
        self.heartbeats.reset(address);
        if self.routes.is_broker(address) {
            self.send_heartbeat(now, address);
        }
        self.connections.flush_waiting(now.mono, address);
    }

    /// Handles a lost connection. A broker drops this client's registration when the connection closes, so the client
    /// must send a new heartbeat.
    fn on_connection_lost(&mut self, now: Now, address: &str) {
        self.heartbeats.reset(address);
        self.submit_combined();
        self.on_broker_disconnected(now, address);
        self.lose_lite_messages(now, address);
        self.rebind_leases(now, address);
    }

    fn send_request(
        &mut self,
        now: Now,
        address: &str,
        request: &Request<'_>,
        timeout_ms: u64,
        urgency: Urgency,
        purpose: Purpose,
    ) -> RequestId {
        self.connections.send_request(now.mono, &mut self.timers, address, request, false, timeout_ms, urgency, purpose)
    }

    /// Ends all backoffs, so that pending connections, sends and pulls are retried immediately. Call this when network
    /// connectivity may have returned.
    pub fn wake(&mut self, now: Now) {
        self.connections.reset_backoff();
        if let Some(tokens) = &mut self.tokens {
            tokens.cancel_backoff();
        }
        self.cancel_send_backoff(now);
        self.cancel_pull_backoff(now);
        self.heartbeat_all(now);
        self.probe_readers(now, false);
        self.timers.set_sooner(now.mono, Timer::MissingRoutes);
        self.process_pending(now);
    }

    fn check_open(&self) -> Result<(), ClientError> {
        match self.closing {
            None => Ok(()),
            Some(_) => Err(ClientError::new(ErrorKind::Closed, "the client is closed; create a new one")),
        }
    }
}

impl Machine for Client {
    type LogSlice = NoSlice;
    type Event = Event;

    fn incoming<'a>(session: &'a Session, at: usize, input: &'a [u8]) -> Option<Incoming<'a>> {
        session.get_for_client(at, input)
    }

    fn handle_linked(&mut self, now: Now, link: LinkId, conn: ConnId, _caller: ConnAddrs) {
        if !self.connections.request_tunnel(link, conn) {
            self.on_dialed(now, link, conn);
        }
    }

    fn handle_link_failed(&mut self, now: Now, link: LinkId, reason: &str) {
        self.connections.on_dial_failed(now.mono, &mut self.timers, link, reason);
        self.process_pending(now);
    }

    fn handle_closed(&mut self, now: Now, conn: ConnId) {
        if let Some(link) = self.connections.take_tunnel(conn) {
            self.handle_link_failed(now, link, "the front door closed the connection");
        } else if let Some(address) = self.connections.on_closed(now.mono, conn) {
            self.on_connection_lost(now, &address);
        }
        self.process_pending(now);
    }

    fn handle_transfer(&mut self, now: Now, conn: ConnId) {
        self.connections.on_transfer(now.mono, conn);
    }

    fn handle_response(&mut self, now: Now, conn: ConnId, request_id: RequestId, response: &Response<'_>) {
        if let Some(link) = self.connections.take_tunnel(conn) {
            if response.is_success() {
                return self.on_dialed(now, link, conn);
            }
            self.connections.outputs.push_back(Output::Close { conn });
            return self.handle_link_failed(now, link, response.remark);
        }
        let find = if response.is_partial() { Connections::on_partial_response } else { Connections::on_response };
        if let Some(purpose) = find(&mut self.connections, now.mono, conn, request_id) {
            if matches!(purpose, Purpose::Route { .. } | Purpose::Admin { .. }) {
                self.connections.detect_front_door(conn, response);
            }
            match purpose {
                Purpose::Route { topic, default, attempt } => {
                    self.on_route_response(now, topic, default, attempt, response);
                }
                Purpose::Authenticate(conn, version) => self.on_authenticated(now, conn, version, response),
                Purpose::Send(_)
                | Purpose::Combined(_)
                | Purpose::IdentifyBroker(..)
                | Purpose::Pull(_)
                | Purpose::Pop(_)
                | Purpose::Admin { .. }
                    if IS_RAW_ONLY => {}
                Purpose::CommitStart(assign) => self.on_start_committed(now, assign, response.is_success()),
                Purpose::SyncLite(assign) => self.on_lite_synced(now, assign, Ok(response)),
                Purpose::Send(id) => {
                    if response.is_success() && response.is_from_skylark() {
                        self.offer_combining(now, conn);
                    }
                    self.on_send_response(now, id, response);
                }
                Purpose::Combined(number) => self.on_combined_response(now, number, response),
                Purpose::ProbeCombining => self.connections.finish_probe(conn, response.is_success()),
                Purpose::IdentifyBroker(id, broker) => self.on_identify_response(now, id, broker, response),
                Purpose::Heartbeat { address, version } => self.on_heartbeat_response(now, &address, version, response),
                Purpose::GroupHeartbeat { address, group } => {
                    self.on_group_heartbeat_response(now, &address, group, response);
                }
                Purpose::Members { group, topic } => self.on_members_response(now, group, &topic, response),
                Purpose::QueryOffset(assign) => self.on_query_offset_response(now, assign, response),
                Purpose::StartOffset(assign) => self.on_start_offset_response(now, assign, response),
                Purpose::Pull(assign) => self.on_pull_response(now, assign, response),
                Purpose::Pop(assign) => self.on_pop_response(now, assign, response),
                Purpose::Renew(assign, serial) => self.on_renewed(now, assign, serial, Some(response)),
                Purpose::PopOutcome(assign, serial) => self.on_pop_outcome(now, assign, serial, Some(response)),
                Purpose::PopAcks(assign, serial) => self.on_pop_acks(now, assign, serial, response.is_success()),
                Purpose::Progress { group, queue, version } => {
                    self.on_progress(now, group, &queue, version, consumer::progress::parse(&queue, response));
                }
                Purpose::StartGroup { group, queue, version } => {
                    self.on_group_started(now, group, &queue.topic, version);
                }
                Purpose::SendBack(assign, offset) => self.on_send_back_response(now, assign, offset, response),
                Purpose::Commit(assign) if response.code != Code::SUCCESS => self.on_commit_failed(assign),
                Purpose::Commit(_) | Purpose::Notify | Purpose::Probe(_) | Purpose::Unlock => {}
                #[cfg(feature = "raw-requests")]
                Purpose::Raw(_) => {}
                Purpose::Lock(assign) => self.on_lock_response(now, assign, response),
                Purpose::Leave(consumer) => self.on_leave_completed(consumer),
                Purpose::Admin { id, step, attempt } => self.on_admin_response(now, id, &step, attempt, response),
            }
        }
        self.process_pending(now);
    }

    fn handle_request(&mut self, now: Now, call: Call, request: Request<'_>) -> Admission {
        self.connections.mark_received(now.mono, call.conn);
        let reply = match request {
            Request::NotifyConsumerIds { topic: Some(topic), .. } => {
                self.on_route_outdated(now, topic);
                Reply::Done
            }
            Request::NotifyConsumerIds { group, .. } => {
                self.on_members_changed(now, group);
                Reply::Done
            }
            Request::Producer(ProducerRequest::CheckTransaction { record, .. }) => {
                self.on_transaction_check(call.conn, record.0)
            }
            Request::Producer(reply @ ProducerRequest::PushReply { .. }) => self.on_push_reply(call.conn, &reply),
            Request::Lite(Lite::Unsubscribed { group, lite, .. }) => {
                self.on_lite_taken_over(now, group, lite);
                Reply::Done
            }
            Request::Group(skylark_core::wire::request::Group::Skip { group, queue, offset }) => {
                self.on_message_skipped(now, call.conn, group, queue, offset as u64);
                Reply::Done
            }
            Request::Admin(Admin::RunningInfo { group, .. }) => self.running_info(group),
            _ => Reply::Refused(Refusal::new(
                Code::REQUEST_CODE_NOT_SUPPORTED,
                "the client does not support this request",
            )),
        };
        if !call.oneway {
            self.connections.outputs.push_back(Output::Reply { call, reply });
        }
        self.process_pending(now);
        Admission::Accepted
    }

    fn handle_timeout(&mut self, now: Now) {
        self.activity.record(now);
        while let Some(timer) = self.timers.pop(now.mono) {
            match timer {
                Timer::Requests => {
                    self.submit_combined();
                    for request_id in self.connections.expired(now.mono) {
                        if let Some(address) = self.connections.on_request_timeout(now.mono, request_id) {
                            self.on_connection_lost(now, &address);
                        }
                        self.process_pending(now);
                    }
                    self.connections.set_timer(&mut self.timers);
                }
                Timer::Dial(dial) => {
                    let reason = format!("timed out after {} ms", self.config.connect_timeout);
                    self.connections.on_dial_failed(now.mono, &mut self.timers, dial, &reason);
                }
                Timer::Watch if IS_RAW_ONLY => {}
                Timer::Send(id) => self.try_send(now, id),
                Timer::Routes => {
                    self.timers.set(now.mono.plus_ms(self.config.route_interval), Timer::Routes);
                    self.refresh_all_routes(now);
                    if self.tokens.is_some() {
                        self.producers.forget_topics();
                    }
                }
                Timer::MissingRoutes => self.request_missing_routes(now),
                Timer::Heartbeat => {
                    self.timers.set(now.mono.plus_ms(self.config.heartbeat_interval), Timer::Heartbeat);
                    self.close_unused_connections(now);
                    self.heartbeat_all(now);
                }
                Timer::Probe => {
                    self.connections.spare_buffers = SpareBuffers::default();
                    self.probe_readers(now, true);
                }
                Timer::Rebalance(group) => self.rebalance(now, group),
                Timer::Commit => {
                    self.timers.set(now.mono.plus_ms(self.config.commit_interval), Timer::Commit);
                    self.commit_all(now);
                }
                Timer::Queue(assign) => self.on_queue_timer(now, assign),
                Timer::Lock(assign) => self.lock(now, assign),
                Timer::Redeliver(assign, offset) => self.redeliver(now, assign, offset),
                Timer::Watch => self.watch_queues(now),
                // `process_pending` does the work.
                Timer::Token => {}
                Timer::Trace => self.send_traces(now),
                Timer::Close => self.on_close_timeout(now),
            }
            self.process_pending(now);
        }
    }

    fn poll_output(&mut self) -> Option<Output<NoSlice>> {
        if !IS_RAW_ONLY && self.producers.has_due_request() {
            self.close_requests(self.activity.last);
        }
        self.connections.outputs.pop_front()
    }

    fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    fn poll_timeout(&self) -> Option<Instant> {
        self.timers.next()
    }

    fn handle_stop(&mut self, now: Now) {
        self.close(now);
    }

    fn is_stopped(&self) -> bool {
        self.is_closed()
    }
}

/// Builds the error for a refused request from a description of the operation, the response code and the server's
/// remark.
fn refused(context: &str, response: &Response<'_>) -> ClientError {
    let remark = if response.remark.is_empty() { "no reason given" } else { response.remark };
    ClientError { reason: response.reason(), ..refused_with(context, response.code, remark) }
}

fn refused_with(context: &str, code: Code, remark: &str) -> ClientError {
    ClientError::new(ErrorKind::Refused(code), format!("{context}: {} ({}): {remark}", code.name(), code.0))
}

/// A seeded SplitMix64 random number generator.
#[derive(Clone, Debug)]
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    /// Returns a number in `0..n`, or 0 if `n` is 0.
    fn below(&mut self, n: usize) -> usize {
        if n == 0 { 0 } else { (self.next() % n as u64) as usize }
    }
}
