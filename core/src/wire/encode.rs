//! Encodes requests and responses directly into a byte vector.
//!
//! The writer starts a frame, appends its fields, and fills in the lengths at the end. JSON headers are compact and
//! have sorted keys. A response uses a binary header if the request did and the code fits in 16 bits. Frequent
//! responses avoid `core::fmt`.

use super::codes::{Language, VERSION, request as rc};
use super::frame::Frame;
use super::id::{crc, write_offset_id};
use super::reply::{GenericResponse, Positions, Reply, SendResponse};
#[cfg(not(feature = "all-requests"))]
use super::request::Group;
use super::request::{Admin, Boundary, LastRead, PullMessage, QueueRef, Request, SendMessage};
use super::types::{RegisterBroker, TopicConfig};
use super::{body, json};
use crate::ids::{Call, RequestId};
use crate::prelude::*;
#[cfg(feature = "server")]
use crate::wire::ha::{ADD_MEMBER, REMOVE_MEMBER};
use crate::wire::reason::{REASON, RETRY_AFTER};

/// Maximum length of an offset message id plus a comma, in bytes.
const ID_BYTES: usize = 57;

/// The default `MSG_REGION` and `TRACE_ON` fields that start a send response, in binary and in JSON form.
const REGION: [&[u8]; 2] = [
    b"\0\x0AMSG_REGION\0\0\0\x0DDefaultRegion\0\x08TRACE_ON\0\0\0\x04true",
    b",\"extFields\":{\"MSG_REGION\":\"DefaultRegion\",\"TRACE_ON\":\"true\"",
];
/// Capacity to reserve for a request header. Most headers are smaller.
const HEADER_CAPACITY: usize = 384;

/// Writes one frame to `out`.
pub(super) struct Writer<'o> {
    out: &'o mut Vec<u8>,
    start: usize,
    binary: bool,
    flag: i32,
    opaque: i32,
    remark: Option<&'o str>,
    /// Whether a field has been written. Used only for JSON headers.
    has_fields: bool,
    /// The offset in `out` of the length prefix of the fields. Used only for binary headers.
    fields_len_at: usize,
}

impl<'o> Writer<'o> {
    #[cfg_attr(not(target_family = "wasm"), inline(always))]
    fn new(out: &'o mut Vec<u8>, binary: bool, code: i32, flag: i32, opaque: i32, remark: Option<&'o str>) -> Self {
        let start = out.len();
        let binary_code = i16::try_from(code).ok().filter(|_| binary);
        let mut writer = Self {
            out,
            start,
            binary: binary_code.is_some(),
            flag,
            opaque,
            remark,
            has_fields: false,
            fields_len_at: 0,
        };
        let out = &mut *writer.out;
        if let Some(code) = binary_code {
            let remark = remark.unwrap_or_default();
            let mut header = [0; 25];
            header[8..10].copy_from_slice(&code.to_be_bytes());
            header[10] = Language::RUST.0;
            header[11..13].copy_from_slice(&(VERSION as i16).to_be_bytes());
            header[13..17].copy_from_slice(&opaque.to_be_bytes());
            header[17..21].copy_from_slice(&flag.to_be_bytes());
            header[21..].copy_from_slice(&(remark.len() as u32).to_be_bytes());
            out.extend_from_slice(&header);
            out.extend_from_slice(remark.as_bytes());
            writer.fields_len_at = out.len();
            out.extend_from_slice(&[0; 4]);
        } else {
            out.extend_from_slice(b"\0\0\0\0\0\0\0\0{\"code\":");
            json::int(out, code.into());
        }
        writer
    }

    /// Writes a field whose value the closure `value` appends. The value is not escaped.
    #[inline]
    fn field(&mut self, key: &str, value: impl FnOnce(&mut Vec<u8>)) {
        if self.binary {
            if let [name] = key.as_bytes() {
                // Fast path: send requests use one-character field names, which need one write instead of three.
                self.out.extend_from_slice(&[0, 1, *name, 0, 0, 0, 0]);
            } else {
                self.out.extend_from_slice(&(key.len() as u16).to_be_bytes());
                self.out.extend_from_slice(key.as_bytes());
                self.out.extend_from_slice(&[0; 4]);
            }
            let at = self.out.len();
            value(self.out);
            let len = (self.out.len() - at) as u32;
            put_u32(self.out, at - 4, len);
        } else {
            self.out.extend_from_slice(if self.has_fields { b",\"" } else { b",\"extFields\":{\"" });
            self.has_fields = true;
            self.out.extend_from_slice(key.as_bytes());
            self.out.extend_from_slice(b"\":\"");
            value(self.out);
            self.out.push(b'"');
        }
    }

