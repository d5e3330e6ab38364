//! Timer messages, recalls and admin changes. The simulator writes these requests directly to a producer's connections,
//! as the official clients and admin tools would. It never retries them, so each request takes effect at most once.
//!
//! [`World::send_timer`] and [`World::administer`] are the entry points.

use std::collections::BTreeMap;

use skylark_core::ids::{ConnId, RequestId};
use skylark_core::record::{parse_offset_id, properties};
use skylark_core::session::Incoming;
use skylark_core::time::Unix;
use skylark_core::wire::body::pop::{ConsumeMode, ModeTable, RequestMode};
use skylark_core::wire::body::{GroupConfig, GroupTable};
use skylark_core::wire::codes::Code;
use skylark_core::wire::encode;
use skylark_core::wire::id::from_base64;
use skylark_core::wire::names::READER_GROUP;
use skylark_core::wire::request::{
    Admin, Auth, Body, Group, Pop, ProducerRequest, PullMessage, Request, SendMessage, pull_flag,
};
use skylark_core::wire::response::Response;

use crate::node::Role;
use crate::oracle::{QueuePosition, ReportedPosition, Setting};
use crate::workload::{PROBE, ScheduledAction, tag, topic_name};
use crate::world::{Event, World};

/// First request id. The ids lie between those of the regular client and those of the transactional producer.
const FIRST_REQUEST_ID: i32 = crate::transactions::FIRST_REQUEST_ID / 2;
/// The number by which the oracle identifies the broker's timer topic.
const TIMER_TOPIC: u64 = 996;
/// The consumer group whose settings the admin changes modify. It has no consumers.
const GROUP: &str = "managed";
/// The runtime setting that the admin changes modify. No run comes near this limit.
const RUNTIME_SETTING: &str = "maxLocks";
/// The admin changes use values above this number. Lower values are the brokers' defaults.
const FIRST_VALUE: u64 = 1_000_000;

/// The requests that await a response.
#[derive(Default)]
pub struct Requests {
    /// The logical broker and the purpose of each request, by request id.
    pending: BTreeMap<i32, (usize, Purpose)>,
    count: i32,
    /// The number of users that were created and that were deleted, by Raft group.
    users: BTreeMap<usize, (u64, u64)>,
}

enum Purpose {
    Timer {
        number: u64,
        delay_ms: u64,
    },
    Recall {
        number: u64,
        /// The message's delivery time, by the broker's wall clock in ms.
        due: i64,
    },
    /// An admin change, with its index in the oracle's history of the setting.
    Change(Setting, usize),
    /// A send whose ack proves that the node was the leader at some time after `since`.
    Fence {
        since: u64,
    },
    /// A read whose result must include all changes that were acknowledged before `since`.
    Read {
        setting: Setting,
        since: u64,
    },
}

impl World {
    /// Makes the producer with index `producer` send a timer message to topic 0.
    pub fn send_timer(&mut self, producer: usize, delay_ms: u64) {
        let node = self.brokers().end + producer;
        let broker = self.brokers().start + self.nodes[node].random.below(self.plan.cluster.brokers) as usize;
        let Some(conn) = self.master_conn(node, broker) else { return };
        let number = self.next_message;
        self.next_message += 1;
        let key = format!("{number:032X}");
        let keys = format!("k{}", number / 4);
        let delay = delay_ms.to_string();
        let text = [("UNIQ_KEY", &*key), ("TAGS", tag(number)), ("KEYS", &keys), (properties::TIMER_DELAY_MS, &delay)];
        let topic = topic_name(0);
        let text = properties::encode(text);
        let body = self.body(number);
        let queues = self.plan.cluster.queues;
        let born_at = self.nodes[node].wall(self.time);
        let send = send_request(&topic, queues, (number % queues) as i32, born_at, &text, &body);
        self.stats.sent += 1;
        self.record_clocks();
        self.oracle.on_send_timer(self.time, (node, self.nodes[node].incarnation), number, delay_ms);
        self.request(conn, broker, &send, Purpose::Timer { number, delay_ms });
    }

    /// Recalls a timer message through a connection of `node`.
    pub fn recall(&mut self, node: usize, broker: usize, number: u64, handle: &str) {
        let Some(conn) = self.master_conn(node, broker) else { return };
        let recall = ProducerRequest::Recall { group: Some("P"), topic: &topic_name(0), handle };
        self.oracle.on_recall_sent(self.time, broker, number);
        // The handle is `v1 TOPIC BROKER DUE KEY` in Base64.
        let text = from_base64(handle).and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default();
        let due = text.split(' ').nth(3).and_then(|due| due.parse().ok()).unwrap_or(i64::MAX);
        self.request(conn, broker, &Request::Producer(recall), Purpose::Recall { number, due });
    }

