//! Finds complete frames in a read buffer and scans each header once.
//!
//! [`Frames`] stores its results as ranges into the caller's buffer and is reused for every read, so a busy connection
//! does not allocate. JSON strings are unescaped in place, which is why [`Frames::split`] takes the buffer mutably. A
//! [`Frame`] and everything decoded from it then borrow from the buffer.
//!
//! Invariants: every length is checked before use (SEC-8), and no input causes a panic (SEC-16). UTF-8 is validated
//! only when a field is read as a string.

use core::slice;

use super::WireError;
use super::codes::Language;
use super::header::{self, FieldSpans, Header, HeaderScanner, Span};
use crate::ids::{Call, ConnId, RequestId};
use crate::prelude::*;

/// Default limit for the size of a whole frame, in bytes.
pub const MAX_FRAME: usize = 16 << 20;
/// Maximum size of a request's header, in bytes.
const MAX_REQUEST_HEADER: usize = 256 << 10;
/// Maximum size of a response's header, in bytes. It has an ID for each message of a batch.
pub const MAX_HEADER: usize = 4 << 20;
/// Between reads, [`Frames`] keeps memory for at most this many frames, with 16 header fields each.
const RETAINED_FRAMES: usize = 256;
/// Size of the frame prefix: total length, serialization type and header length.
const PREFIX: usize = 8;

/// The frames found in one read, as ranges into the read buffer. Reused across reads.
#[derive(Debug, Default)]
pub struct Frames {
    headers: Vec<Header>,
    fields: Vec<FieldSpans>,
}

impl Frames {
    pub const fn new() -> Self {
        Self { headers: Vec::new(), fields: Vec::new() }
    }

    /// Finds all complete frames at the start of `buf`, replacing the previous results, and returns their total length.
    /// Any remaining bytes are a partial frame: read more and call again.
    ///
    /// The buffer must not change while the frames are in use. Consumed bytes must not be split again, because their
    /// strings are already unescaped. On an error no frames are returned, and the caller must close the connection
    /// because the stream cannot be resynchronized.
    pub fn split(&mut self, buf: &mut [u8], max_frame: usize) -> Result<usize, WireError> {
        self.headers.clear();
        self.fields.clear();
        // One unusually large read must not pin memory for the lifetime of the connection.
        self.headers.shrink_to(RETAINED_FRAMES);
        self.fields.shrink_to(16 * RETAINED_FRAMES);
        let mut at = 0;
        loop {
            match self.scan_frame(buf, at, max_frame) {
                Ok(0) => return Ok(at),
                Ok(len) => at += len,
                Err(error) => {
                    self.headers.clear();
                    self.fields.clear();
                    return Err(error);
                }
            }
        }
    }

    /// Scans the frame at offset `at`. Returns its total length, or 0 if it is incomplete.
    fn scan_frame(&mut self, buf: &mut [u8], at: usize, max_frame: usize) -> Result<usize, WireError> {
        let rest = buf.get(at..).unwrap_or_default();
        let Some((total, after)) = rest.split_first_chunk::<4>() else { return Ok(0) };
        let total = u32::from_be_bytes(*total) as usize;
        if total > max_frame.saturating_sub(4) {
            return Err(WireError::TooLong { item: "frame", max: max_frame });
        }
        if total < 4 {
            return Err(WireError::Malformed { item: "frame", at });
        }
        let Some((word, _)) = after.split_first_chunk::<4>() else { return Ok(0) };
        let word = u32::from_be_bytes(*word);
        let kind = word >> 24;
        let header_len = (word & 0x00FF_FFFF) as usize;
        if header_len > MAX_HEADER {
            return Err(WireError::TooLong { item: "header", max: MAX_HEADER });
        }
        if header_len > total - 4 || kind > 1 {
            return Err(WireError::Malformed { item: "frame", at: at + 4 });
        }
        if after.len() < total {
            return Ok(0);
        }
        let from = at + PREFIX;
        let end = at + 4 + total;
        let first = self.fields.len();
        let mut header = Header {
            code: 0,
            flag: 0,
            opaque: 0,
            version: 0,
            language: Language::JAVA,
            binary: kind == 1,
            remark: Span::default(),
            body: Span::new(from + header_len, end),
            fields: Span::default(),
        };
        HeaderScanner::new(buf.get_mut(..from + header_len).unwrap_or_default(), from, &mut self.fields)
            .run(&mut header)?;
        if header_len > MAX_REQUEST_HEADER && header.flag & 1 == 0 {
            return Err(WireError::TooLong { item: "header", max: MAX_REQUEST_HEADER });
        }
        if !header.binary {
            header.fields = Span::new(first, self.fields.len());
        }
        self.headers.push(header);
        Ok(4 + total)
    }

    pub fn len(&self) -> usize {
        self.headers.len()
    }

