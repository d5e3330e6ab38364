//! Decodes the bytes of one connection into typed requests and responses.
//!
//! A driver keeps a read buffer and a [`Session`] per connection. After each read it calls [`Session::split`], passes
//! each [`Incoming`] to its state machine under that machine's lock, and then discards the consumed bytes. Frames are
//! parsed before the lock is taken. Under the lock, requests borrow from the buffer and nothing is copied.
//!
//! If authentication is enabled, the driver calls [`Session::authenticate`] after each split. Until the peer presents
//! valid credentials, only headers are decoded, and bodies are only hashed to verify signatures (SEC-7). Authentication
//! pauses at a frame that presents a token, until the driver has verified [`Session::pending_token`] and has passed the
//! result to [`Session::resolve_token`].
//!
//! Invariants: a malformed frame closes the connection, and a well-formed request never does. Responses are encoded by
//! `wire::encode` without a session, because a [`Call`] has everything they need.

use alloc::sync::Arc;
use core::net::IpAddr;

use crate::auth::{AccessControl, Principal, Token, tokens_disabled};
use crate::ids::{Call, ConnId, RequestId};
use crate::prelude::*;
use crate::wire::WireError;
use crate::wire::codes::{Code, request};
use crate::wire::frame::{Frame, Frames, MAX_FRAME};
use crate::wire::ha::{HAS_REPLICATION, ReplicationDecoder, ReplicationFrame};
use crate::wire::reply::Refusal;
use crate::wire::request::Request;
use crate::wire::response::Response;
use crate::wire::sign::ACCESS_KEY;

/// A decoded frame.
#[derive(Debug)]
// A `usize` discriminant lets the compiler copy this enum in whole machine words instead of field by field.
#[repr(usize)]
pub enum Incoming<'a> {
    /// A request from the peer.
    Request(Call, Request<'a>),
    /// A request that is invalid or not permitted, and the error to respond with.
    Refused(Call, Refusal),
    /// The peer's response to an earlier request.
    Response(RequestId, Response<'a>),
    /// A frame of the replication protocol.
    Replication(ReplicationFrame<'a>),
}

/// The receiving side of one connection.
#[derive(Debug)]
pub struct Session {
    conn: ConnId,
    frames: Frames,
    verified: bool,
    /// Whether the local process opened the connection. If so, the peer is a server, and only server-to-client requests
    /// are decoded.
    dialed: bool,
    auth: Option<Box<AuthState>>,
    /// The decoder of a replication connection, which carries no other traffic.
    replication: Option<ReplicationDecoder>,
}

/// The authentication state of a connection. Holds one result for each frame from the last [`Session::split`] call.
#[derive(Debug)]
struct AuthState {
    access: Arc<AccessControl>,
    peer_ip: IpAddr,
    principals: Vec<Result<Principal, Refusal>>,
    /// Whether the connection was opened with the operator token.
    is_operator: bool,
    /// The connection's current token, or the reason why its first token was refused. Once set, this alone identifies
    /// the sender of every request.
    token: Option<Result<Token, Refusal>>,
    /// Whether the peer has presented valid credentials.
    authenticated: bool,
}

impl AuthState {
    /// Decodes the frame at `index` and checks that its sender may make the request.
    fn decode<'a>(&self, index: usize, frame: &Frame<'a>) -> Result<Request<'a>, Refusal> {
        let principal = self.principals.get(index).ok_or_else(tokens_disabled)?.as_ref().map_err(Clone::clone)?;
        let request = Request::decode(frame)?;
        self.access.permit(principal, self.peer_ip, &request)?;
        Ok(request)
    }

    /// Identifies the senders of the remaining frames, up to the next frame that presents a token.
    fn identify_frames(&mut self, frames: &Frames, buf: &[u8]) {
        while let Some(frame) = frames.get(self.principals.len(), buf) {
            let principal = match &self.token {
                // Responses are not signed. An unsolicited response matches no pending request and is ignored.
                _ if frame.is_response() => Ok(Principal::Anonymous),
                _ if frame.code() == request::AUTHENTICATE => return,
                Some(token) => token.as_ref().map(Token::principal).map_err(Clone::clone),
                None => self.access.identify(&frame, self.is_operator),
            };
            self.authenticated |= principal.as_ref().is_ok_and(|principal| *principal != Principal::Anonymous);
            self.principals.push(principal);
        }
    }
}

