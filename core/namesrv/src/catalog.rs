//! A NameServer's copies of its clusters' catalogs, which it keeps only in memory.
//!
//! The NameServer takes rows from any broker and passes them to the others. It also passes each broker's report to the
//! owner, and the lockouts in it to everyone. From the rows, it learns the users, the homes of lite topics, and the topics
//! of the brokers that are down.

use alloc::sync::Arc;

use skylark_core::auth::{AccessControl, Users};
use skylark_core::backend::Table;
use skylark_core::catalog::{self, Catalog, HAS_CATALOG, MAX_STATUS_WAITERS, STATUS_WAIT_MS, WATCH_MS, seal};
use skylark_core::config::shared::{SHARED_SETTINGS, is_shared};
use skylark_core::ids::{Call, ConnId};
use skylark_core::ordered::OrdMap;
use skylark_core::output::Output;
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::body::catalog::{
    CatalogStatus, Claim, Head, Kind, Report, ReportItem, Row, StoreMark, SyncRequest, SyncResponse,
};
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::CatalogRequest;
use skylark_core::wire::sign::Secret;
use skylark_core::wire::types::RegisterBroker;

use super::departed::Identity;
use super::{HandlerResult, LiveBroker, NameServer};

/// Maximum number of clusters with a catalog (SEC-10).
const MAX_CATALOGS: usize = 256;
/// Maximum length of a cluster name, a cluster ID or an owner's name, in bytes.
const MAX_NAME_BYTES: usize = 1024;
const MAX_STORE_ID_BYTES: usize = 64;
const MAX_OFFER_BYTES: usize = 16;
/// Maximum size of an exchange that waits for probes. A broker's first exchange has no rows.
const MAX_HELD_BYTES: usize = 8 << 10;

/// The copies, and the brokers that exchange them.
#[derive(Debug, Default)]
pub(super) struct Catalogs {
    /// By cluster name.
    copies: OrdMap<String, Catalog>,
    /// The head that each cluster without a catalog will get. A claim lasts until the catalog exists.
    claims: OrdMap<String, Head>,
    followers: OrdMap<ConnId, Follower>,
    /// The exchanges that wait for probes, each with its signer and body; see [`NameServer::must_await_probes`].
    held: OrdMap<ConnId, (Call, Option<String>, Vec<u8>)>,
    /// The latest mark of each broker name in a catalog, and the connection that sent it.
    stores: OrdMap<String, (ConnId, StoreMark)>,
    /// The reported lockouts that the owner has yet to adopt, by cluster and user. They outlast their brokers' connections.
    lockouts: OrdMap<(String, String), ReportItem>,
    /// The number of reports received so far.
    report_count: u64,
    /// The status requests that wait for a cluster's version, each with its deadline.
    waiters: Vec<(Call, String, i64, Instant)>,
}

#[derive(Debug, Default)]
struct Follower {
    /// Empty until the first successful exchange.
    cluster: String,
    /// The request that waits for news, and its deadline.
    watch: Option<(Call, Instant)>,
    has_news: bool,
    /// Whether the masters have been probed for this broker.
    has_probed: bool,
    /// The version of the broker's copy at its last exchange, which is 0 without rows.
    version: i64,
    offers: Vec<(String, String)>,
    values: Vec<(String, String)>,
    /// Whether the broker was registered at its last exchange.
    was_registered: bool,
    /// The broker's report, with its serial number on this NameServer and the size of its message.
    report: Option<(u64, usize, Report)>,
    /// If the broker is the owner, the serial number of the last report that it has received.
    adopted: Option<u64>,
}

impl Catalogs {
    pub fn exists(&self) -> bool {
        HAS_CATALOG && !self.copies.is_empty()
    }

    pub fn has_exchanged(&self, conn: ConnId) -> bool {
        self.followers.get(&conn).is_some_and(|follower| !follower.cluster.is_empty())
    }

