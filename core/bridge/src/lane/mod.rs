//! A lane copies one source queue, in order, to one destination queue.
//!
//! A lane waits for its routes, chooses its destination (`place` and `follow`), finds its position (`resume` or `by_key`,
//! then `floor` and `relocate`), and then copies (`read`, `write` and `dead_letter`). Any failure and any lost
//! connection sends it back to the start, but a quota only slows it down (`throttle`). In every phase, `progress`
//! commits its offset and measures its lag.
//!
//! Invariant: a lane copies only over the two connections on which it found its position.

mod by_key;
mod choice;
mod connection;
mod count_limit;
mod dead_letter;
mod floor;
mod follow;
mod place;
mod progress;
mod read;
mod relocate;
mod resume;
pub mod summary;
mod throttle;
mod write;

use alloc::sync::Arc;

pub use choice::Choice;
pub use read::pull_request;
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Unix};
use skylark_core::wire::body::bridge::{BridgeState, BridgedTopic};
use skylark_core::wire::reply::WITHHELD;
use skylark_core::wire::request::Request;
use skylark_core::wire::response::Response;

use crate::backoff::Backoff;
use crate::cluster::{Fault, Owner, Ticket, quota_delay_ms, server_of};
use crate::config::Side;
use crate::context::Context;
use crate::event::SourceQueue;
use crate::position::mix;
use crate::routes::{ALL_BROKERS, TEMPLATE_TOPIC};
use crate::topic::Names;
use crate::window::Usage;

/// The time for which the status shows a conflict after another bridge has taken the lane, in ms.
const CONFLICT_MS: u64 = 120_000;
/// The number of consecutive refusals by a busy broker that the status does not show. They take about 5 s.
const BUSY_ATTEMPTS: u32 = 5;

#[derive(Debug)]
pub struct Lane {
    index: usize,
    names: Arc<Names>,
    pub queue: SourceQueue,
    /// The indexes of the other lanes that read the same queue, in ascending order.
    pub siblings: Vec<usize>,
    phase: Phase,
    /// The request that the phase waits for.
    awaited: Option<Ticket>,
    /// The time at which to repeat that request, if a broker has refused it for a quota.
    repeat_at: Option<Instant>,
    /// Whether the last attempt failed only because a broker was busy.
    is_throttled: bool,
    /// The addresses of the source's and the destination's master during the current attempt.
    source: Option<Arc<str>>,
    destination: Option<Arc<str>>,
    connection: connection::Connection,
    placement: place::Placement,
    /// The ID of the local store, if the local broker has one.
    store: Option<u64>,
    /// Whether the destination supports conditional appends, or `None` until it has been asked.
    has_lanes: Option<bool>,
    /// Whether this run of the bridge has opened the lane before.
    has_opened: bool,
    reader: read::Reader,
    writer: write::Writer,
    dead_letters: dead_letter::DeadLetters,
    progress: progress::Progress,
    counts: Counts,
    backoff: Backoff,
    fault: Option<Fault>,
    /// The error that reports another bridge with the same name, and the time at which it expires.
    conflict: Option<(Arc<str>, Instant)>,
}

#[derive(Debug)]
enum Phase {
    /// Waits until this time, and then for the routes.
    Waiting(Instant),
    Placing(place::PlacementStep),
    /// Waits for the destination's state of the lane.
    Opening,
    Searching(resume::Search),
    SearchingByKey(by_key::KeySearch),
    Flooring(floor::FloorStep),
    /// Waits until the mapping has loaded its received messages.
    Loading(floor::Resume),
    Relocating(relocate::RelocationSearch),
    /// The source ends before the lane's last entry. Waits for the next message, to learn whether it is a new one.
    Watching,
    Copying,
    /// The source queue no longer exists.
    Retired,
}

/// Numbers of messages since the bridge started.
#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    copied: u64,
    skipped: u64,
    dead_lettered: u64,
    lost: u64,
}

impl Lane {
    /// Creates the lane that follows `lanes`.
    pub fn new(lanes: &[Self], names: Arc<Names>, (broker, id): (&str, i32), seed: u64) -> Self {
        let index = lanes.len();
        let neighbors = lanes.iter().filter(|lane| lane.queue.side == names.side && lane.queue.broker == broker);
        let connection = connection::Connection::new(neighbors.count());
        Self {
            index,
            queue: SourceQueue { side: names.side, topic: names.mapping.source.to_string(), broker: broker.into(), id },
            names,
            siblings: Vec::new(),
            phase: Phase::Waiting(Instant(0)),
            awaited: None,
            repeat_at: None,
            is_throttled: false,
            source: None,
            destination: None,
            connection,
            placement: place::Placement::default(),
            store: None,
            has_lanes: None,
            has_opened: false,
            reader: read::Reader::default(),
            writer: write::Writer::default(),
            dead_letters: dead_letter::DeadLetters::default(),
            progress: progress::Progress::default(),
            counts: Counts::default(),
            backoff: Backoff::new(mix(seed, index as u64 + 4)),
            fault: None,
            conflict: None,
        }
    }

