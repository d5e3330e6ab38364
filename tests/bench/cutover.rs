//! Measures the cutover of `skylark migrate` when an earlier run has copied everything.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;
use skylark_tests::{Cluster, Server, binary};

use crate::Args;
use crate::table::{Contender, Figures, contender};

const BROKERS: [&str; 2] = ["broker-a", "broker-b"];
const QUEUES: u32 = 8;

pub(crate) fn contenders(args: &Args) -> Vec<Contender<'_>> {
    let mut contenders = Vec::new();
    for (label, program) in [("", Some(binary())), (", baseline", args.baseline.clone())] {
        let Some(program) = program else { continue };
        for (topics, is_used) in [(300, false), (300, true), (3_000, false), (3_000, true)] {
            let kind = if is_used { "consumed" } else { "empty" };
            let program = program.clone();
            contenders
                .push(contender(format!("{topics} {kind} topics{label}"), move || measure(&program, topics, is_used)));
        }
    }
    contenders
}

/// With `is_used`, each queue has one message, which the topic's own group has consumed.
fn measure(program: &Path, topics: u32, is_used: bool) -> Figures {
    let clusters = [(); 2].map(|()| Cluster::builder().async_flush().start());
    let [old, _new] = clusters.each_ref().map(|cluster| BROKERS.map(|name| cluster.start_broker(name, "")));
    for broker in &old {
        fill(broker, topics, is_used);
    }
    let migrate = |flags: &[&str]| {
        let [from, to] = clusters.each_ref().map(|cluster| &*cluster.namesrv.namesrv);
        let cpu = child_cpu_seconds();
        let started = Instant::now();
        let mut command = Command::new(program);
        let output = command.args(["migrate", "--json", "--from", from, "-n", to]).args(flags).output();
        let output = output.expect("run skylark migrate");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        (output.stdout, child_cpu_seconds() - cpu, started.elapsed().as_secs_f64())
    };
    let (_, _, copy) = migrate(&[]);
    let report: serde_json::Value = serde_json::from_slice(&migrate(&["--cutover", "--dry-run"]).0).expect("JSON");
    let (_, cpu, downtime) = migrate(&["--cutover"]);
    let mut figures =
        vec![("first run, s".into(), copy), ("cutover, CPU s".into(), cpu), ("cutover, s".into(), downtime)];
    figures.extend(report["downtimeSeconds"].as_f64().map(|seconds| ("estimate, s".into(), seconds)));
    figures
}

fn fill(broker: &Server, topics: u32, is_used: bool) {
    let mut conn = broker.connect();
    let names: Vec<_> = (0..topics).map(|number| format!("topic-{number}")).collect();
    for batch in names.chunks(100) {
        for topic in batch {
            conn.start_create_topic(topic, QUEUES).expect("create a topic");
        }
        assert!(batch.iter().all(|_| conn.read_response().expect("a response").code == 0));
    }
    for topic in names.iter().filter(|_| is_used) {
        for queue in 0..QUEUES as i32 {
            conn.send(topic, queue, "", b"consumed").expect("a response").expect("stored");
            conn.commit(&format!("{topic}-group"), topic, queue, 1);
        }
    }
}

/// Returns the CPU time of the child processes that have ended.
fn child_cpu_seconds() -> f64 {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN).expect("read the resource usage");
    (usage.user_time() + usage.system_time()).num_microseconds() as f64 / 1e6
}
