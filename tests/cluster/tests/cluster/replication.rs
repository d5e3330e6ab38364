//! Tests master-slave replication: what the slave stores, when a send is acked, and what consumers read.

use skylark_client_core::{Event, StartFrom, SubscribeOptions};
use skylark_core::config::{BrokerConfig, FlushMode, Role};
use skylark_core::ids::LogPos;
use skylark_core::output::{Resync, ServerEvent};
use skylark_core::record::Record;
use skylark_core::testing;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::{PullResponse, Reply, SendResponse};
use skylark_core::wire::request::{Admin, Body, Group, Pop, QueueRef, Request, SendMessage};
use skylark_core::wire::types::TopicConfig;
use skylark_store::Table;
use skylark_store::memory::ChunkSlice;
use skylark_test_cluster::{Node, World};

pub fn message<'a>(topic: &'a str, body: &'a [u8]) -> SendMessage<'a> {
    SendMessage { default_topic_queues: 2, ..testing::message(topic, "", body) }
}

fn send(world: &mut World, broker: usize, topic: &str, body: &[u8]) -> SendResponse {
    match world.request(broker, Request::Send(message(topic, body))) {
        Some(Reply::Sent(sent)) => sent,
        other => panic!("not stored: {other:?}"),
    }
}

/// Returns the configuration of topic `U`, which has one queue.
pub fn topic() -> TopicConfig {
    testing::topic_config("U", 1)
}

/// Pulls from queue 0 of a topic, starting at `offset`.
fn pull(world: &mut World, broker: usize, topic: &str, offset: i64) -> PullResponse<ChunkSlice> {
    match world.request(broker, Request::Pull(testing::pull(topic, offset))) {
        Some(Reply::Pulled(pulled)) => pulled,
        other => panic!("pull failed: {other:?}, {:?}", world.server_events),
    }
}

/// Returns all message bodies in queue 0 of a topic on `broker`.
pub fn read(world: &mut World, broker: usize, topic: &str) -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    loop {
        let pulled = pull(world, broker, topic, all.len() as i64);
        if pulled.slices.is_empty() {
            return all;
        }
        all.extend(
            pulled.slices.iter().map(|slice| Record::parse(slice.as_ref()).expect("a valid record").0.body.to_vec()),
        );
    }
}

/// Starts a NameServer and a master with `before` messages, then a slave, and waits until the slave has caught up.
pub fn pair(role: Role, before: usize) -> (World, usize, usize) {
    pair_with(role, before, |_| {})
}

/// Like [`pair`], but applies `edit` to the configuration of both brokers.
pub fn pair_with(role: Role, before: usize, edit: fn(&mut BrokerConfig)) -> (World, usize, usize) {
    let mut world = World::new();
    let names = [world.namesrv()];
    let master = world.broker(&names, |config| {
        config.name = "m".into();
        config.role = role;
        edit(config);
    });
    world.run(100);
    for n in 0..before {
        send(&mut world, master, "T", &n.to_be_bytes());
    }
    let slave = world.broker(&names, |config| {
        config.name = "m".into();
        config.role = Role::Slave;
        config.id = 1;
        edit(config);
    });
    world.run(10_000);
    (world, master, slave)
}

/// Returns one of a broker's tables as JSON, without its `dataVersion`.
fn table(world: &mut World, broker: usize, request: Request<'_>) -> String {
    let Some(Reply::Body(body)) = world.request(broker, request) else { panic!("no table") };
    let text = String::from_utf8(body).expect("text");
    let Some((before, rest)) = text.split_once("\"dataVersion\":{") else { return text };
    before.to_owned() + rest.split_once('}').map_or("", |(_, rest)| rest)
}

