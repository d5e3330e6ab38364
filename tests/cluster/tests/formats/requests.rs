//! Tests the request code table: supported codes are decoded, every request family round-trips, and `docs/reference/compatibility.md`
//! matches the table.

use std::fmt::Write;

use skylark_core::ids::RequestId;
use skylark_core::time::Unix;
use skylark_core::wire::codes::{REQUESTS, Support};
use skylark_core::wire::encode;
use skylark_core::wire::frame::{Frames, MAX_FRAME};
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::request::{
    Body, Delivery, Group, Lane, Lite, Namesrv, Pop, ProducerRequest, QueueRef, Request,
};

fn with_decoded<T>(mut buf: Vec<u8>, check: impl FnOnce(Result<Request<'_>, Refusal>) -> T) -> T {
    let mut frames = Frames::new();
    let len = buf.len();
    assert_eq!(frames.split(&mut buf, MAX_FRAME), Ok(len));
    check(Request::decode(&frames.get(0, &buf).expect("one frame")))
}

#[test]
fn codes_are_sorted_and_supported_ones_decode() {
    assert!(REQUESTS.is_sorted_by(|a, b| a.code < b.code));
    for row in REQUESTS {
        let mut buf = Vec::new();
        encode::request(&Request::Unknown { code: row.code }, RequestId(1), false, &mut buf);
        let is_decoded = with_decoded(buf, |request| !matches!(request, Ok(Request::Unknown { .. })));
        match row.support {
            Support::Supported => assert!(is_decoded, "{} is listed as supported but is not decoded", row.name),
            Support::Unsupported(_) => assert!(!is_decoded, "{} is listed as unsupported but is decoded", row.name),
        }
    }
}

#[test]
fn request_families_round_trip() {
    let queue = QueueRef { topic: "T", queue_id: -1 };
    for request in [
        Request::Namesrv(Namesrv::PutKv { namespace: "N", key: "k \"1\"", value: "größer" }),
        Request::Namesrv(Namesrv::UpdateConfig { properties: Body(b"a=b\n") }),
        Request::Namesrv(Namesrv::Config),
        Request::Producer(ProducerRequest::EndTransaction {
            group: "P",
            offset: 7,
            position: i64::MAX,
            outcome: 8,
            from_check: true,
            transaction: Some("K"),
        }),
        Request::Producer(ProducerRequest::CheckTransaction {
            broker: None,
            topic: Some("RMQ_SYS_TRANS_HALF_TOPIC"),
            offset: 7,
            position: 0,
            message: Some("K"),
            transaction: Some("K"),
            offset_id: None,
            record: Body(b"record"),
        }),
        Request::Lite(Lite::Unsubscribed { client: "c", group: "G", lite: "a" }),
        Request::Lite(Lite::List { topic: "T", prefix: Some("a"), cursor: Some(7), limit: None }),
        Request::Lane(Lane::Open { topic: "T/a", lane: "shop/0", writer: "w", durable: true }),
        Request::Lane(Lane::Read { topic: "T", lane: "a", from: 1 << 40, max: 256 }),
        Request::Lane(Lane::Find { topic: "T", lite: "", key: "K", via: "shop", origin: "0123456789ABCDEF" }),
        Request::Lane(Lane::Mark { topic: "T", lane: "a", end: 7, position: "\"größer\"" }),
        Request::Delivery(Delivery::Ack {
            group: "G",
            queue,
            is_retry_topic: true,
            offset: 7,
            popped_at: Unix(9),
            lite: Some("a"),
        }),
        Request::Group(Group::Configs),
        Request::Group(Group::Lock { queues: Body(b"{}") }),
        Request::Group(Group::Forbidden { group: "G", topic: "T", readable: None }),
        Request::Group(Group::Delete { group: "G", clean_offset: true }),
        Request::Pop(Pop::Ack { group: "G", queue, receipt: "0 1 2 3 0 b 4", offset: i64::MAX, lite: None }),
        Request::Pop(Pop::Receive {
            group: "G",
            queue,
            max: 32,
            invisible_ms: 60_000,
            poll_ms: 0,
            born_at: None,
            init_mode: None,
            exact_end: None,
            expression_type: Some("TAG"),
            expression: None,
            order: true,
            attempt: None,
            lease_ms: None,
        }),
    ] {
        for write in [encode::request, encode::binary_request] {
            let mut buf = Vec::new();
            write(&request, RequestId(7), false, &mut buf);
            with_decoded(buf, |decoded| assert_eq!(decoded.as_ref(), Ok(&request)));
        }
    }
}

#[test]
fn refusal_names_missing_field() {
    let mut buf = Vec::new();
    encode::request(&Request::Unknown { code: 100 }, RequestId(1), false, &mut buf);
    let remark = with_decoded(buf, |request| request.expect_err("no fields").remark);
    assert!(remark.contains("'namespace'"), "{remark}");
}

/// Returns a request frame with a JSON header. `fields` are the members of its `extFields` object.
fn json_frame(code: i32, fields: &str) -> Vec<u8> {
    let header =
        format!(r#"{{"code":{code},"language":"JAVA","version":513,"opaque":1,"flag":0,"extFields":{{{fields}}}}}"#);
    let len = header.len() as u32;
    [&(len + 4).to_be_bytes()[..], &len.to_be_bytes(), header.as_bytes()].concat()
}

#[test]
fn index_type_selects_the_kind_of_key() {
    for (extra, expected) in [
        (r#""indexType":"K","lastKey":"1@T@K@k@id@0""#, (false, false)),
        (r#""indexType":"U""#, (true, false)),
        (r#""indexType":"T""#, (false, true)),
        (r#""indexType":"T","_UNIQUE_KEY_QUERY":"true""#, (true, false)),
        (r#""indexType":"other""#, (false, false)),
    ] {
        let fields = format!(r#""topic":"T","key":"k","maxNum":"1","beginTimestamp":"0","endTimestamp":"9",{extra}"#);
        with_decoded(json_frame(12, &fields), |request| match request {
            Ok(Request::QueryMessage(query)) => assert_eq!((query.unique, query.by_tag), expected, "{extra}"),
            other => panic!("expected a query, got {other:?}"),
        });
    }
}

#[test]
fn a_blank_lite_topic_field_names_no_lite_topic() {
    let pull = r#""consumerGroup":"G","queueOffset":"0","maxMsgNums":"1","sysFlag":"0","commitOffset":"0","suspendTimeoutMillis":"0","subVersion":"0""#;
    for code in [11, 29, 361] {
        for (value, expected) in [("a", Some("a")), ("", None), (" ", None)] {
            let fields = format!(r#"{pull},"topic":"T","queueId":"0","timestamp":"0","liteTopic":"{value}""#);
            with_decoded(json_frame(code, &fields), |request| match request {
                Ok(Request::Pull(pull)) => assert_eq!(pull.lite, expected),
                Ok(Request::SearchOffset { lite, .. }) => assert_eq!(lite, expected),
                other => panic!("expected a pull or a search, got {other:?}"),
            });
        }
    }
}

/// To regenerate the table, run `UPDATE=1 cargo test -p skylark-test-cluster --test formats requests::`.
#[test]
fn compatibility_doc_matches_code_table() {
    let path = "../../docs/reference/compatibility.md";
    let old = std::fs::read_to_string(path).expect("docs/reference/compatibility.md");
    let marker = "<!-- The table below is written by `UPDATE=1 cargo test -p skylark-test-cluster --test formats requests::`. -->\n";
    let (preamble, _) = old.split_once(marker).expect("the marker comment above the table");
    let mut new = format!("{preamble}{marker}\n| Code | Name | Description | Sent by | Since |\n");
    new.push_str("|---|---|---|---|---|\n");
    let mut unsupported: Vec<(&str, Vec<String>)> = Vec::new();
    for row in REQUESTS {
        let Support::Unsupported(reason) = row.support else {
            let _ = writeln!(
                new,
                "| {} | {} | {} | {} | {} |",
                row.code, row.name, row.description, row.sent_by, row.since
            );
            continue;
        };
        let request = format!("{} ({})", row.name, row.code);
        match unsupported.iter_mut().find(|(known, _)| *known == reason) {
            Some((_, requests)) => requests.push(request),
            None => unsupported.push((reason, vec![request])),
        }
    }
    new.push_str("\n| Unsupported requests | Reason |\n|---|---|\n");
    for (reason, requests) in unsupported {
        let _ = writeln!(new, "| {} | {reason} |", requests.join(", "));
    }
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, new).expect("docs/reference/compatibility.md is written");
    } else {
        assert!(
            old == new,
            "docs/reference/compatibility.md is out of date; run UPDATE=1 cargo test -p skylark-test-cluster --test formats requests::"
        );
    }
}
