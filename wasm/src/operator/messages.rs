//! The operations on messages and dead letters. The TypeScript merges the queues and decompresses the bodies.

use std::future::poll_fn;
use std::ops::Range;
use std::pin::pin;

use js_sys::{Array, Function, Uint8Array};
use serde_json::Value;
use skylark_admin::operator::{
    Broker, DeadLetterCount, DeadLetterFilter, DeadLetterQueue, MessageCopy, ResendProgress, Selection, Unrecorded,
    original_topic, parse_records,
};
use skylark_core::ordered::OrdSet;
use skylark_core::wire::id::offset_id;
use skylark_core::wire::request::QueueRef;
use wasm_bindgen::JsValue;

use super::json::{Args, Json, Queue, object};
use super::{Cluster, Result, changed};

/// Appends the records in `bytes` to `messages`, and their bodies to `bodies`.
fn add_records(broker: &Broker, bytes: &[u8], messages: &mut Vec<Value>, bodies: &Array) -> Result<()> {
    for record in parse_records(bytes)? {
        bodies.push(&Uint8Array::from(record.body));
        messages.push(object([
            ("queue", Queue(record.topic, &broker.name, record.queue_id).to_json()),
            ("offset", record.queue_offset.into()),
            ("offsetMessageId", offset_id(&record.store_host, record.position).into()),
            ("bornTime", record.born_at.0.into()),
            ("storeTime", record.stored_at.0.into()),
            ("bornHost", record.born_host.to_string().into()),
            ("storeHost", record.store_host.to_string().into()),
            ("reconsumeTimes", record.reconsume_times.into()),
            ("sysFlag", record.sys_flag.into()),
            ("properties", record.properties.into()),
            ("originalTopic", original_topic(&record).into()),
        ]));
    }
    Ok(())
}

/// Returns the only broker of `cluster`, and the queue in `args`.
fn source<'a>(cluster: &'a Cluster, args: Args<'a>) -> Result<(&'a Broker, QueueRef<'a>)> {
    let queue = args.get("queue");
    let broker = cluster.brokers().pop().ok_or_else(|| cluster.not_found("broker", queue.text("broker")))?;
    Ok((broker, QueueRef { topic: queue.text("topic"), queue_id: queue.int("id").unwrap_or_default() }))
}

pub(super) async fn pull(cluster: &Cluster, args: Args<'_>, bodies: &Array) -> Result<Value> {
    let (broker, queue) = source(cluster, args)?;
    let mut messages = Vec::new();
    let (bytes, next) = cluster.pull(broker, queue, args.number("start")..args.number("end")).await?;
    add_records(broker, &bytes, &mut messages, bodies)?;
    Ok(object([("messages", messages.into()), ("next", next.into())]))
}

/// Appends the record's bytes to `bodies`. The result has no `entry` if the queue lacks the offset.
pub(super) async fn storage(cluster: &Cluster, args: Args<'_>, bodies: &Array) -> Result<Value> {
    let (broker, queue) = source(cluster, args)?;
    let Some(storage) = cluster.message_storage(broker, queue, args.number("offset")).await? else {
        return Ok(object([]));
    };
    bodies.push(&Uint8Array::from(&storage.record[..]));
    Ok(storage.to_json())
}

pub(super) async fn offset_at(cluster: &Cluster, args: Args<'_>) -> Result<Value> {
    let (broker, queue) = source(cluster, args)?;
    Ok(object([("offset", cluster.offset_at(broker, queue, args.number("timestamp")).await?.into())]))
}

pub(super) async fn query(cluster: &Cluster, args: Args<'_>, bodies: &Array) -> Result<Value> {
    let mut messages = Vec::new();
    for (broker, bytes) in cluster.query(args.text("topic"), args.text("key"), args.flag("unique") == Some(true)).await
    {
        add_records(broker, &bytes, &mut messages, bodies)?;
    }
    Ok(object([("messages", messages.into())]))
}

pub(super) async fn count_dead_letters(cluster: &Cluster) -> Result<Value> {
    let row = |(group, count): (String, DeadLetterCount)| {
        let mut row = count.to_json();
        row["group"] = group.into();
        row["lastStoredAt"] = count.last_stored_at.into();
        row
    };
    let groups = DeadLetterCount::by_group(&cluster.dead_letter_queues_in(&cluster.cmd.topic_names(None).await?).await);
    Ok(object([("groups", groups.into_iter().map(row).collect())]))
}

pub(super) async fn dead_letter_queues(cluster: &Cluster, args: Args<'_>) -> Value {
    let queues = cluster.dead_letter_queues(Some(args.text("group"))).await;
    let range = |range: &Range<i64>| object([("start", range.start.into()), ("end", range.end.into())]);
    let text = |key| args.0[key].as_str().map(String::from);
    let time = |key| args.0[key].as_i64();
    let filter =
        DeadLetterFilter { key: text("key"), reason: text("reason"), since: time("since"), until: time("until") };
    let mut rows = Vec::new();
    for queue in &queues {
        let selection =
            cluster.filter_dead_letters(queue.select(args.flag("pendingOnly") != Some(true)), &filter, &|| ()).await;
        rows.push(object([
            ("broker", (*queue.broker.name).into()),
            ("address", (*queue.broker.address).into()),
            ("id", queue.id.into()),
            ("stored", range(&queue.stored)),
            ("pending", queue.pending.iter().map(range).collect()),
            ("dismissed", queue.dismissed.iter().map(range).collect()),
            ("ranges", selection.offsets.iter().map(range).collect()),
            ("lastStoredAt", queue.last_stored_at.into()),
        ]));
    }
    object([("queues", rows.into()), ("count", DeadLetterCount::of(&queues).to_json())])
}

