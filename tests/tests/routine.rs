//! Tests the routine operations on the hosts of `skylark config init`: restore, recovery, growth and new passwords.

use std::fs;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use skylark_tests::{Server, binary, wait_for};

use crate::cli_status::Outcome;
use crate::secured::Secured;

const TIMEOUT: Duration = Duration::from_mins(1);
const CONFIG: &str = "--config mq/server/broker.conf";

#[track_caller]
fn assert_outcome(outcome: &Outcome, code: i32, part: &str) {
    assert!(outcome.code == code && (outcome.stdout.contains(part) || outcome.stderr.contains(part)), "{outcome:?}");
}

fn bodies(cluster: &Secured, count: usize) -> Vec<Value> {
    let lines = cluster.run(&format!("consume orders --from earliest --count {count} --idle 30s --json")).stdout;
    lines.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON")["body"].take()).collect()
}

/// Waits until the cluster is healthy, and acknowledges any loss.
fn settle(cluster: &Secured) {
    wait_for("a healthy cluster", TIMEOUT, || (cluster.try_run("status --acknowledge").code == 0).then_some(()));
    cluster.wait_until_healthy();
}

#[test]
fn restore_returns_running_hosts_to_a_backup_and_fills_new_ones() {
    let cluster = Secured::init(&binary());
    let servers = cluster.start(&binary());
    for line in ["topic create orders --queues 1", "produce orders apple", "user create app --password app-secret"] {
        cluster.run(line);
    }
    cluster.run("backup monday.backup");
    cluster.run("produce orders mistake");

    let drill = cluster.run(&format!("restore monday.backup {CONFIG} --drill"));
    assert!(drill.stdout.contains("orders") && drill.stdout.contains("The drill passed"), "{drill:?}");
    assert!(!cluster.dir.join("skylark-drill").exists());
    let restore = format!("restore monday.backup {CONFIG}");
    assert_outcome(&cluster.try_run(&restore), 2, "Nothing was changed");
    cluster.run("user grant app --resource 'Cluster:*' --actions all");
    let stolen = cluster.try_run(&format!("{restore} --yes --access-key app --secret-key app-secret"));
    assert_outcome(&stolen, 1, "requires a super user");
    let whole = fs::read(cluster.dir.join("monday.backup")).expect("read the backup");
    fs::write(cluster.dir.join("cut.backup"), &whole[..whole.len() - 40]).expect("write a part");
    assert_outcome(&cluster.try_run(&format!("restore cut.backup {CONFIG} --yes")), 1, "is incomplete");
    assert_eq!(bodies(&cluster, 2), ["apple", "mistake"]);

    let restored = cluster.run(&format!("{restore} --yes"));
    assert!(restored.stdout.starts_with("This backup of broker-a started "), "{restored:?}");
    settle(&cluster);
    cluster.run("produce orders pear");
    assert_eq!(bodies(&cluster, 2), ["apple", "pear"]);
    assert!((1..=3).all(|host| cluster.store(host).join("replaced-1/commitlog").exists()));

    servers.into_iter().for_each(Server::kill);
    (1..=3).for_each(|host| fs::remove_dir_all(cluster.store(host)).expect("empty the store"));
    let _servers = cluster.start(&binary());
    cluster.run(&format!("{restore} --yes"));
    settle(&cluster);
    cluster.run("produce orders plum");
    assert_eq!(bodies(&cluster, 2), ["apple", "plum"]);
    cluster.run("user describe app");
}

