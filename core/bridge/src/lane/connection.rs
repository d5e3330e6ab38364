//! Chooses a lane's connection to its remote broker.
//!
//! Lanes share one connection, except that a token limits the reads on each, and that a large message would delay
//! everything behind it. A lane that meets one stays on a *bulk* connection until the bridge stops.

use alloc::sync::Arc;

use skylark_core::prelude::*;
use skylark_core::time::Instant;

use super::Lane;
use crate::cluster::server_of;
use crate::config::Side;
use crate::context::Context;
use crate::event::SourceQueue;

/// Maximum number of inward lanes on a connection with a token. The rest of its 64 reads is for pipelining.
const LANES_PER_CONNECTION: usize = 48;

#[derive(Debug, Default)]
pub struct Connection {
    /// The number of earlier lanes that read the same broker.
    rank: usize,
    pub is_bulk: bool,
    /// The number of lost connections since the lane last made progress.
    interruptions: u32,
    pub error: Option<Arc<str>>,
}

impl Connection {
    pub fn new(rank: usize) -> Self {
        Self { rank, ..Self::default() }
    }

    pub fn on_interrupted(&mut self, queue: &SourceQueue) {
        self.interruptions += u32::from(self.is_bulk);
        if let count @ 2.. = self.interruptions {
            self.error = Some(format!(
                "the link failed {count} times before the next message of {queue} had crossed it, and each attempt starts over; send smaller messages, or use a steadier link"
            ).into());
        }
    }

    pub fn on_progress(&mut self) {
        self.interruptions = 0;
        self.error = None;
    }
}

impl Lane {
    /// Returns the address of the lane's connection to `server`.
    pub(super) fn address(&self, cx: &Context, side: Side, server: Arc<str>) -> Arc<str> {
        let is_limited = self.queue.side == Side::Remote && cx.config.remote.uses_token;
        let group = if is_limited { self.connection.rank / LANES_PER_CONNECTION } else { 0 };
        let number = 2 * group + usize::from(self.connection.is_bulk);
        if side == Side::Local || number == 0 { server } else { format!("{server}#{number}").into() }
    }

    /// Returns the address of the remote broker that the lane reads or writes.
    pub fn remote_server(&self) -> Option<&str> {
        (if self.queue.side == Side::Remote { &self.source } else { &self.destination }).as_deref().map(server_of)
    }

    pub(super) fn move_to_bulk(&mut self) {
        if !core::mem::replace(&mut self.connection.is_bulk, true) {
            self.reader.long_poll.take_if(|_| self.queue.side == Side::Remote);
            self.restart(Instant(0));
            self.writer.known_offset = self.progress.offset.filter(|_| self.has_lanes == Some(false));
        }
    }
}
