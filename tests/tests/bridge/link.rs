//! The network link between an edge and a center: an HTTP proxy that can be slowed down, stalled and cut. As a proxy, it
//! carries the connections to all servers, whichever ports they have. It connects only to loopback addresses.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

use skylark_tests::wait_for;

use super::timeout;

/// An address that only the link can resolve. See [`Link::set_center`].
pub const CENTER: &str = "center.invalid:9876";

#[derive(Default)]
struct State {
    is_down: bool,
    is_dropped: bool,
    /// The number of bytes after which the link stalls.
    budget: Option<usize>,
    /// Whether the budget counts the bytes to the center, or those from it.
    counts_uploads: bool,
    /// The rate of each connection in each direction, in bytes per second.
    rate: Option<usize>,
    /// The required value of `Proxy-Authorization`.
    authorization: Option<&'static str>,
    center: String,
    /// The target of each tunnel so far.
    targets: Vec<String>,
    sockets: Vec<TcpStream>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    resumed: Condvar,
}

pub struct Link {
    /// `HOST:PORT` of the proxy.
    pub address: String,
    shared: Arc<Shared>,
}

impl Link {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let link = Self { address: listener.local_addr().expect("an address").to_string(), shared: Arc::default() };
        let shared = Arc::clone(&link.shared);
        std::thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| !shared.lock().is_dropped) {
                let shared = Arc::clone(&shared);
                std::thread::spawn(move || shared.serve(client));
            }
        });
        link
    }

    /// Returns the flag that makes a bridge use this link.
    pub fn flag(&self) -> String {
        format!("--bridge-proxy http://{}", self.address)
    }

    /// Sets the address that [`CENTER`] stands for.
    pub fn set_center(&self, address: &str) {
        self.shared.lock().center = address.into();
    }

    pub fn set_rate(&self, bytes_per_second: Option<usize>) {
        self.shared.lock().rate = bytes_per_second;
    }

    pub fn require_authorization(&self, value: &'static str) {
        self.shared.lock().authorization = Some(value);
    }

    /// Makes the link refuse new connections, or accept them again.
    pub fn set_down(&self, is_down: bool) {
        self.shared.lock().is_down = is_down;
    }

    pub fn targets(&self) -> Vec<String> {
        self.shared.lock().targets.clone()
    }

    /// Makes both directions stall after `bytes` more bytes in one of them, usually in the middle of a frame.
    pub fn stall_after(&self, bytes: usize, counts_uploads: bool) {
        let mut state = self.shared.lock();
        state.budget = Some(bytes);
        state.counts_uploads = counts_uploads;
    }

    pub fn wait_for_stall(&self) {
        wait_for("traffic on the link", timeout(), || (self.shared.lock().budget == Some(0)).then_some(()));
    }

    pub fn resume(&self) {
        self.shared.lock().budget = None;
        self.shared.resumed.notify_all();
    }

    /// Closes all connections. The bytes that wait in the link are lost.
    pub fn cut(&self) {
        for socket in self.shared.lock().sockets.drain(..) {
            drop(socket.shutdown(Shutdown::Both));
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.shared.lock().is_dropped = true;
        self.cut();
        self.resume();
        // Wake the thread that accepts connections.
        drop(TcpStream::connect(&self.address));
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread of the link has panicked")
    }

    fn serve(&self, mut client: TcpStream) -> io::Result<()> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            let mut byte = [0];
            client.read_exact(&mut byte)?;
            head.push(byte[0].into());
        }
        let server = match self.open_tunnel(&head, &client) {
            Ok(server) => server,
            Err(status) => return write!(client, "HTTP/1.1 {status} Refused\r\n\r\n"),
        };
        client.set_nodelay(true).and(server.set_nodelay(true))?;
        client.write_all(b"HTTP/1.0 200 Connection established\r\n\r\n")?;
        std::thread::scope(|scope| {
            scope.spawn(|| self.forward(&client, &server, true));
            self.forward(&server, &client, false);
        });
        Ok(())
    }

    /// Connects to the target of the request `head`, or returns the status with which to refuse it.
    fn open_tunnel(&self, head: &str, client: &TcpStream) -> Result<TcpStream, u16> {
        let mut state = self.lock();
        if state.authorization.is_some_and(|value| !head.contains(&format!("\r\nProxy-Authorization: {value}\r\n"))) {
            return Err(407);
        }
        let target = head.strip_prefix("CONNECT ").and_then(|rest| rest.split(' ').next()).ok_or(405_u16)?;
        state.targets.push(target.into());
        let address = if target == CENTER { &state.center } else { target }.parse::<SocketAddr>().ok();
        let address = address.filter(|address| address.ip().is_loopback() && !state.is_down).ok_or(503_u16)?;
        let server = TcpStream::connect(address).map_err(|_| 502_u16)?;
        state.sockets.extend([client, &server].map(|socket| socket.try_clone().expect("a file descriptor")));
        Ok(server)
    }

    fn forward(&self, mut from: &TcpStream, mut to: &TcpStream, is_upload: bool) {
        let mut buffer = vec![0; 64 << 10];
        'connection: loop {
            let rate = self.lock().rate;
            let limit = rate.map_or(buffer.len(), |rate| buffer.len().min(rate / 10));
            let Ok(len @ 1..) = from.read(&mut buffer[..limit]) else { break };
            if let Some(rate) = rate {
                std::thread::sleep(Duration::from_micros((len * 1_000_000 / rate) as u64));
            }
            let mut rest = &buffer[..len];
            while !rest.is_empty() {
                let (allowed, later) = rest.split_at(self.take_budget(rest.len(), is_upload));
                if to.write_all(allowed).is_err() {
                    break 'connection;
                }
                rest = later;
            }
        }
        drop(to.shutdown(Shutdown::Both));
    }

    /// Waits while the link is stalled, and returns how many of `wanted` bytes may pass.
    fn take_budget(&self, wanted: usize, is_upload: bool) -> usize {
        let mut state = self.resumed.wait_while(self.lock(), |state| state.budget == Some(0)).expect("the lock");
        if is_upload != state.counts_uploads {
            return wanted;
        }
        let allowed = state.budget.map_or(wanted, |budget| budget.min(wanted));
        state.budget = state.budget.map(|budget| budget - allowed);
        allowed
    }
}
