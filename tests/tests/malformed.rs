//! Sends 10,000 malformed frames generated from one seed (SEC-7, SEC-8, SEC-10, SEC-11, SEC-16). The server must refuse
//! each frame or close its connection, must not panic, must stay within a memory limit, and must keep serving a client
//! on another connection.
//!
//! `cases/mod.rs` generates the frames. This file sends them and checks the results.

use crate::cases::{self, Case, Expect};
use skylark_tests::{Connection, Options, Random, Server, TempDir};
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

const SEED: u64 = 0x5eed_0002;
const CASES: usize = 10_000;
const THREADS: usize = 4;
const STALLED: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(20);
const MAX_MEMORY: u64 = 64 << 20;

#[test]
fn malformed_frames_do_not_affect_server_or_other_clients() {
    let tmp = TempDir::new();
    let mut server = Server::start(&tmp, &Options::default());
    server.create_topic("bad", 4);
    server.create_topic("calm", 1);
    let next = AtomicUsize::new(0);
    let done = AtomicBool::new(false);
    let peak = AtomicUsize::new(0);

    // Open connections that send only the start of a frame. Those in `announced` declare a length close to the maximum
    // frame size.
    let unfinished: Vec<_> =
        (0..STALLED).map(|_| connect_and_write(&server.broker, &[0, 0, 0, 100, 0, 0, 0, 90, b'{'])).collect();
    let announced: Vec<_> =
        (0..STALLED).map(|_| connect_and_write(&server.broker, &[0, 0xff, 0xff, 0xf0, 0, 0, 0, 90, b'{'])).collect();
    let stalled_since = Instant::now();

    std::thread::scope(|scope| {
        let healthy_client = scope.spawn(|| bystander(&server, &done, &peak));
        let workers: Vec<_> = (0..THREADS)
            .map(|_| {
                scope.spawn(|| {
                    loop {
                        let index = next.fetch_add(1, Ordering::Relaxed);
                        if index >= CASES {
                            return;
                        }
                        let mut random = Random::new(SEED.wrapping_add(index as u64));
                        let address = if random.below(3) == 0 { &server.namesrv } else { &server.broker };
                        let case = cases::generate(index, &mut random, address);
                        if let Err(problem) = try_case(address, &case) {
                            let start = &case.bytes[..case.bytes.len().min(200)];
                            panic!(
                                "case {index} ({}): {problem}; it starts with {}",
                                case.description,
                                start.escape_ascii()
                            );
                        }
                    }
                })
            })
            .collect();
        let results: Vec<_> = workers.into_iter().map(std::thread::ScopedJoinHandle::join).collect();
        done.store(true, Ordering::Relaxed);
        let sent = healthy_client.join().expect("the client on the other connection saw an error");
        for result in results {
            if let Err(panic) = result {
                std::panic::resume_unwind(panic);
            }
        }
        let stored = server.connect().pull_all("calm", 0, 0);
        assert_eq!(stored.len(), sent, "messages of the client on the other connection");
        println!("{sent} valid messages sent, peak anonymous memory {} KiB", peak.load(Ordering::Relaxed) / 1024);
    });

    let peak = peak.into_inner() as u64;
    assert!(peak < MAX_MEMORY, "anonymous memory grew to {} MiB", peak >> 20);
    for stream in unfinished {
        // The server must close a connection whose frame is still incomplete after 10 s (SEC-7).
        let remaining = (stalled_since + Duration::from_secs(20)).saturating_duration_since(Instant::now());
        stream.set_read_timeout(Some(remaining.max(Duration::from_millis(1)))).expect("set the read timeout");
        read_to_end(&stream).unwrap_or_else(|problem| panic!("unfinished frame: {problem}"));
    }
    drop(announced);
    server.assert_healthy();
    assert!(server.stop().success());
}

fn connect_and_write(address: &str, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(address).expect("connect to the server");
    stream.write_all(bytes).expect("write to the server");
    stream
}

