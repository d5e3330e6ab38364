//! One node of an in-browser cluster with several brokers: a broker or a NameServer, with its own Web Worker and virtual
//! IP address.
//!
//! The main thread (`preset.ts`) routes all connections, because only it knows which worker has which address.
//! Terminating the worker is like a crash, in which an in-memory broker also loses its disk.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use js_sys::Function;
use serde::{Deserialize, Serialize};
use skylark_broker::Broker;
use skylark_core::config::{BrokerConfig, Role, SETTINGS};
use skylark_core::ids::{ConnAddrs, LogPos};
use skylark_core::machine::{Machine, Never};
use skylark_core::output::{Resync, ServerEvent};
use skylark_core::session::Session;
use skylark_namesrv::{NameServer, NamesrvConfig};
use skylark_store::memory::MemoryStore;
use skylark_store::recovery::RecoveredStore;
use skylark_store::{SavedTables, StoreRequest, Table};
use wasm_bindgen::prelude::*;
use web_sys::{MessageChannel, MessagePort};

use crate::convert::{error_message, from_js};
use crate::driver::{self, DriverHandle, Host, ServerDriver};
use crate::events::{Listener, NodeEvent, emit};
use crate::single_node::refuse;
use crate::store::backend::{self, Backend};
use crate::store::open::{self, OpenedStore, SEGMENT, StoreOptions};
use crate::store::storage::Location;

/// The port for master-slave and Raft replication. Must match `preset-layout.ts`.
const REPLICATION_PORT: u16 = 10912;
/// The virtual source address of all clients.
const CLIENT_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 1, 1));
/// Maximum size of an in-memory log in bytes, beyond which the oldest messages are deleted. Small, because one tab runs
/// several nodes.
const MAX_LOG_BYTES: u64 = 128 << 20;
/// Number of log bytes that a persistent store caches in memory.
const RESIDENT_BYTES: u64 = 32 << 20;

/// The server in one worker.
#[wasm_bindgen]
pub struct ClusterNode {
    server: Server,
    options: ClusterOptions,
    host: PageHost,
    last_client_port: u16,
}

enum Server {
    NameServer(ServerDriver<NameServer>),
    Broker(ServerDriver<Broker<Backend>>),
}

/// See `MemberOptions` in `broker.d.ts`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClusterOptions {
    settings: Option<Vec<(String, String)>>,
    store: Option<String>,
    strict: bool,
    is_first_start: bool,
    seed: u64,
}

/// A [`Resync`] as a JavaScript value.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(crate) struct ResyncOption {
    at: f64,
    resets: bool,
}

impl ClusterOptions {
    /// Opens the broker's store. An in-memory broker starts with `tables` and an empty log.
    async fn open(&self, host: &PageHost, resync: Option<Resync>, tables: SavedTables) -> Result<Server, String> {
        let Some(settings) = &self.settings else {
            let namesrv =
                DriverHandle::new(NameServer::new(NamesrvConfig::default(), driver::now()), host.clone()).erased();
            namesrv.run_iteration();
            return Ok(Server::NameServer(namesrv));
        };
        let location = self.store.clone().map(Location::IndexedDb);
        let config = self.broker_config(settings, location.as_ref())?;
        let (store, recovered, tables) = if let Some(location) = location {
            let options = StoreOptions {
                location,
                strict: self.strict,
                canary: None,
                segment: SEGMENT,
                resident_bytes: RESIDENT_BYTES,
                is_replicated: true,
                resync,
            };
            let OpenedStore { store, recovered, tables } = open::open(options, &config, host.listener.clone()).await?;
            (Backend::Persistent(store), recovered, tables)
        } else {
            let at = if let Some(Resync::ResetTo(at)) = resync { at } else { LogPos(0) };
            let mut store = MemoryStore::new(MAX_LOG_BYTES);
            store.execute(StoreRequest::DeleteSegments { new_start: at, queues: Vec::new() });
            (Backend::Memory(store), RecoveredStore::empty_from(at, SEGMENT, false), tables)
        };
        let mut broker = Broker::new(config, store, recovered, tables, self.seed, driver::now());
        if self.is_first_start && resync.is_none() {
            broker.skip_lock_grace_period();
        }
        let broker = DriverHandle::new(broker, host.clone()).erased();
        backend::attach(&broker);
        Ok(Server::Broker(broker))
    }

    fn broker_config(
        &self,
        settings: &[(String, String)],
        location: Option<&Location>,
    ) -> Result<BrokerConfig, String> {
        let mut config = BrokerConfig { hot_bytes: MAX_LOG_BYTES, ..BrokerConfig::default() };
        if let Some(location) = location {
            backend::configure(&mut config, location, self.strict);
        }
        for (key, value) in settings {
            let setting = SETTINGS.iter().find(|setting| setting.key == key);
            let setting = setting.ok_or_else(|| format!("unknown broker setting [{key}]"))?;
            (setting.set)(&mut config, value)
                .map_err(|expected| format!("{key} has invalid value [{value}]; set it to {expected}"))?;
        }
        config.validate()?;
        config.host = SocketAddr::new(config.listen_ip, config.listen_port);
        config.ha_port = if config.raft.enabled || config.role == Role::Slave { 0 } else { REPLICATION_PORT };
        if config.raft.enabled {
            // The log of a Raft node already makes each commit durable.
            config.offset_interval = BrokerConfig::default().offset_interval;
        }
        Ok(config)
    }
}

