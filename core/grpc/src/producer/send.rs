//! SendMessage: checks the topic's type, chooses the queue, and stores the messages.
//!
//! All messages of a request are validated before the first is stored. They are then stored in order, and the first
//! failure stops the rest, so a retry cannot reorder a message group.

use bytes::Bytes;
use skylark_broker::view::{TopicType, TopicView};
use skylark_core::prelude::*;
use skylark_core::record::batch::{self, BatchEntry};
use skylark_core::record::sys_flag;
use skylark_core::wire::reply::{Positions, Reply, SendResponse};
use skylark_core::wire::request::{Request, SendMessage};

use super::transaction::TransactionId;
use super::{durable, parse_send_request};
use crate::message::Draft;
use crate::placement::Placement;
use crate::proto::{MessageType, SendMessageResponse, SendResultEntry};
use crate::{Code, Host, Status};

pub(crate) async fn send_message(host: &impl Host, request: &Bytes) -> Result<SendMessageResponse, Status> {
    let limits = host.view(|broker| broker.limits());
    let drafts = parse_send_request(request, &limits, host.now().wall)?;
    let queues = prepare_topic(host, &drafts).await?.write_queues;
    if drafts.iter().any(|draft| draft.kind == MessageType::Transaction) {
        crate::session::ensure_producer(host, &drafts[0].topic).await;
    }
    if let Some(body) = batch_body(&drafts, limits.max_body) {
        // The header of a batch has no properties of its own.
        let send = SendMessage { properties: "", batch: true, body: &body, ..to_send(&drafts[0], queues) };
        let sent = store(host, send).await?;
        let entries = drafts.into_iter().zip(sent.queue_offset..).map(|(draft, offset)| entry(draft.id, offset));
        return Ok(SendMessageResponse { status: Some(Status::ok()), entries: entries.collect() });
    }
    let mut entries = Vec::with_capacity(drafts.len());
    let mut failure: Option<Status> = None;
    for draft in drafts {
        let result = match &failure {
            Some(failure) => Err(Status::new(failure.code(), "not stored, because an earlier message failed")),
            None => store(host, to_send(&draft, queues)).await,
        };
        entries.push(match result {
            Ok(sent) => single_entry(host, draft, sent),
            Err(status) if entries.is_empty() => return Err(status),
            Err(status) => {
                failure = Some(status.clone());
                SendResultEntry { status: Some(status), message_id: draft.id, ..SendResultEntry::default() }
            }
        });
    }
    let partial = |_| Status::new(Code::MultipleResults, "only some messages were stored; check each entry's status");
    Ok(SendMessageResponse { status: Some(failure.map_or_else(Status::ok, partial)), entries })
}

/// Returns the topic of `drafts`, which must not be empty. Creates a missing topic if the broker allows that, and checks
/// that the topic accepts the type of each message.
async fn prepare_topic(host: &impl Host, drafts: &[Draft]) -> Result<TopicView, Status> {
    let name = &drafts[0].topic;
    // The broker checks permissions when it stores a message. The other paths must not act or reveal anything first.
    let permit = || drafts.iter().try_for_each(|draft| host.permit(&Request::Send(to_send(draft, 1))));
    let find = || host.view(|broker| broker.topic(name));
    if drafts.iter().any(|draft| draft.kind == MessageType::Lite) && !host.view(|broker| broker.has_lite_topics(name)) {
        permit()?;
        let home = Placement::of(host, name).await?.lite_broker;
        if let Some(home) = home.filter(|home| host.view(|broker| broker.name() != home)) {
            let home = home.escape_debug();
            let message = format!("the lite topics of [{name}] are on broker [{home}]; send to it when it is running");
            return Err(Status::new(Code::HaNotAvailable, message));
        }
    }
    let topic = if let Some(topic) = find() {
        topic
    } else {
        permit()?;
        if let Ok(placement) = Placement::of(host, name).await {
            placement.check_not_absent(name)?;
        }
        host.create_topic(name)?;
        find().ok_or_else(|| {
            let message = format!("topic [{name}] does not exist; create it with: skylark topic create {name}");
            Status::new(Code::TopicNotFound, message)
        })?
    };
    let Some(required) = topic.message_type.filter(|kind| *kind != TopicType::Mixed) else { return Ok(topic) };
    let Some(actual) = drafts.iter().map(|draft| topic_type(draft.kind)).find(|kind| *kind != required) else {
        return Ok(topic);
    };
    permit()?;
    let required = required.name();
    let actual = actual.name();
    let message = format!(
        "topic [{name}] accepts only {required} messages (message.type), but the message has type {actual}; send it to \
         a topic of that type"
    );
    Err(Status::new(Code::MessagePropertyConflictWithType, message))
}

