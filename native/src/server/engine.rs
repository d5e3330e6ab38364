//! The engine runs one sans-I/O state machine, such as a broker, and performs its I/O. It owns the state machine's lock
//! and timer, the I/O queues, and a mailbox of outgoing data for each connection.
//!
//! Any task that has input runs the state machine itself. In one *iteration*, the task takes the lock, passes in the
//! input, collects the outputs (such as responses and storage requests), and releases the lock. It then performs log
//! writes itself, and hands other storage requests to I/O queues or blocking threads. Responses for other connections
//! go to their mailboxes. Under load, one connection collects the outputs for many (`Engine::drain_batched`).
//!
//! Invariants:
//! - No task awaits or wakes another task while it holds the lock.
//! - Every storage request is completed exactly once.
//! - The timer sleeps until the state machine's earliest deadline.
//! - A task collects at most [`OUTPUT_BUDGET`] outputs each time it takes the lock.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::Duration;

use skylark_broker::Metrics;
use skylark_core::ids::{ConnAddrs, ConnId, LinkId};
use skylark_core::output::{Output, Resync, ServerEvent};
use skylark_core::time::Now;
use skylark_store::{CacheMiss, StoreCompletion, StoreError, StoreRequest, Table};
use tokio::sync::{Notify, watch};

use crate::clock::Clock;
use crate::server::budget::Budgets;
use crate::server::conn::Connection;
use crate::server::mailbox::{Mailbox, Outbound};
use crate::server::traits::{Admission, Registration, ServerMachine, StoreExecutor};
use crate::server::{acl, process_metrics, sign_ins};
use crate::tls::{self, Connector};

/// Maximum number of outputs (such as responses and storage requests) that the engine takes from the state machine
/// before it releases its lock.
pub const OUTPUT_BUDGET: usize = 256;
/// Threshold above which a connection considers the server busy.
///
/// A connection counts the calls to the state machine since it last submitted requests. If the count exceeds this
/// value, the connection postpones processing the resulting log writes and responses. One log write then serves many
/// connections, and their responses go out together.
const BATCH_THRESHOLD: u64 = 8;
/// Deadlines are rounded up to a multiple of this many microseconds, so that nearby timers fire together.
const TIMER_GRANULARITY_US: u64 = 10_000;
/// The I/O queues that all readers of old records share, so that any number of them leaves disk time for writes.
const COLD_READ_QUEUES: std::ops::Range<usize> = 5..8;
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for which rendered metrics are cached.
const METRICS_TTL: Duration = Duration::from_secs(1);

/// Callback for the state machine's events.
pub type EventHandler = Box<dyn Fn(&ServerEvent) + Send + Sync>;

/// State protected by the engine lock.
struct Inner<M: ServerMachine> {
    machine: M,
    mailboxes: BTreeMap<ConnId, Arc<Mailbox<M::LogSlice>>>,
    /// Connections with a request that the state machine rejected with `WouldBlock`.
    blocked: Vec<ConnId>,
    /// Set once the state machine has stopped and all data is durable. Later requests are dropped, because a message
    /// that was acknowledged after the final flush would be lost.
    shut_down: bool,
    /// Total number of calls that connections have made into the state machine. Used to detect high load.
    iterations: u64,
}

/// The actions that a connection must take after its call into the state machine: send responses, flush the log or
/// close. The call returns them directly, instead of through the connection's mailbox.
pub(crate) struct CallerEffects<L> {
    outbound: Vec<Outbound<L>>,
    /// Whether the connection must close.
    pub(crate) close: bool,
    /// Whether the engine postponed processing the state machine's outputs. If so, the connection must yield to other
    /// ready tasks and then call [`Engine::drain_batched`].
    pub(crate) drain_deferred: bool,
    /// A log flush that the connection must run promptly with [`Engine::flush`]. If the connection closes first, it
    /// must pass the flush to [`Engine::enqueue_flush`].
    pub(crate) flush: Option<StoreRequest>,
}

impl<L> Default for CallerEffects<L> {
    fn default() -> Self {
        Self { outbound: Vec::new(), close: false, drain_deferred: false, flush: None }
    }
}

struct DriverInfo {
    entries: Vec<(String, String)>,
    metrics: String,
}

