//! Records what the clients have sent and received, and checks rules 1 and 5.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::raft::checks::Violations;

pub const KINDS: [&str; 5] = ["plain", "keyed", "delayed", "lite", "job"];
pub const SEND_TIMEOUT_MS: u64 = 60_000;
const CLIENTS: [&str; 3] = ["java", "npm", "http"];
const KEYS: usize = 4;
const DELAY_MS: u64 = 3000;

/// An acknowledged message, whose body is `SENDER KIND KEY NUMBER`.
struct Sent {
    body: String,
    step: usize,
    /// The Unix time of the first attempt, in ms.
    since: u64,
    /// The broker that has the message. After a drain, it is one of several.
    brokers: Vec<String>,
    is_drained: bool,
    is_destroyed: bool,
}

impl Sent {
    fn kind(&self) -> &str {
        self.body.split(' ').nth(1).unwrap_or_default()
    }

    fn describe(&self) -> String {
        format!("{} (step {}, {})", self.body, self.step, self.brokers.join(" or "))
    }
}

#[derive(Default)]
pub struct Ledger {
    /// Whether the current step includes a crash or a mistake, so that sends may fail.
    pub is_unplanned: bool,
    /// Whether the current step moves keys without keeping their order, or loses some of their messages.
    pub may_reorder: bool,
    step: usize,
    sent: Vec<Sent>,
    /// The Unix time of each first delivery in ms, by client and body.
    received: BTreeMap<String, BTreeMap<String, u64>>,
    /// The highest number so far, by receiver, sender, kind and key.
    positions: BTreeMap<String, u64>,
    /// The Unix time in ms at which each broker lost its store. A client can report an earlier send afterward.
    destroyed_at: BTreeMap<String, u64>,
    /// The latest error, by sender and kind.
    errors: BTreeMap<String, String>,
    violations: Violations,
}

impl Ledger {
    pub fn begin_step(&mut self, number: usize) {
        self.step = number;
        self.is_unplanned = false;
        self.may_reorder = false;
    }

    pub fn sent_count(&self) -> usize {
        self.sent.len()
    }

    pub fn record(&mut self, event: &Value) {
        let text = |name: &str| event[name].as_str().unwrap_or_default();
        let body = text("body");
        let client = text("client");
        let [sender, kind, key, number] = body.split(' ').collect::<Vec<_>>()[..] else { return };
        match text("kind") {
            "acked" => self.sent.push(Sent {
                body: body.into(),
                step: self.step,
                since: event["since"].as_u64().expect("a time"),
                brokers: vec![text("broker").into()],
                is_drained: false,
                is_destroyed: event["since"].as_u64() < self.destroyed_at.get(text("broker")).copied(),
            }),
            "failed" => {
                self.errors.insert(format!("{sender} {kind}"), text("error").into());
                if sender == "npm" && !self.is_unplanned && event["elapsedMs"].as_u64() < Some(SEND_TIMEOUT_MS * 9 / 10)
                {
                    self.violations
                        .add("rule 5: a planned operation failed a send", [format!("{body}: {}", text("error"))]);
                }
            }
            _ if self.received_at(client, body).is_some() => {}
            _ => {
                self.received
                    .entry(client.into())
                    .or_default()
                    .insert(body.into(), event["at"].as_u64().expect("a time"));
                let number: u64 = number.parse().expect("a number");
                let last = self.positions.entry(format!("{client} {sender} {kind} {key}")).or_default();
                // Java's producer does not reveal its keys, and its consumer reads lite messages from the parent's queues.
                let is_ordered = kind == "keyed" && sender != "java" || kind == "lite" && client != "java";
                if is_ordered && number < *last && !self.may_reorder {
                    self.violations
                        .add("rule 1: a message is out of order", [format!("{client} got {body} after {last}")]);
                }
                *last = number.max(*last);
            }
        }
    }

    fn received_at(&self, client: &str, body: &str) -> Option<u64> {
        self.received.get(client)?.get(body).copied()
    }

    /// Records that a step has destroyed what `broker` stored from message `start` on. Returns whether that was anything.
    pub fn destroy(&mut self, broker: &str, start: usize) -> bool {
        self.is_unplanned = true;
        self.may_reorder = true;
        let now = std::time::UNIX_EPOCH.elapsed().expect("the clock is after 1970");
        self.destroyed_at.insert(broker.into(), now.as_millis() as u64);
        let mut is_loss = false;
        for sent in self.sent[start..].iter_mut().filter(|sent| sent.brokers.iter().any(|name| name == broker)) {
            is_loss |= !sent.is_destroyed && !sent.is_drained;
            sent.is_destroyed = true;
        }
        is_loss
    }

    /// Records a drain of `broker`, which may have moved any of its messages to one of `targets`.
    pub fn drain(&mut self, broker: &str, targets: &[String]) {
        for sent in self.sent.iter_mut().filter(|sent| sent.brokers.iter().any(|name| name == broker)) {
            sent.is_drained |= !targets.iter().any(|name| name == broker);
            sent.brokers = targets.into();
        }
    }

    pub fn check_progress(&self, start: usize) -> Result<(), String> {
        for sender in CLIENTS.iter().flat_map(|client| KINDS.map(|kind| format!("{client} {kind}"))) {
            if self.sent[start..].iter().filter(|sent| sent.body.starts_with(&sender)).count() < KEYS {
                return Err(format!(
                    "rule 2: the sender `{sender}` is stalled; its last error: {:?}",
                    self.errors.get(&sender)
                ));
            }
        }
        Ok(())
    }

    pub fn check_delivery(&self, end: usize) -> Result<(), String> {
        let mut violations = Violations::default();
        for (sent, client) in self.sent[..end].iter().flat_map(|sent| CLIENTS.map(|client| (sent, client))) {
            let case = || [format!("{client}: {}", sent.describe())];
            match self.received_at(client, &sent.body) {
                Some(at) if sent.kind() == "delayed" && at < sent.since + DELAY_MS => {
                    violations.add("rule 1: a delayed message arrived early", case());
                }
                None if sent.is_destroyed => {}
                None => violations.add("rule 1: an acknowledged message did not arrive", case()),
                Some(_) => {}
            }
        }
        if violations.is_empty() { Ok(()) } else { Err(violations.to_string()) }
    }

    /// Checks that a new reader has found the first `end` messages. A drain gives up the consumed messages of topics
    /// without a retention, except in lite topics.
    pub fn check_history(&self, end: usize, found: &BTreeSet<&str>, has_retention: bool) -> Result<(), String> {
        let mut violations = Violations::default();
        for sent in self.sent[..end].iter().filter(|sent| !sent.is_destroyed && !found.contains(&*sent.body)) {
            if has_retention || !sent.is_drained || sent.kind() == "lite" {
                violations.add("rule 1: a retained message is not readable", [sent.describe()]);
            }
        }
        violations.is_empty().then_some(()).ok_or_else(|| violations.to_string())
    }

    pub fn assert_no_violations(&self) {
        assert!(self.violations.is_empty(), "{}", self.violations);
    }

    pub fn summary(&self) -> String {
        format!("{} messages", self.sent.len())
    }
}
