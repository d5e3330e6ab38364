//! The status of a bridge: the body of `REPORT_BRIDGE`, and part of the response to `GET_BROKER_HISTORY`.

use super::object::{Value, named_value, objects};
use crate::prelude::*;
use crate::wire::WireError;
use crate::wire::json::{Object, Reader};

/// Maximum number of topics that one bridge copies, in both directions together.
pub const MAX_TOPICS: usize = 256;
/// Maximum length of a bridge's name in bytes.
pub const MAX_NAME: usize = 64;
/// The decoder truncates addresses, topic names and errors to this many bytes.
pub const MAX_TEXT: usize = 512;

objects! {
    /// A snapshot of a bridge's state.
    BridgeStatus {
        name: String = "name" [read = read_text],
        /// The address of the remote cluster, without credentials.
        remote: String = "remote" [read = read_text],
        topics: Vec<BridgedTopic> = "topics" [read = read_topics],
    }

    /// The state of one copied topic, summed over its queues. The counts start at 0 when the bridge starts.
    BridgedTopic {
        direction: Direction = "direction",
        /// The topic that is read. A lite topic has the form `parent/name`.
        source: String = "source" [read = read_text],
        /// The topic that is written, in the same form.
        destination: String = "destination" [read = read_text],
        state: BridgeState = "state",
        /// Whether the destination prevents duplicates, or `None` before the bridge has reached it.
        exactly_once: Option<bool> = "exactlyOnce",
        /// The most recent error, with its remedy. It can outlast its cause, which `state` shows.
        error: Option<String> = "error" [read = read_error],
        /// The number of messages that the destination does not have yet, or `None` if the source cannot be asked.
        lag: Option<u64> = "lag" [write = write_count],
        /// The age of the oldest of those messages in ms, or `None` if there is none or its age is unknown.
        age_ms: Option<u64> = "ageMs" [write = write_count],
        copied: u64 = "copied" [write = write_count],
        /// Messages that were not copied because they had already passed this bridge.
        skipped: u64 = "skipped" [write = write_count],
        /// Messages that the destination refused permanently.
        dead_lettered: u64 = "deadLettered" [write = write_count],
        /// Messages that the source deleted before they were copied.
        lost: u64 = "lost" [write = write_count],
    }
}

crate::named_enum! {
    /// The direction in which a topic is copied.
    #[derive(Default)]
    pub enum Direction {
        /// From the local cluster to the remote one.
        #[default]
        Out = "out",
        /// From the remote cluster to the local one.
        In = "in",
    }
}

crate::named_enum! {
    /// The state of a copied topic. Later variants are more severe, so a topic has the maximum of its queues' states.
    #[derive(Default)]
    pub enum BridgeState {
        /// The destination has every message.
        Synced = "synced",
        /// Messages are being copied.
        Copying = "copying",
        /// The bridge is finding its position, and no attempt has failed yet.
        #[default]
        Connecting = "connecting",
        /// A cluster or broker is unreachable. The bridge keeps retrying.
        Offline = "offline",
        /// A cluster refuses requests, for example because a permission or topic is missing. The bridge keeps retrying.
        Paused = "paused",
        /// Another running bridge has the same name.
        Conflict = "conflict",
        /// The bridge is not running. A broker sets this state when the reports end.
        Stopped = "stopped",
    }
}

impl BridgeState {
    /// Returns whether new messages are copied.
    pub const fn is_up(self) -> bool {
        matches!(self, Self::Synced | Self::Copying)
    }
}

/// Returns whether `name` has 1 to [`MAX_NAME`] letters, digits, hyphens and underscores.
pub fn is_valid_name(name: &str) -> bool {
    (1..=MAX_NAME).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

impl BridgeStatus {
    /// Decodes the `bridges` of a `GET_BROKER_HISTORY` response.
    pub fn decode_history(bytes: &[u8]) -> Result<Vec<Self>, WireError> {
        super::read_member(bytes, "bridges", Vec::read)
    }
}

named_value!(Direction);

named_value!(BridgeState);

pub(super) fn write_count(o: &mut Object<'_>, key: &str, count: &(impl Copy + Into<Option<u64>>)) {
    o.put(key, &(*count).into().map(|count| i64::try_from(count).unwrap_or(i64::MAX)));
}

pub(super) fn read_topics(r: &mut Reader<'_>) -> Result<Vec<BridgedTopic>, WireError> {
    let mut topics = Vec::new();
    r.list(|r| {
        if topics.len() == MAX_TOPICS {
            return Err(WireError::TooLong { item: "number of bridged topics", max: MAX_TOPICS });
        }
        BridgedTopic::read(r).map(|topic| topics.push(topic))
    })?;
    Ok(topics)
}

pub(super) fn read_error(r: &mut Reader<'_>) -> Result<Option<String>, WireError> {
    read_text(r).map(Some)
}

fn read_text(r: &mut Reader<'_>) -> Result<String, WireError> {
    let text = r.text()?;
    Ok(text[..text.floor_char_boundary(MAX_TEXT)].into())
}

#[cfg(test)]
mod tests {

    use super::*;

    const GOLDEN: &str = concat!(
        r#"{"name":"shop-17","remote":"wss://mq.example.org/ws","topics":["#,
        r#"{"direction":"out","source":"orders","destination":"all","state":"offline","exactlyOnce":true,"#,
        r#""error":"no \"route\"","lag":7,"ageMs":1500,"copied":4,"skipped":3,"deadLettered":2,"lost":1},"#,
        r#"{"direction":"in","source":"a/b","destination":"a/b","state":"connecting","#,
        r#""copied":0,"skipped":0,"deadLettered":0,"lost":0}]}"#
    );

    #[test]
    fn a_status_matches_its_golden_vector() {
        let orders = BridgedTopic {
            direction: Direction::Out,
            source: "orders".into(),
            destination: "all".into(),
            state: BridgeState::Offline,
            exactly_once: Some(true),
            lag: Some(7),
            age_ms: Some(1500),
            error: Some("no \"route\"".into()),
            copied: 4,
            skipped: 3,
            dead_lettered: 2,
            lost: 1,
        };
        let source = "a/b".into();
        let destination = "a/b".into();
        let lite = BridgedTopic { direction: Direction::In, source, destination, ..BridgedTopic::default() };
        let name = "shop-17".into();
        let remote = "wss://mq.example.org/ws".into();
        let status = BridgeStatus { name, remote, topics: vec![orders, lite] };
        assert_eq!(String::from_utf8_lossy(&status.encode()), GOLDEN);
        assert_eq!(BridgeStatus::decode(GOLDEN.as_bytes()), Ok(status));
    }

    #[test]
    fn the_decoder_bounds_texts_and_the_number_of_topics() {
        let long = format!(r#"{{"topics":[{{"error":"a{}"}}]}}"#, "é".repeat(MAX_TEXT));
        let status = BridgeStatus::decode(long.as_bytes()).expect("the status is valid");
        assert_eq!(status.topics[0].error.as_ref().map(String::len), Some(MAX_TEXT - 1));
        let many = format!(r#"{{"topics":[{}{{}}]}}"#, "{},".repeat(MAX_TOPICS));
        assert!(matches!(BridgeStatus::decode(many.as_bytes()), Err(WireError::TooLong { .. })));
    }
}
