//! Reads a topic's other brokers for a stream. For each, a task requests `?broker=NAME` with the client's own credentials,
//! and resumes that request until the broker has left the topic.
//!
//! Invariants:
//! - A stream gets only complete events, so a broker that fails does not interrupt the others.
//! - The client gets a warning when a broker cannot be read, and when one leaves (WEB-3).

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::future::join_all;
use hyper::body::Incoming;
use hyper::header::AUTHORIZATION;
use serde_json::{Value, json};
use skylark_core::wire::body::placement::{REPLACED_BROKERS, parse_replaced};
use skylark_http::params::{Start, StreamParams, Target};
use skylark_http::position::{MAX_BROKERS, Position, scope};
use skylark_http::{ApiError, Charge as _, remote};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::BrokerTopics;
use super::forward::encode;
use super::host::Host;
use super::route_watch::{self, OtherBrokers};
use super::upstream::{CLOSED, OPEN_TIMEOUT, OpenError, StreamClient, next_chunk};
use crate::server::http::peer::{Charge, Peer};

/// Maximum time for which a new stream waits for the end offsets of another broker.
const START_TIMEOUT: Duration = Duration::from_secs(3);
/// The bounds of the delay before a broker is asked again. The delay grows with the length of the outage.
const MIN_RETRY: Duration = Duration::from_millis(250);
const MAX_RETRY: Duration = Duration::from_secs(5);
/// Length of an outage at which the client gets a warning. A leadership transfer is shorter.
const WARNING_DELAY: Duration = Duration::from_secs(2);

/// The reason that a broker cannot be read.
type Failure = String;
type Update = remote::Update<Charge>;
type RemoteEvent = remote::RemoteEvent<Charge>;

/// The client's request, which each broker gets.
struct ClientRequest {
    broker: Arc<BrokerTopics>,
    upstream: StreamClient,
    topic: String,
    tags: Vec<String>,
}

/// One stream's readers of other brokers.
pub(in crate::server::http) struct Remotes {
    origin: Arc<ClientRequest>,
    names: OtherBrokers,
    /// The scopes of the brokers that have a task. A task returns its scope.
    followed: BTreeSet<u32>,
    tasks: JoinSet<u32>,
    positions: Arc<Positions>,
    /// Created with the first task, because most topics need none.
    updates: Option<(mpsc::Sender<Update>, mpsc::Receiver<Update>)>,
}

impl Remotes {
    pub(super) async fn new(
        Host { broker, peer, caller, .. }: &Host,
        target: &Target,
        params: &StreamParams,
    ) -> Box<Self> {
        let names = route_watch::subscribe(broker, &target.topic).await;
        let headers = params.authorization.iter().map(|value| (AUTHORIZATION, value.clone())).collect();
        let origin = Arc::new(ClientRequest {
            broker: Arc::clone(broker),
            upstream: StreamClient::new(&broker.forwarder, peer, caller, &headers),
            topic: target.topic.clone(),
            tags: params.tags.clone(),
        });
        Box::new(Self {
            origin,
            names,
            followed: BTreeSet::new(),
            tasks: JoinSet::new(),
            positions: Arc::default(),
            updates: None,
        })
    }

    fn current_names(&mut self) -> Result<Vec<String>, ApiError> {
        Some(self.names.borrow_and_update().clone()).filter(|names| names.len() < MAX_BROKERS).ok_or_else(|| {
            ApiError::conflict(format!(
                "a stream can read at most {MAX_BROKERS} brokers; open one with ?broker=NAME for each"
            ))
        })
    }

    fn spawn(&mut self, name: &str, position: Position, events: Option<Events>) {
        self.followed.insert(position.scope);
        let origin = Arc::clone(&self.origin);
        let updates = self.updates.get_or_insert_with(|| mpsc::channel(1)).0.clone();
        let positions = Arc::clone(&self.positions);
        let reader = RemoteReader { origin, name: name.into(), position, positions, updates, outage: None };
        self.tasks.spawn(reader.run(events, self.names.clone()));
    }
}

