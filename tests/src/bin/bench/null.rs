//! The null server: it reads each request's header and answers at once, and keeps nothing; or it writes what came together into a
//! file and flushes that first.
//!
//! Its rate is the most that one thread reaches on this machine, and the rates of other servers are given as parts of it. While it
//! serves, it runs no code of Skylark's server: the costs of that code would be in both rates.

use std::cell::RefCell;
use std::fs::File;
use std::net::TcpListener;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use skylark_core::ids::{Call, ConnId, LogPos};
use skylark_core::wire::codes::{Code, request};
use skylark_core::wire::encode;
use skylark_core::wire::reply::{Positions, Pulled, Reply, Sent};

use crate::connections::{Connections, remoting};
use crate::work::{BODY, PULLED, number};

/// Bytes of a message beside its body when it is stored, about.
const FRAME: usize = 100;
/// The opaque in a prepared answer, which is replaced by that of the request. It has ten digits, so that any other fits.
const OPAQUE: i32 = 2_000_000_000;

/// A file whose space is there already, written from end to end again and again.
struct Flushes {
    file: File,
    at: u64,
    /// Since the last flush.
    unwritten: Vec<u8>,
}

impl Flushes {
    const SPACE: u64 = 64 << 20;

    fn new(path: &Path) -> Self {
        let file = File::create(path).expect("a file for the comparison");
        let zeros = vec![0; 1 << 20];
        for at in (0..Self::SPACE).step_by(zeros.len()) {
            file.write_all_at(&zeros, at).expect("space");
        }
        file.sync_all().expect("a flush");
        Self { file, at: 0, unwritten: Vec::new() }
    }

    fn flush(&mut self) {
        if self.unwritten.is_empty() {
            return;
        }
        let len = self.unwritten.len() as u64;
        if self.at + len > Self::SPACE {
            self.at = 0;
        }
        self.file.write_all_at(&self.unwritten, self.at).expect("a write");
        self.file.sync_data().expect("a flush");
        self.at += len;
        self.unwritten.clear();
    }
}

/// An answer that is encoded once. Only the opaque differs from request to request.
struct Answer {
    frame: Vec<u8>,
    opaque: usize,
    binary: bool,
}

impl Answer {
    fn new(reply: &Reply<Vec<u8>>, binary: bool) -> Self {
        let (call, mut frame) = (Call { binary, ..Call::new(ConnId(0), OPAQUE) }, Vec::new());
        encode::reply(&call, reply, &mut frame);
        frame.extend(encode::leases(reply).iter().flatten());
        let text = if binary { OPAQUE.to_be_bytes().to_vec() } else { OPAQUE.to_string().into_bytes() };
        let opaque = frame.windows(text.len()).position(|bytes| bytes == text).expect("an answer tells whose it is");
        Self { frame, opaque, binary }
    }

    fn write(&self, opaque: i32, out: &mut Vec<u8>) {
        let at = out.len() + self.opaque;
        out.extend_from_slice(&self.frame);
        if self.binary {
            out[at..at + 4].copy_from_slice(&opaque.to_be_bytes());
            return;
        }
        // JSON allows spaces before a number, so the answer keeps its length.
        let mut rest = opaque;
        for place in out[at..at + 10].iter_mut().rev() {
            *place = if rest == 0 { b' ' } else { b'0' + (rest % 10) as u8 };
            rest /= 10;
        }
        if opaque == 0 {
            out[at + 9] = b'0';
        }
    }
}

/// Returns the request code and the request id (`opaque`) from the header of a frame.
fn head(frame: &[u8]) -> (i32, i32) {
    const CODE: &[u8] = b"{\"code\":";
    const NAME: &[u8] = b"\"opaque\":";
    if frame[4] == 1 {
        let code = i32::from(i16::from_be_bytes([frame[8], frame[9]]));
        return (code, frame[13..].first_chunk().map_or(0, |opaque| i32::from_be_bytes(*opaque)));
    }
    let header = &frame[8..][..u32::from_be_bytes([0, frame[5], frame[6], frame[7]]) as usize];
    // The code is the first field and the opaque one of the last, so it is searched for from the end.
    let at = header.windows(NAME.len()).rposition(|bytes| bytes == NAME).expect("a request has an opaque");
    (number(&header[CODE.len()..]) as i32, number(&header[at + NAME.len()..]) as i32)
}

/// Serves until its standard input ends, as it does when the benchmarks are gone; prints its address first. With a path it flushes a
/// file there.
pub(crate) fn serve(flushes: Option<&Path>) {
    std::thread::spawn(|| {
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        std::process::exit(0);
    });
    let sent = || {
        Reply::Sent(Sent {
            code: Code::SUCCESS,
            host: ([127, 0, 0, 1], 10911).into(),
            at: Positions::One(LogPos(1200)),
            queue_id: 1,
            queue_offset: 1000,
            unique_key: "7F00000100002A139A7C000000000000".into(),
            recall_handle: Box::default(),
        })
    };
    let pulled = || {
        Reply::Pulled(Pulled {
            code: Code::SUCCESS,
            remark: "FOUND",
            next: i64::from(PULLED),
            min: 0,
            max: i64::MAX,
            suggest: 0,
            leases: vec![vec![b'x'; FRAME + BODY]; PULLED as usize],
        })
    };
    let (sent, pulled) = (
        [false, true].map(|binary| Answer::new(&sent(), binary)),
        [false, true].map(|binary| Answer::new(&pulled(), binary)),
    );
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let (address, disk) = (listener.local_addr().expect("its address"), RefCell::new(flushes.map(Flushes::new)));
    let mut clients = Connections::new(remoting);
    clients.listen(listener);
    println!("{address}");
    loop {
        let answer = |frame: &[u8], out: &mut Vec<u8>| {
            let ((code, opaque), binary) = (head(frame), usize::from(frame[4]));
            if code == request::PULL_MESSAGE {
                return pulled[binary].write(opaque, out);
            }
            if let Some(disk) = &mut *disk.borrow_mut() {
                disk.unwritten.extend_from_slice(frame);
            }
            sent[binary].write(opaque, out);
        };
        clients.turn(answer, || disk.borrow_mut().iter_mut().for_each(Flushes::flush));
    }
}
