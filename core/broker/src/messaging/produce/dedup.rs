//! Idempotent sends: a send that repeats one in the deduplication window gets the first result and stores nothing
//! (DEL-18).
//!
//! Invariants:
//! - A send is a duplicate only if the log has an intact record for each of its messages. In doubt, it is stored.
//! - The response to a duplicate waits for the same watermarks as the response to a new message.

use sha1::{Digest as _, Sha1};
use twox_hash::XxHash64;

use super::send::StoredSend;
use crate::Broker;
use crate::state::deferred::transaction::HALF_TOPIC;
use crate::state::log::Watermark;
use crate::state::put::PutError;
use crate::state::statistics::Amount;
use crate::state::tables::topics::RETRY;
use skylark_core::ids::{ConnId, LogPos};
use skylark_core::output::Output;
use skylark_core::prelude::*;
use skylark_core::record::batch::{self, BatchEntry};
use skylark_core::record::properties::{
    self, LITE_TOPIC, REAL_QID, REAL_TOPIC, SystemProperties, TIMER_OUT_MS, UNIQ_KEY,
};
use skylark_core::record::{Record, SCHEDULE_TOPIC, TIMER_TOPIC};
use skylark_core::record::{compression, sys_flag};
use skylark_core::time::Now;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::{Dedup, Positions, Refusal, SendResponse};
use skylark_core::wire::request::{Attempt, SendMessage};
use skylark_store::dedup::Fingerprint;
use skylark_store::{CacheMiss, Store};

/// Properties that tracing libraries can change for each attempt.
const TRACE_PROPERTIES: [&str; 5] = ["traceparent", "tracestate", "TRACE_CONTEXT", "sw8", "sw8-x"];

/// The hashes that identify an idempotent send.
#[derive(Clone, Copy)]
struct SendHashes {
    key: Fingerprint,
    /// Covers the key and the content, for an unmodified client. Releases up to a8bb29c store it as the fingerprint.
    content: Option<Fingerprint>,
}

impl SendHashes {
    fn fingerprint(self) -> Fingerprint {
        self.content.map_or(self.key, |content| self.key.with_content(content))
    }
}

impl<S: Store> Broker<S> {
    /// Returns the first result of a send that the log already has. Otherwise gives an idempotent send its fingerprint.
    #[inline]
    pub(super) fn deduplicate(
        &mut self,
        now: Now,
        conn: ConnId,
        send: &SendMessage<'_>,
        header: &mut SystemProperties<'_>,
    ) -> Result<Option<StoredSend>, PutError> {
        let Some(hashes) = self.hash_send(conn, send, header) else { return Ok(None) };
        header.fingerprint = hashes.fingerprint().0;
        let response = self.find_duplicate(now, send, hashes)?;
        Ok(response.map(|response| StoredSend { response, wait: true, amount: Amount::default() }))
    }

    /// Returns the hashes of a send that is idempotent. `header` holds the parsed `send.properties`.
    #[inline]
    fn hash_send(&mut self, conn: ConnId, send: &SendMessage<'_>, header: &SystemProperties<'_>) -> Option<SendHashes> {
        let is_requested =
            send.attempt.is_some() || self.tables.topics.for_send(send.topic).is_some_and(|(_, rules)| rules.dedup);
        // A lane needs an entry for every send.
        if !is_requested || header.has_lane || self.config.dedup_window_ms == 0 {
            return None;
        }
        hash_send(self.owner_of(conn), send, header, None)
    }

    /// Refuses a pipelined send unless the log has its predecessor, so that the client can retry both in order (ORD-2).
    pub(super) fn check_predecessor(
        &mut self,
        conn: ConnId,
        send: &SendMessage<'_>,
        header: &SystemProperties<'_>,
    ) -> Result<(), Refusal> {
        let Some(key) = send.after.filter(|key| !key.is_empty() && header.fingerprint != 0) else { return Ok(()) };
        self.log.dedup.link();
        let stored = hash_send(self.owner_of(conn), send, header, Some(key))
            .and_then(|it| self.log.dedup.find(it.fingerprint()));
        stored.map(drop).ok_or_else(|| {
            Refusal::new(
                Code::QUERY_NOT_FOUND,
                "the preceding message with this key is not stored; send that one first",
            )
        })
    }

