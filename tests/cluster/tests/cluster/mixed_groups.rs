//! Tests groups whose members differ in their mode, filter or topic (JOB-4), in virtual time.

use std::collections::BTreeMap;

use skylark_client_core::{
    Allocation, ConsumerId, Event, Handling, OutgoingMessage, Received, RetryPolicy, SendOptions, Source, StartFrom,
    SubscribeOptions,
};
use skylark_core::config::Role;
use skylark_core::output::ServerEvent;
use skylark_core::wire::body::GroupConfig;
use skylark_core::wire::body::activity::{ActivityTable, GroupActivity};
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{Body, Group, LastRead, QueueRef, Request};
use skylark_core::wire::types::TopicConfig;

use crate::World;
use crate::raft::start_group;

const STEP_MS: u64 = 50;
const DEFAULT_GROUP: &str = "skylark-jobs-T";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Worker,
    Pull,
    Ordered,
    Pop,
}

const KINDS: [Kind; 4] = [Kind::Worker, Kind::Pull, Kind::Ordered, Kind::Pop];

type Member = (usize, ConsumerId);

/// Runs messages whose body is `TOPIC TAG NUMBER`. With `has_failures`, one in seven fails its first attempt.
struct Fixture {
    world: World,
    brokers: Vec<usize>,
    group: &'static str,
    producer: usize,
    time: u64,
    has_failures: bool,
    /// The body of a message whose handler never ends.
    stuck: Option<String>,
    /// The topic and the tag expression of each client.
    subscriptions: BTreeMap<usize, (&'static str, &'static str)>,
    running: Vec<(u64, Member, Received)>,
    /// The number of starts of each sent message.
    starts: BTreeMap<String, usize>,
    done: Vec<(usize, String)>,
}

fn text(job: &Received) -> String {
    job.to_message().text().expect("text").to_owned()
}

fn number(body: &str) -> usize {
    body.rsplit(' ').next().and_then(|it| it.parse().ok()).expect("a number")
}

impl Fixture {
    fn new(group: &'static str) -> Self {
        let mut world = World::new();
        world.namesrv();
        let brokers = ["broker-a", "broker-b"].map(|name| world.broker(&[0], |config| config.name = name.into()));
        Self::start(world, brokers.into(), group)
    }

    fn with_raft(group: &'static str) -> Self {
        let mut world = World::new();
        start_group(&mut world, 3);
        Self::start(world, vec![1, 2, 3], group)
    }

    fn start(mut world: World, brokers: Vec<usize>, group: &'static str) -> Self {
        world.run(5000);
        let producer = world.client(&[0]);
        let subscriptions = BTreeMap::new();
        let starts = BTreeMap::new();
        let running = Vec::new();
        let done = Vec::new();
        let stuck = None;
        let mut it = Self {
            world,
            brokers,
            group,
            producer,
            time: 0,
            has_failures: true,
            stuck,
            subscriptions,
            running,
            starts,
            done,
        };
        it.create_topic("T", &[]);
        it.create_topic("U", &[]);
        it
    }

    fn masters(&mut self) -> Vec<usize> {
        let world = &mut self.world;
        let brokers = self.brokers.iter().copied();
        brokers.filter(|id| world.nodes[*id].is_some() && world.as_broker(*id).config().role != Role::Slave).collect()
    }

    fn create_topic(&mut self, name: &str, attributes: &[(&str, &str)]) {
        for broker in self.masters() {
            let attributes = attributes.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
            let config = TopicConfig {
                name: name.into(),
                read_queues: 4,
                write_queues: 4,
                attributes,
                ..crate::replication::topic()
            };
            self.world.request(broker, Request::UpdateTopic { config });
            self.world.run(500);
        }
    }

    fn join(&mut self, kind: Kind, topic: &'static str, tags: &'static str) -> Member {
        let allocation = if kind == Kind::Pop { Allocation::Pop } else { Allocation::Average };
        let from = StartFrom::First;
        let ordered = kind == Kind::Ordered;
        let options = SubscribeOptions { allocation, ordered, from, tags: tags.into(), ..SubscribeOptions::default() };
        let handling = Handling { concurrency: 4, lease: Some(600_000), ..Handling::default() };
        self.join_with((topic, tags), options, if kind == Kind::Worker { handling } else { Handling::default() })
    }

