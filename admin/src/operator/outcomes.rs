//! Follows a stored message through each consumer group's retries to its current state.
//!
//! Invariant: a copy counts as passed only if a search after its inspection finds no later copy. A consumer stores the
//! retry before it commits, so a failed message never appears as passed.

use skylark_core::record::failure::{DLQ_CAUSE, DLQ_ERROR, DLQ_TIME};
use skylark_core::record::properties::{self, LITE_TOPIC, RETRY_TOPIC, TAGS};
use skylark_core::record::{SCHEDULE_TOPIC, TIMER_TOPIC};
use skylark_core::sorted::sort;
use skylark_core::wire::body::activity::{Inspection, MessageState};
use skylark_core::wire::light::LiteTopic;
use skylark_core::wire::names::{pop_retry_topics, retried_topic};
use skylark_core::wire::request::QueueRef;

use super::{Cluster, DLQ_PREFIX, MessageCopy, RETRY_PREFIX, Result, join_all};

const CONCURRENT_GROUPS: usize = 16;
/// The number of times that a message may move on while it is followed.
const MAX_ROUNDS: usize = 4;

/// The state of a message in one consumer group.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    pub group: String,
    pub inspection: Inspection,
    /// The store times of the retries that have become due, in Unix ms.
    pub retries: Vec<i64>,
    pub dead_lettered_at: Option<i64>,
    /// The latest retry or dead letter.
    latest: Option<MessageCopy>,
    is_final: bool,
}

