//! Extracts from a call what a front door needs in order to choose its broker.

use bytes::Bytes;
use skylark_core::prelude::*;
use skylark_core::record::java_hash;

use crate::producer::{first_message, recalled_broker};
use crate::proto::{self, Command, PubSub, Resource, TelemetryCommand, decode, name_of};
use crate::session::MAX_TOPICS;
use crate::transaction::TransactionId;
use crate::{Method, named_broker, validate};

/// The brokers that can serve a call.
#[derive(Debug, PartialEq, Eq)]
pub enum Target {
    /// The broker with this name.
    Broker(String),
    /// Any broker of this topic.
    Topic(String),
    /// The home of this parent's lite topics.
    Lite(String),
    /// A writable broker of the topic, and always the same one for the hash of a message group.
    Send { topic: String, group: Option<i32> },
    /// All brokers on which the client has a session.
    Session { is_consumer: bool },
    /// The request is invalid, and any broker explains why.
    Any,
}

impl Target {
    pub fn of(method: Method, request: &Bytes) -> Self {
        Self::parse(method, request.clone()).unwrap_or(Self::Any)
    }

    fn parse(method: Method, request: Bytes) -> Option<Self> {
        Some(match method {
            Method::SendMessage => {
                let message = first_message(&request)?;
                let topic = topic(message.topic)?;
                let system = message.system_properties?;
                let group = system.message_group.as_deref().filter(|group| !group.is_empty()).map(java_hash);
                if system.lite_topic.is_some_and(|lite| !lite.is_empty()) {
                    Self::Lite(topic)
                } else {
                    Self::Send { topic, group }
                }
            }
            Method::QueryRoute => Self::Topic(topic(decode::<proto::QueryRouteRequest>(request).ok()?.topic)?),
            Method::QueryAssignment => {
                Self::Topic(topic(decode::<proto::QueryAssignmentRequest>(request).ok()?.topic)?)
            }
            Method::SyncLiteSubscription => {
                Self::Lite(topic(decode::<proto::SyncLiteSubscriptionRequest>(request).ok()?.topic)?)
            }
            Method::EndTransaction => {
                let id = decode::<proto::EndTransactionRequest>(request).ok()?.transaction_id;
                Self::Broker(TransactionId::parse(&id)?.broker.into())
            }
            Method::RecallMessage => Self::Broker(recalled_broker(&decode(request).ok()?)?),
            // Both requests start with the group.
            Method::Heartbeat | Method::NotifyClientTermination => {
                let group = decode::<proto::HeartbeatRequest>(request).ok()?.group;
                Self::Session { is_consumer: !name_of(group.as_ref()).is_empty() }
            }
            _ => Self::Broker(named_broker(method, request).filter(|name| !name.is_empty())?),
        })
    }
}

fn topic(resource: Option<Resource>) -> Option<String> {
    validate::topic(resource.as_ref()).ok().map(Into::into)
}

/// Returns the topics to which a Telemetry command subscribes, or `None` if it has no settings.
pub fn subscribed_topics(command: Bytes) -> Option<Vec<String>> {
    let Command::Settings(settings) = decode::<TelemetryCommand>(command).ok()?.command? else { return None };
    let Some(PubSub::Subscription(subscription)) = settings.pub_sub else { return Some(Vec::new()) };
    Some(subscription.subscriptions.into_iter().filter_map(|entry| topic(entry.topic)).take(MAX_TOPICS).collect())
}
