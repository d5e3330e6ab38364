//! Tests that the offsets and the lag of a lite group reach its replicas, and survive a Raft failover.

use skylark_core::config::Role;
use skylark_core::record::Record;
use skylark_core::wire::body::ConsumeStats;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{Body, Group, Lite, Pop, QueueRef, Request, SendMessage};
use skylark_test_cluster::World;

use crate::raft::start_group;
use crate::raft_faults::{elect, followers};
use crate::replication::{message, pair};

fn call(world: &mut World, broker: usize, request: Request<'_>) {
    assert_eq!(world.request(broker, request).map(|reply| reply.code()), Some(Code::SUCCESS));
}

/// Joins the wildcard group and pops. Returns the bodies and the receipt handle.
fn pop(world: &mut World, broker: usize) -> (Vec<String>, String) {
    let join = br#"{"subscriptionSet":[{"action":"COMPLETE_ADD","clientId":"c","group":"G","topic":"T"}]}"#;
    call(world, broker, Request::Lite(Lite::Subscribe { changes: Body(join) }));
    let client = "c";
    let born_at = None;
    let attempt = None;
    let pop =
        Lite::Receive { client, group: "G", topic: "T", max: 32, invisible_ms: 60_000, poll_ms: 0, born_at, attempt };
    let Some(Reply::Generic(response)) = world.request(broker, Request::Lite(pop)) else { panic!("no pop response") };
    let records = response.slices.iter().map(|slice| Record::parse(slice.as_ref()).expect("a record").0);
    (records.map(|record| String::from_utf8_lossy(record.body).into()).collect(), format!("0 {}", response.fields[0].1))
}

/// Sends three messages to a wildcard group, which pops all of them and acknowledges the first.
fn consume_one_of_three(world: &mut World, master: usize) {
    let group = br#"{"groupName":"G","attributes":{"+lite.bind.topic":"T","+lite.sub.wildcard":"true"}}"#;
    call(world, master, Request::Group(Group::Update { config: Body(group) }));
    for body in ["a0", "a1", "b0"] {
        let properties = format!("__LITE_TOPIC\u{1}{}\u{2}", &body[..1]);
        call(world, master, Request::Send(SendMessage { properties: &properties, ..message("T", body.as_bytes()) }));
    }
    let (bodies, receipt) = pop(world, master);
    assert_eq!(bodies, ["a0", "a1", "b0"]);
    let queue = QueueRef { topic: "T", queue_id: 0 };
    call(world, master, Request::Pop(Pop::Ack { group: "G", queue, receipt: &receipt, offset: 0, lite: Some("a") }));
}

fn lag(world: &mut World, broker: usize) -> i64 {
    let request = Request::ConsumeStats { group: "G", topic: None, topics: None };
    let Some(Reply::Body(body)) = world.request(broker, request) else { panic!("no consume stats") };
    ConsumeStats::decode(&body).expect("consume stats").queues.iter().map(|(_, at)| at.broker - at.consumer).sum()
}

#[test]
fn a_new_leader_delivers_exactly_the_unacknowledged_lite_messages() {
    // This test covers guarantee DEL-1.
    let mut world = World::new();
    let members = start_group(&mut world, 3);
    let leader = elect(&mut world, &members);
    consume_one_of_three(&mut world, leader);
    world.run(500);
    let others = followers(&members, leader);
    assert_eq!(lag(&mut world, others[0]), 2);
    world.kill(leader);
    let leader = elect(&mut world, &others);
    assert_eq!(pop(&mut world, leader).0, ["a1", "b0"]);
}

#[test]
fn a_slave_gets_the_offsets_of_a_lite_group() {
    let (mut world, master, slave) = pair(Role::AsyncMaster, 1);
    consume_one_of_three(&mut world, master);
    world.run(15_000);
    assert_eq!(lag(&mut world, slave), 2);
}
