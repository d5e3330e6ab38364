//! Empties a broker and retires it; see docs/internals/drain.md.
//!
//! A drain is a series of *rounds*. Each round reads the state of the brokers and does the work that is left, so the
//! caller can resume after any interruption or error with a newly discovered [`Cluster`].

mod history;
mod lite;
mod messages;
mod survey;

use skylark_core::ordered::OrdSet;
use skylark_core::time::Unix;
use skylark_core::topic_attributes::TopicPolicy;
use skylark_core::wire::body::GroupConfig;
use skylark_core::wire::body::drain::{
    DrainAction, DrainState, DrainStep, GroupPosition, LITE_MOVED, Obligation, ObligationKind,
};
use skylark_core::wire::body::placement::{KEYS_MOVING, LITE_SINCE, WRITE};
use skylark_core::wire::body::storage::PREVIOUS_RETENTION;
use skylark_core::wire::body::transfer::is_transfer_attribute;
use skylark_core::wire::request::{Admin, Body, Request};
use skylark_core::wire::types::TopicConfig;

use self::survey::{DrainSurvey, is_writable};
use super::retention::has_history;
use super::topic::settings_of;
use super::topic::{is_lite, lite_since};
use super::{Broker, Cluster, KeyMove, Result, TopicChange, TopicHistory, is_system_group};
use crate::discovery::catalog::CatalogView;
use crate::topic_attributes::RETENTION_ATTRIBUTES;
use crate::{AdminResponse, CommandError};

const KEY_POLL_MS: u64 = 200;
/// The interval of polls during which sends may be paused, in ms.
const SHORT_POLL_MS: u64 = 50;
/// The time in which readers without a group, which brokers do not track, can get the last messages, in ms.
pub const READER_GRACE_MS: u64 = 2000;
const OFFSETS_PER_STEP: usize = 4096;

/// The clock and the progress output of a drain.
pub trait DrainHost {
    fn now(&self) -> Unix;
    fn sleep(&self, ms: u64) -> impl Future<Output = ()>;
    /// Shows what the drain is doing. Calls can be frequent and repetitive.
    fn report(&self, activity: &str);
}

/// The remaining work of a drain.
#[derive(Clone, Debug, Default)]
pub struct DrainReport {
    pub state: DrainState,
    /// Whether the drain can no longer be undone, although it is unfinished.
    pub is_committed: bool,
    pub obligations: Vec<Obligation>,
    /// Each topic that no other active broker has, with the broker that gets it.
    pub new_placements: Vec<(String, String)>,
    /// The histories on the broker, each after the name of the broker that gets it.
    pub history: Vec<(String, TopicHistory)>,
}

/// The drain of one broker.
pub struct Drain<'a, H> {
    pub cluster: &'a Cluster,
    pub host: &'a H,
    pub broker: &'a str,
    /// Whether to move the unread messages of topics without a group, which puts them after newer messages unless
    /// they move as history.
    pub moves_unread: bool,
}

