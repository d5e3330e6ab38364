//! Broker counters, in total and per topic and consumer group, with sliding windows of a minute, an hour and a day.
//!
//! The counters are sampled every 10 s. A window's value is the difference between the current count and the window's
//! oldest sample. The statistic names are Apache's.

pub mod latency;
pub mod outcomes;

use alloc::collections::VecDeque;

use crate::state::statistics::latency::LatencyHistogram;
use crate::state::statistics::outcomes::Outcomes;
use crate::state::tables::topics::DLQ;
use skylark_core::ids::Call;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::record::properties::SystemProperties;
use skylark_core::time::{Instant, Now, Unix};
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::TOOLS_GROUP;
use skylark_store::consume_queue::TopicKey;

/// Sampling parameters of the statistics for the last minute, hour and day. Each pair is the sampling interval in
/// units of 10 s, and the number of samples to keep.
const WINDOWS: [(u64, usize); 3] = [(1, 7), (60, 7), (360, 25)];
/// Number of samples per minute.
const SAMPLES_PER_MINUTE: u64 = 6;
/// Maximum number of (topic, consumer group) pairs that are counted (SEC-10).
const MAX_GROUPS: usize = 20_000;
/// Maximum number of request latency histograms. There is a histogram per request code, and clients can send arbitrary
/// codes (SEC-10).
const MAX_RPC_KEYS: usize = 1000;
const DAY_MS: i64 = 86_400_000;

/// A number of messages and their total size in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    pub count: u64,
    pub bytes: u64,
}

impl Amount {
    /// Returns the increase since the earlier value `before`.
    pub fn since(self, before: Self) -> Self {
        Self { count: self.count - before.count, bytes: self.bytes - before.bytes }
    }
}

/// A counter with periodic samples of its value, which give its increase over the last minute, hour and day.
#[derive(Clone, Debug, Default)]
pub struct WindowedCounter {
    current: Amount,
    samples: [VecDeque<Amount>; 3],
}

impl WindowedCounter {
    fn add(&mut self, amount: Amount) {
        self.current.count += amount.count;
        self.current.bytes += amount.bytes;
    }

    fn sample(&mut self, window: usize) {
        if self.current.count > 0 {
            let samples = &mut self.samples[window];
            samples.push_back(self.current);
            if samples.len() > WINDOWS[window].1 {
                samples.pop_front();
            }
        }
    }
}

/// Returns `number / total` for display, treating a total of 0 as 1.
#[expect(clippy::cast_precision_loss, reason = "precision above 2^53 does not matter for statistics")]
pub fn ratio(number: u64, total: u64) -> f64 {
    number as f64 / total.max(1) as f64
}

/// Returns the number of messages per second in the given time window.
pub fn rate(window: Window) -> f64 {
    ratio(window.milli_rate(), 1000)
}

/// The traffic in one time window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Window {
    /// The number of messages and bytes in this time window.
    pub amount: Amount,
    /// Length of the window in ms.
    pub ms: u64,
}

impl Window {
    /// Returns the rate in thousandths of a message per second.
    pub fn milli_rate(self) -> u64 {
        (u128::from(self.amount.count) * 1_000_000 / u128::from(self.ms.max(1))) as u64
    }
}

/// The broker-wide counters.
#[derive(Clone, Copy, Debug)]
pub enum BrokerCounter {
    /// Messages stored.
    Put,
    /// Messages delivered to consumers.
    Get,
    /// Consumer responses that contained messages.
    Found,
    /// Consumer responses that contained no message.
    Missed,
    /// Timer messages scheduled.
    TimerIn,
    /// Timer messages delivered.
    TimerOut,
}

/// The value of the `message_type` metric label, in Apache's order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageKind {
    Normal,
    /// An ordered message.
    Fifo,
    /// A delay-level or timer message, before or after its delivery time.
    Delay,
    /// A transactional message, before or after its commit.
    Transaction,
}

impl MessageKind {
    /// The label value of each variant.
    pub const LABELS: [&str; 4] = ["normal", "fifo", "delay", "transaction"];

    /// Classifies a message by its system properties.
    pub fn of(props: &SystemProperties<'_>) -> Self {
        match () {
            () if props.half => Self::Transaction,
            () if props.ordered => Self::Fifo,
            () if props.delay > 0 || props.timer => Self::Delay,
            () => Self::Normal,
        }
    }
}

/// Per-topic events other than storing and delivering a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicEvent {
    /// A transaction was committed.
    Commit,
    /// A transaction was rolled back.
    Rollback,
    /// A timer message was scheduled.
    TimerIn,
    /// A timer message was delivered.
    TimerOut,
}

