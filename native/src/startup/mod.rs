//! Starts and stops a NameServer or a broker: opens its store, and connects its state machine to its listeners.

mod events;
mod store_options;
pub(crate) mod users;

use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use skylark_broker::Broker;
use skylark_core::auth::{AccessControl, AuthConfig, Users};
use skylark_core::config::BrokerConfig;
use skylark_core::output::{Resync, ServerEvent};
use skylark_core::settings::is_address;
use skylark_core::wire::sign::Credentials;
use skylark_file_store::{self as store, OsFileSystem, disk_limit, replace};
use skylark_namesrv::{NameServer, NamesrvConfig};
use skylark_store::{SavedTables, Table};
use skylark_tools::eprint_line;
use skylark_tools::random::random;
use skylark_tools::shutdown::{ShutdownSignal, wait_for_forced_stop};
use skylark_tools::terminal::CommandError;
use tokio::sync::{Notify, watch};
use tracing::{info, warn};

use self::events::log_event;
use self::users::{check_restored_users, warn_of_users};
use crate::clock::Clock;
use crate::server::acl::SharedAcl;
use crate::server::chores::Chores;
use crate::server::engine::Engine;
use crate::server::forward::Forwarder;
use crate::server::forward::directory::Directory;
use crate::server::forward::namesrv::LocalBroker;
use crate::server::forward::sends::SendRoutes;
use crate::server::grpc::{Grpc, GrpcBroker};
use crate::server::http::HttpRouter;
use crate::server::http::backup::Backups;
use crate::server::http::maintenance::Maintenance;
use crate::server::http::topics::{BrokerTopics, Changes, Topics};
use crate::server::listen::Listener;
use crate::server::peer_handshake::PeerAcceptor;
use crate::server::{old_passwords, replication_port};
use crate::tls::{Connector, expiry};

/// Timeout for a graceful shutdown, for store recovery after a shutdown signal, and for the first registration with a
/// NameServer.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum time for which a starting broker leaves connections waiting, so that it learns of the users who were locked out
/// while it was down (CAT-2). It is well below the clients' timeouts.
const USERS_TIMEOUT: Duration = Duration::from_secs(1);

/// Creates the ACL for a server's listeners. If authentication is enabled, the ACL is initialized with `users`, so that
/// connections are checked even before the state machine has published its own ACL.
pub(crate) fn initial_acl(auth: &AuthConfig, users: &Users) -> Result<Arc<SharedAcl>, CommandError> {
    auth.check(users.len()).map_err(CommandError::Usage)?;
    let acl = Arc::new(SharedAcl::with_tokens(&auth.tokens).map_err(CommandError::Usage)?);
    if auth.authentication {
        acl.set(&Arc::new(AccessControl::awaiting_users(auth.clone(), users.clone())));
    }
    Ok(acl)
}

/// Starts a NameServer's engine, which keeps `router` up to date. Without `storage`, its KV config is not persisted.
pub(crate) fn start_namesrv(
    config: NamesrvConfig,
    storage: Option<store::NamesrvStore>,
    router: Arc<HttpRouter>,
) -> Result<Arc<Engine<NameServer>>, CommandError> {
    let clock = Clock::default();
    let mut machine = NameServer::new(NamesrvConfig { persistent: storage.is_some(), ..config }, clock.now());
    if let Some(storage) = &storage {
        let warning = storage.read(Table::KvConfig, |bytes| machine.restore(bytes).is_ok())?;
        // The NameServer of a single `skylark up` has no users of its own, because its port checks the broker's.
        let has_own_users = machine.access().is_authentication_enabled();
        let users = has_own_users
            .then(|| storage.read(Table::Users, |bytes| machine.restore_users(bytes).is_ok()))
            .transpose()?;
        warning.into_iter().chain(users.flatten()).for_each(|line| warn!("{line}"));
    }
    Ok(Engine::start(
        machine,
        storage.map(|storage| Arc::new(storage) as Arc<dyn crate::server::traits::StoreExecutor>),
        false,
        clock,
        None,
        Box::new(move |event| {
            log_event(event);
            match event {
                ServerEvent::BrokerUp { address, .. } => router.add_broker(address),
                ServerEvent::BrokerDown { address, .. } => router.remove_broker(address),
                ServerEvent::AccessChanged(access) => router.acl().set(access),
                _ => {}
            }
        }),
    ))
}

