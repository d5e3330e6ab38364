//! `skylark up`: runs a NameServer, a broker, the playground and optionally a bridge in one process.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use rustls::pki_types::UnixTime;
use rustls::server::WebPkiClientVerifier;
use skylark_bridge::Endpoint;
use skylark_client::internal::tls::{connector, parse_chain, parse_roots, provider, read};
use skylark_core::broker::{BrokerConfig, Role};
use skylark_core::namesrv::NamesrvConfig;
use skylark_core::settings::{ClientAuth, TlsClient, TlsMode};
use skylark_core::wire::sign::Credentials;

use crate::bridge_driver::{Access, Dialer};
use crate::cli::args::grpc_port::GrpcPortArgs;
use crate::cli::args::relay::RelayArgs;
use crate::cli::serve::{self, ServeArgs, connect_address, playground_url};
use crate::cli::settings::SettingsArgs;
use crate::cli::settings::bridge::PreparedBridge;
use crate::cli::settings::schema::UpSchema;
use crate::cli::token::load_token;
use crate::cli::{CommandError, front_door};
use crate::server::forward::Forwarder;
use crate::server::forward::directory::Directory;
use crate::server::forward::namesrv::NamesrvRelay;
use crate::server::grpc::Grpc;
use crate::server::http::HttpRouter;
use crate::server::http::assets::Assets;
use crate::server::http::topics::Topics;
use crate::server::listen::Listener;
use crate::server::replication_port;
use crate::startup::shutdown::ShutdownSignal;
use crate::startup::{self, RunningBroker, start_namesrv};
use crate::store::NamesrvStore;
use crate::tls::{Acceptor, Connector};

/// Options for `skylark up`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  skylark up --dir ./data --flush sync\n  skylark up --namesrv 127.0.0.1:0 --broker 127.0.0.1:0 --json\n  \
    skylark up --bridge-name shop-17 --bridge-to tls://mq.example.org --bridge-out orders\n\n\
    Point any RocketMQ client at the NameServer address. The playground URL contains an access token,\n\
    which is saved in the data directory so that open tabs survive a restart. --new-token replaces it,\n\
    and SKYLARK_TOKEN sets your own (at least 16 characters from A-Z, a-z, 0-9, - and _)."
)]
pub(crate) struct Up {
    /// Listen address of the NameServer and the playground; port 0 picks a free port.
    #[arg(long, value_name = "HOST:PORT", default_value = crate::cli::DEFAULT_NAMESRV, value_parser = crate::cli::parse_listen_address)]
    namesrv: SocketAddr,
    /// Listen address of the broker; port 0 picks a free port [default: 127.0.0.1:10911].
    #[arg(long, value_name = "HOST:PORT", value_parser = crate::cli::parse_listen_address)]
    broker: Option<SocketAddr>,
    /// Serve the playground from this directory instead of the embedded files.
    #[arg(long, env = "SKYLARK_WWW", value_name = "DIR", value_parser = crate::cli::args::paths::parser())]
    www: Option<PathBuf>,
    #[command(flatten)]
    grpc: GrpcPortArgs,
    #[command(flatten)]
    relay: RelayArgs,
    #[command(flatten)]
    server: ServeArgs,
    #[command(flatten)]
    settings: SettingsArgs<UpSchema>,
}

