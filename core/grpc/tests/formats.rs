//! Golden vectors and property tests for the messages, the framing, the headers and the conversion of records.

mod decoders;

use bytes::Bytes;
use decoders::{LIMITS, NOW, check_grpc, deliver, split};
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use prost::Message as _;
use skylark_core::auth::{AccessControl, AuthConfig, Principal, Users};
use skylark_core::record::properties;
use skylark_core::wire::id::from_base64;
use skylark_core::wire::sign::Credentials;
use skylark_grpc::message::Draft;
use skylark_grpc::metadata::{FORWARDED_FOR, parse_timeout};
use skylark_grpc::{Code, GrpcCode, Metadata, Method, Status, frame, identify, parse_send_request, proto};

/// Returns the first word and the hexadecimal last word of each line.
fn vectors(file: &str) -> impl Iterator<Item = (&str, Vec<u8>)> {
    file.lines().filter(|line| !line.starts_with('#')).filter_map(|line| {
        let (name, _) = line.split_once(' ')?;
        let (_, hex) = line.rsplit_once(' ')?;
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("the vector is hexadecimal");
        Some((name, (0..hex.len()).step_by(2).map(byte).collect()))
    })
}

fn compressed_bodies() -> impl Iterator<Item = (&'static str, i32, Vec<u8>)> {
    vectors(include_str!("../../../tests/golden/compressed_bodies.txt")).map(|(name, body)| match name {
        "lz4" | "lz4-linked" => (name, 0x101, body),
        "zstd" => (name, 0x201, body),
        _ => (name, 0x301, body),
    })
}

/// Returns the system flags and bytes of each body that Apache's Java client compressed from `content`.
fn java_bodies(content: &str) -> impl Iterator<Item = (i32, Vec<u8>)> {
    let file = include_str!("../../../tests/golden/compression-vectors.json");
    let file: serde_json::Value = serde_json::from_str(file).expect("the file is JSON");
    let read = |vector: &serde_json::Value| {
        let gzipped = from_base64(vector["gzippedBody"].as_str()?)?;
        Some((vector["sysFlag"].as_i64()? as i32, deliver("T", 1, "", &gzipped).body.to_vec()))
    };
    let matching = file["vectors"].as_array().into_iter().flatten().filter(|vector| vector["content"] == content);
    let bodies: Vec<_> = matching.map(|vector| read(vector).expect("the vector is valid")).collect();
    assert!(bodies.len() >= 2);
    bodies.into_iter()
}

fn wrap(message: &[u8]) -> Bytes {
    [&frame::prefix(message.len())[..], message].concat().into()
}

fn message(system: proto::SystemProperties, body: impl Into<Bytes>) -> proto::Message {
    let system_properties = Some(proto::SystemProperties { message_id: "id".into(), ..system });
    proto::Message {
        topic: Some(proto::Resource::named("T")),
        system_properties,
        body: body.into(),
        ..Default::default()
    }
}

#[test]
fn every_message_of_an_official_client_is_encoded_again_byte_for_byte() {
    macro_rules! reencode {
        ($name:expr, $bytes:expr, $($kind:ident)*) => {
            match $name {
                $(stringify!($kind) => proto::$kind::decode($bytes).unwrap().encode_to_vec(),)*
                "EndTransactionResponse" | "ForwardMessageToDeadLetterQueueResponse" | "HeartbeatResponse"
                | "NotifyClientTerminationResponse" | "SyncLiteSubscriptionResponse" => {
                    proto::StatusResponse::decode($bytes).unwrap().encode_to_vec()
                }
                other => panic!("unknown message {other}"),
            }
        };
    }
    let golden: Vec<_> = vectors(include_str!("../../../tests/golden/grpc.txt")).collect();
    assert_eq!(golden.len(), 39);
    for (name, bytes) in golden {
        let encoded = reencode!(name, &bytes[..],
            AckMessageRequest AckMessageResponse ChangeInvisibleDurationRequest ChangeInvisibleDurationResponse
            EndTransactionRequest ForwardMessageToDeadLetterQueueRequest
            HeartbeatRequest NotifyClientTerminationRequest
            QueryAssignmentRequest QueryAssignmentResponse QueryRouteRequest
            QueryRouteResponse RecallMessageRequest RecallMessageResponse ReceiveMessageRequest ReceiveMessageResponse
            SendMessageRequest SendMessageResponse Settings SyncLiteSubscriptionRequest
            TelemetryCommand);
        assert_eq!(encoded, bytes, "{name}");
    }
}

