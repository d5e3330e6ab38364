//! Tests which nodes a Raft group of real processes admits, how it protects their connections, and how it reports their
//! health.

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::Value;
use skylark_tests::{Cluster, Connection, Server, binary, wait_for};

const TIMEOUT: Duration = Duration::from_mins(1);
const GET_BROKER_CLUSTER_INFO: i32 = 106;

/// Waits until one of the group's processes has logged `text`.
fn wait_for_log(group: &Cluster, text: &str) {
    wait_for(text, TIMEOUT, || group.namesrv.stderr().contains(text).then_some(()));
}

/// Sends `body` to queue 0 of topic `T` on the leader, and returns the message's offset.
fn send(group: &Cluster, body: &[u8]) -> i64 {
    wait_for("a successful send", TIMEOUT, || {
        Some(group.node(group.leader()).connect().send("T", 0, "", body).ok()?.ok()?.1)
    })
}

/// Creates topic `T` and sends one message.
fn seed(group: &Cluster, body: &[u8]) {
    group.node(group.leader()).connect().create_topic("T", 1);
    send(group, body);
}

fn wait_for_messages(group: &Cluster, id: usize, count: i64) {
    let mut conn = group.node(id).connect();
    wait_for("the node to have all messages", TIMEOUT, || {
        conn.topics()["topicConfigTable"].get("T")?;
        (conn.max_offset("T", 0) == count).then_some(())
    });
}

fn admin(group: &Cluster, args: &[&str]) -> Option<Value> {
    let mut command = Command::new(binary());
    let output = command.arg("admin").args(args).args(["-o", "json", "-n", &group.namesrv.namesrv]).output();
    serde_json::from_slice(&output.expect("run skylark").stdout).ok()
}

/// Returns the HTTP response to `GET /readyz`.
fn readiness(server: &Server) -> String {
    let mut response = String::new();
    let mut stream = TcpStream::connect(&server.broker).expect("connect");
    stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").expect("send the request");
    stream.read_to_string(&mut response).expect("read the response");
    response
}

/// Waits until node `id` reports `reason` for not being ready and has left the routes. Checks that it refuses reads.
fn wait_until_excluded(group: &Cluster, id: usize, reason: &str) {
    let server = group.node(id);
    wait_for_log(group, reason);
    assert!(readiness(server).starts_with("HTTP/1.1 503") && readiness(server).contains(reason));
    wait_for("the node to leave the routes", TIMEOUT, || {
        let mut namesrv = Connection::connect(&group.namesrv.namesrv).ok()?;
        let info = namesrv.call(GET_BROKER_CLUSTER_INFO, &[], &[]).ok()?.body;
        (!String::from_utf8_lossy(&info).contains(&server.broker)).then_some(())
    });
    assert!(server.connect().pull("T", 0, 0, 32, "*").is_err_and(|error| error.to_string().contains(reason)));
}

/// Waits until all three nodes have saved a group ID, checks that they agree, and returns the ID.
fn group_id(group: &Cluster) -> String {
    let ids = [0, 1, 2].map(|id| {
        wait_for("the group ID to be saved", TIMEOUT, || {
            let file = fs::read(group.dir.join(&format!("n{id}/config/replica.json"))).ok()?;
            Some(serde_json::from_slice::<Value>(&file).ok()?["groupId"].as_str()?.to_owned())
        })
    });
    assert!(ids.iter().all(|id| *id == ids[0]), "{ids:?}");
    ids[0].clone()
}

