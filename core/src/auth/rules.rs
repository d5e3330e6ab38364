//! The permissions that each request requires (SEC-4).
//!
//! The rules are an exhaustive `match`, so a new request type does not compile until it has a rule. The rules inspect
//! the same typed request that the state machine receives, so a request cannot be authorized for one resource name and
//! executed on another. A request that names several resources needs permission for all of them. If a rule lists
//! several actions on one resource, any of them is enough.
//!
//! The rules follow Apache's `DefaultAuthorizationContextBuilder` (5.3.3), but are stricter where Apache requires no
//! permission. For example, a message addressed by physical offset can belong to any topic, so reading it requires
//! permission for its topic or for the cluster.

use super::pattern::{Resource, ResourceKind};
use super::policy::Actions;
use super::send_rules::check_send;
use crate::prelude::*;
use crate::wire::WireError;
use crate::wire::body::consumers::{LockRequest, group_configs};
use crate::wire::body::lite::subscription_changes;
use crate::wire::body::pop::{self, AssignmentQuery, RequestMode};
use crate::wire::body::{GroupConfig, topic_configs};
use crate::wire::codes::Code;
use crate::wire::light::{LiteTopic, addressed_topic};
use crate::wire::names::{BROKER_ONLY, HOLD_ATTRIBUTE, READER_GROUP, TOOLS_GROUP, held_topics, retried_topic};
use crate::wire::reply::Refusal;
#[cfg(feature = "server")]
use crate::wire::request::Delivery;
use crate::wire::request::{
    Admin, Auth, BridgeRequest, CatalogRequest, Group, Lite, Namesrv, Pop, ProducerRequest, Request, SendMessage,
};

const PUB: Actions = Actions::PUB;
const SUB: Actions = Actions::SUB;
const CREATE: Actions = Actions::CREATE;
const UPDATE: Actions = Actions::UPDATE;
const DELETE: Actions = Actions::DELETE;
const GET: Actions = Actions::GET;
/// Read access, as a consumer or as an admin tool.
const READ: Actions = SUB.or(GET);
const GET_OR_LIST: Actions = GET.or(Actions::LIST);

/// The template for auto-created topics. Producers request its route when their topic does not exist yet.
const AUTO_CREATE: &str = "TBW102";

type Result = core::result::Result<(), Refusal>;

/// Returns whether the request is limited to super users. Changing users or routes would let the sender gain any other
/// permission (SEC-5).
pub(super) fn requires_super_user(request: &Request<'_>) -> bool {
    match request {
        Request::RegisterBroker(_)
        | Request::UnregisterBroker { .. }
        | Request::Catalog(
            CatalogRequest::Sync { .. } | CatalogRequest::Unify { .. } | CatalogRequest::Assign { .. },
        )
        | Request::Namesrv(Namesrv::Heartbeat { .. } | Namesrv::QueryVersion { .. } | Namesrv::RegisterTopic { .. }) => {
            true
        }
        Request::Auth(auth) => !matches!(
            auth,
            Auth::GetUser { .. }
                | Auth::ListUsers { .. }
                | Auth::GetAcl { .. }
                | Auth::ListAcls { .. }
                | Auth::DisconnectSubject { .. }
        ),
        _ => false,
    }
}

