//! The index: which messages carry a key. Apache's file (docs/rocketmq.md) over a small random-access trait.
//!
//! A file has a head, slots and entries. A key's hash names a slot; the slot names the newest entry of all keys that
//! share it, and each entry names the one before. Entries are appended in log order. What a record is found by, and
//! how records are found in a slice of the log, is in [`keys`]; which files there are, and how far they are true, is
//! the medium's.
//!
//! Must stay true: an index only points into the log and is never believed against it (STO-4), so who asks checks
//! each record that it is led to; no bytes make it panic or loop (SEC-14). Start at [`IndexFile::append`] and
//! [`IndexFile::find`].

pub mod keys;
pub mod scan;

use alloc::vec;
use alloc::vec::Vec;

use crate::ids::LogPos;
use crate::time::Unix;

/// Bytes of the head.
pub const HEAD: usize = 40;
const SLOT: usize = 4;
const ENTRY: usize = 20;
/// Slots that are so close are read and written in one go, and one go has at most so many. Bytes.
const NEAR: u64 = 4 << 10;
const RUN: u64 = 256 << 10;
/// Entries that are written at a time. A buffer for more would take new pages from the system each time.
const WRITE: usize = 4 << 10;
/// Entries that one search walks at most in a file: a key that a million messages have is no key.
const WALK: usize = 1 << 18;
/// Entries that are read at a time when all of them are. Bytes.
const PIECE: usize = ENTRY << 14;

/// Bytes that can be read and written anywhere. What was never written reads as zeros.
pub trait Bytes {
    /// What can go wrong.
    type Error;
    /// Fills `out` from `at` on.
    fn read(&self, at: u64, out: &mut [u8]) -> Result<(), Self::Error>;
    /// Writes all of `bytes`.
    fn write(&self, at: u64, bytes: &[u8]) -> Result<(), Self::Error>;
}

/// How many slots and entries a file has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    /// Slots. Java: `maxHashSlotNum`.
    pub slots: u32,
    /// Entries; the first of them is never used. Java: `maxIndexNum`.
    pub entries: u32,
}

impl Shape {
    /// What Apache's broker has unless it is configured: a file of 420,000,040 bytes.
    pub const APACHE: Self = Self { slots: 5_000_000, entries: 20_000_000 };

    /// Length of a file, bytes.
    pub const fn size(self) -> u64 {
        slot(self.slots) + self.entries as u64 * ENTRY as u64
    }

    fn entry(self, number: u32) -> u64 {
        slot(self.slots) + u64::from(number) * ENTRY as u64
    }
}

/// Where a slot stands.
const fn slot(slot: u32) -> u64 {
    HEAD as u64 + slot as u64 * SLOT as u64
}

/// A file's first 40 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// Store time of the first message; in a file without entries, of the last one of the file before.
    pub begin: Unix,
    /// Store time of the last message.
    pub end: Unix,
    /// Position of the first message, or as `begin`.
    pub first: LogPos,
    /// Position of the last message.
    pub last: LogPos,
    /// Slots in use.
    pub used: u32,
    /// The number of the next entry. Entries count from 1.
    pub count: u32,
}

impl Head {
    /// The head of a new file that follows one with the head `before`.
    pub fn after(before: Option<&Self>) -> Self {
        let (time, at) = before.map_or((Unix(0), LogPos(0)), |before| (before.end, before.last));
        Self { begin: time, end: time, first: at, last: at, used: 0, count: 1 }
    }

    /// Its bytes.
    pub fn encode(&self) -> [u8; HEAD] {
        let mut out = [0; HEAD];
        out[..8].copy_from_slice(&self.begin.0.to_be_bytes());
        out[8..16].copy_from_slice(&self.end.0.to_be_bytes());
        out[16..24].copy_from_slice(&self.first.0.to_be_bytes());
        out[24..32].copy_from_slice(&self.last.0.to_be_bytes());
        out[32..36].copy_from_slice(&self.used.to_be_bytes());
        out[36..].copy_from_slice(&self.count.to_be_bytes());
        out
    }

