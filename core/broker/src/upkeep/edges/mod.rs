//! Tracks the edges of a center: the bridges whose remote cluster this broker belongs to.
//!
//! A report updates the table in memory. A sweep marks silent edges as offline, adds events, and saves and replicates the
//! rows with major changes. The other rows are saved every [`REFRESH_MS`] and at shutdown.
//!
//! Invariants:
//! - A connection changes only the edges of its own user and token subject.
//! - At a limit, the broker refuses a new edge, and never evicts a known one.
//! - A report never waits for storage.

pub mod contacts;
mod metrics;

use contacts::{Contact, Contacts, SILENCE_MS, health_of};

use crate::state::history::events::EventKind;
use crate::state::refusals::not_master;
use crate::{Broker, HandlerResult};
use skylark_core::auth::Principal;
use skylark_core::ids::{Call, ConnId};
use skylark_core::prelude::*;
use skylark_core::wire::body::bridge::is_valid_name;
use skylark_core::wire::body::edge::{Edge, EdgeHealth, EdgeId, EdgeReport, MAX_REPORT_BYTES};
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::BridgeRequest;
use skylark_store::{Store, Table};

/// Interval at which the last contact and the progress of connected edges are saved, in ms.
const REFRESH_MS: u64 = 600_000;
/// Maximum length of a bridge's version in bytes.
const MAX_VERSION: usize = 32;

impl<S: Store> Broker<S> {
    pub(crate) fn handle_bridge_request(
        &mut self,
        call: Call,
        request: BridgeRequest<'_>,
    ) -> HandlerResult<S::LogSlice> {
        match request {
            BridgeRequest::Report { group, status } => return self.report_bridge(call.conn, group, status.0),
            _ if self.is_slave() => return Err(not_master()),
            BridgeRequest::ReportEdge { report } => self.report_edge(call.conn, report.0)?,
            BridgeRequest::UnregisterEdge => {
                if let Some(id) = self.edges.edge_of(call.conn).cloned() {
                    self.remove_edge(id);
                }
            }
            BridgeRequest::ListEdges { name, known_version } => {
                let is_known = known_version == Some(self.tables.edges.version);
                return Ok(Some(Reply::Body(if is_known { Vec::new() } else { self.tables.edges.encode(name) })));
            }
            BridgeRequest::ForgetEdge { name, user, subject } => {
                if self.remove_edge((user.unwrap_or_default().into(), subject.unwrap_or_default().into(), name.into()))
                {
                    self.history.events.push(self.now.wall, EventKind::EdgeForgotten, name, "");
                }
                self.save_edges();
                self.writer.save_now(&[Table::Edges]);
                return self.reply_when_durable(call, Table::Edges);
            }
        }
        Ok(Some(Reply::Done))
    }

    fn report_edge(&mut self, conn: ConnId, body: &[u8]) -> Result<(), Refusal> {
        let (user, subject) = match self.clients.principals.get(&conn) {
            Some(Principal::User(user)) => (&**user, ""),
            Some(Principal::Token(subject)) => (&*self.config.auth.tokens.role, &*subject.id),
            Some(Principal::Operator | Principal::Anonymous) | None => ("", ""),
        };
        let edge = Edge { user: user.into(), subject: subject.into(), report: parse_report(body)?, ..Edge::default() };
        self.update_edge(conn, edge)
    }

    /// Handles a keepalive on a connection that has reported an edge. It confirms that the report is still current.
    pub(crate) fn confirm_edge(&mut self, conn: ConnId) -> HandlerResult<S::LogSlice> {
        let Some(edge) = self.edges.edge_of(conn).and_then(|id| self.tables.edges.rows.get(id)) else {
            let remark = "cannot confirm the edge's report: it has expired or was replaced; send it again";
            return Err(Refusal::new(Code::QUERY_NOT_FOUND, remark));
        };
        self.update_edge(conn, edge.clone()).map(|()| Some(Reply::Done))
    }

    fn update_edge(&mut self, conn: ConnId, mut edge: Edge) -> Result<(), Refusal> {
        let id = edge.id();
        if self.edges.conns.get(&conn).is_some_and(|known| *known != id) {
            return Err(invalid("this connection belongs to another edge; use one connection for each edge"));
        }
        let old = self.tables.edges.rows.get(&id);
        if old.is_none() {
            self.check_edge_limits(&edge).inspect_err(|_| self.edges.refused += 1)?;
        }
        edge.health = health_of(&edge.report, self.config.edge_behind_ms);
        edge.last_contact_at = self.now.wall.0;
        self.edges.on_report(self.now.mono, conn, &id, old.map_or(EdgeHealth::Offline, |old| old.health));
        if old.is_none_or(|old| old.health != edge.health || edge.report.has_major_change(&old.report)) {
            self.edges.unsaved.insert(id.clone());
            self.edges.schedule_sweep(self.now.mono.plus_ms(1));
        }
        self.tables.edges.rows.insert(id, edge);
        Ok(())
    }

    fn check_edge_limits(&self, Edge { user, subject, .. }: &Edge) -> Result<(), Refusal> {
        let table = &self.tables.edges;
        let max = self.config.max_edges;
        let per_subject = self.config.max_subject_edges;
        let (holder, limit, setting) = if table.rows.len() >= max {
            ("the broker", max, "maxEdges")
        } else if !subject.is_empty() && table.count(user, Some(subject)) >= per_subject {
            ("the token's subject", per_subject, "maxSubjectEdges")
        } else if !user.is_empty() && table.count(user, None) >= max.div_ceil(2) {
            ("the user or token role", max.div_ceil(2), "half of maxEdges")
        } else {
            return Ok(());
        };
        let remark = format!(
            "cannot list a new edge: {holder} has reached its limit of {limit} ({setting}); remove retired edges with `skylark edge forget`"
        );
        Err(Refusal::new(Code::LMQ_QUOTA_EXCEEDED, remark))
    }

