//! Connects a broker to its store, which is persistent or in memory.

use skylark_broker::Broker;
use skylark_core::config::{BrokerConfig, FlushMode};
use skylark_core::ids::LogPos;
use skylark_core::machine::Machine;
use skylark_core::time::Now;
use skylark_store::memory::{ChunkSlice, MemoryStore};
use skylark_store::{Capacity, ReadResult, Store, StoreRequest, Table};

use super::PersistentStore;
use super::storage::Location;
use crate::driver::{ServerDriver, WasmMachine};

/// Minimum interval between saves of consumer offsets on SQLite, in ms. A Durable Object can end without warning.
const OFFSET_INTERVAL_MS: u64 = 1000;
/// The same in a browser, where a reload must not repeat acknowledged messages.
const BROWSER_OFFSET_INTERVAL_MS: u64 = 10;

#[allow(clippy::large_enum_variant, reason = "a broker has one store, which never moves")]
pub(crate) enum Backend {
    Memory(MemoryStore),
    Persistent(PersistentStore),
}

/// Sets a broker's defaults for a persistent store.
pub(crate) fn configure(config: &mut BrokerConfig, location: &Location, strict: bool) {
    config.flush = if strict { FlushMode::Sync } else { FlushMode::Async };
    config.in_browser = matches!(location, Location::IndexedDb(_));
    config.is_embedded = !config.in_browser;
    config.offset_interval = if config.in_browser { BROWSER_OFFSET_INTERVAL_MS } else { OFFSET_INTERVAL_MS };
}

/// Starts a new broker, and passes it the completions of its store.
pub(crate) fn attach(driver: &ServerDriver<Broker<Backend>>) {
    driver.with_machine(&mut |broker, _| {
        let Backend::Persistent(store) = broker.store_mut() else { return };
        let with_broker = driver.weak_handle();
        store.set_completion_handler(move |done| {
            let mut done = done.into_iter();
            with_broker(&mut |broker, now| done.by_ref().for_each(|done| broker.handle_store_completion(now, done)));
        });
    });
}

impl Backend {
    fn store(&self) -> &dyn Store<LogSlice = ChunkSlice> {
        match self {
            Self::Memory(store) => store,
            Self::Persistent(store) => store,
        }
    }
}

impl Store for Backend {
    type LogSlice = ChunkSlice;

    fn read(&self, at: LogPos, len: usize) -> ReadResult<ChunkSlice> {
        self.store().read(at, len)
    }

    fn capacity(&self, end: LogPos) -> Capacity {
        self.store().capacity(end)
    }

    fn verified_len(&self, at: LogPos, max: usize) -> usize {
        self.store().verified_len(at, max)
    }

    fn is_over_quota(&self) -> bool {
        self.store().is_over_quota()
    }

    fn full_message(&self) -> &'static str {
        match self {
            Self::Memory(_) => "the in-memory store is full; restart the cluster",
            Self::Persistent(store) => store.full_message(),
        }
    }
}

impl WasmMachine for Broker<Backend> {
    fn execute(&mut self, now: Now, request: StoreRequest) {
        let completion = match self.store_mut() {
            Backend::Memory(store) => Some(store.execute(request)),
            Backend::Persistent(store) => {
                let store = store.clone();
                if let StoreRequest::WriteTable { table: Table::Checkpoint, bytes } = &request {
                    store.save_window(bytes, self.dedup_window());
                }
                store.execute(request)
            }
        };
        if let Some(completion) = completion {
            self.handle_store_completion(now, completion);
        }
    }
}