pub(super) async fn next_offset(cluster: &Cluster, args: Args<'_>) -> Result<Value> {
    let (broker, queue) = source(cluster, args)?;
    let offset = cluster.next_offset(broker, args.text("group"), queue).await?;
    let repeats = cluster.skip_repeats(broker, args.text("group"), queue, offset).await.unwrap_or(0);
    Ok(object([("offset", offset.into()), ("repeats", repeats.into())]))
}

pub(super) async fn skip(cluster: &Cluster, args: Args<'_>) -> Result<Value> {
    let (broker, queue) = source(cluster, args)?;
    cluster.skip_message(broker, args.text("group"), queue, args.number("offset")).await?;
    Ok(changed(cluster))
}

pub(super) async fn find_deferred(cluster: &Cluster, args: Args<'_>) -> Value {
    let messages = cluster.find_deferred(args.text("key"), args.0["routeOf"].as_str()).await;
    object([("messages", messages.to_json())])
}

/// Returns the position of the message that has an offset message ID.
pub(super) async fn locate(cluster: &Cluster, args: Args<'_>) -> Value {
    let position = cluster
        .find_by_offset_id(args.text("id"))
        .await
        .map(|at| object([("queue", Queue(&at.topic, &at.broker, at.queue).to_json()), ("offset", at.offset.into())]));
    object([("position", position.into())])
}

pub(super) async fn outcomes(cluster: &Cluster, args: Args<'_>) -> Value {
    let text = |key| args.text(key).into();
    let message = MessageCopy {
        broker: text("broker"),
        topic: text("topic"),
        queue: args.int("id").unwrap_or_default(),
        offset: args.number("offset"),
        id: text("messageId"),
        properties: text("properties"),
        ..MessageCopy::default()
    };
    object([("groups", cluster.outcomes(&message).await.to_json())])
}

/// Selects the dead letters at `positions`, or all pending ones if there is no such argument.
async fn select<'a>(cluster: &Cluster, queues: &'a [DeadLetterQueue], args: Args<'_>) -> Vec<Selection<'a>> {
    let is_readable = |at: Args<'_>| queues.iter().any(|queue| queue.broker.name == at.text("broker"));
    if args.0["positions"].is_null() || !args.list("positions").all(is_readable) {
        cluster.require_absent().await;
    }
    let select = |queue| {
        let mut selection = DeadLetterQueue::select(queue, false);
        if args.0["positions"].is_array() {
            let positions = args.list("positions");
            let own = positions.filter(|at| at.text("broker") == queue.broker.name && at.int("id") == Some(queue.id));
            let mut offsets = OrdSet::new();
            offsets.extend(own.map(|at| at.number("offset")).filter(|offset| queue.stored.contains(offset)));
            selection.offsets.clear();
            for offset in offsets {
                selection.push(offset);
            }
        }
        selection
    };
    queues.iter().map(select).collect()
}

pub(super) async fn dismiss(cluster: &Cluster, args: Args<'_>) -> Value {
    let queues = cluster.dead_letter_queues(Some(args.text("group"))).await;
    object([("dismissed", cluster.dismiss(&select(cluster, &queues, args).await).await.into())])
}

pub(super) async fn resend(cluster: &Cluster, args: Args<'_>, report: &Function) -> Value {
    let mut queues = cluster.dead_letter_queues(Some(args.text("group"))).await;
    for earlier in args.list("unrecorded") {
        let is_named = |queue: &&DeadLetterQueue| {
            earlier.text("broker") == queue.broker.name && earlier.int("id") == Some(queue.id)
        };
        let Some(queue) = queues.iter().find(is_named) else { continue };
        let offsets = earlier.list("offsets").filter_map(|at| at.0.as_i64()).map(|offset| offset..offset + 1).collect();
        cluster.record_resent(&Selection { queue, offsets }).await;
        queues = cluster.dead_letter_queues(Some(args.text("group"))).await;
    }
    let selections = select(cluster, &queues, args).await;
    let selected = match args.0["positions"].as_array() {
        Some(positions) => positions.len() as u64,
        None => selections.iter().map(Selection::count).sum(),
    };
    let progress = ResendProgress::default();
    let mut resending = pin!(cluster.resend(&selections, None, &progress));
    let report = || {
        let stop = report.call2(&JsValue::NULL, &(progress.total() as f64).into(), &(selected as f64).into());
        progress.stop.set(stop.is_ok_and(|stop| stop.is_truthy()));
    };
    poll_fn(|context| {
        // The first call learns of a cancellation. The second reports what this poll has resent.
        report();
        let poll = resending.as_mut().poll(context);
        report();
        poll
    })
    .await;
    let unrecorded = progress.unrecorded.take().into_iter().map(|Unrecorded { broker, queue, offsets }| {
        object([("broker", broker.into()), ("id", queue.into()), ("offsets", offsets.into())])
    });
    object([("selected", selected.into()), ("resent", progress.total().into()), ("unrecorded", unrecorded.collect())])
}