#[wasm_bindgen]
impl ClusterNode {
    /// Starts the server. `dial` is called with an address and a MessagePort, and must route the port to that address.
    /// `on` receives the broker's events.
    pub async fn start(options: JsValue, dial: Function, on: Function) -> Result<Self, JsValue> {
        let options: ClusterOptions = from_js(options)?;
        let host = PageHost { dial, listener: Listener::new(on.clone()), on };
        let server = options.open(&host, None, SavedTables::default()).await?;
        Ok(Self { server, options, host, last_client_port: 0 })
    }

    /// Restarts the broker after its `resync` event. The broker then replicates the log from its peers.
    pub async fn resync(self, resync: JsValue) -> Result<Self, JsValue> {
        let ResyncOption { at, resets } = from_js(resync)?;
        let resync = if resets { Resync::ResetTo } else { Resync::TruncateAfter }(LogPos(at as u64));
        let tables = self.server.stop().await;
        Ok(Self { server: self.options.open(&self.host, Some(resync), tables).await?, ..self })
    }

    /// Accepts a connection to this node. `from` is the IP address of the connecting node, or `None` for a client.
    pub fn accept(&mut self, address: &str, port: MessagePort, from: Option<String>) {
        self.last_client_port = self.last_client_port.wrapping_add(1);
        let peer = SocketAddr::new(from.and_then(|host| host.parse().ok()).unwrap_or(CLIENT_IP), self.last_client_port);
        let Ok(local) = address.parse() else { return refuse(&port, "connection refused") };
        let addrs = ConnAddrs { peer, local };
        match &self.server {
            Server::NameServer(namesrv) => namesrv.accept(port, addrs, Session::new),
            Server::Broker(broker) if local.port() == REPLICATION_PORT => {
                broker.accept(port, addrs, |conn| Session::for_replication(conn, true))
            }
            Server::Broker(broker) => broker.accept(port, addrs, Session::new),
        };
    }

    /// Closes all connections to the terminated node at IP address `host`. Needed because not every browser reports
    /// that the other end of a MessagePort is gone.
    pub fn forget(&self, host: &str) {
        match (&self.server, host.parse()) {
            (Server::NameServer(namesrv), Ok(host)) => namesrv.disconnect_host(host),
            (Server::Broker(broker), Ok(host)) => broker.disconnect_host(host),
            (_, Err(_)) => {}
        }
    }

    /// Releases the queue locks of a client that is gone.
    #[wasm_bindgen(js_name = releaseLocks)]
    pub fn release_locks(&self, client: &str) {
        if let Server::Broker(broker) = &self.server {
            broker.with_machine(&mut |broker, now| broker.release_locks(now, client));
        }
    }

    /// Stops gracefully. A Raft leader first transfers leadership.
    pub async fn stop(self) {
        self.server.stop().await;
    }
}

impl Server {
    /// Stops the server. Returns the tables of an in-memory broker that do not refer to its log.
    async fn stop(self) -> SavedTables {
        let mut tables = SavedTables::default();
        match self {
            Self::NameServer(namesrv) => namesrv.close_all(),
            Self::Broker(broker) => {
                broker.with_machine(&mut |broker, now| broker.handle_stop(now));
                broker.wait_until(Broker::is_stopped).await;
                broker.with_machine(&mut |broker, _| match broker.store_mut() {
                    Backend::Persistent(store) => store.close(),
                    Backend::Memory(store) => {
                        // Only the log and timer checkpoints embed a checksum.
                        for table in Table::BROKER_TABLES.iter().filter(|table| !table.embeds_checksum()) {
                            // This cannot fail, because this broker wrote the table.
                            _ = store.table(*table).map(|bytes| tables.read(*table, bytes));
                        }
                    }
                });
                broker.close_all();
            }
        }
        tables
    }
}

/// Callbacks into the web app, which routes connections and receives events.
#[derive(Clone)]
struct PageHost {
    dial: Function,
    on: Function,
    listener: Listener,
}

impl Host<Never> for PageHost {
    fn dial(&self, address: &str) -> Result<JsValue, String> {
        let channel = MessageChannel::new().map_err(|error| error_message(&error))?;
        let sent = self.dial.call2(&JsValue::NULL, &address.into(), &channel.port2());
        sent.map_err(|error| error_message(&error))?;
        Ok(channel.port1().into())
    }

    fn deliver(&self, _: Vec<Never>) {}

    fn reopen(&self, resync: Resync) {
        let (Resync::ResetTo(at) | Resync::TruncateAfter(at)) = resync;
        let resync = ResyncOption { at: at.0 as f64, resets: matches!(resync, Resync::ResetTo(_)) };
        emit(&self.on, &NodeEvent::Resync { resync });
    }

    fn on_server_event(&self, event: &ServerEvent) {
        let node_event = match event {
            ServerEvent::BecameLeader { term } => NodeEvent::Role { leads: true, term: *term as f64 },
            ServerEvent::BecameFollower { term } => NodeEvent::Role { leads: false, term: *term as f64 },
            ServerEvent::SlaveJoined { slave, .. } => {
                NodeEvent::Copied { by: slave.split(':').next().unwrap_or_default() }
            }
            ServerEvent::RaftError { reason }
            | ServerEvent::ReplicationFailed { reason, .. }
            | ServerEvent::SlaveRefused { reason, .. } => NodeEvent::Trouble { message: reason },
            event => return self.listener.on_server_event(event),
        };
        emit(&self.on, &node_event);
    }
}
