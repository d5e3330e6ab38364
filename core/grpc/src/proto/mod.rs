//! The Protocol Buffers messages of `apache.rocketmq.v2`, declared with prost's derive so that no build needs `protoc`.
//!
//! Field names and numbers are those of Apache's API. A field named `type` is `kind` here.

mod definition;
mod enums;
mod service;

use bytes::Bytes;
pub use definition::*;
pub use enums::*;
pub use service::*;
use skylark_core::prelude::*;
use skylark_core::time::Unix;

use crate::GrpcError;

/// Decodes a request. Byte fields share the memory of `message`.
pub fn decode<M: prost::Message + Default>(message: Bytes) -> Result<M, GrpcError> {
    M::decode(message).map_err(|error| GrpcError::invalid_argument(format!("malformed request: {error}")))
}

/// Returns the name of `resource`, or an empty string if there is none.
pub fn name_of(resource: Option<&Resource>) -> &str {
    resource.map_or("", |resource| &resource.name)
}

impl Resource {
    /// Creates a resource without a namespace.
    pub fn named(name: impl Into<String>) -> Self {
        Self { resource_namespace: String::new(), name: name.into() }
    }
}

impl Duration {
    pub fn from_ms(ms: i64) -> Self {
        Self { seconds: ms / 1000, nanos: (ms % 1000) as i32 * 1_000_000 }
    }

    /// Returns the duration in whole milliseconds, saturating on overflow.
    pub fn as_ms(self) -> i64 {
        to_ms(self.seconds, self.nanos)
    }
}

impl From<Unix> for Timestamp {
    fn from(Unix(ms): Unix) -> Self {
        Self { seconds: ms.div_euclid(1000), nanos: ms.rem_euclid(1000) as i32 * 1_000_000 }
    }
}

impl From<Timestamp> for Unix {
    fn from(time: Timestamp) -> Self {
        Self(to_ms(time.seconds, time.nanos))
    }
}

fn to_ms(seconds: i64, nanos: i32) -> i64 {
    seconds.saturating_mul(1000).saturating_add(i64::from(nanos / 1_000_000))
}