/// Calls `require` for each permission that the request needs, and stops at the first error.
pub(super) fn check_request(
    request: &Request<'_>,
    cluster: &str,
    require: &mut dyn FnMut(Resource<'_>, Actions) -> Result,
) -> Result {
    let mut topic = |name: &str, actions| {
        let (resource, actions) = topic_permission(name, cluster, actions);
        require(resource, actions)
    };
    let is_reply_topic = |name: &str| name.strip_suffix("_REPLY_TOPIC") == Some(cluster);
    match request {
        // As in Apache's broker, a consumer needs no policy to reply. A reply that names any other topic is stored in
        // that topic, and so needs the same permission as a send.
        Request::SendReply(SendMessage { topic: name, .. }) | Request::Route { topic: name, .. }
            if is_reply_topic(name) =>
        {
            Ok(())
        }
        // A reply enters no light queue, so permission for a lite topic is not enough.
        Request::SendReply(send) => topic(send.topic, PUB),
        Request::Send(send) => check_send(send, cluster, require),
        Request::Producer(request) => match request {
            ProducerRequest::Recall { topic: name, .. } => topic(whole_topic(name), PUB),
            // `EndTransaction` names no topic. Without a transaction id, it requires cluster permission. With an id,
            // the broker authorizes it later: it looks up the half message, compares the id, and checks permission for
            // that message's topic.
            ProducerRequest::EndTransaction { transaction: None, .. } => {
                require(Resource(ResourceKind::Cluster, cluster), UPDATE)
            }
            // The broker authorizes each send of a combined request, so that a forbidden one fails no other.
            ProducerRequest::Combined { .. }
            | ProducerRequest::EndTransaction { .. }
            | ProducerRequest::CheckTransaction { .. }
            | ProducerRequest::PushReply { .. } => Ok(()),
        },
        Request::Pull(pull) => {
            // `Sub` on a group would also let a viewer of its dead letters take its messages.
            let is_view = pull.group == TOOLS_GROUP && Resource::topic(pull.topic).group().is_some();
            topic(&addressed_topic(pull.topic, pull.lite), if is_view { READ } else { SUB })?;
            // The broker stores nothing for the reader group, so its readers share nothing.
            if pull.group == READER_GROUP { Ok(()) } else { require(group(pull.group), SUB) }
        }
        Request::QueryMessage(query) => topic(whole_topic(query.topic), READ),
        Request::QueryOffset { group: name, queue, .. } => {
            topic(queue.topic, READ).and_then(|()| require(group(name), READ))
        }
        Request::StartGroup { group: name, last: queue, .. }
        | Request::ClaimQueue { group: name, queue, .. }
        | Request::ReportFailure { group: name, queue, .. } => {
            topic(queue.topic, SUB).and_then(|()| require(group(name), SUB))
        }
        Request::UpdateOffset { group: name, queue, .. } => {
            topic(queue.topic, SUB.or(UPDATE)).and_then(|()| require(group(name), SUB.or(UPDATE)))
        }
        Request::SearchOffset { queue, lite, .. } => topic(&addressed_topic(queue.topic, *lite), READ),
        Request::MaxOffset(queue) | Request::MinOffset(queue) | Request::EarliestStoreTime(queue) => {
            topic(queue.topic, READ)
        }
        Request::Heartbeat(heartbeat) => heartbeat.consumers.iter().try_for_each(|data| {
            for subscription in &data.subscriptions {
                let (resource, actions) = topic_permission(&subscription.topic, cluster, SUB);
                require(resource, actions)?;
            }
            require(Resource(ResourceKind::Group, &data.group), SUB)
        }),
        Request::UnregisterClient { consumer_group, .. } => {
            consumer_group.map_or(Ok(()), |name| require(group(name), SUB))
        }
        // It is safe to authorize the client-supplied `origin_topic`, because the broker later verifies that it matches
        // the stored message.
        Request::SendBack { group: name, origin_topic, .. } => {
            topic(origin_topic, SUB).and_then(|()| require(group(name), SUB))
        }
        Request::ConsumerList { group: name } => require(group(name), READ),
        Request::UpdateTopic { config } => topic(&config.name, CREATE),
        Request::TopicStats { topic: name } => topic(name, GET),
        Request::ConsumeStats { group: name, topic: single, topics } => {
            let listed = topics.iter().flat_map(|names| names.split(';')).filter(|name| !name.is_empty());
            listed.chain(*single).try_for_each(|name| topic(name, GET))?;
            require(group(name), GET)
        }
        // These requests need no permission here. For `ViewMessage`, the broker looks up the message and then checks
        // permission for its topic. Servers refuse `NotifyConsumerIds` (a broker-to-client request) and `Unknown`.
        Request::Route { topic: AUTO_CREATE, .. }
        | Request::Authenticate { .. }
        | Request::ClusterInfo
        | Request::ViewMessage { .. }
        | Request::NotifyConsumerIds { .. }
        | Request::Unknown { .. } => Ok(()),
        Request::Route { topic: name, .. } => match topic_permission(whole_topic(name), cluster, PUB.or(SUB).or(GET)) {
            (Resource(ResourceKind::Topic, name), actions) => require(Resource(ResourceKind::Route, name), actions),
            (resource, actions) => require(resource, actions),
        },
        Request::TopicConfigs | Request::TopicList => require(Resource(ResourceKind::Cluster, cluster), GET_OR_LIST),
        #[cfg(not(target_family = "wasm"))]
        Request::ConfigPage { .. } => require(Resource(ResourceKind::Cluster, cluster), GET_OR_LIST),
        Request::Auth(Auth::DisconnectSubject { name, .. }) => {
            require(Resource(ResourceKind::Namespace, name), Actions::DELETE)
        }
        Request::BrokerInfo | Request::Auth(_) => require(Resource(ResourceKind::Cluster, cluster), GET),
        Request::DeleteExpired | Request::RegisterBroker(_) | Request::UnregisterBroker { .. } => {
            require(Resource(ResourceKind::Cluster, cluster), UPDATE)
        }
        #[cfg(feature = "server")]
        Request::RemoveMember { .. } | Request::AddMember { .. } => {
            require(Resource(ResourceKind::Cluster, cluster), UPDATE)
        }
        Request::Catalog(request) => check_catalog(request, cluster, require),
        Request::Namesrv(request) => check_namesrv(request, cluster, require),
        Request::Admin(request) => check_admin(request, cluster, require),
        Request::Group(request) => check_group(request, cluster, require),
        Request::Pop(request) => check_pop(request, cluster, require),
        Request::Lite(request) => check_lite(request, cluster, require),
        #[cfg(feature = "server")]
        Request::Delivery(request) => check_delivery(request, cluster, require),
        Request::Bridge(request) => match request {
            BridgeRequest::Report { group: name, .. } => require(group(name), SUB),
            // An edge belongs to its sender, and must be able to report that it lacks a permission.
            BridgeRequest::ReportEdge { .. } | BridgeRequest::UnregisterEdge => Ok(()),
            BridgeRequest::ListEdges { .. } => require(Resource(ResourceKind::Cluster, cluster), GET),
            BridgeRequest::ForgetEdge { .. } => require(Resource(ResourceKind::Cluster, cluster), UPDATE),
        },
        // A lane belongs to its sender, so the topic only shows that the sender may publish at all.
        Request::Lane(request) => match request.topic().split_once('/') {
            Some((parent, name)) => topic(&LiteTopic { parent, name }.queue(), PUB),
            None => topic(request.topic(), PUB),
        },
    }
}

/// Returns the permission required for `actions` on a topic. Broker-internal topics contain messages from all other
/// topics, so they require cluster permission.
pub(super) fn topic_permission<'a>(name: &'a str, cluster: &'a str, actions: Actions) -> (Resource<'a>, Actions) {
    let whole = whole_topic(name);
    match Resource::topic(whole) {
        _ if BROKER_ONLY.contains(&whole) => (Resource(ResourceKind::Cluster, cluster), GET),
        // `Sub` on a consumer group allows any action on its retry and dead-letter topics.
        group @ Resource(ResourceKind::GroupTopic, _) => (group, SUB.or(actions)),
        _ => (Resource(ResourceKind::Topic, name), actions),
    }
}

