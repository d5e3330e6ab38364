//! The in-memory table of light queues and their parents.
//!
//! Queues live in numbered slots. The hash table only maps names to slots and is never iterated, so its seed affects no
//! result. Both structures grow in small pieces, so that no insertion copies or rehashes millions of queues.

use core::cell::RefCell;
use core::hash::Hasher as _;
use core::ops::{Index, IndexMut};

use hashbrown::HashTable;
use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;

use super::LightKey;
use super::block::Head;
use super::lanes::{self, LaneId, LaneSet};

/// Number of slots that are allocated together.
const CHUNK: usize = 4096;
/// Number of hash tables.
const SHARDS: usize = 64;
/// The start of a lite topic's queue name.
const LITE_PREFIX: &str = "%LMQ%$";

/// A light queue. An unused slot has an empty name.
#[derive(Debug, Default)]
pub struct LightQueue {
    pub name: Box<str>,
    pub head: Head,
    /// Index of the queue's parent in [`Table::parents`].
    pub parent: u32,
    /// One more than the index of the queue's newest entry that is not in a block yet, or 0.
    pub pending: u32,
}

/// The state that the lite topics of one topic share. Lanes share one parent, and all other light queues share a parent
/// with an empty name.
#[derive(Debug, Default)]
pub struct Parent {
    /// The highest end offset of the removed queues, at which new queues start.
    pub floor: QueueOffset,
    /// The end of the log when the topic was last deleted.
    pub deleted_at: LogPos,
    /// Number of queues that have had a visible message.
    pub count: usize,
}

/// Returns the name of a queue's parent.
pub fn parent_name(queue: &str) -> &str {
    if queue.starts_with(lanes::PREFIX) {
        return lanes::PREFIX;
    }
    queue.strip_prefix(LITE_PREFIX).and_then(|rest| rest.split_once('$')).map_or("", |(parent, _)| parent)
}

/// Returns the name under which a parent's floor is stored. No queue has this name.
pub fn floor_name(parent: &str) -> Box<str> {
    [LITE_PREFIX, parent, "$"].concat().into()
}

/// Returns whether `name` is a result of [`floor_name`].
pub fn is_floor_name(name: &str) -> bool {
    name.starts_with(LITE_PREFIX) && name.ends_with('$')
}

#[derive(Debug, Default)]
pub struct Table {
    seed: u64,
    shards: Vec<HashTable<TableEntry>>,
    /// The most recently hashed name, with its hash. A send looks up the same name several times.
    last_hashed: RefCell<(String, u64)>,
    chunks: Vec<Vec<LightQueue>>,
    free: Vec<LightKey>,
    pub parent_ids: OrdMap<Box<str>, u32>,
    pub parents: Vec<Parent>,
    /// Number of queues that have had a visible message.
    pub count: usize,
    /// The queues that are lanes.
    pub lanes: LaneSet,
}

/// A slot in a hash table. It keeps part of the name's hash, so that growing the table reads no names.
#[derive(Clone, Copy, Debug)]
struct TableEntry {
    hash: u32,
    key: LightKey,
}

