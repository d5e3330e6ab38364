//! Tests workers (JOB-1 to JOB-3) and the recovery of every kind of consumer, on a Raft group and a single broker.

use std::collections::{BTreeMap, BTreeSet};

use skylark_client_core::{
    Allocation, ConsumerId, Event, Handling, OutgoingMessage, Received, RetryPolicy, SendOptions, Source, StartFrom,
    SubscribeOptions,
};
use skylark_core::config::{BrokerConfig, Role};
use skylark_core::wire::body::GroupConfig;
use skylark_core::wire::request::{Body, Group, Request};
use skylark_core::wire::types::TopicConfig;

use crate::World;
use crate::raft::start_group;

const STEP_MS: u64 = 50;
/// The node of the broker without replicas.
const SINGLE: usize = 4;

/// Runs jobs whose body is `NAME DURATION`. A job named `crash…` kills its client, and `fail…` fails its first attempt.
struct Fixture {
    world: World,
    producer: usize,
    time: u64,
    /// Each running job, with its end and its client.
    running: Vec<(u64, usize, ConsumerId, Received)>,
    /// The start times of each job.
    starts: BTreeMap<String, Vec<u64>>,
    done: Vec<String>,
    retry: RetryPolicy,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Restart { down_ms: u64 },
    Handover,
    KillLeader,
}

const FAULTS: [Fault; 4] =
    [Fault::Restart { down_ms: 500 }, Fault::Restart { down_ms: 25_000 }, Fault::Handover, Fault::KillLeader];

fn text(job: &Received) -> String {
    job.to_message().text().expect("text").to_owned()
}

impl Fixture {
    fn new() -> Self {
        Self::with(|_| {})
    }

    /// `edit` changes the settings of the single broker.
    fn with(edit: impl FnOnce(&mut BrokerConfig)) -> Self {
        let mut world = World::new();
        start_group(&mut world, 3);
        assert_eq!(world.broker(&[0], edit), SINGLE);
        world.run(5000);
        let producer = world.client(&[0]);
        let retry = RetryPolicy::default();
        let mut fixture =
            Self { world, producer, time: 0, running: Vec::new(), starts: BTreeMap::new(), done: Vec::new(), retry };
        for broker in [fixture.leader(), SINGLE] {
            let config =
                TopicConfig { name: "T".into(), read_queues: 2, write_queues: 2, ..crate::replication::topic() };
            fixture.world.request(broker, Request::UpdateTopic { config });
            fixture.world.run(500);
        }
        fixture
    }

    fn leader(&mut self) -> usize {
        let world = &mut self.world;
        (1..=3)
            .find(|id| world.nodes[*id].is_some() && world.as_broker(*id).config().role != Role::Slave)
            .expect("a leader")
    }

    fn submit(&mut self, message: OutgoingMessage) {
        let now = self.world.now;
        let options = SendOptions { timeout: Some(60_000), ..SendOptions::default() };
        self.world.as_client(self.producer).send(now, "P", message, &options).expect("accepted");
    }

    fn send(&mut self, name: &str, count: usize, ms: u64) {
        (0..count).for_each(|n| self.submit(OutgoingMessage::new("T", format!("{name}{n} {ms}"))));
        self.run(STEP_MS);
    }

    fn start(&mut self, options: SubscribeOptions, handling: Handling) -> (usize, ConsumerId) {
        let client = self.world.client(&[0]);
        let now = self.world.now;
        let started = self.world.as_client(client).subscribe_with(now, ("G", "T"), options, Source::Topic, handling);
        (client, started.expect("valid options"))
    }

    fn worker(&mut self, concurrency: usize, retries: u32) -> (usize, ConsumerId) {
        self.retry.retries = Some(retries);
        let handling = Handling { concurrency, retries: Some(retries), lease: Some(600_000), ..Handling::default() };
        self.start(SubscribeOptions::default(), handling)
    }

