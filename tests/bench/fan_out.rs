//! Measures the delivery of each message to many readers, beside Centrifugo and a server that only writes.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};

use serde_json::json;
use skylark_tests::{Options, TempDir, reserve_address, wait_for};

use crate::connections::Connections;
use crate::inboxes::skylark_server::Readers;
use crate::lite::{create_parent, queue_of};
use crate::peers::START_TIMEOUT;
use crate::publisher::{Delivered, Publisher, percentiles};
use crate::subscribers::Subscribers;
use crate::table::{Contender, Figures, contender};
use crate::work::{TOPIC, Workload, numbered_send, parse_number, user_name};
use crate::{Args, ChildGuard, NullServer, load};

const BODY: usize = 100;
/// Messages per second.
const RATE: u32 = 100;

pub(crate) fn contenders(args: &Args) -> Vec<Contender<'_>> {
    load::raise_file_limit();
    let readers = args.subscribers.div_ceil(10) as usize;
    let seconds = args.seconds;
    let mut all = Vec::new();
    for (name, program) in [("Skylark", None)].into_iter().chain(args.baseline.iter().map(|it| ("Baseline", Some(it))))
    {
        for (kind, is_http) in [("event streams", true), ("WebSocket readers", false)] {
            let options = Options { program: program.cloned(), ..Options::default() };
            all.push(contender(format!("{name}, {kind}"), move || skylark(&options, is_http, readers, seconds)));
        }
    }
    if args.peers {
        match Command::new("centrifugo").arg("version").output() {
            Ok(_) => all.push(contender("Centrifugo, event streams", move || centrifugo(readers, seconds))),
            Err(_) => eprintln!("skipping Centrifugo: centrifugo is not on the PATH"),
        }
    }
    all.push(contender("Null server", move || {
        let null = NullServer::run(&["--null-fan-out".as_ref()]);
        let encode = &|id| format!("data: {{\"body\":\"{id:x<BODY$}\"}}\n\n").into_bytes();
        streams(&Publisher { address: &null.address, pid: null.pid(), encode, acks: None, readers }, "/", seconds)
    }));
    all
}

fn skylark(options: &Options, is_http: bool, readers: usize, seconds: f64) -> Figures {
    let (_dir, server) = crate::start(options);
    let room = user_name(0);
    create_parent(&server, None);
    let encode = &|id| numbered_send(Some(&room), id, BODY);
    let acks = Workload::default_sends();
    let publisher = Publisher { address: &server.broker, pid: server.pid(), encode, acks: Some(&acks), readers };
    if is_http {
        return streams(&publisher, &format!("/topics/{TOPIC}/{room}"), seconds);
    }
    let mut sockets = Subscribers::new(Readers::new(vec![queue_of(0); readers], false));
    (0..readers).for_each(|_| sockets.add(&server.broker));
    figures(publisher.run(RATE, seconds, |arrived| sockets.poll(true, |_, body| arrived(parse_number(body)))))
}

fn centrifugo(readers: usize, seconds: f64) -> Figures {
    let dir = TempDir::new();
    let address = &reserve_address("127.0.0.1");
    let (ip, port) = address.split_once(':').expect("IP:PORT");
    let config = json!({
        "http_server": { "address": ip, "port": port },
        "usage_stats": { "disabled": true },
        "http_api": { "insecure": true },
        "client": { "insecure": true },
        "uni_sse": { "enabled": true },
        "channel": { "without_namespace": {
            "allow_subscribe_for_client": true,
            "allow_subscribe_for_anonymous": true,
            "history_size": 1000,
            "history_ttl": "300s",
        } },
    });
    std::fs::write(dir.join("config.json"), config.to_string()).expect("write Centrifugo's config file");
    let mut command = Command::new("centrifugo");
    command.arg("-c").arg(dir.join("config.json")).stdout(Stdio::null()).stderr(Stdio::null());
    let server = ChildGuard(command.spawn().expect("start Centrifugo"));
    wait_for("Centrifugo", START_TIMEOUT, || TcpStream::connect(address).ok());
    let encode = &|id| {
        let body = json!({ "channel": "room", "data": { "body": format!("{id:x<BODY$}") } }).to_string();
        format!("POST /api/publish HTTP/1.1\r\nHost: {address}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
            .into_bytes()
    };
    let path = r#"/connection/uni_sse?cf_connect={"subs":{"room":{}}}"#;
    streams(&Publisher { address, pid: server.0.id(), encode, acks: None, readers }, path, seconds)
}

/// Reads event streams over HTTP/1.0, which has no chunks to decode.
fn streams(publisher: &Publisher<'_>, path: &str, seconds: f64) -> Figures {
    let mut streams = Connections::new(|bytes| bytes.iter().position(|byte| *byte == b'\n').map(|at| at + 1));
    let request = format!("GET {path} HTTP/1.0\r\nHost: {}\r\n\r\n", publisher.address);
    for _ in 0..publisher.readers {
        streams.add(load::connect(publisher.address), request.clone().into());
        let mut is_open = false;
        while !is_open {
            assert_eq!(streams.poll(|line, _| is_open |= line.starts_with(b"data:"), || ()), 0, "a stream was refused");
        }
    }
    figures(publisher.run(RATE, seconds, |arrived| {
        const NAME: &[u8] = b"\"body\":\"";
        let on_line = |line: &[u8], _: &mut Vec<u8>| {
            if let Some(at) = line.windows(NAME.len()).rposition(|name| name == NAME) {
                arrived(parse_number(&line[at + NAME.len()..]));
            }
        };
        assert_eq!(streams.poll(on_line, || ()), 0, "the server ended a stream");
    }))
}

fn figures(delivered: Option<Delivered>) -> Figures {
    let Delivered { cpu_us, latencies } = delivered.expect("all messages arrive");
    [vec![("CPU per delivery, us".into(), cpu_us)], percentiles(&latencies, "")].concat()
}

/// Runs the null server: accepts readers until the publisher connects, and then copies its bytes to each of them.
pub(crate) fn serve() -> std::io::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut readers = Vec::new();
    let mut buffer = [0; 4096];
    println!("{}", listener.local_addr()?);
    loop {
        let (mut stream, _) = listener.accept()?;
        let mut len = stream.read(&mut buffer)?;
        if buffer.starts_with(b"GET") {
            stream.set_nodelay(true)?;
            stream.write_all(b"data: {}\n\n")?;
            readers.push(stream);
            continue;
        }
        while len > 0 {
            readers.iter_mut().try_for_each(|reader| reader.write_all(&buffer[..len]))?;
            len = stream.read(&mut buffer)?;
        }
    }
}
