//! The methods of `MessagingService` that Skylark serves.

use bytes::Bytes;

use crate::frame;
use crate::proto::{ChangeInvisibleDurationResponse, Status, StatusResponse};

macro_rules! methods {
    ($($name:ident,)*) => {
        /// A method of `MessagingService`. Like Apache, Skylark does not implement PullMessage and the offset methods.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Method {
            $($name,)*
        }

        impl Method {
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// Returns the method for an HTTP/2 path. `None` calls for the gRPC status UNIMPLEMENTED.
            pub fn from_path(path: &str) -> Option<Self> {
                match path.strip_prefix("/apache.rocketmq.v2.MessagingService/")? {
                    $(stringify!($name) => Some(Self::$name),)*
                    _ => None,
                }
            }

            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }

            /// Returns the HTTP/2 path.
            pub const fn path(self) -> &'static str {
                match self {
                    $(Self::$name => concat!("/apache.rocketmq.v2.MessagingService/", stringify!($name)),)*
                }
            }
        }
    };
}

methods! {
    SendMessage,
    AckMessage,
    ReceiveMessage,
    ChangeInvisibleDuration,
    ForwardMessageToDeadLetterQueue,
    EndTransaction,
    RecallMessage,
    QueryRoute,
    QueryAssignment,
    Heartbeat,
    Telemetry,
    SyncLiteSubscription,
    NotifyClientTermination,
}

impl Method {
    /// Returns this method's framed response with only a status.
    pub fn failure(self, status: Status) -> Bytes {
        frame::encode(&StatusResponse { status: Some(status) })
    }

    /// Like [`Self::failure`], for a call whose request is available. A ChangeInvisibleDuration response repeats the
    /// receipt handle, because clients store the returned handle before they check the status.
    pub fn failure_for(self, request: Bytes, status: Status) -> Bytes {
        if self == Self::ChangeInvisibleDuration
            && let Ok(request) = crate::proto::decode::<crate::proto::ChangeInvisibleDurationRequest>(request)
        {
            let receipt_handle = request.receipt_handle;
            return frame::encode(&ChangeInvisibleDurationResponse { status: Some(status), receipt_handle });
        }
        self.failure(status)
    }

    /// Returns the size limit for one request message, given the broker's limit for message bodies.
    ///
    /// A send may exceed the body limit by a margin, so that a slightly oversized body gets its specific status. Other
    /// requests are small, and the limit bounds the memory that their decoded form takes.
    pub fn max_request_bytes(self, max_body_bytes: usize) -> usize {
        const MARGIN: usize = 1 << 20;
        if self == Self::SendMessage { max_body_bytes.saturating_add(MARGIN) } else { MARGIN }
    }
}