    /// Returns whether a catalog has a user, or its deletion.
    pub fn has_user(&self, name: &str) -> bool {
        self.copies.values().any(|copy| copy.get(Kind::User, name).is_some())
    }

    pub fn on_closed(&mut self, conn: ConnId) {
        if HAS_CATALOG {
            self.followers.remove(&conn);
            self.held.remove(&conn);
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        let watches = self.followers.values().filter_map(|follower| follower.watch).map(|(_, at)| at);
        watches.chain(self.waiters.first().map(|(.., at)| *at)).min()
    }

    /// Returns the size of all rows and reports.
    fn bytes(&self) -> usize {
        let reports = self.followers.values().flat_map(|follower| &follower.report).map(|(_, bytes, _)| *bytes);
        reports.chain(self.copies.values().map(Catalog::bytes)).sum()
    }

    /// Keeps a proposal if it is the first, or a lower one that another NameServer has. Returns the claim that holds.
    fn claim(&mut self, cluster: &str, proposal: Option<&Claim>) -> Option<Head> {
        let is_accepted = |Claim { head, is_seen }: &&Claim| match self.claims.get(cluster) {
            _ if head.id.is_empty() || head.id.len() + head.owner.len() > MAX_NAME_BYTES => false,
            Some(held) => *is_seen && head.id < held.id,
            None => self.claims.len() < MAX_CATALOGS,
        };
        if let Some(Claim { head, .. }) = proposal.filter(is_accepted) {
            self.claims.insert(cluster.into(), head.clone());
            self.announce(cluster, |_| true);
        }
        self.claims.get(cluster).cloned()
    }

    fn announce(&mut self, cluster: &str, to: impl Fn(&Follower) -> bool) {
        for follower in self.followers.values_mut().filter(|follower| follower.cluster == cluster) {
            follower.has_news |= to(follower);
        }
    }
}

impl NameServer {
    /// Returns this NameServer's copy of a cluster's catalog.
    pub fn catalog(&self, cluster: &str) -> Option<&Catalog> {
        self.catalogs.copies.get(cluster)
    }

    pub(super) fn handle_catalog_request(&mut self, call: Call, request: CatalogRequest<'_>) -> HandlerResult {
        let now = self.now.mono;
        let reply = match request {
            CatalogRequest::Sync { body, .. } if body.0.is_empty() => {
                let warm_at = self.started_at.plus_ms(self.config.warm_up_ms);
                let deadline = if now < warm_at { warm_at } else { now.plus_ms(WATCH_MS) };
                self.catalogs.followers.entry(call.conn).or_default().watch = Some((call, deadline));
                None
            }
            CatalogRequest::Sync { sealed_by, body } => self.exchange_catalog(call, sealed_by, body.0)?,
            CatalogRequest::Status { cluster, min_version: Some(version) }
                if self.catalogs.waiters.len() < MAX_STATUS_WAITERS && cluster.len() <= MAX_NAME_BYTES =>
            {
                self.catalogs.waiters.push((call, cluster.into(), version, now.plus_ms(STATUS_WAIT_MS)));
                None
            }
            CatalogRequest::Status { cluster, .. } => Some(self.catalog_status(cluster).encode()),
            _ => return Err(Refusal::new(Code::REQUEST_CODE_NOT_SUPPORTED, "only brokers accept this request")),
        };
        self.finish_catalog_waiters();
        Ok(reply.map(Reply::Body))
    }

    /// Refuses a broker that missed its retirement. A master learns of it from the catalog, and a new store can then
    /// register under the name. A replica would take keys that no master serves.
    pub(super) fn check_not_retired(&self, conn: ConnId, broker: &RegisterBroker) -> Result<(), Refusal> {
        let row = self.catalog(&broker.cluster).and_then(|copy| copy.get(Kind::Broker, &broker.name));
        let Some(row) = row.filter(|row| catalog::is_retirement(row) && !self.routes.has_broker(&row.name)) else {
            return Ok(());
        };
        let version = self.catalogs.followers.get(&conn).map_or(0, |follower| follower.version);
        if broker.id == 0 && (version == 0 || version >= row.version) {
            return Ok(());
        }
        let reason = "this broker name is retired; stop this broker, or to use the name again, start its master with an empty store";
        Err(Refusal::new(Code::ILLEGAL_OPERATION, reason))
    }

