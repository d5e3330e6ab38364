//! Converts a source record into the message that the bridge sends.
//!
//! A copy keeps the body as stored, the flag and the application's properties. It loses the properties that made the
//! source broker delay, route or attribute the message, and gains `BRIDGE_AT`, `BRIDGE_BORN` and its [`Path`].

use core::net::{Ipv4Addr, SocketAddr};

use skylark_core::ids::LogPos;
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::record::properties::{self as p, BRIDGE_AT, BRIDGE_BORN, BRIDGE_VIA, LITE_TOPIC, UNIQ_KEY};
use skylark_core::record::{self, MAX_PROPERTIES, Record, sys_flag};
use skylark_core::time::Unix;
use skylark_core::wire::body::drain::MOVED_QUEUE;
use skylark_core::wire::json;

use crate::path::{BRIDGE_HOPS, Path};
use crate::position::{self, Position, hex, mix, mix_text};

/// The bytes that a batch adds to the body and the properties of each message.
const BATCH_ENTRY_BYTES: usize = 22;
/// Upper limit for the size of the properties that a copy gains, without the names of the bridge and the lite topic.
const MARKS_BYTES: usize = position::MAX_LEN + 20 + 32 + 64 + 46;

/// Upper limit for the size of the property [`p::TIMES`].
const TIMES_BYTES: usize = p::TIMES.len() + 43;

/// A record from a pull response.
#[derive(Clone, Copy, Debug)]
pub struct SourceRecord<'a> {
    /// The parsed record. If parsing failed, the body is the whole encoded record.
    pub record: Record<'a>,
    /// The offset in the queue that was pulled, which for a lite topic differs from `record.queue_offset`.
    pub offset: u64,
    is_parsed: bool,
}

/// The treatment of the property that names a lite topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LiteRule {
    Keep,
    Remove,
    Set(String),
}

/// Writes the copies of one lane.
#[derive(Clone, Copy, Debug)]
pub struct Copier<'a> {
    pub bridge: &'a str,
    /// The ID of the local store, if it is known.
    pub store: Option<u64>,
    pub is_outward: bool,
    /// The source and the destination topic, without their lite topics.
    pub topics: (&'a str, &'a str),
    pub lane: u64,
    pub run: u64,
    pub lite: &'a LiteRule,
    pub keeps_times: bool,
}

/// Splits the first record off a sequence of records, by its size field.
pub fn split_first(records: &[u8]) -> Option<(&[u8], &[u8])> {
    let size = u32::from_be_bytes(*records.first_chunk()?) as usize;
    records.split_at_checked(size).filter(|_| size >= record::decode::MIN_RECORD_BYTES)
}

/// Returns the number of records, or `None` if `records` is not a sequence of complete records.
pub fn count(mut records: &[u8]) -> Option<u64> {
    let mut count = 0;
    while !records.is_empty() {
        records = split_first(records)?.1;
        count += 1;
    }
    Some(count)
}

impl<'a> SourceRecord<'a> {
    /// Reads the first of `records`. `light_queue` names the light queue that they come from, if any. Returns `None` if
    /// the record's offset cannot be determined.
    pub fn first(records: &'a [u8], light_queue: Option<&str>) -> Option<Self> {
        let (bytes, _) = split_first(records)?;
        let parsed = Record::parse(bytes).ok().map(|(record, _)| record);
        let offset = match light_queue {
            Some(queue) => i64::try_from(p::light_offset(parsed?.properties, queue)?).ok()?,
            None => record::queue_offset(bytes),
        };
        let offset = u64::try_from(offset).ok()?;
        Some(Self { record: parsed.unwrap_or_else(|| unparsed(bytes)), offset, is_parsed: parsed.is_some() })
    }

    /// Returns whether the message has already passed the copier's bridge.
    pub fn has_passed(&self, copier: &Copier<'_>) -> bool {
        Path::of(&self.record, copier.topics.0).includes(copier.bridge, copier.store) && !planted(Bug::BridgeIgnoresVia)
    }

