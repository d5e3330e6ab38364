//! Exposes the typed operations of `skylark_admin::operator` to JavaScript.
//!
//! Arguments and results are JSON in the shapes of `wasm/npm/src/operator/types.ts`, with times in Unix milliseconds.
//! The TypeScript validates the arguments.

mod brokers;
mod diagnosis;
mod groups;
mod json;
mod lite;
mod messages;
mod topics;
mod users;

use js_sys::{Array, Function};
use serde_json::Value;
use skylark_admin::operator::{Broker, Cluster, Definitions, EdgeState, Failure, UNCHANGED};
use skylark_admin::{CommandError, Invocation};
use wasm_bindgen::prelude::*;

use self::json::{Args, Json, object};
use crate::commands::{JsTransport, error_json};

type Result<T> = std::result::Result<T, CommandError>;

/// The operations whose result is incomplete while a known broker is down.
const NEED_ALL_BROKERS: &[&str] = &[
    "topicQueues",
    "describeTopic",
    "listGroups",
    "diagnoseGroups",
    "listProducers",
    "describeGroup",
    "planReset",
    "unsubscribe",
    "deadLetterQueues",
    "countDeadLetters",
    "query",
    "findDeferred",
    "outcomes",
    "listEdges",
];

/// Runs an operation. Returns its result with `failures` and `warnings`, or `{failure, usage, refusal}`. The bodies of
/// the messages in the result are appended to `bodies`. A resend calls `progress(resent, selected)`, and stops if that
/// returns true.
#[wasm_bindgen]
pub async fn operate(
    operation: String,
    args: String,
    namesrvs: Vec<String>,
    exchange: Function,
    bodies: Array,
    progress: Function,
) -> String {
    let invocation = || Invocation::new(JsTransport(exchange.clone()), namesrvs.clone(), None);
    let args = serde_json::from_slice(args.as_bytes()).unwrap_or_default();
    let result = match &*operation {
        "createUser" | "updateUser" | "deleteUser" | "disconnectUser" | "grant" | "revoke" => {
            users::change(&operation, Args(&args), &invocation).await
        }
        "getBrokerSettings" | "updateBrokerSettings" | "getBrokerHistory" | "listDepartedBrokers" => {
            brokers::run(&operation, Args(&args), invocation()).await
        }
        "apply" => apply(Args(&args), invocation()).await,
        "diagnose" => Ok(diagnosis::run(&invocation(), Args(&args)).await),
        _ => run(&operation, Args(&args), invocation(), &bodies, &progress).await,
    };
    result.unwrap_or_else(|error| error_json(&error)).to_string()
}

async fn apply(args: Args<'_>, invocation: Invocation) -> Result<Value> {
    let definitions = Definitions::parse(args.text("text"), &|name| args.0["env"][name].as_str().map(Into::into))?;
    let cluster = Cluster::discover(invocation, &[], None).await?;
    let changes = cluster.apply(&definitions, args.text("randomPassword"), &std::cell::Cell::new(0)).await?;
    Ok(finish(object([("changes", changes.into())]), &[], cluster.take_notes()))
}

