//! Measures a consumer that drains one topic of 50 from disk, and the sends of an uninvolved producer meanwhile.

use std::fs;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::json;
use skylark_tests::{TempDir, wait_for};
use skylark_tools::bench::{Latencies, Schedule};

use crate::connections::{Connections, remoting_frame_len};
use crate::peers::START_TIMEOUT;
use crate::table::{Contender, Figures};
use crate::topics::{self, Product, TopicServer};
use crate::work::{PULL_BATCH, TOPIC, assert_success, nats_frame_len, parse_number};
use crate::{Args, latency, load, nats};

const TOPICS: usize = 50;
const BYSTANDER: &str = "Bystander";

pub(crate) fn contenders(args: &Args) -> Vec<Contender<'_>> {
    topics::contenders(args, measure)
}

fn measure(product: Product<'_>, args: &Args) -> Figures {
    let server = TopicServer::start(product, &[]);
    let count = args.messages as usize / TOPICS;
    let others: Vec<_> = (1..TOPICS).map(|n| format!("Other{n}")).collect();
    let topics: Vec<_> = others.iter().map(String::as_str).chain([TOPIC]).collect();
    for topic in topics.iter().chain([&BYSTANDER]) {
        server.create_topic(topic, "", None);
    }
    server.fill(&topics, count * TOPICS);
    // This case comes first, because the kernel does not evict pages that a read has mapped.
    evict(server.dir());
    let running = observe(&server, Some(count), 0.0);
    let server = server.restart(evict);
    evict(server.dir());
    let restarted = observe(&server, Some(count), 0.0);
    // The first update of the evicted key index follows a second after the first send, and is not part of the warm case.
    let settling = observe(&server, None, 2.5 * args.seconds);
    let warm = observe(&server, Some(count), 15.0 * args.seconds);
    let idle = observe(&server, None, 15.0 * args.seconds);

    let mut figures = vec![("warm: drain, ms".into(), warm.ms)];
    for (case, drain) in [("settling", &settling), ("warm", &warm), ("no reader", &idle)] {
        figures.extend([
            (format!("{case}: p99, µs"), drain.p99_ms * 1e3),
            (format!("{case}: longest send, ms"), drain.longest.0.as_secs_f64() * 1e3),
            (format!("{case}: longest send at, s"), drain.longest.1.as_secs_f64()),
        ]);
    }
    for (case, cold) in [("running", running), ("restarted", restarted)] {
        figures.extend([
            (format!("{case}: bytes read per byte"), cold.amplification),
            (format!("{case}: drain, ms"), cold.ms),
            (format!("{case}: p99, µs"), cold.p99_ms * 1e3),
            (format!("{case}: p99, times warm"), cold.p99_ms / warm.p99_ms),
        ]);
    }
    figures
}

/// Removes the files in a directory from the page cache.
fn evict(dir: &TempDir) {
    fn visit(path: &Path) {
        fs::read_dir(path).into_iter().flatten().flatten().for_each(|entry| visit(&entry.path()));
        #[cfg(target_os = "linux")]
        if let Ok(file) = fs::File::open(path) {
            let advice = nix::fcntl::PosixFadviseAdvice::POSIX_FADV_DONTNEED;
            nix::fcntl::posix_fadvise(&file, 0, 0, advice).expect("evict a file");
        }
    }
    nix::unistd::sync();
    visit(dir.path());
}

struct Drain {
    ms: f64,
    /// Bytes that the server read from disk for each byte that it delivered.
    amplification: f64,
    /// The bystander's send latency.
    p99_ms: f64,
    /// The bystander's highest latency, and the time from the start at which that send was due.
    longest: (Duration, Duration),
}

