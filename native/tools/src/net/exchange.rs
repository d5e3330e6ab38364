//! Sends one request on a connection, and reads its response.

use std::io;

use skylark_client::internal::socket::Socket;
use skylark_core::wire::frame::{Frame, Frames, MAX_FRAME};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// A parsed copy of a frame. Parsing changes the bytes, so only the original can be forwarded.
#[derive(Default)]
pub struct Parsed(Frames, Vec<u8>);

impl Parsed {
    pub fn new(bytes: &[u8]) -> io::Result<Self> {
        let mut parsed = Self::default();
        parsed.parse(bytes)?;
        Ok(parsed)
    }

    /// Replaces the frame, and reuses its memory.
    pub fn parse(&mut self, bytes: &[u8]) -> io::Result<Frame<'_>> {
        bytes.clone_into(&mut self.1);
        self.0.split(&mut self.1, MAX_FRAME).map_err(|error| io::Error::other(error.to_string()))?;
        self.0.get(0, &self.1).ok_or_else(|| io::Error::other("incomplete frame"))
    }

    #[expect(clippy::missing_panics_doc, reason = "the constructor checks the frame")]
    pub fn frame(&self) -> Frame<'_> {
        self.0.get(0, &self.1).expect("`new` found a frame")
    }
}

/// Returns the length of the first frame in `bytes`, if it is complete.
pub fn frame_len(bytes: &[u8]) -> io::Result<Option<usize>> {
    match bytes.first_chunk().map(|len| 4 + u32::from_be_bytes(*len) as usize) {
        Some(len) if len > MAX_FRAME => Err(io::Error::other("the peer does not speak the RocketMQ protocol")),
        len => Ok(len.filter(|len| *len <= bytes.len())),
    }
}

/// Sends a request and reads its response.
pub async fn exchange(socket: &mut Socket, request: &[u8]) -> io::Result<Parsed> {
    socket.write_all(request).await?;
    socket.flush().await?;
    let mut bytes = Vec::with_capacity(1 << 10);
    while frame_len(&bytes)?.is_none() {
        if socket.read_buf(&mut bytes).await? == 0 {
            return Err(io::Error::other("the server closed the connection; check that both sides agree on TLS"));
        }
    }
    Parsed::new(&bytes)
}
