//! Graceful shutdown: finishes in-flight sends, commits offsets, leaves groups and closes connections.

use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::request::Request;

use super::connections::Urgency;
use super::error::{ClientError, ErrorKind};
use super::timers::Timer;
use super::{Client, ConsumerId, Event, IS_RAW_ONLY, Purpose};

/// Timeout for a graceful shutdown, in ms. It leaves time for in-flight sends to finish and for one more request after
/// them.
const CLOSE_TIMEOUT_MS: u64 = 5_000;

/// The current phase of a graceful shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CloseState {
    /// Waiting for in-flight sends to complete.
    Sends,
    /// Waiting for consumers to leave their groups.
    Consumers,
    /// Waiting for producer groups to be unregistered.
    Producers,
    Closed,
}

impl Client {
    /// Starts a graceful shutdown: waits for in-flight sends, commits offsets and unregisters from brokers.
    /// [`Event::Closed`] follows within five seconds. New commands are refused from now on, but acks are still
    /// accepted.
    pub fn close(&mut self, now: Now) {
        if self.closing.is_none() {
            self.send_traces(now);
            self.commit_all(now);
            self.closing = Some(CloseState::Sends);
            self.timers.set(now.mono.plus_ms(CLOSE_TIMEOUT_MS), Timer::Close);
            self.fail_admin_calls(&closed_error());
        }
        self.process_pending(now);
    }

    /// Returns `true` once [`Event::Closed`] has been queued.
    pub fn is_closed(&self) -> bool {
        self.closing == Some(CloseState::Closed)
    }

    pub(super) fn advance_close(&mut self, now: Now) {
        if self.closing == Some(CloseState::Sends) && self.producers.is_idle() {
            self.closing = Some(CloseState::Consumers);
            for consumer in self.consumers.ids() {
                self.leave(now, consumer);
            }
        }
        if self.closing == Some(CloseState::Consumers) && self.consumers.have_all_left() {
            self.closing = Some(CloseState::Producers);
            self.unregister_producers(now);
        }
        if self.closing == Some(CloseState::Producers) && self.connections.is_idle() {
            self.finish_close(now);
        }
    }

    pub(super) fn on_close_timeout(&mut self, now: Now) {
        self.finish_close(now);
    }

    fn finish_close(&mut self, now: Now) {
        self.closing = Some(CloseState::Closed);
        if !IS_RAW_ONLY {
            self.abandon_combined(now);
        }
        for id in self.producers.ids() {
            self.finish_send(now, id, Err(closed_error()));
        }
        let consumers: Vec<ConsumerId> = self.consumers.active_and_leaving();
        self.events.extend(consumers.into_iter().map(|consumer| Event::Unsubscribed { consumer }));
        self.connections.shutdown(&mut self.timers, &closed_error());
        self.connections.failures.clear();
        self.connections.oneway_sent.clear();
        self.timers.clear();
        self.events.push_back(Event::Closed);
    }

    fn unregister_producers(&mut self, now: Now) {
        // Drop the remaining requests, such as heartbeats, because they would only delay the shutdown.
        self.connections.cancel_all();
        let addresses: Vec<_> = self.connections.connected().map(ToString::to_string).collect();
        let client_id = self.config.client_id.clone();
        for group in self.producers.groups() {
            for address in addresses.iter().filter(|address| self.heartbeats.is_registered(address)) {
                let request = Request::UnregisterClient {
                    client_id: &client_id,
                    producer_group: Some(&group),
                    consumer_group: None,
                };
                self.connections.send_request(
                    now.mono,
                    &mut self.timers,
                    address,
                    &request,
                    false,
                    self.config.request_timeout,
                    Urgency::Background,
                    Purpose::Leave(None),
                );
            }
        }
    }
}

fn closed_error() -> ClientError {
    ClientError::new(ErrorKind::Closed, "the client was closed before the operation completed")
}
