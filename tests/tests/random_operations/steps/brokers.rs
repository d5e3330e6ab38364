//! The steps that add, remove and restart servers.

use super::super::commands::Mishap;
use super::super::facts::Fact;
use super::super::health::check_tolerance;
use super::super::servers::Role;
use super::super::{Trial, eventually};
use super::QUEUES;

const MAX_BROKERS: usize = 3;
/// The files and directories that a broker rebuilds, or has another copy of.
const REDUNDANT_FILES: [&str; 9] = [
    "abort",
    "checkpoint",
    "consumequeue",
    "index",
    "config/catalog.json",
    "config/consumerOffset.json",
    "config/subscriptionGroup.json",
    "config/topics.json",
    "config/users.json",
];

#[expect(clippy::unnecessary_wraps, reason = "all steps have the same type")]
impl Trial {
    pub(super) fn start_broker(&mut self) -> String {
        let roles =
            self.random.pick(&[&[Role::Single][..], &[Role::Single], &[Role::Master, Role::Slave], &[Role::Raft; 3]]);
        let name = self.servers.new_broker_name();
        self.servers.add_and_start(&name, roles);
        name
    }

    /// Returns a broker that is not the only one.
    fn draw_spare_broker(&mut self) -> Option<String> {
        (self.servers.brokers().len() > 1).then(|| self.draw_broker())
    }

    fn remove_broker(&mut self, broker: &str) {
        for id in self.servers.replicas(broker) {
            self.servers.remove(id);
        }
        self.model.facts.remove(&Fact::Writable(broker.into()));
    }

    pub(super) fn add_broker(&mut self) -> Option<()> {
        (self.servers.brokers().len() < MAX_BROKERS).then_some(())?;
        let broker = self.start_broker();
        self.recover();
        if let Some(queues) = self.model.value(&Fact::Topic("shop-events", QUEUES)).filter(|_| self.random.one_in(2)) {
            self.run(&format!("admin updateTopic -c DefaultCluster -t shop-events -r {queues} -w {queues}"));
            self.recover();
        }
        let line = format!("topic extend --all --broker {broker} --keep-order --yes --json");
        self.complete(&line, &[(Fact::Writable(broker), "true")]);
        Some(())
    }

    /// Makes a broker read-only, and leaves it to the printed remedy to undo that.
    pub(super) fn block_writes(&mut self) -> Option<()> {
        let broker = self.draw_spare_broker()?;
        let address = self.masters().remove(&broker)?;
        let fact = Fact::Writable(broker.clone());
        // Keys move without a pause, and a topic that only this broker has accepts no messages.
        self.load.ledger().may_reorder = true;
        self.load.ledger().is_unplanned = true;
        let form = self.random.below(4);
        self.run(&match form {
            0 => format!("admin updateTopicPerm -b {address} -t shop-events -p 4"),
            1 => format!("admin wipeWritePerm -b {broker} --yes"),
            _ => format!("admin updateBrokerConfig -b {address} -k brokerPermission -v 4"),
        });
        eventually(|| match &*self.observe(&fact)?[&broker] {
            "false" => Ok(()),
            _ => Err(format!("rule 2: {broker} is read-only, but new producers use it")),
        });
        if form == 0 {
            self.complete("topic update shop-events --perm rw --yes --json", &[]);
        }
        self.model.record(&[(fact, "true")], true);
        Some(())
    }

    pub(super) fn drain_broker(&mut self) -> Option<()> {
        let broker = self.draw_spare_broker()?;
        let line = format!("drain {broker} --yes --json");
        self.model.leaving = Some(broker.clone());
        let mut is_undone = false;
        if self.random.one_in(3) {
            let delay = self.draw_delay();
            self.attempt(&line, Mishap::Killed(delay));
            self.check_nothing_is_overdue();
            let report = self.query(&format!("drain {broker} --dry-run --json")).json();
            is_undone = report["state"] != "retired" && report["committed"] != true;
        }
        if is_undone {
            self.complete(&format!("drain {broker} --undo --yes"), &[(Fact::Writable(broker.clone()), "true")]);
        } else {
            let mishap = self.draw_mishap();
            self.remove_with(&line, mishap);
            self.remove_broker(&broker);
        }
        self.model.leaving = None;
        self.load.ledger().drain(&broker, &self.servers.brokers());
        self.recover();
        self.check_messages();
        Some(())
    }

