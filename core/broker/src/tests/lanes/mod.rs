//! Tests of lanes. This file has the shared helpers.

mod find;
mod limits;
mod retention;
mod sends;

use super::*;
use skylark_core::record::properties::{BRIDGE_AT, LANE, LANE_END, UNIQ_KEY};
use skylark_core::record::{Record, batch};
use skylark_core::wire::body::lane::{LaneEntry, LaneState, decode_entries};
use skylark_core::wire::request::Lane;

const FIRST: ConnId = ConnId(1);
const SECOND: ConnId = ConnId(2);

fn open<'a>(lane: &'a str, writer: &'a str, durable: bool) -> Request<'a> {
    Request::Lane(Lane::Open { topic: "T", lane, writer, durable })
}

fn mark<'a>(lane: &'a str, end: u64, position: &'a str) -> Request<'a> {
    Request::Lane(Lane::Mark { topic: "T", lane, end, position })
}

/// Encodes the properties of a conditional send.
fn conditional(lane: &str, end: u64, others: &[(&str, &str)]) -> String {
    properties::encode([(LANE, lane), (LANE_END, &*end.to_string())].into_iter().chain(others.iter().copied()))
}

#[track_caller]
fn state_of(reply: Option<Reply<ChunkSlice>>) -> LaneState {
    let Some(Reply::Body(body)) = reply else { panic!("expected a lane's state, got {reply:?}") };
    LaneState::decode(&body).expect("a valid body")
}

#[track_caller]
fn refusal_of(reply: Option<Reply<ChunkSlice>>) -> Refusal {
    let Some(Reply::Refused(refusal)) = reply else { panic!("expected a refusal, got {reply:?}") };
    refusal
}

/// Formats an entry as `index:position`, followed by `*` for a marker.
fn describe_entry(entry: &LaneEntry) -> String {
    format!("{}:{}{}", entry.index, entry.position, if entry.queue_id.is_none() { "*" } else { "" })
}

impl World {
    #[track_caller]
    fn open_lane(&mut self, lane: &str) -> LaneState {
        state_of(self.request(open(lane, "w", true)))
    }

    /// Sends a message whose body, position and key are `text`.
    fn send_entry(&mut self, conn: ConnId, lane: &str, end: u64, text: &str) -> Option<Reply<ChunkSlice>> {
        let properties = conditional(lane, end, &[(BRIDGE_AT, text), (UNIQ_KEY, text)]);
        self.request_on(conn, Request::Send(message("T", &properties, text.as_bytes())))
    }

    #[track_caller]
    fn append_entry(&mut self, lane: &str, end: u64, text: &str) {
        let reply = self.send_entry(FIRST, lane, end, text);
        assert!(matches!(reply, Some(Reply::Sent(_))), "{reply:?}");
    }

    #[track_caller]
    fn read_entries(&mut self, lane: &str, from: u64) -> Vec<LaneEntry> {
        match self.request(Request::Lane(Lane::Read { topic: "T", lane, from, max: 256 })) {
            Some(Reply::Body(body)) => decode_entries(&body).expect("a valid body"),
            other => panic!("expected entries, got {other:?}"),
        }
    }

    /// Returns all entries of a lane, as [`describe_entry`] formats them.
    #[track_caller]
    fn lane(&mut self, lane: &str) -> String {
        self.read_entries(lane, 0).iter().map(describe_entry).collect::<Vec<_>>().join(" ")
    }

    /// Returns the encoded properties of each message in queue 0 of a topic.
    fn message_properties(&mut self, topic: &str) -> Vec<String> {
        let pulled = self.expect_pull(Request::Pull(light::read(topic, 0)));
        pulled.slices.iter().map(|slice| Record::parse(slice.as_ref()).expect("a record").0.properties.into()).collect()
    }
}
