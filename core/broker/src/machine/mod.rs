//! The [`Broker`] state machine, which routes each input to its handler.
//!
//! The broker performs no I/O. The caller passes in requests, storage completions and the time, then drains the
//! outputs.
//!
//! Invariants:
//! - A request that is refused or would block has no visible effect.
//! - Every suspended request has a deadline or waits for a storage request in flight.

mod completions;
pub mod subjects;

use alloc::collections::VecDeque;
use alloc::sync::Arc;

use skylark_core::auth::{AccessControl, Principal};
use skylark_core::backend::table_writer::TableWriter;
use skylark_core::catalog::Catalog;
use skylark_core::config::{BrokerConfig, Role};
use skylark_core::ids::{Call, ConnAddrs, ConnId, LinkId, RequestId};
use skylark_core::machine::{Admission, Machine, Never};
use skylark_core::output::Output;
use skylark_core::record::TIMER_TOPIC;
use skylark_core::record::failure::Cause;
use skylark_core::record::unique_key::UniqueKeys;
use skylark_core::time::{Instant, Now, earliest};
use skylark_core::wire::body::catalog::Holder;
use skylark_core::wire::ha::ReplicationFrame;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{Admin, Group, Request};
use skylark_core::wire::response::Response;
use skylark_store::recovery::RecoveredStore;
use skylark_store::{SavedTables, Store, StoreCompletion, StoreRequest, StoreRequestKind, Table};

use crate::Broker;
use crate::limits::bridge_reports::BridgeReports;
use crate::limits::expiry::Expiry;
use crate::limits::losses::list::Losses;
use crate::limits::state::LimitState;
use crate::messaging::consume::restart::Restart;
use crate::messaging::consume::retry_topics::RetryTopics;
use crate::messaging::consume::send_back::SendBack;
use crate::messaging::lanes::Lanes;
use crate::messaging::lite::LiteState;
use crate::messaging::produce::defaults::MessageDefaults;
use crate::messaging::produce::light::LightBuffers;
use crate::state::catalog::CatalogState;
use crate::state::clients::Clients;
use crate::state::deferred::Deferred;
use crate::state::deferred::progress::DeliveryProgress;
use crate::state::deferred::timer::TimerWheel;
use crate::state::deferred::transaction::Transactions;
use crate::state::failure::ErrorSlots;
use crate::state::history::History;
use crate::state::log::Log;
#[cfg(feature = "raft")]
use crate::state::log::empty_queues::restore_empty_queues;
use crate::state::namesrv_links::NamesrvLinks;
use crate::state::observations::Observations;
use crate::state::parked::ParkedRequests;
use crate::state::refusals::not_supported;
use crate::state::replication::Replication;
use crate::state::replication::master_link::{LOG_LINK, MASTER_LINK, MasterLink};
#[cfg(feature = "raft")]
use crate::state::replication::raft::node::RaftNode;
use crate::state::replication::slaves::Slaves;
use crate::state::saved_settings::RuntimeSettings;
use crate::state::statistics::Statistics;
use crate::state::tables::Tables;
use crate::state::tables::deleted::DeletedTopics;
use crate::state::tables::edges::Edges;
use crate::state::tables::offsets::ConsumerOffsets;
use crate::state::tables::offsets::recent::RecentOffsets;
use crate::state::tables::recent_topics::RecentTopics;
use crate::state::tables::request_modes::RequestModes;
use crate::state::tables::subscription_groups::SubscriptionGroups;
use crate::state::tables::topics::Topics;
use crate::upkeep::edges::contacts::Contacts;
use crate::upkeep::retention::RetentionState;

/// Interval between scans for expired clients, locks and quotas, in ms.
const SCAN_MS: u64 = 10_000;

