//! Shared by the crash tests: a workload of sends, pulls and commits that runs during a crash, the history that it
//! records, and the oracles that check the recovered store.

#![allow(dead_code, reason = "each test uses only some of these helpers")]

use skylark_tests::{Connection, Random, Record, Server};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::channel;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// The log line that a server prints when it starts after a crash.
pub(crate) const CRASH_LOG_LINE: &str = "the store was not shut down cleanly";
pub(crate) const TOPIC: &str = "crash";
pub(crate) const QUEUES: i32 = 4;
const GROUP: &str = "crash-group";
const CONNECTIONS: usize = 4;
const IN_FLIGHT: usize = 16;
/// A crash may lose consumer offset commits up to this age. The value is the interval at which the broker saves offsets
/// (DEL-4), plus a margin for a busy host.
const OFFSETS_WINDOW: Duration = Duration::from_secs(5 + 5);

/// An acked or delivered message.
#[derive(Clone, Debug)]
pub(crate) struct Message {
    body: Vec<u8>,
    /// Physical offset, or `None` if the message was only seen in a pull.
    position: Option<u64>,
    /// When the send started, or `None` if the message was only seen in a pull.
    sent_at: Option<Instant>,
    seen_at: Instant,
}

impl Message {
    pub(crate) fn body(&self) -> &Vec<u8> {
        &self.body
    }
}

/// Everything that the clients sent and observed.
#[derive(Default)]
pub(crate) struct History {
    /// Acknowledged or delivered messages by queue id and offset.
    pub(crate) acked: BTreeMap<(i32, i64), Message>,
    /// Every body that was written to a connection.
    pub(crate) sent: BTreeSet<Vec<u8>>,
    /// Valid sends that were refused before the crash.
    pub(crate) refused: Vec<String>,
    /// The acknowledged offset commits of each queue, as (offset, time of the ack). The time is `None` for an offset
    /// that was recovered from disk, which is already durable.
    committed: BTreeMap<i32, Vec<(i64, Option<Instant>)>>,
}

impl History {
    /// Stops expecting the messages that were acknowledged at or after `failed_at` to survive, and returns their
    /// number. Their acks are unreliable, because a flush can report success while the test is shutting down the file
    /// system.
    ///
    /// `powered_off_at` is the time at which that shutdown completed. Panics if the broker acknowledged a send that
    /// started after it (DUR-5).
    pub(crate) fn discard_acked_since(&mut self, failed_at: Instant, powered_off_at: Instant) -> usize {
        let before = self.acked.len();
        // `acked` also holds messages from before earlier crashes in this test. They were all sent before
        // `powered_off_at`, so the filter excludes them.
        let late = self.acked.values().filter(|message| message.sent_at > Some(powered_off_at)).count();
        assert_eq!(late, 0, "sends that started after the power failure were acked");
        self.acked.retain(|_, message| message.seen_at < failed_at);
        before - self.acked.len()
    }

    /// Removes the acknowledged messages that recovery lost, and returns their number. `ends` is the recovered end
    /// offset of each queue.
    ///
    /// Panics if more was lost than async flush allows (DUR-1, DUR-2). The lost messages must be the last ones in the
    /// log, and must have been acked at most `window` before `failed_at`.
    pub(crate) fn discard_lost_tail(
        &mut self,
        ends: &BTreeMap<i32, i64>,
        failed_at: Instant,
        window: Duration,
    ) -> usize {
        let (retained, lost): (BTreeMap<_, _>, BTreeMap<_, _>) =
            std::mem::take(&mut self.acked).into_iter().partition(|((queue, offset), _)| *offset < ends[queue]);
        let end = retained.values().filter_map(|message| message.position).max();
        for (queue_position, message) in &lost {
            let age = failed_at.saturating_duration_since(message.seen_at);
            assert!(
                age <= window,
                "the message at {queue_position:?} was lost, although it was acked {age:?} before the power failure"
            );
            assert!(
                message.position > end,
                "the message at {queue_position:?} was lost, but a later message in the log survived"
            );
        }
        self.acked = retained;
        // Recovery lowers a saved offset to the end of its queue (DEL-4).
        for (queue, commits) in &mut self.committed {
            for (offset, _) in commits {
                *offset = ends[queue].min(*offset);
            }
        }
        lost.len()
    }
}