impl remote::Remotes<Charge> for Remotes {
    fn has_known(&self, wanted: u32) -> bool {
        let ClientRequest { broker, topic, .. } = &*self.origin;
        let retired = broker.engine.read(|broker| {
            let attributes = &broker.topic_config(topic)?.attributes;
            attributes.iter().find(|(name, _)| name == REPLACED_BROKERS).map(|(_, value)| value.clone())
        });
        let retired = retired.iter().flat_map(|list| list.split(';')).filter_map(parse_replaced).map(|(name, _)| name);
        self.names.borrow().iter().map(String::as_str).chain(retired).any(|name| scope(name, topic) == wanted)
    }

    async fn start(&mut self, position: &mut Position, from: Option<Start>) -> Result<(), ApiError> {
        let as_of = match from {
            None | Some(Start::First) => return Ok(()),
            Some(Start::Time(time)) => time.0,
            Some(Start::Last) => position.as_of,
        };
        let names = self.current_names()?;
        let origin = &self.origin;
        let starts = names.iter().map(|name| async move {
            // The brokers' clocks may differ, so the time is used only if the broker does not report its end.
            if matches!(from, Some(Start::Last))
                && let Ok(Ok((position, events))) = timeout(START_TIMEOUT, origin.open(name, "from=last")).await
            {
                return (position, Some(events));
            }
            (Position { as_of, ..Position::new(name, &origin.topic) }, None)
        });
        for (name, (start, events)) in names.iter().zip(join_all(starts).await) {
            position.others.insert(start.scope, start.clone());
            self.spawn(name, start, events);
        }
        Ok(())
    }

    fn follow_route(&mut self, position: &mut Position) -> Result<Option<Value>, ApiError> {
        lock(&self.positions).clone_from(&position.others);
        for name in self.current_names()? {
            let first = Position::new(&name, &self.origin.topic);
            if !self.followed.contains(&first.scope) {
                let start = position.others.entry(first.scope).or_insert(first);
                start.has_left = false;
                self.spawn(&name, start.clone(), None);
            }
        }
        let mut has_left = false;
        for other in position.others.values_mut().filter(|other| !self.followed.contains(&other.scope)) {
            has_left |= !std::mem::replace(&mut other.has_left, true);
        }
        if position.others.len() >= MAX_BROKERS {
            position.others.retain(|_, other| !other.has_left);
        }
        Ok(has_left.then(|| {
            let message = format!(
                "a broker no longer serves topic [{}]; if this stream was behind or disconnected, it may have missed \
                 messages there",
                self.origin.topic
            );
            json!({ "error": "broker_removed", "message": message })
        }))
    }

    async fn next(&mut self) -> Update {
        tokio::select! {
            // A task's last events must precede its end.
            biased;
            Ok(()) = self.names.changed() => Update::Route,
            Some(update) = async { self.updates.as_mut()?.1.recv().await } => update,
            Some(Ok(scope)) = self.tasks.join_next() => {
                self.followed.remove(&scope);
                Update::Route
            }
            else => std::future::pending().await,
        }
    }
}

/// The latest position on each other broker, by scope.
type Positions = Mutex<BTreeMap<u32, Position>>;

fn lock(positions: &Positions) -> MutexGuard<'_, BTreeMap<u32, Position>> {
    positions.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Follows the topic on one broker.
struct RemoteReader {
    origin: Arc<ClientRequest>,
    name: Arc<str>,
    position: Position,
    positions: Arc<Positions>,
    updates: mpsc::Sender<Update>,
    /// The start of the current outage, and whether the client has been warned.
    outage: Option<(Instant, bool)>,
}

