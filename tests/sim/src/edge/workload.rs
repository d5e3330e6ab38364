//! The applications of an edge deployment.
//!
//! Plans publish through an application that runs on the broker's own host and never retries, so they control exactly
//! what each log holds at the moment of a fault. The Lab uses real clients: producers at the first edge, and consumers at
//! the center.

use std::net::{Ipv4Addr, SocketAddr};

use skylark_client_core::{Event, OutgoingMessage, SendOptions, StartFrom, SubscribeOptions};
use skylark_core::ids::{Call, ConnAddrs, ConnId};
use skylark_core::record::batch::{self, BatchEntry};
use skylark_core::record::{MAX_PROPERTIES, properties, sys_flag};
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{PullMessage, Request, SendMessage};

use super::topology::{STREAMS, bridge_name};
use crate::node::{Machine, Role};
use crate::random::Random;
use crate::requests::reader_pull;
use crate::workload::{NackMode, ScheduledAction, group_name, tag};
use crate::world::{self, World};

/// The connection of the application on each broker's host.
pub const APPLICATION: ConnId = ConnId(u64::MAX - 1);
/// The user property that holds a message's number.
pub(super) const NUMBER: &str = "number";

/// The kind of send that the application makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    Plain,
    Batch,
    /// With a delay level or a timer.
    Delayed,
    /// Every other message has the flags of a compressed body.
    Compressed,
    /// With properties so close to the limit that a bridge may be unable to add its own.
    FullProperties,
}

/// The messages of a `publish` step, which its argument `c` encodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Publication {
    /// An index into [`STREAMS`].
    pub stream: usize,
    pub style: Style,
    /// The size of each body, in bytes.
    pub size: u64,
}

impl Publication {
    /// Returns `size * 100 + style * 10 + stream`, which is readable in a saved plan.
    pub const fn encode(self) -> u64 {
        self.size * 100 + self.style as u64 * 10 + self.stream as u64
    }

    pub fn decode(value: u64) -> Self {
        let styles = [Style::Plain, Style::Batch, Style::Delayed, Style::Compressed, Style::FullProperties];
        let style = styles[(value / 10 % 10) as usize % styles.len()];
        Self { stream: (value % 10) as usize % STREAMS.len(), style, size: value / 100 }
    }
}

impl World {
    /// Publishes `count` messages on `broker`, to the source topic of a stream.
    pub fn publish(&mut self, broker: usize, count: u64, publication: Publication) {
        // Sometimes name a bridge that does not exist. No bridge may copy that lite topic.
        let edge = self.nodes[broker].random.below(self.plan.cluster.edges * 4 + 1) / 4;
        let topic = STREAMS[publication.stream].source.replace('*', &bridge_name(&self.plan.cluster, edge as usize));
        self.publish_to(broker, &topic, count, publication);
    }

    pub(super) fn publish_to(&mut self, broker: usize, topic: &str, count: u64, publication: Publication) {
        let numbers: Vec<u64> = (self.next_message..self.next_message + count).collect();
        self.next_message += count;
        self.stats.sent += count;
        let Some(node) = self.master_node(broker) else { return };
        let Publication { style, size, .. } = publication;
        let queues = self.queue_count(self.site_of(broker));
        let (topic, lite) = topic.split_once('/').unwrap_or((topic, ""));
        let queue_id = self.nodes[broker].random.below(queues as u64) as i32;
        // A migration keeps the order of a lite topic only within one queue of its parent, as Skylark's clients use it.
        let queue_id = if lite.is_empty() || self.plan.cluster.successor == 0 { queue_id } else { 0 };
        self.log(|| format!("node {node} gets messages {numbers:?} for {topic}/{lite}, queue {queue_id}"));
        for numbers in numbers.chunks(if style == Style::Batch { numbers.len().max(1) } else { 1 }) {
            let mut body = Vec::new();
            let mut text = String::new();
            let first = numbers[0];
            if style == Style::Batch {
                for number in numbers {
                    let flag = *number as i32;
                    let properties = &self.properties_of(*number, lite, style);
                    batch::write(&BatchEntry { flag, body: &body_of(*number, size), properties }, &mut body);
                }
            } else {
                body = body_of(first, size);
                text = self.properties_of(first, lite, style);
            }
            let is_compressed = style == Style::Compressed && first % 2 == 0;
            let send = SendMessage {
                group: "P",
                topic,
                default_topic: "TBW102",
                default_topic_queues: queues,
                queue_id,
                sys_flag: if is_compressed { sys_flag::COMPRESSED | sys_flag::ZLIB } else { 0 },
                born_at: self.nodes[node].wall(self.time),
                flag: first as i32,
                properties: &text,
                reconsume_times: 0,
                max_reconsume_times: None,
                batch: style == Style::Batch,
                attempt: None,
                after: None,
                is_any_queue: false,
                body: &body,
            };
            if style != Style::Delayed {
                self.edges.publications.insert(first as i32, numbers.to_vec());
            }
            self.request_locally(node, first as i32, Request::Send(send));
        }
    }