impl Session {
    /// Creates a session for a new connection.
    pub const fn new(conn: ConnId) -> Self {
        Self { conn, frames: Frames::new(), verified: false, dialed: false, auth: None, replication: None }
    }

    /// Creates a session for a connection that this server opened to another server.
    pub fn dialed(conn: ConnId) -> Self {
        Self { dialed: true, ..Self::new(conn) }
    }

    /// Creates a session for a replication connection. Set `to_master` if this server accepted the connection, as a
    /// master or a Raft node. Pass `false` if this server dialed it.
    pub fn for_replication(conn: ConnId, to_master: bool) -> Self {
        Self { replication: Some(ReplicationDecoder::new(to_master)), ..Self::new(conn) }
    }

    /// Finds the complete frames at the start of `buf` and returns their total length. The buffer must not change until
    /// the frames are processed. On an error, the caller must close the connection.
    pub fn split(&mut self, buf: &mut [u8]) -> Result<usize, WireError> {
        let used = match &mut self.replication {
            Some(decoder) if HAS_REPLICATION => decoder.split(buf)?,
            _ => self.frames.split(buf, MAX_FRAME)?,
        };
        self.verified |= used > 0;
        Ok(used)
    }

    /// Authenticates the frames that the last [`Self::split`] found in `buf`. After this call, the session refuses
    /// requests that their sender is not permitted to make. `is_operator` means that the connection was opened with the
    /// operator token.
    pub fn authenticate(&mut self, access: &Arc<AccessControl>, peer_ip: IpAddr, is_operator: bool, buf: &[u8]) {
        let new = || {
            let access = Arc::clone(access);
            let principals = Vec::new();
            Box::new(AuthState { access, peer_ip, principals, is_operator, token: None, authenticated: false })
        };
        let auth = self.auth.get_or_insert_with(new);
        if !Arc::ptr_eq(&auth.access, access) {
            auth.access = Arc::clone(access);
        }
        auth.principals.clear();
        auth.identify_frames(&self.frames, buf);
        self.verified = auth.authenticated;
    }

    /// Lets `identify` accept the frames whose signature [`Self::authenticate`] has just refused.
    pub fn reconsider_signatures(&mut self, buf: &[u8], identify: impl Fn(&Frame<'_>) -> Option<Principal>) {
        let Some(auth) = self.auth.as_mut().filter(|auth| auth.token.is_none()) else { return };
        for (index, result) in auth.principals.iter_mut().enumerate().filter(|(_, result)| result.is_err()) {
            if let Some(principal) = self.frames.get(index, buf).and_then(|frame| identify(&frame)) {
                *result = Ok(principal);
                auth.authenticated = true;
            }
        }
    }

    /// Returns the frames whose signature [`Self::authenticate`] has just refused.
    pub fn refused_signatures<'a>(&'a self, buf: &'a [u8]) -> impl Iterator<Item = (Frame<'a>, &'a Refusal)> {
        let results = self.auth.iter().filter(|auth| auth.token.is_none()).flat_map(|auth| &auth.principals);
        results.enumerate().filter_map(|(index, result)| {
            let refusal = result.as_ref().err()?;
            Some((self.frames.get(index, buf)?, refusal))
        })
    }

    /// Returns whether a frame is signed by the [`AccessControl::awaited_user`].
    pub fn must_hold(&self, buf: &[u8]) -> bool {
        let Some(name) = self.auth.as_ref().and_then(|auth| auth.access.awaited_user()) else { return false };
        self.refused_signatures(buf).any(|(frame, _)| frame.field(ACCESS_KEY) == Some(name.as_bytes()))
    }

    /// Returns the unverified token at which [`Self::authenticate`] has paused.
    pub fn pending_token<'a>(&'a self, buf: &'a [u8]) -> Option<&'a [u8]> {
        self.frames.get(self.auth.as_ref()?.principals.len(), buf).map(|frame| frame.body())
    }

