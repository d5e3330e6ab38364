//! Tests what a center knows about its edges.

use std::sync::Arc;

use skylark_bridge::BridgeConfig;
use skylark_broker::Broker;
use skylark_broker::testing::TestBroker;
use skylark_core::auth::{Principal, Subject};
use skylark_core::config::{BrokerConfig, Role};
use skylark_core::ids::ConnId;
use skylark_core::machine::Machine;
use skylark_core::wire::body::bridge::{BridgeState, BridgeStatus, BridgedTopic};
use skylark_core::wire::body::edge::EdgeHealth::{Behind, Failing, Healthy, Offline, Unknown};
use skylark_core::wire::body::edge::{Edge, EdgeHealth, EdgeList, EdgeReport, MAX_REPORT_BYTES};
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{Admin, Body, BridgeRequest, Request};
use skylark_store::memory::MemoryStore;
use skylark_store::recovery::RecoveredStore;
use skylark_store::{SavedTables, Table};
use skylark_test_cluster::{Node, address};

use crate::apache::Apache;
use crate::harness::{Harness, Site, config};

const LIST: Request<'_> = Request::Bridge(BridgeRequest::ListEdges { name: None, known_version: None });

fn forget(name: &str) -> Request<'_> {
    Request::Bridge(BridgeRequest::ForgetEdge { name, user: None, subject: None })
}

impl Harness {
    /// Returns no edges unless the broker is a master.
    fn edges(&mut self, broker: usize) -> Vec<Edge> {
        let Some(Reply::Body(body)) = self.world.request(broker, LIST) else { return Vec::new() };
        EdgeList::decode(&body).expect("a list").edges
    }

    fn health_after(&mut self, ms: u64, broker: usize) -> Vec<EdgeHealth> {
        self.run(ms);
        self.edges(broker).iter().map(|edge| edge.health).collect()
    }

    fn edge_events(&mut self, broker: usize) -> String {
        let history = self.world.request(broker, Request::Admin(Admin::History { since: None }));
        let Some(Reply::Body(body)) = history else { panic!("{history:?}") };
        let text = String::from_utf8_lossy(&body);
        text.split('"').filter_map(|word| word.strip_prefix("edge")).collect::<Vec<_>>().join(" ")
    }

    /// Restarts a broker that has no messages as a master.
    fn restart_as_master(&mut self, id: usize) {
        let old = self.world.as_broker(id);
        let mut saved = SavedTables::default();
        for table in [Table::Topics, Table::Edges] {
            saved.read(table, old.store_mut().table(table).expect("a saved table")).expect("a valid table");
        }
        let config = BrokerConfig { role: Role::AsyncMaster, id: 0, ..old.config().clone() };
        self.world.kill(id);
        let store = MemoryStore::new(1 << 30);
        let recovered = RecoveredStore::empty(1 << 30, false);
        let broker = Broker::new(config, store, recovered, saved, 1, self.world.now);
        self.world.nodes[id] = Some(Node::Broker(Box::new(broker)));
    }
}

#[test]
fn lag_is_not_0_while_a_large_inbound_message_is_on_its_way() {
    let mut h = Harness::new();
    let edge = h.site(|_| {});
    let center = h.site(|_| {});
    h.set_topic(center.broker, "T", 1, 6);
    h.start(config("shop", (edge, center), "U", "T"));
    h.run(10_000);
    h.link.bits_per_second = Some(256_000);
    // The second message finds the lane on its bulk connection.
    for number in 0..2 {
        h.produce_sized(center.broker, ("T", 0), number..number + 1, 1 << 20);
        h.run(12_000);
        assert_ne!(h.edges(center.broker)[0].report.lag, Some(0), "message {number}");
        h.sync(60_000);
        h.run(7_000);
        assert_eq!(h.edges(center.broker)[0].report.lag, Some(0), "message {number}");
    }
}

