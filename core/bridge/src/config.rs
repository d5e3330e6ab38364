//! The bridge's configuration, and the syntax of topic mappings.

use alloc::sync::Arc;
use core::fmt;
use core::ops::RangeInclusive;

use skylark_core::prelude::*;
use skylark_core::settings::parse_duration;
use skylark_core::wire::body::bridge::{MAX_NAME, MAX_TOPICS, is_valid_name};
use skylark_core::wire::light::{self, LiteTopic, MAX_LITE_NAME};
use skylark_core::wire::names::{BRIDGE_GROUP_PREFIX, BROKER_ONLY, has_only_name_chars};
use skylark_core::wire::sign::Credentials;

use crate::event::SourceQueue;

/// The default for [`BridgeConfig::window_bytes`].
pub const DEFAULT_WINDOW_BYTES: usize = 32 << 20;
/// The smallest valid [`BridgeConfig::window_bytes`].
pub const MIN_WINDOW_BYTES: usize = 64 << 10;
/// The time after which the bridge gives up a dial, in ms. It allows for a proxy, TLS and WebSocket on a slow link.
pub const CONNECT_TIMEOUT_MS: u64 = 30_000;
/// The default for [`BridgeConfig::keepalive_ms`]. Proxies commonly close idle connections after 50 or 60 s.
pub const DEFAULT_KEEPALIVE_MS: u64 = 48_000;
/// The valid values of [`BridgeConfig::keepalive_ms`]. Servers close idle connections after 120 s.
pub const KEEPALIVE_RANGE_MS: RangeInclusive<u64> = 1_000..=110_000;
const MAX_TOPIC: usize = 127;
/// Maximum number of mappings in each direction.
const MAX_MAPPINGS: usize = MAX_TOPICS / 2;

/// The configuration of a [`Bridge`](crate::Bridge).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BridgeConfig {
    /// Identifies the bridge's progress on both clusters, so every bridge needs its own name.
    pub name: String,
    /// The cluster next to the bridge, which stores its consumer group and its dead letters.
    pub local: Endpoint,
    pub remote: Endpoint,
    /// The remote cluster's address as the user gave it, without secrets. It appears in the status. When it changes,
    /// outward lanes look for their destination brokers again. Defaults to the remote NameServer addresses.
    pub remote_label: String,
    /// The topics to copy from the local cluster to the remote one.
    pub outbound: Vec<Mapping>,
    /// The topics to copy from the remote cluster to the local one.
    pub inbound: Vec<Mapping>,
    /// Maximum number of message bytes in flight over all lanes. One message can exceed it.
    pub window_bytes: usize,
    /// The longest time without a request on a connection, in ms.
    pub keepalive_ms: u64,
    /// Whether the bridge runs outside the local broker, and so must set its retention hold as a group attribute.
    pub standalone: bool,
    /// Whether a mapping is `synced` only if the queues that were removed from its source have no messages.
    pub drain: bool,
    /// Whether copies keep their born and store times. The destination must accept transfers from the bridge's user.
    pub keeps_times: bool,
    /// The sorted [identities](crate::identity) of messages that the destination gets in another way.
    pub excluded: Arc<[u64]>,
    /// The only source queues of their topics to copy. The bridge then does not check those topics' other queues.
    pub queues: Vec<SourceQueue>,
}

/// The addresses and credentials of one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Endpoint {
    /// NameServer addresses, as `host:port`.
    pub namesrvs: Vec<String>,
    pub credentials: Option<Credentials>,
    /// Whether connections authenticate with tokens from [`Bridge::provide_token`](crate::Bridge::provide_token).
    pub uses_token: bool,
}

/// A source topic and the topic that its messages are copied to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mapping {
    pub source: TopicName,
    pub destination: TopicName,
    pub start: Start,
}

/// The start position in the queues that a source has when its mapping is new to the local cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    Earliest,
    Latest,
    /// This many ms before the bridge's start.
    Before(i64),
}

