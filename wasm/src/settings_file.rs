//! Exposes the parser of the native server's settings files to the development server.

use js_sys::Reflect;
use serde_json::json;
use skylark_admin::settings_file::development::{self, DevelopmentSettings};
use wasm_bindgen::prelude::*;

/// Parses the contents of `file` and the variables in the object `env`. Returns `{values, warnings, errors}` as JSON.
#[wasm_bindgen(js_name = readSettings)]
pub fn read_settings(text: &str, file: &str, env: &JsValue) -> String {
    let variable = |name: &str| Reflect::get(env, &name.into()).ok()?.as_string();
    let DevelopmentSettings { values, warnings, errors } = development::read(text, file, &variable);
    json!({ "values": serde_json::Value::from_iter(values), "warnings": warnings, "errors": errors }).to_string()
}