/// The inclusive upper bounds of a histogram's buckets. The values match Apache's.
pub type Buckets = &'static [u64];
/// Buckets for the latency of creating a topic or consumer group, in ms.
pub const CREATE_LATENCIES: Buckets = &[10, 100, 1000, 3000, 5000];
/// Buckets for message sizes, in bytes.
pub const SIZES: Buckets = &[1 << 10, 4 << 10, 512 << 10, 1 << 20, 2 << 20, 4 << 20];
/// Buckets for request latency, in ms.
pub const LATENCIES: Buckets = &[1, 3, 5, 7, 10, 100, 1000, 2000, 3000];

/// A histogram. It does not store its bucket bounds, so the caller passes the same [`Buckets`] to every call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Histogram {
    /// Non-cumulative count per bucket. One extra bucket counts the values above the highest bound.
    pub counts: [u64; 10],
    /// Sum of all recorded values.
    pub sum: u64,
}

impl Histogram {
    pub fn add(&mut self, bounds: Buckets, value: u64) {
        self.add_many(bounds, 1, value);
    }

    /// Records `count` values that total `sum`, all in the bucket of their mean.
    fn add_many(&mut self, bounds: Buckets, count: u64, sum: u64) {
        let value = if count > 1 { sum / count } else { sum };
        self.counts[bounds.iter().take_while(|bound| **bound < value).count()] += count;
        self.sum += sum;
    }

    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }
}

/// The labels that select a request latency histogram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RpcKey {
    pub request_code: i32,
    pub response_code: Code,
    pub is_long_poll: bool,
}

#[derive(Debug, Default)]
struct TopicCounters {
    put: WindowedCounter,
    /// Message sizes since startup, indexed by [`MessageKind`].
    kinds: [Histogram; MessageKind::LABELS.len()],
    /// The count of each event, indexed by [`TopicEvent`].
    events: [u64; 4],
    groups: OrdMap<String, WindowedCounter>,
}

/// All counters of a broker.
#[derive(Debug, Default)]
pub struct Statistics {
    topics: Vec<TopicCounters>,
    groups: usize,
    /// Indexed by [`BrokerCounter`].
    total: [WindowedCounter; 6],
    /// The broker's start time.
    pub started: Now,
    /// Facts that only the driver knows, for the runtime info.
    pub driver_info: Vec<(String, String)>,
    /// Number of failed sends: those refused with `SERVICE_NOT_AVAILABLE`, those that timed out, and those whose
    /// outcome is unknown.
    pub failed: u64,
    /// Number of sends that stored nothing because they repeated an earlier one.
    pub duplicates: u64,
    pub outcomes: Outcomes,
    /// Number of runtime configuration changes.
    pub config_changes: i64,
    /// Send latency.
    pub send_latency: LatencyHistogram,
    /// Highest latency of a pull or pop, in ms, excluding the time that the request was suspended.
    pub max_read_ms: u64,
    /// Number of dead-lettered messages by consumer group and original topic.
    dead_letters: OrdMap<(String, String), u64>,
    /// Latency of creating or updating a topic (index 0) and a consumer group (index 1).
    pub create_latency: [Histogram; 2],
    /// Request latency histograms.
    rpc_latency: Vec<(RpcKey, Histogram)>,
    /// Index of the most recently used `rpc_latency` entry, cached because consecutive requests often have the same
    /// key.
    last_rpc: usize,
    sample_count: u64,
    /// The times at which the retained samples were taken, for the minute, hour and day windows.
    times: [VecDeque<Unix>; 3],
    /// Cumulative message counts at the last two midnights (UTC), as `[stored, delivered]`. Each element is
    /// `[midnight before last, last midnight]`.
    midnight_totals: [[u64; 2]; 2],
    day: i64,
}

impl Statistics {
    pub fn new(started: Now) -> Self {
        let times = core::array::from_fn(|_| VecDeque::from([started.wall]));
        Self { started, driver_info: Vec::new(), times, day: started.wall.0.div_euclid(DAY_MS), ..Self::default() }
    }

    /// Returns the total of all messages stored since startup.
    pub fn stored(&self) -> Amount {
        self.total[BrokerCounter::Put as usize].current
    }

    /// Returns the number of messages delivered to consumers since startup.
    pub fn delivered(&self) -> u64 {
        self.total[BrokerCounter::Get as usize].current.count
    }

    fn topic(&mut self, key: TopicKey) -> &mut TopicCounters {
        let at = key.0 as usize;
        if self.topics.len() <= at {
            self.topics.resize_with(at + 1, TopicCounters::default);
        }
        &mut self.topics[at]
    }

