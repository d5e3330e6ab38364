//! Copies the messages that the source had at the start of the run.
//!
//! Topics beyond the limits of one bridge are copied in batches. A lane's name does not depend on the other topics of
//! its bridge, so the batches can differ between runs.

use std::time::{Duration, Instant};

use skylark_admin::CommandError::Refused;
use skylark_bridge::{BridgeConfig, LaneSummary, MAX_LANES, Mapping};
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::wire::body::bridge::{BridgeState, MAX_TOPICS};
use skylark_core::wire::body::drain::DrainStatus;
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::{Admin, Body, Request};

use super::inventory::{Connection, PROGRESS_INTERVAL, QueueId, count};
use super::pending::Moved;
use super::plan::{Plan, TopicPlan};
use super::report::Report;
use super::{Migration, Result};
use crate::bridge_driver::{Access, Dialer, RunningBridge};
use crate::commands::disk_watch;
use crate::terminal::{CommandError, pluralize};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The time without progress after which a topic that is offline or paused fails the run.
const STALL_TIMEOUT: Duration = Duration::from_mins(1);

/// The lanes of each topic.
pub(super) type Lanes = OrdMap<String, Vec<LaneSummary>>;

pub(super) async fn run(migration: &Migration, plan: &Plan, moved: &Moved, report: &mut Report<'_>) -> Result<Lanes> {
    let mut rest = &plan.topics[..];
    let mut lanes = Lanes::new();
    let mut disk_limit = Box::pin(disk_watch::wait_for_limit(&migration.destination.cluster));
    let keeps_times = can_keep_times(migration, report).await?;
    while !rest.is_empty() {
        let mut queues = 0;
        let fitting = rest.iter().take(MAX_TOPICS / 2).take_while(|topic| {
            queues += topic.queues.len();
            // The cost of each response grows with the number of lanes in its bridge.
            queues <= MAX_LANES / 8
        });
        let batch;
        (batch, rest) = rest.split_at(fitting.count().max(1));
        let bridge = start_bridge(migration, batch, moved, keeps_times)?;
        let result = tokio::select! {
            result = wait_for_copies(&bridge, batch, (total(rest), total(&plan.topics))) => result,
            cause = &mut disk_limit => Err(CommandError::Failed(format!("stopped copying: {cause}, then repeat the command"))),
        };
        bridge.stop().await;
        lanes.extend(lanes_of(&bridge));
        for topic in bridge.status().topics {
            report.copied += topic.copied;
            if topic.lost > 0 {
                let lost = pluralize(topic.lost, "message");
                report.warn(format!("the source deleted {lost} of topic {} before the copy", topic.source));
            }
        }
        result?;
    }
    Ok(lanes)
}

/// Returns whether every destination broker lets this user keep the born and store times, and warns if not.
pub(super) async fn can_keep_times(Migration { destination, .. }: &Migration, report: &mut Report<'_>) -> Result<bool> {
    let status = Request::Admin(Admin::DrainStatus { query: Body(&[]) });
    // The times need the same permission as an import, and an empty import stores nothing.
    let import = Request::Admin(Admin::ImportRecords { source: "migrate", drain: None, records: Body(&[]) });
    for (name, master) in &destination.masters {
        let cluster = &destination.cluster;
        let broker = &master.broker;
        let remedy = if let Err(Refused(Code::NO_PERMISSION, ..)) = cluster.request(broker, &import).await {
            "use a super user"
        } else {
            match cluster.find(broker, &status, &[Code::REQUEST_CODE_NOT_SUPPORTED, Code::NO_PERMISSION]).await? {
                Some(response) if DrainStatus::decode(&response.body).is_ok_and(|it| it.accepts_transfers) => continue,
                _ => "upgrade it, and use a super user",
            }
        };
        report.warn(format!(
            "the copies get new store times and inexact born times, because broker {name} does not let this command set them; {remedy}"
        ));
        return Ok(false);
    }
    Ok(true)
}

