//! Responses to admin requests for broker statistics, ConsumeQueue entries, replication status and timer metrics
//! (request codes 315, 321, 907 and 61).

use super::object::{codecs, encode_object, members, write_nonempty};
use crate::prelude::*;
use crate::wire::json;
use crate::wire::types::{DataVersion, Subscription};

/// The totals of a statistic over one time window.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct StatsItem {
    /// The average per message: 1 for a message count, or the mean size for a byte count.
    pub average: f64,
    /// The total number of messages or bytes.
    pub sum: i64,
    /// The rate per second.
    pub tps: f64,
}

members!(StatsItem, Self::default(), {
    average = "avgpt",
    sum = "sum",
    tps = "tps",
});

/// The response to `VIEW_BROKER_STATS_DATA`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Statistic {
    /// The totals for the last minute.
    pub minute: StatsItem,
    /// The totals for the last hour.
    pub hour: StatsItem,
    /// The totals for the last day.
    pub day: StatsItem,
}

members!(Statistic, Self::default(), {
    day = "statsDay",
    hour = "statsHour",
    minute = "statsMinute",
});
codecs!(Statistic);

/// A ConsumeQueue entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueEntry {
    /// The record's physical offset.
    pub position: i64,
    /// The record's size in bytes.
    pub size: i64,
    /// The hash of the message's tag.
    pub tag_code: i64,
}

/// The response to `QUERY_CONSUME_QUEUE`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueEntries<'a> {
    /// The queue's first offset.
    pub min: i64,
    /// The queue's next write offset.
    pub max: i64,
    /// The requested entries.
    pub entries: Vec<QueueEntry>,
    /// The filter of the consumer group, if the request named one.
    pub filter: Option<String>,
    /// The subscription of the consumer group, if the request named one.
    pub subscription: Option<&'a Subscription>,
}

impl QueueEntries<'_> {
    pub fn encode(&self) -> Vec<u8> {
        encode_object(|o| {
            o.put("filterData", &self.filter);
            o.int("maxQueueIndex", self.max);
            o.int("minQueueIndex", self.min);
            o.list("queueData", &self.entries, |out, entry| {
                json::object(out, |o| {
                    o.bool("eval", false);
                    o.int("physicOffset", entry.position);
                    o.int("physicSize", entry.size);
                    o.int("tagsCode", entry.tag_code);
                });
            });
            if let Some(subscription) = self.subscription {
                o.put("subscriptionData", subscription);
            }
        })
    }
}

/// The replication status of one slave.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlaveStatus {
    /// The slave's address.
    pub address: String,
    /// The log position up to which the slave has acknowledged data.
    pub acked_offset: i64,
    /// The log position of the next data to send to the slave.
    pub next: i64,
    /// Whether the slave counts as an in-sync replica.
    pub in_sync: bool,
}

/// A broker's replication status: the response to `GET_BROKER_HA_STATUS`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HaStatus {
    /// The end position of the broker's log.
    pub end: i64,
    /// The slaves that replicate from the broker.
    pub slaves: Vec<SlaveStatus>,
    /// `None` on a master. On a slave, the master's replication address, or an empty string while replication is
    /// inactive.
    pub master: Option<String>,
    /// The broker's view of its Raft group, if it is in one.
    #[cfg(feature = "server")]
    pub raft: Option<super::raft_health::RaftHealth>,
}