/// A handle to a running broker.
pub(crate) struct RunningBroker {
    pub(crate) broker: LocalBroker,
    /// Describes the broker with the settings in effect.
    pub(crate) summary: String,
    pub(crate) topics: Arc<BrokerTopics>,
    pub(crate) grpc: Arc<GrpcBroker>,
    pub(crate) directory: Arc<Directory>,
    /// Forwards the clients of a port in this process to the cluster's brokers.
    pub(crate) forwarder: Arc<Forwarder>,
    /// The current value of `frontDoor`, or empty.
    pub(crate) front_door: watch::Receiver<String>,
    pub(crate) maintenance: Arc<Maintenance>,
    registered: watch::Receiver<bool>,
    file_store: store::FileStore<OsFileSystem>,
}

/// An opened store with its tables loaded.
pub(crate) struct LoadedStore {
    store: store::OpenedStore<OsFileSystem>,
    tables: SavedTables,
}

/// Opens a broker's store, printing progress to stderr if recovery is slow. After a shutdown signal, waits up to
/// [`TIMEOUT`] for recovery to finish, because only an open store can be closed cleanly.
pub(crate) async fn open_store(
    config: &BrokerConfig,
    shutdown: &mut ShutdownSignal,
) -> Result<LoadedStore, CommandError> {
    let options = store_options::for_broker(config)?;
    let dir = config.store_dir.clone();
    let is_slave = config.role == skylark_core::config::Role::Slave && !config.raft.enabled;
    let mut opening = tokio::task::spawn_blocking(move || open_blocking(Path::new(&dir), options, is_slave));
    tokio::select! {
        opened = &mut opening => return opened?,
        () = shutdown.wait() => info!("shutdown requested; waiting for store recovery to finish"),
    }
    tokio::select! {
        opened = &mut opening => return opened?,
        () = tokio::time::sleep(TIMEOUT) => {}
        forced = wait_for_forced_stop() => forced?,
    }
    Err(CommandError::Failed(
        "stopped before store recovery finished; no data was lost, and recovery will run again on the next start"
            .into(),
    ))
}

/// Returns the address to advertise to clients, appending `port` if `configured` has none.
fn advertised_address(configured: &str, port: u16) -> String {
    match configured.parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, port).to_string(),
        Err(_) if is_address(configured) => configured.into(),
        Err(_) => format!("{configured}:{port}"),
    }
}

/// Returns the address for offset message IDs, from which Apache's tools learn where to ask for a message.
fn id_address(advertised: &str, bound: SocketAddr) -> Option<SocketAddr> {
    let resolve = || advertised.to_socket_addrs().ok()?.find(SocketAddr::is_ipv4);
    advertised.parse().ok().or_else(|| bound.ip().is_unspecified().then(resolve).flatten())
}

fn open_blocking(dir: &Path, options: store::Options, is_slave: bool) -> Result<LoadedStore, CommandError> {
    let started = Instant::now();
    let mut last_report = 0;
    let opened = store::open(OsFileSystem::default(), dir, options, |progress| {
        // Print one line per second, starting after the first second.
        let seconds = started.elapsed().as_secs();
        if seconds > last_report {
            last_report = seconds;
            let scanned = progress.scanned >> 20;
            let total = progress.total >> 20;
            eprint_line!(
                "recovering {}: {scanned} of {total} MiB of the commit log, {} of {} queues",
                dir.display(),
                progress.queues,
                progress.queues_total
            );
        }
    })?;
    for line in store::recovery_warnings(&opened.recovered) {
        warn!("{line}");
    }
    if !is_slave {
        opened.import_apache_pops()?;
    }
    let mut tables = SavedTables::default();
    // A broker would take the difference from its catalog for a change of its own.
    for table in [Table::Users, Table::Topics, Table::SubscriptionGroups, Table::Settings] {
        if opened.backend.is_table_deleted(table)? {
            warn!("{} is missing; using the catalog, or else the file's previous version", table.name());
            tables.is_outdated = true;
        }
    }
    for &table in Table::BROKER_TABLES {
        if let Some(line) = opened.backend.table(table, |bytes| tables.read(table, bytes).is_ok())? {
            warn!("{line}");
            tables.is_outdated = true;
        }
    }
    Ok(LoadedStore { store: opened, tables })
}

