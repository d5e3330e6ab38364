//! The topology of a local cluster: a preset, optionally overridden by a cluster file.
//!
//! Each preset is defined in the cluster file format, so a file can express anything that a preset can. Errors in a
//! file are reported with their line numbers.

use std::path::Path;

use clap::ValueEnum;
use skylark_core::config::SETTINGS;
use skylark_core::settings::{nearest, properties};
use skylark_core::text_encoding;

use crate::cli::settings::file::{self, ParsedFile};
use crate::cli::settings::schema::BrokerSchema;

/// Built-in cluster topologies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Preset {
    /// One broker, no replication.
    Single,
    /// Two masters, no replication.
    Masters,
    /// Two masters, each with one slave, using asynchronous replication.
    #[default]
    Async,
    /// Two masters, each with one slave, using synchronous replication.
    Sync,
    /// One Raft group of three brokers, with leader election and automatic failover.
    Raft,
}

impl Preset {
    fn text(self) -> &'static str {
        match self {
            Self::Single => "masters=1\nslaves=0",
            Self::Masters => "masters=2\nslaves=0",
            Self::Async => "masters=2\nslaves=1\nbrokerRole=ASYNC_MASTER",
            Self::Sync => "masters=2\nslaves=1\nbrokerRole=SYNC_MASTER",
            Self::Raft => "masters=1\nslaves=0\nmembers=3",
        }
    }
}

/// The number of servers of each kind, and their shared settings. [`COUNTS`] defines the file keys and limits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Topology {
    pub(crate) namesrvs: usize,
    pub(crate) masters: usize,
    /// Number of slaves per master.
    pub(crate) slaves: usize,
    /// Number of nodes per Raft group, or 0 without Raft. Each Raft group replaces one master and its slaves.
    pub(crate) raft_nodes: usize,
    /// `broker.conf` settings that apply to all brokers.
    pub(crate) settings: Vec<(String, String)>,
}

