//! Exchanges the catalog with each NameServer, over the connection on which the broker registers.
//!
//! Each side gets the rows after its version. If the digests still differ, as after a restore of the owner, both sides send
//! all their rows. A Raft follower only sends rows, because its own copy changes through the log.

use skylark_core::catalog::{HAS_CATALOG, WATCH_MS, seal};
use skylark_core::ids::{ConnId, RequestId};
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::wire::body::catalog::{Head, Report, SyncRequest, SyncResponse, Text};
use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::request::{Body, CatalogRequest, Request};
use skylark_core::wire::response::Response;
use skylark_store::Store;

use super::context::CatalogContext;
use crate::Broker;
use crate::state::catalog::{SyncError, SyncLink};

/// Time after which an unanswered exchange closes the connection, in ms.
const SYNC_TIMEOUT_MS: u64 = 24_000;

impl<S: Store> Broker<S> {
    /// Returns why a registered broker is not ready.
    pub(crate) fn catalog_unready_reason(&self) -> Option<&'static str> {
        let is_creating = self.config.creates_catalog && self.catalog.adoption.is_some();
        (!self.catalog.links.is_empty() && !self.catalog.has_settled
            || is_creating
            || self.catalog.store.loss.is_some())
        .then_some("the broker is copying the cluster's catalog")
    }

    /// Applies deferred rows, reports this broker's own changes, and starts the exchanges that are due.
    pub(crate) fn drive_catalog(&mut self) {
        if !self.supports_catalog() {
            return;
        }
        let role = Some((self.raft_term(), self.is_slave()));
        if core::mem::replace(&mut self.catalog.role, role) != role {
            let state = &mut self.catalog;
            state.compared = None;
            state.report = Report::default();
            state.report_save = None;
            state.has_reported = false;
            state.deferred.clear();
            state.unchecked.clear();
            state.differing.clear();
            state.links.resize_with(self.links.namesrvs.len(), SyncLink::default);
            state.links.iter_mut().for_each(|link| {
                link.remote = None;
                link.repaired = 0;
                link.is_due = true;
            });
            self.catalog_context().reset_store_state();
        }
        (0..self.catalog.links.len()).for_each(|at| self.catalog_context().track_connection(at));
        self.retry_deferred_rows();
        self.drive_adoption();
        self.drive_store_mark();
        if !self.stopping && self.catalog.deferred.is_empty() {
            self.report_own_changes();
            (0..self.catalog.links.len()).for_each(|at| self.start_exchange(at));
        }
        self.enforce_catalog_users(None);
        self.finish_catalog_waiters();
    }

    fn start_exchange(&mut self, at: usize) {
        let link = &self.catalog.links[at];
        // A new broker registers first, which proves that its name is not taken.
        let can_start = link.is_due && link.pending.is_none() && (link.is_registered || self.tables.catalog.exists());
        let Some(conn) = link.conn.filter(|_| can_start) else { return };
        let with_users = self.config.shares_users();
        let is_follower = self.is_raft_follower();
        let mut request = SyncRequest {
            cluster: self.config.cluster.clone(),
            broker: self.config.name.clone(),
            stamp: self.tables.catalog.stamp(with_users),
            is_owner: self.local().is_catalog_owner(),
            store: self.catalog.store.mark.clone().filter(|_| link.is_store_checked),
            initial_user: self.replaced_initial_user().filter(|_| with_users),
            claim: self.catalog.adoption.as_ref().and_then(|adoption| adoption.claim.clone()),
            offers: if self.catalog.is_founder() { self.catalog.offers.clone() } else { Vec::new() },
            values: self.shared_values(),
            ..SyncRequest::default()
        };
        let link = &mut self.catalog.links[at];
        request.after = (!is_follower).then(|| link.pull.take().unwrap_or(request.stamp.version));
        if link.remote.as_ref().is_none_or(|remote| remote.version == 0) {
            request.members = self.tables.catalog.brokers().map(String::from).collect();
        }
        if let Some(remote) = &link.remote {
            (request.rows, link.push) = self.tables.catalog.page(link.push.unwrap_or(remote.version), with_users);
            if self.catalog.report_save.is_none() && link.sent_report != self.catalog.report.number {
                link.sent_report = self.catalog.report.number;
                request.report = Some(self.catalog.report.clone());
            }
        }
        link.is_due = false;
        let inner = self.config.auth.inner.clone();
        let body = seal::seal(inner.as_ref().map(|inner| &inner.secret), request.encode());
        let sealed_by = inner.as_ref().map(|inner| &*inner.access_key);
        let id = self.send_request(conn, &Request::Catalog(CatalogRequest::Sync { sealed_by, body: Body(&body) }));
        self.catalog.links[at].pending = Some((id, self.now.mono.plus_ms(SYNC_TIMEOUT_MS)));
    }

    /// Handles a response if it belongs to the exchange with a NameServer, and returns whether it did.
    pub(crate) fn on_catalog_response(&mut self, conn: ConnId, id: RequestId, response: &Response<'_>) -> bool {
        let at = self.catalog.links.iter().position(|link| link.conn == Some(conn));
        let Some(at) = at.filter(|_| HAS_CATALOG) else { return false };
        let link = &mut self.catalog.links[at];
        if link.watch.take_if(|watch| *watch == id).is_some() {
            link.is_due |= response.is_success();
        } else if link.pending.take_if(|(pending, _)| *pending == id).is_none() {
            return false;
        } else if !self.stopping {
            let error = self.finish_exchange(at, response).err();
            self.catalog_context().set_sync_error(at, error);
            self.catalog.has_settled |= self.catalog.links[at].is_settled;
            if self.catalog.links[at].watch.is_none() && response.code != Code::REQUEST_CODE_NOT_SUPPORTED {
                let watch = Request::Catalog(CatalogRequest::Sync { sealed_by: None, body: Body(&[]) });
                self.catalog.links[at].watch = Some(self.send_request(conn, &watch));
            }
        }
        self.drive_catalog();
        self.poll_register();
        true
    }

    fn finish_exchange(&mut self, at: usize, response: &Response<'_>) -> Result<(), SyncError> {
        self.catalog.links[at].members = None;
        self.update_offers();
        match response.code {
            Code::SUCCESS => {}
            Code::REQUEST_CODE_NOT_SUPPORTED => return Err("does not support a catalog; upgrade or replace it".into()),
            _ => return Err(format!("refused the catalog: {}", response.remark).as_str().into()),
        }
        let body = seal::open(self.config.auth.inner.as_ref().map(|inner| &inner.secret), response.body);
        let response = body.and_then(|body| SyncResponse::decode(&body).ok());
        let response = response.ok_or("sent a catalog that this broker cannot read; check its version")?;
        if response.stamp.head.id.is_empty() {
            self.on_catalog_missing(at, response);
            return Ok(());
        }
        let yields = self.tables.catalog.head().may_yield_to(&response.stamp.head, self.now.wall);
        if yields && response.is_member && !self.is_raft_follower() {
            self.join_catalog(&response.stamp.head.id);
            return Ok(());
        }
        self.catalog_context().check_membership(&response)?;
        if self.catalog_context().refuse_wrong_store(&response) {
            return Ok(());
        }
        let was_owner = self.local().is_catalog_owner();
        if !self.is_raft_follower() {
            if !self.tables.catalog.exists() && !response.is_member && !self.is_slave() && !self.local().is_unused() {
                self.tables.holder.is_joining = Some(true);
            }
            self.catalog_context().merge_catalog_head(&response.stamp.head);
            response.rows.iter().for_each(|row| self.merge_catalog_row(row));
            response.lockouts.iter().flat_map(|lockouts| &lockouts.items).for_each(|item| self.follow_lockout(item));
        }
        self.catalog_context().plan_next_exchange(at, &response);
        if self.catalog.links[at].is_settled
            && !self.is_raft_follower()
            && self.tables.holder.is_joining.take().is_some()
        {
            self.catalog_context().mark_catalog_changed(None);
        }
        self.drop_settled_offers(response.stamp == self.tables.catalog.stamp(self.config.shares_users()));
        if let Some(registered) = response.registered.as_ref().filter(|_| self.local().is_current_master()) {
            self.follow_rename(registered);
        }
        if let Some(log_end) = self.catalog_context().check_store(at, &response) {
            self.on_restore_detected(log_end);
        }
        if self.local().is_catalog_owner() {
            if !was_owner {
                self.catalog.wake_links();
                self.adopt_own_report();
            }
            response.report.iter().for_each(|report| self.adopt_report(report));
            self.settle_shared_settings(&response);
        }
        self.notify_outdated_routes();
        Ok(())
    }

    /// Returns the value of the initial user if it no longer accepts the initial password.
    fn replaced_initial_user(&self) -> Option<Text> {
        let users = self.tables.access.users();
        let initial = self.config.auth.initial_user.as_ref().filter(|initial| !users.accepts(initial))?;
        Some(users.value(&initial.access_key).unwrap_or_default())
    }

    /// Keeps the role of the owner with a store that was started under another name, unless the former name is in use.
    fn follow_rename(&mut self, registered: &[String]) {
        if self.tables.holder.name == self.config.name {
            return;
        }
        let former = core::mem::replace(&mut self.tables.holder.name, self.config.name.clone());
        self.catalog_context().mark_catalog_changed(None);
        self.create_system_topics(self.now);
        if self.tables.catalog.head().owner == former && !registered.contains(&former) {
            self.take_ownership();
            self.set_broker_state(&former, skylark_core::wire::body::catalog::RETIRED);
        }
    }

    pub(super) fn take_ownership(&mut self) {
        let head = self.tables.catalog.head().clone();
        let head = Head { epoch: head.epoch.saturating_add(1), owner: self.config.name.clone(), ..head };
        self.catalog_context().merge_catalog_head(&head);
        // A new version lets a tool wait until the other servers know the owner.
        self.set_broker_state(&self.config.name.clone(), self.local().broker_state());
        self.adopt_own_report();
    }
}

