//! Reads the records of a draining broker, and stores them on another one.
//!
//! Invariant: a repeated import stores nothing. A lite message keeps its offset in its lite topic, a copy of history
//! names its offset, and any other record enters a lane with its offset in the source queue.

use skylark_core::auth::Actions;
use skylark_core::ids::Call;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::record::delay::TimerDeadline;
use skylark_core::record::failure::DLQ_TIME;
use skylark_core::record::properties::{self as p, SystemProperties};
use skylark_core::record::{NewRecord, Record, TIMER_TOPIC, sys_flag, tag_code};
use skylark_core::time::Now;
use skylark_core::wire::body::drain::{DRAIN_GROUP, DrainState, MOVED_QUEUE, ReadCursor};
use skylark_core::wire::body::losses::{Loss, LossCause};
use skylark_core::wire::codes::Code;
use skylark_core::wire::light::LiteTopic;
use skylark_core::wire::names::DRAIN_TOPIC;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_store::light::lanes::{LaneId, LaneKind};
use skylark_store::{CacheMiss, Store};

use crate::state::deferred::transaction::HALF_TOPIC;
use crate::state::log::{Watermark, WatermarkSet};
use crate::state::parked::PendingAck;
use crate::state::put::{Destination, PutError};
use crate::state::refusals::bad_body;
use crate::state::refusals::not_master;
use crate::state::refusals::{illegal, unavailable};
use crate::state::statistics::MessageKind;
use crate::state::tables::topics::{DLQ, RETRY, Topic, check_name, check_sendable};
use crate::{Broker, HandlerResult};

const PAGE_RECORDS: usize = 1024;
/// A page is larger only if it has a single record.
const PAGE_BYTES: usize = 1 << 20;

impl<S: Store> Broker<S> {
    /// Responds with a topic's next records from all its queues, in log order. The response is empty at the end.
    pub(crate) fn read_records(&mut self, call: Call, name: &str, body: &[u8]) -> HandlerResult<S::LogSlice> {
        if self.is_slave() {
            return Err(not_master());
        }
        self.check_group_topic(call, name)?;
        let cursor = ReadCursor::decode(body).map_err(|reason| bad_body("drain", &reason))?;
        self.observations.drain_driven_at = Some(self.now.mono);
        let Some(topic) = self.tables.topics.get(name).cloned() else { return Ok(Some(Reply::Done)) };
        let mut slices = Vec::new();
        let queues = self.log.queues();
        let has_invisible = self.queue_ends(&topic).any(|(id, end)| queues.bounds(topic.key, id).max < end);
        match self.merge_queues(&topic, &cursor, &mut slices) {
            _ if !slices.is_empty() => Ok(Some(Reply::Messages(slices))),
            Err(missing) => {
                let body = body.to_vec();
                self.park_load(missing, call, move |broker, _, _| broker.read_records(call, &topic.config.name, &body));
                Ok(None)
            }
            Ok(()) if has_invisible => Err(Refusal::new(Code::SYSTEM_BUSY, "the next records are not durable; retry")),
            Ok(()) => {
                if cursor.is_unread_only {
                    // Whatever remains is unreadable.
                    for (id, end) in self.queue_ends(&topic).collect::<Vec<_>>() {
                        self.skip_unmovable(&topic, id, end, LossCause::Undeliverable);
                    }
                }
                Ok(Some(Reply::Done))
            }
        }
    }

