//! The `family!` macro, which generates a request enum with its decoder and encoder from one declaration.
//!
//! A family is a set of related requests, such as pop or admin requests. Each field maps to a named header field, and
//! its type determines whether it is required. Sends and pulls are on the hot path, so `wire::decode` and
//! `wire::encode` implement them by hand.

use super::QueueRef;
use crate::time::Unix;
use crate::wire::decode::{invalid_field, missing_field};
use crate::wire::encode::Writer;
use crate::wire::frame::Frame;
use crate::wire::reply::Refusal;

/// A type that maps to a header field or to the body.
pub(in crate::wire) trait Field<'a>: Sized {
    fn read(frame: &Frame<'a>, key: &'static str) -> Result<Self, Refusal>;
    fn write(&self, writer: &mut Writer<'_>, key: &'static str);
    /// Returns the request body if this field is a `Body`. A header field returns an empty slice.
    fn body(&self) -> &[u8] {
        &[]
    }
}

/// The raw body of a request. In a `family!` declaration, its header name is `""`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Body<'a>(pub &'a [u8]);

impl<'a> Field<'a> for Body<'a> {
    fn read(frame: &Frame<'a>, _: &'static str) -> Result<Self, Refusal> {
        Ok(Self(frame.body()))
    }

    fn write(&self, _: &mut Writer<'_>, _: &'static str) {}

    fn body(&self) -> &[u8] {
        self.0
    }
}

/// Maps to the two header fields `topic` and `queueId`, and ignores the declared name.
impl<'a> Field<'a> for QueueRef<'a> {
    fn read(frame: &Frame<'a>, _: &'static str) -> Result<Self, Refusal> {
        frame.queue()
    }

    fn write(&self, writer: &mut Writer<'_>, _: &'static str) {
        writer.queue(self);
    }
}

/// Implements [`Field`] for a required type and for its `Option`.
macro_rules! field {
    ($type:ty, $read:ident, $write:ident, $from:expr, $into:expr) => {
        impl<'a> Field<'a> for Option<$type> {
            fn read(frame: &Frame<'a>, key: &'static str) -> Result<Self, Refusal> {
                Ok(frame.$read(key)?.map($from))
            }

            fn write(&self, writer: &mut Writer<'_>, key: &'static str) {
                if let Some(value) = self {
                    writer.$write(key, $into(value));
                }
            }
        }

        impl<'a> Field<'a> for $type {
            fn read(frame: &Frame<'a>, key: &'static str) -> Result<Self, Refusal> {
                Option::<$type>::read(frame, key)?.ok_or_else(|| missing_field(key))
            }

            fn write(&self, writer: &mut Writer<'_>, key: &'static str) {
                writer.$write(key, $into(self));
            }
        }
    };
}

field!(&'a str, opt_str, str, |value| value, |value: &&'a str| *value);
field!(i32, opt_int, int, |value| value, |value: &i32| *value);
field!(i64, opt_long, int, |value| value, |value: &i64| *value);
field!(Unix, opt_long, int, Unix, |value: &Unix| value.0);

/// Implements [`Field`] for a required unsigned integer.
macro_rules! unsigned_field {
    ($type:ty) => {
        impl<'a> Field<'a> for $type {
            fn read(frame: &Frame<'a>, key: &'static str) -> Result<Self, Refusal> {
                Self::try_from(<i64 as Field<'a>>::read(frame, key)?)
                    .map_err(|_| invalid_field("an unsigned integer", key))
            }

            fn write(&self, writer: &mut Writer<'_>, key: &'static str) {
                writer.int(key, i64::try_from(i128::from(*self)).unwrap_or(i64::MAX));
            }
        }
    };
}

unsigned_field!(u32);
unsigned_field!(u64);

impl<'a> Field<'a> for Option<bool> {
    fn read(frame: &Frame<'a>, key: &'static str) -> Result<Self, Refusal> {
        match frame.opt_str(key)?.filter(|value| !value.is_empty()) {
            None => Ok(None),
            Some(value) if value.eq_ignore_ascii_case("true") => Ok(Some(true)),
            Some(value) if value.eq_ignore_ascii_case("false") => Ok(Some(false)),
            Some(_) => Err(invalid_field("true or false", key)),
        }
    }

    fn write(&self, writer: &mut Writer<'_>, key: &'static str) {
        if let Some(value) = self {
            writer.bool(key, *value);
        }
    }
}

/// A missing field is `false`, as in Java. Use `Option<bool>` for a field that defaults to `true`.
impl<'a> Field<'a> for bool {
    fn read(frame: &Frame<'a>, key: &'static str) -> Result<Self, Refusal> {
        Ok(Option::<bool>::read(frame, key)?.unwrap_or(false))
    }

    fn write(&self, writer: &mut Writer<'_>, key: &'static str) {
        writer.bool(key, *self);
    }
}

/// Declares a request family. Each variant has the form `Variant = REQUEST_CODE { field: type = "headerName", ... }`. A
/// field of type [`Body`] is the frame body. A string that may be empty needs the suffix `or ""`, because a binary
/// header omits empty values.
macro_rules! family {
    ($(#[$doc:meta])* $family:ident<$a:lifetime> { $(
        $(#[$variant_doc:meta])* $variant:ident = $code:ident $({ $(
            $(#[$field_doc:meta])* $field:ident: $type:ty = $key:literal $(or $default:literal)?
        ),* $(,)? })?
    ),* $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $family<$a> { $(
            $(#[$variant_doc])* $variant $({ $($(#[$field_doc])* $field: $type),* })?
        ),* }

        impl<$a> $family<$a> {
            /// Decodes the frame. Returns `None` if this enum has no variant for the frame's request code.
            pub(in crate::wire) fn decode(
                frame: &crate::wire::frame::Frame<$a>,
            ) -> Result<Option<Self>, crate::wire::reply::Refusal> {
                Ok(Some(match frame.code() {
                    $(crate::wire::codes::request::$code => Self::$variant $({ $(
                        $field: $(if frame.opt_str($key)?.is_none() { $default } else)? {
                            <$type as crate::wire::request::macros::Field<$a>>::read(frame, $key)?
                        }
                    ),* })?,)*
                    _ => return Ok(None),
                }))
            }

            /// Returns the request code.
            pub const fn code(&self) -> i32 {
                match self { $(Self::$variant { .. } => crate::wire::codes::request::$code),* }
            }

            /// Writes the header fields and returns the body.
            #[cfg_attr(not(feature = "all-requests"), allow(dead_code, reason = "clients encode only some families"))]
            #[allow(unused_mut, unused_variables, reason = "some requests have no fields or no body")]
            pub(in crate::wire) fn write(&self, writer: &mut crate::wire::encode::Writer<'_>) -> &[u8] {
                let mut body: &[u8] = &[];
                match self { $(Self::$variant $({ $($field),* })? => { $($(
                    crate::wire::request::macros::Field::write($field, writer, $key);
                    if $key.is_empty() {
                        body = crate::wire::request::macros::Field::body($field);
                    }
                )*)? }),* }
                body
            }
        }
    };
}

pub(crate) use family;
