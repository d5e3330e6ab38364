//! Decodes a [`Frame`] into a [`Request`]. Header fields are read by name, and bodies by the `body` module.
//!
//! A request with a missing or invalid field is refused with `SYSTEM_ERROR` and a remark that names the field. The
//! connection stays open.

use super::body;
use super::codes::{Code, VERSION_MAPPINGS, VERSION_MAX_RECONSUME, VERSION_STANDARD_JSON, request as rc};
use super::decimal::parse_i64;
use super::frame::Frame;
use super::id::crc;
use super::reply::Refusal;
use super::request::{
    Admin, Attempt, Auth, Body, Boundary, BridgeRequest, Claim, Group, Lane, LastRead, Lite, Namesrv, Pop,
    ProducerRequest, PullMessage, QueryMessage, QueueRef, Request, SendMessage,
};
use super::types::{RegisterBroker, TopicConfig};
use crate::prelude::*;
use crate::sorted;
use crate::time::Unix;
#[cfg(feature = "server")]
use crate::wire::ha::{ADD_MEMBER, REMOVE_MEMBER};
use crate::wire::reason::Reason;

impl Refusal {
    #[cold]
    pub fn new(code: Code, remark: impl Into<String>) -> Self {
        Self { code, remark: remark.into(), reason: None, retry_after_ms: None }
    }

    #[must_use]
    pub fn with_reason(self, reason: Reason) -> Self {
        Self { reason: Some(reason), ..self }
    }
}

#[cold]
pub(super) fn missing_field(name: &str) -> Refusal {
    Refusal::new(Code::SYSTEM_ERROR, format!("the request is missing the required header field '{name}'"))
}

#[cold]
pub(super) fn invalid_field(expected: &str, name: &str) -> Refusal {
    Refusal::new(Code::SYSTEM_ERROR, format!("invalid header field '{name}': expected {expected}"))
}

#[inline]
fn text<'a>(name: &str, value: &'a [u8]) -> Result<&'a str, Refusal> {
    core::str::from_utf8(value).map_err(|_| invalid_field("UTF-8 text", name))
}

#[inline]
fn long(name: &str, value: &[u8]) -> Result<i64, Refusal> {
    parse_i64(value).ok_or_else(|| invalid_field("a 64-bit integer", name))
}

#[inline]
fn int(name: &str, value: &[u8]) -> Result<i32, Refusal> {
    parse_i64(value).and_then(|n| i32::try_from(n).ok()).ok_or_else(|| invalid_field("a 32-bit integer", name))
}

impl<'a> Frame<'a> {
    pub(super) fn opt_str(&self, name: &str) -> Result<Option<&'a str>, Refusal> {
        self.field(name).map(|v| text(name, v)).transpose()
    }

    fn str(&self, name: &str) -> Result<&'a str, Refusal> {
        self.opt_str(name)?.ok_or_else(|| missing_field(name))
    }

    pub(super) fn opt_int(&self, name: &str) -> Result<Option<i32>, Refusal> {
        self.field(name).filter(|v| !v.is_empty()).map(|v| int(name, v)).transpose()
    }

    fn int(&self, name: &str) -> Result<i32, Refusal> {
        self.opt_int(name)?.ok_or_else(|| missing_field(name))
    }

    pub(super) fn opt_long(&self, name: &str) -> Result<Option<i64>, Refusal> {
        self.field(name).filter(|v| !v.is_empty()).map(|v| long(name, v)).transpose()
    }

    fn long(&self, name: &str) -> Result<i64, Refusal> {
        self.opt_long(name)?.ok_or_else(|| missing_field(name))
    }

    fn opt_bool(&self, name: &str) -> Option<bool> {
        self.field(name).filter(|v| !v.is_empty()).map(|v| v.eq_ignore_ascii_case(b"true"))
    }

    /// Returns the lite topic that a pull or an offset search names. A blank value means none.
    fn lite_topic(&self) -> Result<Option<&'a str>, Refusal> {
        Ok(self.opt_str("liteTopic")?.filter(|name| !name.trim().is_empty()))
    }

    pub(super) fn queue(&self) -> Result<QueueRef<'a>, Refusal> {
        Ok(QueueRef { topic: self.str("topic")?, queue_id: self.int("queueId")? })
    }
}