    /// Returns the broker from which a drain has moved this lite message or this copy of history.
    pub fn moved_from(&self) -> Option<&'a str> {
        let text = self.record.properties;
        let is_moved = self.record.queue_id == MOVED_QUEUE as i32 || text.contains(p::MOVED_OFFSET);
        is_moved.then(|| p::get(text, p::MOVED_FROM)).flatten()
    }

    /// If the record is a copy in `topic`, returns the lane that wrote it and the position of its original.
    pub fn original(&self, topic: &str) -> Option<(u64, Position)> {
        position::parse_with_lane(self.copied_at(&Path::of(&self.record, topic))?)
    }

    fn copied_at(&self, path: &Path<'_>) -> Option<&'a str> {
        path.is_verified.then(|| p::get(self.record.properties, BRIDGE_AT)).flatten()
    }

    /// Returns the reason why no broker would store an intact copy, if there is one.
    pub fn defect(&self, copier: &Copier<'_>) -> Option<&'static str> {
        let record = &self.record;
        if !self.is_parsed {
            Some("the record is malformed, or its properties are not UTF-8")
        } else if record.body_crc != 0 && record.body_crc != record::crc(record.body) {
            Some("the body does not match its checksum")
        } else if record.sys_flag & sys_flag::INNER_BATCH != 0 {
            Some("the record is an inner batch of a BatchCQ topic, which the bridge does not support")
        } else if copier.max_properties_len(self) > MAX_PROPERTIES {
            let mut text = Vec::new();
            copier.write_properties(self, record.born_at, &mut text);
            (text.len() > MAX_PROPERTIES).then_some("its properties leave no space for those that the bridge adds")
        } else {
            None
        }
    }

    /// Returns the bits of `sysFlag` that describe the message itself.
    pub const fn sys_flag(&self) -> i32 {
        self.record.sys_flag & (sys_flag::COMPRESSED | sys_flag::COMPRESSION | sys_flag::MULTI_TAGS)
    }

    pub fn position(&self, run: u64) -> Position {
        self.position_with_key(run, p::get(self.record.properties, UNIQ_KEY))
    }

    /// The fingerprint includes the store time, because a producer's retry can put the same message at the same offset
    /// behind different messages. It omits the log position and the store host, which a restore can change.
    fn position_with_key(&self, run: u64, key: Option<&str>) -> Position {
        let record = &self.record;
        let hash = mix(mix(record.stored_at.0 as u64, 0), record.born_at.0 as u64);
        let fingerprint = mix_text(mix(hash, record.body_crc.into()), key.unwrap_or_default());
        Position { run, offset: self.offset, fingerprint }
    }
}

impl Copier<'_> {
    /// Returns the lite topic of the copy.
    pub fn lite_topic<'a>(&'a self, source: &SourceRecord<'a>) -> Option<&'a str> {
        match self.lite {
            LiteRule::Keep => p::get(source.record.properties, LITE_TOPIC),
            LiteRule::Remove => None,
            LiteRule::Set(name) => Some(name),
        }
    }

    /// Returns the origin of the copy of a record with this fingerprint.
    pub fn origin(&self, source: &SourceRecord<'_>, fingerprint: u64) -> u64 {
        self.origin_on(&Path::of(&source.record, self.topics.0), source, fingerprint)
    }

    fn origin_on(&self, path: &Path<'_>, source: &SourceRecord<'_>, fingerprint: u64) -> u64 {
        // A producer can send one message to several queues within a millisecond.
        let own = mix(mix(fingerprint, source.record.queue_id as u64), source.record.queue_offset as u64);
        let origin = source.copied_at(path).and_then(position::origin).unwrap_or(own);
        // Copies of one message in two lite topics of one parent are not repeats.
        if let LiteRule::Set(name) = self.lite { mix_text(origin, name) } else { origin }
    }

    /// Returns an upper limit for the size of the copy in a batch.
    pub fn max_entry_len(&self, source: &SourceRecord<'_>) -> usize {
        BATCH_ENTRY_BYTES + source.record.body.len() + self.max_properties_len(source)
    }

    fn max_properties_len(&self, source: &SourceRecord<'_>) -> usize {
        let lite = if let LiteRule::Set(name) = self.lite { name.len() } else { 0 };
        // Each hop of an older bridge gains a separator.
        let hops = Path::of(&source.record, self.topics.0).hops().count();
        let times = if self.keeps_times { TIMES_BYTES } else { 0 };
        source.record.properties.len() + MARKS_BYTES + self.bridge.len() + lite + hops + times
    }

    /// Appends the copy to the body of a batch, in the layout of `record::batch`. The record must have no defect.
    pub fn write_entry(&self, source: &SourceRecord<'_>, born_at: Unix, out: &mut Vec<u8>) {
        let start = out.len();
        let record = &source.record;
        out.extend_from_slice(&[0; 12]);
        out.extend_from_slice(&record.flag.to_be_bytes());
        out.extend_from_slice(&(record.body.len() as u32).to_be_bytes());
        out.extend_from_slice(record.body);
        out.extend_from_slice(&[0; 2]);
        let properties_at = out.len();
        self.write_properties(source, born_at, out);
        let end = out.len();
        out[properties_at - 2..properties_at].copy_from_slice(&((end - properties_at) as u16).to_be_bytes());
        out[start..start + 4].copy_from_slice(&((end - start) as u32).to_be_bytes());
    }

    /// Appends the properties of the copy. `born_at` is the born time of its send, which a batch shares.
    pub fn write_properties(&self, source: &SourceRecord<'_>, born_at: Unix, out: &mut Vec<u8>) {
        let mut key = None;
        let mut born = None;
        let path = Path::of(&source.record, self.topics.0);
        for (name, value) in p::iter(source.record.properties) {
            match name {
                UNIQ_KEY => key = Some(value),
                BRIDGE_BORN if !path.is_empty() => born = Some(value),
                BRIDGE_BORN | BRIDGE_VIA | BRIDGE_HOPS => {}
                LITE_TOPIC if *self.lite != LiteRule::Keep => {}
                _ if is_broker_property(name) => {}
                _ => write_text(out, name, value),
            }
        }
        let position = source.position_with_key(self.run, key);
        write_with(out, UNIQ_KEY, |out| match key {
            Some(key) => out.extend_from_slice(key.as_bytes()),
            None => out.extend_from_slice(self.derived_key(&position).as_flattened()),
        });
        let origin = self.origin_on(&path, source, position.fingerprint);
        write_with(out, BRIDGE_AT, |out| position.write(self.lane, origin, out));
        write_with(out, BRIDGE_BORN, |out| match born {
            Some(born) => out.extend_from_slice(born.as_bytes()),
            None => json::int(out, source.record.born_at.0),
        });
        let born_at = if self.keeps_times { source.record.born_at } else { born_at };
        if self.keeps_times {
            write_with(out, p::TIMES, |out| {
                json::int(out, born_at.0);
                out.push(b',');
                json::int(out, source.record.stored_at.0);
            });
        }
        // An inward copy names no store, because the remote cluster has the message even if the store ID changes.
        let hop = (self.bridge, self.store.filter(|_| self.is_outward));
        path.write(hop, &Record { born_at, ..source.record }, self.topics.1, out);
        if let LiteRule::Set(name) = self.lite {
            write_text(out, LITE_TOPIC, name);
        }
    }

    /// Returns the `UNIQ_KEY` for the copy of a message that has none. Every attempt derives the same key.
    pub fn derived_key(&self, position: &Position) -> [[u8; 16]; 2] {
        [hex(mix(self.lane, position.offset)), hex(position.fingerprint)]
    }
}