    /// Returns whether no one expects a replica back. It may have registered before this NameServer had the catalog.
    pub(super) fn is_retired_replica(&self, identity: &Identity) -> bool {
        identity.id != 0 && self.is_retired(&identity.cluster, &identity.name)
    }

    fn is_retired(&self, cluster: &str, name: &str) -> bool {
        self.catalog(cluster)
            .and_then(|copy| copy.get(Kind::Broker, name))
            .is_some_and(|row| catalog::is_retirement(row))
    }

    fn catalog_status(&self, cluster: &str) -> CatalogStatus {
        self.catalog(cluster).unwrap_or(&Catalog::default()).status(self.requires_sealing())
    }

    fn requires_sealing(&self) -> bool {
        self.config.auth.authentication || self.config.auth.inner.is_some()
    }

    pub(super) fn finish_catalog_waiters(&mut self) {
        let now = self.now.mono;
        for follower in self.catalogs.followers.values_mut() {
            if let Some((call, _)) = follower.watch.take_if(|(_, deadline)| follower.has_news || *deadline <= now) {
                follower.has_news = false;
                self.out.push_back(Output::Reply { call, reply: Reply::Done });
            }
        }
        for (call, cluster, version, deadline) in core::mem::take(&mut self.catalogs.waiters) {
            if deadline <= now || self.catalog(&cluster).map_or(0, Catalog::version) >= version {
                self.out.push_back(Output::Reply { call, reply: Reply::Body(self.catalog_status(&cluster).encode()) });
            } else {
                self.catalogs.waiters.push((call, cluster, version, deadline));
            }
        }
    }

    /// Offers the reports to the owner again, because one may have arrived before the rows that it is based on.
    pub(super) fn repeat_reports(&mut self) {
        let has_reports = self.catalogs.followers.values().any(|follower| follower.report.is_some());
        for owner in self.catalogs.followers.values_mut().filter(|follower| has_reports && follower.adopted.is_some()) {
            owner.adopted = Some(0);
            owner.has_news = true;
        }
    }

    /// Runs the held exchanges again, after a master has responded or left.
    pub(super) fn resume_exchanges(&mut self) {
        if !HAS_CATALOG {
            return;
        }
        for (call, sealed_by, body) in core::mem::take(&mut self.catalogs.held).into_values() {
            let reply = match self.exchange_catalog(call, sealed_by.as_deref(), &body) {
                Ok(response) => response.map(Reply::Body),
                Err(refusal) => Some(Reply::Refused(refusal)),
            };
            self.out.extend(reply.map(|reply| Output::Reply { call, reply }));
        }
    }

