//! Applies a change of users, ACLs or settings to every server.
//!
//! The owner of the catalog makes the change for all servers that follow it. Every other master, slave, Raft leader and
//! NameServer gets the request itself, as those of Apache RocketMQ must.
//!
//! Invariant: a failure on one server does not keep the change from the others, and the command then fails with an
//! error that names every server that it missed.

use std::cell::Cell;

use skylark_core::ordered::OrdSet;
use skylark_core::wire::body::BrokerData;
use skylark_core::wire::body::catalog::{CatalogStatus, Kind};
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::{Auth, Request};

use super::catalog::CatalogView;
use super::{Registry, is_raft_node, no_brokers};
use crate::{CommandError, Invocation, Properties, pluralize};

/// A server that must receive a change.
pub(crate) struct Target {
    /// The name that messages use for the server.
    pub name: String,
    pub address: String,
    /// The server's broker name, or `None` for a NameServer.
    broker: Option<String>,
}

impl Target {
    fn broker(broker: &str, name: impl Into<String>, address: &str) -> Self {
        Self { name: name.into(), address: address.into(), broker: Some(broker.into()) }
    }

    fn namesrv(address: String) -> Self {
        Self { name: format!("NameServer {address}"), address, broker: None }
    }
}

/// The kind of a change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope<'a> {
    Settings,
    User,
    /// A change that only locks out a user or a subject, and so must work without the catalog's owner.
    Lockout,
    /// A change that is computed from this user's current permissions.
    Permissions(&'a str),
    /// A change that is computed for each server.
    Direct,
}

/// The servers that a change must reach.
#[derive(Default)]
pub(crate) struct FanOut {
    pub targets: Vec<Target>,
    registry: Registry,
    /// Each server that the change has missed, with the reason.
    missed: Vec<(Target, CommandError)>,
    catalog: Option<CatalogView>,
    /// The addresses of the targets that change the catalog.
    writers: Vec<String>,
    /// The servers that get the change from the catalog.
    followers: Vec<Target>,
    /// The catalog's version after the change.
    version: Cell<Option<i64>>,
}

impl FanOut {
    /// Finds the servers for a change of settings.
    pub(crate) async fn for_settings(cmd: &Invocation) -> Result<Self, CommandError> {
        Self::to_brokers(cmd).await?.use_catalog(cmd, Scope::Settings).await
    }

    /// Finds the servers for a change of `user`. Clusters that share NameServers also share the NameServers' users, so a
    /// change that `removes` something leaves the NameServers out if another cluster may have the user.
    pub(crate) async fn for_user(
        cmd: &Invocation,
        user: &str,
        removes: bool,
        scope: Scope<'_>,
    ) -> Result<Self, CommandError> {
        let mut fan_out = Self::to_brokers(cmd).await?;
        let request = Request::Auth(Auth::GetUser { name: user });
        let others = fan_out.registry.others.iter().filter(|_| removes);
        for (address, cluster) in others.filter_map(|broker| broker.master().zip(Some(&broker.cluster))) {
            if !cmd.request(address, &request).await.is_ok_and(|found| found.body.is_empty()) {
                cmd.note(format!(
                    "the NameServers were not changed, because cluster {cluster} may still need user {user} there; to change a NameServer, pass its address to `skylark admin` with -b"
                ));
                return fan_out.use_catalog(cmd, scope).await;
            }
        }
        fan_out.add_namesrvs(cmd, user).await;
        fan_out.use_catalog(cmd, scope).await
    }

    /// Finds the target brokers: the one given by `-b`, those of the cluster given by `-c`, or else all brokers.
    async fn to_brokers(cmd: &Invocation) -> Result<Self, CommandError> {
        if let Some(address) = cmd.get("brokerAddr") {
            return Ok(Self { targets: vec![Target::broker(address, address, address)], ..Self::default() });
        }
        let registry = cmd.registry().await?;
        if registry.brokers.is_empty() {
            return Err(no_brokers(cmd.cluster()));
        }
        let catalog = if cmd.dry_run { None } else { cmd.find_catalog(&registry.brokers, &registry.namesrvs).await? };
        let mut fan_out = Self { catalog, ..Self::default() };
        for broker in &registry.brokers {
            fan_out.add_replicas(cmd, broker).await;
        }
        let mut known: OrdSet<_> = registry.brokers.iter().chain(&registry.others).map(|it| it.name.clone()).collect();
        for namesrv in registry.namesrvs.clone() {
            let departed = Invocation { namesrvs: vec![namesrv], ..cmd.without_notes() }.departed().await;
            for name in departed.into_iter().filter(|name| known.insert(name.clone())) {
                let reason = "it is down; start it, or retire it with `skylark retire`";
                fan_out.miss(Target::broker(&name, &name, ""), CommandError::Failed(reason.into()));
            }
        }
        Ok(Self { registry, ..fan_out })
    }

