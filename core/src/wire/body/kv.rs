//! Key-value bodies: a table of strings, and a NameServer's `kvConfig.json`, which has one table per namespace.

use super::object::{encode_object, objects};
use super::read_member;
use crate::ordered::OrdMap;
use crate::prelude::*;
use crate::wire::WireError;

objects! {
    /// A table of strings, `{"table":{"key":"value"}}`. Used for a broker's runtime info and a NameServer's
    /// ordered-topic configuration.
    KeyValues {
        /// The key-value pairs in wire order.
        entries: Vec<(String, String)> = "table",
    }
}

/// Encodes `kvConfig.json`, which maps each namespace to its keys and values.
pub fn encode_kv_config(table: &OrdMap<String, OrdMap<String, String>>) -> Vec<u8> {
    encode_object(|o| o.put("configTable", table))
}

/// Decodes `kvConfig.json`, calling `each` with every namespace, key and value. An error from `each` stops the
/// decoding.
pub fn kv_config(
    file: &[u8],
    mut each: impl FnMut(&str, &str, &str) -> Result<(), WireError>,
) -> Result<(), WireError> {
    read_member(file, "configTable", |r| r.object(|r, namespace| r.object(|r, key| each(&namespace, &key, &r.text()?))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kv_config_round_trips() {
        let file = br#"{"configTable":{"m":{"k":"v","l":""},"n":{"k":"w"}}}"#;
        let mut table = OrdMap::<String, OrdMap<String, String>>::new();
        let result = kv_config(file, |namespace, key, value| {
            table.entry(namespace.into()).or_default().insert(key.into(), value.into());
            Ok(())
        });
        assert_eq!((result, table.len()), (Ok(()), 2));
        assert_eq!(encode_kv_config(&table), file);
    }
}
