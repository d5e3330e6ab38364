//! Decodes text files, and escapes text for output.

use crate::prelude::*;

/// Decodes a file as UTF-8, or as UTF-16 after a byte order mark, and normalizes its line endings. Invalid bytes become
/// U+FFFD, so a configuration parser can ignore them in a comment and reject them in a value.
pub fn decode_text(bytes: &[u8]) -> String {
    normalize_newlines(&encoding_rs::UTF_8.decode(bytes).0)
}

pub fn normalize_newlines(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

/// The cause and the remedy for a text file that has a zero byte.
pub const HAS_ZERO_BYTES: &str = "it has zero bytes, as UTF-16 does; save it as UTF-8";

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