    /// Returns the response, or `None` if the exchange is held.
    fn exchange_catalog(
        &mut self,
        call: Call,
        sealed_by: Option<&str>,
        sealed: &[u8],
    ) -> Result<Option<Vec<u8>>, Refusal> {
        let conn = call.conn;
        let mut secrets = sealed_by.into_iter().flat_map(|key| self.access.peer_secrets(key, self.now.wall));
        let opened = secrets.find_map(|secret| Some((secret.clone(), seal::open(Some(secret), sealed)?)));
        drop(secrets);
        let (secret, body): (Option<Secret>, _) = opened.unzip();
        let with_users = self.requires_sealing();
        let is_trusted = secret.is_some() == with_users && sealed_by.is_some() == with_users;
        let body = is_trusted.then(|| body.unwrap_or_else(|| sealed.into())).ok_or_else(|| {
            let reason = "the two servers have different innerClientAuthenticationCredentials; set the same on both";
            Refusal::new(Code::NO_PERMISSION, reason)
        })?;
        let mut request = SyncRequest::decode(&body).map_err(|error| super::admin::invalid_body("catalog", &error))?;
        request.rows.retain(|row| with_users || row.kind != Kind::User);
        let cluster = &request.cluster;
        let head = &request.stamp.head;
        if [cluster, &head.id, &head.owner].iter().any(|name| name.len() > MAX_NAME_BYTES)
            || self.catalog(cluster).is_none() && self.catalogs.copies.len() >= MAX_CATALOGS
            || self.catalogs.bytes() > 2 * catalog::MAX_BYTES
        {
            let reason = "the NameServer has reached its limit of 256 catalogs or 512 MiB; restart it";
            return Err(Refusal::new(Code::SYSTEM_BUSY, reason));
        }
        if sealed.len() <= MAX_HELD_BYTES && self.must_await_probes(conn, &request) {
            self.catalogs.held.insert(conn, (call, sealed_by.map(String::from), sealed.into()));
            return Ok(None);
        }
        let follower = self.catalogs.followers.entry(conn).or_default();
        follower.version = request.stamp.version;
        for values in [&mut request.offers, &mut request.values] {
            values.retain(|(key, value)| is_shared(key) && value.len() <= MAX_OFFER_BYTES);
            values.truncate(SHARED_SETTINGS.len());
        }
        follower.values.clone_from(&request.values);
        let has_new_offers = core::mem::replace(&mut follower.offers, request.offers.clone()) != request.offers;
        let is_first = core::mem::replace(&mut follower.cluster, cluster.clone()).is_empty();
        let has_registered = !follower.was_registered && self.live.values().any(|live| live.conn == conn);
        follower.was_registered |= has_registered;
        if is_first || has_registered || has_new_offers {
            // A broker may be waiting to create the catalog until all others support one. The owner needs the offers.
            self.catalogs.announce(cluster, |_| true);
        }
        let mut response = SyncResponse { registered: self.following_brokers(cluster), ..SyncResponse::default() };
        // A provisional catalog stays until the first rows of the older one arrive.
        let yields = self.yields_to(&request);
        if yields && !request.rows.is_empty() {
            self.catalogs.copies.remove(cluster);
            // The replacements have no rows of this catalog yet, so they lack the topics that it has for them.
            let others =
                self.catalogs.followers.iter_mut().filter(|(other, it)| **other != conn && it.cluster == *cluster);
            others.for_each(|(_, follower)| follower.version = 0);
        } else if yields {
            response.stamp.head = head.clone();
            return Ok(Some(seal::seal(secret.as_ref(), response.encode())));
        }
        let is_foreign = !head.id.is_empty() && self.catalog(cluster).is_some_and(|copy| copy.head().id != head.id);
        if let Some((copy, after)) = self.catalog(cluster).zip(request.after).filter(|_| !is_foreign) {
            (response.rows, response.next) = copy.page(after, with_users);
        }
        if self.catalog(cluster).is_none() && request.rows.is_empty() {
            // A copy starts with its first rows. A broker with an empty store would take a bare head for the whole catalog.
            response.stamp.head = head.clone();
            if self.catalogs.followers.values().any(|follower| follower.cluster == *cluster && follower.version > 0) {
                response.registered = None;
            }
            response.departed = self.departed.names(cluster).map(String::from).collect();
            response.claim = self.catalogs.claim(cluster, request.claim.as_ref());
        } else if !is_foreign && !head.id.is_empty() {
            self.merge_catalog(&request);
            response.report = self.exchange_reports(conn, &request, body.len());
            if request.is_owner {
                let followers = self.catalogs.followers.values().filter(|follower| follower.cluster == *cluster);
                response.offers = followers.flat_map(|follower| follower.offers.clone()).collect();
                response.values = response.registered.as_ref().map_or_default(|names| self.all_values(cluster, names));
            }
            self.record_store(conn, &request);
            self.record_lockouts(&request);
            response.lockouts = self.pending_lockouts(cluster);
            response.lockouts.iter().for_each(|lockouts| self.apply_lockouts(cluster, lockouts));
        }
        if let Some(value) = request.initial_user.as_ref().filter(|_| with_users) {
            self.replace_initial_user(value);
        }
        self.add_initial_user_after_exchange(conn);
        if !self.live.is_empty() {
            self.stop_awaiting_users();
        }
        if let Some(copy) = self.catalog(cluster) {
            response.stamp = copy.stamp(with_users);
            response.is_member = copy.get(Kind::Broker, &request.broker).is_some();
        }
        response.store = self.catalogs.stores.get(&request.broker).map(|(_, mark)| mark.clone());
        for LiveBroker { conn, identity, .. } in self.masters(cluster) {
            let store = self.catalogs.stores.get(&identity.name).filter(|(sender, _)| sender == conn);
            response.masters.push((identity.name.clone(), store.map_or_default(|(_, mark)| mark.id.clone())));
        }
        Ok(Some(seal::seal(secret.as_ref(), response.encode())))
    }

