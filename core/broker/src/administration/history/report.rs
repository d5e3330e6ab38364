//! Encodes the response to `GET_BROKER_HISTORY`: the samples and events, and the current topics, bridges and replicas.

use crate::Broker;
use crate::state::history::{INTERVAL_MS, Sample};
use crate::upkeep::replication::status::{ReplicaStatus, ReplicationStatus};
use skylark_core::config::Role;
use skylark_core::prelude::*;
use skylark_core::time::Unix;
use skylark_core::wire::json::{self, Object};
use skylark_store::Store;

/// Maximum size of the topic and group lists of all samples in one response, in bytes. Older samples are sent without
/// their lists, so that the response fits in a frame even if all names have the maximum length.
const MAX_LIST_BYTES: usize = 6 << 20;
/// Upper bound for the size of a list entry without its name, in bytes.
const ENTRY_BYTES: usize = 48;

impl<S: Store> Broker<S> {
    /// Encodes the history, with only the samples and events that are later than `since`.
    pub(crate) fn encode_history(&self, since: Unix) -> Vec<u8> {
        let history = &self.history;
        let samples = history.samples.range(history.samples.partition_point(|sample| sample.at <= since)..);
        let mut list_bytes: usize = samples.clone().map(|sample| self.list_bytes(sample)).sum();
        let unsampled = history.added().filter(|(key, _)| self.is_user_topic(self.log.queues().topic_name(*key)));
        let added = history.total_added + unsampled.map(|(_, count)| u64::from(count)).sum::<u64>();
        let mut out = Vec::new();
        json::object(&mut out, |o| {
            o.int("now", self.now.wall.0);
            o.int("startedAt", self.statistics.started.wall.0);
            o.int("intervalMs", INTERVAL_MS);
            o.list("samples", samples, |out, sample| {
                json::object(out, |o| self.write_sample(o, sample, list_bytes <= MAX_LIST_BYTES));
                list_bytes -= self.list_bytes(sample);
            });
            o.list("events", history.events.after(since), |out, event| {
                json::object(out, |o| {
                    o.int("at", event.at.0);
                    o.str("kind", event.kind.name());
                    o.str("subject", &event.subject);
                    o.str("detail", &event.detail);
                });
            });
            o.object("totals", |o| {
                o.int("in", added as i64);
                o.int("out", self.statistics.delivered() as i64);
            });
            o.object("topics", |o| self.write_topics(o));
            let mut bridges = self.bridge_statuses().peekable();
            if bridges.peek().is_some() {
                o.list("bridges", bridges, |out, status| out.extend(status.encode()));
            }
            if !self.losses.table.losses.is_empty() {
                o.list("losses", &self.losses.table.losses, |out, loss| out.extend(loss.encode()));
            }
            o.object("replication", |o| write_replication(o, &self.replication_status()));
        });
        out
    }

    fn list_bytes(&self, sample: &Sample) -> usize {
        let topics = sample.topics.iter().map(|(key, _)| self.log.queues().topic_name(*key).len());
        topics.chain(sample.groups.iter().map(|group| group.name.len())).map(|len| len + ENTRY_BYTES).sum()
    }

    fn write_sample(&self, o: &mut Object<'_>, sample: &Sample, with_lists: bool) {
        let (topics, groups) = if with_lists { (&*sample.topics, &*sample.groups) } else { Default::default() };
        o.int("at", sample.at.0);
        o.int("in", sample.added as i64);
        o.int("out", sample.delivered as i64);
        o.int("lag", sample.lag as i64);
        o.object("topics", |o| {
            for (key, count) in topics {
                o.int(self.log.queues().topic_name(*key), *count);
            }
        });
        o.object("groups", |o| {
            for group in groups {
                write_numbers(o, &group.name, &[group.lag, group.consumed]);
            }
        });
        let is_omitted = topics.len() + groups.len() < sample.topics.len() + sample.groups.len();
        o.bool("truncated", sample.is_truncated || is_omitted);
    }

    /// Writes each user topic's number of queues, number of retained messages, and sum of maximum offsets.
    fn write_topics(&self, o: &mut Object<'_>) {
        let queues = self.log.queues();
        for topic in self.tables.topics.after(None).filter(|topic| self.is_user_topic(&topic.config.name)) {
            let count = topic.config.read_queues.max(topic.config.write_queues) as u32;
            let mut numbers = [count.into(), 0, 0];
            for id in 0..count.min(queues.queue_count(topic.key)) {
                let bounds = queues.bounds(topic.key, id);
                numbers[1] += bounds.max - bounds.min;
                numbers[2] += bounds.max;
            }
            write_numbers(o, &topic.config.name, &numbers);
        }
    }

    fn replication_status(&self) -> ReplicationStatus {
        #[cfg(feature = "raft")]
        if let Some(status) = self.raft_group_status() {
            return status;
        }
        let mut members = Vec::new();
        let slaves = &self.replication.slaves;
        let connected = slaves.iter().map(|(_, slave)| (slave, true));
        for (slave, is_up) in connected.chain(slaves.departed().iter().map(|slave| (slave, false))) {
            members.push(ReplicaStatus {
                id: slave.peer.to_string(),
                address: None,
                peer_address: Some(slave.peer.to_string()),
                role: "slave",
                is_up: Some(is_up),
                lag_bytes: Some(self.log.end().0.saturating_sub(slave.acked_offset.0)),
                last_contact_ms: Some(self.now.mono.ms_since(slave.last_received_at)),
            });
        }
        let mode = match self.config.role {
            Role::SyncMaster if self.sync_replicas_available(self.log.end()).is_some() => "sync",
            Role::SemiSyncMaster if self.replication.semi_sync.is_in_sync => "sync",
            _ if self.is_slave() || !members.is_empty() => "async",
            _ => "none",
        };
        ReplicationStatus { mode, now: self.now.wall, node_id: None, term: None, leader: None, members }
    }
}

fn write_replication(o: &mut Object<'_>, status: &ReplicationStatus) {
    o.str("mode", status.mode);
    write_text(o, "nodeId", status.node_id.as_deref());
    write_number(o, "term", status.term.map(|term| term as i64));
    write_text(o, "leader", status.leader.as_deref());
    o.list("members", &status.members, |out, member| {
        json::object(out, |o| {
            o.str("id", &member.id);
            write_text(o, "address", member.address.as_deref());
            write_text(o, "peerAddress", member.peer_address.as_deref());
            o.str("role", member.role);
            match member.is_up {
                Some(is_up) => o.bool("up", is_up),
                None => write_null(o, "up"),
            }
            write_number(o, "lagBytes", member.lag_bytes.map(|bytes| bytes as i64));
            write_number(o, "lastContactAt", member.last_contact_ms.map(|ms| (status.now + -(ms as i64)).0));
        });
    });
}

fn write_numbers(o: &mut Object<'_>, key: &str, numbers: &[u64]) {
    o.list(key, numbers, |out, number| json::int(out, *number as i64));
}

fn write_number(o: &mut Object<'_>, key: &str, number: Option<i64>) {
    match number {
        Some(number) => o.int(key, number),
        None => write_null(o, key),
    }
}

fn write_text(o: &mut Object<'_>, key: &str, text: Option<&str>) {
    match text {
        Some(text) => o.str(key, text),
        None => write_null(o, key),
    }
}

fn write_null(o: &mut Object<'_>, key: &str) {
    o.with(key, |out| out.extend_from_slice(b"null"));
}
