//! Names of light queues and lite topics.
//!
//! A light queue (RocketMQ's LMQ) is an additional queue that a message is entered in, besides the queue of its topic.
//! Requests address it as queue 0 of a topic whose name starts with [`PREFIX`]. A lite topic is a light queue that
//! belongs to a parent topic.

use alloc::borrow::Cow;

use super::names::has_only_name_chars;
use crate::prelude::*;

/// The prefix of every light queue's name.
pub const PREFIX: &str = "%LMQ%";
/// The maximum number of light queues that one message is entered in.
pub const MAX_PER_MESSAGE: usize = 2;
/// The maximum length of a light queue's name in bytes, including [`PREFIX`].
pub const MAX_NAME: usize = 255;
/// The maximum length of a lite topic's name in bytes.
pub const MAX_LITE_NAME: usize = 64;

/// A lite topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LiteTopic<'a> {
    /// The topic that stores the messages.
    pub parent: &'a str,
    pub name: &'a str,
}

impl<'a> LiteTopic<'a> {
    /// Parses the name of a light queue. Returns `None` unless it has the form `%LMQ%$parent$name` with valid parts.
    pub fn from_queue(queue: &'a str) -> Option<Self> {
        let (parent, name) = queue.strip_prefix(PREFIX)?.strip_prefix('$')?.split_once('$')?;
        let is_valid_parent = !parent.is_empty() && has_only_name_chars(parent);
        (is_valid_parent && is_valid_lite_name(name) && queue.len() <= MAX_NAME).then_some(Self { parent, name })
    }

    /// Returns the name of the light queue that holds this lite topic.
    pub fn queue(self) -> String {
        [PREFIX, "$", self.parent, "$", self.name].concat()
    }
}

/// Returns the topic name that a request reads: the light queue of its lite topic if it names one, otherwise `topic`.
pub fn addressed_topic<'a>(topic: &'a str, lite: Option<&str>) -> Cow<'a, str> {
    lite.map_or(Cow::Borrowed(topic), |name| LiteTopic { parent: topic, name }.queue().into())
}

/// Returns whether a request's topic name addresses a light queue.
pub fn is_light(topic: &str) -> bool {
    topic.starts_with(PREFIX)
}

/// Returns whether `name` has 1 to [`MAX_LITE_NAME`] letters, digits, hyphens and underscores.
pub fn is_valid_lite_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    (1..=MAX_LITE_NAME).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// Returns whether a producer may list `name` in the property `INNER_MULTI_DISPATCH`.
pub fn is_dispatch_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte > b' ' && !matches!(byte, b'$' | b',' | b'/' | b'@' | 0x7f);
    name.len() <= MAX_NAME
        && name.strip_prefix(PREFIX).is_some_and(|rest| !rest.is_empty() && rest.bytes().all(is_allowed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lite_topic_maps_to_apaches_queue_name_and_back() {
        let topic = LiteTopic { parent: "inbox", name: "user_1-a" };
        assert_eq!(topic.queue(), "%LMQ%$inbox$user_1-a");
        assert_eq!(LiteTopic::from_queue("%LMQ%$inbox$user_1-a"), Some(topic));
    }

    #[test]
    fn other_names_are_not_lite_topics() {
        let too_long = ["%LMQ%$inbox$", &"a".repeat(65)].concat();
        for name in ["inbox", "%LMQ%123", "%LMQ%$inbox", "%LMQ%$$a", "%LMQ%$inbox$", "%LMQ%$inbox$a$b", &too_long] {
            assert_eq!(LiteTopic::from_queue(name), None, "{name}");
        }
    }
}
