//! Makes a Skylark broker behave like Apache's, by rewriting the requests of one connection.
//!
//! The mock knows no Skylark requests, returns at most 32 messages per pull, indexes a message only some time after it
//! has acknowledged it, reorders concurrent sends, and reports an oversized batch as an exception.

use std::collections::BTreeMap;

use skylark_core::ids::{ConnId, RequestId};
use skylark_core::machine::NoSlice;
use skylark_core::record::batch;
use skylark_core::record::properties::{self, UNIQ_KEY};
use skylark_core::session::{Incoming, Session};
use skylark_core::testing::encode_reply;
use skylark_core::time::Instant;
use skylark_core::wire::codes::Code;
use skylark_core::wire::encode;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::{PullMessage, Request};

const INDEX_LAG_MS: u64 = 1_000;
/// The time for which a send waits for another one to overtake it, in ms.
const REORDER_MS: u64 = 2;

#[derive(Default)]
pub struct Apache {
    /// The time at which the index gets the latest message with each key.
    indexed_at: BTreeMap<String, Instant>,
    /// The sends that are waiting to be stored, with their connections and deadlines.
    held: Vec<(Instant, ConnId, Vec<u8>)>,
    pub max_batch_bytes: Option<usize>,
    /// A queue whose messages count as expired although its minimum offset is unchanged, as in version 4.
    pub expired_queue: Option<i32>,
}

/// The mock's treatment of a request.
pub enum Verdict {
    Forward(Vec<u8>),
    Respond(Vec<u8>),
    Hold,
}

impl Apache {
    /// Handles the complete frames at the start of `buffer`, and removes them.
    pub fn receive(&mut self, now: Instant, conn: ConnId, buffer: &mut Vec<u8>) -> Vec<Verdict> {
        let mut session = Session::new(conn);
        let used = session.split(buffer).expect("the frames are well-formed");
        let verdicts = (0..session.len()).map(|index| {
            let Some(Incoming::Request(call, mut request)) = session.get(index, buffer) else {
                panic!("not a request")
            };
            let refuse = |code, remark| {
                Verdict::Respond(encode_reply::<NoSlice>(&call, &Reply::Refused(Refusal::new(code, remark))))
            };
            match &mut request {
                _ if call.code >= 190_000 => return refuse(Code::REQUEST_CODE_NOT_SUPPORTED, "not supported"),
                Request::QueryMessage(query) if self.indexed_at.get(query.key).is_some_and(|at| now < *at) => {
                    return refuse(Code::QUERY_NOT_FOUND, "can not find message");
                }
                Request::Send(send) if send.batch && self.max_batch_bytes.is_some_and(|max| send.body.len() > max) => {
                    return refuse(Code::SYSTEM_ERROR, "java.lang.RuntimeException: message body size exceeded");
                }
                Request::EarliestStoreTime(queue) if self.expired_queue == Some(queue.queue_id) => {
                    return Verdict::Respond(encode_reply::<NoSlice>(&call, &Reply::Timestamp(-1)));
                }
                Request::Pull(PullMessage { max, .. }) => *max = (*max).min(32),
                _ => {}
            }
            let mut frame = Vec::new();
            encode::binary_request(&request, RequestId(call.opaque), false, &mut frame);
            let Request::Send(send) = request else { return Verdict::Forward(frame) };
            let entries = batch::entries(if send.batch { send.body } else { &[] }).flatten();
            for text in entries.map(|entry| entry.properties).chain([send.properties]) {
                self.indexed_at
                    .extend(properties::get(text, UNIQ_KEY).map(|key| (key.into(), now.plus_ms(INDEX_LAG_MS))));
            }
            self.held.push((now.plus_ms(REORDER_MS), conn, frame));
            Verdict::Hold
        });
        let verdicts = verdicts.collect();
        buffer.drain(..used);
        verdicts
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.held.first().map(|(at, ..)| *at)
    }

    /// Returns the sends to store now, the newest first.
    pub fn release(&mut self, now: Instant) -> Vec<(ConnId, Vec<u8>)> {
        let count = if self.deadline().is_some_and(|at| at <= now) { self.held.len() } else { 0 };
        self.held.drain(..count).rev().map(|(_, conn, frame)| (conn, frame)).collect()
    }
}