#[test]
fn new_slave_learns_of_an_earlier_deletion() {
    let (mut world, master, _) = pair(Role::AsyncMaster, 1);
    world.request(master, Request::Admin(Admin::DeleteTopic { topic: "T" }));
    let slave = world.broker(&[0], |config| {
        config.name = "m".into();
        config.role = Role::Slave;
        config.id = 2;
    });
    world.run(40_000);
    let saved = world.as_broker(slave).store_mut().table(Table::DeletedTopics).expect("a saved list").to_vec();
    assert!(String::from_utf8_lossy(&saved).contains("\"T@"));
}

#[test]
fn slave_replicates_everything_and_serves_reads_without_master() {
    let (mut world, master, slave) = pair(Role::AsyncMaster, 1000);
    for n in 1000..1500_usize {
        send(&mut world, master, "T", &n.to_be_bytes());
    }
    let queue = QueueRef { topic: "T", queue_id: 0 };
    world.request(master, Request::UpdateOffset { group: "G", queue, offset: 700, last_read: None });
    let settings = br#"{"groupName":"G","retryMaxTimes":3}"#;
    world.request(master, Request::Group(Group::Update { config: Body(settings) }));
    let mode = br#"{"topic":"T","consumerGroup":"G","mode":"POP","popShareQueueNum":2}"#;
    world.request(master, Request::Pop(Pop::SetMode { mode: Body(mode) }));
    world.run(10_000);
    // The slave must have the master's topics, consumer offsets, subscription groups and request modes.
    let tables = [
        (Request::TopicConfigs, "\"T\""),
        (Request::Admin(Admin::AllOffsets), "T@G"),
        (Request::Group(Group::Configs), "\"G\""),
        (Request::Pop(Pop::Modes), "\"G\""),
    ];
    for (request, entry) in tables {
        let [master_table, slave_table] = [master, slave].map(|broker| table(&mut world, broker, request.clone()));
        assert!(master_table.contains(entry), "{master_table}");
        assert_eq!(slave_table, master_table);
    }
    let all: Vec<Vec<u8>> = (0..1500_usize).map(|n| n.to_be_bytes().into()).collect();
    assert_eq!(read(&mut world, slave, "T"), all);
    let is_replication_event = |event: &&ServerEvent| {
        matches!(event, ServerEvent::ReplicationStarted { .. } | ServerEvent::SlaveJoined { .. })
    };
    assert_eq!(
        world.server_events.iter().filter(is_replication_event).count(),
        2,
        "each event is reported once: {:?}",
        world.server_events
    );

    for request in [Request::Send(message("T", b"no")), Request::UpdateTopic { config: topic() }] {
        let Some(Reply::Refused(refusal)) = world.request(slave, request) else { panic!("the slave accepted a write") };
        assert!(refusal.remark.contains("master"), "{}", refusal.remark);
    }
    // A slave leaves a deletion to its master, so it accepts one only while it has a master.
    let delete = || Request::Admin(Admin::DeleteTopic { topic: "T" });
    assert_eq!(world.request(slave, delete()), Some(Reply::Done));
    world.kill(master);
    world.run(200_000);
    assert!(matches!(world.request(slave, delete()), Some(Reply::Refused(_))));
    assert_eq!(read(&mut world, slave, "T"), all);
    let offset = world.request(slave, Request::QueryOffset { group: "G", queue, zero_if_none: false });
    assert_eq!(offset, Some(Reply::Offset(700)));
}

#[test]
fn sync_master_reports_whether_message_is_replicated() {
    // This test covers guarantee DUR-3.
    let (mut world, master, slave) = pair(Role::SyncMaster, 0);
    assert_eq!(send(&mut world, master, "T", b"1").code, Code::SUCCESS);
    world.run(10_000);
    assert_eq!(read(&mut world, slave, "T"), [b"1"]);
    world.kill(slave);
    assert_eq!(send(&mut world, master, "T", b"2").code, Code::SLAVE_NOT_AVAILABLE);
    assert_eq!(read(&mut world, master, "T").len(), 2, "the master still stores the message");
}

