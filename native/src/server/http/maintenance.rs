//! The requests with which a super user backs up or replaces a broker's store.
//!
//! | Request | Effect |
//! |---|---|
//! | `GET /backup`, `POST /backup` | See [`backup`](super::backup) |
//! | `PUT /store` | Stages a store. The body has the length of `users.json` in 4 bytes, that file and a store archive |
//! | `POST /store/switch` | Restarts the broker on the staged store |
//! | `POST /store/reset` | Restarts a Raft node on an empty store, which does not join the node's current group |
//! | `POST /store/lead` | Restarts a Raft node that has no leader as the only member of a new group |
//!
//! Invariant: a replaced store is kept in the data directory.

use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::body::{Buf as _, Bytes, Incoming};
use hyper::{Method, StatusCode};
use serde_json::json;
use skylark_core::auth::Users;
use skylark_core::config::BrokerConfig;
use skylark_core::record::DelayLevels;
use skylark_file_store::archive::{Imported, TransferError};
use skylark_file_store::disk_limit::DiskGuard;
use skylark_file_store::replace;
use skylark_http::ApiError;
use skylark_http::response::json;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tracing::{info, warn};

use super::backup::Backups;
use super::pacer::Pacer;
use super::response::{Body, Response, empty};
use crate::server::FileBroker;
use crate::server::engine::Engine;

/// The time for which an upload may send nothing.
const STALL_TIMEOUT: Duration = Duration::from_mins(1);
/// The time for which a request waits for another, whose client may have been killed.
const TURN_TIMEOUT: Duration = Duration::from_secs(10);
/// The time in which the response is written before the broker stops.
const RESTART_DELAY: Duration = Duration::from_millis(100);
/// The number of received chunks that wait for the import.
const BUFFERED_CHUNKS: usize = 128;
const MAX_USERS_BYTES: u32 = 256 << 20;

/// The change to the closed store with which a broker must restart.
#[derive(Clone, Copy, Debug)]
pub(crate) enum StoreChange {
    Replace,
    /// The Raft node with this ID founds a new group.
    Lead(u64),
}

pub(crate) struct Maintenance {
    pub(super) backups: Arc<Backups>,
    dir: PathBuf,
    delay_levels: DelayLevels,
    engine: Weak<Engine<FileBroker>>,
    /// One request at a time changes the store. The last one keeps its permit.
    turn: Arc<Semaphore>,
    change: watch::Sender<Option<StoreChange>>,
}

/// Returns whether a request is one of this module's.
pub(super) fn is_request(method: &Method, path: &str) -> bool {
    matches!(
        (method.as_str(), path),
        ("GET" | "HEAD" | "POST", "/backup")
            | ("PUT", "/store")
            | ("POST", "/store/switch" | "/store/reset" | "/store/lead")
    )
}

impl Maintenance {
    pub(crate) fn new(config: &BrokerConfig, engine: &Arc<Engine<FileBroker>>, backups: Arc<Backups>) -> Arc<Self> {
        Arc::new(Self {
            backups,
            dir: config.store_dir.clone().into(),
            delay_levels: config.delay_levels.clone(),
            engine: Arc::downgrade(engine),
            turn: Arc::new(Semaphore::new(1)),
            change: watch::Sender::default(),
        })
    }

    /// Waits until a request needs a restart.
    pub(crate) async fn change_requested(&self) -> Option<StoreChange> {
        *self.change.subscribe().wait_for(Option::is_some).await.ok()?
    }

    pub(super) async fn serve(
        self: Arc<Self>,
        method: &Method,
        path: &str,
        body: Incoming,
    ) -> Result<Response, ApiError> {
        if path == "/backup" {
            let backups = Arc::clone(&self.backups);
            return if method == Method::POST {
                backups.confirm().await
            } else {
                backups.export(Pacer::new(&self.engine)).await
            };
        }
        let Ok(Ok(turn)) = tokio::time::timeout(TURN_TIMEOUT, Arc::clone(&self.turn).acquire_owned()).await else {
            return Err(ApiError::conflict("another restore of this broker is running; wait until it ends"));
        };
        if path == "/store" {
            return self.receive(body, turn).await;
        }
        // The task outlives the request, so that a client that leaves cannot separate the change from the restart.
        let path = path.to_owned();
        let runtime = tokio::runtime::Handle::current();
        let task = tokio::task::spawn_blocking(move || {
            let change = self.prepare(&path)?;
            turn.forget();
            warn!(request = path, "restarting to change the store");
            runtime.spawn(async move {
                tokio::time::sleep(RESTART_DELAY).await;
                self.change.send_replace(Some(change));
            });
            Ok(empty(StatusCode::OK))
        });
        task.await.map_err(|_| ApiError::shutting_down())?
    }

