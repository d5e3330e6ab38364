//! The steps that change users, topics, groups and settings.

use std::fs;

use super::super::Trial;
use super::super::commands::Mishap;
use super::super::facts::{ABSENT, Fact, PASSWORDS, TOPICS};
use super::super::servers::MAX_LOG_BYTES;
use super::{FOREVER, QUEUES, RETENTION};

const USERS: [&str; 3] = ["alice", "alice", "bob"];
const ACTIONS: [&str; 2] = ["Pub", "Sub"];

pub fn no_permissions(user: &'static str) -> Vec<(Fact, &'static str)> {
    TOPICS.iter().flat_map(|topic| ACTIONS.map(|action| (Fact::Permission(user, topic, action), ABSENT))).collect()
}

#[expect(clippy::unnecessary_wraps, reason = "all steps have the same type")]
impl Trial {
    pub(super) fn change_user(&mut self) -> Option<()> {
        self.features.users.then_some(())?;
        let user = self.random.pick(&USERS);
        let password = self.random.pick(&PASSWORDS);
        let fact = Fact::Password(user);
        match (self.model.value(&fact).map(str::to_owned), self.random.below(5)) {
            (None, _) => {
                let own = format!("user create {user} --password {password}");
                let line = self.draw_form(&own, &format!("admin createUser -u {user} -p {password}"));
                self.model.record(&no_permissions(user), true);
                self.change(&line, &[(fact, password)]);
            }
            (_, 0) => {
                let line = self.draw_form(
                    &format!("user delete {user} --yes --json"),
                    &format!("admin deleteUser -u {user} --yes"),
                );
                self.change(&line, &[(fact, ABSENT)]);
            }
            (Some(current), 1) => {
                self.complete(&format!("user update {user} --status disable"), &[(fact.clone(), ABSENT)]);
                self.recover();
                self.complete(&format!("user update {user} --status enable"), &[(fact, &current)]);
            }
            _ => {
                let own = format!("user update {user} --password {password}");
                let line = self.draw_form(&own, &format!("admin updateUser -u {user} -p {password}"));
                self.change(&line, &[(fact, password)]);
            }
        }
        Some(())
    }

    pub(super) fn change_permission(&mut self) -> Option<()> {
        let user = self.random.pick(&USERS);
        let topic = self.random.pick(&TOPICS);
        self.model.value(&Fact::Password(user))?;
        let facts = ACTIONS.map(|action| Fact::Permission(user, topic, action));
        let entry = format!("-s User:{user} -r Topic:{topic}");
        if facts.iter().all(|fact| self.model.value(fact).is_none()) {
            let action = self.random.pick(&ACTIONS);
            let command = self.random.pick(&["admin createAcl ", "admin updateAcl "]);
            let own = format!("user grant {user} --topic {topic} --actions {action}");
            let line = self.draw_form(&own, &format!("{command}{entry} -a {action}"));
            self.change(&line, &[(Fact::Permission(user, topic, action), "allowed")]);
            self.recover();
        }
        if self.random.one_in(2) && facts.iter().any(|fact| self.model.value(fact).is_some()) {
            let line = self
                .draw_form(&format!("user revoke {user} --topic {topic}"), &format!("admin deleteAcl {entry} --yes"));
            self.change(&line, &facts.map(|fact| (fact, ABSENT)));
        }
        Some(())
    }

    pub(super) fn change_topic(&mut self) -> Option<()> {
        let fact = Fact::Topic("spare", QUEUES);
        let queues = self.random.pick(&["1", "3"]);
        if self.features.retention && self.random.one_in(3) {
            let topic = self.random.pick(&TOPICS);
            let (flag, hours) = self.random.pick(&[("30d", "720"), ("forever", FOREVER)]);
            self.change(
                &format!("topic update {topic} --retention {flag} --yes --json"),
                &[(Fact::Topic(topic, RETENTION), hours)],
            );
            return Some(());
        }
        if self.model.value(&fact).is_none() {
            let own = format!("topic create spare --queues {queues} --yes --json");
            let line = self.draw_form(&own, &format!("admin updateTopic -t spare -r {queues} -w {queues}"));
            self.change(&line, &[(fact.clone(), queues)]);
            self.recover();
        }
        if self.model.value(&fact).is_some() && self.random.one_in(2) {
            let line = self
                .random
                .pick(&["topic delete spare --yes --json", "admin deleteTopic -t spare -c DefaultCluster --yes"]);
            self.change(line, &[(fact, ABSENT)]);
        }
        Some(())
    }

    pub(super) fn move_keys(&mut self) -> Option<()> {
        let fact = Fact::Topic("shop-orders", QUEUES);
        let queues = (self.model.value(&fact)?.parse::<u32>().ok()? + 1).to_string();
        self.complete(
            &format!("topic update shop-orders --queues {queues} --keep-order --yes --json"),
            &[(fact, &queues)],
        );
        Some(())
    }

