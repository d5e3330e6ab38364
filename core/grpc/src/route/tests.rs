//! Tests routes and assignments against lists of brokers.

use skylark_broker::view::TopicView;
use skylark_core::prelude::*;
use skylark_core::wire::body::{BrokerData, QueueData, TopicRoute};

use super::endpoints::{Failover, parse_endpoints};
use super::*;

const TOPIC: TopicView = TopicView { message_type: None, read_queues: 1, write_queues: 1, perm: READ | WRITE };

/// Returns the route of a topic with one queue on each broker, given as its name, id and address.
fn listed(brokers: &[(&str, i64, &str)]) -> TopicRoute {
    let data = |&(name, id, address): &(&str, i64, &str)| {
        let broker = BrokerData { name: name.into(), addresses: vec![(id, address.into())], ..BrokerData::default() };
        (broker, QueueData { broker: name.into(), read_queues: 1, write_queues: 1, perm: READ | WRITE, sys_flag: 0 })
    };
    let (brokers, queues) = brokers.iter().map(data).unzip();
    TopicRoute { brokers, queues, order_conf: None }
}

/// Returns the queues that broker `b` reports to a client with the endpoint `configured`.
fn queues(listed: &TopicRoute, topic: TopicView, configured: Option<&str>) -> Vec<MessageQueue> {
    let cluster = ClusterInfo { brokers: listed.brokers.clone(), clusters: Vec::new() };
    let endpoints = configured.and_then(parse_endpoints);
    let placement = Placement::merge(Some(listed), "b".into(), Some(topic));
    route(
        Some(&Resource::named("t")),
        &placement,
        &cluster,
        Caller { configured: endpoints.as_ref(), ..Caller::default() },
    )
}

fn addresses(queues: Vec<MessageQueue>) -> Vec<String> {
    let addresses = queues.into_iter().flat_map(|queue| queue.broker.unwrap().endpoints.unwrap().addresses);
    addresses.map(|address| format!("{}:{}", address.host, address.port)).collect()
}

#[test]
fn only_a_single_broker_repeats_the_endpoint_of_a_direct_call() {
    let one = listed(&[("b", 0, "10.0.0.2:1")]);
    assert_eq!(addresses(queues(&one, TOPIC, Some("mq:80"))), ["mq:80"]);
    assert_eq!(addresses(queues(&one, TOPIC, None)), ["10.0.0.2:1"]);
    assert_eq!(addresses(queues(&TopicRoute::default(), TOPIC, Some("mq:80"))), ["mq:80"]);
    let two = listed(&[("b", 0, "10.0.0.2:1"), ("a", 0, "[fd00::1]:1")]);
    assert_eq!(addresses(queues(&two, TOPIC, Some("mq:80"))), ["fd00::1:1", "10.0.0.2:1"]);
}

#[test]
fn fifo_route_keeps_the_positions_of_brokers_without_a_master() {
    let mut route = listed(&[("b", 0, "10.0.0.2:1"), ("c", 1, "10.0.0.3:1")]);
    route.order_conf = Some("a:2;b:1;c:1".into());
    let fifo = queues(&route, TopicView { message_type: Some(TopicType::Fifo), ..TOPIC }, None);
    assert!(fifo.iter().map(|queue| queue.id >= PLACEHOLDER_QUEUE).eq([true, true, false, true]));
    assert_eq!(addresses(fifo), ["10.0.0.2:1"; 4]);
    assert_eq!(queues(&route, TOPIC, None).len(), 1);
}

#[test]
fn remote_client_does_not_get_this_brokers_loopback_address() {
    let route = listed(&[("a", 0, "10.0.0.1:1"), ("b", 0, "127.0.0.1:2")]);
    assert_eq!(addresses(queues(&route, TOPIC, Some("mq:80"))), ["10.0.0.1:1", "mq:2"]);
    assert_eq!(addresses(queues(&route, TOPIC, Some("localhost:80"))), ["10.0.0.1:1", "127.0.0.1:2"]);
}

#[test]
fn route_omits_slaves_and_a_lite_parent_has_only_its_first_broker() {
    let lite = TopicView { message_type: Some(TopicType::Lite), ..TOPIC };
    let masters = listed(&[("c", 0, "c:1"), ("b", 0, "b:1"), ("a", 0, "a:1")]);
    assert_eq!(addresses(queues(&masters, lite, None)), ["a:1"]);
    let headless = listed(&[("c", 0, "c:1"), ("b", 0, "b:1"), ("a", 1, "a:1")]);
    assert_eq!(addresses(queues(&headless, TOPIC, None)), ["b:1", "c:1"]);
    assert!(queues(&headless, lite, None).is_empty(), "lite topics must not move to another broker");
    let absent = TopicRoute { brokers: masters.brokers[..2].into(), ..masters };
    assert_eq!(addresses(queues(&absent, TOPIC, None)), ["b:1", "c:1"]);
    assert!(queues(&absent, lite, None).is_empty());
}

