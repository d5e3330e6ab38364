//! Property tests: decoders never panic on arbitrary input (SEC-8, SEC-16), and encoded values round-trip.

use std::net::{IpAddr, SocketAddr};

use decoders::{framed, read_bodies, read_frames, read_properties, read_records};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use skylark_core::ids::{Call, ConnId, LogPos, RequestId};
use skylark_core::record::{NewRecord, ScanResult, batch, offset_id, parse_offset_id, properties, scan};
use skylark_core::time::Unix;
use skylark_core::wire::body::lane::{self, LaneEntry, LaneState};
use skylark_core::wire::body::tables::GroupOffsets;
use skylark_core::wire::body::{
    BrokerData, MessageQueue, OffsetTable, QueueData, QueueStats, TopicConfigTable, TopicRoute, TopicStats, heartbeat,
};
use skylark_core::wire::codes::Code;
use skylark_core::wire::encode;
use skylark_core::wire::frame::{Frames, MAX_FRAME};
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::{Attempt, QueueRef, Request, SendMessage};
use skylark_core::wire::response::Response;
use skylark_core::wire::types::{ConsumerData, DataVersion, Heartbeat, Subscription, TopicConfig};

use crate::decoders;

/// Generates JSON-like text by concatenating JSON tokens in random order.
fn json_like() -> impl Strategy<Value = String> {
    let tokens = prop::sample::select(vec![
        "{",
        "}",
        "[",
        "]",
        ",",
        ":",
        "\"",
        "\\",
        "\\u00",
        "\\u0001",
        "\\ud83d",
        "\\ude00",
        "null",
        "true",
        "-1",
        "0.5",
        "9999999999999999999999",
        " ",
        "'",
        "code",
        "\"code\"",
        "\"extFields\"",
        "\"topic\"",
        "\"a\"",
        "\"b\"",
        "\"offsetTable\"",
        "\"dataVersion\"",
        "{{",
        "中",
        "\"topicConfigTable\"",
        "\"attributes\"",
        "\"$ref\"",
        "\"brokerAddrs\"",
        "\"brokerDatas\"",
        "\"entries\"",
        "\"last\"",
        "\"index\"",
    ]);
    vec(tokens, 0..60).prop_map(|p| p.concat())
}

fn name() -> impl Strategy<Value = String> {
    "[a-zA-Z0-9%_|-]{1,12}|[\\PC]{1,6}|[\\x00-\\x7f]{1,8}"
}

/// Generates text that is valid as a property name or value.
fn property_text() -> impl Strategy<Value = String> {
    "[^\\x01\\x02]{1,12}"
}

fn host() -> impl Strategy<Value = SocketAddr> {
    (any::<IpAddr>(), any::<u16>()).prop_map(|(ip, port)| SocketAddr::new(ip, port))
}

fn version() -> impl Strategy<Value = DataVersion> {
    (any::<i64>(), any::<i64>(), any::<i64>()).prop_map(|(state_version, timestamp, counter)| DataVersion {
        state_version,
        timestamp,
        counter,
    })
}

fn topic() -> impl Strategy<Value = TopicConfig> {
    (name(), any::<(i32, i32, i32, i32, bool, bool)>(), prop::collection::btree_map(name(), name(), 0..3)).prop_map(
        |(name, (read_queues, write_queues, perm, sys_flag, order, multi), attributes)| TopicConfig {
            name,
            read_queues,
            write_queues,
            perm,
            sys_flag,
            order,
            filter_type: if multi { "MULTI_TAG" } else { "SINGLE_TAG" }.into(),
            // In fastjson, the key `$ref` denotes a reference.
            attributes: attributes.into_iter().filter(|(k, _)| k != "$ref").collect(),
        },
    )
}

