//! A minimal blocking client for the remoting protocol, with JSON headers.
//!
//! It has no retries, routing or rebalancing, because a test must know whether each send was acknowledged, refused or
//! left unknown.

use crate::log::{Record, parse_records};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// Request codes, and the response code `QUERY_NOT_FOUND`.
#[expect(missing_docs, reason = "these are RocketMQ's names")]
pub mod code {
    pub const PULL_MESSAGE: i32 = 11;
    pub const QUERY_MESSAGE: i32 = 12;
    pub const QUERY_CONSUMER_OFFSET: i32 = 14;
    pub const UPDATE_CONSUMER_OFFSET: i32 = 15;
    pub const UPDATE_AND_CREATE_TOPIC: i32 = 17;
    pub const GET_ALL_TOPIC_CONFIG: i32 = 21;
    pub const GET_BROKER_RUNTIME_INFO: i32 = 28;
    pub const SEARCH_OFFSET_BY_TIMESTAMP: i32 = 29;
    pub const GET_MAX_OFFSET: i32 = 30;
    pub const GET_MIN_OFFSET: i32 = 31;
    pub const GET_ROUTEINFO_BY_TOPIC: i32 = 105;
    pub const SEND_MESSAGE_V2: i32 = 310;
    pub const SEND_BATCH_MESSAGE: i32 = 320;
    pub const QUERY_NOT_FOUND: i32 = 22;
}

/// Response codes of a pull.
#[expect(missing_docs, reason = "these are RocketMQ's names")]
pub mod pull_code {
    pub const FOUND: i32 = 0;
    pub const NO_NEW_MESSAGE: i32 = 19;
    pub const NO_MATCHED_MESSAGE: i32 = 20;
    pub const OFFSET_MOVED: i32 = 21;
}

const RESPONSE: i32 = 1;

