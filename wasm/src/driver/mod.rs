//! Drives one core state machine: its connections, its timer and its output loop.
//!
//! Received bytes pass through each connection's session into the state machine. An *iteration*
//! ([`DriverHandle::run_iteration`]) then drains the outputs, sends each connection's bytes in one message, delivers the
//! events, and sets the timer. A *command* is a client API call from JavaScript, such as a send. It schedules an
//! iteration as a microtask, so consecutive commands share one iteration. During a long sequence of commands, buffered
//! requests are also sent after every [`Link::send_batch_size`] commands.
//!
//! Invariant: JavaScript is never called while the driver's state is borrowed, so user code that runs during an
//! iteration may issue commands.
//!
//! These optimizations were measured, and each changes throughput by less than 3%: a different allocator, one shared
//! request buffer, fewer clock reads from JavaScript, and smaller pulls.

#[cfg(feature = "embedded")]
mod sessions;

use std::cell::RefCell;
use std::mem;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;

use gloo_timers::callback::Timeout;
use js_sys::Uint8Array;
use skylark_core::backend::StoreRequest;
use skylark_core::ids::{ConnAddrs, ConnId, LinkId};
use skylark_core::machine::Machine;
use skylark_core::ordered::OrdMap;
use skylark_core::output::Output;
#[cfg(feature = "member")]
use skylark_core::output::Resync;
#[cfg(feature = "broker")]
use skylark_core::output::ServerEvent;
use skylark_core::session::Session;
use skylark_core::time::{Instant, Now, Unix};
use wasm_bindgen::prelude::*;

use crate::conn::Conn;
#[cfg(feature = "broker")]
use crate::guard::{FREE_INPUT_BYTES, Guard, Verification};
#[cfg(feature = "client")]
use crate::link::MIN_SEND_BATCH;
use crate::link::{Link, LinkEvent, Transport};

/// Maximum number of polls in `Driver::wait_until`, [`POLL_INTERVAL_MS`] apart.
#[cfg(feature = "broker")]
const MAX_POLLS: u32 = 1000;
#[cfg(feature = "broker")]
const POLL_INTERVAL_MS: u32 = 5;
/// If a timer fires at least this many milliseconds late, JavaScript's event loop was blocked or the page was frozen.
const LATE_TIMER_MS: u64 = 100;
/// Extra delay before the driver handles a timer that fired late, in ms. During the delay, the JavaScript event loop
/// delivers responses that have already arrived, so that their requests do not time out.
const CATCH_UP_MS: u32 = 20;
/// Maximum size of an outgoing WebSocket message in bytes, because servers limit the size that they accept.
const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// The timer for the state machine's next deadline. Dropping it cancels it.
struct Timer {
    at: Instant,
    /// Whether this timer replaces one that fired late.
    is_postponed: bool,
    _timeout: Timeout,
}

/// Placeholder addresses for a dialed connection. Browsers do not expose socket addresses.
const UNKNOWN_ADDRS: ConnAddrs = {
    let unspecified = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);
    ConnAddrs { peer: unspecified, local: unspecified }
};

/// A state machine that can run in the wasm driver.
pub(crate) trait WasmMachine: Machine<LogSlice: 'static> + 'static {
    /// Executes a storage request on the state machine's store, if it has one, and reports the completion to it.
    fn execute(&mut self, _now: Now, _request: StoreRequest) {}
}

#[cfg(feature = "broker")]
impl WasmMachine for skylark_namesrv::NameServer {}

/// The driver's interface to its environment. These methods may call back into the driver, because it never calls them
/// while its `RefCell` state is borrowed.
pub(crate) trait Host<E>: 'static {
    /// Opens a WebSocket or MessagePort to `address`.
    fn dial(&self, address: &str) -> Result<JsValue, String>;
    /// Delivers a non-empty list of events.
    fn deliver(&self, events: Vec<E>);
    /// Makes the JavaScript side submit the client commands that it has buffered. The driver calls this before it
    /// passes a connection event to the state machine.
    #[cfg(feature = "client")]
    fn flush_commands(&self) {}
    /// Schedules [`DriverHandle::run_iteration`] as a JavaScript microtask. The driver calls this on the first client API
    /// call after each `run_iteration`.
    #[cfg(feature = "client")]
    fn schedule_iteration(&self) {}
    /// Handles a server event, such as a leader change.
    #[cfg(feature = "broker")]
    fn on_server_event(&self, _event: &ServerEvent) {}

    /// Restarts a replica on a log that is truncated or reset as `resync` specifies.
    #[cfg(feature = "member")]
    fn reopen(&self, _resync: Resync) {}

    /// Called when the timer fires. Returns `true` if the host will call [`DriverHandle::fire_timer`] from another task.
    fn defer_timer(&self) -> bool {
        false
    }
}

