//! The home of each parent's lite topics: the broker that registers the lowest [`LITE_SINCE`], and then the first by name.
//!
//! The rule does not depend on the order of registrations, so NameServers agree. The result is stored in the KV config,
//! so that it outlasts a restart while the home is down.

use skylark_core::backend::Table;
use skylark_core::ordered::OrdMap;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::wire::body::catalog::Row;
use skylark_core::wire::body::placement::{HOMES, LITE_SINCE, parse_home};
use skylark_core::wire::types::RegisterBroker;

use super::NameServer;

impl NameServer {
    /// Returns the home of a topic's lite topics. Apache's broker does not report its lite topics, so
    /// the home is unknown while such a broker has the topic and an earlier name.
    pub(super) fn home(&self, topic: &str) -> Option<&str> {
        let (_, home) = parse_home(self.kv.get(HOMES, topic)?)?;
        self.routes.first_unreporting_broker(topic).is_none_or(|unreporting| home <= unreporting).then_some(home)
    }

    pub(super) fn update_homes(&mut self, broker: &RegisterBroker) {
        let mut reported = OrdMap::new();
        for topic in &broker.topics {
            let since = topic.attributes.iter().find(|(name, _)| name == LITE_SINCE);
            reported.extend(since.and_then(|(_, since)| Some((&*topic.name, since.parse::<i64>().ok()?))));
        }
        if broker.id == 0 && broker.is_full == Some(true) {
            self.remove_homes(&broker.name, &|topic, since| reported.get(topic) != Some(&since));
        }
        for (topic, since) in reported {
            let is_home = self.kv.get(HOMES, topic).and_then(parse_home).is_none_or(|(home_since, home)| {
                // A renamed broker still has the system topic with its former name.
                let is_renamed =
                    since == home_since && !self.routes.has_broker(home) && self.routes.is_listed(home, &broker.name);
                is_renamed || (since, &*broker.name) < (home_since, home)
            });
            // A drain gives the new home a time just below that of the old one.
            let is_move = self.routes.has_topic(skylark_core::wire::names::DRAIN_TOPIC)
                && self.kv.get(HOMES, topic).and_then(parse_home).is_some_and(|(at, _)| at.abs_diff(since) == 1);
            if !is_move
                && let Some(home) =
                    self.home(topic).filter(|home| *home != broker.name && (is_home || broker.is_full == Some(false)))
            {
                let (broker, home) = if is_home { (home, &*broker.name) } else { (&*broker.name, home) };
                let event =
                    ServerEvent::LiteHomeBypassed { topic: topic.into(), broker: broker.into(), home: home.into() };
                self.out.extend(self.routes.has_broker(broker).then_some(Output::Event(event)));
            }
            if is_home && self.kv.put(HOMES, topic, &format!("{since}:{}", broker.name)).is_ok() {
                self.table_writer.mark_changed(Table::KvConfig);
            }
        }
    }

    /// Takes a parent's home from the catalog if that broker is down. A registered broker reports its homes itself.
    pub(super) fn apply_homes(&mut self, row: &Row) {
        let hosts = || row.hosts().filter_map(|(broker, since)| Some((since.0.parse::<i64>().ok()?, broker)));
        let known = self.kv.get(HOMES, &row.name).and_then(parse_home);
        // Without an entry, the broker may just not have reported the home yet.
        let is_outdated = known.is_some_and(|home| {
            !self.routes.has_broker(home.1) && row.entry(home.1).is_some() && hosts().all(|host| host != home)
        });
        let first = hosts().min().filter(|first| {
            is_outdated || !self.routes.has_broker(first.1) && known.is_none_or(|known| *first < known)
        });
        if is_outdated {
            self.remove_home(&row.name);
        }
        if first.is_some_and(|(since, home)| self.kv.put(HOMES, &row.name, &format!("{since}:{home}")).is_ok()) {
            self.table_writer.mark_changed(Table::KvConfig);
        }
    }

    /// Removes the homes on `broker` whose topic and time match `is_stale`.
    pub(super) fn remove_homes(&mut self, broker: &str, is_stale: &dyn Fn(&str, i64) -> bool) {
        let homes = self.kv.namespace(HOMES).into_iter().flatten();
        let stale = homes.filter(|(topic, value)| {
            parse_home(value).is_some_and(|(since, home)| home == broker && is_stale(topic, since))
        });
        let topics: Vec<String> = stale.map(|(topic, _)| topic.clone()).collect();
        for topic in topics {
            self.remove_home(&topic);
        }
    }

    pub(super) fn remove_home(&mut self, topic: &str) {
        if self.kv.delete(HOMES, topic) {
            self.table_writer.mark_changed(Table::KvConfig);
        }
    }
}
