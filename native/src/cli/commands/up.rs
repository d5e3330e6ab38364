//! `skylark up`: runs a NameServer, a broker, the playground and optionally a bridge in one process. With `peers`, the
//! broker is a node of a Raft group.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use rustls::pki_types::UnixTime;
use rustls::server::WebPkiClientVerifier;
use skylark_bridge::Endpoint;
use skylark_client::internal::tls::{connector, parse_chain, parse_roots, provider, read};
use skylark_core::auth::AuthConfig;
use skylark_core::config::{BrokerConfig, Role};
use skylark_core::settings::{ClientAuth, TlsClient, TlsMode};
use skylark_core::wire::sign::Credentials;
use skylark_file_store::NamesrvStore;
use skylark_namesrv::{NameServer, NamesrvConfig};
use skylark_tools::args::cluster::DEFAULT_NAMESRV;
use skylark_tools::bridge_driver::{Access, Dialer};
use skylark_tools::random::random_hex;
use skylark_tools::shutdown::ShutdownSignal;
use skylark_tools::terminal::CommandError;
use tokio::runtime::Runtime;
use tracing::warn;

use super::broker::{Bound, BrokerProcess};
use crate::cli::args::grpc_port::GrpcPortArgs;
use crate::cli::args::relay::RelayArgs;
use crate::cli::peers::Peers;
use crate::cli::reload::follow_credentials;
use crate::cli::restart::Restart;
use crate::cli::serve::{self, ServeArgs, connect_address, playground_url};
use crate::cli::settings::bridge::PreparedBridge;
use crate::cli::settings::schema::UpSchema;
use crate::cli::settings::{Resolved, SettingsArgs};
use crate::cli::token::load_token;
use crate::cli::{cluster_access, front_door};
use crate::server::engine::Engine;
use crate::server::forward::Forwarder;
use crate::server::forward::directory::Directory;
use crate::server::forward::namesrv::NamesrvRelay;
use crate::server::grpc::Grpc;
use crate::server::http::HttpRouter;
use crate::server::http::assets::Assets;
use crate::server::http::topics::Topics;
use crate::server::listen::Listener;
use crate::server::replication_port;
use crate::startup::{self, RunningBroker, start_namesrv};
use crate::tls::Connector;

/// Options for `skylark up`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  skylark up --dir ./data\n  skylark up --peers 10.0.0.1,10.0.0.2,10.0.0.3 --insecure\n  \
    skylark up --namesrv 127.0.0.1:0 --broker 127.0.0.1:0 --json\n  \
    skylark up --bridge-name shop-17 --bridge-to tls://mq.example.org --bridge-out orders\n\n\
    Point any RocketMQ client at the NameServer address. The playground's access token is in\n\
    skylark/token of the data directory, and without users also in its URL. --new-token replaces it,\n\
    and SKYLARK_TOKEN sets your own (at least 16 characters from A-Z, a-z, 0-9, - and _)."
)]
pub(crate) struct Up {
    /// Listen address of the NameServer and the playground; port 0 picks a free port [default: 127.0.0.1:9876].
    #[arg(long, value_name = "HOST:PORT", value_parser = crate::cli::parse_listen_address)]
    namesrv: Option<SocketAddr>,
    /// Listen address of the broker [default: 127.0.0.1:10911].
    #[arg(long, value_name = "HOST:PORT", value_parser = crate::cli::parse_listen_address)]
    broker: Option<SocketAddr>,
    /// Serve the playground from this directory.
    #[arg(long, env = "SKYLARK_WWW", value_name = "DIR", value_parser = skylark_tools::args::paths::parser())]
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
    /// Runs the servers until the process receives a shutdown signal.
    pub(crate) fn run(self, runtime: impl Fn() -> std::io::Result<Runtime>) -> Result<(), CommandError> {
        let mut bound = Bound::default();
        Restart::run(runtime, async |restart| self.clone().serve(restart, &mut bound).await)
    }

    async fn serve(mut self, restart: &mut Restart, bound: &mut Bound) -> Result<(), CommandError> {
        let shutdown = ShutdownSignal::install()?.or_stdin_eof(self.server.attached)?;
        self.settings.set_listen_address(self.broker, "--broker");
        let mut settings = self.settings.resolve_with_env()?;
        restart.change_store(&settings.config.store_dir)?;
        let peers = Peers::load(&settings)?;
        peers.iter().try_for_each(|peers| peers.configure_group(&mut settings))?;
        settings.warnings.iter().for_each(|warning| warn!("{warning}"));
        match peers {
            Some(peers) if peers.joins_cluster() => {
                Box::pin(self.serve_added_group(settings, peers, shutdown, restart, bound)).await
            }
            peers => Box::pin(self.serve_with_namesrv(settings, peers, shutdown, restart)).await,
        }
    }

