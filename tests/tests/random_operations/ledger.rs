//! Records what the clients have sent and received, and checks rules 1, 5 and 6.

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
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub struct Ledger {
    /// Whether the current step includes a crash or a mistake, so that sends may fail.
    pub is_unplanned: bool,
    /// Whether the current step moves keys without keeping their order, or loses some of their messages.
    pub may_reorder: bool,
    /// Whether the servers' clocks are ahead of the clients', so that messages expire, and delays seem to be over.
    pub is_clock_ahead: bool,
    /// Whether the consumer of a replay has closed.
    pub has_replay_ended: bool,
    step: usize,
    /// The steps in which keys may have moved without a fence, so that a replay cannot keep their order.
    unfenced_steps: BTreeSet<usize>,
    /// The bodies that the current replay has delivered, in order.
    replayed: Vec<String>,
    /// For each reader that has opened at the end, the number of messages that were acknowledged before.
    tails: Vec<usize>,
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
        if self.may_reorder {
            self.lose_fences();
        }
        self.step = number;
        self.is_unplanned = false;
        self.may_reorder = false;
    }

    /// Records that keys may move without a fence in this step, or in the next one while routes are outdated.
    pub fn lose_fences(&mut self) {
        self.unfenced_steps.extend([self.step, self.step + 1]);
    }

    pub fn begin_replay(&mut self) {
        if self.may_reorder {
            self.lose_fences();
        }
        self.replayed.clear();
    }

    pub fn begin_tail(&mut self) {
        self.tails.push(self.sent.len());
    }

    pub fn sent_count(&self) -> usize {
        self.sent.len()
    }

    pub fn record(&mut self, event: &Value) {
        let text = |name: &str| event[name].as_str().unwrap_or_default();
        let body = text("body");
        let client = text("client");
        self.has_replay_ended |= text("kind") == "replay ended";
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
            "replayed" => self.replayed.push(body.into()),
            "tail" => {
                let earlier = &self.sent[..self.tails[event["tail"].as_u64().expect("a number") as usize]];
                let earlier = earlier.iter().filter(|sent| kind == "plain" && sent.body == body).map(Sent::describe);
                self.violations.add("rule 6: a reader got a message from before its start", earlier);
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
                Some(at) if sent.kind() == "delayed" && at < sent.since + DELAY_MS && !self.is_clock_ahead => {
                    violations.add("rule 1: a delayed message arrived early", case());
                }
                None if sent.is_destroyed => {}
                None => violations.add("rule 1: an acknowledged message did not arrive", case()),
                Some(_) => {}
            }
        }
        if violations.is_empty() { Ok(()) } else { Err(violations.to_string()) }
    }

    /// Checks that a new reader has found the first `end` messages.
    pub fn check_history(&self, end: usize, found: &BTreeSet<&str>, has_retention: bool) -> Result<(), String> {
        self.check_found(self.sent[..end].iter(), found, has_retention)
    }

    /// A topic without a retention gives up its consumed messages when days pass. A drain does too, except in lite topics.
    fn check_found<'a>(
        &self,
        expected: impl Iterator<Item = &'a Sent>,
        found: &BTreeSet<&str>,
        has_retention: bool,
    ) -> Result<(), String> {
        let mut violations = Violations::default();
        for sent in expected.filter(|sent| !sent.is_destroyed && !found.contains(&*sent.body)) {
            if has_retention || !self.is_clock_ahead && (!sent.is_drained || sent.kind() == "lite") {
                violations.add("rule 1: a retained message is not readable", [sent.describe()]);
            }
        }
        violations.is_empty().then_some(()).ok_or_else(|| violations.to_string())
    }

    /// Checks that a replay has reached message `end`. Panics if it has delivered the messages of a key out of order.
    pub fn check_replay(&self, end: usize, has_retention: bool) -> Result<(), String> {
        let steps: BTreeMap<_, _> = self.sent.iter().map(|sent| (&*sent.body, sent.step)).collect();
        let mut found = BTreeSet::new();
        let mut highest = BTreeMap::new();
        for body in self.replayed.iter().filter(|body| found.insert(&***body) && !body.starts_with("java")) {
            let Some(step) = steps.get(&**body).filter(|step| !self.unfenced_steps.contains(step)) else { continue };
            let (key, number) = body.rsplit_once(' ').expect("a number");
            let number: u64 = number.parse().expect("a number");
            let last = highest.entry((key, self.unfenced_steps.range(..step).count())).or_insert(number);
            assert!(*last <= number, "rule 6: a replay delivered {body} (step {step}) after {last}");
            *last = number;
        }
        self.check_found(self.sent[..end].iter().filter(|sent| sent.kind() == "keyed"), &found, has_retention)
    }

    pub fn assert_no_violations(&self) {
        assert!(self.violations.is_empty(), "{}", self.violations);
    }

    pub fn summary(&self) -> String {
        format!("{} messages", self.sent.len())
    }
}