impl<S: Store> CatalogContext<'_, S> {
    fn track_connection(&mut self, at: usize) {
        let namesrv = &mut self.links.namesrvs[at];
        let link = &mut self.catalog.links[at];
        if let Some(conn) = link.conn.filter(|conn| namesrv.conn() == Some(*conn))
            && link.pending.is_some_and(|(_, deadline)| deadline <= self.now.mono)
        {
            namesrv.disconnect(self.now.mono);
            self.out.push_back(Output::Close { conn });
        }
        if link.conn != namesrv.conn() {
            *link = SyncLink { conn: namesrv.conn(), is_due: true, ..SyncLink::default() };
        }
        if namesrv.registered_version.is_some() && !link.is_registered {
            link.is_registered = true;
            link.is_due = true;
        }
    }

    fn set_sync_error(&mut self, at: usize, mut error: Option<SyncError>) {
        let link = &mut self.catalog.links[at];
        if let Some(error) = &mut error {
            error.message = format!("NameServer {} {}", self.links.namesrvs[at].name, error.message);
            link.remote = None;
            link.is_settled = true;
            if link.error.as_ref() != Some(error) && (self.tables.catalog.exists() || self.config.creates_catalog) {
                self.out.push_back(Output::Event(ServerEvent::CatalogFailed { reason: error.message.clone() }));
            }
        }
        link.error = error;
    }

    /// Checks that this broker may take a NameServer's catalog.
    fn check_membership(&self, response: &SyncResponse) -> Result<(), SyncError> {
        let own = &self.tables.catalog.head().id;
        let id = &response.stamp.head.id;
        let name = &self.config.name;
        if own == id || own.is_empty() && (!self.is_slave || response.is_member || self.local().is_unused()) {
            Ok(())
        } else if own.is_empty() {
            Err(format!("has a catalog that the master of {name} has not joined yet; start that master")
                .as_str()
                .into())
        } else {
            let message = format!(
                "has the catalog of cluster ID {id}, but {name} has that of {own}; check namesrvAddr, then run \
                 `skylark catalog join {name}`, or restart the NameServer if its cluster no longer exists"
            );
            Err(SyncError { message, reason: Some(Reason::MustJoin) })
        }
    }

    fn plan_next_exchange(&mut self, at: usize, response: &SyncResponse) {
        let now = self.now.mono;
        let is_follower = self.is_raft_follower;
        let difference = self.tables.catalog.stamp(self.config.shares_users()).digest ^ response.stamp.digest;
        let link = &mut self.catalog.links[at];
        link.is_due |= link.remote.replace(response.stamp.clone()).is_none();
        link.pull = response.next;
        if link.pull.is_some() || link.push.is_some() || !self.catalog.deferred.is_empty() {
            link.is_due = true;
            return;
        }
        // Further changes reach both copies and leave the difference as it is. Only missing rows make it persist.
        match link.difference.filter(|(known, _)| *known == difference) {
            _ if difference == 0 => {
                link.difference = None;
                link.repaired = 0;
                link.is_settled = true;
            }
            _ if difference == link.repaired => link.is_settled = true,
            None => {
                link.difference = Some((difference, now));
                link.is_due = true;
            }
            Some(_) if !is_follower => {
                link.pull = Some(0);
                link.push = Some(0);
                link.repaired = difference;
                link.is_due = true;
            }
            // An earlier release ignores the rows in the log, so a node that has run one needs a snapshot.
            Some((_, since)) if now.ms_since(since) >= WATCH_MS => {
                link.repaired = difference;
                #[cfg(feature = "raft")]
                self.replication.distrust_tables(self.writer);
            }
            Some(_) => link.is_settled = true,
        }
    }
}
