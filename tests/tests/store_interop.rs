//! Tests moving a store directory back and forth between Skylark and Apache RocketMQ 5.3.3 (STO-4, STO-6, STO-7, ORD-1,
//! DEL-3, DEL-4). Each broker must serve every message that the other wrote and append to the same store, after a clean
//! shutdown and after a kill.

use skylark_tests::{Connection, Java, JavaClient, Manifest, Options, Random, Server, TempDir, wait_for};
use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

/// The line types to compare between the text dumps (manifests) of a Skylark store and an Apache RocketMQ store.
/// `group` is omitted, because only Apache RocketMQ's dump has it.
const COMMON_KINDS: [&str; 6] = ["message", "queue", "topic", "offset", "time", "key"];
pub const SMALL_SEGMENT: &str = "1048576";

/// The way in which a broker is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shutdown {
    Clean,
    Kill,
}

#[test]
fn java_store_round_trips_with_small_segments() {
    from_java_and_back(100_000, Some(SMALL_SEGMENT), Shutdown::Kill, Shutdown::Clean);
}

#[test]
fn java_store_round_trips_with_default_segments() {
    from_java_and_back(20_000, None, Shutdown::Clean, Shutdown::Kill);
}

#[test]
fn release_tier_skylark_store_round_trips_with_default_segments() {
    from_skylark_to_java(100_000, None, Shutdown::Clean, &Options::default());
}

#[test]
fn skylark_store_round_trips_with_small_segments() {
    from_skylark_to_java(20_000, Some(SMALL_SEGMENT), Shutdown::Kill, &Options::sync());
}

fn from_java_and_back(count: usize, segment: Option<&str>, java_shutdown: Shutdown, skylark_shutdown: Shutdown) {
    let tmp = TempDir::new();
    let java = Java::Broker.prepare();
    let first = run_java_broker(&java, &tmp, segment, count, true, java_shutdown, false);
    assert!(first.count("message") >= count, "Java wrote {} messages", first.count("message"));
    assert!(first.count("offset") > 100 && first.count("key") > 30 && first.count("group") == 5);

    let server = Server::start(&tmp, &Options::default());
    let mut conn = server.connect().allow_missing_crc();
    let found = Manifest::query(&mut conn, &first);
    first.assert_same(&found, &COMMON_KINDS, "Skylark on Java's store");
    let sent = send_mixed(&server, count / 10);
    let second = Manifest::query(&mut conn, &first);
    found.assert_subset(&second, &["message", "topic", "time"], "after Skylark appended");
    sent.assert_in(&second);
    shut_down(server, skylark_shutdown);

    let third = run_java_broker(&java, &tmp, segment, 2000, false, Shutdown::Clean, skylark_shutdown == Shutdown::Kill);
    second.assert_subset(&third, &["message", "topic", "time"], "Java after Skylark");
    sent.assert_in(&third);
    first.assert_subset(&third, &["group"], "Java after Skylark");

    let mut server = Server::start(&tmp, &Options::default());
    let last = Manifest::query(&mut server.connect().allow_missing_crc(), &third);
    third.assert_same(&last, &COMMON_KINDS, "Skylark after Java after Skylark");
    server.assert_healthy();
}

