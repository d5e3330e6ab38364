//! Checks of the names in requests. They apply the broker's own rules, but return the specific gRPC codes.

use skylark_core::prelude::*;
use skylark_core::wire::light::{MAX_LITE_NAME, is_valid_lite_name};
use skylark_core::wire::names::has_only_name_chars;

use crate::proto::{Resource, name_of};
use crate::{Code, Status};

const MAX_TOPIC_BYTES: usize = 127;
/// Maximum length of the name of a retry or dead-letter topic.
const MAX_GROUP_TOPIC_BYTES: usize = 255;
pub(crate) const RETRY_PREFIX: &str = "%RETRY%";
pub(crate) const DLQ_PREFIX: &str = "%DLQ%";

/// Returns the name of a topic. As in Apache RocketMQ, the namespace is ignored.
pub fn topic(resource: Option<&Resource>) -> Result<&str, Status> {
    let name = name_of(resource);
    let is_group_topic = name.starts_with(RETRY_PREFIX) || name.starts_with(DLQ_PREFIX);
    let max = if is_group_topic { MAX_GROUP_TOPIC_BYTES } else { MAX_TOPIC_BYTES };
    check_name(name, "topic", max, Code::IllegalTopic)
}

/// Returns the name of a consumer group. As in Apache RocketMQ, the namespace is ignored.
pub fn group(resource: Option<&Resource>) -> Result<&str, Status> {
    let max = MAX_GROUP_TOPIC_BYTES - RETRY_PREFIX.len();
    check_name(name_of(resource), "consumer group", max, Code::IllegalConsumerGroup)
}

/// Checks the name of a lite topic.
pub fn lite_topic(name: &str) -> Result<(), Status> {
    if is_valid_lite_name(name) {
        return Ok(());
    }
    let message = format!("invalid lite topic name; use 1 to {MAX_LITE_NAME} letters, digits, hyphens and underscores");
    Err(Status::new(Code::IllegalLiteTopic, message))
}

fn check_name<'a>(name: &'a str, kind: &str, max: usize, code: Code) -> Result<&'a str, Status> {
    if (1..=max).contains(&name.len()) && has_only_name_chars(name) {
        return Ok(name);
    }
    let shown = name[..name.floor_char_boundary(max)].escape_debug();
    Err(Status::new(code, format!("invalid {kind} name [{shown}]; use 1 to {max} letters, digits, %, |, - and _")))
}
