//! Notifications about the client's connections, for logs and metrics.

use std::collections::VecDeque;

use tokio::sync::broadcast::{self, error::RecvError};

/// Maximum number of events buffered for a subscriber.
pub(crate) const MAX_EVENTS: usize = 256;

/// A change in a connection to a NameServer or a broker. The client reconnects by itself when it next needs the server.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConnectionEvent {
    /// A connection opened.
    Connected {
        /// The server's address, as `host:port`.
        address: String,
    },
    /// A connection was lost, or the client closed it.
    Disconnected {
        /// The server's address, as `host:port`.
        address: String,
    },
    /// An attempt to connect failed.
    ConnectFailed {
        /// The server's address, as `host:port`.
        address: String,
        /// A human-readable cause, such as `connection refused`.
        reason: String,
    },
}

/// A subscription to [`ConnectionEvent`]s, from [`Client::connection_events`](crate::Client::connection_events). It
/// does not keep the client open. If it falls more than 256 events behind, it skips the oldest ones.
#[derive(Debug)]
pub struct ConnectionEvents {
    /// The connections that were open when the subscription began.
    pub(crate) initial: VecDeque<ConnectionEvent>,
    /// `None` if the client was already closed.
    pub(crate) receiver: Option<broadcast::Receiver<ConnectionEvent>>,
}

impl ConnectionEvents {
    /// Waits for the next event. Returns `None` once the client is closed. This method is cancel safe.
    pub async fn next(&mut self) -> Option<ConnectionEvent> {
        if let Some(event) = self.initial.pop_front() {
            return Some(event);
        }
        loop {
            match self.receiver.as_mut()?.recv().await {
                Ok(event) => return Some(event),
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return None,
            }
        }
    }
}
