//! The broker settings that have one value per cluster, in its catalog.

use super::{BrokerConfig, FlushMode, SETTINGS};
use crate::settings;

pub const RETENTION: &str = "fileReservedTime";
pub const FLUSH_MODE: &str = "flushDiskType";
pub const TOPIC_CREATION: &str = "autoCreateTopicEnable";
pub const SHARED_SETTINGS: [&str; 3] = [RETENTION, FLUSH_MODE, TOPIC_CREATION];

pub fn is_shared(key: &str) -> bool {
    SHARED_SETTINGS.contains(&key)
}

/// Returns the value of a shared setting that wins if the brokers differ: the longest retention, the strictest flush, and
/// automatic topic creation, on which some producers already depend. Ignores invalid values.
pub fn prevailing<'a>(key: &str, values: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let setting = settings::find(SETTINGS, key)?;
    let rank = |value: &str| {
        let mut config = BrokerConfig::default();
        (setting.set)(&mut config, value).ok()?;
        Some(match key {
            RETENTION => (config.retention.hours(), config.retention.reserved_hours.is_none()),
            FLUSH_MODE => (0, config.flush == FlushMode::Sync),
            _ => (0, config.auto_create_topic),
        })
    };
    values.filter_map(|value| Some((rank(value)?, value))).max().map(|(_, value)| value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn safest_value_prevails() {
        for (key, values, expected) in [
            (RETENTION, &["720", "default", "1000", "x"][..], "1000"),
            (RETENTION, &["24", "default", "72"], "default"),
            (FLUSH_MODE, &["SYNC_FLUSH", "ASYNC_FLUSH"], "SYNC_FLUSH"),
            (TOPIC_CREATION, &["true", "false"], "true"),
        ] {
            assert_eq!(prevailing(key, values.iter().copied()), Some(expected));
        }
    }
}
