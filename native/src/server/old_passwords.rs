//! Accepts a user's previous password until its overlap ends, and records which clients of this process still use it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use serde_json::json;
use skylark_core::auth::{AccessControl, OLD_PASSWORD_USES, Principal};
use skylark_core::time::Unix;
use skylark_core::wire::frame::Frame;
use skylark_core::wire::sign::{ACCESS_KEY, Secret};
use tokio::sync::Notify;
use tracing::warn;

use super::FileBroker;
use super::engine::Engine;
use crate::clock::Clock;

/// The number of clients that are recorded. A new one replaces the one that has been silent the longest.
const MAX_USES: usize = 1024;
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// A user, the end of its overlap, and a client.
type Use = (Arc<str>, Unix, IpAddr);

/// The last time of each use.
static USES: Mutex<BTreeMap<Use, Unix>> = Mutex::new(BTreeMap::new());

/// Signals a new entry of [`USES`].
static NEW_USE: Notify = Notify::const_new();

/// Authenticates a frame that the current password has not signed.
pub(crate) fn identify(access: &AccessControl, frame: &Frame<'_>, client: IpAddr) -> Option<Principal> {
    identify_by(access, str::from_utf8(frame.field(ACCESS_KEY)?).ok()?, &|secret| secret.fits(frame), client)
}

/// Like [`identify`], for any kind of signature.
pub(crate) fn identify_by(
    access: &AccessControl,
    user: &str,
    is_signed_with: &dyn Fn(&Secret) -> bool,
    client: IpAddr,
) -> Option<Principal> {
    let now = Clock::default().now().wall;
    let (user, old) = access.old_password(user, now).filter(|(_, old)| is_signed_with(&old.secret))?;
    let client = client.to_canonical();
    let mut uses = USES.lock().unwrap_or_else(PoisonError::into_inner);
    if uses.insert((Arc::clone(user), old.until, client), now).is_none() {
        NEW_USE.notify_waiters();
        if uses.len() <= MAX_USES {
            warn!(%user, %client, "a client still uses the old password; see `skylark user describe`");
        } else if let Some(oldest) = uses.iter().min_by_key(|(_, at)| **at).map(|(key, _)| key.clone()) {
            uses.remove(&oldest);
        }
    }
    Some(Principal::User(Arc::clone(user)))
}

/// Keeps the list of uses in a broker's runtime information current.
pub(crate) async fn report(engine: Weak<Engine<FileBroker>>) -> Option<()> {
    let mut reported = Vec::new();
    loop {
        let new_use = NEW_USE.notified();
        let engine = engine.upgrade()?;
        // A server accepts its own inner credentials in any case, so no request shows that they are outdated.
        let (access, inner, host) =
            engine.read(|it| (it.published_access(), it.config().auth.inner.clone(), it.config().host));
        let is_outdated = inner.is_some_and(|inner| {
            let users = access.users();
            identify_by(&access, &inner.access_key, &|old| *old == inner.secret, host.ip()).is_none()
                && users.is_super(&inner.access_key)
                && !users.accepts(&inner)
        });
        let text = {
            let now = Clock::default().now().wall;
            let mut uses = USES.lock().unwrap_or_else(PoisonError::into_inner);
            uses.retain(|(_, until, _), _| now < *until);
            let rows = uses.iter().map(|((user, until, client), at)| json!([&**user, until.0, client, at.0]));
            rows.collect::<serde_json::Value>().to_string()
        };
        let mut entries = vec![(OLD_PASSWORD_USES.to_owned(), text)];
        entries.extend(is_outdated.then(|| ("outdatedInnerCredentials".into(), "true".into())));
        if entries != reported {
            engine.set_driver_info(entries.clone(), "old passwords", String::new());
            reported = entries;
        }
        drop(engine);
        _ = tokio::time::timeout(REPORT_INTERVAL, new_use).await;
    }
}
