//! Tests recovery from repeated power failures (DUR-1, DUR-2, DUR-5, ORD-1, STO-3, STO-5).
//!
//! To simulate a power failure, the test shuts down the store's file system during sends, without flushing the journal.
//! With sync flush, the broker must not lose any acknowledged or delivered message. With async flush, it may lose only
//! the messages from the last flush interval.

use crate::crash::{CRASH_LOG_LINE, History, QUEUES, TOPIC, Verifier, queue_ends, run_until_crash};
use skylark_tests::{Disk, Flush, Options, Random, Server, TempDir, soak, wait_for};
use std::sync::Mutex;
use std::time::{Duration, Instant};

const SEED: u64 = 0x5eed_0002;
/// Maximum age of an acknowledged message that async flush may lose (DUR-1): the flush interval plus the duration of
/// one flush, with a margin for a busy host.
const LOSS_WINDOW: Duration = Duration::from_secs(3);

#[test]
fn power_failure_while_sending_with_sync_flush() {
    power_failure_while_sending(Options::sync(), if soak() { 200 } else { 10 });
}

#[test]
fn power_failure_while_sending_with_async_flush() {
    power_failure_while_sending(Options::default(), if soak() { 200 } else { 10 });
}

fn power_failure_while_sending(options: Options, rounds: usize) {
    let tmp = TempDir::new();
    let Some(disk) = Disk::new(&tmp, if soak() { 4 << 30 } else { 512 << 20 }) else { return };
    let options = options.with(&["--segment-size", "1M", "--clean-file-forcibly-enable", "false"]);
    let sync = options.flush == Flush::Sync;
    let mut random = Random::new(SEED);
    let history = Mutex::new(History::default());
    let mut server = Server::start(&tmp, &options);
    server.create_topic(TOPIC, QUEUES as u32);
    let mut verifier = Verifier::default();
    let mut lost = 0;
    let mut unknown = 0;
    for round in 0..rounds {
        let acks = 50 + random.below(if sync { 500 } else { 5000 });
        let started = Instant::now();
        let mut failed_at = started;
        let mut powered_off_at = started;
        let mut failed_server = None;
        run_until_crash(server, round, acks, random.bits(), &history, |server| {
            // In some rounds, delay the power failure so that some acks are older than `LOSS_WINDOW`. Even asynchronous
            // flush must not lose messages that were acked that long ago.
            if round % 30 == 4 {
                wait_for("old acks", 3 * LOSS_WINDOW, || {
                    (started.elapsed() > LOSS_WINDOW + Duration::from_secs(2)).then_some(())
                });
            }
            failed_at = Instant::now();
            disk.power_off();
            powered_off_at = Instant::now();
            failed_server = Some(server);
        });
        // `run_until_crash` returns only after the server has refused a send from every producer. The server has
        // therefore noticed the disk failure (DUR-5), and the test can kill it.
        failed_server.expect("the server").kill();
        disk.power_on();
        server = Server::start(&tmp, &options);
        let mut conn = server.connect();
        let mut history = history.lock().expect("lock the history");
        if sync {
            unknown += history.discard_acked_since(failed_at, powered_off_at);
        } else {
            let ends = queue_ends(&mut conn);
            lost += history.discard_lost_tail(&ends, failed_at, LOSS_WINDOW);
            verifier.truncate(&ends);
        }
        Verifier::verify_offsets(&mut conn, &mut history, failed_at, round);
        verifier.verify_new(&mut conn, &history, round);
        if (round + 1).is_multiple_of(20) {
            println!("{} of {rounds} power failures, {} acked", round + 1, history.acked.len());
        }
    }
    let history = history.into_inner().expect("unlock the history");
    assert!(history.refused.is_empty(), "sends were refused: {:?}", &history.refused[..history.refused.len().min(3)]);
    assert_eq!(server.stderr().matches(CRASH_LOG_LINE).count(), rounds, "number of logged recoveries");
    let mut full = Verifier::default();
    full.verify_new(&mut server.connect(), &history, rounds);
    assert!(
        !server.stderr().contains("corruption: commitlog"),
        "a power failure was reported as corruption:\n{}",
        server.stderr()
    );
    server.assert_healthy();
    assert!(server.stop().success());
    println!(
        "{rounds} power failures, {} sent, {} acked and retained, {lost} lost within the window, {unknown} acked during a failure",
        history.sent.len(),
        history.acked.len()
    );
}
