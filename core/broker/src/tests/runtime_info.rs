//! Tests of the broker's runtime info.

use super::*;
use skylark_core::wire::body::KeyValues;

impl World {
    fn runtime_info(&mut self) -> OrdMap<String, String> {
        let Some(Reply::Body(body)) = self.request(Request::BrokerInfo) else { panic!("expected runtime info") };
        KeyValues::decode(&body).expect("the runtime info is valid").entries.into_iter().collect()
    }
}

#[test]
fn runtime_info_reports_put_and_get_rates_and_latency() {
    let mut world = World::sync_flush();
    assert_eq!(world.send("T", "a", b"1"), None);
    world.advance(30);
    world.release();
    world.expect_pull(Request::Pull(pull("T", 0)));
    world.expect_pull(Request::Pull(pull("T", 1)));
    world.expect_pull(Request::Pull(pull("T", 1)));
    let held = PullMessage { sys_flag: pull_flag::SUBSCRIPTION | pull_flag::SUSPEND, ..pull("T", 1) };
    assert_eq!(world.request(Request::Pull(held)), None);
    world.advance(970);
    assert_eq!(world.send("T", "a", b"2"), None);
    world.release();
    let info = world.runtime_info();
    for (name, value) in [
        ("putMessageEntireTimeMax", "30"),
        ("putLatency99", "30.00"),
        ("putTps", "2.000 2.000 2.000"),
        ("getFoundTps", "2.000 2.000 2.000"),
        ("getMissTps", "2.000 2.000 2.000"),
        ("getTotalTps", "4.000 4.000 4.000"),
        ("getMessageEntireTimeMax", "0"),
        ("putMessageFailedTimes", "0"),
    ] {
        assert_eq!(info[name], value, "{name}");
    }
    assert!(info["putMessageDistributeTime"].starts_with("[<=0ms]:1 [0~10ms]:0 [10~50ms]:1 "), "{info:?}");

    assert_eq!(world.send("T", "a", b"3"), None);
    world.advance(5_000);
    let info = world.runtime_info();
    assert_eq!(info["putMessageFailedTimes"], "1", "the flush timed out");
    assert_eq!(info["putMessageEntireTimeMax"], "5000", "the timed-out send had the highest latency");
    world.broker.handle_store_completion(
        world.now,
        StoreCompletion::Stored { kind: StoreRequestKind::Flush, result: Err(StoreError::Full) },
    );
    world.expect_refusal(Request::Send(message("T", "", b"4")));
    assert_eq!(world.runtime_info()["putMessageFailedTimes"], "2");
}

#[test]
fn runtime_info_reports_delay_level_and_timer_progress() {
    let mut world = World::plain();
    assert!(!world.runtime_info().contains_key("scheduleMessageOffset_1"));
    for delay in [("DELAY", "1"), ("DELAY", "1"), ("TIMER_DELAY_MS", "500"), ("TIMER_DELAY_MS", "800000")] {
        world.request(Request::Send(message("T", &properties::encode([delay]), b"1")));
    }
    world.advance(1000);
    world.advance(1000);
    let info = world.runtime_info();
    assert_eq!(info["scheduleMessageOffset_1"], "2,2");
    assert_eq!((&*info["timerEnqueueTps"], &*info["timerDequeueTps"]), ("1.000", "0.500"));
}