/// A topic, or a lite topic within it. It is displayed as `topic` or `topic/lite`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicName {
    pub topic: String,
    pub lite: Option<String>,
}

skylark_core::named_enum! {
    /// One of the two clusters.
    pub enum Side {
        Local = "local",
        Remote = "remote",
    }
}

/// The reason why a configuration is invalid, and the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError(pub String);

impl BridgeConfig {
    /// Creates a configuration without mappings.
    pub fn new(name: impl Into<String>, local: Endpoint, remote: Endpoint) -> Self {
        Self {
            name: name.into(),
            remote_label: remote.namesrvs.join(";"),
            local,
            remote,
            outbound: Vec::new(),
            inbound: Vec::new(),
            window_bytes: DEFAULT_WINDOW_BYTES,
            keepalive_ms: DEFAULT_KEEPALIVE_MS,
            standalone: false,
            drain: false,
            keeps_times: false,
            excluded: Arc::default(),
            queues: Vec::new(),
        }
    }

    pub fn validate(&self) -> Result<(), ConfigError> {
        validate_name(&self.name)?;
        self.local.validate(Side::Local)?;
        self.remote.validate(Side::Remote)?;
        if self.outbound.is_empty() && self.inbound.is_empty() {
            return Err(ConfigError("the bridge has no topics; list at least one outbound or inbound topic".into()));
        }
        if self.window_bytes < MIN_WINDOW_BYTES {
            let bytes = self.window_bytes;
            return Err(ConfigError(format!("the bridge's window is {bytes} bytes; use at least {MIN_WINDOW_BYTES}")));
        }
        if !KEEPALIVE_RANGE_MS.contains(&self.keepalive_ms) {
            let ms = self.keepalive_ms;
            let (min, max) = KEEPALIVE_RANGE_MS.into_inner();
            return Err(ConfigError(format!("the bridge's keepalive interval is {ms} ms; use {min} to {max}")));
        }
        validate_mappings(&self.outbound)?;
        validate_mappings(&self.inbound)
    }

    /// Returns the bridge's consumer group, and the local topics whose unsent messages retention must keep.
    pub fn hold(&self) -> (String, Vec<String>) {
        let mut topics = Vec::new();
        for topic in self.outbound.iter().map(|mapping| mapping.source.to_string()) {
            if !topics.contains(&topic) {
                topics.push(topic);
            }
        }
        (group_name(&self.name), topics)
    }
}

/// Returns the consumer group of the bridge with this name. Deleting the group ends a standalone bridge's hold.
pub fn group_name(bridge: &str) -> String {
    [BRIDGE_GROUP_PREFIX, bridge].concat()
}

/// Checks the syntax of a bridge's name.
pub fn validate_name(name: &str) -> Result<(), ConfigError> {
    if is_valid_name(name) {
        return Ok(());
    }
    Err(ConfigError(format!(
        "invalid bridge name '{}': use 1 to {MAX_NAME} characters from A-Z, a-z, 0-9, - and _",
        name.escape_debug()
    )))
}

fn validate_mappings(mappings: &[Mapping]) -> Result<(), ConfigError> {
    if mappings.len() > MAX_MAPPINGS {
        return Err(ConfigError(format!(
            "the bridge has {} topics in one direction, but the limit is {MAX_MAPPINGS}; run a second bridge",
            mappings.len()
        )));
    }
    for (index, mapping) in mappings.iter().enumerate() {
        mapping.source.validate()?;
        mapping.destination.validate()?;
        if mapping.destination.topic.starts_with("%RETRY%") {
            return Err(ConfigError(format!(
                "cannot copy to the retry topic '{}'; choose another destination, as in '{}:retries'",
                mapping.destination, mapping.source
            )));
        }
        if let Some(other) = mappings[..index].iter().find(|other| other.overlaps(mapping)) {
            return Err(ConfigError(format!(
                "'{other}' and '{mapping}' copy the same messages to the same topic; remove one of them"
            )));
        }
    }
    Ok(())
}

