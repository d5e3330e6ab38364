//! The end of a run with edges: waits until the bridges have copied everything, and checks the result.

use std::collections::BTreeSet;

use skylark_core::wire::body::bridge::{BridgeState, BridgedTopic};
use skylark_core::wire::names::RESEND_LOG;
use skylark_core::wire::request::{Request, SendMessage};

use super::center::{Goal, Phase};
use super::oracle::Comparison;
use super::topology::{self, EdgeNode, edge_node};
use super::workload::{Publication, Style};
use crate::oracle::CheckResult;
use crate::world::World;

/// Time within which the bridges must catch up after the last fault, in seconds (BRG-8). It allows for an idle bridge
/// that has to notice a silent connection or a new queue.
const CATCH_UP_SECONDS: u64 = 900;
/// The slowest link that a bridge supports, in bytes per second. An upload times out only when it is slower.
const MIN_UPLOAD_RATE: u64 = 4_000;
/// The attempt of a probe before which the operator dismisses the dead letters that may have filled an edge's log.
const DISMISSAL_ATTEMPT: u64 = 20;
/// The longest delay of a delayed message, in seconds, plus time for its broker to start.
const DELAY_SECONDS: u64 = 8;
/// The number of extra downloads of each record that are allowed if bridges resume by key and keys repeat. Each query
/// then also returns the other messages that have its key.
const KEY_QUERY_DOWNLOADS: u64 = 16;

impl World {
    /// Checks the guarantees of the bridges after all faults are healed.
    pub fn verify_edges(&mut self) {
        self.edges.cuts.clear();
        self.run_until(self.time + DELAY_SECONDS * 1_000_000);
        let result = self.verify_twice();
        self.record_check(result);
    }

    /// The backlog must leave without a new send. Further messages then show that each lane stands at the right offset.
    fn verify_twice(&mut self) -> CheckResult {
        let healed_at = self.time;
        self.await_catch_up()?;
        self.coverage.add("seconds to catch up", (self.time - healed_at) / 1_000_000);
        self.probe_sources()?;
        let comparison = self.await_catch_up()?;
        self.coverage.merge(&comparison.coverage);
        self.check_acked_were_stored()?;
        self.check_drop_counts(&comparison)
    }

    /// Runs the simulation until every bridge has copied everything and reports so.
    fn await_catch_up(&mut self) -> CheckResult<Comparison> {
        let start = self.time;
        let deadline =
            start + (self.transfer_seconds() + CATCH_UP_SECONDS.max(self.upload_timeout_seconds())) * 1_000_000;
        loop {
            self.run_until(self.time + 1_000_000 + (self.time - start) / 4);
            if self.violation.is_some() {
                return Ok(Comparison::default());
            }
            self.retire_former_homes();
            self.raise_lane_limits();
            self.follow_logs();
            let mut comparison = self.compare_histories()?;
            let missing = comparison.missing.take().map(|description| ("BRG-1", description));
            let Some((id, description)) = missing.or_else(|| Some(("BRG-8", self.unsettled()?))) else {
                return Ok(comparison);
            };
            if self.time > deadline {
                return Err((id, format!("{} s after the last fault, {description}", (self.time - start) / 1_000_000)));
            }
        }
    }

    /// Follows a bridge's advice if a lite topic waits for a former name. A NameServer moves a parent topic's home to the
    /// new name only if the store knows that it is the home, which an early backup does not.
    fn retire_former_homes(&mut self) {
        let bridges = self.active_edges().map(|edge| edge_node(&self.plan.cluster, edge, EdgeNode::Bridge));
        let mut topics = bridges.filter_map(|node| self.bridge_status(node)).flat_map(|status| status.topics);
        let is_waiting =
            topics.any(|it| it.source.contains('/') && it.error.is_some_and(|it| it.contains("skylark retire")));
        drop(topics);
        // A shrink waits until the topics have its own stamps, which a newer stamp would prevent.
        let is_shrinking =
            self.edges.change.is_some_and(|it| matches!(it.goal, Goal::Shrink { .. }) && it.phase != Phase::Done);
        if is_waiting && !is_shrinking {
            self.retire_former_names();
        }
    }

    /// Follows a bridge's advice, once, if a change of the center has added more lanes than the edge's small cap allows.
    fn raise_lane_limits(&mut self) {
        for edge in self.active_edges().collect::<Vec<_>>() {
            let [bridge, broker] =
                [EdgeNode::Bridge, EdgeNode::Broker].map(|it| edge_node(&self.plan.cluster, edge, it));
            let mut errors = self.bridge_status(bridge).into_iter().flat_map(|it| it.topics).filter_map(|it| it.error);
            let has_new_names = self.edges.change.is_some() || !self.edges.renames.is_empty();
            if has_new_names
                && errors.any(|error| error.contains("durable lanes; raise maxLogBytes"))
                && self.edges.doubled_caps.insert(broker)
            {
                self.kill(broker, false, 0);
            }
        }
    }

