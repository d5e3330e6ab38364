//! Warns of a topic's backlog, and refuses sends to that topic before it fills the store (DUR-15).
//!
//! A backlog is a topic's owed messages or its history. It may be [`FREE_SPACE_FACTOR`] times as large as the space that
//! all backlogs leave free. The largest one therefore stops first, and leaves space for the other topics.
//! `retention::measure` measures the backlogs.

use skylark_core::ids::LogPos;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::retention::LIMITS;
use skylark_core::settings::format_size;
use skylark_core::wire::names::{BRIDGE_GROUP_PREFIX, HOLD_ATTRIBUTE};
use skylark_store::Store;

use super::state::{Claim, TopicBacklog};
use crate::Broker;
use crate::state::history::events::EventKind;
use crate::state::put::PutError;
use crate::state::refusals::unavailable;
use crate::state::tables::topics::{DLQ, RETRY};

pub(crate) const FREE_SPACE_FACTOR: u64 = 8;
/// Minimum interval between the measurements that refused sends cause, in ms.
const REFUSED_INTERVAL_MS: u64 = 500;
/// Maximum number of backlogs in the runtime info and in the metrics.
const MAX_REPORTED: usize = 32;

impl<S: Store> Broker<S> {
    /// Refuses a send to a topic whose backlog has reached its limit.
    #[inline]
    pub(crate) fn check_backlog(&mut self, topic: &str) -> Result<(), PutError> {
        if self.log.end() >= self.limits.backlogs.valid_until {
            self.request_measurement();
        }
        match self.limits.backlogs.listed.get(topic) {
            Some(backlog) if backlog.is_full() => self.refuse_for_backlog(topic),
            _ => Ok(()),
        }
    }

    fn request_measurement(&mut self) {
        self.limits.backlogs.valid_until = LogPos(u64::MAX);
        self.limits.backlogs.measured_at = None;
        self.log.rerun_retention();
    }

    #[cold]
    fn refuse_for_backlog(&mut self, topic: &str) -> Result<(), PutError> {
        let measured_at = self.limits.backlogs.measured_at;
        if measured_at.is_some_and(|at| self.now.mono.ms_since(at) >= REFUSED_INTERVAL_MS) {
            self.request_measurement();
        }
        let backlog = self.limits.backlogs.listed.get(topic);
        let Some(backlog) = backlog.filter(|backlog| self.has_claim(&backlog.claim)) else { return Ok(()) };
        // A larger backlog has taken the space, and releasing this one would give up more than necessary.
        let claimed = self.limits.backlogs.listed.values().filter(|other| self.has_claim(&other.claim));
        let backlog = claimed.filter(|other| other.bytes > backlog.bytes).max_by_key(|it| it.bytes).unwrap_or(backlog);
        let reason = format!("the broker has no more space for topic [{topic}]: {}", self.describe_backlog(backlog));
        if !self.limits.backlogs.is_reported {
            self.history.events.push(self.now.wall, EventKind::LogFull, &backlog.claim.group, &backlog.claim.topic);
            self.out.push_back(Output::Event(ServerEvent::LogFull { reason: reason.clone() }));
        }
        self.limits.backlogs.is_reported = true;
        self.count_refusal(self.held_topic(topic, ""));
        Err(unavailable(&reason).into())
    }

    /// Returns the space that backlogs can take within `maxLogBytes`, and the space that they can take on the disk.
    pub(crate) fn backlog_capacities(&self) -> [Option<u64>; 2] {
        let cap = Some(self.config.max_log_bytes).filter(|limit| *limit > 0);
        let on_disk = self.log.disk_space()[0].map(|disk| {
            let unusable = 100 - self.config.retention.warning.clamp(LIMITS[2].0, LIMITS[2].1);
            (self.log.size() + self.log.kept().disk_bytes() + disk.free)
                .saturating_sub(disk.total / 100 * u64::from(unusable))
        });
        [cap.map(|limit| limit.saturating_sub(self.log.segment_size())), on_disk]
    }