/// Drains the topic's `count` messages beside a bystander, and repeats that until `seconds` have passed. Without a count,
/// only the bystander runs.
fn observe(server: &TopicServer, count: Option<usize>, seconds: f64) -> Drain {
    let mut send = bystander(server);
    send();
    let read_before = disk_bytes_read(server.pid());
    let start = Instant::now();
    let mut latencies = Latencies::default();
    let drain = if matches!(server, TopicServer::Nats(_)) { drain_stream } else { drain_queue };
    let mut longest = (Duration::ZERO, Duration::ZERO);
    let (ms, delivered) = std::thread::scope(|scope| {
        let reader = scope.spawn(|| {
            let Some(count) = count else {
                std::thread::sleep(Duration::from_secs_f64(seconds));
                return (0.0, 0);
            };
            let mut passes = 0;
            let mut bytes = 0;
            while passes == 0 || start.elapsed().as_secs_f64() < seconds {
                passes += 1;
                bytes += drain(server.address(), count);
            }
            (start.elapsed().as_secs_f64() * 1e3 / f64::from(passes), bytes)
        });
        let schedule = Schedule { start, rate: latency::RATE };
        let mut end = None;
        // A stall counts against every send that was due during it.
        for number in 0.. {
            schedule.sleep_until_due(number);
            send();
            let latency = schedule.due(number).elapsed();
            latencies.record(latency);
            longest = longest.max((latency, schedule.due(number) - start));
            if reader.is_finished() && schedule.due(number) >= *end.get_or_insert_with(Instant::now) {
                break;
            }
        }
        reader.join().expect("the reader succeeds")
    });
    let amplification = (disk_bytes_read(server.pid()) - read_before) as f64 / delivered as f64;
    Drain { ms, amplification, p99_ms: latencies.percentile_ms(99.0), longest }
}

/// Returns a function that sends one message and waits for its acknowledgment.
fn bystander(server: &TopicServer) -> impl FnMut() {
    let mut stream = load::connect(server.address());
    let mut workload = server.sends(&[BYSTANDER]);
    stream.set_nodelay(true).expect("set TCP_NODELAY");
    stream.write_all(workload.greeting.as_bytes()).expect("send the greeting");
    let mut unread = Vec::new();
    let mut buffer = [0; 4096];
    move || {
        stream.write_all(&workload.next_request()).expect("send a request");
        loop {
            while let Some(len) = (workload.frame_len)(&unread) {
                if (workload.is_response)(unread.drain(..len).as_slice()) {
                    return;
                }
            }
            let len = stream.read(&mut buffer).ok().filter(|len| *len > 0).expect("a response");
            unread.extend_from_slice(&buffer[..len]);
        }
    }
}

fn disk_bytes_read(pid: u32) -> usize {
    let io = fs::read_to_string(format!("/proc/{pid}/io")).expect("server is running");
    parse_number(io.split_once("read_bytes: ").expect("a read_bytes line").1.as_bytes())
}

/// Pulls `count` messages with one request in flight, and returns the bytes received.
fn drain_queue(address: &str, count: usize) -> usize {
    let mut peers = Connections::new(remoting_frame_len);
    let mut offset = 0;
    let mut bytes = 0;
    peers.add(load::connect(address), load::pull_frame(0));
    while offset < count as i64 {
        let on_frame = |frame: &[u8], out: &mut Vec<u8>| {
            assert_success(frame);
            offset = load::next_offset(frame);
            bytes += frame.len();
            if offset < count as i64 {
                out.extend(load::pull_frame(offset));
            }
        };
        assert_eq!(peers.poll(on_frame, || ()), 0, "the server closed the connection");
    }
    bytes
}

/// Like [`drain_queue`], with a NATS pull consumer that needs no acknowledgments.
fn drain_stream(address: &str, count: usize) -> usize {
    let config = json!({ "stream_name": TOPIC, "config": { "ack_policy": "none", "mem_storage": true } }).to_string();
    let create = || nats::request(address, &format!("$JS.API.CONSUMER.CREATE.{TOPIC}"), &config);
    let consumer = wait_for("NATS to create the consumer", START_TIMEOUT, create);
    let name = consumer["name"].as_str().expect("a name");
    let batch = PULL_BATCH.to_string();
    let pull = format!("PUB $JS.API.CONSUMER.MSG.NEXT.{TOPIC}.{name} {name} {}\r\n{batch}\r\n", batch.len());
    let mut peers = Connections::new(nats_frame_len);
    let mut received = 0;
    let mut bytes = 0;
    peers.add(load::connect(address), format!("CONNECT {{\"verbose\":false}}\r\nSUB {name} 1\r\n{pull}").into_bytes());
    while received < count {
        let on_frame = |frame: &[u8], out: &mut Vec<u8>| {
            if frame.starts_with(b"MSG ") {
                received += 1;
                bytes += frame.len();
                if received % PULL_BATCH as usize == 0 {
                    out.extend(pull.as_bytes());
                }
            }
        };
        assert_eq!(peers.poll(on_frame, || ()), 0, "the server closed the connection");
    }
    bytes
}