    fn kill(&mut self, client: usize) {
        self.world.kill(client);
        self.running.retain(|(_, owner, ..)| *owner != client);
        self.world.events.retain(|(owner, _)| *owner != client);
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / STEP_MS {
            self.world.run(STEP_MS);
            self.time += STEP_MS;
            for (client, event) in std::mem::take(&mut self.world.events) {
                let Event::Messages { consumer, batch, .. } = event else {
                    self.world.events.push((client, event));
                    continue;
                };
                for job in batch {
                    let ms: u64 = text(&job).rsplit(' ').next().and_then(|ms| ms.parse().ok()).expect("a duration");
                    self.starts.entry(text(&job)).or_default().push(self.time);
                    self.running.push((self.time + ms, client, consumer, job));
                }
            }
            while let Some(at) = self.running.iter().position(|(end, ..)| *end <= self.time) {
                let (_, client, consumer, job) = self.running.remove(at);
                let now = self.world.now;
                if text(&job).starts_with("crash") {
                    self.kill(client);
                } else if text(&job).starts_with("fail") && self.starts[&text(&job)].len() == 1 {
                    self.world.as_client(client).nack_with(
                        now,
                        consumer,
                        job.queue(),
                        job.offset,
                        self.retry,
                        "failed",
                    );
                } else {
                    self.world.as_client(client).ack(now, consumer, job.queue(), job.offset);
                    self.done.push(text(&job));
                }
            }
        }
    }

    fn inject(&mut self, fault: Fault) {
        let (node, down_ms) = match fault {
            Fault::Restart { down_ms } => (SINGLE, down_ms),
            Fault::Handover => (self.leader(), 500),
            Fault::KillLeader => {
                let leader = self.leader();
                return self.world.kill(leader);
            }
        };
        self.world.stop(node);
        self.run(100);
        let stopped = self.world.nodes[node].take();
        self.world.kill(node);
        self.run(down_ms);
        self.world.nodes[node] = stopped;
        self.world.restart_broker(node);
    }

    /// Returns the stored messages of a topic, in the order of each queue.
    fn read(&mut self, topic: &str) -> Vec<Received> {
        let client = self.world.client(&[0]);
        let now = self.world.now;
        let options = SubscribeOptions { from: StartFrom::First, broadcast: true, ..SubscribeOptions::default() };
        self.world.as_client(client).subscribe(now, "reader", topic, options).expect("subscribed");
        self.world.run(3000);
        let batches = self.world.events.iter().filter_map(|(node, event)| match event {
            Event::Messages { batch, .. } if *node == client => Some(batch.clone()),
            _ => None,
        });
        batches.flatten().collect()
    }

    fn warnings(&self) -> Vec<&str> {
        let texts = self.world.events.iter().filter_map(|(_, event)| match event {
            Event::Warning { text, .. } => Some(&**text),
            _ => None,
        });
        texts.collect()
    }

    fn repeats(&self) -> Vec<&String> {
        let expected = |name: &str| 1 + usize::from(name.starts_with("fail"));
        self.starts.iter().filter(|(name, starts)| starts.len() > expected(name)).map(|(name, _)| name).collect()
    }
}

fn from_first() -> SubscribeOptions {
    SubscribeOptions { from: StartFrom::First, ..SubscribeOptions::default() }
}

/// The drivers identify a lost job by its offset. After its redelivery, they would abort the new run and never settle it.
#[test]
fn lost_lease_of_a_finished_job_is_reported_before_its_redelivery() {
    let mut fixture = Fixture::new();
    let (worker, _) = fixture.worker(20, 3);
    fixture.run(10_000);
    fixture.send("job", 4, 3000);
    fixture.run(1000);
    let crashed = fixture.world.nodes[SINGLE].take();
    fixture.world.kill(SINGLE);
    fixture.run(4250);
    fixture.world.nodes[SINGLE] = crashed;
    fixture.world.restart_broker(SINGLE);
    fixture.world.events.clear();
    // This makes the next pop due before the next renewal.
    let now = fixture.world.now;
    fixture.world.as_client(worker).wake(now);
    fixture.world.run(10_000);
    let events = &fixture.world.events;
    let lost = events.iter().rposition(|(_, event)| matches!(event, Event::LeaseLost { .. }));
    let redelivered = events.iter().position(|(_, event)| matches!(event, Event::Messages { .. }));
    assert!(lost.is_some() && lost < redelivered, "{events:?}");
}

