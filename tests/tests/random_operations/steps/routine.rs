//! The steps with the commands that release 9bc36412 lacks.

use std::fs;

use super::super::commands::Mishap;
use super::super::load::{SECRET, USER};
use super::super::servers::Role;
use super::super::{Trial, eventually};

impl Trial {
    /// Returns a broker to a backup while it runs.
    pub(super) fn restore_broker(&mut self) -> Option<()> {
        (!self.servers.is_previous_release).then_some(())?;
        let broker = self.draw_broker();
        // A restored group forms from the members that its nodes' settings list.
        if self.servers.nodes.iter().any(|node| node.broker == broker && node.is_removed) {
            for id in self.servers.replicas(&broker) {
                self.servers.stop(id);
                self.servers.start(id);
                self.recover();
            }
        }
        let start = self.load.ledger().sent_count();
        self.insist(&format!("backup backup-{start}"));
        self.check_messages();
        let restore = format!("restore backup-{start} --config n0.conf --name {broker}");
        if self.random.one_in(3) {
            self.run(&format!("{restore} --drill"));
        }
        self.load.ledger().destroy(&broker, start);
        let line = format!("{restore} --yes");
        let mishap = if self.random.one_in(3) { Mishap::Killed(self.draw_delay()) } else { Mishap::None };
        if !self.attempt(&line, mishap) {
            self.insist(&line);
        }
        self.load.ledger().destroy(&broker, start);
        // The broker can be idle between the backup and the restore.
        self.model.losses.insert(broker, false);
        Some(())
    }

    /// Loses two of the three nodes of a Raft group with their disks.
    pub(super) fn lose_majority(&mut self) -> Option<()> {
        (!self.servers.is_previous_release).then_some(())?;
        let ids = self.servers.select(|node| node.role == Role::Raft);
        let survivor = *ids.get(self.random.below(ids.len().max(1)))?;
        let broker = self.servers.nodes[survivor].broker.clone();
        // The survivor admits only the nodes that its settings list.
        self.servers.stop(survivor);
        self.servers.start(survivor);
        self.recover();
        let start = self.load.ledger().sent_count();
        self.check_messages();
        let lost: Vec<_> = self.servers.replicas(&broker).into_iter().filter(|id| *id != survivor).collect();
        self.load.ledger().destroy(&broker, start);
        for id in &lost {
            self.servers.kill(*id);
        }
        self.load.ledger().destroy(&broker, start);
        self.model.losses.insert(broker.clone(), false);
        let line = format!("peers recover {broker} --yes");
        let mishap = Mishap::Killed(self.draw_delay());
        self.attempt(&line, mishap);
        self.insist(&line);
        for id in lost {
            self.shell(&format!("rm -r n{id}"));
            self.servers.start(id);
        }
        Some(())
    }

    /// Changes the password of the clients' user with an overlap, and then changes it back.
    pub(super) fn overlap_passwords(&mut self) -> Option<()> {
        (self.features.users && !self.servers.is_previous_release).then_some(())?;
        self.run(&format!("user update {USER} --password next --overlap 1h"));
        self.load.check_delivery();
        let clients = self.query(&format!("user describe {USER} --json")).json()["oldPassword"]["clients"].take();
        assert_eq!(clients[0]["address"], "127.0.0.1", "rule 2: no client is listed with the old password");
        self.run(&format!("user update {USER} --password {SECRET}"));
        Some(())
    }

    /// Changes the inner credentials, and gives the new file to one running server after another.
    pub(super) fn rekey(&mut self) -> Option<()> {
        (self.features.users && !self.servers.is_previous_release).then_some(())?;
        let file = self.servers.dir.join("mq/server/broker.conf");
        fs::create_dir_all(self.servers.dir.join("mq/server")).expect("create the directory");
        let old = self.servers.inner_credentials();
        fs::write(&file, &old).expect("write the settings");
        let mishap = Mishap::Killed(self.draw_delay());
        self.attempt("peers rekey mq", mishap);
        self.insist("peers rekey mq");
        let new = fs::read_to_string(file).expect("read the settings");
        assert_ne!(new.trim(), old);
        for id in self.servers.running() {
            let log = self.servers.dir.join(&format!("n{id}.log"));
            let reloads = || fs::read_to_string(&log).unwrap_or_default().matches("reloaded the inner").count();
            let before = reloads();
            self.servers.replace_in_file(id, &old, new.trim());
            eventually(|| if reloads() > before { Ok(()) } else { Err(format!("n{id} does not reload its file")) });
        }
        self.servers.replace_in_settings(&old, new.trim());
        let (_, value) = new.split_once('=')?;
        let key = serde_json::from_str::<serde_json::Value>(value).expect("JSON")["accessKey"].take();
        self.run(&format!("user update {key} --overlap 0s"));
        Some(())
    }
}
