//! JSON for bodies and tables: a reader that accepts fastjson's output, and a compact writer.
//!
//! The reader is a cursor that yields one member at a time, so a typed decoder keeps only what it needs. Beyond
//! standard JSON, it accepts unquoted keys (`{0:"a"}`), objects as keys (`{{"topic":"T"}:5}`), single quotes, quoted
//! numbers and trailing commas. Nesting is limited to [`MAX_DEPTH`], so untrusted input cannot overflow the stack
//! (SEC-8), and the reader never panics (SEC-16).
//!
//! Frame headers have their own scanner in `wire::header`.

use alloc::borrow::Cow;

use super::WireError;
use super::decimal::{NINE_DIGITS, parse_i64, significant_digits};
use crate::prelude::*;

/// Maximum nesting depth of a JSON value.
pub const MAX_DEPTH: usize = 32;

/// A cursor over JSON text.
#[derive(Debug)]
pub struct Reader<'a> {
    text: &'a [u8],
    at: usize,
    depth: usize,
}

type JsonResult<T> = Result<T, WireError>;

impl<'a> Reader<'a> {
    /// Creates a reader at the start of `text`.
    pub fn new(text: &'a [u8]) -> Self {
        Self { text, at: 0, depth: 0 }
    }

    fn malformed<T>(&self) -> JsonResult<T> {
        Err(WireError::Malformed { item: "JSON", at: self.at })
    }

    fn peek(&mut self) -> Option<u8> {
        loop {
            let byte = *self.text.get(self.at)?;
            if byte > b' ' {
                return Some(byte);
            }
            self.at += 1;
        }
    }

    fn eat(&mut self, byte: u8) -> bool {
        let found = self.peek() == Some(byte);
        self.at += usize::from(found);
        found
    }

    fn expect(&mut self, byte: u8) -> JsonResult<()> {
        if self.eat(byte) { Ok(()) } else { self.malformed() }
    }

