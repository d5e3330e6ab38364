//! Writes the events of a NameServer or a broker to the log.

use skylark_core::output::ServerEvent;
use skylark_tools::terminal::escape;
use tracing::{error, info, warn};

/// Logs a server event. The field names are keys in JSON logs, so they must not change.
pub(super) fn log_event(event: &ServerEvent) {
    match event {
        ServerEvent::Registered { namesrv } => info!(%namesrv, "registered with the NameServer"),
        ServerEvent::RegisterFailed { namesrv, reason } => {
            warn!(%namesrv, why = %reason, "NameServer registration failed; retrying");
        }
        ServerEvent::CatalogOwner { id, epoch, owner } => {
            info!(cluster_id = %escape::line(id), epoch, owner = %escape::line(owner), "using the cluster's catalog");
        }
        ServerEvent::CatalogFailed { reason } => warn!(why = %escape::line(reason), "cannot follow the catalog"),
        ServerEvent::StoreRefused { reason } => error!(why = %escape::line(reason), "cannot join the cluster"),
        ServerEvent::SlaveJoined { slave, from } => info!(%slave, from = from.0, "a slave started replicating"),
        ServerEvent::SemiSyncChanged { is_in_sync: true } => info!("a slave is in sync, and sends wait for it"),
        ServerEvent::SemiSyncChanged { is_in_sync: false } => {
            warn!("no slave confirms messages in time; acknowledging sends without a second copy");
        }
        ServerEvent::SlaveRefused { slave, reason } => {
            warn!(%slave, why = %reason, "rejected a slave's replication request");
        }
        ServerEvent::ReplicationStarted { master, from } => {
            info!(%master, from = from.0, "started replicating from the master");
        }
        ServerEvent::ReplicationFailed { reason, .. } => {
            warn!(why = %reason, "replication from the master failed; retrying");
        }
        ServerEvent::BecameLeader { term } => info!(term, "this broker became the Raft leader and is now the master"),
        ServerEvent::BecameFollower { term } => info!(term, "this broker is no longer the Raft leader"),
        ServerEvent::RaftPeerUnreachable { peer, address, reason } => {
            warn!(%peer, %address, why = %reason, "a Raft peer is unreachable; check that it is running and that its Raft port is open");
        }
        ServerEvent::RaftStatus { leader, term, tolerated_failures, members, is_degraded } => {
            let leader = leader.as_deref().unwrap_or("none");
            if *is_degraded {
                warn!(%leader, term, tolerated_failures, members, "the Raft group is degraded");
            } else {
                info!(%leader, term, tolerated_failures, members, "the Raft group's status changed");
            }
        }
        ServerEvent::RaftPeerReachable { peer } => info!(%peer, "a Raft peer is reachable again"),
        ServerEvent::RaftLogIncomplete { last, required } => warn!(
            last,
            required,
            "the local log lacks Raft entries; this node waits for a node that has them, and cannot lead until it has caught up"
        ),
        ServerEvent::RaftPeerLostEntries { peer } => warn!(
            %peer,
            "a Raft node lacks entries that it had acknowledged, and now gets them again; check that its disk honors flushes, and never roll back its data directory"
        ),
        ServerEvent::RaftError { reason } => {
            error!(why = %reason, "Raft error: a node cannot participate in the Raft group");
        }
        ServerEvent::BrokerUp { broker, address } => info!(%broker, %address, "broker registered"),
        ServerEvent::BrokerDown { broker, address } => info!(%broker, %address, "broker unregistered"),
        ServerEvent::SettingsChanged { keys } => warn!(
            settings = keys.join(", "),
            "runtime settings override the configuration; a broker keeps them across restarts, but a NameServer does not"
        ),
        ServerEvent::TopicCreated { topic } => info!(%topic, "topic created"),
        ServerEvent::RetentionShortened { topic } => warn!(
            %topic,
            "the topic's retention was shortened; to recover the messages beyond it, restore the retention within a day"
        ),
        ServerEvent::RecoveryEnded { topic, is_for_space: false } => {
            warn!(%topic, "the recovery period has ended, so the messages beyond the topic's retention are deleted");
        }
        ServerEvent::RecoveryEnded { topic, is_for_space: true } => warn!(
            %topic,
            "deleting messages that a shortened retention had left recoverable, because sends need their space"
        ),
        ServerEvent::GroupRefused { client, reason } => {
            warn!(?client, why = %reason, "rejected a consumer group, or could not create its retry topic");
        }
        ServerEvent::UnorderedFifoConsumer { group, topic } => warn!(
            %group,
            %topic,
            "an unordered consumer group receives from a FIFO topic, so messages can arrive out of order; run `skylark group update GROUP --orderly true`"
        ),
        ServerEvent::InvalidRetryPolicy { group, reason } => warn!(
            %group,
            why = %reason,
            "a consumer group has an invalid groupRetryPolicy, so gRPC consumers use the default; run `skylark group update GROUP --retry-policy POLICY`"
        ),
        ServerEvent::DuplicateClientId { client, addresses: [one, other] } => warn!(
            ?client,
            %one,
            %other,
            "two running clients have the same client ID, so they consume the same queues and can receive each other's replies; give each client a unique ID"
        ),
        ServerEvent::LiteHomeBypassed { topic, broker, home } => {
            warn!(%topic, %broker, %home, "lite messages are stored outside their home, where Skylark's readers miss them; keep the topic on its home only");
        }
        ServerEvent::SubscriptionConflict { group, members: [one, other], subscriptions: [first, second] } => warn!(
            %group,
            ?one,
            reads = ?first,
            ?other,
            but_reads = ?second,
            "subscription conflict: consumers in this group have different subscriptions and will miss messages; use the same subscription for all of them"
        ),
        ServerEvent::AccessChanged(access) => info!(users = access.users().len(), "loaded users and ACLs"),
        ServerEvent::Repaired { at, len } => {
            warn!(position = at.0, length = len, "repaired a corrupt range of the commit log");
        }
        ServerEvent::Corruption { at, len } => {
            error!(
                position = at.0,
                length = len,
                "a range of the commit log is corrupt; its messages cannot be delivered, but other messages are unaffected"
            );
        }
        ServerEvent::KeptFileCorrupt { part, topic } => error!(
            file = %format_args!("kept/{part}"),
            %topic,
            "a file of kept messages is corrupt; unless a replica supplies an intact copy, readers skip its corrupt messages"
        ),
        ServerEvent::KeptFileRepaired { part } => {
            warn!(file = %format_args!("kept/{part}"), "repaired a corrupt file of kept messages");
        }
        ServerEvent::LightQueueSkipped { at, reason } => {
            warn!(position = at.0, "delivered a delayed or transactional message only to its topic: {reason}");
        }
        ServerEvent::MessagesLost(loss) => warn!("{}; {}", escape::line(&loss.to_string()), loss.explain().1),
        ServerEvent::TransactionDiscarded { topic, id } => warn!(
            %topic,
            ?id,
            "no producer committed or rolled back a transaction in time, so its message was moved to TRANS_CHECK_MAX_TIME_TOPIC; check that a producer is running and answers transaction checks"
        ),
        ServerEvent::StoreFailed { reason } => {
            error!(why = %reason, "the store failed and the broker is rejecting new messages; free disk space or repair the disk, then restart");
        }
        ServerEvent::Trimmed { start, segments, bytes, messages, reason } => {
            info!(
                ?reason,
                segments,
                bytes,
                messages,
                begin = start.0,
                "deleted old log segments under the retention policy"
            );
        }
        ServerEvent::DiskFull { used } => {
            warn!(
                used_percent = used,
                "the disk is nearly full, so the broker will reject new messages once the preallocated part of the commit log is full; free up disk space"
            );
        }
        ServerEvent::DiskRecovered { used } => {
            warn!(used_percent = used, "disk usage is below the limit again; accepting messages");
        }
        ServerEvent::LogFull { reason } => warn!("refusing new messages, because {reason}"),
        ServerEvent::LogRecovered => warn!("the log has space again; accepting messages"),
        ServerEvent::HeldMessagesDropped { topic, messages } => {
            warn!(%topic, messages, "the log or the disk is full; dropped messages that a bridge or another holding group has not committed");
        }
        other => info!(?other, "server event"),
    }
}
