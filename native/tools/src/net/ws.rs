//! Encodes and decodes the WebSocket frames that carry RocketMQ's remoting protocol. This module does no I/O.
//!
//! The payloads form one continuous byte stream, so the decoder never waits for the end of a WebSocket message or
//! frame. It unmasks the payloads and removes the frame headers in place, in the read buffer. Memory use therefore does
//! not depend on the length that a frame header declares (SEC-8). `tungstenite` parses and writes the frame headers.

use std::borrow::Cow;
use std::io::Cursor;
use std::time::Duration;

use tokio::time::Instant;
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{Control, Data, OpCode};

/// Maximum size of an outgoing message, in bytes. A browser sees only complete messages, so a client on a slow link
/// would mistake one long message for silence.
pub const MAX_MESSAGE_BYTES: usize = 64 << 10;
/// Interval between progress reports while a frame arrives slowly.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum size of a client frame's header, in bytes.
const MAX_FRAME_HEADER: usize = 14;
/// Maximum payload size of a control frame, in bytes.
const MAX_CONTROL_PAYLOAD: usize = 125;

/// The status code with which a WebSocket is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseCode {
    /// Normal closure, such as after the peer's close frame (1000).
    Normal,
    /// The peer violated the protocol (1002).
    Protocol,
    /// The peer sent a text message, but remoting requires binary messages (1003).
    Text,
}

impl CloseCode {
    fn code(self) -> u16 {
        match self {
            Self::Normal => 1000,
            Self::Protocol => 1002,
            Self::Text => 1003,
        }
    }
}

/// Decoder state for one connection, and the control frames queued for the peer.
#[derive(Debug, Default)]
pub struct WebSocket {
    /// Whether this end dialed the connection. Only a client masks its frames.
    is_client: bool,
    /// The bytes received so far of an incomplete frame header.
    partial_header: Vec<u8>,
    mask: [u8; 4],
    /// Index of the byte in `mask` that unmasks the next payload byte.
    mask_offset: usize,
    /// Number of payload bytes remaining in the current frame.
    remaining: u64,
    /// The kind of the current frame, if it is a control frame.
    control: Option<Control>,
    control_payload: Vec<u8>,
    /// Whether a fragmented data message is in progress.
    in_message: bool,
    /// The time of the first read or the last progress report for the current data message.
    progress_at: Option<Instant>,
    /// Encoded pongs and progress reports waiting to be sent.
    control_frames: Vec<u8>,
    close_code: Option<CloseCode>,
}

impl WebSocket {
    /// Creates the decoder for a connection that this process dialed.
    pub fn client() -> Self {
        Self { is_client: true, ..Self::default() }
    }

    /// Decodes the WebSocket frames in `buf`, moves their payload to the front of `buf`, and returns the payload's
    /// length. Everything after a close frame or a protocol error is ignored.
    ///
    /// Incomplete frames are decoded as their bytes arrive. Waiting for complete frames was measured and is no faster.
    pub fn decode(&mut self, buf: &mut [u8]) -> usize {
        let mut to = 0;
        if self.close_code.is_none() {
            self.close_code = self.decode_frames(buf, &mut to).err();
        }
        to
    }

    /// Queues an empty message at intervals while one data message takes a long time to arrive. Call this after
    /// [`Self::decode`].
    ///
    /// Buffers hide the progress of an upload from the client, which would otherwise mistake a slow link for a dead
    /// server. A ping cannot serve this purpose, because browsers do not expose pings.
    pub fn report_progress(&mut self, now: Instant) {
        if self.remaining == 0 && !self.in_message {
            return;
        }
        if now.duration_since(*self.progress_at.get_or_insert(now)) >= PROGRESS_INTERVAL {
            self.progress_at = Some(now);
            write_header(OpCode::Data(Data::Binary), 0, &mut self.control_frames);
        }
    }

    /// Returns the close code if the connection must be closed. Before closing it, the caller must process the requests
    /// that were already decoded.
    pub fn close_code(&self) -> Option<CloseCode> {
        self.close_code
    }

