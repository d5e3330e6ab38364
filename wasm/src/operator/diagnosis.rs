//! The diagnosis of the cluster.

use serde_json::Value;
use skylark_admin::Invocation;
use skylark_admin::diagnosis::survey::{self, Expected};
use skylark_admin::diagnosis::{Problem, diagnose};

use super::json::{Args, object};

pub(super) async fn run(cmd: &Invocation, args: Args<'_>) -> Value {
    let expected =
        args.list("expect").map(|it| Expected { name: it.text("name").into(), address: it.text("address").into() });
    let diagnosis = diagnose(&survey::collect(cmd, &expected.collect::<Vec<_>>()).await);
    let list = |problems: &[Problem]| problems.iter().map(Problem::to_json).collect();
    object([
        ("status", diagnosis.health.name().into()),
        ("problems", list(&diagnosis.problems)),
        ("notes", list(&diagnosis.notes)),
    ])
}