#[test]
fn sync_master_reports_slave_timeout() {
    // This test covers guarantee DUR-3.
    let (mut world, master, slave) = pair(Role::SyncMaster, 1);
    // The slave hangs, and its connections stay open.
    world.nodes[slave] = None;
    assert_eq!(world.request(master, Request::Send(message("T", b"2"))), None);
    world.run(2999);
    assert_eq!(world.response(), None, "the master waits for slaveTimeout");
    world.run(1);
    let Some(Reply::Sent(sent)) = world.response() else { panic!("no send response: {:?}", world.response()) };
    assert_eq!((sent.code, sent.queue_offset), (Code::FLUSH_SLAVE_TIMEOUT, 1));
    assert_eq!(read(&mut world, master, "T").len(), 2, "the master still stores the message");
}

#[test]
fn sync_master_waits_for_slave_flush() {
    // This test covers guarantees DUR-3 and DUR-4.
    let (mut world, master, slave) = pair_with(Role::SyncMaster, 1, |config| config.flush = FlushMode::Sync);
    assert_eq!(send(&mut world, master, "T", b"2").code, Code::SUCCESS);
    world.stalled_flush = Some(slave);
    assert_eq!(world.request(master, Request::Send(message("T", b"3"))), None);
    world.run(3000);
    let Some(Reply::Sent(sent)) = world.response() else { panic!("no send response: {:?}", world.response()) };
    assert_eq!(sent.code, Code::FLUSH_SLAVE_TIMEOUT, "the slave received the message but did not flush it");
}

#[test]
fn default_master_waits_for_a_slave_only_while_one_is_in_sync() {
    // This test covers guarantee DUR-3.
    let (mut world, master, slave) = pair(Role::default(), 1);
    let code = |reply| if let Some(Reply::Sent(SendResponse { code, .. })) = reply { Some(code) } else { None };
    for _ in 0..2 {
        assert_eq!(send(&mut world, master, "T", b"replicated").code, Code::SUCCESS);
        assert_eq!(world.as_broker(slave).status().flushed, world.as_broker(master).status().end);
        world.stalled_flush = Some(slave);
        assert_eq!(world.request(master, Request::Send(message("T", b"waits"))), None);
        world.run(1499);
        assert_eq!(world.response(), None, "the master waits for half of slaveTimeout");
        world.run(1);
        assert_eq!(code(world.response()), Some(Code::SUCCESS));
        assert_eq!(send(&mut world, master, "T", b"alone").code, Code::SUCCESS);
        world.stalled_flush = None;
        world.restart_broker(slave);
        world.run(10_000);
    }
}

#[test]
fn sync_master_requires_in_sync_replicas() {
    let (mut world, master, _) = pair_with(Role::SyncMaster, 1, |config| config.in_sync_replicas = 3);
    assert_eq!(
        send(&mut world, master, "T", b"2").code,
        Code::SLAVE_NOT_AVAILABLE,
        "only one of two required slaves is connected"
    );
    let second = world.broker(&[0], |config| {
        config.name = "m".into();
        config.role = Role::Slave;
        config.id = 2;
    });
    world.run(10_000);
    assert_eq!(send(&mut world, master, "T", b"3").code, Code::SUCCESS);
    world.kill(second);
    assert_eq!(send(&mut world, master, "T", b"4").code, Code::SLAVE_NOT_AVAILABLE);
}

#[test]
fn topic_deletion_is_replicated() {
    let (mut world, master, slave) = pair(Role::AsyncMaster, 3);
    assert_eq!(read(&mut world, slave, "T").len(), 3);
    world.request(master, Request::Admin(Admin::DeleteTopic { topic: "T" }));
    world.run(10_000);
    let response = world.request(slave, Request::MaxOffset(QueueRef { topic: "T", queue_id: 0 }));
    assert!(
        matches!(&response, Some(Reply::Refused(refusal)) if refusal.code == Code::TOPIC_NOT_EXIST),
        "{response:?}"
    );
}