    /// Returns whether the cluster's catalog was created by replacements of lost stores, and the sender has the original.
    fn yields_to(&self, SyncRequest { cluster, broker, stamp, members, .. }: &SyncRequest) -> bool {
        self.catalog(cluster).is_some_and(|copy| {
            copy.head().may_yield_to(&stamp.head, self.now.wall)
                && stamp.version > 0
                && copy.brokers().all(|name| name != broker && members.iter().any(|member| member == name))
        })
    }

    /// A store of this cluster that arrives under a new name is a clone if its former name still runs, and is otherwise
    /// renamed. A host that vanished leaves its connection open, so each master must first respond to a probe or expire.
    fn must_await_probes(&mut self, conn: ConnId, SyncRequest { cluster, broker, stamp, .. }: &SyncRequest) -> bool {
        let has_new_name = |copy: &Catalog| copy.head().id == stamp.head.id && copy.get(Kind::Broker, broker).is_none();
        if !self.catalog(cluster).is_some_and(has_new_name) || self.live.values().any(|live| live.conn == conn) {
            return false;
        }
        if !core::mem::replace(&mut self.catalogs.followers.entry(conn).or_default().has_probed, true) {
            let unprobed = self.masters(cluster).filter(|live| self.pending_probe(live).is_none());
            for master in unprobed.map(|live| live.conn).collect::<Vec<_>>() {
                self.probe(self.now.mono, master);
            }
        }
        self.masters(cluster).any(|live| self.pending_probe(live).is_some())
    }

    /// Keeps the mark of a member's registered master.
    fn record_store(&mut self, conn: ConnId, SyncRequest { cluster, broker, store, .. }: &SyncRequest) {
        if let Some(mark) = store.as_ref().filter(|mark| mark.id.len() <= MAX_STORE_ID_BYTES)
            && self.masters(cluster).any(|live| live.conn == conn && live.identity.name == *broker)
            && self.catalog(cluster).is_some_and(|copy| copy.brokers().any(|name| name == broker))
        {
            self.catalogs.stores.insert(broker.clone(), (conn, mark.clone()));
        }
    }

    fn masters(&self, cluster: &str) -> impl Iterator<Item = &LiveBroker> {
        let holders =
            self.live.iter().filter(|(address, live)| self.routes.holder(&live.identity.name, 0) == Some(address));
        holders.map(|(_, live)| live).filter(move |live| live.identity.cluster == cluster)
    }

    /// Returns the cluster's registered broker names, if all have had time to register and exchange the catalog.
    fn following_brokers(&self, cluster: &str) -> Option<Vec<String>> {
        if self.now.mono.ms_since(self.started_at) < self.config.warm_up_ms {
            return None;
        }
        let follows = |conn| self.catalogs.followers.get(conn).is_some_and(|follower| follower.cluster == cluster);
        let brokers = self.live.values().filter(|live| live.identity.cluster == cluster);
        brokers.map(|live| follows(&live.conn).then(|| live.identity.name.clone())).collect()
    }

