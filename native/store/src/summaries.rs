//! Writes, reads and deletes the [summaries](skylark_store::kept::summary) of the parts, which are files in `kept/`.
//!
//! A summary only saves time and memory, so a failure to write or delete one is no error of the store.

use std::collections::BTreeMap;
use std::io;
use std::mem;
use std::path::PathBuf;

use skylark_core::ids::LogPos;
use skylark_store::kept::summary::{self, LENGTH_BYTES, Summary, SummaryBuilder};
use skylark_store::kept::{Header, KeptLoad, PartId};
use skylark_store::recovery::RecoveredStore;

use super::fs::{self, File as _, FileSystem};
use super::kept::KeptFiles;

const EXTENSION: &str = "summary";
/// A summary closes at this many runs per lite topic. That bounds both the runs that a start reads from the headers, and the
/// share of the others for which it reads an entry.
const RUNS_PER_LITE_TOPIC: u64 = 32;

/// The summaries of a store, and the parts that lack one.
#[derive(Debug, Default)]
pub struct Summaries {
    by_last_part: BTreeMap<PartId, PartId>,
    /// By the hash of the topic.
    pending: BTreeMap<u32, Pending>,
}

#[derive(Debug, Default)]
struct Pending {
    /// The parts without a summary, each with its number of runs of lite topics.
    parts: BTreeMap<PartId, usize>,
    /// The number of runs below which another attempt at a summary is futile.
    min_runs: usize,
}

impl Summaries {
    /// Adds the stored parts to `recovered`, through their summaries where possible.
    pub fn restore<F: FileSystem>(kept: &KeptFiles<'_, F>, recovered: &mut RecoveredStore) -> io::Result<Self> {
        let mut summaries = Self::default();
        let entries = fs::list(kept.0, &kept.dir())?;
        let mut lens: BTreeMap<_, _> =
            entries.iter().filter_map(|file| Some((PartId::parse(&file.name)?, file.len))).collect();
        let ids =
            entries.iter().filter_map(|file| PartId::parse(file.name.strip_suffix(EXTENSION)?.strip_suffix('.')?));
        for id in ids {
            let summary = read_block(kept, id, 0).ok().and_then(|block| Summary::decode(&block));
            // A replica that has reset its log can have parts after the log's start.
            let summary = summary.filter(|_| id.to <= recovered.first);
            let is_stored = |part: PartId| lens.get(&part).is_some_and(|len| *len >= part.len.into());
            let remaining = summary.as_ref().and_then(|summary| summary.remaining(is_stored));
            let (Some(summary), Some(parts @ [.., (last, _)])) = (&summary, remaining) else {
                _ = kept.0.remove(&path(kept, id));
                continue;
            };
            let later = lens.split_off(&parts[0].0);
            summaries.restore_parts(kept, mem::replace(&mut lens, later), recovered)?;
            for (part, _) in parts {
                lens.remove(part);
            }
            recovered.restore_summary(id, summary, parts);
            summaries.by_last_part.insert(*last, id);
        }
        summaries.restore_parts(kept, lens, recovered)?;
        summaries.write_due(kept, recovered.first, recovered.segment);
        Ok(summaries)
    }

    fn restore_parts<F: FileSystem>(
        &mut self,
        kept: &KeptFiles<'_, F>,
        lens: BTreeMap<PartId, u64>,
        recovered: &mut RecoveredStore,
    ) -> io::Result<()> {
        for (id, len) in lens {
            let header = kept.recover_header(id, len)?;
            recovered.restore_part(id, &header);
            self.on_part_stored(id, &header);
        }
        Ok(())
    }

    pub fn on_part_stored(&mut self, id: PartId, header: &Header) {
        let runs = header.runs.iter().filter(|run| run.is_lite()).count();
        if runs > 0 && !header.is_corrupt {
            self.pending.entry(id.topic_hash).or_default().parts.insert(id, runs);
        }
    }

    pub fn on_part_deleted<F: FileSystem>(&mut self, kept: &KeptFiles<'_, F>, id: PartId) {
        if let Some(summary) = self.by_last_part.remove(&id) {
            _ = kept.0.remove(&path(kept, summary));
        }
        if let Some(pending) = self.pending.get_mut(&id.topic_hash) {
            pending.parts.remove(&id);
            if pending.parts.is_empty() {
                self.pending.remove(&id.topic_hash);
            }
        }
    }

    /// Writes the summaries for which enough parts precede `log_start`. Later parts may still be discarded.
    pub fn write_due<F: FileSystem>(&mut self, kept: &KeptFiles<'_, F>, log_start: LogPos, segment: u64) {
        // A store with small segments never has many parts.
        let runs_per_lite_topic = (segment >> 20).clamp(2, RUNS_PER_LITE_TOPIC) as usize;
        for pending in self.pending.values_mut() {
            let due = || pending.parts.iter().take_while(|(id, _)| id.to <= log_start);
            if due().map(|(_, runs)| runs).sum::<usize>() < pending.min_runs {
                continue;
            }
            let mut builder = SummaryBuilder::default();
            for id in due().map(|(id, _)| *id).collect::<Vec<_>>() {
                let Ok(Some(header)) = kept.read_header(id) else { continue };
                builder.add(id, &header);
                if builder.run_count() < runs_per_lite_topic * builder.lite_topic_count() {
                    continue;
                }
                // After a failure, the next start tries these parts again.
                for part in builder.part_ids() {
                    pending.parts.remove(part);
                }
                let written = mem::take(&mut builder).finish().filter(|(summary, bytes)| write(kept, *summary, bytes));
                self.by_last_part.extend(written.map(|(summary, _)| (id, summary)));
            }
            pending.min_runs = (runs_per_lite_topic * builder.lite_topic_count()).max(builder.run_count() * 5 / 4);
        }
        self.pending.retain(|_, pending| !pending.parts.is_empty());
    }
}

fn path<F: FileSystem>(kept: &KeptFiles<'_, F>, summary: PartId) -> PathBuf {
    kept.dir().join(format!("{summary}.{EXTENSION}"))
}

/// Writes a summary, and returns whether that succeeded. Its checksums reveal an interrupted write.
fn write<F: FileSystem>(kept: &KeptFiles<'_, F>, id: PartId, bytes: &[u8]) -> bool {
    let path = path(kept, id);
    let result = fs::write(kept.0, &path, bytes).and_then(|file| file.sync_data());
    if let Err(error) = &result {
        tracing::warn!(%error, "failed to write a summary of kept messages, so the next start is slower");
        _ = kept.0.remove(&path);
    }
    result.is_ok()
}

fn read_block<F: FileSystem>(kept: &KeptFiles<'_, F>, id: PartId, at: u64) -> io::Result<Vec<u8>> {
    let file = kept.0.open(&path(kept, id), false)?;
    let mut start = [0; LENGTH_BYTES];
    fs::read_or_zeros(&file, &mut start, at)?;
    let mut block = vec![0; summary::block_len(start).min(file.size()?.saturating_sub(at)) as usize];
    fs::read_or_zeros(&file, &mut block, at).map(|()| block)
}

/// Reads the runs of a lite topic. If they are unreadable, deletes the summary and returns no bytes.
pub fn load_list<F: FileSystem>(kept: &KeptFiles<'_, F>, load: KeptLoad) -> Vec<u8> {
    let list = read_block(kept, load.part, load.offset as u64).ok().filter(|list| summary::is_intact(list));
    list.unwrap_or_else(|| {
        _ = kept.0.remove(&path(kept, load.part));
        Vec::new()
    })
}
