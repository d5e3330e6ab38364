//! The interface through which a stream gets the events of a topic's other brokers.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value;

use crate::ApiError;
use crate::params::Start;
use crate::position::Position;

/// One stream's readers of other brokers. `C` is the host's charge.
#[allow(async_fn_in_trait, reason = "drivers use concrete types, so the compiler infers whether a future is Send")]
pub trait Remotes<C> {
    /// Returns whether `scope` belongs to a current or retired broker of the topic.
    fn has_known(&self, scope: u32) -> bool;

    /// Adds the start on each other broker to the position of a new stream. `from` is `None` if the stream resumes.
    async fn start(&mut self, position: &mut Position, from: Option<Start>) -> Result<(), ApiError>;

    /// Starts to read from new brokers. Returns a warning if a broker in `position` has left the topic.
    fn follow_route(&mut self, position: &mut Position) -> Result<Option<Value>, ApiError>;

    /// Waits for the next update. Canceling the wait loses nothing.
    async fn next(&mut self) -> Update<C>;
}

/// The type for a host that has no other brokers.
impl<C> Remotes<C> for Infallible {
    fn has_known(&self, _: u32) -> bool {
        match *self {}
    }

    async fn start(&mut self, _: &mut Position, _: Option<Start>) -> Result<(), ApiError> {
        match *self {}
    }

    fn follow_route(&mut self, _: &mut Position) -> Result<Option<Value>, ApiError> {
        match *self {}
    }

    async fn next(&mut self) -> Update<C> {
        match *self {}
    }
}

pub enum Update<C> {
    /// The stream must call [`Remotes::follow_route`].
    Route,
    /// An event of the named broker.
    Event(Arc<str>, Box<RemoteEvent<C>>),
    /// The warning about a broker that cannot be read.
    Failed(Value),
}

pub struct RemoteEvent<C> {
    /// The event's type, which is empty for a message or a keep-alive.
    pub name: String,
    pub position: Position,
    /// The rest of the event after the opening brace of its data. A keep-alive has none.
    pub fields: Bytes,
    pub charge: C,
}

impl<C> RemoteEvent<C> {
    pub fn parse(mut rest: Bytes, charge: C) -> Option<Self> {
        const DATA: &[u8] = b"data: {";
        let mut name = String::new();
        let mut position = None;
        while !rest.is_empty() && !rest.starts_with(DATA) {
            let line = rest.split_to(rest.iter().position(|byte| *byte == b'\n')? + 1);
            match str::from_utf8(&line).ok()?.trim_end().split_once(": ") {
                Some(("event", value)) => name = value.into(),
                Some(("id", value)) => position = Position::parse(value),
                _ => {}
            }
        }
        Some(Self { name, position: position?, fields: rest.slice(rest.len().min(DATA.len())..), charge })
    }
}
