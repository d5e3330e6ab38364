//! `GET /topics/TOPIC[/LITE]`: streams messages as server-sent events.
//!
//! A stream has one long poll in flight for each queue, and pulls from a queue again only after the connection has taken
//! the previous messages. It reads as [`READER_GROUP`], so the broker stores nothing for it. If the topic is on other
//! brokers too, the stream adds their events (see `remote`).
//!
//! Invariants:
//! - Every event has the id from which a new stream continues without missing or repeating a message.
//! - A stream that the server ends has an `end` event with the reason, or `done` if it has reached `before`.

use std::pin::{Pin, pin};
use std::sync::Arc;

use http::StatusCode;
use serde_json::json;
use skylark_core::auth::MAX_READS;
use skylark_core::catalog::HAS_CATALOG;
use skylark_core::record::Record;
use skylark_core::record::properties::{self, TAGS};
use skylark_core::time::{Instant, Unix};
use skylark_core::wire::body::transfer::HistoryOrigin;
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::READER_GROUP;
use skylark_core::wire::reply::{PullResponse, Reply};
use skylark_core::wire::request::{Boundary, PullMessage, QueueRef, Request, pull_flag};
use tokio::sync::{Semaphore, mpsc, watch};

use crate::event::{self, EventWriter};
use crate::host::LogSlice;
use crate::local::{LocalState, place};
use crate::params::{Start, StreamParams, Target};
use crate::placement::{Access, FRESH_ROUTE_TTL, ROUTE_TTL};
use crate::position::{MAX_QUEUES, Position, scope};
use crate::remote::{RemoteEvent, Remotes as _, Update};
use crate::response::Response;
use crate::{ApiError, Body, Caller, Host, Session, Source, Task};

/// Interval between keep-alive comments, and between checks of the topic's queues and route.
const KEEP_ALIVE_MS: u64 = 15_000;
/// Time for which the broker holds a pull that finds no message, in milliseconds.
const LONG_POLL_MS: i64 = 120_000;
/// Maximum number of messages per pull.
const PULL_BATCH: i32 = 32;
/// Minimum interval between pulls that make no progress, as when the broker cannot hold another pull.
const RETRY_DELAY_MS: u64 = 1000;
/// Approximate memory that a stream's state needs for each queue, in bytes.
const QUEUE_BYTES: usize = 1 << 10;

/// The queues and messages that a stream reads.
struct Subscription {
    target: Target,
    params: StreamParams,
    /// The topic name in pulls.
    queue_topic: String,
    /// The tag filter in pulls.
    expression: String,
    max_queues: usize,
}

impl Subscription {
    fn pull(&self, queue: usize, offset: i64) -> Request<'_> {
        Request::Pull(PullMessage {
            group: READER_GROUP,
            topic: &self.queue_topic,
            queue_id: queue as i32,
            offset,
            max: self.end().saturating_sub(offset).clamp(1, PULL_BATCH.into()) as i32,
            max_bytes: None,
            sys_flag: pull_flag::SUSPEND | pull_flag::SUBSCRIPTION | pull_flag::FOLLOW,
            commit_offset: 0,
            suspend_ms: LONG_POLL_MS,
            subscription: Some(&self.expression),
            sub_version: 0,
            last_read: None,
            expression_type: Some("TAG"),
            lite: None,
        })
    }

    /// Returns the first offset that the stream does not deliver.
    fn end(&self) -> i64 {
        self.params.before.unwrap_or(i64::MAX)
    }

    fn access(&self) -> Access<'_> {
        Access::stream(&self.target, self.params.broker.as_deref())
    }

    fn queue_count(&self, local: LocalState) -> Result<usize, ApiError> {
        let topic = &self.target.topic;
        let max_queues = self.max_queues;
        match local.queues {
            None => Err(ApiError::no_topic(topic)),
            Some(_) if self.target.lite.is_some() => Ok(1),
            Some((count, _)) if count as usize > max_queues => Err(ApiError::conflict(format!(
                "topic [{topic}] has {count} queues, but this stream can read at most {max_queues}; use fewer queues"
            ))),
            Some((count, _)) => Ok(count as usize),
        }
    }

    /// Returns a record's offset in the queue that is read, or `None` if the tag filter rejects the record. The broker
    /// compares only the hashes of tags.
    fn offset_of(&self, record: &Record<'_>) -> Option<i64> {
        let tags = &self.params.tags;
        let tag = || properties::get(record.properties, TAGS);
        if !tags.is_empty() && !tags.iter().any(|wanted| Some(wanted.trim()) == tag()) {
            return None;
        }
        if self.target.lite.is_none() {
            return Some(record.queue_offset);
        }
        properties::light_offset(record.properties, &self.queue_topic)
            .map(|offset| offset as i64)
            .filter(|offset| *offset < self.end())
    }
}

