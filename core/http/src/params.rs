//! Parses the path, query and headers of a `/topics` request.
//!
//! Invariants:
//! - A topic name never addresses a light queue, and a client never sets a system property directly.
//! - An error never repeats a parameter's value, which could be a token.

use std::borrow::Cow;
use std::collections::BTreeSet;

use http::header::{AUTHORIZATION, CONTENT_ENCODING, CONTENT_TYPE, HeaderValue};
use http::request::Parts;
use http::{Method, StatusCode};
use percent_encoding::percent_decode_str;
use skylark_core::auth::Subject;
use skylark_core::record::properties::{
    self, ASSIGN, DEDUP_KEY, KEYS, LITE_TOPIC, MAX_DEDUP_KEY, SEPARATOR, SHARDING_KEY, TAGS, TIMER_DELAY_MS,
};
use skylark_core::record::reserved::is_reserved_property;
use skylark_core::record::{MAX_TOPIC, java_hash};
use skylark_core::time::Unix;
use skylark_core::wire::light::{self, LiteTopic, MAX_LITE_NAME};
use skylark_core::wire::names::has_only_name_chars;

use crate::error::ApiError;
use crate::work::WorkParams;

/// The user property that holds the `Content-Type` of a message that was sent over HTTP.
pub const CONTENT_TYPE_PROPERTY: &str = "contentType";
/// Maximum size of the request line and headers, in bytes. It leaves 16 KiB beside a JWT of the maximum size.
pub const MAX_HEADER_BYTES: usize = 32 << 10;
/// Maximum number of members of a combined stream.
const MAX_MEMBERS: usize = 64;
/// Maximum length of a member's label.
const MAX_LABEL: usize = 16;
/// Maximum value of the parameter `last`.
const MAX_LAST: i64 = 1000;

#[allow(clippy::large_enum_variant, reason = "almost every request is the large variant")]
pub enum ApiRequest {
    Single(Target, Operation),
    Combined(Vec<Member>),
}

/// The topic or lite topic that a request addresses.
#[derive(Debug)]
pub struct Target {
    pub topic: String,
    pub lite: Option<String>,
    /// The request's path and query, for a redirect.
    pub uri: String,
}

impl Target {
    /// Returns the topic name with which pulls and offset requests address the target.
    pub fn queue_topic(&self) -> String {
        self.lite.as_deref().map_or_else(|| self.topic.clone(), |name| LiteTopic { parent: &self.topic, name }.queue())
    }
}

#[derive(Debug)]
pub enum Operation {
    Send(SendParams),
    Stream(StreamParams),
    Work(WorkParams),
}

#[derive(Debug, Default)]
pub struct SendParams {
    /// The message's encoded properties.
    pub properties: String,
    /// The Java hash of the ordering key.
    pub order_hash: Option<i32>,
    /// The Java hash of the `Idempotency-Key` header.
    pub dedup_hash: Option<i32>,
    pub is_delayed: bool,
}

#[derive(Debug, Default)]
pub struct StreamParams {
    pub from: Start,
    pub last_event_id: Option<String>,
    /// The tags to deliver. If there are none, all messages are delivered.
    pub tags: Vec<String>,
    /// The broker whose part of the topic is read.
    pub broker: Option<String>,
    /// The number of messages by which the start precedes `before` or the end of a lite topic.
    pub last: Option<i64>,
    /// The offset at which the stream ends.
    pub before: Option<i64>,
    /// The client's credentials, if the stream may need them on other brokers.
    pub authorization: Option<HeaderValue>,
}

impl StreamParams {
    /// Returns whether the stream reads a topic on all of its brokers.
    pub fn is_whole_topic(&self, target: &Target) -> bool {
        target.lite.is_none() && self.broker.is_none()
    }
}

/// One of the streams in a combined stream.
pub struct Member {
    pub label: String,
    /// The member's part of the query, still encoded.
    pub parameter: String,
    pub request: Result<(Target, StreamParams), ApiError>,
}

/// The start of a stream that does not resume.
#[derive(Clone, Copy, Debug, Default)]
pub enum Start {
    First,
    #[default]
    Last,
    Time(Unix),
}

