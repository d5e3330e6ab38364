//! Tests Raft groups under production conditions: large messages, slow and silent links, wildcard addresses, an
//! isolated leader, and queue locks across a failover.

use std::net::Ipv4Addr;

use skylark_broker::Metrics;
use skylark_broker::raft_frame::{Origin, RaftEnvelope, RaftPayload};
use skylark_core::machine::{Admission, Machine};
use skylark_core::output::ServerEvent;
use skylark_core::wire::body::{LockRequest, MessageQueue, consumers};
use skylark_core::wire::codes::Code;
use skylark_core::wire::ha::{RAFT_HEADER_BYTES, ReplicationFrame};
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{Admin, Body, Group, Request, SendMessage};
use skylark_test_cluster::{TEST, World, address};

use crate::raft::{send, start_group, start_group_with, start_member};
use crate::replication::{message, read};

/// Waits for the first election and returns the leader, which then has one message in topic `T`.
pub fn elect(world: &mut World, members: &[usize]) -> usize {
    world.run(5000);
    send(world, members, b"first").expect("a leader is elected").0
}

fn elections(world: &World) -> usize {
    world.server_events.iter().filter(|event| matches!(event, ServerEvent::BecameLeader { .. })).count()
}

pub fn followers(members: &[usize], leader: usize) -> Vec<usize> {
    members.iter().copied().filter(|member| *member != leader).collect()
}

#[test]
fn concurrent_large_sends_replicate_with_bounded_bytes_in_flight() {
    let mut world = World::new();
    let members = start_group(&mut world, 3);
    let leader = elect(&mut world, &members);
    world.bandwidth = Some(100_000);
    let body = vec![7; 4_000_000];
    // Together, these messages exceed the size limit of a Raft entry.
    for _ in 0..18 {
        while world.submit(leader, Request::Send(message("T", &body))) == Admission::WouldBlock {
            world.settle();
        }
    }
    world.run(2500);
    assert!(
        matches!(world.response(), Some(Reply::Sent(sent)) if sent.code == Code::SUCCESS && sent.queue_offset == 18)
    );
    assert!(world.peak_backlog < 5 << 20, "{} bytes waited on one connection", world.peak_backlog);
    let end = world.as_broker(leader).status().end;
    assert!(members.iter().all(|member| world.as_broker(*member).status().visible == end));
}

#[test]
fn large_messages_on_a_slow_link_cause_no_election() {
    let mut world = World::new();
    let members = start_group_with(&mut world, 3, |config| config.sync_flush_timeout = 60_000);
    let leader = elect(&mut world, &members);
    // Each message takes 8 s, which is longer than the election timeout and the connection timeout.
    world.bandwidth = Some(500);
    let body = vec![7; 4_000_000];
    for _ in 0..3 {
        world.request(leader, Request::Send(message("T", &body)));
    }
    world.run(30_000);
    assert!(
        matches!(world.response(), Some(Reply::Sent(sent)) if sent.code == Code::SUCCESS && sent.queue_offset == 3)
    );
    assert_eq!(elections(&world), 1);
    assert!(!world.server_events.iter().any(|event| matches!(event, ServerEvent::RaftPeerUnreachable { .. })));
}

#[test]
fn silent_connections_are_replaced() {
    let mut world = World::new();
    let members = start_group(&mut world, 3);
    elect(&mut world, &members);
    world.black_hole_replication();
    world.run(10_000);
    let (_, sent) = send(&mut world, &members, b"second").expect("the group has a leader again");
    assert_eq!((sent.code, sent.queue_offset), (Code::SUCCESS, 1));
}

#[test]
fn election_timeout_is_configurable() {
    let mut world = World::new();
    let members = start_group_with(&mut world, 3, |config| config.raft.election_timeout_ms = 6000);
    world.run(15_000);
    let leader = elect(&mut world, &members);
    world.kill(leader);
    world.run(5500);
    assert_eq!(elections(&world), 1);
    world.run(20_000);
    assert_eq!(elections(&world), 2);
}

#[test]
fn failover_with_wildcard_bind_address_repeats_no_delayed_message() {
    let mut world = World::new();
    let members = start_group_with(&mut world, 3, |config| config.host.set_ip(Ipv4Addr::UNSPECIFIED.into()));
    let leader = elect(&mut world, &members);
    world.request(leader, Request::Send(SendMessage { properties: "DELAY\u{1}1\u{2}", ..message("T", b"delayed") }));
    world.run(20_000);
    world.kill(leader);
    world.run(5000);
    let (next, _) = send(&mut world, &members, b"last").expect("a new leader is elected");
    assert_eq!(read(&mut world, next, "T"), [&b"first"[..], b"delayed", b"last"]);
}