/// A connection to open.
struct Dial {
    link: LinkId,
    address: String,
    is_replication: bool,
}

/// Effects collected under the lock, to be run after it is released.
struct Effects<L> {
    caller: CallerEffects<L>,
    wakers: Vec<Waker>,
    store_requests: Vec<StoreRequest>,
    dials: Vec<Dial>,
    resync: Option<Resync>,
    events: Vec<ServerEvent>,
}

impl<L> Default for Effects<L> {
    fn default() -> Self {
        Self {
            caller: CallerEffects::default(),
            wakers: Vec::new(),
            store_requests: Vec::new(),
            dials: Vec::new(),
            resync: None,
            events: Vec::new(),
        }
    }
}

/// A queue of storage requests that run one at a time on a blocking thread, outside the engine lock.
#[derive(Default)]
struct IoQueue {
    pending: VecDeque<StoreRequest>,
    running: bool,
}

/// Drives one state machine.
pub struct Engine<M: ServerMachine> {
    inner: Mutex<Inner<M>>,
    storage: Option<Arc<dyn StoreExecutor>>,
    /// Whether a log flush runs on the task of the connection that triggered it. Otherwise it runs on a background I/O
    /// queue.
    flush_inline: bool,
    /// I/O queues for log flushes (0), the index (1), other derived data (2), tables (3) and the Raft vote (4). Separate
    /// queues keep acks and elections from waiting behind derived data, and limit index queries to one blocking thread.
    /// The rest are [`COLD_READ_QUEUES`].
    io_queues: [Mutex<IoQueue>; COLD_READ_QUEUES.end],
    clock: Clock,
    /// TLS connector for outgoing connections. `None` means plaintext.
    tls: Option<Connector>,
    next_conn: AtomicU64,
    budgets: Arc<Budgets>,
    /// The most recently rendered metrics, and when they were rendered.
    metrics_cache: tokio::sync::Mutex<Option<(tokio::time::Instant, Arc<str>)>>,
    on_event: EventHandler,
    /// The deadline that the timer task is sleeping until, in microseconds, or `u64::MAX` if there is none.
    timer_deadline: AtomicU64,
    /// Whether a connection left the state machine's outputs queued because the server is busy.
    /// [`Engine::drain_batched`] later processes the outputs of several connections at once.
    has_deferred_outputs: AtomicBool,
    /// The arguments of [`Self::set_driver_info`], by source.
    driver_info: Mutex<BTreeMap<&'static str, DriverInfo>>,
    rearm: Notify,
    stopping: AtomicBool,
    stopped: Notify,
    /// Set when a replica must truncate or reset its log and then restart.
    resync: watch::Sender<Option<Resync>>,
}

impl<M: ServerMachine> Engine<M> {
    /// Starts an engine for `machine`, whose storage requests run on `storage`. Must be called inside a tokio runtime.
    ///
    /// `clock` must be the clock that `machine` was created with. `tls` is used for outgoing connections. If
    /// `flush_inline` is set, the connection task that triggers a log flush also performs it. Set it when the broker
    /// uses synchronous flush.
    pub fn start(
        machine: M,
        storage: Option<Arc<dyn StoreExecutor>>,
        flush_inline: bool,
        clock: Clock,
        tls: Option<Connector>,
        on_event: EventHandler,
    ) -> Arc<Self> {
        let budgets = Budgets::new(machine.max_connections());
        let engine = Arc::new(Self {
            inner: Mutex::new(Inner {
                machine,
                mailboxes: BTreeMap::new(),
                blocked: Vec::new(),
                shut_down: false,
                iterations: 0,
            }),
            storage,
            flush_inline,
            io_queues: Default::default(),
            clock,
            tls,
            next_conn: AtomicU64::new(1),
            budgets,
            metrics_cache: tokio::sync::Mutex::default(),
            driver_info: Mutex::default(),
            on_event,
            timer_deadline: AtomicU64::new(u64::MAX),
            has_deferred_outputs: AtomicBool::new(false),
            rearm: Notify::new(),
            stopping: AtomicBool::new(false),
            stopped: Notify::new(),
            resync: watch::Sender::default(),
        });
        tokio::spawn(Arc::clone(&engine).run_timer());
        engine.with_machine(|_, _| ());
        engine
    }

    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    pub(crate) fn budgets(&self) -> &Arc<Budgets> {
        &self.budgets
    }