    /// Sends whatever the lane can send now.
    pub fn advance(&mut self, cx: &mut Context) {
        if self.repeat_at.take_if(|at| *at <= cx.now.mono && !cx.is_stopping).is_some() {
            self.repeat_request(cx);
        }
        if let Phase::Loading(at) = self.phase {
            self.relocate(cx, at);
        }
        if self.is_copying() {
            self.copy(cx);
        }
        match self.phase {
            _ if cx.is_stopping => {}
            Phase::Waiting(until) if until <= cx.now.mono => self.start(cx),
            Phase::SearchingByKey(_) => self.end_index_delay(cx),
            _ => {}
        }
        self.measure_lag(cx);
    }

    pub fn on_response(&mut self, cx: &mut Context, ticket: Ticket, response: &Response<'_>) {
        self.reader.long_poll.take_if(|(poll, _)| *poll == ticket);
        if response.remark == WITHHELD {
            self.move_to_bulk();
        }
        if let Some(delay_ms) = quota_delay_ms(response).filter(|_| self.awaited == Some(ticket)) {
            self.repeat_at = Some(self.throttle(cx.now.mono, delay_ms));
            return;
        }
        let result = if self.awaited.take_if(|awaited| *awaited == ticket).is_some() {
            match core::mem::replace(&mut self.phase, Phase::Copying) {
                Phase::Placing(step) => self.on_placement_response(cx, step, response),
                Phase::Opening => self.on_opened(cx, response),
                Phase::Searching(search) => self.on_search_response(cx, search, response),
                Phase::SearchingByKey(search) => self.on_key_search_response(cx, search, response),
                Phase::Flooring(step) => self.on_floor_response(cx, step, response),
                Phase::Relocating(search) => self.on_probed(cx, search, response),
                Phase::Watching => {
                    self.on_watch_ended(cx, response);
                    Ok(())
                }
                _ => self.on_dead_letter_response(cx, response),
            }
        } else if self.reader.awaits(ticket) {
            self.on_pulled(cx, ticket, response)
        } else if self.writer.awaits(ticket) {
            self.on_sent(cx, ticket, response)
        } else {
            self.on_progress_response(cx, ticket, response);
            Ok(())
        };
        if let Err(fault) = result {
            self.pause(cx, fault);
        }
    }

    /// Handles a request that got no response.
    pub fn on_failure(&mut self, cx: &mut Context, ticket: Ticket, fault: Fault, retry_at: Instant) {
        self.reader.long_poll.take_if(|(poll, _)| *poll == ticket);
        self.progress.on_failure(ticket, retry_at);
        if self.awaited == Some(ticket) || self.reader.awaits(ticket) || self.writer.awaits(ticket) {
            self.fail(cx, Some(fault), retry_at);
        }
    }

    /// Handles a lost connection. The broker may have restarted and lost messages, so even an idle lane starts over.
    pub fn on_disconnected(&mut self, cx: &mut Context, server: (Side, &str), fault: &Fault, retry_at: Instant) {
        if !self.uses(server) {
            return;
        }
        self.writer.known_offset = None;
        if server.0 == self.queue.side {
            self.progress.distrust_source();
            // A local source that has lost the floor's record has also lost the floor, and has an earlier one.
            let choice = &self.placement.choice;
            if server.0 == Side::Local && self.placement.is_saved && (choice.floor.is_some() || choice.generation > 0) {
                self.placement = place::Placement::default();
            }
        }
        if !matches!(self.phase, Phase::Waiting(_) | Phase::Retired) {
            self.fail(cx, Some(fault.clone()), retry_at);
        }
    }

