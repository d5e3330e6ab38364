//! Argument types that several commands share.

pub mod cluster;
pub mod credentials;
pub mod delivery;
pub mod name;
pub mod paths;
pub mod time;
