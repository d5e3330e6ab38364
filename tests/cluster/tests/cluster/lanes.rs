//! Tests lanes on replicated brokers: when a lane opens, and what it holds after a failover.

use skylark_core::config::Role;
use skylark_core::record::properties::{self, BRIDGE_AT, LANE, LANE_END};
use skylark_core::wire::body::lane::LaneState;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{Lane, Request, SendMessage};
use skylark_store::memory::ChunkSlice;
use skylark_test_cluster::World;

use crate::raft::{send, start_group, start_group_with};
use crate::raft_faults::{elect, followers};
use crate::replication::{message, pair, read};

const OPEN: Request<'_> = Request::Lane(Lane::Open { topic: "T", lane: "a", writer: "w", durable: true });

fn request(world: &mut World, broker: usize, request: Request<'_>) -> Option<Reply<ChunkSlice>> {
    world.request(broker, request);
    world.run(100);
    world.response()
}

fn code(reply: Option<Reply<ChunkSlice>>) -> Option<Code> {
    reply.map(|reply| reply.code())
}

/// Opens the lane, and returns its end and the position of its last entry.
#[track_caller]
fn open(world: &mut World, broker: usize) -> (u64, String) {
    let reply = request(world, broker, OPEN);
    let Some(Reply::Body(body)) = reply else { panic!("expected a lane's state, got {reply:?}") };
    let state = LaneState::decode(&body).expect("a valid body");
    (state.end, state.last.unwrap_or_default().position)
}

fn append(world: &mut World, broker: usize, end: u64, position: &str) -> Option<Code> {
    let text = properties::encode([(LANE, "a"), (LANE_END, &end.to_string()), (BRIDGE_AT, position)]);
    code(request(world, broker, Request::Send(SendMessage { properties: &text, ..message("T", position.as_bytes()) })))
}

fn assert_refuses_lanes(world: &mut World, replica: usize) {
    let read = Lane::Read { topic: "T", lane: "a", from: 0, max: 1 };
    let mark = Lane::Mark { topic: "T", lane: "a", end: 0, position: "p" };
    for lane_request in [OPEN, Request::Lane(read), Request::Lane(mark)] {
        assert_eq!(code(world.request(replica, lane_request)), Some(Code::SERVICE_NOT_AVAILABLE));
    }
}

#[test]
fn a_sync_master_opens_a_lane_only_once_the_slave_has_it() {
    let (mut world, master, slave) = pair(Role::SyncMaster, 0);
    assert_refuses_lanes(&mut world, slave);
    assert_eq!(open(&mut world, master), (0, String::new()));
    assert_eq!(append(&mut world, master, 0, "p0"), Some(Code::SUCCESS));

    world.bandwidth = Some(0);
    assert_eq!(append(&mut world, master, 1, "p1"), None);
    assert_eq!(request(&mut world, master, OPEN), None);
    world.run(5000);
    assert_eq!(code(world.response()), Some(Code::FLUSH_SLAVE_TIMEOUT));
    world.bandwidth = None;
    world.run(1000);
    assert_eq!(open(&mut world, master), (2, "p1".into()));

    world.isolate(slave, &[master]);
    assert_eq!(append(&mut world, master, 2, "p2"), Some(Code::SLAVE_NOT_AVAILABLE));
    assert_eq!(code(request(&mut world, master, OPEN)), Some(Code::SLAVE_NOT_AVAILABLE));
    world.blocked.clear();
    world.run(20_000);
    assert_eq!(open(&mut world, master), (3, "p2".into()));
    assert_eq!(read(&mut world, slave, "T").len(), 3);
}

#[test]
fn a_lane_continues_on_the_next_raft_leader() {
    let mut world = World::new();
    let members = start_group(&mut world, 3);
    let leader = elect(&mut world, &members);
    assert_refuses_lanes(&mut world, followers(&members, leader)[0]);
    open(&mut world, leader);
    assert_eq!(append(&mut world, leader, 0, "p0"), Some(Code::SUCCESS));
    let mark = Request::Lane(Lane::Mark { topic: "T", lane: "a", end: 1, position: "p1" });
    assert_eq!(request(&mut world, leader, mark), Some(Reply::Done));
    world.kill(leader);
    let next = elect(&mut world, &members);
    assert_eq!(append(&mut world, next, 2, "unopened"), Some(Code::LANE_CONFLICT));
    assert_eq!(open(&mut world, next), (2, "p1".into()));
    assert_eq!(append(&mut world, next, 2, "p2"), Some(Code::SUCCESS));
}

#[test]
fn the_raft_leader_renews_a_lane_for_its_followers() {
    let mut world = World::new();
    let members = start_group_with(&mut world, 3, |config| config.segment_size = Some(64 << 10));
    let leader = elect(&mut world, &members);
    open(&mut world, leader);
    assert_eq!(append(&mut world, leader, 0, "p0"), Some(Code::SUCCESS));
    for _ in 0..10 {
        send(&mut world, &[leader], &vec![7; 30_000]).expect("the leader stores the message");
    }
    world.run(140_000);
    world.kill(leader);
    let next = elect(&mut world, &members);
    assert_eq!(open(&mut world, next), (2, "p0".into()));
}

#[test]
fn a_lane_follows_the_truncation_of_a_raft_log() {
    let mut world = World::new();
    let members = start_group(&mut world, 3);
    let leader = elect(&mut world, &members);
    let others = followers(&members, leader);
    open(&mut world, leader);
    assert_eq!(append(&mut world, leader, 0, "p0"), Some(Code::SUCCESS));
    world.isolate(leader, &others);
    assert_eq!([append(&mut world, leader, 1, "lost"), append(&mut world, leader, 2, "lost")], [None, None]);
    assert_eq!(request(&mut world, leader, OPEN), None);
    world.run(6000);
    assert_eq!(code(world.response()), Some(Code::SYSTEM_ERROR), "uncommitted entries are never reported");

    let next = elect(&mut world, &others);
    assert_eq!(open(&mut world, next), (1, "p0".into()));
    assert_eq!(append(&mut world, next, 1, "p1"), Some(Code::SUCCESS));
    world.blocked.clear();
    world.run(10_000);

    // Only the first leader gets the next message, so it is the only node that can win the election after that.
    let third = followers(&others, next)[0];
    world.isolate(third, &[next, leader]);
    assert_eq!(send(&mut world, &[next], b"x").map(|(node, _)| node), Some(next));
    world.kill(next);
    world.blocked.clear();
    world.run(10_000);
    assert_eq!(append(&mut world, leader, 2, "late"), Some(Code::LANE_CONFLICT));
    assert_eq!(open(&mut world, leader), (2, "p1".into()));
    assert_eq!(append(&mut world, leader, 2, "p2"), Some(Code::SUCCESS));
}