proptest! {
    // Use a fixed seed, so that every run tests the same cases. Fuzzing searches for new ones.
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(7), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn arbitrary_frames_do_not_panic(bytes in vec(any::<u8>(), 0..300)) {
        read_frames(bytes);
    }

    #[test]
    fn arbitrary_headers_do_not_panic(kind in 0u8..2, header in vec(any::<u8>(), 0..200), body in vec(any::<u8>(), 0..20)) {
        read_frames(framed(kind, &header, &body));
    }

    #[test]
    fn json_like_headers_do_not_panic(header in json_like(), body in json_like()) {
        read_frames(framed(0, header.as_bytes(), body.as_bytes()));
        read_bodies(header.as_bytes());
    }

    #[test]
    fn corrupt_frames_do_not_panic(binary: bool, at: prop::sample::Index, byte: u8, group in name()) {
        let request = Request::UnregisterClient { client_id: "c", producer_group: Some(&group), consumer_group: Some("G") };
        let mut out = Vec::new();
        if binary {
            encode::binary_request(&request, RequestId(1), false, &mut out);
        } else {
            encode::request(&request, RequestId(1), false, &mut out);
        }
        let at = at.index(out.len());
        out[at] = byte;
        read_frames(out);
    }

    #[test]
    fn arbitrary_bodies_do_not_panic(bytes in vec(any::<u8>(), 0..300)) {
        read_bodies(&bytes);
    }

    #[test]
    fn arbitrary_records_do_not_panic(mut bytes in vec(any::<u8>(), 0..300), v2: bool) {
        read_records(&bytes);
        if let Some(header) = bytes.first_chunk_mut::<8>() {
            header[..4].copy_from_slice(&200u32.to_be_bytes());
            header[4..].copy_from_slice(&(if v2 { 0xDAA3_20ABu32 } else { 0xDAA3_20A7 }).to_be_bytes());
            read_records(&bytes);
        }
    }

    #[test]
    fn arbitrary_properties_round_trip(text in "[a-c\\x01\\x02]{0,40}|\\PC{0,20}") {
        read_properties(text.as_bytes());
    }

    #[test]
    fn sends_round_trip(
        binary: bool, batch: bool, group in name(), topic in name(), properties in "\\PC{0,20}|[\\x00-\\x7f]{0,40}",
        numbers in any::<(i32, i32, i32, i64, i32, i32)>(), max in option::of(any::<i32>()), body in vec(any::<u8>(), 0..50),
    ) {
        let (default_topic_queues, queue_id, sys_flag, born, flag, reconsume_times) = numbers;
        let send = SendMessage {
            group: &group, topic: &topic, default_topic: "TBW102", default_topic_queues, queue_id, sys_flag, born_at: Unix(born),
            flag, properties: &properties, reconsume_times, max_reconsume_times: max, batch, body: &body,
            attempt: [None, Some(Attempt::First), Some(Attempt::Repeated)][body.len() % 3], after: batch.then_some(&*topic),
            is_any_queue: binary,
        };
        let write = |request: &Request<'_>| {
            let mut out = Vec::new();
            if binary {
                encode::binary_request(request, RequestId(-1), false, &mut out);
            } else {
                encode::request(request, RequestId(-1), false, &mut out);
            }
            out
        };
        let first = write(&Request::Send(send));
        let mut buf = first.clone();
        let mut frames = Frames::new();
        prop_assert_eq!(frames.split(&mut buf, MAX_FRAME), Ok(first.len()));
        let frame = frames.get(0, &buf).expect("one frame");
        let decoded = Request::decode(&frame).expect("a send");
        prop_assert_eq!(&decoded, &Request::Send(send));
        prop_assert_eq!(write(&decoded), first);
    }

    #[test]
    fn refusals_round_trip(binary: bool, remark in "\\PC{0,40}|[\\x00-\\x7f]{0,40}", code: i32, opaque: i32) {
        let call = Call { binary, ..Call::new(ConnId(1), opaque) };
        let reply = Reply::<Vec<u8>>::Refused(Refusal::new(Code(code), remark.clone()));
        let mut out = Vec::new();
        encode::reply(&call, &reply, &mut out);
        let mut frames = Frames::new();
        prop_assert_eq!(frames.split(&mut out, MAX_FRAME), Ok(out.len()));
        let response = Response::from_frame(frames.get(0, &out).expect("one frame"));
        prop_assert_eq!((response.code, response.remark), (Code(code), &*remark));
    }

    #[test]
    fn routes_round_trip(standard: bool, name in name(), cluster in name(), ids in prop::collection::btree_map(any::<i64>(), name(), 0..4), numbers: (i32, i32, i32, i32), conf in option::of(name())) {
        let (read_queues, write_queues, perm, sys_flag) = numbers;
        let brokers = vec![BrokerData { cluster, name: name.clone(), addresses: ids.into_iter().collect(), acting_master: standard }];
        let queues = vec![QueueData { broker: name, read_queues, write_queues, perm, sys_flag }];
        let route = TopicRoute { brokers, queues, order_conf: conf };
        prop_assert_eq!(TopicRoute::decode(&route.encode(standard)), Ok(route));
    }

    #[test]
    fn lane_bodies_round_trip(index in 0..=i64::MAX as u64, queue_id in option::of(0..=i32::MAX as u32), position in "\\PC{0,40}", key in name(), displaced in option::of(name()), exists: bool) {
        let queue_offset = queue_id.map_or(0, |_| index / 2);
        let entries = vec![LaneEntry { index, queue_id, position, queue_offset, msg_id: key.clone(), recall_handle: key.clone(), key }];
        let state = LaneState { start: index / 3, end: index, exists, last: entries.first().filter(|_| exists).cloned(), displaced };
        prop_assert_eq!(LaneState::decode(&state.encode()), Ok(state));
        prop_assert_eq!(lane::decode_entries(&lane::encode_entries(&entries)), Ok(entries));
    }

    #[test]
    fn topic_tables_round_trip(version in version(), topics in vec(topic(), 0..4)) {
        let table = TopicConfigTable { version, topics };
        prop_assert_eq!(TopicConfigTable::decode(&table.encode()), Ok(table.clone()));
        prop_assert_eq!(TopicConfigTable::decode(&table.to_file()), Ok(table));
    }

    #[test]
    fn offset_tables_round_trip(version in version(), topic in "[^@]{1,9}", group in name(), queues in vec(any::<(i32, i64)>(), 0..4), broker in name()) {
        let table = OffsetTable { version, entries: vec![GroupOffsets { topic: topic.clone(), group, queues }], ..OffsetTable::default() };
        prop_assert_eq!(OffsetTable::decode(&table.to_file()), Ok(table));
        let queue = MessageQueue { topic, broker, queue_id: -1 };
        let stats = TopicStats { queues: vec![(queue, QueueStats { min: i64::MIN, max: i64::MAX, last_update: 1 })], put_tps: 1.5 };
        prop_assert_eq!(TopicStats::decode(&stats.encode()), Ok(stats));
    }

    #[test]
    fn heartbeats_round_trip(client_id in name(), group in name(), topic in name(), expression in "\\PC{0,20}", tags in vec(name(), 0..3), version: i64, fingerprint: i32, without_sub: bool) {
        let subscription = Subscription { topic, expression, expression_type: "TAG".into(), tags, version };
        let consumer = ConsumerData {
            group: group.clone(), consume_type: "CONSUME_PASSIVELY".into(), message_model: "CLUSTERING".into(),
            from: "CONSUME_FROM_LAST_OFFSET".into(), subscriptions: vec![subscription],
            read_mode: skylark_core::wire::types::ReadMode::Unknown,
        };
        let heartbeat = Heartbeat { client_id, producers: vec![group], consumers: vec![consumer], fingerprint, without_sub, language: String::new(), version: 0 };
        prop_assert_eq!(heartbeat::decode(&heartbeat::encode(&heartbeat)), Ok(heartbeat));
    }

    #[test]
    fn records_round_trip(
        topic in "[a-z]{1,255}", hosts in (host(), host()), numbers in any::<(i32, i32, i32, u32, u32, i64, i64, i64)>(), body in vec(any::<u8>(), 0..100),
        text in vec((property_text(), property_text()), 0..4), extra in vec((property_text(), property_text()), 0..3), has_final_separator: bool, crc: bool, at: u32,
    ) {
        let (queue_id, flag, sys_flag, queue_offset, reconsume, born, store, prepared_offset) = numbers;
        let mut properties = properties::encode(text.iter().map(|(n, v)| (&**n, &**v)));
        if !has_final_separator {
            properties.pop();
        }
        let more = properties::encode(extra.iter().map(|(n, v)| (&**n, &**v)));
        let new_record = NewRecord {
            topic: &topic, queue_id, queue_offset: queue_offset.into(), flag, sys_flag, born_at: Unix(born), born_host: hosts.0, stored_at: Unix(store),
            store_host: hosts.1, reconsume_times: reconsume as i32, prepared_offset, body: &body, properties: &properties, extra: &more, crc,
        };
        let at = LogPos(at.into());
        let mut out = Vec::new();
        new_record.write(at, &mut out);
        prop_assert_eq!(new_record.size(), Ok(out.len()));
        let ScanResult::Record(record) = scan(&out, at) else { panic!("a record") };
        prop_assert_eq!((record.topic, record.body, record.queue_id, record.flag), (&*topic, &*body, queue_id, flag));
        prop_assert_eq!((record.born_host, record.store_host), hosts);
        prop_assert_eq!((record.born_at, record.stored_at, record.prepared_offset), (Unix(born), Unix(store), prepared_offset));
        prop_assert_eq!(record.sys_flag & !0x30, sys_flag & !0x30);
        let found: Vec<_> = record.properties().filter(|(n, _)| *n != properties::CRC32).collect();
        let want: Vec<_> = text.iter().map(|(n, v)| (&**n, &**v)).chain(extra.iter().map(|(n, v)| (&**n, &**v))).collect();
        prop_assert_eq!(found, want);
        prop_assert_eq!(parse_offset_id(&offset_id(&hosts.1, at)), Some((hosts.1, at)));
    }

    #[test]
    fn batches_round_trip(entries in vec((any::<i32>(), vec(any::<u8>(), 0..20), "\\PC{0,10}"), 0..6)) {
        let mut out = Vec::new();
        for (flag, body, properties) in &entries {
            batch::write(&batch::BatchEntry { flag: *flag, body, properties }, &mut out);
        }
        let found: Vec<_> = batch::entries(&out).map(|e| e.expect("an entry")).map(|e| (e.flag, e.body.to_vec(), e.properties.to_owned())).collect();
        prop_assert_eq!(found, entries);
    }
}

#[test]
fn extreme_offsets_and_queue_ids_do_not_panic() {
    let mut out = Vec::new();
    let queue = QueueRef { topic: "T", queue_id: i32::MIN };
    encode::request(
        &Request::UpdateOffset { group: "G", queue, offset: i64::MIN, last_read: None },
        RequestId(1),
        true,
        &mut out,
    );
    read_frames(out);
}

/// Runs the fuzz corpus and deterministic mutations of it. `cargo xtask fuzz` explores further.
#[test]
fn fuzz_corpus_and_mutations_do_not_panic() {
    let corpus = include_str!("../../../golden/corpus.txt");
    let mut cases = 0;
    for (name, read) in decoders::TARGETS {
        let lines = corpus.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        let seeds: Vec<Vec<u8>> = lines.map(decoders::from_hex).collect();
        assert!(seeds.len() >= 10, "{name} has {} lines in the corpus", seeds.len());
        for seed in &seeds {
            read(seed);
            for round in 0..40 {
                cases += 1;
                read(&decoders::mutated(seed, &seeds, round));
            }
        }
    }
    assert!(cases > 5000, "{cases} cases");
}