/// A stream's share of the queues that one response may read.
struct QueueShare {
    budget: Arc<Semaphore>,
    count: usize,
}

impl QueueShare {
    fn grow_to(&mut self, count: usize) -> Result<(), ApiError> {
        let added = count.saturating_sub(self.count);
        let permits = self.budget.try_acquire_many(added as u32).map_err(|_| {
            ApiError::conflict(format!(
                "the topics of one stream can have at most {MAX_QUEUES} queues, or {MAX_READS} with a JWT; follow this \
                 topic on another stream"
            ))
        })?;
        permits.forget();
        self.count += added;
        Ok(())
    }
}

impl Drop for QueueShare {
    fn drop(&mut self) {
        self.budget.add_permits(self.count);
    }
}

/// A token holder has the same limit on reads in flight as on a remoting connection.
fn max_queues(caller: &Caller) -> usize {
    if caller.principal.subject().is_some() { MAX_READS } else { MAX_QUEUES }
}

/// Returns a permit for each queue that one response may read.
pub fn queue_budget(caller: &Caller) -> Arc<Semaphore> {
    Arc::new(Semaphore::new(max_queues(caller)))
}

enum Input<H: Host> {
    /// The broker's role or its permissions have changed.
    Change,
    Timer,
    Reply(Option<(i32, Reply<LogSlice<H>>)>),
    Remote(Update<H::Charge>),
}

pub struct Stream<H: Host> {
    host: H,
    subscription: Subscription,
    session: Session<H>,
    changes: watch::Receiver<bool>,
    position: Position,
    /// The topic's other brokers, if the stream reads a whole topic.
    remotes: Option<Box<H::Remotes>>,
    /// The time of each queue's last pull.
    pulled_at: Vec<Instant>,
    /// The queues that have no pull in flight, and the time at which they are pulled again.
    paused: (Vec<usize>, Instant),
    writer: EventWriter<H>,
    queues: QueueShare,
    _charge: H::Charge,
}

/// Returns the response that streams the events of one topic.
pub async fn start<H: Host>(host: &H, target: Target, params: StreamParams) -> Result<Response<Body<H>>, ApiError> {
    let (chunks, body) = mpsc::channel(1);
    let budget = queue_budget(host.caller());
    let writer = EventWriter::new(host.clone(), chunks.clone());
    let source = Source::Stream(open(host, (target, params), budget, writer).await?);
    Ok(event::response(Body::Stream(body, Task { chunks, source })))
}

