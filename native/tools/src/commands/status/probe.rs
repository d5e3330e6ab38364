//! The I/O of the commands that survey a cluster.

use std::time::{Duration, Instant};

use futures::future::LocalBoxFuture;
use skylark_admin::{Exchange, Invocation, Transport};

use crate::args::cluster::ClusterArgs;
use crate::commands::admin::transport::{Tcp, set_tls};
use crate::terminal::{CommandError, escape};

/// The time to wait for each response.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Returns an invocation whose requests fail after `timeout`.
pub fn prober(cluster: &ClusterArgs, timeout: Duration) -> Result<Invocation, CommandError> {
    set_tls(cluster.tls.connector()?);
    let namesrvs = cluster.namesrv.split(';').map(String::from).collect();
    Ok(Invocation::new(TimedTransport { timeout }, namesrvs, cluster.auth.credentials()?))
}

/// Paces the repetitions of a check, up to a time limit.
pub struct Patience {
    started: Instant,
    limit: Duration,
    last_reason: String,
}

impl Patience {
    pub fn new(limit: Duration) -> Self {
        Self { started: Instant::now(), limit, last_reason: String::new() }
    }

    /// Reports `reason` if it is new, and pauses. Returns `false` at once if the limit has passed.
    pub async fn wait(&mut self, reason: &str) -> bool {
        if self.started.elapsed() >= self.limit {
            return false;
        }
        if self.last_reason != reason {
            eprint_line!("Waiting: {}", escape::line(reason));
            reason.clone_into(&mut self.last_reason);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
        true
    }
}

/// The admin transport with a shorter timeout.
struct TimedTransport {
    timeout: Duration,
}

impl Transport for TimedTransport {
    fn exchange<'a>(&'a self, address: &'a str, frame: Vec<u8>) -> Exchange<'a> {
        let response = tokio::time::timeout(self.timeout, Tcp.exchange(address, frame));
        Box::pin(async { response.await.unwrap_or_else(|_| Err(format!("no response within {:?}", self.timeout))) })
    }

    fn sleep(&self, duration: Duration) -> LocalBoxFuture<'_, ()> {
        Box::pin(tokio::time::sleep(duration))
    }
}
