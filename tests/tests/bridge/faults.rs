//! Copies a topic each way while the link is cut and the edge, the bridge and the center are killed (BRG-1, BRG-2, BRG-3).
//!
//! Each fault follows a burst of messages, and strikes when the link has carried only a part of them. `SKYLARK_SOAK_SEED`
//! repeats the order of the faults, and `SKYLARK_SOAK_MESSAGES` changes the long form's number of messages.

use std::time::{SystemTime, UNIX_EPOCH};

use skylark_tests::{Cluster, Connection, Random, Server, TempDir, soak, wait_for};

use super::link::{CENTER, Link};
use super::load::{Audit, BODY_BYTES, Load, QUEUES};
use super::{skylark, timeout, up};

/// The size of a run.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// The number of messages in each direction.
    pub messages: usize,
    pub cuts: usize,
    pub kills: usize,
}

impl Size {
    /// Returns the soak test's size, or a small one with `kills` kills.
    pub fn new(kills: usize) -> Self {
        let messages = variable("SKYLARK_SOAK_MESSAGES").map_or(100_000, |count| count as usize);
        if soak() { Self { messages, cuts: 50, kills: 20 } } else { Self { messages: 1_200, cuts: 2, kills } }
    }
}

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name} must be a number")))
}

pub trait Center {
    fn namesrv(&self) -> String;
    /// Returns the address of the broker that accepts writes.
    fn master(&self) -> String;
    /// Kills that broker with SIGKILL, and starts it again.
    fn kill_and_restart(&mut self);
}

impl Center for Cluster {
    fn namesrv(&self) -> String {
        self.namesrv.namesrv.clone()
    }

    fn master(&self) -> String {
        self.node(self.leader()).broker.clone()
    }

    fn kill_and_restart(&mut self) {
        let leader = self.leader();
        self.kill(leader);
        self.start(leader);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Cut,
    KillEdge,
    KillBridge,
    KillCenter,
}

/// An edge: `skylark up` with its bridge, or a NameServer, a broker and `skylark bridge`.
struct Edge {
    broker: Option<Server>,
    bridge: Option<Server>,
    namesrv: Option<Server>,
    flags: String,
    dir: TempDir,
}

impl Edge {
    fn start(link: &Link, is_standalone: bool) -> Self {
        let dir = TempDir::new();
        let flags =
            format!("--bridge-name edge --bridge-to tcp://{CENTER} --bridge-out up --bridge-in down {}", link.flag());
        let namesrv = is_standalone.then(|| Server::run(&dir, &mut skylark("namesrv --listen 127.0.0.1:0 --json")));
        let mut edge = Self { broker: None, bridge: None, namesrv, flags, dir };
        edge.restart_broker();
        create_topics(&edge.address());
        if is_standalone {
            edge.restart_bridge();
        }
        edge
    }

    fn address(&self) -> String {
        self.broker.as_ref().expect("the broker is running").broker.clone()
    }

    fn restart_broker(&mut self) {
        self.broker.take().into_iter().for_each(Server::kill);
        let store = self.dir.join("store").display().to_string();
        let mut command = match &self.namesrv {
            Some(server) => {
                skylark(&format!("broker --json --listen 127.0.0.1:0 --namesrv {} --dir {store}", server.namesrv))
            }
            None => up(&self.dir, &self.flags),
        };
        self.broker = Some(Server::run(&self.dir, &mut command));
    }

