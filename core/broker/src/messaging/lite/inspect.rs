//! Handles the requests with which admin tools inspect lite topics, lite groups and their clients.

use core::cmp::Reverse;

use skylark_core::auth::Actions;
use skylark_core::ids::Call;
use skylark_core::prelude::*;
use skylark_core::wire::body::lite::{
    BrokerLiteInfo, ListedLiteTopic, LiteClientInfo, LiteGroupInfo, LiteLag, LiteOffsets, LitePosition, LiteTopicInfo,
    LiteTopicPage, ParentInfo, Subscriber,
};
use skylark_core::wire::codes::{Code, request};
use skylark_core::wire::light::LiteTopic;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_store::Store;

use super::subscribe::check_lite_name;
use crate::state::tables::offsets::light::{Backlog, Name, Position};
use crate::state::tables::topics::Topic;
use crate::{Broker, HandlerResult};

/// Maximum number of subscribers or subscriptions in one response.
const MAX_LISTED: usize = 10_000;
/// Maximum number of lite topics in a page or a top list.
const MAX_PAGE: usize = 1000;
/// Maximum number of light queues that one request for a page examines.
const MAX_EXAMINED: usize = 50_000;

impl<S: Store> Broker<S> {
    pub(super) fn broker_lite_info(&self) -> Reply<S::LogSlice> {
        let light_queues = self.log.light_count(None) as i64;
        let mut info = BrokerLiteInfo {
            queue_tables: self.log.queues().topics().count() as i64 + light_queues,
            light_queues,
            ready: self.lite.members.candidate_count() as i64,
            subscriptions: self.lite.members.subscription_count() as i64,
            // Apache's tools read this field into a 32-bit integer.
            max_light_queues: self.config.light_queue_limit().min(i32::MAX as usize) as i64,
            offsets: self.tables.offsets.count() as i64,
            in_flight: self.lite.leases.blocking_count() as i64,
            store_type: "default".into(),
            ..BrokerLiteInfo::default()
        };
        let parents = self.tables.topics.iter().filter_map(|topic| self.tables.topics.get(&topic.name));
        let parents = parents.filter(|topic| topic.policy.is_lite());
        info.expirations.extend(parents.map(|topic| (topic.config.name.clone(), expiration_minutes(topic))));
        for (group, topic) in self.tables.groups.lite_groups() {
            info.groups.entry(topic.into()).or_default().push(group.into());
        }
        Reply::Body(info.encode())
    }

    pub(super) fn parent_topic_info(&self, topic: &str) -> HandlerResult<S::LogSlice> {
        let bound = self.tables.groups.lite_groups().filter(|(_, parent)| *parent == topic);
        let info = ParentInfo {
            expiration: expiration_minutes(self.existing_topic(topic)?),
            groups: bound.map(|(group, _)| group.into()).collect(),
            lite_topics: self.log.light_count(Some(topic)) as i64,
            light_queues: self.log.light_count(None) as i64,
            topic: topic.into(),
        };
        Ok(Some(Reply::Body(info.encode())))
    }

    pub(super) fn lite_topic_info(&mut self, call: Call, topic: &str, lite: &str) -> HandlerResult<S::LogSlice> {
        self.existing_topic(topic)?;
        check_lite_name(lite)?;
        let queue = LiteTopic { parent: topic, name: lite }.queue();
        let bounds = match self.light_bounds(&queue) {
            Ok(bounds) => bounds,
            Err(missing) => {
                let topic = String::from(topic);
                let lite = String::from(lite);
                self.park_load(missing, call, move |broker, _, _| broker.lite_topic_info(call, &topic, &lite));
                return Ok(None);
            }
        };
        let members = &self.lite.members;
        let subscriber = |client: &str, group: &str| Subscriber { client: client.into(), group: group.into() };
        let online = |group: &&Name| members.group(group).is_some_and(|group| !group.members.is_empty());
        let wildcards = members.wildcard_groups(topic).filter(online).map(|group| subscriber("*", group));
        let clients = members.subscribed_groups(&queue).flat_map(|group| members.subscribers(group, &queue));
        let clients =
            clients.filter_map(|id| members.get(id)).map(|member| subscriber(&member.key.client, &member.key.group));
        let last_stored = self.live_light_state(&queue).map_or(0, |state| state.last_stored.0);
        let info = LiteTopicInfo {
            lite: lite.into(),
            topic: topic.into(),
            is_on_broker: true,
            subscribers: wildcards.chain(clients).take(MAX_LISTED).collect(),
            offsets: LiteOffsets { last_stored, max: bounds.max as i64, min: bounds.min as i64 },
        };
        Ok(Some(Reply::Body(info.encode())))
    }