    pub(super) fn change_group(&mut self) -> Option<()> {
        let fact = Fact::Retries("auditors");
        let retries = self.random.pick(&["3", "5", "8"]);
        let own = if self.random.one_in(3) {
            let file = format!(r#"{{"groups":{{"auditors":{{"retries":{retries}}}}}}}"#);
            fs::write(self.servers.dir.join(&format!("retries-{retries}.json")), file).expect("write the file");
            format!("apply retries-{retries}.json")
        } else if self.model.facts.get(&fact).is_some_and(|values| values.len() > 1) {
            return None;
        } else if self.model.value(&fact).is_some() {
            format!("group update auditors --retry-max-times {retries}")
        } else {
            format!("group create auditors --retry-max-times {retries}")
        };
        let line = self.draw_form(&own, &format!("admin updateSubGroup -g auditors -r {retries}"));
        if self.change(&line, &[(fact.clone(), retries)]) && self.random.one_in(2) {
            self.recover();
            let line = self.draw_form("group delete auditors --yes --json", "admin deleteSubGroup -g auditors --yes");
            self.change(&line, &[(fact, ABSENT)]);
        }
        Some(())
    }

    /// Changes the offsets and dead letters of a group that has consumed one of four messages.
    pub(super) fn handle_backlog(&mut self) -> Option<()> {
        let broker = self.draw_broker();
        let lag = Fact::Group("idle", "lag");
        let dead = Fact::Group("idle", "deadLetters");
        self.run(&format!("topic create backlog --queues 1 --broker {broker}"));
        self.run("produce backlog 1 2 3 4");
        self.run("consume backlog --group idle --from earliest --count 1");
        let offset = self.query("group describe idle --json").json()["queues"][0]["offset"].take();
        let skip =
            format!("group skip idle --topic backlog --broker {broker} --queue 0 --offset {offset} --yes --json");
        let (line, left) = self.random.pick(&[
            ("group reset idle --topic backlog --to earliest --yes --json", "4"),
            ("admin resetOffsetByTime -g idle -t backlog -s now --yes", "0"),
            ("admin skipAccumulatedMessage -g idle -t backlog --yes", "0"),
            ("group unsubscribe idle --topic backlog --yes --json", "0"),
            (&skip, "2"),
            (&skip, "2"),
        ]);
        if self.change(line, &[(lag.clone(), left)]) {
            self.model.record(&[(dead.clone(), if line == skip { "1" } else { "0" })], true);
            self.recover();
            if line == skip {
                self.model.facts.remove(&lag);
                let line =
                    self.random.pick(&["dlq resend idle --all --yes --json", "dlq dismiss idle --all --yes --json"]);
                self.complete(line, &[(dead, "0")]);
                self.recover();
            }
        }
        self.model.facts.retain(|fact, _| !matches!(fact, Fact::Group(..)));
        self.recover();
        self.run("group delete idle --yes");
        self.run("topic delete backlog --yes");
        Some(())
    }

    pub(super) fn change_setting(&mut self) -> Option<()> {
        let hours = self.random.pick(&["48", "100", "500"]);
        let line = format!("admin updateBrokerConfig -k fileReservedTime -v {hours}");
        let line = self.draw_form(&format!("config set fileReservedTime={hours}"), &line);
        self.change(&line, &[(Fact::Setting("fileReservedTime"), hours)]);
        Some(())
    }

    pub(super) fn change_catalog(&mut self) -> Option<()> {
        let broker = self.draw_broker();
        if self.random.one_in(4) {
            self.change(&format!("catalog join {broker} --yes --json"), &[]);
        } else {
            self.change(&format!("catalog move {broker}"), &[]);
        }
        Some(())
    }

    fn set_reserved_time(&mut self, hours: &str) {
        self.run(&format!("admin updateBrokerConfig -k fileReservedTime -v {hours} -c DefaultCluster"));
        self.model.record(&[(Fact::Setting("fileReservedTime"), hours)], true);
        // This ends the day of grace.
        self.run("admin deleteExpiredCommitLog -c DefaultCluster --yes");
    }

    /// Sends more than `maxLogBytes` to a topic without a retention.
    pub(super) fn fill_logs(&mut self) -> Option<()> {
        const BODY_BYTES: usize = 128 << 10;
        self.features.retention.then_some(())?;
        let broker = self.draw_broker();
        let mut line: Vec<_> = self.random.bytes(BODY_BYTES).iter().map(|byte| b'!' + byte % 90).collect();
        line.push(b'\n');
        fs::write(self.servers.dir.join("bulk.txt"), line.repeat(MAX_LOG_BYTES * 3 / 2 / BODY_BYTES))
            .expect("write the file");
        self.run(&format!("topic create bulk --queues 1 --broker {broker}"));
        let mishap = if self.random.one_in(2) { Mishap::WorkerStopped } else { self.draw_mishap() };
        // A `fileReservedTime` of 0 stands in for the passing of days.
        let hours = self.random.pick(&["0", "0", "72"]);
        self.set_reserved_time(hours);
        self.attempt("produce bulk --quiet --timeout 60s < bulk.txt", mishap);
        self.recover();
        self.run("admin deleteExpiredCommitLog -c DefaultCluster --yes");
        self.run("topic delete bulk --yes");
        self.set_reserved_time("72");
        self.recover();
        self.check_messages();
        Some(())
    }
}
