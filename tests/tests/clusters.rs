//! Tests `skylark cluster`, which starts a whole cluster as separate processes that can be killed individually.

use serde_json::Value;
use skylark::client::{Client, Consumer, OutgoingMessage, StartFrom};
use skylark_tests::{Connection, Server, TempDir, binary, metrics, pull_code, read_segments, wait_for};
use std::collections::BTreeSet;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_mins(1);

fn start(tmp: &TempDir, extra_args: &[&str]) -> Server {
    let dir = tmp.join("cluster").display().to_string();
    Server::start_node(tmp, &[&["cluster", "--dir", &dir, "--namesrv", "127.0.0.1:0"], extra_args].concat())
}

fn cluster_status(tmp: &TempDir) -> Output {
    let dir = tmp.join("cluster");
    Command::new(binary()).args(["cluster", "--status", "--json", "--dir"]).arg(dir).output().expect("run skylark")
}

fn brokers(tmp: &TempDir) -> Vec<Value> {
    let output = cluster_status(tmp);
    assert!(output.status.success(), "{output:?}");
    let state: Value = serde_json::from_slice(&output.stdout).expect("one line of JSON");
    state["brokers"].as_array().expect("brokers").clone()
}

fn find<'a>(brokers: &'a [Value], name: &str, role: &str) -> &'a Value {
    let found = brokers.iter().find(|broker| broker["name"] == name && broker["role"] == role);
    found.unwrap_or_else(|| panic!("no {role} of {name} in {brokers:?}"))
}

fn connect(broker: &Value) -> Connection {
    Connection::connect(broker["address"].as_str().expect("an address")).expect("connect to the broker")
}

fn send_signal(pid: &Value, signal: &str) {
    let pid = pid.as_u64().expect("a process id").to_string();
    assert!(Command::new("kill").args([signal, &pid]).status().is_ok_and(|status| status.success()));
}

#[test]
fn sync_slave_serves_messages_after_master_is_killed() {
    let tmp = TempDir::new();
    let cluster = start(&tmp, &["--preset", "sync"]);
    let all = brokers(&tmp);
    assert_eq!(all.len(), 4, "{all:?}");
    let master = find(&all, "broker-a", "master");
    let mut conn = connect(master);
    conn.create_topic("orders", 1);
    conn.send("orders", 0, "", b"one apple").expect("response").expect("the message is replicated");
    let slave = find(&all, "broker-a", "slave");
    wait_for("the slave to have the topic", TIMEOUT, || {
        connect(slave).topics()["topicConfigTable"].get("orders").map(drop)
    });
    let ids = Connection::connect(&cluster.namesrv).expect("connect").route("orders", "broker-a");
    println!("| role | id | accepts sends | serves pulls | stores messages |");
    for (broker, store, id, writable) in [(master, "broker-a", "0", true), (slave, "broker-a-slave-1", "1", false)] {
        assert_eq!(ids[id], broker["address"].as_str().expect("an address"));
        assert_eq!(broker["id"].to_string(), id);
        let mut conn = connect(broker);
        let readable = conn.pull("orders", 0, 0, 32, "*").is_ok_and(|pulled| pulled.code == pull_code::FOUND);
        let log = read_segments(&tmp.join("cluster").join(store));
        let stored = log.values().any(|bytes| bytes.windows(9).any(|part| part == b"one apple"));
        let sent = conn.send("orders", 0, "", b"two pears").expect("response").is_ok();
        println!("| {} | {id} | {sent} | {readable} | {stored} |", broker["role"]);
        assert_eq!((sent, readable, stored), (writable, true, true));
    }
    let address = master["address"].as_str().expect("an address");
    let lag = metrics(address);
    let lag = lag.lines().find(|line| line.starts_with("skylark_slave_behind_bytes{"));
    assert!(lag.is_some_and(|line| line.ends_with(" 0")), "{lag:?}");
    let args = ["admin", "haStatus", "-o", "json", "-b", address];
    let output = Command::new(binary()).args(args).output().expect("run skylark").stdout;
    let output: Value = serde_json::from_slice(&output).expect("JSON");
    assert_eq!((&output[0]["inSyncSlaves"], &output[0]["mostBehind"]), (&1.into(), &0.into()), "{output}");
    send_signal(&master["pid"], "-KILL");
    wait_for("the cluster status to drop the master", TIMEOUT, || (brokers(&tmp).len() == 3).then_some(()));
    // Move the master's store away until its restart, to show that the slave serves the messages from its own store.
    let store = tmp.join("cluster/broker-a");
    let lost = tmp.join("lost");
    std::fs::rename(&store, &lost).expect("move the store away");
    let mut conn = connect(slave);
    let pulled = wait_for("the slave to serve the message", TIMEOUT, || {
        conn.pull("orders", 0, 0, 32, "*").ok().filter(|pulled| pulled.code == pull_code::FOUND)
    });
    assert_eq!(pulled.max, 2);
    // Restart the killed master from the config file that `skylark cluster` wrote.
    std::fs::rename(&lost, &store).expect("move the store back");
    let file = tmp.join("cluster/broker-a.conf").display().to_string();
    let restarted = Server::start_node(&tmp, &["broker", "--config", &file]);
    assert_eq!(restarted.connect().max_offset("orders", 0), 2);
    assert!(restarted.stop().success());
    assert!(cluster.stop().success());
    assert!(all.iter().all(|broker| Connection::connect(broker["address"].as_str().expect("an address")).is_err()));
    let status = cluster_status(&tmp);
    assert!(
        !status.status.success() && String::from_utf8_lossy(&status.stderr).contains("no cluster is running"),
        "{status:?}"
    );
}

