//! Runs Apache's mqadmin 5.3.3 against Skylark and against Apache RocketMQ, with the same data. Every command must exit
//! with status 0 and print the same lines, except as listed in [`DIFFERENCES`] and docs/reference/compatibility.md.
//!
//! Lines are compared as a set, with most numbers replaced by `N` and whitespace collapsed. All commands run in one
//! JVM, except in soak mode, where each gets its own.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;

use skylark_tests::{Connection, Java, JavaClient, Options, Server, TempDir, code, soak, wait_for};

const TOPIC: &str = "mqadmin-topic";
const GROUP: &str = "mqadmin-group";

/// The commands to run. Words that start with `@` are placeholders, which this test or the Java test program fills in.
const COMMANDS: &[&str] = &[
    "clusterList",
    "clusterList -m",
    "brokerStatus -b @broker",
    "brokerStatus -c DefaultCluster",
    "topicList",
    "topicList -c",
    "topicStatus -t @topic",
    "topicRoute -t @topic",
    "topicRoute -t @topic -l",
    "topicClusterList -t @topic",
    "updateTopic -b @broker -t admin-one -r 4 -w 4",
    "updateTopic -c DefaultCluster -t admin-two -r 2 -w 2 -o true",
    "updateTopicPerm -b @broker -t admin-one -p 4",
    "updateTopicList -b @broker -f @dir/topics.json",
    "updateOrderConf -t admin-one -v broker-a:4 -m put",
    "updateOrderConf -t admin-one -m get",
    "updateOrderConf -t admin-one -m delete",
    "allocateMQ -t @topic -i 10.0.0.1,10.0.0.2",
    "updateSubGroup -b @broker -g admin-group",
    "updateSubGroup -c DefaultCluster -g admin-group -r 3",
    "updateSubGroupList -b @broker -f @dir/groups.json",
    "getConsumerConfig -g admin-group",
    "consumerProgress",
    "consumerProgress -g @group",
    "consumerProgress -g @group -t @topic -s true",
    "brokerConsumeStats -b @broker",
    "consumerConnection -g @group",
    "producerConnection -g @group-producer -t @topic",
    "producer -b @broker",
    "consumerStatus -g @group",
    "consumerStatus -g @group -i @client -s",
    "cloneGroupOffset -s @group -d admin-group -t @topic -o true",
    "setConsumeMode -b @broker -t admin-one -g admin-group -m POP -q 2",
    "setConsumeMode -c DefaultCluster -t admin-one -g admin-group -m PULL",
    "exportPopRecord -b @broker",
    "resetOffsetByTime -g @group-gone -t @topic -s -1",
    "resetOffsetByTime -g @group -t @topic -s now",
    "resetOffsetByTime -g @group -t @topic -s -1 -b @broker -q 0 -o 1",
    "skipAccumulatedMessage -g @group-gone -t @topic",
    "statsAll",
    "statsAll -a -t @topic",
    "queryCq -b @broker -t @topic -q 0 -i 0 -c 2 -g @group",
    "queryMsgById -t @topic -i @offsetMsgId",
    "queryMsgById -t @topic -i @msgId",
    "queryMsgById -t @topic -i @offsetMsgId -g @group -d @client",
    "queryMsgByKey -t @topic -k key-7",
    "queryMsgByUniqueKey -t @topic -i @msgId",
    "queryMsgTraceById -i @msgId",
    "queryMsgByOffset -t @topic -b broker-a -i @queue -o @offset",
    "printMsg -t @topic -d true",
    "printMsgByQueue -t @topic -a broker-a -i @queue -p true -d true",
    "sendMessage -t @topic -p hello -k k1 -c TagB",
    "consumeMessage -t @topic -g admin-tool -c 1",
    "sendMsgStatus -b broker-a -c 2",
    "checkMsgSendRT -t @topic -a 3 -s 10",
    "updateKvConfig -s ADMIN -k key -v value",
    "deleteKvConfig -s ADMIN -k key",
    "getNamesrvConfig",
    "updateNamesrvConfig -k orderMessageEnable -v true",
    "wipeWritePerm -b broker-a",
    "addWritePerm -b broker-a",
    "getBrokerConfig -b @broker",
    "getBrokerConfig -c DefaultCluster",
    "updateBrokerConfig -b @broker -k maxMessageSize -v 2097152",
    "cleanExpiredCQ -b @broker",
    "cleanUnusedTopic -b @broker",
    "deleteExpiredCommitLog -b @broker",
    "haStatus -b @broker",
    "resetMasterFlushOffset -b @broker -o 1",
    "exportConfigs -c DefaultCluster -f @dir",
    "exportMetadata -c DefaultCluster -f @dir",
    "exportMetadata -b @broker -t -f @dir",
    "exportMetadata -b @broker -g -f @dir",
    "exportMetrics -c DefaultCluster -f @dir",
    "deleteSubGroup -c DefaultCluster -g admin-group -r true",
    "deleteTopic -c DefaultCluster -t admin-one",
    "topicList",
    "clusterRT -a 2 -s 10 -i 3600",
    "startMonitoring",
];

