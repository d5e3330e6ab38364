//! Measures a bridge between an edge and a center, and optionally a NATS leaf node: the rate at which a backlog drains,
//! the edge's memory meanwhile, and the traffic of an idle link.

mod embedded;
mod leaf_node;
mod link;

use std::any::Any;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use link::Link;

use crate::load;
use crate::nats::Nats;
use crate::table::{host_description, print_table, spread};
use crate::work::BODY;

/// The name of this benchmark on the command line.
pub(crate) const NAME: &str = "bridge";

const DELAY: Duration = Duration::from_millis(100);
/// Each row's name, direction and round-trip delay.
const CASES: [(&str, Direction, Duration); 4] = [
    ("outward, loopback", Direction::Out, Duration::ZERO),
    ("inward, loopback", Direction::In, Duration::ZERO),
    ("outward, 100 ms round trip", Direction::Out, DELAY),
    ("inward, 100 ms round trip", Direction::In, DELAY),
];
/// The size of the second backlog for which memory is measured, relative to the first.
const LARGE_BACKLOG: usize = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const DRAIN_TIMEOUT: Duration = Duration::from_mins(10);
/// Time after the last message until a link counts as idle. A bridge refreshes its routes once within this time.
const SETTLE: Duration = Duration::from_secs(40);
/// Time for the responses to a periodic request.
const EXCHANGE: Duration = Duration::from_millis(500);
/// Maximum wait for the next periodic request on an idle link.
const MAX_SILENCE: Duration = Duration::from_mins(2);
/// The IPv4 and TCP headers of a segment, with the timestamp option.
const HEADER_BYTES: u64 = 52;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    /// From the edge to the center.
    Out,
    In,
}

/// The result of copying one backlog.
struct Drain {
    /// Messages per second.
    rate: f64,
    /// The highest anonymous memory of the edge's process, in MiB.
    peak_mib: f64,
}

/// An edge and a center that have nothing to copy.
struct IdlePair {
    link: Link,
    /// Stops the servers on drop.
    _running: Box<dyn Any>,
}

/// The traffic of an idle link.
struct IdleTraffic {
    seconds: f64,
    payload: u64,
    /// The number of TCP segments, unless it is unknown.
    segments: Option<u64>,
}

/// Runs the benchmark with backlogs of `megabytes`, and prints the results. The idle links are observed for at least
/// `idle`, while the other measurements run.
pub(crate) fn measure(megabytes: u32, idle: Duration, with_peers: bool, rounds: u32) {
    let nats = Nats::version().filter(|_| with_peers).map(|version| format!("NATS {version}"));
    let messages = (megabytes as usize * 1_000_000).div_ceil(BODY);
    let idle_starts = [embedded::start_idle as fn() -> IdlePair, leaf_node::start_idle];
    let idle_starts = idle_starts.into_iter().take(1 + usize::from(nats.is_some()));
    let (ready, all_ready) = mpsc::channel::<()>();
    let observe = |start: fn() -> IdlePair| {
        let ready = ready.clone();
        thread::spawn(move || {
            let pair = start();
            drop(ready);
            observe_idle(&pair.link, idle)
        })
    };
    let idle_runs: Vec<_> = idle_starts.map(observe).collect();
    drop(ready);
    all_ready.recv().expect_err("the channel only closes");
    let capacity = Link::measure_capacity(DELAY, (messages * BODY) as u64);

    let mut results: [(Vec<Drain>, Vec<Drain>); CASES.len()] = Default::default();
    for round in 1..=rounds {
        for ((name, direction, delay), (ours, theirs)) in CASES.into_iter().zip(&mut results) {
            eprint!("\rround {round} of {rounds}: bridge, {name:<40}");
            ours.push(embedded::drain(direction, delay, messages));
            theirs.extend(nats.is_some().then(|| leaf_node::drain(direction, delay, messages)));
        }
    }
    eprint!("\r{:<64}", "bridge, large backlog");
    let large = CASES.map(|(_, direction, delay)| {
        (!delay.is_zero()).then(|| embedded::drain(direction, delay, LARGE_BACKLOG * messages).peak_mib)
    });
    eprintln!("\r{:<64}", "bridge, idle link");
    let traffic = idle_runs.into_iter().map(|run| run.join().expect("the idle measurement"));
    let systems: Vec<&str> = ["Skylark"].into_iter().chain(nats.as_deref()).collect();

    println!("{}. Medians of the rounds, with the minimum and maximum in parentheses.", host_description());
    println!("A backlog is {messages} messages of 1 KiB. The delaying link alone carries {:.0} MB/s.", capacity / 1e6);
    print_drains(&results, &large, &systems, megabytes as usize);
    let columns =
        ["observed, s", "TCP payload, bytes", "TCP segments", "payload, kB/day", "with TCP/IP headers, kB/day"];
    print_table("idle link", &columns, systems.iter().map(ToString::to_string).zip(traffic.map(|run| run.cells())));
    println!(
        "\nThe daily figures are extrapolated, and omit any request whose interval is longer than the observation.\n"
    );
}