impl<S: Store> Broker<S> {
    /// Creates a broker on a recovered store. All randomness derives from `seed`.
    pub fn new(
        mut config: BrokerConfig,
        store: S,
        mut recovered: RecoveredStore,
        mut saved: SavedTables,
        seed: u64,
        now: Now,
    ) -> Self {
        let (settings, settings_changed) = RuntimeSettings::restore(&mut saved, &mut config, now.wall);
        config.segment_size = Some(recovered.segment);
        recovered.light.set_seed(seed);
        recovered.dedup.seed = seed;
        recovered.dedup.evicted = 0;
        let queues = &mut recovered.queues;
        let log_start = recovered.first;
        #[cfg(feature = "raft")]
        restore_empty_queues(queues, &mut recovered.light, saved.replica.as_ref(), now);
        let recent_topics = RecentTopics::restore(&mut saved.topics, saved.recent_topics);
        let recent_offsets = RecentOffsets::restore(&mut saved.offsets, saved.recent_offsets);
        let existing_topics = saved.topics.topics.iter().map(|topic| &*topic.name).collect();
        let (deleted, deleted_changed) =
            DeletedTopics::restore(saved.deleted, queues, log_start..recovered.end, &existing_topics);
        deleted.positions().for_each(|(topic, at)| recovered.light.delete_parent(topic, at));
        recovered.light.sweep();
        let saved_user_count = saved.users.len();
        let access = AccessControl::with_users(config.auth.clone(), &config.cluster, saved.users);
        let timer_cursor = saved.timer.map_or(0, |checkpoint| checkpoint.queue_offset);
        let mut progress = DeliveryProgress::restore(&saved.delays);
        if !recovered.report.corrupt.is_empty() && config.role != Role::Slave && !config.raft.enabled {
            recovered.deliveries.iter().for_each(|(_, delivery)| progress.record(*delivery));
            progress.reserve_offsets(queues, timer_cursor);
        }
        let timer_topic = queues.topic_key(TIMER_TOPIC);
        let mut timer_checkpoint = saved.timer;
        // The timer files can be newer than a restored log.
        if let Some(checkpoint) =
            timer_checkpoint.as_mut().filter(|_| config.role != Role::Slave && !config.raft.enabled)
        {
            checkpoint.queue_offset = timer_cursor.min(timer_topic.map_or(0, |key| queues.next_offset(key, 0)));
        }
        let timer = TimerWheel::new(timer_topic, timer_checkpoint);
        progress.add_mark(timer.saved_mark());
        let deferred = Deferred::new(progress, timer, Transactions::new(queues, &saved.offsets));
        let topics = Topics::restore(saved.topics, |name| queues.intern(name));
        let queue_end = |topic: &str, id| {
            queues
                .topic_key(topic)
                .map_or_else(|| recovered.light.next_offset(topic), |key| queues.next_offset(key, id))
                as i64
        };
        let offsets = ConsumerOffsets::restore(saved.offsets, now, queue_end);
        let is_writer = config.role != Role::Slave;
        // A Raft node that has a log but no Raft state founds a group from that log.
        #[cfg(feature = "raft")]
        let is_writer =
            if config.raft.enabled { saved.replica.is_none() && recovered.end > log_start } else { is_writer };
        #[cfg(feature = "raft")]
        let node =
            config.raft.enabled.then(|| RaftNode::new(&config, saved.replica, &recovered.report, seed, now.mono));
        let mut broker = Self {
            defaults: MessageDefaults {
                default_properties: crate::upkeep::settings::default_properties(&config),
                unique_keys: UniqueKeys::new(config.host.ip(), config.host.port(), (seed >> 32) as u32, seed as u16),
                last_queue: seed as u32,
                priority_pops: 0,
                light: LightBuffers::default(),
            },
            links: NamesrvLinks::new(&config.namesrvs, now),
            catalog: CatalogState::new(seed, is_writer.then_some(recovered.end)),
            replication: Replication {
                slaves: Slaves::default(),
                semi_sync: crate::state::replication::semi_sync::SemiSync::default(),
                mirror: crate::state::replication::mirror::Mirror::default(),
                part_repair: crate::state::replication::part_repair::PartRepair::default(),
                scrub: crate::state::replication::scrub::Scrub::default(),
                master: (config.role == Role::Slave && !config.raft.enabled).then(|| MasterLink::new(now.mono)),
                #[cfg(feature = "raft")]
                raft: node,
            },
            history: History::new(now, recovered.end),
            restart: is_writer.then(|| Restart::new(now, recovered.end)),
            losses: Losses::default(),
            retention: RetentionState::default(),
            limits: LimitState::new(log_start, recovered.end.0.saturating_sub(log_start.0), config.max_log_bytes),
            log: Log::new(&config, store, recovered, now),
            config,
            settings,
            now,
            tables: Tables {
                topics,
                groups: SubscriptionGroups::restore(saved.groups),
                offsets,
                modes: RequestModes::restore(saved.modes),
                edges: Edges::restore(saved.edges),
                deleted,
                access: Arc::new(access),
                catalog: Catalog::default(),
                holder: Holder::default(),
            },
            writer: TableWriter::default(),
            recent_topics,
            recent_offsets,
            held_checkpoint: None,
            #[cfg(feature = "raft")]
            commit_waiters: alloc::vec::Vec::new(),
            save_waiters: alloc::vec::Vec::new(),
            deferred,
            expiry: Expiry::default(),
            clients: Clients::default(),
            lite: LiteState::default(),
            lanes: Lanes::default(),
            error_slots: ErrorSlots::default(),
            retry_topics: RetryTopics::default(),
            #[cfg(feature = "grpc")]
            deliveries: crate::messaging::consume::delivery::GrpcDeliveries::default(),
            parked: ParkedRequests::default(),
            statistics: Statistics::new(now),
            observations: Observations::default(),
            bridges: BridgeReports::default(),
            edges: Contacts::default(),
            scan_at: now.mono.plus_ms(SCAN_MS),
            stopping: false,
            out: VecDeque::new(),
        };
        broker.restore_catalog(&saved.catalog, saved.is_outdated);
        if broker.tables.access.users().len() != saved_user_count {
            broker.writer.mark_changed(Table::Users);
        }
        if broker.recent_topics.is_used {
            broker.writer.mark_changed(Table::Topics);
        }
        if broker.recent_offsets.is_used {
            broker.writer.mark_changed(Table::ConsumerOffsets);
        }
        if settings_changed {
            broker.writer.mark_changed(Table::Settings);
        }
        broker.announce_restored_settings();
        if deleted_changed {
            broker.writer.mark_changed(Table::DeletedTopics);
        }
        if broker.replication.master.is_some() || broker.config.raft.enabled {
            broker.log.enable_repairs();
        }
        broker.log.update_corrupt_parts();
        broker.log.awaits_offsets = broker.tables.offsets.is_dirty() && is_writer && !broker.config.raft.enabled;
        broker.restore_locks(saved.locks);
        broker.restore_losses(saved.losses, is_writer);
        broker.record_synced_offsets();
        broker.sync_table_versions();
        broker.init_raft();
        broker.publish_access_control();
        broker.reset_edge_contacts();
        #[cfg(feature = "raft")]
        if saved.is_outdated {
            broker.replication.distrust_tables(&mut broker.writer);
        }
        broker.reload_lite_groups();
        // A Raft node saves only committed progress, and gets the same records back from its peers if it has lost some.
        if !broker.config.raft.enabled || broker.config.raft.members.len() == 1 {
            broker.record_deliveries();
            broker.deferred.progress.clamp(broker.log.queues());
        }
        broker.resume_delay_levels();
        broker.create_system_topics(now);
        broker.poll_register();
        broker.advance();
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

    pub fn dedup_window(&self) -> &skylark_store::dedup::DedupWindow {
        &self.log.dedup
    }

    /// Runs retention within `cleanResourceInterval` instead of a minute after startup.
    pub fn skip_retention_delay(&mut self, now: Now) {
        self.log.keep_retention_active(now.mono, &self.config);
    }

    /// Runs everything that follows from a change of the log, in a fixed order: Raft, the dispatch to consumers and
    /// producers, master-slave replication, the delivery of deferred messages, lane renewal, retention and the catalog. Every
    /// input that can move a watermark ends with this call. A request that only appends does not: its write is pending.
    pub(crate) fn advance(&mut self) {
        let now = self.now;
        self.drive_raft();
        #[cfg(feature = "grpc")]
        self.renew_deliveries(now);
        self.dispatch_and_ack(now);
        self.send_log_to_slaves(now);
        self.resume_fetch(now);
        while let Some(at) = self.log.unindexed.pop() {
            self.skip_undeliverable(at);
        }
        self.deliver_due(now);
        self.drive_lanes(now);
        self.drive_retention(now);
        self.drive_mirror();
        self.drive_part_repair();
        self.drive_catalog();
        if cfg!(debug_assertions) {
            self.log.assert_invariants();
        }
    }

    /// Queues the next event or storage request, if any. This function is not inlined, so that `poll_output` stays
    /// cheap when an output is already queued.
    #[inline(never)]
    fn refill_outputs(&mut self) {
        if let Some(event) = self.next_log_event() {
            self.out.push_front(Output::Event(event));
        } else if let Some(request) = self.poll_store_request() {
            self.out.push_front(Output::Store(request));
        } else if self.out.is_empty() {
            let event = self.next_log_event();
            self.out.extend(event.map(Output::Event));
        }
    }

    /// Returns the next storage request that is due. Called when the output queue is empty.
    fn poll_store_request(&mut self) -> Option<StoreRequest> {
        self.request_repairs();
        if self.propose_pending() {
            self.drive_raft();
        }
        self.check_blocker();
        if let Some(write) = self.poll_tables() {
            return Some(write);
        }
        match self.log.poll(self.now, &self.config) {
            Some(write @ StoreRequest::WriteTable { table: Table::Checkpoint, .. }) => {
                self.hold_checkpoint(write);
                self.poll_store_request()
            }
            Some(StoreRequest::DeleteSegments { new_start, mut queues }) => {
                self.mark_deleted_queues(new_start, &mut queues);
                Some(StoreRequest::DeleteSegments { new_start, queues })
            }
            Some(StoreRequest::Preallocate { from, end, .. }) => {
                Some(StoreRequest::Preallocate { from, end, spare: self.space_for_copy() })
            }
            None if self.has_timer_wheel() => {
                let end = if self.is_slave() { self.derived_end() } else { self.log.end() };
                self.deferred.timer.poll(self.now, self.stopping, (self.durable_offset(), end))
            }
            request => request,
        }
    }

    /// Returns whether any popped message is unacknowledged.
    pub fn has_popped_messages(&self) -> bool {
        self.tables.offsets.is_in_flight_full(1)
    }

    /// Returns the offsets of a queue from a group's oldest unacknowledged pop to its next pop.
    pub fn popped_range(&self, group: &str, topic: &str, queue_id: u32) -> Option<core::ops::Range<i64>> {
        let (_, next) = self.tables.offsets.in_flight_stats(group, topic, queue_id)?;
        Some(self.tables.offsets.get(group, topic, queue_id).unwrap_or(0)..next)
    }

    /// Returns when the broker must next run to deliver a delayed message, check a transaction or redeliver a popped
    /// message, or `None` if none is pending. A host that stops an idle broker must start it again by then.
    pub fn deferred_deadline(&self) -> Option<Instant> {
        let is_busy = self.log.visible() < self.log.end() || self.deferred.awaits_storage;
        if is_busy { Some(self.now.mono) } else { self.deferred.deadline() }
    }
}

impl<S: Store> Machine for Broker<S> {
    type LogSlice = S::LogSlice;
    type Event = Never;