fn lock(history: &Mutex<History>) -> MutexGuard<'_, History> {
    history.lock().expect("lock the history")
}

/// Runs several pipelining producers and a committing consumer, and calls `crash` after `acks` acknowledgments. `crash`
/// must make the server exit or refuse sends.
pub(crate) fn run_until_crash(
    server: Server,
    round: usize,
    acks: usize,
    seed: u64,
    history: &Mutex<History>,
    crash: impl FnOnce(Server),
) {
    let count = AtomicUsize::new(0);
    let crashed = AtomicBool::new(false);
    let broker = server.broker.clone();
    let (reached, wait) = channel();
    std::thread::scope(|scope| {
        for connection in 0..CONNECTIONS {
            let broker = &broker;
            let count = &count;
            let crashed = &crashed;
            let reached = reached.clone();
            let mut random = Random::new(seed ^ connection as u64);
            scope.spawn(move || {
                // The connection fails if the server has already crashed, which the other threads' sends can trigger.
                let Ok(mut conn) = Connection::connect(broker) else { return };
                let mut in_flight: BTreeMap<i32, (i32, Vec<u8>, Instant)> = BTreeMap::new();
                for number in 0.. {
                    let queue = random.below(QUEUES as usize) as i32;
                    let key = format!("{round}/{connection}/{number}/");
                    let mut body = key.clone().into_bytes();
                    let length = random.below(3000);
                    body.extend(random.bytes(length));
                    lock(history).sent.insert(body.clone());
                    let properties = format!("KEYS\u{1}{key}\u{2}");
                    let sent_at = Instant::now();
                    let Ok(opaque) = conn.start_send_with(TOPIC, queue, &properties, &body) else { return };
                    in_flight.insert(opaque, (queue, body, sent_at));
                    if in_flight.len() < IN_FLIGHT {
                        continue;
                    }
                    let Ok(response) = conn.read_response() else { return };
                    let (queue, body, sent_at) =
                        in_flight.remove(&response.opaque).expect("response matches a request in flight");
                    if response.code != 0 {
                        if !crashed.load(Ordering::Acquire) {
                            lock(history).refused.push(format!("round {round}: {} {}", response.code, response.remark));
                            let _ = reached.send(());
                        }
                        return;
                    }
                    let queue_position = (response.number("queueId") as i32, response.number("queueOffset"));
                    assert_eq!(queue_position.0, queue, "the message was stored in the wrong queue");
                    // An offset message id consists of the address, the port and the physical offset.
                    let position =
                        response.fields.get("msgId").and_then(|id| u64::from_str_radix(id.get(16..)?, 16).ok());
                    assert!(position.is_some(), "no physical offset in {response:?}");
                    let message = Message { body, position, sent_at: Some(sent_at), seen_at: Instant::now() };
                    let before = lock(history).acked.insert(queue_position, message.clone());
                    assert!(
                        before.is_none_or(|before| before.position.is_none() && before.body == message.body),
                        "round {round}: offset {queue_position:?} was assigned to a second message"
                    );
                    if count.fetch_add(1, Ordering::Relaxed) + 1 == acks {
                        let _ = reached.send(());
                    }
                }
            });
        }
        drop(reached);
        scope.spawn(|| consume(&broker, &crashed, history));
        let _ = wait.recv();
        crashed.store(true, Ordering::Release);
        crash(server);
    });
}

/// Consumes each queue from its last committed offset, and commits the new offsets. Records every message in `history`,
/// because a message that a consumer has seen must have the same offset after a crash (ORD-1).
fn consume(broker: &str, crashed: &AtomicBool, history: &Mutex<History>) {
    let Ok(mut conn) = Connection::connect(broker) else { return };
    let committed =
        |queue| lock(history).committed.get(&queue).and_then(|commits| commits.last()).map_or(0, |last| last.0);
    let mut next: Vec<i64> = (0..QUEUES).map(committed).collect();
    while !crashed.load(Ordering::Acquire) {
        for queue in 0..QUEUES {
            let at = &mut next[queue as usize];
            let pulled = match conn.pull(TOPIC, queue, *at, 32, "*") {
                Ok(pulled) => pulled,
                Err(error) => {
                    assert!(crashed.load(Ordering::Acquire), "a pull failed without a crash: {error}");
                    return;
                }
            };
            let seen_at = Instant::now();
            *at = pulled.next;
            for record in pulled.records {
                let message = Message { body: record.body, position: None, sent_at: None, seen_at };
                lock(history).acked.entry((queue, record.offset)).or_insert(message);
            }
            if conn.try_commit(GROUP, TOPIC, queue, *at).is_err() {
                // The broker may have saved this commit without responding. Its time makes it allowed, but never required.
                lock(history).committed.entry(queue).or_default().push((*at, Some(Instant::now())));
                return;
            }
            lock(history).committed.entry(queue).or_default().push((*at, Some(seen_at)));
        }
    }
}

