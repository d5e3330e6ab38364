//! The link between a bridge and its remote site. It has its own latency and bandwidth, delivers a large frame in
//! chunks, and can fail after any byte.

use skylark_core::ids::ConnId;

use crate::world::{Event, World};

/// The bytes that a sender's kernel accepts before they are delivered. Only bytes beyond these show the sender progress.
const SEND_BUFFER: usize = 64 << 10;

/// A failure of the connection that carries a certain byte of an uplink.
#[derive(Clone, Copy, Debug)]
pub struct ByteCut {
    /// The number of bytes that still pass.
    remaining: usize,
    /// Whether the cut counts the bytes from the bridge, as opposed to those toward it.
    is_outbound: bool,
    effect: Effect,
}

#[derive(Clone, Copy, Debug)]
enum Effect {
    /// Both ends see the connection close.
    Reset,
    /// Nothing passes any more, and neither end is notified.
    Silence,
    /// Only the sender sees the connection close. What it had written arrives after this delay, in microseconds.
    LateDelivery(u64),
}

impl ByteCut {
    /// Decodes the arguments of a `sever` step.
    pub fn new(bytes: u64, kind: u64) -> Self {
        let effect = match kind / 2 {
            0 => Effect::Reset,
            1 => Effect::Silence,
            ms => Effect::LateDelivery(ms * 1000),
        };
        Self { remaining: bytes as usize, is_outbound: kind.is_multiple_of(2), effect }
    }
}

impl World {
    /// Returns whether traffic between two nodes crosses from one site to another.
    pub(super) fn is_uplink(&self, from: usize, to: usize) -> bool {
        self.has_edges() && self.site_of(from) != self.site_of(to)
    }

    /// Returns the one-way latency that an uplink adds between two nodes, in microseconds.
    pub(super) fn uplink_latency(&self, from: usize, to: usize) -> u64 {
        if self.is_uplink(from, to) { self.plan.cluster.uplink_latency * 1000 } else { 0 }
    }

    /// Sends bytes from the socket `conn` on node `from` to the socket `other` on node `to`.
    pub(super) fn write_uplink(
        &mut self,
        (conn, from): (ConnId, usize),
        (other, to): (ConnId, usize),
        bytes: Option<Vec<u8>>,
    ) {
        let latency = self.plan.cluster.latency + self.uplink_latency(from, to) + self.link_faults.delay(from, to);
        let Some(bytes) = bytes else {
            let at = self.transmit(other, &[], latency);
            return self.push(at, Event::Closed { to: other });
        };
        let Some(cut) = self.take_cut(from, to, bytes.len()) else {
            self.transmit(other, &bytes, latency);
            return;
        };
        self.log(|| format!("the connection from node {from} to node {to} fails: {cut:?}"));
        self.cover("uplink failed");
        let (passed, rest) = bytes.split_at(cut.remaining);
        let at = self.transmit(other, passed, latency);
        let (silent, closed) = match cut.effect {
            Effect::Reset => (&[conn, other][..], &[conn, other][..]),
            Effect::Silence => (&[conn, other][..], &[][..]),
            Effect::LateDelivery(delay) => {
                self.cover("bytes delivered after their sender disconnected");
                self.transmit(other, rest, latency + delay);
                (&[other][..], &[conn][..])
            }
        };
        self.coverage.hit_if(closed.is_empty(), "uplink went silent");
        self.coverage.hit_if(!passed.is_empty(), "uplink failed inside a frame");
        for conn in silent {
            self.sockets.entry(*conn).and_modify(|socket| socket.is_half_open = true);
        }
        for conn in closed {
            self.push(at, Event::Closed { to: *conn });
        }
    }

    /// Counts `len` bytes against the pending cut of their uplink. Returns the cut if it falls within these bytes.
    fn take_cut(&mut self, from: usize, to: usize, len: usize) -> Option<ByteCut> {
        let edge = self.bridge_on(from).or(self.bridge_on(to))?;
        let is_outbound = self.bridge_on(from).is_some();
        let cut = self.edges.cuts.get_mut(&edge).filter(|cut| cut.is_outbound == is_outbound)?;
        if cut.remaining < len {
            return self.edges.cuts.remove(&edge);
        }
        cut.remaining -= len;
        None
    }

    /// Schedules the arrival of `bytes` at a socket, in chunks of one second each. Returns the time of the last arrival.
    fn transmit(&mut self, to: ConnId, bytes: &[u8], latency: u64) -> u64 {
        let rate = self.plan.cluster.uplink << 10;
        let Some(socket) = self.sockets.get_mut(&to) else { return self.time };
        let mut at = socket.last_arrival_at.max(self.time + latency);
        socket.in_flight += bytes.len();
        for chunk in bytes.chunks(if rate == 0 { usize::MAX } else { rate as usize }) {
            at += (chunk.len() as u64 * 1_000_000).checked_div(rate).unwrap_or(0);
            self.push(at, Event::Bytes { to, bytes: chunk.to_vec() });
        }
        self.sockets.entry(to).and_modify(|socket| socket.last_arrival_at = at);
        at
    }

    /// Tells the bridge at either end of a connection that `len` bytes have arrived at the socket `conn`, as a driver does.
    pub(super) fn report_transfer(&mut self, conn: ConnId, len: usize) {
        let Some(socket) = self.sockets.get_mut(&conn) else { return };
        let was_waiting = socket.in_flight > SEND_BUFFER;
        socket.in_flight = socket.in_flight.saturating_sub(len);
        let ends = [Some(conn), was_waiting.then_some(socket.peer)];
        for conn in ends.into_iter().flatten() {
            let Some(socket) = self.sockets.get_mut(&conn) else { continue };
            socket.last_active_at = self.time;
            let host = &mut self.nodes[socket.node];
            let now = host.now(self.time);
            if let Some(machine) = &mut host.machine {
                machine.transfer(now, conn);
            }
        }
    }
}