/// A callback with mutable access to a state machine.
#[cfg(any(feature = "bridge", feature = "broker"))]
pub(crate) type MachineFn<'a, M> = &'a mut dyn FnMut(&mut M, Now);

/// A handle to a running state machine. Clones share the same state.
pub(crate) struct DriverHandle<M: WasmMachine, H: Host<M::Event> + ?Sized>(Rc<Shared<M, H>>);

/// The driver of a broker or a NameServer. Its host is a trait object, so that all kinds of cluster share its code.
#[cfg(feature = "broker")]
pub(crate) type ServerDriver<M> = DriverHandle<M, dyn Host<skylark_core::machine::Never>>;

struct Shared<M: WasmMachine, H: ?Sized> {
    state: RefCell<State<M>>,
    host: H,
}

struct State<M: WasmMachine> {
    machine: M,
    #[cfg(feature = "embedded")]
    sessions: sessions::Sessions<M::LogSlice>,
    conns: OrdMap<ConnId, Conn>,
    last_conn: u64,
    timer: Option<Timer>,
    /// Number of client API calls from JavaScript since `Driver::run_iteration` last ran. If it is nonzero, another
    /// call to `run_iteration` is already scheduled.
    #[cfg(feature = "client")]
    commands: usize,
    /// The current time as last read by [`DriverHandle::command`].
    #[cfg(feature = "client")]
    cached_now: Now,
}

/// Creates the session for a new connection, for either requests or replication.
pub(crate) type NewSession = fn(ConnId) -> Session;

/// An action that may call JavaScript. The driver runs it only after releasing the `RefCell` borrow of its state.
enum Effect<E> {
    Dial(LinkId, String, NewSession),
    #[cfg(feature = "broker")]
    ServerEvent(ServerEvent),
    #[cfg(feature = "broker")]
    Verify(ConnId, Verification),
    #[cfg(feature = "member")]
    Reopen(Resync),
    Send(Transport, Vec<u8>),
    Close(Link),
    Deliver(Vec<E>),
}

impl<M: WasmMachine, H: Host<M::Event> + ?Sized> Clone for DriverHandle<M, H> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

impl<M: WasmMachine, H: Host<M::Event>> DriverHandle<M, H> {
    pub(crate) fn new(machine: M, host: H) -> Self {
        let state = State {
            machine,
            conns: OrdMap::new(),
            #[cfg(feature = "embedded")]
            sessions: sessions::Sessions::new(),
            last_conn: 0,
            timer: None,
            #[cfg(feature = "client")]
            commands: 0,
            #[cfg(feature = "client")]
            cached_now: now(),
        };
        Self(Rc::new(Shared { state: RefCell::new(state), host }))
    }

    /// Hides the type of the host.
    #[cfg(feature = "broker")]
    pub(crate) fn erased(self) -> DriverHandle<M, dyn Host<M::Event>> {
        DriverHandle(self.0)
    }
}

impl<M: WasmMachine, H: Host<M::Event> + ?Sized> DriverHandle<M, H> {
    /// Runs `command`, a client API call, on the state machine. Schedules `run_iteration` to perform the resulting I/O.
    #[cfg(feature = "client")]
    pub(crate) fn command<T>(&self, command: impl FnOnce(&mut M, Now) -> T) -> T {
        let (mut state, now) = self.begin_command();
        let result = command(&mut state.machine, now);
        self.end_command(state);
        result
    }

