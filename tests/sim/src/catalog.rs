//! The operator of a cluster with a catalog. Its requests reach a broker at once, and are not retried.
//!
//! `copies` compares the servers with each other, and `history` decides which values the changes allow.

mod copies;
mod history;

use std::collections::{BTreeMap, BTreeSet};

use skylark_broker::Broker;
use skylark_core::auth::Users;
use skylark_core::catalog::{Catalog, HAS_CATALOG};
use skylark_core::config::BrokerConfig;
use skylark_core::ids::RequestId;
use skylark_core::wire::body::GroupConfig;
use skylark_core::wire::body::catalog::{Entry, Kind, Row, Stamp, Text};
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{Admin, Auth, Body, CatalogRequest, Group, Request};
use skylark_core::wire::sign::{self, Credentials};
use skylark_core::wire::types::TopicConfig;
use skylark_file_store::LogReader;
use skylark_store::{StoreRequest, Table};

use crate::disk::SimFs;
use crate::node::{self, Machine, Role, broker_name};
use crate::plan::Plan;
use crate::workload::topic_name;
use crate::world::World;
use history::{Change, ItemHistory, Scope, Value};

/// The items that the operator changes. Each user after [`SHARED_ITEMS`] is created once, and locked out permanently.
pub const ITEMS: [(Kind, &str); 9] = [
    (Kind::User, "alice"),
    (Kind::User, "bob"),
    (Kind::Setting, "maxLocks"),
    (Kind::Group, "billing"),
    (Kind::Topic, "orders"),
    (Kind::User, "deleted-a"),
    (Kind::User, "disabled-a"),
    (Kind::User, "deleted-b"),
    (Kind::User, "disabled-b"),
];
/// The number of items to which every [`Action`] applies.
pub const SHARED_ITEMS: usize = 5;
/// The number of the first change. It is also the request id, and part of the value that the change sets.
pub const FIRST_CHANGE: i32 = 70_000;
const READ_WRITE: i32 = 6;

/// The operation that a step applies to an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Set,
    Delete,
    SetOnBroker,
    DeleteOnBroker,
    /// Deletes or disables a user cluster-wide, through a broker that need not be the owner.
    LockOut,
}

impl Action {
    pub const ALL: [Self; 5] = [Self::Set, Self::Delete, Self::SetOnBroker, Self::DeleteOnBroker, Self::LockOut];
}

/// The operator's changes and the oracle's observations.
#[derive(Default)]
pub struct CatalogRun {
    first_owner: Option<usize>,
    /// The cluster IDs that brokers have had, and the NameServers' incarnations when the last one appeared.
    ids: BTreeSet<String>,
    namesrv_incarnations: Vec<u64>,
    /// Whether the catalog has listed the workload's topic on every broker. Sends and changes wait for that.
    pub is_ready: bool,
    /// The catalog when the copies last converged.
    converged: Catalog,
    /// The stamp of all copies at the previous comparison, unless the operator has acted since.
    agreed: Option<Stamp>,
    /// Whether the values under `agreed` have been checked.
    is_checked: bool,
    /// The brokers that have lost their store since the copies last converged.
    outdated: BTreeSet<usize>,
    histories: [ItemHistory; ITEMS.len()],
    change_count: i32,
    /// The items that the operator has tried to create.
    created: BTreeSet<usize>,
    /// The users whose lockout has reached all servers.
    locked_out: BTreeSet<usize>,
    /// The values in each broker's backup that the catalog need not replace, by item.
    backups: BTreeMap<usize, Vec<(usize, Value)>>,
}

impl CatalogRun {
    pub fn new(plan: &Plan) -> Self {
        Self { first_owner: plan.first_catalog_owner(), ..Self::default() }
    }
}

impl World {
    pub fn has_catalog_changes(&self) -> bool {
        HAS_CATALOG && self.catalog.first_owner.is_some()
    }

    /// Returns the credentials with which the servers share their users.
    pub fn inner_credentials(&self) -> Option<Credentials> {
        self.has_catalog_changes().then(|| Credentials::new("inner", "simulated"))
    }

    pub fn configure_catalog(&self, node: usize, config: &mut BrokerConfig) {
        config.follows_catalog = true;
        config.auth.inner = self.inner_credentials();
        config.creates_catalog = self.logical_broker(node) == self.catalog.first_owner && self.has_preferred_owner();
    }

