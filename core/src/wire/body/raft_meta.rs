//! The persistent state of a Raft node, stored in `replica.json`. Apache RocketMQ has no such file.

use super::object::{codecs, members, objects, write_nonempty};
use super::settings::SettingOverride;
use super::try_push;
use crate::prelude::*;
use crate::wire::WireError;
use crate::wire::id::{base64, from_base64};
use crate::wire::json::{self, Object, Reader};

/// The persistent state of a Raft node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftMeta {
    /// The name of the Raft group that the store belongs to. Empty in a store from a release that did not record it.
    pub group: String,
    /// The random ID of the Raft group, or 0 if the node does not know it yet. See `raft::identity`.
    pub group_id: u64,
    /// The node's current term.
    pub term: u64,
    /// The node that received this node's vote in `term`, or 0 for none.
    pub vote: u64,
    /// The term and index of a Raft entry that this node may have lost. Until the node has the entry again, it votes
    /// only for candidates that have it.
    pub min_vote_entry: (u64, u64),
    /// Whether the node may have lost entries after `min_vote_entry`. It casts no vote until its peers have told it how
    /// far the log may have reached.
    pub has_lost_log: bool,
    /// Whether the node has skipped log entries, and still needs a snapshot of the tables (such as topics and consumer
    /// offsets). Until it has one, the node cannot become leader.
    pub lacks_tables: bool,
    /// The members of the Raft group.
    pub members: Vec<RaftMember>,
    /// The term and index of the entry up to which `members` includes every membership change. A restarted node applies
    /// the entries after its checkpoint again, and must not pass through the earlier member lists.
    pub members_entry: (u64, u64),
    /// The next offset of each queue that has no messages in this node's log. Retention deleted those messages before
    /// the node copied the log from a peer, so recovery cannot derive these offsets from the log.
    pub empty_queues: Vec<EmptyQueue>,
    /// Whether everything in this node's tables is known to have passed through the log. It is `false` for tables from a
    /// standalone broker, an archive or store format 3.
    pub tables_in_log: bool,
    /// Whether a table file was corrupt, and the node has not yet replaced its tables with a snapshot.
    pub tables_outdated: bool,
    /// Always set. Without it, release 0.2.0 assumes that its peers cannot copy kept records.
    pub keeps_records: bool,
    /// The keys that encrypt the users in the log.
    pub keys: Vec<LogKey>,
    /// The runtime settings of a store from 0.1.0, until `settings.json` has them.
    pub settings: Vec<SettingOverride>,
}

/// A key that encrypts the users in the log (SEC-13). Its `Debug` output is redacted.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct LogKey(pub [u8; 32]);

impl From<&(u64, String)> for RaftMember {
    fn from((id, address): &(u64, String)) -> Self {
        Self { id: *id, is_learner: false, address: address.clone() }
    }
}

impl core::fmt::Debug for LogKey {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("LogKey(..)")
    }
}

objects! {
    /// A queue whose messages have all been deleted.
    EmptyQueue {
        topic: String = "topic",
        /// The queue id.
        queue: u32 = "queue",
        /// The offset of the queue's next message.
        next: u64 = "next",
    }
}

impl EmptyQueue {
    /// Returns the entry for a light queue. Its `topic` is the queue's name after a `$`, which no topic name contains,
    /// because the name of an ordinary topic can start with `%LMQ%` too.
    pub fn light(name: &str, next: u64) -> Self {
        Self { topic: ["$", name].concat(), queue: 0, next }
    }

    /// Returns the name of the light queue, or `None` if this is a queue of an ordinary topic.
    pub fn light_name(&self) -> Option<&str> {
        self.topic.strip_prefix('$')
    }
}

objects! {
    /// A member of a Raft group.
    RaftMember {
        /// The Raft node id, which is the number in its `dLegerSelfId` plus one.
        id: u64 = "id",
        /// Whether the node is a learner, which receives the log but does not vote.
        is_learner: bool = "learns",
        /// The `host:port` at which peers reach the node.
        address: String = "address",
    }
}

members!(RaftMeta, Self::default(), {
    group = "group" [write = write_nonempty],
    group_id = "groupId" [read = read_group_id] [write = write_group_id],
    term = "term",
    vote = "vote",
    min_vote_entry.0 = "needsTerm",
    min_vote_entry.1 = "needsIndex",
    has_lost_log = "lostLog",
    lacks_tables = "lacksTables",
    members = "members",
    members_entry.0 = "membersTerm",
    members_entry.1 = "membersIndex",
    empty_queues = "emptied",
    tables_in_log = "tablesInLog",
    tables_outdated = "tablesOutdated",
    keeps_records = "keepsRecords",
    keys = "keys" [read = read_keys] [write = write_keys],
    settings = "settings",
});
codecs!(RaftMeta);

impl RaftMeta {
    /// Returns the ID of the group that the member `founder` continues alone. Former members can recognize it.
    pub fn successor_id(group_id: u64, founder: u64) -> u64 {
        group_id.wrapping_add(founder).max(1)
    }

    /// Returns whether `founder` has continued the group `former` as the group `later`.
    pub fn is_successor(later: u64, former: u64, founder: u64) -> bool {
        former != 0 && later != former && later == Self::successor_id(former, founder)
    }

    /// Encodes `replica.json`.
    pub fn to_file(&self) -> Vec<u8> {
        json::pretty(&self.encode())
    }
}

fn read_group_id(r: &mut Reader<'_>) -> Result<u64, WireError> {
    u64::from_str_radix(&r.text()?, 16).map_err(|_| WireError::Malformed { item: "Raft group ID", at: 0 })
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "`members!` passes a reference")]
fn write_group_id(o: &mut Object<'_>, key: &str, id: &u64) {
    o.put(key, &(*id != 0).then(|| alloc::format!("{id:016x}")));
}

fn read_keys(r: &mut Reader<'_>) -> Result<Vec<LogKey>, WireError> {
    let mut keys = Vec::new();
    r.list(|r| {
        r.object(|r, _| {
            let key = from_base64(&r.text()?).and_then(|bytes| bytes.try_into().ok());
            try_push(&mut keys, LogKey(key.ok_or(WireError::Malformed { item: "log key", at: 0 })?))
        })
    })?;
    Ok(keys)
}

fn write_keys(o: &mut Object<'_>, key: &str, keys: &[LogKey]) {
    o.list(key, keys, |out, key| json::object(out, |o| o.str("key", &base64(&key.0))));
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn raft_meta_round_trips() {
        let member = |id, is_learner| RaftMember { id, is_learner, address: "10.0.0.1:40911".into() };
        let members = vec![member(1, false), member(2, true)];
        let empty_queues = vec![EmptyQueue { topic: "T".into(), queue: 3, next: 17 }];
        let meta = RaftMeta {
            group: "g".into(),
            group_id: u64::MAX - 1,
            term: 7,
            vote: 2,
            min_vote_entry: (6, 900),
            has_lost_log: true,
            lacks_tables: true,
            members_entry: (5, 800),
            members,
            empty_queues,
            keeps_records: true,
            tables_in_log: true,
            tables_outdated: true,
            keys: vec![LogKey([0xFB; 32])],
            settings: vec![SettingOverride { key: "k".into(), value: "2".into(), version: 9, configured: "1".into() }],
        };
        assert_eq!(RaftMeta::decode(&meta.to_file()), Ok(meta));
        assert!(RaftMeta::decode(b"{\"term\":").is_err());
    }
}