    /// This and `end_command` are separate from `command`, of which the module has one copy for each caller.
    #[cfg(feature = "client")]
    #[inline(never)]
    fn begin_command(&self) -> (std::cell::RefMut<'_, State<M>>, Now) {
        let mut state = self.0.state.borrow_mut();
        // `performance.now` takes 1 us in Chromium, so reuse the cached time until `Date.now` has advanced.
        if Unix(js_sys::Date::now() as i64) != state.cached_now.wall {
            state.cached_now = now();
        }
        let now = state.cached_now;
        (state, now)
    }

    #[cfg(feature = "client")]
    #[inline(never)]
    fn end_command(&self, mut state: std::cell::RefMut<'_, State<M>>) {
        state.commands += 1;
        let commands = state.commands;
        if commands.is_multiple_of(MIN_SEND_BATCH) {
            drop(state);
            self.drain(Some(commands));
        } else if commands == 1 {
            drop(state);
            self.0.host.schedule_iteration();
        }
    }

    /// Returns the host that the driver was created with.
    #[cfg(feature = "client")]
    pub(crate) fn host(&self) -> &H {
        &self.0.host
    }

    /// Accepts an incoming connection on `port`, and returns its id.
    #[cfg(feature = "broker")]
    pub(crate) fn accept(&self, port: web_sys::MessagePort, addrs: ConnAddrs, session: NewSession) -> ConnId {
        let conn = self.0.state.borrow_mut().next_conn_id();
        let link = Link::accept(port, self.handler(conn));
        let mut state = self.0.state.borrow_mut();
        state.conns.insert(conn, Conn::new(session(conn), link, None, addrs));
        state.machine.handle_connected(now(), conn, addrs);
        drop(state);
        self.run_iteration();
        conn
    }

    /// Accepts an incoming connection whose peer is not trusted.
    #[cfg(feature = "broker")]
    pub(crate) fn accept_guarded(&self, port: web_sys::MessagePort, addrs: ConnAddrs, guard: Guard) {
        // The port delivers no message before this function returns.
        let id = self.accept(port, addrs, Session::new);
        if let Some(conn) = self.0.state.borrow_mut().conns.get_mut(&id) {
            conn.guard = Some(Box::new(guard));
        }
    }

    /// Verifies a token in the background, and then resumes its connection.
    #[cfg(feature = "broker")]
    fn verify(&self, id: ConnId, verification: Verification) {
        let weak = Rc::downgrade(&self.0);
        wasm_bindgen_futures::spawn_local(async move {
            let result = verification.run().await;
            let Some(driver) = weak.upgrade().map(Self) else { return };
            let is_open = driver.0.state.borrow_mut().conns.get_mut(&id).map(|conn| conn.finish_verification(result));
            if is_open.is_some() {
                driver.with_machine(&mut |_, _| {});
            }
        });
    }

    /// Runs `action` on the state machine and retries the requests that returned `WouldBlock`. Then processes the state
    /// machine's outputs.
    #[cfg(any(feature = "bridge", feature = "broker"))]
    pub(crate) fn with_machine(&self, action: MachineFn<'_, M>) {
        let closed: Vec<Conn> = {
            let mut state = self.0.state.borrow_mut();
            let now = now();
            let mut closing = Vec::new();
            action(&mut state.machine, now);
            state.retry_blocked(now, &mut closing);
            closing.iter().filter_map(|id| state.conns.remove(id)).collect()
        };
        for conn in closed {
            conn.link.close();
        }
        self.run_iteration();
    }

    /// Returns a function that calls [`DriverHandle::with_machine`] through a weak reference, so that the state machine's
    /// store can hold the function without creating a reference cycle.
    #[cfg(feature = "broker")]
    pub(crate) fn weak_handle(&self) -> impl Fn(MachineFn<'_, M>) + use<M, H> {
        let weak = Rc::downgrade(&self.0);
        move |action| {
            if let Some(shared) = weak.upgrade() {
                Self(shared).with_machine(action);
            }
        }
    }

    /// Closes all connections to `host`, which has terminated.
    #[cfg(feature = "member")]
    pub(crate) fn disconnect_host(&self, host: IpAddr) {
        let state = self.0.state.borrow();
        let id_if_peer = |(id, conn): (&ConnId, &Conn)| (conn.addrs.peer.ip() == host).then_some(*id);
        let conns: Vec<ConnId> = state.conns.iter().filter_map(id_if_peer).collect();
        drop(state);
        for conn in conns {
            self.on_link_event(conn, LinkEvent::Closed("the peer has terminated".into()));
        }
        self.run_iteration();
    }

