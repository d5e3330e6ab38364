//! Resources, and the patterns in policies that match them.
//!
//! A pattern may contain `${sub}`, which stands for the subject name of the sender's token and matches nothing without
//! a token. `Topic:parent/name` matches lite topics, and a pattern that matches a parent also matches its lite topics.
//! `Topic:parent/${grant}` matches the lite topics that the sender's token grants.

use core::cmp::Reverse;
use core::fmt;

use super::policy::invalid;
use crate::prelude::*;
use crate::wire::light::{LiteTopic, is_valid_lite_name};
use crate::wire::names::{RETRY_PREFIX, parse_unique_retry};
use crate::wire::reply::Refusal;

const SUBJECT: &str = "${sub}";
const GRANT: &str = "${grant}";

/// The kind of resource that a policy applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceKind {
    Cluster,
    Namespace,
    /// A topic, or a light queue under its `%LMQ%` name.
    Topic,
    Group,
    /// The retry or dead-letter topic of a consumer group. Policies name the group.
    GroupTopic,
    /// The route of a topic. Policies name the topic or any of its lite topics.
    Route,
}

impl ResourceKind {
    const IN_POLICIES: [Self; 4] = [Self::Cluster, Self::Namespace, Self::Topic, Self::Group];

    fn name(self) -> &'static str {
        match self {
            Self::Cluster => "Cluster",
            Self::Namespace => "Namespace",
            Self::Topic | Self::GroupTopic | Self::Route => "Topic",
            Self::Group => "Group",
        }
    }
}

/// A resource that a request accesses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resource<'a>(pub ResourceKind, pub &'a str);

impl<'a> Resource<'a> {
    /// Returns the resource for a topic.
    pub fn topic(name: &'a str) -> Self {
        Self(if group_of(name).is_some() { ResourceKind::GroupTopic } else { ResourceKind::Topic }, name)
    }

    /// Returns the consumer group that this resource is or belongs to (SEC-4).
    pub fn group(self) -> Option<&'a str> {
        match self.0 {
            ResourceKind::Group => Some(self.1),
            ResourceKind::GroupTopic => group_of(self.1),
            _ => None,
        }
    }

    pub fn lite_topic(self) -> Option<LiteTopic<'a>> {
        LiteTopic::from_queue(self.1).filter(|_| self.0 == ResourceKind::Topic)
    }
}

fn group_of(topic: &str) -> Option<&str> {
    let name = topic.strip_prefix(RETRY_PREFIX).or_else(|| topic.strip_prefix("%DLQ%"))?;
    Some(parse_unique_retry(name).map_or(name, |(group, _)| group))
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.lite_topic() {
            Some(LiteTopic { parent, name }) => write!(f, "Topic:{parent}/{name}"),
            None => write!(f, "{}:{}", self.0.name(), self.1.escape_debug()),
        }
    }
}

/// The resources that a policy entry applies to, such as `*`, `Topic:orders-*` or `Topic:inbox/${sub}`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pattern {
    /// `None` matches any kind.
    kind: Option<ResourceKind>,
    /// The resource's name. In a pattern for lite topics, the name of their parent.
    name: String,
    /// The part after `/` in a pattern for lite topics.
    lite: Option<String>,
    /// Whether the last part is a prefix instead of an exact name.
    prefix: bool,
}

impl Pattern {
    /// Parses a pattern. Accepts everything that an earlier release may have stored; see [`Self::check`].
    pub fn parse(text: &str) -> Result<Self, Refusal> {
        let bad = || {
            let text = text.escape_debug();
            invalid(format!(
                "invalid resource [{text}]: expected *, or Topic:, Group:, Cluster: or Namespace: followed by NAME, PREFIX* or *"
            ))
        };
        if text == "*" {
            return Ok(Self { kind: None, name: String::new(), lite: None, prefix: true });
        }
        let (kind, name) = text.split_once(':').ok_or_else(bad)?;
        let kind = ResourceKind::IN_POLICIES
            .into_iter()
            .find(|candidate| candidate.name().eq_ignore_ascii_case(kind))
            .ok_or_else(bad)?;
        let stem = name.strip_suffix('*').unwrap_or(name);
        if name.is_empty() || stem.len() > 255 || stem.contains('*') || stem.contains(char::is_control) {
            return Err(bad());
        }
        let prefix = stem.len() < name.len();
        Ok(match stem.split_once('/').filter(|_| kind == ResourceKind::Topic) {
            Some((parent, lite)) => Self { kind: Some(kind), name: parent.into(), lite: Some(lite.into()), prefix },
            None => Self { kind: Some(kind), name: stem.into(), lite: None, prefix },
        })
    }

