//! Runs every kind of client against two Raft groups through one port of HAProxy, with TLS and users. The clients have no
//! route to any server. A leader and a forwarding node are killed under load (DEL-1, DEL-5, DEL-6, ORD-4).

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};
use std::time::SystemTime;

use serde_json::{Value, json};
use skylark_tests::{GrpcClient, Java, Network, Options, Server, TempDir, binary, write_certificates};

use crate::front_door::USERS;
use crate::grpc_clients::driver::{Client, Driver, bodies};
use crate::raft::checks::{Violations, check_consumers};
use crate::raft::cluster::{BROKER_SETTINGS, SECRET, USER, poll};
use crate::raft::load::{KINDS, Load};

/// The hosts after those of the brokers. Hosts 0 to 2 are `broker-a`, and 3 to 5 are `broker-b`.
const NAMESRV: usize = 6;
const BALANCER: usize = 7;
const DOOR: &str = "host7.test:8443";

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

fn output(command: &mut Command) -> Result<String, String> {
    let output = command.output().expect("run a program");
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stdout) + &text(&output.stderr)) }
}

fn start_servers(network: &Network, dir: &TempDir) -> (Vec<Option<Server>>, Process) {
    let path = dir.path().display();
    let ip = |host| network.address(host);
    let start = |host: usize| {
        // The Go remoting client has no TLS, so the ports cannot enforce it.
        let mut settings = format!(
            "{USERS}tls.server.certPath={path}/server.pem\ntls.server.keyPath={path}/server.key\nbindAddress={}\n",
            ip(host)
        );
        if host != NAMESRV {
            let name = ["broker-a", "broker-b"][host / 3];
            let id = host % 3;
            let peers = [0, 1, 2].map(|peer| format!("n{peer}-{}:40911", ip(host - id + peer))).join(";");
            let _ = write!(
                settings,
                "{BROKER_SETTINGS}brokerName={name}\nenableDLegerCommitLog=true\ndLegerGroup={name}\ndLegerPeers={peers}\n\
                 dLegerSelfId=n{id}\nraftElectionTimeoutMs=3000\nnamesrvAddr={}:9876\ntls.enable=true\n\
                 tls.client.trustCertPath={path}/ca.pem\nfrontDoor={DOOR}\ntrustedProxies={}\n",
                ip(NAMESRV),
                ip(BALANCER)
            );
        }
        let role = if host == NAMESRV { "namesrv" } else { "broker" };
        let mut command =
            Server::configured(network.command(host, &binary()), dir, role, &format!("n{host}"), &settings);
        network.hide(host);
        Some(Server::run(dir, command.arg("--insecure")))
    };
    let mut config = String::from(
        "listen door\n bind :8443\n timeout connect 1s\n timeout client 5m\n timeout server 5m\n option redispatch 1\n balance first\n maxconn 1000\n",
    );
    for host in 0..NAMESRV {
        let _ = writeln!(config, " server n{host} {}:8443 send-proxy-v2 check", ip(host));
    }
    std::fs::write(dir.join("haproxy.cfg"), config).expect("write the configuration");
    let servers = (0..=NAMESRV).map(start).collect();
    let balancer =
        network.command(BALANCER, "haproxy".as_ref()).args(["-q", "-f"]).arg(dir.join("haproxy.cfg")).spawn();
    (servers, Process(balancer.expect("start HAProxy")))
}

/// A gRPC client's producer, and its push consumer in an ordered group.
struct GrpcLoad<'a> {
    topic: String,
    driver: &'a Driver,
    producer: Client<'a>,
    consumer: Client<'a>,
}

fn open<'a>(driver: &'a Driver, kind: &str, topic: &str) -> Client<'a> {
    let mut arguments = json!({"kind": kind, "endpoint": DOOR, "topics": [topic], "tags": "*", "tls": true});
    arguments["user"] = USER.into();
    arguments["secret"] = SECRET.into();
    if kind != "producer" {
        arguments["group"] = topic.into();
    }
    poll("a gRPC client to start", || driver.open(arguments.clone()).inspect_err(|error| eprintln!("{error}")).ok())
}

