//! Tests frame encoding and decoding against the golden vectors, with both JSON and binary headers.

use std::net::SocketAddr;

use golden::{bytes, vectors};
use serde_json::Value;
use skylark_core::ids::{Call, ConnId, LogPos, RequestId};
use skylark_core::time::Unix;
use skylark_core::wire::codes::Code;
use skylark_core::wire::frame::{Frame, Frames, MAX_FRAME};
use skylark_core::wire::reply::{Positions, PullResponse, Refusal, Reply, SendResponse};
use skylark_core::wire::request::{Boundary, PullMessage, QueryMessage, QueueRef, Request, SendMessage};
use skylark_core::wire::response::Response;
use skylark_core::wire::types::TopicConfig;
use skylark_core::wire::{WireError, encode};

use crate::golden;

/// Decodes a buffer that holds exactly one frame and passes the frame to `check`.
fn with_frame<T>(mut buf: Vec<u8>, check: impl FnOnce(Frame<'_>) -> T) -> T {
    let mut frames = Frames::new();
    let len = buf.len();
    assert_eq!(frames.split(&mut buf, MAX_FRAME), Ok(len));
    assert_eq!(frames.len(), 1);
    check(frames.get(0, &buf).expect("one frame"))
}

fn assert_fields_eq(frame: &Frame<'_>, expected: &Value) {
    let text = |v: &[u8]| String::from_utf8(v.to_vec()).expect("UTF-8");
    let mut found: Vec<(String, String)> = Vec::new();
    for (key, _) in frame.fields() {
        let key = text(key);
        let value = text(frame.field(&key).expect("listed"));
        if !found.contains(&(key.clone(), value.clone())) {
            found.push((key, value));
        }
    }
    found.sort();
    let mut want: Vec<(String, String)> = expected
        .as_object()
        .map_or_default(|o| o.iter().map(|(k, v)| (k.clone(), v.as_str().expect("text").to_owned())).collect());
    want.sort();
    assert_eq!(found, want);
}

#[test]
fn golden_frames_decode_to_their_fields() {
    let mut count = 0;
    for v in vectors("frame") {
        let want = &v["decoded"];
        with_frame(bytes(&v["hex"]), |frame| {
            let id = v["id"].as_str().expect("id");
            let code = want.get("code").or(want.get("codeRead")).expect("code");
            assert_eq!(i64::from(frame.code()), code.as_i64().expect("number"), "{id}");
            assert_eq!(i64::from(frame.opaque()), want["opaque"].as_i64().expect("number"), "{id}");
            if let Some(flag) = want["flag"].as_i64() {
                assert_eq!(i64::from(frame.flag()), flag, "{id}");
            }
            if let Some(language) = want["language"].as_str() {
                assert_eq!(frame.language().name(), language, "{id}");
                assert_eq!(i64::from(frame.version()), want["version"].as_i64().expect("number"), "{id}");
                assert_eq!(frame.remark(), want["remark"].as_str().unwrap_or(""), "{id}");
            }
            if let Some(kind) = want["serializeType"].as_i64() {
                assert_eq!(frame.is_binary(), kind == 1, "{id}");
            }
            if let Some(body) = want.get("bodyHex") {
                assert_eq!(frame.body(), bytes(body), "{id}");
            }
            if let Some(fields) = want.get("extFields") {
                assert_fields_eq(&frame, fields);
            }
        });
        count += 1;
    }
    assert_eq!(count, 10);
}

fn call(binary: bool) -> Call {
    Call { binary, ..Call::new(ConnId(1), -7) }
}

fn host() -> SocketAddr {
    "10.0.0.1:10911".parse().expect("address")
}

/// Encodes a reply, appends its log slices as a driver would, and passes the decoded response to `check`.
fn round_trip_reply(binary: bool, reply: &Reply<Vec<u8>>, check: impl FnOnce(Response<'_>)) {
    let mut out = b"before".to_vec();
    encode::reply(&call(binary), reply, &mut out);
    for slice in encode::slices(reply) {
        out.extend_from_slice(slice);
    }
    with_frame(out.split_off(6), |frame| {
        assert!(frame.is_response());
        assert_eq!(frame.request_id(), RequestId(-7));
        assert_eq!(frame.is_binary(), binary);
        check(Response::from_frame(frame));
    });
}

#[test]
fn replies_round_trip_in_both_serializations() {
    for binary in [false, true] {
        round_trip_reply(binary, &Reply::Done, |response| assert!(response.is_success() && response.body.is_empty()));
        let sent = SendResponse {
            code: Code::FLUSH_DISK_TIMEOUT,
            host: host(),
            positions: Positions::Many([LogPos(4096), LogPos(5000)].into()),
            queue_id: 3,
            queue_offset: 42,
            unique_key: "0A000009045A00000000000F42400001".into(),
            recall_handle: "djEg".into(),
            trace_on: true,
            dedup: None,
        };
        round_trip_reply(binary, &Reply::Sent(sent), |response| {
            assert_eq!(response.code, Code::FLUSH_DISK_TIMEOUT);
            let sent = response.send_receipt().expect("receipt");
            assert_eq!(sent.msg_id, "0A00000100002A9F0000000000001000,0A00000100002A9F0000000000001388");
            assert_eq!((sent.queue_id, sent.queue_offset), (3, 42));
            assert_eq!(sent.transaction_id, "0A000009045A00000000000F42400001");
            assert_eq!(response.field("recallHandle"), Some("djEg"));
            assert_eq!(
                (response.field("MSG_REGION"), response.field("TRACE_ON")),
                (Some("DefaultRegion"), Some("true"))
            );
        });
        let slices = vec![b"one".to_vec(), b"two!".to_vec()];
        let pulled = PullResponse {
            code: Code::SUCCESS,
            remark: "FOUND",
            next: 7,
            min: 0,
            max: i64::MAX,
            suggested_broker: 0,
            previous: None,
            slices,
        };
        round_trip_reply(binary, &Reply::Pulled(pulled), |response| {
            let pulled = response.pull_receipt().expect("receipt");
            assert_eq!((pulled.next, pulled.min, pulled.max, pulled.suggested_broker), (7, 0, i64::MAX, 0));
            assert_eq!((pulled.records, response.remark), (&b"onetwo!"[..], "FOUND"));
        });
        let refusal = Refusal::new(Code::TOPIC_NOT_EXIST, "no \"topic\"\n\u{1}\\ 主题 😀");
        round_trip_reply(binary, &Reply::Refused(refusal.clone()), |response| {
            assert_eq!(response.remark, refusal.remark);
        });
        round_trip_reply(binary, &Reply::Offset(i64::MIN), |response| assert_eq!(response.offset(), Ok(i64::MIN)));
        round_trip_reply(binary, &Reply::Timestamp(-1), |response| assert_eq!(response.timestamp(), Ok(-1)));
        round_trip_reply(binary, &Reply::Messages(vec![b"m".to_vec()]), |response| assert_eq!(response.body, b"m"));
        let slices = vec![b"one".to_vec(), b"two".to_vec()];
        round_trip_reply(binary, &Reply::Queried { last_indexed: (Unix(7), LogPos(4096)), slices }, |response| {
            assert_eq!(response.body, b"onetwo");
            let at = response.field("indexLastUpdatePhyoffset");
            let time = response.field("indexLastUpdateTimestamp");
            assert_eq!((at, time), (Some("4096"), Some("7")));
        });
        round_trip_reply(binary, &Reply::Body(b"{}".to_vec()), |response| assert_eq!(response.body, b"{}"));
        let registered =
            Reply::Registered { master: Some("10.0.0.1:10911".into()), ha: None, body: b"{\"table\":{}}".to_vec() };
        round_trip_reply(binary, &registered, |response| {
            assert_eq!((response.field("masterAddr"), response.field("haServerAddr")), (Some("10.0.0.1:10911"), None));
        });
    }
}

/// Checks that a request round-trips in both serializations.
fn round_trip(request: &Request<'_>) {
    for (binary, oneway) in [(false, true), (true, false)] {
        let mut out = Vec::new();
        if binary {
            encode::binary_request(request, RequestId(5), oneway, &mut out);
        } else {
            encode::request(request, RequestId(5), oneway, &mut out);
        }
        with_frame(out, |frame| {
            assert_eq!((frame.is_oneway(), frame.is_response(), frame.request_id()), (oneway, false, RequestId(5)));
            assert_eq!(frame.code(), request.code());
            assert_eq!(Request::decode(&frame).as_ref(), Ok(request));
        });
    }
}

#[test]
fn every_request_round_trips() {
    let queue = QueueRef { topic: "主题\"T", queue_id: -1 };
    let mut send = SendMessage {
        group: "PG",
        topic: "T",
        default_topic: "TBW102",
        default_topic_queues: 4,
        queue_id: 1,
        sys_flag: 0x301,
        born_at: Unix(1_700_000_000_000),
        flag: i32::MIN,
        properties: "UNIQ_KEY\u{1}0A\u{2}TAGS\u{1}标签\u{2}",
        reconsume_times: 2,
        max_reconsume_times: Some(16),
        batch: false,
        attempt: None,
        after: None,
        is_any_queue: false,
        body: b"\x00body\xFF",
    };
    round_trip(&Request::Send(send));
    send.batch = true;
    send.max_reconsume_times = None;
    send.properties = "";
    round_trip(&Request::Send(send));
    round_trip(&Request::Pull(PullMessage {
        group: "G",
        topic: "T",
        queue_id: 0,
        offset: 9,
        max: 32,
        max_bytes: Some(1 << 20),
        sys_flag: 6,
        commit_offset: -1,
        suspend_ms: 15_000,
        subscription: Some("TagA || TagB"),
        sub_version: 1_700_000_000_000_000_001,
        last_read: None,
        expression_type: Some("TAG"),
        lite: None,
    }));
    round_trip(&Request::QueryOffset { group: "G", queue, zero_if_none: false });
    round_trip(&Request::UpdateOffset { group: "G", queue, offset: i64::MAX, last_read: None });
    round_trip(&Request::SearchOffset { queue, timestamp: Unix(-5), boundary: Boundary::Upper, lite: Some("a") });
    round_trip(&Request::MaxOffset(queue));
    round_trip(&Request::MinOffset(queue));
    round_trip(&Request::EarliestStoreTime(queue));
    round_trip(&Request::ViewMessage { position: 4096 });
    for unique in [false, true] {
        let start = Unix(0);
        let end = Unix(i64::MAX);
        round_trip(&Request::QueryMessage(QueryMessage {
            topic: "T",
            key: "k 1",
            max: 32,
            start,
            end,
            unique,
            by_tag: !unique,
        }));
    }
    round_trip(&Request::UnregisterClient { client_id: "c@1", producer_group: None, consumer_group: Some("G") });
    round_trip(&Request::ConsumerList { group: "G" });
    round_trip(&Request::NotifyConsumerIds { group: "G", topic: Some("T") });
    round_trip(&Request::UpdateTopic {
        config: TopicConfig {
            name: "T".into(),
            read_queues: 8,
            write_queues: 4,
            perm: 6,
            sys_flag: 1,
            order: true,
            filter_type: "MULTI_TAG".into(),
            attributes: vec![("cleanup.policy".into(), String::new()), ("message.type".into(), "FIFO".into())],
        },
    });
    round_trip(&Request::TopicConfigs);
    round_trip(&Request::ConfigPage { groups: false, from: 0, max: None });
    round_trip(&Request::ConfigPage { groups: true, from: 2000, max: Some(10) });
    round_trip(&Request::BrokerInfo);
    round_trip(&Request::DeleteExpired);
    round_trip(&Request::TopicStats { topic: "T" });
    round_trip(&Request::ConsumeStats { group: "G", topic: None, topics: None });
    round_trip(&Request::ConsumeStats { group: "G", topic: Some("T"), topics: None });
    round_trip(&Request::UnregisterBroker { cluster: "c", name: "b", address: "10.0.0.1:10911", id: 0 });
    round_trip(&Request::Route { topic: "T", standard_json: true, zone: None });
    round_trip(&Request::ClusterInfo);
    round_trip(&Request::TopicList);
    round_trip(&Request::Unknown { code: 999 });
}

#[test]
fn code_over_16_bits_uses_json_header() {
    let mut out = Vec::new();
    encode::binary_request(&Request::Unknown { code: 200_050 }, RequestId(1), false, &mut out);
    with_frame(out, |frame| assert_eq!((frame.code(), frame.is_binary()), (200_050, false)));
}

#[test]
fn oneway_call_gets_no_response() {
    let mut out = Vec::new();
    encode::reply(&Call { oneway: true, ..call(false) }, &Reply::<Vec<u8>>::Done, &mut out);
    assert!(out.is_empty());
}

/// Builds a frame with a JSON header.
fn json_frame(header: &str, body: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    out.extend_from_slice(&(4 + header.len() as u32 + body.len() as u32).to_be_bytes());
    out.extend_from_slice(&(header.len() as u32).to_be_bytes());
    out.extend_from_slice(header.as_bytes());
    out.extend_from_slice(body);
    out
}

#[test]
fn json_header_variants_decode() {
    let header = r#" { "code" : "30", "unknown":{"a":[1,{"b":null}],"c":"\"}"}, "language":9, "opaque":-3,
        "extFields":{"queueId":3,"topic":"a\u4e2d\ud83d\ude00\\\"\n\/","lo":false,"gone":null,"queueId":"4"},
        "serializeTypeCurrentRPC":"JSON","remark":null,"flag":2,"version":317 } "#;
    with_frame(json_frame(header, b"body"), |frame| {
        assert_eq!((frame.code(), frame.opaque(), frame.flag(), frame.version()), (30, -3, 2, 317));
        assert_eq!((frame.language().name(), frame.remark(), frame.body()), ("GO", "", &b"body"[..]));
        assert_eq!((frame.field("gone"), frame.field("lo")), (None, Some(&b"false"[..])));
        let queue = QueueRef { topic: "a中😀\\\"\n/", queue_id: 4 };
        assert_eq!(Request::decode(&frame), Ok(Request::MaxOffset(queue)), "the last duplicate field wins");
    });
    with_frame(json_frame("{}", b""), |frame| {
        assert_eq!((frame.code(), frame.language().name(), frame.version()), (0, "JAVA", 0));
    });
    with_frame(json_frame(r#"{"code":106,"extFields":null,"language":"KLINGON"}"#, b""), |frame| {
        assert_eq!((Request::decode(&frame), frame.language().name()), (Ok(Request::ClusterInfo), "OTHER"));
    });
}

#[test]
fn single_char_field_names_match_json_parser() {
    let values = ["", "7", "x", "\"", "7\"", "\",", "\\", "77", "a longer text", "\u{1}", "é"];
    for (first, second) in values.into_iter().flat_map(|first| values.map(|second| (first, second))) {
        let fields = serde_json::json!({ "a": first, "b": second, "bname": first, "c": second, "d": first });
        let header = format!(r#"{{"code":310,"extFields":{fields}}}"#);
        with_frame(json_frame(&header, b""), |frame| assert_fields_eq(&frame, &fields));
    }
}

#[test]
fn send_response_encodes_keys_and_offsets_of_any_length() {
    let keys = [String::new(), "K".into(), "K".repeat(32), "\"é\n".repeat(8), "K".repeat(56)];
    for (key, queue_offset) in keys.iter().zip([0, 10, 99_999_999, 100_000_000, 1 << 40]) {
        let reply = Reply::Sent(SendResponse {
            code: Code::SUCCESS,
            host: host(),
            positions: Positions::One(LogPos(0)),
            queue_id: 0,
            queue_offset,
            unique_key: key.as_str().into(),
            recall_handle: Box::default(),
            trace_on: true,
            dedup: None,
        });
        for binary in [false, true] {
            round_trip_reply(binary, &reply, |response| {
                assert_eq!(response.field("transactionId").unwrap_or_default(), key);
                assert_eq!(response.field("queueOffset"), Some(&*queue_offset.to_string()));
            });
        }
    }
}

#[test]
fn split_returns_complete_frames_and_leaves_partial_one() {
    let mut buf = json_frame(r#"{"code":106,"opaque":1,"extFields":{"a":"\u0001"}}"#, b"");
    let first = buf.len();
    encode::binary_request(&Request::TopicList, RequestId(2), false, &mut buf);
    let both = buf.len();
    encode::request(&Request::BrokerInfo, RequestId(3), false, &mut buf);
    let all = buf.clone();
    let mut frames = Frames::new();
    for end in 0..=all.len() {
        let mut buf = all[..end].to_vec();
        let (used, count) = match end {
            e if e < first => (0, 0),
            e if e < both => (first, 1),
            e if e < all.len() => (both, 2),
            e => (e, 3),
        };
        assert_eq!(frames.split(&mut buf, MAX_FRAME), Ok(used));
        assert_eq!(frames.len(), count);
        let opaques: Vec<i32> = frames.iter(&buf).map(|f| f.opaque()).collect();
        assert_eq!(opaques, [1, 2, 3][..count]);
    }
}

#[test]
fn lengths_are_validated_before_payload_arrives() {
    // SEC-8: the first eight bytes are enough to reject an oversized or malformed frame.
    let split = |bytes: &[u8]| Frames::new().split(&mut bytes.to_vec(), MAX_FRAME);
    assert_eq!(split(&[0, 255, 255, 252]), Ok(0), "the maximum is 16 MiB, including the length prefix");
    assert_eq!(split(&[0, 255, 255, 253]), Err(WireError::TooLong { item: "frame", max: MAX_FRAME }));
    assert_eq!(split(&[255; 4]), Err(WireError::TooLong { item: "frame", max: MAX_FRAME }));
    assert!(matches!(split(&[0, 0, 0, 3]), Err(WireError::Malformed { .. })), "shorter than its header length");
    assert!(matches!(split(&[0, 0, 1, 0, 2, 0, 0, 9]), Err(WireError::Malformed { .. })), "unknown serialization");
    assert!(matches!(split(&[0, 0, 0, 9, 0, 0, 0, 6]), Err(WireError::Malformed { .. })), "header beyond the frame");
    assert!(matches!(split(&[0, 255, 0, 0, 0, 64, 0, 1]), Err(WireError::TooLong { item: "header", .. })));
    for (flag, is_accepted) in [(0, false), (1, true)] {
        let header = format!(r#"{{"code":0,"flag":{flag},"opaque":1,"remark":"{}"}}"#, "x".repeat(256 << 10));
        let len = header.len() as u32;
        let frame = [&(len + 4).to_be_bytes(), &len.to_be_bytes(), header.as_bytes()].concat();
        assert_eq!(split(&frame).is_ok(), is_accepted, "only a response may have a header above 256 KiB");
    }
    assert!(matches!(split(b"\x16\x03\x01\x02\x00\x01"), Err(WireError::TooLong { .. })), "TLS is not a frame");
}

#[test]
fn malformed_headers_are_rejected() {
    for header in [
        "",
        "[]",
        "{",
        "{\"code\":}",
        "{\"code\":1",
        "{\"code\":\"x\"}",
        "{\"code\":99999999999}",
        "{\"a\":\"\\u12\"}",
        "{\"a\":\"\\q\"}",
        "{\"a\":\"",
        "{\"extFields\":{\"a\":\"b\"",
        "{\"extFields\":{\"a\"}}",
        "{\"a\" 1}",
    ] {
        let error = Frames::new().split(&mut json_frame(header, b"x"), MAX_FRAME);
        assert!(matches!(error, Err(WireError::Malformed { .. })), "{header} {error:?}");
    }
    let deep = format!("{{\"a\":{}", "[".repeat(100));
    let error = Frames::new().split(&mut json_frame(&deep, b""), MAX_FRAME);
    assert!(matches!(error, Err(WireError::TooLong { .. })));
    let many = (0..2000).map(|i| format!("\"{i}\":\"\"")).collect::<Vec<_>>().join(",");
    let error = Frames::new().split(&mut json_frame(&format!("{{\"extFields\":{{{many}}}}}"), b""), MAX_FRAME);
    assert!(matches!(error, Err(WireError::TooLong { .. })), "the field count is limited");
}

#[test]
fn refusal_names_missing_or_invalid_field() {
    let refused = |header: &str| {
        with_frame(json_frame(header, b""), |frame| Request::decode(&frame).expect_err("a refusal").remark)
    };
    assert!(refused(r#"{"code":30,"extFields":{"topic":"T"}}"#).contains("'queueId'"));
    assert!(refused(r#"{"code":30,"extFields":{"topic":"T","queueId":"x"}}"#).contains("'queueId'"));
    assert!(refused(r#"{"code":30,"extFields":{"topic":"T","queueId":"2147483648"}}"#).contains("'queueId'"));
    assert!(refused(r#"{"code":310,"extFields":{"a":"PG"}}"#).contains("'b'"));
    assert!(refused(r#"{"code":10}"#).contains("'producerGroup'"));
    assert!(refused(r#"{"code":34}"#).contains("heartbeat"));
    assert!(refused(r#"{"code":103,"extFields":{"bodyCrc32":"5"}}"#).contains("crc32 not match"));
    let attributes = r#"{"code":17,"extFields":{"topic":"T","readQueueNums":"1","writeQueueNums":"1","perm":"6","topicFilterType":"SINGLE_TAG","attributes":"message.type=FIFO"}}"#;
    assert!(refused(attributes).contains("message.type=FIFO"));
    let mut bytes = json_frame(r#"{"code":38,"extFields":{"consumerGroup":"??"}}"#, b"");
    let at = bytes.windows(2).position(|w| w == b"??").expect("marker");
    bytes[at] = 0xFF;
    assert!(with_frame(bytes, |f| Request::decode(&f).expect_err("a refusal").remark).contains("UTF-8"));
}

#[test]
fn golden_binary_send_decodes() {
    let v = golden::vector("binary-request-send-v2");
    let want = &v["decoded"]["meaning"];
    with_frame(bytes(&v["hex"]), |frame| {
        let Ok(Request::Send(send)) = Request::decode(&frame) else { panic!("a send") };
        for (name, found) in [
            ("producerGroup", send.group),
            ("topic", send.topic),
            ("defaultTopic", send.default_topic),
            ("properties", send.properties),
        ] {
            assert_eq!(found, want[name].as_str().expect("text"));
        }
        for (name, found) in [
            ("defaultTopicQueueNums", send.default_topic_queues),
            ("queueId", send.queue_id),
            ("sysFlag", send.sys_flag),
            ("flag", send.flag),
            ("reconsumeTimes", send.reconsume_times),
        ] {
            assert_eq!(i64::from(found), want[name].as_i64().expect("number"));
        }
        assert_eq!(send.born_at.0, want["bornTimestamp"].as_i64().expect("number"));
        assert_eq!((send.max_reconsume_times, send.batch, send.body), (None, false, &b"hello"[..]));
    });
}

#[test]
fn heartbeat_takes_language_and_version_from_frame() {
    let body = br#"{"clientID":"c@1"}"#;
    with_frame(json_frame(r#"{"code":34,"language":"GO","version":317}"#, body), |frame| {
        let Ok(Request::Heartbeat(heartbeat)) = Request::decode(&frame) else { panic!("a heartbeat") };
        assert_eq!((&*heartbeat.client_id, &*heartbeat.language, heartbeat.version), ("c@1", "GO", 317));
    });
}
