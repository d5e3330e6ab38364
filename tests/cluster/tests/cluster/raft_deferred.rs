//! Tests that a change of the Raft leader neither repeats nor loses deferred and popped messages.

use skylark_core::output::ServerEvent;
use skylark_core::wire::body::KeyValues;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{Pop, QueueRef, Request, SendMessage};
use skylark_test_cluster::World;

use crate::raft::{send, start_group, start_group_with};
use crate::raft_faults::{elect, followers};
use crate::replication::{message, read};

const QUEUE: QueueRef<'_> = QueueRef { topic: "T", queue_id: 0 };

fn send_deferred(world: &mut World, leader: usize, property: &str, value: u64, body: &str) {
    let properties = format!("{property}\u{1}{value}\u{2}");
    let sent =
        world.request(leader, Request::Send(SendMessage { properties: &properties, ..message("T", body.as_bytes()) }));
    assert!(matches!(sent, Some(Reply::Sent(sent)) if sent.code == Code::SUCCESS));
}

/// Sends a timer message and a delayed one every 50 ms, ends the leadership with `fault` while they come due, and checks
/// that the topic gets each message once.
fn deliveries_are_exact(fault: impl Fn(&mut World, usize, &[usize])) {
    for extra_ms in [0, 130, 470, 990] {
        let mut world = World::new();
        let members = start_group(&mut world, 3);
        let leader = elect(&mut world, &members);
        let mut expected = vec![b"first".to_vec()];
        for n in 0..40 {
            let bodies = [format!("timer {n}"), format!("level {n}")];
            send_deferred(&mut world, leader, "TIMER_DELAY_MS", 1 + n * 97 % 3000, &bodies[0]);
            send_deferred(&mut world, leader, "DELAY", 1, &bodies[1]);
            expected.extend(bodies.map(String::into_bytes));
            world.run(50);
        }
        world.run(extra_ms);
        fault(&mut world, leader, &members);
        world.run(10_000);
        expected.sort();
        let running: Vec<usize> = members.iter().copied().filter(|member| world.nodes[*member].is_some()).collect();
        for member in running {
            let mut stored = read(&mut world, member, "T");
            stored.sort();
            assert_eq!(stored, expected, "fault after {extra_ms} ms");
        }
    }
}

#[test]
fn killed_leader_repeats_no_deferred_message() {
    // This test covers guarantee DEL-2.
    deliveries_are_exact(|world, leader, _| world.kill(leader));
}

#[test]
fn stopped_leader_repeats_no_deferred_message() {
    deliveries_are_exact(|world, leader, _| {
        world.stop(leader);
        world.run(200);
        world.kill(leader);
    });
}

#[test]
fn reelected_leader_delivers_again_what_it_could_not_commit() {
    deliveries_are_exact(|world, _, members| {
        // No node has a majority, so the leader's deliveries stay uncommitted until it steps down.
        for member in members {
            world.isolate(*member, members);
        }
        world.run(4000);
        world.blocked.clear();
    });
}

#[test]
fn burst_of_due_messages_waits_for_replication() {
    let mut world = World::new();
    let members = start_group(&mut world, 3);
    let leader = elect(&mut world, &members);
    let start = world.as_broker(leader).status().end.0;
    for _ in 0..3000 {
        send_deferred(&mut world, leader, "DELAY", 1, "x");
    }
    world.run(900);
    world.isolate(leader, &members);
    world.run(300);
    let status = world.as_broker(leader).status();
    let burst = status.visible.0 - start;
    let uncommitted = status.end.0 - status.visible.0;
    assert!((1..burst / 4).contains(&uncommitted), "{uncommitted} of {burst} bytes");
    world.blocked.clear();
    world.run(10_000);
    assert_eq!(world.request(leader, Request::MaxOffset(QUEUE)), Some(Reply::Offset(3001)));
}

#[test]
fn followers_keep_their_timer_wheels_current() {
    let mut world = World::new();
    let members = start_group(&mut world, 3);
    let leader = elect(&mut world, &members);
    for n in 0..100 {
        send_deferred(&mut world, leader, "TIMER_DELAY_MS", if n < 7 { 60_000 } else { 500 }, "x");
    }
    world.run(3000);
    for follower in followers(&members, leader) {
        let Some(Reply::Body(info)) = world.request(follower, Request::BrokerInfo) else { panic!("no runtime info") };
        let info = KeyValues::decode(&info).expect("a table").entries;
        let get = |name: &str| info.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str());
        assert_eq!((get("timerOffsetBehind"), get("timerCongestNum")), (Some("0"), Some("7")));
    }
}

