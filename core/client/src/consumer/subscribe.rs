//! Validates a consumer's options and starts the consumer.

use alloc::sync::Arc;

use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::light::LiteTopic;
use skylark_core::wire::names::{READER_GROUP, is_default_group};

use super::lite_group::{LiteSet, normalize};
use super::process_queue::MAX_RECONSUME;
use super::{Group, MISSING_ROUTE_MS, TopicSubscription, health};
use crate::config::{Allocation, Handling, Source, StartFrom, SubscribeOptions};
use crate::error::ClientError;
use crate::message::{RETRY_PREFIX, check_group, check_lite, check_topic};
use crate::timers::Timer;
use crate::vec_map::VecMap;
use crate::{Client, ConsumerId, GroupId};

impl Client {
    /// Subscribes to a topic as a member of a consumer group. Messages arrive as
    /// [`Event::Messages`](crate::Event::Messages).
    ///
    /// All consumers of one group on one client count as one member. If the topic does not exist yet, the consumer waits for it.
    ///
    /// A broadcast consumer can use [`READER_GROUP`]. It then joins no group, and sends no heartbeats.
    ///
    /// # Errors
    /// [`ErrorKind::Usage`](crate::ErrorKind::Usage) if a name or option is invalid, or if this client already
    /// consumes the topic in this group.
    pub fn subscribe(
        &mut self,
        now: Now,
        group: &str,
        topic: &str,
        options: SubscribeOptions,
    ) -> Result<ConsumerId, ClientError> {
        self.subscribe_to(now, group, topic, options, Source::Topic)
    }

    /// Like [`Self::subscribe`], but can also read the topic's lite topics. [`Source::Lite`] ignores `group`.
    ///
    /// # Errors
    /// As for [`Self::subscribe`].
    pub fn subscribe_to(
        &mut self,
        now: Now,
        group: &str,
        topic: &str,
        options: SubscribeOptions,
        source: Source,
    ) -> Result<ConsumerId, ClientError> {
        self.subscribe_with(now, (group, topic), options, source, Handling::default())
    }