    /// Runs a node of a group that registers with the NameServers in `join`.
    async fn serve_added_group(
        self,
        mut settings: Resolved<BrokerConfig>,
        peers: Peers,
        mut shutdown: ShutdownSignal,
        restart: &mut Restart,
        bound: &mut Bound,
    ) -> Result<(), CommandError> {
        if self.namesrv.is_some() {
            return Err(CommandError::Usage("with join, this host runs no NameServer; omit --namesrv".into()));
        }
        peers.configure_host(&mut settings, None)?;
        let bridge = std::mem::take(&mut settings.bridge).prepare_if_set().map_err(CommandError::Usage)?;
        let config = &settings.config;
        self.server.check_exposure(
            &[SocketAddr::new(config.listen_ip, config.listen_port)],
            &config.auth,
            &config.tls,
        )?;
        self.check_peer(config, bridge.is_some()).map_err(CommandError::Usage)?;
        tokio::select! {
            joined = peers.join(&mut settings) => joined?,
            () = shutdown.wait() => return Ok(()),
        }
        let reload = self.settings.reloader();
        let process = BrokerProcess { server: self.server, www: self.www, peers: Some(peers), shutdown };
        process.serve(settings.config, move || reload()?.auth.inner, restart, bound).await
    }

    async fn serve_with_namesrv(
        self,
        mut settings: Resolved<BrokerConfig>,
        peers: Option<Peers>,
        mut shutdown: ShutdownSignal,
        restart: &mut Restart,
    ) -> Result<(), CommandError> {
        let own = peers.as_ref().map(|peers| peers.configure_host(&mut settings, self.namesrv)).transpose()?;
        let (public_host, listen) = own.unzip();
        let namesrv = listen.or(self.namesrv).unwrap_or(DEFAULT_NAMESRV.parse()?);
        let bridge = std::mem::take(&mut settings.bridge).prepare_if_set().map_err(CommandError::Usage)?;
        let broker = SocketAddr::new(settings.config.listen_ip, settings.config.listen_port);
        self.server.check_exposure(&[namesrv, broker], &settings.config.auth, &settings.config.tls)?;
        let tls = self.server.broker_tls(&settings.config)?;
        let (connector, relay) = if let Some(peers) = &peers {
            self.check_peer(&settings.config, bridge.is_some()).map_err(CommandError::Usage)?;
            let connector = Connector::new(&settings.config.tls_client)?;
            tokio::select! {
                joined = peers.join(&mut settings) => joined?,
                () = shutdown.wait() => return Ok(()),
            }
            (connector, None)
        } else {
            check_standalone(&settings.config).map_err(|message| CommandError::Usage(message.into()))?;
            (namesrv_connector(&settings.config)?, Some(self.relay.build("up", namesrv, settings.config.tls.mode)?))
        };
        let mut config = settings.config;
        config.validate().map_err(|message| CommandError::Usage(message.into()))?;
        if let Some(bridge) = &bridge {
            bridge.configure(&mut config);
        }

        let namesrv_listener =
            Listener::bind(namesrv, "--namesrv").await?.with_tls(tls.clone()).with_proxies(&config.trusted_proxies);
        let broker_listener = Listener::bind_broker(broker, config.vip_port, "--broker").await?.with_tls(tls.clone());
        let door = front_door::bind(&config, &self.server, tls).await?;
        let grpc_listener = self.grpc.bind(namesrv, broker).await?;
        let grpc = grpc_listener.as_ref().map(Listener::address);
        let namesrv = namesrv_listener.address();
        let broker = broker_listener.address();
        let (broker_listener, replication) = replication_port::bind(&mut config, broker_listener).await?;
        let broker_listener = broker_listener.with_alias(grpc_listener);

        restart.resync_store(&config.store_dir)?;
        let opened = startup::open_store(&config, &mut shutdown).await?;
        let namesrv_config = if let Some(peers) = &peers {
            peers.save_id(&config);
            NamesrvConfig {
                has_peers: true,
                auth: config.auth.clone(),
                max_connections: config.max_connections,
                ..NamesrvConfig::default()
            }
        } else {
            config.creates_catalog = true;
            pair_with_namesrv(&mut config, namesrv, broker)?
        };
        let dir = Path::new(&config.store_dir);
        let token = load_token(Some(dir), self.server.new_token && !restart.has_run, config.auth.authentication)?;
        let broker_acl = startup::initial_acl(&config.auth, opened.users())?;
        // A new Raft node gets its users only after it has copied the log, but its NameServer gets them at once.
        let namesrv_acl =
            if peers.is_some() { startup::initial_acl(&config.auth, opened.users())? } else { Arc::clone(&broker_acl) };
        let assets = self.www.clone().map_or(Assets::Embedded, Assets::Dir);
        let router = |playground, acl| {
            let router = HttpRouter::new(playground, token.clone(), vec![namesrv], &self.server.origin)
                .with_relayed_networks(self.relay.allow.clone())
                .with_consoles(if peers.is_some() { &config.namesrvs } else { &[] });
            Arc::new(router.with_advertised(config.advertise.as_deref()).with_acl(acl).with_assets(assets.clone()))
        };
        let namesrv_router = router(true, &namesrv_acl);
        let broker_router = router(false, &broker_acl);
        let engine = start_namesrv(namesrv_config, Some(NamesrvStore::shared(dir)), Arc::clone(&namesrv_router))?;
        let public = |bound: SocketAddr| match &public_host {
            Some(host) => host.with_port(bound.port()),
            None => connect_address(bound).to_string(),
        };
        let mut ready = Ready {
            namesrv: public(namesrv),
            broker: public(broker),
            summary: String::new(),
            grpc: grpc.map(public),
            playground: playground_url(&public(namesrv), config.tls.mode, &token, config.auth.authentication),
            client_flags: client_flags(&config),
            bridge: bridge.as_ref().map(PreparedBridge::summary),
            front_door: None,
        };
        let local = Endpoint { credentials: config.auth.inner.clone(), ..Endpoint::new(config.namesrvs.clone()) };
        let running =
            RunningBroker::start(config, opened, broker_listener, replication, broker_router, connector.clone())?;
        ready.summary.clone_from(&running.summary);
        // A bridge keeps the credentials with which it has started.
        self.follow_credentials(local.credentials.clone().filter(|_| bridge.is_none()), &running, &engine);
        // A peer forwards as a front door does, because clients cannot know which host has the leader.
        let (forwarder, topics) = match relay {
            Some(relay) => (
                Forwarder::for_relay(Directory::of_namesrv(&engine), relay),
                Topics::Broker(Arc::clone(&running.topics)),
            ),
            None => (Arc::clone(&running.forwarder), Topics::FrontDoor(Arc::clone(&running.forwarder))),
        };
        let relay = NamesrvRelay { forwarder, local_broker: Some(running.broker.clone()) };
        let namesrv_listener = namesrv_listener.with_grpc(Grpc::Broker(Arc::clone(&running.grpc)));
        tokio::spawn(namesrv_listener.with_relay(relay).with_topics(topics).serve(engine, namesrv_router));
        // A peer's NameServer must keep running after its broker is retired, and that broker does not register.
        if peers.is_none() {
            tokio::select! {
                result = running.wait_registered() => result?,
                () = shutdown.wait() => return running.stop().await,
            }
        }
        ready.front_door = door.map(|door| front_door::start(door, &running, &token, &self.server, assets.clone()));
        // The advertised address is for other hosts, and may not be reachable from this one.
        let alias = running.broker.advertised.clone().map(|address| (address, connect_address(broker).to_string()));
        let access = Access { dialer: Dialer::local(connector, alias), tokens: None };
        let bridge = bridge.map(|bridge| bridge.start(local, access, false)).transpose()?;
        if !restart.has_run {
            assets.warn_if_missing();
            if self.server.json { ready.print_json(self.grpc.is_explicit()) } else { ready.print() }
        }
        let stop_bridge = async {
            if let Some(bridge) = bridge {
                bridge.stop().await;
            }
        };
        restart.serve_until_stopped(&running, &mut shutdown, stop_bridge).await
    }

