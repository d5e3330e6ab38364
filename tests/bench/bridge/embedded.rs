//! Runs the bridge's scenarios with two `skylark up` processes. The edge's process contains the bridge.

use std::time::{Duration, Instant};

use skylark_tests::{Options, Server, TempDir, wait_for};

use super::link::Link;
use super::{Direction, Drain, IdlePair, wait_for_drain};
use crate::load;
use crate::peers::START_TIMEOUT;
use crate::work::{BODY, SendSpec, TOPIC, Workload};

/// The inbound topic of the idle bridge.
const SECOND_TOPIC: &str = "BenchInbound";

/// Measures the copying of `messages`. The time includes the start of the edge's process and the bridge's handshakes.
pub(super) fn drain(direction: Direction, round_trip: Duration, messages: usize) -> Drain {
    let center_dir = TempDir::new();
    let edge_dir = TempDir::new();
    let [center, edge] = [&center_dir, &edge_dir].map(|dir| start_with_topics(dir, &[TOPIC]));
    let (source, flag) = if direction == Direction::Out { (&edge, "--bridge-out") } else { (&center, "--bridge-in") };
    let mut workload = Workload::numbered_sends(SendSpec { body: BODY, json: false, batch: 1 }, 1);
    load::send_count(&source.broker, &mut workload, 64, messages);
    assert!(edge.stop().success(), "the edge did not stop cleanly");
    let link = (!round_trip.is_zero()).then(|| Link::start(round_trip, None));
    let started = Instant::now();
    let edge = start_edge(&edge_dir, &center, link.as_ref(), &[flag, TOPIC]);
    let mut destination = if direction == Direction::Out { center.connect() } else { edge.connect() };
    wait_for_drain(started, edge.pid(), messages, || Some(destination.max_offset(TOPIC, 0) as usize))
}

/// Starts a bridge with one topic in each direction, and waits until each has carried a message.
pub(super) fn start_idle() -> IdlePair {
    let center_dir = TempDir::new();
    let edge_dir = TempDir::new();
    let link = Link::start(Duration::ZERO, None);
    let [center, edge] = [&center_dir, &edge_dir].map(|dir| start_with_topics(dir, &[TOPIC, SECOND_TOPIC]));
    assert!(edge.stop().success(), "the edge did not stop cleanly");
    let edge = start_edge(&edge_dir, &center, Some(&link), &["--bridge-out", TOPIC, "--bridge-in", SECOND_TOPIC]);
    for (source, destination, topic) in [(&edge, &center, TOPIC), (&center, &edge, SECOND_TOPIC)] {
        source.connect().send(topic, 0, "", b"first").expect("a response").expect("the send is accepted");
        let mut destination = destination.connect();
        wait_for("the bridge's first copy", START_TIMEOUT, || (destination.max_offset(topic, 0) == 1).then_some(()));
    }
    IdlePair { link, _running: Box::new((edge, center, edge_dir, center_dir)) }
}

/// Starts a server whose topics have one queue, so that each keeps a total order, as a NATS stream does.
fn start_with_topics(dir: &TempDir, topics: &[&str]) -> Server {
    let server = Server::start(dir, &Options::default());
    for topic in topics {
        server.create_topic(topic, 1);
    }
    server
}

fn start_edge(dir: &TempDir, center: &Server, link: Option<&Link>, topics: &[&str]) -> Server {
    let proxy = link.map_or_else(|| "none".into(), |link| format!("http://{}", link.address));
    let to = format!("tcp://{}", center.namesrv);
    let options = Options::default().with(&["--bridge-name", "bench", "--bridge-to", &to, "--bridge-proxy", &proxy]);
    Server::start(dir, &options.with(topics))
}
