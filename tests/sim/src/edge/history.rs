//! Everything that one broker has stored during a run, read from its CommitLog files.
//!
//! The simulator reads the log before retention deletes a segment, before a process ends, and after each recovery. A
//! history therefore includes the records that have expired and those that a fault destroyed.

use std::collections::{BTreeMap, BTreeSet};

use skylark_core::ids::LogPos;
use skylark_core::record::{self, Record, ScanResult, properties, sys_flag};
use skylark_core::wire::names::LANE_TOPIC;
use skylark_store::kept::{Header, PartId};

use super::topology::MOVER;
use super::workload::NUMBER;
use crate::disk::SimFs;
use crate::node::{self, STORE};
use crate::random::TraceHash;

/// A stored message of the workload.
#[derive(Clone, Debug)]
pub struct Stored {
    pub number: u64,
    /// The topic, followed by `/` and the name of the lite topic if there is one.
    pub topic: String,
    /// The queue id, or 0 in a lite topic.
    pub queue: i32,
    /// The offset in the queue or in the lite topic.
    pub offset: u64,
    pub position: u64,
    /// The store time, in ms.
    time: i64,
    /// The node from whose address the broker received the message.
    pub sender: usize,
    /// The names of the bridges that the message has passed, separated by commas. It omits [`MOVER`].
    pub via: String,
    /// Whether the message has passed [`MOVER`].
    pub is_migrated: bool,
    /// A hash of everything that a bridge must preserve.
    pub digest: u64,
    pub body_len: usize,
    pub properties_len: usize,
    /// Set once retention has deleted the record, even if a fault later brings it back.
    pub expiry: Option<Expiry>,
}

/// The circumstances in which retention deleted a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    WithHold,
    WithoutHold,
}

/// The records of one broker.
#[derive(Debug, Default)]
pub struct BrokerHistory {
    /// The records that are in the log or that retention deleted, in log order.
    pub records: Vec<Stored>,
    /// The records that a fault removed from the log.
    pub lost: Vec<Stored>,
    /// The number of lane markers that the broker appended on its own.
    pub carried_lanes: u64,
    /// The store IDs that a bridge has saved here. There are several if a fault has removed one from the log.
    pub(super) store_ids: BTreeSet<String>,
    /// The lanes in which a bridge has saved the source brokers of a mapping.
    pub(super) source_lists: BTreeSet<String>,
    /// Whether the log has had such a list for every inbound mapping since before a broker left the center.
    pub(super) predates_retirement: bool,
    /// The number of recoveries that have changed the end of the log.
    pub(super) truncations: usize,
    /// The start of the log. Earlier records have left their lanes, even if they are kept.
    pub(super) start: u64,
    /// The position up to which the log has been read.
    end: u64,
    /// The size of a segment, in bytes.
    segment: u64,
}

impl BrokerHistory {
    pub(super) fn new(segment: u64) -> Self {
        Self { segment, ..Self::default() }
    }

    /// Adds the records that were appended to the log since the last call and that start before `until`.
    pub(super) fn follow(&mut self, disk: &SimFs, until: u64) {
        while self.end < until {
            let start = self.end - self.end % self.segment;
            let Some(bytes) = disk.content(&format!("{STORE}/commitlog/{start:020}")) else { return };
            while self.end < until.min(start + self.segment) {
                let rest = bytes.get((self.end - start) as usize..).unwrap_or_default();
                match record::scan(rest, LogPos(self.end)) {
                    // A torn write has zeroed the end of the properties, and with it the record's checksum.
                    ScanResult::Record(record) if record.properties.ends_with('\0') => return,
                    ScanResult::Record(record) => {
                        self.end += record.size() as u64;
                        self.carried_lanes += u64::from(is_carry_marker(&record));
                        let position = properties::get(record.properties, properties::BRIDGE_AT);
                        self.store_ids.extend(position.and_then(|text| text.strip_prefix("store ")).map(String::from));
                        self.source_lists.extend(position.and_then(|text| source_list_lane(&record, text)));
                        self.records.extend(Stored::parse(&record));
                    }
                    ScanResult::Filler(_) => self.end = start + self.segment,
                    ScanResult::Empty | ScanResult::Corrupt(_) => return,
                }
            }
        }
    }

    /// Records that retention deletes the log before `new_start`.
    pub(super) fn expire(&mut self, new_start: u64, is_held: bool, kept: &BTreeSet<u64>) {
        self.start = new_start;
        let deleted = self.records.iter_mut().take_while(|record| record.position < new_start);
        for record in deleted.filter(|record| !kept.contains(&record.position)) {
            record.expiry.get_or_insert(if is_held { Expiry::WithHold } else { Expiry::WithoutHold });
        }
    }