fn start_bridge(
    Migration { name, source, destination, .. }: &Migration,
    topics: &[TopicPlan],
    moved: &Moved,
    keeps_times: bool,
) -> Result<RunningBridge> {
    let local = &destination.connection;
    let remote = &source.connection;
    let config = BridgeConfig {
        inbound: topics.iter().map(|topic| Ok(Mapping::parse(&topic.name)?)).collect::<Result<_>>()?,
        standalone: true,
        drain: true,
        keeps_times,
        excluded: moved.delayed.clone(),
        queues: topics.iter().flat_map(TopicPlan::source_queues).collect(),
        ..BridgeConfig::new(name, local.endpoint.clone(), remote.endpoint.clone())
    };
    let access = |connection: &Connection| Access { dialer: Dialer::local(connection.tls.clone(), None), tokens: None };
    Ok(RunningBridge::start(config, access(local), access(remote))?)
}

/// `later` and `total` are the numbers of messages in the later batches and in all batches.
async fn wait_for_copies(bridge: &RunningBridge, topics: &[TopicPlan], (later, total): (u64, u64)) -> Result<()> {
    let mut printed_at = Instant::now();
    let mut advanced_at = Instant::now();
    let mut finished = OrdSet::new();
    let mut least_remaining = u64::MAX;
    while finished.len() < topics.len() {
        tokio::time::sleep(POLL_INTERVAL).await;
        let status = bridge.status();
        let lanes = lanes_of(bridge);
        let mut remaining = later;
        let mut blocked = None;
        for (topic, status) in topics.iter().zip(status.topics) {
            let (behind, has_grown) = progress(topic, lanes.get(&topic.name).map_or(&[], Vec::as_slice));
            // A topic with running producers may never be synced.
            if status.state == BridgeState::Synced || status.state.is_up() && has_grown && behind == 0 {
                finished.insert(&topic.name);
            } else if !status.state.is_up() && !finished.contains(&topic.name) {
                blocked = Some((&topic.name, status.error.unwrap_or_else(|| status.state.name().into())));
            }
            remaining += behind;
        }
        if remaining < least_remaining {
            least_remaining = remaining;
            advanced_at = Instant::now();
        } else if let Some((topic, cause)) = blocked.as_ref().filter(|_| advanced_at.elapsed() > STALL_TIMEOUT) {
            let cause = cause.trim_end_matches("; the bridge keeps retrying");
            return Err(CommandError::Failed(format!("cannot copy topic {topic}: {cause}; then repeat the command")));
        }
        if printed_at.elapsed() >= PROGRESS_INTERVAL {
            eprint_line!("Copied {} of {}.", total - remaining, pluralize(total, "message"));
            if let Some((topic, cause)) = blocked.filter(|_| advanced_at < printed_at) {
                eprint_line!("Waiting for topic {topic}: {cause}.");
            }
            printed_at = Instant::now();
        }
    }
    Ok(())
}

/// Returns the number of planned messages that are not copied yet, and whether any newer message is.
fn progress(topic: &TopicPlan, lanes: &[LaneSummary]) -> (u64, bool) {
    let mut behind = total(std::slice::from_ref(topic));
    let mut has_grown = false;
    for LaneSummary { queue, offset, .. } in lanes {
        if let (Some(planned), Some(offset)) = (topic.queues.get(&(queue.broker.clone(), queue.id)), *offset) {
            behind -= count(&(planned.start..planned.end.min(offset as i64)));
            has_grown |= offset as i64 > planned.end;
        }
    }
    (behind, has_grown)
}

pub(super) fn find_lane<'a>(lanes: &'a Lanes, topic: &str, (broker, id): &QueueId) -> Option<&'a LaneSummary> {
    lanes.get(topic)?.iter().find(|lane| lane.queue.broker == *broker && lane.queue.id == *id)
}

fn lanes_of(bridge: &RunningBridge) -> Lanes {
    let mut lanes = Lanes::new();
    for lane in bridge.lanes() {
        lanes.entry(lane.queue.topic.clone()).or_default().push(lane);
    }
    lanes
}

fn total(topics: &[TopicPlan]) -> u64 {
    topics.iter().flat_map(|topic| topic.queues.values()).map(count).sum()
}
