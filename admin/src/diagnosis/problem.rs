//! The findings of a diagnosis.

use serde_json::{Map, Value};

skylark_core::named_enum! {
    /// The state of a cluster, from best to worst.
    pub enum Health {
        Healthy = "healthy",
        /// No fault was found, but some servers could not be checked.
        Unknown = "unknown",
        Degraded = "degraded",
        /// No NameServer responds, or a cluster has no broker that accepts messages.
        Unavailable = "unavailable",
    }
}

#[derive(Clone, Debug)]
pub struct Problem {
    /// The best health that a cluster with this problem can have.
    pub health: Health,
    /// Whether an operator should look at it even though the cluster is healthy.
    pub is_warning: bool,
    /// A stable identifier for scripts, such as `no-master`.
    pub kind: &'static str,
    /// The server's address, or the name of the broker, cluster, bridge or group.
    pub subject: String,
    pub message: String,
    pub remedy: String,
    /// Values from the message, with which the console translates and links it.
    pub facts: Map<String, Value>,
}

impl Problem {
    pub(super) fn degraded(kind: &'static str, subject: &str, message: String, remedy: impl Into<String>) -> Self {
        let subject = subject.to_owned();
        let remedy = remedy.into();
        Self { health: Health::Degraded, is_warning: false, kind, subject, message, remedy, facts: Map::new() }
    }

    pub(super) fn with_health(self, health: Health) -> Self {
        Self { health, ..self }
    }

    pub(super) fn into_warning(self) -> Self {
        Self { health: Health::Healthy, is_warning: true, ..self }
    }

    pub(super) fn with(mut self, fact: &str, value: impl Into<Value>) -> Self {
        self.facts.insert(fact.into(), value.into());
        self
    }

    pub fn severity(&self) -> &'static str {
        match self.health {
            Health::Healthy if !self.is_warning => "info",
            Health::Healthy | Health::Unknown => "warning",
            Health::Degraded | Health::Unavailable => "error",
        }
    }

    /// Returns the object that `skylark status --json` prints, which is the npm package's type `Problem`.
    pub fn to_json(&self) -> Value {
        let mut json = self.facts.clone();
        for (key, text) in [
            ("status", self.health.name()),
            ("severity", self.severity()),
            ("kind", self.kind),
            ("subject", &self.subject),
            ("message", &self.message),
            ("remedy", &self.remedy),
        ] {
            json.insert(key.into(), text.into());
        }
        json.into()
    }
}