    /// Writes a string field. A binary header omits an empty string, which peers treat as missing anyway.
    pub(super) fn str(&mut self, key: &str, value: &str) {
        if self.binary && value.is_empty() {
            return;
        }
        let binary = self.binary;
        self.field(key, |out| if binary { out.extend_from_slice(value.as_bytes()) } else { json::escaped(out, value) });
    }

    /// Writes the `MSG_REGION` and `TRACE_ON` header fields of a send response. Must be called before any
    /// other field is written.
    #[inline]
    fn region(&mut self, trace_on: bool) {
        if !trace_on {
            self.str("MSG_REGION", "DefaultRegion");
            return self.str("TRACE_ON", "false");
        }
        self.out.extend_from_slice(REGION[usize::from(!self.binary)]);
        self.has_fields = true;
    }

    fn opt_str(&mut self, key: &str, value: Option<&str>) {
        if let Some(value) = value {
            self.str(key, value);
        }
    }

    /// Writes an optional field that no wasm module sets. Wasm builds omit the code, because their size is limited.
    #[inline]
    fn native_opt_str(&mut self, key: &str, value: Option<&str>) {
        if cfg!(not(target_family = "wasm")) {
            self.opt_str(key, value);
        }
    }

    pub(super) fn int(&mut self, key: &str, value: impl Into<i64>) {
        let value = value.into();
        self.field(key, |out| json::int(out, value));
    }

    pub(super) fn bool(&mut self, key: &str, value: bool) {
        self.field(key, |out| out.extend_from_slice(if value { b"true" } else { b"false" }));
    }

    pub(super) fn queue(&mut self, queue: &QueueRef<'_>) {
        self.str("topic", queue.topic);
        self.int("queueId", queue.queue_id);
    }

    /// Completes the header, appends `body` and fills in the lengths. The frame length includes `trailing_len` further
    /// bytes that the caller sends.
    #[cfg_attr(not(target_family = "wasm"), inline(always))]
    fn finish(self, body: &[u8], trailing_len: usize) {
        let Self { out, start, binary, flag, opaque, remark, has_fields, fields_len_at } = self;
        if binary {
            let len = (out.len() - fields_len_at - 4) as u32;
            put_u32(out, fields_len_at, len);
        } else {
            out.extend_from_slice(if has_fields { b"},\"flag\":" } else { b",\"flag\":" });
            json::int(out, flag.into());
            out.extend_from_slice(b",\"language\":\"RUST\",\"opaque\":");
            json::int(out, opaque.into());
            if let Some(remark) = remark {
                out.extend_from_slice(b",\"remark\":");
                json::string(out, remark);
            }
            out.extend_from_slice(b",\"version\":");
            json::int(out, VERSION.into());
            out.push(b'}');
        }
        let header = (out.len() - start - 8) as u32;
        out.extend_from_slice(body);
        let total = (out.len() - start - 4 + trailing_len) as u32;
        put_u32(out, start, total);
        put_u32(out, start + 4, u32::from(binary) << 24 | (header & 0x00FF_FFFF));
    }
}

fn put_u32(out: &mut [u8], at: usize, value: u32) {
    if let Some(slot) = out.get_mut(at..at + 4) {
        slot.copy_from_slice(&value.to_be_bytes());
    }
}

/// Encodes a request that has no [`Request`] variant.
pub fn extension(code: i32, fields: &[(&str, &str)]) -> Vec<u8> {
    let mut frame = Vec::new();
    let mut w = Writer::new(&mut frame, false, code, 0, 0, None);
    for (name, value) in fields {
        w.str(name, value);
    }
    w.finish(&[], 0);
    frame
}

