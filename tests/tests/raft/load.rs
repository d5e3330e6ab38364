//! Runs the Java clients in tests/java/src/soak, and records what they observe.
//!
//! A message's id is its kind and a number, such as `timer-12`. A producer keeps the id when it resends a message.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::process::ChildStdin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde_json::Value;
use skylark_tests::{JavaClient, TempDir};

use super::TIMEOUT;
use super::cluster::{SECRET, USER};

/// The kinds of message, as in Kind.java. `committed` and `aborted` are transactional messages.
pub const KINDS: [&str; 10] =
    ["plain", "large", "ordered", "committed", "aborted", "delayed", "timer", "recalled", "retried", "popped"];
/// Number of ordered messages that are sent in slightly more than one lock renewal interval (see Main.java).
const SENDS_PER_LOCK_RENEWAL: usize = 22;

pub fn kind_of(id: &str) -> &str {
    id.split_once('-').map_or(id, |(kind, _)| kind)
}

/// A queue id and a queue offset.
pub type Position = (i64, i64);

/// A message that was read from its topic after the faults.
pub struct Stored {
    pub id: String,
    pub position: Position,
    pub is_intact: bool,
}

/// One call of an orderly consumer's listener. The times come from one JVM's monotonic clock.
pub struct Handling {
    pub consumer: i64,
    pub broker: String,
    pub position: Position,
    pub start_ns: i64,
    pub end_ns: i64,
}

/// Everything that the clients have observed.
#[derive(Default)]
pub struct History {
    /// The position in the send result of each acknowledged message, by id.
    pub acked: BTreeMap<String, Position>,
    /// Number of acknowledged sends, by kind.
    pub acked_counts: BTreeMap<String, usize>,
    /// Number of failed sends, by kind.
    pub failed_counts: BTreeMap<String, usize>,
    /// The messages whose recall the broker confirmed.
    pub recalled: BTreeSet<String>,
    /// Number of times that a consumer accepted each message, by id.
    pub consumed: BTreeMap<String, usize>,
    pub corrupt: BTreeSet<String>,
    /// The timer messages that a consumer received before their due time.
    pub early: BTreeSet<String>,
    pub handlings: Vec<Handling>,
    last_error: String,
    /// The messages that the current `read` command has returned.
    stored: Vec<Stored>,
    is_command_done: bool,
}

impl History {
    fn record(&mut self, event: &Value) {
        let id = event["id"].as_str().unwrap_or_default().to_owned();
        let number = |name: &str| event[name].as_i64().unwrap_or_else(|| panic!("no {name} in {event}"));
        let position = || (number("queue"), number("offset"));
        match event["kind"].as_str().unwrap_or_default() {
            "acked" => {
                *self.acked_counts.entry(kind_of(&id).to_owned()).or_default() += 1;
                self.acked.insert(id, position());
            }
            "failed" => {
                *self.failed_counts.entry(kind_of(&id).to_owned()).or_default() += 1;
                self.last_error = format!("{id}: {}", event["error"]);
            }
            "recalled" => drop(self.recalled.insert(id)),
            "consumed" => {
                self.corrupt.extend((event["intact"] != true).then(|| id.clone()));
                self.early.extend((event["early"] == true).then(|| id.clone()));
                *self.consumed.entry(id).or_default() += 1;
            }
            "handled" => self.handlings.push(Handling {
                consumer: number("consumer"),
                broker: event["broker"].to_string(),
                position: position(),
                start_ns: number("start"),
                end_ns: number("end"),
            }),
            "stored" => self.stored.push(Stored { id, position: position(), is_intact: event["intact"] == true }),
            "stopped" | "read" => self.is_command_done = true,
            _ => panic!("unknown event from the Java program: {event}"),
        }
    }

    /// Returns the acknowledged messages that must be delivered. A message of the kind `recalled` is never among them,
    /// because a recall can take effect without being confirmed.
    pub fn deliverable(&self) -> impl Iterator<Item = &String> {
        self.acked.keys().filter(|id| !matches!(kind_of(id), "aborted" | "recalled"))
    }

    pub fn acked_count(&self, kind: &str) -> usize {
        self.acked_counts.get(kind).copied().unwrap_or(0)
    }

