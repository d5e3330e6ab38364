//! Writes numbered messages to a topic, and compares a bridged copy with the topic by reading both brokers.

use std::collections::{BTreeMap, HashSet};
use std::fmt;

use skylark_tests::{Connection, wait_for};

use super::timeout;

pub const QUEUES: u32 = 4;
pub const BODY_BYTES: usize = 256;
const BATCH_MESSAGES: usize = 16;

/// The producer of one topic. Each attempt has new numbers, so a retry never puts a number into the source twice.
pub struct Load {
    pub topic: &'static str,
    next: u64,
    batches: u32,
    acknowledged: Vec<u64>,
}

/// The differences between a topic and its copy.
#[derive(Debug, PartialEq, Eq)]
pub struct Audit {
    pub source: usize,
    pub lost: usize,
    pub duplicates: usize,
    /// The number of source queues whose messages are out of order, or spread over several queues of the copy.
    pub reordered_queues: usize,
}

impl fmt::Display for Audit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { source, lost, duplicates, reordered_queues } = self;
        write!(f, "{source} messages, {lost} lost, {duplicates} duplicates, {reordered_queues} queues out of order")
    }
}

impl Load {
    pub fn new(topic: &'static str) -> Self {
        Self { topic, next: 0, batches: 0, acknowledged: Vec::new() }
    }

    /// Sends until `total` messages have been acknowledged since the start. `master` returns the broker's current address.
    pub fn send_up_to(&mut self, total: usize, master: impl Fn() -> String) {
        wait_for(&format!("sends to {}", self.topic), timeout(), || {
            let mut conn = Connection::connect(&master()).ok()?;
            while self.acknowledged.len() < total {
                let count = BATCH_MESSAGES.min(total - self.acknowledged.len()) as u64;
                let numbers = self.next..self.next + count;
                self.next = numbers.end;
                self.batches += 1;
                let entries: Vec<u8> = numbers.clone().flat_map(batch_entry).collect();
                conn.start_send_batch(self.topic, (self.batches % QUEUES) as i32, &entries).ok()?;
                conn.read_response().ok().filter(|response| response.code == 0)?;
                self.acknowledged.extend(numbers);
            }
            Some(())
        });
    }

    /// Waits until the copy on `destination` has the last message of each queue on `source`.
    pub fn wait_for_copy(&self, source: &str, destination: &str) {
        let mut missing: HashSet<u64> = self.read(source).iter().filter_map(|queue| queue.last().copied()).collect();
        let mut offsets = [0; QUEUES as usize];
        wait_for(&format!("the copy of {}", self.topic), timeout(), || {
            let mut conn = connect(destination);
            for (queue, offset) in (0..).zip(&mut offsets) {
                for record in conn.pull_all(self.topic, queue, *offset) {
                    missing.remove(&number_of(&record.body));
                    *offset = record.offset + 1;
                }
            }
            missing.is_empty().then_some(())
        });
    }

    pub fn audit(&self, source: &str, destination: &str) -> Audit {
        let originals = self.read(source);
        let copies = self.read(destination);
        let stored: HashSet<u64> = originals.iter().flatten().copied().collect();
        assert!(self.acknowledged.iter().all(|number| stored.contains(number)), "the source lost a message");
        // The queue and index of each message's first copy.
        let mut positions = BTreeMap::new();
        for (queue, numbers) in copies.iter().enumerate() {
            for (index, number) in numbers.iter().enumerate() {
                assert!(stored.contains(number), "the copy has message {number}, which the source lacks");
                positions.entry(*number).or_insert((queue, index));
            }
        }
        let is_in_order = |numbers: &&Vec<u64>| {
            numbers.iter().filter_map(|number| positions.get(number)).is_sorted_by(|a, b| a.0 == b.0 && a.1 < b.1)
        };
        Audit {
            source: stored.len(),
            lost: stored.len() - positions.len(),
            duplicates: copies.iter().map(Vec::len).sum::<usize>() - positions.len(),
            reordered_queues: originals.len() - originals.iter().filter(is_in_order).count(),
        }
    }

    /// Returns the numbers of the messages in each queue.
    fn read(&self, broker: &str) -> Vec<Vec<u64>> {
        let mut conn = connect(broker);
        let numbers =
            |queue| conn.pull_all(self.topic, queue, 0).iter().map(|record| number_of(&record.body)).collect();
        (0..QUEUES as i32).map(numbers).collect()
    }
}

fn connect(broker: &str) -> Connection {
    Connection::connect(broker).expect("connect to the broker").allow_missing_crc()
}

fn batch_entry(number: u64) -> Vec<u8> {
    Connection::batch_entry(&body(number), &format!("UNIQ_KEY\u{1}{number:032X}\u{2}"))
}

fn body(number: u64) -> Vec<u8> {
    number.to_be_bytes().repeat(BODY_BYTES / 8)
}

fn number_of(bytes: &[u8]) -> u64 {
    let number = u64::from_be_bytes(*bytes.first_chunk().expect("a numbered body"));
    assert_eq!(bytes, body(number), "the body has changed");
    number
}