    /// Reads a head; `None` when it cannot be one of a file of this shape.
    pub fn decode(bytes: &[u8; HEAD], shape: Shape) -> Option<Self> {
        let long = |at: usize| bytes[at..].first_chunk().map_or(0, |b| i64::from_be_bytes(*b));
        let word = |at: usize| bytes[at..].first_chunk().map_or(0, |b| u32::from_be_bytes(*b));
        // A new file has 0 entries on disk, and means that the next one is number 1.
        let count = word(36).max(1);
        let head = Self {
            begin: Unix(long(0)),
            end: Unix(long(8)),
            first: LogPos(u64::try_from(long(16)).ok()?),
            last: LogPos(u64::try_from(long(24)).ok()?),
            used: word(32),
            count,
        };
        (count <= shape.entries && head.used < count && head.first <= head.last).then_some(head)
    }
}

/// A key of a message, to be put into the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Key {
    /// See [`keys::hash`].
    pub hash: u32,
    /// The message's position.
    pub at: LogPos,
    /// When it was stored.
    pub stored: Unix,
}

/// The keys of all messages from a position on, up to where the index shall be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fresh {
    /// Where they begin.
    pub from: LogPos,
    /// In log order.
    pub keys: Vec<Key>,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    hash: u32,
    at: u64,
    seconds: i32,
    before: u32,
}

impl Entry {
    fn encode(self, out: &mut Vec<u8>) {
        let mut bytes = [0; ENTRY];
        bytes[..4].copy_from_slice(&self.hash.to_be_bytes());
        bytes[4..12].copy_from_slice(&self.at.to_be_bytes());
        bytes[12..16].copy_from_slice(&self.seconds.to_be_bytes());
        bytes[16..].copy_from_slice(&self.before.to_be_bytes());
        out.extend_from_slice(&bytes);
    }

    fn decode(b: &[u8; ENTRY]) -> Self {
        Self {
            hash: u32::from_be_bytes([b[0], b[1], b[2], b[3]]),
            at: u64::from_be_bytes([b[4], b[5], b[6], b[7], b[8], b[9], b[10], b[11]]),
            seconds: i32::from_be_bytes([b[12], b[13], b[14], b[15]]),
            before: u32::from_be_bytes([b[16], b[17], b[18], b[19]]),
        }
    }
}

/// What is looked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// Of the key.
    pub hash: u32,
    /// Stored at this time or later.
    pub begin: Unix,
    /// Stored at this time or before.
    pub end: Unix,
    /// Most positions.
    pub max: usize,
}

/// How a search in one file ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// Older files may have more.
    Older,
    /// Enough was found, or older files have nothing that is wanted.
    Here,
    /// The file holds something that nobody writes: it must be built anew.
    Rotten,
}

/// How far the entries of a file are known to be whole: what is true after a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sum {
    /// Entries from this number on are covered.
    pub from: u32,
    /// The CRC-32 of their bytes.
    pub crc: u32,
}

/// One file.
#[derive(Debug)]
pub struct IndexFile<B> {
    bytes: B,
    shape: Shape,
    head: Head,
    sum: Sum,
}

impl<B: Bytes> IndexFile<B> {
    /// A new file, which follows one with the head `before`.
    pub fn new(bytes: B, shape: Shape, before: Option<&Head>) -> Self {
        Self { bytes, shape, head: Head::after(before), sum: Sum { from: 1, crc: 0 } }
    }

    /// A file that is there; `None` when its head cannot be. `known` is what is known of its entries, if it still has
    /// that head.
    pub fn open(bytes: B, shape: Shape, known: Option<(Head, Sum)>) -> Result<Option<Self>, B::Error> {
        let mut head = [0; HEAD];
        bytes.read(0, &mut head)?;
        Ok(Head::decode(&head, shape).map(|head| {
            let known = known.filter(|(known, _)| *known == head);
            let sum = known.map_or(Sum { from: head.count, crc: 0 }, |(_, sum)| sum);
            Self { bytes, shape, head, sum }
        }))
    }

    /// What it holds.
    pub fn head(&self) -> &Head {
        &self.head
    }

    /// What is known of its entries.
    pub fn sum(&self) -> Sum {
        self.sum
    }

    /// The bytes that it stands in.
    pub fn bytes(&self) -> &B {
        &self.bytes
    }

    /// Whether no more entries fit.
    pub fn is_full(&self) -> bool {
        self.head.count >= self.shape.entries
    }