#[test]
fn slave_serves_topic_created_just_before_master_failure() {
    let (mut world, master, slave) = pair(Role::SyncMaster, 1);
    assert_eq!(send(&mut world, master, "young", b"1").code, Code::SUCCESS);
    world.kill(master);
    world.run(1000);
    assert_eq!(read(&mut world, slave, "young"), [b"1"]);
}

#[test]
fn slave_retains_log_when_master_restarts_empty() {
    let (mut world, master, slave) = pair(Role::AsyncMaster, 3);
    world.kill(master);
    world.run(1000);
    let restarted = world.broker(&[0], |config| config.name = "m".into());
    world.run(20_000);
    assert_eq!(read(&mut world, slave, "T").len(), 3);
    let needs_operator =
        |event: &&ServerEvent| matches!(event, ServerEvent::ReplicationFailed { needs_operator: true, .. });
    assert_eq!(
        world.server_events.iter().filter(needs_operator).count(),
        1,
        "the slave reports that an operator must intervene: {:?}",
        world.server_events
    );
    // The slave must keep its log even after the restarted master has stored new messages.
    send(&mut world, restarted, "T", b"new");
    world.run(20_000);
    assert_eq!(read(&mut world, slave, "T").len(), 3);
}

#[test]
fn slave_of_an_in_memory_master_follows_it_across_segments() {
    let (mut world, master, slave) = pair_with(Role::AsyncMaster, 0, |config| config.segment_size = Some(64 << 10));
    for _ in 0..20 {
        send(&mut world, master, "T", &[7; 10_000]);
    }
    world.run(10_000);
    assert_eq!(read(&mut world, slave, "T").len(), 20);
}

#[test]
fn slave_truncates_a_filler_that_its_master_replaced_with_a_record() {
    // This test covers guarantee ORD-3. The two clusters store identical messages. The second
    // master then replaces the first, as if the first had lost its unflushed data and stored another message.
    const SEGMENT: u64 = 64 << 10;
    let [(mut world, master, slave), (mut twin, ..)] = [(); 2].map(|()| {
        let (mut world, master, slave) = pair_with(Role::AsyncMaster, 0, |config| config.segment_size = Some(SEGMENT));
        for _ in 0..6 {
            send(&mut world, master, "T", &[7; 10_000]);
        }
        world.run(10_000);
        (world, master, slave)
    });
    let log_end = |world: &mut World, broker| {
        let Some(Reply::Body(info)) = world.request(broker, Request::BrokerInfo) else { panic!("no runtime info") };
        let info: serde_json::Value = serde_json::from_slice(&info).expect("JSON");
        info["table"]["commitLogMaxOffset"].as_str().and_then(|end| end.parse::<u64>().ok()).expect("an offset")
    };
    let filler = log_end(&mut world, slave);
    // The next message does not fit the segment. The slave receives the filler, but not the message.
    world.bandwidth = Some(100);
    send(&mut world, master, "T", &[7; 10_000]);
    let mut ends = (0..100).map(|_| {
        world.run(10);
        log_end(&mut world, slave)
    });
    let found = ends.find(|end| *end > filler);
    assert_eq!(found, Some(SEGMENT));
    world.kill(master);
    world.bandwidth = None;

    twin.kill(slave);
    send(&mut twin, master, "T", b"small");
    twin.disconnect_node(master);
    world.nodes[master] = twin.nodes[master].take();
    world.run(30_000);
    assert_eq!(world.resyncs, [(slave, Resync::TruncateAfter(LogPos(filler)))]);
    assert_eq!(losses(&world), 0);
}

#[test]
fn slave_does_not_rewind_consumer_that_is_ahead() {
    let (mut world, master, slave) = pair(Role::AsyncMaster, 3);
    world.kill(master);
    for offset in [5, 3] {
        let pulled = pull(&mut world, slave, "T", offset);
        assert_eq!((pulled.code, pulled.next), (Code::PULL_NOT_FOUND, offset));
    }
}

