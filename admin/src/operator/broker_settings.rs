//! Reads and changes the settings of running brokers.

use skylark_core::wire::request::{Admin, Body, Request};

use super::{Cluster, Result};
use crate::Invocation;
use crate::discovery::fan_out::{FanOut, Scope};
use crate::discovery::reads::properties;

#[derive(Clone, Debug)]
pub struct BrokerSetting {
    pub broker: String,
    pub key: String,
    pub value: String,
    /// `default`, `configuration` or `runtime`. It is `unknown` for Apache's broker.
    pub source: String,
}

impl Cluster {
    /// Changes settings on all brokers. Returns the running brokers, which have the change.
    pub async fn set_broker_settings(&self, changes: &[(String, String)]) -> Result<Vec<String>> {
        self.cmd.set_broker_settings(changes).await
    }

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

impl Invocation {
    /// Changes settings on all selected brokers, or none of the settings. Returns the brokers that have the change.
    pub async fn set_broker_settings(&self, changes: &[(String, String)]) -> Result<Vec<String>> {
        let lines: Vec<_> = changes.iter().map(|(key, value)| format!("{key}={value}\n")).collect();
        let text = lines.concat();
        let request = Request::Admin(Admin::UpdateConfig { properties: Body(text.as_bytes()) });
        let mut fan_out = FanOut::to_brokers(self).await?;
        let mut reached = Vec::new();
        fan_out.use_catalog(self, Scope::Settings).await?;
        for target in std::mem::take(&mut fan_out.targets) {
            match fan_out.send(self, &target.address, &request).await {
                Ok(()) => reached.push(target.name),
                Err(error) => fan_out.miss(target, error),
            }
        }
        let keys: Vec<_> = changes.iter().map(|(key, _)| &**key).collect();
        fan_out.finish(self, &format!("the change of {}", keys.join(", ")), &mut reached).await?;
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
