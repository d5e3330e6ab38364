//! The diagnosis of the cluster.

use std::time::Duration;

use js_sys::{Function, Promise};
use serde_json::Value;
use skylark_admin::Invocation;
use skylark_admin::diagnosis::survey::{self, Expected};
use skylark_admin::diagnosis::{Host, Problem, diagnose};
use wasm_bindgen::prelude::*;
use wasm_bindgen_futures::JsFuture;

use super::json::{Args, object};
use crate::commands::JsTransport;

#[wasm_bindgen]
extern "C" {
    #[wasm_bindgen(js_name = setTimeout)]
    fn set_timeout(callback: &Function, ms: u32);
}

impl Host for JsTransport {
    async fn sleep(&self, duration: Duration) {
        _ = JsFuture::from(Promise::new(&mut |resolve, _| set_timeout(&resolve, duration.as_millis() as u32))).await;
    }
}

pub(super) async fn run(cmd: &Invocation<JsTransport>, args: Args<'_>) -> Value {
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
