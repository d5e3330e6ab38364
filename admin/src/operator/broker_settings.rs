//! Reads the settings of running brokers.

use skylark_core::wire::request::{Admin, Request};

use super::Cluster;
use crate::cluster::properties;

#[derive(Clone, Debug)]
pub struct BrokerSetting {
    pub broker: String,
    pub key: String,
    pub value: String,
    /// `default`, `configuration` or `runtime`. It is `unknown` for Apache's broker.
    pub source: String,
}

impl Cluster {
    /// Returns the settings that are in force on each broker.
    pub async fn broker_settings(&self) -> Vec<BrokerSetting> {
        let request = Request::Admin(Admin::Config);
        let mut settings = Vec::new();
        for (broker, response) in self.on_each(async |broker| self.request(broker, &request).await).await {
            let sources = response.field.as_deref().map(properties);
            for (key, value) in properties(&response.text()) {
                let source = match &sources {
                    Some(sources) => sources.get(&key).and_then(|source| source.as_str()).unwrap_or("default"),
                    None => "unknown",
                };
                let value = value.as_str().unwrap_or_default().into();
                settings.push(BrokerSetting { broker: broker.name.clone(), key, value, source: source.into() });
            }
        }
        settings
    }
}
