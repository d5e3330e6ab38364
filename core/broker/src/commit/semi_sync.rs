//! Decides whether a `SEMI_SYNC_MASTER` waits for a slave or acknowledges sends alone (DUR-3).
//!
//! The master starts alone, and waits for a slave once one has caught up. If no slave then confirms a send within half of
//! `slaveTimeout`, the master continues alone. It waits that long even if the slave has disconnected: by then the
//! NameServers have a store mark beyond the slave's log, so a promotion of that slave reports the loss (CAT-6).

use skylark_core::config::Role;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::time::Instant;
use skylark_store::Store;

use crate::Broker;
use crate::state::log::Watermark;

impl<S: Store> Broker<S> {
    pub(crate) fn is_semi_sync_master(&self) -> bool {
        self.config.role == Role::SemiSyncMaster && !self.is_raft_node()
    }

    /// Switches between waiting for a slave and acknowledging alone. While alone, releases the sends that wait for a slave.
    pub(crate) fn drive_semi_sync(&mut self, now: Instant) {
        if !self.is_semi_sync_master() {
            return;
        }
        let end = self.log.end();
        let visible = self.log.visible();
        let is_awaited = self.log.is_awaited(Watermark::Replicated);
        let confirmed = self.replication.slaves.replicated_offset(1);
        let state = &mut self.replication.semi_sync;
        let was_in_sync = state.is_in_sync;
        let wait_ms = self.config.slave_timeout / 2;
        let reached = state.target.take_if(|(position, _)| confirmed >= Some(*position) || was_in_sync && !is_awaited);
        if !was_in_sync {
            // Under load, a slave never has the whole log. It is in sync if it reaches a recent end well within the timeout.
            state.is_in_sync = confirmed >= Some(end) || reached.is_some_and(|(_, deadline)| now < deadline);
            let next = state.target.or(Some((end, now.plus_ms(wait_ms / 2))));
            state.target = next.filter(|_| confirmed.is_some() && !state.is_in_sync);
        } else if state.target.take_if(|(_, deadline)| *deadline <= now).is_some() {
            state.is_in_sync = false;
        }
        let is_in_sync = state.is_in_sync;
        if is_in_sync && is_awaited && confirmed < Some(visible) {
            state.target.get_or_insert((visible, now.plus_ms(wait_ms)));
        }
        if is_in_sync != was_in_sync {
            self.out.push_back(Output::Event(ServerEvent::SemiSyncChanged { is_in_sync }));
        }
        if let Some(released) = (if is_in_sync { confirmed } else { Some(visible) }).filter(|_| is_awaited) {
            self.log.advance_watermark(Watermark::Replicated, released);
        }
    }
}