    /// Kills all replicas of a broker, whose messages from `start` on the caller then destroys.
    fn destroy(&mut self, broker: &str, start: usize, is_clean: bool) {
        self.load.ledger().is_unplanned = true;
        for id in self.servers.replicas(broker) {
            if is_clean { self.servers.stop(id) } else { self.servers.kill(id) }
        }
        let is_loss = self.load.ledger().destroy(broker, start);
        self.model.losses.insert(broker.into(), is_loss);
    }

    pub(super) fn lose_broker(&mut self) -> Option<()> {
        let broker = self.draw_spare_broker()?;
        self.check_messages();
        self.destroy(&broker, 0, false);
        self.remove_broker(&broker);
        // The guide requires this release on all servers.
        let mishap = Some(self.draw_mishap()).filter(|it| !matches!(it, Mishap::PreviousRelease(_)));
        self.remove_with(&format!("retire {broker} --yes --json"), mishap.unwrap_or(Mishap::None));
        Some(())
    }

    /// Repeats a removal only if it has failed.
    fn remove_with(&mut self, line: &str, mishap: Mishap) {
        if !self.attempt(line, mishap) {
            self.wait_for_servers();
            self.insist(line);
        }
    }

    pub(super) fn restart(&mut self) -> Option<()> {
        let id = self.random.pick(&self.servers.running());
        if self.random.one_in(2) {
            self.servers.stop(id);
        } else {
            self.load.ledger().is_unplanned = true;
            self.servers.kill(id);
        }
        let file = self.random.pick(&REDUNDANT_FILES);
        match self.servers.nodes[id].role {
            Role::Namesrv | Role::Slave | Role::Raft if self.random.one_in(2) => self.shell(&format!("rm -rf n{id}")),
            // A restored store has one copy of its users, and its broker rightly refuses to start without it.
            _ if file == "config/users.json" && !self.servers.dir.join(&format!("n{id}/{file}.bak")).exists() => {}
            _ => self.shell(&format!("rm -rf n{id}/{file}")),
        }
        self.servers.start(id);
        Some(())
    }

    pub(super) fn use_wrong_directory(&mut self) -> Option<()> {
        let singles = self.servers.select(|node| node.role == Role::Single);
        let id = singles.get(self.random.below(singles.len().max(1))).copied();
        match self.random.below(4) {
            0 => self.start_empty(),
            1 => self.start_stale(id.filter(|_| !self.servers.is_previous_release)?),
            2 => self.start_clone(id?),
            _ => self.start_swapped(*singles.first_chunk()?),
        }
        Some(())
    }

    fn start_empty(&mut self) {
        let broker = self.draw_broker();
        self.check_messages();
        self.destroy(&broker, 0, false);
        for id in self.servers.replicas(&broker) {
            self.shell(&format!("rm -rf n{id}"));
            self.servers.start(id);
        }
    }

    fn start_stale(&mut self, id: usize) {
        let start = self.load.ledger().sent_count();
        let is_export = self.random.one_in(2);
        if is_export {
            self.run(&format!("store export --online --dir n{id} backup-{start}"));
        } else {
            self.insist(&format!("backup backup-{start}"));
        }
        self.check_messages();
        self.destroy(&self.servers.nodes[id].broker.clone(), start, true);
        self.shell(&format!("mv n{id} replaced-{start}"));
        if is_export {
            self.run(&format!("store import --dir n{id} backup-{start}"));
        } else {
            let name = &self.servers.nodes[id].broker;
            self.run(&format!("restore backup-{start} --config n{id}.conf --name {name} --dir n{id}"));
        }
        if is_export && self.features.users {
            self.shell(&format!("install -m 600 replaced-{start}/config/users.json n{id}/config/users.json"));
        }
        self.servers.start_once_with(id, &["--take-over", "true"]);
    }

