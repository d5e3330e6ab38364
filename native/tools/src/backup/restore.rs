//! Restores a backup into a running cluster.
//!
//! One node of each broker stages the new store while it keeps serving. Then that node restarts on it, and its Raft peers on
//! empty stores, from which they copy it.
//!
//! Invariants:
//! - No broker changes before every store is staged.
//! - A restarted node ignores the peers that still have their former stores, so an interrupted command can be repeated.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use skylark_admin::Invocation;
use skylark_admin::diagnosis::diagnose;
use skylark_admin::diagnosis::replication::RaftGroup;
use skylark_admin::diagnosis::survey::{self, Details, ReplicaSet, Survey};
use skylark_core::settings::format_size;
use tokio::sync::mpsc;

use super::BrokerInfo;
use super::file::BackupFile;
use super::http::{Client, Restart};
use crate::args::cluster::ClusterArgs;
use crate::commands::scope::{print_notes, print_sentence};
use crate::commands::status::probe::{DEFAULT_TIMEOUT, Patience};
use crate::terminal::confirm::Confirmation;
use crate::terminal::{CommandError, escape, pluralize, print_line};

/// The time to wait for the restarted brokers.
const RESTART_TIMEOUT: Duration = Duration::from_mins(10);
/// The number of chunks that wait for the connection.
const BUFFERED_CHUNKS: usize = 4;

/// The nodes that get one broker's store.
struct Target {
    broker: BrokerInfo,
    recipient: String,
    /// The start of the recipient's current run.
    booted_at: Option<i64>,
    /// The size of its current log, in bytes.
    log: u64,
    /// The other nodes of its Raft group. A slave notices the new store by itself.
    peers: Vec<String>,
}

/// Replaces the stores of `brokers`, which must be running.
pub async fn restore(
    mut file: BackupFile,
    brokers: Vec<BrokerInfo>,
    cluster: &ClusterArgs,
    confirmation: Confirmation,
) -> Result<(), CommandError> {
    let prober = cluster.invocation(Some(DEFAULT_TIMEOUT))?;
    let survey = survey::collect(&prober, &[]).await;
    let targets = brokers.into_iter().map(|broker| Target::find(&survey, broker)).collect::<Result<Vec<_>, _>>()?;
    print_line("Plan:");
    targets.iter().for_each(Target::print_plan);
    let effect = "This returns these brokers to the backup's state. Each node keeps its current store as replaced-N.";
    confirmation.ask(effect, "restore")?;
    let client = Client::new(cluster)?;
    for target in &targets {
        file = target.upload(&client, file).await?;
    }
    let restarts = targets.iter().flat_map(|target| {
        target.peers.iter().map(|peer| (peer, Restart::Reset)).chain([(&target.recipient, Restart::Switch)])
    });
    let restarts = restarts.map(async |(address, restart)| {
        let failed = |error| failed(&format!("cannot restart {address}: {error}; repeat the command when it is up"));
        client.restart(address, restart).await.map_err(failed)
    });
    join_all(restarts).await.into_iter().collect::<Result<(), _>>()?;
    wait_for_masters(&prober, &targets).await
}

impl Target {
    fn find(survey: &Survey, broker: BrokerInfo) -> Result<Self, CommandError> {
        let name = &broker.name;
        let set = survey.sets.iter().find(|set| set.name == *name);
        let any_node = || set?.responding().find(|(_, details)| details.is_raft());
        let Some((set, (recipient, details))) = set.and_then(|set| Some((set, set.master().or_else(any_node)?))) else {
            let cause = diagnose(survey).problems.first().map_or_default(|it| format!(" ({})", it.message));
            return Err(failed(&format!(
                "no master or Raft node of {name} responds{cause}; start it, on an empty directory if its store is lost or retired. To \
                 restore only one broker, pass --name"
            )));
        };
        if broker.is_raft && !details.is_raft() {
            return Err(failed(&format!(
                "{name} was a Raft group, and only a Raft node can apply the latest changes in its log; start it with --peers, \
                 for which one host is enough"
            )));
        }
        let mut peers = Vec::new();
        if let Some(group) = RaftGroup::from_set(set) {
            // A node that an interrupted restore has restarted is not registered.
            let departed = survey.namesrvs.iter().flat_map(|it| &it.remembered).filter(|it| it.name == *name);
            peers.extend(set.responding().map(|(node, _)| node.address.clone()));
            if peers.len() < group.members.len() {
                peers.extend(departed.map(|it| it.address.clone()).filter(|address| is_listening(address)));
            }
            peers.sort();
            peers.dedup();
            if peers.len() < group.members.len() {
                return Err(failed(&format!(
                    "only {} of the {} members of {name} respond; start the others, on empty directories if their stores are lost",
                    peers.len(),
                    group.members.len()
                )));
            }
            check_member_lists(set, peers.len())?;
            peers.retain(|address| *address != recipient.address);
        }
        let [start, end] =
            ["commitLogMinOffset", "commitLogMaxOffset"].map(|key| details.statistic(key).unwrap_or(0_u64));
        let recipient = recipient.address.clone();
        Ok(Self { broker, recipient, booted_at: booted_at(details), log: end.saturating_sub(start), peers })
    }

