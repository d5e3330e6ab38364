//! `skylark config init`: writes the settings, secrets and certificates of a secure server or cluster.
//!
//! Invariant: the command never changes or replaces a file.

use std::fs::{self, DirBuilder};
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use clap::Args;
use rcgen::KeyPair;
use skylark_tools::args::cluster::DEFAULT_NAMESRV;
use skylark_tools::args::paths;
use skylark_tools::random::random_hex;
use skylark_tools::terminal::{CommandError, print_line};

use super::hosts::{BROKER_PORT, namesrv_line, peers_line, targets_line};
use super::issue::{
    self, ADMIN_ENVIRONMENT, CA, CA_KEY, CERTIFICATE, CERTIFICATE_DAYS, KEY, SCRAPE_FILE, SERVER_CA, SETTINGS,
    parse_name, write_error, write_new,
};
use super::renew::Renew;
use crate::cli::peers::list::{self, HostName};

#[derive(Debug, Args)]
pub(super) struct Init {
    /// New or empty directory for the files.
    #[arg(value_parser = paths::parser())]
    dir: PathBuf,
    /// Host names or IP addresses of the servers that form a cluster, separated by `,`.
    #[arg(long, value_name = "HOSTS")]
    peers: Option<String>,
    /// Further host names or IP addresses for the certificate, separated by `,`; can be repeated.
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', value_parser = parse_name)]
    names: Vec<HostName>,
}

impl Init {
    pub(super) fn run(self) -> Result<(), CommandError> {
        let invalid = |cause| CommandError::Usage(format!("invalid --peers: {cause}"));
        let peers = self.peers.as_deref().map(list::parse).transpose().map_err(invalid)?.unwrap_or_default();
        let hosts: Vec<HostName> = peers.iter().map(|(host, _)| host).chain(&self.names).cloned().collect();
        let dir = self.dir.display();
        let exists = |name: &str| self.dir.join(name).symlink_metadata().is_ok();
        if exists(CA_KEY) && exists(KEY) && !exists(CERTIFICATE) {
            return Renew { dir: self.dir, names: hosts }.run();
        }
        if fs::read_dir(&self.dir).is_ok_and(|mut entries| entries.next().is_some()) {
            let hint = if exists(CERTIFICATE) {
                format!(". For a new certificate with the same secrets, run `skylark config renew {dir}`")
            } else {
                String::new()
            };
            return Err(CommandError::Usage(format!(
                "{dir} is not empty, so nothing was written; choose a new directory{hint}"
            )));
        }
        self.create(&peers, &issue::all_names(hosts.iter().map(HostName::to_string)))
    }

    fn create(&self, peers: &[(HostName, u16)], names: &[String]) -> Result<(), CommandError> {
        let ca_key = KeyPair::generate()?;
        let key = KeyPair::generate()?;
        let password = random_hex()?;
        let ca = issue::new_ca(&ca_key)?;
        let local = list::parse(DEFAULT_NAMESRV).map_err(CommandError::Failed)?;
        let servers = if peers.is_empty() { &local } else { peers };
        let ca_path = std::path::absolute(self.dir.join(CA))?;
        let files = [
            (CA_KEY, ca_key.serialize_pem()),
            (CA, ca.clone()),
            (ADMIN_ENVIRONMENT, admin_environment(&namesrv_line(servers), &password, &ca_path)),
            (SCRAPE_FILE, scrape_file(&targets_line(servers, BROKER_PORT))),
            ("prometheus.password", random_hex()?),
            (SERVER_CA, ca.clone()),
            (KEY, key.serialize_pem()),
            (SETTINGS, settings(&self.address_setting(peers), &password, &random_hex()?)),
            (CERTIFICATE, issue::certificate(names, &key, &ca, &ca_key)?),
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
             server/         Copy to /etc/skylark on each host, or run: skylark up --config {dir}/{SETTINGS}\n  \
             admin.env       Source this file to run commands as the super user\n  \
             ca.pem          Give this file to clients\n  \
             ca.key          Keep this file off the servers; it signs later certificates\n  \
             prometheus.yml  Scrapes the servers; its comment has the commands that create its user",
            names.join(", ")
        ));
        Ok(())
    }

    /// Returns the line that tells the servers their addresses, if the options determine them.
    fn address_setting(&self, peers: &[(HostName, u16)]) -> String {
        let name = self.names.iter().map(HostName::to_string).collect::<Vec<_>>().concat();
        // The routes would otherwise have an IP address, which the certificate does not cover.
        let is_only_name =
            self.names.len() == 1 && name != "localhost" && !name.starts_with('*') && name.parse::<IpAddr>().is_err();
        match peers {
            [] if is_only_name => format!("brokerIP1={name}\n"),
            [] => String::new(),
            _ => peers_line(peers) + "\n",
        }
    }
}

fn settings(address: &str, password: &str, inner_secret: &str) -> String {
    format!(
        r#"# The same on every host. This file has secrets, so only the server's account may read it.
{address}authenticationEnabled=true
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
fn admin_environment(namesrv_line: &str, password: &str, ca: &Path) -> String {
    let ca = ca.to_string_lossy().replace('\'', r"'\''");
    format!(
        "{namesrv_line}\nexport ROCKETMQ_ACCESS_KEY=admin\nexport ROCKETMQ_SECRET_KEY={password}\n\
         export SKYLARK_TLS_ENABLE=true\nexport SKYLARK_TLS_CLIENT_TRUST_CERT_PATH='{ca}'\n"
    )
}

/// Returns a Prometheus configuration. Prometheus resolves its paths against the file's directory.
fn scrape_file(targets_line: &str) -> String {
    format!(
        r"# Keep ca.pem and prometheus.password beside this file. To create the user, run in this directory:
#   skylark user create prometheus --password-stdin <prometheus.password
#   skylark user grant prometheus --resource 'Cluster:*' --actions get
global:
  scrape_interval: 15s

scrape_configs:
  - job_name: skylark-broker
    scheme: https
    tls_config: {{ca_file: ca.pem}}
    basic_auth: {{username: prometheus, password_file: prometheus.password}}
    static_configs:
{targets_line}
"
    )
}