/// Clients find messages through any NameServer, and producers switch to the other master when one is killed.
#[test]
fn clients_use_any_namesrv_and_survive_loss_of_a_master() {
    let tmp = TempDir::new();
    let file = tmp.join("whole.conf");
    std::fs::write(&file, "namesrvs=3\nmasters=2\nslaves=1\nbrokerRole=SYNC_MASTER\n").expect("write the file");
    let cluster = start(&tmp, &[file.to_str().expect("a path")]);
    let all = brokers(&tmp);
    assert_eq!((cluster.namesrv.split(';').count(), all.len()), (3, 4));
    // Slaves synchronize topics only every few seconds, so wait for each slave to have the topic.
    for name in ["broker-a", "broker-b"] {
        connect(find(&all, name, "master")).create_topic("whole", 4);
        let mut slave = connect(find(&all, name, "slave"));
        wait_for("the slave to have the topic", TIMEOUT, || slave.topics()["topicConfigTable"].get("whole").map(drop));
    }
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let mut names = cluster.namesrv.split(';').rev();
        let namesrv_a = names.next().expect("the last NameServer");
        let namesrv_b = names.next().expect("another NameServer");
        let mut clients = Vec::new();
        for name in [namesrv_a, namesrv_b, namesrv_a, namesrv_b] {
            clients.push(Client::connect(name).await.expect("connect"));
        }
        let producers = [&clients[0], &clients[1]].map(|client| client.producer("P").expect("valid producer group"));
        let mut seen = BTreeSet::new();
        for number in 0..16 {
            let message = OutgoingMessage::new("whole", format!("{number}"));
            producers[number % 2].send(message).await.expect("send succeeds");
        }
        send_signal(&find(&all, "broker-b", "master")["pid"], "-KILL");
        let killed = Instant::now();
        for number in 16..32 {
            let message = OutgoingMessage::new("whole", format!("{number}"));
            let sent = producers[number % 2].send(message).await.expect("send succeeds");
            assert_eq!(&*sent.queue.broker, "broker-a");
            if number == 16 {
                println!("a producer switched to the other master {:?} after the kill", killed.elapsed());
            }
        }
        // The killed master's messages stay readable, but its slave accepts no sends.
        let mut slave = connect(find(&all, "broker-b", "slave"));
        let refused = slave.send("whole", 0, "", b"no").expect("response").expect_err("a slave must refuse sends");
        assert_eq!(refused.code, 14, "{refused:?}");
        let [mut first, mut second] = [&clients[2], &clients[3]]
            .map(|client| client.consumer("G", "whole").from(StartFrom::First).start().expect("valid consumer group"));
        while seen.len() < 32 {
            let message = tokio::time::timeout(TIMEOUT, async {
                tokio::select! {
                    message = first.next() => message,
                    message = second.next() => message,
                }
            });
            let message = message.await.expect("a message arrives in time").expect("the consumer is open");
            seen.insert(message.text().expect("UTF-8 text").to_owned());
        }
        println!(
            "the consumers had all messages, including those only on the slave, {:?} after the kill",
            killed.elapsed()
        );
        let mut namesrv = Connection::connect(namesrv_a).expect("connect");
        wait_for("the NameServer to remove the master", TIMEOUT, || {
            (!namesrv.route("whole", "broker-b").contains_key("0")).then_some(())
        });
        println!("the NameServer removed the master {:?} after the kill", killed.elapsed());
    });
    assert!(cluster.stop().success());
}