#[test]
fn pull_suggests_slave_only_for_lagging_consumers() {
    let (mut world, master, slave) = pair_with(Role::AsyncMaster, 100, |config| config.hot_bytes = 1000);
    let cases = [(master, 0), (master, 99), (slave, 0), (slave, 99)];
    assert_eq!(cases.map(|(broker, offset)| pull(&mut world, broker, "T", offset).suggested_broker), [1, 0, 1, 0]);
    for (properties, suggested) in [("slaveReadEnable=false", 0), ("slaveReadEnable=true", 1)] {
        let update = Admin::UpdateConfig { properties: Body(properties.as_bytes()) };
        assert_eq!(world.request(master, Request::Admin(update)), Some(Reply::Done));
        assert_eq!(pull(&mut world, master, "T", 0).suggested_broker, suggested, "{properties}");
    }
    world.kill(slave);
    assert_eq!(pull(&mut world, master, "T", 0).suggested_broker, 0, "no slave is available");
}

#[test]
fn lagging_consumer_reads_from_slave_then_master() {
    const PULL: i32 = 11;
    let (mut world, master, slave) = pair_with(Role::AsyncMaster, 200, |config| config.hot_bytes = 1000);
    let consumer = world.client(&[0]);
    let now = world.now;
    let options = SubscribeOptions { from: StartFrom::First, ..SubscribeOptions::default() };
    world.as_client(consumer).subscribe(now, "G", "T", options).expect("subscribed");
    let mut count = 0;
    for _ in 0..60 {
        world.run(500);
        let now = world.now;
        let events = std::mem::take(&mut world.events);
        for (_, event) in events {
            let Event::Messages { consumer: consumer_id, queue, batch } = event else { continue };
            count += batch.len();
            for message in batch {
                world.as_client(consumer).ack(now, consumer_id, &queue, message.offset);
            }
        }
    }
    assert_eq!(count, 200);
    let pulls = world.frames.iter().filter(|(from, _, code)| (*from, *code) == (consumer, PULL));
    let mut targets: Vec<usize> = pulls.map(|(_, to, _)| *to).collect();
    targets.dedup();
    assert!(targets.contains(&slave) && targets.last() == Some(&master), "{targets:?}");
}

#[test]
fn slave_with_different_segment_size_reports_error() {
    let (mut world, _, _) = pair(Role::AsyncMaster, 3);
    let other = world.broker(&[0], |config| {
        config.name = "m".into();
        config.role = Role::Slave;
        config.id = 2;
        config.segment_size = Some(1 << 20);
    });
    world.run(20_000);
    let sizes = "the master uses 1073741824 bytes, this broker uses 1048576";
    let is_size_mismatch =
        |event: &&ServerEvent| matches!(event, ServerEvent::ReplicationFailed { reason, .. } if reason.contains(sizes));
    assert_eq!(
        world.server_events.iter().filter(is_size_mismatch).count(),
        1,
        "the error is reported once: {:?}",
        world.server_events
    );
    let response = world.request(other, Request::MaxOffset(QueueRef { topic: "T", queue_id: 0 }));
    assert!(
        matches!(&response, Some(Reply::Refused(refusal)) if refusal.code == Code::TOPIC_NOT_EXIST),
        "{response:?}"
    );
}

