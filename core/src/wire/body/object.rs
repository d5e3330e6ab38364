//! Generates the JSON codecs of bodies that are plain objects.
//!
//! A member has the form `field = "key"`, and members are written in the listed order. Options can follow the key:
//!
//! | Option | Effect |
//! |---|---|
//! | `[read = f]` | Reads the value with `f(reader)` instead of [`Value::read`] |
//! | `[write = f]` | Writes or omits the member with `f(object, key, &value)` instead of [`Object::put`] |
//!
//! With `"key" | "alias"`, the decoder accepts either key.

use super::{MAX_ENTRIES, try_push};
use crate::ordered::OrdMap;
use crate::prelude::*;
use crate::sorted;
use crate::wire::WireError;
use crate::wire::json::{self, Object, Reader};

/// A value that maps to JSON.
pub(super) trait Value: Sized {
    fn read(r: &mut Reader<'_>) -> Result<Self, WireError>;
    fn write(&self, out: &mut Vec<u8>);
    /// Returns whether an object omits a member with this value.
    fn is_absent(&self) -> bool {
        false
    }
}

/// Declares structs that map to JSON objects, with [`members!`] and [`codecs!`]. Each field also has a type.
macro_rules! objects {
    ($($(#[$doc:meta])* $name:ident {
        $($(#[$field_doc:meta])* $field:ident: $type:ty = $key:literal $([$($option:tt)*])*,)*
    })*) => { $(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct $name { $($(#[$field_doc])* pub $field: $type,)* }

        $crate::wire::body::object::members!($name, Self::default(), { $($field = $key $([$($option)*])*,)* });
        $crate::wire::body::object::codecs!($name);
    )* };
}

/// Implements [`Value`] for an existing struct. `$defaults` has the values of missing members.
macro_rules! members {
    ($name:ty, $defaults:expr, { $(
        $field:ident $(.$inner:tt)? = $key:literal $(| $alias:literal)?
        $([read = $read:path])? $([write = $write:path])?,
    )* }) => { const _: () = {
        use $crate::wire::{WireError, body::object, json};

        impl object::Value for $name {
            fn read(r: &mut json::Reader<'_>) -> Result<Self, WireError> {
                object::read_object!(r, $defaults, { $($field $(.$inner)? = $key $(| $alias)? $([read = $read])?,)* })
            }

            fn write(&self, out: &mut Vec<u8>) {
                json::object(out, |o| {
                    $(object::first!($($write,)? json::Object::put)(o, $key, &self.$field $(.$inner)?);)*
                });
            }
        }
    }; };
}

/// Reads the listed members of an object into `$defaults`, and skips all others.
macro_rules! read_object {
    ($r:expr, $defaults:expr, { $($field:ident $(.$inner:tt)? = $($key:literal)|+ $([read = $read:path])?,)* }) => {{
        use $crate::wire::body::object;

        let mut value = $defaults;
        let result = $r.object(|r, key| {
            match &*key {
                $($($key)|+ => value.$field $(.$inner)? = object::first!($($read,)? object::Value::read)(r)?,)*
                _ => r.skip()?,
            }
            Ok(())
        });
        result.map(|()| value)
    }};
}

/// Adds the methods `encode` and `decode` to a [`Value`].
macro_rules! codecs {
    ($name:ty) => {
        impl $name {
            pub fn encode(&self) -> Vec<u8> {
                let mut out = Vec::new();
                $crate::wire::body::object::Value::write(self, &mut out);
                out
            }

            pub fn decode(bytes: &[u8]) -> Result<Self, $crate::wire::WireError> {
                $crate::wire::body::object::Value::read(&mut $crate::wire::json::Reader::new(bytes))
            }
        }
    };
}

/// Implements [`Value`] for a named enum. An unknown name reads as the default, or is an error about `$item`.
macro_rules! named_value {
    ($type:ty) => {
        named_value!($type, else Ok(Self::default()));
    };
    ($type:ty, $item:literal) => {
        named_value!($type, else Err($crate::wire::WireError::Malformed { item: $item, at: 0 }));
    };
    ($type:ty, else $unknown:expr) => {
        impl $crate::wire::body::object::Value for $type {
            fn read(r: &mut $crate::wire::json::Reader<'_>) -> Result<Self, $crate::wire::WireError> {
                Self::parse(&r.text()?).map_or($unknown, Ok)
            }

            fn write(&self, out: &mut Vec<u8>) {
                $crate::wire::json::string(out, self.name());
            }
        }
    };
}

/// Selects an option's function if there is one, and otherwise the default.
macro_rules! first {
    ($first:path $(, $default:path)?) => {
        $first
    };
}
pub(super) use {codecs, first, members, named_value, objects, read_object};

/// Encodes an object whose members the closure adds.
pub(super) fn encode_object(members: impl FnOnce(&mut Object<'_>)) -> Vec<u8> {
    let mut out = Vec::new();
    json::object(&mut out, members);
    out
}

impl Object<'_> {
    /// Writes a member, unless its value is absent.
    pub(super) fn put(&mut self, key: &str, value: &impl Value) {
        if !value.is_absent() {
            self.with(key, |out| value.write(out));
        }
    }
}

pub(super) fn write_nonempty(o: &mut Object<'_>, key: &str, text: &str) {
    if !text.is_empty() {
        o.str(key, text);
    }
}

/// Reads an object of strings, and sorts it by key.
pub(super) fn read_sorted(r: &mut Reader<'_>) -> Result<Vec<(String, String)>, WireError> {
    let mut entries: Vec<(String, String)> = Value::read(r)?;
    sorted::sort(&mut entries);
    Ok(entries)
}

macro_rules! scalars {
    ($($type:ty: |$r:ident| $read:expr, |$out:ident, $value:ident| $write:expr;)*) => { $(
        impl Value for $type {
            fn read($r: &mut Reader<'_>) -> Result<Self, WireError> {
                $read
            }

            fn write(&self, $out: &mut Vec<u8>) {
                let $value = self;
                $write;
            }
        }
    )* };
}

// The unsigned types read a negative number as 0.
scalars! {
    String: |r| r.string(), |out, text| json::string(out, text);
    bool: |r| r.bool(), |out, flag| out.extend_from_slice(if *flag { b"true" } else { b"false" });
    f64: |r| r.f64(), |out, number| json::float(out, *number);
    i32: |r| r.i32(), |out, number| json::int(out, (*number).into());
    i64: |r| r.i64(), |out, number| json::int(out, *number);
    u32: |r| Ok(r.i64()?.max(0) as u32), |out, number| json::int(out, (*number).into());
    u64: |r| Ok(r.i64()?.max(0) as u64), |out, number| json::int(out, *number as i64);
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

/// An object whose members keep their order.
impl<T: Value> Value for Vec<(String, T)> {
    fn read(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let mut entries = Self::new();
        r.object(|r, key| try_push(&mut entries, (key.into_owned(), T::read(r)?)))?;
        Ok(entries)
    }

    fn write(&self, out: &mut Vec<u8>) {
        json::object(out, |o| self.iter().for_each(|(key, value)| o.put(key, value)));
    }
}

impl<T: Value> Value for OrdMap<String, T> {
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