    /// Returns the text of the peer's close frame, which is empty if the peer gave no reason.
    pub fn close_reason(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(self.control_payload.get(2..).unwrap_or_default())
    }

    fn decode_frames(&mut self, buf: &mut [u8], to: &mut usize) -> Result<(), CloseCode> {
        let mut from = 0;
        while from < buf.len() {
            if self.remaining == 0 {
                from += self.read_header(&buf[from..])?;
                if self.remaining == 0 && self.partial_header.is_empty() {
                    self.handle_control_frame()?;
                }
                continue;
            }
            let take = (buf.len() - from).min(usize::try_from(self.remaining).unwrap_or(usize::MAX));
            let chunk = &mut buf[from..from + take];
            unmask(chunk, self.mask, self.mask_offset);
            self.mask_offset = (self.mask_offset + take) % 4;
            self.remaining -= take as u64;
            if self.control.is_some() {
                self.control_payload.extend_from_slice(chunk);
                if self.remaining == 0 {
                    self.handle_control_frame()?;
                }
            } else {
                buf.copy_within(from..from + take, *to);
                *to += take;
            }
            from += take;
        }
        Ok(())
    }

    /// Consumes bytes until a frame header is complete, and returns the number of bytes consumed.
    fn read_header(&mut self, bytes: &[u8]) -> Result<usize, CloseCode> {
        let before = self.partial_header.len();
        self.partial_header.extend_from_slice(&bytes[..bytes.len().min(MAX_FRAME_HEADER - before)]);
        let mut cursor = Cursor::new(self.partial_header.as_slice());
        let Some((header, len)) = FrameHeader::parse(&mut cursor).map_err(|_| CloseCode::Protocol)? else {
            return Ok(self.partial_header.len() - before);
        };
        let consumed = cursor.position() as usize - before;
        self.partial_header.clear();
        let is_valid = !header.rsv1 && !header.rsv2 && !header.rsv3 && len >> 63 == 0;
        if !is_valid || header.mask.is_some() == self.is_client {
            return Err(CloseCode::Protocol);
        }
        self.control = match header.opcode {
            OpCode::Control(kind) if header.is_final && len <= MAX_CONTROL_PAYLOAD as u64 => Some(kind),
            OpCode::Data(kind) if self.in_message != (kind == Data::Continue) => return Err(CloseCode::Protocol),
            OpCode::Data(Data::Text) => return Err(CloseCode::Text),
            OpCode::Data(_) => {
                self.progress_at = self.progress_at.filter(|_| self.in_message);
                self.in_message = !header.is_final;
                None
            }
            OpCode::Control(_) => return Err(CloseCode::Protocol),
        };
        self.mask = header.mask.unwrap_or_default();
        self.mask_offset = 0;
        self.remaining = len;
        Ok(consumed)
    }

    fn handle_control_frame(&mut self) -> Result<(), CloseCode> {
        let payload = std::mem::take(&mut self.control_payload);
        match self.control.take() {
            // Limit the queued pongs so that a ping flood cannot exhaust memory. Further pings are ignored, because the
            // queued pongs already show that the server is alive.
            Some(Control::Ping) if self.control_frames.len() < 4 * MAX_CONTROL_PAYLOAD => {
                if self.is_client {
                    self.control_frames.extend(client_frame(OpCode::Control(Control::Pong), &payload));
                } else {
                    write_header(OpCode::Control(Control::Pong), payload.len(), &mut self.control_frames);
                    self.control_frames.extend_from_slice(&payload);
                }
                Ok(())
            }
            Some(Control::Close) => {
                self.control_payload = payload;
                Err(CloseCode::Normal)
            }
            _ => Ok(()),
        }
    }

    /// Removes and returns the queued control frames. The caller must not send them in the middle of a data frame.
    pub fn take_control_frames(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.control_frames)
    }
}

