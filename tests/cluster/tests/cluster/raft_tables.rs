//! Tests that the tables of a Raft group travel in its log: group settings, request modes, users and runtime settings.

use skylark_core::testing::topic_config;
use skylark_core::wire::body::GroupConfig;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{Admin, Auth, Body, Group, Pop, QueueRef, Request};
use skylark_store::Table;
use skylark_test_cluster::World;

use crate::raft::{send, start_group, start_group_with};
use crate::raft_faults::{elect, followers};
use crate::replication::{message, read};

const BOB: Body<'_> = Body(br#"{"password":"hunter2"}"#);

/// Sends an admin request, and checks that it succeeds.
fn change(world: &mut World, broker: usize, request: Request<'_>) {
    world.request(broker, request);
    world.run(20);
    let response = world.response();
    assert!(matches!(response, Some(Reply::Done | Reply::Body(_))), "{response:?}");
}

fn query(world: &mut World, broker: usize, request: Request<'_>) -> String {
    match world.request(broker, request) {
        Some(Reply::Body(body)) => String::from_utf8(body).expect("text"),
        other => panic!("no body: {other:?}"),
    }
}

/// Returns the replicated state of one node, without the version stamps, which are local.
fn state(world: &mut World, broker: usize) -> Vec<String> {
    let requests = [
        Request::TopicConfigs,
        Request::Group(Group::Configs),
        Request::Admin(Admin::AllOffsets),
        Request::Pop(Pop::Modes),
        Request::Auth(Auth::ListUsers { filter: None }),
        Request::Auth(Auth::ListAcls { subjects: None, resources: None }),
    ];
    let without_version = |request| {
        let text = query(world, broker, request);
        let start = text.find("\"dataVersion\"").unwrap_or(0);
        let end = text[start..].find('}').filter(|_| start > 0).map_or(start, |end| start + end);
        [&text[..start], &text[end..]].concat()
    };
    let mut state: Vec<_> = requests.into_iter().map(without_version).collect();
    state.push(world.as_broker(broker).config().max_topics.to_string());
    state
}

fn set_retries(world: &mut World, broker: usize, group: &str, retry_max: i32) {
    let config = GroupConfig { retry_max, ..GroupConfig::new(group) }.encode();
    change(world, broker, Request::Group(Group::Update { config: Body(&config) }));
}

fn create_topic(world: &mut World, broker: usize, name: &str) {
    let config = topic_config(name, 1);
    change(world, broker, Request::UpdateTopic { config });
}

/// Creates rows that [`change_everything`] removes.
fn create_old_rows(world: &mut World, leader: usize) {
    create_topic(world, leader, "old");
    set_retries(world, leader, "old", 1);
    let queue = QueueRef { topic: "T", queue_id: 0 };
    change(world, leader, Request::UpdateOffset { group: "old", queue, offset: 1, last_read: None });
    change(world, leader, Request::Auth(Auth::CreateUser { name: "old", user: BOB }));
}