/// Sends and pulls until `done` is set, and records the server's peak memory. Returns the number of messages sent.
fn bystander(server: &Server, done: &AtomicBool, peak: &AtomicUsize) -> usize {
    let mut conn = server.connect();
    let mut sent = 0;
    while !done.load(Ordering::Relaxed) {
        let result = conn.send("calm", 0, "", format!("calm {sent}").as_bytes()).expect("connection stays open");
        assert_eq!(result.expect("send succeeds"), (0, sent as i64));
        let pulled = conn.pull("calm", 0, sent as i64, 32, "*").expect("connection stays open");
        assert_eq!(pulled.records.len(), 1, "the message that was just acked");
        sent += 1;
        if sent % 16 == 0 {
            peak.fetch_max(server.memory("RssAnon") as usize, Ordering::Relaxed);
        }
    }
    sent
}

/// Sends the bytes of one test case on a new connection, and checks that the server reacts as expected.
fn try_case(address: &str, case: &Case) -> Result<(), String> {
    let mut stream = TcpStream::connect(address).map_err(|error| format!("cannot connect: {error}"))?;
    stream.set_read_timeout(Some(TIMEOUT)).map_err(|error| error.to_string())?;
    stream.set_write_timeout(Some(TIMEOUT)).map_err(|error| error.to_string())?;
    // The server may close the connection before everything is written, which is a valid rejection.
    match stream.write_all(&case.bytes) {
        Err(error) if timed_out(&error) => return Err("the server neither reads nor closes".to_owned()),
        _ => {}
    }
    match case.expect {
        Expect::Closed => read_to_end(&stream).map(drop),
        Expect::ClosedAfterEof => {
            drop(stream.shutdown(Shutdown::Write));
            read_to_end(&stream).map(drop)
        }
        Expect::Refused => match read_frame(&mut stream)? {
            Some(0) => Err("the request was accepted".to_owned()),
            _ => Ok(()),
        },
        Expect::HttpError => {
            let mut line = [0; 12];
            match stream.read_exact(&mut line) {
                Ok(()) if line.starts_with(b"HTTP/1.1 ") && line[9] >= b'4' => Ok(()),
                Ok(()) => Err(format!("unexpected response {}", line.escape_ascii())),
                Err(error) if timed_out(&error) => Err("no response, and the connection stays open".to_owned()),
                Err(_) => Ok(()),
            }
        }
    }
}

fn timed_out(error: &std::io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}

fn read_to_end(mut stream: &TcpStream) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    match stream.read_to_end(&mut bytes) {
        Err(error) if timed_out(&error) => Err(format!(
            "the connection stays open; received {} bytes: {}",
            bytes.len(),
            bytes[..bytes.len().min(300)].escape_ascii()
        )),
        _ => Ok(bytes),
    }
}

/// Returns the code of the next frame, or `None` if the connection was closed.
fn read_frame(stream: &mut TcpStream) -> Result<Option<i32>, String> {
    let mut prefix = [0; 8];
    let read = |stream: &mut TcpStream, bytes: &mut [u8]| match stream.read_exact(bytes) {
        Ok(()) => Ok(true),
        Err(error) if timed_out(&error) => Err("no response, and the connection stays open".to_owned()),
        Err(_) => Ok(false),
    };
    if !read(stream, &mut prefix)? {
        return Ok(None);
    }
    let length = u32::from_be_bytes([0, prefix[5], prefix[6], prefix[7]]) as usize;
    let mut header = vec![0; length];
    if !read(stream, &mut header)? {
        return Ok(None);
    }
    if prefix[4] == 1 {
        return Ok(Some(i32::from(i16::from_be_bytes([header[0], header[1]]))));
    }
    let value: serde_json::Value =
        serde_json::from_slice(&header).map_err(|error| format!("the response header is not JSON: {error}"))?;
    Ok(value["code"].as_i64().map(|code| code as i32))
}

/// Logging about malformed frames is limited, so that an unauthenticated client cannot fill the disk (SEC-10).
#[test]
fn malformed_frames_do_not_flood_the_log() {
    let tmp = TempDir::new();
    let server = Server::start(&tmp, &Options::default());
    for _ in 0..2000 {
        let stream = connect_and_write(&server.broker, &[0xff; 16]);
        stream.set_read_timeout(Some(TIMEOUT)).expect("set the read timeout");
        read_to_end(&stream).expect("the server closes the connection");
    }
    let mut conn = Connection::connect(&server.broker).expect("connect to the server");
    conn.create_topic("after", 1);
    let logged = server.stderr().len();
    assert!(logged < 64 << 10, "{logged} bytes were logged about 2,000 bad connections");
}
