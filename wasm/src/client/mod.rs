//! The client API for JavaScript. Commands return numeric ids, and results are delivered through callbacks that carry
//! the same ids.
//!
//! The TypeScript declarations are in `wasm/npm/src/wasm/client.d.ts`. Queue selection, retries, rebalancing and offset
//! commits are implemented in the core.

mod host;
mod queue_ids;

use std::cell::RefCell;
use std::collections::BTreeMap;

use js_sys::Uint8Array;
use skylark_client_core::{
    Allocation, Client, ClientConfig, ClientError, ConsumerId, Cursor, ErrorKind, Handling, LaneStep, MessageQueue,
    OutgoingMessage, QueuePosition, RetryPolicy, SendId, SendOptions, Source, StartFrom, SubscribeOptions,
};
use skylark_core::time::{Now, Unix};
use skylark_core::wire::reason::Reason;
use wasm_bindgen::prelude::*;

use crate::admin;
use crate::convert::ErrorInfo;
use crate::driver::{self, WasmMachine};
use host::{Host, JsHost};

// Read the options through one getter per field. Deserializing them with serde would add 8 KiB to the download. That
// code would handle errors that the TypeScript types already rule out.
#[wasm_bindgen]
extern "C" {
    /// See `DriverOptions` in `client.d.ts`.
    pub type Options;
    #[wasm_bindgen(method, getter)]
    fn namesrvs(this: &Options) -> Vec<String>;
    #[wasm_bindgen(method, getter, js_name = clientId)]
    fn client_id(this: &Options) -> String;
    #[wasm_bindgen(method, getter)]
    fn timeout(this: &Options) -> f64;
    #[wasm_bindgen(method, getter)]
    fn seed(this: &Options) -> u64;
    #[wasm_bindgen(method, getter, js_name = avoidSlow)]
    fn avoid_slow(this: &Options) -> bool;
    #[wasm_bindgen(method, getter)]
    fn trace(this: &Options) -> bool;
    #[wasm_bindgen(method, getter)]
    fn signed(this: &Options) -> bool;
    #[wasm_bindgen(method, getter, js_name = usesTokens)]
    fn uses_tokens(this: &Options) -> bool;
    #[wasm_bindgen(method, getter)]
    fn local(this: &Options) -> bool;

    /// The topic, tag, keys and properties of a message to send. `Head` in `client.d.ts`.
    #[wasm_bindgen(js_name = Head)]
    pub type JsMessageHeader;
    #[wasm_bindgen(method, getter)]
    fn topic(this: &JsMessageHeader) -> String;
    #[wasm_bindgen(method, getter)]
    fn tag(this: &JsMessageHeader) -> Option<String>;
    #[wasm_bindgen(method, getter)]
    fn keys(this: &JsMessageHeader) -> Option<String>;
    #[wasm_bindgen(method, getter)]
    fn properties(this: &JsMessageHeader) -> Option<String>;

    /// `LaneStep` in `client.d.ts`. The available fields depend on `op`.
    #[wasm_bindgen(js_name = LaneStep)]
    pub type JsLaneStep;
    #[wasm_bindgen(method, getter)]
    fn op(this: &JsLaneStep) -> String;
    #[wasm_bindgen(method, getter)]
    fn resource(this: &JsLaneStep) -> String;
    #[wasm_bindgen(method, getter)]
    fn lane(this: &JsLaneStep) -> String;
    #[wasm_bindgen(method, getter)]
    fn id(this: &JsLaneStep) -> String;
    #[wasm_bindgen(method, getter)]
    fn index(this: &JsLaneStep) -> f64;
    #[wasm_bindgen(method, getter)]
    fn count(this: &JsLaneStep) -> u32;
}

/// The client object exported to JavaScript. Runs the `skylark_core` client state machine and manages its connections.
#[wasm_bindgen]
pub struct Driver {
    driver: driver::DriverHandle<Client, JsHost>,
    producers: Vec<Producer>,
}