impl Up {
    pub(crate) async fn run(mut self) -> Result<(), CommandError> {
        let mut shutdown = ShutdownSignal::install()?.or_stdin_eof(self.server.attached)?;
        self.settings.set_listen_address(self.broker, "--broker");
        let (mut config, bridge) = self.settings.load_with_bridge()?;
        let bridge = bridge.prepare_if_set().map_err(CommandError::Usage)?;
        if let Some(bridge) = &bridge {
            bridge.configure(&mut config);
        }
        let broker = SocketAddr::new(config.listen_ip, config.listen_port);
        self.server.check_exposure(&[self.namesrv, broker], &config.auth, &config.tls)?;
        let tls = Acceptor::start(&config.tls)?;
        if config.raft.enabled {
            let message = "`skylark up` runs a standalone broker and does not support Raft; start a Raft node with `skylark broker`";
            return Err(CommandError::Usage(message.into()));
        }
        if config.role == Role::Slave {
            let message =
                "`skylark up` runs a standalone master and cannot be a slave; start a slave with `skylark broker`";
            return Err(CommandError::Usage(message.into()));
        }
        config.validate().map_err(|message| CommandError::Usage(message.into()))?;
        let connector = namesrv_connector(&config)?;
        let relay = self.relay.build("up", self.namesrv, config.tls.mode)?;
        let namesrv_listener = Listener::bind(self.namesrv, "--namesrv")
            .await?
            .with_tls(tls.clone())
            .with_proxies(&config.trusted_proxies);
        let broker_listener = Listener::bind_broker(broker, config.vip_port, "--broker").await?.with_tls(tls.clone());
        let door = front_door::bind(&config, &self.server, tls).await?;
        let grpc_listener = self.grpc.bind(self.namesrv, broker).await?;
        let grpc = grpc_listener.as_ref().map(|listener| connect_address(listener.address()).to_string());
        let (namesrv, broker) = (namesrv_listener.address(), broker_listener.address());
        let (broker_listener, replication) = replication_port::bind(&mut config, broker_listener).await?;
        let broker_listener = broker_listener.with_alias(grpc_listener);
        let wildcard = broker.ip().is_unspecified() && config.advertise.is_none();
        let wildcard_brokers = wildcard.then(|| config.name.clone()).into_iter().collect();
        let mut namesrv_config = NamesrvConfig {
            wildcard_brokers,
            max_connections: config.max_connections,
            warm_up_ms: 0,
            ..NamesrvConfig::default()
        };
        let summary = serve::summary(&config);
        if config.auth.authentication && config.auth.inner.is_none() {
            // The broker authenticates to the in-process NameServer with credentials generated for this run.
            config.auth.inner =
                Some(Credentials::new(format!("skylark-{}", serve::random_hex()?), serve::random_hex()?));
        }
        config.namesrvs = vec![connect_address(namesrv).to_string()];
        let opened = startup::open_store(&config, &mut shutdown).await?;
        config.creates_catalog |= opened.is_new();
        namesrv_config.auth.inner.clone_from(&config.auth.inner);
        let token = load_token(Some(Path::new(&config.store_dir)), self.server.new_token)?;
        let acl = startup::initial_acl(&config.auth, opened.users())?;
        let assets = self.www.map_or(Assets::Embedded, Assets::Dir);
        let router = |playground| {
            let router = HttpRouter::new(playground, token.clone(), vec![namesrv], &self.server.origin)
                .with_relayed_networks(self.relay.allow.clone());
            Arc::new(router.with_advertised(config.advertise.as_deref()).with_acl(&acl).with_assets(assets.clone()))
        };
        let (namesrv_router, broker_router) = (router(true), router(false));
        let engine = start_namesrv(
            namesrv_config,
            Some(NamesrvStore::shared(Path::new(&config.store_dir))),
            Arc::clone(&namesrv_router),
        )?;
        let (mode, security_flags) = (config.tls.mode, client_flags(&config));
        let local = Endpoint { credentials: config.auth.inner.clone(), ..Endpoint::new(config.namesrvs.clone()) };
        let running =
            RunningBroker::start(config, opened, broker_listener, replication, broker_router, connector.clone())?;
        let forwarder = Forwarder::for_relay(Directory::of_namesrv(&engine), relay);
        let relay = NamesrvRelay { forwarder, local_broker: Some(running.broker.clone()) };
        let topics = Topics::Broker(Arc::clone(&running.topics));
        let namesrv_listener = namesrv_listener.with_grpc(Grpc::Broker(Arc::clone(&running.grpc)));
        tokio::spawn(namesrv_listener.with_relay(relay).with_topics(topics).serve(engine, namesrv_router));
        tokio::select! {
            result = running.wait_registered() => result?,
            () = shutdown.wait() => return running.stop().await,
        }
        let door = door.map(|door| front_door::start(door, &running, &token, &self.server, assets.clone()));
        let bridge_summary = bridge.as_ref().map(PreparedBridge::summary);
        // The advertised address is for other hosts, and may not be reachable from this one.
        let alias = running.broker.advertised.clone().map(|address| (address, connect_address(broker).to_string()));
        let access = Access { dialer: Dialer::local(connector, alias), tokens: None };
        let bridge = bridge.map(|bridge| bridge.start(local, access, false)).transpose()?;
        let playground = playground_url(namesrv, mode, &token);
        assets.warn_if_missing();
        if self.server.json {
            let (namesrv, broker) = (connect_address(namesrv).to_string(), connect_address(broker).to_string());
            let mut values = vec![("namesrv", &*namesrv), ("broker", &broker), ("playground", &playground)];
            values.extend(grpc.as_deref().filter(|_| self.grpc.is_explicit()).map(|address| ("grpc", address)));
            values.extend(door.as_deref().map(|address| ("frontDoor", address)));
            serve::print_ready_json(&values);
        } else {
            let mut lines = vec![
                "Skylark is running. Press Ctrl-C to stop.".to_owned(),
                format!("  NameServer  {}", connect_address(namesrv)),
                format!("  Broker      {} ({summary})", connect_address(broker)),
            ];
            lines.extend(grpc.map(|address| format!("  gRPC        {address}")));
            lines.extend(door.map(|address| format!("  Front door  {address}")));
            lines.extend(bridge_summary.map(|summary| format!("  Bridge      {summary}")));
            lines.push(format!("  Playground  {playground}"));
            lines.push("To send and receive a message, run in another terminal:".to_owned());
            let program = std::env::args_os().next().unwrap_or_else(|| "skylark".into());
            let program = program.to_string_lossy();
            let namesrv = connect_address(namesrv).to_string();
            let namesrv_flag =
                if namesrv == crate::cli::DEFAULT_NAMESRV { String::new() } else { format!(" --namesrv {namesrv}") };
            let flags = namesrv_flag + &security_flags;
            lines.push(format!("  {program} produce{flags} hello 'one apple'"));
            lines.push(format!("  {program} consume{flags} hello --from earliest --count 1"));
            crate::cli::output::announce(lines.join("\n"));
        }
        shutdown.wait().await;
        if let Some(bridge) = bridge {
            bridge.stop().await;
        }
        running.stop().await
    }
}

