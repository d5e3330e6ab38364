//! Code shared by the server commands: listen address checks, starting the NameServer and broker engines, event
//! logging, signal handling and shutdown.

use std::io::IsTerminal as _;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use clap::Args;
use skylark_core::auth::{AccessControl, AuthConfig, Users};
use skylark_core::broker::{Broker, BrokerConfig, Role, SavedTables};
use skylark_core::namesrv::{NameServer, NamesrvConfig};
use skylark_core::output::{Resync, ServerEvent};
use skylark_core::settings::{TlsMode, TlsServer, is_address};
use skylark_core::store::Table;
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tracing::{error, info, warn};

use super::CommandError;
use crate::clock::Clock;
use crate::server::acl::SharedAcl;
use crate::server::engine::Engine;
use crate::server::forward::directory::Directory;
use crate::server::forward::namesrv::LocalBroker;
use crate::server::grpc::{Grpc, GrpcBroker};
use crate::server::http::HttpRouter;
use crate::server::http::topics::{BrokerTopics, Changes, Topics};
use crate::server::listen::Listener;
use crate::server::peer_handshake::PeerAcceptor;
use crate::server::replication_port;
use crate::store::{self, OsFileSystem};
use crate::tls::Connector;

/// Timeout for a graceful shutdown, for store recovery after a shutdown signal, and for the first registration with a
/// NameServer.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Options shared by all server commands.
#[derive(Clone, Debug, Args)]
pub(crate) struct ServeArgs {
    /// Allow browser clients from this origin; they still need the playground token or credentials. Can be repeated.
    #[arg(long, value_name = "URL", value_parser = super::parse_origin)]
    pub(crate) origin: Vec<String>,
    /// Generate a new playground token, which invalidates the old one.
    #[arg(long)]
    pub(crate) new_token: bool,
    /// Allow a non-loopback listen address without both authentication and enforced TLS.
    #[arg(long)]
    pub(crate) insecure: bool,
    /// Print the listen addresses as one line of JSON when ready.
    #[arg(long)]
    pub(crate) json: bool,
    /// Stop when the pipe on standard input closes. `skylark cluster` uses this so that its child processes never
    /// outlive it.
    #[arg(long, hide = true)]
    pub(crate) attached: bool,
}

impl ServeArgs {
    /// Rejects a non-loopback address unless authentication and TLS are both enforced or `--insecure` is set (SEC-6).
    /// Logs a warning if `--insecure` was needed.
    pub(crate) fn check_exposure(
        &self,
        addresses: &[SocketAddr],
        auth: &AuthConfig,
        tls: &TlsServer,
    ) -> Result<(), CommandError> {
        let Some(exposed) = addresses.iter().find(|a| !a.ip().to_canonical().is_loopback()) else { return Ok(()) };
        match (auth.authentication, tls.mode) {
            (true, TlsMode::Enforcing) => return Ok(()),
            _ if !self.insecure => {
                return Err(CommandError::Usage(format!(
                    "refusing to listen on {exposed}, which is reachable from other hosts, without authentication and TLS; set \
                     authenticationEnabled=true and tls.server.mode=enforcing, listen on 127.0.0.1, or pass --insecure on a \
                     trusted network"
                )));
            }
            (true, _) => {
                warn!("--insecure: TLS is not enforced on {exposed}, so signed requests can be captured and replayed");
            }
            (false, _) => warn!(
                "--insecure: authentication is disabled, so anyone who can reach {exposed} has full read, write and admin access"
            ),
        }
        Ok(())
    }
}

/// Returns 128 random bits as 32 hex digits.
pub(crate) fn random_hex() -> Result<String, CommandError> {
    Ok(format!("{:032x}", u128::from_ne_bytes(random()?)))
}

fn random<const N: usize>() -> Result<[u8; N], CommandError> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes)
        .map_err(|error| CommandError::Failed(format!("cannot get random bytes from the operating system: {error}")))?;
    Ok(bytes)
}

/// Returns the address at which local clients can reach `bound`. A wildcard IP address becomes loopback.
pub(crate) fn connect_address(bound: SocketAddr) -> SocketAddr {
    let ip = match bound {
        SocketAddr::V4(a) if a.ip().is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        SocketAddr::V6(a) if a.ip().is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        other => other.ip(),
    };
    SocketAddr::new(ip, bound.port())
}

