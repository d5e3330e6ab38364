//! Measures the cost of messages that a topic keeps beyond their segments: send rate, disk space, startup, memory and key queries.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use skylark_tests::{Options, Server, TempDir, wait_for};

use crate::table::{Contender, Figures, contender};
use crate::topics::{self, Product, TopicServer};
use crate::work::{BODY, QUEUES, SendSpec, TOPIC, Workload, user_name};
use crate::{Args, load, nats};

const TIMEOUT: Duration = Duration::from_mins(10);
const RETENTION: &str = "+reserve.time=720";
const BUSY: &str = "Busy";
const PULL_MESSAGE: i32 = 11;
const READER_GROUP: &str = "SKYLARK_READER";
const DELETE_EXPIRED_COMMITLOG: i32 = 329;
/// The segment size of the startup benchmark.
const SEGMENT_BYTES: usize = 64 << 20;
/// The kept-rooms benchmark has one lite topic for this many of `--messages`, which makes 20,000 by default.
const MESSAGES_PER_ROOM: usize = 100;
/// The kept-quiet benchmark has one topic for this many of `--messages`, which makes 1,000 by default.
const MESSAGES_PER_QUIET_TOPIC: usize = 2000;

pub(crate) fn sends(args: &Args) -> Vec<Contender<'_>> {
    topics::contenders(args, |product, args| {
        let count = args.messages as usize / 2;
        let plain = send_at_limit(product, count, false).1;
        let mut figures = vec![("none kept, sends/s".into(), plain)];
        // An earlier release may not keep messages.
        if !matches!(product, Product::Baseline(_)) {
            let (server, rate) = send_at_limit(product, count, true);
            figures.extend([
                ("1% kept, sends/s".into(), rate),
                ("1% kept, % of none".into(), 100.0 * rate / plain),
                ("disk, % of the kept records".into(), 100.0 * disk_ratio(server)),
            ]);
        }
        figures
    })
}

/// Fills a server to its size limit, and returns the rate of `count` further sends. Every hundredth goes to [`TOPIC`].
fn send_at_limit(product: Product<'_>, count: usize, is_kept: bool) -> (TopicServer, f64) {
    nix::unistd::sync();
    let limit = (count * 200).max(20_000_000);
    let server = TopicServer::start(product, &["--max-log-bytes", &limit.to_string()]);
    server.create_topic(BUSY, "", Some(limit));
    server.create_topic(TOPIC, if is_kept { RETENTION } else { "" }, (!is_kept).then_some(limit / 100));
    let topics = [&[TOPIC][..], &[BUSY; 99]].concat();
    server.fill(&topics, limit / BODY);
    let started = Instant::now();
    server.fill(&topics, count);
    (server, count as f64 / started.elapsed().as_secs_f64())
}

/// Returns the disk space of the kept messages, relative to the size of their records.
fn disk_ratio(server: TopicServer) -> f64 {
    match server {
        TopicServer::Skylark(server, _, dir) => {
            let mut conn = server.connect();
            let records = conn.pull_all(TOPIC, 0, 0);
            conn.write(&load::pull_frame(records.len() as i64 - 1)).expect("pull the last record");
            let record_bytes = conn.read_response().expect("a response").body.len();
            assert!(server.stop().success(), "the server did not stop cleanly");
            let start = log_start(&dir);
            let kept = records.iter().filter(|record| record.position < start).count();
            allocated_bytes(&dir.join("store/kept")) / (kept * record_bytes) as f64
        }
        TopicServer::Nats(server) => {
            let request = || nats::request(&server.address, &format!("$JS.API.STREAM.INFO.{TOPIC}"), "");
            let bytes = wait_for("the stream's size", TIMEOUT, request)["state"]["bytes"].as_f64().expect("a size");
            allocated_bytes(&server.dir.join(&format!("n0/jetstream/$G/streams/{TOPIC}/msgs"))) / bytes
        }
    }
}

pub(crate) fn quiet(args: &Args) -> Vec<Contender<'_>> {
    let row = |topics: usize| {
        contender(format!("{topics} quiet topics"), move || {
            let [plain, short] = ["", "+reserve.time=2"].map(|attributes| send_beside_quiet_topics(topics, attributes));
            vec![
                ("no retention, CPU s".into(), plain),
                ("one retention, CPU s".into(), short),
                ("relative".into(), short / plain),
            ]
        })
    };
    let topics = args.messages as usize / MESSAGES_PER_QUIET_TOPIC;
    // Fewer topics would make the log smaller than a broker's minimum of 9 MiB.
    [topics.max(150), (10 * topics).max(300)].map(row).into()
}

