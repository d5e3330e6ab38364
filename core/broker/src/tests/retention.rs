//! Tests of retention: which segments are deleted, when, and what clients see afterward.

use super::*;
use skylark_core::ids::LogPos;
use skylark_core::retention::{DiskSpace, DiskUsage, Reason, RetentionPolicy};
use skylark_store::StoreCompletion;

const MIB: u64 = 1 << 20;

impl World {
    /// Completes the broker's pending request for disk usage. The result says that every segment was last modified
    /// `hours` hours ago and that the disk is `used` percent full.
    pub(super) fn complete_measurement(&mut self, hours: i64, used: u64) {
        let Some(StoreRequest::MeasureUsage { id }) = self.held.pop() else {
            panic!("expected a disk measurement, got {:?}", self.held)
        };
        let modified = (0..50).map(|n| (LogPos(n * MIB), self.now.wall + -hours * 3_600_000)).collect();
        let space = Some(DiskSpace { total: 1000 * MIB, free: (100 - used) * 10 * MIB });
        let usage = DiskUsage { modified, log: space, queues: space, utc_offset: 0 };
        self.broker.handle_store_completion(self.now, StoreCompletion::Measured { id, usage });
        self.drain();
        self.assert_not_spinning();
    }

    fn take_deletions(&mut self) -> Vec<(u64, u64, u64, Reason)> {
        let events = core::mem::take(&mut self.events).into_iter();
        let trimmed = events.filter_map(|event| match event {
            ServerEvent::Trimmed { start, segments, messages, reason, .. } => {
                Some((start.0 / MIB, segments, messages, reason))
            }
            _ => None,
        });
        trimmed.collect()
    }

    /// Creates a broker with three and a half segments of messages. Also returns the number of messages in the first
    /// segment.
    fn with_segments() -> (Self, u64) {
        let mut world = Self::new(BrokerConfig {
            retention: RetentionPolicy { delete_when: 0, ..RetentionPolicy::default() },
            ..BrokerConfig::default()
        });
        world.hold = |request| matches!(request, StoreRequest::MeasureUsage { .. });
        world.mark_read(&["T", "Early"]);
        let mut in_first = 0;
        for n in 0..70_u8 {
            let sent = world.send_ok("T", "a", &vec![n; 50_000]);
            let Positions::One(at) = sent.positions else { panic!("expected a single record") };
            in_first += u64::from(at.0 < MIB);
        }
        world.send_ok("Early", "a", b"x");
        (world, in_first)
    }
}

