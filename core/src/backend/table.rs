//! The table files of a store.

/// A small metadata file that is replaced atomically. When you add a variant, also add it to [`Table::VARIANTS`], in
/// the same order, and to [`Table::name`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Table {
    /// `config/deletedTopics.json` (Skylark only): the topics that recovery must not recreate from their records in the
    /// log. It is saved before the topic table, so that a crash between the two saves cannot bring a deleted topic
    /// back.
    DeletedTopics,
    /// `config/topics.json`
    Topics,
    /// `config/recentTopics.json` (Skylark only): the changes to a large topic table since its last save.
    RecentTopics,
    /// `config/consumerOffset.json`
    ConsumerOffsets,
    /// `config/subscriptionGroup.json`
    SubscriptionGroups,
    /// `config/delayOffset.json`
    DelayOffsets,
    /// `config/messageRequestMode.json`
    RequestModes,
    /// `config/users.json` (Skylark only): users, their secrets, and ACL policies. A NameServer also uses this table.
    Users,
    /// `config/timercheck`: a `TimerCheckpoint`, which embeds its own checksum.
    TimerCheck,
    /// `config/replica.json` (Skylark only): the persistent state of a Raft node.
    Replica,
    /// `config/queueLocks.json` (Skylark only): the consumers that hold queue locks.
    QueueLocks,
    /// `config/losses.json` (Skylark only): the lost messages that no operator has acknowledged.
    Losses,
    /// `config/edges.json` (Skylark only): the last report of each edge.
    Edges,
    /// `config/settings.json` (Skylark only): the settings that were changed at runtime.
    Settings,
    /// `config/catalog.json` (Skylark only): a copy of the catalog. It is saved after the tables that it changes.
    Catalog,
    /// `checkpoint`: 4096 bytes that start with Apache RocketMQ's five 64-bit fields. Records the log position up to
    /// which the ConsumeQueue files are valid.
    Checkpoint,
    /// `config/kvConfig.json`, used only by a NameServer.
    KvConfig,
}

impl Table {
    /// All variants, in declaration order.
    pub const VARIANTS: [Self; 17] = [
        Self::DeletedTopics,
        Self::Topics,
        Self::RecentTopics,
        Self::ConsumerOffsets,
        Self::SubscriptionGroups,
        Self::DelayOffsets,
        Self::RequestModes,
        Self::Users,
        Self::TimerCheck,
        Self::Replica,
        Self::QueueLocks,
        Self::Losses,
        Self::Edges,
        Self::Settings,
        Self::Catalog,
        Self::Checkpoint,
        Self::KvConfig,
    ];
    /// The tables that a broker uses.
    pub const BROKER_TABLES: &'static [Self] = Self::VARIANTS.split_at(Self::KvConfig as usize).0;

    /// Returns whether the table is included in an exported archive. Tables that describe one store's local state, and
    /// tables with secrets (SEC-13), are excluded. An export merges the recent topics into the topic table, and removes the
    /// users from the catalog.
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
        )
    }

    /// Returns whether the file contains its own checksum and so needs no separate `.crc` file. This applies to the two
    /// checkpoint files, which the Java broker overwrites in place.
    pub const fn embeds_checksum(self) -> bool {
        matches!(self, Self::Checkpoint | Self::TimerCheck)
    }

    /// Returns the file's path relative to the store directory.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Topics => "config/topics.json",
            Self::RecentTopics => "config/recentTopics.json",
            Self::ConsumerOffsets => "config/consumerOffset.json",
            Self::SubscriptionGroups => "config/subscriptionGroup.json",
            Self::DelayOffsets => "config/delayOffset.json",
            Self::DeletedTopics => "config/deletedTopics.json",
            Self::RequestModes => "config/messageRequestMode.json",
            Self::Users => "config/users.json",
            Self::TimerCheck => "config/timercheck",
            Self::Replica => "config/replica.json",
            Self::QueueLocks => "config/queueLocks.json",
            Self::Losses => "config/losses.json",
            Self::Edges => "config/edges.json",
            Self::Settings => "config/settings.json",
            Self::Catalog => "config/catalog.json",
            Self::Checkpoint => "checkpoint",
            Self::KvConfig => "config/kvConfig.json",
        }
    }
}

// The table writer indexes its slots by variant.
const _: () = {
    let mut at = 0;
    while at < Table::VARIANTS.len() {
        assert!(Table::VARIANTS[at] as usize == at);
        at += 1;
    }
};
