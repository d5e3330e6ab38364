//! The causes of errors that code must tell apart, and that the response code does not identify.
//!
//! A refusal carries its reason in the header field [`REASON`]. Apache's servers, Skylark 0.2 and TLS libraries supply only
//! text, from which [`Reason::from_text`] derives the reason.
//!
//! Invariant: no other code reads the wording of an error.

/// The response header field with the name of a [`Reason`].
pub const REASON: &str = "reason";
/// The response header field with the time until a rate quota admits the request, in ms.
pub const RETRY_AFTER: &str = "retryAfterMs";

crate::named_enum! {
    /// The cause of an error.
    #[non_exhaustive]
    pub enum Reason {
        /// The request is not signed.
        NoCredentials = "no_credentials",
        /// The server has no user with the request's access key.
        UnknownUser = "unknown_user",
        /// The request's user is disabled.
        DisabledUser = "disabled_user",
        /// The request is signed with the wrong secret key.
        BadSignature = "bad_signature",
        /// The server does not have the cluster's users yet.
        AwaitingUsers = "awaiting_users",
        /// The server has not loaded the keys that verify tokens.
        KeysNotLoaded = "keys_not_loaded",
        /// The token has expired or was revoked.
        TokenEnded = "token_ended",
        /// The application's token provider failed.
        TokenProviderFailed = "token_provider_failed",
        /// The user lacks a permission on the group that readers without a group use.
        ReaderNotPermitted = "reader_not_permitted",
        /// The user is authenticated, but lacks a permission.
        NotPermitted = "not_permitted",
        /// Apache's ACL 1.0 has no permission for the resource.
        NoDefaultPermission = "no_default_permission",
        /// The server has no users, because its authentication is disabled.
        AuthenticationDisabled = "authentication_disabled",
        /// Apache's broker has no store for users.
        NoUserStore = "no_user_store",
        /// The user to create exists.
        UserExists = "user_exists",
        /// The user to change does not exist.
        UserNotFound = "user_not_found",
        /// The user has no policies to delete.
        AclNotFound = "acl_not_found",
        /// A topic's rate quota is exceeded.
        TopicQuota = "topic_quota",
        /// A client's or a token subject's rate quota is exceeded.
        ClientQuota = "client_quota",
        /// The topic accepts only messages that name a lite topic.
        LiteTopicRequired = "lite_topic_required",
        /// Apache's broker refuses a batch because of its size.
        BatchTooLarge = "batch_too_large",
        /// The topic's sharding keys are moving to other queues.
        KeysMoving = "keys_moving",
        /// Another writer has opened the lane.
        LaneTaken = "lane_taken",
        /// The search for a copy has not examined every message with the key.
        SearchInconclusive = "search_inconclusive",
        /// No message starts at the log position.
        MessageNotFound = "message_not_found",
        /// The client that sent a request message has disconnected.
        RequesterGone = "requester_gone",
        /// A Raft node knows of no leader.
        NoRaftLeader = "no_raft_leader",
        /// A broker has its own topics, users or catalog, and has not joined the cluster's catalog.
        MustJoin = "must_join",
        /// Another running broker has the name and ID with which a broker registers.
        NameTaken = "name_taken",
        /// A running Raft group has replaced the one of a registering broker.
        Superseded = "superseded",
        /// A drain's target has no space for the transferred messages.
        TransferPaused = "transfer_paused",
        /// A front door or a relay knows no broker with the requested address.
        NotRegistered = "not_registered",
        /// No trusted CA has signed the peer's certificate.
        UntrustedCertificate = "untrusted_certificate",
        /// The peer's certificate has expired, or is not valid for its address.
        BadCertificate = "bad_certificate",
        /// The handshake failed because of a certificate, usually this side's own.
        CertificateRejected = "certificate_rejected",
        /// The server has refused a WebSocket handshake with a status from 400 to 499.
        HandshakeRefused = "handshake_refused",
        /// The server accepted the connection, but did not respond.
        NoResponse = "no_response",
    }
}

/// The phrases that identify each reason. The first match wins.
const PHRASES: &[(&str, Reason)] = &[
    ("is waiting for brokers", Reason::AwaitingUsers),
    ("username cannot be null", Reason::NoCredentials),
    ("No accessKey is configured", Reason::NoCredentials),
    (" is not found.", Reason::UnknownUser),
    ("No acl config for", Reason::UnknownUser),
    (" is disabled.", Reason::DisabledUser),
    ("heck signature failed", Reason::BadSignature),
    ("not loaded its signing keys", Reason::KeysNotLoaded),
    ("connect again with a new token", Reason::TokenEnded),
    ("access Group:SKYLARK_READER", Reason::ReaderNotPermitted),
    ("has no permission", Reason::NotPermitted),
    ("No default permission for", Reason::NoDefaultPermission),
    ("authentication is disabled on this", Reason::AuthenticationDisabled),
    ("MetadataProvider", Reason::NoUserStore),
    ("MetadataManager", Reason::NoUserStore),
    ("The user is existed", Reason::UserExists),
    ("The user is not exist", Reason::UserNotFound),
    ("The acl is not exist", Reason::AclNotFound),
    ("quota of topic", Reason::TopicQuota),
    ("quota exceeded (", Reason::ClientQuota),
    ("has type LITE, but", Reason::LiteTopicRequired),
    ("size exceeded", Reason::BatchTooLarge),
    ("the sharding keys of topic", Reason::KeysMoving),
    ("another writer opened lane", Reason::LaneTaken),
    ("copy not found among", Reason::SearchInconclusive),
    ("can not find message", Reason::MessageNotFound),
    ("push reply message", Reason::RequesterGone),
    ("no Raft leader", Reason::NoRaftLeader),
    ("catalog join", Reason::MustJoin),
    ("duplicate broker name", Reason::NameTaken),
    ("the transfer is paused", Reason::TransferPaused),
    ("no broker with that address is registered", Reason::NotRegistered),
    ("UnknownIssuer", Reason::UntrustedCertificate),
    ("certificate: BadSignature", Reason::UntrustedCertificate),
    ("invalid peer certificate", Reason::BadCertificate),
    ("ertificate", Reason::CertificateRejected),
    ("server response: 4", Reason::HandshakeRefused),
    ("no response within", Reason::NoResponse),
];

