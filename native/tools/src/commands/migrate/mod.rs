//! `skylark migrate`: moves topics, consumer groups and consumer offsets from another cluster.
//!
//! A run reads both clusters ([`inventory`]), checks and creates what the destination needs ([`plan`]), copies with a
//! bridge ([`copy`]) and finds the copies ([`index`]). A cutover also sets the consumer offsets ([`offsets`]), and
//! moves the [`pending`] messages. Each run saves its [`state`], so that the next one skips what has not changed. A dry
//! run applies the same checks to the copies that it expects, and estimates the [`downtime`].
//!
//! Invariants:
//! - The command changes no topic, message or offset of the source.
//! - All progress is stored at the destination, so a run can be interrupted at any point and repeated.
//! - A cutover succeeds only if it leaves nothing behind, except what `--allow` accepts.

mod copy;
mod downtime;
mod follow;
mod groups;
mod index;
mod inventory;
mod offsets;
mod pending;
mod plan;
mod report;
mod settings;
mod space;
mod state;
mod topic;
mod unreadable;

use std::time::Instant;

use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _};
use skylark_bridge::{Endpoint, LaneSummary, group_name, validate_name};
use skylark_core::record::crc;
use skylark_core::wire::sign::Credentials;

use self::copy::Lanes;
use self::downtime::Work;
use self::index::TopicIndex;
use self::inventory::{Connection, Inventory};
use self::pending::{Moved, Pending};
use self::plan::{Plan, TopicPlan};
use self::report::{Report, Risk};
use self::state::{State, StateLane};
use crate::args::cluster::{ClusterArgs, TlsArgs, parse_namesrv_arg};
use crate::args::paths;
use crate::shutdown::ShutdownSignal;
use crate::terminal::CommandError;

/// The number of topics, queues or groups that are processed concurrently.
const CONCURRENCY: usize = 16;

type Result<T> = std::result::Result<T, CommandError>;

/// Options for `skylark migrate`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  skylark migrate --from old:9876 -n new:9876 --dry-run\n  \
    skylark migrate --from old:9876 -n new:9876\n  \
    skylark migrate --from old:9876 -n new:9876 --expect broker-a,broker-b --cutover\n\n\
    Each run copies the messages that the destination lacks, and exits. The connection options are\n\
    for the destination. See docs/operate/migrate-from-apache.md.")]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct Migrate {
    /// Migrate only these topics and their consumer groups, instead of all.
    #[arg(long = "topic", short, value_name = "TOPIC,...", value_delimiter = ',')]
    topics: Vec<String>,
    /// Leave out these topics.
    #[arg(long, value_name = "TOPIC,...", value_delimiter = ',')]
    exclude: Vec<String>,
    /// Fail unless the source has these brokers. A cutover from Apache RocketMQ requires this option.
    #[arg(long, value_name = "BROKER,...", value_delimiter = ',')]
    expect: Vec<String>,
    /// Check the plan and estimate the downtime, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Copy the remaining messages, the consumer offsets, and the delayed messages, retries, dead letters and open transactions. Stop the applications first.
    #[arg(long)]
    cutover: bool,
    /// Turn these failed checks into warnings, or leave these kinds of pending messages at the source.
    #[arg(long, value_name = "CHECK,...", value_delimiter = ',')]
    allow: Vec<Risk>,
    /// In a cutover, move each group past the destination's own messages, such as test messages, that come before copies that it has consumed.
    #[arg(long)]
    skip_existing: bool,
    /// Name under which the destination stores the progress. The default depends on --from and --access-key.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Print the result as one line of JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    destination: ClusterArgs,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Source")]
struct SourceArgs {
    /// NameServer addresses of the source, separated by `;`. The port defaults to 9876.
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_namesrv_arg)]
    from: String,
    /// Access key (username) for the source.
    #[arg(long, value_name = "NAME", env = "ROCKETMQ_FROM_ACCESS_KEY", requires = "from_secret_key")]
    from_access_key: Option<String>,
    /// Secret key (password) for the source. Prefer the environment variable.
    #[arg(
        long,
        value_name = "SECRET",
        env = "ROCKETMQ_FROM_SECRET_KEY",
        hide_env_values = true,
        requires = "from_access_key"
    )]
    from_secret_key: Option<String>,
    /// Use TLS for the source.
    #[arg(long)]
    from_tls: bool,
    /// CA certificates (PEM) that verify the source's servers, instead of the system's. Implies --from-tls.
    #[arg(long, value_name = "FILE", value_parser = paths::parse_string)]
    from_tls_ca: Option<String>,
    /// Without --from-tls-ca, `false` accepts any certificate of the source.
    #[arg(long, value_name = "BOOL")]
    from_tls_verify: Option<bool>,
    /// Client certificate (PEM) for mutual TLS with the source.
    #[arg(long, value_name = "FILE", value_parser = paths::parse_string, requires = "from_tls_key")]
    from_tls_cert: Option<String>,
    /// Private key (PEM) for --from-tls-cert.
    #[arg(long, value_name = "FILE", value_parser = paths::parse_string, requires = "from_tls_cert")]
    from_tls_key: Option<String>,
}

