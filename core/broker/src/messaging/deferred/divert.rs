//! Detects deferred messages and diverts each to its holding topic.
//!
//! A delay-level message is stored in queue `level - 1` of [`SCHEDULE_TOPIC`], with its due time in the ConsumeQueue
//! entry. A timer message is stored in [`TIMER_TOPIC`]. `deferred::transaction` handles half messages, and
//! `deferred::deliver` delivers messages that are due.

use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::record::delay::TimerDeadline;
use skylark_core::record::properties::{self, REAL_QID, REAL_TOPIC, SystemProperties};
use skylark_core::record::{SCHEDULE_TOPIC, TIMER_TOPIC};
use skylark_core::time::Now;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::request::SendMessage;
use skylark_store::Store;

use crate::Broker;
use crate::state::put::{Destination, Diversion};
use crate::state::refusals::illegal;

/// Properties that only the broker may set, such as the original topic and queue of a deferred message.
pub(crate) const BROKER_PROPERTIES: [&str; 13] = [
    properties::CRC32,
    properties::POP_CK,
    properties::SUBJECT,
    properties::LANE,
    properties::LANE_END,
    properties::LANE_ENTRY,
    REAL_TOPIC,
    REAL_QID,
    properties::TIMER_OUT_MS,
    properties::TIMER_ROLL_TIMES,
    properties::TRANSACTION_ID,
    properties::CHECK_TIMES,
    properties::PREPARED_OFFSET,
];

impl<S: Store> Broker<S> {
    /// For a half, delay-level or timer message, returns the internal topic and queue that store it until delivery.
    /// Returns `None` for any other message. The internal topic is created when its first message is stored.
    pub(crate) fn divert_if_deferred<'k>(
        &self,
        now: Now,
        send: &SendMessage<'_>,
        props: &SystemProperties<'k>,
        destination: &Destination,
    ) -> Result<Option<Diversion<'k>>, Refusal> {
        if props.half && !planted(Bug::HalfVisible) {
            return self.divert_half(props, destination).map(Some);
        }
        let real_queue = destination.queue_id.to_string();
        if props.delay > 0 {
            let levels = &self.config.delay_levels;
            let level = (props.delay as usize).min(levels.len());
            let due = now.wall.0.saturating_add(levels.delay(level));
            let count = levels.len().max(18) as i32;
            let destination =
                Destination { topic: self.internal_target(SCHEDULE_TOPIC, count), queue_id: level as u32 - 1 };
            let timer_out = None;
            let transaction = None;
            return Ok(Some(Diversion {
                destination,
                topic: SCHEDULE_TOPIC,
                timer_out,
                real_queue,
                due: Some(due),
                transaction,
            }));
        }
        // As in Java, a timer message that was already delivered and is resent unchanged is not deferred again.
        if !props.timer || properties::get(send.properties, properties::TIMER_OUT_MS).is_some() {
            return Ok(None);
        }
        let at = timer_deliver_time(send.properties, now.wall.0)?;
        let recall_key = properties::get(send.properties, properties::TIMER_DEL_UNIQKEY);
        let is_same_topic = |target: &str| target.strip_prefix(send.topic).is_some_and(|rest| rest.starts_with('+'));
        if self.tables.access.is_authorization_enabled() && recall_key.is_some_and(|target| !is_same_topic(target)) {
            let reason = "cannot recall a message of another topic; send the recall to that topic";
            return Err(Refusal::new(Code::NO_PERMISSION, reason));
        }
        if at <= now.wall.0 {
            let late = "cannot recall the message: its delivery time has already passed";
            return if recall_key.is_some() { Err(illegal(late)) } else { Ok(None) };
        }
        let max = self.config.timer_max_delay;
        if at - now.wall.0 > max.saturating_mul(1000) {
            return Err(illegal(&format!(
                "invalid delivery time: more than {max} s in the future (timerMaxDelaySec); choose an earlier time"
            )));
        }
        let destination = Destination { topic: self.internal_target(TIMER_TOPIC, 1), queue_id: 0 };
        let timer_out = Some(TimerDeadline::new(at).out_ms.to_string());
        Ok(Some(Diversion { destination, topic: TIMER_TOPIC, timer_out, real_queue, due: None, transaction: None }))
    }
}

/// Returns the delivery time that a timer message's properties specify, as a Unix time in milliseconds.
fn timer_deliver_time(text: &str, now: i64) -> Result<i64, Refusal> {
    let units = [
        (properties::TIMER_DELAY_SEC, 1000, now),
        (properties::TIMER_DELAY_MS, 1, now),
        (properties::TIMER_DELIVER_MS, 1, 0),
    ];
    let property = units.iter().find_map(|(name, unit, from)| Some((name, unit, from, properties::get(text, name)?)));
    let Some((name, unit, from, value)) = property else { return Ok(now) };
    let parsed = value.parse::<i64>().ok().and_then(|n| n.checked_mul(*unit)?.checked_add(*from));
    let at = parsed.filter(|at| *at < i64::MAX / 4).ok_or_else(|| {
        illegal(&format!(
            "property {name} has invalid value [{}]: the value is not an integer or is too large",
            value.escape_debug()
        ))
    })?;
    Ok(if *from > 0 { TimerDeadline::relative(at).at } else { at })
}
