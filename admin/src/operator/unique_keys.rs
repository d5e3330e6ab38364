//! Detects repeated keys in a JSON document. `serde_json::Value` silently keeps the last one.

use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use skylark_core::ordered::OrdSet;

/// Deserializes from any JSON value in which no object has a key twice.
pub(super) struct UniqueKeys;

impl<'de> Deserialize<'de> for UniqueKeys {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self)
    }
}

impl<'de> Visitor<'de> for UniqueKeys {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self, A::Error> {
        let mut keys = OrdSet::new();
        while let Some(key) = map.next_key::<String>()? {
            if keys.contains(&key) {
                return Err(A::Error::custom(format!("duplicate key \"{key}\"")));
            }
            keys.insert(key);
            map.next_value::<Self>()?;
        }
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self, A::Error> {
        while items.next_element::<Self>()?.is_some() {}
        Ok(self)
    }

    fn visit_str<E>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_unit<E>(self) -> Result<Self, E> {
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use crate::operator::Definitions;

    #[test]
    fn definitions_with_a_repeated_key_are_refused() {
        let parse = |text: &str| Definitions::parse(text, &|_| None).err().map(|error| error.to_string());
        for (text, key) in [
            (r#"{"topics":{"audit":{"retention":"forever"},"audit":{"queues":2}}}"#, "audit"),
            (r#"{"topics":{"a":{}},"topics":{"b":{}}}"#, "topics"),
            (r#"{"topics":{"a":{"queues":1,"queue\u0073":2}}}"#, "queues"),
        ] {
            let error = parse(text).expect("a refusal");
            assert!(error.contains(&format!("duplicate key \"{key}\" at line 1")), "{error}");
        }
        assert_eq!(parse(r#"{"topics":{"a":{"queues":1},"b":{"queues":1,"type":null}}}"#), None);
    }
}
