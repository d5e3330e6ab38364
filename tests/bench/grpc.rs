//! Measures the server CPU time per message of the official Java gRPC client, on Skylark and on Apache RocketMQ's
//! proxy and broker.
//!
//! In each round, the client sends to one server for a fixed time, and then receives and acknowledges those messages.
//! One client JVM and all servers run for all rounds, because a JVM needs more than one round to warm up.

use std::any::Any;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{ChildStdin, ChildStdout, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use skylark_tests::{ApacheProxy, ApacheProxyOptions, GrpcClient, Options, Server, TempDir};

use crate::ChildGuard;
use crate::load::cpu_seconds;
use crate::peers::is_java_installed;
use crate::table::{host_description, print_table, spread};
use crate::throughput::Comparisons;
use crate::work::BODY;

pub(crate) const NAME: &str = "grpc";

const APACHE: &str = "Apache";
const TOPIC: &str = "bench";
const GROUP: &str = "bench";
const QUEUES: u32 = 8;
const IN_FLIGHT: usize = 64;
/// The warm-up against Skylark lasts this many times `--seconds`. Only the client's JVM needs it.
const SKYLARK_WARM_UP: f64 = 5.0;
/// The warm-up against Apache lasts this many times `--seconds`.
const APACHE_WARM_UP: f64 = 20.0;
/// The time for which a measurement continues after the last response, so that it includes the background flush.
const SETTLE_TIME: Duration = Duration::from_millis(600);

/// A running server under measurement.
struct GrpcServer {
    name: &'static str,
    endpoint: String,
    /// The processes whose CPU time is counted.
    pids: Vec<u32>,
    /// The send and receive measurements of each round.
    rounds: Vec<[Phase; 2]>,
    /// Stops the server and then deletes its directory on drop.
    _running: Box<dyn Any>,
}

impl GrpcServer {
    /// Starts Skylark. `program` selects a binary other than the default.
    fn skylark(name: &'static str, program: Option<&Path>) -> Self {
        let tmp = TempDir::new();
        let server = Server::start(&tmp, &Options { program: program.map(Path::to_owned), ..Options::default() });
        server.create_topic(TOPIC, QUEUES);
        let endpoint = server.broker.clone();
        let pids = vec![server.pid()];
        Self { name, endpoint, pids, rounds: Vec::new(), _running: Box::new((server, tmp)) }
    }

    fn apache() -> Self {
        let proxy = ApacheProxy::start(&ApacheProxyOptions { server_jvm: true, ..ApacheProxyOptions::default() });
        proxy.create_topic(TOPIC, QUEUES, "+message.type=NORMAL");
        let endpoint = proxy.endpoint.clone();
        let pids = proxy.pids().to_vec();
        Self { name: APACHE, endpoint, pids, rounds: Vec::new(), _running: Box::new(proxy) }
    }

    fn cpu_seconds(&self) -> f64 {
        self.pids.iter().copied().map(cpu_seconds).sum()
    }
}

/// The result of sending, or of receiving and acknowledging, in one round.
#[derive(Clone, Copy)]
struct Phase {
    /// Server CPU time per message, in microseconds.
    cpu_us: f64,
    /// Messages per second.
    rate: f64,
}

/// The JVM that runs `Bench.java`.
struct Client {
    commands: ChildStdin,
    responses: BufReader<ChildStdout>,
    _running: (ChildGuard, TempDir),
}

impl Client {
    fn start() -> Self {
        let program = GrpcClient::Java.program(&GrpcClient::Java.project().join("Bench.java")).with_full_jit();
        let tmp = TempDir::new();
        let mut command = program.command(tmp.path());
        command.args([TOPIC, GROUP, &BODY.to_string(), &IN_FLIGHT.to_string()]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("start the Java client");
        Self {
            commands: child.stdin.take().expect("stdin is piped"),
            responses: BufReader::new(child.stdout.take().expect("stdout is piped")),
            _running: (ChildGuard(child), tmp),
        }
    }

    /// Runs `command` and returns the number of messages that it transferred.
    fn run(&mut self, command: &str) -> f64 {
        writeln!(self.commands, "{command}").expect("write to the Java client");
        let mut line = String::new();
        self.responses.read_line(&mut line).expect("read from the Java client");
        let messages = serde_json::from_str::<Value>(&line).ok().and_then(|response| response["messages"].as_f64());
        messages.unwrap_or_else(|| panic!("the Java client failed in {command:?}; see its error above"))
    }

    /// Sends to `server` for `seconds`, and then receives and acknowledges the messages. Waits for `settle_time` after
    /// each phase.
    fn run_round(&mut self, server: &GrpcServer, seconds: f64, settle_time: Duration) -> [Phase; 2] {
        let endpoint = &server.endpoint;
        [format!("send {endpoint} {:.0}", (seconds * 1e3).ceil()), format!("receive {endpoint}")].map(|command| {
            let started = Instant::now();
            let cpu_before = server.cpu_seconds();
            let messages = self.run(&command);
            let rate = messages / started.elapsed().as_secs_f64();
            std::thread::sleep(settle_time);
            Phase { cpu_us: (server.cpu_seconds() - cpu_before) * 1e6 / messages, rate }
        })
    }
}

/// Runs the benchmark and prints the results.
pub(crate) fn measure(comparisons: &Comparisons, rounds: u32, seconds: f64) {
    if !is_java_installed() {
        eprintln!("skipping the {NAME} benchmark, which needs java and mvn on the PATH");
        return;
    }
    let mut client = Client::start();
    let mut servers = vec![GrpcServer::skylark("Skylark", None)];
    servers.extend(comparisons.baseline.as_deref().map(|program| GrpcServer::skylark("baseline", Some(program))));
    servers.extend(comparisons.peers.then(GrpcServer::apache));
    let progress = |stage: &str, name: &str, [send, receive]: [Phase; 2]| {
        eprintln!("{stage}, {name}: {:.1} us per send, {:.1} us per receive", send.cpu_us, receive.cpu_us);
    };
    for server in &servers {
        client.run(&format!("open {}", server.endpoint));
        let factor = if server.name == APACHE { APACHE_WARM_UP } else { SKYLARK_WARM_UP };
        let end = Instant::now() + Duration::from_secs_f64(factor * seconds);
        while Instant::now() < end {
            progress("warm-up", server.name, client.run_round(server, seconds, Duration::ZERO));
        }
    }
    let mut order: Vec<&mut GrpcServer> = servers.iter_mut().collect();
    for round in 1..=rounds {
        // Alternate the order, so that one server's background work does not always affect the same other server.
        order.reverse();
        for server in &mut order {
            let phases = client.run_round(server, seconds, SETTLE_TIME);
            progress(&format!("round {round} of {rounds}"), server.name, phases);
            server.rounds.push(phases);
        }
    }
    report(&servers);
}

/// Prints the CPU time per message and the rate of each server. The first server is Skylark.
fn report(servers: &[GrpcServer]) {
    const ROWS: [(&str, &[usize]); 3] = [("send", &[0]), ("receive and acknowledge", &[1]), ("total", &[0, 1])];
    println!("{}. Medians of the rounds, with the minimum and maximum in parentheses.", host_description());
    println!("Official Java gRPC client with TLS, {BODY} B, {IN_FLIGHT} in flight.");
    let names: Vec<&str> = servers.iter().map(|server| server.name).collect();
    let ratio_names: Vec<String> = names[1..].iter().map(|name| format!("Skylark / {name}")).collect();
    let columns: Vec<&str> = names.iter().copied().chain(ratio_names.iter().map(String::as_str)).collect();
    let costs = ROWS.map(|(name, phases)| {
        let cost = |round: &[Phase; 2]| phases.iter().map(|&phase| round[phase].cpu_us).sum::<f64>();
        let costs = servers.iter().map(|server| spread(server.rounds.iter().map(cost), 1));
        let ratios = servers[1..].iter().map(|other| {
            let pairs = servers[0].rounds.iter().zip(&other.rounds);
            spread(pairs.map(|(skylark, other)| cost(skylark) / cost(other)), 2)
        });
        (name.to_owned(), costs.chain(ratios).collect())
    });
    print_table("server CPU per message, us", &columns, costs);
    let rates = [0, 1].map(|phase| {
        let rates = |server: &GrpcServer| spread(server.rounds.iter().map(|round| round[phase].rate / 1e3), 1);
        (ROWS[phase].0.to_owned(), servers.iter().map(rates).collect())
    });
    print_table("thousand messages per second", &names, rates);
    println!();
}