impl HaStatus {
    pub fn encode(&self) -> Vec<u8> {
        encode_object(|o| {
            let master = self.master.as_deref().unwrap_or_default();
            o.object("haClientRuntimeInfo", |o| {
                o.bool("activated", !master.is_empty());
                o.int("lastReadTimestamp", 0);
                o.int("lastWriteTimestamp", 0);
                write_nonempty(o, "masterAddr", master);
                o.int("maxOffset", if self.master.is_some() { self.end } else { 0 });
                o.int("transferredByteInSecond", 0);
            });
            o.list("haConnectionInfo", &self.slaves, |out, slave| {
                json::object(out, |o| {
                    o.str("addr", &slave.address);
                    o.int("diff", self.end - slave.acked_offset);
                    o.bool("inSync", slave.in_sync);
                    o.int("slaveAckOffset", slave.acked_offset);
                    o.int("transferFromWhere", slave.next);
                    o.int("transferredByteInSecond", 0);
                });
            });
            o.int("inSyncSlaveNums", self.slaves.iter().filter(|slave| slave.in_sync).count() as i64);
            o.bool("master", self.master.is_none());
            o.int("masterCommitLogMaxOffset", if self.master.is_none() { self.end } else { 0 });
            #[cfg(feature = "server")]
            if let Some(raft) = &self.raft {
                o.object("raft", |o| raft.write(o));
            }
        })
    }
}

/// Encodes the response to `GET_TIMER_METRICS`: the number of pending timer messages per topic, as of the version's
/// timestamp.
pub fn encode_timer_metrics<'a>(version: &DataVersion, topics: impl IntoIterator<Item = (&'a str, i64)>) -> Vec<u8> {
    encode_object(|o| {
        o.put("dataVersion", version);
        o.object("timingCount", |o| {
            for (topic, count) in topics {
                o.object(topic, |o| {
                    o.int("count", count);
                    o.int("timeStamp", version.timestamp);
                });
            }
        });
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admin_responses_match_apache_format() {
        let text = |body: &[u8]| String::from_utf8_lossy(body).into_owned();
        let minute = StatsItem { average: 2.0, sum: 4, tps: 0.5 };
        let statistic = Statistic { minute, ..Statistic::default() };
        let body = statistic.encode();
        let none = r#"{"avgpt":0.0,"sum":0,"tps":0.0}"#;
        let some = r#"{"avgpt":2.0,"sum":4,"tps":0.5}"#;
        let expected = alloc::format!(r#"{{"statsDay":{none},"statsHour":{none},"statsMinute":{some}}}"#);
        assert_eq!(text(&body), expected);

        let entries = alloc::vec![QueueEntry { position: 7, size: 8, tag_code: 9 }];
        let plain = QueueEntries { min: 1, max: 2, entries, ..QueueEntries::default() };
        let subscription = Subscription { topic: "T".into(), expression: "*".into(), ..Subscription::default() };
        let filter = Some("null".into());
        let body = QueueEntries { filter, subscription: Some(&subscription), ..plain }.encode();
        let expected = concat!(
            r#"{"filterData":"null","maxQueueIndex":2,"minQueueIndex":1,"#,
            r#""queueData":[{"eval":false,"physicOffset":7,"physicSize":8,"tagsCode":9}],"#,
            r#""subscriptionData":{"classFilterMode":false,"codeSet":[],"expressionType":"TAG","subString":"*","#,
            r#""subVersion":0,"tagsSet":[],"topic":"T"}}"#
        );
        assert_eq!(text(&body), expected);

        let body = HaStatus { end: 5, ..HaStatus::default() }.encode();
        let expected = concat!(
            r#"{"haClientRuntimeInfo":{"activated":false,"lastReadTimestamp":0,"lastWriteTimestamp":0,"maxOffset":0,"#,
            r#""transferredByteInSecond":0},"haConnectionInfo":[],"inSyncSlaveNums":0,"master":true,"#,
            r#""masterCommitLogMaxOffset":5}"#
        );
        assert_eq!(text(&body), expected);

        let version = DataVersion { state_version: 0, timestamp: 3, counter: 2 };
        let expected = concat!(
            r#"{"dataVersion":{"counter":2,"stateVersion":0,"timestamp":3},"#,
            r#""timingCount":{"T":{"count":6,"timeStamp":3}}}"#
        );
        assert_eq!(text(&encode_timer_metrics(&version, [("T", 6)])), expected);
    }
}
