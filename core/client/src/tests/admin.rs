//! Admin calls.

use super::*;

impl Cluster {
    pub(super) fn stats(&self, address: &str, topic: &str) -> Reply<Vec<u8>> {
        let broker = self.brokers.iter().find(|(_, at)| at == address).unwrap().0.clone();
        let queue = |id| {
            let key = (address.to_owned(), topic.to_owned(), id);
            let max = self.next.get(&key).copied().unwrap_or(0) as i64;
            let queue = body::MessageQueue { topic: topic.to_owned(), broker: broker.clone(), queue_id: id };
            (queue, body::QueueStats { min: 0, max, last_update: 0 })
        };
        let queues = (0..self.topics.get(topic).copied().unwrap_or(0)).map(queue).collect();
        Reply::Body(TopicStats { queues, put_tps: 0.0 }.encode())
    }
}

fn call(world: &mut World, request: AdminRequest) -> Result<AdminResponse, ClientError> {
    let now = world.time();
    let id = world.client.admin(now, request).unwrap();
    world.run();
    match world.events.pop_back() {
        Some(Event::Admin { id: event_id, result }) if event_id == id => result,
        other => panic!("{other:?}"),
    }
}

#[test]
fn each_admin_request_returns_its_response() {
    let mut world = World::new(&["a", "b"]).topic("T", 2);
    world.put("b", "T", 1, "", "x");
    match call(&mut world, AdminRequest::Clusters).unwrap() {
        AdminResponse::Clusters(info) => assert_eq!(info.brokers.len(), 2),
        other => panic!("{other:?}"),
    }
    assert_eq!(call(&mut world, AdminRequest::Topics), Ok(AdminResponse::Topics(["T".to_owned()].into())));
    match call(&mut world, AdminRequest::Route { topic: "T".to_owned() }).unwrap() {
        AdminResponse::Route(route) => assert_eq!(route.queues.len(), 2),
        other => panic!("{other:?}"),
    }
    match call(&mut world, AdminRequest::TopicStats { topic: "T".to_owned() }).unwrap() {
        AdminResponse::TopicStats(queues) => {
            let seen: Vec<(String, u64)> = queues.iter().map(|range| (range.queue.to_string(), range.max)).collect();
            let expected = [("T/a/0", 0), ("T/a/1", 0), ("T/b/0", 0), ("T/b/1", 1)];
            assert_eq!(seen, expected.map(|(queue, max)| (queue.to_owned(), max)));
        }
        other => panic!("{other:?}"),
    }
    let address = world.address("a");
    for broker in ["a", &address] {
        let response = call(&mut world, AdminRequest::BrokerInfo { broker: broker.to_owned() });
        assert_eq!(response, Ok(AdminResponse::BrokerInfo([("putTps".to_owned(), "1".to_owned())].into())));
    }
    let response = call(&mut world, AdminRequest::ConsumeStats { group: "g".to_owned(), topic: None });
    assert_eq!(response, Ok(AdminResponse::ConsumeStats(Vec::new())));
    let response = call(&mut world, AdminRequest::TopicConfigs { broker: "b".to_owned() });
    assert_eq!(response, Ok(AdminResponse::TopicConfigs(Vec::new())));
}

#[test]
fn groups_and_members_are_merged_across_brokers() {
    let mut world = World::new(&["a", "b", "c"]).topic("T", 1);
    for (broker, group, client) in [("a", "g", "2"), ("b", "g", "2"), ("b", "g", "1"), ("b", "f", "3")] {
        let address = world.address(broker);
        world.cluster.connected.insert((address, group.to_owned(), client.to_owned()));
    }
    let response = call(&mut world, AdminRequest::TopicGroups { topic: "T".to_owned() });
    assert_eq!(response, Ok(AdminResponse::TopicGroups(["f".to_owned(), "g".to_owned()].into())));
    let mut members = |group: &str| call(&mut world, AdminRequest::GroupMembers { group: group.to_owned() }).unwrap();
    let clients = ["1".to_owned(), "2".to_owned()].into();
    assert_eq!(
        members("g"),
        AdminResponse::GroupMembers(GroupMembers { clients, broadcast: true, disagreement: Vec::new() })
    );
    assert_eq!(
        members("x"),
        AdminResponse::GroupMembers(GroupMembers::default()),
        "a group without members is not an error"
    );
}