/// Returns the playground's URL. The token is in the fragment, which browsers do not send in HTTP requests.
pub(crate) fn playground_url(namesrv: SocketAddr, tls: TlsMode, token: &str) -> String {
    let scheme = if tls == TlsMode::Enforcing { "https" } else { "http" };
    format!("{scheme}://{}/#token={token}", connect_address(namesrv))
}

/// Prints `values` and the process id as one line of JSON. The values are not escaped, so pass only addresses and URLs.
pub(crate) fn print_ready_json(values: &[(&str, &str)]) {
    let values = values.iter().fold(String::new(), |out, (name, value)| out + "\"" + name + "\":\"" + value + "\",");
    super::output::announce(format!("{{{values}\"pid\":{}}}", std::process::id()));
}

/// Creates the ACL for a server's listeners. If authentication is enabled, the ACL is initialized with `users`, so that
/// connections are checked even before the state machine has published its own ACL.
pub(crate) fn initial_acl(auth: &AuthConfig, users: &Users) -> Result<Arc<SharedAcl>, CommandError> {
    auth.check(users.len()).map_err(CommandError::Usage)?;
    let acl = Arc::new(SharedAcl::with_tokens(&auth.tokens).map_err(CommandError::Usage)?);
    if auth.authentication {
        acl.set(&Arc::new(AccessControl::new(auth.clone(), "", users.clone())));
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
        // Load users only if authentication is enabled in this NameServer's own settings. In `skylark up`, the
        // directory is shared with the broker, and the stored users belong to the broker.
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

/// Logs a server event. The field names are keys in JSON logs, so they must not change.
fn log_event(event: &ServerEvent) {
    match event {
        ServerEvent::Registered { namesrv } => info!(%namesrv, "registered with the NameServer"),
        ServerEvent::RegisterFailed { namesrv, reason } => {
            warn!(%namesrv, why = %reason, "NameServer registration failed; retrying");
        }
        ServerEvent::SlaveJoined { slave, from } => info!(%slave, from = from.0, "a slave started replicating"),
        ServerEvent::SlaveRefused { slave, reason } => {
            warn!(%slave, why = %reason, "rejected a slave's replication request");
        }
        ServerEvent::ReplicationStarted { master, from } => {
            info!(%master, from = from.0, "started replicating from the master");
        }
        ServerEvent::ReplicationFailed { reason, .. } => {
            warn!(why = %reason, "replication from the master failed; retrying");
        }
        ServerEvent::BecameLeader { term } => info!(term, "this broker became the Raft leader and is now the master"),
        ServerEvent::BecameFollower { term } => info!(term, "this broker is no longer the Raft leader"),
        ServerEvent::RaftPeerUnreachable { peer, address, reason } => {
            warn!(%peer, %address, why = %reason, "a Raft peer is unreachable; check that it is running and that its Raft port is open");
        }
        ServerEvent::RaftStatus { leader, term, tolerated_failures, members, is_degraded } => {
            let leader = leader.as_deref().unwrap_or("none");
            if *is_degraded {
                warn!(%leader, term, tolerated_failures, members, "the Raft group is degraded");
            } else {
                info!(%leader, term, tolerated_failures, members, "the Raft group's status changed");
            }
        }
        ServerEvent::RaftPeerReachable { peer } => info!(%peer, "a Raft peer is reachable again"),
        ServerEvent::RaftLogIncomplete { last, required } => warn!(
            last,
            required,
            "the local log lacks Raft entries; this node waits for a node that has them, and cannot lead until it has caught up"
        ),
        ServerEvent::RaftError { reason } => {
            error!(why = %reason, "Raft error: a node cannot participate in the Raft group");
        }
        ServerEvent::BrokerUp { broker, address } => info!(%broker, %address, "broker registered"),
        ServerEvent::BrokerDown { broker, address } => info!(%broker, %address, "broker unregistered"),
        ServerEvent::SettingsChanged { keys } => warn!(
            settings = keys.join(", "),
            "settings were changed by an admin request; add them to the configuration file to make them permanent"
        ),
        ServerEvent::TopicCreated { topic } => info!(%topic, "topic created"),
        ServerEvent::QueuesUnreadable { topic, queues, messages } => warn!(
            %topic,
            queues,
            messages,
            "readQueueNums was reduced, leaving unconsumed messages in queues that are no longer readable; \
             raise readQueueNums again until they are consumed"
        ),
        ServerEvent::GroupRefused { client, reason } => {
            warn!(?client, why = %reason, "rejected a consumer group, or could not create its retry topic");
        }
        ServerEvent::UnorderedFifoConsumer { group, topic } => warn!(
            %group,
            %topic,
            "an unordered consumer group receives from a FIFO topic, so messages can arrive out of order; run `skylark group update GROUP --orderly true`"
        ),
        ServerEvent::InvalidRetryPolicy { group, reason } => warn!(
            %group,
            why = %reason,
            "a consumer group has an invalid groupRetryPolicy, so gRPC consumers use the default; run `skylark group update GROUP --retry-policy POLICY`"
        ),
        ServerEvent::DuplicateClientId { client, addresses: [one, other] } => warn!(
            ?client,
            %one,
            %other,
            "two running clients have the same client ID, so they consume the same queues and can receive each other's replies; give each client a unique ID"
        ),
        ServerEvent::LiteHomeBypassed { topic, broker, home } => {
            warn!(%topic, %broker, %home, "lite messages are stored outside their home, where Skylark's readers miss them; keep the topic on its home only");
        }
        ServerEvent::SubscriptionConflict { group, members: [one, other], subscriptions: [first, second] } => warn!(
            %group,
            ?one,
            reads = ?first,
            ?other,
            but_reads = ?second,
            "subscription conflict: consumers in this group have different subscriptions and will miss messages; use the same subscription for all of them"
        ),
        ServerEvent::AccessChanged(access) => info!(users = access.users().len(), "loaded users and ACLs"),
        ServerEvent::Repaired { at, len } => {
            warn!(position = at.0, length = len, "repaired a corrupt range of the commit log");
        }
        ServerEvent::Corruption { at, len } => {
            error!(
                position = at.0,
                length = len,
                "a range of the commit log is corrupt; its messages cannot be delivered, but other messages are unaffected"
            );
        }
        ServerEvent::LightQueueSkipped { at, reason } => {
            warn!(position = at.0, "delivered a delayed or transactional message only to its topic: {reason}");
        }
        ServerEvent::MessagesLost(loss) => warn!("{}; {}", super::escape::line(&loss.to_string()), loss.explain().1),
        ServerEvent::TransactionDiscarded { topic, id } => warn!(
            %topic,
            ?id,
            "no producer committed or rolled back a transaction in time, so its message was moved to TRANS_CHECK_MAX_TIME_TOPIC; check that a producer is running and answers transaction checks"
        ),
        ServerEvent::StoreFailed { reason } => {
            error!(why = %reason, "the store failed and the broker is rejecting new messages; free disk space or repair the disk, then restart");
        }
        ServerEvent::Trimmed { start, segments, bytes, messages, reason } => {
            info!(
                ?reason,
                segments,
                bytes,
                messages,
                begin = start.0,
                "deleted old log segments under the retention policy"
            );
        }
        ServerEvent::DiskFull { used } => {
            warn!(
                used_percent = used,
                "the disk is nearly full, so the broker will reject new messages once the preallocated part of the commit log is full; free up disk space"
            );
        }
        ServerEvent::DiskRecovered { used } => {
            warn!(used_percent = used, "disk usage is below the limit again; accepting messages");
        }
        ServerEvent::LogFull { reason } => warn!("refusing new messages, because {reason}"),
        ServerEvent::LogRecovered => warn!("held messages no longer fill the log; accepting messages"),
        ServerEvent::HeldMessagesDropped { topic, messages } => {
            warn!(%topic, messages, "the log or the disk is full; dropped messages that a bridge or another holding group has not committed");
        }
        other => info!(?other, "server event"),
    }
}

/// Waits for a second shutdown signal, which forces an exit. Signals during the first 500 ms are ignored, because one
/// Ctrl-C can arrive twice: a terminal or `timeout` signals the whole process group, and a parent process may also
/// forward the signal.
async fn wait_for_forced_stop() -> Result<(), CommandError> {
    tokio::time::sleep(Duration::from_millis(500)).await;
    wait_for_stop().await
}

/// Waits for SIGTERM or SIGINT.
pub(crate) async fn wait_for_stop() -> Result<(), CommandError> {
    ShutdownSignal { hangup: None, ..ShutdownSignal::install()? }.wait().await;
    Ok(())
}

/// Whether SIGHUP shuts down this server. Unset in a client command, which keeps the signal's inherited action.
static STOPS_ON_HANGUP: OnceLock<bool> = OnceLock::new();

/// Makes [`ShutdownSignal`] catch SIGHUP. A server that writes to a terminal shuts down, because the terminal has closed.
/// Any other server keeps running, as log rotation and `nohup` expect.
pub(super) fn enable_hangup_handling() {
    STOPS_ON_HANGUP.get_or_init(|| std::io::stdout().is_terminal() || std::io::stderr().is_terminal());
}

/// Catches SIGTERM and SIGINT from the moment it is created. Server commands create it before doing anything else, so
/// that neither signal kills the process during startup.
pub(crate) struct ShutdownSignal {
    term: Signal,
    int: Signal,
    hangup: Option<Signal>,
    input: Option<pipe::Receiver>,
    received: bool,
}

impl ShutdownSignal {
    pub(crate) fn install() -> Result<Self, CommandError> {
        let (term, int) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
        let hangup = STOPS_ON_HANGUP.get().map(|_| signal(SignalKind::hangup())).transpose()?;
        Ok(Self { term, int, hangup, input: None, received: false })
    }

    /// If `attached` is set, also treats the end of standard input as a shutdown signal.
    pub(crate) fn or_stdin_eof(self, attached: bool) -> Result<Self, CommandError> {
        let input = || pipe::Receiver::from_owned_fd(std::io::stdin().as_fd().try_clone_to_owned()?);
        Ok(Self { input: attached.then(input).transpose()?, ..self })
    }

    /// Waits for a shutdown signal. Once one has been received, always returns immediately.
    pub(crate) async fn wait(&mut self) {
        if !self.received {
            tokio::select! {
                _ = self.term.recv() => {}
                _ = self.int.recv() => {}
                () = wait_for_hangup(&mut self.hangup) => {}
                () = wait_for_eof(&mut self.input) => {}
            }
            self.received = true;
        }
    }
}

/// Waits for a SIGHUP that shuts down the server.
async fn wait_for_hangup(hangup: &mut Option<Signal>) {
    let Some(hangup) = hangup else { return std::future::pending().await };
    while hangup.recv().await.is_some() && STOPS_ON_HANGUP.get() == Some(&false) {
        warn!("ignored SIGHUP; restart the server to reload its configuration, or send SIGTERM to stop it");
    }
}

/// Waits until the pipe reaches end of file. Never returns if there is no pipe.
async fn wait_for_eof(input: &mut Option<pipe::Receiver>) {
    let Some(input) = input else { return std::future::pending().await };
    while matches!(input.read(&mut [0; 64]).await, Ok(1..)) {}
}

/// A handle to a running broker.
pub(crate) struct RunningBroker {
    pub(crate) broker: LocalBroker,
    pub(crate) topics: Arc<BrokerTopics>,
    pub(crate) grpc: Arc<GrpcBroker>,
    pub(crate) directory: Arc<Directory>,
    registered: watch::Receiver<bool>,
    file_store: store::FileStore<OsFileSystem>,
}

/// An opened store with its tables loaded.
pub(crate) struct LoadedStore {
    store: store::OpenedStore<OsFileSystem>,
    tables: SavedTables,
}

/// Returns a one-line description of the broker for the startup message.
pub(crate) fn summary(config: &BrokerConfig) -> String {
    let flush = if config.acks_after_flush() { "sync" } else { "async" };
    let role = match config.role {
        _ if config.raft.enabled => {
            format!(", Raft node n{} in a group of {}", config.raft.id.saturating_sub(1), config.raft.members.len())
        }
        Role::Slave => format!(", slave {}", config.id),
        _ => String::new(),
    };
    format!("{} in {}{role}, {flush} flush, data directory {}", config.name, config.cluster, config.store_dir)
}

/// Opens a broker's store, printing progress to stderr if recovery is slow. After a shutdown signal, waits up to
/// [`TIMEOUT`] for recovery to finish, because only an open store can be closed cleanly.
pub(crate) async fn open_store(
    config: &BrokerConfig,
    shutdown: &mut ShutdownSignal,
) -> Result<LoadedStore, CommandError> {
    let options = super::store_options::for_broker(config)?;
    let dir = config.store_dir.clone();
    let mut opening = tokio::task::spawn_blocking(move || open_blocking(Path::new(&dir), options));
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

fn open_blocking(dir: &Path, options: store::Options) -> Result<LoadedStore, CommandError> {
    let (started, mut last_report) = (Instant::now(), 0);
    let opened = store::open(OsFileSystem::default(), dir, options, |progress| {
        // Print one line per second, starting after the first second.
        let seconds = started.elapsed().as_secs();
        if seconds > last_report {
            last_report = seconds;
            let (scanned, total) = (progress.scanned >> 20, progress.total >> 20);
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
    let mut tables = SavedTables::default();
    for &table in Table::BROKER_TABLES {
        if let Some(line) = opened.backend.table(table, |bytes| tables.read(table, bytes).is_ok())? {
            warn!("{line}");
            tables.is_outdated = true;
        }
    }
    Ok(LoadedStore { store: opened, tables })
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
        let seed = u64::from_ne_bytes(random()?);
        config.raft.key_material.0 = random()?;
        let bound = listener.address();
        config.advertise = config.advertise.map(|configured| advertised_address(&configured, bound.port()));
        config.host = config.advertise.as_ref().and_then(|address| address.parse().ok()).unwrap_or(bound);
        // With sync flush or Raft, the response to a send waits for a log flush. In that case each connection's task
        // runs the flush itself instead of handing it to a background thread.
        let (flush_inline, allowed) =
            (config.acks_after_flush(), replication_port::PeerAllowList::from_config(&config));
        let handshake = config.raft.enabled.then(PeerAcceptor::new).transpose()?;
        let advertised = config.advertise.clone();
        let (directory, listener) =
            (Directory::of_broker(&config, tls.clone()), listener.with_proxies(&config.trusted_proxies));
        let machine = Broker::new(config, log, recovered, tables, seed, clock.now());
        let (registered_tx, registered) = watch::channel(false);
        let acl = Arc::clone(router.acl());
        let changes = Changes::default();
        let stream_changes = changes.clone();
        let on_event = move |event: &ServerEvent| {
            self::log_event(event);
            match event {
                ServerEvent::Registered { .. } => drop(registered_tx.send_replace(true)),
                ServerEvent::AccessChanged(access) => acl.set(access),
                _ => {}
            }
            stream_changes.on_event(event);
        };
        let engine =
            Engine::start(machine, Some(Arc::new(backend.clone())), flush_inline, clock, tls, Box::new(on_event));
        engine.with_machine(|machine, _| machine.measure_disk_usage());
        let grpc = GrpcBroker::new(&engine, router.acl(), &directory);
        let topics = BrokerTopics::new(&engine, Arc::clone(&directory), changes);
        let listener =
            listener.with_topics(Topics::Broker(Arc::clone(&topics))).with_grpc(Grpc::Broker(Arc::clone(&grpc)));
        tokio::spawn(listener.serve(Arc::clone(&engine), Arc::clone(&router)));
        if let Some(listener) = replication {
            tokio::spawn(replication_port::serve(listener, allowed, handshake, Arc::clone(&engine)));
        }
        Ok(Self {
            broker: LocalBroker { engine, router, bound, advertised },
            topics,
            grpc,
            directory,
            registered,
            file_store: backend,
        })
    }

    /// Waits until the broker requests a resync: the caller must stop the broker, truncate or reset its log, and
    /// restart it.
    pub(crate) async fn resync_requested(&self) -> Resync {
        self.broker.engine.resync_requested().await
    }

    /// Waits until the broker has registered with a NameServer.
    pub(crate) async fn wait_registered(&self) -> Result<(), CommandError> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raft_node_reports_sync_flush() {
        let mut config = BrokerConfig::default();
        assert!(summary(&config).contains(", async flush"));
        config.raft.enabled = true;
        assert!(summary(&config).contains(", sync flush"));
    }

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
