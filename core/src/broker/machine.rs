//! The [`Broker`] state machine, which routes each input to its handler.
//!
//! The broker performs no I/O. The caller passes in requests, storage completions and the time, then drains the
//! outputs.
//!
//! Invariants:
//! - A request that is refused or would block has no visible effect.
//! - Every suspended request has a deadline or waits for a storage request in flight.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use core::net::SocketAddr;

use super::clients::Clients;
use super::config::{BrokerConfig, Role};
use super::deferred::Deferred;
use super::deferred::delay_levels::DelayProgress;
use super::deferred::timer::TimerWheel;
use super::deferred::transaction::Transactions;
use super::log::Log;
use super::metrics::counters::Statistics;
use super::parked::ParkedRequests;
use super::produce::types::unavailable;
use super::registration::NamesrvLinks;
#[cfg(feature = "raft")]
use super::replication::DeliveryProgress;
use super::replication::Replication;
use super::replication::ha::master_link::{LOG_LINK, MASTER_LINK, MasterLink};
use super::replication::ha::slaves::Slaves;
#[cfg(feature = "raft")]
use super::replication::raft::node::{RaftNode, restore_empty_queues};
use super::tables::deleted::DeletedTopics;
use super::tables::offsets::ConsumerOffsets;
use super::tables::request_modes::RequestModes;
use super::tables::subscription_groups::SubscriptionGroups;
use super::tables::topics::Topics;
use super::tables::{SavedTables, Tables};
use crate::auth::{AccessControl, Principal};
use crate::ids::{Call, ConnAddrs, ConnId, LinkId, RequestId};
use crate::machine::{Admission, Machine, Never};
use crate::output::Output;
use crate::record::properties;
use crate::record::unique_key::UniqueKeys;
use crate::store::recovery::RecoveredStore;
use crate::store::table_writer::TableWriter;
#[cfg(feature = "raft")]
use crate::store::timer::TimerCheckpoint;
use crate::store::{Store, StoreCompletion, StoreRequest, StoreRequestKind, Table};
use crate::time::{Instant, Now, earliest};
use crate::wire::WireError;
use crate::wire::codes::Code;
use crate::wire::ha::{HAS_REPLICATION, ReplicationFrame};
use crate::wire::reply::{Refusal, Reply};
use crate::wire::request::Request;
use crate::wire::response::Response;

/// Interval between scans for expired clients, locks and quotas, in ms.
const SCAN_MS: u64 = 10_000;

/// The result of a request handler: a response, `Ok(None)` if the broker will respond later, or an error response.
pub(super) type HandlerResult<L> = Result<Option<Reply<L>>, Refusal>;

/// A callback that resumes a suspended request once the data that it needs has been loaded from storage.
pub(super) type Continuation<S> =
    Box<dyn FnOnce(&mut Broker<S>, Now, &[u8]) -> HandlerResult<<S as Store>::LogSlice> + Send>;

/// The response to a write. The broker holds it until the data is durable enough, for example flushed or replicated.
#[derive(Debug)]
pub(super) struct PendingAck<L> {
    pub call: Call,
    pub reply: Reply<L>,
    pub started_at: Instant,
}

/// Values that the broker fills in for incoming messages.
#[derive(Debug)]
pub(super) struct MessageDefaults {
    /// Encoded properties that the broker adds to every message. The send path temporarily takes this string, so that
    /// it can borrow the broker mutably without a copy.
    pub default_properties: String,
    pub unique_keys: UniqueKeys,
    /// The last queue chosen round-robin for a send that named no queue.
    pub last_queue: u32,
}

/// The sans-I/O state machine of one broker.
pub struct Broker<S: Store> {
    pub(super) config: BrokerConfig,
    /// The current time, as passed in with the most recent request, timeout or other event.
    pub(super) now: Now,
    pub(super) log: Log<S, PendingAck<S::LogSlice>>,
    pub(super) tables: Tables,
    pub(super) deferred: Deferred,
    pub(super) clients: Clients,
    pub(super) parked: ParkedRequests<Continuation<S>>,
    pub(super) links: NamesrvLinks,
    pub(super) replication: Replication,
    pub(super) defaults: MessageDefaults,
    pub(super) statistics: Statistics,
    scan_at: Instant,
    pub(super) stopping: bool,
    pub(super) out: VecDeque<Output<S::LogSlice>>,
}

