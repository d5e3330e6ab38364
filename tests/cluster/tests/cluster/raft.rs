//! Tests Raft groups: leader election, majority commit and leadership transfer.

use skylark_core::config::BrokerConfig;
use skylark_core::machine::Machine;
use skylark_core::output::ServerEvent;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::{Reply, SendResponse};
use skylark_core::wire::request::{Attempt, QueueRef, Request, SendMessage};
use skylark_test_cluster::{Node, World, address};

use crate::replication::{message, read, topic};

/// Starts a NameServer and a Raft group of `count` nodes.
pub fn start_group(world: &mut World, count: usize) -> Vec<usize> {
    start_group_with(world, count, |_| {})
}

/// Like [`start_group`], but calls `edit` on each node's configuration.
pub fn start_group_with(world: &mut World, count: usize, edit: impl Fn(&mut BrokerConfig)) -> Vec<usize> {
    let names = [world.namesrv()];
    (0..count).map(|n| start_member(world, &names, n, count, &edit)).collect()
}

/// Starts Raft node `n` of `count` with an empty store. Nodes must be started in order, because a node's address
/// derives from its index in the `World`.
pub fn start_member(
    world: &mut World,
    names: &[usize],
    n: usize,
    count: usize,
    edit: impl Fn(&mut BrokerConfig),
) -> usize {
    let first = names.len();
    world.broker(names, |config| {
        config.name = "g".into();
        config.raft.enabled = true;
        config.raft.group = "g".into();
        config.raft.id = n as u64 + 1;
        config.raft.members = (0..count).map(|n| (n as u64 + 1, address(first + n).to_string())).collect();
        edit(config);
    })
}

/// Tries a send on each running node. Returns the first node that acks it within 50 ms, with the response.
pub fn send(world: &mut World, members: &[usize], body: &[u8]) -> Option<(usize, SendResponse)> {
    for member in members {
        if world.nodes[*member].is_none() {
            continue;
        }
        world.request(*member, Request::Send(message("T", body)));
        world.run(50);
        if let Some(Reply::Sent(sent)) = world.response() {
            return Some((*member, sent));
        }
    }
    None
}

#[test]
fn node_with_standalone_tables_founds_the_group() {
    for founder in 1..=3 {
        let mut world = World::new();
        let members = start_group_with(&mut world, 3, |config| {
            config.raft.has_standalone_tables = config.raft.id == founder;
        });
        world.run(15_000);
        let (leader, _) = send(&mut world, &members, b"x").expect("a leader is elected");
        assert_eq!(world.as_broker(leader).config().raft.id, founder);
        assert_eq!(world.as_broker(leader).raft_members().len(), 3);
    }
}

#[test]
fn topic_creation_is_acked_after_majority_commit() {
    let mut world = World::new();
    let members = start_group(&mut world, 3);
    world.run(5000);
    let (leader, _) = send(&mut world, &members, b"x").expect("a leader is elected");
    world.request(leader, Request::UpdateTopic { config: topic() });
    world.run(200);
    assert_eq!(world.response(), Some(Reply::Done));
    let others = || members.iter().filter(|member| **member != leader);
    for other in others() {
        world.request(*other, Request::MaxOffset(QueueRef { topic: "U", queue_id: 0 }));
        assert_eq!(world.response(), Some(Reply::Offset(0)), "node {other} has the topic");
    }
}

#[test]
fn acked_offset_commit_survives_leader_failure() {
    // This test covers guarantee DEL-4.
    let mut world = World::new();
    let members = start_group(&mut world, 3);
    world.run(5000);
    for n in 0..9_u32 {
        send(&mut world, &members, &n.to_be_bytes()).expect("a leader is elected");
    }
    let (leader, _) = send(&mut world, &members, b"last").expect("a leader is elected");
    let queue = QueueRef { topic: "T", queue_id: 0 };
    world.request(leader, Request::UpdateOffset { group: "G", queue, offset: 7, last_read: None });
    world.run(100);
    assert_eq!(world.response(), Some(Reply::Done));
    world.kill(leader);
    world.run(3000);
    let (next, _) = send(&mut world, &members, b"more").expect("a new leader is elected");
    world.request(next, Request::QueryOffset { group: "G", queue, zero_if_none: false });
    assert_eq!(world.response(), Some(Reply::Offset(7)));
    let last = members.iter().copied().find(|member| ![leader, next].contains(member));
    world.kill(last.expect("a third node"));
    world.request(next, Request::UpdateOffset { group: "G", queue, offset: 8, last_read: None });
    assert_eq!(world.response(), None, "the commit has no quorum");
}

