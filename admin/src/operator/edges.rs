//! Lists and forgets the edges that report to a center.

use serde_json::Value;
use skylark_core::ordered::OrdMap;
use skylark_core::wire::body::edge::{Edge, EdgeId, EdgeList};
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::{BridgeRequest, Request};

use super::Cluster;

/// The response of Apache's broker and of earlier Skylark releases, which know no edges.
const UNSUPPORTED: &[Code] = &[Code::REQUEST_CODE_NOT_SUPPORTED];

/// An edge, as the whole cluster sees it.
#[derive(Clone, Debug)]
pub struct EdgeState {
    pub edge: Edge,
    /// The names of the brokers that know the edge.
    pub brokers: Vec<String>,
}

impl EdgeState {
    /// Merges the brokers' lists, and sorts the result by name. The latest report on an open connection takes precedence.
    pub fn merge<'a>(lists: impl Iterator<Item = (&'a str, Vec<Edge>)>) -> Vec<Self> {
        let rank = |edge: &Edge| (edge.health.is_connected(), edge.last_contact_at);
        let mut merged = OrdMap::new();
        for (broker, edges) in lists {
            for edge in edges {
                let (user, subject, name) = edge.id();
                let new = || Self { edge: edge.clone(), brokers: Vec::new() };
                let known = merged.entry((name, user, subject)).or_insert_with(new);
                known.brokers.push(broker.into());
                if rank(&edge) > rank(&known.edge) {
                    known.edge = edge;
                }
            }
        }
        merged.into_values().collect()
    }

    /// Returns the object that `skylark edge --json` prints, which is the npm package's type `Edge`.
    pub fn to_json(&self) -> Value {
        let Edge { user, subject, health, last_contact_at, report } = &self.edge;
        let mut json: Value = serde_json::from_slice(&report.encode()).unwrap_or_default();
        json["user"] = user.as_str().into();
        json["subject"] = subject.as_str().into();
        json["health"] = health.name().into();
        json["lastContactAt"] = (*last_contact_at).into();
        json["brokers"] = self.brokers.clone().into();
        json
    }
}

impl Cluster {
    /// Returns all edges, or those with one name.
    pub async fn edges(&self, name: Option<&str>) -> Vec<EdgeState> {
        let request = Request::Bridge(BridgeRequest::ListEdges { name, known_version: None });
        let lists = self.on_each(async |broker| {
            let Some(response) = self.find(broker, &request, UNSUPPORTED).await? else { return Ok(Vec::new()) };
            Ok(EdgeList::decode(&response.body)?.edges)
        });
        EdgeState::merge(lists.await.into_iter().map(|(broker, edges)| (&*broker.name, edges)))
    }

    /// Removes an edge from each broker's list. The bridge's progress stays, and its next report lists it again.
    pub async fn forget_edge(&self, (user, subject, name): &EdgeId) {
        let [user, subject] = [user, subject].map(|text| Some(text.as_str()).filter(|text| !text.is_empty()));
        let request = Request::Bridge(BridgeRequest::ForgetEdge { name, user, subject });
        self.on_each(async |broker| self.find(broker, &request, UNSUPPORTED).await).await;
    }
}
