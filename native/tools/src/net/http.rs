//! One HTTP request on a stream that the caller has opened, and may then use for another protocol.

use std::io;

use http::header::USER_AGENT;
use http::{Response, request};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

const MAX_HEAD_BYTES: usize = 16 << 10;

/// Sends a request without a body. Returns the response, with its body unless that is unreadable or longer than
/// `max_body_bytes`, and the bytes that have arrived after it.
pub async fn send(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: request::Builder,
    max_body_bytes: usize,
) -> io::Result<(Response<io::Result<Bytes>>, Bytes)> {
    let request = request.header(USER_AGENT, concat!("skylark/", env!("CARGO_PKG_VERSION")));
    let request = request.body(Empty::<Bytes>::new()).map_err(io::Error::other)?;
    let mut builder = http1::Builder::new();
    builder.title_case_headers(true).max_buf_size(MAX_HEAD_BYTES);
    let (mut sender, connection) = builder.handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    let receive = async move {
        let (head, body) = sender.send_request(request).await.map_err(io::Error::other)?.into_parts();
        // A server may end a body only by closing the connection, so a caller that needs none must not wait for it.
        if max_body_bytes == 0 {
            return Ok(Response::from_parts(head, Ok(Bytes::new())));
        }
        let body = Limited::new(body, max_body_bytes).collect().await;
        io::Result::Ok(Response::from_parts(
            head,
            body.map(http_body_util::Collected::to_bytes).map_err(io::Error::other),
        ))
    };
    // `receive` reports any error of the connection.
    let (response, parts) = tokio::join!(receive, connection.without_shutdown());
    Ok((response?, parts.map_or_default(|parts| parts.read_buf)))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// The server keeps the connection open after its response.
    async fn respond(request: request::Builder, response: &[u8]) -> io::Result<(Response<io::Result<Bytes>>, Bytes)> {
        let (client, mut server) = tokio::io::duplex(1 << 16);
        let serve = async {
            assert!(server.read(&mut [0; 1024]).await.expect("a request") > 0);
            server.write_all(response).await.expect("space for the response");
        };
        tokio::join!(send(client, request, 4), serve).0
    }

    #[tokio::test]
    async fn bytes_after_a_tunnel_or_an_upgrade_are_returned() {
        let tunnel = b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.0 200 Connection established\r\n\r\nrest";
        let (response, rest) = respond(http::Request::connect("a:1"), tunnel).await.expect("a response");
        assert_eq!((response.status().as_u16(), &rest[..]), (200, &b"rest"[..]));
        let request = http::Request::get("/").header("Upgrade", "websocket");
        let (response, rest) = respond(request, b"HTTP/1.1 101 OK\r\n\r\nrest").await.expect("a response");
        assert_eq!((response.status().as_u16(), &rest[..]), (101, &b"rest"[..]));
    }

    #[tokio::test]
    async fn a_refusal_keeps_its_status_whatever_its_body() {
        for (body, expected) in [("4\r\n\r\ntext", Some("text")), ("99\r\n\r\nlonger", None)] {
            let response = format!("HTTP/1.1 403 No\r\nContent-Length: {body}");
            let (response, _) = respond(http::Request::get("/"), response.as_bytes()).await.expect("a response");
            assert_eq!(response.status(), 403);
            assert_eq!(response.into_body().ok(), expected.map(Bytes::from));
        }
    }

    #[tokio::test]
    async fn invalid_responses_are_errors() {
        let endless = [&b"HTTP/1.1 200 OK\r\nA: "[..], &[b'a'; MAX_HEAD_BYTES]].concat();
        for response in [&b"\x15\x03"[..], &endless] {
            assert!(respond(http::Request::get("/"), response).await.is_err());
        }
    }
}
