//! `skylark config init`: writes the settings, secrets and certificates of a secure server or cluster.
//!
//! Invariant: the command never changes or replaces a file.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Args;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use skylark_client::internal::tls::read;
use skylark_core::settings::is_host;
use skylark_tools::args::cluster::DEFAULT_NAMESRV;
use skylark_tools::args::paths;
use skylark_tools::random::random_hex;
use skylark_tools::terminal::{CommandError, print_line};

use crate::cli::peers::list::{self, Host};

const CA_DAYS: u32 = 3650;
/// The longest validity that Apple's systems accept from a private CA.
const CERTIFICATE_DAYS: u32 = 825;
const DAY: Duration = Duration::from_hours(24);

const CA_KEY: &str = "ca.key";
const SETTINGS: &str = "server/broker.conf";
const CERTIFICATE: &str = "server/server.pem";
const KEY: &str = "server/server.key";

#[derive(Debug, Args)]
pub(super) struct Init {
    /// New or empty directory for the files. If only its server/server.pem is missing, issues a new certificate.
    #[arg(value_parser = paths::parser())]
    dir: PathBuf,
    /// Host names or IP addresses of the servers that form a cluster, separated by `,`.
    #[arg(long, value_name = "HOSTS")]
    peers: Option<String>,
    /// Further host names or IP addresses for the certificate, separated by `,`; can be repeated.
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', value_parser = parse_name)]
    names: Vec<Host>,
}

fn parse_name(text: &str) -> Result<Host, String> {
    let is_valid = is_host(text.trim().trim_start_matches("*.")) || text.trim().parse::<std::net::IpAddr>().is_ok();
    is_valid.then(|| Host::of(text.trim())).ok_or("expected a host name or an IP address, without a port".into())
}

impl Init {
    pub(super) fn run(self) -> Result<(), CommandError> {
        let invalid = |cause| CommandError::Usage(format!("invalid --peers: {cause}"));
        let peers = self.peers.as_deref().map(list::parse).transpose().map_err(invalid)?.unwrap_or_default();
        let local = [Host::of("localhost"), Host::of(DEFAULT_NAMESRV)];
        let mut names = Vec::new();
        for host in peers.iter().map(|(host, _)| host).chain(&self.names).chain(&local) {
            names.extend(Some(host.to_string()).filter(|name| !names.contains(name)));
        }
        let (dir, exists) = (self.dir.display(), |name: &str| self.dir.join(name).symlink_metadata().is_ok());
        if [CA_KEY, SETTINGS, KEY].into_iter().all(exists) && !exists(CERTIFICATE) {
            return self.reissue(&names);
        }
        if fs::read_dir(&self.dir).is_ok_and(|mut entries| entries.next().is_some()) {
            let hint = if exists(CERTIFICATE) {
                format!(". To issue a new certificate with the same secrets, first delete {dir}/{CERTIFICATE}")
            } else {
                String::new()
            };
            return Err(CommandError::Usage(format!(
                "{dir} is not empty, so nothing was written; choose a new directory{hint}"
            )));
        }
        self.create(&peers, &names)
    }

    fn create(&self, peers: &[(Host, u16)], names: &[String]) -> Result<(), CommandError> {
        let (ca_key, key, password) = (KeyPair::generate()?, KeyPair::generate()?, random_hex()?);
        let ca = ca_params(&ca_key).self_signed(&ca_key)?.pem();
        let namesrvs: Vec<_> = peers.iter().map(|(host, port)| host.with_port(*port)).collect();
        let listed: Vec<_> = namesrvs.iter().map(|address| address.strip_suffix(":9876").unwrap_or(address)).collect();
        let namesrvs = if peers.is_empty() { DEFAULT_NAMESRV.into() } else { namesrvs.join(";") };
        let ca_path = std::path::absolute(self.dir.join("ca.pem"))?;
        let files = [
            (CA_KEY, ca_key.serialize_pem()),
            ("ca.pem", ca.clone()),
            ("admin.env", admin_environment(&namesrvs, &password, &ca_path)),
            ("server/ca.pem", ca),
            (KEY, key.serialize_pem()),
            (SETTINGS, settings(&listed.join(","), &password, &random_hex()?)),
            (CERTIFICATE, issue(names, &key, &ca_key)?),
        ];
        let server = self.dir.join("server");
        DirBuilder::new().recursive(true).mode(0o700).create(&server).map_err(write_error(&server))?;
        for (index, (name, text)) in files.iter().enumerate() {
            if let Err(error) = write_new(&self.dir.join(name), text) {
                // The command can then be repeated.
                files[..index].iter().for_each(|(name, _)| drop(fs::remove_file(self.dir.join(name))));
                drop(fs::remove_dir(&server));
                return Err(error);
            }
        }
        let dir = self.dir.display();
        print_line(&format!(
            "Wrote {dir}, with a certificate for {} that is valid for {CERTIFICATE_DAYS} days.\n  \
             server/    Copy to /etc/skylark on each host, or run: skylark up --config {dir}/{SETTINGS}\n  \
             admin.env  Source this file to run commands as the super user\n  \
             ca.pem     Give this file to clients\n  \
             ca.key     Keep this file off the servers; it signs later certificates",
            names.join(", ")
        ));
        Ok(())
    }

