//! Admin calls: cluster queries, topic creation, ending transactions and recalling messages.
//!
//! Some calls need only a NameServer. The others look up the target brokers on a NameServer, send the request to each
//! of them, and merge the responses into one result.

use alloc::sync::Arc;

use skylark_core::prelude::*;
use skylark_core::record::{Record, RecordError, sys_flag};
use skylark_core::sorted;
use skylark_core::time::{Now, Unix};
use skylark_core::wire::WireError;
use skylark_core::wire::body::{
    self, BrokerData, ClusterInfo, ConsumeStats, GroupMembers, KeyValues, TopicConfigTable, TopicList, TopicRoute,
    TopicStats,
};
use skylark_core::wire::codes::Code;
use skylark_core::wire::id::parse_offset_id;
use skylark_core::wire::request::{Admin, ProducerRequest, QueryMessage, Request};
use skylark_core::wire::response::Response;

use super::admin_types::{AdminRequest, AdminResponse, QueueProgress, QueueRange, check_config, describe_request};
use super::connections::Urgency;
use super::consumer::received::{Batch, Received};
use super::error::{ClientError, ErrorKind, no_namesrv};
use super::message::{KEYS, MessageQueue, UNIQ_KEY, check_group, check_topic};
use super::namesrv::Attempt;
use super::{AdminId, Client, Event, Purpose, refused};
use crate::vec_map::VecMap;

/// Maximum number of messages that a query by key returns. The broker has the same limit.
const MAX_QUERY_MESSAGES: usize = 64;

/// The purpose of one request in an admin call. A call may first query a NameServer and then several brokers.
#[derive(Clone, Debug)]
pub(super) enum AdminStep {
    /// A request that a NameServer answers by itself, without involving a broker.
    Namesrv,
    /// A NameServer request that finds the target brokers.
    Lookup,
    /// A request to the broker with this name or address.
    Broker(String),
}

#[derive(Debug)]
struct AdminCall {
    request: AdminRequest,
    /// Number of brokers that have not responded yet.
    pending: usize,
    /// The merged responses received so far.
    response: Option<AdminResponse>,
    error: Option<ClientError>,
}

#[derive(Debug, Default)]
pub(super) struct AdminCalls {
    calls: VecMap<AdminId, AdminCall>,
    next: u64,
}

impl Client {
    /// Starts an admin call. The result arrives as [`Event::Admin`].
    ///
    /// # Errors
    /// [`ErrorKind::Usage`] if a name or number is invalid, and [`ErrorKind::Closed`] if the client is closed.
    pub fn admin(&mut self, now: Now, request: AdminRequest) -> Result<AdminId, ClientError> {
        self.check_open()?;
        let initial_step = match &request {
            AdminRequest::Connect | AdminRequest::Clusters | AdminRequest::Topics => AdminStep::Namesrv,
            AdminRequest::Route { topic } => {
                check_topic(topic)?;
                AdminStep::Namesrv
            }
            AdminRequest::TopicConfigs { broker } | AdminRequest::BrokerInfo { broker } => first_step(broker),
            AdminRequest::TopicStats { topic } | AdminRequest::TopicGroups { topic } => {
                check_topic(topic)?;
                AdminStep::Lookup
            }
            AdminRequest::GroupMembers { group } => {
                check_group(group)?;
                AdminStep::Lookup
            }
            AdminRequest::CreateTopic { config, broker } => {
                check_config(config)?;
                broker.as_deref().map_or(AdminStep::Lookup, first_step)
            }
            AdminRequest::ConsumeStats { group, topic } => {
                check_group(group)?;
                topic.as_deref().map_or(Ok(()), check_topic)?;
                AdminStep::Lookup
            }
            AdminRequest::QueryMessages { topic, key, max, .. } => {
                check_topic(topic)?;
                if key.is_empty() || key.contains(char::is_whitespace) || !(1..=MAX_QUERY_MESSAGES).contains(max) {
                    let reason = format!(
                        "invalid query: the key must be non-empty and contain no whitespace, and the result limit must be 1 to {MAX_QUERY_MESSAGES}"
                    );
                    return Err(ClientError::usage(reason));
                }
                AdminStep::Lookup
            }
            AdminRequest::EndTransaction { broker, .. } | AdminRequest::Recall { broker, .. } => {
                // Use the cached address if this client has a route to the broker. Otherwise look it up on the
                // NameServer.
                first_step(self.routes.master(broker).unwrap_or(broker))
            }
        };
        self.admins.next += 1;
        let id = AdminId(self.admins.next);
        self.admins.calls.insert(id, AdminCall { request, pending: 1, response: None, error: None });
        match initial_step {
            AdminStep::Broker(address) => self.send_admin_to_brokers(now, id, &[(address.clone(), address)]),
            step => self.send_admin_to_namesrv(now, id, step, self.first_attempt()),
        }
        self.process_pending(now);
        Ok(id)
    }

