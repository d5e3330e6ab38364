//! Follows the remedies that `status` prints (rule 3), and checks its reports of lost messages (rule 1).

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::facts::{TOPICS, entries, text};
use super::load::Processes;
use super::servers::Role;
use super::{Trial, eventually};

/// The time for which the operator lets a problem go away by itself.
const PATIENCE: Duration = Duration::from_secs(3);

/// Every Raft group of a trial is configured with three nodes.
pub fn check_tolerance(status: &Value) {
    let is_tolerant = entries(&status["raftGroups"]).all(|group| group["toleratedFailures"] != 0);
    assert!(is_tolerant || status["status"] != "healthy", "rule 7: a healthy group tolerates no failure: {status}");
}

impl Trial {
    pub(super) fn status(&self) -> Value {
        self.query(&format!("status --json --expect {}", self.servers.brokers().join(","))).json()
    }

    /// Returns the address of each broker's master or leader.
    pub(super) fn masters(&self) -> BTreeMap<String, String> {
        let status = self.status();
        let masters = entries(&status["brokers"]).filter(|broker| broker["id"] == 0);
        masters.map(|broker| (text(&broker["name"]), text(&broker["address"]))).collect()
    }

    /// Waits until all running brokers have registered, and each broker name has a master. Returns the status.
    pub(super) fn wait_for_servers(&self) -> Value {
        eventually(|| {
            let status = self.status();
            let up = || entries(&status["brokers"]).filter(|broker| broker["state"] == "up");
            let mut nodes = self.servers.running().into_iter().map(|id| &self.servers.nodes[id]);
            let are_up = nodes.all(|node| {
                let has_master = up().any(|broker| broker["name"] == node.broker && broker["id"] == 0);
                let is_up = has_master && up().any(|broker| broker["address"] == node.address);
                is_up || node.role == Role::Namesrv || self.model.leaving.as_ref() == Some(&node.broker)
            });
            if are_up { Ok(status) } else { Err(format!("rule 3: a running server does not join: {status}")) }
        })
    }

    /// Follows the printed remedies until the cluster is healthy, and then checks the model.
    pub(super) fn recover(&mut self) {
        let mut since = BTreeMap::new();
        eventually(|| {
            self.servers.assert_healthy();
            let status = self.wait_for_servers();
            for problem in entries(&status["problems"]).filter(|problem| problem["kind"] == "messages-lost") {
                self.check_loss(problem);
            }
            for problem in entries(&status["problems"]) {
                let remedy = text(&problem["remedy"]);
                if since.entry(remedy.clone()).or_insert_with(Instant::now).elapsed() > PATIENCE && self.follow(problem)
                {
                    since.remove(&remedy);
                    break;
                }
            }
            if status["status"] != "healthy" {
                return Err(format!("rule 3: the remedies do not restore health: {}", status["problems"]));
            }
            if let Some((broker, _)) = self.model.losses.iter().find(|(_, is_due)| **is_due) {
                return Err(format!("rule 1: status is healthy, and does not report the loss on {broker}"));
            }
            check_tolerance(&status);
            self.check_facts(&status)?;
            // The operator wants no differences between the brokers.
            match entries(&status["notes"]).find(|note| text(&note["remedy"]).contains("catalog unify")) {
                Some(note) if self.follow(note) => Err(format!("rule 3: the remedy does not remove {note}")),
                _ => Ok(()),
            }
        });
        self.model.losses.clear();
    }

    /// Runs the command that ends a remedy, and returns whether there is one.
    fn follow(&mut self, problem: &Value) -> bool {
        let remedy = text(&problem["remedy"]);
        let Some((_, line)) = remedy.rsplit_once("run: skylark ") else { return false };
        self.servers.log(&format!("skylark {line}  # the remedy for: {}", text(&problem["message"])));
        let outcome = self.query(line);
        // `status --acknowledge` reports the losses once more.
        assert!(outcome.code == 0 || line.starts_with("status") && outcome.code == 3, "rule 3: {remedy}: {outcome:?}");
        true
    }

    fn check_loss(&mut self, problem: &Value) {
        let message = text(&problem["message"]);
        let loss = self.model.losses.iter_mut().find(|(broker, _)| message.contains(&**broker));
        *loss.unwrap_or_else(|| panic!("rule 1: no step explains this loss: {problem}")).1 = false;
    }

    /// Checks that all messages so far have arrived, and that a new reader finds them.
    pub(super) fn check_messages(&self) {
        let end = self.load.ledger().sent_count();
        self.load.check_delivery();
        let readers = TOPICS.map(|topic| {
            let lite = if topic == "shop-inbox" { "--lite ann" } else { "" };
            drop(fs::remove_file(self.servers.dir.join(topic)));
            self.spawn(&format!("skylark consume {topic} {lite} --from earliest > {topic}"))
        });
        let _readers = Processes(readers.into());
        eventually(|| {
            let outputs = TOPICS.map(|topic| fs::read_to_string(self.servers.dir.join(topic)).unwrap_or_default());
            let lines = outputs.iter().flat_map(|output| output.lines());
            // A line has the position, the tag in brackets if there is one, and the body.
            let bodies =
                lines.filter_map(|line| line.split_once("] ").or_else(|| line.split_once(char::is_whitespace)));
            let found = bodies.map(|(_, body)| body.trim()).collect();
            self.load.ledger().check_history(end, &found, self.features.retention)
        });
    }
}
