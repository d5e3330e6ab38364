//! Helpers for in-process tests: a virtual clock, framing, and sample requests.
#![allow(clippy::missing_panics_doc, reason = "the kit fails a test by panicking")]

use alloc::vec::Vec;

use crate::ids::Call;
use crate::machine::Machine;
use crate::time::{Instant, Now, Unix};
use crate::wire::encode;
use crate::wire::frame::{Frame, Frames, MAX_FRAME};
use crate::wire::reply::Reply;
use crate::wire::request::{PullMessage, SendMessage, pull_flag};
use crate::wire::response::Response;
use crate::wire::types::TopicConfig;

/// The time at which every test starts.
pub const START: Now = Now { mono: Instant(0), wall: Unix(1_700_000_000_000) };

/// Returns the time at `mono`, if the wall clock has not jumped since [`START`].
pub fn time_at(mono: Instant) -> Now {
    Now { mono, wall: START.wall + mono.ms_since(START.mono) as i64 }
}

/// Passes `reply` to `machine` as the response to its request `call`, through the wire format.
pub fn respond(machine: &mut impl Machine, now: Now, call: &Call, reply: &Reply<Vec<u8>>) {
    let bytes = encode_reply(call, reply);
    if !bytes.is_empty() {
        with_frame(&bytes, |frame| {
            machine.handle_response(now, call.conn, frame.request_id(), &Response::from_frame(frame));
        });
    }
}

/// Returns the complete response frame, including the log slices.
pub fn encode_reply<L: AsRef<[u8]>>(call: &Call, reply: &Reply<L>) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode::reply(call, reply, &mut bytes);
    for slice in encode::slices(reply) {
        bytes.extend_from_slice(slice.as_ref());
    }
    bytes
}

/// Parses `bytes`, which must be one complete frame, and passes the frame to `inspect`.
pub fn with_frame<T>(bytes: &[u8], inspect: impl FnOnce(Frame<'_>) -> T) -> T {
    let mut frames = Frames::new();
    let mut buffer = bytes.to_vec();
    assert_eq!(frames.split(&mut buffer, MAX_FRAME), Ok(bytes.len()));
    inspect(frames.get(0, &buffer).expect("one frame"))
}

/// Returns a send from group `P` to queue 0. If the topic does not exist, the send creates it with four queues.
pub fn message<'a>(topic: &'a str, properties: &'a str, body: &'a [u8]) -> SendMessage<'a> {
    SendMessage {
        group: "P",
        topic,
        default_topic: "TBW102",
        default_topic_queues: 4,
        queue_id: 0,
        sys_flag: 0,
        born_at: Unix(1),
        flag: 0,
        properties,
        reconsume_times: 0,
        max_reconsume_times: None,
        batch: false,
        attempt: None,
        after: None,
        is_any_queue: false,
        body,
    }
}

/// Returns a pull by group `G` from queue 0. The pull waits only if the caller adds [`pull_flag::SUSPEND`].
pub fn pull(topic: &str, offset: i64) -> PullMessage<'_> {
    PullMessage {
        group: "G",
        topic,
        queue_id: 0,
        offset,
        max: 32,
        max_bytes: None,
        sys_flag: pull_flag::SUBSCRIPTION,
        commit_offset: 0,
        suspend_ms: 15_000,
        subscription: Some("*"),
        sub_version: 0,
        last_read: None,
        expression_type: None,
        lite: None,
    }
}

/// Returns the configuration of a readable and writable topic without attributes.
pub fn topic_config(name: &str, queues: i32) -> TopicConfig {
    crate::wire::types::plain_config(name, queues, 6)
}
