//! Tests that drive a broker on an in-memory store and check its outputs. This file has the shared helpers, and each
//! submodule covers one feature.

mod acl;
mod admin;
mod bridge_reports;
mod combined;
mod config_pages;
mod consumer_groups;
mod dedup;
mod deferred;
mod deleted_topics;
#[cfg(feature = "grpc")]
mod delivery;
mod erasure;
mod failures;
mod history;
mod holds;
mod initial_offsets;
mod kept;
mod lanes;
mod light;
mod lite_groups;
mod locks;
mod losses;
mod memberships;
mod metrics;
mod owed;
mod pop;
mod queries;
mod reserve_time;
mod retention;
mod runtime_info;
mod send_and_pull;
mod send_back;
mod tokens;
mod topic_rules;
mod visitors;

use super::*;
use crate::state::log::Watermark;
use crate::state::tables::topics;
use crate::testing::TestBroker as World;
use skylark_core::auth::Principal;
use skylark_core::config::{BrokerConfig, FlushMode, Hold, Role, WhenLogFull};
use skylark_core::ids::{Call, ConnAddrs, ConnId, LoadId};
use skylark_core::machine::{Admission, Machine};
use skylark_core::ordered::OrdMap;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::record::properties;
use skylark_core::testing::{self, message, pull, with_frame};
use skylark_core::time::{Instant, Now, Unix};
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::{Positions, PullResponse, Refusal, Reply, SendResponse};
use skylark_core::wire::request::Boundary::{Lower, Upper};
use skylark_core::wire::request::{PullMessage, QueueRef, Request, SendMessage, pull_flag};
use skylark_core::wire::types::{ConsumerData, Heartbeat, Subscription};
use skylark_store::SavedTables;
use skylark_store::checkpoint::{Checkpoint, CheckpointFile};
use skylark_store::memory::{ChunkSlice, MemoryStore};
use skylark_store::recovery::RecoveredStore;
use skylark_store::{CacheMiss, Store, StoreCompletion, StoreError, StoreRequest, StoreRequestKind, Table};

impl World {
    fn with_store(config: BrokerConfig, store: MemoryStore) -> Self {
        Self::with_recovered(config, store, RecoveredStore::empty(1 << 20, false))
    }

    fn plain() -> Self {
        Self::new(BrokerConfig::default())
    }

    fn async_flush() -> Self {
        Self::new(BrokerConfig { flush: FlushMode::Async, ..BrokerConfig::default() })
    }

    /// Returns a default broker whose flushes wait for `release`.
    fn sync_flush() -> Self {
        let mut world = Self::plain();
        world.hold = |request| matches!(request, StoreRequest::Flush);
        world
    }

    /// Returns the tables that the broker has saved, as a restart would read them.
    fn saved_tables(&self) -> SavedTables {
        let mut tables = SavedTables::default();
        for table in Table::BROKER_TABLES {
            if let Some(bytes) = self.broker.log.store().table(*table) {
                tables.read(*table, bytes).expect("a saved table decodes");
            }
        }
        tables
    }

    fn send(&mut self, topic: &str, tag: &str, body: &[u8]) -> Option<Reply<ChunkSlice>> {
        let text = properties::encode([("TAGS", tag), ("UNIQ_KEY", "K")]);
        self.request(Request::Send(message(topic, &text, body)))
    }

    fn send_ok(&mut self, topic: &str, tag: &str, body: &[u8]) -> SendResponse {
        match self.send(topic, tag, body) {
            Some(Reply::Sent(sent)) => sent,
            other => panic!("expected a send response, got {other:?}"),
        }
    }

    fn expect_refusal(&mut self, request: Request<'_>) -> Refusal {
        match self.request(request) {
            Some(Reply::Refused(refusal)) => refusal,
            other => panic!("expected a refusal, got {other:?}"),
        }
    }

    fn expect_pull(&mut self, request: Request<'_>) -> PullResponse<ChunkSlice> {
        match self.request(request) {
            Some(Reply::Pulled(pulled)) => pulled,
            other => panic!("expected a pull response, got {other:?}"),
        }
    }
}

fn bodies(pulled: &PullResponse<ChunkSlice>) -> Vec<Vec<u8>> {
    let records = pulled
        .slices
        .iter()
        .map(|slice| skylark_core::record::Record::parse(slice.as_ref()).expect("the record is valid").0);
    records.map(|record| record.body.to_vec()).collect()
}

fn sent_offset<L>(reply: Reply<L>) -> Option<u64> {
    match reply {
        Reply::Sent(sent) => Some(sent.queue_offset),
        _ => None,
    }
}