    /// Cancels an admin call, so that no event follows. Requests that were already sent may still take effect.
    pub fn cancel_admin(&mut self, id: AdminId) {
        self.admins.calls.remove(&id);
    }

    fn send_admin_to_namesrv(&mut self, now: Now, id: AdminId, step: AdminStep, attempt: Attempt) {
        let Some(call) = self.admins.calls.get(&id) else { return };
        let topic = match &call.request {
            AdminRequest::Route { topic }
            | AdminRequest::TopicStats { topic }
            | AdminRequest::TopicGroups { topic }
            | AdminRequest::QueryMessages { topic, .. }
            | AdminRequest::ConsumeStats { topic: Some(topic), .. } => topic.clone(),
            _ => String::new(),
        };
        let request = match &call.request {
            AdminRequest::Connect => return self.connect_namesrv(now, attempt, Purpose::Admin { id, step, attempt }),
            AdminRequest::Topics => Request::TopicList,
            _ if topic.is_empty() => Request::ClusterInfo,
            _ => Request::Route { topic: &topic, standard_json: true, zone: None },
        };
        self.request_namesrv(now, attempt, &request, Purpose::Admin { id, step, attempt });
    }

    fn send_admin_to_brokers(&mut self, now: Now, id: AdminId, brokers: &[(String, String)]) {
        let Some(call) = self.admins.calls.get_mut(&id) else { return };
        call.pending = brokers.len();
        let admin_request = call.request.clone();
        let request = match &admin_request {
            AdminRequest::TopicConfigs { .. } => Request::TopicConfigs,
            AdminRequest::BrokerInfo { .. } => Request::BrokerInfo,
            AdminRequest::TopicStats { topic } => Request::TopicStats { topic },
            AdminRequest::CreateTopic { config, .. } => Request::UpdateTopic { config: config.clone() },
            AdminRequest::ConsumeStats { group, topic } => {
                Request::ConsumeStats { group, topic: topic.as_deref(), topics: None }
            }
            AdminRequest::TopicGroups { topic } => Request::Admin(Admin::TopicGroups { topic }),
            AdminRequest::GroupMembers { group } => Request::Admin(Admin::ConsumerConnections { group }),
            AdminRequest::QueryMessages { topic, key, unique, from, to, max } => {
                let start = *from;
                let end = *to;
                let max = *max as i32;
                Request::QueryMessage(QueryMessage { topic, key, max, start, end, unique: *unique, by_tag: false })
            }
            AdminRequest::EndTransaction { group, offset, offset_message_id, message_id, commit, checked, .. } => {
                let outcome = match commit {
                    Some(true) => sys_flag::TRANSACTION_COMMIT,
                    Some(false) => sys_flag::TRANSACTION_ROLLBACK,
                    None => 0,
                };
                Request::Producer(ProducerRequest::EndTransaction {
                    group,
                    offset: *offset as i64,
                    position: parse_offset_id(offset_message_id).map_or(-1, |(_, at)| at.0 as i64),
                    outcome,
                    from_check: *checked,
                    transaction: Some(message_id),
                })
            }
            AdminRequest::Recall { topic, handle, .. } => {
                Request::Producer(ProducerRequest::Recall { group: None, topic, handle })
            }
            AdminRequest::Connect | AdminRequest::Clusters | AdminRequest::Topics | AdminRequest::Route { .. } => {
                return;
            }
        };
        // Apache's broker does not respond when the outcome of a transaction is reported as unknown.
        if matches!(admin_request, AdminRequest::EndTransaction { commit: None, .. }) {
            let timers = &mut self.timers;
            let timeout = self.config.request_timeout;
            for (_, address) in brokers {
                let urgency = Urgency::Background;
                let purpose = Purpose::Notify;
                self.connections.send_request(now.mono, timers, address, &request, true, timeout, urgency, purpose);
            }
            return self.finish_admin(id, Ok(AdminResponse::Done));
        }
        for (name, address) in brokers {
            let purpose = Purpose::Admin { id, step: AdminStep::Broker(name.clone()), attempt: self.first_attempt() };
            self.send_request(now, address, &request, self.config.request_timeout, Urgency::Now, purpose);
        }
    }

