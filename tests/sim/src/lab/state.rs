//! Serializes the state of the Lab, the interactive simulated cluster, as JSON.

use std::fmt::Write as _;

use skylark_core::wire::json;

use super::{Cluster, Sample};
use crate::edge::EdgeNode;
use crate::node::{BrokerStatus, Machine, Node, Role, broker_name};

impl Cluster {
    /// Returns the nodes, active faults and message counts, plus the traffic, events, samples and log lines since the
    /// last call.
    pub(super) fn state(&mut self) -> String {
        let samples = std::mem::take(&mut self.samples);
        if self.world.has_edges() {
            self.count_arrivals();
        }
        let world = &self.world;
        let trace = world.trace.take();
        let mut out = Vec::new();
        json::object(&mut out, |o| {
            o.int("time", (world.time / 1000) as i64);
            // Skip the last node, the auditor, which exists only to read all topics for the final check.
            o.list("nodes", world.nodes.iter().enumerate().take(world.nodes.len() - 1), |out, (id, node)| {
                json::object(out, |o| self.write_node(o, id, node));
            });
            let stats = &world.stats;
            let lost = world.oracle.losses;
            for (name, number) in [
                ("sent", stats.sent),
                ("acked", stats.acked),
                ("failed", stats.failed),
                ("delivered", stats.delivered),
                ("lost", lost),
                ("aside", stats.dead_lettered),
            ] {
                o.int(name, number as i64);
            }
            if world.has_edges() {
                o.object("bridge", |o| self.write_bridge(o));
            }
            o.list("done", world.oracle.consumed_counts(), |out, count| out.extend(count.to_string().as_bytes()));
            o.list("links", world.connected_pairs(), |out, (a, b)| out.extend(format!("[{a},{b}]").as_bytes()));
            o.list("broken", world.link_faults.list(), |out, ((a, b), fault)| {
                out.extend(format!("[{a},{b},\"{fault}\"]").as_bytes());
            });
            o.list("moves", trace.traffic, |out, ((from, to, kind), (count, last))| {
                out.extend(format!("[{from},{to},\"{kind}\",{count},{}]", last / 1000).as_bytes());
            });
            o.list("events", trace.events, |out, (time, kind, node, number)| {
                out.extend(format!("[{},\"{kind}\",{node},{number}]", time / 1000).as_bytes());
            });
            o.list("samples", samples, |out, Sample { time_ms, acked, failed, lost }| {
                out.extend(format!("[{time_ms},{acked},{failed},{lost}]").as_bytes());
            });
            o.str("version", env!("CARGO_PKG_VERSION"));
            o.str("hash", &format!("{:016x}", world.hash()));
            if let Some(violation) = &world.violation {
                let mut text = String::new();
                let _ = write!(text, "{} at {} ms: {}", violation.id, violation.at, violation.description);
                o.str("violation", &text);
            }
            o.strings("said", trace.lines);
        });
        String::from_utf8(out).unwrap_or_default()
    }

    fn write_node(&self, o: &mut json::Object<'_>, id: usize, node: &Node) {
        let world = &self.world;
        let namesrv = id < world.plan.cluster.namesrvs as usize;
        let (kind, of) = match node.role {
            Role::Server if namesrv => ("namesrv", None),
            Role::Slave { of } | Role::Member { of, .. } => ("broker", Some(of)),
            Role::Edge { part: EdgeNode::NameServer, .. } => ("namesrv", None),
            Role::Server | Role::Edge { part: EdgeNode::Broker, .. } => ("broker", Some(id)),
            Role::Edge { part: EdgeNode::Bridge, .. } => ("bridge", None),
            Role::Producer => ("producer", None),
            Role::Consumer { .. } | Role::PopConsumer { .. } | Role::LightClient | Role::Auditor => ("consumer", None),
        };
        o.int("node", id as i64);
        o.str("kind", kind);
        if let Some(of) = of {
            o.str("name", &if world.is_edge_broker(id) { "broker-a".into() } else { broker_name(of) });
        }
        if world.has_edges() {
            o.str("site", if world.site_of(id) == 0 { "center" } else { "edge" });
        }
        o.bool("runs", node.machine.is_some());
        for (name, is_set) in [
            ("paused", node.paused_until > world.time),
            ("slow", node.disk_slowdown > 1),
            ("full", node.disk.capacity() < u64::MAX),
        ] {
            if is_set {
                o.bool(name, true);
            }
        }
        if let Some(offset_ms) = self.clock_offsets.get(&id).filter(|offset_ms| **offset_ms != 0) {
            o.int("clock", *offset_ms);
        }
        if let Some(status) = node.broker_status() {
            write_broker_status(o, &status);
        } else if let Some(status) = &node.final_status {
            o.object("final", |o| write_broker_status(o, status));
        }
        match &node.machine {
            Some(Machine::NameServer(namesrv)) => o.int("brokers", namesrv.broker_count() as i64),
            Some(Machine::Client(client)) => {
                o.int("count", node.messages as i64);
                let queues = node.consumers.iter().flat_map(|(consumer, _)| client.assigned(*consumer));
                o.strings("queues", queues.map(ToString::to_string));
            }
            _ => {}
        }
    }
}

fn write_broker_status(o: &mut json::Object<'_>, BrokerStatus { log, raft }: &BrokerStatus) {
    o.str("role", log.role);
    o.int("end", log.end.0 as i64);
    o.int("flushed", log.flushed.0 as i64);
    o.int("visible", log.visible.0 as i64);
    let Some(raft) = raft else { return };
    o.object("raft", |o| {
        o.str("role", raft.role);
        for (name, number) in [
            ("term", raft.term),
            ("elapsed", raft.election_elapsed_ms),
            ("timeout", raft.election_timeout_ms),
            ("last", raft.last_index),
            ("commit", raft.commit_index),
        ] {
            o.int(name, number as i64);
        }
        o.list("terms", &raft.term_starts, |out, (index, term)| out.extend(format!("[{index},{term}]").as_bytes()));
    });
}
