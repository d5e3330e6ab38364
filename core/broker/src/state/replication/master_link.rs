//! A slave's view of its master: addresses, connections, the request in flight and the replication stream.
//!
//! A slave has two connections to its master: an ordinary client connection for requests, and a replication connection
//! for the log.

use super::synced_offsets::SyncedOffsets;
use crate::state::deferred::progress::DeliveryProgress;
use skylark_core::ids::{ConnId, LinkId, LogPos, RequestId};
use skylark_core::machine::LinkState;
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_store::Table;

/// Identifies the connection on which a slave sends requests to its master. Log data uses `LOG_LINK` instead.
pub const MASTER_LINK: LinkId = LinkId(u32::MAX);
/// Link id of a slave's replication connection to its master.
pub const LOG_LINK: LinkId = LinkId(u32::MAX - 1);

/// Delay before reconnecting, in ms.
pub const RETRY_MS: u64 = 1000;
/// Interval between checks for whether pending local writes have completed, in ms.
pub const WRITE_POLL_MS: u64 = 100;
/// Delay before retrying after an error that is unlikely to clear quickly, in ms.
pub const ERROR_BACKOFF_MS: u64 = 5000;
/// Timeout for a request to the master, in ms.
pub const REQUEST_TIMEOUT_MS: u64 = 3000;
/// Interval between rounds of table synchronization, in ms.
pub const SYNC_INTERVAL_MS: u64 = 3000;
/// Maximum interval between offset reports to the master, in ms. Apache: `haSendHeartbeatInterval`.
const HEARTBEAT_MS: u64 = 5000;
/// Time without data after which the master is considered dead, in ms. Apache: `haHousekeepingInterval`.
const IDLE_TIMEOUT_MS: u64 = 20_000;

/// The offset that a slave with an empty log reports in order to receive the whole log.
///
/// If a slave reports 0, an Apache master sends only its last segment. Reporting 1 makes the master send everything
/// except the first byte. The slave fills in that byte, which is always 0 because it is the high byte of a record's
/// length.
pub const EMPTY_LOG_REPORT: LogPos = LogPos(1);

/// The tables that a slave copies from its master. The last one holds the offsets of the emptied queues.
pub const SYNCED_TABLES: [Table; 8] = [
    Table::Topics,
    Table::SubscriptionGroups,
    Table::ConsumerOffsets,
    Table::DelayOffsets,
    Table::RequestModes,
    Table::TimerCheck,
    Table::Edges,
    Table::Replica,
];

/// The purpose of a request to the master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MasterQuery {
    /// Asks for the size of the master's CommitLog segments.
    SegmentSize,
    /// The master's record at this position. The slave compares it with its own record to detect diverged logs.
    Record(LogPos),
    /// The start and end of the master's log.
    LogRange,
    /// The master's metadata table, such as its topics or consumer offsets, at this index of [`SYNCED_TABLES`].
    Table(usize),
    /// The master's copy of a record that is corrupt locally.
    Repair(LogPos),
    /// The end position of the master's log, requested after the slave has fetched all metadata tables. The slave
    /// applies the tables once its own log reaches that position.
    LogEnd,
    /// The list or the bytes of the master's kept records.
    Parts,
}

/// State of log replication from the master.
#[derive(Debug)]
pub enum FetchState {
    /// Not replicating. Contains the time of the next attempt.
    Down(Instant),
    /// Checking for divergence by comparing the local record at this position with the master's. The record is either
    /// the last one in the local log or the first one of a segment.
    Comparing(LogPos),
    /// Requesting the start and end of the master's log. The value gives the reason:
    ///
    /// - `None`: the slave's log is empty, or matches the master's.
    /// - `Some((at, corrupt))`: the slave asked the master for the record at `at`, its own last record, and did not get
    ///   it. `corrupt` is `true` if the master's copy is corrupt.
    QueryingRange(Option<(LogPos, bool)>),
    /// Connecting to the master's replication port. Once connected, the slave reports this position as the end of its
    /// log.
    Dialing(LogPos),
    /// Connected and receiving the log.
    Up(LogStream),
}

/// The incoming stream of the master's log.
#[derive(Debug)]
pub struct LogStream {
    pub conn: ConnId,
    /// Log position of the next expected byte.
    pub next: LogPos,
    /// Received bytes that are not yet appended, because the record is incomplete or the log has no space.
    pub buffer: Vec<u8>,
    /// Whether the master has sent anything on this connection.
    pub has_received: bool,
    reported: LogPos,
    last_received_at: Instant,
    last_report_at: Instant,
}

