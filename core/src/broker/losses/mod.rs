//! Reports lost messages. Each loss yields a warning, metrics, a history event, and an entry in a saved list that
//! `skylark status` and the console show (DUR-11).
//!
//! The list is not replicated, because a Raft group with full disks can commit nothing. Tools ask every node.

pub mod list;

use super::history::events::EventKind;
use super::{Broker, HandlerResult};
use crate::ids::Call;
use crate::output::{Output, ServerEvent};
use crate::store::{Store, Table};
use crate::time::Unix;
use crate::wire::body::losses::{Loss, LossTable};
use crate::wire::reply::Reply;

/// Time for which a loss stays listed unless an operator acknowledges it, in ms.
const LISTED_MS: i64 = 24 * 3_600_000;

impl<S: Store> Broker<S> {
    pub(super) fn report_loss(&mut self, loss: Loss) {
        let loss = Loss { at: self.now.wall.0, position: None, ..loss };
        if self.losses.add(loss.clone()) {
            self.history.events.push(self.now.wall, EventKind::MessagesLost, &loss.topic, &loss.group);
        }
        self.writer.mark_changed(Table::Losses);
        self.out.push_back(Output::Event(ServerEvent::MessagesLost(loss.into())));
    }

    /// Restores the list, and reports the losses of a deletion that a crash has interrupted.
    pub(super) fn restore_losses(&mut self, saved: LossTable) {
        self.losses.table.losses = saved.losses;
        for loss in saved.expected {
            self.writer.mark_changed(Table::Losses);
            if loss.position < Some(self.log.start().0 as i64) {
                self.report_loss(Loss { ranges: "unknown after a restart, so the count is a minimum".into(), ..loss });
            }
        }
    }

    pub(super) fn acknowledge_losses(&mut self, call: Call, until: Unix) -> HandlerResult<S::LogSlice> {
        self.forget_losses(until);
        Ok((!self.writer.wait(Table::Losses, call)).then_some(Reply::Done))
    }

    pub(super) fn expire_losses(&mut self) {
        self.forget_losses(self.now.wall + -LISTED_MS);
    }

    fn forget_losses(&mut self, until: Unix) {
        if self.losses.table.losses.extract_if(.., |loss| loss.at <= until.0).count() > 0 {
            self.writer.mark_changed(Table::Losses);
        }
    }
}