    fn descend(&mut self) -> JsonResult<()> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(WireError::TooLong { item: "JSON nesting depth", max: MAX_DEPTH });
        }
        Ok(())
    }

    /// Reads an object. `member` is called with each key and must read or [`skip`](Self::skip) the value. Null is
    /// treated as an empty object. A key that is an object or a list is passed as raw text.
    pub fn object(&mut self, mut member: impl FnMut(&mut Self, Cow<'a, str>) -> JsonResult<()>) -> JsonResult<()> {
        self.members(&mut member)
    }

    /// The non-generic body of `object`, which has dozens of callers. Sharing it keeps the wasm module small.
    fn members(&mut self, member: &mut dyn FnMut(&mut Self, Cow<'a, str>) -> JsonResult<()>) -> JsonResult<()> {
        if self.null() {
            return Ok(());
        }
        self.expect(b'{')?;
        self.descend()?;
        while !self.eat(b'}') {
            let key = match self.peek() {
                Some(b'{' | b'[') => Cow::Borrowed(self.raw_text()?),
                Some(b'"' | b'\'') => self.quoted()?,
                _ => Cow::Borrowed(self.word()?),
            };
            self.expect(b':')?;
            member(self, key)?;
            if !self.eat(b',') && self.peek() != Some(b'}') {
                return self.malformed();
            }
        }
        self.depth -= 1;
        Ok(())
    }

    /// Reads a list. Each call of `element` must read or skip one value. Null is treated as an empty list.
    pub fn list(&mut self, mut element: impl FnMut(&mut Self) -> JsonResult<()>) -> JsonResult<()> {
        self.elements(&mut element)
    }

    fn elements(&mut self, element: &mut dyn FnMut(&mut Self) -> JsonResult<()>) -> JsonResult<()> {
        if self.null() {
            return Ok(());
        }
        self.expect(b'[')?;
        self.descend()?;
        while !self.eat(b']') {
            element(self)?;
            if !self.eat(b',') && self.peek() != Some(b']') {
                return self.malformed();
            }
        }
        self.depth -= 1;
        Ok(())
    }

    /// Returns whether the next value is a list.
    pub fn at_list(&mut self) -> bool {
        self.peek() == Some(b'[')
    }

    /// Returns whether the next value is an object.
    pub fn at_object(&mut self) -> bool {
        self.peek() == Some(b'{')
    }

    /// Consumes the next value if it is null, and returns whether it was.
    pub fn null(&mut self) -> bool {
        let null = self.peek() == Some(b'n') && self.text.get(self.at..self.at + 4) == Some(b"null");
        self.at += if null { 4 } else { 0 };
        null
    }

    /// Reads a scalar as text: the content of a string, a number or a bare word. Null becomes an empty string.
    pub fn text(&mut self) -> JsonResult<Cow<'a, str>> {
        match self.peek() {
            Some(b'"' | b'\'') => self.quoted(),
            _ if self.null() => Ok(Cow::Borrowed("")),
            _ => Ok(Cow::Borrowed(self.word()?)),
        }
    }

    /// Like [`text`](Self::text), but returns an owned string.
    pub fn string(&mut self) -> JsonResult<String> {
        Ok(self.text()?.into_owned())
    }

    /// Reads an integer, quoted or not, and truncates any fraction. Null and the empty string become 0.
    pub fn i64(&mut self) -> JsonResult<i64> {
        let at = self.at;
        let text = self.text()?;
        let integer = text.split_once('.').map_or(&*text, |(integer, _)| integer);
        match parse_i64(integer.as_bytes()) {
            Some(n) => Ok(n),
            None if text.is_empty() => Ok(0),
            None => Err(WireError::Malformed { item: "JSON number", at }),
        }
    }

    /// Like [`i64`](Self::i64), for 32 bits.
    pub fn i32(&mut self) -> JsonResult<i32> {
        let at = self.at;
        i32::try_from(self.i64()?).map_err(|_| WireError::Malformed { item: "32-bit JSON number", at })
    }

    /// Reads a floating-point number with about 15 digits of precision. An invalid number becomes 0.
    ///
    /// This precision is enough because the only floats are rates for display. The standard library's exact parser
    /// would add tables larger than this whole module to the binary.
    pub fn f64(&mut self) -> JsonResult<f64> {
        Ok(parse_float(&self.text()?).unwrap_or(0.0))
    }

    /// Reads a boolean. Any value other than `true`, quoted or not, is false.
    pub fn bool(&mut self) -> JsonResult<bool> {
        Ok(self.text()?.eq_ignore_ascii_case("true"))
    }

    /// Skips a value.
    pub fn skip(&mut self) -> JsonResult<()> {
        match self.peek() {
            Some(b'{') => self.object(|r, _| r.skip()),
            Some(b'[') => self.list(Self::skip),
            _ => self.text().map(drop),
        }
    }

    /// Skips a value and returns its raw text.
    pub fn raw(&mut self) -> JsonResult<&'a str> {
        self.peek();
        self.raw_text()
    }

    fn raw_text(&mut self) -> JsonResult<&'a str> {
        let from = self.at;
        self.skip()?;
        self.utf8(from, self.at)
    }

    fn utf8(&self, from: usize, to: usize) -> JsonResult<&'a str> {
        let bytes = self.text.get(from..to).unwrap_or_default();
        core::str::from_utf8(bytes).map_err(|_| WireError::Malformed { item: "UTF-8 in JSON", at: from })
    }

    /// Reads a bare word: an unquoted key, a number, `true` or `false`.
    fn word(&mut self) -> JsonResult<&'a str> {
        self.peek();
        let from = self.at;
        while self.text.get(self.at).is_some_and(|b| b.is_ascii_alphanumeric() || b"-+._$@".contains(b)) {
            self.at += 1;
        }
        if self.at == from {
            return self.malformed();
        }
        self.utf8(from, self.at)
    }

    fn quoted(&mut self) -> JsonResult<Cow<'a, str>> {
        let Some(quote) = self.peek() else { return self.malformed() };
        self.at += 1;
        let mut from = self.at;
        let mut owned: Option<String> = None;
        loop {
            match self.text.get(self.at) {
                None => return self.malformed(),
                Some(byte) if *byte == quote => {
                    let rest = self.utf8(from, self.at)?;
                    self.at += 1;
                    return Ok(match owned {
                        None => Cow::Borrowed(rest),
                        Some(mut text) => {
                            text.push_str(rest);
                            Cow::Owned(text)
                        }
                    });
                }
                Some(b'\\') => {
                    let before = self.utf8(from, self.at)?;
                    let char = self.escape()?;
                    let text = owned.get_or_insert_default();
                    text.push_str(before);
                    text.push(char);
                    from = self.at;
                }
                Some(_) => self.at += 1,
            }
        }
    }

    fn escape(&mut self) -> JsonResult<char> {
        let byte = self.text.get(self.at + 1).copied();
        self.at += 2;
        Ok(match byte {
            Some(b'u') => {
                let first = self.hex(4)?;
                if (0xD800..0xDC00).contains(&first) && self.text.get(self.at..self.at + 2) == Some(b"\\u") {
                    let saved_at = self.at;
                    self.at += 2;
                    let second = self.hex(4)?;
                    if (0xDC00..0xE000).contains(&second) {
                        let code = 0x10000 + ((first - 0xD800) << 10) + (second - 0xDC00);
                        return Ok(char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER));
                    }
                    self.at = saved_at;
                }
                char::from_u32(first).unwrap_or(char::REPLACEMENT_CHARACTER)
            }
            Some(b'x') => char::from_u32(self.hex(2)?).unwrap_or(char::REPLACEMENT_CHARACTER),
            Some(b'n') => '\n',
            Some(b't') => '\t',
            Some(b'r') => '\r',
            Some(b'b') => '\u{8}',
            Some(b'f') => '\u{c}',
            Some(b'v') => '\u{b}',
            Some(digit @ b'0'..=b'7') => char::from(digit - b'0'),
            Some(byte @ (b'"' | b'\\' | b'/' | b'\'')) => char::from(byte),
            _ => return self.malformed(),
        })
    }

    fn hex(&mut self, count: usize) -> JsonResult<u32> {
        let mut value = 0;
        for _ in 0..count {
            let digit = self.text.get(self.at).and_then(|b| char::from(*b).to_digit(16));
            let Some(digit) = digit else { return self.malformed() };
            value = value << 4 | digit;
            self.at += 1;
        }
        Ok(value)
    }
}

