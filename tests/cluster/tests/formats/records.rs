//! Tests the encoding and decoding of records, batches, properties and ids against the golden vectors (STO-2, SEC-14).

use std::net::{IpAddr, SocketAddr};

use golden::{bytes, vector, vectors};
use serde_json::Value;
use skylark_core::ids::LogPos;
use skylark_core::record::compression::decompress;
use skylark_core::record::unique_key::UniqueKeys;
use skylark_core::record::{
    DelayLevels, MAX_PROPERTIES, NewRecord, Record, RecordError, ScanResult, batch, crc, java_hash, offset_id,
    parse_offset_id, properties, scan,
};
use skylark_core::time::{Instant, Now, Unix};
use skylark_core::wire::codes::Code;
use skylark_store::consume_queue::{CqUnit, UNIT};
use skylark_store::timer;

use crate::golden;

fn int(v: &Value) -> i64 {
    v.as_i64().unwrap_or_else(|| panic!("{v} is not a number"))
}

/// Re-encodes a decoded record and checks that the bytes are identical.
fn assert_reencodes(record: &Record<'_>) {
    let with_crc = record.properties().any(|(name, _)| name == properties::CRC32);
    let text = properties::without(record.properties, &[properties::CRC32]);
    let new_record = NewRecord {
        topic: record.topic,
        queue_id: record.queue_id,
        queue_offset: record.queue_offset as u64,
        flag: record.flag,
        sys_flag: record.sys_flag,
        born_at: record.born_at,
        born_host: record.born_host,
        stored_at: record.stored_at,
        store_host: record.store_host,
        reconsume_times: record.reconsume_times,
        prepared_offset: record.prepared_offset,
        body: record.body,
        properties: &text,
        extra: "",
        crc: with_crc,
    };
    let mut out = b"before".to_vec();
    new_record.write(record.position, &mut out);
    assert_eq!(&out[6..], record.bytes);
    assert_eq!(new_record.size(), Ok(record.size()));
}

#[test]
fn golden_wire_messages_round_trip() {
    let all = vectors("message");
    assert_eq!(all.len(), 4);
    for v in all {
        let id = &v["id"];
        let data = bytes(&v["hex"]);
        let want = &v["decoded"];
        let (record, rest) = Record::parse(&data).expect("a record");
        assert!(rest.is_empty());
        assert_eq!(record.verify(), Ok(()), "{id}");
        for (name, found) in [
            ("totalSize", record.size() as i64),
            ("bodyCrc", record.body_crc.into()),
            ("queueId", record.queue_id.into()),
            ("flag", record.flag.into()),
            ("queueOffset", record.queue_offset),
            ("physicalOffset", record.position.0 as i64),
            ("sysFlag", record.sys_flag.into()),
            ("bornTimestamp", record.born_at.0),
            ("storeTimestamp", record.stored_at.0),
            ("reconsumeTimes", record.reconsume_times.into()),
            ("preparedTransactionOffset", record.prepared_offset),
        ] {
            if let Some(want) = want.get(name) {
                assert_eq!(found, int(want), "{id} {name}");
            }
        }
        for (name, found) in [("bornHost", record.born_host), ("storeHost", record.store_host)] {
            if let Some(want) = want[name].as_str() {
                assert_eq!(found, want.parse::<SocketAddr>().expect("address"), "{id}");
            }
        }
        if let Some(topic) = want["topic"].as_str() {
            assert_eq!(record.topic, topic, "{id}");
        }
        if let Some(id) = want["offsetMsgId"].as_str() {
            assert_eq!(offset_id(&record.store_host, record.position), id);
        }
        if let Some(text) = want["bodyDecompressed"].as_str() {
            assert_eq!(decompress(record.sys_flag, record.body, 64).ok().as_deref(), Some(text.as_bytes()));
            assert_eq!(decompress(record.sys_flag, record.body, 22).ok(), None, "SEC-9: the size limit is enforced");
        }
        assert_reencodes(&record);
    }
}

