//! The messages that an inbound mapping has received, read from the entries of its lanes on the local brokers.
//!
//! A position is enough while the source only grows. After a restore, a rename or a migration, the source can have a
//! received message at another position. The mapping then loads its entries, and skips the records that they name.

use alloc::collections::VecDeque;
use alloc::sync::Arc;

use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::body::lane::decode_entries;
use skylark_core::wire::codes::Code;
use skylark_core::wire::lane::MAX_READ;
use skylark_core::wire::request::{Lane as LaneRequest, Request};
use skylark_core::wire::response::Response;

use crate::cluster::{Fault, Owner, Ticket};
use crate::config::Side;
use crate::context::Context;
use crate::lane::Choice;
use crate::position::{self, Position, mix_text};
use crate::record::{Copier, SourceRecord};
use crate::routes::ALL_BROKERS;
use crate::topic::Names;

/// The number of each lane's newest entries that are kept. Each takes 8 bytes.
const MAX_ENTRIES: usize = 500_000;
/// Maximum number of anchors of one lane.
const MAX_ANCHORS: usize = 8;
/// The number of a former broker's queues is unknown, so the load stops after this many consecutive empty lanes.
const MAX_EMPTY_LANES: i32 = 64;
const RETRY_MS: u64 = 1_000;

#[derive(Debug, Default)]
pub struct Received {
    /// Whether the source may have a received message at a new position.
    pub is_needed: bool,
    /// See [`crate::BridgeConfig::excluded`].
    excluded: Arc<[u64]>,
    /// The origins of the received messages. Sorted once they are loaded.
    origins: Vec<u64>,
    /// The first and the last entry of each run, with their source broker and queue.
    anchors: Vec<(String, i32, Position)>,
    /// The local master and queue of the last copy, by source broker and queue.
    destinations: Vec<(String, i32, Arc<str>, i32)>,
    /// The pairs of a local master and a source broker whose lanes are left to read, or `None` before the load.
    remaining: Option<Vec<(Arc<str>, String)>>,
    cursor: Cursor,
    request: Option<Ticket>,
    pub retry_at: Instant,
    pub fault: Option<Fault>,
}

/// The progress in the lanes of one pair.
#[derive(Debug, Default)]
struct Cursor {
    queue_id: i32,
    last_used_queue: i32,
    index: u64,
    /// The local queue of the current lane's last message.
    destination: Option<i32>,
    /// Whether the load is reading the lane's saved choice, because only markers are left, which name no queue.
    reads_choice: bool,
    /// The positions in the current lane, and the origins of its messages.
    entries: VecDeque<(Position, Option<u64>)>,
}

impl Received {
    pub fn new(excluded: &Arc<[u64]>) -> Self {
        Self { excluded: excluded.clone(), ..Self::default() }
    }

    /// Returns whether the mapping may copy.
    pub fn is_ready(&self) -> bool {
        !self.is_needed || self.remaining.as_ref().is_some_and(Vec::is_empty)
    }

    /// Discards the entries, because the lanes may now have others that matter.
    pub fn reload(&mut self) {
        *self = Self {
            is_needed: self.is_needed,
            retry_at: self.retry_at,
            fault: self.fault.take(),
            ..Self::new(&self.excluded)
        };
    }

    /// Returns whether the mapping has received the record's origin. An older bridge's entry has only the fingerprint
    /// of the record, or of the original that a migration copied.
    pub fn contains(&self, source: &SourceRecord<'_>, copier: &Copier<'_>) -> bool {
        if !self.excluded.is_empty()
            && self.excluded.binary_search(&crate::identity(copier.topics.0, &source.record)).is_ok()
        {
            return true;
        }
        if self.origins.is_empty() {
            return false;
        }
        let own = source.position(0).fingerprint;
        let original = source.original(copier.topics.0).map_or(own, |(_, position)| position.fingerprint);
        let origin = copier.origin(source, own);
        [own, original, origin].iter().any(|hash| self.origins.binary_search(hash).is_ok())
    }

    pub fn anchors(&self, queue_id: i32) -> Vec<(String, Position)> {
        self.anchors
            .iter()
            .filter(|it| it.1 == queue_id)
            .map(|(broker, _, position)| (broker.clone(), *position))
            .collect()
    }

    /// Returns the local master and queue that have the copies of a source queue.
    pub fn destination(&self, broker: &str, queue_id: i32) -> Option<(&Arc<str>, i32)> {
        self.destinations.iter().find(|it| it.0 == broker && it.1 == queue_id).map(|it| (&it.2, it.3))
    }

