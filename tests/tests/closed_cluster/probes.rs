//! Sends one well-formed request over TLS, and returns whether it got past the server's access check.

use std::io::{self, BufRead as _, ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, StreamOwned};
use serde_json::Value;
use skylark::client::Connector;
use skylark_core::wire::ha::encode_raft;
use skylark_core::wire::sign::Credentials;
use skylark_test_cluster::complete_request;
use skylark_tests::grpc::requests::{self, duration, endpoints, resource};
use skylark_tests::grpc::{self, Proto};
use tungstenite::WebSocket;

use crate::grpc::support::{commit, delayed, now_ms, recall, receive_some, send_ok, transactional};

const REQUEST_CODE_NOT_SUPPORTED: i64 = 3;
const NO_PERMISSION: i64 = 16;
const UNAUTHORIZED: i64 = 40100;
const FORBIDDEN: i64 = 40300;

/// A user and its password.
pub type Caller = Option<(&'static str, &'static str)>;

type TlsStream = StreamOwned<ClientConnection, TcpStream>;

/// The results of a super user's calls, with which the probes pass validation.
pub struct Handles {
    received: Proto,
    delayed: Proto,
    transaction: Proto,
    receipt: String,
}

impl Handles {
    pub fn new(address: &str, password: &str) -> Self {
        let admin = grpc::Client::connect_tls(address).with_user("admin", password);
        let received = receive_some(&admin, &requests::receive("billing", "orders", 600_000, 5000)).remove(0);
        let mut response = String::new();
        let path = "/topics/orders/groups/workers/receive";
        start_http(address, "POST", path, Some(("admin", password))).read_to_string(&mut response).ok();
        let (_, receipt) = response.split_once(r#""receipt":""#).unwrap_or_else(|| panic!("no job in {response}"));
        Self {
            received,
            delayed: send_ok(&admin, "orders", "A2", &delayed(now_ms() + 600_000)),
            transaction: send_ok(&admin, "orders", "A3", &transactional()),
            receipt: receipt.split('"').next().expect("a receipt").into(),
        }
    }
}

fn dial(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).expect("connect to the server");
    stream.set_read_timeout(Some(Duration::from_mins(1))).expect("set a timeout");
    stream.set_nodelay(true).expect("disable Nagle's algorithm");
    stream
}

fn dial_tls(address: &str) -> TlsStream {
    let config = Connector::unverified().expect("a TLS connector").rustls_config();
    let session = ClientConnection::new(config, ServerName::try_from("localhost").expect("a server name"));
    StreamOwned::new(session.expect("a TLS session"), dial(address))
}

fn request(code: i32, caller: Caller) -> Vec<u8> {
    let mut frame = complete_request(code);
    if let Some((name, password)) = caller {
        Credentials::new(name, password).sign(&mut frame).expect("a signature");
    }
    frame
}

/// `frame` is a response without its length.
fn is_admitted(frame: &[u8]) -> bool {
    let len = u32::from_be_bytes([0, frame[1], frame[2], frame[3]]) as usize;
    let header: Value = serde_json::from_slice(&frame[4..4 + len]).expect("a JSON header");
    ![REQUEST_CODE_NOT_SUPPORTED, NO_PERMISSION].contains(&header["code"].as_i64().expect("a code"))
}

/// One caller's remoting connections to a port, directly and over WebSocket.
pub struct Remoting {
    address: String,
    caller: Caller,
    stream: TlsStream,
    socket: WebSocket<TlsStream>,
}

impl Remoting {
    pub fn connect(address: &str, caller: Caller) -> Self {
        let (socket, _) = tungstenite::client(format!("wss://{address}/ws"), dial_tls(address)).expect("an upgrade");
        Self { address: address.into(), caller, stream: dial_tls(address), socket }
    }

    pub fn is_open(&mut self, code: i32) -> bool {
        self.exchange(code).unwrap_or_else(|_| {
            // The server closes a connection that does not authenticate.
            *self = Self::connect(&self.address, self.caller);
            self.exchange(code).unwrap_or_else(|error| panic!("no response to code {code}: {error}"))
        })
    }

    fn exchange(&mut self, code: i32) -> io::Result<bool> {
        let request = request(code, self.caller);
        self.stream.write_all(&request)?;
        let mut len = [0; 4];
        self.stream.read_exact(&mut len)?;
        let mut frame = vec![0; u32::from_be_bytes(len) as usize];
        self.stream.read_exact(&mut frame)?;
        let message = self.socket.send(request.into()).and_then(|()| self.socket.read()).map_err(io::Error::other)?;
        if !message.is_binary() {
            return Err(ErrorKind::ConnectionAborted.into());
        }
        assert_eq!(is_admitted(&message.into_data()[4..]), is_admitted(&frame), "code {code} on {}", self.address);
        Ok(is_admitted(&frame))
    }
}

