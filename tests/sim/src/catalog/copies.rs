//! Compares the servers' copies and tables once per second, and checks their values whenever they have converged.

use skylark_core::catalog::Catalog;
use skylark_core::config::BrokerConfig;
use skylark_core::wire::body::catalog::{CatalogFile, Kind, Row, Stamp, Text};
use skylark_core::wire::request::Request;
use skylark_store::Table;

use super::history::Scope;
use super::{ITEMS, READ_WRITE, SHARED_ITEMS, number_in};
use crate::disk::SimFs;
use crate::node::{self, Machine, Role, STORE, broker_name};
use crate::oracle::CheckResult;
use crate::workload::topic_name;
use crate::world::{Event, World};

impl World {
    pub fn compare_catalogs(&mut self) {
        self.push(self.time + 1_000_000, Event::CompareCatalogs);
        self.record_check(self.check_lockouts());
        let stamp = self.agreed_stamp(false).ok();
        if stamp.is_none() || stamp != self.catalog.agreed {
            self.catalog.agreed = stamp;
            self.catalog.is_checked = false;
        } else if !self.catalog.is_checked && self.are_copies_saved() {
            self.catalog.is_checked = true;
            let result = self.on_converged();
            self.record_check(result);
        }
    }

    /// Describes why the run cannot end yet (CAT-1).
    pub fn catalog_difference(&self) -> Option<String> {
        if !self.has_catalog_changes() {
            return None;
        }
        let is_done = self.catalog.is_ready && self.catalog.is_checked;
        self.agreed_stamp(true).err().or_else(|| (!is_done).then(|| "the catalog is still changing or unsaved".into()))
    }

    /// Returns the node and the logical broker of every master and replica.
    fn broker_nodes(&self) -> impl Iterator<Item = (usize, usize)> {
        let cluster = &self.plan.cluster;
        self.brokers()
            .flat_map(move |of| (0..=cluster.extra_replicas()).map(move |id| (node::member(cluster, of, id), of)))
    }

    /// Returns the stamp of all copies, or else a difference. A slave gets its topics and groups from its master, so they
    /// only have to match at the end.
    fn agreed_stamp(&self, is_final: bool) -> Result<Stamp, String> {
        let masters: Option<Vec<_>> = self.brokers().map(|broker| self.master(broker)).collect();
        let catalog = masters.ok_or("a broker has no master")?[0].1.catalog();
        let stamp = catalog.stamp(true);
        for (node, of) in self.broker_nodes() {
            let broker = self.running_broker(node).ok_or("a broker is down")?;
            let status = broker.catalog_status();
            if status.stamp != stamp || status.pending > 0 || status.error.is_some() {
                return Err(format!("node {node} has {status:?}, and the first master has {stamp:?}"));
            }
            let may_lag = !is_final && matches!(self.nodes[node].role, Role::Slave { .. });
            for (kind, name) in ITEMS.into_iter().filter(|(kind, _)| !may_lag || *kind < Kind::Group) {
                let row = catalog.get(kind, name);
                let own = broker.local_value(kind, name);
                if broker.catalog().get(kind, name) != row
                    || own.as_ref() != row.and_then(|row| row.value(&broker_name(of)))
                {
                    return Err(format!("{name} is {:?} on node {node}, unlike {row:?}", number_in(own.as_ref())));
                }
            }
        }
        for (node, state) in self.nodes.iter().enumerate().take(self.brokers().start) {
            let Some(Machine::NameServer(namesrv)) = &state.machine else {
                return Err("a NameServer is down".into());
            };
            let own = namesrv.catalog(&BrokerConfig::default().cluster).map(|copy| copy.stamp(true));
            if own.as_ref() != Some(&stamp) {
                return Err(format!("NameServer {node} has {own:?}, and the brokers have {stamp:?}"));
            }
            let differs = |row: &Row| namesrv.access().users().value(&row.name).as_ref() != values(row).next();
            if let Some(row) = catalog.rows(Kind::User).find(|row| differs(row)) {
                return Err(format!("the user on NameServer {node} differs from {row:?}"));
            }
        }
        Ok(stamp)
    }

    fn are_copies_saved(&self) -> bool {
        self.broker_nodes().all(|(node, _)| {
            let mut saved = Catalog::default();
            let file = saved_copy(&self.nodes[node].disk).unwrap_or_default();
            saved.merge_head(&file.head);
            for row in &file.rows {
                saved.merge(row);
            }
            Some(saved.stamp(true)) == self.catalog.agreed
        })
    }

