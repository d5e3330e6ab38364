//! Plaintext and TLS sockets, and how they are dialed. The server uses them too.

use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use skylark_core::ids::ConnAddrs;
use tokio::io::{AsyncRead, AsyncWrite, Join, ReadBuf, Take};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsStream;

use crate::tls::{Connector, explain_error};

/// Approximate memory that a TLS session uses for its keys and one buffered TLS record, in bytes.
const SESSION_BYTES: usize = 16 << 10;

type TcpIo = Join<Take<OwnedReadHalf>, OwnedWriteHalf>;

/// A plaintext or TLS stream.
#[derive(Debug)]
pub enum Socket {
    /// An unencrypted stream.
    Plain(TcpStream),
    /// A stream whose TLS handshake has completed.
    Tls(Box<TlsStream<TcpIo>>),
}

impl Socket {
    /// Returns the approximate heap usage of the TLS session in bytes, or 0 for a plaintext stream.
    pub fn heap_size(&self) -> usize {
        if let Self::Tls(_) = self { SESSION_BYTES } else { 0 }
    }

    /// Returns a value that only the two ends of this TLS session know (RFC 9266), or zeros for a plaintext stream.
    pub fn channel_binding(&self) -> io::Result<[u8; 32]> {
        const LABEL: &[u8] = b"EXPORTER-Channel-Binding";
        let Self::Tls(stream) = self else { return Ok([0; 32]) };
        match &**stream {
            TlsStream::Client(stream) => stream.get_ref().1.export_keying_material([0; 32], LABEL, Some(&[])),
            TlsStream::Server(stream) => stream.get_ref().1.export_keying_material([0; 32], LABEL, Some(&[])),
        }
        .map_err(io::Error::other)
    }
}

macro_rules! delegate {
    ($socket:expr, $method:ident($($argument:expr),*)) => {
        match $socket.get_mut() {
            Socket::Plain(stream) => Pin::new(stream).$method($($argument),*),
            Socket::Tls(stream) => Pin::new(stream).$method($($argument),*),
        }
    };
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let is_client = matches!(&*self, Self::Tls(stream) if matches!(**stream, TlsStream::Client(_)));
        delegate!(self, poll_read(cx, buf)).map_err(|error| {
            if !is_client || error.kind() != io::ErrorKind::InvalidData {
                return error;
            }
            // In TLS 1.3, a server rejects a client certificate after the client has completed its handshake.
            let error = explain_error(error);
            tracing::warn!("the server ended the TLS connection: {error}");
            error
        })
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        delegate!(self, poll_write(cx, buf))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        delegate!(self, poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self, poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self, poll_shutdown(cx))
    }
}

/// Connects to `address` (`HOST:PORT`), using TLS if a connector is given.
pub async fn dial(address: &str, tls: Option<&Connector>) -> io::Result<(Socket, ConnAddrs)> {
    dial_from(None, address, tls).await
}

/// Like [`dial`], but connects from the local address `source` if that address can reach the target.
pub async fn dial_from(
    source: Option<IpAddr>,
    address: &str,
    tls: Option<&Connector>,
) -> io::Result<(Socket, ConnAddrs)> {
    let stream = match source {
        Some(source) => connect_from(source.to_canonical(), address).await?,
        None => TcpStream::connect(address).await?,
    };
    let addrs = ConnAddrs::new(stream.peer_addr()?, stream.local_addr()?);
    stream.set_nodelay(true)?;
    let stream = match tls {
        Some(tls) => tls.connect(address, stream).await?,
        None => Socket::Plain(stream),
    };
    Ok((stream, addrs))
}

/// Tries each IP address that `address` resolves to, and returns the first connection or the last error.
async fn connect_from(source: IpAddr, address: &str) -> io::Result<TcpStream> {
    let mut last_error = io::Error::new(io::ErrorKind::NotFound, "the host name has no IP address");
    for target in tokio::net::lookup_host(address).await? {
        let connect = async {
            let socket = if target.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            if can_reach(source, target.ip()) {
                socket.bind((source, 0).into())?;
            }
            socket.connect(target).await
        };
        match connect.await {
            Ok(stream) => return Ok(stream),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Returns whether `source` is a suitable source address for a connection to `target`. In particular, a loopback
/// address, which is the default `bindAddress`, cannot reach another host.
fn can_reach(source: IpAddr, target: IpAddr) -> bool {
    !source.is_unspecified() && source.is_ipv4() == target.is_ipv4() && source.is_loopback() == target.is_loopback()
}

#[cfg(test)]
mod tests {
    #[test]
    fn source_address_is_bound_only_if_it_can_reach_the_target() {
        for (source, target, expected) in [
            ("10.0.0.4", "10.0.0.3", true),
            ("127.0.0.2", "127.0.0.1", true),
            ("fd00::4", "fd00::3", true),
            ("127.0.0.1", "10.0.0.3", false),
            ("10.0.0.4", "127.0.0.1", false),
            ("0.0.0.0", "10.0.0.3", false),
            ("10.0.0.4", "fd00::3", false),
        ] {
            let parse = |ip: &str| ip.parse().expect("an IP address");
            assert_eq!(super::can_reach(parse(source), parse(target)), expected, "{source} to {target}");
        }
    }
}