    /// Returns each distinct value of the shared settings. Returns none if a node is missing from the `registered` ones, or
    /// runs Skylark 0.2.
    fn all_values(&self, cluster: &str, registered: &[String]) -> Vec<(String, String)> {
        let followers = || self.catalogs.followers.values().filter(|follower| follower.cluster == cluster);
        let mut members = self.catalog(cluster).into_iter().flat_map(Catalog::brokers);
        let is_complete = followers().all(|follower| !follower.values.is_empty())
            && members.all(|member| registered.iter().any(|name| name == member))
            && self.departed.names(cluster).next().is_none();
        let mut values = Vec::new();
        for value in followers().filter(|_| is_complete).flat_map(|follower| &follower.values) {
            if !values.contains(value) {
                values.push(value.clone());
            }
        }
        values
    }

    /// Stores the sender's report. If the sender is the owner, returns the next report that it has not received.
    fn exchange_reports(&mut self, conn: ConnId, request: &SyncRequest, bytes: usize) -> Option<Report> {
        let catalogs = &mut self.catalogs;
        if let Some(report) = &request.report {
            catalogs.report_count += 1;
            let report = (!report.items.is_empty()).then(|| (catalogs.report_count, bytes, report.clone()));
            catalogs.followers.get_mut(&conn)?.report = report;
            catalogs.announce(&request.cluster, |follower| follower.adopted.is_some());
        }
        let sender = catalogs.followers.get_mut(&conn)?;
        sender.adopted = request.is_owner.then(|| sender.adopted.unwrap_or(0));
        sender.has_news = false;
        let adopted = sender.adopted?;
        let followers = catalogs.followers.values().filter(|follower| follower.cluster == request.cluster);
        let reports = followers.flat_map(|follower| &follower.report).filter(|(serial, ..)| *serial > adopted);
        let (serial, _, report) = reports.min_by_key(|(serial, ..)| *serial)?.clone();
        let sender = catalogs.followers.get_mut(&conn)?;
        sender.adopted = Some(serial);
        sender.has_news = true;
        Some(report)
    }

    /// Adds the lockouts in the sender's report, and drops those that its rows have ended.
    fn record_lockouts(&mut self, SyncRequest { cluster, report, .. }: &SyncRequest) {
        let Catalogs { copies, lockouts, .. } = &mut self.catalogs;
        let Some(copy) = copies.get(cluster) else { return };
        lockouts.retain(|(of, _), item| of != cluster || copy.is_pending_lockout(item));
        let mut has_news = false;
        for item in report.iter().flat_map(|report| &report.items).filter(|item| copy.is_pending_lockout(item)) {
            let known = lockouts.entry((cluster.clone(), item.name.clone())).or_insert_with(|| item.clone());
            known.value = Users::restrict(known.value.as_ref(), item.value.as_ref());
            has_news = true;
        }
        self.catalogs.announce(cluster, |_| has_news);
    }

    /// Returns up to a page of lockouts, for the servers that missed them while the owner was down (CAT-2).
    fn pending_lockouts(&self, cluster: &str) -> Option<Report> {
        let mut bytes = 0;
        let fits = |item: &&ReportItem| {
            bytes += 64 + item.name.len() + item.value.as_ref().map_or(0, |value| value.0.len());
            bytes <= catalog::PAGE_BYTES
        };
        let lockouts = self.catalogs.lockouts.iter().filter(|((of, _), _)| of == cluster).map(|(_, item)| item);
        let items: Vec<ReportItem> = lockouts.take_while(fits).cloned().collect();
        (!items.is_empty()).then(|| Report { items, ..Report::default() })
    }

