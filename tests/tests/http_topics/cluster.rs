//! Tests the `/topics` paths on NameServers, replicas and topics with several brokers (WEB-3).

use skylark_tests::{Cluster, Connection, Server, wait_for};

use super::client::{Response, get, post, stream};
use super::{TIMEOUT, resume};

/// Starts a broker, and waits until the NameServer lists it.
fn start_broker(cluster: &Cluster, name: &str, settings: &str) -> Server {
    let broker = cluster.start_broker(name, settings);
    let namesrv = &cluster.namesrv.namesrv;
    let path = format!("/topics/TBW102?broker={name}");
    wait_for("the broker to register", TIMEOUT, || (get(namesrv, &path, &[]).status == 307).then_some(()));
    broker
}

#[track_caller]
fn assert_redirect(response: &Response, broker: &Server, path: &str) {
    let location = format!("http://{}{path}", broker.broker);
    assert_eq!((response.status, response.header("location")), (307, Some(&*location)), "{response:?}");
}

#[test]
fn requests_are_redirected_to_the_broker_that_clients_use() {
    let cluster = Cluster::builder().start();
    let namesrv = &cluster.namesrv.namesrv;
    let a = start_broker(&cluster, "a", "");
    let b = start_broker(&cluster, "b", "brokerRole=SYNC_MASTER\nhaSlaves=127.0.0.1\nhaListenPort=0\n");
    a.connect().create_topic("both", 1);
    a.connect().create_topic("only-a", 1);
    b.connect().create_topic("both", 1);
    wait_for("the routes", TIMEOUT, || {
        (get(namesrv, "/topics/both?broker=b", &[]).status == 307 && get(namesrv, "/topics/only-a", &[]).status == 307)
            .then_some(())
    });

    for address in [namesrv, &b.broker] {
        for path in ["/topics/only-a?tag=x", "/topics/both/alice"] {
            assert_redirect(&post(address, path, &[], b"x"), &a, path);
            assert_redirect(&get(address, path, &[]), &a, path);
        }
        get(address, "/topics/missing", &[]).assert_error(404, "not_found", "missing");
    }
    assert_redirect(&get(namesrv, "/topics/both", &[]), &a, "/topics/both");
    assert_eq!(post(namesrv, "/topics/new", &[], b"x").status, 307, "a send can create its topic");
    assert!(b.connect().topics().to_string().find("only-a").is_none(), "a redirect must not create the topic");

    // The Java hashes of "0" and "1" select the first and the second of the two queues.
    post(&a.broker, "/topics/both?orderKey=0", &[], b"on a").ok();
    assert_redirect(&post(&a.broker, "/topics/both?orderKey=1", &[], b"x"), &b, "/topics/both?orderKey=1");
    // Broker b requires a slave, and has none.
    let unconfirmed = post(&b.broker, "/topics/both?orderKey=1", &[], b"on b");
    unconfirmed.assert_error(504, "unconfirmed", "slaves");
    assert!(unconfirmed.json["messageId"].is_string());

    assert_redirect(&get(&b.broker, "/topics/both?broker=a", &[]), &a, "/topics/both?broker=a");
    let mut events = stream(&a.broker, "/topics/both?broker=a&from=first", &[]);
    assert_eq!(events.body(), "on a");
    get(&b.broker, "/topics/both?broker=b", &[&resume(&events.start_id)]).assert_error(400, "bad_request", "another");

    for path in ["/topics/both", "/topics/new"] {
        let redirects = [&a, &b].map(|to| post(&to.broker, path, &["Idempotency-Key: k"], b"").status == 307);
        assert_ne!(redirects[0], redirects[1], "one broker owns an idempotency key");
    }

    // A broker keeps serving with the routes that it has.
    cluster.namesrv.kill();
    post(&a.broker, "/topics/both?orderKey=0", &[], b"without a NameServer").ok();
    assert_eq!(events.body(), "without a NameServer");
    get(&a.broker, "/topics/never-looked-up", &[]).assert_error(503, "unavailable", "NameServer");
}

#[test]
fn lite_topic_is_unavailable_while_its_broker_is_down() {
    let cluster = Cluster::builder().start();
    let namesrv = &cluster.namesrv.namesrv;
    let [a, b] = ["a", "b"].map(|name| start_broker(&cluster, name, ""));
    for (broker, topic) in [(&a, "only-a"), (&a, "both"), (&b, "both")] {
        broker.connect().create_topic(topic, 1);
    }
    let statuses = || {
        ["/topics/only-a", "/topics/both?broker=a", "/topics/both?broker=b"].map(|path| get(namesrv, path, &[]).status)
    };
    wait_for("the routes", TIMEOUT, || (statuses() == [307; 3]).then_some(()));
    a.kill();
    wait_for("the departure", TIMEOUT, || (statuses() == [503, 503, 307]).then_some(()));
    for address in [namesrv, &b.broker] {
        for path in ["/topics/only-a/alice", "/topics/both/alice"] {
            post(address, path, &[], b"x").assert_error(503, "unavailable", "broker [a]");
            get(address, path, &[]).assert_error(503, "unavailable", "broker [a]");
        }
    }
    for path in ["/topics/both", "/topics/new/alice"] {
        post(&b.broker, path, &[], b"x").ok();
    }
}

#[test]
fn stream_ends_when_its_leader_steps_down_and_resumes_on_the_next() {
    let mut group = Cluster::raft(3);
    let namesrv = group.namesrv.namesrv.clone();
    let path = "/topics/inbox/alice";
    let old = group.leader();
    let [leader, follower] = [old, (old + 1) % 3].map(|id| group.node(id).broker.clone());
    Connection::connect(&leader).expect("connect to the leader").create_topic("inbox", 1);
    let find_leader = |address: &str| {
        let location = get(address, path, &[]).header("location")?.to_owned();
        Some(location.strip_prefix("http://")?.strip_suffix(path)?.to_owned())
    };
    for address in [&namesrv, &follower] {
        assert_eq!(wait_for("a redirect", TIMEOUT, || find_leader(address)), leader);
    }
    let mut events = stream(&leader, path, &[]);
    post(&leader, path, &[], b"first").ok();
    assert_eq!(events.body(), "first");

    // Without its followers, the leader loses its quorum.
    let followers =
        || group.nodes.iter().enumerate().filter(|(id, _)| *id != old).filter_map(|(_, node)| node.as_ref());
    followers().for_each(|node| node.set_paused(true));
    let id = events.assert_ends("not_master");
    followers().for_each(|node| node.set_paused(false));
    group.stop(old);
    let new = wait_for("the next leader", TIMEOUT, || {
        find_leader(&namesrv).filter(|new| *new != leader && get(new, path, &[]).status == 200)
    });
    post(&new, path, &[], b"second").ok();
    assert_eq!(stream(&new, path, &[&resume(&id)]).body(), "second");
}
