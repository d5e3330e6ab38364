//! The HTTP request that precedes a tunnel or a WebSocket. Nothing after the response's headers is read, so the caller
//! can continue with another protocol.

use std::fmt::Write as _;
use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

const MAX_HEAD_BYTES: usize = 16 << 10;
const MAX_HEADERS: usize = 100;

/// The status and headers of a response.
#[derive(Debug)]
pub(super) struct ResponseHead {
    pub(super) status: u16,
    headers: Vec<(String, String)>,
}

impl ResponseHead {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
    }
}

/// Sends a request without a body, and reads the head of the response. `line` is the method and the target. Headers
/// without a value are omitted.
pub(super) async fn exchange(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    line: &str,
    headers: &[(&str, Option<&str>)],
) -> io::Result<ResponseHead> {
    let mut request = format!("{line} HTTP/1.1\r\nUser-Agent: skylark/{}\r\n", env!("CARGO_PKG_VERSION"));
    for (name, value) in headers.iter().filter_map(|(name, value)| Some((name, (*value)?))) {
        let _ = write!(request, "{name}: {value}\r\n");
    }
    stream.write_all((request + "\r\n").as_bytes()).await?;
    stream.flush().await?;
    let mut head = Vec::new();
    for _ in 0..MAX_HEAD_BYTES {
        let mut byte = [0];
        if stream.read(&mut byte).await? == 0 {
            return Err(io::Error::other("the connection closed without an HTTP response"));
        }
        head.push(byte[0]);
        // The first byte is parsed too, so that a server with another protocol is detected without waiting for a newline.
        if head.len() > 1 && byte != *b"\n" {
            continue;
        }
        let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
        let mut response = httparse::Response::new(&mut headers);
        let parsed =
            response.parse(&head).map_err(|error| io::Error::other(format!("invalid HTTP response: {error}")))?;
        if parsed.is_complete() && matches!(response.code, Some(100 | 102..200)) {
            head.clear();
        } else if parsed.is_complete() {
            let to_pair =
                |header: &httparse::Header<'_>| (header.name.into(), String::from_utf8_lossy(header.value).into());
            let headers = response.headers.iter().map(to_pair).collect();
            return Ok(ResponseHead { status: response.code.unwrap_or_default(), headers });
        }
    }
    Err(io::Error::other("the HTTP response has more than 16 KiB of headers"))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn respond(response: &[u8]) -> (io::Result<ResponseHead>, Vec<u8>) {
        let mut stream = tokio::io::join(response, Vec::new());
        let head = exchange(&mut stream, "CONNECT a:1", &[("Host", Some("a:1")), ("Absent", None)]).await;
        let (unread, request) = stream.into_inner();
        assert!(request.starts_with(b"CONNECT a:1 HTTP/1.1\r\n") && request.ends_with(b"\r\nHost: a:1\r\n\r\n"));
        (head, unread.to_vec())
    }

    #[tokio::test]
    async fn interim_response_is_skipped_and_bytes_after_the_headers_stay_unread() {
        let (head, unread) =
            respond(b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.0 200 Connection established\r\nVIA: p\r\n\r\nrest").await;
        let head = head.expect("a response");
        assert_eq!((head.status, head.header("via"), &unread[..]), (200, Some("p"), &b"rest"[..]));
    }

    #[tokio::test]
    async fn invalid_responses_are_errors() {
        let endless = [&b"HTTP/1.1 200 OK\r\nA: "[..], &[b'a'; MAX_HEAD_BYTES]].concat();
        for (response, part) in [(&b"HTTP/1.1 2"[..], "closed"), (b"\x15\x03", "invalid"), (&endless, "16 KiB")] {
            let error = respond(response).await.0.expect_err(part).to_string();
            assert!(error.contains(part), "{error}");
        }
    }
}
