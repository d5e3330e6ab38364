//! Checks the condition of a conditional send, and appends markers.

use super::renewal::Marker;
use crate::Broker;
use crate::state::log::AppendResult;
use crate::state::put::{Destination, PutError};
use crate::state::refusals::illegal;
use crate::state::statistics::MessageKind;
use skylark_core::ids::{Call, ConnId, QueueOffset};
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::record::NewRecord;
use skylark_core::record::properties::{self, BRIDGE_AT, LANE, LANE_END, SystemProperties, UNIQ_KEY};
use skylark_core::time::Now;
use skylark_core::wire::codes::Code;
use skylark_core::wire::lane::MAX_POSITION;
use skylark_core::wire::names::LANE_TOPIC;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_store::Store;
use skylark_store::light::lanes::LaneId;

impl<S: Store> Broker<S> {
    /// Checks the condition in the properties `header` of a send. Returns the lane and the index of the first message.
    /// The caller must call [`Self::on_lane_appended`] if it stores the messages.
    #[inline(never)]
    pub(crate) fn check_conditional_send(
        &self,
        conn: ConnId,
        header: &str,
        is_half: bool,
    ) -> Result<(LaneId, QueueOffset), Refusal> {
        let end = properties::get(header, LANE_END).and_then(|end| end.parse().ok());
        let (Some(name), Some(end)) = (properties::get(header, LANE), end) else {
            return Err(illegal("invalid conditional send: set __LANE to a lane's name, and __LANE_END to its end"));
        };
        let next = self.check_lane_end(conn, name, end)?;
        if is_half {
            return Err(illegal("a transactional message cannot be sent in a lane; send it without __LANE"));
        }
        Ok(next)
    }

    /// Checks that a connection has the lane `name` open and that the lane's end is `expected`. Returns the lane and its
    /// end.
    fn check_lane_end(&self, conn: ConnId, name: &str, expected: u64) -> Result<(LaneId, QueueOffset), Refusal> {
        let lane = self.lane_id(conn, name)?;
        let writer = self.lanes.writers.get(lane);
        let end = match writer {
            Some(writer) if self.lanes.writers.empty.contains(lane) => writer.opened_at,
            _ => self.log.light_next_offset(lane.as_str()),
        };
        let remark = match writer {
            _ if planted(Bug::LaneEndIgnored) => return Ok((lane, end)),
            Some(writer) if writer.conn == conn && end == expected => return Ok((lane, end)),
            Some(writer) if writer.conn == conn => {
                format!("lane [{name}] ends at {end}, not {expected}; open it again")
            }
            Some(writer) if writer.displaced == Some(conn) => {
                let remark =
                    format!("another writer opened lane [{name}]; give each bridge or outbox a name of its own");
                return Err(Refusal::new(Code::LANE_CONFLICT, remark).with_reason(Reason::LaneTaken));
            }
            _ => format!("lane [{name}] is not open on this connection; open it again"),
        };
        Err(Refusal::new(Code::LANE_CONFLICT, remark))
    }

    /// Notes that a lane has an entry in the log.
    pub(crate) fn on_lane_appended(&mut self, lane: LaneId) {
        self.lanes.writers.empty.remove(lane);
    }

    /// Closes the lane that the properties `header` of a refused send name, so that no pipelined request follows it.
    #[cold]
    pub(crate) fn on_send_refused(&mut self, conn: ConnId, header: &str) {
        if let Some(Ok(lane)) = properties::get(header, LANE).map(|name| self.lane_id(conn, name)) {
            self.close_own_lane(conn, lane);
        }
    }

    /// Closes a lane if `conn` has it open.
    pub(super) fn close_own_lane(&mut self, conn: ConnId, lane: LaneId) {
        if self.lanes.writers.get(lane).is_some_and(|writer| writer.conn == conn) {
            self.lanes.writers.close(lane);
        }
    }

    /// Returns the number of lanes that are open.
    pub(crate) fn open_lane_count(&self) -> usize {
        self.lanes.writers.count()
    }

    pub(super) fn mark_lane(
        &mut self,
        now: Now,
        call: Call,
        name: &str,
        end: u64,
        position: &str,
    ) -> Result<(), PutError> {
        let result = self.append_client_marker(now, call, name, end, position);
        if let (Err(PutError::Refused(_)), Ok(lane)) = (&result, self.lane_id(call.conn, name)) {
            self.close_own_lane(call.conn, lane);
        }
        result
    }

    fn append_client_marker(
        &mut self,
        now: Now,
        call: Call,
        name: &str,
        end: u64,
        position: &str,
    ) -> Result<(), PutError> {
        self.check_accepts_writes()?;
        let (lane, index) = self.check_lane_end(call.conn, name, end)?;
        if !(1..=MAX_POSITION).contains(&position.len()) || position.contains(char::is_control) {
            let remark = format!("invalid position: use 1 to {MAX_POSITION} bytes without control characters");
            return Err(Refusal::new(Code::INVALID_PARAMETER, remark).into());
        }
        // Unlike a send's response, a marker's cannot say that the record is stored but has no replica.
        self.check_slaves_available(name)?;
        self.check_send_quota(now.mono, call.conn, "")?;
        self.check_reserved_space()?;
        let marker = Marker { lane, index, position: position.into(), key: String::new(), idle_ms: 0 };
        let stored = self.append_marker(now, &marker)?;
        self.charge_send_quota(now.mono, call.conn, "", 1, stored.end.0 - stored.at.0);
        self.park_ack(now, call, &stored, true, Reply::Done);
        Ok(())
    }

    pub(super) fn append_marker(&mut self, now: Now, marker: &Marker) -> Result<AppendResult, PutError> {
        let mut text = properties::encode([(BRIDGE_AT, &*marker.position), (UNIQ_KEY, &*marker.key)]);
        marker.lane.write_property(marker.index, &mut text);
        let record = NewRecord {
            born_at: now.wall + -marker.idle_ms,
            properties: &text,
            ..NewRecord::internal(LANE_TOPIC, self.config.host, now.wall)
        };
        let props = SystemProperties { light: true, ..SystemProperties::parse(&text) };
        let destination = Destination { topic: self.internal_target(LANE_TOPIC, 1), queue_id: 0 };
        let stored = self.append(&mut [(record, 0, &props)], &destination, MessageKind::Normal)?;
        self.on_lane_appended(marker.lane);
        Ok(stored)
    }
}
