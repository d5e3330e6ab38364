//! Reads the body of a request.
//!
//! Invariant: memory grows with the bytes received, not with the declared length (SEC-8).

use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;

use crate::{ApiError, Charge};

/// An upload fails if no bytes arrive for this long.
pub const SILENCE: Duration = Duration::from_secs(30);

/// The body of a request.
#[allow(async_fn_in_trait, reason = "drivers use concrete types, so the compiler infers whether a future is Send")]
pub trait Upload {
    /// Returns the value of `Content-Length`.
    fn declared_len(&self) -> Option<u64>;

    /// Returns the next chunk, or `None` at the end. Waits for at most [`SILENCE`].
    async fn next(&mut self) -> Result<Option<Bytes>, UploadError>;
}

pub enum UploadError {
    Silent,
    Broken,
}

impl From<UploadError> for ApiError {
    fn from(error: UploadError) -> Self {
        match error {
            UploadError::Silent => {
                let message = format!("no part of the body arrived for {} s; send it again", SILENCE.as_secs());
                Self::new(StatusCode::REQUEST_TIMEOUT, "timeout", message)
            }
            UploadError::Broken => Self::bad_request("the body is incomplete or malformed; send it again"),
        }
    }
}

/// Reads a body of at most `max` bytes, which `setting` limits.
pub async fn read(
    mut body: impl Upload,
    charge: &mut impl Charge,
    (max, setting): (usize, &str),
) -> Result<Vec<u8>, ApiError> {
    let too_large = || {
        let message = format!("the body is larger than {setting}, {max} bytes; send less or raise the limit");
        ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", message)
    };
    let limit = match body.declared_len() {
        Some(declared) if declared > max as u64 => return Err(too_large()),
        declared => declared.map_or(max, |declared| declared as usize),
    };
    let mut bytes = Vec::new();
    while let Some(data) = body.next().await? {
        let len = bytes.len() + data.len();
        if len > max {
            return Err(too_large());
        }
        if len > bytes.capacity() {
            let capacity = (2 * len).min(limit).max(len);
            if !charge.resize(capacity) {
                return Err(ApiError::overloaded());
            }
            bytes.reserve_exact(capacity - bytes.len());
        }
        bytes.extend_from_slice(&data);
    }
    Ok(bytes)
}

/// Reads the body of a request that must have none.
pub async fn expect_empty(mut body: impl Upload) -> Result<(), ApiError> {
    while let Some(data) = body.next().await? {
        if !data.is_empty() {
            return Err(ApiError::bad_request("this request cannot have a body; pass its parameters in the query"));
        }
    }
    Ok(())
}
