//! Reads the activity of consumer groups, and applies the remedies that a diagnosis suggests.

use skylark_core::ordered::OrdMap;
use skylark_core::wire::body::activity::{ActivityTable, GroupActivity, Inspection, QueueHead};
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::{Admin, Group, QueueRef, Request};

use super::{Broker, Cluster, GroupState, Result};
use crate::CommandError;
use crate::diagnosis::GroupDiagnosis;

/// Each broker's report, or `None` if it gives none.
type Reports<'a> = Vec<(&'a Broker, Option<ActivityTable>)>;

impl Cluster {
    /// Returns the diagnosis of each of `groups`, in the same order.
    pub async fn diagnose_groups(&self, groups: &[GroupState]) -> Vec<GroupDiagnosis> {
        let only = if let [group] = groups { Some(&*group.name) } else { None };
        let mut all = self.merge_activity(self.read_activity(only).await, groups).await;
        let take = |group: &GroupState| {
            // A broker lists only the groups that have offsets or consumers.
            let mut diagnosis = all.remove(&group.name).unwrap_or_else(|| self.empty_diagnosis(&group.name));
            diagnosis.activity.is_disabled |= group.configs.values().any(|config| !config.consume_enable);
            diagnosis
        };
        groups.iter().map(take).collect()
    }

    pub(crate) async fn diagnose_all_groups(&self) -> OrdMap<String, GroupDiagnosis> {
        let reports = self.read_activity(None).await;
        let groups = if reports.iter().all(|(_, table)| table.is_some()) { Vec::new() } else { self.groups().await };
        self.merge_activity(reports, &groups).await
    }

    fn empty_diagnosis(&self, group: &str) -> GroupDiagnosis {
        GroupDiagnosis::new(group, !self.failures.borrow().is_empty())
    }

    async fn read_activity(&self, group: Option<&str>) -> Reports<'_> {
        let request = Request::Group(Group::Activity { group });
        let absent = [Code::REQUEST_CODE_NOT_SUPPORTED, Code::NO_PERMISSION];
        let read = async |broker: &Broker| {
            let response = self.find(broker, &request, &absent).await?;
            Ok(response.map(|response| ActivityTable::decode(&response.body)).transpose()?)
        };
        self.on_each(read).await
    }

    async fn merge_activity(&self, reports: Reports<'_>, groups: &[GroupState]) -> OrdMap<String, GroupDiagnosis> {
        let mut all = OrdMap::new();
        for (broker, table) in reports {
            let mut parts = Vec::new();
            for group in groups.iter().filter(|_| table.is_none()) {
                parts.push(self.derive_activity(broker, group).await);
            }
            for part in table.map_or(parts, |table| table.groups) {
                all.entry(part.group.clone()).or_insert_with(|| self.empty_diagnosis(&part.group)).add(part);
            }
        }
        all
    }

    /// Describes a group from its offsets, for Apache's broker.
    async fn derive_activity(&self, broker: &Broker, group: &GroupState) -> GroupActivity {
        let queues: Vec<_> =
            group.queues.iter().filter(|it| it.broker == broker.name && !group.is_broadcasting).collect();
        let mut waiting_ms = Some(0);
        for queues in queues.chunk_by(|a, b| a.topic == b.topic).filter(|queues| queues.iter().any(|it| it.lag() > 0)) {
            let request = Request::Admin(Admin::TimeSpan { topic: &queues[0].topic, group: &group.name });
            let spans = self.request(broker, &request).await.and_then(|response| response.json()).unwrap_or_default();
            let spans = spans["consumeTimeSpanSet"].as_array().into_iter().flatten();
            // Apache's broker takes -1 as the store time of a message that it cannot read.
            let oldest = spans.filter_map(|span| span["delayTime"].as_u64()).max().filter(|delay| *delay < 1 << 40);
            waiting_ms = waiting_ms.zip(oldest).map(|(a, b)| b.max(a));
        }
        let assigned = || queues.iter().filter(|it| !it.is_retry() && group.lite_parent().is_none());
        GroupActivity {
            group: group.name.clone(),
            has_conflict: group.conflict.is_some(),
            consumers: group.members.len() as u64,
            is_disabled: group.configs.values().any(|config| !config.consume_enable),
            hottest: assigned().max_by_key(|it| it.lag()).map(|it| QueueHead {
                broker: it.broker.clone(),
                offset: it.offsets.consumer,
                queue: it.queue as u32,
                topic: it.topic.clone(),
                value: it.lag(),
            }),
            lag: queues.iter().map(|it| it.lag()).sum(),
            queues: assigned().count() as u64,
            waiting_ms,
            ..GroupActivity::default()
        }
    }

    /// Returns the offset of a group's first uncommitted message. The offset in a [`QueueLag`](super::QueueLag) can be
    /// higher, because a pop group acknowledges out of order.
    pub async fn next_offset(&self, broker: &Broker, group: &str, queue: QueueRef<'_>) -> Result<i64> {
        let request = Request::QueryOffset { group, queue, zero_if_none: false };
        let committed = self.find(broker, &request, &[Code::QUERY_NOT_FOUND]).await?.map_or(Ok(0), |it| it.number())?;
        Ok(committed.max(self.request(broker, &Request::MinOffset(queue)).await?.number()?))
    }

    /// Returns the number of later messages that the consumer can receive again if the one at `offset` is skipped.
    pub async fn skip_repeats(&self, broker: &Broker, group: &str, queue: QueueRef<'_>, offset: i64) -> Result<u64> {
        let request = Request::Group(Group::Inspect { group: Some(group), queue, offset });
        let response = self.find(broker, &request, &[Code::REQUEST_CODE_NOT_SUPPORTED, Code::NO_MESSAGE]).await?;
        Ok(response.map(|it| Inspection::decode(&it.body)).transpose()?.and_then(|it| it.repeats).unwrap_or(0))
    }

    /// Makes the message at `offset` a dead letter of the group, if it is still the group's next one in its queue.
    pub async fn skip_message(&self, broker: &Broker, group: &str, queue: QueueRef<'_>, offset: i64) -> Result<()> {
        self.apply_remedy(broker, Group::Skip { group, queue, offset }).await
    }

    /// Removes a group's offsets in one topic.
    pub async fn unsubscribe(&self, group: &str, topic: &str) {
        self.on_each(async |broker| self.apply_remedy(broker, Group::Unsubscribe { group, topic }).await).await;
    }

    async fn apply_remedy(&self, broker: &Broker, request: Group<'_>) -> Result<()> {
        self.change(broker, &Request::Group(request)).await.map_err(|error| match error {
            CommandError::Refused(Code::REQUEST_CODE_NOT_SUPPORTED, ..) => CommandError::Failed(format!(
                "{} is an Apache broker, which cannot do this; reset the group's offsets instead",
                broker.name
            )),
            error => error,
        })
    }
}