#[test]
fn slave_behind_retention_resyncs_from_master_start() {
    let (mut world, master, slave) = pair_with(Role::AsyncMaster, 3, |config| config.segment_size = Some(64 << 10));
    let offline = world.nodes[slave].take();
    for _ in 0..50 {
        send(&mut world, master, "T", &[7; 10_000]);
    }
    let Some(Node::Broker(broker)) = &mut world.nodes[master] else { panic!("the master is not running") };
    broker.store_mut().set_capacity(256 << 10);
    // Retention deletes one segment every 10 s.
    world.run(100_000);
    world.nodes[slave] = offline;
    world.run(30_000);
    let [(reopened, Resync::ResetTo(start))] = world.resyncs[..] else {
        panic!("{:?}, {:?}", world.resyncs, world.server_events)
    };
    assert!(reopened == slave && start > LogPos(0));
    assert_eq!(losses(&world), 0);
    let Some(Reply::Body(runtime_info)) = world.request(master, Request::BrokerInfo) else { panic!("no runtime info") };
    let expected = format!("\"commitLogMinOffset\":\"{}\"", start.0);
    assert!(String::from_utf8_lossy(&runtime_info).contains(&expected), "{expected}");
}

/// Commits the offset of group `G` in queue 0 of topic `T`.
fn commit(world: &mut World, broker: usize, offset: i64) {
    let queue = QueueRef { topic: "T", queue_id: 0 };
    assert_eq!(
        world.request(broker, Request::UpdateOffset { group: "G", queue, offset, last_read: None }),
        Some(Reply::Done)
    );
}

fn assert_offsets(world: &mut World, brokers: [usize; 2], expected: i64) {
    let queue = QueueRef { topic: "T", queue_id: 0 };
    for broker in brokers {
        let offset = world.request(broker, Request::QueryOffset { group: "G", queue, zero_if_none: false });
        assert_eq!(offset, Some(Reply::Offset(expected)), "broker {broker}");
    }
}

/// Returns a master with offset 10 that has just returned from an outage, and its slave with offset 90.
fn pair_after_outage() -> (World, usize, usize) {
    let (mut world, master, slave) = pair(Role::AsyncMaster, 100);
    commit(&mut world, master, 10);
    world.run(5000);
    let away = world.nodes[master].take();
    world.disconnect_node(master);
    world.run(5000);
    commit(&mut world, slave, 90);
    world.nodes[master] = away;
    (world, master, slave)
}

#[test]
fn offset_committed_on_slave_reaches_returning_master() {
    // This test covers guarantee DEL-4.
    let (mut world, master, slave) = pair_after_outage();
    world.run(20_000);
    assert_offsets(&mut world, [master, slave], 90);
    commit(&mut world, master, 20);
    world.run(20_000);
    assert_offsets(&mut world, [master, slave], 20);
}

#[test]
fn offset_committed_on_slave_does_not_undo_a_reset() {
    for target in [0, 10, 50] {
        let (mut world, master, slave) = pair_after_outage();
        let queue_id = Some(0);
        let offset = Some(target);
        let reset = Admin::ResetOffset { group: "G", topic: "T", queue_id, offset, timestamp: 0, force: true };
        assert!(matches!(world.request(master, Request::Admin(reset)), Some(Reply::Body(_))));
        // After this pull, the master accepts commits again.
        pull(&mut world, master, "T", 90);
        world.run(20_000);
        assert_offsets(&mut world, [master, slave], target);
    }
}

#[test]
fn slave_saves_a_loss_report_before_it_follows_a_restored_master() {
    for new in [0, 9] {
        let [(mut world, master, slave), (mut restored, ..)] = [5, 2].map(|before| pair(Role::AsyncMaster, before));
        restored.kill(slave);
        for _ in 0..new {
            send(&mut restored, master, "T", b"8 bytes.");
        }
        restored.disconnect_node(master);
        world.kill(master);
        world.nodes[master] = restored.nodes[master].take();
        world.run(30_000);
        assert_eq!((world.resyncs.len(), losses(&world)), (1, 1));
        let saved = world.as_broker(slave).store_mut().table(Table::Losses).expect("a saved list");
        assert!(String::from_utf8_lossy(saved).contains("diverged"));
    }
}

fn losses(world: &World) -> usize {
    let is_diverged =
        |event: &&ServerEvent| matches!(event, ServerEvent::MessagesLost(loss) if loss.cause == "diverged");
    world.server_events.iter().filter(is_diverged).count()
}