/// Checks a request and finds its start position. The stream writes nothing until it runs.
pub async fn open<H: Host>(
    host: &H,
    (target, params): (Target, StreamParams),
    budget: Arc<Semaphore>,
    writer: EventWriter<H>,
) -> Result<Box<Stream<H>>, ApiError> {
    let changes = host.shared().changes.subscribe();
    let expression = if params.tags.is_empty() { "*".into() } else { params.tags.join("||") };
    let max_queues = max_queues(host.caller());
    let subscription = Subscription { queue_topic: target.queue_topic(), expression, max_queues, target, params };
    host.permit(&subscription.pull(0, 0))?;
    host.on_permitted();
    let local = LocalState::of(host, &subscription.target.topic);
    // This precedes the first wait, so that the members of a combined stream get their queues in order.
    let mut queues = QueueShare { budget, count: 0 };
    queues.grow_to(subscription.queue_count(local).unwrap_or(0))?;
    place(host, &subscription.target, subscription.access(), local, FRESH_ROUTE_TTL).await?;
    let count = subscription.queue_count(local)?;
    let charge = host.charge(count * QUEUE_BYTES).ok_or_else(ApiError::overloaded)?;
    let Subscription { target, params, .. } = &subscription;
    let remotes = if params.is_whole_topic(target) { host.remotes(target, params).await } else { None };
    let mut stream = Box::new(Stream {
        remotes,
        host: host.clone(),
        session: host.session(),
        changes,
        position: Position::new(&host.shared().name, &subscription.queue_topic),
        subscription,
        pulled_at: Vec::new(),
        paused: (Vec::new(), host.now().mono),
        writer,
        queues,
        _charge: charge,
    });
    stream.accept_id_of_former_home();
    let window = stream.find_last().await?;
    let gaps = stream.seek(count, window.map(|(start, _)| start)).await?;
    if let Some(remotes) = &mut stream.remotes {
        let params = &stream.subscription.params;
        Box::pin(remotes.start(&mut stream.position, params.last_event_id.is_none().then_some(params.from))).await?;
    }
    stream.report_start(window.map(|(_, has_more)| has_more), gaps);
    stream.follow_route()?;
    stream.check().await?;
    if let Some(refusal) = stream.session.first_refusal() {
        let error = ApiError::from(refusal);
        if error.status == StatusCode::FORBIDDEN && stream.position.others.values().any(|other| !other.has_left) {
            // This broker has just stopped serving reads, and the next route leads to another one.
            return Err(ApiError::unavailable(error.message));
        }
        return Err(error);
    }
    Ok(stream)
}

impl<H: Host> Stream<H> {
    /// Gives this broker's scope to an event id from a broker whose lite topics have moved here. If they have lost their
    /// messages, the time in the id reveals the gap.
    fn accept_id_of_former_home(&mut self) {
        let Subscription { target, params, queue_topic, .. } = &mut self.subscription;
        let Some(id) = params.last_event_id.as_mut().filter(|_| target.lite.is_some()) else { return };
        let scope = |broker: &str| format!("{:.8}", Position::new(broker, queue_topic).to_string());
        let is_former = |home: &str| id.starts_with(&scope(home));
        if self
            .host
            .read(|broker| broker.former_lite_homes().chain(broker.replaced_brokers(&target.topic)).any(is_former))
        {
            id.replace_range(..8, &scope(&self.host.shared().name));
        }
    }

    /// Returns the offset that `last` selects, and whether older messages exist. Limits `before` to the stored messages.
    async fn find_last(&mut self) -> Result<Option<(i64, bool)>, ApiError> {
        let Some(count) = self.subscription.params.last else { return Ok(None) };
        let end = self.find(0, Start::Last).await?.min(self.subscription.end());
        let first = self.find(0, Start::First).await?;
        self.subscription.params.before = self.subscription.params.before.map(|_| end);
        Ok(Some((first.max(end - count), end - count > first)))
    }

