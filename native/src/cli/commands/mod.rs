//! The subcommands of `skylark`, one module each.

pub(crate) mod admin;
pub(crate) mod bench;
pub(crate) mod bridge;
pub(crate) mod broker;
pub(super) mod catalog;
pub(crate) mod cluster;
pub(crate) mod completions;
pub(crate) mod config;
pub(crate) mod consume;
mod disk_watch;
pub(crate) mod dlq;
pub(crate) mod drain;
pub(crate) mod edge;
pub(crate) mod gateway;
pub(crate) mod group;
pub(crate) mod migrate;
pub(crate) mod namesrv;
pub(crate) mod produce;
pub(crate) mod query;
pub(crate) mod retire;
mod scope;
pub(crate) mod status;
pub(crate) mod store;
pub(super) mod token;
pub(crate) mod topic;
pub(crate) mod up;
pub(crate) mod user;