impl Endpoint {
    /// Creates an endpoint without authentication.
    pub fn new(namesrvs: Vec<String>) -> Self {
        Self { namesrvs, ..Self::default() }
    }

    fn validate(&self, side: Side) -> Result<(), ConfigError> {
        let is_address = |address: &str| {
            address.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && matches!(port.parse(), Ok(1_u16..)))
        };
        let reason = if self.namesrvs.is_empty() {
            "has no NameServer address; specify at least one as host:port".into()
        } else if let Some(address) = self.namesrvs.iter().find(|address| !is_address(address)) {
            format!("has the invalid NameServer address '{}'; use host:port", address.escape_debug())
        } else if self.credentials.is_some() && self.uses_token {
            "has both an access key and a token; use only one of them".into()
        } else {
            return Ok(());
        };
        Err(ConfigError(format!("the bridge's {side} cluster {reason}")))
    }
}

impl Mapping {
    /// Parses mappings that are separated by commas. A blank text is an empty list.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, ConfigError> {
        let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
        let mappings = items.map(Self::parse).collect::<Result<Vec<_>, _>>()?;
        validate_mappings(&mappings)?;
        Ok(mappings)
    }

    /// Parses `source[:destination][@start]`. Either name can be a lite topic, written as `parent/name`.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        let (text, start) = text.split_once('@').unwrap_or((text, "earliest"));
        let (source, destination) = text.split_once(':').unwrap_or((text, text));
        let source = TopicName::parse(source)?;
        let destination = TopicName::parse(destination)?;
        let start = match (start.trim(), parse_duration(start.trim())) {
            ("earliest", _) => Start::Earliest,
            ("latest", _) => Start::Latest,
            (_, Some(ms)) => Start::Before(ms),
            (other, None) => {
                return Err(ConfigError(format!(
                    "invalid start position '{}' for topic '{source}': end the mapping with @earliest, @latest or an age such as @30m, @12h or @7d",
                    other.escape_debug()
                )));
            }
        };
        Ok(Self { source, destination, start })
    }

    /// Returns whether both mappings would store a copy of one message in the same place.
    fn overlaps(&self, other: &Self) -> bool {
        // A mapping between whole topics includes their lite topics.
        let includes = |whole: &Self, part: &Self| {
            whole.source.lite.is_none() && whole.destination.lite.is_none() && part.source.lite.is_some()
        };
        self.source.topic == other.source.topic
            && self.destination.topic == other.destination.topic
            && ((&self.source, &self.destination) == (&other.source, &other.destination)
                || includes(self, other)
                || includes(other, self))
    }
}

impl TopicName {
    fn parse(text: &str) -> Result<Self, ConfigError> {
        let text = text.trim();
        let (topic, lite) = text.split_once('/').map_or((text, None), |(topic, lite)| (topic, Some(lite.into())));
        let name = Self { topic: topic.into(), lite };
        name.validate().map(|()| name)
    }

    fn validate(&self) -> Result<(), ConfigError> {
        let remedy = if !(1..=MAX_TOPIC).contains(&self.topic.len()) || !has_only_name_chars(&self.topic) {
            format!("use 1 to {MAX_TOPIC} characters from A-Z, a-z, 0-9, %, -, _ and |; wildcards are not supported")
        } else if self.lite.as_ref().is_some_and(|lite| !light::is_valid_lite_name(lite)) {
            format!("after the slash, use 1 to {MAX_LITE_NAME} characters from A-Z, a-z, 0-9, - and _")
        } else if light::is_light(&self.topic) {
            "it names a light queue; write a lite topic as PARENT/NAME".into()
        } else if BROKER_ONLY.contains(&&*self.topic) || self.topic == "TBW102" {
            "it is a system topic; list only the topics of applications".into()
        } else {
            return Ok(());
        };
        Err(ConfigError(format!("invalid bridge topic '{}': {remedy}", self.to_string().escape_debug())))
    }

