//! Finds a cluster's catalog, and sends changes to its owner.
//!
//! Apache's servers, the JavaScript hosts, and a cluster with users but no inner credentials have no catalog. Their
//! commands go to each server instead.

use std::sync::Arc;

use skylark_core::ids::RequestId;
use skylark_core::wire::body::BrokerData;
use skylark_core::wire::body::catalog::{CatalogFile, CatalogStatus, Kind, RETIRED, Row};
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::{Body, CatalogRequest, Request};
use skylark_core::wire::sign;

use crate::transport::request_name;
use crate::{CommandError, Invocation};

/// A cluster's catalog, as the most current NameServer has it.
#[derive(Clone, Debug)]
pub struct CatalogView {
    pub cluster: String,
    pub status: CatalogStatus,
    /// The registered brokers.
    pub brokers: Vec<BrokerData>,
}

impl CatalogView {
    pub fn owner(&self) -> &str {
        &self.status.stamp.head.owner
    }

    pub fn master(&self, name: &str) -> Option<&str> {
        self.brokers.iter().find(|broker| broker.name == name)?.master()
    }

    pub fn owner_address(&self) -> Result<&str, CommandError> {
        self.master(self.owner()).ok_or_else(|| self.owner_down())
    }

    pub(crate) fn owner_down(&self) -> CommandError {
        CommandError::Failed(format!(
            "this change needs {}, which owns the catalog and is down; start it, or run `skylark catalog move BROKER` if it is lost",
            self.owner()
        ))
    }

    /// Returns the broker that takes over from a retiring owner: the `chosen` one, or else the running one with the most
    /// replicas.
    pub fn successor<'a>(&'a self, chosen: Option<&'a str>) -> Result<&'a str, CommandError> {
        let replicas = |name: &&str| self.brokers.iter().find(|it| it.name == *name).map(|it| it.addresses.len());
        let others = self.members().filter(|name| *name != self.owner() && self.master(name).is_some());
        chosen.or_else(|| others.max_by_key(replicas)).ok_or_else(|| {
            CommandError::Failed(format!("{} owns the catalog; first start a broker that can take over", self.owner()))
        })
    }

    /// Returns the broker names that are not retired.
    pub fn members(&self) -> impl Iterator<Item = &str> {
        self.status.brokers.iter().filter(|(_, state)| state != RETIRED).map(|(name, _)| &**name)
    }

    pub fn is_retired(&self, broker: &str) -> bool {
        self.status.brokers.iter().any(|(name, state)| name == broker && state == RETIRED)
    }

    /// Returns whether a server with this status has the catalog of another cluster.
    pub(crate) fn is_foreign(&self, status: &CatalogStatus) -> bool {
        !status.stamp.head.id.is_empty() && status.stamp.head.id != self.status.stamp.head.id
    }

    /// Returns the members that have no registered replica.
    pub fn absent(&self) -> impl Iterator<Item = &str> {
        self.members().filter(|name| self.brokers.iter().all(|broker| broker.name != *name))
    }
}

/// Returns the latest copy of the catalog that most of these servers have. One of them may have that of another cluster.
pub(crate) fn prevailing<'a>(statuses: &[&'a CatalogStatus]) -> Option<&'a CatalogStatus> {
    let count = |id: &str| statuses.iter().filter(|other| other.stamp.head.id == id).count();
    let copies = statuses.iter().copied().filter(|status| !status.stamp.head.id.is_empty());
    copies.max_by_key(|CatalogStatus { stamp, .. }| (count(&stamp.head.id), stamp.head.epoch, stamp.version))
}

impl Invocation {
    /// Returns the catalog of `brokers`, if they belong to one cluster and it has one. Fails if no NameServer can tell.
    pub(crate) async fn find_catalog(
        &self,
        brokers: &[BrokerData],
        namesrvs: &[String],
    ) -> Result<Option<CatalogView>, CommandError> {
        let first = brokers.first().filter(|first| brokers.iter().all(|it| it.cluster == first.cluster));
        let Some(BrokerData { cluster, .. }) = first else { return Ok(None) };
        let mut statuses = Vec::new();
        let mut failure = None;
        for address in namesrvs {
            match self.catalog_status(address, cluster, None).await {
                Ok(status) => statuses.push(status),
                Err(CommandError::Refused(Code::REQUEST_CODE_NOT_SUPPORTED, ..)) => {}
                Err(error) => failure = Some(error),
            }
        }
        let Some(status) = prevailing(&statuses.iter().collect::<Vec<_>>()).cloned() else {
            return failure.map_or(Ok(None), Err);
        };
        let view = CatalogView { cluster: cluster.clone(), status, brokers: brokers.into() };
        Ok((!view.owner().is_empty()).then_some(view))
    }