struct Producer {
    group: String,
    timeout: Option<u64>,
    retries: Option<u32>,
}

struct MessageHeader {
    topic: String,
    tag: Option<String>,
    keys: Option<String>,
    properties: Option<String>,
}

#[wasm_bindgen]
impl Driver {
    /// Creates a client. It does not connect until it is used.
    #[wasm_bindgen(constructor)]
    pub fn new(options: &Options, host: Host) -> Result<Self, JsValue> {
        let timeout = options.timeout() as u64;
        let seed = options.seed();
        let config = ClientConfig {
            connect_timeout: timeout,
            request_timeout: timeout,
            send_timeout: timeout,
            pid: seed as u16,
            avoid_slow: options.avoid_slow(),
            trace: options.trace(),
            binary_headers: !options.signed(),
            ..ClientConfig::new(options.namesrvs(), options.client_id())
        };
        let mut client = Client::new(config, seed, driver::now()).map_err(|error| to_js_error(&error))?;
        if options.uses_tokens() {
            client.use_tokens();
        }
        if options.local() {
            client.set_local();
        }
        let js_host = JsHost { host, queues: RefCell::default() };
        Ok(Self { driver: driver::DriverHandle::new(client, js_host), producers: Vec::new() })
    }

    /// Responds to the `tokenNeeded` callback. `text` is a token, or the reason that there is none.
    #[wasm_bindgen(js_name = provideToken)]
    pub fn provide_token(&self, text: &str, is_token: bool) {
        self.driver.command(|client, now| client.provide_token(now, if is_token { Ok(text) } else { Err(text) }));
    }

    /// Presents a token now. The result arrives like that of an admin call with the id 0.
    #[wasm_bindgen(js_name = refreshToken)]
    pub fn refresh_token(&self, token: &str) {
        self.driver.command(|client, now| client.refresh_token(now, token));
    }

    /// Makes the client refuse to act as any other subject.
    #[wasm_bindgen(js_name = expectSubject)]
    pub fn expect_subject(&self, name: String) {
        self.driver.command(|client, _| client.expect_subject(name));
    }

    /// Returns the subject name, once a server has accepted a token.
    pub fn subject(&self) -> Option<String> {
        self.driver.command(|client, _| client.subject().map(Into::into))
    }

    /// Registers a producer and returns its id. `timeout` is in milliseconds.
    pub fn producer(
        &mut self,
        group: String,
        timeout: Option<f64>,
        retries: Option<u32>,
        checks: bool,
    ) -> Result<usize, JsValue> {
        self.driver
            .command(|client, now| client.register_producer(now, &group))
            .map_err(|error| to_js_error(&error))?;
        if checks {
            self.driver.command(Client::enable_transaction_checks);
        }
        self.producers.push(Producer { group, timeout: timeout.map(|ms| ms as u64), retries });
        Ok(self.producers.len() - 1)
    }

    /// Sends a message and returns the call id.
    ///
    /// Sends are deliberately not batched. Passing 32 messages to WebAssembly in one call was no faster (0.96 to 1.03
    /// times the throughput), because it copies each body two more times. Merging concurrent sends into one request is
    /// no faster either, because the client idles until the combined response arrives.
    #[expect(clippy::too_many_arguments, reason = "passing an options object would cost more than the call itself")]
    pub fn send(
        &self,
        producer: usize,
        topic: String,
        body: Vec<u8>,
        tag: Option<String>,
        keys: Option<String>,
        properties: Option<String>,
        broker: Option<String>,
        queue: i32,
        oneway: bool,
    ) -> Result<f64, JsValue> {
        let message = MessageHeader { topic, tag, keys, properties }.into_message(body);
        let (group, options) = self.send_options(producer, &message.topic, broker, queue, oneway)?;
        self.driver
            .command(|client, now| client.send(now, group, message, &options))
            .map(call_id)
            .map_err(|error| to_js_error(&error))
    }

