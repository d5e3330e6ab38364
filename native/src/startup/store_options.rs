//! Derives the options of a broker's file store from its settings.

use std::path::Path;

use skylark_core::config::BrokerConfig;
use skylark_file_store::{self as store, OsFileSystem};
use skylark_store::index::IndexLayout;
use skylark_tools::terminal::CommandError;

/// Returns the options with which to open a broker's store. Fails, without changing the store, if its segments are too
/// large for `maxLogBytes`.
pub(super) fn for_broker(config: &BrokerConfig) -> Result<store::Options, CommandError> {
    let mut options = store::Options {
        segment_size: config.segment_size,
        index: None,
        // APFS is copy-on-write, so zeros do not make later flushes cheaper.
        zero_fill: config.acks_after_flush() && !cfg!(target_os = "macos"),
        delay_levels: config.delay_levels.clone(),
        raft: Some(config.raft.enabled),
    };
    if config.max_log_bytes > 0 {
        let existing = store::existing_segment_size(&OsFileSystem::default(), Path::new(&config.store_dir));
        let segment = existing.unwrap_or_else(|| config.new_segment_size(store::SEGMENT));
        let unusable = |reason| CommandError::Failed(format!("cannot use the store in {}: {reason}", config.store_dir));
        config.check_log_cap(segment, existing.is_none()).map_err(unusable)?;
        options.segment_size = config.segment_size.or(Some(segment));
        options.index = Some(IndexLayout::for_log(config.max_log_bytes));
    }
    Ok(options)
}