/// Encodes a parsed request again, with Skylark's language and version. Its fields and body are unchanged, so its signature
/// stays valid. Returns `None` if a field has a name or value that no client writes.
pub fn forwarded(request: &Frame<'_>) -> Option<Vec<u8>> {
    let mut frame = Vec::with_capacity(request.body().len() + 512);
    let mut w = Writer::new(&mut frame, request.is_binary(), request.code(), request.flag(), request.opaque(), None);
    for (name, value) in request.fields() {
        // The writer does not escape names.
        let is_plain = name.iter().all(|byte| byte.is_ascii_graphic() && !b"\"\\".contains(byte));
        w.str(str::from_utf8(name).ok().filter(|_| is_plain)?, str::from_utf8(value).ok()?);
    }
    w.finish(request.body(), 0);
    Some(frame)
}

/// Returns the log slices to send, in order, after the bytes that [`reply`] wrote.
pub fn slices<L>(reply: &Reply<L>) -> &[L] {
    match reply {
        Reply::Pulled(pulled) => &pulled.slices,
        Reply::Generic(response) => &response.slices,
        #[cfg(feature = "server")]
        Reply::Delivered(delivered) => &delivered.slices,
        Reply::Messages(slices) | Reply::Queried { slices, .. } => slices,
        _ => &[],
    }
}

/// Appends a response frame to `out`, without the stored messages in its body (see [`slices`]). The frame length
/// includes those messages, so the driver must send them immediately afterward. Writes nothing for a one-way request.
pub fn reply<L: AsRef<[u8]>>(call: &Call, reply: &Reply<L>, out: &mut Vec<u8>) {
    match reply {
        _ if call.oneway => {}
        // Only a broker responds to a send, so the clients' wasm modules omit this code.
        #[cfg(feature = "server")]
        Reply::Sent(sent) if call.binary => write_send_response::<true>(call.opaque, sent, out),
        #[cfg(feature = "server")]
        Reply::Sent(sent) => write_send_response::<false>(call.opaque, sent, out),
        _ => write_other_response(call, reply, out),
    }
}

fn write_other_response<L: AsRef<[u8]>>(call: &Call, reply: &Reply<L>, out: &mut Vec<u8>) {
    let remark = match reply {
        Reply::Refused(refusal) => Some(&*refusal.remark),
        Reply::Pulled(pulled) => Some(pulled.remark).filter(|r| !r.is_empty()),
        _ => None,
    };
    let trailing_len = slices(reply).iter().map(|l| l.as_ref().len()).sum();
    let mut w = Writer::new(out, call.binary, reply.code().0, 1, call.opaque, remark);
    let mut body: &[u8] = &[];
    #[cfg(feature = "server")]
    let results;
    match reply {
        #[cfg(feature = "server")]
        Reply::Combined(combined) => {
            w.region(combined.trace_on);
            w.field("msgId", |out| write_offset_id(out, &combined.host, crate::ids::LogPos(0)));
            results = combined.encode::<L>(call);
            body = &results;
        }
        Reply::HeartbeatDone { sub_changed } => {
            w.bool("IS_SUB_CHANGE", *sub_changed);
            w.bool("IS_SUPPORT_HEART_BEAT_V2", true);
        }
        Reply::Done | Reply::Messages(_) | Reply::Sent(_) => {}
        Reply::Refused(refusal) => {
            w.opt_str(REASON, refusal.reason.map(super::reason::Reason::name));
            if let Some(ms) = refusal.retry_after_ms {
                w.int(RETRY_AFTER, ms);
            }
        }
        Reply::Pulled(pulled) => {
            w.int("maxOffset", pulled.max);
            w.int("minOffset", pulled.min);
            w.int("nextBeginOffset", pulled.next);
            w.int("suggestWhichBrokerId", pulled.suggested_broker);
            if let Some(stored) = pulled.previous {
                w.int("lastStoreTimestamp", stored.0);
            }
        }
        Reply::Queried { last_indexed: (time, at), .. } => {
            w.int("indexLastUpdatePhyoffset", at.0 as i64);
            w.int("indexLastUpdateTimestamp", time.0);
        }
        Reply::Generic(GenericResponse { fields, body: bytes, .. }) => {
            for (key, value) in fields {
                w.str(key, value);
            }
            body = bytes;
        }
        #[cfg(feature = "server")]
        Reply::Delivered(delivered) => w.int("popTime", delivered.popped_at.0),
        Reply::Offset(offset) => w.int("offset", *offset),
        Reply::Timestamp(at) => w.int("timestamp", *at),
        Reply::Body(bytes) => body = bytes,
        Reply::Registered { master, ha, body: bytes } => {
            w.opt_str("haServerAddr", ha.as_deref());
            w.opt_str("masterAddr", master.as_deref());
            body = bytes;
        }
    }
    w.finish(body, trailing_len);
}