impl LogStream {
    /// Creates the state for receiving the master's log from `at` on. `at` is the offset that the slave has just
    /// reported to the master.
    pub fn new(now: Instant, conn: ConnId, at: LogPos) -> Self {
        // A slave with an empty log reports offset 1 (`EMPTY_LOG_REPORT`) to get the whole log, because for 0 an Apache
        // master sends only its last segment. The master then omits the log's first byte. That byte is always 0, so
        // fill it in here.
        let buffer = if at == EMPTY_LOG_REPORT { Vec::from([0]) } else { Vec::new() };
        Self { conn, next: at, buffer, has_received: false, reported: at, last_received_at: now, last_report_at: now }
    }

    /// Resets the idle timeout after data or a heartbeat arrived.
    pub fn on_received(&mut self, now: Instant) {
        self.last_received_at = now;
    }

    /// Returns whether the master has sent nothing for [`IDLE_TIMEOUT_MS`].
    pub fn is_timed_out(&self, now: Instant) -> bool {
        self.last_received_at.plus_ms(IDLE_TIMEOUT_MS) <= now
    }

    /// Returns the offset that the slave must report to the master now, or `None` if no report is due. `acked` is the
    /// log position that the slave can acknowledge. A report is due if `acked` exceeds the last reported offset, or if
    /// the heartbeat interval has elapsed.
    pub fn poll_report(&mut self, now: Instant, acked: LogPos) -> Option<LogPos> {
        let due = acked > self.reported || self.last_report_at.plus_ms(HEARTBEAT_MS) <= now;
        if !due {
            return None;
        }
        self.reported = self.reported.max(acked);
        self.last_report_at = now;
        Some(self.reported)
    }

    /// Returns the time of the next heartbeat or of the idle timeout, whichever is earlier.
    pub fn deadline(&self) -> Instant {
        self.last_received_at.plus_ms(IDLE_TIMEOUT_MS).min(self.last_report_at.plus_ms(HEARTBEAT_MS))
    }
}

/// A request to the master that is waiting for its response.
#[derive(Clone, Copy, Debug)]
pub struct PendingQuery {
    pub request_id: RequestId,
    pub query: MasterQuery,
    pub deadline: Instant,
}

/// A slave's connection and synchronization state for its master.
#[derive(Debug)]
pub struct MasterLink {
    /// The master's client address and replication address, once known.
    pub addresses: Option<(String, String)>,
    /// State of the request connection.
    pub state: LinkState,
    /// The request that the slave has sent to the master, while it waits for the response.
    pub pending: Option<PendingQuery>,
    /// State of log replication.
    pub fetch: FetchState,
    /// The start of the master's log at the last table synchronization, or 0 before the first one.
    pub log_start: LogPos,
    /// The value of `log_start` when the local log last caught up with the master's. The local log has the delivery or the
    /// copy of each deferred message below it, unless the master has lost that message.
    pub released_end: LogPos,
    /// Whether the master sent data that does not continue the local log.
    pub diverged: bool,
    /// Whether the master's log ends before the local log.
    pub is_shorter: bool,
    /// Whether the master has lost or replaced the last local record.
    pub lacks_last: bool,
    /// Whether this slave has reported the records that it is about to remove.
    pub is_loss_reported: bool,
    /// The position of the last record that this slave read from its own storage to compare with the master's copy.
    pub loaded_record: Option<LogPos>,
    /// The last replication error, kept so that a repeated error is reported only once.
    pub last_error: String,
    /// The tables fetched from the master in the current round of table synchronization.
    pub tables: Vec<(Table, Vec<u8>)>,
    /// The slave applies the fetched `tables` only after its own log has reached this position.
    pub tables_valid_at: Option<LogPos>,
    /// The deliveries of deferred messages that this slave has received since the current round of table synchronization
    /// began. The fetched tables may not include them.
    pub recent_deliveries: DeliveryProgress,
    /// The position at which this slave's log ended when it requested the master's topic table for the metadata
    /// synchronization in progress.
    pub sync_start_pos: LogPos,
    /// The value of `sync_start_pos` in the last completed table synchronization: where the local log ended when the
    /// slave requested the master's topic table. For every message below this position, the slave has received the
    /// topic's configuration, or the topic has been deleted.
    pub synced_pos: LogPos,
    /// The topics that were only in the log at the last synchronization, with their queue counts.
    pub unlisted: Vec<(String, i32)>,
    /// The time at which this broker next fetches the master's metadata tables, such as topics and consumer offsets.
    pub next_sync_at: Instant,
    /// Whether `recover_unsynced_topics` must run. Set when the slave loses its request connection to the master. That
    /// function creates topics that have messages in the slave's log but whose configuration never arrived from the
    /// master.
    pub needs_topic_scan: bool,
    pub offsets: SyncedOffsets,
    /// Whether the master answers requests for kept records, once this connection has shown that.
    pub serves_parts: Option<bool>,
    /// Whether the master's settings show that it authenticates its slaves. Any other master would misread a handshake.
    pub accepts_handshake: bool,
    /// Whether the slave resets its log once it has the master's kept records.
    pub awaits_parts: bool,
    /// Whether the slave has applied the offsets of the master's emptied queues since it opened its log.
    pub has_empty_queues: bool,
}

