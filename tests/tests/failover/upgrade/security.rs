//! Upgrades clusters with users or TLS from the last release in which most of their checks were optional. `config check`
//! must name everything that the new release would refuse.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use skylark::client::{Connector, Credentials, TlsClient, config};
use skylark_tests::{Cluster, Server, TempDir, binary, reserve_address, wait_for};

use super::super::{Load, TIMEOUT, TOPIC};
use super::old_program;
use crate::catalog::Operator;
use crate::cli_status::Outcome;
use crate::secured::Secured;

const USERS: &str = r#"authenticationEnabled=true
initAuthenticationUser={"username":"admin","password":"admin-secret"}
innerClientAuthenticationCredentials={"accessKey":"inner","secretKey":"inner-secret"}
"#;
const ADMIN: &str = "--access-key admin --secret-key admin-secret";

/// Returns the output of the new release's `config check`.
fn check(file: &Path, store: &Path) -> String {
    let output = Command::new(binary()).args(["config", "check"]).arg(file).arg("--dir").arg(store).output();
    let Outcome { stdout, stderr, .. } = output.expect("run skylark").into();
    stdout + &stderr
}

#[track_caller]
fn assert_names(output: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| output.contains(part)), "{parts:?} are not all in: {output}");
}

#[test]
#[ignore = "builds an earlier release; run `cargo xtask soak upgrade`"]
fn secured_hosts_upgrade_without_a_failed_send() {
    let old = old_program();
    let cluster = Secured::init(&old);
    let mut servers = cluster.start(&old);
    cluster.run(&format!("topic create {TOPIC} --queues 4"));
    cluster.run("user create app --password app-secret");
    cluster.run(&format!("user grant app --topic {TOPIC} --actions pub"));
    cluster.wait_until_healthy();
    let mut settings = config(&[1, 2, 3].map(|host| cluster.namesrv(host)).join(";"));
    settings.credentials = Some(Credentials::new("app", "app-secret"));
    let trust = cluster.dir.join("mq/ca.pem").display().to_string();
    let mut load = Load::run(settings, Connector::new(&TlsClient { trust, ..TlsClient::default() }).expect("the CA"));

    for host in [1, 2, 3] {
        let checked = cluster.run(&format!("config check mq/server/broker.conf --dir store{host}"));
        assert!(!checked.stdout.contains("refused"), "{checked:?}");
        assert!(servers.remove(0).stop().success());
        load.wait_for_more();
        servers.push(Server::run(&cluster.dir, &mut cluster.up(&binary(), host)));
        cluster.wait_until_healthy();
        load.wait_for_more();
    }
    load.finish();
    let history = load.history();
    assert_eq!(history.failed, [""; 0]);
    let stored = cluster.run(&format!("consume {TOPIC} --from earliest --idle 3s")).stdout;
    // Each line has a position and a body.
    let bodies: BTreeSet<_> = stored.lines().filter_map(|line| Some(line.split_once(' ')?.1.as_bytes())).collect();
    assert!(history.acked["broker-a"].values().all(|body| bodies.contains(&body[..])));
}

#[test]
#[ignore = "builds an earlier release; run `cargo xtask soak upgrade`"]
fn slave_upgrades_before_its_master() {
    let old = old_program();
    let cluster = Cluster::builder().shared_settings(USERS).namesrv_program(&old).start_namesrv();
    let port = reserve_address("127.0.0.1").replace("127.0.0.1:", "");
    let master_settings = format!("brokerName=a\nbrokerRole=SYNC_MASTER\nhaSlaves=127.0.0.1\nhaListenPort={port}\n");
    let start_master =
        |program: &Path, more: &str| cluster.start_broker_with("master", &(master_settings.clone() + more), program);
    let start_slave =
        |program: &Path| cluster.start_broker_with("slave", "brokerName=a\nbrokerRole=SLAVE\nbrokerId=1", program);
    // A send succeeds only once the slave has it.
    let operator = Operator(cluster.namesrv.namesrv.clone(), ADMIN);
    let replicate = || {
        wait_for("a replicated send", TIMEOUT, || (operator.try_run("produce orders apple").code == 0).then_some(()));
    };
    let master = start_master(&old, "");
    let slave = start_slave(&old);
    replicate();
    let checked = check(&cluster.dir.join("master.conf"), &cluster.dir.join("master"));
    assert_names(&checked, &["slave 127.0.0.1 is refused", "upgrade it before", "haAllowUnauthenticated=true"]);

    // The old slave speaks Apache's protocol.
    assert!(master.stop().success());
    let master = start_master(&binary(), "");
    wait_for("the refusal", TIMEOUT, || master.stderr().contains("the slave presents no credentials").then_some(()));
    assert!(master.stop().success());
    let master = start_master(&binary(), "haAllowUnauthenticated=true");
    replicate();
    assert!(master.stop().success());
    let master = start_master(&old, "");

    assert!(slave.stop().success());
    let _slave = start_slave(&binary());
    replicate();
    assert!(master.stop().success());
    let _master = start_master(&binary(), "");
    replicate();
}

#[test]
#[ignore = "builds an earlier release; run `cargo xtask soak upgrade`"]
fn raft_group_with_tls_and_no_ca_upgrades_with_one_setting() {
    let old = old_program();
    let mut group = Cluster::builder().raft(3).settings("tls.enable=true\n").namesrv_program(&old).start_namesrv();
    (0..3).for_each(|id| group.start_with(id, &old));
    let load = Load::start(&group);
    let checked = check(&group.dir.join("n0.conf"), &group.store(0));
    assert_names(&checked, &["tls.client.trustCertPath", "tls.client.authServer=false"]);

    group.settings += "tls.client.authServer=false\n";
    group.upgrade_namesrv();
    for id in 0..3 {
        group.stop(id);
        group.start(id);
        load.wait_for_more();
        group.wait_for_replication();
    }
    load.verify(&group);
}

#[test]
#[ignore = "builds an earlier release; run `cargo xtask soak upgrade`"]
fn check_names_each_user_without_permissions() {
    let dir = TempDir::new();
    let file = dir.join("broker.conf");
    fs::write(&file, USERS).expect("write the settings");
    let start = |program: &Path| {
        let mut command = Command::new(program);
        command.args(["up", "--json", "--namesrv=127.0.0.1:0", "--broker=127.0.0.1:0", "--config"]).arg(&file);
        Server::run(&dir, command.arg("--dir").arg(dir.join("store")))
    };
    let old = start(&old_program());
    let operator = Operator(old.namesrv.clone(), ADMIN);
    for line in ["topic create orders", "user create ann --password secret", "user create bob --password secret"] {
        operator.run(line);
    }
    assert_names(&check(&file, &dir.join("store")), &["skylark user grant ann", "skylark user grant bob"]);
    operator.run("user grant ann --topic orders --actions pub");
    assert!(!check(&file, &dir.join("store")).contains("ann"));

    let printed_token = old.token.clone();
    assert!(old.stop().success());
    let new = start(&binary());
    assert!(!new.token.is_empty() && new.token != printed_token);
    Operator(new.namesrv.clone(), "--access-key ann --secret-key secret").run("produce orders apple");
    let refused = Operator(new.namesrv.clone(), "--access-key bob --secret-key secret").try_run("produce orders apple");
    assert_names(&refused.stderr, &["permission"]);
    assert_names(&new.stderr(), &["user bob has no permissions"]);

    // A rollback prints a token again.
    assert!(new.stop().success());
    let old = start(&old_program());
    let printed_token = old.token.clone();
    assert!(old.stop().success());
    assert_ne!(start(&binary()).token, printed_token);
}
