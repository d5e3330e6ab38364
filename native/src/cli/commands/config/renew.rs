//! `skylark config renew`: issues a new certificate in a directory of `skylark config init`.
//!
//! Invariants:
//! - The keys, the passwords, the CA's identity and the certificate's names stay, so no client is locked out.
//! - No file changes unless the new certificate verifies for every name.

use std::fs::Permissions;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use clap::Args;
use rcgen::KeyPair;
use rustls::pki_types::CertificateDer;
use skylark_client::internal::tls::{parse_chain, parse_roots, read};
use skylark_core::settings::properties;
use skylark_tools::args::paths;
use skylark_tools::terminal::{CommandError, print_line};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{ASN1Time, FromDer as _, X509Certificate};

use super::issue::{self, CA, CA_KEY, CERTIFICATE, CERTIFICATE_DAYS, DAY, KEY, SERVER_CA, SETTINGS, parse_name};
use crate::cli::peers::list::{self, HostName};
use crate::tls::certificate::verify;

#[derive(Debug, Args)]
pub(crate) struct Renew {
    /// Directory that `skylark config init` wrote, with its ca.key.
    #[arg(value_parser = paths::parser())]
    pub(crate) dir: PathBuf,
    /// Host names or IP addresses to add to the certificate, separated by `,`; can be repeated.
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', value_parser = parse_name)]
    pub(crate) names: Vec<HostName>,
}

impl Renew {
    pub(super) fn run(self) -> Result<(), CommandError> {
        self.renew()?;
        print_line("Copy the certificate to each server. A running server loads it within a second.");
        Ok(())
    }

    pub(crate) fn renew(&self) -> Result<(), CommandError> {
        if !self.dir.join(CA_KEY).exists() {
            return Err(CommandError::Usage(format!(
                "{} does not exist; pass the directory that `skylark config init` wrote",
                self.path(CA_KEY)
            )));
        }
        let ca_key = self.read_key(CA_KEY)?;
        let (ca, is_extended) = self.usable_ca(&ca_key)?;
        let names = self.all_names()?;
        let certificate = issue::certificate(&names, &self.read_key(KEY)?, &ca, &ca_key)?;
        self.verify(&certificate, &names, CA, ca.as_bytes())?;
        let mut files = vec![(CERTIFICATE, &certificate)];
        if is_extended {
            files.splice(..0, [(CA, &ca), (SERVER_CA, &ca)]);
        } else {
            self.verify(&certificate, &names, SERVER_CA, &read(&self.path(SERVER_CA))?)?;
        }
        for (name, text) in files {
            // A server in a container runs as another user, whatever the umask here.
            issue::replace_file(&self.dir.join(name), text, Permissions::from_mode(0o644))?;
        }

        print_line(&format!(
            "Wrote {} for {}, valid for {CERTIFICATE_DAYS} days, and verified it against {CA}.",
            self.path(CERTIFICATE),
            names.join(", ")
        ));
        if is_extended {
            print_line(&format!(
                "The CA would have expired first, so it has a new validity, with the same key. Copy {} to each server too, \
                 and give {} to the clients before their copy expires.",
                self.path(SERVER_CA),
                self.path(CA)
            ));
        }
        Ok(())
    }

    fn path(&self, name: &str) -> String {
        self.dir.join(name).display().to_string()
    }

    fn read_text(&self, name: &str) -> Result<String, CommandError> {
        Ok(String::from_utf8_lossy(&read(&self.path(name))?).into_owned())
    }

    fn invalid(&self, name: &str, error: impl std::fmt::Display) -> CommandError {
        CommandError::Failed(format!("cannot use {}: {error}; restore the original file", self.path(name)))
    }

    fn read_key(&self, name: &str) -> Result<KeyPair, CommandError> {
        KeyPair::from_pem(&self.read_text(name)?).map_err(|error| self.invalid(name, error))
    }

    fn read_chain(&self, name: &str) -> Result<Vec<CertificateDer<'static>>, CommandError> {
        Ok(parse_chain(&self.path(name), self.read_text(name)?.as_bytes())?)
    }

    /// Returns the certificate of the CA that has `key`, and whether it had to be extended to outlast a new certificate.
    fn usable_ca(&self, key: &KeyPair) -> Result<(String, bool), CommandError> {
        let cas = self.read_chain(CA)?;
        let (_, ca) = X509Certificate::from_der(&cas[0]).map_err(|error| self.invalid(CA, error))?;
        if *ca.public_key().subject_public_key.data != *key.public_key_raw() {
            return Err(self.invalid(CA, format!("its first certificate does not belong to {CA_KEY}")));
        }
        let needed_until = ASN1Time::now().to_datetime() + DAY * CERTIFICATE_DAYS;
        if ca.validity().not_after.to_datetime() >= needed_until {
            return Ok((self.read_text(CA)?, false));
        }
        Ok((issue::extended_ca(&ca, key)?, true))
    }

    /// Returns the names of the current certificate, of the settings and of the options.
    fn all_names(&self) -> Result<Vec<String>, CommandError> {
        let mut names = Vec::new();
        if self.dir.join(CERTIFICATE).exists() {
            let chain = self.read_chain(CERTIFICATE)?;
            let (_, old) = X509Certificate::from_der(&chain[0]).map_err(|error| self.invalid(CERTIFICATE, error))?;
            let listed = old.subject_alternative_name().map_err(|error| self.invalid(CERTIFICATE, error))?;
            names.extend(listed.iter().flat_map(|it| &it.value.general_names).filter_map(host_of));
        }
        let settings = self.read_text(SETTINGS).unwrap_or_default();
        for property in properties(&settings) {
            if ["peers", "brokerIP1"].contains(&&*property.key) {
                names.extend(list::parse(&property.value).into_iter().flatten().map(|(host, _)| host.to_string()));
            }
        }
        names.extend(self.names.iter().map(HostName::to_string));
        if names.is_empty() {
            let path = self.path(CERTIFICATE);
            return Err(CommandError::Usage(format!(
                "{path} is missing, so its hosts are unknown; pass all of them to --names"
            )));
        }
        Ok(issue::all_names(names.into_iter()))
    }

    /// Checks that a client with the CA file `name`, whose content is `cas`, accepts `certificate` for all `names`.
    fn verify(&self, certificate: &str, names: &[String], name: &str, cas: &[u8]) -> Result<(), CommandError> {
        let chain = parse_chain(CERTIFICATE, certificate.as_bytes())?;
        for host in names {
            let verified = verify(&chain, &host.replace('*', "any"), parse_roots(&self.path(name), cas)?);
            verified
                .map_err(|error| self.invalid(name, format!("it rejects a new certificate for {host} ({error})")))?;
        }
        Ok(())
    }
}

fn host_of(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.into()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok().map(|ip| ip.to_string())
        }
        _ => None,
    }
}