    /// Restricts this NameServer's own users, unless another cluster may have a user with the same name.
    fn apply_lockouts(&mut self, cluster: &str, lockouts: &Report) {
        if self.live.values().any(|live| live.identity.cluster != cluster) {
            return;
        }
        for item in &lockouts.items {
            let own = self.access.users().value(&item.name);
            let after = Users::restrict(own.as_ref(), item.value.as_ref());
            if after != own {
                AccessControl::copy_user(&mut self.access, &item.name, &Users::from_value(after.as_ref()));
                self.save_users();
            }
        }
    }

    fn merge_catalog(&mut self, request: &SyncRequest) {
        self.catalogs.claims.remove(&request.cluster);
        let copy = self.catalogs.copies.entry(request.cluster.clone()).or_default();
        let has_new_head = copy.merge_head(&request.stamp.head);
        let merged: Vec<&Arc<Row>> = request.rows.iter().filter(|row| copy.merge(row)).collect();
        if has_new_head || !merged.is_empty() {
            self.catalogs.announce(&request.cluster, |_| true);
        }
        for row in &merged {
            if catalog::is_retirement(row) {
                self.catalogs.stores.remove(&row.name);
            }
            match row.kind {
                Kind::User => self.copy_user(&row.name),
                Kind::Topic => {
                    for (broker, _) in row.hosts() {
                        let state = self.catalog(&request.cluster).and_then(|copy| copy.get(Kind::Broker, broker));
                        self.routes.set_member(broker, state.is_none_or(|state| !catalog::is_retirement(state)));
                    }
                    self.routes.apply_topic(row);
                }
                Kind::Home => self.apply_homes(row),
                Kind::Broker if catalog::is_retirement(row) && self.routes.has_broker(&row.name) => {
                    self.routes.set_member(&row.name, false);
                }
                Kind::Broker if catalog::is_retirement(row) => self.forget_broker(&row.name),
                _ => {}
            }
        }
        if merged.iter().any(|row| row.kind == Kind::Topic) {
            self.expect_topics(&request.cluster);
        }
        if merged.iter().any(|row| row.kind == Kind::User) {
            self.save_users();
        }
    }

    pub(super) fn save_users(&mut self) {
        // In `skylark up`, the users file belongs to the broker, and this NameServer has no authentication of its own.
        if self.access.is_authentication_enabled() {
            self.table_writer.mark_changed(Table::Users);
            self.publish_access();
        }
    }

    /// Keeps the queues of a master that has lost its store, and so registers before it has its topics back. Otherwise
    /// clients would move its keys (ORD-6).
    pub(super) fn expect_topics(&mut self, cluster: &str) {
        let Some(copy) = self.catalogs.copies.get(cluster).filter(|_| HAS_CATALOG) else { return };
        for live in self.live.values().filter(|live| live.identity.cluster == cluster && live.identity.id == 0) {
            if self.catalogs.followers.get(&live.conn).is_none_or(|follower| follower.version == 0) {
                copy.rows(Kind::Topic).for_each(|row| self.routes.expect_topic(&live.identity.name, row));
            }
        }
    }

    /// Takes a user's definition. A user that only some brokers have also needs routes, but must not become a super user here.
    fn copy_user(&mut self, name: &str) {
        let rows = || self.catalogs.copies.values().filter_map(|copy| copy.get(Kind::User, name));
        let is_super = |users: &Users| users.is_super(name);
        let overrides = rows().flat_map(|row| row.hosts()).map(|(_, value)| Users::from_value(Some(value)));
        let definitions = rows().flat_map(|row| &row.definition).map(|value| Users::from_value(Some(value)));
        let user = definitions.chain(overrides.filter(|user| !is_super(user) || is_super(self.access.users()))).next();
        // A cluster without a catalog can have a user with the same name.
        let is_shared = self.live.values().any(|live| self.catalog(&live.identity.cluster).is_none());
        if user.is_some() || !is_shared {
            AccessControl::copy_user(&mut self.access, name, &user.unwrap_or_default());
        }
    }
}