/// Parses a request whose path starts with `/topics/`. `has_body` is whether it declares a body.
pub fn parse(request: &Parts, has_body: bool) -> Result<ApiRequest, ApiError> {
    if has_body && request.method == Method::GET {
        return Err(ApiError::bad_request("a GET request cannot have a body; use POST to send a message"));
    }
    let members = parse_members(request)?;
    if !members.is_empty() {
        return Ok(ApiRequest::Combined(members));
    }
    let names = request.uri.path().strip_prefix("/topics/").unwrap_or_default();
    let mut query = parse_query(request.uri.query().unwrap_or_default())?;
    let work = names.split_once('/').and_then(|(topic, rest)| Some((topic, rest.strip_prefix("groups/")?)));
    let mut target = work.map_or_else(|| parse_target(names, &mut query), |(topic, _)| parse_path(topic))?;
    target.uri = request.uri.path_and_query().map_or_default(ToString::to_string);
    if let Some((_, path)) = work {
        if request.method != Method::POST {
            return Err(ApiError::bad_method("POST, OPTIONS", "use POST"));
        }
        let params = WorkParams::parse(&target.topic, path, query)?;
        return Ok(ApiRequest::Single(target, Operation::Work(params)));
    }
    let operation = match request.method {
        Method::POST => Operation::Send(parse_send(request, &target, &query)?),
        Method::GET => {
            let mut params = parse_stream(request, &target, query)?;
            // The header wins, because a client that reconnects by itself keeps the URL and updates only the header.
            params.last_event_id = last_event_id(request).or(params.last_event_id);
            Operation::Stream(params)
        }
        _ => {
            return Err(ApiError::bad_method(
                "GET, POST, OPTIONS",
                "use POST to send a message, or GET to stream messages",
            ));
        }
    };
    Ok(ApiRequest::Single(target, operation))
}

/// Returns the members of a combined stream, or none for any other request.
fn parse_members(request: &Parts) -> Result<Vec<Member>, ApiError> {
    if request.method != Method::GET || request.uri.path() != "/topics/" {
        return Ok(Vec::new());
    }
    if last_event_id(request).is_some() {
        return Err(ApiError::bad_request(
            "Last-Event-ID cannot resume several topics; pass lastEventId in each follow parameter",
        ));
    }
    let query = request.uri.query().unwrap_or_default();
    let pairs = parse_query(query)?;
    if pairs.len() > MAX_MEMBERS {
        let message = format!("a stream can follow at most {MAX_MEMBERS} topics; open another stream for the rest");
        return Err(ApiError::bad_request(message));
    }
    let is_label = |it: &&str| (1..=MAX_LABEL).contains(&it.len()) && it.bytes().all(|b| b.is_ascii_alphanumeric());
    let members = pairs.iter().zip(split_query(query)).map(|((name, value), parameter)| {
        let label = name.strip_prefix("follow.").filter(is_label).ok_or_else(|| {
            invalid(name, &format!("expected follow.LABEL, with a label of 1 to {MAX_LABEL} letters and digits"))
        })?;
        Ok(Member { label: label.into(), parameter: parameter.into(), request: parse_member(request, value) })
    });
    members.collect()
}

/// Parses the part of a stream's URL after `/topics/`.
fn parse_member(request: &Parts, url: &str) -> Result<(Target, StreamParams), ApiError> {
    let (names, query) = url.split_once('?').unwrap_or((url, ""));
    let mut query = parse_query(query)?;
    let target = parse_target(names, &mut query)?;
    let params = parse_stream(request, &target, query)?;
    Ok((target, params))
}

fn last_event_id(request: &Parts) -> Option<String> {
    let id = request.headers.get("last-event-id").filter(|id| !id.is_empty())?;
    Some(String::from_utf8_lossy(id.as_bytes()).into_owned())
}

/// Parses `TOPIC[/LITE]`, and takes the parameter `sub` from `query`.
fn parse_target(names: &str, query: &mut Vec<(String, String)>) -> Result<Target, ApiError> {
    let mut target = parse_path(names)?;
    if let Some(index) = query.iter().position(|(name, _)| name == "sub") {
        let (_, id) = query.remove(index);
        Subject::check_id(&id).map_err(|_| invalid("sub", "expected at most 255 bytes without control characters"))?;
        if target.lite.replace(Subject::name_of(&id)).is_some() {
            return Err(invalid("sub", "the path already names a lite topic; remove one of them"));
        }
    }
    Ok(target)
}

