//! Drives one machine of the core: its links, its one timer, its turns.
//!
//! A turn: what came in goes through the connections' sessions into the machine; its outputs are drained; each
//! link sends all its bytes in one message; the timer is set; events go out. Commands from JavaScript start a
//! turn at the end of the current task, so that many of them share one; after [`Link::share`] of them their bytes are sent before it.
//!
//! Must stay true: nothing of JavaScript is called while the state is borrowed. User code that runs inside of a
//! turn may therefore give commands. Rules of RocketMQ are in the core, what a link is in [`crate::link`], what
//! events look like outside with each [`Host`]. Start at [`Driver::turn`].

use std::cell::RefCell;
use std::mem;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;

use gloo_timers::callback::Timeout;
use js_sys::Uint8Array;
use skylark_core::ids::{Call, Caller, ConnId, LinkId};
use skylark_core::machine::{Machine, Taken};
use skylark_core::output::Output;
#[cfg(feature = "member")]
use skylark_core::output::{Begin, Note};
use skylark_core::session::{Incoming, Session};
use skylark_core::sorted::Map;
use skylark_core::store::Disk;
use skylark_core::time::{Instant, Now, Unix};
use skylark_core::wire::WireError;
use skylark_core::wire::encode;
use skylark_core::wire::reply::Reply;
use wasm_bindgen::prelude::*;

#[cfg(feature = "client")]
use crate::link::SHARE;
use crate::link::{End, Link, LinkEvent};

/// How long a start and a stop wait for a machine, in steps of [`STEP_MS`].
#[cfg(feature = "server")]
const STEPS: u32 = 1000;
#[cfg(feature = "server")]
const STEP_MS: u32 = 5;
/// If a timer fires at least this many milliseconds late, JavaScript's event loop was blocked or the page was frozen.
const HELD_UP_MS: u64 = 100;
/// A late timeout is postponed by this many milliseconds, so that the event loop first delivers the answers that have arrived.
const CATCH_UP_MS: u32 = 20;
/// A WebSocket message is kept below this, bytes: servers bound what they take.
const PIECE: usize = 1 << 20;
/// An input buffer of more bytes than this is freed when it is empty.
const KEPT_INPUT: usize = 2 << 20;

/// Both ends of a link that was dialled: a tab has no addresses, and no machine here asks for them.
const DIALLED: Caller = {
    let nowhere = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);
    Caller { peer: nowhere, local: nowhere }
};

/// A machine in a page.
pub(crate) trait Local: Machine<Lease: 'static> + 'static {
    /// Executes an operation on the machine's medium, if it has one, and reports it to the machine.
    fn execute(&mut self, _now: Now, _disk: Disk) {}
    /// Replaces the machine by one whose log goes on so.
    #[cfg(feature = "member")]
    fn reopen(&mut self, _now: Now, _begin: Begin) {}
}

#[cfg(feature = "server")]
impl Local for skylark_core::namesrv::NameServer {}

/// What a driver needs from outside. Called while nothing is borrowed.
pub(crate) trait Host<E>: 'static {
    /// Opens a WebSocket or a MessagePort to an address, or says why not.
    fn dial(&self, address: &str) -> Result<JsValue, String>;
    /// Takes events, at least one.
    fn deliver(&self, events: Vec<E>);
    /// Called before the machine learns of something that a connection received. Commands that were delayed must be given now.
    #[cfg(feature = "client")]
    fn before(&self) {}
    /// Schedules a call of [`Driver::turn`] as a microtask. The driver calls this after the first command since the last turn.
    #[cfg(feature = "client")]
    fn turn_later(&self) {}
    /// Hears what the machine tells people.
    #[cfg(feature = "member")]
    fn note(&self, _note: &Note) {}
}

/// What is done with a machine.
#[cfg(feature = "server")]
pub(crate) type Act<'a, M> = &'a mut dyn FnMut(&mut M, Now);

/// A machine that runs. A clone is the same one.
pub(crate) struct Driver<M: Local, H: Host<M::Event>>(Rc<Shared<M, H>>);

struct Shared<M, H> {
    state: RefCell<State<M>>,
    host: H,
}