    fn lock(&self) -> MutexGuard<'_, Inner<M>> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Allocates an id for a new connection.
    pub(crate) fn new_conn(&self) -> ConnId {
        ConnId(self.next_conn.fetch_add(1, Ordering::Relaxed))
    }

    /// Registers an accepted connection and its mailbox, and notifies the state machine.
    pub(crate) fn on_connected(self: &Arc<Self>, conn: ConnId, addrs: ConnAddrs, mailbox: &Arc<Mailbox<M::LogSlice>>) {
        self.lock().mailboxes.insert(conn, Arc::clone(mailbox));
        self.with_machine(|machine, now| machine.handle_connected(now, conn, addrs));
    }

    /// Registers a dialed connection and its mailbox, and notifies the state machine.
    fn on_dialed(self: &Arc<Self>, link: LinkId, conn: ConnId, addrs: ConnAddrs, mailbox: &Arc<Mailbox<M::LogSlice>>) {
        self.lock().mailboxes.insert(conn, Arc::clone(mailbox));
        self.with_machine(|machine, now| machine.handle_linked(now, link, conn, addrs));
    }

    /// Unregisters a closed connection and notifies the state machine.
    pub(crate) fn on_closed(self: &Arc<Self>, conn: ConnId) {
        let mailbox = self.lock().mailboxes.remove(&conn);
        if mailbox.is_some() {
            self.with_machine(|machine, now| machine.handle_closed(now, conn));
        }
    }

    /// Locks the state machine and calls `inputs` on it. Then sends the resulting responses and starts the resulting
    /// I/O.
    pub(crate) fn with_machine<R>(self: &Arc<Self>, inputs: impl FnOnce(&mut M, Now) -> R) -> R {
        self.run(None, |inner, now, _| inputs(&mut inner.machine, now)).0
    }

    /// Like `with_machine`, but called by the task of connection `conn`. The responses for that connection go directly
    /// to `outbound` instead of its mailbox.
    ///
    /// `inputs` returns `true` if the state machine could not accept a request yet. The engine then wakes the
    /// connection when the next storage request completes.
    ///
    /// The engine counts all calls to the state machine. `last_iteration` holds that count as of this connection's
    /// previous call. A large difference means that the server is busy (see `BATCH_THRESHOLD`).
    pub(crate) fn with_machine_for(
        self: &Arc<Self>,
        conn: ConnId,
        last_iteration: &mut u64,
        outbound: &mut Vec<Outbound<M::LogSlice>>,
        inputs: impl FnOnce(&mut M, Now) -> bool,
    ) -> CallerEffects<M::LogSlice> {
        let mut inner = self.lock();
        let shut_down = inner.shut_down;
        if !shut_down && inputs(&mut inner.machine, self.clock.now()) {
            inner.blocked.push(conn);
        }
        inner.iterations += 1;
        let elapsed = inner.iterations - std::mem::replace(last_iteration, inner.iterations);
        if elapsed > BATCH_THRESHOLD && !shut_down {
            self.has_deferred_outputs.store(true, Ordering::Relaxed);
            return CallerEffects { drain_deferred: true, ..CallerEffects::default() };
        }
        // Reuse the connection's vector to avoid an allocation per iteration.
        let mut effects = Effects::default();
        effects.caller.outbound = std::mem::take(outbound);
        let mut caller = self.run_effects(Some(conn), inner, effects);
        caller.close |= shut_down;
        *outbound = std::mem::take(&mut caller.outbound);
        caller
    }

    /// Processes the state machine's pending outputs, and appends the responses for `conn` to `outbound`. Under load,
    /// connections leave outputs pending so that one log write serves many requests. Does nothing if another connection
    /// has already processed them.
    pub(crate) fn drain_batched(
        self: &Arc<Self>,
        conn: ConnId,
        outbound: &mut Vec<Outbound<M::LogSlice>>,
    ) -> CallerEffects<M::LogSlice> {
        if !self.has_deferred_outputs.swap(false, Ordering::Relaxed) {
            return CallerEffects::default();
        }
        let mut caller = self.run(Some(conn), |_, _, _| ()).1;
        outbound.append(&mut caller.outbound);
        caller
    }