    /// Returns the name under which requests address the topic's queues.
    pub(crate) fn queue_name(&self) -> String {
        self.lite.as_ref().map_or_else(|| self.topic.clone(), |name| LiteTopic { parent: &self.topic, name }.queue())
    }
}

impl Side {
    /// Splits the address of an [`Output::Dial`](skylark_core::output::Output::Dial) into its side and `host:port`.
    pub fn split(address: &str) -> Option<(Self, &str)> {
        let (side, address) = address.split_once('/')?;
        Some((Self::parse(side)?, address))
    }

    #[must_use]
    pub const fn other(self) -> Self {
        match self {
            Self::Local => Self::Remote,
            Self::Remote => Self::Local,
        }
    }
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl fmt::Display for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.topic)?;
        self.lite.as_ref().map_or(Ok(()), |lite| write!(f, "/{lite}"))
    }
}

impl fmt::Display for Mapping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.source)?;
        if self.source != self.destination {
            write!(f, ":{}", self.destination)?;
        }
        match self.start {
            Start::Earliest => Ok(()),
            Start::Latest => f.write_str("@latest"),
            Start::Before(ms) => write!(f, "@{ms}ms"),
        }
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl core::error::Error for ConfigError {}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn config(outbound: &str) -> BridgeConfig {
        let endpoint = Endpoint::new(["127.0.0.1:9876".into()].into());
        let outbound = Mapping::parse_list(outbound).unwrap();
        BridgeConfig { outbound, ..BridgeConfig::new("shop-17", endpoint.clone(), endpoint) }
    }

    #[test]
    fn mappings_rename_topics_and_name_lite_topics() {
        let mappings = Mapping::parse_list("orders, readings:all-readings,commands/shop-17,a:b/c,").unwrap();
        let pairs: Vec<_> = mappings.iter().map(|m| format!("{}>{}", m.source, m.destination)).collect();
        assert_eq!(pairs, ["orders>orders", "readings>all-readings", "commands/shop-17>commands/shop-17", "a>b/c"]);
        assert_eq!(mappings[2].source.queue_name(), "%LMQ%$commands$shop-17");
    }

    #[test]
    fn invalid_mappings_are_refused_with_a_remedy() {
        for (text, expected) in [
            ("orders.*", "wildcards are not supported"),
            ("a:b:c", "invalid bridge topic 'b:c'"),
            ("a:", "invalid bridge topic ''"),
            ("a/b/c", "after the slash"),
            ("%LMQ%x", "PARENT/NAME"),
            ("SCHEDULE_TOPIC_XXXX", "system topic"),
            ("%RETRY%g", "choose another destination"),
            ("a,a", "remove one of them"),
            ("a/x,a", "remove one of them"),
        ] {
            let error = Mapping::parse_list(text).unwrap_err().0;
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn a_configuration_needs_a_name_topics_addresses_and_a_window() {
        assert_eq!(config("a").validate(), Ok(()));
        for invalid in [
            config(""),
            BridgeConfig { name: "shop 17".into(), ..config("a") },
            BridgeConfig { window_bytes: 1, ..config("a") },
            BridgeConfig { remote: Endpoint::new(["center".into()].into()), ..config("a") },
        ] {
            assert!(invalid.validate().is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn the_hold_lists_each_outbound_topic_once() {
        let (group, topics) = config("a:x,a:y,b/c").hold();
        assert_eq!((&*group, &*topics.join(",")), ("SKYLARK_BRIDGE_shop-17", "a,b/c"));
    }

    proptest! {
        #[test]
        fn a_parsed_mapping_round_trips(text in "[ab/:%é ]{0,8}") {
            if let Ok(mapping) = Mapping::parse(&text) {
                prop_assert_eq!(Mapping::parse(&mapping.to_string()), Ok(mapping));
            }
        }
    }
}
