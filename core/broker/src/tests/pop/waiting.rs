//! Tests for jobs that no worker matches.

use super::*;
use skylark_core::wire::request::Pop;

/// Acknowledges the jobs that a worker with `tags` gets, and returns their numbers in ascending order.
fn work(node: &mut RestartableBroker, group: &'static str, tags: &'static str) -> Vec<usize> {
    let version = node.now.wall.0;
    let subscription = Subscription { topic: "T".into(), expression: tags.into(), version, ..Subscription::default() };
    node.request(Request::Heartbeat(consumer_heartbeat("worker", group, vec![subscription])));
    let mut done = Vec::new();
    // A pop examines a limited number of jobs.
    let mut empty_pops = 0;
    while empty_pops < 30 {
        let mut request = PopArgs { group, tags: Some(tags), ..POP }.request();
        if let Request::Pop(Pop::Receive { lease_ms, .. }) = &mut request {
            *lease_ms = Some(60_000);
        }
        let jobs = decode(node.request(request));
        empty_pops = if jobs.is_empty() { empty_pops + 1 } else { 0 };
        for job in jobs {
            let queue = job.queue();
            let receipt = &*job.receipt;
            let offset = job.offset;
            node.request(Request::Pop(Pop::Ack { group, queue, receipt, offset, lite: None }));
            done.push(job.body.parse().expect("a number"));
        }
    }
    done.sort_unstable();
    done
}

fn with_jobs(count: usize, tag: impl Fn(usize) -> &'static str) -> RestartableBroker {
    let mut node = RestartableBroker::new();
    for n in 0..count {
        node.send(&n.to_string(), &[("TAGS", tag(n))]);
    }
    node
}

/// Lets the broker check the waiting jobs twice, while idle workers poll. Each worker is a group and its tags.
fn pass_two_checks(node: &mut RestartableBroker, workers: &[(&'static str, &'static str)]) {
    for _ in 0..13 {
        for (group, tags) in workers {
            assert_eq!(work(node, group, tags), [0; 0]);
        }
        node.run(10_000);
    }
}

#[test]
fn any_number_of_jobs_waits_without_blocking_the_others() {
    // This test covers guarantee DEL-1.
    let mut node = with_jobs(12_500, |n| if n < 12_000 { "b" } else { "a" });
    assert!(work(&mut node, "G", "a").into_iter().eq(12_000..12_500));
    assert!(node.broker.tables.offsets.in_flight_count() <= 256);
    node.restart(Shutdown::Clean);
    pass_two_checks(&mut node, &[("G", "a")]);
    let queue = ("G".into(), "T".into(), 0);
    assert_eq!((node.broker.tables.offsets.get("G", "T", 0), node.broker.count_unmatched(&queue)), (Some(0), 12_000));
    assert!(work(&mut node, "G", "b").into_iter().eq(0..12_000));
    assert_eq!(node.broker.tables.offsets.get("G", "T", 0), Some(12_500));
}

#[test]
fn the_offsets_of_a_group_count_its_unclaimed_jobs() {
    let unclaimed = |node: &mut RestartableBroker| {
        let reply = node.request(Request::ConsumeStats { group: "G", topic: Some("T"), topics: None });
        let Some(Reply::Body(body)) = reply else { panic!("no statistics") };
        ConsumeStats::decode(&body).expect("statistics").queues.remove(0).1.unclaimed
    };
    let mut node = with_jobs(5, |n| if n < 3 { "b" } else { "a" });
    assert_eq!(work(&mut node, "G", "a"), [3, 4]);
    assert_eq!(unclaimed(&mut node), Some(3));
    assert_eq!(work(&mut node, "G", "b"), [0, 1, 2]);
    assert_eq!(unclaimed(&mut node), None);
}

#[test]
fn scattered_jobs_move_to_the_retry_topic_until_their_worker_or_another_group_runs_them() {
    for group in ["G", "other"] {
        let mut node = with_jobs(3000, |n| ["a", "b"][n % 2]);
        assert!(work(&mut node, "G", "a").into_iter().eq((0..3000).step_by(2)));
        pass_two_checks(&mut node, &[("G", "a")]);
        assert!(!node.broker.tables.offsets.is_fragmented(&("G".into(), "T".into(), 0)));
        assert!(work(&mut node, group, "b").into_iter().eq((1..3000).step_by(2)), "{group}");
        pass_two_checks(&mut node, &[("G", "a"), (group, "b")]);
        pass_two_checks(&mut node, &[("G", "a")]);
        assert_eq!(work(&mut node, "G", "b"), [0; 0], "{group}");
    }
}

#[test]
fn job_stops_waiting_only_if_another_group_has_run_it() {
    let mut node = with_jobs(6, |n| ["a", "b", "c"][n % 3]);
    assert_eq!(work(&mut node, "G", "a"), [0, 3]);
    assert_eq!(work(&mut node, "other", "b"), [1, 4]);
    pass_two_checks(&mut node, &[("G", "a")]);
    assert_eq!(work(&mut node, "G", "b || c"), [2, 5]);
}

#[test]
fn job_outside_the_declared_filter_does_not_wait() {
    for is_declared_first in [true, false] {
        let mut node = with_jobs(3, |n| ["a", "b", "c"][n]);
        if !is_declared_first {
            assert_eq!(work(&mut node, "G", "a"), [0]);
        }
        let group = GroupConfig { attributes: vec![("+filter.tags".into(), "a||b".into())], ..GroupConfig::new("G") };
        let broker = &mut node.broker;
        broker.tables.groups.set_all(&broker.config, broker.now.wall, vec![group]).expect("a valid attribute");
        if is_declared_first {
            assert_eq!(work(&mut node, "G", "a"), [0]);
        }
        pass_two_checks(&mut node, &[("G", "a")]);
        assert_eq!(work(&mut node, "G", "b || c"), [1]);
    }
}
