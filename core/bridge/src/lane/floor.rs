//! Sets and applies a lane's [`Floor`], which stands in for the entries that its destination does not have.
//!
//! A lane sets its floor at the mapping's start position, and in a [`Handover`].
//!
//! Invariant: a lane skips to its floor only after it has compared the floor with the source.

use skylark_core::prelude::*;
use skylark_core::time::{Instant, Unix};
use skylark_core::wire::request::{Boundary, Request};
use skylark_core::wire::response::Response;

use super::choice::{Floor, Target};
use super::resume::Found;
use super::{Lane, Phase};
use crate::cluster::Fault;
use crate::config::{Side, Start};
use crate::context::Context;
use crate::event::BridgeEvent;
use crate::position::Position;
use crate::record::SourceRecord;

/// Why the position that an outward lane is searching for will become its floor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Handover {
    /// The destination has no entries, but a migration may have given it copies.
    Unknown,
    /// The topic is read-only on the lane's broker.
    ReadOnly,
    /// Another log has replaced the lane's log under the same name.
    Replaced,
    /// The lane's broker is permanently gone.
    Retired,
}

/// The result of a search: the offset at which to continue, and the run to continue.
#[derive(Clone, Copy, Debug)]
pub struct Resume {
    pub offset: u64,
    pub run: u64,
}

/// A request to the source.
#[derive(Clone, Copy, Debug)]
pub enum FloorStep {
    /// Gets the offset of the start position.
    Start,
    /// Reads the record at this offset, which becomes the floor.
    Set(u64),
    Compare(Floor, Resume),
    /// Finds a start position again by its time, because the source has lost its record.
    Seek(Unix, Resume),
}

impl Lane {
    /// Continues after a search at `offset` or above the floor, whichever is later.
    pub(super) fn resume(&mut self, cx: &mut Context, offset: u64, run: u64) {
        let at = Resume { offset, run };
        match self.placement.choice.floor.filter(|floor| offset <= floor.position.offset) {
            Some(floor) => self.take_floor_step(cx, FloorStep::Compare(floor, at)),
            None => self.resume_above_floor(cx, at),
        }
    }

    fn resume_above_floor(&mut self, cx: &mut Context, at: Resume) {
        if self.placement.handover.is_some() { self.set_floor_below(cx, at.offset) } else { self.relocate(cx, at) }
    }

    pub(super) fn set_floor_below(&mut self, cx: &mut Context, offset: u64) {
        match offset.checked_sub(1) {
            Some(last) => self.take_floor_step(cx, FloorStep::Set(last)),
            None => self.set_floor(cx, None),
        }
    }

    pub(super) fn take_floor_step(&mut self, cx: &mut Context, step: FloorStep) {
        let queue = self.source_queue();
        let search = |timestamp| Request::SearchOffset { queue, timestamp, boundary: Boundary::Lower, lite: None };
        self.awaited = match (step, self.names.mapping.start) {
            (FloorStep::Set(offset), _) => self.peek(cx, offset, 1),
            (FloorStep::Compare(floor, _), _) => self.peek(cx, floor.position.offset, 1),
            (FloorStep::Seek(time, _), _) => self.send_to_source(cx, &search(time + 1)),
            (FloorStep::Start, Start::Before(ms)) => self.send_to_source(cx, &search(cx.started_at + -ms)),
            // The broker that runs the bridge shares its clock, and is already accepting messages.
            _ if self.queue.side == Side::Local && !cx.config.standalone => {
                self.send_to_source(cx, &search(cx.started_at))
            }
            _ => self.send_to_source(cx, &Request::MaxOffset(queue)),
        };
        self.phase = Phase::Flooring(step);
    }

    pub(super) fn on_floor_response(
        &mut self,
        cx: &mut Context,
        step: FloorStep,
        response: &Response<'_>,
    ) -> Result<(), Fault> {
        let offset = response.offset().ok().filter(|_| response.is_success()).map(|offset| offset.max(0) as u64);
        let run = self.writer.lane_end;
        match (step, offset) {
            (FloorStep::Start | FloorStep::Seek(..), None) => return Err(self.source_refused(response)),
            (FloorStep::Start, Some(offset)) => self.set_floor_below(cx, offset),
            (FloorStep::Seek(_, at), Some(offset)) => self.relocate(cx, Resume { offset: offset.max(at.offset), ..at }),
            (FloorStep::Set(offset), _) => {
                // The comparison fails for a source that cannot be read. A deleted record needs no floor.
                self.compare(Position { run, offset, fingerprint: 0 }, response)?;
                let last =
                    SourceRecord::first(response.body, self.names.light_queue()).filter(|it| it.offset == offset);
                self.set_floor(cx, last.map(|it| Floor { position: it.position(0), stored_at: it.record.stored_at }));
            }
            (FloorStep::Compare(Floor { position, stored_at }, at), _) => {
                if self.compare(position, response)? == Found::Same {
                    if position.offset >= self.progress.start {
                        self.writer.pass_over(Position { run, ..position }, stored_at, 0, cx.now.mono);
                    }
                    self.resume_above_floor(cx, Resume { offset: position.offset + 1, run });
                } else if self.queue.side == Side::Remote && at.offset == 0 {
                    self.take_floor_step(cx, FloorStep::Seek(stored_at, at));
                } else {
                    self.resume_above_floor(cx, at);
                }
            }
        }
        Ok(())
    }

    /// Completes the start or the handover, and starts over, which saves the result.
    fn set_floor(&mut self, cx: &mut Context, floor: Option<Floor>) {
        let handover = self.placement.handover;
        let placement = &mut self.placement;
        let is_leaving = handover > Some(Handover::Unknown);
        placement.is_dirty |= placement.needs_start || is_leaving || placement.choice.floor != floor;
        placement.choice.floor = floor;
        placement.needs_start = false;
        placement.may_have_sent = false;
        if let Some(target) = placement.choice.target.take_if(|_| is_leaving) {
            let offset = floor.map_or(self.progress.start, |floor| floor.position.offset + 1);
            let may_repeat = handover >= Some(Handover::Replaced) && offset < self.progress.end;
            let queue = self.queue.clone();
            let broker = target.broker.clone();
            cx.events.push_back(BridgeEvent::Moved { queue, broker, offset, may_repeat });
            placement.choice.generation += 1;
            // New messages must follow the migrated ones, which have kept their queue ID.
            let kept = (handover == Some(Handover::Replaced)).then(|| target.broker.clone());
            placement.is_floor_unverified = placement.heir.is_some();
            let next = placement.heir.take().or(kept);
            if next.as_ref() != Some(&target.broker) {
                placement.choice.replaced_at = 0;
                placement.choice.peers = Vec::new();
            }
            placement.former_queue = Some(target.queue_id);
            placement.choice.target = next.map(|broker| Target { broker, ..target });
            self.destination = None;
            self.has_opened = false;
            self.name_lane(cx);
        }
        self.record_destination(cx);
        self.restart(Instant(0));
    }
}