    /// Sends a batch of messages and returns the call id.
    #[wasm_bindgen(js_name = sendBatch)]
    pub fn send_batch(
        &self,
        producer: usize,
        heads: Vec<JsMessageHeader>,
        bodies: Vec<Uint8Array>,
        broker: Option<String>,
        queue: i32,
    ) -> Result<f64, JsValue> {
        let messages: Vec<_> = heads
            .iter()
            .zip(bodies)
            .map(|(header, body)| MessageHeader::of(header).into_message(body.to_vec()))
            .collect();
        let topic = messages.first().map_or("", |first| &first.topic);
        let (group, options) = self.send_options(producer, topic, broker, queue, false)?;
        self.driver
            .command(|client, now| client.send_batch(now, group, &messages, &options))
            .map(call_id)
            .map_err(|error| to_js_error(&error))
    }

    /// Starts a step of a conditional send and returns the call id.
    #[wasm_bindgen(js_name = laneStep)]
    pub fn lane_step(
        &self,
        producer: usize,
        head: &JsMessageHeader,
        body: Vec<u8>,
        broker: Option<String>,
        queue: i32,
        step: &JsLaneStep,
    ) -> Result<f64, JsValue> {
        let message = MessageHeader::of(head).into_message(body);
        let (group, options) = self.send_options(producer, &message.topic, broker, queue, false)?;
        let step = match step.op().as_str() {
            "open" => LaneStep::Open { topic: step.resource(), lane: step.lane(), writer: step.id() },
            "read" => LaneStep::Read {
                topic: step.resource(),
                lane: step.lane(),
                from: step.index() as u64,
                max: step.count(),
            },
            "append" => LaneStep::Append { lane: step.lane(), end: step.index() as u64, message_id: step.id() },
            _ => LaneStep::Select,
        };
        self.driver
            .command(|client, now| client.lane_step(now, group, message, &options, step))
            .map(call_id)
            .map_err(|error| to_js_error(&error))
    }

    /// Fails if the producer can never send the message.
    #[wasm_bindgen(js_name = checkSend)]
    pub fn check_send(&self, producer: usize, head: &JsMessageHeader, body: Vec<u8>) -> Result<(), JsValue> {
        let message = MessageHeader::of(head).into_message(body);
        let (group, _) = self.send_options(producer, &message.topic, None, 0, false)?;
        self.driver.command(|client, now| client.check_send(now, group, message)).map_err(|error| to_js_error(&error))
    }

    /// Cancels a send.
    pub fn cancel(&self, call: f64) {
        self.driver.command(|client, now| client.cancel(now, SendId(call as u64)));
    }

