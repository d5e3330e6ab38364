//! Runs the bridge's scenarios with NATS: a leaf node and a hub in separate JetStream domains, and a file-backed stream
//! that sources a stream of the other domain.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use skylark_tests::{TempDir, wait_for};

use super::link::Link;
use super::{Direction, Drain, IdlePair, wait_for_drain};
use crate::nats::{PROGRAM, request};
use crate::peers::{START_TIMEOUT, free_addresses};
use crate::work::{BODY, Workload};
use crate::{ChildGuard, load};

/// A NATS server, which is killed on drop.
struct Node {
    domain: &'static str,
    address: String,
    process: ChildGuard,
    _dir: TempDir,
}

/// Measures the copying of `messages`. The time starts when the sourcing stream is created. The leaf node is connected
/// by then, so the result does not depend on its retry intervals.
pub(super) fn drain(direction: Direction, round_trip: Duration, messages: usize) -> Drain {
    let (edge, center, _link) = start_pair((!round_trip.is_zero()).then_some(round_trip));
    let (source, destination) = if direction == Direction::Out { (&edge, &center) } else { (&center, &edge) };
    source.create_origin(destination, "BENCH", "bench");
    load::send_count(&source.address, &mut Workload::nats(BODY), 64, messages);
    let started = Instant::now();
    destination.create_copy(source, "BENCH");
    wait_for_drain(started, edge.process.0.id(), messages, || destination.copied())
}

/// Starts a leaf node with one sourced stream in each direction, and waits until each has carried a message.
pub(super) fn start_idle() -> IdlePair {
    let (edge, center, link) = start_pair(Some(Duration::ZERO));
    for (source, destination, name) in [(&edge, &center, "OUT"), (&center, &edge, "IN")] {
        source.create_origin(destination, name, name);
        destination.create_copy(source, name);
        wait_for("NATS to store a message", START_TIMEOUT, || request(&source.address, name, "first"));
        wait_for("the first copy by NATS", START_TIMEOUT, || destination.copied().filter(|count| *count > 0));
    }
    IdlePair { link: link.expect("a link was requested"), _running: Box::new((edge, center)) }
}

/// Starts the edge and the center, with a link of this round-trip time between them if there is one.
fn start_pair(round_trip: Option<Duration>) -> (Node, Node, Option<Link>) {
    let [center, edge, leaf_port] = free_addresses(3).try_into().expect("three addresses");
    let center = Node::start("center", center, &format!("listen: \"{leaf_port}\", no_advertise: true"));
    let link = round_trip.map(|round_trip| Link::start(round_trip, Some(&leaf_port)));
    let remote = link.as_ref().map_or(leaf_port, |link| link.address.to_string());
    (Node::start("edge", edge, &format!("remotes: [{{ url: \"nats-leaf://{remote}\" }}]")), center, link)
}

impl Node {
    fn start(domain: &'static str, address: String, leaf_nodes: &str) -> Self {
        let dir = TempDir::new();
        let file = dir.join("nats.conf");
        let store = dir.join("store");
        // From version 2.10 on, NATS compresses slow links, and the benchmark's bodies are far more compressible than
        // real ones. Earlier versions reject the option.
        let is_accepted = [", compression: off", ""].into_iter().any(|compression| {
            let text = format!(
                "server_name: {domain}\nlisten: \"{address}\"\njetstream {{ store_dir: \"{}\", domain: {domain} }}\nleafnodes {{ {leaf_nodes}{compression} }}\n",
                store.display()
            );
            std::fs::write(&file, text).expect("write the NATS config file");
            Command::new(PROGRAM).args(["-t", "-c"]).arg(&file).output().is_ok_and(|test| test.status.success())
        });
        assert!(is_accepted, "NATS rejects {}", file.display());
        let mut command = Command::new(PROGRAM);
        command.arg("-c").arg(&file).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let node = Self { domain, address, process: ChildGuard(command.spawn().expect("start NATS")), _dir: dir };
        wait_for("NATS to start", START_TIMEOUT, || request(&node.address, "$JS.API.INFO", ""));
        node
    }

    /// Creates a stream for `subject`, and waits until `other` can reach it.
    fn create_origin(&self, other: &Self, name: &str, subject: &str) {
        self.create_stream(name, &json!({ "name": name, "subjects": [subject], "storage": "file" }));
        let info = format!("$JS.{}.API.STREAM.INFO.{name}", self.domain);
        wait_for("the NATS leaf node to connect", START_TIMEOUT, || request(&other.address, &info, ""));
    }

    /// Creates the stream `COPY`, which sources the stream `name` of `source`.
    fn create_copy(&self, source: &Self, name: &str) {
        let source = json!({ "name": name, "external": { "api": format!("$JS.{}.API", source.domain) } });
        self.create_stream("COPY", &json!({ "name": "COPY", "sources": [source], "storage": "file" }));
    }

    fn create_stream(&self, name: &str, config: &Value) {
        let create = || request(&self.address, &format!("$JS.API.STREAM.CREATE.{name}"), &config.to_string());
        wait_for("NATS to create the stream", START_TIMEOUT, create);
    }

    /// Returns the number of messages in `COPY`, or `None` if the server is too busy to respond.
    fn copied(&self) -> Option<usize> {
        Some(request(&self.address, "$JS.API.STREAM.INFO.COPY", "")?["state"]["messages"].as_u64()? as usize)
    }
}
