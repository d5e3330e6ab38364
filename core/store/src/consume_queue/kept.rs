//! Extends the queues backward over the kept records.

use super::{ConsumeQueues, MAX_QUEUES, TopicKey};
use crate::is_valid_topic;
use crate::kept::part::Run;
use crate::kept::summary::Summary;
use crate::kept::{Header, KeptLoad, PartId};
use crate::recovery::RecoveredStore;
use skylark_core::prelude::*;

impl ConsumeQueues {
    pub fn add_part(&mut self, id: PartId, header: &Header) {
        let changed = self.kept.insert(id, header);
        self.update_minimums(&changed);
    }

    /// Stops serving a part, and schedules its deletion.
    pub fn remove_part(&mut self, id: PartId) {
        let changed = self.kept.remove(id);
        self.update_minimums(&changed);
    }

    /// Caches or verifies the result of a load.
    pub fn on_part_loaded(&mut self, load: KeptLoad, bytes: &[u8]) {
        let Some(header) = self.kept.on_loaded(load, bytes) else { return };
        self.add_part(load.part, &header);
        self.kept.on_loaded(load, bytes);
    }

    fn update_minimums(&mut self, queues: &[Box<str>]) {
        for name in queues {
            if let Some((topic, id)) = self.parse_queue(name) {
                self.queue(topic, id).kept_min = self.kept.first_from(name, 0);
            }
        }
    }

    fn parse_queue(&mut self, name: &str) -> Option<(TopicKey, u32)> {
        let (topic, id) = name.split_once(':').filter(|(topic, _)| is_valid_topic(topic))?;
        let id = id.parse().ok().filter(|id| *id < MAX_QUEUES)?;
        Some((self.intern(topic), id))
    }
}

impl RecoveredStore {
    /// Adds a stored part. Call this in the order of the IDs.
    ///
    /// A replica that has never had the segments also learns from the parts where their queues end.
    pub fn restore_part(&mut self, id: PartId, header: &Header) {
        self.queues.add_part(id, header);
        for run in header.runs.iter().filter(|run| run.last_at < self.first) {
            match self.queues.parse_queue(&run.queue) {
                Some((topic, id)) => self.queues.advance_empty(topic, id, run.offsets.end),
                None => self.light.restore_run(run),
            }
        }
    }

    /// Like [`Self::restore_part`], for the [remaining](Summary::remaining) parts of a summary. They must precede the log.
    pub fn restore_summary(&mut self, id: PartId, summary: &Summary, remaining: &[(PartId, Header)]) {
        let deleted = summary.parts.len() - remaining.len();
        self.queues.kept.skip_numbers(deleted);
        for (part, header) in remaining {
            self.restore_part(*part, header);
        }
        self.queues.kept.insert_summary(id, summary);
        for entry in summary.lite_topics.iter().filter(|entry| entry.last_part >= deleted) {
            match entry.base.map(|base| base..entry.run.offsets.end) {
                Some(offsets) => self.light.restore_run(&Run { offsets, is_first: true, ..entry.run.clone() }),
                None => self.light.restore_run(&entry.run),
            }
        }
    }
}