    fn group(&mut self, key: TopicKey, group: &str) -> Option<&mut WindowedCounter> {
        let has_capacity = self.groups < MAX_GROUPS;
        let topic = self.topic(key);
        if !topic.groups.contains_key(group) {
            if !has_capacity {
                return None;
            }
            topic.groups.insert(group.into(), WindowedCounter::default());
            self.groups += 1;
        }
        self.topics[key.0 as usize].groups.get_mut(group)
    }

    pub fn increment(&mut self, counter: BrokerCounter) {
        self.total[counter as usize].current.count += 1;
    }

    /// Records the latency of a completed request.
    pub fn record_response(&mut self, now: Instant, call: Call, code: Code, count: u64) {
        let key = RpcKey { request_code: call.code, response_code: code, is_long_poll: call.suspended };
        if self.rpc_latency.get(self.last_rpc).is_none_or(|(last, _)| *last != key) {
            self.last_rpc =
                self.rpc_latency.iter().position(|(existing, _)| *existing == key).unwrap_or(self.rpc_latency.len());
            if self.last_rpc == self.rpc_latency.len() && self.last_rpc < MAX_RPC_KEYS {
                self.rpc_latency.push((key, Histogram::default()));
            }
        }
        if let Some((_, histogram)) = self.rpc_latency.get_mut(self.last_rpc) {
            histogram.add_many(LATENCIES, count, count * now.ms_since(call.received_at));
        }
    }

    /// Returns the request latency histograms.
    pub fn rpc_latency(&self) -> &[(RpcKey, Histogram)] {
        &self.rpc_latency
    }

    /// Records the response to a pull or pop that took `ms` milliseconds. `found` is whether the response contained
    /// messages. Ignores the admin tools' group.
    pub fn record_read(&mut self, group: &str, found: bool, ms: u64) {
        if group == TOOLS_GROUP {
            return;
        }
        self.increment(if found { BrokerCounter::Found } else { BrokerCounter::Missed });
        self.max_read_ms = self.max_read_ms.max(ms);
    }

    /// Adds `count` newly stored messages, `bytes` in total, to the statistics of the topic and the broker.
    pub fn record_put(&mut self, topic: TopicKey, kind: MessageKind, count: u64, bytes: u64) {
        let amount = Amount { count, bytes };
        let counters = self.topic(topic);
        counters.put.add(amount);
        counters.kinds[kind as usize].add_many(SIZES, count, bytes);
        self.total[0].add(amount);
    }

    /// Records messages delivered to a consumer group. Ignores the admin tools' group.
    pub fn record_get(&mut self, topic: TopicKey, group: &str, count: u64, bytes: u64) {
        if group == TOOLS_GROUP {
            return;
        }
        let amount = Amount { count, bytes };
        self.total[1].add(amount);
        if let Some(counter) = self.group(topic, group) {
            counter.add(amount);
        }
    }

    /// Counts an event for a topic.
    pub fn record_event(&mut self, topic: TopicKey, event: TopicEvent) {
        self.topic(topic).events[event as usize] += 1;
    }

    /// Counts a message of `topic` that was dead-lettered for `group`.
    pub fn record_dead_letter(&mut self, group: &str, topic: &str) {
        let key = (group.into(), topic.into());
        if self.dead_letters.len() < MAX_GROUPS || self.dead_letters.contains_key(&key) {
            *self.dead_letters.entry(key).or_default() += 1;
        }
    }

    /// Returns a consumer group's dead-letter count for each topic.
    pub fn dead_letters(&self, group: &str) -> impl Iterator<Item = (&str, u64)> {
        let all = self.dead_letters.range((group.into(), String::new())..);
        all.take_while(move |((owner, _), _)| owner == group).map(|((_, topic), count)| (topic.as_str(), *count))
    }

    /// Removes the counters of a deleted topic.
    pub fn remove_topic(&mut self, topic: TopicKey, name: &str) {
        if let Some(group) = name.strip_prefix(DLQ) {
            self.dead_letters.retain(|(owner, _), _| owner != group);
        }
        if let Some(topic) = self.topics.get_mut(topic.0 as usize) {
            self.groups -= topic.groups.len();
            *topic = TopicCounters::default();
        }
    }

