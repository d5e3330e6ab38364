//! Selects the settings of a native server's file that the development server (`npx skylark-mq up`) can honor.

use skylark_core::config::{BrokerConfig, SETTINGS};
use skylark_core::ordered::OrdMap;
use skylark_core::settings::{Property, find};
use skylark_core::text_encoding::{escape_line, normalize_newlines};

use super::{FileSchema, ParsedFile, accepts, apache_keys, env_name, invalid_value, parse};

/// The result of reading a file for the development server.
#[derive(Debug, Default)]
pub struct DevelopmentSettings {
    /// The valid settings to apply, by key.
    pub values: OrdMap<String, String>,
    pub warnings: Vec<String>,
    pub errors: Vec<String>,
}

/// Parses the contents of `file`. As on the native server, `SKYLARK_*` variables override the file.
pub fn read(text: &str, file: &str, variable: &dyn Fn(&str) -> Option<String>) -> DevelopmentSettings {
    let ParsedFile { settings, warnings, errors } = parse::<DevelopmentSettings>(&normalize_newlines(text), file);
    let mut result = DevelopmentSettings { values: OrdMap::new(), warnings, errors };
    for Property { line, key, value } in settings {
        result.set(&format!("{file}:{line}: {}", escape_line(&key)), &key, &value);
    }
    for setting in SETTINGS {
        let name = env_name(setting.key);
        if let Some(value) = variable(&name) {
            result.set(&name, setting.key, &value);
        }
    }
    result
}

impl DevelopmentSettings {
    fn set(&mut self, origin: &str, key: &str, value: &str) {
        let setting = find(SETTINGS, key);
        if let Some(setting) = setting
            && let Err(expected) = (setting.set)(&mut BrokerConfig::default(), value)
        {
            self.errors.push(invalid_value(origin, value, setting.secret, &expected));
        } else if let Some(reason) = limitation(key, setting.is_some_and(|setting| setting.live)) {
            self.warnings.push(format!("{origin} has no effect: the development server {reason}"));
        } else {
            self.values.insert(key.into(), value.into());
        }
    }
}

/// Returns the reason why the development server ignores a setting, or `None` if it honors the setting.
fn limitation(key: &str, is_live: bool) -> Option<&'static str> {
    Some(match key {
        "brokerClusterName"
        | "brokerName"
        | "initAuthenticationUser"
        | "innerClientAuthenticationCredentials"
        | "maxLogBytes"
        | "maxSubjectConnections"
        | "messageDelayLevel" => return None,
        "listenPort" => "takes its port from --broker-port",
        "storePathRootDir" => "takes its directory from --dir",
        "flushDiskType" => "flushes every send",
        "fileReservedTime" | "deleteWhen" => "does not delete its log by age; set a topic's retention, or maxLogBytes",
        "slaveTimeout" | "slaveReadEnable" | "haMaxGapNotInSync" => "has no replication",
        "frontDoor" => "has no front door",
        _ if is_live || key.starts_with("auth") || key.starts_with("token") => return None,
        _ if key.starts_with("tls.") => "has no TLS",
        _ if key.starts_with("bridge.") => "has no bridge",
        _ => "runs one broker on 127.0.0.1, with a fixed network and storage setup",
    })
}

impl FileSchema for DevelopmentSettings {
    const APACHE_KEYS: &'static [&'static str] = &[apache_keys::BROKER, apache_keys::NEVER_READ];

    fn keys() -> impl Iterator<Item = (&'static str, bool)> {
        SETTINGS.iter().map(|setting| (setting.key, setting.secret))
    }

    fn accepts(key: &str, value: &str) -> bool {
        accepts(SETTINGS, BrokerConfig::default(), key, value)
    }

    /// Only the native server has the table of `bridge.*` settings, so any of them may be a secret.
    fn is_secret(key: &str) -> Option<bool> {
        let is_bridge = key.to_ascii_lowercase().starts_with("bridge");
        find(SETTINGS, key).map(|setting| setting.secret).or(is_bridge.then_some(true))
    }
}