/// Six consumers in one group each own one queue, and all of them process a message at the same time.
#[test]
fn consumers_process_disjoint_queues_concurrently() {
    let tmp = TempDir::new();
    let cluster = start(&tmp, &["--preset", "single"]);
    let mut conn = connect(&brokers(&tmp)[0]);
    conn.create_topic("work", 6);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let mut clients = Vec::new();
        let mut consumers = Vec::new();
        for _ in 0..6 {
            let client = Client::connect(&cluster.namesrv).await.expect("connect");
            let consumer = client.consumer("G", "work").from(StartFrom::First);
            consumers.push(consumer.start().expect("valid consumer group"));
            clients.push(client);
        }
        wait_for("the rebalance to finish", TIMEOUT, || {
            let queues: Vec<_> = consumers.iter().map(Consumer::assigned).collect();
            let all: BTreeSet<_> = queues.iter().flatten().map(|queue| queue.id).collect();
            (all.len() == 6 && queues.iter().all(|queues| queues.len() == 1)).then_some(())
        });
        for queue in 0..6 {
            conn.send("work", queue, "", queue.to_string().as_bytes()).expect("response").expect("send succeeds");
        }
        // No message is acknowledged until every consumer has received one.
        let mut unacked = Vec::new();
        for consumer in &mut consumers {
            let message = tokio::time::timeout(TIMEOUT, consumer.next()).await;
            unacked.push(message.expect("a message arrives").expect("the consumer is open"));
        }
        let bodies: Vec<_> = unacked.iter().map(|message| message.text().expect("UTF-8 text")).collect();
        let queues: Vec<_> = consumers.iter().map(|consumer| consumer.assigned()[0].id.to_string()).collect();
        assert_eq!(bodies, queues, "each consumer receives the message of its own queue");
    });
    assert!(cluster.stop().success());
}

#[test]
fn raft_group_starts_from_standalone_store() {
    let tmp = TempDir::new();
    let cluster = start(&tmp, &["--preset", "single"]);
    let mut conn = connect(&brokers(&tmp)[0]);
    conn.create_topic("orders", 1);
    conn.send("orders", 0, "", b"one apple").expect("response").expect("send succeeds");
    assert!(cluster.stop().success());
    for _ in 0..2 {
        let cluster = start(&tmp, &["--preset", "raft"]);
        wait_for("a Raft leader", TIMEOUT, || {
            let roles = brokers(&tmp);
            let count = |role| roles.iter().filter(|broker| broker["role"] == role).count();
            ((count("leader"), count("follower")) == (1, 2)).then_some(())
        });
        for node in brokers(&tmp) {
            let mut node = connect(&node);
            wait_for("a node to have the topic", TIMEOUT, || node.topics()["topicConfigTable"].get("orders").map(drop));
            wait_for("a node to have the message", TIMEOUT, || (node.max_offset("orders", 0) == 1).then_some(()));
        }
        assert!(cluster.stop().success());
    }
}

#[test]
fn raft_ports_are_reserved_before_their_nodes_start() {
    let tmp = TempDir::new();
    let config = tmp.join("cluster/broker-a-n0.conf");
    let log = tmp.join("cluster/broker-a-n0.log");
    std::fs::create_dir(tmp.join("cluster")).expect("create the directory");
    // The command opens the first node's log after it has picked the ports, and blocks until this FIFO has a reader.
    nix::unistd::mkfifo(&log, nix::sys::stat::Mode::S_IRWXU).expect("create the FIFO");
    std::thread::scope(|scope| {
        let cluster = scope.spawn(|| start(&tmp, &["--preset", "raft"]));
        let peers = wait_for("the Raft ports", TIMEOUT, || {
            let text = std::fs::read_to_string(&config).ok()?;
            Some(text.split_once("dLegerPeers=")?.1.split_once('\n')?.0.to_owned())
        });
        let is_free = |peer: &str| {
            let socket = tokio::net::TcpSocket::new_v4().expect("create a socket");
            socket.bind(peer["n0-".len()..].parse().expect("an address")).is_ok()
        };
        let free: Vec<bool> = peers.split(';').map(is_free).collect();
        let _reader = std::fs::File::open(&log).expect("open the FIFO");
        assert!(cluster.join().expect("the cluster starts").stop().success());
        assert_eq!(free, [false; 3], "{peers}");
    });
}

