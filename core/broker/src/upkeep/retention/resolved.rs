//! Reads the resend log, in which the admin commands list the dead letters that they have resent or dismissed.

use skylark_core::ids::QueueOffset;
use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::wire::json::Reader;
use skylark_core::wire::names::RESEND_LOG;
use skylark_store::Store;

use super::scan::{Budget, Pause};
use crate::Broker;
use crate::state::source::Source;

impl<S: Store> Broker<S> {
    /// Runs one step of the reading. Returns `Ok` at the end of the resend log.
    pub(super) fn read_resend_log(&mut self) -> Result<(), Pause> {
        let Some(key) = self.log.queues().topic_key(RESEND_LOG) else { return Ok(()) };
        let mut budget = Budget::new();
        while let (offset, Some(unit)) = self.first_retained_from(&Source::Queue(key, 0), self.limits.resolved.next)? {
            budget.spend(1 + unit.size as usize / 256)?;
            let slice = if unit.size > 0 { self.log.record_at(unit.at)? } else { None };
            let entry = slice.and_then(|slice| parse_entry(Record::parse(slice.as_ref()).ok()?.0.body));
            if let Some((group, numbers)) = entry
                && let [queue_id, bounds @ ..] = &numbers[..]
            {
                let ranges = self.limits.resolved.ranges.entry((group, *queue_id as u32)).or_default();
                for &[start, end] in bounds.as_chunks().0 {
                    // Most entries continue an earlier range.
                    let earlier = ranges.range(..=start).next_back().filter(|(_, earlier_end)| **earlier_end >= start);
                    let known_end = ranges.entry(earlier.map_or(start, |(start, _)| *start)).or_default();
                    *known_end = end.max(*known_end);
                }
            }
            self.limits.resolved.next = offset + 1;
        }
        Ok(())
    }
}

/// Parses `[group, queue ID, [[first, end], ...]]` into the group and all numbers.
fn parse_entry(body: &[u8]) -> Option<(String, Vec<QueueOffset>)> {
    let mut group = None;
    let mut numbers = Vec::new();
    let mut push = |json: &mut Reader<'_>| json.i64().map(|number| numbers.push(number.max(0) as QueueOffset));
    let result = Reader::new(body).list(|json| match group {
        None => json.string().map(|name| group = Some(name)),
        Some(_) if json.at_list() => json.list(|json| json.list(&mut push)),
        Some(_) => push(json),
    });
    result.ok().and(group).map(|group| (group, numbers))
}
