//! The query with which a host asks a peer for the members of their Raft group, before it first opens its store.
//!
//! The query uses the Raft port and its handshake. The peer then sends one JSON object, and closes the connection.

use serde_json::{Value, json};
use skylark_core::config::BrokerConfig;
use skylark_core::settings::is_address;

use super::http::host_name;

/// The ID and the Raft address of each member, sorted by ID.
pub(crate) type Members = Vec<(u64, String)>;

/// The size below which a group tolerates no failure, and therefore admits the other configured hosts.
const MIN_MEMBERS: usize = 3;

/// A host's response to the query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupView {
    pub(crate) members: Members,
    /// Whether the host has joined the group, so that `members` does not just repeat its settings.
    pub(crate) has_joined: bool,
    /// Whether the host's store has the data of a standalone broker.
    pub(crate) has_data: bool,
    pub(crate) namesrvs: Vec<String>,
    /// 0 if the host has no group, or its release does not report the ID.
    pub(crate) group_id: u64,
}

impl GroupView {
    /// Returns the view of a node whose Raft group has the `current` members.
    pub(crate) fn new(config: &BrokerConfig, current: Members) -> Self {
        Self {
            has_joined: !current.is_empty(),
            members: complete(current, &config.raft.members),
            has_data: config.raft.has_standalone_tables,
            namesrvs: config.namesrvs.clone(),
            group_id: 0,
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let Self { members, has_joined, has_data, namesrvs, group_id } = self;
        let view = json!({ "members": members, "hasJoined": has_joined, "hasData": has_data, "namesrvs": namesrvs, "groupId": group_id });
        view.to_string().into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut view: Value = serde_json::from_slice(bytes).ok()?;
        let members: Members = serde_json::from_value(view.get_mut("members")?.take()).ok()?;
        let namesrvs: Vec<String> = serde_json::from_value(view.get_mut("namesrvs")?.take()).ok()?;
        let is_valid = members.iter().map(|(_, address)| address).chain(&namesrvs).all(|address| is_address(address));
        let has_joined = view["hasJoined"].as_bool()?;
        let has_data = view["hasData"].as_bool()?;
        let group_id = view["groupId"].as_u64().unwrap_or(0);
        is_valid.then_some(Self { members, has_joined, has_data, namesrvs, group_id })
    }
}

/// Returns the members that a node must be configured with. A group that is smaller than [`MIN_MEMBERS`] gains the other
/// hosts in `configured`, each with its configured ID if that is unused.
pub(crate) fn complete(mut members: Members, configured: &[(u64, String)]) -> Members {
    if members.len() >= MIN_MEMBERS {
        return members;
    }
    for (id, address) in configured {
        if members.iter().all(|(_, other)| host_name(other) != host_name(address)) {
            let is_unused = |id: &u64| members.iter().all(|(used, _)| used != id);
            let id = std::iter::once(*id).chain(1..=members.len() as u64 + 1).find(is_unused).unwrap_or_default();
            members.push((id, address.clone()));
        }
    }
    members.sort();
    members
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(text: &str) -> Members {
        text.split_whitespace().map(|item| (item[..1].parse().expect("an ID"), format!("{}:1", &item[1..]))).collect()
    }

    #[test]
    fn only_a_group_of_fewer_than_three_gains_configured_hosts() {
        for (stored, configured, expected) in [
            ("", "1a 2b 3c", "1a 2b 3c"),
            ("2b", "1a 2b 3c", "1a 2b 3c"),
            ("1c", "1a 2b 3c", "1c 2a 3b"),
            ("1a 3c", "1a 3c 4d", "1a 3c 4d"),
            ("1a 3c 4d", "1a 2b 3c", "1a 3c 4d"),
            ("1a 2b 3c", "1a 2b 3c 4d", "1a 2b 3c"),
        ] {
            assert_eq!(complete(members(stored), &members(configured)), members(expected), "{stored} + {configured}");
        }
    }

    #[test]
    fn view_has_a_stable_encoding() {
        let golden = br#"{"hasData":false,"hasJoined":true,"members":[[1,"a:1"]],"namesrvs":["a:2"],"later":1}"#;
        let view = GroupView {
            members: members("1a"),
            has_joined: true,
            has_data: false,
            namesrvs: vec!["a:2".into()],
            group_id: 0,
        };
        assert_eq!(GroupView::decode(golden), Some(view.clone()));
        assert_eq!(GroupView::decode(&view.encode()), Some(view));
        for len in 0..golden.len() {
            assert_eq!(GroupView::decode(&golden[..len]), None);
        }
        for invalid in ["[]", "7", r#"{"hasData":false,"hasJoined":true,"members":[[1,"a"]],"namesrvs":[]}"#] {
            assert_eq!(GroupView::decode(invalid.as_bytes()), None, "{invalid}");
        }
    }
}
