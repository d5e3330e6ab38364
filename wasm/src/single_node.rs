//! A cluster of one NameServer and one broker in one JavaScript thread: a tab cluster's worker, a server or a Durable
//! Object.
//!
//! Each connection is a MessagePort, or an object with the same methods, that the caller passes in with its target
//! address. The broker connects to its NameServer in the same way, using the normal protocol. The addresses are virtual
//! unless the caller listens for the broker. Messages are stored in IndexedDB or SQLite (see `store`), or in memory until
//! the worker ends. The caller makes sure that only one cluster opens a store at a time.

use std::cell::Cell;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;

use js_sys::{Array, Function, RangeError};
use serde::Deserialize;
use skylark_broker::Broker;
use skylark_core::auth::Principal;
use skylark_core::config::{BrokerConfig, Hold, SETTINGS, WhenLogFull};
use skylark_core::ids::ConnAddrs;
use skylark_core::machine::{Machine, Never};
use skylark_core::output::ServerEvent;
use skylark_core::session::Session;
use skylark_core::settings;
use skylark_namesrv::{NameServer, NamesrvConfig};
use skylark_store::SavedTables;
use skylark_store::memory::MemoryStore;
use skylark_store::recovery::RecoveredStore;
use wasm_bindgen::prelude::*;
use web_sys::{MessageChannel, MessagePort};

use crate::access::{Access, TokenRules, TokenVerifier};
use crate::convert::{error_message, from_js};
use crate::driver::{self, DriverHandle, ServerDriver};
use crate::events::{Listener, Shortage};
use crate::guard::{Guard, SocketPort};
#[cfg(feature = "embedded")]
use crate::http::HttpApi;
use crate::store::backend::{self, Backend};
use crate::store::open::{self, OpenedStore, SEGMENT, StoreOptions};
use crate::store::sqlite::SqliteStorage;
use crate::store::storage::Location;
use crate::store::{PersistentStore, archive, idb};

/// The NameServer's virtual address. Must match `way.ts`.
const NAMESRV: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)), 9876);
/// The virtual address of an in-memory broker. A persistent broker uses the same port with another IP address.
const BROKER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)), 10911);
/// The virtual source address of all clients.
const CLIENT_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 2));
/// Maximum size of an in-memory log in bytes, beyond which the oldest messages are deleted. A wasm module has at most 4
/// GiB of memory, and less on a phone.
const MAX_LOG_BYTES: u64 = 512 << 20;
/// Default number of log bytes that a persistent store caches in memory.
const RESIDENT_BYTES: u32 = 64 << 20;

#[wasm_bindgen]
extern "C" {
    /// The services that a server or a Durable Object provides in place of a browser's.
    #[derive(Clone)]
    pub type Platform;
    #[wasm_bindgen(method, getter)]
    fn storage(this: &Platform) -> SqliteStorage;
    /// Returns two connected ports.
    #[wasm_bindgen(method, js_name = openChannel)]
    fn open_channel(this: &Platform) -> Array;
}

pub(crate) type BrokerDriver = ServerDriver<Broker<Backend>>;