#[test]
fn golden_store_records_round_trip() {
    for id in ["rec-v1-ipv4", "rec-v1-ipv6", "rec-v2-long-topic", "rec-v1-crc-prop", "rec-v1-inner-batch"] {
        let v = vector(id);
        let data = bytes(&v["hex"]);
        let want = &v["fields"];
        let (record, _) = Record::parse(&data).expect(id);
        assert_eq!(scan(&data, record.position), ScanResult::Record(record), "{id}");
        assert_eq!(record.size() as i64, int(&want["totalSize"]), "{id}");
        assert_eq!(record.position.0 as i64, int(&want["physicalOffset"]), "{id}");
        assert_eq!(record.queue_offset, int(&want["queueOffset"]), "{id}");
        assert_reencodes(&record);
    }
    let first = bytes(&vector("rec-v1-ipv4")["hex"]);
    let (record, _) = Record::parse(&first).expect("a record");
    let unit =
        CqUnit { at: record.position, size: record.size() as u32, tags: record.tag_code(&DelayLevels::default()) };
    assert_eq!(unit.encode().to_vec(), bytes(&vector("cq-unit-tag")["hex"]));
}

#[test]
fn golden_consume_queue_entries_round_trip() {
    for id in ["cq-unit-tag", "cq-unit-negative-tag", "cq-unit-delay", "cq-unit-preblank"] {
        let v = vector(id);
        let data: [u8; UNIT] = bytes(&v["hex"]).try_into().expect("20 bytes");
        let unit = CqUnit::decode(&data).expect(id);
        assert_eq!(unit.encode(), data);
        if let Some(tag) = v["fields"]["tag"].as_str() {
            assert_eq!(unit.tags, i64::from(java_hash(tag)), "{id}");
        }
        if let Some(tags) = v["fields"].get("tagsCode") {
            assert_eq!(unit.tags, int(tags), "{id}");
        }
    }
}

/// DEL-5: the ConsumeQueue entry of a delay-level message stores the delivery time in its tag code field. Rebuilding
/// the entry from the log record must give the same time.
#[test]
fn delayed_message_tag_code_is_golden_delivery_time() {
    let due = int(&vector("cq-unit-delay")["fields"]["deliverTimestamp"]);
    let tag_code = |topic, text: &'static str| {
        let mut out = Vec::new();
        let stored_at = Unix(1_700_000_000_123);
        NewRecord { topic, stored_at, ..test_record(b"body", text, "") }.write(LogPos(6000), &mut out);
        Record::parse(&out).expect("a record").0.tag_code(&DelayLevels::default())
    };
    assert_eq!(tag_code("SCHEDULE_TOPIC_XXXX", "DELAY\u{1}3\u{2}TAGS\u{1}a\u{2}"), due);
    assert_eq!(tag_code("SCHEDULE_TOPIC_XXXX", "DELAY\u{1}99\u{2}"), 1_700_000_000_123 + 7_200_000);
    for (topic, text) in
        [("SCHEDULE_TOPIC_XXXX", "DELAY\u{1}0\u{2}TAGS\u{1}a\u{2}"), ("T", "DELAY\u{1}3\u{2}TAGS\u{1}a\u{2}")]
    {
        assert_eq!(tag_code(topic, text), 97, "{topic}");
    }
}

#[test]
fn golden_batch_encodes_to_golden_records() {
    let client = bytes(&vector("batch-client-body")["hex"]);
    let log = bytes(&vector("batch-commitlog")["hex"]);
    let (first, _) = Record::parse(&log).expect("a record");
    let mut out = Vec::new();
    for (i, entry) in batch::entries(&client).enumerate() {
        let entry = entry.expect("an entry");
        let new_record = NewRecord {
            topic: first.topic,
            queue_id: first.queue_id,
            queue_offset: first.queue_offset as u64 + i as u64,
            flag: entry.flag,
            sys_flag: first.sys_flag,
            born_at: first.born_at,
            born_host: first.born_host,
            stored_at: first.stored_at,
            store_host: first.store_host,
            reconsume_times: 0,
            prepared_offset: 0,
            body: entry.body,
            properties: entry.properties,
            extra: "",
            crc: false,
        };
        new_record.write(first.position.plus(out.len() as u64), &mut out);
    }
    assert_eq!(out, log);
}

#[test]
fn golden_batch_bodies_round_trip() {
    let v = &vectors("batch-body")[0];
    let data = bytes(&v["hex"]);
    let entries: Vec<_> = batch::entries(&data).map(|e| e.expect("an entry")).collect();
    let mut out = Vec::new();
    for (entry, want) in entries.iter().zip(v["decoded"].as_array().expect("list")) {
        assert_eq!(i64::from(entry.flag), int(&want["flag"]));
        assert_eq!(entry.body, bytes(&want["bodyHex"]));
        for (name, value) in want["properties"].as_object().expect("object") {
            assert_eq!(properties::get(entry.properties, name), value.as_str());
        }
        batch::write(entry, &mut out);
    }
    assert_eq!(entries.len(), 2);
    assert_eq!(out, data, "the bytes match the Java client's");
    assert_eq!(batch::entries(&out).map(|e| e.expect("an entry")).collect::<Vec<_>>(), entries);
    assert!(batch::entries(&data[..data.len() - 1]).any(|e| e.is_err()), "a truncated batch is rejected");
}

