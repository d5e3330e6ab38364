//! `skylark gateway`: runs a WebSocket gateway that connects browser clients to a cluster.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use futures::FutureExt as _;
use skylark_core::auth::{AccessControl, AuthConfig, Networks, TrustedProxies, Users, networks};
use skylark_core::settings::{TlsMode, TlsServer};
use skylark_tools::args::cluster::ClusterArgs;
use skylark_tools::net::parse_network;
use skylark_tools::shutdown::ShutdownSignal;
use skylark_tools::terminal::CommandError;

use crate::cli::serve::{self, ServeArgs, connect_address, playground_url};
use crate::cli::token::load_token;
use crate::server::acl::SharedAcl;
use crate::server::budget::Budgets;
use crate::server::forward::directory::Directory;
use crate::server::forward::{Forwarder, Relay};
use crate::server::http::HttpRouter;
use crate::server::http::assets::Assets;
use crate::server::listen::Listener;

/// Options for `skylark gateway`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  skylark gateway --namesrv 10.0.0.5:9876 --allow 10.0.0.0/8\n\n\
    The cluster can run Skylark or Apache RocketMQ. Browser clients connect to the printed address,\n\
    which also serves the playground.")]
pub(crate) struct Gateway {
    /// Address to listen on; port 0 picks a free port.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:8080", value_parser = crate::cli::parse_listen_address)]
    listen: SocketAddr,
    /// Allow connections to brokers in this network (CIDR) or at this IP address; can be repeated. All other brokers
    /// are blocked.
    #[arg(long, value_name = "NETWORK", value_parser = parse_network)]
    allow: Vec<skylark_core::auth::Cidr>,
    /// Proxies whose X-Forwarded-For or PROXY protocol header names the client, separated by commas.
    #[arg(long, value_name = "NETWORKS", value_parser = networks)]
    trusted_proxies: Option<Networks>,
    /// Accept browser clients that do not have the playground token. Use this only if the cluster has authentication
    /// enabled.
    #[arg(long)]
    users: bool,
    /// Directory in which to store the playground token. Without it, a new token is generated on every start.
    #[arg(long, value_name = "DIR", value_parser = skylark_tools::args::paths::parser())]
    dir: Option<PathBuf>,
    /// Serve the playground from this directory instead of the embedded files.
    #[arg(long, env = "SKYLARK_WWW", value_name = "DIR", value_parser = skylark_tools::args::paths::parser())]
    www: Option<PathBuf>,
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(flatten)]
    server: ServeArgs,
}

impl Gateway {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        let mut shutdown = ShutdownSignal::install()?.or_stdin_eof(self.server.attached)?;
        self.server.check_exposure(&[self.listen], &AuthConfig::default(), &TlsServer::default())?;
        let listener = Listener::bind(self.listen, "--listen").await?;
        let address = listener.address();
        let token = load_token(self.dir.as_deref(), self.server.new_token, self.users)?;
        let acl = Arc::new(SharedAcl::default());
        if self.users {
            // With an ACL set, the HTTP router no longer requires the playground token from browser clients. The
            // gateway checks no credentials itself; the cluster's servers do.
            acl.set(&Arc::new(AccessControl::new(AuthConfig::default(), "", Users::default())));
        }
        let assets = self.www.map_or(Assets::Embedded, Assets::Dir);
        let router = HttpRouter::new(true, token.clone(), vec![address], &self.server.origin)
            .for_gateway()
            .with_acl(&acl)
            .with_assets(assets.clone());
        // Fail at the start if no NameServer accepts these settings.
        drop(self.cluster.connect().await?);
        let config = self.cluster.client_config()?;
        let tls = self.cluster.tls.connector()?;
        let directory = Directory::new(config.namesrvs, config.credentials, self.cluster.auth.tokens(), tls.clone());
        let relay = Relay { command: "gateway", allowed: self.allow, tls, tls_flag: "--tls", requires_tls: false };
        let forwarder = Forwarder::for_relay(directory, relay);
        let budgets = Arc::<Budgets>::default();
        let remoting = Box::new(move |accepted| Arc::clone(&forwarder).relay(accepted).boxed());
        let listener = listener.with_proxies(&TrustedProxies {
            networks: self.trusted_proxies.unwrap_or_default(),
            ..TrustedProxies::default()
        });
        tokio::spawn(listener.serve_with(Arc::clone(&budgets), Arc::new(router), Box::new(budgets), remoting));
        assets.warn_if_missing();
        let url = playground_url(&connect_address(address).to_string(), TlsMode::Disabled, &token, self.users);
        let url = if self.users { url + "?gateway" } else { url.replace("/#", "/?gateway#") };
        if self.server.json {
            serve::print_ready_json(&[("gateway", &connect_address(address).to_string()), ("playground", &url)]);
        } else {
            skylark_tools::terminal::output::announce(format!(
                "The gateway is listening on {}. Press Ctrl-C to stop.\n  URL for browser clients and the playground: {url}",
                connect_address(address)
            ));
        }
        shutdown.wait().await;
        Ok(())
    }
}