    /// Counts a call, and returns whether the engine is busy enough that the caller should let others add their input
    /// before it drains the engine.
    pub(crate) fn is_busy(&self, last_iteration: &mut u64) -> bool {
        let mut inner = self.lock();
        inner.iterations += 1;
        inner.iterations - std::mem::replace(last_iteration, inner.iterations) > BATCH_THRESHOLD
    }

    /// Reads the state machine under the lock.
    pub(crate) fn read<R>(&self, read: impl FnOnce(&M) -> R) -> R {
        read(&self.lock().machine)
    }

    /// Passes input from `conn` to the state machine, and leaves the outputs queued. The caller must call
    /// [`Engine::drain_submitted`] before it waits. After `WouldBlock`, the connection's mailbox gets a retry signal.
    ///
    /// Returns `None` without calling `input` if the state machine has shut down.
    pub(crate) fn submit(&self, conn: ConnId, input: impl FnOnce(&mut M, Now) -> Admission) -> Option<Admission> {
        let mut inner = self.lock();
        if inner.shut_down {
            return None;
        }
        let admission = input(&mut inner.machine, self.clock.now());
        if admission == Admission::WouldBlock && inner.blocked.last() != Some(&conn) {
            inner.blocked.push(conn);
        }
        Some(admission)
    }

    /// Processes the queued outputs. `task` identifies the caller and must not be a registered connection. Returns a log
    /// flush that the caller must pass to [`Engine::flush`] or [`Engine::enqueue_flush`].
    pub(crate) fn drain_submitted(self: &Arc<Self>, task: ConnId) -> Option<StoreRequest> {
        self.run(Some(task), |inner, _, _| inner.iterations += 1).1.flush
    }

    /// Returns the body of the `/readyz` response, and whether the server is ready.
    pub(crate) fn readiness(&self, registration: Registration) -> (String, bool) {
        let machine = &self.lock().machine;
        let reason = machine.unready_reason(self.clock().now(), registration);
        (format!("{}\n{}", reason.unwrap_or("ok"), machine.readiness_details()), reason.is_none())
    }

    /// Returns the state machine's and the process's metrics in Prometheus text format. Collects them in batches,
    /// releasing the engine lock in between, and caches the result for `METRICS_TTL`.
    pub(crate) async fn metrics(self: &Arc<Self>) -> Arc<str> {
        let mut cache = self.metrics_cache.lock().await;
        if let Some((at, text)) = &*cache
            && at.elapsed() < METRICS_TTL
        {
            return Arc::clone(text);
        }
        let mut metrics = Metrics::default();
        while self.with_machine(|machine, now| machine.collect_metrics(now, &mut metrics)) {
            tokio::task::yield_now().await;
        }
        let mut process = process_metrics::metrics(self.budgets.connections());
        process.extend(self.driver_info.lock().unwrap_or_else(PoisonError::into_inner).values().map(|it| &*it.metrics));
        let text: Arc<str> = (metrics.text() + &process + &acl::token_metrics() + &sign_ins::metrics()).into();
        *cache = Some((tokio::time::Instant::now(), Arc::clone(&text)));
        text
    }

    /// Replaces the facts that only one `source` in the driver knows: the `entries` for commands, and the text of the `metrics`.
    pub(crate) fn set_driver_info(&self, entries: Vec<(String, String)>, source: &'static str, metrics: String) {
        let mut info = self.driver_info.lock().unwrap_or_else(PoisonError::into_inner);
        info.insert(source, DriverInfo { entries, metrics });
        self.lock().machine.set_driver_info(info.values().flat_map(|it| it.entries.clone()).collect());
    }

    /// Runs a log flush on the calling connection's task. Then passes the completion to the state machine, and appends
    /// the resulting responses for `conn` to `outbound`.
    pub(crate) fn flush(
        self: &Arc<Self>,
        conn: ConnId,
        outbound: &mut Vec<Outbound<M::LogSlice>>,
        flush: StoreRequest,
    ) -> CallerEffects<M::LogSlice> {
        self.lock().machine.handle_flush_started();
        let completion = self.execute(flush);
        let ((), mut caller) =
            self.run(Some(conn), |inner, now, effects| Self::complete(inner, now, vec![completion], effects));
        outbound.append(&mut caller.outbound);
        caller
    }