    /// Passes a request of the application to the broker on `node`. The application gives up on backpressure.
    pub(super) fn request_locally(&mut self, node: usize, id: i32, request: Request<'_>) {
        if self.nodes[node].paused_until > self.time {
            return;
        }
        let peer = SocketAddr::from((Ipv4Addr::new(10, 0, 0, 250), 1));
        let local = self.address(node);
        self.with(node, |machine, now| {
            machine.connected(now, APPLICATION, ConnAddrs { peer, local });
            machine.request(now, Call::new(APPLICATION, id), request);
        });
    }

    /// Pulls every queue of `topic` at its end, like a reader that has caught up.
    pub fn read_to_end(&mut self, node: usize, topic: &str) {
        for queue_id in 0..8 {
            let pull = PullMessage { queue_id, ..reader_pull(topic, i64::from(i32::MAX)) };
            self.request_locally(node, 0, Request::Pull(pull));
        }
    }

    fn properties_of(&self, number: u64, lite: &str, style: Style) -> String {
        let key = format!("{:032X}", number.checked_rem(self.plan.cluster.keys).unwrap_or(number));
        let text = number.to_string();
        let keys = format!("k{}", number / 4);
        let delay = (1 + number / 2 % 2).to_string();
        let mut pairs = vec![(properties::UNIQ_KEY, &*key), (properties::TAGS, tag(number))];
        pairs.extend([(properties::KEYS, &*keys), (NUMBER, &text), (properties::LITE_TOPIC, lite)]);
        let padding;
        match style {
            Style::Delayed if number.is_multiple_of(2) => pairs.push((properties::DELAY, &delay)),
            Style::Delayed => pairs.push((properties::TIMER_DELAY_SEC, &delay)),
            Style::FullProperties => {
                padding = "p".repeat(MAX_PROPERTIES - 200 - (number * 37 % 400) as usize);
                pairs.push(("padding", &padding));
            }
            _ => {}
        }
        properties::encode(pairs.into_iter().filter(|(_, value)| !value.is_empty()))
    }

    /// Handles a broker's response to the application.
    pub fn on_application_response<L>(&mut self, id: i32, reply: &Reply<L>) {
        let Some(numbers) = self.edges.publications.remove(&id) else { return };
        if matches!(reply, Reply::Sent(sent) if sent.code == Code::SUCCESS) {
            self.stats.acked += numbers.len() as u64;
            self.edges.acked.extend(numbers);
        } else {
            self.stats.failed += numbers.len() as u64;
        }
    }

    /// Makes the producer on `node` send `count` messages to stream 0.
    pub fn produce(&mut self, node: usize, count: u64) {
        for _ in 0..count {
            let number = self.next_message;
            let host = &self.nodes[node];
            let now = host.now(self.time);
            let incarnation = host.incarnation;
            let message =
                OutgoingMessage::new(STREAMS[0].source, self.body(number)).property(NUMBER, number.to_string());
            let Some(Machine::Client(client)) = &mut self.nodes[node].machine else { return };
            self.next_message += 1;
            self.stats.sent += 1;
            match client.send(now, "P", message, &SendOptions::default()) {
                Ok(id) => _ = self.edges.sends.insert((node, incarnation, id), number),
                Err(_) => self.stats.failed += 1,
            }
            self.drain_outputs(node);
        }
    }

    /// Subscribes a newly started consumer to stream 0.
    pub fn subscribe_at_center(&mut self, node: usize) {
        let host = &mut self.nodes[node];
        let now = host.now(self.time);
        let (Role::Consumer { group }, Some(Machine::Client(client))) = (host.role, &mut host.machine) else { return };
        let options = SubscribeOptions { from: StartFrom::First, ..SubscribeOptions::default() };
        let consumer = client.subscribe(now, &group_name(group), STREAMS[0].destination, options);
        host.consumers = vec![(consumer.expect("the subscription is valid"), 0)];
    }

    /// Handles an event of a producer or a consumer.
    pub fn on_edge_client_event(&mut self, node: usize, event: Event) {
        let incarnation = self.nodes[node].incarnation;
        match event {
            Event::Sent { id, result, .. } => {
                let Some(number) = self.edges.sends.remove(&(node, incarnation, id)) else { return };
                if result.is_ok() {
                    self.stats.acked += 1;
                    self.nodes[node].messages += 1;
                    self.edges.acked.insert(number);
                } else {
                    self.stats.failed += 1;
                }
            }
            Event::Messages { consumer, queue, batch } => {
                for message in batch.into_iter().map(|message| message.to_message()) {
                    let Some(number) = message.properties.get(NUMBER).and_then(|text| text.parse().ok()) else {
                        return self.record_violation("BRG-4", format!("a message in {queue} has lost its properties"));
                    };
                    self.stats.delivered += 1;
                    self.nodes[node].messages += 1;
                    let at = self.time + 1000 * self.nodes[node].random.between(0, self.plan.cluster.work);
                    let queue = queue.clone();
                    let message = Box::new(message);
                    let action = ScheduledAction::Finish { consumer, queue, message, number, nack: NackMode::No };
                    self.push(at, world::Event::Work { node, incarnation, action });
                }
            }
            _ => {}
        }
    }
}

/// Returns a body that differs for each message. Neither a broker nor a bridge may interpret it.
fn body_of(number: u64, size: u64) -> Vec<u8> {
    let mut body = Random::new(number).next().to_le_bytes().repeat(size.max(1).div_ceil(8) as usize);
    body.truncate(size.max(1) as usize);
    body
}
