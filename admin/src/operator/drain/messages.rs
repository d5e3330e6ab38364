//! Moves delayed messages, dead letters and unread messages to other brokers.
//!
//! Invariant: the source counts a message as moved only after the target has stored it durably.

use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::record::delay::{TimerDeadline, recall_key, recall_target, slot_of};
use skylark_core::record::properties::{self, LITE_TOPIC, REAL_TOPIC, RETRY_TOPIC};
use skylark_core::record::{Record, TIMER_TOPIC};
use skylark_core::wire::body::drain::{
    DRAIN_GROUP, DrainAction, DrainStep, GroupPosition, LITE_MOVED, Obligation, ObligationKind, ReadCursor,
};
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::{DRAIN_TOPIC, RETRY_PREFIX};
use skylark_core::wire::request::{Admin, Body, Request};

use super::survey::DrainSurvey;
use super::{Drain, DrainHost, SHORT_POLL_MS};
use crate::operator::retention::has_history;
use crate::operator::topic::lite_since;
use crate::operator::{Broker, DLQ_PREFIX, Result, Selection, original_topic, parse_records};

/// The number of consecutive exports without progress after which a round continues.
const MAX_IDLE_EXPORTS: u32 = 20;

/// The recalled timer messages, each as `TOPIC+KEY` with the second in which it is due.
type Recalls = OrdSet<(String, Option<i64>)>;