#[test]
fn master_slave_presets_replicate_as_documented() {
    for (preset, slaves) in [("masters", 0), ("async", 2), ("sync", 2)] {
        let tmp = TempDir::new();
        let cluster = start(&tmp, &["--preset", preset]);
        let all = brokers(&tmp);
        assert_eq!(all.len(), 2 + slaves, "{preset}: {all:?}");
        for name in ["broker-a", "broker-b"] {
            let mut master = connect(find(&all, name, "master"));
            master.create_topic("orders", 1);
            master.send("orders", 0, "", name.as_bytes()).expect("response").expect("send succeeds");
            if slaves > 0 {
                let mut slave = connect(find(&all, name, "slave"));
                wait_for("the slave to have the topic", TIMEOUT, || {
                    slave.topics()["topicConfigTable"].get("orders").map(drop)
                });
                wait_for("the slave to have the message", TIMEOUT, || {
                    (slave.max_offset("orders", 0) == 1).then_some(())
                });
            }
        }
        match preset {
            "masters" => check_messages_return_after_restart(&tmp, &all),
            "async" => check_async_master_loses_unreplicated(&tmp, &all),
            _ => check_sync_master_reports_slave_failure(&all),
        }
        assert!(cluster.stop().success());
    }
}

/// Restarts a killed broker from the config file that `skylark cluster` wrote for it.
fn restart_broker(tmp: &TempDir, name: &str) -> Server {
    let file = tmp.join("cluster").join(format!("{name}.conf")).display().to_string();
    Server::start_node(tmp, &["broker", "--config", &file])
}

/// Checks that the messages of a killed master without slaves are readable again after it restarts.
fn check_messages_return_after_restart(tmp: &TempDir, all: &[Value]) {
    let killed = find(all, "broker-b", "master");
    send_signal(&killed["pid"], "-KILL");
    let address = killed["address"].as_str().expect("an address");
    wait_for("the broker to exit", TIMEOUT, || Connection::connect(address).is_err().then_some(()));
    connect(find(all, "broker-a", "master")).send("orders", 0, "", b"2").expect("response").expect("send succeeds");
    assert_eq!(restart_broker(tmp, "broker-b").connect().pull_all("orders", 0, 0)[0].body, b"broker-b");
}

/// Checks that an async master acknowledges messages that its slave does not have, so that a failover loses them.
fn check_async_master_loses_unreplicated(tmp: &TempDir, all: &[Value]) {
    const UNREPLICATED: i64 = 7;
    let master = find(all, "broker-a", "master");
    let slave = find(all, "broker-a", "slave");
    send_signal(&slave["pid"], "-KILL");
    let mut conn = connect(master);
    for _ in 0..UNREPLICATED {
        conn.send("orders", 0, "", b"alone").expect("response").expect("acknowledged without the slave");
    }
    let sent = conn.max_offset("orders", 0);
    send_signal(&master["pid"], "-KILL");
    let lost = sent - restart_broker(tmp, "broker-a-slave-1").connect().max_offset("orders", 0);
    println!("the slave of an async master lacks {lost} of {sent} acknowledged messages");
    assert_eq!(lost, UNREPLICATED);
}

/// Returns whether every thread of a process is stopped.
fn is_stopped(pid: &Value) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("process is running");
    let mut states = threads.map(|thread| std::fs::read_to_string(thread.expect("a thread").path().join("stat")));
    // The state follows the parenthesized process name.
    states.all(|state| state.is_ok_and(|state| state.rsplit(") ").next().is_some_and(|rest| rest.starts_with('T'))))
}