fn parse_path(names: &str) -> Result<Target, ApiError> {
    let (topic, lite) = names.split_once('/').map_or((names, None), |(topic, lite)| (topic, Some(lite)));
    let topic = decode_name(topic);
    let lite = lite.map(decode_name);
    if light::is_light(&topic) {
        return Err(ApiError::bad_request(
            "a topic name cannot start with %LMQ%; use /topics/TOPIC/LITE for a lite topic",
        ));
    }
    if !(1..=MAX_TOPIC).contains(&topic.len()) || !has_only_name_chars(&topic) {
        return Err(ApiError::bad_request(format!(
            "invalid topic name: use 1 to {MAX_TOPIC} letters, digits, '-', '_', '|' and '%' (encoded as %25)"
        )));
    }
    if lite.as_deref().is_some_and(|name| !light::is_valid_lite_name(name)) {
        return Err(ApiError::bad_request(format!(
            "invalid lite topic name: use 1 to {MAX_LITE_NAME} letters, digits, '-' and '_', or address a user with ?sub="
        )));
    }
    Ok(Target { topic, lite, uri: String::new() })
}

pub(crate) fn decode_name(name: &str) -> String {
    percent_decode_str(name).decode_utf8_lossy().into_owned()
}

fn split_query(query: &str) -> impl Iterator<Item = &str> {
    query.split('&').filter(|pair| !pair.is_empty())
}

/// Decodes a query in the format of HTML forms. Only `key` and `tag` may be repeated.
fn parse_query(query: &str) -> Result<Vec<(String, String)>, ApiError> {
    let decode = |text: &str| {
        let decoded = percent_decode_str(&text.replace('+', " ")).decode_utf8().map(Cow::into_owned);
        decoded.ok().filter(|text| !text.contains([ASSIGN, SEPARATOR])).ok_or_else(|| {
            ApiError::bad_request("invalid query: percent-encode it as UTF-8, without the characters U+0001 and U+0002")
        })
    };
    let mut pairs = Vec::new();
    let mut names = BTreeSet::new();
    for pair in split_query(query) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let name = decode(name)?;
        let value = decode(value)?;
        // An exception may have no text.
        if value.is_empty() && name != "error" {
            return Err(invalid(&name, "it is empty; give it a value or omit it"));
        }
        if !names.insert(name.clone()) && name != "key" && name != "tag" {
            return Err(invalid(&name, "it occurs twice; remove one"));
        }
        pairs.push((name, value));
    }
    Ok(pairs)
}

fn parse_send(request: &Parts, target: &Target, query: &[(String, String)]) -> Result<SendParams, ApiError> {
    if request.headers.get(CONTENT_ENCODING).is_some_and(|encoding| encoding != "identity") {
        let message = "Content-Encoding is not supported; send the body without it";
        return Err(ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "bad_request", message));
    }
    let mut params = SendParams::default();
    let mut keys = Vec::new();
    let mut items = Vec::new();
    let content_type = request.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let is_overridden = query.iter().any(|(name, _)| name.strip_prefix("property.") == Some(CONTENT_TYPE_PROPERTY));
    items.extend(content_type.filter(|_| !is_overridden).map(|value| (CONTENT_TYPE_PROPERTY, value)));
    for (name, value) in query {
        match name.as_str() {
            "tag" if value.contains("||") || items.iter().any(|(name, _)| *name == TAGS) => {
                return Err(invalid(name, "a message can have only one tag, without '||'"));
            }
            "tag" => items.push((TAGS, value)),
            "key" if value.contains(char::is_whitespace) => {
                return Err(invalid(name, "a key cannot contain whitespace; repeat the parameter for several keys"));
            }
            "key" => keys.push(value.as_str()),
            "orderKey" => {
                params.order_hash = Some(java_hash(value));
                items.push((SHARDING_KEY, value));
            }
            "priority" if value.parse::<u32>().is_ok() => items.push((properties::PRIORITY, value)),
            "priority" => return Err(invalid(name, "expected a whole number below 2^32")),
            "delayMs" => match value.parse::<u32>() {
                Ok(0) => {}
                Ok(_) => {
                    params.is_delayed = true;
                    items.push((TIMER_DELAY_MS, value));
                }
                Err(_) => return Err(invalid(name, "expected a whole number of milliseconds below 2^32")),
            },
            _ => match name.strip_prefix("property.") {
                Some(property) if is_user_property(property) => items.push((property, value)),
                Some(_) => return Err(invalid(name, "this property name is reserved; use another name")),
                None => return Err(unknown(name, "tag, key, orderKey, delayMs, priority, property.NAME and sub")),
            },
        }
    }
    for header in request.headers.get_all("idempotency-key") {
        let key = std::str::from_utf8(header.as_bytes()).unwrap_or_default();
        // The IETF draft puts the key in quotes, and most APIs do not.
        let key = key.strip_prefix('"').and_then(|key| key.strip_suffix('"')).unwrap_or(key);
        if !(1..=MAX_DEDUP_KEY).contains(&key.len()) || params.dedup_hash.replace(java_hash(key)).is_some() {
            let message = format!("invalid Idempotency-Key: send one header with 1 to {MAX_DEDUP_KEY} bytes of UTF-8");
            return Err(ApiError::bad_request(message));
        }
        items.push((DEDUP_KEY, key));
    }
    let keys = keys.join(" ");
    // `encode` omits properties with an empty value.
    items.extend([(KEYS, keys.as_str()), (LITE_TOPIC, target.lite.as_deref().unwrap_or_default())]);
    params.properties = properties::encode(items);
    Ok(params)
}