/// Writes a quoted string. Escapes only control characters, quotes and backslashes.
pub fn string(out: &mut Vec<u8>, text: &str) {
    out.push(b'"');
    escaped(out, text);
    out.push(b'"');
}

/// Writes the escaped content of a string, without quotes.
pub(crate) fn escaped(out: &mut Vec<u8>, text: &str) {
    escaped_utf8(out, text.as_bytes());
}

/// Like [`escaped`], for UTF-8 bytes.
pub(super) fn escaped_utf8(out: &mut Vec<u8>, bytes: &[u8]) {
    let special = |b: u8| u8::from(b < 0x20) | u8::from(b == b'"') | u8::from(b == b'\\') | u8::from(b == 0x7F);
    // Most strings need no escaping. The check has no early exit, so that the compiler can vectorize it.
    if bytes.iter().fold(0, |any, b| any | special(*b)) == 0 {
        return out.extend_from_slice(bytes);
    }
    let mut from = 0;
    for (at, byte) in bytes.iter().enumerate() {
        let short = match byte {
            b'"' | b'\\' => *byte,
            b'\n' => b'n',
            b'\r' => b'r',
            b'\t' => b't',
            0..0x20 | 0x7F => 0,
            _ => continue,
        };
        out.extend_from_slice(bytes.get(from..at).unwrap_or_default());
        from = at + 1;
        if short == 0 {
            const HEX: &[u8; 16] = b"0123456789abcdef";
            let high = HEX[usize::from(byte >> 4)];
            let low = HEX[usize::from(byte & 15)];
            out.extend_from_slice(&[b'\\', b'u', b'0', b'0', high, low]);
        } else {
            out.extend_from_slice(&[b'\\', short]);
        }
    }
    out.extend_from_slice(bytes.get(from..).unwrap_or_default());
}

