//! The load generator. It keeps a fixed number of requests in flight on each connection, and uses one thread so that it
//! takes at most one core from the server.

use std::net::TcpStream;
use std::time::{Duration, Instant};

use skylark_core::ids::RequestId;
use skylark_core::wire::encode;
use skylark_core::wire::request::{PullMessage, Request};

use crate::connections::{Connections, remoting_frame_len};
use crate::work::{PULL_BATCH, TOPIC, Workload, assert_success, parse_number};

/// Warm-up time before each measurement.
pub(crate) const WARM_UP: Duration = Duration::from_millis(300);

/// The result of one benchmark measurement against one server.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sample {
    pub(crate) messages: u64,
    /// Wall-clock duration.
    pub(crate) seconds: f64,
    /// CPU time of the server, in seconds.
    pub(crate) cpu: f64,
}

impl Sample {
    /// Returns messages per second.
    pub(crate) fn rate(&self) -> f64 {
        self.messages as f64 / self.seconds
    }

    /// Returns the server's CPU seconds per message.
    pub(crate) fn cpu_per_message(&self) -> f64 {
        self.cpu / self.messages as f64
    }
}

/// Returns the CPU time that a process has used, in seconds.
pub(crate) fn cpu_seconds(pid: u32) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("server is running");
    let fields: Vec<&str> = stat.rsplit_once(')').expect("a process name").1.split_whitespace().collect();
    let ticks = |at: usize| fields[at].parse::<f64>().expect("ticks");
    // Fields 14 and 15 are user and system time. A tick is 10 ms on every Linux platform that Rust supports.
    (ticks(11) + ticks(12)) / 100.0
}

/// Returns the anonymous memory of a process, in MiB.
pub(crate) fn anonymous_mib(pid: u32) -> f64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("server is running");
    let kibibytes = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).expect("an RssAnon line");
    parse_number(kibibytes.trim_start().as_bytes()) as f64 / 1024.0
}

/// Raises the limit on open files, and returns it.
pub(crate) fn raise_file_limit() -> u64 {
    rlimit::increase_nofile_limit(u64::MAX).expect("raise the open file limit")
}

pub(crate) fn connect(address: &str) -> TcpStream {
    TcpStream::connect(address).unwrap_or_else(|error| panic!("cannot connect to {address}: {error}"))
}

/// Runs `workload` for `seconds`, with `window` requests in flight on each of `connections` connections.
pub(crate) fn run(
    address: &str,
    pid: u32,
    workload: &mut Workload,
    (connections, window): (usize, usize),
    seconds: f64,
) -> Sample {
    let mut peers = Connections::new(workload.frame_len);
    let is_response = workload.is_response;
    for _ in 0..connections {
        let mut first = workload.greeting.as_bytes().to_vec();
        (0..window).for_each(|_| workload.write(&mut first));
        peers.add(connect(address), first);
    }
    let messages = workload.messages;
    let mut poll = |draining: bool| {
        let mut count = 0;
        let on_frame = |frame: &[u8], out: &mut Vec<u8>| {
            if is_response(frame) {
                count += 1;
                if !draining {
                    workload.write(out);
                }
            }
        };
        let closed = peers.poll(on_frame, || ());
        assert_eq!(closed, 0, "the server closed a connection");
        count
    };
    let sample = measure(pid, seconds, || poll(false) * messages);
    let mut in_flight = (connections * window) as u64;
    while in_flight > 0 {
        in_flight -= poll(true);
    }
    sample
}

/// Runs the default send workload on one connection.
pub(crate) fn send(address: &str, pid: u32, window: usize, seconds: f64) -> Sample {
    run(address, pid, &mut Workload::default_sends(), (1, window), seconds)
}

fn measure(pid: u32, seconds: f64, mut step: impl FnMut() -> u64) -> Sample {
    let warm_until = Instant::now() + WARM_UP;
    while Instant::now() < warm_until {
        step();
    }
    let start = Instant::now();
    let cpu = cpu_seconds(pid);
    let mut messages = 0;
    while start.elapsed().as_secs_f64() < seconds {
        messages += step();
    }
    Sample { messages, seconds: start.elapsed().as_secs_f64(), cpu: cpu_seconds(pid) - cpu }
}

/// Sends `count` messages, spread evenly over all queues.
pub(crate) fn fill(address: &str, count: usize) {
    send_count(address, &mut Workload::default_sends(), 64, count);
}

/// Sends `count` requests of `workload`, with `window` of them in flight.
pub(crate) fn send_count(address: &str, workload: &mut Workload, window: usize, count: usize) {
    send_within(address, workload, window, count, Duration::MAX);
}

/// Like [`send_count`], but starts no request after `limit` has passed. Returns the number of requests sent.
pub(crate) fn send_within(
    address: &str,
    workload: &mut Workload,
    window: usize,
    count: usize,
    limit: Duration,
) -> usize {
    let mut peers = Connections::new(workload.frame_len);
    let mut first = workload.greeting.as_bytes().to_vec();
    let started = Instant::now();
    let mut remaining = count;
    let mut in_flight = count.min(window);
    (0..in_flight).for_each(|_| workload.write(&mut first));
    peers.add(connect(address), first);
    remaining -= in_flight;
    while in_flight > 0 {
        let is_in_time = started.elapsed() < limit;
        let on_frame = |frame: &[u8], out: &mut Vec<u8>| {
            if !(workload.is_response)(frame) {
                return;
            }
            in_flight -= 1;
            if remaining > 0 && is_in_time {
                remaining -= 1;
                in_flight += 1;
                workload.write(out);
            }
        };
        assert_eq!(peers.poll(on_frame, || ()), 0, "the server closed the connection");
    }
    count - remaining
}

pub(crate) const PULL: PullMessage<'_> = PullMessage {
    group: "bench",
    topic: TOPIC,
    queue_id: 0,
    offset: 0,
    max: PULL_BATCH,
    max_bytes: None,
    sys_flag: 4,
    commit_offset: 0,
    suspend_ms: 0,
    subscription: Some("*"),
    sub_version: 0,
    last_read: None,
    expression_type: Some("TAG"),
    lite: None,
};

pub(crate) fn pull_frame(offset: i64) -> Vec<u8> {
    let mut out = Vec::new();
    encode::request(&Request::Pull(PullMessage { offset, ..PULL }), RequestId(1), false, &mut out);
    out
}

/// Repeatedly pulls queue 0 from offset 0 to `end`, with one pull in flight.
pub(crate) fn pull(address: &str, pid: u32, end: i64, seconds: f64) -> Sample {
    let mut peers = Connections::new(remoting_frame_len);
    peers.add(connect(address), pull_frame(0));
    let mut offset = 0;
    measure(pid, seconds, || {
        let mut count = 0;
        let on_frame = |frame: &[u8], out: &mut Vec<u8>| {
            assert_success(frame);
            let next = next_offset(frame);
            assert!(next > offset, "pull at offset {offset} returned no messages");
            count += next - offset;
            offset = if next >= end { 0 } else { next };
            out.extend_from_slice(&pull_frame(offset));
        };
        assert_eq!(peers.poll(on_frame, || ()), 0, "the server closed the connection");
        count as u64
    })
}

/// Extracts `nextBeginOffset` from a pull response, which may hold fewer messages than requested.
pub(crate) fn next_offset(frame: &[u8]) -> i64 {
    const NAME: &[u8] = b"\"nextBeginOffset\":\"";
    let header = &frame[8..frame.len().min(400)];
    let at = header.windows(NAME.len()).position(|w| w == NAME).expect("a next offset") + NAME.len();
    parse_number(&header[at..]) as i64
}