/// Writes a send response, the most frequent kind. The function is monomorphized per header format, so that fields need
/// no format check.
#[inline(never)]
fn write_send_response<const BINARY: bool>(opaque: i32, sent: &SendResponse, out: &mut Vec<u8>) {
    let mut w = Writer::new(out, BINARY, sent.code.0, 1, opaque, None);
    let host = &sent.host;
    w.region(sent.trace_on);
    w.field("msgId", |out| match &sent.positions {
        Positions::One(at) => write_offset_id(out, host, *at),
        Positions::Many(all) => {
            out.reserve(all.len() * ID_BYTES);
            for (i, at) in all.iter().enumerate() {
                if i > 0 {
                    out.push(b',');
                }
                write_offset_id(out, host, *at);
            }
        }
    });
    // Call `field` directly for speed. Unlike `int` and `str`, it is inlined, so the key is a compile-time constant.
    w.field("queueId", |out| json::int(out, sent.queue_id.into()));
    w.field("queueOffset", |out| json::int(out, sent.queue_offset as i64));
    if let Some(dedup) = sent.dedup {
        w.int("dedup", dedup as i32);
    }
    if !sent.recall_handle.is_empty() {
        // A handle is Base64, so it needs no escaping.
        w.field("recallHandle", |out| out.extend_from_slice(sent.recall_handle.as_bytes()));
    }
    let key = sent.unique_key.as_bytes();
    let binary = w.binary;
    if !key.is_empty() {
        w.field("transactionId", |out| if binary { out.extend_from_slice(key) } else { json::escaped_utf8(out, key) });
    }
    w.finish(&[], 0);
}

impl Request<'_> {
    /// Returns the request code that [`request`] encodes for this request.
    pub fn code(&self) -> i32 {
        match self {
            Self::Send(send) if send.batch => rc::SEND_BATCH_MESSAGE,
            Self::Send(_) => rc::SEND_MESSAGE_V2,
            Self::SendReply(_) => rc::SEND_REPLY_MESSAGE_V2,
            Self::Pull(_) => rc::PULL_MESSAGE,
            Self::QueryMessage(_) => rc::QUERY_MESSAGE,
            Self::QueryOffset { .. }
            | Self::ClaimQueue { .. }
            | Self::StartGroup { .. }
            | Self::ReportFailure { .. } => rc::QUERY_CONSUMER_OFFSET,
            Self::UpdateOffset { .. } => rc::UPDATE_CONSUMER_OFFSET,
            Self::SearchOffset { .. } => rc::SEARCH_OFFSET_BY_TIMESTAMP,
            Self::MaxOffset(_) => rc::GET_MAX_OFFSET,
            Self::MinOffset(_) => rc::GET_MIN_OFFSET,
            Self::EarliestStoreTime(_) => rc::GET_EARLIEST_MSG_STORETIME,
            Self::ViewMessage { .. } => rc::VIEW_MESSAGE_BY_ID,
            Self::Heartbeat(_) => rc::HEART_BEAT,
            Self::UnregisterClient { .. } => rc::UNREGISTER_CLIENT,
            Self::SendBack { .. } => rc::CONSUMER_SEND_MSG_BACK,
            Self::ConsumerList { .. } => rc::GET_CONSUMER_LIST_BY_GROUP,
            Self::NotifyConsumerIds { .. } => rc::NOTIFY_CONSUMER_IDS_CHANGED,
            Self::UpdateTopic { .. } => rc::UPDATE_AND_CREATE_TOPIC,
            Self::TopicConfigs => rc::GET_ALL_TOPIC_CONFIG,
            #[cfg(not(target_family = "wasm"))]
            Self::ConfigPage { groups: false, .. } => rc::GET_ALL_TOPIC_CONFIG,
            #[cfg(not(target_family = "wasm"))]
            Self::ConfigPage { groups: true, .. } => rc::GET_ALL_SUBSCRIPTIONGROUP_CONFIG,
            Self::BrokerInfo => rc::GET_BROKER_RUNTIME_INFO,
            Self::DeleteExpired => rc::DELETE_EXPIRED_COMMITLOG,
            Self::TopicStats { .. } => rc::GET_TOPIC_STATS_INFO,
            Self::ConsumeStats { .. } => rc::GET_CONSUME_STATS,
            Self::RegisterBroker(_) => rc::REGISTER_BROKER,
            Self::UnregisterBroker { .. } => rc::UNREGISTER_BROKER,
            Self::Route { .. } => rc::GET_ROUTEINFO_BY_TOPIC,
            Self::Authenticate { .. } => rc::AUTHENTICATE,
            Self::ClusterInfo => rc::GET_BROKER_CLUSTER_INFO,
            Self::TopicList => rc::GET_ALL_TOPIC_LIST_FROM_NAMESERVER,
            Self::Namesrv(family) => family.code(),
            Self::Producer(family) => family.code(),
            Self::Admin(family) => family.code(),
            Self::Group(family) => family.code(),
            Self::Pop(family) => family.code(),
            Self::Lite(family) => family.code(),
            #[cfg(feature = "server")]
            Self::Delivery(family) => family.code(),
            Self::Lane(family) => family.code(),
            Self::Bridge(family) => family.code(),
            Self::Catalog(family) => family.code(),
            Self::Auth(family) => family.code(),
            #[cfg(feature = "server")]
            Self::RemoveMember { .. } => REMOVE_MEMBER,
            #[cfg(feature = "server")]
            Self::AddMember { .. } => ADD_MEMBER,
            Self::Unknown { code } => *code,
        }
    }
}