/// Checks that a sync master stores a message even if its slave does not confirm it, and reports the missing
/// confirmation in the response code.
fn check_sync_master_reports_slave_failure(all: &[Value]) {
    let mut master = connect(find(all, "broker-a", "master"));
    let slave = find(all, "broker-a", "slave");
    // FLUSH_SLAVE_TIMEOUT while the slave is stopped, and SLAVE_NOT_AVAILABLE after it is killed.
    for (signal, code) in [("-STOP", 12), ("-KILL", 11)] {
        send_signal(&slave["pid"], signal);
        if signal == "-STOP" {
            // SIGSTOP stops threads one at a time, and a thread that is still running would acknowledge the message.
            wait_for("the slave to stop", TIMEOUT, || is_stopped(&slave["pid"]).then_some(()));
        } else {
            let address = find(all, "broker-a", "master")["address"].as_str().expect("an address");
            wait_for("the master to detect the lost slave", TIMEOUT, || {
                (!metrics(address).contains("skylark_slave_behind_bytes{")).then_some(())
            });
        }
        let refusal = master.send("orders", 0, "", b"alone").expect("response").expect_err("the slave cannot confirm");
        assert_eq!(refusal.code, code, "{refusal:?}");
    }
    assert_eq!(master.max_offset("orders", 0), 3);
}

#[test]
fn commands_report_and_search_a_broker_with_one_replica_left() {
    let tmp = TempDir::new();
    let cluster = start(&tmp, &["--preset", "sync"]);
    let all = brokers(&tmp);
    let run = |line: &str| {
        let output = Command::new(binary()).args(line.split(' ')).args(["-n", &cluster.namesrv]).output().expect("run");
        let text = |bytes| String::from_utf8(bytes).expect("text");
        (text(output.stdout), text(output.stderr))
    };
    run("topic create t --queues 1");
    wait_for("a replicated message on broker-a", TIMEOUT, || {
        let (sent, _) = run("produce t 1 2 --key k");
        sent.lines().any(|line| line.starts_with("SEND_OK") && line.contains("/broker-a/")).then_some(())
    });
    wait_for("the slave to have the topic", TIMEOUT, || {
        connect(find(&all, "broker-a", "slave")).topics()["topicConfigTable"].get("t").map(drop)
    });
    send_signal(&find(&all, "broker-a", "master")["pid"], "-KILL");
    send_signal(&find(&all, "broker-b", "slave")["pid"], "-KILL");
    wait_for("the slave's messages", TIMEOUT, || run("query t --key k").0.contains("t/broker-a/").then_some(()));
    wait_for("an error about the missing replica", TIMEOUT, || {
        let (_, stderr) = run("produce t 3 4 --quiet --timeout 10s");
        stderr.contains("but can still lose it: SLAVE_NOT_AVAILABLE").then_some(())
    });
}

#[test]
fn every_broker_serves_the_vip_channel() {
    let tmp = TempDir::new();
    let _cluster = start(&tmp, &[]);
    let all = brokers(&tmp);
    assert!(all.len() >= 2);
    for broker in all {
        let mut vip: std::net::SocketAddr =
            broker["address"].as_str().and_then(|at| at.parse().ok()).expect("an address");
        vip.set_port(vip.port() - 2);
        let output = Command::new(binary()).args(["admin", "brokerStatus", "-b", &vip.to_string()]).output();
        assert!(output.as_ref().is_ok_and(|output| output.status.success()), "{output:?}");
    }
}

#[test]
fn cluster_file_defines_topology() {
    let tmp = TempDir::new();
    let file = tmp.join("small.conf");
    std::fs::write(&file, "# Trial\r\nnamesrvs = 2\r\nmasters = 3\r\nslaves=0\r\ndefaultTopicQueueNums=3\r\n")
        .expect("write the file");
    let cluster = start(&tmp, &[file.to_str().expect("a path")]);
    assert_eq!(cluster.namesrv.split(';').count(), 2, "{}", cluster.namesrv);
    let all = brokers(&tmp);
    let names: Vec<_> = all.iter().map(|broker| broker["name"].as_str().expect("a name")).collect();
    assert_eq!(names, ["broker-a", "broker-b", "broker-c"]);
    assert!(cluster.stop().success());
    // The brokers must exit when `skylark cluster` exits, even if it is killed with SIGKILL.
    let cluster = start(&tmp, &["--preset", "single"]);
    let broker = brokers(&tmp).remove(0);
    cluster.kill();
    let address = broker["address"].as_str().expect("an address");
    wait_for("the broker to exit", TIMEOUT, || Connection::connect(address).is_err().then_some(()));
    std::fs::write(&file, "slave=1\n").expect("write the file");
    let output = Command::new(binary()).arg("cluster").arg(&file).output().expect("run skylark");
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("small.conf:1"), "{output:?}");
}