impl MasterLink {
    /// Creates a disconnected link to a master whose address is not yet known.
    pub fn new(now: Instant) -> Self {
        Self {
            addresses: None,
            state: LinkState::Down(now),
            pending: None,
            fetch: FetchState::Down(now),
            log_start: LogPos(0),
            released_end: LogPos(0),
            diverged: false,
            is_shorter: false,
            lacks_last: false,
            is_loss_reported: false,
            loaded_record: None,
            last_error: String::new(),
            tables: Vec::new(),
            tables_valid_at: None,
            recent_deliveries: DeliveryProgress::default(),
            sync_start_pos: LogPos(0),
            synced_pos: LogPos(0),
            unlisted: Vec::new(),
            next_sync_at: now,
            needs_topic_scan: false,
            offsets: SyncedOffsets::default(),
            serves_parts: None,
            accepts_handshake: false,
            awaits_parts: false,
            has_empty_queues: false,
        }
    }

    /// Returns the log stream if `conn` is the replication connection.
    pub fn stream(&mut self, conn: ConnId) -> Option<&mut LogStream> {
        match &mut self.fetch {
            FetchState::Up(stream) if stream.conn == conn => Some(stream),
            _ => None,
        }
    }

    /// Returns the master's replication address while the log is being replicated, and an empty string otherwise.
    pub fn source_address(&self) -> &str {
        match (&self.fetch, &self.addresses) {
            (FetchState::Up(_), Some((_, address))) => address,
            _ => "",
        }
    }

    /// Resets the connection for requests to the master, and abandons any metadata synchronization in progress. Returns
    /// the connection to close, if any.
    pub fn disconnect(&mut self, now: Instant) -> Option<ConnId> {
        self.pending = None;
        self.tables_valid_at = None;
        self.needs_topic_scan = true;
        self.tables.clear();
        self.serves_parts = None;
        match core::mem::replace(&mut self.state, LinkState::Down(now.plus_ms(RETRY_MS))) {
            LinkState::Up(conn) => Some(conn),
            _ => None,
        }
    }

    /// Stops log replication for `ms` milliseconds. Returns the connection to close, if any.
    pub fn pause_fetch(&mut self, now: Instant, ms: u64) -> Option<ConnId> {
        match core::mem::replace(&mut self.fetch, FetchState::Down(now.plus_ms(ms))) {
            FetchState::Up(stream) => Some(stream.conn),
            _ => None,
        }
    }

    /// Returns the next deadline of the connections to the master: a reconnect, a timeout, a heartbeat or a metadata
    /// sync.
    pub fn deadline(&self) -> Option<Instant> {
        let request = match self.state {
            LinkState::Down(at) => Some(at),
            LinkState::Dialing => None,
            LinkState::Up(_) => match (&self.pending, &self.fetch) {
                (Some(pending), _) => Some(pending.deadline),
                (None, FetchState::Down(at)) => Some(*at),
                (None, FetchState::Up(_)) if self.tables_valid_at.is_none() => Some(self.next_sync_at),
                _ => None,
            },
        };
        let fetch = if let FetchState::Up(stream) = &self.fetch { Some(stream.deadline()) } else { None };
        request.into_iter().chain(fetch).min()
    }
}