impl Cluster {
    /// Returns the state of a stored message in each consumer group of its topic, sorted by name.
    pub async fn outcomes(&self, message: &MessageCopy) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        let mut groups = self.topic_groups(&message.topic).await;
        groups.extend(message.topic.strip_prefix(DLQ_PREFIX).map(String::from));
        for group in groups {
            // Apache's broker 5.3.3 lists a topic's own name among its groups.
            if group != message.topic || self.group(&group).await.exists() {
                outcomes.push(Outcome { group, ..Outcome::default() });
            }
        }
        for outcomes in outcomes.chunks_mut(CONCURRENT_GROUPS) {
            for _ in 0..MAX_ROUNDS {
                let inspect = async |outcome: &mut Outcome| {
                    let result = self.inspect_latest(message, outcome).await;
                    self.check_access(outcome, result);
                };
                join_all(outcomes.iter_mut().filter(|it| !it.is_final).map(&inspect)).await;
                if outcomes.iter().all(|it| it.is_final) {
                    break;
                }
                let delayed = self.deferred_copies(&[SCHEDULE_TOPIC, TIMER_TOPIC], &message.id).await;
                let follow = async |outcome: &mut Outcome| {
                    let result = self.find_latest(message, &delayed, outcome).await;
                    self.check_access(outcome, result);
                };
                join_all(outcomes.iter_mut().filter(|it| !it.is_final).map(&follow)).await;
            }
        }
        outcomes
    }

    /// A user may have access to only some of the groups, so an error leaves just one outcome unknown.
    fn check_access(&self, outcome: &mut Outcome, result: Result<()>) {
        if self.record(&format!("group {}", outcome.group), result).is_none() {
            outcome.inspection = Inspection::default();
            outcome.is_final = true;
        }
    }

    async fn inspect_latest(&self, message: &MessageCopy, outcome: &mut Outcome) -> Result<()> {
        let failed = |due_at| Inspection { due_at, ..MessageState::Failed.into() };
        outcome.inspection = match &outcome.latest {
            None if message.topic.strip_prefix(DLQ_PREFIX) == Some(&outcome.group) => MessageState::DeadLettered.into(),
            None => self.inspect_in_group(message, &outcome.group).await?,
            Some(copy) if copy.topic.starts_with(DLQ_PREFIX) => {
                let error = copy.property(DLQ_ERROR).or_else(|| copy.property(DLQ_CAUSE)).map(String::from);
                Inspection { error, ..MessageState::DeadLettered.into() }
            }
            Some(copy) if copy.is_deferred() => failed(self.inspect(copy, None).await?.and_then(|it| it.due_at)),
            Some(copy) => match self.inspect_in_group(copy, &outcome.group).await? {
                // A worker returns the jobs for which it has no slot through the retry topic.
                Inspection { state: MessageState::Waiting, due_at, .. } if !outcome.retries.is_empty() => {
                    failed(due_at.or(Some(copy.stored_at)))
                }
                inspection => Inspection { ahead: 0, ..inspection },
            },
        };
        outcome.is_final = outcome.latest.is_some() && outcome.inspection.state != MessageState::Passed;
        Ok(())
    }

    async fn find_latest(&self, message: &MessageCopy, delayed: &[MessageCopy], outcome: &mut Outcome) -> Result<()> {
        let group = &outcome.group;
        let mut copies = Vec::new();
        let [shared, unique] = pop_retry_topics(
            group,
            message.property(RETRY_TOPIC).filter(|_| message.topic.starts_with('%')).unwrap_or(&message.topic),
        );
        for topic in [format!("{DLQ_PREFIX}{group}"), format!("{RETRY_PREFIX}{group}"), shared, unique] {
            copies.extend(self.copies(&topic, &message.id).await?);
            copies.extend(delayed.iter().filter(|copy| copy.destination() == topic).cloned());
        }
        // A forwarded message keeps its ID in another topic.
        let is_own =
            |topic| message.topic.starts_with('%') || retried_topic(topic, group).unwrap_or(topic) == message.topic;
        let copies: Vec<_> =
            copies.iter().filter(|it| it.id == message.id && it.property(RETRY_TOPIC).is_none_or(is_own)).collect();
        let under = |prefix| copies.iter().filter(move |copy| copy.topic.starts_with(prefix));
        // A copy that has only moved has the same retry count as the one before it.
        let mut retries: Vec<_> =
            under(RETRY_PREFIX).filter(|it| it.attempts > 0).map(|it| (it.attempts, it.stored_at)).collect();
        sort(&mut retries);
        retries.dedup_by_key(|(attempts, _)| *attempts);
        outcome.retries = retries.into_iter().map(|(_, stored_at)| stored_at).collect();
        outcome.dead_lettered_at = under(DLQ_PREFIX)
            .map(|copy| super::dead_letters::dead_lettered_at(copy.property(DLQ_TIME), copy.stored_at))
            .max();
        sort(&mut outcome.retries);
        let latest = copies.into_iter().max().cloned();
        outcome.is_final = latest == outcome.latest;
        if !outcome.is_final {
            outcome.latest = latest;
            outcome.inspection = MessageState::Failed.into();
        }
        Ok(())
    }

    async fn inspect_in_group(&self, copy: &MessageCopy, group: &str) -> Result<Inspection> {
        let Some(broker) = self.broker(&copy.broker) else { return Ok(Inspection::default()) };
        if let Some(inspection) = self.inspect(copy, Some(group)).await? {
            return Ok(inspection);
        }
        // Apache's broker reveals only the offsets, and the filter of a connected group.
        let state = self.group(group).await;
        let tags = state
            .subscriptions
            .get(&copy.topic)
            .filter(|it| !["", "*"].contains(&it.trim()) && !state.sql_topics.contains(&copy.topic));
        if tags.is_some_and(|tags| tags.split("||").all(|tag| Some(tag.trim()) != copy.property(TAGS))) {
            return Ok(MessageState::Filtered.into());
        }
        if state.lite_parent() == Some(&copy.topic) {
            let name = copy.property(LITE_TOPIC).unwrap_or_default();
            let queue = LiteTopic { parent: &copy.topic, name }.queue();
            let Some(offset) = properties::light_offset(&copy.properties, &queue) else {
                return Ok(Inspection::default());
            };
            let committed = self.lite_group(group, Some(name)).await?.position.map_or(0, |it| it.committed.max(0));
            return Ok(Inspection::from_offsets(offset as i64, committed, 0));
        }
        let queues = self.queue_lags(broker, group, Some(&copy.topic)).await?;
        let queue = queues.iter().find(|it| it.queue == copy.queue && it.topic == copy.topic && !state.is_broadcasting);
        let Some(offsets) = queue.map(|it| &it.offsets) else { return Ok(Inspection::default()) };
        let next = self.next_offset(broker, group, QueueRef { topic: &copy.topic, queue_id: copy.queue }).await?;
        if next < offsets.consumer && (next + 1..offsets.pull).contains(&copy.offset) {
            // A pop group has acknowledged some of these messages.
            return Ok(Inspection::default());
        }
        Ok(Inspection::from_offsets(copy.offset, next, if state.members.is_empty() { 0 } else { offsets.pull }))
    }
}
