//! Settings schemas: the keys and defaults of each server subcommand.

use std::fmt;

use skylark_core::config::{self, BrokerConfig};
use skylark_core::settings::Setting;
use skylark_namesrv::{NamesrvConfig, config as namesrv};
use skylark_tools::args::cluster::DEFAULT_NAMESRV;

use super::apache_keys;
use super::bridge::{self, BridgeSettings};

/// Describes the settings of one kind of server.
pub(crate) trait Schema: Clone + fmt::Debug + Send + Sync + 'static {
    /// The configuration struct that the settings are applied to.
    type Config: Clone + 'static;
    /// The definitions of all settings.
    const SETTINGS: &'static [Setting<Self::Config>];
    /// The definitions of the `bridge.*` settings, or nothing if the command runs no bridge.
    const BRIDGE: &'static [Setting<BridgeSettings>] = &[];
    /// Whether `--help` lists every flag, not only those with a short name.
    const LISTS_ALL_FLAGS: bool = false;
    /// The Apache RocketMQ setting names that a configuration file may contain. Each string is a list with one name per
    /// line.
    const APACHE_KEYS: &'static [&'static str];
    /// Whether a configuration file may also contain broker settings.
    const IGNORES_BROKER_KEYS: bool = false;
    /// Keys that have no flag and no effect for this kind of server, each with the reason.
    const IGNORED: &'static [(&'static str, &'static str)] = &[];
    /// Returns the default configuration.
    fn defaults() -> Self::Config;

    /// Records that a file, a variable or a flag has set `key`.
    fn mark_explicit(_config: &mut Self::Config, _key: &'static str) {}

    /// Returns the keys of all settings, each with whether its value is a secret.
    fn keys() -> impl Iterator<Item = (&'static str, bool)> {
        let bridge = Self::BRIDGE.iter().map(|setting| (setting.key, setting.secret));
        Self::SETTINGS.iter().map(|setting| (setting.key, setting.secret)).chain(bridge)
    }

    #[cfg(test)]
    fn has_key(key: &str) -> bool {
        Self::keys().any(|(known, _)| known == key)
    }
}

/// The settings of `skylark broker`, which registers with external NameServers.
#[derive(Clone, Debug)]
pub(crate) struct BrokerSchema;

impl Schema for BrokerSchema {
    type Config = BrokerConfig;
    const SETTINGS: &'static [Setting<BrokerConfig>] = config::SETTINGS;
    const APACHE_KEYS: &'static [&'static str] = &[apache_keys::BROKER, apache_keys::NEVER_READ];
    const IGNORED: &'static [(&'static str, &'static str)] = &[
        ("peers", "only `skylark up` forms a cluster from it; `skylark broker` uses namesrvAddr and dLegerPeers"),
        ("join", "only `skylark up` uses it; `skylark broker` uses namesrvAddr"),
    ];

    fn defaults() -> BrokerConfig {
        // Apache RocketMQ's broker also takes its default from `NAMESRV_ADDR`.
        let namesrv = std::env::var("NAMESRV_ADDR").unwrap_or_else(|_| DEFAULT_NAMESRV.into());
        // An invalid value stays as it is, because a setting may override it. Otherwise, the broker's log names it.
        let namesrvs = skylark_tools::args::cluster::parse_namesrvs(&namesrv).unwrap_or_else(|_| vec![namesrv]);
        BrokerConfig { namesrvs, ..BrokerConfig::default() }
    }

    fn mark_explicit(config: &mut BrokerConfig, key: &'static str) {
        config.explicit_keys.push(key);
    }
}

/// The settings of `skylark up`, whose broker uses the NameServer in the same process.
#[derive(Clone, Debug)]
pub(crate) struct UpSchema;

impl Schema for UpSchema {
    type Config = BrokerConfig;
    const SETTINGS: &'static [Setting<BrokerConfig>] = config::SETTINGS;
    const BRIDGE: &'static [Setting<BridgeSettings>] = bridge::SETTINGS;
    const APACHE_KEYS: &'static [&'static str] = &[apache_keys::BROKER, apache_keys::NEVER_READ];
    const IGNORED: &'static [(&'static str, &'static str)] = &[(
        "namesrvAddr",
        "`skylark up` runs its own NameServer on the --namesrv address; use `skylark broker` to register with other NameServers",
    )];

    fn defaults() -> BrokerConfig {
        BrokerConfig::default()
    }

    fn mark_explicit(config: &mut BrokerConfig, key: &'static str) {
        config.explicit_keys.push(key);
    }
}

/// The settings of both `skylark broker` and `skylark up`, for commands that read the file of either.
#[derive(Clone, Debug)]
pub(crate) struct AnyBrokerSchema;

impl Schema for AnyBrokerSchema {
    type Config = BrokerConfig;
    const SETTINGS: &'static [Setting<BrokerConfig>] = config::SETTINGS;
    const BRIDGE: &'static [Setting<BridgeSettings>] = bridge::SETTINGS;
    const APACHE_KEYS: &'static [&'static str] = BrokerSchema::APACHE_KEYS;

    fn defaults() -> BrokerConfig {
        BrokerSchema::defaults()
    }
}

/// The settings of `skylark bridge`, which runs no server.
#[derive(Clone, Debug)]
pub(crate) struct BridgeSchema;

impl Schema for BridgeSchema {
    type Config = ();
    const SETTINGS: &'static [Setting<()>] = &[];
    const BRIDGE: &'static [Setting<BridgeSettings>] = bridge::SETTINGS;
    const LISTS_ALL_FLAGS: bool = true;
    const APACHE_KEYS: &'static [&'static str] = &[];
    const IGNORED: &'static [(&'static str, &'static str)] =
        &[("bridge.whenFull", "`skylark bridge` has no log; set whenLogFull on the local brokers")];

    fn defaults() {}
}

/// The settings of `skylark namesrv`.
#[derive(Clone, Debug)]
pub(crate) struct NamesrvSchema;

impl Schema for NamesrvSchema {
    type Config = NamesrvConfig;
    const SETTINGS: &'static [Setting<NamesrvConfig>] = namesrv::SETTINGS;
    const APACHE_KEYS: &'static [&'static str] = &[apache_keys::NAMESRV, apache_keys::BROKER, apache_keys::NEVER_READ];
    const IGNORES_BROKER_KEYS: bool = true;

    fn defaults() -> NamesrvConfig {
        NamesrvConfig::default()
    }
}
