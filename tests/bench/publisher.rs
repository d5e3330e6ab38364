//! Publishes numbered messages at a fixed rate, and measures their deliveries.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use skylark_tools::bench::{Latencies, Schedule};

use crate::load::{self, WARM_UP};
use crate::table::Figures;
use crate::work::Workload;

/// Time after the last send within which all messages must arrive.
const DELIVERY_TIMEOUT: Duration = Duration::from_mins(1);

pub(crate) struct Publisher<'a> {
    pub(crate) address: &'a str,
    pub(crate) pid: u32,
    /// Encodes the message with a given number.
    pub(crate) encode: &'a (dyn Fn(usize) -> Vec<u8> + Sync),
    /// Recognizes the server's acknowledgments. Without it, they are ignored.
    pub(crate) acks: Option<&'a Workload>,
    /// The number of readers of each message.
    pub(crate) readers: usize,
}

pub(crate) struct Delivered {
    /// The server's CPU time per delivery.
    pub(crate) cpu_us: f64,
    /// The times from the scheduled send to each delivery.
    pub(crate) latencies: Latencies,
}

pub(crate) fn percentiles(latencies: &Latencies, suffix: &str) -> Figures {
    let figure = |(name, percent)| (format!("{name}{suffix}, ms"), latencies.percentile_ms(percent));
    [("p50", 50.0), ("p99", 99.0), ("maximum", 100.0)].map(figure).into()
}

impl Publisher<'_> {
    /// Sends `rate` messages per second. `poll` reports the number of each message that has arrived. Returns `None` if the
    /// server falls too far behind.
    pub(crate) fn run(
        &self,
        rate: u32,
        seconds: f64,
        mut poll: impl FnMut(&mut dyn FnMut(usize)),
    ) -> Option<Delivered> {
        let messages_in = |seconds: f64| (seconds * f64::from(rate)).ceil() as usize;
        let warm_up = messages_in(WARM_UP.as_secs_f64());
        let count = warm_up + messages_in(seconds).max(1);
        let stream = load::connect(self.address);
        stream.set_nodelay(true).expect("set TCP_NODELAY");
        (&stream).write_all(self.acks.map_or("", |acks| acks.greeting).as_bytes()).expect("send the greeting");
        let schedule = Schedule { start: Instant::now(), rate: NonZeroU32::new(rate)? };
        let mut copies = vec![0; count];
        let mut missing = count * self.readers;
        let mut latencies = Latencies::default();
        let cpu = std::thread::scope(|scope| {
            scope.spawn(|| self.check_acks(&stream));
            let sender = scope.spawn(|| {
                let mut cpu_before = 0.0;
                for id in 0..count {
                    let request = (self.encode)(id);
                    schedule.sleep_until_due(id as u64);
                    if id == warm_up {
                        cpu_before = load::cpu_seconds(self.pid);
                    }
                    if (&stream).write_all(&request).is_err() {
                        break;
                    }
                }
                cpu_before
            });
            while missing > 0 && Instant::now() < schedule.due(count as u64) + DELIVERY_TIMEOUT {
                poll(&mut |id| {
                    copies[id] += 1;
                    assert!(copies[id] <= self.readers, "message {id} arrived twice");
                    missing -= 1;
                    if id >= warm_up {
                        latencies.record(schedule.due(id as u64).elapsed());
                    }
                });
            }
            drop(stream.shutdown(Shutdown::Both));
            load::cpu_seconds(self.pid) - sender.join().expect("the sender finishes")
        });
        if missing > 0 {
            eprintln!("\n{missing} messages at {rate} per second did not arrive within {DELIVERY_TIMEOUT:?}");
        }
        (missing == 0).then(|| Delivered { cpu_us: cpu * 1e6 / latencies.count() as f64, latencies })
    }

    /// Reads until the connection closes. Panics on an error response.
    fn check_acks(&self, mut stream: &TcpStream) {
        let mut unread = Vec::new();
        let mut buffer = [0; 4096];
        while let Ok(len @ 1..) = stream.read(&mut buffer) {
            let Some(acks) = self.acks else { continue };
            unread.extend_from_slice(&buffer[..len]);
            while let Some(len) = (acks.frame_len)(&unread) {
                (acks.is_response)(unread.drain(..len).as_slice());
            }
        }
    }
}
