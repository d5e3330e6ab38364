//! The `grpc` fuzz target. The property tests call the same function.

use bytes::Bytes;
use prost::Message;
use skylark_broker::view::Limits;
use skylark_core::auth::{AccessControl, AuthConfig, Users};
use skylark_core::ids::LogPos;
use skylark_core::record::{NewRecord, Record, sys_flag};
use skylark_core::time::Unix;
use skylark_grpc::{GrpcError, Metadata, frame, identify, message, parse_send_request, proto};

pub const NOW: Unix = Unix(1_700_000_000_000);
pub const LIMITS: Limits = Limits {
    max_body: 4096,
    max_delay_ms: 60_000,
    max_lite_name: 64,
    auto_create_topics: true,
    default_queues: 4,
    auto_create_groups: true,
};

/// Reads `data` as a stream, a header, each kind of request, and a compressed body.
pub fn check_grpc(data: &[u8]) {
    assert_eq!(split(data, usize::MAX), split(data, 1 + data.len() % 7), "chunk boundaries must not matter");

    let access =
        AccessControl::new(AuthConfig { authentication: true, ..AuthConfig::default() }, "c", Users::default());
    let headers = ["authorization", "grpc-timeout", "x-mq-date-time"].map(|name| (name, data));
    assert!(identify(&access, &Metadata::from_headers(headers).expect("these headers accept any value")).is_err());

    let request = Bytes::copy_from_slice(data);
    check_stable::<proto::TelemetryCommand>(&request);
    check_stable::<proto::ReceiveMessageRequest>(&request);
    check_stable::<proto::AckMessageRequest>(&request);
    check_stable::<proto::ChangeInvisibleDurationRequest>(&request);
    check_stable::<proto::QueryAssignmentRequest>(&request);
    check_stable::<proto::SyncLiteSubscriptionRequest>(&request);
    check_send(&request);

    for algorithm in [sys_flag::ZLIB, 0x100, 0x200] {
        assert!(deliver("T", sys_flag::COMPRESSED | algorithm, "", data).body.len() <= message::MAX_DECOMPRESSED_BYTES);
    }
    deliver("%DLQ%G", 0, &String::from_utf8_lossy(&data[..data.len().min(8192)]), b"body");
}

/// Returns the messages in a stream that arrives in chunks of `size` bytes, and the result of the stream.
pub fn split(data: &[u8], size: usize) -> (Vec<Bytes>, Result<(), GrpcError>) {
    let mut decoder = frame::Decoder::new(1024);
    let mut messages = Vec::new();
    let result = data.chunks(size).try_for_each(|chunk| {
        decoder.push(Bytes::copy_from_slice(chunk));
        while let Some(message) = decoder.next_message()? {
            messages.push(message);
        }
        Ok(())
    });
    (messages, result.and_then(|()| decoder.finish()))
}

/// Checks that a decoded message survives another round trip.
fn check_stable<M: Message + Default>(data: &Bytes) {
    if let Ok(message) = proto::decode::<M>(data.clone()) {
        let encoded = message.encode_to_vec();
        assert_eq!(M::decode(&encoded[..]).expect("an encoded message decodes").encode_to_vec(), encoded);
    }
}

/// Checks that a consumer receives what the producer sent, and no property that it did not send.
fn check_send(request: &Bytes) {
    let Ok(drafts) = parse_send_request(request, &LIMITS, NOW) else { return };
    let sent = proto::SendMessageRequest::decode(request.clone()).expect("an accepted request is valid").messages;
    assert_eq!(sent.len(), drafts.len());
    for (mut sent, draft) in sent.into_iter().zip(drafts) {
        let mut received = deliver(&draft.topic, 0, &draft.properties, &draft.body);
        let before = sent.system_properties.unwrap_or_default();
        let after = received.system_properties.unwrap_or_default();
        assert_eq!((before.message_id.as_str(), before.tag()), (after.message_id.as_str(), after.tag()));
        assert_eq!((before.message_group(), before.lite_topic()), (after.message_group(), after.lite_topic()));
        assert_eq!((before.priority, draft.kind), (after.priority, after.message_type()));
        assert_eq!(received.body, draft.body);
        for properties in [&mut sent.user_properties, &mut received.user_properties] {
            let derived = ["TRACE_CONTEXT", "CHECK_IMMUNITY_TIME_IN_SECONDS", "INNER_MULTI_DISPATCH"];
            properties.retain(|name, value| !value.is_empty() && !derived.contains(&name.as_str()));
        }
        assert_eq!(sent.user_properties, received.user_properties);
    }
}

/// Stores a record and converts it for a consumer.
pub fn deliver(topic: &str, sys_flag: i32, properties: &str, body: &[u8]) -> proto::Message {
    let host = std::net::SocketAddr::from(([127, 0, 0, 1], 10911));
    let record = NewRecord {
        topic,
        queue_id: 2,
        flag: 0,
        queue_offset: 5,
        sys_flag,
        born_at: NOW,
        born_host: host,
        stored_at: NOW + 1,
        store_host: host,
        reconsume_times: 0,
        prepared_offset: 0,
        body,
        properties,
        extra: "",
        crc: false,
    };
    let mut bytes = Vec::new();
    record.write(LogPos(0), &mut bytes);
    message::from_record(&Record::parse(&bytes).expect("a written record parses").0)
}
