//! Handlers for NameServer requests other than route lookup and broker registration.

use alloc::sync::Arc;

use skylark_core::auth::AccessControl;
use skylark_core::backend::{StoreRequest, Table};
use skylark_core::ids::{Call, LogPos};
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::settings;
use skylark_core::time::Now;
use skylark_core::wire::body::{KeyValues, TopicList, TopicRoute, encode_topics};
use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::{GenericResponse, Refusal, Reply};
use skylark_core::wire::request::{Auth, Namesrv};
use skylark_core::wire::sign::Credentials;
use skylark_core::wire::types::DataVersion;

use super::config::SETTINGS;
use super::{HandlerResult, NameServer};

/// The bits of `topicSysFlag` for Apache RocketMQ's unit mode: `FLAG_UNIT` and `FLAG_UNIT_SUB`.
const UNIT: i32 = 1;
const UNIT_SUB: i32 = 2;

/// Returns the refusal for a topic list request while the setting `key` is `false`.
pub(super) fn disabled(key: &str) -> Refusal {
    let reason = format!(
        "disable: topic listing is disabled on this NameServer; set {key}=true with `skylark admin updateNamesrvConfig`"
    );
    Refusal::new(Code::SYSTEM_ERROR, reason)
}

fn fields(fields: Vec<(&'static str, String)>, body: Vec<u8>) -> HandlerResult {
    Ok(Some(Reply::Generic(GenericResponse { code: Code::SUCCESS, fields, body, slices: Vec::new() })))
}

impl NameServer {
    pub(super) fn handle_admin(&mut self, now: Now, call: Call, request: &Namesrv<'_>) -> HandlerResult {
        match *request {
            Namesrv::PutKv { namespace, key, value } => {
                self.kv.put(namespace, key, value)?;
                self.table_writer.mark_changed(Table::KvConfig);
                self.reply_when_persisted(call)
            }
            Namesrv::DeleteKv { namespace, key } => {
                if self.kv.delete(namespace, key) {
                    self.table_writer.mark_changed(Table::KvConfig);
                }
                self.reply_when_persisted(call)
            }
            Namesrv::GetKv { namespace, key } => match self.kv.get(namespace, key) {
                Some(value) => fields(vec![("value", value.into())], Vec::new()),
                None => Err(not_found(&format!(
                    "No config item, Namespace: {} Key: {}",
                    namespace.escape_debug(),
                    key.escape_debug()
                ))),
            },
            Namesrv::ListKv { namespace } => match self.kv.namespace(namespace) {
                Some(keys) => Ok(Some(Reply::Body(KeyValues { entries: keys.clone().into_iter().collect() }.encode()))),
                None => Err(not_found(&format!("No config item, Namespace: {}", namespace.escape_debug()))),
            },
            Namesrv::UpdateConfig { properties } => {
                let keys = settings::update(SETTINGS, &mut self.config, properties.0)?;
                if !keys.is_empty() {
                    self.out.push_back(Output::Event(ServerEvent::SettingsChanged { keys }));
                }
                Ok(Some(Reply::Done))
            }
            Namesrv::Config => {
                let mut text = settings::to_properties(SETTINGS, &self.config);
                text.extend(self.driver_info.iter().flat_map(|(key, value)| format!("{key}={value}\n").into_bytes()));
                Ok(Some(Reply::Body(text)))
            }
            Namesrv::WipeWrite { broker } => {
                let count = self.routes.set_writable(broker, false);
                fields(vec![("wipeTopicCount", count.to_string())], Vec::new())
            }
            Namesrv::AddWrite { broker } => {
                let count = self.routes.set_writable(broker, true);
                fields(vec![("addTopicCount", count.to_string())], Vec::new())
            }
            Namesrv::DeleteTopic { topic, cluster } => {
                self.routes.delete_topic(topic, cluster.filter(|cluster| !cluster.is_empty()));
                if self.home(topic).is_none_or(|home| !self.routes.is_listed(topic, home)) {
                    self.remove_home(topic);
                }
                Ok(Some(Reply::Done))
            }
            Namesrv::RegisterTopic { topic, route } => {
                let route = TopicRoute::decode(route.0).map_err(|error| invalid_body("route", &error))?;
                self.check_capacity(false, core::iter::once(topic))?;
                self.routes.register_topic(topic, route.queues);
                Ok(Some(Reply::Done))
            }
            Namesrv::ClusterTopics { cluster } => self.topic_list(self.routes.topics_of(cluster)),
            Namesrv::SystemTopics => self.system_topics(call),
            Namesrv::UnitTopics => self.topic_list(self.routes.topics_with(UNIT, UNIT)),
            Namesrv::UnitSubTopics => self.topic_list(self.routes.topics_with(UNIT_SUB, UNIT_SUB)),
            Namesrv::UnitSubOnlyTopics => self.topic_list(self.routes.topics_with(UNIT | UNIT_SUB, UNIT_SUB)),
            Namesrv::QueryVersion { name, address, cluster, version, .. } => {
                let requested = DataVersion::decode(version.0).map_err(|error| invalid_body("data version", &error))?;
                self.record_heartbeat(now, address);
                let stored = self.routes.version(cluster, name, address);
                let body = stored.map_or_else(Vec::new, |stored| stored.encode());
                fields(vec![("changed", (stored != Some(requested)).to_string())], body)
            }
            Namesrv::Heartbeat { address, .. } => {
                self.record_heartbeat(now, address);
                Ok(Some(Reply::Done))
            }
            Namesrv::Departed => {
                let body = self.departed.encode(|name, address| self.localize_address(call.conn, name, address));
                Ok(Some(Reply::Body(body)))
            }
            Namesrv::ForgetBroker { broker } => {
                if self.routes.has_broker(broker) {
                    let reason = format!("broker {} is registered; stop all its replicas first", broker.escape_debug());
                    return Err(Refusal::new(Code::ILLEGAL_OPERATION, reason));
                }
                self.forget_broker(broker);
                self.reply_when_persisted(call)
            }
            Namesrv::Members { cluster, name } => {
                Ok(Some(Reply::Body(self.routes.members(cluster, name).encode_members())))
            }
            Namesrv::MinIdChanged { .. } => {
                let reason =
                    format!(" request type {} not supported: only brokers accept this request", request.code());
                Err(Refusal::new(Code::REQUEST_CODE_NOT_SUPPORTED, reason))
            }
        }
    }

    pub(super) fn forget_broker(&mut self, broker: &str) {
        self.departed.remove_name(broker);
        self.routes.set_member(broker, false);
        self.routes.prune_absent(&self.departed);
        self.remove_homes(broker, &|_, _| true);
    }

    fn topic_list<'a>(&self, topics: impl Iterator<Item = &'a str>) -> HandlerResult {
        if !self.config.topic_lists {
            return Err(disabled("enableTopicList"));
        }
        Ok(Some(Reply::Body(TopicList { topics: topics.map(String::from).collect() }.encode())))
    }

    /// Lists the system topics that the NameServer knows: one per cluster name and one per broker name. The response
    /// also has the address of one broker, from which the client fetches the remaining system topics.
    fn system_topics(&self, call: Call) -> HandlerResult {
        let mut info = self.routes.cluster_info();
        let names = info.clusters.iter().flat_map(|(cluster, brokers)| core::iter::once(cluster).chain(brokers));
        let first = info.brokers.first_mut().map(|broker| {
            self.localize(call.conn, broker);
            broker.addresses.first().map_or("", |(_, address)| address)
        });
        Ok(Some(Reply::Body(encode_topics(first, names))))
    }

    /// Records a heartbeat from the broker at `address`.
    fn record_heartbeat(&mut self, now: Now, address: &str) {
        if let Some(live) = self.live.get_mut(address) {
            live.last_seen_at = now.mono;
        }
    }

    /// Defers the response to `call` until the KV config is persisted. Responds immediately if persistence is off or
    /// all changes are already saved.
    fn reply_when_persisted(&mut self, call: Call) -> HandlerResult {
        let is_pending = self.config.persistent && self.table_writer.wait(Table::KvConfig, call);
        Ok((!is_pending).then_some(Reply::Done))
    }

    /// Handles a user or ACL request. Fails unless authentication is enabled on this NameServer.
    pub(super) fn handle_auth(&mut self, call: Call, request: &Auth<'_>) -> HandlerResult {
        if !self.access.is_authentication_enabled() {
            let reason = "authentication is disabled on this NameServer; send the request to a broker, or set authenticationEnabled=true";
            return Err(Refusal::new(Code::ILLEGAL_OPERATION, reason).with_reason(Reason::AuthenticationDisabled));
        }
        // A tool that sends a change to each server can be slower than the catalog.
        if self.catalogs.exists() && self.access.users().is_repeat(request) {
            return Ok(Some(Reply::Done));
        }
        if let Some(body) = AccessControl::handle(&mut self.access, request, self.now.wall)? {
            return Ok(Some(Reply::Body(body)));
        }
        self.table_writer.mark_changed(Table::Users);
        self.publish_access();
        let is_pending = self.config.persistent && self.table_writer.wait(Table::Users, call);
        Ok((!is_pending).then_some(Reply::Done))
    }

    /// Replaces `innerClientAuthenticationCredentials`.
    pub fn set_inner_credentials(&mut self, credentials: &Credentials) {
        self.config.auth.inner = Some(credentials.clone());
        AccessControl::set_inner(&mut self.access, credentials);
        self.publish_access();
    }

    pub(super) fn publish_access(&mut self) {
        if self.access.is_authentication_enabled() {
            self.out.push_back(Output::Event(ServerEvent::AccessChanged(Arc::clone(&self.access))));
        }
    }

    /// Returns the next table write to submit to storage.
    pub(super) fn poll_save(&mut self) -> Option<StoreRequest> {
        if !self.config.persistent {
            return None;
        }
        while let Some(table) = self.table_writer.next_due(self.now.mono, true) {
            let content = if table == Table::Users { self.access.users().to_file() } else { self.kv.encode() };
            self.table_writer.submit(self.now.mono, table, LogPos(0), content, 0);
        }
        self.table_writer.poll(LogPos(0))
    }
}

fn not_found(remark: &str) -> Refusal {
    Refusal::new(Code::QUERY_NOT_FOUND, remark)
}

pub(super) fn invalid_body(kind: &str, error: &skylark_core::wire::WireError) -> Refusal {
    let reason = format!("invalid {kind} in the request body: {error}");
    Refusal::new(Code::SYSTEM_ERROR, reason)
}