/// Returns the flags that a client command needs for this server's TLS and authentication settings.
fn client_flags(config: &BrokerConfig) -> String {
    let is_enforcing = config.tls.mode == TlsMode::Enforcing;
    let flags = [
        (is_enforcing, " --tls"),
        (is_enforcing && config.tls.client_auth == ClientAuth::Require, " --tls-cert FILE --tls-key FILE"),
        (config.auth.authentication, " --access-key USER --secret-key PASSWORD"),
    ];
    flags.iter().filter(|(is_needed, _)| *is_needed).map(|(_, flags)| *flags).collect()
}

/// Returns the TLS connector with which the broker registers, or `None` if the NameServer accepts plaintext. The
/// connector does not verify the NameServer, which runs in this process.
fn namesrv_connector(config: &BrokerConfig) -> Result<Option<Connector>, CommandError> {
    if config.tls.mode != TlsMode::Enforcing {
        return Ok(None);
    }
    if config.tls.client_auth != ClientAuth::Require {
        return Ok(Some(Connector::unverified()?));
    }
    let (TlsClient { cert, key, .. }, ca) = (&config.tls_client, &config.tls.trust);
    let refuse = |cause: &str| {
        CommandError::Usage(format!(
            "the broker cannot register with its NameServer, which requires a client certificate: {cause}; set \
             tls.client.certPath and tls.client.keyPath to a client certificate signed by a CA in {ca}, and its key"
        ))
    };
    if cert.is_empty() || key.is_empty() {
        return Err(refuse("no certificate and key are configured"));
    }
    // Check the certificate now, because a rejected handshake would surface only as a registration timeout.
    let (roots, chain) = (parse_roots(ca, &read(ca)?)?, parse_chain(cert, &read(cert)?)?);
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider()).build();
    let verifier = verifier.map_err(|error| refuse(&format!("{ca}: {error}")))?;
    verifier
        .verify_client_cert(&chain[0], &chain[1..], UnixTime::now())
        .map_err(|error| refuse(&format!("{cert} is not accepted ({error})")))?;
    let settings = TlsClient { enable: true, cert: cert.clone(), key: key.clone(), ..TlsClient::default() };
    Ok(Some(connector(&settings, None)?))
}