    fn prepare(&self, path: &str) -> Result<StoreChange, ApiError> {
        let engine = self.engine.upgrade().ok_or_else(ApiError::shutting_down)?;
        let failed =
            |error: &dyn std::fmt::Display| ApiError::unavailable(format!("cannot replace the store: {error}"));
        if path == "/store/lead" {
            if engine.read(FileBroker::has_raft_leader) {
                return Err(ApiError::unavailable("this node still has a leader"));
            }
            return engine.read(FileBroker::check_can_found_group).map(StoreChange::Lead).map_err(ApiError::conflict);
        }
        if path == "/store/reset" {
            if !engine.read(|broker| broker.config().raft.enabled) {
                return Err(ApiError::conflict("only a Raft node can be reset"));
            }
            replace::stage_empty(&self.dir).map_err(|error| failed(&error))?;
        }
        let group_id = engine.read(FileBroker::raft_group_id);
        replace::succeed(&self.dir, group_id)
            .and_then(|()| replace::commit(&self.dir))
            .map_err(|error| failed(&error))?;
        Ok(StoreChange::Replace)
    }

    async fn receive(self: Arc<Self>, mut body: Incoming, turn: OwnedSemaphorePermit) -> Result<Response, ApiError> {
        info!("receiving a backup");
        let (chunks, receiver) = mpsc::channel(BUFFERED_CHUNKS);
        let (sender, result) = oneshot::channel();
        // A runtime waits for its blocking tasks when it shuts down, and an import can take hours.
        let import = move || drop((sender.send(self.stage(&mut Upload { receiver, unread: Bytes::new() })), turn));
        let thread = std::thread::Builder::new().name("restore".into()).spawn(import);
        thread.map_err(|error| ApiError::unavailable(format!("cannot start the import: {error}")))?;
        // The import recognizes an incomplete archive.
        while let Ok(Some(Ok(frame))) = tokio::time::timeout(STALL_TIMEOUT, body.frame()).await
            && chunks.send(frame.into_data().unwrap_or_default()).await.is_ok()
        {}
        drop(chunks);
        let imported = result.await.map_err(|_| ApiError::shutting_down())?;
        let Imported { messages, warnings, .. } = imported.map_err(|error| ApiError::conflict(describe(&error)))?;
        Ok(json(StatusCode::OK, &json!({ "messages": messages, "warnings": warnings })).map(Body::Full))
    }

    fn stage(&self, input: &mut Upload) -> Result<Imported, TransferError> {
        let users = read_users(input).map_err(TransferError::File)?;
        let users = (!users.is_empty()).then(|| self.with_current_inner_user(users));
        let guard = DiskGuard::for_import(&self.dir);
        let mut pacer = Pacer::new(&self.engine);
        replace::stage(&self.dir, input, users.as_deref(), self.delay_levels.clone(), guard, |_, _, _| pacer.step())
    }

    /// Replaces the user of the inner credentials in a users file, so that a restore revives no former inner secret.
    fn with_current_inner_user(&self, file: Vec<u8>) -> Vec<u8> {
        let current =
            self.engine.upgrade().map(|it| it.read(|it| (it.config().auth.inner.clone(), it.published_access())));
        let (Some((Some(inner), access)), Ok(mut users)) = (current, Users::decode(&file)) else { return file };
        // An application's or the administrator's user must survive a restore to empty hosts.
        if access.users().only(&inner.access_key).is_some() {
            users.copy_from(&inner.access_key, access.users());
        }
        users.to_file()
    }
}

fn describe(error: &TransferError) -> String {
    match error {
        TransferError::DiskLimit(_) => {
            "its disk has no space for the backup beside the current store; free space there, for example by deleting \
             `replaced-N` in the data directory, or start the broker on an empty directory"
                .into()
        }
        error => error.to_string(),
    }
}

fn read_users(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut len = [0; 4];
    input.read_exact(&mut len)?;
    let len = Some(u32::from_be_bytes(len)).filter(|len| *len <= MAX_USERS_BYTES).ok_or(io::ErrorKind::InvalidData)?;
    let mut users = vec![0; len as usize];
    input.read_exact(&mut users).map(|()| users)
}

/// The body of a request, for a thread that may block.
struct Upload {
    receiver: mpsc::Receiver<Bytes>,
    unread: Bytes,
}

impl Read for Upload {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let Some(chunk) = self.receiver.blocking_recv() else { return Ok(0) };
            self.unread = chunk;
        }
        (&mut self.unread).reader().read(buffer)
    }
}
