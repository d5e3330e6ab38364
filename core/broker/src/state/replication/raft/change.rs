//! The table changes that a Raft entry carries, and their encoding.
//!
//! The payload of an entry marker is the byte `0xFF`, followed by changes. Each change is a kind byte, a four-byte
//! length and a body. Integers in a body have eight bytes, and strings have a four-byte length. All are big-endian. A
//! decoder ignores extra bytes at the end of a body. A node halts at a change that it cannot read, so a leader writes only
//! the kinds that the oldest accepted protocol version has (see `last_kind`).
//!
//! Invariant: a change states the new value of a row, never an operation on the old value. Applying the entries after a
//! checkpoint to tables that already include some of them therefore gives the right result.

use super::keys::{self, Nonce};
use crate::state::deferred::progress::TimerMark;
use crate::state::raft_frame::MIN_VERSION;
use crate::state::tables::offsets::in_flight::GroupQueue;
use crate::state::tables::offsets::replicate::InFlightUpdate;
use skylark_core::auth::Users;
use skylark_core::catalog::HAS_CATALOG;
use skylark_core::ids::QueueOffset;
use skylark_core::prelude::*;
use skylark_core::time::Unix;
use skylark_core::wire::body::activity::SavedSubscription;
use skylark_core::wire::body::catalog::{CatalogFile, Kind};
use skylark_core::wire::body::edge::{Edge, EdgeId};
use skylark_core::wire::body::pop::ConsumeMode;
use skylark_core::wire::body::tables::InFlightRange;
use skylark_core::wire::body::{GroupConfig, LogKey, OffsetTable, TopicConfigTable};
use skylark_core::wire::types::{DataVersion, TopicConfig};

/// The first byte of a payload. A payload of store format 3 starts with a length instead, whose first byte is lower.
const MAGIC: u8 = 0xFF;
/// The kind of [`Change::User`].
const USER: u8 = 13;
/// Marks a change of kind 7 as a [`Change::Edge`]. A node that knows no edges reads it as the removal of a group with this
/// invalid name, which has no effect, so the change needs no new protocol version.
const EDGE_MARKER: &str = "\0edge";
/// Marks a [`Change::Catalog`] in the same way.
const CATALOG_MARKER: &str = "\0catalog";
/// Like [`EDGE_MARKER`], for [`Change::LocksStart`] and [`Change::LocksEnd`].
const LOCKS_MARKER: &str = "\0locks";
/// Like [`EDGE_MARKER`], for [`Change::Subscription`] and [`Change::SubscriptionRemoved`].
const SUBSCRIPTION_MARKER: &str = "\0subscription";

/// Returns the highest kind that a node of protocol `version` can read. A new kind needs a new version: one release
/// learns to read it, and a later one raises [`MIN_VERSION`] and writes it.
const fn last_kind(version: u8) -> u8 {
    match version {
        6 => 18,
        _ => 0,
    }
}

/// A change to the state that all nodes of a Raft group share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// The changes from here to the next `SnapshotEnd` contain every row of every table.
    SnapshotStart,
    SnapshotEnd,
    Topic(TopicConfig),
    /// Removes a topic and all consumer offsets in it.
    TopicRemoved(String),
    /// The offsets below which the messages of a topic count as deleted (see `tables::deleted`).
    Deleted(String, Vec<(i32, i64)>),
    Group(GroupConfig),
    GroupRemoved(String),
    /// Removes all offsets and in-flight messages of a consumer group.
    GroupOffsetsRemoved(String),
    /// The operations that are forbidden for a (group, topic) pair.
    Forbidden((String, String), i32),
    /// The request mode of a (topic, group) pair.
    Mode((String, String), ConsumeMode),
    /// A consumer offset, and whether it is a reset that the group has not seen yet.
    Offset(GroupQueue, i64, bool),
    InFlight(GroupQueue, InFlightUpdate),
    /// The offset of a (group, light queue) pair. `None` removes it.
    LightOffset((String, String), Option<QueueOffset>),
    /// The named user, in a table of its own. An empty table removes the user.
    User(String, Users),
    Setting {
        key: String,
        value: String,
        version: u64,
    },
    /// A grant or renewal of a queue lock if `held` is `true`, and otherwise a release.
    Lock {
        queue: GroupQueue,
        client: String,
        held: bool,
        /// The remaining lifetime of the lock, if the change repeats an earlier one.
        remaining_ms: Option<u64>,
    },
    /// The changes from here to the next `LocksEnd` contain the leader's whole lock table.
    LocksStart,
    LocksEnd {
        /// The time for which consumers may still rely on locks that the leader does not know.
        incomplete_ms: u64,
    },
    /// The next offset to deliver in one queue of the schedule topic.
    DelayLevel(u8, QueueOffset),
    TimerMark(TimerMark),
    /// An edge's last report. `None` removes the edge.
    Edge(EdgeId, Option<Box<Edge>>),
    Subscription(Box<SavedSubscription>),
    /// The removal of a group's offsets in a topic.
    SubscriptionRemoved(String, String),
    /// The head of the catalog, or one of its rows.
    Catalog(Box<CatalogFile>),
}

