//! A minimal HTTP/1.1 and server-sent events client, which shares no code with the server.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;

use serde_json::Value;

use super::TIMEOUT;

pub struct Http {
    reader: BufReader<TcpStream>,
    address: String,
}

#[derive(Debug)]
pub struct Response {
    pub status: u16,
    pub head: String,
    /// The JSON body, or `Null` if there is none.
    pub json: Value,
}

#[derive(Debug, Default)]
pub struct Event {
    pub name: String,
    pub id: String,
    pub data: Value,
}

pub struct Events {
    http: Http,
    lines: Vec<u8>,
    /// The id of the `start` event.
    pub start_id: String,
    /// The number of keep-alive comments so far.
    pub keep_alives: usize,
}

pub fn post(address: &str, path: &str, headers: &[&str], body: &[u8]) -> Response {
    Http::connect(address).post(path, headers, body)
}

/// Returns the response to a GET request, without reading any events.
pub fn get(address: &str, path: &str, headers: &[&str]) -> Response {
    let mut http = Http::connect(address);
    http.write_head("GET", path, headers);
    http.read_response()
}

/// Opens a stream and reads its `start` event.
pub fn stream(address: &str, path: &str, headers: &[&str]) -> Events {
    let mut http = Http::connect(address);
    http.write_head("GET", path, headers);
    let response = http.read_response();
    assert_eq!((response.status, response.header("content-type")), (200, Some("text/event-stream")), "{response:?}");
    assert_eq!(response.header("cache-control"), Some("no-store, no-transform"));
    let mut events = Events { http, lines: Vec::new(), start_id: String::new(), keep_alives: 0 };
    events.start_id = events.expect("start").id;
    events
}

impl Http {
    pub fn connect(address: &str) -> Self {
        let socket = TcpStream::connect(address).expect("connect to the server");
        socket.set_read_timeout(Some(TIMEOUT)).expect("set a timeout");
        socket.set_nodelay(true).expect("disable Nagle's algorithm");
        Self { reader: BufReader::new(socket), address: address.into() }
    }

    pub fn write(&mut self, bytes: &[u8]) {
        self.reader.get_mut().write_all(bytes).expect("write to the server");
    }

    /// Writes a request's head. Adds a Host header unless `headers` has one.
    pub fn write_head(&mut self, method: &str, path: &str, headers: &[&str]) {
        let mut lines = vec![format!("{method} {path} HTTP/1.1")];
        if !headers.iter().any(|header| header.starts_with("Host:")) {
            lines.push(format!("Host: {}", self.address));
        }
        lines.extend(headers.iter().map(|&header| header.to_owned()));
        self.write((lines.join("\r\n") + "\r\n\r\n").as_bytes());
    }

    pub fn post(&mut self, path: &str, headers: &[&str], body: &[u8]) -> Response {
        self.write_head("POST", path, &[headers, &[&format!("Content-Length: {}", body.len())]].concat());
        self.write(body);
        self.read_response()
    }

    pub fn read_response(&mut self) -> Response {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(self.reader.read_line(&mut head).expect("a response"), 0, "closed after {head:?}");
        }
        let mut response = Response { status: head[9..12].parse().expect("a status"), head, json: Value::Null };
        let mut body = vec![0; response.header("content-length").map_or(0, |len| len.parse().expect("a length"))];
        self.reader.read_exact(&mut body).expect("the body");
        // A batch of received messages is streamed.
        if response.header("skylark-messages").is_some_and(|count| count != "0") {
            body.extend(std::iter::repeat_with(|| self.read_chunk()).take_while(|chunk| !chunk.is_empty()).flatten());
        }
        response.json = serde_json::from_slice(&body).unwrap_or_default();
        response
    }

    /// Reads one chunk of a body. An empty chunk ends the body.
    fn read_chunk(&mut self) -> Vec<u8> {
        let mut line = String::new();
        self.reader.read_line(&mut line).expect("a chunk");
        let len = usize::from_str_radix(line.trim(), 16).unwrap_or_else(|_| panic!("invalid chunk size {line:?}"));
        let mut chunk = vec![0; len + 2];
        self.reader.read_exact(&mut chunk).expect("the rest of the chunk");
        chunk.truncate(len);
        chunk
    }
}

impl Response {
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(": "));
        headers.find(|(candidate, _)| candidate.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    #[track_caller]
    pub fn ok(self) -> Value {
        assert_eq!(self.status, 200, "{self:?}");
        self.json
    }

    /// Checks the status, the error's name, and that its message contains `hint`.
    #[track_caller]
    pub fn assert_error(&self, status: u16, name: &str, hint: &str) {
        assert_eq!((self.status, self.json["error"].as_str()), (status, Some(name)), "{self:?}");
        assert!(self.json["message"].as_str().is_some_and(|message| message.contains(hint)), "{self:?}");
    }
}

impl Events {
    fn read_line(&mut self) -> String {
        let mut searched = 0;
        loop {
            if let Some(at) = self.lines[searched..].iter().position(|byte| *byte == b'\n') {
                let line = String::from_utf8(self.lines.drain(..=searched + at).collect()).expect("UTF-8");
                assert!(!line.contains('\r'), "a carriage return would end the line for a browser");
                return line.trim_end_matches('\n').into();
            }
            searched = self.lines.len();
            let chunk = self.http.read_chunk();
            assert!(!chunk.is_empty(), "the stream ended without an event");
            self.lines.extend(chunk);
        }
    }

    /// Reads the next event that has data, and checks its name.
    #[track_caller]
    pub fn expect(&mut self, name: &str) -> Event {
        let event = self.next();
        assert_eq!(event.name, name, "{event:?}");
        event
    }

    /// Skips the events up to the next message, and returns its text body.
    pub fn next_body(&mut self) -> String {
        let message = std::iter::repeat_with(|| self.next()).find(|event| event.name == "message").expect("a message");
        message.data["body"].as_str().expect("a text body").into()
    }

    fn next(&mut self) -> Event {
        let mut event = Event { name: "message".into(), ..Event::default() };
        loop {
            match self.read_line().split_once(": ") {
                Some(("event", name)) => event.name = name.into(),
                Some(("id", id)) => event.id = id.into(),
                Some(("data", data)) => event.data = serde_json::from_str(data).expect("JSON data"),
                None if !event.data.is_null() => break,
                Some(("", _)) => self.keep_alives += 1,
                None => {}
                Some(field) => panic!("unexpected field {field:?}"),
            }
        }
        event
    }

    /// Reads the next message, and returns its text body.
    #[track_caller]
    pub fn body(&mut self) -> String {
        self.expect("message").data["body"].as_str().expect("a text body").into()
    }

    /// Waits until the stream ends without an `end` event.
    pub fn assert_interrupted(mut self) {
        while !self.http.read_chunk().is_empty() {}
    }

    /// Checks that the stream ends cleanly for `reason`, and returns its last id.
    #[track_caller]
    pub fn assert_ends(mut self, reason: &str) -> String {
        let event = self.expect("end");
        assert_eq!(event.data["error"], reason, "{event:?}");
        assert!(self.lines.is_empty() && self.http.read_chunk().is_empty());
        event.id
    }
}
