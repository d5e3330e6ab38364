//! A master's view of its slaves: their acknowledged offsets and flow control.
//!
//! Invariants:
//! - The data in flight to a slave is limited, so a slow slave does not exhaust the master's memory (SEC-10).
//! - A slave can acknowledge only data that was sent to it, and the padding that follows (DEL-8).

use core::net::{IpAddr, SocketAddr};

use skylark_core::ids::{ConnId, LogPos};
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::ha::TRANSFER_BYTES;

/// Maximum unacknowledged bytes in flight to one slave. One round trip must carry a message of the default maximum size.
const WINDOW: u64 = 4 << 20;
/// Maximum interval between frames to a slave, in ms. Apache: `haSendHeartbeatInterval`.
const HEARTBEAT_MS: u64 = 5000;
/// Time without a report after which a slave is disconnected, in ms. Apache: `haHousekeepingInterval`.
const IDLE_TIMEOUT_MS: u64 = 20_000;
/// Time that a small chunk waits for more data before it is sent to a slave, in ms. The wait applies only while no
/// producer is waiting for replication.
const LINGER_MS: u64 = 10;
/// Maximum number of disconnected slaves that a master remembers.
const MAX_DEPARTED: usize = 16;

/// Replication state of one connected slave.
#[derive(Debug)]
pub struct Slave {
    /// The slave's remote address.
    pub peer: SocketAddr,
    /// Log position below which the slave has acknowledged all data.
    pub acked_offset: LogPos,
    /// Log position of the next byte to send.
    pub next: LogPos,
    /// The position of the log data that the master is reading from storage and verifying, in order to send it to this
    /// slave.
    pub loading: Option<LogPos>,
    /// Whether the slave can copy kept records.
    pub copies_parts: bool,
    pub last_received_at: Instant,
    connected_at: Instant,
    last_sent_at: Instant,
    linger_deadline: Option<Instant>,
}

impl Slave {
    /// Creates the state for a slave whose log ends at `at`.
    pub fn new(now: Instant, peer: SocketAddr, at: LogPos) -> Self {
        Self {
            peer,
            acked_offset: at,
            next: at,
            loading: None,
            copies_parts: false,
            last_received_at: now,
            connected_at: now,
            last_sent_at: now,
            linger_deadline: None,
        }
    }

    /// Records the slave's offset report. Returns `false` if the offset is negative or beyond the data sent.
    pub fn on_report(&mut self, now: Instant, at: i64) -> bool {
        self.last_received_at = now;
        let at = u64::try_from(at).map(LogPos).ok().filter(|at| *at <= self.next);
        self.acked_offset = self.acked_offset.max(at.unwrap_or_default());
        at.is_some()
    }

    /// Returns the length of the next chunk to send, or `None` if nothing should be sent now. `is_urgent` means that a
    /// producer is waiting for replication, so a small chunk is sent without waiting for more data.
    pub fn next_chunk_len(&mut self, now: Instant, end: LogPos, segment: u64, is_urgent: bool) -> Option<usize> {
        let remaining = end.0.saturating_sub(self.next.0);
        if remaining == 0 || self.loading.is_some() || self.next.0 - self.acked_offset.0 >= WINDOW {
            self.linger_deadline = None;
            return None;
        }
        if !is_urgent
            && remaining < TRANSFER_BYTES as u64
            && *self.linger_deadline.get_or_insert(now.plus_ms(LINGER_MS)) > now
        {
            return None;
        }
        self.linger_deadline = None;
        Some(remaining.min(TRANSFER_BYTES as u64).min(segment - self.next.0 % segment) as usize)
    }

    /// Records that `len` bytes were sent. A heartbeat has length 0.
    pub fn on_sent(&mut self, now: Instant, len: usize) {
        self.next = self.next.plus(len as u64);
        self.last_sent_at = now;
    }
}

/// The connected slaves, by connection.
#[derive(Debug, Default)]
pub struct Slaves {
    by_conn: OrdMap<ConnId, Slave>,
    /// The request connections on which a slave has asked for kept records.
    parts_conns: Vec<ConnId>,
    /// The slaves that have disconnected, oldest first. A slave reconnects from another port, so it is recognized by its IP
    /// address.
    departed: Vec<Slave>,
    /// Address and reason of the last refused slave, kept so that a repeated refusal is reported only once.
    pub last_refusal: Option<(IpAddr, String)>,
}

