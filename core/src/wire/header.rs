//! Scans a JSON or binary frame header.
//!
//! The fields of a JSON header are stored as ranges of the read buffer. For a binary header, only the field lengths are
//! validated, and [`field`] parses them again when a request is decoded.
//!
//! JSON strings are unescaped in place. The result is shorter and leaves stale bytes after it, so the same bytes must
//! not be scanned twice.
//!
//! Invariants: nothing outside the header is read or written, and no input causes a panic (SEC-16).

use super::WireError;
use super::codes::Language;
use super::decimal::parse_i32;
use crate::prelude::*;

/// Maximum number of fields in a header.
const MAX_FIELDS: usize = 1024;
/// Maximum nesting depth of a JSON header. Only the top level and `extFields` are decoded, and deeper values are
/// skipped.
const MAX_DEPTH: usize = 32;
/// Size of a binary header with no remark and no fields.
const MIN_BINARY_BYTES: usize = 21;

/// A range of the read buffer. `u32` saves memory per field, and read buffers are far smaller than 4 GiB.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Span {
    pub(super) from: u32,
    pub(super) to: u32,
}

impl Span {
    pub(super) fn new(from: usize, to: usize) -> Self {
        Self { from: from as u32, to: to as u32 }
    }

    pub(super) fn slice(self, buf: &[u8]) -> &[u8] {
        buf.get(self.from as usize..self.to as usize).unwrap_or_default()
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct FieldSpans {
    pub(super) key: Span,
    pub(super) value: Span,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Header {
    pub(super) code: i32,
    pub(super) flag: i32,
    pub(super) opaque: i32,
    pub(super) version: i32,
    pub(super) language: Language,
    pub(super) binary: bool,
    pub(super) remark: Span,
    pub(super) body: Span,
    /// For a JSON header, a range of indexes into the field list of `Frames`. For a binary header, a byte range of the
    /// read buffer.
    pub(super) fields: Span,
}

/// Parses the first field of a binary header. Returns its name, its value and the remaining fields, or `None` if a
/// length is invalid.
#[inline]
pub(super) fn field(fields: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (len, rest) = fields.split_first_chunk::<2>()?;
    let (key, rest) = rest.split_at_checked(u16::from_be_bytes(*len).into())?;
    let (len, rest) = rest.split_first_chunk::<4>()?;
    let (value, rest) = rest.split_at_checked(u32::from_be_bytes(*len) as usize)?;
    Some((key, value, rest))
}

/// A faster version of [`field`] for one-character field names, which send requests use. Reads the name length and the
/// value length together. Returns `None` if the name has any other length.
#[inline]
pub(super) fn short_field(fields: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (header, rest) = fields.split_first_chunk::<7>().filter(|(header, _)| header[..2] == [0, 1])?;
    let (value, rest) = rest.split_at_checked(u32::from_be_bytes(*header.last_chunk()?) as usize)?;
    Some((header[2], value, rest))
}

/// A scanner for one header. `buf` ends at the end of the header.
pub(super) struct HeaderScanner<'b, 'f> {
    buf: &'b mut [u8],
    at: usize,
    fields: &'f mut Vec<FieldSpans>,
    first_field: usize,
    /// Set if the scan stopped because the header exceeds a limit. If the scan fails and this is `None`, the header is
    /// malformed.
    error: Option<WireError>,
}

impl<'b, 'f> HeaderScanner<'b, 'f> {
    /// Creates a scanner for the header from `at` to the end of `buf`. The scanner appends the header's fields to
    /// `fields`.
    pub(super) fn new(buf: &'b mut [u8], at: usize, fields: &'f mut Vec<FieldSpans>) -> Self {
        let first_field = fields.len();
        Self { buf, at, fields, first_field, error: None }
    }

    /// Scans the header into `header`.
    pub(super) fn run(mut self, header: &mut Header) -> Result<(), WireError> {
        let result = if header.binary { self.binary(header) } else { self.json(header) };
        result.ok_or_else(|| {
            let item = if header.binary { "binary header" } else { "JSON header" };
            self.error.unwrap_or(WireError::Malformed { item, at: self.at })
        })
    }

    #[inline]
    fn push(&mut self, key: Span, value: Span) -> Option<()> {
        if self.fields.len() - self.first_field >= MAX_FIELDS {
            self.error = Some(WireError::TooLong { item: "header field count", max: MAX_FIELDS });
            return None;
        }
        self.fields.push(FieldSpans { key, value });
        Some(())
    }

    // Binary header decoding.

    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let rest = self.buf.get(self.at..).unwrap_or_default();
        let bytes = *rest.first_chunk::<N>()?;
        self.at += N;
        Some(bytes)
    }

    #[inline]
    fn span(&mut self, len: usize, end: usize) -> Option<Span> {
        match self.at.checked_add(len) {
            Some(to) if to <= end => {
                let span = Span::new(self.at, to);
                self.at = to;
                Some(span)
            }
            _ => None,
        }
    }

    fn binary(&mut self, header: &mut Header) -> Option<()> {
        if self.buf.len() - self.at < MIN_BINARY_BYTES {
            return None;
        }
        header.code = i32::from(i16::from_be_bytes(self.take()?));
        let [language] = self.take()?;
        header.language = if usize::from(language) < 14 { Language(language) } else { Language::OTHER };
        header.version = i32::from(i16::from_be_bytes(self.take()?));
        header.opaque = i32::from_be_bytes(self.take()?);
        header.flag = i32::from_be_bytes(self.take()?);
        let end = self.buf.len();
        let remark = u32::from_be_bytes(self.take()?) as usize;
        header.remark = self.span(remark, end)?;
        let fields = u32::from_be_bytes(self.take()?) as usize;
        header.fields = self.span(fields, end)?;
        // Validate the fields without storing their positions. Most requests are decoded only once, so parsing the
        // fields a second time is cheaper than storing them.
        let mut rest = header.fields.slice(self.buf);
        let mut count = 0;
        while !super::IS_SMALL
            && let Some((_, _, next)) = short_field(rest)
        {
            rest = next;
            count += 1;
        }
        while !rest.is_empty() {
            (_, _, rest) = field(rest)?;
            count += 1;
        }
        if count > MAX_FIELDS {
            self.error = Some(WireError::TooLong { item: "header field count", max: MAX_FIELDS });
            return None;
        }
        Some(())
    }

    // JSON header decoding.

    fn json(&mut self, header: &mut Header) -> Option<()> {
        self.expect(b'{')?;
        if self.eat(b'}') {
            return Some(());
        }
        loop {
            let name = if !super::IS_SMALL
                && let Some(name) = self.known_key()
            {
                name
            } else {
                let key = self.string()?;
                self.expect(b':')?;
                key.slice(self.buf)
            };
            match name {
                b"code" => header.code = self.number()?,
                b"opaque" => header.opaque = self.number()?,
                b"flag" => header.flag = self.number()?,
                b"version" => header.version = self.number()?,
                b"language" => {
                    let value = self.value(2)?.slice(self.buf);
                    header.language = match parse_i32(value) {
                        Some(n) if (0..14).contains(&n) => Language(n as u8),
                        _ => Language::from_name(value),
                    };
                }
                b"remark" => header.remark = self.value(2)?,
                b"extFields" => self.ext_fields()?,
                _ => {
                    self.value(2)?;
                }
            }
            if !self.has_next(b'}')? {
                return Some(());
            }
        }
    }

    /// Fast path: consumes a well-known key and its colon if they are formatted as clients normally write them.
    #[inline]
    fn known_key(&mut self) -> Option<&'static [u8]> {
        let rest = self.buf.get(self.at..)?;
        let (len, name): (usize, &[u8]) = match rest.get(1)? {
            b'c' if rest.starts_with(b"\"code\":") => (7, b"code"),
            b'e' if rest.starts_with(b"\"extFields\":") => (12, b"extFields"),
            b'f' if rest.starts_with(b"\"flag\":") => (7, b"flag"),
            b'l' if rest.starts_with(b"\"language\":") => (11, b"language"),
            b'o' if rest.starts_with(b"\"opaque\":") => (9, b"opaque"),
            b'v' if rest.starts_with(b"\"version\":") => (10, b"version"),
            _ => return None,
        };
        self.at += len;
        Some(name)
    }

    fn ext_fields(&mut self) -> Option<()> {
        if self.peek() != Some(b'{') {
            self.value(2)?; // Skip a value that is not an object, normally `null`.
            return Some(());
        }
        self.at += 1;
        if self.eat(b'}') {
            return Some(());
        }
        loop {
            if !super::IS_SMALL {
                self.short_fields()?;
            }
            match self.plain_field()? {
                Some(true) => continue,
                Some(false) => return Some(()),
                None => {}
            }
            let key = self.string()?;
            self.expect(b':')?;
            let null = self.peek() == Some(b'n');
            let value = self.value(3)?;
            if !null {
                self.push(key, value)?;
            }
            if !self.has_next(b'}')? {
                return Some(());
            }
        }
    }

    /// Fast path: consumes consecutive fields of the form `"a":"text",` that have no escapes. Nearly all fields of a
    /// send request have this form.
    #[inline]
    fn short_fields(&mut self) -> Option<()> {
        let mut at = self.at;
        while let Some([b'"', b'a'..=b'z', b'"', b':', b'"', first, second]) = self.buf.get(at..at + 7) {
            let to = if *second == b'"' && first.is_ascii_digit() { at + 6 } else { find_special(self.buf, at + 5) };
            if self.buf.get(to..to + 2) != Some(b"\",") {
                break;
            }
            self.push(Span::new(at + 1, at + 2), Span::new(at + 5, to))?;
            at = to + 2;
        }
        self.at = at;
        Some(())
    }

    /// Fast path: consumes a `"name":"text"` field that has no surrounding whitespace. Returns:
    ///
    /// - `Some(Some(has_next))` if it consumed the field. `has_next` is `true` if another field follows.
    /// - `Some(None)` if the field has another form. Nothing is consumed.
    /// - `None` on a scan error.
    #[inline]
    #[expect(clippy::option_option, reason = "the outer Option signals a scan failure")]
    fn plain_field(&mut self) -> Option<Option<bool>> {
        let from = self.at + 1;
        if self.buf.get(self.at) != Some(&b'"') {
            return Some(None);
        }
        let to = find_special(self.buf, from);
        if self.buf.get(to..to + 3) != Some(b"\":\"") {
            return Some(None);
        }
        let key = Span::new(from, to);
        let from = to + 3;
        let to = find_special(self.buf, from);
        let value = match self.buf.get(to)? {
            b'"' => {
                self.at = to + 1;
                Span::new(from, to)
            }
            _ => self.unescape(from, to)?,
        };
        self.push(key, value)?;
        match self.buf.get(self.at) {
            Some(b',') => {
                self.at += 1;
                Some(Some(true))
            }
            _ => self.has_next(b'}').map(Some),
        }
    }

    /// Skips whitespace and returns the next byte without consuming it.
    #[inline]
    fn peek(&mut self) -> Option<u8> {
        loop {
            let byte = *self.buf.get(self.at)?;
            if byte > b' ' {
                return Some(byte);
            }
            self.at += 1;
        }
    }

    #[inline]
    fn eat(&mut self, byte: u8) -> bool {
        let found = self.peek() == Some(byte);
        self.at += usize::from(found);
        found
    }

    #[inline]
    fn expect(&mut self, byte: u8) -> Option<()> {
        self.eat(byte).then_some(())
    }

    /// Consumes the delimiter after an element. Returns `true` for a comma and `false` for `close`.
    #[inline]
    fn has_next(&mut self, close: u8) -> Option<bool> {
        if self.eat(b',') {
            return Some(true);
        }
        self.expect(close)?;
        Some(false)
    }

    #[inline]
    fn number(&mut self) -> Option<i32> {
        let mut at = self.at;
        let mut number = 0i32;
        while let Some(digit @ b'0'..=b'9') = self.buf.get(at) {
            // Nine digits cannot overflow. Longer numbers take the slow path.
            if at - self.at == 9 {
                break;
            }
            number = number * 10 + i32::from(digit - b'0');
            at += 1;
        }
        if at > self.at && matches!(self.buf.get(at), Some(b',' | b'}')) {
            self.at = at;
            return Some(number);
        }
        let value = self.value(2)?.slice(self.buf);
        match value {
            b"" => Some(0), // null keeps the default, as in Java
            text => parse_i32(text),
        }
    }

    /// Scans any value. Returns the content of a string, an empty span for null, and the raw text of any other value.
    fn value(&mut self, depth: usize) -> Option<Span> {
        match self.peek()? {
            b'"' => self.string(),
            open @ (b'{' | b'[') => {
                if depth > MAX_DEPTH {
                    self.error = Some(WireError::TooLong { item: "JSON header nesting depth", max: MAX_DEPTH });
                    return None;
                }
                let from = self.at;
                self.at += 1;
                let close = if open == b'{' { b'}' } else { b']' };
                if !self.eat(close) {
                    loop {
                        if open == b'{' {
                            self.string()?;
                            self.expect(b':')?;
                        }
                        self.value(depth + 1)?;
                        if !self.has_next(close)? {
                            break;
                        }
                    }
                }
                Some(Span::new(from, self.at))
            }
            _ => {
                let from = self.at;
                while self
                    .buf
                    .get(self.at)
                    .is_some_and(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'+' | b'.'))
                {
                    self.at += 1;
                }
                match self.buf.get(from..self.at)? {
                    [] => None,
                    b"null" => Some(Span::new(from, from)),
                    _ => Some(Span::new(from, self.at)),
                }
            }
        }
    }