#[test]
fn expired_segments_are_deleted_and_min_offset_is_consistent() {
    // This test covers guarantee DUR-8.
    let (mut world, in_first) = World::with_segments();
    let Some(Reply::Messages(slices)) = world.request(Request::ViewMessage { position: 0 }) else {
        panic!("the first message is missing")
    };
    world.advance(59_000);
    assert!(world.held.is_empty(), "the first retention run is a minute after startup");
    world.advance(1_000);
    world.complete_measurement(71, 80);
    assert_eq!(world.take_deletions(), []);
    world.advance(10_000);
    world.complete_measurement(72, 80);
    // The fourth segment is the newest, so it is kept.
    let in_three = 3 * in_first;
    assert_eq!(world.take_deletions(), [(3, 3, in_three, Reason::Disk)]);
    world.complete_measurement(72, 10);
    let moved = world.expect_pull(Request::Pull(pull("T", 5)));
    assert_eq!((moved.code, moved.remark), (Code::PULL_OFFSET_MOVED, "OFFSET_TOO_SMALL"));
    assert_eq!((moved.next, moved.min, moved.max), (in_three as i64, in_three as i64, 70));
    let queue = QueueRef { topic: "T", queue_id: 0 };
    assert_eq!(world.request(Request::MinOffset(queue)), Some(Reply::Offset(in_three as i64)));
    let pulled = world.expect_pull(Request::Pull(pull("T", in_three as i64)));
    assert_eq!(
        (pulled.slices.len() as u64, pulled.next),
        ((70 - in_three).min(5), (in_three + (70 - in_three).min(5)) as i64)
    );
    for timestamp in [Unix(0), world.now.wall] {
        let expected = if timestamp == Unix(0) { in_three as i64 } else { 70 };
        let search = Request::SearchOffset { queue, timestamp, boundary: Lower, lite: None };
        assert_eq!(world.request(search), Some(Reply::Offset(expected)));
    }
    assert_eq!(world.request(Request::EarliestStoreTime(queue)), Some(Reply::Timestamp(1_700_000_000_000)));
    let refusal = world.expect_refusal(Request::ViewMessage { position: 0 });
    assert!(refusal.remark.contains("can not find message"), "{refusal:?}");
    assert!(slices[0].len() > 50_000, "a log slice stays readable after its segment is deleted");
    let Some(Reply::Body(info)) = world.request(Request::BrokerInfo) else { panic!("expected runtime info") };
    let info = alloc::string::String::from_utf8(info).expect("valid UTF-8");
    for entry in [
        "\"commitLogMinOffset\":\"3145728\"".into(),
        format!("\"trimmed, disk\":\"3 segments, 3145728 bytes, {in_three} messages\""),
        "\"commitLogDiskRatio\":\"0.10\"".into(),
        "\"commitLogDirCapacity\":\"Total : 1000.0 MiB, Free : 900.0 MiB.\"".into(),
    ] {
        assert!(info.contains(&entry), "{entry} in {info}");
    }
}

#[test]
fn disk_usage_is_reported_before_first_retention_run() {
    let (mut world, _) = World::with_segments();
    world.hold = |request| matches!(request, StoreRequest::MeasureUsage { .. });
    let ratio = |world: &mut World| {
        let Some(Reply::Body(info)) = world.request(Request::BrokerInfo) else { panic!("expected runtime info") };
        alloc::string::String::from_utf8(info).expect("valid UTF-8").contains("\"commitLogDiskRatio\":\"0.95\"")
    };
    world.broker.measure_disk_usage();
    world.drain();
    assert!(!ratio(&mut world));
    world.complete_measurement(100, 95);
    assert!(ratio(&mut world));
    assert_eq!((world.take_deletions(), world.held.len()), (vec![], 0), "the measurement triggers no deletion");
    world.send_ok("T", "", b"1");
    world.advance(10_000);
    world.complete_measurement(100, 20);
    assert!(!ratio(&mut world), "freed space shows before the first retention run");
}

#[test]
fn emptied_queue_keeps_its_next_offset() {
    // This test covers guarantees DUR-8 and ORD-1.
    let mut world = World::new(BrokerConfig {
        retention: RetentionPolicy { delete_when: 0, ..RetentionPolicy::default() },
        ..BrokerConfig::default()
    });
    world.hold = |request| matches!(request, StoreRequest::MeasureUsage { .. });
    world.mark_read(&["T", "Early"]);
    for _ in 0..3 {
        world.send_ok("Early", "a", b"x");
    }
    for n in 0..40_u8 {
        world.send_ok("T", "a", &vec![n; 50_000]);
    }
    world.advance(60_000);
    assert_eq!(world.request(Request::DeleteExpired), Some(Reply::Done));
    world.complete_measurement(100, 10);
    assert!(
        matches!(world.take_deletions()[..], [(1, 1, _, Reason::Time)]),
        "the manual request deletes the expired segment"
    );
    world.complete_measurement(100, 10);
    let early = QueueRef { topic: "Early", queue_id: 0 };
    assert_eq!(world.request(Request::MinOffset(early)), Some(Reply::Offset(3)));
    assert_eq!(world.request(Request::MaxOffset(early)), Some(Reply::Offset(3)));
    assert_eq!(world.request(Request::EarliestStoreTime(early)), Some(Reply::Timestamp(-1)));
    assert_eq!(world.expect_pull(Request::Pull(pull("Early", 0))).next, 3);
    assert_eq!(world.expect_pull(Request::Pull(pull("Early", 3))).code, Code::PULL_NOT_FOUND);
    assert_eq!(world.send_ok("Early", "a", b"y").queue_offset, 3);
    assert_eq!(world.expect_pull(Request::Pull(pull("Early", 3))).slices.len(), 1);
    world.broker.handle_stop(world.now);
    world.drain();
    assert!(world.broker.is_stopped());
}