/// Widens the hash of an [`TableEntry`]. The hash table uses both the lowest and the highest bits of the result.
fn widen(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

impl Table {
    /// Sets the seed of the hash function, unless a name has already been hashed.
    pub fn set_seed(&mut self, seed: u64) {
        if self.shards.is_empty() {
            self.seed = seed;
            self.last_hashed = RefCell::default();
        }
    }

    /// Returns the index of a name's hash table, and its hash in that table.
    #[expect(deprecated, reason = "the suggested replacement needs std and takes no key")]
    fn hash(&self, name: &str) -> (usize, u32) {
        let (last, hash) = &mut *self.last_hashed.borrow_mut();
        if last != name || name.is_empty() {
            let mut hasher = core::hash::SipHasher::new_with_keys(self.seed, !self.seed);
            hasher.write(name.as_bytes());
            *hash = hasher.finish();
            name.clone_into(last);
        }
        ((*hash >> 32) as usize % SHARDS, *hash as u32)
    }

    /// Returns the number of slots, including unused ones.
    pub fn slots(&self) -> usize {
        self.chunks.last().map_or(0, |last| (self.chunks.len() - 1) * CHUNK + last.len())
    }

    /// Returns the number of slots that hold a queue.
    pub fn used_slots(&self) -> usize {
        self.slots() - self.free.len()
    }

    pub fn find(&self, name: &str) -> Option<LightKey> {
        let (shard, hash) = self.hash(name);
        let is_match = |entry: &TableEntry| entry.hash == hash && *self[entry.key].name == *name;
        self.shards.get(shard)?.find(widen(hash), is_match).map(|entry| entry.key)
    }

    /// Returns the slot of a queue, allocating one if necessary.
    pub fn intern(&mut self, name: &str) -> LightKey {
        if let Some(key) = self.find(name) {
            return key;
        }
        let key = self.free.pop().unwrap_or_else(|| {
            let slots = self.slots();
            if slots.is_multiple_of(CHUNK) {
                self.chunks.push(Vec::new());
            }
            self.chunks[slots / CHUNK].push(LightQueue::default());
            LightKey(slots as u32)
        });
        let parent = self.intern_parent(parent_name(name));
        self[key] = LightQueue { name: name.into(), parent, ..LightQueue::default() };
        if let Some(lane) = LaneId::parse(name) {
            self.lanes.insert(lane);
        }
        self.shards.resize_with(SHARDS, HashTable::new);
        let (shard, hash) = self.hash(name);
        self.shards[shard].insert_unique(widen(hash), TableEntry { hash, key }, |entry| widen(entry.hash));
        key
    }

    /// Replaces a queue's state with one whose end offset is not 0.
    pub fn set_head(&mut self, key: LightKey, head: Head) {
        if core::mem::replace(&mut self[key].head, head).max == 0 {
            let parent = self[key].parent as usize;
            self.parents[parent].count += 1;
            self.count += 1;
        }
    }

    /// Frees a slot and returns its queue.
    pub fn remove(&mut self, key: LightKey) -> LightQueue {
        let queue = core::mem::take(&mut self[key]);
        let (shard, hash) = self.hash(&queue.name);
        if let Ok(entry) = self.shards[shard].find_entry(widen(hash), |entry| entry.key == key) {
            entry.remove();
        }
        self.free.push(key);
        if let Some(lane) = LaneId::parse(&queue.name) {
            self.lanes.remove(lane);
        }
        if queue.head.max > 0 {
            self.parents[queue.parent as usize].count -= 1;
            self.count -= 1;
        }
        queue
    }

    pub fn parent(&self, name: &str) -> Option<&Parent> {
        self.parent_ids.get(name).map(|id| &self.parents[*id as usize])
    }

    pub fn parent_of(&self, key: LightKey) -> &Parent {
        &self.parents[self[key].parent as usize]
    }

    /// Returns a parent, creating it if necessary.
    pub fn parent_mut(&mut self, name: &str) -> &mut Parent {
        let id = self.intern_parent(name);
        &mut self.parents[id as usize]
    }

    fn intern_parent(&mut self, name: &str) -> u32 {
        if let Some(id) = self.parent_ids.get(name) {
            return *id;
        }
        let id = self.parents.len() as u32;
        self.parent_ids.insert(name.into(), id);
        self.parents.push(Parent::default());
        id
    }

    /// Raises the floor of the parent of the queue `name` to at least `end`.
    pub fn raise_floor(&mut self, name: &str, end: QueueOffset) {
        let parent = self.parent_mut(parent_name(name));
        parent.floor = parent.floor.max(end);
    }

    /// Returns the offset at which the queue `name` would start if it were created now.
    pub fn floor(&self, name: &str) -> QueueOffset {
        self.parent(parent_name(name)).map_or(0, |parent| parent.floor)
    }

    /// Returns the [`floor_name`] and the floor of each parent whose floor is not 0.
    pub fn floors(&self) -> impl Iterator<Item = (Box<str>, QueueOffset)> {
        let floors = self.parent_ids.iter().map(|(name, id)| (name, self.parents[*id as usize].floor));
        floors.filter(|(_, floor)| *floor > 0).map(|(name, floor)| (floor_name(name), floor))
    }

    /// Returns the queues that have had a visible message, in slot order.
    pub fn queues(&self) -> impl Iterator<Item = &LightQueue> {
        self.chunks.iter().flatten().filter(|queue| queue.head.max > 0)
    }
}

impl Index<LightKey> for Table {
    type Output = LightQueue;

    fn index(&self, key: LightKey) -> &LightQueue {
        &self.chunks[key.0 as usize / CHUNK][key.0 as usize % CHUNK]
    }
}

impl IndexMut<LightKey> for Table {
    fn index_mut(&mut self, key: LightKey) -> &mut LightQueue {
        &mut self.chunks[key.0 as usize / CHUNK][key.0 as usize % CHUNK]
    }
}
