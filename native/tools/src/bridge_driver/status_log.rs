//! Logs the changes of a bridge's status: failures, recoveries, and the progress of a long backlog. The field names are
//! keys in JSON logs, so they must not change.
//!
//! Invariant: a topic that works normally logs nothing after its first line, however often messages arrive.

use skylark_core::time::Instant;
use skylark_core::wire::body::bridge::{BridgeState, BridgeStatus, BridgedTopic};
use tracing::{info, warn};

/// Interval between progress lines, and the minimum time between two failures of one state in the log, in ms.
const INTERVAL_MS: u64 = 10_000;

#[derive(Debug, Default)]
pub(super) struct StatusLog {
    /// One entry for each topic of the status, in the same order.
    topics: Vec<TopicLog>,
}

/// The last logged status of one topic.
#[derive(Debug, Default)]
struct TopicLog {
    state: BridgeState,
    error: Option<String>,
    logged_at: Instant,
    /// The start of the current progress interval and the number of copied messages then, if the topic has a backlog.
    backlog: Option<(Instant, u64)>,
    has_logged_progress: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Line {
    Started,
    Failed,
    Recovered,
    Progress { per_second: u64 },
    CaughtUp,
}

impl StatusLog {
    pub(super) fn update(&mut self, now: Instant, status: &BridgeStatus) {
        self.topics.resize_with(status.topics.len(), TopicLog::default);
        for (log, topic) in self.topics.iter_mut().zip(&status.topics) {
            let Some(line) = log.next_line(now, topic) else { continue };
            let BridgedTopic { source, lag, copied, exactly_once, .. } = topic;
            let bridge = &status.name;
            let direction = topic.direction.name();
            let state = topic.state.name();
            match line {
                Line::Started => info!(%bridge, %direction, %source, lag, exactly_once, "started copying a topic"),
                Line::Failed => {
                    let why = topic.error.as_deref().unwrap_or("unknown");
                    warn!(%bridge, %direction, %source, %state, lag, %why, "cannot copy a topic; retrying");
                }
                // A warning, so that every log that shows the failure also shows its end.
                Line::Recovered => warn!(%bridge, %direction, %source, lag, "resumed copying a topic"),
                Line::Progress { per_second } => {
                    info!(%bridge, %direction, %source, lag, copied, per_second, "copying a backlog");
                }
                Line::CaughtUp => info!(%bridge, %direction, %source, copied, "finished copying a backlog"),
            }
        }
    }
}

impl TopicLog {
    fn next_line(&mut self, now: Instant, topic: &BridgedTopic) -> Option<Line> {
        let is_copying = topic.state == BridgeState::Copying;
        self.backlog = is_copying.then(|| self.backlog.unwrap_or((now, topic.copied)));
        let line = match topic.state {
            BridgeState::Connecting | BridgeState::Stopped => return None,
            state if !state.is_up() => {
                let has_new_error = topic.error != self.error && now.ms_since(self.logged_at) >= INTERVAL_MS;
                (state != self.state || has_new_error).then_some(Line::Failed)?
            }
            _ if self.state == BridgeState::Connecting => Line::Started,
            _ if !self.state.is_up() => Line::Recovered,
            BridgeState::Synced => std::mem::take(&mut self.has_logged_progress).then_some(Line::CaughtUp)?,
            _ => {
                let (since, copied) = self.backlog.filter(|(since, _)| now.ms_since(*since) >= INTERVAL_MS)?;
                self.backlog = Some((now, topic.copied));
                // Under steady traffic there is always a message in flight, but none of them waits long.
                topic.age_ms.is_none_or(|age| age >= INTERVAL_MS).then_some(())?;
                self.has_logged_progress = true;
                Line::Progress { per_second: topic.copied.saturating_sub(copied) * 1000 / now.ms_since(since) }
            }
        };
        self.state = topic.state;
        self.logged_at = now;
        self.error.clone_from(&topic.error);
        Some(line)
    }
}

#[cfg(test)]
mod tests {
    use BridgeState::{Connecting, Copying, Offline, Paused, Synced};

    use super::*;

    #[test]
    fn failures_and_long_backlogs_are_logged_but_ordinary_traffic_is_not() {
        let mut log = TopicLog::default();
        for (second, state, error, age_seconds, expected) in [
            (0, Connecting, "", 0, None),
            (1, Synced, "", 0, Some(Line::Started)),
            (2, Copying, "", 0, None),
            (20, Copying, "", 0, None),
            (21, Synced, "", 0, None),
            (22, Offline, "a", 0, Some(Line::Failed)),
            (23, Connecting, "a", 0, None),
            (24, Offline, "b", 0, None),
            (32, Offline, "b", 0, Some(Line::Failed)),
            (33, Paused, "c", 0, Some(Line::Failed)),
            (99, Paused, "c", 0, None),
            (100, Copying, "c", 70, Some(Line::Recovered)),
            (105, Copying, "c", 60, None),
            (110, Copying, "c", 50, Some(Line::Progress { per_second: 7 })),
            (111, Synced, "c", 0, Some(Line::CaughtUp)),
            (112, Synced, "c", 0, None),
        ] {
            let error = Some(error.into());
            let age_ms = Some(age_seconds * 1000);
            let topic = BridgedTopic { state, error, age_ms, copied: 7 * second, ..BridgedTopic::default() };
            assert_eq!(log.next_line(Instant(second * 1_000_000), &topic), expected, "at {second} s");
        }
    }
}
