//! The brokers on which a bridge has seen a source topic. The list shows that queues are missing even if the
//! NameServer does not report a broker that is down, because it is Apache's or has restarted.
//!
//! The saved form is `CLUSTER;ADDRESS,DAY,NAME;...`, with hashes of the cluster's and each master's address.

use alloc::format;
use alloc::string::String;

use skylark_core::sorted::Map;
use skylark_core::time::Unix;
use skylark_core::wire::body::TopicRoute;
use skylark_core::wire::lane::MAX_POSITION;

use crate::position::mix_text;

const DAY_MS: u64 = 86_400_000;
/// The absence after which a broker counts as retired. It exceeds the default retention.
const RETIRED_DAYS: u64 = 7;

#[derive(Debug)]
pub struct Sources {
    cluster: u32,
    brokers: Map<String, Source>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Source {
    address: u32,
    /// The day since which the route has omitted the broker, counted from the Unix epoch.
    absent_since: Option<u64>,
    /// Whether the broker was known before the current run.
    is_restored: bool,
}

impl Sources {
    pub fn new(cluster: &str) -> Self {
        Self { cluster: mix_text(0, cluster) as u32, brokers: Map::new() }
    }

    /// Adds the brokers of a saved list, unless it describes another cluster. [`Self::update`] must follow.
    pub fn restore(&mut self, text: &str) {
        let (mut entries, hash) = (text.split(';'), |text| u32::from_str_radix(text, 16).ok());
        if entries.next().and_then(hash) != Some(self.cluster) {
            return;
        }
        for entry in entries {
            let mut parts = entry.splitn(3, ',');
            if let (Some(address), Some(day), Some(name)) = (parts.next().and_then(hash), parts.next(), parts.next()) {
                self.brokers.insert(name.into(), Source { address, absent_since: day.parse().ok(), is_restored: true });
            }
        }
    }

    /// Records which brokers a route lists. A new name at the address of an absent broker replaces that broker.
    pub fn update(&mut self, route: &TopicRoute, now: Unix) {
        for queues in &route.queues {
            self.brokers.get_or_insert_with(queues.broker.clone(), Source::default);
        }
        for source in self.brokers.values_mut() {
            source.absent_since.get_or_insert(day(now));
        }
        for broker in &route.brokers {
            let address = mix_text(0, broker.master().unwrap_or(&broker.name)) as u32;
            let is_restored = self.brokers.get(&broker.name).is_some_and(|known| known.is_restored);
            self.brokers.retain(|_, other| is_restored || other.address != address);
            self.brokers.insert(broker.name.clone(), Source { address, absent_since: None, is_restored });
        }
    }

    pub fn remove(&mut self, broker: &str) {
        self.brokers.remove(broker);
    }

    pub fn remove_retired(&mut self, now: Unix) {
        self.brokers.retain(|_, it| it.absent_since.is_none_or(|since| day(now).saturating_sub(since) <= RETIRED_DAYS));
    }

    pub fn absent(&self) -> impl Iterator<Item = &String> {
        self.brokers.iter().filter(|(_, source)| source.absent_since.is_some()).map(|(name, _)| name)
    }

    /// Encodes as many brokers as fit in a marker.
    pub fn encode(&self) -> String {
        let mut text = format!("{:X}", self.cluster);
        for (name, source) in &self.brokers {
            let day = source.absent_since.map(|day| format!("{day}")).unwrap_or_default();
            let entry = format!(";{:X},{day},{name}", source.address);
            if text.len() + entry.len() <= MAX_POSITION && !name.contains(|c: char| c == ';' || c.is_control()) {
                text += &entry;
            }
        }
        text
    }
}

fn day(time: Unix) -> u64 {
    time.0.max(0) as u64 / DAY_MS
}