#[test]
fn disk_above_warning_level_refuses_sends_until_space_is_freed() {
    // This test covers guarantee STO-1.
    let (mut world, _) = World::with_segments();
    world.broker.config.retention.clean_forcibly = Some(false);
    world.advance(60_000);
    world.complete_measurement(1, 91);
    assert_eq!(world.take_deletions(), []);
    let new = Request::Send(message("New", "", b"1"));
    let refusal = world.expect_refusal(new);
    assert_eq!(refusal.code, Code::SERVICE_NOT_AVAILABLE);
    assert!(refusal.remark.contains("free space"), "{refusal:?}");
    assert!(world.broker.tables.topics.get("New").is_none(), "a refused send creates no topic");
    assert_eq!(world.expect_pull(Request::Pull(pull("T", 0))).code, Code::SUCCESS);
    world.advance(10_000);
    world.complete_measurement(1, 88);
    world.expect_refusal(Request::Send(message("T", "", b"1")));
    world.advance(10_000);
    world.complete_measurement(1, 85);
    assert_eq!(world.send_ok("T", "", b"1").queue_offset, 70);
    assert_eq!(world.send_ok("New", "", b"1").queue_offset, 0);
    assert!(world.events.contains(&ServerEvent::DiskRecovered { used: 85 }), "{:?}", world.events);
    let kinds = world.broker.history.events.after(Unix(0)).iter().map(|event| event.kind.name());
    assert!(kinds.filter(|kind| kind.starts_with("disk")).eq(["diskFull", "diskAvailable"]));
}

#[test]
fn full_memory_store_deletes_oldest_segments_instead_of_refusing() {
    // This test covers guarantees DUR-8 and STO-1.
    let mut world = World::with_store(BrokerConfig::default(), MemoryStore::new(16 * MIB));
    world.mark_read(&["T"]);
    for n in 0..2_000_u64 {
        assert_eq!(world.send_ok("T", "a", &vec![7; 50_000]).queue_offset, n);
    }
    let trimmed = world.take_deletions();
    assert!(trimmed.iter().all(|(_, segments, _, reason)| *reason == Reason::Forced && *segments <= 10), "{trimmed:?}");
    let queue = QueueRef { topic: "T", queue_id: 0 };
    let Some(Reply::Offset(min)) = world.request(Request::MinOffset(queue)) else {
        panic!("expected the minimum offset")
    };
    assert!((1_600..1_900).contains(&min), "{min}");
    assert_eq!(trimmed.iter().map(|(_, _, messages, _)| messages).sum::<u64>(), min as u64);
    assert_eq!(world.expect_pull(Request::Pull(pull("T", min))).next, min + 5);
    let (bytes, _) = world.broker.log.store().size();
    assert!(bytes <= 16 * MIB, "{bytes}");
}

#[test]
fn a_failed_preallocation_updates_the_reported_disk_usage() {
    let mut world = World::plain();
    world.hold = |request| matches!(request, StoreRequest::Preallocate { .. } | StoreRequest::MeasureUsage { .. });
    world.broker.measure_disk_usage();
    world.drain();
    world.complete_measurement(1, 20);
    world.broker.store_mut().set_capacity(0);
    world.advance(1);
    let request = world.held.pop().expect("a preallocation");
    world.broker.handle_store_completion(world.now, request.fail_with(StoreError::Full));
    world.drain();
    let Some(Reply::Body(info)) = world.request(Request::BrokerInfo) else { panic!("expected runtime info") };
    assert!(alloc::string::String::from_utf8_lossy(&info).contains("\"commitLogDiskRatio\":\"1.00\""));
}

