//! Runs every pair of member kinds in one consumer group, with equal and different filters and topics (JOB-4).
//!
//! Three programs host the members. Each reads lines of `KIND GROUP TOPIC TAG`, and prints `ready`, `ran GROUP BODY` and
//! `warned GROUP`. If `SKYLARK_OLD_NPM` names the directory of an earlier package, its consumers and workers participate too.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use skylark_tests::{Cluster, GrpcClient, Java, wait_for};

use crate::cli_nouns::Cli;

const TIMEOUT: Duration = Duration::from_mins(2);
/// The topic and the tag of each member of a pair.
const CASES: [(&str, [(&str, &str); 2]); 3] = [
    ("equal", [("one", "a"), ("one", "a")]),
    ("filters", [("one", "a"), ("one", "b")]),
    ("topics", [("one", "a"), ("two", "a")]),
];
const QUEUES: i32 = 4;

/// The number of times that the hosts have printed each line.
#[derive(Clone, Default)]
struct Lines(Arc<Mutex<BTreeMap<String, usize>>>);

impl Lines {
    fn count(&self, line: &str) -> usize {
        self.0.lock().expect("no reader panics").get(line).copied().unwrap_or(0)
    }
}

struct Host(Child);

impl Host {
    fn start(mut command: Command, namesrv: &str, lines: Lines) -> Self {
        let mut child =
            command.arg(namesrv).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("start a host");
        let output = BufReader::new(child.stdout.take().expect("stdout is piped"));
        std::thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                *lines.0.lock().expect("no reader panics").entry(line).or_default() += 1;
            }
        });
        Self(child)
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        _ = (self.0.kill(), self.0.wait());
    }
}

struct Cell {
    group: String,
    kinds: [&'static str; 2],
    case: usize,
}

impl Cell {
    /// Returns whether a member that cannot pop makes the other miss messages.
    fn has_conflict(&self) -> bool {
        let pullers = self.kinds.iter().filter(|kind| ["java", "oldPull"].contains(kind)).count();
        [false, pullers > 0, pullers == 2][self.case]
    }

    /// Returns the lines that the messages of a round must cause.
    fn expected(&self, round: &str) -> Vec<String> {
        let bodies = |(topic, tag)| (0..QUEUES).map(move |queue| format!("{round}-{topic}-{tag}-{queue}"));
        CASES[self.case].1.into_iter().flat_map(bodies).map(|body| format!("ran {} {body}", self.group)).collect()
    }
}

#[test]
fn every_pair_of_member_kinds_runs_each_message_once_or_is_reported() {
    let java = Java::Cases5.prepare();
    let cluster = Cluster::builder().masters(1).start();
    let lines = Lines::default();
    let cli = Cli { namesrv: &cluster.namesrv.namesrv, brokers: 1, user: None };
    cli.wait_until("status", "/brokers/0/state", "up");
    for topic in ["one", "two"] {
        cli.create_topic(topic, QUEUES as u32);
    }
    let old = ["oldPull", "oldWorker"].into_iter().filter(|_| std::env::var_os("SKYLARK_OLD_NPM").is_some());
    let kinds: Vec<_> = ["worker", "pull", "ordered", "pop", "http", "grpc", "java"].into_iter().chain(old).collect();
    let mut cells = Vec::new();
    for (at, first) in kinds.iter().enumerate() {
        for (second, case) in kinds[at..].iter().flat_map(|second| (0..CASES.len()).map(move |case| (second, case))) {
            cells.push(Cell { group: format!("{first}-{second}-{}", CASES[case].0), kinds: [first, second], case });
        }
    }

    let home = cluster.dir.path();
    let mut npm = Command::new("node");
    npm.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/mixed_groups/members.mjs"));
    let grpc = GrpcClient::Node.program(&GrpcClient::Node.project().join("members.mjs")).command(home);
    let mut hosts =
        [npm, grpc, java.command(home, "skylark.tests.Members")].map(|it| Host::start(it, cli.namesrv, lines.clone()));
    let mut started = 0;
    // The Java members start last, because pops leave their former queues alone for a while.
    for (at, host) in hosts.iter_mut().enumerate() {
        for (cell, member) in cells.iter().flat_map(|cell| [(cell, 0), (cell, 1)]) {
            let kind = cell.kinds[member];
            let (topic, tag) = CASES[cell.case].1[member];
            if ["grpc", "java"].iter().position(|it| *it == kind).map_or(0, |index| index + 1) == at {
                let input = host.0.stdin.as_mut().expect("stdin is piped");
                writeln!(input, "{kind} {} {topic} {tag}", cell.group).expect("the host is running");
                started += 1;
            }
        }
        wait_for("the members to start", TIMEOUT, || (lines.count("ready") == started).then_some(()));
    }

    // The first round waits for the last rebalances, in which Apache's client can repeat messages.
    let mut conn = cluster.node(0).connect();
    let sound = || cells.iter().filter(|cell| !cell.has_conflict());
    for round in ["first", "second"] {
        for (topic, tag) in [("one", "a"), ("one", "b"), ("two", "a")] {
            for queue in 0..QUEUES {
                let body = format!("{round}-{topic}-{tag}-{queue}");
                conn.send(topic, queue, tag, body.as_bytes()).expect("a response").expect("a stored message");
            }
        }
        for line in sound().flat_map(|cell| cell.expected(round)) {
            wait_for(&line, TIMEOUT, || (lines.count(&line) > 0).then_some(()));
        }
    }
    let groups = wait_for("all commits", TIMEOUT, || {
        let groups = cli.json("group list")["groups"].take();
        let lag = |cell: &Cell| groups.as_array()?.iter().find(|it| it["group"] == *cell.group)?["lag"].as_u64();
        sound().all(|cell| lag(cell) == Some(0)).then(|| cli.text("status --json"))
    });
    for cell in &cells {
        let is_reported = groups.contains(&format!("group {} can miss messages", cell.group));
        assert_eq!(is_reported, cell.has_conflict(), "{}", cell.group);
        let warning = format!("warned {}", cell.group);
        if !cell.has_conflict() {
            assert!(cell.expected("second").iter().all(|line| lines.count(line) == 1), "{} has repeats", cell.group);
            assert_eq!(lines.count(&warning), 0, "{}", cell.group);
        } else if kinds[..4].contains(&cell.kinds[0]) {
            wait_for(&warning, TIMEOUT, || (lines.count(&warning) > 0).then_some(()));
        }
    }
}
