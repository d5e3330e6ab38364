//! `skylark peers replace`: replaces one host of a cluster from `skylark config init`.
//!
//! Invariants:
//! - Each step follows from the state of the group and the files, so an interrupted command can be repeated.
//! - The new member is added before the old one is removed, so the highest ID only grows and no ID is used twice.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use skylark_admin::CommandError::Refused;
use skylark_admin::Invocation;
use skylark_admin::diagnosis::diagnose;
use skylark_admin::diagnosis::replication::{RaftGroup, RaftPeer};
use skylark_admin::diagnosis::survey::{self, Details, ReplicaSet};
use skylark_core::config::raft::{member_name, parse_member, parse_members};
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::Request;
use skylark_tools::args::cluster::ClusterArgs;
use skylark_tools::args::paths;
use skylark_tools::args::time::parse_std_duration;
use skylark_tools::commands::scope::print_sentence;
use skylark_tools::commands::status::probe::{DEFAULT_TIMEOUT, Patience};
use skylark_tools::terminal::confirm::Confirmation;
use skylark_tools::terminal::{CommandError, escape, print_line};

use crate::cli::commands::config::{HostFiles, Renew, parse_name};
use crate::cli::peers::list::HostName;

#[derive(Debug, Args)]
pub(super) struct Replace {
    /// Directory that `skylark config init` wrote.
    #[arg(value_parser = paths::parser())]
    dir: PathBuf,
    /// Host to remove, as `peers` lists it. The command asks for confirmation if the host is running.
    #[arg(value_parser = parse_name)]
    old: HostName,
    /// Name or IP address of the new host, which you start afterward.
    #[arg(value_parser = parse_name)]
    new: HostName,
    /// Maximum time to wait for a leader, and for its changes.
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = parse_std_duration)]
    wait: Duration,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// The changes that the Raft group still needs.
struct Plan {
    /// The address for requests to the leader.
    leader: String,
    /// The new member, as `ID-HOST:PORT`.
    add: Option<String>,
    remove: Option<RaftPeer>,
}

impl Replace {
    pub(super) async fn run(self) -> Result<(), CommandError> {
        let Self { old, new, .. } = &self;
        let files = HostFiles::read(&self.dir)?;
        let is_old_listed = files.lists(old);
        let prober = self.cluster.invocation(Some(DEFAULT_TIMEOUT))?;
        // The files list only the hosts of the first group.
        let is_added_group = !is_old_listed && !files.lists(new) && self.is_in_added_group(&prober).await;
        let files = if is_added_group { files } else { files.replace_host(old, new)? };
        let mut patience = Patience::new(self.wait);
        let plan = self.plan(&prober, &files, &mut patience).await?;
        if !is_old_listed && plan.add.is_none() && plan.remove.is_none() {
            print_line(&format!(
                "Nothing to do: {new} is already a member, and {old} is not. If this is not a repeated command, check the \
                 addresses; the host to remove comes first."
            ));
            return Ok(());
        }
        super::rekey::check_directory(&self.dir, &self.cluster, &plan.leader).await?;
        self.confirm(&plan, is_added_group)?;
        if self.confirmation.dry_run {
            print_line("Dry run: nothing was changed.");
            return Ok(());
        }
        Renew { dir: self.dir.clone(), names: vec![new.clone()] }.renew()?;
        self.change_members(&prober, &files, plan, &mut patience).await?;
        let dir = self.dir.display();
        if is_added_group {
            print_line(&format!(
                "Replaced {old} by {new}. The group tolerates one failure fewer until {new} has the data. Next:\n  \
                 1. Replace {old} by {new} in the peers of this group's hosts.\n  \
                 2. Copy {dir}/server to {new}, and start it."
            ));
            return Ok(());
        }
        files.write()?;
        print_line(&format!(
            "Replaced {old} by {new}. The group tolerates one failure fewer until {new} has the data. Next:\n  \
             1. Copy {dir}/server to all hosts, and start the new host {new}.\n  \
             2. Source {dir}/admin.env again.\n  \
             3. Restart each other host after `skylark peers can-stop HOST`, so that it registers with the new NameServer."
        ));
        Ok(())
    }

    /// Returns whether one of the two hosts is a member of a group that `join` has added.
    async fn is_in_added_group(&self, prober: &Invocation) -> bool {
        let survey = survey::collect(prober, &[]).await;
        let is_added = |set: &&ReplicaSet| set.responding().any(|(_, details)| is_added(details));
        survey.sets.iter().filter(is_added).filter_map(RaftGroup::from_set).any(|group| self.has_either_host(&group))
    }

    fn has_either_host(&self, group: &RaftGroup) -> bool {
        group.members.iter().any(|member| [&self.old, &self.new].contains(&&HostName::of(&member.address)))
    }

