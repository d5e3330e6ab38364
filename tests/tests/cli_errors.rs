//! Tests CLI errors for common mistakes. Each must print one line to stderr that names what to change, exit with a
//! non-zero status, and lose no data (STO-7, SEC-6).

use skylark_tests::{Options, Server, TempDir, binary, reserve_address, spawn_confined, wait_for};
use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Runs a command that must fail with a one-line error, and returns its stderr.
fn expect_failure(command: &mut Command) -> String {
    let mut child = spawn_confined(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()))
        .expect("run skylark");
    let exited = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        wait_for("the command to exit", Duration::from_secs(20), || child.try_wait().expect("poll the process"))
    }));
    if exited.is_err() {
        drop(child.kill());
    }
    let output = child.wait_with_output().expect("wait for skylark");
    let text = String::from_utf8(output.stderr).expect("stderr is UTF-8");
    assert!(exited.is_ok(), "{command:?} kept running instead of failing; stderr:\n{text}");
    assert!(!output.status.success(), "{command:?} succeeded; stderr:\n{text}");
    assert!(output.status.code().is_some(), "{command:?} was killed by a signal; stderr:\n{text}");
    assert!(!text.contains("panicked"), "{command:?} panicked:\n{text}");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "", "stdout must be empty");
    let lines: Vec<_> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    // Ignore the usage line and the --help hint that clap adds.
    let lines: Vec<_> =
        lines.into_iter().filter(|line| !line.contains("try '--help'") && !line.starts_with("Usage")).collect();
    assert_eq!(lines.len(), 1, "expected one line, got:\n{text}");
    text
}

fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "\"{part}\" is missing in: {text}");
    }
}

fn up(dir: &Path, namesrv: &str, broker: &str) -> Command {
    let mut command = Command::new(binary());
    command.args(["up", "--json", "--namesrv", namesrv, "--broker", broker, "--dir"]).arg(dir);
    command
}

#[test]
fn port_in_use() {
    let tmp = TempDir::new();
    let other = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let in_use = other.local_addr().expect("local address").to_string();
    let text = expect_failure(&mut up(&tmp.join("store"), "127.0.0.1:0", &in_use));
    assert_contains(&text, &[&in_use, "--broker"]);
    let text = expect_failure(&mut up(&tmp.join("store"), &in_use, "127.0.0.1:0"));
    assert_contains(&text, &[&in_use, "--namesrv"]);
}

/// Two brokers with the same name would overwrite each other's routes, so the NameServer rejects the second broker.
/// That broker logs an error and keeps retrying, because the first broker may stop.
#[test]
fn duplicate_broker_name() {
    let tmp = TempDir::new();
    let first = Server::start(&tmp, &Options::default());
    let mut command = Command::new(binary());
    command.args(["broker", "--listen", "127.0.0.1:0", "--namesrv", &first.namesrv, "--dir"]).arg(tmp.join("other"));
    let log = tmp.join("other.txt");
    let file = fs::File::create(&log).expect("create the stderr file");
    let mut second = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(file).spawn().expect("run skylark");
    let text = std::panic::catch_unwind(|| {
        wait_for("an error line", Duration::from_secs(20), || {
            fs::read_to_string(&log).ok().filter(|text| text.ends_with('\n'))
        })
    });
    let is_running = second.try_wait().expect("poll the process").is_none();
    drop((second.kill(), second.wait()));
    assert_contains(&text.expect("the second broker logs an error"), &["broker-a", &first.broker, "--name"]);
    assert!(is_running, "the second broker exited");
    first.create_topic("t", 1);
}

#[test]
fn unwritable_store_directory() {
    let tmp = TempDir::new();
    let file = tmp.join("file");
    fs::write(&file, "not a directory").expect("write the file");
    for dir in [file.join("store"), "/proc/skylark".into(), file] {
        let text = expect_failure(&mut up(&dir, "127.0.0.1:0", "127.0.0.1:0"));
        assert_contains(&text, &[&dir.display().to_string(), "--dir"]);
    }
    assert_eq!(fs::read_to_string(tmp.join("file")).expect("read the file"), "not a directory");
}

#[test]
fn store_directory_in_use() {
    let tmp = TempDir::new();
    let mut first = Server::start(&tmp, &Options::sync());
    let mut conn = first.connect();
    conn.create_topic("kept", 1);
    let send = |conn: &mut skylark_tests::Connection, text: &str| {
        conn.send("kept", 0, "", text.as_bytes()).expect("response").expect("send succeeds");
    };
    send(&mut conn, "before");
    let store = tmp.join("store");
    let text = expect_failure(&mut up(&store, "127.0.0.1:0", "127.0.0.1:0"));
    assert_contains(&text, &[&store.display().to_string(), "--dir"]);
    send(&mut conn, "after");
    first.assert_healthy();
    first.kill();
    let restarted = Server::start(&tmp, &Options::sync());
    let bodies: Vec<_> = restarted.connect().pull_all("kept", 0, 0).into_iter().map(|record| record.body).collect();
    assert_eq!(bodies, [b"before".to_vec(), b"after".to_vec()]);
}

