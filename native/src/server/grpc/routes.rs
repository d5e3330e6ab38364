//! A broker's view of the cluster for gRPC calls.

use std::sync::Arc;
use std::time::Duration;

use skylark_core::broker::BrokerConfig;
use skylark_core::wire::body::{ClusterInfo, TopicRoute};
use skylark_grpc::{Code, Status};

use crate::server::http::topics::routes::RouteCache;
use crate::tls::Connector;

/// Maximum age of cached data. Clients keep a route for another 30 s.
const MAX_AGE: Duration = Duration::from_secs(1);

pub(super) struct Routes(RouteCache);

impl Routes {
    /// `tls` is the connector for the NameServers.
    pub(super) fn new(config: &BrokerConfig, tls: Option<Connector>) -> Self {
        Self(RouteCache::new(config.namesrvs.clone(), config.auth.inner.clone(), tls))
    }

    /// Returns a topic's route. The cache is not trusted for a missing topic, which may just have been created.
    pub(super) async fn route(&self, topic: &str) -> Result<Option<Arc<TopicRoute>>, Status> {
        match self.0.get(topic, MAX_AGE).await.map_err(unavailable)? {
            Some(route) if !route.brokers.is_empty() => Ok(Some(route)),
            _ => self.0.get(topic, Duration::ZERO).await.map_err(unavailable),
        }
    }

    pub(super) async fn cluster(&self) -> Result<Arc<ClusterInfo>, Status> {
        self.0.cluster(MAX_AGE).await.map_err(unavailable)
    }

    /// Returns the names of the departed brokers that have no master now. It does not use cached data.
    pub(super) async fn absent_brokers(&self) -> Vec<String> {
        let mut names = self.0.departed_brokers().await;
        if !names.is_empty() {
            let cluster = self.0.cluster(Duration::ZERO).await.unwrap_or_default();
            names
                .retain(|name| !cluster.brokers.iter().any(|broker| broker.name == *name && broker.master().is_some()));
        }
        names
    }
}

fn unavailable(message: String) -> Status {
    Status::new(Code::InternalServerError, message)
}
