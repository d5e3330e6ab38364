//! The driver's state of one consumer: the messages and events that the application has not taken yet, and the
//! handlers that are running.
//!
//! Invariant: every buffered message is either handed to the application or released to the state machine, unless its
//! queue is lost or the consumer has ended.

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::task::Waker;

use skylark_client_core::{Client, ClientError, ConsumerId, Gap, MessageQueue, Received};
use skylark_core::time::Now;
use tokio::sync::Notify;
use tracing::warn;

use crate::cancellation::{CancelReason, Canceler};
use crate::driver::Shared;

/// A message, or a notice that the application gets in order with the messages.
#[derive(Debug)]
pub(crate) enum Item {
    Message(MessageQueue, Received),
    Notice(Notice),
}

#[derive(Debug)]
pub(crate) enum Notice {
    Gap(Gap),
    /// Another member took over the lite topic with this name.
    Unsubscribed(String),
}

type NoticeFn<T> = Arc<dyn Fn(&T) + Send + Sync>;

/// The application's callbacks for notices. By default, they log a warning.
#[derive(Clone)]
pub(crate) struct NoticeHandlers {
    pub(crate) gap: NoticeFn<Gap>,
    pub(crate) unsubscribed: NoticeFn<str>,
}

impl Default for NoticeHandlers {
    fn default() -> Self {
        Self {
            gap: Arc::new(|gap| warn!("{gap}")),
            unsubscribed: Arc::new(|name| warn!("another member of the consumer group took over lite topic '{name}'")),
        }
    }
}

impl fmt::Debug for NoticeHandlers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NoticeHandlers").finish_non_exhaustive()
    }
}

impl NoticeHandlers {
    /// Calls the notice's callback. The client's mutex must not be held.
    pub(crate) fn handle(&self, notice: &Notice) {
        match notice {
            Notice::Gap(gap) => (self.gap)(gap),
            Notice::Unsubscribed(name) => (self.unsubscribed)(name),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Inbox {
    /// The subscription's prefetch limits bound the messages.
    pub(crate) items: VecDeque<Item>,
    /// An assignment that the application has not been told about.
    pub(crate) assigned: Option<Vec<MessageQueue>>,
    /// An error that the application has not been told about.
    pub(crate) error: Option<ClientError>,
    /// The error that currently keeps the consumer from making progress.
    pub(crate) trouble: Option<ClientError>,
    /// Whether the first assignment has arrived.
    pub(crate) joined: bool,
    /// Whether a shutdown has begun, so that no more messages are handed out.
    pub(crate) stopping: bool,
    /// Whether the consumer has left its group.
    pub(crate) ended: bool,
    /// The running handlers by ID, each with the queue and the offset of its message.
    pub(crate) handlers: HashMap<u64, (MessageQueue, u64, Canceler)>,
    pub(crate) next_handler: u64,
    /// The task that polls the consumer for its next event.
    pub(crate) reader: Option<Waker>,
    /// Wakes the tasks in [`wait_for`].
    changed: Arc<Notify>,
}

impl Inbox {
    /// Wakes every task that waits for this inbox to change.
    pub(crate) fn wake(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
        self.changed.notify_waiters();
    }

    /// Removes the buffered messages of the selected queues and returns them to the state machine unprocessed.
    pub(crate) fn release(
        &mut self,
        machine: &mut Client,
        now: Now,
        id: ConsumerId,
        is_selected: impl Fn(&MessageQueue) -> bool,
    ) {
        let mut released: HashMap<MessageQueue, Vec<u64>> = HashMap::new();
        self.items.retain(|item| {
            let Item::Message(queue, message) = item else { return true };
            if is_selected(queue) {
                released.entry(queue.clone()).or_default().push(message.offset);
            }
            !is_selected(queue)
        });
        for (queue, offsets) in released {
            machine.release_messages(now, id, &queue, &offsets);
        }
    }

    /// Drops the buffered messages of the selected queues.
    pub(crate) fn discard(&mut self, is_selected: impl Fn(&MessageQueue) -> bool) {
        self.items.retain(|item| !matches!(item, Item::Message(queue, _) if is_selected(queue)));
    }

    /// Drops or cancels a job whose lease is lost, or a message that an operator has skipped.
    pub(crate) fn lose_job(&mut self, queue: &MessageQueue, offset: u64, is_skipped: bool) {
        if is_skipped {
            warn!("an operator has skipped the message at offset {offset} of {queue}, which is now a dead letter");
        } else {
            warn!(
                "lost the lease of the job at offset {offset} of {queue}, which may run again; check the connection, or raise the lease"
            );
        }
        self.items
            .retain(|item| !matches!(item, Item::Message(source, job) if source == queue && job.offset == offset));
        self.cancel_handlers(CancelReason::QueueLost, |source, at| source == queue && at == offset);
    }

    /// Cancels the running handlers of the selected messages.
    pub(crate) fn cancel_handlers(&self, reason: CancelReason, is_selected: impl Fn(&MessageQueue, u64) -> bool) {
        for (.., canceler) in self.handlers.values().filter(|(queue, offset, _)| is_selected(queue, *offset)) {
            canceler.cancel(reason);
        }
    }
}

/// Returns whether a message of `queue` belongs to the assignment `assigned`. In pop mode, queue ID -1 stands for all
/// queues of a broker.
pub(crate) fn covers(assigned: &MessageQueue, queue: &MessageQueue) -> bool {
    assigned == queue || assigned.id < 0 && assigned.broker == queue.broker
}

/// Calls `check` after each change of a consumer's inbox until it returns a value. Returns `None` once the consumer has
/// ended.
pub(crate) async fn wait_for<T>(
    shared: &Shared,
    id: ConsumerId,
    mut check: impl FnMut(&mut Inbox) -> Option<T>,
) -> Option<T> {
    let changed = shared.inspect(|state| Some(state.inboxes.get(&id)?.changed.clone()))?;
    loop {
        // Register before the check, so that no change is missed.
        let notified = changed.notified();
        let found = shared.inspect(|state| state.inboxes.get_mut(&id).filter(|inbox| !inbox.ended).map(&mut check))?;
        if found.is_some() {
            return found;
        }
        notified.await;
    }
}
