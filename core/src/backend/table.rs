//! The table files of a store.

crate::named_enum! {
    /// A small metadata file that is replaced atomically. Its name is its path in the store directory.
    pub enum Table {
        /// Skylark only: the topics that recovery must not recreate from their records in the log. It is saved before
        /// the topic table, so that a crash between the two saves cannot bring a deleted topic back.
        DeletedTopics = "config/deletedTopics.json",
        Topics = "config/topics.json",
        /// Skylark only: the changes to a large topic table since its last save.
        RecentTopics = "config/recentTopics.json",
        ConsumerOffsets = "config/consumerOffset.json",
        /// Skylark only: the start positions and resets in a large offset table since its last save.
        RecentOffsets = "config/recentOffsets.json",
        SubscriptionGroups = "config/subscriptionGroup.json",
        DelayOffsets = "config/delayOffset.json",
        RequestModes = "config/messageRequestMode.json",
        /// Skylark only: users, their secrets, and ACL policies. A NameServer also uses this table.
        Users = "config/users.json",
        /// A `TimerCheckpoint`, which embeds its own checksum.
        TimerCheck = "config/timercheck",
        /// Skylark only: the persistent state of a Raft node.
        Replica = "config/replica.json",
        /// Skylark only: the consumers that hold queue locks.
        QueueLocks = "config/queueLocks.json",
        /// Skylark only: the lost messages that no operator has acknowledged.
        Losses = "config/losses.json",
        /// Skylark only: the last report of each edge.
        Edges = "config/edges.json",
        /// Skylark only: the settings that were changed at runtime.
        Settings = "config/settings.json",
        /// Skylark only: a copy of the catalog. It is saved after the tables that it changes.
        Catalog = "config/catalog.json",
        /// 4096 bytes that start with Apache RocketMQ's five 64-bit fields. Records the log position up to which the
        /// ConsumeQueue files are valid.
        Checkpoint = "checkpoint",
        /// Used only by a NameServer.
        KvConfig = "config/kvConfig.json",
    }
}

impl Table {
    /// The tables that a broker uses.
    pub const BROKER_TABLES: &'static [Self] = Self::ALL.split_at(Self::KvConfig as usize).0;

    /// Returns whether the table is included in an exported archive. Tables that describe one store's local state, and
    /// tables with secrets (SEC-13), are excluded. An export merges the recent topics and offsets into their tables, and
    /// removes the users from the catalog.
    pub const fn is_archived(self) -> bool {
        !matches!(
            self,
            Self::Checkpoint
                | Self::Users
                | Self::Replica
                | Self::QueueLocks
                | Self::Losses
                | Self::Edges
                | Self::RecentTopics
                | Self::RecentOffsets
        )
    }

    /// Returns whether the file contains its own checksum and so needs no separate `.crc` file. This applies to the two
    /// checkpoint files, which the Java broker overwrites in place.
    pub const fn embeds_checksum(self) -> bool {
        matches!(self, Self::Checkpoint | Self::TimerCheck)
    }
}