/// Refuses to promote a slave that may lack acknowledged messages, unless the operator has confirmed the `end` of its log.
fn check_promotion(config: &BrokerConfig, tables: &SavedTables, end: u64) -> Result<(), CommandError> {
    let is_slave = config.role == skylark_core::config::Role::Slave && !config.raft.enabled;
    // A backup or a `parted-N` directory has a slave's tables, but is not that slave's store.
    let was_slave = store::resync::replicated_from(&OsFileSystem::default(), Path::new(&config.store_dir)).is_some();
    if is_slave || !was_slave || tables.losses.has_semi_sync_master.is_none() || config.promote_at == Some(end) {
        return Ok(());
    }
    Err(CommandError::Usage(format!(
        "cannot promote this slave without confirmation: its log ends at physical offset {end}, and its master may have \
         acknowledged later messages while no slave was in sync. If the master's store is intact, start the master instead, \
         and this broker as its slave. To promote this slave and give up any such messages, pass --promote-at {end}"
    )))
}

impl LoadedStore {
    /// Returns the stored users.
    pub(crate) fn users(&self) -> &Users {
        &self.tables.users
    }
}

impl RunningBroker {
    /// Starts a broker on an opened store and a bound listener. `replication` is the listener for slaves or Raft peers,
    /// if any.
    pub(crate) fn start(
        mut config: BrokerConfig,
        store: LoadedStore,
        listener: Listener,
        replication: Option<Listener>,
        router: Arc<HttpRouter>,
        tls: Option<Connector>,
    ) -> Result<Self, CommandError> {
        let clock = Clock::default();
        let LoadedStore { store: store::OpenedStore { log, backend, recovered }, tables } = store;
        if let Some(saved) = tables.raft_group().filter(|saved| config.raft.enabled && *saved != config.raft.group) {
            return Err(CommandError::Usage(format!(
                "the store belongs to Raft group {saved}, but dLegerGroup is {}; use this node's own store directory \
                 or an empty one. To rename the group, edit config/replica.json and delete its .crc file on every node",
                config.raft.group
            )));
        }
        if let Some(group_id) = replace::predecessor(Path::new(&config.store_dir)) {
            config.raft.former_group_id = group_id;
            config.takes_over |= tables.losses.is_unaccepted.is_some();
        }
        check_promotion(&config, &tables, recovered.end.0)?;
        check_restored_users(&mut config, &tables.users)?;
        warn_of_users(&config.auth, &tables.users);
        let dir = Path::new(&config.store_dir);
        let is_replica = config.raft.enabled || config.role == skylark_core::config::Role::Slave;
        store::resync::record_role(&OsFileSystem::default(), dir, is_replica, recovered.end).map_err(|error| {
            CommandError::Failed(format!("cannot record the broker's role in {}: {error}", dir.display()))
        })?;
        let seed = u64::from_ne_bytes(random()?);
        config.raft.key_material.0 = random()?;
        config.follows_catalog = true;
        config.checks_fences = !config.auth.authentication || config.auth.inner.is_some();
        let bound = listener.address();
        config.advertise = config.advertise.map(|configured| advertised_address(&configured, bound.port()));
        config.host = config.advertise.as_deref().and_then(|address| id_address(address, bound)).unwrap_or(bound);
        let allowed = replication_port::PeerAllowList::from_config(&config);
        let handshake = replication.is_some().then(PeerAcceptor::new).transpose()?;
        let advertised = config.advertise.clone();
        let directory = Directory::of_broker(&config, tls.clone());
        let listener = listener.with_proxies(&config.trusted_proxies);
        let backups = Backups::new(&config, &directory);
        let forwarder = Forwarder::for_broker(&directory, &config);
        let machine = Broker::new(config, log, recovered, tables, seed, clock.now());
        save_disk_limit(machine.config());
        // With sync flush or Raft, the response to a send waits for a log flush. In that case each connection's task
        // runs the flush itself instead of handing it to a background thread.
        let flush_inline = machine.config().acks_after_flush();
        let summary = crate::cli::serve::summary(machine.config());
        let awaits_users = machine.config().auth.authentication && machine.catalog().exists();
        let (front_door_tx, front_door) = watch::channel(machine.config().front_door.clone().unwrap_or_default());
        let (settings_tx, settings_changes) = watch::channel(());
        let (registered_tx, registered) = watch::channel(false);
        let acl = Arc::clone(router.acl());
        let changes = Changes::default();
        let stream_changes = changes.clone();
        let fence_reached = Arc::new(Notify::new());
        let on_fence = Arc::clone(&fence_reached);
        let on_event = move |event: &ServerEvent| {
            log_event(event);
            match event {
                ServerEvent::SettingsChanged { .. } => settings_tx.send_replace(()),
                ServerEvent::Registered { .. } => drop(registered_tx.send_replace(true)),
                ServerEvent::AccessChanged(access) => acl.set(access),
                ServerEvent::FenceReached => on_fence.notify_one(),
                _ => {}
            }
            stream_changes.on_event(event);
        };
        let engine =
            Engine::start(machine, Some(Arc::new(backend.clone())), flush_inline, clock, tls, Box::new(on_event));
        engine.with_machine(|machine, _| machine.measure_disk_usage());
        if let Some(acceptor) = listener.tls() {
            expiry::report(acceptor.expiries(), Arc::downgrade(&engine));
        }
        tokio::spawn(follow_settings(Arc::downgrade(&engine), settings_changes, front_door_tx));
        let maintenance = start_upkeep(&engine, &directory, backups, fence_reached);
        let listener = listener.with_maintenance(Arc::clone(&maintenance));
        let grpc = GrpcBroker::new(&engine, router.acl(), &directory);
        let listener = listener.with_send_routes(SendRoutes::new(&engine, &forwarder));
        let topics = BrokerTopics::new(&engine, Arc::clone(&forwarder), changes);
        let listener =
            listener.with_topics(Topics::Broker(Arc::clone(&topics))).with_grpc(Grpc::Broker(Arc::clone(&grpc)));
        let serve = listener.serve(Arc::clone(&engine), Arc::clone(&router));
        let mut registration = registered.clone();
        tokio::spawn(async move {
            // A broker exchanges the catalog before it registers.
            drop(tokio::time::timeout(USERS_TIMEOUT, registration.wait_for(|is_done| *is_done || !awaits_users)).await);
            serve.await;
        });
        if let Some((listener, handshake)) = replication.zip(handshake) {
            tokio::spawn(replication_port::serve(listener, allowed, handshake, Arc::clone(&engine)));
        }
        Ok(Self {
            broker: LocalBroker { engine, router, bound, advertised },
            summary,
            topics,
            grpc,
            directory,
            forwarder,
            front_door,
            maintenance,
            registered,
            file_store: backend,
        })
    }