/// Commands that run until they are killed.
const ENDLESS: &[&str] = &["clusterRT", "startMonitoring"];

/// Commands that are not run because Skylark lacks the feature, each with the reason. docs/reference/compatibility.md has the same
/// table.
const NOT_RUN: &[(&str, &str)] = &[
    ("addBroker removeBroker", "broker containers are not supported"),
    (
        "getSyncStateSet getBrokerEpoch getControllerMetaData getControllerConfig updateControllerConfig electMaster \
         cleanBrokerMetadata",
        "controller mode is not supported",
    ),
    (
        "getColdDataFlowCtrInfo updateColdDataFlowCtrGroupConfig removeColdDataFlowCtrGroupConfig setCommitLogReadAheadMode",
        "cold data is read like any other data",
    ),
    ("updateStaticTopic remappingStaticTopic", "static topics are not supported"),
    (
        "exportMetadataInRocksDB rocksDBConfigToJson checkRocksdbCqWriteProgress dumpCompactionLog",
        "RocksDB stores and compacted topics are not supported",
    ),
];

/// The mqadmin commands that are tested in `users.rs` instead of here.
const ACL_COMMANDS: &str =
    "createUser updateUser deleteUser getUser listUser copyUser createAcl updateAcl deleteAcl getAcl listAcl copyAcl";

/// Expected output differences: the command prefix, substrings of the differing lines (separated by `|`), and the
/// reason.
const DIFFERENCES: &[(&str, &str, &str)] = &[
    ("clusterList", "DefaultCluster broker-a", "the version is Skylark's"),
    ("brokerStatus", "ThreadPoolQueueCapacity", "only the thread pool sizes that rocketmq-exporter needs, as 0"),
    (
        "brokerStatus",
        "commitLogDiskRatio_",
        "no per-directory `commitLogDiskRatio`, because the commit log has one directory",
    ),
    (
        "brokerStatus",
        "brokerRole|commitLogFlushedOffset|Connected|damagedRanges|flushDiskType|groups|keepsRemovedQueues|pullsHeld|topics|trimmed",
        "Skylark adds its own statistics",
    ),
    ("topicList", SYSTEM_TOPICS, "Skylark has fewer system topics"),
    ("statsAll", SYSTEM_TOPICS, "Skylark has fewer system topics"),
    ("queryMsg", "Properties: ", "messages have a checksum property, `__CRC32#`"),
    ("queryMsg", "MessageTrack|url, https|See https", "errors from tracking a consumer group use Skylark's wording"),
    ("printMsg", "MSGID: ", "messages have a checksum property, `__CRC32#`"),
    ("consumeMessage", "MSGID: ", "messages have a checksum property, `__CRC32#`"),
    ("getNamesrvConfig", "", "lists only the settings that Skylark supports"),
    ("getBrokerConfig", "", "lists only the settings that Skylark supports, including its own"),
];

/// Substrings, separated by `|`, of the output lines that only Apache's broker produces. These lines list its extra
/// system topics, or a consumer group that is named after the test topic.
const SYSTEM_TOPICS: &str =
    "BenchmarkTest|_REPLY_TOPIC|OFFSET_MOVED_EVENT|RMQ_SYS_|SCHEDULE_TOPIC_XXXX|SELF_TEST_TOPIC|rmq_sys_|@topic @topic";

/// Commands whose output contains deterministic numbers. Numbers of up to three digits are compared exactly instead of
/// being masked.
const EXACT: &[&str] =
    &["topicStatus", "topicRoute", "allocateMQ", "consumerProgress -g", "getConsumerConfig", "queryCq"];

/// Commands for which only the header lines (`#...`) are deterministic.
const HEADERS_ONLY: &[&str] = &["statsAll -a", "consumerStatus -g @group -i", "checkMsgSendRT"];

/// The mqadmin commands that print key-value pairs whose values vary between runs. Only the keys are compared.
const KEYS_ONLY: &[&str] = &["brokerStatus"];

/// The one command that always runs in its own JVM. The others share a JVM unless `SKYLARK_SOAK` is set.
const OWN_PROCESS: &str = "topicStatus -t @topic";

