//! Stops a bulk load before it fills a broker's disk to the level at which the broker deletes unread messages.
//!
//! A broker measures its disk only in a retention run, so the growth of its log stands in for newer measurements.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use skylark_admin::operator::Cluster;
use skylark_admin::{CommandError, Invocation, Properties};
use skylark_core::config::{BrokerConfig, SETTINGS};
use skylark_core::retention::DiskSpace;
use skylark_core::settings::find;
use skylark_file_store::disk_limit::{self, Threshold};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until the disk of one of the brokers is close to its limit, and returns the cause and the remedy.
pub(super) async fn wait_for_limit(cluster: &Cluster) -> String {
    let watches = cluster.brokers().into_iter().map(async |it| (&it.name, watch(&cluster.cmd, &it.address).await));
    let mut watches: FuturesUnordered<_> = watches.collect();
    while let Some((name, result)) = watches.next().await {
        match result {
            Ok(percent) => {
                return format!(
                    "the disk of broker {name} is close to or above {percent}% full, where the broker deletes unread messages or refuses new ones; free disk space there"
                );
            }
            Err(error) => {
                tracing::warn!("cannot watch the disk of broker {name}: {error}; make sure that it has enough space");
            }
        }
    }
    std::future::pending().await
}

/// Waits until the disk of a broker is close to its limit, and returns the limit in percent.
async fn watch(cmd: &Invocation, address: &str) -> Result<u8, CommandError> {
    let mut config = BrokerConfig::default();
    for (key, value) in cmd.broker_settings(address).await? {
        // A value that only Apache's broker accepts leaves the default.
        if let Some(setting) = find(SETTINGS, &key) {
            let _ = (setting.set)(&mut config, &value);
        }
    }
    let percent = disk_limit::percent(&config.retention);
    let mut start = None;
    let mut last_growth = 0;
    loop {
        // The load itself reports a broker that does not respond.
        if let Some((space, log_bytes)) = cmd.runtime_info(address).await.ok().as_ref().and_then(parse_usage) {
            let (first_space, first_log_bytes) = *start.get_or_insert((space, log_bytes));
            let growth = log_bytes.saturating_sub(first_log_bytes);
            // Queue entries and the key index add up to a quarter.
            let free = space.free.min(first_space.free.saturating_sub(growth + growth / 4));
            let expected = 2 * growth.saturating_sub(last_growth);
            if Threshold::new(percent, first_space).missing_bytes(DiskSpace { free, ..space }, expected, growth) > 0 {
                return Ok(percent);
            }
            last_growth = growth;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the log's disk and the log's size in bytes from a broker's runtime info.
fn parse_usage(info: &Properties) -> Option<(DiskSpace, u64)> {
    let (total, free) = info.get("commitLogDirCapacity")?.strip_prefix("Total : ")?.split_once(", Free : ")?;
    let space =
        DiskSpace { total: parse_size(total).filter(|total| *total > 0)?, free: parse_size(free.strip_suffix('.')?)? };
    // Apache's broker reports -1 for an empty log.
    let offset = |key: &str| info.get(key).map(|value| value.parse::<u64>().unwrap_or(0));
    Some((space, offset("commitLogMaxOffset")?.saturating_sub(offset("commitLogMinOffset")?)))
}

/// Parses a size such as `1.5 GiB`.
fn parse_size(text: &str) -> Option<u64> {
    let (number, unit) = text.split_once(' ')?;
    let power = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"].iter().position(|name| *name == unit)?;
    Some((number.parse::<f64>().ok()? * 1024_f64.powi(power as i32)) as u64)
}
