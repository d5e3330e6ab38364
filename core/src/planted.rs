//! Planted bugs, which verify that the simulator detects real defects (SIM-8).
//!
//! The bugs exist only with the `planted` feature, and none is active until it is selected. Without the feature, every
//! check is a constant `false`.

macro_rules! bugs {
    ($($(#[$doc:meta])* $bug:ident,)*) => {
        /// A deliberate bug that can be enabled to test whether the simulator detects it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Bug { $($(#[$doc])* $bug,)* }

        impl Bug {
            /// All planted bugs.
            pub const ALL: &'static [Self] = &[$(Self::$bug,)*];

            /// Returns the variant name.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$bug => stringify!($bug),)* }
            }
        }
    };
}

bugs! {
    /// Planted bug: a broker with synchronous flush acknowledges messages that are written but not flushed.
    AckBeforeFlush,
    /// Planted bug: a failed flush is treated as successful.
    AckAfterFailedFlush,
    /// Planted bug: when a write completes, all earlier writes are treated as complete, even if they are still in
    /// flight.
    AckOverHole,
    /// Planted bug: a broker with synchronous flush makes unflushed messages visible to consumers.
    ShowBeforeFlush,
    /// Planted bug: after finding a torn tail, recovery truncates the log where its scan started instead of after the
    /// last valid record.
    CutTooMuch,
    /// Planted bug: recovery treats an incomplete write at the end of the log as corruption.
    TornTailIsDamage,
    /// Planted bug: recovery treats corruption as a torn tail.
    DamageIsTornTail,
    /// Planted bug: the store does not flush the directory after it creates a segment file, so a power failure can lose
    /// the file.
    SegmentWithoutName,
    /// Planted bug: a flush that spans several log segments flushes only one of them.
    FlushOneSegment,
    /// Planted bug: after a crash, recovery does not rewrite the end of the log. Data whose flush failed may then exist
    /// only in the page cache.
    BelieveMemory,
    /// Planted bug: recovery does not zero the bytes that it truncates, so the next recovery may find them again.
    CutComesBack,
    /// Planted bug: after the log loses messages, the broker does not lower committed consumer offsets that are now
    /// past the end of their queues.
    ProgressAhead,
    /// Planted bug: a consumer commits messages that it has received but not finished processing.
    CommitTooFar,
    /// Planted bug: a suspended pull skips the message that woke it.
    SkipOnWake,
    /// Planted bug: a rebuilt ConsumeQueue entry has no tag hash.
    TagsLost,
    /// Planted bug: the broker grants the lock on an ordered queue while another consumer holds it.
    LockForAll,
    /// Planted bug: a delay-level message is delivered two seconds early.
    EarlyDelay,
    /// Planted bug: after a restart, delay-level delivery skips all pending messages.
    LostDelay,
    /// Planted bug: a half message is stored as a normal message.
    HalfVisible,
    /// Planted bug: a popped message that is not acknowledged in time is never redelivered.
    ForgottenPop,
    /// Planted bug: a pop discards the messages that only another worker's filter matches.
    FilterDiscardsJobs,
    /// Planted bug: a slave starts replicating without first comparing its log with the master's.
    LogsNotCompared,
    /// Planted bug: a master with synchronous replication acknowledges messages that no slave has.
    AckBeforeCopy,
    /// Planted bug: a Raft leader acknowledges messages after its own flush, without waiting for a quorum.
    AckBeforeMajority,
    /// Planted bug: a Raft node reports entries as persisted before they are flushed.
    ReportBeforeFlush,
    /// Planted bug: a Raft node sends its vote before the vote is persisted.
    VoteNotSaved,
    /// Planted bug: a Raft node that lost its disk votes even for a candidate whose log lacks the lost entries.
    EmptyMemberVotes,
    /// Planted bug: a Raft node votes for two candidates in one term.
    VoteTwice,
    /// Planted bug: a Raft leader that has lost its quorum continues to serve.
    StaleLeader,
    /// Planted bug: a replica copies the log but not the topic table, so it lacks the topics of some of its messages.
    LogWithoutTopics,
    /// Planted bug: a broker ignores the sources that delivered messages name, so it delivers them again.
    DeliverAgain,
    /// Planted bug: a Raft node makes uncommitted messages visible to consumers.
    ShowBeforeMajority,
    /// Planted bug: after a restart, a Raft node ignores the uncommitted messages in its log and reuses their queue
    /// offsets for new messages.
    HeldOffsetsAgain,
    /// Planted bug: the broker acknowledges a send although truncation removed its message. The ack is sent when new
    /// messages make the log grow past the removed message's position.
    AckWhatWasCut,
    /// Planted bug: a Raft node that copies the leader's log reuses the queue offsets of messages that retention has
    /// already deleted.
    EmptiedQueuesAgain,
    /// Planted bug: a recall takes effect only once its request is flushed or committed.
    RecallTooLate,
    /// Planted bug: a Raft follower ignores the queue locks that the leader grants.
    LocksNotReplicated,
    /// Planted bug: a Raft follower ignores changes to users.
    UsersNotReplicated,
    /// Planted bug: a Raft follower ignores the acks of popped messages.
    PopAcksNotReplicated,
    /// Planted bug: a Raft node never replaces a connection that has gone silent.
    NoReconnect,
    /// Planted bug: a light queue that was removed starts at offset 0 again.
    LightOffsetsReused,
    /// Planted bug: recovery does not add the records after the checkpoint to their light queues.
    LightEntriesLost,
    /// Planted bug: a pull below a light queue's minimum offset is served from that offset, without reporting the gap.
    LightGapUnreported,
    /// Planted bug: a lane accepts a send or a marker at the wrong end, and from a connection that does not have it open.
    LaneEndIgnored,
    /// Planted bug: a broker responds to the opening of a lane before the watermarks have passed the lane's entries.
    LaneOpenedEarly,
    /// Planted bug: a bridge resumes a lane at its own committed offset instead of at the destination's last entry.
    BridgeResumesFromCommit,
    /// Planted bug: a bridge resumes a lane without checking that the source still has the last copied message.
    BridgeIgnoresFingerprint,
    /// Planted bug: a bridge copies messages that have already passed through it.
    BridgeIgnoresVia,
    /// Planted bug: a bridge pipelines its sends to a broker that has no lanes.
    BridgePipelinesByKey,
    /// Planted bug: a hold ignores a queue in which its group has not committed an offset yet.
    HoldNeedsCommit,
    /// Planted bug: the later of two owners' changes wins, even over the deletion of a user.
    CatalogLastWriteWins,
    /// Planted bug: a broker saves its copy of the catalog without waiting for the tables that the copy has changed.
    CatalogSavedFirst,
    /// Planted bug: a topic with a finite retention keeps only the messages that a group has not committed.
    ConsumedHistoryDeleted,
}

#[cfg(feature = "planted")]
static CHOSEN: core::sync::atomic::AtomicUsize = core::sync::atomic::AtomicUsize::new(usize::MAX);

/// Enables a bug for the whole process. `None` disables all bugs.
#[cfg(feature = "planted")]
pub fn choose(bug: Option<Bug>) {
    let chosen = bug.map_or(usize::MAX, |bug| bug as usize);
    CHOSEN.store(chosen, core::sync::atomic::Ordering::Relaxed);
}

/// Returns whether `bug` is enabled.
#[cfg(feature = "planted")]
#[inline]
pub fn planted(bug: Bug) -> bool {
    CHOSEN.load(core::sync::atomic::Ordering::Relaxed) == bug as usize
}

/// Always returns `false`, because the `planted` feature is disabled.
#[cfg(not(feature = "planted"))]
#[inline]
pub const fn planted(_: Bug) -> bool {
    false
}
