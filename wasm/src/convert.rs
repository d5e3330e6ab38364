//! Converts options, values and errors between Rust and JavaScript.
//!
//! Offsets are `BigInt` values, and times are numbers in milliseconds. Errors are plain objects of the TypeScript type
//! `Failure`, which `wasm/npm/src/errors.ts` turns into error classes.

#[cfg(feature = "broker")]
use serde::Serialize;
#[cfg(feature = "broker")]
use serde::de::DeserializeOwned;
#[cfg(feature = "broker")]
use serde_wasm_bindgen::Serializer;
use wasm_bindgen::prelude::*;

/// An error to pass to JavaScript.
pub(crate) struct ErrorInfo<'a> {
    /// Selects the JavaScript error class.
    pub(crate) kind: &'static str,
    pub(crate) code: i32,
    pub(crate) code_name: &'a str,
    pub(crate) message: &'a str,
    pub(crate) retryable: bool,
    pub(crate) reason: Option<&'static str>,
    /// The broker that has the message of a failed send.
    pub(crate) stored_on: Option<&'a str>,
}

impl ErrorInfo<'_> {
    /// Returns a JavaScript error object for invalid use of the API.
    pub(crate) fn usage(message: &str) -> JsValue {
        ErrorInfo {
            kind: "usage",
            code: -1,
            code_name: "USAGE",
            message,
            retryable: false,
            reason: None,
            stored_on: None,
        }
        .to_js()
    }

    /// Creates the JavaScript object. The properties are set without `serde_wasm_bindgen`, which would make the client's module 3 KB larger.
    pub(crate) fn to_js(&self) -> JsValue {
        let object = js_sys::Object::new();
        let ErrorInfo { kind, code, code_name, message, retryable, reason, stored_on } = *self;
        for (name, value) in [
            ("kind", kind.into()),
            ("code", code.into()),
            ("codeName", code_name.into()),
            ("message", message.into()),
            ("retryable", retryable.into()),
            ("reason", reason.into()),
            ("storedOn", stored_on.into()),
        ] {
            // Setting a property of a new plain object cannot fail, so the result is ignored.
            let _ = js_sys::Reflect::set(&object, &JsValue::from(name), &value);
        }
        object.into()
    }
}

/// Deserializes options from JavaScript. Returns a usage error if they do not match `T`.
#[cfg(feature = "broker")]
pub(crate) fn from_js<T: DeserializeOwned>(value: JsValue) -> Result<T, JsValue> {
    serde_wasm_bindgen::from_value(value).map_err(|error| {
        let message = error.to_string();
        ErrorInfo::usage(&message)
    })
}

/// Serializes a value for JavaScript: maps become objects, 64-bit integers become `BigInt`, and `None` becomes
/// `undefined`.
#[cfg(feature = "broker")]
pub(crate) fn to_js<T: Serialize>(value: &T) -> JsValue {
    let serializer = Serializer::new().serialize_maps_as_objects(true).serialize_large_number_types_as_bigints(true);
    value.serialize(&serializer).unwrap_or_default()
}

/// Returns the message of a value that JavaScript threw.
pub(crate) fn error_message(error: &JsValue) -> String {
    js_sys::Reflect::get(error, &"message".into())
        .ok()
        .and_then(|message| message.as_string())
        .or_else(|| error.as_string())
        .unwrap_or_else(|| "unknown error".into())
}