impl<S: Store> Broker<S> {
    /// Creates a broker on a recovered store. All randomness derives from `seed`.
    pub fn new(
        mut config: BrokerConfig,
        store: S,
        mut recovered: RecoveredStore,
        saved: SavedTables,
        seed: u64,
        now: Now,
    ) -> Self {
        config.segment_size = Some(recovered.segment);
        let (queues, log_start) = (&mut recovered.queues, recovered.first);
        #[cfg(feature = "raft")]
        restore_empty_queues(queues, saved.replica.as_ref());
        let existing_topics = saved.topics.topics.iter().map(|topic| &*topic.name).collect();
        let (deleted, deleted_changed) = DeletedTopics::restore(saved.deleted, queues, log_start, &existing_topics);
        let saved_user_count = saved.users.len();
        let access = AccessControl::new(config.auth.clone(), &config.cluster, saved.users);
        let deferred = Deferred::new(
            DelayProgress::new(config.delay_levels.len(), queues, &saved.delays),
            TimerWheel::new(queues, saved.timer),
            Transactions::new(queues, &saved.offsets),
        );
        let topics = Topics::restore(saved.topics, |name| queues.intern(name));
        let queue_end = |topic: &str, id| queues.topic_key(topic).map_or(0, |key| queues.next_offset(key, id) as i64);
        let offsets = ConsumerOffsets::restore(saved.offsets, now, queue_end);
        #[cfg(feature = "raft")]
        let (node, progress) = {
            let raft = &config.raft;
            let node =
                raft.enabled.then(|| RaftNode::new(raft, config.address_for_peers(), saved.replica, seed, now.mono));
            (
                node,
                DeliveryProgress {
                    delays: saved.delays,
                    timer: saved.timer.map(TimerCheckpoint::for_rebuild),
                    ..DeliveryProgress::default()
                },
            )
        };
        let mut broker = Self {
            defaults: MessageDefaults {
                default_properties: properties::encode([
                    (properties::MSG_REGION, "DefaultRegion"),
                    (properties::TRACE_ON, "true"),
                    (properties::CLUSTER, &*config.cluster),
                ]),
                unique_keys: UniqueKeys::new(config.host.ip(), config.host.port(), (seed >> 32) as u32, seed as u16),
                last_queue: seed as u32,
            },
            links: NamesrvLinks::new(&config.namesrvs, now),
            replication: Replication {
                slaves: Slaves::default(),
                master: (HAS_REPLICATION && config.role == Role::Slave).then(|| MasterLink::new(now.mono)),
                #[cfg(feature = "raft")]
                raft: node,
                #[cfg(feature = "raft")]
                progress,
            },
            log: Log::new(&config, store, recovered, now),
            config,
            now,
            tables: Tables {
                topics,
                groups: SubscriptionGroups::restore(saved.groups),
                offsets,
                modes: RequestModes::restore(saved.modes),
                deleted,
                access: Arc::new(access),
                writer: TableWriter::default(),
            },
            deferred,
            clients: Clients::default(),
            parked: ParkedRequests::default(),
            statistics: Statistics::new(now),
            scan_at: now.mono.plus_ms(SCAN_MS),
            stopping: false,
            out: VecDeque::new(),
        };
        if broker.tables.access.users().len() == saved_user_count {
            broker.publish_access_control();
        } else {
            broker.on_users_changed();
        }
        if deleted_changed {
            broker.tables.writer.mark_changed(Table::DeletedTopics);
        }
        #[cfg(feature = "replication")]
        if broker.replication.master.is_some() || broker.config.raft.enabled {
            broker.log.enable_repairs();
        }
        broker.sync_table_versions();
        broker.init_raft();
        broker.create_system_topics(now);
        broker.poll_register();
        broker.deliver_due(now);
        broker
    }

    /// Returns the store, on which the driver executes storage requests.
    pub fn store_mut(&mut self) -> &mut S {
        self.log.store_mut()
    }

    /// Returns the broker's current configuration.
    #[must_use]
    pub fn config(&self) -> &BrokerConfig {
        &self.config
    }

    /// Requests a disk usage measurement without running retention, so that the broker's runtime info includes disk
    /// usage right after startup.
    pub fn measure_disk_usage(&mut self) {
        self.log.measure_disk_usage();
    }