#[test]
fn golden_properties_round_trip() {
    let all = vectors("properties");
    assert_eq!(all.len(), 2);
    for v in all {
        let text = String::from_utf8(bytes(&v["hex"])).expect("UTF-8");
        let mut found: Vec<_> = properties::iter(&text).collect();
        found.sort_unstable();
        let mut want: Vec<_> =
            v["decoded"].as_object().expect("object").iter().map(|(k, v)| (&**k, v.as_str().expect("text"))).collect();
        want.sort_unstable();
        assert_eq!(found, want);
        let encoded = properties::encode(properties::iter(&text));
        assert!(properties::iter(&encoded).eq(properties::iter(&text)));
    }
}

#[test]
fn system_properties_are_parsed_in_one_pass() {
    let text = "TAGS\u{1}a\u{2}TAGS\u{1}b\u{2}WAIT\u{1}false\u{2}DELAY\u{1}3\u{2}TRAN_MSG\u{1}true\u{2}\
                PGROUP\u{1}PG\u{2}KEYS\u{1}k1 k2\u{2}UNIQ_KEY\u{1}0A\u{2}TIMER_DELAY_MS\u{1}5";
    let system = properties::SystemProperties::parse(text);
    assert_eq!((system.tags, system.keys, system.unique_key), (Some("b"), Some("k1 k2"), Some("0A")));
    assert_eq!((system.wait, system.delay, system.half, system.timer), (false, 3, true, true));
    assert_eq!((system.producer_group, system.reserved), (Some("PG"), false));
    let system = properties::SystemProperties::parse("");
    assert_eq!((system.wait, system.delay, system.half, system.timer), (true, 0, false, false));
    let with_reserved = "a\u{1}b\u{2}__CRC32#\u{1}0123456789\u{2}POP_CK\u{1}x\u{2}c\u{1}d";
    assert!(properties::SystemProperties::parse(with_reserved).reserved);
    assert_eq!(properties::without(with_reserved, &properties::RESERVED), "a\u{1}b\u{2}c\u{1}d\u{2}");
}

#[test]
fn property_fast_paths_match_lookup_by_name() {
    let tokens = ["UNIQ_KEY\u{1}", "WAIT\u{1}", "true", "false", "\u{1}", "\u{2}", "UNIQ_KEY\u{1}é\u{2}"];
    for number in 0..tokens.len().pow(6) {
        let text: String = (0..6).map(|digit| tokens[number / tokens.len().pow(digit) % tokens.len()]).collect();
        let system = properties::SystemProperties::parse(&text);
        assert_eq!(system.unique_key, properties::get(&text, "UNIQ_KEY"), "{text:?}");
        assert_eq!(system.wait, properties::get(&text, "WAIT") != Some("false"), "{text:?}");
    }
}

#[test]
fn golden_ids_round_trip() {
    for v in vectors("id").iter().filter(|v| v["decoded"].get("offset").is_some()) {
        let id = v["value"].as_str().expect("text");
        let want = &v["decoded"];
        let (host, at) = parse_offset_id(id).expect("an id");
        assert_eq!(host.ip().to_string(), want["ip"].as_str().expect("text"));
        assert_eq!((i64::from(host.port()), at.0 as i64), (int(&want["port"]), int(&want["offset"])));
        assert_eq!(offset_id(&host, at), id);
    }
    for text in
        ["", "0A00000100002A9F000000000000100", "0A00000100002A9F00000000000010zz", "0A000001FFFF2A9F0000000000001000"]
    {
        assert_eq!(parse_offset_id(text), None, "{text}");
    }
    let unique = vectors("id").into_iter().find(|v| v["id"] == "uniq-key").expect("vector");
    // Reproduce the inputs of the test vector: the time is 1,000,000 ms after the start of a month, and the ID
    // counter's next value is 1.
    let november = 1_698_796_800_000;
    let now = Now { mono: Instant(0), wall: Unix(november + 1_000_000) };
    let mut keys = UniqueKeys::new("10.0.0.9".parse().expect("address"), 1114, 0, 0);
    assert_eq!(keys.next(now), unique["value"].as_str().expect("text"));
}