struct State<M> {
    machine: M,
    conns: Map<ConnId, Conn>,
    last_conn: u64,
    timer: Option<(Instant, Timeout)>,
    /// Commands since the last turn. After the first the next turn is on its way.
    #[cfg(feature = "client")]
    commands: usize,
    /// The last time that [`Driver::command`] read from the clocks.
    #[cfg(feature = "client")]
    read: Now,
}

struct Conn {
    link: Link,
    /// Dialled, and not open yet.
    dialling: Option<LinkId>,
    caller: Caller,
    session: Session,
    /// The received bytes are `input[..filled]`. The rest is kept so that it need not be allocated and zeroed for each read.
    input: Vec<u8>,
    filled: usize,
    /// Bytes of the input whose frames the session holds; untouched until the machine took them all.
    split: usize,
    /// The first of these frames that the machine has not taken.
    next: usize,
    output: Vec<u8>,
    /// The number of bytes that were last sent together. The next output gets that much room at once, because growing it would copy it.
    last_output: usize,
}

/// Creates the session of a new connection: one for requests, or one for the copying of a log.
pub(crate) type NewSession = fn(ConnId) -> Session;

/// What a turn does once nothing is borrowed.
enum Effect<E> {
    Dial(LinkId, String, NewSession),
    #[cfg(feature = "member")]
    Note(Note),
    Send(End, Vec<u8>),
    Close(Link),
    Deliver(Vec<E>),
}

impl<M: Local, H: Host<M::Event>> Clone for Driver<M, H> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

impl<M: Local, H: Host<M::Event>> Driver<M, H> {
    pub(crate) fn new(machine: M, host: H) -> Self {
        let state = State {
            machine,
            conns: Map::new(),
            last_conn: 0,
            timer: None,
            #[cfg(feature = "client")]
            commands: 0,
            #[cfg(feature = "client")]
            read: now(),
        };
        Self(Rc::new(Shared { state: RefCell::new(state), host }))
    }

    /// Gives the machine a command, and a turn soon.
    #[cfg(feature = "client")]
    pub(crate) fn command<T>(&self, command: impl FnOnce(&mut M, Now) -> T) -> T {
        let mut state = self.0.state.borrow_mut();
        // `performance.now` takes 1 us in Chromium, so it is called at most once per millisecond here.
        if Unix(js_sys::Date::now() as i64) != state.read.wall {
            state.read = now();
        }
        let now = state.read;
        let answer = command(&mut state.machine, now);
        state.commands += 1;
        let commands = state.commands;
        if commands.is_multiple_of(SHARE) {
            drop(state);
            self.drain(Some(commands));
        } else if commands == 1 {
            drop(state);
            self.0.host.turn_later();
        }
        answer
    }

    /// What the driver was given from outside.
    #[cfg(feature = "client")]
    pub(crate) fn host(&self) -> &H {
        &self.0.host
    }

    /// Someone connected to this machine.
    #[cfg(feature = "server")]
    pub(crate) fn accept(&self, port: web_sys::MessagePort, caller: Caller, session: NewSession) {
        let conn = self.0.state.borrow_mut().name_conn();
        let link = Link::accept(port, self.handler(conn));
        let mut state = self.0.state.borrow_mut();
        state.conns.insert(conn, Conn::new(session(conn), link, None, caller));
        state.machine.handle_connected(now(), conn, caller);
        drop(state);
        self.turn();
    }

    /// Gives the machine something at once: what was held is presented again, and a turn follows.
    #[cfg(feature = "server")]
    pub(crate) fn enter(&self, act: Act<'_, M>) {
        let closed: Vec<Conn> = {
            let mut state = self.0.state.borrow_mut();
            let (now, mut closing) = (now(), Vec::new());
            act(&mut state.machine, now);
            state.retry(now, &mut closing);
            closing.iter().filter_map(|id| state.conns.remove(id)).collect()
        };
        for conn in closed {
            conn.link.close();
        }
        self.turn();
    }