impl RemoteReader {
    /// Reads until the broker both fails and is missing from the route. A restarted NameServer omits running brokers too.
    async fn run(mut self, mut events: Option<Events>, names: OtherBrokers) -> u32 {
        loop {
            let Err(cause) = self.read(events.take()).await;
            if names.borrow().iter().all(|name| **name != *self.name) {
                // Wait until the stream has taken the last event.
                drop(self.updates.reserve().await);
                return self.position.scope;
            }
            let (since, has_warned) = self.outage.get_or_insert_with(|| (Instant::now(), false));
            if since.elapsed() >= WARNING_DELAY && !std::mem::replace(has_warned, true) {
                let message =
                    format!("the messages on broker [{}] are delayed, and the stream keeps trying: {cause}", self.name);
                let warning = json!({ "error": "unavailable", "message": message, "broker": &*self.name });
                let _ = self.updates.send(Update::Failed(warning)).await;
            }
            sleep((since.elapsed() / 4).clamp(MIN_RETRY, MAX_RETRY)).await;
        }
    }

    async fn read(&mut self, events: Option<Events>) -> Result<Infallible, Failure> {
        let mut events = if let Some(events) = events { events } else { self.resume().await? };
        loop {
            let event = events.next().await?;
            self.position = event.position.clone();
            lock(&self.positions).insert(self.position.scope, self.position.clone());
            self.outage = None;
            // The stream aborts this task when it ends.
            let _ = self.updates.send(Update::Event(Arc::clone(&self.name), event)).await;
        }
    }

    async fn resume(&self) -> Result<Events, Failure> {
        // The broker may have the history of another one, and continues where the stream has stopped there.
        let mut position = Position { others: lock(&self.positions).clone(), ..self.position.clone() };
        position.others.remove(&position.scope);
        let start = format!("lastEventId={position}");
        Ok(timeout(OPEN_TIMEOUT, self.origin.open(&self.name, &start)).await.map_err(|_| "it did not respond")??.1)
    }
}

impl ClientRequest {
    /// Opens a stream on the broker `name` with the parameter `start`, and returns the position of its `start` event.
    async fn open(&self, name: &str, start: &str) -> Result<(Position, Events), Failure> {
        let mut uri = format!("/topics/{}?broker={}&{start}", encode(&self.topic), encode(name));
        uri.extend(self.tags.iter().map(|tag| format!("&tag={}", encode(tag))));
        let address = self.broker.forwarder.address_of(name).await?;
        let body = self.upstream.open(address, uri).await.map_err(|error| match error {
            OpenError::Unsent(error) => error.message,
            OpenError::NoResponse(error) => error.to_string(),
            OpenError::Refused(status, error) => {
                error.unwrap_or_default()["message"].as_str().map_or_else(|| status.to_string(), Into::into)
            }
        })?;
        let mut events = Events { body, peer: Arc::clone(&self.upstream.peer), chunk: Bytes::new() };
        Ok((events.next().await?.position.clone(), events))
    }
}

/// Splits a broker's response into events.
struct Events {
    body: Incoming,
    peer: Arc<Peer>,
    /// The input after the last event.
    chunk: Bytes,
}

impl Events {
    /// Returns the next event. An `end` event is an error.
    async fn next(&mut self) -> Result<Box<RemoteEvent>, Failure> {
        const NO_MEMORY: &str = "its next message exceeds the free buffer memory; if this persists, use ?broker=NAME";
        let mut bytes = BytesMut::new();
        let mut charge = self.peer.charge(0).ok_or(NO_MEMORY)?;
        while !bytes.ends_with(b"\n\n") {
            if self.chunk.is_empty() {
                self.chunk = next_chunk(&mut self.body).await?.ok_or(CLOSED)?;
            }
            let len = self.chunk.iter().position(|byte| *byte == b'\n').map_or(self.chunk.len(), |at| at + 1);
            if !charge.resize(bytes.len() + len) {
                return Err(NO_MEMORY.into());
            }
            bytes.extend_from_slice(&self.chunk.split_to(len));
        }
        let event = RemoteEvent::parse(bytes.freeze(), charge).ok_or("it sent a malformed event")?;
        if event.name == "end" {
            let error: Value = serde_json::from_slice(&[b"{", &event.fields[..]].concat()).unwrap_or_default();
            return Err(error["message"].as_str().unwrap_or_default().into());
        }
        Ok(Box::new(event))
    }
}
