//! Reads the records with which Apache's broker tracks popped messages. `import` turns them into in-flight messages.
//!
//! That broker commits a popped message at once. It sends a checkpoint for each pop, and each ack, to its revive topic as a
//! timer message, and retries the messages that have no ack when their invisible time ends.

mod import;
mod offsets;

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use serde_json::Value;
use skylark_core::ordered::OrdSet;
use skylark_core::record::Record;
use skylark_core::record::delay::TimerDeadline;
use skylark_core::record::properties::{self, TAGS};
use skylark_store::timer::TimerCheckpoint;

pub const REVIVE_PREFIX: &str = "rmq_sys_REVIVE_LOG_";
/// The group that commits the last finished checkpoint.
pub const REVIVE_GROUP: &str = "CID_RMQ_SYS_REVIVE_GROUP";

/// One delivery of a message.
pub struct Pop {
    pub group: String,
    pub topic: String,
    pub queue_id: i32,
    pub offset: i64,
    pub popped_at: i64,
    /// The end of the invisible time, in Unix ms.
    pub visible_at: i64,
    pub key: u64,
}

/// Adds the deliveries of a checkpoint to `pops`, or the keys of an ack to `acked`. Returns `None` for any other record.
pub fn parse(record: &Record<'_>, pops: &mut Vec<Pop>, acked: &mut OrdSet<u64>) -> Option<()> {
    let body: Value = serde_json::from_slice(record.body).ok()?;
    let number = |name: &str| body[name].as_i64();
    let group = body["c"].as_str()?;
    let topic = body["t"].as_str()?;
    let queue_id = number("q")? as i32;
    let popped_at = number("pt")?;
    let key =
        |offset: i64| BuildHasherDefault::<DefaultHasher>::new().hash_one((group, topic, queue_id, popped_at, offset));
    match properties::get(record.properties, TAGS)? {
        "ack" => acked.extend([key(number("ao")?)]),
        "bAck" => acked.extend(body["aol"].as_array()?.iter().filter_map(Value::as_i64).map(key)),
        "ck" => {
            let acked_bits = number("bm")?;
            let visible_at = popped_at.checked_add(number("it")?)?;
            for index in (0..number("n").filter(|count| *count <= 32)?).filter(|index| acked_bits >> index & 1 == 0) {
                let offset = number("so")?.checked_add(body["d"][index as usize].as_i64().unwrap_or(index))?;
                pops.push(Pop {
                    group: group.into(),
                    topic: topic.into(),
                    queue_id,
                    offset,
                    popped_at,
                    visible_at,
                    key: key(offset),
                });
            }
        }
        _ => return None,
    }
    Some(())
}

/// Returns the deadline of a timer message that `checkpoint` does not show as delivered.
pub fn pending_deadline(record: &Record<'_>, checkpoint: &TimerCheckpoint) -> Option<TimerDeadline> {
    TimerDeadline::from_properties(record.properties)
        .filter(|due| due.out_ms >= checkpoint.read_time_ms || record.queue_offset as u64 >= checkpoint.queue_offset)
}
