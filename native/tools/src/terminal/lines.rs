//! Splits the input of `skylark produce` into lines, handling byte order marks. A line ends with LF, CRLF or CR.

use std::collections::VecDeque;
use std::io;

use encoding_rs::{Decoder, Encoding, UTF_8};
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _};

/// The length at which reading a line fails. No broker accepts a message of this size.
const MAX_LINE_BYTES: usize = 16 << 20;

/// Reads lines from a stream. A leading byte order mark is removed, and if it indicates UTF-16, lines are converted to
/// UTF-8. All other bytes are passed through unchanged.
pub struct Lines<R> {
    input: R,
    /// The first bytes of the stream, while they may be the start of a byte order mark.
    prefix: Option<Vec<u8>>,
    /// Set for UTF-16.
    decoder: Option<Decoder>,
    complete: VecDeque<Vec<u8>>,
    /// The incomplete line that has been read so far.
    partial: Vec<u8>,
    /// Whether the previous line ended with CR, so that an LF directly after it belongs to the same line ending.
    follows_cr: bool,
}

impl<R: AsyncBufRead + Unpin> Lines<R> {
    pub fn new(input: R) -> Self {
        let prefix = Some(Vec::new());
        Self { input, prefix, decoder: None, complete: VecDeque::new(), partial: Vec::new(), follows_cr: false }
    }

    /// Returns the next line without its line ending. This method is cancel safe.
    pub async fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        while self.complete.is_empty() {
            if self.partial.len() > MAX_LINE_BYTES {
                return Err(io::Error::other("the line is longer than 16 MiB; split the input into shorter lines"));
            }
            let chunk = self.input.fill_buf().await?.to_vec();
            self.input.consume(chunk.len());
            let is_last = chunk.is_empty();
            let bytes = self.decode(chunk, is_last);
            self.split(&bytes);
            if is_last {
                self.complete.extend(Some(std::mem::take(&mut self.partial)).filter(|line| !line.is_empty()));
                break;
            }
        }
        Ok(self.complete.pop_front())
    }

    fn decode(&mut self, mut bytes: Vec<u8>, is_last: bool) -> Vec<u8> {
        if let Some(prefix) = self.prefix.take() {
            bytes = [prefix, bytes].concat();
            // Every byte order mark has at most three bytes, and none is ASCII.
            if !is_last && bytes.len() < 3 && !bytes.iter().any(u8::is_ascii) {
                self.prefix = Some(bytes);
                return Vec::new();
            }
            let (encoding, bom_len) = Encoding::for_bom(&bytes).unwrap_or((UTF_8, 0));
            bytes.drain(..bom_len);
            self.decoder = (encoding != UTF_8).then(|| encoding.new_decoder_without_bom_handling());
        }
        let Some(decoder) = &mut self.decoder else { return bytes };
        let mut text = String::with_capacity(decoder.max_utf8_buffer_length(bytes.len()).unwrap_or_default());
        _ = decoder.decode_to_string(&bytes, &mut text, is_last);
        self.decoder.take_if(|_| is_last);
        text.into_bytes()
    }

    fn split(&mut self, bytes: &[u8]) {
        for piece in bytes.split_inclusive(|byte| matches!(byte, b'\n' | b'\r')) {
            match piece {
                b"\n" if self.follows_cr => {}
                [text @ .., b'\n' | b'\r'] => {
                    self.complete.push_back([&std::mem::take(&mut self.partial), text].concat());
                }
                text => self.partial.extend_from_slice(text),
            }
            self.follows_cr = piece.ends_with(b"\r");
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
    async fn endless_line_is_refused() {
        let error = Lines::new(tokio::io::BufReader::new(tokio::io::repeat(b'x'))).next().await.expect_err("no end");
        assert!(error.to_string().contains("longer than 16 MiB"), "{error}");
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