    /// Returns whether one broker has `createCatalog=true`. Otherwise all masters claim the catalog at the same time.
    pub fn has_preferred_owner(&self) -> bool {
        self.plan.seed.is_multiple_of(2)
    }

    /// Checks that a cluster gets a second ID only if no NameServer can know of the first (CAT-7).
    pub fn on_cluster_id(&mut self, node: usize, id: &str, epoch: i64) {
        if self.is_edge_broker(node) || self.logical_broker(node).is_none() || self.catalog.ids.contains(id) {
            return;
        }
        let incarnations: Vec<_> = (0..self.brokers().start).map(|namesrv| self.nodes[namesrv].incarnation).collect();
        let before = std::mem::replace(&mut self.catalog.namesrv_incarnations, incarnations.clone());
        if before.iter().zip(&incarnations).any(|(before, now)| before == now) {
            self.record_violation(
                "CAT-7",
                format!("node {node} has the cluster ID {id} beside {:?}", self.catalog.ids),
            );
        }
        self.coverage.hit_if(!before.is_empty(), "empty store created a provisional catalog");
        self.coverage.hit_if(epoch > 1, "master created the catalog for a lost claimant");
        self.catalog.ids.insert(id.into());
    }

    fn running_broker(&self, node: usize) -> Option<&Broker<LogReader<SimFs>>> {
        let host = &self.nodes[node];
        let Some(Machine::Broker(broker, _)) = &host.machine else { return None };
        (host.paused_until <= self.time && !host.disk.has_crashed()).then_some(broker)
    }

    /// Returns a node that claims to be the master of `broker`, and its state machine.
    pub(crate) fn master(&self, broker: usize) -> Option<(usize, &Broker<LogReader<SimFs>>)> {
        let leader = self.members(broker).into_iter().find(|node| self.oracle.is_leader(*node));
        let node = if self.plan.cluster.members > 0 { leader? } else { broker };
        Some((node, self.running_broker(node)?))
    }

    fn claims_catalog(&self, broker: usize) -> bool {
        self.master(broker).is_some_and(|(_, master)| master.catalog().head().owner == broker_name(broker))
    }

    pub fn move_catalog(&mut self, broker: usize) {
        let master = self.master(broker).filter(|(_, master)| self.catalog.is_ready && master.catalog().exists());
        let Some((node, _)) = master else { return };
        self.operate(node, 0, Request::Catalog(CatalogRequest::Assign { join: None }));
    }

