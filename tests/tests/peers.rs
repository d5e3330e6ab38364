//! Tests `skylark up --peers` and `skylark config init`. tests/browser/production.test.mjs follows the guide under load.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use skylark_tests::{Network, Options, Server, TempDir, binary, grpc, reserve_port, spawn_confined, wait_for};

use crate::catalog::Operator;
use crate::cli_status::Outcome;
use crate::front_door::USERS;
use crate::http_topics::client::{post, stream};
use crate::relay;

const TIMEOUT: Duration = Duration::from_mins(1);
const IPS: [&str; 4] = ["127.0.0.1", "127.0.0.2", "127.0.0.3", "127.0.0.4"];
const ADMIN: &str = "--access-key admin --secret-key admin-secret";
/// `app:app-secret`
const APP: &str = "Authorization: Basic YXBwOmFwcC1zZWNyZXQ=";

/// Four hosts with users, numbered from 1. A list of hosts is written as their digits, such as `"123"`.
struct Hosts {
    dir: TempDir,
    namesrv_port: u16,
}

impl Hosts {
    fn new(settings: &str) -> Self {
        let dir = TempDir::new();
        let [namesrv_port, listen, raft] = [(); 3].map(|()| reserve_port(&IPS));
        let settings = format!("{USERS}{settings}listenPort={listen}\nhaListenPort={raft}\n");
        fs::write(dir.join("broker.conf"), settings).expect("write the settings");
        Self { dir, namesrv_port }
    }

    fn list(&self, hosts: &str) -> String {
        hosts.chars().map(|host| format!("127.0.0.{host}:{}", self.namesrv_port)).collect::<Vec<_>>().join(",")
    }

    fn store(&self, host: u8) -> PathBuf {
        self.dir.join(&format!("store{host}"))
    }

    /// Returns `skylark SUBCOMMAND` with the store of `host`, but without its address.
    fn command(&self, subcommand: &str, host: u8, list: &str) -> Command {
        let mut command = Command::new(binary());
        command.args(subcommand.split(' ')).args(["--peers", &self.list(list), "--dir"]).arg(self.store(host));
        command.arg("--config").arg(self.dir.join("broker.conf"));
        command
    }

    fn up(&self, host: u8, list: &str) -> Command {
        let mut command = self.command("up --json", host, list);
        command.args(["--advertise", &format!("127.0.0.{host}")]);
        command
    }

    /// Starts hosts 1 to 3 with the given lists, and waits until the cluster is healthy and has a catalog.
    fn start(&self, lists: [&str; 3]) -> (Vec<Server>, Operator) {
        let servers = std::thread::scope(|scope| {
            let start = |(host, list)| scope.spawn(move || Server::run(&self.dir, &mut self.up(host, list)));
            let threads: Vec<_> = (1..).zip(lists).map(start).collect();
            threads.into_iter().map(|thread| thread.join().expect("the host starts")).collect()
        });
        let operator = Operator(self.list("123"), ADMIN);
        wait_until_healthy(&operator);
        (servers, operator)
    }

    /// Runs a single `skylark up` on the store of `host`, with the user `app` and the topic `orders`.
    fn run_single(&self, host: u8, bodies: &[&str]) {
        let config = self.dir.join("broker.conf").display().to_string();
        let server =
            Server::run(&self.dir, &mut Server::command(&self.store(host), &Options::default().with(&["-c", &config])));
        create_app(&Operator(server.namesrv.clone(), ADMIN));
        for body in bodies {
            post(&server.namesrv, "/topics/orders", &[APP], body.as_bytes()).ok();
        }
        assert!(server.stop().success());
    }
}

fn create_app(operator: &Operator) {
    operator.run("topic create orders --queues 1");
    operator.run("user create app --password app-secret");
    operator.run("user grant app --topic orders --actions pub,sub");
}

/// Returns the Raft group's entry in `skylark status`.
fn wait_until_healthy(operator: &Operator) -> Value {
    wait_for("a healthy group of three", TIMEOUT, || {
        let status = Some(operator.try_run("status --json")).filter(|outcome| outcome.code == 0)?.json();
        let group = &status["raftGroups"][0];
        let has_notes = status["notes"].as_array().is_some_and(|it| !it.is_empty());
        (group["members"].as_array()?.len() == 3 && !has_notes).then(|| group.clone())
    })
}

