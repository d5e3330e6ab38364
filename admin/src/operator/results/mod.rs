//! The results of operations, and their JSON form.

mod groups;
mod messages;
mod topics;
mod users;

pub use groups::GroupPlan;
pub use topics::{TopicDescription, TopicPlan};