    /// Polls the state machine until `condition` is true, for at most 5 s.
    #[cfg(feature = "broker")]
    pub(crate) async fn wait_until(&self, condition: fn(&M) -> bool) {
        for _ in 0..MAX_POLLS {
            let mut satisfied = false;
            self.with_machine(&mut |machine, _| satisfied = condition(machine));
            if satisfied {
                return;
            }
            gloo_timers::future::TimeoutFuture::new(POLL_INTERVAL_MS).await;
        }
    }

    /// Closes all connections immediately and cancels the timer. Does not notify the state machine.
    pub(crate) fn close_all(&self) {
        let mut state = self.0.state.borrow_mut();
        state.timer = None;
        #[cfg(feature = "embedded")]
        state.sessions.shut_down();
        let conns = mem::take(&mut state.conns);
        drop(state);
        for conn in conns.into_values() {
            conn.link.close();
        }
    }

    /// Drains the state machine's outputs and runs their effects until none remain, then sets the timer.
    pub(crate) fn run_iteration(&self) {
        #[cfg(feature = "client")]
        {
            self.0.state.borrow_mut().commands = 0;
        }
        self.drain(None);
        self.set_timer();
    }

    /// Performs the I/O that the state machine has requested, such as sending data and connecting, until none remains.
    ///
    /// `run_iteration` passes `None` for `commands`. A client API call passes the number of API calls since the last
    /// `run_iteration`. JavaScript receives events only if `commands` is `None`, so that it never gets a call's result
    /// before the call has returned.
    fn drain(&self, commands: Option<usize>) {
        loop {
            let effects = self.0.state.borrow_mut().collect_effects(commands);
            if effects.is_empty() {
                break;
            }
            for effect in effects {
                match effect {
                    Effect::Dial(link, address, session) => self.dial(link, &address, session),
                    #[cfg(feature = "broker")]
                    Effect::ServerEvent(event) => self.0.host.on_server_event(&event),
                    #[cfg(feature = "broker")]
                    Effect::Verify(conn, verification) => self.verify(conn, verification),
                    #[cfg(feature = "member")]
                    Effect::Reopen(resync) => self.0.host.reopen(resync),
                    Effect::Send(transport, bytes) => {
                        bytes.chunks(MAX_MESSAGE_BYTES).for_each(|chunk| transport.send(chunk));
                    }
                    Effect::Close(link) => link.close(),
                    Effect::Deliver(events) => self.0.host.deliver(events),
                }
            }
        }
    }

    fn dial(&self, link: LinkId, address: &str, session: NewSession) {
        let conn = self.0.state.borrow_mut().next_conn_id();
        let opened = self.0.host.dial(address).and_then(|raw| Ok(Link::attach(raw, self.handler(conn))?));
        let mut state = self.0.state.borrow_mut();
        match opened {
            Ok(opened) => {
                #[cfg(feature = "member")]
                let addrs = address.parse().map_or(UNKNOWN_ADDRS, |peer| ConnAddrs { peer, ..UNKNOWN_ADDRS });
                #[cfg(not(feature = "member"))]
                let addrs = UNKNOWN_ADDRS;
                state.conns.insert(conn, Conn::new(session(conn), opened, Some(link), addrs));
            }
            Err(reason) => state.machine.handle_link_failed(now(), link, &reason),
        }
    }

