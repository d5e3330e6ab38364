//! Tests the official Java, Go, Node.js and Python gRPC clients, unmodified and with their default settings.
//!
//! Every scenario in [`SCENARIOS`] runs for each client against one broker. Those in [`ROUTING`] also run against two
//! brokers and a Raft group, and those in [`SESSIONS`] behind nginx, as all do in the release tier.
//! Scenarios run concurrently, each with its own topic and
//! consumer group. Set `SKYLARK_SCENARIO` to run only those whose `scenario-client` name contains its value.

mod apache;
mod cluster;
mod consuming;
pub mod driver;
mod faults;
mod nginx;
mod producing;

use std::sync::{Arc, Mutex};
use std::thread;

use skylark_tests::GrpcClient::{self, Go, Node};
use skylark_tests::{Cluster, release_tier};

use cluster::{Addresses, Context, builder, wait_for_members};
use driver::Driver;
use faults::Workload;

/// Maximum number of scenarios that run at once on a cluster. Starting hundreds of clients together takes more CPU time
/// than their 3 s deadline allows.
const MAX_CONCURRENT: usize = 12;

#[derive(Clone, Copy)]
struct Scenario {
    name: &'static str,
    run: fn(&Context<'_>),
    /// The clients that have no API for the feature.
    unsupported: &'static [GrpcClient],
    /// Whether the scenario needs enough CPU time that concurrent requests could miss the clients' 3 s timeout.
    runs_alone: bool,
}

const fn scenario(name: &'static str, run: fn(&Context<'_>)) -> Scenario {
    Scenario { name, run, unsupported: &[], runs_alone: false }
}

const SCENARIOS: &[Scenario] = &[
    scenario("fields", producing::all_fields_reach_grpc_and_remoting_consumers),
    scenario("remoting", producing::remoting_messages_reach_grpc_consumers),
    scenario("delay", producing::delayed_message_is_delivered_unless_recalled),
    scenario("transaction", producing::only_committed_transactions_are_delivered),
    scenario("priority", producing::higher_priority_is_delivered_first),
    scenario("fifo-languages", producing::message_group_keeps_its_order_across_languages),
    scenario("invisible", consuming::only_unacknowledged_message_is_redelivered),
    scenario("tags", consuming::tag_filter_compares_tags_exactly),
    scenario("sql", consuming::sql_filter_selects_by_property),
    scenario("topics", consuming::consumers_receive_from_three_topics),
    scenario("dead-letter", consuming::failing_message_is_retried_then_dead_lettered),
    scenario("fifo-failure", consuming::failed_fifo_message_blocks_its_successors),
    scenario("fifo-dead-letter", consuming::dead_lettered_fifo_message_unblocks_its_successors),
    scenario("lite-push", consuming::lite_push_consumer_receives_its_lite_topics_in_order),
    scenario("lite-ordered", consuming::ordered_lite_group_receives_its_lite_topics_in_order),
    Scenario {
        unsupported: &[Go, Node],
        ..scenario("lite-simple", consuming::lite_simple_consumer_receives_its_lite_topic)
    },
    scenario("admin", consuming::admin_commands_list_clients_until_they_close),
    scenario("killed", faults::killed_consumer_releases_its_message),
    Scenario { runs_alone: true, ..scenario("large", producing::largest_message_is_delivered) },
];

/// The scenarios whose calls must reach a particular broker: a recall, the end of a transaction, a change of the invisible
/// time, and a lite subscription.
const ROUTING: [&str; 4] = ["delay", "transaction", "invisible", "lite-push"];

/// The scenarios that depend on a session: renewals, a lite subscription, and the return of a dead consumer's message.
const SESSIONS: [&str; 3] = ["fifo-failure", "lite-push", "killed"];

/// Returns the named scenarios, or all in the release tier.
fn at_least(names: &[&str]) -> Vec<Scenario> {
    let all = release_tier() || std::env::var_os("SKYLARK_SCENARIO").is_some();
    SCENARIOS.iter().filter(|scenario| all || names.contains(&scenario.name)).copied().collect()
}

#[test]
fn scenarios_pass_on_one_broker() {
    run_scenarios(builder().combined().start(), SCENARIOS);
}

#[test]
fn release_tier_scenarios_pass_behind_nginx() {
    run_behind_nginx("");
}

#[test]
fn release_tier_scenarios_pass_behind_nginx_with_keepalive() {
    run_behind_nginx("keepalive 16;");
}

fn run_behind_nginx(upstream_options: &str) {
    let mut servers = builder().combined().start();
    let proxy = nginx::Nginx::start(&servers.namesrv.broker, upstream_options);
    run_for_each_client(
        &Addresses {
            endpoint: proxy.address.clone(),
            tls_endpoint: Some(proxy.tls_address.clone()),
            ..Addresses::of(&servers)
        },
        &at_least(&SESSIONS),
    );
    servers.assert_healthy();
}

