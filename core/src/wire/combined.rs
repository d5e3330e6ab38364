//! The bodies of `SEND_COMBINED`, which carries independent sends in one request and has one result for each.
//!
//! Integers are big-endian, and sizes are in bytes. A send has these fields:
//!
//! | Field | Size |
//! |---|---|
//! | Options: 1 and 2 as the header field `z`, 4 as `x`, 8 with a destination, 16 with a predecessor | 1 |
//! | Queue ID, system flags and flag | 4 each |
//! | Born time | 8 |
//! | Lengths of the properties and of the body | 2 and 4 |
//! | Destination: the producer group and the topic. Without it, those of the preceding send apply | 1 + length each |
//! | Predecessor, as the header field `y` | 1 + length |
//! | Properties and body | Their lengths |
//!
//! A result starts with its kind. Kind 0 is a stored message, and kind 1 is one whose deduplication outcome is
//! [`Dedup::New`]. Both continue with the queue ID (4), the queue offset (8) and the log position (8). Kind 2 continues with
//! the response frame that the send would have had as a request of its own.

use super::reply::{Dedup, Positions, Refusal, Reply, SendResponse};
use super::request::{Attempt, SendMessage};
use super::{WireError, encode};
use crate::ids::{Call, LogPos};
use crate::prelude::*;
use crate::time::Unix;

/// Maximum number of sends in a request. It bounds the size of the response, and the time under the broker's lock.
pub const MAX_SENDS: usize = 1024;
/// The template and the number of queues of a topic that a send creates.
pub const DEFAULT_TOPIC: &str = "TBW102";
pub const DEFAULT_QUEUES: i32 = 4;

const ANY_QUEUE: u8 = 4;
const HAS_DESTINATION: u8 = 8;
const HAS_PREDECESSOR: u8 = 16;
const HEADER_LEN: usize = 27;
const FRAME: u8 = 2;
const RECEIPT_LEN: usize = 21;

/// Appends a send to a request's body. Its names must have at most 255 bytes, and its properties at most 65,535.
/// `has_destination` may be `false` if the preceding send has the same group and topic.
#[inline]
pub fn write_send(send: &SendMessage<'_>, has_destination: bool, out: &mut Vec<u8>) {
    let bit = |is_set: bool, bit: u8| if is_set { bit } else { 0 };
    let mut header = [0; HEADER_LEN];
    header[0] = send.attempt.map_or(0, |attempt| attempt as u8)
        | bit(send.is_any_queue, ANY_QUEUE)
        | bit(has_destination, HAS_DESTINATION)
        | bit(send.after.is_some(), HAS_PREDECESSOR);
    header[1..5].copy_from_slice(&send.queue_id.to_be_bytes());
    header[5..9].copy_from_slice(&send.sys_flag.to_be_bytes());
    header[9..13].copy_from_slice(&send.flag.to_be_bytes());
    header[13..21].copy_from_slice(&send.born_at.0.to_be_bytes());
    header[21..23].copy_from_slice(&(send.properties.len() as u16).to_be_bytes());
    header[23..].copy_from_slice(&(send.body.len() as u32).to_be_bytes());
    out.extend_from_slice(&header);
    if has_destination {
        write_name(send.group, out);
        write_name(send.topic, out);
    }
    if let Some(key) = send.after {
        write_name(key, out);
    }
    out.extend_from_slice(send.properties.as_bytes());
    out.extend_from_slice(send.body);
}

fn write_name(name: &str, out: &mut Vec<u8>) {
    out.push(name.len() as u8);
    out.extend_from_slice(name.as_bytes());
}

/// Iterates over the sends of a request's body. Iteration ends after the first error.
pub fn sends(body: &[u8]) -> Sends<'_> {
    Sends { rest: body, len: body.len(), group: "", topic: "" }
}

