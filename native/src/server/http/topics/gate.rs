//! The parts of authentication that depend on the listener: the operator token, the keys for JWTs, and the log.

use std::sync::Arc;

use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, HeaderValue};
use skylark_core::auth::{AccessControl, Principal, Token};
use skylark_core::time::Unix;
use skylark_core::wire::frame::Frame;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::request::Request;
use skylark_http::{ApiError, Caller, auth};

use crate::clock::Clock;
use crate::server::http::HttpRouter;
use crate::server::http::peer::Peer;
use crate::server::http::request::RequestHead;
use crate::server::old_passwords;
use crate::server::sign_ins::{Protocol, SignIn};

pub(in crate::server::http) struct Gate<'a> {
    pub(in crate::server::http) router: &'a HttpRouter,
    pub(in crate::server::http) peer: &'a Arc<Peer>,
    pub(in crate::server::http) head: &'a RequestHead,
}

impl Gate<'_> {
    pub(super) async fn authenticate(&self, headers: &HeaderMap) -> Result<Caller, ApiError> {
        Caller::authenticate(self, self.peer.addrs().peer.ip(), headers).await
    }

    /// Checks that the sender may read the metrics, which name every topic and group. A program on this host may.
    pub(in crate::server::http) async fn permit_metrics(&self, headers: &HeaderMap) -> Result<(), ApiError> {
        let addrs = self.peer.addrs();
        let is_local = addrs.peer.ip().to_canonical().is_loopback() && !self.router.is_proxied(self.head, addrs.local);
        let Some(access) = self.router.acl.access().filter(|_| !is_local) else { return Ok(()) };
        let caller = self.authenticate(headers).await?;
        caller.permit(Some(&access), || Clock::default().now().wall, &Request::BrokerInfo)
    }

    /// Checks that the sender may read or replace all messages and users.
    pub(in crate::server::http) async fn permit_maintenance(&self, headers: &HeaderMap) -> Result<(), ApiError> {
        let access = self.router.acl.access();
        // Without users, a broker ignores credentials.
        let is_ignored = |value: &HeaderValue| access.is_none() && value.as_bytes().starts_with(b"Basic ");
        let none = HeaderMap::new();
        let headers = if headers.get(AUTHORIZATION).is_some_and(is_ignored) { &none } else { headers };
        let Caller { principal, .. } = self.authenticate(headers).await?;
        Ok(access.map_or(Ok(()), |access| access.permit_super_user(&principal, self.peer.addrs().peer.ip()))?)
    }

    fn sign_in(&self) -> SignIn {
        SignIn(Protocol::Http, self.peer.addrs().peer.ip())
    }
}

impl auth::Gate for Gate<'_> {
    const NO_USERS: &'static str = "this server has no users, so a request from a browser, through a proxy or with credentials needs the header \
         `Authorization: Bearer TOKEN` with the token from the URL that the server printed";

    fn now(&self) -> Unix {
        Clock::default().now().wall
    }

    fn access(&self) -> Option<Arc<AccessControl>> {
        self.router.acl.access()
    }

    fn trusted(&self, bearer: Option<&str>) -> Option<Principal> {
        let Self { router, peer, head } = self;
        let has_users = self.router.acl.is_enabled();
        match bearer {
            Some(token) if !router.is_operator_token(token) => None,
            Some(_) if has_users => Some(Principal::Operator),
            None if peer.source().is_operator => Some(Principal::Operator),
            None if has_users || head.is_from_browser() || router.is_proxied(head, peer.addrs().local) => None,
            _ => Some(Principal::Anonymous),
        }
    }

    fn is_private(&self) -> bool {
        self.peer.is_private()
    }

    async fn verify_token(&self, token: &str) -> Result<Token, Refusal> {
        let token = self.router.acl.verify_token(token.as_bytes(), self.sign_in()).await?;
        if let Some(reservation) = &mut self.peer.state().reservation {
            self.router.acl.admit_subject(&token, reservation)?;
        }
        Ok(token)
    }

    fn identify_old(&self, access: &AccessControl, frame: &Frame<'_>) -> Option<Principal> {
        old_passwords::identify(access, frame, self.peer.addrs().peer.ip())
    }

    fn on_refused(&self, user: &str, reason: Option<Reason>) {
        self.sign_in().refuse_user(user, reason);
    }
}
