//! Manages the catalog, and extends changes of topics and groups to the brokers that are down or join later.
//!
//! A running broker gets such a change directly, because it enforces its own limits and registers its own routes.

use skylark_core::wire::body::catalog::{CatalogStatus, Entry, Kind, Row, Text};
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::{Body, CatalogRequest, Namesrv, Request};

use super::{Broker, Cluster, Result, Server, join_all};
use crate::{CatalogView, CommandError};

/// The name under which a failure to change the catalog is recorded.
pub(super) const CATALOG: &str = "catalog";

/// One server's copy of the catalog.
#[derive(Clone, Debug)]
pub struct CatalogCopy {
    pub server: Server,
    pub status: Result<CatalogStatus>,
}

impl CatalogCopy {
    /// Returns whether the server is a member's master, and runs on the store of another cluster.
    pub fn has_foreign_store(&self, view: &CatalogView) -> bool {
        view.members().any(|name| name == self.server.name) && self.status.as_ref().is_ok_and(|it| view.is_foreign(it))
    }

    /// Returns why the server does not have the catalog that `current` describes.
    pub fn problem(&self, current: &CatalogStatus) -> Option<String> {
        let status = match &self.status {
            Ok(status) => status,
            Err(CommandError::Refused(Code::REQUEST_CODE_NOT_SUPPORTED, ..)) => {
                return Some("it does not support a catalog; upgrade or replace it".into());
            }
            Err(error) => return Some(error.to_string()),
        };
        let own = &status.stamp;
        let latest = &current.stamp;
        status.error.clone().or_else(|| match () {
            () if own.head.id != latest.head.id && own.head.id.is_empty() => Some("it has no copy".into()),
            () if own.head.id != latest.head.id => Some(format!("its copy has the cluster ID {}", own.head.id)),
            () if own.head.epoch < latest.head.epoch => Some(format!("it takes {} for the owner", own.head.owner)),
            () if own.version < latest.version && own.digest != latest.digest => {
                Some(format!("it has version {} of {}", own.version, latest.version))
            }
            () if own.version == latest.version && own.digest != latest.digest => Some("its copy differs".into()),
            () => None,
        })
    }
}

/// Encodes the row that defines an item. The first value becomes the definition.
pub(super) fn definition(kind: Kind, name: &str, values: Vec<(&Broker, Text)>) -> Vec<u8> {
    let definition = values.first().map(|(_, value)| value.clone());
    let entry = |(broker, value): (&Broker, Text)| Entry {
        broker: broker.name.clone(),
        value: Some(value),
        ..Entry::default()
    };
    Row { definition, entries: values.into_iter().map(entry).collect(), ..Row::new(kind, name) }.encode()
}

impl Cluster {
    /// Returns the cluster's catalog, if it has one. A failed lookup is recorded as a failure.
    pub async fn catalog(&self) -> Option<CatalogView> {
        self.record(CATALOG, self.cmd.find_catalog(&self.registered, &self.namesrvs).await).flatten()
    }

    /// Returns the catalog if an operation applies to the whole cluster, and not to selected brokers.
    pub(super) async fn shared_catalog(&self) -> Option<CatalogView> {
        if self.is_whole { self.catalog().await } else { None }
    }

    /// Returns each running server's copy. With `min_version`, gives the servers a moment to reach it.
    pub async fn catalog_copies(&self, min_version: Option<i64>) -> Result<Vec<CatalogCopy>> {
        let cluster = self.registered.first().map_or("", |broker| &broker.cluster);
        if self.registered.iter().any(|broker| broker.cluster != cluster) {
            return Err(CommandError::Usage("each cluster has its own catalog; select one with --cluster".into()));
        }
        let copies = self.servers().await?.into_iter().map(async |server| CatalogCopy {
            status: self.cmd.catalog_status(&server.address, cluster, min_version).await,
            server,
        });
        Ok(join_all(copies).await)
    }

    /// Makes `broker` the owner of the catalog.
    pub async fn assign_catalog(&self, view: &CatalogView, broker: &str) -> Result<()> {
        let address = self.master_address(broker)?;
        let status = self.cmd.catalog_status(address, "", Some(view.status.stamp.version)).await;
        // A broker that has the current rows gets them from some NameServer, even if another one refuses it.
        let status = status.map(|status| CatalogStatus { error: None, ..status });
        let copy = CatalogCopy { server: Server::broker(broker, 0, address), status };
        let is_retired = view.is_retired(broker);
        if let Some(problem) = copy.problem(&view.status).or_else(|| is_retired.then(|| "it is retired".into())) {
            return Err(CommandError::Failed(format!("{broker} cannot own the catalog: {problem}")));
        }
        self.write_catalog(address, &[Request::Catalog(CatalogRequest::Assign { join: None })]).await
    }

