//! Reads arguments. These functions compile to far less code than derived deserializers.

use serde_json::Value;
pub(super) use skylark_admin::json::{Json, Queue, object};

/// A JSON object of arguments. A missing field reads as empty.
#[derive(Clone, Copy)]
pub(super) struct Args<'a>(pub &'a Value);

impl<'a> Args<'a> {
    pub(super) fn get(self, key: &str) -> Self {
        Self(&self.0[key])
    }

    pub(super) fn text(self, key: &str) -> &'a str {
        self.0[key].as_str().unwrap_or_default()
    }

    pub(super) fn number(self, key: &str) -> i64 {
        self.0[key].as_i64().unwrap_or_default()
    }

    pub(super) fn int(self, key: &str) -> Option<i32> {
        self.0[key].as_i64()?.try_into().ok()
    }

    pub(super) fn flag(self, key: &str) -> Option<bool> {
        self.0[key].as_bool()
    }

    pub(super) fn list(self, key: &str) -> impl Iterator<Item = Self> + use<'a> {
        self.0[key].as_array().map_or(&[][..], Vec::as_slice).iter().map(Self)
    }

    pub(super) fn texts(self, key: &str) -> Vec<String> {
        self.list(key).filter_map(|item| item.0.as_str()).map(Into::into).collect()
    }

    /// Returns the `attributes` field.
    pub(super) fn attributes(self) -> Vec<(String, String)> {
        let entries = self.0["attributes"].as_object().into_iter().flatten();
        entries.map(|(name, value)| (name.clone(), value.as_str().unwrap_or_default().into())).collect()
    }
}
