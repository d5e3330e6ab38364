//! The last report of each edge. `broker::edges` maintains the table, and decides when to save it.

use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::wire::body::edge::{Edge, EdgeId, EdgeList, EdgeReport};
use skylark_core::wire::json;

/// The size in bytes after which an encoded list omits mappings and errors. An edge then takes at most 1,200 bytes, so
/// that the highest `maxEdges` fits in a frame.
const MAX_DETAILED_BYTES: usize = 4 << 20;

#[derive(Clone, Debug, Default)]
pub struct Edges {
    pub rows: OrdMap<EdgeId, Edge>,
    /// See [`EdgeList::version`].
    pub version: i64,
}

impl Edges {
    pub fn restore(list: EdgeList) -> Self {
        let mut rows = OrdMap::new();
        rows.extend(list.edges.into_iter().map(|edge| (edge.id(), edge)));
        Self { rows, version: list.version }
    }

    /// Encodes all edges, or those with one name, as an [`EdgeList`].
    pub fn encode(&self, name: Option<&str>) -> Vec<u8> {
        let edges = self.rows.values().filter(|edge| name.is_none_or(|name| edge.report.name == name));
        let mut out = Vec::new();
        json::object(&mut out, |o| {
            o.int("version", self.version);
            o.list("edges", edges, |out, edge| {
                if out.len() < MAX_DETAILED_BYTES {
                    return out.extend(edge.encode());
                }
                let edge = edge.clone();
                let report = EdgeReport { error: None, topics: Vec::new(), ..edge.report };
                out.extend(Edge { report, ..edge }.encode());
            });
        });
        out
    }

    /// Counts the edges of a user or token role, or those of one of the role's subjects.
    pub fn count(&self, user: &str, subject: Option<&str>) -> usize {
        let first: EdgeId = (user.into(), subject.unwrap_or_default().into(), String::new());
        let ids = self.rows.range(first..).map(|(id, _)| id);
        ids.take_while(|id| id.0 == user && subject.is_none_or(|subject| id.1 == subject)).count()
    }
}