    /// Returns whether this broker is a slave or Raft follower, which appends only replicated data.
    pub(super) fn is_slave(&self) -> bool {
        HAS_REPLICATION && self.config.role == Role::Slave
    }

    pub(super) fn peer(&self, conn: ConnId) -> SocketAddr {
        self.clients.addrs.get(&conn).map_or(self.config.host, |addrs| addrs.peer)
    }

    /// Sends the reply or refusal that a handler returned. Does nothing if the request is parked.
    pub(super) fn finish(&mut self, call: Call, result: HandlerResult<S::LogSlice>) {
        let reply = match result {
            Ok(Some(reply)) => reply,
            Ok(None) => return,
            Err(refusal) => Reply::Refused(refusal),
        };
        self.queue_reply(call, reply);
    }

    #[inline]
    pub(super) fn queue_reply(&mut self, call: Call, reply: Reply<S::LogSlice>) {
        self.statistics.record_response(self.now.mono, call, reply.code());
        self.out.push_back(Output::Reply { call, reply });
    }

    /// Begins the shutdown: no new messages are accepted, and everything in memory is flushed and saved.
    pub(super) fn stop(&mut self, now: Now) {
        if !core::mem::replace(&mut self.stopping, true) {
            self.log.stop();
            if !self.is_slave() {
                self.deferred.timer.prepare_shutdown(now);
            }
            self.unregister();
        }
    }

    /// Queues the next event or storage request, if any. This function is not inlined, so that `poll_output` stays
    /// cheap when an output is already queued.
    #[inline(never)]
    fn refill_outputs(&mut self) {
        if let Some(event) = self.log.next_event() {
            self.out.push_front(Output::Event(event));
        } else if let Some(request) = self.poll_store_request() {
            self.out.push_front(Output::Store(request));
        } else if self.out.is_empty() {
            self.out.extend(self.log.next_event().map(Output::Event));
        }
    }

    /// Returns the next storage request that is due. Called when the output queue is empty.
    fn poll_store_request(&mut self) -> Option<StoreRequest> {
        #[cfg(feature = "replication")]
        self.request_repairs();
        self.propose_pending();
        self.poll_tables().or_else(|| self.log.poll(self.now, &self.config)).or_else(|| {
            let positions = (self.durable_offset(), self.log.end());
            let timer = (!self.log.has_failed() && !self.is_slave()).then_some(&mut self.deferred.timer);
            timer.and_then(|timer| timer.poll(self.now, self.stopping, positions))
        })
    }
}

impl<S: Store> Machine for Broker<S> {
    type LogSlice = S::LogSlice;
    type Event = Never;

    fn handle_connected(&mut self, now: Now, conn: ConnId, addrs: ConnAddrs) {
        self.now = now;
        self.clients.addrs.insert(conn, addrs);
    }

    fn handle_authenticated(&mut self, conn: ConnId, principal: &Principal) {
        self.set_principal(conn, principal);
    }

    fn handle_closed(&mut self, now: Now, conn: ConnId) {
        self.now = now;
        self.clients.addrs.remove(&conn);
        self.clients.principals.remove(&conn);
        self.parked.pulls.on_closed(conn);
        self.cancel_pops(conn, None);
        let changed = self.clients.groups.on_closed(conn);
        self.notify_group_changes(changed);
        self.replication.slaves.remove(conn);
        self.on_master_closed(now, conn);
        self.fail_forwarded_requests(conn);
        self.on_peer_closed(now, conn);
        self.on_namesrv_closed(now, conn);
    }