impl Change {
    /// Appends the change to the payload `out`. `seal` supplies the key and a unique nonce if the change is secret.
    pub fn encode(&self, out: &mut Vec<u8>, seal: impl FnOnce() -> (LogKey, Nonce)) {
        let mut body = ChangeWriter(Vec::new());
        let w = &mut body;
        let (kind, _) = match self {
            Self::SnapshotStart => (1, w),
            Self::SnapshotEnd => (2, w),
            Self::Topic(config) => {
                let table = TopicConfigTable { version: DataVersion::default(), topics: [config.clone()].into() };
                (3, w.bytes(table.encode()))
            }
            Self::TopicRemoved(topic) => (4, w.bytes(topic)),
            Self::Deleted(topic, queues) => {
                (5, w.bytes(topic).list(queues, |w, (id, min)| w.int((*id).into()).int(*min)))
            }
            Self::Group(config) => (6, w.bytes(config.encode())),
            Self::GroupRemoved(group) => (7, w.bytes(group)),
            Self::Edge((user, subject, name), edge) => {
                w.bytes(EDGE_MARKER).bytes(user).bytes(subject).bytes(name);
                (7, w.list(edge.as_slice(), |w, edge| w.bytes(edge.encode())))
            }
            Self::Catalog(part) => {
                let is_secret = part.rows.iter().any(|row| row.kind == Kind::User);
                let text = part.encode();
                w.bytes(CATALOG_MARKER).int(is_secret.into());
                (7, w.bytes(if is_secret { keys::seal(seal(), &text) } else { text }))
            }
            Self::Subscription(row) => (7, w.bytes(SUBSCRIPTION_MARKER).int(1).bytes(row.encode())),
            Self::SubscriptionRemoved(group, topic) => {
                (7, w.bytes(SUBSCRIPTION_MARKER).int(0).bytes(group).bytes(topic))
            }
            Self::GroupOffsetsRemoved(group) => (8, w.bytes(group)),
            Self::Forbidden((group, topic), mask) => (9, w.bytes(group).bytes(topic).int((*mask).into())),
            Self::Mode((topic, group), mode) => {
                (10, w.bytes(topic).bytes(group).int(mode.pop.into()).int(mode.share.into()))
            }
            Self::Offset(queue, offset, is_reset) => (11, w.queue(queue).int(*offset).int((*is_reset).into())),
            Self::InFlight(queue, InFlightUpdate { next, order, ranges, removed }) => {
                w.queue(queue).int(*next).list(order.as_slice(), |w, attempt| w.bytes(attempt));
                w.list(ranges, |w, range| {
                    w.int(range.first).int(range.count).int(range.popped_at.0);
                    w.int(range.visible_at).int(range.redeliveries.into())
                });
                (12, w.list(removed, |w, offset| w.int(*offset)))
            }
            Self::User(name, users) => {
                let sealed = if users.is_empty() { Vec::new() } else { keys::seal(seal(), &users.to_file()) };
                (USER, w.bytes(name).bytes(sealed))
            }
            Self::Setting { key, value, version } => (14, w.bytes(key).bytes(value).int(*version as i64)),
            Self::Lock { queue, client, held, remaining_ms } => {
                w.queue(queue).bytes(client).int((*held).into());
                (15, remaining_ms.iter().fold(w, |w, ms| w.int(*ms as i64)))
            }
            Self::LocksStart => (7, w.bytes(LOCKS_MARKER).int(-1)),
            Self::LocksEnd { incomplete_ms } => (7, w.bytes(LOCKS_MARKER).int(*incomplete_ms as i64)),
            Self::DelayLevel(index, next) => (16, w.int((*index).into()).int(*next as i64)),
            Self::TimerMark(mark) => (17, w.int(mark.slot).int(mark.offset as i64)),
            Self::LightOffset((group, queue), offset) => {
                (18, w.bytes(group).bytes(queue).int(offset.map_or(-1, |at| at as i64)))
            }
        };
        debug_assert!(
            kind <= last_kind(MIN_VERSION),
            "a node of the oldest accepted version would not read kind {kind}"
        );
        out.extend(out.is_empty().then_some(MAGIC));
        out.push(kind);
        out.extend_from_slice(&(body.0.len() as u32).to_be_bytes());
        out.append(&mut body.0);
    }