    fn join_with(
        &mut self,
        subscription: (&'static str, &'static str),
        options: SubscribeOptions,
        handling: Handling,
    ) -> Member {
        let client = self.world.client(&[0]);
        let now = self.world.now;
        self.subscriptions.insert(client, subscription);
        let names = (self.group, subscription.0);
        (
            client,
            self.world.as_client(client).subscribe_with(now, names, options, Source::Topic, handling).expect("valid"),
        )
    }

    /// Closes a member as the drivers do.
    fn leave(&mut self, (client, consumer): Member) {
        let now = self.world.now;
        self.world.as_client(client).begin_close(now, consumer);
        while self.running.iter().any(|(_, member, _)| member.0 == client) {
            self.run(STEP_MS);
        }
        let now = self.world.now;
        self.world.as_client(client).unsubscribe(now, consumer);
        self.run(STEP_MS);
    }

    fn submit(&mut self, topic: &str, tag: &str, edit: impl FnOnce(OutgoingMessage) -> OutgoingMessage) -> String {
        let now = self.world.now;
        let body = format!("{topic} {tag} {}", self.starts.len());
        let message = edit(OutgoingMessage::new(topic, body.clone()).tag(tag));
        let options = SendOptions { timeout: Some(60_000), ..SendOptions::default() };
        self.world.as_client(self.producer).send(now, "P", message, &options).expect("accepted");
        self.starts.insert(body.clone(), 0);
        body
    }

    /// Sends `rounds` messages of each kind, one round in each step.
    fn send(&mut self, rounds: usize, kinds: &[(&str, &str)]) {
        for round in 0..rounds {
            for (topic, tag) in kinds {
                self.submit(topic, tag, |message| message.by(format!("key{}", round % 8)));
            }
            self.run(STEP_MS);
        }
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
                    let (topic, tags) = self.subscriptions[&client];
                    let body = text(&job);
                    assert!(
                        body.starts_with(&format!("{topic} {}", tags.replace('*', ""))),
                        "{topic} {tags} got {body}"
                    );
                    *self.starts.get_mut(&body).expect("a sent message") += 1;
                    if self.stuck != Some(body) {
                        self.running.push((self.time + 2 * STEP_MS, (client, consumer), job));
                    }
                }
            }
            while let Some(at) = self.running.iter().position(|(end, ..)| *end <= self.time) {
                let (_, (client, consumer), job) = self.running.remove(at);
                let now = self.world.now;
                let body = text(&job);
                if self.starts[&body] < self.expected_starts(&body) {
                    let policy = RetryPolicy { delay: Some(1000), retries: None };
                    self.world.as_client(client).nack_with(now, consumer, job.queue(), job.offset, policy, "failed");
                } else {
                    self.world.as_client(client).ack(now, consumer, job.queue(), job.offset);
                    self.done.push((client, body));
                }
            }
        }
    }

    fn expected_starts(&self, body: &str) -> usize {
        1 + usize::from(self.has_failures && number(body).is_multiple_of(7))
    }

    /// Runs for at most `seconds`, until every message is done, and then for a while longer to reveal repeats.
    fn finish(&mut self, seconds: u64) -> Result<(), String> {
        for _ in 0..seconds {
            if self.done.len() < self.starts.len() {
                self.run(1000);
            }
        }
        self.run(15_000);
        let wrong = self.starts.iter().filter(|(body, starts)| **starts != self.expected_starts(body));
        let wrong: Vec<_> = wrong.collect();
        if wrong.is_empty() {
            Ok(())
        } else {
            Err(format!("{} of {}: {:?}", wrong.len(), self.starts.len(), wrong.first()))
        }
    }

    fn activity(&mut self) -> Vec<GroupActivity> {
        let request = Request::Group(Group::Activity { group: Some(self.group) });
        let read = |broker| match self.world.request(broker, request.clone()) {
            Some(Reply::Body(body)) => ActivityTable::decode(&body).expect("a valid table").groups.remove(0),
            _ => panic!("expected a table"),
        };
        self.brokers.clone().into_iter().map(read).collect()
    }

    fn unmatched(&mut self) -> u64 {
        self.activity().iter().flat_map(|group| &group.topics).map(|topic| topic.unmatched).sum()
    }

    fn lost(&self) -> bool {
        self.world
            .server_events
            .iter()
            .any(|event| matches!(event, ServerEvent::MessagesLost(loss) if loss.cause == "unmatched"))
    }

    fn warnings(&self, part: &str) -> usize {
        self.world
            .events
            .iter()
            .filter(|(_, it)| matches!(it, Event::Warning { text, .. } if text.contains(part)))
            .count()
    }
}

