//! Makes bridges visible. A bridge is a client, so the broker knows only what it reports, whether it runs in the same
//! process or not. The reports become metrics, events, and part of the response to `GET_BROKER_HISTORY`.

use crate::limits::bridge_reports::{MAX_BRIDGES, Report, VALID_MS};

use crate::state::history::events::EventKind;
use crate::{Broker, HandlerResult};
use skylark_core::ids::ConnId;
use skylark_core::prelude::*;
use skylark_core::wire::body::bridge::{BridgeState, BridgeStatus, BridgedTopic, Direction, MAX_TOPICS, is_valid_name};
use skylark_core::wire::body::losses::{Loss, LossCause};
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::BRIDGE_GROUP_PREFIX;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_store::Store;

impl<S: Store> Broker<S> {
    pub(crate) fn report_bridge(&mut self, conn: ConnId, group: &str, status: &[u8]) -> HandlerResult<S::LogSlice> {
        let invalid = |reason: &str| Refusal::new(Code::INVALID_PARAMETER, format!("invalid bridge report: {reason}"));
        let status = BridgeStatus::decode(status).map_err(|error| invalid(&format!("{error}")))?;
        if !is_valid_name(&status.name) || group.strip_prefix(BRIDGE_GROUP_PREFIX) != Some(&status.name) {
            return Err(invalid(&format!("the group must be {BRIDGE_GROUP_PREFIX} followed by the bridge's name")));
        }
        if !self.bridges.admit(self.now.mono, group) {
            let remark = format!("a broker shows at most {MAX_BRIDGES} running bridges; use this bridge's own metrics");
            return Err(Refusal::new(Code::SYSTEM_BUSY, remark));
        }
        self.report_inbound_losses(group, &status);
        let mut was_up = self.bridges.0.get(group).and_then(|report| report.was_up);
        let worst = status.topics.iter().max_by_key(|topic| topic.state);
        if let Some(topic) = worst.filter(|topic| topic.state != BridgeState::Connecting)
            && was_up.replace(topic.state.is_up()) != Some(topic.state.is_up())
        {
            let (kind, error) = if topic.state.is_up() {
                (EventKind::BridgeUp, "")
            } else {
                (EventKind::BridgeDown, topic.error.as_deref().unwrap_or_default())
            };
            self.history.events.push(self.now.wall, kind, &status.name, error);
        }
        self.bridges.0.insert(group.into(), Report { status, conn: Some(conn), received_at: self.now.mono, was_up });
        Ok(Some(Reply::Done))
    }

    /// Reports the inbound messages that a bridge has lost since its last report. Retention reports the outbound ones.
    fn report_inbound_losses(&mut self, group: &str, status: &BridgeStatus) {
        for topic in status.topics.iter().filter(|topic| topic.direction == Direction::In && topic.lost > 0) {
            let mut reported = self.bridges.0.get(group).into_iter().flat_map(|report| &report.status.topics);
            let key = (topic.direction, &topic.source, &topic.destination);
            let known = reported.find(|old| (old.direction, &old.source, &old.destination) == key);
            // A lower count means that the bridge has restarted.
            let messages = known.and_then(|old| topic.lost.checked_sub(old.lost)).unwrap_or(topic.lost) as i64;
            if messages > 0 {
                self.report_loss(Loss { messages, ..Loss::new(LossCause::Source, group, &topic.source) });
            }
        }
    }

    pub(crate) fn on_bridge_closed(&mut self, conn: ConnId) {
        let is_master = !self.is_slave();
        for report in self.bridges.0.values_mut().filter(|report| report.conn == Some(conn)) {
            report.conn = None;
            if is_master && report.was_up.replace(false) == Some(true) {
                self.history.events.push(self.now.wall, EventKind::BridgeDown, &report.status.name, "");
            }
        }
    }

    /// Returns the status of each bridge. A stopped bridge is listed until its group is deleted. A former leader lists
    /// none, because the bridges now report to its successor.
    pub(crate) fn bridge_statuses(&self) -> impl Iterator<Item = BridgeStatus> {
        let now = self.now.mono;
        let reports = self.bridges.0.iter();
        let reported = reports
            .filter(move |(group, report)| report.is_running(now) || self.tables.groups.get(group).is_some())
            .map(move |(_, report)| report.status_at(now));
        // Reports do not survive a restart, but a hold does, and it fills the disk if its bridge never returns.
        let is_overdue = now.ms_since(self.statistics.started.mono) >= VALID_MS;
        let state = if is_overdue { BridgeState::Stopped } else { BridgeState::Connecting };
        let unreported = self.active_holds().filter(|hold| !self.bridges.0.contains_key(&hold.group));
        let unreported = unreported.filter_map(move |hold| {
            let name = hold.group.strip_prefix(BRIDGE_GROUP_PREFIX)?.into();
            let topics = hold.topics.iter().take(MAX_TOPICS).map(|topic| BridgedTopic {
                source: topic.clone(),
                destination: topic.clone(),
                state,
                ..BridgedTopic::default()
            });
            Some(BridgeStatus { name, remote: String::new(), topics: topics.collect() })
        });
        reported.chain(unreported.take(MAX_BRIDGES)).filter(|_| !self.is_slave())
    }
}