    pub(super) fn lite_client_info(
        &self,
        topic: &str,
        group: &str,
        client: &str,
        max: Option<i32>,
    ) -> HandlerResult<S::LogSlice> {
        self.existing_topic(topic)?;
        self.lite_settings(group, Some(topic))?;
        let member = self.lite.members.find_any(group, client);
        let queues = member.into_iter().flat_map(|member| &member.queues).take(list_length(max, MAX_PAGE, MAX_LISTED));
        let info = LiteClientInfo {
            client: client.into(),
            group: group.into(),
            last_access: member.map_or(0, |member| member.last_access.0),
            last_consume: member.map_or(0, |member| member.last_consume.0),
            count: member.map_or(-1, |member| member.queues.len() as i64),
            queues: queues.map(|queue| String::from(&**queue)).collect(),
            topic: topic.into(),
        };
        Ok(Some(Reply::Body(info.encode())))
    }

    pub(super) fn lite_group_info(
        &self,
        call: Call,
        group: &str,
        lite: Option<&str>,
        top: Option<i32>,
    ) -> HandlerResult<S::LogSlice> {
        let parent = self.lite_settings(group, None)?.parent;
        let lite = lite.filter(|lite| !lite.is_empty());
        lite.map_or(Ok(()), check_lite_name)?;
        let queue = lite.map(|name| LiteTopic { parent: &parent, name }.queue());
        let sender = self.conn_identity(call.conn);
        let resource = queue.as_ref().unwrap_or(&parent);
        self.tables.access.permit_topic(&sender, request::GET_LITE_GROUP_INFO, resource, Actions::GET)?;
        let mut info = LiteGroupInfo {
            oldest_unconsumed: -1,
            group: group.into(),
            lite: lite.map(String::from),
            topic: parent.clone(),
            ..LiteGroupInfo::default()
        };
        match queue {
            Some(queue) => self.add_lite_position(&mut info, &queue),
            None => self.add_lite_lags(&mut info, list_length(top, 20, MAX_PAGE)),
        }
        Ok(Some(Reply::Body(info.encode())))
    }

    fn add_lite_position(&self, info: &mut LiteGroupInfo, queue: &str) {
        let Some(state) = self.live_light_state(queue) else { return info.lag = -1 };
        let Some(position) = self.tables.offsets.light.get(&info.group, queue) else { return };
        let lease = self.lite.leases.get(&(info.group.as_str().into(), queue.into())).filter(|lease| !lease.is_expired);
        let last = position.offset.checked_sub(1).filter(|last| *last >= state.base);
        info.lag = position.lag as i64;
        info.oldest_unconsumed = if position.lag > 0 { position.since.0 } else { -1 };
        info.position = Some(LitePosition {
            max: state.max as i64,
            committed: position.offset as i64,
            last_consumed: last.and_then(|last| self.cached_light_store_time(queue, last)).map_or(0, |at| at.0),
            next: lease.map_or(position.offset, |lease| lease.next) as i64,
        });
    }

