//! The KV config: namespaced key-value pairs that admin tools set, and that brokers and clients read. It is stored in
//! Apache RocketMQ's `kvConfig.json` format.
//!
//! Invariant: the table's size is limited (SEC-10).

use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::wire::WireError;
use skylark_core::wire::body::kv::{encode_kv_config, kv_config};
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Refusal;

/// The namespace that maps each ordered topic to its queue count on each broker.
pub const ORDER: &str = "ORDER_TOPIC_CONFIG";
/// Limits on the number of keys, and on the total size of all namespaces, keys and values.
const MAX_KEYS: usize = 100_000;
const MAX_BYTES: usize = 16 << 20;

/// The key-value pairs of one namespace.
pub type Namespace = OrdMap<String, String>;

/// The KV config table.
#[derive(Debug, Default)]
pub struct Kv {
    table: OrdMap<String, Namespace>,
    keys: usize,
    bytes: usize,
}

impl Kv {
    /// Parses the contents of `kvConfig.json`.
    pub fn decode(file: &[u8]) -> Result<Self, WireError> {
        let mut kv = Self::default();
        kv_config(file, |namespace, key, value| {
            kv.put(namespace, key, value).map_err(|_| WireError::TooLong { item: "KV config table", max: MAX_KEYS })
        })?;
        Ok(kv)
    }

    /// Serializes the table as `kvConfig.json`.
    pub fn encode(&self) -> Vec<u8> {
        encode_kv_config(&self.table)
    }

    /// Sets a key. Fails if the namespace or key is empty, or if the table would exceed its limits.
    pub fn put(&mut self, namespace: &str, key: &str, value: &str) -> Result<(), Refusal> {
        let old = self.get(namespace, key).map(str::len);
        let key_bytes = namespace.len() + key.len();
        let bytes = self.bytes + value.len() + old.map_or(key_bytes, |_| 0) - old.unwrap_or(0);
        let keys = self.keys + usize::from(old.is_none());
        if namespace.is_empty() || key.is_empty() {
            return Err(Refusal::new(
                Code::SYSTEM_ERROR,
                "namespace or key is null: a key-value entry needs both a namespace and a key",
            ));
        }
        if keys > MAX_KEYS || bytes > MAX_BYTES {
            let reason = "the KV config table is full; delete some keys (mqadmin deleteKvConfig)";
            return Err(Refusal::new(Code::SYSTEM_ERROR, reason));
        }
        self.table.entry(namespace.to_owned()).or_default().insert(key.to_owned(), value.to_owned());
        self.keys = keys;
        self.bytes = bytes;
        Ok(())
    }

    /// Deletes a key and returns whether it existed.
    pub fn delete(&mut self, namespace: &str, key: &str) -> bool {
        let Some(keys) = self.table.get_mut(namespace) else { return false };
        let Some(value) = keys.remove(key) else { return false };
        if keys.is_empty() {
            self.table.remove(namespace);
        }
        self.keys -= 1;
        self.bytes -= namespace.len() + key.len() + value.len();
        true
    }

    pub fn get(&self, namespace: &str, key: &str) -> Option<&str> {
        self.namespace(namespace)?.get(key).map(String::as_str)
    }

    /// Returns the entries of `namespace`, or `None` if it has none.
    pub fn namespace(&self, namespace: &str) -> Option<&Namespace> {
        self.table.get(namespace)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn apache_file_format_round_trips() {
        let file = br#"{"configTable":{"ORDER_TOPIC_CONFIG":{"T":"broker-a:4;broker-b:4"},"n s":{"a\"":"1","b":""}}}"#;
        let kv = Kv::decode(file).expect("valid file");
        assert_eq!(kv.get(ORDER, "T"), Some("broker-a:4;broker-b:4"));
        assert_eq!(core::str::from_utf8(&kv.encode()), core::str::from_utf8(file));
        assert!(Kv::decode(b"{\"configTable\":{").is_err());
    }

    #[test]
    fn size_is_limited_and_deletes_free_capacity() {
        // This test covers guarantee SEC-10.
        let mut kv = Kv::default();
        let big = "x".repeat(MAX_BYTES / 4);
        for key in ["a", "b", "c"] {
            kv.put("n", key, &big).expect("within the limit");
        }
        assert!(kv.put("n", "d", &big).is_err());
        kv.put("n", "a", "small").expect("a smaller value");
        kv.put("n", "d", &big).expect("capacity was freed");
        kv.delete("n", "b");
        kv.delete("n", "b");
        kv.put("n", "e", &big).expect("capacity was freed");
        for key in ["a", "c", "d", "e"] {
            kv.delete("n", key);
        }
        assert_eq!((kv.keys, kv.bytes, kv.namespace("n")), (0, 0, None));
        assert!(kv.put("", "k", "v").is_err() && kv.put("n", "", "v").is_err());
    }
}
