//! Executes the operator's steps. Its requests reach a broker at once, and are not retried.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use skylark_core::ids::{Call, ConnAddrs};
use skylark_core::topic_attributes::TopicPolicy;
use skylark_core::wire::request::{Admin, Body, Group, Request};
use skylark_core::wire::types::TopicConfig;
use skylark_file_store::fs;

use super::{OPERATOR, World};
use crate::catalog::Action;
use crate::disk::SimFs;
use crate::light::CONSUMED;
use crate::node::{self, Machine};
use crate::oracle::QueuePosition;
use crate::plan::{Step, StepKind};
use crate::workload::{group_name, topic_name};

impl World {
    pub(super) fn apply_operation(&mut self, &Step { kind, a, b, c, .. }: &Step) {
        let broker = a as usize;
        let cluster = &self.plan.cluster;
        let replicas = match broker {
            _ if self.brokers().contains(&broker) => cluster.extra_replicas(),
            _ if broker < self.nodes.len() && self.is_edge_broker(broker) => 0,
            _ => return,
        };
        let nodes: Vec<usize> = (0..=replicas).map(|id| node::member(cluster, broker, id)).collect();
        let master = nodes.iter().copied().find(|node| self.oracle.is_leader(*node)).unwrap_or(broker);
        let status = self.nodes[master].broker_status().filter(|_| self.nodes[master].paused_until <= self.time);
        match (kind, status) {
            (StepKind::CreateCatalog, _) if self.has_catalog_changes() => self.compare_catalogs(),
            (StepKind::MoveCatalog, _) if self.has_catalog_changes() => self.move_catalog(broker),
            (StepKind::Change, _) if self.has_catalog_changes() => {
                self.change_item(broker, b as usize, Action::ALL[c as usize % Action::ALL.len()]);
            }
            (StepKind::Backup | StepKind::Restore, _) if !self.can_lose_store(broker) => {}
            (StepKind::Backup, Some(_)) if replicas == 0 => {
                let backup = self.nodes[broker].disk.snapshot();
                backup.kill();
                if self.has_catalog_changes() {
                    self.on_catalog_backup(broker, &backup, c == 1);
                }
                backup.make_durable();
                self.nodes[broker].backup = Some(backup);
            }
            (StepKind::Restore, _) if !self.is_leaving(broker) => {
                let Some(backup) = self.nodes[broker].backup.as_ref().map(SimFs::snapshot) else { return };
                self.cover("backup restored");
                self.on_store_lost(broker);
                self.replace_disk(broker, backup, b * 1000);
                self.oracle.on_disk_replaced(broker, &node::offset_table(&self.nodes[broker].disk));
                self.oracle.on_lock_file_lost(broker);
                self.forget_unsaved_retentions(broker);
                self.oracle.on_log_replaced(broker, &node::log_segments(&self.nodes[broker].disk));
            }
            (StepKind::Retire, _) => {
                for node in nodes {
                    let host = &mut self.nodes[node];
                    host.is_retired = true;
                    host.stopping = host.machine.is_some().then_some(self.time);
                    self.with(node, Machine::stop);
                }
            }
            (StepKind::Add, _) => {
                for node in nodes {
                    self.nodes[node].is_retired = false;
                    self.start(node);
                }
            }
            (StepKind::Retention, Some(_)) => {
                self.sharing_brokers(broker).for_each(|broker| self.oracle.on_explicit_expiry(broker));
                let text = format!("fileReservedTime={b}");
                self.operate(master, 0, Request::Admin(Admin::UpdateConfig { properties: Body(text.as_bytes()) }));
                self.operate(master, 0, Request::DeleteExpired);
            }
            (StepKind::Days, _) => {
                self.pass_days(b);
                self.delete_expired(broker);
            }
            (StepKind::SetRetentions, Some(_)) => {
                let retentions = [
                    ("reserve.time", node::FOREVER),
                    ("reserve.bytes", "100000"),
                    ("reserve.time", "72000"),
                    ("reserve.time", "-1"),
                ];
                // With a catalog, a topic has one retention, so all of these steps request the same one.
                let first = self.plan.steps.iter().find(|step| step.kind == kind && cluster.catalog == 1);
                let b = first.map_or(b, |step| step.b);
                let topics = (0..cluster.topics)
                    .map(|topic| (topic_name(topic), retentions[(topic + b) as usize % retentions.len()]));
                for (topic, (name, value)) in topics.chain(CONSUMED.map(|parent| (parent.into(), retentions[0]))) {
                    let Some(Machine::Broker(broker, _)) = &self.nodes[master].machine else { return };
                    let Some(config) = broker.topic_config(&topic) else { continue };
                    let config = TopicConfig { attributes: vec![(name.into(), value.into())], ..config.clone() };
                    for broker in self.sharing_brokers(a as usize).filter(|_| name == "reserve.bytes") {
                        self.oracle.on_size_limit(broker, &topic);
                    }
                    let id = self.oracle.on_retention_request(
                        a as usize,
                        &topic,
                        TopicPolicy::of(&config.attributes).retention(),
                    );
                    self.operate(master, id, Request::UpdateTopic { config });
                }
            }
            (StepKind::SetTopic, Some(_)) => {
                let config = TopicConfig {
                    attributes: Vec::from_iter((c >= 16).then(|| ("message.dedup".into(), "true".into()))),
                    ..node::topic_config(topic_name(b), cluster.queues as i32, c as i32 % 16)
                };
                self.operate(master, 0, Request::UpdateTopic { config });
            }
            (StepKind::DeleteTopic, Some(status)) => {
                let topic = &topic_name(b);
                for node in nodes {
                    let host = &mut self.nodes[node];
                    host.offsets_at_deletion.insert(topic.clone(), node::offset_table(&host.disk));
                }
                self.operate(master, 0, Request::Admin(Admin::DeleteTopic { topic }));
                self.oracle.on_deletion(broker, topic, status.log.end.0);
            }
            (StepKind::DeleteGroup, Some(status)) => {
                let group = &group_name(b as usize);
                for node in nodes {
                    let host = &mut self.nodes[node];
                    host.offsets_at_deletion.insert(group.clone(), node::offset_table(&host.disk));
                }
                if let Some(Machine::Broker(machine, _)) = &self.nodes[master].machine {
                    for topic in 0..cluster.topics {
                        for queue in 0..cluster.queues as i32 {
                            let popped = machine.popped_range(group, &topic_name(topic), queue as u32);
                            for offset in popped.into_iter().flatten() {
                                let at = QueuePosition { broker, topic, queue, offset: offset as u64 };
                                self.oracle.on_pop_deleted(group, at);
                            }
                        }
                    }
                }
                self.operate(master, 0, Request::Group(Group::Delete { group, clean_offset: true }));
                self.oracle.on_deletion(broker, group, status.log.end.0);
            }
            _ => {}
        }
    }

