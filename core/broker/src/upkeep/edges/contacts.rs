//! A master's connections to its edges, and the rules that determine an edge's health. Commands, metrics and the console
//! only show the result.

use skylark_core::ids::ConnId;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::time::Instant;
use skylark_core::wire::body::bridge::BridgeState;
use skylark_core::wire::body::edge::{EdgeHealth, EdgeId, EdgeReport};

/// Time without a request after which an edge is offline, in ms. A bridge sends one at least every 110 s.
pub const SILENCE_MS: u64 = 120_000;
/// Time that an edge has to replace a closed connection, in ms.
const RECONNECT_MS: u64 = 5_000;
/// Minimum interval between two sweeps, in ms. It limits the events and Raft entries that an edge can cause.
const SWEEP_MS: u64 = 2_000;

/// Returns the health of an edge that has just sent or confirmed `report`.
pub fn health_of(report: &EdgeReport, behind_ms: u64) -> EdgeHealth {
    if report.state > BridgeState::Connecting {
        EdgeHealth::Failing
    } else if report.age_ms.is_some_and(|age| age >= behind_ms) {
        EdgeHealth::Behind
    } else {
        EdgeHealth::Healthy
    }
}

#[derive(Debug)]
pub struct Contact {
    /// The connection of the last report.
    pub conn: Option<ConnId>,
    pub offline_at: Instant,
    /// The health in the last event about this edge.
    pub announced: EdgeHealth,
}

#[derive(Debug, Default)]
pub struct Contacts {
    /// The edges that are not offline.
    pub edges: OrdMap<EdgeId, Contact>,
    /// The edge that each connection has reported.
    pub conns: OrdMap<ConnId, EdgeId>,
    /// The edges that the next sweep saves.
    pub unsaved: OrdSet<EdgeId>,
    pub sweep_at: Option<Instant>,
    pub swept_at: Option<Instant>,
    /// The time from which a sweep saves all connected edges.
    pub refresh_at: Instant,
    /// The number of reports that were refused at a limit.
    pub refused: u64,
}

impl Contacts {
    /// Records a report. `old` is the edge's health before it.
    pub fn on_report(&mut self, now: Instant, conn: ConnId, id: &EdgeId, old: EdgeHealth) {
        let announced = self.edges.get(id).map_or(old, |contact| contact.announced);
        self.edges.insert(id.clone(), Contact { conn: Some(conn), offline_at: now.plus_ms(SILENCE_MS), announced });
        self.conns.insert(conn, id.clone());
        self.schedule_sweep(now.plus_ms(SILENCE_MS));
    }

    /// Returns the edge whose last report arrived on `conn`, unless it is offline.
    pub fn edge_of(&self, conn: ConnId) -> Option<&EdgeId> {
        self.conns.get(&conn).filter(|id| self.edges.get(*id).is_some_and(|contact| contact.conn == Some(conn)))
    }

    /// Keeps an edge online while its report waits behind other requests on a slow link.
    #[inline]
    pub fn on_request(&mut self, now: Instant, conn: ConnId) {
        let contact = self.conns.get(&conn).and_then(|id| self.edges.get_mut(id));
        if let Some(contact) = contact.filter(|contact| contact.conn == Some(conn)) {
            contact.offline_at = now.plus_ms(SILENCE_MS);
        }
    }

    pub fn on_closed(&mut self, now: Instant, conn: ConnId) {
        let contact = self.conns.remove(&conn).and_then(|id| self.edges.get_mut(&id));
        if let Some(contact) = contact.filter(|contact| contact.conn == Some(conn)) {
            contact.conn = None;
            contact.offline_at = contact.offline_at.min(now.plus_ms(RECONNECT_MS));
            self.schedule_sweep(now.plus_ms(RECONNECT_MS));
        }
    }

    pub fn schedule_sweep(&mut self, at: Instant) {
        let at = self.swept_at.map_or(at, |last| at.max(last.plus_ms(SWEEP_MS)));
        self.sweep_at = Some(self.sweep_at.map_or(at, |scheduled| scheduled.min(at)));
    }
}
