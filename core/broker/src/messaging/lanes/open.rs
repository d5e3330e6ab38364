//! Opens lanes: identifies a lane, enforces the limits, fences the previous writer, and responds once the lane's entries
//! are durable.

use super::read::{MAX_LOADS, too_many_loads};
use super::writers::{PendingOpen, Writer};
use crate::state::log::{AppendResult, Watermark};
use crate::state::put::PutError;
use crate::{Broker, HandlerResult};
use skylark_core::auth::Principal;
use skylark_core::ids::{Call, ConnId};
use skylark_core::machine::Admission;
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::time::{Now, Unix};
use skylark_core::wire::body::lane::{LaneEntry, LaneState};
use skylark_core::wire::codes::Code;
use skylark_core::wire::lane::{MAX_NAME, MAX_WRITER, is_valid_name};
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::Lane;
use skylark_store::light::lanes::{LaneId, LaneKind};
use skylark_store::{CacheMiss, Store};

/// The share of `maxLogBytes` that each durable lane needs, so that markers never fill the log.
const CAP_BYTES_PER_LANE: u64 = 4096;

impl<S: Store> Broker<S> {
    pub(crate) fn handle_lane_request(&mut self, now: Now, call: Call, request: Lane<'_>) -> Admission {
        // The code identifies the request when the log releases its ack.
        let call = Call { code: request.code(), ..call };
        let result = match request {
            Lane::Open { lane, writer, durable, .. } => self.open_lane(now, call, lane, writer, durable),
            Lane::Mark { lane, end, position, .. } => self.mark_lane(now, call, lane, end, position),
            Lane::Find { topic, lite, key, via, origin } => {
                let response = self.find_copy(call, (topic, lite), key, via, origin);
                self.finish(call, response);
                Ok(())
            }
            Lane::Read { lane, from, max, .. } => {
                let response = self.read_lane(call, lane, from, max);
                self.finish(call, response);
                Ok(())
            }
        };
        self.finish_put(call, result)
    }

    /// Returns the id of the lane that a connection calls `name`. A lane that is neither stored nor open gets the id of
    /// a transient lane.
    pub(super) fn lane_id(&self, conn: ConnId, name: &str) -> Result<LaneId, Refusal> {
        if !is_valid_name(name) {
            return Err(invalid_name("lane name", MAX_NAME));
        }
        let durable = LaneId::new(LaneKind::Durable, self.owner_of(conn), name);
        Ok(if self.is_known_lane(durable) { durable } else { durable.with_kind(LaneKind::Transient) })
    }

    fn is_known_lane(&self, lane: LaneId) -> bool {
        self.log.lanes().contains(lane) || self.lanes.writers.get(lane).is_some()
    }

    fn open_lane(&mut self, now: Now, call: Call, name: &str, writer: &str, durable: bool) -> Result<(), PutError> {
        self.check_accepts_writes()?;
        if !is_valid_name(writer) || writer.len() > MAX_WRITER {
            return Err(invalid_name("writer id", MAX_WRITER).into());
        }
        let known = self.lane_id(call.conn, name)?;
        let lane = known.with_kind(if durable { LaneKind::Durable } else { LaneKind::Transient });
        if !self.is_known_lane(known) {
            self.check_lane_limits(call.conn, lane)?;
        } else if known != lane {
            let remark = format!("cannot open lane [{name}]: it exists with durable={}; use another name", !durable);
            return Err(Refusal::new(Code::INVALID_PARAMETER, remark).into());
        }
        if self.lanes.writers.pending.contains_key(&(call.conn, call.opaque)) {
            let remark = "cannot open the lane: a pending request has the same opaque; number requests uniquely";
            return Err(Refusal::new(Code::INVALID_PARAMETER, remark).into());
        }
        let log_end = self.log.end();
        self.check_slaves_available(name)?;

        let exists = self.log.lanes().contains(lane);
        let end = self.log.light_next_offset(lane.as_str());
        let other = self.lanes.writers.close(lane).filter(|previous| *previous.id != *writer);
        let displaced = other.as_ref().map(|other| other.conn);
        self.lanes.writers.open(
            lane,
            Writer { conn: call.conn, id: writer.into(), opened_at: end, displaced },
            !exists,
        );
        let open = PendingOpen { lane, end, exists, displaced: other.map(|other| other.id) };
        if planted(Bug::LaneOpenedEarly) {
            let response = self.describe_lane(call, open, MAX_LOADS);
            self.finish(call, response);
            return Ok(());
        }
        self.lanes.writers.pending.insert((call.conn, call.opaque), open);
        // The log keeps acks in log order, so the request waits for the whole log instead of the lane's last entry.
        self.park_ack(now, call, &AppendResult { at: log_end, end: log_end, first: 0 }, true, Reply::Done);
        self.dispatch_and_ack(now);
        Ok(())
    }

