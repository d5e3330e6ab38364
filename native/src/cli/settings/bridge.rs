//! The `bridge.*` settings of `skylark up` and `skylark bridge`, and their conversion into a bridge's configuration.
//!
//! Invariant (SEC-13): passwords and tokens, including those in URLs, are never displayed.

use skylark_bridge::{
    BridgeConfig, DEFAULT_KEEPALIVE_MS, DEFAULT_WINDOW_BYTES, Endpoint, KEEPALIVE_RANGE_MS, MIN_WINDOW_BYTES, Mapping,
    validate_name,
};
use skylark_core::config::{BrokerConfig, Hold, WhenLogFull};
use skylark_core::settings::{Setting, TlsClient, bytes, file, number};
use skylark_core::wire::sign::{Credentials, Secret};
use skylark_tools::args::credentials::file_tokens;
use skylark_tools::bridge_driver::{Access, ClusterAddress, Dialer, Proxy, RunningBridge};
use skylark_tools::terminal::CommandError;

use crate::client::TokenProvider;

/// The remedy for a bridge setting that is given to another command. A bridge copies the topics of a whole cluster, so
/// it cannot belong to one of several brokers or replicas.
pub(super) const NOT_HERE: &str = "a bridge runs inside `skylark up`, or next to a cluster as `skylark bridge`";

/// The values of the `bridge.*` settings. An empty text means unset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct BridgeSettings {
    name: String,
    to: Option<ClusterAddress>,
    outbound: Vec<Mapping>,
    inbound: Vec<Mapping>,
    when_full: Option<WhenLogFull>,
    window_bytes: Option<usize>,
    keepalive_ms: Option<u64>,
    access_key: String,
    secret_key: Option<Secret>,
    token: Option<Secret>,
    token_file: String,
    tls: TlsClient,
    proxy: ProxyChoice,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum ProxyChoice {
    #[default]
    FromEnvironment,
    None,
    Use(Proxy),
}

/// Defines one setting as `"key" kind field = parser, formatter(view), "help"`. `kind` is `plain`, `url` (may contain a
/// secret) or `secret` (has no flag). The optional method `view` converts the field for the formatter.
macro_rules! setting {
    ($key:literal $kind:ident $($field:ident).+ = $parse:expr, $format:ident($($view:ident)?), $help:literal) => {
        Setting {
            key: $key,
            flag: if matches!(stringify!($kind).as_bytes(), b"secret") { "-" } else { "" },
            live: false,
            secret: !matches!(stringify!($kind).as_bytes(), b"plain"),
            help: $help,
            get: |settings: &BridgeSettings| $format((&settings.$($field).+)$(.$view())?),
            set: |settings, text| $parse(text).map(|value| settings.$($field).+ = value),
        }
    };
}

pub(crate) const SETTINGS: &[Setting<BridgeSettings>] = &[
    setting!("bridge.name" plain name = parse_name, format_text(), "Name of the bridge, which identifies its progress on both clusters. Every bridge needs its own."),
    setting!("bridge.to" url to = parse_address, format_address(as_ref), "Remote cluster: `tcp://HOST:PORT`, `tls://HOST:PORT`, `ws://HOST:PORT/ws` or `wss://HOST/ws`, with `?gateway` for a gateway. Separate several NameServers or gateways with `;`."),
    setting!("bridge.out" plain outbound = parse_mappings, format_mappings(), "Topics to copy to the remote cluster, separated by `,`. `a:b` renames a topic, and `a/b` is a lite topic. A new entry starts at the oldest message, unless it ends with `@latest` or with an age such as `@24h`."),
    setting!("bridge.in" plain inbound = parse_mappings, format_mappings(), "Topics to copy from the remote cluster, in the form of bridge.out."),
    setting!("bridge.whenFull" plain when_full = parse_when_full, format_when_full(as_ref), "What `skylark up` does when unsent messages fill its log: `refuse` new messages, or `dropOldest`. Overrides whenLogFull."),
    setting!("bridge.windowBytes" plain window_bytes = parse_window, format_window(as_ref), "Maximum size of the messages in flight, which limits the bridge's memory."),
    setting!("bridge.keepaliveInterval" plain keepalive_ms = parse_keepalive, format_keepalive(as_ref), "Time after which the bridge sends a request on an idle connection, in ms (1000 to 110000). Keep it below the idle timeout of any proxy."),
    setting!("bridge.accessKey" plain access_key = parse_text, format_text(), "Access key (username) for the remote cluster."),
    setting!("bridge.secretKey" secret secret_key = parse_secret, format_secret(as_ref), "Secret key (password) for bridge.accessKey."),
    setting!("bridge.token" secret token = parse_secret, format_secret(as_ref), "Token (JWT) for the remote cluster, instead of an access key. The bridge pauses when it expires."),
    setting!("bridge.tokenFile" plain token_file = file, format_text(), "File with a token for the remote cluster. It is read again before each token expires."),
    setting!("bridge.tlsCa" plain tls.trust = file, format_text(), "PEM file with the CA certificates that verify the remote servers. If unset, the system's root certificates are used."),
    setting!("bridge.tlsCert" plain tls.cert = file, format_text(), "PEM file with a client certificate for mutual TLS."),
    setting!("bridge.tlsKey" plain tls.key = file, format_text(), "PEM file with the private key for bridge.tlsCert."),
    setting!("bridge.proxy" url proxy = parse_proxy, format_proxy(), "HTTP proxy for the remote cluster, as `http://[USER:PASSWORD@]HOST:PORT`, or `none`. If unset, HTTPS_PROXY, HTTP_PROXY and NO_PROXY apply, except to loopback addresses."),
];

