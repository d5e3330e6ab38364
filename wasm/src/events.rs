//! Events that a broker emits to its worker script. serde derives the strings that JavaScript sees from the variant and
//! field names.

use std::{cell::Cell, rc::Rc};

use js_sys::Function;
use serde::Serialize;
use skylark_core::output::ServerEvent;
use wasm_bindgen::JsValue;

use crate::convert::to_js;

/// An event of the persistent store. See `HubEvent` in `broker.d.ts`.
#[derive(Serialize)]
#[serde(tag = "kind", rename_all = "camelCase")]
pub(crate) enum StoreEvent<'a> {
    /// Recovery progress, in log bytes.
    Opening { read: f64, total: f64 },
    /// The broker refuses sends for lack of space (`true`), or space is available again (`false`).
    Full { full: bool },
    /// Retention deleted `count` messages of `topic` that the bridge had not sent.
    Dropped { topic: &'a str, count: f64 },
    /// A consumer group can no longer get `count` messages of `topic`.
    Lost { group: &'a str, topic: &'a str, count: f64, message: &'a str },
    /// Other consumers may need the queue locks of the client `holder`.
    LocksWanted { holder: &'a str },
    /// The previous store was deleted, so a new, empty one was created.
    Cleared,
    /// Corruption was found in the store.
    Damaged { message: &'a str },
    /// The store has failed permanently. `why` is `fenced` if another tab took over the store, `cleared` if the store
    /// was deleted, `full` if it must be opened again without messages that do not fit, and otherwise `failed`.
    Failed { why: &'static str, message: &'a str },
}

/// A reason for which a broker refuses sends.
#[derive(Clone, Copy)]
pub(crate) enum Shortage {
    /// The store cannot write, or the browser's quota is nearly used up.
    Storage = 1,
    /// Retention cannot free enough disk space.
    #[cfg(feature = "broker")]
    Disk = 2,
    /// Held messages fill the log.
    Log = 4,
}

/// The receiver of [`StoreEvent`]s. Clones share the set of current shortages.
#[derive(Clone)]
pub(crate) struct Listener {
    callback: Function,
    shortages: Rc<Cell<u8>>,
}

impl Listener {
    pub(crate) fn new(callback: Function) -> Self {
        Self { callback, shortages: Rc::default() }
    }

    pub(crate) fn emit(&self, event: &StoreEvent<'_>) {
        emit(&self.callback, event);
    }

    /// Passes on the broker's events about its store and its locks.
    pub(crate) fn on_server_event(&self, event: &ServerEvent) {
        match event {
            ServerEvent::LogFull { .. } => self.set_shortage(Shortage::Log, true),
            ServerEvent::LogRecovered => self.set_shortage(Shortage::Log, false),
            ServerEvent::MessagesLost(loss) => {
                let count = loss.messages as f64;
                let message = &loss.to_string();
                self.emit(&StoreEvent::Lost { group: &loss.group, topic: &loss.topic, count, message });
            }
            ServerEvent::HeldMessagesDropped { topic, messages } => {
                self.emit(&StoreEvent::Dropped { topic, count: *messages as f64 });
            }
            ServerEvent::KeptFileCorrupt { topic, .. } => {
                let message = &format!("some kept messages of topic {topic} are corrupt, and readers skip them");
                self.emit(&StoreEvent::Damaged { message });
            }
            ServerEvent::LocksWanted { holder } => self.emit(&StoreEvent::LocksWanted { holder }),
            _ => {}
        }
    }

    /// Emits [`StoreEvent::Full`] when the first shortage begins and when the last one ends.
    pub(crate) fn set_shortage(&self, shortage: Shortage, is_active: bool) {
        let before = self.shortages.get();
        let bit = shortage as u8;
        let after = if is_active { before | bit } else { before & !bit };
        self.shortages.set(after);
        if (before == 0) != (after == 0) {
            self.emit(&StoreEvent::Full { full: after != 0 });
        }
    }
}

/// An event of a broker in a multi-node cluster. See `MemberEvent` in `member.d.ts`.
#[cfg(feature = "member")]
#[derive(Serialize)]
#[serde(tag = "kind", rename_all = "camelCase")]
pub(crate) enum NodeEvent<'a> {
    /// The broker gained or lost Raft leadership.
    Role { leads: bool, term: f64 },
    /// The slave at IP address `by` started replicating from this master.
    Copied { by: &'a str },
    /// The broker must restart with this `resync` option, because its log has diverged.
    Resync { resync: crate::cluster_node::ResyncOption },
    /// A replication or Raft error.
    Trouble { message: &'a str },
}

pub(crate) fn emit(callback: &Function, event: &impl Serialize) {
    // The callback is not expected to throw, and an exception could not be handled here.
    let _ = callback.call1(&JsValue::NULL, &to_js(event));
}
