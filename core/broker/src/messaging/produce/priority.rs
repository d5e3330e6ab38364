//! Chooses the queue of a send to a topic of type PRIORITY, in which each write queue is one level.

use crate::state::refusals::illegal;
use skylark_core::record::batch;
use skylark_core::record::properties::{self, LANE, PRIORITY, SHARDING_KEY};
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::request::SendMessage;

/// Returns the queue that the send's priority selects among `levels` queues, or `None` to use the requested queue.
///
/// A send in a lane keeps its queue, because its writer relies on the order of its messages.
#[inline(never)]
pub(super) fn priority_queue(send: &SendMessage<'_>, levels: u32) -> Result<Option<u32>, Refusal> {
    if properties::get(send.properties, LANE).is_some() {
        return Ok(None);
    }
    if !send.batch {
        return level(send.properties, levels, send.is_any_queue);
    }
    let mut common = None;
    // The caller refuses a malformed batch.
    for entry in batch::entries(send.body).map_while(Result::ok) {
        let level = level(entry.properties, levels, send.is_any_queue)?;
        if *common.get_or_insert(level) != level {
            return Err(illegal(
                "the messages of the batch have different priorities, but a batch is stored in one queue; send one batch for each priority, and turn off autoBatch in Apache's Java producer",
            ));
        }
    }
    Ok(common.flatten())
}

/// Returns the level of a message with the properties `text`. A message with a sharding key has none, because it must
/// stay in the queue of its key. With `has_default`, a missing priority is 0.
fn level(text: &str, levels: u32, has_default: bool) -> Result<Option<u32>, Refusal> {
    let Some(priority) = properties::get(text, PRIORITY).or(has_default.then_some("0")) else { return Ok(None) };
    let priority: u32 = priority.parse().map_err(|_| {
        illegal("invalid priority: set the property _SYS_MSG_PRIORITY_ to an integer from 0 to 4294967295")
    })?;
    Ok(properties::get(text, SHARDING_KEY).is_none().then(|| priority.min(levels - 1)))
}