#[test]
fn workers_run_exactly_their_concurrency_and_hold_back_no_job() {
    let mut fixture = Fixture::new();
    fixture.send("job", 106, 900_000);
    for (concurrency, total) in [(100, 100), (1, 101), (1, 102), (3, 105), (2, 106)] {
        fixture.worker(concurrency, 0);
        fixture.run(3000);
        assert_eq!(fixture.running.len(), total);
    }
    fixture.run(30_000);
    assert_eq!((fixture.repeats(), fixture.warnings()), (vec![], vec![]));
}

#[test]
fn only_jobs_that_kill_their_consumer_become_dead_letters() {
    for (is_worker, retries) in [(true, 0), (true, 2), (true, 20), (false, 2)] {
        let mut fixture = Fixture::new();
        fixture.send("before", 6, 2000);
        fixture.send("crash", 2, 500);
        fixture.send("after", 20, 700);
        let mut client = None;
        for _ in 0..500 {
            if client.is_none_or(|client: usize| fixture.world.nodes[client].is_none()) {
                let options = SubscribeOptions { allocation: Allocation::Pop, ..from_first() };
                let handling = Handling { retries: Some(retries), ..Handling::default() };
                client = Some(if is_worker { fixture.worker(8, retries) } else { fixture.start(options, handling) }.0);
            }
            fixture.run(1000);
        }
        assert_eq!(BTreeSet::from_iter(&fixture.done).len(), 26, "retries {retries}");
        let dead = fixture.read("%DLQ%G");
        assert_eq!(dead.len(), 2, "retries {retries}");
        for letter in dead {
            assert!(text(&letter).starts_with("crash"));
            assert_eq!(letter.property("DLQ_CAUSE"), Some(if is_worker { "disconnected" } else { "expired" }));
            let starts = fixture.starts[&text(&letter)].len() as u32;
            // Eight suspects are halved three times before one runs alone.
            let most = retries.max(if is_worker { 4 } else { 1 }) + 1;
            assert!((retries.saturating_sub(1)..=most).contains(&starts), "{starts} starts");
        }
    }
}

#[test]
fn each_crash_halves_the_suspects_while_new_jobs_go_on() {
    for retries in [0, 3] {
        let mut fixture = Fixture::new();
        fixture.send("old", 20, 900_000);
        for suspects in [20, 20, 10] {
            let (client, _) = fixture.worker(20, retries);
            fixture.run(10_000);
            assert_eq!(fixture.running.len(), suspects, "retries {retries}");
            let done = fixture.done.len();
            fixture.send(&format!("new{suspects}-"), usize::from(fixture.running.len() < 20), 0);
            fixture.run(1000);
            assert_eq!(fixture.done.len() - done, usize::from(suspects < 20));
            assert!(fixture.warnings().len() <= 1);
            fixture.kill(client);
            fixture.run(10_000);
        }
        assert!(fixture.read("%DLQ%G").is_empty());
    }
}

#[test]
fn lone_suspect_lets_a_new_job_start_and_is_not_blamed_for_it() {
    let mut fixture = Fixture::new();
    fixture.send("long", 1, 900_000);
    let (first, _) = fixture.worker(4, 0);
    fixture.run(1000);
    fixture.kill(first);
    fixture.worker(4, 0);
    fixture.run(10_000);
    assert_eq!(fixture.warnings().len(), 1);
    fixture.send("crash", 1, 0);
    fixture.run(10_000);
    assert_eq!((fixture.starts["crash0 0"].len(), fixture.read("%DLQ%G").len()), (1, 0));
}

#[test]
fn dead_workers_jobs_return_within_seconds_also_after_a_failover() {
    for (fault, limit_ms) in [(None, 7000), (Some(Fault::KillLeader), 18_000)] {
        let mut fixture = Fixture::new();
        fixture.send("job", 4, 900_000);
        let (first, _) = fixture.worker(4, 3);
        fixture.run(20_000);
        fixture.kill(first);
        fault.inspect(|fault| fixture.inject(*fault));
        fixture.worker(4, 3);
        fixture.run(limit_ms);
        assert_eq!(fixture.running.iter().map(|(.., job)| job.reconsume_times).collect::<Vec<_>>(), [1; 4]);
    }
}