fn from_skylark_to_java(count: usize, segment: Option<&str>, shutdown: Shutdown, options: &Options) {
    let tmp = TempDir::new();
    let java = Java::Broker.prepare();
    let options = Options { broker: "[::1]:0", ..options.clone() };
    let options = segment.map_or(options.clone(), |size| options.with(&["--segment-size", size]));
    let server = Server::start(&tmp, &options);
    for mode in ["sync", "batch"] {
        let topic = format!("store-client-{mode}");
        server.create_topic(&topic, 3);
        let arguments = ["send", "--namesrv", &server.namesrv, "--mode", mode, "--count", "2000", "--topic", &topic];
        let (succeeded, reports) = Java::V5.prepare().start(tmp.path(), &arguments).finish();
        assert!(succeeded, "{reports:?}");
    }
    let sent = send_mixed(&server, count);
    let reference = sent.offsets();
    let first = Manifest::query(&mut server.connect(), &reference);
    assert!(first.count("message") >= count + 4000, "Skylark holds {} messages", first.count("message"));

    reference.assert_same(&first, &["offset"], "committed offsets");
    sent.assert_in(&first);
    // The broker saves consumer offsets only every few seconds, so wait for a save before stopping it. The loss of
    // unsaved commits in a kill is tested in `kill9::kill_after_commits` (DEL-4).
    let table = tmp.join("store/config/consumerOffset.json");
    wait_for("the offsets to be saved", Duration::from_secs(20), || {
        fs::read_to_string(&table).ok()?.contains(GROUPS[1]).then_some(())
    });
    shut_down(server, shutdown);

    let second = run_java_broker(&java, &tmp, segment, 0, false, Shutdown::Kill, shutdown == Shutdown::Kill);
    // After a kill, Apache RocketMQ discards its newest index file and reindexes only the last segments, so key lookups
    // are not compared in that case.
    let kinds = if shutdown == Shutdown::Kill { &COMMON_KINDS[..5] } else { &COMMON_KINDS };
    first.assert_same(&second, kinds, "Java on Skylark's store");

    let server = Server::start(&tmp, &options);
    let third = Manifest::query(&mut server.connect(), &second);
    second.assert_same(&third, kinds, "Skylark after Java");
    first.assert_subset(&third, &["key"], "Skylark after Java");
}

fn shut_down(mut server: Server, shutdown: Shutdown) {
    server.assert_healthy();
    match shutdown {
        Shutdown::Clean => assert!(server.stop().success(), "the server did not stop cleanly"),
        Shutdown::Kill => server.kill(),
    }
}

/// Runs Apache RocketMQ's broker on the store, adds `count` messages, and returns the store's manifest.
fn run_java_broker(
    java: &JavaClient,
    tmp: &TempDir,
    segment: Option<&str>,
    count: usize,
    with_deferred: bool,
    shutdown: Shutdown,
    expect_unclean: bool,
) -> Manifest {
    let dir = tmp.join("store").display().to_string();
    let file = tmp.join("manifest").display().to_string();
    let seed = count.to_string();
    let count = count.to_string();
    let mut arguments = vec!["--dir", &dir, "--manifest", &file, "--count", &count, "--seed", &seed];
    arguments.extend(segment.iter().flat_map(|size| ["--segment", size]));
    arguments.extend(with_deferred.then_some(["--later", "true"]).into_iter().flatten());
    arguments.extend((shutdown == Shutdown::Kill).then_some(["--hold", "true"]).into_iter().flatten());
    let mut run = java.start(tmp.path(), &arguments);
    let opened = run.wait_for_report("opened");
    assert_eq!(opened["abnormal"], expect_unclean.to_string(), "whether Java detected an unclean shutdown");
    run.wait_for_report("written");
    match shutdown {
        Shutdown::Clean => {
            let (succeeded, reports) = run.finish();
            assert!(
                succeeded && !fs::exists(tmp.join("store/abort")).expect("check for the abort file"),
                "{reports:?}"
            );
        }
        Shutdown::Kill => run.kill(),
    }
    Manifest::read(Path::new(&file))
}

/// The body and properties of a message.
type Message = (Vec<u8>, BTreeMap<String, String>);

/// The acknowledged messages by topic, queue id and offset, and the committed consumer offsets.
#[derive(Default)]
pub struct SentData {
    messages: HashMap<(String, i32, i64), Message>,
    offsets: Vec<String>,
}

impl SentData {
    pub fn offsets(&self) -> Manifest {
        self.offsets.iter().cloned().collect()
    }