/// A checked bridge that lacks only its local cluster.
pub(crate) struct PreparedBridge {
    config: BridgeConfig,
    remote: Access,
    when_full: Option<WhenLogFull>,
}

impl BridgeSettings {
    /// Returns the errors that would keep the bridge from starting, if one is configured.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.prepare_if_set()?.map_or(Ok(()), |bridge| bridge.remote.dialer.check())
    }

    /// Prepares the bridge of a broker, or returns `None` if no bridge setting is given. Unusable TLS files and proxy
    /// variables fail only the bridge's dials, so that the broker still serves its local clients.
    pub(crate) fn prepare_if_set(&self) -> Result<Option<PreparedBridge>, String> {
        (*self != Self::default()).then(|| self.resolve()).transpose()
    }

    pub(crate) fn name(&self) -> Result<&str, String> {
        let missing = "bridge.name is not set; give this bridge a name that no other has, as in --bridge-name shop-17";
        if self.name.is_empty() { Err(missing.into()) } else { Ok(&self.name) }
    }

    /// Prepares a standalone bridge. Fails if its TLS files or proxy variables are unusable.
    pub(crate) fn prepare(&self) -> Result<PreparedBridge, String> {
        let bridge = self.resolve()?;
        bridge.remote.dialer.check().map(|()| bridge)
    }

    /// Checks the settings against each other.
    fn resolve(&self) -> Result<PreparedBridge, String> {
        let name = self.name()?;
        let missing = "bridge.to is not set; name the remote cluster, as in --bridge-to tls://mq.example.org:9876";
        let to = self.to.as_ref().ok_or(missing)?;
        if self.outbound.is_empty() && self.inbound.is_empty() {
            return Err("the bridge has no topics; set bridge.out, bridge.in or both, as in --bridge-out orders".into());
        }
        let (credentials, tokens) = self.credentials()?;
        let proxy = match &self.proxy {
            ProxyChoice::FromEnvironment => Proxy::from_env(to.is_tls, &to.namesrvs, |name| std::env::var(name).ok()),
            ProxyChoice::None => Ok(None),
            ProxyChoice::Use(proxy) => Ok(Some(proxy.clone())),
        };
        let remote = Endpoint { namesrvs: to.namesrvs.clone(), credentials, uses_token: tokens.is_some() };
        let config = BridgeConfig {
            remote_label: to.to_string(),
            outbound: self.outbound.clone(),
            inbound: self.inbound.clone(),
            window_bytes: self.window_bytes.unwrap_or(DEFAULT_WINDOW_BYTES),
            keepalive_ms: self.keepalive_ms.unwrap_or(DEFAULT_KEEPALIVE_MS),
            ..BridgeConfig::new(name, Endpoint::default(), remote)
        };
        let dialer = Dialer::remote(to, self.tls_settings(to)?, proxy);
        Ok(PreparedBridge { config, remote: Access { dialer, tokens }, when_full: self.when_full })
    }

    fn credentials(&self) -> Result<(Option<Credentials>, Option<TokenProvider>), String> {
        let credentials = match (&*self.access_key, &self.secret_key) {
            ("", None) => None,
            ("", Some(_)) | (_, None) => {
                return Err("bridge.accessKey and bridge.secretKey must be set together".into());
            }
            (access_key, Some(secret)) => Some(Credentials { access_key: access_key.into(), secret: secret.clone() }),
        };
        match (credentials, &self.token, &*self.token_file) {
            (credentials, None, "") => Ok((credentials, None)),
            (None, Some(token), "") => Ok((None, Some(TokenProvider::fixed(token.reveal())))),
            (None, None, path) => Ok((None, Some(file_tokens(path.into(), "bridge.tokenFile")))),
            _ => Err("the bridge has several credentials; set only one of bridge.accessKey, bridge.token and bridge.tokenFile".into()),
        }
    }

    fn tls_settings(&self, to: &ClusterAddress) -> Result<TlsClient, String> {
        if !to.is_tls && self.tls != TlsClient::default() {
            return Err(format!(
                "the bridge has TLS files, but {to} is not encrypted; use tls:// or wss:// in bridge.to"
            ));
        }
        if self.tls.cert.is_empty() != self.tls.key.is_empty() {
            return Err("bridge.tlsCert and bridge.tlsKey must be set together".into());
        }
        Ok(TlsClient { enable: to.is_tls, ..self.tls.clone() })
    }
}

