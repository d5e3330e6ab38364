//! The commands that run or configure a server, one module each. The others are in `skylark-tools`.

pub(crate) mod bridge;
pub(crate) mod broker;
pub(crate) mod cluster;
pub(crate) mod completions;
pub(crate) mod config;
pub(crate) mod gateway;
pub(crate) mod namesrv;
pub(super) mod peers;
pub(super) mod restore;
pub(super) mod token;
pub(crate) mod up;
