//! Floor 4, messaging: how is a message accepted and delivered?

pub mod consume; // pull, pop, send-back and queue assignment
pub mod deferred; // delay-level, timer and transactional messages
pub mod dispatch; // wakes consumers and acknowledges sends when a watermark advances
pub mod lanes; // conditional sends
pub mod lite; // lite consumer groups
pub mod members; // heartbeats and queue locks
pub mod produce; // send, request-reply and recall
pub mod query; // finds messages by key or position
pub mod topics; // creates and deletes topics