/// Returns whether a property describes how the source broker handled the message. The token subject is one of them:
/// the destination has not verified it, and so must not vouch for it.
pub fn is_broker_property(name: &str) -> bool {
    matches!(
        name,
        p::WAIT
            | p::CLUSTER
            | p::MSG_REGION
            | p::TRACE_ON
            | p::CRC32
            | p::SUBJECT
            | p::POP_CK
            | p::FIRST_POP_TIME
            | p::RETRY_TOPIC
            | p::DELAY
            | p::REAL_TOPIC
            | p::REAL_QID
            | p::TIMER_DELIVER_MS
            | p::TIMER_DELAY_SEC
            | p::TIMER_DELAY_MS
            | p::TIMER_OUT_MS
            | p::TIMER_DEL_UNIQKEY
            | p::TIMER_ROLL_TIMES
            | "TIMER_DELAY_LEVEL"
            | "TIMER_ENQUEUE_MS"
            | "TIMER_DEQUEUE_MS"
            | "TIMER_ROLL_LABEL"
            | p::TRAN_MSG
            | p::PGROUP
            | p::TRANSACTION_ID
            | p::CHECK_IMMUNITY
            | p::CHECK_TIMES
            | p::PREPARED_OFFSET
            | p::MULTI_DISPATCH
            | p::MULTI_QUEUE_OFFSET
            | p::LITE_FIRST
            | p::MOVED_FROM
            | p::MOVED_OFFSET
            | p::TIMES
            | p::LANE
            | p::LANE_END
            | p::LANE_ENTRY
            | BRIDGE_AT
    )
}