/// Input files for `updateTopicList` and `updateSubGroupList`.
const FILES: [(&str, &str); 2] = [
    ("topics.json", r#"[{"topicName":"admin-three","readQueueNums":2,"writeQueueNums":2,"perm":6}]"#),
    ("groups.json", r#"[{"groupName":"admin-listed"}]"#),
];

#[test]
fn mqadmin_output_matches_apache_broker() {
    let ours = TempDir::new();
    let theirs = TempDir::new();
    let mut server = Server::start(&ours, &Options::default());
    let dir = theirs.join("store").display().to_string();
    let mut apache =
        Java::Broker.prepare().start(theirs.path(), &["--dir", &dir, "--serve", "true", "--segment", "67108864"]);
    let (namesrv, broker) = apache.wait_for_addresses();
    let tools = Java::Tools.prepare();
    let (ours, theirs) = std::thread::scope(|scope| {
        let theirs = scope.spawn(|| run_commands(&tools, &theirs, &namesrv, &broker));
        (
            run_commands(&tools, &ours, &server.namesrv, &server.broker),
            theirs.join().expect("run the commands against Apache's broker"),
        )
    });
    apache.kill();
    server.assert_healthy();
    let mut unexpected = String::new();
    let mut seen = BTreeSet::new();
    for (command, (theirs, ours)) in COMMANDS.iter().zip(theirs.iter().zip(&ours)) {
        for (side, line) in
            theirs.difference(ours).map(|line| ('<', line)).chain(ours.difference(theirs).map(|line| ('>', line)))
        {
            let difference = DIFFERENCES.iter().position(|(name, part, _)| {
                command.starts_with(name) && part.split('|').any(|part| line.contains(part))
            });
            seen.extend(difference);
            if difference.is_none() {
                let _ = writeln!(unexpected, "{command}\n  {side} {line}");
            }
        }
    }
    let obsolete = DIFFERENCES.iter().enumerate().filter(|(row, _)| !seen.contains(row));
    let obsolete: Vec<_> = obsolete.map(|(_, row)| row).collect();
    assert!(
        unexpected.is_empty() && obsolete.is_empty(),
        "< Apache, > Skylark:\n{unexpected}\nno longer different: {obsolete:?}"
    );
}

/// The Java program makes its own assertions, and reports the output of each mqadmin command.
#[test]
fn lite_groups_work_with_apaches_client_and_mqadmin() {
    let tmp = TempDir::new();
    let mut server = Server::start(&tmp, &Options::default());
    let (is_success, reports) = Java::Lite.prepare().start(tmp.path(), &[&server.namesrv, &server.broker]).finish();
    assert!(is_success, "{reports:#?}");
    for (command, expected) in [
        ("getBrokerLiteInfo", &["default 2000000 3 2 1", r#"Topic Meta: {"chat":60}"#, r#"{"chat":["workers"]}"#][..]),
        ("getParentTopicInfo", &["broker-a 60 3 3 [workers]"]),
        ("getLiteTopicInfo", &["broker-a 0 3 ", " true 1 [first@workers]"]),
        ("getLiteClientInfo", &["broker-a 2 ", "%LMQ%$chat$ann", "%LMQ%$chat$bob"]),
        ("getLiteGroupInfo", &["Total Lag Count: 3", " 1 ann 2 ", " 2 bob 1 "]),
        ("getLiteGroupInfo -l", &["broker-a 3 1 2 "]),
        ("triggerLiteDispatch", &["broker-a dispatched"]),
        ("queryMsgByKey", &["@chat@T@ann@"]),
        ("consumerProgress", &["Consume Diff Total: 3"]),
    ] {
        let report = reports.iter().find(|report| report["kind"] == command).expect(command);
        let out = report["out"].as_str().expect("the output").split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(expected.iter().all(|part| out.contains(part)), "{command} printed: {out}");
    }
    server.assert_healthy();
}

#[test]
fn compatibility_doc_lists_mqadmin_differences() {
    let text = std::fs::read_to_string("../docs/reference/compatibility.md").expect("docs/reference/compatibility.md");
    let different = DIFFERENCES.iter().map(|(command, _, reason)| ((*command).to_owned(), reason));
    let not_run = NOT_RUN.iter().map(|(names, reason)| (names.replace(' ', ", "), reason));
    for (command, reason) in different.chain(not_run) {
        let row = format!("| {command} | {reason} |");
        assert!(text.contains(&row), "docs/reference/compatibility.md lacks {row}");
    }
}

/// Normalizes a command's output into a set of lines that can be compared.
fn normalize(command: &str, out: &str) -> BTreeSet<String> {
    let [exact, headers_only, keys_only] =
        [EXACT, HEADERS_ONLY, KEYS_ONLY].map(|names| names.iter().any(|name| command.starts_with(name)));
    let word = |word: &str| {
        if exact && word.len() < 4 && word.parse::<u32>().is_ok() {
            return word.to_owned();
        }
        // Replace each run of hexadecimal digits that contains a decimal digit with `N`. This masks both numbers and
        // ids.
        let mut masked = String::new();
        for chunk in word.split_inclusive(|c: char| !c.is_ascii_hexdigit()) {
            let digits = chunk.trim_end_matches(|c: char| !c.is_ascii_hexdigit());
            masked += if digits.contains(|c: char| c.is_ascii_digit()) { "N" } else { digits };
            masked += &chunk[digits.len()..];
        }
        masked
    };
    // Skip retry topics. A consumer group gets an offset in its retry queue at its first pull, which may happen before
    // or after the command.
    let lines = out.lines().filter(|line| !line.starts_with("%RETRY%") && (!headers_only || line.starts_with('#')));
    let lines = lines.map(|line| if keys_only { line.split(':').next().unwrap_or_default() } else { line });
    lines.map(|line| line.split_whitespace().map(word).collect::<Vec<_>>().join(" ")).collect()
}

/// Runs all commands and returns their normalized output, with cluster-specific values replaced by placeholders.
fn run_commands(tools: &JavaClient, tmp: &TempDir, namesrv: &str, broker: &str) -> Vec<BTreeSet<String>> {
    let mut conn = Connection::connect(broker).expect("connect to the broker");
    conn.create_topic(TOPIC, 4);
    // Apache's first response to this request can take longer than mqadmin waits.
    conn.call(code::GET_BROKER_RUNTIME_INFO, &[], &[]).expect("the broker's statistics");
    let mut routes = Connection::connect(namesrv).expect("connect to the NameServer");
    wait_for("the topic's route", Duration::from_mins(1), || routes.has_route(TOPIC).then_some(()));
    for (name, text) in FILES {
        std::fs::write(tmp.join(name), text).expect("write the file");
    }
    let dir = tmp.path().display().to_string();
    let mut placeholders: Vec<(String, String)> =
        [("@namesrv", namesrv), ("@broker", broker), ("@topic", TOPIC), ("@group", GROUP), ("@dir", &*dir)]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into();
    let lines = COMMANDS.iter().map(|line| {
        let terminates = !ENDLESS.iter().any(|name| line.starts_with(name));
        let own_jvm_prefix = if *line == OWN_PROCESS || soak() && terminates { "apart " } else { "" };
        let line = placeholders
            .iter()
            .fold(format!("{own_jvm_prefix}{line} -n @namesrv"), |line, (name, value)| line.replace(name, value));
        line.replace(' ', "\t")
    });
    let file = tmp.join("commands");
    std::fs::write(&file, lines.collect::<Vec<_>>().join("\n")).expect("write the command file");
    let mut run = tools.start(tmp.path(), &[namesrv, TOPIC, GROUP, &file.display().to_string()]);
    let names = run.wait_for_report("commands");
    let names: BTreeSet<&str> = names["names"].as_str().expect("names").split(' ').collect();
    let ours = COMMANDS.iter().filter_map(|line| line.split(' ').next());
    let others = NOT_RUN.iter().map(|(names, _)| *names).chain([ACL_COMMANDS]).flat_map(str::split_whitespace);
    assert_eq!(
        ours.chain(others).collect::<BTreeSet<_>>(),
        names,
        "every mqadmin command must be in one of the tables"
    );
    let ready = run.wait_for_report("ready");
    let values = ready.as_object().expect("an object").iter();
    placeholders.extend(values.map(|(name, value)| (name.clone(), value.as_str().unwrap_or_default().to_owned())));
    placeholders.retain(|(_, value)| value.len() > 3);
    placeholders.sort_by_key(|(_, value)| std::cmp::Reverse(value.len()));
    let outputs = COMMANDS.iter().map(|line| {
        let report = run.next_report().unwrap_or_else(|| panic!("mqadmin exited during {line}"));
        assert_eq!(report["kind"], "command", "{report}");
        println!("{} ms for {line}", report["ms"]);
        let out = report["out"].as_str().unwrap_or_default();
        assert_eq!(report["code"], "0", "the exit code of {line} at {namesrv}, which printed:\n{out}");
        normalize(line, &placeholders.iter().fold(out.to_owned(), |out, (name, value)| out.replace(value, name)))
    });
    let outputs = outputs.collect();
    assert!(run.finish().0, "the Java test program reported a failure");
    outputs
}