/// Runs the commands at the same time. Each must fail with a usage error, which is returned.
#[track_caller]
pub fn refusals<const N: usize>(commands: [&mut Command; N]) -> [String; N] {
    let mut children =
        commands.map(|it| spawn_confined(it.stdout(Stdio::null()).stderr(Stdio::piped())).expect("run skylark"));
    let wait = || {
        wait_for("the refusals", TIMEOUT, || {
            children.iter_mut().all(|it| matches!(it.try_wait(), Ok(Some(_)))).then_some(())
        });
    };
    if std::panic::catch_unwind(std::panic::AssertUnwindSafe(wait)).is_err() {
        for child in &mut children {
            drop(child.kill());
        }
    }
    children.map(|child| {
        let output = child.wait_with_output().expect("wait for skylark");
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        Outcome::from(output).stderr
    })
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in: {text}");
}

/// Returns the content of every file below `dir`.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let read = |path: PathBuf| {
        if path.is_dir() { files(&path) } else { [(path.clone(), fs::read(path).expect("read"))].into() }
    };
    fs::read_dir(dir).expect("list the directory").flat_map(|entry| read(entry.expect("an entry").path())).collect()
}

/// Returns the settings that `config show` attributes to `peers`.
fn derived(mut command: Command) -> BTreeMap<String, String> {
    let shown = Outcome::from(command.output().expect("run skylark")).stdout;
    let row = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [key, value, "peers"] => Some((key.to_owned(), value.to_owned())),
        _ => None,
    };
    shown.lines().filter_map(row).collect()
}

#[test]
fn every_host_serves_every_kind_of_client() {
    let hosts = Hosts::new("");
    let (servers, operator) = hosts.start(["123", "312", "231"]);
    assert_eq!(operator.settled(6)["owner"], "broker-a");
    create_app(&operator);
    for server in &servers {
        let address = &server.namesrv;
        let token = &server.token;
        post(address, "/topics/orders", &[APP], b"http").ok();
        assert_eq!(stream(address, "/topics/orders?from=first", &[APP]).body(), "http");
        assert_eq!(post(address, "/topics/orders", &[], b"anonymous").status, 401);
        let client = grpc::Client::connect(address).with_user("app", "app-secret");
        assert_eq!(client.call("SendMessage", &grpc::requests::send("orders", "A1", b"grpc")).code(), 20000);
        Operator(address.clone(), "--access-key app --secret-key app-secret").run("produce orders remoting");
        for other in &servers {
            assert_eq!(relay::call(address, token, &other.broker), Ok(0), "the console reaches each broker");
        }
    }
}