/// Returns the number of sends in a request's body, up to [`MAX_SENDS`]. It does not validate them.
pub fn count(mut body: &[u8]) -> usize {
    let mut skip = || {
        let [options, .., p0, p1, b0, b1, b2, b3] = take::<HEADER_LEN>(&mut body)?;
        for _ in 0..2 * u8::from(options & HAS_DESTINATION != 0) + u8::from(options & HAS_PREDECESSOR != 0) {
            let [len] = take(&mut body)?;
            body.split_off(..usize::from(len))?;
        }
        body.split_off(..usize::from(u16::from_be_bytes([p0, p1])))?;
        body.split_off(..u32::from_be_bytes([b0, b1, b2, b3]) as usize).map(drop)
    };
    core::iter::from_fn(&mut skip).take(MAX_SENDS).count()
}

/// The iterator of [`sends`].
#[derive(Clone, Debug)]
pub struct Sends<'a> {
    rest: &'a [u8],
    len: usize,
    group: &'a str,
    topic: &'a str,
}

impl<'a> Sends<'a> {
    #[inline]
    fn read(&mut self) -> Option<SendMessage<'a>> {
        let mut header = self.rest.split_off(..HEADER_LEN)?;
        let [options] = take(&mut header)?;
        let queue_id = i32::from_be_bytes(take(&mut header)?);
        let sys_flag = i32::from_be_bytes(take(&mut header)?);
        let flag = i32::from_be_bytes(take(&mut header)?);
        let born_at = Unix(i64::from_be_bytes(take(&mut header)?));
        let properties_len = u16::from_be_bytes(take(&mut header)?).into();
        let body_len = u32::from_be_bytes(take(&mut header)?) as usize;
        if options & HAS_DESTINATION != 0 {
            self.group = self.name()?;
            self.topic = self.name()?;
        }
        let after = if options & HAS_PREDECESSOR == 0 { None } else { Some(self.name()?) };
        Some(SendMessage {
            group: self.group,
            topic: self.topic,
            default_topic: DEFAULT_TOPIC,
            default_topic_queues: DEFAULT_QUEUES,
            queue_id,
            sys_flag,
            born_at,
            flag,
            properties: str::from_utf8(self.rest.split_off(..properties_len)?).ok()?,
            reconsume_times: 0,
            max_reconsume_times: None,
            batch: false,
            attempt: match options & 3 {
                1 => Some(Attempt::First),
                2 => Some(Attempt::Repeated),
                _ => None,
            },
            after,
            is_any_queue: options & ANY_QUEUE != 0,
            body: self.rest.split_off(..body_len)?,
        })
    }

    fn name(&mut self) -> Option<&'a str> {
        let [len] = take(&mut self.rest)?;
        str::from_utf8(self.rest.split_off(..usize::from(len))?).ok()
    }
}

impl<'a> Iterator for Sends<'a> {
    type Item = Result<SendMessage<'a>, WireError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let at = self.len - self.rest.len();
        let send = self.read();
        if send.is_none() {
            self.rest = &[];
        }
        Some(send.ok_or(WireError::Malformed { item: "send", at }))
    }
}

#[inline]
fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*first)
}

/// The response to a combined request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CombinedResponse {
    /// As [`SendResponse::code`], for all stored messages. It replaces the codes in `results`.
    pub code: super::codes::Code,
    /// This broker's address, which is part of the message IDs.
    pub host: core::net::SocketAddr,
    /// The broker's setting `traceOn`.
    pub trace_on: bool,
    /// The result of each send, in order.
    pub results: Vec<Result<SendResponse, Refusal>>,
}

impl CombinedResponse {
    /// Iterates over the responses that the sends would have had as requests of their own.
    pub fn replies<L>(&self) -> impl Iterator<Item = Reply<L>> {
        self.results.iter().map(|result| self.reply(result))
    }

    fn reply<L>(&self, result: &Result<SendResponse, Refusal>) -> Reply<L> {
        result.clone().map_or_else(Reply::Refused, |sent| Reply::Sent(SendResponse { code: self.code, ..sent }))
    }