/// Pops up to `max` messages for 20 s. Returns their number and a receipt handle.
fn pop(world: &mut World, broker: usize, max: i32, order: bool) -> (usize, String) {
    let request = Pop::Receive {
        group: "G",
        queue: QUEUE,
        max,
        invisible_ms: 20_000,
        poll_ms: 0,
        born_at: None,
        init_mode: None,
        exact_end: None,
        expression_type: None,
        expression: None,
        order,
        attempt: None,
        lease_ms: None,
    };
    let Some(Reply::Generic(response)) = world.request(broker, Request::Pop(request)) else { panic!("no response") };
    (response.slices.len(), format!("0 {}", world.now.wall.0))
}

pub fn fail_over(world: &mut World, members: &[usize], leader: usize) -> usize {
    world.kill(leader);
    world.run(3000);
    send(world, members, b"after the failover").expect("a new leader is elected").0
}

#[test]
fn popped_messages_keep_their_state_across_failovers() {
    let mut world = World::new();
    let members = start_group(&mut world, 5);
    let leader = elect(&mut world, &members);
    for body in [b"acked before", b"acked later "] {
        send(&mut world, &members, body).expect("a leader");
    }
    let (count, receipt) = pop(&mut world, leader, 3, false);
    let ack = |offset| Request::Pop(Pop::Ack { group: "G", queue: QUEUE, receipt: &receipt, offset, lite: None });
    assert_eq!((count, world.request(leader, ack(1))), (3, Some(Reply::Done)));
    let leader = fail_over(&mut world, &members, leader);
    assert_eq!(world.request(leader, ack(2)), Some(Reply::Done));
    world.run(17_100);
    assert_eq!(read(&mut world, leader, "%RETRY%G_T"), [b"first"]);
    let leader = fail_over(&mut world, &members, leader);
    assert_eq!(read(&mut world, leader, "%RETRY%G_T"), [b"first"]);
}

#[test]
fn orderly_pop_blocks_its_queue_across_a_failover() {
    // This test covers guarantee ORD-4.
    let mut world = World::new();
    let members = start_group(&mut world, 3);
    let leader = elect(&mut world, &members);
    assert_eq!(pop(&mut world, leader, 1, true).0, 1);
    let leader = fail_over(&mut world, &members, leader);
    assert_eq!(pop(&mut world, leader, 1, true).0, 0);
}

#[test]
fn only_a_majority_of_full_disks_moves_the_log_start_and_it_moves_on_every_node() {
    // This test covers guarantee DEL-6.
    let mut world = World::new();
    let members = start_group_with(&mut world, 3, |config| {
        config.segment_size = Some(1 << 20);
        config.retention.forced = 30;
        config.retention.clean_forcibly = Some(true);
    });
    let leader = elect(&mut world, &members);
    send_deferred(&mut world, leader, "TIMER_DELAY_SEC", 180, "timer");
    send_deferred(&mut world, leader, "DELAY", 7, "level");
    for _ in 0..60 {
        world.request(leader, Request::Send(message("U", &vec![0; 100_000])));
    }
    let queue = QueueRef { topic: "U", queue_id: 0 };
    world.request(leader, Request::UpdateOffset { group: "G", queue, offset: 0, last_read: None });
    world.run(60_000);
    let others = followers(&members, leader);
    for (full, min) in [(&others[..1], 0), (&[leader], 0), (&others[..], 20)] {
        for member in &members {
            world.as_broker(*member).store_mut().set_capacity(if full.contains(member) { 15 << 20 } else { 1 << 30 });
        }
        world.run(15_000);
        for member in &members {
            assert_eq!(world.request(*member, Request::MinOffset(queue)), Some(Reply::Offset(min)), "{full:?}");
            world.as_broker(*member).store_mut().set_capacity(1 << 30);
        }
        world.run(15_000);
    }
    world.kill(leader);
    world.run(40_000);
    assert_eq!(world.request(others[0], Request::MaxOffset(QUEUE)), Some(Reply::Offset(3)), "each arrives once");
    world.server_events.retain(|event| matches!(event, ServerEvent::MessagesLost(loss) if loss.topic == "U"));
    assert!(matches!(&world.server_events[..], [ServerEvent::MessagesLost(loss)] if loss.messages == 20));
}
