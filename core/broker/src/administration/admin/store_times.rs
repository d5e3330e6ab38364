//! Gives the responses that cover many queues the store times of messages that are not in memory.

use crate::{Broker, HandlerResult};
use skylark_core::ids::{Call, QueueOffset};
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_store::Store;
use skylark_store::consume_queue::{OffsetRange, TopicKey};

/// A consumer can advance during the loads, so a response may need further rounds.
const MAX_ROUNDS: u8 = 3;

type Message = (TopicKey, u32, QueueOffset);

/// The times that one response has read, and those that it still needs.
#[derive(Default)]
pub(crate) struct StoreTimes {
    known: OrdMap<Message, i64>,
    missing: Vec<Message>,
    rounds: u8,
}

impl<S: Store> Broker<S> {
    /// Runs `handler`. If it has asked for times that need a load, loads them and runs it again.
    pub(super) fn with_store_times(
        &mut self,
        call: Call,
        mut times: StoreTimes,
        handler: impl Fn(&mut Self, &mut StoreTimes) -> HandlerResult<S::LogSlice> + Send + 'static,
    ) -> HandlerResult<S::LogSlice> {
        loop {
            while let Some(message @ (topic, id, offset)) = times.missing.last().copied() {
                match self.log.stored_at(topic, id, offset) {
                    Ok(time) => times.known.insert(message, time.map_or(0, |time| time.0)),
                    Err(missing) => {
                        self.park_load(missing, call, move |broker, _, _| {
                            broker.with_store_times(call, times, handler)
                        });
                        return Ok(None);
                    }
                };
                times.missing.pop();
            }
            let response = handler(self, &mut times);
            if times.missing.is_empty() || times.rounds == MAX_ROUNDS {
                return response;
            }
            times.rounds += 1;
        }
    }

    /// Returns the store time of the message at `offset` in ms, or 0 if there is no such message.
    pub(super) fn store_time(&self, times: &mut StoreTimes, topic: TopicKey, id: u32, offset: Option<u64>) -> i64 {
        let OffsetRange { min, max } = self.known_bounds(topic, id);
        let Some(offset) = offset.filter(|offset| (min..max).contains(offset)) else { return 0 };
        let message = (topic, id, offset);
        let time = times
            .known
            .get(&message)
            .copied()
            .or_else(|| Some(self.log.stored_at(topic, id, offset).ok()?.map_or(0, |time| time.0)));
        match time {
            Some(time) => _ = times.known.insert(message, time),
            None => times.missing.push(message),
        }
        time.unwrap_or(0)
    }
}
