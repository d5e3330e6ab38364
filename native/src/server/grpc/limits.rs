//! The limits of a gRPC connection. Its memory also counts toward the listener's budgets.

use std::time::Duration;

/// Maximum number of open streams. Clients queue further calls.
pub(super) const MAX_STREAMS: u32 = 4096;
/// Maximum number of running handlers, which includes those whose streams were reset.
pub(super) const MAX_CALLS: usize = 2 * MAX_STREAMS as usize;
/// Maximum number of streams that may be reset in one [`TICK`]. A client may cancel all its calls at once.
pub(super) const MAX_RESETS: usize = 2 * MAX_STREAMS as usize;
/// Maximum number of sessions. Some gRPC libraries share one connection among all clients of a process.
pub(super) const MAX_SESSIONS: usize = 1024;
/// Maximum size of a request's headers, as HTTP/2 counts it.
pub(super) const MAX_HEADER_BYTES: u32 = 16 << 10;
/// Maximum size of a request message that is read although the call is rejected.
pub(super) const MAX_REJECTED_BYTES: usize = 8 << 10;
/// Maximum total size of the requests that are being received or handled.
pub(super) const MAX_REQUEST_BYTES: usize = 128 << 20;
/// Maximum total size of the responses that have not been written.
pub(super) const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// Flow control window of one request.
pub(super) const STREAM_WINDOW: u32 = 1 << 20;
/// Flow control window of all requests together.
pub(super) const CONNECTION_WINDOW: u32 = 4 << 20;
/// A streamed response pauses while this many of its bytes have not been written.
pub(super) const SEND_BUFFER_BYTES: usize = 128 << 10;
/// Maximum number of bytes that are read before the handlers run. It bounds the frames that h2 buffers.
pub(super) const MAX_READ_BYTES: usize = 128 << 10;

/// Estimated memory of an idle connection, without TLS.
pub(super) const CONNECTION_BYTES: usize = 32 << 10;
/// Estimated memory of a session.
pub(super) const SESSION_BYTES: usize = 4 << 10;
/// Estimated memory of a call, without its headers and messages.
pub(super) const CALL_BYTES: usize = 8 << 10;
/// Estimated memory of a header or a queued chunk, in addition to its contents.
pub(super) const ENTRY_BYTES: usize = 128;

/// Interval at which a connection checks its timeouts.
pub(super) const TICK: Duration = Duration::from_secs(5);
/// The server pings a peer that has been silent for this long.
pub(super) const PING_AFTER: Duration = Duration::from_secs(10);
/// A silent peer is disconnected after this time plus the `frame_timeout` of the bytes that it may still be reading.
pub(super) const SILENCE_GRACE: Duration = Duration::from_secs(15);
/// Maximum number of written bytes that extend the timeout of a silent peer.
pub(super) const MAX_IN_TRANSIT_BYTES: usize = 8 << 20;
/// A call fails if its incomplete request makes no progress for this long.
pub(super) const SENDER_TIMEOUT: Duration = Duration::from_secs(30);
/// A connection is closed if it has queued responses and the peer accepts none of their bytes for this long.
pub(super) const READER_TIMEOUT: Duration = Duration::from_mins(1);
/// A response that fails after less than this time never counts as a failed attempt of its messages.
pub(super) const MIN_SLOW_TRANSFER: Duration = Duration::from_secs(1);
/// Time for which a session waits for the next call of a client that seems to be gone.
pub(super) const SESSION_GRACE: Duration = Duration::from_secs(5);
/// A response counts as received if the client started a call this long afterward.
pub(super) const IN_TRANSIT: Duration = Duration::from_secs(10);
/// Maximum time for which handlers keep running after their connection has closed.
pub(super) const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);