#[test]
fn scenarios_pass_on_two_brokers() {
    run_scenarios(builder().masters(2).start(), &at_least(&ROUTING));
}

#[test]
fn scenarios_pass_through_a_front_door() {
    let mut servers = builder().masters(2).start_namesrv();
    let endpoint = crate::front_door::start_with_doors(&mut servers).remove(0);
    run_for_each_client(&Addresses { endpoint, ..Addresses::of(&servers) }, &at_least(&ROUTING));
    servers.assert_healthy();
}

#[test]
fn clients_follow_failovers_and_scenarios_pass_on_a_raft_group_that_lost_its_leader() {
    // The long election timeout keeps a busy host from causing an election in the middle of a scenario.
    let mut servers = builder().raft(3).settings("raftElectionTimeoutMs=3000\n").start();
    let drivers = Driver::all();
    let cluster = Addresses::of(&servers);
    let mut workloads = Workload::start_all(&cluster, &drivers);
    // The leader gets a new client port, so clients cannot recover by reconnecting to it.
    let leader = servers.leader();
    servers.stop(leader);
    servers.start(leader);
    wait_for_members(&servers);
    servers.wait_for_replication();
    // The other clients need a route refresh, so they are checked once, after both failovers.
    Workload::assert_all_recover(&mut workloads, &[Go, Node]);
    servers.kill(servers.leader());
    let after_failover = Addresses::of(&servers);
    thread::scope(|scope| {
        scope.spawn(|| Workload::assert_all_recover(&mut workloads, &GrpcClient::ALL));
        run_for_each_client(&after_failover, &at_least(&ROUTING));
    });
    servers.assert_healthy();
}

#[test]
fn clients_recover_from_a_server_crash() {
    let mut servers = builder().combined().start();
    let drivers = Driver::all();
    let cluster = Addresses::of(&servers);
    let mut workloads = Workload::start_all(&cluster, &drivers);
    servers.kill_and_restart_namesrv();
    Workload::assert_all_recover(&mut workloads, &GrpcClient::ALL);
    servers.assert_healthy();
}

#[test]
fn signatures_and_acls_are_enforced() {
    let mut servers = builder().combined().settings(faults::AUTH_SETTINGS).start();
    let cluster = Addresses::of(&servers);
    faults::create_user(&cluster);
    run_for_each_client(&cluster, &[scenario("signed", faults::only_signed_and_permitted_requests_succeed)]);
    servers.assert_healthy();
}

fn run_scenarios(mut servers: Cluster, scenarios: &[Scenario]) {
    run_for_each_client(&Addresses::of(&servers), scenarios);
    servers.assert_healthy();
}

/// Runs each scenario for each client that supports it, and reports all failures together.
fn run_for_each_client(cluster: &Addresses, scenarios: &[Scenario]) {
    let drivers = Driver::all();
    let results = run_concurrently(cluster, &drivers, scenarios);
    assert!(!results.is_empty(), "no scenario matches SKYLARK_SCENARIO");
    let failed: Vec<_> = results.iter().filter(|(_, passed)| !passed).map(|(name, _)| name).collect();
    assert!(failed.is_empty(), "failed scenarios: {failed:?}");
}

/// Returns the `scenario-client` name of each run, and whether it passed.
fn run_concurrently(cluster: &Addresses, drivers: &[Arc<Driver>; 4], scenarios: &[Scenario]) -> Vec<(String, bool)> {
    let filter = std::env::var("SKYLARK_SCENARIO").unwrap_or_default();
    let results = Mutex::new(Vec::new());
    for batch in scenarios.chunk_by(|a, b| !a.runs_alone && !b.runs_alone) {
        let runs = batch.iter().flat_map(|scenario| {
            let drivers = drivers.iter().filter(|driver| !scenario.unsupported.contains(&driver.client));
            drivers.map(|driver| (scenario.run, Context::new(scenario.name, cluster, driver)))
        });
        let runs = Mutex::new(runs.filter(|(_, context)| context.name.contains(&filter)));
        let next_run = || runs.lock().expect("no panic under the lock").next();
        thread::scope(|scope| {
            for _ in 0..MAX_CONCURRENT {
                scope.spawn(|| {
                    while let Some((run, context)) = next_run() {
                        // A thread of its own catches the run's panic, and puts its name into the message.
                        let name = context.name.clone();
                        let driver = context.driver;
                        let thread =
                            thread::Builder::new().name(name.clone()).spawn_scoped(scope, move || run(&context));
                        let passed = thread.expect("start a thread").join().is_ok();
                        if !passed {
                            driver.keep_logs();
                        }
                        results.lock().expect("no panic under the lock").push((name, passed));
                    }
                });
            }
        });
    }
    results.into_inner().expect("no panic under the lock")
}
