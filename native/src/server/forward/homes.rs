//! Finds the broker that must store a lite message. Apache's producers send it to any broker that has its parent topic.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use skylark_core::record::batch;
use skylark_core::record::properties::{self, LITE_TOPIC};
use skylark_core::wire::body::placement::lite_broker;
use skylark_core::wire::request::SendMessage;
use tokio::time::Instant;

use super::directory::{DEFAULT_TOPIC, Directory, FRESH_ROUTE_TTL, MAX_ROUTES, MAX_TOPIC_BYTES, ROUTE_TTL};
use super::leader::BrokerEngine;

#[derive(Clone)]
pub(super) enum Home {
    Here,
    /// The broker with this name.
    Elsewhere(Arc<str>),
}

/// The homes of the parent topics that this broker has received lite messages for.
pub(super) struct Homes {
    engine: BrokerEngine,
    directory: Arc<Directory>,
    /// Each home with the time of its last lookup.
    known: Mutex<HashMap<String, (Instant, Home)>>,
}

impl Homes {
    pub(super) fn new(engine: &BrokerEngine, directory: &Arc<Directory>) -> Arc<Self> {
        Arc::new(Self { engine: Arc::clone(engine), directory: Arc::clone(directory), known: Mutex::default() })
    }

    fn known(&self) -> MutexGuard<'_, HashMap<String, (Instant, Home)>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns where a send belongs, or `None` if it must wait for [`Self::look_up`]. A home that is in use is refreshed in
    /// the background, so that an outage of the NameServers does not delay sends.
    pub(super) fn of(self: &Arc<Self>, send: &SendMessage<'_>) -> Option<Home> {
        if !is_lite(send) || send.topic.len() > MAX_TOPIC_BYTES {
            return Some(Home::Here);
        }
        let now = Instant::now();
        let mut known = self.known();
        let (checked_at, home) = known.get_mut(send.topic).filter(|(at, _)| now < *at + ROUTE_TTL)?;
        if now >= *checked_at + FRESH_ROUTE_TTL {
            *checked_at = now;
            tokio::spawn(Arc::clone(self).look_up(send.topic.into()));
        }
        Some(home.clone())
    }

    pub(super) async fn look_up(self: Arc<Self>, parent: String) {
        let (name, has_parent) =
            self.engine.read(|broker| (broker.config().name.clone(), broker.topic_config(&parent).is_some()));
        // The cache may predate the topic's latest change, which can give it another home.
        let mut route = self.directory.get(&parent, std::time::Duration::ZERO).await;
        if matches!(route, Ok(None)) && !has_parent {
            route = self.directory.route(DEFAULT_TOPIC).await;
        }
        // Without a route, a message stays here. If that is wrong, the NameServers report it once they are back.
        let route = route.ok().flatten();
        let home = route.as_deref().and_then(lite_broker).filter(|home| *home != name);
        let mut known = self.known();
        if known.len() >= MAX_ROUTES
            && let Some(evicted) = known.keys().next().cloned()
        {
            known.remove(&evicted);
        }
        known.insert(parent, (Instant::now(), home.map_or(Home::Here, |home| Home::Elsewhere(home.into()))));
    }
}

fn is_lite(send: &SendMessage<'_>) -> bool {
    let names_lite_topic = |text: &str| text.contains(LITE_TOPIC) && properties::get(text, LITE_TOPIC).is_some();
    names_lite_topic(send.properties)
        || send.batch && batch::entries(send.body).flatten().any(|entry| names_lite_topic(entry.properties))
}