impl<'a> Request<'a> {
    /// Decodes a request that a broker sends to a client, with only the fields that clients use. Any other request
    /// becomes [`Request::Unknown`], which keeps the server-side decoders out of client-only builds.
    pub fn decode_for_client(frame: &Frame<'a>) -> Result<Self, Refusal> {
        match frame.code() {
            rc::NOTIFY_CONSUMER_IDS_CHANGED => {
                Ok(Self::NotifyConsumerIds { group: frame.str("consumerGroup")?, topic: frame.opt_str("topic")? })
            }
            rc::SKIP_MESSAGE => Ok(Self::Group(super::request::Group::Skip {
                group: frame.str("group")?,
                queue: frame.queue()?,
                offset: frame.long("offset")?,
            })),
            rc::NOTIFY_UNSUBSCRIBE_LITE => Ok(Self::Lite(Lite::Unsubscribed {
                client: frame.str("clientId")?,
                group: frame.str("consumerGroup")?,
                lite: frame.str("liteTopic")?,
            })),
            rc::GET_CONSUMER_RUNNING_INFO => {
                let group = frame.str("consumerGroup")?;
                Ok(Self::Admin(Admin::RunningInfo { group, client: "", stacks: false }))
            }
            rc::CHECK_TRANSACTION_STATE => Ok(Self::Producer(ProducerRequest::CheckTransaction {
                broker: None,
                topic: None,
                offset: 0,
                position: 0,
                message: None,
                transaction: None,
                offset_id: None,
                record: Body(frame.body()),
            })),
            rc::PUSH_REPLY_MESSAGE_TO_CLIENT => Ok(Self::Producer(ProducerRequest::PushReply {
                group: "",
                topic: frame.str("topic")?,
                default_topic: "",
                default_topic_queues: 0,
                queue_id: frame.int("queueId")?,
                sys_flag: frame.int("sysFlag")?,
                born_at: Unix(frame.long("bornTimestamp")?),
                flag: frame.int("flag")?,
                properties: frame.opt_str("properties")?,
                reconsume_times: None,
                born_host: "",
                store_host: "",
                stored_at: Unix(frame.long("storeTimestamp")?),
                body: Body(frame.body()),
            })),
            code => Ok(Self::Unknown { code }),
        }
    }

    /// Decodes a request frame. The request borrows from the frame. Only heartbeats, registrations and topic
    /// configurations are copied.
    #[inline]
    pub fn decode(frame: &Frame<'a>) -> Result<Self, Refusal> {
        let (names, is_reply) = match frame.code() {
            rc::SEND_MESSAGE_V2 | rc::SEND_BATCH_MESSAGE => (&SHORT, false),
            rc::SEND_MESSAGE => (&LONG, false),
            rc::SEND_REPLY_MESSAGE_V2 => (&SHORT, true),
            rc::SEND_REPLY_MESSAGE => (&LONG, true),
            _ => return Self::decode_other(frame),
        };
        send(frame, names).map(|send| if is_reply { Self::SendReply(send) } else { Self::Send(send) })
    }

