//! Reads the activity of consumer groups from all brokers.

use skylark_core::ordered::OrdMap;
use skylark_core::wire::body::activity::{ActivityTable, GroupActivity, QueueHead};
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::{Admin, Group, Request};

use super::GroupDiagnosis;
use crate::operator::{Broker, Cluster, GroupState};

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
        GroupDiagnosis::new(group, !self.failures().is_empty())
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
}
