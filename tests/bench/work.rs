//! Benchmark workloads: the requests to send, and how to recognize their responses. Requests are encoded once, and only
//! the message ids change.

use std::sync::atomic::{AtomicU32, Ordering};

use skylark_core::ids::RequestId;
use skylark_core::record::batch::{self, BatchEntry};
use skylark_core::record::properties;
use skylark_core::time::Unix;
use skylark_core::wire::encode;
use skylark_core::wire::request::{Attempt, Request, SendMessage};

use crate::connections::{FrameLen, remoting_frame_len};

/// Default message body size in bytes.
pub(crate) const BODY: usize = 1024;
/// Messages requested per pull.
pub(crate) const PULL_BATCH: i32 = 32;
/// The benchmark topic and its number of queues.
pub(crate) const TOPIC: &str = "BenchTopic";
pub(crate) const QUEUES: i32 = 4;
/// Template for message ids. Each request replaces the last eight digits with a counter.
const KEY: &str = "7F00000100002A139A7C000000000000";
const COUNTER_DIGITS: usize = 8;
/// All workloads share the counter, so that no send repeats another.
static NEXT_ID: AtomicU32 = AtomicU32::new(0);
/// Template for user names. Each request replaces the last eight characters with the number of a user.
pub(crate) const USER: &str = "user-########";
/// The step from one request's user to the next. It is a prime above any number of users, so a workload visits each
/// user once per pass, in a scattered order.
const USER_STRIDE: usize = 2_654_435_761;

/// The fields that all sends share.
const SEND: SendMessage<'_> = SendMessage {
    group: "bench",
    topic: TOPIC,
    default_topic: "TBW102",
    default_topic_queues: QUEUES,
    queue_id: 0,
    sys_flag: 0,
    born_at: Unix(1_700_000_000_000),
    flag: 0,
    properties: "",
    reconsume_times: 0,
    max_reconsume_times: None,
    batch: false,
    attempt: None,
    after: None,
    is_any_queue: false,
    body: &[],
};

/// Parameters of the send requests in a benchmark.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SendSpec {
    /// Body size in bytes.
    pub(crate) body: usize,
    /// Whether to use JSON headers, as Java clients do, instead of binary headers.
    pub(crate) json: bool,
    /// Messages per request.
    pub(crate) batch: usize,
}

/// A pre-encoded request.
struct Frame {
    bytes: Vec<u8>,
    /// For each message id in the request, the index into `bytes` of its last eight hex digits. Each send overwrites
    /// these digits with a counter to make the id unique.
    counter_positions: Vec<usize>,
    /// For each user name in the request, the index into `bytes` of its last eight characters.
    user_positions: Vec<usize>,
}

/// The stream of requests that a connection sends.
pub(crate) struct Workload {
    /// Requests, sent round-robin.
    frames: Vec<Frame>,
    /// Messages per request.
    pub(crate) messages: u64,
    /// Text to send when a connection opens.
    pub(crate) greeting: &'static str,
    /// Splits the incoming bytes into frames.
    pub(crate) frame_len: FrameLen,
    /// Returns whether a frame is the response to a request. Panics on an error response.
    pub(crate) is_response: fn(&[u8]) -> bool,
    /// Returns the id of the request that a response belongs to. Only numbered workloads have distinct ids.
    pub(crate) request_id: fn(&[u8]) -> usize,
    /// Number of requests written so far.
    written: usize,
    /// Number of users that the requests are spread over.
    users: usize,
}

impl Workload {
    fn new(frames: Vec<Vec<u8>>, messages: usize, (frame_len, is_response): (FrameLen, fn(&[u8]) -> bool)) -> Self {
        let find = |bytes: &[u8], template: &str| {
            let found = bytes.windows(template.len()).enumerate().filter(|(_, text)| *text == template.as_bytes());
            found.map(|(at, _)| at + template.len() - COUNTER_DIGITS).collect()
        };
        let frame =
            |bytes: Vec<u8>| Frame { counter_positions: find(&bytes, KEY), user_positions: find(&bytes, USER), bytes };
        let frames = frames.into_iter().map(frame).collect();
        let messages = messages as u64;
        let request_id = remoting_request_id;
        Self { frames, messages, greeting: "", frame_len, is_response, request_id, written: 0, users: 1 }
    }

