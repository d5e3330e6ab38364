//! Finds the settings that keep a server from connecting to the other servers of its cluster, which presumably have the
//! same settings.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::{ServerName, UnixTime};
use skylark_client::internal::tls::{parse_chain, parse_roots, provider, read};
use skylark_core::config::BrokerConfig;
use skylark_core::settings::{ClientAuth, TlsMode};

use crate::server::http::host_name;

/// Returns each problem as `cause; remedy`.
pub(super) fn problems(config: &BrokerConfig) -> Vec<String> {
    let (server, client) = (&config.tls, &config.tls_client);
    let tls_problem = match () {
        () if !client.enable => None,
        () if server.mode == TlsMode::Disabled => {
            Some("tls.enable is true, but tls.server.mode is disabled; change one of them".into())
        }
        () if server.client_auth == ClientAuth::Require && client.cert.is_empty() => {
            Some("client certificates are required; set tls.client.certPath and tls.client.keyPath".into())
        }
        () => check_certificate(config).err(),
    };
    missing_settings(config).map(|(cause, setting)| format!("{cause}; set {setting}")).chain(tls_problem).collect()
}

/// Returns the cause and the name of each required setting that is missing.
pub(super) fn missing_settings(config: &BrokerConfig) -> impl Iterator<Item = (&'static str, &'static str)> {
    let credentials = ("authentication is enabled", "the same innerClientAuthenticationCredentials on all servers");
    [
        (config.auth.authentication && config.auth.inner.is_none()).then_some(credentials),
        (config.tls.mode == TlsMode::Enforcing && !config.tls_client.enable)
            .then_some(("TLS is enforced", "tls.enable=true")),
    ]
    .into_iter()
    .flatten()
}

/// Checks that a server with the same CA file accepts this server's certificate for its advertised host. Files that cannot
/// be loaded pass, because loading them for use reports that.
fn check_certificate(config: &BrokerConfig) -> Result<(), String> {
    let (cert, ca) = (&config.tls.cert, &config.tls_client.trust);
    let Some(host) = config.advertise.as_deref().map(host_name).filter(|_| !ca.is_empty()) else { return Ok(()) };
    if cert.is_empty() {
        return Err(format!("the CA in {ca} has not signed the generated certificate; set tls.server.certPath"));
    }
    let verify = || {
        let (roots, chain) = (parse_roots(ca, &read(ca).ok()?).ok()?, parse_chain(cert, &read(cert).ok()?).ok()?);
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider()).build().ok()?;
        let name = ServerName::try_from(host).ok()?;
        verifier.verify_server_cert(&chain[0], &chain[1..], &name, &[], UnixTime::now()).err()
    };
    verify().map_or(Ok(()), |error| {
        Err(format!(
            "{cert} is not valid for {host} with the CA in {ca} ({error}); replace it, for example with `skylark config init`"
        ))
    })
}
