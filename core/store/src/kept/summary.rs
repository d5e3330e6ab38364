//! The format of a *summary*: a file that lists the runs of consecutive parts by lite topic.
//!
//! Messages that are spread over many lite topics make almost one run per message. A broker that has a summary starts
//! without the headers of its parts, and loads the runs of a lite topic when a reader needs them.
//!
//! ```text
//! block     = length u32 | content | CRC u32
//! directory   a block with each part's ID and ordinary runs, and one entry for each lite topic
//! lists       a block for each lite topic, with its runs
//! ```
//!
//! A summary is derived from the headers of its parts, so it may be deleted at any time.

use skylark_core::backend::MAX_PART_BYTES;
use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::prelude::*;
use skylark_core::time::Unix;

use super::part::{Header, MAX_RECORDS, PartId, Run, put_text, text, time};
use super::queues::Queues;
use super::spans::Span;
use crate::chunks::{append_checksum, strip_checksum};
use crate::light::block::{Fields, put_all};

/// The size of a block's length field.
pub const LENGTH_BYTES: usize = 4;

/// The directory of a summary.
#[derive(Debug)]
pub struct Summary {
    /// The parts in the order of their IDs. The headers have only the runs of ordinary queues.
    pub parts: Vec<(PartId, Header)>,
    pub(crate) lite_topics: Vec<LiteTopicEntry>,
}

/// The extent of one lite topic in the parts of a summary.
#[derive(Debug)]
pub(crate) struct LiteTopicEntry {
    /// One run from the first offset to the last. Its slot is the position of the list in the file.
    pub run: Run,
    /// The offset of the latest record that created the lite topic.
    pub base: Option<QueueOffset>,
    /// The index of the last part that has a run.
    pub last_part: usize,
}

impl Summary {
    /// Decodes the first block of a file.
    pub fn decode(block: &[u8]) -> Option<Self> {
        let fields = &mut content(block)?;
        let parts = (0..fields.number()?).map(|_| read_part(fields)).collect::<Option<Vec<_>>>()?;
        let mut lite_topics = Vec::new();
        let mut list_at = u32::try_from(block.len()).ok()?;
        while !fields.0.is_empty() {
            let run = Run::read(fields, list_at, u32::MAX).filter(Run::is_lite)?;
            let base = fields.offset()?.checked_sub(1);
            let last_part = usize::try_from(fields.number()?).ok().filter(|index| *index < parts.len())?;
            list_at = list_at.checked_add(u32::try_from(fields.number()?).ok()?)?;
            lite_topics.push(LiteTopicEntry { run, base, last_part });
        }
        Some(Self { parts, lite_topics })
    }

    /// Returns the parts that remain, provided that only the oldest ones are gone. Other parts are deleted when they are
    /// replaced, and the summary may then describe messages that the store no longer has.
    pub fn remaining(&self, is_stored: impl Fn(PartId) -> bool) -> Option<&[(PartId, Header)]> {
        let remaining = &self.parts[self.parts.iter().position(|(id, _)| is_stored(*id))?..];
        remaining.iter().all(|(id, _)| is_stored(*id)).then_some(remaining)
    }
}

fn read_part(fields: &mut Fields<'_>) -> Option<(PartId, Header)> {
    let id = PartId::from_numbers(&mut || fields.number())?;
    let topic = text(fields)?;
    let oldest = time(fields)?;
    let newest = time(fields)?;
    let mut bounded = || fields.number().filter(|number| *number <= MAX_PART_BYTES.into());
    let start = bounded()? as usize;
    let index = start..start + bounded()? as usize;
    let count = fields.number()?;
    let mut read_run = || {
        let slot = fields.number()? as u32;
        Run::read(fields, slot, MAX_RECORDS as u32)
    };
    let runs = (0..count).map(|_| read_run()).collect::<Option<_>>()?;
    Some((id, Header { topic, oldest, newest, index, runs, is_corrupt: false }))
}

/// Returns the size of a block, given its first bytes.
pub fn block_len(start: [u8; LENGTH_BYTES]) -> u64 {
    LENGTH_BYTES as u64 + u64::from(u32::from_be_bytes(start))
}

/// Returns whether a block matches its checksum.
pub fn is_intact(block: &[u8]) -> bool {
    content(block).is_some()
}

fn content(block: &[u8]) -> Option<Fields<'_>> {
    // The checksum of no bytes is 0, so a block of zeros would pass.
    strip_checksum(block.get(LENGTH_BYTES..)?).filter(|content| !content.is_empty()).map(Fields)
}

