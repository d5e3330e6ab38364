//! Tests with many short-lived readers, as a public web app has.

use super::consumer_groups::consumer_heartbeat;
use super::light::{ANN, describe, queue, read, wait};
use super::metrics::scrape;
use super::*;
use skylark_core::wire::names::READER_GROUP;
use skylark_core::wire::request::Pop;

impl World {
    /// Submits a request on a connection, and returns all outputs that it causes.
    fn outputs_of(&mut self, conn: u64, request: Request<'_>) -> Vec<Output<ChunkSlice>> {
        self.submit(ConnId(conn), request);
        core::iter::from_fn(|| self.broker.poll_output()).collect()
    }

    /// Returns the stored groups, topics and offsets, and the names and labels of all metrics.
    fn footprint(&mut self) -> (usize, usize, usize, Vec<String>) {
        let text = scrape(&mut self.broker, self.now);
        let series = text.lines().filter_map(|line| line.rsplit_once(' ')).map(|(name, _)| name.into()).collect();
        let tables = &self.broker.tables;
        (tables.groups.len(), tables.topics.len(), tables.offsets.groups().count(), series)
    }
}

#[test]
fn thirty_thousand_visitors_leave_no_groups_offsets_or_metrics() {
    let mut world = World::plain();
    world.send_lite("ann", "a");
    world.read("T", 0);
    let visit = |world: &mut World, n: u64| {
        let own_group = format!("visitor{n}");
        let own_queue = format!("%LMQ%$T${n}");
        let committing = PullMessage { sys_flag: pull_flag::SUBSCRIPTION | pull_flag::COMMIT, ..read(ANN, 0) };
        let pull = match n % 3 {
            0 => committing,
            1 => PullMessage { topic: "T", ..committing },
            _ => PullMessage { group: &own_group, ..committing },
        };
        let outputs = world.outputs_of(n, Request::Pull(pull));
        assert!(
            matches!(&outputs[..], [Output::Reply { reply: Reply::Pulled(pulled), .. }] if pulled.slices.len() == 1)
        );
        assert!(world.outputs_of(n, Request::Pull(wait(&own_queue, 0))).is_empty());
        world.broker.handle_closed(world.now, ConnId(n));
    };
    visit(&mut world, 0);
    world.footprint();
    let before = world.footprint();
    (1..30_000).for_each(|n| visit(&mut world, n));
    assert_eq!(world.footprint(), before);
    let broker = &world.broker;
    assert_eq!(
        (broker.parked.pulls.len(), broker.log.light_count(None), broker.clients.groups.counts()),
        (0, 1, (0, 0))
    );
    assert_eq!(broker.tables.offsets.pull_offset(READER_GROUP, "T", 0), None);
}

#[test]
fn closing_a_connection_visits_only_its_own_pops() {
    let mut world = World::with_topic(BrokerConfig::default(), &[]);
    for conn in 1..=100 {
        let group = "G";
        let queue = queue("T");
        let poll_ms = 10_000;
        let notification = Pop::Notification {
            group,
            queue,
            poll_ms,
            order: false,
            attempt: None,
            expression_type: None,
            expression: None,
        };
        assert!(
            world.outputs_of(conn, Request::Pop(notification)).iter().all(|out| !matches!(out, Output::Reply { .. }))
        );
    }
    let visited = core::cell::Cell::new(0);
    world.broker.parked.pops.take_selected(Some(ConnId(50)), &|_| visited.replace(visited.get() + 1) == 0);
    assert_eq!((visited.get(), world.broker.parked.pops.len()), (1, 99));
}

#[test]
fn the_reader_group_has_no_members_settings_or_offsets() {
    let mut world = World::plain();
    let position = world.send_lite("ann", "a");
    let before = world.footprint();
    world.request(Request::Heartbeat(consumer_heartbeat("c", READER_GROUP, Vec::new())));
    let group = READER_GROUP;
    let origin_id = "";
    let origin_topic = "T";
    let max_reconsume_times = None;
    for request in [
        Request::ConsumerList { group },
        Request::UpdateOffset { group, queue: queue("T"), offset: 1, last_read: None },
        Request::SendBack {
            position,
            group,
            delay_level: 0,
            origin_id,
            origin_topic,
            max_reconsume_times,
            failure: None,
        },
        Request::Pop(Pop::Peek { group, queue: queue("T"), max: 1 }),
    ] {
        assert!(world.expect_refusal(request).remark.contains("can only pull"));
    }
    let after = world.footprint();
    assert_eq!((after.0, after.1, after.2, world.broker.clients.groups.counts()), (before.0, before.1, 0, (0, 0)));
}

#[test]
fn ten_thousand_readers_join_receive_and_close_without_affecting_each_other() {
    let mut world = World::with_topic(BrokerConfig::default(), &[]);
    for n in 2..10_002 {
        assert!(
            world.outputs_of(n, Request::Pull(wait(&format!("%LMQ%$T${n}"), 0))).is_empty(),
            "no other is notified"
        );
    }
    world.send_lite("5000", "a");
    let (call, reply) = world.replies.pop_front().expect("a woken pull");
    assert_eq!((call.conn, describe("%LMQ%$T$5000", Some(reply))), (ConnId(5000), "0:a".into()));
    assert_eq!((world.replies.len(), world.broker.parked.pulls.len()), (0, 9999));
    for n in 2..10_002 {
        world.broker.handle_closed(world.now, ConnId(n));
        assert!(world.broker.poll_output().is_none());
    }
    assert_eq!((world.broker.parked.pulls.len(), world.broker.parked.pulls.next_deadline()), (0, None));
}

#[test]
fn a_reader_waits_for_an_hour_at_most() {
    let mut world = World::with_topic(BrokerConfig::default(), &[]);
    assert_eq!(world.request(Request::Pull(PullMessage { suspend_ms: i64::MAX, ..light::wait("T", 0) })), None);
    world.advance(3_599_000);
    assert!(world.replies.is_empty());
    world.advance(1000);
    assert_eq!(world.replies.pop_front().map(|(_, reply)| reply.code()), Some(Code::PULL_NOT_FOUND));
}
