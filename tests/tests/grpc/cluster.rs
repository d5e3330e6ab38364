//! Tests gRPC calls that reach a server other than the one that must serve them (RPC-15 to RPC-17, RPC-21).

use skylark_tests::grpc::requests::{ack, endpoints, producer_settings, receive, resource, route, send};
use skylark_tests::grpc::{Call, Client, Proto};
use skylark_tests::{Cluster, Server, TempDir, wait_for, write_certificates};

use super::support::{
    ADMIN, OK, TIMEOUT, USERS, address_of, brokers_of, call_ok, cli, commit, delayed, ids, now_ms, recall, receive_ids,
    receive_some, send_ok, transactional,
};

const HA_NOT_AVAILABLE: i64 = 50002;
const UNAUTHORIZED: i64 = 40100;

/// Starts a NameServer and the brokers `a` and `b`, each in its own process.
fn two_brokers(settings: &str) -> (Server, Server, Cluster) {
    let cluster = Cluster::builder().shared_settings(settings).start();
    let [a, b] = ["a", "b"].map(|name| cluster.start_broker(name, ""));
    let client = admin(&cluster.namesrv.namesrv);
    let namesrv = &cluster.namesrv.namesrv;
    wait_for("both brokers", TIMEOUT, || {
        brokers_of(&client, "DefaultCluster", namesrv).ok().filter(|brokers| brokers.len() == 2)
    });
    (a, b, cluster)
}

/// Waits until the route of `topic` names exactly the broker at `address`.
fn wait_for_route(client: &Client, topic: &str, address: &str) {
    wait_for("the route", TIMEOUT, || {
        brokers_of(client, topic, "127.0.0.1:1").ok().filter(|found| *found == [address])
    });
}

/// Opens a producer's Telemetry stream, and waits for the settings.
fn open_telemetry(client: &Client, topic: &str) -> Call {
    let mut telemetry = client.open("Telemetry");
    telemetry.send(&producer_settings(topic));
    assert_eq!(telemetry.next().expect("the settings").get(1).number(1), OK);
    telemetry
}

/// Sends, receives and acknowledges a message whose body exceeds every flow control window on the way.
fn assert_large_message_passes(client: &Client, topic: &str, id: &str) {
    let body = vec![7; 2 << 20];
    call_ok(client, "SendMessage", &send(topic, id, &body));
    let received = receive_some(client, &receive("g", topic, 60_000, 1000));
    assert!(ids(&received) == [id] && received[0].data(4) == body);
    call_ok(client, "AckMessage", &ack("g", &received[0]));
}

fn admin(address: &str) -> Client {
    Client::connect(address).with_user(ADMIN[0], ADMIN[1])
}

#[test]
fn every_server_is_a_valid_endpoint() {
    let (a, b, Cluster { namesrv, .. }) = &two_brokers("");
    cli(&namesrv.namesrv, "topic create both");
    cli(&namesrv.namesrv, "topic create fifo --type FIFO --broker b");
    let both = vec![a.broker.clone(), b.broker.clone()];
    for (index, endpoint) in [&a.broker, &b.broker, &namesrv.namesrv].into_iter().enumerate() {
        let client = Client::connect(endpoint);
        assert_eq!(brokers_of(&client, "both", "127.0.0.1:1").as_ref(), Ok(&both));
        let queue = call_ok(&client, "QueryRoute", &route("fifo", endpoint)).get(2);
        assert_eq!((address_of(&queue), queue.data(5)), (b.broker.clone(), vec![2]));

        let request = Proto::new().message(1, &resource("both")).message(2, &resource("g"));
        let assignments = call_ok(&client, "QueryAssignment", &request.message(3, &endpoints(endpoint))).all(2);
        assert_eq!(assignments.iter().map(|assignment| address_of(&assignment.get(1))).collect::<Vec<_>>(), both);

        let _telemetry = open_telemetry(&client, "both");
        call_ok(&client, "Heartbeat", &Proto::new().int(2, 1));

        let id = format!("A{index}");
        let at_b = Client::connect(&b.broker);
        call_ok(&client, "EndTransaction", &commit("both", &send_ok(&at_b, "both", &id, &transactional())));
        assert_eq!(receive_ids(&at_b, "g", "both"), [id]);
    }
    let response = Client::connect(&namesrv.namesrv).call("SendMessage", &send("both", "A9", b"body"));
    assert!(response.code() == 40001 && response.remark().contains("route"), "{}", response.remark());
}

