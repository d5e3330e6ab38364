//! A read-only snapshot of a broker's Raft node, for code in the same process, such as the simulator's Lab.

use raft::StateRole;

use crate::Broker;
use crate::state::replication::raft::node::{NodeState, RaftNode, TICK_MS};
use skylark_core::prelude::*;
use skylark_store::Store;

/// The role, term, election timer and log of a Raft node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftStatus {
    /// `leader`, `follower`, `candidate` or `precandidate` while Raft runs. Otherwise `recovering`, `joining`,
    /// `copying` or `halted`.
    pub role: &'static str,
    pub term: u64,
    /// Time since the election timer was last reset, in ms.
    pub election_elapsed_ms: u64,
    /// The randomized election timeout, in ms.
    pub election_timeout_ms: u64,
    pub last_index: u64,
    pub commit_index: u64,
    /// The first index and the term of each run of entries that share a term. Covers only the entries in memory.
    pub term_starts: Vec<(u64, u64)>,
}

impl<S: Store> Broker<S> {
    /// Returns the state of the broker's Raft node, or `None` if the broker is not in a Raft group.
    pub fn raft_status(&self) -> Option<RaftStatus> {
        let node = self.replication.raft.as_ref()?;
        let (last_index, commit_index) = node.entries().map_or((0, 0), |log| (log.last(), log.commit_index));
        Some(RaftStatus {
            role: role_name(&node.state),
            term: node.meta.term,
            election_elapsed_ms: node.raw().map_or(0, |raw| raw.raft.election_elapsed as u64 * TICK_MS),
            election_timeout_ms: node.election_timeout_ticks() as u64 * TICK_MS,
            last_index,
            commit_index,
            term_starts: term_starts(node),
        })
    }
}

fn role_name(state: &NodeState) -> &'static str {
    match state {
        NodeState::Running(raw) => match raw.raft.state {
            StateRole::Leader => "leader",
            StateRole::Follower => "follower",
            StateRole::Candidate => "candidate",
            StateRole::PreCandidate => "precandidate",
        },
        NodeState::Recovering => "recovering",
        NodeState::Bootstrapping(_) => "joining",
        NodeState::CatchingUp(_) => "copying",
        NodeState::Halted => "halted",
    }
}

fn term_starts(node: &RaftNode) -> Vec<(u64, u64)> {
    let Some(log) = node.entries() else { return Vec::new() };
    let mut starts: Vec<_> = (1..=log.last()).rev().map_while(|index| Some((index, log.get(index)?.term))).collect();
    starts.reverse();
    starts.dedup_by_key(|(_, term)| *term);
    starts
}