    fn handle_connected(&mut self, now: Now, conn: ConnId, addrs: ConnAddrs) {
        self.set_time(now);
        self.clients.addrs.insert(conn, addrs);
    }

    fn handle_authenticated(&mut self, conn: ConnId, principal: &Principal) {
        self.set_principal(conn, principal);
    }

    fn handle_closed(&mut self, now: Now, conn: ConnId) {
        self.set_time(now);
        self.clients.addrs.remove(&conn);
        self.parked.combined.remove(&conn);
        self.clients.principals.remove(&conn);
        self.clients.subjects.revoked.remove(&conn);
        self.parked.pulls.take_selected(Some(conn), &|_| true);
        self.cancel_pops(conn, None);
        self.clients.claims.on_closed(conn);
        self.clients.pullers.on_closed(conn);
        self.on_bridge_closed(conn);
        self.edges.on_closed(now.mono, conn);
        self.lanes.on_closed(conn);
        let changed = self.clients.groups.on_closed(conn);
        self.notify_group_changes(changed);
        self.remove_slave(conn);
        self.on_master_closed(now, conn);
        self.fail_forwarded_requests(conn);
        self.on_peer_closed(now, conn);
        self.on_namesrv_closed(now, conn);
        self.advance();
    }

    fn handle_request(&mut self, now: Now, mut call: Call, request: Request<'_>) -> Admission {
        self.set_time(now);
        call.received_at = now.mono;
        self.edges.on_request(now.mono, call.conn);
        if let Some(subject) = self.subject_of(call.conn).cloned() {
            return self.handle_subject_request(now, call, request, &subject);
        }
        self.route_request(now, call, request)
    }

