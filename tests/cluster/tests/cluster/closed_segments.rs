//! Tests that replicas follow a master that closes a segment by age, without receiving its padding.

use skylark_core::config::{BrokerConfig, Role};
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::Request;
use skylark_test_cluster::World;

use crate::raft::{send, start_group_with};
use crate::replication::{message, pair_with, read};

const SEGMENT: u64 = 256 << 20;

fn close_each_minute(config: &mut BrokerConfig) {
    config.segment_size = Some(SEGMENT);
    config.retention.reserved_hours = Some(0);
    config.retention.min_open_ms = 60_000;
    config.max_gap = 1 << 20;
}

/// Sends until `master` has closed two segments. The padding of one would take over 20 s at this bandwidth.
fn send_through_two_closings(world: &mut World, master: usize) -> usize {
    world.bandwidth = Some(10_000);
    let mut count = 0;
    while world.as_broker(master).status().visible.0 < 2 * SEGMENT {
        assert!(count < 2000, "no segment was closed");
        world.request(master, Request::Send(message("T", b"x")));
        world.run(2000);
        let reply = world.response();
        assert!(matches!(&reply, Some(Reply::Sent(sent)) if sent.code == Code::SUCCESS), "send {count}: {reply:?}");
        count += 1;
    }
    count
}

#[test]
fn sync_slave_stays_in_sync_across_a_closed_segment() {
    let (mut world, master, slave) = pair_with(Role::SyncMaster, 0, close_each_minute);
    let count = send_through_two_closings(&mut world, master);
    assert_eq!(read(&mut world, slave, "T").len(), count);

    let late = world.broker(&[0], |config| {
        config.name = "m".into();
        config.role = Role::Slave;
        config.id = 2;
        close_each_minute(config);
    });
    world.run(15_000);
    assert_eq!(read(&mut world, late, "T").len(), count);
    assert_eq!(world.resyncs, []);
}

#[test]
fn raft_group_commits_across_a_closed_segment() {
    let mut world = World::new();
    let members = start_group_with(&mut world, 3, close_each_minute);
    world.run(5000);
    let (leader, _) = send(&mut world, &members, b"x").expect("a leader is elected");
    let away = members.iter().copied().find(|member| *member != leader).expect("a follower");
    world.isolate(away, &members);
    let count = 1 + send_through_two_closings(&mut world, leader);
    world.blocked.clear();
    world.run(30_000);
    for member in members {
        assert_eq!(read(&mut world, member, "T").len(), count, "node {member}");
    }
}
