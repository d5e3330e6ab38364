//! Generates the JSON codecs of bodies that are plain objects.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::{MAX_ENTRIES, try_push};
use crate::wire::WireError;
use crate::wire::json::{self, Reader};

/// A value that maps to JSON.
pub(super) trait Value: Sized {
    fn read(r: &mut Reader<'_>) -> Result<Self, WireError>;
    fn write(&self, out: &mut Vec<u8>);
    /// Returns whether an object omits a member with this value.
    fn is_absent(&self) -> bool {
        false
    }
}

/// Declares structs that map to JSON objects. Each field has the form `name: type = "jsonKey"`.
macro_rules! objects {
    ($($(#[$doc:meta])* $name:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty = $key:literal,)* })*) => { $(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct $name { $($(#[$field_doc])* pub $field: $type,)* }

        impl $name {
            pub fn encode(&self) -> Vec<u8> {
                let mut out = Vec::new();
                self.write(&mut out);
                out
            }

            pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
                Self::read(&mut Reader::new(bytes))
            }
        }

        impl Value for $name {
            fn read(r: &mut Reader<'_>) -> Result<Self, WireError> {
                let mut value = Self::default();
                r.object(|r, key| match &*key {
                    $($key => Value::read(r).map(|member| value.$field = member),)*
                    _ => r.skip(),
                })?;
                Ok(value)
            }

            fn write(&self, out: &mut Vec<u8>) {
                json::object(out, |o| { $(
                    if !self.$field.is_absent() {
                        o.with($key, |out| self.$field.write(out));
                    }
                )* });
            }
        }
    )* };
}
pub(super) use objects;

impl Value for String {
    fn read(r: &mut Reader<'_>) -> Result<Self, WireError> {
        r.string()
    }

    fn write(&self, out: &mut Vec<u8>) {
        json::string(out, self);
    }
}

impl Value for i64 {
    fn read(r: &mut Reader<'_>) -> Result<Self, WireError> {
        r.i64()
    }

    fn write(&self, out: &mut Vec<u8>) {
        json::int(out, *self);
    }
}

impl Value for bool {
    fn read(r: &mut Reader<'_>) -> Result<Self, WireError> {
        r.bool()
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(if *self { b"true" } else { b"false" });
    }
}

impl<T: Value> Value for Option<T> {
    fn read(r: &mut Reader<'_>) -> Result<Self, WireError> {
        if r.null() { Ok(None) } else { T::read(r).map(Some) }
    }

    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Some(value) => value.write(out),
            None => out.extend_from_slice(b"null"),
        }
    }

    fn is_absent(&self) -> bool {
        self.is_none()
    }
}

impl<T: Value> Value for Vec<T> {
    fn read(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let mut list = Self::new();
        r.list(|r| try_push(&mut list, T::read(r)?))?;
        Ok(list)
    }

    fn write(&self, out: &mut Vec<u8>) {
        json::list(out, self, |out, item| item.write(out));
    }
}

impl<T: Value> Value for BTreeMap<String, T> {
    fn read(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let mut map = Self::new();
        r.object(|r, key| {
            if map.len() >= MAX_ENTRIES {
                return Err(WireError::TooLong { item: "list length", max: MAX_ENTRIES });
            }
            map.insert(key.into_owned(), T::read(r)?);
            Ok(())
        })?;
        Ok(map)
    }

    fn write(&self, out: &mut Vec<u8>) {
        json::object(out, |o| {
            for (key, value) in self {
                o.with(key, |out| value.write(out));
            }
        });
    }
}
