//! Moves the home of lite topics, with their messages, their offsets and the offsets of their groups.
//!
//! Invariant: at most one broker accepts a parent's lite messages, and it has all the earlier ones.

use skylark_core::record::properties::{self, LITE_TOPIC};
use skylark_core::topic_attributes::TopicPolicy;
use skylark_core::wire::body::drain::{DrainAction, DrainStep, ObligationKind, ReadCursor};
use skylark_core::wire::types::TopicConfig;

use super::messages::{advance, split_records};
use super::survey::{DrainSurvey, is_writable};
use super::{Drain, DrainHost, SHORT_POLL_MS};
use crate::CommandError;
use crate::operator::topic::is_lite;
use crate::operator::{Broker, Result};

/// The time for which a pause waits for acks, in ms. The new home delivers the unacknowledged messages again.
const ACK_WAIT_MS: i64 = 1000;
/// The time for which a pause waits for the parent's ordered groups, in ms. They commit every 5 s.
const ORDERED_WAIT_MS: i64 = 15_000;

impl<H: DrainHost> Drain<'_, H> {
    pub(super) async fn move_lite_topics(&self, survey: &DrainSurvey) -> Result<()> {
        let source = &survey.source.broker;
        for parent in survey.lite_parents() {
            let topic = &*parent.name;
            let target = survey.target(&parent.name)?;
            if !target.topics.contains_key(topic) {
                self.copy_topic(parent, &target.broker).await?;
                self.copy_start_offsets(&self.survey().await?).await?;
            }
            let target = &target.broker;
            let mut cursor = ReadCursor::default();
            let since = TopicPolicy::of(&parent.attributes).arrived_at;
            let expect = DrainStep { since, ..DrainStep::new(DrainAction::ExpectLite, topic) };
            self.cluster.run_drain_step(target, &expect).await?;
            let mut catch_up = async || {
                let end = self.cluster.drain_status(source, &[]).await?.unwrap_or_default().log_end;
                self.copy_lite_messages((source, target), topic, &mut cursor, end).await
            };
            catch_up().await?;
            // Both brokers are writable during the pause, so that clients retry instead of failing.
            if is_writable(parent) {
                self.set_writable(vec![(topic, vec![(target, true)])]).await?;
            }
            catch_up().await?;
            self.step(source, DrainAction::PauseLite, topic).await?;
            self.copy_lite_messages((source, target), topic, &mut cursor, u64::MAX).await?;
            self.wait_for_consumers(source, parent).await?;
            let mut list = DrainStep { cursor: Some(0), ..DrainStep::new(DrainAction::ListLite, topic) };
            while list.cursor.is_some() {
                let page = DrainStep::decode(&self.cluster.run_drain_step(source, &list).await?.body)?;
                self.cluster.run_drain_step(target, &page).await?;
                list.cursor = page.cursor;
            }
            let since = match survey.source.home_since(topic) {
                Some(since) => since,
                None => self.survey().await?.source.home_since(topic).unwrap_or(0),
            };
            // The source refuses this if the pause has ended meanwhile, and afterward refuses to end it.
            if survey.source.status.is_committed.is_some() {
                let commit =
                    DrainStep { broker: target.name.clone(), ..DrainStep::new(DrainAction::CommitLite, topic) };
                self.cluster.run_drain_step(source, &commit).await?;
            }
            self.switch_home((source, target), topic, since - 1).await?;
        }
        Ok(())
    }

    /// Copies a parent's lite messages until its end, or until the log position `end`.
    async fn copy_lite_messages(
        &self,
        (source, target): (&Broker, &Broker),
        parent: &str,
        cursor: &mut ReadCursor,
        end: u64,
    ) -> Result<()> {
        loop {
            let page = self.read(source, parent, cursor).await?;
            let mut batch = Vec::new();
            let mut position = end;
            for (record, bytes) in split_records(&page)? {
                advance(cursor, &record);
                position = record.position.0;
                if properties::get(record.properties, LITE_TOPIC).is_some() {
                    batch.extend(bytes);
                }
            }
            self.import(target, None, &batch).await?;
            if position >= end {
                return Ok(());
            }
            if end < u64::MAX {
                let left = (end - position) >> 20;
                self.host
                    .report(&format!("Copying the lite topics of {parent} to {}: {left} MiB of log left", target.name));
            }
        }
    }

    /// Lets lite groups acknowledge their messages, and lets the ordered groups of a parent of type LITE finish.
    async fn wait_for_consumers(&self, source: &Broker, parent: &TopicConfig) -> Result<()> {
        let start = self.host.now();
        loop {
            let mut left = self.cluster.local_obligations(source).await?;
            let elapsed_ms = self.host.now() - start;
            left.retain(|it| {
                let awaits_ack = it.kind == ObligationKind::InFlight && elapsed_ms < ACK_WAIT_MS;
                it.topic == parent.name && (awaits_ack || it.is_ordered && is_lite(parent))
            });
            let Some(first) = left.first() else { return Ok(()) };
            if elapsed_ms > ORDERED_WAIT_MS {
                return Err(CommandError::Usage(format!(
                    "cannot move the lite topics of {}: the ordered group {} lags; let it catch up",
                    parent.name, first.group
                )));
            }
            self.host.sleep(SHORT_POLL_MS).await;
        }
    }

    /// Completes an interrupted move if it is committed, and otherwise resumes the sends.
    pub(super) async fn end_lite_pause(&self, survey: &DrainSurvey) -> Result<()> {
        let source = &survey.source.broker;
        let parent = &survey.source.status.paused;
        if parent.is_empty() {
            return Ok(());
        }
        if let Some(home) = survey.home(parent).filter(|home| home.broker != *source) {
            return self.switch_home((source, &home.broker), parent, home.home_since(parent).unwrap_or(0)).await;
        }
        let next_home = &survey.source.status.next_home;
        if let Some(target) = survey.others.iter().find(|it| it.broker.name == *next_home) {
            let since = survey.source.home_since(parent).unwrap_or(0);
            return self.switch_home((source, &target.broker), parent, since - 1).await;
        }
        // Any next home has been retired.
        let resume = DrainStep { broker: next_home.clone(), ..DrainStep::new(DrainAction::PauseLite, "") };
        self.cluster.run_drain_step(source, &resume).await.map(drop)
    }

    /// NameServers choose the broker with the lowest `since`, so the home changes with the first of the two steps.
    async fn switch_home(&self, (source, target): (&Broker, &Broker), parent: &str, since: i64) -> Result<()> {
        // An offline reader's event ID can name any earlier home.
        let mut homes = self.cluster.drain_status(source, &[]).await?.unwrap_or_default().former_homes;
        homes.insert(0, source.name.clone());
        let adopt = DrainStep { since, broker: homes.join(";"), ..DrainStep::new(DrainAction::AdoptLite, parent) };
        self.cluster.run_drain_step(target, &adopt).await?;
        self.step(source, DrainAction::ReleaseLite, parent).await
    }
}