    /// Lets the next send find a stored one by its message ID. Its deduplication key could name an older message.
    pub(super) fn record_predecessor(
        &mut self,
        conn: ConnId,
        send: &SendMessage<'_>,
        header: &SystemProperties<'_>,
        at: LogPos,
    ) {
        if send.after.is_some()
            && header.dedup_key.is_some()
            && header.fingerprint != 0
            && let Some(id) = hash_send(self.owner_of(conn), send, header, header.unique_key)
        {
            self.log.dedup.add(id.fingerprint().0, at, self.now.wall);
        }
    }

    /// Returns the response to a send if the log already has its messages.
    #[inline]
    fn find_duplicate(
        &mut self,
        now: Now,
        send: &SendMessage<'_>,
        hashes: SendHashes,
    ) -> Result<Option<SendResponse>, PutError> {
        // A first attempt can only have been overtaken by its retry, whose entry is linked already.
        if send.attempt != Some(Attempt::First) {
            self.log.dedup.link();
        }
        let mut fingerprint = hashes.fingerprint();
        if let Some(content) = hashes.content {
            match self.log.dedup.latest(fingerprint) {
                // A producer that reuses a message ID may return to earlier content on purpose.
                Some(latest) if latest != fingerprint => return Ok(None),
                Some(_) => {}
                // The first attempt may predate an upgrade.
                None => fingerprint = content,
            }
        }
        let Some(at) = self.log.dedup.find(fingerprint) else { return Ok(None) };
        self.check_accepts_writes()?;
        if at >= self.log.watermark(Watermark::Written) || self.log.is_truncating() {
            return Err(PutError::WouldBlock);
        }
        let response = match self.first_response(now, send, at) {
            Ok(Some(response)) => response,
            // A record that is still missing after one load is unreadable.
            Err(missing)
                if self.parked.dedup_loads.insert(missing.clone()) || self.parked.loads.is_loading(&missing) =>
            {
                self.out.extend(self.parked.loads.start(missing, None).map(Output::Store));
                return Err(PutError::WouldBlock);
            }
            _ => return Ok(None),
        };
        // A repeat after a recall schedules the message again.
        let is_recalled = |handle: &str| self.log.dedup.find(recall_fingerprint(handle)) > Some(at);
        if send.attempt != Some(Attempt::First) && is_recalled(&response.recall_handle) {
            return Ok(None);
        }
        self.statistics.duplicates += 1;
        Ok(Some(response))
    }

    /// Returns the response to `send` if its messages are the records that start at `at`.
    #[cold]
    fn first_response(
        &self,
        now: Now,
        send: &SendMessage<'_>,
        mut at: LogPos,
    ) -> Result<Option<SendResponse>, CacheMiss> {
        let mut positions = Vec::new();
        let mut first = None;
        for message in messages(send) {
            let slice = self.log.record_below(at, self.log.watermark(Watermark::Written))?;
            let Some(Ok((record, _))) = slice.as_ref().map(|slice| Record::parse(slice.as_ref())) else {
                return Ok(None);
            };
            let key = |text| SystemProperties::parse(text).send_key();
            let offset = record.queue_offset as u64;
            let transactions = &self.deferred.transactions;
            // The broker would ignore the commit of a half message that it has rolled back.
            let is_resolved = record.topic == HALF_TOPIC
                && (transactions.next_op_to_replay().is_some() || transactions.first_open_from(offset) != offset);
            if key(record.properties) != key(message.properties)
                || send.attempt.is_none() && record.body != message.body
                || destination(&record).0 != send.topic
                || now.wall - record.stored_at > self.config.dedup_window_ms as i64
                || self.tables.deleted.was_deleted_after(send.topic, at)
                || is_resolved
            {
                return Ok(None);
            }
            let tag = |text| properties::get(text, properties::TAGS);
            let dedup = match properties::get(message.properties, properties::DEDUP_KEY) {
                None => send.after.map(|_| Dedup::New),
                Some(_)
                    if has_same_body(&record, send, self.config.max_message_size)
                        && tag(record.properties) == tag(message.properties) =>
                {
                    Some(Dedup::Duplicate)
                }
                Some(_) => Some(Dedup::ContentDiffers),
            };
            first.get_or_insert_with(|| SendResponse { dedup, ..self.response_for(&record) });
            positions.push(at);
            at = at.plus(record.size() as u64);
        }
        let batch =
            |first| SendResponse { positions: Positions::Many(positions.into()), unique_key: "".into(), ..first };
        Ok(if send.batch { first.map(batch) } else { first })
    }

