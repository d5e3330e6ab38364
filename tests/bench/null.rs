//! The null server, which is the baseline for throughput benchmarks.
//!
//! It parses each request's header and responds immediately without storing anything. For sync flush benchmarks, it
//! first writes each batch of requests to a file and flushes the file.
//!
//! Its throughput is the upper limit for one thread on this host. The report shows the throughput of other servers as a
//! fraction of that limit. The null server uses none of Skylark's server code to handle requests, so the comparison
//! shows the full cost of that code.

use std::cell::RefCell;
use std::fs::File;
use std::net::TcpListener;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use skylark_core::ids::{Call, ConnId, LogPos};
use skylark_core::wire::codes::{Code, request};
use skylark_core::wire::encode;
use skylark_core::wire::reply::{Positions, PullResponse, Reply, SendResponse};

use crate::connections::{Connections, remoting_frame_len};
use crate::work::{BODY, PULL_BATCH, parse_number};

/// Approximate size of a stored record without its body.
const RECORD_OVERHEAD: usize = 100;
/// Placeholder request id (`opaque`) in a pre-encoded response. It has ten digits, so that any real request id fits in
/// its place.
const OPAQUE: i32 = 2_000_000_000;

/// A preallocated file that is written sequentially and wraps around.
struct FlushFile {
    file: File,
    at: u64,
    /// Bytes received since the last flush.
    unwritten: Vec<u8>,
}

impl FlushFile {
    const SIZE: u64 = 64 << 20;

    fn new(path: &Path) -> Self {
        let file = File::create(path).expect("create the flush file");
        let zeros = vec![0; 1 << 20];
        for at in (0..Self::SIZE).step_by(zeros.len()) {
            file.write_all_at(&zeros, at).expect("preallocate the flush file");
        }
        file.sync_all().expect("sync the flush file");
        Self { file, at: 0, unwritten: Vec::new() }
    }

    fn flush(&mut self) {
        if self.unwritten.is_empty() {
            return;
        }
        let len = self.unwritten.len() as u64;
        if self.at + len > Self::SIZE {
            self.at = 0;
        }
        self.file.write_all_at(&self.unwritten, self.at).expect("write the flush file");
        self.file.sync_data().expect("sync the flush file");
        self.at += len;
        self.unwritten.clear();
    }
}

/// A pre-encoded response. Only the request id (`opaque`) changes between requests.
struct CannedResponse {
    frame: Vec<u8>,
    opaque_pos: usize,
    binary: bool,
}

impl CannedResponse {
    fn new(reply: &Reply<Vec<u8>>, binary: bool) -> Self {
        let call = Call { binary, ..Call::new(ConnId(0), OPAQUE) };
        let mut frame = Vec::new();
        encode::reply(&call, reply, &mut frame);
        frame.extend(encode::slices(reply).iter().flatten());
        let text = if binary { OPAQUE.to_be_bytes().to_vec() } else { OPAQUE.to_string().into_bytes() };
        let opaque_pos = frame
            .windows(text.len())
            .position(|bytes| bytes == text)
            .expect("response contains the placeholder opaque");
        Self { frame, opaque_pos, binary }
    }

    fn write(&self, opaque: i32, out: &mut Vec<u8>) {
        let at = out.len() + self.opaque_pos;
        out.extend_from_slice(&self.frame);
        if self.binary {
            out[at..at + 4].copy_from_slice(&opaque.to_be_bytes());
            return;
        }
        // Write the request id into a 10-character field, padded with leading spaces. JSON allows the spaces, and the
        // frame length stays constant.
        let mut rest = opaque;
        for digit in out[at..at + 10].iter_mut().rev() {
            *digit = if rest == 0 { b' ' } else { b'0' + (rest % 10) as u8 };
            rest /= 10;
        }
        if opaque == 0 {
            out[at + 9] = b'0';
        }
    }
}

/// Returns the request code and the request id (`opaque`) from the header of a frame.
fn parse_header(frame: &[u8]) -> (i32, i32) {
    const CODE: &[u8] = b"{\"code\":";
    const NAME: &[u8] = b"\"opaque\":";
    if frame[4] == 1 {
        let code = i32::from(i16::from_be_bytes([frame[8], frame[9]]));
        return (code, frame[13..].first_chunk().map_or(0, |opaque| i32::from_be_bytes(*opaque)));
    }
    let header = &frame[8..][..u32::from_be_bytes([0, frame[5], frame[6], frame[7]]) as usize];
    // In a JSON header, `code` is the first field. `opaque` is near the end, so search for it backward.
    let at = header.windows(NAME.len()).rposition(|bytes| bytes == NAME).expect("a request has an opaque");
    (parse_number(&header[CODE.len()..]) as i32, parse_number(&header[at + NAME.len()..]) as i32)
}

/// Prints the listen address, then serves until stdin closes, which happens when the parent process exits. If `flushes`
/// is set, requests are written to that file and flushed before they are acknowledged.
pub(crate) fn serve(flushes: Option<&Path>) {
    std::thread::spawn(|| {
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        std::process::exit(0);
    });
    let sent = || {
        Reply::Sent(SendResponse {
            code: Code::SUCCESS,
            host: ([127, 0, 0, 1], 10911).into(),
            positions: Positions::One(LogPos(1200)),
            queue_id: 1,
            queue_offset: 1000,
            unique_key: "7F00000100002A139A7C000000000000".into(),
            recall_handle: Box::default(),
            trace_on: true,
            dedup: None,
        })
    };
    let pulled = || {
        Reply::Pulled(PullResponse {
            code: Code::SUCCESS,
            remark: "FOUND",
            next: i64::from(PULL_BATCH),
            min: 0,
            max: i64::MAX,
            suggested_broker: 0,
            previous: None,
            slices: vec![vec![b'x'; RECORD_OVERHEAD + BODY]; PULL_BATCH as usize],
        })
    };
    let sent = [false, true].map(|binary| CannedResponse::new(&sent(), binary));
    let pulled = [false, true].map(|binary| CannedResponse::new(&pulled(), binary));
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("local address");
    let flush_file = RefCell::new(flushes.map(FlushFile::new));
    let mut clients = Connections::new(remoting_frame_len);
    clients.listen(listener);
    println!("{address}");
    loop {
        let respond = |frame: &[u8], out: &mut Vec<u8>| {
            let (code, opaque) = parse_header(frame);
            let binary = usize::from(frame[4]);
            if code == request::PULL_MESSAGE {
                return pulled[binary].write(opaque, out);
            }
            if let Some(flush_file) = &mut *flush_file.borrow_mut() {
                flush_file.unwritten.extend_from_slice(frame);
            }
            sent[binary].write(opaque, out);
        };
        clients.poll(respond, || flush_file.borrow_mut().iter_mut().for_each(FlushFile::flush));
    }
}