    /// Makes `changes` admin changes on each Raft group, and checks the changes that were acknowledged earlier.
    ///
    /// A deposed leader may serve stale reads for a few seconds. The check therefore first sends a message, and reads
    /// from the same node only after that node has acknowledged the message.
    pub fn administer(&mut self, producer: usize, changes: u64) {
        if self.plan.cluster.members == 0 {
            return;
        }
        let node = self.brokers().end + producer;
        for broker in self.brokers() {
            let Some(conn) = self.master_conn(node, broker) else { continue };
            let topic = topic_name(PROBE);
            let born_at = self.nodes[node].wall(self.time);
            let fence = send_request(&topic, self.plan.cluster.queues, 0, born_at, "", b"fence");
            self.request(conn, broker, &fence, Purpose::Fence { since: self.time });
            (0..changes).for_each(|_| self.change_setting(node, conn, broker));
        }
    }

    fn change_setting(&mut self, node: usize, conn: ConnId, broker: usize) {
        let unique = FIRST_VALUE + self.requests.count as u64;
        let (created, deleted) = self.requests.users.entry(broker).or_default();
        let (setting, value) = match self.nodes[node].random.below(5) {
            0 => (Setting::GroupRetries, unique),
            1 => (Setting::RequestMode, unique),
            2 => (Setting::Runtime, unique),
            3 if deleted < created => (Setting::User(std::mem::replace(deleted, *deleted + 1)), 0),
            _ => (Setting::User(std::mem::replace(created, *created + 1)), 1),
        };
        let (name, body);
        let request = match setting {
            Setting::GroupRetries => {
                body = GroupConfig { retry_max: value as i32, ..GroupConfig::new(GROUP) }.encode();
                Request::Group(Group::Update { config: Body(&body) })
            }
            Setting::RequestMode => {
                let mode = ConsumeMode { pop: true, share: value as i32 };
                body = RequestMode { topic: topic_name(PROBE), group: GROUP.into(), mode }.encode();
                Request::Pop(Pop::SetMode { mode: Body(&body) })
            }
            Setting::Runtime => {
                body = format!("{RUNTIME_SETTING}={value}").into_bytes();
                Request::Admin(Admin::UpdateConfig { properties: Body(&body) })
            }
            Setting::User(user) => {
                name = user_name(user);
                let create = Auth::CreateUser { name: &name, user: Body(br#"{"password":"simulated"}"#) };
                Request::Auth(if value == 1 { create } else { Auth::DeleteUser { name: &name } })
            }
        };
        self.log(|| format!("node {node} sets {setting:?} of Raft group {broker} to {value}"));
        let index = self.oracle.on_change_sent(self.time, broker, setting, value);
        self.request(conn, broker, &request, Purpose::Change(setting, index));
    }

    /// Reads all settings from the node at the other end of `conn`.
    pub fn read_settings(&mut self, conn: ConnId, broker: usize, since: u64) {
        for (setting, request) in [
            (Setting::GroupRetries, Request::Group(Group::Configs)),
            (Setting::RequestMode, Request::Pop(Pop::Modes)),
            (Setting::Runtime, Request::Admin(Admin::Config)),
            (Setting::User(0), Request::Auth(Auth::ListUsers { filter: None })),
        ] {
            self.request(conn, broker, &request, Purpose::Read { setting, since });
        }
    }

    /// Returns the newest connection from `node` to a node that claims to be the master of `broker`.
    fn master_conn(&self, node: usize, broker: usize) -> Option<ConnId> {
        let is_master = |peer: usize| {
            self.logical_broker(peer) == Some(broker) && (self.plan.cluster.members == 0 || self.oracle.is_leader(peer))
        };
        self.peers(node).filter(|(_, peer)| is_master(*peer)).map(|(conn, _)| conn).last()
    }

    fn request(&mut self, conn: ConnId, broker: usize, request: &Request<'_>, purpose: Purpose) {
        let id = FIRST_REQUEST_ID + self.requests.count;
        let mut frame = Vec::new();
        self.requests.count += 1;
        self.requests.pending.insert(id, (broker, purpose));
        encode::request(request, RequestId(id), false, &mut frame);
        self.write(conn, Some(frame));
    }

    /// Handles the response to a request from this module. Returns `false` for any other frame.
    pub fn intercept_response(&mut self, node: usize, conn: ConnId, incoming: &Incoming<'_>) -> bool {
        let (Role::Producer, Incoming::Response(id, response)) = (self.nodes[node].role, incoming) else {
            return false;
        };
        let Some((broker, purpose)) = self.requests.pending.remove(&id.0) else { return false };
        let incarnation = self.nodes[node].incarnation;
        match purpose {
            Purpose::Timer { number, delay_ms } => self.on_timer_response(node, broker, number, delay_ms, response),
            Purpose::Recall { number, .. } if response.code == Code::ILLEGAL_OPERATION => {
                self.oracle.on_recall_refused(number);
            }
            _ if !response.is_success() && self.oracle.is_fault_free() => {
                self.record_violation("DEL-2", format!("a request failed in a fault-free run: {}", response.remark));
            }
            _ if !response.is_success() => {}
            Purpose::Recall { number, due } => {
                self.log(|| format!("node {node} recalled message {number}"));
                let mut hosts = self.members(broker).into_iter().chain([broker]).map(|member| &self.nodes[member]);
                let was_due = hosts.any(|host| host.wall(self.time).0 + host.set_back_ms >= due);
                let result = self.oracle.on_recall_confirmed(self.time, number, was_due);
                self.record_check(result);
            }
            Purpose::Change(setting, index) => self.oracle.on_change_acked(self.time, broker, setting, index),
            Purpose::Fence { since } => {
                let action = ScheduledAction::ReadSettings { conn, broker, since };
                self.push(self.time, Event::Work { node, incarnation, action });
            }
            Purpose::Read { setting, since } => self.on_read_response(broker, setting, since, response.body),
        }
        true
    }

    /// Records the outcome of a timer send. Schedules a recall for every other message, at a time up to its due time.
    fn on_timer_response(&mut self, node: usize, broker: usize, number: u64, delay_ms: u64, response: &Response<'_>) {
        let sent = response.send_receipt().ok().filter(|_| response.is_success());
        let Some((sent, (_, position))) = sent.and_then(|sent| parse_offset_id(sent.msg_id).map(|id| (sent, id)))
        else {
            return self.oracle.on_send_unknown(number);
        };
        self.stats.acked += 1;
        let queue_pos = QueuePosition { broker, topic: TIMER_TOPIC, queue: 0, offset: sent.queue_offset as u64 };
        let reported = ReportedPosition { queue_pos, position: position.0, key: sent.transaction_id.into() };
        let result = self.oracle.on_ack_received(self.time, node, number, reported);
        self.record_check(result);
        if number.is_multiple_of(2) {
            let host = &mut self.nodes[node];
            let at = self.time + host.random.below(delay_ms * 1000);
            let incarnation = host.incarnation;
            let action = ScheduledAction::Recall { broker, number, handle: sent.recall_handle.into() };
            self.push(at, Event::Work { node, incarnation, action });
        }
    }

    /// Checks the value of `setting` in the response `body`. For a user, checks all users that were ever created.
    fn on_read_response(&mut self, broker: usize, setting: Setting, since: u64, body: &[u8]) {
        let text = String::from_utf8_lossy(body);
        let value = match setting {
            Setting::GroupRetries => GroupTable::decode(body)
                .ok()
                .and_then(|table| table.groups.iter().find(|group| group.name == GROUP).map(|group| group.retry_max)),
            Setting::RequestMode => ModeTable::decode(body)
                .ok()
                .and_then(|table| table.modes.get(&(topic_name(PROBE), GROUP.into())).map(|mode| mode.share)),
            Setting::Runtime => {
                text.lines().find_map(|line| line.strip_prefix(RUNTIME_SETTING)?.strip_prefix('=')?.parse().ok())
            }
            Setting::User(_) => {
                for user in 0..self.requests.users.get(&broker).map_or(0, |(created, _)| *created) {
                    let exists = text.contains(&format!("\"{}\"", user_name(user)));
                    let result = self.oracle.check_setting(broker, Setting::User(user), exists.into(), since);
                    self.record_check(result);
                }
                // The users are read last, and responses on one connection keep their order.
                return self.oracle.on_settings_read(broker, since);
            }
        };
        let value = value.map(|value| value as u64).filter(|value| *value >= FIRST_VALUE).unwrap_or_default();
        let result = self.oracle.check_setting(broker, setting, value, since);
        self.record_check(result);
    }
}

fn send_request<'a>(
    topic: &'a str,
    queues: u64,
    queue_id: i32,
    born_at: Unix,
    properties: &'a str,
    body: &'a [u8],
) -> Request<'a> {
    Request::Send(SendMessage {
        group: "P",
        topic,
        default_topic: "TBW102",
        default_topic_queues: queues as i32,
        queue_id,
        sys_flag: 0,
        born_at,
        flag: 0,
        properties,
        reconsume_times: 0,
        max_reconsume_times: None,
        batch: false,
        attempt: None,
        after: None,
        is_any_queue: false,
        body,
    })
}

/// Returns a pull of one message from queue 0 by a reader without a group.
pub fn reader_pull(topic: &str, offset: i64) -> PullMessage<'_> {
    PullMessage {
        group: READER_GROUP,
        topic,
        queue_id: 0,
        offset,
        max: 1,
        max_bytes: None,
        sys_flag: pull_flag::SUBSCRIPTION,
        commit_offset: 0,
        suspend_ms: 0,
        subscription: Some("*"),
        sub_version: 0,
        last_read: None,
        expression_type: Some("TAG"),
        lite: None,
    }
}

fn user_name(user: u64) -> String {
    format!("user{user}")
}