    /// Returns the body of the response to `call`.
    #[cfg(feature = "server")]
    pub(super) fn encode<L: AsRef<[u8]>>(&self, call: &Call) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.results.len() * RECEIPT_LEN);
        for result in &self.results {
            if let Ok(sent @ SendResponse { positions: Positions::One(at), dedup: None | Some(Dedup::New), .. }) =
                result
                && sent.host == self.host
                && sent.recall_handle.is_empty()
            {
                out.push(sent.dedup.is_some().into());
                out.extend_from_slice(&sent.queue_id.to_be_bytes());
                out.extend_from_slice(&sent.queue_offset.to_be_bytes());
                out.extend_from_slice(&at.0.to_be_bytes());
            } else {
                out.push(FRAME);
                encode::reply::<L>(call, &self.reply(result), &mut out);
            }
        }
        out
    }
}

/// The position of a stored message of a combined request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    pub queue_id: i32,
    pub queue_offset: u64,
    pub position: LogPos,
    /// Whether the deduplication outcome is [`Dedup::New`]. Otherwise the send has none.
    pub is_deduplicated: bool,
}

/// The result of one send, as the requester sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendOutcome<'a> {
    Stored(Receipt),
    /// A complete response frame.
    Frame(&'a [u8]),
}

/// Removes the next result from the body of a response. Returns `None` if the body ends before the result does.
#[inline]
pub fn read_outcome<'a>(body: &mut &'a [u8]) -> Option<SendOutcome<'a>> {
    let [kind] = take(body)?;
    if kind == FRAME {
        let len = (u32::from_be_bytes(*body.first_chunk()?) as usize).checked_add(4)?;
        return body.split_off(..len).map(SendOutcome::Frame);
    }
    Some(SendOutcome::Stored(Receipt {
        queue_id: i32::from_be_bytes(take(body)?),
        queue_offset: u64::from_be_bytes(take(body)?),
        position: LogPos(u64::from_be_bytes(take(body)?)),
        is_deduplicated: kind == 1,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn send_has_a_fixed_encoding() {
        let send = SendMessage {
            group: "G",
            topic: "T",
            queue_id: 2,
            sys_flag: 1,
            flag: 3,
            born_at: Unix(4),
            attempt: Some(Attempt::Repeated),
            after: Some("A"),
            is_any_queue: true,
            default_topic: DEFAULT_TOPIC,
            default_topic_queues: DEFAULT_QUEUES,
            properties: "k\u{1}v",
            reconsume_times: 0,
            max_reconsume_times: None,
            batch: false,
            body: b"hi",
        };
        let mut body = Vec::new();
        write_send(&send, true, &mut body);
        assert_eq!(
            body,
            b"\x1E\0\0\0\x02\0\0\0\x01\0\0\0\x03\0\0\0\0\0\0\0\x04\0\x03\0\0\0\x02\x01G\x01T\x01Ak\x01vhi"
        );
        let second = SendMessage { attempt: None, after: None, is_any_queue: false, ..send };
        write_send(&second, false, &mut body);
        assert_eq!(sends(&body).collect::<Vec<_>>(), [Ok(send), Ok(second)]);
        assert_eq!([count(&body), count(&body[..body.len() - 1])], [2, 1]);
    }

    #[test]
    fn results_have_a_fixed_encoding() {
        let mut body = &b"\x01\0\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x04\x02\0\0\0\x01x\0\0"[..];
        let receipt = Receipt { queue_id: 2, queue_offset: 3, position: LogPos(4), is_deduplicated: true };
        let expected = [Some(SendOutcome::Stored(receipt)), Some(SendOutcome::Frame(b"\0\0\0\x01x")), None];
        assert_eq!([(); 3].map(|()| read_outcome(&mut body)), expected);
    }
}
