//! Tests a broker's front door and trusted proxies (SEC-12). `outside` runs the official clients through a load balancer.

use std::process::{Command, Output};
use std::time::Duration;

use serde_json::{Value, json};
use skylark::client::{Client, StartFrom};
use skylark_tests::{
    Cluster, Connection, Frame, Options, Server, TempDir, binary, code, grpc, reserve_address, wait_for,
};

use crate::http_topics::client::{Http, get, post, stream};

const TIMEOUT: Duration = Duration::from_mins(1);
const TUNNEL: i32 = 190_100;
const INTRODUCE: i32 = 190_101;
pub const USERS: &str = r#"authenticationEnabled=true
authorizationEnabled=true
initAuthenticationUser={"username":"admin","password":"admin-secret"}
innerClientAuthenticationCredentials={"accessKey":"inner","secretKey":"inner-secret"}
"#;
/// `app:app-secret`
const APP: &str = "Authorization: Basic YXBwOmFwcC1zZWNyZXQ=";

/// Starts the nodes of `cluster`, each with a front door, and returns their addresses.
pub fn start_with_doors(cluster: &mut Cluster) -> Vec<String> {
    let settings = cluster.settings.clone();
    let doors: Vec<_> = cluster.nodes.iter().map(|_| reserve_address("127.0.0.1")).collect();
    for (id, door) in doors.iter().enumerate() {
        cluster.settings = format!("{settings}frontDoor={door}\n");
        cluster.start(id);
    }
    cluster.settings = settings;
    for door in &doors {
        wait_for("the broker to be ready", TIMEOUT, || (get(door, "/readyz", &[]).status == 200).then_some(()));
    }
    doors
}

fn connect(address: &str) -> Connection {
    Connection::connect(address).expect("connect to the server")
}

fn call(address: &str, code: i32, fields: &[(&str, &str)]) -> Frame {
    connect(address).call(code, fields, b"").expect("a response")
}

fn run(address: &str, user: &str, line: &str) -> Output {
    let credentials = ["-n", address, "--access-key", user, "--secret-key", &format!("{user}-secret")];
    Command::new(binary()).args(line.split(' ')).args(credentials).output().expect("run skylark")
}

#[track_caller]
pub fn admin(address: &str, line: &str) -> String {
    let output = run(address, "admin", line);
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into()
}

#[test]
fn requests_reach_the_broker_that_they_name_and_ambiguous_ones_are_refused() {
    let mut cluster = Cluster::builder().masters(2).start_namesrv();
    let door = &start_with_doors(&mut cluster)[0];
    let mut client = connect(door);
    client.create_topic("both", 2);
    for name in ["broker-0", "broker-1"] {
        assert_eq!(Vec::from_iter(client.route("both", name)), [("0".into(), door.clone())]);
    }
    assert_eq!(connect(&cluster.namesrv.namesrv).route("both", "broker-1")["0"], cluster.node(1).broker);

    let fields = Connection::send_fields("both", "0", "");
    let body = vec![7; 4 << 20];
    let sent = client.call(code::SEND_MESSAGE_V2, &[&fields[..], &[("n", "broker-1")]].concat(), &body);
    assert_eq!(sent.expect("a response").code, 0);
    assert_eq!([0, 1].map(|id| cluster.node(id).connect().max_offset("both", 0)), [0, 1]);
    let queue = [("topic", "both"), ("queueId", "0"), ("bname", "broker-1")];
    assert_eq!(client.call_ok(code::GET_MAX_OFFSET, &queue).number("offset"), 1);
    assert!(call(door, code::GET_MAX_OFFSET, &queue[..2]).remark.contains("broker-0 or broker-1"));
    let stats = String::from_utf8(client.call_ok(202, &queue[..1]).body).expect("text");
    assert_eq!(["broker-0", "broker-1"].map(|name| stats.matches(name).count()), [2, 2], "{stats}");

    cluster.node(1).connect().create_topic("one", 1);
    client.send("one", 0, "", &body).expect("a response").expect("stored");
    assert!(client.pull_all("one", 0, 0)[0].body == body);

    cluster.kill(1);
    assert_eq!(client.call(code::GET_MAX_OFFSET, &queue, b"").expect("the connection stays open").code, 14);
    cluster.start(1);
    wait_for("the restarted broker", TIMEOUT, || {
        client.call(code::GET_MAX_OFFSET, &queue, b"").ok().filter(|it| it.code == 0)
    });
}

