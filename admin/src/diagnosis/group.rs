//! Decides whether one consumer group fails or lags, and why. The alert rules repeat the limits for failing and blocked
//! groups.

use skylark_core::wire::body::activity::{DeliveryError, GroupActivity, QueueHead, TopicActivity};
use skylark_core::wire::names::BRIDGE_GROUP_PREFIX;

use crate::pluralize;

/// A group or one of its topics fails if at least this many of its recent deliveries, and this percentage of them, have failed.
const MIN_FAILURES: u64 = 3;
const FAILING_PERCENT: u64 = 25;
/// The time at one message after which an ordered queue is blocked.
const BLOCKED_MS: u64 = 40_000;
/// A group keeps up if no message waits for longer. Clients commit their offsets every 5 s.
const KEEPING_UP_MS: u64 = 10_000;
const HOT_QUEUE_PERCENT: u64 = 80;
const MAX_ERRORS: usize = 3;

skylark_core::named_enum! {
    /// The main fact about a group.
    pub enum Cause {
        Failing = "failing",
        Blocked = "blocked",
        Disabled = "disabled",
        Bridge = "bridge",
        NoConsumers = "noConsumers",
        HotQueue = "hotQueue",
        Stalled = "stalled",
        CatchingUp = "catchingUp",
        IdleConsumers = "idleConsumers",
        Slow = "slow",
        /// The lag is steady, or the brokers have no history that explains it.
        Behind = "behind",
        /// No fault was found, but a broker or a value is missing.
        Unknown = "unknown",
        Unused = "unused",
        Retrying = "retrying",
        KeepingUp = "keepingUp",
        None = "none",
    }
}

/// A group's activity on all brokers that responded.
#[derive(Clone, Debug)]
pub struct GroupDiagnosis {
    pub activity: GroupActivity,
    /// Whether a broker or a waiting time is missing, which makes each figure a minimum.
    pub is_partial: bool,
}

impl GroupDiagnosis {
    /// Returns the diagnosis of a group that no broker has reported yet.
    pub fn new(group: &str, is_partial: bool) -> Self {
        let zero = Some(0);
        let activity = GroupActivity {
            group: group.into(),
            committed: zero,
            failures: zero,
            lag_change: Some(0),
            retrying: zero,
            waiting_ms: zero,
            ..GroupActivity::default()
        };
        Self { activity, is_partial }
    }

    /// Adds one broker's report.
    pub fn add(&mut self, part: GroupActivity) {
        let all = &mut self.activity;
        for (sum, own) in [
            (&mut all.committed, part.committed),
            (&mut all.failures, part.failures),
            (&mut all.retrying, part.retrying),
        ] {
            *sum = sum.zip(own).map(|(a, b)| a + b);
        }
        for (highest, own) in [(&mut all.blocked, part.blocked), (&mut all.hottest, part.hottest)] {
            *highest = own.into_iter().chain(highest.take()).max_by_key(|queue| queue.value);
        }
        // The broker with the oldest waiting message most likely has the one that holds the others up.
        if all.stalled.is_none() || part.stalled.is_some() && part.waiting_ms > all.waiting_ms {
            all.stalled = part.stalled;
        }
        self.is_partial |= part.waiting_ms.is_none();
        all.waiting_ms = all.waiting_ms.max(part.waiting_ms);
        all.lag_change = all.lag_change.zip(part.lag_change).map(|(a, b)| a + b);
        all.has_conflict |= part.has_conflict;
        all.is_disabled |= part.is_disabled;
        all.consumers = all.consumers.max(part.consumers);
        all.lag += part.lag;
        all.queues += part.queues;
        all.recent_deliveries += part.recent_deliveries;
        all.recent_failures += part.recent_failures;
        for own in part.topics {
            let Some(topic) = all.topics.iter_mut().find(|topic| topic.topic == own.topic) else {
                all.topics.push(own);
                continue;
            };
            topic.attempts = topic.attempts.max(own.attempts);
            topic.is_missing &= own.is_missing;
            topic.recent_deliveries += own.recent_deliveries;
            topic.recent_failures += own.recent_failures;
            topic.unmatched += own.unmatched;
        }
        all.unused_topics.retain(|topic| !part.unused_topics.contains(topic));
        all.unused_topics.extend(part.unused_topics);
        for error in part.errors {
            let is_same = |other: &DeliveryError| (&other.cause, &other.text) == (&error.cause, &error.text);
            all.errors.retain(|other| !is_same(other) || other.at > error.at);
            if !all.errors.iter().any(is_same) {
                all.errors.insert(all.errors.partition_point(|other| other.at > error.at), error);
            }
        }
        all.errors.truncate(MAX_ERRORS);
    }

