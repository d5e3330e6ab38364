//! Decodes a SendMessage request one message at a time.
//!
//! An empty message or key takes two bytes on the wire and many more in memory, so decoding a whole request of several
//! megabytes before checking its limits could allocate gigabytes (SEC-10).

use bytes::Bytes;
use prost::encoding::{DecodeContext, WireType, decode_key, skip_field};
use prost::{Message as _, decode_length_delimiter};
use skylark_broker::view::Limits;
use skylark_core::prelude::*;
use skylark_core::time::Unix;

use crate::message::Draft;
use crate::proto::Message;
use crate::{Code, Status};

/// Maximum number of messages in one request.
const MAX_MESSAGES: usize = 1024;
/// Maximum encoded size of a message without its body. Every message within the property limits is smaller.
const MAX_HEADER_BYTES: usize = 64 << 10;
/// The field numbers of `SendMessageRequest.messages` and `Message.body`.
const MESSAGES: u32 = 1;
const BODY: u32 = 4;

/// Returns the messages of a request, which are at least one and have the same topic. Fails if any message is invalid.
pub fn parse_send_request(request: &Bytes, limits: &Limits, now: Unix) -> Result<Vec<Draft>, Status> {
    let mut drafts = Vec::<Draft>::with_capacity(1);
    let mut body_bytes = 0;
    let mut rest = &request[..];
    while let Some(encoded) = next_field(&mut rest, MESSAGES)? {
        if drafts.len() == MAX_MESSAGES {
            let message = format!("the request has more than {MAX_MESSAGES} messages; split it");
            return Err(Status::new(Code::PayloadTooLarge, message));
        }
        check_header_size(encoded)?;
        let draft = Draft::new(Message::decode(request.slice_ref(encoded)).map_err(|_| malformed())?, limits, now)?;
        if drafts.first().is_some_and(|first| first.topic != draft.topic) {
            let message = "the messages have different topics; send one request for each topic";
            return Err(Status::new(Code::MessageCorrupted, message));
        }
        body_bytes += draft.body.len();
        if body_bytes > limits.max_body {
            let max = limits.max_body;
            let message = format!("the message bodies exceed {max} bytes in total (maxMessageSize); split the request");
            return Err(Status::new(Code::MessageBodyTooLarge, message));
        }
        drafts.push(draft);
    }
    if drafts.is_empty() {
        return Err(Status::new(Code::MessageCorrupted, "the request has no messages; send at least one"));
    }
    Ok(drafts)
}

pub(crate) fn first_message(request: &Bytes) -> Option<Message> {
    let encoded = next_field(&mut &request[..], MESSAGES).ok()??;
    check_header_size(encoded).ok()?;
    Message::decode(request.slice_ref(encoded)).ok()
}

fn check_header_size(mut message: &[u8]) -> Result<(), Status> {
    let mut size = message.len();
    while size > MAX_HEADER_BYTES {
        let Some(body) = next_field(&mut message, BODY)? else {
            let message = format!("the message has {size} bytes of properties; move data into the body");
            return Err(Status::new(Code::MessagePropertiesTooLarge, message));
        };
        size -= body.len();
    }
    Ok(())
}

/// Advances past the next length-delimited field with the given number, and returns its content.
fn next_field<'a>(rest: &mut &'a [u8], number: u32) -> Result<Option<&'a [u8]>, Status> {
    while !rest.is_empty() {
        let (tag, wire_type) = decode_key(rest).map_err(|_| malformed())?;
        if (tag, wire_type) == (number, WireType::LengthDelimited) {
            let len = decode_length_delimiter(&mut *rest).map_err(|_| malformed())?;
            return rest.split_off(..len).map(Some).ok_or_else(malformed);
        }
        skip_field(wire_type, tag, rest, DecodeContext::default()).map_err(|_| malformed())?;
    }
    Ok(None)
}

fn malformed() -> Status {
    Status::new(Code::MessageCorrupted, "the request is not a valid SendMessageRequest; check the client's encoding")
}