#[test]
fn methods_are_found_by_path_and_a_failure_repeats_the_receipt_handle() {
    assert!(Method::ALL.iter().all(|method| Method::from_path(method.path()) == Some(*method)));
    assert_eq!(Method::from_path("/apache.rocketmq.v2.MessagingService/PullMessage"), None);
    let status = Status::new(Code::Unauthorized, "no");
    let request = proto::ChangeInvisibleDurationRequest { receipt_handle: "h".into(), ..Default::default() };
    let framed = Method::ChangeInvisibleDuration.failure_for(request.encode_to_vec().into(), status.clone());
    let expected = proto::ChangeInvisibleDurationResponse { status: Some(status), receipt_handle: "h".into() };
    assert_eq!(framed, frame::encode(&expected));
}

#[test]
fn the_frame_decoder_refuses_oversized_compressed_and_truncated_messages() {
    let error = |stream: &[u8]| split(stream, 2).1.unwrap_err().code;
    assert_eq!(split(&wrap(&[7; 1024]), 100), (vec![vec![7; 1024].into()], Ok(())));
    assert_eq!(error(&frame::prefix(1025)), GrpcCode::ResourceExhausted);
    assert_eq!(error(&[1, 0, 0, 0, 0]), GrpcCode::Unimplemented);
    assert_eq!(error(&[0, 0, 0, 0, 2, 9]), GrpcCode::Internal);
}

#[test]
fn timeouts_and_forwarded_addresses_are_parsed() {
    let timeouts = ["1H", "2M", "3S", "4m", "5999u", "6000000n", "", "7", "S", "1é"].map(parse_timeout);
    assert_eq!(timeouts[..6], [3_600_000, 120_000, 3000, 4, 5, 6].map(Some));
    assert_eq!(timeouts[6..], [None; 4]);
    let hops = |list: &str| Metadata::from_headers([(FORWARDED_FOR, list.as_bytes())]).map(|m| m.forwarded_for.len());
    assert_eq!(hops("127.0.0.1, ::1"), Ok(2));
    assert!(hops("::1,::1,::1,::1").is_err() && hops("localhost").is_err());
}

#[test]
fn each_clients_form_of_signature_is_accepted_and_any_change_is_refused() {
    // Computed with Python's hmac module.
    const MAC: &str = "6e26cdf115553ffd1bb9f636b14f0389d982a575";
    let check = |authentication, credential: &str, mac: &str, date_time: &str| {
        let initial_user = Some(Credentials::new("alice", "secret-key"));
        let config = AuthConfig { authentication, initial_user, ..AuthConfig::default() };
        let authorization =
            format!("MQv2-HMAC-SHA1 Credential={credential}, SignedHeaders=x-mq-date-time, Signature={mac}");
        let metadata = Metadata { authorization, date_time: date_time.into(), ..Metadata::default() };
        identify(&AccessControl::new(config, "c", Users::default()), &metadata).map_err(|status| status.code())
    };
    let date = "20261226T230000Z";
    for (credential, mac) in [("alice", &*MAC.to_uppercase()), ("alice//Rocketmq", MAC), ("alice/eu/RocketMQ", MAC)] {
        assert_eq!(check(true, credential, mac, date), Ok(Principal::User("alice".into())));
    }
    let changed = MAC.replace("575", "576");
    let refused = [("alice", &*changed), ("alice", &MAC[..38]), ("alice", ""), ("bob", MAC), ("//Rocketmq", MAC)];
    for (credential, mac) in refused {
        assert_eq!(check(true, credential, mac, date), Err(Code::Unauthorized), "{credential} {mac}");
        assert_eq!(check(false, credential, mac, date), Ok(Principal::Anonymous));
    }
    assert_eq!(check(true, "alice", MAC, "20261226T230001Z"), Err(Code::Unauthorized));
}

#[test]
fn compressed_bodies_are_delivered_uncompressed_with_their_digest() {
    let plain = deliver("T", 0, "", &b"skylark ".repeat(20_000));
    assert_eq!(compressed_bodies().count(), 5);
    for (name, flags, body) in compressed_bodies() {
        assert!(deliver("T", flags, "", &body) == plain, "{name}");
    }
    for (flags, body) in java_bodies("json") {
        let items: Vec<serde_json::Value> = serde_json::from_slice(&deliver("T", flags, "", &body).body).unwrap();
        assert_eq!(items.len(), 100);
    }
    let system = deliver("T", 0, "", b"hello").system_properties.unwrap();
    assert_eq!(system.body_encoding(), proto::Encoding::Identity);
    assert_eq!(system.body_digest.unwrap().checksum, "5D41402ABC4B2A76B9719D911017C592");
}

#[test]
fn a_body_that_cannot_be_decompressed_is_delivered_as_corrupt() {
    let truncated = compressed_bodies().map(|(_, flags, body)| (flags, body[..body.len() / 2].to_vec(), "corrupt"));
    for (flags, body, reason) in
        truncated.chain(java_bodies("overLimit").map(|(flags, body)| (flags, body, "more than")))
    {
        let message = deliver("T", flags, "", &body);
        assert_eq!(message.body, body);
        assert!(message.user_properties["__BODY_ERROR"].contains(reason), "{:?}", message.user_properties);
        assert_eq!(message.system_properties.unwrap().body_digest.unwrap().checksum, "0".repeat(32));
    }
}