#[test]
fn new_leader_recognizes_a_first_attempt_that_its_retry_has_overtaken() {
    let mut world = World::new();
    let members = start_group(&mut world, 3);
    world.run(5000);
    let attempt = |world: &mut World, attempt| {
        let (leader, _) = send(world, &members, b"x").expect("a leader is elected");
        let send = SendMessage { attempt: Some(attempt), properties: "UNIQ_KEY\u{1}A", ..message("T", b"once") };
        world.request(leader, Request::Send(send));
        world.run(1000);
        let Some(Reply::Sent(sent)) = world.response() else { panic!("the send failed") };
        world.kill(leader);
        world.run(3000);
        sent.queue_offset
    };
    assert_eq!([Attempt::Repeated, Attempt::First].map(|it| attempt(&mut world, it)), [1, 1]);
}

#[test]
fn leader_failover_loses_no_messages() {
    // This test covers guarantee DEL-6.
    let mut world = World::new();
    let members = start_group(&mut world, 3);
    world.run(5000);
    let mut all = Vec::new();
    for n in 0..30_u32 {
        let (_, sent) = send(&mut world, &members, &n.to_be_bytes()).expect("a leader is elected");
        assert_eq!((sent.code, sent.queue_offset), (Code::SUCCESS, u64::from(n)));
        all.push(n.to_be_bytes().to_vec());
    }
    let (leader, _) = send(&mut world, &members, b"last").expect("a leader is elected");
    all.push(b"last".to_vec());
    world.run(1000);
    for member in &members {
        assert_eq!(read(&mut world, *member, "T"), all, "every node has all messages");
    }
    world.kill(leader);
    world.run(3000);
    let (next, sent) = send(&mut world, &members, b"more").expect("a new leader is elected");
    all.push(b"more".to_vec());
    assert_eq!((sent.code, sent.queue_offset), (Code::SUCCESS, 31));
    assert_eq!(read(&mut world, next, "T"), all);
    // One node out of three is not a quorum.
    world.kill(next);
    world.run(5000);
    assert_eq!(send(&mut world, &members, b"no"), None);
    let elections =
        world.server_events.iter().filter(|event| matches!(event, ServerEvent::BecameLeader { .. })).count();
    assert_eq!(elections, 2, "{:?}", world.server_events);
}

#[test]
fn stopping_leader_transfers_leadership_before_election_timeout() {
    let mut world = World::new();
    let members = start_group(&mut world, 3);
    world.run(5000);
    let (leader, _) = send(&mut world, &members, b"one").expect("a leader is elected");
    world.stop(leader);
    // Wait less than a follower needs to start an election on its own: the shortest election timeout is 1 s, counted
    // from a heartbeat that may already be 200 ms old.
    world.run(500);
    let others: Vec<usize> = members.into_iter().filter(|member| *member != leader).collect();
    let (_, sent) = send(&mut world, &others, b"two").expect("a new leader is elected");
    assert_eq!((sent.code, sent.queue_offset), (Code::SUCCESS, 1));
}

#[test]
fn former_leader_stops_despite_pending_timer_messages() {
    let mut world = World::new();
    let members = start_group(&mut world, 3);
    world.run(5000);
    let (leader, _) = send(&mut world, &members, b"x").expect("a leader is elected");
    let later = SendMessage { properties: "TIMER_DELAY_MS\u{1}3600000\u{2}", ..message("T", b"later") };
    world.request(leader, Request::Send(later));
    world.run(1000);
    assert!(matches!(world.response(), Some(Reply::Sent(_))), "{:?}", world.response());
    world.stop(leader);
    world.run(10_000);
    let Some(Node::Broker(broker)) = &world.nodes[leader] else { panic!("the broker is missing") };
    assert!(broker.is_stopped());
}