    /// Scans a string, unescapes it in place and returns the span of its content.
    #[inline]
    fn string(&mut self) -> Option<Span> {
        self.expect(b'"')?;
        let from = self.at;
        let to = find_special(self.buf, from);
        self.at = to + 1;
        match self.buf.get(to)? {
            b'"' => Some(Span::new(from, to)),
            _ => self.unescape(from, to),
        }
    }

    /// Unescapes the rest of a string that starts at `from` and has its first `\` at `to`.
    fn unescape(&mut self, from: usize, mut to: usize) -> Option<Span> {
        self.at = to;
        loop {
            match self.buf.get(self.at)? {
                b'"' => {
                    self.at += 1;
                    return Some(Span::new(from, to));
                }
                b'\\' => {
                    // Unescaping in place never overwrites unread input, because an escape sequence is longer than the
                    // text that it decodes to.
                    if let Some(byte) = ascii_escape(self.buf, self.at) {
                        *self.buf.get_mut(to)? = byte;
                        to += 1;
                        self.at += 6;
                    } else {
                        let (text, len) = self.escape()?;
                        self.buf.get_mut(to..to + len)?.copy_from_slice(text.get(..len)?);
                        to += len;
                    }
                }
                _ => {
                    let start = self.at;
                    self.at = find_special(self.buf, start);
                    self.buf.copy_within(start..self.at, to);
                    to += self.at - start;
                }
            }
        }
    }