    fn print_plan(&self) {
        let Self { broker, recipient, log, peers, .. } = self;
        let log = format_size(*log);
        print_sentence(&format!(
            "  Replace the store of {} at {recipient}, which has {log} of commit log",
            broker.name
        ));
        for peer in peers {
            print_sentence(&format!("  Restart {peer} on an empty store, so that it copies the restored one"));
        }
    }

    async fn upload(&self, client: &Client, mut file: BackupFile) -> Result<BackupFile, CommandError> {
        let Self { broker, recipient, .. } = self;
        let users = file.read_users(broker)?.unwrap_or_default();
        let (chunks, body) = mpsc::channel(BUFFERED_CHUNKS);
        let sending = tokio::task::spawn_blocking(move || file.send_store(&users, &chunks).map(|()| file));
        let staged = client.upload(recipient, body).await;
        let file = sending.await??;
        let staged = staged.map_err(|error| {
            failed(&format!("cannot restore {} at {recipient}: {error}. No broker was changed", broker.name))
        })?;
        print_notes(staged.warnings);
        print_sentence(&format!(
            "{recipient} has received {} of {}.",
            pluralize(staged.messages, "message"),
            broker.name
        ));
        Ok(file)
    }

    fn is_restored(&self, survey: &Survey) -> bool {
        let set = survey.sets.iter().find(|set| set.name == self.broker.name);
        let recipient = set.and_then(|set| set.responding().find(|(node, _)| node.address == self.recipient));
        recipient.is_some_and(|(_, details)| booted_at(details) != self.booted_at)
            && set.is_some_and(|it| it.master().is_some())
    }
}

/// Fails unless the settings of a group's `count` nodes list exactly these. The restored group forms from the settings, and
/// would wait forever for a former member.
fn check_member_lists(set: &ReplicaSet, count: usize) -> Result<(), CommandError> {
    let list_of = |details: &Details| {
        let mut lists = ["peers", "dLegerPeers"].into_iter().filter_map(|key| Some((key, details.settings.get(key)?)));
        let (key, list) = lists.find(|(_, list)| !list.is_empty())?;
        Some((key, list.split([',', ';']).map(|entry| entry.trim().to_owned()).collect::<BTreeSet<_>>()))
    };
    let lists: Vec<_> = set.responding().filter_map(|(_, details)| list_of(details)).collect();
    let is_outdated = |(key, list): &&(&str, BTreeSet<String>)| {
        list.len() != count || lists.iter().any(|(other_key, other)| other_key == key && other != list)
    };
    lists.iter().find(is_outdated).map_or(Ok(()), |(key, _)| {
        Err(failed(&format!(
            "the members of {} have changed since a node's start, so nothing was restored; list the current members in {key} on \
             each node, restart one node at a time, and repeat the command",
            set.name
        )))
    })
}

async fn wait_for_masters(prober: &Invocation, targets: &[Target]) -> Result<(), CommandError> {
    let names = targets.iter().map(|target| &*target.broker.name).collect::<Vec<_>>().join(", ");
    let mut patience = Patience::new(RESTART_TIMEOUT);
    loop {
        let survey = survey::collect(prober, &[]).await;
        let Some(target) = targets.iter().find(|target| !target.is_restored(&survey)) else { break };
        let brokers = survey.sets.iter().flat_map(|set| &set.brokers).map(|it| it.details.as_ref().err());
        let mut errors = survey.namesrvs.iter().map(|it| it.brokers.as_ref().err()).chain(brokers).flatten();
        if errors.any(skylark_admin::CommandError::is_denial) {
            print_notes(vec![
                "warning: the restored users refuse your credentials; use those of the backup's time".into(),
            ]);
            break;
        }
        if !patience.wait(&format!("{} is restarting", target.broker.name)).await {
            return Err(failed(&format!(
                "{} has no master yet; read the log of {}",
                target.broker.name, target.recipient
            )));
        }
    }
    print_sentence(&format!("Restored {names}. Next:"));
    print_line(
        "  1. Run `skylark status --wait 1h`. If it reports the loss of later messages, add --acknowledge.\n  \
         2. Delete replaced-N in each data directory when you no longer need the former store.",
    );
    Ok(())
}

fn booted_at(details: &Details) -> Option<i64> {
    details.statistic("bootTimestamp")
}

fn is_listening(address: &str) -> bool {
    let addresses = std::net::ToSocketAddrs::to_socket_addrs(address).into_iter().flatten();
    addresses.into_iter().any(|address| std::net::TcpStream::connect_timeout(&address, DEFAULT_TIMEOUT).is_ok())
}

fn failed(message: &str) -> CommandError {
    CommandError::Failed(escape::line(message))
}