#[test]
fn separate_hosts_run_the_same_command() {
    let Some(network) = Network::new(4) else { return };
    let tmp = TempDir::new();
    let list = [network.host_name(1), network.address(2), network.host_name(0)].join(",");
    let init = Command::new(binary()).args(["config", "init", "--peers", &list]).arg(tmp.join("mq")).output();
    assert_eq!(Outcome::from(init.expect("run skylark")).code, 0);
    let up = |host: usize| {
        let mut command = network.command(host, &binary());
        command.args(["up", "--json", "--config"]).arg(tmp.join("mq/server/broker.conf"));
        command.arg("--dir").arg(tmp.join(&format!("store{host}")));
        command
    };
    let [unlisted] = refusals([&mut up(3)]);
    assert_contains(&unlisted, "none of these is a local address: 10.77.0.3, host0.test is 10.77.0.1, host1.test is");
    let servers = std::thread::scope(|scope| {
        let tmp = &tmp;
        let up = &up;
        let threads = [0, 1, 2].map(|host| scope.spawn(move || Server::run(tmp, &mut up(host))));
        threads.map(|thread| thread.join().expect("the host starts"))
    });
    assert_eq!(servers[0].playground, "https://host0.test:9876/");
    wait_for("a send", TIMEOUT, || {
        let mut shell = Command::new("sh");
        shell.args(["-c", r#". mq/admin.env && "$0" status && "$0" produce orders apple"#]).arg(binary());
        shell.current_dir(tmp.path()).output().expect("run the shell").status.success().then_some(())
    });
}

#[test]
fn stored_ids_and_members_take_precedence_over_the_list() {
    let hosts = Hosts::new("");
    let mut show = hosts.command("config show", 2, "321");
    show.args(["--advertise", "127.0.0.2"]);
    let first = derived(show);
    assert_eq!(first["namesrvAddr"], hosts.list("123").replace(',', ";"));
    assert_eq!(["dLegerSelfId", "dLegerGroup", "createCatalog"].map(|key| &*first[key]), ["n1", "broker-a", "true"]);

    let (mut servers, operator) = hosts.start(["123"; 3]);
    assert!(servers.remove(1).stop().success());
    // By this list alone, host 2 would be n0, and would not know which address is its own.
    let stored = derived(hosts.command("config show", 2, "234"));
    assert!(first.iter().all(|(key, value)| stored[key] == *value), "{first:?} {stored:?}");
    let [swapped] = refusals([hosts.command("up", 2, "123").args(["--advertise", "127.0.0.3"])]);
    assert_contains(&swapped, "belongs to node n1 at 127.0.0.2, which is not this host");
    let [unknown] = refusals([&mut hosts.up(4, "134")]);
    assert_contains(&unknown, "refuses 127.0.0.4, which is not a member of its Raft group");
    fs::rename(hosts.store(2), hosts.store(5)).expect("move the store");
    let [longer] = refusals([&mut hosts.up(2, "1234")]);
    assert_contains(&longer, "belongs to a Raft group of 127.0.0.1,127.0.0.2,127.0.0.3;");
    assert!(!hosts.store(2).exists() && !hosts.store(4).exists());

    let server = Server::run(&hosts.dir, &mut hosts.command("up --json", 5, "234"));
    wait_until_healthy(&operator);
    assert_contains(
        &server.stderr(),
        "the Raft group's members are 127.0.0.1,127.0.0.2,127.0.0.3, which take precedence",
    );
}

#[test]
fn emptied_host_does_not_reset_the_settings_of_the_cluster() {
    let hosts = Hosts::new("");
    let (mut servers, operator) = hosts.start(["123"; 3]);
    let settings = [("fileReservedTime", "24"), ("autoCreateTopicEnable", "false"), ("flushDiskType", "ASYNC_FLUSH")];
    for (key, value) in settings {
        operator.run(&format!("config set {key}={value}"));
    }
    assert!(servers.remove(0).stop().success());
    fs::remove_dir_all(hosts.store(1)).expect("empty the store");
    let _emptied = Server::run(&hosts.dir, &mut hosts.up(1, "123"));
    wait_until_healthy(&operator);
    for (key, value) in settings {
        assert_eq!(operator.run(&format!("config describe {key} --json")).json()["settings"][0]["value"], value);
    }
}

#[test]
fn mistakes_at_the_first_start_are_named_and_change_no_store() {
    let hosts = Hosts::new("mappedFileSizeCommitLog=1M\n");
    hosts.run_single(1, &["one"]);
    hosts.run_single(3, &[]);
    let before = files(hosts.dir.path());

    let [unlisted, twice, ambiguous] =
        refusals([&mut hosts.up(1, "234"), &mut hosts.up(1, "121"), &mut hosts.command("up", 1, "123")]);
    assert_contains(&unlisted, "this host, 127.0.0.1, is not in peers (127.0.0.2,127.0.0.3,127.0.0.4)");
    assert_contains(&twice, "127.0.0.1 is listed twice");
    assert_contains(&ambiguous, "choose one with --advertise");

    let [first, second] = refusals([&mut hosts.up(1, "123"), &mut hosts.up(2, "124")]);
    let ours = hosts.list("123");
    let theirs = hosts.list("124");
    assert_contains(&first, &format!("peers is {ours} on 127.0.0.1, but {theirs} on 127.0.0.2"));
    assert_contains(&second, &format!("peers is {theirs} on 127.0.0.2, but {ours} on 127.0.0.1"));

    let other_secret =
        ("SKYLARK_INNER_CLIENT_AUTHENTICATION_CREDENTIALS", r#"{"accessKey":"inner","secretKey":"another-one"}"#);
    for refusal in refusals([&mut hosts.up(1, "123"), hosts.up(2, "123").envs([other_secret])]) {
        assert_contains(&refusal, "set the same innerClientAuthenticationCredentials");
    }
    for refusal in refusals([&mut hosts.up(1, "123"), &mut hosts.up(3, "123")]) {
        assert_contains(&refusal, "each have a standalone server's data");
    }
    assert!(files(hosts.dir.path()) == before && !hosts.store(2).exists(), "a store was changed");
}

#[test]
fn group_of_one_grows_after_a_restart_with_a_longer_list() {
    let hosts = Hosts::new("");
    let first = Server::run(&hosts.dir, &mut hosts.up(3, "3"));
    let operator = Operator(first.namesrv.clone(), ADMIN);
    operator.settled(2);
    create_app(&operator);
    post(&first.namesrv, "/topics/orders", &[APP], b"one").ok();
    let [early] = refusals([&mut hosts.up(1, "123")]);
    assert_contains(&early, "restart its hosts with the new list");
    assert!(first.stop().success());

    let third = Server::run(&hosts.dir, &mut hosts.up(3, "123"));
    let others = [1, 2].map(|host| Server::run(&hosts.dir, &mut hosts.up(host, "123")));
    let group = wait_until_healthy(&Operator(hosts.list("123"), ADMIN));
    assert!(group["members"][0]["address"].as_str().is_some_and(|it| it.starts_with("127.0.0.3:")), "{group}");
    assert!(third.stop().success());
    let address = &others[0].namesrv;
    wait_for("a new leader", TIMEOUT, || (post(address, "/topics/orders", &[APP], b"two").status == 200).then_some(()));
    assert_eq!(stream(address, "/topics/orders?from=first", &[APP]).body(), "one");
}

#[test]
fn store_of_a_single_server_becomes_one_of_three() {
    for bodies in [&[][..], &["one", "two"]] {
        let hosts = Hosts::new("");
        hosts.run_single(2, bodies);
        let (mut servers, operator) = hosts.start(["123"; 3]);
        operator.settled(6);
        servers.remove(1).kill();
        let address = &servers[0].namesrv;
        wait_for("a new leader", TIMEOUT, || {
            (post(address, "/topics/orders", &[APP], b"new").status == 200).then_some(())
        });
        let mut events = stream(address, "/topics/orders?from=first", &[APP]);
        for body in bodies.iter().chain(&["new"]) {
            assert_eq!(events.body(), *body);
        }
    }
}

/// The new node resets its log to the start of the leader's, which restarts it within its process.
#[test]
fn emptied_host_rejoins_after_retention_has_deleted_the_start_of_the_log() {
    let hosts =
        Hosts::new("mappedFileSizeCommitLog=256K\nmaxLogBytes=1M\nmaxMessageSize=64K\ncleanResourceInterval=100\n");
    let (mut servers, operator) = hosts.start(["123"; 3]);
    create_app(&operator);
    wait_for("the first segment to be deleted", TIMEOUT, || {
        post(&servers[0].namesrv, "/topics/orders", &[APP], &[b'x'; 16_000]);
        [1, 2, 3].iter().all(|host| !hosts.store(*host).join("commitlog/00000000000000000000").exists()).then_some(())
    });
    // The limit has evicted unread messages.
    operator.try_run("status --acknowledge");
    servers.remove(2).kill();
    fs::remove_dir_all(hosts.store(3)).expect("empty the store");
    let mut server = Server::run(&hosts.dir, &mut hosts.up(3, "123"));
    wait_until_healthy(&operator);
    assert!(!hosts.store(3).join("commitlog/00000000000000000000").exists());
    post(&server.namesrv, "/topics/orders", &[APP], b"after").ok();
    server.assert_healthy();
}

#[test]
fn init_overwrites_nothing_and_issues_certificates_for_its_own_ca() {
    let tmp = TempDir::new();
    let run = |line: &str| {
        let output = Command::new(binary()).args(line.split(' ')).current_dir(tmp.path()).output();
        Outcome::from(output.expect("run skylark"))
    };
    assert_contains(&run("config init mq --peers a,b,A").stderr, "a is listed twice");
    assert_eq!(run("config init mq --peers 127.0.0.1,127.0.0.2,127.0.0.3 --names mq.example,::1").code, 0);
    let written = files(tmp.path());
    for path in written.keys() {
        let is_private = fs::metadata(path).expect("metadata").permissions().mode().trailing_zeros() >= 6;
        assert!(is_private || path.extension().is_some_and(|it| it == "pem"), "{}", path.display());
    }
    let again = run("config init mq --peers 127.0.0.4");
    assert!(again.code == 2 && files(tmp.path()) == written, "{again:?}");

    let check = |host: &str| {
        let settings = fs::read_to_string(tmp.join("mq/server/broker.conf")).expect("read the settings");
        let settings = settings.replace("peers=127.0.0.1,127.0.0.2,127.0.0.3", &format!("peers={host}"));
        fs::write(tmp.join("mq/server/host.conf"), settings).expect("write the settings");
        run("config check mq/server/host.conf").stdout
    };
    assert_contains(&check("127.0.0.2"), "The configuration is valid.");
    assert_contains(&check("127.0.0.4"), "server.pem is not valid for 127.0.0.4");
    let certificate = tmp.join("mq/server/server.pem");
    fs::remove_file(&certificate).expect("delete the certificate");
    assert_eq!(run("config init mq --peers 127.0.0.4").code, 0);
    assert_contains(&check("127.0.0.4"), "The configuration is valid.");
    assert!(written.iter().all(|(path, bytes)| *path == certificate || fs::read(path).is_ok_and(|it| it == *bytes)));
}
