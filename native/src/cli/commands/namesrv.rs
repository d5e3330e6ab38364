//! `skylark namesrv`: runs a NameServer and the playground.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use skylark_core::auth::Users;
use skylark_file_store::NamesrvStore;
use skylark_tools::shutdown::ShutdownSignal;
use skylark_tools::terminal::CommandError;

use crate::cli::args::relay::RelayArgs;
use crate::cli::reload::follow_credentials;
use crate::cli::serve::{self, ServeArgs, connect_address, playground_url};
use crate::cli::settings::SettingsArgs;
use crate::cli::settings::schema::NamesrvSchema;
use crate::cli::token::load_token;
use crate::server::forward::Forwarder;
use crate::server::forward::directory::Directory;
use crate::server::forward::namesrv::NamesrvRelay;
use crate::server::grpc::{Grpc, GrpcNamesrv};
use crate::server::http::HttpRouter;
use crate::server::http::assets::Assets;
use crate::server::http::topics::Topics;
use crate::server::listen::Listener;
use crate::startup::{self, start_namesrv};
use crate::tls::{Acceptor, OwnAddress, expiry};

/// Options for `skylark namesrv`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  skylark namesrv --listen 127.0.0.1:9876\n\n\
    The playground reaches the registered brokers through this port. Brokers on loopback need no flag if\n\
    the NameServer also listens on loopback. For other brokers, pass their network to --allow.")]
pub(crate) struct Namesrv {
    /// Address to listen on; port 0 picks a free port [default: 127.0.0.1:9876].
    #[arg(long, value_name = "HOST:PORT", value_parser = crate::cli::parse_listen_address)]
    listen: Option<SocketAddr>,
    /// Data directory for the KV config (`kvConfig.json`), users and the playground token. Without it, they are lost on
    /// exit.
    #[arg(long, value_name = "DIR", value_parser = skylark_tools::args::paths::parser())]
    dir: Option<PathBuf>,
    /// Serve the playground from this directory instead of the embedded files. The directory can be populated after
    /// startup.
    #[arg(long, env = "SKYLARK_WWW", value_name = "DIR", value_parser = skylark_tools::args::paths::parser())]
    www: Option<PathBuf>,
    #[command(flatten)]
    relay: RelayArgs,
    #[command(flatten)]
    server: ServeArgs,
    #[command(flatten)]
    settings: SettingsArgs<NamesrvSchema>,
}

impl Namesrv {
    pub(crate) async fn run(mut self) -> Result<(), CommandError> {
        let mut shutdown = ShutdownSignal::install()?.or_stdin_eof(self.server.attached)?;
        self.settings.set_listen_address(self.listen, "--listen");
        let config = self.settings.load()?;
        let listen = SocketAddr::new(config.listen_ip, config.listen_port);
        self.server.check_exposure(&[listen], &config.auth, &config.tls)?;
        let relay =
            self.relay.build(if self.server.attached { "cluster" } else { "namesrv" }, listen, config.tls.mode)?;
        let own = OwnAddress { hosts: self.server.hosts(config.listen_ip, None), ..OwnAddress::default() };
        let listener = Listener::bind(listen, "--listen").await?.with_tls(Acceptor::start_at(&config.tls, own)?);
        let store = self.dir.as_deref().map(NamesrvStore::open).transpose()?;
        let address = listener.address();
        let token = load_token(self.dir.as_deref(), self.server.new_token, config.auth.authentication)?;
        let acl = startup::initial_acl(&config.auth, &Users::default())?;
        let router = HttpRouter::new(true, token.clone(), vec![address], &self.server.origin).with_acl(&acl);
        let assets = self.www.map_or(Assets::Embedded, Assets::Dir);
        let router = Arc::new(router.with_assets(assets.clone()).with_relayed_networks(self.relay.allow));
        let url =
            playground_url(&connect_address(address).to_string(), config.tls.mode, &token, config.auth.authentication);
        let listener = listener.with_proxies(&config.trusted_proxies);
        let inner = config.auth.inner.clone();
        let engine = start_namesrv(config, store, Arc::clone(&router))?;
        let reload = self.settings.reloader();
        let namesrv = Arc::clone(&engine);
        tokio::spawn(follow_credentials(
            inner,
            move || reload()?.auth.inner,
            Arc::clone(&acl),
            move |credentials| {
                namesrv.with_machine(|namesrv, _| namesrv.set_inner_credentials(credentials));
            },
        ));
        if let Some(acceptor) = listener.tls() {
            expiry::report(acceptor.expiries(), Arc::downgrade(&engine));
        }
        let forwarder = Forwarder::for_relay(Directory::of_namesrv(&engine), relay);
        let grpc = GrpcNamesrv { forwarder: Arc::clone(&forwarder), acl, message_broker: None.into() };
        let listener = listener.with_grpc(Grpc::Namesrv(Arc::new(grpc)));
        let relay = NamesrvRelay { forwarder, local_broker: None };
        tokio::spawn(
            listener.with_relay(relay).with_topics(Topics::Namesrv(Arc::clone(&engine))).serve(engine, router),
        );
        assets.warn_if_missing();
        if self.server.json {
            serve::print_ready_json(&[("namesrv", &connect_address(address).to_string()), ("playground", &url)]);
        } else {
            skylark_tools::terminal::output::announce(format!(
                "The NameServer is listening on {}. Press Ctrl-C to stop.\n  Playground  {url}",
                connect_address(address)
            ));
        }
        shutdown.wait().await;
        Ok(())
    }
}