fn put_block(out: &mut Vec<u8>, content: Vec<u8>) {
    let content = append_checksum(content);
    out.extend_from_slice(&(content.len() as u32).to_be_bytes());
    out.extend_from_slice(&content);
}

/// Decodes the list of a lite topic. The part of each run is an index into [`Summary::parts`].
pub(super) fn decode_list(block: &[u8]) -> Option<Vec<Span>> {
    let fields = &mut content(block)?;
    let mut spans = Vec::new();
    while !fields.0.is_empty() {
        let first = fields.offset()?;
        let count = fields.number().filter(|count| (1..=MAX_RECORDS as u64).contains(count))? as u32;
        spans.push(Span { first, count, slot: fields.number()? as u32, part: fields.number()? });
    }
    Some(spans)
}

/// Collects the headers of a new summary.
#[derive(Debug, Default)]
pub struct SummaryBuilder {
    ids: Vec<PartId>,
    parts: Vec<u8>,
    lite_topics: Queues,
    /// The creation and the last record of each of `lite_topics`.
    details: Vec<Details>,
    run_count: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct Details {
    base: Option<QueueOffset>,
    last_at: LogPos,
    last_stored: Unix,
}

impl SummaryBuilder {
    pub fn part_ids(&self) -> &[PartId] {
        &self.ids
    }

    pub fn lite_topic_count(&self) -> usize {
        self.details.len()
    }

    /// Returns the number of runs of lite topics.
    pub fn run_count(&self) -> usize {
        self.run_count
    }

    /// Adds a part. Call this in the order of the IDs.
    pub fn add(&mut self, id: PartId, header: &Header) {
        let ordinary = || header.runs.iter().filter(|run| !run.is_lite());
        let out = &mut self.parts;
        put_all(out, &id.numbers());
        put_text(out, &header.topic);
        put_all(out, &[header.oldest.0 as u64, header.newest.0 as u64]);
        put_all(out, &[header.index.start, header.index.len(), ordinary().count()].map(|number| number as u64));
        for run in ordinary() {
            put_all(out, &[run.slot.into()]);
            run.write(out);
        }
        for run in header.runs.iter().filter(|run| run.is_lite()) {
            let number = self.lite_topics.intern(&run.queue);
            self.lite_topics.slots[number].spans.insert(run.span(self.ids.len() as u64));
            self.details.resize(self.lite_topics.slots.len(), Details::default());
            let details = &mut self.details[number];
            details.base = details.base.max(run.is_first.then_some(run.offsets.start));
            if run.last_at >= details.last_at {
                details.last_at = run.last_at;
                details.last_stored = run.last_stored;
            }
            self.run_count += 1;
        }
        self.ids.push(id);
    }

    /// Returns the summary's ID and its file, unless it has no part or exceeds the format's limits. The ID has the range of
    /// the parts, their number as its length, and the checksum of the directory.
    pub fn finish(self) -> Option<(PartId, Vec<u8>)> {
        let mut directory = Vec::new();
        let mut lists = Vec::new();
        put_all(&mut directory, &[self.ids.len() as u64]);
        directory.extend_from_slice(&self.parts);
        for (queue, Details { base, last_at, last_stored }) in self.lite_topics.slots.into_iter().zip(self.details) {
            let spans: Vec<Span> = queue.spans.after(0).collect();
            let mut list = Vec::new();
            for span in &spans {
                put_all(&mut list, &[span.first, span.count.into(), span.slot.into(), span.part]);
            }
            let list_at = lists.len();
            put_block(&mut lists, list);
            let offsets = spans.iter().map(|span| span.first).min()?..spans.last()?.end();
            u32::try_from(offsets.end - offsets.start).ok()?;
            Run { queue: queue.name.into(), offsets, is_first: false, slot: 0, last_at, last_stored }
                .write(&mut directory);
            let last_part = spans.iter().map(|span| span.part).max()?;
            put_all(&mut directory, &[base.map_or(0, |base| base + 1), last_part, (lists.len() - list_at) as u64]);
        }
        let id = PartId {
            from: self.ids.iter().map(|id| id.from).min()?,
            len: self.ids.len() as u32,
            checksum: crc32fast::hash(&directory),
            ..*self.ids.last()?
        };
        let mut file = Vec::new();
        put_block(&mut file, directory);
        file.append(&mut lists);
        u32::try_from(file.len()).is_ok().then_some((id, file))
    }
}
