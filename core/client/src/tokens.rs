//! Token authentication: obtains tokens from the application, presents them on each connection, and refreshes them.
//!
//! The client does not parse tokens. It learns a token's subject and lifetime from the first server that accepts it.
//!
//! Invariants:
//! - A connection carries no other request until its server has accepted a token.
//! - Calls to the token provider are at least `MIN_DELAY_MS` apart, and back off while they yield no usable token.
//! - A token that has expired is not presented. One that no server has accepted within half of the previous token's
//!   lifetime, as in an outage, is requested again first.
//! - The subject never changes.

use core::fmt;

use skylark_core::ids::ConnId;
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::response::Response;

use super::error::{ClientError, ErrorKind};
use super::timers::Timer;
use super::{Client, Event};

/// Maximum size of a token, in bytes.
const MAX_TOKEN_BYTES: usize = 16 << 10;
/// Time for which the client waits for the token provider, in ms.
pub(super) const PROVIDER_TIMEOUT_MS: u64 = 10_000;
/// Minimum delay before a refresh, and the initial backoff, in ms. The backoff doubles with each failure.
const MIN_DELAY_MS: u64 = 500;
/// Maximum backoff before jitter, in ms.
const MAX_BACKOFF_MS: u64 = 15_000;
/// Time without a failure after which the backoff starts over, in ms.
const BACKOFF_RESET_MS: u64 = 60_000;
/// A token is refreshed after three quarters of its lifetime, but at most this long before it expires, in ms. Jitter
/// adds up to half. Providers often cache a token until shortly before its expiry.
const MAX_LEAD_MS: u64 = 60_000;
/// A provider may return its cached token until this long before the expiry without being reported, in ms.
const MIN_LEAD_MS: u64 = 2_000;
/// Age up to which a refused token counts as a failure of the provider, in ms. An older one is replaced immediately.
const FRESH_MS: u64 = 5_000;
/// The wall clock must gain this much on the monotonic clock before the client assumes that the device slept, in ms.
const MIN_SLEEP_MS: i64 = 1_000;
const NEVER: Instant = Instant(u64::MAX);

#[derive(Default)]
pub(super) struct Tokens {
    /// The current token, or an empty string before the first one.
    token: String,
    /// Counts the tokens, starting at 1. Each connection records the last version that it has presented.
    version: u32,
    provided_at: Instant,
    /// When the token expires, or `NEVER` until a server has accepted it.
    expires_at: Instant,
    /// The lifetime of the last accepted token, in ms. It estimates that of a token that no server has seen yet.
    lifetime_ms: Option<u64>,
    /// Whether a server has refused the token.
    is_refused: bool,
    /// Whether the client is waiting for the provider.
    is_requested: bool,
    /// Whether the application is waiting for [`Event::TokenRefreshed`].
    is_refreshing: bool,
    /// The time of the next call to the provider or, during a call, of its timeout.
    due_at: Instant,
    failures: u32,
    failed_at: Instant,
    last_error: Option<ClientError>,
    subject: Option<String>,
    /// The wall clock minus the monotonic clock, in ms.
    clock_offset: i64,
}

/// Omits the token.
impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tokens").field("subject", &self.subject).finish_non_exhaustive()
    }
}

impl Tokens {
    /// Shortens the backoff to its minimum.
    pub(super) fn cancel_backoff(&mut self) {
        if self.last_error.is_some() && !self.is_requested {
            self.due_at = self.due_at.min(self.failed_at.plus_ms(MIN_DELAY_MS));
        }
    }

    /// Moves the deadlines forward by the time that the device slept, during which a monotonic clock may stand still.
    fn account_for_sleep(&mut self, now: Now) {
        let offset = now.wall.0.saturating_sub((now.mono.0 / 1_000) as i64);
        let slept_ms = offset.saturating_sub(core::mem::replace(&mut self.clock_offset, offset));
        if slept_ms >= MIN_SLEEP_MS && self.expires_at != NEVER {
            let slept = (slept_ms as u64).saturating_mul(1_000);
            self.expires_at.0 = self.expires_at.0.saturating_sub(slept);
            if !self.is_requested {
                self.due_at.0 = self.due_at.0.saturating_sub(slept);
            }
        }
    }
}

impl Client {
    /// Makes every connection authenticate with a token. Call this directly after [`Self::new`]. The client asks for
    /// tokens with [`Event::TokenNeeded`].
    pub fn use_tokens(&mut self) {
        self.tokens = Some(Tokens::default());
    }

