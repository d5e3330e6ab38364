//! Handles the admin requests that read and change the catalog.
//!
//! A cluster-wide change needs the same permissions as the request that makes it on one broker.

use alloc::sync::Arc;

use super::apply::{invalid_value, parse_group};
use crate::state::catalog::SyncLink;
use crate::state::refusals::not_supported;
use crate::state::refusals::{bad_body, not_master};
use crate::{Broker, HandlerResult};
use skylark_core::auth::Users;
use skylark_core::catalog::{Catalog, HAS_CATALOG, MAX_STATUS_WAITERS, PAGE_BYTES, STATUS_WAIT_MS, row_bytes};
use skylark_core::config::SETTINGS;
use skylark_core::ids::Call;
use skylark_core::prelude::*;
use skylark_core::settings;
use skylark_core::wire::body::GroupConfig;
use skylark_core::wire::body::catalog::{
    CatalogFile, CatalogStatus, Head, Holder, Kind, PASSWORDS_DIFFER, RETIRED, Row, STORES, Text,
};
use skylark_core::wire::body::placement::WRITE;
use skylark_core::wire::codes::Code;
use skylark_core::wire::frame::Frames;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::{Admin, Auth, Body, CatalogRequest, Group, Namesrv, Request};
use skylark_store::{Store, Table};

impl<S: Store> Broker<S> {
    pub(crate) fn handle_catalog_request(
        &mut self,
        call: Call,
        request: CatalogRequest<'_>,
    ) -> HandlerResult<S::LogSlice> {
        if !(HAS_CATALOG && self.config.follows_catalog) {
            return Err(not_supported(request.code()));
        }
        self.drive_catalog();
        match request {
            CatalogRequest::Sync { .. } => return Err(not_supported(request.code())),
            CatalogRequest::Status { min_version, .. } => {
                let can_wait = self.supports_catalog() && self.catalog.waiters.len() < MAX_STATUS_WAITERS;
                let Some(version) = min_version.filter(|version| can_wait && !self.has_applied(*version)) else {
                    return Ok(Some(Reply::Body(self.catalog_status().encode())));
                };
                self.catalog.waiters.push((call, version, self.now.mono.plus_ms(STATUS_WAIT_MS)));
                return Ok(None);
            }
            CatalogRequest::Rows { kind, name } => return Ok(Some(Reply::Body(self.visible_rows(kind, name)))),

            _ if !self.supports_catalog() => return Err(illegal(NO_CREDENTIALS)),
            CatalogRequest::Assign { join: Some(_), .. } if self.is_raft_follower() => return Ok(Some(Reply::Done)),
            CatalogRequest::Assign { join: Some(id), .. } => self.join_catalog(id),
            _ if self.is_slave() => return Err(not_master()),
            CatalogRequest::Change { frame } => self.change_cluster(call, frame.0)?,
            CatalogRequest::Define { row } => {
                self.define(call, &Row::decode(row.0).map_err(|error| bad_body("catalog row", &error))?)?;
            }
            CatalogRequest::Unify { kind, name, broker } => self.unify(kind, name, broker)?,

            CatalogRequest::Assign { .. } => self.assign_catalog()?,
        }
        self.enforce_catalog_users(Some(call.conn));
        self.drive_catalog();
        if !self.is_raft_node() {
            self.writer.save_now(&[Table::Catalog]);
        }
        self.reply_when_durable(call, Table::Catalog)
    }

    /// Returns this broker's copy of the catalog.
    pub fn catalog(&self) -> &Catalog {
        &self.tables.catalog
    }

    /// Returns this broker's own value of an item.
    pub fn local_value(&self, kind: Kind, name: &str) -> Option<Text> {
        self.local().value(kind, name)
    }

    pub fn catalog_status(&self) -> CatalogStatus {
        let error = self.catalog.links.iter().find_map(|link| link.error.clone());
        // A broker that reaches no NameServer leaves its changes unchecked.
        let unchecked = self.catalog.unchecked.difference(&self.catalog.differing);
        let unreported = unchecked.filter(|(kind, name)| self.local().needs_report(*kind, name));
        let pending = unreported.chain(&self.catalog.differing).filter(|(_, name)| name != STORES);
        CatalogStatus {
            pending: pending.count() as u64,
            reason: error.as_ref().and_then(|error| error.reason).map(|reason| reason.name().into()),
            error: if self.supports_catalog() { error.map(|error| error.message) } else { Some(NO_CREDENTIALS.into()) },
            ..self.tables.catalog.status(self.config.shares_users())
        }
    }

