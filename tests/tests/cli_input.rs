//! Tests the CLI with real-world input and output: text encodings and line endings, time formats, paths, warnings, and
//! message content with terminal escape sequences.

use std::fs;
use std::io::Write as _;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use serde_json::Value;
use skylark_tests::{Options, Server, TempDir, binary, wait_for};

fn run(args: &[&str], input: &[u8]) -> Output {
    let mut command = Command::new(binary());
    command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("run skylark");
    child.stdin.take().expect("stdin is piped").write_all(input).expect("write to stdin");
    child.wait_with_output().expect("wait for skylark")
}

fn stdout_of(args: &[&str], input: &[u8]) -> String {
    let output = run(args, input);
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("UTF-8 text")
}

fn fails(args: &[&str]) -> String {
    let output = run(args, b"");
    assert_eq!(output.status.code(), Some(2), "{args:?}: {output:?}");
    String::from_utf8(output.stderr).expect("UTF-8 text")
}

#[test]
fn produce_reads_lines_in_any_encoding() {
    let tmp = TempDir::new();
    let server = Server::start(&tmp, &Options::default());
    let text = "\u{feff}one\r\n\r\ntw\u{f6}\r\n";
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (topic, bytes) in [("Marked", text.as_bytes()), ("Wide", &utf16)] {
        stdout_of(&["produce", topic, "--quiet", "-n", &server.namesrv], bytes);
        let args = ["consume", topic, "--from", "first", "--count", "2", "--json", "-n", &server.namesrv];
        let lines = stdout_of(&args, b"");
        let mut bodies: Vec<String> = lines
            .lines()
            .map(|line| {
                serde_json::from_str::<Value>(line).expect("JSON")["body"].as_str().expect("UTF-8 text").to_owned()
            })
            .collect();
        bodies.sort();
        assert_eq!(bodies, ["one", "tw\u{f6}"], "{topic}");
    }
}

#[test]
fn produce_ends_a_line_at_a_lone_carriage_return() {
    let tmp = TempDir::new();
    let server = Server::start(&tmp, &Options::default());
    let text = "\u{feff}a\r\u{d0d}\r\nb\nc\r";
    let utf16 = |to: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(to).collect::<Vec<u8>>();
    for (topic, bytes) in [("utf8", text.into()), ("le", utf16(u16::to_le_bytes)), ("be", utf16(u16::to_be_bytes))] {
        server.create_topic(topic, 1);
        stdout_of(&["produce", topic, "--quiet", "-n", &server.namesrv], &bytes);
        let bodies: Vec<_> = server.connect().pull_all(topic, 0, 0).into_iter().map(|record| record.body).collect();
        assert_eq!(bodies, ["a", "\u{d0d}", "b", "c"].map(str::as_bytes), "{topic}");
    }
}

#[test]
fn message_content_is_escaped_in_terminal_output() {
    let tmp = TempDir::new();
    let server = Server::start(&tmp, &Options::default());
    let hostile = "a\u{1b}[2J\u{9b}31m\nb\u{202e}c";
    let property = format!("p={hostile}");
    let sent =
        ["produce", "T", "--tag", hostile, "--key", "k", "--property", &property, hostile, "-n", &server.namesrv];
    stdout_of(&sent, b"");
    let is_escaped =
        |text: &str| !text.chars().any(|c| c.is_control() && c != '\n' || ('\u{202a}'..='\u{202e}').contains(&c));
    for args in [
        &["consume", "T", "--from", "first", "--count", "1"][..],
        &["consume", "T", "--from", "first", "--count", "1", "--json"],
        &["query", "--topic", "T", "--key", "k"],
        &["admin", "queryMsgByKey", "-t", "T", "-k", "k"],
    ] {
        let output = terminal_output(&[args, &["-n", &server.namesrv]].concat());
        let lines = if args[0] == "admin" { 2 } else { 1 };
        assert!(is_escaped(&output) && output.lines().count() == lines, "{args:?}: {output:?}");
        if args.contains(&"--json") {
            assert_eq!(serde_json::from_str::<Value>(&output).expect("JSON")["tag"], hostile);
        }
    }
}

/// Runs the binary with a terminal as its standard output, and returns what it printed there.
fn terminal_output(args: &[&str]) -> String {
    let command = format!("NO_COLOR=1 '{}' {} 2>/dev/null", binary().display(), args.join(" "));
    let output = Command::new("script").args(["-qec", &command, "/dev/null"]).output().expect("run script");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text").replace("\r\n", "\n")
}

