//! One connection of the driver: its buffers, and the session that turns its input into requests.

use std::mem;

use js_sys::Uint8Array;
#[cfg(feature = "broker")]
use skylark_core::auth::Token;
use skylark_core::ids::{Call, ConnAddrs, ConnId, LinkId};
use skylark_core::machine::Admission;
use skylark_core::session::{Incoming, Session};
use skylark_core::time::Now;
#[cfg(feature = "broker")]
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::{WireError, encode};

use crate::driver::WasmMachine;
#[cfg(feature = "broker")]
use crate::guard::{FREE_INPUT_BYTES, Guard, Verification};
use crate::link::Link;

/// An empty input buffer is freed if it is larger than this many bytes.
const MAX_RETAINED_INPUT: usize = 2 << 20;

pub(crate) struct Conn {
    pub(crate) link: Link,
    /// The link id, while a dialed connection is not yet open.
    pub(crate) dialing: Option<LinkId>,
    pub(crate) addrs: ConnAddrs,
    session: Session,
    /// Set if the peer is not trusted.
    #[cfg(feature = "broker")]
    pub(crate) guard: Option<Box<Guard>>,
    /// Input buffer, whose first `filled` bytes are valid. The rest is retained to avoid allocating on each read.
    input: Vec<u8>,
    pub(crate) filled: usize,
    /// Number of bytes at the start of `input` that the session has split into frames. Those bytes must not change
    /// until the state machine has accepted all the frames.
    split: usize,
    /// Index of the next frame in `input` to pass to the state machine. It has accepted all earlier frames.
    next: usize,
    pub(crate) output: Vec<u8>,
    /// Size of the last send in bytes. The next output buffer is allocated with this capacity to avoid copies as it
    /// grows.
    pub(crate) last_output: usize,
}

impl Conn {
    pub(crate) fn new(session: Session, link: Link, dialing: Option<LinkId>, addrs: ConnAddrs) -> Self {
        let input = Vec::new();
        let output = Vec::new();
        Self {
            link,
            dialing,
            addrs,
            session,
            #[cfg(feature = "broker")]
            guard: None,
            input,
            filled: 0,
            split: 0,
            next: 0,
            output,
            last_output: 0,
        }
    }

    pub(crate) fn append(&mut self, bytes: &Uint8Array) {
        let end = self.filled + bytes.length() as usize;
        if end > self.input.len() {
            // Double the buffer, but not beyond the end of an incomplete frame at its start.
            let header = self.input[..self.filled].first_chunk().filter(|_| self.split == 0);
            let frame_end = header.map_or(usize::MAX, |len| (u32::from_be_bytes(*len) as usize).saturating_add(4));
            // Allocate a zeroed vector, because `resize` writes zeros one byte at a time when optimized for size.
            let mut larger = vec![0; end.max(frame_end.min(2 * self.filled))];
            larger[..self.filled].copy_from_slice(&self.input[..self.filled]);
            self.input = larger;
        }
        bytes.copy_to(&mut self.input[self.filled..end]);
        self.filled = end;
    }

    /// Submits every complete frame in the input to the state machine, stopping early on `WouldBlock`.
    pub(crate) fn submit_frames<M: WasmMachine>(
        &mut self,
        id: ConnId,
        machine: &mut M,
        now: Now,
    ) -> Result<(), WireError> {
        loop {
            #[cfg(feature = "broker")]
            if self.session.pending_token(&self.input).is_some() {
                return Ok(());
            }
            while let Some(incoming) = M::incoming(&self.session, self.next, &self.input) {
                #[cfg(feature = "broker")]
                let Some(incoming) = (match &mut self.guard {
                    Some(guard) => guard.screen(now, machine, (&self.session, self.next), incoming, &mut self.output),
                    None => Some(incoming),
                }) else {
                    self.next += 1;
                    continue;
                };
                match incoming {
                    Incoming::Request(call, request) => {
                        if machine.handle_request(now, call, request) == Admission::WouldBlock {
                            return Ok(());
                        }
                        #[cfg(feature = "broker")]
                        if let Some(guard) = &mut self.guard {
                            guard.on_accepted(&call);
                        }
                    }
                    Incoming::Refused(call, _) if call.oneway => {}
                    Incoming::Refused(call, refusal) => {
                        encode::reply(&call, &Reply::<M::LogSlice>::Refused(refusal), &mut self.output);
                    }
                    Incoming::Response(request_id, response) => machine.handle_response(now, id, request_id, &response),
                    Incoming::Replication(frame) => {
                        if cfg!(feature = "member")
                            && machine.handle_replication(now, id, frame) == Admission::WouldBlock
                        {
                            return Ok(());
                        }
                    }
                }
                self.next += 1;
            }
            self.next = 0;
            if self.split > 0 {
                self.input.copy_within(self.split..self.filled, 0);
                self.filled -= mem::take(&mut self.split);
            }
            if self.filled == 0 && self.input.len() > MAX_RETAINED_INPUT {
                self.input = Vec::new();
            }
            self.split = self.session.split(&mut self.input[..self.filled])?;
            #[cfg(feature = "broker")]
            if let Some(guard) = &self.guard {
                guard.authenticate(&mut self.session, self.addrs.peer.ip(), &self.input[..self.split]);
                // A large buffer counts toward a limit, so keep it only while it is in use.
                if self.split == 0 && self.input.len() > FREE_INPUT_BYTES.max(2 * self.filled) {
                    self.input = self.input[..self.filled].to_vec();
                }
            }
            if self.split == 0 {
                return Ok(());
            }
        }
    }

    /// Returns whether this connection has a received frame that the state machine could not accept yet. The frame is
    /// retried later.
    pub(crate) fn is_blocked(&self) -> bool {
        self.next < self.session.len()
    }

    pub(crate) fn reply<L: AsRef<[u8]>>(&mut self, call: &Call, reply: &Reply<L>) {
        if call.oneway {
            return;
        }
        #[cfg(feature = "broker")]
        let refusal = self.guard.as_mut().and_then(|guard| guard.on_response(call, reply));
        #[cfg(feature = "broker")]
        let reply = refusal.as_ref().unwrap_or(reply);
        encode::reply(call, reply, &mut self.output);
        for slice in encode::slices(reply) {
            self.output.extend_from_slice(slice.as_ref());
        }
    }
}

#[cfg(feature = "broker")]
impl Conn {
    /// Returns the guard and the size of the input buffer, if the peer is not trusted.
    pub(crate) fn guarded_input(&self) -> Option<(&Guard, usize)> {
        Some((self.guard.as_deref()?, self.input.len()))
    }

    pub(crate) fn start_verification(&mut self) -> Option<Verification> {
        self.guard.as_mut()?.start_verification(&self.session, &self.input)
    }

    pub(crate) fn finish_verification(&mut self, result: Result<Token, Refusal>) {
        if let Some(guard) = &mut self.guard {
            guard.finish_verification(&mut self.session, result, &self.input);
        }
    }
}
