//! Reports the corrupt parts of the kept records, and delays their readers while a replica may supply a copy (STO-3).
//!
//! A reader that finds corruption asks for the whole part. The log holds that load back until the repair has ended, so the
//! reader waits as it would for slow storage.

use super::Log;
use skylark_core::ordered::OrdMap;
use skylark_core::output::ServerEvent;
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_store::kept::{Corruption, KeptLoad, PartId, Purpose};
use skylark_store::{CacheMiss, Store, StoreRequest};

/// A load that waits for the repair of its part.
#[derive(Debug)]
pub struct DelayedLoad {
    part: PartId,
    request: StoreRequest,
    deadline: Instant,
}

impl<S: Store, A> Log<S, A> {
    /// Returns a load that can start now. Otherwise starts it when its part is repaired, or at the deadline.
    pub fn delay_for_repair(&mut self, request: StoreRequest, deadline: Instant) -> Option<StoreRequest> {
        match request {
            StoreRequest::Load { miss: CacheMiss::Kept(KeptLoad { part, purpose: Purpose::Rebuild, .. }), .. }
                if self.awaits_repair(part) =>
            {
                self.delayed_loads.push(DelayedLoad { part, request, deadline });
                None
            }
            request => Some(request),
        }
    }

    fn awaits_repair(&self, part: PartId) -> bool {
        self.kept().corrupt.get(&part).is_some_and(|corruption| !corruption.is_skipped)
    }

    /// Returns the corrupt parts that readers wait for.
    pub fn awaited_parts(&self) -> impl Iterator<Item = PartId> {
        self.delayed_loads.iter().map(|load| load.part)
    }

    /// Returns a load that waits for the repair of a part whose header may lack offsets.
    pub(super) fn part_blocking_gap(&self) -> Option<CacheMiss> {
        let (part, _) = self.kept().corrupt.iter().find(|(_, corruption)| !corruption.is_skipped)?;
        Some(CacheMiss::Kept(KeptLoad::whole(*part, Purpose::Rebuild)))
    }

    pub fn corrupt_parts_mut(&mut self) -> &mut OrdMap<PartId, Corruption> {
        &mut self.queues.kept.corrupt
    }

    /// Records that a part cannot be read.
    pub fn on_part_unreadable(&mut self, part: PartId) {
        self.queues.kept.mark_corrupt(part);
        self.update_corrupt_parts();
    }

    /// Lets readers skip the corrupt records of the parts that they have waited for too long.
    pub fn expire_delayed_loads(&mut self, now: Instant) {
        while let Some(load) = self.delayed_loads.iter().find(|load| load.deadline <= now) {
            self.skip_corrupt_records(load.part);
        }
    }

    /// Lets readers skip the corrupt records of a part, until a later repair succeeds.
    pub fn skip_corrupt_records(&mut self, part: PartId) {
        if let Some(corruption) = self.queues.kept.corrupt.get_mut(&part) {
            corruption.is_skipped = true;
        }
        self.update_corrupt_parts();
    }

    /// Reports the newly found corrupt parts, and starts the loads that no longer wait for a repair.
    pub fn update_corrupt_parts(&mut self) {
        let mut found = Vec::new();
        for (part, corruption) in self.queues.kept.corrupt.iter_mut().filter(|(_, state)| !state.is_reported) {
            corruption.is_reported = true;
            corruption.is_skipped = !self.repairs.has_replicas;
            found.push(*part);
        }
        for part in found {
            let topic = self.kept().part(part).map_or_default(|part| part.topic.clone());
            self.events.push_back(ServerEvent::KeptFileCorrupt { part, topic });
        }
        while let Some(index) = self.delayed_loads.iter().position(|load| !self.awaits_repair(load.part)) {
            self.requests.push_back(self.delayed_loads.remove(index).request);
        }
    }
}
