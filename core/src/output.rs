//! The effects that a state machine asks its driver to perform. Results return through the `handle_*` methods.
//!
//! A driver calls any number of `handle_*` methods, drains the outputs, executes them outside the state machine's lock,
//! and reports the results. Effects must be executed in the order of the outputs.

use alloc::sync::Arc;

use crate::auth::AccessControl;
use crate::backend::StoreRequest;
use crate::ids::{Call, ConnId, LinkId, LogPos};
use crate::prelude::*;
use crate::retention::Reason;
use crate::wire::body::losses::Loss;
use crate::wire::reply::Reply;

/// An effect for the driver to perform. `L` is the log slice type of the state machine's store.
#[derive(Clone, Debug, PartialEq, Eq)]
// A word-sized discriminant lets the compiler move the value in whole words instead of field by field.
#[repr(usize)]
pub enum Output<L> {
    /// Sends the response to a request. The driver encodes it after releasing the state machine's lock, and drops it if
    /// the request is one-way.
    Reply { call: Call, reply: Reply<L> },
    /// Sends an encoded request frame on a connection. The response is matched by its opaque. Replication frames have
    /// no response.
    SendFrame {
        conn: ConnId,
        /// The complete frame.
        frame: Vec<u8>,
    },
    /// Opens a connection. The driver reports the result through `handle_linked` or `handle_link_failed`.
    Dial {
        link: LinkId,
        /// `host:port`.
        address: String,
    },
    /// Like `Dial`, but for a replication port. The driver must decode the incoming data with a session from
    /// `Session::for_replication`.
    DialReplication {
        link: LinkId,
        /// `host:port`.
        address: String,
    },
    /// Closes a connection after its queued data is sent. The driver does not call `handle_closed` for this connection.
    Close { conn: ConnId },
    /// Submits a request to the storage backend.
    Store(StoreRequest),
    /// Stops the state machine, truncates or resets its log as specified, and restarts the state machine. A restart is
    /// needed because the records to remove were already visible to consumers.
    Reopen(Resync),
    /// Reports an event for logs, metrics and user interfaces.
    Event(ServerEvent),
}

/// The way to resynchronize a log that diverged from the master's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resync {
    /// Truncates everything after the record at this position. The local log and the master's log both contain that
    /// record.
    TruncateAfter(LogPos),
    /// Quarantines the current log and starts an empty one at this position, which is the start of a segment.
    ResetTo(LogPos),
}