#[test]
fn health_follows_a_backlog_a_refusal_a_silent_link_and_a_kill() {
    let mut h = Harness::new();
    let edge = h.site(|_| {});
    let center = h.site(|config| config.edge_behind_ms = 20_000);
    h.start(config("shop", (edge, center), "T", ""));
    assert_eq!(h.health_after(3_000, center.broker), [Healthy]);
    h.cut();
    assert_eq!(h.health_after(10_000, center.broker), [Healthy]);
    h.link.bits_per_second = Some(80_000);
    h.produce_sized(edge.broker, ("T", 0), 0..600, 1_000);
    assert_eq!(h.health_after(45_000, center.broker), [Behind]);
    assert!(h.edges(center.broker)[0].report.lag > Some(0));
    h.sync(60_000);
    assert_eq!(h.health_after(9_000, center.broker), [Healthy]);
    h.link.is_silent = true;
    assert_eq!(h.health_after(122_000, center.broker), [Offline]);
    h.link.is_silent = false;
    assert_eq!(h.health_after(100_000, center.broker), [Healthy]);
    h.set_topic(center.broker, "T", 1, 4);
    h.produce(edge.broker, 600..601);
    assert_eq!(h.health_after(10_000, center.broker), [Failing]);
    h.kill(0);
    assert_eq!(h.health_after(7_000, center.broker), [Offline]);
    let EdgeReport { state, lag, copied, error, .. } = h.edges(center.broker).remove(0).report;
    assert_eq!((state, lag, copied, error.is_some()), (BridgeState::Paused, Some(1), 600, true));
    assert_eq!(h.world.request(center.broker, forget("shop")), Some(Reply::Done));
    assert_eq!(h.edge_events(center.broker), "Healthy Behind Healthy Offline Healthy Failing Offline Forgotten");
}

#[test]
fn a_restart_or_promotion_keeps_the_reports_and_raises_no_false_alarm() {
    for is_promotion in [false, true] {
        let mut h = Harness::new();
        let edge = h.site(|_| {});
        let center = h.site(|config| config.name = "m".into());
        let slave = h.world.broker(&[center.namesrv], |it| {
            it.name = "m".into();
            it.role = Role::Slave;
            it.id = 1;
        });
        for name in ["a", "b", "c"] {
            h.start(config(name, (edge, center), "T", ""));
        }
        h.run(3_000);
        h.kill(0);
        h.run(70_000);
        let before = h.edges(center.broker).remove(0);
        let (master, other) = if is_promotion { (slave, center.broker) } else { (center.broker, slave) };
        h.world.kill(other);
        h.restart_as_master(master);
        h.kill(1);
        assert_eq!(h.health_after(15_000, master), [Offline, Unknown, Healthy]);
        assert_eq!(h.health_after(107_000, master), [Offline, Offline, Healthy]);
        assert_eq!((h.edges(master).remove(0), h.edge_events(master)), (before, "Offline".into()));
    }
}

#[test]
fn a_new_leader_has_the_reports_and_idle_edges_find_it() {
    for is_killed in [true, false] {
        let mut h = Harness::new();
        let edge = h.site(|_| {});
        let namesrv = h.world.namesrv();
        let mut members = Vec::from([0, 1, 2].map(|n| {
            h.world.broker(&[namesrv], |config| {
                config.name = "g".into();
                config.raft.group = "g".into();
                config.raft.enabled = true;
                config.raft.id = n + 1;
                config.raft.members = (1..4).map(|n| (n as u64, address(namesrv + n).to_string())).collect();
            })
        }));
        let mut take_leader = |h: &mut Harness| {
            h.run(8_000);
            let leader = members.iter().position(|id| h.world.as_broker(*id).status().role == "LEADER");
            (members.remove(leader.expect("a leader")), members.clone())
        };
        let (old, followers) = take_leader(&mut h);
        h.set_topic(old, "T", 1, 6);
        for (name, topic) in [("a", "T"), ("b", "T"), ("c", "T"), ("d", "unused")] {
            h.start(config(name, (edge, Site { namesrv, broker: old }), topic, ""));
        }
        h.run(5_000);
        h.kill(0);
        h.kill(1);
        h.run(8_000);
        assert_eq!(h.world.request(old, forget("a")), Some(Reply::Done));
        let before = h.edges(old).remove(0);
        if is_killed {
            h.world.kill(old);
        } else {
            h.world.isolate(old, &followers);
        }
        let (new, _) = take_leader(&mut h);
        assert_eq!(h.health_after(60_000, new), [Offline, Healthy, Healthy]);
        assert_eq!((h.edges(new).remove(0), h.edge_events(new)), (before, String::new()));
    }
}

#[test]
fn an_edge_without_lanes_reports_to_any_master_until_it_uses_another() {
    let (mut h, edge, center) = Harness::with_sites();
    let second = h.world.broker(&[center.namesrv], |_| {});
    h.start(config("shop", (edge, center), "", "prices"));
    h.run(10_000);
    assert_eq!((h.edges(center.broker).len(), h.edges(second).len()), (1, 0));
    h.set_topic(second, "prices", 1, 6);
    assert_eq!(h.health_after(200_000, second), [Healthy]);
    assert_eq!((h.edges(center.broker).len(), h.remote_connections()), (0, 1));
    h.world.request(second, forget("shop"));
    assert_eq!(h.health_after(50_000, second), [Healthy]);
}