/// The two clusters, as they were at the start of the run.
struct Migration {
    /// The name of the bridge.
    name: String,
    source: Inventory,
    destination: Inventory,
    is_cutover: bool,
    /// The state that the last run has saved, and the destination broker that stores it.
    saved: State,
    state_broker: String,
}

impl Migrate {
    pub(crate) async fn run(self) -> Result<()> {
        let ClusterArgs { namesrv, tls, auth } = &self.destination;
        let source = self.source.connection()?;
        let destination = connection(namesrv, auth.credentials()?, tls)?;
        // Lanes belong to a user, and a bridge skips the copies that an earlier migration made under its name.
        let user = destination.endpoint.credentials.as_ref().map_or("", |credentials| &credentials.access_key);
        let default_name = format!("migrate-{:08x}", crc(format!("{} {user}", self.source.from).as_bytes()));
        let name = self.name.clone().unwrap_or(default_name);
        validate_name(&name).map_err(|error| CommandError::Usage(error.0))?;

        let mut report = Report::new(&self, &name);
        let mut shutdown = ShutdownSignal::install()?;
        let result = tokio::select! {
            result = Box::pin(self.migrate(name, source, destination, &mut report)) => result,
            () = shutdown.wait() => Err(CommandError::Failed("interrupted; repeat the command to continue".into())),
        };
        report.finish(result)
    }

    async fn migrate(&self, name: String, from: Connection, to: Connection, report: &mut Report<'_>) -> Result<()> {
        let started = Instant::now();
        let source = Inventory::read(from).await.map_err(|error| {
            CommandError::Failed(format!("cannot read the source, whose options start with --from: {error}"))
        })?;
        let destination = Inventory::read(to).await;
        let destination =
            destination.map_err(|error| CommandError::Failed(format!("cannot read the destination: {error}")))?;
        let (saved, state_broker) = State::load(&destination, &name, report).await?;
        let migration = Migration { name, source, destination, is_cutover: self.cutover, saved, state_broker };

        let names = Plan::select(&migration, self, report)?;
        let mut pending = Pending::new(migration.saved.timers.clone());
        pending.read(&migration.source).await?;
        let plan = Plan::new(&migration, self, names, report).await?;
        pending.report(&migration.source, &plan, report).await?;
        let moved = Moved::read(&migration, &plan, &pending, report).await?;
        let result = if self.dry_run {
            migration.predict(&plan, &moved, started, report).await
        } else if report.has_errors() {
            Ok(())
        } else {
            migration.execute(&plan, pending, moved, report).await
        };
        report.inspected = migration.source.inspected.get() + migration.destination.inspected.get();
        result
    }
}

impl Migration {
    /// Checks the result that a run would have, and estimates the downtime.
    async fn predict(&self, plan: &Plan, moved: &Moved, started: Instant, report: &mut Report<'_>) -> Result<()> {
        // A topic that has failed the check `existing` would be read in full, only to fail it again.
        let is_usable = |topic: &&TopicPlan| report.allows(Risk::Existing) || topic.other_writer(&self.name).is_none();
        let topics: Vec<_> = plan.topics.iter().filter(is_usable).collect();
        let mut indexes = concurrently(topics.iter().map(|topic| TopicIndex::read(self, topic))).await?;
        let mut new_messages = 0;
        for index in &mut indexes {
            index.check_expired(report);
            new_messages += index.project();
            index.check(self, plan, moved, report).await?;
        }
        if new_messages > 0 {
            copy::can_keep_times(self, report).await?;
            space::check(self, &indexes, report).await?;
        }
        let offsets = offsets::translate(self, plan, indexes.iter(), report).await?.len();
        if topics.len() == plan.topics.len() {
            let pending_messages = report.pending.values().flat_map(|counts| counts.values()).sum();
            let work = Work { new_messages, pending_messages, offsets };
            report.estimate = Some((new_messages, downtime::estimate(self, plan, started.elapsed(), &work).await?));
        }
        Ok(())
    }