    fn handle_request(&mut self, now: Now, mut call: Call, request: Request<'_>) -> Admission {
        self.now = now;
        call.received_at = now.mono;
        if let Err(refusal) = self.check_slave_allows(&request) {
            self.finish(call, Err(refusal));
            return Admission::Accepted;
        }
        let response = match request {
            Request::Send(send) => return self.send(now, call, &send),
            Request::SendBack { position, group, delay_level, max_reconsume_times, origin_topic, .. } => {
                return self.send_back(now, call, (position, group, origin_topic), (delay_level, max_reconsume_times));
            }
            Request::SendReply(send) => return self.send_reply(now, call, &send),
            Request::Producer(request) => return self.handle_producer_request(now, call, &request),
            Request::Pull(pull) => self.pull(now, call, &pull),
            Request::QueryMessage(query) => self.query(call, &query),
            Request::QueryOffset { group, queue, zero_if_none } => self.query_offset(call, group, queue, zero_if_none),
            Request::UpdateOffset { group, queue, offset } => self.update_offset(call, group, queue, offset),
            Request::SearchOffset { queue, timestamp, boundary } => {
                self.search_offset(call, queue, timestamp, boundary)
            }
            Request::MaxOffset(queue) => self.max_offset(queue),
            Request::MinOffset(queue) => self.min_offset(queue),
            Request::EarliestStoreTime(queue) => self.earliest_time(call, queue),
            Request::ViewMessage { position } => self.view_message(call, position),
            Request::Heartbeat(heartbeat) => self.heartbeat(now, call, &heartbeat),
            Request::UnregisterClient { producer_group, consumer_group, .. } => {
                self.unregister_client(call.conn, producer_group, consumer_group)
            }
            Request::ConsumerList { group } => self.consumer_list(group),
            Request::UpdateTopic { config } => self.update_topic(now, call, config),
            Request::TopicConfigs => self.topic_configs(),
            Request::BrokerInfo => self.broker_info(now),
            Request::DeleteExpired => {
                self.log.delete_expired(now.mono);
                Ok(Some(Reply::Done))
            }
            Request::TopicStats { topic } => self.topic_stats(topic),
            Request::ConsumeStats { group, topic, topics } => self.consume_stats(group, topic, topics),
            Request::Admin(request) => self.handle_admin_request(now, call, request),
            Request::Group(group) => self.handle_group_request(now, call, group),
            Request::Pop(pop) => self.handle_pop_request(now, call, pop),
            Request::Auth(request) => self.handle_auth_request(call, &request),
            #[cfg(feature = "raft")]
            Request::RemoveMember { member } => self.remove_member(call, member),
            #[cfg(feature = "raft")]
            Request::AddMember { member } => self.add_member(call, member),
            Request::Unknown { code } => Err(not_supported(code)),
            other => Err(not_supported(other.code())),
        };
        self.finish(call, response);
        Admission::Accepted
    }

    fn handle_store_completion(&mut self, now: Now, completion: StoreCompletion) {
        self.now = now;
        match completion {
            StoreCompletion::Stored {
                kind: StoreRequestKind::Timer | StoreRequestKind::WriteTable(Table::TimerCheck),
                result,
            } => {
                self.on_timer_saved(now, result.is_ok());
            }
            StoreCompletion::Stored { kind: StoreRequestKind::WriteTable(table), result }
                if table != Table::Checkpoint =>
            {
                self.on_table_written(now, table, &result);
                self.drive_raft();
            }
            StoreCompletion::Stored { kind, result } => {
                if let StoreRequestKind::Preallocate | StoreRequestKind::Truncate = kind {
                    self.deferred.request_rescan();
                }
                self.log.handle_stored(now, &self.config, kind, result);
                if kind == StoreRequestKind::Truncate {
                    self.on_log_truncated();
                }
                #[cfg(feature = "replication")]
                if kind == StoreRequestKind::Repair {
                    self.resume_repair_waiters(now);
                }
                self.drive_raft();
                self.dispatch_and_ack(now);
                self.send_log_to_slaves(now);
                self.resume_fetch(now);
            }
            StoreCompletion::Loaded { id, result } => return self.handle_loaded(now, id, result),
            StoreCompletion::Measured { id, usage } => {
                return self.log.handle_measured(now, &self.config, id, &usage);
            }
            StoreCompletion::SegmentsDeleted { result } => return self.log.handle_segments_deleted(result),
        }
        self.deliver_due(now);
    }

    fn handle_flush_started(&mut self) {
        self.log.handle_flush_started();
    }

    fn handle_response(&mut self, now: Now, conn: ConnId, request_id: RequestId, response: &Response<'_>) {
        self.now = now;
        self.dispatch_response(now, conn, request_id, response);
    }

    fn handle_replication(&mut self, now: Now, conn: ConnId, frame: ReplicationFrame<'_>) -> Admission {
        self.now = now;
        match frame {
            ReplicationFrame::SlaveOffset(end) => {
                self.on_slave_offset(now, conn, end);
                self.dispatch_and_ack(now);
                self.send_log_to_slaves(now);
                Admission::Accepted
            }
            ReplicationFrame::LogData { at, bytes } => self.on_master_data(now, conn, at, bytes),
            ReplicationFrame::Raft(bytes) => self.on_peer_frame(now, conn, bytes),
        }
    }

