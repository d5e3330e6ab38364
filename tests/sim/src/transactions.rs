//! Transactional producers (DEL-5): they send half messages, commit or roll back, and respond to transaction checks.
//!
//! These producers write requests directly to the client's connections, as the official clients would. The outcome of a
//! transaction is a function of the message number, so any producer can respond to a check. A commit or rollback may be
//! lost, in which case the broker sends a check. [`World::send_half`] is the entry point.

use skylark_core::ids::{ConnId, RequestId};
use skylark_core::record::sys_flag::{TRANSACTION_COMMIT, TRANSACTION_ROLLBACK};
use skylark_core::record::{parse_offset_id, properties};
use skylark_core::session::Incoming;
use skylark_core::wire::encode;
use skylark_core::wire::request::{ProducerRequest, Request, SendMessage};

use crate::node::Role;
use crate::oracle::{QueuePosition, ReportedPosition};
use crate::workload::{ScheduledAction, tag, topic_name};
use crate::world::{Event, World};

/// First request id of the transactional producers. They share connections with a regular client, whose request ids
/// start at 1 and stay below this value.
pub const FIRST_REQUEST_ID: i32 = 1 << 30;
/// The oracle identifies topics by number. This number stands for the broker's half message topic.
const HALF_TOPIC: u64 = 997;

/// A producer's view of a transaction that it has yet to commit or roll back.
#[derive(Clone, Copy, Debug)]
pub struct OpenTransaction {
    number: u64,
    offset: i64,
    position: i64,
    from_check: bool,
}

/// Returns whether the transaction of message `number` commits, or `None` if its outcome always stays unknown.
pub fn commits(number: u64) -> Option<bool> {
    [Some(true), Some(true), Some(true), Some(true), Some(false), Some(false), None][(number % 7) as usize]
}

impl World {
    /// Sends a half message to a broker that the producer is connected to.
    pub fn send_half(&mut self, node: usize, topic: u64) {
        let brokers = self.brokers();
        let peers: Vec<ConnId> =
            self.peers(node).filter(|(_, peer)| brokers.contains(peer)).map(|(conn, _)| conn).collect();
        if peers.is_empty() {
            return;
        }
        let number = self.next_message;
        self.next_message += 1;
        let conn = peers[number as usize % peers.len()];
        let key = format!("{number:032X}");
        let keys = format!("k{}", number / 4);
        let text = [("UNIQ_KEY", &*key), ("TAGS", tag(number)), ("KEYS", &keys), ("TRAN_MSG", "true"), ("PGROUP", "P")];
        let request = Request::Send(SendMessage {
            group: "P",
            topic: &topic_name(topic),
            default_topic: "TBW102",
            default_topic_queues: self.plan.cluster.queues as i32,
            queue_id: (number % self.plan.cluster.queues) as i32,
            sys_flag: 0,
            born_at: self.nodes[node].wall(self.time),
            flag: 0,
            properties: &properties::encode(text),
            reconsume_times: 0,
            max_reconsume_times: None,
            batch: false,
            attempt: None,
            after: None,
            is_any_queue: false,
            body: &self.body(number),
        });
        let mut frame = Vec::new();
        encode::request(&request, RequestId(FIRST_REQUEST_ID + number as i32), false, &mut frame);
        self.stats.sent += 1;
        self.oracle.on_send_half(self.time, (node, self.nodes[node].incarnation), number, topic);
        self.write(conn, Some(frame));
    }

    /// Handles a frame from `broker` that is meant for the transactional producer on `node`. Returns `false` if the
    /// frame is for the node's regular client.
    pub fn intercept_transaction(
        &mut self,
        (node, broker): (usize, usize),
        conn: ConnId,
        incoming: &Incoming<'_>,
    ) -> bool {
        if self.nodes[node].role != Role::Producer {
            return false;
        }
        let half = match incoming {
            Incoming::Response(id, response) if id.0 >= FIRST_REQUEST_ID => {
                let number = (id.0 - FIRST_REQUEST_ID) as u64;
                let Some(sent) = response.send_receipt().ok().filter(|_| response.is_success()) else {
                    self.oracle.on_send_unknown(number);
                    return true;
                };
                let Some((_, position)) = parse_offset_id(sent.msg_id) else {
                    self.record_violation(
                        "DEL-5",
                        format!("the ack of half message {number} has an invalid offset message id"),
                    );
                    return true;
                };
                let offset = sent.queue_offset;
                let queue_pos = QueuePosition { broker, topic: HALF_TOPIC, queue: 0, offset: offset as u64 };
                self.stats.acked += 1;
                let reported = ReportedPosition { queue_pos, position: position.0, key: sent.transaction_id.into() };
                let result = self.oracle.on_ack_received(self.time, node, number, reported);
                self.record_check(result);
                OpenTransaction { number, offset, position: position.0 as i64, from_check: false }
            }
            Incoming::Request(
                _,
                Request::Producer(ProducerRequest::CheckTransaction { offset, position, transaction, .. }),
            ) => {
                self.cover("producer received a transaction check");
                let number = transaction.and_then(|key| u64::from_str_radix(key, 16).ok()).unwrap_or_default();
                OpenTransaction { number, offset: *offset, position: *position, from_check: true }
            }
            _ => return false,
        };
        let incarnation = self.nodes[node].incarnation;
        self.push(
            self.time + 1000,
            Event::Work { node, incarnation, action: ScheduledAction::EndTransaction { conn, half } },
        );
        true
    }

    /// Sends the outcome of a transaction. For odd message numbers, the outcome is unknown until the broker sends a
    /// check.
    pub fn end_transaction(&mut self, conn: ConnId, half: OpenTransaction) {
        let OpenTransaction { number, offset, position, from_check } = half;
        let outcome = match commits(number).filter(|_| from_check || number.is_multiple_of(2)) {
            Some(true) => TRANSACTION_COMMIT,
            Some(false) => TRANSACTION_ROLLBACK,
            None => 0,
        };
        if outcome == TRANSACTION_COMMIT {
            self.oracle.on_commit(number);
        }
        let key = format!("{number:032X}");
        let end = ProducerRequest::EndTransaction {
            group: "P",
            offset,
            position,
            outcome,
            from_check,
            transaction: Some(&key),
        };
        let mut frame = Vec::new();
        encode::request(&Request::Producer(end), RequestId(FIRST_REQUEST_ID), true, &mut frame);
        self.write(conn, Some(frame));
    }
}