/// A member joins another one under load. If they subscribe alike, the first one then leaves, as in a rolling deploy.
#[test]
fn every_pair_of_members_runs_each_message_once() {
    let cases = [[("T", "a"), ("T", "a")], [("T", "a"), ("T", "b")], [("T", "a"), ("U", "a")]];
    let mut problems = Vec::new();
    for (first, second, case) in
        KINDS.into_iter().flat_map(|a| KINDS.into_iter().flat_map(move |b| cases.map(|it| (a, b, it))))
    {
        let mut fixture = Fixture::new("G");
        let old = fixture.join(first, case[0].0, case[0].1);
        fixture.send(20, &case[..1]);
        fixture.join(second, case[1].0, case[1].1);
        fixture.send(4, &case[..1]);
        fixture.send(60, &case);
        if case[0] == case[1] {
            fixture.leave(old);
            fixture.send(20, &case);
        }
        let result = fixture.finish(100);
        let activity = fixture.activity();
        if result.is_err() || activity.iter().any(|it| it.has_conflict || it.lag > 0) {
            problems.push(format!(
                "{first:?} and {second:?} on {case:?}: {result:?}, lag {}",
                activity[0].lag + activity[1].lag
            ));
        }
    }
    assert!(problems.is_empty(), "{problems:#?}");
}

#[test]
fn worker_and_consumer_share_the_work() {
    let mut fixture = Fixture::new("G");
    let members = [Kind::Pull, Kind::Worker].map(|kind| fixture.join(kind, "T", "*").0);
    fixture.run(1000);
    (0..64).for_each(|_| _ = fixture.submit("T", "a", |message| message));
    assert_eq!(fixture.finish(30), Ok(()));
    assert!(members.iter().all(|member| fixture.done.iter().filter(|(client, _)| client == member).count() >= 24));
}

#[test]
fn ordered_consumers_keep_the_order_of_a_key_across_filters_and_pull_again_afterward() {
    let mut fixture = Fixture::new("G");
    let old = fixture.join(Kind::Ordered, "T", "a");
    fixture.join(Kind::Ordered, "T", "*");
    fixture.send(40, &[("T", "a"), ("T", "b")]);
    fixture.leave(old);
    for _ in 0..70 {
        fixture.send(8, &[("T", "a"), ("T", "b")]);
        fixture.run(10_000);
    }
    assert_eq!(fixture.finish(100), Ok(()));
    let mut last = BTreeMap::new();
    for number in fixture.done.iter().map(|(_, body)| number(body)) {
        assert!(last.insert(number / 2 % 8, number) < Some(number), "message {number} is late");
    }
    let assigned = fixture.world.events.iter().rev().find_map(|(_, event)| match event {
        Event::Assigned { queues, .. } => Some(queues.len()),
        _ => None,
    });
    assert_eq!(assigned, Some(8));
}

#[test]
fn messages_wait_ten_minutes_for_a_consumer_and_longer_for_a_worker_also_across_a_failover() {
    for (kind, absent_ms, fails_over) in [
        (Kind::Pop, 580_000, false),
        (Kind::Worker, 30_000, true),
        (Kind::Pop, 700_000, false),
        (Kind::Worker, 700_000, true),
    ] {
        let mut fixture = Fixture::with_raft("G");
        fixture.has_failures = false;
        fixture.join(kind, "T", "a");
        let other = fixture.join(kind, "T", "b");
        fixture.run(1000);
        fixture.leave(other);
        fixture.send(10, &[("T", "a"), ("T", "b")]);
        fixture.run(2000);
        if fails_over {
            let leader = fixture.masters()[0];
            fixture.world.kill(leader);
        }
        fixture.send(10, &[("T", "a"), ("T", "b")]);
        fixture.run(absent_ms);
        assert_eq!((fixture.done.len(), fixture.lost()), (20, kind == Kind::Pop && absent_ms > 600_000));
        fixture.join(kind, "T", "b");
        fixture.run(5000);
        assert_eq!(fixture.done.len(), if fixture.lost() { 20 } else { 40 });
    }
}