/// The request appears to come through a proxy, because a program on the same host may read the metrics.
fn start_http(address: &str, method: &str, path: &str, caller: Option<(&str, &str)>) -> TlsStream {
    let mut head = format!("{method} {path} HTTP/1.1\r\nHost: {address}\r\nForwarded: for=192.0.2.1\r\n");
    if let Some((name, password)) = caller {
        head += &["Authorization: Basic ", &BASE64_STANDARD.encode(format!("{name}:{password}")), "\r\n"].concat();
    }
    let body = if method == "POST" && !path.contains("/groups/") { "apple" } else { "" };
    let mut stream = dial_tls(address);
    let request = format!("{head}Connection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).expect("write the request");
    stream
}

/// `request` is `METHOD:PATH`.
pub fn http(address: &str, request: &str, handles: &Handles, caller: Caller) -> bool {
    let (method, path) = request.split_once(':').expect("METHOD:PATH");
    let mut path = path.replace("{topic}", "orders").replace("{lite}", "ann").replace("{group}", "workers");
    if path == "/topics/" {
        path += "?follow.a=orders";
    } else if path.contains("/groups/") && !path.ends_with("/receive") {
        path = format!("{path}?receipt={}", handles.receipt);
    }
    let mut response = io::BufReader::new(start_http(address, method, &path, caller)).lines().map_while(Result::ok);
    match &response.next().expect("a status")[9..12] {
        "400" => panic!("{request} is malformed: {:?}", response.last()),
        "401" | "403" | "404" => false,
        // A combined stream reports the refusal of a member in an event.
        "200" if request == "GET:/topics/" => {
            !response.find(|line| line.starts_with("data:")).is_some_and(|data| data.contains("forbidden"))
        }
        _ => true,
    }
}

pub fn grpc(address: &str, method: &str, handles: &Handles, caller: Caller) -> bool {
    let handle = handles.received.get(3).text(12);
    let topic = resource("orders");
    let group = resource("billing");
    let new = Proto::new;
    let of_group = new().message(1, &group).message(2, &topic);
    let request = match method {
        "SendMessage" => requests::send("orders", "A1", b"apple"),
        "ReceiveMessage" => requests::receive("billing", "orders", 30_000, 5000),
        "AckMessage" => requests::ack("billing", &handles.received),
        "ChangeInvisibleDuration" => of_group.string(3, &handle).message(4, &duration(30_000)),
        "ForwardMessageToDeadLetterQueue" => of_group.string(3, &handle),
        "EndTransaction" => commit("orders", &handles.transaction),
        "RecallMessage" => recall("orders", &handles.delayed),
        "QueryRoute" => requests::route("orders", address),
        "QueryAssignment" => new().message(1, &topic).message(2, &group).message(3, &endpoints(address)),
        "Heartbeat" => new().message(1, &group).int(2, 3),
        "Telemetry" => requests::producer_settings("orders"),
        "SyncLiteSubscription" => new().message(2, &topic).message(3, &group).string(4, "ann"),
        "NotifyClientTermination" => new().message(1, &group),
        _ => panic!("add a request for {method} to this test"),
    };
    let client = grpc::Client::connect_tls(address);
    let client = caller.into_iter().fold(client, |client, (name, password)| client.with_user(name, password));
    let mut call = client.open(method);
    call.send_bytes(request.framed(), method != "Telemetry");
    let response = call.next().unwrap_or_else(|| panic!("no response to {method}: {:?}", call.finish()));
    // The response to a batch has a status for each entry.
    let status = if method == "AckMessage" && response.has(2) { response.get(2).get(3) } else { response.get(1) };
    ![UNAUTHORIZED, FORBIDDEN].contains(&status.number(1))
}

/// Asserts that a replication port sends at most its hello to Apache's slave, and to a Raft node without credentials.
pub fn assert_refuses_replicas(address: &str) {
    let hello = |flags: u8| encode_raft(|out| out.extend([0, flags].into_iter().chain([7; 32])));
    let member_query = 4;
    for greeting in [vec![0; 8], hello(0), hello(member_query)] {
        let mut stream = dial(address);
        stream.write_all(&[&greeting[..], &[0; 8]].concat()).expect("write the greeting");
        let mut received = Vec::new();
        let end = stream.read_to_end(&mut received);
        assert!(end.is_ok() || end.is_err_and(|error| error.kind() == ErrorKind::ConnectionReset), "{greeting:?}");
        assert!(received.len() <= hello(0).len(), "{greeting:?} got {received:?}");
    }
}