    /// Spreads the requests over `users` users, starting with user 0.
    pub(crate) fn for_users(self, users: usize) -> Self {
        Self { users, ..self }
    }

    /// Returns a workload of sends with binary headers, whose bodies start with a user's name. If `is_lite` is set, each
    /// message goes to that user's lite topic.
    pub(crate) fn user_sends(body: usize, is_lite: bool) -> Self {
        let frame = |queue_id| {
            let mut out = Vec::new();
            let body = user_body(USER, body);
            let encode = |send: &Request<'_>| encode::binary_request(send, RequestId(queue_id), false, &mut out);
            with_user_send(is_lite.then_some(USER), &body, queue_id, encode);
            out
        };
        Self::new((0..QUEUES).map(frame).collect(), 1, (remoting_frame_len, assert_success))
    }

    /// Returns a workload of sends to queue 0 that have a user's name as their key.
    pub(crate) fn keyed_sends(body: usize) -> Self {
        let properties = &format!("UNIQ_KEY\u{1}{KEY}\u{2}KEYS\u{1}{USER}\u{2}");
        let mut out = Vec::new();
        let send = Request::Send(SendMessage { properties, body: &vec![b'x'; body], ..SEND });
        encode::binary_request(&send, RequestId(0), false, &mut out);
        Self::requests(vec![out])
    }

    /// Returns a workload of 1 KiB sends to queue 0, with further `properties`.
    pub(crate) fn sends_with(properties: &str, sys_flag: i32) -> Self {
        let properties = &format!("UNIQ_KEY\u{1}{KEY}\u{2}{properties}");
        let mut out = Vec::new();
        let send = Request::Send(SendMessage { properties, sys_flag, body: &[b'x'; BODY], ..SEND });
        encode::binary_request(&send, RequestId(0), false, &mut out);
        Self::requests(vec![out])
    }

    /// Returns a workload of 1 KiB sends to queue 0 of each of `topics` in turn.
    pub(crate) fn topic_sends(topics: &[&str]) -> Self {
        let frame = |topic: &&str| {
            let properties = &format!("UNIQ_KEY\u{1}{KEY}\u{2}");
            let mut out = Vec::new();
            let send = Request::Send(SendMessage { topic, properties, body: &[b'x'; BODY], ..SEND });
            encode::binary_request(&send, RequestId(0), false, &mut out);
            out
        };
        Self::requests(topics.iter().map(frame).collect())
    }

    /// Returns a workload of encoded remoting requests.
    pub(crate) fn requests(frames: Vec<Vec<u8>>) -> Self {
        Self::new(frames, 1, (remoting_frame_len, assert_success))
    }

    /// Returns the default workload: 1 KiB sends with JSON headers, as Java clients use.
    pub(crate) fn default_sends() -> Self {
        Self::sends(SendSpec { body: BODY, json: true, batch: 1 })
    }

    /// Returns a workload of send requests for a broker.
    pub(crate) fn sends(spec: SendSpec) -> Self {
        Self::numbered_sends(spec, QUEUES as usize)
    }

    /// Like [`Self::sends`], with `count` distinct requests whose ids count from 0.
    pub(crate) fn numbered_sends(spec: SendSpec, count: usize) -> Self {
        Self::attempts(spec, count, None)
    }

