//! Reads the records of several queues in the order of the log. It follows the queues, so it reads no other records.

use core::ops::Range;

use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_store::consume_queue::CqUnit;
use skylark_store::{ReadResult, Store};

use super::scan::{Budget, Pause};
use crate::Broker;
use crate::state::log::READ_AHEAD_RECORDS;
use crate::state::source::Source;

#[derive(Debug, Default)]
pub(super) struct Merge {
    /// The queues whose next entry is unknown, and the next entries of the others.
    unread: Vec<(Source, QueueOffset)>,
    heads: OrdMap<LogPos, (Source, QueueOffset, CqUnit)>,
}

impl Merge {
    pub(super) fn new(queues: Vec<(Source, QueueOffset)>) -> Self {
        Self { unread: queues, heads: OrdMap::new() }
    }

    pub(super) fn is_done(&self) -> bool {
        self.unread.is_empty() && self.heads.is_empty()
    }

    /// Returns the next offset of each queue that has further records.
    pub(super) fn into_offsets(self) -> Vec<(Source, QueueOffset)> {
        self.heads.into_values().map(|(source, offset, _)| (source, offset)).chain(self.unread).collect()
    }

    /// Moves past the record that [`Broker::peek_merged`] has returned.
    pub(super) fn advance(&mut self) {
        self.unread.extend(self.heads.pop_first().map(|(_, (source, offset, _))| (source, offset + 1)));
    }
}

/// A queue entry, and its record unless that is unreadable.
type Peeked<S> = (CqUnit, Option<<S as Store>::LogSlice>);

impl<S: Store> Broker<S> {
    /// Returns the oldest remaining record in `range`, or `None` at the end.
    pub(super) fn peek_merged(
        &self,
        merge: &mut Merge,
        range: Range<LogPos>,
        budget: &mut Budget,
    ) -> Result<Option<Peeked<S>>, Pause> {
        while let Some((source, next)) = merge.unread.last_mut() {
            budget.spend(1)?;
            match self.first_retained_from(source, *next)? {
                (offset, Some(unit)) if unit.size == 0 => {
                    *next = self.log.repair_blocking_gap().map_or(Ok(offset + 1), Err)?;
                }
                (offset, Some(unit)) if unit.at < range.start => *next = offset + 1,
                (offset, unit) => {
                    let head = merge.unread.pop().zip(unit.filter(|unit| unit.at < range.end));
                    merge.heads.extend(head.map(|((source, _), unit)| (unit.at, (source, offset, unit))));
                }
            }
        }
        let Some((_, (source, offset, unit))) = merge.heads.first_key_value() else { return Ok(None) };
        budget.spend(unit.size as usize / 2048)?;
        match self.log.read(unit.at, unit.size as usize) {
            ReadResult::Ready(slice) => Ok(Some((*unit, Some(slice)))),
            ReadResult::Missing(missing) => {
                let next =
                    (*offset..).take(READ_AHEAD_RECORDS).map_while(|at| self.first_retained_from(source, at).ok()?.1);
                Err(self.log.read_ahead(missing, next.take_while(|unit| unit.at < range.end)).into())
            }
            ReadResult::Corrupt | ReadResult::Trimmed => Ok(Some((*unit, None))),
        }
    }
}