    /// Retries a waiting lane, and restarts one whose broker has a new master.
    pub fn on_routes_changed(&mut self, cx: &mut Context) {
        let has_moved = |side, broker: &str, address: &Option<Arc<str>>| {
            address.is_some()
                && cx.cluster(side).routes.master(broker).map(|it| &**it) != address.as_deref().map(server_of)
        };
        let source_moved = has_moved(self.queue.side, &self.queue.broker, &self.source);
        let target = self.placement.choice.target.as_ref();
        let destination_moved =
            target.is_some_and(|to| has_moved(self.queue.side.other(), &to.broker, &self.destination));
        if source_moved {
            self.progress.distrust_source();
            self.source = None;
            self.reader.long_poll = None;
        }
        if destination_moved {
            self.destination = None;
            // A local broker with a new name has taken the address. Its store may be a backup with the saved choice.
            let routes = &cx.cluster(Side::Local).routes;
            if self.queue.side == Side::Remote && target.is_some_and(|to| routes.master(&to.broker).is_none()) {
                self.placement = place::Placement::default();
            }
        }
        let is_former = cx.sources[self.names.index].is_former(&self.queue.broker);
        if source_moved || destination_moved || is_former || self.placement.handover.is_none() && self.must_leave(cx) {
            self.restart(Instant(0));
        } else if matches!(self.phase, Phase::Waiting(_) | Phase::Retired) && !self.has_conflict(cx.now.mono) {
            self.phase = Phase::Waiting(Instant(0));
        }
    }

    /// Ends the lane's backoff.
    pub fn wake(&mut self) {
        if let Phase::Waiting(until) = &mut self.phase {
            *until = Instant(0);
        }
    }

    /// Starts over after a refusal, once the lane's backoff has passed.
    fn pause(&mut self, cx: &mut Context, fault: Fault) {
        let retry_at = self.backoff.fail(cx.now.mono, Side::Remote.max_retry_ms());
        self.record_refusal(fault);
        self.fail(cx, None, retry_at);
    }

    /// Shows a refusal in the status once it has recurred. A single one is normal during a failover.
    fn record_refusal(&mut self, fault: Fault) {
        self.is_throttled = fault.is_busy;
        if self.backoff.failures() > if fault.is_busy { BUSY_ATTEMPTS } else { 1 } || self.fault.is_some() {
            self.fault = Some(fault);
        }
    }

    /// Starts over at `retry_at`, and looks up the routes, which may be the cause.
    fn fail(&mut self, cx: &mut Context, fault: Option<Fault>, retry_at: Instant) {
        if fault.is_some() && self.is_busy() {
            self.connection.on_interrupted(&self.queue);
        }
        let side = self.queue.side;
        let mapping = &self.names.mapping;
        cx.cluster_mut(side).routes.invalidate(&mapping.source.topic);
        cx.cluster_mut(side.other()).routes.invalidate(&mapping.destination.topic);
        if self.placement.may_create_topic {
            cx.cluster_mut(side.other()).routes.invalidate(TEMPLATE_TOPIC);
        }
        cx.cluster_mut(Side::Local).routes.invalidate(ALL_BROKERS);
        self.fault = fault.or(self.fault.take());
        self.placement.on_failure();
        self.restart(retry_at);
    }

    /// Forgets all requests in flight, and starts over at `at`.
    fn restart(&mut self, at: Instant) {
        self.phase = Phase::Waiting(at);
        self.awaited = None;
        self.repeat_at = None;
        self.reader.clear();
        self.writer.clear();
        self.dead_letters.clear();
    }

    /// Records that the lane works.
    fn recover(&mut self) {
        self.fault = None;
        self.is_throttled = false;
        self.backoff.reset();
    }

    fn send(&self, cx: &mut Context, side: Side, address: &Arc<str>, request: &Request<'_>) -> Ticket {
        let now = cx.now;
        cx.cluster_mut(side).send(now, address, request, Owner::Lane(self.index))
    }

    fn send_to_source(&self, cx: &mut Context, request: &Request<'_>) -> Option<Ticket> {
        Some(self.send(cx, self.queue.side, self.source.as_ref()?, request))
    }

    fn send_to_destination(&self, cx: &mut Context, request: &Request<'_>) -> Option<Ticket> {
        Some(self.send(cx, self.queue.side.other(), self.destination.as_ref()?, request))
    }

    /// Describes a refusal by the source's broker, after which the lane must verify its position again.
    fn source_refused(&mut self, response: &Response<'_>) -> Fault {
        self.progress.distrust_source();
        self.source_fault(response)
    }

    fn source_fault(&self, response: &Response<'_>) -> Fault {
        let request = format!("cannot read {}", self.queue);
        Fault::refused(&request, response, "the bridge needs Sub on the topic")
    }

    /// Describes a refusal by the destination's broker.
    fn destination_refused(&self, response: &Response<'_>) -> Fault {
        let side = self.queue.side.other();
        let topic = &self.names.destination;
        let broker = self.placement.choice.target.as_ref().map_or("", |target| &target.broker);
        let request = format!("cannot write to topic '{topic}' on {side} broker '{broker}'");
        Fault::refused(&request, response, "the bridge needs Pub on the topic")
    }

    fn malformed(&self, item: &str) -> Fault {
        let message = format!("cannot copy {}: a broker sent {item}; check the broker's log", self.queue);
        Fault::new(BridgeState::Paused, message)
    }