/// Returns the broker's CPU time for turning a full log over four times. The log has 64 KiB for each of `count` quiet topics,
/// which get every twentieth send. An empty topic has `attributes`.
fn send_beside_quiet_topics(count: usize, attributes: &str) -> f64 {
    nix::unistd::sync();
    let limit = count * (64 << 10);
    let flags = ["--max-log-bytes", &limit.to_string(), "--max-topics", &(count + 100).to_string()];
    let server = TopicServer::start(Product::Skylark, &flags);
    let names: Vec<String> = (0..count).map(|n| format!("quiet-{n}")).collect();
    for name in names.iter().map(String::as_str).chain([BUSY]) {
        server.create_topic(name, "", None);
        add_reader(&server, name);
    }
    server.create_topic(TOPIC, attributes, None);
    let topics: Vec<&str> = names.iter().flat_map(|name| [BUSY; 19].into_iter().chain([name.as_str()])).collect();
    server.fill(&topics, 2 * limit / BODY);
    let before = load::cpu_seconds(server.pid());
    server.fill(&topics, 4 * limit / BODY);
    let seconds = load::cpu_seconds(server.pid()) - before;
    let has_parts = allocated_bytes(&server.dir().join("store/kept")) > 0.0;
    assert_eq!(has_parts, !attributes.is_empty(), "only the retention makes the broker keep messages");
    seconds
}

/// Reads a topic without a group. Until a topic has had a reader, the broker keeps its messages even without a retention.
fn add_reader(server: &TopicServer, topic: &str) {
    let TopicServer::Skylark(server, ..) = server else { return };
    let names = [("consumerGroup", READER_GROUP), ("topic", topic), ("subscription", "*")];
    let limits = [("maxMsgNums", "1"), ("sysFlag", "4")];
    let zeros =
        ["queueId", "queueOffset", "commitOffset", "suspendTimeoutMillis", "subVersion"].map(|name| (name, "0"));
    server.connect().call(PULL_MESSAGE, &[&names[..], &limits, &zeros].concat(), b"").expect("a response");
}

pub(crate) fn startup(args: &Args) -> Vec<Contender<'_>> {
    let row = |count| contender(format!("{count} kept messages"), move || measure_startup(count, args.rounds));
    [0, args.messages as usize / 2, args.messages as usize * 5].map(row).into()
}

/// Builds one store with `count` kept messages, and starts a broker on it `rounds` times.
fn measure_startup(count: usize, rounds: u32) -> Figures {
    let options = Options::default().with(&["--segment-size", &SEGMENT_BYTES.to_string()]);
    let batch = 50;
    let workload = Workload::sends(SendSpec { body: 16, json: false, batch });
    let dir = store_with_kept_messages(workload, count / batch, &options);
    let mut figures = Figures::new();
    for _ in 0..rounds {
        let started = Instant::now();
        let server = Server::start(&dir, &options);
        let mut conn = server.connect();
        conn.send(BUSY, 0, "", b"x").expect("a response").expect("the broker accepts the send");
        figures.push(("first send, ms".into(), started.elapsed().as_secs_f64() * 1e3));
        figures.push(("memory, MiB".into(), load::anonymous_mib(server.pid())));
        let end = conn.max_offset(TOPIC, 0);
        for offset in (0..1000).map(|sample| end * sample / 1000).filter(|offset| *offset < end) {
            let pulled = conn.pull(TOPIC, 0, offset, 1, "*").expect("a response");
            assert_eq!(pulled.records.first().map(|record| record.offset), Some(offset));
        }
        figures.push(("memory after reads, MiB".into(), load::anonymous_mib(server.pid())));
        assert!(server.stop().success(), "the server did not stop cleanly");
    }
    figures.push(("parts, MB".into(), allocated_bytes(&dir.join("store/kept")) / 1e6));
    figures
}

