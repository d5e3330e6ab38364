//! Measures a producer and a consumer together. The consumer acknowledges each batch that it has read.

use std::cell::RefCell;
use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::json;
use skylark_core::ids::RequestId;
use skylark_core::record::Record;
use skylark_core::wire::encode;
use skylark_core::wire::frame::{Frames, MAX_FRAME};
use skylark_core::wire::request::{PullMessage, Request, pull_flag};
use skylark_core::wire::response::Response;
use skylark_tests::{Cluster, wait_for};

use crate::connections::Connections;
use crate::nats::{self, Nats};
use crate::peers::START_TIMEOUT;
use crate::publisher::{Publisher, percentiles};
use crate::table::{Contender, Figures, contender};
use crate::work::{BODY, TOPIC, Workload, numbered_send, parse_number};
use crate::{Args, load};

/// The size at which the servers of the steady benchmark delete messages.
const MAX_LOG_BYTES: u64 = 256 << 20;

/// Measures the end-to-end latency at fixed rates, and the highest rate.
pub(crate) fn delivery(args: &Args) -> Vec<Contender<'_>> {
    contenders(args.peers, &[1, 3], None, |pair| {
        [pair.latency(1000, args.seconds), pair.latency(5000, args.seconds), pair.throughput(args.seconds)].concat()
    })
}

/// Measures the end-to-end latency of a long run, in which retention deletes messages.
pub(crate) fn steady(args: &Args) -> Vec<Contender<'_>> {
    contenders(args.peers, &[3], Some(MAX_LOG_BYTES), |pair| {
        let mut figures = pair.latency(5000, args.steady.into());
        figures.push(("anonymous memory, MiB".into(), load::anonymous_mib(pair.pid)));
        figures
    })
}

fn contenders<'a>(
    peers: bool,
    replicas: &[usize],
    max_bytes: Option<u64>,
    measure: impl Fn(&mut Pair) -> Figures + Copy + 'a,
) -> Vec<Contender<'a>> {
    let mut all = Vec::new();
    for &count in replicas {
        let topology = if count == 1 { "single node" } else { "three replicas" };
        all.push(contender(format!("Skylark, {topology}"), move || {
            let builder =
                Cluster::builder().async_flush().settings(&format!("maxLogBytes={}\n", max_bytes.unwrap_or(0)));
            let cluster = if count == 1 { builder.masters(1) } else { builder.raft(count) }.start();
            let leader = cluster.node(if count == 1 { 0 } else { cluster.leader() });
            leader.connect().create_topic(TOPIC, 1);
            measure(&mut Pair::new(&leader.broker, leader.pid(), false))
        }));
        let Some(version) = peers.then(Nats::version).flatten() else { continue };
        all.push(contender(format!("NATS {version}, {topology}"), move || {
            let nats = Nats::start(count, false).expect("start NATS");
            let stream = json!({ "name": "BENCH", "subjects": ["bench"], "num_replicas": count, "max_bytes": max_bytes });
            let config =
                json!({ "durable_name": "c", "deliver_subject": "deliver", "ack_policy": "all", "max_ack_pending": 8192 });
            let consumer = json!({ "stream_name": "BENCH", "config": config });
            for (subject, body) in [("$JS.API.STREAM.UPDATE.BENCH", stream), ("$JS.API.CONSUMER.CREATE.BENCH.c", consumer)] {
                wait_for(subject, START_TIMEOUT, || nats::request(&nats.address, subject, &body.to_string()));
            }
            measure(&mut Pair::new(&nats.address, nats.pid, true))
        }));
    }
    all
}

/// A producer and a consumer of one server.
struct Pair {
    address: String,
    pid: u32,
    is_nats: bool,
    consumer: Connections,
    /// The consumer's socket.
    acks: TcpStream,
}

impl Pair {
    fn new(address: &str, pid: u32, is_nats: bool) -> Self {
        let mut consumer = Connections::new(sends(is_nats).frame_len);
        let acks = load::connect(address);
        let first = if is_nats { b"CONNECT {\"verbose\":false}\r\nSUB deliver 1\r\n".into() } else { pull(0) };
        consumer.add(acks.try_clone().expect("clone the socket"), first);
        Self { address: address.into(), pid, is_nats, consumer, acks }
    }

    fn latency(&mut self, rate: u32, seconds: f64) -> Figures {
        let address = &self.address.clone();
        let is_nats = self.is_nats;
        let encode = &|id: usize| {
            if is_nats {
                format!("PUB bench _INBOX.0 {BODY}\r\n{id:x<BODY$}\r\n").into()
            } else {
                numbered_send(None, id, BODY)
            }
        };
        let publisher = Publisher { address, pid: self.pid, encode, acks: Some(&sends(is_nats)), readers: 1 };
        let delivered = publisher.run(rate, seconds, |arrived| self.poll(arrived)).expect("all messages arrive");
        percentiles(&delivered.latencies, &format!(" at {rate}/s"))
    }

    /// Measures the rate of consumption while the producer keeps 64 sends in flight.
    fn throughput(&mut self, seconds: f64) -> Figures {
        let address = self.address.clone();
        let mut sends = sends(self.is_nats);
        let limit = Duration::from_secs_f64(seconds);
        let started = Instant::now();
        let mut count = 0;
        std::thread::scope(|scope| {
            scope.spawn(|| load::send_within(&address, &mut sends, 64, usize::MAX, limit + load::WARM_UP));
            while started.elapsed() < limit {
                self.poll(&mut |_| count += 1);
            }
        });
        vec![("consumed, thousand/s".into(), f64::from(count) / seconds / 1e3)]
    }

    fn poll(&mut self, arrived: &mut dyn FnMut(usize)) {
        let ack = RefCell::new(Vec::new());
        let on_frame = |frame: &[u8], _: &mut Vec<u8>| {
            if !self.is_nats {
                let mut frames = Frames::new();
                let mut frame = frame.to_vec();
                frames.split(&mut frame, MAX_FRAME).expect("a valid frame");
                let response = Response::from_frame(frames.get(0, &frame).expect("a complete frame"));
                let mut receipt = response.pull_receipt().expect(response.remark);
                while let Ok((record, rest)) = Record::parse(receipt.records) {
                    arrived(parse_number(record.body));
                    receipt.records = rest;
                }
                ack.replace(pull(receipt.next));
            } else if frame.starts_with(b"MSG ") {
                arrived(parse_number(&frame[frame.len() - BODY - 2..]));
                let subject = frame.split(|byte| *byte == b' ').nth(3).expect("a reply subject");
                ack.replace([b"PUB ", subject, b" 0\r\n\r\n"].concat());
            }
        };
        let closed = self.consumer.poll(on_frame, || self.acks.write_all(&ack.take()).expect("acknowledge"));
        assert_eq!(closed, 0, "the server closed the consumer's connection");
    }
}

fn sends(is_nats: bool) -> Workload {
    if is_nats { Workload::nats(BODY) } else { Workload::sends_with("", 0) }
}

/// Encodes a long poll that also commits `offset`.
fn pull(offset: i64) -> Vec<u8> {
    let sys_flag = pull_flag::SUBSCRIPTION | pull_flag::SUSPEND | pull_flag::COMMIT;
    let mut out = Vec::new();
    let pull = PullMessage { offset, commit_offset: offset, max: 256, sys_flag, suspend_ms: 15_000, ..load::PULL };
    encode::request(&Request::Pull(pull), RequestId(1), false, &mut out);
    out
}