    /// Reports that another bridge uses the lane.
    fn record_conflict(&mut self, cx: &Context) {
        let name = &cx.config.name;
        let side = self.queue.side.other();
        let message: String = format!(
            "another bridge named '{name}' has written to the {side} topic '{}' in the last 2 minutes, so each waits up to 30 s for its turn; give each bridge its own name",
            self.names.destination
        );
        self.conflict = Some((message.into(), cx.now.mono.plus_ms(CONFLICT_MS)));
    }

    fn has_conflict(&self, now: Instant) -> bool {
        self.conflict.as_ref().is_some_and(|(_, until)| now < *until)
    }

    /// Returns whether the lane reads from or writes to this server.
    pub fn uses(&self, (side, address): (Side, &str)) -> bool {
        (if side == self.queue.side { &self.source } else { &self.destination }).as_deref() == Some(address)
    }

    pub const fn is_retired(&self) -> bool {
        matches!(self.phase, Phase::Retired)
    }

    pub const fn is_copying(&self) -> bool {
        matches!(self.phase, Phase::Copying)
    }

    /// Returns whether the lane needs a share of the window.
    pub fn is_busy(&self) -> bool {
        self.is_copying() && self.progress.lag() != Some(0)
    }

    pub const fn usage(&self) -> Usage {
        // Sends on a bulk connection occupy memory, but must not close the window for other lanes.
        let sending = if self.connection.is_bulk { 0 } else { self.writer.bytes };
        Usage { reading: self.reader.bytes() + self.writer.bytes - sending, sending }
    }

    /// Returns whether a graceful stop should wait for the lane.
    pub fn has_unsaved_progress(&self) -> bool {
        self.is_copying() && (!self.writer.is_idle() || self.awaited.is_some()) || self.progress.is_committing()
    }

    /// Returns the next time after `now` at which the lane has work. Work that is due waits for another event.
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        let phase = match &self.phase {
            Phase::Waiting(until) => [Some(*until), None],
            Phase::SearchingByKey(search) => [search.deadline(), None],
            Phase::Copying => [Some(self.reader.pause_until), self.writer.marker_deadline()],
            _ => [None; 2],
        };
        phase
            .into_iter()
            .chain([self.repeat_at])
            .chain(self.progress.deadlines())
            .flatten()
            .filter(|at| now < *at)
            .min()
    }

    /// Returns the lane's state, and its error if it has one.
    pub fn state(&self, now: Instant) -> (BridgeState, Option<&Arc<str>>) {
        if let Some((message, _)) = self.conflict.as_ref().filter(|_| self.has_conflict(now)) {
            return (BridgeState::Conflict, Some(message));
        }
        if let Some(error) = self.connection.error.as_ref().filter(|_| self.is_copying()) {
            return (BridgeState::Copying, Some(error));
        }
        let state = match (&self.fault, &self.phase) {
            (Some(fault), _) => return (fault.state, Some(&fault.message)),
            (None, Phase::Retired | Phase::Watching) => BridgeState::Synced,
            (None, Phase::Copying) if self.reader.has_bounds && self.progress.lag() == Some(0) => BridgeState::Synced,
            (None, _) if self.is_throttled => BridgeState::Copying,
            (None, Phase::Copying) if !self.reader.has_bounds => BridgeState::Connecting,
            // A lane that retries without an error has not gone offline.
            (None, _) if self.is_copying() || self.backoff.failures() > 0 && self.has_opened => BridgeState::Copying,
            (None, _) => BridgeState::Connecting,
        };
        (state, self.progress.commit_fault.as_ref().map(|fault| &fault.message))
    }

    pub fn add_to_status(&self, status: &mut BridgedTopic, wall: Unix) {
        status.copied += self.counts.copied;
        status.skipped += self.counts.skipped;
        status.dead_lettered += self.counts.dead_lettered;
        status.lost = status.lost.saturating_add(self.counts.lost);
        if self.is_retired() {
            return;
        }
        if let Some(has_lanes) = self.has_lanes {
            status.exactly_once = Some(has_lanes && status.exactly_once != Some(false));
        }
        // An inward lane sees the end of its source only once a pull has been answered.
        let is_reading = self.is_copying() && self.reader.has_bounds || matches!(self.phase, Phase::Watching);
        let is_visible = self.queue.side == Side::Local || is_reading;
        let lag = self.progress.lag().filter(|_| is_visible);
        status.lag = status.lag.zip(lag).map(|(sum, lag)| sum.saturating_add(lag));
        let oldest = self.progress.oldest_at.filter(|_| lag.is_some_and(|lag| lag > 0));
        status.age_ms = status.age_ms.max(oldest.map(|stored_at| (wall - stored_at).max(0) as u64));
    }
}
