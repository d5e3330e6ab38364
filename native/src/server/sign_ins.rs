//! Counts and logs the refused sign-ins of all listeners in this process.
//!
//! Invariant (SEC-13): the log names an access key only if a user has it. Any other key may be a misplaced secret.

use std::fmt::Write as _;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use skylark_core::wire::frame::Frame;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::sign::ACCESS_KEY;

use super::descriptors::Throttle;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Protocol {
    /// Over TCP or WebSocket.
    Remoting,
    Grpc,
    Http,
    Raft,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Failure {
    /// The credentials are missing or malformed.
    NoCredentials,
    UnknownUser,
    BadSignature,
    DisabledUser,
    Token,
}

/// The label values, in the order of the variants.
const PROTOCOLS: [&str; 4] = ["remoting", "grpc", "http", "raft"];
const REASONS: [&str; 5] = ["no_credentials", "unknown_user", "bad_signature", "disabled_user", "token"];

static COUNTS: [[AtomicU64; REASONS.len()]; PROTOCOLS.len()] = [const { [const { AtomicU64::new(0) }; _] }; _];
/// Each reason has its own rate limit, so that a frequent one does not hide the others.
static WARNINGS: [Throttle; REASONS.len()] = [const { Throttle::new() }; _];

/// A client's attempt to sign in.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SignIn(pub Protocol, pub IpAddr);

impl SignIn {
    /// Records that access control refused the signature of `frame`.
    pub(crate) fn refuse_frame(self, frame: &Frame<'_>, refusal: &Refusal) {
        self.refuse_user(&String::from_utf8_lossy(frame.field(ACCESS_KEY).unwrap_or_default()), refusal.reason);
    }

    /// Records that access control refused `user`.
    pub(crate) fn refuse_user(self, user: &str, reason: Option<Reason>) {
        match reason {
            Some(Reason::UnknownUser | Reason::AwaitingUsers) => {
                self.refuse(
                    Failure::UnknownUser,
                    "this server has no user with that access key; see `skylark user list`",
                );
            }
            Some(Reason::DisabledUser) => self.refuse(Failure::DisabledUser, &format!("user {user} is disabled")),
            Some(Reason::BadSignature) => {
                self.refuse(
                    Failure::BadSignature,
                    &format!("the secret key of user {user} differs from this server's"),
                );
            }
            _ => self.refuse_without_credentials(),
        }
    }

    pub(crate) fn refuse_without_credentials(self) {
        self.refuse(Failure::NoCredentials, "the request has no usable credentials");
    }

    /// Counts a refusal, and logs it unless one with the same reason was logged recently.
    pub(crate) fn refuse(self, reason: Failure, cause: &str) {
        count(self.0, reason);
        let protocol = PROTOCOLS[self.0 as usize];
        let ip = self.1.to_canonical();
        WARNINGS[reason as usize].warn(format_args!("refused a sign-in from {ip} over {protocol}: {cause}"));
    }
}

/// Counts a refusal that the caller logs.
pub(crate) fn count(protocol: Protocol, reason: Failure) {
    COUNTS[protocol as usize][reason as usize].fetch_add(1, Ordering::Relaxed);
}

/// Returns the counters in Prometheus text format. Zeros are included, so that `rate` sees the first refusal.
pub(crate) fn metrics() -> String {
    const NAME: &str = "skylark_refused_sign_ins_total";
    let mut text = format!("# HELP {NAME} Number of requests that failed authentication.\n# TYPE {NAME} counter\n");
    for (protocol, counts) in PROTOCOLS.iter().zip(&COUNTS) {
        for (reason, count) in REASONS.iter().zip(counts) {
            let count = count.load(Ordering::Relaxed);
            // Writing to memory cannot fail.
            let _ = writeln!(text, "{NAME}{{protocol=\"{protocol}\",reason=\"{reason}\"}} {count}");
        }
    }
    text
}