#[test]
fn ordinary_text_is_printed_unchanged() {
    let tmp = TempDir::new();
    let server = Server::start(&tmp, &Options::default());
    let ordinary = "{\"a\":\"x\\\"y\"} \u{4f60}\u{3000}\u{597d}\u{a0}\u{1f469}\u{200d}\u{1f4bb}";
    let sent = stdout_of(&["produce", "--topic", "T", ordinary, "--key", "k", "--json", "-n", &server.namesrv], b"");
    let sent: Value = serde_json::from_str(&sent).expect("JSON");
    assert_eq!((&sent["status"], &sent["topic"], &sent["offset"]), (&"SEND_OK".into(), &"T".into(), &0.into()));
    for args in [&["consume", "--topic", "T", "--from", "earliest", "--count", "1"][..], &["query", "T", "--key", "k"]]
    {
        let args = [args, &["-n", &server.namesrv]].concat();
        for output in [stdout_of(&args, b""), terminal_output(&args)] {
            assert!(output.ends_with(&format!(" #k {ordinary}\n")), "{args:?}: {output}");
        }
    }
    stdout_of(&["produce", "U", "a\tb\nc", "--key", "k", "-n", &server.namesrv], b"");
    assert!(stdout_of(&["query", "U", "--key", "k", "-n", &server.namesrv], b"").ends_with(" a\tb\nc\n"));
}

#[test]
fn commands_fail_if_their_output_is_lost() {
    let tmp = TempDir::new();
    let server = Server::start(&tmp, &Options::default());
    for line in ["produce T x --key k", "consume T --from earliest --count 1", "query T --key k", "topic list"] {
        let mut command = Command::new(binary());
        command.args(line.split(' ')).args(["-n", &server.namesrv]);
        let full = std::fs::File::options().write(true).open("/dev/full").expect("open /dev/full");
        let output = command.stdout(full).output().expect("run skylark");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(1) && stderr.contains("cannot write to standard output"),
            "{line}: {stderr}"
        );
    }
    assert!(!stdout_of(&["group", "list", "-n", &server.namesrv], b"").contains("skylark-consume"));
}

#[test]
fn consume_asks_for_a_group_if_the_broker_creates_none() {
    let tmp = TempDir::new();
    let server = Server::start(&tmp, &Options::default().with(&["--auto-create-subscription-group", "false"]));
    stdout_of(&["produce", "T", "x", "-n", &server.namesrv], b"");
    let output = run(&["consume", "T", "--from", "earliest", "--idle", "1m", "-n", &server.namesrv], b"");
    assert!(
        output.status.code() == Some(1) && String::from_utf8_lossy(&output.stderr).contains("pass --group"),
        "{output:?}"
    );
}

#[test]
fn all_commands_parse_times_alike() {
    let tmp = TempDir::new();
    let server = Server::start(&tmp, &Options::default());
    stdout_of(&["produce", "T", "old", "-n", &server.namesrv], b"");
    stdout_of(&["admin", "updateSubGroup", "-c", "DefaultCluster", "-g", "G", "-n", &server.namesrv], b"");
    let reset = ["admin", "resetOffsetByTime", "-g", "G", "-t", "T", "--yes", "-n", &server.namesrv, "-s"];
    let query = ["query", "--topic", "T", "--key", "k", "--from"];
    let consume = ["consume", "T", "--from"];
    let produce = ["produce", "T", "x", "--deliver-at"];
    for command in [&reset[..], &query, &consume, &produce] {
        let reason = fails(&[command, &["1766215420"]].concat());
        assert!(reason.contains("1970-01-21") && reason.contains("use 1766215420000"), "{reason}");
    }
    for time in ["2026-12-20#07:23:40:000", "2026-12-20T07:23:40Z", "1766215420000", "15m", "now", "0", "-1"] {
        stdout_of(&[&reset[..], &[time]].concat(), b"");
    }
}

