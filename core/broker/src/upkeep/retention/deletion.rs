//! Takes each deletion that the log proposes through the stages of [`Stage`], and reports the messages that it costs.

use core::fmt::Write as _;
use core::mem;
use core::ops::Range;

use skylark_core::ids::LogPos;
use skylark_core::ordered::OrdMap;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::retention::Reason;
use skylark_core::time::Now;
use skylark_core::wire::body::losses::{Loss, LossCause};
use skylark_store::{Store, Table};

use super::context::RetentionContext;
use super::scan::{Budget, Pause};
use super::{Run, Stage, Tally};
use crate::Broker;
use crate::limits::bridges::BridgeSend;
use crate::limits::losses::list::MAX_LOSSES;
use crate::limits::state::Claim;
use crate::state::history::events::EventKind;
use crate::state::source::Source;

/// Length at which the text of a loss lists no further queues, in bytes.
const MAX_RANGES_LEN: usize = 200;
/// Time after which a retention run gives up if lanes are still not renewed, in ms.
const RENEW_TIMEOUT_MS: u64 = 5000;
/// Maximum time that a deletion waits for commits and deliveries to become durable, in ms. A Raft leader with a full
/// disk, for example, can commit nothing until the deletion is done.
const SAVE_TIMEOUT_MS: u64 = 3000;
/// The same in a store over its quota, where the browser may still be freeing the previous segment.
const QUOTA_SAVE_TIMEOUT_MS: u64 = 8000;
/// Minimum interval between history events about dropped messages, in ms, so that they do not evict all other events.
const DROP_EVENT_INTERVAL_MS: u64 = 600_000;

/// The result of a stage.
enum Next {
    Continue(Stage),
    Wait(Stage),
    End,
}

impl Run {
    /// Ends a run that has deleted no segment.
    fn end(&self) -> Next {
        if self.has_drops { Next::Continue(Stage::Counting(Tally::default())) } else { Next::End }
    }

    fn loss(&self, group: &str, topic: &str, is_history: bool) -> Loss {
        let cause = match self.reason() {
            _ if self.shares.get(topic).is_some_and(|share| share.is_oversized && share.floor <= share.expired) => {
                LossCause::Expiry
            }
            Reason::Time | Reason::Disk if !is_history => LossCause::Age,
            Reason::Time | Reason::Disk | Reason::Forced | Reason::Leader => LossCause::Disk,
            Reason::Cap => LossCause::Cap,
        };
        Loss { is_history: is_history.then_some(true), ..Loss::new(cause, group, topic) }
    }

    /// Returns a lower bound of the run's losses, which a restart reports if a crash interrupts the deletion.
    fn expected_losses(&self) -> Vec<Loss> {
        let mut oldest = OrdMap::new();
        let heads = self.lost_heads.iter().map(|(at, head)| (at, &self.claims[head.claim]));
        let heads = heads.map(|(at, claim)| (*at, (&*claim.group, &claim.topic, claim.is_history)));
        for (at, key) in heads.chain(self.lost_deferred.keys().map(|(at, topic, _)| (*at, ("", topic, false)))) {
            oldest.entry(key).and_modify(|oldest| *oldest = at.min(*oldest)).or_insert(at);
        }
        let losses = oldest.into_iter().filter(|(_, at)| *at < self.limit.max(self.old_start)).take(MAX_LOSSES);
        losses
            .map(|((group, topic, is_history), at)| Loss {
                messages: 1,
                is_minimum: Some(true),
                position: Some(at.0 as i64),
                ..self.loss(group, topic, is_history)
            })
            .collect()
    }
}

impl<S: Store> Broker<S> {
    /// Continues the current retention run as far as possible.
    #[inline]
    pub(crate) fn drive_retention(&mut self, now: Now) {
        if self.has_holds() {
            self.log.checkpoint_each_segment(now);
        }
        if self.retention.erasure.closing.is_some() {
            self.close_segment(now);
        }
        if !self.limits.backlogs.is_started {
            self.start_first_measurement();
        }
        if self.log.planned_deletion().is_some() || self.retention.run.is_some() {
            self.continue_retention(now);
        }
    }