impl<H: DrainHost> Drain<'_, H> {
    pub(super) async fn move_deferred(&self, survey: &DrainSurvey) -> Result<()> {
        let source = &survey.source.broker;
        let mut recalls = None;
        let mut idle = 0;
        while idle < MAX_IDLE_EXPORTS {
            let mut left = self.cluster.local_obligations(source).await?;
            left.retain(is_deferred);
            if left.is_empty() {
                break;
            }
            if let Some(count) = left.iter().map(|it| it.count).sum::<Option<u64>>() {
                self.host.report(&format!("Moving delayed messages: {count} left"));
            }
            self.step(source, DrainAction::Export, "").await?;
            idle = if self.forward_exported(survey, &mut recalls).await? { 0 } else { idle + 1 };
        }
        Ok(())
    }

    /// Moves the messages in the source's drain topic. Returns whether there were any.
    pub(super) async fn forward_exported(&self, survey: &DrainSurvey, recalls: &mut Option<Recalls>) -> Result<bool> {
        let source = &survey.source;
        let mut has_moved = false;
        while let page = self.read(&source.broker, DRAIN_TOPIC, &unread()).await?
            && !page.is_empty()
        {
            if recalls.is_none() {
                *recalls = Some(self.read_recalls(&source.broker).await?);
            }
            let records = split_records(&page)?;
            let mut moves = Vec::new();
            for (record, bytes) in &records {
                let get = |name| properties::get(record.properties, name);
                let topic = get(REAL_TOPIC).unwrap_or_default();
                let id = (recall_key(record.properties).unwrap_or_default(), due_slot(record));
                let is_retry = topic.starts_with(RETRY_PREFIX);
                let is_deleted = !is_retry
                    && !source.topics.contains_key(topic)
                    && self.cluster.topic_config(&source.broker, topic).await?.is_none();
                if is_deleted || recalls.as_ref().is_some_and(|recalls| recalls.contains(&id)) {
                    continue;
                }
                let target = match get(LITE_TOPIC).and_then(|_| survey.home(topic)) {
                    Some(home) => home,
                    None => survey.target(get(RETRY_TOPIC).filter(|_| is_retry).unwrap_or(topic))?,
                };
                moves.push((&target.broker, *bytes));
            }
            self.import_all(survey, moves).await?;
            self.commit_moved(&source.broker, &records).await?;
            has_moved = true;
        }
        Ok(has_moved)
    }

    async fn read_recalls(&self, source: &Broker) -> Result<Recalls> {
        let mut cursor = ReadCursor::default();
        let mut recalls = Recalls::new();
        while let page = self.read(source, TIMER_TOPIC, &cursor).await?
            && !page.is_empty()
        {
            for record in parse_records(&page)? {
                advance(&mut cursor, &record);
                recalls.extend(recall_target(record.properties).map(|target| (target, due_slot(&record))));
            }
        }
        Ok(recalls)
    }

    /// Moves the pending dead letters to a broker of their topic, and marks them as resent on the source.
    pub(super) async fn move_dead_letters(&self, survey: &DrainSurvey) -> Result<()> {
        let source = &survey.source.broker;
        for queue in &self.cluster.pending_dead_letters(source).await? {
            self.host.report(&format!("Moving the dead letters of group {}", queue.group));
            self.cluster.create_resend_log(source).await?;
            let topic = format!("{DLQ_PREFIX}{}", queue.group);
            let mut cursor = ReadCursor::default();
            while let page = self.read(source, &topic, &cursor).await?
                && !page.is_empty()
            {
                let mut moved = Selection { queue, offsets: Vec::new() };
                let mut moves = Vec::new();
                for (record, bytes) in split_records(&page)? {
                    advance(&mut cursor, &record);
                    if record.queue_id == queue.id && queue.pending.iter().any(|it| it.contains(&record.queue_offset)) {
                        moves.push((&survey.target(original_topic(&record))?.broker, bytes));
                        moved.push(record.queue_offset);
                    }
                }
                self.import_all(survey, moves).await?;
                self.cluster.append_to_resend_log(&moved).await?;
            }
        }
        Ok(())
    }

    /// Skips the unread messages that have moved with their lite topics, and moves the others if that is allowed.
    pub(super) async fn move_unread(&self, survey: &DrainSurvey) -> Result<()> {
        let source = &survey.source.broker;
        for Obligation { kind, topic, .. } in self.cluster.local_obligations(source).await? {
            let has_moved_lite = survey.source.topics.get(&topic).and_then(lite_since) == Some(LITE_MOVED);
            let moves_unread = self.moves_unread && !survey.source.topics.get(&topic).is_some_and(has_history);
            if kind != ObligationKind::Unread || !has_moved_lite && !moves_unread {
                continue;
            }
            let has_moved = |it: &Record<'_>| has_moved_lite && properties::get(it.properties, LITE_TOPIC).is_some();
            let target = &survey.target(&topic)?.broker;
            loop {
                let page = self.read(source, &topic, &unread()).await?;
                let records = split_records(&page)?.into_iter();
                let records: Vec<_> = records.take_while(|(it, _)| moves_unread || has_moved(it)).collect();
                if records.is_empty() {
                    break;
                }
                self.host.report(&format!("Moving the unread messages of topic {topic} to {}", target.name));
                let moves = records.iter().filter(|(record, _)| !has_moved(record)).map(|(_, bytes)| (target, *bytes));
                self.import_all(survey, moves.collect()).await?;
                self.commit_moved(source, &records).await?;
            }
        }
        Ok(())
    }

    /// Returns the next records of a topic in log order, or nothing at its end.
    pub(super) async fn read(&self, source: &Broker, topic: &str, cursor: &ReadCursor) -> Result<Vec<u8>> {
        let cursor = cursor.encode();
        let request = Request::Admin(Admin::ReadRecords { topic, cursor: Body(&cursor) });
        loop {
            match self.cluster.find(source, &request, &[Code::SYSTEM_BUSY]).await? {
                Some(response) => return Ok(response.body),
                None => self.host.sleep(SHORT_POLL_MS).await,
            }
        }
    }

    async fn import_all(&self, survey: &DrainSurvey, moves: Vec<(&Broker, &[u8])>) -> Result<()> {
        let mut batches = OrdMap::new();
        for (target, bytes) in moves {
            batches.entry(&target.name).or_insert((target, Vec::new())).1.extend(bytes);
        }
        for (target, batch) in batches.values() {
            self.import(target, Some(survey.source.status.started_at), batch).await?;
        }
        Ok(())
    }

    pub(super) async fn import(&self, target: &Broker, drain: Option<i64>, records: &[u8]) -> Result<()> {
        let request = Request::Admin(Admin::ImportRecords { source: self.broker, drain, records: Body(records) });
        if records.is_empty() { Ok(()) } else { self.cluster.change(target, &request).await }
    }

    async fn commit_moved(&self, source: &Broker, records: &[(Record<'_>, &[u8])]) -> Result<()> {
        let last: OrdMap<_, _> = records.iter().map(|(record, _)| (record.queue_id as u32, record)).collect();
        let offsets = last.into_iter().map(|(queue_id, record)| GroupPosition {
            group: DRAIN_GROUP.into(),
            offset: record.queue_offset as u64 + 1,
            queue_id,
            topic: record.topic.into(),
        });
        let step = DrainStep { offsets: offsets.collect(), ..DrainStep::new(DrainAction::SetOffsets, "") };
        self.cluster.run_drain_step(source, &step).await.map(drop)
    }
}

pub(super) fn is_deferred(obligation: &Obligation) -> bool {
    matches!(obligation.kind, ObligationKind::DelayLevels | ObligationKind::Timers | ObligationKind::InTransit)
}

/// Returns the records of a page, each with its bytes.
pub(super) fn split_records(mut page: &[u8]) -> Result<Vec<(Record<'_>, &[u8])>> {
    Ok(parse_records(page)?.into_iter().map(|it| (it, page.split_off(..it.size()).unwrap_or_default())).collect())
}

/// Moves a cursor past a record.
pub(super) fn advance(ReadCursor { offsets, .. }: &mut ReadCursor, record: &Record<'_>) {
    let id = usize::from(record.queue_id as u16);
    offsets.resize(offsets.len().max(id + 1), 0);
    offsets[id] = record.queue_offset as u64 + 1;
}

fn unread() -> ReadCursor {
    ReadCursor { offsets: Vec::new(), is_unread_only: true }
}

fn due_slot(record: &Record<'_>) -> Option<i64> {
    TimerDeadline::from_properties(record.properties).map(|due| slot_of(due.out_ms))
}
