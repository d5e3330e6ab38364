//! Reports lost messages. Each loss yields a warning, metrics, a history event, and an entry in a saved list that
//! `skylark status` and the console show (DUR-11).
//!
//! The list is not replicated, because a Raft group with full disks can commit nothing. Tools ask every node.

pub mod list;

use core::ops::Range;

use skylark_core::config::Role;
use skylark_core::ids::{Call, LogPos, QueueOffset};
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::time::Unix;
use skylark_core::wire::body::losses::{Loss, LossCause, LossTable};
use skylark_core::wire::names::is_system_group;
use skylark_core::wire::reply::Reply;
use skylark_store::consume_queue::TopicKey;
use skylark_store::{Store, Table};

use crate::state::deferred::transaction::{self, HALF_TOPIC};
use crate::state::history::events::EventKind;
use crate::state::tables::topics::RETRY;
use crate::{Broker, HandlerResult};

/// Time for which a loss stays listed unless an operator acknowledges it, in ms.
const LISTED_MS: i64 = 24 * 3_600_000;

impl<S: Store> Broker<S> {
    pub(crate) fn report_loss(&mut self, loss: Loss) {
        let is_from_deletion = loss.position.is_some();
        let loss = Loss { at: self.now.wall.0, position: None, ..loss };
        let is_new = self.losses.add(loss.clone());
        if is_new {
            self.history.events.push(self.now.wall, EventKind::MessagesLost, &loss.topic, &loss.group);
        }
        self.writer.mark_changed(Table::Losses);
        // Messages expire and are skipped one at a time, which would flood the log.
        if is_new
            || is_from_deletion
            || !matches!(LossCause::parse(&loss.cause), Some(LossCause::Expiry | LossCause::Unmatched))
        {
            self.out.push_back(Output::Event(ServerEvent::MessagesLost(loss.into())));
        }
    }

    /// Reports the messages in `range` of a queue as lost for each group that has not committed them.
    pub(crate) fn report_uncommitted(
        &mut self,
        cause: LossCause,
        (key, id): (TopicKey, u32),
        range: Range<QueueOffset>,
    ) {
        if range.is_empty() || self.is_slave() {
            return;
        }
        let offsets = &self.tables.offsets;
        let topic = self.log.queues().topic_name(key);
        let end = range.end as i64;
        let start = range.start.max(self.tables.deleted.first_offset(topic, id)) as i64;
        let groups = offsets.groups_of_topic(topic).filter(|group| !is_system_group(group));
        let commits = groups.filter_map(|group| Some((group, offsets.get(group, topic, id)?)));
        let commits = commits.chain(self.retry_group_without_offset(topic).map(|group| (group, 0)));
        let losses = commits.filter_map(|(group, committed)| {
            let first = committed.max(start).min(end);
            let messages = end - first - offsets.acknowledged_in(group, topic, id, first..end);
            let ranges = format!("queue {id} offsets {first}-{}", end - 1);
            (messages > 0).then(|| Loss { messages, ranges, ..Loss::new(cause, group, topic) })
        });
        for loss in losses.collect::<Vec<_>>() {
            self.report_loss(loss);
        }
    }