    /// Returns whether the edge was known.
    fn remove_edge(&mut self, id: EdgeId) -> bool {
        let was_known = self.tables.edges.rows.remove(&id).is_some();
        if was_known {
            self.edges.edges.remove(&id);
            // On a full disk, unsaved removals would otherwise accumulate without a limit.
            if self.edges.unsaved.len() > 2 * self.config.max_edges {
                self.save_edges();
            }
            self.edges.unsaved.insert(id);
            self.edges.schedule_sweep(self.now.mono.plus_ms(1));
        }
        was_known
    }

    /// Starts over after a restart or a change of role. A new master gives the edges that were connected time to return.
    pub(crate) fn reset_edge_contacts(&mut self) {
        let refresh_at = self.now.mono.plus_ms(REFRESH_MS);
        let offline_at = self.now.mono.plus_ms(SILENCE_MS);
        let conns = core::mem::take(&mut self.edges.conns);
        self.edges = Contacts { conns, refresh_at, refused: self.edges.refused, ..Contacts::default() };
        if self.is_slave() {
            return;
        }
        for (id, edge) in self.tables.edges.rows.iter_mut().filter(|(_, edge)| edge.health != EdgeHealth::Offline) {
            let announced = health_of(&edge.report, self.config.edge_behind_ms);
            edge.health = EdgeHealth::Unknown;
            self.edges.edges.insert(id.clone(), Contact { conn: None, offline_at, announced });
            self.edges.schedule_sweep(offline_at);
        }
    }

    pub(crate) fn sweep_edges(&mut self) {
        let now = self.now;
        let contacts = &mut self.edges;
        if contacts.sweep_at.take_if(|at| *at <= now.mono).is_none() || self.stopping {
            return;
        }
        contacts.swept_at = Some(now.mono);
        contacts.edges.retain(|id, contact| {
            let Some(edge) = self.tables.edges.rows.get_mut(id) else { return false };
            if contact.offline_at <= now.mono {
                edge.health = EdgeHealth::Offline;
                contacts.unsaved.insert(id.clone());
            }
            let (kind, detail) = match edge.health {
                EdgeHealth::Unknown => return true,
                EdgeHealth::Healthy => (EventKind::EdgeHealthy, ""),
                EdgeHealth::Behind => (EventKind::EdgeBehind, ""),
                EdgeHealth::Failing => (EventKind::EdgeFailing, edge.report.error.as_deref().unwrap_or_default()),
                EdgeHealth::Offline => (EventKind::EdgeOffline, ""),
            };
            if core::mem::replace(&mut contact.announced, edge.health) != edge.health {
                self.history.events.push(now.wall, kind, &edge.report.name, detail);
            }
            edge.health != EdgeHealth::Offline
        });
        if let Some(at) = contacts.edges.values().map(|contact| contact.offline_at).min() {
            contacts.schedule_sweep(at);
        }
        self.flush_edges(self.edges.refresh_at <= now.mono);
    }

    /// Saves the changed edges, and with `refresh` all connected ones. While the disk or the log is full, a later sweep
    /// does so, because a failed save delays the other tables.
    pub(crate) fn flush_edges(&mut self, refresh: bool) {
        if refresh && !self.is_slave() {
            self.edges.refresh_at = self.now.mono.plus_ms(REFRESH_MS);
            let known = self.tables.edges.rows.iter().filter(|(_, edge)| edge.health.is_connected());
            self.edges.unsaved.extend(known.map(|(id, _)| id.clone()));
        }
        if self.log.disk_full_state().is_none() && !(self.is_raft_node() && self.limits.is_refusing) {
            self.save_edges();
        } else if !self.edges.unsaved.is_empty() {
            self.edges.schedule_sweep(self.now.mono);
        }
    }

    fn save_edges(&mut self) {
        let unsaved = core::mem::take(&mut self.edges.unsaved);
        if !unsaved.is_empty() && !self.is_raft_node() {
            self.tables.edges.version = self.now.wall.0.max(self.tables.edges.version.saturating_add(1));
            self.writer.mark_changed(Table::Edges);
        }
        #[cfg(feature = "raft")]
        for id in unsaved {
            self.replicate_row(crate::state::replication::raft::pending::Row::Edge(id));
        }
    }
}

fn parse_report(body: &[u8]) -> Result<EdgeReport, Refusal> {
    let too_large = || invalid(&format!("it exceeds {MAX_REPORT_BYTES} bytes; omit some topics"));
    if body.len() > MAX_REPORT_BYTES {
        return Err(too_large());
    }
    let mut report = EdgeReport::decode(body).map_err(|error| invalid(&format!("{error}")))?;
    let version = report.version.replace(['.', '+'], "-");
    if !is_valid_name(&report.name) || !is_valid_name(&version) || version.len() > MAX_VERSION {
        return Err(invalid("its name or version is malformed; send the bridge's name and a semantic version"));
    }
    report.topics.shrink_to_fit();
    // Defaults and escapes can make the stored form larger than the received one.
    if report.encode().len() > MAX_REPORT_BYTES { Err(too_large()) } else { Ok(report) }
}

fn invalid(reason: &str) -> Refusal {
    Refusal::new(Code::INVALID_PARAMETER, format!("invalid edge report: {reason}"))
}
