//! Tests `skylark admin`: mqadmin's command names and flags, table and JSON output, and confirmation of destructive
//! commands.

use std::process::{Command, Output, Stdio};
use std::time::Duration;

use serde_json::Value;
use skylark_tests::{Options, Server, TempDir, binary, wait_for};

struct AdminCli<'s>(&'s Server);

impl AdminCli<'_> {
    fn run(&self, args: &[&str]) -> Output {
        Command::new(binary())
            .args(args)
            .args(["-n", &self.0.namesrv])
            .stdin(Stdio::null())
            .output()
            .expect("run skylark")
    }

    /// Runs an admin command that must succeed, and returns its stdout.
    fn text(&self, line: &str) -> String {
        let line = line.replace("@broker", &self.0.broker);
        let args: Vec<&str> = ["admin"].into_iter().chain(line.split(' ')).collect();
        let output = self.run(&args);
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("UTF-8 text")
    }

    /// Runs an admin command with `-o json` and parses its output.
    fn json(&self, line: &str) -> Value {
        let text = self.text(&format!("{line} -o json"));
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{line}: invalid JSON ({error}): {text}"))
    }

    /// Runs an admin command that must fail, and returns its exit code and stderr.
    fn fails(&self, line: &str) -> (Option<i32>, String) {
        let args: Vec<&str> = ["admin"].into_iter().chain(line.split(' ')).collect();
        let output = self.run(&args);
        assert!(!output.status.success(), "{line} succeeded unexpectedly");
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

#[test]
fn commands_print_tables_and_json() {
    let tmp = TempDir::new();
    let mut server = Server::start(&tmp, &Options::default());
    let cli = AdminCli(&server);
    assert!(cli.text("updateTopic -c DefaultCluster -t T -r 4 -w 4").contains("4 read and 4 write queues"));
    for n in ["1", "2", "3"] {
        let sent = cli.run(&["produce", "T", &format!("body {n}"), "--key", &format!("k{n}")]);
        assert!(sent.status.success(), "{sent:?}");
    }
    assert!(cli.run(&["consume", "T", "--group", "G", "--from", "first", "--count", "3"]).status.success());

    assert!(cli.json("topicList").as_array().expect("a list").contains(&"T".into()));
    assert!(cli.text("topicList -c").contains('G'));
    let status = cli.json("topicStatus -t T");
    let since = |time: &str| cli.json(&format!("topicStatus -t T -s {time}"))[0]["offset"].clone();
    assert_eq!([since("0"), since("-1")], [status[0]["min"].clone(), status[0]["max"].clone()]);
    let total: i64 = status.as_array().expect("rows").iter().map(|row| row["max"].as_i64().expect("a number")).sum();
    assert_eq!((status.as_array().map(Vec::len), total), (Some(4), 3));
    assert_eq!(cli.json("topicRoute -t T")[0]["writeQueues"], 4);
    assert_eq!(cli.json("topicClusterList -t T")[0], "DefaultCluster");
    let list = cli.text("clusterList");
    assert!(list.starts_with("cluster") && list.contains("broker-a"), "{list}");
    wait_for("the first disk usage measurement", Duration::from_secs(10), || {
        cli.json("clusterList")[0]["diskRatio"].as_str()?.parse::<f64>().ok()
    });
    assert_eq!(cli.json("clusterList -m")[0]["inToday"], 3);
    assert_eq!(cli.json("brokerStatus -b @broker")["putMessageTimesTotal"], "3");
    assert_eq!(cli.json("getBrokerConfig -c DefaultCluster")["brokerName"], "broker-a");
    cli.text("updateBrokerConfig -b @broker -k maxMessageSize -v 2097152");
    assert_eq!(cli.json("getBrokerConfig -b @broker")["maxMessageSize"], "2097152");
    assert_eq!(cli.json("haStatus -b @broker")[0]["slaves"], 0);
    assert_eq!(cli.json("addWritePerm -b broker-a")[0]["broker"], "broker-a");
    cli.text("updateNamesrvConfig -k orderMessageEnable -v true");
    assert!(cli.text("getNamesrvConfig").contains(r#""orderMessageEnable": "true""#));
    assert_eq!(cli.text("updateKvConfig -s N -k K -v V"), "set K to V on 1 NameServer\n");
    cli.text("deleteKvConfig -s N -k K --yes");
    for clean in ["cleanExpiredCQ", "cleanUnusedTopic", "deleteExpiredCommitLog"] {
        cli.text(clean);
    }
    assert!(cli.text("updateTopicPerm -b @broker -t T -p 6").ends_with("has permission 6 on 1 broker\n"));
    assert_eq!(cli.text("queryMsgByKey -t T -k nothing"), "none\n");
    assert!(
        cli.text("setConsumeMode -c DefaultCluster -t T -g G -m POP")
            .contains("group G now consumes T in pop mode on 1 broker\n")
    );
    let stats = cli.json("statsAll -t T");
    assert_eq!((&stats[0]["group"], &stats[0]["in24h"]), (&"G".into(), &3.into()));
    let found = cli.json("queryMsgByKey -t T -k k2");
    let id = &found[0]["msgId"];
    let offset_id = &found[0]["offsetMsgId"];
    let id = id.as_str().expect("an id");
    let offset_id = offset_id.as_str().expect("an id");
    for line in [format!("queryMsgById -t T -i {offset_id}"), format!("queryMsgByUniqueKey -t T -i {id}")] {
        assert_eq!(cli.json(&line)["body"], "body 2", "{line}");
    }
    let queue = &found[0]["queue"];
    let offset = &found[0]["offset"];
    let message = cli.json(&format!("queryMsgByOffset -t T -b broker-a -i {queue} -o {offset}"));
    assert_eq!(message["offsetMsgId"], offset_id);
    assert_eq!(cli.json(&format!("queryCq -t T -q {queue} -i 0 -c 1"))[0]["index"], 0);
    cli.text("updateSubGroup -c DefaultCluster -g G -r 3");
    assert_eq!(cli.json("getConsumerConfig -g G")[0]["retryMaxTimes"], 3);
    assert_eq!(cli.json("consumerProgress -g G")[0]["behind"], 0);
    assert_eq!(cli.json("consumerProgress")[0]["group"], "G");
    assert!(cli.text("brokerConsumeStats -b @broker").contains('G'));
    assert_eq!(cli.json("producer -b @broker"), Value::Array(vec![]), "all producers have disconnected");
    assert!(cli.fails("consumerConnection -g G").1.contains("group G has no connected consumers"));
    assert_eq!(cli.json("consumerStatus -g G"), Value::Array(vec![]));
    cli.text("cloneGroupOffset -s G -d H -t T -o true");
    let cloned = cli.json("consumerProgress -g H");
    assert_eq!(cloned.as_array().map(Vec::len), Some(4), "{cloned}");
    assert!(cli.fails("cloneGroupOffset -s nosuch -d I -t T").1.contains("nosuch has no offsets in topic T"));
    for _ in 0..2 {
        assert!(cli.fails("getConsumerConfig -g nosuch").1.contains("group nosuch not found on any broker"));
    }
    let reset = cli.json("resetOffsetByTime -g G -t T -s 0 --yes");
    assert_eq!((reset.as_array().map(Vec::len), &reset[0]["offset"]), (Some(4), &0.into()));
    let lag = cli.json("consumerProgress -g G -t T");
    let lag: i64 = lag.as_array().expect("rows").iter().map(|row| row["behind"].as_i64().expect("a number")).sum();
    assert_eq!(lag, 3);
    assert_eq!(cli.json("skipAccumulatedMessage -g G -t T --yes").as_array().map(Vec::len), Some(4));
    cli.text("wipeWritePerm -b broker-a");
    assert_eq!(cli.json("topicRoute -t T")[0]["perm"], 4);
    cli.text("deleteSubGroup -c DefaultCluster -g G -r true --yes");
    assert!(cli.fails("consumerProgress -g G").1.contains("group G not found on any broker"));
    server.assert_healthy();
}

#[test]
fn bare_command_shows_help_despite_environment() {
    let run = |args: &[&str]| {
        let mut command = Command::new(binary());
        let output = command.args(args).env("NAMESRV_ADDR", "127.0.0.1:1").output().expect("run skylark");
        (
            output.status.code(),
            String::from_utf8(output.stdout).expect("UTF-8 text") + &String::from_utf8_lossy(&output.stderr),
        )
    };
    let (code, help) = run(&["admin"]);
    assert!(code == Some(2) && help.contains("consumerProgress") && help.contains("Examples:"), "{code:?} {help}");
    // Global options are listed separately from the command's own options.
    let (_, help) = run(&["admin", "topicStatus", "--help"]);
    let options = help.split("Options:").nth(1).and_then(|rest| rest.split("\n\n").next()).expect("options");
    assert!(
        options.contains("--topic") && !options.contains("--namesrvAddr") && !options.contains("--dry-run"),
        "{help}"
    );
}

#[test]
fn closed_output_pipe_does_not_panic() {
    let tmp = TempDir::new();
    let server = Server::start(&tmp, &Options::default());
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let mut command = Command::new(binary());
    command.args(["produce", "T", "a", "b", "-n", &server.namesrv]).stdin(Stdio::null());
    let status = command.stdout(writer.try_clone().expect("clone the pipe")).stderr(writer).status();
    assert_eq!(status.expect("run skylark").code(), Some(0));
}

#[test]
fn produce_reports_deferred_delivery() {
    let tmp = TempDir::new();
    let server = Server::start(&tmp, &Options::default());
    let sent = |args: &[&str]| {
        let output = AdminCli(&server).run(&[&["produce", "T", "body"], args].concat());
        String::from_utf8(output.stdout).expect("UTF-8 text").trim().to_owned()
    };
    assert!(sent(&["--deliver-at", "2020-01-01T00:00:00Z"]).contains('@'), "a past time delivers immediately");
    let later = sent(&["--delay", "30h"]);
    assert!(
        later.contains("/broker-a/") && later.contains(", to be delivered at 2") && !later.contains('@'),
        "{later}"
    );
    assert!(sent(&["--level", "18"]).ends_with(", to be delivered after delay level 18"));
}

#[test]
fn destructive_commands_need_confirmation() {
    let tmp = TempDir::new();
    let mut server = Server::start(&tmp, &Options::default());
    let cli = AdminCli(&server);
    cli.text("updateTopic -b @broker -t T");
    let planned = cli.text("deleteTopic -c DefaultCluster -t T --dry-run");
    assert!(planned.contains("would send DELETE_TOPIC_IN_BROKER to ") && planned.contains("DELETE_TOPIC_IN_NAMESRV"));
    let (code, reason) = cli.fails("deleteTopic -c DefaultCluster -t T");
    assert!(code == Some(2) && reason.contains("--yes") && reason.contains("--dry-run"), "{reason}");
    assert!(cli.json("topicList").as_array().expect("a list").contains(&"T".into()));
    cli.text("deleteTopic -c DefaultCluster -t T --yes");
    assert!(!cli.json("topicList").as_array().expect("a list").contains(&"T".into()));

    for (line, code, part) in [
        ("updateTopic -t T", 2, "-b HOST:PORT"),
        ("updateTopic -b 127.0.0.1:1 -t T -r many", 2, "--readQueueNums"),
        ("topicStatus -t No", 1, "No topic route info"),
        ("brokerStatus -c No", 1, "no broker is registered in cluster No"),
        ("brokerStatus -b 127.0.0.1:1", 1, "no response from 127.0.0.1:1"),
        ("deleteTopic -c DefaultCluster -t TBW102 --yes", 1, "it is a system topic"),
    ] {
        let (found, reason) = cli.fails(line);
        assert!(found == Some(code) && reason.contains(part), "{line}: {found:?} {reason}");
    }
    server.assert_healthy();
}
