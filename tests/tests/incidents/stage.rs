//! A cluster in virtual time, with traffic, consumers and scrapes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures::FutureExt as _;
use skylark_admin::Exchange;
use skylark_admin::operator::Cluster;
use skylark_admin::{Invocation, Transport};
use skylark_broker::Metrics;
use skylark_client_core::{
    Allocation, Event, Handling, OutgoingMessage, RetryPolicy, SendOptions, Source, StartFrom, SubscribeOptions,
};
use skylark_core::config::Role;
use skylark_core::testing::{message, topic_config};
use skylark_core::wire::request::Request;
use skylark_core::wire::types::TopicConfig;
use skylark_test_cluster::{World, address};

pub const SCRAPE_SECONDS: u64 = 15;
/// Nodes 1 to 3 are the Raft group `a`, and this node is the broker `b`.
pub const SINGLE: usize = 4;
const PRODUCER: usize = 5;
/// A stopped node, on whose behalf the operator connects.
const OPERATOR: usize = 6;

#[derive(Clone, Copy, PartialEq)]
pub enum Mode {
    Pull,
    Pop,
    Ordered,
    Broadcast,
    Worker,
    /// A pull consumer that selects its queues itself, and so cannot pop instead.
    Custom,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Handler {
    Succeeds,
    Fails,
    Hangs,
    /// Fails the first attempt of every 20th message.
    RarelyFails,
    /// Never finishes the message `poison`.
    HangsOnPoison,
    /// Makes the message `poison` a dead letter.
    RejectsPoison,
    /// Retries the message `poison` after an hour.
    PostponesPoison,
    /// Fails every attempt of the message `poison`.
    FailsPoison,
}

pub struct Stage {
    pub world: World,
    pub has_traffic: bool,
    /// By node.
    pub handlers: BTreeMap<usize, Handler>,
    /// The samples of each series, by the number of the scrape.
    pub series: BTreeMap<String, BTreeMap<u64, String>>,
    pub seconds: u64,
}

struct Link(Rc<RefCell<World>>);

impl Transport for Link {
    fn exchange<'a>(&'a self, to: &'a str, frame: Vec<u8>) -> Exchange<'a> {
        let world = &mut *self.0.borrow_mut();
        let response = world.connect(OPERATOR, to).and_then(|conn| {
            world.write(conn, frame);
            world.settle();
            for _ in 0..300 {
                if world.inboxes[&conn].is_empty() {
                    world.run(10);
                }
            }
            world.disconnect(conn);
            world.inboxes.remove(&conn).filter(|bytes| !bytes.is_empty())
        });
        Box::pin(std::future::ready(response.ok_or_else(|| "no response".into())))
    }

    fn sleep(&self, duration: Duration) -> futures::future::LocalBoxFuture<'_, ()> {
        self.0.borrow_mut().run(duration.as_millis() as u64);
        Box::pin(std::future::ready(()))
    }
}

impl Stage {
    /// Starts a cluster with a past: the groups `tryout` and `billing` last read the topic `old` four days ago. Its
    /// retention will end their backlog.
    pub fn new() -> Self {
        let mut world = World::new();
        world.namesrv();
        // A restart needs a log of one segment, so the four days must not close one.
        let min_open_ms = i64::MAX;
        for id in 1..=3 {
            world.broker(&[0], |config| {
                config.retention.min_open_ms = min_open_ms;
                config.name = "a".into();
                config.raft.group = "a".into();
                config.raft.enabled = true;
                config.raft.id = id;
                config.raft.members = (1..=3).map(|id| (id as u64, address(id).to_string())).collect();
            });
        }
        world.broker(&[0], |config| {
            config.name = "b".into();
            config.segment_size = Some(5 << 20);
            config.max_log_bytes = 15 << 20;
            config.retention.min_open_ms = min_open_ms;
        });
        assert_eq!([world.client(&[0]), world.client(&[0])], [PRODUCER, OPERATOR]);
        world.kill(OPERATOR);
        let mut stage =
            Self { world, has_traffic: false, handlers: BTreeMap::new(), series: BTreeMap::new(), seconds: 0 };
        stage.run(5);
        for broker in [stage.leader(), SINGLE] {
            for topic in ["orders", "old"] {
                stage.world.request(broker, Request::UpdateTopic { config: topic_config(topic, 2) });
            }
        }
        stage.set_attribute("old", "reserve.time", "720");
        stage.run(2);
        let former =
            ["tryout", "billing"].map(|group| stage.subscribe((group, "old", "*"), Mode::Pull, Handler::Succeeds));
        (0..8).for_each(|_| stage.send("old", "read"));
        stage.run(10);
        for node in former {
            stage.world.kill(node);
        }
        (0..8).for_each(|_| stage.send("old", "unread"));
        stage.run(10);
        stage.world.jump_to(stage.world.now.mono.plus_ms(4 * 86_400_000));
        stage.run(40);
        Self { has_traffic: true, series: BTreeMap::new(), seconds: 0, ..stage }
    }

    pub fn set_attribute(&mut self, topic: &str, name: &str, value: &str) {
        let config = TopicConfig { attributes: vec![(name.into(), value.into())], ..topic_config(topic, 2) };
        for broker in [self.leader(), SINGLE] {
            self.world.request(broker, Request::UpdateTopic { config: config.clone() });
        }
    }