fn unmask(bytes: &mut [u8], mut mask: [u8; 4], offset: usize) {
    mask.rotate_left(offset);
    let wide = u64::from_ne_bytes([mask[0], mask[1], mask[2], mask[3], mask[0], mask[1], mask[2], mask[3]]);
    let (words, rest) = bytes.as_chunks_mut::<8>();
    for word in words {
        *word = (u64::from_ne_bytes(*word) ^ wide).to_ne_bytes();
    }
    for (byte, mask) in rest.iter_mut().zip(mask.iter().cycle()) {
        *byte ^= mask;
    }
}

fn write_header(opcode: OpCode, len: usize, out: &mut Vec<u8>) {
    let header = FrameHeader { opcode, ..FrameHeader::default() };
    // Writing to memory cannot fail.
    let _ = header.format(len as u64, out);
}

/// Returns the frame header for a binary message of `len` bytes.
pub fn message_header(len: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(10);
    write_header(OpCode::Data(Data::Binary), len, &mut out);
    out
}

/// Returns a client's binary message.
pub fn client_message(payload: &[u8]) -> Vec<u8> {
    client_frame(OpCode::Data(Data::Binary), payload)
}

/// Returns a client's ping.
pub fn client_ping() -> Vec<u8> {
    client_frame(OpCode::Control(Control::Ping), &[])
}

fn client_frame(opcode: OpCode, payload: &[u8]) -> Vec<u8> {
    // Any mask is valid, so a failure of the random source need not close the connection.
    let mask = getrandom::u32().unwrap_or_default().to_ne_bytes();
    let mut out = Vec::with_capacity(MAX_FRAME_HEADER + payload.len());
    // Writing to memory cannot fail.
    let _ = FrameHeader { opcode, mask: Some(mask), ..FrameHeader::default() }.format(payload.len() as u64, &mut out);
    let start = out.len();
    out.extend_from_slice(payload);
    unmask(&mut out[start..], mask, 0);
    out
}

/// Returns a close frame with the given code.
pub fn close_frame(code: CloseCode) -> Vec<u8> {
    encode_close(code.code(), "")
}

/// Returns a close frame with a reason that the browser client can read. The reason is truncated to 123 bytes.
pub fn error_close_frame(code: u16, reason: &str) -> Vec<u8> {
    encode_close(code, &reason[..reason.floor_char_boundary(MAX_CONTROL_PAYLOAD - 2)])
}

fn encode_close(code: u16, reason: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(4 + reason.len());
    write_header(OpCode::Control(Control::Close), 2 + reason.len(), &mut out);
    out.extend_from_slice(&code.to_be_bytes());
    out.extend_from_slice(reason.as_bytes());
    out
}