    /// Refuses a new pattern that cannot match, or that would let one subject cover the names of another.
    pub fn check(&self) -> Result<(), Refusal> {
        if self.is_grant() {
            return Self { lite: Some("NAME".into()), ..self.clone() }.check();
        }
        let text = format!("{self}");
        let is_valid_lite =
            |lite: &str| self.prefix && lite.is_empty() || is_valid_lite_name(&lite.replace(SUBJECT, "a"));
        let reason = if text.replacen(SUBJECT, "", 1).contains("${") {
            "the only variables are ${sub}, which can occur once, and ${grant} as in Topic:PARENT/${grant}"
        } else if self.is_ambiguous() {
            "user 1 would also cover user 12; put two underscores between ${sub} and *, as in ${sub}__*"
        } else if self.lite.as_deref().is_some_and(|lite| self.name.is_empty() || !is_valid_lite(lite)) {
            "expected Topic:PARENT/NAME, where NAME has 1 to 64 letters, digits, hyphens and underscores; in a shell, put ${sub} and ${grant} in single quotes"
        } else {
            return Ok(());
        };
        Err(invalid(format!("invalid resource [{}]: {reason}", text.escape_debug())))
    }

    /// Returns whether the pattern matches `resource` for a sender with the subject name `subject`.
    pub fn matches(&self, resource: Resource<'_>, subject: Option<&str>) -> bool {
        let Some(kind) = self.kind else { return true };
        let matches_name = |name| self.lite.is_none() && matches_part(&self.name, self.prefix, name, subject);
        match (kind, resource.0) {
            (ResourceKind::Topic, ResourceKind::Topic) => match (resource.lite_topic(), &self.lite) {
                (Some(topic), Some(lite)) => {
                    self.is_within(topic.parent, subject)
                        && (self.is_grant() || matches_part(lite, self.prefix, topic.name, subject))
                }
                (Some(topic), None) => matches_name(topic.parent),
                (None, _) => matches_name(resource.1),
            },
            (ResourceKind::Topic, ResourceKind::Route) => matches_name(resource.1),
            (ResourceKind::Topic, ResourceKind::GroupTopic) => subject.is_some() && matches_name(resource.1),
            (ResourceKind::Group, ResourceKind::GroupTopic) => resource.group().is_some_and(matches_name),
            (kind, other) => kind == other && matches_name(resource.1),
        }
    }

    /// Returns whether the pattern matches some lite topics of `parent`.
    pub fn is_within(&self, parent: &str, subject: Option<&str>) -> bool {
        self.lite.as_ref().is_some_and(|lite| subject.is_some() || !lite.contains("${"))
            && matches_part(&self.name, false, parent, subject)
    }

    /// Returns whether the pattern names consumer groups whose retry topics may hold the messages of other subjects.
    /// Only `__` keeps subjects apart, because a pop retry topic's name joins the group and the topic with one `_`.
    pub fn is_shared_group(&self) -> bool {
        self.kind == Some(ResourceKind::Group)
            && !self.name.split_once(SUBJECT).is_some_and(|(_, rest)| rest.contains("__"))
    }

    /// Returns whether the pattern applies only as far as a token's grants do, which [`Self::matches`] does not check.
    pub fn is_grant(&self) -> bool {
        !self.prefix && self.lite.as_deref() == Some(GRANT)
    }

    /// Returns whether the pattern may match `topic` or one of its lite topics for some subject.
    pub fn may_cover(&self, topic: &str) -> bool {
        let is_personal = self.name.split_once(SUBJECT).is_some_and(|(before, _)| topic.starts_with(before));
        is_personal && self.kind == Some(ResourceKind::Topic)
            || self.is_within(topic, Some(""))
            || self.matches(Resource::topic(topic), Some(""))
    }

    fn is_ambiguous(&self) -> bool {
        is_ambiguous(self.lite.as_ref().unwrap_or(&self.name), self.prefix)
    }

