//! Tests that one `skylark admin` command changes users, ACLs and settings on every server of a cluster, or names the
//! servers that it missed.

use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use skylark_tests::{Cluster, Server, TempDir, binary, wait_for};

pub const AUTH: &str = r#"authenticationEnabled=true
authorizationEnabled=true
initAuthenticationUser={"username":"admin","password":"12345678"}
innerClientAuthenticationCredentials={"accessKey":"inner","secretKey":"abcdefgh"}
"#;
pub const MASTER: &str = "brokerName=a\nhaSlaves=127.0.0.1\n";
pub const SLAVE: &str = "brokerName=a\nbrokerRole=SLAVE\nbrokerId=1\n";

/// Starts a broker and waits until it is registered with each of `namesrvs`.
/// Starts a broker of a cluster without a catalog, whose commands go to each server.
pub fn start_broker(tmp: &TempDir, name: &str, namesrvs: &str, settings: &str) -> Server {
    let broker = Server::start_role(
        tmp,
        "broker",
        name,
        &format!("{AUTH}{}{settings}", skylark_tests::without_catalog(namesrvs)),
    );
    for namesrv in namesrvs.split(';') {
        wait_for("the broker to register", Duration::from_mins(1), || {
            admin(namesrv, "clusterList").ok().filter(|list| list.contains(&broker.broker))
        });
    }
    broker
}

/// Runs an admin command as the super user. Returns its stdout, or its stderr if it fails.
fn admin(namesrvs: &str, line: &str) -> Result<String, String> {
    let mut command = Command::new(binary());
    command.arg("admin").args(line.split(' ')).args(["-n", namesrvs, "--yes"]);
    let output = command.env("ROCKETMQ_ACCESS_KEY", "admin").env("ROCKETMQ_SECRET_KEY", "12345678").output();
    let output = output.expect("run skylark");
    let text = |bytes| String::from_utf8(bytes).expect("UTF-8 text");
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// Returns whether the output of the query `line` contains `text`, for each server.
fn shows<const N: usize>(addresses: [&str; N], line: &str, text: &str) -> [bool; N] {
    addresses.map(|address| admin(address, &format!("{line} -b {address}")).expect(line).contains(text))
}

#[test]
fn changes_reach_masters_slaves_and_namesrvs_and_can_be_repeated() {
    let tmp = TempDir::new();
    let first = Server::start_role(&tmp, "namesrv", "ns1", AUTH);
    let second = Server::start_role(&tmp, "namesrv", "ns2", AUTH);
    let namesrvs = format!("{};{}", first.namesrv, second.namesrv);
    let master = start_broker(&tmp, "master", &namesrvs, MASTER);

    let create = "createUser -c DefaultCluster -u alice -p s3cret -o json";
    let error = admin(&namesrvs, create).expect_err("the slave is down");
    assert!(error.contains("done on a, NameServer") && error.contains("Missed a slave of a"), "{error}");
    let slave = start_broker(&tmp, "slave", &namesrvs, SLAVE);
    let error = admin(&namesrvs, &create.replace("s3cret", "other")).expect_err("the name is taken");
    assert!(error.contains("The user is existed"), "{error}");
    let all = [&*master.broker, &*slave.broker, &*first.namesrv, &*second.namesrv];
    assert_eq!(shows(all, "listUser", "alice"), [true, false, true, true]);
    let output: Value = serde_json::from_str(&admin(&namesrvs, create).expect("repeated")).expect("JSON");
    let done = format!("createUser alice: done on a, a slave 1, NameServer {}, NameServer {}", all[2], all[3]);
    assert_eq!(output["done"], done);
    assert_eq!(shows(all, "listUser", "alice"), [true; 4]);

    for (change, query, text, expected) in [
        ("createAcl -s User:alice -r Topic:t -a Pub", "listAcl", "Pub", true),
        ("updateAcl -s User:alice -r Topic:t -a Sub", "listAcl", "Sub", true),
        ("deleteAcl -s User:alice", "listAcl", "Topic:t", false),
        ("updateUser -u alice -s disable", "listUser", "disable", true),
    ] {
        for _ in 0..2 {
            admin(&namesrvs, &format!("{change} -c DefaultCluster")).expect(change);
            assert_eq!(shows(all, query, text), [expected; 4], "{change}");
        }
    }
    admin(&namesrvs, "deleteAcl -c DefaultCluster -s User:typo").expect_err("no server has the user");
    admin(&namesrvs, "updateBrokerConfig -c DefaultCluster -k maxMessageSize -v 1234567").expect("updated");
    assert_eq!(shows([all[0], all[1]], "getBrokerConfig", "1234567"), [true; 2]);

    let down = first.namesrv.clone();
    let up = [&*slave.broker, &*second.namesrv];
    first.kill();
    master.kill();
    let error = admin(&namesrvs, "deleteUser -c DefaultCluster -u alice").expect_err("two servers are down");
    assert!(error.contains("Missed a:") && error.contains(&format!("Missed NameServer {down}")), "{error}");
    assert_eq!(shows(up, "listUser", "alice"), [false; 2]);
}

#[test]
fn disconnect_names_a_stopped_broker_even_without_cluster_permissions() {
    let tmp = TempDir::new();
    let namesrv = Server::start_role(&tmp, "namesrv", "ns", AUTH);
    let address = &*namesrv.namesrv;
    let [_running, stopped] = ["a", "b"].map(|name| start_broker(&tmp, name, address, &format!("brokerName={name}\n")));
    for line in ["createUser -u web -p s3cret", "createAcl -s User:web -r Namespace:web -a Delete"] {
        admin(address, line).expect(line);
    }
    let gone = stopped.broker.clone();
    stopped.kill();
    wait_for("the broker to leave", Duration::from_mins(1), || {
        admin(address, "departedBrokers").ok().filter(|list| list.contains(&gone))
    });
    let args = "user disconnect web alice --access-key web --secret-key s3cret -n".split(' ');
    let output = Command::new(binary()).args(args).arg(address).output().expect("run skylark");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && error.contains("done on a") && error.contains("Missed b: it is down"),
        "{error}"
    );
}