    /// Samples all counters. Must be called every 10 s.
    pub fn sample(&mut self, now: Unix) {
        self.sample_count += 1;
        self.outcomes.next_interval();
        if self.sample_count.is_multiple_of(SAMPLES_PER_MINUTE) {
            self.send_latency.rotate_minute();
        }
        for (window, (every, keep)) in WINDOWS.into_iter().enumerate() {
            if !self.sample_count.is_multiple_of(every) {
                continue;
            }
            let times = &mut self.times[window];
            times.push_back(now);
            if times.len() > keep {
                times.pop_front();
            }
            let counters = self
                .topics
                .iter_mut()
                .flat_map(|topic| core::iter::once(&mut topic.put).chain(topic.groups.values_mut()));
            counters.chain(&mut self.total).for_each(|counter| counter.sample(window));
        }
        let day = now.0.div_euclid(DAY_MS);
        if day != core::mem::replace(&mut self.day, day) {
            for (midnights, counter) in self.midnight_totals.iter_mut().zip(&self.total) {
                *midnights = [midnights[1], counter.current.count];
            }
        }
    }

    /// Returns the cumulative message counts as `[stored, delivered]`. Each element holds the count at the midnight
    /// before last, at the last midnight, and now.
    pub fn totals(&self) -> [[u64; 3]; 2] {
        core::array::from_fn(|index| {
            [self.midnight_totals[index][0], self.midnight_totals[index][1], self.total[index].current.count]
        })
    }

    /// Returns a counter's traffic over three approximate windows: the last 10 seconds, the last minute and the last 10
    /// minutes.
    pub fn recent(&self, counter: BrokerCounter, now: Unix) -> [Window; 3] {
        [(0, 2), (0, 7), (1, 2)]
            .map(|(window, samples)| self.window(&self.total[counter as usize], window, samples, now))
    }

    fn window(&self, counter: &WindowedCounter, window: usize, samples: usize, now: Unix) -> Window {
        let times = &self.times[window];
        let history = &counter.samples[window];
        let sample_count = times.len().min(samples);
        let from = times.get(times.len() - sample_count).map_or(now, |at| *at);
        // A counter is not sampled before its first message, so a missing sample stands for zero.
        let before =
            history.len().checked_sub(sample_count).and_then(|at| history.get(at)).copied().unwrap_or_default();
        Window { amount: counter.current.since(before), ms: now.0.saturating_sub(from.0).max(1) as u64 }
    }

    fn windows(&self, counter: &WindowedCounter, now: Unix) -> [Window; 3] {
        core::array::from_fn(|window| self.window(counter, window, WINDOWS[window].1, now))
    }

    /// Returns a topic's size histograms by [`MessageKind`] and its counts by [`TopicEvent`], both since startup.
    pub fn topic_totals(&self, topic: TopicKey) -> ([Histogram; MessageKind::LABELS.len()], [u64; 4]) {
        self.topics.get(topic.0 as usize).map_or_default(|topic| (topic.kinds, topic.events))
    }

    /// Returns the total that each consumer group has received from a topic since startup.
    pub fn topic_get_totals(&self, topic: TopicKey) -> impl Iterator<Item = (&str, Amount)> {
        let groups = self.topics.get(topic.0 as usize).into_iter().flat_map(|topic| &topic.groups);
        groups.map(|(group, counter)| (group.as_str(), counter.current))
    }

    /// Returns the total that a consumer group has received from a topic since startup.
    pub fn group_get_total(&self, topic: TopicKey, group: &str) -> Amount {
        let found = self.topics.get(topic.0 as usize).and_then(|topic| topic.groups.get(group));
        found.map_or_else(Amount::default, |counter| counter.current)
    }

    /// Returns the number and total size of the messages that a consumer group received from a topic in the last
    /// minute.
    pub fn group_get_window(&self, topic: TopicKey, group: &str, now: Unix) -> Window {
        let found = self.topics.get(topic.0 as usize).and_then(|topic| topic.groups.get(group));
        found.map_or_else(Window::default, |counter| self.windows(counter, now)[0])
    }

    /// Returns the messages stored in a topic in the last minute.
    pub fn topic_put_window(&self, topic: TopicKey, now: Unix) -> Window {
        let found = self.topics.get(topic.0 as usize);
        found.map_or_else(Window::default, |topic| self.windows(&topic.put, now)[0])
    }

