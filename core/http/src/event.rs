//! Encodes server-sent events and passes them to the connection.
//!
//! Invariants:
//! - An event's data is one JSON object on one line, so no message can break the framing.
//! - A body is encoded in chunks as the client reads them, so a slow reader holds little memory (SEC-10).

use std::collections::BTreeMap;
use std::io::Write as _;
use std::sync::{Arc, Mutex, PoisonError};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::StatusCode;
use serde_json::{Map, Value, json};
use skylark_core::ids::LogPos;
use skylark_core::record::properties::{DEDUP_KEY, KEYS, LITE_TOPIC, SHARDING_KEY, SUBJECT, TAGS, UNIQ_KEY};
use skylark_core::record::{self, Record, sys_flag};
use tokio::sync::{OwnedMutexGuard, mpsc};

use crate::Host;
use crate::combined::SharedBody;
use crate::error::ApiError;
use crate::params::{CONTENT_TYPE_PROPERTY, is_user_property};
use crate::position::Position;
use crate::response::{Response, ResponseExt as _, guarded, uncached};

/// Number of body bytes that are encoded at a time. A multiple of 3, so that Base64 needs no padding in between.
const CHUNK_BYTES: usize = 12 << 10;
/// Maximum factor by which JSON enlarges text: a control character becomes `\u0000`.
const MAX_ESCAPE: usize = 6;
/// Number of fully escaped chunks that can be in memory: one in the writer, one in the channel and two in the connection.
const CHUNKS_IN_FLIGHT: usize = 4;
/// Maximum size of a decompressed body. Client libraries have the same default.
const MAX_DECOMPRESSED: usize = 16 << 20;
/// Interval between attempts to reserve memory.
const MEMORY_RETRY_MS: u64 = 50;
/// The bytes that end an event.
const END: &[u8] = b"\n\n";
/// Number of events that the cache holds.
const CACHED_EVENTS: usize = 128;

/// The encoded data of the newest small messages, which all streams share.
#[derive(Default)]
pub(crate) struct EventCache(Mutex<BTreeMap<EventKey, Arc<[u8]>>>);

/// A record's position, and the queue and offset at which it is read.
type EventKey = (LogPos, (usize, i64));

impl EventCache {
    fn get(&self, key: EventKey, encode: impl FnOnce() -> Vec<u8>) -> Arc<[u8]> {
        let lock = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(data) = lock().get(&key) {
            return Arc::clone(data);
        }
        let data = Arc::from(encode());
        let mut events = lock();
        events.insert(key, Arc::clone(&data));
        if events.len() > CACHED_EVENTS {
            events.pop_first();
        }
        data
    }
}

/// Returns the response of an event stream.
pub fn response<B>(body: B) -> Response<B> {
    // These headers keep nginx and compressing proxies from buffering the events.
    uncached(StatusCode::OK, "text/event-stream", body)
        .with("cache-control", "no-store, no-transform")
        .with("x-accel-buffering", "no")
}

/// Runs `writing` until it ends or the client leaves.
pub async fn until_closed(chunks: &mpsc::Sender<Bytes>, writing: impl Future<Output = ()>) {
    tokio::select! {
        () = chunks.closed() => {}
        () = writing => {}
    }
}

/// Repeats `attempt` until it succeeds.
async fn retry<T, F: Future>(mut attempt: impl FnMut() -> Option<T>, mut pause: impl FnMut() -> F) -> T {
    loop {
        if let Some(value) = attempt() {
            return value;
        }
        pause().await;
    }
}

/// The sending side of an event stream.
pub(crate) struct EventWriter<H: Host> {
    pub host: H,
    chunks: mpsc::Sender<Bytes>,
    buffer: Vec<u8>,
    /// The charge for the current batch of messages. Each of its chunks shares it until that chunk is written.
    charge: Option<Arc<H::Charge>>,
    /// The start of each event id.
    prefix: String,
    /// The body of the combined stream, if this stream is a member of one.
    shared: Option<SharedBody>,
    /// The lock on `shared`. It covers a whole batch, so all members together hold the memory of one batch.
    guard: Option<OwnedMutexGuard<()>>,
}

impl<H: Host> EventWriter<H> {
    pub fn new(host: H, chunks: mpsc::Sender<Bytes>) -> Self {
        Self { host, chunks, buffer: Vec::new(), charge: None, prefix: String::new(), shared: None, guard: None }
    }

