//! Options for the relay through which a NameServer's playground reaches brokers in other processes.

use std::net::SocketAddr;

use clap::Args;
use skylark_core::auth::Cidr;
use skylark_core::settings::{TlsClient, TlsMode};
use skylark_tools::args::paths::parse_string;
use skylark_tools::net::parse_network;
use skylark_tools::terminal::CommandError;

use crate::server::forward::Relay;
use crate::tls::Connector;

const LOOPBACK_NETWORKS: [&str; 2] = ["127.0.0.0/8", "::1"];

/// Relay options of `skylark up` and `skylark namesrv`.
#[derive(Clone, Debug, Args)]
pub(crate) struct RelayArgs {
    /// Relay the playground to brokers in this network (CIDR) or at this IP address; can be repeated.
    #[arg(long, value_name = "NETWORK", value_parser = parse_network)]
    pub(crate) allow: Vec<Cidr>,
    /// Use TLS when relaying the playground or gRPC calls to brokers.
    #[arg(long)]
    relay_tls: bool,
    /// Like --relay-tls, with these CAs (PEM) instead of the system's.
    #[arg(long, value_name = "FILE", value_parser = parse_string)]
    relay_tls_ca: Option<String>,
    /// Without --relay-tls-ca, `false` accepts any certificate.
    #[arg(long, value_name = "BOOL", hide_possible_values = true)]
    relay_tls_verify: Option<bool>,
    /// Client certificate (PEM) that the relay presents to brokers.
    #[arg(long, value_name = "FILE", value_parser = parse_string, requires = "relay_tls_key")]
    relay_tls_cert: Option<String>,
    /// Private key (PEM) for --relay-tls-cert.
    #[arg(long, value_name = "FILE", value_parser = parse_string, requires = "relay_tls_cert")]
    relay_tls_key: Option<String>,
}

impl RelayArgs {
    pub(crate) fn is_set(&self) -> bool {
        self.relay_tls || self.relay_tls_ca.is_some() || !self.allow.is_empty()
    }

    /// Returns the relay for a NameServer that `command` starts on `listen`.
    pub(crate) fn build(
        &self,
        command: &'static str,
        listen: SocketAddr,
        mode: TlsMode,
    ) -> Result<Relay, CommandError> {
        let mut allowed = self.allow.clone();
        // The clients of a loopback port can reach the other loopback ports anyway. Remote clients cannot (SEC-12).
        if listen.ip().to_canonical().is_loopback() {
            allowed.extend(LOOPBACK_NETWORKS.into_iter().flat_map(parse_network));
        }
        let [trust, cert, key] = [&self.relay_tls_ca, &self.relay_tls_cert, &self.relay_tls_key]
            .map(|path| path.clone().unwrap_or_default());
        let verify = self.relay_tls_verify.unwrap_or(true);
        let tls = Connector::new(&TlsClient { enable: self.relay_tls, verify, trust, cert, key })?;
        Ok(Relay { command, allowed, tls, tls_flag: "--relay-tls", requires_tls: mode == TlsMode::Enforcing })
    }
}
