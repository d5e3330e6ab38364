//! The options and the output that the server commands share.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use clap::Args;
use skylark_core::auth::AuthConfig;
use skylark_core::config::{BrokerConfig, Role};
use skylark_core::settings::{TlsMode, TlsServer};
use skylark_tools::terminal::CommandError;
use tracing::warn;

use crate::server::http::host_name;
use crate::tls::{Acceptor, OwnAddress};

/// Options shared by all server commands.
#[derive(Clone, Debug, Args)]
pub(crate) struct ServeArgs {
    /// Allow browser clients from this origin; they still need the playground token or credentials. Can be repeated.
    #[arg(long, value_name = "URL", value_parser = super::parse_origin)]
    pub(crate) origin: Vec<String>,
    /// Generate a new playground token, which invalidates the old one.
    #[arg(long)]
    pub(crate) new_token: bool,
    /// Allow a non-loopback address that lacks users or enforced TLS.
    #[arg(long)]
    pub(crate) insecure: bool,
    /// Print the listen addresses as one line of JSON when ready.
    #[arg(long)]
    pub(crate) json: bool,
    /// Stop when the pipe on standard input closes. `skylark cluster` uses this so that its child processes never
    /// outlive it.
    #[arg(long, hide = true)]
    pub(crate) attached: bool,
}

impl ServeArgs {
    /// Returns the hosts at which others may reach a server that listens on `ip`.
    pub(crate) fn hosts(&self, ip: IpAddr, advertised: Option<&str>) -> Vec<String> {
        let origins = self.origin.iter().filter_map(|origin| Some(origin.split_once("://")?.1));
        let names = advertised.into_iter().chain(origins).map(|address| host_name(address).to_owned());
        names.chain([ip.to_string()]).collect()
    }

    /// Starts the TLS of a broker's ports.
    pub(crate) fn broker_tls(&self, config: &BrokerConfig) -> Result<Option<Arc<Acceptor>>, CommandError> {
        let hosts = self.hosts(config.listen_ip, config.advertise.as_deref());
        Ok(Acceptor::start_at(&config.tls, OwnAddress { hosts, client: config.tls_client.clone() })?)
    }

    /// Rejects a non-loopback address unless authentication and TLS are both enforced or `--insecure` is set (SEC-6).
    /// Logs a warning if `--insecure` was needed.
    pub(crate) fn check_exposure(
        &self,
        addresses: &[SocketAddr],
        auth: &AuthConfig,
        tls: &TlsServer,
    ) -> Result<(), CommandError> {
        let Some(exposed) = addresses.iter().find(|a| !a.ip().to_canonical().is_loopback()) else { return Ok(()) };
        match (auth.authentication, tls.mode) {
            (true, TlsMode::Enforcing) => return Ok(()),
            _ if !self.insecure => {
                return Err(CommandError::Usage(format!(
                    "refusing to listen on {exposed}, which is reachable from other hosts, without authentication and TLS; set \
                     authenticationEnabled=true and tls.server.mode=enforcing (`skylark config init` does), listen on \
                     127.0.0.1, or pass --insecure on a trusted network"
                )));
            }
            (true, _) => {
                warn!("--insecure: TLS is not enforced on {exposed}, so signed requests can be captured and replayed");
            }
            (false, _) => warn!(
                "--insecure: authentication is disabled, so anyone who can reach {exposed} has full read, write and admin access"
            ),
        }
        Ok(())
    }
}

/// Returns the address at which local clients can reach `bound`. A wildcard IP address becomes loopback.
pub(crate) fn connect_address(bound: SocketAddr) -> SocketAddr {
    let ip = match bound {
        SocketAddr::V4(a) if a.ip().is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        SocketAddr::V6(a) if a.ip().is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        other => other.ip(),
    };
    SocketAddr::new(ip, bound.port())
}

/// Returns the playground's URL. The token is in the fragment, which browsers do not send in HTTP requests. A server that
/// `has_users` omits it, because its output often ends up in a log (SEC-13).
pub(crate) fn playground_url(namesrv: &str, tls: TlsMode, token: &str, has_users: bool) -> String {
    let scheme = if tls == TlsMode::Enforcing { "https" } else { "http" };
    if has_users { format!("{scheme}://{namesrv}/") } else { format!("{scheme}://{namesrv}/#token={token}") }
}

/// Prints `values` and the process id as one line of JSON. The values are not escaped, so pass only addresses and URLs.
pub(crate) fn print_ready_json(values: &[(&str, &str)]) {
    let values = values.iter().fold(String::new(), |out, (name, value)| out + "\"" + name + "\":\"" + value + "\",");
    skylark_tools::terminal::output::announce(format!("{{{values}\"pid\":{}}}", std::process::id()));
}

/// Returns a one-line description of the broker for the startup message.
pub(crate) fn summary(config: &BrokerConfig) -> String {
    let flush = if config.acks_after_flush() { "sync" } else { "async" };
    let role = match config.role {
        _ if config.raft.enabled => {
            format!(", Raft node n{} in a group of {}", config.raft.id.saturating_sub(1), config.raft.members.len())
        }
        Role::Slave => format!(", slave {}", config.id),
        _ => String::new(),
    };
    format!("{} in {}{role}, {flush} flush, data directory {}", config.name, config.cluster, config.store_dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raft_node_reports_sync_flush() {
        let mut config = BrokerConfig::default();
        assert!(summary(&config).contains(", sync flush"));
        config.flush = skylark_core::config::FlushMode::Async;
        assert!(summary(&config).contains(", async flush"));
        config.raft.enabled = true;
        assert!(summary(&config).contains(", sync flush"));
    }
}