#[test]
fn consumer_group_with_one_filter_at_a_time_skips_other_messages() {
    let mut fixture = Fixture::new("G");
    let old = fixture.join(Kind::Pop, "T", "a");
    fixture.send(10, &[("T", "a"), ("T", "b")]);
    fixture.run(5000);
    fixture.leave(old);
    fixture.join(Kind::Pop, "T", "b");
    fixture.send(10, &[("T", "a"), ("T", "b")]);
    fixture.run(20_000);
    assert_eq!((fixture.done.len(), fixture.activity().iter().map(|it| it.lag).sum(), fixture.lost()), (20, 0, false));
}

#[test]
fn named_group_keeps_many_jobs_for_a_late_worker_across_a_failover() {
    let mut fixture = Fixture::with_raft("G");
    fixture.has_failures = false;
    fixture.join(Kind::Worker, "T", "a");
    for tag in [["b"; 9].as_slice(), &["a"]].concat().repeat(60) {
        fixture.submit("T", tag, |message| message.by("one queue"));
    }
    fixture.run(10_000);
    assert_eq!(fixture.done.len(), 60);
    let leader = fixture.masters()[0];
    fixture.world.kill(leader);
    fixture.run(70_000);
    fixture.join(Kind::Worker, "T", "b");
    assert_eq!(fixture.finish(60), Ok(()));
}

#[test]
fn default_group_keeps_and_reports_the_jobs_that_no_worker_matches() {
    let mut fixture = Fixture::new(DEFAULT_GROUP);
    fixture.send(10, &[("T", "a"), ("T", "Aa"), ("T", "BB")]);
    fixture.join(Kind::Worker, "T", "a");
    // These two tags have the same hash.
    fixture.join(Kind::Worker, "T", "Aa");
    fixture.run(800_000);
    assert_eq!((fixture.done.len(), fixture.unmatched()), (20, 10));
    for broker in fixture.brokers.clone() {
        fixture.world.stop(broker);
        fixture.run(100);
        fixture.world.disconnect_node(broker);
        fixture.world.restart_broker(broker);
    }
    fixture.run(30_000);
    assert_eq!(fixture.unmatched(), 10);
    fixture.join(Kind::Worker, "T", "BB");
    assert_eq!((fixture.finish(10), fixture.unmatched()), (Ok(()), 0));
}

#[test]
fn default_group_skips_no_job_after_it_is_deleted_under_its_workers() {
    let mut fixture = Fixture::new(DEFAULT_GROUP);
    fixture.has_failures = false;
    fixture.join(Kind::Worker, "T", "a");
    fixture.run(2000);
    for broker in fixture.masters() {
        fixture.world.request(broker, Request::Group(Group::Delete { group: DEFAULT_GROUP, clean_offset: true }));
    }
    fixture.send(10, &[("T", "b"), ("T", "a")]);
    fixture.run(5000);
    fixture.join(Kind::Worker, "T", "b");
    assert_eq!(fixture.finish(30), Ok(()));
}

#[test]
fn consumers_commit_before_its_heartbeat_keeps_the_popped_messages() {
    let mut fixture = Fixture::new("G");
    fixture.has_failures = false;
    fixture.stuck = Some("T a 0".into());
    let (worker, _) = fixture.join(Kind::Worker, "T", "a");
    fixture.send(1, &[("T", "a")]);
    fixture.run(3000);
    let last_read = Some(LastRead { age_ms: 0, message: None });
    for (broker, queue_id) in fixture.masters().into_iter().flat_map(|broker| (0..4).map(move |id| (broker, id))) {
        let queue = QueueRef { topic: "T", queue_id };
        let Some(Reply::Offset(offset)) = fixture.world.request(broker, Request::MaxOffset(queue)) else { panic!() };
        fixture.world.request(broker, Request::UpdateOffset { group: "G", queue, offset, last_read });
    }
    fixture.world.kill(worker);
    fixture.stuck = None;
    fixture.join(Kind::Worker, "T", "a");
    fixture.run(30_000);
    assert_eq!(fixture.done.len(), 1);
}