    /// [`Driver::enter`] for someone whom the machine owns: it keeps no machine alive.
    #[cfg(feature = "broker")]
    pub(crate) fn entrance(&self) -> impl Fn(Act<'_, M>) + use<M, H> {
        let weak = Rc::downgrade(&self.0);
        move |act| {
            if let Some(shared) = weak.upgrade() {
                Self(shared).enter(act);
            }
        }
    }

    /// Ends all connections with a host that is gone.
    #[cfg(feature = "member")]
    pub(crate) fn forget(&self, host: IpAddr) {
        let state = self.0.state.borrow();
        let with = |(id, conn): (&ConnId, &Conn)| (conn.caller.peer.ip() == host).then_some(*id);
        let conns: Vec<ConnId> = state.conns.iter().filter_map(with).collect();
        drop(state);
        for conn in conns {
            self.happened(conn, LinkEvent::Closed("the other side is gone".into()));
        }
        self.turn();
    }

    /// Looks at the machine until it is so, for 5 s at most.
    #[cfg(feature = "server")]
    pub(crate) async fn wait_until(&self, is: fn(&M) -> bool) {
        for _ in 0..STEPS {
            let mut so = false;
            self.enter(&mut |machine, _| so = is(machine));
            if so {
                return;
            }
            gloo_timers::future::TimeoutFuture::new(STEP_MS).await;
        }
    }

    /// Closes all links at once and forgets the timer. The machine stays as it is.
    pub(crate) fn shut(&self) {
        let mut state = self.0.state.borrow_mut();
        state.timer = None;
        let conns = mem::take(&mut state.conns);
        drop(state);
        for conn in conns.into_values() {
            conn.link.close();
        }
    }

    /// Drains the machine and carries out what it wants, until it wants nothing more.
    pub(crate) fn turn(&self) {
        #[cfg(feature = "client")]
        {
            self.0.state.borrow_mut().commands = 0;
        }
        self.drain(None);
        self.set_timer();
    }

    /// `commands`: the number given since the last turn, or `None` in a turn. Events are delivered only in a turn, because a command has not
    /// returned otherwise.
    fn drain(&self, commands: Option<usize>) {
        loop {
            let effects = self.0.state.borrow_mut().collect(commands);
            if effects.is_empty() {
                break;
            }
            for effect in effects {
                match effect {
                    Effect::Dial(link, address, session) => self.dial(link, &address, session),
                    #[cfg(feature = "member")]
                    Effect::Note(note) => self.0.host.note(&note),
                    Effect::Send(end, bytes) => bytes.chunks(PIECE).for_each(|piece| end.send(piece)),
                    Effect::Close(link) => link.close(),
                    Effect::Deliver(events) => self.0.host.deliver(events),
                }
            }
        }
    }

    fn dial(&self, link: LinkId, address: &str, session: NewSession) {
        let conn = self.0.state.borrow_mut().name_conn();
        let opened = self.0.host.dial(address).and_then(|raw| Ok(Link::attach(raw, self.handler(conn))?));
        let mut state = self.0.state.borrow_mut();
        match opened {
            Ok(opened) => {
                #[cfg(feature = "member")]
                let caller = address.parse().map_or(DIALLED, |peer| Caller { peer, ..DIALLED });
                #[cfg(not(feature = "member"))]
                let caller = DIALLED;
                state.conns.insert(conn, Conn::new(session(conn), opened, Some(link), caller));
            }
            Err(why) => state.machine.handle_link_failed(now(), link, &why),
        }
    }

