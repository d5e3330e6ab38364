//! Applies the remedies that the diagnosis of a consumer group suggests.

use skylark_core::wire::body::activity::Inspection;
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::{Group, QueueRef, Request};

use super::{Broker, Cluster, Result};
use crate::CommandError;

impl Cluster {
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