/// A NameServer and a broker in one thread.
#[wasm_bindgen]
pub struct SingleNode {
    namesrv: ServerDriver<NameServer>,
    broker: BrokerDriver,
    broker_addr: SocketAddr,
    store: Option<PersistentStore>,
    access: Rc<Access>,
    /// A `Cell`, so that JavaScript can call `accept` during an `export`.
    last_client_port: Cell<u16>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SingleOptions {
    cluster: String,
    auto_create_topic: bool,
    seed: u64,
    /// Name of the IndexedDB database. Without it and without a `Platform`, messages are stored in memory.
    store: Option<String>,
    /// Whether every transaction waits until its data is on disk. If so, the broker also uses synchronous flush.
    strict: bool,
    /// The id that the store had when it was last opened, in hex. A recreated store gets a new id, so a mismatch means
    /// that the stored data was cleared.
    canary: Option<String>,
    hold: Option<HoldOptions>,
    max_log_bytes: Option<f64>,
    is_log_limit_implied: Option<bool>,
    when_log_full: Option<String>,
    resident_bytes: Option<u32>,
    /// Broker settings. Only those that can change at runtime are allowed.
    settings: Option<Vec<Setting>>,
    /// The settings that `readSettings` has selected from a file.
    file_settings: Option<Vec<Setting>>,
    tokens: Option<TokenRules>,
    /// The port of 127.0.0.1 on which the caller listens for the broker. Routes and message IDs then have that address.
    loopback_port: Option<u16>,
}

#[derive(Deserialize)]
struct HoldOptions {
    group: String,
    topics: Vec<String>,
}

#[derive(Deserialize)]
struct Setting {
    key: String,
    value: String,
}

impl SingleOptions {
    fn broker_config(&self, location: Option<&Location>) -> Result<BrokerConfig, String> {
        let when_log_full = self.when_log_full.as_deref().map(WhenLogFull::parse).transpose();
        let mut config = BrokerConfig {
            cluster: self.cluster.clone(),
            host: BROKER,
            namesrvs: vec![NAMESRV.to_string()],
            auto_create_topic: self.auto_create_topic,
            hot_bytes: MAX_LOG_BYTES,
            hold: self.hold.as_ref().map(|hold| Hold { group: hold.group.clone(), topics: hold.topics.clone() }),
            max_log_bytes: self.max_log_bytes.unwrap_or_default() as u64,
            is_log_limit_implied: self.is_log_limit_implied.unwrap_or_default(),
            when_log_full: when_log_full
                .map_err(|valid| format!("invalid whenFull: expected {valid}"))?
                .unwrap_or_default(),
            ..BrokerConfig::default()
        };
        if let Some(location) = location {
            backend::configure(&mut config, location, self.strict);
        }
        if let Some(tokens) = &self.tokens {
            config.auth = tokens.auth_config()?;
        }
        let from_file = self.file_settings.iter().flatten().map(|setting| (setting, true));
        for (Setting { key, value }, is_from_file) in
            from_file.chain(self.settings.iter().flatten().map(|it| (it, false)))
        {
            let Some(setting) = settings::find(SETTINGS, key).filter(|setting| setting.live || is_from_file) else {
                return Err(format!("invalid settings: {key} is not a broker setting that can change at runtime"));
            };
            (setting.set)(&mut config, value).map_err(|valid| format!("invalid settings.{key}: expected {valid}"))?;
        }
        config.check_log_cap(config.new_segment_size(SEGMENT), true)?;
        Ok(config)
    }
}

#[wasm_bindgen]
impl SingleNode {
    /// Opens the store and starts both servers. Resolves once the broker has registered with the NameServer. `on`
    /// receives the store's events. Rejects with a `RangeError` for an invalid option.
    pub async fn open(
        options: JsValue,
        on: Function,
        platform: Option<Platform>,
        verifier: Option<TokenVerifier>,
    ) -> Result<Self, JsValue> {
        let mut options: SingleOptions = from_js(options)?;
        let sqlite = platform.as_ref().map(|platform| Location::Sqlite(platform.storage()));
        let location = sqlite.or(options.store.take().map(Location::IndexedDb));
        let invalid = |message: String| RangeError::new(&message);
        let mut config = options.broker_config(location.as_ref()).map_err(invalid)?;
        let segment = segment_size(&config, platform.as_ref());
        let listener = Listener::new(on);
        let (backend, store, recovered, tables) = match location {
            None => {
                let backend = Backend::Memory(MemoryStore::new(MAX_LOG_BYTES));
                (backend, None, RecoveredStore::empty(segment, false), SavedTables::default())
            }
            Some(location) => {
                let store_options = StoreOptions {
                    location,
                    strict: options.strict,
                    canary: options.canary.and_then(|digits| u64::from_str_radix(&digits, 16).ok()),
                    segment,
                    resident_bytes: options.resident_bytes.unwrap_or(RESIDENT_BYTES).into(),
                    is_replicated: false,
                    resync: None,
                };
                let OpenedStore { store, recovered, tables } =
                    open::open(store_options, &config, listener.clone()).await?;
                config.check_log_cap(recovered.segment, false).inspect_err(|_| store.close()).map_err(invalid)?;
                // Derive the broker's name and address from the incarnation, a random id that the store gets when it is
                // created. Clients then see a recreated store as a different broker and do not reuse their old offsets
                // (STO-8).
                let [.., a, b, c] = store.incarnation().to_be_bytes();
                if options.file_settings.iter().flatten().all(|setting| setting.key != "brokerName") {
                    config.name = format!("broker-{b:02x}{c:02x}");
                }
                config.host.set_ip(Ipv4Addr::new(10, a, b, c).into());
                (Backend::Persistent(store.clone()), Some(store), recovered, tables)
            }
        };
        if let Some(port) = options.loopback_port {
            config.host = (Ipv4Addr::LOCALHOST, port).into();
        }
        let abort = |message: String| {
            store.iter().for_each(PersistentStore::close);
            invalid(message)
        };
        if options.tokens.is_none() {
            config.auth.check(tables.users.len()).map_err(abort)?;
        }
        let now = driver::now();
        let namesrv_config = NamesrvConfig { has_sole_broker: true, ..NamesrvConfig::default() };
        let namesrv = DriverHandle::new(NameServer::new(namesrv_config, now), NamesrvHost).erased();
        let broker_addr = config.host;
        let mut broker = Broker::new(config, backend, recovered, tables, options.seed, now);
        if platform.is_some() {
            // A Durable Object often runs for less than a minute.
            broker.skip_retention_delay(now);
        }
        if let Some(TokenRules { password, policies: Some(policies), .. }) = &options.tokens {
            let result = broker.define_token_role(password, policies.as_bytes());
            result.map_err(|refusal| abort(format!("cannot create the token role: {}", refusal.remark)))?;
        }
        let access = Rc::new(Access::new(broker.access(), verifier, options.tokens.is_some()));
        let host = BrokerHost { broker_addr, namesrv: namesrv.clone(), platform, listener, access: Rc::clone(&access) };
        let broker = DriverHandle::new(broker, host).erased();
        backend::attach(&broker);
        namesrv.run_iteration();
        broker.run_iteration();
        broker.wait_until(Broker::is_registered).await;
        Ok(Self { namesrv, broker, broker_addr, store, access, last_client_port: Cell::new(0) })
    }