    fn handler(&self, conn: ConnId) -> impl Fn(LinkEvent) + Clone + 'static {
        let weak = Rc::downgrade(&self.0);
        move |event| {
            if let Some(shared) = weak.upgrade() {
                let driver = Self(shared);
                driver.happened(conn, event);
                driver.turn();
            }
        }
    }

    fn happened(&self, conn: ConnId, event: LinkEvent) {
        #[cfg(feature = "client")]
        self.0.host.before();
        let gone = {
            let mut state = self.0.state.borrow_mut();
            match event {
                LinkEvent::Open => state.opened(conn),
                LinkEvent::Bytes(bytes) => state.came(conn, &bytes),
                LinkEvent::Closed(why) => state.gone(conn, &why),
            }
        };
        if let Some(link) = gone {
            link.close();
        }
    }

    fn set_timer(&self) {
        let mut state = self.0.state.borrow_mut();
        let Some(at) = state.machine.poll_timeout() else {
            state.timer = None;
            return;
        };
        // One that fires early only asks again.
        if state.timer.as_ref().is_some_and(|(set, _)| *set <= at) {
            return;
        }
        let delay = at.0.saturating_sub(now().mono.0).div_ceil(1000).min(0x7FFF_FFFF) as u32;
        state.timer = Some((at, self.timer(at, delay, false)));
    }

    /// Starts the timer for the machine's deadline `at`. If the timer fires late, the timeout is postponed once; `waited` says that it was.
    fn timer(&self, at: Instant, delay: u32, waited: bool) -> Timeout {
        let weak = Rc::downgrade(&self.0);
        Timeout::new(delay, move || {
            let Some(shared) = weak.upgrade() else { return };
            let driver = Self(shared);
            {
                let mut state = driver.0.state.borrow_mut();
                let now = now();
                if !waited && now.mono >= at.plus_ms(HELD_UP_MS) {
                    state.timer = Some((at, driver.timer(at, CATCH_UP_MS, true)));
                    return;
                }
                state.timer = None;
                state.machine.handle_timeout(now);
            }
            driver.turn();
        })
    }
}

impl<M: Local> State<M> {
    fn name_conn(&mut self) -> ConnId {
        self.last_conn += 1;
        ConnId(self.last_conn)
    }

    fn opened(&mut self, id: ConnId) -> Option<Link> {
        let conn = self.conns.get_mut(&id)?;
        if let Some(link) = conn.dialling.take() {
            self.machine.handle_linked(now(), link, id, conn.caller);
        }
        None
    }

    fn came(&mut self, id: ConnId, bytes: &Uint8Array) -> Option<Link> {
        let conn = self.conns.get_mut(&id)?;
        conn.append(bytes);
        if conn.feed(id, &mut self.machine, now()).is_ok() {
            return None;
        }
        self.gone(id, "what came is not RocketMQ's protocol")
    }

    /// Forgets a connection that ended, or must end since it makes no sense. Answers its link, to be closed.
    fn gone(&mut self, id: ConnId, why: &str) -> Option<Link> {
        let conn = self.conns.remove(&id)?;
        match conn.dialling {
            Some(link) => {
                let why = if why.is_empty() { "nobody answers" } else { why.trim_end_matches('.') };
                self.machine.handle_link_failed(now(), link, why);
            }
            None => self.machine.handle_closed(now(), id),
        }
        Some(conn.link)
    }