    pub(super) fn finish_catalog_waiters(&mut self) {
        for (call, version, deadline) in core::mem::take(&mut self.catalog.waiters) {
            if deadline <= self.now.mono || self.has_applied(version) {
                self.queue_reply(call, Reply::Body(self.catalog_status().encode()));
            } else {
                self.catalog.waiters.push((call, version, deadline));
            }
        }
    }

    fn has_applied(&self, version: i64) -> bool {
        let state = &self.catalog;
        let has_report = |keys: &skylark_core::ordered::OrdSet<(Kind, String)>| {
            keys.first().is_some_and(|(kind, _)| !kind.is_placed())
        };
        let is_reported = state.report_save.is_none() && !has_report(&state.differing) && !has_report(&state.unchecked);
        self.tables.catalog.version() >= version
            && (self.is_slave() || is_reported && self.local().is_catalog_committed())
    }

    /// Encodes one row, or a page of the rows with overrides. The value of a user is hidden (SEC-13).
    fn visible_rows(&self, kind: &str, name: Option<&str>) -> Vec<u8> {
        let catalog = &self.tables.catalog;
        let mut rows: Vec<Arc<Row>> = if let Some(name) = name {
            let row = Kind::parse(kind).and_then(|kind| catalog.get(kind, name));
            // The other brokers' rows tell the caller that this release lists what depends on a broker.
            let candidates = row.filter(|row| row.kind == Kind::Broker).into_iter().flat_map(|_| catalog.all_rows());
            row.into_iter()
                .chain(candidates.filter(|row| row.kind == Kind::Broker && row.name != name || depends_on(row, name)))
                .cloned()
                .collect()
        } else {
            let mut bytes = 0;
            let fits = |row: &&Arc<Row>| {
                bytes += row_bytes(row);
                bytes <= 16 * PAGE_BYTES
            };
            catalog.all_rows().filter(|row| has_notable_override(row)).take_while(fits).cloned().collect()
        };
        for row in rows.iter_mut().filter(|row| row.kind == Kind::User).map(Arc::make_mut) {
            let users: Vec<_> =
                catalog.brokers().filter_map(|it| row.value(it)).map(|it| Users::from_value(Some(it))).collect();
            let agree = users.iter().all(|user| user.has_same_password(&users[0], &row.name));
            let values = row.entries.iter_mut().flat_map(|entry| &mut entry.value).chain(&mut row.definition);
            values.for_each(|value| *value = if agree { "" } else { PASSWORDS_DIFFER }.into());
        }
        CatalogFile { head: catalog.head().clone(), rows, ..CatalogFile::default() }.encode()
    }

    fn change_cluster(&mut self, call: Call, frame: &[u8]) -> Result<(), Refusal> {
        let mut bytes = Vec::from(frame);
        let mut frames = Frames::new();
        frames.split(&mut bytes, frame.len()).map_err(|error| bad_body("catalog change", &error))?;
        let request = Request::decode(&frames.get(0, &bytes).ok_or_else(invalid_value)?)?;
        self.permit(call, &request)?;
        let (kind, name) = match request {
            Request::Auth(request) => return self.change_cluster_user(&request),
            Request::Admin(Admin::UpdateConfig { properties }) => return self.change_cluster_settings(properties.0),
            Request::Namesrv(Namesrv::ForgetBroker { broker }) => {
                self.check_owner()?;
                if broker == self.config.name {
                    return Err(illegal(format!("{broker} owns the catalog; first run `skylark catalog move BROKER`")));
                }
                if self.tables.catalog.brokers().any(|name| name == broker) {
                    self.set_broker_state(broker, RETIRED);
                }
                return Ok(());
            }
            Request::Admin(Admin::DeleteTopic { topic }) => (Kind::Topic, topic),
            Request::Group(Group::Delete { group, .. }) => (Kind::Group, group),
            _ => return Err(not_supported(request.code())),
        };
        self.check_owner()?;
        if self.tables.catalog.get(kind, name).is_none() {
            return Ok(());
        }
        let mut draft = self.tables.catalog.draft(kind, name);
        draft.set_all(None);
        self.write_catalog(draft)
    }

