//! Tests streams of a topic that is on several brokers (WEB-3).

use std::collections::BTreeSet;

use skylark_tests::{Cluster, wait_for};

use super::client::{Events, get, post, stream};
use super::{TIMEOUT, resume};
use crate::front_door::{USERS, admin, start_with_doors};

const PATH: &str = "/topics/news";
/// `admin:admin-secret`
const ADMIN: &str = "Authorization: Basic YWRtaW46YWRtaW4tc2VjcmV0";

/// Creates the topic on node `id`, and waits until that node's route has it.
fn extend(cluster: &Cluster, id: usize) {
    admin(&cluster.namesrv.namesrv, &format!("admin updateTopic -t news -r 1 -w 1 -b {}", cluster.node(id).broker));
    wait_for("the route", TIMEOUT, || (get(&cluster.node(id).broker, PATH, &[ADMIN]).status == 200).then_some(()));
}

fn send(cluster: &Cluster, id: usize, body: &str) {
    post(&cluster.node(id).broker, PATH, &[ADMIN], body.as_bytes()).ok();
}

/// Reads the given messages in any order, and returns the last id.
#[track_caller]
fn expect(events: &mut Events, bodies: &[&str]) -> String {
    let messages: Vec<_> = bodies.iter().map(|_| events.expect("message")).collect();
    let received: BTreeSet<_> = messages.iter().filter_map(|message| message.data["body"].as_str()).collect();
    assert_eq!(received, bodies.iter().copied().collect());
    messages[bodies.len() - 1].id.clone()
}

fn start() -> (Cluster, Vec<String>) {
    let mut cluster = Cluster::builder().masters(2).shared_settings(USERS).start_namesrv();
    let doors = start_with_doors(&mut cluster);
    extend(&cluster, 0);
    (cluster, doors)
}

#[test]
fn stream_follows_an_added_broker_and_resumes_on_either() {
    let (cluster, doors) = start();
    send(&cluster, 0, "before the stream");
    let mut plain = stream(&cluster.node(0).broker, PATH, &[ADMIN]);
    let mut combined = stream(&doors[1], "/topics/?follow.n=news", &[ADMIN]);
    extend(&cluster, 1);
    let large = "line\n\n".repeat(50_000);
    send(&cluster, 1, &large);
    send(&cluster, 0, "a");
    assert!(expect(&mut combined, &["a", &large]).starts_with("n:"));
    let id = expect(&mut plain, &["a", &large]);
    // This id was issued while the topic had one broker.
    expect(&mut stream(&cluster.node(1).broker, PATH, &[ADMIN, &resume(&plain.start_id)]), &["a", &large]);

    let mut tagged = stream(&doors[0], "/topics/news?tag=x%26y", &[ADMIN]);
    for (node, body) in [(0, "b"), (1, "c")] {
        send(&cluster, node, body);
        assert_eq!(plain.expect("message").data["broker"], format!("broker-{node}"));
    }
    for address in [&cluster.node(0).broker, &cluster.node(1).broker, &doors[0]] {
        for id in [&id, &tagged.start_id] {
            expect(&mut stream(address, PATH, &[ADMIN, &resume(id)]), &["b", "c"]);
        }
    }
    post(&cluster.node(1).broker, "/topics/news?tag=x%26y", &[ADMIN], b"tagged").ok();
    assert_eq!(tagged.body(), "tagged");
    get(&doors[0], "/topics/TBW102", &[ADMIN, &resume(&id)]).assert_error(400, "bad_request", "another topic");
}

#[test]
fn stream_outlasts_the_restart_and_the_retirement_of_a_broker() {
    let (mut cluster, doors) = start();
    let oldest = stream(&doors[1], PATH, &[ADMIN]).start_id;
    send(&cluster, 0, "before the streams");
    extend(&cluster, 1);
    let other = cluster.node(1).broker.clone();
    let mut early = stream(&other, PATH, &[ADMIN]);
    cluster.stop(0);
    let mut late = stream(&other, PATH, &[ADMIN]);
    for events in [&mut early, &mut late] {
        assert_eq!(events.expect("warning").data["broker"], "broker-0");
    }
    send(&cluster, 1, "during");
    assert_eq!([early.body(), late.body()], ["during"; 2]);
    cluster.start(0);
    send(&cluster, 0, "after");
    assert_eq!([early.body(), late.body()], ["after"; 2]);
    expect(&mut stream(&cluster.node(0).broker, PATH, &[ADMIN, &resume(&late.start_id)]), &["during", "after"]);

    cluster.stop(0);
    assert_eq!(early.expect("warning").data["error"], "unavailable");
    admin(&cluster.namesrv.namesrv, "retire broker-0 --yes");
    let removed = early.expect("warning");
    assert_eq!(removed.data["error"], "broker_removed");
    send(&cluster, 1, "last");
    assert_eq!([early.body(), stream(&doors[1], PATH, &[ADMIN, &resume(&removed.id)]).body()], ["last"; 2]);
    let mut stale = stream(&doors[1], PATH, &[ADMIN, &resume(&oldest)]);
    assert_eq!(stale.expect("warning").data["error"], "broker_removed");
    expect(&mut stale, &["during", "last"]);
}

#[test]
fn stream_is_unavailable_and_not_missing_while_its_only_broker_is_down() {
    let (mut cluster, doors) = start();
    cluster.stop(0);
    for address in [&cluster.namesrv.namesrv, &cluster.node(1).broker, &doors[1]] {
        for path in [PATH, "/topics/news?broker=broker-0"] {
            let response =
                wait_for("the route", TIMEOUT, || Some(get(address, path, &[ADMIN])).filter(|it| it.status != 307));
            assert_eq!(response.status, 503, "{address}{path}");
        }
    }
}