    /// Runs a log flush on the background I/O queue. A connection's task normally runs the flush itself, and calls this
    /// method if it closes first.
    pub(crate) fn enqueue_flush(self: &Arc<Self>, flush: StoreRequest) {
        self.enqueue(0, flush);
    }

    fn run<R>(
        self: &Arc<Self>,
        caller: Option<ConnId>,
        inputs: impl FnOnce(&mut Inner<M>, Now, &mut Effects<M::LogSlice>) -> R,
    ) -> (R, CallerEffects<M::LogSlice>) {
        let mut inner = self.lock();
        let mut effects = Effects::default();
        let result = inputs(&mut inner, self.clock.now(), &mut effects);
        (result, self.run_effects(caller, inner, effects))
    }

    /// Polls the state machine's outputs and executes them, then releases the lock. Some storage requests complete on
    /// this thread and can produce more outputs, so this repeats until none remain.
    fn run_effects<'a>(
        self: &'a Arc<Self>,
        caller: Option<ConnId>,
        mut inner: MutexGuard<'a, Inner<M>>,
        mut effects: Effects<M::LogSlice>,
    ) -> CallerEffects<M::LogSlice> {
        let may_flush = self.flush_inline && caller.is_some();
        let mut more = Self::drain(&mut inner, caller, &mut effects);
        loop {
            // This loop runs again if the state machine has more outputs, or if a log write is about to complete on
            // this thread. Each iteration can change the state machine's next deadline, so only the last one sets the
            // timer.
            let another_pass =
                more || effects.store_requests.iter().any(|request| matches!(request, StoreRequest::Write { .. }));
            let deadline = if another_pass { None } else { Some(inner.machine.poll_timeout()) };
            let deadline = deadline.map(|at| {
                at.map_or(u64::MAX, |at| at.0.div_ceil(TIMER_GRANULARITY_US).saturating_mul(TIMER_GRANULARITY_US))
            });
            let is_stopped = self.stopping.load(Ordering::Relaxed) && inner.machine.is_stopped();
            inner.shut_down |= is_stopped;
            // Update the deadline while holding the lock. Otherwise, another thread could overwrite it with a stale
            // deadline.
            let sooner =
                deadline.is_some_and(|deadline| self.timer_deadline.swap(deadline, Ordering::AcqRel) > deadline);
            drop(inner);
            if sooner {
                self.rearm.notify_one();
            }
            if is_stopped {
                self.stopped.notify_one();
            }
            for waker in effects.wakers.drain(..) {
                waker.wake();
            }
            for event in effects.events.drain(..) {
                (self.on_event)(&event);
            }
            for Dial { link, address, is_replication } in effects.dials.drain(..) {
                tokio::spawn(Arc::clone(self).dial(link, address, is_replication));
            }
            if let Some(resync) = effects.resync.take() {
                self.resync.send_replace(Some(resync));
            }
            let mut completions = Vec::new();
            for request in effects.store_requests.drain(..) {
                match request {
                    StoreRequest::Flush if may_flush => effects.caller.flush = Some(request),
                    request => completions.extend(self.submit_store_request(request)),
                }
            }
            if completions.is_empty() && !more {
                return effects.caller;
            }
            inner = self.lock();
            Self::complete(&mut inner, self.clock.now(), completions, &mut effects);
            more = Self::drain(&mut inner, caller, &mut effects);
        }
    }

    /// Reports storage completions to the state machine, and signals blocked connections to retry.
    fn complete(inner: &mut Inner<M>, now: Now, completions: Vec<StoreCompletion>, effects: &mut Effects<M::LogSlice>) {
        if completions.is_empty() {
            return;
        }
        for completion in completions {
            inner.machine.handle_store_completion(now, completion);
        }
        for conn in inner.blocked.drain(..) {
            effects.wakers.extend(inner.mailboxes.get(&conn).and_then(|mailbox| mailbox.signal_retry()));
        }
    }

    /// Takes up to [`OUTPUT_BUDGET`] outputs from the state machine. Each goes either into `effects` or into the
    /// outbound queue (mailbox) of its connection. Returns `true` if more may remain.
    fn drain(inner: &mut Inner<M>, caller: Option<ConnId>, effects: &mut Effects<M::LogSlice>) -> bool {
        // `caller` is the connection whose task called into the engine. Its outputs normally bypass its mailbox
        // (outbound queue). If that mailbox is not empty, they must queue behind the earlier outputs. Otherwise a slave
        // could receive log data out of order.
        let caller = caller.filter(|conn| inner.mailboxes.get(conn).is_none_or(|mailbox| mailbox.is_empty()));
        for _ in 0..OUTPUT_BUDGET {
            let Some(output) = inner.machine.poll_output() else { return false };
            let (conn, item) = match output {
                Output::Reply { call, .. } if call.oneway => continue,
                // Most outputs are responses to `caller`, the connection whose task called into the engine. Handling
                // them separately avoids a copy.
                Output::Reply { call, reply } if caller == Some(call.conn) => {
                    effects.caller.outbound.push(Outbound::Reply(call, reply));
                    continue;
                }
                Output::Reply { call, reply } => (call.conn, Outbound::Reply(call, reply)),
                Output::SendFrame { conn, frame } => (conn, Outbound::Frame(frame)),
                Output::Close { conn } => {
                    if caller == Some(conn) {
                        effects.caller.close = true;
                    } else {
                        effects.wakers.extend(inner.mailboxes.get(&conn).and_then(|mailbox| mailbox.close()));
                    }
                    continue;
                }
                Output::Dial { link, address } => {
                    effects.dials.push(Dial { link, address, is_replication: false });
                    continue;
                }
                Output::DialReplication { link, address } => {
                    effects.dials.push(Dial { link, address, is_replication: true });
                    continue;
                }
                Output::Reopen(resync) => {
                    effects.resync = Some(resync);
                    continue;
                }
                Output::Store(request) => {
                    effects.store_requests.push(request);
                    continue;
                }
                Output::Event(event) => {
                    effects.events.push(event);
                    continue;
                }
            };
            if caller == Some(conn) {
                effects.caller.outbound.push(item);
            } else {
                // Output for a closed connection is dropped.
                effects.wakers.extend(inner.mailboxes.get(&conn).and_then(|mailbox| mailbox.push(item)));
            }
        }
        true
    }

    /// Runs a log write inline and returns its completion. Starts any other storage request in the background and
    /// returns `None`.
    fn submit_store_request(self: &Arc<Self>, request: StoreRequest) -> Option<StoreCompletion> {
        let index = match request {
            StoreRequest::Write { .. } => return Some(self.execute(request)),
            StoreRequest::Flush | StoreRequest::Truncate { .. } | StoreRequest::Repair { .. } => 0,
            StoreRequest::Index { .. } | StoreRequest::Load { miss: CacheMiss::Index { .. }, .. } => 1,
            // Replication reads with a length of 0, and acks may wait for it.
            StoreRequest::Load {
                miss: CacheMiss::Log { len: 1.., .. } | CacheMiss::Records(_) | CacheMiss::Kept(_),
                ..
            } => {
                let backlog = |index: &usize| {
                    let queue = self.io_queues[*index].lock().unwrap_or_else(PoisonError::into_inner);
                    queue.pending.len() + usize::from(queue.running)
                };
                COLD_READ_QUEUES.min_by_key(backlog).unwrap_or(COLD_READ_QUEUES.start)
            }
            // Each of these requests gets its own blocking thread, so that a consumer's read does not wait behind
            // flushes, and a flush does not wait behind a segment deletion.
            StoreRequest::Load { .. }
            | StoreRequest::Preallocate { .. }
            | StoreRequest::MeasureUsage { .. }
            | StoreRequest::Kept(_)
            | StoreRequest::DeleteSegments { .. } => {
                let engine = Arc::clone(self);
                tokio::task::spawn_blocking(move || {
                    let completion = engine.execute(request);
                    engine.report_completion(completion);
                });
                return None;
            }
            StoreRequest::UpgradeFormat
            | StoreRequest::WriteUnits { .. }
            | StoreRequest::WriteTable { table: Table::Checkpoint | Table::TimerCheck, .. }
            | StoreRequest::Timer { .. } => 2,
            StoreRequest::WriteTable { table: Table::Replica, .. } => 4,
            StoreRequest::WriteTable { .. } => 3,
        };
        self.enqueue(index, request);
        None
    }

    fn enqueue(self: &Arc<Self>, index: usize, request: StoreRequest) {
        let mut queue = self.io_queues[index].lock().unwrap_or_else(PoisonError::into_inner);
        queue.pending.push_back(request);
        if !std::mem::replace(&mut queue.running, true) {
            let engine = Arc::clone(self);
            tokio::task::spawn_blocking(move || engine.run_io_queue(index));
        }
    }

    fn run_io_queue(self: &Arc<Self>, index: usize) {
        loop {
            let request = {
                let mut queue = self.io_queues[index].lock().unwrap_or_else(PoisonError::into_inner);
                let Some(request) = queue.pending.pop_front() else {
                    queue.running = false;
                    return;
                };
                request
            };
            if matches!(request, StoreRequest::Flush) {
                self.lock().machine.handle_flush_started();
            }
            let completion = self.execute(request);
            self.report_completion(completion);
        }
    }

    fn report_completion(self: &Arc<Self>, completion: StoreCompletion) {
        self.run(None, |inner, now, effects| Self::complete(inner, now, vec![completion], effects));
    }

    fn execute(&self, request: StoreRequest) -> StoreCompletion {
        if let Some(storage) = &self.storage {
            return storage.execute(request);
        }
        request.fail_with(StoreError::Failed(
            "cannot run a storage operation: this server was started without a message store".into(),
        ))
    }

    async fn dial(self: Arc<Self>, link: LinkId, address: String, is_replication: bool) {
        let tls = self.tls.as_ref().filter(|_| !is_replication);
        // The peer admits replication connections by their source address.
        let source = if is_replication { self.lock().machine.replication_ip() } else { None };
        let security = if is_replication { self.lock().machine.dialer_security() } else { None };
        let connect = async {
            let (stream, addrs) = tls::dial_from(source, &address, tls).await?;
            let Some(security) = &security else { return Ok((stream, addrs)) };
            Box::pin(security.connect(&address, stream)).await.map(|stream| (stream, addrs))
        };
        let reason = match tokio::time::timeout(DIAL_TIMEOUT, connect).await {
            Ok(Ok((stream, addrs))) => {
                let conn = self.new_conn();
                let mailbox = Arc::default();
                self.on_dialed(link, conn, addrs, &mailbox);
                let reservation = self.budgets.admit_established();
                let connection = Connection::new(self, stream, conn, mailbox, reservation);
                return if is_replication { connection.for_replication(false) } else { connection }.run().await;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("connect timed out after {} s", DIAL_TIMEOUT.as_secs()),
        };
        self.with_machine(|machine, now| machine.handle_link_failed(now, link, &reason));
    }

    async fn run_timer(self: Arc<Self>) {
        loop {
            let armed = self.timer_deadline.load(Ordering::Acquire);
            if armed == u64::MAX {
                self.rearm.notified().await;
                continue;
            }
            let at = self.clock.tokio_instant(skylark_core::time::Instant(armed));
            tokio::select! {
                () = tokio::time::sleep_until(at) => {
                    // The deadline may have moved later during the sleep.
                    self.with_machine(|machine, now| {
                        if machine.poll_timeout().is_some_and(|due| due <= now.mono) {
                            machine.handle_timeout(now);
                        }
                    });
                    // A backlog of background work makes the next deadline due at once.
                    tokio::task::yield_now().await;
                }
                () = self.rearm.notified() => {}
            }
        }
    }

    /// Waits until the state machine requests a resync. A replica does so when it must truncate or reset its log and
    /// then restart.
    pub(crate) async fn resync_requested(&self) -> Resync {
        let mut resync = self.resync.subscribe();
        loop {
            if let Some(resync) = *resync.borrow_and_update() {
                return resync;
            }
            // This cannot fail, because `self` owns the sender.
            let _ = resync.changed().await;
        }
    }

    /// Stops the state machine gracefully and waits up to `timeout` for all data to become durable. Returns `false` on
    /// timeout.
    pub async fn stop(self: &Arc<Self>, timeout: Duration) -> bool {
        self.stopping.store(true, Ordering::Relaxed);
        self.with_machine(M::handle_stop);
        tokio::time::timeout(timeout, self.stopped.notified()).await.is_ok()
    }
}