    fn handler(&self, conn: ConnId) -> impl Fn(LinkEvent) + Clone + 'static {
        let weak = Rc::downgrade(&self.0);
        move |event| {
            if let Some(shared) = weak.upgrade() {
                let driver = Self(shared);
                driver.on_link_event(conn, event);
                driver.run_iteration();
            }
        }
    }

    fn on_link_event(&self, conn: ConnId, event: LinkEvent) {
        #[cfg(feature = "client")]
        self.0.host.flush_commands();
        let closed = {
            let mut state = self.0.state.borrow_mut();
            match event {
                LinkEvent::Open => state.on_open(conn),
                LinkEvent::Bytes(bytes) => state.on_bytes(conn, &bytes),
                LinkEvent::Closed(reason) => state.on_closed(conn, &reason),
            }
        };
        if let Some(link) = closed {
            link.close();
        }
    }

    fn set_timer(&self) {
        let mut state = self.0.state.borrow_mut();
        let Some(at) = state.machine.poll_timeout() else {
            state.timer = None;
            return;
        };
        // If the current timer fires no later than `at`, keep it. The driver sets the next timer when it fires.
        if state.timer.as_ref().is_some_and(|timer| timer.at <= at) {
            return;
        }
        let delay = at.0.saturating_sub(now().mono.0).div_ceil(1000).min(0x7FFF_FFFF) as u32;
        state.timer = Some(self.timer(at, delay, false));
    }

    /// Starts a timer for the deadline `at`, which is `delay` ms away.
    fn timer(&self, at: Instant, delay: u32, is_postponed: bool) -> Timer {
        let weak = Rc::downgrade(&self.0);
        let timeout = Timeout::new(delay, move || {
            if let Some(shared) = weak.upgrade().filter(|shared| !shared.host.defer_timer()) {
                Self(shared).fire_timer();
            }
        });
        Timer { at, is_postponed, _timeout: timeout }
    }

    /// Handles the timer's expiry.
    ///
    /// If the timer fires late, responses may still be queued in the JavaScript event loop. The driver then starts a
    /// second, short timer, so that it handles those responses before it times out their requests.
    pub(crate) fn fire_timer(&self) {
        let mut state = self.0.state.borrow_mut();
        let Some(Timer { at, is_postponed, .. }) = state.timer.take() else { return };
        let now = now();
        if !is_postponed && now.mono >= at.plus_ms(LATE_TIMER_MS) {
            state.timer = Some(self.timer(at, CATCH_UP_MS, true));
            return;
        }
        state.on_timeout(now);
        drop(state);
        self.run_iteration();
    }
}

impl<M: WasmMachine> State<M> {
    fn next_conn_id(&mut self) -> ConnId {
        self.last_conn += 1;
        ConnId(self.last_conn)
    }

    fn on_timeout(&mut self, now: Now) {
        for (id, conn) in &mut self.conns {
            if cfg!(any(feature = "bridge", feature = "client")) && conn.link.poll_drained() {
                self.machine.handle_transfer(now, *id);
            }
        }
        self.machine.handle_timeout(now);
    }

    fn on_open(&mut self, id: ConnId) -> Option<Link> {
        let conn = self.conns.get_mut(&id)?;
        if let Some(link) = conn.dialing.take() {
            self.machine.handle_linked(now(), link, id, conn.addrs);
        }
        None
    }

    fn on_bytes(&mut self, id: ConnId, bytes: &Uint8Array) -> Option<Link> {
        self.conns.get_mut(&id)?.append(bytes);
        #[cfg(feature = "broker")]
        if let Some((guard, buffered)) = self.conns.get(&id)?.guarded_input()
            && buffered > FREE_INPUT_BYTES
            && guard.exceeds_input_limit(self.conns.values().filter_map(Conn::guarded_input))
        {
            return self.on_closed(id, "");
        }
        let conn = self.conns.get_mut(&id)?;
        let now = now();
        if conn.submit_frames(id, &mut self.machine, now).is_ok() {
            // A server sends empty messages while it receives a slow upload.
            if conn.filled > 0 || bytes.length() == 0 {
                self.machine.handle_transfer(now, id);
            }
            return None;
        }
        self.on_closed(id, "the peer sent data that is not a valid RocketMQ frame")
    }

    /// Removes a closed or failed connection and notifies the state machine. Returns the link, which the caller must
    /// close.
    fn on_closed(&mut self, id: ConnId, reason: &str) -> Option<Link> {
        let conn = self.conns.remove(&id)?;
        match conn.dialing {
            Some(link) => {
                let reason = if reason.is_empty() { "no response" } else { reason.trim_end_matches('.') };
                self.machine.handle_link_failed(now(), link, reason);
            }
            None => self.machine.handle_closed(now(), id),
        }
        Some(conn.link)
    }