/// Appends a complete request frame with a JSON header. The response carries the same `request_id`.
pub fn request(request: &Request<'_>, request_id: RequestId, oneway: bool, out: &mut Vec<u8>) {
    write(request, request_id, oneway, false, out);
}

/// Like [`request`], with a binary header.
pub fn binary_request(request: &Request<'_>, request_id: RequestId, oneway: bool, out: &mut Vec<u8>) {
    write(request, request_id, oneway, true, out);
}

fn write(request: &Request<'_>, request_id: RequestId, oneway: bool, binary: bool, out: &mut Vec<u8>) {
    let mut encoded = Vec::new();
    let mut body: &[u8] = &[];
    out.reserve(
        HEADER_CAPACITY + if let Request::Send(send) = request { send.body.len() + send.properties.len() } else { 0 },
    );
    let mut w = Writer::new(out, binary, request.code(), if oneway { 2 } else { 0 }, request_id.0, None);
    match request {
        Request::Send(send) | Request::SendReply(send) => {
            send_fields(&mut w, send);
            body = send.body;
        }
        Request::Pull(pull) => pull_fields(&mut w, pull),
        Request::QueryMessage(query) => {
            w.bool("_UNIQUE_KEY_QUERY", query.unique);
            w.int("beginTimestamp", query.start.0);
            w.int("endTimestamp", query.end.0);
            w.str("key", query.key);
            w.int("maxNum", query.max);
            w.str("topic", query.topic);
            w.native_opt_str("indexType", query.by_tag.then_some("T"));
        }
        #[cfg(not(target_family = "wasm"))]
        Request::ConfigPage { groups, from, max } => {
            w.int(if *groups { "groupSeq" } else { "topicSeq" }, *from);
            if let Some(max) = max {
                w.int(if *groups { "maxGroupNum" } else { "maxTopicNum" }, *max);
            }
        }
        Request::QueryOffset { group, queue, zero_if_none } => {
            w.str("consumerGroup", group);
            w.queue(queue);
            w.bool("setZeroIfNotFound", *zero_if_none);
        }
        Request::ReportFailure { group, queue, offset, delay_ms, failure } => {
            w.str("consumerGroup", group);
            w.queue(queue);
            w.int("offset", *offset);
            w.int("delay", *delay_ms);
            w.str("failure", failure);
        }
        Request::StartGroup { group, last, at } => {
            w.str("consumerGroup", group);
            w.queue(last);
            w.bool("setZeroIfNotFound", false);
            w.int("startAt", at.map_or(-1, |at| at.0.max(0)));
        }
        Request::ClaimQueue { group, queue, claim } => {
            w.str("consumerGroup", group);
            w.queue(queue);
            w.bool("setZeroIfNotFound", false);
            w.str("claim", claim.name());
        }
        Request::UpdateOffset { group, queue, offset, last_read } => {
            w.str("consumerGroup", group);
            w.queue(queue);
            w.int("commitOffset", *offset);
            last_read_fields(&mut w, *last_read);
        }
        Request::SearchOffset { queue, timestamp, boundary, lite } => {
            w.native_opt_str("liteTopic", *lite);
            w.queue(queue);
            w.int("timestamp", timestamp.0);
            w.str("boundaryType", if *boundary == Boundary::Upper { "UPPER" } else { "LOWER" });
        }
        Request::MaxOffset(queue) | Request::MinOffset(queue) | Request::EarliestStoreTime(queue) => w.queue(queue),
        Request::Authenticate { token } => body = token.as_bytes(),
        Request::ViewMessage { position } => w.int("offset", *position),
        Request::Heartbeat(heartbeat) => encoded = body::heartbeat::encode(heartbeat),
        Request::UnregisterClient { client_id, producer_group, consumer_group } => {
            w.str("clientID", client_id);
            w.opt_str("producerGroup", *producer_group);
            w.opt_str("consumerGroup", *consumer_group);
        }
        Request::SendBack { position, group, delay_level, origin_id, origin_topic, max_reconsume_times, failure } => {
            w.int("offset", *position);
            w.str("group", group);
            w.int("delayLevel", *delay_level);
            w.str("originMsgId", origin_id);
            w.str("originTopic", origin_topic);
            w.bool("unitMode", false);
            if let Some(max) = max_reconsume_times {
                w.int("maxReconsumeTimes", *max);
            }
            w.opt_str("failure", *failure);
        }
        Request::ConsumerList { group } => w.str("consumerGroup", group),
        Request::NotifyConsumerIds { group, topic } => {
            w.str("consumerGroup", group);
            w.opt_str("topic", *topic);
        }
        Request::UpdateTopic { config } => topic_fields(&mut w, config),
        Request::TopicStats { topic } => w.str("topic", topic),
        Request::ConsumeStats { group, topic, topics: _ } => {
            w.str("consumerGroup", group);
            w.opt_str("topic", *topic);
        }
        Request::RegisterBroker(broker) => {
            encoded = body::register::encode(broker);
            register_fields(&mut w, broker, &encoded);
        }
        Request::UnregisterBroker { cluster, name, address, id } => {
            w.str("brokerAddr", address);
            w.int("brokerId", *id);
            w.str("brokerName", name);
            w.str("clusterName", cluster);
        }
        Request::Route { topic, standard_json, zone: _ } => {
            w.str("topic", topic);
            w.bool("acceptStandardJsonOnly", *standard_json);
        }
        #[cfg(feature = "server")]
        Request::RemoveMember { member } | Request::AddMember { member } => w.str("member", member),
        // Clients send these two admin requests too, so they must be encoded without the `all-requests` feature, which
        // the browser client omits.
        Request::Admin(Admin::TopicGroups { topic }) => w.str("topic", topic),
        Request::Admin(Admin::ConsumerConnections { group }) => w.str("consumerGroup", group),
        #[cfg(feature = "all-requests")]
        Request::Namesrv(family) => body = family.write(&mut w),
        Request::Producer(family) => body = family.write(&mut w),
        #[cfg(feature = "all-requests")]
        Request::Admin(family) => body = family.write(&mut w),
        #[cfg(feature = "all-requests")]
        Request::Group(family) => body = family.write(&mut w),
        Request::Pop(family) => body = family.write(&mut w),
        Request::Lite(family) => body = family.write(&mut w),
        #[cfg(feature = "server")]
        Request::Delivery(family) => body = family.write(&mut w),
        Request::Lane(family) => body = family.write(&mut w),
        #[cfg(feature = "all-requests")]
        Request::Bridge(family) => body = family.write(&mut w),
        #[cfg(feature = "all-requests")]
        Request::Catalog(family) => body = family.write(&mut w),
        #[cfg(feature = "all-requests")]
        Request::Auth(family) => body = family.write(&mut w),
        #[cfg(not(feature = "all-requests"))]
        Request::Group(Group::Lock { queues } | Group::Unlock { queues }) => body = queues.0,
        #[cfg(not(feature = "all-requests"))]
        Request::Namesrv(_)
        | Request::Admin(_)
        | Request::Group(_)
        | Request::Auth(_)
        | Request::Bridge(_)
        | Request::Catalog(_) => {}
        Request::TopicConfigs
        | Request::BrokerInfo
        | Request::DeleteExpired
        | Request::ClusterInfo
        | Request::TopicList
        | Request::Unknown { .. } => {}
    }
    w.finish(if encoded.is_empty() { body } else { &encoded }, 0);
}