#[test]
fn receives_and_acks_reach_the_broker_that_they_name() {
    let (a, b, Cluster { namesrv, .. }) = &two_brokers("");
    cli(&namesrv.namesrv, "topic create both");
    let queue = Proto::new().message(1, &resource("both")).message(4, &Proto::new().string(1, "b"));
    for (id, endpoint) in [("A1", &a.broker), ("A2", &namesrv.namesrv)] {
        send_ok(&Client::connect(&b.broker), "both", id, &Proto::new());
        let client = Client::connect(endpoint);
        let received = receive_some(&client, &receive("g", "both", 60_000, 1000).message(2, &queue));
        assert_eq!(ids(&received), [id]);
        call_ok(&client, "AckMessage", &ack("g", &received[0]));
    }
}

#[test]
fn lite_subscription_reaches_the_parents_first_broker() {
    let (a, b, Cluster { namesrv, .. }) = &two_brokers("");
    for server in [a, b] {
        cli(&namesrv.namesrv, &format!("admin updateTopic -b {} -t inbox -a +message.type=LITE", server.broker));
    }
    cli(&namesrv.namesrv, "group create g --attribute lite.bind.topic=inbox");
    let at_a = Client::connect(&a.broker).with_id("subscriber");
    for (name, endpoint) in [("ann", &b.broker), ("bob", &namesrv.namesrv)] {
        let client = Client::connect(endpoint).with_id("subscriber");
        assert_eq!(brokers_of(&client, "inbox", endpoint), Ok(vec![a.broker.clone()]));
        let subscribe = Proto::new().message(2, &resource("inbox")).message(3, &resource("g")).string(4, name);
        call_ok(&client, "SyncLiteSubscription", &subscribe);
        send_ok(&at_a, "inbox", name, &Proto::new().int(6, 5).string(21, name));
        assert_eq!(receive_ids(&at_a, "g", "inbox"), [name]);
    }
}

#[test]
fn namesrv_skips_a_broker_that_does_not_respond() {
    let (a, b, Cluster { namesrv, .. }) = &two_brokers("");
    for paused in [a, b] {
        paused.set_paused(true);
        call_ok(&Client::connect(&namesrv.namesrv), "Heartbeat", &Proto::new().int(2, 1));
        paused.set_paused(false);
    }
}

#[test]
fn forwarded_call_is_authorized_by_its_destination() {
    let (a, b, Cluster { namesrv, .. }) = &two_brokers(USERS);
    for line in [
        "topic create t --broker b",
        "admin createUser -c DefaultCluster -u alice -p s3cret",
        "admin createAcl -c DefaultCluster -s User:alice -r Topic:t -a Pub -i 127.0.0.1",
        &format!("admin createUser -b {} -u local -p s3cret -t Super", a.broker),
    ] {
        cli(&namesrv.namesrv, line);
    }
    let request = || recall("t", &send_ok(&admin(&b.broker), "t", "A1", &delayed(now_ms() + 600_000)));
    let alice = Client::connect(&a.broker).with_user("alice", "s3cret");
    assert_eq!(call_ok(&alice, "RecallMessage", &request()).text(2), "A1");
    call_ok(&admin(&namesrv.namesrv), "RecallMessage", &request());
    for client in [
        Client::connect(&namesrv.namesrv),
        Client::connect(&a.broker).with_user("local", "s3cret"),
        alice.with_header("x-skylark-forwarded-for", "192.0.2.1"),
    ] {
        assert_eq!(client.call("RecallMessage", &request()).code(), UNAUTHORIZED);
    }
    let hops = admin(&a.broker).with_header("x-skylark-forwarded-for", "127.0.0.1,127.0.0.1,127.0.0.1");
    let response = hops.call("RecallMessage", &request());
    assert!(response.code() == HA_NOT_AVAILABLE && response.remark().contains("3 times"), "{}", response.remark());
}