    pub fn progress(&self) -> String {
        let failed: usize = self.failed_counts.values().sum();
        format!("{} sends acknowledged, {failed} failed, {} messages consumed", self.acked.len(), self.consumed.len())
    }
}

pub struct Load {
    history: Arc<Mutex<History>>,
    /// The JVM exits when this pipe is closed.
    commands: Option<ChildStdin>,
    reader: Option<JoinHandle<()>>,
}

impl Load {
    /// Starts the clients, and waits until both orderly consumers and the consumers of all other kinds are active.
    /// `dir` has the CA certificate, and gets the logs.
    pub fn start_at(java: JavaClient, namesrv: &str, dir: &TempDir, seed: u64) -> Self {
        let arguments = [namesrv, USER, SECRET, &(seed as i64).to_string()];
        let mut run = java.with_tls(Some(&dir.join("ca.pem"))).start(dir.path(), &arguments);
        let commands = run.take_stdin();
        let history = Arc::<Mutex<History>>::default();
        let shared = Arc::clone(&history);
        let reader = std::thread::spawn(move || {
            while let Some(event) = run.next_report() {
                shared.lock().unwrap_or_else(PoisonError::into_inner).record(&event);
            }
        });
        let load = Self { history, commands: Some(commands), reader: Some(reader) };
        load.expect("every kind of message to be consumed", |history| {
            let consumed: BTreeSet<_> = history.consumed.keys().map(|id| kind_of(id)).collect();
            KINDS.iter().all(|kind| consumed.contains(kind) || matches!(*kind, "aborted" | "recalled"))
                && !history.recalled.is_empty()
                && (0..2).all(|consumer| history.handlings.iter().any(|handling| handling.consumer == consumer))
        });
        load
    }

    pub fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for `count` more acknowledged sends of each kind, except for the infrequent large messages.
    pub fn wait_for_sends(&self, count: usize, fault: &str) {
        let before = self.history().acked_counts.clone();
        self.expect(&format!("sends to succeed during {fault}"), |history| {
            before.iter().all(|(kind, before)| kind == "large" || history.acked_count(kind) >= before + count)
        });
    }

    /// Waits until the orderly consumers have had time to renew their locks. A restarted node that becomes the leader
    /// before it has seen a renewal suspends ordered consumption for 35 s, which is safe but slow.
    pub fn wait_for_lock_renewals(&self) {
        self.wait_for_sends(SENDS_PER_LOCK_RENEWAL, "a lock renewal interval");
    }

    /// Stops the producers, and waits until the consumers have received every deliverable message. Returns after a
    /// timeout too, so that the checks can report which messages are missing.
    pub fn drain(&mut self) {
        self.run_command("stop");
        self.wait_until(|history| history.deliverable().all(|id| history.consumed.contains_key(id)));
    }

    /// Reads all topics from the broker at `address`.
    pub fn read_topics(&mut self, address: &str) -> Vec<Stored> {
        self.run_command(&format!("read {address}"));
        std::mem::take(&mut self.history().stored)
    }

    /// Stops the clients and returns their history.
    pub fn finish(mut self) -> History {
        self.stop();
        std::mem::take(&mut self.history())
    }

    fn run_command(&mut self, command: &str) {
        self.history().is_command_done = false;
        writeln!(self.commands.as_ref().expect("the JVM is running"), "{command}").expect("write the command");
        self.expect(&format!("the command `{command}`"), |history| history.is_command_done);
    }

    fn expect(&self, description: &str, condition: impl Fn(&History) -> bool) {
        if !self.wait_until(condition) {
            let history = self.history();
            panic!("timed out waiting for {description}; {}; last failure: {}", history.progress(), history.last_error);
        }
    }

    /// Returns `false` if `condition` is still false after [`TIMEOUT`].
    fn wait_until(&self, condition: impl Fn(&History) -> bool) -> bool {
        let deadline = Instant::now() + TIMEOUT;
        while !condition(&self.history()) {
            assert!(self.reader.as_ref().is_some_and(|reader| !reader.is_finished()), "the Java program has exited");
            if Instant::now() > deadline {
                return false;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        true
    }

    fn stop(&mut self) {
        self.commands = None;
        drop(self.reader.take().map(JoinHandle::join));
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop();
    }
}