impl GrpcLoad<'_> {
    fn send(&self, body: &str, mut message: Value) {
        message["topic"] = self.topic.as_str().into();
        message["body"] = body.into();
        poll(&format!("a send to {}", self.topic), || self.producer.try_call("send", json!({"message": message})).ok());
    }

    /// Sends each kind of message, and checks that all arrive. The consumer fails `first` once.
    fn run(&self, round: &str) {
        let names = ["first", "second", "delayed", "committed", "checked"].map(|kind| format!("{round} {kind}"));
        let [first, second, delayed, committed, checked] = &names;
        for body in [first, second] {
            self.send(body, json!({"group": round}));
        }
        self.send(
            delayed,
            json!({"deliverAt": SystemTime::UNIX_EPOCH.elapsed().expect("a time").as_millis() as u64 + 2000}),
        );
        for body in [committed, checked] {
            let transaction = self.producer.call("begin", json!({}));
            self.producer
                .call("send", json!({"message": {"topic": self.topic, "body": body}, "transaction": transaction}));
            if body == committed {
                self.driver.call("commit", &transaction, json!({})).expect("commit");
            }
        }
        // These clients take minutes to reopen a Telemetry stream whose connection was lost, so a new producer answers.
        let lacks_stream = round == "after" && matches!(self.driver.client, GrpcClient::Go | GrpcClient::Python);
        let successor = lacks_stream.then(|| open(self.driver, "producer", &self.topic));
        let checker = successor.as_ref().unwrap_or(&self.producer);
        loop {
            let check = checker.next_callback();
            checker.resolve(&check, true);
            if check["body"] == **checked {
                break;
            }
        }
        let mut seen = Vec::<String>::new();
        while !names.iter().all(|body| seen.contains(body)) {
            let delivery = self.consumer.consume_with(1, |message| message["body"] != **first || seen.contains(first));
            seen.push(bodies(&delivery)[0].into());
        }
        let attempts = seen.iter().take_while(|body| *body != second).filter(|body| *body == first);
        assert!(attempts.count() >= 2, "{}: {seen:?}", self.topic);
    }
}

