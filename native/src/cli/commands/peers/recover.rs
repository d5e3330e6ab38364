//! `skylark peers recover`: continues a Raft group from one survivor.
//!
//! The survivor with the newest log becomes the only member of a new group. Any other survivors then restart on empty
//! stores, and join it. A repeated command finds that the group has a leader, and changes nothing.

use std::time::Duration;

use clap::Args;
use skylark_admin::Invocation;
use skylark_admin::diagnosis::replication::{RaftGroup, member_id};
use skylark_admin::diagnosis::survey::{self, Details, ReplicaSet};
use skylark_core::settings::format_size;
use skylark_tools::args::cluster::ClusterArgs;
use skylark_tools::args::time::{format_timestamp, now_ms, parse_std_duration};
use skylark_tools::backup::http::{Client, Restart};
use skylark_tools::commands::scope::print_sentence;
use skylark_tools::commands::status::probe::{DEFAULT_TIMEOUT, Patience};
use skylark_tools::terminal::confirm::Confirmation;
use skylark_tools::terminal::table::format_age;
use skylark_tools::terminal::{CommandError, escape, print_line};

/// A node that has had no contact with a peer reports the time of its own start, give or take this many ms.
const START_MS: i64 = 1000;

#[derive(Debug, Args)]
pub(super) struct Recover {
    /// Broker name of the group.
    broker: String,
    /// Maximum time to wait until the survivors have noticed the loss, and until the new group has a leader.
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = parse_std_duration)]
    wait: Duration,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl Recover {
    pub(super) async fn run(self) -> Result<(), CommandError> {
        let name = &self.broker;
        let prober = self.cluster.invocation(Some(DEFAULT_TIMEOUT))?;
        let Some((set, group)) = self.find_group(&prober).await else {
            return Err(failed(&format!(
                "no node of a Raft group {name} responds; check the name with `skylark status`, and start a surviving node. \
                 If none has survived, use `skylark restore`"
            )));
        };
        if group.has_quorum {
            print_sentence(&format!("Nothing to do: a majority of the members of {name} is up."));
            return Ok(());
        }
        let (survivor, details) =
            set.responding().max_by_key(|(_, it)| log_end(it)).ok_or_else(|| failed("no survivor"))?;
        let others: Vec<_> =
            set.responding().map(|(it, _)| &it.address).filter(|it| **it != survivor.address).collect();
        print_plan(&group, &survivor.address, details, &others);
        let effect = format!("This gives up the messages that only the lost members of {name} have.");
        self.confirmation.ask(&effect, name)?;
        if self.confirmation.dry_run {
            print_line("Dry run: nothing was changed.");
            return Ok(());
        }
        // The confirmation can take minutes.
        if self.find_group(&prober).await.is_none_or(|(_, group)| group.has_quorum) {
            return Err(failed("the group has changed meanwhile, so nothing was done; see `skylark status`"));
        }
        let client = Client::new(&self.cluster)?;
        let mut patience = Patience::new(self.wait);
        while let Err(error) = client.restart(&survivor.address, Restart::Lead).await {
            let reason = format!("{}: {error}", survivor.address);
            if error.kind() != std::io::ErrorKind::ResourceBusy || !patience.wait(&reason).await {
                return Err(failed(&format!("cannot recover {name} from {reason}")));
            }
        }
        for address in others {
            let reset = client.restart(address, Restart::Reset).await;
            reset
                .map_err(|error| failed(&format!("cannot reset {address}: {error}; start it on an empty directory")))?;
        }
        while !self.find_group(&prober).await.is_some_and(|(_, it)| it.has_quorum && it.leader.is_some()) {
            if !patience.wait(&format!("{} is restarting", survivor.address)).await {
                return Err(failed(&format!("{name} has no leader yet; read the log of {}", survivor.address)));
            }
        }
        print_sentence(&format!("Recovered {name}. It tolerates no failure until it has three members again. Next:"));
        print_line(
            "  Start each lost host on an empty data directory. For one with a new address, run `skylark peers replace` first.",
        );
        Ok(())
    }

    async fn find_group(&self, prober: &Invocation) -> Option<(ReplicaSet, RaftGroup)> {
        let set = survey::collect(prober, &[]).await.sets.into_iter().find(|set| set.name == self.broker)?;
        RaftGroup::from_set(&set).map(|group| (set, group))
    }
}

fn print_plan(group: &RaftGroup, survivor: &str, details: &Details, others: &[&String]) {
    let id = member_id(details).unwrap_or_default();
    let (_, end) = log_end(details);
    print_line("Plan:");
    print_sentence(&format!(
        "  Continue {} from {id} at {survivor}, whose log ends at {}",
        group.name,
        format_size(end)
    ));
    for member in group.members.iter().filter(|member| member.is_down()) {
        print_sentence(&format!("  Remove the member {}-{}, whose store can never rejoin", member.id, member.address));
    }
    for address in others {
        print_sentence(&format!("  Restart {address} on an empty store, and keep its current one as replaced-N"));
    }
    let contacts = details.replication["raft"]["members"].as_array().into_iter().flatten();
    let lost = contacts.filter(|it| group.members.iter().any(|member| member.is_down() && it["id"] == *member.id));
    let contact = lost.filter_map(|it| it["lastContactMs"].as_i64()).min().map(|ms| now_ms() - ms);
    let booted_at = details.statistic("bootTimestamp").unwrap_or(0_i64);
    print_sentence(&format!("Any messages and offsets that the group has acknowledged without {id} are lost."));
    print_sentence(&match contact.filter(|at| *at > booted_at + START_MS) {
        Some(at) => {
            format!("{id} last heard from a lost member {}, at {}.", format_age(now_ms(), at), format_timestamp(at))
        }
        None => format!("{id} has not heard from a lost member since its start, so it may be far behind."),
    });
}

/// Returns the term of a node's last entry, and the end of its log.
fn log_end(details: &Details) -> (u64, u64) {
    (details.statistic("lastEntryTerm").unwrap_or(0), details.statistic("commitLogMaxOffset").unwrap_or(0))
}

fn failed(message: &str) -> CommandError {
    CommandError::Failed(escape::line(message))
}