    fn reissue(&self, names: &[String]) -> Result<(), CommandError> {
        if self.peers.is_none() && self.names.is_empty() {
            let message =
                "a new certificate needs its hosts; pass --peers or --names, with all hosts that it must cover";
            return Err(CommandError::Usage(message.into()));
        }
        let load = |name: &str| {
            let path = self.dir.join(name).display().to_string();
            let invalid =
                |error| CommandError::Failed(format!("cannot use {path}: {error}; restore the original file"));
            KeyPair::from_pem(&String::from_utf8_lossy(&read(&path)?)).map_err(invalid)
        };
        write_new(&self.dir.join(CERTIFICATE), &issue(names, &load(KEY)?, &load(CA_KEY)?)?)?;
        print_line(&format!(
            "Wrote {}/{CERTIFICATE} for {}, valid for {CERTIFICATE_DAYS} days. Copy it to each host.\n\
             No other file was changed, including the peers in {SETTINGS}.",
            self.dir.display(),
            names.join(", ")
        ));
        Ok(())
    }
}

fn settings(peers: &str, password: &str, inner_secret: &str) -> String {
    let peers = if peers.is_empty() { String::new() } else { format!("peers={peers}\n") };
    format!(
        r#"# The same on every host. This file has secrets, so only the server's account may read it.
{peers}authenticationEnabled=true
authorizationEnabled=true
initAuthenticationUser={{"username":"admin","password":"{password}"}}
innerClientAuthenticationCredentials={{"accessKey":"inner","secretKey":"{inner_secret}"}}
tls.server.mode=enforcing
tls.server.certPath=${{config.dir}}/server.pem
tls.server.keyPath=${{config.dir}}/server.key
tls.enable=true
tls.client.trustCertPath=${{config.dir}}/ca.pem
"#
    )
}

/// Returns a shell script that sets the connection options of `skylark` commands.
fn admin_environment(namesrvs: &str, password: &str, ca: &Path) -> String {
    let ca = ca.to_string_lossy().replace('\'', r"'\''");
    format!(
        "export NAMESRV_ADDR='{namesrvs}'\nexport ROCKETMQ_ACCESS_KEY=admin\nexport ROCKETMQ_SECRET_KEY={password}\n\
         export SKYLARK_TLS_ENABLE=true\nexport SKYLARK_TLS_CLIENT_TRUST_CERT_PATH='{ca}'\n"
    )
}

/// Returns the CA's certificate fields. Its name follows from its key, so that the key alone can sign later certificates.
fn ca_params(key: &KeyPair) -> CertificateParams {
    let mut params = valid_for(CertificateParams::default(), CA_DAYS);
    let name = format!("Skylark CA {:08x}", crc32fast::hash(key.public_key_raw()));
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// Returns a server's certificate as PEM. It can also be the server's client certificate.
fn issue(names: &[String], key: &KeyPair, ca_key: &KeyPair) -> Result<String, CommandError> {
    let mut params = valid_for(CertificateParams::new(names)?, CERTIFICATE_DAYS);
    params.distinguished_name.push(DnType::CommonName, "Skylark");
    // The default serial number depends only on the key, which a new certificate keeps.
    params.serial_number = Some(skylark_tools::random::random::<16>()?.to_vec().into());
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.use_authority_key_identifier_extension = true;
    Ok(params.signed_by(key, &Issuer::new(ca_params(ca_key), ca_key))?.pem())
}

/// The validity starts a day ago, for hosts whose clocks are behind.
fn valid_for(mut params: CertificateParams, days: u32) -> CertificateParams {
    let now = rcgen::date_time_ymd(1970, 1, 1) + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    params.not_before = now - DAY;
    params.not_after = params.not_before + DAY * days;
    params
}

/// Creates a file, which only its owner can read unless it is a certificate.
fn write_new(path: &Path, text: &str) -> Result<(), CommandError> {
    let mode = if path.extension().is_some_and(|extension| extension == "pem") { 0o644 } else { 0o600 };
    let mut file = File::options().write(true).create_new(true).mode(mode).open(path).map_err(write_error(path))?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    written.inspect_err(|_| drop(fs::remove_file(path))).map_err(write_error(path))
}

fn write_error(path: &Path) -> impl FnOnce(io::Error) -> CommandError {
    move |error| CommandError::Failed(format!("cannot create {}: {error}; choose another directory", path.display()))
}
