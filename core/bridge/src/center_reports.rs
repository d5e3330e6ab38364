//! Reports the bridge's status to the remote masters that its lanes use, or to any one master if they use none.
//!
//! The connection's keepalive confirms an unchanged report, so an idle bridge has no additional traffic.
//!
//! Invariant: a refused report affects neither the lanes nor the status.

use alloc::sync::Arc;

use skylark_client_core::vec_map::VecMap;
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::body::bridge::BridgeState;
use skylark_core::wire::body::edge::EdgeReport;
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::{Body, BridgeRequest, Request};

use crate::cluster::{Owner, Ticket};
use crate::config::Side;
use crate::context::Context;
use crate::lane::Lane;
use crate::routes::ALL_BROKERS;

/// The minimum interval between reports of a major change or of a backlog's progress, in ms.
const CHANGE_MS: u64 = 5_000;
/// The age of the oldest unsent message from which the bridge reports a backlog's progress, in ms.
const BACKLOG_MS: u64 = 5_000;
/// The delay after a broker has refused a report, in ms.
const REFUSED_MS: u64 = 3_600_000;
/// The delay after a broker has not recognized the request, in ms. An upgrade ends it by closing the connection.
const UNSUPPORTED_MS: u64 = 24 * 3_600_000;

#[derive(Debug, Default)]
pub struct CenterReports {
    masters: VecMap<Arc<str>, CenterMaster>,
    /// The master that gets the reports while no lane uses one.
    fallback: Option<Arc<str>>,
    /// The number of times that the fallback was chosen. Each choice takes the next master.
    choices: usize,
}

#[derive(Debug, Default)]
struct CenterMaster {
    ticket: Option<Ticket>,
    /// The last report on the current connection, unless the master refused it.
    sent: Option<EdgeReport>,
    sent_at: Instant,
    retry_at: Instant,
}

impl CenterReports {
    /// Sends the reports that are due.
    pub fn report(&mut self, cx: &mut Context, lanes: &[Lane], report: &EdgeReport) {
        let now = cx.now;
        let keepalive_ms = cx.config.keepalive_ms;
        let targets = self.choose_masters(cx, lanes, report.state);
        let cluster = cx.cluster_mut(Side::Remote);
        let mut is_listed = false;
        for address in &targets {
            let master = self.masters.get_or_insert_with(address.clone(), CenterMaster::default);
            is_listed |= master.sent.is_some() && master.ticket.is_none();
            if master.is_due(now.mono, report, keepalive_ms, cluster.needs_keepalive(now.mono, address)) {
                let mut report = report.clone();
                // If this report arrives, the outage that it describes is probably over. The next one settles that.
                if master.sent.is_none() && report.state == BridgeState::Offline {
                    report.state = BridgeState::Connecting;
                }
                master.ticket = Some(if master.sent.as_ref() == Some(&report) {
                    cluster.send_keepalive(now, address, Owner::CenterReports)
                } else {
                    let body = report.encode();
                    let request = Request::Bridge(BridgeRequest::ReportEdge { report: Body(&body) });
                    cluster.send(now, address, &request, Owner::CenterReports)
                });
                master.sent = Some(report);
                master.sent_at = now.mono;
            }
        }
        // A master that the bridge has stopped using would otherwise list the edge as offline.
        self.masters.retain(|address, master| {
            let is_unused =
                is_listed && !targets.contains(address) && now.mono.ms_since(master.sent_at) >= keepalive_ms;
            if is_unused && master.sent.is_some() {
                cluster.send(now, address, &Request::Bridge(BridgeRequest::UnregisterEdge), Owner::Ignored);
            }
            !is_unused && (master.sent.is_some() || now.mono < master.retry_at)
        });
    }

