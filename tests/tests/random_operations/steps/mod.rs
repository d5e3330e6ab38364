//! Builds a trial's cluster, and draws its steps.

mod brokers;
mod past;
mod routine;
mod settings;

use super::Trial;
use super::facts::{Fact, TOPICS};
use super::load::{SECRET, USER};
use super::servers::FILE_HOURS;

/// A step returns `None`, and changes nothing, if it does not apply to the cluster.
type Step = fn(&mut Trial) -> Option<()>;

/// The steps with their weights.
const STEPS: [(Step, usize); 25] = [
    (Trial::change_user, 4),
    (Trial::change_permission, 2),
    (Trial::change_topic, 2),
    (Trial::move_keys, 2),
    (Trial::change_group, 2),
    (Trial::handle_backlog, 2),
    (Trial::change_setting, 1),
    (Trial::change_catalog, 1),
    (Trial::fill_logs, 2),
    (Trial::block_writes, 1),
    (Trial::add_broker, 2),
    (Trial::drain_broker, 3),
    (Trial::lose_broker, 1),
    (Trial::restart, 2),
    (Trial::use_wrong_directory, 3),
    (Trial::replace_replica, 3),
    (Trial::pass_days, 2),
    (Trial::replay, 1),
    (Trial::open_reader, 1),
    (Trial::bring_back, 5),
    (Trial::start_removed, 3),
    (Trial::restore_broker, 2),
    (Trial::lose_majority, 2),
    (Trial::overlap_passwords, 1),
    (Trial::rekey, 1),
];

const QUEUES: &str = "/writeQueues";
const RETENTION: &str = "/attributes/reserve.time";
const FOREVER: &str = "2147483647";

impl Trial {
    pub(super) fn set_up(&mut self) {
        for _ in 0..self.random.pick(&[1, 2, 2, 2]) {
            self.start_broker();
        }
        self.recover();
        let owner = self.draw_broker();
        if self.servers.is_previous_release {
            self.insist(&format!("catalog create {owner}"));
        }
        self.insist(&format!("catalog move {owner}"));
        for topic in TOPICS {
            let kind = match topic {
                "shop-inbox" => "LITE",
                "shop-orders" if self.features.fifo => "FIFO",
                _ => "",
            };
            let mut line = vec![format!("topic create {topic} --queues 2")];
            let mut effects = vec![(Fact::Topic(topic, QUEUES), "2")];
            if !kind.is_empty() {
                line.push(format!("--type {kind}"));
                effects.push((Fact::Topic(topic, "/attributes/message.type"), kind));
            }
            if self.features.retention {
                line.push("--retention forever".into());
                effects.push((Fact::Topic(topic, RETENTION), FOREVER));
            }
            if topic == "shop-inbox" || topic != "shop-events" && self.random.one_in(3) {
                line.push(format!("--broker {}", self.draw_broker()));
            }
            self.run(&line.join(" "));
            self.model.record(&effects, true);
        }
        if self.features.users {
            self.run(&format!("user create {USER} --password {SECRET}"));
            self.run(&format!(
                "user grant {USER} --topic 'shop-*' --group 'shop-*' --group skylark-jobs-shop-jobs --actions pub,sub"
            ));
            self.run("user create alice --password first");
            self.model.record(&[(Fact::Password("alice"), "first")], true);
            self.model.record(&settings::no_permissions("alice"), true);
        }
        let default = if self.servers.is_previous_release { "72" } else { "default" };
        let hours = if self.features.file_setting { FILE_HOURS } else { default };
        self.model.record(&[(Fact::Setting("fileReservedTime"), hours)], true);
        self.recover();
    }

    pub(super) fn run_step(&mut self) {
        let steps: Vec<_> = STEPS.into_iter().flat_map(|(step, weight)| vec![step; weight]).collect();
        while self.random.pick(&steps)(self).is_none() {}
        if self.load.ledger().may_reorder {
            self.recover();
            self.load.check_delivery();
        }
    }

    fn draw_broker(&mut self) -> String {
        let brokers = self.servers.brokers();
        brokers[self.random.below(brokers.len())].clone()
    }

    /// Returns Skylark's command, or an equivalent of mqadmin for the cluster or for each master.
    fn draw_form(&mut self, own: &str, mqadmin: &str) -> String {
        match self.random.below(4) {
            0 => format!("{mqadmin} -c DefaultCluster"),
            1 if !(self.servers.is_previous_release && own.starts_with("config set")) => own.into(),
            _ => format!("{mqadmin} -b MASTER"),
        }
    }
}