    #[inline(never)]
    fn continue_retention(&mut self, now: Now) {
        let was_waiting = self.retention.deadline.is_some() && self.log.planned_deletion().is_some();
        // A former leader's findings may rest on records that Raft has truncated.
        let role = (self.is_slave(), self.raft_term());
        if mem::replace(&mut self.retention.role, role) != role {
            self.retention.timer_end = 0;
            self.retention.due_copies_end = 0;
            let is_undecided =
                |run: &Run| !matches!(run.stage, Stage::Copying(_) | Stage::Deleting { .. } | Stage::Counting(_));
            self.retention.run.take_if(|run| is_undecided(run) && !run.is_dry);
            if let Some(run) = self.retention.run.as_mut().filter(|run| matches!(run.stage, Stage::Copying(_))) {
                run.stage = Stage::Counting(Tally::default());
            }
        }
        loop {
            let mut run = if let Some(run) = self.replace_run(None) {
                run
            } else {
                self.retention.deadline = None;
                self.retention.awaited = None;
                self.tables.offsets.rewinds = None;
                self.expect_losses(Vec::new());
                let Some(mut plan) = self.log.planned_deletion() else { break };
                self.end_recovery_periods(now);
                self.plan_erasure(now, &mut plan);
                let mut plan = self.agree_on_deletion(plan);
                let wanted = self.log.take_headroom_request();
                let keeps_history = !self.tables.topics.has_retentions() || self.replicas_can_keep();
                if plan.target().max(plan.needed_to_send) <= self.log.start() && !self.is_slave() && keeps_history {
                    plan.for_headroom = wanted;
                }
                self.new_run(plan).into()
            };
            let (stage, must_wait) = match self.run_stage(now, &mut run) {
                Next::Continue(stage) => (stage, false),
                Next::Wait(stage) => (stage, true),
                Next::End => continue,
            };
            run.stage = stage;
            self.replace_run(Some(run));
            if must_wait {
                break;
            }
        }
        // Drivers resubmit waiting sends after a storage completion, and a run that deletes nothing causes none.
        if was_waiting && self.log.planned_deletion().is_none() {
            self.log.measure_disk_usage();
        }
    }

    /// Replaces the paused run, and tells the lower floors about its progress.
    pub(super) fn replace_run(&mut self, run: Option<Box<Run>>) -> Option<Box<Run>> {
        self.limits.run = run.as_deref().map_or_default(Run::progress);
        mem::replace(&mut self.retention.run, run)
    }

    fn run_stage(&mut self, now: Now, run: &mut Run) -> Next {
        let is_due = self.retention.deadline.is_none_or(|at| at <= now.mono);
        let is_outdated = self.is_outdated(run);
        match mem::replace(&mut run.stage, Stage::Starting) {
            Stage::Resolving
            | Stage::Planning(_)
            | Stage::Starting
            | Stage::Scanning
            | Stage::Renewing
            | Stage::Saving { .. }
            | Stage::Copying(_)
                if is_outdated =>
            {
                self.log.rerun_retention();
                self.approve_deletion(now, run, LogPos(0))
            }
            Stage::Deleting { has_started: false } if is_outdated && self.log.is_deletion_postponed() => {
                self.log.cancel_postponed_deletion();
                run.end()
            }
            Stage::Resolving => match self.read_resend_log().map_err(|pause| self.pause(now, pause)) {
                Err(true) => Next::Wait(Stage::Resolving),
                // The dead letters of an unread entry stay owed.
                Ok(()) | Err(false) => Next::Continue(Stage::Planning(self.retention_context(run).list_shares())),
            },
            Stage::Planning(mut probes) => {
                match self.continue_plan(run, &mut probes).map_err(|pause| self.pause(now, pause)) {
                    Ok(()) if run.is_dry => Next::End,
                    Ok(()) => Next::Continue(Stage::Starting),
                    Err(true) => Next::Wait(Stage::Planning(probes)),
                    Err(false) => self.approve_deletion(now, run, LogPos(0)),
                }
            }
            Stage::Starting => {
                match self.retention_context(run).list_claims().map_err(|pause| self.pause(now, pause)) {
                    Ok(()) => Next::Continue(Stage::Scanning),
                    Err(true) => Next::Wait(Stage::Starting),
                    Err(false) => self.approve_deletion(now, run, LogPos(0)),
                }
            }
            Stage::Scanning => match self.continue_scan(now, run).map_err(|pause| self.pause(now, pause)) {
                Ok(()) => self.finish_scan(now, run),
                Err(true) => Next::Wait(Stage::Scanning),
                Err(false) => self.approve_deletion(now, run, LogPos(0)),
            },
            Stage::Renewing => match self.renew_lanes(now, run.limit) {
                Some(markers_end) => Next::Continue(self.start_saving(now, run, markers_end)),
                None if is_due || self.stopping => self.approve_deletion(now, run, LogPos(0)),
                None => Next::Wait(Stage::Renewing),
            },
            Stage::Saving { log_end, tables } => {
                let are_saved = if self.log.store().is_over_quota() {
                    // After a deletion, a browser may refuse all writes for seconds. A reload must still find the offsets.
                    self.log.ensure_checkpoint(now, run.limit) && self.writer.are_saved(&tables)
                } else {
                    // A full disk may be unable to save the tables before the deletion has freed space.
                    self.writer.are_saved(&tables) || self.writer.is_backing_off(now.mono)
                };
                let is_durable = self.durable_offset() >= log_end;
                if !(is_due || are_saved && is_durable) {
                    return Next::Wait(Stage::Saving { log_end, tables });
                }
                if let Some(source) = self.undurable_copy(run).filter(|_| !is_durable) {
                    run.limit = self.segment_start(source);
                    // The record may be in a part.
                    run.shares.values_mut().for_each(|share| share.floor = share.floor.min(source));
                }
                if run.shares.is_empty() && self.log.kept().garbage.is_empty() {
                    return self.approve_deletion(now, run, run.limit);
                }
                let parts = LogPos(0)..run.old_start;
                self.retention_context(run).record_progress(parts);
                for (topic, _) in run.shares.iter().filter(|(_, share)| share.loses_recoverable) {
                    let event = ServerEvent::RecoveryEnded { topic: topic.clone(), is_for_space: true };
                    self.out.push_back(Output::Event(event));
                }
                Next::Continue(Stage::Copying(self.start_copy(run).into()))
            }
            Stage::Copying(mut copier) => {
                match self.continue_copy(now, run, &mut copier).map_err(|pause| self.pause(now, pause)) {
                    Ok(true) => self.approve_deletion(now, run, run.limit),
                    Err(true) => Next::Wait(Stage::Copying(copier)),
                    Ok(false) | Err(false) => self.approve_deletion(now, run, LogPos(0)),
                }
            }
            Stage::Deleting { .. } if self.log.start() > run.old_start => {
                Next::Continue(Stage::Counting(Tally::default()))
            }
            // The deletion has failed or was postponed, and a new run replaces it.
            Stage::Deleting { .. } if self.log.planned_deletion().is_some() => run.end(),
            Stage::Deleting { has_started: false } if !self.log.is_deletion_postponed() => {
                let segments = run.old_start..LogPos(u64::MAX);
                self.retention_context(run).record_progress(segments);
                Next::Wait(Stage::Deleting { has_started: true })
            }
            stage @ Stage::Deleting { .. } => Next::Wait(stage),
            Stage::Counting(mut tally) => {
                if self.retention_context(run).count_losses(&mut tally).is_err_and(|pause| self.pause(now, pause)) {
                    return Next::Wait(Stage::Counting(tally));
                }
                self.report_losses(now, run, tally);
                Next::End
            }
        }
    }