async fn run(
    operation: &str,
    args: Args<'_>,
    invocation: Invocation,
    bodies: &Array,
    progress: &Function,
) -> Result<Value> {
    let mut cluster = connect(operation, args, invocation).await?;
    if args.flag("useReplicas") == Some(true) {
        cluster.use_replicas();
    }
    let cluster = &cluster;
    if NEED_ALL_BROKERS.contains(&operation) {
        cluster.require_absent().await;
    }
    let result = match operation {
        "topicQueues" => cluster.describe_topic(args.text("topic"), false).await.to_json(),
        "describeTopic" => cluster.describe_topic(args.text("topic"), true).await.to_json(),
        "planTopic" => topics::plan(cluster, args).await?,
        "applyTopic" => topics::apply(cluster, args).await?,
        "deleteTopic" => topics::delete(cluster, args).await?,
        "liteTopics" => lite::list(cluster, args).await?,
        "liteQueue" => lite::queue(cluster, args).await?,

        "liteLag" => lite::lag(cluster, args).await?,
        "listGroups" => groups::list(cluster).await,
        "diagnoseGroups" => groups::diagnose(cluster, args).await,
        "listProducers" => groups::producers(cluster).await,
        "describeGroup" => groups::describe(cluster, args).await,
        "unsubscribe" => {
            cluster.require_complete(UNCHANGED)?;
            cluster.unsubscribe(args.text("group"), args.text("topic")).await;
            changed(cluster)
        }
        "planGroup" => groups::plan(cluster, args).await?,
        "applyGroup" => groups::apply(cluster, args).await?,
        "planReset" => groups::plan_reset(cluster, args).await?,
        "applyReset" => groups::apply_reset(cluster, args).await,
        "deleteGroup" => groups::delete(cluster, args).await?,
        "deadLetterQueues" => messages::dead_letter_queues(cluster, args).await,
        "countDeadLetters" => messages::count_dead_letters(cluster).await?,
        "resend" => messages::resend(cluster, args, progress).await,
        "dismiss" => messages::dismiss(cluster, args).await,
        "nextOffset" => messages::next_offset(cluster, args).await?,
        "skip" => messages::skip(cluster, args).await?,
        "findDeferred" => messages::find_deferred(cluster, args).await,
        "locate" => messages::locate(cluster, args).await,
        "outcomes" => messages::outcomes(cluster, args).await,
        "pull" => messages::pull(cluster, args, bodies).await?,
        "storage" => messages::storage(cluster, args, bodies).await?,
        "offsetAt" => messages::offset_at(cluster, args).await?,
        "query" => messages::query(cluster, args, bodies).await?,
        "hasRoute" => object([("exists", cluster.has_route(args.text("topic")).await.into())]),
        "listUsers" => object([("users", cluster.users(None).await.to_json())]),
        "listEdges" => {
            object([("edges", cluster.edges(args.0["name"].as_str()).await.iter().map(EdgeState::to_json).collect())])
        }
        "forgetEdge" => {
            cluster
                .forget_edge(&(args.text("user").into(), args.text("subject").into(), args.text("name").into()))
                .await;
            changed(cluster)
        }
        _ => return Err(CommandError::Usage(format!("unknown operation {operation}"))),
    };
    // A change that fails halfway must still report the part that it completed.
    let has_progress =
        result["resent"].as_u64() > Some(0) || (operation == "applyReset" && result["queues"][0].is_object());
    if cluster.brokers().is_empty() && !has_progress {
        cluster.require_complete("")?;
    }
    Ok(finish(result, &cluster.failures(), cluster.take_notes()))
}

/// Uses the brokers in `known`, or else finds those named in `selected`, or those in the route of `routeOf`, or all.
async fn connect(operation: &str, args: Args<'_>, invocation: Invocation) -> Result<Cluster> {
    let broker = |at: Args<'_>| Broker { name: at.text("broker").into(), address: at.text("address").into() };
    let known: Vec<_> = args.list("known").map(broker).collect();
    if known.is_empty() && matches!(operation, "applyTopic" | "applyGroup") {
        Cluster::for_plan(invocation, &args.texts("selected")).await
    } else if known.is_empty() {
        Cluster::discover(invocation, &args.texts("selected"), args.0["routeOf"].as_str()).await
    } else {
        Ok(Cluster::with_brokers(invocation, known))
    }
}

fn finish(mut result: Value, failures: &[Failure], warnings: Vec<String>) -> Value {
    let failure = |at: &Failure| object([("server", (*at.server).into()), ("message", at.error.to_string().into())]);
    result["failures"] = failures.iter().map(failure).collect();
    if !warnings.is_empty() {
        result["warnings"] = warnings.into();
    }
    result
}

/// Returns the settings that the plan in `args` has for a broker. Fails unless the broker's `current` settings are
/// those that the plan started from, or those that an earlier attempt applied.
fn planned<'a>(args: Args<'a>, broker: &Broker, current: &Value) -> Result<Args<'a>> {
    let entry = args.list("brokers").find(|entry| entry.text("broker") == broker.name);
    let entry = entry.filter(|entry| entry.0["before"] == *current || entry.0["after"] == *current);
    entry.map(|entry| entry.get("after")).ok_or_else(|| {
        CommandError::Failed(format!(
            "nothing was changed, because the settings on {} have changed since the plan was made; review the change again",
            broker.name
        ))
    })
}

/// Returns a `ChangeResult` that names the brokers that have not failed.
fn changed(cluster: &Cluster) -> Value {
    object([("servers", cluster.broker_names().into())])
}