#[test]
fn invalid_listen_address() {
    let tmp = TempDir::new();
    for bad in ["nonsense", "127.0.0.1", "127.0.0.1:99999", "127.0.0.1:", ":1", "http://127.0.0.1:1"] {
        let text = expect_failure(&mut up(&tmp.join("store"), "127.0.0.1:0", bad));
        assert_contains(&text, &[bad, "--broker"]);
        let text = expect_failure(&mut up(&tmp.join("store"), bad, "127.0.0.1:0"));
        assert_contains(&text, &[bad, "--namesrv"]);
    }
    assert!(!tmp.join("store").exists(), "a failed start created the store directory");
}

/// Listening on a non-loopback address without authentication and TLS requires `--insecure` (SEC-6).
#[test]
fn non_loopback_address_without_insecure_flag() {
    let tmp = TempDir::new();
    for open in ["0.0.0.0:0", "[::]:0"] {
        let text = expect_failure(&mut up(&tmp.join("store"), "127.0.0.1:0", open));
        assert_contains(&text, &["--insecure", open]);
        let text = expect_failure(&mut up(&tmp.join("store"), open, "127.0.0.1:0"));
        assert_contains(&text, &["--insecure", open]);
    }
}

#[test]
fn unknown_topic_with_auto_create_off() {
    let tmp = TempDir::new();
    let mut server = Server::start(&tmp, &Options::default().with(&["--auto-create-topic-enable", "false"]));
    let refusal =
        server.connect().send("absent", 0, "", b"body").expect("response").expect_err("the topic does not exist");
    assert_eq!(refusal.code, 17);
    assert_contains(&refusal.remark, &["absent"]);
    let text = expect_failure(Command::new(binary()).args(["produce", "--namesrv", &server.namesrv, "absent", "x"]));
    assert_contains(&text, &["absent", "create the topic"]);
    server.assert_healthy();
}

/// Without the `Sub` permission, `consume` must fail instead of waiting. No message arrives until the ACL changes, so
/// waiting would look like an empty topic.
#[test]
fn consumer_without_sub_permission() {
    let tmp = TempDir::new();
    let file = tmp.join("broker.conf");
    let admin = r#"initAuthenticationUser={"username":"admin","password":"12345678"}"#;
    fs::write(&file, format!("authenticationEnabled=true\nauthorizationEnabled=true\n{admin}\n"))
        .expect("write the file");
    let server = Server::start(&tmp, &Options::default().with(&["-c", &file.display().to_string()]));
    let run = |user: &str, text: &[&str]| {
        let mut command = Command::new(binary());
        command.args(text).args(["-n", &server.namesrv]);
        command.env("ROCKETMQ_ACCESS_KEY", user).env("ROCKETMQ_SECRET_KEY", "12345678");
        command
    };
    for text in [
        &["topic", "create", "mine"][..],
        &["topic", "create", "other"],
        &["admin", "createUser", "-u", "alice", "-p", "12345678"],
        &["admin", "createAcl", "-s", "User:alice", "-r", "Topic:mine,Group:good", "-a", "Sub"],
    ] {
        assert!(run("admin", text).status().is_ok_and(|status| status.success()), "{text:?}");
    }
    for (topic, group, resource) in [("mine", "bad", "Group:bad"), ("other", "good", "Topic:other")] {
        let text = expect_failure(&mut run("alice", &["consume", topic, "--group", group]));
        assert_contains(&text, &["User:alice has no permission", resource, "a super user can grant it"]);
    }
}

#[test]
fn no_server_at_address() {
    let address = reserve_address("127.0.0.1");
    let text = expect_failure(Command::new(binary()).args(["produce", "--namesrv", &address, "t", "x"]));
    assert_contains(&text, &[&address, "check the address and that the server is running"]);
}

#[test]
fn version_names_the_release_and_its_commit() {
    let stdout = |command: &mut Command| String::from_utf8(command.output().expect("run").stdout).expect("UTF-8");
    let version = stdout(Command::new(binary()).arg("--version"));
    let commit = version.strip_prefix(concat!("skylark ", env!("CARGO_PKG_VERSION"), " (")).expect(&version);
    let commit = commit.strip_suffix(")\n").expect(&version);
    let has_git = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.git")).exists();
    let kind = has_git.then(|| stdout(Command::new("git").args(["cat-file", "-t", commit])));
    assert_eq!(kind.as_deref().unwrap_or(commit), if has_git { "commit\n" } else { "unknown commit" });
}