    /// Drains the state machine's outputs and returns the actions that the caller must perform, in order. The list ends
    /// with socket writes and connection closes, followed by event delivery.
    fn collect_effects(&mut self, commands: Option<usize>) -> Vec<Effect<M::Event>> {
        let mut effects = Vec::new();
        let mut closing = Vec::new();
        // Responses share the log's bytes until they are encoded. Send them in batches, so that a large message with
        // many consumers is not in memory once for each of them.
        let mut encoded = 0;
        while (!cfg!(feature = "broker") || encoded < MAX_MESSAGE_BYTES)
            && let Some(output) = self.machine.poll_output()
        {
            match output {
                Output::Reply { call, reply } => {
                    if let Some(conn) = self.conns.get_mut(&call.conn) {
                        let before = conn.output.len();
                        conn.reply(&call, &reply);
                        encoded += conn.output.len() - before;
                    }
                    #[cfg(feature = "embedded")]
                    if let Some(session) = self.sessions.open.get(&call.conn) {
                        _ = session.unbounded_send((call.opaque, reply));
                    }
                }
                Output::SendFrame { conn, frame } => {
                    if let Some(conn) = self.conns.get_mut(&conn) {
                        if conn.output.is_empty() {
                            conn.output.reserve(conn.last_output.min(MAX_MESSAGE_BYTES));
                        }
                        conn.output.extend_from_slice(&frame);
                    }
                }
                Output::Dial { link, address } => effects.push(Effect::Dial(link, address, Session::new)),
                #[cfg(feature = "member")]
                Output::DialReplication { link, address } => {
                    effects.push(Effect::Dial(link, address, |conn| Session::for_replication(conn, false)));
                }
                #[cfg(feature = "member")]
                Output::Reopen(resync) => effects.push(Effect::Reopen(resync)),
                #[cfg(feature = "broker")]
                Output::Event(event) => effects.push(Effect::ServerEvent(event)),
                #[cfg(not(feature = "broker"))]
                Output::Event(_) => {}
                #[cfg(feature = "embedded")]
                Output::Close { conn } if self.sessions.open.remove(&conn).is_some() => {}
                Output::Close { conn } => closing.push(conn),
                Output::Store(request) => {
                    let now = now();
                    self.machine.execute(now, request);
                    self.retry_blocked(now, &mut closing);
                }
                // Only a cluster node (the `member` feature) replicates, so other builds ignore these requests.
                #[cfg(not(feature = "member"))]
                Output::DialReplication { .. } | Output::Reopen(_) => {}
            }
        }
        #[cfg(feature = "broker")]
        for (id, conn) in &mut self.conns {
            effects.extend(conn.start_verification().map(|verification| Effect::Verify(*id, verification)));
        }
        // Send all buffered output if a connection is about to close, so that none of its data is lost.
        let send_all = commands.is_none() || !closing.is_empty();
        let is_due = |conn: &&mut Conn| {
            send_all || commands.is_some_and(|count| count.is_multiple_of(conn.link.send_batch_size()))
        };
        for conn in self.conns.values_mut().filter(|conn| !conn.output.is_empty()).filter(is_due) {
            conn.last_output = conn.output.len();
            effects.push(Effect::Send(conn.link.transport(), mem::take(&mut conn.output)));
        }
        for conn in closing.iter().filter_map(|id| self.conns.remove(id)) {
            effects.push(Effect::Close(conn.link));
        }
        if commands.is_none() {
            let events: Vec<_> = core::iter::from_fn(|| self.machine.poll_event()).collect();
            effects.extend((!events.is_empty()).then_some(Effect::Deliver(events)));
        }
        effects
    }

    /// Resubmits the requests that were rejected with `WouldBlock`.
    fn retry_blocked(&mut self, now: Now, closing: &mut Vec<ConnId>) {
        #[cfg(feature = "embedded")]
        self.sessions.blocked.clear();
        for (id, conn) in &mut self.conns {
            if conn.is_blocked() && conn.submit_frames(*id, &mut self.machine, now).is_err() {
                self.machine.handle_closed(now, *id);
                closing.push(*id);
            }
        }
    }
}

/// Reads the monotonic clock and the wall clock.
pub(crate) fn now() -> Now {
    #[wasm_bindgen]
    extern "C" {
        #[wasm_bindgen(js_namespace = performance, js_name = now)]
        fn since_start() -> f64;
    }
    Now { mono: Instant((since_start() * 1000.0) as u64), wall: Unix(js_sys::Date::now() as i64) }
}