    /// Waits until the broker requests a resync: the caller must stop the broker, truncate or reset its log, and
    /// restart it.
    pub(crate) async fn resync_requested(&self) -> Resync {
        self.broker.engine.resync_requested().await
    }

    /// Returns a function that replaces the inner credentials of the broker and of its connections to other servers.
    pub(crate) fn credentials_setter(&self) -> impl Fn(&Credentials) + Send + use<> {
        let engine = Arc::clone(&self.broker.engine);
        let directory = Arc::clone(&self.directory);
        move |credentials| {
            engine.with_machine(|broker, _| broker.set_inner_credentials(credentials));
            directory.set_credentials(credentials);
        }
    }

    /// Waits until the broker has registered with a NameServer.
    pub(crate) async fn wait_registered(&self) -> Result<(), CommandError> {
        if self.broker.engine.read(Broker::is_out_of_service) {
            let reason = "cannot start: the store is retired; use an empty directory, or pass --read-retired-store true to read it";
            return self.stop().await.and(Err(CommandError::Failed(reason.into())));
        }
        let mut registered = self.registered.clone();
        let outcome = tokio::time::timeout(TIMEOUT, registered.wait_for(|outcome| *outcome)).await;
        if matches!(outcome, Ok(Ok(_))) {
            return Ok(());
        }
        Err(CommandError::Failed(format!(
            "the broker did not register with its NameServer within {} s; see the log for the cause",
            TIMEOUT.as_secs()
        )))
    }