    /// Returns the store's random id in hex, or `None` for an in-memory store. Pass the id as the `canary` option on
    /// the next open, to detect whether the store was cleared in between.
    pub fn incarnation(&self) -> Option<String> {
        self.store.as_ref().map(|store| format!("{:x}", store.incarnation()))
    }

    /// Accepts a trusted connection to `address`. For an unknown address, posts an error message on `port` and closes
    /// it.
    pub fn accept(&self, address: &str, port: MessagePort) {
        match self.connection_to(address) {
            Some(addrs) if addrs.local == NAMESRV => _ = self.namesrv.accept(port, addrs, Session::new),
            Some(addrs) => {
                let conn = self.broker.accept(port, addrs, Session::new);
                if self.is_authentication_enabled() {
                    self.broker.with_machine(&mut |broker, _| broker.handle_authenticated(conn, &Principal::Operator));
                }
            }
            None => refuse(&port, "cannot connect to an address outside the in-browser cluster"),
        }
    }

    /// Returns whether remote clients must present a token or sign their requests.
    #[wasm_bindgen(js_name = isAuthenticationEnabled)]
    pub fn is_authentication_enabled(&self) -> bool {
        self.access.current().is_authentication_enabled()
    }

    /// Returns whether the broker has any user besides the token role.
    #[wasm_bindgen(js_name = hasAccessKeys)]
    pub fn has_access_keys(&self) -> bool {
        let access = self.access.current();
        access.users().names().any(|name| name != access.token_config().role)
    }

    /// Accepts a connection to `address` that must present credentials, or refuses it on `port` if the address is
    /// unknown. `input_bytes` limits the total size of the input buffers of all such connections.
    #[wasm_bindgen(js_name = acceptSocket)]
    pub fn accept_socket(&self, address: &str, port: SocketPort, input_bytes: usize) {
        let Some(addrs) = self.connection_to(address) else {
            return refuse(&port, "no server has this address; look up the route again");
        };
        let guard = Guard::new(Rc::clone(&self.access), input_bytes, port.clone());
        if addrs.local == NAMESRV {
            self.namesrv.accept_guarded(port.into(), addrs, guard);
        } else {
            self.broker.accept_guarded(port.into(), addrs, guard);
        }
    }

    /// Returns the HTTP API, whose requests may use `bytes` of memory. If it `is_open` and authentication is disabled, they
    /// need no credentials.
    #[cfg(feature = "embedded")]
    pub fn http(&self, bytes: usize, subject_requests: usize, is_open: bool) -> Option<HttpApi> {
        let addrs = self.connection_to(&self.broker_addr.to_string())?;
        Some(HttpApi::new(self.broker.clone(), Rc::clone(&self.access), addrs, (bytes, subject_requests), is_open))
    }

    /// Returns the addresses of a new connection to `address`, or `None` if neither server has that address.
    fn connection_to(&self, address: &str) -> Option<ConnAddrs> {
        let local: SocketAddr = address.parse().ok().filter(|local| [NAMESRV, self.broker_addr].contains(local))?;
        self.last_client_port.set(self.last_client_port.get().wrapping_add(1));
        let ip = if self.broker_addr.ip().is_loopback() { self.broker_addr.ip() } else { CLIENT_IP };
        Some(ConnAddrs { peer: SocketAddr::new(ip, self.last_client_port.get()), local })
    }

    /// Returns the number of milliseconds until the broker has work to do for a delayed message, a transaction or a
    /// popped message, or `None` if none is pending.
    #[wasm_bindgen(js_name = nextDeliveryMs)]
    pub fn next_delivery_ms(&self) -> Option<f64> {
        let mut delay = None;
        self.broker.with_machine(&mut |broker, now| {
            delay = broker.deferred_deadline().map(|at| at.0.saturating_sub(now.mono.0).div_ceil(1000) as f64);
        });
        delay
    }