    /// Applies a request to the user's definition and to each override.
    fn change_cluster_user(&mut self, request: &Auth<'_>) -> Result<(), Refusal> {
        let name = Users::changed_by(request).filter(|_| self.config.shares_users()).ok_or_else(invalid_value)?;
        let access = Arc::clone(&self.tables.access);
        let now = self.now.wall;
        let own = self.local().value(Kind::User, name);
        if let Err(refusal) = self.check_owner() {
            let after = access.change_value(own.as_ref(), request, now)?;
            if !self.tables.catalog.exists() || Users::restrict(own.as_ref(), after.as_ref()) != after {
                return Err(refusal);
            }
            // The owner compares this time with those in the row, which can come from a clock that is ahead.
            let known = self
                .tables
                .catalog
                .get(Kind::User, name)
                .map_or(0, |row| row.deleted_at.max(row.entry(&self.config.name).map_or(0, |entry| entry.report)));
            let holder = &mut self.tables.holder;
            let at = holder.next_report(now.0.max(known.saturating_add(1)));
            holder.lockouts.retain(|(user, _)| user != name);
            holder.lockouts.push((name.into(), at));
            self.put_user(name, after.as_ref());
            self.catalog_context().mark_catalog_changed(None);
            self.catalog.unchecked.insert((Kind::User, name.into()));
            return Ok(());
        }
        let mut draft = self.tables.catalog.draft(Kind::User, name);
        draft.values.insert(self.config.name.clone(), own);
        let skips_missing = draft.variants().any(|user| user.is_some()) && !matches!(request, Auth::CreateUser { .. });
        for user in draft.variants().filter(|user| user.is_some() || !skips_missing) {
            *user = access.change_value(user.as_ref(), request, now)?;
        }
        self.write_catalog(draft)
    }

    /// Refuses to undo a lockout on this broker before the owner has passed it on to the others.
    pub(crate) fn check_lockout(&self, request: &Auth<'_>) -> Result<(), Refusal> {
        let is_locked_out = |name: &&str| HAS_CATALOG && self.local().locked_out_at(Kind::User, name).is_some();
        let Some(name) = Users::changed_by(request).filter(is_locked_out) else { return Ok(()) };
        let own = self.local().value(Kind::User, name);
        let after = self.tables.access.change_value(own.as_ref(), request, self.now.wall)?;
        if Users::restrict(after.as_ref(), own.as_ref()) == after {
            return Ok(());
        }
        Err(illegal(
            "the catalog's owner has yet to adopt this user's lockout; start it, or run `skylark catalog move`",
        ))
    }

    fn change_cluster_settings(&mut self, properties: &[u8]) -> Result<(), Refusal> {
        self.check_owner()?;
        let config = self.updated_config(properties)?;
        for property in settings::properties(&String::from_utf8_lossy(properties)) {
            let setting = settings::find(SETTINGS, &property.key).ok_or_else(invalid_value)?;
            let mut draft = self.tables.catalog.draft(Kind::Setting, setting.key);
            draft.set_all(Some(&(setting.get)(&config).as_str().into()));
            self.write_catalog(draft)?;
        }
        Ok(())
    }

    fn define(&mut self, call: Call, row: &Row) -> Result<(), Refusal> {
        self.check_owner()?;
        if !self.local().is_cataloged(row.kind, &row.name) {
            return Ok(());
        }
        let mut draft = self.tables.catalog.draft(row.kind, &row.name);
        let definition = row.definition.as_ref().ok_or_else(invalid_value)?;
        let known: Vec<Text> = draft.variants().filter_map(|value| value.clone()).collect();
        for value in row.hosts().map(|(_, value)| value).chain([definition]) {
            self.check_definition(call, row, value, &known)?;
        }
        if row.kind == Kind::Group {
            draft.set_all(Some(definition));
        }
        draft.definition = Some(definition.clone());
        draft.values.extend(row.hosts().map(|(broker, value)| (broker.into(), Some(value.clone()))));
        self.write_catalog(draft)
    }

    /// Validates and authorizes a value of a topic or group. `known` holds the current values.
    fn check_definition(&self, call: Call, row: &Row, value: &Text, known: &[Text]) -> Result<(), Refusal> {
        match row.kind {
            Kind::Topic => self.permit(call, &Request::UpdateTopic { config: self.parse_topic(&row.name, value)? }),
            Kind::Group => {
                let mut group = parse_group(&row.name, value)?;
                // Only a changed hold needs permissions for its topics.
                for known in known.iter().filter_map(|value| parse_group(&row.name, value).ok()) {
                    group.attributes.retain(|attribute| !known.attributes.contains(attribute));
                }
                group.attributes.iter_mut().for_each(|(name, _)| name.insert(0, '+'));
                self.permit(call, &Request::Group(Group::Update { config: Body(&group.encode()) }))?;
                // The table has accepted this broker's own value already, and copying it takes time for each group.
                if self.local().value(Kind::Group, &row.name).as_ref() == Some(value) {
                    return Ok(());
                }
                self.tables.groups.clone().set_all(&self.config, self.now.wall, [group].into())
            }
            _ => Err(invalid_value()),
        }
    }