    /// Unregisters from the NameServers, flushes all data and closes the store cleanly.
    pub(crate) async fn stop(&self) -> Result<(), CommandError> {
        info!("shutting down");
        self.topics.end_streams();
        tokio::select! {
            durable = self.broker.engine.stop(TIMEOUT) => if durable {
                tokio::join!(self.topics.drain(), self.grpc.shut_down());
                return self.file_store.close().map_err(|error| {
                    CommandError::Failed(format!("all data was flushed, but the store could not be marked as cleanly shut down: {error}"))
                });
            },
            forced = wait_for_forced_stop() => forced?,
        }
        Err(CommandError::Failed(
            "stopped before all data was flushed; acknowledged messages will be recovered on the next start".into(),
        ))
    }
}

/// Starts the tasks that serve the broker and its operator beside the clients.
fn start_upkeep(
    engine: &Arc<Engine<Broker<store::LogReader<OsFileSystem>>>>,
    directory: &Arc<Directory>,
    backups: Arc<Backups>,
    fence_reached: Arc<Notify>,
) -> Arc<Maintenance> {
    let config = engine.read(|broker| broker.config().clone());
    let cluster = config.cluster.clone();
    let chores = Chores { engine: Arc::downgrade(engine), directory: Arc::clone(directory), cluster };
    tokio::spawn(chores.clone().check_fences(fence_reached));
    tokio::spawn(chores.watch_drain(config.name.clone()));
    if config.auth.authentication {
        tokio::spawn(old_passwords::report(Arc::downgrade(engine)));
    }
    Maintenance::new(&config, engine, backups)
}

/// Updates the front door's address and the store's record of the disk limit when settings change at run time.
async fn follow_settings(
    engine: Weak<Engine<Broker<store::LogReader<OsFileSystem>>>>,
    mut changes: watch::Receiver<()>,
    front_door: watch::Sender<String>,
) {
    while changes.changed().await.is_ok()
        && let Some(engine) = engine.upgrade()
    {
        let config = engine.with_machine(|machine, _| machine.config().clone());
        drop(engine);
        front_door.send_replace(config.front_door.clone().unwrap_or_default());
        let _ = tokio::task::spawn_blocking(move || save_disk_limit(&config)).await;
    }
}

fn save_disk_limit(config: &BrokerConfig) {
    if let Err(error) = disk_limit::save(Path::new(&config.store_dir), disk_limit::percent(&config.retention)) {
        warn!(%error, "cannot record the disk thresholds in the store, so `skylark store` may exceed them; write backups to another disk");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertised_address_always_has_a_port() {
        for (configured, expected) in [
            ("10.0.0.3", "10.0.0.3:7"),
            ("::1", "[::1]:7"),
            ("mq.example.org", "mq.example.org:7"),
            ("mq.example.org:9", "mq.example.org:9"),
            ("[::1]:9", "[::1]:9"),
        ] {
            assert_eq!(advertised_address(configured, 7), expected);
        }
    }
}