    fn merge_queues(
        &mut self,
        topic: &Topic,
        cursor: &ReadCursor,
        out: &mut Vec<S::LogSlice>,
    ) -> Result<(), CacheMiss> {
        let key = topic.key;
        let mut count = self.log.queues().queue_count(topic.key);
        if cursor.is_unread_only {
            self.skip_unmovable(topic, 0, self.log.queues().bounds(key, 0).min, LossCause::Age);
            count = self.queue_ends(topic).count() as u32;
        }
        let head = |broker: &Self, id, from: u64| {
            let range = broker.log.queues().range(key, id);
            for offset in from.max(range.start)..range.end {
                if let Some(unit) = broker.log.queues().unit(key, id, offset)?.filter(|unit| unit.size > 0) {
                    return Ok(Some((unit.at, (id, offset, unit))));
                }
            }
            Ok::<_, CacheMiss>(None)
        };
        let mut heads = OrdMap::new();
        let mut bytes = 0;
        for id in 0..count {
            let from = cursor.offsets.get(id as usize).copied().unwrap_or(0);
            heads.extend(head(self, id, if cursor.is_unread_only { self.first_unread(topic, id) } else { from })?);
        }
        while let Some((at, (id, offset, unit))) = heads.pop_first()
            && (out.is_empty() || out.len() < PAGE_RECORDS && bytes + unit.size as usize <= PAGE_BYTES)
        {
            match self.log.record_at(at) {
                Ok(Some(slice)) => out.push(slice),
                Ok(None) if at >= self.log.start() => self.skip_undeliverable(at),
                Ok(None) => {}
                // Old records are rarely in memory, and a page would otherwise end after each one.
                Err(missing) => {
                    let next = core::iter::successors(Some((id, offset, unit)), |(id, offset, _)| {
                        heads.extend(head(self, *id, offset + 1).ok()?);
                        heads.pop_first().map(|(_, next)| next)
                    });
                    return Err(self.log.read_ahead(missing, next.map(|(.., unit)| unit)));
                }
            }
            bytes += unit.size as usize;
            heads.extend(head(self, id, offset + 1)?);
        }
        Ok(())
    }

    /// Reports the unread messages of a queue below `end` as lost, and stops waiting for them.
    fn skip_unmovable(&mut self, topic: &Topic, id: u32, end: u64, cause: LossCause) {
        let name = &topic.config.name;
        let messages = end.saturating_sub(self.first_unread(topic, id)) as i64;
        if messages > 0 {
            self.report_loss(Loss { messages, ..Loss::new(cause, "", name) });
            self.tables.offsets.commit(DRAIN_GROUP, name, id, end as i64);
        }
    }

    /// Stores records of the broker `source`. `drain` identifies its drain or migration, and is `None` for lite messages
    /// and history.
    pub(crate) fn import_records(
        &mut self,
        now: Now,
        call: Call,
        (source, drain): (&str, Option<i64>),
        mut bytes: &[u8],
    ) -> Result<(), PutError> {
        check_name("broker", source)?;
        self.check_accepts_writes()?;
        // A dry run tests its permission with an empty import, which must not start a retention run.
        if !bytes.is_empty() {
            self.check_transfer_space(bytes.len())?;
        }
        self.check_writable()?;
        if self.drain_state() != DrainState::Active && source != self.config.name {
            return Err(self.drain_refusal().into());
        }
        if self.sync_replicas_available(self.log.end()) == Some(false) {
            return Err(unavailable("too few slaves are in sync (inSyncReplicas); check the slaves").into());
        }
        let caller = self.conn_identity(call.conn);
        while !bytes.is_empty() {
            let parsed = Record::parse(bytes).ok().filter(|(it, _)| it.verify().is_ok() && it.queue_offset >= 0);
            let (record, rest) =
                parsed.ok_or_else(|| illegal("a record is corrupt; check the source broker's disk"))?;
            let real_topic =
                p::get(record.properties, p::REAL_TOPIC).filter(|_| [DRAIN_TOPIC, HALF_TOPIC].contains(&record.topic));
            let topic = real_topic.unwrap_or(record.topic);
            check_sendable(topic)?;
            self.tables.access.permit_topic(&caller, call.code, topic, Actions::PUB)?;
            if !topic.starts_with(RETRY) && !topic.starts_with(DLQ) {
                self.existing_topic(topic)?;
            }
            match drain {
                Some(drain) => self.import_message(now, &format!("{source}:{drain}"), &record)?,
                None if is_history_of(source, &record) => self.import_history(source, &record)?,
                None => self.import_lite(source, &record)?,
            }
            bytes = rest;
        }
        self.reply_when_log_is_durable(now, call);
        Ok(())
    }