    /// Consumes the escape at the current position. Returns its UTF-8 bytes and their count.
    fn escape(&mut self) -> Option<([u8; 4], usize)> {
        let byte = *self.buf.get(self.at + 1)?;
        self.at += 2;
        let plain = match byte {
            b'u' => {
                let first = self.hex4()?;
                let mut code = u32::from(first);
                if (0xD800..0xDC00).contains(&first) && self.buf.get(self.at..self.at + 2) == Some(b"\\u") {
                    let saved_at = self.at;
                    self.at += 2;
                    let second = self.hex4()?;
                    if (0xDC00..0xE000).contains(&second) {
                        code = 0x10000 + ((code - 0xD800) << 10) + (u32::from(second) - 0xDC00);
                    } else {
                        self.at = saved_at;
                    }
                }
                let mut out = [0; 4];
                let len = char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER).encode_utf8(&mut out).len();
                return Some((out, len));
            }
            b'n' => b'\n',
            b't' => b'\t',
            b'r' => b'\r',
            b'b' => 8,
            b'f' => 12,
            b'"' | b'\\' | b'/' | b'\'' => byte,
            _ => return None,
        };
        Some(([plain, 0, 0, 0], 1))
    }

    fn hex4(&mut self) -> Option<u16> {
        let mut value = 0;
        for digit in self.buf.get(self.at..self.at + 4)? {
            value = value << 4 | char::from(*digit).to_digit(16)? as u16;
        }
        self.at += 4;
        Some(value)
    }
}