    /// Appends keys, which are in log order, as far as they fit; gives how many did. After an error the file must be
    /// mended before it is used again.
    pub fn append(&mut self, keys: &[Key]) -> Result<usize, B::Error> {
        let keys = &keys[..keys.len().min((self.shape.entries - self.head.count) as usize)];
        let Some(last) = keys.last() else { return Ok(0) };
        // Slots in order, and within one the keys in theirs.
        let slots = self.shape.slots;
        let mut order: Vec<u64> =
            (0..).zip(keys).map(|(n, key): (u64, _)| u64::from(key.hash % slots) << 32 | n).collect();
        order.sort_unstable();
        let mut head = self.head;
        let mut before = vec![0; keys.len()];
        let mut rest = &order[..];
        let mut heads = Vec::new();
        while let Some(first) = rest.first().map(|o| o >> 32) {
            let mut end = first;
            let near = |o: &&u64| {
                let slot = **o >> 32;
                let takes = (slot - end) * SLOT as u64 <= NEAR && (slot - first) * (SLOT as u64) < RUN;
                end = if takes { slot } else { end };
                takes
            };
            let (run, others) = rest.split_at(rest.iter().take_while(near).count());
            rest = others;
            heads.resize((end - first + 1) as usize * SLOT, 0);
            let at = slot(first as u32);
            self.bytes.read(at, &mut heads)?;
            let words = heads.as_chunks_mut::<SLOT>().0;
            for o in run {
                let (slot, n) = ((*o >> 32) - first, *o as u32);
                let word = &mut words[slot as usize];
                let newest = u32::from_be_bytes(*word);
                // What nobody can have written is empty, as in Java.
                let newest = if newest < head.count + n { newest } else { 0 };
                head.used += u32::from(newest == 0);
                before[n as usize] = newest;
                *word = (head.count + n).to_be_bytes();
            }
            self.bytes.write(at, &heads)?;
        }
        let (mut entries, mut crc) = (heads, crc32fast::Hasher::new_with_initial(self.sum.crc));
        for (keys, before) in keys.chunks(WRITE).zip(before.chunks(WRITE)) {
            entries.clear();
            for (key, before) in keys.iter().zip(before) {
                let seconds = match key.stored.0.saturating_sub(head.begin.0) / 1000 {
                    _ if head.begin.0 <= 0 => 0,
                    diff => diff.clamp(0, i64::from(i32::MAX)) as i32,
                };
                // The first entry's difference is to the file before, also in Java.
                if head.count == 1 && entries.is_empty() {
                    (head.begin, head.first) = (key.stored, key.at);
                }
                Entry { hash: key.hash, at: key.at.0, seconds, before: *before }.encode(&mut entries);
            }
            self.bytes.write(self.shape.entry(head.count), &entries)?;
            crc.update(&entries);
            head.count += keys.len() as u32;
        }
        (head.end, head.last) = (last.stored, last.at);
        self.bytes.write(0, &head.encode())?;
        self.head = head;
        self.sum.crc = crc.finalize();
        Ok(keys.len())
    }

    /// Adds the positions of messages whose key has the wanted hash to `found`, the newest first. Times are known to
    /// the second, so what was stored within a second of the wanted ones may be among them.
    pub fn find(&self, wanted: &Wanted, found: &mut Vec<LogPos>) -> Result<Ended, B::Error> {
        let Head { begin, end, first, last, count, .. } = self.head;
        if count > 1 && begin <= wanted.end && end >= wanted.begin {
            let of = wanted.hash % self.shape.slots;
            let mut word = [0; SLOT];
            self.bytes.read(slot(of), &mut word)?;
            let mut number = u32::from_be_bytes(word);
            for _ in 0..WALK {
                if number == 0 || number >= count {
                    break;
                }
                let mut bytes = [0; ENTRY];
                self.bytes.read(self.shape.entry(number), &mut bytes)?;
                let entry = Entry::decode(&bytes);
                let (at, seconds) = (LogPos(entry.at), entry.seconds);
                let strange = entry.before >= number || seconds < 0 || at < first || at > last;
                if strange || entry.hash % self.shape.slots != of {
                    return Ok(Ended::Rotten);
                }
                // The first entry begins the file; its difference is to another one (trap 22).
                let stored = begin.0.saturating_add(if number == 1 { 0 } else { i64::from(seconds) * 1000 });
                if stored.saturating_add(999) < wanted.begin.0 {
                    break;
                }
                // A message that says its key twice is one message.
                if entry.hash == wanted.hash && stored <= wanted.end.0 && found.last() != Some(&at) {
                    found.push(at);
                    if found.len() >= wanted.max {
                        return Ok(Ended::Here);
                    }
                }
                number = entry.before;
            }
        }
        Ok(if count > 1 && begin < wanted.begin { Ended::Here } else { Ended::Older })
    }

