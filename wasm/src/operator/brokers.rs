//! The operations on one server, which need no discovery.

use serde_json::Value;
use skylark_admin::Invocation;
use skylark_core::time::Unix;

use super::json::{Args, Json as _, object};
use super::{Result, finish};

/// Runs `getBrokerSettings`, `updateBrokerSettings`, `getBrokerHistory` or `listDepartedBrokers`.
pub(super) async fn run(operation: &str, args: Args<'_>, mut cmd: Invocation) -> Result<Value> {
    let address = args.text("address");
    cmd.flags.insert("brokerAddr".into(), address.into());
    let result = match operation {
        "getBrokerSettings" => object([("settings", cmd.broker_settings(address).await?.to_json())]),
        "updateBrokerSettings" => object([("servers", cmd.set_broker_settings(&args.attributes()).await?.into())]),
        "getBrokerHistory" => {
            object([("history", cmd.broker_history(address, args.0["since"].as_i64().map(Unix)).await?)])
        }
        _ => object([("brokers", cmd.departed_replicas().await?)]),
    };
    Ok(finish(result, &[], cmd.notes.take()))
}