/// Decodes an ASCII `\u00XX` escape at `at`. Encoded message properties contain many of these.
#[inline]
fn ascii_escape(buf: &[u8], at: usize) -> Option<u8> {
    let [b'\\', b'u', b'0', b'0', high @ b'0'..=b'7', low] = *buf.get(at..)?.first_chunk::<6>()? else { return None };
    let low = match low {
        b'0'..=b'9' => low - b'0',
        b'a'..=b'f' => low - b'a' + 10,
        b'A'..=b'F' => low - b'A' + 10,
        _ => return None,
    };
    Some((high - b'0') << 4 | low)
}

/// Returns the index of the first `"` or `\` at or after `at`, or the end of `buf`.
#[inline]
fn find_special(buf: &[u8], at: usize) -> usize {
    first_of::<b'"', b'\\'>(buf, at)
}

/// Returns the index of the first byte `A` or `B` at or after `at`, or the end of `buf`. Scans eight bytes at a time,
/// which suits short inputs.
#[inline]
pub(crate) fn first_of<const A: u8, const B: u8>(buf: &[u8], mut at: usize) -> usize {
    const ONES: u64 = u64::MAX / 255;
    while let Some(word) = buf.get(at..at + 8).and_then(<[u8]>::first_chunk) {
        let word = u64::from_le_bytes(*word);
        let a = word ^ (ONES * A as u64);
        let b = word ^ (ONES * B as u64);
        // Set the high bit of each byte that is zero in `a` or `b`, which marks a match. A borrow in the subtraction
        // can also mark other bytes, but only after the first real match. The lowest set bit is therefore correct.
        let hit = ((a.wrapping_sub(ONES) & !a) | (b.wrapping_sub(ONES) & !b)) & (ONES << 7);
        if hit != 0 {
            return at + (hit.trailing_zeros() / 8) as usize;
        }
        at += 8;
    }
    while buf.get(at).is_some_and(|byte| *byte != A && *byte != B) {
        at += 1;
    }
    at
}
