//! Runs the benchmark's producers and consumers.
//!
//! Each in-flight send has its own task. A message carries the time at which it was due, and both latencies run from
//! that time. Producers and consumers share one monotonic clock, so clock skew cannot affect a latency.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::future::{join_all, try_join_all};
use skylark_client::{
    Client, ClientError, Code, Consumer, ConsumerEvent, ErrorKind, MessageQueue, OutgoingMessage, Producer, SendResult,
    StartFrom,
};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::Bench;
use super::report::{BenchProgress, BenchReport, Ending};
use super::resources::BenchResources;
use super::threads::Threads;
use crate::bench::Schedule;
use crate::commands::disk_watch;
use crate::shutdown::ShutdownSignal;
use crate::terminal::{CommandError, escape, pluralize};

/// The message property that holds the due time, in nanoseconds since the start of the run.
const DUE_PROPERTY: &str = "BENCH_DUE";
/// Maximum time to wait for the topic's route, and for the consumers to join their group.
const SETUP_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval at which the setup and the end of the run are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Extra time for a fixed-rate run to send the messages that were due before its end.
const SCHEDULE_GRACE: Duration = Duration::from_secs(1);
/// A run ends if its sends keep failing for this long without any success.
const MAX_OUTAGE: Duration = Duration::from_secs(30);

/// The clients of a run.
pub(super) struct Load {
    clients: Vec<Client>,
    producers: Vec<Producer>,
    consumers: Vec<Consumer>,
    threads: Threads,
}

/// The state that the tasks of a run share.
struct Run {
    template: OutgoingMessage,
    has_consumers: bool,
    start: Instant,
    /// The end of the warm-up.
    measure_from: Instant,
    /// The end of a run that is limited by time.
    end: Option<Instant>,
    count: Option<u64>,
    schedule: Option<Schedule>,
    /// At a fixed rate, holds one permit for each message that is due. Closing it ends the senders.
    permits: Semaphore,
    /// The number of scheduled messages that senders have taken.
    taken: AtomicU64,
    /// The number of measured messages that senders have taken.
    measured: AtomicU64,
    /// The number of sends that the end of the run has abandoned.
    unanswered: AtomicU64,
    report: Mutex<BenchReport>,
}

/// Counts a send if its task is aborted.
struct Unanswered<'a>(&'a AtomicU64);

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

impl Load {
    pub(super) fn new(options: &Bench) -> Result<Self, CommandError> {
        let threads = Threads::start((options.producers + options.consumers) as usize)?;
        Ok(Self { clients: Vec::new(), producers: Vec::new(), consumers: Vec::new(), threads })
    }

    /// Connects all clients, and waits until the consumers receive new messages.
    pub(super) async fn prepare(&mut self, options: &Bench, resources: &BenchResources) -> Result<(), CommandError> {
        let numbers = 0..(options.producers + options.consumers) as usize;
        self.clients = try_join_all(numbers.map(|number| self.threads.enter(number, options.connect()))).await?;
        let (producers, consumers) = self.clients.split_at(options.producers as usize);
        let deadline = Instant::now() + SETUP_TIMEOUT;
        let mut queues = Vec::new();
        for client in &self.clients {
            queues = wait_for_route(client, resources, options.topic.is_none(), deadline).await?;
        }
        self.producers = producers.iter().map(|client| client.producer("skylark-bench")).collect::<Result<_, _>>()?;
        let Some(group) = &resources.group else { return Ok(()) };
        for (index, client) in consumers.iter().enumerate() {
            // A fixed assignment keeps rebalances out of the measurement.
            let queues = queues.clone();
            let members = consumers.len();
            let is_own = move |queue: &MessageQueue| queues.binary_search(queue).unwrap_or(0) % members == index;
            let builder = client.consumer(group, &resources.topic).tags(&resources.run_name).from(StartFrom::Last);
            let builder =
                builder.allocate(move |all, _, _| all.iter().filter(|queue| is_own(queue)).cloned().collect());
            self.consumers.push(builder.prefetch_bytes((256 << 20) / members).start()?);
        }
        try_join_all(self.consumers.iter().map(|consumer| wait_for_assignment(consumer, deadline))).await.map(drop)
    }