    async fn execute(&self, plan: &Plan, mut pending: Pending, moved: Moved, report: &mut Report<'_>) -> Result<()> {
        let lane = StateLane::new(&self.destination, &self.state_broker, &self.name)?;
        let mut state = State { timers: pending.timer_scans.clone(), ..self.saved.clone() };
        self.prepare(plan, &lane, &mut state).await?;
        let (indexes, lanes) = self.copy(plan, &moved, &mut state, report).await?;
        if !self.is_cutover {
            offsets::translate(self, plan, indexes.iter().filter(|index| index.has_other_messages()), report).await?;
        } else if !report.has_errors() {
            let commits = offsets::translate(self, plan, indexes.iter(), report).await?;
            plan.check_offsets(&self.source, report).await?;
            pending.check_producers(&self.source, plan, &moved, report).await?;
            pending.report_unknown(report);
            // The destination delivers the pending messages by itself, so they move last.
            if !report.has_errors() {
                offsets::commit(&self.destination, &commits).await?;
                plan.restore_write_queues(self).await?;
                pending.transfer(self, plan, &lanes, moved, report).await?;
                lane.save_cutover().await?;
                return self.remove_bridge().await;
            }
        }
        state.topics.extend(indexes.iter().map(|index| (index.topic.name.clone(), index.to_state())));
        lane.save(&state).await?;
        self.remove_bridge().await
    }

    /// Gives the destination the planned topics and groups.
    async fn prepare(&self, plan: &Plan, lane: &StateLane<'_>, state: &mut State) -> Result<()> {
        // An interrupted run must neither forget what it has created, nor lose its scan of the timers.
        state.followed = plan.followed(self, false);
        if !self.is_cutover || state.followed != self.saved.followed {
            lane.save(state).await?;
        }
        plan.apply(&self.destination).await?;
        let followed = plan.followed(self, true);
        if followed != state.followed {
            state.followed = followed;
            lane.save(state).await?;
        }
        plan.replace_brokers(self).await?;
        plan.start_queues(&self.destination).await
    }

    /// Copies the queues that have changed, and compares all queues with their copies.
    async fn copy<'a>(
        &'a self,
        plan: &'a Plan,
        moved: &Moved,
        state: &mut State,
        report: &mut Report<'_>,
    ) -> Result<(Vec<TopicIndex<'a>>, Lanes)> {
        let mut indexes = concurrently(plan.topics.iter().map(|topic| TopicIndex::read(self, topic))).await?;
        for index in &indexes {
            index.check_expired(report);
        }
        let changed = Plan::of_topics(indexes.iter().filter_map(TopicIndex::changed_part).collect());
        let started = Instant::now();
        let bridged = copy::run(self, &changed, moved, report).await?;
        state.rate.record(report.copied, started.elapsed());

        eprint_line!("Comparing the copies with the source.");
        concurrently(indexes.iter_mut().map(|index| index.refresh(&self.destination))).await?;
        let mut lanes = Lanes::new();
        for index in &indexes {
            let name = &index.topic.name;
            let missing = index.check(self, plan, moved, report).await?;
            index.describe(missing, report);
            let bridged = |lane: &LaneSummary| bridged.get(name)?.iter().find(|it| it.queue == lane.queue).cloned();
            let summaries = index.summaries().into_iter().map(|lane| bridged(&lane).unwrap_or(lane));
            lanes.insert(name.clone(), summaries.collect());
        }
        Ok((indexes, lanes))
    }

    /// Deletes the bridge's consumer group, unless it has dead letters. The lanes remain for the next run.
    async fn remove_bridge(&self) -> Result<()> {
        let cluster = &self.destination.cluster;
        let group = group_name(&self.name);
        if cluster.dead_letter_queues(Some(&group)).await.is_empty() {
            cluster.delete_group(&group, true).await;
        }
        super::scope::check_complete(cluster)
    }
}

impl SourceArgs {
    fn connection(&self) -> Result<Connection> {
        let keys = self.from_access_key.as_ref().zip(self.from_secret_key.as_ref());
        let tls = TlsArgs {
            tls: self.from_tls,
            tls_ca: self.from_tls_ca.clone(),
            tls_verify: self.from_tls_verify,
            tls_cert: self.from_tls_cert.clone(),
            tls_key: self.from_tls_key.clone(),
        };
        connection(&self.from, keys.map(|(name, secret)| Credentials::new(name, secret)), &tls)
    }
}

fn connection(namesrvs: &str, credentials: Option<Credentials>, tls: &TlsArgs) -> Result<Connection> {
    let endpoint = Endpoint { credentials, ..Endpoint::new(namesrvs.split(';').map(Into::into).collect()) };
    Ok(Connection { endpoint, tls: tls.connector()? })
}

/// Runs [`CONCURRENCY`] tasks at a time, and returns their results in order.
async fn concurrently<T>(tasks: impl Iterator<Item = impl Future<Output = Result<T>>>) -> Result<Vec<T>> {
    futures::stream::iter(tasks).buffered(CONCURRENCY).try_collect().await
}