/// A received frame.
#[derive(Clone, Debug)]
pub struct Frame {
    /// Request or response code.
    pub code: i32,
    /// Bit 0: response; bit 1: one-way.
    pub flag: i32,
    /// The request id, which matches a response to its request.
    pub opaque: i32,
    /// The peer's error message, usually empty.
    pub remark: String,
    /// Header fields.
    pub fields: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

impl Frame {
    /// Parses the header field `name` as an integer.
    pub fn number(&self, name: &str) -> i64 {
        let text = self.fields.get(name).unwrap_or_else(|| panic!("response has no field {name}: {self:?}"));
        text.parse().unwrap_or_else(|_| panic!("field {name} is not a number: {self:?}"))
    }
}

/// A response with a non-zero code.
#[derive(Clone, Debug)]
pub struct Refusal {
    pub code: i32,
    pub remark: String,
}

/// The result of a pull.
#[derive(Clone, Debug)]
pub struct PullResult {
    /// One of [`pull_code`].
    pub code: i32,
    /// The offset for the next pull.
    pub next: i64,
    /// First offset of the queue.
    pub min: i64,
    /// One past the last offset of the queue.
    pub max: i64,
    pub records: Vec<Record>,
}

/// A connection to a broker or NameServer.
#[derive(Debug)]
pub struct Connection {
    stream: TcpStream,
    received: Vec<u8>,
    opaque: i32,
    crc_optional: bool,
}

impl Connection {
    /// Connects to `HOST:PORT`, with read and write timeouts of 20 s.
    pub fn connect(address: &str) -> io::Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(Duration::from_secs(20)))?;
        stream.set_write_timeout(Some(Duration::from_secs(20)))?;
        Ok(Self { stream, received: Vec::new(), opaque: 0, crc_optional: false })
    }

    /// Accepts records without a whole-record checksum, for stores written by Apache RocketMQ.
    #[must_use]
    pub fn allow_missing_crc(mut self) -> Self {
        self.crc_optional = true;
        self
    }

    /// Encodes a request frame with a JSON header.
    pub fn frame(code: i32, opaque: i32, fields: &[(&str, &str)], body: &[u8]) -> Vec<u8> {
        let fields: serde_json::Map<String, Value> =
            fields.iter().map(|(name, value)| ((*name).to_owned(), json!(value))).collect();
        let header = json!({"code": code, "language": "OTHER", "version": 409, "opaque": opaque, "flag": 0, "extFields": fields});
        Self::frame_with_header(header.to_string().as_bytes(), body)
    }

    /// Encodes a frame with the given header bytes, which need not be valid JSON.
    pub fn frame_with_header(header: &[u8], body: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(8 + header.len() + body.len());
        bytes.extend((4 + header.len() as u32 + body.len() as u32).to_be_bytes());
        bytes.extend((header.len() as u32).to_be_bytes());
        bytes.extend(header);
        bytes.extend(body);
        bytes
    }

    /// Writes raw bytes.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)
    }

    pub fn stream(&self) -> &TcpStream {
        &self.stream
    }

    /// Sends a request without waiting for the response, and returns its request id (`opaque`).
    pub fn start_call(&mut self, code: i32, fields: &[(&str, &str)], body: &[u8]) -> io::Result<i32> {
        self.opaque += 1;
        let bytes = Self::frame(code, self.opaque, fields, body);
        self.write(&bytes)?;
        Ok(self.opaque)
    }

    /// Reads the next response, skipping requests from the server.
    pub fn read_response(&mut self) -> io::Result<Frame> {
        loop {
            let frame = self.read_frame()?;
            if frame.flag & RESPONSE != 0 {
                return Ok(frame);
            }
        }
    }

    /// Sends a request and waits for its response. No other request may be in flight on the connection.
    pub fn call(&mut self, code: i32, fields: &[(&str, &str)], body: &[u8]) -> io::Result<Frame> {
        let opaque = self.start_call(code, fields, body)?;
        let frame = self.read_response()?;
        assert_eq!(frame.opaque, opaque, "response is for another request: {frame:?}");
        Ok(frame)
    }

    fn read_frame(&mut self) -> io::Result<Frame> {
        loop {
            if let Some(length) = self.received.first_chunk().map(|length| 4 + u32::from_be_bytes(*length) as usize)
                && self.received.len() >= length
            {
                let frame = decode(&self.received[4..length])?;
                self.received.drain(..length);
                return Ok(frame);
            }
            let mut buffer = [0; 1 << 14];
            match self.stream.read(&mut buffer)? {
                0 => return Err(io::Error::new(ErrorKind::UnexpectedEof, "the server closed the connection")),
                length => self.received.extend_from_slice(&buffer[..length]),
            }
        }
    }

    /// Creates a topic with `queues` read queues and `queues` write queues.
    pub fn create_topic(&mut self, topic: &str, queues: u32) {
        self.create_topic_with(topic, queues, "");
    }

    /// Like [`Self::create_topic`], with `attributes` in the form `+NAME=VALUE`.
    pub fn create_topic_with(&mut self, topic: &str, queues: u32, attributes: &str) {
        self.start_create_topic_with(topic, queues, attributes).expect("send the create-topic request");
        let response = self.read_response().expect("create-topic response");
        assert_eq!(response.code, 0, "cannot create topic {topic}: {}", response.remark);
    }

    /// Sends a create-topic request without waiting, and returns its request id (`opaque`).
    pub fn start_create_topic(&mut self, topic: &str, queues: u32) -> io::Result<i32> {
        self.start_create_topic_with(topic, queues, "")
    }

    fn start_create_topic_with(&mut self, topic: &str, queues: u32, attributes: &str) -> io::Result<i32> {
        let queues = queues.to_string();
        let fields = [
            ("topic", topic),
            ("defaultTopic", "TBW102"),
            ("readQueueNums", queues.as_str()),
            ("writeQueueNums", queues.as_str()),
            ("perm", "6"),
            ("topicFilterType", "SINGLE_TAG"),
            ("topicSysFlag", "0"),
            ("order", "false"),
            ("attributes", attributes),
        ];
        self.start_call(code::UPDATE_AND_CREATE_TOPIC, &fields, b"")
    }

    /// Returns the header fields of a `SEND_MESSAGE_V2` request, which have one-letter names. If `queue` is -1, the
    /// broker selects the queue.
    pub fn send_fields<'a>(topic: &'a str, queue: &'a str, properties: &'a str) -> [(&'a str, &'a str); 13] {
        [
            ("a", "tests"),
            ("b", topic),
            ("c", "TBW102"),
            ("d", "4"),
            ("e", queue),
            ("f", "0"),
            ("g", "1700000000000"),
            ("h", "0"),
            ("i", properties),
            ("j", "0"),
            ("k", "false"),
            ("l", "0"),
            ("m", "false"),
        ]
    }

    /// Sends a message without waiting, and returns the request id (`opaque`).
    pub fn start_send(&mut self, topic: &str, queue: i32, tag: &str, body: &[u8]) -> io::Result<i32> {
        let properties = if tag.is_empty() { String::new() } else { format!("TAGS\u{1}{tag}\u{2}") };
        self.start_call(code::SEND_MESSAGE_V2, &Self::send_fields(topic, &queue.to_string(), &properties), body)
    }

    /// Sends a message with raw `properties` without waiting, and returns the request id (`opaque`).
    pub fn start_send_with(&mut self, topic: &str, queue: i32, properties: &str, body: &[u8]) -> io::Result<i32> {
        self.start_call(code::SEND_MESSAGE_V2, &Self::send_fields(topic, &queue.to_string(), properties), body)
    }

    /// Sends a batch of encoded `entries` without waiting, and returns the request id (`opaque`).
    pub fn start_send_batch(&mut self, topic: &str, queue: i32, entries: &[u8]) -> io::Result<i32> {
        let queue = queue.to_string();
        let fields =
            Self::send_fields(topic, &queue, "").map(|(name, value)| (name, if name == "m" { "true" } else { value }));
        self.start_call(code::SEND_BATCH_MESSAGE, &fields, entries)
    }

    /// Encodes one message of a batch.
    pub fn batch_entry(body: &[u8], properties: &str) -> Vec<u8> {
        let mut entry = Vec::with_capacity(22 + body.len() + properties.len());
        entry.extend((22 + body.len() as u32 + properties.len() as u32).to_be_bytes());
        entry.extend([0; 12]);
        entry.extend((body.len() as u32).to_be_bytes());
        entry.extend(body);
        entry.extend((properties.len() as u16).to_be_bytes());
        entry.extend(properties.as_bytes());
        entry
    }

    /// Commits a consumer group's offset for a queue.
    pub fn commit(&mut self, group: &str, topic: &str, queue: i32, offset: i64) {
        self.try_commit(group, topic, queue, offset).expect("commit response");
    }

    /// Like [`Self::commit`], but returns connection errors and refusals.
    pub fn try_commit(&mut self, group: &str, topic: &str, queue: i32, offset: i64) -> io::Result<()> {
        let queue = queue.to_string();
        let offset = offset.to_string();
        let fields = [
            ("consumerGroup", group),
            ("topic", topic),
            ("queueId", queue.as_str()),
            ("commitOffset", offset.as_str()),
        ];
        let response = self.call(code::UPDATE_CONSUMER_OFFSET, &fields, b"")?;
        if response.code == 0 {
            Ok(())
        } else {
            Err(io::Error::other(format!("commit was refused: {}", response.remark)))
        }
    }

    /// Sends a message and waits for the response. Returns the queue id and queue offset.
    pub fn send(&mut self, topic: &str, queue: i32, tag: &str, body: &[u8]) -> io::Result<Result<(i32, i64), Refusal>> {
        self.start_send(topic, queue, tag, body)?;
        let response = self.read_response()?;
        Ok(if response.code == 0 {
            Ok((response.number("queueId") as i32, response.number("queueOffset")))
        } else {
            Err(Refusal { code: response.code, remark: response.remark })
        })
    }

    /// Pulls once, without long polling. `tags` is `*` or `A || B`.
    pub fn pull(&mut self, topic: &str, queue: i32, offset: i64, max: usize, tags: &str) -> io::Result<PullResult> {
        let queue = queue.to_string();
        let offset = offset.to_string();
        let max = max.to_string();
        let fields = [
            ("consumerGroup", "tests"),
            ("topic", topic),
            ("queueId", &queue),
            ("queueOffset", &offset),
            ("maxMsgNums", &max),
            ("sysFlag", "4"),
            ("commitOffset", "0"),
            ("suspendTimeoutMillis", "0"),
            ("subscription", tags),
            ("subVersion", "0"),
            ("expressionType", "TAG"),
        ];
        let response = self.call(code::PULL_MESSAGE, &fields, b"")?;
        if !matches!(response.code, 0 | 19..=21) {
            return Err(io::Error::other(format!("pull was refused with code {}: {}", response.code, response.remark)));
        }
        Ok(PullResult {
            code: response.code,
            next: response.number("nextBeginOffset"),
            min: response.number("minOffset"),
            max: response.number("maxOffset"),
            records: parse_records(&response.body, self.crc_optional),
        })
    }

    /// Pulls all messages from `offset` to the end of the queue.
    pub fn pull_all(&mut self, topic: &str, queue: i32, mut offset: i64) -> Vec<Record> {
        let mut records = Vec::new();
        loop {
            let result = self.pull(topic, queue, offset, 32, "*").expect("pull response");
            match result.code {
                pull_code::FOUND => {
                    assert!(result.next > offset, "pull returned messages but did not advance past offset {offset}");
                    records.extend(result.records);
                    offset = result.next;
                }
                pull_code::NO_NEW_MESSAGE => return records,
                other => panic!("pulling {topic}/{queue} from {offset}: code {other}, {}..{}", result.min, result.max),
            }
        }
    }

    /// Returns the offset after the last message of a queue.
    pub fn max_offset(&mut self, topic: &str, queue: i32) -> i64 {
        self.call_ok(code::GET_MAX_OFFSET, &[("topic", topic), ("queueId", &queue.to_string())]).number("offset")
    }

    /// Returns the first offset of a queue.
    pub fn min_offset(&mut self, topic: &str, queue: i32) -> i64 {
        self.call_ok(code::GET_MIN_OFFSET, &[("topic", topic), ("queueId", &queue.to_string())]).number("offset")
    }

    /// Returns the offset of the first message stored at or after `time` (Unix ms).
    pub fn offset_at(&mut self, topic: &str, queue: i32, time: i64) -> i64 {
        let queue = queue.to_string();
        let time = time.to_string();
        let fields = [("topic", topic), ("queueId", queue.as_str()), ("timestamp", &time)];
        self.call_ok(code::SEARCH_OFFSET_BY_TIMESTAMP, &fields).number("offset")
    }

    /// Returns a consumer group's committed offset for a queue, or `None` if it has none.
    pub fn group_offset(&mut self, group: &str, topic: &str, queue: i32) -> Option<i64> {
        let queue = queue.to_string();
        let fields =
            [("consumerGroup", group), ("topic", topic), ("queueId", queue.as_str()), ("setZeroIfNotFound", "false")];
        let response = self.call(code::QUERY_CONSUMER_OFFSET, &fields, b"").expect("offset query response");
        (response.code == 0).then(|| response.number("offset"))
    }

    /// Returns the broker's topic table.
    pub fn topics(&mut self) -> Value {
        let response = self.call_ok(code::GET_ALL_TOPIC_CONFIG, &[]);
        serde_json::from_slice(&response.body).expect("topic table is JSON")
    }

    /// Returns the messages of `topic` with `key`, or with another key that has the same hash.
    pub fn query_by_key(&mut self, topic: &str, key: &str) -> Vec<Record> {
        let end = i64::MAX.to_string();
        let fields =
            [("topic", topic), ("key", key), ("maxNum", "64"), ("beginTimestamp", "0"), ("endTimestamp", end.as_str())];
        let response = self.call(code::QUERY_MESSAGE, &fields, b"").expect("key query response");
        let is_ok = matches!(response.code, 0 | code::QUERY_NOT_FOUND);
        assert!(is_ok, "query for key {key} was refused with code {}: {}", response.code, response.remark);
        parse_records(&response.body, self.crc_optional)
    }

    /// Sends a request and returns the response. Panics if the request is refused.
    pub fn call_ok(&mut self, code: i32, fields: &[(&str, &str)]) -> Frame {
        let response = self.call(code, fields, b"").expect("response");
        assert_eq!(response.code, 0, "request {code} with {fields:?} was refused: {}", response.remark);
        response
    }

    /// Queries a NameServer for the route of `topic`. Returns the addresses of the master and slaves named `broker`, by
    /// broker id.
    pub fn route(&mut self, topic: &str, broker: &str) -> BTreeMap<String, String> {
        let fields = [("topic", topic), ("acceptStandardJsonOnly", "true")];
        let body = self.call_ok(code::GET_ROUTEINFO_BY_TOPIC, &fields).body;
        let route: Value = serde_json::from_slice(&body).expect("route is JSON");
        let brokers = route["brokerDatas"].as_array().expect("route lists brokers");
        let found = brokers.iter().find(|data| data["brokerName"] == broker);
        let addresses = found.and_then(|data| data["brokerAddrs"].as_object()).into_iter().flatten();
        addresses.map(|(id, address)| (id.clone(), address.as_str().unwrap_or_default().to_owned())).collect()
    }

    /// Returns whether the NameServer has a route for `topic`.
    pub fn has_route(&mut self, topic: &str) -> bool {
        self.call(code::GET_ROUTEINFO_BY_TOPIC, &[("topic", topic)], b"").expect("route response").code == 0
    }
}