    /// Passes a request to `node`. `id` is the node that the request removes from its Raft group, the number of a
    /// change to the catalog or to a retention, a command's negative request id, or 0.
    pub fn operate(&mut self, node: usize, id: i32, request: Request<'_>) {
        self.with(node, |machine, now| {
            let own = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
            machine.connected(now, OPERATOR, ConnAddrs::new(own, own));
            machine.request(now, Call::new(OPERATOR, id), request);
        });
    }

    /// Returns the brokers whose retention a request to `broker` changes (CAT-8).
    fn sharing_brokers(&self, broker: usize) -> std::ops::Range<usize> {
        let is_shared = self.plan.cluster.catalog == 1 && self.brokers().contains(&broker);
        if is_shared { self.brokers() } else { broker..broker + 1 }
    }

    /// Tells the oracle which retentions a restored backup or a promoted slave never had.
    pub(super) fn forget_unsaved_retentions(&mut self, broker: usize) {
        let saved = node::retentions(&self.nodes[broker].disk);
        self.oracle.forget_retentions(broker, &|topic, retention| saved.get(topic) != Some(&retention));
    }

    /// Tells the ledger that `node` keeps no record below `start`.
    pub(super) fn observe_log_start(&mut self, node: usize, start: u64) {
        let host = &self.nodes[node];
        let mut subscriptions = self.saved_subscriptions(node);
        // A promoted slave is down, and knows only what it has saved.
        let mut deleted = 0..start;
        if host.machine.is_some() {
            let segments = fs::list(&host.disk, &Path::new(node::STORE).join("commitlog")).unwrap_or_default();
            deleted.start = segments.iter().find_map(|segment| segment.name.parse().ok()).unwrap_or(0);
            subscriptions.extend(self.oracle.committing_groups(self.time, node));
        }
        self.oracle.on_log_start(self.logical_broker(node).unwrap_or(node), node, deleted, &subscriptions);
    }

    /// Returns each group and topic for which `node` has saved an offset.
    pub(super) fn saved_subscriptions(&self, node: usize) -> Vec<(String, String)> {
        let host = &self.nodes[node];
        let saved = node::offset_table(&host.disk);
        // Deleting a topic or a group removes its offsets, but the file keeps them until the next save.
        let entries = saved.entries.iter().filter(|entry| {
            [&entry.topic, &entry.group].into_iter().all(|name| host.offsets_at_deletion.get(name) != Some(&saved))
        });
        entries.map(|entry| (entry.group.clone(), entry.topic.clone())).collect()
    }
}