    /// Starts a consumer and returns its id.
    #[expect(
        clippy::too_many_arguments,
        clippy::fn_params_excessive_bools,
        reason = "passing an options object would cost more than the call itself"
    )]
    pub fn subscribe(
        &self,
        group: &str,
        topic: &str,
        tags: String,
        sql: bool,
        from: &JsValue,
        prefetch: Option<usize>,
        prefetch_bytes: Option<usize>,
        broadcast: bool,
        ordered: bool,
        allocation: &str,
        source: &str,
        mut lite: Vec<String>,
        offset: Option<f64>,
        stored: Option<f64>,
        tail: u32,
        retries: Option<u32>,
        has_default_start: bool,
        concurrency: usize,
        lease: Option<f64>,
    ) -> Result<u32, JsValue> {
        let offset = offset.map(|offset| Cursor { offset: offset as u64, stored: stored.map(|ms| Unix(ms as i64)) });
        let source = match source {
            "lite" if tail > 0 => Source::LiteTail { name: lite.pop().unwrap_or_default(), count: tail },
            "lite" => Source::Lite { name: lite.pop().unwrap_or_default(), offset },
            "liteGroup" => Source::LiteGroup(lite),
            "liteWildcard" => Source::LiteWildcard,
            _ => Source::Topic,
        };
        let is_lite_member = matches!(source, Source::LiteGroup(_) | Source::LiteWildcard);
        let from = start_position(from)?;
        let allocation = match allocation {
            "average" => Allocation::Average,
            "circle" => Allocation::Circle,
            "hash" => Allocation::Hash,
            "pop" => Allocation::Pop,
            "own" => Allocation::Own,
            _ => {
                return Err(ErrorInfo::usage(
                    "the `allocate` option must be \"average\", \"circle\", \"hash\", \"pop\" or a function",
                ));
            }
        };
        let defaults = SubscribeOptions::default();
        let prefetch = prefetch.unwrap_or(defaults.prefetch);
        let batch = defaults.batch.min(prefetch);
        let prefetch_bytes = prefetch_bytes.unwrap_or(defaults.prefetch_bytes);
        let options =
            SubscribeOptions { tags, sql, from, prefetch, prefetch_bytes, batch, broadcast, ordered, allocation };
        let handling = Handling { concurrency, retries, lease: lease.map(|ms| ms as u64), has_default_start };
        let consumer = self
            .driver
            .command(|client, now| client.subscribe_with(now, (group, topic), options, source, handling))
            .map_err(|error| to_js_error(&error))?;
        if is_lite_member {
            self.driver.host().queues.borrow_mut().add_lite_member(consumer);
        }
        Ok(consumer.0)
    }

    /// Replaces the lite topics that a member of a lite group subscribes to.
    #[wasm_bindgen(js_name = setLiteTopics)]
    pub fn set_lite_topics(&self, consumer: u32, names: Vec<String>) -> Result<(), JsValue> {
        self.driver
            .command(|client, now| client.set_lite_topics(now, ConsumerId(consumer), names))
            .map_err(|error| to_js_error(&error))
    }

    /// Assigns queues, given by id, to a consumer in response to the `allocate` callback.
    pub fn take(&self, consumer: u32, queues: &[f64]) {
        let assignment: Vec<_> = queues.iter().filter_map(|queue| self.driver.host().queue(*queue)).collect();
        self.driver.command(|client, now| client.assign_queues(now, ConsumerId(consumer), &assignment));
    }

    /// Moves a consumer's position in a queue to `offset`, or to the start position `from` if `offset` is `None`.
    pub fn seek(
        &self,
        consumer: u32,
        topic: &str,
        broker: &str,
        id: i32,
        offset: Option<f64>,
        from: &JsValue,
    ) -> Result<(), JsValue> {
        let position = if let Some(offset) = offset {
            QueuePosition::Offset(offset as u64)
        } else {
            QueuePosition::At(start_position(from)?)
        };
        let queue = MessageQueue { topic: topic.into(), broker: broker.into(), id };
        self.driver
            .command(|client, now| client.seek(now, ConsumerId(consumer), &queue, position))
            .map_err(|error| to_js_error(&error))
    }

    /// Returns the next offset that a reader of a lite topic will pull, or 0 before it has started.
    pub fn position(&self, consumer: u32) -> f64 {
        self.driver.command(|client, _| client.reader_position(ConsumerId(consumer))).unwrap_or(0) as f64
    }

    /// Handles the timer that the `deferTimer` callback has deferred.
    #[wasm_bindgen(js_name = fireTimer)]
    pub fn fire_timer(&self) {
        self.driver.fire_timer();
    }

    /// Ends all backoff delays, so that pending retries run now. Called when the network may be available again.
    pub fn wake(&self) {
        self.driver.command(Client::wake);
    }

    /// Returns `true` if a connection to at least one server is open.
    #[wasm_bindgen(js_name = isConnected)]
    pub fn is_connected(&self) -> bool {
        self.driver.command(|client, _| client.is_connected())
    }

    /// Pauses or resumes pulling for a consumer.
    pub fn pause(&self, consumer: u32, paused: bool) {
        let apply = if paused { Client::pause } else { Client::resume };
        self.driver.command(|client, now| apply(client, now, ConsumerId(consumer)));
    }

    /// Pauses a consumer that waits for its handlers before it unsubscribes.
    #[wasm_bindgen(js_name = beginClose)]
    pub fn begin_close(&self, consumer: u32) {
        self.driver.command(|client, now| client.begin_close(now, ConsumerId(consumer)));
    }

    /// Reports the number of a consumer's handlers.
    #[wasm_bindgen(js_name = setConcurrency)]
    pub fn set_concurrency(&self, consumer: u32, concurrency: usize) {
        self.driver.command(|client, _| client.set_concurrency(ConsumerId(consumer), concurrency));
    }

    /// Acknowledges messages. `messages` contains pairs of queue id and offset.
    pub fn ack(&self, consumer: u32, messages: &[f64]) {
        self.for_each_queue(consumer, messages, Client::ack_all);
    }

    /// Returns messages that the application has not started to process. `messages` is as for [`Self::ack`].
    pub fn release(&self, consumer: u32, messages: &[f64]) {
        self.for_each_queue(consumer, messages, Client::release_messages);
    }

    /// Rejects a message, so that it is redelivered after `delay` milliseconds, at most `retries` times. A dead letter records `error`.
    /// An invalid message gets no retry.
    #[expect(clippy::too_many_arguments, reason = "passing an options object would cost more than the call itself")]
    pub fn nack(
        &self,
        consumer: u32,
        queue: f64,
        offset: f64,
        delay: Option<f64>,
        retries: Option<u32>,
        error: &str,
        is_invalid: bool,
    ) {
        let policy = RetryPolicy { delay: delay.map(|ms| ms as u64), retries };
        self.settle(consumer, queue, &|client, now, queue| {
            if is_invalid {
                client.nack_invalid(now, ConsumerId(consumer), queue, offset as u64, error);
            } else {
                client.nack_with(now, ConsumerId(consumer), queue, offset as u64, policy, error);
            }
        });
    }

    /// Returns a lite group's message and pauses its lite topic for `delay` milliseconds, without counting a retry.
    pub fn suspend(&self, consumer: u32, queue: f64, offset: f64, delay: f64) {
        self.settle(consumer, queue, &|client, now, queue| {
            client.suspend(now, ConsumerId(consumer), queue, offset as u64, delay as u64);
        });
    }

    /// Commits the consumer's offsets and leaves its consumer group.
    pub fn unsubscribe(&self, consumer: u32) {
        self.driver.command(|client, now| client.unsubscribe(now, ConsumerId(consumer)));
    }

    /// Sends an admin request and returns the call id.
    pub fn admin(&self, request: &admin::JsAdminRequest) -> Result<f64, JsValue> {
        let request = admin::request(request);
        self.driver
            .command(|client, now| client.admin(now, request))
            .map(|id| id.0 as f64)
            .map_err(|error| to_js_error(&error))
    }

    /// Processes the commands that JavaScript has issued since the last call: sends their requests and delivers their
    /// events. When the client has such work, it calls `turnLater`, and JavaScript then calls this method in a
    /// microtask.
    pub fn turn(&self) {
        self.driver.run_iteration();
    }

    /// Closes the client gracefully. The client delivers its remaining events, then calls the JavaScript host's
    /// `closed` callback.
    pub fn close(&self) {
        self.driver.command(Client::close);
    }

    /// Closes all connections immediately.
    pub fn shut(&self) {
        self.driver.close_all();
    }

    /// Calls `apply` for each run of messages from the same queue.
    fn for_each_queue(
        &self,
        consumer: u32,
        messages: &[f64],
        apply: fn(&mut Client, Now, ConsumerId, &MessageQueue, &[u64]),
    ) {
        for messages in messages.as_chunks().0.chunk_by(|[queue, _], [next, _]| *queue as u64 == *next as u64) {
            let Some([queue, _]) = messages.first() else { continue };
            let offsets: Vec<u64> = messages.iter().map(|[_, offset]| *offset as u64).collect();
            self.settle(consumer, *queue, &|client, now, queue| {
                apply(client, now, ConsumerId(consumer), queue, &offsets);
            });
        }
    }

    /// Runs a command that ends the delivery of messages from the queue with id `queue_id`.
    fn settle(&self, consumer: u32, queue_id: f64, command: &dyn Fn(&mut Client, Now, &MessageQueue)) {
        let host = self.driver.host();
        let Some(queue) = host.queue(queue_id) else { return };
        self.driver.command(|client, now| command(client, now, &queue));
        host.on_settled(consumer, queue_id);
    }

    fn send_options(
        &self,
        producer: usize,
        topic: &str,
        broker: Option<String>,
        queue: i32,
        oneway: bool,
    ) -> Result<(&str, SendOptions), JsValue> {
        let producer = self.producers.get(producer).ok_or_else(|| ErrorInfo::usage("unknown producer"))?;
        let queue = broker.map(|broker| MessageQueue { topic: topic.into(), broker: broker.into(), id: queue });
        let options = SendOptions { queue, oneway, timeout: producer.timeout, retries: producer.retries };
        Ok((&producer.group, options))
    }
}

