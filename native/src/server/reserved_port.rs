//! Keeps a port for a server that has not started yet, or that is restarting.

use std::io;
use std::net::SocketAddr;

use tokio::net::TcpSocket;

/// Whether a listener can bind a port that a reservation holds.
pub(crate) const IS_SUPPORTED: bool = cfg!(target_os = "linux");

/// A socket that is bound but does not listen.
///
/// Linux does not assign its port to a socket that binds port 0 or that connects, and refuses connections to it. A
/// listener in any process can still bind the port by its number, because both sockets set `SO_REUSEADDR`. Other systems
/// would refuse that listener, so there the port is released at once.
#[derive(Debug)]
pub(crate) struct ReservedPort {
    pub(crate) address: SocketAddr,
    _socket: Option<TcpSocket>,
}

impl ReservedPort {
    /// Reserves `address`. Port 0 picks a free port.
    pub(crate) fn new(address: SocketAddr) -> io::Result<Self> {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        // Bind before setting the option, so that this fails for a port that is already reserved.
        socket.bind(address)?;
        socket.set_reuseaddr(true)?;
        Ok(Self { address: socket.local_addr()?, _socket: IS_SUPPORTED.then_some(socket) })
    }
}