    fn unify(&mut self, kind: &str, name: &str, broker: &str) -> Result<(), Refusal> {
        self.check_owner()?;
        let kind = Kind::parse(kind).filter(|kind| matches!(kind, Kind::User | Kind::Group | Kind::Setting));
        let kind = kind.ok_or_else(invalid_value)?;
        let catalog = &self.tables.catalog;
        let row = catalog.get(kind, name).filter(|_| catalog.brokers().any(|known| known == broker));
        // Deleting a group deletes messages, so only `skylark group delete` spreads that.
        let has_deleted = |row: &Row| kind == Kind::User && row.deletions().any(|entry| entry.broker == broker);
        let row = row.filter(|row| row.value(broker).is_some() || has_deleted(row)).ok_or_else(|| {
            let broker = broker.escape_debug();
            let kind = kind.name();
            let name = name.escape_debug();
            illegal(format!("the catalog has no {kind} {name} on {broker}; see `skylark catalog show`"))
        })?;
        let mut draft = catalog.draft(kind, name);
        draft.set_all(row.value(broker));
        self.write_catalog(draft)
    }

    fn assign_catalog(&mut self) -> Result<(), Refusal> {
        let is_linked = |link: &SyncLink| link.is_registered && link.is_settled && link.error.is_none();
        if !self.tables.catalog.exists() || !self.catalog.links.iter().any(is_linked) {
            return Err(self.not_linked());
        }
        if self.tables.catalog.head().owner != self.config.name {
            self.take_ownership();
        }
        Ok(())
    }

    pub(super) fn join_catalog(&mut self, id: &str) {
        if self.tables.catalog.head().id != id && !id.is_empty() {
            self.tables.catalog = Catalog::default();
            self.tables.holder = Holder::default();
            self.catalog.role = None;
            self.catalog.offers.clear();
            self.catalog.links.iter_mut().for_each(|link| link.is_settled = false);
            self.catalog_context().merge_catalog_head(&Head { id: id.into(), ..Head::default() });
            self.create_system_topics(self.now);
        }
    }

    fn permit(&self, call: Call, request: &Request<'_>) -> Result<(), Refusal> {
        let access = &self.tables.access;
        let (principal, ip) = self.conn_identity(call.conn);
        if access.is_authentication_enabled() { access.permit(&principal, ip, request) } else { Ok(()) }
    }

    fn check_owner(&self) -> Result<(), Refusal> {
        match &*self.tables.catalog.head().owner {
            _ if self.local().is_catalog_owner() => Ok(()),
            owner if owner.is_empty() || owner == self.config.name => Err(self.not_linked()),
            owner => Err(illegal(format!(
                "only {owner}, which owns the catalog, can make this change; start it, or run `skylark catalog move`"
            ))),
        }
    }

    fn not_linked(&self) -> Refusal {
        let unknown = || "this broker has not compared its catalog with a NameServer's yet; retry the request".into();
        Refusal::new(Code::SERVICE_NOT_AVAILABLE, self.catalog_status().error.unwrap_or_else(unknown))
    }
}

const NO_CREDENTIALS: &str =
    "a broker with authentication needs innerClientAuthenticationCredentials for the catalog; set them on all servers";

/// Returns whether no broker but `broker` has a group's settings, or accepts a topic's messages.
fn depends_on(row: &Row, broker: &str) -> bool {
    let Some(own) = row.entry(broker).and(row.value(broker)) else { return false };
    let mut others = row.hosts().filter(|(host, _)| *host != broker).map(|(_, value)| value);
    match row.kind {
        Kind::Topic => others.all(|value| value.to_topic().is_none_or(|topic| topic.perm & WRITE == 0)),
        Kind::Group => row.definition.as_ref() != Some(own) && others.all(|value| value != own),
        _ => false,
    }
}

/// A group that only some brokers have created automatically behaves the same on all of them. `brokerPermission` stays
/// an override after a broker has returned to service.
fn has_notable_override(row: &Row) -> bool {
    let is_automatic = |value: &Text| value.0.as_bytes() == GroupConfig::new(&row.name).encode();
    let values = || row.hosts().map(|(_, value)| value).chain(&row.definition);
    row.overrides().next().is_some()
        && row.kind != Kind::Home
        && !(row.kind == Kind::Group && values().all(is_automatic))
        && !(row.kind == Kind::Setting && row.name == "brokerPermission" && values().all(|value| &*value.0 == "6"))
}

fn illegal(reason: impl Into<String>) -> Refusal {
    Refusal::new(Code::ILLEGAL_OPERATION, reason)
}
