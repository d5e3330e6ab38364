//! Tests what readers get after keys have moved and after a drain (ORD-8, DUR-12).

use serde_json::{Value, json};
use skylark::client::{Client, OutgoingMessage};
use skylark_tests::{Cluster, wait_for};

use super::drain::{consume, wait_for_brokers};
use super::{Cli, TIMEOUT};
use crate::http_topics::client::{Events, post, stream};

const RUN_DRAIN_STEP: i32 = 190_036;
const KEYS: usize = 8;

/// Returns the numbers of each key in the order of their first delivery. A body is `KEY-NUMBER`.
fn by_key(bodies: &[Value]) -> Vec<Vec<usize>> {
    let mut keys = vec![Vec::new(); KEYS];
    for body in bodies {
        let (key, number) = body.as_str().and_then(|text| text.split_once('-')).expect("a body");
        keys[key.parse::<usize>().expect("a key")].push(number.parse().expect("a number"));
    }
    keys
}

#[test]
fn ordered_groups_replay_each_key_in_order_across_moves_and_a_drain() {
    const ROUND: usize = 20;
    let cluster = Cluster::builder().masters(3).start();
    let cli = Cli { namesrv: &cluster.namesrv.namesrv, brokers: 3, user: None };
    wait_for_brokers(cli, "broker-0,broker-1,broker-2");
    cli.text("topic create accounts --type FIFO --queues 1 --retention forever --broker broker-2");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let producer = runtime.block_on(Client::connect(cli.namesrv)).expect("connect").producer("p").expect("a producer");
    let mut sent = 0;
    for change in [
        "topic update accounts --queues 2 --keep-order --yes",
        "topic extend accounts --broker broker-0 --keep-order --yes",
        "topic extend accounts --broker broker-1 --keep-order --yes",
        "drain broker-2 --yes --timeout 1m",
        "status",
    ] {
        for key in 0..KEYS {
            for number in sent..sent + ROUND {
                let message = OutgoingMessage::new("accounts", format!("{key}-{number}")).by(format!("key{key}"));
                runtime.block_on(producer.send(message)).expect("a stored message");
            }
        }
        sent += ROUND;
        consume(cli, &format!("accounts --group live --from earliest --count {}", KEYS * ROUND));
        cli.text(change);
    }
    let expected = vec![Vec::from_iter(0..sent); KEYS];
    cli.text("group reset live --to earliest --yes");
    assert_eq!(by_key(&consume(cli, &format!("accounts --group live --count {}", KEYS * sent))), expected);

    cli.text("group create workers --orderly true");
    let mut popped = Vec::new();
    wait_for("an ordered worker to get all messages", 2 * TIMEOUT, || {
        for id in [1, 0] {
            let call = |action: &str| {
                post(&cluster.node(id).broker, &format!("/topics/accounts/groups/workers/{action}"), &[], b"").ok()
            };
            while let Some(messages) = call(&format!("receive?max=32&waitMs=0&broker=broker-{id}"))["messages"]
                .as_array()
                .filter(|messages| !messages.is_empty())
            {
                for message in messages {
                    popped.push(message["body"].clone());
                    call(&format!("ack?receipt={}", message["receipt"].as_str().expect("a receipt")));
                }
            }
        }
        (popped.len() >= KEYS * sent).then_some(())
    });
    assert_eq!(by_key(&popped), expected);
}

