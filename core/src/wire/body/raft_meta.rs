//! The persistent state of a Raft node, stored in `replica.json`. Apache RocketMQ has no such file.

use alloc::string::String;
use alloc::vec::Vec;

use super::try_push;
use crate::wire::WireError;
use crate::wire::json::{self, Reader};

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
    /// Whether the node copied its log from peers and must still fetch the matching broker tables (such as topics and
    /// consumer offsets) from the leader. Until then, the node cannot become leader.
    pub lacks_tables: bool,
    /// The members of the Raft group.
    pub members: Vec<RaftMember>,
    /// The next offset of each queue that has no messages in this node's log. Retention deleted those messages before
    /// the node copied the log from a peer, so recovery cannot derive these offsets from the log.
    pub empty_queues: Vec<EmptyQueue>,
}

/// A queue whose messages have all been deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EmptyQueue {
    pub topic: String,
    /// The queue id.
    pub queue: u32,
    /// The offset of the queue's next message.
    pub next: u64,
}

/// A member of a Raft group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftMember {
    /// The Raft node id, which is the number in its `dLegerSelfId` plus one.
    pub id: u64,
    /// Whether the node is a learner, which receives the log but does not vote.
    pub is_learner: bool,
    /// The `host:port` at which peers reach the node.
    pub address: String,
}

impl RaftMeta {
    /// Encodes `replica.json`.
    pub fn to_file(&self) -> Vec<u8> {
        let mut out = Vec::new();
        json::object(&mut out, |o| {
            if !self.group.is_empty() {
                o.str("group", &self.group);
            }
            if self.group_id != 0 {
                o.str("groupId", &alloc::format!("{:016x}", self.group_id));
            }
            o.int("term", self.term as i64);
            o.int("vote", self.vote as i64);
            o.int("needsTerm", self.min_vote_entry.0 as i64);
            o.int("needsIndex", self.min_vote_entry.1 as i64);
            o.bool("lacksTables", self.lacks_tables);
            o.list("members", &self.members, |out, member| {
                json::object(out, |o| {
                    o.int("id", member.id as i64);
                    o.bool("learns", member.is_learner);
                    o.str("address", &member.address);
                });
            });
            o.list("emptied", &self.empty_queues, |out, queue| {
                json::object(out, |o| {
                    o.str("topic", &queue.topic);
                    o.int("queue", i64::from(queue.queue));
                    o.int("next", queue.next as i64);
                });
            });
        });
        json::pretty(&out)
    }

    /// Decodes `replica.json`.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut meta = Self::default();
        Reader::new(bytes).object(|r, key| {
            let number = |r: &mut Reader<'_>| r.i64().map(|number| number.max(0) as u64);
            match &*key {
                "group" => meta.group = r.string()?,
                "groupId" => {
                    let invalid = |_| WireError::Malformed { item: "Raft group ID", at: 0 };
                    meta.group_id = u64::from_str_radix(&r.string()?, 16).map_err(invalid)?;
                }
                "term" => meta.term = number(r)?,
                "vote" => meta.vote = number(r)?,
                "needsTerm" => meta.min_vote_entry.0 = number(r)?,
                "needsIndex" => meta.min_vote_entry.1 = number(r)?,
                "lacksTables" => meta.lacks_tables = r.bool()?,
                "members" => r.list(|r| {
                    let mut member = RaftMember::default();
                    r.object(|r, key| {
                        match &*key {
                            "id" => member.id = number(r)?,
                            "learns" => member.is_learner = r.bool()?,
                            "address" => member.address = r.string()?,
                            _ => r.skip()?,
                        }
                        Ok(())
                    })?;
                    try_push(&mut meta.members, member)
                })?,
                "emptied" => r.list(|r| {
                    let mut queue = EmptyQueue::default();
                    r.object(|r, key| {
                        match &*key {
                            "topic" => queue.topic = r.string()?,
                            "queue" => queue.queue = number(r)? as u32,
                            "next" => queue.next = number(r)?,
                            _ => r.skip()?,
                        }
                        Ok(())
                    })?;
                    try_push(&mut meta.empty_queues, queue)
                })?,
                _ => r.skip()?,
            }
            Ok(())
        })?;
        Ok(meta)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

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
            lacks_tables: true,
            members,
            empty_queues,
        };
        assert_eq!(RaftMeta::decode(&meta.to_file()), Ok(meta));
        assert!(RaftMeta::decode(b"{\"term\":").is_err());
    }
}
