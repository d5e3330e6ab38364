//! Splits the input of `skylark produce` into lines, handling byte order marks. A line ends with LF, CRLF or CR.

use std::io;

use skylark_core::text_encoding::Encoding;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _};

/// Reads lines from a stream. A leading byte order mark is removed, and if it indicates UTF-16, lines are converted to
/// UTF-8. All other bytes are passed through unchanged.
pub struct Lines<R> {
    input: R,
    /// The incomplete line that has been read so far.
    partial: Vec<u8>,
    /// The stream's encoding, once the first line has been read.
    encoding: Option<Encoding>,
    /// Whether the previous line ended with CR, so that an LF directly after it belongs to the same line ending.
    follows_cr: bool,
}

impl<R: AsyncBufRead + Unpin> Lines<R> {
    pub fn new(input: R) -> Self {
        Self { input, partial: Vec::new(), encoding: None, follows_cr: false }
    }

    /// Returns the next line without its line ending. This method is cancel safe.
    pub async fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        loop {
            // A UTF-16LE line ends with CR or LF followed by a zero byte. If only the first byte of a code unit has been
            // read, consume just one more byte, because that byte may end the line.
            let mid_code_unit = self.encoding == Some(Encoding::Utf16Le) && !self.partial.len().is_multiple_of(2);
            let available = self.input.fill_buf().await?;
            if available.is_empty() {
                self.detect_encoding();
                return Ok(if self.partial.is_empty() { None } else { Some(self.take_line()) });
            }
            let end =
                available.iter().position(|byte| matches!(byte, b'\n' | b'\r')).map_or(available.len(), |at| at + 1);
            let len = if mid_code_unit { 1 } else { end };
            self.partial.extend_from_slice(&available[..len]);
            self.input.consume(len);
            if matches!(self.partial.last(), Some(b'\n' | b'\r')) {
                self.detect_encoding();
            }
            let even = self.partial.len().is_multiple_of(2);
            let (text_len, last) = match (self.encoding, &self.partial[..]) {
                (Some(Encoding::Utf8), [text @ .., last]) => (text.len(), *last),
                (Some(Encoding::Utf16Le), [text @ .., last, 0]) | (Some(Encoding::Utf16Be), [text @ .., 0, last])
                    if even =>
                {
                    (text.len(), *last)
                }
                _ => continue,
            };
            if matches!(last, b'\n' | b'\r') {
                self.partial.truncate(text_len);
                let completes_crlf = self.follows_cr && last == b'\n' && text_len == 0;
                self.follows_cr = last == b'\r';
                if !completes_crlf {
                    return Ok(Some(self.take_line()));
                }
            }
        }
    }

    /// Detects the encoding from the first line and removes its byte order mark.
    fn detect_encoding(&mut self) {
        if self.encoding.is_none() {
            // Detect UTF-16 only by its byte order mark. Input without one is treated as raw bytes, which may include
            // zeros.
            let (encoding, bom_len) =
                Some(Encoding::detect(&self.partial)).filter(|(_, bom_len)| *bom_len > 0).unwrap_or_default();
            self.partial.drain(..bom_len);
            self.encoding = Some(encoding);
        }
    }

    fn take_line(&mut self) -> Vec<u8> {
        let bytes = std::mem::take(&mut self.partial);
        match self.encoding {
            None | Some(Encoding::Utf8) => bytes,
            Some(encoding) => encoding.decode(&bytes).into_bytes(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read(bytes: &[u8], chunk_size: usize) -> Vec<String> {
        let mut lines = Lines::new(tokio::io::BufReader::with_capacity(chunk_size, bytes));
        let mut result = Vec::new();
        while let Some(line) = lines.next().await.expect("reading from memory cannot fail") {
            result.push(String::from_utf8_lossy(&line).into_owned());
        }
        result
    }

    #[tokio::test]
    async fn lines_are_independent_of_encoding() {
        // In UTF-16, U+0A0A, U+010A and U+0D0D contain the byte of LF or CR.
        let text = "cr\r\u{d0d}\r\rlf\n\none \u{fc}\r\n\u{a0a}\u{10a}\r\n\r\nlast";
        let expected = ["cr", "\u{d0d}", "", "lf", "", "one \u{fc}", "\u{a0a}\u{10a}", "", "last"];
        let with_bom = format!("\u{feff}{text}");
        let utf16 = |to: fn(u16) -> [u8; 2]| with_bom.encode_utf16().flat_map(to).collect::<Vec<u8>>();
        let all = [text.into(), with_bom.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)];
        for (bytes, chunk_size) in all.iter().flat_map(|bytes| [1, 2, 3, 64].map(|chunk_size| (bytes, chunk_size))) {
            assert_eq!(read(bytes, chunk_size).await, expected, "{chunk_size}: {bytes:02x?}");
        }
        assert_eq!(read(b"a\rb\r", 8).await, ["a", "b"]);
        assert_eq!(read(b"a\0b\0\n\xef\xbb\xbfc\n", 8).await, ["a\0b\0", "\u{feff}c"], "raw bytes must be unchanged");
        assert_eq!(read(b"\xef\xbb\xbf", 8).await, [""; 0]);
    }
}