impl PreparedBridge {
    /// Makes the broker in this process keep the messages that the bridge has not sent.
    pub(crate) fn configure(&self, broker: &mut BrokerConfig) {
        let (group, topics) = self.config.hold();
        broker.hold = Some(Hold { group, topics });
        broker.when_log_full = self.when_full.unwrap_or(broker.when_log_full);
    }

    /// Returns the bridge's name and remote address, for the startup message.
    pub(crate) fn summary(&self) -> String {
        format!("{} to {}", self.config.name, self.config.remote_label)
    }

    pub(crate) fn with_drain(mut self, drain: bool) -> Self {
        self.config.drain = drain;
        self
    }

    /// Starts the bridge. `standalone` means that the local broker runs in another process.
    pub(crate) fn start(
        self,
        local: Endpoint,
        access: Access,
        standalone: bool,
    ) -> Result<RunningBridge, CommandError> {
        let config = BridgeConfig { local, standalone, ..self.config };
        RunningBridge::start(config, access, self.remote).map_err(|error| CommandError::Usage(error.0))
    }
}

/// Returns `None` for an empty text, with which a flag or a variable unsets the value in a file.
fn optional<T>(text: &str, parse: impl FnOnce(&str) -> Result<T, String>) -> Result<Option<T>, String> {
    (!text.is_empty()).then(|| parse(text)).transpose()
}

fn parse_text(text: &str) -> Result<String, String> {
    Ok(text.into())
}

fn parse_name(text: &str) -> Result<String, String> {
    let is_valid = text.is_empty() || validate_name(text).is_ok();
    is_valid
        .then(|| text.into())
        .ok_or_else(|| "1 to 64 characters from A-Z, a-z, 0-9, - and _, such as shop-17".into())
}

fn parse_address(text: &str) -> Result<Option<ClusterAddress>, String> {
    optional(text, ClusterAddress::parse)
}

fn parse_mappings(text: &str) -> Result<Vec<Mapping>, String> {
    Mapping::parse_list(text).map_err(|error| format!("a list such as orders,readings:all-readings ({error})"))
}

fn parse_when_full(text: &str) -> Result<Option<WhenLogFull>, String> {
    optional(text, WhenLogFull::parse)
}

fn parse_window(text: &str) -> Result<Option<usize>, String> {
    optional(text, |text| bytes(text, MIN_WINDOW_BYTES as i64..=1 << 30))
}

fn parse_keepalive(text: &str) -> Result<Option<u64>, String> {
    let (min, max) = KEEPALIVE_RANGE_MS.into_inner();
    optional(text, |text| number(text, min.cast_signed()..=max.cast_signed()))
}

fn parse_secret(text: &str) -> Result<Option<Secret>, String> {
    optional(text, |text| Ok(Secret::new(text)))
}

fn parse_proxy(text: &str) -> Result<ProxyChoice, String> {
    match text {
        "" => Ok(ProxyChoice::FromEnvironment),
        _ if text.eq_ignore_ascii_case("none") => Ok(ProxyChoice::None),
        _ => Proxy::parse(text).map(ProxyChoice::Use).map_err(|expected| expected + ", or to none"),
    }
}

fn format_text(text: &str) -> String {
    text.into()
}

fn format_address(address: Option<&ClusterAddress>) -> String {
    address.map_or_default(ToString::to_string)
}

fn format_mappings(mappings: &[Mapping]) -> String {
    mappings.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

fn format_when_full(when_full: Option<&WhenLogFull>) -> String {
    when_full.map_or("", |value| value.name()).into()
}

fn format_window(bytes: Option<&usize>) -> String {
    bytes.unwrap_or(&DEFAULT_WINDOW_BYTES).to_string()
}

fn format_keepalive(ms: Option<&u64>) -> String {
    ms.unwrap_or(&DEFAULT_KEEPALIVE_MS).to_string()
}

fn format_secret(secret: Option<&Secret>) -> String {
    secret.map_or("", |_| "(hidden)").into()
}

fn format_proxy(choice: &ProxyChoice) -> String {
    match choice {
        ProxyChoice::FromEnvironment => String::new(),
        ProxyChoice::None => "none".into(),
        ProxyChoice::Use(proxy) => proxy.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use skylark_core::settings::find;

    use super::*;

    #[test]
    fn outbound_topics_become_the_hold_of_the_broker() {
        let mut settings = BridgeSettings::default();
        let mut broker = BrokerConfig::default();
        assert!(settings.prepare_if_set().expect("no bridge").is_none());
        for (key, value) in [
            ("bridge.name", "shop"),
            ("bridge.to", "tcp://center"),
            ("bridge.out", "orders:all,logs/shop"),
            ("bridge.in", "prices"),
            ("bridge.whenFull", "dropOldest"),
            ("bridge.proxy", "none"),
        ] {
            (find(SETTINGS, key).expect(key).set)(&mut settings, value).expect(value);
        }
        settings.prepare().expect("valid settings").configure(&mut broker);
        let hold = Hold { group: "SKYLARK_BRIDGE_shop".into(), topics: vec!["orders".into(), "logs/shop".into()] };
        assert_eq!((broker.hold, broker.when_log_full), (Some(hold), WhenLogFull::DropOldest));
    }
}