#[test]
fn an_idle_edge_is_saved_every_ten_minutes_and_a_draining_one_never() {
    let (mut h, edge, center) = Harness::with_sites();
    h.start(config("shop", (edge, center), "T", ""));
    h.start(BridgeConfig { drain: true, ..config("once", (edge, center), "T", "") });
    let mut files = Vec::new();
    for _ in 0..15 {
        assert_eq!(h.health_after(60_000, center.broker), [Healthy]);
        files.extend(h.world.as_broker(center.broker).store_mut().table(Table::Edges).map(<[u8]>::to_vec));
    }
    files.dedup();
    assert_eq!(files.len(), 2);
}

#[test]
fn a_center_that_knows_no_reports_gets_only_one() {
    let (mut h, edge, center) = Harness::with_sites();
    h.apache.insert(center.broker, Apache::default());
    h.start(config("shop", (edge, center), "unused:T", ""));
    h.run(200_000);
    assert_eq!((h.link.traffic[&center.broker].1, h.remote_connections(), h.status(0).error), (2, 0, None));
}

fn report(broker: &mut TestBroker, conn: u64, body: &[u8]) -> Code {
    let request = Request::Bridge(BridgeRequest::ReportEdge { report: Body(body) });
    broker.request_on(ConnId(conn), request).expect("a response").code()
}

fn report_of(name: &str, topics: Vec<BridgedTopic>) -> EdgeReport {
    EdgeReport::new(BridgeStatus { name: name.into(), remote: String::new(), topics })
}

#[test]
fn an_owner_can_neither_replace_nor_crowd_out_the_edges_of_others() {
    let mut config = BrokerConfig { max_edges: 4, max_subject_edges: 1, ..BrokerConfig::default() };
    config.auth.tokens.role = "shops".into();
    let mut broker = TestBroker::new(config);
    let subject = |id: &str| Principal::Token(Arc::new(Subject { id: id.into(), ..Subject::default() }));
    let attempts = [
        (subject("ann"), "a", true),
        (subject("ann"), "b", false),
        (subject("bob"), "a", true),
        (subject("eve"), "a", false),
        (Principal::User("ann".into()), "a", true),
        (Principal::Operator, "a", true),
        (Principal::Operator, "b", false),
        (subject("ann"), "a", true),
    ];
    for (conn, (owner, name, is_accepted)) in (2..).zip(attempts) {
        broker.broker.handle_authenticated(ConnId(conn), &owner);
        let code = report(&mut broker, conn, &report_of(name, Vec::new()).encode());
        assert_eq!(code, if is_accepted { Code::SUCCESS } else { Code::LMQ_QUOTA_EXCEEDED }, "{owner:?} {name}");
    }
    // Connection 2 has been replaced, and connection 3 has no edge.
    for conn in [2, 3].map(ConnId) {
        broker.request_on(conn, Request::Bridge(BridgeRequest::UnregisterEdge));
        broker.broker.handle_closed(broker.now, conn);
    }
    broker.advance(10_000);
    let Some(Reply::Body(list)) = broker.request(LIST) else { panic!("no list") };
    assert!(EdgeList::decode(&list).expect("a list").edges.iter().map(|edge| edge.health).eq([Healthy; 4]));
}

#[test]
fn reports_are_bounded_and_validated() {
    let mut broker = TestBroker::new(BrokerConfig::default());
    let expanding = format!(r#"{{"name":"a","version":"1","topics":[{}{{}}]}}"#, "{},".repeat(200));
    let bad_name = r#"{"name":"a\"b","version":"1"}"#;
    let bad_version = r#"{"name":"a","version":"\u001b"}"#;
    for body in ["", "{", bad_name, bad_version, &expanding, &" ".repeat(MAX_REPORT_BYTES + 1)] {
        assert_eq!(report(&mut broker, 1, body.as_bytes()), Code::INVALID_PARAMETER, "{body}");
    }
    let mut topics = vec![BridgedTopic { lost: 1, ..BridgedTopic::default() }; 256];
    topics[255].state = BridgeState::Paused;
    topics[255].error = Some("é\u{1}".repeat(900));
    let largest = report_of("a", topics);
    assert_eq!((largest.topics[0].state, largest.lost, largest.topic_count), (BridgeState::Paused, 256, 256));
    assert_eq!(report(&mut broker, 1, &largest.encode()), Code::SUCCESS);
    assert_eq!(report(&mut broker, 1, &report_of("b", Vec::new()).encode()), Code::INVALID_PARAMETER);
}
