//! Handles requests that read or change consumer group configuration. `tables::subscription_groups` stores and
//! validates the configuration.

use skylark_core::ids::Call;
#[cfg(feature = "grpc")]
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::body::{GroupConfig, consumers};
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::Group;
use skylark_store::{Store, Table};

use crate::state::clients::filter::{SqlFilter, is_sql};
use crate::state::refusals::bad_body;
use crate::state::tables::subscription_groups::check_group_name;
use crate::state::tables::topics::check_name;
use crate::{Broker, HandlerResult};

impl<S: Store> Broker<S> {
    /// Dispatches a consumer group request to its handler.
    pub(crate) fn handle_group_request(
        &mut self,
        now: Now,
        call: Call,
        request: Group<'_>,
    ) -> HandlerResult<S::LogSlice> {
        match request {
            Group::Update { config } => {
                let config = GroupConfig::decode(config.0).map_err(|error| bad_body("consumer group", &error))?;
                self.set_groups(now, call, alloc::vec![config])
            }
            Group::UpdateList { configs } => {
                let configs =
                    consumers::group_configs(configs.0).map_err(|error| bad_body("consumer groups", &error))?;
                self.set_groups(now, call, configs)
            }
            Group::Configs => Ok(Some(Reply::Body(self.tables.groups.table().encode()))),
            Group::Config { group } => {
                let group_config = self.tables.groups.get_or_create(&self.config, now.wall, group)?;
                Ok(Some(Reply::Body(group_config.encode())))
            }
            Group::Delete { group, clean_offset } => {
                self.delete_group(now, group, clean_offset);
                self.reply_when_durable(call, Table::SubscriptionGroups)
            }
            Group::Forbidden { group, topic, readable } => {
                check_group_name(group)?;
                check_name("topic", topic)?;
                let is_readable = readable.unwrap_or_else(|| !self.tables.groups.is_forbidden(group, topic));
                let reply = Reply::Body(consumers::encode_readable(group, topic, is_readable));
                if readable.is_none() {
                    return Ok(Some(reply));
                }
                self.tables.groups.set_forbidden(now.wall, group, topic, !is_readable)?;
                self.reply_when_committed(call, reply)
            }
            Group::Activity { group } => self.activity(call, group),
            Group::Inspect { group, queue, offset } => self.with_record(
                call,
                ((group.unwrap_or_default().into(), queue.topic.into(), queue.queue_id as u32), offset),
                false,
                0,
            ),
            Group::Skip { group, queue, offset } => {
                self.check_group_topic(call, queue.topic)?;
                self.with_record(call, ((group.into(), queue.topic.into(), queue.queue_id as u32), offset), true, 0)
            }
            Group::Unsubscribe { group, topic } => self.remove_subscription(call, group, topic),
            Group::Lock { queues } => self.lock_queues(now, call, queues.0, true),
            Group::Unlock { queues } => self.lock_queues(now, call, queues.0, false),
            Group::CheckClient { check } => {
                let subscription =
                    consumers::checked_subscription(check.0).map_err(|error| bad_body("subscription check", &error))?;
                if let Some(subscription) = subscription
                    && is_sql(&self.config, &subscription.expression_type)?
                {
                    SqlFilter::new(&subscription.expression)?;
                }
                Ok(Some(Reply::Done))
            }
        }
    }

    /// Logs a warning for each of these groups whose retry policy is invalid. Like Apache's broker, the broker stores any
    /// policy, so that a tool can write back a group that it has read.
    #[cfg(feature = "grpc")]
    fn report_invalid_retry_policies(&mut self, names: &[String]) {
        for group in names.iter().filter_map(|name| self.tables.groups.get(name)) {
            if let Err(reason) = skylark_core::wire::body::retry_policy::RetryPolicy::parse(&group.retry_policy) {
                self.out
                    .push_back(Output::Event(ServerEvent::InvalidRetryPolicy { group: group.name.clone(), reason }));
            }
        }
    }

    fn set_groups(&mut self, now: Now, call: Call, configs: Vec<GroupConfig>) -> HandlerResult<S::LogSlice> {
        let names: Vec<String> = configs.iter().map(|config| config.name.clone()).collect();
        self.tables.groups.set_all(&self.config, now.wall, configs)?;
        #[cfg(feature = "grpc")]
        self.report_invalid_retry_policies(&names);
        self.sync_lite_groups(names.iter().map(String::as_str));
        self.reply_when_durable(call, Table::SubscriptionGroups)
    }
}
