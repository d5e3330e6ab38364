//! The identity of a lane, and the property that enters a record in it.
//!
//! A lane is stored as a light queue whose name is its [`LaneId`]. That name lacks the prefix `%LMQ%`, so no request can
//! address the queue. It consists of hashes, so it is short and tells consumers neither the owner nor the lane's name.

use core::fmt::Write as _;
use core::ops::Bound;

use sha1::{Digest as _, Sha1};
use skylark_core::ids::QueueOffset;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;
use skylark_core::record::properties::{ASSIGN, LANE_ENTRY, SEPARATOR};
use skylark_core::wire::lane::MAX_ADDED_BYTES;

/// The first character of a lane's queue name, and the name of the parent that all lanes share.
pub(super) const PREFIX: &str = "@";
/// The length of the part of an id that names the kind and the owner.
const OWNER_LEN: usize = 13;
const ID_LEN: usize = 29;
const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// Whether a lane outlives retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LaneKind {
    /// The master renews the lane's last entry before retention deletes it.
    Durable,
    /// The lane ends with its last entry.
    Transient,
}

/// The name of a lane's light queue: `@`, then `d` or `t` for the kind, then 66 bits of a hash of the owner and 96 bits
/// of a hash of the owner and the lane's name. Durable lanes sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LaneId([u8; ID_LEN]);

impl LaneId {
    /// Returns the id of a lane. `owner` is a class of principals and a name in that class.
    pub fn new(kind: LaneKind, (class, owner): (&str, &str), name: &str) -> Self {
        let owner = Sha1::new().chain_update(class).chain_update(":").chain_update(owner).finalize();
        let lane = Sha1::new().chain_update(owner).chain_update(name).finalize();
        let mut id = [b'@'; ID_LEN];
        for (digit, byte) in id[2..].iter_mut().zip(owner[..OWNER_LEN - 2].iter().chain(lane.iter())) {
            *digit = ALPHABET[usize::from(byte % 64)];
        }
        Self(id).with_kind(kind)
    }

    /// Parses the name of a light queue. Returns `None` if the queue is not a lane.
    pub fn parse(queue: &str) -> Option<Self> {
        let id: [u8; ID_LEN] = queue.as_bytes().try_into().ok()?;
        matches!(id, [b'@', b'd' | b't', ..]).then_some(Self(id))
    }

    pub fn as_str(&self) -> &str {
        core::str::from_utf8(&self.0).unwrap_or_default()
    }

    pub fn kind(self) -> LaneKind {
        if self.0[1] == b'd' { LaneKind::Durable } else { LaneKind::Transient }
    }

    /// Returns the id that the same owner's lane of the same name has if it is of the given kind.
    #[must_use]
    pub fn with_kind(mut self, kind: LaneKind) -> Self {
        self.0[1] = if kind == LaneKind::Durable { b'd' } else { b't' };
        self
    }

    /// Appends the encoded property that makes a record the entry `index` of this lane.
    pub fn write_property(&self, index: QueueOffset, out: &mut String) {
        out.push_str(LANE_ENTRY);
        out.push(ASSIGN);
        out.push_str(self.as_str());
        // Writing to memory cannot fail.
        let _ = write!(out, ",{index}");
        out.push(SEPARATOR);
    }

    fn owner(self) -> [u8; OWNER_LEN] {
        core::array::from_fn(|i| self.0[i])
    }
}

/// The properties that the broker adds to each message of a conditional batch, in one buffer.
#[derive(Debug)]
pub struct EntryProperties {
    text: String,
    ends: Vec<usize>,
}

impl EntryProperties {
    /// Encodes `common` and the [`LANE_ENTRY`] property for `count` entries of `lane`, starting at the index `first`.
    pub fn new((lane, first): (LaneId, QueueOffset), count: usize, common: &str) -> Self {
        let mut text = String::with_capacity(count * (common.len() + MAX_ADDED_BYTES));
        let write = |index| {
            text.push_str(common);
            lane.write_property(index, &mut text);
            text.len()
        };
        let ends = (first..first + count as u64).map(write).collect();
        Self { text, ends }
    }

    /// Returns the encoded properties of each entry.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.ends.iter().scan(0, |start, end| self.text.get(core::mem::replace(start, *end)..*end))
    }
}

/// Parses the value of the property [`LANE_ENTRY`] into a queue name and an index.
pub fn parse_entry(value: &str) -> Option<(&str, QueueOffset)> {
    let (queue, index) = value.split_at_checked(ID_LEN)?;
    LaneId::parse(queue)?;
    Some((queue, index.strip_prefix(',')?.parse().ok()?))
}

/// An ordered set of lanes that counts them by kind and by owner.
#[derive(Debug, Default)]
pub struct LaneSet {
    ids: OrdSet<LaneId>,
    by_kind: [usize; 2],
    by_owner: OrdMap<[u8; OWNER_LEN], usize>,
}

impl LaneSet {
    pub fn insert(&mut self, id: LaneId) {
        if self.ids.insert(id) {
            self.by_kind[id.kind() as usize] += 1;
            *self.by_owner.entry(id.owner()).or_default() += 1;
        }
    }

    pub fn remove(&mut self, id: LaneId) {
        if !self.ids.remove(&id) {
            return;
        }
        self.by_kind[id.kind() as usize] -= 1;
        match self.by_owner.get_mut(&id.owner()) {
            Some(count @ 2..) => *count -= 1,
            _ => _ = self.by_owner.remove(&id.owner()),
        }
    }

    pub fn contains(&self, id: LaneId) -> bool {
        self.ids.contains(&id)
    }

    /// Returns the number of lanes of both kinds.
    pub fn total(&self) -> usize {
        self.ids.len()
    }

    pub fn count(&self, kind: LaneKind) -> usize {
        self.by_kind[kind as usize]
    }

    /// Returns the number of lanes that have the same kind and owner as `id`.
    pub fn count_of_owner(&self, id: LaneId) -> usize {
        self.by_owner.get(&id.owner()).copied().unwrap_or(0)
    }

    /// Returns the lanes from `start` on, in order.
    pub fn iter_from(&self, start: Bound<LaneId>) -> impl Iterator<Item = LaneId> {
        self.ids.range((start, Bound::Unbounded)).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recovery::MAX_OFFSET;

    #[test]
    fn golden_property_is_written_and_parsed() {
        let id = LaneId::new(LaneKind::Durable, ("user", "ann"), "shop-17/orders");
        let mut text = String::new();
        id.write_property(42, &mut text);
        assert_eq!(text, "__LANE_ENTRY\u{1}@d0GCfAZk1APfxoDE2lez2AoWHzHK,42\u{2}");
        assert_eq!(parse_entry("@d0GCfAZk1APfxoDE2lez2AoWHzHK,42"), Some((id.as_str(), 42)));
        text.clear();
        id.write_property(MAX_OFFSET, &mut text);
        assert!(text.len() <= MAX_ADDED_BYTES);
    }

    #[test]
    fn other_values_name_no_lane() {
        let id = "@d0GCfAZk1APfxoDE2lez2AoWHzHK";
        let other_queue = "%LMQ%$inbox$aaaaaaaaaaaaaaaaa,1";
        for value in ["", id, &[id, ","].concat(), &[id, ",-1"].concat(), &[id, "x,1"].concat(), other_queue] {
            assert_eq!(parse_entry(value), None, "{value}");
        }
    }
}
