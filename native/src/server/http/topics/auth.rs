//! Authenticates a `/topics` request by its `Authorization` header.
//!
//! Invariants:
//! - No error contains any part of a credential (SEC-13).
//! - Browsers attach no accepted credential by themselves, so another website cannot act as the user (SEC-11).

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::header::AUTHORIZATION;
use hyper::{HeaderMap, StatusCode};
use skylark_core::auth::{AWAITS_USERS, AccessControl, Principal};
use skylark_core::ids::RequestId;
use skylark_core::wire::frame::{Frames, MAX_FRAME};
use skylark_core::wire::request::Request;
use skylark_core::wire::sign::{self, Credentials};
use tokio::time::Instant;

use super::error::ApiError;
use crate::clock::Clock;
use crate::jwt::KEYS_NOT_LOADED;
use crate::server::acl::SharedAcl;
use crate::server::http::HttpRouter;
use crate::server::http::peer::Peer;
use crate::server::http::request::RequestHead;
use crate::server::sign_ins::{Protocol, SignIn};

/// The sender of a request.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) principal: Principal,
    /// The expiry of the sender's JWT.
    pub(super) expires_at: Option<Instant>,
    ip: IpAddr,
    acl: Arc<SharedAcl>,
}

impl Caller {
    pub(super) fn anonymous(router: &HttpRouter, peer: &Peer) -> Self {
        let (ip, acl) = (peer.addrs().peer.ip().to_canonical(), Arc::clone(&router.acl));
        Self { principal: Principal::Anonymous, expires_at: None, ip, acl }
    }

    pub(super) async fn authenticate(
        router: &HttpRouter,
        peer: &Peer,
        head: &RequestHead,
        headers: &HeaderMap,
    ) -> Result<Self, ApiError> {
        let caller = Self::anonymous(router, peer);
        let sign_in = SignIn(Protocol::Http, caller.ip);
        let unusable = |error| {
            sign_in.refuse_without_credentials();
            error
        };
        let mut values = headers.get_all(AUTHORIZATION).iter();
        let header = match (values.next(), values.next()) {
            (Some(header), None) => header.to_str().unwrap_or_default(),
            (Some(_), Some(_)) => return Err(ApiError::bad_request("the request has two Authorization headers")),
            (None, _) if peer.source().is_operator => return Ok(Self { principal: Principal::Operator, ..caller }),
            (None, _) if router.acl.is_enabled() => return Err(unusable(missing_credentials())),
            (None, _) if head.is_from_browser() || router.is_proxied(head, peer.addrs().local) => {
                return Err(unusable(needs_operator_token()));
            }
            (None, _) => return Ok(caller),
        };
        let (scheme, value) = header.split_once(' ').unwrap_or_default();
        let (is_bearer, value) = (scheme.eq_ignore_ascii_case("Bearer"), value.trim());
        if is_bearer && router.is_operator_token(value) {
            let principal = if router.acl.is_enabled() { Principal::Operator } else { Principal::Anonymous };
            return Ok(Self { principal, ..caller });
        }
        let access = router.acl.access().ok_or_else(|| unusable(needs_operator_token()))?;
        if is_bearer {
            return caller.with_token(value, peer).await;
        }
        if !scheme.eq_ignore_ascii_case("Basic") {
            return Err(unusable(missing_credentials()));
        }
        if !peer.is_private() {
            let message = "Basic authentication sends the secret key in plaintext; use https://";
            return Err(unusable(ApiError::unauthorized(message)));
        }
        Ok(Self { principal: identify_user(&access, value, sign_in)?, ..caller })
    }

    async fn with_token(self, token: &str, peer: &Peer) -> Result<Self, ApiError> {
        let verified = self.acl.verify_token(token.as_bytes(), SignIn(Protocol::Http, self.ip)).await;
        let token = verified.map_err(|refusal| {
            if refusal.remark.ends_with(KEYS_NOT_LOADED) || refusal.remark.ends_with(AWAITS_USERS) {
                ApiError::unavailable(refusal.remark)
            } else {
                ApiError::unauthorized(refusal.remark)
            }
        })?;
        if let Some(reservation) = &mut peer.state().reservation {
            self.acl.admit_subject(&token, reservation)?;
        }
        let lifetime = Duration::from_millis(token.remaining_ms(Clock::default().now().wall));
        Ok(Self { principal: token.principal(), expires_at: Some(Instant::now() + lifetime), ..self })
    }

    /// Checks that the caller may make `request`, under the current policies.
    pub(super) fn permit(&self, request: &Request<'_>) -> Result<(), ApiError> {
        if self.expires_at.is_some_and(|at| at <= Instant::now()) {
            let message = "the token has expired; repeat the request with a new token";
            return Err(ApiError::new(StatusCode::UNAUTHORIZED, "token_expired", message));
        }
        Ok(self.acl.access().map_or(Ok(()), |access| access.permit(&self.principal, self.ip, request))?)
    }
}

/// Verifies Basic credentials. They sign a request, which is then verified like that of a remoting client.
fn identify_user(access: &AccessControl, encoded: &str, sign_in: SignIn) -> Result<Principal, ApiError> {
    let invalid = || {
        sign_in.refuse_without_credentials();
        ApiError::unauthorized("invalid Basic credentials; pass a user's ACCESS_KEY:SECRET_KEY in Base64")
    };
    let text = STANDARD.decode(encoded).ok().and_then(|bytes| String::from_utf8(bytes).ok()).ok_or_else(invalid)?;
    let (access_key, secret) = text.split_once(':').ok_or_else(invalid)?;
    let mut bytes =
        sign::request(&Request::BrokerInfo, RequestId(0), false, Some(&Credentials::new(access_key, secret)));
    let mut frames = Frames::new();
    frames.split(&mut bytes, MAX_FRAME).map_err(|_| invalid())?;
    let frame = frames.get(0, &bytes).ok_or_else(invalid)?;
    // The refusal is not passed on, because it would quote a secret that was sent as the user name.
    match access.identify(&frame, false).inspect_err(|refusal| sign_in.refuse_frame(&frame, refusal)) {
        Err(refusal) if refusal.remark.ends_with(AWAITS_USERS) => Err(ApiError::unavailable(AWAITS_USERS)),
        Ok(Principal::Anonymous) | Err(_) => Err(ApiError::unauthorized(
            "the access key or secret key is wrong, or the user is disabled; check with `skylark user list`",
        )),
        Ok(principal) => Ok(principal),
    }
}

fn missing_credentials() -> ApiError {
    ApiError::unauthorized(
        "authentication is enabled; send the header `Authorization: Bearer TOKEN`, or a user's access key and secret \
         key with Basic authentication",
    )
}

fn needs_operator_token() -> ApiError {
    ApiError::unauthorized(
        "this server has no users, so a request from a browser, through a proxy or with credentials needs the header \
         `Authorization: Bearer TOKEN` with the token from the URL that the server printed",
    )
}