    pub fn is_lagging(&self) -> bool {
        let it = &self.activity;
        // Messages that no filter matches have their own warning.
        let unmatched: u64 = it.topics.iter().filter(|_| it.consumers > 0).map(|topic| topic.unmatched).sum();
        it.lag > unmatched && (it.consumers == 0 || it.waiting_ms > Some(KEEPING_UP_MS))
    }

    pub fn cause(&self) -> Cause {
        let it = &self.activity;
        match () {
            () if is_failing(it.recent_failures, it.recent_deliveries) || self.failing_topic().is_some() => {
                Cause::Failing
            }
            () if self.blocked().is_some() => Cause::Blocked,
            () if it.is_disabled => Cause::Disabled,
            () if self.is_lagging() => self.lag_cause(),
            () if self.is_partial || it.lag > 0 && it.failures.is_some() && it.retrying.is_none() => Cause::Unknown,
            () if it.queues + it.consumers == 0 && !it.unused_topics.is_empty() => Cause::Unused,
            () if it.retrying > Some(0) => Cause::Retrying,
            () if it.lag > 0 => Cause::KeepingUp,
            () => Cause::None,
        }
    }

    fn lag_cause(&self) -> Cause {
        let it = &self.activity;
        let is_hot = |queue: &QueueHead| it.queues > 1 && 100 * queue.value >= HOT_QUEUE_PERCENT * it.lag;
        match it.lag_change {
            _ if it.group.starts_with(BRIDGE_GROUP_PREFIX) => Cause::Bridge,
            _ if it.consumers == 0 => Cause::NoConsumers,
            _ if it.hottest.as_ref().is_some_and(is_hot) => Cause::HotQueue,
            _ if it.committed == Some(0) => Cause::Stalled,
            Some(..0) => Cause::CatchingUp,
            _ if (1..it.consumers).contains(&it.queues) => Cause::IdleConsumers,
            // Consumers commit every 5 s, so a steady lag varies by a third of the commits of 15 s.
            Some(change) if change as u64 > it.committed.map_or(0, |count| count.div_ceil(3)) => Cause::Slow,
            _ => Cause::Behind,
        }
    }

    fn blocked(&self) -> Option<&QueueHead> {
        self.activity.blocked_queue().filter(|queue| queue.value >= BLOCKED_MS)
    }

    /// Returns a topic that fails while another one of the group does not.
    pub(super) fn failing_topic(&self) -> Option<&TopicActivity> {
        let it = &self.activity;
        let works =
            |it: &TopicActivity| it.recent_deliveries > 0 && !is_failing(it.recent_failures, it.recent_deliveries);
        let mut topics = it.topics.iter().filter(|_| it.topics.iter().any(works));
        topics.find(|topic| is_failing(topic.recent_failures, topic.recent_deliveries))
    }

    /// Returns the recent failures and deliveries of the failing topic, or else of the group.
    fn recent(&self) -> (u64, u64) {
        let all = (self.activity.recent_failures, self.activity.recent_deliveries);
        self.failing_topic().map_or(all, |topic| (topic.recent_failures, topic.recent_deliveries))
    }

    /// Returns the kind, the fault and the remedy of each warning about one of the group's topics.
    pub fn topic_warnings(&self) -> Vec<(&'static str, &TopicActivity, String, String)> {
        let it @ GroupActivity { group, .. } = &self.activity;
        let mut all = Vec::new();
        for row @ TopicActivity { topic, attempts, unmatched, .. } in &it.topics {
            if row.is_missing && !self.is_partial {
                let fault = format!("subscribes to topic {topic}, which does not exist");
                all.push(("group-topic-missing", row, fault, "check the name, create the topic, or send to it".into()));
            }
            if *unmatched > 0 {
                let fault = format!(
                    "has {} of {topic} that no consumer's filter matches",
                    pluralize(*unmatched, "waiting message")
                );
                all.push((
                    "group-unmatched",
                    row,
                    fault,
                    format!("start a consumer with matching tags, or one without a filter; to skip all other tags, run: skylark group update {group} --attribute 'filter.tags=TAG||TAG'"),
                ));
            }
            if *attempts >= MIN_FAILURES && it.retrying != Some(0) && self.cause() != Cause::Failing {
                let fault = format!("has a message of {topic} that has failed {attempts} times");
                let remedy = format!("fix the consumer; to see its errors, run: skylark group describe {group}");
                all.push(("group-retrying", row, fault, remedy));
            }
        }
        all
    }