pub fn write_text(out: &mut Vec<u8>, name: &str, value: &str) {
    write_with(out, name, |out| out.extend_from_slice(value.as_bytes()));
}

/// Appends a property whose value the closure appends.
pub fn write_with(out: &mut Vec<u8>, name: &str, value: impl FnOnce(&mut Vec<u8>)) {
    out.extend_from_slice(name.as_bytes());
    out.push(p::ASSIGN as u8);
    value(out);
    out.push(p::SEPARATOR as u8);
}

/// Wraps a record that cannot be parsed, so that it can be dead-lettered.
fn unparsed(bytes: &[u8]) -> Record<'_> {
    let host = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    Record {
        bytes,
        body_crc: record::crc(bytes),
        queue_id: 0,
        flag: 0,
        queue_offset: 0,
        position: LogPos(0),
        sys_flag: 0,
        born_at: Unix(0),
        born_host: host,
        stored_at: Unix(0),
        store_host: host,
        reconsume_times: 0,
        prepared_offset: 0,
        body: bytes,
        topic: "",
        properties: "",
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use skylark_core::record::batch;

    use super::*;

    const COPIER: Copier<'_> = Copier {
        bridge: "shop",
        store: Some(0xB),
        is_outward: true,
        topics: ("T", "U"),
        lane: 0xA,
        run: 3,
        lite: &LiteRule::Keep,
        keeps_times: false,
    };

    fn source(properties: &str) -> SourceRecord<'_> {
        let record = Record { flag: 9, born_at: Unix(50), stored_at: Unix(60), properties, ..unparsed(b"body") };
        SourceRecord { record, offset: 5, is_parsed: true }
    }

    fn copied(copier: &Copier<'_>, properties: &str) -> String {
        let mut out = Vec::new();
        copier.write_entry(&source(&properties.replace('=', "\u{1}").replace(' ', "\u{2}")), Unix(40), &mut out);
        let entry = batch::entries(&out).next().unwrap().unwrap();
        assert_eq!((entry.flag, entry.body), (9, &b"body"[..]));
        entry.properties.replace('\u{1}', "=").replace('\u{2}', " ")
    }

    #[test]
    fn a_copy_matches_its_golden_vector() {
        let text = "UNIQ_KEY=K TAGS=t WAIT=false DELAY=3 TIMER_NAME=egg TRAN_MSG=true __SUBJECT=eve __CRC32#=1";
        assert_eq!(
            copied(&COPIER, text),
            "TAGS=t TIMER_NAME=egg UNIQ_KEY=K BRIDGE_AT=000000000000000A.30707A9F5CD319D7:3:5:FA1635923A93453D \
             BRIDGE_BORN=50 BRIDGE_VIA=shop BRIDGE_HOPS=DC31591752E90BC5,000000000000000B "
        );
    }

    #[test]
    fn a_second_hop_keeps_the_born_time_and_extends_the_path() {
        let text = copied(&COPIER, "BRIDGE_AT=old BRIDGE_BORN=1 BRIDGE_VIA=van UNIQ_KEY=K");
        assert!(text.contains("BRIDGE_BORN=1 BRIDGE_VIA=van,shop ") && !text.contains("old"), "{text}");
        let passed = source("BRIDGE_VIA\u{1}van,shop-1");
        assert_eq!(
            ["van", "shop-1", "shop"].map(|bridge| passed.has_passed(&Copier { bridge, ..COPIER })),
            [true, true, false]
        );
    }

    #[test]
    fn only_the_marks_of_a_drain_name_a_former_broker() {
        assert_eq!(source("__MOVED_FROM\u{1}b\u{2}__MOVED_OFFSET\u{1}7").moved_from(), Some("b"));
        assert_eq!(source("__MOVED_FROM\u{1}b").moved_from(), None);
    }

    #[test]
    fn a_missing_key_is_derived_from_the_record() {
        let text = copied(&COPIER, "UNIQ_KEY=");
        assert_eq!((text.find(' '), &text), (Some("UNIQ_KEY=".len() + 32), &copied(&COPIER, "")));
    }

    #[test]
    fn the_lite_topic_follows_the_mapping() {
        let lite = |rule| copied(&Copier { lite: &rule, ..COPIER }, "__LITE_TOPIC=a INNER_MULTI_QUEUE_OFFSET=1");
        assert!(lite(LiteRule::Keep).contains("__LITE_TOPIC=a ") && !lite(LiteRule::Remove).contains("LITE"));
        let renamed = lite(LiteRule::Set("b".into()));
        assert!(renamed.contains("__LITE_TOPIC=b ") && !renamed.contains("=a ") && !renamed.contains("INNER"));
    }

    #[test]
    fn corrupt_and_full_records_have_a_defect() {
        let mut corrupt = source("");
        assert_eq!(corrupt.defect(&COPIER), None);
        corrupt.record.body = b"bodx";
        assert!(corrupt.defect(&COPIER).is_some());
        assert!(source(&["a\u{1}", &"v".repeat(32_700)].concat()).defect(&COPIER).is_some());
    }

    proptest! {
        #[test]
        fn a_copy_stays_within_its_size_estimate(text in "(UNIQ_KEY|BRIDGE_VIA|BRIDGE_HOPS|BRIDGE_BORN|,|a|é|\u{1}|\u{2}){0,12}", born: i64) {
            let rule = LiteRule::Set("lite".into());
            let copier = Copier { run: i64::MAX as u64, lite: &rule, keeps_times: true, ..COPIER };
            let mut source = SourceRecord { offset: i64::MAX as u64, ..source(&text) };
            source.record.born_at = Unix(born);
            let mut out = Vec::new();
            copier.write_entry(&source, Unix(born), &mut out);
            prop_assert!(out.len() <= copier.max_entry_len(&source));
        }

        #[test]
        fn arbitrary_bytes_have_a_defect_or_no_offset(tail in proptest::collection::vec(any::<u8>(), 87..200)) {
            let bytes = [&(tail.len() as u32 + 4).to_be_bytes()[..], &tail].concat();
            prop_assert_eq!(count(&bytes), Some(1));
            prop_assert!(SourceRecord::first(&bytes, None).is_none_or(|source| source.defect(&COPIER).is_some()));
        }
    }
}
