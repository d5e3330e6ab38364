//! Lists topics and consumer groups in pages, as the admin tools of RocketMQ 5.5 request them.
//!
//! Each page carries the table's version, and a client starts over when the version changes.

use crate::Broker;
use skylark_core::prelude::*;
use skylark_core::wire::body::TopicConfigTable;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::{GenericResponse, Reply};
use skylark_store::Store;

/// Maximum number of entries that a client can request in one page. Java: `splitMetadataSize`.
const MAX_PAGE: i32 = 2000;

impl<S: Store> Broker<S> {
    /// Responds with the topics or consumer groups from index `from`, and with their total number.
    pub(crate) fn config_page(&self, is_groups: bool, from: i32, max: Option<i32>) -> Reply<S::LogSlice> {
        let topics = &self.tables.topics;
        let groups = &self.tables.groups;
        let total = if is_groups { groups.len() } else { topics.len() };
        let from = from.max(0) as usize;
        let max = max.unwrap_or(MAX_PAGE).clamp(1, MAX_PAGE) as usize;
        // Apache's client stops when only one entry is left, so that entry joins the page before it.
        let count = max + usize::from(from + max + 1 == total);
        let (field, body) = if is_groups {
            ("totalGroupNum", groups.page(from, count).encode())
        } else {
            let page = topics.iter().skip(from).take(count).cloned().collect();
            ("totalTopicNum", TopicConfigTable { version: topics.version(), topics: page }.encode())
        };
        let fields = vec![(field, total.to_string())];
        Reply::Generic(GenericResponse { code: Code::SUCCESS, fields, body, slices: Vec::new() })
    }
}
