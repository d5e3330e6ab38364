//! Tells the streams of a topic which brokers it is on. One task per topic looks up the route, so idle streams stay asleep.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use skylark_http::placement::{FRESH_ROUTE_TTL, ROUTE_TTL, read_brokers};
use tokio::sync::watch;

use super::BrokerTopics;

/// Interval between the route lookups for one topic, in a cluster with several brokers.
const INTERVAL: Duration = Duration::from_secs(3);

/// The names of a topic's other brokers.
pub(super) type OtherBrokers = watch::Receiver<Vec<String>>;

/// The topics that have streams.
#[derive(Default)]
pub(super) struct RouteWatches(Mutex<HashMap<String, watch::Sender<Vec<String>>>>);

impl RouteWatches {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, watch::Sender<Vec<String>>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Starts watching a topic whose route has just been looked up.
pub(super) async fn subscribe(broker: &Arc<BrokerTopics>, topic: &str) -> OtherBrokers {
    let (receiver, sender) = {
        let mut watches = broker.watches.lock();
        let sender = watches.entry(topic.into()).or_insert_with(|| {
            let sender = watch::Sender::default();
            tokio::spawn(run(Arc::clone(broker), topic.into(), sender.clone()));
            sender
        });
        (sender.subscribe(), sender.clone())
    };
    refresh(broker, topic, &sender, ROUTE_TTL).await;
    receiver
}

async fn run(broker: Arc<BrokerTopics>, topic: String, sender: watch::Sender<Vec<String>>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        {
            let mut watches = broker.watches.lock();
            if sender.is_closed() {
                watches.remove(&topic);
                return;
            }
        }
        let is_alone = broker.routes.cluster(FRESH_ROUTE_TTL).await.is_ok_and(|cluster| cluster.brokers.len() <= 1);
        let max_age = if is_alone && sender.borrow().is_empty() { ROUTE_TTL } else { FRESH_ROUTE_TTL };
        refresh(&broker, &topic, &sender, max_age).await;
    }
}

async fn refresh(broker: &BrokerTopics, topic: &str, sender: &watch::Sender<Vec<String>>, max_age: Duration) {
    let Ok(Some(route)) = broker.routes.get(topic, max_age).await else { return };
    let mut names = read_brokers(&route);
    names.retain(|name| *name != broker.shared.name);
    sender.send_if_modified(|current| std::mem::replace(current, names) != *current);
}
