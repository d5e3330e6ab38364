//! Tests a Raft group of real processes under load, with leader kills, rolling restarts and network partitions (DEL-6,
//! ORD-3). Every acknowledged message must survive at its acknowledged offset, and no offset may be assigned twice.

pub mod upgrade;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use skylark::client::{Client, ClientConfig, Connector, OutgoingMessage, config};
use skylark_tests::{Cluster, Network, Server, soak, wait_for};

const TOPIC: &str = "orders";
const QUEUES: i32 = 4;
const SENDERS: usize = 4;
/// Interval between the sends of each producer.
const PACE: Duration = Duration::from_millis(10);
/// Number of sends that must succeed before and after each fault.
const SENDS_PER_STEP: usize = 100;
const TIMEOUT: Duration = Duration::from_mins(1);

/// The send results that the producers observed.
#[derive(Default)]
struct History {
    /// Acknowledged bodies by broker name, then by queue id and offset.
    acked: BTreeMap<String, BTreeMap<(i32, i64), Vec<u8>>>,
    /// The time of each acknowledgment, oldest first.
    times: Vec<Instant>,
    failed: Vec<String>,
}

/// Background producers that send continuously, using Skylark's client with its default settings.
struct Load {
    history: Arc<Mutex<History>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Load {
    fn start(group: &Cluster) -> Self {
        wait_for("the topic to be created", TIMEOUT, || {
            let mut conn = group.nodes[group.leader()].as_ref()?.connect();
            conn.start_create_topic(TOPIC, QUEUES as u32).ok()?;
            (conn.read_response().ok()?.code == 0).then_some(())
        });
        Self::run(config(&group.namesrv.namesrv), None)
    }

    /// Sends to a topic that exists.
    fn run(settings: ClientConfig, tls: Option<Connector>) -> Self {
        let mut load = Self { history: Arc::default(), stop: Arc::default(), thread: None };
        let history = Arc::clone(&load.history);
        let stop = Arc::clone(&load.stop);
        // The new thread inherits the caller's network namespace.
        load.thread = Some(std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime.block_on(async {
                let client = Client::connect_over(settings, tls).await.expect("connect to the NameServer");
                let send = |sender| send(&client, sender, &history, &stop);
                tokio::join!(send(0), send(1), send(2), send(3));
                client.close().await;
            });
        }));
        load.wait_for_more();
        load
    }

    fn history(&self) -> std::sync::MutexGuard<'_, History> {
        self.history.lock().expect("lock the history")
    }

    fn wait_for_more(&self) {
        let before = self.history().times.len();
        wait_for("sends to succeed", TIMEOUT, || (self.history().times.len() >= before + SENDS_PER_STEP).then_some(()));
    }

    /// Like [`Self::wait_for_more`], but counts only the sends to `broker`.
    fn wait_for_more_on(&self, broker: &str) {
        let count = || self.history().acked.get(broker).map_or(0, BTreeMap::len);
        let target = count() + SENDS_PER_STEP;
        wait_for(&format!("sends to {broker} to succeed"), TIMEOUT, || (count() >= target).then_some(()));
    }

    /// Returns the longest interval without an acknowledgment after `since`.
    fn longest_gap_since(&self, since: Instant) -> Duration {
        let history = self.history();
        let times = history.times.iter().filter(|time| **time >= since).scan(since, |before, time| {
            let pause = time.duration_since(*before);
            *before = *time;
            Some(pause)
        });
        times.max().unwrap_or_default()
    }

    fn finish(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.take().expect("load is running").join().expect("producer thread");
    }

    /// Stops the producer thread and checks that every running node has every acknowledged message.
    fn verify(self, group: &Cluster) {
        self.verify_with(group, None);
    }

    /// Like [`Self::verify`], but also checks a named broker outside the group.
    fn verify_with(mut self, group: &Cluster, other: Option<(&str, &Server)>) {
        self.finish();
        let history = self.history();
        for (name, node) in group.nodes.iter().flatten().map(|node| (group.name, node)).chain(other) {
            let acked = &history.acked[name];
            let end = |queue| acked.range((queue, 0)..=(queue, i64::MAX)).next_back().map_or(0, |((_, at), _)| at + 1);
            for queue in 0..QUEUES {
                wait_for("a node to catch up", TIMEOUT, || {
                    (node.connect().max_offset(TOPIC, queue) >= end(queue)).then_some(())
                });
                let found: BTreeMap<i64, _> = node
                    .connect()
                    .pull_all(TOPIC, queue, 0)
                    .into_iter()
                    .map(|record| (record.offset, record.body))
                    .collect();
                for ((_, offset), body) in acked.range((queue, 0)..=(queue, i64::MAX)) {
                    assert_eq!(found.get(offset), Some(body), "queue {queue}, offset {offset} at {}", node.broker);
                }
            }
        }
        println!("{} sends acknowledged, {} failed", history.times.len(), history.failed.len());
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

async fn send(client: &Client, sender: usize, history: &Mutex<History>, stop: &AtomicBool) {
    assert!(sender < SENDERS);
    let producer = client.producer("senders").expect("valid producer group");
    let mut pace = tokio::time::interval(PACE);
    for number in 0.. {
        pace.tick().await;
        if stop.load(Ordering::Relaxed) {
            return;
        }
        let body = format!("{sender} {number}").into_bytes();
        let sent = producer.send(OutgoingMessage::new(TOPIC, body.clone())).await;
        let mut history = history.lock().expect("lock the history");
        match sent {
            Ok(sent) => {
                let position = (sent.queue.id, sent.offset.expect("the receipt has an offset") as i64);
                let before = history.acked.entry(sent.queue.broker.to_string()).or_default().insert(position, body);
                assert_eq!(before, None, "two messages at {position:?}");
                history.times.push(Instant::now());
            }
            Err(error) => history.failed.push(error.to_string()),
        }
    }
}

/// Returns the median and the 95th percentile.
fn median_and_p95(mut pauses: Vec<Duration>) -> (Duration, Duration) {
    pauses.sort_unstable();
    (pauses[pauses.len() / 2], pauses[pauses.len() * 95 / 100])
}

#[test]
fn acked_messages_survive_leader_kills() {
    let mut group = Cluster::raft(3);
    let load = Load::start(&group);
    let kills = if soak() { 100 } else { 5 };
    let mut pauses = Vec::new();
    for kill in 1..=kills {
        group.wait_for_replication();
        let leader = group.leader();
        let killed = Instant::now();
        group.kill(leader);
        load.wait_for_more();
        pauses.push(load.longest_gap_since(killed));
        group.start(leader);
        if kill % 10 == 0 {
            println!("{kill} of {kills} leaders killed, {} sends acknowledged", load.history().times.len());
        }
    }
    let (median, p95) = median_and_p95(pauses);
    println!("time until sends resumed: median {median:?}, p95 {p95:?}");
    load.verify(&group);
}

#[test]
fn rolling_restart_fails_no_sends() {
    let mut group = Cluster::raft(3);
    let load = Load::start(&group);
    let started = Instant::now();
    for _ in 0..if soak() { 10 } else { 1 } {
        for id in 0..3 {
            group.wait_for_replication();
            group.stop(id);
            load.wait_for_more();
            group.start(id);
        }
    }
    println!("longest gap between acknowledgments: {:?}", load.longest_gap_since(started));
    assert_eq!(load.history().failed, Vec::<String>::new());
    load.verify(&group);
}

#[test]
fn acked_messages_survive_network_partitions() {
    let Some(network) = Network::new(3) else { return };
    let group = Cluster::builder().raft(3).network(network).start();
    let network = group.network();
    let load = Load::start(&group);
    for round in 0..if soak() { 10 } else { 1 } {
        for (kind, partition) in [
            ("isolated", isolate as fn(&Network, usize, bool)),
            ("split from peers", split_from_peers),
            ("one-way", one_way),
        ] {
            group.wait_for_replication();
            let leader = group.leader();
            let since = Instant::now();
            partition(network, leader, true);
            load.wait_for_more();
            println!("{kind} {round}: sends resumed after {:?}", load.longest_gap_since(since));
            partition(network, leader, false);
        }
    }
    group.wait_for_replication();
    load.verify(&group);
}

/// Disconnects the leader from its peers and from clients.
fn isolate(network: &Network, leader: usize, active: bool) {
    network.set_link_up(leader, !active);
}

/// Disconnects the leader from its peers. Clients still reach every node.
fn split_from_peers(network: &Network, leader: usize, active: bool) {
    for other in (0..3).filter(|other| *other != leader) {
        network.set_blocked(leader, other, active);
        network.set_blocked(other, leader, active);
    }
}

/// Drops packets from the leader to its peers, but not in the other direction.
fn one_way(network: &Network, leader: usize, active: bool) {
    for other in (0..3).filter(|other| *other != leader) {
        network.set_blocked(leader, other, active);
    }
}