    pub(super) fn has_saved_lockout(&self, node: usize, item: usize) -> bool {
        let file = || saved_copy(&self.nodes[node].disk).unwrap_or_default();
        item >= SHARED_ITEMS && file().rows.iter().any(|row| row.name == ITEMS[item].1 && is_locked_out(row))
    }

    /// Checks that only a broker with an outdated store accepts a user that all servers had locked out (CAT-2).
    fn check_lockouts(&self) -> CheckResult {
        for (node, _) in self.broker_nodes().filter(|(_, of)| !self.catalog.outdated.contains(of)) {
            // A Raft node that lost its disk replays the log.
            let is_serving = self.plan.cluster.members == 0 || self.oracle.is_leader(node);
            let Some(broker) = self.running_broker(node).filter(|_| is_serving) else { continue };
            for (kind, name) in self.catalog.locked_out.iter().map(|item| ITEMS[*item]) {
                if broker.local_value(kind, name).as_ref().is_some_and(is_enabled) {
                    return Err(("CAT-2", format!("user {name} has returned on node {node}")));
                }
            }
        }
        Ok(())
    }

    fn on_converged(&mut self) -> CheckResult {
        let Some(catalog) = self.master(self.brokers().start).map(|(_, it)| it.catalog().clone()) else {
            return Ok(());
        };
        self.log(|| format!("the copies have converged on {:?}", self.catalog.agreed));
        if !self.catalog.is_ready {
            self.create_keyed_topic(&catalog);
        }
        let brokers = self.brokers();
        let is_raft = self.plan.cluster.members > 0;
        for (item, (history, (kind, name))) in self.catalog.histories.iter_mut().zip(ITEMS).enumerate() {
            for change in history.changes.iter().filter(|change| change.acked_at.is_some()) {
                self.catalog.locked_out.extend((item >= SHARED_ITEMS && change.is_removal).then_some(item));
                self.coverage.hit_if(change.scope == Scope::Broker, "change on one broker verified");
                self.coverage.hit_if(change.scope == Scope::Cluster, "cluster-wide change verified");
                self.coverage
                    .hit_if(change.scope == Scope::Lockout && kind == Kind::User, "lockout without the owner verified");
            }
            let row = catalog.get(kind, name);
            if self.catalog.locked_out.contains(&item) && row.is_some_and(|row| !is_locked_out(row)) {
                return Err(("CAT-2", format!("user {name} was locked out, but the copies have converged on {row:?}")));
            }
            for broker in brokers.clone().filter(|_| item < SHARED_ITEMS) {
                let value = number_in(row.and_then(|row| row.value(&broker_name(broker))));
                let allowed = history.allowed_values(broker);
                if !allowed.contains(&value) {
                    return Err(("CAT-5", format!("{name} is {value:?} on broker {broker}, not one of {allowed:?}")));
                }
                history.converged.insert(broker, value);
            }
            // A setting in a Raft entry is invisible until the entry is committed.
            history.changes.retain(|change| is_raft && kind == Kind::Setting && change.acked_at.is_none());
            history.restored.clear();
        }
        self.coverage.hit_if(!self.catalog.outdated.is_empty(), "catalog converged after a store was lost");
        self.coverage.hit_if(is_raft && catalog.head().epoch > 1, "catalog moved between Raft groups");
        self.catalog.outdated.clear();
        self.catalog.converged = catalog;
        Ok(())
    }

    /// Creates the workload's topic on all brokers before the first send, because adding a broker to it would move keys.
    fn create_keyed_topic(&mut self, catalog: &Catalog) {
        let config = node::topic_config(topic_name(0), self.plan.cluster.queues as i32, READ_WRITE);
        let hosts = catalog.get(Kind::Topic, &config.name).map_or(0, |row| row.hosts().count());
        self.catalog.is_ready = hosts == self.brokers().len();
        for broker in self.brokers() {
            if let Some((node, _)) = self.master(broker).filter(|_| !self.catalog.is_ready) {
                self.operate(node, 0, Request::UpdateTopic { config: config.clone() });
            }
        }
    }
}

pub(super) fn saved_copy(disk: &SimFs) -> Option<CatalogFile> {
    CatalogFile::decode(&disk.content(&format!("{STORE}/{}", Table::Catalog.name()))?).ok()
}

fn values(row: &Row) -> impl Iterator<Item = &Text> {
    row.definition.iter().chain(row.hosts().map(|(_, value)| value))
}

fn is_locked_out(row: &Row) -> bool {
    !values(row).any(is_enabled)
}

fn is_enabled(user: &Text) -> bool {
    !user.0.contains(r#""disable""#)
}