    /// Returns whether a run may delete what a topic's new retention keeps, or what a group has claimed since the scan.
    fn is_outdated(&mut self, run: &mut Run) -> bool {
        let is_about_to_delete = matches!(
            run.stage,
            Stage::Renewing | Stage::Saving { .. } | Stage::Copying(_) | Stage::Deleting { has_started: false }
        );
        let has_new_retention = run.retention_changes != self.tables.topics.retention_changes;
        !run.is_mirrored && (has_new_retention || is_about_to_delete && self.can_lose(run) && self.take_new_claims(run))
    }

    /// Arranges for the current stage to continue later. Returns `false` if the stage must give up, because its load
    /// has failed or the broker is stopping.
    fn pause(&mut self, now: Now, pause: Pause) -> bool {
        match pause {
            _ if self.stopping => return false,
            Pause::For(ms) => {
                self.retention.deadline = Some(now.mono.plus_ms(ms));
                self.retention.awaited = None;
            }
            Pause::Load(missing) => {
                self.retention.deadline = Some(now.mono.plus_ms(SAVE_TIMEOUT_MS));
                if self.retention.awaited.as_ref() == Some(&missing) {
                    return self.parked.loads.is_loading(&missing);
                }
                self.retention.awaited = Some(missing.clone());
                self.load(missing);
            }
        }
        true
    }

