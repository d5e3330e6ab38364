//! Tests authentication and ACLs with the official Java clients (SEC-4, SEC-5), and mqadmin's user and ACL commands.

use std::fmt::Write as _;
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use skylark_tests::{Java, JavaClient, Options, Server, TempDir, binary, spawn_confined, wait_for};

const SETTINGS: &str = r#"authenticationEnabled=true
authorizationEnabled=true
initAuthenticationUser={"username":"admin","password":"12345678"}
transactionTimeOut=1000
transactionCheckInterval=1000
"#;

/// The client operations to run, each as `user:secret:action:topic:group`, with the expected result.
const STEPS: [(&str, &str); 10] = [
    ("alice:s3cret:send:mine:", "SEND_OK"),
    ("alice:s3cret:consume:mine:mine-push", "hello"),
    ("alice:s3cret:pull:mine:mine-pull", "FOUND"),
    // This producer commits only when the broker sends it a transaction check. The broker sends checks only to users
    // who may publish to the topic.
    ("alice:s3cret:transact:halves:mine-halves", "hello"),
    ("alice:wrong:queues:mine:", "CODE: 16  DESC: check signature failed"),
    ("::queues:mine:", "CODE: 16  DESC: username cannot be null"),
    ("bob:s3cret:queues:mine:", "CODE: 16  DESC: User:bob is not found"),
    (
        "alice:s3cret:send:readable:",
        "CODE: 16  DESC: User:alice has no permission to access Topic:readable from 127.0.0.1",
    ),
    ("alice:s3cret:queues:other:", "CODE: 16  DESC: User:alice has no permission to access Topic:other"),
    ("alice:s3cret:pull:mine:theirs", "CODE: 16  DESC: User:alice has no permission to access Group:theirs"),
];

#[test]
fn acls_apply_to_java_4_client() {
    let client = Java::Acl4.prepare();
    run_acl_steps(&[client.clone(), client.with_binary_headers()]);
}

#[test]
fn acls_apply_to_java_5_client() {
    let client = Java::Acl5.prepare();
    run_acl_steps(&[client.clone(), client.with_binary_headers()]);
}

fn run_acl_steps(clients: &[JavaClient]) {
    let tmp = TempDir::new();
    let file = tmp.join("broker.conf");
    std::fs::write(&file, SETTINGS).expect("write the config file");
    let options = Options::default().with(&["-c", &file.display().to_string()]);
    let mut server = Server::start(&tmp, &options);
    for line in [
        "updateTopic -t mine -r 1 -w 1",
        "updateTopic -t halves -r 1 -w 1",
        "updateTopic -t readable",
        "updateTopic -t other",
        "createUser -u alice -p s3cret",
        "createAcl -s User:alice -r Topic:mine,Topic:halves -a Pub,Sub",
        "createAcl -s User:alice -r Topic:readable,Group:mine* -a Sub",
    ] {
        run_as_admin(&server.namesrv, line);
    }
    for client in clients {
        let steps = STEPS.map(|(step, _)| step);
        let (_, reports) = client.start(tmp.path(), &[&[&*server.namesrv], &steps[..]].concat()).finish();
        assert_eq!(reports.len(), STEPS.len(), "{reports:?}");
        for ((step, expected), report) in STEPS.iter().zip(&reports) {
            assert!(report["said"].as_str().is_some_and(|output| output.contains(expected)), "{step}: {report}");
        }
    }
    server.assert_healthy();
    assert!(server.stop().success(), "the server did not stop cleanly");

    // Users and ACLs survive a restart, and the server's log contains no secrets (SEC-13).
    let server = Server::start(&tmp, &options);
    assert!(run_as_admin(&server.namesrv, "listAcl").contains("Group:mine*"));
    for secret in ["s3cret", "12345678"] {
        assert!(!server.stderr().contains(secret), "{}", server.stderr());
    }
}

/// A user who may run `cloneGroupOffset` needs no further permissions for the lookups that the command does first.
#[test]
fn clone_group_offset_needs_no_extra_permission() {
    let tmp = TempDir::new();
    let file = tmp.join("broker.conf");
    std::fs::write(&file, SETTINGS).expect("write the config file");
    let server = Server::start(&tmp, &Options::default().with(&["-c", &file.display().to_string()]));
    for line in [
        "updateTopic -t mine",
        "createUser -u alice -p s3cret",
        "createAcl -s User:alice -r Topic:mine -a Sub",
        "createAcl -s User:alice -r Group:mine* -a Get,Update",
    ] {
        run_as_admin(&server.namesrv, line);
    }
    let line = "cloneGroupOffset -s mine-old -d mine-new -t mine -o true";
    assert!(
        run_as(["alice", "s3cret"], &server.namesrv, line)
            .contains("offsets of topic mine from group mine-old to group mine-new")
    );
}