/// Fetches `/metrics` from the server at `address` and returns the HTTP response.
pub fn metrics(address: &str) -> String {
    let mut response = String::new();
    let mut stream = TcpStream::connect(address).expect("connect");
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").expect("send the HTTP request");
    stream.read_to_string(&mut response).expect("read the HTTP response");
    assert!(response.starts_with("HTTP/1.1 200 "), "{}", &response[..response.len().min(300)]);
    response
}

fn decode(frame: &[u8]) -> io::Result<Frame> {
    let invalid =
        |problem: &str| io::Error::new(ErrorKind::InvalidData, format!("invalid frame from the server: {problem}"));
    let kind = frame.first().ok_or_else(|| invalid("length is 0"))?;
    let length = frame.get(1..4).map(|length| u32::from_be_bytes([0, length[0], length[1], length[2]]) as usize);
    let header =
        length.and_then(|length| frame.get(4..4 + length)).ok_or_else(|| invalid("header is longer than the frame"))?;
    if *kind != 0 {
        return Err(invalid("binary header in response to a JSON request"));
    }
    let value: Value =
        serde_json::from_slice(header).map_err(|error| invalid(&format!("header is not valid JSON: {error}")))?;
    let number = |name: &str| {
        value[name].as_i64().map(|number| number as i32).ok_or_else(|| invalid(&format!("{name} is missing")))
    };
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let fields = value["extFields"].as_object().into_iter().flatten();
    Ok(Frame {
        code: number("code")?,
        flag: number("flag")?,
        opaque: number("opaque")?,
        remark: value["remark"].as_str().unwrap_or_default().to_owned(),
        fields: fields.map(|(name, value)| (name.clone(), text(value))).collect(),
        body: frame[4 + header.len()..].to_vec(),
    })
}