fn topic_type(kind: MessageType) -> TopicType {
    match kind {
        MessageType::Unspecified | MessageType::Normal => TopicType::Normal,
        MessageType::Fifo => TopicType::Fifo,
        MessageType::Delay => TopicType::Delay,
        MessageType::Transaction => TopicType::Transaction,
        MessageType::Lite => TopicType::Lite,
        MessageType::Priority => TopicType::Priority,
    }
}

/// Encodes several messages as one batch if they can share a queue, so that they are stored together and wait for one
/// flush. Returns `None` if they must be stored one by one.
fn batch_body(drafts: &[Draft], max_bytes: usize) -> Option<Vec<u8>> {
    let [first, _, ..] = drafts else { return None };
    let can_join = |draft: &Draft| {
        let is_deferred = matches!(draft.kind, MessageType::Delay | MessageType::Transaction);
        !is_deferred && draft.priority.is_none() && draft.shard == first.shard
    };
    if !drafts.iter().all(can_join) {
        return None;
    }
    let mut body = Vec::new();
    for draft in drafts {
        batch::write(&BatchEntry { flag: 0, body: &draft.body, properties: &draft.properties }, &mut body);
    }
    (body.len() <= max_bytes).then_some(body)
}

fn to_send(draft: &Draft, write_queues: u32) -> SendMessage<'_> {
    SendMessage {
        group: &draft.topic,
        topic: &draft.topic,
        default_topic: "",
        default_topic_queues: 0,
        // The client's choice of queue is ignored, because each language hashes message groups differently.
        queue_id: draft.shard.map_or(-1, |hash| consistent_hash(hash, write_queues)),
        sys_flag: if draft.kind == MessageType::Transaction { sys_flag::TRANSACTION_PREPARED } else { 0 },
        born_at: draft.born_at,
        flag: 0,
        properties: &draft.properties,
        reconsume_times: 0,
        max_reconsume_times: None,
        batch: false,
        attempt: None,
        after: None,
        is_any_queue: false,
        body: &draft.body,
    }
}

/// Maps a hash to a bucket with the jump consistent hash of Lamping and Veach. The arithmetic matches Guava's, so a
/// message group has the same queue as behind Apache's proxy.
fn consistent_hash(hash: i32, buckets: u32) -> i32 {
    let mut state = i64::from(hash) as u64;
    let mut bucket = 0;
    loop {
        state = state.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(1);
        let random = f64::from(((state >> 33) as i32).wrapping_add(1)) / f64::from(1_u32 << 31);
        let next = ((f64::from(bucket) + 1.0) / random) as i32;
        if next <= bucket || next as u32 >= buckets {
            return bucket;
        }
        bucket = next;
    }
}

async fn store(host: &impl Host, send: SendMessage<'_>) -> Result<SendResponse, Status> {
    match durable(host.call(Request::Send(send)).await)? {
        Reply::Sent(sent) => Ok(sent),
        _ => Err(Status::unexpected_reply()),
    }
}

/// Returns the result for a stored message. As in Apache's proxy, the transaction id defaults to the message id.
fn entry(message_id: String, offset: u64) -> SendResultEntry {
    SendResultEntry {
        status: Some(Status::ok()),
        transaction_id: message_id.clone(),
        message_id,
        offset: offset as i64,
        recall_handle: String::new(),
    }
}

fn single_entry(host: &impl Host, draft: Draft, sent: SendResponse) -> SendResultEntry {
    let mut entry = SendResultEntry { recall_handle: sent.recall_handle.into(), ..entry(draft.id, sent.queue_offset) };
    if let (MessageType::Transaction, Positions::One(position)) = (draft.kind, sent.positions) {
        let offset = entry.offset;
        let position = position.0 as i64;
        entry.transaction_id =
            host.view(|broker| TransactionId { broker: broker.name(), offset, position }.to_string());
    }
    entry
}