    /// Drains the machine into effects, sends last of all but events.
    fn collect(&mut self, commands: Option<usize>) -> Vec<Effect<M::Event>> {
        let mut effects = Vec::new();
        let mut closing = Vec::new();
        while let Some(output) = self.machine.poll_output() {
            match output {
                Output::Reply { call, reply } => {
                    if let Some(conn) = self.conns.get_mut(&call.conn) {
                        conn.reply(&call, &reply);
                    }
                }
                Output::Ask { conn, frame } => {
                    if let Some(conn) = self.conns.get_mut(&conn) {
                        if conn.output.is_empty() {
                            conn.output.reserve(conn.last_output.min(PIECE));
                        }
                        conn.output.extend_from_slice(&frame);
                    }
                }
                Output::Dial { link, address } => effects.push(Effect::Dial(link, address, Session::new)),
                #[cfg(feature = "member")]
                Output::Follow { link, address } => {
                    effects.push(Effect::Dial(link, address, |conn| Session::copying(conn, false)));
                }
                #[cfg(feature = "member")]
                Output::Reopen(begin) => {
                    // The next machine does not know what this one dialled.
                    effects.retain(|effect| !matches!(effect, Effect::Dial(..)));
                    closing.extend(self.conns.keys().copied());
                    self.machine.reopen(now(), begin);
                }
                #[cfg(feature = "member")]
                Output::Note(note) => effects.push(Effect::Note(note)),
                Output::Close { conn } => closing.push(conn),
                Output::Disk(disk) => {
                    let now = now();
                    self.machine.execute(now, disk);
                    self.retry(now, &mut closing);
                }
                // A broker that is alone in its tab is no slave.
                #[cfg(not(feature = "member"))]
                Output::Note(_) | Output::Follow { .. } | Output::Reopen(_) => {}
            }
        }
        // Before a connection is closed, all data that was written to it is sent.
        let is_end = commands.is_none() || !closing.is_empty();
        let is_due = |conn: &&mut Conn| is_end || commands.is_some_and(|count| count.is_multiple_of(conn.link.share()));
        for conn in self.conns.values_mut().filter(|conn| !conn.output.is_empty()).filter(is_due) {
            conn.last_output = conn.output.len();
            effects.push(Effect::Send(conn.link.end(), mem::take(&mut conn.output)));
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

    /// Presents once more what the machine would not take before.
    fn retry(&mut self, now: Now, closing: &mut Vec<ConnId>) {
        for (id, conn) in &mut self.conns {
            if conn.is_stalled() && conn.feed(*id, &mut self.machine, now).is_err() {
                closing.push(*id);
            }
        }
    }
}

impl Conn {
    fn new(session: Session, link: Link, dialling: Option<LinkId>, caller: Caller) -> Self {
        let (input, output) = (Vec::new(), Vec::new());
        Self { link, dialling, caller, session, input, filled: 0, split: 0, next: 0, output, last_output: 0 }
    }

    fn append(&mut self, bytes: &Uint8Array) {
        let end = self.filled + bytes.length() as usize;
        if end > self.input.len() {
            // `resize` would write the zeros one byte at a time in a module that is compiled for size.
            let mut larger = vec![0; end.max(2 * self.filled)];
            larger[..self.filled].copy_from_slice(&self.input[..self.filled]);
            self.input = larger;
        }
        bytes.copy_to(&mut self.input[self.filled..end]);
        self.filled = end;
    }

    /// Hands the machine every whole frame of the input, until there is none or the machine has no room.
    fn feed<M: Local>(&mut self, id: ConnId, machine: &mut M, now: Now) -> Result<(), WireError> {
        loop {
            while let Some(incoming) = M::incoming(&self.session, self.next, &self.input) {
                match incoming {
                    Incoming::Request(call, request) => {
                        if machine.handle_request(now, call, request) == Taken::Later {
                            return Ok(());
                        }
                    }
                    Incoming::Refused(call, refusal) => {
                        encode::reply(&call, &Reply::<M::Lease>::Refused(refusal), &mut self.output);
                    }
                    Incoming::Answer(ask, answer) => machine.handle_answer(now, id, ask, &answer),
                    Incoming::Copy(copy) => {
                        if cfg!(feature = "member") && machine.handle_copy(now, id, copy) == Taken::Later {
                            return Ok(());
                        }
                    }
                }
                self.next += 1;
            }
            self.next = 0;
            if self.split > 0 {
                self.input.copy_within(self.split..self.filled, 0);
                self.filled -= mem::take(&mut self.split);
            }
            if self.filled == 0 && self.input.len() > KEPT_INPUT {
                self.input = Vec::new();
            }
            self.split = self.session.split(&mut self.input[..self.filled])?;
            if self.split == 0 {
                return Ok(());
            }
        }
    }

    /// The machine had no room for a request of this connection.
    fn is_stalled(&self) -> bool {
        self.next < self.session.len()
    }

    fn reply<L: AsRef<[u8]>>(&mut self, call: &Call, reply: &Reply<L>) {
        if call.oneway {
            return;
        }
        encode::reply(call, reply, &mut self.output);
        for lease in encode::leases(reply) {
            self.output.extend_from_slice(lease.as_ref());
        }
    }
}

/// The machine's clocks.
pub(crate) fn now() -> Now {
    #[wasm_bindgen]
    extern "C" {
        #[wasm_bindgen(js_namespace = performance, js_name = now)]
        fn since_start() -> f64;
    }
    Now { mono: Instant((since_start() * 1000.0) as u64), wall: Unix(js_sys::Date::now() as i64) }
}