    /// Prints the plan, and asks before it removes a running member.
    fn confirm(&self, plan: &Plan, is_added_group: bool) -> Result<(), CommandError> {
        let Self { old, new, .. } = self;
        print_line(&format!("Plan:\n  Add {new} to the certificate"));
        if let Some(member) = &plan.add {
            print_sentence(&format!("  Add the member {member}"));
        }
        if let Some(RaftPeer { id, address, state, .. }) = &plan.remove {
            print_sentence(&format!("  Remove the member {id}-{address}, whose state is {state}"));
        }
        if !is_added_group {
            print_line(&format!("  Replace {old} by {new} in the files in {}", self.dir.display()));
        }
        match &plan.remove {
            Some(member) if member.state == "leader" => Err(CommandError::Failed(format!(
                "{old} is the leader, so nothing was changed; stop it after `skylark peers can-stop {old}`, then repeat the command"
            ))),
            Some(member) if !member.is_down() => self.confirmation.ask(
                &format!(
                    "{old} is running. Without it, the group tolerates one failure fewer until {new} has the data."
                ),
                &old.to_string(),
            ),
            _ => Ok(()),
        }
    }

    async fn change_members(
        &self,
        prober: &Invocation,
        files: &HostFiles,
        mut plan: Plan,
        patience: &mut Patience,
    ) -> Result<(), CommandError> {
        loop {
            let (request, done) = match (&plan.add, &plan.remove) {
                (Some(member), _) => (Request::AddMember { member }, format!("Added the member {member}.")),
                (_, Some(RaftPeer { id, .. })) => {
                    (Request::RemoveMember { member: id }, format!("Removed the member {id}."))
                }
                (None, None) => return Ok(()),
            };
            match prober.request(&plan.leader, &request).await {
                Ok(_) => print_sentence(&done),
                Err(error @ Refused(Code::NO_PERMISSION, ..)) => return Err(error.into()),
                Err(error) => wait(patience, &error.to_string()).await?,
            }
            plan = self.plan(prober, files, patience).await?;
        }
    }

    /// Waits until the group has a leader, and returns the changes that it needs.
    async fn plan(
        &self,
        prober: &Invocation,
        files: &HostFiles,
        patience: &mut Patience,
    ) -> Result<Plan, CommandError> {
        loop {
            let survey = survey::collect(prober, &[]).await;
            if let Some(plan) = survey.sets.iter().find_map(|set| self.plan_for(set, files)) {
                return Ok(plan);
            }
            let problems = diagnose(&survey).problems;
            let cause = problems.first().map_or_default(|problem| format!(" ({})", problem.message));
            wait(patience, &format!("no Raft group on the hosts in peers has a responding leader{cause}")).await?;
        }
    }

    /// Returns `None` unless `set` is the Raft group of the listed hosts, and has a leader.
    fn plan_for(&self, set: &ReplicaSet, files: &HostFiles) -> Option<Plan> {
        let group = RaftGroup::from_set(set).filter(|group| group.has_quorum)?;
        let (leader, details) = set.master()?;
        let own = group.members.iter().find(|member| member.state == "leader")?;
        let host = HostName::of(&own.address);
        let is_selected = if files.lists(&self.new) {
            !is_added(details) && (host == self.old || files.lists(&host))
        } else {
            is_added(details) && self.has_either_host(&group)
        };
        details.setting::<String>("peers").filter(|peers| !peers.is_empty() && is_selected)?;
        let port = own.address.rsplit_once(':')?.1.parse().ok()?;
        // The leader's settings still have any member that `removeMember` has removed since its start.
        let configured = details.settings.get("dLegerPeers").and_then(|text| parse_members(text).ok());
        let ids = group.members.iter().filter_map(|member| parse_member(&member.id).ok());
        let id = ids.chain(configured.into_iter().flatten().map(|(id, _)| id)).max()? + 1;
        let has_new = group.members.iter().any(|member| HostName::of(&member.address) == self.new);
        Some(Plan {
            leader: leader.address.clone(),
            add: (!has_new).then(|| format!("{}-{}", member_name(id), self.new.with_port(port))),
            remove: group.members.into_iter().find(|member| HostName::of(&member.address) == self.old),
        })
    }
}

fn is_added(details: &Details) -> bool {
    details.settings.get("join").is_some_and(|namesrvs| !namesrvs.is_empty())
}

async fn wait(patience: &mut Patience, reason: &str) -> Result<(), CommandError> {
    let failure =
        || CommandError::Failed(escape::line(&format!("{reason}; see `skylark status`, then repeat the command")));
    patience.wait(reason).await.then_some(()).ok_or_else(failure)
}
