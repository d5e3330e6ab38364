//! Benchmarks the append path without sockets, using the core `Broker` on storage that discards all writes.

use std::hint::black_box;
use std::time::Instant as StdInstant;

use skylark_broker::Broker;
use skylark_core::config::BrokerConfig;
use skylark_core::ids::{ConnId, LogPos};
use skylark_core::machine::{Admission, Machine};
use skylark_core::output::Output;
use skylark_core::record::NewRecord;
use skylark_core::session::{Incoming, Session};
use skylark_core::time::{Instant, Now, Unix};
use skylark_core::wire::request::Request;
use skylark_store::SavedTables;
use skylark_store::recovery::RecoveredStore;
use skylark_store::{Capacity, ReadResult, Store, StoreCompletion, StoreRequest};

use crate::load::cpu_seconds;
use crate::work::Workload;

/// Messages per batch, similar to one read from a busy connection.
const BATCH: usize = 64;
/// Segment size in bytes.
const SEGMENT: u64 = 1 << 30;

/// A store that discards all writes.
struct Sink;

impl Store for Sink {
    type LogSlice = Vec<u8>;
    fn read(&self, _: LogPos, _: usize) -> ReadResult<Vec<u8>> {
        ReadResult::Corrupt
    }
    fn capacity(&self, _: LogPos) -> Capacity {
        Capacity::Ready
    }
}

/// Returns the CPU seconds per 1 KiB message for the whole append path: encoding, checksum, queue offset, dispatch and
/// acknowledgment.
pub(crate) fn full_path(seconds: f64) -> f64 {
    let started = StdInstant::now();
    let now = || Now { mono: Instant(started.elapsed().as_micros() as u64), wall: Unix(1_700_000_000_000) };
    let recovered = RecoveredStore::empty(SEGMENT, true);
    let config = BrokerConfig { flush: skylark_core::config::FlushMode::Async, ..BrokerConfig::default() };
    let mut broker = Broker::new(config, Sink, recovered, SavedTables::default(), 1, now());
    let mut workload = Workload::default_sends();
    let mut frames = Vec::new();
    (0..BATCH).for_each(|_| workload.write(&mut frames));
    let mut session = Session::new(ConnId(1));
    // Decode the frames only once, because decoding is not part of this measurement.
    let used = session.split(&mut frames).expect("complete frames");
    assert_eq!((used, session.len()), (frames.len(), BATCH));
    let sends: Vec<_> = (0..BATCH)
        .map(|at| match session.get(at, &frames) {
            Some(Incoming::Request(call, Request::Send(send))) => (call, send),
            _ => panic!("not a send"),
        })
        .collect();
    let run_batch = || {
        // Read the clock once per batch, as the server does.
        let now = now();
        for (call, send) in &sends {
            assert!(matches!(broker.handle_request(now, *call, Request::Send(*send)), Admission::Accepted));
        }
        let mut acknowledged = 0;
        while let Some(output) = broker.poll_output() {
            match output {
                Output::Store(request) => {
                    let Some(kind) = request.kind() else { continue };
                    let buffer =
                        if let StoreRequest::Write { bytes, .. } = request { Some(black_box(bytes)) } else { None };
                    broker.handle_store_completion(now, StoreCompletion::Stored { kind, result: Ok(buffer) });
                }
                Output::Reply { reply, .. } => {
                    black_box(&reply);
                    acknowledged += 1;
                }
                _ => {}
            }
        }
        assert_eq!(acknowledged, BATCH);
        if broker.poll_timeout().is_some_and(|due| due <= now.mono) {
            broker.handle_timeout(now);
        }
    };
    measure(seconds, run_batch)
}

/// Returns the CPU seconds per message for encoding and checksums alone, into a preallocated buffer.
pub(crate) fn encoding(seconds: f64) -> f64 {
    let mut frame = Vec::new();
    let mut session = Session::new(ConnId(1));
    Workload::default_sends().write(&mut frame);
    session.split(&mut frame).expect("complete frame");
    let Some(Incoming::Request(_, Request::Send(send))) = session.get(0, &frame) else { panic!("not a send") };
    let host = ([127, 0, 0, 1], 10911).into();
    let record = NewRecord {
        topic: send.topic,
        queue_id: send.queue_id,
        queue_offset: 0,
        flag: 0,
        sys_flag: 0,
        born_at: send.born_at,
        born_host: host,
        stored_at: send.born_at,
        store_host: host,
        reconsume_times: 0,
        prepared_offset: 0,
        body: send.body,
        properties: send.properties,
        extra: "MSG_REGION\u{1}DefaultRegion\u{2}TRACE_ON\u{1}true\u{2}CLUSTER\u{1}DefaultCluster\u{2}",
        crc: true,
    };
    let mut out = Vec::new();
    measure(seconds, || {
        out.clear();
        for at in 0..BATCH {
            record.write(LogPos(at as u64), &mut out);
        }
        black_box(&out);
    })
}

/// Calls `run_batch` repeatedly for `seconds` and returns the CPU seconds per message.
fn measure(seconds: f64, mut run_batch: impl FnMut()) -> f64 {
    for _ in 0..1000 {
        run_batch();
    }
    // Use process CPU time to exclude scheduling delays. This is the only running thread.
    let start = StdInstant::now();
    let mut messages = 0;
    let cpu = cpu_seconds(std::process::id());
    while start.elapsed().as_secs_f64() < seconds {
        run_batch();
        messages += BATCH;
    }
    (cpu_seconds(std::process::id()) - cpu) / messages as f64
}