    /// Returns the group that owns a retry topic without offsets. A group can have retries before its first commit.
    pub(crate) fn retry_group_without_offset<'a>(&self, topic: &'a str) -> Option<&'a str> {
        let group = topic.strip_prefix(RETRY)?;
        let offsets = &self.tables.offsets;
        let exists = self.tables.groups.get(group).is_some() || !offsets.topics(group).is_empty();
        (exists && !is_system_group(group) && offsets.groups_of_topic(topic).next().is_none()).then_some(group)
    }

    /// Replaces the losses that the deletion in progress causes.
    pub(crate) fn expect_losses(&mut self, mut losses: Vec<Loss>) {
        let expected = &self.losses.table.expected;
        losses.extend(expected.iter().filter(|loss| self.awaits_master(loss)).cloned());
        if *expected != losses {
            self.losses.table.expected = losses;
            self.writer.mark_changed(Table::Losses);
        }
    }

    /// Records that this slave deletes a deferred message or, without `due`, a topic's history. Only its master has them
    /// from now on.
    pub(crate) fn expect_loss_at_promotion(&mut self, topic: &str, at: LogPos, due: Option<i64>) {
        let is_history = due.is_none().then_some(true);
        let due = due.unwrap_or(0);
        let expected = &mut self.losses.table.expected;
        let topic = if expected.len() < list::MAX_LOSSES { topic } else { "" };
        if let Some(loss) = expected.iter_mut().find(|loss| loss.topic == topic && loss.is_history == is_history) {
            loss.at = loss.at.max(due);
        } else {
            let loss = Loss { at: due, messages: 1, is_history, ..Loss::new(LossCause::Promotion, "", topic) };
            expected.push(Loss { is_minimum: Some(true), position: Some(at.0 as i64), ..loss });
        }
        self.writer.mark_changed(Table::Losses);
    }

    /// Returns whether an expected loss is about a deferred message whose delivery this log does not have yet, or about
    /// history that this slave has not copied again.
    fn awaits_master(&self, loss: &Loss) -> bool {
        let is_missing = if loss.is_history.is_some() {
            !self.has_source_parts()
        } else {
            loss.at > self.log.last_dispatched_at().0 || self.lacks_open_transaction()
        };
        loss.cause == LossCause::Promotion.name() && is_missing
    }

    /// Returns whether the log has lost the half message of the oldest open transaction. No time bounds its resolution.
    fn lacks_open_transaction(&self) -> bool {
        let queues = self.log.queues();
        let first_open = self.tables.offsets.get(transaction::GROUP, HALF_TOPIC, 0).unwrap_or(0) as u64;
        queues.topic_key(HALF_TOPIC).is_some_and(|key| first_open < queues.bounds(key, 0).min)
    }

    /// Restores the list, and reports the losses of a promotion or of a deletion that a crash has interrupted.
    pub(crate) fn restore_losses(&mut self, saved: LossTable, is_writer: bool) {
        self.losses.table.losses = saved.losses;
        self.losses.table.was_slave = self.config.role == Role::Slave && !self.config.raft.enabled;
        let started_at = self.statistics.started.wall.0;
        self.losses.table.restored_at = saved.restored_at;
        self.losses.table.is_unaccepted = saved.is_unaccepted;
        self.losses.table.rolled_back_at = saved.rolled_back_at;
        if saved.restored_at == Some(0) {
            self.losses.table.restored_at = is_writer.then_some(started_at);
            self.writer.mark_changed(Table::Losses);
        }
        if self.losses.table.was_slave {
            self.losses.table.has_semi_sync_master = saved.has_semi_sync_master;
        } else if saved.has_semi_sync_master.is_some() && !self.tables.catalog.exists() {
            // With a catalog, the store mark shows whether messages are missing.
            self.report_loss(Loss { is_minimum: Some(true), ..Loss::new(LossCause::Promotion, "", "") });
        }
        if saved.was_slave != self.losses.table.was_slave {
            self.losses.table.rolled_back_at = is_writer.then_some(started_at);
            self.writer.mark_changed(Table::Losses);
            let counts: Vec<u32> = self.log.queues().topics().map(|(_, count)| count).collect();
            for (key, count) in (0..).map(TopicKey).zip(counts) {
                for id in 0..count {
                    self.report_uncommitted(LossCause::Promotion, (key, id), 0..self.log.queues().bounds(key, id).min);
                }
            }
        }
        for loss in saved.expected {
            self.writer.mark_changed(Table::Losses);
            let is_deleted = loss.position < Some(self.log.start().0 as i64);
            if self.awaits_master(&loss) && self.losses.table.was_slave {
                self.losses.table.expected.push(loss);
            } else if is_deleted && (self.awaits_master(&loss) || loss.cause != LossCause::Promotion.name()) {
                self.report_loss(loss);
            }
        }
    }

    /// Lists the messages that an operator has abandoned on a retired broker.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn report_abandoned(&mut self, call: Call, body: &[u8]) -> HandlerResult<S::LogSlice> {
        let table = LossTable::decode(body).map_err(|reason| crate::state::refusals::bad_body("losses", &reason))?;
        for loss in table.losses {
            self.report_loss(Loss { cause: LossCause::Retired.name().into(), messages: loss.messages.max(0), ..loss });
        }
        Ok((!self.writer.wait(Table::Losses, call)).then_some(Reply::Done))
    }

    pub(crate) fn acknowledge_losses(&mut self, call: Call, until: Unix) -> HandlerResult<S::LogSlice> {
        self.forget_losses(&|loss| loss.at <= until.0);
        Ok((!self.writer.wait(Table::Losses, call)).then_some(Reply::Done))
    }

    /// Forgets old losses.
    pub(crate) fn expire_losses(&mut self) {
        let until = self.now.wall + -LISTED_MS;
        self.forget_losses(&|loss| loss.at <= until.0);
    }

    pub(crate) fn forget_losses(&mut self, is_selected: &dyn Fn(&Loss) -> bool) {
        if self.losses.table.losses.extract_if(.., |loss| is_selected(loss)).count() > 0 {
            self.writer.mark_changed(Table::Losses);
        }
    }

    pub(crate) fn skip_undeliverable(&mut self, at: LogPos) {
        let ranges = alloc::format!("physical offset {}", at.0);
        self.report_loss(Loss { messages: 1, ranges, ..Loss::new(LossCause::Undeliverable, "", "") });
    }

    /// Returns whether this replica has everything that its source has kept from before the start of the local log.
    pub(crate) fn has_source_parts(&self) -> bool {
        self.replication.mirror.start >= self.log.start()
    }
}