    /// Makes a broker with another catalog follow the cluster's.
    pub async fn join_catalog(&self, view: &CatalogView, broker: &str) -> Result<()> {
        let address = self.master_address(broker)?;
        let stamp = &view.status.stamp;
        let request = Request::Catalog(CatalogRequest::Assign { join: Some(&stamp.head.id) });
        let replicas = self.registered.iter().filter(|it| it.name == broker).flat_map(|it| &it.addresses);
        for (_, address) in replicas {
            self.cmd.send_change(address, &request).await?;
        }
        self.cmd.await_catalog(broker, address, "", stamp.version).await;
        Ok(())
    }

    /// Gives all brokers the user, group or setting that `broker` has.
    pub async fn unify(&self, view: &CatalogView, kind: &str, name: &str, broker: &str) -> Result<()> {
        self.write_catalog(view.owner_address()?, &[Request::Catalog(CatalogRequest::Unify { kind, name, broker })])
            .await
    }

    /// If `broker` owns the catalog, gives that role to its [successor](CatalogView::successor).
    pub(super) async fn hand_over_catalog(&self, broker: &str, successor: Option<&str>) -> Result<Option<String>> {
        let Some(view) = self.catalog().await.filter(|view| view.owner() == broker) else { return Ok(None) };
        let owner = view.successor(successor)?;
        self.assign_catalog(&view, owner).await?;
        Ok(Some(format!("{owner} now owns the catalog")))
    }

    /// Records in the catalog that `broker` is retired.
    pub async fn retire_in_catalog(&self, broker: &str) -> Result<()> {
        self.hand_over_catalog(broker, None).await?.inspect(|note| self.cmd.note(note));
        let Some(view) = self.catalog().await.filter(|view| view.members().any(|name| name == broker)) else {
            return Ok(());
        };
        let address = view.owner_address()?;
        self.write_catalog(address, &[Request::Namesrv(Namesrv::ForgetBroker { broker })]).await
    }

    fn master_address(&self, name: &str) -> Result<&str> {
        let master = self.registered.iter().find(|broker| broker.name == name).and_then(|broker| broker.master());
        master.ok_or_else(|| CommandError::Failed(format!("{name} has no registered master; see `skylark status`")))
    }

    /// Returns the brokers that are down and have an item, with their values.
    pub(super) async fn absent_hosts(&self, view: &CatalogView, kind: Kind, name: &str) -> Vec<(Broker, Text)> {
        if view.absent().next().is_none() {
            return Vec::new();
        }
        let rows = self.record(CATALOG, self.cmd.catalog_rows(view, Some((kind, name))).await).unwrap_or_default();
        let host = |name: &str| {
            Some((Broker { name: name.into(), address: String::new() }, rows.first()?.value(name)?.clone()))
        };
        view.absent().filter_map(host).collect()
    }

    /// Records the result of a cluster-wide change. Returns whether it succeeded.
    pub(super) async fn define(&self, kind: Kind, name: &str, values: Vec<(&Broker, Text)>) -> bool {
        let Some(view) = self.shared_catalog().await else { return false };
        self.write_or_record(
            &view,
            &Request::Catalog(CatalogRequest::Define { row: Body(&definition(kind, name, values)) }),
        )
        .await
    }

    /// Sends a deletion to the catalog if a broker that has the item is down. Returns `false` if that fails.
    pub(super) async fn delete_on_absent(&self, kind: Kind, name: &str, request: &Request<'_>) -> bool {
        let Some(view) = self.shared_catalog().await else { return true };
        self.absent_hosts(&view, kind, name).await.is_empty() || self.write_or_record(&view, request).await
    }

    async fn write_or_record(&self, view: &CatalogView, request: &Request<'_>) -> bool {
        let Some(owner) = self.record(CATALOG, view.owner_address()) else { return false };
        let is_done = self.record(CATALOG, self.write_catalog(owner, std::slice::from_ref(request)).await).is_some();
        for name in view.absent().filter(|_| is_done) {
            self.cmd.note_catch_up(name);
        }
        is_done
    }

    /// Sends independent changes to the owner, and waits until the NameServers and the masters have them.
    pub(super) async fn write_catalog(&self, owner: &str, requests: &[Request<'_>]) -> Result<()> {
        let (results, version) = self.cmd.change_catalog(owner, requests).await?;
        results.into_iter().collect::<Result<()>>()?;
        let cluster = self.registered.first().map_or("", |broker| &broker.cluster);
        // A retired broker no longer follows the catalog.
        let retired = if let [Request::Namesrv(Namesrv::ForgetBroker { broker })] = requests { *broker } else { "" };
        let followers = self.registered.iter().filter(|broker| broker.name != retired);
        let masters = followers.filter_map(|broker| Some((&*broker.name, broker.master()?)));
        for (name, address) in self.namesrvs.iter().map(|address| (&**address, &**address)).chain(masters) {
            self.cmd.await_catalog(name, address, cluster, version).await;
        }
        Ok(())
    }
}
