//! Broker runtime info (`brokerStatus`), under the keys that Apache's admin tools read.
//!
//! Keys that have no meaningful value in Skylark are omitted; docs/reference/compatibility.md lists them.

use skylark_core::config::FlushMode;
use skylark_core::prelude::*;
use skylark_core::record::SCHEDULE_TOPIC;
use skylark_core::retention::DiskSpace;
use skylark_core::settings::format_size;
use skylark_core::time::Now;
use skylark_core::wire::body::KeyValues;
use skylark_core::wire::body::drain::DrainState;
use skylark_core::wire::reply::Reply;
use skylark_store::Store;

use crate::state::statistics::{Amount, BrokerCounter, Window};
use crate::{Broker, HandlerResult, Status};

impl<S: Store> Broker<S> {
    /// Replaces the runtime info that only the driver knows, such as the expiry of its certificates.
    pub fn set_driver_info(&mut self, entries: Vec<(String, String)>) {
        self.statistics.driver_info = entries;
    }

    /// Handles a runtime info request.
    pub(crate) fn broker_info(&mut self, now: Now) -> HandlerResult<S::LogSlice> {
        if self.tables.topics.has_retentions() {
            self.log.enable_topic_sizes();
        }
        let mut entries = self.traffic_stats(now);
        let Status { role, end, flushed, visible } = self.status();
        let (consumers, producers) = self.clients.groups.counts();
        let flush = if self.config.flush == FlushMode::Sync { "SYNC_FLUSH" } else { "ASYNC_FLUSH" };
        let ms = now.mono.ms_since(self.statistics.started.mono);
        let day = ms / 86_400_000;
        let hour = ms / 3_600_000 % 24;
        let minute = ms / 60_000 % 60;
        let mut add = |key: &str, value: String| entries.push((key.into(), value));
        for (key, value) in [
            ("bootTimestamp", self.statistics.started.wall.0.to_string()),
            ("brokerActive", "true".into()),
            ("brokerRole", role.into()),
            ("brokerVersion", skylark_core::wire::codes::VERSION.to_string()),
            ("brokerVersionDesc", format!("Skylark {}", env!("CARGO_PKG_VERSION"))),
            ("commitLogMinOffset", self.log.start().0.to_string()),
            ("commitLogMaxOffset", end.0.to_string()),
            ("commitLogFlushedOffset", flushed.0.to_string()),
            ("consumersConnected", consumers.to_string()),
            ("damagedRanges", self.log.corrupt_ranges().len().to_string()),
            ("dispatchBehindBytes", (end.0 - visible.0).to_string()),
            ("flushDiskType", flush.into()),
            ("groups", self.tables.groups.len().to_string()),
            ("keepsRemovedQueues", "true".into()),
            ("producersConnected", producers.to_string()),
            ("pullsHeld", self.parked.pulls.len().to_string()),
            ("remainHowManyDataToFlush", format_size(end.0 - flushed.0)),
            ("runtime", format!("[ {day} days, {hour} hours, {minute} minutes, {} seconds ]", ms / 1000 % 60)),
            ("topics", self.tables.topics.len().to_string()),
        ] {
            add(key, value);
        }
        let bridges = self.bridge_statuses().count();
        if bridges > 0 {
            add("bridges", bridges.to_string());
        }
        if !self.tables.edges.rows.is_empty() && !self.is_slave() {
            add("edges", self.tables.edges.rows.len().to_string());
        }
        if self.drain_state() != DrainState::Active {
            add("drainState", self.drain_state().name().into());
        }
        if let bytes @ 1.. = self.replication.mirror.missing_bytes() {
            add("missingKeptBytes", bytes.to_string());
        }
        if let count @ 1.. = self.log.kept().corrupt.len() {
            add("corruptKeptFiles", count.to_string());
        }
        for (key, value) in &self.statistics.driver_info {
            add(key, value.clone());
        }
        let unserved = self.clients.unserved.describe(now.mono);
        if !unserved.is_empty() {
            add("unservedClients", unserved);
        }
        let paused = self.paused_topics();
        if !paused.is_empty() {
            add("pausedTopics", paused);
        }
        if let Some((topic, queues)) = self.find_hidden_queues() {
            add("hiddenQueues", format!("{topic} {queues}"));
        }
        self.describe_transactions(&mut add);
        if self.supports_catalog() {
            for setting in self.settings.overruled(&self.config) {
                add(&format!("overruledSetting, {setting}"), String::new());
            }
        }
        if let Some(grace) = &self.settings.table.grace {
            add("retentionGraceUntil", grace.until.to_string());
        }
        if let Some(reason) = self.unhealthy_reason() {
            add("unreadyReason", reason.into());
            #[cfg(feature = "raft")]
            if reason == crate::state::role::raft::NO_LEADER {
                add("unreadyCause", skylark_core::wire::reason::Reason::NoRaftLeader.name().into());
            }
        }
        #[cfg(all(feature = "raft", not(target_family = "wasm")))]
        if let Some(entries) = self.replication.raft.as_ref().and_then(|node| node.entries()) {
            add("lastEntryTerm", entries.last_term_index().0.to_string());
        }
        if let lost @ 1.. = self.losses.messages() {
            add("lostMessages", lost.to_string());
        }
        // Skylark has no thread pool queues, so these values are always 0. A request is handled at once, suspended, or
        // left in its connection's read buffer.
        for pool in ["send", "pull", "ack", "litePull", "query"] {
            add(&format!("{pool}ThreadPoolQueueSize"), "0".into());
            add(&format!("{pool}ThreadPoolQueueHeadWaitTimeMills"), "0".into());
        }
        // rocketmq-exporter drops all runtime metrics if one of these keys is missing.
        for key in [
            "dispatchMaxBuffer",
            "pullThreadPoolQueueCapacity",
            "queryThreadPoolQueueCapacity",
            "remainTransientStoreBufferNumbs",
            "sendThreadPoolQueueCapacity",
            "startAcceptSendRequestTimeStamp",
        ] {
            add(key, "0".into());
        }
        add("EndTransactionQueueSize", "0".into());
        add("pageCacheLockTimeMills", "0".into());
        if let Some(topic) = self.log.queues().topic_key(SCHEDULE_TOPIC) {
            for (index, next) in self.deferred.progress.levels() {
                let level = u32::from(index) + 1;
                let end = self.log.queues().bounds(topic, index.into()).max;
                add(&format!("scheduleMessageOffset_{level}"), format!("{next},{end}"));
            }
        }
        for (key, value) in self.deferred.timer.runtime_info(now, self.log.queues()) {
            add(key, value);
        }
        // Apache's tools parse these values as numbers, so unknown values are omitted.
        let [log, queues] = self.log.disk_space();
        // The last measurement can be a minute old.
        let is_full = self.log.is_out_of_space() && self.log.store().shortage().is_none();
        for (key, space) in [("commitLogDiskRatio", log), ("consumeQueueDiskRatio", queues)] {
            if let Some(used) = space.map(|space| if is_full { 100 } else { space.used_percent() }) {
                add(key, format!("{}.{:02}", used / 100, used % 100));
            }
        }
        if let Some(DiskSpace { total, free }) = log {
            add("commitLogDirCapacity", format!("Total : {}, Free : {}.", format_size(total), format_size(free)));
        }
        for (reason, totals) in self.log.deleted_totals() {
            add(&format!("trimmed, {reason}"), totals.to_string());
        }
        self.describe_refusals(&mut add);
        self.describe_backlogs(&mut add);
        self.describe_history(&mut add);
        if self.config.max_log_bytes > 0 || self.has_holds() || self.limits.is_refusing {
            let held = self.active_holds().map(|hold| self.held_bytes(&hold.group)).max().unwrap_or(0);
            add("maxLogBytes", self.config.max_log_bytes.to_string());
            add("whenLogFull", self.config.when_log_full.name().into());
            add("logFull", self.limits.is_refusing.to_string());
            add("heldBytes", held.to_string());
            add("refusedSends", self.hold_counts().refused.to_string());
            add("droppedMessages", self.hold_counts().dropped.to_string());
        }
        // Apache's broker also reports an unknown time as -1.
        entries.push(("earliestMessageTimeStamp".into(), self.oldest_store_time().unwrap_or(-1).to_string()));
        Ok(Some(Reply::Body(KeyValues { entries }.encode())))
    }