    /// Returns the message that most likely holds the group back.
    pub fn head(&self) -> Option<&QueueHead> {
        match self.cause() {
            Cause::Failing | Cause::Blocked => self.activity.blocked_queue(),
            Cause::Stalled => self.activity.stalled.as_ref().or(self.activity.hottest.as_ref()),
            Cause::HotQueue => self.activity.hottest.as_ref(),
            _ => None,
        }
    }

    /// Returns a predicate for the group's name, and the remedy, which is empty if there is nothing to do.
    pub fn explain(&self) -> (String, String) {
        let it @ GroupActivity { group, consumers, queues, .. } = &self.activity;
        let QueueHead { broker, offset, queue, topic, value } = self.head().cloned().unwrap_or_default();
        let place = format!("queue {queue} of {topic} on {broker}");
        // With the offset of a queue that stands still, a repeated command cannot skip a second message.
        let is_still = self.blocked().is_some() || self.cause() == Cause::Stalled;
        let guard = if is_still { format!(" --offset {offset}") } else { String::new() };
        let skip = format!(
            "to see or skip the next message, run: skylark group skip {group} --topic {topic} --broker {broker} --queue {queue}{guard}"
        );
        // A broker that counts no failures cannot skip either.
        let skip = if it.failures.is_some() { skip } else { format!("its next message is at offset {offset}") };
        let fix = if self.head().is_some() { format!("fix the consumer; {skip}") } else { "fix the consumer".into() };
        let lags = |cause: &str, remedy: &str| {
            let bound = if self.is_partial { "at least " } else { "" };
            (format!("lags by {bound}{}: {cause}", pluralize(it.lag, "message")), remedy.into())
        };
        let plain = |text: &str| (text.into(), String::new());
        match self.cause() {
            Cause::Failing => {
                let errors: Vec<_> = it.errors.iter().map(Self::describe_error).collect();
                let retrying =
                    it.retrying.map_or_else(|| "an unknown number of messages".into(), |n| pluralize(n, "message"));
                let (failures, deliveries) = self.recent();
                let errors = errors.join("; ");
                let source = self.failing_topic().map_or_default(|it| format!(" from {}", it.topic));
                (
                    format!(
                        "has failed {failures} of its last {deliveries} deliveries{source}, with {retrying} to retry: {errors}"
                    ),
                    fix,
                )
            }
            Cause::Blocked => (format!("has been blocked for {} s at offset {offset} in {place}", value / 1000), fix),
            Cause::Disabled => {
                lags("its consumption is disabled", &format!("run: skylark group update {group} --consume-enable true"))
            }
            Cause::Bridge => lags("a bridge has not copied them", "check that the bridge is running and online"),
            Cause::NoConsumers => {
                lags("no consumer is connected", "start a consumer, or delete the group if it is no longer used")
            }
            Cause::HotQueue => {
                lags(&format!("most are in {place}"), &format!("look for a hot key or a blocked handler; {skip}"))
            }
            Cause::Stalled => lags("its consumers commit no offsets", &fix),
            Cause::CatchingUp => lags("its consumers are catching up", "wait, or add consumers"),
            Cause::IdleConsumers => lags(
                &format!("only {queues} of {consumers} consumers have a queue"),
                "add queues, or reduce the processing time",
            ),
            Cause::Slow => {
                lags("its consumers are slower than the producers", "reduce the processing time, or add consumers")
            }
            Cause::Behind if it.lag_change.is_some() => {
                lags("its lag is steady", "if that is too high, reduce the processing time, or add consumers")
            }
            Cause::Behind => lags("its consumers are slow or blocked", "check the consumers"),
            Cause::Unknown => plain("has an unknown state, because a broker's figures are missing"),
            Cause::Unused => plain("has read nothing for two days"),
            Cause::Retrying => plain("has failed messages that wait for a retry"),
            Cause::KeepingUp => plain("is keeping up"),
            Cause::None => plain("has no lag"),
        }
    }

    pub fn describe_error(error: &DeliveryError) -> &str {
        match &*error.cause {
            _ if !error.text.is_empty() => &error.text,
            "expired" => "the consumer did not acknowledge in time",
            "disconnected" => "the consumer disconnected",
            _ => "the consumer reported a failure without a text",
        }
    }