    /// Returns the subject name of this client's tokens, once a server has accepted one.
    pub fn subject(&self) -> Option<&str> {
        self.tokens.as_ref()?.subject.as_deref()
    }

    /// Makes the client use no connection on which its token has another subject name. An outbox needs this, because it
    /// belongs to a subject before any server has seen a token.
    pub fn expect_subject(&mut self, name: String) {
        if let Some(tokens) = &mut self.tokens {
            tokens.subject = Some(name);
        }
    }

    /// Presents a token that the client has not asked for, and retries the reads that it may now permit.
    /// [`Event::TokenRefreshed`] follows.
    pub fn refresh_token(&mut self, now: Now, token: &str) {
        self.provide_token(now, Ok(token));
        if let Some(tokens) = &mut self.tokens {
            tokens.is_refreshing = true;
        }
        self.wake(now);
    }

    /// Responds to [`Event::TokenNeeded`] with a token, or with the reason that the provider failed. A token is accepted
    /// even after the request has timed out.
    pub fn provide_token(&mut self, now: Now, token: Result<&str, &str>) {
        let is_closed = self.is_closed();
        let Some(tokens) = self.tokens.as_mut().filter(|_| !is_closed) else { return };
        tokens.account_for_sleep(now);
        let is_accepted = !tokens.is_refused && tokens.expires_at != NEVER;
        let mut is_reported = true;
        let failure = match token.map(str::trim_ascii) {
            Err(reason) => Some(reason),
            Ok("") => Some("it returned an empty token"),
            Ok(token) if token.len() > MAX_TOKEN_BYTES => Some("it returned a token of more than 16 KiB"),
            Ok(token) if token == tokens.token && is_accepted && now.mono < tokens.expires_at => {
                is_reported = tokens.expires_at.ms_since(now.mono) <= MIN_LEAD_MS;
                Some("it returned the current token, which expires soon; return a new one")
            }
            Ok(token) => {
                tokens.token = token.to_string();
                tokens.version += 1;
                tokens.provided_at = now.mono;
                tokens.expires_at = NEVER;
                tokens.due_at = tokens.lifetime_ms.map_or(NEVER, |ms| now.mono.plus_ms((ms / 2).max(MIN_DELAY_MS)));
                tokens.is_refused = false;
                tokens.is_requested = false;
                tokens.last_error = None;
                None
            }
        };
        if let Some(reason) = failure.filter(|_| tokens.is_requested) {
            self.on_provider_failed(now, reason, is_reported);
        }
        self.process_pending(now);
    }

    fn on_provider_failed(&mut self, now: Now, reason: &str, is_reported: bool) {
        let error = ClientError::new(ErrorKind::Token, format!("the token provider failed: {reason}"));
        let error = ClientError { reason: Some(Reason::TokenProviderFailed), ..error };
        self.back_off_provider(now, error, is_reported);
    }

    /// Records that no usable token was obtained, and schedules the next call to the provider.
    fn back_off_provider(&mut self, now: Now, error: ClientError, is_reported: bool) {
        let Some(tokens) = &mut self.tokens else { return };
        if now.mono.ms_since(tokens.failed_at) >= BACKOFF_RESET_MS {
            tokens.failures = 0;
        }
        let mut backoff = (MIN_DELAY_MS << tokens.failures.min(8)).min(MAX_BACKOFF_MS);
        // Retry more often as the expiry approaches, for a provider that renews its token at the last moment.
        if now.mono < tokens.expires_at && !tokens.is_refused {
            backoff = backoff.min(tokens.expires_at.ms_since(now.mono) / 2).max(MIN_DELAY_MS);
        } else if tokens.is_refused {
            // After a disconnect, servers refuse every token whose `iat` is the same second.
            backoff = backoff.max(1000);
        }
        tokens.due_at = now.mono.plus_ms(backoff + self.random.below(backoff as usize / 2) as u64);
        tokens.failures = tokens.failures.saturating_add(1);
        tokens.failed_at = now.mono;
        tokens.is_requested = false;
        tokens.last_error = Some(error.clone());
        if is_reported {
            self.events.push_back(Event::TokenError { error });
        }
    }