    /// Decodes any request other than a send. Never inlined, so that sends do not pay for its large stack frame.
    #[inline(never)]
    fn decode_other(frame: &Frame<'a>) -> Result<Self, Refusal> {
        #[cfg(not(target_family = "wasm"))]
        if let Some(request) = config_page(frame)? {
            return Ok(request);
        }
        Ok(match frame.code() {
            rc::PULL_MESSAGE | rc::LITE_PULL_MESSAGE => Self::Pull(pull(frame)?),
            rc::QUERY_MESSAGE => Self::QueryMessage(query(frame)?),
            rc::QUERY_CONSUMER_OFFSET if frame.field("failure").is_some() => Self::ReportFailure {
                group: frame.str("consumerGroup")?,
                queue: frame.queue()?,
                offset: frame.long("offset")?,
                delay_ms: frame.long("delay")?,
                failure: frame.str("failure")?,
            },
            rc::QUERY_CONSUMER_OFFSET if frame.field("startAt").is_some() => Self::StartGroup {
                group: frame.str("consumerGroup")?,
                last: frame.queue()?,
                at: Some(Unix(frame.long("startAt")?)).filter(|at| at.0 >= 0),
            },
            rc::QUERY_CONSUMER_OFFSET if frame.field("claim").is_some() => {
                let name = frame.str("claim")?;
                let claim = [Claim::Acquire, Claim::TakeOver, Claim::Release].into_iter().find(|c| c.name() == name);
                Self::ClaimQueue {
                    group: frame.str("consumerGroup")?,
                    queue: frame.queue()?,
                    claim: claim.ok_or_else(|| invalid_field("acquire, takeOver or release", "claim"))?,
                }
            }
            rc::QUERY_CONSUMER_OFFSET => Self::QueryOffset {
                group: frame.str("consumerGroup")?,
                queue: frame.queue()?,
                zero_if_none: frame.opt_bool("setZeroIfNotFound").unwrap_or(true),
            },
            rc::UPDATE_CONSUMER_OFFSET => Self::UpdateOffset {
                group: frame.str("consumerGroup")?,
                queue: frame.queue()?,
                offset: frame.long("commitOffset")?,
                last_read: last_read(frame)?,
            },
            rc::SEARCH_OFFSET_BY_TIMESTAMP => Self::SearchOffset {
                queue: frame.queue()?,
                timestamp: Unix(frame.long("timestamp")?),
                boundary: match frame.field("boundaryType") {
                    Some(v) if v.eq_ignore_ascii_case(b"UPPER") => Boundary::Upper,
                    _ => Boundary::Lower,
                },
                lite: frame.lite_topic()?,
            },
            rc::GET_MAX_OFFSET => Self::MaxOffset(frame.queue()?),
            rc::GET_MIN_OFFSET => Self::MinOffset(frame.queue()?),
            rc::GET_EARLIEST_MSG_STORETIME => Self::EarliestStoreTime(frame.queue()?),
            rc::VIEW_MESSAGE_BY_ID => Self::ViewMessage { position: frame.long("offset")? },
            rc::HEART_BEAT => {
                let mut heartbeat = body::heartbeat::decode(frame.body()).map_err(|e| bad_body("heartbeat", &e))?;
                frame.language().name().clone_into(&mut heartbeat.language);
                heartbeat.version = frame.version();
                Self::Heartbeat(heartbeat)
            }
            rc::UNREGISTER_CLIENT => Self::UnregisterClient {
                client_id: frame.str("clientID")?,
                producer_group: frame.opt_str("producerGroup")?.filter(|g| !g.is_empty()),
                consumer_group: frame.opt_str("consumerGroup")?.filter(|g| !g.is_empty()),
            },
            rc::CONSUMER_SEND_MSG_BACK => Self::SendBack {
                position: frame.long("offset")?,
                group: frame.str("group")?,
                delay_level: frame.int("delayLevel")?,
                origin_id: frame.opt_str("originMsgId")?.unwrap_or_default(),
                origin_topic: frame.opt_str("originTopic")?.unwrap_or_default(),
                max_reconsume_times: frame
                    .opt_int("maxReconsumeTimes")?
                    .filter(|_| frame.version() >= VERSION_MAX_RECONSUME),
                failure: frame.opt_str("failure")?,
            },
            rc::GET_CONSUMER_LIST_BY_GROUP => Self::ConsumerList { group: frame.str("consumerGroup")? },
            rc::NOTIFY_CONSUMER_IDS_CHANGED => {
                Self::NotifyConsumerIds { group: frame.str("consumerGroup")?, topic: frame.opt_str("topic")? }
            }
            rc::UPDATE_AND_CREATE_TOPIC => Self::UpdateTopic { config: topic_config(frame)? },
            rc::GET_ALL_TOPIC_CONFIG => Self::TopicConfigs,
            rc::GET_BROKER_RUNTIME_INFO => Self::BrokerInfo,
            rc::DELETE_EXPIRED_COMMITLOG => Self::DeleteExpired,
            rc::GET_TOPIC_STATS_INFO => Self::TopicStats { topic: frame.str("topic")? },
            rc::GET_CONSUME_STATS => Self::ConsumeStats {
                group: frame.str("consumerGroup")?,
                topic: frame.opt_str("topic")?.filter(|t| !t.is_empty()),
                topics: frame.opt_str("topicList")?.filter(|t| !t.is_empty()),
            },
            rc::REGISTER_BROKER => Self::RegisterBroker(register(frame)?),
            rc::UNREGISTER_BROKER => Self::UnregisterBroker {
                cluster: frame.str("clusterName")?,
                name: frame.str("brokerName")?,
                address: frame.str("brokerAddr")?,
                id: frame.long("brokerId")?,
            },
            rc::GET_ROUTEINFO_BY_TOPIC => Self::Route {
                topic: frame.str("topic")?,
                standard_json: frame.version() >= VERSION_STANDARD_JSON
                    || frame.opt_bool("acceptStandardJsonOnly").unwrap_or(false),
                zone: frame
                    .opt_str("__ZONE_NAME")?
                    .filter(|zone| !zone.trim().is_empty() && frame.opt_bool("__ZONE_MODE").unwrap_or(false)),
            },
            rc::AUTHENTICATE => Self::Authenticate { token: core::str::from_utf8(frame.body()).unwrap_or_default() },
            rc::GET_BROKER_CLUSTER_INFO => Self::ClusterInfo,
            rc::GET_ALL_TOPIC_LIST_FROM_NAMESERVER => Self::TopicList,
            #[cfg(feature = "server")]
            REMOVE_MEMBER => Self::RemoveMember { member: frame.str("member")? },
            #[cfg(feature = "server")]
            ADD_MEMBER => Self::AddMember { member: frame.str("member")? },
            code => {
                let namesrv = || Ok(Namesrv::decode(frame)?.map(Self::Namesrv));
                let admin = || Ok(Admin::decode(frame)?.map(Self::Admin));
                let group = || Ok(Group::decode(frame)?.map(Self::Group));
                let pop = || Ok(Pop::decode(frame)?.map(Self::Pop));
                let lite = || Ok(Lite::decode(frame)?.map(Self::Lite));
                let lane = || Ok(Lane::decode(frame)?.map(Self::Lane));
                let bridge = || Ok(BridgeRequest::decode(frame)?.map(Self::Bridge));
                let producer = || Ok(ProducerRequest::decode(frame)?.map(Self::Producer));
                let auth = || Ok(Auth::decode(frame)?.map(Self::Auth));
                let families: [&dyn Fn() -> Result<Option<Self>, Refusal>; 9] =
                    [&producer, &namesrv, &admin, &group, &pop, &lite, &lane, &bridge, &auth];
                for family in families {
                    if let Some(request) = family()? {
                        return Ok(request);
                    }
                }
                if let Some(request) = super::request::CatalogRequest::decode(frame)? {
                    return Ok(Self::Catalog(request));
                }
                #[cfg(feature = "server")]
                if let Some(request) = super::request::Delivery::decode(frame)? {
                    return Ok(Self::Delivery(request));
                }
                Self::Unknown { code }
            }
        })
    }
}