    /// Records the result of a scan, and moves on to the deletion.
    fn finish_scan(&mut self, now: Now, run: &mut Run) -> Next {
        let mut counts = mem::take(&mut self.limits.counts.topics);
        counts.retain(|topic, _| topic.is_empty() || !self.holders(topic).is_empty());
        let state = &mut self.limits;
        state.counts.topics = counts;
        state.floors = mem::take(&mut run.floors);
        state.blocker = run.blocker.take().filter(|_| run.limit < run.plan.needed());
        run.waiting_since = None;
        state.obstacles = mem::take(&mut run.obstacles);
        state.obstacles_end = run.plan.for_cap;
        let is_full = self.limits.blocker.as_ref().is_some_and(|blocker| self.stops_producers(blocker));
        if !is_full && mem::take(&mut self.limits.is_refusing) {
            self.history.events.push(now.wall, EventKind::LogAvailable, "", "");
            self.out.push_back(Output::Event(ServerEvent::LogRecovered));
        }
        let mut paused = mem::take(&mut self.limits.paused);
        paused.retain(|topic, name| self.obstacle_of(BridgeSend { name, topic }).is_some());
        self.limits.paused = paused;
        if run.limit > run.old_end && self.log.end() == run.old_end {
            self.log.end_newest_segment();
        } else {
            run.limit = run.limit.min(self.segment_start(run.old_end));
        }
        run.has_drops &= self.dropped_parts(run).count() > 0;
        debug_assert_eq!(self.unauthorized_loss(run), None, "DUR-11: no setting lets this run delete an owed message");
        if run.limit <= run.old_start && !run.has_drops || run.plan.disk_reason == Reason::Leader {
            return self.approve_deletion(now, run, run.limit);
        }
        self.retention.deadline = Some(now.mono.plus_ms(RENEW_TIMEOUT_MS));
        Next::Continue(Stage::Renewing)
    }

    /// Returns a claim that loses messages in a run, although neither a retention nor a setting allows that.
    fn unauthorized_loss<'r>(&self, run: &'r Run) -> Option<&'r Claim> {
        let lost = run.lost_heads.iter().filter(|(at, _)| *at < run.limit.max(run.old_start));
        let unforced = lost.filter(|_| run.droppable <= run.old_start && self.can_lose(run));
        unforced.map(|(_, head)| &run.claims[head.claim]).find(|claim| {
            let can_expire = self.config.retention.expires_owed() || run.expired.contains_key(&claim.topic);
            !(claim.is_history || can_expire && !claim.is_hold || self.can_evict(claim))
        })
    }

    fn start_saving(&mut self, now: Now, run: &Run, markers_end: LogPos) -> Stage {
        if self.can_lose(run) {
            self.expect_losses(run.expected_losses());
        } else {
            for ((at, topic, _), (_, due)) in run.lost_deferred.iter().filter(|((at, ..), _)| *at < run.limit) {
                self.expect_loss_at_promotion(topic, *at, Some(*due));
            }
            for (at, head) in run.lost_heads.iter().filter(|(at, _)| *at < run.limit.max(run.old_start)) {
                if let Claim { topic, is_history: true, .. } = &run.claims[head.claim] {
                    self.expect_loss_at_promotion(topic, *at, None);
                }
            }
            // The master has kept these parts for a reason that the slave's tables do not show yet.
            let is_for_space = run.plan.needed_to_append > run.old_start && !self.tables.topics.has_retentions();
            let parts = self.dropped_parts(run).filter(|_| is_for_space && !run.is_mirrored);
            let topics: OrdMap<_, _> = parts.map(|part| (part.topic.clone(), part.id.from)).collect();
            for (topic, at) in topics {
                self.expect_loss_at_promotion(&topic, at, None);
            }
        }
        // After a crash, a saved offset below the start of its queue would look like a loss of messages. A Raft node
        // has the commits in its log.
        self.sync_table_versions();
        let is_over_quota = self.log.store().is_over_quota();
        let saves_offsets = self.has_holds() || is_over_quota;
        let tables = self.writer.save_now(if self.is_raft_node() || !saves_offsets {
            &[Table::Losses]
        } else {
            &[Table::Losses, Table::ConsumerOffsets]
        });
        let log_end = if self.has_holds() || self.undurable_copy(run).is_some() { self.log.end() } else { markers_end };
        self.log.request_flush(log_end);
        let timeout = if is_over_quota { QUOTA_SAVE_TIMEOUT_MS } else { SAVE_TIMEOUT_MS };
        self.retention.deadline = Some(now.mono.plus_ms(timeout));
        Stage::Saving { log_end, tables }
    }

    /// Returns the position of the oldest record that a run would delete although its copy may not be durable.
    fn undurable_copy(&self, run: &Run) -> Option<LogPos> {
        let (source, end) = self.limits.copied?;
        (source < run.limit && end > self.durable_offset() && !self.is_slave()).then_some(source)
    }

    /// Lets the log delete the segments below `new_start`.
    fn approve_deletion(&mut self, now: Now, run: &mut Run, new_start: LogPos) -> Next {
        if run.is_dry {
            return Next::End;
        }
        run.limit = new_start;
        self.retention.deadline = None;
        self.retention.awaited = None;
        let is_held = self.limits.blocker.as_ref().is_some_and(|blocker| !blocker.is_released);
        let is_for_bridge = run.reason() == Reason::Cap && self.config.max_log_bytes == 0;
        self.log.delete_planned(now, new_start, if is_for_bridge { Reason::Forced } else { run.reason() }, is_held);
        if run.is_partial && new_start > run.old_start {
            self.log.rerun_retention();
        } else if run.has_drops {
            self.log.measure_freed_space();
        }
        if new_start <= run.old_start
            || !self.can_lose(run) && run.lost_heads.is_empty() && run.lost_deferred.is_empty()
        {
            return run.end();
        }
        Next::Continue(Stage::Deleting { has_started: false })
    }

    fn report_losses(&mut self, now: Now, run: &mut Run, tally: Tally) {
        let mut held: OrdMap<String, u64> = OrdMap::new();
        for (count, claim) in tally.held.into_values() {
            *held.entry(run.claims[claim].topic.clone()).or_default() += count;
        }
        let mut losses: Vec<Loss> = tally.losses.into_values().collect();
        run.limit = self.log.start();
        for ((at, topic, is_hold), (count, _)) in mem::take(&mut run.lost_deferred) {
            if at < run.limit {
                losses.push(Loss { messages: count as i64, ..run.loss("", &topic, false) });
                *held.entry(topic).or_default() += if is_hold { count } else { 0 };
            }
        }
        // Heads are left only if the count was interrupted.
        losses.extend(run.expected_losses());
        if self.can_lose(run) {
            for loss in losses {
                self.report_loss(Loss { position: Some(run.old_start.0 as i64), ..loss });
            }
        }
        let is_event_due = self.retention.next_drop_event <= now.mono;
        for (topic, messages) in held.into_iter().filter(|(_, messages)| *messages > 0) {
            self.limits.counts.dropped += messages;
            self.limits.counts.topics.entry(topic.clone()).or_default().dropped += messages;
            if is_event_due {
                self.retention.next_drop_event = now.mono.plus_ms(DROP_EVENT_INTERVAL_MS);
                self.history.events.push(now.wall, EventKind::MessagesDropped, &topic, "");
            }
            self.out.push_back(Output::Event(ServerEvent::HeldMessagesDropped { topic, messages }));
        }
    }
}

