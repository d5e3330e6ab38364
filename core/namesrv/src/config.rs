//! NameServer settings, with Apache RocketMQ's keys and defaults.

use core::net::{IpAddr, Ipv4Addr};

use skylark_core::auth::{
    AuthConfig, codes, credentials, format_codes, format_credentials, networks, required_claims, subject_claims,
    token_secret, token_text,
};
use skylark_core::prelude::*;
use skylark_core::settings::{TlsServer, boolean, client_auth, explicit_boolean, file, ip, number, tls_mode};

/// NameServer configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "mirrors Apache RocketMQ's settings")]
pub struct NamesrvConfig {
    /// Names of the brokers in this process that listen on a wildcard address such as `0.0.0.0` and have no advertised
    /// address. A route gives such a broker the IP address at which the client reached this NameServer. The port stays
    /// the broker's own.
    pub wildcard_brokers: Vec<String>,
    /// Whether no other broker can join, as in a JavaScript host. Bridges then never wait for a broker with another name.
    pub has_sole_broker: bool,
    /// Whether clients can use the NameServers of other hosts, as with `skylark up --peers`. During `warm_up_ms`, this one
    /// then tells them to retry instead of reporting an unknown topic as missing.
    pub has_peers: bool,
    /// IP address that the driver listens on. Java: `bindAddress`. Default: `127.0.0.1`.
    pub listen_ip: IpAddr,
    /// Port that the driver listens on. Java: `listenPort`. Default: 9876.
    pub listen_port: u16,
    /// Whether `kvConfig.json` and the users are persisted. If so, a change is acknowledged only after it is saved.
    pub persistent: bool,
    /// Include each ordered topic's queue layout (from the `ORDER_TOPIC_CONFIG` KV namespace) in its route. Java:
    /// `orderMessageEnable`. Default: false.
    pub order_in_routes: bool,
    /// Return the `ORDER_TOPIC_CONFIG` KV namespace to brokers when they register. Java:
    /// `returnOrderTopicConfigToBroker`. Default: true.
    pub order_to_brokers: bool,
    /// List a slave as acting master in routes while its master is down. Java: `supportActingMaster`. Default: false.
    pub acting_master: bool,
    /// Notify a master and its slaves when the lowest broker ID among them changes. Java: `notifyMinBrokerIdChanged`.
    /// Default: false.
    pub notify_min_id: bool,
    /// Remove a broker's topics that are missing from its registration. Java: `deleteTopicWithBrokerRegistration`.
    /// Default: false.
    pub delete_unregistered: bool,
    /// Allow clients to list all topics. Java: `enableAllTopicList`. Default: true.
    pub all_topics: bool,
    /// Allow clients to list topics by cluster, or by the unit-mode flags in `topicSysFlag`. Java: `enableTopicList`.
    /// Default: true.
    pub topic_lists: bool,
    /// Authentication and authorization. Default: disabled.
    pub auth: AuthConfig,
    /// Interval between scans for inactive brokers, in ms. Java: `scanNotActiveBrokerInterval`. Default: 10,000, as in
    /// Apache RocketMQ 4.
    pub scan_interval: u64,
    /// TLS settings for the listen port. The network layer applies them, not the NameServer state machine.
    pub tls: TlsServer,
    /// Maximum number of connections, which the driver enforces.
    pub max_connections: usize,
    /// The proxies that may name their clients, used by the driver.
    pub trusted_proxies: skylark_core::auth::TrustedProxies,
    /// Time after the start within which all running brokers register, in ms.
    pub warm_up_ms: u64,
}

impl Default for NamesrvConfig {
    fn default() -> Self {
        Self {
            has_sole_broker: false,
            has_peers: false,
            wildcard_brokers: Vec::new(),
            listen_ip: Ipv4Addr::LOCALHOST.into(),
            listen_port: 9876,
            persistent: false,
            order_in_routes: false,
            order_to_brokers: true,
            acting_master: false,
            notify_min_id: false,
            delete_unregistered: false,
            all_topics: true,
            topic_lists: true,
            auth: AuthConfig::default(),
            scan_interval: 10_000,
            tls: TlsServer::default(),
            max_connections: skylark_core::settings::DEFAULT_MAX_CONNECTIONS,
            trusted_proxies: skylark_core::auth::TrustedProxies::default(),
            warm_up_ms: 3000,
        }
    }
}

skylark_core::settings_with_tls! {
    /// All NameServer settings. Only the `live` ones can be changed at run time (SEC-2).
    SETTINGS: NamesrvConfig;
    "bindAddress" "-" fixed listen_ip = ip(), "IP address to listen on.";
    "listenPort" "-" fixed listen_port = number(0..=65_535), "Port to listen on; 0 selects a free port.";
    "maxConnections" "" fixed max_connections = number(64..=1_000_000), "Maximum number of connections to this server. Each also needs a file descriptor.";
    "orderMessageEnable" "" live order_in_routes = boolean(), "Include an ordered topic's fixed list of brokers and queue counts in its route. The lists are stored in the ORDER_TOPIC_CONFIG key-value namespace.";
    "returnOrderTopicConfigToBroker" "" live order_to_brokers = boolean(), "Tell each broker which topics are ordered when it registers, by sending it the ORDER_TOPIC_CONFIG key-value namespace.";
    "supportActingMaster" "" live acting_master = boolean(), "While a master is down, advertise one of its slaves as the master in topic routes.";
    "notifyMinBrokerIdChanged" "" live notify_min_id = boolean(), "Notify brokers that share a broker name when their lowest registered broker ID changes, such as when the master (ID 0) goes down.";
    "deleteTopicWithBrokerRegistration" "" live delete_unregistered = boolean(), "When a broker registers, remove it from the routes of topics that it no longer hosts. A Skylark master always leaves the routes of a topic that it deletes.";
    "enableAllTopicList" "" live all_topics = boolean(), "Allow clients to list all topics.";
    "enableTopicList" "" live topic_lists = boolean(), "Allow clients to list topics filtered by cluster or by Apache RocketMQ's `unit` and `hasUnitSub` topic flags.";
    "scanNotActiveBrokerInterval" "" live scan_interval = number(1000..=60_000), "Interval between scans for inactive brokers, in ms.";
    "authenticationEnabled" "" fixed auth.authentication = boolean(), "Require every request to be signed by a known user.";
    "authorizationEnabled" "" fixed auth.authorization = explicit_boolean() => auth.is_authorization_enabled, "Allow users only the actions that their ACL policies grant. Defaults to the value of authenticationEnabled.";
    "initAuthenticationUser" "-" secret auth.initial_user = credentials() as format_credentials, "Super user of a new cluster, as JSON with username and password.";
    "innerClientAuthenticationCredentials" "-" secret auth.inner = credentials() as format_credentials, "Credentials that this server uses with other servers in the cluster, as JSON with accessKey and secretKey.";
    "authenticationWhitelist" "" fixed auth.authn_exempt = codes() as format_codes, "Comma-separated request codes that are exempt from authentication.";
    "authorizationWhitelist" "" fixed auth.authz_exempt = codes() as format_codes, "Comma-separated request codes that are exempt from authorization.";
}