    fn handle_store_completion(&mut self, now: Now, completion: StoreCompletion) {
        self.set_time(now);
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
            }
            StoreCompletion::Stored { kind, result } => {
                if let StoreRequestKind::Preallocate | StoreRequestKind::Truncate = kind {
                    self.deferred.request_rescan();
                }
                self.log.handle_stored(now, &self.config, kind, result);
                if kind == StoreRequestKind::Repair {
                    self.resume_repair_waiters(now);
                }
            }
            StoreCompletion::Loaded { id, result } => self.handle_loaded(now, id, result),
            StoreCompletion::Measured { id, usage } => self.log.handle_measured(now, &self.config, id, &usage),
            StoreCompletion::SegmentsDeleted { result } => {
                self.log.handle_segments_deleted(result);
                self.prune_deleted();
            }
        }
        self.advance();
    }

    fn handle_flush_started(&mut self) {
        self.log.handle_flush_started();
    }

    fn handle_response(&mut self, now: Now, conn: ConnId, request_id: RequestId, response: &Response<'_>) {
        self.set_time(now);
        self.dispatch_response(now, conn, request_id, response);
    }

    fn handle_replication(&mut self, now: Now, conn: ConnId, frame: ReplicationFrame<'_>) -> Admission {
        self.set_time(now);
        let admission = match frame {
            ReplicationFrame::SlaveOffset(end) => {
                self.on_slave_offset(now, conn, end);
                Admission::Accepted
            }
            ReplicationFrame::LogData { at, bytes } => self.on_master_data(now, conn, at, bytes),
            ReplicationFrame::Raft(bytes) => self.on_peer_frame(now, conn, bytes),
        };
        self.advance();
        admission
    }

    fn handle_linked(&mut self, now: Now, link: LinkId, conn: ConnId, addrs: ConnAddrs) {
        self.set_time(now);
        match link {
            _ if self.on_peer_linked(link, conn) => {}
            MASTER_LINK | LOG_LINK => self.on_master_linked(now, link, conn),
            _ => self.on_namesrv_linked(now, link, conn, addrs),
        }
        self.advance();
    }

    fn handle_link_failed(&mut self, now: Now, link: LinkId, reason: &str) {
        self.set_time(now);
        match link {
            _ if self.on_peer_link_failed(now, link, reason) => {}
            MASTER_LINK | LOG_LINK => self.on_master_link_failed(now, link, reason),
            _ => self.on_namesrv_link_failed(now, link, reason),
        }
        self.advance();
    }

    fn handle_timeout(&mut self, now: Now) {
        self.set_time(now);
        self.deferred.on_timeout();
        while let Some(pull) = self.parked.pulls.take_due(now.mono) {
            self.wake_pulls(now, alloc::vec![pull]);
        }
        while let Some(pop) = self.parked.pops.take_due(now.mono) {
            self.wake_pops(now, alloc::vec![pop]);
        }
        self.resume_repair_waiters(now);
        self.expire_forwarded(now);
        self.notify_paused_groups();
        if self.scan_at <= now.mono {
            self.scan_at = now.mono.plus_ms(SCAN_MS);
            self.expire_locks();
            self.expire_losses();
            self.expire_retention_grace();
            self.expire_paused_topics();
            self.observe_groups();
            self.log.dedup.expire(now.wall + -(self.config.dedup_window_ms as i64));
            drop(core::mem::take(&mut self.parked.dedup_loads));
            self.scan_lite_groups(now);
            self.scan_readers();
            self.scan_retry_topics();
            self.remove_consumed_queues(now);
            self.clients.quotas.expire(now.mono);
            self.clients.subjects.expire(now.mono, |group| self.tables.offsets.group_in_flight(group) > 0);
            self.clients.filters.evict_unused();
            self.statistics.sample(now.wall);
            let changed = self.clients.groups.expire(now.mono);
            self.notify_group_changes(changed);
            // The wall clock may have changed, so check the deferred messages again.
            self.deferred.request_rescan();
            self.release_readers_if_unready(now);
            self.start_sweep(now);
            self.log.refresh_high_usage(self.scan_at, &self.config);
            if self.has_holds() || !self.limits.backlogs.listed.is_empty() {
                self.log.keep_retention_active(now.mono, &self.config);
            }
            self.start_lane_scan(now);
            self.scrub_parts();
            // These checks read whole tables, so they do not run after every input.
            if cfg!(debug_assertions) {
                self.log.kept().assert_invariants();
                self.tables.catalog.assert_invariants();
            }
        }
        self.sweep(now);
        self.sweep_edges();
        self.finish_topic_waiters(now);
        self.expire_and_ping_slaves(now);
        self.drive_slave(now);
        self.tick_raft(now);
        self.advance();
        self.poll_register();
    }

    fn handle_stop(&mut self, now: Now) {
        self.set_time(now);
        self.flush_edges(true);
        self.flush_store_mark();
        // Transfer leadership first, so that the Raft group does not wait for an election timeout.
        if !self.transfer_leadership(now) {
            self.stop(now);
        }
        self.advance();
    }

    fn is_stopped(&self) -> bool {
        // A slave rebuilds its timer wheel if it becomes master. A Raft node may be unable to commit what its wheel depends
        // on, so it only finishes the write in progress.
        let timer = &self.deferred.timer;
        let is_timer_saved =
            if self.is_raft_node() { !timer.is_writing() } else { self.is_slave() || timer.is_flushed() };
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
        let can_deliver = self.has_timer_wheel();
        let delivery_deadline = self.deferred.deadline().filter(|_| can_deliver && !self.stopping);
        let deadlines = [
            Some(self.scan_at),
            self.expiry.deadline,
            self.retention.deadline,
            self.parked.pulls.next_deadline(),
            self.parked.pops.next_deadline(),
            self.clients.rebalances.deadline(),
            self.lite.next_deadline(),
            self.lanes.deadline(),
            self.edges.sweep_at,
            #[cfg(feature = "grpc")]
            self.deliveries.next_deadline(),
            self.log.deadline(),
            self.writer.deadline(self.stopping),
            self.deferred.timer.flush_deadline().filter(|_| can_deliver),
            delivery_deadline,
            self.register_deadline(),
            self.catalog.deadline(),
            self.forwarded_deadline(),
            self.slaves_deadline(),
            self.replication.semi_sync.deadline(),
            self.fetch_deadline(),
            self.raft_deadline(),
        ];
        earliest(&deadlines)
    }
}

