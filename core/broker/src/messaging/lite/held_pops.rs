//! Suspended pop requests of lite groups.

use core::net::IpAddr;

use super::members::MemberId;
use crate::state::parked::pops::Protocol;
use crate::state::parked::reads::Read;
use crate::state::tables::offsets::light::Name;
use skylark_core::auth::Principal;
use skylark_core::ids::Call;
use skylark_core::prelude::*;
use skylark_core::time::Instant;

/// A validated pop request.
#[derive(Debug)]
pub struct LitePop {
    pub call: Call,
    pub group: Name,
    pub member: MemberId,
    /// The principal of this request. A later request on the same connection may have another one.
    pub sender: (Principal, IpAddr),
    pub max: usize,
    pub invisible_ms: u64,
    pub attempt: Option<String>,
    pub deadline: Instant,
    pub protocol: Protocol,
}

impl LitePop {
    /// Returns the maximum number of messages to take from one lite topic. gRPC clients may process the messages of a
    /// response concurrently, so they get one at a time.
    pub fn max_per_topic(&self) -> usize {
        if matches!(self.protocol, Protocol::Remoting) { self.max } else { 1 }
    }
}

/// A lite topic is offered either to any client of a group or to one client.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Recipient {
    Group(Name),
    Member(MemberId),
}

impl Read for LitePop {
    type Key = Recipient;

    fn call(&mut self) -> &mut Call {
        &mut self.call
    }

    fn keys(&self) -> impl Iterator<Item = Recipient> {
        [Recipient::Group(self.group.clone()), Recipient::Member(self.member)].into_iter()
    }
}