    /// Returns the recent failures and deliveries that explain the cause, if any broker counts failures.
    pub(super) fn reported_recent(&self) -> Option<(u64, u64)> {
        let it = &self.activity;
        let all = (it.recent_failures, it.recent_deliveries);
        // Some brokers may report failures while others cannot.
        Some(if is_failing(all.0, all.1) { all } else { self.recent() })
            .filter(|(failures, _)| it.failures.is_some() || *failures > 0)
    }
}

const fn is_failing(failures: u64, deliveries: u64) -> bool {
    failures >= MIN_FAILURES && 100 * failures >= FAILING_PERCENT * deliveries
}

pub(super) fn unused_remedy(group: &str, topic: &str) -> String {
    format!("if the group no longer needs the topic, run: skylark group unsubscribe {group} --topic {topic}")
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::json::Json as _;

    fn diagnose(reports: &[&str]) -> GroupDiagnosis {
        let mut diagnosis = GroupDiagnosis::new("g", false);
        for fields in reports {
            diagnosis.add(GroupActivity::decode(format!("{{{fields}}}").as_bytes()).expect("a valid report"));
        }
        diagnosis
    }

    #[test]
    fn cause_explains_the_lag() {
        for (fields, cause) in [
            (r#""consumers":0"#, Cause::NoConsumers),
            (r#""consumers":1"#, Cause::Behind),
            (r#""consumers":1,"hottest":{"value":80}"#, Cause::HotQueue),
            (r#""consumers":1,"committed":0"#, Cause::Stalled),
            (r#""consumers":1,"lagChange":-1"#, Cause::CatchingUp),
            (r#""consumers":3,"lagChange":1"#, Cause::IdleConsumers),
            (r#""consumers":2,"lagChange":1,"recentDeliveries":13,"recentFailures":3"#, Cause::Slow),
            (r#""consumers":2,"recentDeliveries":12,"recentFailures":3"#, Cause::Failing),
            (r#""consumers":2,"lagChange":5,"committed":15"#, Cause::Behind),
            (r#""consumers":2,"lagChange":6,"committed":15"#, Cause::Slow),
            (r#""consumers":1,"committed":0,"stalled":{"value":59999}"#, Cause::Stalled),
            (r#""consumers":1,"committed":9,"stalled":{"value":60000}"#, Cause::Blocked),
        ] {
            assert_eq!(diagnose(&[&format!(r#""lag":100,"queues":2,"waitingMs":10001,{fields}"#)]).cause(), cause);
        }
    }

    #[test]
    fn quiet_topic_that_fails_is_not_hidden_by_a_busy_one() {
        let topics = r#""topics":[{"topic":"orders","recentDeliveries":4000},{"topic":"refunds","recentDeliveries":2,"recentFailures":2}]"#;
        let report = format!(r#""recentDeliveries":4002,"recentFailures":2,"failures":2,{topics}"#);
        assert_ne!(diagnose(&[&report]).cause(), Cause::Failing);
        assert!(
            diagnose(&[&report, &report]).explain().0.starts_with("has failed 4 of its last 4 deliveries from refunds")
        );
    }

    #[test]
    fn topic_is_missing_only_if_no_broker_has_it() {
        let [missing, present] =
            [true, false].map(|it| format!(r#""waitingMs":0,"topics":[{{"topic":"t","missing":{it}}}]"#));
        assert_eq!(diagnose(&[&missing, &missing]).topic_warnings()[0].0, "group-topic-missing");
        assert!(diagnose(&[&missing, &present]).topic_warnings().is_empty());
    }

    #[test]
    fn unknown_value_on_one_broker_is_not_zero() {
        let diagnosis = diagnose(&[r#""waitingMs":0,"retrying":0,"failures":0"#, r#""consumers":1,"lag":1"#]);
        assert_eq!(diagnosis.cause(), Cause::Unknown);
        for key in ["waitingMs", "retrying", "recent"] {
            assert_eq!(diagnosis.to_json().get(key), Some(&Value::Null));
        }
    }

    #[test]
    fn errors_are_distinct_and_newest_first() {
        let diagnosis = diagnose(&[
            r#""errors":[{"at":3,"text":"a"},{"at":1,"text":"b"}]"#,
            r#""errors":[{"at":4,"text":"b"},{"at":2,"text":"a"}]"#,
        ]);
        assert_eq!(diagnosis.activity.errors.iter().map(|error| error.at).collect::<Vec<_>>(), [4, 3]);
    }
}