#[test]
fn namesrvs_without_authentication_are_skipped() {
    let tmp = TempDir::new();
    let first = Server::start_role(&tmp, "namesrv", "ns1", "");
    let second = Server::start_role(&tmp, "namesrv", "ns2", "");
    let namesrvs = format!("{};{}", first.namesrv, second.namesrv);
    let _master = start_broker(&tmp, "master", &namesrvs, "brokerName=a\n");
    first.kill();
    assert_eq!(admin(&namesrvs, "createUser -u alice -p s3cret").as_deref(), Ok("createUser alice: done on a\n"));
}

#[test]
fn shared_namesrv_keeps_a_user_until_the_last_cluster_deletes_it() {
    let tmp = TempDir::new();
    let namesrv = Server::start_role(&tmp, "namesrv", "ns", AUTH);
    let namesrv = &*namesrv.namesrv;
    let [a, b] = ["a", "b"]
        .map(|name| start_broker(&tmp, name, namesrv, &format!("brokerName={name}\nbrokerClusterName=c{name}\n")));
    admin(namesrv, "createUser -u alice -p s3cret").expect("created");
    admin(namesrv, "deleteUser -c ca -u alice").expect("deleted");
    assert_eq!(shows([&a.broker, &b.broker, namesrv], "listUser", "alice"), [false, true, true]);
    admin(namesrv, "deleteUser -c cb -u alice").expect("deleted");
    assert_eq!(shows([&a.broker, &b.broker, namesrv], "listUser", "alice"), [false; 3]);
}

#[test]
fn raft_group_needs_only_its_leader() {
    let mut group = Cluster::raft(3);
    let leader = group.leader();
    group.kill((leader + 1) % 3);
    // The command fails until the leader has registered.
    let output = wait_for("the command to succeed", Duration::from_mins(1), || {
        admin(&group.namesrv.namesrv, "updateBrokerConfig -c DefaultCluster -k maxMessageSize -v 1234567").ok()
    });
    assert!(output.contains("on 1 broker"), "{output}");
}