fn bad_body(kind: &str, error: &super::WireError) -> Refusal {
    Refusal::new(Code::SYSTEM_ERROR, format!("cannot parse the {kind} body: {error}"))
}

/// The header field names of a send request, in protocol order (`a` to `m` in the short form).
type Names = [&'static str; 13];
const SHORT: Names = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l", "m"];
const LONG: Names = [
    "producerGroup",
    "topic",
    "defaultTopic",
    "defaultTopicQueueNums",
    "queueId",
    "sysFlag",
    "bornTimestamp",
    "flag",
    "properties",
    "reconsumeTimes",
    "unitMode",
    "maxReconsumeTimes",
    "batch",
];

/// Decodes a send request in one pass over the header fields. If a field occurs twice, the last value applies.
#[inline]
fn send<'a>(frame: &Frame<'a>, names: &Names) -> Result<SendMessage<'a>, Refusal> {
    // An empty value means that the field is missing.
    let mut values: [&'a [u8]; 13] = [&[]; 13];
    let mut attempt = None;
    let mut after = &[][..];
    let mut is_any_queue = false;
    let mut set = |index: usize, value| {
        if let Some(slot) = values.get_mut(index) {
            *slot = value;
        } else if index == usize::from(b'x' - b'a') {
            is_any_queue = true;
        } else if index == usize::from(b'y' - b'a') {
            after = value;
        } else if index == usize::from(b'z' - b'a') {
            attempt = match value {
                b"1" => Some(Attempt::First),
                b"2" => Some(Attempt::Repeated),
                _ => None,
            };
        }
    };
    if names[0].len() == 1 {
        frame.short_fields(|name, value| set(name.wrapping_sub(b'a').into(), value));
    } else {
        for (key, value) in frame.fields() {
            set(names.iter().position(|name| name.as_bytes() == key).unwrap_or(names.len()), value);
        }
    }
    let get = |i: usize| Some(values[i]).filter(|value| !value.is_empty());
    let require = |i: usize| get(i).ok_or_else(|| missing_field(names[i]));
    Ok(SendMessage {
        group: text(names[0], require(0)?)?,
        topic: text(names[1], require(1)?)?,
        // Nearly every send uses this default topic, and a comparison is cheaper than UTF-8 validation.
        default_topic: if values[2] == b"TBW102" { "TBW102" } else { text(names[2], require(2)?)? },
        default_topic_queues: int(names[3], require(3)?)?,
        queue_id: int(names[4], require(4)?)?,
        sys_flag: int(names[5], require(5)?)?,
        born_at: Unix(long(names[6], require(6)?)?),
        flag: int(names[7], require(7)?)?,
        properties: text(names[8], values[8])?,
        reconsume_times: get(9).map_or(Ok(0), |v| int(names[9], v))?,
        max_reconsume_times: get(11)
            .map(|v| int(names[11], v))
            .transpose()?
            .filter(|_| frame.version() >= VERSION_MAX_RECONSUME),
        batch: frame.code() == rc::SEND_BATCH_MESSAGE || values[12] == b"true",
        attempt,
        after: after.strip_prefix(b"+").and_then(|key| core::str::from_utf8(key).ok()),
        is_any_queue,
        body: frame.body(),
    })
}