#[test]
fn backoff_is_exact_and_a_shortened_one_is_reported() {
    let mut fixture = Fixture::new();
    fixture.worker(1, 3);
    fixture.retry.delay = Some(11_000);
    fixture.send("fail", 1, 0);
    fixture.run(15_000);
    let starts = &fixture.starts["fail0 0"];
    assert!((11_000..=11_200).contains(&(starts[1] - starts[0])), "{starts:?}");
    fixture.retry.delay = Some(u64::MAX);
    fixture.send("fail-long", 2, 0);
    fixture.run(2000);
    assert!(matches!(fixture.warnings()[..], [text] if text.contains("timerMaxDelaySec")));
}

#[test]
fn closing_consumer_keeps_its_running_messages_until_it_leaves() {
    for is_worker in [true, false] {
        let mut fixture = Fixture::new();
        let start =
            |it: &mut Fixture| if is_worker { it.worker(4, 0) } else { it.start(from_first(), Handling::default()) };
        fixture.send("long", 4, 90_000);
        let (old, consumer) = start(&mut fixture);
        fixture.run(2000);
        let now = fixture.world.now;
        fixture.world.as_client(old).begin_close(now, consumer);
        start(&mut fixture);
        fixture.run(95_000);
        let now = fixture.world.now;
        fixture.world.as_client(old).unsubscribe(now, consumer);
        fixture.run(1000);
        fixture.send("next", 4, 0);
        fixture.run(2000);
        assert_eq!((fixture.done.len(), fixture.repeats()), (8, vec![]), "worker: {is_worker}");
    }
}

/// Each fault interrupts acks, failures, renewals, commits and the handover to a second member.
#[test]
fn every_consumer_continues_within_seconds_of_a_restart_or_a_failover() {
    let mut problems = Vec::new();
    for (mode, fault) in ["worker", "pop", "pull", "ordered"].into_iter().flat_map(|mode| FAULTS.map(|it| (mode, it))) {
        let mut fixture = Fixture::new();
        let start = |fixture: &mut Fixture| {
            let allocation = if mode == "pop" { Allocation::Pop } else { Allocation::Average };
            let options = SubscribeOptions { allocation, ordered: mode == "ordered", ..from_first() };
            if mode == "worker" { fixture.worker(64, 3) } else { fixture.start(options, Handling::default()) }
        };
        fixture.retry.delay = Some(1000);
        start(&mut fixture);
        fixture.run(35_000);
        if matches!(mode, "worker" | "pop") {
            fixture.send("long", 4, 50_000);
        }
        for ms in [100, 200, 400] {
            fixture.send("job", 4, ms);
            fixture.send("fail", 4, ms);
        }
        start(&mut fixture);
        fixture.run(STEP_MS);
        fixture.inject(fault);
        fixture.run(5000);
        // A new producer knows all brokers.
        fixture.producer = fixture.world.client(&[0]);
        fixture.send("probe", 8, 0);
        fixture.run(7000);
        let probes = fixture.done.iter().filter(|name| name.starts_with("probe")).count();
        fixture.run(70_000);
        let is_complete = fixture.starts.keys().all(|name| fixture.done.contains(name)) && fixture.starts.len() >= 32;
        if probes < 8 || !is_complete || matches!(mode, "worker" | "pop") && !fixture.repeats().is_empty() {
            problems
                .push(format!("{mode}, {fault:?}: {probes} probes, complete: {is_complete}, {:?}", fixture.repeats()));
        }
    }
    assert!(problems.is_empty(), "{problems:#?}");
}

