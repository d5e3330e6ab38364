//! The network between an edge and a center: a TCP proxy on loopback that delays data and counts it.
//!
//! The proxy reads as fast as the sender writes and buffers without limit, so it adds latency but limits neither the
//! bandwidth nor the data in flight.

use std::io::{self, BufRead as _, BufReader, Read, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

const CHUNK_BYTES: usize = 256 << 10;

/// A running proxy. It stops accepting connections on drop.
pub(super) struct Link {
    pub(super) address: SocketAddr,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    one_way: Duration,
    /// The server to connect to. Without one, the link is an HTTP proxy, and each client names its server.
    target: Option<String>,
    bytes: AtomicU64,
    connections: AtomicU64,
    is_dropped: AtomicBool,
}

impl Link {
    pub(super) fn start(round_trip: Duration, target: Option<&str>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let shared =
            Arc::new(Shared { one_way: round_trip / 2, target: target.map(String::from), ..Shared::default() });
        let link = Self { address: listener.local_addr().expect("local address"), shared: shared.clone() };
        thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| !shared.is_dropped.load(Ordering::Relaxed)) {
                shared.connections.fetch_add(1, Ordering::Relaxed);
                let shared = shared.clone();
                // A failed connection closes, and its client reports the failure or retries.
                thread::spawn(move || drop(serve(&client, &shared)));
            }
        });
        link
    }

    /// Returns the TCP payload that has passed in both directions, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.shared.bytes.load(Ordering::Relaxed)
    }

    /// Returns the number of connections so far.
    pub(super) fn connections(&self) -> u64 {
        self.shared.connections.load(Ordering::Relaxed)
    }

    /// Returns the number of TCP segments in both directions on the edge's open connections, including bare
    /// acknowledgments and keepalive probes. Returns `None` if `ss` is not installed.
    pub(super) fn segments(&self) -> Option<u64> {
        let filter = format!("sport = :{}", self.address.port());
        let output = Command::new("ss").args(["-tin", &filter]).output().ok().filter(|ss| ss.status.success())?;
        let count =
            |field: &str| field.strip_prefix("segs_in:").or(field.strip_prefix("segs_out:"))?.parse::<u64>().ok();
        Some(String::from_utf8_lossy(&output.stdout).split_whitespace().filter_map(count).sum())
    }

    /// Measures the bytes per second that one connection carries through a link, not counting the delay.
    pub(super) fn measure_capacity(round_trip: Duration, bytes: u64) -> f64 {
        let sink = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let link = Self::start(round_trip, Some(&sink.local_addr().expect("local address").to_string()));
        let mut sender = TcpStream::connect(link.address).expect("connect to the link");
        thread::spawn(move || {
            (0..bytes.div_ceil(CHUNK_BYTES as u64)).try_for_each(|_| sender.write_all(&vec![1; CHUNK_BYTES]))
        });
        let mut receiver = BufReader::with_capacity(CHUNK_BYTES, sink.accept().expect("the link connects").0);
        receiver.fill_buf().expect("the first data");
        let started = Instant::now();
        io::copy(&mut receiver, &mut io::sink()).expect("read from the link") as f64 / started.elapsed().as_secs_f64()
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.shared.is_dropped.store(true, Ordering::Relaxed);
        // Wake the thread that accepts connections.
        drop(TcpStream::connect(self.address));
    }
}

fn serve(mut client: &TcpStream, shared: &Shared) -> io::Result<()> {
    let target = shared.target.clone().map_or_else(|| read_connect_request(client), Ok)?;
    let address = target.parse().ok().filter(|address: &SocketAddr| address.ip().is_loopback());
    let server = TcpStream::connect(address.ok_or_else(|| io::Error::other("not a loopback address"))?)?;
    // Opening a TCP connection takes a round trip.
    thread::sleep(2 * shared.one_way);
    if shared.target.is_none() {
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
    }
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    thread::scope(|scope| {
        scope.spawn(|| forward(client, &server, shared));
        forward(&server, client, shared);
    });
    Ok(())
}

/// Reads an HTTP `CONNECT` request and returns its target. The client sends nothing more before the response.
fn read_connect_request(client: &TcpStream) -> io::Result<String> {
    let lines = BufReader::new(client).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let target = head.first().and_then(|line| line.strip_prefix("CONNECT ")?.split(' ').next());
    target.map(String::from).ok_or_else(|| io::Error::other("not a CONNECT request"))
}

/// Copies one direction of a connection until it ends, delaying each chunk.
fn forward(mut from: &TcpStream, mut to: &TcpStream, shared: &Shared) {
    let (queue, due_chunks) = mpsc::channel::<(Instant, Vec<u8>)>();
    thread::scope(|scope| {
        scope.spawn(move || {
            let result = due_chunks.into_iter().try_for_each(|(due, chunk)| {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                to.write_all(&chunk)
            });
            drop(to.shutdown(if result.is_ok() { Shutdown::Write } else { Shutdown::Both }));
        });
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            shared.bytes.fetch_add(len as u64, Ordering::Relaxed);
            if queue.send((Instant::now() + shared.one_way, buffer[..len].to_vec())).is_err() {
                break;
            }
        }
        drop(queue);
    });
}