/// Makes one change of every kind.
fn change_everything(world: &mut World, leader: usize) {
    set_retries(world, leader, "G", 3);
    create_topic(world, leader, "new");
    let policies = br#"{"policies":[{"entries":[{"resource":"Topic:T","actions":["Pub"],"decision":"Allow"}]}]}"#;
    for request in [
        Request::Group(Group::Forbidden { group: "G", topic: "new", readable: Some(false) }),
        Request::Group(Group::Delete { group: "old", clean_offset: true }),
        Request::Pop(Pop::SetMode { mode: Body(br#"{"topic":"T","consumerGroup":"G","mode":"POP"}"#) }),
        Request::UpdateOffset { group: "G", queue: QueueRef { topic: "T", queue_id: 0 }, offset: 1, last_read: None },
        Request::Admin(Admin::DeleteTopic { topic: "old" }),
        Request::Auth(Auth::DeleteUser { name: "old" }),
        Request::Auth(Auth::CreateUser { name: "bob", user: BOB }),
        Request::Auth(Auth::CreateAcl { subject: "User:bob", policies: Body(policies) }),
        Request::Admin(Admin::UpdateConfig { properties: Body(b"maxTopics=77") }),
    ] {
        change(world, leader, request);
    }
}

#[test]
fn acknowledged_changes_survive_a_failover_whichever_node_wins() {
    // This test covers guarantee DEL-6.
    let mut world = World::new();
    let members = start_group(&mut world, 3);
    let leader = elect(&mut world, &members);
    create_old_rows(&mut world, leader);
    let absent = followers(&members, leader)[0];
    world.isolate(absent, &members);
    change_everything(&mut world, leader);
    let expected = state(&mut world, leader);
    let text = format!("{expected:?}");
    assert!(
        text.contains("bob") && text.contains("Topic:T") && text.contains("POP") && !text.contains("old"),
        "{text}"
    );
    world.kill(leader);
    world.blocked.clear();
    world.run(5000);
    for survivor in followers(&members, leader) {
        assert_eq!(state(&mut world, survivor), expected);
    }
    let between_nodes = |(from, to, _): &&(usize, usize, i32)| members.contains(from) && members.contains(to);
    assert_eq!(world.frames.iter().find(between_nodes), None, "no node polls another node's client port");
}

#[test]
fn node_that_skips_entries_gets_a_snapshot_and_can_lead() {
    let mut world = World::new();
    let members = start_group_with(&mut world, 3, |config| config.raft.retained_entries = 2);
    let leader = elect(&mut world, &members);
    create_old_rows(&mut world, leader);
    let [absent, other] = followers(&members, leader)[..] else { panic!("expected two followers") };
    world.isolate(absent, &members);
    change_everything(&mut world, leader);
    world.blocked.clear();
    world.run(3000);
    assert_eq!(state(&mut world, absent), state(&mut world, leader));
    // Only the node that caught up gets this message, so it must win the next election.
    world.isolate(other, &members);
    send(&mut world, &[leader], b"second").expect("two nodes are a majority");
    world.kill(leader);
    world.blocked.clear();
    world.run(5000);
    assert_eq!(send(&mut world, &members, b"third").map(|(node, _)| node), Some(absent));
}

#[test]
fn node_with_the_longest_log_but_no_tables_hands_its_log_to_a_peer() {
    let mut world = World::new();
    let members = start_group_with(&mut world, 3, |config| config.raft.retained_entries = 8);
    let leader = elect(&mut world, &members);
    create_old_rows(&mut world, leader);
    let [absent, other] = followers(&members, leader)[..] else { panic!("expected two followers") };
    world.isolate(absent, &members);
    change_everything(&mut world, leader);
    for _ in 0..20 {
        send(&mut world, &[leader], b"skipped").expect("two nodes are a majority");
    }
    world.run(1000);
    let expected = state(&mut world, leader);
    world.blocked.clear();
    world.isolate(other, &members);
    // Kill the leader as soon as it has committed a message with `absent`, which has yet to get its snapshot.
    world.request(leader, Request::Send(message("T", b"last")));
    let is_acked = (0..900).any(|_| {
        world.run(1);
        matches!(world.response(), Some(Reply::Sent(_)))
    });
    assert!(is_acked);
    world.kill(leader);
    world.blocked.clear();
    world.run(8000);
    let health = world.as_broker(absent).raft_health().expect("a Raft node");
    assert_eq!(health.leader, None, "a silent leader is forgotten");
    world.run(20_000);
    assert_eq!(send(&mut world, &members, b"next").map(|(node, _)| node), Some(other));
    for member in [absent, other] {
        assert_eq!(state(&mut world, member), expected);
        assert!(read(&mut world, member, "T").ends_with(&[b"last".to_vec(), b"next".to_vec()]));
    }
}

#[test]
fn deposed_leader_discards_its_uncommitted_changes() {
    let mut world = World::new();
    let members = start_group(&mut world, 3);
    let leader = elect(&mut world, &members);
    create_old_rows(&mut world, leader);
    let expected = state(&mut world, leader);
    world.isolate(leader, &members);
    for request in [
        Request::Auth(Auth::CreateUser { name: "bob", user: BOB }),
        Request::Group(Group::Delete { group: "old", clean_offset: true }),
        Request::Admin(Admin::DeleteTopic { topic: "T" }),
        Request::Admin(Admin::UpdateConfig { properties: Body(b"maxTopics=77") }),
    ] {
        assert_eq!(world.request(leader, request), None, "no change is acknowledged without a majority");
    }
    world.run(8000);
    world.blocked.clear();
    world.run(3000);
    for member in &members {
        assert_eq!(state(&mut world, *member), expected);
    }
    assert_eq!(read(&mut world, leader, "T"), [b"first"]);
}

#[test]
fn user_and_setting_changes_can_be_sent_to_every_node() {
    let mut world = World::new();
    let members = start_group(&mut world, 3);
    let leader = elect(&mut world, &members);
    let [first, second] = followers(&members, leader)[..] else { panic!("expected two followers") };
    for node in [first, leader, second] {
        change(&mut world, node, Request::Auth(Auth::CreateUser { name: "bob", user: BOB }));
        assert!(query(&mut world, node, Request::Auth(Auth::GetUser { name: "bob" })).contains("bob"));
    }
    world.request(first, Request::Auth(Auth::CreateUser { name: "bob", user: Body(br#"{"password":"other"}"#) }));
    assert!(matches!(world.response(), Some(Reply::Refused(refusal)) if refusal.remark.contains("is taken")));
    world.request(first, Request::Admin(Admin::UpdateConfig { properties: Body(b"brokerName=x") }));
    assert!(matches!(world.response(), Some(Reply::Refused(refusal)) if refusal.code == Code::NO_PERMISSION));
    change(&mut world, second, Request::Admin(Admin::UpdateConfig { properties: Body(b"maxTopics=77") }));
    assert!(members.iter().all(|member| world.as_broker(*member).config().max_topics == 77));
}

#[test]
fn topics_created_one_at_a_time_do_not_rewrite_the_table_each_time() {
    let mut world = World::new();
    let members = start_group(&mut world, 3);
    let leader = elect(&mut world, &members);
    world.table_bytes = 0;
    for n in 0..200 {
        create_topic(&mut world, leader, &format!("T{n}"));
    }
    world.run(6000);
    let file = world.as_broker(leader).store_mut().table(Table::Topics).expect("the table is saved").len();
    assert!(file > 200 * 100 && world.table_bytes < 3 * 5 * file, "{} bytes for a table of {file}", world.table_bytes);
}

#[test]
fn request_to_a_follower_does_not_recreate_a_deleted_group() {
    let mut world = World::new();
    let members = start_group(&mut world, 3);
    let leader = elect(&mut world, &members);
    let follower = followers(&members, leader)[0];
    assert!(query(&mut world, follower, Request::Group(Group::Config { group: "G" })).contains("retryMaxTimes"));
    assert_eq!(read(&mut world, follower, "T"), [b"first"]);
    assert_eq!(state(&mut world, follower), state(&mut world, leader));
}
