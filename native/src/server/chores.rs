//! The work for which a broker needs the other brokers: it checks the fences of ordered groups, and delivers what a killed
//! `skylark drain` has left in transit. Both are operations of the admin crate, with the inner credentials.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::StreamExt as _;
use skylark_admin::operator::{Cluster, Drain, DrainHost};
use skylark_admin::{CommandError, Invocation};
use skylark_broker::FenceCheck;
use skylark_core::time::Unix;
use tokio::sync::{Notify, oneshot};
use tokio::time::sleep;
use tracing::{info, warn};

use super::FileBroker;
use super::engine::Engine;
use super::forward::directory::Directory;
use crate::clock::Clock;

/// The time before each round of checks. A reset of a group's offsets reaches all brokers within it.
const CHECK_DELAY: Duration = Duration::from_millis(250);
const CONCURRENT_CHECKS: usize = 8;
const DRAIN_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(crate) struct Chores {
    pub(crate) engine: Weak<Engine<FileBroker>>,
    pub(crate) directory: Arc<Directory>,
    pub(crate) cluster: String,
}

impl Chores {
    /// Runs the broker's fence checks each time that it has `reached` a fence.
    pub(crate) async fn check_fences(self, reached: Arc<Notify>) -> Option<()> {
        loop {
            reached.notified().await;
            sleep(CHECK_DELAY).await;
            let checks = self.engine.upgrade()?.with_machine(|broker, _| broker.take_fence_checks());
            let chores = self.clone();
            let passed = on_own_thread(async move || {
                let results = futures::stream::iter(checks).map(|check| chores.check_fence(check));
                results.buffer_unordered(CONCURRENT_CHECKS).collect::<Vec<_>>().await
            });
            let passed = passed.await.into_iter().flatten().flatten();
            self.engine
                .upgrade()?
                .with_machine(|broker, now| passed.for_each(|it| broker.handle_fence_passed(now, it)));
        }
    }

    /// Returns the check if it succeeds. After any error, the group keeps waiting.
    async fn check_fence(&self, check: FenceCheck) -> Option<FenceCheck> {
        let cluster = Cluster::discover(self.invocation(), &[], Some(&check.topic)).await.ok()?;
        if check.is_retained {
            cluster.require_absent().await;
        }
        cluster.has_finished_before(&check.group, &check.topic, check.at).await.then_some(check)
    }

    /// Suspends the broker's drain whenever no command drives it.
    pub(crate) async fn watch_drain(self, name: String) -> Option<()> {
        let mut last_error = None;
        loop {
            sleep(DRAIN_INTERVAL).await;
            if !self.engine.upgrade()?.with_machine(|broker, now| broker.is_drain_stalled(now)) {
                continue;
            }
            let chores = self.clone();
            let name = name.clone();
            let Some(result) = on_own_thread(async move || chores.suspend_drain(&name).await).await else { continue };
            let error = result.err().map(|error| error.to_string());
            match &error {
                None => info!("no command drives the drain, so this broker has moved the messages in transit"),
                Some(cause) if error != last_error => warn!(%cause, "cannot move the messages in transit; retrying"),
                Some(_) => {}
            }
            last_error = error;
        }
    }

    async fn suspend_drain(&self, broker: &str) -> Result<bool, CommandError> {
        let cluster = &Cluster::discover(self.invocation(), &[], None).await?;
        Drain { cluster, host: self, broker, moves_unread: false }.suspend().await
    }

    fn invocation(&self) -> Invocation {
        let mut invocation = self.directory.invocation();
        invocation.flags.extend([("clusterName".into(), self.cluster.clone())]);
        invocation
    }
}

impl DrainHost for Chores {
    fn now(&self) -> Unix {
        Clock::default().now().wall
    }

    async fn sleep(&self, ms: u64) {
        sleep(Duration::from_millis(ms)).await;
    }

    fn report(&self, _: &str) {}
}

/// Runs a task whose future is not `Send`, as those of the admin crate are. Returns `None` if no thread can be started.
async fn on_own_thread<T: Send + 'static>(task: impl AsyncFnOnce() -> T + Send + 'static) -> Option<T> {
    let (sender, result) = oneshot::channel();
    let run = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
        sender.send(runtime.block_on(task())).ok()
    };
    std::thread::Builder::new().name("chores".into()).spawn(run).ok()?;
    result.await.ok()
}