    /// Checks that the broker and the owner have capacity for the new lane `lane`.
    fn check_lane_limits(&self, conn: ConnId, lane: LaneId) -> Result<(), Refusal> {
        let config = &self.config;
        let sets = [self.log.lanes(), &self.lanes.writers.empty];
        let total: usize = sets.iter().map(|set| set.count(lane.kind())).sum();
        let owned: usize = sets.iter().map(|set| set.count_of_owner(lane)).sum();
        let by_cap = usize::try_from(config.max_log_bytes / CAP_BYTES_PER_LANE).unwrap_or(usize::MAX);
        let (kind, limit, setting) = match lane.kind() {
            LaneKind::Durable if config.max_log_bytes > 0 && by_cap < config.max_durable_lanes => {
                ("durable", by_cap, "maxLogBytes")
            }
            LaneKind::Durable => ("durable", config.max_durable_lanes, "maxDurableLanes"),
            LaneKind::Transient => ("transient", config.max_transient_lanes, "maxTransientLanes"),
        };
        let (holder, limit, setting) = match self.clients.principals.get(&conn) {
            _ if total >= limit => ("the broker", limit, setting),
            Some(Principal::User(_)) if owned >= config.max_user_lanes => {
                ("the user", config.max_user_lanes, "maxUserLanes")
            }
            Some(Principal::Token(_)) if owned >= config.max_subject_lanes => {
                ("the token's subject", config.max_subject_lanes, "maxSubjectLanes")
            }
            _ => return Ok(()),
        };
        let remark =
            format!("cannot create a lane: {holder} has reached its limit of {limit} {kind} lanes; raise {setting}");
        Err(Refusal::new(Code::LMQ_QUOTA_EXCEEDED, remark))
    }

    /// Refuses a request on a synchronous master that has too few slaves in sync.
    pub(super) fn check_slaves_available(&mut self, name: &str) -> Result<(), Refusal> {
        match self.sync_replicas_available(self.log.end()) {
            Some(false) => {
                let remark = format!(
                    "lane [{name}] is unavailable: too few slaves are in sync (inSyncReplicas); check the slaves, then open it again"
                );
                return Err(Refusal::new(Code::SLAVE_NOT_AVAILABLE, remark));
            }
            // A slave that has just connected with the whole log has not moved the watermark yet.
            Some(true) => {
                let required = self.config.in_sync_replicas.saturating_sub(1);
                if let Some(replicated) = self.replication.slaves.replicated_offset(required) {
                    self.log.advance_watermark(Watermark::Replicated, replicated);
                }
            }
            None => {}
        }
        Ok(())
    }

    /// Responds to an `Open` whose wait for the watermarks has ended with `outcome`.
    pub(crate) fn finish_open(&mut self, call: Call, outcome: &Reply<S::LogSlice>) {
        let Some(open) = self.lanes.writers.pending.remove(&(call.conn, call.opaque)) else { return };
        let response = if let Reply::Refused(Refusal { code, .. }) = *outcome {
            self.close_own_lane(call.conn, open.lane);
            let remark =
                "cannot open the lane: the log is not yet flushed, replicated or committed; open it again later";
            Err(Refusal::new(code, remark))
        } else {
            self.describe_lane(call, open, MAX_LOADS)
        };
        self.finish(call, response);
    }

    /// Responds to an `Open`, after at most `loads` storage reads.
    fn describe_lane(&mut self, call: Call, open: PendingOpen, loads: u32) -> HandlerResult<S::LogSlice> {
        let visible = self.log.light_state(open.lane.as_str()).map_or(0, |state| state.max);
        if open.exists && visible < open.end && !planted(Bug::LaneOpenedEarly) {
            let remark = "cannot open the lane: its last entries are not readable yet; open it again";
            return Err(Refusal::new(Code::SYSTEM_BUSY, remark));
        }
        match self.lane_state(&open, visible.min(open.end)) {
            Ok(state) => Ok(Some(Reply::Body(state.encode()))),
            Err(_) if loads == 0 => Err(too_many_loads()),
            Err(missing) => {
                self.park_load(missing, call, move |broker, _, _| broker.describe_lane(call, open, loads - 1));
                Ok(None)
            }
        }
    }

    /// Returns the state of a lane whose entries below `visible` are readable.
    fn lane_state(&self, open: &PendingOpen, visible: u64) -> Result<LaneState, CacheMiss> {
        let PendingOpen { lane, end, exists, .. } = *open;
        let displaced = open.displaced.as_deref().map(Into::into);
        let mut state = LaneState { start: end, end, exists, last: None, displaced };
        if !exists {
            return Ok(state);
        }
        state.start = self.log.light_offset_at(lane.as_str(), Unix(0))?.min(end);
        if state.start < visible {
            let entries = self.read_entries(lane, visible - 1, 1)?;
            state.last = entries.into_iter().map(|(entry, _)| entry).find(|entry| entry.index < visible);
        } else if let Some(marker) = self.lanes.renewal.ready.iter().find(|next| (next.lane, next.index) == (lane, end))
        {
            // The disk was full, so retention deleted the entry before the log accepted the marker that repeats it.
            let position = marker.position.clone();
            let key = marker.key.clone();
            state.start = end.saturating_sub(1);
            state.last = Some(LaneEntry { index: state.start, position, key, ..LaneEntry::default() });
        }
        Ok(state)
    }
}

fn invalid_name(item: &str, max: usize) -> Refusal {
    let remark = format!("invalid {item}: use 1 to {max} characters from A-Z, a-z, 0-9 and _-.:/%|");
    Refusal::new(Code::INVALID_PARAMETER, remark)
}
