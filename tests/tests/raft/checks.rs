//! Checks the clients' history, each node's topics and each node's commit log against the guarantees.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;

use serde_json::Value;
use skylark_tests::scan_log;

use super::cluster::{CHANGED_GROUP, DELETED_USER, Deployment, RETRY_MAX_TIMES, USER, poll};
use super::load::{Handling, History, KINDS, Stored, kind_of};

/// The system topics that hold delay-level, timer and half messages until their delivery.
const DEFERRED_TOPICS: [&str; 3] = ["SCHEDULE_TOPIC_XXXX", "rmq_sys_wheel_timer", "RMQ_SYS_TRANS_HALF_TOPIC"];
/// Maximum number of examples that are printed for each type of violation.
const MAX_EXAMPLES: usize = 10;

/// The violations found so far: for each type, the affected messages or nodes.
#[derive(Default)]
pub struct Violations(BTreeMap<&'static str, BTreeSet<String>>);

impl Violations {
    pub fn add(&mut self, violation: &'static str, subjects: impl IntoIterator<Item = impl ToString>) {
        for subject in subjects {
            self.0.entry(violation).or_default().insert(subject.to_string());
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for Violations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(violation, subjects)| {
            let examples: Vec<_> = subjects.iter().step_by(subjects.len().div_ceil(MAX_EXAMPLES)).collect();
            writeln!(f, "{violation}: {} cases, such as {examples:?}", subjects.len())
        })
    }
}

/// Checks that a node has the user changes that were made before the faults.
pub fn check_users(cluster: &Deployment, node: usize, violations: &mut Violations) {
    let users = poll("the user list", || cluster.admin(&format!("listUser -b {}", cluster.address(node))).ok());
    let failed_if = |failed: bool| failed.then(|| format!("n{node}"));
    violations.add("a created user is missing", failed_if(!users.contains(USER)));
    violations.add("a deleted user exists", failed_if(users.contains(DELETED_USER)));
}

/// Checks that the leader has the consumer group setting that was changed before the faults.
pub fn check_group_setting(cluster: &Deployment, violations: &mut Violations) {
    let command = format!("getConsumerConfig -g {CHANGED_GROUP} -o json");
    let retries = poll("the consumer group's settings", || match cluster.admin(&command) {
        Ok(output) => Some(serde_json::from_str::<Value>(&output).expect("JSON output")[0]["retryMaxTimes"].take()),
        // The error names the group if the group does not exist.
        Err(error) => error.contains(CHANGED_GROUP).then_some(Value::Null),
    });
    let lost = (retries != RETRY_MAX_TIMES).then(|| format!("retryMaxTimes={retries}"));
    violations.add("a changed group setting is lost", lost);
}

/// Checks what the consumers received.
pub fn check_consumers(history: &History, violations: &mut Violations) {
    let missed = history.deliverable().filter(|id| !history.consumed.contains_key(*id));
    violations.add("an acknowledged message was never consumed (DEL-1)", missed);
    violations.add("a corrupt message was delivered (DEL-3)", &history.corrupt);
    violations.add("a timer message was delivered early (DEL-5)", &history.early);
    check_canceled(history, history.consumed.keys(), violations);

    let mut queues: BTreeMap<_, Vec<&Handling>> = BTreeMap::new();
    for handling in &history.handlings {
        queues.entry((&handling.broker, handling.position.0)).or_default().push(handling);
    }
    for ((_, queue), mut handlings) in queues {
        handlings.sort_by_key(|handling| handling.start_ns);
        let mut busy_until_ns = i64::MIN;
        let mut next_offset = 0;
        for &Handling { consumer, position: (_, offset), start_ns, end_ns, .. } in handlings {
            let failed_if =
                |failed: bool| failed.then(|| format!("consumer {consumer}, queue {queue}, offset {offset}"));
            violations.add("two consumers handled a queue at once (ORD-4)", failed_if(start_ns < busy_until_ns));
            violations.add("an orderly consumer skipped a message (ORD-4)", failed_if(offset > next_offset));
            busy_until_ns = busy_until_ns.max(end_ns);
            next_offset = next_offset.max(offset + 1);
        }
    }
}

/// Checks the messages that were read from one node.
pub fn check_topics(history: &History, stored: &[Stored], violations: &mut Violations) {
    let mut positions: BTreeMap<&String, Vec<_>> = BTreeMap::new();
    for message in stored {
        positions.entry(&message.id).or_default().push(message.position);
    }
    let lost = history.deliverable().filter(|id| {
        // The send result of a deferred message has its position in a system topic.
        let is_deferred = matches!(kind_of(id), "committed" | "delayed" | "timer");
        !positions.get(id).is_some_and(|positions| is_deferred || positions.contains(&history.acked[*id]))
    });
    violations.add("an acknowledged message is missing from a node, or has moved (DEL-6)", lost);
    let corrupt = stored.iter().filter(|message| !message.is_intact).map(|message| &message.id);
    violations.add("a corrupt message was delivered (DEL-3)", corrupt);
    check_canceled(history, positions.into_keys(), violations);
}

fn check_canceled<'a>(history: &History, delivered: impl Iterator<Item = &'a String>, violations: &mut Violations) {
    for id in delivered {
        violations.add("a recalled message was delivered (DEL-5)", history.recalled.get(id));
        violations.add("an aborted transaction was delivered (DEL-5)", (kind_of(id) == "aborted").then_some(id));
    }
}

