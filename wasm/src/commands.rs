//! Exposes mqadmin's commands, implemented in `skylark-admin`, to JavaScript.
//!
//! The TypeScript declarations are in `wasm/npm/src/wasm/admin.d.ts`. Arguments and results are small, so they are
//! passed as text.

use skylark_core::wire::reason::Reason;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use js_sys::{Function, Promise, Uint8Array};
use serde_json::{Value, json};
use skylark_admin::{COMMANDS, CommandError, CommandSpec, Exchange, FLAGS, Flag, Invocation, Transport};
use wasm_bindgen::prelude::*;
use wasm_bindgen_futures::JsFuture;

/// Sends frames through a JavaScript function: `(address, frame, isIsolated) => Promise<response>`.
pub(crate) struct JsTransport(pub Function);

impl Transport for JsTransport {
    fn suggests_flags(&self) -> bool {
        false
    }

    fn exchange<'a>(&'a self, address: &'a str, frame: Vec<u8>) -> Exchange<'a> {
        Box::pin(self.call(address, frame, false))
    }

    fn exchange_isolated<'a>(&'a self, address: &'a str, frame: Vec<u8>) -> Exchange<'a> {
        Box::pin(self.call(address, frame, true))
    }

    fn sleep(&self, duration: Duration) -> LocalBoxFuture<'_, ()> {
        let timer = Promise::new(&mut |resolve, _| set_timeout(&resolve, duration.as_millis() as u32));
        Box::pin(async { _ = JsFuture::from(timer).await })
    }
}

#[wasm_bindgen]
extern "C" {
    #[wasm_bindgen(js_name = setTimeout)]
    fn set_timeout(callback: &Function, ms: u32);
}

impl JsTransport {
    async fn call(&self, address: &str, frame: Vec<u8>, is_isolated: bool) -> Result<Vec<u8>, String> {
        let to_message = |error: JsValue| {
            let message = js_sys::Reflect::get(&error, &"message".into()).ok().and_then(|message| message.as_string());
            let message = message.unwrap_or_else(|| "the connection failed".into());
            // A message such as the gateway's close reason already ends with its remedy.
            if message.contains("; ") { message } else { message + "; check that the server is running and reachable" }
        };
        let frame = Uint8Array::from(&*frame);
        let promise = self.0.call3(&JsValue::NULL, &address.into(), &frame, &is_isolated.into()).map_err(to_message)?;
        let response = JsFuture::from(promise.unchecked_into::<Promise>()).await.map_err(to_message)?;
        Ok(response.unchecked_into::<Uint8Array>().to_vec())
    }
}

/// Runs a command. `flags` contains alternating names and values. Returns JSON: `{answer, planned, notes}` on success,
/// or `{failure, usage, refusal}`. `refusal` is present if a server refused a request.
#[wasm_bindgen]
pub async fn run(
    command: String,
    flags: Vec<String>,
    namesrvs: Vec<String>,
    dry_run: bool,
    exchange: Function,
) -> String {
    let mut invocation = Invocation { dry_run, ..Invocation::new(JsTransport(exchange), namesrvs, None) };
    invocation.flags.extend(flags.as_chunks().0.iter().map(|[name, value]| (name.clone(), value.clone())));
    let result = match invocation.run(&command).await {
        Ok(output) => {
            json!({ "answer": output.json(), "planned": invocation.planned.take(), "notes": invocation.notes.take() })
        }
        Err(error) => error_json(&error),
    };
    result.to_string()
}

pub(crate) fn error_json(error: &CommandError) -> Value {
    match error {
        CommandError::Refused(code, reason, message) => {
            let reason = reason.map(Reason::name);
            json!({ "failure": message, "refusal": { "code": code.0, "codeName": code.name(), "reason": reason } })
        }
        _ => json!({ "failure": error.to_string(), "usage": matches!(error, CommandError::Usage(_)) }),
    }
}

/// Returns a JSON array with the name, description and flags of each admin command. For a destructive command,
/// `destroys` names the flag that selects the data to destroy.
#[wasm_bindgen]
pub fn commands() -> String {
    let flag = |Flag { name, required, .. }| {
        let (_, value, about) = FLAGS.iter().find(|flag| flag.0 == name).copied().unwrap_or_default();
        json!({ "name": name, "value": value, "about": about, "required": required })
    };
    let command = |spec: &CommandSpec| {
        let flags: Vec<Value> = spec.flags().map(flag).collect();
        json!({ "name": spec.name, "about": spec.about, "flags": flags, "destroys": spec.destroys })
    };
    Value::Array(COMMANDS.iter().map(command).collect()).to_string()
}