    /// Sets the start position in each of `count` queues. Returns the queues whose resumed offset new messages have
    /// reused, each with that offset. `start` overrides the parameter `from`.
    async fn seek(&mut self, count: usize, start: Option<i64>) -> Result<Vec<(usize, i64)>, ApiError> {
        let params = &self.subscription.params;
        let mut gaps = Vec::new();
        let mut from = Some(params.from);
        if let Some(id) = &params.last_event_id {
            let topic = &self.subscription.queue_topic;
            self.position.resume(id, |other| {
                self.remotes.as_ref().is_some_and(|remotes| remotes.has_known(other))
                    || self.host.read(|broker| broker.replaced_brokers(topic).any(|name| scope(name, topic) == other))
            })?;
            from = self.position.start();
        }
        let is_resumed = params.last_event_id.is_some();
        let known = self.position.offsets.len();
        // A queue that was added since the id was issued is read from its start, unless it has moved history.
        self.position.offsets.resize(count, 0);
        let origins = self.history_origins();
        for queue in 0..count {
            let offset = self.position.offsets[queue];
            let as_of = self.position.as_of;
            if let Some(origin) = origins.iter().find(|it| it.id as usize == queue && is_resumed && queue >= known) {
                self.position.offsets[queue] = Box::pin(self.find_in_history(origin)).await?;
            } else if let Some(from) = from {
                self.position.offsets[queue] =
                    if let Some(start) = start { start } else { self.find(queue, from).await? };
            } else if offset > 0 && as_of > 0 {
                let newer = self.find(queue, Start::Time(Unix(as_of.saturating_add(1)))).await?;
                gaps.extend((newer < offset).then_some((queue, offset)));
                self.position.offsets[queue] = offset.min(newer);
            }
        }
        if from.is_some() {
            self.position.as_of = 0;
        }
        self.position.others.retain(|_, _| self.remotes.is_some());
        self.update_time();
        Ok(gaps)
    }

    fn history_origins(&self) -> Vec<HistoryOrigin> {
        let Target { topic, lite, .. } = &self.subscription.target;
        if HAS_CATALOG && lite.is_none() { self.host.read(|broker| broker.history_origins(topic)) } else { Vec::new() }
    }

    /// Returns the offset in a queue of moved history at which this stream has stopped on the drained broker.
    async fn find_in_history(&mut self, origin: &HistoryOrigin) -> Result<i64, ApiError> {
        let queue = origin.id as usize;
        let source = self.position.others.get(&scope(&origin.source, &self.subscription.queue_topic));
        if let Some(offset) = source.and_then(|source| source.offsets.get(origin.source_id as usize)) {
            let unread = (origin.source_end as i64 - offset).max(0);
            return Ok((self.find(queue, Start::Last).await? - unread).max(0));
        }
        let as_of = source.unwrap_or(&self.position).as_of;
        self.find(queue, Start::Time(Unix(as_of))).await
    }

    async fn find(&mut self, queue: usize, start: Start) -> Result<i64, ApiError> {
        let queue = QueueRef { topic: &self.subscription.queue_topic, queue_id: queue as i32 };
        let request = match start {
            Start::First => Request::MinOffset(queue),
            Start::Last => Request::MaxOffset(queue),
            Start::Time(timestamp) => Request::SearchOffset { queue, timestamp, boundary: Boundary::Lower, lite: None },
        };
        let Reply::Offset(offset) = self.session.call(&self.host, request).await? else {
            return Err(ApiError::unexpected_reply());
        };
        Ok(offset.max(0))
    }

    fn update_time(&mut self) {
        self.position.as_of = self.position.as_of.max(self.host.now().wall.0);
    }

    fn report_gap(&mut self, queue: usize, from: i64) {
        let mut gap = json!({ "queue": queue, "from": from, "to": self.position.offsets[queue] });
        if !self.position.others.is_empty() {
            gap["broker"] = self.host.shared().name.as_str().into();
        }
        self.writer.event("gap", &self.position, &gap);
    }

    fn report_start(&mut self, has_more: Option<bool>, gaps: Vec<(usize, i64)>) {
        let Target { topic, lite, .. } = &self.subscription.target;
        let mut opened = json!({ "topic": topic, "broker": self.host.shared().name });
        if let Some(lite) = lite {
            opened["lite"] = lite.as_str().into();
        }
        if let Some(has_more) = has_more {
            opened["more"] = has_more.into();
        }
        self.writer.event("start", &self.position, &opened);
        for (queue, from) in gaps {
            self.report_gap(queue, from);
        }
    }

    pub async fn run(&mut self) {
        let mut tick = self.host.now().mono.plus_ms(KEEP_ALIVE_MS);
        let mut timer = pin!(self.host.sleep(KEEP_ALIVE_MS));
        let mut timer_at = None;
        let error = loop {
            if self.is_done() {
                self.writer.event("done", &self.position, &json!({}));
                return self.writer.flush().await;
            }
            self.writer.flush().await;
            if let Err(error) = self.step(&mut tick, timer.as_mut(), &mut timer_at).await {
                // A shutdown, a new role or an expired token also fails pulls, whose errors explain less.
                break self.check_access().err().unwrap_or(error);
            }
        };
        self.writer.end(&self.position, error.after_start());
        self.writer.flush().await;
    }