#[test]
fn a_gzip_send_is_stored_uncompressed_within_the_body_limit() {
    let gzip = proto::SystemProperties { body_encoding: proto::Encoding::Gzip.into(), ..Default::default() };
    let size = |body: &[u8], max_body| {
        let limits = skylark_broker::view::Limits { max_body, ..LIMITS };
        let draft = Draft::new(message(gzip.clone(), body.to_vec()), &limits, NOW);
        draft.map(|draft| draft.body.len()).map_err(|status| status.code())
    };
    for (name, _, mut body) in compressed_bodies().filter(|(_, flags, _)| *flags == 0x301) {
        assert_eq!(size(&body, 160_000), Ok(160_000), "{name}");
        assert_eq!(size(&body, 159_999), Err(Code::MessageBodyTooLarge), "{name}");
        let checksum = body.len() - if name == "gzip" { 5 } else { 1 };
        body[checksum] ^= 1;
        assert_eq!(size(&body, 160_000), Err(Code::MessageCorrupted), "{name}");
    }
}

#[test]
fn retried_and_dead_lettered_records_name_their_original_topic() {
    let text = properties::encode([("UNIQ_KEY", "id"), ("RETRY_TOPIC", "T"), ("1ST_POP_TIME", "1"), ("a", "b")]);
    let retried = deliver("%RETRY%G_T", 0, &text, b"x");
    assert_eq!((retried.topic.unwrap().name.as_str(), retried.user_properties.len()), ("T", 1));
    let dead = deliver("%DLQ%G", 0, &text, b"x");
    assert_eq!(dead.topic.unwrap().name, "%DLQ%G");
    let origin = dead.system_properties.unwrap().dead_letter_queue;
    assert_eq!(origin, Some(proto::DeadLetterQueue { topic: "T".into(), message_id: "id".into() }));
}

#[test]
fn a_request_of_many_tiny_fields_is_refused_before_it_is_decoded() {
    let code = |messages| {
        let request = proto::SendMessageRequest { messages }.encode_to_vec().into();
        parse_send_request(&request, &LIMITS, NOW).map(|drafts| drafts.len()).map_err(|status| status.code())
    };
    let small = message(proto::SystemProperties::default(), "x");
    assert_eq!(code(vec![small.clone(); 1024]), Ok(1024));
    assert_eq!(code(vec![small; 1025]), Err(Code::PayloadTooLarge));
    // The message has no topic, which decoding would report first.
    let keys = proto::SystemProperties { keys: vec![String::new(); 40_000], ..Default::default() };
    assert_eq!(code(vec![proto::Message { topic: None, ..message(keys, "x") }]), Err(Code::MessagePropertiesTooLarge));
}

fn seeds() -> Vec<Vec<u8>> {
    let corpus = vectors(include_str!("../../../tests/golden/corpus.txt"));
    corpus.filter(|(target, _)| *target == "grpc").map(|(_, seed)| seed).collect()
}

#[test]
fn the_fuzz_corpus_passes() {
    let seeds = seeds();
    assert!(seeds.iter().any(|seed| parse_send_request(&seed.clone().into(), &LIMITS, NOW).is_ok()));
    for seed in seeds {
        check_grpc(&seed);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn framed_messages_survive_any_chunk_size(messages in vec(vec(any::<u8>(), 0..40), 0..6), size in 1..60_usize) {
        let stream: Vec<u8> = messages.iter().flat_map(|message| wrap(message)).collect();
        prop_assert_eq!(split(&stream, size), (messages.into_iter().map(Bytes::from).collect(), Ok(())));
    }

    #[test]
    fn mutated_inputs_do_not_panic(mut seed in proptest::sample::select(seeds()), edits in vec(any::<(usize, u8)>(), 1..4)) {
        let len = seed.len();
        for (at, byte) in edits {
            seed[at % len] = byte;
        }
        check_grpc(&seed);
    }

    #[test]
    fn an_accepted_message_is_delivered_unchanged(
        texts in proptest::array::uniform4(option::of("[a-c云]{0,4}|[a \u{1}\u{2}]{0,3}")),
        user_properties in btree_map("[a-c]{1,2}|TAGS|a\u{1}", "[a-c云]{0,3}|[a\u{2}]{0,2}", 0..3),
        priority in option::of(0..9),
    ) {
        let [tag, message_group, trace_context, host] = texts;
        let born_host = host.unwrap_or_default();
        let system = proto::SystemProperties { tag, message_group, trace_context, born_host, priority, ..Default::default() };
        let messages = vec![proto::Message { user_properties, ..message(system, "x") }];
        check_grpc(&proto::SendMessageRequest { messages }.encode_to_vec());
    }
}