    /// Returns whether any popped message is unacknowledged.
    #[wasm_bindgen(js_name = hasPoppedMessages)]
    pub fn has_popped_messages(&self) -> bool {
        let mut has_any = false;
        self.broker.with_machine(&mut |broker, _| has_any = broker.has_popped_messages());
        has_any
    }

    /// Returns whether the hold's group has yet to commit any message of its topics.
    #[wasm_bindgen(js_name = hasHeldMessages)]
    pub fn has_held_messages(&self) -> bool {
        let mut has_any = false;
        self.broker.with_machine(&mut |broker, _| has_any = broker.has_held_messages());
        has_any
    }

    /// Releases the queue locks of a client whose page is gone.
    #[wasm_bindgen(js_name = releaseLocks)]
    pub fn release_locks(&self, client: &str) {
        self.broker.with_machine(&mut |broker, now| broker.release_locks(now, client));
    }

    /// Exports the store as an archive, passing it to `push` in chunks.
    pub async fn export(&self, push: Function) -> Result<(), JsValue> {
        let store = self.store.clone().ok_or("cannot export an in-memory cluster; start it with the persist option")?;
        archive::export(&store, &push).await.map_err(Into::into)
    }

    /// Closes all connections and the store immediately, without flushing.
    pub fn shut(&self) {
        self.broker.close_all();
        self.namesrv.close_all();
        if let Some(store) = &self.store {
            store.close();
        }
    }

    /// Flushes all data, waiting at most 5 s, and then calls [`SingleNode::shut`].
    pub async fn stop(self) {
        self.broker.with_machine(&mut |broker, now| broker.handle_stop(now));
        if self.store.is_some() {
            self.broker.wait_until(Broker::is_stopped).await;
        }
        self.shut();
    }
}

/// Returns the segment size for a new store. A small disk gets small segments, because retention never deletes the newest
/// one.
fn segment_size(config: &BrokerConfig, platform: Option<&Platform>) -> u64 {
    let free = platform.and_then(|platform| platform.storage().disk_space()).map_or(0, |space| space.free.max(1));
    let for_disk = BrokerConfig { max_log_bytes: free, ..config.clone() }.new_segment_size(SEGMENT);
    config.new_segment_size(for_disk)
}

/// Closes a port that was not accepted.
pub(crate) fn refuse(port: &MessagePort, reason: &str) {
    // Posting to a closed port does not throw.
    let _ = port.post_message(&reason.into());
    port.close();
}

/// Deletes a store, which must not be open.
#[wasm_bindgen]
pub async fn erase(store: String) -> Result<(), JsValue> {
    idb::erase(&store).await.map_err(|error| format!("cannot delete store \"{store}\": {error:?}").into())
}

/// The [`driver::Host`] of the NameServer, which never opens connections.
struct NamesrvHost;

/// The [`driver::Host`] of the broker. Connects the broker to its NameServer through a pair of ports.
struct BrokerHost {
    broker_addr: SocketAddr,
    namesrv: ServerDriver<NameServer>,
    platform: Option<Platform>,
    listener: Listener,
    access: Rc<Access>,
}

impl driver::Host<Never> for NamesrvHost {
    fn dial(&self, _: &str) -> Result<JsValue, String> {
        Err("cannot connect: a NameServer only accepts incoming connections".into())
    }

    fn deliver(&self, _: Vec<Never>) {}
}

impl driver::Host<Never> for BrokerHost {
    fn dial(&self, _: &str) -> Result<JsValue, String> {
        let (near, far) = if let Some(platform) = &self.platform {
            let ports = platform.open_channel();
            (ports.get(0), ports.get(1).unchecked_into())
        } else {
            let channel = MessageChannel::new().map_err(|error| error_message(&error))?;
            (channel.port1().into(), channel.port2())
        };
        self.namesrv.accept(far, ConnAddrs { peer: self.broker_addr, local: NAMESRV }, Session::new);
        Ok(near)
    }

    fn on_server_event(&self, event: &ServerEvent) {
        #[cfg(feature = "embedded")]
        self.access.changes.on_event(event);
        match event {
            ServerEvent::AccessChanged(access) => self.access.set(access),
            ServerEvent::DiskFull { .. } if self.platform.is_some() => self.listener.set_shortage(Shortage::Disk, true),
            ServerEvent::DiskRecovered { .. } => self.listener.set_shortage(Shortage::Disk, false),
            event => self.listener.on_server_event(event),
        }
    }

    fn deliver(&self, _: Vec<Never>) {}
}
