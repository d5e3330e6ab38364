//! The keys that can appear in Apache RocketMQ's configuration files, used to distinguish an unimplemented setting from
//! a misspelled one. Each list has one key per line.
//!
//! - `broker.txt`: the fields and setters of `BrokerConfig`, `BrokerIdentity`, both `MessageStoreConfig` classes,
//!   `NettyServerConfig`, `NettyClientConfig`, `AuthConfig` and `BrokerContainerConfig` in all versions from 4.0.0 to
//!   5.5.0, plus the keys of `tls.properties`. Apache uses field names when it writes a configuration file and setter
//!   names when it reads one, so both are listed.
//! - `namesrv.txt`: the additional keys of `NamesrvConfig`, `ControllerConfig` and `JraftConfig`.
//! - `never_read.txt`: keys that no version reads but that many published configuration files contain.

/// Broker keys.
pub const BROKER: &str = include_str!("apache_keys/broker.txt");
/// NameServer keys that are not also broker keys.
pub const NAMESRV: &str = include_str!("apache_keys/namesrv.txt");
/// Keys that are common in published files although no Apache version reads them.
pub const NEVER_READ: &str = include_str!("apache_keys/never_read.txt");

/// Returns the keys of all `lists`.
pub fn keys<'k>(lists: &[&'k str]) -> impl Iterator<Item = &'k str> {
    lists.iter().flat_map(|list| list.lines())
}

/// Returns whether any of `lists` contains `key`.
pub fn contains(lists: &[&str], key: &str) -> bool {
    keys(lists).any(|apache_key| apache_key == key)
}

/// Settings that enable an unsupported feature and are unsafe to ignore. Each entry has the key, the rejected value,
/// and the error text that follows "KEY = VALUE requires".
pub const REJECTED: &[(&str, &str, &str)] = &[
    (
        "aclEnable",
        "true",
        "ACL 1.0, which is not supported; set authenticationEnabled, authorizationEnabled and initAuthenticationUser instead, \
         then run `skylark admin createUser` and `skylark admin createAcl` for each account that your plain_acl.yml lists",
    ),
    ("enableControllerMode", "true", NO_CONTROLLER),
    ("enableControllerInNamesrv", "true", NO_CONTROLLER),
];
const NO_CONTROLLER: &str = "Apache RocketMQ's failover controller, which Skylark does not support; for automatic failover, \
    remove this setting and run a Raft group (enableDLegerCommitLog, dLegerPeers and dLegerSelfId; see docs/operate/clusters.md)";

/// The setting that names Apache RocketMQ's store plug-ins, the effect of ignoring it, and the remedy.
pub const STORE_PLUGIN: (&str, &str, &str) = (
    "messageStorePlugIn",
    "cannot serve the messages that exist only in Apache RocketMQ's tiered storage or another store plug-in",
    "if you need them, start Apache's broker again and copy them to a new cluster with `skylark migrate`; otherwise, remove the setting",
);

/// Older key names and their current equivalents.
pub const RENAMED: &[(&str, &str)] = &[("mapedFileSizeCommitLog", "mappedFileSizeCommitLog"), ("useTLS", "tls.enable")];
