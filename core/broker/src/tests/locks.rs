//! Tests that queue locks survive a restart. They cover guarantee ORD-4.

use super::send_back::lock_body;
use super::*;
use skylark_core::wire::body::locked_queues;
use skylark_core::wire::request::{Admin, Body, Group};

fn world_with_topic() -> World {
    let mut world = World::plain();
    world.send_ok("T", "a", b"1");
    world
}

/// Starts a broker with the tables that `world` has saved, as after a crash.
fn restart(world: &World, config: BrokerConfig) -> World {
    let mut saved = SavedTables::default();
    let mut store = MemoryStore::new(1 << 30);
    for &table in Table::BROKER_TABLES.iter().filter(|table| !table.embeds_checksum()) {
        if let Some(bytes) = world.broker.log.store().table(table) {
            saved.read(table, bytes).expect("a saved table decodes");
            store.execute(StoreRequest::WriteTable { table, bytes: bytes.into() });
        }
    }
    let mut next = World::plain();
    next.broker = Broker::new(config, store, RecoveredStore::empty(1 << 20, false), saved, 7, next.now);
    next.drain();
    next
}

/// Requests locks in topic `T`. Returns the granted queue ids, or `None` if the response is pending.
fn lock(world: &mut World, client: &str, ids: &[i32]) -> Option<Vec<i32>> {
    let body = lock_body(client, &ids.iter().map(|id| ("T", *id)).collect::<Vec<_>>());
    world.request(Request::Group(Group::Lock { queues: Body(&body) })).as_ref().map(granted)
}

fn granted(reply: &Reply<ChunkSlice>) -> Vec<i32> {
    let Reply::Body(body) = reply else { panic!("{reply:?}") };
    locked_queues(body).expect("a lock response").iter().map(|queue| queue.queue_id).collect()
}

#[test]
fn restarted_broker_reserves_only_the_locked_queues() {
    let mut world = world_with_topic();
    assert_eq!(lock(&mut world, "a", &[0, 1, 2]), Some(vec![0, 1, 2]));
    world.request(Request::Group(Group::Unlock { queues: Body(&lock_body("a", &[("T", 2)])) }));
    let mut world = restart(&world, BrokerConfig::default());
    assert_eq!(lock(&mut world, "b", &[0, 1, 2, 3]), Some(vec![2, 3]));
    assert_eq!(lock(&mut world, "a", &[0]), Some(vec![0]), "the holder continues at once");
    world.advance(35_000);
    assert_eq!(lock(&mut world, "b", &[0, 1]), Some(vec![]));
    world.advance(1);
    assert_eq!(lock(&mut world, "b", &[0, 1]), Some(vec![1]), "only the renewed lock is still valid");

    world.advance(70_000);
    let mut world = restart(&world, BrokerConfig::default());
    assert_eq!(lock(&mut world, "c", &[0, 1, 2, 3]), Some(vec![0, 1, 2, 3]), "expired locks are not restored");
}

#[test]
fn lock_survives_a_restart_while_its_topic_is_deleted() {
    let mut world = world_with_topic();
    assert_eq!(lock(&mut world, "a", &[0]), Some(vec![0]));
    assert_eq!(world.request(Request::Admin(Admin::DeleteTopic { topic: "T" })), Some(Reply::Done));
    let mut world = restart(&world, BrokerConfig::default());
    assert!(world.broker.tables.topics.get("T").is_none());
    world.send_ok("T", "a", b"2");
    assert_eq!(lock(&mut world, "b", &[0, 1]), Some(vec![1]));
}

#[test]
fn new_holder_waits_for_the_save_but_a_renewal_does_not() {
    let mut world = world_with_topic();
    assert_eq!(lock(&mut world, "a", &[0]), Some(vec![0]));
    world.hold = |request| matches!(request, StoreRequest::WriteTable { table: Table::QueueLocks, .. });
    assert_eq!((lock(&mut world, "a", &[0]), world.held.len()), (Some(vec![0]), 0));
    assert_eq!(lock(&mut world, "a", &[0, 1]), None);
    assert_eq!(lock(&mut world, "a", &[1]), None, "a repeated request waits for the same save");

    let failed = world.held.remove(0).fail_with(StoreError::Full);
    world.broker.handle_store_completion(world.now, failed);
    world.drain();
    let responses: Vec<_> = world.replies.drain(..).map(|(_, reply)| granted(&reply)).collect();
    assert_eq!(responses, [vec![0], vec![]], "a full disk does not end the saved locks");

    world.advance(1000);
    assert_eq!(lock(&mut world, "a", &[0, 1]), None);
    world.release();
    assert_eq!(world.replies.pop_front().map(|(_, reply)| granted(&reply)), Some(vec![0, 1]));
}

#[test]
fn promoted_slave_waits_until_the_old_locks_have_expired() {
    let slave = restart(&world_with_topic(), BrokerConfig { role: Role::Slave, id: 1, ..BrokerConfig::default() });
    let mut master = restart(&slave, BrokerConfig::default());
    assert_eq!(lock(&mut master, "b", &[0]), Some(vec![]));
    master.advance(35_000);
    assert_eq!(lock(&mut master, "b", &[0]), Some(vec![0]));
    let mut master = restart(&master, BrokerConfig::default());
    assert_eq!(lock(&mut master, "b", &[0, 1]), Some(vec![0, 1]), "only the first start waits");
}
