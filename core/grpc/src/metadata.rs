//! The request headers that the handlers use, and authentication by their signature.

use core::net::IpAddr;

use skylark_core::auth::{AccessControl, Principal};
use skylark_core::prelude::*;
use skylark_core::wire::sign::Secret;

use crate::GrpcError;
use crate::proto::{Code, Status};

/// The header to which each server that forwards a call appends its peer's address, after a comma.
pub const FORWARDED_FOR: &str = "x-skylark-forwarded-for";
/// The header of a call that has passed a front door.
pub const FRONT_DOOR: &str = "x-skylark-front-door";
/// Maximum number of times that a call may be forwarded.
pub const MAX_HOPS: usize = 3;
/// Maximum length of a client id, in bytes.
const MAX_CLIENT_ID_BYTES: usize = 255;

/// The headers of one call. A missing header is an empty string.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    pub client_id: String,
    pub language: String,
    pub version: String,
    /// The signed text. Clients write local time in several formats, so it cannot be checked against the clock.
    pub date_time: String,
    pub authorization: String,
    /// The time that remained until the call's deadline when the client sent it.
    pub timeout_ms: Option<u64>,
    /// The addresses from which the call was forwarded. They are not authenticated, so they can only restrict access.
    pub forwarded_for: Vec<IpAddr>,
    /// Whether the client reaches all brokers at its configured endpoint.
    pub uses_front_door: bool,
}

impl Metadata {
    /// Returns the access key that the call claims to be signed with.
    pub fn access_key(&self) -> Option<&str> {
        // Go and C++ append a region and a service name to the access key.
        self.auth_parameter("Credential")?.split('/').next().filter(|key| !key.is_empty())
    }

    fn auth_parameter(&self, name: &str) -> Option<&str> {
        let (_scheme, parameters) = self.authorization.trim().split_once(' ')?;
        let mut pairs = parameters.split(',').filter_map(|pair| pair.split_once('='));
        pairs.find(|(key, _)| key.trim() == name).map(|(_, value)| value.trim())
    }

    /// Collects the known headers. Names must be lowercase, as HTTP/2 requires.
    pub fn from_headers<'a>(headers: impl IntoIterator<Item = (&'a str, &'a [u8])>) -> Result<Self, GrpcError> {
        let mut metadata = Self::default();
        for (name, value) in headers {
            let text = || String::from_utf8_lossy(value);
            match name {
                "x-mq-client-id" => metadata.client_id = text().into(),
                "x-mq-language" => metadata.language = text().into(),
                "x-mq-client-version" => metadata.version = text().into(),
                "x-mq-date-time" => metadata.date_time = text().into(),
                "authorization" => metadata.authorization = text().into(),
                "grpc-timeout" => metadata.timeout_ms = parse_timeout(&text()),
                FRONT_DOOR => metadata.uses_front_door = true,
                FORWARDED_FOR => metadata.add_hops(&text())?,
                _ => {}
            }
        }
        Ok(metadata)
    }

    fn add_hops(&mut self, list: &str) -> Result<(), GrpcError> {
        for address in list.split(',') {
            let address = address.trim().parse().ok().filter(|_| self.forwarded_for.len() < MAX_HOPS);
            self.forwarded_for.push(address.ok_or_else(|| {
                GrpcError::invalid_argument(format!("{FORWARDED_FOR} must list at most {MAX_HOPS} IP addresses"))
            })?);
        }
        Ok(())
    }

    /// Checks that the call has a usable client id.
    pub fn check_client_id(&self) -> Result<(), Status> {
        if self.client_id.trim().is_empty() || self.client_id.len() > MAX_CLIENT_ID_BYTES {
            let message = "the header x-mq-client-id is required; set it to a unique id of at most 255 bytes";
            return Err(Status::new(Code::ClientIdRequired, message));
        }
        Ok(())
    }
}

/// Parses a `grpc-timeout` value, such as `2999m`, into whole milliseconds.
pub fn parse_timeout(value: &str) -> Option<u64> {
    let (digits, unit) = value.split_at_checked(value.len().checked_sub(1)?)?;
    let count: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => count.saturating_mul(3_600_000),
        "M" => count.saturating_mul(60_000),
        "S" => count.saturating_mul(1000),
        "m" => count,
        "u" => count / 1000,
        "n" => count / 1_000_000,
        _ => return None,
    })
}

impl Metadata {
    /// Returns whether a secret has signed the call.
    pub fn is_signed_with(&self, secret: &Secret) -> bool {
        let signature = self.auth_parameter("Signature").and_then(parse_signature);
        signature.is_some_and(|signature| secret.verify_mac(self.date_time.as_bytes(), &signature))
    }
}

/// Authenticates a call by its `authorization` header. The header is ignored if authentication is disabled, because
/// some clients send an empty credential.
pub fn identify(access: &AccessControl, metadata: &Metadata) -> Result<Principal, Status> {
    if !access.is_authentication_enabled() {
        return Ok(Principal::Anonymous);
    }
    let unauthorized = |message| Status::new(Code::Unauthorized, message);
    let access_key = metadata.access_key().ok_or_else(|| {
        unauthorized("authentication is enabled, but the call has no credentials; set an access key and a secret key")
    })?;
    let signature = metadata.auth_parameter("Signature").and_then(parse_signature).ok_or_else(|| {
        unauthorized("the authorization header has no valid signature; send an HMAC-SHA1 as 40 hexadecimal digits")
    })?;
    Ok(access.identify_by_mac(access_key, metadata.date_time.as_bytes(), &signature)?)
}

fn parse_signature(hex: &str) -> Option<[u8; 20]> {
    let (pairs, []) = hex.as_bytes().as_chunks::<2>() else { return None };
    let pairs: &[[u8; 2]; 20] = pairs.try_into().ok()?;
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let mut signature = [0; 20];
    for (byte, [high, low]) in signature.iter_mut().zip(pairs) {
        *byte = (digit(*high)? << 4 | digit(*low)?) as u8;
    }
    Some(signature)
}
