//! The options with which a command connects to a cluster.

use clap::Args;
use skylark_client::{self as client, Client, ClientConfig, Connector};
use skylark_core::record::MAX_BODY;
use skylark_core::settings::{TlsClient, boolean, is_address};

use crate::terminal::CommandError;

/// The NameServer address that servers and clients use by default.
pub const DEFAULT_NAMESRV: &str = "127.0.0.1:9876";

/// Help heading for the options that specify how to connect to a cluster.
pub const CONNECTION_HEADING: &str = "Connection";

/// Options shared by all commands that connect to a cluster.
#[derive(Debug, Args)]
pub struct ClusterArgs {
    /// NameServer addresses, separated by `;`. The port defaults to 9876.
    #[arg(long, short, value_name = "HOST:PORT", default_value = DEFAULT_NAMESRV, env = "NAMESRV_ADDR", value_parser = parse_namesrv_arg, help_heading = CONNECTION_HEADING)]
    pub namesrv: String,
    #[command(flatten)]
    pub tls: TlsArgs,
    #[command(flatten)]
    pub auth: super::credentials::CredentialArgs,
}

impl ClusterArgs {
    /// Returns the client configuration. The client accepts the largest body that any broker can store, so that the
    /// broker's `maxMessageSize` is the effective limit.
    pub fn client_config(&self) -> Result<ClientConfig, CommandError> {
        let credentials = if self.auth.tokens().is_some() { None } else { self.auth.credentials()? };
        Ok(ClientConfig { credentials, max_message_size: MAX_BODY, ..client::config(&self.namesrv) })
    }

    pub async fn connect(&self) -> Result<Client, CommandError> {
        self.connect_with(self.client_config()?).await
    }

    pub async fn connect_with(&self, config: ClientConfig) -> Result<Client, CommandError> {
        Ok(match self.auth.tokens() {
            Some(tokens) => Client::connect_with_token(config, self.tls.connector()?, tokens).await?,
            None => Client::connect_over(config, self.tls.connector()?).await?,
        })
    }
}

/// TLS options for client commands. The environment variables are the same as for a broker's TLS client settings.
#[derive(Debug, Args)]
pub struct TlsArgs {
    /// Use TLS for all connections. --tls-ca and --tls-cert imply it.
    #[arg(long, env = "SKYLARK_TLS_ENABLE", value_parser = parse_switch(false), global = true, help_heading = CONNECTION_HEADING)]
    pub tls: bool,
    /// CA certificates (PEM) that verify the servers, instead of the system's.
    #[arg(long, value_name = "FILE", env = "SKYLARK_TLS_CLIENT_TRUST_CERT_PATH", value_parser = super::paths::parse_string, global = true, help_heading = CONNECTION_HEADING)]
    pub tls_ca: Option<String>,
    /// Without --tls-ca, `false` accepts any certificate, such as the one that a server generates.
    #[arg(long, value_name = "BOOL", env = "SKYLARK_TLS_CLIENT_AUTH_SERVER", value_parser = parse_switch(true), global = true, help_heading = CONNECTION_HEADING)]
    pub tls_verify: Option<bool>,
    /// Client certificate (PEM) for mutual TLS.
    #[arg(long, value_name = "FILE", env = "SKYLARK_TLS_CLIENT_CERT_PATH", value_parser = super::paths::parse_string, requires = "tls_key", global = true, help_heading = CONNECTION_HEADING)]
    pub tls_cert: Option<String>,
    /// Private key (PEM) for --tls-cert.
    #[arg(long, value_name = "FILE", env = "SKYLARK_TLS_CLIENT_KEY_PATH", value_parser = super::paths::parse_string, global = true, help_heading = CONNECTION_HEADING)]
    pub tls_key: Option<String>,
}

impl TlsArgs {
    pub fn connector(&self) -> Result<Option<Connector>, CommandError> {
        let path = |path: &Option<String>| path.clone().unwrap_or_default();
        let trust = path(&self.tls_ca);
        let cert = path(&self.tls_cert);
        let key = path(&self.tls_key);
        Ok(Connector::new(&TlsClient { enable: self.tls, verify: self.tls_verify.unwrap_or(true), trust, cert, key })?)
    }
}

/// Parses a boolean as the servers do. An empty variable counts as `unset`.
fn parse_switch(unset: bool) -> impl Fn(&str) -> Result<bool, String> + Clone {
    move |text| {
        if text.is_empty() { Ok(unset) } else { boolean(text).map_err(|expected| format!("set it to {expected}")) }
    }
}

/// Validates a non-empty list of NameServer addresses and returns it joined with `;`.
pub fn parse_namesrv_arg(text: &str) -> Result<String, String> {
    let list = parse_namesrvs(text)?;
    if list.is_empty() {
        return Err(format!("no NameServer address in {text:?}; expected HOST:PORT, such as 127.0.0.1:9876"));
    }
    Ok(list.join(";"))
}

/// Parses NameServer addresses separated by `;` or `,`. An address without a port gets the default port.
pub fn parse_namesrvs(text: &str) -> Result<Vec<String>, String> {
    let items = text.split([';', ',']).map(str::trim).filter(|item| !item.is_empty());
    let address = |item: &str| {
        let message = || format!("invalid address {item:?}; expected HOST:PORT, such as 127.0.0.1:9876");
        let is_host = !item.bytes().all(|byte| byte.is_ascii_digit()) && (!item.contains(':') || item.ends_with(']'));
        let address = if is_host { format!("{item}:9876") } else { item.to_owned() };
        is_address(&address).then_some(address).ok_or_else(message)
    };
    items.map(address).collect()
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        cluster: ClusterArgs,
    }

    #[test]
    fn client_accepts_the_largest_message_that_a_broker_can() {
        let config = Cli::parse_from(["skylark"]).cluster.client_config().expect("valid arguments");
        assert_eq!(config.max_message_size, 15 << 20);
    }
}
