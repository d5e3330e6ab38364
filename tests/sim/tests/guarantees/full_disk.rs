//! Tests a store that is killed on a full disk and must rebuild its ConsumeQueues. The store must still serve all
//! messages, and must persist the queues once there is free space (STO-1, STO-4, DEL-1).

use skylark_broker::Broker;
use skylark_core::config::BrokerConfig;
use skylark_core::ids::LoadId;
use skylark_core::machine::Machine;
use skylark_core::output::Output;
use skylark_core::retention::RetentionPolicy;
use skylark_core::time::{Instant, Now, Unix};
use skylark_sim::disk::SimFs;
use skylark_store::{SavedTables, StoreCompletion, StoreRequest, Table};

use crate::history::{Expected, QUEUES, STORE, StoreWriter, TIME, open, read_all};

/// Returns a store whose process was killed, whose ConsumeQueue files are deleted, and whose disk is full.
fn killed_on_full_disk() -> (SimFs, Expected) {
    let disk = SimFs::new(3);
    disk.set_clock(Unix(TIME));
    let mut writer = StoreWriter::new(open(&disk).expect("a new store opens"), Expected::default());
    writer.run_workload().expect("no fault is injected");
    writer.write().expect("no fault is injected");
    let expected = writer.expected;
    disk.kill();
    for queue in 0..QUEUES {
        disk.erase(&format!("{STORE}/consumequeue/T/{queue}/00000000000000000000"));
    }
    disk.set_capacity(disk.used());
    (disk, expected)
}

#[test]
fn store_on_full_disk_serves_messages_and_persists_queues_later() {
    let (disk, expected) = killed_on_full_disk();
    let count = expected.sent.len();
    // Repeated recoveries give the same result.
    for _ in 0..2 {
        let store = open(&disk).expect("the store opens on a full disk");
        assert_eq!((store.recovered.report.rebuilt, store.recovered.queues.unsaved()), (true, count));
        assert!(read_all(&store, &expected, 1).missing.is_empty());
        let report = skylark_file_store::recovery_warnings(&store.recovered).join("\n");
        assert!(report.contains(&format!("{count} consume queue entries could not be saved")), "{report}");
    }

    let store = open(&disk).expect("the store opens on a full disk");
    let backend = store.backend;
    let recovered = store.recovered;
    let now = |ms: u64| Now { mono: Instant(ms * 1000), wall: Unix(TIME + ms as i64) };
    // Prevent retention from deleting messages.
    let retention = RetentionPolicy { clean_forcibly: Some(false), ..RetentionPolicy::default() };
    let config = BrokerConfig { retention, ..BrokerConfig::default() };
    let mut broker = Broker::new(config, store.log, recovered, SavedTables::default(), 1, now(0));
    let mut checkpoints = 0;
    let mut run = |broker: &mut Broker<_>, ms: u64| {
        broker.handle_timeout(now(ms));
        while let Some(output) = broker.poll_output() {
            let Output::Store(request) = output else { continue };
            checkpoints += usize::from(matches!(&request, StoreRequest::WriteTable { table: Table::Checkpoint, .. }));
            broker.handle_store_completion(now(ms), backend.execute(request));
        }
        checkpoints
    };
    for minute in 0..3 {
        assert_eq!(run(&mut broker, minute * 61_000), 0, "no checkpoint may cover unwritten ConsumeQueue entries");
    }
    disk.set_capacity(u64::MAX);
    assert_eq!((4..6).map(|minute| run(&mut broker, minute * 61_000)).last(), Some(1));
    drop((broker, backend));
    disk.kill();
    let store = open(&disk).expect("the store opens");
    assert_eq!(
        (store.recovered.report.rebuilt, store.recovered.report.messages),
        (false, 0),
        "the queues were persisted"
    );
    assert!(read_all(&store, &expected, 1).missing.is_empty());
}

#[test]
fn tables_are_saved_after_another_program_fills_the_disk() {
    let disk = SimFs::new(3);
    let store = open(&disk).expect("a new store opens");
    for table in [Table::Checkpoint, Table::Replica] {
        disk.set_capacity(u64::MAX);
        store.backend.execute(StoreRequest::MeasureUsage { id: LoadId(1) });
        disk.set_capacity(disk.used());
        let completion = store.backend.execute(StoreRequest::WriteTable { table, bytes: vec![0; 4096] });
        assert!(matches!(completion, StoreCompletion::Stored { result: Ok(_), .. }), "{completion:?}");
    }
}
