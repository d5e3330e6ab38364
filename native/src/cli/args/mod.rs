//! Argument types that several server commands share.

pub(crate) mod grpc_port;
pub(crate) mod relay;