    pub fn member(host: H, body: SharedBody, label: &str) -> Self {
        let writer = Self::new(host, body.chunks.clone());
        Self { prefix: format!("{label}:"), shared: Some(body), ..writer }
    }

    /// Buffers the event that ends a stream with an error.
    pub fn end(&mut self, position: &Position, error: ApiError) {
        let error = if self.shared.is_some() { error.for_member() } else { error };
        self.event("end", position, &error.to_json());
    }

    /// Buffers an event that is not a message.
    pub fn event(&mut self, name: &str, position: &Position, data: &Value) {
        // Writing to memory cannot fail.
        let _ = write!(self.buffer, "event: {name}\nid: {}{position}\ndata: {data}\n\n", self.prefix);
    }

    /// Buffers a comment, and an id that moves the client past the messages that the filter rejected.
    pub fn keep_alive(&mut self, position: &Position) {
        let _ = write!(self.buffer, ": keep-alive\nid: {}{position}\n\n", self.prefix);
    }

    /// Reserves the memory for a batch of messages whose records have `bytes` bytes, and waits if other connections hold
    /// it. [`Self::flush`] ends the batch.
    pub async fn start_batch(&mut self, bytes: usize) {
        self.lock().await;
        let bytes = MAX_ESCAPE * bytes.min(CHUNKS_IN_FLIGHT * CHUNK_BYTES);
        self.charge = Some(Arc::new(retry(|| self.host.charge(bytes), || self.host.sleep(MEMORY_RETRY_MS)).await));
    }

    /// Like [`Self::start_batch`], for an event whose memory is already reserved.
    pub async fn start_charged_batch(&mut self, charge: H::Charge) {
        self.lock().await;
        self.charge = Some(Arc::new(charge));
    }

    /// Writes the event for a record at `offset` of `queue`, and advances `position` past it.
    pub async fn message(&mut self, record: &Record<'_>, (queue, offset): (usize, i64), position: &mut Position) {
        position.offsets[queue] = offset + 1;
        position.as_of = position.as_of.max(record.stored_at.0);
        self.open_event(position, None);
        let at = (queue, offset);
        if record.size() <= CHUNK_BYTES && compression(record).is_none() {
            let data = self.host.shared().events.get((record.position, at), || {
                encode(record, None, at).chain([END.to_vec()]).collect::<Vec<_>>().concat()
            });
            return self.append(&data).await;
        }
        self.record(record, at).await;
        self.append(END).await;
    }

    /// Writes the fields of a message as a JSON object, without the opening brace.
    pub async fn record(&mut self, record: &Record<'_>, at: (usize, i64)) {
        let plain = decompress(record).and_then(|plain| Some((self.host.charge(plain.len())?, plain)));
        for chunk in encode(record, plain.as_ref().map(|(_, plain)| &**plain), at) {
            self.append(&chunk).await;
        }
    }

    /// Writes an event from another broker. `fields` is the rest of the event after the opening brace of its data.
    pub async fn relay(&mut self, name: &str, position: &Position, broker: &str, fields: &[u8]) {
        if !name.is_empty() {
            let _ = writeln!(self.buffer, "event: {name}");
        }
        self.open_event(position, Some(broker));
        for chunk in fields.chunks(CHUNK_BYTES) {
            self.append(chunk).await;
        }
    }

    /// Buffers an event's id and the start of its data, which names the broker if the stream has several.
    fn open_event(&mut self, position: &Position, broker: Option<&str>) {
        let _ = write!(self.buffer, "id: {}{position}\ndata: {{", self.prefix);
        if !position.others.is_empty() {
            let _ = write!(self.buffer, "\"broker\":{},", Value::from(broker.unwrap_or(&self.host.shared().name)));
        }
    }

    /// Passes the buffered events to the connection. Waits while the client is behind.
    pub async fn flush(&mut self) {
        self.send_buffer().await;
        self.charge = None;
        self.guard = None;
    }

    async fn lock(&mut self) {
        if let (Some(body), None) = (&self.shared, &self.guard) {
            self.guard = Some(body.lock().await);
        }
    }

    pub async fn append(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= CHUNK_BYTES {
            self.send_buffer().await;
        }
    }

