//! The RocketMQ remoting protocol: frames, JSON and binary headers, codes, typed requests and responses, and bodies.
//!
//! Decoding has two steps. `frame` finds complete frames in a read buffer and unescapes JSON headers in place.
//! [`request::Request`] is then a typed view that borrows from that buffer. Encoding writes directly into a byte
//! vector. The hot path builds no string maps.
//!
//! Malformed input is a [`WireError`] and closes the connection. A well-formed request that is refused gets a
//! [`reply::Refusal`], which has a response code and an error message.

pub mod body;
pub mod codes;
pub mod combined;
mod crc;
pub(crate) mod decimal;
mod decode;
pub mod encode;
pub mod exposition;
pub mod frame;
pub mod front_door;
pub mod ha;
mod header;
pub mod id;
pub mod json;
pub mod lane;
pub mod light;
pub mod names;
pub mod reason;
#[cfg(feature = "server")]
pub mod receipt_handle;
pub mod reply;
pub mod request;
pub mod response;
pub mod sign;
pub mod types;

use core::fmt;

pub(crate) use header::first_of;

/// Whether to prefer short code to fast code. A native build never does, even if it shares its features with the wasm crate.
const IS_SMALL: bool = cfg!(all(feature = "small", target_family = "wasm"));

/// Input that violates the protocol or exceeds a limit. Such an error in a frame closes the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WireError {
    /// A length or count exceeds its limit.
    TooLong {
        /// The name of the oversized item.
        item: &'static str,
        /// The limit, in bytes or entries.
        max: usize,
    },
    /// The input cannot be parsed.
    Malformed {
        /// The name of the item that was being parsed.
        item: &'static str,
        /// The byte offset of the error.
        at: usize,
    },
}

impl fmt::Display for WireError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLong { item, max } => write!(f, "{item} exceeds the limit of {max}"),
            Self::Malformed { item, at } => write!(f, "malformed {item} at byte {at}"),
        }
    }
}

impl core::error::Error for WireError {}
