//! The parts of the broker that the catalog's bookkeeping works with.
//!
//! Exchanges, reports and store marks are methods of [`CatalogContext`]. They cannot reach the clients or the deferred
//! messages, or change the log. The handlers that apply a row to topics, groups and connections are methods of [`Broker`].

use alloc::collections::VecDeque;

use skylark_core::backend::table_writer::TableWriter;
use skylark_core::config::BrokerConfig;
use skylark_core::output::Output;
use skylark_core::time::Now;
use skylark_store::Store;

use super::local::LocalView;
use crate::Broker;
use crate::state::catalog::CatalogState;
use crate::state::log::Log;
use crate::state::namesrv_links::NamesrvLinks;
use crate::state::parked::PendingAck;
use crate::state::replication::Replication;
use crate::state::saved_settings::RuntimeSettings;
use crate::state::statistics::Statistics;
use crate::state::tables::Tables;

/// Borrows the catalog's state together with the state that it needs.
pub(super) struct CatalogContext<'a, S: Store> {
    pub catalog: &'a mut CatalogState,
    pub tables: &'a mut Tables,
    pub writer: &'a mut TableWriter,
    pub links: &'a mut NamesrvLinks,
    pub replication: &'a mut Replication,
    pub out: &'a mut VecDeque<Output<S::LogSlice>>,
    pub config: &'a BrokerConfig,
    pub settings: &'a RuntimeSettings,
    pub log: &'a Log<S, PendingAck<S::LogSlice>>,
    pub statistics: &'a Statistics,
    pub now: Now,
    pub is_slave: bool,
    pub is_raft_node: bool,
    pub is_raft_follower: bool,
    /// Whether the store was imported, and the cluster has not accepted it yet.
    pub is_unaccepted: bool,
}

impl<S: Store> Broker<S> {
    pub(super) fn catalog_context(&mut self) -> CatalogContext<'_, S> {
        CatalogContext {
            is_slave: self.is_slave(),
            is_raft_node: self.is_raft_node(),
            is_raft_follower: self.is_raft_follower(),
            is_unaccepted: self.losses.table.is_unaccepted.is_some(),
            catalog: &mut self.catalog,
            tables: &mut self.tables,
            writer: &mut self.writer,
            links: &mut self.links,
            replication: &mut self.replication,
            out: &mut self.out,
            config: &self.config,
            settings: &self.settings,
            log: &self.log,
            statistics: &self.statistics,
            now: self.now,
        }
    }

    pub(super) fn local(&self) -> LocalView<'_, S> {
        LocalView {
            catalog: &self.catalog,
            tables: &self.tables,
            config: &self.config,
            settings: &self.settings,
            log: &self.log,
            replication: &self.replication,
            is_slave: self.is_slave(),
        }
    }
}

impl<S: Store> CatalogContext<'_, S> {
    pub fn local(&self) -> LocalView<'_, S> {
        LocalView {
            catalog: self.catalog,
            tables: self.tables,
            config: self.config,
            settings: self.settings,
            log: self.log,
            replication: self.replication,
            is_slave: self.is_slave,
        }
    }
}