    /// Sends the next read of a mapping's load, if one is due.
    pub fn advance(cx: &mut Context, names: &Names) {
        let this = &mut cx.received[names.index];
        let local = &mut cx.clusters[Side::Local as usize];
        if this.is_ready() || this.request.is_some() || cx.now.mono < this.retry_at {
            return;
        }
        if this.remaining.is_none() {
            let brokers = local.routes.get(ALL_BROKERS).into_iter().flat_map(|route| &route.brokers);
            let mut masters: Vec<_> = brokers.filter_map(|broker| broker.master().map(Arc::<str>::from)).collect();
            // A broker of the topic that is down has entries too.
            for queues in local.routes.get(&names.mapping.destination.topic).into_iter().flat_map(|it| &it.queues) {
                let master = local.routes.master(&queues.broker).filter(|master| !masters.contains(master));
                masters.extend(master.cloned());
            }
            let pairs = |master: Arc<str>| cx.sources[names.index].names().map(move |it| (master.clone(), it.clone()));
            let all: Vec<_> = masters.into_iter().flat_map(pairs).collect();
            this.remaining = Some(all).filter(|all| !all.is_empty());
        }
        let Some((address, broker)) = this.remaining.as_ref().and_then(|pairs| pairs.last()) else { return };
        let (topic, lane) = if this.cursor.reads_choice {
            (&*cx.dead_letter_topic, names.choice_lane(&cx.config.name, this.cursor.queue_id, broker))
        } else {
            (&*names.destination, names.lane(&cx.config.name, this.cursor.queue_id, mix_text(0, broker)).1)
        };
        let read = LaneRequest::Read { topic, lane: &lane, from: this.cursor.index, max: MAX_READ };
        this.request = Some(local.send(cx.now, address, &Request::Lane(read), Owner::Received(names.index)));
    }

    pub fn on_response(&mut self, now: Instant, ticket: Ticket, response: &Response<'_>) {
        let entries = match (response.code, decode_entries(response.body)) {
            _ if self.request != Some(ticket) => return,
            (Code::SUCCESS, Ok(entries)) => entries,
            (Code::REQUEST_CODE_NOT_SUPPORTED, _) => Vec::new(),
            _ => {
                let request = "cannot list the received messages on a local broker";
                let fault = Fault::refused(request, response, "the bridge needs Pub on the destination topic");
                return self.on_failure(ticket, fault, now.plus_ms(RETRY_MS));
            }
        };
        self.request = None;
        self.fault = None;
        let Some(last) = entries.last() else { return self.finish_lane() };
        let cursor = &mut self.cursor;
        cursor.index = last.index + 1;
        cursor.last_used_queue = cursor.queue_id;
        if cursor.reads_choice {
            cursor.destination = Choice::parse(&last.position).and_then(|choice| choice.target).map(|to| to.queue_id);
            return;
        }
        for entry in &entries {
            cursor.destination = entry.queue_id.and_then(|id| i32::try_from(id).ok()).or(cursor.destination);
            let origin = position::origin(&entry.position).filter(|_| !entry.key.is_empty());
            cursor.entries.extend(Position::parse(&entry.position).map(|position| (position, origin)));
        }
        cursor.entries.drain(..cursor.entries.len().saturating_sub(MAX_ENTRIES));
    }

    fn finish_lane(&mut self) {
        let (Some(remaining), cursor) = (&mut self.remaining, &mut self.cursor) else { return };
        let Some((master, broker)) = remaining.last() else { return };
        cursor.reads_choice = !cursor.reads_choice && cursor.destination.is_none() && !cursor.entries.is_empty();
        cursor.index = 0;
        if cursor.reads_choice {
            return;
        }
        self.destinations
            .extend(cursor.destination.take().map(|id| (broker.clone(), cursor.queue_id, master.clone(), id)));
        let runs = cursor.entries.make_contiguous().chunk_by(|a, b| a.0.run == b.0.run);
        let ends = runs.rev().flat_map(|run| [run[run.len() - 1].0, run[0].0]).take(MAX_ANCHORS);
        self.anchors.extend(ends.map(|position| (broker.clone(), cursor.queue_id, position)));
        self.origins.extend(cursor.entries.drain(..).filter_map(|(_, origin)| origin));
        cursor.queue_id += 1;
        if cursor.queue_id > cursor.last_used_queue + MAX_EMPTY_LANES {
            *cursor = Cursor::default();
            remaining.pop();
        }
        if remaining.is_empty() {
            skylark_core::sorted::sort(&mut self.origins);
        }
    }

    pub fn on_failure(&mut self, ticket: Ticket, fault: Fault, retry_at: Instant) {
        if self.request == Some(ticket) {
            self.fault = Some(fault);
            self.retry_at = retry_at;
            self.reload();
        }
    }
}