pub(crate) fn rooms(args: &Args) -> Vec<Contender<'_>> {
    let count = args.messages as usize;
    let rooms = args.messages as usize / MESSAGES_PER_ROOM;
    let row = |count| {
        contender(format!("{count} messages in {rooms} rooms"), move || measure_rooms(count, rooms, args.rounds))
    };
    [count, 10 * count].map(row).into()
}

/// Builds one store with `count` kept messages in `rooms` lite topics, and starts a broker on it `rounds` times.
fn measure_rooms(count: usize, rooms: usize, rounds: u32) -> Figures {
    let options = Options::default().with(&["--segment-size", &SEGMENT_BYTES.to_string()]);
    let dir = store_with_kept_messages(Workload::user_sends(40, true).for_users(rooms), count, &options);
    let mut figures = Figures::new();
    for _ in 0..rounds {
        let server = Server::start(&dir, &options);
        figures.push(("startup CPU, s".into(), load::cpu_seconds(server.pid())));
        figures.push(("memory, MiB".into(), load::anonymous_mib(server.pid())));
        assert!(server.stop().success(), "the server did not stop cleanly");
    }
    figures
}

pub(crate) fn keys(args: &Args) -> Vec<Contender<'_>> {
    let row = |count| contender(format!("{count} kept messages"), move || measure_key_queries(count, args.rounds));
    [args.messages as usize, 10 * args.messages as usize].map(row).into()
}

/// Builds one store with `count` kept messages that have distinct keys, and queries one key after each of `rounds` starts.
fn measure_key_queries(count: usize, rounds: u32) -> Figures {
    let options = Options::default().with(&["--segment-size", &SEGMENT_BYTES.to_string()]);
    let dir = store_with_kept_messages(Workload::keyed_sends(40).for_users(count), count, &options);
    let mut figures = Figures::new();
    for round in 0..rounds as usize {
        let server = Server::start(&dir, &options);
        let mut conn = server.connect();
        let pid = server.pid();
        let bytes = bytes_read(pid);
        let cpu = load::cpu_seconds(pid);
        assert_eq!(conn.query_by_key(TOPIC, &user_name(count * round / rounds as usize)).len(), 1);
        figures.push(("read, MB".into(), (bytes_read(pid) - bytes) / 1e6));
        figures.push(("CPU, s".into(), load::cpu_seconds(pid) - cpu));
        assert!(server.stop().success(), "the server did not stop cleanly");
    }
    figures
}

/// Returns the bytes that a process has read with system calls.
fn bytes_read(pid: u32) -> f64 {
    let io = fs::read_to_string(format!("/proc/{pid}/io")).expect("server is running");
    io.lines().find_map(|line| line.strip_prefix("rchar: ")?.parse().ok()).expect("an rchar line")
}

/// Sends `requests` requests of a workload, and has retention delete their segments.
fn store_with_kept_messages(mut workload: Workload, requests: usize, options: &Options) -> TempDir {
    let (dir, server) =
        crate::start(&options.clone().with(&["--file-reserved-time=0", "--clean-resource-interval=100"]));
    let mut conn = server.connect();
    conn.create_topic_with(TOPIC, QUEUES as u32, RETENTION);
    conn.create_topic(BUSY, 1);
    load::send_count(&server.broker, &mut workload, 64, requests);
    // Retention never deletes the last segment, so other messages must fill it.
    load::send_count(&server.broker, &mut Workload::topic_sends(&[BUSY]), 64, SEGMENT_BYTES / BODY);
    wait_for("the deletion of the segments", TIMEOUT, || {
        conn.call_ok(DELETE_EXPIRED_COMMITLOG, &[]);
        (conn.min_offset(BUSY, 0) > 0).then_some(())
    });
    assert!(server.stop().success(), "the server did not stop cleanly");
    dir
}

/// Returns the position of the first segment.
fn log_start(dir: &TempDir) -> i64 {
    let segments = fs::read_dir(dir.join("store/commitlog")).expect("list the segments").flatten();
    segments.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).min().expect("a segment")
}

/// Returns the disk space of the files directly in `dir`.
fn allocated_bytes(dir: &Path) -> f64 {
    let files = fs::read_dir(dir).into_iter().flatten().flatten();
    files.filter_map(|entry| entry.metadata().ok()).map(|file| file.blocks() * 512).sum::<u64>() as f64
}
