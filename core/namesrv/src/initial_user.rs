//! Decides when a NameServer with inner credentials creates the user of `initAuthenticationUser`.
//!
//! Invariant (SEC-5): an empty NameServer cannot know whether the initial password was replaced, so it accepts that
//! password only once a master has had the chance to say so.

use alloc::sync::Arc;

use skylark_core::auth::{AccessControl, Users};
use skylark_core::catalog::HAS_CATALOG;
use skylark_core::ids::ConnId;
use skylark_core::wire::body::catalog::Text;

use super::NameServer;

impl NameServer {
    /// Takes a broker's value of the initial user, whose password the broker has replaced.
    pub(super) fn replace_initial_user(&mut self, value: &Text) {
        let Some(initial) = self.config.auth.initial_user.as_ref().filter(|_| self.awaits_initial_user) else { return };
        if self.access.awaited_user().is_some() {
            AccessControl::copy_user(&mut self.access, &initial.access_key, &Users::from_value(Some(value)));
        }
        self.finish_initial_user();
    }

    /// Creates the initial user if `conn` belongs to a master that has exchanged the catalog. A replica may be empty too.
    pub(super) fn add_initial_user_after_exchange(&mut self, conn: ConnId) {
        if self.awaits_initial_user && self.catalogs.has_exchanged(conn) && self.master_conns().any(|it| it == conn) {
            self.add_initial_user();
        }
    }

    /// Creates the initial user for a master that exchanges no catalog, such as Apache's.
    pub(super) fn add_initial_user_without_exchange(&mut self) {
        // Skylark's brokers send their first exchange at once.
        const EXCHANGE_MS: u64 = 1000;
        let mut masters = self.live.values().filter(|live| live.identity.id == 0);
        if self.awaits_initial_user && masters.any(|live| self.now.mono.ms_since(live.last_seen_at) >= EXCHANGE_MS) {
            self.add_initial_user();
        }
    }

    /// Makes the refusal of a missing user final.
    pub(super) fn stop_awaiting_users(&mut self) {
        let is_waiting = self.awaits_initial_user && self.access.awaited_user().is_some();
        if HAS_CATALOG && !is_waiting && AccessControl::set_awaits_users(&mut self.access, false) {
            self.publish_access();
        }
    }

    fn master_conns(&self) -> impl Iterator<Item = ConnId> {
        self.live.values().filter(|live| live.identity.id == 0).map(|live| live.conn)
    }

    fn add_initial_user(&mut self) {
        Arc::make_mut(&mut self.access).add_initial_user(&|name| self.catalogs.has_user(name));
        self.finish_initial_user();
        self.stop_awaiting_users();
    }

    fn finish_initial_user(&mut self) {
        self.awaits_initial_user = false;
        self.save_users();
    }
}