/// Checks in a stopped node's commit log that the broker delivered each deferred record at most once.
///
/// A producer that resends a message, or a consumer that sends one back twice, creates a second deferred record, and so
/// a legitimate second delivery. The broker is at fault only if a message has more deliveries than deferred records.
pub fn check_deliveries(store: &Path, violations: &mut Violations) {
    // Both maps count records by destination topic and message id.
    let mut deferred = BTreeMap::<_, usize>::new();
    let mut delivered = BTreeMap::<_, usize>::new();
    scan_log(store, |record| {
        // A timer message that arrives after its delivery time is stored directly. It has no `REAL_TOPIC`, and is not
        // the delivery of a deferred record.
        if record.property("REAL_TOPIC").is_empty() {
            return;
        }
        let (counts, topic) = if DEFERRED_TOPICS.contains(&&*record.topic) {
            (&mut deferred, record.property("REAL_TOPIC"))
        } else {
            (&mut delivered, &*record.topic)
        };
        *counts.entry((topic.to_owned(), record.property("KEYS").to_owned())).or_default() += 1;
    });
    for kind in ["committed", "delayed", "timer", "retried"] {
        let is_covered = deferred.keys().any(|key| kind_of(&key.1) == kind && delivered.contains_key(key));
        assert!(is_covered, "{} has no {kind} message with both a deferred record and a delivery", store.display());
    }
    let repeated = deferred.iter().filter(|(key, count)| delivered.get(key).is_some_and(|copies| copies > count));
    violations.add("a deferred message was stored twice", repeated.map(|((_, id), _)| id));
}

/// Prints a table of counts by kind. `stored` is the content of one node's topics.
pub fn print_summary(history: &History, stored: &[Stored]) {
    println!("kind        acked  failed  stored  extra copies  consumed  redelivered");
    for kind in KINDS {
        let copies: Vec<_> = stored.iter().map(|message| &message.id).filter(|id| kind_of(id) == kind).collect();
        let distinct = copies.iter().collect::<BTreeSet<_>>().len();
        let consumed = history.consumed.iter().filter(|(id, _)| kind_of(id) == kind);
        println!(
            "{kind:<10} {:>6} {:>7} {distinct:>7} {:>13} {:>9} {:>12}",
            history.acked_count(kind),
            history.failed_counts.get(kind).unwrap_or(&0),
            copies.len() - distinct,
            consumed.clone().count(),
            consumed.map(|(_, count)| count - 1).sum::<usize>(),
        );
    }
    println!("{} recalls confirmed, {} orderly listener calls", history.recalled.len(), history.handlings.len());
}
