//! Authenticates a `/topics` request by its `Authorization` header.
//!
//! Invariants:
//! - No error contains any part of a credential (SEC-13).
//! - Browsers attach no accepted credential by themselves, so another website cannot act as the user (SEC-11).

use std::net::IpAddr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::AUTHORIZATION;
use http::{HeaderMap, StatusCode};
use skylark_core::auth::{AWAITS_USERS, AccessControl, Principal, Token};
use skylark_core::ids::RequestId;
use skylark_core::time::Unix;
use skylark_core::wire::codes::Code;
use skylark_core::wire::frame::{Frame, Frames, MAX_FRAME};
use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::request::Request;
use skylark_core::wire::sign::{self, Credentials};

use crate::ApiError;

/// The driver's part in authenticating one request.
#[allow(async_fn_in_trait, reason = "drivers use concrete types, so the compiler infers whether a future is Send")]
pub trait Gate {
    /// The error for an untrusted request while authentication is disabled.
    const NO_USERS: &'static str;

    fn now(&self) -> Unix;

    /// Returns the current users and policies, or `None` if authentication is disabled.
    fn access(&self) -> Option<Arc<AccessControl>>;

    /// Returns the sender if the driver admits the request without a user. `bearer` is `None` if it has no credentials.
    fn trusted(&self, bearer: Option<&str>) -> Option<Principal>;

    /// Returns whether the request is hidden from the network, so that it may carry a password.
    fn is_private(&self) -> bool;

    /// Verifies a JWT. Fails with `FLOW_CONTROL` if its subject has too many connections.
    async fn verify_token(&self, token: &str) -> Result<Token, Refusal>;

    /// Authenticates a frame by its user's old password.
    fn identify_old(&self, _: &AccessControl, _: &Frame<'_>) -> Option<Principal> {
        None
    }

    /// Reports that access control has refused `user`. The user is empty if the credentials were unusable.
    fn on_refused(&self, _user: &str, _reason: Option<Reason>) {}
}

/// The sender of a request.
#[derive(Clone)]
pub struct Caller {
    pub principal: Principal,
    /// The expiry of the sender's JWT.
    expires_at: Option<Unix>,
    ip: IpAddr,
}

impl Caller {
    pub fn new(principal: Principal, ip: IpAddr) -> Self {
        Self { principal, expires_at: None, ip: ip.to_canonical() }
    }

    pub async fn authenticate<G: Gate>(gate: &G, ip: IpAddr, headers: &HeaderMap) -> Result<Self, ApiError> {
        let mut values = headers.get_all(AUTHORIZATION).iter();
        let (header, None) = (values.next(), values.next()) else {
            return Err(ApiError::bad_request("the request has two Authorization headers"));
        };
        let (scheme, value) = header.and_then(|header| header.to_str().ok()?.split_once(' ')).unwrap_or_default();
        let bearer = scheme.eq_ignore_ascii_case("Bearer").then(|| value.trim());
        if (header.is_none() || bearer.is_some())
            && let Some(principal) = gate.trusted(bearer)
        {
            return Ok(Self::new(principal, ip));
        }
        let access = gate.access().ok_or_else(|| unusable(gate, G::NO_USERS))?;
        if let Some(token) = bearer {
            let token = gate.verify_token(token).await.map_err(token_error)?;
            let now = gate.now();
            return Ok(Self {
                expires_at: Some(now + token.remaining_ms(now) as i64),
                ..Self::new(token.principal(), ip)
            });
        }
        if !scheme.eq_ignore_ascii_case("Basic") {
            let message = "authentication is enabled; send the header `Authorization: Bearer TOKEN`, or a user's access key \
                           and secret key with Basic authentication";
            return Err(unusable(gate, message));
        }
        if !gate.is_private() {
            return Err(unusable(gate, "Basic authentication sends the secret key in plaintext; use https://"));
        }
        Ok(Self::new(identify_user(gate, &access, value.trim())?, ip))
    }

    /// Returns the time until the caller's credentials expire.
    pub fn remaining_ms(&self, now: Unix) -> u64 {
        self.expires_at.map_or(u64::MAX, |at| (at - now).max(0) as u64)
    }

    /// Checks that the caller may make `request`.
    pub fn permit(
        &self,
        access: Option<&AccessControl>,
        now: impl FnOnce() -> Unix,
        request: &Request<'_>,
    ) -> Result<(), ApiError> {
        if self.expires_at.is_some_and(|at| at <= now()) {
            let message = "the token has expired; repeat the request with a new token";
            return Err(ApiError::new(StatusCode::UNAUTHORIZED, "token_expired", message));
        }
        Ok(access.map_or(Ok(()), |access| access.permit(&self.principal, self.ip, request))?)
    }
}

fn token_error(refusal: Refusal) -> ApiError {
    if refusal.code == Code::FLOW_CONTROL {
        refusal.into()
    } else if matches!(refusal.reason, Some(Reason::KeysNotLoaded | Reason::AwaitingUsers)) {
        ApiError::unavailable(refusal.remark)
    } else {
        ApiError::unauthorized(refusal.remark)
    }
}

/// Verifies Basic credentials. They sign a request, which is then verified like that of a remoting client.
fn identify_user(gate: &impl Gate, access: &AccessControl, encoded: &str) -> Result<Principal, ApiError> {
    let invalid = || unusable(gate, "invalid Basic credentials; pass a user's ACCESS_KEY:SECRET_KEY in Base64");
    let text = STANDARD.decode(encoded).ok().and_then(|bytes| String::from_utf8(bytes).ok()).ok_or_else(invalid)?;
    let (access_key, secret) = text.split_once(':').ok_or_else(invalid)?;
    let mut bytes =
        sign::request(&Request::BrokerInfo, RequestId(0), false, Some(&Credentials::new(access_key, secret)));
    let mut frames = Frames::new();
    frames.split(&mut bytes, MAX_FRAME).map_err(|_| invalid())?;
    let frame = frames.get(0, &bytes).ok_or_else(invalid)?;
    // The refusal is not passed on, because it would quote a secret that was sent as the user name.
    let principal = access.identify(&frame, false).or_else(|refusal| gate.identify_old(access, &frame).ok_or(refusal));
    match principal.inspect_err(|refusal| gate.on_refused(access_key, refusal.reason)) {
        Err(refusal) if refusal.reason == Some(Reason::AwaitingUsers) => Err(ApiError::unavailable(AWAITS_USERS)),
        Ok(Principal::Anonymous) | Err(_) => Err(ApiError::unauthorized(
            "the access key or secret key is wrong, or the user is disabled; check with `skylark user list`",
        )),
        Ok(principal) => Ok(principal),
    }
}

fn unusable(gate: &impl Gate, message: &str) -> ApiError {
    gate.on_refused("", None);
    ApiError::unauthorized(message)
}