    /// Adds the brokers that share one broker name, and records those that should be registered but are not.
    async fn add_replicas(&mut self, cmd: &Invocation, broker: &BrokerData) {
        let name = &broker.name;
        let Some((_, first)) = broker.addresses.first() else { return };
        // If the settings cannot be read, every registered broker is a target, which is also correct for a Raft group.
        let settings = cmd.broker_settings(first).await.unwrap_or_default();
        let is_raft = is_raft_node(&settings);
        for (id, address) in broker.addresses.iter().filter(|(id, _)| *id == 0 || !is_raft) {
            let name = if *id == 0 { name.clone() } else { format!("{name} slave {id}") };
            self.targets.push(Target::broker(&broker.name, name, address));
        }
        if broker.master().is_none() {
            let reason = if is_raft {
                "the Raft group has no leader; wait for the election, or start a majority of its nodes"
            } else {
                "the master is not registered; start it, or promote a slave"
            };
            self.miss(Target::broker(name, name, ""), CommandError::Failed(reason.into()));
        } else if let Some(fault) = missing_slaves(&settings, broker.addresses.len() - 1).filter(|_| !is_raft) {
            let reason = format!("the master {fault}; {MISSING_SLAVE_REMEDY}");
            self.miss(Target::broker(name, format!("a slave of {name}"), ""), CommandError::Failed(reason));
        }
    }

    /// Adds the NameServers that have their own users. They come last, so that a partly applied change of the caller's
    /// own account does not keep the caller from looking up the brokers.
    async fn add_namesrvs(&mut self, cmd: &Invocation, user: &str) {
        let mut has_users = false;
        for address in std::mem::take(&mut self.registry.namesrvs) {
            let probe = cmd.request_raw(&address, &Request::Auth(Auth::ListUsers { filter: Some(user) })).await;
            // The codes of a Skylark NameServer without users of its own, and of an Apache NameServer.
            let without_users = [Code::ILLEGAL_OPERATION, Code::REQUEST_CODE_NOT_SUPPORTED];
            match probe {
                Ok(response) if without_users.contains(&response.code) => {}
                Ok(_) => {
                    has_users = true;
                    self.targets.push(Target::namesrv(address));
                }
                Err(error) => self.registry.failed_namesrvs.push((address, error)),
            }
        }
        // Assume that an unreachable NameServer is configured like the others.
        for (address, error) in std::mem::take(&mut self.registry.failed_namesrvs) {
            if has_users {
                self.miss(Target::namesrv(address), error);
            } else {
                cmd.note(format!(
                    "skipped NameServer {address}, which needs this change only if it has authentication enabled: {error}"
                ));
            }
        }
    }

    /// Replaces the targets that follow the catalog by its owner. Servers that are down are then no longer missed.
    async fn use_catalog(mut self, cmd: &Invocation, scope: Scope<'_>) -> Result<Self, CommandError> {
        let covers = |status: &CatalogStatus| status.shares_users && scope != Scope::Direct || scope == Scope::Settings;
        let Some(view) = self.catalog.clone().filter(|view| covers(&view.status)) else { return Ok(self) };
        let mut following = Vec::new();
        let mut unreachable = Vec::new();
        let mut is_owner_foreign = false;
        for Target { address, .. } in &self.targets {
            match cmd.catalog_status(address, &view.cluster, None).await {
                Ok(status) if status.stamp.head.id == view.status.stamp.head.id && covers(&status) => {
                    // The owner must know the server's own changes before it changes them.
                    if status.pending > 0 && view.owner_address().is_ok() {
                        _ = cmd.catalog_status(address, &view.cluster, Some(0)).await;
                    }
                    following.push(address.clone());
                }
                Err(CommandError::Unreachable(..)) => unreachable.push(address.clone()),
                Ok(status) if view.is_foreign(&status) => is_owner_foreign |= view.owner_address() == Ok(address),
                // The owner refuses the caller, which the plain request reveals.
                _ if view.owner_address() == Ok(address) => return Ok(self),
                _ => {}
            }
        }
        if let Scope::Permissions(user) = scope
            && let Ok(rows) = cmd.catalog_rows(&view, Some((Kind::User, user))).await
            && rows.iter().any(|row| row.overrides().next().is_some())
        {
            return Ok(self);
        }
        let is_following = |address: &&str| following.iter().any(|known| known == address);
        if let Some(owner) = view.master(view.owner()).filter(is_following) {
            self.writers.push(owner.into());
            // A NameServer keeps a deleted user that another cluster may have.
            let is_shared = |target: &Target| !self.registry.others.is_empty() && target.broker.is_none();
            let is_follower = |target: &mut Target| {
                target.address != owner && following.contains(&target.address) && !is_shared(target)
            };
            self.followers = self.targets.extract_if(.., is_follower).collect();
        } else {
            self.writers
                .extend(view.brokers.iter().filter_map(BrokerData::master).filter(is_following).map(String::from));
            if scope != Scope::Lockout || self.writers.is_empty() {
                let foreign = format!(
                    "this change needs {}, which owns the catalog but has the store of another cluster; see `skylark status`",
                    view.owner()
                );
                return Err(if is_owner_foreign { CommandError::Failed(foreign) } else { view.owner_down() });
            }
        }
        let is_member = |target: &Target| target.broker.as_ref().is_none_or(|name| view.members().any(|it| it == name));
        let has_owner = view.master(view.owner()).is_some_and(|owner| is_following(&owner));
        let down = self.targets.extract_if(.., |target| unreachable.contains(&target.address) && is_member(target));
        let missed = self.missed.extract_if(.., |(target, _)| is_member(target)).map(|(target, _)| target);
        for Target { name, .. } in down.chain(missed) {
            if has_owner {
                cmd.note_catch_up(&name);
            } else {
                cmd.note(format!("{name} is unavailable, and gets the change from a NameServer when it returns; if that has restarted meanwhile, repeat the command"));
            }
        }
        Ok(self)
    }

