//! Tracks which connection has each lane open.

use skylark_core::ids::{ConnId, QueueOffset};
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;
use skylark_store::light::lanes::{LaneId, LaneSet};

/// The connection that has a lane open.
#[derive(Debug)]
pub struct Writer {
    pub conn: ConnId,
    /// The id of the client's run.
    pub id: Box<str>,
    /// The lane's end when it was opened. It stays the end of a lane without entries, although the offset at which new
    /// lanes start may rise.
    pub opened_at: QueueOffset,
    /// The connection of another writer from which this one took the lane.
    pub displaced: Option<ConnId>,
}

/// An `Open` request that waits for the log's watermarks or for a storage read.
#[derive(Debug)]
pub struct PendingOpen {
    pub lane: LaneId,
    /// The lane's end when the request arrived.
    pub end: QueueOffset,
    pub exists: bool,
    /// The id of another writer from which the request took the lane.
    pub displaced: Option<Box<str>>,
}

#[derive(Debug, Default)]
pub struct Writers {
    by_lane: OrdMap<LaneId, Writer>,
    by_conn: OrdMap<ConnId, OrdSet<LaneId>>,
    /// The open lanes that have no entry yet. They count toward the limits, so that their first entry is not refused.
    pub empty: LaneSet,
    /// The requests that wait for the watermarks, by connection and opaque.
    pub pending: OrdMap<(ConnId, i32), PendingOpen>,
}

impl Writers {
    pub fn get(&self, lane: LaneId) -> Option<&Writer> {
        self.by_lane.get(&lane)
    }

    /// Returns the number of open lanes.
    pub fn count(&self) -> usize {
        self.by_lane.len()
    }

    /// Gives a closed lane to `writer`.
    pub fn open(&mut self, lane: LaneId, writer: Writer, is_empty: bool) {
        self.by_conn.entry(writer.conn).or_default().insert(lane);
        self.by_lane.insert(lane, writer);
        if is_empty {
            self.empty.insert(lane);
        }
    }

    /// Closes a lane, and returns its writer if it was open.
    pub fn close(&mut self, lane: LaneId) -> Option<Writer> {
        let writer = self.by_lane.remove(&lane)?;
        self.empty.remove(lane);
        if let Some(lanes) = self.by_conn.get_mut(&writer.conn) {
            lanes.remove(&lane);
        }
        Some(writer)
    }

    pub fn on_closed(&mut self, conn: ConnId) {
        for lane in self.by_conn.remove(&conn).unwrap_or_default() {
            self.close(lane);
        }
    }

    /// Closes every lane. Pending requests stay until the log decides their outcome.
    #[cfg(feature = "raft")]
    pub fn close_all(&mut self) {
        *self = Self { pending: core::mem::take(&mut self.pending), ..Self::default() };
    }
}
