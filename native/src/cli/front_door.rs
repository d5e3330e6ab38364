//! Starts a broker's front door, the port through which clients outside the cluster's network use all of its servers.

use std::net::SocketAddr;
use std::sync::Arc;

use futures::FutureExt as _;
use skylark_broker::Broker;
use skylark_core::config::BrokerConfig;
use skylark_tools::terminal::CommandError;
use tokio::sync::watch;

use super::cluster_access;
use super::serve::{ServeArgs, connect_address};
use crate::server::budget::Budgets;
use crate::server::forward::health::Health;
use crate::server::forward::{self, Forwarder, FrontDoor};
use crate::server::grpc::Grpc;
use crate::server::http::HttpRouter;
use crate::server::http::assets::Assets;
use crate::server::http::topics::Topics;
use crate::server::listen::Listener;
use crate::startup::RunningBroker;
use crate::tls::Acceptor;

/// Checks the settings with which a broker that has its own process reaches the other servers.
pub(super) fn check(config: &BrokerConfig) -> Result<(), String> {
    let missing = cluster_access::missing_settings(config).next().filter(|_| config.front_door.is_some());
    missing.map_or(Ok(()), |(_, setting)| {
        Err(format!("the front door cannot connect to the cluster's servers; set {setting}"))
    })
}

/// Binds the front door's port, if the broker has one.
pub(super) async fn bind(
    config: &BrokerConfig,
    args: &ServeArgs,
    tls: Option<Arc<Acceptor>>,
) -> Result<Option<Listener>, CommandError> {
    let port = config.front_door.as_ref().and_then(|address| address.rsplit_once(':')?.1.parse().ok());
    let address = match (port, config.front_door_listen) {
        (None, None) => return Ok(None),
        (None, Some(_)) => {
            return Err(CommandError::Usage(
                "frontDoorListen needs frontDoor; set it to the address that clients use".into(),
            ));
        }
        (Some(port), listen) => listen.unwrap_or(SocketAddr::new(config.listen_ip, port)),
    };
    args.check_exposure(&[address], &config.auth, &config.tls)?;
    Ok(Some(Listener::bind(address, "--front-door-listen").await?.with_tls(tls).with_proxies(&config.trusted_proxies)))
}

/// Serves the front door, and returns the address at which it listens.
pub(super) fn start(
    listener: Listener,
    running: &RunningBroker,
    token: &str,
    args: &ServeArgs,
    assets: Assets,
) -> String {
    let broker = &running.broker;
    let bound = listener.address();
    let config = broker.engine.read(|broker| broker.config().clone());
    let acl = Arc::clone(broker.router.acl());
    let router = HttpRouter::new(true, token.into(), vec![bound], &args.origin).for_gateway();
    let router = Arc::new(router.with_acl(&acl).with_assets(assets));
    let address = Some(running.front_door.clone());
    follow_address(&router, running.front_door.clone());
    let own = broker.advertised.clone().map(|advertised| (advertised, connect_address(broker.bound).to_string()));
    let front_door = Some(FrontDoor { address, cluster: config.cluster, broker: config.name, own });
    let engine = Arc::clone(&broker.engine);
    let report = move |client: &str| engine.with_machine(|broker, now| broker.report_unserved_client(now.mono, client));
    let door =
        Arc::new(Forwarder { front_door, on_unserved: Some(Box::new(report)), ..Forwarder::new(&running.directory) });
    let listener = listener
        .with_topics(Topics::FrontDoor(Arc::clone(&door)))
        .with_grpc(Grpc::FrontDoor(Arc::clone(&door), Arc::clone(&acl)));
    let health = Arc::new(Health::default());
    let engine = Arc::clone(&broker.engine);
    tokio::spawn(Arc::clone(&health).watch(Arc::clone(&door), move || engine.read(Broker::is_registered)));
    let remoting = move |accepted| forward::remoting::serve(Arc::clone(&door), Arc::clone(&acl), accepted).boxed();
    let budgets = Budgets::new(config.max_connections);
    let server = Box::new(health);
    tokio::spawn(listener.serve_with(budgets, router, server, Box::new(remoting)));
    connect_address(bound).to_string()
}

/// Keeps the origins that `router` allows in step with the front door's address.
fn follow_address(router: &Arc<HttpRouter>, mut address: watch::Receiver<String>) {
    router.set_front_door(&address.borrow_and_update());
    let router = Arc::clone(router);
    tokio::spawn(async move {
        while address.changed().await.is_ok() {
            router.set_front_door(&address.borrow_and_update());
        }
    });
}
