//! The server driver: listeners, connections, HTTP and WebSocket, and the engine that runs a state machine.

pub(crate) mod accept;
pub mod acl;
pub mod budget;
pub(crate) mod chores;
pub(crate) mod conn;
mod descriptors;
pub mod engine;
pub(crate) mod forward;
pub(crate) mod grpc;
pub mod http;
pub mod listen;
pub mod mailbox;
pub(crate) mod member_query;
pub(crate) mod old_passwords;
pub(crate) mod peer_handshake;
pub(crate) mod process_metrics;
pub(super) mod replication_port;
pub(crate) mod reserved_port;
mod session;
pub(crate) mod sign_ins;
pub mod traits;
pub(super) mod write_buffer;

use skylark_broker::Broker;
use skylark_file_store::{LogReader, OsFileSystem};

type FileBroker = Broker<LogReader<OsFileSystem>>;