    async fn send_buffer(&mut self) {
        if !self.buffer.is_empty() {
            self.lock().await;
            // The stream's task notices a closed connection by itself.
            let _ = self.chunks.send(guarded(std::mem::take(&mut self.buffer), self.charge.clone())).await;
        }
    }
}

/// Encodes the data of a message's event in chunks, without the opening brace. `plain` is the decompressed body.
fn encode<'a>(
    record: &Record<'a>,
    plain: Option<&'a [u8]>,
    (queue, offset): (usize, i64),
) -> impl Iterator<Item = Vec<u8>> + use<'a> {
    let (body, compression) = plain.map_or((record.body, compression(record)), |plain| (plain, None));
    let mut fields = describe(record, queue, offset);
    if let Some(compression) = compression {
        fields["compression"] = compression.into();
    }
    let text = std::str::from_utf8(body).ok().filter(|_| compression.is_none());
    let mut head = fields.to_string().split_off(1);
    // Reopen the object, to append the body as its last field.
    head.pop();
    head += if text.is_some() { ",\"body\":\"" } else { ",\"bodyBase64\":\"" };
    let chunks = (0..body.len()).step_by(CHUNK_BYTES).map(move |from| {
        let to = body.len().min(from + CHUNK_BYTES);
        let Some(text) = text else { return STANDARD.encode(&body[from..to]).into_bytes() };
        let chunk = &text[text.floor_char_boundary(from)..text.floor_char_boundary(to)];
        let quoted = serde_json::to_vec(chunk).unwrap_or_default();
        quoted.get(1..quoted.len().saturating_sub(1)).unwrap_or_default().to_vec()
    });
    [head.into_bytes()].into_iter().chain(chunks).chain([b"\"}".to_vec()])
}

/// Returns the fields of a message's event, except its body.
fn describe(record: &Record<'_>, queue: usize, offset: i64) -> Value {
    let mut fields = json!({ "topic": record.topic, "queue": queue, "offset": offset, "storedAt": record.stored_at.0 });
    let mut properties = Map::new();
    for (name, value) in record.properties() {
        match name {
            UNIQ_KEY => fields["messageId"] = value.into(),
            TAGS => fields["tag"] = value.into(),
            KEYS => fields["keys"] = value.split_whitespace().collect(),
            SHARDING_KEY => fields["orderKey"] = value.into(),
            LITE_TOPIC => fields["lite"] = value.into(),
            SUBJECT => fields["subject"] = value.into(),
            DEDUP_KEY => fields["dedupKey"] = value.into(),
            CONTENT_TYPE_PROPERTY => fields["contentType"] = value.into(),
            _ if is_user_property(name) => drop(properties.insert(name.into(), value.into())),
            _ => {}
        }
    }
    if fields.get("messageId").is_none() {
        fields["messageId"] = record::offset_id(&record.store_host, record.position).into();
    }
    fields["properties"] = properties.into();
    fields
}

/// Returns the name of the algorithm with which a record's body is compressed.
fn compression(record: &Record<'_>) -> Option<&'static str> {
    (record.sys_flag & sys_flag::COMPRESSED != 0).then_some(match record.sys_flag & sys_flag::COMPRESSION {
        0 | sys_flag::ZLIB => "zlib",
        sys_flag::LZ4 => "lz4",
        sys_flag::ZSTD => "zstd",
        _ => "unknown",
    })
}

fn decompress(record: &Record<'_>) -> Option<Box<[u8]>> {
    compression(record)?;
    record::compression::decompress_any(record.sys_flag, record.body, MAX_DECOMPRESSED).ok().map(Vec::into)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn recent_message_is_encoded_once() {
        let cache = EventCache::default();
        let mut encoded = 0;
        for at in (0..200).chain(100..200) {
            let data = cache.get((LogPos(at.into()), (0, 0)), || {
                encoded += 1;
                vec![at]
            });
            assert_eq!(*data, [at]);
        }
        assert_eq!((encoded, cache.0.lock().expect("lock").len()), (200, CACHED_EVENTS));
    }

    #[test]
    fn batch_waits_for_memory() {
        let mut free = [None, None, Some(7)].into_iter();
        let mut pauses = 0;
        let pause = || {
            pauses += 1;
            async {}
        };
        assert_eq!((retry(|| free.next().flatten(), pause).now_or_never(), pauses), (Some(7), 2));
    }
}