    /// Reads the whole log again after a recovery. Returns whether the log has lost a record.
    pub(super) fn reconcile(&mut self, disk: &SimFs) -> bool {
        let old_end = std::mem::replace(&mut self.end, segment_starts(disk).next().unwrap_or(0));
        self.source_lists.clear();
        let kept = self.records.partition_point(|record| record.position < self.end);
        let lost_before = self.lost.len();
        let identity = |record: &Stored| (record.position, record.time, record.number);
        let known = self.records.drain(kept..).chain(self.lost.drain(..));
        let mut known: BTreeMap<_, _> = known.map(|record| (identity(&record), record)).collect();
        self.follow(disk, u64::MAX);
        for record in &mut self.records[kept..] {
            record.expiry = known.remove(&identity(record)).and_then(|known| known.expiry);
        }
        self.lost = known.into_values().collect();
        if self.end != old_end {
            self.truncations += 1;
            self.predates_retirement = false;
        }
        self.lost.len() > lost_before
    }
}

/// Returns the log positions at which the segments on `disk` start, in ascending order.
pub(super) fn segment_starts(disk: &SimFs) -> impl Iterator<Item = u64> {
    let prefix = format!("{STORE}/commitlog/");
    disk.files().into_iter().filter_map(move |(path, _)| path.strip_prefix(&prefix)?.parse().ok())
}

/// Returns whether `record` is a marker with which a broker keeps a lane from expiring. Unlike a bridge's marker,
/// it has the born time of an earlier entry.
fn is_carry_marker(record: &Record<'_>) -> bool {
    record.topic == LANE_TOPIC && record.born_at < record.stored_at
}

/// Returns the lane of a marker whose `position` is a list of source brokers. Only such a list starts with a bare hash.
fn source_list_lane(record: &Record<'_>, position: &str) -> Option<String> {
    u32::from_str_radix(position.split(';').next()?, 16).ok()?;
    let entry = properties::get(record.properties, properties::LANE_ENTRY)?;
    Some(entry.trim_end_matches(|c: char| c.is_ascii_digit()).into())
}

impl Stored {
    /// Returns `None` for a record that the workload did not send, such as a lane marker.
    fn parse(record: &Record<'_>) -> Option<Self> {
        let get = |name| properties::get(record.properties, name);
        let number = get(NUMBER)?.parse().ok()?;
        let lite = get(properties::LITE_TOPIC).filter(|_| !record.topic.starts_with('%'));
        let mut digest = TraceHash::default();
        for name in [properties::UNIQ_KEY, properties::TAGS, properties::KEYS] {
            digest.write_bytes(get(name).unwrap_or_default().as_bytes());
        }
        let born_at = get(properties::BRIDGE_BORN).and_then(|text| text.parse().ok()).unwrap_or(record.born_at.0);
        let compression = record.sys_flag & (sys_flag::COMPRESSED | sys_flag::COMPRESSION);
        for value in [born_at, record.body_crc.into(), record.flag.into(), compression.into()] {
            digest.write_u64(value as u64);
        }
        let light_offset =
            |name| properties::light_offset(record.properties, &format!("%LMQ%${}${name}", record.topic));
        let via = || get(properties::BRIDGE_VIA).unwrap_or_default().split(',');
        Some(Self {
            number,
            topic: lite.map_or_else(|| record.topic.into(), |name| format!("{}/{name}", record.topic)),
            queue: if lite.is_some() { 0 } else { record.queue_id },
            offset: lite.and_then(light_offset).unwrap_or(record.queue_offset as u64),
            position: record.position.0,
            time: record.stored_at.0,
            sender: node::from_address(&record.born_host.to_string()).unwrap_or(usize::MAX),
            via: via().filter(|name| *name != MOVER).collect::<Vec<_>>().join(","),
            is_migrated: via().any(|name| name == MOVER),
            digest: digest.0,
            body_len: record.body.len(),
            properties_len: record.properties.len(),
            expiry: None,
        })
    }
}

/// Returns the positions of the records in the stored parts, except those in `deleted`.
pub(super) fn kept_positions(disk: &SimFs, deleted: &[PartId]) -> BTreeSet<u64> {
    let mut positions = BTreeSet::new();
    for entry in skylark_file_store::fs::list(disk, &std::path::Path::new(STORE).join("kept")).unwrap_or_default() {
        let id = PartId::parse(&entry.name).filter(|id| !deleted.contains(id));
        let part = id.and_then(|id| disk.content(&format!("{STORE}/kept/{id}"))).unwrap_or_default();
        let mut rest = Header::decode(&part).and_then(|header| part.get(header.index.end..)).unwrap_or_default();
        while let Ok((record, next)) = Record::parse(rest) {
            positions.insert(record.position.0);
            rest = next;
        }
    }
    positions
}