    fn restart_bridge(&mut self) {
        self.bridge.take().into_iter().for_each(Server::kill);
        let namesrv = &self.namesrv.as_ref().expect("a standalone bridge").namesrv;
        self.bridge = Some(Server::run(&self.dir, &mut skylark(&format!("bridge --json -n {namesrv} {}", self.flags))));
    }
}

fn create_topics(broker: &str) {
    for topic in ["up", "down"] {
        wait_for("the topic to be created", timeout(), || {
            let mut conn = Connection::connect(broker).ok()?;
            conn.start_create_topic(topic, QUEUES).ok()?;
            (conn.read_response().ok()?.code == 0).then_some(())
        });
    }
}

/// Runs the load and the faults, and returns the audits of the outbound and the inbound topic. The kills take turns among
/// `victims`. The bridge is a process of its own if it is one of them.
pub fn run(name: &str, center: &mut dyn Center, size: Size, victims: &[Fault]) -> [Audit; 2] {
    let seed = variable("SKYLARK_SOAK_SEED");
    let seed = seed.unwrap_or_else(|| SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_secs());
    println!("{name}: seed {seed}, {size:?}");
    let mut random = Random::new(seed);
    let kills = victims.iter().copied().cycle().take(size.kills);
    let mut faults: Vec<Fault> = std::iter::repeat_n(Fault::Cut, size.cuts).chain(kills).collect();
    faults.sort_by_cached_key(|_| random.bits());

    let link = Link::start();
    link.set_center(&center.namesrv());
    create_topics(&center.master());
    let mut edge = Edge::start(&link, victims.contains(&Fault::KillBridge));
    let mut outbound = Load::new("up");
    let mut inbound = Load::new("down");
    // A lower bound of the bytes that one round adds in each direction, so the link always reaches its stall.
    let round_bytes = BODY_BYTES * (size.messages / faults.len());
    for (round, fault) in (1..).zip(&faults) {
        // The directions take turns, so that the faster one does not trigger every fault.
        link.stall_after(round_bytes / 2 + random.below(round_bytes / 2), round % 2 == 1);
        let total = size.messages * round / faults.len();
        outbound.send_up_to(total, || edge.address());
        inbound.send_up_to(total, || center.master());
        link.wait_for_stall();
        if *fault == Fault::Cut {
            link.cut();
        }
        // A kill races with the bytes that were stalled, so the requests of a dead process can still arrive.
        link.resume();
        match fault {
            Fault::Cut => {}
            Fault::KillEdge => edge.restart_broker(),
            Fault::KillBridge => edge.restart_bridge(),
            Fault::KillCenter => {
                center.kill_and_restart();
                link.set_center(&center.namesrv());
            }
        }
        if round % 10 == 0 {
            println!("{name}: {round} of {} faults", faults.len());
        }
    }

    outbound.wait_for_copy(&edge.address(), &center.master());
    inbound.wait_for_copy(&center.master(), &edge.address());
    assert!(edge.bridge.take().is_none_or(|bridge| bridge.stop().success()));
    let audits = [outbound.audit(&edge.address(), &center.master()), inbound.audit(&center.master(), &edge.address())];
    let counts = victims.iter().map(|victim| (victim, faults.iter().filter(|fault| *fault == victim).count()));
    println!("{name}: {} cuts, {:?}", size.cuts, counts.collect::<Vec<_>>());
    println!("{name}: edge to center: {}\n{name}: center to edge: {}", audits[0], audits[1]);
    edge.broker.as_mut().expect("the broker is running").assert_healthy();
    assert!(audits.iter().all(|audit| audit.source >= size.messages));
    audits
}

fn check_exactly_once(name: &str, victims: &[Fault]) {
    let mut center = Cluster::builder().raft(3).settings("raftElectionTimeoutMs=1000\n").start();
    for audit in run(name, &mut center, Size::new(victims.len()), victims) {
        assert_eq!(audit, Audit { lost: 0, duplicates: 0, reordered_queues: 0, ..audit });
    }
}

#[test]
fn standalone_bridge_copies_each_message_once_through_cuts_and_kills() {
    check_exactly_once("standalone", &[Fault::KillBridge, Fault::KillCenter, Fault::KillEdge]);
}

#[test]
fn embedded_bridge_copies_each_message_once_through_cuts_and_kills() {
    // The short form of the other test already waits for an election.
    check_exactly_once("embedded", if soak() { &[Fault::KillEdge, Fault::KillCenter] } else { &[Fault::KillEdge] });
}
