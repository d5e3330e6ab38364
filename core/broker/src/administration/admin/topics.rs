//! Handles client and admin requests about topics and queues: topic configuration, topic statistics, and message lookup
//! by physical offset.

use skylark_core::auth::{Actions, Principal};
use skylark_core::ids::{Call, LogPos};
use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::time::Now;
use skylark_core::wire::body::{QueueStats, TopicStats};
use skylark_core::wire::codes::{Code, request};
use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::QueueRef;
use skylark_core::wire::types::TopicConfig;
use skylark_store::Store;
use skylark_store::consume_queue::OffsetRange;

use super::store_times::StoreTimes;
use crate::messaging::produce::moving_keys;
use crate::messaging::topics::QUEUES;
use crate::state::statistics::rate;
use crate::state::tables::topics;
use crate::upkeep::replication::ha::divergence::RECORD_CORRUPT;
use crate::{Broker, HandlerResult};

impl<S: Store> Broker<S> {
    /// Creates a missing topic under the same conditions, and with the same queues, as a producer's first send.
    pub fn auto_create_topic(&mut self, now: Now, name: &str) -> Result<(), Refusal> {
        self.set_time(now);
        if self.tables.topics.get(name).is_none() {
            if self.is_slave() {
                return Err(crate::state::refusals::not_master());
            }
            let config = self.auto_topic_config(name, topics::AUTO_CREATE, QUEUES)?;
            self.set_topic(now, config);
            self.advance();
        }
        Ok(())
    }

    pub(crate) fn update_topic(&mut self, now: Now, call: Call, config: TopicConfig) -> HandlerResult<S::LogSlice> {
        let mut config = self.tables.topics.validate_update(&self.config, config)?;
        moving_keys::record_move(&mut config, now.wall);
        self.set_requested_topic(now, config);
        self.wait_for_topic(now, call, true);
        Ok(None)
    }

    pub(crate) fn topic_configs(&self) -> HandlerResult<S::LogSlice> {
        Ok(Some(Reply::Body(self.tables.topics.table().encode())))
    }

    /// Returns the message at a physical offset. The record must be valid and already visible to consumers (STO-2).
    pub(crate) fn view_message(&mut self, call: Call, at: i64) -> HandlerResult<S::LogSlice> {
        self.run_view(call, at, false)
    }

    /// Returns whether a caller has the rights of this master's slaves. A slave compares and repairs its log by position, and
    /// would take a hidden record for a divergence (ORD-3).
    fn may_be_slave(&self, caller: &Principal) -> bool {
        let may_replicate = match caller {
            Principal::Operator => true,
            Principal::User(name) => self.tables.access.is_peer(name),
            Principal::Token(_) => false,
            Principal::Anonymous => !self.tables.access.is_authentication_enabled(),
        };
        may_replicate && !self.config.slaves.is_empty() && !self.config.raft.enabled
    }

    fn run_view(&mut self, call: Call, at: i64, loaded: bool) -> HandlerResult<S::LogSlice> {
        let not_found = || {
            Refusal::new(
                Code::SYSTEM_ERROR,
                format!(
                    "can not find message by the offset, {at}: no message starts at this commit log offset; the message ID may be wrong, or the message may have expired"
                ),
            ).with_reason(Reason::MessageNotFound)
        };
        let position = LogPos(u64::try_from(at).map_err(|_| not_found())?);
        match self.log.record_at(position) {
            Ok(Some(slice)) => {
                let (record, _) = Record::parse(slice.as_ref()).map_err(|_| not_found())?;
                let caller = self.conn_identity(call.conn);
                let actions = (Actions::GET, Actions::GET);
                self.tables.access.permit_message(&caller, request::VIEW_MESSAGE_BY_ID, record.topic, actions)?;
                self.check_group_topic(call, record.topic)?;
                if !self.is_readable(&record) && !self.may_be_slave(&caller.0) {
                    return Err(not_found());
                }
                Ok(Some(Reply::Messages(alloc::vec![slice])))
            }
            // On a cache miss, load the data from storage and retry. A second miss in a segment means that no record
            // starts at this offset.
            Err(cache_miss) if !loaded || cache_miss.is_kept() => {
                self.park_load(cache_miss, call, move |broker, _, _| broker.run_view(call, at, true));
                Ok(None)
            }
            _ if self.log.is_corrupt_at(position) => Err(Refusal::new(
                RECORD_CORRUPT,
                format!("the message at physical offset {at} is corrupt on this broker; read it from a replica"),
            )),
            _ => Err(not_found()),
        }
    }

    pub(crate) fn topic_stats(&mut self, call: Call, name: &str) -> HandlerResult<S::LogSlice> {
        let owned = String::from(name);
        if self.is_light_queue(name) {
            return self.light_queue_stats(call, owned);
        }
        self.with_current_bounds(call, &|topic| topic == name, move |broker| {
            broker.with_store_times(call, StoreTimes::default(), move |broker, times| broker.queue_stats(times, &owned))
        })
    }

    fn light_queue_stats(&mut self, call: Call, name: String) -> HandlerResult<S::LogSlice> {
        self.resolve_light(QueueRef { topic: &name, queue_id: 0 })?;
        let OffsetRange { min, max } = match self.light_bounds(&name) {
            Ok(bounds) => bounds,
            Err(missing) => {
                self.park_load(missing, call, move |broker, _, _| broker.light_queue_stats(call, name));
                return Ok(None);
            }
        };
        let last_update = self.live_light_state(&name).filter(|_| min < max).map_or(0, |state| state.last_stored.0);
        let queue = (self.message_queue(&name, 0), QueueStats { min: min as i64, max: max as i64, last_update });
        Ok(Some(Reply::Body(TopicStats { queues: alloc::vec![queue], put_tps: 0.0 }.encode())))
    }

    fn queue_stats(&mut self, times: &mut StoreTimes, name: &str) -> HandlerResult<S::LogSlice> {
        let topic = self.existing_topic(name)?;
        let key = topic.key;
        let queues = topic.config.read_queues.max(topic.config.write_queues) as u32;
        let mut stats = Vec::with_capacity(queues as usize);
        for id in 0..queues {
            let OffsetRange { min, max } = self.known_bounds(key, id);
            let last_update = self.store_time(times, key, id, max.checked_sub(1));
            stats.push((self.message_queue(name, id), QueueStats { min: min as i64, max: max as i64, last_update }));
        }
        Ok(Some(Reply::Body(
            TopicStats { queues: stats, put_tps: rate(self.statistics.topic_put_window(key, self.now.wall)) }.encode(),
        )))
    }
}
