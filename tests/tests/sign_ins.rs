//! Tests the reports of refused sign-ins, and changes to the credentials in the configuration.

use std::time::Duration;

use skylark_tests::grpc::{Client, requests};
use skylark_tests::{Cluster, Connection, metrics, wait_for};

use crate::catalog::signs_in;
use crate::cli_status::{run, run_ok, wait_for_status};
use crate::differences::ADMIN;
use crate::front_door::{USERS, start_with_doors};
use crate::http_topics::client::post;

const TIMEOUT: Duration = Duration::from_mins(1);
const GET_BROKER_CLUSTER_INFO: i32 = 106;
const AUTHENTICATE: i32 = 190_005;

#[test]
fn every_listener_counts_and_logs_refused_sign_ins() {
    let mut cluster = Cluster::builder().masters(1).shared_settings(USERS).start_namesrv();
    let door = start_with_doors(&mut cluster).remove(0);
    let namesrv = &cluster.namesrv.namesrv;
    let broker = &cluster.node(0).broker;
    run_ok(namesrv, &format!("user create app --password app-secret {ADMIN}"));
    run_ok(namesrv, &format!("user update app --status disable {ADMIN}"));
    let attempts = [
        ("admin", "wrong-secret", "YWRtaW46d3Jvbmctc2VjcmV0"),
        ("app", "app-secret", "YXBwOmFwcC1zZWNyZXQ="),
        ("app-secret", "app", "YXBwLXNlY3JldDphcHA="),
    ];
    for address in [namesrv, broker, &door] {
        let http = |headers: &[&str]| assert_eq!(post(address, "/topics/t", headers, b"x").status, 401);
        let grpc = |client: Client| assert_eq!(client.call("QueryRoute", &requests::route("t", address)).code(), 40100);
        for (user, secret, basic) in attempts {
            assert_eq!(run(address, &format!("topic list --access-key {user} --secret-key {secret}")).code, 1);
            http(&[&format!("Authorization: Basic {basic}")]);
            grpc(Client::connect(address).with_id("c").with_user(user, secret));
        }
        http(&[]);
        http(&["Authorization: Bearer token-secret"]);
        grpc(Client::connect(address).with_id("c"));
        for code in [GET_BROKER_CLUSTER_INFO, AUTHENTICATE] {
            let response = Connection::connect(address).expect("connect").call(code, &[], b"token-secret");
            assert_ne!(response.expect("a response").code, 0);
        }
    }
    // A broker's counters include those of its front door.
    for (address, count) in [(namesrv, 1), (broker, 2)] {
        let text = metrics(address);
        let series: Vec<_> = text.lines().filter(|line| line.starts_with("skylark_refused_sign_ins_total")).collect();
        assert_eq!(series.len(), 20);
        for line in &series {
            let is_unused = line.contains("raft") || line.contains("grpc") && line.contains("token");
            assert!(line.ends_with(&format!(" {}", if is_unused { 0 } else { count })), "{series:#?}");
        }
    }
    // Both servers write to one file, and each logs a reason once.
    let log = wait_for("the warnings", TIMEOUT, || {
        Some(cluster.namesrv.stderr()).filter(|log| log.matches("refused a sign-in from 127.0.0.1").count() >= 10)
    });
    assert_eq!(log.matches("user app is disabled").count(), 2, "{log}");
    assert!(!log.contains("-secret"), "{log}");
}

/// Servers accept each other's credentials if those belong to a super user, which the manual of 0.2.0 relies on.
#[test]
fn inner_credentials_change_one_server_at_a_time() {
    let mut cluster = Cluster::builder().raft(3).shared_settings(USERS).start();
    let namesrv = cluster.namesrv.namesrv.clone();
    let admin = |line: &str| run_ok(&namesrv, &format!("{line} {ADMIN}"));
    let check = || {
        wait_for_status(&namesrv, ADMIN, 0, &[]);
        admin("produce orders x");
    };
    check();
    crate::catalog::Operator(namesrv.clone(), ADMIN).settled(4);
    for name in ["inner", "inner2"] {
        admin(&format!("user create {name} --type super --password {name}-secret"));
    }
    check();
    cluster.settings = USERS.replace("\"inner", "\"inner2");
    for id in 0..3 {
        cluster.stop(id);
        cluster.start(id);
        check();
        if id == 0 {
            std::fs::write(cluster.dir.join("namesrv.conf"), &cluster.settings).expect("write the file");
            cluster.kill_and_restart_namesrv();
            check();
        }
    }
    admin("user delete inner --yes");
    check();
    let log = cluster.namesrv.stderr();
    assert!(!log.contains("refused a sign-in") && !log.contains("innerClientAuthenticationCredentials"), "{log}");
    assert!(run(&namesrv, "topic list --access-key inner --secret-key inner-secret").stderr.contains("is not found"));
}

#[test]
fn deleting_the_initial_user_warns_that_it_returns() {
    let cluster = Cluster::builder().without_catalog().masters(1).shared_settings(USERS).start();
    wait_for_status(&cluster.namesrv.namesrv, ADMIN, 0, &[]);
    let admin = |line: &str| run_ok(&cluster.namesrv.namesrv, &format!("{line} {ADMIN}"));
    admin("user create root --type super --password root-secret");
    assert_eq!(admin("user delete root --dry-run").stderr, "");
    assert!(admin("user delete admin --yes").stderr.contains("admin is the initAuthenticationUser of broker-0"));
}

#[test]
fn empty_namesrv_without_a_broker_refuses_the_former_initial_password() {
    let mut cluster = Cluster::builder().masters(1).shared_settings(USERS).start();
    let namesrv = cluster.namesrv.namesrv.clone();
    wait_for_status(&namesrv, ADMIN, 0, &[]);
    crate::catalog::Operator(namesrv.clone(), ADMIN).settled(2);
    run_ok(&namesrv, &format!("user update admin --password changed {ADMIN}"));
    cluster.stop(0);
    std::fs::remove_dir_all(cluster.dir.join("namesrv")).expect("remove the NameServer's data");
    cluster.kill_and_restart_namesrv();
    let intrude = format!("admin createUser -b {namesrv} -u intruder -p secret -t Super {ADMIN}");
    assert!(run(&namesrv, &intrude).stderr.contains("is waiting for brokers"));

    cluster.start(0);
    wait_for_status(&namesrv, "--access-key admin --secret-key changed", 0, &[]);
    assert!(run(&namesrv, &intrude).stderr.contains("check signature failed"));
    assert!(!signs_in(&namesrv, "intruder", "secret"));
}