#[test]
fn claim_from_an_earlier_term_blocks_no_pop() {
    let mut fixture = Fixture::with_raft("G");
    let depose = |fixture: &mut Fixture| {
        let leader = fixture.masters()[0];
        fixture.world.isolate(leader, &[1, 2, 3]);
        fixture.run(6000);
        fixture.world.blocked.clear();
        fixture.run(6000);
        fixture.masters()[0]
    };
    let first = fixture.masters()[0];
    fixture.join(Kind::Pull, "T", "a");
    fixture.run(3000);
    assert_ne!(depose(&mut fixture), first);
    // Once its route is current, the first member releases two of its queues only at the new leader.
    fixture.run(40_000);
    fixture.join(Kind::Worker, "T", "a");
    fixture.run(30_000);
    assert!((0..20).any(|_| depose(&mut fixture) == first), "the first leader was never elected again");
    fixture.has_failures = false;
    fixture.send(16, &[("T", "a")]);
    fixture.run(30_000);
    assert!(fixture.starts.values().all(|starts| *starts > 0), "{:?}", fixture.starts);
}

#[test]
fn retry_keeps_its_priority_and_a_job_without_one_has_the_lowest() {
    let mut fixture = Fixture::with_raft("G");
    fixture.create_topic("P", &[("message.type", "PRIORITY")]);
    let urgent = fixture.submit("P", "a", |message| message.priority(3));
    (0..150).for_each(|_| _ = fixture.submit("P", "a", |message| message));
    let second = fixture.submit("P", "a", |message| message.priority(1));
    fixture.run(1000);
    let handling = Handling { concurrency: 1, lease: Some(600_000), ..Handling::default() };
    fixture.join_with(("P", "*"), SubscribeOptions::default(), handling);
    assert_eq!(fixture.finish(100), Ok(()));
    let place = |body| fixture.done.iter().position(|(_, done)| done == body).expect("done");
    assert!(place(&second) == 0 && place(&urgent) < 15, "{:?}", fixture.done);
}

#[test]
fn worker_uses_the_retries_of_its_group_or_warns_once() {
    for (retries, starts, warnings) in [(None, 1, 0), (Some(3), 2, 1)] {
        let mut fixture = Fixture::new("G");
        for broker in fixture.masters() {
            let config = GroupConfig { retry_max: 0, ..GroupConfig::new("G") }.encode();
            fixture.world.request(broker, Request::Group(Group::Update { config: Body(&config) }));
        }
        let handling = Handling { concurrency: 4, retries, lease: Some(600_000), ..Handling::default() };
        fixture.join_with(("T", "*"), SubscribeOptions::default(), handling);
        let body = fixture.submit("T", "a", |message| message);
        fixture.run(30_000);
        assert_eq!((fixture.starts[&body], fixture.warnings("overrides the group's 0 retries")), (starts, warnings));
    }
}

#[test]
fn skip_releases_only_the_stuck_message() {
    let mut fixture = Fixture::new("G");
    fixture.has_failures = false;
    fixture.stuck = Some(fixture.submit("T", "a", |message| message.by("key")));
    // More messages follow than the consumer pulls past an unacknowledged one.
    for _ in 0..5 {
        (0..500).for_each(|_| _ = fixture.submit("T", "a", |message| message.by("key")));
        fixture.run(500);
    }
    fixture.join(Kind::Pull, "T", "*");
    fixture.run(80_000);
    let activity = fixture.activity();
    let (at, head) = activity.iter().enumerate().find_map(|(at, it)| Some((at, it.blocked_queue()?))).expect("a stall");
    let queue = QueueRef { topic: "T", queue_id: head.queue as i32 };
    fixture.world.request(fixture.brokers[at], Request::Group(Group::Skip { group: "G", queue, offset: head.offset }));
    assert_eq!(fixture.finish(5), Ok(()));
    assert!(fixture.activity().iter().all(|it| it.lag == 0 && it.stalled.is_none()));
}

#[test]
fn members_that_wait_for_their_topic_skip_nothing_of_each_other() {
    for (auto_creates, kind) in [true, false].into_iter().flat_map(|it| [(it, Kind::Worker), (it, Kind::Pull)]) {
        let mut world = World::new();
        world.namesrv();
        let broker = world.broker(&[0], |config| config.auto_create_topic = auto_creates);
        let mut fixture = Fixture::start(world, vec![broker], "G");
        for tag in ["a", "b"] {
            fixture.join(kind, "new", tag);
            fixture.run(1500);
        }
        fixture.run(4000);
        if !auto_creates {
            fixture.create_topic("new", &[]);
        }
        fixture.send(20, &[("new", "a"), ("new", "b")]);
        assert_eq!(fixture.finish(100), Ok(()), "{kind:?}, with auto-creation: {auto_creates}");
    }
}