fn send_fields(w: &mut Writer<'_>, send: &SendMessage<'_>) {
    w.str("a", send.group);
    w.str("b", send.topic);
    w.str("c", send.default_topic);
    w.int("d", send.default_topic_queues);
    w.int("e", send.queue_id);
    w.int("f", send.sys_flag);
    w.int("g", send.born_at.0);
    w.int("h", send.flag);
    w.str("i", send.properties);
    // The following fields are optional: a broker uses 0 or `false` for a missing one.
    if send.reconsume_times != 0 {
        w.int("j", send.reconsume_times);
    }
    if let Some(max) = send.max_reconsume_times {
        w.int("l", max);
    }
    if send.batch {
        w.bool("m", true);
    }
    if send.is_any_queue {
        w.int("x", 1);
    }
    if let Some(key) = send.after {
        w.str("y", &["+", key].concat());
    }
    if let Some(attempt) = send.attempt {
        w.int("z", attempt as i32);
    }
}

fn pull_fields(w: &mut Writer<'_>, pull: &PullMessage<'_>) {
    w.str("consumerGroup", pull.group);
    w.str("topic", pull.topic);
    w.int("queueId", pull.queue_id);
    w.int("queueOffset", pull.offset);
    w.int("maxMsgNums", pull.max);
    w.int("sysFlag", pull.sys_flag);
    w.int("commitOffset", pull.commit_offset);
    w.int("suspendTimeoutMillis", pull.suspend_ms);
    w.opt_str("subscription", pull.subscription);
    w.int("subVersion", pull.sub_version);
    w.opt_str("expressionType", pull.expression_type);
    w.native_opt_str("liteTopic", pull.lite);
    if let Some(bytes) = pull.max_bytes {
        w.int("maxMsgBytes", bytes);
    }
    last_read_fields(w, pull.last_read);
}

