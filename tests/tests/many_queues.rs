//! Tests that queues are cheap: a queue needs no full-size ConsumeQueue file on disk, no memory mapping and no open
//! file descriptor.

use skylark_tests::{Connection, Frame, Options, Server, TempDir, soak};

const QUEUES: u32 = 8;
const IN_FLIGHT: usize = 64;

#[test]
fn many_queues_use_few_resources() {
    // At Apache RocketMQ's file size, each queue would take 6 MB: 48 GB for 1,000 topics and 480 GB for 10,000.
    let topics = if soak() { 10_000 } else { 1_000 };
    let tmp = TempDir::new();
    let mut server = Server::start(&tmp, &Options::default());
    let mut conn = server.connect();
    create(&mut conn, topics);
    fill(&mut conn, topics);
    check(&mut conn, topics);
    server.assert_healthy();
    let max_files = 4096;
    assert!(server.mappings() < max_files, "{} mappings", server.mappings());
    assert!(server.open_files() < max_files, "{} open files", server.open_files());
    drop(conn);
    assert!(server.stop().success());
    // Allow three 4 KiB blocks for each queue and its directory, plus the log and its preallocated space.
    let disk = tmp.disk_bytes();
    let limit = topics as u64 * u64::from(QUEUES) * 3 * 4096 + (256 << 20);
    assert!(disk < limit, "{} MiB on disk for {topics} topics", disk >> 20);

    let mut server = Server::start(&tmp, &Options::default());
    check(&mut server.connect(), topics);
    assert!(server.mappings() < max_files, "{} mappings after the restart", server.mappings());
    assert!(server.open_files() < max_files, "{} open files after the restart", server.open_files());
    server.assert_healthy();
}

fn name(topic: usize) -> String {
    format!("many-{topic}")
}

/// Creates the topics with pipelined requests. The broker responds only after it has saved the topic table, and
/// pipelining lets one save cover many topics.
fn create(conn: &mut Connection, topics: usize) {
    let mut in_flight = 0;
    for topic in 0..topics {
        conn.start_create_topic(&name(topic), QUEUES).expect("send the create-topic request");
        in_flight += 1;
        if in_flight == IN_FLIGHT {
            read_ok(conn);
            in_flight -= 1;
        }
    }
    (0..in_flight).for_each(|_| drop(read_ok(conn)));
}

fn read_ok(conn: &mut Connection) -> Frame {
    let response = conn.read_response().expect("response");
    assert_eq!(response.code, 0, "{}", response.remark);
    response
}

/// Sends one message to every queue.
fn fill(conn: &mut Connection, topics: usize) {
    let mut in_flight = 0;
    let read_ack = |conn: &mut Connection| assert_eq!(read_ok(conn).number("queueOffset"), 0);
    for topic in 0..topics {
        for queue in 0..QUEUES as i32 {
            conn.start_send(&name(topic), queue, "", name(topic).as_bytes()).expect("write the send request");
            in_flight += 1;
            if in_flight == IN_FLIGHT {
                read_ack(conn);
                in_flight -= 1;
            }
        }
    }
    for _ in 0..in_flight {
        read_ack(conn);
    }
}

/// Checks every queue of an evenly spaced sample of the topics.
fn check(conn: &mut Connection, topics: usize) {
    for topic in (0..topics).step_by(37).chain([topics - 1]) {
        for queue in 0..QUEUES as i32 {
            let records = conn.pull_all(&name(topic), queue, 0);
            let bodies: Vec<_> = records.iter().map(|record| record.body.as_slice()).collect();
            assert_eq!(bodies, [name(topic).as_bytes()], "queue {queue} of {}", name(topic));
        }
    }
}