impl<H: DrainHost> Drain<'_, H> {
    /// Returns the work that is left, and changes nothing.
    pub async fn inspect(&self) -> Result<DrainReport> {
        if self.is_retired().await? {
            return Ok(DrainReport { state: DrainState::Retired, ..DrainReport::default() });
        }
        let survey = self.survey().await?;
        let sole = survey.sole_topics().map(|it| Ok((it.name.clone(), survey.target(&it.name)?.broker.name.clone())));
        survey.target("")?;
        let obligations = self.cluster.obligations(&survey.source.broker).await?;
        self.cluster.warn_of_paused_producers(&survey.topics().filter(|it| is_writable(it)).collect::<Vec<_>>()).await;
        let history = self.cluster.histories(&survey.source.broker, survey.topics()).await?.into_iter();
        let history = history.map(|it| Ok((survey.history_target(&it.topic)?.broker.name.clone(), it)));
        Ok(DrainReport {
            state: survey.source.status.state,
            is_committed: survey.source.status.is_committed == Some(true),
            obligations,
            new_placements: sole.collect::<Result<_>>()?,
            history: history.collect::<Result<_>>()?,
        })
    }

    /// Runs one round. Returns what the drain still waits for, or `None` once the broker is retired.
    pub async fn advance(&self) -> Result<Option<Vec<Obligation>>> {
        if !self.is_retired().await? {
            let mut survey = self.survey().await?;
            let source = &survey.source.broker.clone();
            survey.target("")?;
            if survey.source.status.state == DrainState::Active {
                self.step(source, DrainAction::Start, "").await?;
            }
            self.end_lite_pause(&survey).await?;
            self.copy_settings(&survey).await?;
            survey = self.survey().await?;
            self.copy_start_offsets(&survey).await?;
            // Lite topics do not return after an undo, so the drain first waits for the groups of the other topics.
            self.forward_exported(&survey, &mut None).await?;
            self.move_writes(&survey).await?;
            self.move_lite_topics(&survey).await?;
            survey = self.survey().await?;
            self.forward_exported(&survey, &mut None).await?;
            self.move_writes(&survey).await?;
            self.step(source, DrainAction::Seal, "").await?;
            survey = self.survey().await?;
            // A topic or a parent's first lite topic may have appeared before the seal.
            if survey.sole_topics().chain(survey.lite_parents()).next().is_some() {
                return self.cluster.obligations(source).await.map(Some);
            }
            self.move_deferred(&survey).await?;
            self.move_dead_letters(&survey).await?;
            self.move_unread(&survey).await?;
            let obligations = self.cluster.obligations(source).await?;
            let moves_as_history = |it: &Obligation| {
                let has_history = survey.source.topics.get(&it.topic).is_some_and(has_history);
                it.kind == ObligationKind::Unread && self.moves_unread && has_history
            };
            if !obligations.iter().all(moves_as_history) {
                return Ok(Some(obligations));
            }
            if survey.source.status.is_committed != Some(true) {
                self.move_histories(&survey).await?;
            }
            self.host.sleep(READER_GRACE_MS).await;
            self.copy_start_offsets(&survey).await?;
            let successor = Some(&*survey.target("")?.broker.name);
            self.cluster.hand_over_catalog(self.broker, successor).await?.inspect(|note| self.host.report(note));
            // The source serves its history until the other brokers do.
            if survey.source.status.is_committed.is_some() {
                self.step(source, DrainAction::Commit, "").await?;
                self.cluster.adopt_histories(self.broker).await?;
            }
            self.step(source, DrainAction::Retire, "").await?;
        }
        self.cluster.wait_until_unregistered(self.broker, self.host).await?;
        if let Some(absent) = self.cluster.departed_brokers().await.iter().find(|name| *name != self.broker) {
            return Err(CommandError::Failed(format!(
                "{absent} is down, and may have moved history to serve; start it"
            )));
        }
        let plan = self.cluster.plan_retirement(self.broker).await?;
        self.cluster.check_no_failure()?;
        let show = |done| self.host.report(&format!("Recorded the retirement in {}", crate::pluralize(done, "topic")));
        self.cluster.retire(&super::Retirement { losses: Vec::new(), ..plan }, self.host.now(), show).await;
        self.cluster.check_no_failure().map(|()| None)
    }

    /// Runs one round of an undo. Returns what it still waits for, or `None` once the broker is active.
    pub async fn undo(&self) -> Result<Option<Vec<Obligation>>> {
        self.check_undo().await?;
        self.suspend().await?;
        let mut survey = self.survey().await?;
        let source = &survey.source.broker.clone();
        let status = survey.source.status.clone();
        if status.state == DrainState::Active {
            return Ok(None);
        }
        // The broker cannot deliver its deferred messages to lite topics that have left it.
        let has_moved = |topic: &TopicConfig| lite_since(topic) == Some(LITE_MOVED);
        let has_moved_lite = survey.topics().any(has_moved);
        if has_moved_lite || status.sealed_at.is_some() {
            // A delayed lite message must be on its home, so the other homes move too.
            self.move_lite_topics(&survey).await?;
            self.step(source, DrainAction::Seal, "").await?;
            survey = self.survey().await?;
            if survey.lite_parents().next().is_some() {
                return self.cluster.obligations(source).await.map(Some);
            }
            self.move_deferred(&survey).await?;
            let mut left = self.cluster.local_obligations(source).await?;
            left.retain(|it| messages::is_deferred(it) || has_moved_lite && it.kind == ObligationKind::Transactions);
            // A transaction can stay open for minutes, and some topics may be writable only on this broker.
            if !left.iter().any(messages::is_deferred) {
                self.step(source, DrainAction::Start, "").await?;
            }
            if !left.is_empty() {
                return Ok(Some(left));
            }
        }
        let should_write = |it: &TopicConfig| !(status.read_only.contains(&it.name) || is_lite(it) && has_moved(it));
        let changes =
            survey.topics().filter(|it| is_writable(it) != should_write(it) || survey.has_paused_keys(&it.name));
        self.set_writable(changes.map(|it| (&*it.name, vec![(source, should_write(it))])).collect()).await?;
        self.step(source, DrainAction::Cancel, "").await.map(|()| None)
    }

    /// Once the NameServers have forgotten the broker, only the catalog knows that it is retired.
    async fn is_retired(&self) -> Result<bool> {
        let is_recorded = |view: CatalogView| view.is_retired(self.broker) && view.master(self.broker).is_none();
        Ok(self.cluster.is_retired(self.broker).await? || self.cluster.catalog().await.is_some_and(is_recorded))
    }

    /// Fails if an undo cannot start.
    pub async fn check_undo(&self) -> Result<()> {
        if self.is_retired().await? {
            let name = self.broker;
            return Err(CommandError::Usage(format!("{name} is already retired; start a broker with an empty store")));
        }
        if self.survey().await?.source.status.is_committed == Some(true) {
            let name = self.broker;
            return Err(CommandError::Usage(format!(
                "the other brokers may already serve the history of {name}; finish the drain with `skylark drain {name}`"
            )));
        }
        Ok(())
    }

    /// Ends the pause of lite topics, and delivers the messages in transit. Call this after an interrupted round. Returns
    /// `false` if sends stay paused.
    pub async fn suspend(&self) -> Result<bool> {
        self.end_lite_pause(&self.survey().await?).await?;
        let survey = self.survey().await?;
        self.forward_exported(&survey, &mut None).await?;
        let is_sealed = survey.source.status.sealed_at.is_some();
        Ok(!survey.topics().any(|topic| survey.has_paused_keys(&topic.name) || is_sealed && is_writable(topic)))
    }

    /// Gives the other brokers the groups and topics that they lack. A new topic is read-only at first.
    async fn copy_settings(&self, survey: &DrainSurvey) -> Result<()> {
        let mut groups = self.cluster.cmd.group_configs(&survey.source.broker.address).await?;
        groups.retain(|group| !is_system_group(&group.name));
        for target in survey.targets() {
            self.cluster.copy_groups(&groups, &target.broker).await?;
        }
        for topic in survey.sole_topics() {
            self.copy_topic(topic, &survey.target(&topic.name)?.broker).await?;
        }
        self.copy_retentions(survey).await?;
        self.copy_dead_letter_retentions(survey).await
    }

    /// Lengthens the retention of each topic on the brokers that would keep its messages for less time than the source does.
    /// The catalog does that too, but not while its owner is down, and not on Skylark 0.2.
    async fn copy_retentions(&self, survey: &DrainSurvey) -> Result<()> {
        let retention = |topic: &TopicConfig| TopicPolicy::of(&topic.attributes).retention();
        for topic in survey.source.topics.values().filter(|topic| retention(topic).is_set()) {
            for target in survey.targets() {
                let Some(own) = target.topics.get(&topic.name) else { continue };
                if !retention(own).covers(retention(topic), 0) {
                    let mut config = settings_of(own.clone());
                    let value =
                        |name: &str| topic.attributes.iter().find(|(key, _)| key == name).map(|(_, it)| it.clone());
                    config.attributes =
                        RETENTION_ATTRIBUTES.map(|name| (name.into(), value(name).unwrap_or_default())).into();
                    self.host
                        .report(&format!("Copying the retention of topic {} to {}", topic.name, target.broker.name));
                    self.cluster.change(&target.broker, &Request::UpdateTopic { config }).await?;
                }
            }
        }
        Ok(())
    }

    /// Gives the retention of each dead-letter topic to the brokers that have none for it.
    async fn copy_dead_letter_retentions(&self, survey: &DrainSurvey) -> Result<()> {
        for topic in &survey.source.dead_letter_topics {
            for target in survey.targets() {
                if target.dead_letter_topics.iter().all(|other| other.name != topic.name) {
                    let before = self.cluster.topic_config(&target.broker, &topic.name).await?;
                    let mut attributes = topic.attributes.clone();
                    attributes.retain(|(name, _)| RETENTION_ATTRIBUTES.contains(&&**name));
                    let config = TopicConfig { attributes, ..before.unwrap_or_else(|| topic.clone()) };
                    self.cluster.change(&target.broker, &Request::UpdateTopic { config }).await?;
                }
            }
        }
        Ok(())
    }

    async fn copy_topic(&self, topic: &TopicConfig, target: &Broker) -> Result<()> {
        self.host.report(&format!("Creating topic {} on {}", topic.name, target.name));
        let mut config = TopicConfig { perm: topic.perm & !WRITE, ..topic.clone() };
        config.attributes.retain(|(name, _)| {
            ![LITE_SINCE, KEYS_MOVING, PREVIOUS_RETENTION].contains(&&**name) && !is_transfer_attribute(name)
        });
        self.cluster.change(target, &Request::UpdateTopic { config }).await
    }

    /// Gives the source's groups an offset on the other brokers of their topics. Without one, a group that is offline
    /// could later start at the end of those queues.
    async fn copy_start_offsets(&self, survey: &DrainSurvey) -> Result<()> {
        let readers = self.cluster.readers(&survey.source.broker).await?;
        for target in survey.targets() {
            let known: OrdSet<_> = self.cluster.readers(&target.broker).await?;
            let mut offsets = Vec::new();
            for (topic, group) in readers.difference(&known) {
                let ids = 0..target.topics.get(topic).map_or(0, |config| config.read_queues as u32);
                let start = GroupPosition { group: group.clone(), topic: topic.clone(), ..GroupPosition::default() };
                offsets.extend(ids.map(|queue_id| GroupPosition { queue_id, ..start.clone() }));
            }
            for offsets in offsets.chunks(OFFSETS_PER_STEP) {
                let step = DrainStep { offsets: offsets.into(), ..DrainStep::new(DrainAction::SetOffsets, "") };
                self.cluster.run_drain_step(&target.broker, &step).await?;
            }
        }
        Ok(())
    }

    /// Makes topics read-only on the source, and writable on another broker, unless their lite topics have yet to move.
    async fn move_writes(&self, survey: &DrainSurvey) -> Result<()> {
        let mut changes = Vec::new();
        let homes: OrdSet<_> = survey.lite_parents().map(|it| &it.name).collect();
        for topic in survey.topics().filter(|topic| is_writable(topic) || survey.has_paused_keys(&topic.name)) {
            let target = survey.target(&topic.name)?;
            if target.topics.contains_key(&topic.name) && !homes.contains(&topic.name) {
                changes.push((&*topic.name, vec![(&target.broker, true), (&survey.source.broker, false)]));
            }
        }
        self.set_writable(changes).await
    }

    /// Changes the write permission of topics on some brokers, and keeps the order of each key.
    async fn set_writable(&self, changes: Vec<(&str, Vec<(&Broker, bool)>)>) -> Result<()> {
        let mut plans = Vec::new();
        for (topic, brokers) in changes {
            let mut plan = self.cluster.plan_topic_change(topic, &TopicChange::default(), false).await;
            for (broker, is_writable) in brokers {
                for update in plan.iter_mut().filter(|update| update.broker == *broker) {
                    update.after.perm = update.after.perm & !WRITE | if is_writable { WRITE } else { 0 };
                }
            }
            self.cluster.check_no_failure()?;
            plans.push(plan);
        }
        let wait = async |moves: &[KeyMove]| {
            self.host.report(&moves.iter().take(10).map(ToString::to_string).collect::<Vec<_>>().join("\n"));
            self.host.sleep(KEY_POLL_MS).await;
        };
        self.cluster.update_topics_in_order(plans, wait).await
    }

    async fn step(&self, broker: &Broker, action: DrainAction, topic: &str) -> Result<()> {
        self.cluster.run_drain_step(broker, &DrainStep::new(action, topic)).await.map(drop)
    }
}

impl Cluster {
    /// Gives `target` the groups of a leaving broker, unless it has its own settings for them.
    pub(super) async fn copy_groups(&self, groups: &[GroupConfig], target: &Broker) -> Result<()> {
        let existing = self.cmd.group_configs(&target.address).await?;
        for group in groups {
            // A consumer's heartbeat creates a group with the default settings.
            let before = existing.iter().find(|other| other.name == group.name);
            if before.is_none_or(|before| {
                group.consume_enable && before != group && *before == GroupConfig::new(&group.name)
            }) {
                self.put_group(target, before, group).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn run_drain_step(&self, broker: &Broker, step: &DrainStep) -> Result<AdminResponse> {
        self.request(broker, &Request::Admin(Admin::DrainStep { step: Body(&step.encode()) })).await
    }
}