    /// Returns the totals of an Apache statistic, such as `TOPIC_PUT_NUMS`, over the last minute, hour and day. The
    /// flag is `true` if the statistic measures bytes. Returns `None` if the statistic is unknown or has counted
    /// nothing.
    ///
    /// `key` is a topic, `topic@group` or the cluster name, depending on the statistic. The `topic` callback resolves
    /// topic names.
    pub fn view(
        &self,
        name: &str,
        key: &str,
        cluster: &str,
        topic: impl Fn(&str) -> Option<TopicKey>,
        now: Unix,
    ) -> Option<([Window; 3], bool)> {
        let counters_of = |name: &str| self.topics.get(topic(name)?.0 as usize);
        let (topic, group) = key.split_once('@').unwrap_or((key, ""));
        let counter = match name {
            "TOPIC_PUT_NUMS" | "TOPIC_PUT_SIZE" => &counters_of(key)?.put,
            "GROUP_GET_NUMS" | "GROUP_GET_SIZE" => counters_of(topic)?.groups.get(group)?,
            "BROKER_PUT_NUMS" if key == cluster => &self.total[0],
            "BROKER_GET_NUMS" if key == cluster => &self.total[1],
            _ => return None,
        };
        (counter.current.count > 0).then(|| (self.windows(counter, now), name.ends_with("_SIZE")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use skylark_core::ids::ConnId;

    const T: TopicKey = TopicKey(3);

    fn put_in_window(statistics: &Statistics, name: &str, now: Unix) -> [(u64, u64); 3] {
        let found = statistics.view(name, "T", "C", |name| (name == "T").then_some(T), now);
        found.expect("the statistic exists").0.map(|window| (window.amount.count, window.ms))
    }

    #[test]
    fn windows_slide_and_drop_old_samples() {
        let start = Unix(1_700_000_000_000);
        let mut statistics = Statistics::new(Now { mono: Instant(0), wall: start });
        assert_eq!(statistics.view("TOPIC_PUT_NUMS", "T", "C", |_| Some(T), start), None);
        statistics.record_put(T, MessageKind::Normal, 5, 50);
        assert_eq!(put_in_window(&statistics, "TOPIC_PUT_NUMS", Unix(start.0 + 1000)), [(5, 1000); 3]);
        let mut now = start;
        for _ in 0..360 {
            now = Unix(now.0 + 10_000);
            statistics.sample(now);
        }
        statistics.record_put(T, MessageKind::Fifo, 2, 20);
        let hour = 3_600_000;
        assert_eq!(put_in_window(&statistics, "TOPIC_PUT_SIZE", now), [(2, 60_000), (7, hour), (7, hour)]);
        assert_eq!(statistics.topic_put_window(T, now).milli_rate(), 33);
        for _ in 0..360 * 24 {
            now = Unix(now.0 + 10_000);
            statistics.sample(now);
        }
        assert_eq!(put_in_window(&statistics, "TOPIC_PUT_NUMS", now).map(|window| window.0), [0, 0, 2]);
        let [[before, morning, total], _] = statistics.totals();
        assert_eq!((before, morning, total), (0, 7, 7), "25 hours span one or two midnights");
    }

    #[test]
    fn rpc_histogram_count_is_limited() {
        // This test covers guarantee SEC-10.
        let mut statistics = Statistics::new(Now { mono: Instant(0), wall: Unix(0) });
        for code in 0..2000 {
            let call = Call { code, ..Call::new(ConnId(1), 1) };
            statistics.record_response(Instant(0), call, Code::REQUEST_CODE_NOT_SUPPORTED, 1);
        }
        assert_eq!(statistics.rpc_latency().len(), MAX_RPC_KEYS);
    }

    #[test]
    fn group_counters_are_limited_and_removed_with_their_topic() {
        // This test covers guarantee SEC-10.
        let mut statistics = Statistics::new(Now { mono: Instant(0), wall: Unix(0) });
        for n in 0..MAX_GROUPS {
            statistics.record_get(T, &alloc::format!("g{n}"), 1, 1);
        }
        statistics.record_get(T, "one more", 1, 1);
        let view = |statistics: &Statistics, name, key| statistics.view(name, key, "C", |_| Some(T), Unix(9)).is_some();
        assert!(!view(&statistics, "GROUP_GET_NUMS", "T@one more"));
        assert!(view(&statistics, "GROUP_GET_NUMS", "T@g7") && view(&statistics, "BROKER_GET_NUMS", "C"));
        statistics.remove_topic(T, "T");
        assert!(!view(&statistics, "GROUP_GET_NUMS", "T@g7"));
        statistics.record_get(T, "one more", 1, 1);
        assert!(view(&statistics, "GROUP_GET_NUMS", "T@one more"));
        for n in 0..=MAX_GROUPS {
            statistics.record_dead_letter("G", &alloc::format!("t{n}"));
        }
        statistics.record_dead_letter("G", "t0");
        assert_eq!(
            (statistics.dead_letters("G").count(), statistics.dead_letters("G").next()),
            (MAX_GROUPS, Some(("t0", 2)))
        );
        assert_eq!(statistics.dead_letters("F").count(), 0);
        statistics.remove_topic(T, "%DLQ%G");
        assert_eq!(statistics.dead_letters("G").count(), 0);
    }
}
