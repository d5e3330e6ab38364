//! Checks a store's users against the settings, at startup and in `skylark config check`.

use std::path::Path;

use skylark_core::auth::{AuthConfig, Users};
use skylark_core::config::BrokerConfig;
use skylark_file_store::archive::user_names;
use skylark_tools::terminal::CommandError;
use tracing::warn;

/// Keeps a restored store from creating an initial user that the exported store already had, because that user's
/// password may have been replaced (SEC-5).
pub(crate) fn check_restored_users(config: &mut BrokerConfig, users: &Users) -> Result<(), CommandError> {
    let dir = Path::new(&config.store_dir);
    let Some(initial) = config.auth.initial_user.as_ref().filter(|_| config.auth.authentication) else { return Ok(()) };
    let name = &initial.access_key;
    if users.names().any(|known| known == name) || !user_names::contains(dir, name)? {
        return Ok(());
    }
    if users.is_empty() {
        return Err(CommandError::Usage(format!(
            "the store was restored without its users, and the initial password of {name} may have been replaced; copy \
             config/users.json from the backup or from another broker to {}, or set initAuthenticationUser to an unused \
             name and create the users again",
            dir.join("config").display()
        )));
    }
    config.auth.initial_user = None;
    Ok(())
}

/// Describes each user to whom the server would refuse everything, with the remedy.
pub(crate) fn missing_permissions<'a>(auth: &AuthConfig, users: &'a Users) -> impl Iterator<Item = String> + use<'a> {
    let is_enforced = auth.authentication && auth.is_authorization_enabled();
    users.without_permissions().filter(move |_| is_enforced).map(|name| {
        format!(
            "user {name} has no permissions, so its requests are refused; run `skylark user grant {name} --topic TOPIC \
             --group GROUP --actions pub,sub`, or set authorizationEnabled=false to give every user all permissions"
        )
    })
}

/// Logs the differences between a store's users and the settings that lock clients out, or let all of them in.
pub(super) fn warn_of_users(auth: &AuthConfig, users: &Users) {
    missing_permissions(auth, users).for_each(|line| warn!("{line}"));
    if !auth.authentication && !users.is_empty() {
        warn!(
            "the store has users, but every client has full access; pass the --config file with authenticationEnabled=true"
        );
    } else if auth.authentication && users.is_empty() && auth.initial_user.is_none() {
        warn!("the store has no users; unless it gets them from its cluster, set initAuthenticationUser");
    }
}