    fn choose_masters(&mut self, cx: &mut Context, lanes: &[Lane], state: BridgeState) -> Vec<Arc<str>> {
        let routes = &mut cx.cluster_mut(Side::Remote).routes;
        let known = || routes.masters().values();
        let is_used = |address: &&Arc<str>| lanes.iter().any(|lane| lane.remote_server() == Some(address));
        let used: Vec<_> = known().filter(is_used).cloned().collect();
        if !used.is_empty() {
            self.fallback = used.first().cloned();
            return used;
        }
        if state != BridgeState::Connecting && known().all(|address| Some(address) != self.fallback.as_ref()) {
            self.fallback = known().nth(self.choices % known().len().max(1)).cloned();
            self.choices = self.choices.wrapping_add(self.fallback.is_some().into());
            if self.fallback.is_none() {
                refresh_masters(cx);
            }
        }
        self.fallback.iter().cloned().collect()
    }

    pub fn on_response(&mut self, cx: &mut Context, ticket: Ticket, code: Code) {
        let Some(master) = self.masters.values_mut().find(|master| master.ticket == Some(ticket)) else { return };
        let delay_ms = match code {
            Code::SUCCESS => return master.ticket = None,
            // The broker is no longer the master, which idle outbound lanes do not notice.
            Code::SERVICE_NOT_AVAILABLE => return self.on_failure(cx, ticket, cx.now.mono.plus_ms(CHANGE_MS)),
            Code::QUERY_NOT_FOUND => 0,
            Code::SYSTEM_BUSY | Code::FLOW_CONTROL => CHANGE_MS,
            Code::REQUEST_CODE_NOT_SUPPORTED => UNSUPPORTED_MS,
            _ => REFUSED_MS,
        };
        *master = CenterMaster { retry_at: cx.now.mono.plus_ms(delay_ms), ..CenterMaster::default() };
    }

    pub fn on_failure(&mut self, cx: &mut Context, ticket: Ticket, retry_at: Instant) {
        if let Some((address, master)) = self.masters.iter_mut().find(|(_, master)| master.ticket == Some(ticket)) {
            *master = CenterMaster { retry_at, ..CenterMaster::default() };
            self.fallback.take_if(|fallback| fallback == address);
            refresh_masters(cx);
        }
    }

    pub fn on_disconnected(&mut self, address: &str, retry_at: Instant) {
        if let Some(master) = self.masters.get_mut(address) {
            *master = CenterMaster { retry_at, ..CenterMaster::default() };
        }
    }

    /// Ends the delays that follow a lost connection.
    pub fn wake(&mut self, now: Instant) {
        let max_ms = Side::Remote.max_retry_ms();
        for master in self.masters.values_mut().filter(|master| master.retry_at.ms_since(now) <= max_ms) {
            master.retry_at = now;
        }
    }

    /// Returns whether closing the connection to `address` would make the edge appear offline.
    pub fn uses(&self, address: &str) -> bool {
        self.masters.get(address).is_some_and(|master| master.sent.is_some())
    }
}

impl CenterMaster {
    fn is_due(&self, now: Instant, report: &EdgeReport, keepalive_ms: u64, needs_keepalive: bool) -> bool {
        let Some(sent) = &self.sent else { return self.retry_at <= now };
        // The age is unknown until the first message of an inbound backlog has arrived.
        let has_backlog =
            report.state.is_up() && report.lag > Some(0) && report.age_ms.is_none_or(|ms| ms >= BACKLOG_MS);
        let has_drained = report.lag == Some(0) && sent.lag != Some(0);
        let is_urgent = report.has_major_change(sent) || has_backlog || has_drained;
        let interval_ms = match () {
            () if is_urgent => CHANGE_MS,
            () if report != sent => keepalive_ms,
            // Other requests postpone the keepalive, but the time of the last contact must still advance.
            () => 2 * keepalive_ms,
        };
        self.ticket.is_none() && (needs_keepalive || now.ms_since(self.sent_at) >= interval_ms)
    }
}

fn refresh_masters(cx: &mut Context) {
    let routes = &mut cx.cluster_mut(Side::Remote).routes;
    routes.track(ALL_BROKERS);
    routes.invalidate(ALL_BROKERS);
}
