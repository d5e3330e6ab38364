//! Finds the settings that keep a server from connecting to the other servers of its cluster, which presumably have the
//! same settings.

use skylark_client::internal::tls::{parse_chain, read};
use skylark_core::config::BrokerConfig;
use skylark_core::settings::{ClientAuth, TlsMode};
use skylark_core::wire::reason::Reason;

use crate::server::http::host_name;
use crate::tls::certificate;

/// Returns each problem as `cause; remedy`.
pub(super) fn problems(config: &BrokerConfig) -> Vec<String> {
    let server = &config.tls;
    let client = &config.tls_client;
    let tls_problem = match () {
        () if !client.is_enabled() => None,
        () if server.mode == TlsMode::Disabled => {
            Some("tls.enable or a client's TLS file is set, but tls.server.mode is disabled; change one of them".into())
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
        (config.tls.mode == TlsMode::Enforcing && !config.tls_client.is_enabled())
            .then_some(("TLS is enforced", "tls.enable=true")),
    ]
    .into_iter()
    .flatten()
}

/// Checks that a server with the same CAs accepts this server's certificate for its advertised host. Files that cannot
/// be loaded pass, because loading them for use reports that.
fn check_certificate(config: &BrokerConfig) -> Result<(), String> {
    const NO_CA: &str = "set tls.client.trustCertPath to the CA of the servers' certificates, or set \
                         tls.client.authServer=false to accept any certificate";
    let cert = &config.tls.cert;
    let ca = &config.tls_client.trust;
    match (ca.is_empty(), cert.is_empty()) {
        (true, _) if !config.tls_client.verify => return Ok(()),
        (true, true) => {
            return Err(format!("TLS verifies the servers, but no CA has signed the generated certificate; {NO_CA}"));
        }
        (false, true) if config.advertise.is_some() => {
            return Err(format!("the CA in {ca} has not signed the generated certificate; set tls.server.certPath"));
        }
        _ => {}
    }
    let Ok(chain) = read(cert).and_then(|pem| parse_chain(cert, &pem)) else { return Ok(()) };
    let Ok(roots) = certificate::roots(ca) else { return Ok(()) };
    let listen_ip = config.listen_ip.to_string();
    let advertised = config.advertise.as_deref().map(host_name);
    let host = advertised.unwrap_or(&listen_ip);
    match certificate::verify(&chain, host, roots) {
        Ok(()) => Ok(()),
        // Without an advertised host, only the issuer is certain.
        Err(error) if advertised.is_none() && Reason::from_text(&error) != Some(Reason::UntrustedCertificate) => Ok(()),
        Err(error) if ca.is_empty() => {
            Err(format!("the system's CAs do not accept {cert} for {host} ({error}); {NO_CA}"))
        }
        Err(error) => Err(format!(
            "{cert} is not valid for {host} with the CA in {ca} ({error}); replace it, for example with `skylark config renew`"
        )),
    }
}