fn last_read_fields(w: &mut Writer<'_>, last: Option<LastRead>) {
    let Some(last) = last else { return };
    w.int("offsetAge", last.age_ms as i64);
    if let Some((offset, stored)) = last.message {
        w.int("lastOffset", offset);
        w.int("lastStoreTimestamp", stored.0);
    }
}

fn topic_fields(w: &mut Writer<'_>, config: &TopicConfig) {
    w.str("topic", &config.name);
    w.str("defaultTopic", "TBW102");
    w.int("readQueueNums", config.read_queues);
    w.int("writeQueueNums", config.write_queues);
    w.int("perm", config.perm);
    w.str("topicFilterType", &config.filter_type);
    w.int("topicSysFlag", config.sys_flag);
    w.bool("order", config.order);
    if !config.attributes.is_empty() {
        let binary = w.binary;
        w.field("attributes", |out| {
            for (i, (key, value)) in config.attributes.iter().enumerate() {
                out.extend_from_slice(if i > 0 { b"," } else { b"" });
                out.push(if value.is_empty() { b'-' } else { b'+' });
                for (part, text) in [("", key), ("=", value)].into_iter().filter(|(_, text)| !text.is_empty()) {
                    out.extend_from_slice(part.as_bytes());
                    if binary { out.extend_from_slice(text.as_bytes()) } else { json::escaped(out, text) }
                }
            }
        });
    }
}

fn register_fields(w: &mut Writer<'_>, broker: &RegisterBroker, body: &[u8]) {
    w.int("bodyCrc32", crc(body));
    w.str("brokerAddr", &broker.address);
    w.int("brokerId", broker.id);
    w.str("brokerName", &broker.name);
    w.str("clusterName", &broker.cluster);
    w.bool("compressed", false);
    if let Some(is_full) = broker.is_full {
        w.bool("fullTopicTable", is_full);
    }
    if let Some(acting) = broker.acting_master {
        w.bool("enableActingMaster", acting);
    }
    w.str("haServerAddr", &broker.ha_address);
    if let Some(ms) = broker.heartbeat_timeout_ms {
        w.int("heartbeatTimeoutMillis", ms);
    }
}