#[test]
fn forwarded_lite_receive_is_checked_against_the_clients_address() {
    let (a, _b, Cluster { namesrv, .. }) = &two_brokers(USERS);
    for line in [
        "topic create inbox --type LITE --broker a",
        "group create g --attribute lite.bind.topic=inbox",
        "admin createUser -c DefaultCluster -u alice -p s3cret",
        "admin createAcl -c DefaultCluster -s User:alice -r Topic:inbox -a Sub -i 127.0.0.0/8",
        "admin updateAcl -c DefaultCluster -s User:alice -r Group:g -a Sub",
    ] {
        cli(&namesrv.namesrv, line);
    }
    let alice = |address| {
        let client = Client::connect(&a.broker).with_id("subscriber").with_user("alice", "s3cret");
        client.with_header("x-skylark-forwarded-for", address)
    };
    let subscribe = Proto::new().message(2, &resource("inbox")).message(3, &resource("g"));
    call_ok(&alice("127.0.0.2"), "SyncLiteSubscription", &subscribe.string(4, "ann").string(4, "bob"));
    let send_to = |name| send_ok(&admin(&a.broker), "inbox", name, &Proto::new().int(6, 5).string(21, name));
    send_to("ann");
    assert_eq!(receive_ids(&alice("127.0.0.2"), "g", "inbox"), ["ann"]);
    send_to("bob");
    let response = alice("192.0.2.1").call("ReceiveMessage", &receive("g", "inbox", 60_000, 20_000));
    assert!(response.code() != OK && response.remark().contains("no permission"), "{}", response.remark());
    assert!(response.received().is_empty());
}

#[test]
fn follower_passes_calls_to_its_leader_and_routes_follow_a_failover() {
    let mut group = Cluster::raft(3);
    let address = |group: &Cluster, id| group.node(id).broker.clone();
    let leader = group.leader();
    let clients = [1, 2].map(|step| Client::connect(&address(&group, (leader + step) % 3)));
    wait_for_route(&clients[0], "t", &address(&group, leader));
    let mut telemetry = open_telemetry(&clients[0], "t");
    assert_large_message_passes(&clients[0], "t", "A1");

    group.kill(leader);
    assert_eq!(telemetry.next(), None, "the stream ends with the leader");
    let new_leader = address(&group, group.leader());
    for client in clients.iter().chain([&Client::connect(&group.namesrv.namesrv)]) {
        wait_for_route(client, "t", &new_leader);
    }
    for client in &clients {
        send_ok(client, "t", "A2", &Proto::new());
    }
}

#[test]
fn namesrv_passes_messages_to_the_current_leader_of_its_only_raft_group() {
    let mut group = Cluster::raft(3);
    let endpoint = group.namesrv.namesrv.clone();
    let go = Client::connect(&endpoint).with_header("x-mq-language", "GO");
    assert_eq!(wait_for("a route", TIMEOUT, || brokers_of(&go, "t", &endpoint).ok()), [endpoint.as_str()]);
    let telemetry = open_telemetry(&go, "t");
    assert_large_message_passes(&go, "t", "A1");

    let leader = group.leader();
    let deposed = group.nodes[leader].take().expect("the leader");
    deposed.set_paused(true);
    let new_leader = &group.node(group.leader()).broker;
    deposed.set_paused(false);
    // The client must reopen the stream to get transaction checks from the new leader.
    assert_eq!(telemetry.count(), 0);
    for address in [&endpoint, &deposed.broker] {
        wait_for_route(&Client::connect(address), "t", new_leader);
    }
    for client in [&go, &Client::connect(&deposed.broker)] {
        send_ok(client, "t", "A2", &Proto::new());
    }

    // With a second broker, the route names the leader, and clients with the old route keep working.
    let _second = group.start_broker("a", "");
    wait_for_route(&go, "t", new_leader);
    let offset = |client: &Client| send_ok(client, "t", "A3", &Proto::new().int(6, 2).string(17, "key")).number(4);
    assert_eq!(offset(&go) + 1, offset(&Client::connect(new_leader)));
}