#[test]
fn all_clients_use_two_raft_groups_through_one_port() {
    // Nothing can be downloaded from inside the test network.
    let dir = TempDir::new();
    let java = Java::Soak.prepare();
    let tools = Java::Tools.prepare();
    drop(Driver::all());
    output(Command::new("go").args(["build", "-o"]).arg(dir.join("go")).current_dir("go"))
        .expect("build the Go program");
    let Some(network) = Network::new(BALANCER + 1) else { return };
    write_certificates(&dir, network.all_names());
    let ca = dir.join("ca.pem").display().to_string();
    let (mut servers, _balancer) = start_servers(&network, &dir);
    assert!(std::net::TcpStream::connect((network.address(0), 10911)).is_err(), "the brokers are reachable");

    let connection = ["-n", DOOR, "--tls", "--tls-ca", &ca, "--access-key", "admin", "--secret-key", "admin-secret"];
    let try_admin = |line: &str| output(Command::new(binary()).args(line.split(' ')).args(connection));
    let admin = |line: &str| try_admin(line).unwrap_or_else(|error| panic!("{line}: {error}"));
    let leaders = || {
        poll("two leaders", || {
            let list = try_admin("admin clusterList").ok()?.split_whitespace().collect::<Vec<_>>().join(" ");
            let leaders = (0..NAMESRV).filter(|host| list.contains(&format!(" 0 {}:", network.address(*host))));
            <[usize; 2]>::try_from(leaders.collect::<Vec<_>>()).ok()
        })
    };
    leaders();
    admin(&format!("user create {USER} --password {SECRET}"));
    let client_ip = network.local_address();
    admin(&format!(
        "admin createAcl -c DefaultCluster -s User:{USER} -r Topic:*,Group:* -a Pub,Sub,Get -i {client_ip}"
    ));
    for topic in KINDS.map(|kind| format!("soak-{kind}")).iter().map(String::as_str).chain(["curl", "page", "edge"]) {
        admin(&format!("topic create {topic} --queues 2"));
    }
    admin("admin setConsumeMode -c DefaultCluster -t soak-popped -g soak-pop -m POP");

    std::fs::create_dir(dir.join("conf")).expect("create a directory");
    std::fs::write(dir.join("conf/tools.yml"), "accessKey: admin\nsecretKey: admin-secret\n").expect("write");
    let tools = tools.with_tls(Some(ca.as_ref()));
    let mqadmin = |line: &str| {
        let mut command = tools.command(dir.path(), "org.apache.rocketmq.tools.command.MQAdminStartup");
        output(command.args(line.split(' ')).args(["-n", DOOR]).env("ROCKETMQ_HOME", dir.path())).expect(line)
    };
    mqadmin("updateTopic -c DefaultCluster -t tools -r 1 -w 1");
    let status = mqadmin("topicStatus -t tools");
    assert!(status.contains("broker-a") && status.contains("broker-b"), "{status}");

    let drivers =
        GrpcClient::ALL.map(|client| Driver::start_with(client, &[("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH", &ca)]));
    let grpc = drivers.each_ref().map(|driver| {
        let topic = format!("grpc-{}", driver.client.name());
        admin(&format!("topic create {topic}"));
        admin(&format!("admin updateSubGroup -c DefaultCluster -g {topic} -o true"));
        GrpcLoad { producer: open(driver, "producer", &topic), consumer: open(driver, "push", &topic), topic, driver }
    });

    let page = Command::new("node")
        .args(["browser/outside-page.mjs", DOOR, USER, SECRET])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn();
    let mut page = Process(page.expect("start Chromium"));
    let mut page_output = BufReader::new(page.0.stdout.take().expect("stdout is piped")).lines();
    let edge_dir = TempDir::new();
    let bridge = format!(
        "bridge.name=shop\nbridge.to=tls://{DOOR}\nbridge.out=edge\nbridge.proxy=none\nbridge.tlsCa={ca}\nbridge.accessKey={USER}\nbridge.secretKey={SECRET}\n"
    );
    std::fs::write(edge_dir.join("edge.conf"), bridge).expect("write");
    let edge =
        Server::start(&edge_dir, &Options::default().with(&["-c", &edge_dir.join("edge.conf").display().to_string()]));
    let curl = |arguments: &[&str], query: &str| {
        let mut command = Command::new("curl");
        command.args([
            "--silent",
            "--fail",
            "--noproxy",
            "*",
            "--anyauth",
            "--cacert",
            &ca,
            "--user",
            &format!("{USER}:{SECRET}"),
        ]);
        output(command.args(arguments).arg(format!("https://{DOOR}/topics/curl{query}")))
    };
    let mut run_round = |round: &str, go_broker: &str| {
        std::thread::scope(|scope| {
            scope.spawn(|| poll("curl to send", || curl(&["--data", round], "").ok()));
            for load in &grpc {
                load.run(round);
            }
        });
        for queue in 0..4 {
            edge.connect()
                .send("edge", queue, "", format!("{round}{queue}").as_bytes())
                .expect("a response")
                .expect("stored");
        }
        writeln!(page.0.stdin.as_ref().expect("stdin is piped"), "{round}").expect("write to the page");
        assert_eq!(page_output.next().expect("the page runs").expect("a line"), "broker-a,broker-b");
        admin(&format!("topic create go-{round} --queues 4 --broker {go_broker}"));
        let mut go = Command::new(dir.join("go"));
        go.args([&format!("{}:8443", network.address(BALANCER)), &format!("go-{round}"), go_broker, USER, SECRET]);
        output(go.env("rocketmq.client.localOffsetStoreDir", dir.path())).expect("the Go client");
    };
    run_round("before", "broker-a");

    let mut load = Load::start_at(java, DOOR, &dir, 49);
    // HAProxy passes every connection to the first running node.
    for (fault, host) in [("the loss of a leader", leaders()[1]), ("the loss of the forwarding node", 0)] {
        load.wait_for_lock_renewals();
        servers[host].take().expect("the node is running").kill();
        load.wait_for_sends(20, fault);
    }
    load.drain();
    let history = load.finish();
    let mut violations = Violations::default();
    check_consumers(&history, &mut violations);
    assert!(violations.is_empty(), "{violations}");
    println!("Java: {}", history.progress());
    run_round("after", "broker-b");

    let copied = admin("consume edge --from first --idle 1m --count 8");
    assert_eq!(copied.lines().filter_map(|line| line.split(' ').next_back()).collect::<BTreeSet<_>>().len(), 8);
    poll("curl to read both messages", || {
        let read = |name| {
            curl(&["--no-buffer", "--max-time", "1"], &format!("?from=first&broker={name}"))
                .unwrap_or_else(|events| events)
        };
        let events = ["broker-a", "broker-b"].map(read).concat();
        (events.contains("\"before\"") && events.contains("\"after\"")).then_some(())
    });
    drop(page.0.stdin.take());
    assert!(page.0.wait().expect("wait for Chromium").success());
    servers.iter_mut().flatten().for_each(Server::assert_healthy);
}
