//! Checks a server's certificate as its clients would.

use std::net::IpAddr;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use skylark_client::internal::tls::{parse_chain, parse_roots, provider, read, system_roots, tls_error};
use tracing::warn;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::{OwnAddress, TlsError};

/// Returns the CAs in the file `path`, or the system's if `path` is empty.
pub(crate) fn roots(path: &str) -> Result<RootCertStore, TlsError> {
    if !path.is_empty() {
        return parse_roots(path, &read(path)?);
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(system_roots()?);
    Ok(roots)
}

/// Checks that a client with these `roots` accepts `chain` for `host` now.
pub(crate) fn verify(chain: &[CertificateDer<'_>], host: &str, roots: RootCertStore) -> Result<(), String> {
    let (leaf, issuers) = chain.split_first().ok_or("there is no certificate")?;
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider()).build();
    let verifier = verifier.map_err(|error| error.to_string())?;
    let name = ServerName::try_from(host).map_err(|error| error.to_string())?;
    let verified = verifier.verify_server_cert(leaf, issuers, &name, &[], UnixTime::now());
    verified.map(drop).map_err(|error| error.to_string())
}

/// Returns whether a certificate names `host`.
pub(crate) fn covers(certificate: &CertificateDer<'_>, host: &str) -> bool {
    let parsed = ParsedCertificate::try_from(certificate).ok().zip(ServerName::try_from(host).ok());
    parsed.is_some_and(|(parsed, name)| verify_server_name(&parsed, &name).is_ok())
}

/// Warns if the first certificate covers none of a server's addresses. Its clients may still know it by another name.
pub(super) fn warn_if_uncovered(path: &str, pem: &[u8], own: &OwnAddress) {
    let Ok(chain) = parse_chain(path, pem) else { return };
    let is_wildcard = |host: &String| host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    if let Some(host) = own.hosts.first().filter(|host| !is_wildcard(host))
        && !own.hosts.iter().any(|host| covers(&chain[0], host))
    {
        warn!(
            "{path} does not cover this server's address {host}; add it with `skylark config renew DIR --names {host}`"
        );
    }
}

/// Refuses the `new` content of the certificate file `path` if clients that accept the `old` one would reject it.
pub(super) fn check_replacement(path: &str, old: &[u8], new: &[u8], own: &OwnAddress) -> Result<(), TlsError> {
    let old = parse_chain(path, old)?;
    let new = parse_chain(path, new)?;
    let is_current =
        |der: &CertificateDer<'_>| X509Certificate::from_der(der).is_ok_and(|it| it.1.validity().is_valid());
    if is_current(&old[0]) && !is_current(&new[0]) {
        return Err(tls_error(format!("{path} has expired or is not valid yet; run `skylark config renew`")));
    }
    for host in own.hosts.iter().filter(|host| covers(&old[0], host)) {
        if !covers(&new[0], host) {
            return Err(tls_error(format!(
                "{path} does not cover this server's address {host}; add it with `skylark config renew DIR --names {host}`"
            )));
        }
        let ca = &own.client.trust;
        if !ca.is_empty()
            && verify(&old, host, roots(ca)?).is_ok()
            && let Err(error) = verify(&new, host, roots(ca)?)
        {
            return Err(tls_error(format!("the CAs in {ca} do not accept {path} ({error}); add its CA to that file")));
        }
    }
    Ok(())
}
