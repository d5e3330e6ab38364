//! The files and the certificates of `skylark config init` and `skylark config renew`.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair,
    KeyUsagePurpose,
};
use skylark_core::settings::is_host;
use skylark_tools::terminal::CommandError;
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::X509Certificate;

use crate::cli::peers::list::HostName;

const CA_DAYS: u32 = 3650;
/// The longest validity that Apple's systems accept from a private CA.
pub(super) const CERTIFICATE_DAYS: u32 = 825;
pub(super) const DAY: Duration = Duration::from_hours(24);

pub(super) const CA: &str = "ca.pem";
pub(super) const CA_KEY: &str = "ca.key";
pub(super) const ADMIN_ENVIRONMENT: &str = "admin.env";
pub(super) const SCRAPE_FILE: &str = "prometheus.yml";
pub(super) const SERVER_CA: &str = "server/ca.pem";
pub(crate) const SETTINGS: &str = "server/broker.conf";
pub(super) const CERTIFICATE: &str = "server/server.pem";
pub(super) const KEY: &str = "server/server.key";

/// Creates a file, which only its owner can read unless it is a certificate.
pub(super) fn write_new(path: &Path, text: &str) -> Result<(), CommandError> {
    let mode = if path.extension().is_some_and(|extension| extension == "pem") { 0o644 } else { 0o600 };
    let mut file = File::options().write(true).create_new(true).mode(mode).open(path).map_err(write_error(path))?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    written.inspect_err(|_| drop(fs::remove_file(path))).map_err(write_error(path))
}

pub(super) fn write_error(path: &Path) -> impl FnOnce(io::Error) -> CommandError {
    move |error| CommandError::Failed(format!("cannot create {}: {error}; choose another directory", path.display()))
}

/// Replaces a file at once, because a running server may read it at any time.
pub(crate) fn replace_file(path: &Path, text: &str, permissions: Permissions) -> Result<(), CommandError> {
    let new = path.with_added_extension("new");
    drop(fs::remove_file(&new));
    write_new(&new, text)?;
    fs::set_permissions(&new, permissions)?;
    Ok(fs::rename(new, path)?)
}

pub(crate) fn parse_name(text: &str) -> Result<HostName, String> {
    let is_valid = is_host(text.trim().trim_start_matches("*.")) || text.trim().parse::<IpAddr>().is_ok();
    is_valid.then(|| HostName::of(text.trim())).ok_or("expected a host name or an IP address, without a port".into())
}

/// Returns the names of a certificate: `hosts` and the local ones, each once.
pub(super) fn all_names(hosts: impl Iterator<Item = String>) -> Vec<String> {
    let mut names = Vec::new();
    for name in hosts.chain(["localhost".into(), "127.0.0.1".into()]) {
        names.extend(Some(name).filter(|name| !names.contains(name)));
    }
    names
}

/// Returns the certificate of a new CA as PEM.
pub(super) fn new_ca(key: &KeyPair) -> Result<String, CommandError> {
    let name = format!("Skylark CA {:08x}", crc32fast::hash(key.public_key_raw()));
    Ok(ca_params(&name)?.self_signed(key)?.pem())
}

/// Returns a certificate with a new validity for the same CA as `old`. Either one verifies what the CA has signed.
pub(super) fn extended_ca(old: &X509Certificate<'_>, key: &KeyPair) -> Result<String, CommandError> {
    let name = old.subject().iter_common_name().find_map(|name| name.as_str().ok());
    let mut params = ca_params(name.unwrap_or_default())?;
    for extension in old.extensions() {
        if let ParsedExtension::SubjectKeyIdentifier(id) = extension.parsed_extension() {
            params.key_identifier_method = KeyIdMethod::PreSpecified(id.0.into());
        }
    }
    Ok(params.self_signed(key)?.pem())
}

fn ca_params(name: &str) -> Result<CertificateParams, CommandError> {
    let mut params = params(&[], name, CA_DAYS)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

/// Returns a server's certificate as PEM. It can also be the server's client certificate.
pub(super) fn certificate(names: &[String], key: &KeyPair, ca: &str, ca_key: &KeyPair) -> Result<String, CommandError> {
    let mut params = params(names, "Skylark", CERTIFICATE_DAYS)?;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.use_authority_key_identifier_extension = true;
    Ok(params.signed_by(key, &Issuer::from_ca_cert_pem(ca, ca_key)?)?.pem())
}

/// The validity starts a day ago, for hosts whose clocks are behind.
fn params(names: &[String], common_name: &str, days: u32) -> Result<CertificateParams, CommandError> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name.push(DnType::CommonName, common_name);
    // The default serial number depends only on the key, which a new certificate keeps.
    params.serial_number = Some(skylark_tools::random::random::<16>()?.to_vec().into());
    let now = rcgen::date_time_ymd(1970, 1, 1) + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    params.not_before = now - DAY;
    params.not_after = params.not_before + DAY * days;
    Ok(params)
}
