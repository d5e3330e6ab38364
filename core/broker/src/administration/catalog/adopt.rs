//! Gives a cluster without a catalog one, without an operator (CAT-7).
//!
//! A master proposes a *claim*, which names a cluster ID and an owner, to every NameServer. A NameServer keeps the first
//! proposal, and replaces it only by a lower claim that a broker has seen on another NameServer. A claim never rises, so only
//! the lowest first proposal can be on all of them. Its owner then creates the catalog.
//!
//! An empty store cannot tell a new cluster from one whose NameServers have restarted while its other brokers are down. Its
//! catalog is therefore provisional at first, and gives way when one of those brokers returns.
//!
//! Invariant: a broker creates a catalog only with a cluster ID that all of its NameServers have confirmed.

use skylark_core::prelude::*;
use skylark_core::wire::body::catalog::{ACTIVE, Claim, Head, SyncResponse};
use skylark_store::Store;

use crate::Broker;
use crate::state::catalog::Adoption;

/// Time for which a Raft leader lets a broker with `createCatalog=true` claim first, in ms. Other masters wait twice as long.
const PREFERENCE_MS: u64 = 200;
/// Time after which a master creates the catalog in place of the claim's owner, in ms.
const OWNER_TIMEOUT_MS: u64 = 10_000;
/// Time for which the catalog of an empty store is provisional, in ms.
const PROVISIONAL_MS: i64 = 3_600_000;

impl<S: Store> Broker<S> {
    /// Records the response of a NameServer that has no catalog.
    pub(super) fn on_catalog_missing(&mut self, at: usize, response: SyncResponse) {
        let link = &mut self.catalog.links[at];
        link.is_settled = true;
        link.claim = response.claim;
        link.members = response.registered.map(|names| [names, response.departed].concat());
    }

    /// Takes the next step toward a catalog.
    pub(super) fn drive_adoption(&mut self) {
        let links = &self.catalog.links;
        // This store may be the replacement of a lost one, and any NameServer may still have its catalog.
        let lacks_catalog =
            !links.is_empty() && links.iter().all(|link| link.members.is_some() && link.error.is_none());
        if !lacks_catalog || self.tables.catalog.exists() || self.is_slave() {
            self.catalog.adoption = None;
            return;
        }
        let now = self.now.mono;
        let lowest = links.iter().filter_map(|link| link.claim.clone()).min_by(|a, b| a.id.cmp(&b.id));
        let is_confirmed = lowest.is_some() && links.iter().all(|link| link.claim == lowest);
        let preference = match () {
            () if self.config.creates_catalog => 0,
            () if self.is_raft_node() => 1,
            () => 2,
        };
        let mut adoption = self.catalog.adoption.take().unwrap_or(Adoption { since: now, claim: None, wake_at: None });
        let before = adoption.claim.clone();
        let mut due_at = adoption.since.plus_ms(preference * PREFERENCE_MS);
        match lowest {
            Some(head) if is_confirmed => {
                let is_owner = head.owner == self.config.name;
                due_at = due_at.plus_ms(OWNER_TIMEOUT_MS);
                if is_owner || due_at <= now {
                    // The higher epoch wins if the claim's owner has created the catalog after all.
                    return self.create_catalog(Head { epoch: if is_owner { 1 } else { 2 }, ..head });
                }
                adoption.claim = None;
            }
            Some(head) => adoption.claim = Some(Claim { head, is_seen: true }),
            None if due_at <= now && before.is_none() => {
                let id = self.catalog_context().random_id("cluster ID");
                let provisional_until =
                    self.tables.holder.began_empty.map(|_| self.now.wall.0.saturating_add(PROVISIONAL_MS));
                let head = Head { id, owner: self.config.name.clone(), provisional_until, ..Head::default() };
                adoption.claim = Some(Claim { head, is_seen: false });
            }
            None => {}
        }
        if adoption.claim.is_some() && adoption.claim != before {
            self.catalog.wake_links();
        }
        adoption.wake_at = (now < due_at).then_some(due_at);
        self.catalog.adoption = Some(adoption);
    }

    /// Creates a catalog that this broker owns. No value becomes a definition until all members have reported it, so no
    /// user's rights widen.
    fn create_catalog(&mut self, head: Head) {
        let owner = self.config.name.clone();
        let members: Vec<String> =
            self.catalog.links.iter_mut().filter_map(|link| link.members.take()).flatten().collect();
        self.catalog_context().merge_catalog_head(&Head { owner: owner.clone(), ..head });
        for name in core::iter::once(owner).chain(members) {
            if self.tables.catalog.brokers().all(|known| known != name) {
                self.set_broker_state(&name, ACTIVE);
            }
        }
    }
}
