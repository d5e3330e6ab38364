//! The slave's side of master-slave replication: fetches the master's log.
//!
//! The slave learns the master's address from a NameServer, checks that the two logs have not diverged, and then starts
//! replicating. It sends only requests that an Apache master also supports.
//!
//! Related modules: `master_link` holds the connection state, `divergence` compares the logs, and `sync_tables` applies
//! the master's metadata, such as topics and consumer offsets.

use super::sync_tables::log_range;
use crate::state::deferred::progress::DeliveryProgress;
use crate::state::log::{AppendError, ReplicaAppendError};
use crate::state::replication::master_link::{
    ERROR_BACKOFF_MS, FetchState, LOG_LINK, LogStream, MASTER_LINK, MasterLink, MasterQuery, PendingQuery,
    REQUEST_TIMEOUT_MS, RETRY_MS, SYNCED_TABLES, WRITE_POLL_MS,
};
use crate::{Broker, HandlerResult};
use skylark_core::ids::{Call, ConnId, LinkId, LogPos, RequestId};
use skylark_core::machine::{Admission, LinkState};
use skylark_core::output::{Output, Resync, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::codes::Code;
use skylark_core::wire::ha::encode_slave_offset;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::{Admin, BridgeRequest, Group, Lite, Pop, Request};
use skylark_core::wire::response::Response;
use skylark_store::{Store, Table};

/// The padding that a slave receives instead of asking for the next segment, in bytes.
const MAX_SENT_PADDING: u64 = 16 << 20;
/// The error for a refused replication connection. The protocol does not carry the master's reason.
pub(super) const STREAM_REFUSED: &str = "the master closed the replication connection before sending data; if the master is running, check that this broker is listed in its haSlaves, and see the master's log";

impl<S: Store> Broker<S> {
    /// Refuses requests that only a master may handle: those that change any state other than consumer offsets.
    pub(crate) fn check_slave_allows(&self, request: &Request<'_>) -> Result<(), Refusal> {
        if let Some(reason) = self.exclusion()
            && match request {
                Request::Pull(_) | Request::Pop(_) | Request::Lite(Lite::Receive { .. }) => true,
                #[cfg(feature = "grpc")]
                Request::Delivery(_) => true,
                _ => false,
            }
        {
            return Err(Refusal::new(Code::SERVICE_NOT_AVAILABLE, reason));
        }
        let is_write = match request {
            Request::UpdateTopic { .. } => true,
            #[cfg(feature = "grpc")]
            Request::Delivery(_) => true,
            Request::Admin(admin) => {
                matches!(admin, Admin::UpdateTopics { .. } | Admin::ResetOffset { .. } | Admin::CloneOffsets { .. })
            }
            Request::Group(group) => {
                matches!(
                    group,
                    Group::Update { .. } | Group::UpdateList { .. } | Group::Skip { .. } | Group::Unsubscribe { .. }
                ) || matches!(group, Group::Forbidden { readable: Some(_), .. }) && self.is_raft_node()
            }
            Request::Lite(lite) => {
                matches!(lite, Lite::Receive { .. } | Lite::Subscribe { .. } | Lite::Dispatch { .. })
            }
            Request::Pop(pop) => {
                !matches!(pop, Pop::Peek { .. } | Pop::PollingInfo { .. } | Pop::Assignment { .. } | Pop::Modes)
            }
            _ => false,
        };
        if is_write && self.is_slave() {
            let reason = "this broker is a read-only slave; send the request to its master";
            return Err(Refusal::new(Code::SYSTEM_ERROR, reason));
        }
        Ok(())
    }

    /// Handles the deletion of a topic or group, which Apache's tools send to every replica. A follower forwards it to its
    /// leader. A slave only acknowledges it, and copies the result from its master.
    #[cfg_attr(not(feature = "raft"), expect(unused_variables))]
    pub(crate) fn delete_on_replica(&mut self, call: Call, request: &Request<'_>) -> HandlerResult<S::LogSlice> {
        #[cfg(feature = "raft")]
        if self.is_raft_node() {
            return self.replicate_request(call, request);
        }
        if self.replication.master.as_ref().is_some_and(|master| matches!(master.state, LinkState::Up(_))) {
            return Ok(Some(Reply::Done));
        }
        let reason = "this slave has no connection to its master, which must make the deletion; start the master";
        Err(Refusal::new(Code::SYSTEM_ERROR, reason))
    }

    /// Advances a slave's replication: appends buffered data, dials the master, or sends the next request.
    pub(crate) fn drive_slave(&mut self, now: Now) {
        if self.stopping || self.log.has_failed() {
            return;
        }
        self.resume_fetch(now);
        let Some(master) = &mut self.replication.master else { return };
        if master.pending.is_some_and(|pending| pending.deadline <= now.mono) {
            let conn = master.disconnect(now.mono);
            self.out.extend(conn.map(|conn| Output::Close { conn }));
        }
        let Some(master) = &mut self.replication.master else { return };
        match (master.state, &master.addresses) {
            (LinkState::Down(at), Some((address, _))) if at <= now.mono => {
                master.state = LinkState::Dialing;
                self.out.push_back(Output::Dial { link: MASTER_LINK, address: address.clone() });
            }
            (LinkState::Down(at), None) if at <= now.mono => {
                master.state = LinkState::Down(now.mono.plus_ms(2 * RETRY_MS));
                // Register again now, because a NameServer's registration response includes the master's address once a
                // master exists.
                self.links.namesrvs.iter_mut().for_each(|namesrv| namesrv.register_at = now.mono);
            }
            (LinkState::Up(conn), _) if master.pending.is_none() => self.query_master(now, conn),
            _ => {}
        }
    }

    /// Sends the slave's next request to the master, such as a query for the master's segment size or log range. The
    /// slave's `FetchState` determines which request is needed, if any.
    fn query_master(&mut self, now: Now, conn: ConnId) {
        let corrupt = self.next_repair_target(now);
        let Some(master) = &mut self.replication.master else { return };
        let mut body = alloc::vec::Vec::new();
        let query = match master.fetch {
            _ if master.serves_parts.is_none() => {
                body = skylark_store::kept::transfer::Transfer::List { digest: self.log.kept().digest() }.encode();
                MasterQuery::Parts
            }
            // Wait for pending log writes to finish. Until then, the slave cannot compare its records with the
            // master's.
            FetchState::Down(at) if at <= now.mono && self.log.visible() < self.log.end() => {
                master.fetch = FetchState::Down(now.mono.plus_ms(WRITE_POLL_MS));
                return;
            }
            FetchState::Down(at) if at <= now.mono => MasterQuery::SegmentSize,
            FetchState::QueryingRange(_) => MasterQuery::LogRange,
            FetchState::Comparing(at) => match self.log.record_at(at) {
                // The local record is not in memory, so read it from storage. Try only once: if no record starts at
                // this position, another read will not help.
                Err(missing) if master.loaded_record != Some(at) || self.parked.loads.is_loading(&missing) => {
                    master.loaded_record = Some(at);
                    return self.load(missing);
                }
                _ => MasterQuery::Record(at),
            },
            FetchState::Up(_) if master.tables_valid_at.is_some_and(|at| at <= self.log.visible()) => {
                return self.apply_master_tables(now);
            }
            FetchState::Up(_) if corrupt.is_some() => MasterQuery::Repair(corrupt.unwrap_or_default()),
            FetchState::Up(_) if master.next_sync_at <= now.mono && master.tables_valid_at.is_none() => {
                let needs_empty_queues =
                    cfg!(feature = "raft") && !master.has_empty_queues && master.serves_parts == Some(true);
                match master.tables.len() {
                    fetched if fetched < SYNCED_TABLES.len() - usize::from(!needs_empty_queues) => {
                        MasterQuery::Table(fetched)
                    }
                    _ => MasterQuery::LogEnd,
                }
            }
            _ if master.serves_parts == Some(true)
                && (master.awaits_parts || matches!(master.fetch, FetchState::Up(_))) =>
            {
                let Some(request) = self.poll_master_parts() else { return };
                body = request;
                MasterQuery::Parts
            }
            _ => return,
        };
        let request = match query {
            MasterQuery::Parts => {
                Request::Admin(Admin::KeptParts { request: skylark_core::wire::request::Body(&body) })
            }
            MasterQuery::SegmentSize => Request::Admin(Admin::Config),
            MasterQuery::Record(at) | MasterQuery::Repair(at) => Request::ViewMessage { position: at.0 as i64 },
            MasterQuery::LogRange | MasterQuery::LogEnd => Request::BrokerInfo,
            MasterQuery::Table(at) => match SYNCED_TABLES[at] {
                Table::SubscriptionGroups => Request::Group(Group::Configs),
                Table::ConsumerOffsets => Request::Admin(Admin::AllOffsets),
                Table::DelayOffsets => Request::Admin(Admin::DelayOffsets),
                Table::RequestModes => Request::Pop(Pop::Modes),
                Table::Edges => Request::Bridge(BridgeRequest::ListEdges {
                    name: None,
                    known_version: Some(self.tables.edges.version),
                }),
                Table::TimerCheck => Request::Admin(Admin::TimerCheckPoint),
                #[cfg(feature = "raft")]
                Table::Replica => {
                    body = skylark_store::kept::transfer::Transfer::EmptyQueues.encode();
                    Request::Admin(Admin::KeptParts { request: skylark_core::wire::request::Body(&body) })
                }
                _ => Request::TopicConfigs,
            },
        };
        let request_id = self.send_request(conn, &request);
        let end = self.log.end();
        if let Some(master) = &mut self.replication.master {
            if query == MasterQuery::Table(0) {
                master.sync_start_pos = end;
                master.recent_deliveries = DeliveryProgress::default();
            }
            master.pending = Some(PendingQuery { request_id, query, deadline: now.mono.plus_ms(REQUEST_TIMEOUT_MS) });
        }
    }

    /// Handles a response from the master. Returns `false` if `conn` is not the master connection.
    pub(crate) fn on_master_response(
        &mut self,
        now: Now,
        conn: ConnId,
        request_id: RequestId,
        response: &Response<'_>,
    ) -> bool {
        let Some(master) = self.replication.master.as_mut() else { return false };
        if master.state != LinkState::Up(conn) {
            return false;
        }
        let Some(PendingQuery { query, .. }) = master.pending.take_if(|pending| pending.request_id == request_id)
        else {
            return true;
        };
        // Only a Skylark master has edges, so any refusal of that request is harmless.
        if response.code == Code::NO_PERMISSION
            && matches!(query, MasterQuery::Table(at) if SYNCED_TABLES[at] != Table::Edges)
        {
            // Applying nothing would count as a successful synchronization, so abandon this round instead.
            master.tables.clear();
            master.next_sync_at = now.mono.plus_ms(ERROR_BACKOFF_MS);
            let reason = "the master denied access to its metadata; set innerClientAuthenticationCredentials to the \
                          credentials of a super user";
            self.report_replication_error(reason.into(), false);
            return true;
        }
        match query {
            MasterQuery::Parts => self.on_master_parts(response),
            MasterQuery::SegmentSize => self.compare_segment_size(now, response),
            MasterQuery::Record(at) => self.compare_records(now, at, response),
            MasterQuery::Repair(at) => {
                if !response.is_success() || !self.repair_record(at, response.body) {
                    self.abandon_repair(at);
                }
            }
            MasterQuery::LogRange => self.compare_log_range(now, response),
            MasterQuery::Table(at) => {
                // An Apache master refuses requests for tables that it lacks. Store an empty body for such a table,
                // which leaves the local table unchanged.
                let body = if response.is_success() { response.body.into() } else { alloc::vec::Vec::new() };
                master.tables.push((SYNCED_TABLES[at], body));
                if SYNCED_TABLES[at] == Table::ConsumerOffsets {
                    self.forward_offset_commits(conn, response.body);
                }
            }
            MasterQuery::LogEnd => {
                {
                    self.replication.mirror.is_stale |= master.serves_parts == Some(true);
                }
                let log = log_range(response);
                master.log_start = log.as_ref().map_or(master.log_start, |log| log.start);
                master.tables_valid_at = log.map(|log| log.end);
                if master.tables_valid_at.is_none() {
                    master.tables.clear();
                    master.next_sync_at = now.mono.plus_ms(ERROR_BACKOFF_MS);
                }
            }
        }
        self.drive_slave(now);
        true
    }

    /// Returns whether this broker is a slave that must authenticate on its master's replication port.
    #[must_use]
    pub fn authenticates_to_master(&self) -> bool {
        self.config.auth.inner.is_some() && self.replication.master.as_ref().is_some_and(|it| it.accepts_handshake)
    }

    /// Connects to the master's replication port. Once connected, the slave reports `end` as its log end.
    pub(crate) fn dial_replication(&mut self, end: LogPos) {
        let Some(master) = &mut self.replication.master else { return };
        let Some((_, address)) = &master.addresses else { return };
        self.out.push_back(Output::DialReplication { link: LOG_LINK, address: address.clone() });
        master.fetch = FetchState::Dialing(end);
    }

    pub(crate) fn fail_replication(&mut self, now: Now, reason: String) {
        self.fail_replication_with(now, reason, false);
    }

    /// Pauses replication after an error, and reports the error unless it repeats the previous one. `needs_operator`
    /// marks errors that a retry will not fix.
    pub(crate) fn fail_replication_with(&mut self, now: Now, reason: String, needs_operator: bool) {
        self.report_replication_error(reason, needs_operator);
        self.pause_fetch(now, ERROR_BACKOFF_MS);
    }

    /// Reports a replication error to the operator, unless it repeats the previous one.
    fn report_replication_error(&mut self, reason: String, needs_operator: bool) {
        if let Some(master) = self.replication.master.as_mut().filter(|master| master.last_error != reason) {
            master.last_error.clone_from(&reason);
            self.out.push_back(Output::Event(ServerEvent::ReplicationFailed { reason, needs_operator }));
        }
    }

    /// Closes the replication connection and waits `ms` milliseconds before the next attempt.
    pub(crate) fn pause_fetch(&mut self, now: Now, ms: u64) {
        let conn = self.replication.master.as_mut().and_then(|master| master.pause_fetch(now.mono, ms));
        self.out.extend(conn.map(|conn| Output::Close { conn }));
    }

    /// Takes the master's addresses from a NameServer's registration response, and reconnects if they changed.
    pub(crate) fn set_master_address(&mut self, now: Now, response: &Response<'_>) {
        let Some(master) = self.replication.master.as_mut() else { return };
        let field = |name| response.field(name).filter(|text| !text.is_empty()).map(String::from);
        let addresses = field("masterAddr").zip(field("haServerAddr"));
        if addresses.is_none() || addresses == master.addresses {
            return;
        }
        master.addresses = addresses;
        let conn = master.disconnect(now.mono);
        master.state = LinkState::Down(now.mono);
        self.out.extend(conn.map(|conn| Output::Close { conn }));
        self.pause_fetch(now, 0);
        self.drive_slave(now);
    }

    /// Handles a newly established request or replication connection to the master.
    pub(crate) fn on_master_linked(&mut self, now: Now, link: LinkId, conn: ConnId) {
        let Some(master) = &mut self.replication.master else { return };
        if link == MASTER_LINK {
            master.state = LinkState::Up(conn);
            self.log.retry_lost_records();
        } else if let FetchState::Dialing(from) = master.fetch {
            master.fetch = FetchState::Up(LogStream::new(now.mono, conn, from));
            self.out.push_back(Output::SendFrame { conn, frame: encode_slave_offset(from) });
        }
        self.drive_slave(now);
    }

    /// Handles a failed attempt to connect to the master.
    pub(crate) fn on_master_link_failed(&mut self, now: Now, link: LinkId, reason: &str) {
        let Some(master) = &mut self.replication.master else { return };
        let address = master.addresses.as_ref().map_or_else(String::new, |(address, ha_address)| {
            if link == MASTER_LINK { address.clone() } else { ha_address.clone() }
        });
        if link == MASTER_LINK {
            master.disconnect(now.mono);
            // The master may have changed, so query the NameServers now.
            self.links.namesrvs.iter_mut().for_each(|namesrv| namesrv.register_at = now.mono);
        }
        let hint = if link == LOG_LINK { "; check that this broker is listed in the master's haSlaves" } else { "" };
        self.fail_replication(now, format!("cannot connect to the master at {address}: {reason}{hint}"));
    }

    /// Handles a closed connection. Does nothing unless it was a connection to the master.
    pub(crate) fn on_master_closed(&mut self, now: Now, conn: ConnId) {
        let Some(master) = self.replication.master.as_mut() else { return };
        if let Some(stream) = master.stream(conn) {
            if !stream.has_received {
                return self.fail_replication(now, STREAM_REFUSED.into());
            }
            master.pause_fetch(now.mono, RETRY_MS);
        } else if master.state == LinkState::Up(conn) {
            master.disconnect(now.mono);
        }
    }

    /// Handles a chunk of the master's log that starts at position `at`.
    pub(crate) fn on_master_data(&mut self, now: Now, conn: ConnId, at: i64, bytes: &[u8]) -> Admission {
        if !self.append_buffered(now) {
            return Admission::WouldBlock;
        }
        let segment = self.log.segment_size();
        let end = self.log.end();
        let is_empty = self.log.start() == self.log.end();
        let Some(stream) = self.replication.master.as_mut().and_then(|master| master.stream(conn)) else {
            return Admission::Accepted;
        };
        stream.on_received(now.mono);
        let at = LogPos(at.max(0) as u64);
        let skips_padding = at == end && end > stream.next;
        if at != stream.next && !skips_padding {
            // If the local log is empty, reset it to start where the master's log starts.
            if is_empty && at.0.is_multiple_of(segment) {
                self.reopen_store(now, Resync::ResetTo(at));
            } else {
                let reason =
                    format!("the master sent log data at offset {}, but offset {} was expected", at.0, stream.next.0);
                self.fail_replication(now, reason);
            }
            return Admission::Accepted;
        }
        stream.next = at.plus(bytes.len() as u64);
        stream.buffer.extend_from_slice(bytes);
        let is_first = !core::mem::replace(&mut stream.has_received, true);
        if is_first && let Some(master) = &mut self.replication.master {
            master.last_error.clear();
            let ha_address = master.addresses.as_ref().map_or_else(String::new, |(_, address)| address.clone());
            self.out.push_back(Output::Event(ServerEvent::ReplicationStarted { master: ha_address, from: at }));
        }
        self.append_buffered(now);
        Admission::Accepted
    }

    /// Appends the complete records in the receive buffer to the log. Returns `false` if the log has no space for them
    /// yet.
    fn append_buffered(&mut self, now: Now) -> bool {
        loop {
            let end = self.log.end();
            let Some(master) = &mut self.replication.master else { return true };
            let FetchState::Up(stream) = &mut master.fetch else { return true };
            // Drop bytes that are already appended, and the padding after a segment's last record.
            let start = stream.next.0 - stream.buffer.len() as u64;
            let appended = end.0.saturating_sub(start).min(stream.buffer.len() as u64);
            stream.buffer.drain(..appended as usize);
            if stream.buffer.is_empty() {
                return true;
            }
            match self.log.append_replicated(&self.config, &stream.buffer) {
                Ok(new_end) if new_end == end => return true,
                Ok(_) => {}
                Err(_) if self.log.end() > end => {}
                Err(ReplicaAppendError::Append(AppendError::TooLong(_)) | ReplicaAppendError::Diverged) => {
                    // The master's data is not a valid continuation of the local log, so the logs have diverged. The
                    // record comparison before replication started did not detect this.
                    master.diverged = true;
                    let reason = format!(
                        "cannot append the master's data to this slave's log at offset {}: the two logs have diverged",
                        end.0
                    );
                    self.fail_replication(now, reason);
                    return true;
                }
                Err(ReplicaAppendError::Append(_)) => return false,
            }
        }
    }

    /// Appends buffered data and reports the slave's offset to the master. Called after a write, a flush or a timeout.
    pub(crate) fn resume_fetch(&mut self, now: Now) {
        if self.replication.master.is_none() {
            return;
        }
        let has_capacity = self.append_buffered(now);
        let end = self.log.end();
        let visible = self.log.visible();
        if end == visible
            && self.replication.master.as_mut().is_some_and(|master| core::mem::take(&mut master.needs_topic_scan))
        {
            self.recover_unsynced_topics(now);
        }
        let Some(FetchState::Up(stream)) = self.replication.master.as_mut().map(|master| &mut master.fetch) else {
            return;
        };
        if stream.is_timed_out(now.mono) {
            let reason = "the master's heartbeat timed out".to_string();
            return self.fail_replication(now, reason);
        }
        // Choose the offset to report to the master. If all appended records are visible to consumers, report every
        // byte received. That may include a buffered partial record, which is safe because the master acks only whole
        // records. Otherwise, report only up to the last visible record. Do the same if the log is out of space,
        // because the buffer may then hold whole records that are not stored.
        let acked = match () {
            // The master then skips the rest of the padding. An earlier release would refuse that, but pads less.
            () if visible > stream.next.plus(MAX_SENT_PADDING) => visible,
            () if has_capacity && visible == end => stream.next,
            () => visible.min(stream.next),
        };
        let conn = stream.conn;
        let offset = stream.poll_report(now.mono, acked);
        self.out.extend(offset.map(|end| Output::SendFrame { conn, frame: encode_slave_offset(end) }));
    }

    pub(crate) fn fetch_deadline(&self) -> Option<Instant> {
        let is_active = !self.stopping && !self.log.has_failed();
        self.replication.master.as_ref().filter(|_| is_active).and_then(MasterLink::deadline)
    }
}