impl Slaves {
    pub fn is_empty(&self) -> bool {
        self.by_conn.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (ConnId, &Slave)> {
        self.by_conn.iter().map(|(conn, slave)| (*conn, slave))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (ConnId, &mut Slave)> {
        self.by_conn.iter_mut().map(|(conn, slave)| (*conn, slave))
    }

    pub fn get_mut(&mut self, conn: ConnId) -> Option<&mut Slave> {
        self.by_conn.get_mut(&conn)
    }

    pub fn on_parts_requested(&mut self, conn: ConnId) {
        if !self.parts_conns.contains(&conn) {
            self.parts_conns.push(conn);
        }
        self.identify_slaves();
    }

    /// A slave's two connections can have different addresses, so only their numbers show that all slaves copy parts.
    fn identify_slaves(&mut self) {
        if self.parts_conns.len() >= self.by_conn.len() {
            self.by_conn.values_mut().for_each(|slave| slave.copies_parts = true);
        }
    }

    pub fn insert(&mut self, conn: ConnId, mut slave: Slave) {
        // The slave's previous connection may not have timed out yet.
        slave.copies_parts = self.by_conn.values().any(|old| old.copies_parts && old.peer.ip() == slave.peer.ip());
        if let Some(at) = self.departed.iter().rposition(|old| old.peer.ip() == slave.peer.ip()) {
            self.departed.remove(at);
        }
        self.by_conn.insert(conn, slave);
        self.identify_slaves();
    }

    /// Removes the slave on `conn` and returns its address. Returns `None` if there is no such slave, or if it has given up
    /// this connection and opened another.
    pub fn remove(&mut self, now: Instant, conn: ConnId) -> Option<SocketAddr> {
        self.parts_conns.retain(|other| *other != conn);
        let slave = self.by_conn.remove(&conn)?;
        let is_successor = |new: &Slave| new.peer.ip() == slave.peer.ip() && new.connected_at > slave.last_received_at;
        if now.ms_since(slave.last_received_at) > 2 * HEARTBEAT_MS && self.by_conn.values().any(is_successor) {
            return None;
        }
        if self.departed.len() == MAX_DEPARTED {
            self.departed.remove(0);
        }
        let peer = slave.peer;
        self.departed.push(slave);
        Some(peer)
    }

    pub fn departed(&self) -> &[Slave] {
        &self.departed
    }

    /// Returns the highest position that at least `count` slaves have acknowledged. Returns `None` if `count` is 0 or
    /// exceeds the number of slaves.
    pub fn replicated_offset(&self, count: usize) -> Option<LogPos> {
        let mut offsets: Vec<LogPos> = self.by_conn.values().map(|slave| slave.acked_offset).collect();
        skylark_core::sorted::sort_by(&mut offsets, |a, b| b.cmp(a));
        offsets.get(count.checked_sub(1)?).copied()
    }

    /// Returns the number of slaves that lag `end` by less than `gap` bytes.
    pub fn in_sync_count(&self, end: LogPos, gap: u64) -> usize {
        self.by_conn.values().filter(|slave| end.0.saturating_sub(slave.acked_offset.0) < gap).count()
    }

    /// Returns the connection of a slave whose idle timeout has expired, if any.
    pub fn next_timed_out(&self, now: Instant) -> Option<ConnId> {
        self.by_conn
            .iter()
            .find(|(_, slave)| slave.last_received_at.plus_ms(IDLE_TIMEOUT_MS) <= now)
            .map(|(conn, _)| *conn)
    }

    /// Returns the slaves that are due for a heartbeat.
    pub fn needing_heartbeat(&mut self, now: Instant) -> impl Iterator<Item = (ConnId, &mut Slave)> {
        self.iter_mut().filter(move |(_, slave)| slave.last_sent_at.plus_ms(HEARTBEAT_MS) <= now)
    }

    /// Returns the earliest heartbeat, idle timeout or batching deadline of any slave.
    pub fn deadline(&self) -> Option<Instant> {
        let deadline_of = |slave: &Slave| {
            let due = slave.last_received_at.plus_ms(IDLE_TIMEOUT_MS).min(slave.last_sent_at.plus_ms(HEARTBEAT_MS));
            slave.linger_deadline.map_or(due, |at| at.min(due))
        };
        self.by_conn.values().map(deadline_of).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const END: LogPos = LogPos(10 << 20);
    const SEGMENT: u64 = 1 << 30;

    fn slave(at: u64) -> Slave {
        Slave::new(Instant(0), ([10, 0, 0, 4], 1).into(), LogPos(at))
    }

    #[test]
    fn slow_slave_receives_at_most_one_window_sec_10() {
        let mut slave = slave(0);
        let now = Instant(0);
        while let Some(len) = slave.next_chunk_len(now, END, SEGMENT, false) {
            slave.on_sent(now, len);
        }
        assert_eq!(slave.next, LogPos(WINDOW));
        assert!(slave.on_report(now, 5) && slave.next_chunk_len(now, END, SEGMENT, false).is_some());
        assert!(!slave.on_report(now, WINDOW as i64 + 1), "an offset beyond the sent data is rejected (DEL-8)");
        assert!(!slave.on_report(now, -1) && slave.acked_offset == LogPos(5));
    }

    #[test]
    fn small_chunks_linger_unless_urgent_and_stop_at_segment_end() {
        let mut slave = slave(90);
        let now = Instant(0);
        let later = now.plus_ms(LINGER_MS);
        assert_eq!(slave.next_chunk_len(now, LogPos(130), 100, false), None);
        assert_eq!(slave.next_chunk_len(now, LogPos(130), 100, true), Some(10));
        assert_eq!((slave.next_chunk_len(now, LogPos(130), 100, false), slave.linger_deadline), (None, Some(later)));
        assert_eq!(slave.next_chunk_len(later, LogPos(130), 100, false), Some(10));
    }

    #[test]
    fn replicated_offset_is_nth_highest_ack() {
        let mut slaves = Slaves::default();
        for (id, at) in [(1, 30), (2, 10), (3, 20)] {
            slaves.insert(ConnId(id), slave(at));
        }
        assert_eq!(
            [0, 1, 2, 3, 4].map(|count| slaves.replicated_offset(count).map(|at| at.0)),
            [None, Some(30), Some(20), Some(10), None]
        );
        assert_eq!((slaves.in_sync_count(LogPos(30), 11), slaves.in_sync_count(LogPos(30), 10)), (2, 1));
    }
}
