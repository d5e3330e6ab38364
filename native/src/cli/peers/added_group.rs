//! The checks for hosts that add a Raft group to a running cluster with `join`.

use std::time::Duration;

use skylark_admin::CommandError::Refused;
use skylark_core::config::BrokerConfig;
use skylark_core::wire::body::ClusterInfo;
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::Request;
use skylark_tools::args::cluster::parse_namesrvs;
use skylark_tools::terminal::CommandError;
use tracing::warn;

use super::list::{HostName, join};
use super::{Settings, hosts_of};
use crate::server::forward::directory::Directory;
use crate::tls::Connector;

const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the addresses in `join`.
pub(super) fn namesrvs(settings: &Settings) -> Result<Vec<String>, CommandError> {
    let invalid = |cause: &str| CommandError::Usage(format!("invalid join ({}): {cause}", settings.origin("join")));
    let namesrvs = parse_namesrvs(&settings.config.join).map_err(|cause| invalid(&cause))?;
    match () {
        () if namesrvs.is_empty() => Ok(namesrvs),
        () if settings.config.peers.trim().is_empty() => Err(invalid("list the hosts of the new group in peers")),
        () if !settings.is_set("brokerName") => Err(invalid("name the new group, as in --name broker-b")),
        () => Ok(namesrvs),
    }
}

/// Waits for a NameServer of the cluster. Fails if other hosts have the group's name, because an empty store would take over
/// their routes.
pub(super) async fn check_name(config: &BrokerConfig) -> Result<(), CommandError> {
    let invocation = Directory::of_broker(config, Connector::new(&config.tls_client)?).invocation();
    let own = hosts_of(&config.raft.members);
    let name = &config.name;
    for namesrv in config.namesrvs.iter().cycle() {
        let response = match invocation.request(namesrv, &Request::ClusterInfo).await {
            Ok(response) => response,
            Err(error @ Refused(Code::NO_PERMISSION, ..)) => {
                return Err(CommandError::Usage(format!(
                    "cannot join the cluster: {error}; use the settings file of its other hosts"
                )));
            }
            Err(error) => {
                warn!("waiting for a NameServer in join: {error}");
                tokio::time::sleep(RETRY_INTERVAL).await;
                continue;
            }
        };
        let brokers = ClusterInfo::decode(&response.body).map_or_default(|info| info.brokers);
        let addresses = brokers.iter().filter(|broker| broker.name == *name).flat_map(|broker| &broker.addresses);
        let hosts: Vec<_> = addresses.map(|(_, address)| HostName::of(address)).collect();
        if !hosts.is_empty() && hosts.iter().all(|host| !own.contains(host)) {
            return Err(CommandError::Usage(format!(
                "the cluster already has a broker {name} on {}; give the new group another --name",
                join(hosts)
            )));
        }
        break;
    }
    Ok(())
}