    fn handle_linked(&mut self, now: Now, link: LinkId, conn: ConnId, addrs: ConnAddrs) {
        self.now = now;
        match link {
            _ if self.on_peer_linked(link, conn) => {}
            MASTER_LINK | LOG_LINK if HAS_REPLICATION => self.on_master_linked(now, link, conn),
            _ => self.on_namesrv_linked(now, link, conn, addrs),
        }
    }

    fn handle_link_failed(&mut self, now: Now, link: LinkId, reason: &str) {
        self.now = now;
        match link {
            _ if self.on_peer_link_failed(now, link, reason) => {}
            MASTER_LINK | LOG_LINK if HAS_REPLICATION => self.on_master_link_failed(now, link, reason),
            _ => self.on_namesrv_link_failed(now, link, reason),
        }
    }

    fn handle_timeout(&mut self, now: Now) {
        self.now = now;
        while let Some(pull) = self.parked.pulls.pop_due(now.mono) {
            self.wake_pulls(now, alloc::vec![pull]);
        }
        while let Some(pop) = self.parked.pops.pop_due(now.mono) {
            self.wake_pops(now, alloc::vec![pop]);
        }
        self.dispatch_and_ack(now);
        #[cfg(feature = "replication")]
        self.resume_repair_waiters(now);
        self.expire_forwarded(now);
        if self.scan_at <= now.mono {
            self.scan_at = now.mono.plus_ms(SCAN_MS);
            self.clients.locks.expire(now.mono);
            self.clients.quotas.expire(now.mono);
            self.clients.filters.evict_unused();
            self.statistics.sample(now.wall);
            let changed = self.clients.groups.expire(now.mono);
            self.notify_group_changes(changed);
            // The wall clock may have changed, so check the deferred messages again.
            self.deferred.request_rescan();
        }
        self.deliver_due(now);
        self.finish_topic_waiters(now);
        self.expire_and_ping_slaves(now);
        self.drive_slave(now);
        self.tick_raft(now);
        self.poll_register();
    }

    fn handle_stop(&mut self, now: Now) {
        self.now = now;
        // Transfer leadership first, so that the Raft group does not wait for an election timeout.
        if !self.transfer_leadership(now) {
            self.stop(now);
        }
    }

    fn is_stopped(&self) -> bool {
        // A slave need not save its timer state, because a broker that becomes master rebuilds that state from the log.
        let is_timer_saved = self.is_slave() || self.deferred.timer.is_flushed();
        let saved = self.log.is_quiescent() && self.are_tables_saved() && is_timer_saved;
        self.stopping && (self.log.has_failed() || saved) && self.is_unregistered()
    }

    #[inline]
    fn poll_output(&mut self) -> Option<Output<S::LogSlice>> {
        if self.out.is_empty() {
            self.refill_outputs();
        }
        self.out.pop_front()
    }

    fn poll_timeout(&self) -> Option<Instant> {
        let can_deliver = !self.log.has_failed() && !self.is_slave();
        let delivery_deadline = self.deferred.deadline().filter(|_| can_deliver && !self.stopping);
        let deadlines = [
            Some(self.scan_at),
            self.parked.pulls.next_deadline(),
            self.parked.pops.next_deadline(),
            self.log.deadline(),
            self.tables.writer.deadline(self.stopping),
            self.deferred.timer.flush_deadline().filter(|_| can_deliver),
            delivery_deadline,
            self.register_deadline(),
            self.forwarded_deadline(),
            self.slaves_deadline(),
            self.fetch_deadline(),
            self.raft_deadline(),
        ];
        earliest(&deadlines)
    }
}

/// Returns the refusal for a request whose body cannot be decoded.
pub(super) fn bad_body(name: &str, reason: &WireError) -> Refusal {
    Refusal::new(Code::SYSTEM_ERROR, format!("invalid {name} request body: {reason}"))
}

/// Returns the refusal for an unsupported request code.
pub(super) fn not_supported(code: i32) -> Refusal {
    Refusal::new(Code::REQUEST_CODE_NOT_SUPPORTED, format!(" request type {code} not supported"))
}

/// Returns the refusal for a write on a slave.
pub(super) fn not_master() -> Refusal {
    unavailable("this broker is a read-only slave; send to the master")
}