#[test]
fn unique_key_time_resets_each_month() {
    let ip: IpAddr = "fd00::1".parse().expect("address");
    let mut keys = UniqueKeys::new(ip, 7, 0xABCD, u16::MAX);
    let at = |ms| Now { mono: Instant(0), wall: Unix(ms) };
    let february = 1_706_745_600_000; // 2024-02-01, a leap year
    let last = keys.next(at(february + 29 * 86_400_000 - 1));
    let first = keys.next(at(february + 29 * 86_400_000));
    assert_eq!(last.len(), 56);
    assert_eq!(last[44..], format!("{:08X}0000", 29 * 86_400_000u32 - 1));
    assert_eq!(first[44..], *"000000000001");
    // The timestamp in a unique key counts milliseconds since the start of the month, so it must restart at 0 each
    // month. Check every month for 400 years.
    let mut ms = 951_868_800_000; // 2000-03-01
    for _ in 0..400 * 12 {
        assert_eq!(keys.next(at(ms))[44..52], *"00000000");
        let before: u32 = u32::from_str_radix(&keys.next(at(ms - 1))[44..52], 16).expect("hex");
        assert!((28..=31).contains(&((before + 1) / 86_400_000)) && (before + 1).is_multiple_of(86_400_000));
        ms += 28 * 86_400_000;
        while keys.next(at(ms))[44..52] != *"00000000" {
            ms += 86_400_000;
        }
    }
}

#[test]
fn golden_hashes_agree() {
    for (text, code) in vectors("hash")[0]["decoded"].as_object().expect("object") {
        assert_eq!(i64::from(java_hash(text)), int(code), "{text}");
    }
    for (text, checksum) in vectors("hash")[1]["decoded"].as_object().expect("object") {
        assert_eq!(i64::from(crc(text.as_bytes())), int(checksum), "{text}");
    }
    for case in vector("java-string-hash")["fields"]["cases"].as_array().expect("list") {
        assert_eq!(i64::from(java_hash(case["string"].as_str().expect("text"))), int(&case["javaHashCode"]));
    }
}

fn test_record<'a>(body: &'a [u8], text: &'a str, extra: &'a str) -> NewRecord<'a> {
    NewRecord {
        topic: "TopicTest",
        queue_id: 1,
        queue_offset: 5,
        flag: 0,
        sys_flag: 0,
        born_at: Unix(1),
        born_host: "[fd00::9]:51000".parse().expect("address"),
        stored_at: Unix(2),
        store_host: "10.0.0.1:10911".parse().expect("address"),
        reconsume_times: 0,
        prepared_offset: 0,
        body,
        properties: text,
        extra,
        crc: true,
    }
}

#[test]
fn broker_properties_follow_producer_properties() {
    for text in ["", "TAGS\u{1}a\u{2}", "TAGS\u{1}a"] {
        for extra in ["", "CLUSTER\u{1}c\u{2}TRACE_ON\u{1}true\u{2}"] {
            for crc in [false, true] {
                let new_record = NewRecord { crc, ..test_record(b"body", text, extra) };
                let mut out = Vec::new();
                new_record.write(LogPos(91), &mut out);
                assert_eq!(new_record.size(), Ok(out.len()));
                let ScanResult::Record(record) = scan(&out, LogPos(91)) else { panic!("a record") };
                let found: Vec<_> = record.properties().filter(|(name, _)| *name != properties::CRC32).collect();
                let want: Vec<_> = properties::iter(text).chain(properties::iter(extra)).collect();
                assert_eq!(found, want);
                assert_eq!(record.properties().any(|(name, _)| name == properties::CRC32), crc);
                assert_eq!(record.sys_flag, 0x10, "the born host is IPv6, the store host is not");
            }
        }
    }
}

#[test]
fn oversized_records_are_refused_as_message_illegal() {
    let long = "x".repeat(MAX_PROPERTIES - 20 - 1);
    let at_limit = test_record(b"", &long, "");
    assert!(at_limit.size().is_ok());
    let long = format!("{long}x");
    let refusal = test_record(b"", &long, "").size().expect_err("20 bytes are reserved for the checksum");
    assert_eq!(refusal.code, Code::MESSAGE_ILLEGAL);
    let body = vec![0; (15 << 20) + 1];
    assert_eq!(test_record(&body, "", "").size().expect_err("too large").code, Code::MESSAGE_ILLEGAL);
    assert!(NewRecord { topic: "", ..at_limit }.size().is_err());
    let topic = "t".repeat(256);
    assert!(NewRecord { topic: &topic, ..at_limit }.size().is_err());
}

