//! Handlers that store messages: sends, request-reply messages and recalls.

mod combined;
mod dedup;
pub mod defaults;
pub mod light;
pub mod moving_keys;
mod priority;
pub mod recall;
pub mod request_reply;
pub mod send;
mod transfer;