fn pull<'a>(frame: &Frame<'a>) -> Result<PullMessage<'a>, Refusal> {
    Ok(PullMessage {
        group: frame.str("consumerGroup")?,
        topic: frame.str("topic")?,
        queue_id: frame.int("queueId")?,
        offset: frame.long("queueOffset")?,
        max: frame.int("maxMsgNums")?,
        max_bytes: frame.opt_int("maxMsgBytes")?,
        sys_flag: frame.int("sysFlag")?,
        commit_offset: frame.long("commitOffset")?,
        suspend_ms: frame.long("suspendTimeoutMillis")?,
        subscription: frame.opt_str("subscription")?,
        sub_version: frame.long("subVersion")?,
        last_read: last_read(frame)?,
        expression_type: frame.opt_str("expressionType")?,
        lite: frame.lite_topic()?,
    })
}

fn last_read(frame: &Frame<'_>) -> Result<Option<LastRead>, Refusal> {
    let message = frame.opt_long("lastOffset")?.zip(frame.opt_long("lastStoreTimestamp")?.map(Unix));
    let age = frame.opt_long("offsetAge")?.or(message.map(|_| 0));
    Ok(age.map(|age| LastRead { age_ms: age.max(0) as u64, message }))
}

/// Decodes a message query. As in Apache's broker with its file index, an unknown `indexType` selects keys, and
/// `lastKey` has no effect.
fn query<'a>(frame: &Frame<'a>) -> Result<QueryMessage<'a>, Refusal> {
    let index_type = frame.field("indexType").unwrap_or_default();
    let unique = index_type == b"U" || frame.opt_bool("_UNIQUE_KEY_QUERY").unwrap_or(false);
    Ok(QueryMessage {
        topic: frame.str("topic")?,
        key: frame.str("key")?,
        max: frame.int("maxNum")?,
        start: Unix(frame.long("beginTimestamp")?),
        end: Unix(frame.long("endTimestamp")?),
        unique,
        by_tag: !unique && index_type == b"T",
    })
}

