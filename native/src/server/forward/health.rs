//! A front door's readiness. Unlike its broker's, it outlasts an election and an outage of all NameServers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::{BoxFuture, join_all};

use super::directory::{FRESH_ROUTE_TTL, ROUTE_TTL};
use super::{Client, Forwarder};
use crate::server::http::site::Monitored;
use crate::server::traits::Registration;

/// Whether the front door can forward.
#[derive(Default)]
pub(crate) struct Health(AtomicBool);

impl Health {
    /// A registration proves that other servers accept this one. Without it, a connection to a known broker must.
    pub(crate) async fn watch(self: Arc<Self>, door: Arc<Forwarder>, is_registered: impl Fn() -> bool) {
        let client = Client { address: ([127, 0, 0, 1], 0).into(), is_operator: false };
        loop {
            // The pause comes first, so that the list is not cached before this broker is in it.
            tokio::time::sleep(FRESH_ROUTE_TTL).await;
            let brokers = door.brokers(ROUTE_TTL).await.unwrap_or_default();
            let dials: Vec<_> =
                brokers.iter().filter_map(|broker| Some(door.connect(broker.master()?, client))).collect();
            let can_forward = is_registered() || join_all(dials).await.iter().any(Result::is_ok);
            self.0.store(can_forward, Ordering::Relaxed);
        }
    }
}

impl Monitored for Arc<Health> {
    fn readiness(&self, _: Registration) -> (String, bool) {
        let is_ready = self.0.load(Ordering::Relaxed);
        (if is_ready { "ok\n" } else { "the front door reaches no server; see the broker's log\n" }.into(), is_ready)
    }

    fn metrics(&self) -> BoxFuture<'_, Arc<str>> {
        Box::pin(std::future::ready("# A front door has no metrics. Use each server's own port.\n".into()))
    }
}