    fn follow_credentials(
        &self,
        in_use: Option<Credentials>,
        running: &RunningBroker,
        namesrv: &Arc<Engine<NameServer>>,
    ) {
        let reload = self.settings.reloader();
        let set_on_broker = running.credentials_setter();
        let namesrv = Arc::clone(namesrv);
        let acl = Arc::clone(running.broker.router.acl());
        tokio::spawn(follow_credentials(
            in_use,
            move || reload()?.auth.inner,
            acl,
            move |credentials| {
                namesrv.with_machine(|namesrv, _| namesrv.set_inner_credentials(credentials));
                set_on_broker(credentials);
            },
        ));
    }

    /// Checks the settings of a host in `peers`, which must fail before the host confirms the list to the others.
    fn check_peer(&self, config: &BrokerConfig, has_bridge: bool) -> Result<(), String> {
        if has_bridge {
            return Err("with peers, every host would run the same bridge; run it once, with `skylark bridge`".into());
        }
        if self.relay.is_set() {
            return Err(
                "with peers, the console reaches all brokers of the cluster; omit --allow and --relay-tls".into()
            );
        }
        replication_port::check_port_conflict(config).map_err(|error| error.0)?;
        config.auth.check(1)?;
        let problem = cluster_access::problems(config).into_iter().next();
        problem.map_or(Ok(()), |problem| Err(format!("the hosts in peers cannot connect to each other: {problem}")))
    }
}