#[test]
fn forced_deletion_is_rate_limited_while_storage_stays_full() {
    // DUR-8, STO-1: the broker force-deletes segments, but the disk stays full. The broker must then refuse sends, and
    // must delete further segments only at Apache RocketMQ's normal cleanup interval.
    let (mut world, _) = World::with_segments();
    world.hold = |request| matches!(request, StoreRequest::Preallocate { .. } | StoreRequest::MeasureUsage { .. });
    world.broker.store_mut().set_capacity(0);
    world.advance(1);
    let fail_preallocation = |world: &mut World| {
        let Some(request @ StoreRequest::Preallocate { .. }) = world.held.pop() else {
            panic!("expected a preallocation, got {:?}", world.held)
        };
        world.broker.handle_store_completion(world.now, request.fail_with(StoreError::Full));
        world.drain();
    };
    fail_preallocation(&mut world);
    let call = world.call();
    let send = message("T", "", b"1");
    assert_eq!(
        world.broker.handle_request(world.now, call, Request::Send(send)),
        Admission::WouldBlock,
        "the send waits while space is reclaimed"
    );
    world.complete_measurement(1, 99);
    assert!(matches!(world.take_deletions()[..], [(3, 3, ..)]));
    world.complete_measurement(1, 99);
    fail_preallocation(&mut world);
    world.expect_refusal(Request::Send(send));
    for _ in 0..9 {
        world.advance(1_000);
        fail_preallocation(&mut world);
        world.expect_refusal(Request::Send(send));
    }
    assert_eq!(world.expect_pull(Request::Pull(pull("T", 69))).slices.len(), 1);
    world.broker.store_mut().set_capacity(1 << 30);
    world.hold = |request| matches!(request, StoreRequest::MeasureUsage { .. });
    world.advance(10_000);
    world.complete_measurement(1, 10);
    assert_eq!(world.send_ok("T", "", b"1").queue_offset, 70);
}

#[test]
fn segments_are_deleted_only_after_checkpoint_covers_them() {
    let (mut world, _) = World::with_segments();
    world.hold = |request| {
        matches!(request, StoreRequest::MeasureUsage { .. } | StoreRequest::WriteTable { table: Table::Checkpoint, .. })
    };
    // The first checkpoint and the first retention check both become due now. The test holds back the checkpoint write,
    // so no checkpoint is on disk yet.
    world.advance(60_000);
    let checkpoint = world
        .held
        .iter()
        .position(|request| matches!(request, StoreRequest::WriteTable { .. }))
        .expect("a checkpoint write is held");
    let StoreRequest::WriteTable { .. } = world.held.remove(checkpoint) else {
        unreachable!("the request was matched above")
    };
    world.complete_measurement(100, 80);
    assert_eq!(world.take_deletions(), []);
    world.broker.handle_store_completion(
        world.now,
        StoreCompletion::Stored { kind: StoreRequestKind::WriteTable(Table::Checkpoint), result: Ok(None) },
    );
    world.advance(1_000);
    world.complete_measurement(100, 80);
    assert!(matches!(world.take_deletions()[..], [(3, 3, ..)]));
}

#[test]
fn metrics_report_disk_usage_and_rejected_sends() {
    let (mut world, _) = World::with_segments();
    world.broker.config.retention.clean_forcibly = Some(false);
    for (used, is_full) in [(50, 0), (95, 1), (60, 0)] {
        world.advance(if used == 50 { 60_000 } else { 10_000 });
        world.complete_measurement(0, used);
        let lines = [format!("skylark_disk_used_percent{{@}} {used}"), format!("skylark_disk_full{{@}} {is_full}")];
        metrics::assert_lines(&metrics::scrape(&mut world.broker, world.now), &[&lines[0], &lines[1]]);
    }
}