    /// Returns the backlogs that need an operator's attention, starting with those that are near their limit.
    pub(crate) fn listed_backlogs(&self) -> impl Iterator<Item = &TopicBacklog> {
        let all = || self.limits.backlogs.listed.values().filter(|it| !self.is_slave() && self.has_claim(&it.claim));
        all().filter(|it| it.is_nearly_full()).chain(all().filter(|it| !it.is_nearly_full())).take(MAX_REPORTED)
    }

    /// Adds those backlogs to the runtime info.
    pub(crate) fn describe_backlogs(&self, add: &mut dyn FnMut(&str, String)) {
        for backlog in self.listed_backlogs() {
            let key = match backlog {
                _ if backlog.is_full() => "backlogFull",
                _ if backlog.is_nearly_full() => "backlogNearlyFull",
                _ => "backlog",
            };
            add(&format!("{key}, {}", backlog.claim.topic), self.describe_backlog(backlog));
        }
    }

    /// Returns the cause and the remedy, separated by a semicolon.
    fn describe_backlog(&self, backlog: &TopicBacklog) -> String {
        let (cause, remedy) = self.describe_claim(&backlog.claim, backlog.is_lite);
        let mut size = format_size(backlog.bytes);
        if let Some(capacity) = self.limits.backlogs.capacity {
            size = format!("{size}, {}% of the store", (backlog.bytes * 100 / capacity.max(1)).min(100));
        }
        if let Some(hours @ 1..) = backlog.since.map(|since| (self.now.wall - since) / 3_600_000) {
            size = format!("{size}, the oldest for {hours} h");
        }
        format!("{cause} ({size}); {remedy}")
    }

    /// Returns who keeps the oldest messages of a topic, and how an operator releases them.
    pub(crate) fn describe_claim(&self, claim: &Claim, is_lite: bool) -> (String, String) {
        let Claim { group, topic, is_hold, is_history } = claim;
        // Without `--yes`, the command counts the messages that it excludes, and can be undone.
        let confirm = if self.is_in_recovery(topic) { " --yes" } else { "" };
        // A topic that fills the store within its retention needs a limit on its size.
        let has_retention = !is_history && self.tables.topics.get(topic).is_some_and(|it| it.policy.has_retention());
        let limit = if has_retention { "--retention-size SIZE" } else { "--retention 3d" };
        let set_retention = format!("(`skylark topic update '{topic}' {limit}{confirm}`)");
        if *is_history {
            return (format!("topic [{topic}] keeps its history"), format!("lower its retention {set_retention}"));
        }
        if let Some(name) = group.strip_prefix(BRIDGE_GROUP_PREFIX) {
            let cause = format!("bridge [{name}] has not yet copied the oldest messages of topic [{topic}]");
            return (cause, "restore or remove the bridge".into());
        }
        if !group.is_empty() {
            let command = match () {
                () if *is_hold => format!("update '{group}' --attribute {HOLD_ATTRIBUTE}="),
                () if is_lite || topic.starts_with(RETRY) => format!("delete '{group}'"),
                () => format!("unsubscribe '{group}' --topic '{topic}'"),
            };
            let cause =
                format!("consumer group [{group}] has not yet committed the oldest messages of topic [{topic}]");
            return (cause, format!("consume them, or release them (`skylark group {command}`)"));
        }
        if let Some(group) = topic.strip_prefix(DLQ) {
            let remedy = format!("resend them, or dismiss them (`skylark dlq dismiss '{group}' --all`)");
            (format!("the dead letters of consumer group [{group}] are unresolved"), remedy)
        } else if self.has_lite_topics(topic) {
            let cause = format!("no group tracks who has read the lite topics of [{topic}]");
            (cause, format!("give the topic a retention {set_retention}"))
        } else if self.is_system_topic(topic) {
            let remedy = format!("consume them (`skylark consume '{topic}' --group GROUP`)");
            (format!("no consumer has read the unresolved transactions in topic [{topic}]"), remedy)
        } else {
            let remedy = format!(
                "consume them with a group, give the topic a retention {set_retention}, or delete it if its name is mistyped (`skylark topic delete '{topic}'`)"
            );
            (format!("no consumer has read the oldest messages of topic [{topic}]"), remedy)
        }
    }
}