fn check_standalone(config: &BrokerConfig) -> Result<(), &'static str> {
    if config.raft.enabled {
        Err(
            "`skylark up` does not support Raft without --peers; list the hosts in --peers, or start a Raft node with `skylark broker`",
        )
    } else if config.role == Role::Slave {
        Err("`skylark up` runs a standalone master and cannot be a slave; start a slave with `skylark broker`")
    } else {
        Ok(())
    }
}

/// Makes a standalone broker register with the NameServer in its process, and returns that NameServer's settings. `namesrv`
/// and `broker` are the bound addresses.
fn pair_with_namesrv(
    config: &mut BrokerConfig,
    namesrv: SocketAddr,
    broker: SocketAddr,
) -> Result<NamesrvConfig, CommandError> {
    if config.auth.authentication && config.auth.inner.is_none() {
        // The broker authenticates to the in-process NameServer with credentials generated for this run.
        config.auth.inner = Some(Credentials::new(format!("skylark-{}", random_hex()?), random_hex()?));
    }
    config.namesrvs = vec![connect_address(namesrv).to_string()];
    let is_wildcard = broker.ip().is_unspecified() && config.advertise.is_none();
    Ok(NamesrvConfig {
        wildcard_brokers: is_wildcard.then(|| config.name.clone()).into_iter().collect(),
        max_connections: config.max_connections,
        warm_up_ms: 0,
        auth: AuthConfig { inner: config.auth.inner.clone(), ..AuthConfig::default() },
        ..NamesrvConfig::default()
    })
}

/// The contents of the startup message.
struct Ready {
    namesrv: String,
    broker: String,
    summary: String,
    grpc: Option<String>,
    front_door: Option<String>,
    bridge: Option<String>,
    playground: String,
    client_flags: String,
}

impl Ready {
    fn print_json(&self, with_grpc: bool) {
        let mut values = vec![("namesrv", &*self.namesrv), ("broker", &self.broker), ("playground", &self.playground)];
        values.extend(self.grpc.as_deref().filter(|_| with_grpc).map(|address| ("grpc", address)));
        values.extend(self.front_door.as_deref().map(|address| ("frontDoor", address)));
        serve::print_ready_json(&values);
    }

    fn print(self) {
        let Self { namesrv, broker, summary, grpc, front_door, bridge, playground, client_flags } = self;
        let mut lines = vec![
            "Skylark is running. Press Ctrl-C to stop.".to_owned(),
            format!("  NameServer  {namesrv}"),
            format!("  Broker      {broker} ({summary})"),
        ];
        lines.extend(grpc.map(|address| format!("  gRPC        {address}")));
        lines.extend(front_door.map(|address| format!("  Front door  {address}")));
        lines.extend(bridge.map(|summary| format!("  Bridge      {summary}")));
        lines.push(format!("  Playground  {playground}"));
        lines.push("To send and receive a message, run in another terminal:".to_owned());
        let program = std::env::args_os().next().unwrap_or_else(|| "skylark".into());
        let program = program.to_string_lossy();
        let namesrv_flag = if namesrv == DEFAULT_NAMESRV { String::new() } else { format!(" --namesrv {namesrv}") };
        let flags = namesrv_flag + &client_flags;
        lines.push(format!("  {program} produce{flags} hello 'one apple'"));
        lines.push(format!("  {program} consume{flags} hello --group demo --from earliest --count 1"));
        skylark_tools::terminal::output::announce(lines.join("\n"));
    }
}

/// Returns the flags that a client command needs for this server's TLS and authentication settings.
fn client_flags(config: &BrokerConfig) -> String {
    let is_enforcing = config.tls.mode == TlsMode::Enforcing;
    let flags = [
        (is_enforcing && config.tls.cert.is_empty(), " --tls --tls-verify false"),
        (is_enforcing && !config.tls.cert.is_empty(), " --tls --tls-ca FILE"),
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
    let TlsClient { cert, key, .. } = &config.tls_client;
    let ca = &config.tls.trust;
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
    let roots = parse_roots(ca, &read(ca)?)?;
    let chain = parse_chain(cert, &read(cert)?)?;
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider()).build();
    let verifier = verifier.map_err(|error| refuse(&format!("{ca}: {error}")))?;
    verifier
        .verify_client_cert(&chain[0], &chain[1..], UnixTime::now())
        .map_err(|error| refuse(&format!("{cert} is not accepted ({error})")))?;
    let settings = TlsClient { verify: false, cert: cert.clone(), key: key.clone(), ..TlsClient::default() };
    Ok(Some(connector(&settings)?))
}