    /// Sends until the time or count is reached, then waits for the outstanding messages.
    pub(super) async fn run(
        &mut self,
        options: &Bench,
        resources: &BenchResources,
        stop: &mut ShutdownSignal,
    ) -> BenchReport {
        let run = Arc::new(Run::new(options, resources));
        let size = pluralize(options.size, "byte");
        let brokers = pluralize(resources.masters.len(), "broker");
        eprint_line!("sending messages of {size} to topic {} on {brokers}", escape::line(&resources.topic));
        let mut senders = JoinSet::new();
        let mut receivers = JoinSet::new();
        for (number, consumer) in (self.producers.len()..).zip(self.consumers.drain(..)) {
            receivers.spawn_on(receive(run.clone(), consumer), self.threads.of(number));
        }
        for (number, producer) in self.producers.iter().enumerate().cycle().take(options.in_flight as usize) {
            senders.spawn_on(send(run.clone(), producer.clone()), self.threads.of(number));
        }
        if let Some(schedule) = run.schedule {
            let run = run.clone();
            std::thread::spawn(move || pace(&run, schedule));
        }
        let finish = async {
            while senders.join_next().await.is_some() {}
            run.finish_sending();
            if !receivers.is_empty() {
                run.drain(options.timeout).await;
            }
        };
        let cluster = resources.cluster();
        let ending = tokio::select! {
            () = finish => Ending::Completed,
            reason = run.supervise(options) => Ending::Aborted(reason),
            reason = disk_watch::wait_for_limit(&cluster) => Ending::Aborted(reason),
            () = stop.wait() => Ending::Interrupted,
        };
        run.report().stop_sending(run.measure_from.elapsed());
        run.permits.close();
        tokio::join!(senders.shutdown(), receivers.shutdown());
        let mut report = std::mem::take(&mut *run.report());
        report.ending = ending;
        report.unanswered = run.unanswered.load(Ordering::Relaxed);
        report
    }

    pub(super) async fn close(mut self) {
        self.consumers.clear();
        join_all(self.clients.iter().map(Client::close)).await;
    }
}

