//! Tests that a retry topic has one owner, and that retries follow a group from one protocol to another.

use super::*;
use crate::tests::consumer_groups::consumer_heartbeat;
use skylark_core::wire::body::ConsumeStats;
use skylark_core::wire::request::{Admin, Pop};
use skylark_core::wire::types::Subscription;

const PULL: ConnId = ConnId(20);

impl Fixture {
    fn connect(&mut self, conn: ConnId) {
        let address = self.world.broker.config.host;
        self.world.broker.handle_connected(self.world.now, conn, skylark_core::ids::ConnAddrs::new(address, address));
    }

    /// Joins `group` as a remoting consumer of `topics`.
    fn join(&mut self, conn: ConnId, group: &str, topics: &[&str]) {
        let subscribe =
            |topic: &&str| Subscription { topic: (*topic).into(), expression: "*".into(), ..Default::default() };
        self.connect(conn);
        self.request(conn, Request::Heartbeat(consumer_heartbeat("c", group, topics.iter().map(subscribe).collect())));
    }

    /// Lists the bodies in a retry topic as `group` pulls them from offset 0.
    fn pull_retries(&mut self, group: &str, topic: &str) -> String {
        let mut pulled = self.world.expect_pull(Request::Pull(PullMessage { group, ..pull(topic, 0) }));
        if pulled.code == Code::PULL_OFFSET_MOVED {
            pulled = self.world.expect_pull(Request::Pull(PullMessage { group, ..pull(topic, pulled.next) }));
        }
        let body = |slice: &ChunkSlice| Record::parse(slice.as_ref()).expect("a record").0.body.to_vec();
        String::from_utf8(pulled.slices.iter().flat_map(body).collect()).expect("text")
    }

    fn with_waiting_retry() -> Self {
        let mut fixture = Self::new(Mode::Unordered);
        fixture.send("a0");
        fixture.connect(SIMPLE.conn);
        fixture.receive(SIMPLE);
        fixture.run(INVISIBLE_MS + REVIVE_MS);
        fixture
    }

    /// Creates a broker whose pull consumer has sent one message back. The retry is not due yet.
    fn with_send_back() -> Self {
        let mut fixture = Self::new(Mode::Unordered);
        fixture.send("a0");
        fixture.join(PULL, "G", &["T", "%RETRY%G"]);
        let queue = QueueRef { topic: "T", queue_id: 0 };
        let max_reconsume_times = None;
        let group = "G";
        let origin_topic = "T";
        fixture.ok(Request::SendBack {
            position: 0,
            group,
            delay_level: 0,
            origin_id: "",
            origin_topic,
            max_reconsume_times,
            failure: None,
        });
        fixture.ok(Request::UpdateOffset { group, queue, offset: 1, last_read: None });
        fixture
    }

    /// Resets each topic in which the broker reports lag, as `skylark group reset --to latest` does, and lists them.
    fn reset_to_latest(&mut self) -> Vec<String> {
        let request = Request::ConsumeStats { group: "G", topic: None, topics: None };
        let Some(Reply::Body(body)) = self.request(ConnId(1), request) else { panic!("expected statistics") };
        let queues = ConsumeStats::decode(&body).expect("statistics").queues.into_iter();
        let topics: Vec<_> = queues.filter(|(_, at)| at.broker > at.consumer).map(|(queue, _)| queue.topic).collect();
        for topic in &topics {
            let reset =
                Admin::ResetOffset { group: "G", topic, queue_id: None, offset: None, timestamp: -1, force: true };
            assert_eq!(self.code(Request::Admin(reset)), Code::SUCCESS);
        }
        topics
    }
}

#[test]
fn a_reset_to_latest_skips_pop_retries() {
    for is_in_flight in [false, true] {
        let mut fixture = Fixture::with_waiting_retry();
        if is_in_flight {
            assert_eq!(text(&fixture.receive(SIMPLE)), "a0#2");
        }
        assert_eq!(fixture.reset_to_latest(), ["%RETRY%G_T"]);
        fixture.run(INVISIBLE_MS + REVIVE_MS);
        fixture.send("a1");
        assert_eq!(text(&fixture.receive(SIMPLE)), "a1#1");
        fixture.run(INVISIBLE_MS + REVIVE_MS);
        assert_eq!(fixture.consume(SIMPLE), "a1#2", "later failures are still retried");
    }
}

#[test]
fn a_reset_to_latest_skips_retries_that_the_group_has_never_pulled() {
    let mut fixture = Fixture::with_send_back();
    fixture.run(20_000);
    assert_eq!(fixture.reset_to_latest(), ["%RETRY%G"]);
    assert_eq!(fixture.world.broker.tables.offsets.get("G", "%RETRY%G", 0), Some(1));
}

#[test]
fn retries_follow_a_group_from_pull_to_grpc() {
    for has_heartbeat in [true, false] {
        let mut fixture = Fixture::with_send_back();
        fixture.close(Consumer { conn: PULL, ..SIMPLE });
        fixture.connect(SIMPLE.conn);
        if has_heartbeat {
            fixture.join(SIMPLE.conn, "G", &["T"]);
        }
        assert_eq!(fixture.consume(SIMPLE), "", "the retry is not due");
        fixture.run(20_000);
        assert_eq!(fixture.consume(SIMPLE), "a0#2");
        fixture.run(20_000);
        assert_eq!(fixture.consume(SIMPLE), "");
    }
}

#[test]
fn retries_follow_a_group_from_grpc_to_pull() {
    let mut fixture = Fixture::with_waiting_retry();
    fixture.join(PULL, "G", &["T", "%RETRY%G"]);
    fixture.run(5000);
    assert_eq!(fixture.pull_retries("G", "%RETRY%G"), "", "a gRPC consumer is still connected");
    fixture.close(SIMPLE);
    fixture.run(20_000);
    assert_eq!(fixture.pull_retries("G", "%RETRY%G"), "a0");
}

#[test]
fn a_new_group_gets_its_retry_topic_without_the_pop_retries_in_it() {
    let mut fixture = Fixture::with_waiting_retry();
    fixture.join(PULL, "G_T", &["%RETRY%G_T"]);
    fixture.run(REVIVE_MS);
    assert_eq!(fixture.pull_retries("G_T", "%RETRY%G_T"), "");
    fixture.world.send_ok("%RETRY%G_T", "", b"own");
    assert_eq!(fixture.pull_retries("G_T", "%RETRY%G_T"), "own");
    // A remoting client names Apache's retry topic in its ack.
    let received = fixture.receive(SIMPLE);
    assert_eq!(text(&received), "a0#2");
    let queue = QueueRef { topic: "%RETRY%G_T", queue_id: 0 };
    let receipt = format!("0 {}", received[0].popped_at.0);
    fixture.ok(Request::Pop(Pop::Ack { group: "G", queue, receipt: &receipt, offset: 0, lite: None }));
    assert_eq!(fixture.world.broker.tables.offsets.get("G", "%RETRY%%1%G_T", 0), Some(1));
}

#[test]
fn retries_move_to_a_pull_consumer_when_a_connected_consumer_stops_receiving() {
    let mut fixture = Fixture::with_waiting_retry();
    fixture.join(PULL, "G", &["T", "%RETRY%G"]);
    fixture.run(30_000);
    assert_eq!(fixture.pull_retries("G", "%RETRY%G"), "a0");
}
