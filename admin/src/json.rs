//! Builds JSON results. These functions compile to far less code than `json!` and derived serializers.

use serde_json::{Map, Value};

pub fn object<const N: usize>(mut fields: [(&str, Value); N]) -> Value {
    fn build(fields: &mut [(&str, Value)]) -> Value {
        let mut map = Map::new();
        for (key, value) in fields {
            map.insert((*key).into(), value.take());
        }
        Value::Object(map)
    }
    build(&mut fields)
}

/// Returns a `QueueRef`.
pub fn queue_ref(topic: &str, broker: &str, id: i32) -> Value {
    object([("topic", topic.into()), ("broker", broker.into()), ("id", id.into())])
}
