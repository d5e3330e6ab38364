//! Measures sends over HTTP: on the native server, and on an embedded broker beside a Node.js server that only responds.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::time::Instant;

use skylark_tests::{Options, TempDir};

use crate::table::{Contender, Figures, contender};
use crate::{Args, NullServer};

const CONNECTIONS: usize = 64;
const BODY: usize = 128;
/// The user `bench` of `tests/browser/bench-http.mjs`.
const CREDENTIALS: &str = "Authorization: Basic YmVuY2g6YmVuY2gtcGFzc3dvcmQ=\r\n";

pub(crate) fn contenders(args: &Args) -> Vec<Contender<'_>> {
    let programs = [("Skylark", None)].into_iter().chain(args.baseline.iter().map(|it| ("Baseline", Some(it))));
    let native = programs.map(|(name, program)| {
        contender(name, move || {
            let (_dir, server) = crate::start(&Options { program: program.cloned(), ..Options::default() });
            measure(&server.broker, "", args.seconds)
        })
    });
    let node = [("Embedded broker", "broker"), ("Node.js, Request and Response", "fetch"), ("Node.js, bare", "bare")]
        .map(|(name, kind)| {
            contender(name, move || {
                let dir = TempDir::new();
                let server = NullServer::spawn(
                    Command::new("node").args(["browser/bench-http.mjs", kind]).arg(dir.join("broker.db")),
                );
                measure(&server.address, CREDENTIALS, args.seconds)
            })
        });
    native.chain(node).collect()
}

/// Keeps one request in flight on each connection. The first half of the time is a warm-up.
fn measure(address: &str, headers: &str, seconds: f64) -> Figures {
    let request = format!(
        "POST /topics/bench HTTP/1.1\r\nHost: {address}\r\n{headers}Content-Length: {BODY}\r\n\r\n{}",
        "x".repeat(BODY)
    );
    let send = |mut socket: &TcpStream| socket.write_all(request.as_bytes()).expect("write");
    let sockets: Vec<_> =
        (0..CONNECTIONS).map(|_| TcpStream::connect(address).expect("connect")).inspect(send).collect();
    let [_, rate] = [(); 2].map(|()| {
        let start = Instant::now();
        let mut count = 0_u32;
        for socket in sockets.iter().cycle().take_while(|_| start.elapsed().as_secs_f64() < seconds) {
            read_response(socket);
            send(socket);
            count += 1;
        }
        f64::from(count) / start.elapsed().as_secs_f64()
    });
    vec![("sends/s".into(), rate)]
}

fn read_response(mut socket: &TcpStream) {
    let mut buffer = [0; 1024];
    let mut len = 0;
    while !buffer[..len].ends_with(b"}\n") {
        len += socket.read(&mut buffer[len..]).ok().filter(|len| *len > 0).expect("a response");
    }
    assert!(buffer.starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(&buffer[..len]));
}