    fn start_clone(&mut self, id: usize) {
        let name = self.servers.new_broker_name();
        let clone = self.servers.add(&name, Role::Single);
        self.servers.stop(id);
        self.shell(&format!("cp -a n{id} n{clone}"));
        self.servers.start(id);
        self.wait_for_servers();
        self.start_refused(clone);
        self.servers.discard(clone);
    }

    fn start_swapped(&mut self, ids @ [a, b]: [usize; 2]) {
        self.load.ledger().is_unplanned = true;
        for is_wrong in [true, false] {
            for id in ids {
                self.servers.stop(id);
            }
            self.shell(&format!("sh -c 'mv n{a} swap && mv n{b} n{a} && mv swap n{b}'"));
            for id in ids {
                if is_wrong { self.start_refused(id) } else { self.servers.start(id) }
            }
        }
    }

    /// Starts a broker on the store of another one, and waits for its error.
    fn start_refused(&mut self, id: usize) {
        let path = self.servers.dir.join(&format!("n{id}.log"));
        let errors = || std::fs::read_to_string(&path).unwrap_or_default().matches("ERROR").count();
        let before = errors();
        self.servers.start(id);
        eventually(|| {
            let broker = &self.servers.nodes[id].broker;
            assert!(!self.masters().contains_key(broker), "rule 1: {broker} has joined with another broker's messages");
            if errors() > before { Ok(()) } else { Err(format!("{broker} logs no error")) }
        });
    }

    /// Replaces a stopped, frozen or running Raft node, or lets a master and its slave trade roles.
    pub(super) fn replace_replica(&mut self) -> Option<()> {
        let ids = self.servers.select(|node| matches!(node.role, Role::Raft | Role::Master));
        let id = *ids.get(self.random.below(ids.len().max(1)))?;
        let broker = self.servers.nodes[id].broker.clone();
        if let [slave] = self.servers.select(|node| node.broker == broker && node.role == Role::Slave)[..] {
            (!self.servers.is_previous_release).then_some(())?;
            self.servers.stop(id);
            let status = self.query(&format!("admin brokerStatus -b {}", self.servers.nodes[slave].address)).stdout;
            let end = status.lines().find_map(|line| line.strip_prefix("commitLogMaxOffset")).expect("the log's end");
            self.servers.stop(slave);
            self.servers.nodes[slave].role = Role::Master;
            self.servers.start_once_with(slave, &["--promote-at", end.trim()]);
            self.servers.nodes[id].role = Role::Slave;
            self.servers.start(id);
            return Some(());
        }
        let is_leader = self.masters().get(&broker) == Some(&self.servers.nodes[id].address);
        let is_frozen = self.random.one_in(3);
        if is_frozen {
            self.load.ledger().is_unplanned = true;
            self.servers.set_frozen(id, true);
        } else if is_leader || self.random.one_in(2) {
            self.servers.stop(id);
        }
        self.servers.nodes[id].is_removed = true;
        self.wait_for_servers();
        self.insist(&format!("admin removeMember -b {} -m n{id} --yes", self.masters()[&broker]));
        check_tolerance(&self.status());
        let new = self.servers.add(&broker, Role::Raft);
        self.insist(&format!("admin addMember -b {} -m {}", self.masters()[&broker], self.servers.peer(new)));
        self.servers.start(new);
        if is_frozen {
            self.servers.set_frozen(id, false);
        }
        self.check_outsiders(&[id]);
        Some(())
    }
}