#[test]
fn address_changes_at_runtime_but_the_door_stays_open() {
    let tmp = TempDir::new();
    let door = reserve_address("127.0.0.1");
    let options = Options::default().with(&["--front-door", &door]);
    let server = Server::start(&tmp, &options);
    server.create_topic("T", 1);
    let update = |value: &str| {
        run(&door, "admin", &format!("admin updateBrokerConfig -c DefaultCluster -k frontDoor -v {value}"))
    };
    assert!(update("mq.example:7").status.success());
    assert!(String::from_utf8_lossy(&update("").stderr).contains("cannot be opened or closed"));
    let assert_changed = || {
        wait_for("the new address", TIMEOUT, || {
            (get(&door, "/livez", &["Host: mq.example:7"]).status == 200).then_some(())
        });
        assert_eq!(connect(&door).route("T", "broker-a")["0"], "mq.example:7");
    };
    assert_changed();
    assert!(server.stop().success());
    let _restarted = Server::start(&tmp, &options);
    assert_changed();
}

#[test]
fn an_old_java_client_gets_its_retries_or_is_named() {
    let mut cluster = Cluster::builder().masters(2).start_namesrv();
    let door = &start_with_doors(&mut cluster)[0];
    let mut client = connect(door);
    client.create_topic("both", 1);
    client.create_topic("%RETRY%billing", 1);
    let mut broker = cluster.node(1).connect();
    broker.create_topic("one", 1);
    broker.send("%RETRY%billing", 0, "", b"retry").expect("a response").expect("stored");
    let mut call = |code: i32, topic: &str, body: &str| {
        let fields = serde_json::json!({
         "consumerGroup": "billing", "topic": topic, "queueId": "0", "queueOffset": "0", "maxMsgNums": "1", "sysFlag": "4",
         "subscription": "*", "commitOffset": "0", "suspendTimeoutMillis": "0", "subVersion": "0",
        });
        let header = serde_json::json!({ "code": code, "language": "JAVA", "version": 401, "opaque": code, "flag": 0, "extFields": fields });
        client.write(&Connection::frame_with_header(header.to_string().as_bytes(), body.as_bytes())).expect("write");
        client.read_response().expect("a response")
    };
    let heartbeat = r#"{"clientID":"app","consumerDataSet":[{"groupName":"billing","subscriptionDataSet":[{"topic":"one","subString":"*"}]}]}"#;
    assert_eq!(call(34, "", heartbeat).code, 0);
    let route: serde_json::Value = serde_json::from_slice(&call(105, "%RETRY%billing", "").body).expect("JSON");
    assert_eq!(["queueDatas", "brokerDatas"].map(|list| route[list].as_array().map(Vec::len)), [Some(1); 2]);
    assert!(String::from_utf8_lossy(&call(11, "%RETRY%billing", "").body).contains("retry"));

    assert!(call(11, "both", "").remark.contains("4.9.8 or later"));
    let status = run(door, "admin", "status");
    let named = "cannot serve Java client 4.9.4 at 127.0.0.1 in group billing";
    let text = String::from_utf8_lossy(&status.stdout);
    assert!(!status.status.success() && text.contains(named) && text.contains("4.9.8 or later"), "{text}");
    wait_for("the warning", TIMEOUT, || cluster.node(0).stderr().contains(named).then_some(()));
}

#[test]
fn only_brokers_of_the_own_cluster_are_reached() {
    let mut cluster = Cluster::builder().masters(1).start_namesrv();
    let door = &start_with_doors(&mut cluster)[0];
    let foreign = cluster.start_broker("foreign", "brokerClusterName=other");
    wait_for("the foreign broker", TIMEOUT, || (get(&foreign.broker, "/readyz", &[]).status == 200).then_some(()));
    for to in [&foreign.broker, door] {
        assert!(call(door, TUNNEL, &[("to", to)]).remark.contains("no broker with that address"), "{to}");
    }
    assert!(
        call(door, code::GET_ALL_TOPIC_CONFIG, &[("bname", "foreign")])
            .remark
            .contains("not registered in this cluster")
    );
    assert!(call(door, 103, &[]).remark.contains("cannot register through a front door"));
    assert!(!skylark_tests::metrics(door).contains("skylark_"));
    let mut namesrv = connect(door);
    namesrv.call_ok(TUNNEL, &[("to", &cluster.namesrv.namesrv)]);
    assert!(namesrv.call(103, &[], b"").expect("a response").remark.contains("cannot register"));

    let mut tunnel = connect(door);
    tunnel.call_ok(TUNNEL, &[("to", &cluster.node(0).broker)]);
    tunnel.write(b"GET /metrics HTTP/1.1\r\n\r\n").expect("write");
    assert_eq!(std::io::Read::read(&mut tunnel.stream(), &mut [0]).unwrap_or(0), 0, "a tunnel carries only remoting");
}

