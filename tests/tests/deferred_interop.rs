//! Tests that deferred messages survive moving the store from Skylark to Apache RocketMQ 5.3.3 and back. Whichever
//! broker has the store delivers each message when it is due, and never early (DEL-1, DEL-5).

use skylark_tests::{Java, Options, Server, TempDir, wait_for};
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

const TOPIC: &str = "store-waits";
const TIMERS: i64 = 60;
const LEVELS: i64 = 10;
/// Maximum number of duplicate deliveries. The timer checkpoint that Apache RocketMQ writes at shutdown may omit its
/// last second of deliveries, which Skylark then repeats.
const MAX_DUPLICATES: usize = 4;

fn now() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().expect("clock is after 1970").as_millis() as i64
}

#[test]
fn deferred_messages_survive_store_migration() {
    let tmp = TempDir::new();
    let java = Java::Broker.prepare();
    let server = Server::start(&tmp, &Options::default());
    server.create_topic(TOPIC, 1);
    let mut conn = server.connect();
    let send = |conn: &mut skylark_tests::Connection, n: i64, due: i64, delay_property: &str| {
        let properties = format!("UNIQ_KEY\u{1}K{n}\u{2}{delay_property}\u{2}");
        conn.start_send_with(TOPIC, 0, &properties, due.to_string().as_bytes()).expect("write to the server");
        let response = conn.read_response().expect("response");
        assert_eq!(response.code, 0, "{}", response.remark);
    };
    for n in 0..TIMERS {
        let due = now() + 1000 + 400 * n;
        send(&mut conn, n, due, &format!("TIMER_DELIVER_MS\u{1}{due}"));
    }
    for n in TIMERS..TIMERS + LEVELS {
        let due = now() + 10_000;
        send(&mut conn, n, due, "DELAY\u{1}3");
    }
    let wait_for_count = |server: &Server, count: i64| {
        let description = format!("{count} messages to be delivered");
        wait_for(&description, Duration::from_mins(1), || {
            (server.connect().max_offset(TOPIC, 0) >= count).then_some(())
        });
    };
    wait_for_count(&server, 4);
    assert!(server.stop().success());

    let dir = tmp.join("store").display().to_string();
    let file = tmp.join("manifest").display().to_string();
    let arguments = ["--dir", &dir, "--manifest", &file, "--await", &format!("{TOPIC}=40")];
    let (succeeded, reports) = java.start(tmp.path(), &arguments).finish();
    assert!(succeeded, "{reports:?}");

    let server = Server::start(&tmp, &Options::default());
    let mut conn = server.connect().allow_missing_crc();
    let mut counts = BTreeMap::new();
    wait_for("all messages to be delivered", Duration::from_mins(1), || {
        counts.clear();
        for record in conn.pull_all(TOPIC, 0, 0) {
            let due: i64 = String::from_utf8_lossy(&record.body).parse().expect("a time");
            assert!(record.stored >= due, "{} ms early", due - record.stored);
            *counts.entry(record.properties["UNIQ_KEY"].clone()).or_insert(0) += 1;
        }
        (counts.len() as i64 == TIMERS + LEVELS).then_some(())
    });
    let duplicates = counts.values().sum::<usize>() - counts.len();
    println!("{duplicates} duplicates");
    assert!(duplicates <= MAX_DUPLICATES, "{counts:?}");
}