    /// Like [`Self::subscribe_to`], but can also start a worker, which pops from the first message regardless of `options`.
    ///
    /// # Errors
    /// As for [`Self::subscribe`].
    pub fn subscribe_with(
        &mut self,
        now: Now,
        (group, topic): (&str, &str),
        mut options: SubscribeOptions,
        source: Source,
        mut handling: Handling,
    ) -> Result<ConsumerId, ClientError> {
        self.check_open()?;
        let has_group_retries = handling.retries.is_none();
        if handling.has_default_start && !options.broadcast {
            options.from = StartFrom::First;
        }
        if let Some(lease) = handling.lease {
            if !(1_000..=86_400_000).contains(&lease) || !(1..=10_000).contains(&handling.concurrency) {
                return Err(ClientError::usage(
                    "invalid worker options: `lease` must be 1 second to 24 hours, and `concurrency` 1 to 10,000",
                ));
            }
            options.allocation = Allocation::Pop;
            options.from = StartFrom::First;
            handling.retries.get_or_insert(MAX_RECONSUME as u32);
        }
        let tail = if let Source::LiteTail { count, .. } = source { count } else { 0 };
        let start_offset = if let Source::Lite { offset, .. } = source { offset } else { None };
        let is_member = group != READER_GROUP && !matches!(source, Source::Lite { .. } | Source::LiteTail { .. });
        let group = if is_member { group } else { READER_GROUP };
        check_topic(topic)?;
        if is_default_group(group, topic) && check_group(group).is_err() {
            return Err(ClientError::usage("the topic's name is too long for a default group; name a group"));
        }
        check_group(group)?;
        let mut topic = Arc::<str>::from(topic);
        let mut lite = None;
        match source {
            Source::Topic => {}
            Source::Lite { name, .. } | Source::LiteTail { name, .. } => {
                check_lite(&name)?;
                topic = LiteTopic { parent: &topic, name: &name }.queue().into();
            }
            Source::LiteGroup(names) => lite = Some(LiteSet { names: normalize(names)?, is_wildcard: false }),
            Source::LiteWildcard => lite = Some(LiteSet { names: Vec::new(), is_wildcard: true }),
        }
        if start_offset.is_some_and(|start| i64::try_from(start.offset).is_err()) {
            return Err(ClientError::usage("the start offset is too large; use the offset of a message"));
        }
        if !is_member && !options.broadcast {
            return Err(ClientError::usage("a consumer without a group must use `broadcast`; set it, or name a group"));
        }
        if lite.is_some() {
            if options.sql || options.broadcast || matches!(options.from, StartFrom::Time(_)) {
                return Err(ClientError::usage(
                    "a lite group does not support SQL filters, `broadcast` or a timestamp in `from`; remove that option",
                ));
            }
            // A lite group is always ordered, and `First` spares it the query for the group's progress.
            options.allocation = Allocation::Pop;
            options.ordered = false;
            options.from = StartFrom::First;
        }
        check_options(&options)?;
        let is_pop = options.allocation == Allocation::Pop;
        self.leave_now(now, group, &topic);
        let existing = self.consumers.groups.iter().find(|(_, existing)| *existing.name == *group).map(|(id, _)| *id);
        let id = existing.filter(|_| is_member).unwrap_or_else(|| {
            self.consumers.next_group += 1;
            let id = GroupId(self.consumers.next_group);
            let name: Arc<str> = Arc::from(group);
            let broadcast = options.broadcast;
            self.consumers.groups.insert(
                id,
                Group {
                    name,
                    broadcast,
                    subs: VecMap::new(),
                    min_version: 0,
                    rebalances_until: Instant(0),
                    pops_until: Instant(0),
                },
            );
            id
        });
        self.consumers.next_consumer += 1;
        let consumer = ConsumerId(self.consumers.next_consumer);
        let Some(entry) = self.consumers.groups.get_mut(&id) else { return Ok(consumer) };
        if entry.subs.contains_key(&topic) {
            return Err(ClientError::usage(format!(
                "this client already consumes topic '{topic}' in group '{group}'; use that consumer, another group or another client"
            )));
        }
        if entry.broadcast != options.broadcast {
            return Err(ClientError::usage(format!(
                "group '{group}' cannot mix broadcast and clustering consumers; use the same mode or another group"
            )));
        }
        // A broker replaces a stored subscription only if the new version is larger.
        let version = now.wall.0.max(self.consumers.last_version + 1);
        self.consumers.last_version = version;
        let retry: Arc<str> = Arc::from(format!("{RETRY_PREFIX}{group}"));
        let from = if matches!(options.from, StartFrom::Time(_)) { StartFrom::Last } else { StartFrom::First };
        let retry_options =
            SubscribeOptions { tags: "*".to_string(), sql: false, from, ordered: false, ..options.clone() };
        let mut names = Vec::from([topic.clone()]);
        if !entry.broadcast && !is_pop {
            entry.subs.get_or_insert_with(retry.clone(), || TopicSubscription::new(None, retry_options, version));
            names.push(retry);
        }
        let mut sub = TopicSubscription {
            lite,
            start_offset,
            tail,
            handling,
            has_group_retries,
            ..TopicSubscription::new(Some(consumer), options, version)
        };
        if handling.has_default_start && !sub.options.broadcast && sub.lite.is_none() && !sub.is_worker() {
            sub.progress = super::GroupProgress::Unknown { without_offset: Vec::new(), in_flight: 0 };
        }
        entry.subs.insert(topic.clone(), sub);
        if is_member {
            entry.min_version = self.heartbeats.bump_version();
        }
        self.consumers.by_id.insert(consumer, (id, topic));
        for name in names {
            if self.routes.topic(&name).read.is_empty() {
                self.refresh_route(now, &name);
            } else {
                self.record_initial_queues(now, &name);
            }
        }
        self.timers.set_sooner(now.mono.plus_ms(MISSING_ROUTE_MS), Timer::MissingRoutes);
        self.timers.set(now.mono.plus_ms(self.config.rebalance_interval), Timer::Rebalance(id));
        self.timers.set_sooner(now.mono.plus_ms(health::WATCH_INTERVAL_MS), Timer::Watch);
        if is_member {
            self.heartbeat_outdated(now);
        } else {
            self.rebalance(now, id);
        }
        self.resume(now, consumer);
        Ok(consumer)
    }
}

fn check_options(options: &SubscribeOptions) -> Result<(), ClientError> {
    if options.prefetch == 0 || options.prefetch_bytes == 0 {
        return Err(ClientError::usage(
            "invalid consumer options: the prefetch count and the prefetch size in bytes must both be at least 1",
        ));
    }
    if options.ordered && options.broadcast {
        return Err(ClientError::usage(
            "the consumer options `ordered` and `broadcast` cannot be combined; use only one of them",
        ));
    }
    let is_pop = options.allocation == Allocation::Pop;
    if is_pop && (options.ordered || options.broadcast || matches!(options.from, StartFrom::Time(_))) {
        return Err(ClientError::usage(
            "a pop consumer does not support `ordered`, `broadcast` or a timestamp in `from`; remove the unsupported option",
        ));
    }
    if options.sql && options.tags.trim().is_empty() {
        return Err(ClientError::usage("the SQL expression is empty; use a condition such as price > 5"));
    }
    if !(1..=1024).contains(&options.batch) {
        return Err(ClientError::usage(format!(
            "invalid value {} for the consumer option `batch`: expected 1 to 1024",
            options.batch
        )));
    }
    Ok(())
}