/// Returns the id and the addresses of the assignment for broker `b`, whose master is the first of `members`. The client
/// has the endpoint `mq:80`, which is another process.
fn assigned(failover: Failover, members: &[&str], other_broker: Option<&str>) -> (i32, String) {
    let mut route = listed(&[("b", 0, members[0])]);
    route.brokers[0].addresses = (0..).zip(members.iter().map(|&address| address.into())).collect();
    let mut brokers = route.brokers.clone();
    brokers.extend(other_broker.into_iter().flat_map(|address| listed(&[("a", 0, address)]).brokers));
    let cluster = ClusterInfo { brokers, clusters: Vec::new() };
    let configured = parse_endpoints("mq:80");
    let caller = Caller { configured: configured.as_ref(), is_forwarded: true, failover, is_raft_node: true };
    let placement = Placement::merge(Some(&route), "b".into(), Some(TOPIC));
    let queue = assignments(None, &placement, &cluster, caller).unwrap().remove(0).message_queue.unwrap();
    (queue.id, addresses(vec![queue]).join(","))
}

#[test]
fn go_client_keeps_its_endpoint_if_the_cluster_is_one_raft_group() {
    let members = ["10.0.0.1:1", "10.0.0.2:1"];
    assert_eq!(assigned(Failover::ConfiguredEndpoint, &members, None), (-1, "mq:80".into()));
    assert_eq!(assigned(Failover::ConfiguredEndpoint, &members, Some("a:1")), (-1, "10.0.0.1:1".into()));
    assert_eq!(assigned(Failover::Refresh, &members, None), (-1, "10.0.0.1:1".into()));
}

#[test]
fn node_client_gets_the_replicas_that_fit_in_one_target_after_the_master() {
    let target = |members| assigned(Failover::ReplicaList, members, Some("10.0.0.9:1")).1;
    assert_eq!(target(&["10.0.0.3:1", "10.0.0.1:1", "10.0.0.2:1"]), "ipv4:10.0.0.3:1,10.0.0.1:1,10.0.0.2:1");
    assert_eq!(target(&["[fd00::2]:1", "[fd00::1]:1", "10.0.0.1:1"]), "ipv6:[fd00::2]:1,[fd00::1]:1");
    assert_eq!(target(&["10.0.0.1:1", "127.0.0.1:1", "n2:1"]), "10.0.0.1:1");
    assert_eq!(target(&["n1:1", "10.0.0.2:1"]), "n1:1");
}

#[test]
fn node_client_keeps_its_endpoint_only_if_the_only_raft_group_has_host_names() {
    assert_eq!(assigned(Failover::ReplicaList, &["n1:1", "n2:1"], None).1, "mq:80");
    assert_eq!(assigned(Failover::ReplicaList, &["10.0.0.1:1", "10.0.0.2:1"], None).1, "ipv4:10.0.0.1:1,10.0.0.2:1");
}

#[test]
fn node_clients_assignment_id_changes_only_with_the_master() {
    let id = |members| assigned(Failover::ReplicaList, members, Some("a:1")).0;
    assert_eq!(id(&["n1:1", "n2:1", "n3:1"]), id(&["n1:1", "n3:1"]));
    assert_ne!(id(&["n1:1", "n2:1"]), id(&["n2:1", "n1:1"]));
    assert_ne!(id(&["n1:1", "n1:2"]), id(&["n1:2", "n1:1"]));
}

#[test]
fn read_write_queues_come_first() {
    use Permission::{None, Read, ReadWrite, Write};
    let permissions = |route: &TopicRoute, read_queues, write_queues, perm| {
        let queues = queues(route, TopicView { read_queues, write_queues, perm, ..TOPIC }, Option::None);
        queues.iter().map(MessageQueue::permission).collect::<Vec<_>>()
    };
    let mut route = listed(&[("b", 0, "b:1")]);
    assert_eq!(permissions(&route, 3, 1, 6), [ReadWrite, Read, Read]);
    assert_eq!(permissions(&route, 1, 2, 6), [ReadWrite, Write]);
    assert_eq!(permissions(&route, 2, 2, 0), [None]);
    route.queues[0].perm = READ;
    assert_eq!(permissions(&route, 1, 2, 6), [Read], "the NameServer has revoked writes");
}

#[test]
fn topic_that_was_deleted_here_is_missing_before_the_route_changes() {
    assert_eq!(Placement::merge(Some(&listed(&[("b", 0, "b:1")])), "b".into(), None).shards, []);
}

#[test]
fn assignments_name_each_readable_broker_once() {
    let mut route = listed(&[("a", 0, "a:1"), ("b", 0, "b:1")]);
    let assigned = |route: &TopicRoute, perm| {
        let placement = Placement::merge(Some(route), "b".into(), Some(TopicView { read_queues: 4, perm, ..TOPIC }));
        let assignments = assignments(None, &placement, &ClusterInfo::default(), Caller::default());
        let queues = assignments.map_err(|status| status.code())?.into_iter().filter_map(|each| each.message_queue);
        Ok(queues.map(|queue| format!("{} {}", queue.broker.unwrap().name, queue.id)).collect::<Vec<_>>().join(","))
    };
    assert_eq!(assigned(&route, 6), Ok("a -1,b -1".into()));
    route.queues[0].perm = WRITE;
    assert_eq!(assigned(&route, 6), Ok("b -1".into()));
    assert_eq!(assigned(&route, WRITE), Err(Code::Forbidden));
}