/// Returns the parent of a lite topic, and any other name unchanged. Used for requests that are not limited to one lite
/// topic, even if they name one.
fn whole_topic(name: &str) -> &str {
    LiteTopic::from_queue(name).map_or(name, |lite| lite.parent)
}

/// Returns the topic whose pop retries `topic` holds for `group`, and any other name unchanged.
fn original_topic<'a>(topic: &'a str, group: &str) -> &'a str {
    retried_topic(topic, group).unwrap_or(topic)
}

fn group(name: &str) -> Resource<'_> {
    Resource(ResourceKind::Group, Resource::topic(name).group().unwrap_or(name))
}

fn check_catalog(
    request: &CatalogRequest<'_>,
    cluster: &str,
    require: &mut dyn FnMut(Resource<'_>, Actions) -> Result,
) -> Result {
    match *request {
        // Whoever makes a change must find the owner, which then checks the permissions for that change.
        CatalogRequest::Status { .. } | CatalogRequest::Change { .. } | CatalogRequest::Define { .. } => Ok(()),
        CatalogRequest::Rows { kind: "topic", name: Some(name) } => {
            require(Resource::topic(name), GET.or(CREATE).or(DELETE))
        }
        CatalogRequest::Rows { kind: "group", name: Some(name) } => require(group(name), GET.or(DELETE)),
        CatalogRequest::Rows { .. } => require(Resource(ResourceKind::Cluster, cluster), GET),
        CatalogRequest::Sync { .. } | CatalogRequest::Unify { .. } | CatalogRequest::Assign { .. } => {
            require(Resource(ResourceKind::Cluster, cluster), UPDATE)
        }
    }
}

fn check_namesrv(
    request: &Namesrv<'_>,
    cluster: &str,
    require: &mut dyn FnMut(Resource<'_>, Actions) -> Result,
) -> Result {
    let (cluster, actions) = match request {
        Namesrv::GetKv { .. } | Namesrv::ListKv { .. } | Namesrv::Config => (cluster, GET),
        // Whoever changes all brokers must learn which ones the change misses.
        Namesrv::Departed => return Ok(()),
        Namesrv::ClusterTopics { cluster } => (*cluster, GET_OR_LIST),
        Namesrv::SystemTopics | Namesrv::UnitTopics | Namesrv::UnitSubTopics | Namesrv::UnitSubOnlyTopics => {
            (cluster, GET_OR_LIST)
        }
        Namesrv::Members { cluster, .. } => (*cluster, GET),
        Namesrv::QueryVersion { cluster, .. } | Namesrv::Heartbeat { cluster, .. } => (*cluster, UPDATE),
        Namesrv::PutKv { .. }
        | Namesrv::DeleteKv { .. }
        | Namesrv::UpdateConfig { .. }
        | Namesrv::WipeWrite { .. }
        | Namesrv::AddWrite { .. }
        | Namesrv::ForgetBroker { .. }
        | Namesrv::DeleteTopic { .. }
        | Namesrv::RegisterTopic { .. }
        | Namesrv::MinIdChanged { .. } => (cluster, UPDATE),
    };
    require(Resource(ResourceKind::Cluster, cluster), actions)
}

fn check_admin(request: &Admin<'_>, cluster: &str, require: &mut dyn FnMut(Resource<'_>, Actions) -> Result) -> Result {
    match request {
        Admin::UpdateTopics { topics } => {
            let configs = topic_configs(topics.0).map_err(|error| malformed_body(&error))?;
            configs.iter().try_for_each(|config| require(Resource::topic(&config.name), CREATE))
        }
        Admin::DeleteTopic { topic } => require(Resource::topic(topic), DELETE),
        Admin::TopicConfig { topic } | Admin::TopicGroups { topic } | Admin::TopicStorage { topic } => {
            require(Resource::topic(topic), GET)
        }
        Admin::ConsumerConnections { group: name }
        | Admin::GroupTopics { group: name }
        | Admin::RunningInfo { group: name, .. } => require(group(name), GET),
        Admin::ResetOffset { group: name, topic, .. } => {
            require(Resource::topic(original_topic(topic, name)), UPDATE).and_then(|()| require(group(name), UPDATE))
        }
        Admin::MemberOffsets { group: name, topic, .. }
        | Admin::TimeSpan { group: name, topic }
        | Admin::CorrectionOffset { group: name, topic, .. }
        | Admin::GroupSubscription { group: name, topic } => {
            require(Resource::topic(topic), GET).and_then(|()| require(group(name), GET))
        }
        // The broker also checks permission for the message's topic once it has looked up the message.
        Admin::ConsumeDirectly { group: name, .. } => {
            require(Resource(ResourceKind::Cluster, cluster), UPDATE).or_else(|_| require(group(name), SUB))
        }
        Admin::ResumeCheck { .. } => Ok(()),
        Admin::CloneOffsets { from, to, .. } => require(group(from), GET).and_then(|()| require(group(to), UPDATE)),
        Admin::Queue { topic, group: name, .. } => {
            require(Resource::topic(topic), GET)?;
            name.map_or(Ok(()), |name| require(group(name), GET))
        }
        Admin::SystemTopics
        | Admin::Config
        | Admin::ProducerConnections { .. }
        | Admin::Producers
        | Admin::Statistics { .. }
        | Admin::AllConsumeStats { .. }
        | Admin::AllOffsets
        | Admin::DelayOffsets
        | Admin::TimerCheckPoint
        | Admin::TimerMetrics
        | Admin::HaInfo { .. }
        | Admin::History { .. }
        | Admin::DrainStatus { .. }
        | Admin::HaStatus => require(Resource(ResourceKind::Cluster, cluster), GET),
        Admin::ReadRecords { topic, .. } => require(Resource(ResourceKind::Cluster, cluster), UPDATE)
            .and_then(|()| require(Resource::topic(topic), SUB)),
        Admin::StartQueue { topic, .. } => require(Resource(ResourceKind::Cluster, cluster), UPDATE)
            .and_then(|()| require(Resource::topic(topic), PUB)),
        // The broker also requires `Pub` on the topic of each imported record.
        Admin::ImportRecords { .. }
        | Admin::DrainStep { .. }
        | Admin::ReportLosses { .. }
        | Admin::KeptParts { .. }
        | Admin::UpdateConfig { .. }
        | Admin::AcknowledgeLosses { .. }
        | Admin::CleanQueues
        | Admin::CleanTopics
        | Admin::ResetFlushed { .. }
        | Admin::ResetClient { .. }
        | Admin::ClientOffsets { .. } => require(Resource(ResourceKind::Cluster, cluster), UPDATE),
    }
}

/// A hold changes the retention of its topics and can fill the disk, so it also requires `Update` on each of them.
fn check_group_update(config: &GroupConfig, require: &mut dyn FnMut(Resource<'_>, Actions) -> Result) -> Result {
    require(group(&config.name), CREATE.or(UPDATE))?;
    let holds = config.attributes.iter().filter(|(key, _)| key.strip_prefix('+').unwrap_or(key) == HOLD_ATTRIBUTE);
    let mut parents = holds.flat_map(|(_, value)| held_topics(value)).filter_map(|held| held.split('/').next());
    parents.try_for_each(|topic| require(Resource(ResourceKind::Topic, topic), UPDATE))
}

fn check_group(request: &Group<'_>, cluster: &str, require: &mut dyn FnMut(Resource<'_>, Actions) -> Result) -> Result {
    match request {
        Group::Lock { queues } | Group::Unlock { queues } => {
            let locks = LockRequest::decode(queues.0).map_err(|error| malformed_body(&error))?;
            require(group(&locks.group), SUB)?;
            locks.queues.iter().try_for_each(|queue| require(Resource::topic(&queue.topic), SUB))
        }
        // This request only validates a filter expression.
        Group::CheckClient { .. } => Ok(()),
        Group::Update { config } => {
            let config = GroupConfig::decode(config.0).map_err(|error| malformed_body(&error))?;
            check_group_update(&config, require)
        }
        Group::UpdateList { configs } => {
            let configs = group_configs(configs.0).map_err(|error| malformed_body(&error))?;
            configs.iter().try_for_each(|config| check_group_update(config, require))
        }
        Group::Configs => require(Resource(ResourceKind::Cluster, cluster), GET_OR_LIST),
        Group::Delete { group: name, .. } | Group::Unsubscribe { group: name, .. } => require(group(name), DELETE),
        Group::Config { group: name } | Group::Activity { group: Some(name) } => require(group(name), GET),
        Group::Activity { group: None } => require(Resource(ResourceKind::Cluster, cluster), GET),
        Group::Inspect { group: name, queue, .. } => {
            let topic = whole_topic(original_topic(queue.topic, name.unwrap_or_default()));
            let (resource, actions) = topic_permission(topic, cluster, READ);
            require(resource, actions).and_then(|()| name.map_or(Ok(()), |name| require(group(name), GET)))
        }
        // The dead letter is readable by the group, so the sender must be allowed to read the message.
        Group::Skip { group: name, queue, .. } => {
            let (resource, actions) = topic_permission(original_topic(queue.topic, name), cluster, SUB);
            require(resource, actions).and_then(|()| require(group(name), UPDATE))
        }

        Group::Forbidden { group: name, topic, readable } => {
            let actions = if readable.is_some() { UPDATE } else { GET };
            require(Resource::topic(topic), actions).and_then(|()| require(group(name), actions))
        }
    }
}

fn check_pop(request: &Pop<'_>, cluster: &str, require: &mut dyn FnMut(Resource<'_>, Actions) -> Result) -> Result {
    let mut require_both = |topic: &str, name: &str, actions| {
        let (resource, needed) = topic_permission(topic, cluster, actions);
        require(resource, needed).and_then(|()| require(group(name), actions))
    };
    match request {
        Pop::Ack { group, queue, lite: Some(name), .. }
        | Pop::ChangeInvisible { group, queue, lite: Some(name), .. }
            if !name.is_empty() =>
        {
            require_both(&LiteTopic { parent: queue.topic, name }.queue(), group, SUB)
        }
        Pop::Ack { group, queue, .. } | Pop::ChangeInvisible { group, queue, .. } => {
            require_both(original_topic(queue.topic, group), group, SUB)
        }
        Pop::Receive { group, queue, .. } | Pop::Peek { group, queue, .. } | Pop::Notification { group, queue, .. } => {
            require_both(queue.topic, group, SUB)
        }
        Pop::PollingInfo { group, queue } => require_both(queue.topic, group, READ),
        Pop::BatchAck { acks } => {
            let acks = pop::acks(acks.0).map_err(|error| malformed_body(&error))?;
            acks.iter().try_for_each(|ack| require_both(original_topic(&ack.topic, &ack.group), &ack.group, SUB))
        }
        Pop::Assignment { query } => {
            let query = AssignmentQuery::decode(query.0).map_err(|error| malformed_body(&error))?;
            require_both(&query.topic, &query.group, SUB)
        }
        Pop::SetMode { mode } => {
            let mode = RequestMode::decode(mode.0).map_err(|error| malformed_body(&error))?;
            require_both(&mode.topic, &mode.group, UPDATE)
        }
        Pop::Rollback => require(Resource(ResourceKind::Cluster, cluster), UPDATE),
        Pop::Modes => require(Resource(ResourceKind::Cluster, cluster), GET_OR_LIST),
    }
}

