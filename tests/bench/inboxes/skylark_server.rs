//! Skylark's side of the inboxes benchmark: a server that accepts tokens, and subscribers that send the same requests
//! as the npm client.

use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ring::hmac;
use serde_json::json;
use skylark_core::ids::RequestId;
use skylark_core::record::Record;
use skylark_core::wire::codes::Code;
use skylark_core::wire::encode;
use skylark_core::wire::frame::{Frames, MAX_FRAME};
use skylark_core::wire::id::base64;
use skylark_core::wire::names::READER_GROUP;
use skylark_core::wire::request::{PullMessage, QueueRef, Request, pull_flag};
use skylark_core::wire::response::Response;
use skylark_core::wire::sign::{self, Credentials};
use skylark_tests::{Options, Server, TempDir, binary};

use super::{Measurement, RATES, Target};
use crate::connections::remoting_frame_len;
use crate::lite::{create_parent, queue_of};
use crate::subscribers::Protocol;
use crate::work::{TOPIC, Workload, assert_success, user_name, with_user_send};

const TOKEN_SECRET: &str = "a secret for the tokens of this benchmark only";
/// The name and password of the super user, who also publishes.
const ADMIN: (&str, &str) = ("admin", "benchmark-admin");
/// The user whose permissions a token has.
const ROLE: &str = "visitor";
/// The npm client's long-polling timeout for a reader, in ms.
const POLL_MS: i64 = 55_000;

/// Starts a server and measures `users` subscribers at each rate.
pub(super) fn measure(users: usize, seconds: f64) -> Vec<Measurement> {
    let dir = TempDir::new();
    let admin = Credentials::new(ADMIN.0, ADMIN.1);
    let server = start(&dir);
    create_parent(&server, Some(&admin));
    let publish = |name: &str, body: &[u8]| {
        with_user_send(Some(name), body, 0, |send| sign::request(send, RequestId(1), false, Some(&admin)))
    };
    let pid = server.pid();
    let address = server.broker.as_str();
    let target = Target { pid, websocket: address, address, publish: &publish, acks: Workload::default_sends() };
    let readers = Readers::new((0..users).map(queue_of).collect(), true);
    let measurements = target.measure(readers, users, Duration::MAX, seconds);
    assert_eq!(measurements.len(), RATES.len(), "Skylark did not deliver every message");
    measurements
}

fn start(dir: &TempDir) -> Server {
    let mut command = Server::command(&dir.join("store"), &Options::default());
    command.envs([
        ("SKYLARK_AUTHENTICATION_ENABLED", "true"),
        ("SKYLARK_AUTHORIZATION_ENABLED", "true"),
        ("SKYLARK_INIT_AUTHENTICATION_USER", &json!({ "username": ADMIN.0, "password": ADMIN.1 }).to_string()),
        ("SKYLARK_TOKEN_SECRET", TOKEN_SECRET),
        ("SKYLARK_TOKEN_ROLE", ROLE),
    ]);
    let server = Server::run(dir, &mut command);
    let own_inbox = format!("Topic:{TOPIC}/${{sub}}");
    let create = ["create", ROLE, "--password", "benchmark-role"];
    for args in [&create[..], &["grant", ROLE, "--resource", &own_inbox, "--actions", "sub"]] {
        let mut command = Command::new(binary());
        command.arg("user").args(args).args(["-n", &server.namesrv]);
        command.envs([("ROCKETMQ_ACCESS_KEY", ADMIN.0), ("ROCKETMQ_SECRET_KEY", ADMIN.1)]);
        let output = command.output().expect("run skylark user");
        assert!(output.status.success(), "skylark user {args:?}: {}", String::from_utf8_lossy(&output.stderr));
    }
    server
}

/// Returns an HS256 token for `subject` that is valid for an hour.
fn token(subject: &str) -> String {
    let encode = |bytes: &[u8]| base64(bytes).replace('+', "-").replace('/', "_").replace('=', "");
    let expires_at = SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970").as_secs() + 3600;
    let claims = json!({ "sub": subject, "exp": expires_at }).to_string();
    let signed = format!("{}.{}", encode(br#"{"alg":"HS256","typ":"JWT"}"#), encode(claims.as_bytes()));
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, TOKEN_SECRET.as_bytes()), signed.as_bytes());
    format!("{signed}.{}", encode(signature.as_ref()))
}

/// Readers that each keep one long poll open.
pub(crate) struct Readers {
    has_tokens: bool,
    /// The light queue of each user.
    queues: Vec<String>,
    frames: Frames,
}

impl Readers {
    pub(crate) fn new(queues: Vec<String>, has_tokens: bool) -> Self {
        Self { has_tokens, queues, frames: Frames::new() }
    }

    fn write_pull(&self, user: usize, offset: i64, suspend_ms: i64, out: &mut Vec<u8>) {
        let pull = PullMessage {
            group: READER_GROUP,
            topic: &self.queues[user],
            queue_id: 0,
            offset,
            max: 256,
            max_bytes: Some(256 << 10),
            sys_flag: pull_flag::SUSPEND | pull_flag::SUBSCRIPTION | pull_flag::FOLLOW,
            commit_offset: 0,
            suspend_ms,
            subscription: Some("*"),
            sub_version: 0,
            last_read: None,
            expression_type: Some("TAG"),
            lite: None,
        };
        encode::request(&Request::Pull(pull), RequestId(2), false, out);
    }
}

impl Protocol for Readers {
    const PATH: &str = "/ws";

    fn greeting(&mut self, user: usize) -> Vec<u8> {
        let mut out = Vec::new();
        let token = &token(&user_name(user));
        let queue = QueueRef { topic: TOPIC, queue_id: 0 };
        let first = if self.has_tokens { Request::Authenticate { token } } else { Request::MaxOffset(queue) };
        encode::request(&first, RequestId(1), false, &mut out);
        // Spread the first timeouts over the polling interval, as if the users had connected long ago. A short run
        // would otherwise contain no idle polls.
        self.write_pull(user, 0, 1 + POLL_MS * user as i64 / self.queues.len() as i64, &mut out);
        out
    }

    fn frame_len(bytes: &[u8]) -> Option<usize> {
        remoting_frame_len(bytes)
    }

    fn is_ready(frame: &[u8]) -> bool {
        assert_success(frame)
    }

    fn on_frame(&mut self, user: usize, frame: &mut [u8], mut on_body: impl FnMut(&[u8])) -> Option<Vec<u8>> {
        self.frames.split(frame, MAX_FRAME).expect("a valid frame");
        let response = Response::from_frame(self.frames.get(0, frame).expect("a complete frame"));
        assert!(matches!(response.code, Code::SUCCESS | Code::PULL_NOT_FOUND), "pull failed: {}", response.remark);
        let receipt = response.pull_receipt().expect("a pull response");
        let mut records = receipt.records;
        let next = receipt.next;
        while !records.is_empty() {
            let (record, rest) = Record::parse(records).expect("a valid record");
            on_body(record.body);
            records = rest;
        }
        if response.is_partial() {
            return None;
        }
        let mut out = Vec::new();
        self.write_pull(user, next, POLL_MS, &mut out);
        Some(out)
    }
}