impl<S: Store> RetentionContext<'_, S> {
    /// Records how far the groups have read before the deletion of `range` starts. Pulls and pops skip deleted records even
    /// before the store reports completion, so later progress does not show that a group has received them.
    fn record_progress(&mut self, range: Range<LogPos>) {
        for (_, head) in self.run.lost_heads.iter_mut().filter(|(at, _)| range.contains(at)) {
            let group = &self.run.claims[head.claim].group;
            let topic = head.source.topic_name(self.broker.log.queues());
            let popped = self.broker.tables.offsets.in_flight_stats(group, topic, head.source.queue_id());
            head.popped_end = popped.map_or(0, |(_, next)| next as u64);
            head.offset = head.offset.max(self.broker.committed_in(group, &head.source));
        }
    }

    fn count_losses(&mut self, tally: &mut Tally) -> Result<(), Pause> {
        let mut budget = Budget::new();
        while let Some((_, head)) = self.run.lost_heads.last() {
            budget.spend(1)?;
            let first = head.offset;
            let end = self.broker.first_retained_offset(&head.source, head.offset)?;
            let Claim { group, topic, is_hold, is_history } = &self.run.claims[head.claim];
            let name = head.source.topic_name(self.broker.log.queues());
            let id = head.source.queue_id();
            let popped = first as i64..end.min(head.popped_end) as i64;
            let acknowledged = self.broker.tables.offsets.acknowledged_in(group, name, id, popped);
            if let count @ 1.. = end.saturating_sub(first + acknowledged as u64) {
                let loss = tally.losses.entry(head.claim).or_insert_with(|| self.run.loss(group, topic, *is_history));
                let text = &mut loss.ranges;
                let last = end - 1;
                let comma = if text.is_empty() { "" } else { ", " };
                _ = match head.source {
                    _ if text.ends_with("...") => Ok(()),
                    _ if text.len() > MAX_RANGES_LEN => write!(text, ", ..."),
                    Source::Queue(..) => write!(text, "{comma}queue {id} offsets {first}-{last}"),
                    Source::Light(_) => write!(text, "{comma}{name} offsets {first}-{last}"),
                };
                loss.messages += count as i64;
                if *is_hold {
                    let held = tally.held.entry(head.source.clone()).or_default();
                    *held = (count, head.claim).max(*held);
                }
            }
            self.run.lost_heads.pop();
        }
        Ok(())
    }
}