#[cfg(feature = "server")]
fn check_delivery(
    request: &Delivery<'_>,
    cluster: &str,
    require: &mut dyn FnMut(Resource<'_>, Actions) -> Result,
) -> Result {
    match *request {
        // The group determines whether the request reads the whole topic or some lite topics, so the broker checks the
        // topic permissions.
        Delivery::Receive { group: name, .. } => require(group(name), SUB),
        Delivery::Ack { group: name, queue, lite, .. }
        | Delivery::ChangeInvisible { group: name, queue, lite, .. }
        | Delivery::DeadLetter { group: name, queue, lite, .. } => {
            let lite = lite.map(|name| LiteTopic { parent: queue.topic, name }.queue());
            let (resource, actions) = topic_permission(lite.as_deref().unwrap_or(queue.topic), cluster, SUB);
            require(resource, actions).and_then(|()| require(group(name), SUB))
        }
    }
}

fn check_lite(request: &Lite<'_>, cluster: &str, require: &mut dyn FnMut(Resource<'_>, Actions) -> Result) -> Result {
    let topic = |require: &mut dyn FnMut(Resource<'_>, Actions) -> Result, name: &str, actions| {
        let (resource, actions) = topic_permission(name, cluster, actions);
        require(resource, actions)
    };
    match *request {
        // The request names no lite topic. The broker checks each one that it would return messages from.
        Lite::Receive { group: name, .. } => require(group(name), SUB),
        // For a wildcard group, the broker also checks permission for the parent topic.
        Lite::Subscribe { changes } => {
            let changes = subscription_changes(changes.0).map_err(|error| malformed_body(&error))?;
            changes.iter().try_for_each(|change| {
                require(group(&change.group), SUB)?;
                let mut queues =
                    change.lite_topics.iter().map(|name| LiteTopic { parent: &change.topic, name }.queue());
                queues.try_for_each(|queue| topic(require, &queue, SUB))
            })
        }
        // Servers refuse this broker-to-client request.
        Lite::Unsubscribed { .. } => Ok(()),
        Lite::BrokerInfo => require(Resource(ResourceKind::Cluster, cluster), GET),
        Lite::ParentInfo { topic: name } | Lite::List { topic: name, .. } => topic(require, name, GET),
        Lite::TopicInfo { topic: parent, lite: name } => topic(require, &LiteTopic { parent, name }.queue(), GET),
        Lite::ClientInfo { topic: parent, group: name, .. } => {
            topic(require, parent, GET).and_then(|()| require(group(name), GET))
        }
        // The broker also checks permission for the group's parent topic.
        Lite::GroupInfo { group: name, .. } => require(group(name), GET),
        Lite::Dispatch { group: name, .. } => require(group(name), UPDATE),
    }
}

fn malformed_body(error: &WireError) -> Refusal {
    Refusal::new(Code::SYSTEM_ERROR, format!("cannot parse the request body: {error}"))
}