#[test]
fn store_of_a_group_with_the_same_name_is_refused() {
    // The other group gets the longer log, with which its node could win an election.
    let mut other = Cluster::raft(3);
    seed(&other, b"foreign");
    for _ in 0..20 {
        send(&other, b"foreign");
    }
    let mut group = Cluster::raft(3);
    seed(&group, b"own");
    let swapped = (group.leader() + 1) % 3;
    wait_for_messages(&other, swapped, 21);
    other.stop(swapped);
    group.stop(swapped);
    let dir = group.store(swapped);
    fs::remove_dir_all(&dir).expect("delete the store");
    fs::rename(other.store(swapped), &dir).expect("move the store");
    drop(other);

    group.start(swapped);
    wait_for_log(&group, &format!("the store of n{swapped} belongs to another Raft group"));
    wait_until_excluded(&group, swapped, "its store or settings do not match");
    let count = send(&group, b"own") + 1;
    group.stop(swapped);
    fs::remove_dir_all(&dir).expect("delete the store");
    group.start(swapped);
    for id in 0..3 {
        wait_for_messages(&group, id, count);
        assert!(group.node(id).connect().pull_all("T", 0, 0).iter().all(|record| *record.body == *b"own"));
    }
    group_id(&group);
}

#[test]
fn stores_without_a_group_id_agree_on_one() {
    let mut group = Cluster::raft(3);
    seed(&group, b"before");
    let first = group_id(&group);
    (0..3).for_each(|id| wait_for_messages(&group, id, 1));
    for id in 0..3 {
        group.stop(id);
        let file = group.dir.join(&format!("n{id}/config/replica.json"));
        let text = fs::read_to_string(&file).expect("read replica.json");
        fs::write(&file, text.lines().filter(|line| !line.contains("\"group")).collect::<String>()).expect("write");
        fs::remove_file(file.with_extension("json.crc")).expect("delete the checksum");
    }
    // The third node misses the agreement.
    (0..2).for_each(|id| group.start(id));
    let count = send(&group, b"after") + 1;
    group.start(2);
    wait_for_messages(&group, 2, count);
    assert_ne!(group_id(&group), first);
}

#[test]
fn node_with_a_different_setting_is_refused_by_the_setting_name() {
    let mut group = Cluster::raft(3);
    seed(&group, b"first");
    let changed = (group.leader() + 1) % 3;
    for setting in ["brokerName=other", "mappedFileSizeCommitLog=67108864"] {
        group.stop(changed);
        fs::remove_dir_all(group.store(changed)).expect("delete the store");
        group.settings = setting.into();
        group.start(changed);
        wait_for_log(&group, &format!("n{changed} has {setting}, but this broker has"));
        send(&group, b"next");
        assert!(readiness(group.node(changed)).starts_with("HTTP/1.1 503"));
    }
}

#[test]
fn removed_member_that_restarts_does_not_serve() {
    let mut group = Cluster::raft(3);
    seed(&group, b"first");
    let removed = (group.leader() + 1) % 3;
    wait_for_messages(&group, removed, 1);
    group.stop(removed);
    wait_for("the member to be removed", TIMEOUT, || {
        admin(&group, &["removeMember", "-b", &group.node(group.leader()).broker, "-m", &format!("n{removed}")])
    });
    group.start(removed);
    wait_until_excluded(&group, removed, "this node was removed from its Raft group");
}

#[test]
fn status_names_the_leader_and_the_missing_members() {
    let mut group = Cluster::raft(3);
    seed(&group, b"first");
    let status = |group: &Cluster, is_expected: &dyn Fn(&Value) -> bool| {
        wait_for("the expected haStatus", TIMEOUT, || admin(group, &["haStatus"])?.get(0).cloned().filter(is_expected))
    };
    let healthy = status(&group, &|row| row["toleratedFailures"] == 1 && row["leader"].is_string());
    assert!(healthy["term"].as_u64() > Some(0), "{healthy}");
    let leader = group.leader();
    let first = (leader + 1) % 3;
    let second = (leader + 2) % 3;
    group.kill(first);
    let missing = format!("n{first}: unreachable, last contact ");
    let degraded = status(&group, &|row| row["members"].as_str().is_some_and(|members| members.contains(&missing)));
    assert_eq!(degraded["toleratedFailures"], 0);
    assert!(degraded["members"].as_str().is_some_and(|members| members.contains(", lag ")), "{degraded}");
    wait_for_log(&group, &missing);
    let ready = readiness(group.node(leader));
    assert!(
        ready.contains("\r\nok\nleader: n") && ready.contains("tolerated failures: 0") && ready.contains(&missing),
        "{ready}"
    );

    group.kill(second);
    status(&group, &|row| row["master"].is_null() && row["leader"].is_null() && row["term"].is_u64());
}

