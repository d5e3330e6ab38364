//! A center's view of its edges: the body of `REPORT_EDGE`, the response to `LIST_EDGES`, and `edges.json`.

use super::bridge::{BridgeState, BridgeStatus, BridgedTopic, MAX_TEXT, read_error, read_topics, write_count};
use super::object::{named_value, objects, write_nonempty};
use crate::prelude::*;

/// Maximum size of an encoded [`EdgeReport`] in bytes.
pub const MAX_REPORT_BYTES: usize = 2048;

objects! {
    /// A bridge's status, summed over its mappings. The counts start at 0 when the bridge starts.
    EdgeReport {
        name: String = "name",
        version: String = "version",
        /// The most severe state of any mapping.
        state: BridgeState = "state",
        /// The sum of the known lags, or `None` if that sum is 0 and a lag is unknown.
        lag: Option<u64> = "lag" [write = write_count],
        /// The age of the oldest message that the bridge has not copied, in ms.
        age_ms: Option<u64> = "ageMs" [write = write_count],
        error: Option<String> = "error" [read = read_error],
        copied: u64 = "copied" [write = write_count],
        dead_lettered: u64 = "deadLettered" [write = write_count],
        lost: u64 = "lost" [write = write_count],
        topic_count: u32 = "topicCount",
        /// The mappings that fit in the report, worst first.
        topics: Vec<BridgedTopic> = "topics" [read = read_topics],
    }

    /// An edge's last report, with what the broker knows about its sender.
    Edge {
        /// The ACL user or the token role. Empty without authentication.
        user: String = "user" [write = write_nonempty],
        /// The token's subject. Empty without a token.
        subject: String = "subject" [write = write_nonempty],
        health: EdgeHealth = "health",
        /// The time of the last report on the broker's clock, in Unix milliseconds.
        last_contact_at: i64 = "lastContactAt",
        report: EdgeReport = "report",
    }

    /// The edges of one broker.
    EdgeList {
        /// Changes whenever the master saves its edges.
        version: i64 = "version",
        edges: Vec<Edge> = "edges",
    }
}

/// The user, the subject and the name of an edge.
pub type EdgeId = (String, String, String);

crate::named_enum! {
    /// A broker's assessment of an edge. The order, from 0, gives the values of the metric `skylark_edge_health`.
    #[derive(Default)]
    pub enum EdgeHealth {
        Healthy = "healthy",
        /// The broker has just become the master, and the edge still has time to reconnect.
        #[default]
        Unknown = "unknown",
        /// The edge's oldest unsent message is older than `edgeBehindMs`.
        Behind = "behind",
        /// The edge is connected, but cannot copy one of its mappings.
        Failing = "failing",
        Offline = "offline",
    }
}

impl EdgeReport {
    /// Summarizes a status in at most [`MAX_REPORT_BYTES`].
    pub fn new(BridgeStatus { name, mut topics, .. }: BridgeStatus) -> Self {
        let severity = |topic: &BridgedTopic| (topic.state, topic.age_ms, topic.lost, topic.dead_lettered);
        crate::sorted::sort_by(&mut topics, |a, b| severity(b).cmp(&severity(a)));
        for error in topics.iter_mut().filter_map(|topic| topic.error.as_mut()) {
            *error = error[..error.floor_char_boundary(MAX_TEXT)].replace(char::is_control, " ");
        }
        let sum = |count: fn(&BridgedTopic) -> u64| topics.iter().map(count).fold(0, u64::saturating_add);
        let mut report = Self {
            name,
            version: env!("CARGO_PKG_VERSION").into(),
            state: topics.first().map_or(BridgeState::Synced, |topic| topic.state),
            lag: Some(sum(|topic| topic.lag.unwrap_or(0)))
                .filter(|lag| *lag > 0 || topics.iter().all(|it| it.lag.is_some())),
            age_ms: topics.iter().filter_map(|topic| topic.age_ms).max(),
            error: topics.iter().find_map(|topic| topic.error.clone()),
            copied: sum(|topic| topic.copied),
            dead_lettered: sum(|topic| topic.dead_lettered),
            lost: sum(|topic| topic.lost),
            topic_count: topics.len() as u32,
            topics: Vec::new(),
        };
        let mut len = report.encode().len();
        report.topics.extend(topics.into_iter().take_while(|topic| {
            len += topic.encode().len() + 1;
            len <= MAX_REPORT_BYTES
        }));
        report
    }

    /// Returns whether two reports differ in more than the progress of copying.
    pub fn has_major_change(&self, earlier: &Self) -> bool {
        let [new, old] = [self, earlier].map(|report| {
            (&report.version, report.state.max(BridgeState::Copying), &report.error, report.dead_lettered, report.lost)
        });
        new != old
    }
}

impl Edge {
    pub fn id(&self) -> EdgeId {
        (self.user.clone(), self.subject.clone(), self.report.name.clone())
    }
}

impl EdgeHealth {
    pub const fn is_unhealthy(self) -> bool {
        matches!(self, Self::Behind | Self::Failing | Self::Offline)
    }

    pub const fn is_connected(self) -> bool {
        !matches!(self, Self::Unknown | Self::Offline)
    }
}

named_value!(EdgeHealth);