/// Returns the topic's readable queues, sorted. For a new topic, first waits until every master has registered it.
async fn wait_for_route(
    client: &Client,
    resources: &BenchResources,
    is_new: bool,
    deadline: Instant,
) -> Result<Vec<MessageQueue>, CommandError> {
    let topic = &*resources.topic;
    let route = loop {
        let route = client.admin().route(topic).await;
        let is_pending = match &route {
            Ok(route) => route.queues.len() < resources.masters.len(),
            Err(error) => error.kind == ErrorKind::Refused(Code::TOPIC_NOT_EXIST),
        };
        if !is_new || !is_pending || Instant::now() >= deadline {
            break route?;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    let queues = route.queues.iter().flat_map(|data| {
        (0..data.read_queues).map(|id| MessageQueue { topic: topic.into(), broker: data.broker.as_str().into(), id })
    });
    let mut queues: Vec<_> = queues.collect();
    queues.sort();
    Ok(queues)
}

async fn wait_for_assignment(consumer: &Consumer, deadline: Instant) -> Result<(), CommandError> {
    loop {
        if let Ok(ready) = tokio::time::timeout(POLL_INTERVAL, consumer.ready()).await {
            return Ok(ready?);
        }
        let reason = match consumer.trouble() {
            Some(error) if is_permanent(&error) || Instant::now() >= deadline => error.to_string(),
            None if Instant::now() >= deadline => format!("no queues were assigned within {SETUP_TIMEOUT:?}"),
            _ => continue,
        };
        let message = format!("cannot start a consumer (to measure only sends, pass --consumers 0): {reason}");
        return Err(CommandError::Failed(escape::line(&message)));
    }
}

/// Returns whether every further request would fail in the same way.
fn is_permanent(error: &ClientError) -> bool {
    matches!(
        error.kind,
        ErrorKind::Refused(Code::NO_PERMISSION | Code::MESSAGE_ILLEGAL) | ErrorKind::TooLarge | ErrorKind::Usage
    )
}

/// Releases a permit whenever a message becomes due, until the senders end.
fn pace(run: &Run, schedule: Schedule) {
    let total = run.scheduled_total().unwrap_or(u64::MAX);
    let mut released = 0;
    while released < total && !run.permits.is_closed() {
        schedule.sleep_until_due(released);
        let due = schedule.requests_in(run.start.elapsed()).clamp(released + 1, total);
        let capacity = Semaphore::MAX_PERMITS - run.permits.available_permits();
        let permits = usize::try_from(due - released).unwrap_or(usize::MAX).min(capacity);
        run.permits.add_permits(permits);
        released += permits as u64;
    }
}

/// Keeps one send in flight. Thousands of these tasks must fit in the CPU's cache, so each holds little across a send.
async fn send(run: Arc<Run>, producer: Producer) {
    let mut now = Instant::now();
    loop {
        let Some(due) = (if run.schedule.is_some() { Box::pin(run.next_scheduled()).await } else { run.next(now) })
        else {
            return;
        };
        let unanswered = Unanswered(&run.unanswered);
        let acknowledged_at = run.record_send(due, producer.send(run.message(due)).await);
        std::mem::forget(unanswered);
        if let Some(at) = acknowledged_at {
            now = at;
        } else {
            // An error can be immediate, and must not turn this loop into a busy loop.
            Box::pin(tokio::time::sleep(Duration::from_millis(1))).await;
            now = Instant::now();
        }
    }
}

async fn receive(run: Arc<Run>, mut consumer: Consumer) {
    while let Some(event) = consumer.next_event().await {
        match event {
            ConsumerEvent::Message(message) => {
                let now = Instant::now();
                let due = message.properties.get(DUE_PROPERTY).and_then(|due| due.parse().ok());
                let due = due.and_then(|due| run.start.checked_add(Duration::from_nanos(due)));
                if let Some(due) = due.filter(|due| *due >= run.measure_from) {
                    run.report().received.record(now - due, now - run.measure_from);
                }
                message.ack();
            }
            ConsumerEvent::Trouble(error) => run.report().record_error("receive", &error, is_permanent(&error)),
            ConsumerEvent::Assigned(_) => {}
        }
    }
}

impl Run {
    fn new(options: &Bench, resources: &BenchResources) -> Self {
        // Random text keeps compression in a file system or a tunnel from inflating the result. Without a random
        // source, the body is uniform.
        let mut body = vec![0; options.size];
        let _ = getrandom::fill(&mut body);
        let body: Vec<u8> = body.into_iter().map(|byte| b'a' + byte % 26).collect();
        let has_consumers = options.consumers > 0;
        // The consumers select this run's messages by their tag.
        let tag = has_consumers.then(|| resources.run_name.clone());
        let report = Mutex::default();
        let start = Instant::now();
        let measure_from = start + options.warm_up;
        Self {
            template: OutgoingMessage { tag, ..OutgoingMessage::new(&resources.topic, body) },
            has_consumers,
            start,
            measure_from,
            end: options.time_limit().map(|limit| measure_from + limit),
            count: options.count,
            schedule: options.rate.map(|rate| Schedule { start, rate }),
            permits: Semaphore::new(0),
            taken: AtomicU64::new(0),
            measured: AtomicU64::new(0),
            unanswered: AtomicU64::new(0),
            report,
        }
    }

    fn report(&self) -> MutexGuard<'_, BenchReport> {
        self.report.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the number of messages in a fixed-rate run, including its warm-up.
    fn scheduled_total(&self) -> Option<u64> {
        let until = self.end.unwrap_or(self.measure_from);
        Some(self.schedule?.requests_in(until - self.start).saturating_add(self.count.unwrap_or(0)))
    }

    fn message(&self, due: Instant) -> OutgoingMessage {
        let message = self.template.clone();
        if !self.has_consumers {
            return message;
        }
        message.property(DUE_PROPERTY, ((due - self.start).as_nanos() as u64).to_string())
    }

    /// Returns the due time of the next message of a run without a schedule, or `None` at the end of the run.
    fn next(&self, now: Instant) -> Option<Instant> {
        let is_counted_out = |count| now >= self.measure_from && self.measured.fetch_add(1, Ordering::Relaxed) >= count;
        let is_over = self.end.is_some_and(|end| now >= end) || self.count.is_some_and(is_counted_out);
        (!is_over).then_some(now)
    }

    /// Waits until the next message is due and returns its due time, or returns `None` at the end of the run.
    async fn next_scheduled(&self) -> Option<Instant> {
        self.permits.acquire().await.ok()?.forget();
        if self.end.is_some_and(|end| Instant::now() >= end + SCHEDULE_GRACE) {
            self.permits.close();
            return None;
        }
        let number = self.taken.fetch_add(1, Ordering::Relaxed);
        if Some(number + 1) == self.scheduled_total() {
            self.permits.close();
        }
        Some(self.schedule?.due(number))
    }

    /// Records the result of a send, and returns the current time if it has succeeded.
    fn record_send(&self, due: Instant, result: Result<SendResult, ClientError>) -> Option<Instant> {
        result.map_err(|error| self.report().record_error("send", &error, is_permanent(&error))).ok()?;
        let now = Instant::now();
        self.report().record_send((due >= self.measure_from).then(|| (now - due, now - self.measure_from)));
        Some(now)
    }

    fn finish_sending(&self) {
        let taken = self.taken.load(Ordering::Relaxed);
        self.report().stop_sending(self.measure_from.elapsed());
        self.report().unsent = self.scheduled_total().map_or(0, |total| total - taken);
    }

    /// Waits until the consumers have every stored message, or have received nothing for `timeout`.
    async fn drain(&self, timeout: Duration) {
        let mut outstanding = u64::MAX;
        let mut progress_at = Instant::now();
        while outstanding > 0 && progress_at.elapsed() < timeout {
            tokio::time::sleep(POLL_INTERVAL).await;
            let remaining = self.report().outstanding();
            if remaining < outstanding {
                outstanding = remaining;
                progress_at = Instant::now();
            }
        }
        self.report().missing = outstanding;
    }

    /// Prints the progress every second. Returns the reason if the run cannot continue.
    async fn supervise(&self, options: &Bench) -> String {
        let mut progress = BenchProgress::new(self.start, self.measure_from, options.consumers > 0);
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let line = {
                let mut report = self.report();
                if let Some(error) = report.permanent_error.take() {
                    return error;
                }
                if report.failing.is_some_and(|(first, last)| last - first >= MAX_OUTAGE) {
                    return format!("every send failed for {MAX_OUTAGE:?}; run `skylark status` to see why");
                }
                progress.next_line(&mut report)
            };
            // Printing can block, so the report must be unlocked.
            if let Some(line) = line {
                eprint_line!("{line}");
            }
        }
    }
}
