//! Reaches brokers through a front door. A dial goes to the front door, and completes when it has opened a tunnel.

use skylark_core::ids::{ConnId, LinkId};
use skylark_core::output::Output;
use skylark_core::wire::front_door::{TUNNELED, tunnel_request};
use skylark_core::wire::response::Response;

use super::Connections;

impl Connections {
    /// Uses the sender of a route for later dials, if it is a front door.
    pub(crate) fn detect_front_door(&mut self, conn: ConnId, response: &Response<'_>) {
        if response.field(TUNNELED).is_some() {
            self.front_door = self.conns.get(&conn).map(|conn| conn.address.clone());
        }
    }

    /// Asks for a tunnel, if the dial went to a front door. Returns `false` if the dial is already complete.
    pub(crate) fn request_tunnel(&mut self, dial: LinkId, conn: ConnId) -> bool {
        let tunnel = self.tunnels.iter_mut().find(|(id, _)| *id == dial);
        let Some((tunnel, address)) = tunnel.zip(self.dials.get(&dial)) else { return false };
        tunnel.1 = Some(conn);
        // A bridge appends `#N` to get several connections to one broker.
        let address = address.split('#').next().unwrap_or_default();
        self.outputs.push_back(Output::SendFrame { conn, frame: tunnel_request(address) });
        true
    }

    /// Ends a connection's wait for its tunnel, and returns its dial.
    pub(crate) fn take_tunnel(&mut self, conn: ConnId) -> Option<LinkId> {
        let at = self.tunnels.iter().position(|(_, waiting)| *waiting == Some(conn))?;
        Some(self.tunnels.swap_remove(at).0)
    }

    pub(super) fn cancel_tunnel(&mut self, dial: LinkId) {
        let at = self.tunnels.iter().position(|(id, _)| *id == dial);
        if let Some(conn) = at.and_then(|at| self.tunnels.swap_remove(at).1) {
            self.outputs.push_back(Output::Close { conn });
        }
    }
}