    /// Changes an item. A cluster-wide change goes to the first broker, starting at `broker`, that claims the catalog.
    pub fn change_item(&mut self, broker: usize, item: usize, action: Action) {
        let Some(&(kind, name)) = ITEMS.get(item).filter(|_| self.catalog.is_ready) else { return };
        let action = match (kind, action) {
            (Kind::User, _) => action,
            (_, Action::LockOut) | (Kind::Setting, Action::Delete) => Action::Set,
            (Kind::Setting, Action::DeleteOnBroker) => Action::SetOnBroker,
            _ => action,
        };
        let owners: Vec<usize> = self.brokers().filter(|broker| self.claims_catalog(*broker)).collect();
        let owner = owners.iter().find(|owner| **owner >= broker).or(owners.first()).copied();
        let broker = owner.filter(|_| matches!(action, Action::Set | Action::Delete)).unwrap_or(broker);
        let Some((node, master)) = self.master(broker) else { return };
        let row = master.catalog().get(kind, name).cloned();
        let own = master.local_value(kind, name);
        let is_original = master.catalog().head().id == self.catalog.converged.head().id;
        if item >= SHARED_ITEMS && action != Action::Set && own.is_none() {
            return;
        }
        let is_local = matches!(action, Action::SetOnBroker | Action::DeleteOnBroker);
        let has_item = |other: usize| match &row {
            _ if other == broker => own.is_some(),
            row => row.as_ref().is_some_and(|row| row.value(&broker_name(other)).is_some()),
        };
        let is_update = match item {
            SHARED_ITEMS.. => !self.catalog.created.insert(item),
            _ => kind == Kind::User && self.brokers().any(|other| (other == broker || !is_local) && has_item(other)),
        };
        // The two low bits of a topic's system flag have a meaning.
        let id = FIRST_CHANGE + 4 * self.catalog.change_count;
        let value = matches!(action, Action::Set | Action::SetOnBroker).then_some(id);
        let converged = self.catalog.converged.get(kind, name);
        // A deletion spares a topic or group whose row the broker has never seen.
        let is_binding = is_local || value.is_some() || kind == Kind::User || converged.is_some();
        let effect = |other| match action {
            // Deleting a user's last instance deletes the row, which outranks another owner's concurrent change.
            Action::DeleteOnBroker if other != broker => {
                (kind == Kind::User && !has_item(other)).then_some((None, false))
            }
            Action::SetOnBroker if other != broker => None,
            Action::Set if is_update && !has_item(other) => Some((None, false)),
            _ => Some((value, is_binding)),
        };
        let change = Change {
            id,
            broker,
            scope: if is_local { Scope::Broker } else { Scope::Cluster },
            effects: self.brokers().filter_map(|other| Some((other, effect(other)?))).collect(),
            is_removal: value.is_none(),
            replaces: number_in(row.as_ref().and_then(|row| row.definition.as_ref())),
            is_informed: !self.catalog.outdated.contains(&broker) || is_original && row.as_ref() == converged,
            sent_at: self.time,
            acked_at: None,
        };
        self.log(|| format!("node {node}: {action:?} {name}: {change:?}"));
        self.catalog.histories[item].changes.push(change);
        self.catalog.change_count += 1;
        self.catalog.agreed = None;
        self.send_change(node, item, id, action, is_update);
        let is_written = self.running_broker(node).is_some_and(|it| it.catalog().get(kind, name) != row.as_ref());
        self.coverage.hit_if(is_written && owners.len() > 1, "catalog changed while it had two owners");
        self.coverage
            .hit_if(is_written && self.catalog.outdated.contains(&broker), "restored owner changed the catalog");
        if let Some(change) = self.catalog.histories[item].changes.last_mut().filter(|change| change.id == id)
            && !is_written
            && !is_local
        {
            change.scope = Scope::Lockout;
        }
    }

