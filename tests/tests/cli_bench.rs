//! Tests `skylark bench`. The tests check counts and cleanup, never speed.

use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Child, ChildStderr, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use skylark_tests::Cluster;

use crate::cli_status::{Outcome, SecureServer, command, run, run_ok, topics_and_groups, wait_for_status};

/// A benchmark that runs in the background.
struct Running {
    child: Child,
    stderr: BufReader<ChildStderr>,
}

impl Running {
    fn start(namesrv: &str, line: &str) -> Self {
        let mut child =
            command(namesrv, line).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("run skylark");
        Self { stderr: BufReader::new(child.stderr.take().expect("stderr is piped")), child }
    }

    fn wait_for_progress(&mut self, text: &str) {
        let mut lines = self.stderr.by_ref().lines().map_while(Result::ok).inspect(|line| eprintln!("{line}"));
        assert!(lines.any(|line| line.contains(text)), "the benchmark ended without printing {text:?}");
    }

    fn signal(&self) {
        kill(Pid::from_raw(self.child.id() as i32), Signal::SIGINT).expect("signal the benchmark");
    }

    fn interrupt(mut self) -> Outcome {
        self.signal();
        let mut stderr = String::new();
        self.stderr.read_to_string(&mut stderr).expect("read stderr");
        Outcome { stderr, ..self.child.wait_with_output().expect("wait for the benchmark").into() }
    }
}

fn assert_delivered(result: &Value, messages: u64) {
    assert_eq!([&result["send"]["messages"], &result["endToEnd"]["messages"]], [messages; 2], "{result}");
    assert_eq!((&result["ending"], &result["errors"]), (&json!("completed"), &json!([])));
    for series in ["send", "endToEnd"] {
        let latencies =
            ["p50", "p90", "p99", "p999", "max"].map(|key| result[series]["latencyMs"][key].as_f64().expect(key));
        assert!(latencies[0] > 0.0 && latencies.is_sorted(), "{result}");
    }
}

/// Asserts that neither the NameServer nor any of `brokers` has a topic or group of a benchmark.
fn assert_cleaned_up(namesrv: &str, brokers: &[&str]) {
    let names = brokers.iter().flat_map(|broker| topics_and_groups(broker));
    let names = names.collect::<Vec<_>>().join(" ") + &run_ok(namesrv, "admin topicList").stdout;
    assert!(names.contains("TBW102") && !names.contains("skylark-bench"), "{names}");
}

#[test]
fn two_masters() {
    let cluster = Cluster::builder().settings("autoCreateSubscriptionGroup=false\nmaxMessageSize=65536").start();
    let namesrv = &*cluster.namesrv.namesrv;
    let [a, b] = ["a", "b"].map(|name| cluster.start_broker(name, ""));
    wait_for_status(namesrv, "--expect a,b", 0, &[]);
    check_limits(namesrv);

    let result = run_ok(namesrv, "bench --count 500 --warm-up 100ms --producers 2 --consumers 3 --json").json();
    assert_delivered(&result, 500);
    assert_eq!(result["brokers"], 2);

    let mut bench = Running::start(namesrv, "bench --rate 50 --duration 1m");
    bench.wait_for_progress("p99");
    // A signal that is delivered twice, as by `timeout`, does not skip the cleanup.
    bench.signal();
    bench.wait_for_progress("stopping");
    let interrupted = bench.interrupt();
    assert!(interrupted.code == 0 && interrupted.stdout.contains("End to end"), "{interrupted:?}");
    assert!(interrupted.stdout.contains("Interrupted after"), "{interrupted:?}");

    let refused = run(namesrv, "bench --size 128K --in-flight 1 --json");
    assert_eq!((refused.code, &refused.json()["errors"][0]["kind"]), (1, &json!("MESSAGE_ILLEGAL")), "{refused:?}");
    assert!(refused.stderr.contains("stopped early") && refused.stderr.contains("maxMessageSize"), "{refused:?}");

    // The user's topic is never created or deleted, and a group with a backlog is not consumed.
    let missing = run(namesrv, "bench --topic orders");
    assert!(missing.code == 1 && missing.stderr.contains("does not exist"), "{missing:?}");
    run_ok(namesrv, "topic create orders --queues 1");
    assert_delivered(&run_ok(namesrv, "bench --topic orders --count 40 --rate 1000 --size 7 --json").json(), 40);
    run_ok(namesrv, "admin updateSubGroup -c DefaultCluster -g tests");
    let records = [&a, &b].map(|broker| broker.connect().pull_all("orders", 0, 0));
    assert_eq!(records[0].len() + records[1].len(), 40);
    assert!(records.iter().all(|records| records.first().is_some_and(|record| record.body.len() == 7)));
    a.connect().commit("tests", "orders", 0, 1);
    let backlog = run(namesrv, "bench --topic orders --group tests");
    assert!(backlog.code == 1 && backlog.stderr.contains("skip its unconsumed messages"), "{backlog:?}");
    run_ok(namesrv, "admin updateSubGroup -c DefaultCluster -g live");
    let mut bench = Running::start(namesrv, "bench --topic orders --group live --rate 1 --duration 1m");
    bench.wait_for_progress("sending");
    let live = run(namesrv, "bench --topic orders --group live");
    assert!(live.code == 1 && live.stderr.contains("has connected consumers"), "{live:?}");
    assert_eq!(bench.interrupt().code, 0);
    assert!(["orders", "live"].iter().all(|name| topics_and_groups(&a.broker).contains(&(*name).to_owned())));
    assert_cleaned_up(namesrv, &[&a.broker, &b.broker]);

    // While the only send in flight times out on one broker, the schedule continues. The next message goes to the
    // other broker, and its latency must include the wait.
    let mut bench = Running::start(
        namesrv,
        "bench --topic orders --rate 20 --duration 1m --in-flight 1 --consumers 0 --timeout 500ms --json",
    );
    bench.wait_for_progress("p99");
    b.set_paused(true);
    bench.wait_for_progress("so far");
    bench.wait_for_progress("p99");
    let stalled = bench.interrupt();
    b.set_paused(false);
    let result = stalled.json();
    assert_eq!((stalled.code, &result["errors"][0]["kind"]), (1, &json!("Timeout")), "{stalled:?}");
    assert!(result["send"]["latencyMs"]["max"].as_f64() > Some(400.0), "{result}");
    assert!(result["endToEnd"].is_null(), "{result}");

    // An interrupted run counts the sends that a frozen broker has not answered.
    let line = "bench --topic orders --rate 20 --duration 10m --in-flight 3 --consumers 0 --timeout 5m";
    let mut bench = Running::start(namesrv, line);
    bench.wait_for_progress("p99");
    b.set_paused(true);
    bench.wait_for_progress(" 0 msg/s");
    let frozen = bench.interrupt();
    b.set_paused(false);
    assert!(frozen.stdout.contains("0 errors and 3 unanswered sends"), "{frozen:?}");

    let mut bench = Running::start(namesrv, "bench --rate 20 --duration 1m --consumers 0");
    bench.wait_for_progress("sending");
    b.kill();
    let incomplete = bench.interrupt();
    assert!(incomplete.code == 1 && incomplete.stderr.contains("cannot clean up on b: "), "{incomplete:?}");
    assert!(incomplete.stderr.contains("`skylark topic delete skylark-bench-"), "{incomplete:?}");
    assert!(!topics_and_groups(&a.broker).concat().contains("skylark-bench"));

    // A second signal ends a cleanup that waits for a silent broker.
    wait_for_status(namesrv, "--expect b", 3, &["broker-missing"]);
    let mut bench = Running::start(namesrv, "bench --rate 20 --duration 1m");
    bench.wait_for_progress("sending");
    a.set_paused(true);
    bench.signal();
    bench.wait_for_progress("Ctrl-C again");
    let skipped = bench.interrupt();
    assert!(skipped.code == 1 && skipped.stderr.contains("skipped the cleanup"), "{skipped:?}");

    // The reported time includes failed sends, and the warning names them as the cause.
    a.set_paused(false);
    let mut bench =
        Running::start(namesrv, "bench --topic orders --rate 20 --duration 1m --consumers 0 --timeout 200ms --json");
    bench.wait_for_progress("sending");
    a.set_paused(true);
    (0..2).for_each(|_| bench.wait_for_progress("so far"));
    let failed = bench.interrupt();
    assert!(failed.json()["send"]["seconds"].as_f64() >= Some(2.0), "{failed:?}");
    assert!(failed.stderr.contains("some sends failed") && !failed.stderr.contains("lower --rate"), "{failed:?}");
}