#[test]
fn leader_without_a_name_server_transfers_leadership_only_to_a_node_that_has_one() {
    let mut world = World::new();
    let members = start_group(&mut world, 3);
    let leader = elect(&mut world, &members);
    let [isolated, connected] = followers(&members, leader)[..] else { panic!("expected two followers") };
    world.blocked.extend(members.iter().map(|member| (*member, 0)));
    world.disconnect_node(0);
    world.run(20_000);
    assert_eq!(elections(&world), 1, "no node can reach the NameServer, so a transfer would not help");
    world.blocked = [(leader, 0), (isolated, 0)].into();
    world.run(20_000);
    assert_eq!(send(&mut world, &members, b"second").map(|(node, _)| node), Some(connected));
}

/// Requests the lock on queue 0 of topic `T` for `client`, or releases it. Returns whether a lock was granted.
pub fn lock(world: &mut World, broker: usize, client: &str, acquire: bool) -> bool {
    let queues = vec![MessageQueue { topic: "T".into(), broker: "g".into(), queue_id: 0 }];
    let body = LockRequest { group: "G".into(), client_id: client.into(), queues }.encode();
    let queues = Body(&body);
    world.request(broker, Request::Group(if acquire { Group::Lock { queues } } else { Group::Unlock { queues } }));
    world.run(50);
    matches!(world.response(), Some(Reply::Body(body)) if consumers::locked_queues(&body).is_ok_and(|locked| locked.len() == 1))
}

#[test]
fn queue_lock_survives_failover() {
    // This test covers guarantee ORD-4.
    let mut world = World::new();
    let members = start_group(&mut world, 5);
    let leader = elect(&mut world, &members);
    assert!(!lock(&mut world, followers(&members, leader)[0], "two", true), "a follower grants no lock");
    assert!(lock(&mut world, leader, "one", true));
    world.kill(leader);
    world.run(3000);
    let (leader, _) = send(&mut world, &members, b"second").expect("a new leader is elected");
    assert!(!lock(&mut world, leader, "two", true));
    assert!(lock(&mut world, leader, "one", true), "the holder can renew its lock at once");
    lock(&mut world, leader, "one", false);
    world.kill(leader);
    world.run(3000);
    let (leader, _) = send(&mut world, &members, b"third").expect("a new leader is elected");
    assert!(lock(&mut world, leader, "two", true), "the release survives a failover too");
}

#[test]
fn lock_is_not_granted_without_a_quorum() {
    let mut world = World::new();
    let members = start_group(&mut world, 3);
    let leader = elect(&mut world, &members);
    for follower in followers(&members, leader) {
        world.kill(follower);
    }
    assert!(!lock(&mut world, leader, "one", true));
}

fn scrape(world: &mut World, broker: usize) -> String {
    let now = world.now;
    let mut metrics = Metrics::default();
    while world.as_broker(broker).collect(now, &mut metrics) {}
    metrics.text()
}