/// Returns the `Sec-WebSocket-Accept` value for a client's key.
pub fn accept_key(key: &[u8]) -> String {
    tungstenite::handshake::derive_accept_key(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn masked(first: u8, payload: &[u8]) -> Vec<u8> {
        let mask = [7, 1, 200, 33];
        let mut out = vec![first];
        match payload.len() {
            n @ 0..126 => out.push(0x80 | n as u8),
            n => {
                out.push(0xFE);
                out.extend_from_slice(&(n as u16).to_be_bytes());
            }
        }
        out.extend_from_slice(&mask);
        out.extend(payload.iter().zip(mask.iter().cycle()).map(|(b, m)| b ^ m));
        out
    }

    /// Decodes `wire` in chunks of `step` bytes. Returns the payload, the queued control frames and the close code.
    fn decoded(wire: &[u8], step: usize) -> (Vec<u8>, Vec<u8>, Option<CloseCode>) {
        let mut socket = WebSocket::default();
        let mut out = Vec::new();
        for chunk in wire.chunks(step) {
            let mut chunk = chunk.to_vec();
            let len = socket.decode(&mut chunk);
            out.extend_from_slice(&chunk[..len]);
        }
        (out, socket.take_control_frames(), socket.close_code())
    }

    #[test]
    fn decoding_is_independent_of_read_size() {
        let first: Vec<u8> = (0..=255).cycle().take(5000).collect();
        let second: Vec<u8> = b"end".to_vec();
        let mut wire = masked(0x02, &first);
        wire.extend(masked(0x89, b"hi")); // a ping inside a fragmented message
        wire.extend(masked(0x80, &second));
        wire.extend(masked(0x82, b""));
        wire.extend(masked(0x82, b"!"));
        let mut expected = first;
        expected.extend(second);
        expected.push(b'!');
        for step in [1, 2, 3, 7, 13, 64, 4096, 1 << 20] {
            let (stream, pong, code) = decoded(&wire, step);
            assert_eq!(stream, expected, "step {step}");
            assert_eq!(pong, [0x8A, 2, b'h', b'i'], "step {step}");
            assert_eq!(code, None);
        }
    }

    #[test]
    fn client_and_server_decode_each_other() {
        let payload: Vec<u8> = (0..=255).cycle().take(70_000).collect();
        let (received, pong, _) = decoded(&[client_message(&payload), client_ping()].concat(), 1000);
        assert_eq!((received, pong), (payload, vec![0x8A, 0]));

        let mut client = WebSocket::client();
        let mut wire =
            [message_header(2), b"ok".into(), vec![0x89, 1, 7], error_close_frame(1011, "no route")].concat();
        let len = client.decode(&mut wire);
        assert_eq!((&wire[..len], &*client.close_reason()), (&b"ok"[..], "no route"));
        let pong = client.take_control_frames();
        assert_eq!((pong[0], pong[1], pong[6] ^ pong[2]), (0x8A, 0x81, 7));

        let mut client = WebSocket::client();
        client.decode(&mut masked(0x82, b"x"));
        assert_eq!(client.close_code(), Some(CloseCode::Protocol));
    }

    #[test]
    fn protocol_violations_close_the_connection() {
        let unmasked = [0x82, 1, 65];
        let announced = [0x82, 0xFF, 0xFF, 0, 0, 0, 0, 0, 0, 0, 1, 2, 3, 4]; // Declares a payload of more than 2^63 bytes (SEC-8).
        for (wire, code) in [
            (unmasked.to_vec(), CloseCode::Protocol),
            (announced.to_vec(), CloseCode::Protocol),
            (masked(0xC2, b"x"), CloseCode::Protocol),
            (masked(0x80, b"x"), CloseCode::Protocol),
            (masked(0x09, b"x"), CloseCode::Protocol),
            (masked(0x81, b"x"), CloseCode::Text),
            (masked(0x88, &[3, 232]), CloseCode::Normal),
        ] {
            assert_eq!(decoded(&wire, 1).2, Some(code), "{wire:?}");
            assert_eq!(decoded(&wire, 99).2, Some(code), "{wire:?}");
        }
    }

    #[test]
    fn data_after_close_frame_is_ignored() {
        let wire = [masked(0x82, b"last"), masked(0x88, &[3, 232]), masked(0x82, b"more")].concat();
        for step in [1, 5, 99] {
            assert_eq!(decoded(&wire, step), (b"last".to_vec(), Vec::new(), Some(CloseCode::Normal)), "step {step}");
        }
    }

    #[test]
    fn progress_is_reported_only_within_a_slow_message() {
        let mut socket = WebSocket::default();
        let start = Instant::now();
        let mut read_at = |bytes: &[u8], seconds| {
            socket.decode(&mut bytes.to_vec());
            socket.report_progress(start + Duration::from_secs(seconds));
            socket.take_control_frames()
        };
        let wire = masked(0x82, &[0; 100]);
        for first in [0, 10] {
            assert_eq!(read_at(&wire[..30], first), [0; 0]);
            assert_eq!(read_at(&wire[30..60], first + 1), [0x82, 0]);
            assert_eq!(read_at(&wire[60..90], first + 1), [0; 0]);
            assert_eq!(read_at(&wire[90..], first + 2), [0; 0]);
        }
    }

    #[test]
    fn ping_flood_queues_few_pongs_sec_10() {
        let wire: Vec<u8> = (0..1000).flat_map(|_| masked(0x89, &[0; 100])).collect();
        assert!(decoded(&wire, 4096).1.len() < 1000);
    }
}