    /// Checks that a verified token does not change the connection's identity.
    pub fn check_token(&self, token: &Token) -> Result<(), Refusal> {
        let reason = match self.token() {
            Some(current) if current.subject.id == token.subject.id => return Ok(()),
            Some(_) => "token refused: its subject differs from that of the connection; open a new connection",
            None if self.verified => "token refused: a token must be the first request; open a new connection",
            None => return Ok(()),
        };
        Err(Refusal::new(Code::NO_PERMISSION, reason))
    }

    /// Applies the result of verifying [`Self::pending_token`], and continues with the following frames. After a refused
    /// refresh, the current token stays in effect.
    pub fn resolve_token(&mut self, result: Result<Token, Refusal>, buf: &[u8]) {
        let result = result.and_then(|token| self.check_token(&token).map(|()| token));
        let Some(auth) = &mut self.auth else { return };
        auth.principals.push(result.as_ref().map(Token::principal).map_err(Clone::clone));
        if result.is_ok() || !auth.authenticated {
            auth.authenticated = result.is_ok();
            auth.token = Some(result);
        }
        auth.identify_frames(&self.frames, buf);
        self.verified = auth.authenticated;
    }

    /// Returns the connection's current token. The driver must close the connection when the token expires.
    pub fn token(&self) -> Option<&Token> {
        self.auth.as_ref()?.token.as_ref()?.as_ref().ok()
    }

    /// Returns whether the peer has sent a complete frame and, if authentication is enabled, valid credentials.
    pub fn is_verified(&self) -> bool {
        self.verified
    }

    /// Returns the number of frames that the last [`Self::split`] found.
    pub fn len(&self) -> usize {
        self.replication.as_ref().filter(|_| HAS_REPLICATION).map_or(self.frames.len(), ReplicationDecoder::len)
    }

    /// Returns whether the last [`Self::split`] found no frames.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Decodes frame `index` of the frames that the last [`Self::split`] found in `buf`.
    pub fn get<'a>(&'a self, index: usize, buf: &'a [u8]) -> Option<Incoming<'a>> {
        if let Some(decoder) = self.replication.as_ref().filter(|_| HAS_REPLICATION) {
            return decoder.get(index, buf).map(Incoming::Replication);
        }
        if self.dialed {
            return self.get_for_client(index, buf);
        }
        self.get_with(index, buf, |frame| match &self.auth {
            None if frame.code() == request::AUTHENTICATE => Err(tokens_disabled()),
            None => Request::decode(frame),
            Some(auth) => auth.decode(index, frame),
        })
    }

    /// Returns the undecoded frame at `index`.
    pub fn frame<'a>(&'a self, index: usize, buf: &'a [u8]) -> Option<Frame<'a>> {
        self.frames.get(index, buf)
    }

    /// Returns the principal that signed the frame at `index`, or `None` if the frame is anonymous or failed
    /// authentication.
    pub fn signer(&self, index: usize) -> Option<&Principal> {
        let principal = self.auth.as_ref()?.principals.get(index)?.as_ref().ok();
        principal.filter(|principal| **principal != Principal::Anonymous)
    }

    /// Like [`Self::get`], but for the client side of a connection. See [`Request::decode_for_client`].
    pub fn get_for_client<'a>(&'a self, index: usize, buf: &'a [u8]) -> Option<Incoming<'a>> {
        self.get_with(index, buf, Request::decode_for_client)
    }

    fn get_with<'a>(
        &'a self,
        index: usize,
        buf: &'a [u8],
        decode: impl Fn(&Frame<'a>) -> Result<Request<'a>, Refusal>,
    ) -> Option<Incoming<'a>> {
        let frame = self.frames.get(index, buf)?;
        if frame.is_response() {
            // The server never sends a request to an unauthenticated peer, so drop any response from such a peer.
            let authenticated = self.auth.as_ref().is_none_or(|auth| auth.authenticated);
            return authenticated.then(|| Incoming::Response(frame.request_id(), Response::from_frame(frame)));
        }
        let call = frame.call(self.conn);
        Some(match decode(&frame) {
            Ok(request) => Incoming::Request(call, request),
            Err(refusal) => Incoming::Refused(call, refusal),
        })
    }
}
