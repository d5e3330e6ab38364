//! The operations on lite topics.

use serde_json::Value;
use skylark_admin::CommandError;
use skylark_core::wire::body::lite::{ListedLiteTopic, LiteLag};
use skylark_core::wire::light::LiteTopic;

use super::json::{Args, object};
use super::{Cluster, Result};

pub(super) async fn list(cluster: &Cluster, args: Args<'_>) -> Result<Value> {
    let invalid = |_| CommandError::Usage("invalid cursor: pass the next cursor of the previous page".into());
    let cursor = args.0["cursor"].as_str().map(str::parse).transpose().map_err(invalid)?;
    let limit = args.int("limit").unwrap_or_default();
    let page = cluster.lite_topics(args.text("topic"), args.text("prefix"), cursor, limit).await?;
    let row = |at: ListedLiteTopic| {
        object([
            ("name", at.name.into()),
            ("minOffset", at.min.into()),
            ("maxOffset", at.max.into()),
            ("lastStoredAt", at.last_stored.into()),
        ])
    };
    Ok(object([
        ("liteTopics", page.lite_topics.into_iter().map(row).collect()),
        ("total", page.total.into()),
        ("next", page.cursor.map(|cursor| cursor.to_string()).into()),
    ]))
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
    let row = |at: LiteLag| {
        object([("name", at.lite.into()), ("lag", at.lag.into()), ("oldestAt", at.oldest_unconsumed.into())])
    };
    let info = cluster.lite_group(args.text("group"), None).await?;
    Ok(object([("liteTopics", info.most_lagging.into_iter().map(row).collect())]))
}