impl<S: Store> Broker<S> {
    /// Passes a request to its handler.
    #[inline]
    pub(crate) fn route_request(&mut self, now: Now, call: Call, request: Request<'_>) -> Admission {
        if let Err(refusal) =
            self.check_slave_allows(&request).and_then(|()| self.check_group_topic_request(call, &request))
        {
            self.finish(call, Err(refusal));
            return Admission::Accepted;
        }
        let response = match request {
            Request::Send(send) => return self.send(now, call, &send),
            Request::SendBack { position, group, delay_level, max_reconsume_times, origin_topic, failure, .. } => {
                let request = SendBack {
                    call,
                    at: position,
                    group: group.into(),
                    authorized_topic: self.tables.access.is_authorization_enabled().then(|| origin_topic.into()),
                    level: delay_level,
                    max_retries: max_reconsume_times,
                    failure: self.expiry_on(call.conn, group).with(Cause::parse_report(failure)),
                };
                let result = self.send_back(now, request, false);
                return self.finish_put(call, result);
            }
            Request::SendReply(send) => return self.send_reply(now, call, &send),
            Request::Producer(request) => return self.handle_producer_request(now, call, &request),
            Request::Lane(request) => return self.handle_lane_request(now, call, request),
            Request::Pull(pull) => self.pull(now, call, &pull),
            Request::QueryMessage(query) => self.query(call, &query),
            Request::QueryOffset { group, queue, zero_if_none } => self.query_offset(call, group, queue, zero_if_none),
            Request::StartGroup { group, last, at } => self.start_group(call, group, last, at),
            Request::ClaimQueue { group, queue, claim } => self.claim_queue(call, group, queue, claim),
            Request::ReportFailure { group, queue, offset, delay_ms, failure } => {
                self.report_failure(call.conn, group, (queue, offset), (failure, delay_ms))
            }
            Request::UpdateOffset { group, queue, offset, last_read } => {
                self.update_offset(call, group, queue, offset, last_read)
            }
            Request::SearchOffset { queue, timestamp, boundary, lite } => {
                self.search_offset(call, queue, lite, timestamp, boundary)
            }
            Request::MaxOffset(queue) => self.max_offset(queue),
            Request::MinOffset(queue) => self.min_offset(call, queue),
            Request::EarliestStoreTime(queue) => self.earliest_time(call, queue),
            Request::ViewMessage { position } => self.view_message(call, position),
            Request::Heartbeat(heartbeat) => self.heartbeat(now, call, &heartbeat),
            Request::UnregisterClient { producer_group: None, consumer_group: None, .. }
                if self.edges.conns.contains_key(&call.conn) =>
            {
                self.confirm_edge(call.conn)
            }
            Request::UnregisterClient { producer_group, consumer_group, .. } => {
                self.unregister_client(call.conn, producer_group, consumer_group)
            }
            Request::ConsumerList { group } => self.consumer_list(call.conn, group),
            Request::UpdateTopic { config } => self.update_topic(now, call, config),
            Request::TopicConfigs => self.topic_configs(),
            #[cfg(not(target_family = "wasm"))]
            Request::ConfigPage { groups, from, max } => Ok(Some(self.config_page(groups, from, max))),
            Request::BrokerInfo => self.broker_info(now),
            Request::DeleteExpired => {
                self.end_retention_grace();
                self.log.delete_expired(now.mono);
                Ok(Some(Reply::Done))
            }
            Request::TopicStats { topic } => self.topic_stats(call, topic),
            Request::ConsumeStats { group, topic, topics } => self.consume_stats(call, group, topic, topics),
            #[cfg(not(target_family = "wasm"))]
            Request::Admin(Admin::ImportRecords { source, drain, records }) => {
                let result = self.import_records(now, call, (source, drain), records.0);
                return self.finish_put(call, result);
            }
            #[cfg(not(target_family = "wasm"))]
            Request::Admin(Admin::StartQueue { topic, queue_id, offset }) => {
                let result =
                    self.start_queue(now, call, skylark_core::wire::request::QueueRef { topic, queue_id }, offset);
                return self.finish_put(call, result);
            }
            Request::Admin(Admin::DeleteTopic { .. }) | Request::Group(Group::Delete { .. }) if self.is_slave() => {
                self.delete_on_replica(call, &request)
            }
            Request::Admin(request) => self.handle_admin_request(now, call, request),
            Request::Group(group) => self.handle_group_request(now, call, group),
            Request::Pop(pop) => self.handle_pop_request(now, call, pop),
            Request::Lite(request) => self.handle_lite_request(now, call, request),
            #[cfg(feature = "grpc")]
            Request::Delivery(request) => self.handle_delivery_request(now, call, request),
            Request::Bridge(request) => self.handle_bridge_request(call, request),
            Request::Catalog(request) => self.handle_catalog_request(call, request),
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
}