/// Converts a JavaScript value to a start position.
fn start_position(from: &JsValue) -> Result<StartFrom, JsValue> {
    match (from.as_f64(), from.as_string().as_deref()) {
        (Some(ms), _) if ms.is_finite() => Ok(StartFrom::Time(Unix(ms as i64))),
        (_, Some("first")) => Ok(StartFrom::First),
        (_, Some("last")) => Ok(StartFrom::Last),
        _ => Err(ErrorInfo::usage("the start position must be \"first\", \"last\" or a valid Date")),
    }
}

impl MessageHeader {
    fn of(header: &JsMessageHeader) -> Self {
        Self { topic: header.topic(), tag: header.tag(), keys: header.keys(), properties: header.properties() }
    }

    fn into_message(self, body: Vec<u8>) -> OutgoingMessage {
        OutgoingMessage {
            topic: self.topic,
            body,
            tag: self.tag,
            keys: self.keys.iter().flat_map(|keys| keys.split_ascii_whitespace()).map(Into::into).collect(),
            properties: self.properties.as_deref().map_or_default(unpack_properties),
            flag: 0,
        }
    }
}

/// Parses properties encoded as repeated `name U+0001 value U+0002`. The npm package rejects both characters in names
/// and values.
fn unpack_properties(packed: &str) -> BTreeMap<String, String> {
    let mut properties = BTreeMap::new();
    for (name, value) in packed.split_terminator('\u{2}').filter_map(|pair| pair.split_once('\u{1}')) {
        properties.insert(name.to_owned(), value.to_owned());
    }
    properties
}

impl WasmMachine for Client {}

fn to_js_error(error: &ClientError) -> JsValue {
    let kind = match error.kind {
        ErrorKind::NoNameServer | ErrorKind::Connect => "connection",
        ErrorKind::Timeout => "timeout",
        ErrorKind::Refused(_) | ErrorKind::NoRoute | ErrorKind::NoBroker => "refused",
        ErrorKind::Usage | ErrorKind::TooLarge | ErrorKind::BatchTooLarge | ErrorKind::Closed => "usage",
        _ => "other",
    };
    let code = error.code();
    let code_name = error.name();
    let retryable = error.retryable();
    let reason = error.reason.map(Reason::name);
    ErrorInfo {
        kind,
        code,
        code_name,
        message: &error.message,
        retryable,
        reason,
        stored_on: error.stored_on.as_deref(),
    }
    .to_js()
}

/// Converts a send id to a JavaScript number. Ids count up from 0 and stay far below 2^53.
fn call_id(id: SendId) -> f64 {
    id.0 as f64
}