/// Decodes a request for all topics or all consumer groups. Returns `None` unless it asks for a page.
#[cfg(not(target_family = "wasm"))]
fn config_page<'a>(frame: &Frame<'_>) -> Result<Option<Request<'a>>, Refusal> {
    let (groups, from, max) = match frame.code() {
        rc::GET_ALL_TOPIC_CONFIG => (false, "topicSeq", "maxTopicNum"),
        rc::GET_ALL_SUBSCRIPTIONGROUP_CONFIG => (true, "groupSeq", "maxGroupNum"),
        _ => return Ok(None),
    };
    let Some(from) = frame.opt_int(from)? else { return Ok(None) };
    Ok(Some(Request::ConfigPage { groups, from, max: frame.opt_int(max)? }))
}

fn topic_config(frame: &Frame<'_>) -> Result<TopicConfig, Refusal> {
    let mut attributes = Vec::new();
    let text = frame.opt_str("attributes")?.unwrap_or_default();
    for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        let pair = match (item.strip_prefix('+').and_then(|kv| kv.split_once('=')), item.strip_prefix('-')) {
            (Some((key, value)), _) if !key.is_empty() && !value.is_empty() => (key.to_owned(), value.to_owned()),
            (_, Some(key)) if !key.is_empty() => (key.to_owned(), String::new()),
            _ => {
                return Err(Refusal::new(
                    Code::SYSTEM_ERROR,
                    format!("invalid topic attribute '{item}': expected '+key=value' or '-key'"),
                ));
            }
        };
        attributes.push(pair);
    }
    sorted::sort(&mut attributes);
    Ok(TopicConfig {
        name: frame.str("topic")?.to_owned(),
        read_queues: frame.int("readQueueNums")?,
        write_queues: frame.int("writeQueueNums")?,
        perm: frame.int("perm")?,
        sys_flag: frame.opt_int("topicSysFlag")?.unwrap_or(0),
        order: frame.opt_bool("order").unwrap_or(false),
        filter_type: match frame.str("topicFilterType")? {
            kind @ ("SINGLE_TAG" | "MULTI_TAG") => kind.to_owned(),
            _ => return Err(invalid_field("SINGLE_TAG or MULTI_TAG", "topicFilterType")),
        },
        attributes,
    })
}

fn register(frame: &Frame<'_>) -> Result<RegisterBroker, Refusal> {
    let expected = frame.opt_int("bodyCrc32")?.unwrap_or(0);
    if expected != 0 && expected as u32 != crc(frame.body()) {
        return Err(Refusal::new(
            Code::SYSTEM_ERROR,
            "crc32 not match: the registration body was corrupted in transit",
        ));
    }
    let table = body::register::decode(frame.body(), frame.version() >= VERSION_MAPPINGS)
        .map_err(|e| bad_body("registration", &e))?;
    Ok(RegisterBroker {
        cluster: frame.str("clusterName")?.to_owned(),
        name: frame.str("brokerName")?.to_owned(),
        address: frame.str("brokerAddr")?.to_owned(),
        id: frame.long("brokerId")?,
        ha_address: frame.opt_str("haServerAddr")?.unwrap_or_default().to_owned(),
        heartbeat_timeout_ms: frame.opt_long("heartbeatTimeoutMillis")?,
        acting_master: frame.opt_bool("enableActingMaster"),
        zone: frame.opt_str("__ZONE_NAME")?.unwrap_or_default().to_owned(),
        version: table.version,
        topics: table.topics,
        is_full: frame.opt_bool("fullTopicTable"),
    })
}