#[test]
fn cleanup_follows_a_raft_failover() {
    let mut group = Cluster::raft(3);
    let namesrv = &group.namesrv.namesrv.clone();
    wait_for_status(namesrv, "", 0, &[]);
    let mut bench = Running::start(namesrv, "bench --rate 50 --duration 1m --json");
    bench.wait_for_progress("p99");
    let killed = group.leader();
    group.kill(killed);
    wait_for_status(namesrv, "", 3, &["member-down"]);
    let outcome = bench.interrupt();
    assert_eq!(outcome.json()["ending"], "interrupted");
    assert!(!outcome.stderr.contains("clean up"), "{outcome:?}");
    assert_cleaned_up(namesrv, &[&group.node(group.leader()).broker]);
}

#[test]
fn tls_and_users() {
    let secure = SecureServer::start();
    let namesrv = &secure.server.namesrv;
    let SecureServer { admin, alice, .. } = &secure;
    assert_delivered(&run_ok(namesrv, &format!("bench --count 50 --json {admin}")).json(), 50);
    let denied = run(namesrv, &format!("bench {alice}"));
    assert!(
        denied.code == 1 && denied.stderr.contains("pass --topic") && !denied.stderr.contains("clean up"),
        "{denied:?}"
    );
    let denied = run(namesrv, &format!("bench --topic mine {alice}"));
    assert!(
        denied.code == 1 && denied.stderr.contains("no permission") && !denied.stderr.contains("clean up"),
        "{denied:?}"
    );
    assert!(!run_ok(namesrv, &format!("admin topicList {admin}")).stdout.contains("skylark-bench"));
    assert_delivered(
        &run_ok(namesrv, &format!("bench --topic mine --group mine --count 50 --json {alice}")).json(),
        50,
    );
}

fn check_limits(namesrv: &str) {
    for (flags, expected) in [
        ("--size 15M --in-flight 100", "1 GiB in flight"),
        ("--size 0", "a number of bytes from 1"),
        ("--producers 2 --in-flight 1", "raise --in-flight"),
        ("--duration 0s", "from 1ms to 30d"),
    ] {
        let outcome = run(namesrv, &format!("bench {flags}"));
        assert!(outcome.code == 2 && outcome.stderr.contains(expected), "{outcome:?}");
    }
}

pub fn check_apache(namesrv: &str) {
    assert_delivered(
        &run_ok(namesrv, "bench --count 200 --in-flight 4 --consumers 2 --timeout 30s --json").json(),
        200,
    );
    let status = run(namesrv, "status --json").json();
    assert_cleaned_up(namesrv, &[status["brokers"][0]["address"].as_str().expect("an address")]);
}
