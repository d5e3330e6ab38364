//! Measures send latency at a fixed rate, with the same schedule and statistics as `skylark bench`.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use skylark_tools::bench::{Latencies, Schedule};

use crate::load::{self, WARM_UP};
use crate::work::Workload;

/// Sends per second.
pub(crate) const RATE: NonZeroU32 = NonZeroU32::new(1000).expect("not zero");
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Latency percentiles, in ms.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Percentiles {
    pub(crate) p50: f64,
    pub(crate) p99: f64,
}

/// Sends at [`RATE`] for `seconds` on one connection. `numbered` returns a workload with the given number of requests,
/// whose ids count from 0.
pub(crate) fn measure(address: &str, numbered: impl FnOnce(usize) -> Workload, seconds: f64) -> Percentiles {
    let requests_in = |seconds: f64| (seconds * f64::from(RATE.get())).ceil().max(1.0) as usize;
    let warm_up = requests_in(WARM_UP.as_secs_f64());
    let count = warm_up + requests_in(seconds);
    let mut workload = numbered(count);
    let stream = load::connect(address);
    let mut sender = &stream;
    stream.set_nodelay(true).expect("set TCP_NODELAY");
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT)).expect("set the read timeout");
    sender.write_all(workload.greeting.as_bytes()).expect("send the greeting");
    let requests: Vec<Vec<u8>> = (0..count).map(|_| workload.next_request()).collect();
    let schedule = Schedule { start: Instant::now(), rate: RATE };
    let responses = std::thread::scope(|scope| {
        scope.spawn(|| {
            for (id, request) in requests.iter().enumerate() {
                schedule.sleep_until_due(id as u64);
                sender.write_all(request).expect("send a request");
            }
        });
        receive(&stream, &workload, count)
    });
    let mut latencies = Latencies::default();
    for (id, received_at) in responses.into_iter().filter(|(id, _)| *id >= warm_up) {
        latencies.record(received_at - schedule.due(id as u64));
    }
    Percentiles { p50: latencies.percentile_ms(50.0), p99: latencies.percentile_ms(99.0) }
}

/// Reads `count` responses, which may arrive in any order. Returns the request id and arrival time of each.
fn receive(mut stream: &TcpStream, workload: &Workload, count: usize) -> Vec<(usize, Instant)> {
    let mut responses = Vec::with_capacity(count);
    let mut unread = Vec::new();
    let mut buffer = vec![0; 64 << 10];
    while responses.len() < count {
        let len = stream.read(&mut buffer).expect("read a response");
        let received_at = Instant::now();
        assert!(len > 0, "the server closed the connection");
        unread.extend_from_slice(&buffer[..len]);
        while let Some(len) = (workload.frame_len)(&unread) {
            if (workload.is_response)(&unread[..len]) {
                responses.push(((workload.request_id)(&unread[..len]), received_at));
            }
            unread.drain(..len);
        }
    }
    responses
}