    /// Calls the provider if that is due, and presents the current token on the connections that have not seen it.
    pub(super) fn advance_tokens(&mut self, now: Now) {
        let is_closed = self.is_closed();
        let Some(tokens) = self.tokens.as_mut().filter(|_| !is_closed) else { return };
        tokens.account_for_sleep(now);
        if tokens.due_at <= now.mono && tokens.is_requested {
            self.on_provider_failed(now, "it returned no token within 10 s", true);
        }
        let Some(tokens) = &mut self.tokens else { return };
        // A client without connections needs no token.
        if tokens.due_at <= now.mono && self.connections.has_links() {
            tokens.is_requested = true;
            tokens.due_at = now.mono.plus_ms(PROVIDER_TIMEOUT_MS);
            self.events.push_back(Event::TokenNeeded);
        }
        let is_valid = now.mono < tokens.expires_at;
        let is_backing_off = !tokens.is_requested && now.mono < tokens.due_at;
        if now.mono < tokens.due_at && tokens.due_at != NEVER {
            self.timers.set(tokens.due_at, Timer::Token);
        }
        self.connections.token_error = tokens.last_error.as_ref().filter(|_| !is_valid && is_backing_off).cloned();
        let is_usable = is_valid && !tokens.is_refused && tokens.expires_at != NEVER;
        self.connections.awaits_token = tokens.is_requested && !is_usable;
        if is_valid && !self.connections.awaits_token {
            self.connections.present_token(now.mono, &mut self.timers, &tokens.token, tokens.version);
        }
        if let Some(error) = tokens.last_error.as_ref().filter(|_| is_backing_off && (!is_valid || tokens.is_refused)) {
            self.connections.reject_unauthenticated(now.mono, error);
        }
        if tokens.is_refreshing && !self.connections.is_authenticating() {
            tokens.is_refreshing = false;
            self.events.push_back(Event::TokenRefreshed { result: Ok(()) });
        }
    }

    pub(super) fn on_authenticated(&mut self, now: Now, conn: ConnId, version: u32, response: &Response<'_>) {
        let Some(tokens) = &mut self.tokens else { return };
        let Some((address, is_new)) = self.connections.end_authentication(conn) else { return };
        let subject = response.field("subject").unwrap_or_default();
        let is_current = version == tokens.version;
        let reason = if response.code == Code::REQUEST_CODE_NOT_SUPPORTED {
            "it does not support tokens (Apache RocketMQ has none); use an access key and a secret key"
        } else if !response.is_success() {
            response.remark
        } else if tokens.subject.get_or_insert_with(|| subject.to_string()) != subject {
            if tokens.lifetime_ms.is_some() {
                "its subject differs from that of the first token; create a new client for another subject"
            } else {
                "its subject differs from that of the outbox; set outbox.subjectClaims to the server's tokenSubjectClaims"
            }
        } else {
            if is_current && tokens.expires_at == NEVER {
                let lifetime = response.field("expiresInMs").and_then(|ms| ms.parse::<u64>().ok()).unwrap_or(0);
                let lifetime = lifetime.min(u64::from(u32::MAX));
                tokens.expires_at = now.mono.plus_ms(lifetime.max(MIN_DELAY_MS));
                tokens.lifetime_ms = Some(lifetime);
                if !tokens.is_refused && !tokens.is_requested {
                    let lead = (lifetime / 4).min(MAX_LEAD_MS);
                    let lead = lead + self.random.below(lead as usize / 2) as u64;
                    tokens.due_at = now.mono.plus_ms((lifetime - lead).max(MIN_DELAY_MS));
                }
            }
            if is_new {
                self.on_connection_ready(now, &address, conn);
            }
            return;
        };
        let error =
            ClientError::new(ErrorKind::Token, format!("cannot authenticate to {address} with the token: {reason}"));
        if is_current && core::mem::take(&mut tokens.is_refreshing) {
            self.events.push_back(Event::TokenRefreshed { result: Err(error.clone()) });
        }
        // Another token cannot help with other refusals, such as a limit on connections.
        let is_token_at_fault = matches!(response.code, Code::NO_PERMISSION | Code::SUCCESS);
        let is_first_refusal = is_current && is_token_at_fault && !core::mem::replace(&mut tokens.is_refused, true);
        let is_stale = now.mono.ms_since(tokens.provided_at) > FRESH_MS;
        let has_next_token = is_token_at_fault && (!is_current || tokens.is_requested || is_first_refusal && is_stale);
        if is_first_refusal && !tokens.is_requested {
            if is_stale {
                tokens.due_at = now.mono;
            } else {
                self.back_off_provider(now, error.clone(), true);
            }
        }
        // A new connection stays open if another token will follow. An established one keeps its previous token,
        // unless the server has switched it to another subject.
        if is_new && !has_next_token {
            self.connections.reject(now.mono, conn, &error);
        } else if !is_new && response.is_success() && self.connections.disconnect(&address).is_some() {
            self.on_connection_lost(now, &address);
        }
    }
}