#[test]
fn topic_is_created_on_all_masters_or_one() {
    let mut world = World::new(&["a", "b"]);
    let request = AdminRequest::CreateTopic { config: config("T", 4), broker: None };
    assert_eq!(call(&mut world, request), Ok(AdminResponse::Done));
    assert_eq!(world.count("code 17"), 2);
    let request = AdminRequest::CreateTopic { config: config("U", 4), broker: Some("b".to_owned()) };
    assert_eq!(call(&mut world, request), Ok(AdminResponse::Done));
    let address = world.address("b");
    assert_eq!(world.requests_to(&address), ["code 17", "code 17"]);
    let now = world.time();
    let bad = AdminRequest::CreateTopic { config: config("U", 0), broker: None };
    assert_eq!(world.client.admin(now, bad).unwrap_err().kind, ErrorKind::Usage);
}

#[test]
fn key_query_searches_all_brokers_and_filters_results() {
    let mut world = World::new(&["a", "b", "c"]).topic("T", 2);
    world.put("a", "T", 0, "KEYS\u{1}x y\u{2}UNIQ_KEY\u{1}1\u{2}", "first");
    world.put("b", "T", 1, "KEYS\u{1}z\u{2}UNIQ_KEY\u{1}2\u{2}", "second");
    world.put("b", "T", 1, "KEYS\u{1}y\u{2}UNIQ_KEY\u{1}3\u{2}", "third");
    let query = |key: &str, unique, max| {
        let topic = "T".to_owned();
        let key = key.to_owned();
        let from = Unix(0);
        let to = Unix(i64::MAX);
        AdminRequest::QueryMessages { topic, key, unique, from, to, max }
    };
    let mut bodies = |key: &str, unique, max| match call(&mut world, query(key, unique, max)) {
        Ok(AdminResponse::Messages(messages)) => {
            messages.iter().map(|m| format!("{} {}", m.queue(), m.to_message().text().unwrap())).collect::<Vec<_>>()
        }
        other => panic!("{other:?}"),
    };
    assert_eq!(bodies("y", false, 64), ["T/a/0 first", "T/b/1 third"]);
    assert_eq!(bodies("y", false, 1), ["T/b/1 third"], "only the newest match is returned");
    assert_eq!(bodies("2", false, 64), ["T/b/1 second"]);
    assert_eq!(bodies("2", true, 64), ["T/b/1 second"]);
    assert_eq!(bodies("z", true, 64), [""; 0]);
    assert_eq!(world.count("code 12"), 15, "every broker is queried");
    let now = world.time();
    for (key, max) in [("x y", 64), ("", 64), ("x", 0), ("x", 65)] {
        assert_eq!(world.client.admin(now, query(key, false, max)).unwrap_err().kind, ErrorKind::Usage);
    }
}

#[test]
fn admin_failures_have_specific_error_kinds() {
    let mut world = World::new(&["a", "b"]).topic("T", 1);
    let error = call(&mut world, AdminRequest::BrokerInfo { broker: "z".to_owned() }).unwrap_err();
    assert_eq!(error.kind, ErrorKind::NoBroker);
    assert!(error.to_string().contains("'z'"), "{error}");
    let error = call(&mut world, AdminRequest::Route { topic: "Nope".to_owned() }).unwrap_err();
    assert_eq!(error.kind, ErrorKind::Refused(Code::TOPIC_NOT_EXIST));
    let address = world.address("b");
    world.cluster.dead.insert(address);
    let error = call(&mut world, AdminRequest::TopicStats { topic: "T".to_owned() }).unwrap_err();
    assert_eq!(error.kind, ErrorKind::Connect, "a partial result must be an error");
    world.cluster.dead.insert(NAMESRV.to_owned());
    world.disconnect(NAMESRV);
    let error = call(&mut world, AdminRequest::Topics).unwrap_err();
    assert_eq!(error.kind, ErrorKind::NoNameServer);
}