#[test]
fn settings_that_do_not_take_effect_are_reported_once() {
    let mut fixture = Fixture::new();
    fixture.send("old", 20, 0);
    fixture.run(500);
    let options = SubscribeOptions { prefetch: 1, ..SubscribeOptions::default() };
    let (client, _) =
        fixture.start(options, Handling { concurrency: 8, has_default_start: true, ..Handling::default() });
    let now = fixture.world.now;
    fixture.world.as_client(client).subscribe(now, "other", "typo", from_first()).expect("subscribed");
    fixture.run(10_000);
    assert_eq!(fixture.done.len(), 20, "a new group starts at the first message");
    fixture.retry.delay = Some(21_600_000);
    fixture.send("fail", 3, 0);
    fixture.run(1000);
    (0..4).for_each(|_| _ = fixture.start(from_first(), Handling::default()));
    fixture.run(60_000);
    let expected = ["only 4 at a time", "topic 'typo'", "after 7200000 ms", "is idle"];
    let warnings = fixture.warnings();
    assert!(
        warnings.len() == 4 && warnings.iter().zip(expected).all(|(text, part)| text.contains(part)),
        "{warnings:#?}"
    );
}

#[test]
fn pipelined_keyed_and_lite_sends_are_stored_once_and_in_order() {
    for fault in FAULTS {
        let mut fixture = Fixture::new();
        for step in 0..40 {
            for key in ["a", "b", "c", "d", "lite"] {
                let message = OutgoingMessage::new("T", format!("{key} {step}"));
                fixture.submit(if key == "lite" { message.lite("ann") } else { message.by(key) });
            }
            match step {
                // The requests reach the leader, which cannot commit them.
                10 => {
                    let leader = fixture.leader();
                    fixture.world.isolate(leader, &[1, 2, 3]);
                }
                14..=17 => {
                    fixture.world.isolate(fixture.producer, &[1, 2, 3, SINGLE]);
                    fixture
                        .world
                        .blocked
                        .retain(|(from, to)| step < 17 && *from != fixture.producer && *to != fixture.producer);
                    fixture.run(200);
                }
                24 => {
                    // A leader holds back requests during a handover, which this network cannot do.
                    if matches!(fault, Fault::Handover) {
                        fixture.run(1000);
                    }
                    fixture.inject(fault);
                }

                _ => fixture.run(STEP_MS),
            }
        }
        fixture.run(20_000);
        assert_eq!(crate::sent(&fixture.world).len(), 200, "{fault:?}");
        let mut by_key: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for body in fixture.read("T").iter().map(text) {
            let (key, step) = body.split_once(' ').expect("two parts");
            by_key.entry(key.into()).or_default().push(step.parse().expect("a number"));
        }
        assert_eq!(by_key.into_values().collect::<Vec<_>>(), vec![(0..40).collect::<Vec<_>>(); 5], "{fault:?}");
    }
}

#[test]
fn blocked_worker_keeps_its_job_until_the_lease_ends() {
    let mut fixture = Fixture::new();
    fixture.send("job", 1, 900_000);
    let (blocked, _) = fixture.worker(1, 3);
    fixture.run(20_000);
    let node = fixture.world.nodes[blocked].take();
    fixture.worker(1, 3);
    fixture.world.frames.clear();
    fixture.run(590_000);
    assert_eq!(fixture.running.len(), 1);
    let probes = fixture.world.frames.iter().filter(|(_, to, _)| *to == blocked).count();
    assert!(probes >= 20, "{probes} frames do not keep the connection open");
    fixture.run(15_000);
    assert_eq!(fixture.running.len(), 2);
    fixture.world.nodes[blocked] = node;
    fixture.run(STEP_MS);
    assert!(
        fixture.world.events.iter().any(|(node, event)| *node == blocked && matches!(event, Event::LeaseLost { .. }))
    );
}

#[test]
fn worker_reports_a_disabled_group_and_needs_neither_retry_queues_nor_long_timers() {
    let mut fixture = Fixture::with(|config| config.timer_max_delay = 5);
    let update = |fixture: &mut Fixture, consume_enable| {
        let config = GroupConfig { consume_enable, retry_queues: 0, ..GroupConfig::new("G") }.encode();
        fixture.world.request(SINGLE, Request::Group(Group::Update { config: Body(&config) }));
        fixture.run(15_000);
    };
    update(&mut fixture, false);
    fixture.worker(4, 0);
    fixture.send("fail", 4, 8000);
    fixture.run(5000);
    update(&mut fixture, true);
    assert!(matches!(fixture.warnings()[..], [text] if text.contains("gets no jobs")), "{:?}", fixture.warnings());
    assert_eq!(fixture.read("%DLQ%G").len(), 4);
}