const CREDENTIALS: &str = r#"innerClientAuthenticationCredentials={"accessKey":"inner","secretKey":"right"}"#;

#[test]
fn node_without_the_credentials_gets_no_data() {
    // This test covers guarantee SEC-5.
    let mut group = Cluster::builder().raft(3).settings(CREDENTIALS).start();
    seed(&group, b"first");
    let outsider = (group.leader() + 1) % 3;
    let mut count = 1;
    wait_for_messages(&group, outsider, 1);
    for (settings, message) in [
        (r#"innerClientAuthenticationCredentials={"accessKey":"inner","secretKey":"wrong"}"#, "authentication failed"),
        ("", "the peer has no innerClientAuthenticationCredentials"),
    ] {
        group.stop(outsider);
        group.settings = settings.into();
        group.start(outsider);
        wait_for_log(&group, &format!("rejected a replication connection: {message}"));
        count = send(&group, b"private") + 1;
        assert!(readiness(group.node(outsider)).contains("leader: none"));
        assert!(group.node(outsider).connect().max_offset("T", 0) <= 1);
    }
    group.stop(outsider);
    group.settings = CREDENTIALS.into();
    group.start(outsider);
    wait_for_messages(&group, outsider, count);
}

/// Starts a TCP relay to `target` that appends all bytes to `captured`, and returns the relay's address.
fn start_relay(target: String, captured: Arc<Mutex<Vec<u8>>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("local address").to_string();
    let copy = move |mut from: TcpStream, mut to: TcpStream| {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            captured.lock().expect("lock").extend(&buffer[..len]);
            if to.write_all(&buffer[..len]).is_err() {
                break;
            }
        }
        drop(to.shutdown(std::net::Shutdown::Both));
    };
    std::thread::spawn(move || {
        for inbound in listener.incoming().flatten() {
            let Ok(outbound) = TcpStream::connect(&target) else { continue };
            for (from, to) in [(&inbound, &outbound), (&outbound, &inbound)] {
                let from = from.try_clone().expect("clone");
                let to = to.try_clone().expect("clone");
                let copy = copy.clone();
                std::thread::spawn(move || copy(from, to));
            }
        }
    });
    address
}

#[test]
fn tls_leaves_no_plaintext_on_the_raft_port() {
    const TLS: &str = r#"tls.enable=true
tls.client.authServer=false
innerClientAuthenticationCredentials={"accessKey":"inner-access-key","secretKey":"right"}"#;
    let mut group = Cluster::raft(3);
    seed(&group, b"first");
    let captured = Arc::new(Mutex::new(Vec::new()));
    let direct = group.peers.clone();
    let relay = |peer: &String| format!("{}{}", &peer[..3], start_relay(peer[3..].into(), Arc::clone(&captured)));
    let relayed: Vec<String> = direct.iter().map(relay).collect();
    // The run without TLS shows that the relays see the message.
    for settings in ["", TLS] {
        (0..3).for_each(|id| group.stop(id));
        captured.lock().expect("lock").clear();
        group.settings = settings.into();
        for (id, own) in direct.iter().enumerate() {
            group.peers.clone_from(&relayed);
            group.peers[id].clone_from(own);
            group.start(id);
        }
        let count = send(&group, b"confidential body") + 1;
        (0..3).for_each(|id| wait_for_messages(&group, id, count));
        let text = String::from_utf8_lossy(&captured.lock().expect("lock")).into_owned();
        assert!(!text.is_empty() && !text.contains("inner-access-key"));
        assert_eq!(text.contains("confidential body"), settings.is_empty());
    }
}