    /// Returns the response that the send of a stored message got.
    pub(crate) fn response_for(&self, record: &Record<'_>) -> SendResponse {
        let get = |name| properties::get(record.properties, name);
        let (topic, queue_id) = destination(record);
        let key = get(UNIQ_KEY).unwrap_or_default();
        let is_recallable = record.topic == TIMER_TOPIC && !topic.starts_with(RETRY);
        let timer_out = get(TIMER_OUT_MS).and_then(|ms| ms.parse::<i64>().ok()).filter(|_| is_recallable);
        let handle = timer_out.map(|ms| self.recall_handle(topic, ms.saturating_add(1), key));
        SendResponse {
            code: Code::SUCCESS,
            host: record.store_host,
            positions: Positions::One(record.position),
            queue_id,
            queue_offset: record.queue_offset as u64,
            unique_key: key.into(),
            recall_handle: handle.unwrap_or_default().into(),
            trace_on: self.config.trace_on,
            dedup: None,
        }
    }
}

fn has_same_body(record: &Record<'_>, send: &SendMessage<'_>, max: usize) -> bool {
    let plain = |flags: i32, body: &[u8]| {
        if flags & sys_flag::COMPRESSED == 0 {
            Some(body.to_vec())
        } else {
            compression::decompress(flags, body, max).ok()
        }
    };
    record.body == send.body
        || plain(record.sys_flag, record.body).is_some_and(|body| Some(body) == plain(send.sys_flag, send.body))
}

/// Returns [`SendResponse::dedup`] for a send that is stored.
pub(super) fn first_outcome(send: &SendMessage<'_>, header: &SystemProperties<'_>) -> Option<Dedup> {
    (header.fingerprint != 0 && (send.after.is_some() || header.dedup_key.is_some())).then_some(Dedup::New)
}

/// Hashes a send's owner, topic, lite topic and key. Records store the result, so later releases must recognize it.
///
/// An unmodified client can reuse a message ID, so the content of its messages counts as well.
#[inline(never)]
fn hash_send(
    owner: (&str, &str),
    send: &SendMessage<'_>,
    header: &SystemProperties<'_>,
    key: Option<&str>,
) -> Option<SendHashes> {
    let first = messages(send).next()?.properties;
    let props = if send.batch { &SystemProperties::parse(first) } else { header };
    let lite = props.has_lite.then(|| properties::get(first, LITE_TOPIC)).flatten().unwrap_or_default();
    let mut hasher = Sha1::new();
    for part in [owner.0, owner.1, send.topic, lite, key.or(props.send_key())?] {
        hasher.update(part);
        // UTF-8 never has this byte.
        hasher.update([0xFF]);
    }
    if send.attempt.is_none() {
        let key = finish(hasher.clone());
        for message in messages(send) {
            let hash = |seed, text: &str| XxHash64::oneshot(seed, text.as_bytes());
            // Apache's Go client encodes the properties in a random order.
            let properties = properties::iter(message.properties)
                .filter(|(name, _)| !TRACE_PROPERTIES.contains(name))
                .fold(message.flag as u64, |sum, (name, value)| sum.wrapping_add(hash(hash(0, name), value)));
            hasher.update(XxHash64::oneshot(properties, message.body).to_be_bytes());
        }
        return Some(SendHashes { key, content: Some(finish(hasher)) });
    }
    Some(SendHashes { key: finish(hasher), content: None })
}

/// Returns the fingerprint under which the window holds the recall of a timer message.
pub(super) fn recall_fingerprint(handle: &str) -> Fingerprint {
    finish(Sha1::new_with_prefix(handle))
}

fn finish(hasher: Sha1) -> Fingerprint {
    Fingerprint::new(hasher.finalize().first_chunk().map_or(0, |hash| i64::from_be_bytes(*hash)))
}

fn messages<'a>(send: &SendMessage<'a>) -> impl Iterator<Item = BatchEntry<'a>> {
    let single = BatchEntry { flag: send.flag, body: send.body, properties: send.properties };
    batch::entries(if send.batch { send.body } else { &[] }).flatten().chain((!send.batch).then_some(single))
}

/// Returns the topic and queue to which a stored message was sent.
fn destination<'a>(record: &Record<'a>) -> (&'a str, i32) {
    let get = |name| properties::get(record.properties, name).unwrap_or_default();
    match record.topic {
        SCHEDULE_TOPIC | TIMER_TOPIC | HALF_TOPIC => (get(REAL_TOPIC), get(REAL_QID).parse().unwrap_or(-1)),
        topic => (topic, record.queue_id),
    }
}
