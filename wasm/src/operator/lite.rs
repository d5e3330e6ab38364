//! The operations on lite topics.

use serde_json::Value;
use skylark_admin::CommandError;
use skylark_core::wire::light::LiteTopic;

use super::json::{Args, Json, object};
use super::{Cluster, Result};

pub(super) async fn list(cluster: &Cluster, args: Args<'_>) -> Result<Value> {
    let invalid = |_| CommandError::Usage("invalid cursor: pass the next cursor of the previous page".into());
    let cursor = args.0["cursor"].as_str().map(str::parse).transpose().map_err(invalid)?;
    let limit = args.int("limit").unwrap_or_default();
    Ok(cluster.lite_topics(args.text("topic"), args.text("prefix"), cursor, limit).await?.to_json())
}

/// Describes a lite topic as a queue that `pull` and `offsetAt` can read.
pub(super) async fn queue(cluster: &Cluster, args: Args<'_>) -> Result<Value> {
    let topic = LiteTopic { parent: args.text("topic"), name: args.text("lite") };
    let broker = cluster.lite_broker()?;
    let source = cluster.lite_offsets(topic).await?.map(|stats| {
        let stored = object([("start", stats.min.into()), ("end", stats.max.into())]);
        object([
            ("broker", (*broker.name).into()),
            ("address", (*broker.address).into()),
            ("id", 0.into()),
            ("ranges", vec![stored.clone()].into()),
            ("stored", stored),
            ("lastStoredAt", stats.last_update.into()),
        ])
    });
    Ok(object([("topic", topic.queue().into()), ("sources", source.into_iter().collect())]))
}

pub(super) async fn lag(cluster: &Cluster, args: Args<'_>) -> Result<Value> {
    let info = cluster.lite_group(args.text("group"), None).await?;
    Ok(object([("liteTopics", info.most_lagging.to_json())]))
}