    pub fn leader(&mut self) -> usize {
        let is_leader =
            |id: &usize| self.world.nodes[*id].is_some() && self.world.as_broker(*id).config().role != Role::Slave;
        (1..=3).find(is_leader).expect("a leader")
    }

    /// Starts a consumer of `orders` in the group `billing`, and returns its node.
    pub fn consume(&mut self, mode: Mode, handler: Handler) -> usize {
        self.subscribe(("billing", "orders", "*"), mode, handler)
    }

    pub fn subscribe(&mut self, (group, topic, tags): (&str, &str, &str), mode: Mode, handler: Handler) -> usize {
        let node = self.world.client(&[0]);
        let now = self.world.now;
        let mut options = SubscribeOptions { tags: tags.into(), from: StartFrom::First, ..SubscribeOptions::default() };
        let mut handling = Handling::default();
        match mode {
            Mode::Pull => {}
            Mode::Custom => options.allocation = Allocation::Own,
            Mode::Pop => options.allocation = Allocation::Pop,
            Mode::Ordered => options.ordered = true,
            Mode::Broadcast => options.broadcast = true,
            Mode::Worker => {
                handling.concurrency = 32;
                handling.lease = Some(10_000);
            }
        }
        self.world
            .as_client(node)
            .subscribe_with(now, (group, topic), options, Source::Topic, handling)
            .expect("valid options");
        self.handlers.insert(node, handler);
        node
    }

    pub fn send(&mut self, topic: &str, body: &str) {
        let now = self.world.now;
        self.world
            .as_client(PRODUCER)
            .send(now, "P", OutgoingMessage::new(topic, body), &SendOptions::default())
            .expect("accepted");
    }

    /// Fills the log of the broker `b`, which then deletes all earlier messages.
    pub fn overwrite_log(&mut self, topic: &str) {
        for _ in 0..20 {
            // The broker defers a send while it deletes a segment.
            _ = self.world.submit(SINGLE, Request::Send(message(topic, "", &vec![0; 1 << 20])));
            self.world.run(1000);
        }
    }

    pub fn operate<T>(&mut self, operation: impl AsyncFnOnce(Invocation) -> T) -> T {
        let world = Rc::new(RefCell::new(std::mem::take(&mut self.world)));
        let result =
            operation(Invocation::new(Link(Rc::clone(&world)), vec![address(0).to_string()], None)).now_or_never();
        self.world = world.take();
        result.expect("the link never waits")
    }

    pub fn on_cluster<T>(&mut self, operation: impl AsyncFnOnce(Cluster) -> T) -> T {
        self.operate(async |cmd| {
            let cluster = Cluster::discover(cmd, &[], None).await.expect("the brokers");
            cluster.require_absent().await;
            operation(cluster).await
        })
    }

    pub fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            if self.has_traffic {
                self.send("orders", &self.seconds.to_string());
            }
            for _ in 0..4 {
                self.world.run(250);
                self.handle_messages();
            }
            self.seconds += 1;
            if self.seconds.is_multiple_of(SCRAPE_SECONDS) {
                (0..=SINGLE).for_each(|node| self.scrape(node));
            }
        }
    }

    fn handle_messages(&mut self) {
        let now = self.world.now;
        self.world.frames.clear();
        for (node, event) in std::mem::take(&mut self.world.events) {
            let (Event::Messages { consumer, queue, batch }, Some(_)) = (event, &self.world.nodes[node]) else {
                continue;
            };
            for received in batch {
                let client = self.world.as_client(node);
                let message = received.to_message();
                let text = message.text().expect("text");
                let mut policy = RetryPolicy::default();
                match (self.handlers[&node], text) {
                    (Handler::Hangs, _) | (Handler::HangsOnPoison, "poison") => continue,
                    (Handler::Fails, _) | (Handler::FailsPoison, "poison") => {}
                    (Handler::RarelyFails, _)
                        if received.reconsume_times == 0 && text.parse().is_ok_and(|n: u64| n % 20 == 19) => {}
                    (Handler::RejectsPoison, "poison") => policy.retries = Some(0),
                    (Handler::PostponesPoison, "poison") => policy.delay = Some(3_600_000),
                    _ => {
                        client.ack(now, consumer, &queue, received.offset);
                        continue;
                    }
                }
                client.nack_with(now, consumer, &queue, received.offset, policy, "the database is down");
            }
        }
    }

    fn scrape(&mut self, node: usize) {
        let is_up = self.world.nodes[node].is_some();
        let now = self.world.now;
        let mut metrics = Metrics::default();
        while is_up && node > 0 && self.world.as_broker(node).collect(now, &mut metrics) {}
        let text = format!("up{{job=\"skylark\"}} {}\n{}", u8::from(is_up), metrics.text());
        for (series, value) in
            text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.rsplit_once(' '))
        {
            let series = series.replacen('{', &format!("{{instance=\"n{node}\","), 1);
            self.series.entry(series).or_default().insert(self.seconds / SCRAPE_SECONDS, value.into());
        }
    }
}
