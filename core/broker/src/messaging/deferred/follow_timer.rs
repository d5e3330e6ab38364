//! Keeps a Raft follower's timer wheel up to date. `standby` holds the state.

use crate::Broker;
use crate::messaging::deferred::deliver::DeliveryBudget;
use crate::state::deferred::Blocked;
use skylark_core::record::Record;
use skylark_core::time::Now;
use skylark_store::consume_queue::OffsetRange;
use skylark_store::{ReadResult, Store};

impl<S: Store> Broker<S> {
    /// Adds the timer messages that the leader has processed to this follower's wheel, and removes the finished slots.
    pub(crate) fn follow_timer(&mut self, now: Now, budget: &mut DeliveryBudget) -> Result<(), Blocked> {
        let Some(topic) = self.deferred.timer.topic else { return Ok(()) };
        self.load_timer_files()?;
        self.deferred.timer.drop_finished_slots(now, &self.deferred.progress);
        // Stay behind the leader's mark, which says nothing about later messages.
        let limit = self.deferred.progress.marks().iter().map(|mark| mark.offset).max().unwrap_or(0);
        let OffsetRange { min, max } = self.log.queues().bounds(topic, 0);
        while let Some((offset, is_new)) = self.deferred.timer.next_message(OffsetRange { min, max: max.min(limit) }) {
            let unit = self.read_cq_unit((topic, 0), offset)?;
            if !is_new {
                self.deferred.timer.set_newest(unit.at, unit.size);
                continue;
            }
            budget.spend(1)?;
            let slice = match (unit.size > 0).then(|| self.log.read(unit.at, unit.size as usize)) {
                Some(ReadResult::Ready(slice)) => slice,
                Some(ReadResult::Missing(missing)) => {
                    self.load(missing);
                    return Err(Blocked::Completion);
                }
                // Other nodes may have an intact copy, so wait for a repair. Only a leader gives up on a message.
                _ => return Err(Blocked::Retry),
            };
            let (record, _) = Record::parse(slice.as_ref()).map_err(|_| Blocked::Retry)?;
            if self.deferred.timer.is_new(unit.at) {
                // The leader has already reported a record that is not a valid timer message.
                let _ = self.deferred.timer.enqueue_standby(&record, &self.deferred.progress);
            }
            self.deferred.timer.advance(now, unit.at, unit.size);
        }
        Ok(())
    }
}