    /// Returns the sort key for precedence. The lowest key wins. A variable counts as no characters, and `${grant}` as a
    /// prefix, so that a policy such as `Topic:rooms/admin*` bounds it.
    pub fn precedence(&self) -> (bool, bool, bool, Reverse<usize>, bool) {
        let literal_len = |part: &str| part.len() - part.matches(SUBJECT).count() * SUBJECT.len();
        let len = literal_len(&self.name) + self.lite.as_deref().filter(|_| !self.is_grant()).map_or(0, literal_len);
        (self.kind.is_none(), self.lite.is_none(), self.prefix || self.is_grant(), Reverse(len), self.prefix)
    }
}

fn matches_part(part: &str, is_prefix: bool, name: &str, subject: Option<&str>) -> bool {
    let (expected, rest) = match part.split_once(SUBJECT) {
        None => (part, Some(name)),
        Some(_) if is_ambiguous(part, is_prefix) => return false,
        Some((before, after)) => (after, subject.and_then(|subject| name.strip_prefix(before)?.strip_prefix(subject))),
    };
    rest.is_some_and(|rest| if is_prefix { rest.starts_with(expected) } else { rest == expected })
}

/// Returns whether a prefix would extend one subject name into another.
fn is_ambiguous(part: &str, is_prefix: bool) -> bool {
    is_prefix && part.split_once(SUBJECT).is_some_and(|(_, rest)| !rest.contains("__"))
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(kind) = self.kind {
            write!(f, "{}:{}", kind.name(), self.name)?;
        }
        if let Some(lite) = &self.lite {
            write!(f, "/{lite}")?;
        }
        f.write_str(if self.prefix { "*" } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(pattern: &str, topic: &str, subject: Option<&str>) -> bool {
        Pattern::parse(pattern).expect(pattern).matches(Resource::topic(topic), subject)
    }

    #[test]
    fn subject_never_covers_another_subject() {
        let names = ["1", "12", "1-2", "1_2", "_1", "2"];
        for (pattern, suffix) in [("Topic:inbox/${sub}", ""), ("Topic:inbox/${sub}__*", "__phone")] {
            for (owner, subject) in names.into_iter().flat_map(|owner| names.map(|subject| (owner, subject))) {
                let queue = format!("%LMQ%$inbox${owner}{suffix}");
                assert_eq!(matches(pattern, &queue, Some(subject)), owner == subject, "{pattern} {queue} {subject}");
                assert!(!matches(pattern, &queue, None), "without a token, {pattern} must match nothing");
            }
        }
        assert!(!matches("Topic:${sub}", "${sub}", None));
        assert!(!matches("Topic:inbox/${sub}*", "%LMQ%$inbox$12", Some("1")), "a stored ambiguous pattern is inert");
    }

    #[test]
    fn parent_covers_its_lite_topics_but_not_the_reverse() {
        for pattern in ["Topic:inbox", "Topic:in*", "Topic:inbox/*", "Topic:inbox/a", "Topic:*"] {
            assert!(matches(pattern, "%LMQ%$inbox$a", None), "{pattern}");
        }
        for topic in ["inbox", "inbox/a", "%LMQ%$inbox2$a", "%LMQ%inbox/a", "%LMQ%$inbox$a$b"] {
            assert!(!matches("Topic:inbox/*", topic, None), "{topic}");
        }
        assert!(!matches("Topic:%LMQ%*", "%LMQ%$inbox$a", None), "a lite topic is addressed only through its parent");
    }

    #[test]
    fn unsafe_and_useless_patterns_are_refused() {
        for (pattern, remedy) in [
            ("Topic:inbox/${sub}*", "${sub}__*"),
            ("Group:${sub}-*", "${sub}__*"),
            ("Topic:inbox/${user}", "the only variable"),
            ("Topic:${sub}/${sub}", "once"),
            ("Topic:${grant}", "PARENT/${grant}"),
            ("Topic:inbox/${grant}*", "PARENT/${grant}"),
            ("Topic:inbox/", "single quotes"),
            ("Topic:inbox/auth0|7", "letters"),
            ("Topic:/a", "PARENT/NAME"),
        ] {
            let refusal = Pattern::parse(pattern).expect(pattern).check().expect_err(pattern);
            assert!(refusal.remark.contains(remedy), "{pattern}: {refusal:?}");
        }
        for pattern in ["Topic:inbox/${sub}", "Topic:inbox/*", "Topic:u-${sub}/*", "Group:u-${sub}__*", "*"] {
            let parsed = Pattern::parse(pattern).expect(pattern);
            assert_eq!((parsed.check(), &*format!("{parsed}")), (Ok(()), pattern));
        }
    }
}