    pub(super) fn on_admin_response(
        &mut self,
        now: Now,
        id: AdminId,
        step: &AdminStep,
        attempt: Attempt,
        response: &Response<'_>,
    ) {
        let Some(call) = self.admins.calls.get(&id) else { return };
        let is_empty = match call.request {
            AdminRequest::QueryMessages { .. } => response.code == Code::QUERY_NOT_FOUND,
            AdminRequest::GroupMembers { .. } => response.code == Code::CONSUMER_NOT_ONLINE,
            _ => false,
        };
        if response.code != Code::SUCCESS && !is_empty {
            let server = match step {
                AdminStep::Namesrv | AdminStep::Lookup => "the NameServer".to_string(),
                AdminStep::Broker(name) => format!("broker '{name}'"),
            };
            let error = refused(&format!("{server} refused to {}", describe_request(&call.request)), response);
            match step {
                AdminStep::Broker(_) => self.merge_admin_result(now, id, Err(error)),
                _ if response.code == Code::SYSTEM_BUSY => self.on_admin_failed(now, id, step.clone(), attempt, error),
                AdminStep::Namesrv | AdminStep::Lookup => self.finish_admin(id, Err(error)),
            }
            return;
        }
        let malformed = |reason: WireError| {
            ClientError::new(
                ErrorKind::Malformed,
                format!("cannot {}: malformed response: {reason}", describe_request(&call.request)),
            )
        };
        match step {
            AdminStep::Namesrv => {
                let result = match &call.request {
                    AdminRequest::Topics => TopicList::decode(response.body).map(|list| {
                        let mut topics = list.topics;
                        sorted::sort(&mut topics);
                        topics.dedup();
                        AdminResponse::Topics(topics)
                    }),
                    AdminRequest::Route { .. } => TopicRoute::decode(response.body).map(AdminResponse::Route),
                    _ => ClusterInfo::decode(response.body).map(AdminResponse::Clusters),
                };
                let result = result.map_err(malformed);
                self.finish_admin(id, result);
            }
            AdminStep::Lookup => match masters(&call.request, response.body) {
                Ok(Ok(brokers)) => self.send_admin_to_brokers(now, id, &brokers),
                Ok(Err(error)) => self.finish_admin(id, Err(error)),
                Err(reason) => {
                    let error = malformed(reason);
                    self.finish_admin(id, Err(error));
                }
            },
            AdminStep::Broker(name) => {
                let result = match &call.request {
                    AdminRequest::QueryMessages { topic, key, unique, .. } => {
                        matching_messages(response.body, (topic, key, *unique), name, self.config.max_decompressed)
                            .map_err(|reason| {
                                let description = describe_request(&call.request);
                                ClientError::new(
                                    ErrorKind::Malformed,
                                    format!("cannot {description}: invalid message record: {reason}"),
                                )
                            })
                    }
                    AdminRequest::GroupMembers { .. } if is_empty => {
                        Ok(AdminResponse::GroupMembers(GroupMembers::default()))
                    }
                    request => decode_broker_response(request, response.body).map_err(malformed),
                };
                self.merge_admin_result(now, id, result);
            }
        }
    }

    pub(super) fn on_admin_failed(
        &mut self,
        now: Now,
        id: AdminId,
        step: AdminStep,
        attempt: Attempt,
        error: ClientError,
    ) {
        if matches!(step, AdminStep::Broker(_)) {
            self.merge_admin_result(now, id, Err(error));
        } else if let Some(next) = self.next_attempt(attempt) {
            self.send_admin_to_namesrv(now, id, step, next);
        } else {
            self.finish_admin(id, Err(no_namesrv(&error)));
        }
    }