    fn add_lite_lags(&self, info: &mut LiteGroupInfo, top: usize) {
        let progress = self.lite_progress(&info.group, &info.topic).unwrap_or_default();
        info.lag = progress.lag as i64;
        info.oldest_unconsumed = progress.oldest.map_or(-1, |at| at.0);
        let backlog = self.tables.offsets.light.backlog(&info.group, &info.topic);
        let mut lagging: Vec<(&Name, Position)> = backlog.into_iter().flat_map(Backlog::lagging).collect();
        let entry = |(queue, position): &(&Name, Position)| LiteLag {
            oldest_unconsumed: position.since.0,
            lag: position.lag as i64,
            lite: LiteTopic::from_queue(queue).map_or("", |topic| topic.name).into(),
        };
        info.longest_waiting = lagging.iter().take(top).map(entry).collect();
        skylark_core::sorted::stable_sort_by_key(&mut lagging, |(_, position)| Reverse(position.lag));
        info.most_lagging = lagging.iter().take(top).map(entry).collect();
    }

    /// Checks all lite topics of a group for undelivered messages.
    pub(super) fn dispatch_lite_group(&mut self, group: &str) -> HandlerResult<S::LogSlice> {
        self.lite_settings(group, None)?;
        self.rescan_lite_groups(&[group.into()].into());
        Ok(Some(Reply::Done))
    }

    pub(super) fn list_lite_topics(
        &mut self,
        call: Call,
        topic: &str,
        prefix: Option<&str>,
        cursor: Option<i64>,
        limit: Option<i32>,
    ) -> HandlerResult<S::LogSlice> {
        self.existing_topic(topic)?;
        let first = usize::try_from(cursor.unwrap_or(0)).map_err(|_| {
            Refusal::new(
                Code::INVALID_PARAMETER,
                format!("invalid cursor for topic [{topic}]: use that of the previous page"),
            )
        })?;
        let limit = list_length(limit, 100, MAX_PAGE);
        let total = self.log.light_count(Some(topic));
        let prefix = LiteTopic { parent: topic, name: prefix.unwrap_or_default() }.queue();
        let mut queues = Vec::new();
        let mut cursor = (total > 0).then_some(first);
        let mut examined = 0;
        while let Some(from) = cursor.filter(|_| queues.len() < limit && examined < MAX_EXAMINED) {
            let step = limit - queues.len();
            examined += step;
            cursor = self.log.visit_light(from, step, &mut |queue, _| {
                queues.extend(queue.starts_with(&prefix).then(|| String::from(queue)));
            });
        }
        queues.reverse();
        let page = LiteTopicPage { cursor: cursor.map(|at| at as i64), lite_topics: Vec::new(), total: total as i64 };
        Ok(self.fill_lite_page(call, page, queues))
    }

    /// Adds `queues` to a page, starting with the last. Suspends the request if a minimum offset must be loaded.
    fn fill_lite_page(
        &mut self,
        call: Call,
        mut page: LiteTopicPage,
        mut queues: Vec<String>,
    ) -> Option<Reply<S::LogSlice>> {
        while let Some(queue) = queues.last() {
            if let Some((state, topic)) = self.live_light_state(queue).zip(LiteTopic::from_queue(queue)) {
                match self.light_bounds(queue) {
                    Ok(bounds) => page.lite_topics.push(ListedLiteTopic {
                        last_stored: state.last_stored.0,
                        max: bounds.max as i64,
                        min: bounds.min as i64,
                        name: topic.name.into(),
                    }),
                    Err(missing) => {
                        self.park_load(
                            missing,
                            call,
                            move |broker, _, _| Ok(broker.fill_lite_page(call, page, queues)),
                        );
                        return None;
                    }
                }
            }
            queues.pop();
        }
        Some(Reply::Body(page.encode()))
    }
}

/// Returns a topic's `lite.topic.expiration`, or -1 if its lite topics do not expire.
fn expiration_minutes(topic: &Topic) -> i64 {
    topic.policy.lite_expiration_ms.map_or(-1, |ms| ms / 60_000)
}

/// Returns the number of entries to list for a request that asked for `requested`.
fn list_length(requested: Option<i32>, default: usize, max: usize) -> usize {
    requested.filter(|count| *count > 0).map_or(default, |count| max.min(count as usize))
}
