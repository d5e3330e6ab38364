//! The steps in which time passes, clients read the past, or something from the past comes back.

use super::super::servers::Role;
use super::super::{Trial, eventually};

/// The clock stays within the shortest retention that a step sets.
const MAX_DAYS: usize = 24;

#[expect(clippy::unnecessary_wraps, reason = "all steps have the same type")]
impl Trial {
    pub(super) fn pass_days(&mut self) -> Option<()> {
        let days = self.servers.days_ahead? + self.random.pick(&[1, 4, 8]);
        (days <= MAX_DAYS).then_some(())?;
        self.load.ledger().is_clock_ahead = true;
        self.servers.set_days_ahead(days);
        self.load.wait_for_sends();
        self.run("admin deleteExpiredCommitLog -c DefaultCluster --yes");
        self.check_messages();
        Some(())
    }

    /// Lets a new ordered group read the keyed topic from its start, and sometimes again after a reset.
    pub(in super::super) fn replay(&mut self) -> Option<()> {
        for round in 0..self.random.pick(&[1, 1, 2]) {
            if round > 0 {
                self.run("group reset shop-replay --topic shop-orders --to earliest --yes");
            }
            self.servers.log("# replay shop-orders");
            self.load.replay(self.features.retention);
        }
        self.insist("group delete shop-replay --yes");
        Some(())
    }

    pub(super) fn open_reader(&mut self) -> Option<()> {
        self.servers.log("# open an HTTP stream at the end of shop-events");
        self.load.open_tail();
        Some(())
    }

    pub(super) fn bring_back(&mut self) -> Option<()> {
        match self.random.below(4) {
            0 => self.start_removed(),
            1 => self.start_backup_on_spare_host(),
            2 => self.start_on_older_copy(),
            _ => self.start_with_older_file(),
        }
    }

    /// Starts a removed Raft member, or all replicas of a retired broker, on their last directories and files.
    pub(super) fn start_removed(&mut self) -> Option<()> {
        let removed = self.servers.removed();
        let id = *removed.get(self.random.below(removed.len().max(1)))?;
        let broker = self.servers.nodes[id].broker.clone();
        let is_retired = !self.servers.brokers().contains(&broker);
        let is_selected = |other: &usize| *other == id || is_retired && self.servers.nodes[*other].broker == broker;
        let ids: Vec<_> = removed.into_iter().filter(is_selected).collect();
        for id in &ids {
            self.servers.start(*id);
        }
        self.check_outsiders(&ids);
        Some(())
    }

    fn start_backup_on_spare_host(&mut self) -> Option<()> {
        let broker = self.draw_broker();
        let address = self.masters().remove(&broker)?;
        let master = *self.servers.select(|node| node.address == address).first()?;
        let role = if self.servers.nodes[master].role == Role::Raft { Role::Raft } else { Role::Single };
        let spare = self.servers.add_outsider(&broker, role);
        self.run(&format!("store export --online --dir n{master} export-{spare}"));
        self.run(&format!("store import --dir n{spare} export-{spare}"));
        if self.features.users {
            self.shell(&format!("install -m 600 n{master}/config/users.json n{spare}/config/users.json"));
        }
        self.servers.start(spare);
        self.check_outsiders(&[spare]);
        Some(())
    }

    /// Checks that running nodes which are no part of the cluster get no route and no message, and then kills them.
    pub(super) fn check_outsiders(&mut self, ids: &[usize]) {
        for _ in 0..2 {
            self.load.wait_for_sends();
            for (broker, address) in self.masters() {
                let outsider = ids.iter().find(|id| self.servers.nodes[**id].address == address);
                assert!(outsider.is_none(), "rule 1: n{} has the route of {broker}", outsider.unwrap_or(&0));
            }
        }
        for id in ids {
            self.servers.kill(*id);
        }
        self.recover();
        self.check_messages();
    }

    fn start_on_older_copy(&mut self) -> Option<()> {
        let ids = self.servers.select(|node| matches!(node.role, Role::Raft | Role::Slave | Role::Namesrv));
        let id = self.random.pick(&ids);
        for line in [format!("cp -a n{id} copy"), format!("sh -c 'rm -r n{id} && mv copy n{id}'")] {
            self.servers.stop(id);
            self.shell(&line);
            self.servers.start(id);
            self.recover();
            self.load.wait_for_sends();
        }
        Some(())
    }

    fn start_with_older_file(&mut self) -> Option<()> {
        let ids = self.servers.select(|node| node.role != Role::Namesrv);
        // The file of a cluster's only broker does decide the setting.
        (self.features.file_setting && ids.len() > 1).then_some(())?;
        let id = self.random.pick(&ids);
        self.servers.stop(id);
        self.servers.nodes[id].has_older_file = true;
        self.servers.log(&format!("# give n{id} a file without fileReservedTime"));
        self.servers.start(id);
        Some(())
    }

    /// Checks that a healthy cluster withholds no message, although a command may have been killed.
    pub(super) fn check_nothing_is_overdue(&self) {
        let end = self.load.ledger().sent_count();
        eventually(|| {
            let is_healthy = self.status()["status"] == "healthy";
            let result = if is_healthy { self.load.ledger().check_delivery(end) } else { Ok(()) };
            result.map_err(|error| format!("rule 7: status is healthy, but messages are overdue: {error}"))
        });
    }
}
