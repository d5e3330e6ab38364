//! Reloads `innerClientAuthenticationCredentials` while a server runs.

use std::sync::Arc;
use std::time::Duration;

use skylark_core::wire::sign::Credentials;
use tracing::{info, warn};

use crate::server::acl::SharedAcl;

const INTERVAL: Duration = Duration::from_secs(2);

/// Calls `apply` when `read` returns other credentials than those `in_use`, and the cluster's users accept them. Servers get
/// a new file at different times, so credentials that only this server knows would cut it off.
pub(super) async fn follow_credentials(
    in_use: Option<Credentials>,
    read: impl Fn() -> Option<Credentials> + Clone + Send + 'static,
    acl: Arc<SharedAcl>,
    apply: impl Fn(&Credentials),
) {
    let Some(mut in_use) = in_use else { return };
    let mut refused = None;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Ok(Some(new)) = tokio::task::spawn_blocking(read.clone()).await else { continue };
        if new == in_use {
            continue;
        }
        if acl.access().is_some_and(|access| access.users().accepts(&new) && access.users().is_super(&new.access_key)) {
            apply(&new);
            info!("reloaded the inner credentials");
            in_use = new;
        } else if refused.as_ref() != Some(&new) {
            warn!(
                "the settings have new inner credentials, which the cluster does not know, so the previous ones stay in use \
                 until a restart; change them with `skylark peers rekey`"
            );
            refused = Some(new);
        }
    }
}
