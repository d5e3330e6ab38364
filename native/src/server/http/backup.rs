//! A broker's part of `skylark backup`. `GET /backup` exports its store and its encrypted users. `POST /backup` records that
//! the latest export is part of a complete backup.

use std::fs;
use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use hyper::StatusCode;
use hyper::body::Bytes;
use skylark_core::config::BrokerConfig;
use skylark_file_store::archive::{TransferError, export_online, read_users};
use skylark_file_store::disk_limit::DiskGuard;
use skylark_http::ApiError;
use skylark_http::response::uncached;
use skylark_tools::backup::{Kind, MAX_PART, seal_users};
use tokio::sync::{Semaphore, mpsc};
use tracing::info;

use super::pacer::Pacer;
use super::response::{Body, Response, empty};
use crate::clock::Clock;
use crate::server::forward::directory::Directory;

/// Has the start of the last complete backup, in Unix milliseconds.
const TIME_FILE: &str = "skylark/last-backup";
/// The time for which a request waits for the export of another, whose client may have been killed.
const TURN_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Backups {
    dir: PathBuf,
    name: String,
    /// Has the inner credentials, unless they are generated.
    directory: Option<Arc<Directory>>,
    /// One export runs at a time, which bounds their memory and threads.
    turn: Arc<Semaphore>,
    /// The start of the latest complete export, in Unix milliseconds, or 0.
    exported_at: AtomicI64,
    /// The content of [`TIME_FILE`], or 0.
    backed_up_at: AtomicI64,
}

impl Backups {
    pub(crate) fn new(config: &BrokerConfig, directory: &Arc<Directory>) -> Arc<Self> {
        let dir = PathBuf::from(&config.store_dir);
        let saved = fs::read_to_string(dir.join(TIME_FILE)).ok().and_then(|text| text.trim().parse().ok());
        // `skylark up` generates missing credentials for one run, and no restore could have them.
        let is_configured = config.explicit_keys.contains(&"innerClientAuthenticationCredentials");
        Arc::new(Self {
            dir,
            name: config.name.clone(),
            directory: is_configured.then(|| Arc::clone(directory)),
            turn: Arc::new(Semaphore::new(1)),
            exported_at: AtomicI64::new(0),
            backed_up_at: AtomicI64::new(saved.unwrap_or(0)),
        })
    }

    /// Starts an export, which ends when its client leaves.
    pub(super) async fn export(self: Arc<Self>, pacer: Pacer) -> Result<Response, ApiError> {
        let Ok(Ok(turn)) = tokio::time::timeout(TURN_TIMEOUT, Arc::clone(&self.turn).acquire_owned()).await else {
            return Err(ApiError::conflict("another backup of this broker is running; wait until it ends"));
        };
        let (sender, entries) = mpsc::channel(2);
        // A runtime waits for its blocking tasks when it shuts down, and an export can take hours.
        let thread = std::thread::Builder::new().name("backup".into()).spawn(move || {
            let mut out = Entries(sender);
            let (kind, text) = match self.write_entries(&mut out, pacer) {
                Ok(warnings) => (Kind::End, warnings.join("\n")),
                Err(error) => (Kind::Failure, error.to_string()),
            };
            // This fails only if the client has left.
            drop((out.send(kind, text.as_bytes()), turn));
        });
        thread.map_err(|error| ApiError::unavailable(format!("cannot start the export: {error}")))?;
        Ok(uncached(StatusCode::OK, "application/octet-stream", Body::Stream(entries)))
    }

    /// Returns a warning for each corrupt item that the export has skipped.
    fn write_entries(&self, out: &mut Entries, mut pacer: Pacer) -> Result<Vec<String>, Box<dyn std::error::Error>> {
        let started_at = Clock::default().now().wall.0;
        info!("exporting the store for a backup");
        let sealed = match (read_users(&self.dir)?, self.directory.as_ref().and_then(|it| it.credentials())) {
            (None, _) => Vec::new(),
            (Some(users), Some(inner)) => seal_users(&inner.secret, users),
            (Some(_), None) => {
                return Err(
                    "it has users, but no secret to encrypt them; set innerClientAuthenticationCredentials".into()
                );
            }
        };
        out.send(Kind::Users, &sealed)?;
        // An archive has a small section for each queue.
        let mut out = BufWriter::with_capacity(MAX_PART / 4, out);
        let exported = export_online(&self.dir, &mut out, DiskGuard::default(), |_, _| pacer.step())?;
        out.flush().map_err(TransferError::File)?;
        self.exported_at.store(started_at, Ordering::Relaxed);
        Ok(exported.warnings)
    }

    pub(super) async fn confirm(self: Arc<Self>) -> Result<Response, ApiError> {
        let at = self.exported_at.load(Ordering::Relaxed);
        if at == 0 {
            return Err(ApiError::conflict("the broker has completed no export since its start"));
        }
        self.backed_up_at.store(at, Ordering::Relaxed);
        let saved = tokio::task::spawn_blocking(move || fs::write(self.dir.join(TIME_FILE), format!("{at}\n"))).await;
        let saved = saved.unwrap_or_else(|error| Err(error.into()));
        saved.map_err(|error| ApiError::unavailable(format!("cannot write {TIME_FILE}: {error}")))?;
        Ok(empty(StatusCode::OK))
    }

    /// Returns the time of the last backup in Prometheus text format, or `None` before the first one.
    pub(super) fn metric(&self) -> Option<String> {
        const NAME: &str = "skylark_last_backup_timestamp_seconds";
        let seconds = Some(self.backed_up_at.load(Ordering::Relaxed) / 1000).filter(|seconds| *seconds > 0)?;
        Some(format!(
            "# HELP {NAME} Start of the last complete backup from this node.\n# TYPE {NAME} gauge\n\
             {NAME}{{node_id=\"{}\"}} {seconds}\n",
            self.name
        ))
    }
}

/// The body of a response. As a [`Write`], it sends the parts of a store archive.
struct Entries(mpsc::Sender<Bytes>);

impl Entries {
    fn send(&self, kind: Kind, payload: &[u8]) -> io::Result<()> {
        self.0.blocking_send(kind.entry(payload).into()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl Write for Entries {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let part = &bytes[..bytes.len().min(MAX_PART)];
        self.send(Kind::Store, part).map(|()| part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