#[test]
fn survivor_continues_after_the_loss_of_two_hosts() {
    let cluster = Secured::init(&binary());
    let mut servers = cluster.start(&binary());
    cluster.run("topic create orders --queues 1");
    cluster.run("produce orders apple");
    assert_outcome(&cluster.run("peers recover broker-a --yes"), 0, "Nothing to do");
    let survivor = servers.remove(1);
    let stats = format!("topic stats orders --broker {} --json", survivor.broker);
    wait_for("the survivor to have the message", TIMEOUT, || {
        cluster.try_run(&stats).stdout.contains(r#""max":1"#).then_some(())
    });
    servers.into_iter().for_each(Server::kill);

    wait_for("the remedy", TIMEOUT, || {
        cluster.try_run("status").stdout.contains("peers recover broker-a").then_some(())
    });
    assert_outcome(&cluster.try_run("peers recover broker-a"), 2, "acknowledged without n1 are lost");
    cluster.run("peers recover broker-a --yes");
    cluster.run("produce orders pear --timeout 30s");
    assert_outcome(&cluster.try_run("status"), 3, "has 1 member");

    // The former majority must not elect a leader of its own.
    let former = [1, 3].map(|host| Server::run(&cluster.dir, &mut cluster.up(&binary(), host)));
    wait_for("both to halt", TIMEOUT, || (survivor.stderr().matches("without this node").count() == 2).then_some(()));
    cluster.run("produce orders plum --timeout 30s");
    former.into_iter().for_each(Server::kill);
    let _new = [1, 3].map(|host| {
        fs::remove_dir_all(cluster.store(host)).expect("empty the store");
        Server::run(&cluster.dir, &mut cluster.up(&binary(), host))
    });
    settle(&cluster);
    assert_eq!(bodies(&cluster, 3), ["apple", "pear", "plum"]);
}

#[test]
fn replaced_hosts_do_not_serve_as_a_second_group() {
    let cluster = Secured::init(&binary());
    let mut servers = cluster.start(&binary());
    cluster.run("topic create orders --queues 1");
    let path = cluster.dir.join("mq/server/broker.conf");
    let old_settings = cluster.read("mq/server/broker.conf");
    let survivor = servers.remove(1);
    servers.into_iter().for_each(Server::kill);
    wait_for("the recovery", TIMEOUT, || {
        cluster.try_run("peers recover broker-a --yes").stdout.contains("Recovered").then_some(())
    });
    cluster.run("backup monday.backup");
    assert_outcome(
        &cluster.try_run(&format!("restore monday.backup {CONFIG} --yes")),
        1,
        "list the current members in peers",
    );
    cluster.run(&format!("config init other --peers {}", [1, 2, 3].map(|host| cluster.namesrv(host)).join(",")));
    assert_outcome(&cluster.try_run("peers replace other 127.0.0.1 127.0.0.4"), 1, "refuses the inner credentials");
    cluster.run("peers replace mq 127.0.0.1 127.0.0.4");
    cluster.run("peers replace mq 127.0.0.3 127.0.0.5");
    assert!(survivor.stop().success());
    let _survivor = Server::run(&cluster.dir, &mut cluster.up(&binary(), 2));
    cluster.run("produce orders pear --timeout 30s");

    fs::write(path, old_settings).expect("write the old hosts' settings");
    let former = [1, 3].map(|host| Server::run(&cluster.dir, &mut cluster.up(&binary(), host)));
    wait_for("the refusals", TIMEOUT, || {
        former.iter().all(|server| server.stderr().contains("another Raft group")).then_some(())
    });
    let sent = cluster.try_run(&format!("produce orders lost --timeout 10s --namesrv {}", cluster.namesrv(1)));
    assert_eq!(sent.code, 1, "{sent:?}");
}

#[test]
fn added_group_needs_an_unused_name() {
    let cluster = Secured::init(&binary());
    let _servers = cluster.start(&binary());
    let refuse = |flags: &str| -> Outcome {
        let mut up = Command::new(binary());
        up.args(["up", "--peers", "127.0.0.4", "--join", &cluster.namesrv(1), "--dir", "added"]);
        up.args(CONFIG.split(' ').chain(flags.split_whitespace())).current_dir(cluster.dir.path());
        up.output().expect("run skylark").into()
    };
    cluster.run("config renew mq --names 127.0.0.4");
    assert_outcome(&refuse(""), 2, "name the new group");
    assert_outcome(&refuse("--name broker-a"), 2, "already has a broker broker-a");
    cluster.wait_until_healthy();
}

#[test]
fn old_password_is_valid_only_during_the_overlap() {
    let cluster = Secured::init(&binary());
    let _servers = cluster.start(&binary());
    cluster.run("user create app --password first --type super");
    let sends = |password: &str| {
        cluster.try_run(&format!("produce orders x --access-key app --secret-key {password}")).code == 0
    };
    let posts = |password: &str| {
        let mut curl = Command::new("curl");
        curl.args(["-sf", "-d", "x", "--cacert", "mq/ca.pem", "-u", &format!("app:{password}")]);
        curl.arg(format!("https://{}/topics/orders", cluster.namesrv(2))).current_dir(cluster.dir.path());
        curl.output().expect("run curl").status.success()
    };
    let old_password = || cluster.run("user describe app --json").json()["oldPassword"].take();

    assert_outcome(
        &cluster.run("user update app --password second --overlap 1h"),
        0,
        "The old password is valid until",
    );
    assert_eq!(old_password()["clients"], serde_json::json!([]));
    assert_eq!(
        ["first", "second", "third"].map(|it| (sends(it), posts(it))),
        [(true, true), (true, true), (false, false)]
    );
    wait_for("the client", TIMEOUT, || (old_password()["clients"][0]["address"] == "127.0.0.1").then_some(()));
    assert!(!cluster.run("user list --json").stdout.contains("first"));

    cluster.run("user update app --overlap 1s");
    wait_for("the end of the overlap", TIMEOUT, || (!sends("first") && !posts("first")).then_some(()));
    assert_outcome(&cluster.run("user update app --overlap 1h"), 0, "No old password is valid");
    cluster.run("user update app --password third --overlap 1h");
    cluster.run("user update app --password fourth");
    assert_eq!(["second", "third", "fourth"].map(sends), [false, false, true]);
}

#[test]
fn inner_credentials_change_without_a_restart() {
    let cluster = Secured::init(&binary());
    let mut servers = cluster.start(&binary());
    cluster.run("topic create orders --queues 1");
    cluster.run("produce orders apple");
    cluster.run("backup before.backup");
    let old = cluster.setting("secretKey");
    cluster.run("peers rekey mq");
    let new = cluster.setting("secretKey");
    assert_outcome(&cluster.run("peers rekey mq"), 0, "Nothing was changed");
    assert!(new != old && new == cluster.setting("secretKey"));
    wait_for("the reloads", TIMEOUT, || {
        servers.iter().all(|server| server.stderr().matches("reloaded the inner").count() >= 3).then_some(())
    });
    cluster.run("user update inner --overlap 0s");
    assert_eq!(cluster.try_run(&format!("topic list --access-key inner --secret-key {old}")).code, 1);

    // The other two hosts have not restarted, and accept one that knows only the new secret.
    assert!(servers.remove(2).stop().success());
    fs::remove_dir_all(cluster.store(3)).expect("empty the store");
    servers.push(Server::run(&cluster.dir, &mut cluster.up(&binary(), 3)));
    cluster.wait_until_healthy();
    assert_outcome(&cluster.try_run(&format!("restore before.backup {CONFIG} --yes")), 2, "other inner credentials");
    cluster.run("restore before.backup --config mq/inner-until-*.conf --yes");
    settle(&cluster);
    assert_eq!(bodies(&cluster, 1), ["apple"]);
}

#[test]
fn restore_revives_no_inner_secret() {
    let cluster = Secured::init(&binary());
    let servers = cluster.start(&binary());
    let rekey = |round: usize| {
        cluster.run("peers rekey mq");
        wait_for("the reloads", TIMEOUT, || {
            servers.iter().all(|it| it.stderr().matches("reloaded the inner").count() >= 3 * round).then_some(())
        });
        cluster.run("user update inner --overlap 0s");
    };
    rekey(1);
    let revoked = cluster.setting("secretKey");
    fs::write(cluster.dir.join("old.conf"), cluster.read("mq/server/broker.conf")).expect("copy the settings");
    cluster.run("backup monday.backup");
    rekey(2);
    cluster.run("restore monday.backup --config old.conf --yes");
    settle(&cluster);
    assert_eq!(cluster.try_run(&format!("user list --access-key inner --secret-key {revoked}")).code, 1);
}