    /// Asserts that `manifest` has each acknowledged message at its offset, with its body and properties.
    pub fn assert_in(&self, manifest: &Manifest) {
        let mut missing = self.messages.len();
        for fields in manifest.of_kind("message") {
            let position =
                (fields[0].to_owned(), fields[1].parse().expect("a queue"), fields[2].parse().expect("an offset"));
            let Some((body, properties)) = self.messages.get(&position) else { continue };
            missing -= 1;
            let length_crc = [body.len().to_string(), crc32fast::hash(body).to_string()];
            assert_eq!(fields[12..14], length_crc, "the body at {position:?}");
            let found: BTreeMap<&str, &str> = fields[14].split(';').filter_map(|item| item.split_once('=')).collect();
            for (name, value) in properties {
                assert_eq!(found.get(&**name), Some(&&**value), "property {name} at {position:?}");
            }
        }
        assert_eq!(missing, 0, "acked messages are missing");
    }
}

const GROUPS: [&str; 2] = ["store-group-3", "store-new-group"];
const IN_FLIGHT: usize = 32;

/// Sends a pipelined mix of single and batch messages, then commits consumer offsets.
pub fn send_mixed(server: &Server, count: usize) -> SentData {
    const TOPICS: [(&str, i32); 4] = [("store-plain", 8), ("store-keys", 3), ("store-mixed", 2), ("store-sent", 4)];
    let mut conn = server.connect();
    for (topic, queues) in TOPICS {
        server.create_topic(topic, queues as u32);
    }
    let mut random = Random::new(count as u64);
    let mut sent = SentData::default();
    let mut in_flight = HashMap::new();
    let mut number = 0;
    while number < count || !in_flight.is_empty() {
        if number < count && in_flight.len() < IN_FLIGHT {
            let (topic, queues) = random.pick(&TOPICS);
            let queue = random.below(queues as usize) as i32;
            let size = if random.below(40) == 0 { 1 + random.below(20) } else { 1 };
            let messages: Vec<_> = (number..number + size).map(|index| message(&mut random, index)).collect();
            number += size;
            let batch: Vec<u8> = messages
                .iter()
                .flat_map(|(body, properties)| Connection::batch_entry(body, &text(properties)))
                .collect();
            let opaque = if size > 1 {
                conn.start_send_batch(topic, queue, &batch)
            } else {
                conn.start_send_with(topic, queue, &text(&messages[0].1), &messages[0].0)
            };
            in_flight.insert(opaque.expect("write to the server"), (topic, queue, messages));
            continue;
        }
        let response = conn.read_response().expect("response");
        assert_eq!(response.code, 0, "a send was refused: {}", response.remark);
        let (topic, queue, messages) =
            in_flight.remove(&response.opaque).expect("response matches a request in flight");
        for (offset, message) in (response.number("queueOffset")..).zip(messages) {
            let before = sent.messages.insert((topic.to_owned(), queue, offset), message);
            assert!(before.is_none(), "an offset was assigned twice");
        }
    }
    for (group, (topic, queues)) in GROUPS.into_iter().flat_map(|group| TOPICS.map(|topic| (group, topic))) {
        for queue in 0..queues {
            let offset = conn.max_offset(topic, queue) / 2;
            conn.commit(group, topic, queue, offset);
            sent.offsets.push(format!("offset\t{topic}\t{group}\t{queue}\t{offset}"));
        }
    }
    sent
}

fn message(random: &mut Random, index: usize) -> Message {
    let size = match random.below(500) {
        0 => 50_000,
        1 => 1,
        _ => 1 + random.below(300),
    };
    let mut properties = BTreeMap::from([("UNIQ_KEY".to_owned(), format!("7F0000{index:010}"))]);
    let mut put = |name: &str, value: String| drop(properties.insert(name.to_owned(), value));
    match random.below(6) {
        0 => put("TAGS", random.pick(&["Aa", "BB", "Größe", "长"]).to_owned()),
        1 => put("KEYS", format!("sent-{index} 订单-{}", index % 50)),
        2 => put("名", "値🚀".to_owned()),
        3 if index % 100 == 3 => put("p", "x".repeat(20_000)),
        _ => {
            put("TAGS", format!("Tag{}", index % 5));
            put("KEYS", format!("sent-{index}"));
        }
    }
    (random.bytes(size), properties)
}

