//! The table of the queues and lite topics that have kept records.
//!
//! Each has a number, by which a part refers to it. Startup looks up the name of every run, so the names are ordered by
//! their hashes, which compare without a further memory access.

use core::hash::Hasher as _;

use skylark_core::ids::QueueOffset;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;

use super::spans::Spans;

#[derive(Debug, Default)]
pub struct KeptQueue {
    pub name: Box<str>,
    pub spans: Spans,
    /// The [folded runs](super::folded).
    pub folded: Spans,
    /// The offset of the latest record that created the lite topic. It is 0 if no part has had such a record.
    pub base: QueueOffset,
}

impl KeptQueue {
    /// Returns whether this is an ordinary queue, and not a lite topic.
    pub fn is_ordinary(&self) -> bool {
        self.name.contains(':')
    }
}

#[derive(Debug, Default)]
pub struct Queues {
    /// The queues by number. An unused slot has no runs.
    pub slots: Vec<KeptQueue>,
    free: Vec<usize>,
    /// The hash of each queue's name, and its number.
    hashes: OrdMap<(u64, usize), ()>,
    /// The queue that was last interned with each remainder of the hash. It spares most searches of a startup.
    recent: Vec<u32>,
}

impl Queues {
    pub fn get(&self, name: &str) -> Option<&KeptQueue> {
        self.number(name).map(|number| &self.slots[number])
    }

    pub fn number(&self, name: &str) -> Option<usize> {
        self.find(name, hash(name))
    }

    fn find(&self, name: &str, hash: u64) -> Option<usize> {
        let candidates = self.hashes.range((hash, 0)..).map(|(key, ())| *key).take_while(|(other, _)| *other == hash);
        candidates.map(|(_, number)| number).find(|number| *self.slots[*number].name == *name)
    }

    /// Returns the number of a queue, which it adds if necessary.
    pub fn intern(&mut self, name: &str) -> usize {
        if self.recent.len() <= 3 * self.slots.len() {
            self.recent = vec![0; (6 * self.slots.len()).max(1)];
        }
        let hash = hash(name);
        let index = hash as usize % self.recent.len();
        let number = self.recent[index] as usize;
        if self.slots.get(number).is_some_and(|queue| *queue.name == *name && !name.is_empty()) {
            return number;
        }
        let number = self.find(name, hash).unwrap_or_else(|| {
            let number = self.free.pop().unwrap_or_else(|| {
                self.slots.push(KeptQueue::default());
                self.slots.len() - 1
            });
            self.slots[number].name = name.into();
            self.hashes.insert((hash, number), ());
            number
        });
        self.recent[index] = number as u32;
        number
    }

    /// Removes a queue whose last run has just been removed.
    pub fn free_if_empty(&mut self, number: usize) {
        let queue = &mut self.slots[number];
        if queue.spans.is_empty() && queue.folded.is_empty() {
            self.hashes.remove(&(hash(&core::mem::take(queue).name), number));
            self.free.push(number);
        }
    }
}

/// The hash needs no secret key, because only names with equal 64-bit hashes slow each other down.
#[expect(deprecated, reason = "the suggested replacement needs std")]
fn hash(name: &str) -> u64 {
    let mut hasher = core::hash::SipHasher::new();
    hasher.write(name.as_bytes());
    hasher.finish()
}
