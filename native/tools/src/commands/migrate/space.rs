//! Predicts whether the remaining copies fit within the destination's `maxLogBytes`, at which a copy would pause.

use skylark_admin::operator::parse_records;
use skylark_core::ordered::OrdMap;
use skylark_core::settings::format_size;

use super::index::TopicIndex;
use super::inventory::{Master, count};
use super::report::Report;
use super::{Migration, Result, concurrently};

/// Warns of each broker that lacks the space for the copies that `indexes` have projected.
pub(super) async fn check(migration: &Migration, indexes: &[TopicIndex<'_>], report: &mut Report<'_>) -> Result<()> {
    let masters = &migration.destination.masters;
    if masters.values().all(|master| free_bytes(master).is_none()) {
        return Ok(());
    }
    let sizes = concurrently(indexes.iter().map(|index| sample_size(migration, index))).await?;
    let mut needed: OrdMap<String, u64> = OrdMap::new();
    for (TopicIndex { topic, projected, .. }, size) in indexes.iter().zip(sizes) {
        for (queue, first) in projected {
            *needed.entry(topic.target(queue).0).or_default() += size * count(&(*first..topic.queues[queue].end));
        }
    }
    for (name, needed) in needed {
        if let Some(free) = masters.get(&name).and_then(free_bytes).filter(|free| *free < needed) {
            let needed = format_size(needed);
            let free = format_size(free);
            report.warn(format!(
                "the copy would pause and fail, because it needs about {needed} on destination broker {name}, which has {free} left; raise its maxLogBytes"
            ));
        }
    }
    Ok(())
}

/// Returns the bytes that a broker with `maxLogBytes` has left for copies. It keeps 5% for producers.
fn free_bytes(master: &Master) -> Option<u64> {
    let limit = master.number("maxLogBytes").filter(|limit| *limit > 0)?;
    let used = master.number("commitLogMaxOffset")?.saturating_sub(master.number("commitLogMinOffset")?);
    Some((limit - limit / 20).saturating_sub(used))
}

/// Returns the mean size of the first records that a topic has yet to copy.
async fn sample_size(migration: &Migration, TopicIndex { topic, projected, .. }: &TopicIndex<'_>) -> Result<u64> {
    let Some((queue, first)) = projected.iter().find(|(queue, _)| topic.is_readable(queue)) else { return Ok(0) };
    let (bytes, _) = migration.source.read_page(&topic.name, queue, *first..topic.queues[queue].end).await?;
    Ok((bytes.len() / parse_records(&bytes)?.len().max(1)) as u64)
}
