//! Keeps one value per cluster of each shared setting, and one retention per topic (CAT-8).
//!
//! The first value is the safest among all nodes. A node with data that missed this step offers its own value later, and the
//! safer one prevails. Otherwise, only a request changes a value, and it does so for the whole cluster.

use skylark_core::config::shared::{SHARED_SETTINGS, prevailing};
use skylark_core::config::{BrokerConfig, SETTINGS};
use skylark_core::prelude::*;
use skylark_core::settings;
use skylark_core::topic_attributes::{TopicPolicy, set_retention};
use skylark_core::wire::body::catalog::{Kind, Row, SyncResponse, Text};
use skylark_store::Store;

use crate::Broker;

impl<S: Store> Broker<S> {
    /// Notes which shared settings the copy does not have yet. Runs at startup.
    pub(super) fn prepare_offers(&mut self) {
        self.catalog.started_empty = self.local().names(Kind::Topic).is_empty();
        // A broker that ran Skylark 0.2 is listed without the values that it could not apply.
        let rows = SHARED_SETTINGS.into_iter().filter_map(|key| self.tables.catalog.get(Kind::Setting, key));
        let mut defined = rows.filter(|row| row.definition.is_some());
        self.catalog.lacks_shared_value = defined.any(|row| row.value(&self.config.name).is_none());
        self.catalog.offers = SHARED_SETTINGS.map(|key| (key.into(), String::new())).into();
        self.update_offers();
        self.catalog.offers.retain(|(_, value)| !value.is_empty());
    }

    /// Offers this broker's current value of each shared setting for which the copy gives it none.
    pub(super) fn update_offers(&mut self) {
        for (key, value) in &mut self.catalog.offers {
            if self.tables.catalog.get(Kind::Setting, key).is_none_or(|row| row.value(&self.config.name).is_none()) {
                *value = setting_text(&self.config, key);
            }
        }
    }

    /// Returns whether `row` only confirms a value that this broker has reported. The broker may have a later one by now.
    pub(super) fn confirms_own_setting(&mut self, row: &Row) -> bool {
        let is_for_row = |(key, _): &mut (String, Text)| row.kind == Kind::Setting && *key == row.name;
        let reported: Vec<_> = self.catalog.reported_settings.extract_if(.., is_for_row).collect();
        reported.iter().any(|(_, value)| Some(value) == row.definition.as_ref())
    }

    /// Drops the offers that the cluster's values have caught up with. `is_current` means that a NameServer has the same copy.
    pub(super) fn drop_settled_offers(&mut self, is_current: bool) {
        let catalog = &self.tables.catalog;
        let is_founder = self.catalog.is_founder();
        self.catalog.offers.retain(|(key, offer)| {
            let row = catalog.get(Kind::Setting, key);
            // This node is in time for the first value. If a command sets that, no offer may undo it.
            let Some(value) = row.and_then(|row| row.definition.as_ref()) else { return !is_current };
            row.is_some_and(|row| row.value(&self.config.name).is_none())
                || is_founder && prevailing(key, [&**offer, &*value.0].into_iter()) != Some(&value.0)
        });
    }

    pub(super) fn shared_values(&self) -> Vec<(String, String)> {
        SHARED_SETTINGS.map(|key| (key.into(), setting_text(&self.config, key))).into()
    }

    /// Gives each shared setting the value that prevails among its row and the nodes. Runs on the owner.
    pub(super) fn settle_shared_settings(&mut self, response: &SyncResponse) {
        for key in SHARED_SETTINGS {
            let mut draft = self.tables.catalog.draft(Kind::Setting, key);
            let is_first = draft.definition.is_none();
            // The first value needs all nodes, because one of Skylark 0.2 would apply a shorter retention at once.
            let offers = if is_first { &response.values } else { &response.offers };
            let offered = offers.iter().filter(|(name, _)| name == key).map(|(_, value)| &**value);
            let has_offers = offered.clone().next().is_some();
            if is_first && !has_offers {
                continue;
            }
            let known: Vec<Text> = draft.variants().filter_map(|value| value.clone()).collect();
            let fills_gap = has_offers && draft.values.values().any(Option::is_none);
            let values = known.iter().map(|value| &*value.0).chain(offered);
            let Some(value) = prevailing(key, values).map(Text::from) else { continue };
            if is_first || fills_gap || known.iter().any(|known| *known != value) {
                draft.set_all(Some(&value));
                self.write_or_log(draft);
            }
        }
    }

    /// Takes a topic's retention from a row that another broker's report has changed.
    pub(super) fn follow_retention(&mut self, old: Option<&Row>, new: &Row) {
        let retention_in = |row: &Row| row.value(&self.config.name).and_then(Text::retention);
        let (Some(topic), Some(wanted)) = (self.tables.topics.get(&new.name), retention_in(new)) else { return };
        let own = TopicPolicy::of(&topic.config.attributes).retention();
        // A change that this broker has yet to report stays, and then becomes the cluster's.
        let is_outdated = match old.and_then(retention_in) {
            Some(before) => own == before,
            None => !own.is_set() || wanted.covers(own, self.default_retention_ms()),
        };
        if own != wanted && is_outdated && !self.is_slave() {
            let mut config = topic.config.clone();
            set_retention(&mut config.attributes, wanted);
            self.set_topic(self.now, config);
        }
    }
}

fn setting_text(config: &BrokerConfig, key: &str) -> String {
    settings::find(SETTINGS, key).map_or_default(|setting| (setting.get)(config))
}
