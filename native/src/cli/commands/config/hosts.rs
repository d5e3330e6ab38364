//! The lines that list a cluster's hosts in the files of `skylark config init`.

use std::fs;
use std::path::{Path, PathBuf};

use skylark_core::settings::properties;
use skylark_tools::terminal::CommandError;

use super::issue::{ADMIN_ENVIRONMENT, SCRAPE_FILE, SETTINGS, replace_file};
use crate::cli::peers::list::{self, HostName};

pub(super) const BROKER_PORT: u16 = 10911;

/// Each host with the port of its NameServer.
type Peers = [(HostName, u16)];

pub(super) fn peers_line(peers: &Peers) -> String {
    let entries = peers.iter().map(|(host, port)| host.with_port(*port));
    format!("peers={}", list::join(entries.map(|entry| entry.strip_suffix(":9876").unwrap_or(&entry).to_owned())))
}

pub(super) fn namesrv_line(peers: &Peers) -> String {
    let addresses: Vec<_> = peers.iter().map(|(host, port)| host.with_port(*port)).collect();
    format!("export NAMESRV_ADDR='{}'", addresses.join(";"))
}

pub(super) fn targets_line(peers: &Peers, broker_port: u16) -> String {
    let targets: Vec<_> = peers.iter().map(|(host, _)| format!("\"{}\"", host.with_port(broker_port))).collect();
    format!("      - targets: [{}]", targets.join(", "))
}

/// A directory of `skylark config init`, with the hosts that its files are to list.
pub(crate) struct HostFiles {
    dir: PathBuf,
    peers: Vec<(HostName, u16)>,
    broker_port: u16,
}

impl HostFiles {
    pub(crate) fn read(dir: &Path) -> Result<Self, CommandError> {
        let path = dir.join(SETTINGS);
        let invalid = |cause: String| {
            let path = path.display();
            CommandError::Usage(format!(
                "cannot use {path}: {cause}; pass the directory of `skylark config init --peers`"
            ))
        };
        let text = fs::read_to_string(&path).map_err(|error| invalid(error.to_string()))?;
        let value = |key: &str| properties(&text).into_iter().rfind(|it| it.key == key).map(|it| it.value);
        let peers = list::parse(&value("peers").ok_or_else(|| invalid("it has no peers".into()))?).map_err(invalid)?;
        let broker_port = value("listenPort").and_then(|port| port.parse().ok()).unwrap_or(BROKER_PORT);
        Ok(Self { dir: dir.into(), peers, broker_port })
    }

    pub(crate) fn lists(&self, host: &HostName) -> bool {
        self.peers.iter().any(|(listed, _)| listed == host)
    }

    /// Replaces `old` in the list, unless an earlier run has done so.
    pub(crate) fn replace_host(mut self, old: &HostName, new: &HostName) -> Result<Self, CommandError> {
        let line = peers_line(&self.peers);
        match (self.lists(old), self.lists(new)) {
            (true, true) => Err(CommandError::Usage(format!(
                "{new} is already in {line}; a new host at the same address only needs the same files and an empty data directory"
            ))),
            (false, false) => {
                Err(CommandError::Usage(format!("{old} is not in {line}; pass it as it is listed there")))
            }
            _ => {
                self.peers.iter_mut().filter(|(host, _)| host == old).for_each(|(host, _)| *host = new.clone());
                // The list must be one that the servers accept.
                let entries = list::join(self.peers.iter().map(|(host, port)| host.with_port(*port)));
                Ok(Self { peers: list::parse(&entries).map_err(CommandError::Usage)?, ..self })
            }
        }
    }

    /// Rewrites the lines that list the hosts, and keeps all other lines. Skips a file that the user has deleted.
    pub(crate) fn write(&self) -> Result<(), CommandError> {
        for (name, start, new_line) in [
            (SCRAPE_FILE, "- targets:", targets_line(&self.peers, self.broker_port)),
            (ADMIN_ENVIRONMENT, "export NAMESRV_ADDR=", namesrv_line(&self.peers)),
            (SETTINGS, "peers", peers_line(&self.peers)),
        ] {
            let path = self.dir.join(name);
            if path.exists() {
                let text = fs::read_to_string(&path)?;
                let mut lines: Vec<_> = text.lines().collect();
                // Any later list of targets belongs to a job that the user has added.
                lines
                    .iter_mut()
                    .filter(|line| line.trim_start().starts_with(start))
                    .take(1)
                    .for_each(|line| *line = &new_line);
                replace_file(&path, &(lines.join("\n") + "\n"), fs::metadata(&path)?.permissions())?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use skylark_file_store::faulty::TempDir;

    use super::*;

    fn replace(dir: &Path, old: &str, new: &str) -> Result<(), CommandError> {
        HostFiles::read(dir)?.replace_host(&HostName::of(old), &HostName::of(new))?.write()
    }

    #[test]
    fn only_the_lists_of_hosts_change() {
        let dir = TempDir::new();
        fs::create_dir(dir.0.join("server")).expect("creates the directory");
        let settings = |peers: &str| format!("# 10.0.0.2\n{peers}\nlistenPort=7000\nsecret=10.0.0.2\n");
        fs::write(dir.0.join(SETTINGS), settings("peers = 10.0.0.2:99,10.0.0.20,b")).expect("writes the file");
        fs::write(dir.0.join(SCRAPE_FILE), "      - targets: []\n  - targets: [own]\n").expect("writes the file");
        for _ in 0..2 {
            replace(&dir.0, "10.0.0.2", "[fd00::4]").expect("a listed host");
            let read = |name| fs::read_to_string(dir.0.join(name)).expect("reads the file");
            assert_eq!(read(SETTINGS), settings("peers=10.0.0.20,[fd00::4]:99,b"));
            let targets = "      - targets: [\"10.0.0.20:7000\", \"[fd00::4]:7000\", \"b:7000\"]\n  - targets: [own]\n";
            assert_eq!(read(SCRAPE_FILE), targets);
        }
        for (old, new, part) in [
            ("b", "10.0.0.20", "is already in"),
            ("c", "d", "c is not in"),
            ("b", "0.0.0.0", "not the address of a host"),
        ] {
            assert!(replace(&dir.0, old, new).expect_err(part).to_string().contains(part));
        }
    }
}