#[test]
fn commands_warn_about_side_effects() {
    let tmp = TempDir::new();
    let server = Server::start(&tmp, &Options::default());
    let run_ok = |args: &[&str]| {
        let output = run(&[args, &["-n", &server.namesrv]].concat(), b"");
        assert!(output.status.success(), "{args:?}: {output:?}");
        (String::from_utf8(output.stdout).expect("UTF-8 text"), String::from_utf8(output.stderr).expect("UTF-8 text"))
    };
    run_ok(&["topic", "create", "T", "--queues", "4"]);
    run_ok(&["produce", "T", "1", "2", "3", "4"]);
    assert_eq!(run_ok(&["topic", "create", "T", "--queues", "4"]).1, "", "no warning when no queue becomes unreadable");
    let (_, note) = run_ok(&["topic", "create", "T", "--queues", "1"]);
    assert!(note.contains("the removed queues of topic T stay readable"), "{note}");
    run_ok(&["topic", "create", "T", "--queues", "4"]);
    let update =
        |flags: &[&str]| run_ok(&[&["admin", "updateTopic", "-c", "DefaultCluster", "-t", "T"], flags].concat());
    let (_, note) = update(&["-r", "2", "-w", "2"]);
    assert!(note.contains("the removed queues of topic T stay readable"), "{note}");
    let (done, _) = update(&["-p", "4"]);
    assert!(done.contains("2 read and 2 write queues (permission 4)"), "{done}");
    let (done, _) = update(&["-w", "3"]);
    assert!(done.contains("3 read and 3 write queues (permission 4)"), "{done}");
    update(&["-p", "6"]);
    let (bodies, _) = run_ok(&["consume", "T", "--from", "earliest", "--count", "4"]);
    assert_eq!(bodies.lines().count(), 4, "{bodies}");

    run_ok(&["admin", "updateSubGroup", "-c", "DefaultCluster", "-g", "G"]);
    let (deleted, _) = run_ok(&["admin", "deleteSubGroup", "-c", "DefaultCluster", "-g", "G", "--yes"]);
    assert!(deleted.contains("its offsets are kept") && deleted.contains("-r true"), "{deleted}");
    let (sent, _) = run_ok(&["produce", "T", "x", "--level", "25"]);
    assert!(sent.contains("or the broker's highest level, if lower"), "{sent}");
}

#[test]
fn consumer_status_reports_subscription_conflict() {
    const HEART_BEAT: i32 = 34;
    let tmp = TempDir::new();
    let server = Server::start(&tmp, &Options::default());
    stdout_of(&["topic", "create", "T", "-n", &server.namesrv], b"");
    // Apache's pull consumers cannot leave messages to another filter.
    let _consumers = ["a", "b"].map(|tags| {
        let subscription = serde_json::json!({ "topic": "T", "subString": tags, "tagsSet": [tags] });
        let consumer = serde_json::json!({
            "groupName": "G", "consumeType": "CONSUME_PASSIVELY", "messageModel": "CLUSTERING",
            "subscriptionDataSet": [subscription, { "topic": "%RETRY%G", "subString": "*" }],
        });
        let mut conn = server.connect();
        let heartbeat = serde_json::json!({ "clientID": tags, "consumerDataSet": [consumer] });
        assert_eq!(conn.call(HEART_BEAT, &[], heartbeat.to_string().as_bytes()).expect("a response").code, 0);
        conn
    });
    let stderr = wait_for("the conflict warning", Duration::from_secs(20), || {
        let output = run(&["admin", "consumerStatus", "-g", "G", "-n", &server.namesrv], b"");
        let stderr = String::from_utf8(output.stderr).expect("UTF-8 text");
        stderr.contains("subscription conflict").then_some(stderr)
    });
    assert!(stderr.contains("subscribes to T: a") && stderr.contains("subscribes to T: b"), "{stderr}");
}

#[test]
fn paths_are_expanded_or_rejected() {
    let tmp = TempDir::new();
    let file = tmp.path().join("broker.conf");
    let check = |text: &str| {
        fs::write(&file, text).expect("write the file");
        Command::new(binary())
            .args(["config", "show", "--config"])
            .arg(&file)
            .env("HOME", "/users/someone")
            .output()
            .expect("run skylark")
    };
    let output = check("storePathRootDir=~/rocketmq/store\n");
    assert!(String::from_utf8_lossy(&output.stdout).contains(" /users/someone/rocketmq/store "), "{output:?}");
    let refused = check("storePathRootDir=D:\\rocketmq\\store\n");
    assert_eq!(refused.status.code(), Some(2), "{refused:?}");
    assert!(fails(&["up", "--dir", "D:/rocketmq"]).contains("this system has no Windows drive D:"));
    assert!(
        fails(&["store", "verify", "--dir", "${DATA}/store"])
            .contains("an absolute path, because Skylark does not expand ${...} variables")
    );
}
