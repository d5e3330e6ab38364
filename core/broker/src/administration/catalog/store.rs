//! Tells the cluster how much of its log a master has served, and checks a starting master against that *mark* (CAT-6).
//!
//! The NameServers get a mark every second, but keep it only in memory. The catalog gets one less often, because each change
//! makes every broker save its copy.
//!
//! Invariant: a master replaces a mark only after it has compared its store with it, and has saved any resulting loss.

use skylark_core::ids::LogPos;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::wire::body::catalog::{Kind, STORES, StoreMark, SyncResponse, Text};
use skylark_core::wire::body::losses::{Loss, LossCause};
use skylark_store::{Store, Table};

use super::context::CatalogContext;
use crate::Broker;
use crate::state::catalog::StoreState;
use crate::state::catalog::identity::{Baseline, conflict, replica_conflict, successor_id};

/// Minimum interval between two marks, in ms.
const MARK_MS: u64 = 1000;
/// The interval between two marks in the catalog grows to this, in ms.
const MAX_RECORD_MS: u64 = 60_000;
/// A large catalog has longer intervals, so that marks cause its saves at no more than this rate.
const RECORD_BYTES_PER_MS: u64 = 64;

impl<S: Store> Broker<S> {
    /// Advances a master's mark, and schedules its distribution.
    pub(super) fn drive_store_mark(&mut self) {
        self.catalog.store.deadline = None;
        if self.is_slave() {
            // This node has not founded its Raft group after all.
            #[cfg(feature = "raft")]
            if self.replication.raft.as_ref().is_some_and(|node| node.leader().is_some() && !node.is_leader()) {
                self.catalog.opened_end = None;
            }
            return;
        }
        if self.catalog.store.mark.is_none() {
            self.create_mark();
        }
        self.catalog_context().advance_store_mark();
    }

    /// Creates the first mark once the store is checked, and its ID and any loss are durable.
    fn create_mark(&mut self) {
        let holder = &self.tables.holder;
        let is_durable = match self.replication.committed_tables() {
            // The commit also proves that no later leader has made the mark that this log lacks.
            Some(committed) => committed.holder.store_id == holder.store_id,
            None => self.writer.saved_version(Table::Catalog) >= self.catalog.store.id_save,
        };
        if !is_durable || holder.name != self.config.name || !self.catalog.links.iter().any(|it| it.is_store_checked) {
            return;
        }
        let (Some(id), Some(start)) = (holder.store_id.clone(), holder.store_start) else { return };
        if let Some(loss) = self.catalog.store.loss.take() {
            self.report_loss(loss);
        }
        if self.losses.table.is_unaccepted.take().is_some() {
            self.catalog.store.awaits_losses = true;
            self.writer.mark_changed(Table::Losses);
        }
        if (self.catalog.store.has_lost || self.catalog.store.awaits_losses)
            && self.writer.saved_version(Table::Losses) < self.writer.version(Table::Losses)
        {
            return;
        }
        let end = self.catalog.store.baseline.end.min(self.log.visible().0);
        self.catalog.store.is_recorded = self.local().recorded_mark().is_some_and(|old| old.id == id && old.end == end);
        self.catalog.store.mark = Some(StoreMark { id, start, end, started_at: self.statistics.started.wall.0 });
        self.catalog.wake_links();
    }

    /// Sends the NameServers a last mark before a shutdown.
    pub(crate) fn flush_store_mark(&mut self) {
        self.catalog.store.mark_at = self.now.mono;
        // A broker that stops starts no exchange, so the mark cannot wait for a response.
        self.catalog.links.iter_mut().for_each(|link| link.pending = None);
        self.drive_catalog();
    }
}