    /// Decodes a payload. The error is the kind of a change that this release cannot read. Skips the users that none of
    /// `keys` decrypts, which occur only in a log that was restored from an archive.
    pub fn decode_all(payload: &[u8], keys: &[LogKey]) -> Result<Vec<Self>, u8> {
        let Some(rest) = payload.strip_prefix(&[MAGIC]) else {
            return Ok(Self::decode_format_3(&mut ChangeReader(payload)).unwrap_or_default());
        };
        let mut r = ChangeReader(rest);
        let mut changes = Vec::new();
        while let Some(&kind) = r.0.split_off_first() {
            match Self::decode(kind, &mut ChangeReader(r.bytes().ok_or(kind)?), keys) {
                None if kind != USER => return Err(kind),
                change => changes.extend(change),
            }
        }
        Ok(changes)
    }

    fn decode(kind: u8, r: &mut ChangeReader<'_>, keys: &[LogKey]) -> Option<Self> {
        Some(match kind {
            1 => Self::SnapshotStart,
            2 => Self::SnapshotEnd,
            3 => Self::Topic(TopicConfigTable::decode(r.bytes()?).ok()?.topics.pop()?),
            4 => Self::TopicRemoved(r.text()?),
            5 => Self::Deleted(r.text()?, r.list(|r| Some((r.int()?, r.int()?)))?),
            6 => Self::Group(GroupConfig::decode(r.bytes()?).ok()?),
            7 => match r.text()? {
                marker if marker == EDGE_MARKER && !r.0.is_empty() => {
                    let id = (r.text()?, r.text()?, r.text()?);
                    Self::Edge(id, r.list(|r| Edge::decode(r.bytes()?).ok())?.pop().map(Box::new))
                }
                marker if HAS_CATALOG && marker == CATALOG_MARKER && !r.0.is_empty() => {
                    let text = if r.flag()? { keys::open(keys, r.bytes()?) } else { Some(r.bytes()?.into()) };
                    Self::Catalog(text.and_then(|text| CatalogFile::decode(&text).ok()).unwrap_or_default().into())
                }
                marker if marker == SUBSCRIPTION_MARKER && !r.0.is_empty() => {
                    if r.flag()? {
                        Self::Subscription(SavedSubscription::decode(r.bytes()?).ok()?.into())
                    } else {
                        Self::SubscriptionRemoved(r.text()?, r.text()?)
                    }
                }
                marker if marker == LOCKS_MARKER && !r.0.is_empty() => r
                    .int::<i64>()?
                    .try_into()
                    .map_or(Self::LocksStart, |incomplete_ms| Self::LocksEnd { incomplete_ms }),
                group => Self::GroupRemoved(group),
            },
            8 => Self::GroupOffsetsRemoved(r.text()?),
            9 => Self::Forbidden((r.text()?, r.text()?), r.int()?),
            10 => Self::Mode((r.text()?, r.text()?), ConsumeMode { pop: r.flag()?, share: r.int()? }),
            11 => Self::Offset(r.queue()?, r.int()?, r.flag()?),
            12 => {
                let queue = r.queue()?;
                let next = r.int()?;
                let order = r.list(ChangeReader::text)?.pop();
                let ranges = r.list(|r| {
                    let first = r.int()?;
                    let count = r.int()?;
                    let popped_at = Unix(r.int()?);
                    Some(InFlightRange { first, count, popped_at, visible_at: r.int()?, redeliveries: r.int()? })
                })?;
                Self::InFlight(queue, InFlightUpdate { next, order, ranges, removed: r.list(ChangeReader::int)? })
            }
            USER => match (r.text()?, r.bytes()?) {
                (name, []) => Self::User(name, Users::default()),
                (name, sealed) => Self::User(name, Users::decode(&keys::open(keys, sealed)?).ok()?),
            },
            14 => Self::Setting { key: r.text()?, value: r.text()?, version: r.int()? },
            15 => Self::Lock { queue: r.queue()?, client: r.text()?, held: r.flag()?, remaining_ms: r.int() },
            16 => Self::DelayLevel(r.int()?, r.int()?),
            17 => Self::TimerMark(TimerMark { slot: r.int()?, offset: r.int()? }),
            18 => Self::LightOffset((r.text()?, r.text()?), r.int::<i64>()?.try_into().ok()),
            _ => return None,
        })
    }

