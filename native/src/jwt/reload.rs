//! Keeps the key set of `tokenJwks` current.
//!
//! Invariants: one load runs at a time, loads start at least [`MIN_INTERVAL`] apart, and a failed load keeps the previous
//! keys.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use tokio::time::Instant;
use tracing::warn;

use super::fetch::KeyEndpoint;
use super::keys::{KeySet, MAX_BYTES};

/// Minimum time between two loads. Anyone can trigger a load by presenting a token with an unknown key ID.
pub(super) const MIN_INTERVAL: Duration = Duration::from_secs(10);
/// Interval between downloads, which bounds the time for which a withdrawn key is still accepted.
pub(super) const PERIOD: Duration = Duration::from_mins(5);

const NO_KEYS: &str = "it has no public signing key for RS256 (2048 bits or more), ES256 or EdDSA";

#[derive(Debug)]
enum KeySource {
    File(PathBuf),
    Url(KeyEndpoint),
}

#[derive(Debug)]
pub(super) struct Jwks {
    source: KeySource,
    keys: Mutex<Arc<KeySet>>,
    /// The time at which the last load ended. The lock is held during a load, so that other callers wait for its result.
    loaded_at: tokio::sync::Mutex<Option<Instant>>,
}

impl Jwks {
    /// Reads the file at `location`, or validates it as a URL.
    pub(super) fn open(location: &str) -> Result<Self, String> {
        let (source, keys) = if location.contains("://") {
            let endpoint = KeyEndpoint::parse(location).map_err(|reason| format!("invalid tokenJwks URL: {reason}"))?;
            (KeySource::Url(endpoint), KeySet::default())
        } else {
            let keys = read_file(location.as_ref()).and_then(|bytes| KeySet::parse(&bytes));
            let keys = keys.and_then(|keys| if keys.is_empty() { Err(NO_KEYS.into()) } else { Ok(keys) });
            let keys = keys.map_err(|reason| format!("cannot load the tokenJwks file {location}: {reason}"))?;
            (KeySource::File(location.into()), keys)
        };
        Ok(Self { source, keys: Mutex::new(Arc::new(keys)), loaded_at: tokio::sync::Mutex::default() })
    }

    pub(super) fn keys(&self) -> Arc<KeySet> {
        Arc::clone(&self.keys.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Reloads the keys until the verifier is dropped.
    pub(super) async fn reload_periodically(jwks: Weak<Self>) {
        let mut is_loaded = jwks.upgrade().is_some_and(|jwks| !jwks.keys().is_empty());
        while let Some(jwks) = jwks.upgrade() {
            if !std::mem::take(&mut is_loaded) {
                jwks.reload().await;
            }
            let is_downloaded = matches!(jwks.source, KeySource::Url(_)) && !jwks.keys().is_empty();
            drop(jwks);
            tokio::time::sleep(if is_downloaded { PERIOD } else { MIN_INTERVAL }).await;
        }
    }

    /// Loads the keys, unless the last load ended less than [`MIN_INTERVAL`] ago.
    pub(super) async fn reload(self: &Arc<Self>) {
        if self.loaded_at.try_lock().is_ok_and(|at| is_recent(*at)) {
            return;
        }
        // The load has its own task, so that a caller cannot evade the rate limit by disconnecting.
        let jwks = Arc::clone(self);
        let _ = tokio::spawn(async move { jwks.load().await }).await;
    }

    async fn load(&self) {
        let mut loaded_at = self.loaded_at.lock().await;
        if is_recent(*loaded_at) {
            return;
        }
        let bytes = match &self.source {
            KeySource::Url(endpoint) => endpoint.get().await,
            KeySource::File(path) => {
                let path = path.clone();
                tokio::task::spawn_blocking(move || read_file(&path))
                    .await
                    .unwrap_or_else(|error| Err(error.to_string()))
            }
        };
        match bytes.and_then(|bytes| KeySet::parse(&bytes)) {
            Ok(keys) => {
                if keys.is_empty() {
                    warn!("tokenJwks verifies no tokens: {NO_KEYS}");
                }
                *self.keys.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(keys);
            }
            Err(reason) => warn!(why = %reason, "cannot load tokenJwks; keeping the previous keys, if any"),
        }
        *loaded_at = Some(Instant::now());
    }
}

fn is_recent(loaded_at: Option<Instant>) -> bool {
    loaded_at.is_some_and(|at| at.elapsed() < MIN_INTERVAL)
}

/// Reads at most one byte more than a key set may have.
fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes));
    read.map(|_| bytes).map_err(|error| error.to_string())
}