    /// How many entries at the end are of the last message: so many of its keys are in.
    pub fn of_last(&self) -> Result<u32, B::Error> {
        let mut bytes = [0; ENTRY];
        for n in 1..self.head.count {
            self.bytes.read(self.shape.entry(self.head.count - n), &mut bytes)?;
            if Entry::decode(&bytes).at != self.head.last.0 {
                return Ok(n - 1);
            }
        }
        Ok(self.head.count - 1)
    }

    /// Goes back to an earlier state of this file, whose entries `sum` covers, and makes the slots true again.
    /// `false` when the entries are not what they were; the file is then worth nothing.
    pub fn mend(&mut self, head: Head, sum: Sum) -> Result<bool, B::Error> {
        let Some(slots) = self.slots(&head, sum)? else { return Ok(false) };
        for (n, run) in (0..).zip(slots.as_flattened().chunks(RUN as usize)) {
            self.bytes.write(slot(0) + n * RUN, run)?;
        }
        self.bytes.write(0, &head.encode())?;
        (self.head, self.sum) = (head, sum);
        Ok(true)
    }

    /// Whether all entries and slots are what they must be.
    pub fn is_whole(&self) -> Result<bool, B::Error> {
        let Some(slots) = self.slots(&self.head, self.sum)? else { return Ok(false) };
        let mut there = vec![0; RUN as usize];
        for (n, run) in (0..).zip(slots.as_flattened().chunks(RUN as usize)) {
            self.bytes.read(slot(0) + n * RUN, &mut there[..run.len()])?;
            if there[..run.len()] != *run {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// What the slots must be under this head; `None` when the entries are not what `sum` says, or no chains.
    fn slots(&self, head: &Head, sum: Sum) -> Result<Option<Vec<[u8; SLOT]>>, B::Error> {
        let mut slots = vec![[0; SLOT]; self.shape.slots as usize];
        let (mut crc, mut number, mut used, mut last) = (crc32fast::Hasher::new(), 1, 0, 0);
        let mut piece = Vec::new();
        while number < head.count {
            piece.resize(PIECE.min((head.count - number) as usize * ENTRY), 0);
            self.bytes.read(self.shape.entry(number), &mut piece)?;
            for bytes in piece.as_chunks::<ENTRY>().0 {
                let entry = Entry::decode(bytes);
                let newest = &mut slots[(entry.hash % self.shape.slots) as usize];
                if entry.before != u32::from_be_bytes(*newest) || entry.at < last || entry.seconds < 0 {
                    return Ok(None);
                }
                used += u32::from(entry.before == 0);
                last = entry.at;
                *newest = number.to_be_bytes();
                if number >= sum.from {
                    crc.update(bytes);
                }
                number += 1;
            }
        }
        let whole = crc.finalize() == sum.crc && used == head.used && (head.count == 1 || last == head.last.0);
        Ok(whole.then_some(slots))
    }
}

/// What a medium answers to [`Missing::Index`](super::Missing::Index).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// All messages below are in the index.
    pub upto: LogPos,
    /// Store time and position of the last message that is in it.
    pub last: (Unix, LogPos),
    /// Where messages with such a key may stand, ascending.
    pub at: Vec<LogPos>,
}

impl Answer {
    /// Its bytes.
    pub fn encode(&self) -> Vec<u8> {
        let fixed = [self.upto.0, self.last.0.0 as u64, self.last.1.0];
        fixed.into_iter().chain(self.at.iter().map(|at| at.0)).flat_map(u64::to_be_bytes).collect()
    }

    /// Reads them; what is missing is nothing, and what stands twice stands once.
    pub fn decode(bytes: &[u8]) -> Self {
        let mut longs = bytes.as_chunks::<8>().0.iter().map(|long| u64::from_be_bytes(*long));
        let mut next = || longs.next().unwrap_or(0);
        let (upto, last) = (LogPos(next()), (Unix(next() as i64), LogPos(next())));
        let mut at: Vec<LogPos> = longs.map(LogPos).collect();
        at.sort_unstable();
        at.dedup();
        Self { upto, last, at }
    }
}