    /// Returns the throughput and latency entries of the runtime info.
    fn traffic_stats(&self, now: Now) -> Vec<(String, String)> {
        let Amount { count: stored, bytes } = self.statistics.stored();
        let recent = |counter| self.statistics.recent(counter, now.wall).map(Window::milli_rate);
        let rates = |rates: [u64; 3]| rates.map(format_thousandths).join(" ");
        let found = recent(BrokerCounter::Found);
        let missed = recent(BrokerCounter::Missed);
        let sends = &self.statistics.send_latency;
        let quantile = |per_mille| {
            let duration = sends.quantile(per_mille);
            format!("{}.{:02}", duration / 100, duration % 100)
        };
        let mut entries: Vec<(String, String)> = [
            ("getFoundTps", rates(found)),
            ("getMessageEntireTimeMax", self.statistics.max_read_ms.to_string()),
            ("getMissTps", rates(missed)),
            ("getTotalTps", rates(core::array::from_fn(|window| found[window] + missed[window]))),
            ("getTransferredTps", rates(recent(BrokerCounter::Get))),
            ("putLatency99", quantile(990)),
            ("putLatency999", quantile(999)),
            ("putMessageAverageSize", format_thousandths(bytes.saturating_mul(1000) / stored.max(1))),
            ("putMessageDistributeTime", sends.distribution()),
            ("putMessageEntireTimeMax", sends.max_ms().to_string()),
            ("putMessageFailedTimes", self.statistics.failed.to_string()),
            ("putMessageSizeTotal", bytes.to_string()),
            ("putMessageTimesTotal", stored.to_string()),
            ("putTps", rates(recent(BrokerCounter::Put))),
            ("timerDequeueTps", format_thousandths(recent(BrokerCounter::TimerOut)[0])),
            ("timerEnqueueTps", format_thousandths(recent(BrokerCounter::TimerIn)[0])),
        ]
        .map(|(key, value)| (key.into(), value))
        .into();
        for (name, totals) in ["Put", "Get"].into_iter().zip(self.statistics.totals()) {
            for (until, total) in ["YesterdayMorning", "TodayMorning", "TodayNow"].into_iter().zip(totals) {
                entries.push((format!("msg{name}Total{until}"), total.to_string()));
            }
        }
        entries
    }
}

/// Formats a count of thousandths as a decimal number.
fn format_thousandths(number: u64) -> String {
    format!("{}.{:03}", number / 1000, number % 1000)
}