    /// Like [`Self::numbered_sends`], with the request for deduplication that Skylark's clients add.
    pub(crate) fn attempts(spec: SendSpec, count: usize, attempt: Option<Attempt>) -> Self {
        let properties = format!("UNIQ_KEY\u{1}{KEY}\u{2}WAIT\u{1}true\u{2}");
        let text = vec![b'x'; spec.body];
        let mut batch_body = Vec::new();
        for _ in 0..spec.batch {
            batch::write(&BatchEntry { flag: 0, body: &text, properties: &properties }, &mut batch_body);
        }
        let is_batch = spec.batch > 1;
        let frame = |id| {
            let send = Request::Send(SendMessage {
                queue_id: id % QUEUES,
                properties: if is_batch { "" } else { &properties },
                batch: is_batch,
                attempt,
                after: None,
                is_any_queue: false,
                body: if is_batch { &batch_body } else { &text },
                ..SEND
            });
            let mut out = Vec::new();
            let write = if spec.json { encode::request } else { encode::binary_request };
            write(&send, RequestId(id), false, &mut out);
            out
        };
        Self::new((0..count as i32).map(frame).collect(), spec.batch, (remoting_frame_len, assert_success))
    }

    /// Returns a workload of route requests for a NameServer.
    pub(crate) fn routes(topics: &[String]) -> Self {
        let frame = |topic: &String| {
            let request = Request::Route { topic, standard_json: true, zone: None };
            let mut out = Vec::new();
            encode::request(&request, RequestId(1), false, &mut out);
            out
        };
        Self::new(topics.iter().map(frame).collect(), 1, (remoting_frame_len, assert_success))
    }

    /// Returns a workload that appends entries to a Redis stream.
    pub(crate) fn redis(body: usize) -> Self {
        fn frame_len(bytes: &[u8]) -> Option<usize> {
            let line = line_len(bytes)?;
            let text = bytes.first().filter(|kind| **kind == b'$').map_or(0, |_| parse_number(&bytes[1..line]) + 2);
            (line + text <= bytes.len()).then_some(line + text)
        }
        fn is_response(response: &[u8]) -> bool {
            assert!(response.first() == Some(&b'$'), "Redis returned an error: {}", String::from_utf8_lossy(response));
            true
        }
        let text = "x".repeat(body);
        let request = format!("*5\r\n$4\r\nXADD\r\n$5\r\nbench\r\n$1\r\n*\r\n$1\r\nd\r\n${body}\r\n{text}\r\n");
        Self::new(vec![request.into_bytes()], 1, (frame_len, is_response))
    }

    /// Returns a workload that publishes to a NATS JetStream stream, which acknowledges each message.
    pub(crate) fn nats(body: usize) -> Self {
        Self::numbered_nats(body, 1)
    }

    /// Like [`Self::nats`], with `count` distinct requests whose ids count from 0. The id is part of the reply subject.
    pub(crate) fn numbered_nats(body: usize, count: usize) -> Self {
        let request = |id| format!("PUB bench _INBOX.{id} {body}\r\n{}\r\n", "x".repeat(body)).into_bytes();
        Self::nats_requests((0..count).map(request).collect())
    }

    /// Returns a workload of NATS requests, whose reply subjects must have the form `_INBOX.ID`.
    pub(crate) fn nats_requests(requests: Vec<Vec<u8>>) -> Self {
        fn is_response(response: &[u8]) -> bool {
            let is_error = response.starts_with(b"-ERR") || response.windows(7).any(|bytes| bytes == b"\"error\"");
            assert!(!is_error, "NATS returned an error: {}", String::from_utf8_lossy(response));
            response.starts_with(b"MSG ")
        }
        Self {
            // All connections join one queue group, so that NATS delivers each acknowledgment to only one of them.
            greeting: "CONNECT {\"verbose\":false,\"pedantic\":false}\r\nSUB _INBOX.* bench 1\r\n",
            request_id: |response| parse_number(&response["MSG _INBOX.".len()..]),
            ..Self::new(requests, 1, (nats_frame_len, is_response))
        }
    }

    /// Returns the next request.
    pub(crate) fn next_request(&mut self) -> Vec<u8> {
        let mut request = Vec::new();
        self.write(&mut request);
        request
    }