    /// Decodes a payload of store format 3: the changed topics, the deleted topics and the committed offsets, each as a
    /// JSON table.
    fn decode_format_3(r: &mut ChangeReader<'_>) -> Option<Vec<Self>> {
        let topics = TopicConfigTable::decode(r.bytes()?).ok()?.topics;
        let mut changes = Vec::new();
        for deleted in OffsetTable::decode(r.bytes()?).ok()?.entries {
            changes.extend([Self::TopicRemoved(deleted.topic.clone()), Self::Deleted(deleted.topic, deleted.queues)]);
        }
        changes.extend(topics.into_iter().map(Self::Topic));
        for commit in OffsetTable::decode(r.bytes()?).ok()?.entries {
            let queue = |id: i32| (commit.group.clone(), commit.topic.clone(), id as u32);
            changes.extend(commit.queues.iter().map(|(id, offset)| Self::Offset(queue(*id), *offset, false)));
        }
        Some(changes)
    }
}

/// Decodes the payload of an entry marker without any key, and returns the number of changes. The fuzzer calls this.
pub fn count_table_changes(payload: &[u8]) -> usize {
    Change::decode_all(payload, &[]).map_or(0, |changes| changes.len())
}

struct ChangeWriter(Vec<u8>);

impl ChangeWriter {
    fn int(&mut self, number: i64) -> &mut Self {
        self.0.extend_from_slice(&number.to_be_bytes());
        self
    }

    fn bytes(&mut self, bytes: impl AsRef<[u8]>) -> &mut Self {
        self.0.extend_from_slice(&(bytes.as_ref().len() as u32).to_be_bytes());
        self.0.extend_from_slice(bytes.as_ref());
        self
    }

    fn queue(&mut self, (group, topic, id): &GroupQueue) -> &mut Self {
        self.bytes(group).bytes(topic).int((*id).into())
    }

    fn list<T>(&mut self, items: &[T], write: impl for<'w> Fn(&'w mut Self, &T) -> &'w mut Self) -> &mut Self {
        items.iter().fold(self.int(items.len() as i64), write)
    }
}

struct ChangeReader<'a>(&'a [u8]);

impl<'a> ChangeReader<'a> {
    fn int<N: TryFrom<i64>>(&mut self) -> Option<N> {
        i64::from_be_bytes(*self.0.split_off(..8)?.first_chunk()?).try_into().ok()
    }

    fn flag(&mut self) -> Option<bool> {
        Some(self.int::<u8>()? == 1)
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let len = u32::from_be_bytes(*self.0.split_off(..4)?.first_chunk()?);
        self.0.split_off(..len as usize)
    }

    fn text(&mut self) -> Option<String> {
        core::str::from_utf8(self.bytes()?).ok().map(String::from)
    }

    fn queue(&mut self) -> Option<GroupQueue> {
        Some((self.text()?, self.text()?, self.int()?))
    }

    fn list<T>(&mut self, read: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        (0..self.int::<u32>()?).map(|_| read(self)).collect()
    }
}

#[cfg(test)]
mod tests {

    use proptest::prelude::*;

    use super::*;
    use crate::state::tables::topics::plain_config;
    use skylark_core::wire::body::tables::GroupOffsets;

    const KEY: LogKey = LogKey([7; 32]);

    fn encode(changes: &[Change]) -> Vec<u8> {
        let mut out = Vec::new();
        for change in changes {
            change.encode(&mut out, || (KEY, [1; 12]));
        }
        out
    }