#[test]
fn streams_get_only_the_moved_history_that_they_have_not_passed() {
    let cluster = Cluster::builder().masters(3).start();
    let cli = Cli { namesrv: &cluster.namesrv.namesrv, brokers: 3, user: None };
    wait_for_brokers(cli, "broker-0,broker-1,broker-2");
    // With two queues, a pull is in flight while a stream looks for its start in the history.
    cli.create_topic("audit", 2);
    cli.text("topic update audit --retention forever");
    let send = |id: usize, body: &str| {
        cluster
            .node(id)
            .connect()
            .send("audit", 0, "", body.as_bytes())
            .expect("a response")
            .expect("a stored message");
    };
    send(2, "old");
    // One of the two brokers gets the history, and the other reads it there.
    let mut open = [0, 1].map(|id| stream(&cluster.node(id).broker, "/topics/audit", &[]));
    send(2, "seen");
    let ids = open.each_mut().map(|events| format!("Last-Event-ID: {}", events.expect("message").id));
    send(2, "missed");
    assert_eq!(open.each_mut().map(Events::body), ["missed"; 2]);

    cli.text("drain broker-2 --move-unread --yes --timeout 1m");
    for id in [0, 1] {
        assert_eq!(stream(&cluster.node(id).broker, "/topics/audit", &[&ids[id]]).next_body(), "missed");
    }
    assert_eq!(consume(cli, "audit --from earliest --count 3"), ["old", "seen", "missed"]);
    for id in [0, 1] {
        send(id, "new");
        assert_eq!(open.each_mut().map(Events::next_body), ["new"; 2]);
    }
}

#[test]
fn drain_moves_the_messages_that_a_shortened_retention_still_protects() {
    let cluster = Cluster::builder().masters(2).start();
    let cli = Cli { namesrv: &cluster.namesrv.namesrv, brokers: 2, user: None };
    wait_for_brokers(cli, "broker-0,broker-1");
    cli.text("topic create audit --queues 1 --broker broker-1");
    let mut source = cluster.node(1).connect();
    source.start_send_with("audit", 0, "__TIMES\u{1}1700000000000,1700000000000\u{2}", b"old").expect("send");
    assert_eq!(source.read_response().expect("a response").code, 0);
    cli.text("topic update audit --retention forever");
    cli.text("topic update audit --retention 1h");
    cli.wait_until("topic describe audit", "/messages", 0);
    cli.text("produce audit recent");

    cli.text("drain broker-1 --move-unread --yes --timeout 1m");
    assert_eq!(consume(cli, "audit --from earliest --count 1"), ["recent"]);
    cli.text("topic update audit --retention forever");
    assert_eq!(consume(cli, "audit --from earliest --count 2"), ["old", "recent"]);
}

#[test]
fn moved_jobs_keep_their_priority() {
    let cluster = Cluster::builder().masters(2).start();
    let cli = Cli { namesrv: &cluster.namesrv.namesrv, brokers: 2, user: None };
    wait_for_brokers(cli, "broker-0,broker-1");
    cli.text("topic create jobs --type PRIORITY --queues 2 --retention forever --broker broker-1");
    let send = |id: usize, name: &str| {
        for level in 0..2 {
            let path = format!("/topics/jobs?priority={level}");
            post(&cluster.node(id).broker, &path, &[], format!("{name}{level}").as_bytes()).ok();
        }
    };
    send(1, "old");
    cli.text("drain broker-1 --move-unread --yes --timeout 1m");
    send(0, "new");
    let receive = |()| post(&cluster.node(0).broker, "/topics/jobs/groups/workers/receive", &[], b"").ok();
    assert_eq!([(); 4].map(receive).map(|it| it["messages"][0]["body"].clone()), ["old1", "new1", "old0", "new0"]);
}

#[test]
fn broker_moves_the_messages_that_a_killed_drain_has_left_in_transit() {
    let cluster = Cluster::builder().masters(2).start();
    let cli = Cli { namesrv: &cluster.namesrv.namesrv, brokers: 2, user: None };
    wait_for_brokers(cli, "broker-0,broker-1");
    cli.create_topic("later", 1);
    let mut source = cluster.node(1).connect();
    source.start_send_with("later", 0, "DELAY\u{1}18\u{2}", b"due").expect("send");
    assert_eq!(source.read_response().expect("a response").code, 0);
    for action in ["start", "seal", "export"] {
        let step = json!({ "action": action }).to_string();
        assert_eq!(source.call(RUN_DRAIN_STEP, &[], step.as_bytes()).expect("a response").code, 0);
    }
    let timers = json!([{ "kind": "timers", "topic": "", "consumer": "", "count": 1 }]);
    cli.wait_until("retire broker-0 --dry-run", "/abandoned", timers);
    cli.wait_until("drain broker-1 --dry-run", "/remaining", json!([]));
}