/// A server event for operators and tests. The driver decides how to format it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ServerEvent {
    /// A client holds queue locks that others may need. In a browser, the driver calls `Broker::release_locks` if that
    /// client's page is gone. Other brokers do not emit this event.
    LocksWanted { holder: String },
    /// An ordered group waits at a fence. The driver runs the checks from `Broker::take_fence_checks`.
    FenceReached,
    /// A slave started to replicate this broker's log.
    SlaveJoined {
        /// The slave's address.
        slave: String,
        /// The position at which replication starts.
        from: LogPos,
    },
    /// This `SEMI_SYNC_MASTER` has started or stopped waiting for a slave. It does not wait when it starts.
    SemiSyncChanged {
        /// Whether a slave is in sync, so that sends wait for it.
        is_in_sync: bool,
    },
    /// This broker rejected a slave's attempt to replicate its log.
    SlaveRefused {
        /// The slave's address.
        slave: String,
        /// Why the broker rejected the slave, and how to fix the problem.
        reason: String,
    },
    /// This broker started to replicate its master's log.
    ReplicationStarted {
        /// The master's replication address.
        master: String,
        /// The position at which replication starts.
        from: LogPos,
    },
    /// A corrupt range of the log was replaced with data from a replica.
    Repaired {
        /// The start of the range.
        at: LogPos,
        /// The length of the range in bytes.
        len: u64,
    },
    /// A file of kept messages does not match its checksums, or cannot be read.
    KeptFileCorrupt {
        /// The name of the file.
        part: crate::backend::PartId,
        /// The topic of its messages. It is empty if no record is valid.
        topic: String,
    },
    /// A corrupt file of kept messages was replaced with a replica's copy.
    KeptFileRepaired {
        /// The name of the file.
        part: crate::backend::PartId,
    },
    /// This broker cannot replicate its master's log and keeps retrying.
    ReplicationFailed {
        /// The cause and the remedy.
        reason: String,
        /// Whether replication is blocked until an operator decides whether to keep the local log or the master's.
        needs_operator: bool,
    },
    /// This broker became the leader of its Raft group and serves as the master.
    BecameLeader { term: u64 },
    /// This broker is no longer the leader of its Raft group.
    BecameFollower { term: u64 },
    /// A Raft peer has stopped responding.
    RaftPeerUnreachable {
        /// The peer's id, such as `n1`.
        peer: String,
        /// The peer's Raft address.
        address: String,
        /// The error of the latest connection attempt.
        reason: String,
    },
    /// The leader of the Raft group or the state of a member has changed.
    RaftStatus {
        leader: Option<String>,
        term: u64,
        /// The number of further voters that can fail before the group loses its quorum.
        tolerated_failures: u64,
        /// The state, last contact and lag of each member.
        members: String,
        /// Whether a member is unreachable.
        is_degraded: bool,
    },
    /// A Raft peer that was unreachable responds again.
    RaftPeerReachable { peer: String },
    /// This node's log ends before an entry that its Raft group is known to have had. The node cannot become the leader
    /// until it has caught up.
    RaftLogIncomplete {
        /// The index of the last local entry.
        last: u64,
        /// The index that the log must at least reach again.
        required: u64,
    },
    /// This node or one of its peers cannot participate in the Raft group.
    RaftError {
        /// The cause and the remedy.
        reason: String,
    },
    /// A broker registered with a NameServer.
    Registered { namesrv: String },
    /// A broker's registration with a NameServer failed or was refused.
    RegisterFailed {
        namesrv: String,
        /// The NameServer's remark or the connection error.
        reason: String,
    },
    /// A NameServer registered a new broker or a change to a known one.
    BrokerUp {
        broker: String,
        /// The broker's address.
        address: String,
    },
    /// A NameServer removed a broker.
    BrokerDown {
        broker: String,
        /// The broker's address.
        address: String,
    },
    /// An admin request changed settings, or a starting broker restored such changes.
    SettingsChanged { keys: Vec<&'static str> },
    /// A broker got its first copy of the catalog, or the catalog has a new owner.
    CatalogOwner { id: String, epoch: i64, owner: String },
    /// A broker cannot exchange the catalog with a NameServer, or cannot apply one of its changes.
    CatalogFailed {
        /// The cause and the remedy.
        reason: String,
    },
    /// The store belongs to another broker name, so this broker stays out of the cluster until its next start.
    StoreRefused { reason: String },
    /// A topic was created.
    TopicCreated { topic: String },
    /// A consumer group cannot be served, or its retry topic cannot be created.
    GroupRefused {
        /// The consumer's client id.
        client: String,
        /// The error message that the broker returns for the consumer's requests.
        reason: String,
    },
    /// A gRPC consumer of an unordered consumer group receives from a FIFO topic, so its messages can arrive out of order.
    UnorderedFifoConsumer { group: String, topic: String },
    /// A consumer group was saved with an invalid `groupRetryPolicy`, so its gRPC consumers use the default policy.
    InvalidRetryPolicy { group: String, reason: String },
    /// Two running clients have the same client id. In a consumer group, both read the same queues.
    DuplicateClientId {
        client: String,
        /// The remote addresses of the two connections.
        addresses: [core::net::SocketAddr; 2],
    },
    /// Two members of a consumer group have different subscriptions, and one of them makes the other miss messages.
    SubscriptionConflict {
        group: String,
        /// The client ids of the two members.
        members: [String; 2],
        /// The subscription of each member.
        subscriptions: [String; 2],
    },
    /// A broker has stored lite messages of a parent whose readers use another broker.
    LiteHomeBypassed { topic: String, broker: String, home: String },
    /// A topic's retention was shortened. The messages beyond it remain recoverable for a day.
    RetentionShortened { topic: String },
    /// Retention may now delete the messages beyond a topic's shortened retention.
    RecoveryEnded {
        topic: String,
        /// Whether the broker deletes some of them early, because it needs their space.
        is_for_space: bool,
    },
    /// The users or policies changed. The driver must enforce the new state on all connections.
    AccessChanged(Arc<AccessControl>),
    /// This leader found that a peer lacks entries that the peer had acknowledged.
    RaftPeerLostEntries { peer: String },
    /// Retention deleted the oldest segments of the log (DUR-8).
    Trimmed {
        /// The new start of the log.
        start: LogPos,
        /// The number of deleted segments.
        segments: u64,
        /// The total size of the deleted segments.
        bytes: u64,
        /// The number of messages removed from their queues.
        messages: u64,
        reason: Reason,
    },
    /// The disk is full, so the broker refuses messages that do not fit (STO-1).
    DiskFull {
        /// Disk usage in percent.
        used: u8,
    },
    /// The disk has free space again, and the broker accepts messages.
    DiskRecovered {
        /// Disk usage in percent.
        used: u8,
    },
    /// Held messages fill the log or the disk, so the broker refuses messages.
    LogFull {
        /// The hold and the remedy.
        reason: String,
    },
    /// The hold that caused [`Self::LogFull`] no longer keeps the broker from accepting messages.
    LogRecovered,
    /// Retention deleted held messages, because the log or the disk was full.
    HeldMessagesDropped {
        /// The topic as its hold names it.
        topic: String,
        messages: u64,
    },
    /// A range of the log is corrupt. The broker serves everything except that range (STO-3).
    Corruption {
        /// The start of the range.
        at: LogPos,
        /// The length of the range in bytes.
        len: u64,
    },
    /// Consumers can no longer get some messages.
    MessagesLost(Box<Loss>),
    /// A transaction stayed open through all of its checks, so its message was moved to `TRANS_CHECK_MAX_TIME_TOPIC`.
    TransactionDiscarded {
        /// The topic that the message was sent to.
        topic: String,
        /// The message id that the producer assigned.
        id: String,
    },
    /// A deferred message was delivered to its topic, but could not be entered in its light queues.
    LightQueueSkipped {
        /// The physical offset of the delivered message.
        at: LogPos,
        reason: String,
    },
    /// The storage backend failed, and the broker accepts no more writes (DUR-5, STO-1).
    StoreFailed {
        /// The backend's error message.
        reason: String,
    },
}