impl Reason {
    /// Derives the reason of an error whose source supplies only text.
    #[cold]
    pub fn from_text(text: &str) -> Option<Self> {
        let has = |phrase: &str| text.as_bytes().windows(phrase.len()).any(|part| part == phrase.as_bytes());
        PHRASES.iter().find(|(phrase, _)| has(phrase)).map(|(_, reason)| *reason)
    }

    /// Returns the reason that a server has named, or derives it from `text` if the server has named none.
    pub fn named_or_from_text(name: Option<&str>, text: &str) -> Option<Self> {
        // A server that has responded can mention a certificate only in a name, such as that of a topic.
        name.map_or_else(|| Self::from_text(text).filter(|reason| !reason.is_certificate_failure()), Self::parse)
    }

    /// Returns whether the request must be signed by another user, or with another key.
    pub const fn is_authentication_failure(self) -> bool {
        matches!(self, Self::NoCredentials | Self::UnknownUser | Self::DisabledUser | Self::BadSignature)
    }

    /// Returns whether a rate quota has refused the request.
    pub const fn is_quota(self) -> bool {
        matches!(self, Self::TopicQuota | Self::ClientQuota)
    }

    /// Returns whether one side has rejected the other's certificate.
    pub const fn is_certificate_failure(self) -> bool {
        matches!(self, Self::UntrustedCertificate | Self::BadCertificate | Self::CertificateRejected)
    }
}

/// Returns the delay at the end of a quota's remark, for Skylark 0.2, which sends no [`RETRY_AFTER`].
pub(super) fn delay_from_text(remark: &str) -> Option<u64> {
    remark.strip_suffix(" ms")?.rsplit_once(' ')?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{Call, ConnId};
    use crate::prelude::*;
    use crate::wire::codes::Code;
    use crate::wire::frame::Frames;
    use crate::wire::reply::{Refusal, Reply};
    use crate::wire::response::Response;

    /// Sends a refusal over the wire, and returns the reason and the delay that the requester sees.
    fn receive(refusal: Refusal, binary: bool) -> (Option<Reason>, Option<u64>) {
        let mut bytes = Vec::new();
        let call = Call {
            conn: ConnId(1),
            opaque: 1,
            oneway: false,
            binary,
            code: 0,
            received_at: crate::time::Instant(0),
            suspended: false,
        };
        crate::wire::encode::reply(&call, &Reply::<Vec<u8>>::Refused(refusal), &mut bytes);
        let mut frames = Frames::new();
        frames.split(&mut bytes, 1 << 20).expect("a frame");
        let response = Response::from_frame(frames.get(0, &bytes).expect("a frame"));
        (response.reason(), response.quota_delay_ms())
    }

    #[test]
    fn reason_does_not_depend_on_the_wording() {
        for binary in [false, true] {
            for reason in Reason::ALL {
                let refusal = Refusal::new(Code::NO_PERMISSION, "User:a is disabled.").with_reason(reason);
                assert_eq!(receive(refusal, binary), (Some(reason), None));
            }
            let quota = Refusal::new(Code::SYSTEM_BUSY, "slow down").with_reason(Reason::TopicQuota);
            let quota = Refusal { retry_after_ms: Some(120), ..quota };
            assert_eq!(receive(quota, binary), (Some(Reason::TopicQuota), Some(120)));
        }
    }

    #[test]
    fn remarks_of_apache_and_the_baseline_have_their_reasons() {
        for (remark, reason, delay) in [
            ("User:ann is not found.", Some(Reason::UnknownUser), None),
            (
                "User:ann is not found. This server is waiting for brokers, which bring the cluster's users; retry later",
                Some(Reason::AwaitingUsers),
                None,
            ),
            ("Check signature failed for accessKey=ann", Some(Reason::BadSignature), None),
            ("User:ann has no permission to access Topic:T from 10.0.0.1", Some(Reason::NotPermitted), None),
            (
                "User:ann has no permission to access Group:SKYLARK_READER from ::1",
                Some(Reason::ReaderNotPermitted),
                None,
            ),
            (
                "send quota of topic [T] exceeded (topicMessagesPerSecond); retry after 25 ms",
                Some(Reason::TopicQuota),
                Some(25),
            ),
            ("client pull quota exceeded (clientBytesPerSecond); retry after 7 ms", Some(Reason::ClientQuota), Some(7)),
            ("[TIMEOUT_CLEAN_QUEUE]broker busy, period in queue: 205 ms", None, None),
            ("topic [certificates] does not exist", None, None),
        ] {
            assert_eq!(receive(Refusal::new(Code::SYSTEM_BUSY, remark), false), (reason, delay), "{remark}");
        }
    }

    #[test]
    fn unknown_name_is_no_reason() {
        assert_eq!(Reason::named_or_from_text(Some("from_a_later_release"), "no Raft leader"), None);
    }
}