    fn import_message(&mut self, now: Now, drain: &str, record: &Record<'_>) -> Result<(), PutError> {
        let lane = LaneId::new(LaneKind::Transient, ("drain", drain), &format!("{}:{}", record.topic, record.queue_id));
        if self.light_end(lane.as_str()) > Some(record.queue_offset as u64) {
            return Ok(());
        }
        let mut extra = String::new();
        lane.write_property(record.queue_offset as u64, &mut extra);
        let is_deferred = record.topic == DRAIN_TOPIC;
        if is_deferred && TimerDeadline::from_properties(record.properties).is_none() {
            extra += &p::encode([(p::TIMER_OUT_MS, &*now.wall.0.to_string())]);
        }
        if record.topic.starts_with(DLQ) && p::get(record.properties, DLQ_TIME).is_none() {
            extra += &p::encode([(DLQ_TIME, &*record.stored_at.0.to_string())]);
        }
        let (topic, dropped) =
            if is_deferred { (TIMER_TOPIC, p::TIMER_DEL_UNIQKEY) } else { (record.topic, p::MULTI_DISPATCH) };
        let text =
            p::without(record.properties, &[p::CRC32, p::LANE_ENTRY, p::MULTI_QUEUE_OFFSET, p::MOVED_OFFSET, dropped]);
        let queue_id = record.queue_id.rem_euclid(self.topic_config(topic).map_or(1, |it| it.read_queues.max(1)));
        let copy = NewRecord::from_record(record, &text);
        self.append_import(&NewRecord { topic, queue_id, stored_at: now.wall, extra: &extra, ..copy })
    }

    /// The copy keeps its store time, which is part of the readers' cursors.
    fn import_lite(&mut self, source: &str, record: &Record<'_>) -> Result<(), PutError> {
        self.check_expects_lite(record.topic)?;
        let name = p::get(record.properties, p::LITE_TOPIC).unwrap_or_default();
        let queue = LiteTopic { parent: record.topic, name }.queue();
        let end = self.light_end(&queue);
        let Some(offset) = p::light_offset(record.properties, &queue).filter(|offset| end <= Some(*offset)) else {
            return Ok(());
        };
        if end.is_none() && self.log.allocated_light_count() >= self.config.light_queue_limit() {
            return Err(unavailable("the moved lite topics exceed the broker's limit; raise maxLightQueues").into());
        }
        let added =
            [(p::MULTI_DISPATCH, &*queue), (p::MULTI_QUEUE_OFFSET, &offset.to_string()), (p::MOVED_FROM, source)];
        let dropped = [p::CRC32, p::LANE_ENTRY, p::MULTI_DISPATCH, p::MULTI_QUEUE_OFFSET, p::MOVED_FROM];
        let text = p::without(record.properties, &dropped);
        let extra = p::encode(added);
        let copy = NewRecord::from_record(record, &text);
        self.append_import(&NewRecord { queue_id: MOVED_QUEUE as i32, extra: &extra, ..copy })
    }

    pub(super) fn append_import(&mut self, record: &NewRecord<'_>) -> Result<(), PutError> {
        self.check_accepts_writes()?;
        let sys_flag = record.sys_flag & !sys_flag::TRANSACTION;
        let record = NewRecord { store_host: self.config.host, sys_flag, ..*record };
        let props = SystemProperties { light: true, ..SystemProperties::parse(record.properties) };
        let destination =
            Destination { topic: self.internal_target(record.topic, 1), queue_id: record.queue_id as u32 };
        self.append(&mut [(record, tag_code(props.tags), &props)], &destination, MessageKind::Normal)?;
        self.deferred.resolve_topics(self.log.queues());
        Ok(())
    }

    /// Responds once the whole log is flushed and replicated. Unlike a send, this waits for a flush in every flush mode,
    /// because the moved messages were acknowledged long ago.
    pub(super) fn reply_when_log_is_durable(&mut self, now: Now, call: Call) {
        let end = self.log.end();
        let mut watermarks = WatermarkSet::WRITTEN.with(Watermark::Flushed);
        if self.is_raft_node() {
            watermarks = WatermarkSet::WRITTEN.with(Watermark::Committed);
        } else if self.sync_replicas_available(end) == Some(true) {
            watermarks = watermarks.with(Watermark::Replicated);
        }
        let deadline = now.mono.plus_ms(self.config.sync_flush_timeout);
        self.log.enqueue_ack(watermarks, end, deadline, PendingAck { call, reply: Reply::Done, started_at: now.mono });
        self.dispatch_and_ack(now);
    }
}

/// Returns whether the drain of `source` has made this copy. History from an earlier drain names another broker.
fn is_history_of(source: &str, record: &Record<'_>) -> bool {
    let get = |name| p::get(record.properties, name);
    get(p::MOVED_OFFSET).is_some() && get(p::MOVED_FROM) == Some(source)
}
