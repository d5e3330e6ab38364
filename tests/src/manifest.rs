//! A manifest is a text dump of a store's contents, as lines of tab-separated fields. `Manifest.java` in
//! `tests/java/src/broker` writes the same format for a store opened by Apache RocketMQ, so change both together.
//!
//! The manifest of a Skylark server is built from network requests only. Consumer offsets are queried one at a time,
//! for the groups and queues that a reference manifest lists.

use crate::{Connection, Record};
use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;

/// Besides being pulled, one in this many messages of a queue is also looked up by time and by key.
const QUERY_EVERY: i64 = 499;

/// A text dump of a store's contents, as a set of lines. Tests use it to compare stores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest(BTreeSet<String>);

impl FromIterator<String> for Manifest {
    fn from_iter<T: IntoIterator<Item = String>>(lines: T) -> Self {
        Self(lines.into_iter().collect())
    }
}

impl Manifest {
    /// Reads a manifest file written by `Manifest.java`.
    pub fn read(path: &Path) -> Self {
        let text = std::fs::read_to_string(path).expect("read the manifest");
        text.lines().map(str::to_owned).collect()
    }

    /// Returns the number of manifest lines whose first field is `kind`.
    pub fn count(&self, kind: &str) -> usize {
        self.of_kind(kind).count()
    }

    /// Returns the fields of each line of `kind`, without the leading kind field.
    pub fn of_kind<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = Vec<&'a str>> {
        self.0.iter().filter_map(move |line| {
            let mut fields = line.split('\t');
            (fields.next() == Some(kind)).then(|| fields.collect())
        })
    }

    /// Queries a broker and builds a manifest, a text listing of all the data that it serves. Only the consumer offsets
    /// that `reference` lists are queried.
    pub fn query(conn: &mut Connection, reference: &Self) -> Self {
        let mut lines = BTreeSet::new();
        let table = conn.topics();
        for (name, topic) in table["topicConfigTable"].as_object().expect("topic table") {
            let queues = topic["readQueueNums"].as_i64().expect("queue count") as i32;
            if name.starts_with("store-") || name.starts_with('%') {
                let numbers = [&topic["readQueueNums"], &topic["writeQueueNums"], &topic["perm"], &topic["order"]];
                lines.insert(numbers.iter().fold(format!("topic\t{name}"), |line, number| format!("{line}\t{number}")));
            }
            for queue in 0..queues {
                let min = conn.min_offset(name, queue);
                let max = conn.max_offset(name, queue);
                if max > 0 {
                    lines.insert(format!("queue\t{name}\t{queue}\t{min}\t{max}"));
                    let records = conn.pull_all(name, queue, min);
                    lines.extend(records.iter().map(message_line));
                    for record in records.iter().filter(|record| record.offset % QUERY_EVERY == 0) {
                        add_query_lines(conn, record, &mut lines);
                    }
                }
            }
        }
        for fields in reference.of_kind("offset") {
            let [topic, group, queue, _] = fields[..] else { panic!("an offset line must have four fields") };
            let queue_id = queue.parse().expect("queue id");
            if let Some(offset) = conn.group_offset(group, topic, queue_id) {
                lines.insert(format!("offset\t{topic}\t{group}\t{queue}\t{offset}"));
            }
        }
        Self(lines)
    }

    /// Asserts that two store dumps have the same lines. Compares only the lines whose first field, such as `message`
    /// or `offset`, is in `kinds`.
    pub fn assert_same(&self, other: &Self, kinds: &[&str], context: &str) {
        self.assert_subset(other, kinds, context);
        other.assert_subset(self, kinds, context);
    }

    /// Asserts that `other` contains every line of `kinds` in `self`.
    pub fn assert_subset(&self, other: &Self, kinds: &[&str], context: &str) {
        let is_selected = |line: &str| kinds.contains(&line.split('\t').next().unwrap_or_default());
        let missing: Vec<&String> = self.0.difference(&other.0).filter(|line| is_selected(line)).collect();
        let mut text = String::new();
        for line in missing.iter().take(8) {
            let key: Vec<&str> = line.splitn(5, '\t').take(4).collect();
            let actual = other.0.range(key.join("\t")..).next().filter(|found| found.starts_with(&key.join("\t")));
            let _ = write!(text, "\n  {line}\n    found {actual:?}");
        }
        assert!(missing.is_empty(), "{context}: {} lines are missing or different:{text}", missing.len());
    }
}

/// Looks up `record` on the broker by its store time and by each of its keys. Adds one line per lookup to `lines`.
fn add_query_lines(conn: &mut Connection, record: &Record, lines: &mut BTreeSet<String>) {
    let Record { topic, queue, stored, .. } = record;
    lines.insert(format!("time\t{topic}\t{queue}\t{stored}\t{}", conn.offset_at(topic, *queue, *stored)));
    for key in record.property("KEYS").split(' ').filter(|key| !key.is_empty()) {
        let positions: Vec<String> =
            conn.query_by_key(topic, key).iter().map(|found| found.position.to_string()).collect();
        lines.insert(format!("key\t{topic}\t{key}\t{}", positions.join(",")));
    }
}

fn message_line(record: &Record) -> String {
    let Record { topic, queue, offset, position, sys_flag, flag, born, born_host, .. } = record;
    let Record { stored, store_host, reconsume_times, prepared, body, .. } = record;
    let properties = record.properties.iter().filter(|(name, _)| *name != "__CRC32#");
    let properties: Vec<String> = properties.map(|(name, value)| format!("{name}={value}")).collect();
    let length = body.len();
    let crc = crc32fast::hash(body);
    let properties = properties.join(";");
    format!(
        "message\t{topic}\t{queue}\t{offset}\t{position}\t{sys_flag}\t{flag}\t{born}\t{born_host}\t{stored}\t{store_host}\t{reconsume_times}\t{prepared}\t{length}\t{crc}\t{properties}"
    )
}