    fn is_done(&self) -> bool {
        self.subscription.params.before.is_some_and(|end| self.position.offsets[0] >= end)
    }

    /// Waits for one input and handles it. `timer_at` is the deadline for which `timer` is running, if any.
    async fn step(
        &mut self,
        tick: &mut Instant,
        mut timer: Pin<&mut H::Sleep>,
        timer_at: &mut Option<Instant>,
    ) -> Result<(), ApiError> {
        let resume_at = if self.paused.0.is_empty() { *tick } else { self.paused.1 };
        let wake_at = resume_at.min(*tick);
        if timer_at.replace(wake_at) != Some(wake_at) {
            let now = self.host.now();
            timer.set(self.host.sleep(wake_at.ms_since(now.mono).min(self.host.caller().remaining_ms(now.wall)) + 1));
        }
        // This choice is random, so that neither a local nor a remote backlog starves the other.
        let next = async {
            let Some(remotes) = &mut self.remotes else { return Input::Reply(self.session.next_reply().await) };
            tokio::select! {
                reply = self.session.next_reply() => Input::Reply(reply),
                update = remotes.next() => Input::Remote(update),
            }
        };
        let input: Input<H> = tokio::select! {
            biased;
            _ = self.changes.changed() => Input::Change,
            () = timer => Input::Timer,
            input = next => input,
        };
        match input {
            Input::Change => return self.check().await,
            Input::Timer => {
                *timer_at = None;
                Box::pin(self.on_timer(tick)).await?;
            }
            Input::Reply(Some((queue, reply))) => {
                let is_suspended = reply.is_partial();
                self.on_reply(queue as usize, reply).await?;
                if is_suspended {
                    return Ok(());
                }
            }
            Input::Reply(None) => return Err(ApiError::revoked()),
            Input::Remote(update) => return Box::pin(self.on_update(update)).await,
        }
        // The broker ends the suspended pulls when the topic gains queues.
        if self.subscription.target.lite.is_none() { self.check().await } else { Ok(()) }
    }

    async fn on_update(&mut self, update: Update<H::Charge>) -> Result<(), ApiError> {
        match update {
            Update::Route => self.follow_route()?,
            Update::Failed(error) => self.writer.event("warning", &self.position, &error),
            Update::Event(broker, event) => {
                let RemoteEvent { name, position, fields, charge } = *event;
                self.writer.start_charged_batch(charge).await;
                self.host.permit(&self.subscription.pull(0, 0))?;
                self.position.others.insert(position.scope, position);
                if !fields.is_empty() {
                    self.writer.relay(&name, &self.position, &broker, &fields).await;
                }
            }
        }
        Ok(())
    }

    /// Starts to read from the topic's new brokers, and reports those that have left.
    fn follow_route(&mut self) -> Result<(), ApiError> {
        let Some(remotes) = &mut self.remotes else { return Ok(()) };
        if let Some(warning) = remotes.follow_route(&mut self.position)? {
            self.writer.event("warning", &self.position, &warning);
        }
        Ok(())
    }

    async fn on_timer(&mut self, tick: &mut Instant) -> Result<(), ApiError> {
        let local = self.check_access()?;
        let now = self.host.now().mono;
        if now >= self.paused.1 {
            for queue in std::mem::take(&mut self.paused.0) {
                self.pull(queue).await?;
            }
        }
        if now >= *tick {
            *tick = now.plus_ms(KEEP_ALIVE_MS);
            let target = &self.subscription.target;
            let access = self.subscription.access();
            match place(&self.host, target, access, local, ROUTE_TTL).await {
                // Without a route, nothing suggests that the topic has moved.
                Err(error) if error.status != StatusCode::SERVICE_UNAVAILABLE => return Err(error),
                _ => self.check().await?,
            }
            self.writer.keep_alive(&self.position);
        }
        Ok(())
    }