#[test]
fn dead_follower_and_missing_leader_are_reported() {
    let mut world = World::new();
    let members = start_group(&mut world, 3);
    let leader = elect(&mut world, &members);
    let [first, second] = followers(&members, leader)[..] else { panic!("expected two followers") };
    let tolerated = |world: &mut World| {
        let text = scrape(world, leader);
        let line = text.lines().find(|line| line.starts_with("skylark_raft_tolerated_failures")).expect("the metric");
        line.rsplit(' ').next().map(str::to_owned)
    };
    assert_eq!(tolerated(&mut world).as_deref(), Some("1"));
    world.kill(first);
    world.run(7000);
    assert_eq!(tolerated(&mut world).as_deref(), Some("0"));
    let Some(Reply::Body(status)) = world.request(leader, Request::Admin(Admin::HaStatus)) else { panic!("no status") };
    assert!(String::from_utf8_lossy(&status).contains(r#""inSyncSlaveNums":1"#));
    let name = format!("n{}", first - 1);
    let names_it =
        |event: &ServerEvent| matches!(event, ServerEvent::RaftPeerUnreachable { peer, .. } if *peer == name);
    assert!(world.server_events.iter().any(names_it));
    assert_eq!(world.as_broker(leader).unhealthy_reason(), None);
    world.kill(second);
    world.run(5000);
    assert_eq!(world.as_broker(leader).unhealthy_reason(), Some("this node knows of no Raft leader"));
}

#[test]
fn nodes_agree_on_one_group_id_if_the_first_leader_fails() {
    // The first leader is partitioned before, while and after it proposes the ID.
    for delay_ms in [0, 50, 100, 150, 200, 400] {
        let mut world = World::new();
        let members = start_group(&mut world, 3);
        world.bandwidth = Some(10);
        let leader = loop {
            world.run(10);
            let is_leader = |member: &usize| {
                world.as_broker(*member).raft_health().and_then(|health| health.leader)
                    == Some(format!("n{}", member - 1))
            };
            if let Some(leader) = members.iter().copied().find(is_leader) {
                break leader;
            }
        };
        world.run(delay_ms);
        world.blocked.extend(members.iter().flat_map(|member| [(leader, *member), (*member, leader)]));
        world.disconnect_node(leader);
        world.run(8000);
        world.blocked.clear();
        world.bandwidth = None;
        world.run(8000);
        send(&mut world, &members, b"first").expect("a leader is elected");
        for member in members {
            assert_eq!(world.as_broker(member).raft_health().map(|health| health.tolerated_failures), Some(1));
        }
        assert!(!world.server_events.iter().any(|event| matches!(event, ServerEvent::RaftError { .. })), "{delay_ms}");
    }
}

#[test]
fn node_is_not_ready_until_it_has_caught_up() {
    let mut world = World::new();
    let members = start_group_with(&mut world, 3, |config| config.raft.retained_entries = 2);
    let leader = elect(&mut world, &members);
    let absent = followers(&members, leader)[0];
    world.isolate(absent, &members);
    for _ in 0..9 {
        send(&mut world, &[leader], b"missed").expect("two nodes are a majority");
    }
    world.blocked.clear();
    // The node fetches the log at once, but cannot apply the snapshot before it has flushed that log.
    world.stalled_flush = Some(absent);
    world.run(3000);
    assert_eq!(world.as_broker(absent).unhealthy_reason(), Some("this node is catching up with the Raft leader"));
}

/// Returns a group, its leader, and a node that is about to catch up over a slow link.
fn group_with_slow_catch_up() -> (World, usize, usize) {
    let mut world = World::new();
    let members = start_group_with(&mut world, 3, |config| config.raft.retained_entries = 2);
    let leader = elect(&mut world, &members);
    let absent = followers(&members, leader)[0];
    world.isolate(absent, &members);
    for _ in 0..6 {
        send(&mut world, &[leader], &vec![7; 400_000]).expect("two nodes are a majority");
    }
    world.run(6000);
    world.blocked.clear();
    // A chunk of 1 MiB takes 10 s.
    world.bandwidth = Some(100);
    (world, leader, absent)
}

#[test]
fn catch_up_repeats_a_lost_request_while_other_large_messages_arrive() {
    let (mut world, leader, absent) = group_with_slow_catch_up();
    world.run(5000);
    assert_eq!(world.as_broker(absent).unhealthy_reason(), Some("this node is catching up with the Raft leader"));
    world.isolate(absent, &[leader]);
    world.blocked.clear();
    world.bandwidth = None;
    let id = world.as_broker(leader).config().raft.id;
    let address = &address(leader).to_string();
    let origin = Origin { id, group: "g", group_id: 0, broker_name: "g", segment_size: 1 << 30, address };
    let list = RaftEnvelope { origin, payload: RaftPayload::Parts(&[]) }.encode();
    let payload = RaftPayload::Fragment { offset: 0, is_last: true, bytes: &list[RAFT_HEADER_BYTES..] };
    let fragment = RaftEnvelope { origin, payload }.encode();
    for _ in 0..20 {
        let now = world.now;
        let frame = ReplicationFrame::Raft(&fragment[RAFT_HEADER_BYTES..]);
        assert_eq!(world.as_broker(absent).handle_replication(now, TEST, frame), Admission::Accepted);
        world.run(1000);
    }
    assert_eq!(world.as_broker(absent).status().visible, world.as_broker(leader).status().visible);
}

#[test]
fn catch_up_finishes_if_each_chunk_outlasts_the_snapshot_timeout() {
    let (mut world, leader, absent) = group_with_slow_catch_up();
    world.run(45_000);
    assert_eq!(world.as_broker(absent).unhealthy_reason(), None);
    assert_eq!(world.as_broker(absent).status().visible, world.as_broker(leader).status().visible);
    assert_eq!(elections(&world), 1);
}

#[test]
fn catch_up_on_a_full_disk_waits_between_its_requests() {
    let (mut world, leader, absent) = group_with_slow_catch_up();
    world.bandwidth = Some(10_000);
    world.as_broker(absent).store_mut().set_capacity(1 << 20);
    world.run(20_000);
    assert!((1 << 20..20 << 20).contains(&world.transmitted_bytes), "{} bytes", world.transmitted_bytes);
    world.as_broker(absent).store_mut().set_capacity(1 << 30);
    world.run(20_000);
    assert_eq!(world.as_broker(absent).status().visible, world.as_broker(leader).status().visible);
}

fn tolerated_failures(world: &mut World, node: usize) -> u64 {
    world.as_broker(node).raft_health().expect("a Raft node").tolerated_failures
}

fn has_error(world: &World, text: &str) -> bool {
    world.server_events.iter().any(|event| matches!(event, ServerEvent::RaftError { reason } if reason.contains(text)))
}

#[test]
fn follower_with_a_full_disk_is_not_ready_and_does_not_count_toward_tolerated_failures() {
    let mut world = World::new();
    let members = start_group_with(&mut world, 3, |_| {});
    let leader = elect(&mut world, &members);
    let full = followers(&members, leader)[0];
    world.as_broker(full).store_mut().set_capacity(1 << 20);
    for _ in 0..20 {
        send(&mut world, &[leader], &vec![7; 100_000]).expect("two nodes are a majority");
    }
    world.run(15_000);
    assert!(world.as_broker(full).unhealthy_reason().is_some_and(|reason| reason.contains("disk is full")));
    assert_eq!([leader, full].map(|node| tolerated_failures(&mut world, node)), [0, 0]);
    world.as_broker(full).store_mut().set_capacity(1 << 30);
    world.run(15_000);
    assert_eq!((world.as_broker(full).unhealthy_reason(), tolerated_failures(&mut world, leader)), (None, 1));
}

#[test]
fn follower_that_is_far_behind_does_not_count_toward_tolerated_failures() {
    let mut world = World::new();
    let members = start_group_with(&mut world, 3, |config| config.max_gap = 1000);
    let leader = elect(&mut world, &members);
    assert_eq!(tolerated_failures(&mut world, leader), 1);
    world.stalled_flush = Some(followers(&members, leader)[0]);
    send(&mut world, &[leader], &[7; 1000]).expect("two nodes are a majority");
    assert_eq!(tolerated_failures(&mut world, leader), 0);
}

#[test]
fn follower_is_not_ready_while_it_receives_a_backlog() {
    let mut world = World::new();
    let members = start_group_with(&mut world, 3, |config| config.max_gap = 1000);
    let leader = elect(&mut world, &members);
    let absent = followers(&members, leader)[0];
    world.isolate(absent, &members);
    for _ in 0..40 {
        send(&mut world, &[leader], &vec![7; 20_000]).expect("two nodes are a majority");
    }
    world.run(6000);
    world.blocked.clear();
    world.bandwidth = Some(100);
    world.run(3000);
    assert_eq!(world.as_broker(absent).unhealthy_reason(), Some("this node is catching up with the Raft leader"));
    world.bandwidth = None;
    world.run(15_000);
    assert_eq!(world.as_broker(absent).unhealthy_reason(), None);
}

/// Restarts a node with an empty store and the first `count` nodes in its `dLegerPeers`.
fn wipe(world: &mut World, node: usize, count: usize) {
    world.kill(node);
    let mut scratch = World::new();
    scratch.now = world.now;
    let names = [scratch.namesrv()];
    scratch.kill(0);
    let new = start_member(&mut scratch, &names, node - 1, count, |config| config.host = address(node));
    world.nodes[node] = scratch.nodes[new].take();
}

#[test]
fn empty_node_with_the_peer_list_from_before_a_shrink_rejoins_or_names_the_obstacle() {
    let mut world = World::new();
    let members = start_group(&mut world, 5);
    let leader = elect(&mut world, &members);
    let others = followers(&members, leader);
    for node in &others[2..] {
        world.kill(*node);
        world.request(leader, Request::RemoveMember { member: &format!("n{}", node - 1) });
        world.run(1000);
        assert_eq!(world.response(), Some(Reply::Done));
    }
    for node in [others[0], leader] {
        wipe(&mut world, node, 5);
        world.run(15_000);
        assert_eq!((tolerated_failures(&mut world, node), read(&mut world, node, "T").len()), (1, 1));
    }
    assert!(!has_error(&world, ""));
    // Two empty nodes leave the group without a leader, so they need a response from every listed node.
    for node in &others[..2] {
        wipe(&mut world, *node, 5);
    }
    world.run(15_000);
    assert!(has_error(&world, &format!("n{}, which is not a member", others[2] - 1)));
}

#[test]
fn node_halts_if_the_leader_contradicts_its_committed_entries() {
    // After an election the terms differ, as if a majority had lost an entry. Otherwise only the positions do, as in
    // another group's store.
    for has_election in [true, false] {
        let [(mut world, members, leader), (mut twin, ..)] = [(); 2].map(|()| {
            let mut world = World::new();
            let members = start_group(&mut world, 3);
            let leader = elect(&mut world, &members);
            (world, members, leader)
        });
        let node = if has_election { leader } else { followers(&members, leader)[0] };
        send(&mut twin, &members, b"only in the twin").expect("a leader");
        twin.run(1000);
        twin.isolate(node, &[0, 1, 2, 3]);
        world.kill(node);
        world.run(5000);
        send(&mut world, &members, b"other").expect("a leader");
        world.nodes[node] = twin.nodes[node].take();
        world.run(10_000);
        assert!(has_error(&world, "the leader lacks messages"), "{:?}", world.server_events);
    }
}
