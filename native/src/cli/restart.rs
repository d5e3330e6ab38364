//! Restarts a server within its process, which a replica needs in order to truncate or reset its log, and a restore
//! needs in order to replace the store.

use std::path::Path;
use std::time::Duration;

use futures::FutureExt as _;
use skylark_core::output::Resync;
use skylark_file_store::{OsFileSystem, replace, resync};
use skylark_tools::shutdown::ShutdownSignal;
use skylark_tools::terminal::CommandError;
use tokio::runtime::Runtime;
use tracing::warn;

use crate::server::http::maintenance::StoreChange;
use crate::startup::RunningBroker;

/// Maximum wait for the old Tokio runtime to shut down.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The state that is carried over a restart.
#[derive(Debug, Default)]
pub(super) struct Restart {
    /// Whether the server has already run in this process.
    pub(super) has_run: bool,
    /// The log truncation or reset to apply before the broker starts again.
    resync: Option<Resync>,
    /// The change of the store that an operator has requested.
    change: Option<StoreChange>,
}

impl Restart {
    /// Runs `serve`, and repeats it on a new runtime each time that its broker needs a restart.
    pub(super) fn run(
        runtime: impl Fn() -> std::io::Result<Runtime>,
        mut serve: impl AsyncFnMut(&mut Self) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let mut restart = Self::default();
        loop {
            let runtime = runtime()?;
            let result = runtime.block_on(serve(&mut restart));
            if restart.resync.is_none() && restart.change.is_none() || result.is_err() {
                runtime.shutdown_background();
                return result;
            }
            runtime.shutdown_timeout(TIMEOUT);
            restart.has_run = true;
        }
    }

    /// Applies any change that an operator has requested to the store in `dir`. Call this before anything reads the store.
    pub(super) fn change_store(&mut self, dir: &str) -> Result<(), CommandError> {
        if let Some(StoreChange::Lead(node_id)) = self.change.take() {
            replace::found_group(Path::new(dir), node_id)?;
            warn!("this node is now the only member of its Raft group; the others must rejoin with empty directories");
        }
        if let Some(kept) = replace::finish(Path::new(dir))? {
            warn!(kept = %kept.display(), "replaced the store; delete the former one when you no longer need it");
        }
        Ok(())
    }

    /// Applies the requested resync, if any, to the store in `dir`, which must not be open.
    pub(super) fn resync_store(&mut self, dir: &str) -> Result<(), CommandError> {
        if let Some(resync) = self.resync.take()
            && let Some(quarantine_dir) = resync::apply(&OsFileSystem::default(), Path::new(dir), resync)?
        {
            warn!(kept = %quarantine_dir.display(), "this slave's commit log diverged from the master's; the diverged segments were moved to a backup directory in the store");
        }
        Ok(())
    }

    /// Waits for a shutdown signal or the need for a restart. Then awaits `before_stop`, and stops the broker.
    pub(super) async fn serve_until_stopped(
        &mut self,
        running: &RunningBroker,
        shutdown: &mut ShutdownSignal,
        before_stop: impl Future<Output = ()>,
    ) -> Result<(), CommandError> {
        tokio::select! {
            () = shutdown.wait() => {}
            resync = running.resync_requested() => self.resync = Some(resync),
            change = running.maintenance.change_requested() => self.change = change,
        }
        before_stop.await;
        let stopped = running.stop().await;
        if shutdown.wait().now_or_never().is_some() {
            self.resync = None;
            self.change = None;
        }
        stopped
    }
}