/// Writes a number in decimal.
pub fn int(out: &mut Vec<u8>, value: i64) {
    if let 0..=9 = value {
        return out.push(b'0' + value as u8);
    }
    if !super::IS_SMALL && (1..NINE_DIGITS.into()).contains(&value) {
        // A fixed-length copy avoids a call to `memcpy`.
        let (digits, len) = significant_digits(value as u32);
        out.extend_from_slice(&digits);
        return out.truncate(out.len() - digits.len() + len);
    }
    let mut digits = [0; 20];
    let mut at = digits.len();
    let mut rest = value.unsigned_abs();
    // Convert nine digits at a time, because 64-bit division is slow in wasm.
    while rest > u32::MAX.into() {
        let mut nine = (rest % 1_000_000_000) as u32;
        rest /= 1_000_000_000;
        for _ in 0..9 {
            at -= 1;
            digits[at] = b'0' + (nine % 10) as u8;
            nine /= 10;
        }
    }
    let mut rest = rest as u32;
    loop {
        at -= 1;
        digits[at] = b'0' + (rest % 10) as u8;
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    if value < 0 {
        out.push(b'-');
    }
    out.extend_from_slice(&digits[at..]);
}

fn parse_float(text: &str) -> Option<f64> {
    let (text, sign) = text.strip_prefix('-').map_or((text, 1.0), |rest| (rest, -1.0));
    let (digits, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (integer, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let mut value = 0.0;
    for digit in integer.bytes().chain(fraction.bytes()) {
        value = value * 10.0 + f64::from(char::from(digit).to_digit(10)?);
    }
    let exponent = i64::from(exponent.parse::<i32>().ok()?) - fraction.len() as i64;
    for _ in 0..exponent.unsigned_abs().min(400) {
        value = if exponent < 0 { value / 10.0 } else { value * 10.0 };
    }
    (!digits.is_empty()).then_some(sign * value).filter(|value| value.is_finite())
}

/// Writes a floating-point number. A non-finite value becomes 0.0.
pub fn float(out: &mut Vec<u8>, value: f64) {
    let value = if value.is_finite() { value } else { 0.0 };
    out.extend_from_slice(alloc::format!("{value:?}").as_bytes());
}

/// A writer for the members of a JSON object. Created by [`object`].
#[derive(Debug)]
pub struct Object<'o> {
    out: &'o mut Vec<u8>,
    first: bool,
}

/// Writes an object whose members the closure `members` adds.
pub fn object(out: &mut Vec<u8>, members: impl FnOnce(&mut Object<'_>)) {
    out.push(b'{');
    members(&mut Object { out, first: true });
    out.push(b'}');
}

/// Writes a list, calling `item` to write each element.
pub fn list<T>(out: &mut Vec<u8>, items: impl IntoIterator<Item = T>, mut item: impl FnMut(&mut Vec<u8>, T)) {
    out.push(b'[');
    for (i, value) in items.into_iter().enumerate() {
        if i > 0 {
            out.push(b',');
        }
        item(out, value);
    }
    out.push(b']');
}

impl Object<'_> {
    fn comma(&mut self) -> &mut Vec<u8> {
        if !core::mem::take(&mut self.first) {
            self.out.push(b',');
        }
        self.out
    }

    /// Writes a member whose key is emitted verbatim by the closure `key`, such as an unquoted number or an object.
    pub fn raw_key(&mut self, key: impl FnOnce(&mut Vec<u8>), value: impl FnOnce(&mut Vec<u8>)) {
        let out = self.comma();
        key(out);
        out.push(b':');
        value(out);
    }

    /// Writes a member whose value is emitted by the closure `value`.
    pub fn with(&mut self, key: &str, value: impl FnOnce(&mut Vec<u8>)) {
        self.raw_key(|out| string(out, key), value);
    }

    pub fn str(&mut self, key: &str, value: &str) {
        self.with(key, |out| string(out, value));
    }

    pub fn int(&mut self, key: &str, value: impl Into<i64>) {
        self.with(key, |out| int(out, value.into()));
    }

    pub fn bool(&mut self, key: &str, value: bool) {
        self.with(key, |out| out.extend_from_slice(if value { b"true" } else { b"false" }));
    }

    pub fn object(&mut self, key: &str, members: impl FnOnce(&mut Object<'_>)) {
        self.with(key, |out| object(out, members));
    }

    pub fn list<T>(&mut self, key: &str, items: impl IntoIterator<Item = T>, item: impl FnMut(&mut Vec<u8>, T)) {
        self.with(key, |out| list(out, items, item));
    }

    /// Writes a list of strings.
    pub fn strings<T: AsRef<str>>(&mut self, key: &str, items: impl IntoIterator<Item = T>) {
        self.list(key, items, |out, item| string(out, item.as_ref()));
    }
}

/// Formats compact JSON as the Java broker formats its tables: one member per line, indented with tabs.
pub fn pretty(compact: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(compact.len() * 2);
    let mut depth = 0usize;
    let mut quoted = false;
    let mut bytes = compact.iter().copied().peekable();
    let line = |out: &mut Vec<u8>, depth: usize| {
        out.push(b'\n');
        out.resize(out.len() + depth, b'\t');
    };
    while let Some(byte) = bytes.next() {
        if quoted {
            out.push(byte);
            match byte {
                b'\\' => out.extend(bytes.next()),
                b'"' => quoted = false,
                _ => {}
            }
            continue;
        }
        match byte {
            b'{' | b'[' => {
                out.push(byte);
                if let Some(close @ (b'}' | b']')) = bytes.peek().copied() {
                    out.push(close);
                    bytes.next();
                } else {
                    depth += 1;
                    line(&mut out, depth);
                }
            }
            b'}' | b']' => {
                depth = depth.saturating_sub(1);
                line(&mut out, depth);
                out.push(byte);
            }
            b',' => {
                out.push(byte);
                line(&mut out, depth);
            }
            _ => {
                quoted = byte == b'"';
                out.push(byte);
            }
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floats_round_trip_approximately() {
        let read = |text: &str| Reader::new(text.as_bytes()).f64();
        for value in [0.0, 1.0, -2.5, 0.1, 1234.5678, 1e21, 3.25e-7, 98765.4321] {
            let text = alloc::format!("{value:?}");
            let parsed = read(&text).unwrap();
            assert!((parsed - value).abs() <= value.abs() * 1e-14, "{text} became {parsed}");
        }
        assert_eq!(read("\"2.5\""), Ok(2.5), "quoted");
        for invalid in ["\"\"", "NaN", "\"1.2.3\"", "\"e5\"", "\"1e\"", "1e999", "\"1e99999999999\""] {
            assert_eq!(read(invalid), Ok(0.0), "{invalid}");
        }
    }
}