#[test]
fn scan_distinguishes_records_fillers_zeros_and_corruption() {
    let filler = bytes(&vector("rec-blank")["hex"]);
    let mut segment_end = filler.clone();
    segment_end.resize(100, 0xAA);
    assert_eq!(scan(&segment_end, LogPos(0)), ScanResult::Filler(100));
    assert_eq!(
        scan(&segment_end[..99], LogPos(0)),
        ScanResult::Corrupt(RecordError::Malformed),
        "the filler extends past its segment"
    );
    for len in [0, 3, 8, 4096] {
        assert_eq!(scan(&vec![0; len], LogPos(0)), ScanResult::Empty);
    }
    let mut out = Vec::new();
    test_record(b"hello", "TAGS\u{1}a\u{2}", "").write(LogPos(4096), &mut out);
    assert!(matches!(scan(&out, LogPos(4096)), ScanResult::Record(_)));
    assert_eq!(
        scan(&out, LogPos(4097)),
        ScanResult::Corrupt(RecordError::Position),
        "a stale record from before a truncation"
    );
    for len in 4..out.len() {
        assert!(matches!(scan(&out[..len], LogPos(4096)), ScanResult::Corrupt(_)), "torn after {len} bytes");
    }
    // STO-2: any single flipped bit is detected.
    for bit in 0..out.len() * 8 {
        let mut corrupted = out.clone();
        corrupted[bit / 8] ^= 1 << (bit % 8);
        assert!(matches!(scan(&corrupted, LogPos(4096)), ScanResult::Corrupt(_)), "bit {bit}");
    }
}

#[test]
fn golden_timer_files_round_trip() {
    let v = vector("timerlog-unit");
    let unit = timer::TimerLogUnit {
        prev: None,
        magic: timer::DEFAULT,
        base_time_ms: int(&v["fields"]["currWriteTimeMs"]),
        delay: int(&v["fields"]["delayMs"]) as i32,
        at: LogPos(int(&v["fields"]["commitLogOffset"]) as u64),
        size: int(&v["fields"]["msgSize"]) as u32,
        topic_hash: int(&v["fields"]["realTopicHash"]) as i32,
    };
    // Compare only the first 44 bytes of the timer log entry. Skylark encodes the last eight differently, and Java
    // ignores them.
    assert_eq!(unit.encode()[..44], bytes(&v["hex"])[..44]);
    assert_eq!(timer::TimerLogUnit::decode(&bytes(&v["hex"])), Some(unit));

    let v = vector("timerwheel-slot");
    let time = timer::slot_for(&unit);
    let slot = timer::Slot { first: 0, last: 0, count: 1 };
    assert_eq!(timer::Slot::encode(time, Some(&slot)).to_vec(), bytes(&v["hex"]));
    assert_eq!(timer::Slot::decode(&bytes(&v["hex"])), Some((time, slot)));
    assert_eq!(i64::from(timer::Slot::index(time)), int(&v["fields"]["slotIndex"]));
    assert_eq!(timer::SLOTS as usize * timer::SLOT, int(&v["fields"]["wheelFileSize"]) as usize);

    let mut filler = Vec::new();
    assert_eq!(timer::next_position(timer::SEGMENT - 40, timer::SEGMENT, &mut filler), timer::SEGMENT);
    assert_eq!(filler[..16], bytes(&vector("timerlog-blank")["hex"]));

    let v = vector("timer-checkpoint");
    let checkpoint = timer::TimerCheckpoint::decode(&bytes(&v["hex"])).expect("a Java timer checkpoint");
    assert_eq!((checkpoint.read_time_ms, checkpoint.queue_offset, checkpoint.digest), (1_700_000_000_000, 99, None));
    let checkpoint = timer::TimerCheckpoint { queue_offset: 100, ..checkpoint };
    let mut golden = bytes(&v["hex"]);
    golden.copy_within(24..32, 16); // Java has separate queue offset fields for master and slave, and Skylark writes the same value to both.
    assert_eq!(checkpoint.encode()[..56], golden);
}