    /// Checks that the stream may continue, and starts to pull from any new queues.
    async fn check(&mut self) -> Result<(), ApiError> {
        let count = self.subscription.queue_count(self.check_access()?)?;
        if count < self.pulled_at.len() {
            return Err(ApiError::unavailable("the topic has fewer queues than before; resume the stream"));
        }
        self.queues.grow_to(count)?;
        let known = self.position.offsets.len();
        if known < count {
            // An error ends the stream with its position, which must not have a queue whose start is still unknown.
            let mut added = vec![0; count - known];
            for origin in self.history_origins().iter().filter(|it| (known..count).contains(&(it.id as usize))) {
                // Only the event id of a stream that reads all brokers has the position on the drained one.
                if self.remotes.is_none() {
                    return Err(ApiError::unavailable("the topic has a drained broker's history; resume the stream"));
                }
                added[origin.id as usize - known] = Box::pin(self.find_in_history(origin)).await?;
            }
            self.position.offsets.extend(added);
        }
        for queue in self.pulled_at.len()..count {
            self.pulled_at.push(self.host.now().mono);
            self.pull(queue).await?;
        }
        Ok(())
    }

    fn check_access(&self) -> Result<LocalState, ApiError> {
        if *self.changes.borrow() {
            return Err(ApiError::shutting_down());
        }
        self.host.permit(&self.subscription.pull(0, 0))?;
        let local = LocalState::of(&self.host, &self.subscription.target.topic);
        if local.is_master { Ok(local) } else { Err(ApiError::not_master()) }
    }

    async fn pull(&mut self, queue: usize) -> Result<(), ApiError> {
        if self.is_done() {
            return Ok(());
        }
        self.pulled_at[queue] = self.host.now().mono;
        self.session.submit(&self.host, queue as i32, self.subscription.pull(queue, self.position.offsets[queue])).await
    }

    fn pause(&mut self, queue: usize, until: Instant) {
        self.paused.1 = if self.paused.0.is_empty() { until } else { self.paused.1.min(until) };
        self.paused.0.push(queue);
    }

    async fn on_reply(&mut self, queue: usize, reply: Reply<LogSlice<H>>) -> Result<(), ApiError> {
        let offset = self.position.offsets[queue];
        let is_partial = reply.is_partial();
        let PullResponse { code, next, slices, .. } = match reply {
            Reply::Pulled(pulled) => pulled,
            Reply::Refused(refusal) => {
                let error = ApiError::from(refusal);
                let Some(delay) = error.quota_delay else { return Err(error) };
                self.pause(queue, self.host.now().mono.plus_ms(delay.as_millis() as u64));
                return Ok(());
            }
            _ => return Err(ApiError::unexpected_reply()),
        };
        self.update_time();
        if !slices.is_empty() {
            self.writer.start_batch(slices.iter().map(|slice| slice.as_ref().len()).sum()).await;
            // The permission may have been revoked while the pull or its response was waiting.
            self.host.permit(&self.subscription.pull(queue, offset))?;
        }
        for slice in &slices {
            let (record, _) = Record::parse(slice.as_ref()).map_err(|_| ApiError::unexpected_reply())?;
            if let Some(offset) = self.subscription.offset_of(&record) {
                self.writer.message(&record, (queue, offset), &mut self.position).await;
            }
        }
        self.position.offsets[queue] = next.min(self.subscription.end());
        if next < offset {
            // The rest of a page has expired with its lite topic.
            self.subscription.params.before = self.subscription.params.before.map(|_| next);
        }
        if code == Code::PULL_OFFSET_MOVED && next != offset {
            self.report_gap(queue, offset);
        }
        self.writer.flush().await;
        if is_partial {
            return Ok(());
        }
        let earliest = self.pulled_at[queue].plus_ms(RETRY_DELAY_MS);
        if next == offset && self.host.now().mono < earliest {
            self.pause(queue, earliest);
            return Ok(());
        }
        self.pull(queue).await
    }
}