fn text(properties: &BTreeMap<String, String>) -> String {
    properties.iter().fold(String::new(), |text, (name, value)| text + name + "\u{1}" + value + "\u{2}")
}

/// A store that contains unsupported data is refused with an error that names the cause, and is not modified (STO-7).
#[test]
fn unsupported_stores_are_refused_and_left_unchanged() {
    let set_future_version = |bytes: &mut Vec<u8>| {
        let trailer = 4096 - 64;
        bytes[trailer + 8..][..4].copy_from_slice(&1000_u32.to_be_bytes());
        // In every checkpoint format version, the checksum covers all bytes except the checksum field.
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&bytes[..trailer + 12]);
        hasher.update(&bytes[trailer + 16..]);
        bytes[trailer + 12..][..4].copy_from_slice(&hasher.finalize().to_be_bytes());
    };
    let short_segment = "commitlog/00000000001073741824";
    let cases: [(&str, Option<&str>, &[&str]); 8] = [
        ("consumequeue/CURRENT", Some("MANIFEST-000004\n"), &["RocksDB", "defaultRocksDB"]),
        ("dledger-n0/data/00000000000000000000", Some("\0\0\0\u{1}"), &["dledger-n0", "DLedger"]),
        ("batchconsumequeue/T/0/00000000000000000000", Some("units"), &["BatchCQ"]),
        ("consumequeue_ext/T/0/00000000000000000000", Some("units"), &["enableConsumeQueueExt"]),
        ("compaction/compactionLog/T/0/00000000000000000000", Some("log"), &["COMPACTION"]),
        (short_segment, Some("not a whole segment"), &[short_segment, "19 bytes"]),
        ("commitlog/notes.txt", Some("mine"), &["notes.txt"]),
        ("checkpoint", None, &["checkpoint", "newer Skylark version", "1000"]),
    ];
    let tmp = TempDir::new();
    let server = Server::start(&tmp, &Options::sync().with(&["--segment-size", SMALL_SEGMENT]));
    server.create_topic("kept", 1);
    server.connect().send("kept", 0, "", b"kept").expect("response").expect("send succeeds");
    assert!(server.stop().success());
    let store = tmp.join("store");
    for (name, content, expected) in cases {
        let path = store.join(name);
        let before = fs::read(&path).ok();
        fs::create_dir_all(path.parent().expect("parent directory")).expect("access the directory");
        let bytes = content.map_or_else(|| before.clone().expect("a checkpoint"), |text| text.as_bytes().to_vec());
        let mut bytes = bytes;
        if content.is_none() {
            set_future_version(&mut bytes);
        }
        fs::write(&path, &bytes).expect("write the unsupported file");
        let snapshot = read_tree(&store);
        let output = Server::command(&store, &Options::default()).stdin(Stdio::null()).output().expect("run skylark");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{name}: {stderr}");
        assert!(
            expected.iter().all(|part| stderr.contains(part)) && stderr.contains("nothing was changed"),
            "{name}: {stderr}"
        );
        assert_eq!(read_tree(&store), snapshot, "{name}: the store was modified");
        match before {
            Some(before) => fs::write(&path, before).expect("restore the original file"),
            None => fs::remove_file(&path).expect("remove the unsupported file"),
        }
        let first = store.join(name.split('/').next().expect("a name"));
        if !matches!(
            first.file_name().and_then(|name| name.to_str()),
            Some("commitlog" | "consumequeue" | "checkpoint")
        ) {
            fs::remove_dir_all(first).expect("remove the unsupported directory");
        }
    }
    let server = Server::start(&tmp, &Options::default());
    assert_eq!(server.connect().pull_all("kept", 0, 0).len(), 1);
}

/// Returns the contents of every file under `path`, by relative path.
fn read_tree(path: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(path).expect("access the directory").flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.path().is_dir() {
            found.extend(read_tree(&entry.path()).into_iter().map(|(rest, bytes)| (format!("{name}/{rest}"), bytes)));
        } else {
            found.insert(name, fs::read(entry.path()).expect("read the file"));
        }
    }
    found
}