    /// Merges one broker's result into the call, and completes the call when all brokers have responded.
    fn merge_admin_result(&mut self, now: Now, id: AdminId, part: Result<AdminResponse, ClientError>) {
        let Some(call) = self.admins.calls.get_mut(&id) else { return };
        call.pending = call.pending.saturating_sub(1);
        match part {
            Ok(part) => match (&mut call.response, part) {
                (Some(AdminResponse::TopicStats(all)), AdminResponse::TopicStats(part)) => all.extend(part),
                (Some(AdminResponse::ConsumeStats(all)), AdminResponse::ConsumeStats(part)) => all.extend(part),
                (Some(AdminResponse::TopicGroups(all)), AdminResponse::TopicGroups(part)) => all.extend(part),
                (Some(AdminResponse::GroupMembers(all)), AdminResponse::GroupMembers(part)) => {
                    all.clients.extend(part.clients);
                    all.broadcast |= part.broadcast;
                    if all.disagreement.is_empty() {
                        all.disagreement = part.disagreement;
                    }
                }
                (Some(AdminResponse::Messages(all)), AdminResponse::Messages(part)) => all.extend(part),
                (response, part) => *response = Some(part),
            },
            Err(error) => call.error = Some(error),
        }
        if call.pending > 0 {
            return;
        }
        let response = call.response.take();
        let error = call.error.take();
        // Queries about a consumer group go to all brokers, and some may not know the group, so a partial result is
        // accepted. Every other call must succeed on all target brokers.
        let allow_partial =
            matches!(&call.request, AdminRequest::ConsumeStats { topic: None, .. } | AdminRequest::GroupMembers { .. });
        let created = match &call.request {
            AdminRequest::CreateTopic { config, .. } => Some(config.name.clone()),
            _ => None,
        };
        let has_failed_to_end = error.is_some() && matches!(call.request, AdminRequest::EndTransaction { .. });
        let max = if let AdminRequest::QueryMessages { max, .. } = &call.request { *max } else { 0 };
        let result = match (response, error) {
            (Some(response), None) => Ok(sorted(response, max)),
            (Some(response), Some(_)) if allow_partial => Ok(sorted(response, max)),
            (_, Some(error)) => Err(error),
            (None, None) => {
                Err(ClientError::new(ErrorKind::NoBroker, "the admin request failed: no broker returned a result"))
            }
        };
        self.finish_admin(id, result);
        if let Some(topic) = created.filter(|topic| self.routes.topics.contains_key(topic.as_str())) {
            self.refresh_route(now, &topic);
        }
        // The broker may have a new master, which the caller's next attempt must reach.
        if has_failed_to_end {
            self.refresh_all_routes(now);
        }
    }

    pub(super) fn finish_admin(&mut self, id: AdminId, result: Result<AdminResponse, ClientError>) {
        if self.admins.calls.remove(&id).is_some() {
            self.events.push_back(Event::Admin { id, result });
        }
    }

    pub(super) fn fail_admin_calls(&mut self, error: &ClientError) {
        for id in self.admins.calls.keys().copied().collect::<Vec<_>>() {
            self.finish_admin(id, Err(error.clone()));
        }
    }
}

/// Returns where an admin request for `broker` goes first. If `broker` is a `host:port` address, the client contacts it
/// directly. If it is a broker name, the client first asks a NameServer for the address.
fn first_step(broker: &str) -> AdminStep {
    if broker.contains(':') { AdminStep::Broker(broker.to_string()) } else { AdminStep::Lookup }
}

/// Returns the name and address of each master that `request` must be sent to. `body` is the NameServer's response: a
/// topic route or the cluster info. For a message query, a slave stands in for a missing master.
fn masters(request: &AdminRequest, body: &[u8]) -> Result<Result<Vec<(String, String)>, ClientError>, WireError> {
    let by_topic = matches!(
        request,
        AdminRequest::TopicStats { .. }
            | AdminRequest::TopicGroups { .. }
            | AdminRequest::QueryMessages { .. }
            | AdminRequest::ConsumeStats { topic: Some(_), .. }
    );
    let brokers: Vec<BrokerData> =
        if by_topic { TopicRoute::decode(body)?.brokers } else { ClusterInfo::decode(body)?.brokers };
    let broker_name = match request {
        AdminRequest::TopicConfigs { broker }
        | AdminRequest::BrokerInfo { broker }
        | AdminRequest::CreateTopic { broker: Some(broker), .. }
        | AdminRequest::EndTransaction { broker, .. }
        | AdminRequest::Recall { broker, .. } => Some(broker),
        _ => None,
    };
    let targets: Vec<(String, String)> = brokers
        .iter()
        .filter(|broker| broker_name.is_none_or(|broker_name| broker.name == *broker_name))
        .filter_map(|broker| {
            let is_query = matches!(request, AdminRequest::QueryMessages { .. });
            let address = if is_query { broker.master_or_slave() } else { broker.master() };
            Some((broker.name.clone(), address?.to_string()))
        })
        .collect();
    if targets.is_empty() {
        let description = match broker_name {
            Some(name) => {
                format!("broker '{name}' has no registered master; check the name, or specify the broker as host:port")
            }
            None => "no master broker is registered; start one, or wait for it to register".to_string(),
        };
        return Ok(Err(ClientError::new(ErrorKind::NoBroker, description)));
    }
    Ok(Ok(targets))
}

