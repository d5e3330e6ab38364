//! The permissions that a send requires. They depend on the properties of each message, which can name a lite topic and
//! other light queues (SEC-4).

use super::pattern::{Resource, ResourceKind};
use super::policy::Actions;
use super::rules::topic_permission;
use crate::prelude::*;
use crate::record::batch;
use crate::record::properties::{self, LITE_TOPIC, MULTI_DISPATCH, RETRY_TOPIC, TIMER_DEL_UNIQKEY};
use crate::wire::codes::Code;
use crate::wire::light::{LiteTopic, is_valid_lite_name};
use crate::wire::names::RETRY_PREFIX;
use crate::wire::reply::Refusal;
use crate::wire::request::{Auth, Namesrv, ProducerRequest, Request, SendMessage};

type Require<'a> = dyn FnMut(Resource<'_>, Actions) -> Result<(), Refusal> + 'a;

/// Requires `Pub` on the destination of each message: its lite topic if it has one, and otherwise its topic. Also
/// requires `Pub` on each queue in `INNER_MULTI_DISPATCH`.
pub(super) fn check_send(send: &SendMessage<'_>, cluster: &str, require: &mut Require<'_>) -> Result<(), Refusal> {
    let (topic, actions) = topic_permission(send.topic, cluster, Actions::PUB);
    // A message in a retry or dead-letter topic enters no light queue.
    if topic.0 != ResourceKind::Topic {
        require(topic, actions)?;
        // Consumers see a retry as a message of the topic in this property.
        let origin = properties::get(send.properties, RETRY_TOPIC).filter(|_| send.topic.starts_with(RETRY_PREFIX));
        let origin = origin.map(|name| topic_permission(name, cluster, Actions::SUB.or(Actions::PUB)));
        return origin.map_or(Ok(()), |(topic, actions)| require(topic, actions));
    }
    let is_lite = check_light_queues(send.topic, send.properties, require)?;
    let mut needs_topic = !is_lite;
    if send.batch {
        let mut count = 0;
        let mut lite_count = 0;
        for text in batch_properties(send) {
            count += 1;
            lite_count += usize::from(check_light_queues(send.topic, text, require)?);
        }
        needs_topic = count == 0 || lite_count < count;
    }
    if needs_topic { require(topic, actions) } else { Ok(()) }
}

/// Requires `Pub` on every light queue that the properties name. Returns whether they name a lite topic.
fn check_light_queues(parent: &str, text: &str, require: &mut Require<'_>) -> Result<bool, Refusal> {
    let mut is_lite = false;
    for (name, value) in properties::iter(text) {
        if name == LITE_TOPIC {
            if !is_valid_lite_name(value) {
                let remark = "invalid lite topic name: use 1 to 64 letters, digits, hyphens and underscores";
                return Err(Refusal::new(Code::MESSAGE_ILLEGAL, remark));
            }
            is_lite = true;
            require(Resource(ResourceKind::Topic, &LiteTopic { parent, name: value }.queue()), Actions::PUB)?;
        } else if name == MULTI_DISPATCH {
            value
                .split(',')
                .try_for_each(|queue| require(Resource(ResourceKind::Topic, queue.trim()), Actions::PUB))?;
        }
    }
    Ok(is_lite)
}

/// Returns the properties of each message in a batch, up to the first malformed one. The broker refuses a malformed
/// batch as a whole.
fn batch_properties<'a>(send: &SendMessage<'a>) -> impl Iterator<Item = &'a str> {
    batch::entries(if send.batch { send.body } else { &[] }).map_while(Result::ok).map(|entry| entry.properties)
}

/// Refuses the requests with which a token holder could affect other senders or their messages, whatever the role
/// allows. Requires `Pub` for a reply, which users may send without a policy.
pub(super) fn check_token_holder(
    request: &Request<'_>,
    cluster: &str,
    require: &mut Require<'_>,
) -> Result<(), Refusal> {
    let refuse = |action: &str| {
        let remark = format!("a token holder cannot {action}; use a connection with an access key instead");
        Err(Refusal::new(Code::NO_PERMISSION, remark))
    };
    let send = match request {
        // A recall names a message only by a key that the sender chooses, so its owner is unknown.
        Request::Producer(ProducerRequest::Recall { .. }) => return refuse("recall messages"),
        Request::Auth(Auth::DisconnectSubject { .. }) => return refuse("disconnect a subject"),
        Request::Namesrv(Namesrv::Departed) | Request::Catalog(_) => {
            return require(Resource(ResourceKind::Cluster, cluster), Actions::GET);
        }
        Request::Send(send) => send,
        Request::SendReply(send) => {
            let (topic, actions) = topic_permission(send.topic, cluster, Actions::PUB);
            require(topic, actions)?;
            send
        }
        _ => return Ok(()),
    };
    let is_retry = Resource::topic(send.topic).0 == ResourceKind::GroupTopic;
    for (name, _) in batch_properties(send).chain([send.properties]).flat_map(properties::iter) {
        match name {
            TIMER_DEL_UNIQKEY => return refuse("recall messages"),
            // A retry or a resent dead letter would appear to come from the topic in this property.
            RETRY_TOPIC if !is_retry => return refuse("set the RETRY_TOPIC property"),
            _ => {}
        }
    }
    Ok(())
}
