//! The signal that tells a running handler to stop.

use std::fmt;
use std::time::Duration;

use tokio::sync::watch;

/// The time for which a canceled handler may keep running before its future is dropped.
pub(crate) const CANCEL_GRACE: Duration = Duration::from_secs(1);

/// The reason that a handler was canceled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CancelReason {
    /// The handler exceeded its [time limit](crate::RunOptions::time_limit). This counts as a failed attempt.
    TimeLimit,
    /// The consumer no longer has the message's queue or lease, so another member may already be processing the message.
    QueueLost,
    /// The timeout of a graceful shutdown expired. The group receives the message again.
    Shutdown,
}

impl fmt::Display for CancelReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TimeLimit => "the handler exceeded its time limit",
            Self::QueueLost => "the consumer lost the message's queue",
            Self::Shutdown => "the handler did not finish within the shutdown timeout",
        })
    }
}

impl std::error::Error for CancelReason {}

/// Tells a handler of [`Consumer::run`](crate::Consumer::run) that it should stop. Clones observe the same signal.
///
/// A canceled handler has one second to clean up, after which its future is dropped. Its result is ignored, so its
/// message is redelivered unless it calls [`Delivery::ack`](crate::Delivery::ack). Pass a clone to any work that
/// outlives the future, such as a blocking task.
#[derive(Clone, Debug)]
pub struct Cancellation(watch::Receiver<Option<CancelReason>>);

impl Cancellation {
    /// Returns the reason if the handler has been canceled.
    pub fn reason(&self) -> Option<CancelReason> {
        *self.0.borrow()
    }

    /// Waits until the handler is canceled. Never completes if the handler finishes first.
    pub async fn canceled(&self) -> CancelReason {
        let reason = self.0.clone().wait_for(Option::is_some).await.ok().and_then(|reason| *reason);
        match reason {
            Some(reason) => reason,
            None => std::future::pending().await,
        }
    }
}

/// The sending side of a [`Cancellation`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Canceler(watch::Sender<Option<CancelReason>>);

impl Canceler {
    pub(crate) fn subscribe(&self) -> Cancellation {
        Cancellation(self.0.subscribe())
    }

    /// Cancels the handler. Only the first reason takes effect.
    pub(crate) fn cancel(&self, reason: CancelReason) {
        self.0.send_if_modified(|current| {
            let is_first = current.is_none();
            current.get_or_insert(reason);
            is_first
        });
    }
}
