//! A NATS server with a WebSocket listener, and a file-backed JetStream stream with one subject per user.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;
use skylark_core::wire::id::from_base64;
use skylark_tests::{TempDir, wait_for};

use crate::nats::{call_api, spawn};
use crate::peers::{START_TIMEOUT, free_addresses};
use crate::subscribers::Protocol;
use crate::work::{USER, Workload, nats_frame_len, user_body, user_name};
use crate::{ChildGuard, load};

const RESTART_TIMEOUT: Duration = Duration::from_mins(10);
const CONNECT: &str = "CONNECT {\"verbose\":false,\"pedantic\":false}\r\n";

/// A running NATS server, which is killed on drop.
pub(crate) struct NatsUsers {
    pub(crate) address: String,
    pub(crate) websocket: String,
    server: ChildGuard,
    config: PathBuf,
    _dir: TempDir,
}

impl NatsUsers {
    /// Starts the server and creates the stream. NATS must be installed.
    pub(crate) fn start() -> Self {
        let dir = TempDir::new();
        let addresses = free_addresses(2);
        let [address, websocket] = addresses.try_into().expect("two addresses");
        let config = dir.join("nats.conf");
        let store = dir.join("store");
        let text = format!(
            "listen: \"{address}\"\njetstream {{ store_dir: \"{}\" }}\nwebsocket {{ listen: \"{websocket}\", no_tls: true }}\n",
            store.display()
        );
        std::fs::write(&config, text).expect("write the NATS config file");
        let nats = Self { address, websocket, server: spawn(&config), config, _dir: dir };
        // The default limit of NATS 2.15 is too low for a consumer per user.
        let stream = json!({ "name": "BENCH", "subjects": ["inbox.*"], "storage": "file", "max_consumers": i32::MAX });
        let stream = stream.to_string();
        wait_for("NATS to create the stream", START_TIMEOUT, || call_api(&nats.address, "STREAM.CREATE", &stream));
        nats
    }

    pub(crate) fn pid(&self) -> u32 {
        self.server.0.id()
    }

    /// Stops the server cleanly or kills it, and starts it again. Returns the seconds from the start of the process
    /// until it has returned the last message of `user`.
    pub(crate) fn restart(&mut self, is_clean: bool, user: usize) -> f64 {
        let signal = if is_clean { Signal::SIGINT } else { Signal::SIGKILL };
        kill(Pid::from_raw(self.pid() as i32), signal).expect("signal NATS");
        self.server.0.wait().expect("wait for NATS");
        let started = Instant::now();
        let name = user_name(user);
        self.server = spawn(&self.config);
        let request = json!({ "last_by_subj": format!("inbox.{name}") }).to_string();
        let get = || call_api(&self.address, "STREAM.MSG.GET", &request);
        let response = wait_for("NATS to return a message", RESTART_TIMEOUT, get);
        let body = response["message"]["data"].as_str().and_then(from_base64).unwrap_or_default();
        assert!(body.starts_with(name.as_bytes()), "NATS returned another message for {name}: {response}");
        started.elapsed().as_secs_f64()
    }

    /// Returns a workload that publishes `body` bytes to each user's subject.
    pub(crate) fn publishes(body: usize) -> Workload {
        Workload::nats_requests(vec![publish(USER, &user_body(USER, body))])
    }
}

/// Encodes a message to the subject of the user called `name`.
pub(crate) fn publish(name: &str, body: &[u8]) -> Vec<u8> {
    [format!("PUB inbox.{name} _INBOX.0 {}\r\n", body.len()).as_bytes(), body, b"\r\n"].concat()
}

/// Encodes a request that creates a push consumer of one user's subject. The consumer needs no acks and keeps its state
/// in memory, which is the closest match to a Skylark reader, and the cheapest kind for NATS.
fn create_consumer(name: &str, reply_to: &str) -> String {
    let config = json!({
        "durable_name": name,
        "filter_subject": format!("inbox.{name}"),
        "deliver_subject": format!("deliver.{name}"),
        "ack_policy": "none",
        "mem_storage": true,
    });
    let body = json!({ "stream_name": "BENCH", "config": config }).to_string();
    format!("PUB $JS.API.CONSUMER.DURABLE.CREATE.BENCH.{name} {reply_to} {}\r\n{body}\r\n", body.len())
}

/// Creates consumers for up to `count` of `users` users. Returns the number that NATS created within `limit`.
pub(crate) fn create_consumers(nats: &NatsUsers, users: usize, count: usize, limit: Duration) -> usize {
    let mut workload = Workload::nats_requests(vec![create_consumer(USER, "_INBOX.0").into_bytes()]).for_users(users);
    load::send_within(&nats.address, &mut workload, 4, count, limit)
}

/// The NATS client protocol.
pub(crate) struct NatsProtocol;

impl Protocol for NatsProtocol {
    const PATH: &str = "/";

    fn greeting(&mut self, user: usize) -> Vec<u8> {
        let name = user_name(user);
        let request = create_consumer(&name, &format!("created.{name}"));
        format!("{CONNECT}SUB deliver.{name} 1\r\nSUB created.{name} 2\r\n{request}").into_bytes()
    }

    fn frame_len(bytes: &[u8]) -> Option<usize> {
        nats_frame_len(bytes)
    }

    fn is_ready(frame: &[u8]) -> bool {
        assert_no_error(frame);
        frame.starts_with(b"MSG created.")
    }

    fn on_frame(&mut self, _: usize, frame: &mut [u8], mut on_body: impl FnMut(&[u8])) -> Option<Vec<u8>> {
        assert_no_error(frame);
        if frame.starts_with(b"MSG ") {
            on_body(frame.split(|byte| *byte == b'\n').nth(1).unwrap_or_default().trim_ascii_end());
        }
        frame.starts_with(b"PING").then(|| b"PONG\r\n".to_vec())
    }
}

fn assert_no_error(frame: &[u8]) {
    let is_error = frame.starts_with(b"-ERR") || frame.windows(7).any(|bytes| bytes == b"\"error\"");
    assert!(!is_error, "NATS returned an error: {}", String::from_utf8_lossy(frame));
}