    /// Sends one request of the change to a target.
    pub(crate) async fn send(
        &self,
        cmd: &Invocation,
        address: &str,
        request: &Request<'_>,
    ) -> Result<(), CommandError> {
        self.send_all(cmd, address, std::slice::from_ref(request)).await?.into_iter().collect()
    }

    /// Sends independent requests to a target at once, and returns the result of each.
    pub(crate) async fn send_all(
        &self,
        cmd: &Invocation,
        address: &str,
        requests: &[Request<'_>],
    ) -> Result<Vec<Result<(), CommandError>>, CommandError> {
        if self.writers.iter().all(|writer| writer != address) {
            return cmd.send_changes(address, requests).await;
        }
        let (results, version) = cmd.change_catalog(address, requests).await?;
        self.version.set(Some(version));
        Ok(results)
    }

    /// Calls `apply` with the address of each target, and then [finishes](Self::finish) the change.
    pub(crate) async fn run(
        mut self,
        cmd: &Invocation,
        change: &str,
        mut apply: impl AsyncFnMut(&Self, &str) -> Result<(), CommandError>,
    ) -> Result<Vec<String>, CommandError> {
        let mut reached = Vec::new();
        for target in std::mem::take(&mut self.targets) {
            match apply(&self, &target.address).await {
                Ok(()) => reached.push(target.name),
                Err(error) => self.miss(target, error),
            }
        }
        self.finish(cmd, change, reached).await
    }

    /// Records that the change did not reach a server.
    pub(crate) fn miss(&mut self, target: Target, error: CommandError) {
        self.missed.push((target, error));
    }

    /// Waits for the followers of the catalog, and returns them with `reached`, the other servers that have the change.
    /// Fails if a server was missed. `change` describes the change.
    pub(crate) async fn finish(
        mut self,
        cmd: &Invocation,
        change: &str,
        mut reached: Vec<String>,
    ) -> Result<Vec<String>, CommandError> {
        if let Some(view) = self.catalog.as_ref().filter(|view| reached.iter().any(|name| name == view.owner())) {
            for Target { name, address, .. } in &self.followers {
                if cmd.await_catalog(name, address, &view.cluster, self.version.get().unwrap_or(0)).await {
                    reached.push(name.clone());
                }
            }
        }
        if reached.is_empty() && self.missed.len() == 1 {
            return Err(self.missed.remove(0).1);
        }
        if self.missed.is_empty() {
            return Ok(reached);
        }
        let missed: Vec<String> =
            self.missed.iter().map(|(Target { name, .. }, error)| format!("Missed {name}: {error}.")).collect();
        let reached = if reached.is_empty() { "no server".into() } else { reached.join(", ") };
        Err(CommandError::Failed(format!(
            "{change} is incomplete: done on {reached}. {} Repeat the command to reach the rest",
            missed.join(" ")
        )))
    }
}

pub(crate) const MISSING_SLAVE_REMEDY: &str = "start the missing slave, or remove it from haSlaves";

/// Describes the fault if a master has fewer `registered` slaves than its `settings` imply. NameServers drop a slave as soon
/// as it stops, so only `haSlaves` reveals that it exists.
pub(crate) fn missing_slaves(settings: &Properties, registered: usize) -> Option<String> {
    let listed = settings.get("haSlaves").filter(|listed| !listed.is_empty())?;
    // A network can contain any number of slaves, so it shows only that there is at least one.
    let hosts: OrdSet<&str> = listed.split(';').filter(|entry| !entry.contains('/')).collect();
    (registered < hosts.len().max(1))
        .then(|| format!("has haSlaves={listed}, but the NameServers list {}", pluralize(registered, "slave")))
}
