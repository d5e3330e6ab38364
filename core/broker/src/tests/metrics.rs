//! Tests of the Prometheus metrics.

use super::consumer_groups::consumer_heartbeat;
use super::*;
use crate::administration::metrics::Metrics;

/// The labels that every sample starts with.
pub const COMMON: &str = "node_type=\"broker\",cluster=\"DefaultCluster\",node_id=\"broker-a\"";

/// Collects all metrics and returns them in the Prometheus text format.
pub fn scrape(broker: &mut Broker<MemoryStore>, now: Now) -> String {
    let mut metrics = Metrics::default();
    while broker.collect(now, &mut metrics) {}
    metrics.text()
}

/// Asserts that `text` contains each of `lines`, in which `@` stands for [`COMMON`].
pub fn assert_lines(text: &str, lines: &[&str]) {
    for line in lines {
        let line = line.replace('@', COMMON);
        assert!(text.lines().any(|actual| actual == line), "{line}\n{text}");
    }
}

#[test]
fn metrics_use_apache_names_and_labels() {
    let mut world = World::plain();
    let in_queue_0 = (0..8).map(|_| world.send_ok("T", "", b"x").queue_id).filter(|id| *id == 0).count();
    world.request(Request::Send(message("Ordered", "__SHARDINGKEY\u{1}k\u{2}", b"x")));
    world.send_ok("%RETRY%G", "", b"tried again, and counted before");
    assert!(in_queue_0 > 0);
    let queue = QueueRef { topic: "T", queue_id: 0 };
    world.request(Request::UpdateOffset { group: "G", queue, offset: 0, last_read: None });
    world.advance(1500);
    let text = scrape(&mut world.broker, world.now);
    let labels = "consumer_group=\"G\",topic=\"T\",is_retry=\"false\",is_system=\"false\"";
    assert_lines(
        &text,
        &[
            "# TYPE rocketmq_messages_in_total counter",
            "rocketmq_messages_in_total{@,topic=\"T\",message_type=\"normal\",is_system=\"false\"} 8",
            "rocketmq_messages_in_total{@,topic=\"Ordered\",message_type=\"fifo\",is_system=\"false\"} 1",
            "rocketmq_message_size_bucket{@,topic=\"T\",message_type=\"normal\",is_system=\"false\",le=\"1024\"} 8",
            "rocketmq_message_size_count{@,topic=\"T\",message_type=\"normal\",is_system=\"false\"} 8",
            &format!("rocketmq_consumer_lag_messages{{@,{labels}}} {in_queue_0}"),
            &format!("rocketmq_consumer_ready_messages{{@,{labels}}} {in_queue_0}"),
            &format!("rocketmq_consumer_lag_latency_milliseconds{{@,{labels}}} 1500"),
            &format!("rocketmq_consumer_queueing_latency_milliseconds{{@,{labels}}} 1500"),
        ],
    );
    assert!(!text.contains("topic=\"%RETRY%G\",message_type"), "{text}");
    let guide = include_str!("../../../../docs/reference/metrics.md");
    for name in text.lines().filter_map(|line| line.strip_prefix("# TYPE rocketmq_")?.split(' ').next()) {
        assert!(guide.contains(&format!("`{name}`")), "docs/reference/metrics.md does not document {name}");
    }
}

#[test]
fn rpc_latency_is_labeled_by_request_and_response_code() {
    let mut world = World::plain();
    world.send_ok("T", "", b"1");
    let flags = pull_flag::SUBSCRIPTION | pull_flag::SUSPEND;
    assert_eq!(world.request(Request::Pull(PullMessage { sys_flag: flags, ..pull("T", 1) })), None);
    world.advance(2500);
    world.send_ok("T", "", b"2");
    world.request(Request::Unknown { code: 999 });
    let text = scrape(&mut world.broker, world.now);
    let name = "rocketmq_rpc_latency_milliseconds";
    let labels = |request, response, waited| {
        format!(
            "{{@,request_code=\"{request}\",response_code=\"{response}\",is_long_polling=\"{waited}\",result=\"success\",protocol_type=\"remoting\""
        )
    };
    let waited = labels("pull_message", "success", true);
    assert_lines(
        &text,
        &[
            &format!("{name}_bucket{waited},le=\"2000\"}} 0"),
            &format!("{name}_bucket{waited},le=\"3000\"}} 1"),
            &format!("{name}_sum{waited}}} 2500"),
            &format!("{name}_count{}}} 2", labels("send_message_v2", "success", false)),
            &format!("{name}_count{}}} 1", labels("unknown", "request_code_not_supported", false)),
        ],
    );
}

#[test]
fn clients_dead_letters_and_topic_creation_are_counted() {
    let mut world = World::plain();
    let Positions::One(at) = world.send_ok("T", "", b"x").positions else { panic!("expected a single record") };
    let send_back = Request::SendBack {
        position: at.0 as i64,
        group: "G",
        delay_level: -1,
        origin_id: "",
        origin_topic: "T",
        max_reconsume_times: None,
        failure: None,
    };
    assert_eq!(world.request(send_back), Some(Reply::Done));
    // SEC-10: an unknown topic name from a client is not stored as a label.
    world.broker.count_dead_letter("G", &"x".repeat(30_000));
    let subscriptions = vec![Subscription { topic: "T".into(), expression: "*".into(), ..Default::default() }];
    let heartbeat = Heartbeat { language: "JAVA".into(), version: 399, ..consumer_heartbeat("c", "G", subscriptions) };
    world.request(Request::Heartbeat(heartbeat));
    let config = topics::plain_config("New", 1, topics::READ | topics::WRITE);
    assert_eq!(world.request(Request::UpdateTopic { config }), Some(Reply::Done));
    let metric = "rocketmq_topic_create_execution_time_milliseconds";
    let labels = "@,invocation_status=\"success\",is_system=\"false\"";
    assert_lines(
        &scrape(&mut world.broker, world.now),
        &[
            "rocketmq_send_to_dlq_messages_total{@,consumer_group=\"G\",topic=\"T\",is_system=\"false\"} 1",
            "rocketmq_send_to_dlq_messages_total{@,consumer_group=\"G\",topic=\"\",is_system=\"false\"} 1",
            "rocketmq_consumer_connections{@,consumer_group=\"G\",language=\"java\",version=\"v4_9_3\",\
             protocol_type=\"remoting\",consume_mode=\"push\",is_system=\"false\"} 1",
            &format!("# TYPE {metric} histogram"),
            &format!("{metric}_bucket{{{labels},le=\"10\"}} 1"),
            &format!("{metric}_bucket{{{labels},le=\"+Inf\"}} 1"),
            &format!("{metric}_count{{{labels}}} 1"),
        ],
    );
}

#[test]
fn many_topics_are_collected_in_steps_without_duplicates() {
    // This test covers guarantee SEC-10.
    let mut world = World::plain();
    for n in 0..1500 {
        world.send_ok(&format!("T{n:04}"), "", b"x");
    }
    let mut metrics = Metrics::default();
    let mut steps = 0;
    while world.broker.collect(world.now, &mut metrics) {
        steps += 1;
    }
    assert!(steps > 3, "{steps}");
    assert_eq!(metrics.text().matches("rocketmq_messages_in_total{").count(), 1500);
}
