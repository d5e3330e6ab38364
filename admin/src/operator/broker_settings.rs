//! Reads and changes the settings of running brokers.

use skylark_core::wire::request::{Admin, Body, Request};

use super::{Cluster, Result};
use crate::Invocation;
use crate::discovery::fan_out::FanOut;
use crate::transport::parse_properties;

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
            let sources = response.field.as_deref().map(parse_properties);
            for (key, value) in response.settings() {
                let source = sources.as_ref().map_or("unknown", |all| all.get(&key).map_or("default", String::as_str));
                settings.push(BrokerSetting { broker: broker.name.clone(), key, value, source: source.into() });
            }
        }
        settings
    }
}

impl Invocation {
    /// Changes settings on all selected brokers, or none of the settings. Returns the brokers that have the change.
    pub async fn set_broker_settings(&self, changes: &[(String, String)]) -> Result<Vec<String>> {
        let lines: Vec<_> = changes.iter().map(|(key, value)| format!("{key}={value}\n")).collect();
        let text = lines.concat();
        let request = Request::Admin(Admin::UpdateConfig { properties: Body(text.as_bytes()) });
        let keys: Vec<_> = changes.iter().map(|(key, _)| &**key).collect();
        let change = format!("the change of {}", keys.join(", "));
        let send = async |fan_out: &FanOut, address: &str| fan_out.send(self, address, &request).await;
        let reached = FanOut::for_settings(self).await?.run(self, &change, send).await?;
        for (key, value) in changes {
            if key == "fileReservedTime" && value != "default" || key == "cleanFileForciblyEnable" && value == "true" {
                self.note(format!(
                    "warning: with {key}={value}, a broker also deletes unread messages; the value `default` keeps them"
                ));
            }
        }
        Ok(reached)
    }
}
