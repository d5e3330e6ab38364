//! The golden vectors, shared by the tests of frames, bodies and records.

use serde_json::Value;

const WIRE: &str = include_str!("../../../golden/remoting-vectors.json");
const STORE: &str = include_str!("../../../golden/store-vectors.json");

/// Returns the golden test vectors of the given kind from `remoting-vectors.json`.
pub(crate) fn vectors(kind: &str) -> Vec<Value> {
    let all: Value = serde_json::from_str(WIRE).expect("JSON");
    all["vectors"].as_array().expect("list").iter().filter(|v| v["kind"] == kind).cloned().collect()
}

/// Returns the golden test vector with the given id. Searches the wire protocol vectors first, then the store format
/// vectors.
pub(crate) fn vector(id: &str) -> Value {
    for text in [WIRE, STORE] {
        let all: Value = serde_json::from_str(text).expect("JSON");
        let found = all["vectors"].as_array().expect("list").iter().find(|v| v["id"] == id);
        if let Some(found) = found {
            return found.clone();
        }
    }
    panic!("no golden vector '{id}'");
}

/// Decodes a hexadecimal JSON string.
pub(crate) fn bytes(hex: &Value) -> Vec<u8> {
    let hex = hex.as_str().expect("hex text");
    (0..hex.len()).step_by(2).map(|i| u8::from_str_radix(&hex[i..i + 2], 16).expect("hex")).collect()
}