    /// Returns the time in which a bridge gives up on the upload of the largest record and reconnects, in seconds.
    fn upload_timeout_seconds(&self) -> u64 {
        let records = self.edges.histories.values().flat_map(|history| &history.records);
        records.map(|record| (record.body_len + record.properties_len) as u64).max().unwrap_or(0) / MIN_UPLOAD_RATE + 90
    }

    /// Returns the time that an uplink needs for everything that the brokers have stored, in seconds.
    fn transfer_seconds(&mut self) -> u64 {
        self.follow_logs();
        let records = self.edges.histories.values().flat_map(|history| &history.records);
        let bytes: usize = records.map(|record| record.body_len + record.properties_len + 500).sum();
        let cluster = &self.plan.cluster;
        let transfers = 2 + if cluster.no_lanes == 1 && cluster.keys > 0 { KEY_QUERY_DOWNLOADS } else { 0 };
        (transfers * bytes as u64).checked_div(cluster.uplink << 10).unwrap_or(0)
    }

    /// Describes an unfinished change of the center, a broker that has no master, or a bridge that reports a backlog or an error.
    fn unsettled(&self) -> Option<String> {
        if let Some(change) = self.edges.change.filter(|change| change.phase != Phase::Done) {
            return Some(format!("the operator cannot finish {change:?}"));
        }
        if let Some(broker) = self.all_brokers().into_iter().find(|broker| self.master_node(*broker).is_none()) {
            return Some(format!("broker {broker} has no master"));
        }
        self.active_edges().find_map(|edge| {
            let node = edge_node(&self.plan.cluster, edge, EdgeNode::Bridge);
            let Some(status) = self.bridge_status(node) else { return Some(format!("bridge {node} is not running")) };
            let is_settled = |topic: &BridgedTopic| match topic.state {
                BridgeState::Synced => topic.lag.is_none_or(|lag| lag == 0),
                // A bridge waits for a source topic that no message has created yet.
                BridgeState::Paused => topic.error.as_ref().is_some_and(|error| error.contains("not exist")),
                _ => false,
            };
            let topic = status.topics.iter().find(|topic| !is_settled(topic))?;
            Some(format!("bridge {node} has copied everything but reports {topic:?}"))
        })
    }

    /// Returns the edges whose bridges must work.
    fn active_edges(&self) -> impl Iterator<Item = usize> {
        let cluster = &self.plan.cluster;
        (0..cluster.edges as usize).filter(|edge| cluster.clones == 0 && !self.edges.removed.contains(edge))
    }

    /// Sends one message to each source topic on each broker, and repeats each send until it is acknowledged.
    fn probe_sources(&mut self) -> CheckResult {
        let hops = self.active_edges().flat_map(|edge| topology::hops(&self.plan.cluster, edge));
        let mut pending: Vec<(usize, String)> = hops
            .flat_map(|hop| self.brokers_at(hop.from.0).into_iter().map(move |broker| (broker, hop.from.1.clone())))
            .collect();
        pending.retain(|(broker, _)| !self.nodes[*broker].is_retired);
        for attempt in 1..=40 {
            let first = self.next_message;
            for (broker, topic) in &pending {
                if attempt == DISMISSAL_ATTEMPT {
                    self.dismiss_dead_letters(*broker);
                }
                self.publish_to(*broker, topic, 1, Publication { stream: 0, style: Style::Plain, size: 16 });
            }
            self.run_until(self.time + attempt * 500_000);
            let mut numbers = first..;
            pending.retain(|_| numbers.next().is_some_and(|number| !self.edges.acked.contains(&number)));
            if pending.is_empty() || self.violation.is_some() {
                return Ok(());
            }
        }
        Err(("BRG-8", format!("the backlog is gone, but these brokers and topics accept no send: {pending:?}")))
    }

    /// Follows the advice in a refusal, as `skylark dlq dismiss --all` does.
    fn dismiss_dead_letters(&mut self, broker: usize) {
        let Some(node) = self.master_node(broker) else { return };
        let records = self.edges.histories.values().flat_map(|history| &history.records);
        let groups: BTreeSet<_> = records.filter_map(|record| record.topic.strip_prefix("%DLQ%")).collect();
        let entries: Vec<_> = groups.iter().map(|group| format!(r#"["{group}",0,[[0,{}]]]"#, i32::MAX)).collect();
        for entry in entries {
            let send = SendMessage {
                group: "TOOLS_CONSUMER",
                topic: RESEND_LOG,
                default_topic: "TBW102",
                default_topic_queues: 1,
                queue_id: 0,
                sys_flag: 0,
                born_at: self.nodes[node].wall(self.time),
                flag: 0,
                properties: "",
                reconsume_times: 0,
                max_reconsume_times: None,
                batch: false,
                attempt: None,
                after: None,
                is_any_queue: false,
                body: entry.as_bytes(),
            };
            self.operate(node, 0, Request::Send(send));
        }
    }
}
