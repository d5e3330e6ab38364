//! Benchmarks startup with a large commit log, after a clean shutdown and after a kill.

use std::time::Instant;

use skylark_tests::{Options, Server, TempDir};

use crate::load;
use crate::work::{QUEUES, TOPIC};

/// Approximate size of one record in bytes, used to convert the log size to a message count.
const RECORD_BYTES: f64 = 1230.0;
/// Number of evenly spaced queue offsets that are read after the restart.
const SAMPLES: i64 = 1000;

/// Results of the restart benchmark.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Restart {
    /// Seconds from process start to the first acknowledgment, after a clean shutdown.
    pub(crate) clean: f64,
    /// Seconds from process start to the first acknowledged send, after the server was killed. The log is larger than
    /// in the `clean` measurement.
    pub(crate) killed: f64,
    /// Seconds from the restart after a kill until the server has returned sample messages from across the whole log.
    pub(crate) readable: f64,
    /// Anonymous memory of the server after the sample messages were read, in bytes.
    pub(crate) anonymous: u64,
}

/// Measures two restarts. Fills the log to 60% of `gib` GiB and restarts the server after a clean shutdown. Then fills
/// the rest and restarts the server after a kill.
pub(crate) fn measure(gib: f64) -> Restart {
    let tmp = TempDir::new();
    let messages = |fraction: f64| (gib * fraction * f64::from(1 << 30) / RECORD_BYTES) as usize;
    let server = Server::start(&tmp, &Options::default());
    load::fill(&server.broker, messages(0.6));
    assert!(server.stop().success(), "the server did not stop cleanly");
    let (server, clean) = start(&tmp);
    load::fill(&server.broker, messages(0.4));
    server.kill();
    let started = Instant::now();
    let (server, killed) = start(&tmp);
    let mut conn = server.connect();
    let stored: i64 = (0..QUEUES).map(|queue| conn.max_offset(TOPIC, queue)).sum();
    assert!(stored as usize >= messages(0.99), "only {stored} of {} messages survived", messages(1.0));
    let end = conn.max_offset(TOPIC, 0);
    for sample in 0..SAMPLES {
        let offset = end * sample / SAMPLES;
        let pulled = conn.pull(TOPIC, 0, offset, 32, "*").expect("response");
        assert!(pulled.records.first().is_some_and(|first| first.offset == offset), "no message at offset {offset}");
    }
    Restart { clean, killed, readable: started.elapsed().as_secs_f64(), anonymous: server.memory("RssAnon") }
}

fn start(tmp: &TempDir) -> (Server, f64) {
    let started = Instant::now();
    let server = Server::start(tmp, &Options::default());
    load::fill(&server.broker, 1);
    (server, started.elapsed().as_secs_f64())
}