    pub fn is_empty(&self) -> bool {
        self.headers.is_empty()
    }

    /// Returns the frame at index `i`. `buf` must be the buffer that was split.
    pub fn get<'a>(&'a self, i: usize, buf: &'a [u8]) -> Option<Frame<'a>> {
        let header = self.headers.get(i)?;
        let (list, raw) = if header.binary {
            (&[][..], header.fields.slice(buf))
        } else {
            (self.fields.get(header.fields.from as usize..header.fields.to as usize)?, &[][..])
        };
        Some(Frame { header, list, raw, buf })
    }

    /// Iterates over the frames. `buf` must be the buffer that was split.
    pub fn iter<'a>(&'a self, buf: &'a [u8]) -> impl Iterator<Item = Frame<'a>> {
        (0..self.len()).filter_map(move |i| self.get(i, buf))
    }
}

/// A frame that borrows from the read buffer.
#[derive(Clone, Copy, Debug)]
pub struct Frame<'a> {
    header: &'a Header,
    /// The fields of a JSON header.
    list: &'a [FieldSpans],
    /// The encoded fields of a binary header.
    raw: &'a [u8],
    buf: &'a [u8],
}

/// An iterator over the fields of a header. Each item is the name and the value of one field.
#[derive(Clone, Debug)]
pub struct Fields<'a> {
    list: slice::Iter<'a, FieldSpans>,
    raw: &'a [u8],
    buf: &'a [u8],
}

impl<'a> Iterator for Fields<'a> {
    type Item = (&'a [u8], &'a [u8]);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if let Some(field) = self.list.next() {
            return Some((field.key.slice(self.buf), field.value.slice(self.buf)));
        }
        let (key, value, rest) = header::field(self.raw)?;
        self.raw = rest;
        Some((key, value))
    }
}

impl<'a> Frame<'a> {
    /// Returns the request code, or the response code for a response.
    pub fn code(&self) -> i32 {
        self.header.code
    }

    /// Returns the id that pairs a request with its response.
    pub fn opaque(&self) -> i32 {
        self.header.opaque
    }

    /// Returns the flag bits: 1 for a response, 2 for a one-way request.
    pub fn flag(&self) -> i32 {
        self.header.flag
    }

    /// Returns whether the frame is a response.
    pub fn is_response(&self) -> bool {
        self.header.flag & 1 != 0
    }

    /// Returns whether the frame is a request that expects no response.
    pub fn is_oneway(&self) -> bool {
        self.header.flag & 2 != 0
    }

    /// Returns whether the header is binary instead of JSON.
    pub fn is_binary(&self) -> bool {
        self.header.binary
    }

    /// Returns the sender's `MQVersion` ordinal, or 0 if the header has none.
    pub fn version(&self) -> i32 {
        self.header.version
    }

    pub fn language(&self) -> Language {
        self.header.language
    }

    /// Returns the remark, or an empty string if it is missing or not valid UTF-8.
    pub fn remark(&self) -> &'a str {
        core::str::from_utf8(self.header.remark.slice(self.buf)).unwrap_or_default()
    }

    /// Returns the bytes after the header.
    pub fn body(&self) -> &'a [u8] {
        self.header.body.slice(self.buf)
    }

    /// Returns the [`Call`] for responding to this request on `conn`.
    pub fn call(&self, conn: ConnId) -> Call {
        Call {
            binary: self.header.binary,
            oneway: self.is_oneway(),
            code: self.header.code,
            ..Call::new(conn, self.header.opaque)
        }
    }

    /// Returns the id of the request that this response belongs to.
    pub fn request_id(&self) -> RequestId {
        RequestId(self.header.opaque)
    }

    /// Iterates over the names and values of the header fields in wire order. If a name occurs twice, the last value
    /// applies. In a binary header, an empty value means that the field is missing.
    pub fn fields(&self) -> Fields<'a> {
        Fields { list: self.list.iter(), raw: self.raw, buf: self.buf }
    }

    /// Calls `each` with the name and value of every field that has a one-character name. Send requests use such names.
    #[inline]
    pub(super) fn short_fields(&self, mut each: impl FnMut(u8, &'a [u8])) {
        for FieldSpans { key, value } in self.list {
            if let [name] = key.slice(self.buf) {
                each(*name, value.slice(self.buf));
            }
        }
        let mut rest = self.raw;
        loop {
            while let Some((name, value, next)) = header::short_field(rest) {
                each(name, value);
                rest = next;
            }
            let Some((_, _, next)) = header::field(rest) else { return };
            rest = next;
        }
    }

    /// Returns the value of a header field, or `None` if it is missing.
    pub fn field(&self, name: &str) -> Option<&'a [u8]> {
        let (_, value) = self.fields().filter(|(key, _)| *key == name.as_bytes()).last()?;
        (!value.is_empty() || !self.header.binary).then_some(value)
    }
}
