//! The identity in a verified token (JWT). Drivers verify its signature, and `claims` checks the rest.

use alloc::sync::Arc;
use core::fmt::Write as _;

use sha2::{Digest as _, Sha256};

use super::{Grants, Principal};
use crate::prelude::*;
use crate::time::Unix;
use crate::wire::codes::{Code, request};
use crate::wire::light::is_valid_lite_name;
use crate::wire::reply::{GenericResponse, Refusal, Reply};

/// Maximum length of a token in bytes.
pub const MAX_TOKEN_BYTES: usize = 16 << 10;

/// Returns the refusal for a token on a server that has no key to verify it with.
pub fn tokens_disabled() -> Refusal {
    Refusal::new(
        Code::NO_PERMISSION,
        "token refused: this server does not accept tokens other than its current access token; for JWTs, set tokenSecret or tokenJwks on it",
    )
}

/// Maximum number of reads, such as long polls, that a connection with a token may have in flight.
pub const MAX_READS: usize = 64;

/// Returns whether a request with this code returns messages or waits for them.
pub fn is_read_request(code: i32) -> bool {
    matches!(
        code,
        request::PULL_MESSAGE
            | request::LITE_PULL_MESSAGE
            | request::POP_MESSAGE
            | request::POP_LITE_MESSAGE
            | request::RECEIVE_DELIVERY
            | request::PEEK_MESSAGE
            | request::NOTIFICATION
            | request::QUERY_MESSAGE
            | request::VIEW_MESSAGE_BY_ID
    )
}

/// The application user that a token was issued to, with that token's grants.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subject {
    /// The token's `sub` claim, or those in `tokenSubjectClaims`. It alone identifies the user.
    pub id: Arc<str>,
    /// The form of `id` that is valid in resource names, and that `${sub}` stands for in a policy.
    pub name: Arc<str>,
    pub issued_at: Option<Unix>,
    pub grants: Grants,
}

impl Subject {
    /// Returns the [`Self::name`] of the subject `id`.
    pub fn name_of(id: &str) -> String {
        if Self::is_plain(id) {
            return id.into();
        }
        Sha256::digest(id).iter().take(20).fold(String::from("_"), |mut name, byte| {
            let _ = write!(name, "{byte:02x}");
            name
        })
    }

    /// Validates an ID. The length limit is that of OpenID Connect.
    pub fn check_id(id: &str) -> Result<(), &'static str> {
        // All unpaired surrogates decode to the replacement character, so different users would get the same ID.
        let is_invalid = |char: char| char.is_control() || char == char::REPLACEMENT_CHARACTER;
        let is_valid = (1..=255).contains(&id.len()) && !id.contains(is_invalid);
        is_valid.then_some(()).ok_or("must be a string of 1 to 255 bytes without control characters")
    }

    /// Returns whether a `sub` claim is its own subject name. Any other claim is hashed to a name that starts with `_`.
    /// No name contains `__`, so that separator ends a name unambiguously.
    pub fn is_plain(id: &str) -> bool {
        is_valid_lite_name(id) && !id.starts_with('_') && !id.ends_with('_') && !id.contains("__")
    }
}

/// A verified token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    pub subject: Arc<Subject>,
    pub expires_at: Unix,
}

impl Token {
    /// Returns the principal of the token's holder.
    pub fn principal(&self) -> Principal {
        Principal::Token(Arc::clone(&self.subject))
    }

    /// Returns the token's remaining lifetime in milliseconds.
    pub fn remaining_ms(&self, now: Unix) -> u64 {
        (self.expires_at - now).max(0) as u64
    }

    /// Returns the response to the `Authenticate` request that presented this token.
    pub fn response<L>(&self, now: Unix) -> Reply<L> {
        let fields = [("expiresInMs", self.remaining_ms(now).to_string()), ("subject", self.subject.name.to_string())];
        let body = Vec::new();
        let slices = Vec::new();
        Reply::Generic(GenericResponse { code: Code::SUCCESS, fields: fields.into(), body, slices })
    }
}