/// Polls the number of copied messages until all have arrived, and samples the memory of the process `edge`.
fn wait_for_drain(started: Instant, edge: u32, messages: usize, mut copied: impl FnMut() -> Option<usize>) -> Drain {
    let mut count = 0;
    let mut peak_mib = 0.0_f64;
    while count < messages {
        assert!(started.elapsed() < DRAIN_TIMEOUT, "only {count} of {messages} messages were copied");
        thread::sleep(POLL_INTERVAL);
        peak_mib = peak_mib.max(load::anonymous_mib(edge));
        count = copied().unwrap_or(count);
    }
    assert_eq!(count, messages, "the destination has duplicates");
    Drain { rate: messages as f64 / started.elapsed().as_secs_f64(), peak_mib }
}

/// Counts the traffic for at least `duration`. The observation starts and ends just after a periodic request, so that
/// it covers whole intervals between keepalives.
fn observe_idle(link: &Link, duration: Duration) -> IdleTraffic {
    thread::sleep(SETTLE);
    wait_for_exchange(link);
    let started = Instant::now();
    let bytes = link.bytes();
    let segments = link.segments();
    let connections = link.connections();
    thread::sleep(duration);
    wait_for_exchange(link);
    // The kernel's counters end with their connection.
    let segments = link.segments().zip(segments).filter(|_| link.connections() == connections);
    let segments = segments.and_then(|(after, before)| after.checked_sub(before));
    IdleTraffic { seconds: started.elapsed().as_secs_f64(), payload: link.bytes() - bytes, segments }
}

/// Waits until the next request on an idle link has been answered.
fn wait_for_exchange(link: &Link) {
    let started = Instant::now();
    let bytes = link.bytes();
    while link.bytes() == bytes && started.elapsed() < MAX_SILENCE {
        thread::sleep(10 * POLL_INTERVAL);
    }
    thread::sleep(EXCHANGE);
}

impl IdleTraffic {
    fn cells(&self) -> Vec<String> {
        let per_day = |bytes: u64| format!("{:.0}", bytes as f64 * 86_400.0 / self.seconds / 1000.0);
        vec![
            format!("{:.0}", self.seconds),
            self.payload.to_string(),
            self.segments.map_or_default(|count| count.to_string()),
            per_day(self.payload),
            self.segments.map_or_default(|count| per_day(self.payload + count * HEADER_BYTES)),
        ]
    }
}

fn print_drains(results: &[(Vec<Drain>, Vec<Drain>)], large: &[Option<f64>], systems: &[&str], megabytes: usize) {
    let names = || CASES.iter().map(|(name, ..)| name.to_string());
    let rates = results.iter().map(|(ours, theirs)| {
        let thousands = |drains: &[Drain]| spread(drains.iter().map(|drain| drain.rate / 1000.0), 1);
        let ratios = ours.iter().zip(theirs).map(|(ours, theirs)| ours.rate / theirs.rate);
        vec![thousands(ours), thousands(theirs), spread(ratios, 2)]
    });
    let columns: Vec<&str> = systems.iter().copied().chain((systems.len() > 1).then_some("ratio")).collect();
    print_table("draining a backlog, thousand messages/s", &columns, names().zip(rates));

    let memory = results.iter().zip(large).map(|((ours, theirs), large)| {
        let peak = |drains: &[Drain]| spread(drains.iter().map(|drain| drain.peak_mib), 0);
        vec![peak(ours), large.map_or_default(|mib| format!("{mib:.0}")), peak(theirs)]
    });
    let mut columns = vec![format!("Skylark, {megabytes} MB"), format!("Skylark, {} MB", LARGE_BACKLOG * megabytes)];
    columns.extend(systems.get(1).map(|nats| format!("{nats}, {megabytes} MB")));
    let columns: Vec<&str> = columns.iter().map(String::as_str).collect();
    print_table("peak anonymous memory of the edge, MiB", &columns, names().zip(memory));
}