    /// Returns the status of one server's copy, after waiting briefly for `min_version`.
    pub async fn catalog_status(
        &self,
        address: &str,
        cluster: &str,
        min_version: Option<i64>,
    ) -> Result<CatalogStatus, CommandError> {
        let response =
            self.request(address, &Request::Catalog(CatalogRequest::Status { cluster, min_version })).await?;
        Ok(CatalogStatus::decode(&response.body)?)
    }

    /// Returns the row of `item`, or else the rows with overrides, from the owner or from another broker.
    pub async fn catalog_rows(
        &self,
        view: &CatalogView,
        item: Option<(Kind, &str)>,
    ) -> Result<Vec<Arc<Row>>, CommandError> {
        let kind = item.map_or("", |(kind, _)| kind.name());
        let name = item.map(|(_, name)| name);
        for address in [view.owner()].into_iter().chain(view.members()).filter_map(|name| view.master(name)) {
            let response = self.request(address, &Request::Catalog(CatalogRequest::Rows { kind, name })).await?;
            let file = CatalogFile::decode(&response.body)?;
            if file.head.id == view.status.stamp.head.id {
                return Ok(file.rows);
            }
        }
        Err(CommandError::Failed("no running master has the cluster's catalog; see `skylark status`".into()))
    }

    /// Makes the broker at `address` apply independent `requests` to the whole cluster. Returns the result of each, and the
    /// version that has the changes.
    pub(crate) async fn change_catalog(
        &self,
        address: &str,
        requests: &[Request<'_>],
    ) -> Result<(Vec<Result<(), CommandError>>, i64), CommandError> {
        let frames: Vec<_> = requests.iter().map(|request| sign::request(request, RequestId(0), false, None)).collect();
        let wrapped = requests.iter().zip(&frames).map(|(request, frame)| match request {
            Request::Catalog(request) => Request::Catalog(*request),
            _ => Request::Catalog(CatalogRequest::Change { frame: Body(frame) }),
        });
        let wrapped: Vec<_> = wrapped.collect();
        let before = self.catalog_status(address, "", None).await?.stamp.version;
        let mut results = self.send_changes(address, &wrapped).await?;
        for ((result, request), wrapped) in results.iter_mut().zip(requests).zip(&wrapped) {
            if let Err(CommandError::Refused(.., text)) = result {
                *text = text.replacen(request_name(wrapped.code()), request_name(request.code()), 1);
            }
        }
        if results.iter().all(Result::is_err) {
            return Ok((results, before));
        }
        // A change may have replaced the caller's own password.
        Ok((results, self.catalog_status(address, "", None).await.map_or(before + 1, |status| status.stamp.version)))
    }

    pub(crate) fn note_catch_up(&self, server: &str) {
        self.note(format!("{server} is unavailable, and gets the change from the catalog when it returns"));
    }

    /// Waits until a server has `version`, so that the caller's next request sees the change. Warns if it takes too long.
    pub(crate) async fn await_catalog(&self, name: &str, address: &str, cluster: &str, version: i64) -> bool {
        let status = self.catalog_status(address, cluster, Some(version)).await;
        // A server that has the change may refuse or disconnect the caller because of it.
        let is_behind = status.is_ok_and(|status| status.stamp.version < version);
        if is_behind {
            self.note(format!("{name} does not have the change yet; `skylark status` shows when it has caught up"));
        }
        !is_behind
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_catalog_of_most_servers_prevails() {
        let statuses = [("", 0), ("", 0), ("own", 2), ("own", 1), ("foreign", 9)].map(|(id, version)| {
            let mut status = CatalogStatus::default();
            status.stamp.head.id = id.into();
            status.stamp.version = version;
            status
        });
        assert_eq!(prevailing(&statuses.each_ref()), Some(&statuses[2]));
        assert_eq!(prevailing(&statuses.each_ref()[..2]), None);
    }
}