#[test]
fn policies_see_the_address_that_a_trusted_proxy_names() {
    let mut cluster =
        Cluster::builder().masters(2).shared_settings(USERS).settings("trustedProxies=127.0.0.1\n").start_namesrv();
    let door = &start_with_doors(&mut cluster)[0];
    admin(door, "topic create orders");
    admin(door, "user create app --password app-secret");
    admin(door, "admin createAcl -c DefaultCluster -s User:app -r Topic:orders -a Pub -i 192.0.2.7");
    let v2 = [&b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c"[..], &[192, 0, 2, 7, 192, 0, 2, 1, 0, 1, 0, 2]].concat();
    for address in [door, &cluster.node(1).broker] {
        let mut http = Http::connect(address);
        let client = grpc::Client::connect(address).with_user("app", "app-secret");
        for (list, status) in
            [("192.0.2.7", 200), ("192.0.2.7, 192.0.2.8", 403), ("192.0.2.8, 192.0.2.7, 127.0.0.1", 200)]
        {
            assert_eq!(
                http.post("/topics/orders", &[APP, &format!("X-Forwarded-For: {list}")], b"").status == 403,
                status == 403,
                "{list}"
            );
            let sent = client
                .clone()
                .with_header("x-forwarded-for", list)
                .call("SendMessage", &grpc::requests::send("orders", "A1", b"x"));
            assert_eq!(sent.code() == 20000, status == 200, "{list}: {}", sent.remark());
        }
        for header in [&b"PROXY TCP4 192.0.2.7 192.0.2.1 1 2\r\n"[..], &v2] {
            let mut http = Http::connect(address);
            header.chunks(5).for_each(|part| http.write(part));
            let response =
                http.post("/topics/orders", &[APP, "X-Forwarded-For: 127.0.0.1", "X-Forwarded-Proto: https"], b"");
            response.assert_error(401, "unauthorized", "plaintext");
        }
        assert_eq!(call(address, INTRODUCE, &[("client", "192.0.2.7:1"), ("operator", "true")]).code, 16);
    }
    assert!(!run(door, "app", "produce orders x").status.success());
    assert_eq!(call(door, code::GET_ROUTEINFO_BY_TOPIC, &[("topic", "orders")]).code, 16);

    connect(&cluster.namesrv.namesrv).write(&v2).expect("write");
    wait_for("the warning", TIMEOUT, || cluster.namesrv.stderr().contains("add it to trustedProxies").then_some(()));
}

#[test]
fn stored_message_has_the_address_in_the_proxy_header() {
    let mut cluster = Cluster::builder().masters(1).settings("trustedProxies=127.0.0.0/8\n").start_namesrv();
    let door = &start_with_doors(&mut cluster)[0];
    let mut client = connect(door);
    client.write(b"PROXY TCP4 192.0.2.7 192.0.2.1 4711 2\r\n").expect("write");
    client.send("new", 0, "", b"x").expect("a response").expect("stored");
    let line = "admin queryMsgByOffset -t new -b broker-0 -i 0 -o 0";
    wait_for("the route", TIMEOUT, || client.has_route("new").then_some(()));
    assert!(admin(door, line).contains("192.0.2.7:4711"));
}

#[test]
fn bridge_copies_to_and_from_two_brokers_without_a_timeout() {
    let mut cluster = Cluster::builder().masters(2).start_namesrv();
    let dir = TempDir::new();
    let door = &start_with_doors(&mut cluster)[0];
    admin(door, "topic create out --queues 2");
    admin(door, "topic create in --queues 1");
    let flags = format!("--bridge-name e --bridge-to tcp://{door} --bridge-out out --bridge-in in");
    let edge = Server::start(&dir, &Options::default().with(&flags.split(' ').collect::<Vec<_>>()));
    let count = |server: &Server, topic| -> i64 {
        let ends = ["0", "1", "2", "3"]
            .map(|queue| call(&server.broker, code::GET_MAX_OFFSET, &[("topic", topic), ("queueId", queue)]));
        ends.iter().filter(|end| end.code == 0).map(|end| end.number("offset")).sum()
    };
    for queue in 0..4 {
        edge.connect().send("out", queue, "", b"x").expect("a response").expect("stored");
        cluster.node(queue as usize % 2).connect().send("in", 0, "", b"x").expect("a response").expect("stored");
    }
    wait_for("all copies", TIMEOUT, || {
        (count(cluster.node(0), "out") + count(cluster.node(1), "out") == 4 && count(&edge, "in") == 4).then_some(())
    });
    assert!(!edge.stderr().contains("timed out") && !edge.stderr().contains("no response"), "{}", edge.stderr());
    wait_for("the edge's report", TIMEOUT, || admin(door, "edge list").contains("healthy").then_some(()));
}

#[test]
fn commands_see_each_namesrv_and_the_door_outlasts_them() {
    let dir = TempDir::new();
    let [door, untrusted] = ["127.0.0.1"; 2].map(reserve_address);
    let namesrvs = ["one", "two"].map(|name| Server::start_role(&dir, "namesrv", name, USERS));
    let settings = format!("{USERS}namesrvAddr={};{}\n", namesrvs[0].namesrv, namesrvs[1].namesrv);
    let _untrusted = Server::start_role(
        &dir,
        "broker",
        "b",
        &format!("{}frontDoor={untrusted}", settings.replace("inner-secret", "wrong")),
    );
    let broker = Server::start_role(&dir, "broker", "a", &format!("{settings}frontDoor={door}"));
    wait_for("the front door", TIMEOUT, || (get(&door, "/readyz", &[]).status == 200).then_some(()));
    assert_eq!(get(&untrusted, "/readyz", &[]).status, 503);
    wait_for("the catalog", TIMEOUT, || run(&door, "admin", "catalog show").status.success().then_some(()));
    admin(&door, "user create app --password app-secret");
    namesrvs[1].set_paused(true);
    let status = String::from_utf8(run(&door, "admin", "status").stdout).expect("text");
    assert!(status.contains(&format!("NameServer {} is unreachable", namesrvs[1].namesrv)), "{status}");
    admin(&door, "user delete app --yes");
    namesrvs[1].set_paused(false);
    wait_for("every server to lose the user", TIMEOUT, || {
        (!crate::catalog::signs_in(&namesrvs[1].namesrv, "app", "app-secret")).then_some(())
    });

    drop(namesrvs);
    wait_for("the broker to notice", TIMEOUT, || (get(&broker.broker, "/readyz", &[]).status == 503).then_some(()));
    assert_eq!((call(&door, TUNNEL, &[("to", &broker.broker)]).code, get(&door, "/readyz", &[]).status), (0, 200));
}

/// A frozen leader closes no connection, and a long poll would wait for 70 s.
#[test]
fn readers_leave_a_frozen_leader() {
    let mut cluster = Cluster::builder().raft(3).start_namesrv();
    let doors = start_with_doors(&mut cluster);
    let leader = cluster.leader();
    let door = &doors[(leader + 1) % 3];
    cluster.node(leader).connect().create_topic("news", 1);
    let send = |body: &str| -> Value {
        wait_for("a send", TIMEOUT, || {
            Some(post(door, "/topics/news", &[], body.as_bytes())).filter(|it| it.status == 200)
        })
        .ok()
    };
    assert_eq!(send("before")["broker"], json!("g"));
    let mut events = stream(door, "/topics/news?from=first", &[]);
    let id = events.expect("message").id;
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let mut consumers = [("inside", &cluster.namesrv.namesrv), ("outside", door)].map(|(group, address)| {
        runtime.block_on(async {
            let mut config = skylark::client::config(address);
            // Only the probe can reveal the failure.
            config.heartbeat_interval = 100_000;
            config.route_interval = 600_000;
            config.commit_interval = 600_000;
            let client = Client::connect_with(config).await.expect("connect");
            let mut consumer = client.consumer(group, "news").from(StartFrom::First).start().expect("a consumer");
            consumer.next().await.expect("a message").ack();
            (client, consumer)
        })
    });
    cluster.node(leader).set_paused(true);
    send("after");
    events.assert_interrupted();
    assert_eq!(stream(door, "/topics/news", &[&format!("Last-Event-ID: {id}")]).body(), "after");
    for (_, consumer) in &mut consumers {
        let receive = async { while consumer.next().await.expect("a message").text().expect("text") != "after" {} };
        runtime
            .block_on(async { tokio::time::timeout(TIMEOUT, receive).await })
            .expect("the consumer follows the leader");
    }
}

#[test]
fn http_workers_get_jobs_while_the_first_broker_is_frozen() {
    let mut cluster = Cluster::builder().masters(2).start_namesrv();
    let door = &start_with_doors(&mut cluster)[1];
    admin(door, "topic create jobs");
    let receive = || Http::connect(door).post("/topics/jobs/groups/g/receive?waitMs=0", &[], b"");
    wait_for("the route", TIMEOUT, || (receive().status == 200).then_some(()));
    cluster.node(0).set_paused(true);
    wait_for("the warning", TIMEOUT, || (receive().ok()["warnings"][0]["broker"] == "broker-0").then_some(()));
    for _ in 0..4 {
        cluster.node(1).connect().send("jobs", 0, "", b"job").expect("a response").expect("stored");
        assert_eq!(receive().header("skylark-messages"), Some("1"));
    }
    cluster.node(0).set_paused(false);
}