fn parse_stream(request: &Parts, target: &Target, query: Vec<(String, String)>) -> Result<StreamParams, ApiError> {
    let mut params = StreamParams::default();
    let has_from = query.iter().any(|(name, _)| name == "from");
    for (name, value) in query {
        match name.as_str() {
            "from" => {
                params.from = match (value.as_str(), value.parse::<i64>()) {
                    ("first", _) => Start::First,
                    ("last", _) => Start::Last,
                    (_, Ok(time @ 0..)) => Start::Time(Unix(time)),
                    _ => return Err(invalid(&name, "expected first, last, or a Unix time in milliseconds")),
                };
            }
            "tag" => params.tags.push(check_tag_filter(value)?),
            "lastEventId" => params.last_event_id = Some(value),
            "broker" => params.broker = Some(value),
            "last" if target.lite.is_none() => {
                return Err(invalid(&name, "it applies only to a lite topic; name one, or use from"));
            }
            "last" if has_from => return Err(invalid(&name, "from also sets the start; remove one of them")),
            "last" => match value.parse() {
                Ok(count @ 0..=MAX_LAST) => params.last = Some(count),
                _ => return Err(invalid(&name, &format!("expected a number of messages from 0 to {MAX_LAST}"))),
            },
            "before" => match (value.as_str(), value.parse::<i64>()) {
                ("end", _) => params.before = Some(i64::MAX),
                (_, Ok(offset @ 0..)) => params.before = Some(offset),
                _ => return Err(invalid(&name, "expected the offset of a message, or end")),
            },
            _ => return Err(unknown(&name, "from, last, before, tag, lastEventId, broker and sub")),
        }
    }
    if let Some(header) = request.headers.get(AUTHORIZATION).filter(|_| params.is_whole_topic(target)) {
        // A clone would keep the connection's whole read buffer in memory.
        params.authorization = HeaderValue::from_bytes(header.as_bytes()).ok();
        params.authorization.iter_mut().for_each(|header| header.set_sensitive(true));
    }
    if params.before.is_some() && params.last.is_none() {
        return Err(invalid("before", "it needs the number of messages; add the parameter last"));
    }
    Ok(params)
}

/// Returns whether a property belongs to the application, and means nothing to brokers and clients.
pub fn is_user_property(name: &str) -> bool {
    const SYSTEM_PREFIXES: [&str; 3] = ["__", "INNER_", "TIMER_"];
    !name.is_empty() && !is_reserved_property(name) && !SYSTEM_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

pub(crate) fn check_tag_filter(tag: String) -> Result<String, ApiError> {
    if tag.contains("||") || tag.trim() == "*" {
        return Err(invalid("tag", "expected one tag; repeat the parameter for several, or omit it for all"));
    }
    Ok(tag)
}

pub(crate) fn unknown(name: &str, supported: &str) -> ApiError {
    invalid(name, &format!("this method accepts {supported}; credentials belong in the Authorization header"))
}

pub(crate) fn invalid(name: &str, reason: &str) -> ApiError {
    let name = &name[..name.floor_char_boundary(40)];
    ApiError::bad_request(format!("invalid query parameter {name:?}: {reason}"))
}