    /// Appends the next request to `out`.
    pub(crate) fn write(&mut self, out: &mut Vec<u8>) {
        let frame = &self.frames[self.written % self.frames.len()];
        let from = out.len();
        out.extend_from_slice(&frame.bytes);
        for at in &frame.user_positions {
            write_hex(&mut out[from + at..], (self.written * USER_STRIDE % self.users) as u32);
        }
        self.written += 1;
        for at in &frame.counter_positions {
            write_hex(&mut out[from + at..], NEXT_ID.fetch_add(1, Ordering::Relaxed));
        }
    }
}

/// Overwrites the start of `out` with the eight hex digits of `number`.
fn write_hex(out: &mut [u8], mut number: u32) {
    for digit in out[..COUNTER_DIGITS].iter_mut().rev() {
        *digit = b"0123456789ABCDEF"[number as usize % 16];
        number /= 16;
    }
}

/// Returns the name of the user with this number, in the form of [`USER`].
pub(crate) fn user_name(user: usize) -> String {
    format!("user-{user:08X}")
}

/// Returns a body of `len` bytes that starts with `prefix`.
pub(crate) fn user_body(prefix: &str, len: usize) -> Vec<u8> {
    format!("{prefix:x<len$}").into_bytes()
}

/// Calls `encode` with a request that sends `body` to the benchmark topic, or to its lite topic `lite`.
pub(crate) fn with_user_send<T>(
    lite: Option<&str>,
    body: &[u8],
    queue_id: i32,
    encode: impl FnOnce(&Request<'_>) -> T,
) -> T {
    let lite = lite.map(|name| (properties::LITE_TOPIC, name));
    let properties = &properties::encode([(properties::UNIQ_KEY, KEY), ("WAIT", "true")].into_iter().chain(lite));
    encode(&Request::Send(SendMessage { queue_id, properties, body, ..SEND }))
}

/// Encodes a send to queue 0, whose body of `len` bytes starts with `id`.
pub(crate) fn numbered_send(lite: Option<&str>, id: usize, len: usize) -> Vec<u8> {
    let mut out = Vec::new();
    let body = user_body(&id.to_string(), len);
    with_user_send(lite, &body, 0, |send| encode::binary_request(send, RequestId(1), false, &mut out));
    out
}

/// The [`FrameLen`] of the NATS protocol.
pub(crate) fn nats_frame_len(bytes: &[u8]) -> Option<usize> {
    let line = line_len(bytes)?;
    let has_text = bytes.starts_with(b"MSG ");
    let text = if has_text { parse_number(bytes[..line].rsplit(|byte| *byte == b' ').next()?) + 2 } else { 0 };
    (line + text <= bytes.len()).then_some(line + text)
}

/// Returns the length of the first line, including its CRLF.
fn line_len(bytes: &[u8]) -> Option<usize> {
    bytes.windows(2).position(|end| end == b"\r\n").map(|at| at + 2)
}

/// Parses the decimal digits at the start of `text`.
pub(crate) fn parse_number(text: &[u8]) -> usize {
    let digits = text.iter().take_while(|byte| byte.is_ascii_digit());
    digits.fold(0, |number, digit| number * 10 + usize::from(digit - b'0'))
}

/// Returns the `opaque` field of a remoting frame with a binary or JSON header.
fn remoting_request_id(frame: &[u8]) -> usize {
    const NAME: &[u8] = b"\"opaque\":";
    if frame[4] == 1 {
        // The field follows two length prefixes, the code, the language and the version.
        return u32::from_be_bytes(*frame[13..].first_chunk().expect("a complete header")) as usize;
    }
    let at = frame.windows(NAME.len()).position(|name| name == NAME).expect("an opaque field");
    parse_number(&frame[at + NAME.len()..])
}

/// Asserts that `frame` is a success response, so that errors never count as throughput. Always returns `true`.
pub(crate) fn assert_success(frame: &[u8]) -> bool {
    let is_ok = if frame[4] == 1 { frame[8..10] == [0, 0] } else { frame[8..].starts_with(b"{\"code\":0,") };
    assert!(is_ok, "refused: {}", String::from_utf8_lossy(&frame[8..frame.len().min(400)]));
    true
}