    fn bob() -> Change {
        let users = Users::decode(br#"{"users":[{"username":"bob","password":"hunter2"}]}"#).expect("a valid table");
        Change::User("bob".into(), users)
    }

    fn every_kind() -> Vec<Change> {
        let queue = ("G".into(), "T".into(), 3);
        let pair = ("a".into(), "b".into());
        let range = InFlightRange { first: 4, count: 2, popped_at: Unix(5), visible_at: 6, redeliveries: 1 };
        let update = InFlightUpdate { next: 9, order: Some("x".into()), ranges: vec![range], removed: vec![1, 3] };
        vec![
            Change::SnapshotStart,
            Change::Topic(plain_config("T", 3, 6)),
            Change::TopicRemoved("T".into()),
            Change::Deleted("T".into(), vec![(-1, 900), (0, 7)]),
            Change::Group(GroupConfig { retry_max: 3, ..GroupConfig::new("G") }),
            Change::GroupRemoved("G".into()),
            Change::GroupRemoved(EDGE_MARKER.into()),
            Change::Edge(EdgeId::default(), Some(Box::default())),
            Change::Subscription(Box::default()),
            Change::SubscriptionRemoved("G".into(), "T".into()),
            Change::Edge(("u".into(), "s".into(), "n".into()), None),
            Change::GroupOffsetsRemoved("G".into()),
            Change::Forbidden(Clone::clone(&pair), 4),
            Change::Mode(pair, ConsumeMode { pop: true, share: -1 }),
            Change::Offset(Clone::clone(&queue), 8, true),
            Change::InFlight(Clone::clone(&queue), update),
            Change::LightOffset(("G".into(), "%LMQ%$T$a".into()), Some(8)),
            Change::LightOffset(("G".into(), "%LMQ%$T$b".into()), None),
            bob(),
            Change::User("eve".into(), Users::default()),
            Change::Setting { key: "maxTopics".into(), value: "9".into(), version: 1 << 32 },
            Change::Lock { queue: queue.clone(), client: "c".into(), held: true, remaining_ms: None },
            Change::LocksStart,
            Change::Lock { queue, client: "c".into(), held: true, remaining_ms: Some(7) },
            Change::LocksEnd { incomplete_ms: 0 },
            Change::DelayLevel(17, 5),
            Change::TimerMark(TimerMark { slot: 3000, offset: 2 }),
            Change::SnapshotEnd,
        ]
    }

    #[test]
    fn every_kind_round_trips() {
        assert_eq!(Change::decode_all(&encode(&every_kind()), &[LogKey([0; 32]), KEY]), Ok(every_kind()));
    }

    #[test]
    fn written_kinds_are_those_of_the_oldest_accepted_version() {
        let kinds: skylark_core::ordered::OrdSet<u8> = every_kind().chunks(1).map(|change| encode(change)[1]).collect();
        assert!(kinds.into_iter().eq(1..=last_kind(MIN_VERSION)));
    }

    #[test]
    fn encoding_matches_golden_bytes_and_unknown_kinds_are_refused() {
        let change = [Change::Offset(("G".into(), "T".into(), 2), 258, false)];
        let golden = b"\xFF\x0B\0\0\0\x22\0\0\0\x01G\0\0\0\x01T\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\0\0";
        assert_eq!(encode(&change), golden);
        assert_eq!(Change::decode_all(&[b"\xFF\x63\0\0\0\x01?", &golden[1..]].concat(), &[]), Err(0x63));
    }

    #[test]
    fn passwords_are_unreadable_without_the_key_sec_13() {
        let payload = encode(&[bob(), Change::SnapshotEnd]);
        assert!(!payload.windows(7).any(|window| window == b"hunter2"));
        assert_eq!(Change::decode_all(&payload, &[LogKey([0; 32])]), Ok(vec![Change::SnapshotEnd]));
    }

    #[test]
    fn payload_of_format_3_is_decoded() {
        let version = DataVersion::default();
        let topic = plain_config("T", 3, 6);
        let offsets = |group: &str| {
            let entries = vec![GroupOffsets { topic: "T".into(), group: group.into(), queues: vec![(0, 7)] }];
            OffsetTable { version, entries, ..OffsetTable::default() }.to_file()
        };
        let mut payload = ChangeWriter(Vec::new());
        payload.bytes(TopicConfigTable { version, topics: vec![topic.clone()] }.encode());
        payload.bytes(offsets("")).bytes(offsets("G"));
        let expected = [
            Change::TopicRemoved("T".into()),
            Change::Deleted("T".into(), vec![(0, 7)]),
            Change::Topic(topic),
            Change::Offset(("G".into(), "T".into(), 0), 7, false),
        ];
        assert_eq!(Change::decode_all(&payload.0, &[]), Ok(expected.into()));
    }

    proptest! {
        #[test]
        fn damaged_payload_decodes_without_a_panic(at: prop::sample::Index, byte: u8, len: prop::sample::Index) {
            let mut payload = encode(&every_kind());
            *at.get_mut(&mut payload) = byte;
            payload.truncate(len.index(payload.len()));
            prop_assert!(Change::decode_all(&payload, &[KEY]).unwrap_or_default().len() <= payload.len() / 5);
        }
    }
}