#[test]
fn slave_passes_calls_to_its_master() {
    let cluster = Cluster::builder().start();
    let master = cluster.start_broker("a", "haSlaves=127.0.0.1");
    let slave = cluster.start_broker("slave", "brokerName=a\nbrokerRole=SLAVE\nbrokerId=1");
    let client = Client::connect(&slave.broker);
    wait_for_route(&client, "t", &master.broker);
    wait_for_route(&client.clone().with_header("x-mq-language", "GO"), "t", &master.broker);
    let _telemetry = open_telemetry(&client, "t");
    assert_large_message_passes(&client, "t", "A1");

    master.kill();
    let response = client.call("SendMessage", &send("t", "A2", b"body"));
    assert_eq!(response.code(), HA_NOT_AVAILABLE, "{}", response.remark());
}

#[test]
fn servers_that_enforce_tls_forward_calls_with_tls() {
    let dir = TempDir::new();
    write_certificates(&dir, vec!["127.0.0.1".into()]);
    let [ca, cert, key] = ["ca.pem", "server.pem", "server.key"].map(|name| dir.join(name).display().to_string());
    let server = format!("tls.server.mode=enforcing\ntls.server.certPath={cert}\ntls.server.keyPath={key}\n");
    let cluster =
        Cluster::builder().shared_settings(&server).namesrv_args(&["--relay-tls", "--relay-tls-ca", &ca]).start();
    let settings = format!("tls.enable=true\ntls.client.trustCertPath={ca}\n");
    let [a, b] = ["a", "b"].map(|name| cluster.start_broker(name, &settings));
    let at_b = Client::connect_tls(&b.broker);
    // This query creates the topic on `b`.
    wait_for("the topic", TIMEOUT, || brokers_of(&at_b, "t", &b.broker).ok());
    for endpoint in [&a.broker, &cluster.namesrv.namesrv] {
        let client = Client::connect_tls(endpoint);
        let request = Proto::new().message(1, &resource("t")).message(2, &resource("g"));
        // Unlike a route query, this call does not create the topic on `a` before `b` has registered it.
        wait_for("an assignment", TIMEOUT, || (client.call("QueryAssignment", &request).code() == OK).then_some(()));
        wait_for_route(&client, "t", &b.broker);
        let _telemetry = open_telemetry(&client, "t");
        let sent = send_ok(&at_b, "t", "A1", &delayed(now_ms() + 600_000));
        assert_eq!(call_ok(&client, "RecallMessage", &recall("t", &sent)).text(2), "A1");
    }

    let plaintext_relay = Server::start_role(&dir, "namesrv", "plaintext-relay", &server);
    let response = Client::connect_tls(&plaintext_relay.namesrv).call("QueryRoute", &route("t", "127.0.0.1:1"));
    assert!(response.code() == 40001 && response.remark().contains("--relay-tls"), "{}", response.remark());
}

#[test]
fn route_query_does_not_recreate_the_topic_of_a_broker_that_is_down() {
    let (a, b, cluster) = two_brokers(USERS);
    cli(&cluster.namesrv.namesrv, "topic create fifo --type FIFO --broker b");
    let client = admin(&a.broker);
    b.kill();
    wait_for("the route to expire", TIMEOUT, || {
        let response = client.call("QueryRoute", &route("fifo", &a.broker));
        assert_eq!(response.code(), HA_NOT_AVAILABLE, "{}", response.remark());
        response.remark().contains("broker [b], which is down").then_some(())
    });
    let b = cluster.start_broker("b", "");
    wait_for_route(&client, "fifo", &b.broker);
    wait_for_route(&client, "new", &a.broker);
}