/// Brokers authenticate when they register with a NameServer, so that a broker cannot impersonate another broker
/// (SEC-5).
#[test]
fn namesrv_accepts_only_authenticated_brokers() {
    let tmp = TempDir::new();
    let settings = tmp.join("good.conf");
    let wrong_settings = tmp.join("bad.conf");
    let inner = |secret| {
        format!("innerClientAuthenticationCredentials={{\"accessKey\":\"inner\",\"secretKey\":\"{secret}\"}}\n")
    };
    std::fs::write(&settings, [SETTINGS, &inner("abcdefgh")].concat()).expect("write the config file");
    std::fs::write(&wrong_settings, [SETTINGS, &inner("guessed")].concat()).expect("write the config file");
    let start = |role: &str, name: &str, file: &Path, extra_args: &[&str]| {
        let stderr = File::create(tmp.join(name)).expect("create the stderr file");
        let mut command = Command::new(binary());
        command.args([role, "--listen", "127.0.0.1:0", "--json", "-c"]).arg(file).args(extra_args);
        let child = spawn_confined(command.stdout(Stdio::piped()).stderr(stderr)).expect("run skylark");
        let mut child = ChildGuard(child);
        let mut line = String::new();
        BufReader::new(child.0.stdout.take().expect("stdout is piped")).read_line(&mut line).expect("a line");
        let output: Value = serde_json::from_str(&line).unwrap_or_else(|error| panic!("{role}: {error}: {line}"));
        (child, output[role].as_str().expect("an address").to_owned())
    };
    let (_namesrv, namesrv) = start("namesrv", "namesrv", &settings, &[]);
    let broker = |name: &str, file| {
        let dir = tmp.join(&format!("store-{name}")).display().to_string();
        start("broker", name, file, &["--namesrv", &namesrv, "--name", name, "--dir", &dir]).0
    };
    let _brokers = [broker("known", &settings), broker("foreign", &wrong_settings)];
    let wait = |description: &str, ready: &dyn Fn() -> bool| {
        wait_for(description, Duration::from_secs(20), || ready().then_some(()));
    };
    wait("the broker with the wrong secret to be refused", &|| {
        std::fs::read_to_string(tmp.join("foreign")).is_ok_and(|stderr| stderr.contains("check signature failed"))
    });
    wait("the authenticated broker to register", &|| run_as_admin(&namesrv, "clusterList").contains("known"));
    assert!(!run_as_admin(&namesrv, "clusterList").contains("foreign"));
}

/// A child process that is killed on drop.
struct ChildGuard(Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Runs a `skylark admin` command as the initial super user.
fn run_as_admin(namesrv: &str, line: &str) -> String {
    run_as(["admin", "12345678"], namesrv, &format!("{line} -c DefaultCluster"))
}

fn run_as([user, secret]: [&str; 2], namesrv: &str, line: &str) -> String {
    let output = Command::new(binary())
        .arg("admin")
        .args(line.split(' '))
        .args(["-n", namesrv])
        .env("ROCKETMQ_ACCESS_KEY", user)
        .env("ROCKETMQ_SECRET_KEY", secret)
        .output()
        .expect("run skylark");
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("UTF-8 text")
}

/// mqadmin 5.3.3 commands, each with the substrings that it must print, separated by `;`.
const COMMANDS: &[(&str, &str)] = &[
    ("createUser -b @broker -u alice -p s3cret -t Normal", "create user to @broker success."),
    ("createUser -b @broker -u alice -p s3cret -t Normal", "CODE: 16;The user is existed"),
    ("updateUser -b @broker -u alice -s disable", "update user to @broker success."),
    ("getUser -b @broker -u alice", "#UserName;#Password;#UserType;#UserStatus;alice;Normal;disable"),
    ("listUser -b @broker", "#UserName;alice"),
    ("createAcl -b @broker -s User:alice -r Topic:t -a Pub,Sub -i 10.0.0.1 -d Allow", "create acl to @broker success."),
    ("updateAcl -b @broker -s User:alice -r Topic:t -a Pub -i 10.0.0.0/8 -d Deny", "update acl to @broker success."),
    (
        "getAcl -b @broker -s User:alice",
        "#Subject;#PolicyType;#Resource;#Actions;#SourceIp;#Decision;Custom;Topic:t;Pub;Deny",
    ),
    ("listAcl -b @broker", "#Subject;User:alice"),
    ("copyAcl -f @broker -t @broker", "copy acl of User:alice from @broker to @broker success."),
    // The source and the target are the same broker, so the target already has the user and the copy succeeds. A copy
    // to a broker that lacks the user would fail, because servers never reveal passwords (SEC-13).
    ("copyUser -f @broker -t @broker", "copy user of alice"),
    ("deleteAcl -b @broker -s User:alice -r Topic:t", "delete acl to @broker success."),
    ("deleteUser -b @broker -u alice", "delete user to @broker success."),
];

#[test]
fn mqadmin_manages_users_and_acls() {
    let tmp = TempDir::new();
    let mut server = Server::start(&tmp, &Options::default());
    server.create_topic("t", 1);
    let expand = |text: &str| text.replace("@broker", &server.broker);
    let lines = COMMANDS.iter().map(|(line, _)| expand(line).replace(' ', "\t"));
    let lines: Vec<_> = lines.map(|line| format!("{line}\t-n\t{}", server.namesrv)).collect();
    let file = tmp.join("commands");
    std::fs::write(&file, lines.join("\n")).expect("write the command file");
    let arguments = [&*server.namesrv, "t", "g", &file.display().to_string()];
    let (_, reports) = Java::Tools.prepare().start(tmp.path(), &arguments).finish();
    let mut output = reports.iter().filter(|report| report["kind"] == "command");
    let mut failures = String::new();
    for (line, expected) in COMMANDS {
        let report = output.next();
        let [out, code] =
            ["out", "code"].map(|name| report.and_then(|report| report[name].as_str()).unwrap_or("nothing"));
        let expected_code = if expected.starts_with("CODE") { "1" } else { "0" };
        if !expected.split(';').all(|part| out.contains(&expand(part)))
            || out.contains("s3cret")
            || code != expected_code
        {
            let _ = write!(failures, "\n--- {line}, exit code {code}:\n{out}");
        }
    }
    assert!(failures.is_empty(), "{failures}");
    server.assert_healthy();
}
