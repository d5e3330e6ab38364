//! The runs that memory holds only as ranges, because a [summary](super::summary) lists them.
//!
//! A *folded* run spans all offsets of a lite topic in one summary, with any gaps. Its slot is the position of its list, and
//! its part is the last one that has a run. A read within it loads the list, which replaces it by the real runs.
//!
//! Invariant: the parts of a summary have consecutive numbers, including those that were gone at the start.

use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::time::Unix;

use super::read::rebuild_miss;
use super::summary::{Summary, decode_list};
use super::{Kept, KeptLoad, Part, PartId, Purpose, Span};
use crate::CacheMiss;
use crate::light::block::put_all;

/// A summary that has at least one served part.
#[derive(Debug)]
pub(super) struct OpenSummary {
    id: PartId,
    first_part: u64,
    newest: Unix,
    /// Whether a list was unreadable. Readers then get the runs from the parts.
    is_corrupt: bool,
}

impl Kept {
    /// Leaves the numbers of a summary's deleted parts unused.
    pub(crate) fn skip_numbers(&mut self, count: usize) {
        self.last_number += count as u64;
    }

    /// Adds the lite topics of a summary, whose parts were the last to be inserted.
    pub(crate) fn insert_summary(&mut self, id: PartId, summary: &Summary) {
        let first_part = self.last_number + 1 - summary.parts.len() as u64;
        let newest = summary.parts.iter().map(|(_, header)| header.newest).max().unwrap_or_default();
        self.summaries.insert(self.last_number, OpenSummary { id, first_part, newest, is_corrupt: false });
        for entry in &summary.lite_topics {
            let span = entry.run.span(first_part + entry.last_part as u64);
            if self.first_served_part(&span).is_some() {
                let number = self.queues.intern(&entry.run.queue);
                let queue = &mut self.queues.slots[number];
                queue.folded.insert(span);
                queue.base = queue.base.max(entry.base.unwrap_or(0));
            }
        }
    }

    /// Returns the summary of the part with this number, and the number of its last part.
    fn summary_of(&self, part: u64) -> Option<(&u64, &OpenSummary)> {
        self.summaries.range(part..).next().filter(|(_, summary)| summary.first_part <= part)
    }

    /// Returns the first part that may have offsets of a folded run.
    fn first_served_part(&self, span: &Span) -> Option<&Part> {
        let (_, summary) = self.summary_of(span.part)?;
        self.numbered.range(summary.first_part..=span.part).next().map(|(_, numbered)| &*numbered.part)
    }

    /// Returns the folded runs of a queue that end after `offset`, and that still have a part.
    fn folded_after(&self, queue: &str, offset: QueueOffset) -> impl Iterator<Item = (usize, Span, &OpenSummary)> {
        let number = (!self.summaries.is_empty()).then(|| self.queues.number(queue)).flatten();
        number.into_iter().flat_map(move |number| {
            let served =
                self.queues.slots[number].folded.after(offset).filter(|it| self.first_served_part(it).is_some());
            served.filter_map(move |span| Some((number, span, self.summary_of(span.part)?.1)))
        })
    }

    /// Returns a lower bound of the first folded offset at or after `offset`.
    pub(super) fn first_folded_from(&self, queue: &str, offset: QueueOffset) -> Option<QueueOffset> {
        self.folded_after(queue, offset).map(|(_, span, _)| span.first.max(offset)).min()
    }

    /// Returns the end of a queue's folded runs in the summaries before the position `at`, or 0.
    pub(super) fn folded_end_before(&self, queue: &str, at: LogPos) -> QueueOffset {
        let earlier = self.folded_after(queue, 0).filter(|(.., summary)| summary.id.to <= at);
        earlier.last().map_or(0, |(_, span, _)| span.end())
    }

    /// Fails with the next load if a folded run may have one of the offsets from `from` to `end`, and a message that was stored
    /// at or after `since`.
    pub(super) fn require_unfolded(
        &self,
        queue: &str,
        (from, end): (QueueOffset, QueueOffset),
        since: Unix,
    ) -> Result<(), CacheMiss> {
        let mut later = self.folded_after(queue, from);
        let found = later.find(|(_, span, summary)| span.first.max(from) < end && summary.newest >= since);
        let Some((number, span, summary)) = found else { return Ok(()) };
        Err(match self.first_served_part(&span).filter(|_| summary.is_corrupt) {
            Some(part) => rebuild_miss(part.id),
            None => CacheMiss::Kept(KeptLoad {
                part: summary.id,
                offset: span.slot as usize,
                len: 0,
                purpose: Purpose::Runs(number as u32),
            }),
        })
    }

    /// Replaces a folded run of the queue with this number by the runs of its list.
    pub(super) fn unfold(&mut self, load: KeptLoad, number: usize, list: &[u8]) -> Option<()> {
        // Another queue may have taken the number during the load.
        let (folded, last_part) = self.queues.slots.get(number)?.folded.after(0).find_map(|span| {
            let (last_part, summary) = self.summary_of(span.part)?;
            (summary.id == load.part && span.slot as usize == load.offset).then_some((span, *last_part))
        })?;
        let summary = self.summaries.get_mut(&last_part)?;
        let Some(spans) = decode_list(list) else {
            summary.is_corrupt = true;
            return None;
        };
        for span in spans {
            let part = summary.first_part.saturating_add(span.part);
            if let Some(numbered) = self.numbered.get_mut(&part).filter(|_| part <= last_part) {
                put_all(&mut numbered.queues, &[number as u64]);
                self.queues.slots[number].spans.insert(Span { part, ..span });
            }
        }
        self.queues.slots[number].folded.remove(folded.part);
        self.queues.free_if_empty(number);
        Some(())
    }

    /// Forgets the summary of a removed part, unless it has another one.
    pub(super) fn release_summary(&mut self, removed: u64) {
        let Some((&last_part, summary)) = self.summary_of(removed) else { return };
        let parts = summary.first_part..=last_part;
        if self.numbered.range(parts.clone()).next().is_some() {
            return;
        }
        self.summaries.remove(&last_part);
        for number in 0..self.queues.slots.len() {
            let folded = &mut self.queues.slots[number].folded;
            let found = folded.after(0).find(|span| parts.contains(&span.part));
            if let Some(span) = found {
                folded.remove(span.part);
                self.queues.free_if_empty(number);
            }
        }
    }
}