impl<S: Store> CatalogContext<'_, S> {
    /// Starts over after a change of the broker's role.
    pub(super) fn reset_store_state(&mut self) {
        let is_master = !self.is_slave;
        let end = self.catalog.opened_end.take_if(|_| is_master).unwrap_or(self.log.end()).0;
        let baseline = Baseline { id: self.tables.holder.store_id.clone(), end };
        self.catalog.store = StoreState { baseline, ..StoreState::default() };
        self.catalog.links.iter_mut().for_each(|link| link.is_store_checked = false);
    }

    /// Takes a cloned, swapped or imported store out of service until the next start. Returns whether it is out of service.
    pub(super) fn refuse_wrong_store(&mut self, response: &SyncResponse) -> bool {
        let name = &self.config.name;
        let holder = &self.tables.holder;
        let is_established = holder.name == *name && self.links.namesrvs.iter().any(|link| link.has_registered);
        let has_master = self.is_slave && (!self.is_raft_node || response.masters.iter().any(|(it, _)| it == name));
        let expected = response.store.clone().or_else(|| self.local().recorded_mark());
        let reason = match () {
            () if self.is_unaccepted
                && response.store.is_some()
                && !self.config.takes_over
                && (self.is_raft_node || !self.is_slave) =>
            {
                Some(format!(
                    "this store is an imported backup, and the cluster knows another store of {name}; for a drill, give this broker \
                 its own NameServer; to replace that store, stop its brokers and start this one once with --take-over true"
                ))
            }
            () if is_established => None,
            () if has_master => replica_conflict(name, holder, expected.as_ref()),
            () => conflict(name, holder, expected.as_ref(), &response.masters),
        };
        if let Some(reason) = reason.filter(|_| !self.catalog.is_store_refused) {
            self.catalog.is_store_refused = true;
            self.out.push_back(Output::Event(ServerEvent::StoreRefused { reason }));
        }
        self.catalog.is_store_refused
    }

    /// Compares the store with the marks of earlier masters, and gives it an ID. Returns the end of its log if that
    /// lacks messages.
    pub(super) fn check_store(&mut self, at: usize, response: &SyncResponse) -> Option<LogPos> {
        let link = &self.catalog.links[at];
        if !link.is_registered || !link.is_settled || self.is_raft_follower {
            return None;
        }
        let mut marks: Vec<_> = response.store.clone().into_iter().chain(self.local().recorded_mark()).collect();
        if self.is_slave {
            let is_new = |mark: &&StoreMark| self.tables.holder.store_id.as_ref() != Some(&mark.id);
            if let Some(mark) = marks.first().filter(|mark| is_new(mark) || self.tables.holder.name != self.config.name)
            {
                self.tables.holder.name.clone_from(&self.config.name);
                self.set_store_id(mark.id.clone(), mark.start);
            }
            return None;
        }
        // A store that runs under another name was renamed, and is not lost.
        let is_renamed = |id: &str| response.masters.iter().any(|(name, it)| it == id && *name != self.config.name);
        marks.retain(|mark| mark.started_at != self.statistics.started.wall.0 && !is_renamed(&mark.id));
        let state = &mut self.catalog.store;
        let end = state.baseline.end;
        let missed = marks.iter().find(|mark| !state.has_lost && state.baseline.lacks(mark)).cloned();
        if let Some(mark) = &missed {
            let ranges = if end < mark.end {
                format!("its log had reached physical offset {}, but ended at {end}", mark.end)
            } else {
                format!("physical offsets {}-{} of another store", mark.start, mark.end)
            };
            let cause = if self.config.promote_at == Some(end) { LossCause::Promotion } else { LossCause::Store };
            let loss = Loss { ranges, is_minimum: Some(true), ..Loss::new(cause, "", "") };
            state.has_lost = true;
            state.loss = Some(loss);
            state.mark = None;
            // The entries with which a Raft group starts are no messages.
            let start = if self.stored_count() == 0 { self.log.end().0 } else { end };
            self.set_store_id(successor_id(self.tables.holder.store_id.as_deref(), &self.random_id("store ID")), start);
        } else if self.tables.holder.store_id.is_none() {
            let known = marks.into_iter().find(|mark| mark.end > 0).map(|mark| (mark.id, mark.start));
            let (id, start) = known.unwrap_or_else(|| (self.random_id("store ID"), 0));
            self.set_store_id(id, start);
        }
        let link = &mut self.catalog.links[at];
        link.is_due |= !core::mem::replace(&mut link.is_store_checked, true);
        missed.map(|_| LogPos(end))
    }

    fn set_store_id(&mut self, id: String, start: u64) {
        self.tables.holder.store_id = Some(id);
        self.tables.holder.store_start = Some(start);
        self.mark_catalog_changed(None);
        self.catalog.store.id_save = self.writer.version(Table::Catalog);
    }

    fn advance_store_mark(&mut self) {
        let now = self.now.mono;
        let count = self.stored_count();
        let state = &mut self.catalog.store;
        let Some(mark) = &mut state.mark else { return };
        // Only messages advance the mark. In a Raft group, recording it would otherwise advance it again.
        if core::mem::replace(&mut state.stored_count, count) != count {
            state.messages_end = self.log.end().0;
        }
        let end = state.messages_end.min(self.log.visible().0);
        if mark.end < end && now < state.mark_at {
            state.deadline = Some(state.mark_at);
        } else if mark.end < end {
            mark.end = end;
            state.mark_at = now.plus_ms(MARK_MS);
            state.is_recorded = false;
            self.catalog.links.iter_mut().for_each(|link| link.is_due = true);
        }
        if !state.is_recorded && now < state.record_at {
            state.deadline = state.deadline.or(Some(state.record_at));
        } else if !state.is_recorded {
            state.recorded = Some(Text::from_bytes(&mark.encode()));
            state.is_recorded = true;
            state.record_at =
                now.plus_ms(state.record_ms.max(self.tables.catalog.bytes() as u64 / RECORD_BYTES_PER_MS));
            state.record_ms = (2 * state.record_ms).clamp(MARK_MS, MAX_RECORD_MS);
            self.catalog.unchecked.insert((Kind::Home, STORES.into()));
        }
    }

    /// Returns the number of messages that this process has stored.
    fn stored_count(&self) -> u64 {
        let [[.., stored], _] = self.statistics.totals();
        stored
    }
}