fn queue(queue: &body::MessageQueue) -> MessageQueue {
    MessageQueue {
        topic: Arc::from(queue.topic.as_str()),
        broker: Arc::from(queue.broker.as_str()),
        id: queue.queue_id,
    }
}

fn decode_broker_response(request: &AdminRequest, body: &[u8]) -> Result<AdminResponse, WireError> {
    Ok(match request {
        AdminRequest::TopicConfigs { .. } => AdminResponse::TopicConfigs(TopicConfigTable::decode(body)?.topics),
        AdminRequest::BrokerInfo { .. } => AdminResponse::BrokerInfo(KeyValues::decode(body)?.entries),
        AdminRequest::TopicStats { .. } => {
            let range = |(mq, stats): &(body::MessageQueue, body::QueueStats)| QueueRange {
                queue: queue(mq),
                min: stats.min.max(0) as u64,
                max: stats.max.max(0) as u64,
                last_update: Some(Unix(stats.last_update)).filter(|at| at.0 > 0),
            };
            AdminResponse::TopicStats(TopicStats::decode(body)?.queues.iter().map(range).collect())
        }
        AdminRequest::ConsumeStats { .. } => {
            let progress = |(mq, progress): &(body::MessageQueue, body::ConsumeOffset)| QueueProgress {
                queue: queue(mq),
                broker: progress.broker.max(0) as u64,
                consumer: progress.consumer.max(0) as u64,
            };
            AdminResponse::ConsumeStats(ConsumeStats::decode(body)?.queues.iter().map(progress).collect())
        }
        AdminRequest::TopicGroups { .. } => AdminResponse::TopicGroups(body::topic_groups(body)?),
        AdminRequest::GroupMembers { .. } => AdminResponse::GroupMembers(GroupMembers::decode(body)?),
        AdminRequest::CreateTopic { .. }
        | AdminRequest::EndTransaction { .. }
        | AdminRequest::Recall { .. }
        | AdminRequest::QueryMessages { .. }
        | AdminRequest::Connect
        | AdminRequest::Clusters
        | AdminRequest::Topics
        | AdminRequest::Route { .. } => AdminResponse::Done,
    })
}

/// Decodes a query response and returns the messages that really have `key`. The broker compares only key hashes, so
/// the response can include messages with other keys.
fn matching_messages(
    mut records: &[u8],
    (topic, key, unique): (&str, &str, bool),
    broker: &str,
    max_body: usize,
) -> Result<AdminResponse, RecordError> {
    let mut matching = Vec::new();
    while !records.is_empty() {
        let (record, rest) = Record::parse(records)?;
        let queue = MessageQueue { topic: Arc::from(record.topic), broker: Arc::from(broker), id: record.queue_id };
        let messages = Batch::from_record(&record, queue, max_body)?.into_messages();
        let has_key = |m: &Received| {
            let id = m.property(UNIQ_KEY).is_some_and(|id| id == key);
            id || !unique && m.property(KEYS).unwrap_or_default().split_ascii_whitespace().any(|other| other == key)
        };
        if record.topic == topic {
            matching.extend(messages.into_iter().filter(has_key));
        }
        records = rest;
    }
    Ok(AdminResponse::Messages(matching))
}

/// Sorts a merged response. For a message query, also keeps only the newest `max` messages.
fn sorted(mut response: AdminResponse, max: usize) -> AdminResponse {
    match &mut response {
        AdminResponse::TopicConfigs(topics) => sorted::sort_by(topics, |a, b| a.name.cmp(&b.name)),
        AdminResponse::TopicStats(queues) => sorted::sort(queues),
        AdminResponse::ConsumeStats(queues) => sorted::sort(queues),
        AdminResponse::TopicGroups(names) | AdminResponse::GroupMembers(GroupMembers { clients: names, .. }) => {
            sorted::sort(names);
            names.dedup();
        }
        AdminResponse::Messages(messages) => {
            let order = |m: &Received| (m.stored, m.queue().broker.clone(), m.position, m.offset);
            sorted::sort_by(messages, |a, b| order(a).cmp(&order(b)));
            messages.drain(..messages.len().saturating_sub(max));
        }
        _ => {}
    }
    response
}
