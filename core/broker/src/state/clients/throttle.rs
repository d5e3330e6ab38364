//! Enforces topic and client quotas on sends and pulls. `clients::quotas` tracks the usage.

use skylark_core::ids::ConnId;
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::Refusal;
use skylark_store::Store;

use super::quotas::QuotaKey;
use crate::Broker;

const CLIENT_QUOTA_SETTINGS: &str = "clientMessagesPerSecond, clientBytesPerSecond";

impl<S: Store> Broker<S> {
    /// Refuses a send if the topic is at its size limit, or if the topic or the client is over its rate quota.
    pub(crate) fn check_send_quota(&self, now: Instant, conn: ConnId, topic: &str) -> Result<(), Refusal> {
        let max_bytes = self.config.max_topic_bytes;
        if self.config.topic_quota.is_unlimited() && self.config.client_quota.is_unlimited() && max_bytes == 0 {
            return Ok(());
        }
        if max_bytes > 0
            && let Some(key) = self.tables.topics.get(topic).map(|topic| topic.key)
            && let Some(size) = self.log.topic_size(key).filter(|size| *size >= max_bytes)
        {
            let reason = format!(
                "topic [{topic}] is at its size limit: {size} bytes stored, topicStoredBytes is {max_bytes}; raise the limit, \
                 or retry after retention (fileReservedTime) removes old messages"
            );
            return Err(Refusal::new(Code::SYSTEM_BUSY, reason));
        }
        if let Some(key) = self.tables.topics.get(topic).map(|topic| topic.key) {
            let quota_name = || format!("send quota of topic [{topic}]");
            let refuse = |ms| {
                quota_exceeded(Code::SYSTEM_BUSY, &quota_name(), "topicMessagesPerSecond, topicBytesPerSecond", ms)
                    .with_reason(Reason::TopicQuota)
            };
            self.clients.quotas.check(now, QuotaKey::Topic(key)).map_err(refuse)?;
        }
        let refuse = |ms| quota_exceeded(Code::SYSTEM_BUSY, "client send quota", CLIENT_QUOTA_SETTINGS, ms);
        self.clients.quotas.check(now, QuotaKey::Producer(conn)).map_err(refuse)
    }

    /// Charges a send to the quotas of the topic and the client.
    pub(crate) fn charge_send_quota(&mut self, now: Instant, conn: ConnId, topic: &str, messages: u64, bytes: u64) {
        let topic_quota = self.config.topic_quota;
        let client_quota = self.config.client_quota;
        if topic_quota.is_unlimited() && client_quota.is_unlimited() {
            return;
        }
        if let Some(topic) = self.tables.topics.get(topic) {
            self.clients.quotas.charge(now, QuotaKey::Topic(topic.key), topic_quota, messages, bytes);
        }
        self.clients.quotas.charge(now, QuotaKey::Producer(conn), client_quota, messages, bytes);
    }

    /// Refuses a pull if the client is over its rate quota.
    pub(crate) fn check_pull_quota(&self, now: Instant, conn: ConnId) -> Result<(), Refusal> {
        let refuse = |ms| quota_exceeded(Code::FLOW_CONTROL, "client pull quota", CLIENT_QUOTA_SETTINGS, ms);
        self.clients.quotas.check(now, QuotaKey::Consumer(conn)).map_err(refuse)
    }
}

pub(crate) fn quota_exceeded(code: Code, quota_name: &str, setting: &str, ms: u64) -> Refusal {
    let refusal = Refusal::new(code, format!("{quota_name} exceeded ({setting}); retry after {ms} ms"));
    Refusal { retry_after_ms: Some(u32::try_from(ms).unwrap_or(u32::MAX)), ..refusal.with_reason(Reason::ClientQuota) }
}
