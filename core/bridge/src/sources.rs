//! The brokers on which a bridge has seen a source topic. The list shows that queues are missing even if the
//! NameServer does not report a broker that is down, because it is Apache's or has restarted.
//!
//! The saved form is `CLUSTER[;REPORTED];ADDRESS,DAY[/REPLACED],NAME;...`, with hashes of the cluster's and each
//! master's address. The day is `x` for a *former* broker, which the list keeps because its lanes show what the mapping
//! has received.

use skylark_client_core::vec_map::VecMap;
use skylark_core::prelude::*;
use skylark_core::time::Unix;
use skylark_core::wire::lane::MAX_POSITION;

use crate::position::mix_text;
use crate::routes::Routes;

const DAY_MS: u64 = 86_400_000;
/// The absence after which a broker counts as retired. It exceeds the default retention.
const RETIRED_DAYS: u64 = 7;

#[derive(Debug)]
pub struct Sources {
    cluster: u32,
    brokers: VecMap<String, Source>,
    /// The newest [`Routes::replaced_at`] that needs no further report, or `None` before a new mapping's first route.
    reported_at: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Source {
    address: u32,
    /// The day since which the route has omitted the broker, counted from the Unix epoch.
    absent_since: Option<u64>,
    /// Whether the broker was known before the current run.
    is_restored: bool,
    /// Whether the broker was renamed, retired or replaced.
    is_former: bool,
    /// Whether the broker was seen under another address of the cluster, which may be another cluster.
    is_foreign: bool,
    /// The route's [`Routes::replaced_at`] when it last listed the broker.
    replaced_at: u64,
    /// Higher for a broker that a route first listed later, and 0 for a restored one.
    rank: usize,
}

impl Sources {
    pub fn new(cluster: &str) -> Self {
        Self { cluster: mix_text(0, cluster) as u32, brokers: VecMap::new(), reported_at: None }
    }

    /// Adds the brokers of a saved list. [`Self::update`] must follow.
    pub fn restore(&mut self, text: &str) {
        let mut entries = text.split(';');
        let hash = |text| u32::from_str_radix(text, 16).ok();
        let is_foreign = entries.next().and_then(hash) != Some(self.cluster);
        if !text.is_empty() {
            self.reported_at = Some(entries.clone().next().and_then(|at| at.parse().ok()).unwrap_or(0));
        }
        for entry in entries {
            let mut parts = entry.splitn(3, ',');
            if let (Some(address), Some(day), Some(name)) = (parts.next().and_then(hash), parts.next(), parts.next()) {
                let (day, replaced_at) =
                    day.split_once('/').map_or((day, 0), |(day, at)| (day, at.parse().unwrap_or(0)));
                let absent_since = day.parse().ok();
                let is_former = day == "x";
                let source = Source {
                    address,
                    absent_since,
                    is_restored: !is_former,
                    is_former,
                    is_foreign,
                    replaced_at,
                    rank: 0,
                };
                self.brokers.insert(name.into(), source);
            }
        }
    }

    /// Records which brokers a topic's route lists, and returns those that an operator has retired since the last call.
    /// A new name at the address of an absent broker replaces that broker. In a drain, it must also have the topic.
    pub fn update(&mut self, routes: &Routes, topic: &str, is_drain: bool, now: Unix) -> Vec<String> {
        let mut retired = Vec::new();
        let Some(route) = routes.get(topic) else { return retired };
        let rank = self.names().count() + 1;
        let mut newest = 0;
        for queues in &route.queues {
            let source =
                self.brokers.get_or_insert_with(queues.broker.clone(), || Source { rank, ..Source::default() });
            source.is_foreign = false;
            newest = newest.max(source.rank);
            source.is_former &= !is_drain;
        }
        for (name, source) in self.brokers.iter_mut() {
            source.absent_since.get_or_insert(day(now));
            source.is_former |= source.is_foreign || routes.new_name(name).is_some();
            let is_listed = route.queues.iter().any(|queues| queues.broker == *name);
            if !source.is_former && !is_listed && routes.replaced_at(topic, name) > source.replaced_at {
                source.is_former = true;
                retired.push(name.clone());
            }
            // A broker that was only seen absent has no known address. The NameServer drops it when a new name takes that.
            source.is_former |= source.address == 0 && !is_listed && source.rank < newest;
        }
        // The mapping may never have seen a replaced broker, or may know its successor under the same name.
        let replaced = routes.replaced(topic);
        for (name, at) in replaced {
            if self.reported_at.is_some_and(|reported_at| reported_at < *at) && !retired.contains(name) {
                retired.push(name.clone());
            }
        }
        self.reported_at = Some(replaced.iter().map(|(_, at)| *at).fold(self.reported_at.unwrap_or(0), u64::max));
        for (name, address) in routes.masters().iter().filter(|_| !is_drain) {
            if self.brokers.get(name).is_none() {
                self.brokers.values_mut().for_each(|it| it.is_former |= it.address == mix_text(0, address) as u32);
            }
        }
        for broker in &route.brokers {
            let address = mix_text(0, broker.master().unwrap_or(&broker.name)) as u32;
            let Source { is_restored, rank, .. } = self.brokers.get(&broker.name).copied().unwrap_or_default();
            for other in self.brokers.values_mut().filter(|other| other.absent_since.is_some() && !is_restored) {
                other.is_former |= broker.addresses.iter().any(|(_, at)| mix_text(0, at) as u32 == other.address);
            }
            let replaced_at = routes.replaced_at(topic, &broker.name);
            self.brokers
                .insert(broker.name.clone(), Source { address, is_restored, replaced_at, rank, ..Source::default() });
        }
        retired
    }

    pub fn retire(&mut self, broker: &str) {
        if let Some(source) = self.brokers.get_mut(broker) {
            source.is_former = true;
        }
    }

    /// Stops waiting for the brokers that have been absent for too long, and adds them to `retired`.
    pub fn retire_long_absent(&mut self, now: Unix, retired: &mut Vec<String>) {
        for (name, source) in self.brokers.iter_mut() {
            let is_due = source.absent_since.is_some_and(|since| day(now).saturating_sub(since) > RETIRED_DAYS);
            if is_due && !core::mem::replace(&mut source.is_former, true) {
                retired.push(name.clone());
            }
        }
    }

    /// Returns all brokers, including the former ones.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.brokers.keys()
    }

    /// Returns the brokers that the mapping waits for.
    pub fn absent(&self) -> impl Iterator<Item = &String> {
        self.names().filter(|name| self.is_gone(name) && !self.is_former(name))
    }

    /// Returns whether a broker is absent or former.
    pub fn is_gone(&self, broker: &str) -> bool {
        self.brokers.get(broker).is_some_and(|source| source.absent_since.is_some())
    }

    pub fn is_former(&self, broker: &str) -> bool {
        self.brokers.get(broker).is_some_and(|source| source.is_former)
    }

    /// Encodes as many brokers as fit in a marker, the former ones last.
    pub fn encode(&self) -> String {
        let mut text = match self.reported_at {
            Some(at @ 1..) => format!("{:X};{at}", self.cluster),
            _ => format!("{:X}", self.cluster),
        };
        let select = |is_former| self.brokers.iter().filter(move |(_, source)| source.is_former == is_former);
        for (name, source) in select(false).chain(select(true)) {
            let day = source.absent_since.map_or_default(|day| format!("{day}"));
            let entry = match source.replaced_at {
                _ if source.is_former => format!(";0,x,{name}"),
                0 => format!(";{:X},{day},{name}", source.address),
                at => format!(";{:X},{day}/{at},{name}", source.address),
            };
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
