//! Decodes text files saved on any platform: UTF-8 or UTF-16, with or without a byte order mark, with any line endings.
//!
//! The encoding is determined only by the first bytes of a file. Invalid byte sequences become U+FFFD instead of
//! causing an error, so a configuration parser can ignore them in a comment and reject them in a value.

use crate::prelude::*;

/// Decodes a file's contents and normalizes its line endings to `\n`.
pub fn decode_text(bytes: &[u8]) -> String {
    let (encoding, bom_len) = Encoding::detect(bytes);
    let text = encoding.decode(&bytes[bom_len..]);
    if text.contains('\r') { text.replace("\r\n", "\n").replace('\r', "\n") } else { text }
}

/// A text encoding.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Encoding {
    #[default]
    Utf8,
    Utf16Le,
    Utf16Be,
}

impl Encoding {
    /// Detects the encoding from a file's first bytes, and returns it with the length of the byte order mark. UTF-16
    /// without a byte order mark is recognized by its zero bytes.
    pub fn detect(prefix: &[u8]) -> (Self, usize) {
        match prefix {
            [0xef, 0xbb, 0xbf, ..] => (Self::Utf8, 3),
            [0xff, 0xfe, ..] => (Self::Utf16Le, 2),
            [0xfe, 0xff, ..] => (Self::Utf16Be, 2),
            [a, 0, b, 0, ..] if *a > 0 && *b > 0 => (Self::Utf16Le, 0),
            [0, a, 0, b, ..] if *a > 0 && *b > 0 => (Self::Utf16Be, 0),
            _ => (Self::Utf8, 0),
        }
    }

    /// Decodes `bytes`, which must not include the byte order mark.
    pub fn decode(self, bytes: &[u8]) -> String {
        let to_code_unit = match self {
            Self::Utf8 => return String::from_utf8_lossy(bytes).into_owned(),
            Self::Utf16Le => u16::from_le_bytes,
            Self::Utf16Be => u16::from_be_bytes,
        };
        let units = bytes.chunks_exact(2).map(|pair| to_code_unit([pair[0], pair[1]]));
        char::decode_utf16(units).map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER)).collect()
    }
}

/// Escapes the control characters in `text`, for use within one line. All other characters stay as they are, so
/// escaping twice is harmless.
pub fn escape_line(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\t' | '\n' | '\r' => out.extend(c.escape_default()),
            _ if c.is_control() || is_layout_control(c) => out.extend(c.escape_unicode()),
            _ => out.push(c),
        }
    }
    out
}

/// Returns whether `c` is a Unicode character that ends a line or changes the text direction.
pub fn is_layout_control(c: char) -> bool {
    matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn all_encodings_and_line_endings_decode_to_the_same_text() {
        let expected = "a=\u{fc}\nb=\u{1f426}\n";
        let saved = expected.replace('\n', "\r\n");
        let utf16 = |to: fn(u16) -> [u8; 2], text: &str| text.encode_utf16().flat_map(to).collect::<Vec<u8>>();
        let with_bom = format!("\u{feff}{saved}");
        for bytes in [
            expected.as_bytes().to_vec(),
            saved.as_bytes().to_vec(),
            expected.replace('\n', "\r").into_bytes(),
            with_bom.as_bytes().to_vec(),
            utf16(u16::to_le_bytes, &with_bom),
            utf16(u16::to_be_bytes, &with_bom),
            utf16(u16::to_le_bytes, &saved),
            utf16(u16::to_be_bytes, &saved),
        ] {
            assert_eq!(decode_text(&bytes), expected, "{bytes:02x?}");
        }
    }

    #[test]
    fn invalid_bytes_do_not_affect_surrounding_text() {
        assert_eq!(decode_text(b"# \xce\xf7\na=b\n"), "# \u{fffd}\u{fffd}\na=b\n");
        for invalid in [&b""[..], b"\xff\xfe", b"\xff\xfea", b"\xfe\xff\xd8\x00", b"\xef\xbb", b"\0", b"a\0"] {
            assert!(decode_text(invalid).chars().count() <= 2, "{invalid:02x?}");
        }
    }
}