/// A numeric key of the cluster file: its name, minimum, maximum, and the field that it sets.
type Count = (&'static str, usize, usize, fn(&mut Topology) -> &mut usize);

const COUNTS: [Count; 4] = [
    ("namesrvs", 1, 9, |topology| &mut topology.namesrvs),
    ("masters", 1, 26, |topology| &mut topology.masters),
    ("slaves", 0, 9, |topology| &mut topology.slaves),
    ("members", 0, 9, |topology| &mut topology.raft_nodes),
];

/// Settings that `skylark cluster` assigns to each broker, and that a cluster file must not contain.
const MANAGED_KEYS: &[&str] = &[
    "bindAddress",
    "brokerId",
    "brokerIP1",
    "brokerName",
    "createCatalog",
    "dLegerGroup",
    "dLegerPeers",
    "dLegerSelfId",
    "enableDLegerCommitLog",
    "haListenPort",
    "haSlaves",
    "listenPort",
    "namesrvAddr",
    "storePathRootDir",
];

impl Topology {
    /// Returns the number of brokers that share one broker name.
    pub(crate) fn replicas_per_name(&self) -> usize {
        self.raft_nodes.max(self.slaves + 1)
    }

    /// Applies `preset` and then `file`. Returns the topology with any warnings, or all errors.
    pub(crate) fn read(preset: Preset, file: Option<&Path>) -> Result<(Self, Vec<String>), Vec<String>> {
        let mut topology = Self { namesrvs: 1, ..Self::default() };
        topology.apply(preset.text(), Path::new("the preset"))?;
        let Some(path) = file else { return Ok((topology, Vec::new())) };
        let bytes = std::fs::read(path)
            .map_err(|error| vec![format!("cannot read cluster file {}: {error}", path.display())])?;
        let warnings = topology.apply(&text_encoding::decode_text(&bytes), path)?;
        Ok((topology, warnings))
    }

    fn apply(&mut self, text: &str, path: &Path) -> Result<Vec<String>, Vec<String>> {
        let mut errors = Vec::new();
        let mut lines = text.lines().map(str::to_owned).collect::<Vec<_>>();
        for property in properties(text) {
            let key = file::canonical_key::<BrokerSchema>(&property.key);
            let location = format!("{}:{}", path.display(), property.line);
            if let Some((_, min, max, count)) = COUNTS.iter().find(|(name, ..)| file::is_same_key(name, key)) {
                match file::bare_value(&property.value).parse() {
                    Ok(number) if (*min..=*max).contains(&number) => *count(self) = number,
                    _ => errors.push(format!(
                        "{location}: {key} has invalid value [{}]; set it to a number from {min} to {max}",
                        property.value
                    )),
                }
            } else if MANAGED_KEYS.contains(&key) {
                errors.push(format!(
                    "{location}: {key} cannot be set here, because `skylark cluster` assigns it to each broker; remove it"
                ));
            } else if key.starts_with("tls.") {
                errors.push(format!(
                    "{location}: a local cluster does not support TLS; remove {key}, or start the servers \
                     with `skylark namesrv` and `skylark broker`"
                ));
            } else if key == "brokerRole" && file::bare_value(&property.value).trim().eq_ignore_ascii_case("SLAVE") {
                errors.push(format!(
                    "{location}: brokerRole cannot be SLAVE in a cluster file, where it sets the role of the masters; set it to SEMI_SYNC_MASTER, ASYNC_MASTER or SYNC_MASTER, and add slaves with `slaves=N`"
                ));
            } else if let Some(suggestion) = nearest(key, COUNTS.iter().map(|(name, ..)| *name)) {
                errors
                    .push(format!("{location}: unknown setting [{}]; did you mean {suggestion}?", key.escape_debug()));
            } else {
                continue;
            }
            lines[property.line - 1].clear();
        }
        // The remaining lines are broker settings. The handled lines were blanked, so line numbers still match.
        let ParsedFile { settings, warnings, errors: broker_errors } =
            file::parse::<BrokerSchema>(&lines.join("\n"), path);
        errors.extend(broker_errors);
        for property in settings {
            let mut config = skylark_core::config::BrokerConfig::default();
            let row = SETTINGS.iter().find(|row| row.key == property.key);
            if let Some(Err(expected)) = row.map(|row| (row.set)(&mut config, &property.value)) {
                errors.push(format!(
                    "{}:{}: {} has invalid value [{}]; set it to {expected}",
                    path.display(),
                    property.line,
                    property.key,
                    if row.is_some_and(|row| row.secret) { "..." } else { &property.value }
                ));
            }
            self.settings.retain(|(key, _)| *key != property.key);
            self.settings.push((property.key, property.value));
        }
        // Raft groups replace the preset's slaves. Only slaves that the file itself requests are a conflict.
        if self.raft_nodes > 0 && properties(text).iter().all(|property| !file::is_same_key(&property.key, "slaves")) {
            self.slaves = 0;
        }
        if self.raft_nodes > 0 && self.slaves > 0 {
            errors.push(format!(
                "{}: a cluster cannot use both slaves and Raft groups; set `slaves=0` to use Raft, or `members=0` (no Raft nodes) to use slaves",
                path.display()
            ));
        }
        if errors.is_empty() { Ok(warnings) } else { Err(errors) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_over_sync_preset(text: &str) -> Result<Topology, Vec<String>> {
        let mut topology = Topology { namesrvs: 1, ..Topology::default() };
        topology.apply(Preset::Sync.text(), Path::new("preset")).expect("valid preset");
        topology.apply(text, Path::new("small.conf")).map(|_| topology)
    }

    #[test]
    fn file_overrides_preset() {
        let topology =
            parse_over_sync_preset("# Three of them.\nmasters = 3\nbrokerRole=ASYNC_MASTER\nfileReservedTime=12\n")
                .expect("valid file");
        assert_eq!((topology.namesrvs, topology.masters, topology.slaves), (1, 3, 1));
        let settings = [("brokerRole", "ASYNC_MASTER"), ("fileReservedTime", "12")];
        assert_eq!(topology.settings, settings.map(|(key, value)| (key.to_owned(), value.to_owned())));
    }

    #[test]
    fn members_replace_the_slaves_of_the_preset() {
        let topology = parse_over_sync_preset("members=3").expect("valid file");
        assert_eq!((topology.masters, topology.slaves, topology.raft_nodes), (2, 0, 3));
    }

    #[test]
    fn errors_include_line_numbers() {
        for (text, part) in [
            ("\nmasters=0", "small.conf:2: masters has invalid value [0]; set it to a number from 1 to 26"),
            ("slaves=some", "from 0 to 9"),
            ("slave=1", "did you mean slaves?"),
            ("brokerName=b", "`skylark cluster` assigns it"),
            ("slaves=1\nmembers=3", "set `slaves=0` to use Raft, or `members=0` (no Raft nodes) to use slaves"),
            ("brokerRole=SLAVE", "ASYNC_MASTER or SYNC_MASTER"),
            ("tls.server.mode=enforcing", "remove tls.server.mode"),
            ("tokenSecret=short", "tokenSecret has invalid value [...]"),
            ("a=1\n\nflushDiscType=SYNC_FLUSH", "small.conf:3: unknown setting [flushDiscType]"),
            ("flushDiskType=sometimes", "small.conf:1: flushDiskType has invalid value [sometimes]; set it to"),
        ] {
            let errors = parse_over_sync_preset(text).expect_err(text).join("\n");
            assert!(errors.contains(part), "{text}: {errors}");
        }
    }
}