/// Checks the queues after each crash and restart of the broker. Each check reads only the messages added since the
/// previous one. `queues` holds the message bodies read so far.
#[derive(Default)]
pub(crate) struct Verifier {
    pub(crate) queues: BTreeMap<i32, Vec<Vec<u8>>>,
}

/// Returns the end offset of each queue.
pub(crate) fn queue_ends(conn: &mut Connection) -> BTreeMap<i32, i64> {
    (0..QUEUES).map(|queue| (queue, conn.max_offset(TOPIC, queue))).collect()
}

impl Verifier {
    /// Reads the messages that were stored since the previous call, and checks them against the sent and acknowledged
    /// messages in `history`.
    pub(crate) fn verify_new(&mut self, conn: &mut Connection, history: &History, round: usize) {
        for queue in 0..QUEUES {
            let seen = self.queues.entry(queue).or_default();
            let from = seen.len() as i64;
            let records: Vec<Record> = conn.pull_all(TOPIC, queue, from);
            for record in records {
                let queue_position = (queue, seen.len() as i64);
                assert_eq!((record.queue, record.offset), queue_position, "round {round}: offsets have a gap");
                assert!(
                    history.sent.contains(&record.body),
                    "round {round}: the message at {queue_position:?} was never sent"
                );
                if let Some(message) = history.acked.get(&queue_position) {
                    assert_eq!(
                        message.body, record.body,
                        "round {round}: the message at {queue_position:?} differs from the acked one"
                    );
                    let position = message.position.unwrap_or(record.position as u64);
                    assert_eq!(
                        position, record.position as u64,
                        "round {round}: {queue_position:?} has moved in the log"
                    );
                }
                seen.push(record.body);
            }
            let max = conn.max_offset(TOPIC, queue);
            assert_eq!(
                max,
                seen.len() as i64,
                "round {round}: the max offset of queue {queue} differs from the number of messages that it serves"
            );
            let acked =
                history.acked.range((queue, 0)..(queue + 1, 0)).next_back().map_or(0, |((_, offset), _)| offset + 1);
            assert!(acked <= max, "round {round}: queue {queue} ends at {max}, but {acked} were acked or delivered");
        }
        let bodies = self.queues.values().flatten();
        let distinct: BTreeSet<_> = bodies.clone().collect();
        assert_eq!(distinct.len(), bodies.count(), "round {round}: a message was stored twice");
    }

    /// Truncates the expected contents of each queue to its offset in `ends`. Called after a crash has lost the tail of
    /// the log.
    pub(crate) fn truncate(&mut self, ends: &BTreeMap<i32, i64>) {
        for (queue, seen) in &mut self.queues {
            seen.truncate(ends[queue] as usize);
        }
    }

    /// Asserts that each recovered consumer offset is in the allowed range (DEL-4). It must include every commit made
    /// more than `OFFSETS_WINDOW` before the crash, and must not exceed the highest commit. Then records the recovered
    /// offsets in `history` as durable, because they came from disk.
    pub(crate) fn verify_offsets(conn: &mut Connection, history: &mut History, crashed_at: Instant, round: usize) {
        for (queue, commits) in &mut history.committed {
            let found = conn.group_offset(GROUP, TOPIC, *queue).unwrap_or(0);
            let max = commits.iter().map(|(offset, _)| *offset).max().unwrap_or(0);
            let age = |seen_at| crashed_at.saturating_duration_since(seen_at);
            let old = commits.iter().filter(|(_, seen_at)| seen_at.is_none_or(|seen_at| age(seen_at) > OFFSETS_WINDOW));
            let min = old.map(|(offset, _)| *offset).max().unwrap_or(0);
            assert!(
                (min..=max).contains(&found),
                "round {round}: the committed offset of queue {queue} is {found}, outside {min}..={max}"
            );
            *commits = vec![(found, None)];
        }
    }
}