    fn send_change(&mut self, node: usize, item: usize, id: i32, action: Action, is_update: bool) {
        let (kind, name) = ITEMS[item];
        let topic = TopicConfig { sys_flag: id, ..node::topic_config(name.into(), 1, READ_WRITE) };
        let body = match kind {
            Kind::User => format!(r#"{{"password":"secret-{id}"}}"#).into_bytes(),
            Kind::Setting => format!("{name}={id}").into_bytes(),
            Kind::Group => GroupConfig { retry_max: id, ..GroupConfig::new(name) }.encode(),
            _ => topic.encode(),
        };
        let request = match (kind, matches!(action, Action::Set | Action::SetOnBroker)) {
            (Kind::User, true) if is_update => Request::Auth(Auth::UpdateUser { name, user: Body(&body) }),
            (Kind::User, true) => Request::Auth(Auth::CreateUser { name, user: Body(&body) }),
            (Kind::User, false) if name.starts_with("disabled") => {
                Request::Auth(Auth::UpdateUser { name, user: Body(br#"{"userStatus":"disable"}"#) })
            }
            (Kind::User, false) => Request::Auth(Auth::DeleteUser { name }),
            (Kind::Setting, _) => Request::Admin(Admin::UpdateConfig { properties: Body(&body) }),
            (Kind::Group, true) => Request::Group(Group::Update { config: Body(&body) }),
            (Kind::Group, false) => Request::Group(Group::Delete { group: name, clean_offset: true }),
            (_, true) => Request::UpdateTopic { config: topic },
            (_, false) => Request::Admin(Admin::DeleteTopic { topic: name }),
        };
        match (action, kind) {
            (Action::SetOnBroker | Action::DeleteOnBroker, _) => self.operate(node, id, request),
            (Action::Set, Kind::Group | Kind::Topic) => {
                let entry = |broker| Entry { broker: broker_name(broker), inherits: true, ..Entry::default() };
                let definition = Some(Text::from_bytes(&body));
                let entries = self.brokers().map(entry).collect();
                let row = Row { definition, entries, ..Row::new(kind, name) }.encode();
                self.operate(node, id, Request::Catalog(CatalogRequest::Define { row: Body(&row) }));
            }
            _ => {
                let frame = sign::request(&request, RequestId(0), false, None);
                self.operate(node, id, Request::Catalog(CatalogRequest::Change { frame: Body(&frame) }));
            }
        }
    }

    pub fn on_change_response<L>(&mut self, id: i32, reply: &Reply<L>) {
        let refusal = if let Reply::Refused(refusal) = reply { Some(&refusal.remark) } else { None };
        self.log(|| format!("change {id}: {}", refusal.map_or("acknowledged", |remark| remark)));
        for history in &mut self.catalog.histories {
            history.on_response(self.time, id, refusal.is_none());
        }
    }

    /// Notes the content of a new backup. If `is_archive` is set, removes what `skylark store export` omits.
    pub fn on_catalog_backup(&mut self, broker: usize, backup: &SimFs, is_archive: bool) {
        self.catalog.backups.insert(broker, self.surviving_values(broker, broker));
        if let Some(file) = copies::saved_copy(backup).filter(|_| is_archive)
            && let Ok((store, _)) = node::open(&self.plan.cluster, Role::Server, backup)
        {
            for (table, bytes) in
                [(Table::Catalog, file.for_archive().encode()), (Table::Users, Users::default().to_file())]
            {
                _ = store.backend.execute(StoreRequest::WriteTable { table, bytes });
            }
        }
    }

    /// Returns the values that the store of `node` can bring back: recent changes, and a topic that is deleted later.
    fn surviving_values(&self, broker: usize, node: usize) -> Vec<(usize, Value)> {
        let mut values = Vec::new();
        for (item, (history, (kind, name))) in self.catalog.histories.iter().zip(ITEMS).enumerate() {
            values.extend(history.recent_values(broker).map(|value| (item, value)));
            if let (Kind::Topic, Some(Machine::Broker(machine, _))) = (kind, &self.nodes[node].machine) {
                values.extend(machine.local_value(kind, name).map(|value| (item, number_in(Some(&value)))));
            }
        }
        values
    }

    /// Notes a producer that starts while an empty NameServer knows only brokers that have lost their stores. None of them
    /// can tell the cluster from a new one, so they may have created a provisional catalog.
    pub fn observe_route_request(&mut self, namesrv: usize) {
        let producer = self.brokers().end;
        let cluster = &self.plan.cluster;
        let is_replacement = |copy: &Catalog| copy.head().id != self.catalog.converged.head().id;
        if let Some(Machine::NameServer(namesrv)) = &self.nodes[namesrv].machine
            && let Some(Machine::Client(client)) = &self.nodes[producer].machine
            && !self.catalog.outdated.is_empty()
            && namesrv.broker_count() > 0
            && namesrv.catalog(&BrokerConfig::default().cluster).is_none_or(is_replacement)
            && (client.writable(&topic_name(0)).len() as u64) < cluster.brokers * cluster.queues
        {
            self.oracle.misled_producers.insert((producer, self.nodes[producer].incarnation));
        }
    }

    /// Returns whether the catalog would survive the loss of a broker's store.
    pub fn can_lose_store(&self, broker: usize) -> bool {
        let is_current = |other| other != broker && !self.catalog.outdated.contains(&other);
        !self.has_catalog_changes() || self.catalog.is_ready && self.brokers().any(is_current)
    }

    /// Notes that a broker is about to continue with an empty store, its backup or its slave's store.
    pub fn on_store_lost(&mut self, broker: usize) {
        if !self.has_catalog_changes() {
            return;
        }
        let values = match self.plan.cluster.slaves {
            0 => self.catalog.backups.get(&broker).cloned().unwrap_or_default(),
            _ => self.surviving_values(broker, node::member(&self.plan.cluster, broker, 1)),
        };
        for (item, value) in values {
            self.catalog.histories[item].restored.push((broker, value));
        }
        for item in 0..ITEMS.len() {
            let keeper = self.brokers().find(|other| *other != broker && self.has_saved_lockout(*other, item));
            self.catalog.histories[item].on_store_lost(broker, keeper);
        }
        self.catalog.outdated.insert(broker);
        self.catalog.agreed = None;
    }
}

/// Returns the number of the change that set `value`.
fn number_in(value: Option<&Text>) -> Value {
    let mut numbers = value?.0.split(|c: char| !c.is_ascii_digit()).filter_map(|digits| digits.parse().ok());
    Some(numbers.find(|number| (FIRST_CHANGE..2 * FIRST_CHANGE).contains(number)).unwrap_or(0))
}
